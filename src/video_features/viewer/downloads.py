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


def parse_rows(api: ViewerApi, content: bytes) -> list[SegmentRow]:
    """Parse a JSON list of {video, start, end}. Videos are given by id, so a request cannot access arbitrary files."""
    rows = []
    for span in json.loads(content):
        video = api.contents.get_video(span["video"])
        columns = {column: span[key] for key, column in HIT_COLUMNS.items() if span.get(key, "") != ""}
        row = SegmentRow(video.key, span["start"], span["end"], columns, video.fps)
        if "table" in span:  # a row of the user's table keeps its columns
            listed = api.get_table(span["table"]).rows[span["row"]]
            row = replace(row, columns=listed.columns, written_as=listed.written_as, is_named_by_id=False)
        rows.append(row)
    return rows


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
