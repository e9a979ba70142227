"""`VideoReader`: the frames of an open source by index or by time, and its audio.

With a time range, indices count from the range's first frame, whereas times still count from the start of the file:

    frame of the file    0     1     2     3     4     5
    time range                     [0.08           )0.2
    index                            0     1     2
    frame_seconds                    0.08  0.12  0.16
"""

import operator
import os
import sys
from collections import defaultdict
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from copy import deepcopy
from dataclasses import replace
from fractions import Fraction
from functools import cached_property, partial
from typing import Any, SupportsFloat, SupportsIndex

import numpy as np
import numpy.typing as npt

from .._utils.process import leak, leak_after_fork
from ..errors import MediaError, NotApplicableError, pluralize
from ..messages import Hint, either
from .audio.audio_track import AudioFileTrack
from .audio.downmix import Downmixer
from .containers.media_file import MediaFile
from .identification.identity import Source
from .rendering.box import Box, crop_rgb
from .seeking.audio_ranges import read_audio_range
from .seeking.frame_cursor import FrameCursor
from .seeking.frame_locator import FrameLocator, FrameMismatchError
from .source import RGB, Frame, MediaSource, ReadOptions, Track
from .sources.source_handle import SourceHandle
from .timeline.segments import Segment, format_seconds

FLOAT_ERROR_SECONDS = 1e-6  # 3 * (1 / 25) may fall just short of the start of frame 3
# Matroska rounds frame times to milliseconds, so times that differ by less than 1 ms may refer to the same frame.
CONTAINER_ROUNDING_SECONDS = 0.00099
MAX_TOLERANCE_FRAMES = 0.4  # below 0.5, so that the middle of a frame never snaps to the next frame
SAMPLE_BYTES = 4


def _ignore_sample(track: Track, sample: Any) -> None:
    pass


class VideoReader:
    """An open video, or a time range of it, as returned by `open_video` and passed to `VideoModel.read`.

    Frames are RGB, as displayed. Indices count from the first frame of the time range, and seconds from the start of
    the file. Iterating yields each frame, uint8 (H, W, 3), in constant memory. Use a reader in one thread at a time.
    After a fork or pickling, as in the workers of a `DataLoader`, a reader opens its source again.

    Attributes:
        columns: The other cells of the video's row in its list, by column name. Cells of CSV and .xlsx are strings.
    """

    def __init__(
        self,
        source: MediaSource,
        options: ReadOptions,
        *,
        segment: Segment | None,
        columns: Mapping[str, Any],
        max_bytes: int,
        box: Sequence[int] | None = None,
        opened_from: Source | None = None,
        on_sample: Callable[[Track, Any], object] = _ignore_sample,
        on_file_property: Callable[[str], object] | None = None,
    ) -> None:
        self.columns = columns
        self._handle = SourceHandle(source, opened_from)
        self._options = options
        self._segment = segment or Segment()
        self._max_bytes = max_bytes
        self._box = None if box is None else Box(*box)
        self._on_sample = on_sample
        self._identity = replace(source.identity, resolved=None)  # `resolved` may hold an open archive
        # The passes over a remote file have one file position, so only one of them may be paused at a time.
        self._shares_position = isinstance(source, MediaFile) and not source.container.is_cheap_to_scan
        self._cursor = FrameCursor()
        self._on_file_property = on_file_property
        self._iteration: Generator[RGB] | None = None
        self._iteration_pid = 0  # the process that began the iteration

    def __getstate__(self) -> dict[str, Any]:
        return {**self.__dict__, "_iteration": None, "_on_sample": _ignore_sample}

    def __copy__(self) -> VideoReader:
        return deepcopy(self)  # a copy that shared the source would close it for both readers

    def __del__(
        self, is_finalizing: Callable[[], bool] = sys.is_finalizing, leak: Callable[[object], None] = leak
    ) -> None:
        # Close the container now. Otherwise the garbage collector might free it in a forked process, which can hang.
        try:
            self.close()
        except Exception:
            # At exit, the globals of any module may already be None. That is why the functions here are arguments.
            if not is_finalizing():
                raise
            leak(self)  # freeing its paused generators would fail too

    def __enter__(self) -> VideoReader:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the video. The frames that it has returned remain valid."""
        self._cursor.close()
        self._end_iteration()
        self._handle.close()

    @property
    def path(self) -> str:
        """The absolute path, or the URL without credentials. For a video in memory, a hash of its content."""
        self._note_file_property("path")
        return self._identity.content_address

    @property
    def name(self) -> str:
        """The file name without its suffix: `a` for `videos/a.mp4`."""
        self._note_file_property("name")
        return self._identity.name

    @property
    def num_frames(self) -> int:
        """The exact number of frames, whatever the header declares."""
        return len(self._indices)

    @cached_property
    def fps(self) -> float:
        """The average frame rate of the file."""
        return float(self._locator.measure_fps())

    @property
    def start_seconds(self) -> float:
        """When the first frame appears or, in a file without video, when the audio starts."""
        start, _ = self._extent
        return float(start)

    @property
    def end_seconds(self) -> float:
        """The end of the last frame, or of the time range if that comes first."""
        _, end = self._extent
        return float(end)

    @property
    def duration_seconds(self) -> float:
        """The time from `start_seconds` to `end_seconds`."""
        start, end = self._extent
        return float(end - start)

    @property
    def frame_seconds(self) -> npt.NDArray[np.float64]:
        """The presentation time of each frame, float64 (num_frames,). Read-only."""
        seconds = self._locator.seconds[self._indices.start : self._indices.stop]
        seconds.flags.writeable = False
        return seconds

    def __len__(self) -> int:
        return self.num_frames

    def __iter__(self) -> Iterator[RGB]:
        self._cursor.close()
        self._end_iteration()  # two iterations would share one file position in a remote file
        self._iteration = iteration = self._decode_all()
        self._iteration_pid = pid = os.getpid()
        leak_after_fork(iteration)
        for rgb in iteration:
            yield rgb.copy()  # the frame may be read-only, or a view of the caller's own array
            if pid != os.getpid():
                raise RuntimeError("this iteration began in another process; iterate over the video again")
            self._handle.check_open()
            if self._iteration is not iteration:
                raise RuntimeError("another iteration over this video has begun; use itertools.tee or pairwise")
        self._end_iteration()

    def get_frames_at(self, indices: Iterable[SupportsIndex]) -> RGB:
        """Decode frames by index. Calls with ascending indices continue where the previous call has ended.

        Args:
            indices: Frame indices in any order, which may repeat. Negative indices count from the end.

        Returns:
            uint8 (N, H, W, 3), identical to the frames of sequential decoding.

        Raises:
            IndexError: There is no such frame.
            MediaError: A frame cannot be decoded, or the result would exceed the memory limit.
        """
        requested = list(indices)
        return self._read_with_fallback(lambda: requested)

    def get_frames_played_at(self, seconds: Iterable[SupportsFloat]) -> RGB:
        """Decode the frames that are displayed at these times. See `get_frames_at`.

        A time that is just before the start of a frame selects that frame if the difference is a rounding error, such
        as from float32 or from the container's millisecond timestamps.

        Raises:
            IndexError: A time lies outside the video or its time range. The end time is exclusive.
        """
        times = np.array([float(time) for time in seconds])
        return self._read_with_fallback(partial(self._find_frames_played_at, times))

    def get_audio(self, sample_rate: int, *, mono: bool = True) -> npt.NDArray[np.float32]:
        """Decode the audio of the video or its time range. Audio that starts late is preceded by silence.

        Args:
            sample_rate: The rate to resample to, in Hz.
            mono: Whether to mix the channels, as the `channels` setting specifies.

        Returns:
            float32 (n,) with full scale at ±1. With `mono=False`, (channels, n) in FFmpeg's channel order.

        Raises:
            MediaError: There is no audio, it cannot be decoded, or it would exceed the memory limit.
        """
        rate = operator.index(sample_rate)
        if rate <= 0:
            raise ValueError(f"sample_rate must be positive, got {rate}")
        track = self._source.sound_track(self._options)
        assert isinstance(track, AudioFileTrack)
        self._check_audio_memory(track, rate * SAMPLE_BYTES * (1 if mono else track.channels))
        mixer = Downmixer(track, self._options.channels, in_16_bits=False) if mono else None
        samples = read_audio_range(track, self._segment, rate, mixer, partial(self._on_sample, track))
        return np.ascontiguousarray(samples.T)

    @property
    def _source(self) -> MediaSource:
        return self._handle.get()

    @cached_property
    def _locator(self) -> FrameLocator:
        return FrameLocator(self._handle, self._options, self._segment)

    @property
    def _indices(self) -> range:
        """The frames of the file that lie in the time range."""
        locator = self._locator
        if not locator.indices:
            raise self._explain_empty_range("video", *locator.find_video_extent())
        return locator.indices

    @cached_property
    def _extent(self) -> tuple[Fraction, Fraction]:
        try:
            indices = self._indices
        except NotApplicableError:
            audio = self._source.sound_track(self._options)
            end = audio.start_seconds + audio.duration()
            if self._segment.start >= end:
                raise self._explain_empty_range("audio", audio.start_seconds, end) from None
            return self._segment.overlap(audio.start_seconds, end)
        times = self._locator.times
        return self._segment.overlap(times.start_of(indices.start), times.start_of(indices.stop))

    @property
    def _subject(self) -> str:
        return "this video" if self._segment == Segment() else "this time range"

    def _explain_empty_range(self, media_type: str, start: Fraction, end: Fraction) -> MediaError:
        return MediaError(
            f"{self._source.location}: there is no {media_type} {self._segment.describe()}: "
            f"it lasts from {format_seconds(start)} to {format_seconds(end)}"
        )

    def _to_file_index(self, index: SupportsIndex) -> int:
        if isinstance(index, bool) or "bool" in str(getattr(index, "dtype", "")):
            raise TypeError("expected frame indices, got booleans; convert a mask with np.flatnonzero")
        number = operator.index(index)
        if not -self.num_frames <= number < self.num_frames:
            raise IndexError(f"no frame {number}: {self._subject} has {pluralize(self.num_frames, 'frame')}")
        return self._indices[number]

    def _find_frames_played_at(self, times: npt.NDArray[np.float64]) -> npt.NDArray[np.intp]:
        """Return the index of the frame that is displayed at each time, allowing for rounding."""
        starts = self.frame_seconds
        start = min(float(self._segment.start), starts[0])
        end = self.end_seconds
        tolerances = _estimate_rounding_errors(times, self._locator)
        for time, tolerance in zip(times, tolerances, strict=True):
            if not start - tolerance <= time < end:
                raise IndexError(
                    f"no frame at {time:g} s: {self._subject} is played from {start:g} s to before {end:g} s"
                )
        displayed = np.searchsorted(starts, times, side="right") - 1
        displayed = np.maximum(displayed, 0)  # the first frame may appear a little late
        # A time just before the next frame's start is probably that start, rounded down, so it selects the next frame.
        following = np.minimum(displayed + 1, len(starts) - 1)
        frame_durations = starts[following] - starts[displayed]
        tolerances = np.minimum(tolerances, MAX_TOLERANCE_FRAMES * frame_durations)
        return np.where(starts[following] - times <= tolerances, following, displayed)

    def _read_with_fallback(self, find_indices: Callable[[], Iterable[SupportsIndex]]) -> RGB:
        """Read frames. If the packet index proves wrong, renumber the frames and try once more."""
        try:
            return self._read_frames(find_indices())
        except FrameMismatchError as mismatch:
            self._renumber_frames(mismatch)
        return self._read_frames(find_indices())

    def _read_frames(self, indices: Iterable[SupportsIndex]) -> RGB:
        """Return the frames at `indices` as (N, H, W, 3). Each distinct frame is decoded once, in file order."""
        self._handle.check_open()
        requested = [self._to_file_index(index) for index in indices]
        if not requested:
            return self.get_frames_at([0])[:0]  # an empty array with the right height and width
        rows_by_index = defaultdict[int, list[int]](list)
        for row, index in enumerate(requested):
            rows_by_index[index].append(row)
        wanted = sorted(rows_by_index)
        frames = None
        if self._shares_position and self._iteration is not None and self._iteration_pid == os.getpid():
            self._cursor.close()
        with closing(self._cursor.read(self._locator, wanted, self._on_sample)) as decoded:
            for index, rgb in zip(wanted, map(self._to_rgb, decoded), strict=True):
                if frames is None:  # the first frame gives the real size, which may differ from the header's
                    self._check_memory(pluralize(len(requested), "frame"), len(requested) * rgb.nbytes)
                    frames = np.empty((len(requested), *rgb.shape), np.uint8)
                if rgb.shape != frames.shape[1:]:
                    raise MediaError(
                        f"{self._source.location}: the frames differ in shape: {frames.shape[1:]} and {rgb.shape}",
                        hints=["iterate over the video, and resize each frame"],
                    )
                for row in rows_by_index[index]:
                    frames[row] = rgb
        assert frames is not None
        return frames

    def _decode_all(self) -> Generator[RGB]:
        """Yield each frame of the time range.

        Frames are numbered from the file's packets. If decoding contradicts these numbers, renumber the frames, and
        resume after the frames that were already yielded.
        """
        indices = self._indices
        initial_times = self._locator.times
        num_yielded = 0
        try:
            with closing(self._decode(indices)) as decoded:
                for rgb in decoded:
                    yield rgb
                    num_yielded += 1
        except FrameMismatchError as mismatch:
            # Skip the renumbering if another read, such as `get_frames_at` in the caller's loop, has already done it.
            if self._locator.times is initial_times:
                self._renumber_frames(mismatch)
        else:
            return
        yield from self._decode(self._indices[num_yielded:])

    def _decode(self, wanted: Sequence[int]) -> Generator[RGB]:
        """Yield the frames of the file with these ascending indices."""
        with closing(self._locator.decode(wanted, self._on_sample)) as frames:
            yield from map(self._to_rgb, frames)

    def _to_rgb(self, frame: Frame) -> RGB:
        return frame.rgb if self._box is None else crop_rgb(frame, self._box)

    def _renumber_frames(self, mismatch: FrameMismatchError) -> None:
        self._cursor.close()
        self._locator.fall_back_to_sequential(mismatch)
        for cached in ("fps", "_extent"):
            self.__dict__.pop(cached, None)

    def _check_memory(self, what: str, num_bytes: int) -> None:
        if num_bytes > self._max_bytes:
            raise MediaError(
                f"{self._source.location}: {what} would take {num_bytes / 1e6:,.1f} MB, "
                f"and the memory limit is {self._max_bytes / 1e6:,.1f} MB",
                hints=[either("read less at a time", Hint("raise {memory_limit}"))],
            )

    def _check_audio_memory(self, track: AudioFileTrack, bytes_per_second: int) -> None:
        segment = self._segment
        if segment.end is not None and (segment.end - segment.start) * bytes_per_second <= self._max_bytes:
            return  # measuring the track's duration could mean decoding all of it
        start, end = segment.overlap(Fraction(0), track.start_seconds + track.duration())
        self._check_memory(f"{format_seconds(end - start)} of audio", int((end - start) * bytes_per_second))

    def _note_file_property(self, name: str) -> None:
        """Report an access to the video's path or name, since the model's outputs depend on the value."""
        if self._on_file_property is not None:
            self._on_file_property(name)

    def _end_iteration(self) -> None:
        if self._iteration is not None and self._iteration_pid == os.getpid():
            self._iteration.close()
        self._iteration = None


def _estimate_rounding_errors(times: npt.NDArray[np.float64], locator: FrameLocator) -> npt.NDArray[np.float64]:
    """Return by how many seconds each time may precede the start of the frame that it was computed from."""
    errors = np.full(len(times), FLOAT_ERROR_SECONDS)
    # Detect float32 times by their values, because the caller may have converted them to Python floats.
    is_float32 = np.isfinite(times) & (times.astype(np.float32) == times)
    errors[is_float32] += np.finfo(np.float32).eps * np.abs(times[is_float32])
    durations = np.diff(locator.seconds)
    is_uneven = len(durations) > 0 and np.ptp(durations) > FLOAT_ERROR_SECONDS
    if is_uneven or locator.skips_uneven_frames:  # evenly spaced timestamps were not rounded
        errors += CONTAINER_ROUNDING_SECONDS
    return errors
