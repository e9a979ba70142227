"""`VideoReader`: the frames of an open source by index or by time, and its audio.

With a time range, indices count from the range's first frame, whereas times still count from the start of the file:

    frame of the file    0     1     2     3     4     5
    time range                     [0.08           )0.2
    index                            0     1     2
    frame_seconds                    0.08  0.12  0.16
"""

from __future__ import annotations

import operator
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from fractions import Fraction
from functools import cached_property, lru_cache
from typing import Any, SupportsFloat, SupportsIndex

import numpy as np
import numpy.typing as npt

from ..errors import MediaError, NotApplicableError, pluralize
from ..messages import Hint, either
from .audio.downmix import Downmixer
from .audio.resampling import MonoResampler
from .rendering.box import Box, crop_rgb
from .source import RGB, AudioChunk, Frame, FramePredicate, FrameTrack, MediaSource, ReadOptions, Track
from .timeline.frame_ranges import FrameRange
from .timeline.segments import Segment, format_seconds
from .timeline.timestamps import MIN_AUDIO_GAP_SECONDS, FrameTimes

FLOAT_ERROR_SECONDS = 1e-6  # 3 * (1 / 25) may fall just short of the start of frame 3
SAMPLE_BYTES = 4


class VideoReader:
    """An open video, or a time range of it, as returned by `open_video` and passed to `VideoModel.read`.

    Frames are RGB, as displayed. Indices count from the first frame of the time range, and seconds from the start of
    the file. Iterating yields each frame, uint8 (H, W, 3), in constant memory. Use a reader in one thread at a time.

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
        channels: str = "mean",
        box: Sequence[int] | None = None,
        owns_source: bool = False,
        on_sample: Callable[[Track, Any], object] = lambda track, sample: None,
    ) -> None:
        self.columns = columns
        self._source = source
        self._options = options
        self._segment = segment or Segment()
        self._max_bytes = max_bytes
        self._channels = channels
        self._box = None if box is None else Box(*box)
        self._owns_source = owns_source
        self._on_sample = on_sample
        self._iteration: Generator[RGB, None, None] | None = None
        self._is_closed = False

    def __enter__(self) -> VideoReader:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the video. The frames that it has returned remain valid."""
        self._end_iteration()
        if self._owns_source and not self._is_closed:
            self._source.warnings.finish()
            self._source.__exit__(None, None, None)
        self._is_closed = True

    @property
    def num_frames(self) -> int:
        """The exact number of frames, whatever the header declares."""
        return len(self._indices)

    @cached_property
    def fps(self) -> float:
        """The average frame rate of the file."""
        _ = self._times  # corrects the rate of a wrong header
        return float(self._track.fps)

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

    @cached_property
    def frame_seconds(self) -> npt.NDArray[np.float64]:
        """The presentation time of each frame, float64 (num_frames,). Read-only."""
        seconds = np.asarray(self._times.starts, np.float64)[self._indices.start : self._indices.stop]
        seconds.flags.writeable = False
        return seconds

    def __len__(self) -> int:
        return self.num_frames

    def __iter__(self) -> Iterator[RGB]:
        self._end_iteration()  # two decoders cannot take turns on one remote file
        self._iteration = iteration = self._decode(self._indices)
        for rgb in iteration:
            yield rgb.copy()  # the frame may be read-only, or a view of the caller's own array
            self._check_open()
            if self._iteration is not iteration:
                raise RuntimeError("another iteration over this video has begun; use itertools.tee or pairwise")

    def get_frames_at(self, indices: Iterable[SupportsIndex]) -> RGB:
        """Decode frames by index. One call for many frames is much faster than many calls.

        Args:
            indices: Frame indices in any order, which may repeat. Negative indices count from the end.

        Returns:
            uint8 (N, H, W, 3), identical to the frames of sequential decoding.

        Raises:
            IndexError: There is no such frame.
            MediaError: A frame cannot be decoded, or the result would exceed the memory limit.
        """
        requested = [self._to_file_index(index) for index in indices]
        if not requested:
            return self.get_frames_at([0])[:0]  # an empty array with the right height and width
        rows_by_index = defaultdict[int, list[int]](list)
        for row, index in enumerate(requested):
            rows_by_index[index].append(row)
        wanted = sorted(rows_by_index)
        what = pluralize(len(requested), "frame")
        self._check_memory(what, len(requested) * self._count_declared_frame_bytes())
        frames = None
        with closing(self._decode(wanted)) as decoded:
            for index, rgb in zip(wanted, decoded, strict=True):
                if frames is None:
                    self._check_memory(what, len(requested) * rgb.nbytes)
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

    def get_frames_played_at(self, seconds: Iterable[SupportsFloat]) -> RGB:
        """Decode the frames that are displayed at these times. See `get_frames_at`.

        Raises:
            IndexError: A time lies outside the video or its time range. The end itself is outside.
        """
        times = np.array([float(time) for time in seconds])
        start = min(float(self._segment.start), self.frame_seconds[0])
        end = self.end_seconds
        for time in times:
            if not start - FLOAT_ERROR_SECONDS <= time < end:
                raise IndexError(f"no frame at {time:g} s: this video is played from {start:g} s to before {end:g} s")
        following = np.searchsorted(self.frame_seconds, times + FLOAT_ERROR_SECONDS, side="right")
        return self.get_frames_at(np.maximum(following - 1, 0))  # the first frame may appear a little late

    def get_audio(self, sample_rate: int) -> npt.NDArray[np.float32]:
        """Decode the audio of the video or its time range. Audio that starts late is preceded by silence.

        Args:
            sample_rate: The rate to resample to, in Hz.

        Returns:
            Mono samples, float32 (n,), with full scale at ±1.

        Raises:
            MediaError: There is no audio, it cannot be decoded, or it would exceed the memory limit.
        """
        self._check_open()
        rate = operator.index(sample_rate)
        if rate <= 0:
            raise ValueError(f"sample_rate must be positive, got {rate}")
        segment = self._segment
        track = self._source.sound_track(self._options)
        start, end = segment.overlap(Fraction(0), track.start_seconds + track.duration())
        self._check_memory(f"{format_seconds(end - start)} of audio", int((end - start) * rate) * SAMPLE_BYTES)
        resampler = MonoResampler(rate, Downmixer(track, self._channels, in_16_bits=False))
        with self._open_samples(track) as chunks:
            return _resample_range(chunks, resampler, segment)

    @property
    def _track(self) -> FrameTrack:
        self._check_open()
        return self._source.frame_track(self._options)

    @cached_property
    def _times(self) -> FrameTimes:
        from .seeking.packet_index import get_exact_frame_times  # these import FFmpeg
        from .video.video_track import VideoFileTrack

        if isinstance(self._track, VideoFileTrack):
            return get_exact_frame_times(self._track)
        return self._source.read_frame_times(self._options)

    @cached_property
    def _indices(self) -> range:
        """The frames of the file that lie in the time range."""
        times = self._times
        indices = FrameRange(self._segment, self._track.fps).indices(len(times.starts), times.start_of)
        if not indices:
            raise self._explain_empty_range("video", times.starts[0], times.end)
        return indices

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
        return self._segment.overlap(self._times.start_of(indices.start), self._times.start_of(indices.stop))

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
            raise IndexError(f"no frame {number}: this video has {pluralize(self.num_frames, 'frame')}")
        return self._indices[number]

    def _decode(self, wanted: Sequence[int]) -> Generator[RGB, None, None]:
        """Yield the frames of the file with these ascending indices. Each is recognized by its presentation time."""
        track, starts = self._track, self._times.starts
        get_start = lru_cache(starts.__getitem__)

        def is_wanted(start: Fraction, end: Fraction) -> bool:
            position = bisect_left(wanted, start, key=get_start)
            return position < len(wanted) and get_start(wanted[position]) < end

        has_packet_times = self._times.keyframes is not None  # only the packet index provides keyframes
        can_skip_frames = has_packet_times and len(wanted) < len(starts)
        wants = is_wanted if can_skip_frames else None
        with self._open_samples(track, wants) as samples:
            frames = self._number_frames(samples)
            covered = range(0)  # the indices that the current frame stands for
            for index in wanted:
                while index >= covered.stop:
                    covered, frame = next(frames)
                if index not in covered:
                    raise self._explain_missing_frame(starts[index])
                yield frame.rgb if self._box is None else crop_rgb(frame.rgb, self._box)

    @contextmanager
    def _open_samples(self, track: Track, wants: FramePredicate | None = None) -> Iterator[Iterator[Any]]:
        """Start a pass over a track. It ends with the block, even if a traceback keeps its generator alive."""
        samples = self._source.samples([track], wants)

        def iter_checked() -> Iterator[Any]:
            for _, sample in samples:
                if isinstance(sample, MediaError):
                    raise sample
                self._on_sample(track, sample)
                yield sample

        try:
            yield iter_checked()
        finally:
            if isinstance(samples, Generator):
                samples.close()

    def _number_frames(self, frames: Iterable[Frame]) -> Iterator[tuple[range, Frame]]:
        """Yield each frame with the indices that it stands for. Reading past the last frame raises MediaError."""
        times = self._times
        index = 0
        for frame in frames:
            if times.start_of(index) != frame.seconds:  # frames were skipped
                index = bisect_left(times.starts, frame.seconds, lo=index)
            if times.start_of(index) != frame.seconds:
                raise self._explain_missing_frame(frame.seconds)
            stop = index + 1
            if self._options.damaged == "drop":  # a frame also replaces the damaged frames after it
                stop = bisect_left(times.starts, frame.end_seconds, lo=stop)
            yield range(index, stop), frame
            index = stop
        raise self._explain_missing_frame(times.start_of(index))

    def _explain_missing_frame(self, seconds: Fraction) -> MediaError:
        return MediaError(
            f"{self._source.location}: the decoded frames do not match the packets at {format_seconds(seconds)}",
            hints=["is the file damaged?"],
        )

    def _count_declared_frame_bytes(self) -> int:
        """Return the size of an RGB frame according to the header. For images and cropped frames, return 0."""
        stream = getattr(self._track, "stream", None)
        if stream is None or self._options.container_crop or self._box is not None:
            return 0
        return int(3 * stream.codec_context.width * stream.codec_context.height)

    def _check_memory(self, what: str, num_bytes: int) -> None:
        if num_bytes > self._max_bytes:
            raise MediaError(
                f"{self._source.location}: {what} would take {num_bytes / 1e6:,.1f} MB, "
                f"and the memory limit is {self._max_bytes / 1e6:,.1f} MB",
                hints=[either("read less at a time", Hint("raise {memory_limit}"))],
            )

    def _check_open(self) -> None:
        if self._is_closed:
            raise ValueError("the video is closed; use it within its `with` block, or within `read`")

    def _end_iteration(self) -> None:
        if self._iteration is not None:
            self._iteration.close()
            self._iteration = None


def _resample_range(
    chunks: Iterator[AudioChunk], resampler: MonoResampler, segment: Segment
) -> npt.NDArray[np.float32]:
    """Return a segment's samples. They are cut after resampling, so that they equal the samples of the full track."""
    first = next(chunks)
    rate = resampler.rate
    delay = first.seconds if first.seconds >= MIN_AUDIO_GAP_SECONDS else 0  # a late start is filled with silence
    origin = first.seconds - delay  # the time of sample 0

    def iter_blocks() -> Iterator[npt.NDArray[np.float32]]:
        yield np.zeros(round(delay * rate), np.float32)
        yield resampler.push(first)
        yield from map(resampler.push, chunks)
        yield resampler.finish()

    parts = [np.empty(0, np.float32)]
    count = 0
    for block in iter_blocks():
        within = segment.select_ticks(range(count, count + len(block)), rate, origin)
        if within:
            parts.append(block[within.start - count : within.stop - count])
        count += len(block)
        if segment.ends_by(origin + Fraction(count, rate)):
            break
    return np.concatenate(parts)
