"""Finds alpha channels that are unused, and those stored beside the colors, which FFmpeg's default decoders ignore.

WebM attaches alpha to the packets of VP8 and VP9. AVIF and HEIC store it as a grayscale stream of its own.
"""

import re
import struct
from bisect import bisect_right
from functools import cache
from itertools import islice
from typing import TYPE_CHECKING, Any

from av.codec.context import CodecContext
from av.video.format import VideoFormat
from av.video.frame import VideoFrame

from ...errors import MediaError
from ...messages import Hint
from ..containers.container import (
    HEADER_BYTES,
    MP4,
    Container,
    get_same_stream,
    get_time_base,
    iter_packets,
    once_per_stream,
)
from ..containers.ffmpeg_calls import FFMPEG_ERRORS, decoding_error
from ..parsers.container_elements import find_boxes, find_mp4_track, iter_sample_entry_boxes, unpack_at
from .renderer import is_alpha_unused
from .scaler_tags import UNSPECIFIED

if TYPE_CHECKING:
    from av.video.stream import VideoStream

LIBVPX_DECODERS = {"vp8": "libvpx", "vp9": "libvpx-vp9"}
HEIF_ALPHA = re.compile(rb"urn:mpeg:(mpegB:cicp:systems:auxiliary:alpha|hevc:2015:auxid:1)")
MAX_TRANSPARENT_FRAMES = 100  # a fade-in has begun by then
MAX_HEIF_ALPHA_PIXELS = 1 << 30
BLACK, WHITE = 0, 255
MATTES = {0x101: WHITE, 0x102: BLACK}  # QuickTime's graphics modes for premultiplied alpha


@cache
def may_have_alpha(format_name: str) -> bool:
    format = VideoFormat(format_name)
    return format.has_palette or any(component.is_alpha for component in format.components)


@once_per_stream
def has_unused_alpha(container: Container, stream: VideoStream) -> bool:
    """Return whether the frames' alpha is 0 from the start and stays so, although the colors are not blank."""
    format = stream.codec_context.format
    if format is None or not may_have_alpha(format.name):
        return False
    hides_content = False
    with container.probe() as handle:
        unread = get_same_stream(handle, stream)
        unread.codec_context.thread_count = 1
        for frame in islice(handle.decode(unread), MAX_TRANSPARENT_FRAMES):
            frame.colorspace = frame.color_primaries = frame.color_trc = UNSPECIFIED  # the scaler refuses some tags
            rgba: Any = frame.reformat(format="rgba", threads=1).to_ndarray()
            if rgba[..., 3].any():
                return False
            hides_content = hides_content or is_alpha_unused(rgba[..., :3], rgba[..., 3])
    return hides_content


@once_per_stream
def find_matte(container: Container, stream: VideoStream) -> int | None:
    """Return the gray level that the colors are premultiplied with, or None if the file declares no such thing."""
    if container.format != MP4:
        return None
    with container.open_binary() as file:
        try:
            track = find_mp4_track(file, stream.id)
            if track is None:  # an image
                meta = next(find_boxes(file, b"meta"))
                references = next(find_boxes(file, b"iref", within=meta._replace(start=meta.start + 4)))
                references = references._replace(start=references.start + 4)  # both begin with a version and flags
                return BLACK if any(find_boxes(file, b"prem", within=references)) else None
            if any(find_boxes(file, b"tref", b"prem", within=track)):  # an animation
                return BLACK
            # The mode is in the video header, or in the sample entry of Apple's HEVC with alpha.
            offsets = [box.start + 4 for box in find_boxes(file, b"mdia", b"minf", b"vmhd", within=track)]
            offsets += [box.start + 2 for box in iter_sample_entry_boxes(file, track) if box.name == b"almo"]
            modes = [unpack_at(file, offset, ">H")[0] for offset in offsets]
        except StopIteration, struct.error:
            return None
    return next((MATTES[mode] for mode in modes if mode in MATTES), None)


def has_webm_alpha(container: Container, stream: VideoStream) -> bool:
    """Return whether the packets carry alpha. The header's flag is not enough: browsers set it for opaque video."""
    is_flagged = any(key.lower() == "alpha_mode" and value == "1" for key, value in stream.metadata.items())
    if is_flagged and stream.codec_context.codec.canonical_name in LIBVPX_DECODERS:
        with container.probe() as handle:
            for packet in iter_packets(handle, handle.streams[stream.index]):
                return packet.has_sidedata("matroska_block_additional")
    return False


def create_webm_alpha_decoder(container: Container, stream: VideoStream) -> Any:
    """Return a libvpx decoder, which outputs the alpha of a WebM stream. Raises MediaError if FFmpeg lacks libvpx."""
    try:
        decoder = CodecContext.create(LIBVPX_DECODERS[stream.codec_context.codec.canonical_name], "r")
    except ValueError as error:
        raise MediaError(
            f"{container.location}: this FFmpeg lacks libvpx, which decodes alpha in WebM",
            hints=[Hint("{as_stored} ignores the alpha channel", as_stored=True)],
        ) from error
    for name in ("colorspace", "color_range", "color_primaries", "color_trc"):
        setattr(decoder, name, getattr(stream.codec_context, name))
    return decoder


def find_heif_alpha(container: Container, stream: VideoStream) -> VideoStream | None:
    """Return the stream with the alpha channel of an AVIF or HEIC stream, or None."""
    if not container.is_heif or not HEIF_ALPHA.search(container.read_first_bytes(HEADER_BYTES)):
        return None
    shape = stream.codec_context.width, stream.codec_context.height, stream.frames
    for other in container.handle.streams.video:
        if other.index > stream.index and other.codec_context is not None:
            has_same_shape = (other.codec_context.width, other.codec_context.height, other.frames) == shape
            if has_same_shape:
                return other
    return None


class HeifAlpha:
    """The alpha channel of an AVIF or HEIC image or animation, in memory. Raises MediaError if it cannot be decoded."""

    def __init__(self, container: Container, stream: VideoStream, alpha_stream: VideoStream) -> None:
        if alpha_stream.frames * stream.codec_context.width * stream.codec_context.height > MAX_HEIF_ALPHA_PIXELS:
            raise MediaError(
                f"{container.location}: the alpha channel of this animation is too large to keep in memory",
                hints=[Hint("{as_stored} ignores it", as_stored=True)],
            )
        self._frames = _decode_all_frames(container, alpha_stream)
        to_color_ticks = get_time_base(alpha_stream) / get_time_base(stream)
        self._ticks = [(frame.pts or 0) * to_color_ticks for frame in self._frames]

    def get_frame(self, decoded: VideoFrame) -> VideoFrame:
        """Return the gray image that belongs to a color frame."""
        return self._frames[max(0, bisect_right(self._ticks, decoded.pts or 0) - 1)]


@once_per_stream
def _decode_all_frames(container: Container, stream: VideoStream) -> list[VideoFrame]:
    try:
        with container.reopen() as reopened:
            frames = list(reopened.handle.decode(get_same_stream(reopened.handle, stream)))
    except FFMPEG_ERRORS as error:
        raise decoding_error(container.location, None, error) from error
    if not frames:
        raise MediaError(f"{container.location}: the alpha channel has no frame", hints=["is the file damaged?"])
    return frames


def decode_first_frame(container: Container, stream: VideoStream) -> VideoFrame:
    """Decode the first frame of a stream in a separate pass. Raises MediaError if there is none."""
    try:
        with container.reopen() as reopened:
            video_index = list(container.handle.streams.video).index(stream)
            frame: VideoFrame = next(reopened.handle.decode(video=video_index))
            return frame
    except (*FFMPEG_ERRORS, StopIteration) as error:
        raise decoding_error(container.location, None, error) from error
