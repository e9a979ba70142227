"""Resamples audio to a model's sample rate, as a stream."""

from __future__ import annotations

from typing import Any

import numpy as np
import soxr

from ..source import AudioChunk
from .downmix import Downmixer, MonoSamples


class MonoResampler:
    """Downmixes a track and resamples it to `rate` Hz. Shared by all samplers with the same track, rate and mix."""

    def __init__(self, rate: int, mixer: Downmixer | None = None) -> None:
        self.rate = rate
        self.mixer = mixer or Downmixer()
        self._last: AudioChunk | None = None  # cached, because several samplers push the same chunk
        self._samples = np.empty(0, np.float32)
        self._is_finished = False
        self._source_rate: int | None = None  # Hz
        self._stream: Any = None  # soxr.ResampleStream; None if the source already has the rate

    def push(self, chunk: AudioChunk) -> MonoSamples:
        """Add a chunk and return the samples that become available, float32 (n,) with full scale at ±1."""
        if chunk is not self._last:
            self._samples = self._resample(chunk)
            self._last = chunk
        return self._samples

    def finish(self) -> MonoSamples:
        """Return the samples that remain after the last chunk."""
        if not self._is_finished:
            self.mixer.finish()
            self._samples = self._flush()
            self._is_finished = True
        return self._samples

    def _resample(self, chunk: AudioChunk) -> MonoSamples:
        mono = self.mixer.mix(chunk)
        tail = np.empty(0, np.float32)
        if chunk.rate != self._source_rate:  # broadcasts can change the rate mid-stream
            tail = self._flush()
            self._source_rate = chunk.rate
            is_same_rate = chunk.rate == self.rate
            self._stream = None if is_same_rate else soxr.ResampleStream(chunk.rate, self.rate, 1, dtype="float32")
        samples = mono if self._stream is None else self._stream.resample_chunk(mono)
        return np.concatenate([tail, samples]) if len(tail) else samples

    def _flush(self) -> MonoSamples:
        empty = np.empty(0, np.float32)
        return empty if self._stream is None else self._stream.resample_chunk(empty, last=True)
