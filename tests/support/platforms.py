"""What tests need in order to run on every operating system and CPU, and with old dependencies."""

from __future__ import annotations

import ctypes
import importlib.util
import os
import platform
import signal
import sys
from collections.abc import Iterable
from importlib.metadata import version
from types import ModuleType

import pytest
from packaging.version import Version

from video_features.errors import NEWEST_PYTHONS

IS_WINDOWS = sys.platform == "win32"
IS_WINE = IS_WINDOWS and hasattr(ctypes.windll.ntdll, "wine_get_version")
IS_X86 = platform.machine().lower() in ("x86_64", "amd64")
# Levels by which two builds of FFmpeg may differ in RGB. Their x86 code is the same; ARM's has changed over time.
RGB_ROUNDING = 0 if IS_X86 else 3
FORBIDDEN_ON_WINDOWS = set('<>:"|?*')
SYMLINKS_NEED_PRIVILEGE = "Windows allows symlinks only in Developer Mode, and Wine 8 has none"


def native(text: str) -> str:
    """Spell the paths in a message with this system's separator."""
    return text.replace("/", os.sep)


def portable(text: object) -> str:
    """Spell the paths in a message with forward slashes."""
    return str(text).replace(os.sep, "/")


def is_allowed_name(name: str) -> bool:
    return not IS_WINDOWS or FORBIDDEN_ON_WINDOWS.isdisjoint(name)


def is_older(package: str, first: str) -> bool:
    return Version(version(package)) < Version(first)


def lags_behind(library: str) -> bool:
    return sys.version_info[:2] > NEWEST_PYTHONS[library] and importlib.util.find_spec(library) is None


def require(library: str) -> ModuleType:
    """Import a library, or skip if it has no wheel for this Python. Elsewhere, its absence is a failure."""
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
