"""Reports which core libraries and extras work: they are installed, recent enough, and can be imported."""

import importlib
import importlib.metadata
import logging
from collections.abc import Iterator

from packaging.requirements import Requirement

from ..._installation import (
    OPENCV,
    OPENCV_PACKAGES,
    PROJECT,
    UNLISTED_EXTRAS,
    explain_unsupported,
    find_version,
    get_module_name,
    is_in_range,
    list_requirements,
    suggest_install,
)
from ..._utils.logs import log_traceback
from ..._utils.signals import signals_blocked
from ...errors import format_exception

log = logging.getLogger(__name__)


def describe_core() -> list[str]:
    """Return the versions of the core libraries, and a line for each that is unsupported or cannot be imported."""
    requirements = list_requirements(PROJECT)
    problems = [explain_unsupported(one.name) or _find_import_error([one], extra="") for one in requirements]
    return [describe_versions(requirements), *dict.fromkeys(filter(None, problems))]


def describe_extras() -> list[str]:
    """Return a line for each extra that works or is broken, and one line that lists the missing extras."""
    working, broken, missing = [], [], []
    for extra in importlib.metadata.metadata(PROJECT).get_all("Provides-Extra", []):
        if extra in UNLISTED_EXTRAS:
            continue
        requirements = [_choose_opencv(requirement, extra) for requirement in list_requirements(PROJECT, extra)]
        # Include nested extras: `fsspec[s3]` also needs s3fs.
        needed = [package for requirement in requirements for package in _with_own_extras(requirement)]
        if not needed or not all(find_version(requirement.name) for requirement in needed):
            missing.append(extra)
            continue
        problem = _find_old_version(needed) or _find_import_error(requirements, extra)
        if problem:
            broken.append(f"{extra} does not work: {problem}")
        else:
            working.append(f"{extra}: {describe_versions(requirements)}")
    lines = working + broken
    if missing:
        lines.append(f"not installed: {', '.join(missing)}")
    return lines


def describe_versions(requirements: list[Requirement]) -> str:
    packages = dict.fromkeys(requirement.name for requirement in requirements)
    return ", ".join(f"{package} {find_version(package) or 'missing'}" for package in packages)


def _choose_opencv(requirement: Requirement, extra: str) -> Requirement:
    """If the requirement is OpenCV, return whichever suitable OpenCV package is installed, such as opencv-python."""
    if requirement.name != OPENCV:
        return requirement
    candidates = [name for name in OPENCV_PACKAGES if extra != "tvl1" or "contrib" in name]
    return Requirement(next(filter(find_version, candidates), OPENCV) + str(requirement.specifier))


def _with_own_extras(requirement: Requirement) -> Iterator[Requirement]:
    """Yield a requirement, followed by the requirements of its extras: for `fsspec[s3]`, fsspec and s3fs."""
    yield requirement
    if find_version(requirement.name):
        for extra in sorted(requirement.extras):
            yield from list_requirements(requirement.name, extra)


def _find_old_version(requirements: list[Requirement]) -> str | None:
    for requirement in requirements:
        version = str(find_version(requirement.name))
        if not is_in_range(version, str(requirement.specifier)):
            needed = f"{requirement.name}{requirement.specifier}"
            return f"it needs {needed}, found {version}: {suggest_install(needed)}"
    return None


def _find_import_error(requirements: list[Requirement], extra: str) -> str | None:
    modules = [get_module_name(requirement.name) for requirement in requirements]
    for module in filter(None, modules):
        try:
            with signals_blocked():  # an interrupt while a native library is being imported may abort the process
                importlib.import_module(module)
        except Exception as error:  # a binary mismatch raises many types
            log_traceback(log, f"Importing {module} failed", error)
            return f"{module} cannot be imported ({format_exception(error)})"
    if extra == "tvl1" and not hasattr(importlib.import_module("cv2"), "optflow"):
        return f"another package of OpenCV has replaced cv2; uninstall all of them, and install {OPENCV}"
    return None
