"""Opens one source, and cuts all of its clips."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import ExitStack, closing, suppress
from pathlib import Path

from ...errors import MediaError, NotApplicableError
from ...extraction.range_warnings import warn_if_beyond_end
from ...media import FrameTrack, MediaSource, open_source
from ...media.audio.audio_track import AudioFileTrack
from ...media.encoding.remuxing import REENCODE_HINT
from ...media.formats.playlists import SNIFF_BYTES
from ...media.remote_files import MAX_COPY_BYTES, open_remote
from ...media.seeking.audio_reader import AudioReader
from ...media.seeking.frame_reader import FrameReader
from ...media.source import PLAYBACK_READ_OPTIONS
from ...media.video.video_track import VideoFileTrack
from ...storage.locations import is_remote
from .clip import ClipTask, CutResult
from .clip_encoder import VideoClipEncoder, encode_audio_clip
from .copying import CopyingPass
from .settings import CutSettings
from .transcoding import TranscodingPass

# Roughly what range requests for a clip would transfer. A smaller remote file is downloaded once instead.
BYTES_PER_CLIP, BYTES_PER_SECOND = 32 << 20, 1 << 20
MAX_AUDIO_CHANNELS = 8


class SourceCutter:
    """Cuts tasks that share a source.

    Args:
        create_path: Returns a new path for a temporary file.
        on_progress: Receives the total duration of the unfinished clips so far, in seconds.

    Attributes:
        total_seconds: The expected duration of all clips, once the source is open and if it is known.
    """

    def __init__(
        self,
        tasks: Sequence[ClipTask],
        settings: CutSettings,
        create_path: Callable[[], Path],
        on_progress: Callable[[float], object],
    ) -> None:
        self.total_seconds: float | None = None
        self._tasks = sorted(tasks, key=lambda task: task.segment.start)
        self._settings = settings
        self._create_path = create_path
        self._on_progress = on_progress
        self._location = tasks[0].video.path
        self._identity = tasks[0].identity

    def run(self) -> Generator[CutResult, None, None]:
        """Yield one result for each task. Errors are results too."""
        unfinished = dict.fromkeys(self._tasks)
        try:
            with ExitStack() as stack:
                for task, result in self._cut(stack):
                    del unfinished[task]
                    yield task, result
        except Exception as error:  # any error fails this source only
            for task in unfinished:
                yield task, error

    def _cut(self, stack: ExitStack) -> Iterator[CutResult]:
        if is_remote(self._location) and self._is_worth_downloading():
            self._download(stack)
        source = stack.enter_context(self._open())
        try:
            video = source.frame_track(PLAYBACK_READ_OPTIONS)
        except NotApplicableError as error:
            if self._settings.needs_video or not self._settings.audio:
                raise MediaError(f"{error}; to cut audio, remove fps, size, frames and --no-audio") from None
            yield from self._cut_audio(source, stack)
            return
        warn_if_beyond_end(source, video, [task.segment for task in self._tasks])
        if end := video.end_seconds:
            ranges = (task.segment.overlap(video.start_seconds, end) for task in self._tasks)
            self.total_seconds = float(sum(until - since for since, until in ranges))
        audio = self._find_audio(source)
        if not self._settings.copy:
            yield from self._transcode(source, video, None if audio is None else self._open_audio_reader(stack))
        elif isinstance(video, VideoFileTrack):
            yield from CopyingPass(source, video, audio).run(self._tasks, self._create_path)
        else:
            raise MediaError(f"{source.location}: images have no video stream to copy; {REENCODE_HINT}")

    def _transcode(self, source: MediaSource, video: FrameTrack, audio: AudioReader | None) -> Iterator[CutResult]:
        def create_encoder(task: ClipTask) -> VideoClipEncoder:
            return VideoClipEncoder(self._create_path(), task.video.segment, self._settings, source, video, audio)

        tasks = self._tasks
        while tasks:
            transcoding = TranscodingPass(tasks, FrameReader(source, video), create_encoder, self._on_progress)
            yield from transcoding.run()
            tasks = transcoding.deferred

    def _cut_audio(self, source: MediaSource, stack: ExitStack) -> Iterator[CutResult]:
        reader = stack.enter_context(closing(_create_audio_reader(source, "downmix it first")))
        warn_if_beyond_end(source, reader.track, [task.segment for task in self._tasks])
        for task in self._tasks:
            try:
                result: CutResult = task, encode_audio_clip(self._create_path(), task.segment, source, reader)
            except MediaError as error:
                result = task, error
            yield result

    def _open(self) -> MediaSource:
        return open_source(self._location, fps=self._settings.source_fps, identity=self._identity)

    def _find_audio(self, source: MediaSource) -> AudioFileTrack | None:
        try:
            track = source.audio if self._settings.audio else None
        except NotApplicableError:
            return None
        except MediaError as error:
            raise MediaError(f"{error}; audio=False (--no-audio) cuts the video alone") from None
        return track if isinstance(track, AudioFileTrack) else None

    def _open_audio_reader(self, stack: ExitStack) -> AudioReader:
        """Open the source a second time, so that audio and video advance independently, however they are stored."""
        source = stack.enter_context(self._open())
        return stack.enter_context(closing(_create_audio_reader(source, "use --copy or --no-audio")))

    def _is_worth_downloading(self) -> bool:
        size = self._identity.size_bytes
        if size is None or size > MAX_COPY_BYTES:
            return False
        segments = [task.segment for task in self._tasks]
        if self._settings.copy or any(segment.end is None for segment in segments):
            return True
        seconds = sum(segment.end - segment.start for segment in segments if segment.end)
        return size <= BYTES_PER_CLIP * len(segments) + BYTES_PER_SECOND * seconds

    def _download(self, stack: ExitStack) -> None:
        """Read from a temporary copy from now on, unless the URL is a playlist, whose entries are relative to it."""
        with closing(open_remote(self._location)) as remote:
            if b"#EXTM3U" in (head := remote.read(SNIFF_BYTES)):
                return
            path = self._create_path()
            stack.callback(_remove, path)
            with path.open("xb") as file:
                file.write(head)
                shutil.copyfileobj(remote, file)
        self._location = str(path)


def _create_audio_reader(source: MediaSource, hint: str) -> AudioReader:
    track = source.audio
    assert isinstance(track, AudioFileTrack)
    if track.channels > MAX_AUDIO_CHANNELS:
        raise MediaError(
            f"{source.location}: {track.channels} audio channels, and at most {MAX_AUDIO_CHANNELS} are encoded; {hint}"
        )
    return AudioReader(track)


def _remove(path: Path) -> None:
    with suppress(OSError):
        path.unlink()
