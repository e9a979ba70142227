"""Resizes, crops and normalizes frames: the declarative `ImageTransform`, and functions for what it cannot express."""

import math
from collections.abc import Callable, Sized
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import numpy.typing as npt
import PIL.Image

from ...errors import MediaError, SettingsError
from ...media import RGB, Frame
from ...media.rendering.box import get_wide_draft
from ...media.source import LazyFrame
from ...messages import Hint, Message
from ...settings import CropSettings, FeatureSettings, check_covers
from ...settings.visual_settings import parse_resize
from .array_ops import Size, center_offset, channels_first, crop_region, get_array_module, take_crops, to_same_device
from .frame_view import FrameView
from .resizing import ResizeBackend, resize_region

UINT8_LEVELS = 256
# The backend for each prefix of the setting `interpolation`. Pillow's filters have no prefix.
BACKENDS: dict[str, ResizeBackend] = {"torch": "pytorch-float", "torchvision": "pytorch", "opencv": "opencv"}


def _has_length(size: object, *lengths: int) -> bool:
    return isinstance(size, Sized) and len(size) in lengths


@dataclass(frozen=True, kw_only=True)
class ImageTransform:
    """Resizes, center-crops and normalizes a frame: uint8 (H, W, 3) → float32 (3, h, w).

    Because it is declarative, it can also run on a GPU, with identical results.

    Attributes:
        resize: (height, width), or (side,) for the shorter side. Empty keeps the size.
        longest: If set, keeps the aspect ratio as timm's `ResizeKeepRatio` does: 1 fits the longer side to `resize`,
            0 the shorter side, and other values interpolate. With (side,), 1 selects the longer side.
        interpolation: The name of a filter of `backend`, or "" for PyTorch's bilinear without antialiasing.
        backend: The library whose filter to reproduce: "pil", "pytorch" (antialiased, as on uint8 tensors),
            "pytorch-float" (the modes of `interpolate`) or "opencv" (only on the CPU).
        rounds_levels: Round the output of PyTorch's bilinear to integers, as PIL does.
        crop: The (height, width) of the center crop. Empty keeps the full image.
        rounds_centre_down: Round a crop offset of 1.5 down to 1, instead of to the even 2.
        rounds_center_up: Round a crop offset of 2.5 up to 3, instead of to the even 2.
        fill: The RGB color that pads images smaller than `crop`. If it is empty, such images raise `MediaError`.
        is_bgr: Reverse the channels before normalization.
        mean: Per-channel mean, for pixels scaled to 0 … 1.
        std: Per-channel standard deviation.
        values: A lookup table of 256 outputs, for all channels or for each. It replaces `mean` and `std`.
        keeps_levels: Skip normalization, and return uint8 pixels.
        crops: See the `crops` setting. With several, the result is float32 (crops, 3, h, w).
        is_enlarged: Set by `with_settings` if it has raised `resize` to fit the crop.
    """

    resize: tuple[int, ...] = ()
    longest: float | None = None
    interpolation: str = "bilinear"
    backend: ResizeBackend = "pil"
    rounds_levels: bool = False
    crop: tuple[int, ...] = ()
    rounds_centre_down: bool = False
    rounds_center_up: bool = False
    fill: tuple[int, ...] = (0, 0, 0)
    is_bgr: bool = False
    mean: tuple[float, ...] = (0.0, 0.0, 0.0)
    std: tuple[float, ...] = (1.0, 1.0, 1.0)
    values: tuple[tuple[float, ...], ...] = ()
    keeps_levels: bool = False
    crops: int = 1
    is_enlarged: bool = False

    def __post_init__(self) -> None:
        if self.resize and not _has_length(self.resize, 1, 2):
            raise SettingsError(
                f"ImageTransform: resize must be (height, width), or (side,) for the shorter side, got {self.resize!r}"
            )
        if self.crop and not _has_length(self.crop, 2):
            raise SettingsError(f"ImageTransform: crop must be (height, width), got {self.crop!r}")
        if self.crops > 1 and not self.crop:
            cause = Message("{crops}: this model takes full frames and does not crop", crops=self.crops)
            raise SettingsError(cause, hints=[Hint("remove {crops}")])

    def __call__(self, rgb: RGB) -> npt.NDArray[Any]:
        result: npt.NDArray[Any] = self.prepared(channels_first(rgb))
        return result

    def transform_frame(self, frame: Frame) -> npt.NDArray[Any]:
        """Transform a frame, and convert no more of it than the result needs. See `select_source`."""
        if not self.reads_lazily:
            return self(frame.rgb)
        source, displayed_size = self.select_source(frame)
        result: npt.NDArray[Any] = self.prepare_lazily(FrameView(source), displayed_size)
        return result

    @property
    def reads_lazily(self) -> bool:
        """False for a subclass with its own way to read pixels, which needs whole frames as arrays or tensors."""
        methods = "__call__", "prepared"
        return all(getattr(type(self), name) is getattr(ImageTransform, name) for name in methods)

    def select_source(self, frame: Frame) -> tuple[Frame, Size | None]:
        """Return the frame to read. If that is a draft (see `Frame.draft`), also return the size that it stands for."""
        if not frame.has_draft or not self.reads_lazily:
            return frame, None
        draft = frame.draft(self.size(*frame.shape))
        return (frame, None) if draft is frame else (draft, frame.shape)

    def with_settings(self, settings: CropSettings) -> ImageTransform:
        """Return a copy that applies the user's `crops`, `resize` and `crop_size` settings.

        Sizes that the user gives never cause padding. If only `crop_size` is given, and it exceeds the model's
        shorter-side or square resize, the resize is enlarged to match.

        Raises:
            SettingsError: The crop is larger than the resized frame.
        """
        return replace(with_sizes(self, settings), crops=settings.crops)

    def with_normalization(self, mean: tuple[float, ...] | None, std: tuple[float, ...] | None) -> ImageTransform:
        """Return a copy with another mean and standard deviation, in RGB order. None keeps the current value."""
        own_mean, own_std = self.mean, self.std
        # Recover the mean and std from the lookup table, whose entries are (pixel / 255 − mean) / std.
        if self.values:
            own_std = tuple(1 / (table[-1] - table[0]) for table in self.values)
            own_mean = tuple(-table[0] / (table[-1] - table[0]) for table in self.values)
        if self.is_bgr and mean:
            mean = mean[::-1]
        if self.is_bgr and std:
            std = std[::-1]
        return replace(self, mean=mean or own_mean, std=std or own_std, values=())

    @property
    def output_size(self) -> tuple[int, ...]:
        """The (height, width) of the result. Empty if it depends on the frame."""
        is_resize_exact = len(self.resize) == 2 and self.longest is None
        return self.crop or (self.resize if is_resize_exact else ())

    def size(self, height: int, width: int) -> Size:
        """Return the size after resizing, rounded as the original library does."""
        if not self.resize:
            return height, width
        if len(self.resize) == 1:
            side = max(height, width) if self.longest else min(height, width)
            return max(1, self.resize[0] * height // side), max(1, self.resize[0] * width // side)
        if self.longest is not None:
            ratios = height / self.resize[0], width / self.resize[1]
            ratio = max(ratios) * self.longest + min(ratios) * (1.0 - self.longest)
            return round(height / ratio), round(width / ratio)
        return self.resize[0], self.resize[1]

    def scale(self, height: int, width: int) -> float | None:
        """Override this to give PyTorch's bilinear a scale factor instead of a size. See `resize_bilinear`."""
        return None

    def prepared(self, pictures: Any) -> Any:
        """Transform an array or a tensor: uint8 (…, 3, H, W) → (…, 3, h, w), or (…, crops, 3, h, w)."""
        return self.prepare_lazily(pictures)

    def prepare_lazily(self, images: Any, displayed_size: Size | None = None) -> Any:
        """Like `prepared`, but also for a `FrameView` or `FrameBatch`, as the pixels are read through a single slice.

        Drafts are resized to the size that images of `displayed_size` would get.
        """
        pixels = self._crop(self._resize(images, displayed_size))
        if self.is_bgr:
            pixels = get_array_module(pixels).flip(pixels, (-3,))
        if self.keeps_levels:  # the model takes uint8 pixels, without normalization
            return pixels
        if get_array_module(pixels) is np:
            pixels = np.ascontiguousarray(pixels)
        if self.values:  # normalize with a lookup table per channel; the three tables are laid end to end
            table = np.broadcast_to(np.array(self.values, np.float32), (3, UINT8_LEVELS)).flatten()
            channel_offsets = to_same_device(pixels, UINT8_LEVELS * np.arange(3)[:, None, None])
            return to_same_device(pixels, table)[pixels + channel_offsets]
        return normalize_pixels(pixels, self.mean, self.std)

    def centre(self, size: Size, crop: Size) -> Size:
        """Return the top left corner of the center crop."""
        if self.rounds_centre_down:
            return (size[0] - crop[0]) // 2, (size[1] - crop[1]) // 2
        if self.rounds_center_up:
            return (size[0] - crop[0] + 1) // 2, (size[1] - crop[1] + 1) // 2
        return center_offset(size, crop)

    def _resize(self, images: Any, displayed_size: Size | None) -> Any:
        """Resize images. For a single crop, only its region is computed."""
        height, width = images.shape[-2:]
        new_size = self.size(*(displayed_size or (height, width)))
        region_size = new_size
        if self.crop and self.crops == 1:
            region_size = min(self.crop[0], new_size[0]), min(self.crop[1], new_size[1])
        top_left = self.centre(new_size, region_size)
        if new_size == (height, width):
            return crop_region(images, top_left, region_size)
        scale = None if displayed_size else self.scale(height, width)
        pixels = resize_region(
            images, new_size, top_left, region_size, interpolation=self.interpolation, backend=self.backend, scale=scale
        )
        if self.backend == "pytorch-float" and self.keeps_levels:  # this backend returns floats, but uint8 is wanted
            levels = pixels.round().clip(0, 255)
            return levels.astype(np.uint8) if isinstance(levels, np.ndarray) else levels.byte()
        return pixels.round() if self.rounds_levels else pixels

    def _crop(self, images: Any) -> Any:
        """Take the crops of images (…, 3, H, W), after padding them with `fill` if they are too small."""
        if not self.crop:
            return images
        library = get_array_module(images)  # numpy or torch
        height, width = self.crop
        size = images.shape[-2:]
        padded = max(height, size[0]), max(width, size[1])
        if padded != size:
            if not self.fill:
                raise MediaError(
                    f"the resized frames are smaller than the crop of {width}x{height} pixels",
                    hints=[Hint("give a larger size, such as {resize}", resize=max(self.crop))],
                )
            top, left = (padded[0] - size[0]) // 2, (padded[1] - size[1]) // 2
            canvas = to_same_device(images, library.empty((*images.shape[:-2], *padded), dtype=images.dtype))
            canvas[...] = to_same_device(images, np.array(self.fill)[:, None, None])
            crop_region(canvas, (top, left), size)[...] = images  # paste the images into the center
            images = canvas
        crops = take_crops(images, (height, width), self.crops, self.centre)
        # Several crops: (crops, …, 3, h, w) → (…, crops, 3, h, w).
        return crops if self.crops == 1 else library.moveaxis(crops, 0, -4)


@dataclass(frozen=True)
class FrameAndAudioTransform:
    """Packs a preprocessed frame and its audio: uint8 (H, W, 3) and float32 (n,) → float32 (3 · h · w + n,)."""

    frame_transform: Callable[[RGB], npt.NDArray[Any]]

    def __call__(self, item: tuple[RGB, npt.NDArray[Any]]) -> npt.NDArray[Any]:
        rgb, samples = item
        return np.concatenate([self.frame_transform(rgb).ravel(), samples])


def with_sizes(original: ImageTransform, settings: FeatureSettings, *, keeps_size: bool = False) -> ImageTransform:
    """Return a copy with the settings `resize` and `crop_size`, as `ImageTransform.with_settings` describes.

    With `keeps_size`, a transform without a crop gets one after `resize`, so that the model's input keeps its size.
    """
    transform = original
    resize = parse_resize(settings.shared.resize)
    crop_side = settings.shared.crop_size
    if resize:
        crop = original.output_size if keeps_size else original.crop
        transform = replace(transform, resize=resize, longest=None, crop=crop)
    if crop_side is not None and original.crop != (crop_side, crop_side):
        transform = replace(transform, crop=(crop_side, crop_side))
        is_side_or_square = len(set(original.resize)) == 1  # (224,) or (224, 224)
        if not resize and is_side_or_square and original.resize[0] < crop_side:
            transform = replace(transform, resize=(crop_side,) * len(original.resize), is_enlarged=True)
    has_new_sizes = transform != original
    if has_new_sizes and transform.crop:
        if transform.resize:
            check_covers(transform.resize, transform.crop)
        # Turn off padding, so that a frame that is smaller than the crop raises an error. A model with `longest`
        # keeps its padding, because it was trained on letterboxed images.
        if transform.longest is None:
            transform = replace(transform, fill=())
    return transform


def with_interpolation(transform: ImageTransform, interpolation: str) -> ImageTransform:
    """Return a copy with the filter that a value of the setting `interpolation` names."""
    prefix, _, name = interpolation.partition("-")
    backend = BACKENDS.get(prefix, "pil")
    # This backend returns fractional pixel values, which cannot index a lookup table. Use the mean and std instead.
    if backend == "pytorch-float":
        transform = transform.with_normalization(None, None)
    return replace(transform, interpolation=name or interpolation, backend=backend, rounds_levels=False)


def normalize_pixels(pixels: Any, mean: tuple[float, ...], std: tuple[float, ...]) -> Any:
    """Return (pixels / 255 − mean) / std in float32, for pixels (…, C, h, w) and one value per channel or for all."""
    # Keep torchvision's order of operations, since each one rounds. 255 is an array because a GPU would replace
    # division by a scalar with multiplication by its reciprocal, which rounds differently.
    values = pixels / to_same_device(pixels, np.array([255], np.float32))
    values -= to_same_device(pixels, np.array(mean, np.float32)[:, None, None])
    values /= to_same_device(pixels, np.array(std, np.float32)[:, None, None])
    return values


def pad_to_square(frame: Frame) -> Frame:
    """Center a frame on a black square. If the padding is uneven, the extra pixel goes to the bottom or the right."""

    def pad(source: Frame) -> RGB:
        """`source` is the frame, or a wider draft of it."""
        height, width = frame.shape
        side = max(height, width)
        width_scale = source.shape[1] / width
        top, left = (side - height) // 2, int((side - width) // 2 * width_scale)
        square = np.zeros((side, math.ceil(side * width_scale), 3), np.uint8)
        square[top : top + height, left : left + source.shape[1]] = source.rgb
        return square

    size = None if frame.size is None else (max(frame.size), max(frame.size))
    return _derive_frame(frame, pad, size, lambda: max(frame.shape))


def reverse_channels(frame: Frame) -> Frame:
    """Return a frame whose pixels are in OpenCV's order, BGR."""

    def to_bgr(source: Frame) -> RGB:
        return np.ascontiguousarray(source.rgb[..., ::-1])

    return _derive_frame(frame, to_bgr, frame.size, lambda: frame.shape[1])


def _derive_frame(
    frame: Frame, convert: Callable[[Frame], RGB], size: tuple[int, int] | None, get_width: Callable[[], int]
) -> Frame:
    """Return a lazily converted frame that keeps the detail of narrow pixels. `get_width` returns the new width."""

    def convert_wide_draft(shape: tuple[int, int]) -> LazyFrame | None:
        draft = get_wide_draft(frame, shape[1] / get_width())
        return None if draft is None else LazyFrame(lambda: convert(draft))

    pixels = LazyFrame(lambda: convert(frame), draft=convert_wide_draft if frame.has_draft else None)
    derived = Frame(frame.seconds, frame.end_seconds, pixels, size, is_keyframe=frame.is_keyframe)
    derived.source_seconds = frame.source_seconds
    return derived


def from_pil(transform: Callable[[PIL.Image.Image], Any]) -> Callable[[RGB], npt.NDArray[Any]]:
    """Wrap a transform of PIL images as a `Stream.preprocess`: uint8 (H, W, 3) → float32 (3, h, w)."""
    return lambda rgb: np.asarray(transform(PIL.Image.fromarray(rgb)))


def unit_range(rgb: RGB) -> npt.NDArray[np.float32]:
    """Scale a frame to 0 … 1: uint8 (H, W, 3) → float32 (3, H, W)."""
    pixels = channels_first(rgb).astype(np.float32, order="C")
    pixels /= 255  # in place: a large image in floats takes gigabytes
    return pixels


def resize_bilinear(
    image: npt.NDArray[Any], size: Size | None = None, *, scale: float | None = None, crop: Size | None = None
) -> npt.NDArray[np.float32]:
    """Resize like PyTorch's bilinear interpolation without antialiasing: (…, H, W) → float32 (…, h, w).

    Sample positions and weights match PyTorch 2.14 bit for bit on CPUs with fused multiply-add, and results differ by
    at most 3e-7 of the largest value. PyTorch 2.16 rounds positions differently.

    Args:
        size: The output (height, width). By default, (⌊H · scale⌋, ⌊W · scale⌋).
        scale: Sample positions follow this factor and not the ratio of the rounded sizes, which shifts them by a
            fraction of a pixel.
        crop: Compute only a center crop of this (height, width), placed as by torchvision's `center_crop`.
    """
    if size is None:
        assert scale is not None, "size or scale is required"
        size = math.floor(image.shape[-2] * scale), math.floor(image.shape[-1] * scale)
    region = crop or size
    return np.asarray(resize_region(image, size, center_offset(size, region), region, scale=scale), np.float32)
