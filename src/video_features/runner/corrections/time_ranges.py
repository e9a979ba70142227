"""Finds time ranges for which an older release selected other frames than `FrameRange` does."""

import logging
from bisect import bisect_left
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from fractions import Fraction
from functools import lru_cache, partial
from typing import Any

import numpy as np

from ..._utils.logs import log_and_ignore
from ...errors import MediaError
from ...extraction import ExtractorCore
from ...extraction.chunks import pack_frames, unpack_frames
from ...extraction.sampling.visual_sampler import VisualSampler
from ...extraction.stream import Stream, count_embeddings
from ...media import Frame, Identity, MediaSource, ReadOptions, open_source
from ...media.timeline.frame_ranges import UNBOUNDED_TICKS, FrameRange, RangePosition
from ...media.timeline.frame_rates import ConstantRate
from ...media.timeline.segments import Segment, make_segment
from ...media.timeline.timestamps import FrameTimes
from ...outputs.source_metadata import RANGE_RULE_VERSION
from ...results.vectors import SHOTS

log = logging.getLogger(__name__)

FLOAT_ERROR = Fraction(1, 100_000)  # seconds; the tolerance that the legacy rule gave the start of a frame


class _LegacyRange(FrameRange):
    """The legacy rule for the time range of a `Video` or a list entry: select the frames that start inside it."""

    def position(self, start: Fraction, end: Fraction) -> RangePosition:
        if self.segment.start and start < self.segment.start:
            return RangePosition.BEFORE
        return RangePosition.AFTER if self.segment.ends_by(start) else RangePosition.INSIDE

    def select_ticks(self, grid: ConstantRate) -> range:
        return self.segment.select_ticks(range(-UNBOUNDED_TICKS, UNBOUNDED_TICKS), grid.fps, grid.origin)


class _LegacySampledRange(_LegacyRange):
    """The legacy rule with `extraction_fps`: keep every sampled frame, even if it starts outside the time range."""

    def position(self, start: Fraction, end: Fraction) -> RangePosition:
        return RangePosition.INSIDE


class _LegacySegment(_LegacyRange):
    """The legacy rule for `segments`: also select a frame that covers more than half of the segment."""

    def position(self, start: Fraction, end: Fraction) -> RangePosition:
        first, last = self.segment.overlap(start, end)
        if self.segment.end is not None and 2 * (last - first) > self.segment.end - self.segment.start:
            return RangePosition.INSIDE
        return super().position(start + FLOAT_ERROR, end)


def has_legacy_ranges(metadata: Mapping[str, Any]) -> bool:
    """Return True if an output has time ranges whose frames were selected by the legacy rule."""
    source = metadata.get("source", {})
    # The shots of an entire video start exactly on frames, where both rules agree.
    has_table = "segments" in source and metadata.get("settings", {}).get("segments") != SHOTS
    return ("segment" in source or has_table) and "fps" in source and source.get("range_rule") != RANGE_RULE_VERSION


def find_changed_range(source: MediaSource, extractor: ExtractorCore, metadata: Mapping[str, Any]) -> Segment | None:
    """Return the first time range of a legacy output for which this release selects other frames, or None.

    Older releases had other rules for which frames belong to a time range. Each range is sampled twice, with the
    current and the legacy rule, and the frame indices are compared.
    """
    # With the `segments` setting, sampling restarts in each segment. Otherwise there is a single time range.
    has_own_grid = "segments" in metadata["source"]
    segments = [source.segment]
    if has_own_grid:
        segments = [make_segment(start, end) for start, end in metadata["source"]["segments"] if start < end]
    get_times: Callable[[ReadOptions], FrameTimes] = source.read_frame_times
    if not source.identity.is_stills:  # a video file, as opposed to images
        get_times = partial(_read_presentation_times, source.identity)
    with log_and_ignore(MediaError, log, "Cannot compare the ranges"):  # the file may be damaged outside the ranges
        for segment in segments:
            current = extractor.segment_sampler(source, segment, get_times, has_own_grid=has_own_grid)
            legacy = extractor.segment_sampler(source, segment, get_times, has_own_grid=has_own_grid)
            assert isinstance(current, VisualSampler) and isinstance(legacy, VisualSampler)
            rule = _LegacyRange
            if has_own_grid:
                rule = _LegacySegment
            elif legacy.has_rate:
                rule = _LegacySampledRange
            legacy.frame_range = rule(legacy.segment, legacy.track.fps)
            times = get_times(extractor.read_options)
            if _used_frame_indices(extractor, current, times) != _used_frame_indices(extractor, legacy, times):
                return segment
    return None


@lru_cache(maxsize=8)  # a list may have a thousand ranges of one video
def _read_presentation_times(identity: Identity, options: ReadOptions) -> FrameTimes:
    with open_source(identity.address, identity=identity) as source:
        return source.read_frame_times(options)


def _used_frame_indices(extractor: ExtractorCore, sampler: VisualSampler, times: FrameTimes) -> list[int]:
    """Return the indices of the sampled frames that are part of at least one model input."""
    indices = [int(frame.rgb) for frame in _sample_frames(sampler, times)]
    if any(stream.window.repeats_items for stream in extractor.all_streams()):
        return indices
    count_steps = partial(count_embeddings, [_drop_tail(stream) for stream in extractor.streams], sampler)
    # Find how many frames the full clips need. The frames after them are dropped.
    num_used = bisect_left(range(len(indices)), count_steps(len(indices)), key=count_steps)
    windows = [stream.chain()[0].window for stream in extractor.streams]
    return [index for k, index in enumerate(indices[:num_used]) if any(window.holds(k) for window in windows)]


def _drop_tail(stream: Stream) -> Stream:
    """Legacy outputs have no final window of tail="auto". The comparison of settings finds those that need one."""
    if stream.window.tail != "auto":
        return stream
    return stream.changed(window=replace(stream.window, tail="drop", short="drop"))


def _sample_frames(sampler: VisualSampler, times: FrameTimes) -> Iterator[Frame]:
    """Run a sampler over frames that hold their index instead of pixels."""
    first = max(0, bisect_left(times.starts, sampler.segment.start) - 2)  # earlier frames may reach into the range
    for k in range(first, len(times.starts)):
        frame = Frame(times.start_of(k), times.start_of(k + 1), partial(np.asarray, k))
        for selected in sampler.push(pack_frames([frame])):
            yield from unpack_frames(selected)
        if sampler.is_done:
            break
    for selected in sampler.finish():
        yield from unpack_frames(selected)
