"""Lets the time ranges of a file share one pass over its audio, in whatever order they are read.

Seeking would change the samples: the decoder's noise generator, the repair of timestamps and the resampler all depend
on the earlier audio. So one pass runs from the start, pauses between ranges, and saves its output to a temporary file:

    first range      d d d d[d d]                  d: decoded, resampled and saved
    second range       [r r]                       r: read back
    third range               [r d d]
"""

from __future__ import annotations

import copy
import logging
import pickle
import shutil
import tempfile
from array import array
from bisect import bisect_right
from collections import deque
from collections.abc import Hashable, Iterator
from contextlib import ExitStack, contextmanager
from fractions import Fraction
from typing import NamedTuple

from ..._utils.logs import log_and_ignore
from ...errors import MediaError
from ..containers.container import get_same_stream
from ..containers.file_track import decode_track
from ..containers.media_file import MediaFile
from ..containers.scan_cache import get_track_key
from ..open_source import open_source
from ..source import AudioChunk
from ..sources.source_handle import find_origin
from .audio_track import AudioFileTrack
from .downmix import Downmixer, MonoSamples
from .resampling import MonoFormat, MonoResampler

log = logging.getLogger(__name__)

MAX_PASSES = 32  # each keeps two files open
MAX_SAVED_BYTES = 4 << 30  # of all passes together: 18 hours at 16 kHz


class AudioRequest(NamedTuple):
    """What the readers of a pass need."""

    formats: frozenset[MonoFormat]
    needs_waveform: bool  # the decoded channels, at their own rate


class AudioBlock(NamedTuple):
    """A decoded chunk and its resampled audio. The last block of a pass has no chunk, and flushes the resamplers."""

    chunk: AudioChunk | None  # it has only its times, unless the request needs the waveform
    resampled: dict[MonoFormat, MonoSamples]
    num_before: dict[MonoFormat, int]  # the resampled samples in all earlier blocks
    warnings: tuple[str, ...]  # all warnings of a pass that stops after this block
    has_read_all_packets: bool


class SharedPass:
    """A pass over an audio track that can be read again from any time. It has one reader at a time.

    Attributes:
        track: The pass's own copy of the track, which stays open after the source of the first range is closed.
        start_seconds: The time of the first sample, once a block has been read.
        error: Why the audio ended early, once the last block has been read.
        is_reusable: False once a block could not be saved. The current reader still gets all blocks.
        max_bytes: The limit for `num_bytes`.
    """

    def __init__(self, track: AudioFileTrack, origin: str, request: AudioRequest) -> None:
        with ExitStack() as stack:
            self._file = stack.enter_context(tempfile.TemporaryFile(buffering=0))
            source = stack.enter_context(open_source(origin, identity=track.container.identity))
            assert isinstance(source, MediaFile)
            source.warnings.is_quiet = True  # each reader reports the warnings of the blocks that it reads
            self.track = AudioFileTrack(source.container, get_same_stream(source.container.handle, track.stream))
            self._resources = stack.pop_all()
        self.start_seconds = Fraction(0)
        self.error: MediaError | None = None
        self.is_reusable = True
        self.max_bytes = MAX_SAVED_BYTES
        self._chunk_starts = array("d")  # in seconds
        self._offsets = array("q", [0])  # block k is saved in the bytes from offset k to offset k + 1
        self._unread = self._decode(request)

    @property
    def num_bytes(self) -> int:
        return self._offsets[-1]

    def read_from(self, seconds: Fraction) -> Iterator[AudioBlock]:
        """Yield the blocks up to the end of the audio. The first block begins at or before `seconds`, if any does."""
        first = max(0, bisect_right(self._chunk_starts, float(seconds)) - 1)
        for index in range(first, len(self._offsets) - 1):
            start, stop = self._offsets[index : index + 2]
            self._file.seek(start)
            yield pickle.loads(self._file.read(stop - start))  # the file is private to this process
        for block in self._unread:
            if self.is_reusable:
                self.is_reusable = self._try_save(block)
            yield block

    def close(self) -> None:
        self._unread = iter(())
        self._resources.close()

    def _decode(self, request: AudioRequest) -> Iterator[AudioBlock]:
        track = self.track
        warnings = track.container.warnings
        resamplers = {}
        for mono in request.formats:
            resamplers[mono] = MonoResampler(mono.rate, Downmixer(track, mono.channels, in_16_bits=mono.in_16_bits))
        num_before = dict.fromkeys(resamplers, 0)
        for index, chunk in enumerate(decode_track(track)):
            if isinstance(chunk, MediaError):
                self.error = copy.copy(chunk)  # without its traceback
                break
            if index == 0:
                self.start_seconds = chunk.seconds
            # Copy the chunk first, because mixing makes it cache its samples in a second dtype.
            if request.needs_waveform:
                saved = copy.copy(chunk)
                saved.warnings = None
            else:
                saved = AudioChunk(chunk.seconds, chunk.end_seconds, chunk.rate)
            resampled = {mono: resampler.push(chunk) for mono, resampler in resamplers.items()}
            texts = (*warnings.texts(), *track.list_final_warnings())
            yield AudioBlock(saved, resampled, num_before, texts, track.has_read_all_packets)
            num_before = {mono: num_before[mono] + len(resampled[mono]) for mono in resamplers}
        resampled = {mono: resampler.finish() for mono, resampler in resamplers.items()}
        yield AudioBlock(None, resampled, num_before, warnings.texts(), has_read_all_packets=True)

    def _try_save(self, block: AudioBlock) -> bool:
        data = pickle.dumps(block, pickle.HIGHEST_PROTOCOL)
        try:
            self._file.seek(self.num_bytes)
            if self.num_bytes + len(data) > self.max_bytes or self._file.write(data) != len(data):
                raise OSError("the temporary file has no more room")
        except OSError as error:
            log.debug("%s: later time ranges will decode the audio again: %s", self.track.container.location, error)
            return False
        self._offsets.append(self.num_bytes + len(data))
        if block.chunk is not None:
            self._chunk_starts.append(float(block.chunk.seconds))
        return True


class SharedPasses:
    """The shared passes of the files that one worker has read most recently. Not thread-safe."""

    def __init__(self) -> None:
        self._passes: dict[Hashable, SharedPass] = {}  # the least recently used comes first
        self._seen_once = deque[Hashable](maxlen=MAX_PASSES)

    @contextmanager
    def borrow(self, track: AudioFileTrack, request: AudioRequest) -> Iterator[SharedPass | None]:
        """Yield the pass over a track, or None if the caller should decode the track itself.

        After an exception, the pass is discarded, so that the next time range starts afresh.
        """
        origin = find_origin(track.container.identity, None)
        if not isinstance(origin, str):  # the video is in memory
            yield None
            return
        key = origin, get_track_key(track), request
        shared = self._passes.pop(key, None)
        if shared is None and self._admit(track, key):
            with log_and_ignore((OSError, MediaError), log, "The audio is not shared between time ranges"):
                shared = SharedPass(track, origin, request)
        if shared is None:
            yield None
            return
        try:
            self._make_room(shared)
            yield shared
            may_be_network_error = shared.error is not None and not track.container.is_local
            if shared.is_reusable and not may_be_network_error:
                self._passes[key] = shared
        finally:
            if key not in self._passes:
                shared.close()

    def close(self) -> None:
        while self._passes:
            self._close_oldest()

    def _admit(self, track: AudioFileTrack, key: Hashable) -> bool:
        """Note a time range of a track that has no pass, and return whether to start a pass."""
        container = track.container
        packed = container.identity.packed
        is_temporary_copy = packed is not None and not packed.members[0].is_in_place  # deleted after each range
        if container.is_live or is_temporary_copy:
            return False
        if container.is_local or key in self._seen_once:
            return True
        self._seen_once.append(key)  # opening a URL again costs requests, so wait for a second range
        return False

    def _make_room(self, shared: SharedPass) -> None:
        """Close old passes until they take at most half of the space, and let `shared` have the rest."""
        available = shutil.disk_usage(tempfile.gettempdir()).free + self._count_bytes() + shared.num_bytes
        limit = min(MAX_SAVED_BYTES, available // 4)  # other workers and the outputs may be on the same disk
        while len(self._passes) >= MAX_PASSES or self._count_bytes() > limit // 2:
            self._close_oldest()
        shared.max_bytes = limit - self._count_bytes()

    def _count_bytes(self) -> int:
        return sum(shared.num_bytes for shared in self._passes.values())

    def _close_oldest(self) -> None:
        self._passes.pop(next(iter(self._passes))).close()
