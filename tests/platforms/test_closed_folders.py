"""A container under another user ID may be unable to enter HOME, or to write temporary files."""

import errno
import os
import subprocess
import sys

import pytest

from support.media.media_files import gray_frames, write_video
from support.programs import require_program
from support.running import run_cli

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="permissions and the fork server of Linux")


@pytest.mark.slow
def test_commands_work_without_the_cache(tmp_path):
    prefix = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"] if os.geteuid() == 0 else []
    if prefix:  # permissions do not apply to root
        require_program("setpriv")
    (tmp_path / "home").mkdir(0)
    environment = os.environ | {"TORCH_HOME": str(tmp_path / "home" / "torch")}
    write_video(tmp_path / "a.mp4", gray_frames(2))
    for line in ("extract quality a.mp4 -o out --isolate", "status out", "cache", "weights list vggish"):
        command = [*prefix, sys.executable, "-m", "video_features", *line.split()]
        done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
    (tmp_path / "home").rmdir()
    assert (tmp_path / "out/quality/a_quality.npy").exists()


@pytest.mark.parametrize(
    ("error", "advice"),
    [
        (OSError("AF_UNIX path too long"), "set TMPDIR to a shorter one"),
        (
            OSError(errno.ENOENT, "No usable temporary directory"),
            "set TMPDIR to a writable folder on a local disk",
        ),
        (OSError(errno.ENOMEM, "Cannot allocate memory"), "cannot be started (Cannot allocate memory)"),
    ],
)
def test_advice_fits_the_reason_why_workers_cannot_start(error, advice, tmp_path, monkeypatch):
    def fail(**options):
        raise error

    monkeypatch.setattr("video_features.runner.engines.process_executor.start_forkserver", fail)
    video = write_video(tmp_path / "a.mp4", gray_frames(2))
    result = run_cli("extract", "quality", video, "-o", tmp_path / "out", "--isolate")
    assert result.exit_code != 0 and result.stderr.rstrip().endswith(advice)
