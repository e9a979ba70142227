"""Finds the frames that damage has cost, by comparing the packets that enter a decoder with the frames that leave it.

    packets    0 1 2 3 4 5 6 7       9 10        3 and 4 fail, and the demuxer skips 8
    frames     0 1 2     5 6 7       9 10        lost: from 3 to 5, and from 8 to 9

An interval without frames is a loss only with such evidence, because screen recordings have pauses too.
"""

import math
from heapq import heappop, heappush
from typing import NamedTuple

MIN_FRAME_DISTANCE = 0.75  # in frames; a packet that is closer to a frame holds its second field, or no image at all
MAX_HELD_FRAMES = 16  # the size of an H.264 decoder's buffer
MAX_REORDERED_FRAMES = 4  # how far from its place in the file a frame is usually displayed


class Hole(NamedTuple):
    """The lost frames before a decoded frame."""

    ticks: int  # from the first of them to that frame
    is_one_frame: bool


class LostFrameFinder:
    """Follows one decoding pass. All times are in ticks.

    In some remuxed files, the PTS are in the wrong order, so a frame cannot be matched with its packet. There, the DTS
    of the frames show the holes.

    Args:
        frame_ticks: The usual duration of a frame.
        drops_silently: Whether a packet without a frame is evidence of damage by itself.
    """

    def __init__(self, frame_ticks: float, *, drops_silently: bool) -> None:
        self._frame_ticks = frame_ticks
        self._drops_silently = drops_silently
        self._waiting: list[int] = []  # a heap with the times of the packets whose frames have not arrived
        self._latest_packet = 0
        self._last_frame: int | None = None
        self._last_dts: int | None = None
        self._num_frames = 0
        self._is_in_order = True  # False once a frame has arrived slightly too late, and damage does not explain it
        self._damaged_until: int | None = None  # the damage lasts until the first keyframe after this time
        self._suspect_ranges: list[tuple[float, float]] = []  # in which any hole between two frames is a loss
        self._last_loss_end: float = -math.inf
        self._overtaken: set[int] = set()  # the times of frames that count as lost, but may still be in the decoder
        self._dropped: dict[int, int] = {}  # {a packet that seems dropped without an error: the frame after its hole}

    def add_packet(self, ticks: int) -> None:
        heappush(self._waiting, ticks)
        self._latest_packet = ticks
        if self._overtaken:
            self._overtaken.discard(ticks)  # the clock was reset
        if self._dropped:
            self._dropped.pop(ticks, None)

    def note_error(self) -> None:
        """Record that the decoder has failed on the latest packet, or on one that a thread was still working on."""
        self._damaged_until = self._latest_packet
        if not self._is_in_order and self._last_dts is not None:
            self._suspect_ranges[:] = [(self._last_dts, self._latest_packet + self._reordering_ticks)]

    def note_skipped_bytes(self, before: int, after: int) -> None:
        """Record that the demuxer has skipped bytes between the packets at these times."""
        self._damaged_until = after
        self._suspect_ranges.append((before - self._reordering_ticks, after + self._reordering_ticks))

    @property
    def _reordering_ticks(self) -> float:
        return MAX_REORDERED_FRAMES * self._frame_ticks

    @property
    def _has_proven_order(self) -> bool:
        return self._is_in_order and self._num_frames > MAX_HELD_FRAMES

    @property
    def awaits_frames(self) -> bool:
        """Whether packets after the latest frame should still yield frames."""
        return self._drops_silently and self._has_proven_order and bool(self._waiting)

    def is_overtaken(self, ticks: int) -> bool:
        """Return whether a frame arrives after later frames, because of a loss.

        An H.264 decoder may then release earlier frames late. Such a frame would look like a clock reset.
        """
        return ticks in self._overtaken and (self._has_proven_order or self._is_far_back(ticks))

    def take_late_frame(self, ticks: int) -> tuple[int, int] | None:
        """If a frame that seemed dropped arrives after all, return the end of its hole and the length that remains.

        At a splice, an HEVC decoder returns the new keyframe before the frames that it still holds.
        Do not pass such a frame to `add_frame`.
        """
        hole_end = self._dropped.pop(ticks, None)
        if hole_end is None or self._is_far_back(ticks):
            return None
        first = min((packet for packet, end in self._dropped.items() if end == hole_end), default=hole_end)
        return hole_end, hole_end - first

    def _is_far_back(self, ticks: int) -> bool:
        return self._last_frame is not None and self._last_frame - ticks > MAX_HELD_FRAMES * self._frame_ticks

    def add_frame(self, ticks: int, dts: int | None, *, is_keyframe: bool, has_fields: bool) -> Hole | None:
        """Add the next frame, and return the frames that were lost since the previous frame.

        Args:
            has_fields: Whether a frame may take two packets.
        """
        previous, previous_dts = self._last_frame, self._last_dts
        if previous is not None and ticks <= previous and not self._is_far_back(ticks):
            self._is_in_order = False
        self._last_frame, self._last_dts = ticks, dts
        self._num_frames += 1
        missing = []
        while self._waiting and self._waiting[0] <= ticks:
            packet = heappop(self._waiting)
            if previous is not None and previous < packet < ticks and self._is_in_order:
                missing.append(packet)
        if previous is None or (not missing and self._damaged_until is None):
            return None
        margin = MIN_FRAME_DISTANCE * self._frame_ticks
        if has_fields or self._damaged_until is None:
            missing = [packet for packet in missing if previous + margin <= packet <= ticks - margin]
        hole = Hole(ticks - missing[0], is_one_frame=missing[0] == missing[-1]) if missing else None
        if self._damaged_until is None:
            if not self._drops_silently or not self._has_proven_order:
                return None
            self._dropped = {packet: end for packet, end in self._dropped.items() if not self._is_far_back(end)}
            self._dropped.update(dict.fromkeys(missing, ticks))
            return hole
        self._overtaken.update(missing[:MAX_HELD_FRAMES])
        if self._is_in_order:
            hole = self._widen_hole(hole, previous, ticks)
        elif previous_dts is not None and dts is not None:
            hole = self._widen_hole(hole, previous_dts, dts)
        if hole is not None:
            self._last_loss_end = ticks
        if is_keyframe and ticks > self._damaged_until:
            self._damaged_until = None
            self._suspect_ranges.clear()
            self._overtaken.clear()
        return hole

    def _widen_hole(self, hole: Hole | None, previous: int, ticks: int) -> Hole | None:
        """Add the frames between two times that have no packets, if damage explains their absence."""
        is_near_damage = any(before < ticks and previous < after for before, after in self._suspect_ranges)
        # Right after a loss, a decoder may return a frame before it has seen the packets of earlier frames.
        follows_loss = ticks <= self._last_loss_end + self._reordering_ticks
        if not (is_near_damage or follows_loss) or ticks - previous < 1.5 * self._frame_ticks:
            return hole
        frame_ticks = round(self._frame_ticks)
        length = max(ticks - previous - frame_ticks, frame_ticks, hole.ticks if hole else 0)
        return Hole(length, is_one_frame=round(length / self._frame_ticks) == 1 and (hole is None or hole.is_one_frame))
