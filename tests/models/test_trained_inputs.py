"""Each model gets the range and the rate that its authors trained it on. Recipes and the reference keep theirs.

The expected values come from the sources that the models' cards name.
"""

from argparse import Namespace
from collections.abc import Callable
from fractions import Fraction
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torchvision.models import get_model_weights, list_models, video

from support.media.media_files import write_video
from support.running import extract_all, extract_as_planned
from video_features import load
from video_features.cli import reference as reference_cli
from video_features.extraction import WithHead
from video_features.model_info.trained_inputs import get_effective_settings, get_trained_rate, may_have_dropped_tail
from video_features.models import registry
from video_features.reference import ExtractR21D
from video_features.runner.request import Request
from video_features.settings.recipes import find_recipe, list_recipes
from video_features.settings.sampling_choices import SamplingChoices

IMAGENET = (0.485, 0.456, 0.406), (0.229, 0.224, 0.225)
KINETICS = (0.43216, 0.394666, 0.37645), (0.22803, 0.22145, 0.216989)
GRAY = 0.45, 0.225
SIGNED, UNIT = (0.5, 0.5), (0, 1)
RGB = {"streams": "rgb"}
# feature, settings, (mean, std), frames per second
TRAINING = [
    ("s3d", {}, SIGNED, 25),
    ("i3d", RGB, SIGNED, 30),  # trained at 25
    ("i3d_resnet50", {}, GRAY, 15),
    ("r21d", {}, KINETICS, 15),
    ("r21d", {"model_name": "r2plus1d_34_8_ig65m_ft_kinetics"}, KINETICS, 30),
    ("videomae_v2", {}, IMAGENET, 7.5),
    ("videomae_v2", {"model_name": "vit_giant_patch14_224_ssv2"}, IMAGENET, 4),
    ("torchvision_video", {}, KINETICS, 15),
    ("slowfast", {}, GRAY, 30),
    ("synchformer", {}, SIGNED, 25),
    ("sscd", {}, IMAGENET, 60),
    ("resnet", {"model_name": "resnet18"}, IMAGENET, 60),
]


def assert_input(request: Request, normalization: tuple[Any, Any], fps: float) -> None:
    """Check what the first model of a request gets for black and white frames, and from a video of 60 fps."""
    extractor = request.build_extractors()[0]
    mean, std = map(np.asarray, normalization)
    for level in (0, 255):
        pixels = extractor.streams[0].preprocess(np.full((48, 64, 3), level, np.uint8))
        channels = np.asarray(pixels).reshape(-1, 3, *pixels.shape[-2:])[0, :, 0, 0]
        assert channels == pytest.approx(np.broadcast_to((level / 255 - mean) / std, 3), abs=1e-4)
    choices = SamplingChoices.from_settings(extractor.settings)
    assert (choices.fps or 60 / choices.choose_frame_step(Fraction(60))) == fps


@pytest.mark.parametrize(("feature", "settings", "normalization", "fps"), TRAINING)
def test_default_input_is_that_of_the_training(feature, settings, normalization, fps) -> None:
    assert_input(Request.from_settings([feature], settings), normalization, fps)


@pytest.mark.parametrize(
    ("feature", "settings", "normalization", "fps"),
    [
        ("s3d", {}, UNIT, 25),
        ("i3d", RGB, SIGNED, 60),
        ("r21d", {}, KINETICS, 60),
        ("i3d_resnet50", {}, SIGNED, 60),
        ("videomae_v2", {}, UNIT, 60),
        ("torchvision_video", {}, KINETICS, 60),
    ],
)
def test_key_value_commands_keep_the_input_of_the_scripts(feature, settings, normalization, fps) -> None:
    request = reference_cli.dotlist_to_request({"feature_type": feature, "video_paths": "a.mp4", **settings})
    assert_input(request, normalization, fps)
    shared = request.features[feature].shared
    assert shared.as_stored and shared.colours == "bt601"


@pytest.mark.parametrize(
    ("recipe", "feature", "settings", "normalization"),
    [
        ("ucfcrime-i3d-tencrop", "i3d_resnet50", {}, SIGNED),
        ("openTAD-videomae", "videomae_v2", {}, UNIT),
        ("fvd-videomae", "videomae_v2", {}, UNIT),
        ("fvd", "i3d", {}, SIGNED),
        ("thumos14-i3d", "i3d", RGB, SIGNED),
        ("mstcn-i3d", "i3d", RGB, SIGNED),
    ],
)
def test_recipes_keep_every_frame_and_their_range(recipe, feature, settings, normalization) -> None:
    values = {key.removeprefix(f"{feature}."): value for key, value in find_recipe(recipe).settings.items()}
    if settings:
        values.pop("flow_type")
    assert_input(Request.from_settings([feature], values | settings), normalization, 60)


@pytest.mark.parametrize("recipe", list_recipes())
def test_recipes_declare_their_pixels(recipe: str) -> None:
    found = find_recipe(recipe)
    for feature in found.features:
        assert found.settings[f"{feature}.as_stored"] == "true"
        if feature not in ("vggish", "hf_audio"):
            expected = "tagged" if recipe in ("mmaudio", "openTAD-videomae") else "bt601"
            assert found.settings[f"{feature}.colours"] == expected


def test_rates_of_torchvision_models_equal_their_metadata() -> None:
    rates = {}
    for name in list_models(module=video):
        for weights in get_model_weights(name):
            rates[f"{name}.{weights.name}"] = weights.meta["_docs"]
    assert len(rates) >= 9
    for name, description in rates.items():
        assert f"frame_rate={get_trained_rate('torchvision_video', name).lowest:g}`" in description, name


@pytest.mark.parametrize(("height", "width", "first_row"), [(256, 340, 16), (224, 224, 0)])
def test_s3d_crops_224_of_256_pixels_unless_that_has_been_done(height: int, width: int, first_row: int) -> None:
    family = registry.family("s3d")
    ramp = np.broadcast_to(np.arange(height, dtype=np.uint8)[:, None, None], (height, width, 3))
    pixels = family.build(family.Settings(), predict=False).streams[0].preprocess(ramp)
    assert (pixels[0, :, 0] + 1) * 127.5 == pytest.approx(first_row + np.arange(224), abs=1e-3)


class FrameNumbers(torch.nn.Module):
    """Replaces R(2+1)D. The embedding starts with the numbers of the clip's frames."""

    def forward(self, clips: torch.Tensor) -> torch.Tensor:
        (mean, *_), (std, *_) = KINETICS
        numbers = 255 * (clips[:, 0, :, 0, 0] * std + mean)
        return torch.nn.functional.pad(numbers, (0, 512 - numbers.shape[1]))


def make_frames(count: int) -> np.ndarray:
    """Frame k has the level k."""
    return np.broadcast_to(np.arange(count, dtype=np.uint8)[:, None, None, None], (count, 16, 16, 3)).copy()


def write_frames(path: Path, count: int, fps: Any) -> Path:
    return write_video(path, make_frames(count), fps=Fraction(fps), codec="png", pix_fmt="rgb24")


def read_clips(embeddings: np.ndarray) -> list[list[int]]:
    return embeddings[:, :4].round().astype(int).tolist()


@pytest.fixture
def settings(small_r21d: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """The settings of an `r21d` that embeds the numbers of 4 frames."""
    monkeypatch.setattr(registry.family("r21d"), "build_model", lambda *given: WithHead(FrameNumbers(), head=None))
    return {"weights": small_r21d, "stack_size": 4, "step_size": 4, "device": "cpu"}


@pytest.fixture(params=["file", "array", "live"])
def sample(request: pytest.FixtureRequest, settings: dict[str, Any], tmp_path: Path) -> Callable[..., list[list[int]]]:
    """Return the clips that a source of `count` frames gives."""

    def run(count: int, fps: Any, /, **options: Any) -> list[list[int]]:
        if request.param == "file":
            path = write_frames(tmp_path / f"{count}.mov", count, fps)
            return read_clips(extract_as_planned("r21d", path, **settings, **options).embeddings)
        extractor = load("r21d", **settings, **options)
        if request.param == "array":
            return read_clips(extractor.extract(make_frames(count), source_fps=float(fps)).embeddings)
        parts = extractor.iter_extract(iter(make_frames(count)), source_fps=float(fps))
        return read_clips(np.concatenate([part.embeddings for part in parts]))

    return run


@pytest.mark.parametrize(
    ("count", "fps", "clips"),
    [
        (8, 10, [[0, 1, 2, 3], [4, 5, 6, 7]]),  # no frame is repeated
        (14, 25, [[0, 1, 3, 5], [6, 8, 10, 11]]),
        (16, Fraction(30000, 1001), [[0, 2, 4, 6], [8, 10, 12, 14]]),
        (32, 60, [[0, 4, 8, 12], [16, 20, 24, 28]]),
        (13, 60, [[0, 4, 8, 12]]),
        (10, 60, [[0, 2, 5, 7]]),  # too short for a step of 4
        (4, 60, [[0, 1, 2, 3]]),
    ],
)
def test_clips_are_sampled_near_15_fps(sample, count, fps, clips) -> None:
    assert sample(count, fps) == clips


@pytest.mark.parametrize(
    ("options", "clip"),
    [
        ({"frame_step": 1}, [0, 1, 2, 3]),
        ({"frame_step": 3}, [0, 3, 6, 9]),
        ({"fps": 60}, [0, 1, 2, 3]),
        ({"fps": None}, [0, 1, 2, 3]),
        ({"frame_step": "auto", "first_clip": True}, [0, 4, 8, 12]),
    ],
)
def test_options_override_the_rate(sample, options, clip) -> None:
    assert sample(20, 60, **options)[0] == clip


def test_time_steps_take_clips_at_the_trained_rate(settings) -> None:
    del settings["step_size"]
    features = load("r21d", **settings, every="20f").extract(make_frames(40), source_fps=60)
    assert read_clips(features.embeddings) == [[0, 4, 8, 12], [20, 24, 28, 32]]


def test_short_segment_keeps_its_clip(settings, tmp_path: Path) -> None:
    path = write_frames(tmp_path / "a.mov", 60, 60)
    (table := tmp_path / "table.csv").write_text("path,start_seconds,end_seconds\na.mov,0,0.1\na.mov,0.5,0.8\n")
    features = load("r21d", **settings, segments=str(table)).extract(path)
    assert read_clips(features.embeddings) == [[0, 1, 3, 4], [30, 34, 38, 42]]
    in_range = load("r21d", **settings).extract(path, start_seconds=0.5, end_seconds=0.6)
    assert read_clips(in_range.embeddings) == [[30, 31, 33, 34]]


def test_rate_is_measured_if_the_header_gives_only_a_time_base(settings, tmp_path: Path) -> None:
    """Browsers record with timestamps in milliseconds, and declare 1000 fps."""
    options = {"codec": "ffv1", "pix_fmt": "bgr0", "pts": lambda k: round(k * 1000 / 30) + k % 2}
    path = write_video(tmp_path / "a.mkv", make_frames(32), fps=Fraction(1000), **options)
    assert read_clips(load("r21d", **settings).extract(path).embeddings)[0] == [0, 2, 4, 6]


def test_video_with_fewer_frames_than_a_clip_gives_all_of_them(sample) -> None:
    assert sample(3, 60) == [[0, 1, 2, 2]]


def test_reference_class_takes_every_frame(settings, tmp_path: Path) -> None:
    arrays = ExtractR21D(Namespace(**settings)).extract(write_frames(tmp_path / "a.mov", 8, 60))
    assert read_clips(arrays["r21d"]) == [[0, 1, 2, 3], [4, 5, 6, 7]]


@pytest.mark.parametrize(
    ("words", "has_note"), [([], True), (["frame_step=auto"], False), (["extraction_fps=15"], False)]
)
def test_key_value_command_notes_a_wrong_input(settings, tmp_path: Path, capsys, words, has_note) -> None:
    path = write_frames(tmp_path / "a.mov", 16, 60)
    pairs = [f"{name}={value}" for name, value in settings.items()]
    assert reference_cli.main(["feature_type=r21d", f"video_paths={path}", *pairs, *words]) == 0
    notes = [line for line in capsys.readouterr().err.splitlines() if line.startswith("note:")]
    assert ["every frame" in note for note in notes] == [True] * has_note


def test_every_frame_is_saved_alike_however_it_is_requested(settings, tmp_path: Path) -> None:
    path = write_frames(tmp_path / "a.mov", 16, 60)
    runs = [
        extract_all(path, "r21d", tmp_path / "out", **settings, **rate) for rate in ({"fps": None}, {"frame_step": 1})
    ]
    assert [outcome.status for (outcome,) in runs] == ["done", "skipped"]


@pytest.mark.parametrize(("fps", "is_same"), [(12, True), (25, True), (30.0, True), (50, False), (None, False)])
def test_trained_rate_changes_i3d_only_above_30_fps(fps, is_same) -> None:
    former, current = (get_effective_settings("i3d", {"frame_step": step}, fps) for step in (None, "auto"))
    assert (former == current) == is_same


@pytest.mark.parametrize(("seconds", "has_tail"), [(10, False), (10.01, False), (11, True), (None, True)])
def test_dropped_tail_is_found_from_the_duration(seconds, has_tail) -> None:
    saved = {"extraction_fps": 0.8, "stack_size": 8, "step_size": 8}
    assert may_have_dropped_tail(saved, 1, seconds) == has_tail
