"""The viewer's downloads of time ranges: as a segment table, or cut into clips."""

import logging
import zipfile
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile
from typing import IO

from .._utils.hints import render
from .._utils.logs import log_and_ignore
from ..analysis.search.folder_items import VideoItem
from ..cutting import cut
from ..errors import MediaError, SettingsError
from ..media import open_source
from ..media.video.video_track import VideoFileTrack
from ..outputs.segments import SegmentRow
from .outdated_spans import Span
from .payloads import ViewerApi

log = logging.getLogger(__name__)

# Maps the JSON keys of a search hit to the column names that the `search` command writes.
HIT_COLUMNS = {"query": "query", "rank": "rank", "score": "score", "best": "best_seconds"}
HIT_COLUMNS |= {name: name for name in ("probability", "sentence", "label", "step")}
FAILURES_FILE = "failed.txt"


def parse_rows(api: ViewerApi, spans: Sequence[Span], *, as_clips: bool) -> list[SegmentRow]:
    """Parse a list of {video, start, end}. Videos are given by id, so a request cannot access arbitrary files.

    An item with a `table` keeps the columns of its `row` in that table. A scene has several `rows` instead, and is
    replaced by them. With `as_clips`, a scene stays whole and keeps the columns in which its rows agree. A row without
    a duration lasts for one frame.
    """
    rows = []
    for span in spans:
        video = api.contents.get_video(span["video"])
        columns = {column: span[key] for key, column in HIT_COLUMNS.items() if span.get(key, "") != ""}
        row = _extend_instant(SegmentRow(video.key, span["start"], span["end"], columns, video.fps), video)
        if "table" not in span:
            rows.append(row)
            continue
        table = api.get_table(span["table"])
        listed = [table.rows[number] for number in span.get("rows") or [span["row"]]]
        if "rows" in span and not as_clips:
            rows += [replace(_extend_instant(one, video), path=video.key, is_named_by_id=False) for one in listed]
        else:
            shared = _find_shared_columns(listed)
            rows.append(replace(row, columns=shared, written_as=listed[0].written_as, is_named_by_id=False))
    return rows


def _extend_instant(row: SegmentRow, video: VideoItem) -> SegmentRow:
    if row.end_seconds is None or row.start_seconds is None:
        return row
    start, end = video.extend_instant(row.start_seconds, row.end_seconds)
    return replace(row, start_seconds=start, end_seconds=end)


def _find_shared_columns(rows: Sequence[SegmentRow]) -> dict[str, object]:
    first, *others = rows
    cells = first.columns.items()
    return {name: value for name, value in cells if all(other.columns.get(name) == value for other in others)}


def cut_into_archive(rows: Sequence[SegmentRow], left_out: Sequence[str]) -> tuple[IO[bytes], int]:
    """Return a temporary ZIP file with the output of `cut` for these rows, and the number of clips that failed.

    `cut` takes one rate for all sources that declare none. If they have several, each rate gets a folder.
    `left_out` has the reasons for further clips, which count as failed. Raises MediaError if every clip failed.
    """
    if not rows:
        raise SettingsError("there are no segments to cut")
    with TemporaryDirectory(prefix="video_features_clips_") as folder, ExitStack() as on_error:
        clips = []
        by_rate = _group_by_source_fps(rows)
        for fps, group in by_rate.items():
            output = Path(folder, f"{fps} fps" if len(by_rate) > 1 else "")
            clips += cut(group, output=output, source_fps=fps, progress=False)
        failures = [render(clip.reason) for clip in clips if clip.file is None]
        if len(failures) == len(rows):
            raise MediaError(failures[0])
        failures += left_out
        file = on_error.enter_context(TemporaryFile())
        with zipfile.ZipFile(file, "w") as archive:
            for path in sorted(Path(folder).rglob("*")):
                name = path.relative_to(folder)
                if not any(part.startswith(".") for part in name.parts):
                    archive.write(path, str(name).encode(errors="replace").decode())  # ZIP names must be UTF-8
            if failures:
                archive.writestr(FAILURES_FILE, "".join(f"{reason}\n" for reason in failures))
        on_error.pop_all()  # success: leave the file open for the caller
    file.seek(0)
    return file, len(failures)


def _group_by_source_fps(rows: Sequence[SegmentRow]) -> dict[float | None, list[SegmentRow]]:
    """Group rows by the rate that their source needs. Sources with a rate of their own join the first group."""
    saved_rates = {row.path: row.fps for row in rows}
    needed = {path: fps for path, fps in saved_rates.items() if fps and _needs_source_fps(path, fps)}
    default = next(iter(needed.values()), None)
    groups: dict[float | None, list[SegmentRow]] = {}
    for row in rows:
        groups.setdefault(needed.get(row.path, default), []).append(row)
    return groups


def _needs_source_fps(location: str, fps: float) -> bool:
    with log_and_ignore(MediaError, log, "Leaving the error to `cut`"), open_source(location, fps=fps) as source:
        source.warnings.is_quiet = True
        return not isinstance(source.video, VideoFileTrack) or source.video.needs_source_fps
    return False
