"""`Length`: the value of the settings `every` and `window`, such as 1.49s or 16f."""

import re
from dataclasses import dataclass
from fractions import Fraction

from ..errors import SettingsError, short_repr
from ..messages import Message, Setting

FRAMES_PATTERN = re.compile(r"(\d{1,8}) ?f")
SECONDS_PATTERN = re.compile(r"(\d{1,6}|\d{0,6}\.\d{1,20}|\d{1,8}/[1-9]\d{0,7}) ?s")
MIN_SECONDS = Fraction(1, 1000)


@dataclass(frozen=True)
class Length:
    """A duration, in seconds or in frames of the source video."""

    amount: Fraction
    in_frames: bool = False

    def to_seconds(self, fps: Fraction) -> Fraction:
        return self.amount / fps if self.in_frames else self.amount

    def __str__(self) -> str:
        """Return a canonical form, so that a run with `1.0s` can resume a run with `1s`."""
        if self.in_frames:
            return f"{self.amount}f"
        decimal = str(float(self.amount)).removesuffix(".0")
        return f"{decimal}s" if Fraction(decimal) == self.amount else f"{self.amount}s"


def parse_length(name: str, value: object) -> Length:
    """Parse the value of the setting `name`, or raise SettingsError."""
    text = str(value).strip().lower()
    frames = FRAMES_PATTERN.fullmatch(text)
    if frames and int(frames[1]) > 0:
        return Length(Fraction(frames[1]), in_frames=True)
    seconds = SECONDS_PATTERN.fullmatch(text)
    if seconds and Fraction(seconds[1]) >= MIN_SECONDS:
        return Length(Fraction(seconds[1]).limit_denominator())  # 0.3333333333333333 becomes exactly 1/3
    expected = "seconds (at least 0.001s), such as 1.5s or 1/3s, or whole frames, such as 16f"
    raise SettingsError(Message("{} must be {}, got {}", Setting(name), expected, short_repr(value)))
