"""Training scripts replace the standard streams with loggers, and under `pythonw` they are None."""

import io
import sys
from functools import partial
from pathlib import Path

import pytest
from tqdm import tqdm

import video_features as vf
from support.media.media_files import gray_frames, write_video
from video_features.cli.main import cli
from video_features.runner import progress

pytestmark = pytest.mark.usefixtures("installed_families")


class Logger:
    def write(self, text):
        pass

    def flush(self):
        pass


class TerminalLogger(Logger):
    def isatty(self):
        return True


@pytest.fixture(params=[Logger, TerminalLogger, io.StringIO, lambda: None], ids=["logger", "terminal", "text", "None"])
def replace_streams(request, tmp_path, monkeypatch):
    """Return a function for the test to call, because pytest restores the streams after the fixtures."""
    monkeypatch.chdir(tmp_path)
    Path("v").mkdir()
    for count, name in enumerate("abc", 3):
        write_video(Path(f"v/{name}.mp4"), gray_frames(count))
    Path("v/empty.mp4").touch()
    for name in ("BAR_DELAY_SECONDS", "LINE_DELAY_SECONDS"):
        monkeypatch.setattr(progress, name, 0)
    for module in ("analysis.progress", "runner.convert"):
        monkeypatch.setattr(
            f"video_features.{module}.tqdm", lambda *given, **options: tqdm(*given, **options | {"delay": 0})
        )

    def replace():
        for name in ("stdout", "stderr"):
            monkeypatch.setattr(sys, name, request.param())

    return replace


@pytest.mark.sample(quick=2)
def test_functions_run_and_their_results_print(replace_streams):
    replace_streams()
    summary = vf.extract("v", "colour", output="out").run()
    hits = vf.search("out", like="v/a.mp4")
    table = vf.table("out")
    clips = vf.cut(table, output="clips", progress=True)
    converted = vf.convert("out", "safetensors", "converted").run()
    duplicates = vf.find_duplicates("out", progress=True)
    results = [summary, hits, table, clips, converted, duplicates, vf.status("out")]
    for result in results:
        print(result)
    assert (summary.done, summary.failed, len(table), len(clips), converted.done) == (3, 1, 3, 3, 3)
    assert "a.mp4" in repr(hits)


@pytest.mark.sample(quick=2)
def test_commands_run(replace_streams):
    replace_streams()
    run = partial(cli.main, prog_name="video-features")
    for line, expected in {
        "extract colour v -o out": 1,
        "status out": 0,
        "table out": 0,
        "search out --like v/a.mp4": 0,
        "convert out --format safetensors": 0,
        "models": 0,
        "recipes": 0,
        "extract --help": 0,
    }.items():
        with pytest.raises(SystemExit) as exited:
            run(line.split())
        assert (exited.value.code or 0) == expected, line


def test_list_needs_standard_input(monkeypatch):
    monkeypatch.setattr(sys, "stdin", None)
    with pytest.raises(vf.SettingsError, match="no standard input"):
        vf.read_list("-")
