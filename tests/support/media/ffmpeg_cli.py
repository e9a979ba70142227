"""Runs the ffmpeg command, which builds test files and provides reference values."""

import subprocess
from pathlib import Path

import pytest

from support.programs import needs_program, require_program

needs_ffmpeg = needs_program("ffmpeg")


def ffmpeg(*arguments: str | Path, stdin: bytes = b"") -> bytes:
    """Run ffmpeg and return its standard output. Strings are split at spaces. Skips the test without ffmpeg."""
    require_program("ffmpeg")
    words = [word for one in arguments for word in (one.split() if isinstance(one, str) else [str(one)])]
    done = subprocess.run(["ffmpeg", "-v", "error", "-y", *words], input=stdin, capture_output=True, check=False)
    if b"No such filter: 'zscale'" in done.stderr:
        pytest.skip("this ffmpeg is built without zscale")
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout
