"""Warnings about optical flow, each logged once per run or loaded extractor."""

from collections.abc import Callable
from dataclasses import dataclass

import numpy as np

from ..errors import escape_unprintable
from ..messages import Hint, to_message
from ..runtimes.memory_budget import format_gigabytes
from .inference.batching import PendingWindows
from .inference.model_host import ModelHost
from .sampling.base import Sampler
from .stream import Stream

LARGE_FRAME_PIXELS = 10**6  # more than 720p, and over twice the size of Sintel's and KITTI's frames
SMALLER_FRAMES_HINT = Hint("to use less memory, reduce the frames with {side_size}")
ONE_SIZE_HINT = Hint("{side_size} gives frames with the same aspect ratio one size, or split the video there")
REPEATED_FRAMES = "repeated frames"  # a topic of `warn_once`


@dataclass
class FlowNotices:
    """Checks the frame pairs of one video, as they are submitted to the model."""

    name: str
    location: str
    settings: object
    get_host: Callable[[Stream], ModelHost]
    sampler: Sampler | None  # None if the video is segmented or live, so that the number of pairs is unknown
    has_checked_size: bool = False

    def add_windows(self, stream: Stream, windows: PendingWindows) -> None:
        if not stream.is_frame_sized or stream.over is not None or stream.window.size != 2:
            return
        if not self.has_checked_size and has_side_size(stream, self.settings):
            self.has_checked_size = True
            height, width = windows[:1].check_shape(stream.model)[-2:]
            warn_if_flow_is_large(self.get_host(stream), self.location, height, width, self._estimate_pairs())
        pairs = [[task.source_seconds[position] for task, position in pair] for pair in windows.chunk.items]
        if any(first == second for first, second in pairs):
            video = escape_unprintable(self.location)
            cause = f"{self.name}: flow is computed between repeated frames of {video}, and shows no motion there"
            hint = Hint("to avoid that, sample no more frames than the video has, as with a lower {extraction_fps}")
            self.get_host(stream).warn_once(REPEATED_FRAMES, to_message(cause, hints=[hint]))

    def _estimate_pairs(self) -> int | None:
        if self.sampler is None or self.sampler.has_uneven_steps or self.sampler.end_seconds is None:
            return None
        return max(1, self.sampler.expected_count() - 1)


def has_side_size(stream: Stream, settings: object) -> bool:
    """Return whether a stream's output is optical flow, whose size the setting `side_size` determines."""
    return stream.is_frame_sized and hasattr(settings, "side_size")


def warn_if_flow_is_large(host: ModelHost, location: str, height: int, width: int, num_pairs: int | None) -> None:
    if height * width <= LARGE_FRAME_PIXELS:
        return
    stream = host.stream
    pair_bytes = 2 * height * width * np.dtype(stream.dtype).itemsize
    cause = f"{stream.key}: the flow of {width}×{height} frames takes {format_gigabytes(pair_bytes)} per pair"
    if num_pairs:
        cause += f", about {format_gigabytes(num_pairs * pair_bytes)} for {escape_unprintable(location)}"
    hint = Hint("{side_size} makes it smaller and faster, and is closer to the model's training size", side_size=480)
    host.warn_once("large flow", to_message(cause, hints=[hint]))
