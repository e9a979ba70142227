"""Keeps, drops or fails on frames that the decoder marks as corrupt (ffmpeg's `corrupt decoded frame`).

With several decoder threads, FFmpeg's error concealment is not deterministic, because the result depends on how far the
other threads have got. So from the first damaged or lost frame on, the video is decoded again with a single thread.
"""

from collections.abc import Generator, Iterator
from fractions import Fraction
from itertools import islice

from ...errors import MediaError, pluralize
from ...messages import Hint, Setting
from ..seeking.seek import decode_after
from ..source import Frame
from ..timeline.segments import Segment, format_seconds
from ..video.nvdec import GpuDecodeError
from ..video.video_track import VideoFileTrack

# A truncated recording ends in a partial frame. Because of B-frame reordering, up to this many intact frames can be
# displayed after the partial frame.
MAX_REORDERED_FRAMES = 16
DROP_HINT = Hint("{damaged} skips the damaged frames", damaged="drop")


class DamagedFrameHandler:
    """Applies a track's `damaged` option within a segment, and falls back to the CPU if the GPU decoder fails."""

    def __init__(self, track: VideoFileTrack, segment: Segment | None) -> None:
        self._track = track
        self._segment = segment or Segment()
        self._policy = track.options.damaged
        self._fallback: Generator[Frame | MediaError] | None = None  # the single-threaded pass
        self._follows_error = False  # whether a failed packet has started that pass, which then reports the losses
        self._count = 0  # damaged frames in the segment
        self._first_seconds = Fraction(0)  # the start of the first damaged frame
        self._held: Frame | None = None  # the last intact frame, whose duration is extended to cover dropped frames
        self._has_ended = False
        self._decoded_until = Fraction(0)

    def push(self, sample: Frame | MediaError) -> Iterator[Frame | MediaError]:
        """Add the next frame, or the error that ends the track, and yield the frames to use.

        Once the single-threaded fallback pass has started, its frames replace the frames that are pushed.
        """
        if self._fallback is None:
            self._start_fallback_if_needed(sample)
        if self._fallback is None:
            yield from self._apply_policy(sample)
            return
        if isinstance(sample, Frame):
            sample.is_decoded_again = self._follows_error
        # Take one frame per call, to keep pace with the other tracks. For a remote file, take all frames at once: both
        # passes share one file position, so their reads must not alternate.
        limit = 1 if self._track.container.is_local else None
        for replacement in islice(self._fallback, limit):
            yield from self._apply_policy(replacement)

    def _start_fallback_if_needed(self, sample: Frame | MediaError) -> None:
        """Start decoding on a single CPU thread after a GPU failure or at a damaged frame."""
        if isinstance(sample, GpuDecodeError):
            self._track.container.warnings.add(str(sample))
            self._fallback = _decode_single_threaded(self._track, self._decoded_until)
        elif isinstance(sample, Frame):
            self._decoded_until = sample.end_seconds
            if self._track.container.is_live:  # a live stream cannot be read again
                return
            if sample.precedes_error:
                self._fallback = _decode_single_threaded(self._track, sample.seconds, may_seek=True)
                self._follows_error = True
            elif sample.is_damaged:
                may_be_partial_last_frame = self._count == 0 and self._is_near_end(sample.seconds)
                if not may_be_partial_last_frame:
                    self._fallback = _decode_single_threaded(self._track, sample.seconds)

    def finish(self) -> Iterator[Frame | MediaError]:
        """Yield the frames that remain after the last `push`."""
        for sample in self._fallback or ():
            yield from self._apply_policy(sample)
        yield from self._release_held()

    def close(self) -> None:
        """Stop decoding and warn about damaged frames, except in a live stream, where they are reported on arrival."""
        if self._fallback is not None:
            self._fallback.close()
        if self._has_damage and self._policy != "fail" and not self._track.container.is_live:
            summary = f"{pluralize(self._count, 'frame')} of the video {'is' if self._count == 1 else 'are'} damaged"
            replaced = "; the previous frame is used instead" if self._policy == "drop" else ""
            self._track.container.warnings.add(
                f"{summary}, the first at {format_seconds(self._first_seconds)}, probably by packet loss{replaced}. "
                "Frames up to the next keyframe may have artifacts",
                hints=[] if replaced else [DROP_HINT],
            )

    def _apply_policy(self, sample: Frame | MediaError) -> Iterator[Frame | MediaError]:
        """Apply the `damaged` option. With "drop", the last intact frame is extended over damaged frames."""
        if self._has_ended:
            return
        if isinstance(sample, MediaError):
            yield from self._release_held()
            yield sample
            return
        if sample.is_damaged:
            self._count_if_in_segment(sample)
        if self._has_damage and self._policy == "fail":
            self._has_ended = True
            yield MediaError(
                f"{self._track.container.location}: the frame at {format_seconds(self._first_seconds)} is damaged, "
                "probably by packet loss",
                hints=[
                    Hint("{damaged} uses such frames, and {} skips them", Setting("damaged", "drop"), damaged="keep")
                ],
            )
        elif self._policy != "drop":  # pass the frame on as it is
            yield sample
        elif not sample.is_damaged:
            yield from self._release_held()
            self._held = sample  # hold it back, because damaged frames may follow
        elif self._held is not None:
            self._held = _extend_over(self._held, sample)

    def _count_if_in_segment(self, damaged: Frame) -> None:
        """Count a damaged frame if it overlaps the segment that is read. For a live source, also report it at once."""
        start, end = self._segment.overlap(damaged.seconds, damaged.end_seconds)
        if start < end:
            if self._count == 0:
                self._first_seconds = damaged.seconds
            self._count += 1
            if self._track.container.is_live and self._policy != "fail":
                self._track.container.live_faults.report(
                    "a frame is damaged",
                    damaged.seconds,
                    "probably packet loss. Frames up to the next keyframe may have artifacts",
                    hints=[DROP_HINT] if self._policy == "keep" else [],
                )

    def _release_held(self) -> Iterator[Frame]:
        held, self._held = self._held, None
        if held is not None:
            yield held

    @property
    def _has_damage(self) -> bool:
        """True if any frame is damaged, not counting a single partial frame at the end of a truncated recording."""
        return self._count > 1 or (self._count == 1 and not self._is_near_end(self._first_seconds))

    def _is_near_end(self, seconds: Fraction) -> bool:
        """Return whether a frame at this time may be the partial last frame of a truncated recording."""
        end = self._track.end_seconds
        return end is not None and seconds + max(Fraction(1), MAX_REORDERED_FRAMES / self._track.fps) >= end


def _extend_over(held: Frame, damaged: Frame) -> Frame:
    """Return an intact frame that also lasts as long as a damaged frame, and precedes the losses of both."""
    extended = held.retimed(held.seconds, damaged.end_seconds)
    extended.loss = held.loss or damaged.loss
    if held.loss and damaged.loss and damaged.loss.is_gap:
        extended.loss = held.loss._replace(is_gap=True)
    return extended


def _decode_single_threaded(
    track: VideoFileTrack, since: Fraction, *, may_seek: bool = False
) -> Generator[Frame | MediaError]:
    """Decode a track again, and yield the frames that end after `since` seconds."""
    with track.reopen() as reopened:
        reopened.use_one_cpu_thread()
        yield from decode_after(reopened, since, may_seek=may_seek)
