"""`PreprocessingTask`: preprocesses one chunk in the background, and keeps the results for the windows that use it."""

import math
from collections import deque
from collections.abc import Iterable, Sequence
from concurrent.futures import Future
from fractions import Fraction
from itertools import groupby
from typing import Any, NamedTuple

import numpy as np

from ..._utils.capture_lock import gpu_work
from ...errors import MediaError
from ...media import Frame
from ...messages import Hint, Message, either
from ...runtimes.base import Array, retained_bytes
from ...runtimes.memory_budget import MemoryReservation, format_gigabytes, get_memory_budget
from ...runtimes.thread_pools import get_thread_pools
from ...runtimes.timing import timed
from ..chunks import Chunk, unpack_frames
from ..sampling.audiovisual_sampler import FrameWithAudio
from ..sampling.base import AudioExcerpt
from ..stream import Stream
from .model_host import ModelHost

InputItem = Frame | AudioExcerpt | Array  # an array is the output of an upstream model

# The peak memory per pixel while a frame is preprocessed: 1.5 to 3 bytes for the decoded frame, 3 for its RGB copy, and
# up to 12 for floats or 4 for a PIL image.
BYTES_PER_PIXEL = 16
CHUNKS_PER_MEMORY_LIMIT = 16  # at least this many chunks of frames fit within the memory limit


class ItemSize(NamedTuple):
    shape: tuple[int, ...]
    nbytes: int


class PreprocessingTask:
    """Consecutive items of one video, preprocessed by one thread. Frames must have the same size.

    One task per item would be slower: threads would switch more often, and lose their data from the CPU cache.

    Attributes:
        excerpts: The audio, kept only for `Stream.generate_embeddings`.
        source_seconds: The time of each frame in the source, kept only for optical flow. Repeats have the same value.
    """

    def __init__(self, stream: Stream, chunk: Chunk[Any], host: ModelHost | None = None) -> None:
        self._stream = stream
        self._host = host
        self.times = chunk.times
        has_frames = isinstance(chunk.items[0], Frame)
        self.excerpts = chunk.items if stream.is_autoregressive else ()
        self.source_seconds: list[Fraction] = []
        if has_frames and stream.is_frame_sized:
            self.source_seconds = [frame.source_seconds for frame in chunk.items]
        self._device_transform = None if host is None else host.device_transform
        # `Stream.preprocess_frame` may read a frame's time.
        items = unpack_frames(chunk) if has_frames and self._device_transform is None else chunk.items
        # Reserves memory for the results, until the task is garbage collected.
        self._reservations: list[MemoryReservation] = []
        reservation = get_memory_budget().reserve(len(chunk) * estimate_frame_bytes(items[0]))
        self.preprocessed = get_thread_pools().preprocessing.submit(self._preprocess, deque(items), reservation)
        self._encoded: dict[int, tuple[Future[list[Any]], int]] = {}  # {position: (encodings, index into them)}

    def measure_first_item(self) -> Future[ItemSize]:
        """Return the size of the first preprocessed item. Unlike `preprocessed`, it keeps no item in memory."""
        size: Future[ItemSize] = Future()

        def measure(preprocessed: Future[Sequence[Any]]) -> None:
            try:
                item = preprocessed.result()[0]
                size.set_result(ItemSize(tuple(item.shape), item.nbytes))
            except BaseException as error:  # an error in a callback is only logged, so the reader would wait forever
                size.set_exception(error)

        self.preprocessed.add_done_callback(measure)
        return size

    def encode(self, positions: Iterable[int], batch_size: int) -> None:
        """Start the model's `encode` on the items at these positions, skipping items that are already encoded."""
        new = [position for position in positions if position not in self._encoded]
        if new:
            encodings = get_thread_pools().inference.submit(self._encode, new, batch_size)
            self._encoded |= {position: (encodings, index) for index, position in enumerate(new)}

    def get_encoding(self, position: int) -> Any:
        """Wait for the result of `encode` for one item."""
        encodings, index = self._encoded[position]
        return encodings.result()[index]

    def _preprocess(self, items: deque[InputItem], reservation: MemoryReservation) -> Sequence[Any]:
        """Preprocess the items and empty `items`.

        `reservation` is the items' share of the memory budget. It is released, and memory is reserved for the results.
        """
        try:
            with gpu_work(), timed("preprocessing"):
                if self._device_transform is not None:
                    results: list[Any] = self._device_transform(items)  # type: ignore[arg-type]  # they are frames
                else:  # free each frame as soon as it is preprocessed
                    results = [np.asarray(_preprocess_item(self._stream, items.popleft())) for _ in range(len(items))]
        finally:
            items.clear()
            reservation.release()
        self._reservations.append(get_memory_budget().reserve(sum(map(retained_bytes, results))))
        return results

    def _encode(self, positions: Sequence[int], batch_size: int) -> list[Any]:
        """Run the model's `encode` on the items at these positions, in batches of one shape.

        The items are this task's preprocessed inputs. The encodings count toward the memory budget.
        """
        assert self._host is not None
        results: list[Any] = []
        preprocessed = self.preprocessed.result()
        selected = [preprocessed[position] for position in positions]
        for shape, same_shape in groupby(selected, key=lambda array: array.shape):
            arrays = list(same_shape)
            runner = self._host.runner.select_for(shape)
            for start in range(0, len(arrays), batch_size):
                encodings, num_bytes = runner.encode(arrays[start : start + batch_size], batch_size)
                self._reservations.append(get_memory_budget().reserve(num_bytes))
                results += encodings
        return results


def _preprocess_item(stream: Stream, item: InputItem) -> Array:
    if isinstance(item, FrameWithAudio):
        return stream.preprocess((item.rgb, item.samples))
    if isinstance(item, Frame):
        return stream.preprocess_frame(item)
    return stream.preprocess(item.samples if isinstance(item, AudioExcerpt) else item)


def estimate_frame_bytes(item: InputItem) -> int:
    """Return the peak memory of a frame, or 0 for another item. Raises MediaError if it exceeds the memory limit."""
    if not isinstance(item, Frame) or item.size is None:
        return 0
    limit = get_memory_budget().limit
    height, width = item.size
    needed = height * width * BYTES_PER_PIXEL
    if needed > limit:
        cause = Message(
            "a frame of {} × {} pixels needs {}, more than the {memory_limit} of {}",
            width,
            height,
            format_gigabytes(needed),
            format_gigabytes(limit),
        )
        raise MediaError(cause, hints=[either(Hint("raise {memory_limit}"), "downscale the video")])
    return needed


def limit_chunk_size(preferred: int, item: InputItem) -> int:
    """Return at most `preferred`. A whole chunk of frames is decoded before it counts against the memory limit."""
    if not isinstance(item, Frame) or item.size is None:
        return preferred
    chunk_bytes = get_memory_budget().limit // CHUNKS_PER_MEMORY_LIMIT
    return max(1, min(preferred, chunk_bytes // max(1, math.prod(item.size) * BYTES_PER_PIXEL)))
