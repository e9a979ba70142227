"""Gives each decoded frame its start time, from timestamps that may be missing, reordered or damaged."""

import weakref
from fractions import Fraction
from typing import TYPE_CHECKING

from ...errors import MediaError
from ..containers.container import MP4, Container
from ..containers.file_track import MAX_MISSING_SECONDS
from ..timeline.live_clocks import LiveVideoClock
from ..timeline.tick_ranges import Ticks, ticks_to_seconds
from ..timeline.timestamps import MAX_GAP_SECONDS, PresentationClock
from .decoding_times import DecodingTimes
from .video_metadata import FORMATS_WITHOUT_DECLARED_END, RAW_FORMATS, VideoTrackMetadata

if TYPE_CHECKING:
    from av.packet import Packet
    from av.stream import Stream
    from av.video.frame import VideoFrame


class FrameTiming:
    """The times of one pass over a track. It must see every packet, and then every frame in display order.

    A timestamp is in the stream's time base. A start is in ticks of 1 / `timescale` seconds, counted from 0 s.

    Attributes:
        corrects_times: False after a seek in a stream whose PTS are known to be real.
    """

    def __init__(self, track: VideoTrackMetadata) -> None:
        container = track.container
        self._track: VideoTrackMetadata = weakref.proxy(track)  # a cycle would keep the decoder in memory
        self.seconds_per_timestamp = track.time_base or 1 / track.fps
        correct_live_time = LiveVideoClock(track.fps, container.live_faults).correct if container.is_live else None
        self.clock = PresentationClock(self.seconds_per_timestamp, track.start_ticks, track.fps, correct_live_time)
        self.timescale = self.clock.timescale
        has_b_frames = bool(track.stream.codec_context.has_b_frames)
        self.decoding_times = DecodingTimes(container.format, track.codec, has_b_frames=has_b_frames)
        self.corrects_times = True
        self._start: Ticks | None = None  # of the latest frame
        self._duration: int | None = None  # of the latest frame, as declared in the stream's time base
        self._last_packet: tuple[int, int | None] = 0, None  # the duration and the DTS of the latest displayed packet
        self._repeated_until = Fraction(0)  # the end of the latest repeat packet, in seconds
        self._corrected: int | None = None  # the latest frame's timestamp according to `decoding_times`
        self._max_jump = MAX_GAP_SECONDS // self.seconds_per_timestamp
        self._last_timestamp: int | None = None  # the latest plausible one
        self._time_jump: MediaError | None = None  # if the latest frame's timestamp was ignored as implausible

    def add_packet(self, packet: Packet[Stream]) -> int | None:
        """Record a packet, and return the timestamp that its frame should have. None if it is hidden, or has none."""
        pts, dts = packet.pts, packet.dts
        if self.corrects_times:
            self.decoding_times.add_packet(pts, dts)
        if packet.is_discard:
            return None
        self._last_packet = packet.duration or 0, dts
        return dts if self.decoding_times.uses_dts or pts is None else pts

    def add_repeat(self, packet: Packet[Stream]) -> None:
        """Record an empty packet, which extends the previous frame."""
        start = packet.dts if packet.pts is None else packet.pts
        self._repeated_until = max(self._repeated_until, self._track.to_seconds((start or 0) + (packet.duration or 0)))

    def take_timestamp(self, decoded: VideoFrame) -> int | None:
        """Return the timestamp of the decoder's next frame. Then call `advance`, unless the frame is dropped."""
        pts, dts = decoded.pts, decoded.dts
        self._corrected = self.decoding_times.take_time(pts, dts)
        if self._corrected is not None:
            return self._corrected
        return dts if pts is None else pts

    def advance(
        self, decoded: VideoFrame, timestamp: int | None, *, num_failed_packets: int
    ) -> tuple[Ticks, int | None]:
        """Return the frame's start, and its timestamp unless that is implausible."""
        pts, dts = decoded.pts, decoded.dts
        num_lost = 0
        if timestamp is None:  # in a raw stream, each failed packet stands for one frame
            num_lost = num_failed_packets
        elif self._is_implausible(timestamp):
            pts = dts = timestamp = None
        self._start = self.clock.advance(pts, dts, lambda: self._expect_start(num_lost), known=self._corrected)
        self._duration = decoded.duration
        return self._start, timestamp

    @property
    def declared_end(self) -> Fraction | None:
        """The end of the latest frame in seconds, according to its own duration. None before the first frame."""
        if self._start is None:
            return None
        return ticks_to_seconds(self._start, self.timescale) + self._to_duration(self._duration)

    def find_last_end(self, *, with_repeats: bool) -> Fraction:
        """Return when the latest frame ends in seconds, given that no frame follows it."""
        assert self._start is not None
        track = self._track
        packet_duration, dts = self._last_packet
        # MP4 stores durations in decoding order, so use the last packet's.
        duration = packet_duration if track.container.format == MP4 else self._duration
        start = ticks_to_seconds(self._start, self.timescale)
        end = track.find_last_frame_end(start, start + self._to_duration(track.restore_duration(duration, dts)))
        return max(end, self._repeated_until) if with_repeats else end

    def finish(self) -> None:
        """Raise MediaError if the last frame's timestamp was implausible, unless the video is salvaged."""
        if self._time_jump is not None:
            self._track.raise_unless_salvaging(self._time_jump)
            self._report_time_jump()

    def find_duration_error(self, start: Fraction, end: Fraction) -> MediaError | None:
        """Return the error for a frame that lasts over an hour, unless the declared duration confirms its end.

        Sampling at a fixed rate would otherwise repeat the frame thousands of times.
        """
        track = self._track
        declared = None if track.container.format in FORMATS_WITHOUT_DECLARED_END else track.end_seconds
        if declared is not None and end <= declared + MAX_MISSING_SECONDS:
            return None
        return MediaError(
            f"{track.container.location}: according to its timestamps, one frame lasts from {float(start):.2f} s "
            f"to {float(end):.2f} s",
            hints=["is the file damaged?"],
        )

    def _expect_start(self, num_lost: int) -> Fraction:
        end = self.declared_end
        return Fraction(0) if end is None else end + num_lost / self._track.fps

    def _is_implausible(self, timestamp: int) -> bool:
        """Return whether to ignore a timestamp that jumps by over an hour. Two in a row are an error."""
        jump = 0 if self._last_timestamp is None else timestamp - self._last_timestamp
        if jump > self._max_jump and self._start is not None and not self._track.container.is_live:
            start = ticks_to_seconds(self._start, self.timescale)
            error = self.find_duration_error(start, start + jump * self._track.time_base)
            if error is not None:
                if self._time_jump is not None:
                    self._track.raise_unless_salvaging(self._time_jump)
                self._time_jump = self._time_jump or error
                return True
        if self._time_jump is not None:
            self._report_time_jump()
        self._last_timestamp = timestamp
        return False

    def _report_time_jump(self) -> None:
        warnings = self._track.container.warnings
        warnings.add("some timestamps of the video are damaged, so its frames follow without a gap")
        self._time_jump = None

    def _to_duration(self, declared: int | None) -> Fraction:
        """Return a frame's duration in seconds: as declared, else from the frame rate."""
        track = self._track
        seconds = (declared or 0) * track.time_base
        if is_placeholder_duration(track.container, declared):
            return 1 / track.fps
        if track.fields is not None:  # the declared duration may cover only one of the frame's two fields
            return max(seconds, 1 / track.fps)
        return seconds or 1 / track.fps


def is_placeholder_duration(container: Container, ticks: int | None) -> bool:
    """In a raw stream without a frame rate, FFmpeg gives one tick to the frames after those that it has probed."""
    return ticks == 1 and container.format in RAW_FORMATS
