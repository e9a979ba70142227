"""Write MP4 files that every browser plays, with the times of the features and no metadata of the recording."""

import logging
import shutil
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from fractions import Fraction
from functools import lru_cache, partial
from itertools import islice
from pathlib import Path
from statistics import mode
from typing import Any

import av
import numpy as np
import numpy.typing as npt
from av.container import InputContainer, OutputContainer
from av.stream import Disposition
from av.video.reformatter import ColorRange, Colorspace

from .._utils.hints import render
from .._utils.logs import log_and_ignore
from .._utils.signals import raise_if_stopped, set_stop_condition
from ..analysis.search.folder_items import VideoItem
from ..errors import MediaError, NotApplicableError, VideoFeaturesError, one_line_message
from ..media import RGB, AudioChunk, Frame, iter_samples, open_source
from ..media.audio.audio_track import AudioFileTrack
from ..media.audio.downmix import Downmixer
from ..media.encoding.audio_encoder import FALLBACK_SAMPLE_RATE, AudioEncoder
from ..media.encoding.remuxing import copy_h264_without_metadata
from ..media.encoding.video_encoder import BT709, VideoEncoder, open_output
from ..media.rendering.alpha import decode_first_frame
from ..media.rendering.container_crop import NO_MARGINS
from ..media.source import PLAYBACK_READ_OPTIONS, AudioTrack
from ..media.timeline.segments import Segment
from ..media.video.frame_shapes import has_stream_rotation
from ..media.video.video_track import VideoFileTrack
from ..storage.paths.locations import display_location
from ..storage.paths.member_paths import split_member_path
from ..storage.temporary_download import create_temporary_folder
from .extracted_ranges import WHOLE_VIDEO, overlaps, select_overlapping

log = logging.getLogger(__name__)

# By container. Matroska counts as WebM.
BROWSER_VIDEO_CODECS = {"mp4": {"h264", "av1"}, "webm": {"vp8", "vp9", "av1"}}
BROWSER_AUDIO_CODECS = {"aac", "mp3", "opus", "vorbis", "flac"}
# For files without video: the media type and the codecs, by container.
BROWSER_AUDIO_FORMATS = {
    "flac": ("audio/flac", {"flac"}),
    "mp3": ("audio/mpeg", {"mp3"}),
    "mp4": ("audio/mp4", {"aac"}),
    "ogg": ("audio/ogg", {"opus", "vorbis"}),
    "wav": ("audio/wav", {"pcm_s16le", "pcm_s24le", "pcm_f32le"}),
}
MP3_BIT_RATE_STEP = 8000  # constant bit rates are multiples of this, unlike the average of a variable one
BROWSER_PIXEL_FORMATS = {"yuv420p", "yuvj420p"}
IMAGE_FOLDER_FPS = 25  # images have no frame rate of their own; not used for video files
MAX_AUDIO_PRIMING_SECONDS = 0.025  # ordinary AAC and Opus tracks start this much before 0 s
BLACK_FRAME_SECONDS = 10  # a gap is filled with frames this long
SIZING_FRAMES = 5  # most of a video's first frames have its size; a rotation in the stream may affect only one
SHUTDOWN_SECONDS = 5  # how long to wait for each thread on exit


@dataclass(frozen=True)
class Quality:
    max_height: int
    crf: int


PREVIEW_QUALITY = Quality(max_height=480, crf=28)  # the user is waiting
EXPORT_QUALITY = Quality(max_height=1080, crf=23)


def get_browser_media_type(path: Path) -> str | None:
    """Return a type such as `video/mp4` or `audio/wav` if most browsers can play the file, or else None.

    The type comes from the content, not the name: serving a video named `a.html` as HTML would run scripts in it.
    """
    if split_member_path(str(path)) is not None:  # a video inside an archive cannot be served as a file
        return None
    try:
        with av.open(f"file:{path}") as container:
            video, audio = container.streams.video, container.streams.audio
            if all(stream.disposition & Disposition.attached_pic for stream in video):
                return _get_audio_media_type(container)
            format = next((name for name in container.format.name.split(",") if name in BROWSER_VIDEO_CODECS), None)
            is_playable = (
                format is not None
                and all(stream.codec_context is not None for stream in (*video, *audio))
                and video[0].codec_context.codec.canonical_name in BROWSER_VIDEO_CODECS[format]
                and video[0].codec_context.pix_fmt in BROWSER_PIXEL_FORMATS
                and all(stream.codec_context.name in BROWSER_AUDIO_CODECS for stream in audio)
            )
            return f"video/{format}" if is_playable else None
    except av.FFmpegError, OSError:  # an image folder or a damaged file, which can perhaps still be transcoded
        return None


def _get_audio_media_type(container: InputContainer) -> str | None:
    if len(container.streams.audio) != 1:  # a browser may choose another stream than the models
        return None
    context = container.streams.audio[0].codec_context
    format = next((name for name in container.format.name.split(",") if name in BROWSER_AUDIO_FORMATS), None)
    if format is None or context is None:
        return None
    if format == "mp3" and (context.bit_rate or 1) % MP3_BIT_RATE_STEP:  # browsers only estimate where to seek
        return None
    media_type, codecs = BROWSER_AUDIO_FORMATS[format]
    return media_type if context.codec.canonical_name in codecs else None


def has_only_audio(location: str) -> bool:
    """Return whether a source has no video stream. An unreadable source counts as a video."""
    try:
        with open_source(location, fps=IMAGE_FOLDER_FPS) as source:
            source.frame_track(PLAYBACK_READ_OPTIONS)
    except VideoFeaturesError as error:
        return isinstance(error, NotApplicableError)
    return False


def has_browser_times(path: Path) -> bool:
    """Return whether a browser's clock agrees with the times of the features, which count from the file's start.

    Browsers differ in how they count if the first timestamp is not 0, and cannot seek without a declared duration.
    A start within half a frame of 0, which audio priming leaves in many WebM files, is close enough.
    """
    with (
        log_and_ignore((av.FFmpegError, OSError), log, "Cannot probe"),
        av.open(f"file:{path}") as container,
    ):
        start_seconds = (container.start_time or 0) / av.time_base
        if container.format.name == "mp3":  # it starts after the encoder's delay, which browsers skip too
            return container.duration is not None
        fps = container.streams.video[0].guessed_rate if container.streams.video else None
        latest_start = min(MAX_AUDIO_PRIMING_SECONDS, 0.5 / fps) if fps else 0
        return container.duration is not None and -MAX_AUDIO_PRIMING_SECONDS <= start_seconds <= latest_start
    return False


def has_browser_picture(path: Path) -> bool:
    """Return whether browsers display the frames that models get.

    Browsers show both stereo views, and ignore a rotation in the stream. Only some of them deinterlace, or apply a
    container's crop.
    """
    with log_and_ignore(OSError, log, "Cannot probe"):
        return _probe_picture(path, path.stat().st_mtime_ns)
    return True


@lru_cache(maxsize=256)  # the player sends many range requests
def _probe_picture(path: Path, modified_ns: int) -> bool:
    with log_and_ignore(MediaError, log, "Cannot probe"), open_source(path) as source:
        source.warnings.is_quiet = True
        track = source.frame_track(PLAYBACK_READ_OPTIONS)
        if isinstance(track, VideoFileTrack):
            if has_stream_rotation(track):
                return False
            plan = track.converter.planner.plan(decode_first_frame(track.container, track.stream))
            return plan.margins == NO_MARGINS and not plan.deinterlaces and not track.converter.needs_alpha_decoder
    return True  # a preview would fail too


def is_played_as_original(path: Path) -> bool:
    return get_browser_media_type(path) is not None and has_browser_times(path) and has_browser_picture(path)


def copy_for_browser(video: Path, path: Path) -> bool:
    """Copy a playable H.264 video without re-encoding it. Returns False if it has to be transcoded instead."""
    if get_browser_media_type(video) != "video/mp4" or not has_browser_picture(video):
        return False
    with (
        log_and_ignore((MediaError, av.FFmpegError, ValueError), log, "Transcoding instead"),
        open_source(video) as source,
    ):
        frames = source.video
        if not isinstance(frames, VideoFileTrack) or frames.codec != "h264":  # Safari on M1 and M2 lacks AV1
            return False
        audio = source.audio if frames.container.handle.streams.audio else None
        assert audio is None or isinstance(audio, AudioFileTrack)
        copy_h264_without_metadata(frames, audio, path)
        return True
    return False


def write_preview(
    location: str,
    path: Path,
    progress: Callable[[float], object] = lambda fraction: None,
    *,
    fps: float | None = None,
    ranges: Sequence[Segment] = WHOLE_VIDEO,
    quality: Quality = PREVIEW_QUALITY,
) -> None:
    """Transcode a video or an audio file, reporting the completed fraction. Any failure is a VideoFeaturesError.

    Args:
        fps: The frame rate of a source that has none, such as a folder of images.
        ranges: Sorted and disjoint. The preview is black and silent before and between them, and ends with the last.
    """
    try:
        if has_only_audio(location):
            _transcode_audio(location, path, progress, ranges)
        else:
            _transcode(location, path, progress, fps or IMAGE_FOLDER_FPS, ranges, quality)
    except VideoFeaturesError:
        raise
    except Exception as error:  # PyAV raises errors of many types
        message = f"cannot encode a preview ({one_line_message(error)}); open the video in a media player"
        raise MediaError(f"{display_location(location)}: {message}") from error


@dataclass
class Preview:
    """The state of one transcoding job."""

    path: Path
    progress: float = 0.0
    is_ready: bool = False
    is_copy: bool = False  # only the timestamps have changed
    error: str = ""


class PreviewTranscoder:
    """Transcodes each preview in its own thread, into a temporary folder that is deleted on exit."""

    def __init__(self) -> None:
        self._folder = create_temporary_folder(self)
        self._previews: dict[tuple[str, str], Preview] = {}
        self._threads: list[threading.Thread] = []
        self._is_closed = threading.Event()
        self._lock = threading.Lock()

    def __enter__(self) -> PreviewTranscoder:
        return self

    def __exit__(self, *_: object) -> None:
        self._is_closed.set()
        for thread in self._threads:
            thread.join(SHUTDOWN_SECONDS)
        shutil.rmtree(self._folder, ignore_errors=True)

    def get_or_start(self, video: VideoItem, file_version: str) -> Preview:
        key = video.location, file_version
        with self._lock:
            if key not in self._previews:
                preview = self._previews[key] = Preview(self._folder / f"{len(self._previews)}.mp4")
                thread = threading.Thread(target=self._run, args=[video, preview], name="preview", daemon=True)
                self._threads.append(thread)
                thread.start()
            return self._previews[key]

    def _run(self, video: VideoItem, preview: Preview) -> None:
        set_stop_condition(self._is_closed.is_set)
        try:
            if video.path is not None and not has_browser_times(video.path):
                preview.is_copy = copy_for_browser(video.path, preview.path)
            if not preview.is_copy:
                report = partial(setattr, preview, "progress")
                write_preview(video.location, preview.path, report, fps=video.fps)
            preview.is_ready = True
        except VideoFeaturesError as error:
            preview.error = render(error)
        except KeyboardInterrupt:  # raised by the stop condition on exit
            pass


def _transcode(
    location: str,
    path: Path,
    progress: Callable[[float], object],
    fps: float,
    ranges: Sequence[Segment],
    quality: Quality,
) -> None:
    """Encode the time ranges of a video, with mono audio. Frames of another size are stretched, as by ffmpeg."""
    options = PLAYBACK_READ_OPTIONS
    height, width = _choose_shape(location, fps)
    if min(height, width) > quality.max_height:  # downscaling while decoding saves most of the time of tone mapping
        options = replace(options, shorter_side=quality.max_height)
    scale = min(1.0, quality.max_height / height)
    width, height = (2 * max(1, round(side * scale / 2)) for side in (width, height))  # H.264 needs even sides
    is_whole = ranges == WHOLE_VIDEO
    span = Segment(ranges[0].start, ranges[-1].end)
    with open_source(location, fps=fps, segment=None if is_whole else span) as source, open_output(path) as container:
        video = source.frame_track(options)
        tracks: list[Any] = [video]
        writer = _FrameWriter(container, width, height, video.fps, quality.crf)
        audio_writer = None
        with log_and_ignore(MediaError, log, "Transcoding without audio"):  # no audio
            audio = source.sound_track(options)
            tracks.append(audio)
            audio_writer = _AudioWriter(container, audio, ranges)
        end = float(video.end_seconds or 0)
        wants = None if is_whole else partial(overlaps, ranges)
        for track, sample in source.samples(tracks, wants, in_step=True):
            raise_if_stopped()
            if isinstance(sample, MediaError):  # such a video is previewed up to the error
                continue
            if span.ends_by(sample.seconds):
                if track in tracks:
                    tracks.remove(track)
            elif isinstance(sample, AudioChunk) and audio_writer is not None:
                audio_writer.write(sample)
            elif isinstance(sample, Frame) and overlaps(ranges, sample.seconds, sample.end_seconds):
                if not is_whole:
                    writer.fill_until(sample.seconds)
                writer.write(sample.rgb, sample.seconds, sample.end_seconds)
                progress(min(1.0, float(sample.end_seconds) / end) if end else 0.0)
        writer.finish()
        if audio_writer is not None:
            audio_writer.finish()


def _choose_shape(location: str, fps: float) -> tuple[int, int]:
    with open_source(location, fps=fps) as source:
        source.warnings.is_quiet = True  # transcoding reports them
        frames = iter_samples(source, source.frame_track(PLAYBACK_READ_OPTIONS))
        shapes = [next(frames).shape]
        with log_and_ignore(MediaError, log, "The video ends early"):
            shapes.extend(frame.shape for frame in islice(frames, SIZING_FRAMES - 1))
    return mode(shapes)


def _transcode_audio(location: str, path: Path, progress: Callable[[float], object], ranges: Sequence[Segment]) -> None:
    """Encode the time ranges of an audio file, in mono."""
    span = Segment(ranges[0].start, ranges[-1].end)
    with (
        open_source(location, segment=None if ranges == WHOLE_VIDEO else span) as source,
        open_output(path) as container,
    ):
        track = source.sound_track(PLAYBACK_READ_OPTIONS)
        writer = _AudioWriter(container, track, ranges)
        end = float(track.end_seconds or 0)
        for _, chunk in source.samples([track]):
            raise_if_stopped()
            if isinstance(chunk, MediaError) and not writer.end_seconds:
                raise chunk
            if not isinstance(chunk, AudioChunk) or span.ends_by(chunk.seconds):  # it is previewed up to an error
                break
            writer.write(chunk)
            progress(min(1.0, float(chunk.end_seconds) / end) if end else 0.0)
        writer.finish()


class _AudioWriter:
    """Encodes mono audio that is silent outside the time ranges.

    It starts at 0 s and has no gaps, because Firefox loses the sync with audio that starts later.
    """

    def __init__(self, container: OutputContainer, track: AudioTrack, ranges: Sequence[Segment]) -> None:
        self.end_seconds = Fraction(0)
        self._ranges = ranges
        self._mixer = Downmixer(track, "auto")
        self._encoder = AudioEncoder(container, track.describe().sample_rate or FALLBACK_SAMPLE_RATE, "mono")

    def write(self, chunk: AudioChunk) -> None:
        rate = chunk.rate
        position = round(chunk.seconds * rate)
        for start in range(round(self.end_seconds * rate), position, rate):
            raise_if_stopped()
            self._encoder.write(np.zeros((min(rate, position - start), 1), np.float32), start, rate)
        self._encoder.write(self._mix_down(chunk), position, rate)
        self.end_seconds = chunk.end_seconds

    def finish(self) -> None:
        self._encoder.finish()

    def _mix_down(self, chunk: AudioChunk) -> npt.NDArray[np.float32]:
        """Return mono samples, (n, 1)."""
        mixed = self._mixer.mix(chunk)
        mono = np.zeros((len(mixed), 1), np.float32)
        for segment in select_overlapping(self._ranges, chunk.seconds, chunk.end_seconds):
            kept = segment.select_ticks(range(len(mono)), chunk.rate, chunk.seconds)
            mono[kept.start : kept.stop, 0] = mixed[kept.start : kept.stop]
        return mono


class _FrameWriter:
    """Encodes RGB frames at one size. The colors are tagged, because browsers guess differently otherwise."""

    def __init__(self, container: OutputContainer, width: int, height: int, fps: Fraction, crf: int) -> None:
        self._black = np.zeros((height, width, 3), np.uint8)
        self._end_seconds = Fraction(0)
        options = {"crf": str(crf), "preset": "veryfast"}
        self._encoder = VideoEncoder(container, self._convert(self._black), fps, options)

    def write(self, rgb: RGB, seconds: Fraction, end_seconds: Fraction) -> None:
        self._encoder.write(self._convert(rgb), seconds, end_seconds)
        self._end_seconds = end_seconds

    def fill_until(self, seconds: Fraction) -> None:
        """Write black frames from the end of the last frame, or from 0 s."""
        while self._end_seconds < seconds:
            self.write(self._black, self._end_seconds, min(seconds, self._end_seconds + BLACK_FRAME_SECONDS))

    def finish(self) -> None:
        self._encoder.finish()

    def _convert(self, rgb: RGB) -> av.VideoFrame:
        height, width, _ = self._black.shape
        frame = av.VideoFrame.from_ndarray(rgb).reformat(
            width, height, "yuv420p", dst_colorspace=Colorspace.ITU709, dst_color_range=ColorRange.MPEG
        )
        frame.colorspace = frame.color_primaries = frame.color_trc = BT709
        return frame
