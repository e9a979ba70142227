"""The viewer's downloads of time ranges: as a segment table, or cut into clips."""

from __future__ import annotations

import json
import zipfile
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile
from typing import IO

from .._utils.hints import render
from ..cutting import cut
from ..errors import MediaError, SettingsError
from ..outputs.segments import SegmentRow
from .payloads import ViewerApi

# Maps the JSON keys of a search hit to the column names that the `search` command writes.
HIT_COLUMNS = {"query": "query", "rank": "rank", "score": "score", "best": "best_seconds"}
HIT_COLUMNS |= {name: name for name in ("probability", "sentence", "label", "step")}
FAILURES_FILE = "failed.txt"


def parse_rows(api: ViewerApi, content: bytes, *, splits_scenes: bool = False) -> list[SegmentRow]:
    """Parse a JSON list of {video, start, end}. Videos are given by id, so a request cannot access arbitrary files.

    An item with a `table` keeps the columns of its `row` in that table. A scene has several `rows` instead, and keeps
    the columns in which they agree. With `splits_scenes`, it is replaced by these rows.
    """
    rows = []
    for span in json.loads(content):
        video = api.contents.get_video(span["video"])
        columns = {column: span[key] for key, column in HIT_COLUMNS.items() if span.get(key, "") != ""}
        row = SegmentRow(video.key, span["start"], span["end"], columns, video.fps)
        if "table" not in span:
            rows.append(row)
            continue
        table = api.get_table(span["table"])
        listed = [table.rows[number] for number in span.get("rows") or [span["row"]]]
        if splits_scenes and "rows" in span:
            rows += [replace(original, path=video.key, is_named_by_id=False) for original in listed]
        else:
            shared = _find_shared_columns(listed)
            rows.append(replace(row, columns=shared, written_as=listed[0].written_as, is_named_by_id=False))
    return rows


def _find_shared_columns(rows: Sequence[SegmentRow]) -> dict[str, object]:
    first, *others = rows
    cells = first.columns.items()
    return {name: value for name, value in cells if all(other.columns.get(name) == value for other in others)}


def cut_into_archive(rows: Sequence[SegmentRow]) -> tuple[IO[bytes], int]:
    """Return a temporary ZIP file with the output of `cut` for these rows, and the number of clips that failed.

    Raises MediaError if every clip failed.
    """
    if not rows:
        raise SettingsError("there are no segments to cut")
    with TemporaryDirectory(prefix="video_features_clips_") as folder, ExitStack() as on_error:
        clips = cut(rows, output=folder, progress=False)
        failures = [render(clip.reason) for clip in clips if clip.file is None]
        if len(failures) == len(rows):
            raise MediaError(failures[0])
        file = on_error.enter_context(TemporaryFile())
        with zipfile.ZipFile(file, "w") as archive:
            for path in sorted(Path(folder).iterdir()):
                if not path.name.startswith("."):
                    archive.write(path, path.name.encode(errors="replace").decode())  # ZIP names must be UTF-8
            if failures:
                archive.writestr(FAILURES_FILE, "".join(f"{reason}\n" for reason in failures))
        on_error.pop_all()  # success: leave the file open for the caller
    file.seek(0)
    return file, len(failures)
