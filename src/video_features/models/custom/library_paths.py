"""Distinguishes the user's source files from those of Python, installed packages and this package."""

import site
import sysconfig
from functools import cache
from pathlib import Path

PACKAGE_FOLDER = Path(__file__).parents[2]


def is_library_path(path: str | Path) -> bool:
    """Return whether a path belongs to Python, an installed package or this package, and not to the user's code."""
    resolved = Path(path).resolve()
    return "site-packages" in resolved.parts or any(map(resolved.is_relative_to, _list_library_folders()))


def is_our_path(path: str | Path) -> bool:
    return Path(path).is_relative_to(PACKAGE_FOLDER)


@cache
def _list_library_folders() -> list[Path]:
    # On Windows, `getsitepackages` also returns the environment's root, which may hold the user's code.
    installed = [folder for folder in site.getsitepackages() if folder.endswith("-packages")]
    return [Path(folder).resolve() for folder in (sysconfig.get_path("stdlib"), *installed, str(PACKAGE_FOLDER))]
