"""Write the table of duplicate pairs and the list of videos to keep."""

from __future__ import annotations

from ...outputs.segments import SegmentRow, write_segments
from ...storage.locations import Location, display_location, join_location
from .duplicate_pairs import Duplicates

REPORT_FORMATS = ("csv", "parquet")
PAIR_RANGE = ("video", "start", "end")
PAIR_COLUMNS = {"twin": str, "twin_start": float, "twin_end": float, "similarity": float, "group": int}


def write_report(result: Duplicates, folder: Location, format: str) -> tuple[str, ...]:
    """Write both files and return their locations."""
    pairs_file, keep_file = join_location(folder, f"pairs.{format}"), join_location(folder, "keep.csv")
    pairs = (SegmentRow(pair.video, pair.start, pair.end, vars(pair)) for pair in result.pairs)
    write_segments(pairs, pairs_file, PAIR_COLUMNS, range_names=PAIR_RANGE)
    kept = (SegmentRow(video.path, video.start_seconds, video.end_seconds, {"id": video.id}) for video in result.keep)
    write_segments(kept, keep_file, ["id"])
    return display_location(pairs_file), display_location(keep_file)
