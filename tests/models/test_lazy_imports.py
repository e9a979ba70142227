"""Lazy imports in a user's model, and in this package. Each case needs a new Python, which has not run them yet."""

import os
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

from support.media.media_files import write_video

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.version_info < (3, 15), reason="needs lazy imports")]

PROGRAM = """
lazy from numbers import Real
import numpy as np
import video_features
from video_features.models.base import VideoModel
{import_line}

class Scaled(VideoModel):
    name = "scaled"
    def read(self, video):
        return video.num_frames
    def compute(self, model, frames):
        def to_array(value: Real):
            return np.array([value], "float32")
        return to_array({function}(frames))

try:
    for outcome in video_features.extract("a.avi", Scaled, output="out", isolate={isolate}):
        print(outcome.status, np.load(outcome.files[0]).item() if outcome.status == "done" else "")
except video_features.OutputError:
    print("refused")
"""


@pytest.fixture(autouse=True)
def video(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    write_video(Path("a.avi"), np.full((3, 32, 32, 3), 255, np.uint8), codec="rawvideo", pix_fmt="bgr24")


def run_python(*arguments: str, **variables: str) -> str:
    command = [sys.executable, *arguments]
    return subprocess.check_output(command, env=os.environ | variables, text=True).strip()


@pytest.mark.parametrize(
    ("import_line", "function"),
    [("lazy from helpers.scaling import scale", "scale"), ("lazy import helpers.scaling", "helpers.scaling.scale")],
)
def test_lazy_helper_reaches_workers_and_its_edit_is_noticed(import_line: str, function: str) -> None:
    def run(factor: int, *, isolate: bool) -> str:
        Path("helpers/scaling.py").write_text(f"def scale(value):\n    return value * {factor}\n")
        return run_python("-c", PROGRAM.format(import_line=import_line, function=function, isolate=isolate))

    Path("helpers").mkdir()
    assert run(2, isolate=True) == "done 6.0"
    assert run(2, isolate=False) == "skipped"
    assert run(100, isolate=False) == "refused"


def test_commands_run_with_all_imports_lazy() -> None:
    def run(*arguments: str) -> str:
        return run_python("-m", "video_features", *arguments, PYTHON_LAZY_IMPORTS="all")

    assert "--fps" in run("extract", "resnet", "--help")
    run("extract", "quality", "a.avi", "-o", "out")
    assert "quality" in run("status", "out")


def test_library_runs_with_all_imports_lazy_and_leaves_the_programs_own_lazy() -> None:
    program = PROGRAM.format(import_line="", function="float", isolate=False) + "import no_such_module"
    assert run_python("-c", program, PYTHON_LAZY_IMPORTS="all") == "done 3.0"
