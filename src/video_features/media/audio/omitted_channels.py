"""Finds microphones in the channels that a downmix omits.

A downmix leaves out the subwoofer (LFE). But FLAC, sox and many recorders declare 5.1 for any six channels, so the
layout alone does not prove that this channel has only bass.
"""

from __future__ import annotations

import numpy as np
import numpy.typing as npt

from ..containers.file_track import decode_track
from ..containers.scan_cache import ScanCache
from ..source import AudioChunk, SourceWarnings
from .audio_track import AudioFileTrack
from .channel_layouts import choose_mono_weights

NARROW_LFE_CODECS = {"aac", "aac_latm", "ac3", "eac3"}  # these cannot store more than bass in that channel
MAX_BASS_HZ = 250  # an octave above the subwoofer's range, which leaves room for the slope of its filter
MIN_POWER = 1e-7  # −70 dB of full scale
MIN_SHARE_ABOVE_BASS = 0.1  # of the channel's power. The attack of a drum has less

_channels_by_track = ScanCache[frozenset[int]](max_hours=1024)


def find_omitted_microphones(chunk: AudioChunk) -> set[int]:
    """Return the channels that the layout's downmix omits, although they hold more than bass in this chunk."""
    if chunk.omnidirectional_channel is not None:
        return set()
    waveform = chunk.waveform
    omitted = np.flatnonzero(choose_mono_weights(chunk, waveform.shape[1]) == 0).tolist()
    return {channel for channel in omitted if _exceeds_bass(waveform[:, channel], chunk.rate)}


def scan_omitted_microphones(track: AudioFileTrack) -> frozenset[int]:
    """Like `find_omitted_microphones`, for a whole track, so that all time ranges get the same mix."""
    if track.stream.codec_context.codec.canonical_name in NARROW_LFE_CODECS:
        return frozenset()
    channels = _channels_by_track.get(track)
    if channels is None:
        channels = frozenset()
        warnings = SourceWarnings(track.container.location)
        warnings.is_quiet = True  # the pass that uses the audio reports what affects it
        with track.reopen(warnings) as reopened:
            for chunk in decode_track(reopened):
                if isinstance(chunk, AudioChunk):
                    channels |= find_omitted_microphones(chunk)
        _channels_by_track.put(track, channels)
    return channels


def _exceeds_bass(samples: npt.NDArray[np.float32], rate: int) -> bool:
    power = float(samples.var())
    is_too_short = len(samples) < rate // 20  # for the spectrum to separate bass from the rest
    if power < MIN_POWER or is_too_short:
        return False
    window = np.hanning(len(samples))
    spectrum = np.abs(np.fft.rfft((samples - samples.mean()) * window)) ** 2
    is_above_bass = np.fft.rfftfreq(len(samples), 1 / rate) > MAX_BASS_HZ
    power_above_bass = 2 * spectrum[is_above_bass].sum() / (len(samples) * np.square(window).sum())
    return bool(power_above_bass >= max(MIN_POWER, MIN_SHARE_ABOVE_BASS * power))
