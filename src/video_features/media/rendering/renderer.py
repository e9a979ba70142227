"""Applies `tone_map`, `bit_depth` and `background` to decoded pixels.

Tone mapping converts HDR (PQ and HLG, ITU-R BT.2100) to SDR (BT.709). PyAV is built without zscale, so NumPy computes
the equivalent of this FFmpeg filter chain:

    zscale=t=linear:npl=WHITE,format=gbrpf32le,zscale=p=bt709,tonemap=CURVE:desat=0:peak=1000/WHITE,zscale=t=bt709

SDR with wider primaries needs only `zscale=p=bt709`.
"""

from collections.abc import Callable, Sequence
from functools import cache
from typing import Any

import numpy as np
import numpy.typing as npt
from PIL import Image, ImageColor

from ...messages import Hint, Message
from ..checks.low_bit_depth import may_have_few_levels
from ..source import RGB, ReadOptions, SourceWarnings
from .color_tags import (
    BT709,
    BT2020,
    DCI_P3,
    DISPLAY_P3,
    HDR_TRANSFERS,
    PQ,
    SDR_GAMMA,
    SDR_GAMMAS,
    SRGB,
    ColorTags,
)
from .narrow_band import ColorModel, FfmpegInput, ValueBand

MIN_OPAQUE_ALPHA = 250  # of 255; lossy codecs do not preserve full opacity exactly
MIDDLE_GRAY = 128, 128, 128  # both black and white drawings show on it

Floats = npt.NDArray[np.float32]

# The peak luminance that tone mapping assumes. The file's HDR metadata is ignored, so that identical frames give
# identical features, even if remuxing or cutting has changed the metadata.
PEAK_NITS = 1000
# The luminance that is normalized to 1: ITU-R BT.2408's reference white for mobius, and FFmpeg's default for hable.
WHITE_NITS = {"mobius": 203, "hable": 100}
MOBIUS_KNEE = 0.3  # darker values are unchanged
STRIP_ROWS = 32  # pixel rows that are tone-mapped at once, so that they fit in the CPU cache
# Linear RGB to BT.709, by color primaries in ITU-T H.273.
TO_BT709 = {
    BT709: np.eye(3),
    BT2020: [[1.660491, -0.587641, -0.072850], [-0.124550, 1.132900, -0.008349], [-0.018151, -0.100579, 1.118730]],
    DCI_P3: [[1.157516, -0.154962, -0.002554], [-0.041500, 1.045568, -0.004068], [-0.018050, -0.078578, 1.096628]],
    DISPLAY_P3: [[1.224940, -0.224940, 0], [-0.042057, 1.042057, 0], [-0.019638, -0.078636, 1.098274]],
}
GAMMA_TABLE_SIZE = 1 << 16


class Renderer:
    """Reduces pixels to 8-bit RGB, by the same rules for FFmpeg's frames and Pillow's images. Thread-safe.

    `ffmpeg_input` is for the command that a warning suggests. It is None if ffmpeg cannot read the source.

    Attributes:
        trusts_alpha: Whether the source is known to use its alpha channel. Otherwise, see `is_alpha_unused`.
        matte: If the colors are premultiplied with alpha, the gray level that they were blended with.
        band: The range of the 16-bit values so far.
        check_levels: Called for each 16-bit frame while that range is narrow.
    """

    def __init__(self, options: ReadOptions, warnings: SourceWarnings, ffmpeg_input: FfmpegInput | None = None) -> None:
        self.options = options
        self.trusts_alpha = False
        self.matte: int | None = None
        self.band = warnings.share_value_band(ValueBand(options.bit_depth or 16, ffmpeg_input))
        self.check_levels: Callable[[], object] = lambda: None
        self._warnings = warnings

    def note_values(self, planes: Sequence[npt.NDArray[np.uint16]], color_model: ColorModel, tags: ColorTags) -> None:
        """Record a frame's 16-bit values. Call this before `apply_bit_depth`."""
        self.band.include(planes, color_model, is_hdr=tags.transfer in HDR_TRANSFERS)
        if may_have_few_levels(self.band):
            self.check_levels()

    def apply_bit_depth(self, planes: Sequence[npt.NDArray[np.uint16]]) -> None:
        """Scale samples that use only the lowest `bit_depth` bits to the full 16-bit range, in place.

        If `bit_depth` is not set, only record the largest value, for the warning about nearly black frames.
        """
        peak = max(int(plane.max()) for plane in planes)
        bits = self.options.bit_depth
        if bits is None:
            self._warnings.note_16_bit_peak(peak)
            return
        if peak >= 1 << bits:
            self._warnings.add(
                Message("values exceed {bit_depth} and are clipped", bit_depth=bits),
                hints=[Hint("raise {bit_depth} or remove it")],
            )
        for plane in planes:
            plane[...] = np.minimum(plane, (1 << bits) - 1) << (16 - bits)

    def render(self, pixels: npt.NDArray[Any], tags: ColorTags) -> RGB:
        """Convert RGB or RGBA, uint8 or uint16 (H, W, 3 or 4), to uint8 (H, W, 3)."""
        if self.options.tone_map and (tags.is_hdr or tags.is_wide_sdr):
            rgb = tone_map(pixels[..., :3], tags, self.options.tone_map)
        else:
            rgb = _upper_byte(pixels[..., :3])
        return self.composite(rgb, _upper_byte(pixels[..., 3])) if pixels.shape[2] == 4 else rgb

    def composite(self, rgb: RGB, alpha: npt.NDArray[np.uint8]) -> RGB:
        """Blend a frame over `background`, if there is one."""
        color = self.options.background
        if color is None:
            return rgb
        if color == "auto":
            if alpha.min() >= MIN_OPAQUE_ALPHA or (not self.trusts_alpha and is_alpha_unused(rgb, alpha)):
                return rgb
            background = MIDDLE_GRAY
        else:
            background = ImageColor.getrgb(color)[:3]
        if self.matte is not None:
            transparency = (1 - alpha / np.float32(255))[..., None]
            blended = rgb + transparency * (np.array(background, np.float32) - self.matte)
            return np.asarray(np.rint(blended).clip(0, 255), np.uint8)
        # Blend at full size. Shrinking first would let hidden colors bleed into the edges, unless the frame is
        # premultiplied, which costs as much as blending.
        canvas = Image.new("RGB", alpha.shape[::-1], background)
        canvas.paste(Image.fromarray(rgb), mask=Image.fromarray(alpha))
        return np.array(canvas)


def is_alpha_unused(rgb: RGB, alpha: npt.NDArray[np.uint8]) -> bool:
    """Return whether an alpha of 0 hides a whole frame. Screen recorders leave an unused alpha channel at 0."""
    return not alpha.any() and bool((rgb != rgb[0, 0]).any())


def tone_map(pixels: npt.NDArray[Any], tags: ColorTags, curve: str) -> RGB:
    """Map full-range RGB, uint8 or uint16 (H, W, 3), to BT.709. In HDR, unknown primaries count as BT.2020."""
    if not tags.is_hdr:
        return _convert_primaries(pixels, tags)
    white = WHITE_NITS[curve]
    to_linear = _nits(tags.transfer, np.iinfo(pixels.dtype).max) / white  # lookup table; 1 is SDR white
    to_bt709 = np.asarray(TO_BT709.get(tags.primaries, TO_BT709[BT2020]), np.float32)
    compress = {"mobius": _mobius, "hable": _hable}[curve]
    rgb = np.empty(pixels.shape, np.uint8)
    for top in range(0, len(pixels), STRIP_ROWS):
        rows = slice(top, top + STRIP_ROWS)
        linear = np.einsum("ij,jhw->ihw", to_bt709, to_linear.take(pixels[rows].transpose(2, 0, 1)))  # (3, rows, W)
        brightest = linear.max(axis=0).clip(1e-6)
        linear *= compress(brightest, PEAK_NITS / white) / brightest  # one gain per pixel preserves the hue
        rgb[rows] = np.rint(255 * linear.clip(0, 1) ** (1 / SDR_GAMMA)).transpose(1, 2, 0)
    return rgb


def _convert_primaries(pixels: npt.NDArray[Any], tags: ColorTags) -> RGB:
    """Convert SDR to the primaries of BT.709, and clip the colors beyond them. Grays stay as they are."""
    to_linear = _get_sdr_curve(tags.transfer, np.iinfo(pixels.dtype).max)
    to_level = _invert_sdr_curve(tags.transfer)
    to_bt709 = np.asarray(TO_BT709[tags.primaries], np.float32)
    rgb = np.empty(pixels.shape, np.uint8)
    for top in range(0, len(pixels), STRIP_ROWS):
        rows = slice(top, top + STRIP_ROWS)
        linear = np.einsum("ij,jhw->ihw", to_bt709, to_linear.take(pixels[rows].transpose(2, 0, 1)))  # (3, rows, W)
        indices = np.sqrt(linear.clip(0, 1)) * (GAMMA_TABLE_SIZE - 1)
        rgb[rows] = to_level.take(indices.astype(np.uint16)).transpose(1, 2, 0)
    return rgb


@cache
def _get_sdr_curve(transfer: int, max_value: int) -> Floats:
    """Return the linear light of each code value, from 0 to 1."""
    signal = np.linspace(0, 1, max_value + 1)
    if transfer == SRGB:  # IEC 61966-2-1
        return np.where(signal <= 0.04045, signal / 12.92, ((signal + 0.055) / 1.055) ** 2.4).astype(np.float32)
    return np.asarray(signal ** SDR_GAMMAS[transfer], np.float32)


@cache
def _invert_sdr_curve(transfer: int) -> npt.NDArray[np.uint8]:
    """Return the 8-bit levels for evenly spaced square roots of linear light, which resolve dark colors well."""
    linear = np.linspace(0, 1, GAMMA_TABLE_SIZE) ** 2
    levels = np.interp(linear, _get_sdr_curve(transfer, GAMMA_TABLE_SIZE - 1), np.linspace(0, 255, GAMMA_TABLE_SIZE))
    return np.rint(levels).astype(np.uint8)


def _upper_byte(samples: npt.NDArray[Any]) -> npt.NDArray[np.uint8]:
    return samples if samples.itemsize == 1 else (samples >> 8).astype(np.uint8)


@cache
def _nits(transfer: int, max_value: int) -> Floats:
    """Return the displayed luminance of each code value, in cd/m². Formulas and constants are from ITU-R BT.2100."""
    signal = np.linspace(0, 1, max_value + 1)
    if transfer == PQ:
        root = signal ** (32 / 2523)
        nits = 10_000 * ((root - 107 / 128).clip(0) / (2413 / 128 - 2392 / 128 * root)) ** (8192 / 1305)
    else:
        scene = np.where(signal <= 0.5, signal**2 / 3, (np.exp((signal - 0.55991073) / 0.17883277) + 0.28466892) / 12)
        nits = PEAK_NITS * scene**1.2  # the system gamma is applied per channel, as in zscale
    return np.asarray(nits, np.float32)


def _mobius(value: Floats, peak: float) -> Floats:
    """Apply the Möbius tone curve: values up to `MOBIUS_KNEE` are unchanged, and `peak` is compressed to 1."""
    above = (value - MOBIUS_KNEE).clip(0)
    bend = 1 / (1 - MOBIUS_KNEE) - 1 / (peak - MOBIUS_KNEE)
    return np.asarray(value - above + above / (1 + bend * above))


def _hable(value: Floats, peak: float) -> Floats:
    """John Hable's filmic curve, scaled to reach 1 at the peak."""

    def filmic(x: Any) -> Any:
        return (x * (0.15 * x + 0.05) + 0.004) / (x * (0.15 * x + 0.5) + 0.06) - 0.02 / 0.3

    return np.asarray(filmic(value) / filmic(peak))
