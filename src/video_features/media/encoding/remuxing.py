"""Copies a time range into another file without decoding it. The range is widened to what can be decoded alone:

displayed    K b b P b b P b b K b b P        K: keyframe, b: needs the next P or K
requested            [-----)
copied       [-------------------)            back to a keyframe, and on until no frame is missing
"""

from __future__ import annotations

from bisect import bisect_right
from dataclasses import dataclass
from fractions import Fraction
from itertools import islice
from pathlib import Path
from typing import Any

from av.packet import Packet

from ...errors import MediaError
from ..audio.audio_track import AudioFileTrack
from ..file_track import MAX_MISSING_SECONDS, decode_track
from ..seeking.packet_index import build_packet_index
from ..timeline.frame_ranges import FrameRange
from ..timeline.segments import Segment
from ..video.video_track import VideoFileTrack
from .copy_containers import REENCODE_HINT, add_streams, get_pixel_aspect, needs_display_size, write_display_size
from .video_encoder import open_output

CHECKED_FRAMES = 32


@dataclass(frozen=True)
class CopyRange:
    """The video packets that a time range needs.

    Attributes:
        packets: `{PTS: DTS}` in decoding order. The first is a keyframe.
        first_pts: The PTS of the first displayed frame.
        frames: The number of displayed frames.
        widened_seconds: How much is added before the range's first frame, and after its last one.
    """

    packets: dict[int, int]
    first_pts: int
    frames: int
    start_seconds: Fraction
    end_seconds: Fraction
    widened_seconds: tuple[Fraction, Fraction]


class CopyPlanner:
    """Finds the packets of time ranges. Raises MediaError if the track's timestamps are unreliable."""

    def __init__(self, track: VideoFileTrack) -> None:
        with track.reopen() as reopened:
            index = build_packet_index(reopened, trusts_order=True) if _decodes_in_order(track) else None
        keyframes = [] if index is None else [index.pts[packet] for packet in index.keyframes]
        if index is None or not keyframes or keyframes != sorted(keyframes):
            raise _timestamp_error(track)
        self._track = track
        self._index = index
        self._times = index.frame_times(track)
        self._rank = {packet: rank for rank, packet in enumerate(index.display_order)}

    def plan(self, segment: Segment) -> CopyRange | None:
        """Return the packets for a segment, or None if it has no frame that follows a keyframe.

        Raises:
            MediaError: The segment reaches the missing part of a truncated file, or has faulty timestamps.
        """
        index, times, container = self._index, self._times, self._track.container
        is_truncated = index.file_end + MAX_MISSING_SECONDS < (self._track.declared_end() or 0)
        if is_truncated and (segment.end is None or segment.end > times.end):
            raise MediaError(f"{container.location}: truncated: it ends at {float(times.end):.2f} s")
        wanted = FrameRange(segment, self._track.fps).indices(len(times.starts), times.start_of)
        if not wanted:
            return None
        first_pts = index.pts[index.display_order[wanted[0]]]
        keyframe = index.keyframes[max(0, bisect_right(index.keyframes, first_pts, key=index.pts.__getitem__) - 1)]
        first = bisect_right(index.display_order, index.pts[keyframe] - 1, key=index.pts.__getitem__)
        if first >= wanted.stop:
            return None
        pts, count, stop = [], 0, wanted.stop
        for packet in range(keyframe, len(index.pts)):
            if index.pts[packet] < index.pts[keyframe]:  # a leading frame of an open GOP needs the previous GOP
                continue
            pts.append(index.pts[packet])
            if packet in self._rank:
                count, stop = count + 1, max(stop, self._rank[packet] + 1)
            if count == stop - first:
                break
        else:
            raise _timestamp_error(self._track)
        start, end = times.starts[first], times.start_of(stop)
        widened = max(Fraction(0), times.starts[wanted[0]] - start), end - times.start_of(wanted.stop)
        packets = dict(zip(pts, _derive_dts(pts), strict=True))
        return CopyRange(packets, index.pts[index.display_order[first]], count, start, end, widened)


def _timestamp_error(track: VideoFileTrack) -> MediaError:
    return MediaError(f"{track.container.location}: copying needs reliable timestamps, which it lacks; {REENCODE_HINT}")


def _decodes_in_order(track: VideoFileTrack) -> bool:
    """Return whether the first frames have ascending times. If so, packets in display order are no fault."""
    with track.reopen() as reopened:
        for _ in islice(decode_track(reopened), CHECKED_FRAMES):
            pass
        return not reopened.clock.is_unreliable


def _derive_dts(pts: list[int]) -> list[int]:
    """Return ascending decoding times, none after its presentation time. Matroska does not store any."""
    ascending = sorted(pts)
    delay = max(earliest - own for earliest, own in zip(ascending, pts, strict=True))
    return [ticks - delay for ticks in ascending]


class Remuxer:
    """Writes the packets of one range to a file, in which its first frame is at 0 s. See `choose_suffix`."""

    def __init__(
        self, path: Path, suffix: str, span: CopyRange, video: VideoFileTrack, audio: AudioFileTrack | None
    ) -> None:
        self._path = path
        self._span = span
        self._source = video.container
        self._pixel_aspect = get_pixel_aspect(video) if needs_display_size(video, suffix) else None
        self._container = open_output(path, suffix)
        self._streams = add_streams(self._container, suffix, video, audio)
        self._last_pts = max(span.packets)
        self.missing_packets = len(span.packets)
        self.has_audio = False

    def add_video(self, packet: Packet[Any]) -> None:
        """Write a packet if it belongs to the range."""
        if packet.pts is None or (dts := self._span.packets.get(packet.pts)) is None:
            return
        pts, duration = packet.pts - self._span.first_pts, packet.duration
        if packet.pts == self._last_pts:
            duration = round((self._span.end_seconds - self._span.start_seconds) / packet.time_base) - pts
        self._write("video", packet, pts, dts - self._span.first_pts, duration if duration and duration > 0 else 1)
        self.missing_packets -= 1

    def add_audio(self, packet: Packet[Any]) -> None:
        """Write a packet if it overlaps the range, or is the one before, which the decoder needs."""
        if packet.pts is None:
            return
        start = self._source.to_seconds(packet.stream, packet.pts)
        length = (packet.duration or 0) * packet.time_base
        if self._span.start_seconds <= start + 2 * length and start < self._span.end_seconds:
            pts = round((start - self._span.start_seconds) / packet.time_base)
            self._write("audio", packet, pts, pts, packet.duration or 0)
            self.has_audio = True

    def finish(self) -> None:
        """Complete the file after the last packet."""
        self.close()
        if self._pixel_aspect is not None:
            write_display_size(self._path, self._pixel_aspect)

    def close(self) -> None:
        self._container.close()

    def _write(self, kind: str, packet: Packet[Any], pts: int, dts: int, duration: int) -> None:
        copy = Packet(bytes(packet))  # overlapping ranges share the original
        copy.stream, copy.time_base, copy.is_keyframe = self._streams[kind], packet.time_base, packet.is_keyframe
        copy.pts, copy.dts, copy.duration = pts, dts, duration
        for side_data in packet.iter_sidedata():  # such as WebM's alpha channel
            copy.set_sidedata(side_data)
        self._container.mux(copy)
