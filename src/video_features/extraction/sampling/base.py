"""The base class of samplers."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from fractions import Fraction
from itertools import pairwise
from typing import Any, ClassVar, NoReturn

import numpy as np
import numpy.typing as npt

from ...errors import MediaError
from ...media import Frame, Track
from ...media.source import LazyFrame
from ...media.timeline.segments import Segment, format_seconds
from ...media.timeline.timestamps import FrameTimes
from ...messages import AnyHint, Hint
from ..chunks import Chunk, pack_frames
from .timeline import StepGrid

MAX_PLANNED_FRAMES = 1024  # in one chunk of `plan_frames`


@dataclass(frozen=True)
class AudioExcerpt:
    """One window of audio. Times count from the start of the container."""

    seconds: Fraction
    end_seconds: Fraction
    samples: npt.NDArray[np.float32]  # mono, (n,), in −1 … 1
    padding: int  # spectrogram frames that extend past the end of the audio


class Sampler:
    """Turns the decoded frames or audio of one time range into items: selected frames, or windows of audio.

    Counts are in frames for video, and in audio samples for audio. Decoding must start no later than the frame or audio
    chunk that is playing at the start of the range. The default implementations are for video.
    """

    track: Track  # determines the timestamps of the embeddings
    fps: Fraction  # items per second; the source's average rate if every frame is selected
    pads_tail = False  # whether the sampler pads the last window itself
    can_pad_windows = False  # whether `tail=pad` applies to windows of the selected items
    can_spread_clip = False  # whether setting `extraction_total` would fill a window from a short video
    # Whether items differ in duration, as with `keyframes` or `min_change`. Pooling then weights them by duration.
    has_uneven_steps = False
    step_grid: StepGrid | None = None  # the time steps of `every` or `steps`
    makes_clips = False  # whether all items of a time step together form one input of the model
    has_lost_gaps = False  # whether `is_in_gap` applies to any time
    skipped_gaps: Sequence[tuple[Fraction, Fraction]] = ()  # the timestamp gaps that `extraction_fps` has left out
    # Phrases for messages:
    media_type: ClassVar[str] = "video"
    padding_hint: AnyHint = Hint("{tail} repeats the last frame to fill the window", tail="pad")
    rate_hint: AnyHint = ""  # suggests a setting that would select more frames

    def __init__(self, segment: Segment | None) -> None:
        self.segment = segment or Segment()
        self.num_selected = 0
        self.is_done = False  # no more samples are needed
        self.finished_tracks: set[Track] = set()  # tracks that need no further decoding

    @property
    def tracks(self) -> Sequence[Track]:
        """All tracks to decode, `track` first."""
        return (self.track,)

    @property
    def end_seconds(self) -> Fraction | None:
        """The end of the source, as far as it is known before decoding."""
        return self.track.end_seconds if self.step_grid is None else self.step_grid.source_end

    @property
    def needs_interleaving(self) -> bool:
        """Whether the tracks must arrive together, instead of one after the other."""
        return len(self.tracks) > 1

    @property
    def needed_until(self) -> Fraction | None:
        """A time up to which this sampler is sure to need frames, so that a chunk may reach it. None for the end."""
        return self.segment.end

    def push(self, sample: Any) -> Iterator[Chunk[Frame] | AudioExcerpt]:
        """Add the next chunk of frames or audio, and yield the items that it completes."""
        raise NotImplementedError

    def finish(self) -> Iterator[Chunk[Frame] | AudioExcerpt]:
        """Yield the remaining items at the end of the track."""
        return iter(())

    def release(self) -> None:
        """Drop the frames that are still held, once no more items are needed. A frame keeps its decoder's buffers."""

    def iter_step_items(self) -> Iterator[Sequence[int]]:
        """For each step of `step_grid`, yield the indices of its items, in ascending order. Indices may repeat.

        While the source's end is still unknown, an empty sequence means that the next step is not known yet.
        """
        raise NotImplementedError

    def expected_count(self) -> int:
        """Return how many frames or audio samples will be selected, according to the track's header."""
        raise NotImplementedError

    @property
    def is_count_exact(self) -> bool:
        """Whether `expected_count` is exact, provided that the header is right."""
        return self.track.is_length_stated

    def count_items(self, count: int) -> int:
        """Return how many items (frames or audio windows) result from `count` selected frames or audio samples."""
        return count

    def min_samples(self, items: int, *, padded: bool) -> int:
        """Return how many frames or audio samples `items` items need. `padded` assumes that `tail` is "pad"."""
        return items

    def is_in_gap(self, seconds: Fraction, end_seconds: Fraction) -> bool:
        """Return whether a time step gets no embedding, because it lies where a salvaged video has no frames."""
        return False

    def warnings(self) -> Iterator[str]:
        return iter(())

    def describe(self, count: int) -> str:
        """Format a count for messages, such as `12 frames at 5 fps`."""
        raise NotImplementedError

    def check_start(self, end: Fraction | None, *, tolerance_seconds: int = 0) -> None:
        """Raise MediaError if the segment starts at or after the track's `end` (None if unknown) plus a tolerance."""
        start = self.segment.start
        media_type = self.media_type
        if self.step_grid is not None:
            end = self.step_grid.source_end
            media_type = self.step_grid.media_type
        if start and end is not None and start >= end + tolerance_seconds:
            start_text, end_text = format_seconds(start), format_seconds(end)
            raise MediaError(f"the segment starts at {start_text}, but the {media_type} ends at {end_text}")


def read_samples(buffer: npt.NDArray[np.float32], first: int, count: int) -> npt.NDArray[np.float32]:
    """Return a copy of `count` samples from index `first` on, with silence before and after the buffer."""
    samples = np.zeros(count, np.float32)
    available = buffer[max(0, first) : max(0, first + count)]
    offset = max(0, -first)
    samples[offset : offset + len(available)] = available
    return samples


def plan_frames(times: FrameTimes, first: int, stop: int) -> Chunk[Frame]:
    """Return the frames `first:stop` without pixels, to find out what a sampler will select."""
    timescale = times.timescale
    edges = [times.get_ticks(index, timescale) for index in range(first, stop + 1)]
    pixels = LazyFrame(_fail_without_pixels)
    frames = [
        Frame(start, end, pixels, timescale=timescale, is_keyframe=times.is_keyframe(index))
        for index, (start, end) in enumerate(pairwise(edges), first)
    ]
    return pack_frames(frames)


def _fail_without_pixels() -> NoReturn:
    raise AssertionError("the pixels of a planned frame were requested")
