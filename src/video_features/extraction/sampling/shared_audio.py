"""Feeds the samplers of a time range from the audio pass that all ranges of the file share."""

import copy
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import ExitStack
from fractions import Fraction

import numpy as np

from ...errors import MediaError
from ...media import AudioChunk, Frame, FramePredicate, MediaSource, Track
from ...media.audio.audio_track import AudioFileTrack
from ...media.audio.downmix import MonoSamples
from ...media.audio.resampling import MonoResampler
from ...media.audio.shared_pass import AudioRequest, SharedPass, SharedPasses
from .audio_sampler import AudioSampler
from .audiovisual_sampler import AudioPairing
from .base import Sampler

MARGIN_SECONDS = 1  # samplers get this much audio before their range, as a time step may begin before it
MIN_START_SECONDS = 3  # to reach an earlier range, decoding costs no more than opening the file for a shared pass


class _PlaybackResampler(MonoResampler):
    """Returns the samples that a shared pass has already resampled."""

    def __init__(self, original: MonoResampler) -> None:
        super().__init__(original.rate, original.mixer)
        self.current = np.empty(0, np.float32)
        self.tail = np.empty(0, np.float32)  # stays empty if the range ends before the audio does

    def push(self, chunk: AudioChunk) -> MonoSamples:
        return self.current

    def finish(self) -> MonoSamples:
        return self.tail


def read_with_shared_audio(
    source: MediaSource,
    tracks: set[Track],
    wants: FramePredicate | None,
    samplers: Mapping[Track, Sequence[Sampler | None]],
    passes: SharedPasses,
    *,
    in_step: bool,
) -> Generator[tuple[Track, Frame | AudioChunk | MediaError]]:
    """Like `source.samples`, but take the audio of the source's time range from shared passes.

    Args:
        samplers: The samplers that read each track. None stands for samplers that do not exist yet.
        in_step: Yield each frame after the audio that plays until its end.
    """
    start = Fraction(0) if source.segment is None else source.segment.start
    with ExitStack() as stack:
        readers = {}
        for track in tracks:
            if not isinstance(track, AudioFileTrack) or start < MIN_START_SECONDS:
                continue
            resampling = [sampler for sampler in samplers[track] if isinstance(sampler, (AudioSampler, AudioPairing))]
            formats = frozenset(sampler.resampler.format for sampler in resampling)
            request = AudioRequest(formats, needs_waveform=len(resampling) < len(samplers[track]))
            shared = stack.enter_context(passes.borrow(track, request, start))
            if shared is not None:
                readers[track] = _play_back(shared, start - MARGIN_SECONDS, track, tracks, resampling)
        read_until = dict.fromkeys(readers, Fraction(0))
        decoded = tracks.difference(readers)
        # A single track needs no other track in step with it, so it may seek.
        samples = source.samples(decoded, None if in_step else wants, in_step=in_step and len(decoded) > 1)
        for track, sample in samples:
            if in_step and not isinstance(sample, MediaError):
                for audio, reader in readers.items():
                    while read_until[audio] < sample.end_seconds:
                        chunk = next(reader, None)
                        if chunk is None:
                            break
                        yield audio, chunk
                        if isinstance(chunk, AudioChunk):
                            read_until[audio] = chunk.end_seconds
            yield track, sample
            del sample  # free a large frame before the next one is decoded
            decoded.intersection_update(tracks)
        for audio, reader in readers.items():
            for chunk in reader:
                yield audio, chunk


def _play_back(
    shared: SharedPass,
    seconds: Fraction,
    track: AudioFileTrack,
    tracks: set[Track],
    samplers: Sequence[AudioSampler | AudioPairing],
) -> Iterator[AudioChunk | MediaError]:
    """Yield chunks from `seconds` on, until the caller removes `track` from `tracks`, and report their warnings."""
    resamplers = [_PlaybackResampler(sampler.resampler) for sampler in samplers]
    for index, block in enumerate(shared.read_from(track, seconds)):
        if index == 0:
            track.first_byte = shared.first_byte
            for sampler, resampler in zip(samplers, resamplers, strict=True):
                sampler.resampler = resampler
                sampler.skip(shared.start_seconds, block.num_before[resampler.format])
        if block.chunk is None:
            for resampler in resamplers:
                resampler.tail = block.resampled[resampler.format]
            if shared.error is not None and track in tracks:
                yield copy.copy(shared.error)
        elif track in tracks:
            for resampler in resamplers:
                resampler.current = block.resampled[resampler.format]
            block.chunk.warnings = track.container.warnings
            yield block.chunk
        # A pass that has read all packets also checks the end of the file, even if it is no longer needed.
        if track not in tracks and not block.has_read_all_packets:
            break
    for warning in block.warnings:
        track.container.warnings.add(warning)
