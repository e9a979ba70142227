"""Finds and reports the frames that a decoding pass loses, and applies the limits of `media/losses.py`."""

import weakref
from fractions import Fraction
from typing import TYPE_CHECKING

from ...errors import MediaError
from ...messages import Hint
from ..checks.skipped_bytes import PAUSE_RATIO, SkippedBytes
from ..containers.ffmpeg_calls import decoding_error
from ..losses import MAX_LOSS_SECONDS, MAX_LOST_SHARE, SKIPPED_BYTES, Loss, LostRange
from ..source import Frame
from ..timeline.timestamps import FRAME_COUNT_TOLERANCE
from .lost_frames import LostFrameFinder
from .video_metadata import MAX_HIDDEN_PACKET_SHARE, VideoTrackMetadata

if TYPE_CHECKING:
    from av.video.frame import VideoFrame

KEEP_HINT = Hint("{damaged} skips what cannot be decoded", damaged="keep")
# Each packet of these codecs has a frame. Their decoders need not report an error if they drop it.
SILENTLY_DROPPING_CODECS = {"h264", "hevc", "mpeg1video", "mpeg2video"}


class VideoLosses:
    """The losses of one pass over a track. Times are in seconds, and timestamps in the stream's time base.

    The limits apply from the first error or skipped bytes on. What a decoder drops silently is only reported.

    Attributes:
        total: The sum of the losses to which the limits apply.
        num_failed_packets: Since the latest decoded frame.
        finder: Must get the timestamp of each packet.
    """

    def __init__(self, track: VideoTrackMetadata, seconds_per_timestamp: Fraction) -> None:
        self.total = Fraction(0)
        self.num_failed_packets = 0
        drops_silently = track.codec in SILENTLY_DROPPING_CODECS and not track.container.is_live
        self.finder = LostFrameFinder(float(1 / track.fps / seconds_per_timestamp), drops_silently=drops_silently)
        self._failed_from: Fraction | None = None  # how far decoding had come when the latest packet failed
        self._track: VideoTrackMetadata = weakref.proxy(track)  # a cycle would keep the decoder in memory
        self._error: Exception | None = None  # the first
        self._repeats_frames = False  # whether samplers count the lost frames of a short hole
        self._unmeasured_at: Fraction | None = None  # when a packet failed, until a loss is found
        self._by_end_ticks: dict[int, LostRange] = {}  # the ranges that `_shorten` may change

    def apply_limits(self, error: Exception) -> None:
        self._error = self._error or error
        self._repeats_frames = True

    def note_skipped_bytes(self, skipped: SkippedBytes) -> None:
        """Apply the limits unless a transport stream has only restarted its packet counters."""
        self.finder.note_skipped_bytes(skipped.before.ticks, skipped.after.ticks)
        seconds = (skipped.after.ticks - skipped.before.ticks) * self._track.time_base
        if self._track.container.format != "mpegts" or seconds * self._track.fps > PAUSE_RATIO:
            self._error = self._error or ValueError(SKIPPED_BYTES)
            self._repeats_frames |= not self._track.options.as_stored  # OpenCV continues with the next frame

    def note_failed_packet(self) -> None:
        self.finder.note_error()
        self.num_failed_packets += 1
        self._failed_from = self._track.decoded_until

    def add_frame(
        self, decoded: VideoFrame, timestamp: int | None, previous: Frame | None, *, is_keyframe: bool
    ) -> None:
        """Report any frames that are lost between the previous frame and the frame that was just decoded."""
        track = self._track
        num_failed = self.num_failed_packets
        self.num_failed_packets = 0
        hole = None
        shortened = None if timestamp is None else self.finder.take_late_frame(timestamp)
        if shortened is not None:
            end_ticks, remaining_ticks = shortened
            self._shorten(end_ticks, remaining_ticks * track.time_base)
        elif timestamp is not None:
            has_fields = track.is_interlaced
            hole = self.finder.add_frame(timestamp, decoded.dts, is_keyframe=is_keyframe, has_fields=has_fields)
        if previous is None or not (hole or num_failed):
            return
        end = previous.end_seconds
        if num_failed and self._error is not None:
            previous.precedes_error = not track.stream.codec_context.codec.intra_only
        if timestamp is None:
            assert self._failed_from is not None
            self.add(self._failed_from, end, before=previous)
        elif hole:
            start = max(previous.seconds, end - hole.ticks * track.time_base)
            self.add(start, end, end_ticks=timestamp, is_one_frame=hole.is_one_frame, before=previous)
        elif self._unmeasured_at is None:  # the lost frame is displayed later, if at all
            self._unmeasured_at = end

    def add(
        self,
        start: Fraction,
        end: Fraction,
        *,
        end_ticks: int | None = None,
        is_one_frame: bool = False,
        before: Frame | None = None,
    ) -> None:
        """Report a range without frames, and mark the frame `before` it. Raises MediaError if too much is lost."""
        track = self._track
        self._unmeasured_at = None
        lost = LostRange(track.kind, start, end)
        track.container.warnings.lost_ranges.add(lost)
        if self._error is None:
            if end_ticks is not None:
                self._by_end_ticks[end_ticks] = lost
            return
        self.raise_if_strict(start)
        is_gap = end - start > MAX_LOSS_SECONDS and not is_one_frame
        if is_gap:
            error = decoding_error(track.container.location, start, self._error, until=end)
            track.raise_unless_salvaging(error)
        if before is not None and (is_gap or self._repeats_frames):
            before.loss = Loss(start, is_gap)
        self.total += end - start
        if track.end_seconds is not None:  # a time range may end before the video does
            self.check_share(end)

    def _shorten(self, end_ticks: int, length: Fraction) -> None:
        """Shorten or remove the range that ends at this timestamp, because one of its frames was only late."""
        lost = self._by_end_ticks.pop(end_ticks, None)
        if lost is None:
            return
        self._track.container.warnings.lost_ranges.discard(lost)
        if length:
            self.add(lost.end - length, lost.end, end_ticks=end_ticks)

    def report_unexplained(self, packets: int, frames: int) -> None:
        """Warn if more packets have produced no frame than the reported ranges account for."""
        track = self._track
        ranges = track.container.warnings.list_lost_ranges(track.kind)
        explained = sum(lost.end - lost.start for lost in ranges) * track.fps
        has_frame_per_packet = track.codec in SILENTLY_DROPPING_CODECS
        tolerance = FRAME_COUNT_TOLERANCE + (0 if has_frame_per_packet else MAX_HIDDEN_PACKET_SHARE * packets)
        if ranges and packets - frames > explained + tolerance:
            track.warn_about_loss(f"in all, {packets - frames} of {packets} video packets produced no frame")

    def report_unmeasured(self) -> None:
        """Warn about a failed packet that has cost no frame of its own, as when it held only a reference frame."""
        if self._unmeasured_at is not None:
            self._track.warn_about_loss(
                f"a packet of the video near {float(self._unmeasured_at):.2f} s cannot be decoded and is skipped"
            )
            self._unmeasured_at = None

    def check_share(self, decoded_until: Fraction) -> None:
        """Raise MediaError if too large a share of the video is lost."""
        if not self.total:
            return
        track = self._track
        length = max(decoded_until, track.end_seconds or 0) - track.start_seconds
        if self.total > MAX_LOST_SHARE * length:
            cause = f"{float(self.total):.2f} s of the {float(length):.2f} s of video cannot be decoded"
            error = MediaError(f"{track.container.location}: {cause}", hints=["is the file damaged?"])
            track.raise_unless_salvaging(error)

    def raise_if_strict(self, seconds: Fraction) -> None:
        """With damaged="fail", raise MediaError for a loss at this time."""
        if self._track.options.damaged == "fail":
            assert self._error is not None
            raise MediaError(decoding_error(self._track.container.location, seconds, self._error), hints=[KEEP_HINT])
