"""Encodes frames at their presentation times, which need not be evenly spaced."""

from __future__ import annotations

import errno
from collections.abc import Iterable, Mapping
from fractions import Fraction
from pathlib import Path
from typing import Any

import av
from av.codec.context import Flags
from av.container import OutputContainer
from av.filter import Graph
from av.packet import Packet
from av.video.frame import PictureType, VideoFrame

MAX_TIMESCALE = 60_000  # ticks per second; about the finest that MPEG-4 Part 2 allows
MAX_RATE_DENOMINATOR = 1001  # that of the NTSC rates
COLOR_TAGS = ("colorspace", "color_range", "color_primaries", "color_trc")
# The index comes first, so that playback can start during a download. Edit lists are in milliseconds by default, which
# can hide a short last frame.
MP4_OPTIONS = {"movflags": "faststart", "movie_timescale": str(MAX_TIMESCALE)}
# The other muxers are named after their suffix.
MUXERS = {".mkv": "matroska", ".ts": "mpegts", ".m2ts": "mpegts", ".wmv": "asf"}
MUXER_OPTIONS = {
    ".mp4": {**MP4_OPTIONS, "strict": "unofficial"},  # or 360°, 3D and Dolby Vision metadata are dropped
    ".mov": MP4_OPTIONS,
    ".mkv": {"write_crc32": "0"},  # `Remuxer` may edit the header
    ".m2ts": {"mpegts_m2ts_mode": "1"},
    ".wav": {"rf64": "auto"},  # for more than 4 GB
}
DISK_ERRNOS = {errno.ENOSPC, errno.EDQUOT, errno.EROFS}  # every later file would fail too


def open_output(path: Path, suffix: str = ".mp4") -> OutputContainer:
    """Create a file in the format of a suffix. Add all streams before the first packet, which writes the header."""
    format, options = MUXERS.get(suffix, suffix.removeprefix(".")), dict(MUXER_OPTIONS.get(suffix, {}))
    return av.open(f"file:{path}", "w", format=format, container_options=options)


class VideoEncoder:
    """A video stream of an output container.

    Args:
        like: A frame with the size, pixel format, color tags and interlacing of all frames.
        fps: The nominal frame rate. Its multiples are stored exactly, and other times to about 20 µs.
        options: The codec's options, such as `crf`.
        pixel_aspect: The width of a pixel divided by its height.
    """

    def __init__(
        self,
        container: OutputContainer,
        like: VideoFrame,
        fps: Fraction,
        options: Mapping[str, str] | None = None,
        *,
        codec: str = "libx264",
        pixel_aspect: Fraction = Fraction(1),
    ) -> None:
        rate = fps.limit_denominator(MAX_RATE_DENOMINATOR) or fps
        self._time_base = Fraction(1, rate.numerator * max(1, MAX_TIMESCALE // rate.numerator))
        self._container = container
        self._stream: Any = container.add_stream(codec, rate=rate, options=dict(options or {}))
        context: Any = self._stream.codec_context
        context.width, context.height, context.pix_fmt = like.width, like.height, like.format.name
        context.time_base, context.sample_aspect_ratio = self._time_base, pixel_aspect
        context.thread_type = "AUTO"  # PyAV's default splits each frame into slices, which is slower and larger
        if like.interlaced_frame:
            context.flags |= Flags.interlaced_dct | Flags.interlaced_me
            if _is_bottom_field_first(like):  # x264 follows the frames' flags, but too late for the first ones
                context.options["x264-params"] = "bff=1"
        for tag in COLOR_TAGS:
            setattr(context, tag, getattr(like, tag))
        self._last_pts = -1
        self._durations: dict[int | None, int] = {}  # by PTS, for the frames inside the encoder

    def write(self, frame: VideoFrame, seconds: Fraction, end_seconds: Fraction) -> None:
        """Encode a frame that is displayed between these times. Overwrites the frame's timestamp."""
        pts = self._last_pts = max(self._last_pts + 1, round(seconds / self._time_base))
        self._durations[pts] = max(1, round(end_seconds / self._time_base) - pts)
        frame.pts, frame.time_base = pts, self._time_base
        frame.pict_type = PictureType.NONE  # otherwise, the encoder repeats the source's choice of I, P or B
        self._mux(self._stream.encode(frame))

    def finish(self) -> None:
        self._mux(self._stream.encode(None))

    def _mux(self, packets: Iterable[Packet[Any]]) -> None:
        for packet in packets:
            packet.duration = self._durations.pop(packet.pts)  # the last frame has no successor to imply it
            self._container.mux(packet)


def _is_bottom_field_first(frame: VideoFrame) -> bool:
    """PyAV does not expose this flag, but FFmpeg's `select` filter tests it."""
    graph = Graph()
    graph.threads = 1
    source = graph.add_buffer(width=frame.width, height=frame.height, format=frame.format, time_base=Fraction(1))
    select = graph.add("select", expr="eq(interlace_type,BOTTOMFIRST)")
    graph.link_nodes(source, select, graph.add("buffersink")).configure()
    graph.push(frame)
    try:
        graph.pull()
    except BlockingIOError:  # the frame was not selected
        return False
    return True
