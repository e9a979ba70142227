"""Crops, padding and stacking of frames and windows, for both NumPy arrays and PyTorch tensors."""

from collections.abc import Callable, Sequence
from typing import Any

import numpy as np
import numpy.typing as npt

from ...media import RGB

Size = tuple[int, int]


def get_array_module(array: Any) -> Any:
    """Return `numpy` for an array, and `torch` for a tensor."""
    if isinstance(array, np.ndarray):
        return np
    import torch

    return torch


def to_same_device(reference: Any, array: Any) -> Any:
    """Return `array` as a tensor on the device of `reference`, or unchanged if `reference` is an array."""
    library = get_array_module(reference)
    return array if library is np else library.as_tensor(array).to(reference.device, non_blocking=True)


def channels_first(rgb: RGB) -> npt.NDArray[np.uint8]:
    """Return a view of a frame with its channels first: uint8 (H, W, 3) → (3, H, W)."""
    return rgb.transpose(2, 0, 1)


def single_item(window: Sequence[Any]) -> Any:
    """The default `Stream.collate`, for windows of one item."""
    (item,) = window
    return item


def repeat_last(items: Sequence[Any], size: int) -> list[Any]:
    """Pad to `size` items by repeating the last one."""
    return [*items, *[items[-1]] * (size - len(items))]


def as_clip(window: Sequence[Any]) -> Any:
    """A `Stream.collate` that stacks frames (C, H, W), arrays or tensors, into a clip (C, T, H, W)."""
    return get_array_module(window[0]).stack(window, axis=1)


def take_crops(picture: Any, size: Size, count: int, centre: Callable[[Size, Size], Size]) -> Any:
    """Take one crop of an image, (…, H, W) → (…, h, w), or several, (count, …, h, w). May return a view.

    Args:
        picture: An array or a tensor.
        size: The (height, width) of a crop, which must fit in the image.
        count: See the `crops` setting. The order is torchvision's. For 5: the corners from top left to bottom right,
            then the center. For 3: left to right, or top to bottom. Crops of the mirrored image come last.
        centre: Maps (H, W) and (h, w) to the top left corner of the center crop.
    """
    height, width = picture.shape[-2:]
    middle = centre((height, width), size)
    if count == 1:
        return crop_region(picture, middle, size)
    library = get_array_module(picture)
    views = [picture]
    if count % 2 == 0:  # half of the crops come from the mirrored image
        views.append(library.flip(picture, (-1,)))
    max_top, max_left = height - size[0], width - size[1]
    # The top left corners for three crops, along the axis with more room, and for five crops.
    three_starts = [(0, middle[1]), middle, (max_top, middle[1])]
    if max_top <= max_left:
        three_starts = [(middle[0], 0), middle, (middle[0], max_left)]
    five_starts = [(0, 0), (0, max_left), (max_top, 0), (max_top, max_left), middle]
    starts_by_count = {1: [middle], 3: three_starts, 5: five_starts}
    starts = starts_by_count[count // len(views)]
    return library.stack([crop_region(view, start, size) for view in views for start in starts])


def crop_region(image: Any, start: Size, size: Size) -> Any:
    """(…, H, W) → (…, *size), with the top left corner at `start`."""
    return image[..., start[0] : start[0] + size[0], start[1] : start[1] + size[1]]


def center_offset(size: Size, crop: Size) -> Size:
    """Return the top left corner of a center crop. Halves round to even, as in torchvision's `center_crop`."""
    return round((size[0] - crop[0]) / 2), round((size[1] - crop[1]) / 2)
