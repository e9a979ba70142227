"""Reads several time ranges of a video in one forward pass, seeking between them where that is exact."""

from __future__ import annotations

from collections.abc import Generator, Iterator
from contextlib import closing
from fractions import Fraction

from ...errors import MediaError
from ..source import Frame, FrameTrack, MediaSource, iter_samples
from ..video.video_track import VideoFileTrack
from .seek import decode_from


class FrameReader:
    """The frames of a track, from ascending start times. Where seeking is not possible, one decoder reads on."""

    def __init__(self, source: MediaSource, track: FrameTrack) -> None:
        self._source = source
        self._track = track
        self._sequential: Iterator[Frame] = iter_samples(source, track)
        self._error: MediaError | None = None  # what ended the sequential pass

    def read_from(self, seconds: Fraction) -> Generator[Frame, None, None]:
        """Yield frames from the one displayed at `seconds`, or earlier. Close the result before the next call.

        Raises:
            MediaError: Decoding failed. Later ranges may still be readable.
        """
        has_frames = False
        if isinstance(self._track, VideoFileTrack) and not self._track.needs_every_frame:
            with closing(decode_from(self._track, seconds)) as frames:
                for frame in frames:
                    if isinstance(frame, MediaError):
                        raise frame
                    if frame.is_damaged:
                        self._source.warnings.add("some frames are damaged, and are kept as the decoder repaired them")
                    has_frames = True
                    yield frame
        if not has_frames:
            yield from self._read_on()

    def _read_on(self) -> Iterator[Frame]:
        if self._error is not None:
            raise self._error
        try:
            while (frame := next(self._sequential, None)) is not None:  # `yield from` would close it too
                yield frame
        except MediaError as error:
            self._error = error
            raise
