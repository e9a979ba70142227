"""Keeps the frames of a short clip that is decoded for its timestamps, so that extraction need not decode it again.

Only the decoder's work is saved. Both passes read every packet, and each pass makes its own checks and warnings.
"""

from collections import deque
from typing import TYPE_CHECKING, Any, NamedTuple

from ..containers.ffmpeg_calls import FFMPEG_ERRORS

if TYPE_CHECKING:
    from av.packet import Packet
    from av.stream import Stream
    from av.video.frame import VideoFrame
    from av.video.stream import VideoStream

FRAME_OVERHEAD_BYTES = 8_000  # FFmpeg's and Python's objects, which outweigh the pixels of a tiny frame


class DecoderCall(NamedTuple):
    packet_key: object
    frames: list[VideoFrame]


class RecordingDecoder:
    """Decodes a stream from its start, and appends each packet's frames to `calls`.

    The recording is discarded at any damage, if the frame size changes, or after more than `max_frames` frames.
    """

    def __init__(self, decoder: Any, calls: deque[DecoderCall], max_frames: int) -> None:
        self._decoder = decoder
        self._calls = calls
        self._free_frames = max_frames
        self._frame_size = decoder.width, decoder.height
        self._is_recording = True

    def decode(self, packet: Packet[Stream] | None) -> list[VideoFrame]:
        try:
            frames = self._decoder.decode(packet)
        except FFMPEG_ERRORS:
            self._give_up()
            raise
        self._free_frames -= len(frames)
        is_damaged = (packet is not None and packet.is_corrupt) or any(frame.is_corrupt for frame in frames)
        is_resized = any((frame.width, frame.height) != self._frame_size for frame in frames)
        if is_damaged or is_resized or self._free_frames < 0:
            self._give_up()
        if self._is_recording:
            self._calls.append(DecoderCall(_get_packet_key(packet), frames))
        return frames

    def _give_up(self) -> None:
        self._is_recording = False
        self._calls.clear()


class ReplayingDecoder:
    """Returns recorded frames instead of decoding, and removes them from the recording."""

    def __init__(self, decoder: Any, calls: deque[DecoderCall]) -> None:
        self._decoder = decoder
        self._calls = calls
        self._skipped: deque[Packet[Stream] | None] = deque()

    def decode(self, packet: Packet[Stream] | None) -> list[VideoFrame]:
        if self._calls and self._calls[0].packet_key == _get_packet_key(packet):
            self._skipped.append(packet)
            return self._calls.popleft().frames
        # This pass reads other packets, as from a file that has grown. The real decoder catches up and takes over.
        self._calls.clear()
        while self._skipped:
            self._decoder.decode(self._skipped.popleft())
        return self._decoder.decode(packet)


def count_fitting_frames(stream: VideoStream, max_bytes: int) -> int:
    """Return how many decoded frames fit into `max_bytes`, or 0 if their size is unknown."""
    context = stream.codec_context
    if context.format is None:
        return 0
    pixel_bytes = context.width * context.height * context.format.padded_bits_per_pixel // 8
    return max_bytes // (pixel_bytes + FRAME_OVERHEAD_BYTES)


def _get_packet_key(packet: Packet[Stream] | None) -> object:
    return None if packet is None else (packet.pos, packet.size, packet.pts, packet.dts)
