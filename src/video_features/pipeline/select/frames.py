"""Selects the frames of a video that a feature needs: all of them, at a rate, or a number of them."""

from __future__ import annotations

import math
import sys
from collections.abc import Callable, Iterator, Sequence
from fractions import Fraction
from functools import cached_property
from itertools import islice

from ...errors import MediaError, counted
from ...media import Frame, FrameTrack, Wants
from ...media.timestamps import Faults, GapFinder, Shown
from ...settings import ClipSettings, FrameSettings, PictureSettings
from ...timeline.rates import ConstantRate, as_fraction, rate_for_total
from ...timeline.segments import Segment, in_seconds
from .base import Sampler

SPARSE_RATIO = 2  # source frames per selected frame, from which on the other frames are not decoded


class FrameSampler(Sampler):
    """Selects frames: all, at a constant rate, or a given number. Of a picture file, its picture. See `Sampler`.

    shown: returns when the video shows frames, and may read all of it; called for extraction_total only. Without it,
        the header is relied on
    origin: the time of a tick of `extraction_fps`, in seconds
    limit: the number of frames after which no more are selected
    """

    track: FrameTrack

    def __init__(
        self,
        settings: PictureSettings,
        track: FrameTrack,
        segment: Segment | None = None,
        shown: Callable[[], Shown] | None = None,
        origin: Fraction = Fraction(0),
        limit: int = sys.maxsize,
    ) -> None:
        super().__init__(segment)
        self.track = track
        # Between these times, in seconds, every frame is selected. A start of 0 includes frames slightly before it.
        self._since = self.segment.start or -math.inf
        self._until = math.inf if self.segment.end is None else self.segment.end
        self.can_pad_windows = isinstance(settings, ClipSettings)
        self._total = settings.extraction_total if isinstance(settings, FrameSettings) else None
        rate = settings.extraction_fps
        self._own_fps = None if rate is None or track.is_picture else as_fraction(rate)
        self._shown = shown
        self._origin = origin
        self._limit = limit
        self._gaps = settings.gaps
        self._gap_finder = self._new_gap_finder()
        self._gaps_found = Faults("gap")

    @property
    def fps(self) -> Fraction:  # type: ignore[override]
        return self.track.fps if self._rate is None else self._rate.fps

    @property
    def rate_hint(self) -> str:  # type: ignore[override]
        if self._total is not None:
            return "a higher extraction_total takes more frames"
        if self._gaps_found.count and self._gaps == "skip":
            lost = in_seconds(self._gaps_found.total)
            return f"{lost} in gaps of the timestamps are left out; gaps=hold repeats the frame before a gap"
        return "" if self._own_fps in (None, self.track.fps) else "a higher extraction_fps takes more frames"

    @property
    def is_sparse(self) -> bool:
        """True if the sampler selects so few frames that it may be faster not to decode the others."""
        return self._rate is not None and self._rate.fps * SPARSE_RATIO <= self.track.fps

    @cached_property
    def _rate(self) -> ConstantRate | None:
        """The rate at which frames are selected; None if every frame is. With extraction_total, the file is read."""
        if self._own_fps is not None:
            return ConstantRate(self._own_fps, self._origin)
        return None if self._total is None else self._rate_for(self._total)

    @cached_property
    def _ticks(self) -> range:
        """The ticks of the rate that lie in the segment."""
        assert self._rate is not None
        return self.segment.cut(range(-sys.maxsize, sys.maxsize), self._rate.fps, self._rate.origin)

    def _rate_for(self, total: int) -> ConstantRate:
        """Return the rate that spreads `total` frames evenly over the time in which the video shows frames."""
        track = self.track
        count = track.frame_count()
        if (shown := self._shown_or_none()) is not None:
            within = [self.segment.overlap(*stretch) for stretch in self._stretches(shown)]
            seconds = sum((end - start for start, end in within), Fraction(0))
            if seconds and (len(within) > 1 or not shown.agrees(count, track.fps, total)):
                return ConstantRate(total / seconds, next(start for start, end in within if start < end))
        # By the header the segment may hold no frames (share 0). The header may be wrong, so decode and see.
        share = self.segment.share(track.start_seconds, _end_seconds(track, count)) or 1
        return ConstantRate(rate_for_total(total, track.fps, count * share), self.segment.start)

    def _shown_or_none(self) -> Shown | None:
        try:
            return None if self._shown is None else self._shown()
        except MediaError:  # extraction meets the same error, and reports it
            return None

    def _stretches(self, shown: Shown) -> list[tuple[Fraction, Fraction]]:
        gap_finder = self._new_gap_finder()
        if gap_finder is None or self._gaps == "hold":
            return [(shown.starts[0], shown.end)]
        return shown.stretches(gap_finder)

    def _new_gap_finder(self) -> GapFinder | None:
        """Return None if no frames can be missing. Only some files leave that open, and tell it in `has_gap`."""
        has_gap = getattr(self.track, "has_gap", None)
        return None if has_gap is None else GapFinder(self.track.fps, has_gap)

    def wants(self, seconds: Fraction, end_seconds: Fraction) -> bool:
        """Return True if a frame shown from `seconds` to `end_seconds` may be selected.

        The span may also cover several consecutive frames. False then means that none of these frames is selected, so
        that the decoder can skip all of them.
        """
        rate = self._rate
        if rate is None:
            return True
        ticks = rate.all_ticks(seconds, end_seconds)
        return len(self.segment.cut(ticks, rate.fps, rate.origin)) > 0

    def take(self, sample: Frame) -> Iterator[Frame]:
        """Yield the frame once for each tick that selects the frame, at the time of the tick; without a rate, once."""
        yield from islice(self._selected(sample), self._limit - self.taken)
        self.has_enough |= self.taken == self._limit

    def _selected(self, sample: Frame) -> Iterator[Frame]:
        end = sample.end_seconds if self._gap_finder is None else self._end_of(sample, self._gap_finder)
        if (rate := self._rate) is None:
            self.has_enough = sample.end_seconds >= self._until
            if self._since <= sample.seconds < self._until:
                self.taken += 1
                yield sample
            return
        ticks, within, origin = rate.ticks(sample.seconds, end), self._ticks, rate.origin
        if end < sample.end_seconds and self._total is not None:  # the gap gets no frames
            rate.origin += sample.end_seconds - end
            del self._ticks
        self.has_enough = ticks.stop >= within.stop
        # Lazily, as a picture may be shown for an hour at a high rate.
        for tick in range(max(ticks.start, within.start), min(ticks.stop, within.stop)):
            if self.taken == self._total:
                return
            self.taken += 1
            yield sample.shown(origin + tick / rate.fps, origin + (tick + 1) / rate.fps)

    def held(self, last: Frame) -> Frame | None:
        """Return the last frame again, for a tick before its end that would select a later one; None without such."""
        if (rate := self._rate) is None:
            return None
        end = rate.origin + math.ceil((last.end_seconds - rate.origin) * rate.fps) / rate.fps
        return last.shown(last.end_seconds, end) if end > last.end_seconds else None

    def expected(self) -> int:
        return min(self._expected_without_limit(), self._limit)

    def _expected_without_limit(self) -> int:
        track = self.track
        if self._total is not None:  # decides without reading the file
            return self._total if self.segment.share(track.start_seconds, _end_seconds(track)) else 0
        rate = self._rate
        if rate is None:
            count = track.frame_count()
            if track.has_constant_rate:
                return len(self.segment.cut(range(count), track.fps, track.start_seconds))
            return round(count * self.segment.share(track.start_seconds, _end_seconds(track, count)))
        ticks = rate.all_ticks(track.start_seconds, _end_seconds(track))
        return len(self.segment.cut(ticks, rate.fps, rate.origin))

    @property
    def is_exact(self) -> bool:
        is_of_all = self._own_fps is None and self.segment == Segment()
        return self.track.is_length_stated and (is_of_all or self._total is not None or self.track.has_constant_rate)

    def describe(self, taken: int) -> str:
        return counted(taken, "frame") + ("" if self.fps == self.track.fps else f" at {float(self.fps):g} fps")

    def warnings(self) -> Iterator[str]:
        if not self._gaps_found.count:
            return
        repair = "no rows are made for it (with gaps=hold, the frame before it is repeated)"
        if self._rate is None:
            repair = "the rows go on after it"
        elif self._gaps == "hold":
            repair = "the frame before it is repeated"
        yield self._gaps_found.describe("video", repair)

    def _end_of(self, frame: Frame, gap_finder: GapFinder) -> Fraction:
        """Return until when a frame is repeated, in seconds.

        Raises MediaError if a gap follows it and gaps=fail.
        """
        end = gap_finder.end_of(frame.seconds, frame.end_seconds)
        if end == frame.end_seconds:
            return end
        if self._gaps == "fail":
            raise MediaError(
                f"the video timestamps jump from {in_seconds(frame.seconds)} to {in_seconds(frame.end_seconds)}; "
                "gaps=skip makes no rows for such a gap, and gaps=hold repeats the frame before it"
            )
        self._gaps_found.add(frame.seconds, frame.end_seconds - frame.seconds)
        return frame.end_seconds if self._gaps == "hold" else end


def wants_of(samplers: Sequence[Sampler]) -> Wants | None:
    """Return a function that tells the decoder which frames any of the samplers may select.

    None means that every frame is to be decoded: one of the samplers is not sparse, or none of them selects frames.
    """
    frame_samplers: list[FrameSampler] = [sampler for sampler in samplers if isinstance(sampler, FrameSampler)]
    try:
        if not frame_samplers or not all(sampler.is_sparse for sampler in frame_samplers):
            return None
    except MediaError:  # the frames cannot be counted: decoding fails, too, and tells this feature and not the others
        return None
    return lambda seconds, end_seconds: any(sampler.wants(seconds, end_seconds) for sampler in frame_samplers)


def _end_seconds(track: FrameTrack, count: int | None = None) -> Fraction:
    """Return the end of a track in seconds. count: the number of frames, if known, as counting may take long"""
    if track.end_seconds is not None:
        return track.end_seconds
    return track.start_seconds + (track.frame_count() if count is None else count) / track.fps
