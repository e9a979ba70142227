"""The time ranges of a video that were extracted, and those that its time steps cover."""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from fractions import Fraction

from ..analysis.search.folder_items import FeatureItem, VideoItem
from ..analysis.search.indexed_output import get_step_times
from ..media.timeline.frame_rates import as_fraction
from ..media.timeline.segments import Segment
from ..results.step_coverage import Seconds, StepCoverage
from ..results.vectors import SEGMENTING_FEATURES

TIME_DECIMALS = 6  # browsers count microseconds, so a time step starts exactly when the player displays its frame
WHOLE_VIDEO = (Segment(),)
DETECTED_SEGMENTS = tuple(SEGMENTING_FEATURES)  # unlike a table, these settings select nothing beforehand


def list_extracted_ranges(video: VideoItem) -> tuple[Segment, ...]:
    """Return the sorted, disjoint time ranges that any of a video's features was asked to read."""
    segments = [segment for item in video.features for segment in list_requested_ranges(item)]
    merged: list[Segment] = []
    for segment in sorted(segments, key=lambda segment: segment.start):
        if not merged or (merged[-1].end is not None and merged[-1].end < segment.start):
            merged.append(segment)
        elif merged[-1].end is not None and not segment.ends_by(merged[-1].end):
            merged[-1] = Segment(merged[-1].start, segment.end)
    return tuple(merged)


def list_requested_ranges(item: FeatureItem) -> Sequence[Segment]:
    """Return the time ranges that one output was asked to read."""
    if item.metadata is None:
        return WHOLE_VIDEO
    source = item.metadata.source
    if source.segments and item.metadata.provenance.settings.get("segments") not in (None, *DETECTED_SEGMENTS):
        return [Segment(as_fraction(max(0, start)), as_fraction(end)) for start, end in source.segments if start < end]
    segment = source.segment or Segment()
    if item.metadata.provenance.settings.get("first_clip") is True:
        return [Segment(segment.start, as_fraction(float(item.output.load().end_seconds.max())))]
    return [segment]


def get_covered_times(item: FeatureItem) -> tuple[Seconds, Seconds]:
    """Return when each time step begins and ceases to be displayed, as in the lanes."""
    starts, ends = get_step_times(item.features)
    if not len(starts):
        return starts, ends
    return starts, StepCoverage(starts, ends, item.video.fps).ends


def select_overlapping(ranges: Sequence[Segment], start: Fraction, end: Fraction) -> Iterator[Segment]:
    """Yield those of the sorted, disjoint `ranges` that overlap the time from `start` to `end`."""
    first = bisect_left(ranges, True, key=lambda segment: not segment.ends_by(start))
    for segment in ranges[first:]:
        if segment.clamp_start(start) >= end:
            return
        yield segment


def overlaps(ranges: Sequence[Segment], start: Fraction, end: Fraction) -> bool:
    return any(select_overlapping(ranges, start, end))
