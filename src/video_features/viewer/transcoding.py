"""Transcode videos that browsers cannot play into small MP4 previews (H.264, AAC) with the same timestamps."""

from __future__ import annotations

import logging
import shutil
import threading
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import av

from .._utils.hints import render
from .._utils.logs import log_and_ignore
from .._utils.signals import raise_if_stopped, set_stop_condition
from ..errors import MediaError, VideoFeaturesError, one_line_message
from ..media import AudioChunk, Frame, iter_samples, open_source
from ..media.containers.ffmpeg_calls import LENIENT_TAGS
from ..media.encoding.audio_encoder import FALLBACK_SAMPLE_RATE, AudioEncoder
from ..media.encoding.video_encoder import VideoEncoder, open_output
from ..media.source import PLAYBACK_READ_OPTIONS
from ..storage.paths.locations import display_location
from ..storage.paths.member_paths import split_member_path
from ..storage.temporary_download import create_temporary_folder

log = logging.getLogger(__name__)

# By container. Matroska counts as WebM.
BROWSER_VIDEO_CODECS = {"mp4": {"h264", "av1"}, "webm": {"vp8", "vp9", "av1"}}
BROWSER_AUDIO_CODECS = {"aac", "mp3", "opus", "vorbis", "flac"}
BROWSER_PIXEL_FORMATS = {"yuv420p", "yuvj420p"}
PREVIEW_HEIGHT = 480
IMAGE_FOLDER_FPS = 25  # images have no frame rate of their own; not used for video files
ENCODER_OPTIONS = {"crf": "28", "preset": "veryfast"}
SHUTDOWN_SECONDS = 5  # how long to wait for each thread on exit


def get_browser_media_type(path: Path) -> str | None:
    """Return `video/mp4` or `video/webm` if most browsers can play the file, or else None.

    The type comes from the content, not the name: serving a video named `a.html` as HTML would run scripts in it.
    """
    if split_member_path(str(path)) is not None:  # a video inside an archive cannot be served as a file
        return None
    try:
        with av.open(f"file:{path}", **LENIENT_TAGS) as container:
            video, audio = container.streams.video, container.streams.audio
            format = next((name for name in container.format.name.split(",") if name in BROWSER_VIDEO_CODECS), None)
            is_playable = (
                format is not None
                and bool(video)
                and all(stream.codec_context is not None for stream in (*video, *audio))
                and video[0].codec_context.codec.canonical_name in BROWSER_VIDEO_CODECS[format]
                and video[0].codec_context.pix_fmt in BROWSER_PIXEL_FORMATS
                and all(stream.codec_context.name in BROWSER_AUDIO_CODECS for stream in audio)
            )
            return f"video/{format}" if is_playable else None
    except (av.FFmpegError, OSError):  # an image folder or a damaged file, which can perhaps still be transcoded
        return None


def has_universal_codec(path: Path) -> bool:
    """Return whether a playable file is H.264. Other codecs may be missing, as AV1 is in Safari on M1 and M2."""
    try:
        with av.open(f"file:{path}", **LENIENT_TAGS) as container:
            return container.streams.video[0].codec_context.codec.canonical_name == "h264"
    except (av.FFmpegError, OSError):  # transcoding the file reports the cause
        return False


def write_preview(location: str, path: Path, progress: Callable[[float], object] = lambda fraction: None) -> None:
    """Write an MP4 preview, reporting the completed fraction. Any failure is raised as a VideoFeaturesError."""
    try:
        _transcode(location, path, progress)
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
    error: str = ""


class PreviewTranscoder:
    """Transcodes each preview in its own thread, into a temporary folder that is deleted on exit."""

    def __init__(self) -> None:
        self._folder = create_temporary_folder(self)
        self._previews: dict[str, Preview] = {}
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

    def get_or_start(self, location: str) -> Preview:
        with self._lock:
            if location not in self._previews:
                preview = self._previews[location] = Preview(self._folder / f"{len(self._previews)}.mp4")
                thread = threading.Thread(target=self._run, args=[location, preview], name="preview", daemon=True)
                self._threads.append(thread)
                thread.start()
            return self._previews[location]

    def _run(self, location: str, preview: Preview) -> None:
        set_stop_condition(self._is_closed.is_set)
        try:
            write_preview(location, preview.path, lambda fraction: setattr(preview, "progress", fraction))
            preview.is_ready = True
        except VideoFeaturesError as error:
            preview.error = render(error)
        except KeyboardInterrupt:  # raised by the stop condition on exit
            pass


def _transcode(location: str, path: Path, progress: Callable[[float], object]) -> None:
    """Encode a video at a height of at most `PREVIEW_HEIGHT`, with mono audio. The first frame gives the size."""
    options = PLAYBACK_READ_OPTIONS
    with open_source(location, fps=IMAGE_FOLDER_FPS) as source:
        height, width, _ = next(iter_samples(source, source.frame_track(options))).rgb.shape
    if min(height, width) > PREVIEW_HEIGHT:  # downscaling while decoding saves most of the time of tone mapping
        options = replace(options, shorter_side=PREVIEW_HEIGHT)
    with open_source(location, fps=IMAGE_FOLDER_FPS) as source:
        video = source.frame_track(options)
        tracks: list[Any] = [video]
        sample_rate = None
        with log_and_ignore(MediaError, log, "Transcoding without audio"):  # no audio
            audio = source.sound_track(options)
            tracks.append(audio)
            sample_rate = audio.describe().sample_rate or FALLBACK_SAMPLE_RATE
        end = float(video.end_seconds or 0)
        scale = min(1.0, PREVIEW_HEIGHT / height)
        even_width, even_height = (2 * max(1, round(side * scale / 2)) for side in (width, height))  # as H.264 needs
        template = av.VideoFrame(even_width, even_height, "yuv420p")
        with open_output(path) as container:
            video_encoder = VideoEncoder(container, template, video.fps, ENCODER_OPTIONS)
            audio_encoder = None if sample_rate is None else AudioEncoder(container, sample_rate, "mono")
            for _, sample in source.samples(tracks, in_step=True):
                raise_if_stopped()
                if isinstance(sample, AudioChunk) and audio_encoder is not None:
                    mono = sample.waveform.mean(axis=1, keepdims=True)
                    audio_encoder.write(mono, round(sample.seconds * sample.rate), sample.rate)
                # Other samples are decoding errors. They are ignored, so such a video is previewed up to the error.
                elif isinstance(sample, Frame):
                    scaled = av.VideoFrame.from_ndarray(sample.rgb).reformat(even_width, even_height, "yuv420p")
                    video_encoder.write(scaled, sample.seconds, sample.end_seconds)
                    progress(min(1.0, float(sample.end_seconds) / end) if end else 0.0)
            video_encoder.finish()
            if audio_encoder is not None:
                audio_encoder.finish()
