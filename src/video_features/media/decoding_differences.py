"""Finds out whether other decoding settings would give a model other frames or other audio from a source."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import closing

import numpy as np

from ..errors import MediaError, NotApplicableError
from .source import MediaSource, ReadOptions, iter_samples


def decodes_differently(
    source: MediaSource, first: ReadOptions, second: ReadOptions, media_types: Collection[str]
) -> bool:
    """Return whether two sets of options give different frames or mono audio. If in doubt, return True.

    Args:
        media_types: What the model takes: "video", "audio" or both.
    """
    try:
        if "video" in media_types:
            frames = []
            for options in (first, second):
                with closing(iter_samples(source, source.frame_track(options))) as samples:
                    frames.append(next(samples).rgb)
            if not np.array_equal(*frames):
                return True
        if "audio" in media_types and first.channels != second.channels:
            return (source.sound_track(first).describe().channels or 0) > 2
    except NotApplicableError:
        return False
    except MediaError:
        return True
    return False
