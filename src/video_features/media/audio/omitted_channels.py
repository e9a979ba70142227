"""Finds microphones in the channels that a downmix omits.

A downmix leaves out the subwoofer (LFE). But FLAC, sox and many recorders declare 5.1 for any six channels, so the
layout alone does not prove that this channel has only bass. Excerpts of the track decide. Only if the channel is
silent in all of them, and is then heard elsewhere, is the whole track decoded.
"""

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from ..containers.scan_cache import ScanCache
from ..source import AudioChunk
from .audio_track import AudioFileTrack
from .channel_layouts import choose_mono_weights
from .excerpts import iter_all_chunks, iter_excerpts

NARROW_LFE_CODECS = {"aac", "aac_latm", "ac3", "eac3"}  # these cannot store more than bass in that channel
MAX_BASS_HZ = 250  # an octave above the subwoofer's range, which leaves room for the slope of its filter
MIN_POWER = 1e-7  # −70 dB of full scale
MIN_SHARE_ABOVE_BASS = 0.1  # of the channel's power. The attack of a drum has less


class OmittedChannels(NamedTuple):
    """Of the channels that a layout's downmix omits, those that are not silent, and those with more than bass."""

    audible: frozenset[int]
    microphones: frozenset[int]


_channels_by_track = ScanCache[dict[bool, OmittedChannels]](max_hours=1024)  # by whether all audio was read


def inspect_omitted_channels(chunk: AudioChunk) -> OmittedChannels:
    if chunk.omnidirectional_channel is not None:
        return OmittedChannels(frozenset(), frozenset())
    waveform = chunk.waveform
    omitted = np.flatnonzero(choose_mono_weights(chunk, waveform.shape[1]) == 0).tolist()
    audible = frozenset(channel for channel in omitted if waveform[:, channel].var() >= MIN_POWER)
    microphones = frozenset(channel for channel in audible if _exceeds_bass(waveform[:, channel], chunk.rate))
    return OmittedChannels(audible, microphones)


def may_omit_microphones(track: AudioFileTrack) -> bool:
    return track.stream.codec_context.codec.canonical_name not in NARROW_LFE_CODECS


def scan_omitted_channels(track: AudioFileTrack, *, reads_all: bool) -> OmittedChannels:
    """Inspect excerpts of a track, or all of it. The result is the same for all time ranges."""
    verdicts = _channels_by_track.get(track) or {}
    if reads_all not in verdicts:
        read_chunks = iter_all_chunks if reads_all else iter_excerpts
        audible = microphones = frozenset[int]()
        for _, chunk in read_chunks(track.container, [track.stream], {track.stream.index}):
            if chunk is not None:
                found = inspect_omitted_channels(chunk)
                audible |= found.audible
                microphones |= found.microphones
        verdicts[reads_all] = OmittedChannels(audible, microphones)
        _channels_by_track.put(track, verdicts)
    return verdicts[reads_all]


def _exceeds_bass(samples: npt.NDArray[np.float32], rate: int) -> bool:
    power = float(samples.var())
    is_too_short = len(samples) < rate // 20  # for the spectrum to separate bass from the rest
    if is_too_short:
        return False
    window = np.hanning(len(samples))
    spectrum = np.abs(np.fft.rfft((samples - samples.mean()) * window)) ** 2
    is_above_bass = np.fft.rfftfreq(len(samples), 1 / rate) > MAX_BASS_HZ
    power_above_bass = 2 * spectrum[is_above_bass].sum() / (len(samples) * np.square(window).sum())
    return bool(power_above_bass >= max(MIN_POWER, MIN_SHARE_ABOVE_BASS * power))
