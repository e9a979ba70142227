"""Finds the frames that damage has cost, by comparing the packets that enter a decoder with the frames that leave it.

    packets    0 1 2 3 4 5 6 7       9 10        3 and 4 fail, and the demuxer skips 8
    frames     0 1 2     5 6 7       9 10        lost: from 3 to 5, and from 8 to 9

An interval without frames is a loss only with such evidence, because screen recordings have pauses too.
"""

from __future__ import annotations

import math
from heapq import heappop, heappush

MIN_FRAME_DISTANCE = 0.75  # in frames; a packet that is closer to a frame holds its second field, or no image at all
MAX_HELD_FRAMES = 16  # the size of an H.264 decoder's buffer
MAX_REORDERED_FRAMES = 4  # how far from its place in the file a frame is usually displayed


class LostFrameFinder:
    """Follows one decoding pass. All times are in ticks.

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
        self._damaged_until: int | None = None  # the damage lasts until the first keyframe after this time
        self._skipped: list[tuple[float, float]] = []  # the times around the bytes that the demuxer has skipped
        self._last_loss_end: float = -math.inf
        self._overtaken: set[int] = set()  # the times of frames that count as lost, but may still be in the decoder

    def add_packet(self, ticks: int) -> None:
        heappush(self._waiting, ticks)
        self._latest_packet = ticks
        if self._overtaken:
            self._overtaken.discard(ticks)  # the clock was reset

    def note_error(self) -> None:
        """Record that the decoder has failed on the latest packet, or on one that a thread was still working on."""
        self._damaged_until = self._latest_packet

    def note_skipped_bytes(self, before: int, after: int) -> None:
        """Record that the demuxer has skipped bytes between the packets at these times."""
        self._damaged_until = after
        margin = MAX_REORDERED_FRAMES * self._frame_ticks
        self._skipped.append((before - margin, after + margin))

    def is_overtaken(self, ticks: int) -> bool:
        """Return whether a frame arrives after later frames.

        After a loss, an H.264 decoder may release earlier frames late. Such a frame would look like a clock reset.
        """
        return ticks in self._overtaken

    def add_frame(self, ticks: int, *, is_keyframe: bool, has_fields: bool) -> list[int]:
        """Add the next frame, and return the ascending times of the frames that were lost since the previous frame.

        Args:
            has_fields: Whether a frame may take two packets.
        """
        previous, self._last_frame = self._last_frame, ticks
        missing = []
        while self._waiting and self._waiting[0] <= ticks:
            packet = heappop(self._waiting)
            if previous is not None and previous < packet < ticks:
                missing.append(packet)
        if previous is None or not (missing or self._damaged_until is not None):
            return []
        margin = MIN_FRAME_DISTANCE * self._frame_ticks
        if has_fields or self._damaged_until is None:
            missing = [packet for packet in missing if previous + margin <= packet <= ticks - margin]
        if self._damaged_until is None:
            return missing if self._drops_silently else []
        self._overtaken.update(missing[:MAX_HELD_FRAMES])
        missing = sorted({*missing, *self._list_skipped_frames(previous, ticks)})
        if missing:
            self._last_loss_end = ticks
        if is_keyframe and ticks > self._damaged_until:
            self._damaged_until = None
            self._skipped.clear()
            self._overtaken.clear()
        return missing

    def _list_skipped_frames(self, previous: int, ticks: int) -> list[int]:
        """Return the first and the last time at which skipped frames would lie between two frames."""
        is_near_damage = any(before < ticks and previous < after for before, after in self._skipped)
        # Right after a loss, a decoder may return a frame before it has seen the packets of earlier frames.
        is_out_of_order = ticks <= self._last_loss_end + MAX_REORDERED_FRAMES * self._frame_ticks
        if not (is_near_damage or is_out_of_order) or ticks - previous < 1.5 * self._frame_ticks:
            return []
        return [previous + round(self._frame_ticks), ticks - round(self._frame_ticks)]
