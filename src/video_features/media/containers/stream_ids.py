"""Finds the packets that a broadcast has moved to another stream ID, which older releases skipped."""

from collections import Counter
from collections.abc import Iterable
from fractions import Fraction

from ..timeline.segments import Segment
from .container import TRANSPORT_STREAM_FORMATS, Container, get_same_stream, iter_packets
from .file_track import AnyFileTrack
from .scan_cache import cached_scan


def list_moved_packets(track: AnyFileTrack) -> list[Fraction]:
    """Return the start in seconds of each of a track's packets under another ID. Reads a broadcast twice."""
    return _scan_moved_packets(track) if track.container.format in TRANSPORT_STREAM_FORMATS else []


def reaches_any(segment: Segment, times: Iterable[Fraction]) -> bool:
    return any(segment.start <= seconds and not segment.ends_by(seconds) for seconds in times)


@cached_scan(max_hours=4)
def _scan_moved_packets(track: AnyFileTrack) -> list[Fraction]:
    with track.container.reopen(follows_stream_ids=False) as legacy:
        unmoved = _read_timestamps(legacy, track)
    moved = _read_timestamps(track.container, track) - unmoved
    return [track.container.to_seconds(track.stream, ticks) for ticks in sorted(moved.elements())]


def _read_timestamps(container: Container, track: AnyFileTrack) -> Counter[int]:
    """Count the packets by PTS, which may repeat if the clock restarts."""
    packets = iter_packets(container.handle, get_same_stream(container.handle, track.stream))
    return Counter(packet.pts for packet in packets if packet.pts is not None)
