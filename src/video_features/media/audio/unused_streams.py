"""Finds the audio streams that nobody listens to: silence, and the timecode that cameras record as audio."""

import re
from collections.abc import Sequence
from enum import Enum, auto
from typing import TYPE_CHECKING

import numpy as np
import numpy.typing as npt

from ..containers.container import Container
from ..containers.scan_cache import ScanCache
from ..source import AudioChunk
from .audio_track import AudioFileTrack
from .excerpts import StreamChunks, iter_all_chunks, iter_excerpts

if TYPE_CHECKING:
    from av.audio.stream import AudioStream

MAX_SILENT_SWING = 2e-3  # from the lowest to the highest sample: a peak of −60 dB of full scale
JUDGED_CHUNKS = 4  # a second of a stream shows whether it is timecode
# Linear timecode (SMPTE 12M) has 80 bits per frame. Its signal changes sign once for a 0 (a long interval, L) and twice
# for a 1 (two short ones, S). Each frame ends with the bits 0011111111111101.
TIMECODE_SYNC_WORD = re.compile(rb"LLS{24}LSS")
MIN_TIMECODE_FPS = 12  # half of the lowest real rate, because the judged audio may begin with silence


class Content(Enum):
    AUDIO = auto()  # also if the stream cannot be judged
    SILENCE = auto()
    TIMECODE = auto()


_verdicts = ScanCache[dict[bool, Content]](max_hours=1024)  # by whether all audio was read


def judge_streams(container: Container, streams: Sequence[AudioStream], *, reads_all: bool) -> dict[int, Content]:
    """Return {stream index: content}. Unless `reads_all`, excerpts decide."""
    if container.is_live:
        return {stream.index: Content.AUDIO for stream in streams}
    tracks = {stream.index: AudioFileTrack(container, stream) for stream in streams}
    verdicts = {index: _verdicts.get(track) or {} for index, track in tracks.items()}
    unknown = [index for index in tracks if reads_all not in verdicts[index]]
    if unknown:
        undecided = set(unknown)
        read_chunks = iter_all_chunks if reads_all else iter_excerpts
        contents = _judge_chunks(read_chunks(container, streams, undecided), undecided)
        for index in unknown:
            verdicts[index][reads_all] = contents.get(index, Content.SILENCE)
            _verdicts.put(tracks[index], verdicts[index])
    return {index: verdicts[index][reads_all] for index in tracks}


def is_silent(chunk: AudioChunk) -> bool:
    return all(np.ptp(channel) <= MAX_SILENT_SWING for channel in chunk.waveform.T)


def _judge_chunks(chunks: StreamChunks, undecided: set[int]) -> dict[int, Content]:
    """Return the content of the streams that are not silent."""
    audible: dict[int, list[AudioChunk]] = {}
    failed = set()
    for index, chunk in chunks:
        if chunk is None:  # the pass that uses the audio reports the error
            failed.add(index)
        elif not is_silent(chunk):
            audible.setdefault(index, []).append(chunk)
            if len(audible[index]) == JUDGED_CHUNKS:
                undecided.discard(index)
    contents = {index: Content.TIMECODE if _is_timecode(judged) else Content.AUDIO for index, judged in audible.items()}
    return contents | dict.fromkeys(failed, Content.AUDIO)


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
