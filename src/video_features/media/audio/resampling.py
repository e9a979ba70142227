"""Resamples audio to a model's sample rate, as a stream."""

from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
import soxr

from ..source import AudioChunk
from .downmix import Downmixer, MonoSamples


class MonoFormat(NamedTuple):
    """The settings that determine a track's mono samples. See `Downmixer`."""

    rate: int  # Hz
    channels: str
    in_16_bits: bool


class MonoResampler:
    """Downmixes a track and resamples it to `rate` Hz. Shared by all samplers with the same track, rate and mix."""

    def __init__(self, rate: int, mixer: Downmixer | None = None) -> None:
        self.rate = rate
        self.mixer = mixer or Downmixer()
        self.format = MonoFormat(rate, *self.mixer.settings)
        self._last: AudioChunk | None = None  # cached, because several samplers push the same chunk
        self._samples = np.empty(0, np.float32)
        self._is_finished = False
        self._resampler = StreamResampler(rate)

    def push(self, chunk: AudioChunk) -> MonoSamples:
        """Add a chunk and return the samples that become available, float32 (n,) with full scale at ±1."""
        if chunk is not self._last:
            self._samples = _join(self._resampler.push(self.mixer.mix(chunk), chunk.rate))
            self._last = chunk
        return self._samples

    def finish(self) -> MonoSamples:
        """Return the samples that remain after the last chunk."""
        if not self._is_finished:
            self._samples = _join(self._resampler.flush())
            self._is_finished = True
        return self._samples


class StreamResampler:
    """Resamples consecutive blocks of samples, (n,) or (n, channels), to `rate` Hz."""

    def __init__(self, rate: int) -> None:
        self.rate = rate
        self._source_rate: int | None = None  # Hz
        self._channel_shape: tuple[int, ...] = ()
        self._stream: Any = None  # soxr.ResampleStream; None if the source already has the rate

    def push(self, samples: npt.NDArray[np.float32], source_rate: int) -> list[npt.NDArray[np.float32]]:
        """Add a block, and return the blocks that become available."""
        blocks = []
        # This is the first block, or the format has changed mid-stream, as it can in broadcasts.
        if (source_rate, samples.shape[1:]) != (self._source_rate, self._channel_shape):
            blocks = self.flush()
            self._source_rate = source_rate
            self._channel_shape = samples.shape[1:]
            channels = 1 if samples.ndim == 1 else samples.shape[1]
            is_same_rate = source_rate == self.rate
            self._stream = None if is_same_rate else soxr.ResampleStream(source_rate, self.rate, channels, "float32")
        blocks.append(samples if self._stream is None else self._stream.resample_chunk(samples))
        return blocks

    def flush(self) -> list[npt.NDArray[np.float32]]:
        """Return the block that remains after the last `push`, if there is one."""
        if self._stream is None:
            return []
        return [self._stream.resample_chunk(np.empty((0, *self._channel_shape), np.float32), last=True)]


def _join(blocks: list[MonoSamples]) -> MonoSamples:
    return blocks[0] if len(blocks) == 1 else np.concatenate([np.empty(0, np.float32), *blocks])
