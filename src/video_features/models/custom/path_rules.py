"""Rules for ignoring file paths when hashing a user's model, so that moving its files does not change the hash.

A rule maps a path that should be ignored to a placeholder, and returns any other value unchanged.
"""

import inspect
import os
from collections.abc import Callable, Mapping
from pathlib import PurePath
from typing import Any

from ...weights import Weights
from .library_paths import is_library_path

PathRule = Callable[[str | PurePath], str | PurePath]

ANY_PATH = "<path>"


def ignore_all_paths(value: str | PurePath) -> str | PurePath:
    """Replace anything that looks like a file path with a placeholder.

    This is safe for an `nn.Module`. Its weights are hashed from memory, and a change in any other file that it reads
    shows in its results on test inputs.
    """
    if isinstance(value, PurePath):
        return ANY_PATH
    # A path has a dot or a separator in its middle. This excludes strings such as "mean" and "/".
    may_be_path = any(character in value.strip("./\\") for character in "./\\")
    if may_be_path and (PurePath(value).is_absolute() or os.path.exists(value)):  # noqa: PTH110 (Path.exists may raise)
        return ANY_PATH
    return value


def create_class_rule(cls: type) -> PathRule:
    """Return a rule that replaces the paths in a class's `weights`, and its source folder, with placeholders.

    Other paths are still hashed. If the class opens a checkpoint by itself, the path may be the only sign of which
    checkpoint it uses.
    """
    checkpoints = {str(weights.path): name for name, weights in list_local_checkpoints(cls).items()}
    folder = _find_folder(cls)

    def replace_path(value: str | PurePath) -> str | PurePath:
        text = str(value)
        if text in checkpoints:
            return f"<checkpoint {checkpoints[text]}>"
        if folder is not None and (text + os.sep).startswith(folder + os.sep):
            return ANY_PATH + text.removeprefix(folder)
        return value

    return replace_path


def list_local_checkpoints(cls: type) -> dict[str, Weights]:
    """Return the entries of a family's `weights` that have a path, by name. A single checkpoint has the name ""."""
    declared = inspect.getattr_static(cls, "weights", None)
    by_name = declared if isinstance(declared, Mapping) else {"": declared}
    return {name: item for name, item in by_name.items() if isinstance(item, Weights) and item.path is not None}


def _find_folder(cls: type) -> str | None:
    """Return the folder of the user's file that defines a class's methods. A notebook has no file."""
    for base in cls.__mro__:
        for member in vars(base).values():
            file = member.__globals__.get("__file__") if inspect.isfunction(member) else None
            if file is not None and not is_library_path(file):
                return str(PurePath(file).parent)
    return None


def without_origin(attributes: dict[Any, Any]) -> dict[Any, Any]:
    """Drop the attribute in which a config or a model of transformers notes where it was loaded from."""
    name = "name_or_path" if "_parameters" in attributes else "_name_or_path"
    if name not in attributes:
        return attributes
    return {key: value for key, value in attributes.items() if key != name}
