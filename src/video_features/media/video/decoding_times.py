"""Presentation times for a stream that stores only decoding times, as in AVI or in a file remuxed from AVI.

FFmpeg's guesses for the PTS of such packets are wrong. The n-th displayed frame should get the n-th packet's time:

    packet             I  P  B  B  B  P
    stored time        0  1  2  3  4  5
    displayed frame    I  B  B  B  P  …      which the decoder returns a constant number of packets later
    its guessed PTS    1  4  3  5  2
"""

from collections import deque
from typing import NamedTuple

FORMATS_WITHOUT_PTS = {"asf", "avi"}
FREELY_REORDERED_CODECS = {"h264", "hevc"}  # for older codecs, FFmpeg derives the order from the frame types
MAX_DELAYED_FRAMES = 256  # far more than reordering and decoder threads hold back


class _Packet(NamedTuple):
    number: int
    pts: int
    dts: int | None


class DecodingTimes:
    """Corrects the timestamps of a stream's frames. It must see every packet and frame, from a closed GOP on.

    Attributes:
        uses_dts: Whether the packets' DTS are the times of the frames.
    """

    def __init__(self, container_format: str, codec: str, *, has_b_frames: bool) -> None:
        lacks_pts = container_format in FORMATS_WITHOUT_PTS
        self.uses_dts = lacks_pts and codec in FREELY_REORDERED_CODECS
        self._may_be_packed = lacks_pts and codec == "mpeg4" and has_b_frames
        self._follows_packets = self.uses_dts or (has_b_frames and codec in FREELY_REORDERED_CODECS)
        self._packets = deque[_Packet](maxlen=MAX_DELAYED_FRAMES)
        self._is_recording = self._follows_packets
        self._delay: int | None = None  # how many packets the decoder's output lags behind its input
        self._last_number: int | None = None  # the number of the packet whose time the latest frame took
        self._last_ticks = -1  # the time of the latest frame, in a stream with packed B-frames
        self._packets_per_frame = 1  # 2 if each packet is a field

    def add_packet(self, pts: int | None, dts: int | None) -> None:
        if not self._is_recording:
            return
        previous = self._packets[-1] if self._packets else None
        if pts is None or (previous is not None and pts <= previous.pts and not self.uses_dts):
            # Missing PTS cannot be corrected. Out-of-order PTS are real presentation times, which need no correction.
            self._is_recording = False
        else:
            self._packets.append(_Packet(0 if previous is None else previous.number + 1, pts, dts))

    def take_time(self, pts: int | None, dts: int | None) -> int | None:
        """Return the corrected time of the next decoded frame in time base units, or None to keep FFmpeg's time.

        Args:
            pts: The PTS of the packet that held the frame.
            dts: The DTS of the packet after which the decoder returned the frame. None at the end of the stream.
        """
        if self._may_be_packed:  # DivX and Xvid may put two frames in one packet
            return self._take_packed_time(pts, dts)
        if not self._follows_packets:
            return None
        packet = self._take_packet(pts, dts)  # frames take the packets' times in decoding order
        if packet is None:
            return None
        return packet.dts if self.uses_dts else packet.pts

    def _take_packed_time(self, pts: int | None, dts: int | None) -> int | None:
        """Return a frame's time from its DTS. FFmpeg's PTS is wrong if DivX or Xvid has packed two frames together."""
        ticks = dts
        if dts is None and pts is not None:  # flushed at the end of the stream: keep timestamps increasing
            ticks = max(pts, self._last_ticks + 1)
        self._last_ticks = ticks or 0
        return ticks

    def _take_packet(self, pts: int | None, dts: int | None) -> _Packet | None:
        """Return the packet whose stored time belongs to the next frame, or None if that packet is unknown.

        The decoder's output lags by a constant number of packets, so count back from the packet that was decoded last.
        Counting frames from the start would go wrong after a packet that yields no frame.
        """
        last_decoded = self._find_by_dts(dts)
        if last_decoded is None and not self._is_recording:
            # The decoder has passed the last recorded packet, so stop correcting. Stopping as soon as recording ends
            # would make the times depend on the number of decoder threads, each of which delays the output.
            self._follows_packets = False
            return None
        # The first frame gets the time of its own packet. Use this frame to measure the decoder's delay.
        if self._last_number is None:
            number = next((packet.number for packet in self._packets if packet.pts == pts), None)
            if number is None:
                return None
            if last_decoded is not None:
                self._delay = last_decoded.number - number
        elif last_decoded is not None and self._delay is not None:
            number = last_decoded.number - self._delay
            # Interlaced video may store each of a frame's two fields in its own packet.
            self._packets_per_frame = 2 if number - self._last_number == 2 else 1
        else:  # the delay cannot be applied, as at the end of the stream
            number = self._last_number + self._packets_per_frame
        self._last_number = number
        position = number - self._packets[0].number
        return self._packets[position] if 0 <= position < len(self._packets) else None

    def _find_by_dts(self, dts: int | None) -> _Packet | None:
        if dts is not None:
            for packet in reversed(self._packets):
                if packet.dts == dts:
                    return packet
        return None
