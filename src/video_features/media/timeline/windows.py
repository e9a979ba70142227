"""Sliding windows over frames and audio samples. Each window yields one embedding."""

import math
from bisect import bisect_left
from dataclasses import dataclass
from fractions import Fraction
from typing import Any, Literal, get_args

from ...model_info.trained_inputs import MAX_DROPPED_SHARE
from .frame_rates import round_half_away

Tail = Literal["auto", "drop", "pad", "cycle"]
ShortFill = Literal["drop", "pad", "cycle"]
AudioTail = Literal["drop", "pad", "shift", "all"]
TAILS: tuple[str, ...] = get_args(Tail)


@dataclass(frozen=True)
class Window:
    """A sliding window over items, such as frames.

        items            0 1 2 3 4 5 6 7 8          size 4, step 3
        windows          0 1 2 3
                               3 4 5 6
                                     6 7 8 8        only with tail="pad"
                                   5 6 7 8          only with tail="auto"

    Attributes:
        size: Items per window, at least 1.
        step: Items from the start of one window to the start of the next, at least 1.
        tail: What to do with the items after the last full window: "drop" them, "pad" them by repeating the last
            item, or "cycle" through them (see `cycled`). "auto" drops them, unless they are more than a fifth of
            all items. It then adds a window that ends with the last item.
        spare: The number of items at the end of each window that the model ignores. A video that is shorter than one
            window by at most this many items still yields one window.
        short: How an even shorter video fills its only window, whatever `tail` is: "pad" repeats the last item, and
            "cycle" loops all items. With "drop", `tail` decides.
    """

    size: int = 1
    step: int = 1
    tail: Tail = "drop"
    spare: int = 0
    short: ShortFill = "drop"

    def __post_init__(self) -> None:
        if self.size < 1 or self.step < 1 or self.tail not in TAILS:
            raise ValueError(f"expected size and step of at least 1 and a tail of {' or '.join(TAILS)}, found {self}")

    @property
    def repeats_items(self) -> bool:
        """Whether the last window is filled with repeated items, so that one item is enough for a window."""
        return self.tail in ("pad", "cycle")

    def fills_short(self, items: int) -> bool:
        """Return whether a video of this many items gets its only window because of `short`."""
        return self.short != "drop" and 0 < items < self.size - self.spare

    def adds_final_window(self, items: int) -> bool:
        """Return whether tail="auto" adds a window. It does not if the step leaves gaps, which are intended."""
        if self.tail != "auto" or items < self.size or self.step > self.size:
            return False
        return (items - self.size) % self.step > MAX_DROPPED_SHARE * self._count_frames(items)

    def _count_frames(self, items: int) -> int:
        return items

    def holds(self, item: Any) -> Any:
        """Whether the item at this index, or at each index of an array, lies in a window and not in a gap."""
        return item % self.step < self.size

    def completes(self, item: int) -> bool:
        """Whether the item at this index is the last of a window."""
        start = item + 1 - self.size
        return start >= 0 and start % self.step == 0

    def rows(self, items: int) -> int:
        """Return the number of windows over this many items."""
        if self.size - self.spare <= items < self.size or self.fills_short(items):
            return 1
        full = max(0, (items - self.size) // self.step + 1)
        # The items that lie in a full window, or in the gap after one. Any item after them starts a padded window.
        covered = max((full - 1) * self.step + self.size, full * self.step) if full else 0
        has_padded_window = self.tail == "pad" and items > covered
        return full + 1 if has_padded_window or self.adds_final_window(items) else full

    def cycled(self, items: int) -> int:
        """Return how many of the last items are looped to fill a last window; 0 for none.

        The rule of `tail="cycle"` follows `form_iter_list` in v-iashin/video_features at 662ec51caf59.
        """
        if self.short == "cycle" and self.fills_short(items):
            return items
        # The reference implementation drops a remainder of less than a fifth of a window.
        is_rest_negligible = items >= self.size and items % self.size < self.size / 5
        if self.tail != "cycle" or is_rest_negligible:
            return 0
        return max(0, items - self.rows(items) * self.step)


class FlowWindow(Window):
    """A window over flow fields. They are one fewer than the frames, but must give the same clips."""

    def _count_frames(self, items: int) -> int:
        return items + 1


@dataclass(frozen=True)
class AudioWindow:
    """A sliding window over audio that covers a fixed number of spectrogram frames.

    Attributes:
        rate: The sample rate in Hz.
        frame: The size and step of one spectrogram frame, in samples.
        frames: Spectrogram frames per window.
        step_seconds: The hop between windows. Each start is rounded to a sample.
        tail: What to do with the frames after the last full window: "drop" them, "pad" them, or "shift" the last
            window back to end with the audio (shorter audio gives a shorter window). With "all", every hop that
            starts within the audio gives a window, padded with silence.
        pads_with_silence: If False, the last window stays short, and preprocessing pads it.
        in_16_bits: Whether samples are first rounded and clipped to 16 bits, as some models' original code does.
    """

    rate: int
    frame: Window
    frames: int
    step_seconds: Fraction
    tail: AudioTail = "drop"
    pads_with_silence: bool = True
    in_16_bits: bool = False

    @property
    def size(self) -> int:
        """Samples per window. Its last spectrogram frame extends beyond `seconds`."""
        return self.samples(self.frames)

    @property
    def seconds(self) -> Fraction:
        """The nominal duration of a window."""
        return Fraction(self.frames * self.frame.step, self.rate)

    def min_samples(self, rows: int) -> int:
        """Return the minimum number of samples for this many windows."""
        return bisect_left(range(self.start(rows) + self.size), rows, key=self.rows)

    def samples(self, frames: int) -> int:
        """Return the number of samples that this many spectrogram frames cover."""
        return (frames - 1) * self.frame.step + self.frame.size

    def start(self, row: int) -> int:
        """Return the index of a window's first sample."""
        return round_half_away(row * self.step_seconds * self.rate)

    def rows(self, samples: int) -> int:
        """Return the number of windows over this many samples."""
        # The last sample at which a full window can start. With tail="all", a window can start at any sample.
        last_start = samples - (1 if self.tail == "all" else self.size)
        # Count the windows that start by `last_start`. The 1/2 accounts for the rounding in `start`.
        full = math.ceil((last_start + Fraction(1, 2)) / (self.step_seconds * self.rate)) if last_start >= 0 else 0
        has_tail_window = self.tail != "drop" and self._has_new_frames(full, samples)
        return full + 1 if has_tail_window else full

    def frames_in_rows(self, samples: int) -> int:
        """Return the number of complete spectrogram frames that the windows over this many samples cover."""
        rows = self.rows(samples)
        return self.frame.rows(min(samples, self.start(rows - 1) + self.size)) if rows else 0

    def last_start(self, samples: int) -> int:
        """Return the first sample of a last window that is shifted back, aligned to a spectrogram frame."""
        return max(0, self.frame.rows(samples) - self.frames) * self.frame.step

    def shifted_start(self, row: int, samples: int) -> int:
        """Like `start`, but with tail="shift", a window that would extend past this many samples is shifted back."""
        is_shifted = self.tail == "shift" and self.start(row) + self.size > samples
        return self.last_start(samples) if is_shifted else self.start(row)

    def padding(self, row: int, samples: int) -> int:
        """Return how many spectrogram frames of a window extend past the end of the audio."""
        return self.frames - min(self.frames, self.frame.rows(samples - self.start(row)))

    def _has_new_frames(self, index: int, samples: int) -> bool:
        """Whether this window has complete frames that extend beyond the previous window."""
        frames = self.frame.rows(samples - self.start(index))
        covered = self.start(index - 1) + self.size if index else 0
        return frames > 0 and self.start(index) + self.samples(frames) > covered
