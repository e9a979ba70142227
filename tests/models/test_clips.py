"""Clip models: windowing, preprocessing parity with other libraries, settings and weights."""

import warnings
from fractions import Fraction
from pathlib import Path
from typing import Any

import numpy as np
import PIL.Image
import pytest
import torch
import torchvision
from torchvision.models.video import R2Plus1D_18_Weights
from torchvision.models.video import s3d as torchvision_s3d
from torchvision.transforms._presets import VideoClassification

from support.media.media_files import gray_frames, write_video
from support.models import synthetic_weights
from support.models.cores import get_core
from support.models.published_forms import CheckpointFactory
from video_features import OutputError, SettingsError, WeightsError, extract, load
from video_features.media import iter_frames, open_source
from video_features.models import i3d, r21d, s3d, torchvision_video
from video_features.models._kinetics import get_kinetics_400_labels

R18 = "r2plus1d_18_16_kinetics"


def random_frame(height: int, width: int) -> np.ndarray[Any, np.dtype[np.uint8]]:
    return np.random.default_rng(height).integers(0, 256, (height, width, 3), dtype=np.uint8)


@pytest.mark.parametrize(
    ("size", "step", "tail", "starts", "padding"),
    [
        (4, 4, "drop", [0, 4, 8], None),
        (4, 2, "drop", [0, 2, 4, 6, 8, 10], None),
        (4, 7, "drop", [0, 7], None),
        (4, 4, "pad", [0, 4, 8, 12], [0, 0, 0, 2]),
        (4, 7, "pad", [0, 7], [0, 0]),
        (16, 16, "pad", [0], [2]),
    ],
)
def test_each_embedding_depends_only_on_its_clip(
    tmp_path: Path, small_r21d: Path, size: int, step: int, tail: str, starts: list[int], padding: list[int] | None
) -> None:
    video = write_video(tmp_path / "a.mp4", gray_frames(14))
    settings = {"weights": small_r21d, "stack_size": size, "frame_step": 1}
    features = load("r21d", **settings, step_size=step, tail=tail).extract(video)
    assert features.start_seconds.tolist() == [start / 25 for start in starts]
    assert features.end_seconds.tolist() == [min(start + size, 14) / 25 for start in starts]
    assert (features.padded_frames is None) if padding is None else (features.padded_frames.tolist() == padding)  # type: ignore[union-attr]
    with open_source(video) as source:
        frames = np.stack([frame.rgb for frame in iter_frames(source)])
    extractor = load("r21d", **settings)
    for index, start in enumerate(starts):
        clip = frames[[min(k, 13) for k in range(start, start + size)]]
        alone = extractor.extract(clip, source_fps=25).values["r21d"]
        error = np.abs(alone - features.values["r21d"][index]).max() / np.abs(alone).max()
        assert alone.shape == (1, 512) and error < 1e-6


@pytest.mark.long
@pytest.mark.slow
def test_too_short_video_reports_minimum_frame_count(tmp_path: Path, synthetic_checkpoint: CheckpointFactory) -> None:
    video = write_video(tmp_path / "short.mp4", gray_frames(10))
    (outcome,) = extract(video, "r21d", weights=synthetic_checkpoint("r21d", R18), output=tmp_path / "out", tail="drop")
    assert outcome.status == "failed" and outcome.files == ()
    assert outcome.reason == (
        f"{video}: too short for r21d: 10 frames, and one embedding needs at least 16 frames; "
        'tail="pad" repeats the last frame to fill the window; '
        'r21d={"extraction_total": 16}, in place of a frame rate, gives one clip'
    )
    assert not list((tmp_path / "out").rglob("*.npy"))
    (outcome,) = extract(video, "s3d", weights=synthetic_checkpoint("s3d", "s3d"), fps=10, stack_size=13, tail="drop")
    assert "too short for s3d: 4 frames at 10 fps, and one embedding needs at least 13" in outcome.reason
    (outcome,) = extract(
        video, "i3d", streams="rgb", weights=synthetic_checkpoint("i3d", "i3d_rgb"), stack_size=11, tail="drop"
    )
    assert "10 frames, and one embedding needs at least 11" in outcome.reason


def test_padded_frame_counts_are_saved_and_reloaded(tmp_path: Path, small_r21d: Path) -> None:
    video = write_video(tmp_path / "a.mp4", gray_frames(6))
    settings: dict[str, Any] = {"weights": small_r21d, "stack_size": 4, "output": tmp_path / "out"}
    settings |= {"step_size": 4, "frame_step": 1}
    (done,) = extract(video, "r21d", tail="pad", **settings)
    saved = tmp_path / "out" / "r21d" / R18 / "a_padded_frames.npy"
    assert saved in done.files and np.load(saved).tolist() == [0, 2]
    (skipped,) = extract(video, "r21d", tail="pad", **settings)
    assert skipped.status == "skipped" and skipped.features is not None
    assert skipped.features.padded_frames is not None and skipped.features.padded_frames.tolist() == [0, 2]
    saved.unlink()
    (again,) = extract(video, "r21d", tail="pad", **settings)
    assert again.status == "done" and saved.exists()
    with pytest.raises(OutputError, match="tail was pad and is auto"):
        extract(video, "r21d", **settings)
    (replaced,) = extract(video, "r21d", overwrite=True, **settings)
    assert replaced.status == "done" and not saved.exists()


def test_read_only_array_views_are_accepted(small_r21d: Path) -> None:
    frames = np.stack([random_frame(60 + k, 80)[:60] for k in range(13)])
    extractor = load("r21d", weights=small_r21d, stack_size=13)
    expected = extractor.extract(frames[..., ::-1].copy(), source_fps=25).values["r21d"]
    frozen = frames[..., ::-1]
    frozen.flags.writeable = False
    with warnings.catch_warnings():
        warnings.simplefilter("error", UserWarning)
        assert np.array_equal(extractor.extract(frozen, source_fps=25).values["r21d"], expected)


@pytest.mark.slow
def test_file_and_array_inputs_give_equal_features(bikes: Path, small_r21d: Path) -> None:
    extractor = load("r21d", weights=small_r21d, step_size=40)
    with open_source(bikes) as source:
        frames = np.stack([frame.rgb for frame in iter_frames(source)])
    from_array, from_file = extractor.extract(frames, source_fps=25), extractor.extract(bikes)
    assert len(from_file) == 4
    assert np.array_equal(from_array.values["r21d"], from_file.values["r21d"])
    assert np.array_equal(from_array.start_seconds, from_file.start_seconds)
    assert np.array_equal(from_array.end_seconds, from_file.end_seconds)


@pytest.mark.parametrize("shape", [(272, 640), (640, 272), (112, 112), (128, 171)])
def test_r21d_preprocessing_matches_torchvision_up_to_rounding(shape: tuple[int, int]) -> None:
    rgb = random_frame(*shape)
    theirs = R2Plus1D_18_Weights.KINETICS400_V1.transforms()(torch.from_numpy(rgb).permute(2, 0, 1)[None])[:, 0]
    actual = r21d.R2Plus1D.transform(rgb)
    assert actual.shape == theirs.shape == (3, 112, 112) and actual.dtype == np.float32
    # torchvision rounds resized pixels to integers. The error is half a pixel value over the smallest std.
    assert np.abs(actual - theirs.numpy()).max() < 0.51 / 255 / 0.216


@pytest.mark.parametrize("shape", [(272, 640), (640, 272), (224, 224), (568, 1010), (1010, 568), (100, 90)])
def test_s3d_center_crops_any_size_to_unit_range(shape: tuple[int, int]) -> None:
    height, width = shape
    across = np.linspace(0, 255, width)[None, :].repeat(height, axis=0)
    down = np.linspace(0, 255, height)[:, None].repeat(width, axis=1)
    actual = s3d.S3D.transform(np.stack([across, down, np.zeros(shape)], axis=-1).round().astype(np.uint8))
    assert actual.shape == (3, 224, 224) and float(actual.min()) >= 0 and float(actual.max()) <= 1
    smaller, larger = sorted(shape)
    along, short = (actual[0], actual[1]) if width == larger else (actual[1].T, actual[0].T)
    visible = smaller / larger  # the visible fraction of the longer side
    assert float(along[:, 0].mean()) == pytest.approx((1 - visible) / 2, abs=0.01)
    assert float(along[:, -1].mean()) == pytest.approx((1 + visible) / 2, abs=0.01)
    assert float(short[0].mean()) < 0.01 and float(short[-1].mean()) > 0.99
    assert not actual[2].any()


@pytest.mark.parametrize("family", [r21d.R2Plus1D, s3d.S3D])
@pytest.mark.parametrize(("resize", "size"), [("240", (240,)), ("260x210", (210, 260))])
def test_custom_sizes_match_torchvision_preprocessing(family: Any, resize: str, size: tuple[int, ...]) -> None:
    rgb = random_frame(300, 400)
    settings = family.Settings(resize=resize, crop_size=210)
    normalization = {"mean": (0.5, 0.5, 0.5), "std": (0.5, 0.5, 0.5)} if family is s3d.S3D else {}
    transform = VideoClassification(crop_size=(210, 210), resize_size=size, **normalization)
    expected = transform(torch.from_numpy(rgb).permute(2, 0, 1)[None])[:, 0].numpy()
    actual = family.build(settings, predict=False).streams[0].preprocess(rgb)
    assert actual.shape == expected.shape == (3, 210, 210)
    assert np.abs(actual - expected).max() < 0.51 / 255 / (0.5 if family is s3d.S3D else 0.216)  # torchvision rounds


def test_i3d_resizes_with_pil_and_rounds_crop_offset_down() -> None:
    rgb = random_frame(272, 641)
    actual = i3d.preprocess_rgb(rgb)
    resized = np.asarray(PIL.Image.fromarray(rgb).resize((603, 256), PIL.Image.Resampling.BILINEAR))  # 603.29…
    expected = resized[16:240, 189:413].transpose(2, 0, 1).astype(np.float64) * 2 / 255 - 1
    assert actual.shape == (3, 224, 224)
    assert np.abs(actual - expected).max() < 1e-6


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize(("crop_size", "side"), [(241, 8), (240, 7), (273, 9)])
def test_s3d_averages_its_whole_feature_map(crop_size: int, side: int, synthetic_checkpoint: CheckpointFactory) -> None:
    """As kylemin/S3D's model.py does. Overlapping windows of 7 × 7 would count the center more often."""
    model: Any = s3d.S3D(s3d.S3D.Settings(crop_size=crop_size)).build_model(synthetic_checkpoint("s3d", "s3d")).eval()
    with torch.no_grad():
        shape = model.trunk.features.to("meta")(torch.empty(1, 3, 16, crop_size, crop_size, device="meta")).shape
    assert shape == (1, 1024, 2, side, side)
    model.trunk.features = torch.nn.Identity()
    last_map = torch.rand(shape)
    torch.testing.assert_close(model(last_map)[0], last_map.mean(dim=(2, 3, 4)))


def test_s3d_keys_map_to_torchvision_keys_in_order() -> None:
    published = synthetic_weights.state_dict("s3d", "s3d")
    theirs = torchvision_s3d().state_dict()
    assert [s3d.to_kylemin_name(name) for name in theirs] == list(published)
    assert all(published[s3d.to_kylemin_name(name)].shape == tensor.shape for name, tensor in theirs.items())


@pytest.mark.parametrize(
    ("feature", "settings", "message"),
    [
        ("s3d", {"stack_size": 12}, "s3d needs a stack_size of at least 13, got 12"),
        ("i3d", {"streams": "rgb", "stack_size": 9}, "i3d needs a stack_size of at least 10, got 9"),
        ("i3d", {"stack_size": 1}, 'for one embedding per frame, use every="1f" instead'),
        ("i3d", {"weights": "a.pt"}, "several models; give a file for each, weights.rgb, weights.flow"),
        ("i3d", {"resize": "340x200"}, 'resize="340x200": smaller than the crop of 224x224 pixels'),
        ("i3d", {"flow_type": "rafd"}, "unknown flow_type 'rafd': did you mean raft?"),
        ("i3d", {"streams": "rbg"}, "unknown streams 'rbg': did you mean rgb?"),
        (
            "i3d",
            {"streams": "rgb", "weights.rbg": "a.pt"},
            "unknown setting of i3d 'weights.rbg': did you mean weights.rgb",
        ),
        ("i3d", {"streams": "rgb", "weights": {"rbg": "a.pt"}}, "unknown setting of i3d 'weights.rbg': did you mean"),
        (
            "i3d",
            {"streams": "rgb", "weights": "a.pt", "weights.rgb": "b.pt"},
            "weights and weights.rgb are mutually exclusive",
        ),
        ("r21d", {"model": "r2plus1d_18"}, "or did you mean r2plus1d_18_16_kinetics?"),
        ("r21d", {"tail": "padd"}, "unknown tail 'padd': did you mean pad?"),
        ("r21d", {"tail": "cycle"}, "unknown tail 'cycle': available: auto, drop, pad"),
        ("r21d", {"crop_size": 160}, "smaller than the crop of 160x160 pixels; give a larger size"),
        ("s3d", {"resize": "200"}, 'resize="200": smaller than the crop of 224x224 pixels'),
        ("s3d", {"crop_size": 208}, "s3d needs a crop_size of at least 209, got 208"),
        ("r21d", {"step_size": 0}, "step_size must be greater than 0, got 0"),
        ("s3d", {"extraction_total": 64, "fps": 5}, "mutually exclusive"),
        (
            "torchvision_video",
            {"model": "r3d"},
            "unknown torchvision_video model 'r3d': did you mean r3d_18 or r3d_18.KINETICS400_V1?",
        ),
        (
            "torchvision_video",
            {"model": "mvit_v2_s", "stack_size": 32},
            "mvit_v2_s cannot take stack_size=32: it was trained on 16 frames",
        ),
    ],
)
def test_invalid_settings_are_rejected(feature: str, settings: dict[str, Any], message: str) -> None:
    with pytest.raises(SettingsError) as error:
        load(feature, **settings)
    assert message in str(error.value)


@pytest.mark.slow
@pytest.mark.parametrize(("fps", "count"), [("null", 1), ("25", 0)])
def test_s3d_samples_25_fps_unless_null(
    tmp_path: Path, synthetic_checkpoint: CheckpointFactory, fps: str, count: int
) -> None:
    video = write_video(tmp_path / "a.mp4", gray_frames(15), fps=Fraction(50))
    (outcome,) = extract(video, "s3d", weights=synthetic_checkpoint("s3d", "s3d"), stack_size=13, fps=fps, tail="drop")
    if count:
        assert outcome.features is not None and len(outcome.features) == count
    else:
        assert "too short for s3d: 8 frames at 25 fps, and one embedding needs at least 13" in outcome.reason
    default = load("s3d", weights=synthetic_checkpoint("s3d", "s3d"))
    assert default.settings.extraction_fps == 25 and get_core(default).streams[0].window.size == 64


@pytest.mark.slow
@pytest.mark.parametrize("key", ["weights.rgb", "weights", "weights as a mapping"])
def test_each_model_of_a_family_accepts_custom_weights(synthetic_checkpoint: CheckpointFactory, key: str) -> None:
    def settings(path: Path) -> dict[str, Any]:
        return {"weights": {"rgb": path}} if key == "weights as a mapping" else {key: path}

    path = synthetic_checkpoint("i3d", "i3d_rgb")
    core = get_core(load("i3d", streams="rgb", **settings(path)))
    assert core.get_host(core.streams[0]).local_weights.path == path
    with pytest.raises(WeightsError, match=r"i3d_rgb: no such weights file: nowhere\.pt"):
        load("i3d", streams="rgb", **settings(Path("nowhere.pt")))


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("feature", "settings", "checkpoint", "change"),
    [("r21d", {}, R18, "missing"), ("s3d", {}, "s3d", "extra"), ("i3d", {"streams": "rgb"}, "i3d_rgb", "shape")],
)
def test_mismatched_key_is_reported_by_its_published_name(
    tmp_path: Path, feature: str, settings: dict[str, Any], checkpoint: str, change: str
) -> None:
    state = synthetic_weights.state_dict(feature, checkpoint)
    key = next(name for name, tensor in state.items() if tensor.ndim == 5)
    if change == "missing":
        del state[key]
        message = f"missing: {key}"
    elif change == "extra":
        state["extra.weight"] = torch.zeros(3)
        message = "unexpected: extra.weight"
    else:
        state[key] = state[key][:, :1]
        message = f"wrong shape: {key} "
    torch.save(state, tmp_path / "changed.pt")
    video = write_video(tmp_path / "a.mp4", gray_frames(2))
    with pytest.raises(WeightsError) as error:
        extract(video, feature, weights=tmp_path / "changed.pt", output=tmp_path / "out", **settings)
    assert f"{tmp_path / 'changed.pt'}: not the weights of this model; {message}" in str(error.value)
    assert not list((tmp_path / "out").rglob("*.npy"))


@pytest.mark.long
@pytest.mark.slow
def test_predictions_are_kinetics_classes_with_their_time_span(
    bikes: Path, synthetic_checkpoint: CheckpointFactory
) -> None:
    weights = synthetic_checkpoint("r21d", R18)
    features = load("r21d", weights=weights, fps=1.25, stack_size=4, step_size=4, show_pred=True).extract(bikes)
    assert features.predictions is not None and len(features.predictions["r21d"]) == len(features) == 3
    state = synthetic_weights.state_dict("r21d", R18)
    logits = features.values["r21d"] @ state["fc.weight"].numpy().T + state["fc.bias"].numpy()
    for k, prediction in enumerate(features.predictions["r21d"]):
        assert (prediction.start_seconds, prediction.end_seconds) == pytest.approx((k * 3.2, (k + 1) * 3.2))
        assert [entry.label for entry in prediction.classes] == [
            get_kinetics_400_labels()[index] for index in np.argsort(-logits[k])[:5]
        ]


@pytest.fixture
def shallow_mvit(monkeypatch: pytest.MonkeyPatch) -> None:
    """Build MViT with only the blocks that change the shape of their input."""
    initialize = torchvision.models.video.MViT.__init__

    def initialize_shallow(model: Any, *, block_setting: list[Any], **options: Any) -> None:
        blocks = [block for block in block_setting if block.stride_q or block.input_channels != block.output_channels]
        initialize(model, block_setting=blocks, **options)

    monkeypatch.setattr(torchvision.models.video.MViT, "__init__", initialize_shallow)


@pytest.mark.slow
@pytest.mark.parametrize(("name", "stack_size"), [("r3d_18", 4), ("mvit_v1_b", 16)])
@pytest.mark.usefixtures("shallow_mvit")
def test_torchvision_models_match_torchvision(tmp_path: Path, name: str, stack_size: int) -> None:
    torch.manual_seed(0)
    model = torchvision.models.get_model(name).eval()
    torch.save(model.state_dict(), tmp_path / "w.pth")
    frames = np.stack([random_frame(60 + k, 80)[:60] for k in range(stack_size)])
    extractor = load(
        "torchvision_video",
        model=name,
        weights=tmp_path / "w.pth",
        stack_size=stack_size,
        device="cpu",
        show_pred=True,
    )
    features = extractor.extract(frames, source_fps=25)
    weights = torchvision.models.get_model_weights(name).DEFAULT
    clip = weights.transforms()(torch.from_numpy(frames).permute(0, 3, 1, 2))[None]
    with torch.inference_mode():
        (logits,) = model(clip)
    assert features.predictions is not None
    best = logits.topk(5)
    actual = features.predictions["torchvision_video"][0].classes
    assert [entry.label for entry in actual] == [weights.meta["categories"][index] for index in best.indices]
    assert np.allclose([entry.logit for entry in actual], best.values, atol=1e-4)
    embeddings = features.values["torchvision_video"]
    assert embeddings.shape == (1, *get_core(extractor).streams[0].output_shape) and embeddings.std() > 0


@pytest.mark.slow
def test_every_torchvision_model_is_listed_with_its_clip_length() -> None:
    architectures = torchvision.models.list_models(module=torchvision.models.video)
    family = torchvision_video.TorchvisionVideo
    names = family.list_models()
    assert set(architectures) < set(names) and "swin3d_b.KINETICS400_IMAGENET22K_V1" in names
    for name in architectures:
        extractor = family.build(family.Settings(model_name=name), predict=True)
        documented = torchvision.models.get_model_weights(name).DEFAULT.meta["_docs"]
        assert f"`clip_len={get_core(extractor).streams[0].window.size}`" in documented
        assert get_core(extractor).streams[0].window.step == get_core(extractor).streams[0].window.size
        assert get_core(extractor).streams[0].labels is not None and len(get_core(extractor).streams[0].labels) == 400
    other = family.published_weights("swin3d_b.KINETICS400_IMAGENET22K_V1")
    assert other.url.endswith("swin3d_b_22k-7c6ae6fa.pth") and other.sha256 == "7c6ae6fa"
    assert other.url != family.published_weights("swin3d_b").url
