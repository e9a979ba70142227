"""Converts LeRobot's episode table to one row per episode and camera.

Version 3 joins episodes in one file, and has columns such as `videos/CAMERA/from_timestamp`. Version 2 has one file per
episode. Both versions declare the paths in `meta/info.json`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator
from typing import Any

from ...errors import SettingsError, format_exception
from ...storage import open_storage
from ...storage.paths.locations import absolute_path, is_remote, parse_location
from .cells import TableRow
from .columns import PATH_ROLES, column_role

CAMERA_COLUMN = re.compile(r"videos/(.+)/from_timestamp")
DEFAULT_TEMPLATE = "videos/{video_key}/chunk-{chunk_index:03d}/file-{file_index:03d}.mp4"
DEFAULT_EPISODES_PER_CHUNK = 1000


def convert_episodes(rows: Iterable[TableRow], table: str, video_root: str | None) -> Iterator[TableRow]:
    """Yield one row per episode and camera. The rows of a table that is not LeRobot's are yielded unchanged."""
    dataset = ""
    info = None
    for row in rows:
        # LeRobot's rows have an episode index, and no column with a video's path.
        is_plain_row = "episode_index" not in row.cells or any(column_role(name) in PATH_ROLES for name in row.cells)
        if is_plain_row:
            yield row
            continue
        if info is None:
            dataset = _find_dataset(table, video_root)
            info = _read_info(dataset)
        try:
            videos = list(_iter_videos(row.cells, info, prefix="" if video_root else f"{dataset}/"))
        except (LookupError, TypeError, ValueError, AttributeError, ZeroDivisionError) as error:
            cause = f"does not fit LeRobot's meta/info.json ({format_exception(error)})"
            raise SettingsError(f"{row.place}: {cause}") from None
        if not videos:
            yield row
        for cells in videos:
            yield row._replace(cells=cells)


def _find_dataset(table: str, video_root: str | None) -> str:
    """Return the dataset's folder: the parent of the `meta` folder that contains the table, or else `video_root`."""
    location = table if is_remote(table) else absolute_path(parse_location(table)).as_posix()
    parent_of_meta = location.rpartition("/meta/")[0]
    return parent_of_meta or video_root or "."


def _read_info(dataset: str) -> dict[str, Any]:
    try:
        return dict(json.loads(open_storage(parse_location(dataset)).read("meta/info.json")))
    except FileNotFoundError:
        return {}
    except (ValueError, TypeError) as error:
        raise SettingsError(f"LeRobot's meta/info.json is invalid ({error})") from None


def _list_cameras(cells: dict[str, Any], info: dict[str, Any]) -> list[str]:
    cameras = [match[1] for match in map(CAMERA_COLUMN.fullmatch, cells) if match]
    if cameras:  # version 3
        return cameras
    return [name for name, feature in info.get("features", {}).items() if feature["dtype"] == "video"]


def _iter_videos(cells: dict[str, Any], info: dict[str, Any], prefix: str) -> Iterator[dict[str, Any]]:
    """Yield a row for each camera of one episode. `info` is the content of meta/info.json."""
    template = info.get("video_path") or DEFAULT_TEMPLATE
    # `length` counts frames, and would be mistaken for a duration in seconds.
    episode_cells = {name: cell for name, cell in cells.items() if "/" not in name and name != "length"}
    for camera in _list_cameras(cells, info):
        episode = int(cells["episode_index"])
        camera_cells = {name.removeprefix(f"videos/{camera}/"): cell for name, cell in cells.items()}
        fields: dict[str, int] = {}
        for name in ("chunk_index", "file_index", "episode_index"):
            if name in camera_cells:
                fields[name] = int(camera_cells[name])
        fields["episode_chunk"] = episode // info.get("chunks_size", DEFAULT_EPISODES_PER_CHUNK)
        yield {
            "path": prefix + template.format(video_key=camera, **fields),
            "start_seconds": camera_cells.get("from_timestamp"),
            "end_seconds": camera_cells.get("to_timestamp"),
            "id": f"episode_{episode:06d}_{camera.replace('/', '_')}",
            "camera": camera,
            **episode_cells,
        }
