"""Downmixes audio to mono by FFmpeg's channel layouts, and detects channels that cancel each other out."""

from __future__ import annotations

from fractions import Fraction
from itertools import pairwise

import numpy as np
import numpy.typing as npt
from av.audio.layout import AudioLayout

from ...messages import Hint
from ..source import INT16_FULL_SCALE, AudioChunk, AudioTrack, SourceWarnings
from .audio_track import AudioFileTrack
from .channel_layouts import measure_downmix_weights

MonoSamples = npt.NDArray[np.float32]

AUDIBLE_POWER = 1e-6  # −60 dB of full scale
# If the mix has less than this fraction of the power expected of uncorrelated channels, the channels are out of phase.
MIN_MIX_POWER_RATIO = 0.25
POWER_STRIDE = 7  # the power is estimated from every seventh sample
MIN_CANCELLATION_SECONDS = Fraction(1, 2)  # shorter cancellation also occurs in normal music


class Downmixer:
    """Mixes audio to mono as the `channels` setting specifies.

    `track` is needed only for "loudest". With `in_16_bits`, samples are first rounded and clipped to 16 bits.
    """

    def __init__(self, track: AudioTrack | None = None, channels: str = "mean", *, in_16_bits: bool = False) -> None:
        self.settings = channels, in_16_bits
        self._track = track
        self._cancellation = _PhaseCancellationDetector()

    def mix(self, chunk: AudioChunk) -> MonoSamples:
        """Mix a chunk to mono: (n, channels) → (n,)."""
        mode, in_16_bits = self.settings
        waveform = chunk.samples / np.float32(INT16_FULL_SCALE) if in_16_bits else chunk.waveform
        count = waveform.shape[1]
        if count == 1:
            return waveform[:, 0]
        if mode in ("left", "right", "loudest"):
            return np.ascontiguousarray(waveform[:, self._select_channel(chunk, count)])
        weights = self._weights(chunk, count)
        mixed = waveform[:, 0] * weights[0]
        for channel in range(1, count):  # much faster than np.sum over such a short axis
            mixed += waveform[:, channel] * weights[channel]
        if mode == "mean":
            mixed /= np.float32(count)
        # Warn if the channels are out of phase, and so cancel each other out.
        self._cancellation.add(chunk, waveform, mixed, weights / weights.sum())
        return mixed

    def finish(self) -> None:
        self._cancellation.finish()

    def _weights(self, chunk: AudioChunk, count: int) -> MonoSamples:
        """Return each channel's weight in FFmpeg's downmix.

        For the "mean" setting, all weights are 1, and `mix` divides the sum by the number of channels.
        """
        mode, _ = self.settings
        ones = np.ones(count, np.float32)
        if mode == "mean":
            return ones
        layout = chunk.layout or f"{count} channels"
        weights = measure_downmix_weights(layout, count)
        if weights is None and chunk.warnings is not None:
            chunk.warnings.add(f"FFmpeg cannot mix {layout} to mono; using the mean of the channels")
        return ones / np.float32(count) if weights is None else weights

    def _select_channel(self, chunk: AudioChunk, count: int) -> int:
        """Return the index of the left, the right or the loudest of `count` channels."""
        channels, _ = self.settings
        if channels != "loudest":
            name, default = {"left": ("FL", 0), "right": ("FR", 1)}[channels]
            names = [channel.name for channel in AudioLayout(chunk.layout).channels] if chunk.layout else []
            return names.index(name) if name in names else default
        powers = self._track.channel_powers.get(count) if isinstance(self._track, AudioFileTrack) else None
        return int(np.argmax(chunk.waveform.var(axis=0) if powers is None else powers))


class _PhaseCancellationDetector:
    """Warns once if the channels cancel each other out in the mono mix for at least half a second."""

    def __init__(self) -> None:
        self._start_seconds: Fraction | None = None  # where the current cancellation began
        self._duration = Fraction(0)
        self._warnings: SourceWarnings | None = None
        self._has_normal_audio = False  # True after any audible piece without cancellation
        self._has_warned = False

    def add(
        self, chunk: AudioChunk, waveform: MonoSamples, mixed: MonoSamples, weights: npt.NDArray[np.floating]
    ) -> None:
        """Inspect an audio chunk, and warn once the channels have canceled each other out in the mix for too long.

        `waveform` is (n, channels), `mixed` is its mono mix (n,), and `weights` are the mixing weights (channels,).
        A long chunk is inspected piece by piece, because its normal audio would hide a short cancellation.
        """
        self._warnings = chunk.warnings
        for start, stop in pairwise([0, *chunk.piece_ends, len(mixed)]):
            if self._has_warned or start == stop:
                return
            sampled = slice(start, stop, POWER_STRIDE)
            signals = np.array([*waveform[sampled].T, mixed[sampled]])  # contiguous rows are much faster
            *powers, mix_power = signals.var(axis=1).tolist()
            if max(powers) < AUDIBLE_POWER:  # silence says nothing about cancellation
                continue
            uncorrelated_mix_power = np.square(weights).dot(powers)
            if mix_power > MIN_MIX_POWER_RATIO * uncorrelated_mix_power:
                self._start_seconds = None
                self._duration = Fraction(0)
                self._has_normal_audio = True
                continue
            if self._start_seconds is None:
                self._start_seconds = chunk.seconds + Fraction(start, chunk.rate)
            self._duration += Fraction(stop - start, chunk.rate)
            if self._duration >= MIN_CANCELLATION_SECONDS:
                self._warn()

    def finish(self) -> None:
        """Warn about a cancellation of less than half a second, too, if the track has no other audible audio."""
        if not (self._has_warned or self._has_normal_audio):
            self._warn()

    def _warn(self) -> None:
        if self._start_seconds is not None and self._warnings is not None:
            self._has_warned = True
            self._warnings.add(
                f"from {float(self._start_seconds):.2f} s on, the channels cancel each other out, as if one were "
                "inverted, so the mix is nearly silent",
                hints=[Hint("use {channels}", channels="left")],
            )
