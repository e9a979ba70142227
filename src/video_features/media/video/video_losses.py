"""Reports the frames that a decoding pass loses, and applies the limits of `media/losses.py`."""

from __future__ import annotations

import weakref
from fractions import Fraction

from ...errors import MediaError
from ...messages import Hint
from ..checks.skipped_bytes import PAUSE_RATIO, SkippedBytes
from ..containers.container import get_time_base
from ..containers.ffmpeg_calls import decoding_error
from ..losses import MAX_LOSS_SECONDS, MAX_LOST_SHARE, SKIPPED_BYTES, Loss, LostRange
from ..source import Frame
from ..timeline.timestamps import FRAME_COUNT_TOLERANCE
from .video_metadata import MAX_HIDDEN_PACKET_SHARE, VideoTrackMetadata

KEEP_HINT = Hint("{damaged} skips what cannot be decoded", damaged="keep")


class VideoLosses:
    """The losses of one pass over a track. Times are in seconds.

    The limits apply from the first error or skipped bytes on. What a decoder drops silently is only reported.

    Attributes:
        total: The sum of the losses to which the limits apply.
    """

    def __init__(self, track: VideoTrackMetadata) -> None:
        self.total = Fraction(0)
        self._track: VideoTrackMetadata = weakref.proxy(track)  # a cycle would keep the decoder in memory
        self._error: Exception | None = None  # the first
        self._unmeasured_at: Fraction | None = None  # when a packet failed, until a loss is found
        self._by_end_ticks: dict[int, LostRange] = {}  # the ranges that `shorten` may change

    @property
    def has_limits(self) -> bool:
        return self._error is not None

    def apply_limits(self, error: Exception) -> None:
        self._error = self._error or error

    def note_skipped_bytes(self, skipped: SkippedBytes) -> None:
        """Apply the limits unless a transport stream has only restarted its packet counters."""
        seconds = (skipped.after.ticks - skipped.before.ticks) * get_time_base(self._track.stream)
        if self._track.container.format != "mpegts" or seconds * self._track.fps > PAUSE_RATIO:
            self.apply_limits(ValueError(SKIPPED_BYTES))

    def note_unmeasured(self, seconds: Fraction) -> None:
        """Record that a packet near this time has failed, and that no frame is missing yet."""
        if self._unmeasured_at is None:
            self._unmeasured_at = seconds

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
        if before is not None:
            before.loss = Loss(start, is_gap)
        self.total += end - start
        if track.end_seconds is not None:  # a time range may end before the video does
            self.check_share(end)

    def shorten(self, end_ticks: int, length: Fraction) -> None:
        """Shorten or remove the range that ends at this timestamp, because one of its frames was only late."""
        lost = self._by_end_ticks.pop(end_ticks, None)
        if lost is None:
            return
        self._track.container.warnings.lost_ranges.discard(lost)
        if length:
            self.add(lost.end - length, lost.end, end_ticks=end_ticks)

    def report_unexplained(self, packets: int, frames: int, *, has_frame_per_packet: bool) -> None:
        """Warn if more packets have produced no frame than the reported ranges account for."""
        track = self._track
        ranges = track.container.warnings.list_lost_ranges(track.kind)
        explained = sum(lost.end - lost.start for lost in ranges) * track.fps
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
