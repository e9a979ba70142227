"""The limits on what a file may lose to damage, and the warnings that say what was lost."""

from collections.abc import Iterable
from fractions import Fraction
from typing import NamedTuple

from ..errors import pluralize
from ..messages import Hint
from .timeline.segments import Segment

MAX_LOSS_SECONDS = Fraction(1)  # in one place; a 4 kB disk sector holds half a second of audio at 64 kbit/s
MAX_LOST_SHARE = 0.25
MAX_LISTED_RANGES = 10
SKIPPED_BYTES = "the container is damaged"  # the cause of a loss that FFmpeg passes over without an error
SALVAGE_HINT = Hint("{salvage} reads what is left", salvage=True)


class LossWarning(str):
    """A warning that a part of the video or audio is missing. It is saved with the features of that track."""

    media_type: str  # "video" or "audio"

    def __new__(cls, text: str, media_type: str) -> LossWarning:
        warning = super().__new__(cls, text)
        warning.media_type = media_type
        return warning

    def __reduce__(self) -> tuple[type[LossWarning], tuple[str, str]]:
        return LossWarning, (str(self), self.media_type)


class Loss(NamedTuple):
    """The lost frames that follow a frame."""

    start: Fraction  # when the first of them would appear, in seconds
    is_gap: bool  # whether the loss is so long that only `salvage` accepts it


class LostRange(NamedTuple):
    """A time range that a track lacks, in seconds."""

    media_type: str
    start: Fraction
    end: Fraction

    def affects(self, segment: Segment) -> bool:
        return not segment.ends_by(self.start) and self.end > segment.start


def merge_lost_ranges(ranges: Iterable[LostRange], segment: Segment) -> dict[str, list[LostRange]]:
    """Return the sorted, disjoint ranges that affect a segment, by media type."""
    by_type: dict[str, list[LostRange]] = {}
    for lost in sorted(ranges):
        if not lost.affects(segment):
            continue
        merged = by_type.setdefault(lost.media_type, [])
        if merged and lost.start <= merged[-1].end:
            merged[-1] = merged[-1]._replace(end=max(merged[-1].end, lost.end))
        else:
            merged.append(lost)
    return by_type


def describe_lost_ranges(ranges: Iterable[LostRange], segment: Segment) -> list[LossWarning]:
    """Return one warning for each media type whose losses affect a segment. Ranges may overlap or repeat."""
    return [_describe(merged, media_type) for media_type, merged in merge_lost_ranges(ranges, segment).items()]


def _describe(ranges: list[LostRange], media_type: str) -> LossWarning:
    places = [f"from {float(lost.start):.2f} s to {float(lost.end):.2f} s" for lost in ranges[:MAX_LISTED_RANGES]]
    if len(ranges) > len(places):
        places.append(f"and in {pluralize(len(ranges) - len(places), 'other place')}")
    total = sum(lost.end - lost.start for lost in ranges)
    text = f"{float(total):.2f} s of the {media_type} cannot be decoded, {', '.join(places)}"
    return LossWarning(text, media_type)
