"""Explains the imports of a program that was written for a clone of v-iashin/video_features.

Such a clone has no `__init__.py`, so this package hides it once it is installed.
"""

from __future__ import annotations

import re

EXTRACTOR_MODULE = re.compile(r"models\.(\w+)\.extract_\1")
HELPER_MODULES = ("utils", "models._base", "models.transforms")
# Python refuses to look for a submodule of a module without `__path__`, before any import hook is asked.
SINGLE_FILE_FAMILIES = ("models.resnet", "models.s3d")


def check_not_from_reference(name: str) -> None:
    """Raise ModuleNotFoundError, with the replacement, for a module that only the reference has."""
    relative = name.partition(".")[2]
    match = EXTRACTOR_MODULE.fullmatch(relative)
    if match is None and relative not in HELPER_MODULES:
        return
    feature = "i3d" if match is None else match[1]
    raise ModuleNotFoundError(
        f"{name} belongs to v-iashin/video_features, and not to the installed package of the same name; "
        f'in place of its classes, use video_features.load("{feature}", **settings).extract(path).arrays(), '
        "or rename the folder of your clone",
        name=name,
    )
