"""Reads a saved table of pairs. A pair holds only while both of its outputs exist as they were compared."""

import logging
from functools import cached_property

from ..._utils.logs import log_and_ignore
from ...errors import SettingsError, VideoFeaturesError, escape_unprintable, pluralize
from ...inputs.segment_tables import read_segment_table
from ...outputs.readers.index import OutputIndex
from ...outputs.readers.layouts.discovery import list_outputs
from ...outputs.readers.replaced_videos import ReplacedVideos
from ...outputs.readers.videos.saved_videos import SavedVideo
from ...outputs.segments import SegmentRow
from ...storage import open_storage
from ...storage.paths.locations import display_location, join_location, parse_location, split_location
from .duplicate_pairs import KEEP_FILE

log = logging.getLogger(__name__)

REQUIRED_COLUMNS = {"twin", "twin_start", "twin_end", "group"}


def read_valid_pairs(index: OutputIndex, pairs_file: str) -> list[SegmentRow]:
    """Return the pairs that still hold, and count the others in a warning. `index` has the videos to be marked."""
    rows = list(read_segment_table(pairs_file))
    location = escape_unprintable(display_location(pairs_file))
    if not all(row.columns.keys() >= REQUIRED_COLUMNS for row in rows):
        raise SettingsError(f"{location}: expected the pairs that `duplicates` writes")
    valid = list(filter(_PairCheck(index, pairs_file).holds, rows))
    if len(valid) < len(rows):
        message = "%s: ignoring %s with a video or an output that has changed or is gone; run `duplicates` again"
        log.warning(message, location, pluralize(len(rows) - len(valid), "pair"))
    return valid


class _Folder:
    def __init__(self, index: OutputIndex) -> None:
        self._index = index
        self._replaced = ReplacedVideos(index)

    def find(self, path: str, digest: str | None) -> SavedVideo | None:
        """Return the video at `path` if it has not been replaced, and has an output with this digest, if any."""
        match = self._index.match(path)
        if match.is_foreign and digest is None:
            return None
        for video in match.videos:
            if self._replaced.drop(output for output in video.all_outputs if digest in (None, output.digest)):
                return video
        return None

    def has_path(self, path: str) -> bool:
        match = self._index.match(path)
        return bool(match.videos) and not match.is_foreign


class _PairCheck:
    """Looks up the outputs of pairs in the table's own folder, and otherwise in the folder that a pair names."""

    def __init__(self, index: OutputIndex, pairs_file: str) -> None:
        self._own = _Folder(index)
        self._others: dict[str, _Folder | None] = {}
        self._pairs_file = pairs_file

    def holds(self, row: SegmentRow) -> bool:
        digest, twin_digest = _get_text(row, "digest"), _get_text(row, "twin_digest")
        folder_name, twin_folder_name = _get_text(row, "folder"), _get_text(row, "twin_folder")
        twin_path = str(row.twin)
        if folder_name is None or twin_folder_name is None:
            return self._holds_without_digests(row.path, twin_path)
        folder: _Folder | None = self._own
        duplicate = self._own.find(row.path, digest)
        if duplicate is None:
            folder = self._open(folder_name)
            duplicate = None if folder is None else folder.find(row.path, digest)
        if folder is None or duplicate is None:
            return False
        if twin_folder_name == folder_name:
            return _is_still_a_copy(duplicate, folder.find(twin_path, twin_digest))
        # The videos of `against`, such as a training set, need not be at hand. Nor does an unmounted folder refute it.
        against = self._open(twin_folder_name)
        return against is None or against.find(twin_path, twin_digest) is not None

    def _holds_without_digests(self, path: str, twin_path: str) -> bool:
        """Check a pair of a legacy or hand-written table. Its original may be in another folder, as with `against`."""
        duplicate = self._own.find(path, None)
        if duplicate is None:
            return not self._own.has_path(path) and self._own.find(twin_path, None) is not None
        if self._own.has_path(twin_path) or twin_path in self._kept_paths:
            return _is_still_a_copy(duplicate, self._own.find(twin_path, None))
        return True

    @cached_property
    def _kept_paths(self) -> set[str]:
        folder, _ = split_location(parse_location(self._pairs_file))
        if open_storage(folder).size(KEEP_FILE) is None:
            return set()
        return {row.path for row in read_segment_table(str(join_location(folder, KEEP_FILE)), allow_names=True)}

    def _open(self, name: str) -> _Folder | None:
        if name not in self._others:
            self._others[name] = None
            with log_and_ignore(VideoFeaturesError, log, "Cannot check the pairs against %s", name):
                root = parse_location(name)
                self._others[name] = _Folder(OutputIndex(root, list_outputs(root, omissions=None)))
        return self._others[name]


def _is_still_a_copy(duplicate: SavedVideo, original: SavedVideo | None) -> bool:
    """The last file that exists is no duplicate, even if the features of the deleted original were kept."""
    return original is not None and (duplicate.is_missing or not original.is_missing)


def _get_text(row: SegmentRow, column: str) -> str | None:
    """Return a cell as it is spelled, because a digest may look like a number."""
    value = row.get_spellings().get(column, row.columns.get(column))
    return None if value is None else str(value)
