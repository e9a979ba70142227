"""Finds where channels cancel each other out in a mono mix, as they do if one channel is inverted.

Audio is judged in pieces of about a quarter of a second. Ordinary music cancels out for a moment too, so a cancellation
counts only if it lasts, or if it dominates the track:

    pieces      + + x + + + x x . x + +      +: normal, x: cancels, .: silent
    ranges                  [-------)
"""

from collections.abc import Iterator
from fractions import Fraction
from itertools import pairwise
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from ..containers.file_track import decode_track
from ..containers.scan_cache import ScanCache
from ..source import AudioChunk, SourceWarnings
from .audio_track import AudioFileTrack
from .channel_layouts import choose_mono_weights, mix_channels

TimeRange = tuple[Fraction, Fraction]

AUDIBLE_POWER = 1e-6  # −60 dB of full scale
# If the mix has less than this fraction of the power expected of uncorrelated channels, the channels are out of phase.
MIN_MIX_POWER_RATIO = 0.25
LOUD_POWER_RATIO = 0.1  # of the loudest channel. A channel that cancels it has more
POWER_STRIDE = 7  # the power is estimated from every seventh sample
MIN_CANCELLATION_SECONDS = Fraction(1, 2)

_ranges_by_track = ScanCache[list[TimeRange]](max_hours=1024)


class Piece(NamedTuple):
    """The powers in a piece of a chunk."""

    samples: slice
    mix_power: float
    channel_powers: list[float]  # of each channel's share of the mix
    is_audible: bool

    @property
    def cancels(self) -> bool:
        return self.mix_power < MIN_MIX_POWER_RATIO * sum(self.channel_powers)

    @property
    def first_loud_channel(self) -> int:
        """Unlike the loudest channel, this does not alternate between two channels of the same level."""
        threshold = LOUD_POWER_RATIO * max(self.channel_powers)
        return next(index for index, power in enumerate(self.channel_powers) if power >= threshold)

    def locate(self, chunk: AudioChunk) -> TimeRange:
        start, stop = (Fraction(index, chunk.rate) for index in (self.samples.start, self.samples.stop))
        return chunk.seconds + start, chunk.seconds + stop


def measure_pieces(
    chunk: AudioChunk, waveform: npt.NDArray[np.float32], weights: npt.NDArray[np.float32]
) -> Iterator[Piece]:
    """Measure a chunk's `waveform` (n, channels) piece by piece, because normal audio would hide a cancellation."""
    for start, stop in pairwise([0, *chunk.piece_ends, len(waveform)]):
        if start < stop:
            sampled = waveform[start:stop:POWER_STRIDE]
            signals = np.array([*sampled.T, mix_channels(sampled, weights)])  # contiguous rows are much faster
            *powers, mix_power = signals.var(axis=1).tolist()
            shares = (np.square(weights) * powers).tolist()
            yield Piece(slice(start, stop), mix_power, shares, is_audible=max(powers) >= AUDIBLE_POWER)


def find_cancelled_ranges(track: AudioFileTrack) -> list[TimeRange]:
    """Return the time ranges in which the channels cancel each other out. Decodes the whole track, once per file."""
    ranges = _ranges_by_track.get(track)
    if ranges is None:
        warnings = SourceWarnings(track.container.location)
        warnings.is_quiet = True  # the pass that uses the audio reports what affects it
        with track.reopen(warnings) as reopened:
            ranges = _scan(reopened)
        _ranges_by_track.put(track, ranges)
    return ranges


def _scan(track: AudioFileTrack) -> list[TimeRange]:
    runs: list[TimeRange] = []
    continues_run = False
    mix_energy = uncorrelated_energy = 0.0
    for chunk in decode_track(track):
        if not isinstance(chunk, AudioChunk):  # an error ends the track
            break
        weights = choose_mono_weights(chunk, chunk.waveform.shape[1])
        for piece in measure_pieces(chunk, chunk.waveform, weights):
            start, end = piece.locate(chunk)
            mix_energy += piece.mix_power * float(end - start)
            uncorrelated_energy += sum(piece.channel_powers) * float(end - start)
            if not piece.is_audible:  # silence says nothing about cancellation
                continue
            if piece.cancels:
                if continues_run:
                    start, _ = runs.pop()
                runs.append((start, end))
            continues_run = piece.cancels
    if mix_energy < MIN_MIX_POWER_RATIO * uncorrelated_energy:
        return [(min(Fraction(0), track.start_seconds), end)]
    return [(start, end) for start, end in runs if end - start >= MIN_CANCELLATION_SECONDS]
