"""Writes saved shots for other programs: one CSV for all videos, or an EDL or OpenTimelineIO file for each."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from ..errors import OutputError, SettingsError, reason_of
from ..features import Outcome
from ..features.vectors import SHOTS
from ..locations import Location, public
from ..outputs.find import Output
from ..storage import storage_of
from ..tasks.parts import Selected, as_csv, as_edl, as_otio

CUT_LISTS = {"csv": as_csv, "edl": as_edl, "otio": as_otio}


def shots_among(outputs: Iterable[Output], format: str) -> list[Output]:
    """Raises SettingsError if there are none."""
    if not (found := [output for output in outputs if output.feature == SHOTS]):
        raise SettingsError(
            f"{format} is a format for shots, and there are none: `video-features extract shots` finds them"
        )
    return found


def write_cut_lists(outputs: Iterable[Output], format: str, target: Location) -> Iterator[Outcome]:
    """Write the files anew, and yield an outcome for each video."""
    storage, files, outcomes = storage_of(target), dict[str, list[Selected]](), []
    for output in outputs:
        name, location = f"{SHOTS if format == 'csv' else output.name}.{format}", public(output.known["source"]["path"])
        try:
            shots = output.load()
        except OutputError as error:
            outcomes.append(Outcome(location, SHOTS, "failed", reason_of(error, location), error=type(error).__name__))
            continue
        times = zip(shots.start_seconds.tolist(), shots.end_seconds.tolist(), strict=True)
        files.setdefault(name, []).extend(Selected(location, max(0, start), end, shots.fps) for start, end in times)
        outcomes.append(Outcome(location, SHOTS, "done", "", shots, (storage.location(name),)))
    for name, parts in files.items():  # a video may be there in two formats
        storage.write(name, CUT_LISTS[format](list(dict.fromkeys(parts))).encode("utf-8", "surrogateescape"))
    yield from outcomes
