"""Refuses 16-bit frames of which a camera has used only the lowest bits. They would be read as black."""

from __future__ import annotations

from collections.abc import Iterable

from ...errors import MediaError
from ...messages import Hint

REFUSED_BIT_DEPTHS = (8, 10, 12)  # a dark scene in all 16 bits may stay within 14


def is_low_bit_depth(peak: int) -> bool:
    return 0 < peak < 1 << REFUSED_BIT_DEPTHS[-1]


def check_peaks(peaks: Iterable[int], location: str) -> None:
    """Raise MediaError if the largest value of every frame has few bits. One dark frame may be part of a fade."""
    highest = 0
    for peak in peaks:
        highest = max(highest, peak)
        if highest and not is_low_bit_depth(highest):
            return
    if highest:
        bits = next(bits for bits in REFUSED_BIT_DEPTHS if highest < 1 << bits)
        raise MediaError(
            f"{location}: the 16-bit frames use only their lower {bits} bits, so they would be read as nearly black",
            hints=[
                Hint("{bit_depth} or the camera's bit depth scales them to the full range", bit_depth=bits),
                Hint("{as_stored} reads them as they are", as_stored=True),
            ],
        )
