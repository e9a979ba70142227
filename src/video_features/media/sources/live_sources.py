"""Sources that are read once, while they arrive, and may have no end: an iterator of frames, and a pipe."""

import io
from collections.abc import Collection, Iterator
from contextlib import AbstractContextManager, contextmanager
from fractions import Fraction
from functools import partial
from typing import IO, TYPE_CHECKING, Any, NoReturn, cast

import numpy as np

from ...errors import MediaError
from ..audio.audio_track import AudioFileTrack
from ..containers.container import Container
from ..containers.ffmpeg_calls import NO_EXTERNAL_ACCESS
from ..containers.media_file import MediaFile
from ..formats.stills import Stills
from ..identification.identity import Identity
from ..source import DEFAULT_READ_OPTIONS, Frame, FramePredicate, ReadOptions, SourceWarnings, Track
from ..timeline.live_clocks import LiveAudioAligner
from ..timeline.segments import Segment
from .memory_frames import FrameIterator
from .memory_sources import PIPE_LOCATION, Pipe

if TYPE_CHECKING:
    from av.audio.stream import AudioStream
    from av.container import InputContainer

MAX_HEAD_BYTES = 1 << 23  # more than FFmpeg reads to find the streams


def open_live_source(
    source: FrameIterator | Pipe, name: str, fps: float | None, segment: Segment | None
) -> LiveFrames | LiveFile:
    if isinstance(source, FrameIterator):
        return LiveFrames(source, Identity(name, name, "live source", is_stills=True), fps=fps, segment=segment)
    identity = Identity(name, PIPE_LOCATION, "live source")
    return LiveFile(cast(IO[bytes], _RecordingReader(source)), identity, segment, source_fps=fps)


def _refuse_second_pass(location: str) -> NoReturn:
    raise MediaError(
        f"{location}: a live source is read only once, "
        "but this model or one of its settings needs the whole video first",
        hints=["if the source is finite, use extractor.extract"],
    )


class LiveFrames(Stills):
    """The frames of an iterator, at a constant rate."""

    kind = "an iterator of frames"
    is_length_stated = False
    is_live = True

    def __init__(
        self, frames: FrameIterator, identity: Identity, *, fps: float | None, segment: Segment | None
    ) -> None:
        super().__init__(0, identity, fps=fps, segment=segment)
        self._frames = frames

    @property
    def end_seconds(self) -> Fraction | None:  # type: ignore[override]
        count = self._frames.count
        return None if count is None else count / self.fps

    def frame_count(self) -> NoReturn:
        _refuse_second_pass(self.location)

    def read_frame_times(self, options: ReadOptions) -> NoReturn:
        _refuse_second_pass(self.location)

    def samples(
        self, tracks: Collection[Track], wants: FramePredicate | None = None, *, in_step: bool = False
    ) -> Iterator[tuple[Track, Frame | MediaError]]:
        for index, rgb in enumerate(self._frames.iter_copies()):
            start, end = index / self.fps, (index + 1) / self.fps
            for track in self._active(tracks):
                yield track, Frame(start, end, partial(np.asarray, rgb), (rgb.shape[0], rgb.shape[1]))
            if not self._active(tracks):
                return


class _RecordingReader:
    """Gives FFmpeg a pipe's bytes as soon as there are any, and keeps the start of the stream in `head`."""

    def __init__(self, pipe: Pipe) -> None:
        self.head = bytearray()
        self._pipe = pipe

    def av_options(self) -> dict[str, Any]:
        if not self._pipe.is_mjpeg:
            return NO_EXTERNAL_ACCESS
        # Shorten FFmpeg's stream analysis, which would otherwise wait for 40 frames to estimate the frame rate.
        options = {**NO_EXTERNAL_ACCESS["container_options"], "analyzeduration": "1"}
        return {"format": "jpeg_pipe", "container_options": options}

    def read(self, size: int) -> bytes:
        data = self._pipe.read_available(size)
        if len(self.head) < MAX_HEAD_BYTES:
            self.head += data
        return data

    def close(self) -> None:
        """Leave the pipe open, because it belongs to the caller."""


class _LiveContainer(Container):
    """A container on a pipe. Header checks read the recorded start of the stream; the rest cannot be read twice."""

    is_live = True

    def open_binary(self) -> AbstractContextManager[IO[bytes]]:
        return io.BytesIO(cast(_RecordingReader, self._file).head)

    def read_first_bytes(self, size: int) -> bytes:
        with self.open_binary() as head:
            return head.read(size)

    @contextmanager
    def probe(self, *, packets_only: bool = False) -> Iterator[InputContainer]:
        with self.open_binary() as head, Container(head, self.identity).probe(packets_only=packets_only) as handle:
            yield handle

    def reopen(self, hwaccel: Any = None, warnings: SourceWarnings | None = None, **options: bool) -> NoReturn:
        _refuse_second_pass(self.location)


class _LiveAudioTrack(AudioFileTrack):
    def __init__(self, container: Container, stream: AudioStream, options: ReadOptions = DEFAULT_READ_OPTIONS) -> None:
        super().__init__(container, stream, options)
        self._aligner = LiveAudioAligner(container.location, container.live_faults)

    def _check_end(self, file_end: Fraction) -> None:
        """Accept audio that a video declares and never delivers, which a pipe reveals only at its end."""
        if self._last_packet is not None or not self.container.handle.streams.video:
            super()._check_end(file_end)


class LiveFile(MediaFile):
    """An encoded stream from a pipe."""

    container_class = _LiveContainer
    audio_track_class = _LiveAudioTrack
    is_live = True
