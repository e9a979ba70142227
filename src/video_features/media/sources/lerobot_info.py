"""Recognizes a LeRobot dataset by its `meta/info.json`, which declares its cameras, file paths and frame rate."""

import json
import logging
import re
from typing import Any

from ...errors import OutputError, SettingsError
from ...storage import open_storage
from ...storage.paths.locations import is_http_url, parse_location

log = logging.getLogger(__name__)

INFO_FILE = "meta/info.json"
# Version 2 has `videos/chunk-000/CAMERA/`, version 3 has `videos/CAMERA/chunk-000/`, and both have `data/chunk-000/`.
DATASET_FILE = re.compile(r"(.*)[/\\](videos|data)[/\\]([^/\\]+[/\\])?chunk-\d+[/\\]")


def read_info(dataset: str) -> dict[str, Any]:
    """Return the content of a dataset's meta/info.json, or {} if it has none. Raises SettingsError if it is invalid."""
    try:
        content = open_storage(parse_location(dataset)).read(INFO_FILE)
    except FileNotFoundError, NotADirectoryError:
        return {}
    try:
        return dict(json.loads(content))
    except (ValueError, TypeError) as error:
        raise SettingsError(f"LeRobot's {INFO_FILE} is invalid ({error})") from None


def is_dataset(location: str) -> bool:
    """Return whether a path or a URL in object storage is the folder of a LeRobot dataset."""
    if is_http_url(location):  # its folders cannot be listed
        return False
    try:
        return "codebase_version" in read_info(location)
    except SettingsError:  # reading the dataset reports the invalid file
        return True
    except (OSError, OutputError, ValueError, RuntimeError) as error:  # the last two: not a valid path
        log.debug("Not read as a LeRobot dataset: %s", error)
        return False


def guess_dataset(path: str) -> str | None:
    """Return the dataset's folder if an absolute path or a URL has the form of LeRobot's video or data files."""
    match = DATASET_FILE.match(path)
    return None if match is None else match[1]


def get_fps(info: dict[str, Any]) -> float | None:
    fps = info.get("fps")
    return fps if isinstance(fps, int | float) and fps > 0 else None
