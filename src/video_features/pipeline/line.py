"""Reads a source once, for one or more features:

    frames or sound → select → chunks, prepared → windows → batches → network → rows with start and end times

Each feature has a `Line`. The thread that reads waits for the networks only if too much is in flight.
"""

from __future__ import annotations

import ctypes
import sys
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from fractions import Fraction
from typing import Any, Protocol

from ..errors import MediaError, reason_of
from ..media import Frame, MediaSource, Sound, Track
from ..runtimes.base import Array
from ..runtimes.memory import memory
from ..runtimes.timing import spent
from .batches import Batches
from .chunks import Item, bytes_until_prepared
from .finite import FiniteCheck
from .rows import JoinedSteps, Row, Span
from .select.base import Sampler
from .select.frames import wants_of
from .select.with_sound import share_resamplers
from .stages import Chain
from .streams import Stream, check_length

REPORT_EVERY_SECONDS = 0.1
RELEASE_EVERY_SECONDS = 10.0  # each release takes milliseconds
HEADER_TOLERANCE_SECONDS = 1  # a video may end this much later than its header states
LARGE_FRAMES = 16  # chunks of frames take at most this part of the memory limit


def read(
    source: MediaSource, lines: Sequence[Line], on_progress: Callable[[float], object] = lambda seconds: None
) -> None:
    """Decode the source once, and push its frames or sound to every line.

    Rows may still be in flight afterwards. Decoding stops as soon as no line needs more of the segment.

    on_progress: called several times a second, and at the end, with the position in the source in seconds
    Raises MediaError if the source cannot be read, after cancelling the work of every line.
    """
    takers: dict[Track, list[Line]] = {}
    for line in lines:
        for track in () if line.is_done else line.sampler.tracks:
            takers.setdefault(track, []).append(line)
    samplers = [line.sampler for line in lines if not line.is_done]
    share_resamplers(samplers)
    in_step = any(len(sampler.tracks) > 1 for sampler in samplers)
    wanted, reached, decoding = set(takers), 0.0, 0.0
    now = reported = released = time.monotonic()
    try:
        samples = source.samples(wanted, wants_of(samplers), in_step=in_step)
        for track, sample in samples:
            decoding += time.monotonic() - now
            for line in tuple(takers[track]):
                if not line.is_done:  # with another track
                    line.push(sample)
                if line.is_done:
                    takers[track].remove(line)
            if not takers[track]:
                wanted.discard(track)
            if not isinstance(sample, MediaError):
                reached = float(sample.end_seconds)
            del sample  # a large picture must not stay in memory while the next one is decoded
            now = time.monotonic()
            if now - reported > REPORT_EVERY_SECONDS:
                on_progress(reached)
                reported = now
            if now - released > RELEASE_EVERY_SECONDS:
                release_free_memory()
                released = now
        spent("decoding", decoding + time.monotonic() - now)
        on_progress(reached)
        for line in lines:
            line.end()
    except BaseException:
        for line in lines:
            line.cancel()
        raise


def release_free_memory() -> None:
    """Release unused heap memory to the system with glibc's malloc_trim. Does nothing if the C library lacks it.

    Decoding allocates and frees buffers of many sizes, so the heap fragments and grows over a long video.
    """
    if sys.platform == "linux" and (trim := getattr(ctypes.CDLL(None), "malloc_trim", None)) is not None:
        trim(0)


class Store(Protocol):
    """Takes the rows of one output."""

    def append(self, row: Array) -> None: ...


class Line:
    """Extracts one feature from one source: frames or sound in, rows out.

    feature: its name, for messages
    streams: the outputs of the feature
    stores: {key of a stream: where its rows go}
    sampler: selects the frames or the sound of the source
    batches: batches that this line shares with other lines
    batch_size: rows in a network pass; None for the default
    settings: those that change the values, for messages
    show: called with each frame before its row comes, for a preview
    spans: {key of a stream: the time of each row so far}
    is_done: True if the line needs no more samples: it failed, or has sampled the whole segment
    source_size: the `size` of the first frame; None without frames
    """

    def __init__(
        self,
        feature: str,
        streams: Sequence[Stream],
        stores: Mapping[str, Store],
        sampler: Sampler,
        source: MediaSource,
        batches: Batches,
        *,
        batch_size: int | None,
        settings: Mapping[str, Any],
        show: Callable[[Any], object] | None = None,
    ) -> None:
        self.sampler = sampler
        self.spans: dict[str, list[Span]] = {stream.key: [] for stream in streams}
        self.error: Exception | None = None
        self.is_done = False
        self.source_size: tuple[int, int] | None = None
        self._feature = feature
        self._streams = streams
        self._stores = stores
        self._source = source
        self._chains = {stream.key: Chain(stream, batch_size, batches) for stream in streams}
        self._steps = {stream.key: JoinedSteps() for stream in streams if stream.steps is not None}
        self._checks = {stream.key: FiniteCheck(stream, settings) for stream in streams}
        self._show = show
        self._items: list[Item] = []  # selected, and not enough for a chunk
        self._frame_size: tuple[int, int] | None = None
        # Frames that are far apart come slowly: none waits for the next one.
        most = 1 if wants_of([sampler]) else max(stream.chain()[0].network.chunk_size for stream in streams)
        self._chunk_size = self._most = most
        self._last_end: Fraction | None = None  # end of the last sample, in seconds
        # Fail before decoding if the segment clearly starts after the end. `end` checks again with the decoded end,
        # as the header may be missing or slightly wrong.
        if sampler.track.is_length_stated:
            self._check_start(sampler.track.end_seconds, tolerance_seconds=HEADER_TOLERANCE_SECONDS)

    def push(self, sample: Frame | Sound | MediaError) -> None:
        """Add the next sample of a track, or the error that ended the track."""
        try:
            if isinstance(sample, MediaError):
                raise sample
            self._last_end = sample.end_seconds
            if self.source_size is None and isinstance(sample, Frame):
                self.source_size = sample.size
            for item in self.sampler.take(sample):
                if isinstance(item, Frame) and item.size != self._frame_size:
                    self._push_items(self._items)
                    self._choose_chunk_size(item)
                self._items.append(item)
                if len(self._items) >= self._chunk_size:
                    self._push_items(self._items)
            self.is_done = self.sampler.has_enough
        except Exception as error:  # fails this feature only, not the other features of the video
            self.fail(error)

    def end(self) -> None:
        """End the tracks. The remaining rows are in flight, or wait in `batches`."""
        for warning in self.sampler.warnings():
            self._source.warnings.add(warning)
        self._check_start(self._last_end)
        if self.error is None:
            try:
                self._push_items([*self._items, *self.sampler.finish()], is_last=True)
                check_length(self._feature, self._streams, self.sampler, self.sampler.taken)
            except Exception as error:
                self.fail(error)

    @property
    def is_ready(self) -> bool:
        """True if `wait` would not wait for a network."""
        return self.error is not None or all(chain.is_ready for chain in self._chains.values())

    def wait(self) -> None:
        """Wait for the rows in flight. Raises the error that prevents one of them."""
        for key, chain in self._chains.items():
            self._append_rows(key, chain.rest())
            if key in self._steps:
                self._append(key, self._steps[key].finish())
            self._checks[key].finish()
        self._drop_unmatched_padded_row()

    def cancel(self) -> None:
        """Cancel the work that has not started."""
        for chain in self._chains.values():
            chain.cancel()

    def fail(self, error: Exception) -> Exception:
        """End the line with an error, which names the source."""
        self.cancel()
        self.is_done = True
        self.error = MediaError(reason_of(error, self._source.location)) if isinstance(error, MediaError) else error
        return self.error

    def _choose_chunk_size(self, frame: Frame) -> None:
        """Take smaller chunks of large frames, as the frames of a chunk are decoded before their memory is counted."""
        self._frame_size = frame.size
        that_fit = memory().limit // (LARGE_FRAMES * max(1, bytes_until_prepared([frame])))
        self._chunk_size = max(1, min(self._most, that_fit))

    def _push_items(self, items: list[Item], *, is_last: bool = False) -> None:
        """Hand on the items of a chunk, which may be empty."""
        self._items = []
        if self._show is not None:
            for item in items:
                self._show(item)
        for key, chain in self._chains.items():
            self._append_rows(key, chain.end(items) if is_last else chain.push(items))

    def _check_start(self, end: Fraction | None, *, tolerance_seconds: int = 0) -> None:
        try:
            self.sampler.check_start(end, tolerance_seconds=tolerance_seconds)
        except MediaError as error:
            self.error = self.error or self.fail(error)

    def _append_rows(self, key: str, rows: Iterable[Row]) -> None:
        """Add the rows of the next windows."""
        if key in self._steps:
            rows = (step for row in rows for step in self._steps[key].push(row))
        self._append(key, rows)

    def _append(self, key: str, rows: Iterable[Row]) -> None:
        spans, store, check = self.spans[key], self._stores[key], self._checks[key]
        for row in rows:
            if check.is_finite(len(spans), row):
                store.append(row.value)
            spans.append(row.span)

    def _drop_unmatched_padded_row(self) -> None:
        """Drop the padded last row of a stream if another stream has no such row.

        A tail of one frame can fill a padded window of frames, but gives no row of flow, which needs pairs of frames.
        """
        row_count = min(map(len, self.spans.values()))
        for spans in self.spans.values():
            if len(spans) > row_count and spans[-1].padding:
                spans.pop()
