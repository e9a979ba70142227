"""Finds alpha channels that are stored separately from the color data, which FFmpeg's default decoders ignore.

WebM attaches alpha to the packets of VP8 and VP9. AVIF and HEIC store it as a grayscale stream of its own.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

from av.codec.context import CodecContext
from av.video.frame import VideoFrame

from ...errors import MediaError
from ...messages import Hint
from ..containers.container import HEADER_BYTES, Container, iter_packets
from ..containers.ffmpeg_calls import FFMPEG_ERRORS, decoding_error

if TYPE_CHECKING:
    from av.video.stream import VideoStream

LIBVPX_DECODERS = {"vp8": "libvpx", "vp9": "libvpx-vp9"}
HEIF_ALPHA = re.compile(rb"urn:mpeg:(mpegB:cicp:systems:auxiliary:alpha|hevc:2015:auxid:1)")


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
            hints=[Hint("omit {background}")],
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


def decode_first_frame(container: Container, stream: VideoStream) -> VideoFrame:
    """Decode the first frame of a stream in a separate pass. Raises MediaError if there is none."""
    try:
        with container.reopen() as reopened:
            video_index = list(container.handle.streams.video).index(stream)
            frame: VideoFrame = next(reopened.handle.decode(video=video_index))
            return frame
    except (*FFMPEG_ERRORS, StopIteration) as error:
        raise decoding_error(container.location, None, error) from error
