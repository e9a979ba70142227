"""Finds the true shape of frames that hold half of an image: one view of stereo video, or one field of HEVC.

No tag says whether two stereo views have their full size, or are squeezed into the size of one. Muxers also disagree on
whether the display size describes one view or both. So the shape of the view decides:

    frame    view    true shape
    32:9     16:9    16:9          side by side, at full size
    16:9      8:9    16:9          side by side, at half the width
    16:9     32:9    16:9          stacked, at half the height
"""

from fractions import Fraction
from typing import NamedTuple

# Width over height: around 4:3, and from 16:9 to CinemaScope.
FILM_SHAPES = ((1.3, 1.38), (1.7, 2.45))
SQUARE_TOLERANCE = 0.02
# The pixels of interlaced formats are at least 8:9, and half of any is less than this.
MIN_FRAME_PIXEL_ASPECT = Fraction(4, 5)


class PixelShape(NamedTuple):
    """How to stretch stored pixels: the width by `aspect`, and the height by `height_scale`."""

    aspect: Fraction
    height_scale: int = 1

    @property
    def overall_aspect(self) -> Fraction:
        return self.aspect / self.height_scale


def correct_field(aspect: Fraction) -> PixelShape:
    """Return the shape of a field's pixels. HEVC declares that of the whole frame, unless someone has corrected it."""
    return PixelShape(aspect if aspect >= MIN_FRAME_PIXEL_ASPECT else 2 * aspect, height_scale=2)


def correct_stereo_view(pixels: PixelShape, width: int, height: int) -> PixelShape:
    """Stretch a view of this stored size by a factor of two, if that turns an odd shape into that of a film."""
    shape = float(pixels.overall_aspect * width / height)
    if _is_film_shape(shape) or abs(shape - 1) < SQUARE_TOLERANCE:
        return pixels
    if _is_film_shape(2 * shape):
        return pixels._replace(aspect=2 * pixels.aspect)
    if not _is_film_shape(shape / 2):
        return pixels
    if pixels.aspect / 2 >= MIN_FRAME_PIXEL_ASPECT:
        return pixels._replace(aspect=pixels.aspect / 2)
    return pixels._replace(height_scale=2 * pixels.height_scale)


def _is_film_shape(shape: float) -> bool:
    return any(lowest <= shape <= highest for lowest, highest in FILM_SHAPES)
