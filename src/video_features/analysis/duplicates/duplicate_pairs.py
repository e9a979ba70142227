"""The results of `find_duplicates`, their report, and their two files: the pairs and the videos to keep."""

from collections.abc import Iterator
from dataclasses import astuple, dataclass, field
from pathlib import PurePath
from typing import Any

from ..._utils.hints import make_plain, render
from ..._utils.text_tables import format_full_table
from ...errors import escape_unprintable, pluralize
from ...media.video_spec import Video
from ...outputs.segments import SegmentRow, write_segments
from ...storage.journal import WrittenFile
from ...storage.owned_files import OwnedFiles
from ...storage.paths.locations import display_location
from ...storage.write_guard import PathLike, WriteGuard

REPORT_FORMATS = ("csv", "parquet")
# The columns of the table of pairs, in the order of the fields of `Pair`.
PAIR_RANGE = ("video", "start", "end")
PAIR_COLUMNS = {"twin": str, "twin_start": float, "twin_end": float, "similarity": float, "group": int}
# What was compared: the `SavedOutput.digest` and the output folder of the duplicate and of its original.
EVIDENCE_COLUMNS = dict.fromkeys(("digest", "twin_digest", "folder", "twin_folder"), str)
KEEP_FILE = "keep.csv"
KEEP_COLUMNS = ("id",)


@dataclass(frozen=True)
class Pair:
    """A duplicate, and the kept video that contains the same content.

    Attributes:
        path: Path or URL of the duplicate.
        start_seconds: Start of the matching range in the duplicate. None if the features have no timestamps.
        end_seconds: End of the matching range in the duplicate.
        match_path: Path or URL of the original: the kept video, or the match in `against`.
        match_start_seconds: Start of the matching range in the kept video.
        match_end_seconds: End of the matching range in the kept video.
        similarity: The cosine similarity between the two videos, aligned in time. A fraction of the duplicate, set by
            `share` in `find_duplicates` (80% by default), is at least this similar. With `against`, the fraction refers
            to the shorter of the two videos.
        group: An index shared by all duplicates of the same kept video.
    """

    path: str
    start_seconds: float | None
    end_seconds: float | None
    match_path: str
    match_start_seconds: float | None
    match_end_seconds: float | None
    similarity: float
    group: int

    def to_columns(self) -> dict[str, Any]:
        """Return the fields under the names that they have in the table of pairs."""
        return dict(zip([*PAIR_RANGE, *PAIR_COLUMNS], astuple(self), strict=True))


@dataclass(frozen=True)
class Sample:
    """A preview of one similarity threshold.

    `duplicates` is the number of duplicates found. `pairs` are the least similar pairs that the next stricter threshold
    did not find.
    """

    threshold: float
    duplicates: int
    pairs: tuple[Pair, ...]


@dataclass(frozen=True)
class Duplicates:
    """The duplicates in an output folder.

    Attributes:
        samples: For each threshold that was tried, the number of duplicates and a few borderline pairs.
        pairs: One pair per duplicate video or shot, ordered by group. Empty without a threshold.
        keep: The remaining videos and segments, which can be passed to `extract`.
        files: Locations of the pair table and the keep list, if they were saved.
        rows: Total number of embeddings.
        flat_rows: Number of embeddings ignored as blank (solid color or silence).
        products: Number of dot products computed.
        warnings: Caveats about the result, which were also logged.
        videos: A pair: the number of videos that were checked, and the number of videos in the `against` folder.
        shots: Number of shots checked, or None if entire videos were compared.
    """

    samples: tuple[Sample, ...]
    pairs: tuple[Pair, ...]
    keep: tuple[Video, ...]
    files: tuple[str, ...]
    rows: int
    flat_rows: int
    products: int
    warnings: tuple[str, ...]
    videos: tuple[int, int] = (0, 0)
    shots: int | None = None
    _evidence: tuple[tuple[str, ...], ...] = field(default=(), compare=False)  # the EVIDENCE_COLUMNS of each pair

    def __post_init__(self) -> None:
        make_plain(self, "warnings")

    def __repr__(self) -> str:
        headers = "threshold", "duplicates", "lowest similarities", "duplicate", "original"
        lines = [_describe_totals(self), "", format_full_table(headers, list(_table_rows(self)))]
        _, num_against = self.videos
        if num_against:  # the videos were compared against a second collection
            lines.append(
                "Either video of a pair may be an excerpt of the other; the similarity refers to the shorter video."
            )
        if self.files:
            pairs_file, keep_file = map(escape_unprintable, self.files)
            lines.append(f"\n{pairs_file}: {pluralize(len(self.pairs), 'pair')}")
            lines.append(f"{keep_file}: {_describe_kept(self)} to keep, for `extract --from-list`")
        return "\n".join(lines)

    def as_json(self) -> dict[str, Any]:
        """Return the result as a JSON-serializable dict."""
        return {
            **{name: value for name, value in vars(self).items() if name != "_evidence"},
            "warnings": tuple(map(render, self.warnings)),
            "samples": [{**vars(sample), "pairs": _to_dicts(sample.pairs)} for sample in self.samples],
            "pairs": _to_dicts(self.pairs),
            "keep": [
                {
                    "path": video.path,
                    "start_seconds": video.start_seconds,
                    "end_seconds": video.end_seconds,
                    "id": video.id,
                }
                for video in self.keep
            ],
        }


def open_report_folder(root: PathLike, format: str, guard: WriteGuard) -> OwnedFiles[WrittenFile]:
    """Return the report's folder. Raises OutputError if the table of pairs or the keep list cannot be written."""
    folder = guard.open_folder(root, "duplicates")
    folder.check(f"pairs.{format}", KEEP_FILE)
    return folder


def write_report(result: Duplicates, folder: OwnedFiles[WrittenFile], format: str) -> tuple[str, ...]:
    """Write the table of pairs and the keep list, and return their locations."""
    pairs_file = f"pairs.{format}"
    pairs = []
    for pair, evidence in zip(result.pairs, result._evidence, strict=True):
        cells = pair.to_columns() | dict(zip(EVIDENCE_COLUMNS, evidence, strict=True))
        pairs.append(SegmentRow(pair.path, pair.start_seconds, pair.end_seconds, cells))
    kept = (SegmentRow(video.path, video.start_seconds, video.end_seconds, {"id": video.id}) for video in result.keep)
    with folder.write(KEEP_FILE) as keep_path, folder.write(pairs_file) as pairs_path:
        write_segments(pairs, pairs_path, PAIR_COLUMNS | EVIDENCE_COLUMNS, format=format, range_names=PAIR_RANGE)
        write_segments(kept, keep_path, KEEP_COLUMNS, format="csv")
    return tuple(display_location(folder.storage.location(name)) for name in (pairs_file, KEEP_FILE))


def _to_dicts(pairs: tuple[Pair, ...]) -> list[dict[str, Any]]:
    return [dict(vars(pair)) for pair in pairs]


def _describe_totals(result: Duplicates) -> str:
    checked, against = result.videos
    text = pluralize(checked, "video")
    if result.shots is not None:
        text = f"{pluralize(result.shots, 'shot')} of {text}"
    if against:
        text += f" against {pluralize(against, 'video')}"
    return f"{text}; {result.flat_rows:,} of {pluralize(result.rows, 'embedding')} ignored as blank or silent."


def _describe_kept(result: Duplicates) -> str:
    if result.shots is None:
        return pluralize(len(result.keep), "video")
    return pluralize(result.shots - len(result.pairs), "shot")


def _table_rows(result: Duplicates) -> Iterator[list[str]]:
    for sample in result.samples:
        leading = [f"{sample.threshold:g}", str(sample.duplicates)]
        if not sample.pairs:
            yield [*leading, "", "", ""]
        for pair in sample.pairs:
            video = _format_segment(pair.path, pair.start_seconds, pair.end_seconds)
            match = _format_segment(pair.match_path, pair.match_start_seconds, pair.match_end_seconds)
            yield [*leading, f"{pair.similarity:.3f}", video, match]
            leading = ["", ""]


def _format_segment(path: str, start: float | None, end: float | None) -> str:
    name = str(PurePath(*PurePath(path).parts[-2:]))  # copies often differ only in their folder
    return name if start is None or end is None else f"{name} {start:.1f}–{end:.1f} s"
