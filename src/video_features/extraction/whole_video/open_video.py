"""`open_video`: the decoder of a run, for a user's own code."""

from __future__ import annotations

from dataclasses import fields
from typing import Any, Literal

from ..._utils.hints import names_keywords_as_written
from ...media import ReadOptions, Source
from ...media.identity import Frames
from ...media.video_reader import VideoReader
from ...media.video_spec import Video
from ...runtimes.memory_budget import default_memory_limit
from ...settings import RunSettings, VideoModelSettings
from ...settings.parsing import parse_settings
from ..extractor import open_single_video


@names_keywords_as_written
def open_video(
    source: Source | Frames | Video,
    *,
    source_fps: float | None = None,
    start_seconds: float | None = None,
    end_seconds: float | None = None,
    colors: Literal["tagged", "bt601"] = "tagged",
    memory_limit: int | str | None = None,
    **settings: Any,
) -> VideoReader:
    """Open a video to read its frames by index or by time, and its audio. Use the result in a `with` statement.

    Args:
        source: Anything that `Extractor.extract` takes, such as a path, a URL, a member of an archive, bytes, or a
            `Video` from `read_list`.
        source_fps: Frames per second of a folder of images or an array.
        start_seconds: The start of the time range to read. By default, the start of the source.
        end_seconds: Its end. By default, the end of the source.
        colors: The matrix that converts YUV to RGB: the one that the video is tagged with, or always BT.601.
        memory_limit: The largest array that one call may return, such as "4GB". By default, a quarter of the
            machine's memory.
        **settings: Other settings of decoding, such as `video_stream`, `box`, `tone_map` and `channels`.

    Raises:
        MediaError: The source cannot be opened.
        SettingsError: A setting or the time range is invalid.
    """
    unknown = settings.keys() - {"box", "channels", *(field.name for field in fields(ReadOptions))}
    if unknown:
        raise TypeError(f"open_video() got an unexpected keyword argument {min(unknown)!r}")
    decoding = parse_settings(VideoModelSettings, {"colours": colors, **settings}, owner="open_video")
    run = parse_settings(RunSettings, {"memory_limit": memory_limit}, owner="open_video")
    video, opened = open_single_video(source, source_fps, start_seconds, end_seconds, caller="open_video")
    return VideoReader(
        opened,
        ReadOptions.of(decoding),
        segment=opened.segment,
        columns=dict(video.columns or {}),
        max_bytes=run.memory_limit or default_memory_limit(processes=1),
        channels=decoding.channels,
        box=decoding.box,
        owns_source=True,
    )
