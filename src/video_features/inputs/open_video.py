"""Opens a single video from Python. Used by the public `open_video` and by `Extractor`."""

import os
from collections.abc import Iterator
from dataclasses import fields
from itertools import islice
from typing import Any, Literal, TypeGuard

from .._utils.hints import is_command_running, names_keywords_as_written, names_unsupported_libraries
from ..errors import MediaError, SettingsError
from ..media import MediaSource, ReadOptions, Source, open_source
from ..media.file_kinds import IMAGE_SUFFIXES, PREVIEW_SUFFIXES, UNSUPPORTED_IMAGE_SUFFIXES, VIDEO_SUFFIXES
from ..media.identification.identity import Frames
from ..media.sources.memory_frames import FrameIterator, as_source
from ..media.sources.memory_sources import Pipe
from ..media.timeline.segments import make_segment
from ..media.video_reader import VideoReader
from ..media.video_spec import Video
from ..runtimes.memory_budget import default_memory_limit
from ..settings import RunSettings, VideoModelSettings
from ..settings.parsing import parse_settings
from ..storage.paths.locations import is_system_file


@names_keywords_as_written
@names_unsupported_libraries
def open_video(
    source: Source | Frames | Video,
    *,
    source_fps: float | None = None,
    start_seconds: float | None = None,
    end_seconds: float | None = None,
    colors: Literal["tagged", "bt601"] = "tagged",
    memory_limit: int | str | None = None,
    salvage: bool = False,
    **settings: Any,
) -> VideoReader:
    """Open a video to read its frames by index or by time, and its audio. Use the result in a `with` statement.

    Args:
        source: Anything that `Extractor.extract` takes, such as a path, a URL, a member of an archive, bytes, or a
            `Video` from `read_list`.
        source_fps: The frame rate of image folders, arrays, and raw streams that declare none, such as MJPEG.
        start_seconds: The start of the time range to read. By default, the start of the source.
        end_seconds: The end of the time range. By default, the end of the source.
        colors: Whether YUV is converted to RGB with the video's tagged matrix, or always with BT.601.
        memory_limit: The largest array that one call may return, such as "4GB". By default, a quarter of the
            machine's memory.
        salvage: Whether to read a damaged or truncated file as far as FFmpeg can, however much is lost.
        **settings: Other settings of decoding, such as `as_stored`, `video_stream`, `box` and `channels`.

    Raises:
        MediaError: The source cannot be opened.
        SettingsError: A setting or the time range is invalid.
    """
    unknown = settings.keys() - {"box", *(field.name for field in fields(ReadOptions))}
    if unknown:
        raise TypeError(f"open_video() got an unexpected keyword argument {min(unknown)!r}")
    decoding = parse_settings(
        VideoModelSettings, {"colours": colors, "salvage": salvage, **settings}, owner="open_video"
    )
    max_bytes = _parse_run_setting("memory_limit", memory_limit, owner="open_video")
    video, opened = open_single_video(source, source_fps, start_seconds, end_seconds, caller="open_video")
    return VideoReader(
        opened,
        ReadOptions.from_settings(decoding, salvage=decoding.salvage),
        segment=opened.segment,
        columns=dict(video.columns or {}),
        max_bytes=max_bytes or default_memory_limit(processes=1),
        box=decoding.box,
        opened_from=video.source,
    )


def _parse_run_setting(name: str, value: object, *, owner: str) -> Any:
    """Validate a setting. None is not parsed, which would take as long as decoding a few frames."""
    return None if value is None else getattr(parse_settings(RunSettings, {name: value}, owner=owner), name)


def open_single_video(
    source: Source | Frames | Video,
    source_fps: float | None,
    start_seconds: float | None,
    end_seconds: float | None,
    *,
    caller: str,
    reads_once: bool = False,
) -> tuple[Video, MediaSource]:
    """Check the arguments of a function that reads one video, and return that video and its open source.

    With `reads_once`, a generator or pipe is streamed. Otherwise, a generator's frames are first collected in memory.
    """
    fps = _parse_run_setting("source_fps", source_fps, owner="the run")
    segment = make_segment(start_seconds, end_seconds)
    name = "array"  # the default name of frames in memory
    video_id = columns = None
    if isinstance(source, Video):
        if segment is not None and source.segment is not None:
            raise SettingsError(
                f"the Video already has a time range ({source.segment.describe()}); "
                "leave out start_seconds and end_seconds"
            )
        segment = segment or source.segment
        name = source.path
        video_id = source.id
        columns = source.columns
        source = source.source
    video: Source = as_source(source)
    _check_single_input(video, caller, has_fps=fps is not None)
    if reads_once and is_live_source(video):
        from ..media.sources.live_sources import open_live_source  # imports the FFmpeg libraries

        opened: MediaSource = open_live_source(video, name, fps, segment)
    else:
        opened = open_source(video, fps=fps, segment=segment, array_name=name)
    start = None if segment is None else float(segment.start)
    end = float(segment.end) if segment is not None and segment.end else None
    return Video(video, start, end, video_id, columns=columns), opened


def is_live_source(source: object) -> TypeGuard[FrameIterator | Pipe]:
    return isinstance(source, Pipe) or (isinstance(source, FrameIterator) and source.is_unread)


def _check_single_input(source: object, caller: str, *, has_fps: bool) -> None:
    """Raise MediaError if `source` holds several videos or none, like a list of paths or a folder of videos.

    A folder of images is one video. `caller` is the public function to name in the message.
    """
    second_argument = "feature" if caller == "open_video" else "extractor"
    hint = f"{caller} reads one video; for several, use video_features.extract(videos, {second_argument})"
    if isinstance(source, Iterator):
        found = [type(item).__name__ for item in islice(source, 1)]
        if not found:
            raise MediaError("the iterator has no frames")
        raise MediaError(f"expected an iterator of frames, found one of {found[0]}: {hint}")
    if isinstance(source, list | tuple | set | dict):
        raise MediaError(f"expected a path, a URL or frames as a NumPy array, found {type(source).__name__}: {hint}")
    if not isinstance(source, str | os.PathLike):  # a video in memory
        return
    try:
        with os.scandir(os.fspath(source)) as entries:
            names = [entry.name for entry in entries if not is_system_file(entry.name)]
    except OSError, ValueError:  # not a folder
        return
    suffixes = {os.path.splitext(name)[1].lower() for name in names}  # noqa: PTH122 (`Path` is slow for many names)
    has_images = not suffixes.isdisjoint((*IMAGE_SUFFIXES, *PREVIEW_SUFFIXES, *UNSUPPORTED_IMAGE_SUFFIXES))
    if has_images and (has_fps or suffixes.isdisjoint(VIDEO_SUFFIXES)):
        return
    if is_command_running():
        raise MediaError(f"{os.fspath(source)}: expected one video, found a folder", hints=["give a video's path"])
    if not has_images:
        raise MediaError(f"{os.fspath(source)}: expected one video, found a folder: {hint}")
    raise MediaError(f"{os.fspath(source)}: a folder with videos: {hint}, or pass source_fps to read its images")
