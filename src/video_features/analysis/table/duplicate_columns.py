"""Adds the result of `duplicates` to the table."""

from __future__ import annotations

import math
from collections import defaultdict
from functools import cache, partial
from typing import NamedTuple

import numpy as np

from ...errors import SettingsError
from ...inputs.segment_tables import read_segment_table
from ...outputs.readers.index import OutputIndex
from ...results.time_ranges import TimeRanges
from ...storage import open_storage
from ...storage.locations import Location, display_location, join_location, parse_location, split_location
from ..duplicates.report_files import KEEP_FILE, REPORT_FORMATS
from .columns import Cells
from .saved_videos import LoadedVideo


class _Match(NamedTuple):
    start: float
    end: float
    group: int
    is_duplicate: bool  # as opposed to the original


class DuplicateColumns:
    """The group of a row that overlaps a duplicate or its original, and whether most of the row is a duplicate."""

    def __init__(self, index: OutputIndex, pairs_file: str) -> None:
        self.types = {"duplicate_group": int, "is_duplicate": bool}
        self._matches = defaultdict[str, list[_Match]](list)
        get_path = cache(partial(_get_current_path, index))
        kept: set[str] | None = None
        for row in read_segment_table(pairs_file):
            if not {"twin", "twin_start", "twin_end", "group"} <= row.columns.keys():
                raise SettingsError(f"{display_location(pairs_file)}: expected the pairs that `duplicates` writes")
            path, original = get_path(row.path), get_path(str(row.twin))
            # Two outputs of one file are no duplicate, unless `--against` has dropped a file that is in both sets.
            if path == original:
                if kept is None:
                    kept = set(map(get_path, _list_kept_paths(index, pairs_file)))
                if path in kept:
                    continue
            self._matches[original].append(_Match(row.twin_start or 0, row.twin_end or math.inf, row.group, False))
            self._matches[path].append(_Match(row.start_seconds or 0, row.end_seconds or math.inf, row.group, True))

    def compute(self, video: LoadedVideo, ranges: TimeRanges) -> Cells:
        lengths = ranges.ends - ranges.starts
        groups, duplicated = np.full(len(lengths), None), np.zeros(len(lengths))
        for match in sorted(self._matches.get(video.saved.path, ()), key=lambda match: match.is_duplicate):
            overlaps = (ranges.ends.clip(max=match.end) - ranges.starts.clip(min=match.start)).clip(min=0)
            groups[2 * overlaps > lengths.clip(max=match.end - match.start)] = match.group
            duplicated += overlaps * match.is_duplicate
        return {"duplicate_group": groups.tolist(), "is_duplicate": (2 * duplicated > lengths).tolist()}


def _get_current_path(index: OutputIndex, path: str) -> str:
    """Follow a video that has moved since the pairs were written. An original may be in another output folder."""
    match = index.match(path)
    return match.videos[0].path if match.videos and not match.is_foreign else path


def _list_kept_paths(index: OutputIndex, pairs_file: str) -> list[str]:
    """Return the paths in the keep list beside a table of pairs or, without one, of all videos."""
    folder, _ = split_location(parse_location(pairs_file))
    if open_storage(folder).size(KEEP_FILE) is None:
        return [video.path for video in index.videos]
    return [row.path for row in read_segment_table(str(join_location(folder, KEEP_FILE)), allow_names=True)]


def list_pairs_files(root: Location) -> list[Location]:
    """Return where an output folder may have a table of pairs."""
    return [join_location(root, f"duplicates/pairs.{format}") for format in REPORT_FORMATS]


def find_pairs_file(root: Location) -> str | None:
    """Return the table of pairs that `duplicates` wrote into an output folder. Raises SettingsError for two."""
    listing = open_storage(root).list_folder("duplicates")
    folder = join_location(root, "duplicates")
    files = [str(join_location(folder, name)) for format in REPORT_FORMATS if (name := f"pairs.{format}") in listing]
    if files[1:]:
        choices = " or ".join(f"--duplicates {display_location(file)}" for file in files)
        raise SettingsError(f"{display_location(folder)} has two tables of pairs; choose one with {choices}")
    return files[0] if files else None
