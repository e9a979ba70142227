"""transformers video encoders: features of tiny random models equal those that the library computes."""

import hashlib
import json
import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pytest
import torch
import yaml
from safetensors.torch import load_file, save_file

from support.media.media_files import write_video
from support.mocks.servers import Request, serving
from support.models.cores import get_core, get_runner
from support.models.pooling import check_pooled_norm
from support.models.random_checkpoints import SMALL, save_random, save_tokenizer
from support.models.tiny_hf_video import CROP, IMAGENET, MODELS, MODELS_WITH_TEXT, checkpoint
from video_features import OutputError, SettingsError, WeightsError, embed_text, extract, load
from video_features.extraction import ImageTransform
from video_features.models import hf_video
from video_features.models._transformers.processors import apply_image_processor, describe_image_processor
from video_features.models.loading import build_extractor

__all__ = ["checkpoint"]

transformers = pytest.importorskip("transformers")

pytestmark = pytest.mark.slow
FRAMES = 20


@pytest.fixture(scope="module")
def frames() -> npt.NDArray[np.uint8]:
    """Frames whose shorter side matches the processors' size, so that they are not resized."""
    return np.random.default_rng(0).integers(0, 256, (FRAMES, 36, 47, 3), np.uint8)


def library_tokens(folder: Path, name: str, clip: npt.NDArray[np.uint8]) -> tuple[Any, npt.NDArray[np.float32], Any]:
    """Return the model, and the tokens (n, D) and logits that transformers computes for a clip."""
    processor = transformers.AutoVideoProcessor.from_pretrained(folder)
    model = getattr(transformers, MODELS[name][0]).from_pretrained(folder).eval()
    inputs = processor(clip, input_data_format="channels_last", return_tensors="pt", do_sample_frames=False)
    with torch.inference_mode():
        encoder = getattr(model, model.base_model_prefix, model)
        if name == "vjepa2":
            return model, model.get_vision_features(inputs["pixel_values_videos"])[0].numpy(), None
        tokens = encoder(**inputs).last_hidden_state[0].numpy()
        logits = model(**inputs).logits[0].numpy() if model.config.num_labels == 5 else None
    return model, tokens, logits


@pytest.mark.parametrize(
    ("runtime", "name"),
    [*(("torch", name) for name in MODELS), ("openvino", "vjepa2"), ("openvino", "timesformer")],
    indirect=["runtime"],
)
def test_features_match_library(
    name: str, checkpoint: Callable[[str], Path], frames: npt.NDArray[np.uint8], runtime: str
) -> None:
    folder, per_step = checkpoint(name), MODELS[name][3]
    clips = [frames[:8], frames[8:16]]
    tokens = np.stack([library_tokens(folder, name, clip)[1] for clip in clips])
    steps, has_class_token = 8 // per_step, name in ("timesformer", "vivit")
    patches = tokens[:, 1:] if has_class_token else tokens
    if name == "timesformer":  # its tokens are ordered (h, w, T)
        grid = patches.reshape(2, 2, 2, steps, -1).transpose(0, 3, 1, 2, 4)
    else:
        grid = patches.reshape(2, steps, 2, 2, -1)
    expected = {"mean": patches.mean(1), "tokens": grid, "step": grid.mean((2, 3)).reshape(2 * steps, -1)}
    if has_class_token:
        expected["cls"] = tokens[:, 0]
    if name == "videomae_classifier":
        with torch.inference_mode():
            norm = library_tokens(folder, name, clips[0])[0].fc_norm
            expected["mean"] = norm(torch.from_numpy(expected["mean"])).numpy()
    if runtime == "openvino":  # a conversion for each pool would take seconds
        expected = {"step": expected["step"]}
    for pool, values in expected.items():
        extractor = load("hf_video", model=str(folder), pool=pool, fps=25, device="cpu")
        features = extractor.extract(frames, source_fps=25)
        actual = features.values["hf_video"]
        assert get_runner(extractor).runtime.name.startswith(runtime)
        assert actual.shape == values.shape
        assert np.abs(actual - values).max() <= 1e-5 * np.abs(values).max()
        seconds = per_step / 25 if pool == "step" else 8 / 25
        assert np.allclose(features.start_seconds, np.arange(len(actual)) * seconds)
        assert np.allclose(features.end_seconds, np.arange(1, len(actual) + 1) * seconds)


@pytest.mark.parametrize("name", ["vjepa2", "videomae", "vivit"])
def test_preprocessing_matches_processor(name: str) -> None:
    processor = MODELS[name][2]()
    fields = describe_image_processor(processor)["fields"]
    ours = ImageTransform(**fields)
    one_level = np.abs(np.diff(np.array(fields["values"]), axis=1)).max()
    for size in ((61, 93), (200, 51), (36, 36), (720, 1279), (20, 31)):  # odd, tall, as it is, large, too small
        rgb = np.random.default_rng(1).integers(0, 256, (*size, 3), np.uint8)
        actual, expected = ours(rgb), apply_image_processor(processor, rgb)
        assert actual.shape == expected.shape
        off = np.abs(actual - expected)
        assert off.max() <= 1.01 * one_level, "PIL and PyTorch may round a resized pixel differently"
        assert (off > 1e-6).mean() < 0.3
        if min(size) == 36:
            assert np.array_equal(actual, expected)


def test_mean_and_std_come_from_the_checkpoint(checkpoint: Callable[[str], Path]) -> None:
    (stream,) = get_core(load("hf_video", model=str(checkpoint("videomae")), device="cpu")).streams
    black = stream.preprocess(np.zeros((36, 36, 3), np.uint8))
    assert np.allclose(black[:, 0, 0], -np.array(IMAGENET["image_mean"]) / IMAGENET["image_std"], atol=1e-6)


@pytest.mark.parametrize(
    ("name", "folder_name", "black"),
    [
        ("vivit", "vivit-b-16x2-kinetics400", -1),  # scenic, vivit_base_k400.py: zero_centering
        ("vivit", "my-vivit", -3),  # fine-tuned with its processor's range
        ("videoprism", "videoprism-lvt-base-f16r288", 0),
    ],
)
def test_published_checkpoints_get_the_range_of_their_training(checkpoint, tmp_path, name, folder_name, black) -> None:
    folder = shutil.copytree(checkpoint(name), tmp_path / folder_name)
    for config in folder.glob("*processor_config.json"):  # the default of transformers' processors
        config.write_text(json.dumps(json.loads(config.read_text()) | {"do_normalize": True}))
    preprocess = get_core(load("hf_video", model=str(folder), device="cpu")).streams[0].preprocess
    for level, expected in ((0, black), (255, 1)):
        assert preprocess(np.full((36, 36, 3), level, np.uint8)) == pytest.approx(expected, abs=1e-5)


@pytest.mark.parametrize(
    ("name", "seconds", "ends"),
    [("xclip", 15, [10, 15]), ("xclip", 0.5, [0.5]), ("videomae", 1.2, [8 / 7.5]), ("videomae", 1.6, [8 / 7.5, 1.6])],
)
def test_models_for_search_cover_the_end_of_a_video(checkpoint, name, seconds, ends) -> None:
    video = np.zeros((round(10 * seconds), 36, 36, 3), np.uint8)
    features = load("hf_video", model=str(checkpoint(name)), device="cpu").extract(video, source_fps=10)
    assert features.end_seconds == pytest.approx(ends)


def test_steps_of_overlapping_windows_are_joined(
    checkpoint: Callable[[str], Path], frames: npt.NDArray[np.uint8]
) -> None:
    settings = {"model": str(checkpoint("videomae")), "pool": "step", "fps": 25, "device": "cpu"}
    apart = load("hf_video", **settings, step_size=8)
    windows = [apart.extract(frames[start : start + 8], source_fps=25).values["hf_video"] for start in (0, 4, 8, 12)]
    joined = load("hf_video", **settings, step_size=4).extract(frames, source_fps=25)
    # Each window has four steps of two frames, and shares two with the next window: one from each.
    expected = np.concatenate([windows[0][:3], windows[1][1:3], windows[2][1:3], windows[3][1:]])
    assert np.abs(joined.values["hf_video"] - expected).max() <= 1e-5 * np.abs(expected).max()
    assert np.allclose(joined.start_seconds, np.arange(10) * 2 / 25)


def test_padded_tail_keeps_only_steps_with_real_frames(
    checkpoint: Callable[[str], Path], frames: npt.NDArray[np.uint8]
) -> None:
    settings = {"model": str(checkpoint("videomae")), "pool": "step", "fps": 25, "device": "cpu"}
    features = load("hf_video", **settings, tail="pad").extract(frames[:11], source_fps=25)
    assert features.start_seconds.tolist() == [k * 2 / 25 for k in range(6)]
    assert features.end_seconds[-1] == 11 / 25
    assert features.padded_frames is not None and features.padded_frames.tolist() == [0, 0, 0, 0, 0, 1]


def test_predictions_match_library(checkpoint: Callable[[str], Path], frames: npt.NDArray[np.uint8]) -> None:
    for name in ("videomae_classifier", "timesformer", "vivit"):
        folder = checkpoint(name)
        (outcome,) = extract(
            frames[:8],
            "hf_video",
            model=str(folder),
            fps=25,
            source_fps=25,
            show_pred=True,
            device="cpu",
        )
        assert outcome.features is not None and outcome.features.predictions is not None, outcome.reason
        (prediction,) = outcome.features.predictions["hf_video"]
        logits = library_tokens(folder, name, frames[:8])[2]
        assert [entry.label for entry in prediction.classes] == [f"LABEL_{index}" for index in np.argsort(-logits)]
        assert np.allclose([entry.logit for entry in prediction.classes], np.sort(logits)[::-1], atol=1e-4)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (
            lambda state: state.pop("videomae.encoder.layer.0.attention.attention.query.weight"),
            "missing: .*query.weight",
        ),
        (lambda state: state.update({"videomae.extra": torch.ones(2)}), "unexpected: .*extra"),
        (
            lambda state: state.update({"videomae.embeddings.patch_embeddings.projection.bias": torch.ones(7)}),
            "wrong shape: .*projection.bias",
        ),
    ],
)
def test_mismatched_tensor_is_rejected(
    change: Callable[[dict[str, torch.Tensor]], object], message: str, checkpoint: Callable[[str], Path], tmp_path: Path
) -> None:
    folder = checkpoint("videomae")
    state = load_file(folder / "model.safetensors")
    change(state)
    save_file(state, tmp_path / "own.safetensors")
    with pytest.raises(WeightsError, match=message):
        load("hf_video", model=str(folder), weights=tmp_path / "own.safetensors", fps=25, device="cpu")


@pytest.mark.parametrize(
    ("name", "settings", "message"),
    [
        ("vjepa2", {"pool": "cls"}, "has no class token; give mean or tokens"),
        ("videomae_classifier", {"pool": "step", "show_pred": True}, "predictions are per clip"),
        ("vjepa2", {"pool": "embedding"}, "has no such output; give mean, step or tokens"),
        ("vjepa2", {"pool": "patches"}, "unknown pool 'patches'"),
        ("vjepa2", {"pool": "step", "stack_size": 7}, "has steps of 2 frames; stack_size and step_size must be"),
        ("videomae", {"stack_size": 10}, "cannot take stack_size=10: it was trained on 8 frames"),
    ],
)
def test_settings_unsupported_by_checkpoint_are_rejected(
    name: str, settings: dict[str, Any], message: str, checkpoint: Callable[[str], Path]
) -> None:
    with pytest.raises(SettingsError, match=message):
        load("hf_video", model=str(checkpoint(name)), device="cpu", **settings)


def test_unknown_architecture_needs_extraction_fps(
    checkpoint: Callable[[str], Path], frames: npt.NDArray[np.uint8], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(hf_video, "ENCODER_TRAITS", {})
    folder = str(checkpoint("videomae"))
    with pytest.raises(SettingsError, match=r"the frame rate for .* is not known; give fps"):
        load("hf_video", model=folder, device="cpu")
    extractor = load("hf_video", model=folder, fps=25, device="cpu")
    assert len(extractor.extract(frames, source_fps=25)) == 2


def test_default_frame_rate_follows_the_authors(checkpoint: Callable[[str], Path]) -> None:
    frames = np.zeros((200, 36, 36, 3), np.uint8)
    features = load("hf_video", model=str(checkpoint("vjepa2")), device="cpu").extract(frames, source_fps=30)
    assert features.fps == 15 and len(features) == 12  # 100 frames in windows of 8


def test_timesformer_clip_duration_follows_the_authors(tmp_path: Path) -> None:
    """TimeSformer's configurations for 8 and 16 frames take them from the first to the last of 256 frames at 30 fps."""
    for count in (8, 16):
        config = transformers.TimesformerConfig(**SMALL, image_size=32, patch_size=16, num_frames=count)
        model = transformers.TimesformerForVideoClassification(config)
        folder = save_random(tmp_path / str(count), model, transformers.VideoMAEImageProcessor(**CROP))
        extractor = load("hf_video", model=str(folder), device="cpu")
        (stream,) = get_core(extractor).streams
        assert stream.window.size == count
        assert (count - 1) / extractor.settings.extraction_fps == pytest.approx(255 / 30)


def test_per_frame_layer_is_rejected(tmp_path: Path) -> None:
    config = transformers.VideoPrismVisionConfig(
        **{name: value for name, value in SMALL.items() if name != "num_hidden_layers"},
        image_size=72,
        num_frames=4,
        num_spatial_layers=2,
        num_temporal_layers=1,
        num_auxiliary_layers=1,
    )
    processor = transformers.LlavaOnevisionVideoProcessor(size={"height": 72, "width": 72}, do_normalize=False)
    folder = str(save_random(tmp_path / "prism", transformers.VideoPrismVisionModel(config), processor))
    with pytest.raises(SettingsError, match="layer=1: layer 1 processes single frames, not clips"):
        load("hf_video", model=folder, layer=1, device="cpu")


def test_unused_pooler_tensors_may_be_missing(
    checkpoint: Callable[[str], Path], frames: npt.NDArray[np.uint8], tmp_path: Path
) -> None:
    model = transformers.ViTModel(transformers.ViTConfig(**SMALL, image_size=32, patch_size=16))
    folder = save_random(tmp_path / "vit", model, transformers.ViTImageProcessor(size={"height": 32, "width": 32}))
    expected = load("hf_image", model=str(folder), device="cpu").extract(frames, source_fps=25)
    state = load_file(folder / "model.safetensors")
    save_file({name: value for name, value in state.items() if "pooler" not in name}, folder / "model.safetensors")
    actual = load("hf_image", model=str(folder), device="cpu").extract(frames, source_fps=25)
    assert np.array_equal(actual.values["hf_image"], expected.values["hf_image"])


def test_saved_config_keeps_the_checkpoint_folder(
    checkpoint: Callable[[str], Path], frames: npt.NDArray[np.uint8], tmp_path: Path
) -> None:
    folder = checkpoint("videomae")
    settings = {"fps": 25, "source_fps": 25, "output": tmp_path, "device": "cpu"}
    (outcome,) = extract(frames, "hf_video", model=str(folder), **settings)
    assert outcome.status == "done", outcome.reason
    (file,) = (tmp_path / "configs").iterdir()
    assert yaml.safe_load(file.read_text())["hf_video"]["model"] == str(folder)


def test_missing_transformers_names_the_extra(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("importlib.util.find_spec", lambda name: None)
    monkeypatch.setattr("huggingface_hub.constants.HF_HUB_OFFLINE", True)
    for feature in ("hf_video", "hf_audio"):
        with pytest.raises(SettingsError, match=rf"{feature} needs an extra, \[transformers\]"):
            load(feature, model="org/net", device="cpu")


@pytest.fixture
def shards(checkpoint: Callable[[str], Path], tmp_path: Path) -> Path:
    """The folder of the checkpoint `videomae`, saved in several shards."""
    unsharded, folder = checkpoint("videomae"), tmp_path / "shards"
    shutil.copytree(unsharded, folder, ignore=shutil.ignore_patterns("*.safetensors"))
    transformers.VideoMAEForPreTraining.from_pretrained(unsharded).save_pretrained(folder, max_shard_size="30KB")
    assert len(list(folder.glob("model-*.safetensors"))) > 2
    return folder


def test_sharded_checkpoint_matches_single_file(
    checkpoint: Callable[[str], Path], shards: Path, frames: npt.NDArray[np.uint8], tmp_path: Path
) -> None:
    unsharded = load("hf_video", model=str(checkpoint("videomae")), fps=25, device="cpu")
    expected = unsharded.extract(frames, source_fps=25).values["hf_video"]
    folders = {"model": str(shards)}
    index = {"model": str(checkpoint("videomae")), "weights": shards / "model.safetensors.index.json"}
    video = write_video(tmp_path / "a.mp4", frames[:, :, :46])
    for settings in (folders, index):
        options: dict[str, Any] = {**settings, "fps": 25, "device": "cpu"}
        actual = load("hf_video", **options).extract(frames, source_fps=25).values["hf_video"]
        assert np.array_equal(actual, expected)
    options = {**folders, "fps": 25, "device": "cpu", "output": tmp_path / "out"}
    assert [outcome.status for _ in range(2) for outcome in extract(video, "hf_video", **options)] == [
        "done",
        "skipped",
    ]
    shard = next(shards.glob("model-*.safetensors"))
    save_file({name: tensor * 2 for name, tensor in load_file(shard).items()}, shard)
    with pytest.raises(OutputError, match=r"with other settings \(other weights\)"):
        extract(video, "hf_video", **options)


@pytest.mark.parametrize("is_split", [False, True])
def test_hub_checkpoint_is_downloaded_once(
    checkpoint: Callable[[str], Path],
    shards: Path,
    frames: npt.NDArray[np.uint8],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    is_split: bool,
) -> None:
    folder = shards if is_split else checkpoint("videomae")
    files = {path.name: path.read_bytes() for path in folder.iterdir()}

    def answer(request: Request) -> None:
        content = files.get(request.path.rpartition("/")[2])
        if content is None:
            request.send(404, X_Error_Code="EntryNotFound", X_Repo_Commit="a" * 40)
        else:
            etag = hashlib.sha256(content).hexdigest()
            request.send(200, content, ETag=f'"{etag}"', X_Repo_Commit="a" * 40)

    monkeypatch.setattr("huggingface_hub.constants.HF_HUB_CACHE", str(tmp_path / "hub"))
    with serving(answer) as (address, log):
        monkeypatch.setattr("huggingface_hub.constants.ENDPOINT", address)
        monkeypatch.setattr(
            "huggingface_hub.constants.HUGGINGFACE_CO_URL_TEMPLATE",
            address + "/{repo_id}/resolve/{revision}/{filename}",
        )
        extractor = load("hf_video", model="org/net", fps=25, device="cpu")
        asked = len(log)
        load("hf_video", model="org/net", fps=25, device="cpu")
        assert len(log) == asked, "files that are cached, or known to be missing, are not requested again"
    actual = extractor.extract(frames, source_fps=25).values["hf_video"]
    unsharded = load("hf_video", model=str(checkpoint("videomae")), fps=25, device="cpu")
    assert len(actual) == 2 and np.array_equal(actual, unsharded.extract(frames, source_fps=25).values["hf_video"])


@pytest.mark.parametrize("name", MODELS_WITH_TEXT)
def test_video_text_similarities_match_library(
    name: str, checkpoint: Callable[[str], Path], frames: npt.NDArray[np.uint8]
) -> None:
    folder, texts = checkpoint(name), ["a dog jumps", "rain"]
    save_tokenizer(folder)
    clip = frames[:8] if name == "xclip" else np.ascontiguousarray(frames[:8, :, :36])
    settings = {"model": str(folder), "normalize": True}
    embeddings = load("hf_video", **settings, fps=25, device="cpu").extract(clip, source_fps=25).values["hf_video"]
    actual = embeddings @ embed_text("hf_video", texts, **settings).T
    model = getattr(transformers, MODELS_WITH_TEXT[name][0]).from_pretrained(folder).eval()
    video = preprocess_clip(MODELS_WITH_TEXT[name][2](), clip)
    words = transformers.AutoTokenizer.from_pretrained(folder)(
        [f"{text}." for text in texts] if name == "videoprism" else texts,  # as its authors normalize them
        return_tensors="pt",
        **({"padding": "max_length", "max_length": 64} if name == "videoprism" else {"padding": True}),
    )
    with torch.inference_mode():
        by_video = model.get_video_features(video).pooler_output.reshape(1, -1)
        by_text = model.get_text_features(words["input_ids"], words["attention_mask"]).pooler_output
        expected = torch.nn.functional.cosine_similarity(by_video, by_text).numpy()
    assert embeddings.shape == (1, by_text.shape[1])
    assert np.abs(actual[0] - expected).max() < 1e-5 and np.ptp(expected) > 1e-3


def test_videoprism_normalizes_texts(checkpoint: Callable[[str], Path], runtime: str) -> None:
    """The rules are those of `canonicalize_text` in google-deepmind/videoprism."""
    folder = checkpoint("videoprism")
    save_tokenizer(folder)
    tokenizer = transformers.AutoTokenizer.from_pretrained(folder)
    words = tokenizer(["a dog jumps."], return_tensors="pt", padding="max_length", max_length=64)
    with torch.inference_mode():
        model = transformers.VideoPrismClipModel.from_pretrained(folder).eval()
        expected = model.get_text_features(words["input_ids"], words["attention_mask"]).pooler_output.numpy()
    actual = embed_text("hf_video", ["A dog, jumps!", "a,dog-jumps..", "  a   DOG jumps"], model=str(folder))
    assert np.abs(actual - expected).max() < 1e-4


def resize_nearest(embeddings: torch.Tensor, length: int) -> torch.Tensor:
    """Resize time embeddings (1, T, D) as TimeSformer's `forward_features` does."""
    return embeddings[:, [k * embeddings.shape[1] // length for k in range(length)]]


def resize_bilinear(embeddings: torch.Tensor, length: int) -> torch.Tensor:
    """Resize them as VideoPrism does with `jax.image.resize`: a triangle filter, which widens when downsampling."""
    scale = embeddings.shape[1] / length
    distances = (torch.arange(length)[:, None] + 0.5) * scale - (torch.arange(embeddings.shape[1]) + 0.5)
    weights = (1 - distances.abs() / max(1, scale)).clamp(min=0)
    return weights / weights.sum(1, keepdim=True) @ embeddings


@pytest.mark.parametrize(
    ("runtime", "name", "length"),
    [
        *(("torch", name, length) for name in ("timesformer", "videoprism") for length in (1, 5, 16)),
        ("openvino", "timesformer", 16),
    ],
    indirect=["runtime"],
)
def test_other_clip_length_equals_a_checkpoint_with_resized_time_embeddings(
    name: str, length: int, runtime: str, checkpoint: Callable[[str], Path], frames: Any, tmp_path: Path
) -> None:
    resized = shutil.copytree(checkpoint(name), tmp_path / "resized")
    config = json.loads((resized / "config.json").read_text())
    config.get("vision_config", config)["num_frames"] = length
    (resized / "config.json").write_text(json.dumps(config))
    state = load_file(checkpoint(name) / "model.safetensors")
    (key,) = (key for key in state if key.endswith(("time_embeddings", "temporal_embeddings.position_embeddings")))
    state[key] = (resize_nearest if name == "timesformer" else resize_bilinear)(state[key], length)
    save_file(state, resized / "model.safetensors")
    settings = {"fps": 25, "device": "cpu", "pool": "tokens" if name == "timesformer" else None}
    actual = load(str(checkpoint(name)), stack_size=length, **settings).extract(frames, source_fps=25).embeddings
    expected = load(str(resized), **settings).extract(frames, source_fps=25).embeddings
    assert actual.shape == expected.shape and np.abs(actual - expected).max() <= 1e-4 * np.abs(expected).max()


def test_other_crop_of_vjepa2_equals_a_config_with_that_crop(checkpoint):
    """The authors' `RoPEAttention` takes the grid from the input. transformers does so if its config agrees."""
    side = 48  # the config has 32
    settings = {"fps": 25, "device": "cpu", "runtime": "torch", "pool": "tokens", "crop_size": side}
    extractor = load(str(checkpoint("vjepa2")), resize=side, **settings)
    clip = np.random.default_rng(0).integers(0, 256, (extractor.settings.stack_size, side, side, 3), np.uint8)
    actual = extractor.extract(clip, source_fps=25).embeddings[0]
    processor = transformers.VJEPA2VideoProcessor(do_resize=False, do_center_crop=False)
    model = transformers.VJEPA2Model.from_pretrained(checkpoint("vjepa2"), crop_size=side).eval()
    with torch.inference_mode():
        expected = model.get_vision_features(preprocess_clip(processor, clip))[0].numpy()
    assert np.abs(actual.reshape(expected.shape) - expected).max() <= 1e-5 * np.abs(expected).max()


def test_zero_shot_clip_classification(checkpoint: Callable[[str], Path], frames: npt.NDArray[np.uint8]) -> None:
    folder, texts = checkpoint("xclip"), ("a dog jumps", "rain", "applause")
    save_tokenizer(folder)
    settings = {"model": str(folder), "fps": 25, "source_fps": 25, "device": "cpu"}
    (outcome,) = extract(frames[:8], "hf_video", show_pred=True, pred_texts=texts, normalize=True, **settings)
    assert outcome.features is not None and outcome.features.predictions is not None, outcome.reason
    (prediction,) = outcome.features.predictions["hf_video"]
    cosines = embed_text("hf_video", texts, model=str(folder), normalize=True) @ outcome.features.values["hf_video"][0]
    scale = transformers.XCLIPModel.from_pretrained(folder).logit_scale.exp().item()
    logits = {entry.label: entry.logit for entry in prediction.classes}
    assert logits == pytest.approx(dict(zip(texts, scale * cosines, strict=True)), abs=1e-4)
    with pytest.raises(SettingsError, match="is a zero-shot classifier; give pred_texts"):
        list(extract(frames[:8], "hf_video", show_pred=True, **settings))


def preprocess_clip(processor: Any, clip: npt.NDArray[np.uint8]) -> torch.Tensor:
    """Return the model's input for a clip: (1, T, 3, h, w)."""
    return torch.from_numpy(np.stack([apply_image_processor(processor, rgb) for rgb in clip]))[None]


def test_changed_config_conflicts_with_existing_output(
    checkpoint: Callable[[str], Path], frames: npt.NDArray[np.uint8], tmp_path: Path
) -> None:
    folder, video = tmp_path / "net", write_video(tmp_path / "a.mp4", frames[:, :, :46])
    shutil.copytree(checkpoint("videomae"), folder)
    options = {"model": str(folder), "fps": 25, "output": tmp_path / "out", "device": "cpu"}
    assert [outcome.status for _ in range(2) for outcome in extract(video, "hf_video", **options)] == [
        "done",
        "skipped",
    ]
    config = json.loads((folder / "config.json").read_text())
    (folder / "config.json").write_text(json.dumps({**config, "hidden_act": "relu"}))
    with pytest.raises(OutputError, match=r"with other settings \(another configuration"):
        extract(video, "hf_video", **options)


def test_remote_code_is_never_run(checkpoint: Callable[[str], Path], tmp_path: Path) -> None:
    shutil.copytree(checkpoint("videomae"), tmp_path / "net")
    config = json.loads((tmp_path / "net" / "config.json").read_text())
    custom = {**config, "model_type": "custom", "auto_map": {"AutoConfig": "code.Config"}}
    (tmp_path / "net" / "config.json").write_text(json.dumps(custom))
    with pytest.raises(WeightsError, match="not a checkpoint that transformers can read without remote code"):
        load("hf_video", model=str(tmp_path / "net"), device="cpu")


def test_shards_without_index_are_rejected(shards: Path) -> None:
    (shards / "model.safetensors.index.json").unlink()
    with pytest.raises(
        SettingsError, match=r"found neither; shards need their index, such as model\.safetensors\.index"
    ):
        load("hf_video", model=str(shards), device="cpu")


@pytest.mark.parametrize("name", ["/no/such/folder", "./net", "owner/name/more", __file__])
def test_missing_folder_is_rejected(name: str) -> None:
    with pytest.raises(SettingsError, match="no such folder; give the folder of a checkpoint, or a repository"):
        load("hf_video", model=name, device="cpu")


def test_pooling_keeps_unit_length_of_videoprism(
    checkpoint: Callable[[str], Path], frames: npt.NDArray[np.uint8], tmp_path: Path
) -> None:
    path = write_video(tmp_path / "a.mp4", np.concatenate([frames[:8, :, :36], frames[:8, :, :36] // 4]))
    check_pooled_norm("hf_video", path, 0.64, tmp_path, model=str(checkpoint("videoprism")), fps=25)


@pytest.mark.parametrize(
    ("name", "pool", "uses_fp16"), [("xclip", None, True), ("vjepa2", "mean", True), ("vjepa2", "tokens", False)]
)
def test_fast_uses_fp16_for_the_default_output(checkpoint, monkeypatch, name, pool, uses_fp16):
    folder = Path(checkpoint(name))
    facts = replace(hf_video.HfVideo.model_facts, fp16_models=(folder.name,))
    monkeypatch.setattr(hf_video.HfVideo, "model_facts", facts)
    extractor = build_extractor("hf_video", {"model_name": str(folder), "pool": pool, "fast": True})
    assert ("fp16" in get_core(extractor).fast_choices.formats) == uses_fp16
