"""Read one frame of a video, for thumbnails."""

from __future__ import annotations

from fractions import Fraction

from . import RGB, iter_samples, open_source
from .source import PLAYBACK_READ_OPTIONS
from .timeline.segments import Segment


def read_frame_at(location: str, seconds: float) -> RGB:
    """Return the frame that is displayed at a time. Raises MediaError if there is none."""
    time = Fraction(max(0.0, seconds)).limit_denominator(1000)
    with open_source(location, fps=25, segment=Segment(time)) as source:
        for frame in iter_samples(source, source.frame_track(PLAYBACK_READ_OPTIONS)):
            rgb = frame.rgb
            if frame.end_seconds > time:
                break
    return rgb
