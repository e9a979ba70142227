"""Reduces frames to small grayscale images, removes their bars, and measures their appearance."""

import math
import operator
from typing import NamedTuple

import cv2
import numpy as np
import numpy.typing as npt
from numpy.lib.stride_tricks import sliding_window_view

from ...media import RGB

Gray = npt.NDArray[np.uint8]
Floats = npt.NDArray[np.float32]

# A frame's size is halved only while its shorter side stays at least this many pixels long. Even if bars take up
# a quarter of that side, more than `SHORTER_SIDE` pixels remain.
MIN_SIDE = 360
SHORTER_SIDE = 250  # pixels; images are measured at this size, so that videos of 360p and above are comparable
MAX_BLACK_LEVEL = 10  # a brighter pixel (of 255) is "lit"; lossy codecs do not keep black bars at exactly 0
# A line (a row or column) belongs to the image if this fraction of its pixels is lit. Subtitles and logos cover less.
MIN_LIT_SHARE = 0.25
MAX_BAR_LIT_SHARE = 0.05  # at most this fraction of the pixels in a black bar may be lit
# Skies, walls and slides have any level too, so bars that are not black must be flat, and come in pairs.
FLAT_LEVELS = 2  # compression moves the pixels of a bar by up to this much
RINGING_LEVELS = 10  # and by this much next to the image
MIN_FLAT_SHARE = 0.8  # of a bar's pixels; the rest may be subtitles or a logo
MIN_EDGE_SHARE = 0.6  # of a bar's length, along which its flat level must end at one straight line
MIN_SHARE_WITHIN_FLAT_BARS = 0.25  # of the frame. A phone's video in 16:9 has more; a title on a plain background less
MAX_BACKGROUND_SHARE = 0.5  # of the image between flat bars may have their level. More is the background of a slide
MIN_TEXT_LEVELS = 40  # text differs from its background by more, and compression noise by less
MIN_TEXT_SHARE = 0.001  # of the pixels in the margins of a slide
MAX_ASPECT_RATIO = 8  # a more elongated image is squeezed to this ratio, to limit its number of pixels
EDGE_LINES = 2  # scaling and compression smear the edge of a bar over this many lines
REBLUR_SIGMA = 1.25  # the blur with which sharpness is measured, in pixels: 0.5% of `SHORTER_SIDE`
# Added to the gradient energy when measuring sharpness, so that 8-bit rounding noise does not make a blank frame look
# sharp. The unit is (gray levels per pixel)².
NOISE_ENERGY = 0.05
TILE_SIDE = 25  # pixels; sharpness is measured in tiles of about this size
# A tile's weight is its gradient energy, up to this quantile of all tiles. So text weighs no more than other detail.
MAX_WEIGHT_QUANTILE = 0.6
MIN_DETAIL_ENERGY = 2.0  # the limit is at least this, so that a little detail outweighs much blank sky or wall
# A sharp subject fills a region of this many tiles: half of the frame's height. Subtitles and logos are lower.
SUBJECT_ROWS, SUBJECT_COLUMNS = 5, 3


class ActiveArea(NamedTuple):
    """The part of a frame within its bars, in fractions of its height and width."""

    top: float = 0.0
    bottom: float = 1.0
    left: float = 0.0
    right: float = 1.0

    @property
    def share(self) -> float:
        return max(0.0, self.bottom - self.top) * max(0.0, self.right - self.left)

    def intersect(self, other: ActiveArea) -> ActiveArea:
        top, left = max(self.top, other.top), max(self.left, other.left)
        return ActiveArea(top, min(self.bottom, other.bottom), left, min(self.right, other.right))

    def relative_to(self, outer: ActiveArea) -> ActiveArea:
        height, width = outer.bottom - outer.top, outer.right - outer.left
        top, bottom = ((edge - outer.top) / height for edge in (self.top, self.bottom))
        left, right = ((edge - outer.left) / width for edge in (self.left, self.right))
        return ActiveArea(top, bottom, left, right)

    def crop(self, gray: Gray, margin: int = 0) -> Gray:
        """Crop a frame to this area, and drop `margin` more pixels next to each bar. At least one pixel remains."""
        height, width = gray.shape
        return gray[_to_slice(self.top, self.bottom, height, margin), _to_slice(self.left, self.right, width, margin)]


class Margins(NamedTuple):
    """The thickness of each bar, in pixels."""

    top: int
    bottom: int
    left: int
    right: int

    def crop(self, gray: Gray) -> Gray:
        height, width = gray.shape
        return gray[self.top : height - self.bottom, self.left : width - self.right]


class ActiveImage(NamedTuple):
    """A frame without its bars, resized to `SHORTER_SIDE`."""

    pixels: Gray
    area: ActiveArea


class Appearance(NamedTuple):
    sharpness: float
    brightness: float
    contrast: float
    borders: float


def to_active_image(gray: Gray) -> ActiveImage:
    area = _find_active_area(gray)
    active = area.crop(gray, EDGE_LINES)
    return ActiveImage(resize(active, get_scaled_size(active, SHORTER_SIDE)), area)


def to_small_gray(rgb: RGB) -> Gray:
    """Convert uint8 (H, W, 3) to grayscale (h, w), and halve its size as often as `MIN_SIDE` allows."""
    gray: Gray = cv2.cvtColor(rgb, cv2.COLOR_RGB2GRAY)
    while min(gray.shape) >= 2 * MIN_SIDE:  # OpenCV has a much faster path for a factor of exactly two
        height, width = (side // 2 for side in gray.shape)
        gray = cv2.resize(gray[: 2 * height, : 2 * width], (width, height), interpolation=cv2.INTER_AREA)
    return gray


def measure_appearance(frame: ActiveImage) -> Appearance:
    image = frame.pixels.astype(np.float32)
    mean, deviation = (statistic.item() / 255 for statistic in cv2.meanStdDev(image))
    return Appearance(_measure_sharpness(image), mean, deviation, 1 - frame.area.share)


def get_scaled_size(gray: Gray, shorter_side: int) -> tuple[int, int]:
    """Return (width, height) for this shorter side, at an aspect ratio of at most `MAX_ASPECT_RATIO`."""
    height, width = (round(min(side / min(gray.shape), MAX_ASPECT_RATIO) * shorter_side) for side in gray.shape)
    return width, height


def resize(gray: Gray, size: tuple[int, int]) -> Gray:
    """Resize to (width, height), without aliasing."""
    interpolation = cv2.INTER_AREA if size[1] <= gray.shape[0] else cv2.INTER_CUBIC
    return cv2.resize(gray, size, interpolation=interpolation)


def _to_slice(start: float, stop: float, length: int, margin: int) -> slice:
    """Convert the fractions `start` and `stop` of a side with `length` pixels to a slice of at least one pixel.

    An end that borders a bar is moved inward by `margin` pixels.
    """
    first, end = round(start * length), round(stop * length)
    if start > 0:
        first += margin
    if stop < 1:
        end -= margin
    first = min(first, length - 1)
    return slice(first, max(first + 1, end))


def _find_active_area(gray: Gray) -> ActiveArea:
    """Detect black or flat bars on all four sides. A blank frame has none."""
    height, width = gray.shape
    black = _find_margins(gray > MAX_BLACK_LEVEL)
    # Flat bars lie within the black ones, if those were added later.
    inner = _find_flat_bars(black.crop(gray))
    top, bottom, left, right = black if inner is None else map(operator.add, black, inner, strict=False)
    return ActiveArea(top / height, 1 - bottom / height, left / width, 1 - right / width)


def _find_margins(is_lit: npt.NDArray[np.bool_]) -> Margins:
    width = is_lit.shape[1]
    left, right = _find_bars(is_lit[::4].mean(axis=0))  # every fourth pixel of a line is enough
    top, bottom = _find_bars(is_lit[:, left : width - right : 4].mean(axis=1))
    return Margins(top, bottom, left, right)


def _find_flat_bars(gray: Gray) -> Margins | None:
    """Detect pairs of flat bars that have the level of the frame's corners. A sky has no such partner."""
    height, width = gray.shape
    if min(height, width) <= 2 * EDGE_LINES:
        return None
    corners = [EDGE_LINES, -1 - EDGE_LINES]  # past the smeared edge of a black bar
    level = int(np.median(gray[np.ix_(corners, corners)]))
    if level <= MAX_BLACK_LEVEL:
        return None
    deviation = cv2.absdiff(gray, np.full_like(gray, level))
    top, bottom, left, right = found = _find_margins(deviation > MAX_BLACK_LEVEL)
    if not _are_flat_bars(deviation, top, bottom):
        top = bottom = 0
    if not _are_flat_bars(deviation.T, left, right):
        left = right = 0
    margins = Margins(top, bottom, left, right)
    # Margins on all four sides are those of a slide if it has text, either in them or between them and its image.
    if min(found) > EDGE_LINES and (margins != found or _has_text_in_margins(deviation, found)):
        return None
    inside = margins.crop(deviation)
    if not any(margins) or inside.size < MIN_SHARE_WITHIN_FLAT_BARS * gray.size:
        return None
    is_background = (inside <= FLAT_LEVELS).mean() > MAX_BACKGROUND_SHARE
    return None if is_background else margins


def _has_text_in_margins(deviation: Gray, margins: Margins) -> bool:
    is_text = deviation > MIN_TEXT_LEVELS
    top, bottom, left, right = (thickness - EDGE_LINES for thickness in margins)
    height, width = deviation.shape
    is_text[top : height - bottom, left : width - right] = False
    return bool(is_text.sum() > MIN_TEXT_SHARE * (deviation.size - margins.crop(deviation).size))


def _are_flat_bars(deviation: Gray, first: int, last: int) -> bool:
    """Return whether the `first` and the `last` rows are two flat bars, given each pixel's deviation from their level.

    Content of that level may hide the edge of one bar. The bars must then be equally thick, as around a centered image.
    """
    if min(first, last) <= EDGE_LINES or max(first, last) > 2 * min(first, last):
        return False
    has_edges = []
    for rows, thickness in ((deviation, first), (deviation[::-1], last)):
        bar = rows[: thickness - EDGE_LINES]
        if (bar <= FLAT_LEVELS).mean() < MIN_FLAT_SHARE:
            return False
        edge_share = (bar[-1] <= RINGING_LEVELS).mean() - (rows[thickness] <= FLAT_LEVELS).mean()
        has_edges.append(edge_share >= MIN_EDGE_SHARE)
    return all(has_edges) or (any(has_edges) and abs(first - last) <= EDGE_LINES)


def _find_bars(lit_shares: npt.NDArray[np.float64]) -> tuple[int, int]:
    """Return the thickness in pixels of the black bars at the start and at the end of one axis.

    `lit_shares` has the fraction of pixels that are not black, for each row or column along that axis.
    """
    first, is_first_bar = _measure_dark_end(lit_shares)
    last, is_last_bar = _measure_dark_end(lit_shares[::-1])
    if is_first_bar and is_last_bar:
        return first, last
    # If only one end looks like a bar, dark content may hide the edge of the other bar. Bars are usually symmetric.
    if is_first_bar:
        return first, min(first, last)
    if is_last_bar:
        return min(first, last), last
    return 0, 0


def _measure_dark_end(lit_shares: npt.NDArray[np.float64]) -> tuple[int, bool]:
    """Return the number of dark rows or columns at the start of an axis, and whether they form a black bar.

    A bar stays black right up to its edge, whereas dark image content brightens gradually.
    """
    count = int(np.argmax(lit_shares >= MIN_LIT_SHARE))
    inner = lit_shares[: max(1, count - EDGE_LINES)]
    return count, count > 0 and float(max(inner.mean(), inner[-1])) <= MAX_BAR_LIT_SHARE


def _measure_sharpness(image: Floats) -> float:
    """Return the share of the gradient energy that a slight blur removes. A blurry image has little to lose.

    Unlike the variance of the Laplacian, this ratio does not depend on contrast or on the number of edges. For edges
    with a Gaussian profile of width σ, it is 1 − σ / √(σ² + REBLUR_SIGMA²). The result is a weighted median of the
    tiles' ratios, because one line of sharp text has more energy than all the rest of a blurry frame. If a region is
    sharper throughout, as a subject before a blurred background is, that region's ratio counts instead.
    """
    gradients = _compute_gradients(image)
    # Over the whole image, g · blur(blur(g)) sums to the energy of blur(g). Unlike blur(g)², it is 0 wherever g is 0,
    # so no energy moves to a blank tile beside an edge.
    blurred_twice = _compute_gradients(cv2.GaussianBlur(image, (0, 0), math.sqrt(2) * REBLUR_SIGMA))
    energy = _average_tiles(gradients[0] ** 2 + gradients[1] ** 2)
    remaining = _average_tiles(gradients[0] * blurred_twice[0] + gradients[1] * blurred_twice[1])
    has_energy = energy > 0
    if not has_energy.any():
        return 0.0
    max_weight = max(float(np.quantile(energy, MAX_WEIGHT_QUANTILE)), MIN_DETAIL_ENERGY)
    ratios = 1 - np.divide(remaining, energy, out=np.ones_like(energy), where=has_energy)
    ratio = _compute_weighted_median(ratios[has_energy], np.minimum(energy[has_energy], max_weight))
    ratio = max(ratio, _measure_sharpest_region(np.where(energy >= MIN_DETAIL_ENERGY, ratios, 0)))
    mean_energy = float(energy.mean())
    return min(max(ratio, 0.0), 1.0) * mean_energy / (mean_energy + NOISE_ENERGY)


def _measure_sharpest_region(ratios: Floats) -> float:
    """Return the ratio of the best region, given those of the tiles. A region is as sharp as its blurriest row."""
    if ratios.shape[0] < SUBJECT_ROWS or ratios.shape[1] < SUBJECT_COLUMNS:
        return 0.0
    regions = sliding_window_view(ratios, (SUBJECT_ROWS, SUBJECT_COLUMNS))
    return float(np.median(regions, axis=-1).min(axis=-1).max())


def _compute_gradients(image: Floats) -> list[Floats]:
    """Return the derivatives along both axes, in gray levels per pixel."""
    return [cv2.Sobel(image, cv2.CV_32F, dx, 1 - dx, scale=1 / 8) for dx in (0, 1)]


def _average_tiles(values: Floats) -> Floats:
    """(H, W) → (rows of tiles, columns of tiles)."""
    rows, columns = (max(1, round(side / TILE_SIDE)) for side in values.shape)
    means: Floats = cv2.resize(values, (columns, rows), interpolation=cv2.INTER_AREA)
    return means


def _compute_weighted_median(values: Floats, weights: Floats) -> float:
    """Interpolates between the values, so that a small change of the weights changes the result only a little."""
    order = np.argsort(values)
    ends = np.cumsum(weights[order])
    return float(np.interp(ends[-1] / 2, ends - weights[order] / 2, values[order]))
