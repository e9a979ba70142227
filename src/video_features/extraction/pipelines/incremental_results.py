"""Yields the time steps of a pipeline while its source is still being read.

A live source, such as a generator or a pipe, is read in a thread. If frames arrive fast enough, batches are full.
When no frame is waiting, the incomplete batch runs at once, so that results are not delayed by a slow source:

    frames arrive    0 1 2 3 4 5 . . . . 6 . . . . 7
    batches of 4     [0 1 2 3] [4 5]     [6]       [7]
"""

from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, closing
from typing import Any

from ..._utils.read_ahead import ReadAhead
from ...media import MediaSource
from ...messages import Setting
from ...results import Features
from ...results.vectors import SEGMENTING_FEATURES
from ...settings import FeatureSettings
from .feature_pipeline import FeaturePipeline
from .feeding import iter_feeding

READ_AHEAD_SAMPLES = 8
# If the next frame does not arrive within this time, the incomplete batch runs.
PATIENCE_SECONDS = 0.002


def find_setting_that_needs_length(settings: FeatureSettings, *, needs_middle: bool) -> Setting | None:
    """Return a setting that needs the whole source before the first time step can be computed, or None.

    `needs_middle` means that pooling needs to know the midpoint of each segment.
    """
    shared = settings.shared
    if shared.extraction_total is not None:
        return Setting("extraction_total", shared.extraction_total)
    if shared.steps is not None:
        return Setting("steps", shared.steps)
    if shared.keyframes:
        return Setting("keyframes", shared.keyframes)
    if shared.segments in SEGMENTING_FEATURES:
        return Setting("segments", shared.segments)
    # Pooling the whole video needs the video's length. Finding a segment's middle needs the length too, because the
    # video may end inside the segment.
    if shared.per is not None and (shared.segments is None or needs_middle):
        return Setting("per", shared.per)
    if settings.shared.channels == "loudest":
        return Setting("channels", "loudest")
    return None


def iter_pieces(
    source: MediaSource, create_pipeline: Callable[[], FeaturePipeline], *, is_live: bool
) -> Generator[Features]:
    """Yield consecutive, non-empty parts of a source's features. The source is closed at the end.

    A live source, such as a pipe, is read ahead in a thread.
    """
    reader = ReadAhead[Any](READ_AHEAD_SAMPLES)

    def read_while_needed(samples: Iterator[Any]) -> Iterator[Any]:
        for sample in reader.read(samples):
            yield sample
            if pipeline.is_done:
                return

    with ExitStack() as stack:
        stack.callback(reader.stop, release=lambda: source.__exit__(None, None, None))
        pipeline = create_pipeline()
        stack.callback(pipeline.cancel)
        if is_live:
            feeding = iter_feeding(source, [pipeline], read=read_while_needed, has_next=lambda: reader.has_next(0))
        else:
            feeding = iter_feeding(source, [pipeline])
        for _ in stack.enter_context(closing(feeding)):  # each iteration feeds more of the source to the pipeline
            # For a file, hold back one time step, so that the final warnings can be attached to the last result.
            yield from pipeline.take_finished(keep=0 if is_live else 1)
            if is_live and not reader.has_next(PATIENCE_SECONDS):
                yield from pipeline.catch_up()  # the source is slow, so run the incomplete batch now
        yield from pipeline.iter_remaining()
