"""Reads the frames or the audio of arbitrary time ranges, for clips and thumbnails. Seeks where that is exact."""

import logging
import math
from collections import deque
from collections.abc import Generator, Iterator
from contextlib import closing, suppress
from fractions import Fraction
from typing import Any

import av
import numpy as np
import numpy.typing as npt

from ..._utils.logs import log_and_ignore
from ...errors import MediaError
from ..audio.audio_track import AudioFileTrack
from ..audio.channel_layouts import is_custom
from ..audio.format_converter import AudioFormatConverter
from ..containers.ffmpeg_calls import FFMPEG_ERRORS
from ..containers.file_track import decode_track
from ..encoding.audio_encoder import to_audio_frame
from ..open_source import open_source
from ..source import PLAYBACK_READ_OPTIONS, RGB, AudioChunk, Frame, FrameTrack, MediaSource, iter_samples
from ..timeline.segments import Segment
from ..video.video_track import VideoFileTrack
from .seek import SEEKABLE_AUDIO_FORMATS, decode_from

log = logging.getLogger(__name__)

Waveform = npt.NDArray[np.float32]  # (n, channels)

PREROLL_SECONDS = 1  # decoded before a range, as each packet of a lossy codec depends on earlier ones
MIN_SEEK_SECONDS = 10  # to skip less audio than this, keep decoding instead of seeking
HISTORY_SECONDS = 5  # decoded audio stays buffered this long, because the next range may overlap the last
STILLS_FPS = 25  # assumed for thumbnails of an image folder, which has no rate


class FrameReader:
    """Reads a track's frames for several time ranges, which must be requested in ascending order.

    If the file does not allow exact seeking, each request continues the same sequential decoding pass.
    """

    def __init__(self, source: MediaSource, track: FrameTrack) -> None:
        self._source = source
        self._track = track
        self._sequential: Iterator[Frame] = iter_samples(source, track)
        self._error: MediaError | None = None  # what ended the sequential pass

    def read_from(self, seconds: Fraction) -> Generator[Frame]:
        """Yield frames, starting at or before `seconds`. Close the generator before the next call.

        Raises:
            MediaError: Decoding failed. Later ranges may still be readable.
        """
        has_frames = False
        if isinstance(self._track, VideoFileTrack) and self._track.can_start_at_keyframes:
            with closing(decode_from(self._track, seconds)) as frames:
                for frame in frames:
                    if isinstance(frame, MediaError):
                        raise frame
                    if frame.is_damaged:
                        self._source.warnings.add("some frames are damaged, and are kept as the decoder repaired them")
                    has_frames = True
                    yield frame
        if not has_frames:  # seeking is impossible or found no frame, so decode in order
            yield from self._continue_sequential_pass()

    def _continue_sequential_pass(self) -> Iterator[Frame]:
        if self._error is not None:
            raise self._error
        try:
            while (frame := next(self._sequential, None)) is not None:  # `yield from` would close the shared pass
                yield frame
        except MediaError as error:
            self._error = error
            raise


class AudioReader:
    """Random access to an audio track. Roughly ascending requests decode each packet at most once.

    Attributes:
        rate: The sample rate in Hz.
        end: The number of samples up to the end of the audio, or None until decoding has reached it.
    """

    def __init__(self, track: AudioFileTrack) -> None:
        if not track.rate or not track.channels:
            raise MediaError(f"{track.container.location}: the audio stream declares no sample rate or no channels")
        self.track = track
        self.rate = track.rate
        self._layout = _name_layout(track.layout, track.channels)
        self.end: int | None = None  # the index after the last sample, once decoding has reached it
        self._can_seek = track.container.format in SEEKABLE_AUDIO_FORMATS
        self._chunks: Generator[Any] | None = None
        self._buffer: deque[tuple[int, Waveform]] = deque()  # (index of the first sample, samples)
        self._first: float = -math.inf  # earlier samples were skipped or dropped from the buffer
        self._stop = 0  # the end of the decoded samples
        self._error: MediaError | None = None

    def read(self, first: int, stop: int) -> Waveform:
        """Return the samples [first, stop), where sample 0 is at 0 s, with silence where the track has none.

        Raises:
            MediaError: The range cannot be decoded.
        """
        # The samples [self._first, self._stop) are buffered. `self.end` is None until decoding reaches the end.
        is_far_ahead = self._can_seek and self.end is None and first - self._stop > MIN_SEEK_SECONDS * self.rate
        if self._chunks is None or first < self._first or is_far_ahead:
            self._restart(first)
        while self._stop < stop and self._decode_chunk():
            self._drop_before(first - HISTORY_SECONDS * self.rate)
        waveform = np.zeros((stop - first, self.track.channels), np.float32)
        # Copy the part of each buffered chunk that overlaps the range.
        for start, samples in self._buffer:
            since, until = max(first, start), min(stop, start + len(samples))
            if since < until:
                waveform[since - first : until - first] = samples[since - start : until - start]
        return waveform

    def close(self) -> None:
        if self._chunks is not None:
            self._chunks.close()

    def _restart(self, first: int) -> None:
        self.close()
        self._buffer.clear()
        self._first = -math.inf
        self._stop = min(0, first)
        self._error = None
        self._chunks = self._decode_from(Fraction(first, self.rate))

    def _decode_from(self, seconds: Fraction) -> Generator[Any]:
        """Yield audio chunks, beginning at or before `seconds`. If decoding fails, the last item is a MediaError."""
        seconds = min(seconds, self.track.end_seconds or seconds)
        target = seconds - PREROLL_SECONDS
        if self._can_seek and target > self.track.start_seconds:
            with (
                self.track.reopen() as reopened,
                log_and_ignore(FFMPEG_ERRORS, log, "Decoding the audio from its start"),
            ):
                # Seek in the default stream, because Matroska indexes only the video.
                reopened.container.handle.seek(int((target + reopened.container.clock_start) * av.time_base))
                chunks = decode_track(reopened)
                chunk = next(chunks, None)
                if isinstance(chunk, AudioChunk) and chunk.seconds <= seconds:
                    self._first = math.floor(seconds * self.rate)  # the first sample that may be read
                    yield chunk
                    yield from chunks
                    return
            # The seek failed or landed too late, so decode from the start.
            self._can_seek = False
        with self.track.reopen() as reopened:
            yield from decode_track(reopened)

    def _decode_chunk(self) -> bool:
        """Add a chunk to the buffer, or return False at the end of the audio."""
        assert self._chunks is not None
        chunk = self._error or next(self._chunks, None)
        if isinstance(chunk, MediaError):
            self._error = chunk
            raise chunk
        if chunk is None:
            self.end = self._stop
            return False
        start = math.floor(chunk.seconds * self.rate)
        samples = self._convert(chunk)
        self._buffer.append((start, samples))
        self._stop = start + len(samples)
        return True

    def _drop_before(self, first: int) -> None:
        """Drop the buffered chunks that end at or before this sample."""
        while self._buffer:
            start, samples = self._buffer[0]
            stop = start + len(samples)
            if stop > first:
                break
            self._buffer.popleft()
            self._first = max(self._first, stop)

    def _convert(self, chunk: AudioChunk) -> Waveform:
        """Convert a chunk to the track's declared rate and channels. A broadcast may change both at any time."""
        channels = chunk.waveform.shape[1]
        if (chunk.rate, channels) == (self.rate, self.track.channels):
            return chunk.waveform
        frame = to_audio_frame(chunk.waveform, chunk.rate, _name_layout(chunk.layout, channels))
        converter = AudioFormatConverter(frame, "flt", self._layout, self.rate)
        parts = [part.to_ndarray() for part in (*converter.convert(frame), *converter.convert(None))]
        return np.concatenate([np.zeros((1, 0)), *parts], axis=1, dtype=np.float32).reshape(-1, self.track.channels)


def read_frame_at(location: str, seconds: float, fps: float | None = None) -> RGB:
    """Return the frame that is displayed at a time, or the last frame if the video ends earlier. Raises MediaError.

    `fps` is the frame rate of a source that has none, such as a folder of images.
    """
    time = Fraction(max(0.0, seconds)).limit_denominator(1000)
    with open_source(location, fps=fps or STILLS_FPS, segment=Segment(time)) as source:
        for frame in iter_samples(source, source.frame_track(PLAYBACK_READ_OPTIONS)):
            rgb = frame.rgb
            if frame.end_seconds > time:
                break
    return rgb


def _name_layout(layout: str, channels: int) -> str:
    """Return FFmpeg's default layout for the channel count if `layout` is custom or unnamed, like "3 channels"."""
    if not (layout.endswith("channels") or is_custom(layout)):
        return layout
    with suppress(ValueError):
        return av.AudioLayout(f"{channels}c").name
    return f"{channels} channels"
