"""What a run reports once: ignored color tags, columns and prompts, and kept outputs."""

import shutil
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from support.media.media_files import gray_frames, write_video
from support.models import transparent_models
from support.warning_lists import get_warnings
from video_features import extract, load, plan, read_list
from video_features.cli.main import cli
from video_features.extraction import ImageTransform
from video_features.models.clip import Clip
from video_features.settings import FrameSettings, setting


class Prompted(transparent_models.Pixels):
    name = "prompted"
    weights = dict.fromkeys(["ViT-B/32", "RN50"], transparent_models.Pixels.weights)
    transform = ImageTransform(resize=(4,), crop=(4, 4))
    Settings = Clip.Settings


class OwnPrompts(transparent_models.Pixels):
    name = "own_prompts"

    class Settings(FrameSettings):
        pred_texts: str | None = setting(None, "Texts that the embeddings depend on.")


@pytest.fixture(autouse=True)
def inputs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    transparent_models.register(monkeypatch, Prompted, OwnPrompts)
    monkeypatch.chdir(tmp_path)
    write_video(Path("a.mp4"), gray_frames(4, 4, 4))


@pytest.mark.parametrize(
    ("rows", "count"),
    [
        (["left,0.1,0,5", "middle,0.1,1,5", "right,0.1,2,5"], 1),
        (["short,0.05,0,5", "long,0.1,2,5"], 0),
        (["one,0.1,0,5", "same,0.1,0,5"], 0),
    ],
)
def test_rows_that_differ_only_in_boxes(rows: list[str], count: int, caplog: pytest.LogCaptureFixture) -> None:
    lines = ["path,start_seconds,id,end_seconds,x,y", *(f"a.mp4,0,{row}" for row in rows)]
    Path("boxes.csv").write_text("\n".join(lines))
    assert extract(read_list("boxes.csv"), "pixels").run().done == len(rows)
    assert caplog.text.count("ignored columns (x)") == count
    result = CliRunner().invoke(cli, ["extract", "pixels", "--from-list", "boxes.csv"])
    assert result.exit_code == 0 and caplog.text.count("ignored columns (x)") == 2 * count


@pytest.fixture
def videos() -> list[str]:
    """b.mp4 to d.mp4, which differ from each other and from a.mp4."""
    names = ["b.mp4", "c.mp4", "d.mp4"]
    for index, name in enumerate(names):
        write_video(Path(name), gray_frames(5 + index, 4, 4))
    return names


def collect_warnings(
    caplog: pytest.LogCaptureFixture, videos: Any, feature: str = "pixels", **settings: Any
) -> list[str]:
    """Extract into `out`, and return the warnings."""
    caplog.clear()
    assert not extract(videos, feature, output="out", runtime="torch", **settings).run(progress=False).failed
    return [record.getMessage() for record in caplog.records if record.levelname == "WARNING"]


def test_prompts_without_predictions(caplog: pytest.LogCaptureFixture, videos: list[str]) -> None:
    (warning,) = collect_warnings(caplog, videos, "prompted", pred_texts=["a dog"])
    assert "pred_texts" in warning and "add show_pred=True" in warning
    load("prompted", pred_texts=["a dog"])
    plan(videos, "prompted", pred_texts=["a dog"])
    assert caplog.messages.count(warning) == 3

    caplog.clear()
    load("prompted")
    load("own_prompts", pred_texts="a dog")
    plan(videos, "prompted", pred_texts=["a dog"], show_pred=True)
    assert get_warnings(caplog) == []


def test_overwrite_that_replaces_nothing(caplog: pytest.LogCaptureFixture, videos: list[str]) -> None:
    assert collect_warnings(caplog, videos, overwrite=True) == []  # nothing was there
    assert collect_warnings(caplog, videos) == []
    for inputs in (videos, ["a.mp4", *videos]):
        (warning,) = collect_warnings(caplog, inputs, overwrite=True)
        assert "overwrite=True replaces only" in warning and "kept 3 outputs" in warning
    write_video(Path("a.mp4"), gray_frames(9, 4, 4))
    assert collect_warnings(caplog, ["a.mp4", *videos], overwrite=True) == []  # it has replaced one

    shutil.rmtree("out/pixels")  # as the hint says
    assert extract(videos, "pixels", output="out", overwrite=True).run().done == 3


def test_overwrite_ignores_the_copy_under_a_former_name(caplog: pytest.LogCaptureFixture, videos: list[str]) -> None:
    collect_warnings(caplog, "a.mp4", frame_step=2)
    Path("a.mp4").rename("z.mp4")
    collect_warnings(caplog, "z.mp4", frame_step=2)
    assert collect_warnings(caplog, "z.mp4", overwrite=True) == []


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize(
    ("first", "second"),
    [
        ({"feature": "own_prompts", "frame_step": 2}, {}),
        ({"feature": "prompted", "model": "RN50", "frame_step": 2}, {"feature": "prompted"}),
        ({"batch_size": 2, "format": "pickle"}, {}),
        ({"feature": "prompted", "pred_texts": ["a dog"]}, {"feature": "prompted"}),
        ({"fast": True}, {}),
        ({}, {"fast": True}),
        ({"video_stream": 0}, {}),
        ({"segments": "a.csv"}, {"segments": "b.csv"}),
    ],
)
def test_ordinary_additions(
    first: dict[str, Any], second: dict[str, Any], caplog: pytest.LogCaptureFixture, videos: list[str]
) -> None:
    for name in "ab":
        Path(f"{name}.csv").write_text(f"path,start_seconds,end_seconds\n{name}.mp4,0,0.1\n")
    collect_warnings(caplog, "a.mp4", **first)
    assert collect_warnings(caplog, "b.mp4", **second) == []
