"""Converts between SMPTE timecodes and frame counts.

Drop-frame timecode keeps up with the clock at 29.97 fps by skipping two labels (four at 59.94 fps) at the start of each
minute, except every tenth. No frame is dropped:

    frame        1798         1799         1800
    non-drop     00:00:59:28  00:00:59:29  00:01:00:00
    drop-frame   00:00:59;28  00:00:59;29  00:01:00;02
"""

import re
from typing import NamedTuple

# The frame field has three digits above 100 fps. `;` or `,` marks drop-frame; `.` marks the second field of a frame.
TIMECODE = re.compile(r"(\d+)[:;](\d+)[:;](\d+)[:;.,](\d+)")


class Timecode(NamedTuple):
    """The label of a frame. In its methods, `base` is the frame rate rounded to an integer."""

    hours: int = 0
    minutes: int = 0
    seconds: int = 0
    frames: int = 0
    is_drop_frame: bool = False

    @classmethod
    def parse(cls, text: str) -> Timecode | None:
        """Parse a timecode, or return None if the text is not one."""
        match = TIMECODE.fullmatch(text)
        if match is None:
            return None
        hours, minutes, seconds, frames = map(int, match.groups())
        return cls(hours, minutes, seconds, frames, ";" in text or "," in text)

    @classmethod
    def from_frames(cls, count: int, base: int, *, is_drop_frame: bool = False) -> Timecode:
        """Return the label of the frame that comes `count` frames after 00:00:00:00."""
        skipped = _skipped_labels(base) if is_drop_frame else 0
        # Nine of every ten minutes skip labels. Count those minutes, and add their skipped labels to the frame count.
        ten_minute_blocks, rest = divmod(count, 600 * base - 9 * skipped)
        skipping_minutes = 9 * ten_minute_blocks + max(0, rest - skipped) // (60 * base - skipped)
        count += skipped * skipping_minutes
        seconds, frames = divmod(count, base)
        return cls(seconds // 3600, seconds // 60 % 60, seconds % 60, frames, bool(skipped))

    def to_frames(self, base: int) -> int:
        """Return the number of frames since 00:00:00:00."""
        minutes = 60 * self.hours + self.minutes
        skipped = _skipped_labels(base) * (minutes - minutes // 10) if self.is_drop_frame else 0
        return (60 * minutes + self.seconds) * base + self.frames - skipped

    def __str__(self) -> str:
        separator = ";" if self.is_drop_frame else ":"
        return f"{self.hours:02d}:{self.minutes:02d}:{self.seconds:02d}{separator}{self.frames:02d}"


def _skipped_labels(base: int) -> int:
    """Return how many labels drop-frame timecode skips in a minute: 2 per 30 fps, and none at other rates."""
    return 0 if base % 30 else base // 15
