"""Reads a LeRobot dataset, or one of its episode tables, as one row per episode and camera.

                 episodes                          a camera of the type `video`             of the type `image`
    version 2    meta/episodes.jsonl               one file per episode                     a column of the data file
    version 3    meta/episodes/*/*.parquet         `videos/CAMERA/from_timestamp` in a      a column of the data file
                                                   file that joins episodes

Both versions declare the paths of their files in `meta/info.json`.
"""

import logging
import math
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cached_property, lru_cache, partial
from itertools import chain
from pathlib import PurePosixPath
from typing import Any, NamedTuple

from ..._utils.log_once import log_once
from ..._utils.logs import log_and_ignore
from ...errors import MediaError, OutputError, SettingsError, escape_unprintable, format_exception, pluralize
from ...media.archives.archive import open_archive
from ...media.archives.base import translate_damage
from ...media.archives.parquet import ParquetReader, name_frame_folder
from ...media.sources.image_folders import to_natural_key
from ...media.sources.lerobot_info import INFO_FILE, get_fps, read_info
from ...messages import Hint, Message
from ...outputs.segments import is_missing
from ...storage import open_storage
from ...storage.concurrency import map_concurrently
from ...storage.filesystems import get_concurrency
from ...storage.paths.locations import absolute_path, display_location, is_remote, is_system_file, parse_location
from ..scanning.globbing import Glob
from .binary_tables import read_parquet_rows
from .cells import TableRow
from .columns import PATH_ROLES, column_role
from .episode_lengths import Episode, EpisodeFitter
from .table_readers import read_text_rows

log = logging.getLogger(__name__)

CAMERA_COLUMN = re.compile(r"videos/(.+)/from_timestamp")
V2_TABLE = "meta/episodes.jsonl"
V3_TABLE_FOLDER = "meta/episodes"
V3_VIDEO_TEMPLATE = "videos/{video_key}/chunk-{chunk_index:03d}/file-{file_index:03d}.mp4"
V3_DATA_TEMPLATE = "data/chunk-{chunk_index:03d}/file-{file_index:03d}.parquet"
V2_DATA_TEMPLATE = "data/chunk-{episode_chunk:03d}/episode_{episode_index:06d}.parquet"
DEFAULT_EPISODES_PER_CHUNK = 1000


class EpisodeCells(dict[str, Any]):
    """The `Video.columns` of an episode.

    Attributes:
        dataset: The dataset's folder, or None if the episode comes from a single table.
        file: The path within that folder, for `EpisodeSelector`. None for a single table.
        legacy_range: Another time range with the same frames, which the episode's saved outputs may have.
    """

    dataset: str | None = None  # legacy pickles lack these two attributes
    legacy_range: tuple[float, float] | None = None

    def __init__(self, cells: Mapping[str, Any], row: TableRow, dataset: str | None) -> None:
        super().__init__(cells)
        self.dataset = dataset
        self.file: str | None = None if dataset is None else row.cells.get("path", "").removeprefix(f"{dataset}/")
        self.camera: str = row.cells.get("camera", "")
        self.legacy_range = row.legacy_range


class EpisodeSelector:
    """Applies `pattern` to a dataset. It may match a video's path at any depth, or the name of a camera."""

    def __init__(self, pattern: str | None) -> None:
        self._pattern = pattern
        self._cameras: dict[str, None] = {}  # an ordered set
        self._has_selected = False
        self._matches = lru_cache(1024)(lambda path: Glob(pattern, recursive=True).matches(PurePosixPath(path)))

    def select(self, file: str, camera: str) -> bool:
        """Return whether a video is selected. `file` is its path within the dataset."""
        self._cameras[camera] = None
        is_selected = self._pattern is None or self._matches(camera) or self._matches(file)
        self._has_selected |= is_selected
        return is_selected

    def check_any_selected(self) -> None:
        """Raise SettingsError if `select` has rejected every episode."""
        if self._cameras and not self._has_selected:
            hint = Hint("give a camera, such as {pattern}", pattern=next(iter(self._cameras)))
            cause = Message("no video of the dataset matches {pattern}", pattern=self._pattern)
            raise SettingsError(cause, hints=[f"its cameras are {', '.join(self._cameras)}", hint])


def read_episode_tables(dataset: str, *, warns: bool = True) -> Iterator[TableRow]:
    """Yield the rows of all episode tables in a dataset's folder. Warn if they lack episodes."""
    storage = open_storage(parse_location(dataset))
    info = read_info(dataset)
    tables = []
    if not str(info["codebase_version"]).startswith("v2"):
        tables = [name for name in storage.stat_files(V3_TABLE_FOLDER) if _is_parquet_table(name)]
    if not tables and storage.size(V2_TABLE) is None:
        raise SettingsError(f"has neither {V3_TABLE_FOLDER}/ nor {V2_TABLE}", hints=["download all of its folder meta"])
    count = 0
    for table in sorted(tables, key=to_natural_key) or [V2_TABLE]:
        try:
            for row in _parse_table(table, storage.read(table)):
                count += 1
                yield row._replace(place=f"{table}, {row.place}")
        except SettingsError as error:
            raise SettingsError(Message("{}: {}", table, error)) from None
    total = info.get("total_episodes")
    if warns and isinstance(total, int) and count < total:
        text = (
            f"{display_location(dataset)}: its tables list {pluralize(count, 'episode')}, but {INFO_FILE} has {total}"
        )
        log.warning("%s", escape_unprintable(text))


def list_all_episodes(dataset: str) -> list[Episode]:
    """Return each episode and camera as the tables declare it. Raises SettingsError if the tables are incomplete."""
    info = read_info(dataset)
    rows = list(read_episode_tables(dataset, warns=False)) if "codebase_version" in info else []
    total = info.get("total_episodes")
    if not rows or (isinstance(total, int) and len(rows) < total):
        raise SettingsError(f"{display_location(dataset)}: its episode tables are incomplete")
    return list(_iter_episodes(rows, info, f"{dataset}/", str, None, _DataFiles(dataset)))


def _is_parquet_table(name: str) -> bool:
    return name.endswith(".parquet") and not is_system_file(PurePosixPath(name).name)


def _parse_table(name: str, content: bytes) -> Iterable[TableRow]:
    if name == V2_TABLE:
        return read_text_rows(content.decode().split("\n"), is_name=lambda text: False)
    return read_parquet_rows(content, skipped_prefix="stats/")  # the statistics are most of the table


def convert_episodes(
    rows: Iterable[TableRow],
    source: str,
    video_root: str | None,
    find_video: Callable[[str], str],
    selector: EpisodeSelector | None = None,
) -> Iterator[TableRow]:
    """Yield one row per episode and camera. The rows of a table that is not LeRobot's are yielded unchanged.

    Args:
        source: The table or, with a `selector`, the dataset's folder, from `to_absolute_location`.
        find_video: Applies `video_root` to a path.
    """
    rows = iter(rows)
    first = next(rows, None)
    if first is None:
        return
    rows = chain([first], rows)
    # LeRobot's rows have an episode index, and no column with a video's path.
    has_paths = any(column_role(name) in PATH_ROLES for name in first.cells)
    if selector is None and ("episode_index" not in first.cells or has_paths):
        yield from rows
        return
    dataset = _find_dataset(source, video_root) if selector is None else source
    info = read_info(dataset)
    if not _list_video_cameras(first.cells, info) and not _list_cameras(info, "image"):
        if selector is not None:
            raise SettingsError(f"its {INFO_FILE} declares no camera")
        yield from rows
        return
    prefix = "" if video_root else f"{dataset}/"
    episodes = _iter_episodes(rows, info, prefix, find_video, selector, _DataFiles(video_root or dataset))
    read_starts = partial(_read_earliest_starts, dataset, find_video if video_root else None)
    yield from EpisodeFitter(video_root or dataset, get_fps(info), read_starts).fit(episodes)
    if selector is not None:
        selector.check_any_selected()


def _read_earliest_starts(dataset: str, find_video: Callable[[str], str] | None) -> dict[str, float]:
    """Return the lowest `from_timestamp` of each video, or nothing if the dataset's tables are incomplete."""
    starts: dict[str, float] = {}
    with log_and_ignore((SettingsError, OutputError, OSError), log, "The episode tables cannot be read"):
        for row, path, _ in list_all_episodes(dataset):
            video = path if find_video is None else find_video(path.removeprefix(f"{dataset}/"))
            starts[video] = min(starts.get(video, math.inf), row.cells["start_seconds"] or 0.0)
    return starts


def _find_dataset(table: str, video_root: str | None) -> str:
    """Return the dataset's folder: the parent of the `meta` folder that contains the table, or else `video_root`."""
    parent_of_meta = to_absolute_location(table).rpartition("/meta/")[0]
    return parent_of_meta or video_root or "."


def to_absolute_location(location: str) -> str:
    """Return a path or a URL as the paths of episodes start with it."""
    return location.rstrip("/") if is_remote(location) else absolute_path(parse_location(location)).as_posix()


def _list_cameras(info: dict[str, Any], dtype: str) -> list[str]:
    features = info.get("features")
    if not isinstance(features, dict):
        return []
    return [name for name, feature in features.items() if isinstance(feature, dict) and feature.get("dtype") == dtype]


def _list_video_cameras(cells: dict[str, Any], info: dict[str, Any]) -> list[str]:
    v3_cameras = [match[1] for match in map(CAMERA_COLUMN.fullmatch, cells) if match]
    return v3_cameras or _list_cameras(info, "video")


def _iter_episodes(
    rows: Iterable[TableRow],
    info: dict[str, Any],
    prefix: str,
    find_video: Callable[[str], str],
    selector: EpisodeSelector | None,
    data_files: _DataFiles,
) -> Iterator[Episode]:
    """Yield each selected camera of each row. `prefix` precedes the paths within the dataset."""
    for row in rows:
        try:
            views = [*_iter_video_views(row.cells, info), *_iter_image_views(row.cells, info, data_files)]
            index = int(row.cells["episode_index"])
        except (LookupError, TypeError, ValueError, AttributeError, ZeroDivisionError) as error:
            cause = f"does not fit LeRobot's {INFO_FILE} ({format_exception(error)})"
            raise SettingsError(f"{row.place}: {cause}") from None
        # `length` counts frames, and would be mistaken for a duration in seconds.
        other_cells = {
            name: cell
            for name, cell in row.cells.items()
            if "/" not in name and name != "length" and column_role(name) not in PATH_ROLES
        }
        for camera, file, start, end, length in views:
            if selector is not None and not selector.select(file, camera):
                continue
            name = f"episode_{index:06d}_{camera.replace('/', '_')}"
            cells = {"path": prefix + file, "start_seconds": start, "end_seconds": end, "id": name, "camera": camera}
            derived_from = dict.fromkeys(cells, "the episodes")
            cells |= other_cells
            video = prefix + file if prefix else find_video(file)
            yield Episode(row._replace(cells=cells, derived_from=derived_from), video, length)


class _View(NamedTuple):
    """Where a camera's frames of one episode are. `file` is relative to the dataset."""

    camera: str
    file: str
    start_seconds: float | None = None
    end_seconds: float | None = None
    length: int | None = None


def _iter_video_views(cells: dict[str, Any], info: dict[str, Any]) -> Iterator[_View]:
    template = info.get("video_path") or V3_VIDEO_TEMPLATE
    length = int(cells.get("length") or 0) or None
    for camera in _list_video_cameras(cells, info):
        prefix = f"videos/{camera}/"
        file = template.format(video_key=camera, **_get_path_fields(cells, info, prefix))
        start, end = (_parse_seconds(cells.get(prefix + name)) for name in ("from_timestamp", "to_timestamp"))
        yield _View(camera, file, start, end, length)


class _DataFiles:
    """Finds an episode's data file by the column `episode_index`, because `data/file_index` may be wrong."""

    def __init__(self, dataset: str) -> None:
        self._dataset = dataset

    def find(self, episode: int, listed_file: str) -> str:
        files = self._files_by_episode.get(episode, [listed_file])
        if len(files) > 1:
            cause = f"{files[0]} and {files[1]} share an episode, but only its frames in one file are read"
            log_once(escape_unprintable(f"{display_location(self._dataset)}: {cause}"))
        return listed_file if listed_file in files else files[0]

    @cached_property
    def _files_by_episode(self) -> dict[int, list[str]]:
        files = []
        with log_and_ignore((OSError, OutputError), log, "The data files cannot be listed"):
            files = sorted(filter(_is_parquet_table, open_storage(parse_location(self._dataset)).stat_files("data")))
        contents = map_concurrently(self._read_episodes, files, get_concurrency(self._dataset))
        by_episode: dict[int, list[str]] = {}
        for file, episodes in zip(files, contents, strict=True):
            for episode in episodes:
                by_episode.setdefault(episode, []).append(file)
        return by_episode

    def _read_episodes(self, file: str) -> set[int]:
        with (
            log_and_ignore((OSError, MediaError), log, "%s cannot be read, so its episodes fail", file),
            translate_damage(),
            open_archive(f"{self._dataset}/{file}").file.open() as opened,
        ):
            return set(ParquetReader(opened).read_episodes())
        return set()


def _iter_image_views(cells: dict[str, Any], info: dict[str, Any], data_files: _DataFiles) -> Iterator[_View]:
    """Yield the cameras whose frames share their rows with the actions, so that their number is always right."""
    cameras = _list_cameras(info, "image")
    template = info.get("data_path") or (V3_DATA_TEMPLATE if "data/file_index" in cells else V2_DATA_TEMPLATE)
    for camera in cameras:
        file = template.format(**_get_path_fields(cells, info, "data/"))
        if "data/file_index" in cells:
            file = data_files.find(int(cells["episode_index"]), file)
        folder = name_frame_folder(int(cells["episode_index"]), camera if len(cameras) > 1 else None)
        yield _View(camera, f"{file}/{folder}")


def _get_path_fields(cells: dict[str, Any], info: dict[str, Any], prefix: str) -> dict[str, int]:
    """Return the fields of a path's template. Version 3 has them in the columns whose names start with `prefix`."""
    episode = int(cells["episode_index"])
    fields = {"episode_index": episode, "episode_chunk": episode // info.get("chunks_size", DEFAULT_EPISODES_PER_CHUNK)}
    for name in ("chunk_index", "file_index"):
        cell = cells.get(prefix + name, cells.get(name))
        if cell is not None:
            fields[name] = int(cell)
    return fields


def _parse_seconds(cell: Any) -> float | None:
    if is_missing(cell):
        return None
    seconds = float(cell)
    if not math.isfinite(seconds):
        raise ValueError(f"the timestamp {seconds}")
    return seconds
