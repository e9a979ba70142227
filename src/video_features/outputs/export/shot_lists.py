"""Exports saved shots: one CSV for all videos, or an EDL or OpenTimelineIO file per video."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Iterator
from dataclasses import replace

from ...errors import OutputError, SettingsError, escape_unprintable, failure_reason
from ...results import Outcome
from ...results.vectors import SHOTS
from ...storage import open_storage
from ...storage.locations import Location
from ..readers.base import SavedOutput
from ..segments import SegmentRow, render_segments
from ..segments.edl import MAX_EDL_EVENTS, render_edls

log = logging.getLogger(__name__)

SHOT_LIST_FORMATS = ("csv", "edl", "otio")


def select_shot_outputs(outputs: Iterable[SavedOutput], format: str) -> list[SavedOutput]:
    if not (shots := [output for output in outputs if output.feature == SHOTS]):
        raise SettingsError(
            f"{format} is a format for shots, and there are none: `video-features extract shots` finds them"
        )
    return shots


def write_shot_lists(outputs: Iterable[SavedOutput], format: str, target: Location) -> Iterator[Outcome]:
    """Write the files, replacing existing ones, and yield an outcome for each video."""
    storage, segments = open_storage(target), dict[str, list[SegmentRow]]()
    outcomes: list[tuple[Outcome, str | None]] = []  # each with the stem of its files
    for output in outputs:
        stem, location = SHOTS if format == "csv" else output.name, output.source
        try:
            shots = output.load()
        except OutputError as error:
            failure = Outcome(location, SHOTS, "failed", failure_reason(error, location), error=type(error).__name__)
            outcomes.append((failure, None))
            continue
        times = zip(shots.start_seconds.tolist(), shots.end_seconds.tolist(), strict=True)
        segments.setdefault(stem, [])
        segments[stem] += (SegmentRow(location, max(0, start), end, fps=shots.fps) for start, end in times)
        outcomes.append((Outcome(location, SHOTS, "done", "", shots), stem))
    written: dict[str | None, tuple[Location, ...]] = {None: ()}
    for stem, items in segments.items():
        files = _render_shot_files(stem, list(dict.fromkeys(items)), format)  # a video may be saved in two formats
        for name, content in files.items():
            storage.write(name, content)
        written[stem] = tuple(map(storage.location, files))
    yield from (replace(outcome, files=written[stem]) for outcome, stem in outcomes)


def _render_shot_files(stem: str, segments: list[SegmentRow], format: str) -> dict[str, bytes]:
    """Return {file name: content}."""
    if format != "edl":
        return {f"{stem}.{format}": render_segments(segments, format)}
    texts = render_edls(segments)
    names = [f"{stem}.edl", *(f"{stem}.continued-{number}.edl" for number in range(2, len(texts) + 1))]
    if names[1:]:
        first, rest = escape_unprintable(names[0]), escape_unprintable(", ".join(names[1:]))
        log.warning("%s: an EDL holds %d events; the list continues in %s", first, MAX_EDL_EVENTS, rest)
    return dict(zip(names, texts, strict=True))
