"""Builds the commands that add an extra or a package to the running Python environment.

No command names this package. It is not on PyPI, so its name there could belong to anyone. An extra is installed by
listing its requirements. Unlike repeating the original command, this needs no access to the wheel file or repository
that the package came from, and cannot change the package's version.
"""

from __future__ import annotations

import importlib.metadata
import importlib.util
import re
import shutil
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from .messages import shell_quote

if TYPE_CHECKING:
    from packaging.requirements import Requirement

PROJECT = "video_features"
PACKAGE_FOLDER = Path(__file__).parent


def suggest_extra(extra: str) -> str:
    """Return the advice for installing one of our extras, such as "run `python -m pip install openpyxl`"."""
    clone = PACKAGE_FOLDER.parent.parent
    # In an editable install, the installed metadata may be older than the code.
    if PACKAGE_FOLDER.parent.name == "src" and (clone / "pyproject.toml").is_file():
        return suggest_install("-e", f"{clone}[{extra}]")
    try:
        requirements = list_requirements(PROJECT, extra)
    except importlib.metadata.PackageNotFoundError:  # the package's folder was copied, not installed
        requirements = []
    if not requirements:
        return f"in a clone of the repository, {suggest_install(f'.[{extra}]')}"
    for requirement in requirements:
        requirement.marker = None
    return suggest_install(*dict.fromkeys(map(str, requirements)))


def suggest_install(*arguments: str) -> str:
    """Return the advice for running `pip install ARGUMENTS`, with this environment's installer and shell."""
    installer = find_installer()
    if installer is None:
        python = _format_program(sys.executable)
        return f"run `{python} -m ensurepip`, then `{python} -m pip install {shell_quote(*arguments)}`"
    program, *options = installer
    return f"run `{_format_program(program)} {shell_quote(*options, *arguments)}`"


def find_installer() -> list[str] | None:
    """Return the start of a command that installs into this environment, or None if there is neither pip nor uv.

    The command names the interpreter, because the environment may not be active, as with `uv tool` or pipx.
    """
    has_pip = importlib.util.find_spec("pip") is not None
    uv = shutil.which("uv")
    if uv is not None and (not has_pip or _was_installed_by_uv()):
        return [uv, "pip", "install", "--python", sys.executable]
    if has_pip:
        return [sys.executable, "-m", "pip", "install"]
    return None


def list_requirements(package: str, extra: str = "") -> list[Requirement]:
    """Return a package's core requirements on this platform or, with `extra`, the requirements that the extra adds."""
    from packaging.requirements import Requirement  # keeps --help fast

    requirements = []
    for requirement in map(Requirement, importlib.metadata.requires(package) or []):
        marker = requirement.marker
        is_core = marker is None or marker.evaluate({"extra": ""})
        is_in_extra = marker is not None and not is_core and marker.evaluate({"extra": extra})
        is_wanted = is_in_extra if extra else is_core
        if is_wanted and requirement.name.replace("-", "_") == PROJECT:  # one extra includes others
            for included in sorted(requirement.extras):
                requirements += list_requirements(PROJECT, included)
        elif is_wanted:
            requirements.append(requirement)
    return requirements


def _was_installed_by_uv() -> bool:
    try:
        installer = importlib.metadata.distribution(PROJECT).read_text("INSTALLER") or ""
    except importlib.metadata.PackageNotFoundError:
        return False
    return installer.strip() == "uv"


def _format_program(path: str) -> str:
    """Return a program's name if the shell finds this file by that name, and otherwise its path."""
    name = Path(path).stem if sys.platform == "win32" else Path(path).name
    found = shutil.which(name)
    # Links are not resolved, because different environments link to the same interpreter.
    if found is not None and Path(found) == Path(path):
        return name
    if sys.platform == "win32" and re.fullmatch(r"[\w:\\.~-]+", path):
        return path  # PowerShell reads a quoted path as a string, not as a program
    return shell_quote(path)
