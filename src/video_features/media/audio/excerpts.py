"""Decodes short excerpts of audio streams, to judge a whole recording at a cost that does not grow with its length.

    audio      ------------------------------------------------
    excerpts   --      --      --      --      --      --

The excerpts depend only on the file, so all time ranges get the same verdict.
"""

import logging
from collections.abc import Iterator, Sequence
from fractions import Fraction
from typing import TYPE_CHECKING, Any

import av

from ..._utils.logs import log_and_ignore
from ...errors import MediaError
from ..containers.container import Container, get_same_stream
from ..containers.ffmpeg_calls import FFMPEG_ERRORS
from ..containers.file_track import decode_tracks
from ..source import AudioChunk, ReadOptions, SourceWarnings, Track
from .audio_track import AudioFileTrack

if TYPE_CHECKING:
    from av.audio.stream import AudioStream

log = logging.getLogger(__name__)

NUM_EXCERPTS = 32  # each is one chunk of a quarter of a second
MAX_WHOLE_SECONDS = 30  # a shorter file is decoded whole

StreamChunks = Iterator[tuple[int, AudioChunk | None]]  # a stream's index, and a chunk or None after an error


class _ScannedTrack(AudioFileTrack):
    @property
    def end_seconds(self) -> Fraction | None:
        return self.container.end_seconds  # the stream's own end may take a pass over its index, for each excerpt


def is_decoded_whole(container: Container) -> bool:
    return container.end_seconds is None or container.end_seconds <= MAX_WHOLE_SECONDS


def iter_excerpts(container: Container, streams: Sequence[AudioStream], undecided: set[int]) -> StreamChunks:
    """Yield chunks from all over the streams. The caller removes a stream's index from `undecided` to end it."""
    seconds = container.end_seconds
    if seconds is None or is_decoded_whole(container):
        yield from iter_all_chunks(container, streams, undecided)
        return
    with (
        container.reopen(warnings=_create_quiet_warnings(container)) as reopened,
        log_and_ignore((MediaError, *FFMPEG_ERRORS), log, "Cannot seek, so all audio is decoded"),
    ):
        yield from _decode_excerpt(reopened, streams, undecided, is_first=True)
        for number in range(1, NUM_EXCERPTS):
            if undecided:
                start = reopened.clock_start + seconds * Fraction(number, NUM_EXCERPTS)
                reopened.handle.seek(int(start * av.time_base))
                yield from _decode_excerpt(reopened, streams, undecided, is_first=False)
        return
    yield from iter_all_chunks(container, streams, undecided)


def iter_all_chunks(container: Container, streams: Sequence[AudioStream], undecided: set[int]) -> StreamChunks:
    """Like `iter_excerpts`, but leave nothing out."""
    with container.reopen(warnings=_create_quiet_warnings(container)) as reopened:
        tracks = _create_tracks(reopened, streams, undecided)
        wanted: set[Track] = set(tracks)
        for track, chunk in decode_tracks(reopened, wanted, tracks):
            yield tracks[track], chunk if isinstance(chunk, AudioChunk) else None
            if tracks[track] not in undecided:
                wanted.discard(track)


def _decode_excerpt(
    container: Container, streams: Sequence[AudioStream], undecided: set[int], *, is_first: bool
) -> StreamChunks:
    """Yield the next chunk of each stream. Errors count only at the start, because a seek may cause them."""
    tracks = _create_tracks(container, streams, undecided)
    wanted: set[Track] = set(tracks)
    for track, chunk in decode_tracks(container, wanted, tracks):
        wanted.discard(track)
        if isinstance(chunk, AudioChunk):
            yield tracks[track], chunk
        elif is_first:
            yield tracks[track], None


def _create_tracks(container: Container, streams: Sequence[AudioStream], indices: set[int]) -> dict[Any, int]:
    """Return {track: stream index} for a pass from the container's current position."""
    options = ReadOptions(salvage=True)
    return {
        _ScannedTrack(container, get_same_stream(container.handle, stream), options): stream.index
        for stream in streams
        if stream.index in indices
    }


def _create_quiet_warnings(container: Container) -> SourceWarnings:
    warnings = SourceWarnings(container.location)
    warnings.is_quiet = True  # the pass that uses the audio reports what affects it
    return warnings
