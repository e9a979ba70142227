"""Write the table of duplicate pairs and the list of videos to keep."""

from __future__ import annotations

from ...outputs.segments import SEGMENT_COLUMNS, SegmentRow, peek_table, write_segments
from ...storage import Storage
from ...storage.locations import display_location
from ...storage.write_guard import GuardedFolder, PathLike, WriteGuard
from .duplicate_pairs import Duplicates

REPORT_FORMATS = ("csv", "parquet")
PAIR_RANGE = ("video", "start", "end")
PAIR_COLUMNS = {"twin": str, "twin_start": float, "twin_end": float, "similarity": float, "group": int}
KEEP_FILE, KEEP_COLUMNS = "keep.csv", ("id",)


def open_report_folder(root: PathLike, format: str, guard: WriteGuard) -> GuardedFolder:
    """Raise OutputError if one of the two files cannot be written."""
    folder = GuardedFolder(root, "duplicates", guard, _is_report_file)
    folder.check(f"pairs.{format}", KEEP_FILE)
    return folder


def write_report(result: Duplicates, folder: GuardedFolder, format: str) -> tuple[str, ...]:
    """Write both files and return their locations."""
    pairs_file = f"pairs.{format}"
    pairs = (SegmentRow(pair.video, pair.start, pair.end, vars(pair)) for pair in result.pairs)
    kept = (SegmentRow(video.path, video.start_seconds, video.end_seconds, {"id": video.id}) for video in result.keep)
    with folder.write(KEEP_FILE) as keep_path, folder.write(pairs_file) as pairs_path:
        write_segments(pairs, pairs_path, PAIR_COLUMNS, format=format, range_names=PAIR_RANGE)
        write_segments(kept, keep_path, KEEP_COLUMNS, format="csv")
    return tuple(display_location(folder.storage.location(name)) for name in (pairs_file, KEEP_FILE))


def _is_report_file(storage: Storage, name: str) -> bool:
    columns = list(peek_table(storage, name))
    if name != KEEP_FILE:
        return columns == [*PAIR_RANGE, *PAIR_COLUMNS]
    # Anyone's list of videos may have these columns, but ours is always beside a table of pairs.
    pairs_files = (f"pairs.{format}" for format in REPORT_FORMATS)
    has_pairs = any(storage.size(file) and _is_report_file(storage, file) for file in pairs_files)
    return has_pairs and columns == [*SEGMENT_COLUMNS, *KEEP_COLUMNS]
