"""Finds the audio streams that nobody listens to: silence, and the timecode that cameras record as audio."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import TYPE_CHECKING

import numpy as np
import numpy.typing as npt

from ..containers.container import Container, get_same_stream
from ..containers.file_track import decode_tracks
from ..containers.scan_cache import ScanCache
from ..source import AudioChunk, ReadOptions, SourceWarnings, Track
from .audio_track import AudioFileTrack

if TYPE_CHECKING:
    from av.audio.stream import AudioStream

MAX_SILENT_SWING = 2e-3  # from the lowest to the highest sample: a peak of −60 dB of full scale
JUDGED_CHUNKS = 4  # a second of a stream shows whether it is timecode
# Linear timecode (SMPTE 12M) has 80 bits per frame. Its signal changes sign once for a 0 (a long interval, L) and twice
# for a 1 (two short ones, S). Each frame ends with the bits 0011111111111101.
TIMECODE_SYNC_WORD = re.compile(rb"LLS{24}LSS")
MIN_TIMECODE_FPS = 12  # half of the lowest real rate, because the judged audio may begin with silence

_verdicts = ScanCache[bool](max_hours=1024)


def drop_unused_streams(container: Container, streams: Sequence[AudioStream]) -> list[AudioStream]:
    """Return the streams that are not silent, or that cannot be judged. Each is decoded until its silence ends."""
    if container.is_live or any(stream.codec_context is None for stream in streams):
        return list(streams)
    warnings = SourceWarnings(container.location)
    warnings.is_quiet = True  # the pass that uses the audio reports what affects it
    with container.reopen(warnings=warnings) as reopened:
        options = ReadOptions(salvage=True)
        tracks = [AudioFileTrack(reopened, get_same_stream(reopened.handle, stream), options) for stream in streams]
        is_used = {track: _verdicts.get(track) for track in tracks}
        unknown = [track for track in tracks if is_used[track] is None]
        used = _find_used_tracks(reopened, unknown) if unknown else set()
        for track in unknown:
            is_used[track] = track in used
            _verdicts.put(track, track in used)
    return [stream for stream, track in zip(streams, tracks, strict=True) if is_used[track]]


def _find_used_tracks(container: Container, tracks: Sequence[AudioFileTrack]) -> set[Track]:
    undecided: set[Track] = set(tracks)
    audible: dict[Track, list[AudioChunk]] = {}
    failed = set()
    for track, chunk in decode_tracks(container, undecided, tracks):
        if not isinstance(chunk, AudioChunk):  # an error, which the pass that uses the audio reports
            failed.add(track)
        elif np.ptp(chunk.waveform, axis=0).max() > MAX_SILENT_SWING:
            audible.setdefault(track, []).append(chunk)
            if len(audible[track]) == JUDGED_CHUNKS:
                undecided.discard(track)
    return failed | {track for track, chunks in audible.items() if not _is_timecode(chunks)}


def _is_timecode(chunks: Sequence[AudioChunk]) -> bool:
    if any(chunk.waveform.shape[1] > 1 for chunk in chunks):
        return False
    samples: npt.NDArray[np.float32] = np.concatenate([chunk.waveform[:, 0] for chunk in chunks])
    intervals = np.diff(np.flatnonzero(np.diff(samples > samples.mean())))
    if not len(intervals):
        return False
    is_long = intervals > 0.75 * np.quantile(intervals, 0.9)  # halfway between the two lengths
    num_frames = len(TIMECODE_SYNC_WORD.findall(np.where(is_long, b"L", b"S").tobytes()))
    return num_frames >= MIN_TIMECODE_FPS * len(samples) / chunks[0].rate
