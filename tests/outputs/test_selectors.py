"""Every reader accepts the names that `extract` accepts, and a wrong call names one that works."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest
from click.testing import CliRunner

from support.outputs.metric_sets import write_run
from support.outputs.viewer_run import write_features
from support.warning_lists import assert_warnings
from video_features import (
    MediaError,
    OutputError,
    SettingsError,
    align,
    compare,
    extract,
    find_duplicates,
    iter_features,
    load_features,
    plan,
)
from video_features.cli.analysis.duplicates import duplicates
from video_features.extraction import ExtractorCore
from video_features.settings import FeatureSettings

DINO, SIGLIP, SIGLIP2 = "facebook/dinov2-small", "google/siglip-base-patch16-224", "google/siglip2-base-patch16-224"
WHISPER = "openai/whisper-base"
MODELS = {DINO: "hf_image", SIGLIP: "hf_image", SIGLIP2: "hf_image", WHISPER: "hf_audio", "tuned": "hf_video"}


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    random = np.random.default_rng(0)
    for steps, (model, feature) in enumerate(MODELS.items(), 4):
        for name in ("bikes", "bunny"):
            values = random.normal(size=(steps, 3)).astype(np.float32)
            write_features(tmp_path, Path(f"/videos/{name}.mp4"), feature, values, model)
    return tmp_path


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize(
    ("name", "model"),
    [
        ("dinov2", DINO),
        (DINO, DINO),
        (f"hf_image {DINO}", DINO),
        ("SigLIP", SIGLIP),
        ("siglip2", SIGLIP2),
        ("whisper", WHISPER),
        ("hf_audio", WHISPER),
        ("checkpoints/tuned/", "tuned"),
    ],
)
def test_every_reader_selects_the_model(folder: Path, name: str, model: str, caplog: pytest.LogCaptureFixture) -> None:
    steps = 4 + list(MODELS).index(model)
    assert [features.model_name for features in iter_features(folder, name)] == [model, model] and not caplog.records
    assert load_features(folder, video="bunny", feature=name).model_name == model
    assert compare(folder, metrics="consistency", feature=name).made_by["settings"]["model_name"] == model
    assert find_duplicates(folder, feature=name, with_flat=True).rows == 2 * steps
    parts = {f"part{k}": load_features(folder, video="bunny", feature=other) for k, other in enumerate(MODELS)}
    assert len(align(parts, like=name)) == steps


def test_several_models_are_yielded_with_one_warning(folder: Path, caplog: pytest.LogCaptureFixture) -> None:
    assert len(list(iter_features(folder, "hf_image"))) == 6
    (message,) = caplog.messages
    assert f"feature={DINO!r} or feature={SIGLIP!r}" in message
    with pytest.raises(OutputError, match=f"feature={DINO!r} or feature={SIGLIP!r}"):
        load_features(folder, video="bunny", feature="hf_image")
    with pytest.raises(OutputError, match=f"no outputs of 'dinov3', only of {DINO}, "):
        list(iter_features(folder, "dinov3"))


@pytest.mark.parametrize(
    ("video", "feature", "hint"),
    [
        ("bunyy.mp4", "dinov2", "video='bunny', feature='dinov2'"),
        ("bunny.mp4", "dinvo2", "video='bunny.mp4', feature='dinov2'"),
        ("bunyy", "sigilp", "video='bunny', feature='siglip'"),
    ],
)
def test_hint_corrects_only_what_is_wrong(folder: Path, video: str, feature: str, hint: str) -> None:
    with pytest.raises(OutputError, match=f"for example, {hint}$"):
        load_features(folder, video=video, feature=feature)


def test_wrong_calls_name_the_right_one(folder: Path) -> None:
    wrong: Any = "pandas"
    with pytest.raises(SettingsError, match=r"\.to_pandas\(\)"):
        iter_features(folder, to=wrong)
    with pytest.raises(SettingsError, match="for video in videos: align"):
        align(iter_features(folder, "dinov2"), step_seconds=1)
    with pytest.raises(SettingsError, match="against="):
        find_duplicates(folder, wrong)
    result = CliRunner().invoke(duplicates, ["test", "train"])
    assert result.exit_code == 2 and "duplicates test --against train" in result.output


@pytest.mark.parametrize("function", [extract, plan])
@pytest.mark.parametrize("videos", ["a.mp4", ["a.mp4", "b.mp4"], Path("a.mp4")])
def test_swapped_arguments(function: Any, videos: Any) -> None:
    with pytest.raises(SettingsError, match=rf"swapped: .*{function.__name__}\(videos, 'dinov2'\)"):
        function("dinov2", videos)


@pytest.mark.parametrize("files", [["a.mp4"], ["a.mp4", "cover.jpg"]])
def test_extractor_refers_several_videos_to_extract(tmp_path: Path, files: list[str]) -> None:
    extractor = ExtractorCore(feature="net", settings=FeatureSettings(), streams=[])
    for name in files:
        (tmp_path / name).touch()
    sources: list[Any] = [tmp_path, ["a.mp4", "b.mp4"]]
    for source in sources:
        with pytest.raises(MediaError, match=r"use video_features\.extract\("):
            extractor.extract(source)


def test_small_comparison_mentions_only_what_it_has(tmp_path: Path) -> None:
    videos = np.random.default_rng(0).normal(size=(2, 2, 8, 3))
    settings = {"configuration": "0123456789abcdef" * 4}
    runs = [
        write_run(tmp_path / name, embeddings, settings=settings) for name, embeddings in zip("ab", videos, strict=True)
    ]
    result = compare(runs[0], runs[1], "fd")
    assert_warnings(result.warnings, "biased upward", "correlated", "same 2 videos", "no real-vs-real baseline for fd:")
    assert ["baseline" in warning for warning in result.warnings] == [False, False, False, True]
    assert result.warnings[1].endswith("use more videos")  # not prdc, which was not computed
    assert "configuration=0123456789ab," in result.protocol
