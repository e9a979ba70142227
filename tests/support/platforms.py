"""What tests need in order to run on every operating system and CPU, and with old dependencies."""

import ctypes
import importlib.util
import os
import platform
import signal
import sys
import tempfile
from collections.abc import Iterable
from functools import cache
from importlib.metadata import version
from pathlib import Path
from types import ModuleType

import pytest
from packaging.version import Version

from support.programs import SKIP_PREFIX
from video_features.errors import NEWEST_PYTHONS

IS_WINDOWS = sys.platform == "win32"
IS_WINE = IS_WINDOWS and hasattr(ctypes.windll.ntdll, "wine_get_version")
IS_X86 = platform.machine().lower() in ("x86_64", "amd64")
# Levels by which two builds of FFmpeg may differ in RGB. Their x86 code is the same; ARM's has changed over time.
RGB_ROUNDING = 0 if IS_X86 else 3
FORBIDDEN_ON_WINDOWS = set('<>:"|?*')
# A file `._NAME`, in which macOS keeps the attributes of NAME
APPLE_DOUBLE = b"\0\5\x16\7\0\2\0\0Mac OS X        \0\2".ljust(4096, b"\0")
COMPILED_LIBRARIES = ("opentimelineio",)  # they have no wheels, so only `make test-tools` installs them
SYMLINKS_NEED_PRIVILEGE = "Windows allows symlinks only in Developer Mode, and Wine 8 has none"


def native(text: str) -> str:
    """Spell the paths in a message with this system's separator."""
    return text.replace("/", os.sep)


def portable(text: object) -> str:
    """Spell the paths in a message with forward slashes."""
    return str(text).replace(os.sep, "/")


def is_allowed_name(name: str) -> bool:
    """Whether the file system of `tmp_path` accepts the characters of a name."""
    if IS_WINDOWS and not FORBIDDEN_ON_WINDOWS.isdisjoint(name):
        return False
    is_utf8 = not any("\ud800" <= character <= "\udfff" for character in name)
    return is_utf8 or _accepts_non_utf8_names()


@cache
def _accepts_non_utf8_names() -> bool:
    """APFS refuses such names, and so does ZFS with `utf8only`."""
    with tempfile.TemporaryDirectory() as folder:
        try:
            Path(folder, "\udcff").touch()
        except OSError:
            return False
    return True


def is_case_sensitive(folder: Path) -> bool:
    """Whether a folder can hold both `a` and `A`. By default, those of macOS and Windows cannot."""
    with tempfile.TemporaryDirectory(dir=folder) as probe:
        Path(probe, "a").touch()
        return not Path(probe, "A").exists()


def is_older(package: str, first: str) -> bool:
    return Version(version(package)) < Version(first)


def lags_behind(library: str) -> bool:
    return sys.version_info[:2] > NEWEST_PYTHONS[library] and importlib.util.find_spec(library) is None


def require(library: str) -> ModuleType:
    """Import a library, or skip if it has no wheel for this Python. Elsewhere, its absence is a failure."""
    if library in COMPILED_LIBRARIES:
        return pytest.importorskip(library, reason=SKIP_PREFIX + library)  # `make test-skipped` runs the test later
    if lags_behind(library):
        pytest.skip(f"{library} has no wheel for Python {platform.python_version()}", allow_module_level=True)
    return importlib.import_module(library)


def filter_formats(names: Iterable[str]) -> list[str]:
    """Leave out HDF5 if this Python has no h5py, for a test that goes through several formats."""
    return [name for name in names if "hdf5" not in name or not lags_behind("h5py")]


def skip_on_windows(reason: str) -> pytest.MarkDecorator:
    return pytest.mark.skipif(IS_WINDOWS, reason=reason)


def press_ctrl_c() -> None:
    """Interrupt this process, from any thread."""
    if IS_WINDOWS:  # there, `os.kill` terminates the process
        signal.raise_signal(signal.SIGINT)
    else:
        os.kill(os.getpid(), signal.SIGINT)
