"""Gives a decoder that is about to seek the state that only the start of a stream sets.

FFmpeg's decoders keep some facts from the first keyframe for the rest of the stream:

    H.264          the version of x264, whose 4:4:4 and lossless streams from before 2017 need a workaround
    H.264, HEVC    parameter sets, and messages about the transfer function and the orientation
    MPEG-4         the version of DivX, Xvid or FFmpeg, which selects workarounds and the inverse DCT
    MPEG-1 and 2   quantization matrices and color tags
    MJPEG          Huffman and quantization tables, the range of values, and whether frames are upside down

A reset of the decoder keeps this state. So every way of seeking decodes the first keyframe before it seeks.
"""

import logging
from collections.abc import Iterator, Sequence
from fractions import Fraction
from itertools import islice
from typing import TYPE_CHECKING, Any

from av.video.frame import PictureType

from ..._utils.logs import log_and_ignore
from ..containers.container import iter_packets
from ..containers.ffmpeg_calls import FFMPEG_ERRORS
from ..containers.scan_cache import cached_scan
from ..parsers.h264 import NalParser
from ..rendering.frame_converter import frame_signature
from ..video.video_track import VideoFileTrack

if TYPE_CHECKING:
    from av.packet import Packet
    from av.stream import Stream

log = logging.getLogger(__name__)

COMPARED_MPEG4_PACKETS = 32  # most workarounds for MPEG-4 change only the frames between keyframes


def decode_first_keyframe(track: VideoFileTrack) -> Any:
    """Decode the first keyframe of an unread track, as `decode_alone` does. The caller must seek afterward."""
    first = decode_alone(track, next(_iter_keyframes(track), None))
    if first is not None:
        track.note_skipped_start(first)
    return first


def decode_alone(track: VideoFileTrack, packet: Packet[Stream] | None) -> Any:
    """Return a packet's frame if it is an intact intra frame, or else None. The decoder is reset afterward."""
    if packet is None:
        return None
    frames = _decode_and_reset(track, [packet])
    return next((frame for frame in frames if frame.pict_type == PictureType.I and not frame.is_corrupt), None)


@cached_scan(max_hours=1024)
def find_first_dependent_keyframe(track: VideoFileTrack) -> Fraction | None:
    """Return the time of the second keyframe if the frames from there on are wrong without the first keyframe."""
    with log_and_ignore(FFMPEG_ERRORS, log, "Cannot compare the frames with and without the first keyframe"):
        keyframes = list(islice(_iter_keyframes(track), 2))
        if len(keyframes) == 2 and keyframes[1].pts is not None and _depends_on(track, *keyframes):
            return track.container.to_seconds(track.stream, keyframes[1].pts)
    return None


def _depends_on(track: VideoFileTrack, first: Packet[Stream], second: Packet[Stream]) -> bool:
    """Return whether a new decoder, and one that has seen the `first` keyframe, differ from the `second` on."""
    parser = NalParser.from_stream(track.stream)
    if parser is not None and parser.is_old_x264(first):  # a frame without fine detail would not show the fault
        return not parser.is_old_x264(second)
    packets = [second]
    if track.codec == "mpeg4":
        packets += islice(iter_packets(track.container.handle, track.stream), COMPARED_MPEG4_PACKETS)
    without_first = _describe_frames(track, packets)
    decode_alone(track, first)
    return without_first != _describe_frames(track, packets)


def _describe_frames(track: VideoFileTrack, packets: Sequence[Packet[Stream]]) -> list[object]:
    frames = []
    with log_and_ignore(FFMPEG_ERRORS, log, "The compared frames cannot be decoded"):
        frames = _decode_and_reset(track, [packet for packet in packets if packet.size])
    return [(frame_signature(frame), frame.color_trc) for frame in frames]


def _decode_and_reset(track: VideoFileTrack, packets: Sequence[Packet[Stream]]) -> list[Any]:
    try:
        return [frame for packet in (*packets, None) for frame in track.decoder.decode(packet)]
    finally:
        track.decoder.flush_buffers()


def _iter_keyframes(track: VideoFileTrack) -> Iterator[Packet[Stream]]:
    return (packet for packet in iter_packets(track.container.handle, track.stream) if packet.is_keyframe)
