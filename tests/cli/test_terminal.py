"""What the commands show in a terminal of 80 columns."""

import importlib.util
import logging
import re
import shlex
import shutil
import sys
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest

from support.media.media_files import gray_frames, write_video
from support.mocks.terminal import Terminal
from support.running import check_line, run_in_terminal
from video_features._utils import text_tables
from video_features._utils.text_tables import format_full_table
from video_features.cli.main import cli
from video_features.cli.runs.terminal_display import STEP_MODULES
from video_features.runner import progress

pytestmark = pytest.mark.usefixtures("installed_families")
Show = Callable[[str], list[str]]


@pytest.fixture(autouse=True)
def videos(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("v").mkdir()
    for count, name in enumerate("abc", 3):
        write_video(Path(f"v/{name}.mp4"), gray_frames(count))


@pytest.fixture
def show(monkeypatch: pytest.MonkeyPatch) -> Show:
    """Run a command line in a terminal, and return the lines that remain on the screen, without log messages."""
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr(progress, "BAR_DELAY_SECONDS", 0)
    return lambda line: run_in_terminal(*shlex.split(line)).lines


def test_run_leaves_its_failures_and_a_summary(show: Show, caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.INFO):
        *failures, work, title, example = show("extract colour v no.mp4 -o out")
    assert caplog.messages == ["Extracting colour into out"], "loading is only shown in the progress line"
    assert failures == [
        "failed: colour: no.mp4: no such file",
        "3 done, 0 skipped, 1 failed",
        "       1 failed: no such file (e.g. no.mp4)",
    ]
    assert work.startswith("12 time steps from ") and title == "Saved, for example:"
    assert example == f"  colour (3, 5) → {Path('out/colour/a_colour.npy')}"
    assert show("extract colour v -o out")[-2:] == ["Already saved, for example:", example]


def add_copies(count: int) -> None:
    for number in range(count):
        shutil.copy("v/a.mp4", f"v/copy{number}.mp4")


@pytest.mark.parametrize("option", ["", "--quiet"])
def test_repeated_failure_is_counted(show: Show, option: str) -> None:
    add_copies(7)
    check_line("extract colour v -o out --box 0,0,2,2")
    lines = show(f"extract colour v no.mp4 -o out {option}")
    *printed, counted = [line for line in lines if "other settings" in line]
    assert len(printed) == 3 and all("is not set); set --box 0,0,2,2 to resume, or choose" in line for line in printed)
    assert counted.startswith("failed: colour: 7 more: " if option else "      10 failed: ")
    assert "failed: colour: no.mp4: no such file" in lines


@pytest.mark.parametrize("option", ["", "--log-json", "--quiet --verbose"])
def test_logs_keep_each_failure(option: str) -> None:
    add_copies(7)
    check_line("extract colour v -o out --box 0,0,2,2")
    assert check_line(f"extract colour v -o out {option}", 1).count("set --box 0,0,2,2 to resume") >= 10


def test_repeated_failure_of_cut_is_counted(show: Show) -> None:
    add_copies(5)
    Path("t.csv").write_text("path,start,end\n" + "".join(f"v/copy{number}.mp4,0,0.1\n" for number in range(5)))
    check_line("cut t.csv -o clips --fps 10")
    *printed, counted = [line for line in show("cut t.csv -o clips") if line.startswith("failed")]
    assert len(printed) == 3 and counted.startswith("failed: 2 more: ")


def test_example_is_a_new_output(show: Show) -> None:
    check_line("extract colour v/a.mp4 -o out")
    assert show("extract colour v -o out")[-1].endswith("b_colour.npy")


def test_example_of_a_dataset_is_a_shard_that_exists(show: Show) -> None:
    pytest.importorskip("pyarrow")
    file = Path(show("extract colour v -o out --format parquet")[-1].partition(" → ")[2])
    assert file.suffix == ".parquet" and file.is_file()


def test_verbose_and_pipes_get_a_line_per_video(show: Show) -> None:
    assert sum(line.startswith("done: ") for line in show("extract colour v -o shown --verbose")) == 3
    assert check_line("extract colour v -o piped").count("done: ") == 3


def test_summary_keeps_the_reasons_of_hidden_lines(show: Show) -> None:
    Path("out/colour").mkdir(parents=True)
    np.save("out/colour/a_colour.npy", np.ones((3, 5)))
    lines = show("extract colour,loudness v -o out")
    assert any(re.match(r" +3 not applicable: .*audio", line) for line in lines), lines
    assert any(re.match(r" +1 skipped: .*without metadata .*; --overwrite", line) for line in lines), lines


def test_printed_features_do_not_follow_the_bar(show: Show) -> None:
    assert show("extract colour v --format print").count("colour") == 3


def test_cut_leaves_a_summary(show: Show) -> None:
    Path("t.csv").write_text("path,start_seconds,end_seconds\nv/b.mp4,0,0.1\nv/c.mp4,0,0.1\n")
    counts, title, example = show("cut t.csv -o clips")
    assert counts.startswith("2 done") and title == "Saved, for example:" and Path(example.split()[0]).is_file()


def test_modules_with_steps_exist() -> None:
    assert all(importlib.util.find_spec(f"video_features.{module}") for module in STEP_MODULES)


@pytest.mark.parametrize(
    "line",
    ["--help", "models", "recipes", "recipes mmaudio", "extract clip --help", "feature_type=clip --help"]
    + [f"{name} --help" for name in cli.commands],
)
def test_help_and_lists_fit(line: str, show: Show) -> None:
    lines = show(line)
    assert lines and not [text for text in lines if len(text) > 80 and "https://" not in text]


def test_help_lists_every_command_once_with_extract_first() -> None:
    listed = re.findall(r"^  ([a-z][a-z-]+)  +[A-Z]", check_line("--help"), re.MULTILINE)
    assert listed[0] == "extract" and sorted(listed) == sorted(cli.commands)


def test_pipe_gets_all_columns_of_models() -> None:
    assert "google/siglip-base-patch16-224" in check_line("models")


def test_table_is_fitted_only_to_a_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    path, text = f"videos/{'x' * 80}/a.mp4", " ".join(["word"] * 20)
    table = ["video", "score", "text"], [[path, "0.313", text]]
    assert format_full_table(*table).splitlines()[1] == f"{path}  0.313  {text}"
    monkeypatch.setattr(sys, "stdout", Terminal())
    fitted = format_full_table(*table)
    assert max(map(len, fitted.splitlines())) <= 80
    assert "  0.313  " in fitted and fitted.count("word") == 20
    assert "".join(line.partition(" ")[0] for line in fitted.splitlines()[1:]) == path


def test_columns_that_do_not_fit_continue_below(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stdout", Terminal())
    numbers = [str(1_000_000 + number) for number in range(12)]
    first, second = format_full_table(["class", *"abcdefghijkl"], [["dog", *numbers]]).split("\n\n")
    assert first.splitlines()[1].split() == ["dog", *numbers[:8]]
    assert second.splitlines()[1].split() == ["dog", *numbers[8:]]


def test_columns_are_aligned_by_the_width_of_their_letters() -> None:
    rows = [["日本語", "1"], ["cafe\u0301", "2"]]
    expected = ["name    n", "日本語  1", "cafe\u0301    2"]
    assert text_tables.format_table(["name", "n"], rows, 80) == expected
    assert text_tables.format_full_table(["name", "n"], rows).splitlines() == expected
    assert text_tables.format_table(["n", "name"], [["1", "日本語の動画です"]], 11)[1] == "1  日本語…"
