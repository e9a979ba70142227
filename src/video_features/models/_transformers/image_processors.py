"""Converts transformers' image and video processors to an `ImageTransform`, so that preprocessing needs no PyTorch.

Most processors resize in PyTorch, which is reproduced bit for bit. The exception is a processor that PIL matches to
within one pixel value: its frames are resized by PIL, because stored embeddings were computed that way.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import asdict, replace
from functools import partial
from typing import Any

import numpy as np
import numpy.typing as npt

from ...errors import one_line_message
from ...extraction import RGB, ImageTransform
from ...runtimes.fallbacks import Conversion, ConversionError, cacheable_conversion
from ...settings import ResizeSettings
from .._library_transforms import PROBE_SIZES, build_image_transform

VIDEO_PROCESSORS = ("AutoVideoProcessor", "AutoImageProcessor")  # some video models use an image processor
Floats = npt.NDArray[np.float32]
LEVELS = 256
PIL_FILTERS = {0: "nearest", 1: "lanczos", 2: "bilinear", 3: "bicubic"}
CONVNEXT_WARP_SIDE = 384  # from this size on, ConvNeXt resizes to a square instead of cropping
GRAY_IMAGE = np.full((256, 256, 3), 128, np.uint8)


def inspect_image_processor(processor: Any) -> dict[str, Any]:
    """Return the processor's output `size` (h, w), and its `transform` as by `describe_image_processor`."""
    size = apply_image_processor(processor, GRAY_IMAGE).shape[1:]
    return {"size": list(size), "transform": describe_image_processor(processor)}


@cacheable_conversion
def describe_image_processor(processor: Any) -> dict[str, Any]:
    """Describe the `ImageTransform` that reproduces the processor on random images."""
    name = type(processor).__name__
    try:
        generic = _parse_processor(processor)
        specific = _apply_model_options(generic, processor)
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        raise ConversionError(f"{name} is not supported ({one_line_message(error)})") from error
    images = [np.random.default_rng(0).integers(0, LEVELS, (*size, 3), np.uint8) for size in PROBE_SIZES]
    probes = [(rgb, apply_image_processor(processor, rgb)) for rgb in images]
    for transform, levels in ((generic, 1), (replace(specific, backend="pytorch"), 0), (specific, 0)):
        if all(_is_within(levels, transform, *probe) for probe in probes):
            return asdict(transform)
    raise ConversionError(f"{name} could not be reproduced on test images")


def _is_within(levels: int, transform: ImageTransform, rgb: RGB, expected: Floats) -> bool:
    """Whether the transformed image differs from `expected` by at most this many pixel values."""
    step = np.abs(np.diff(transform.values, axis=1)).max(axis=1)[:, None, None]  # one pixel value, after normalization
    actual = transform(rgb)
    return actual.shape == expected.shape and bool((np.abs(actual - expected) <= (levels + 0.01) * step).all())


def build_processor_transform(
    conversion: Conversion, load_processor: Callable[[], Any], settings: ResizeSettings | None = None
) -> Callable[[RGB], npt.NDArray[Any]]:
    """Like `build_image_transform`, with the library's processor as the fallback."""
    return build_image_transform(conversion, lambda: partial(apply_image_processor, load_processor()), settings)


def apply_image_processor(processor: Any, rgb: RGB, **overrides: Any) -> Floats:
    """Apply the library's processor to a frame: uint8 (H, W, 3) → float32 (3, h, w)."""
    options = {"input_data_format": "channels_last", "return_tensors": "pt", **overrides}
    if hasattr(processor, "do_sample_frames"):
        options["do_sample_frames"] = False
    batch = np.asarray(next(iter(processor(rgb[None], **options).values())), np.float32)
    return batch.reshape(batch.shape[-3:])  # drop the batch and time axes


def _parse_processor(processor: Any) -> ImageTransform:
    """Read the options that all processors share."""
    size, crop = processor.size, processor.crop_size
    fields: dict[str, Any] = {"rounds_centre_down": True}
    if processor.do_resize:
        if size.get("longest_edge") or size.get("max_height"):
            raise ValueError("it limits the longer side of images")
        short = size.get("shortest_edge")
        fields["resize"] = (short,) if short else (size["height"], size["width"])
        fields["interpolation"] = PIL_FILTERS[int(processor.resample)]
    if processor.do_center_crop:
        fields["crop"] = (crop["height"], crop["width"])
    levels = np.tile(np.arange(LEVELS, dtype=np.uint8)[:, None], (LEVELS, 1, 3))
    values = apply_image_processor(processor, levels, do_resize=False, do_center_crop=False)[:, 0]
    return ImageTransform(**fields, values=tuple(map(tuple, values.astype(float).tolist())))


def _apply_model_options(transform: ImageTransform, processor: Any) -> ImageTransform:
    """Add what the processors of some architectures do differently. ConvNeXt's also serves ResNet, RegNet and CvT."""
    transform = replace(transform, is_bgr=bool(getattr(processor, "do_flip_channel_order", False)))
    if not transform.resize:
        return transform
    side = transform.resize[0]
    match type(processor).__name__.partition("ImageProcessor")[0]:
        case "ConvNext" if side >= CONVNEXT_WARP_SIDE:
            return replace(transform, resize=(side, side))
        case "ConvNext":
            return replace(transform, resize=(int(side / processor.crop_pct),), crop=(side, side))
        case "PoolFormer" if processor.crop_pct:
            return replace(transform, resize=(int(side / processor.crop_pct),))
        case "Levit" if len(transform.resize) == 1:
            return replace(transform, resize=(int(256 / 224 * side),))
    return transform
