"""Opens one source, and cuts all of its clips."""

import logging
import shutil
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from fractions import Fraction
from pathlib import Path

from .._utils.logs import log_and_ignore
from ..errors import MediaError, NotApplicableError
from ..extraction.segments.segmentation import check_not_beyond_end
from ..media import FrameTrack, MediaSource, ReadOptions, Track, open_source
from ..media.audio.audio_track import AudioFileTrack
from ..media.checks.unsupported_colors import has_unsupported_matrix
from ..media.containers.container import get_same_stream
from ..media.containers.media_file import MediaFile
from ..media.containers.stream_selection import select_video_stream
from ..media.encoding.remuxing import REENCODE_HINT
from ..media.formats.playlists import SNIFF_BYTES
from ..media.legacy_readings import is_refused_now
from ..media.seeking.range_readers import AudioReader, FrameReader
from ..media.sources.remote_files import MAX_COPY_BYTES, open_remote
from ..media.video.video_metadata import require_frame_rate
from ..media.video.video_track import VideoFileTrack
from ..messages import Hint
from ..storage.paths.locations import is_remote
from .clip import ClipTask, CutResult, CutSettings, WrittenClip
from .clip_encoder import VideoClipEncoder, encode_audio_clip
from .copying import CopyingPass
from .legacy_clips import LegacyClipChecker
from .transcoding import TranscodingPass

log = logging.getLogger(__name__)

# Estimates of the bytes that range requests transfer per clip, and per second of a clip. A remote file that is smaller
# than the total estimate is downloaded whole instead.
BYTES_PER_CLIP, BYTES_PER_SECOND = 32 << 20, 1 << 20
END_TOLERANCE_SECONDS = 0.05  # tables round their times, and audio often outlasts the video by a frame


class SourceCutter:
    """Cuts all clips of one source video or audio file.

    Args:
        create_path: Returns a new path for a temporary file.
        on_progress: Receives the total seconds written so far to the clips that are still being encoded.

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
        self._declared_end: Fraction | None = None  # the declared end of the video, known once it is open
        self._location = tasks[0].video.path
        self._identity = tasks[0].identity

    def run(self) -> Generator[CutResult]:
        """Yield (task, result) for each task. If a clip fails, its exception is yielded as the result."""
        unfinished = dict.fromkeys(self._tasks)
        try:
            with ExitStack() as stack:
                if is_remote(self._location) and self._is_worth_downloading():
                    self._download(stack)
                source = stack.enter_context(self._open())
                stack.callback(source.warnings.log_lost_ranges)
                for task, result in self._cut(source, stack):
                    del unfinished[task]
                    if isinstance(result, WrittenClip):
                        self._warn_if_shortened(source, task, result)
                    yield task, result
        except Exception as error:  # any error fails this source only
            for task in unfinished:
                yield task, error

    def find_legacy_faults(self, revision: int) -> dict[ClipTask, str]:
        """Return what clips of an older revision have lost, such as "transparency". Intact clips are left out.

        Raises MediaError if the source is unreadable.
        """
        with self._open() as source:
            source.warnings.is_quiet = True
            with suppress(NotApplicableError):
                if revision < 3 and is_refused_now(source, self._choose_read_options(source)):
                    return dict.fromkeys(self._tasks, "colors or the frames")
        with self._open() as source:
            try:
                video = self._select_video(source)
            except NotApplicableError:
                video = None
            checker = LegacyClipChecker(source, video, self._find_audio(source), self._settings, self._open)
            return checker.find_faults(self._tasks, revision)

    def _warn_if_shortened(self, source: MediaSource, task: ClipTask, clip: WrittenClip) -> None:
        end = task.segment.end
        if end is None or self._settings.frames is not None:  # with `frames`, every clip has the requested length
            return
        if end - clip.end_seconds > self._get_end_tolerance(end, clip):
            kind = "audio" if clip.frames is None else "video"
            source.warnings.add(
                f"the clip {task.name} is {end - clip.end_seconds:.2f} s shorter than its row, which ends at "
                f"{float(end):.2f} s, after the end of the {kind} at {clip.end_seconds:.2f} s"
            )

    def _get_end_tolerance(self, end: Fraction, clip: WrittenClip) -> float:
        """Return how many seconds a clip may end before the requested `end` without a warning.

        If `end` lies within the source, one frame is allowed, because clips are rounded to whole frames.
        """
        is_within_source = self._declared_end is not None and end <= self._declared_end + END_TOLERANCE_SECONDS
        if is_within_source and clip.frames:
            return max(END_TOLERANCE_SECONDS, (clip.end_seconds - clip.start_seconds) / clip.frames)
        return END_TOLERANCE_SECONDS

    def _select_video(self, source: MediaSource) -> FrameTrack:
        return source.frame_track(self._choose_read_options(source))

    def _choose_read_options(self, source: MediaSource) -> ReadOptions:
        options = self._settings.read_options
        if isinstance(source, MediaFile) and not self._settings.as_stored:
            stream = select_video_stream(source.container, options.video_stream)
            require_frame_rate(source.container, stream)
            if not self._settings.is_for_training and has_unsupported_matrix(stream):
                options = replace(options, as_stored=True)  # a plain excerpt declares the same matrix
        return options

    def _cut(self, source: MediaSource, stack: ExitStack) -> Iterator[CutResult]:
        """Cut all tasks by transcoding or copying, or as audio files if the source has no video."""
        try:
            video = self._select_video(source)
        except NotApplicableError as error:  # the source has no video
            if self._settings.needs_video or not self._settings.audio:
                raise MediaError(
                    error, hints=[Hint("to cut audio, remove {fps}, {size}, {frames}, {box} and {audio}", audio=False)]
                ) from None
            yield from self._cut_audio(source, stack)
            return
        audio = self._find_audio(source)
        duration = video.end_seconds
        if duration and audio is not None:  # the audio may outlast the last frame
            duration = max(duration, audio.end_seconds or duration)
        yield from self._fail_rows_beyond_end(source, video, duration)
        self._declared_end = video.end_seconds
        if end := video.end_seconds:
            ranges = (task.segment.overlap(video.start_seconds, end) for task in self._tasks)
            self.total_seconds = float(sum(until - since for since, until in ranges))
        if not self._settings.copy:
            audio_reader = None if audio is None else self._open_audio_reader(stack)
            yield from self._transcode(source, video, audio_reader)
        elif isinstance(video, VideoFileTrack):
            yield from self._copy(source, video, audio, stack)
        else:
            raise MediaError(f"{source.location}: images have no video stream to copy", hints=[REENCODE_HINT])

    def _fail_rows_beyond_end(
        self, source: MediaSource, track: Track, duration: Fraction | None = None
    ) -> Iterator[CutResult]:
        """Yield an error for each row that reaches far beyond the source's end, and remove its task."""
        for task in self._tasks.copy():
            try:
                check_not_beyond_end(source, track, [replace(task.segment, is_from_table=True)], duration)
            except MediaError as error:
                self._tasks.remove(task)
                yield task, error

    def _copy(
        self, source: MediaSource, video: VideoFileTrack, audio: AudioFileTrack | None, stack: ExitStack
    ) -> Iterator[CutResult]:
        if audio is not None and audio.options.merged_streams:
            raise MediaError(
                f"{source.location}: its audio has {audio.channels} mono streams, of which a copy would keep only one",
                hints=[REENCODE_HINT, Hint("{audio_stream} copies that stream", audio_stream=audio.stream.index)],
            )
        if audio is not None and audio.container is not video.container:  # the file declares its audio late
            audio = stack.enter_context(audio.reopen())
            video = VideoFileTrack(
                audio.container, get_same_stream(audio.container.handle, video.stream), video.options
            )
        yield from CopyingPass(source, video, audio, self._create_path).run(self._tasks)

    def _transcode(self, source: MediaSource, video: FrameTrack, audio: AudioReader | None) -> Iterator[CutResult]:
        def create_encoder(task: ClipTask) -> VideoClipEncoder:
            return VideoClipEncoder(self._create_path(), task.video.segment, self._settings, source, video, audio)

        tasks = self._tasks
        while tasks:
            transcoding = TranscodingPass(tasks, FrameReader(source, video), create_encoder, self._on_progress)
            yield from transcoding.run()
            tasks = transcoding.deferred

    def _cut_audio(self, source: MediaSource, stack: ExitStack) -> Iterator[CutResult]:
        reader = stack.enter_context(closing(self._create_audio_reader(source)))
        yield from self._fail_rows_beyond_end(source, reader.track)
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
            track = source.sound_track(self._settings.read_options) if self._settings.audio else None
        except NotApplicableError:
            return None
        except MediaError as error:
            raise MediaError(error, hints=[Hint("{audio} cuts the video alone", audio=False)]) from None
        return track if isinstance(track, AudioFileTrack) else None

    def _open_audio_reader(self, stack: ExitStack) -> AudioReader:
        """Open the source a second time for its audio, so that audio and video can be read at different positions."""
        source = stack.enter_context(self._open())
        return stack.enter_context(closing(self._create_audio_reader(source)))

    def _create_audio_reader(self, source: MediaSource) -> AudioReader:
        track = source.sound_track(self._settings.read_options)
        assert isinstance(track, AudioFileTrack)
        return AudioReader(track)

    def _is_worth_downloading(self) -> bool:
        size = self._identity.size_bytes
        if size is None or size > MAX_COPY_BYTES or self._identity.packed is not None:
            return False
        segments = [task.segment for task in self._tasks]
        if self._settings.copy or any(segment.end is None for segment in segments):
            return True
        seconds = sum(segment.end - segment.start for segment in segments if segment.end)
        return size <= BYTES_PER_CLIP * len(segments) + BYTES_PER_SECOND * seconds

    def _download(self, stack: ExitStack) -> None:
        """Download the source to a temporary file, and read that instead.

        An HLS playlist is not downloaded, because its entries are relative to its URL.
        """
        with closing(open_remote(self._location)) as remote:
            head = remote.read(SNIFF_BYTES)
            if b"#EXTM3U" in head:
                return
            path = self._create_path()
            stack.callback(_remove, path)
            with path.open("xb") as file:
                file.write(head)
                shutil.copyfileobj(remote, file)
        self._location = str(path)


def _remove(path: Path) -> None:
    with log_and_ignore(OSError, log, "Cannot remove %s", path):
        path.unlink(missing_ok=True)
