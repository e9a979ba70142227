"""A write that the system refuses ends in one error. A limit on the file size stands for a full disk or a quota."""

import subprocess
import sys
from pathlib import Path

import pytest

from support.media.media_files import gray_frames, write_video
from video_features import extract

resource = pytest.importorskip("resource")

MAX_FILE_BYTES = 8000


@pytest.mark.parametrize(
    ("command", "error"),
    [
        ("convert run --format hdf5 -o out", ".h5: cannot be written (File too large)"),
        ("table run --segments rows.csv -o out.csv", "set TMPDIR"),
    ],
)
def test_error_names_no_temporary_file(command: str, error: str, tmp_path: Path) -> None:
    pytest.importorskip("h5py")
    extract(write_video(tmp_path / "a.mp4", gray_frames(10)), "quality", output=tmp_path / "run").run()
    extract(write_video(tmp_path / "b.mp4", gray_frames(12)), "quality", output=tmp_path / "run").run()
    (tmp_path / "rows.csv").write_text(f"path,start,end,note\na.mp4,0,0.2,{'x' * MAX_FILE_BYTES}\n")
    done = subprocess.run(
        [sys.executable, "-B", "-m", "video_features", *command.split()],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (MAX_FILE_BYTES, MAX_FILE_BYTES)),
    )
    assert done.returncode == 1 and error in done.stderr
    assert ".tmp" not in done.stderr and "Traceback" not in done.stderr
