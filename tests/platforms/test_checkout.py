"""A clone works as Git for Windows checks it out, and tells the user of Apple's old Python what to do."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from support.platforms import skip_on_windows
from support.programs import needs_program

ROOT = Path(__file__).parents[2]
# Reports the version of the Python in Apple's developer tools.
OLD_PYTHON = """
import sys
sys.version_info = (3, 9, 6, "final", 0)
assert sys.argv[1] == "-c", "only the version may be checked"
exec(sys.argv[2])
"""


@needs_program("git")
def test_checkout_with_autocrlf_changes_no_file(tmp_path: Path) -> None:
    files = {
        "tests/plugins/colour.py": b"a = 1\nb = 2\n",
        "scripts/debian.sh": b"#!/bin/sh\ntrue\n",
        ".ci/run": b"#!/bin/sh\ntrue\n",
        "docs/images/demo.png": b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR",
        "tests/golden/earlier/table.csv": b"a,b\r\n1,2\n",
        ".gitattributes": (ROOT / ".gitattributes").read_bytes(),
    }
    for name, content in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(content)
    for command in ("init", "add --force .", "checkout-index --all --prefix=copy/"):
        subprocess.run(["git", "-c", "core.autocrlf=true", *command.split()], cwd=tmp_path, check=True)
    assert {name: (tmp_path / "copy" / name).read_bytes() for name in files} == files


@skip_on_windows("the Makefile assumes POSIX")
@needs_program("make")
@pytest.mark.parametrize("target", ["demo", "test"])
def test_make_with_python_3_9_names_the_next_step(target: str, tmp_path: Path) -> None:
    for name in ("Makefile", "pyproject.toml", "constraints.txt"):
        shutil.copy(ROOT / name, tmp_path)
    (tmp_path / "old.py").write_text(OLD_PYTHON)
    (tmp_path / "python").symlink_to(sys.executable)
    done = subprocess.run(["make", target, "PYTHON=./python old.py"], cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode != 0 and not (tmp_path / ".venv").exists()
    assert "is 3.9." in done.stderr and f"run: make {target} PYTHON=python3.14\n" in done.stderr
