"""Generates test inputs for a `ModelProbe`.

Do not change the two test inputs: saved outputs record a model's results for them, to detect changes of the model.
"""

from collections.abc import Sequence
from typing import Any

import numpy as np

from ...errors import InputRejectedError, MediaError, SettingsError, VideoFeaturesError, format_exception
from ...media import RGB
from ...messages import to_message
from ...runtimes.base import Array
from ..inference.batching import collate_crop
from ..stream import Stream
from .device_check import make_test_item
from .probe_result import Shape

# The number of distinct frames in a test input. A longer clip repeats them.
ITEMS_PER_INPUT = 3
NUM_ITEMS = 2 * ITEMS_PER_INPUT


class GeneratedInputs:
    """Generates preprocessed items and model inputs for a stream, from frames of one size."""

    def __init__(
        self, stream: Stream, frame_size: tuple[int, int], *, has_frames: bool, num_samples: int | None
    ) -> None:
        self._stream = stream
        self._frame_size = frame_size
        self._has_frames = has_frames
        self._num_samples = num_samples

    def make_item(self, index: int) -> Array:
        """Return a preprocessed test item. Raises InputRejectedError if the transform fails."""
        if self._stream.over is not None:
            shape = self._stream.over.output_shape
            if callable(shape):
                shape = shape(*self._frame_size)
            return self._preprocess(np.random.RandomState(index).normal(0, 1 + index, shape).astype(np.float32))
        samples = self._make_noise(index) / (1 + index)  # each item is quieter than the previous item
        return self._preprocess_media(self._make_frame(index), samples)

    def make_test_inputs(self, item_shape: Shape) -> list[Any]:
        """Return the two test inputs, with their items resized to `item_shape`."""
        items = [_resize_nearest(self.make_item(index), item_shape) for index in range(NUM_ITEMS)]
        self._stream.check_memory(self._stream.window.size, items[0].nbytes)
        return [self._collate(items[:ITEMS_PER_INPUT]), self._collate(items[ITEMS_PER_INPUT:])]

    def make_contrasting_inputs(self) -> list[Any]:
        """Return two inputs that differ greatly: silence and a loud tone, or a dark and a bright frame.

        They expose a model that clamps or scales by the maximum of its whole batch, as Whisper's log-mel does.
        """
        dark = self._make_frame(0) // 4
        # Add faint noise, or else most bins of the tone's spectrogram would contain only rounding errors.
        noise = self._make_noise(0) / 100
        tone = 0.9 * np.sin(np.arange(len(noise), dtype=np.float32) / 6) + noise
        items = [self._preprocess_media(dark, np.zeros_like(tone)), self._preprocess_media(255 - dark, tone)]
        return [self._collate([item]) for item in items]

    def _make_frame(self, index: int) -> RGB:
        """Return colored tiles. Each frame is brighter than the previous frame, so that even their means differ."""
        brightest = 256 * (index + 1) // NUM_ITEMS
        # RandomState, unlike default_rng, gives the same numbers in every version of NumPy.
        tiles = np.random.RandomState(index).randint(0, brightest, (15, 20, 3), dtype=np.uint8)
        return _resize_nearest(tiles, (*self._frame_size, 3))

    def _make_noise(self, index: int) -> Array:
        return np.asarray(make_test_item(index, has_frames=False, num_samples=self._num_samples or 0))

    def _preprocess_media(self, frame: RGB, samples: Array) -> Array:
        """Preprocess what the stream takes: the frame, the audio samples, or both."""
        if self._num_samples is None:
            return self._preprocess(frame)
        return self._preprocess((frame, samples) if self._has_frames else samples)

    def _preprocess(self, item: Any) -> Array:
        try:
            return preprocess_or_explain(self._stream, item, has_frames=self._has_frames)
        except (MediaError, SettingsError) as error:
            raise InputRejectedError(to_message(error)) from error

    def _collate(self, items: Sequence[Array]) -> Any:
        window = [items[index % len(items)] for index in range(self._stream.window.size)]
        return collate_crop(self._stream, window, crop=0)


def preprocess_or_explain(stream: Stream, item: Any, *, has_frames: bool) -> Array:
    """Preprocess an item, and turn an exception from the user's transform into an InputRejectedError."""
    try:
        return np.asarray(stream.preprocess(item))
    except VideoFeaturesError:
        raise
    except Exception as error:
        cause = f"the transform of {stream.model} fails ({format_exception(error)})"
        hint = "it gets uint8 arrays (H, W, 3), so start a torchvision transform with ToPILImage()"
        raise InputRejectedError(cause, hints=[hint] if has_frames else []) from error


def _resize_nearest(array: Array, shape: Shape) -> Array:
    # The last axis is copied value by value, so resize it first, while the array is small.
    for axis, size in reversed(list(enumerate(shape))):
        array = array.take(np.arange(size) * array.shape[axis] // size, axis)
    return array
