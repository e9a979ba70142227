"""The same mistake has the same effect in every command."""

import json
import logging
from pathlib import Path
from typing import Any, NoReturn

import numpy as np
import pytest

import video_features
from support.media.media_files import gray_frames, write_video
from support.outputs.viewer_run import write_features
from support.running import run_line
from video_features import SegmentRow, SettingsError
from video_features._utils.logs import log_and_ignore
from video_features.outputs.segments import render_segments


@pytest.fixture(autouse=True)
def saved_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, installed_families: None) -> None:
    monkeypatch.chdir(tmp_path)
    video = write_video(tmp_path / "a.mp4", gray_frames(5))
    write_features(tmp_path / "run", video, "clip", np.eye(2, dtype=np.float32), "ViT-B_32")
    Path("rows.csv").write_text("path,start_seconds,end_seconds\na.mp4,0,0.1\n", encoding="utf-8")


def refuse_constant(name: str) -> NoReturn:
    raise AssertionError(f"{name} is not JSON")


@pytest.mark.parametrize(
    "line",
    [
        "extract colour missing.mp4 --dry-run",
        "extract colour --from-list missing.txt",
        "extract colour a.mp4 --config missing.yaml",
        "extract colour a.mp4 --recipe missing.yaml",
        "extract colour a.mp4 --segments missing.csv",
        "extract colour missing --prune -o run",
        "classify missing --labels rows.csv",
        "classify run --labels missing.csv",
        "classify run --classifier missing.safetensors",
        "compare run missing",
        "compare missing.npz run",
        "convert missing --format pickle -o copy",
        "cut missing.csv -o clips",
        "duplicates missing",
        "duplicates run --against missing",
        "embed-text clip --queries missing.jsonl",
        "push missing hf://datasets/me/videos --dry-run",
        "search missing dog",
        "search run --like missing.mp4",
        "search run --like missing.jpg",
        "status missing",
        "table missing",
        "table run --segments missing.csv",
        "table run --duplicates missing.csv",
        "view missing",
        "view run --segments missing.csv --video a.mp4 -o page",
    ],
)
def test_missing_input_exits_with_1(line: str) -> None:
    result = run_line(line)
    assert "missing" in result.output and "unexpected" not in result.output
    assert result.exit_code == 1, result.output


def test_invalid_input_is_still_a_usage_error() -> None:
    Path("invalid.yaml").write_text("{", encoding="utf-8")
    assert run_line("extract colour a.mp4 --config invalid.yaml").exit_code == 2


@pytest.mark.parametrize(
    "line",
    [
        "duplicates run --threshold 0.9 --with-flat",
        "convert run --format pickle",
        "cut rows.csv",
    ],
)
def test_new_folder_that_is_named_like_a_file_is_reported(line: str, caplog: pytest.LogCaptureFixture) -> None:
    for output, expected in [("x.csv", 1), ("x.csv", 0), ("v1.2", 0)]:
        caplog.clear()
        result = run_line(f"{line} -o {output}")
        assert result.exit_code == 0 and Path(output).is_dir(), result.output
        assert sum("is a folder, not a file" in message for message in caplog.messages) == expected


def test_summary_of_infinite_values_is_valid_json() -> None:
    rows = "path,start_seconds,end_seconds,ratio\na.mp4,0,0.1,1e999\n"
    Path("rows.csv").write_text(rows, encoding="utf-8")
    summary = json.loads(run_line("table run --segments rows.csv --json").stdout, parse_constant=refuse_constant)
    assert summary["rows"] == 1 and "ratio" in summary["columns"]


def test_nested_values_of_a_table_are_valid_json() -> None:
    content = render_segments([SegmentRow("a.mp4", 0, 1, columns={"levels": [1.0, -np.inf, np.nan]})], "json")
    (row,) = json.loads(content, parse_constant=refuse_constant)
    assert row["levels"] == [1.0, None, None]


@pytest.mark.parametrize(
    ("function", "arguments", "message"),
    [
        ("embed_text", (["a dog", "a cat"], "clip"), "swapped"),
        ("embed_text", ("a dog", "clip"), "swapped"),
        ("embed_text", (["a dog"], "ViT-B/32"), "name of a feature"),
        ("embed_text", ("clip", 5), "non-empty strings"),
        ("load", (["clip"],), "name of a feature"),
        ("load", (Path("a.mp4"),), "name of a feature"),
        ("extract", ("a.mp4", [["clip"]]), "name of a feature"),
        ("plan", ("a.mp4", 5), "name of a feature"),
    ],
)
def test_misplaced_arguments_are_explained(function: str, arguments: tuple[Any, ...], message: str) -> None:
    with pytest.raises(SettingsError, match=message):
        getattr(video_features, function)(*arguments)


def test_ignored_error_is_logged_without_secrets(caplog: pytest.LogCaptureFixture) -> None:
    log = logging.getLogger("video_features.test")
    with caplog.at_level(logging.DEBUG, log.name), log_and_ignore(OSError, log, "Skipping %s", "a.mp4"):
        raise OSError("https://me:password@example.org/a.mp4?token=secret")
    assert caplog.messages == ["Skipping a.mp4 (OSError: https://example.org/a.mp4)"]
    with pytest.raises(KeyError), log_and_ignore(OSError, log, "Skipping"):
        raise KeyError
