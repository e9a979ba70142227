"""Raises a helpful error when a program imports a module of the original v-iashin/video_features repository.

A clone of that repository has no `__init__.py`, so Python imports this installed package in its place.
"""

from __future__ import annotations

import re

EXTRACTOR_MODULE = re.compile(r"models\.(\w+)\.extract_\1")
HELPER_MODULES = ("utils", "models._base", "models.transforms")
# These families are folders in the original repository, and single files here. They get an empty `__path__`, because
# Python would otherwise reject their submodules before our import hook can explain the error.
SINGLE_FILE_FAMILIES = ("models.resnet", "models.s3d")


def check_not_from_reference(name: str) -> None:
    """Raise ModuleNotFoundError, and say what to use instead, if only v-iashin/video_features has this module."""
    relative = name.partition(".")[2]
    match = EXTRACTOR_MODULE.fullmatch(relative)
    if match is None and relative not in HELPER_MODULES:
        return
    names = "build_cfg_path"
    if match is not None:
        names = "Extract" + {"resnet": "ResNet", "vggish": "VGGish"}.get(match[1], match[1].upper())
    raise ModuleNotFoundError(
        f"{name} belongs to v-iashin/video_features, and not to the installed package of the same name; "
        f"write `from video_features.reference import {names}`, or rename the folder of your clone",
        name=name,
    )
