"""Lets the time ranges of a file share one pass over its audio, in whatever order they are read.

Seeking would change the samples: the decoder's noise generator, the repair of timestamps and the resampler all depend
on the earlier audio. So one pass runs from the start, pauses between ranges, and saves its output to a temporary file:

    first range      d d d d[d d]                  d: decoded, resampled and saved
    second range       [r r]                       r: read back
    third range               [r d d]

Only a few passes can pause, because each holds a file and a decoder. A shuffled list of more files than that returns
to a pass that had to be closed. Whenever this happens, the next few passes decode ahead, and then close their files.
"""

import copy
import itertools
import logging
import pickle
from array import array
from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Hashable, Iterator
from contextlib import ExitStack, contextmanager
from fractions import Fraction
from typing import NamedTuple

from ..._utils.logs import log_and_ignore
from ..._utils.signals import raise_if_stopped
from ...errors import MediaError
from ...storage.caches.spool import Budget, Spool
from ..containers.container import get_same_stream
from ..containers.file_track import decode_track
from ..containers.late_audio import FullyProbedContainer
from ..containers.media_file import MediaFile
from ..containers.scan_cache import get_track_key
from ..open_source import open_source
from ..source import AudioChunk
from ..sources.source_handle import find_origin
from .audio_track import AudioFileTrack
from .downmix import Downmixer, MonoSamples
from .resampling import MonoFormat, MonoResampler

log = logging.getLogger(__name__)

MAX_PASSES = 4096
MAX_OPEN_PASSES = 32
PASSES_TO_DECODE_AHEAD = 32
DECODE_AHEAD_FACTOR = 2  # later time ranges are expected to end before this multiple of the latest start so far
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

    Blocks that could not be saved or read back are decoded again. Methods take the `track` of the current time range,
    but decode a copy of it, which stays open after that range's source is closed.

    Attributes:
        first_byte: See `AudioFileTrack`. Set once a block has been read.
        start_seconds: The time of the first sample, once a block has been read.
        error: Why the audio ended early, once the last block has been read.
    """

    def __init__(self, origin: str, request: AudioRequest, spool: Spool) -> None:
        self.first_byte = 0
        self.start_seconds = Fraction(0)
        self.error: MediaError | None = None
        self.spool = spool
        self._origin = origin
        self._request = request
        # Of each saved block. The saved blocks are the first blocks of the pass.
        self._offsets = array("q")
        self._sizes = array("q")
        self._chunk_starts = array("d")  # in seconds; the last block of the pass has none
        self._source = ExitStack()
        self._unread: Iterator[AudioBlock] | None = None  # None while the file is closed
        self._num_decoded = 0  # blocks since the file was opened

    @property
    def is_open(self) -> bool:
        return self._unread is not None

    @property
    def is_complete(self) -> bool:
        return len(self._offsets) > len(self._chunk_starts)

    def read_from(self, track: AudioFileTrack, seconds: Fraction) -> Iterator[AudioBlock]:
        """Yield the blocks up to the end of the audio. The first is the last chunk that begins by `seconds`, if any."""
        blocks = self._iter_blocks(track, first=max(0, bisect_right(self._chunk_starts, float(seconds)) - 1))
        block = next(blocks)
        while block.chunk is not None and block.chunk.end_seconds <= seconds:
            following = next(blocks)
            if following.chunk is None:  # the audio ends before `seconds`
                yield block
            block = following
        yield block
        yield from blocks

    def save_until(self, track: AudioFileTrack, seconds: Fraction) -> None:
        """Decode the audio up to `seconds`, for as long as its blocks can be saved."""
        while self.is_open and self._num_decoded == len(self._offsets) and not self._has_saved(seconds):
            raise_if_stopped()
            self._decode_block(track, self._num_decoded)

    def open_file(self, track: AudioFileTrack) -> None:
        """Start decoding from the beginning. Raises MediaError or OSError if the file cannot be opened."""
        self.close_file()
        with ExitStack() as stack:
            source = stack.enter_context(open_source(self._origin, identity=track.container.identity))
            assert isinstance(source, MediaFile)
            source.warnings.is_quiet = True  # each reader reports the warnings of the blocks that it reads
            stream = get_same_stream(source.container.handle, track.stream)
            own_track = type(track)(source.container, stream, track.options)
            self._source = stack.pop_all()
        self._unread = self._decode(own_track)
        self._num_decoded = 0

    def close_file(self) -> None:
        """Free the decoder and its file. To continue after the saved blocks, the pass must start again."""
        self._unread = None
        self._source.close()

    def _has_saved(self, seconds: Fraction) -> bool:
        return bool(self._chunk_starts) and self._chunk_starts[-1] >= seconds

    def _iter_blocks(self, track: AudioFileTrack, first: int) -> Iterator[AudioBlock]:
        for index in itertools.count(first):
            block = self._load_block(index) or self._decode_block(track, index)
            yield block
            if block.chunk is None:
                return

    def _load_block(self, index: int) -> AudioBlock | None:
        block: AudioBlock | None = None
        if index < len(self._offsets):
            with log_and_ignore(OSError, log, "Decoding the saved audio again"):
                data = self.spool.read(self._offsets[index], self._sizes[index])
                block = pickle.loads(data)  # the file is private to this process
        return block

    def _decode_block(self, track: AudioFileTrack, index: int) -> AudioBlock:
        """Decode up to the block with this index, and save the blocks that are new."""
        if self._unread is None or self._num_decoded > index:
            self.open_file(track)
        assert self._unread is not None
        for block in self._unread:
            if self._num_decoded == len(self._offsets):
                self._save(block)
            self._num_decoded += 1
            if self._num_decoded > index:
                break
        if block.chunk is None:
            self.close_file()
        return block

    def _decode(self, track: AudioFileTrack) -> Iterator[AudioBlock]:
        warnings = track.container.warnings
        resamplers = {}
        for mono in self._request.formats:
            resamplers[mono] = MonoResampler(mono.rate, Downmixer(track, mono.channels, in_16_bits=mono.in_16_bits))
        num_before = dict.fromkeys(resamplers, 0)
        for index, chunk in enumerate(decode_track(track)):
            if isinstance(chunk, MediaError):
                self.error = copy.copy(chunk)  # without its traceback
                break
            if index == 0:
                self.start_seconds = chunk.seconds
                self.first_byte = track.first_byte
            # Copy the chunk first, because mixing makes it cache its samples in a second dtype.
            if self._request.needs_waveform:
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

    def _save(self, block: AudioBlock) -> None:
        data = pickle.dumps(block, pickle.HIGHEST_PROTOCOL)
        with log_and_ignore(OSError, log, "Later time ranges will decode the audio again"):
            self._offsets.append(self.spool.append(data))
            self._sizes.append(len(data))
            if block.chunk is not None:
                self._chunk_starts.append(float(block.chunk.seconds))


class SharedPasses:
    """The shared passes of one worker. Not thread-safe.

    All passes save to one temporary file. When that file is full, they are all discarded.

    Args:
        get_budget: Returns the worker's memory budget, which includes a temporary file that is held in memory.
    """

    def __init__(self, get_budget: Callable[[], Budget]) -> None:
        self._get_budget = get_budget
        self._spool: Spool | None = None
        self._passes: dict[Hashable, SharedPass] = {}
        self._open_passes: list[SharedPass] = []  # the least recently used comes first
        self._seen_once = deque[int](maxlen=MAX_PASSES)  # hashes of keys
        self._last_origin = ""
        self._latest_seconds = Fraction(0)  # the latest start of any time range so far
        self._num_to_decode_ahead = 0  # passes
        self._has_overflowed = False  # whether audio was discarded while passes were decoding ahead

    @contextmanager
    def borrow(self, track: AudioFileTrack, request: AudioRequest, start: Fraction) -> Iterator[SharedPass | None]:
        """Yield the pass for a time range that begins at `start`, or None if the caller should decode the track itself.

        After an exception, the pass is discarded, so that the next time range starts afresh.
        """
        origin = find_origin(track.container.identity, None)
        if not isinstance(origin, str):  # the video is in memory
            yield None
            return
        key = origin, get_track_key(track), request
        self._note_range(key, origin, start)
        self._make_room(key)
        shared = self._take_pass(key) or self._create_pass(track, key, origin, request)
        if shared is None:
            yield None
            return
        try:
            yield shared
            if shared.spool is self._spool:  # else the pass of another track has made room
                with log_and_ignore(MediaError, log, "The audio is not kept for other time ranges"):
                    self._keep(key, shared, track)
        finally:
            if key not in self._passes:
                shared.close_file()
            shared.spool.count_as_memory()

    def close(self) -> None:
        for shared in self._open_passes:
            shared.close_file()
        self._open_passes.clear()
        self._passes.clear()
        if self._spool is not None:
            self._spool.close()
            self._spool = None

    def _note_range(self, key: Hashable, origin: str, start: Fraction) -> None:
        shared = self._passes.get(key)
        was_closed_early = shared is not None and not shared.is_open and not shared.is_complete
        if was_closed_early and origin != self._last_origin and not self._has_overflowed:
            self._num_to_decode_ahead = PASSES_TO_DECODE_AHEAD
        self._last_origin = origin
        self._latest_seconds = max(self._latest_seconds, start)

    def _make_room(self, key: Hashable) -> None:
        """Discard all passes if there is no room for more audio, unless the only pass is the one that is needed."""
        if self._spool is None:
            return
        is_full = self._spool.is_full or len(self._passes) > MAX_PASSES
        is_only_pass = self._passes.keys() == {key}
        if is_full and not is_only_pass:
            self._has_overflowed |= self._num_to_decode_ahead > 0
            self._num_to_decode_ahead = 0
            self.close()
        else:
            self._spool.update_limit()

    def _take_pass(self, key: Hashable) -> SharedPass | None:
        shared = self._passes.pop(key, None)
        if shared is not None and shared.is_open:
            self._open_passes.remove(shared)
        return shared

    def _create_pass(
        self, track: AudioFileTrack, key: Hashable, origin: str, request: AudioRequest
    ) -> SharedPass | None:
        container = track.container
        packed = container.identity.packed
        is_temporary_copy = packed is not None and not packed.members[0].is_in_place  # deleted after each range
        if container.is_live or is_temporary_copy or isinstance(container, FullyProbedContainer):
            return None
        if not container.is_local and hash(key) not in self._seen_once:
            self._seen_once.append(hash(key))  # opening a URL again costs requests, so wait for a second range
            return None
        with log_and_ignore((OSError, MediaError), log, "The audio is not shared between time ranges"):
            self._spool = self._spool or Spool(MAX_SAVED_BYTES, self._get_budget())
            shared = SharedPass(origin, request, self._spool)
            shared.open_file(track)
            return shared
        return None

    def _keep(self, key: Hashable, shared: SharedPass, track: AudioFileTrack) -> None:
        """Keep a pass for later time ranges. Raises MediaError if the file cannot be read further."""
        if self._num_to_decode_ahead and shared.is_open:
            self._num_to_decode_ahead -= 1
            shared.save_until(track, DECODE_AHEAD_FACTOR * self._latest_seconds)
            shared.close_file()
        may_be_network_error = shared.error is not None and not track.container.is_local
        if may_be_network_error:
            return
        self._passes[key] = shared
        if shared.is_open:
            self._open_passes.append(shared)
        if len(self._open_passes) > MAX_OPEN_PASSES:
            self._open_passes.pop(0).close_file()
