"""Downmixes audio to mono, as the `channels` setting specifies."""

from collections.abc import Iterable
from fractions import Fraction
from functools import cached_property

import numpy as np
import numpy.typing as npt
from av.audio.layout import AudioLayout

from ..source import INT16_FULL_SCALE, AudioChunk, AudioTrack
from .audio_track import AudioFileTrack
from .channel_layouts import choose_mono_weights, measure_downmix_weights, mix_channels
from .omitted_channels import inspect_omitted_channels, may_omit_microphones, scan_omitted_channels
from .phase_cancellation import TimeRange, find_cancelled_ranges, measure_pieces

MonoSamples = npt.NDArray[np.float32]


class Downmixer:
    """Mixes audio to mono.

    "loudest" and "auto" look ahead in `track`. With `in_16_bits`, samples are first rounded and clipped to 16 bits.
    """

    def __init__(self, track: AudioTrack | None = None, channels: str = "mean", *, in_16_bits: bool = False) -> None:
        self.settings = channels, in_16_bits
        self._track = track
        self._live_microphones: set[int] = set()  # each counts from the first chunk on in which it holds more than bass

    def mix(self, chunk: AudioChunk) -> MonoSamples:
        """Mix a chunk to mono: (n, channels) → (n,)."""
        mode, in_16_bits = self.settings
        if in_16_bits and chunk.warnings is not None:
            chunk.warnings.clips_audio = True
        waveform = np.divide(chunk.samples, INT16_FULL_SCALE, dtype=np.float32) if in_16_bits else chunk.waveform
        count = waveform.shape[1]
        if count == 1:
            return waveform[:, 0]
        is_mean = mode == "mean" or (mode == "auto" and count == 2)
        if not is_mean:
            _note_correction(chunk)
        if mode in ("left", "right", "loudest"):
            return np.ascontiguousarray(waveform[:, self._select_channel(chunk, count)])
        if mode == "mean":
            return mix_channels(waveform, np.ones(count, np.float32)) / np.float32(count)
        if mode == "downmix":
            return mix_channels(waveform, _get_ffmpeg_weights(chunk, count))
        weights = self._choose_weights(chunk, count)
        mixed = mix_channels(waveform, weights)
        for piece in measure_pieces(chunk, waveform, weights):
            if piece.cancels and self._is_lasting_cancellation(*piece.locate(chunk)):
                mixed[piece.samples] = waveform[piece.samples, piece.first_loud_channel]
                _note_correction(chunk)
        return mixed

    def _choose_weights(self, chunk: AudioChunk, count: int) -> MonoSamples:
        """Return a player's weights, but leave out no channel that holds more than bass."""
        weights = choose_mono_weights(chunk, count)
        if weights.all() or chunk.omnidirectional_channel is not None:
            return weights
        track = self._file_track
        if track is None:
            self._live_microphones |= inspect_omitted_channels(chunk).microphones
            return _add_channels(weights, self._live_microphones, keeps_sum=True)
        if not may_omit_microphones(track):
            return weights
        in_excerpts = scan_omitted_channels(track, reads_all=False)
        weights = _add_channels(weights, in_excerpts.microphones, keeps_sum=True)
        is_undecided = not in_excerpts.audible and not weights.all()
        if is_undecided and inspect_omitted_channels(chunk).audible:
            # The other weights must stay as they are in the chunks where these channels are silent.
            return _add_channels(weights, scan_omitted_channels(track, reads_all=True).microphones, keeps_sum=False)
        return weights

    @property
    def _file_track(self) -> AudioFileTrack | None:
        """The track, if it can be read ahead."""
        track = self._track
        return track if isinstance(track, AudioFileTrack) and not track.container.is_live else None

    def _is_lasting_cancellation(self, start: Fraction, end: Fraction) -> bool:
        if self._cancelled_ranges is None:
            return True
        return any(since < end and start < until for since, until in self._cancelled_ranges)

    @cached_property
    def _cancelled_ranges(self) -> list[TimeRange] | None:
        """None if the track cannot be read ahead. Ordinary audio never gets here, and so is decoded only once."""
        return None if self._file_track is None else find_cancelled_ranges(self._file_track)

    def _select_channel(self, chunk: AudioChunk, count: int) -> int:
        """Return the index of the left, the right or the loudest of `count` channels."""
        channels, _ = self.settings
        if channels != "loudest":
            name, default = {"left": ("FL", 0), "right": ("FR", 1)}[channels]
            names = [channel.name for channel in AudioLayout(chunk.layout).channels] if chunk.layout else []
            return names.index(name) if name in names else default
        powers = self._track.channel_powers.get(count) if isinstance(self._track, AudioFileTrack) else None
        return int(np.argmax(chunk.waveform.var(axis=0) if powers is None else powers))


def _add_channels(weights: MonoSamples, channels: Iterable[int], *, keeps_sum: bool) -> MonoSamples:
    """Give those of the channels that have no weight the mean weight of the others."""
    omitted = [channel for channel in channels if channel < len(weights) and not weights[channel]]
    if not omitted:
        return weights
    weights = weights.copy()
    weights[omitted] = weights[weights > 0].mean()
    return weights / weights.sum() if keeps_sum else weights


def _note_correction(chunk: AudioChunk) -> None:
    if chunk.warnings is not None:
        chunk.warnings.corrections["audio"].add("channels")


def _get_ffmpeg_weights(chunk: AudioChunk, count: int) -> MonoSamples:
    layout = chunk.layout or f"{count} channels"
    weights = measure_downmix_weights(layout, count)
    if weights is not None:
        return weights
    if chunk.warnings is not None:
        chunk.warnings.add(f"FFmpeg cannot mix {layout} to mono; using the mean of the channels")
    return np.ones(count, np.float32) / np.float32(count)
