"""Loudness per time step, as defined by ITU-R BS.1770 but without gating."""

import math
from collections import defaultdict
from fractions import Fraction
from functools import lru_cache

import numpy as np
import numpy.typing as npt

from ...media import AudioChunk
from ...results.quality_measures import SILENCE_LUFS

# The standard's K-weighting, a high shelf and a high-pass, as (numerator, denominator) at this sample rate.
K_WEIGHTING_RATE = 48_000
K_WEIGHTING = (
    ((1.53512485958697, -2.69169618940638, 1.19839281085285), (1.0, -1.69065929318241, 0.73248077421585)),
    ((1.0, -2.0, 1.0), (1.0, -1.99004745483398, 0.99007225036621)),
)
OFFSET_DB = -0.691  # cancels the gain of the K-weighting at 997 Hz
CHANNEL_WEIGHTS = {"LFE": 0.0, "LFE2": 0.0, "SL": 1.41, "SR": 1.41, "BL": 1.41, "BR": 1.41}  # the others have 1


class LoudnessMeter:
    """Measures the loudness of consecutive time steps, the first of which starts at `origin` seconds.

    The K-weighting is applied to each step's spectrum, instead of as a running filter. A step's loudness therefore does
    not depend on earlier audio, and is the same wherever reading began.
    """

    def __init__(self, steps_per_second: int, origin: Fraction) -> None:
        self.step_seconds = Fraction(1, steps_per_second)
        self._origin = origin
        self._energy: defaultdict[int, float] = defaultdict(float)  # {step index: K-weighted power × seconds}
        self._seconds: defaultdict[int, float] = defaultdict(float)  # {step index: seconds of audio measured}
        self._pending: list[npt.NDArray[np.float32]] = []  # audio that is not measured yet, (n, channels) each
        self._pending_key = (0, 0, 0, "")  # the step index, sample rate, channel count and layout of `_pending`

    def add(self, chunk: AudioChunk) -> None:
        """Split a chunk of audio at the boundaries of the time steps, and buffer the pieces.

        `_flush` measures the loudness of the buffered audio whenever the time step or the audio format changes.
        """
        waveform = chunk.waveform
        start_sample = 0
        step = self._find_step(chunk.seconds)
        while start_sample < len(waveform):
            step_end = self._origin + (step + 1) * self.step_seconds
            stop_sample = math.ceil((step_end - chunk.seconds) * chunk.rate)
            step_and_format = (step, chunk.rate, waveform.shape[1], chunk.layout)
            if step_and_format != self._pending_key:
                self._flush()
                self._pending_key = step_and_format
            self._pending.append(waveform[start_sample:stop_sample])
            start_sample = stop_sample
            step += 1

    def read(self, seconds: Fraction) -> float:
        """Return the loudness in LUFS of the step that contains this time. Add all of the step's audio first."""
        step = self._find_step(seconds)
        if step == self._pending_key[0]:
            self._flush()
        if not self._energy.get(step):
            return SILENCE_LUFS
        return max(OFFSET_DB + 10 * math.log10(self._energy[step] / self._seconds[step]), SILENCE_LUFS)

    def discard_before(self, seconds: Fraction) -> None:
        """Free the steps that end by this time."""
        first_kept = self._find_step(seconds)
        for step in list(self._energy):
            if step < first_kept:
                del self._energy[step], self._seconds[step]

    def _find_step(self, seconds: Fraction) -> int:
        return math.floor((seconds - self._origin) / self.step_seconds)

    def _flush(self) -> None:
        """Add the K-weighted energy and the duration of the pending samples to their step."""
        if not self._pending:
            return
        step, rate, channels, layout = self._pending_key
        waveform = np.concatenate(self._pending)
        self._pending = []
        spectrum = np.square(np.abs(np.fft.rfft(waveform.T, norm="ortho")))  # (channels, frequencies)
        energy = (_get_channel_weights(layout, channels)[:, None] * spectrum * _get_gains(len(waveform), rate)).sum()
        self._energy[step] += float(energy) / rate
        self._seconds[step] += len(waveform) / rate


@lru_cache(maxsize=16)
def _get_gains(length: int, rate: int) -> npt.NDArray[np.float64]:
    """Return the power gain of the K-weighting for each bin of a real FFT, doubled for the negative frequencies."""
    hertz = np.fft.rfftfreq(length, 1 / rate).clip(max=K_WEIGHTING_RATE / 2)
    z = np.exp(2j * np.pi * hertz / K_WEIGHTING_RATE)
    responses = [np.polyval(numerator, z) / np.polyval(denominator, z) for numerator, denominator in K_WEIGHTING]
    return 2 * np.square(np.abs(np.prod(responses, axis=0)))


@lru_cache(maxsize=16)
def _get_channel_weights(layout: str, channels: int) -> npt.NDArray[np.float64]:
    from av.audio.layout import AudioLayout

    names = [channel.name for channel in AudioLayout(layout).channels] if layout else [""] * channels
    return np.array([CHANNEL_WEIGHTS.get(name, 1.0) for name in names])
