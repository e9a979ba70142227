"""Refuses frames with more than 8 bits that would shrink to a few gray levels, as those of many cameras do."""

from collections.abc import Iterable

from ...errors import MediaError
from ...messages import AnyHint, Hint
from ..rendering.narrow_band import MAX_NARROW_LEVELS, ValueBand

CAMERA_BIT_DEPTHS = (8, 10, 12, 14)
MAX_REFUSED_BITS = 12  # a dark scene in all 16 bits may stay within 14


def may_have_few_levels(band: ValueBand) -> bool:
    """Return False once the frames so far prove that `check_levels` accepts the track."""
    return band.peak < 1 << MAX_REFUSED_BITS if band.is_hdr else not band.is_wide


def check_levels(bands: Iterable[ValueBand], location: str) -> None:
    """Raise MediaError if all frames together are nearly black or lie in a narrow band. One frame may be in a fade.

    Args:
        bands: A track's band after each of its frames. Usually, the first frame ends the check.
    """
    band = None
    for band in bands:
        if not may_have_few_levels(band):
            return
    if band is None:
        return
    is_nearly_black = band.bits == 16 and 0 < band.peak < 1 << MAX_REFUSED_BITS
    if not is_nearly_black and not band.loses_detail:
        return
    bits = next((bits for bits in CAMERA_BIT_DEPTHS if band.peak < 1 << bits), band.bits)
    needs_stretching = band.has_detail and band.count_levels(bits) <= MAX_NARROW_LEVELS
    remedy: AnyHint
    if needs_stretching or not band.accepts_bit_depth:
        cause = band.describe()
        remedy = band.suggest_stretching()
    else:
        cause = f"the 16-bit frames use only their lower {bits} bits, so they would be read as nearly black"
        remedy = Hint("{bit_depth} or the camera's bit depth scales them to the full range", bit_depth=bits)
    raise MediaError(f"{location}: {cause}", hints=[remedy, Hint("{as_stored} reads them as they are", as_stored=True)])
