"""Compares installed libraries with our requirements, and builds the commands that install an extra or a package.

No command names this package. It is not on PyPI, so its name there could belong to anyone. An extra is installed by
listing its requirements. Unlike repeating the original command, this needs no access to the wheel file or repository
that the package came from, and cannot change the package's version.
"""

import importlib.metadata
import importlib.util
import operator
import re
import shutil
import sys
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from .messages import shell_quote

if TYPE_CHECKING:
    from packaging.requirements import Requirement

PROJECT = "video_features"
PACKAGE_FOLDER = Path(__file__).parent
UNLISTED_EXTRAS = ("dev", "docs")
OPENCV = "opencv-contrib-python-headless"
# Any of these packages provides `cv2`. Only the extra `tvl1` needs a contrib build.
OPENCV_PACKAGES = (OPENCV, "opencv-contrib-python", "opencv-python-headless", "opencv-python")
# {package: module name} for packages that are imported under another name. None means that only data files are used.
MODULES = {
    "matplotlib": "matplotlib.figure",
    "open-clip-torch": "open_clip",
    "pillow": "PIL.Image",
    "pyarrow": "pyarrow.parquet",
    "pylance": "lance",
    "pyyaml": "yaml",
    "scikit-learn": "sklearn",
    "scikit-video": None,
    "silero-vad": None,
    **dict.fromkeys(OPENCV_PACKAGES, "cv2"),
}
COMPARISONS = {">=": operator.ge, "<": operator.lt, "==": operator.eq, "!=": operator.ne}


def get_module_name(package: str) -> str | None:
    return MODULES.get(package, package.replace("-", "_"))


def find_version(package: str) -> str | None:
    try:
        return importlib.metadata.version(package)
    except importlib.metadata.PackageNotFoundError:
        return None


@cache
def read_supported_ranges() -> dict[str, str]:
    """Return {package: its extras and bounds} for the core and the users' extras, such as {"ray": "[client]>=2.10"}.

    Every run calls this, so it avoids the slow import of `packaging`. A test compares the result with that library's.
    """
    if find_version(PROJECT) is None:  # the package's folder was copied, not installed
        return {}
    bounds: dict[str, set[str]] = {}
    for line in importlib.metadata.requires(PROJECT) or []:
        requirement, _, marker = line.partition(";")
        is_for_other_system = "sys_platform" in marker and sys.platform not in marker
        if not is_for_other_system and not any(extra in marker for extra in UNLISTED_EXTRAS):
            package = re.split(r"[^\w.-]", requirement)[0]
            bounds.setdefault(package, set()).add(requirement.removeprefix(package).strip())
    bounds |= dict.fromkeys(OPENCV_PACKAGES, bounds.get(OPENCV, set()))
    return {package: ",".join(sorted(parts)) for package, parts in bounds.items()}


def is_in_range(version: str, bounds: str) -> bool:
    """Compare only the release numbers, so that a vendor's build such as 2.6.0a0+nv counts as 2.6.0."""
    release = _parse_release(version)
    if not any(release):  # a build from source may have no version, or 0.0.0
        return True
    for symbol, bound in re.findall(rf"({'|'.join(COMPARISONS)})([\d.]+)", bounds):
        limit = _parse_release(bound)
        padded = release + [0] * len(limit)
        if not COMPARISONS[symbol](padded[: len(limit)], limit):
            return False
    return True


def _parse_release(version: str) -> list[int]:
    match = re.match(r"\d+(\.\d+)*", version)
    return [int(number) for number in match[0].split(".")] if match else []


@cache
def explain_unsupported(package: str) -> str | None:
    """Return the advice for a package that is installed in a version outside our range, and otherwise None."""
    version, bounds = find_version(package), read_supported_ranges().get(package, "")
    if version is None or is_in_range(version, bounds):
        return None
    requirement = package + bounds
    return f"{package} {version} is installed, but {PROJECT} needs {requirement}: {suggest_install(requirement)}"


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
