"""Optical flow: parity with torchvision, work shared between frame pairs, sizes, output files and previews."""

import logging
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from types import ModuleType
from typing import Any

import av
import numpy as np
import numpy.typing as npt
import PIL.Image
import pytest
import torch
from click.testing import CliRunner
from torch.nn.functional import adaptive_avg_pool3d, avg_pool2d
from torchvision.models.optical_flow import RAFT, raft_large, raft_small
from torchvision.utils import flow_to_image

from support.media.media_files import gray_frames, write_video
from support.models import synthetic_weights
from support.models.cores import get_core, get_runner
from support.models.light_flow import LightFlow
from support.models.light_video_model import Means
from support.models.published_forms import CheckpointFactory
from video_features import Extractor, MediaError, OutputError, SettingsError, WeightsError, extract, load, plan
from video_features.cli import reference as reference_cli
from video_features.cli.main import cli
from video_features.extraction import WithHead
from video_features.models import i3d, pwc, raft
from video_features.models.i3d import modeling_i3d
from video_features.models.pwc import modeling_pwc
from video_features.models.raft import modeling_raft
from video_features.outputs.buffers import NpyFileBuffer
from video_features.outputs.file_sink import FileSink
from video_features.results import LazyArrays, Outcome
from video_features.settings.parsing import get_model_name
from video_features.weights import load_state_dict_strict

Frames = npt.NDArray[np.uint8]


def moving_pattern(count: int, height: int = 128, width: int = 128) -> Frames:
    """Return a smooth pattern that moves three pixels right and one pixel down per frame."""
    noise = torch.from_numpy(np.random.default_rng(0).random((1, 3, height + 8, width + 8)))
    smooth = avg_pool2d(noise, 9, stride=1)[0].permute(1, 2, 0).numpy()
    pattern = (255 * (smooth - smooth.min()) / np.ptp(smooth)).astype(np.uint8)
    return np.stack([np.roll(pattern, (k, 3 * k), axis=(0, 1)) for k in range(count)])


@pytest.fixture
def quick_raft(synthetic_checkpoint: CheckpointFactory) -> Callable[..., Extractor]:
    weights = synthetic_checkpoint("raft", "raft")
    return lambda **settings: load("raft", weights=weights, device="cpu", **{"num_flow_updates": 1, **settings})


def extract_flow(*frames: Frames, extractor: Extractor) -> npt.NDArray[Any]:
    return extractor.extract(np.stack(frames), source_fps=25).values[extractor.feature]


# --- checkpoints and layers


def test_every_original_raft_key_is_used_once_or_is_an_alias() -> None:
    published = synthetic_weights.state_dict("raft", "raft")
    ours = raft_large().state_dict()
    used = [modeling_raft.to_princeton_name(name) for name in ours]
    assert len(used) == len(set(used)) == 169
    assert set(published) == {*used, *modeling_raft.ALIASES} and not set(used) & set(modeling_raft.ALIASES)
    assert len(modeling_raft.ALIASES) == 10 and set(modeling_raft.ALIASES.values()) <= set(used)
    assert all(published[modeling_raft.to_princeton_name(name)].shape == tensor.shape for name, tensor in ours.items())


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("change", ["extra", "shape", "alias missing"])
def test_mismatched_original_raft_checkpoint_is_rejected(tmp_path: Path, change: str) -> None:
    state = synthetic_weights.state_dict("raft", "raft")
    key = "module.cnet.layer2.0.norm3.bias" if change.startswith("alias") else "module.fnet.conv2.bias"
    if change.endswith("missing"):
        del state[key]
        message = f"missing: {key}"
    elif change.endswith("shape"):
        state[key] = state[key][:5]
        message = f"wrong shape: {key} (5,), expected "
    else:
        state["module.fnet.conv3.bias"] = state[key]
        message = "unexpected: module.fnet.conv3.bias"
    torch.save(state, tmp_path / "raft.pth")
    with pytest.raises(WeightsError) as error:
        load("raft", weights=tmp_path / "raft.pth")
    assert f"{tmp_path / 'raft.pth'}: not the weights of this model; {message}" in str(error.value)


def test_large_checkpoint_is_rejected_by_small_raft(synthetic_checkpoint: CheckpointFactory) -> None:
    message = r'raft\.pth: not the weights of this model, but of sintel; missing: .*; give finetuned_on="sintel"'
    with pytest.raises(WeightsError, match=message):
        load("raft", finetuned_on="raft_small", weights=synthetic_checkpoint("raft", "raft"))


def test_aliased_tensors_are_not_loaded() -> None:
    state = synthetic_weights.state_dict("raft", "raft")
    expected = {name: tensor.clone() for name, tensor in state.items()}
    for alias in modeling_raft.ALIASES:
        state[alias] = state[alias] + 1
    model = raft_large()
    load_state_dict_strict(
        model, state, Path("raft.pth"), published_name=modeling_raft.to_princeton_name, aliases=modeling_raft.ALIASES
    )
    for name, tensor in model.state_dict().items():
        assert torch.equal(tensor, expected[modeling_raft.to_princeton_name(name)])


@pytest.mark.parametrize(("name", "build"), [("things_v2", raft_large), ("raft_small", raft_small)])
def test_raft_matches_torchvision(tmp_path: Path, name: str, build: Callable[[], RAFT]) -> None:
    torch.manual_seed(0)
    theirs = build().eval()
    torch.save(theirs.state_dict(), tmp_path / "w.pth")
    frames = moving_pattern(2, 128, 136)
    extractor = load("raft", finetuned_on=name, num_flow_updates=3, weights=tmp_path / "w.pth", device="cpu")
    images = torch.from_numpy(frames).permute(0, 3, 1, 2).float() / 255 * 2 - 1
    with torch.inference_mode():
        expected = theirs(images[:1], images[1:], num_flow_updates=3)[-1]
    actual = extract_flow(*frames, extractor=extractor)
    assert float(expected.abs().max()) > 0.1
    assert np.abs(actual - expected.numpy()).max() <= 1e-5 * float(expected.abs().max())


def test_raft_weight_urls_and_defaults() -> None:
    assert raft.Settings().finetuned_on == "sintel" and raft.Settings().num_flow_updates == 20
    urls = {name: raft.Raft.published_weights(name).url.rpartition("/")[2] for name in raft.Raft.list_models()}
    assert urls["sintel"] == "raft_large_C_T_SKHT_V1-0b8c9e55.pth"
    assert urls["kitti"] == "raft_large_C_T_SKHT_K_V1-4a6a5039.pth"
    assert urls["things"] == "raft_large_C_T_V1-22a6c225.pth"
    assert urls["sintel_v2"].startswith("raft_large_C_T_SKHT_V2-")
    assert urls["raft_small"].startswith("raft_small_C_T_V1-")
    assert all(raft.Raft.published_weights(name).sha256 in url for name, url in urls.items())
    assert len(urls) == len(set(urls.values())) == 8
    assert i3d.I3D.published_weights("raft") == raft.Raft.published_weights("sintel")
    assert i3d.I3D.published_weights("pwc") == pwc.PwcNet.published_weights("pwc_net_sintel")


def test_fetch_selects_default_raft_model_and_all_i3d_models() -> None:
    assert get_model_name(raft.Settings) == "sintel" and get_model_name(i3d.I3DSettings) is None
    assert i3d.I3D.list_models() == ["i3d_rgb", "i3d_flow", "raft", "pwc", "i3d_tfhub"]


@pytest.mark.slow
@pytest.mark.parametrize("part", ["rgb", "flow", "raft", "pwc"])
def test_missing_i3d_weights_error_names_the_setting(
    synthetic_checkpoint: CheckpointFactory, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, part: str
) -> None:
    monkeypatch.setenv("TORCH_HOME", str(tmp_path))
    monkeypatch.setattr(
        "video_features.weights.resolve.check_reachable", lambda url: (_ for _ in ()).throw(OSError("no network"))
    )
    weights = {key: synthetic_checkpoint("i3d", f"i3d_{key}") for key in ("rgb", "flow")}
    weights |= {key: synthetic_checkpoint(key, key) for key in ("raft", "pwc")}
    del weights[part]
    flow_type = "pwc" if part == "pwc" else "raft"
    with pytest.raises(WeightsError, match=rf'or give weights={{"{part}": "PATH"}}'):
        load("i3d", flow_type=flow_type, weights=weights)


def test_pwc_cost_volume_is_in_row_major_order() -> None:
    first, second = (np.random.default_rng(k).standard_normal((2, 3, 5, 6)).astype(np.float32) for k in (0, 1))
    actual = modeling_pwc.correlation(torch.from_numpy(first), torch.from_numpy(second)).numpy()
    assert actual.shape == (2, 81, 5, 6)
    for channel, (down, right) in enumerate((y, x) for y in range(-4, 5) for x in range(-4, 5)):
        for y in range(5):
            for x in range(6):
                inside = 0 <= y + down < 5 and 0 <= x + right < 6
                product = first[:, :, y, x] * second[:, :, y + down, x + right] if inside else np.zeros((2, 3))
                assert np.allclose(actual[:, channel, y, x], product.mean(axis=1), atol=1e-6)


# --- work shared between pairs


@pytest.fixture
def light_pwc(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(modeling_pwc, "load", lambda path: LightFlow())


def count_calls(extractor: Extractor) -> dict[str, int]:
    """Return live counts of the frames that RAFT or PWC-Net encodes, and of the flow fields that it computes."""
    counts = {"encoded": 0, "flows": 0}

    def count(what: str) -> Callable[..., None]:
        def hook(_: Any, inputs: tuple[torch.Tensor], output: Any) -> None:
            counts[what] += len(inputs[0])

        return hook

    model = get_runner(extractor, get_core(extractor).streams[-1].chain()[0]).runtime.model
    if isinstance(model, modeling_raft.Raft):
        model.model.feature_encoder.register_forward_hook(count("encoded"))
        model.model.update_block.flow_head.register_forward_hook(count("flows"))
        model.updates = 1
    else:
        model.moduleExtractor.register_forward_hook(count("encoded"))
        model.moduleTwo.register_forward_hook(count("flows"))
    return counts


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(("feature", "batch_size"), [("raft", 3), ("pwc", 20)])
def test_each_frame_is_encoded_once(synthetic_checkpoint: CheckpointFactory, feature: str, batch_size: int) -> None:
    frames = moving_pattern(5)
    weights = synthetic_checkpoint(feature, feature)
    extractor, alone = (load(feature, batch_size=size, weights=weights, device="cpu") for size in (batch_size, 1))
    count_calls(alone)  # sets one flow update, too
    counts = count_calls(extractor)
    together = extract_flow(*frames, extractor=extractor)
    assert counts == {"encoded": 5, "flows": 4}
    one_by_one = [extract_flow(*frames[k : k + 2], extractor=alone)[0] for k in range(4)]
    assert np.abs(together - one_by_one).max() <= 1e-4 * np.abs(one_by_one).max()


@pytest.fixture
def light_i3d(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make I3D use smaller frames and a trivial model, whose embedding is the clip's average-pooled flow."""
    monkeypatch.setattr(i3d, "preprocess_rgb", replace(i3d.preprocess_rgb, resize=(128,)))
    monkeypatch.setattr(i3d, "CROP_SIZE", (112, 112))
    monkeypatch.setattr(
        modeling_i3d.InceptionI3d, "forward", lambda self, clip: adaptive_avg_pool3d(clip, 8).flatten(1)
    )


@pytest.mark.usefixtures("light_i3d", "light_pwc")
def test_flow_is_computed_once_for_overlapping_i3d_clips(synthetic_checkpoint: CheckpointFactory) -> None:
    weights = {"flow": synthetic_checkpoint("i3d", "i3d_flow"), "pwc": synthetic_checkpoint("pwc", "pwc")}
    extractor = load("i3d", streams="flow", flow_type="pwc", stack_size=10, step_size=2, weights=weights, device="cpu")
    counts = count_calls(extractor)
    features = extractor.extract(moving_pattern(15, 64, 64), source_fps=25)
    assert features.values["flow"].shape == (3, 1024)
    assert counts == {"encoded": 15, "flows": 14}
    last = extractor.extract(moving_pattern(15, 64, 64)[4:], source_fps=25).values["flow"]
    assert np.abs(features.values["flow"][2] - last[0]).max() <= 1e-4 * np.abs(last).max()


@pytest.mark.sample(quick=1)
@pytest.mark.usefixtures("light_i3d", "light_pwc")
@pytest.mark.parametrize(("frames", "step", "tail", "flows"), [(24, 5, "drop", 20), (14, 10, "pad", 13)])
def test_flow_outside_any_clip_is_not_computed(
    synthetic_checkpoint: CheckpointFactory, frames: int, step: int, tail: str, flows: int
) -> None:
    weights = {"flow": synthetic_checkpoint("i3d", "i3d_flow"), "pwc": synthetic_checkpoint("pwc", "pwc")}
    settings: dict[str, Any] = {"streams": "flow", "flow_type": "pwc", "stack_size": 10, "weights": weights}
    extractor = load("i3d", step_size=step, tail=tail, device="cpu", **settings)
    counts = count_calls(extractor)
    extractor.extract(moving_pattern(frames, 64, 64), source_fps=25)
    assert counts == {"encoded": flows + 1, "flows": flows}


@pytest.mark.usefixtures("light_i3d", "light_pwc")
@pytest.mark.parametrize(("frames", "count"), [(14, 2), (3, 1)])
def test_i3d_tail_cycle_loops_the_remaining_frames(
    synthetic_checkpoint: CheckpointFactory, frames: int, count: int
) -> None:
    weights = {"flow": synthetic_checkpoint("i3d", "i3d_flow"), "pwc": synthetic_checkpoint("pwc", "pwc")}
    stack: dict[str, Any] = {"stack_size": 10, "step_size": 10, "tail": "cycle"}
    extractor = load("i3d", streams="flow", flow_type="pwc", weights=weights, device="cpu", **stack)
    video = moving_pattern(frames, 64, 64)
    features = extractor.extract(video, source_fps=25)
    left = range(10 * (count - 1), frames)
    assert len(features) == count and features.end_seconds[-1] == frames / 25
    assert features.padded_frames is not None and features.padded_frames[-1] == 11 - len(left)
    alone = extractor.extract(video[np.resize(left, 11)], source_fps=25).values["flow"]
    assert np.abs(features.values["flow"][-1] - alone[0]).max() <= 1e-4 * np.abs(alone).max()


@pytest.mark.usefixtures("light_i3d", "light_pwc")
def test_flow_in_gaps_between_clips_is_not_computed(synthetic_checkpoint: CheckpointFactory) -> None:
    weights = {"flow": synthetic_checkpoint("i3d", "i3d_flow"), "pwc": synthetic_checkpoint("pwc", "pwc")}
    settings: dict[str, Any] = {"streams": "flow", "flow_type": "pwc", "stack_size": 10, "weights": weights}
    extractor = load("i3d", step_size=14, device="cpu", **settings)
    counts = count_calls(extractor)
    frames = moving_pattern(28, 64, 64)
    features = extractor.extract(frames, source_fps=25)
    assert features.start_seconds.tolist() == [0, 14 / 25]
    assert counts == {"encoded": 22, "flows": 20}
    last = load("i3d", device="cpu", **settings).extract(frames[14:25], source_fps=25).values["flow"]
    assert np.abs(features.values["flow"][1] - last[0]).max() <= 1e-4 * np.abs(last).max()


@pytest.mark.slow
def test_raft_keeps_no_state_between_pairs(quick_raft: Callable[..., Extractor]) -> None:
    extractor = quick_raft()
    extractor.extract(moving_pattern(2), source_fps=25)
    kept = get_runner(extractor).runtime.model.model.corr_block.corr_pyramid
    assert sum(volume.numel() for volume in kept) <= 1
    frames, others = moving_pattern(4), moving_pattern(4)[::-1].copy()
    alone = [extract_flow(*some, extractor=extractor) for some in (frames, others)]
    with ThreadPoolExecutor(2) as pool:
        together = list(pool.map(lambda some: extract_flow(*some, extractor=extractor), (frames, others)))
    for expected, actual in zip(alone, together, strict=True):
        assert np.abs(expected - actual).max() <= 1e-4 * np.abs(expected).max()


def test_unused_weights_log_a_warning(
    synthetic_checkpoint: CheckpointFactory, caplog: pytest.LogCaptureFixture
) -> None:
    weights = {"rgb": synthetic_checkpoint("i3d", "i3d_rgb"), "pwc": Path("nowhere.pt")}
    with caplog.at_level(logging.WARNING, "video_features"):
        load("i3d", streams="rgb", weights=weights, device="cpu")
    assert 'i3d does not use weights.pwc with streams="rgb" and flow_type="raft"' in caplog.text


@pytest.mark.slow
@pytest.mark.usefixtures("light_pwc")
def test_i3d_with_pwc(synthetic_checkpoint: CheckpointFactory, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(i3d.I3D, "build_model", lambda self, path, channels=3: WithHead(Means(1024), head=None))
    weights = {"flow": synthetic_checkpoint("i3d", "i3d_flow"), "pwc": synthetic_checkpoint("pwc", "pwc")}
    extractor = load("i3d", streams="flow", flow_type="pwc", stack_size=10, weights=weights, device="cpu")
    frames = moving_pattern(11, 256, 270)  # the size to which I3D resizes frames
    actual = extractor.extract(frames, source_fps=25).values["flow"]
    fields = load("pwc", weights=weights["pwc"], device="cpu").extract(frames, source_fps=25).values["pwc"]
    middle = np.clip(fields[:, :, 16:240, 23:247], -20, 20)
    clip = np.round(128 + 255 / 40 * middle).astype(np.float32) * 2 / 255 - 1
    alone, _ = get_runner(extractor)(clip.swapaxes(0, 1)[None])
    assert np.abs(actual - alone).max() <= 1e-3 * np.abs(alone).max()
    assert set(get_core(extractor).provenance().weights) == {"flow", "pwc"}


@pytest.mark.slow
def test_tvl1_is_the_flow_to_the_next_frame() -> None:
    cv2 = pytest.importorskip("cv2")
    pair = np.stack([cv2.cvtColor(frame, cv2.COLOR_RGB2GRAY) for frame in moving_pattern(2, 224, 224)])
    levels = (i3d.preprocess_pair(pair, crops=2) + 1) * 127.5
    x, y = np.median(levels, axis=(2, 3)).T
    pixel = 255 / 40
    assert x == pytest.approx([127.5 + 3 * pixel, 127.5 - 3 * pixel], abs=1)  # to the left in the mirrored crop
    assert y == pytest.approx(127.5 + pixel, abs=1)


@pytest.mark.parametrize("installed", [None, ModuleType("cv2")])  # the second is like plain opencv-python
def test_tvl1_without_opencv_names_the_extra(monkeypatch: pytest.MonkeyPatch, installed: ModuleType | None) -> None:
    monkeypatch.setitem(sys.modules, "cv2", installed)
    monkeypatch.delitem(sys.modules, "cv2.optflow", raising=False)
    with pytest.raises(SettingsError, match=r'^flow_type="tvl1" needs an extra, \[tvl1\]: run `.*`$'):
        load("i3d", flow_type="tvl1", device="cpu")


def test_tvl1_has_no_weights() -> None:
    assert "tvl1" not in i3d.I3D.list_models()
    with pytest.raises(SettingsError, match=r'weights\.rgb, weights\.flow, instead of weights="all\.pt"'):
        load("i3d", flow_type="tvl1", weights="all.pt")


@pytest.mark.slow
@pytest.mark.usefixtures("light_pwc")
def test_i3d_predicts_classes_for_each_stream(synthetic_checkpoint: CheckpointFactory) -> None:
    weights = {key: synthetic_checkpoint("i3d", f"i3d_{key}") for key in ("rgb", "flow")}
    weights["pwc"] = synthetic_checkpoint("pwc", "pwc")
    extractor = load("i3d", flow_type="pwc", stack_size=10, weights=weights, device="cpu", show_pred=True)
    features = extractor.extract(moving_pattern(11, 64, 64), source_fps=25)
    assert features.predictions is not None and list(features.predictions) == ["rgb", "flow"]
    for stream in get_core(extractor).streams:
        state = synthetic_weights.state_dict("i3d", f"i3d_{stream.key}")
        kernel, bias = state["conv3d_0c_1x1.conv3d.weight"].flatten(1), state["conv3d_0c_1x1.conv3d.bias"]
        logits = kernel.numpy() @ features.values[stream.key][0] + bias.numpy()
        (prediction,) = features.predictions[stream.key]
        assert stream.labels is not None
        assert [entry.label for entry in prediction.classes] == [stream.labels[k] for k in np.argsort(-logits)[:5]]


# --- sizes


@pytest.mark.slow
@pytest.mark.parametrize(("height", "width"), [(130, 123)])
def test_raft_pads_by_replication_and_crops_the_padding(
    quick_raft: Callable[..., Extractor], height: int, width: int
) -> None:
    frames = moving_pattern(2, height, width)
    down, across = -height % 8, -width % 8
    margins = ((0, 0), (down // 2, down - down // 2), (across // 2, across - across // 2), (0, 0))
    (actual,) = extract_flow(*frames, extractor=quick_raft())
    (padded,) = extract_flow(*np.pad(frames, margins, mode="edge"), extractor=quick_raft())
    top, left = down // 2, across // 2
    assert actual.shape == (2, height, width)
    assert np.array_equal(actual, padded[:, top : top + height, left : left + width])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("feature", "smaller", "shape"),
    [("raft", True, (2, 140, 233)), ("pwc", False, (2, 84, 140))],
)
def test_side_size_resizes_by_pil(
    synthetic_checkpoint: CheckpointFactory, feature: str, smaller: bool, shape: tuple[int, ...]
) -> None:
    frames = moving_pattern(2, 60, 100)
    quick = {"num_flow_updates": 1} if feature == "raft" else {}
    settings = {"weights": synthetic_checkpoint(feature, feature), "device": "cpu", **quick}
    resized = load(feature, side_size=140, resize_to_smaller_edge=smaller, **settings)
    (actual,) = extract_flow(*frames, extractor=resized)
    size = (shape[2], shape[1])
    by_hand = [np.asarray(PIL.Image.fromarray(frame).resize(size, PIL.Image.Resampling.BILINEAR)) for frame in frames]
    (expected,) = extract_flow(*by_hand, extractor=load(feature, **settings))
    assert actual.shape == shape and np.array_equal(actual, expected) and actual.any()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("height", "width", "settings", "message"),
    [
        (120, 200, {}, "frames of 200×120 pixels are too small for raft, which needs at least 121 pixels on each side"),
        (
            300,
            400,
            {"side_size": 150, "resize_to_smaller_edge": False},
            "frames of 150×112 pixels with side_size=150 are too small for raft, which needs at least 121 pixels on "
            "each side; set side_size=162 or more",
        ),
    ],
)
def test_frames_too_small_for_raft(
    quick_raft: Callable[..., Extractor],
    tmp_path: Path,
    height: int,
    width: int,
    settings: dict[str, Any],
    message: str,
) -> None:
    frames = np.zeros((2, height, width, 3), np.uint8)
    with pytest.raises(MediaError) as error:
        quick_raft(**settings).extract(frames, source_fps=25)
    assert str(error.value).startswith(f"array: {message}")
    (planned,) = plan(frames, "raft", source_fps=25, **settings)
    assert message in planned.reasons["raft"]
    enough = int(str(error.value).rpartition("side_size=")[2].partition(" ")[0])
    (flow_field,) = extract_flow(*frames, extractor=quick_raft(**{**settings, "side_size": enough}))
    assert min(flow_field.shape[1:]) >= 121 and np.isfinite(flow_field).all()
    with pytest.raises(MediaError, match="too small"):
        quick_raft(**{**settings, "side_size": enough - 1}).extract(frames, source_fps=25)


@pytest.mark.slow
def test_frame_size_change_fails_the_video(tmp_path: Path, synthetic_checkpoint: CheckpointFactory) -> None:
    before = write_video(tmp_path / "before.ts", moving_pattern(5, 64, 96))
    after = write_video(
        tmp_path / "after.ts", moving_pattern(5, 80, 96), pts=lambda k: k + 5
    )  # the size changes midway
    video = tmp_path / "both.ts"
    video.write_bytes(before.read_bytes() + after.read_bytes())
    settings: dict[str, Any] = {"weights": synthetic_checkpoint("pwc", "pwc"), "output": tmp_path / "out"}
    (outcome,) = extract(video, "pwc", **settings)
    assert outcome.status == "failed" and not files(tmp_path / "out")
    assert f"{video}: the frame size changes at 0.16 s, and pwc_net_sintel needs one" in outcome.reason
    assert "side_size" in outcome.reason
    assert "(preprocessed to 3 × 64 × 96 before, 3 × 80 × 96 after)" in outcome.reason
    (flow_field, *_) = (
        load("pwc", side_size=64, resize_to_smaller_edge=True, weights=settings["weights"])
        .extract(before)
        .values["pwc"]
    )
    assert flow_field.shape == (2, 64, 96)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("feature", "settings", "frames"),
    [
        ("raft", {"extraction_total": 4}, 4),
        ("pwc", {"side_size": 65, "resize_to_smaller_edge": False, "extraction_total": 2}, 2),
    ],
)
def test_plan_reports_one_flow_field_fewer_than_frames(
    tmp_path: Path, synthetic_checkpoint: CheckpointFactory, feature: str, settings: dict[str, Any], frames: int
) -> None:
    video = write_video(tmp_path / "a.mkv", moving_pattern(6, 130, 140), codec="ffv1", pix_fmt="bgr0")
    (planned,) = plan(video, feature, **settings)
    quick = {"num_flow_updates": 1} if feature == "raft" else {}
    features = load(feature, weights=synthetic_checkpoint(feature, feature), **quick, **settings).extract(video)
    assert planned.frames == {feature: frames}
    assert planned.shapes[feature][feature] == features.values[feature].shape
    assert len(features) == frames - 1 == len(features.timestamps_ms)
    assert (features.end_seconds > features.start_seconds).all()


def test_one_frame_has_no_flow(quick_raft: Callable[..., Extractor]) -> None:
    with pytest.raises(MediaError, match=r"too short for raft: 1 frame, and one embedding needs at least 2 frames$"):
        quick_raft().extract(moving_pattern(1), source_fps=25)
    for name, value in (("fps", 3), ("extraction_total", 1)):
        with pytest.raises(
            MediaError, match=f"one embedding needs at least 2 frames at .* fps; a higher {name} selects"
        ):
            quick_raft(**{name: value}).extract(moving_pattern(5), source_fps=25)


def test_tail_pad_is_suggested_only_if_it_helps(synthetic_checkpoint: CheckpointFactory) -> None:
    weights = {"flow": synthetic_checkpoint("i3d", "i3d_flow"), "pwc": synthetic_checkpoint("pwc", "pwc")}
    extractor = load("i3d", streams="flow", flow_type="pwc", stack_size=10, tail="drop", weights=weights, device="cpu")
    with pytest.raises(
        MediaError, match=r'1 frame, and one embedding needs at least 11 frames; i3d={"extraction_total": 11}, [^;]*$'
    ):
        extractor.extract(moving_pattern(1), source_fps=25)
    with pytest.raises(MediaError, match='2 frames, and one embedding needs at least 11 frames; tail="pad"'):
        extractor.extract(moving_pattern(2), source_fps=25)


# --- files


@pytest.mark.parametrize("count", [1, 9, 10, 11, 100])
@pytest.mark.parametrize("dtype", [np.float32, np.float16])
def test_streamed_npy_file_equals_np_save(tmp_path: Path, count: int, dtype: type[np.floating[Any]]) -> None:
    array = np.random.default_rng(0).standard_normal((count + 1, 2, 3, 5)).astype(np.float32)
    buffer = NpyFileBuffer(tmp_path / "new" / "buffer.npy", dtype)
    for row in array:
        buffer.append(row)
    path = buffer.finish(count)
    np.save(tmp_path / "whole.npy", array[:count].astype(dtype))
    assert np.array_equal(np.load(path), array[:count].astype(dtype)) and np.load(path).dtype == dtype
    assert path.read_bytes() == (tmp_path / "whole.npy").read_bytes()


@pytest.fixture
def video(tmp_path: Path) -> Path:
    return write_video(tmp_path / "a.mkv", moving_pattern(6, 64, 96), codec="ffv1", pix_fmt="bgr0")


@pytest.fixture
def run(
    tmp_path: Path, synthetic_checkpoint: CheckpointFactory, video: Path, light_pwc: None
) -> Callable[..., Outcome]:
    """Extract the flow of `LightFlow` from `video`."""

    def run(**settings: Any) -> Outcome:
        options = {
            "weights": synthetic_checkpoint("pwc", "pwc"),
            "device": "cpu",
            "output": tmp_path / "out",
            **settings,
        }
        (outcome,) = extract(video, "pwc", **options)
        return outcome

    return run


def files(folder: Path) -> set[str]:
    of_runs = {folder / "outcomes.jsonl", folder / ".video_features", folder / "configs"}
    return {path.name for path in folder.rglob("*") if path.is_file() and of_runs.isdisjoint([path, *path.parents])}


SAVED = {"a_pwc.npy", "a_pwc.json", "a_fps.npy", "a_timestamps_ms.npy", "a_end_timestamps_ms.npy"}


def test_flow_is_streamed_to_disk_and_memory_mapped(run: Callable[..., Outcome], tmp_path: Path) -> None:
    in_memory = run(output=None)
    assert in_memory.features is not None and in_memory.features.values["pwc"].shape == (5, 2, 64, 96)
    done, again = run(), run()
    assert (done.status, again.status) == ("done", "skipped") and files(tmp_path / "out") == SAVED
    assert done.files == (tmp_path / "out" / "pwc" / "a_pwc.npy", *done.files[1:])
    for outcome in (done, again):
        assert outcome.features is not None and isinstance(outcome.features.values, LazyArrays)
        assert outcome.features.values.files == {"pwc": tmp_path / "out" / "pwc" / "a_pwc.npy"}
        values = outcome.features.values["pwc"]
        assert isinstance(values, np.memmap) and np.array_equal(values, in_memory.features.values["pwc"])
        assert outcome.features.timestamps_ms.tolist() == [0, 40, 80, 120, 160]
        assert outcome.features.end_timestamps_ms.tolist() == [80, 120, 160, 200, 240]


@pytest.mark.parametrize("on_extraction", ["save_numpy", "save_pickle"])
def test_float16_halves_the_files(run: Callable[..., Outcome], on_extraction: str) -> None:
    full = run(output=None).features
    half = run(flow_dtype="float16", format=on_extraction)
    assert full is not None and half.features is not None
    values = half.features.values["pwc"]
    assert values.dtype == np.float16 and np.array_equal(values, full.values["pwc"].astype(np.float16))
    assert half.files[0].stat().st_size < full.values["pwc"].nbytes / 2 + 300
    with pytest.raises(OutputError, match="flow_dtype was float16 and is float32"):
        run(format=on_extraction)


def test_truncated_video_leaves_no_files(
    run: Callable[..., Outcome], tmp_path: Path, video: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_video(video, moving_pattern(300, 64, 96), codec="ffv1", pix_fmt="bgr0")
    content = video.read_bytes()
    seen: list[set[str]] = []
    append = NpyFileBuffer.append
    monkeypatch.setattr(
        NpyFileBuffer, "append", lambda buffer, row: append(buffer, row) or seen.append(files(tmp_path / "out"))
    )
    video.write_bytes(content[: len(content) * 45 // 100])
    outcome = run(preview=True)
    assert outcome.status == "failed" and seen[0] and not files(tmp_path / "out")
    assert all(name.startswith(".") for names in seen for name in names)
    write_video(video, moving_pattern(6, 64, 96), codec="ffv1", pix_fmt="bgr0")
    assert run().status == "done" and files(tmp_path / "out") == SAVED


@pytest.mark.parametrize("error", [lambda: OSError(28, "No space left on device"), KeyboardInterrupt])
def test_full_disk_or_interrupt_keeps_existing_output(
    run: Callable[..., Outcome], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: Callable[[], BaseException]
) -> None:
    run()
    before = (tmp_path / "out" / "pwc" / "a_pwc.npy").read_bytes()

    class Full:
        def __init__(self, file: Any) -> None:
            self.file = file

        def __getattr__(self, name: str) -> Any:
            return getattr(self.file, name)

        def write(self, data: Any) -> int:
            if self.file.tell() > 2 * 2 * 64 * 96 * 4:
                raise error()  # a new one: its traceback holds the frames of this run
            return int(self.file.write(data))

        def __enter__(self) -> Any:
            return self

        def __exit__(self, *args: object) -> None:
            self.file.close()

    opened = Path.open
    monkeypatch.setattr(
        Path,
        "open",
        lambda path, mode="r", **how: Full(opened(path, mode)) if mode == "xb" else opened(path, mode, **how),
    )
    if error is KeyboardInterrupt:
        with pytest.raises(KeyboardInterrupt):
            run(overwrite=True, side_size=70, preview=True)
    else:
        outcome = run(overwrite=True, side_size=70, preview=True)
        assert outcome.status == "failed"
        assert f"{tmp_path / 'out' / 'pwc'}: cannot be written (No space left on device)" in outcome.reason
    monkeypatch.undo()
    (kept,) = (tmp_path / "out" / ".replaced").iterdir()
    assert files(kept) == {f"{name}.replaced" for name in SAVED}
    assert (kept / "pwc" / "a_pwc.npy.replaced").read_bytes() == before
    assert not list((tmp_path / "out" / "pwc").iterdir())


def test_reading_deleted_or_replaced_flow_raises(
    run: Callable[..., Outcome], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    features = run(output="out").features
    assert features is not None
    monkeypatch.chdir("/")
    assert features.values["pwc"].shape == (5, 2, 64, 96) and str(tmp_path) in repr(features.values)
    run(overwrite=True, side_size=70)
    with pytest.raises(OutputError, match=r"a_pwc\.npy: pwc is read from this file, which was changed or replaced"):
        features.values["pwc"]
    (tmp_path / "out" / "pwc" / "a_pwc.npy").unlink()
    with pytest.raises(OutputError, match=r"a_pwc\.npy: pwc cannot be read from this file \("):
        features.values["pwc"]


@pytest.mark.slow
@pytest.mark.usefixtures("light_pwc")
def test_failed_flow_frees_disk_space_for_other_features(
    tmp_path: Path, synthetic_checkpoint: CheckpointFactory, video: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    left: list[set[str]] = []
    append = NpyFileBuffer.append

    def full(buffer: NpyFileBuffer, row: npt.NDArray[Any]) -> None:
        append(buffer, row)
        if left:
            raise OSError(28, "No space left on device")
        left.append(files(tmp_path / "out"))

    monkeypatch.setattr(NpyFileBuffer, "append", full)
    write = FileSink.write

    def written(sink: FileSink, *args: Any) -> Any:
        left.append(files(tmp_path / "out"))
        return write(sink, *args)

    monkeypatch.setattr(FileSink, "write", written)
    weights = {"pwc": {"weights": synthetic_checkpoint("pwc", "pwc")}, "timm": {"model": "tf_efficientnet_lite0"}}
    failed, done = extract(video, ["pwc", "timm"], output=tmp_path / "out", device="cpu", **weights)
    assert (failed.status, done.status) == ("failed", "done") and "No space left" in failed.reason
    assert len(left[0]) == 1 and left[1] == set() and "a_timm.npy" in files(tmp_path / "out")


def test_truncated_output_is_recomputed(run: Callable[..., Outcome]) -> None:
    path = run().files[0]
    content = path.read_bytes()
    path.write_bytes(content[:-100])
    assert run().status == "done" and path.read_bytes() == content


# --- previews


def decode_frames(path: Path) -> Iterator[tuple[float, Frames]]:
    with av.open(str(path)) as container:
        for frame in container.decode(video=0):
            assert frame.time is not None
            yield frame.time, frame.to_ndarray(format="rgb24")


@pytest.mark.parametrize("batch_size", [1, 4])
def test_a_preview_shows_each_frame_above_its_flow(
    run: Callable[..., Outcome], tmp_path: Path, batch_size: int
) -> None:
    outcome = run(preview=True, side_size=65, batch_size=batch_size)  # 65 × 97: the codec needs even sizes
    path = tmp_path / "out" / "pwc" / "a_pwc_preview.mp4"
    assert outcome.status == "done" and path in outcome.files and files(tmp_path / "out") == {*SAVED, path.name}
    assert outcome.features is not None
    shown = list(decode_frames(path))
    with av.open(str(path)) as container:
        assert float(container.streams.video[0].duration * container.streams.video[0].time_base) == pytest.approx(0.2)
    assert [seconds for seconds, _ in shown] == pytest.approx([0, 0.04, 0.08, 0.12, 0.16])
    for (_, image), frame, flow in zip(shown, moving_pattern(6, 64, 96), outcome.features.values["pwc"], strict=False):
        assert image.shape == (130, 98, 3)
        resized = np.asarray(PIL.Image.fromarray(frame).resize((97, 65), PIL.Image.Resampling.BILINEAR))
        limited = flow / np.hypot(*flow).clip(min=5)  # 5 pixels are full color
        limited[:, 0, 0] = 1, 0  # torchvision scales to the peak
        colors = flow_to_image(torch.from_numpy(limited)).permute(1, 2, 0).numpy()
        for actual, expected in ((image[:65, :97], resized), (image[65:, :97], colors)):
            difference = np.abs(actual.astype(float) - expected).mean()
            assert difference < 12 and difference < 0.5 * np.abs(actual.astype(float) - expected[:, :, ::-1]).mean()


def test_missing_preview_is_generated_and_stale_one_removed(run: Callable[..., Outcome], tmp_path: Path) -> None:
    run()
    first, again = run(preview=True), run(preview=True)
    assert (first.status, again.status) == ("done", "skipped")
    assert "a_pwc_preview.mp4" in files(tmp_path / "out") and set(again.files) == set(first.files)
    assert run().status == "skipped"
    preview = tmp_path / "out" / "pwc" / "a_pwc_preview.mp4"
    preview.write_bytes(preview.read_bytes()[:-1])
    assert run(preview=True).status == "done" and len(list(decode_frames(preview))) == 5
    assert run(overwrite=True, side_size=70).status == "done" and files(tmp_path / "out") == SAVED
    run(overwrite=True, preview=True)
    (tmp_path / "out" / "pwc" / "a_pwc.json").unlink()
    assert run(overwrite=True, side_size=70).status == "done" and files(tmp_path / "out") == SAVED


def test_a_preview_needs_a_folder(run: Callable[..., Outcome], synthetic_checkpoint: CheckpointFactory) -> None:
    for settings in ({"output": None}, {"format": "print"}):
        with pytest.raises(SettingsError, match="preview writes a video next to the features, so it needs an output "):
            run(preview=True, **settings)
    with pytest.raises(SettingsError, match="load writes no files, so it cannot write a preview"):
        load("pwc", preview=True, weights=synthetic_checkpoint("pwc", "pwc"))


def test_show_pred_names_the_preview(run: Callable[..., Outcome], caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.WARNING, "video_features"):
        assert run(show_pred=True).status == "done"
    assert "pwc has no classifier, so show_pred has no effect; preview=True writes a video" in caplog.text


# --- command lines and settings


@pytest.mark.slow
def test_native_and_reference_cli_agree(tmp_path: Path, synthetic_checkpoint: CheckpointFactory) -> None:
    video = write_video(tmp_path / "a.mp4", gray_frames(4, 128, 160))
    weights = synthetic_checkpoint("raft", "raft")
    words = ["extract", "raft", video, "--weights", weights, "--num-flow-updates", 1, "--side-size", 170]
    words += ["--no-resize-to-smaller-edge", "--preview", "--flow-dtype", "float16", "--output", tmp_path / "ours"]
    done = CliRunner().invoke(cli, [str(word) for word in words])
    assert done.exit_code == 0, done.output
    theirs = ["feature_type=raft", f"video_paths={video}", f"weights={weights}", "num_flow_updates=1", "side_size=170"]
    theirs += ["resize_to_smaller_edge=false", "finetuned_on=kitti", "on_extraction=save_numpy", "batch_size=2"]
    assert reference_cli.main([*theirs, f"output_path={tmp_path / 'theirs'}"]) == 0
    ours, reference = (np.load(tmp_path / folder / "raft" / "a_raft.npy") for folder in ("ours", "theirs"))
    assert ours.shape == reference.shape == (3, 2, 136, 170) and ours.dtype == np.float16
    assert np.allclose(ours, reference, atol=1e-2)
    listed = CliRunner().invoke(cli, ["models", "raft"])
    assert listed.output.split() == list(raft.URLS)


def test_help_shows_each_setting_once() -> None:
    shown = CliRunner().invoke(cli, ["extract", "raft", "--help"]).output
    assert shown.count("--preview") == 1 and "--raft." not in shown
    assert "--resize-to-smaller-edge / --no-resize-to-smaller-edge" in shown


@pytest.mark.parametrize(
    ("feature", "settings", "message"),
    [
        ("raft", {"finetuned_on": "sintl"}, "unknown raft finetuned_on 'sintl': did you mean sintel"),
        ("raft", {"num_flow_updates": 0}, "num_flow_updates must be greater than 0, got 0"),
        ("raft", {"flow_dtype": "float64"}, "unknown flow_dtype 'float64': did you mean float"),
        ("pwc", {"side_size": 0}, "side_size must be greater than 0, got 0"),
        ("pwc", {"finetuned_on": "kitti"}, "unknown setting of pwc 'finetuned_on'"),
        ("raft", {"fps": 5, "extraction_total": 5}, "mutually exclusive"),
    ],
)
def test_invalid_settings_are_rejected(feature: str, settings: dict[str, Any], message: str) -> None:
    with pytest.raises(SettingsError) as error:
        load(feature, **settings)
    assert message in str(error.value)
