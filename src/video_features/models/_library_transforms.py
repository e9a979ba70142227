"""Converts the evaluation transforms of torchvision, timm and open_clip to an `ImageTransform`.

The converted transform is cached as JSON, so later runs can preprocess frames without importing these libraries.
"""

from collections.abc import Callable, Sequence
from dataclasses import asdict, replace
from typing import Any

import numpy as np
import numpy.typing as npt

from ..errors import SettingsError, one_line_message
from ..extraction import RGB, ImageTransform, from_pil
from ..extraction.preprocessing.resizing import BILINEAR_WITHOUT_ANTIALIASING
from ..messages import Message, Setting
from ..runtimes.fallbacks import Conversion, ConversionError, cacheable_conversion, report_fallback, unwrap_conversion
from ..settings import ResizeSettings

TRANSFORM_LIBRARIES = ("torchvision", "timm", "open_clip")
# Sizes of the random images on which a converted transform is verified: wide, tall, and smaller than any crop.
PROBE_SIZES = ((301, 517), (640, 333), (20, 31))
STEP_ORDER = ("resize", "crop", "to_tensor", "normalize")


def build_image_transform(
    conversion: Conversion,
    build_fallback: Callable[[], Callable[[RGB], npt.NDArray[Any]]],
    settings: ResizeSettings | None = None,
) -> Callable[[RGB], npt.NDArray[Any]]:
    """Build a frame transform from the result of `describe_transform`.

    Args:
        conversion: The outcome of converting the library's transform to an `ImageTransform`.
        build_fallback: Builds the library's own transform, which needs PyTorch.
        settings: The user's resize and crop settings. If the conversion has failed, a non-default value raises
            `SettingsError`, because the library's own transform cannot apply it.
    """
    try:
        fields = unwrap_conversion(conversion)
    except ConversionError as error:
        sizes = {}
        if settings is not None:
            sizes = {"crops": settings.crops, "resize": settings.resize, "crop_size": settings.crop_size}
        for name, value in sizes.items():
            if value not in (None, 1):  # `crops` defaults to 1, the other two to None
                raise SettingsError(
                    Message("{}: the preprocessing of this model cannot be changed", Setting(name, value))
                ) from error
        report_fallback(f"{error}; preprocessing with PyTorch, which takes seconds to import")
        return build_fallback()
    transform = ImageTransform(**{name: _lists_to_tuples(value) for name, value in fields.items()})
    if settings is None:
        return transform
    transform = transform.with_settings(settings)
    # An empty `interpolation` resizes without antialiasing, as torchvision's video models do. If the user has changed
    # the size, antialias the frames of those models too.
    if settings.resized or transform.is_enlarged:
        transform = replace(transform, interpolation=transform.interpolation or "bilinear")
    return transform


def get_input_size(transform: object, default: Sequence[int]) -> tuple[int, int]:
    """Return the (height, width) of the transform's output, or `default` if the transform declares no output size."""
    declared = transform.output_size if isinstance(transform, ImageTransform) else ()
    height, width = declared or default
    return height, width


def _lists_to_tuples(value: Any) -> Any:
    return tuple(map(_lists_to_tuples, value)) if isinstance(value, list) else value


@cacheable_conversion
def describe_transform(transform: Any) -> dict[str, Any]:
    """Return the fields of an `ImageTransform` whose output equals the output of a library's transform."""
    try:
        fields = _parse_transform(transform)
    except (AttributeError, LookupError, TypeError, ValueError) as error:
        raise ConversionError(f"the model's image transform is not supported ({one_line_message(error)})") from error
    converted = ImageTransform(**fields)
    # torchvision's video transforms take whole clips, so they cannot be verified on single test images.
    is_video_preset = fields.get("interpolation") == BILINEAR_WITHOUT_ANTIALIASING
    if not is_video_preset and not _outputs_match(converted, transform):
        raise ConversionError("the model's image transform could not be reproduced on test images")
    return asdict(converted)


def _parse_transform(transform: Any) -> dict[str, Any]:
    """Return the fields of the equivalent `ImageTransform`. Raises LookupError or ValueError if there is none."""
    name = _get_step_name(transform)
    if name == "Compose":
        return _parse_steps(transform.transforms)
    if name not in ("ImageClassification", "VideoClassification"):  # torchvision's presets: one object for all steps
        raise LookupError(name)
    is_video = name == "VideoClassification"
    interpolation = transform.interpolation.value
    crop = tuple(transform.crop_size)  # (height, width) for videos, (side,) for images
    if is_video and interpolation != "bilinear":
        raise ValueError(interpolation)
    return {
        "resize": tuple(transform.resize_size),
        "interpolation": BILINEAR_WITHOUT_ANTIALIASING if is_video else interpolation,
        "rounds_levels": is_video,
        "crop": crop if is_video else (*crop, *crop),
        **_parse_normalization(transform),
    }


def _parse_steps(steps: list[Any]) -> dict[str, Any]:
    """Convert the steps of a `Compose` to the fields of one `ImageTransform`.

    Raises ValueError unless the steps follow `STEP_ORDER`. The resize and crop steps may be absent.
    """
    kinds = []
    fields: dict[str, Any] = {}
    for step in steps:
        name = _get_step_name(step)
        if name not in ("MaybeConvertMode", "_convert_to_rgb"):  # frames are RGB already
            kind, step_fields = _parse_step(name, step)
            kinds.append(kind)
            fields.update(step_fields)
    expected = [kind for kind in STEP_ORDER if kind in kinds or kind in ("to_tensor", "normalize")]
    if kinds != expected:
        raise ValueError(f"unsupported sequence of steps: {kinds}")
    return fields


def _parse_step(name: str, step: Any) -> tuple[str, dict[str, Any]]:
    """Return the step's kind, one of `STEP_ORDER`, and the fields of `ImageTransform` that reproduce it."""
    if name == "Resize" and step.max_size is None:
        size = tuple(step.size) if isinstance(step.size, (list, tuple)) else (step.size,)
        return "resize", {"resize": size, "interpolation": step.interpolation.value}
    if name == "ResizeKeepRatio" and not step.random_scale_prob and not step.random_aspect_prob:
        size = tuple(step.size)
        return "resize", {"resize": size, "longest": step.longest, "interpolation": step.interpolation.value}
    if name in ("CenterCrop", "CenterCropOrPad"):
        fill = getattr(step, "fill", 0)
        fill_rgb = tuple(fill) if isinstance(fill, (list, tuple)) else (fill,) * 3
        return "crop", {"crop": tuple(step.size), "fill": fill_rgb}
    if name in ("ToTensor", "MaybeToTensor"):
        return "to_tensor", {}
    if name == "Normalize":
        return "normalize", _parse_normalization(step)
    raise LookupError(name)


def _get_step_name(step: Any) -> str:
    """Return the class or function name of a step. Raises LookupError unless it comes from a supported library."""
    definition = step if hasattr(step, "__qualname__") else type(step)
    if definition.__module__.partition(".")[0] not in TRANSFORM_LIBRARIES:
        raise LookupError(definition.__module__)
    return str(definition.__qualname__)


def _parse_normalization(step: Any) -> dict[str, Any]:
    # Depending on the library, mean and std are sequences or tensors.
    return {name: tuple(np.asarray(getattr(step, name), np.float32).tolist()) for name in ("mean", "std")}


def _outputs_match(converted: ImageTransform, original: Any) -> bool:
    images = (np.random.default_rng(0).integers(0, 256, (*size, 3), np.uint8) for size in PROBE_SIZES)
    return all(np.array_equal(converted(rgb), from_pil(original)(rgb)) for rgb in images)
