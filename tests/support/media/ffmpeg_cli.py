"""Runs the ffmpeg command, which builds test files and provides reference values."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from support.platforms import IS_WINE

NO_FFMPEG = "Wine has no ffmpeg command" if IS_WINE else "the ffmpeg command is not installed"
needs_ffmpeg = pytest.mark.skipif(shutil.which("ffmpeg") is None, reason=NO_FFMPEG)


def ffmpeg(*arguments: str | Path, stdin: bytes = b"") -> bytes:
    """Run ffmpeg and return its standard output. Strings are split at spaces. Skips the test without ffmpeg."""
    if shutil.which("ffmpeg") is None:
        pytest.skip(NO_FFMPEG)
    words = [word for one in arguments for word in (one.split() if isinstance(one, str) else [str(one)])]
    done = subprocess.run(["ffmpeg", "-v", "error", "-y", *words], input=stdin, capture_output=True, check=False)
    if b"No such filter: 'zscale'" in done.stderr:
        pytest.skip("this ffmpeg is built without zscale")
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout
