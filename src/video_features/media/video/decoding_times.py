"""Presentation times for a stream that stores only decoding times, as in AVI or in a copy of one.

FFmpeg guesses the PTS of such packets. In truth, frames take the packets' times in display order:

    packet             I  P  B  B  B  P
    stored time        0  1  2  3  4  5
    displayed frame    I  B  B  B  P  …      which the decoder returns a constant number of packets later
    its guessed PTS    1  4  3  5  2
"""

from __future__ import annotations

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
    """Follows the packets and frames of a stream from its start.

    Attributes:
        uses_dts: Whether the packets' DTS are the times of the frames.
        has_corrected: Whether some frame has got another time than its PTS.
    """

    def __init__(self, container_format: str, codec: str, *, has_b_frames: bool) -> None:
        lacks_pts = container_format in FORMATS_WITHOUT_PTS
        self.uses_dts = lacks_pts and codec in FREELY_REORDERED_CODECS
        self.has_corrected = False
        self._may_be_packed = lacks_pts and codec == "mpeg4" and has_b_frames
        self._follows_packets = self.uses_dts or (has_b_frames and codec in FREELY_REORDERED_CODECS)
        self._packets = deque[_Packet](maxlen=MAX_DELAYED_FRAMES)
        self._is_recording = self._follows_packets
        self._delay: int | None = None  # in packets
        self._last_number: int | None = None  # of the packet whose time the latest frame took
        self._last_ticks = -1  # of the latest frame of a packed stream
        self._packets_per_frame = 1  # 2 if each is a field

    def add_packet(self, pts: int | None, dts: int | None) -> None:
        if not self._is_recording:
            return
        previous = self._packets[-1] if self._packets else None
        if pts is None or (previous is not None and pts <= previous.pts and not self.uses_dts):
            self._is_recording = False  # the PTS are real, or missing
        else:
            self._packets.append(_Packet(0 if previous is None else previous.number + 1, pts, dts))

    def take_time(self, pts: int | None, dts: int | None) -> int | None:
        """Return the time of the next frame in ticks, or None if its own timestamps have to do.

        Args:
            pts: That of the packet that held the frame.
            dts: That of the packet after which the decoder returned it. None at the end of the stream.
        """
        ticks = None
        if self._may_be_packed:  # DivX and Xvid put two frames in one packet, which misleads FFmpeg's guess
            ticks = dts if dts is not None or pts is None else max(pts, self._last_ticks + 1)
            self._last_ticks = ticks or 0
        elif self._follows_packets and (packet := self._take_packet(pts, dts)):
            ticks = packet.dts if self.uses_dts else packet.pts
        if ticks is not None and ticks != pts:
            self.has_corrected = True
        return ticks

    def _take_packet(self, pts: int | None, dts: int | None) -> _Packet | None:
        """Going by the decoder's delay, and not by a count of frames, survives packets that yield no frame."""
        latest = next((packet for packet in reversed(self._packets) if dts is not None and packet.dts == dts), None)
        if latest is None and not self._is_recording:
            # Not sooner: how far the packets are ahead of the frames depends on the number of decoder threads.
            self._follows_packets = False
            return None
        if self._last_number is None:
            number = next((packet.number for packet in self._packets if packet.pts == pts), None)
            if number is None:
                return None
            self._delay = None if latest is None else latest.number - number
        elif latest is not None and self._delay is not None:
            number = latest.number - self._delay
            self._packets_per_frame = 2 if number - self._last_number == 2 else 1
        else:
            number = self._last_number + self._packets_per_frame
        self._last_number = number
        position = number - self._packets[0].number
        return self._packets[position] if 0 <= position < len(self._packets) else None
