"""Frames that a Python program holds or generates: arrays, tensors and PIL images, in RGB or gray."""

import hashlib
import math
import re
import sys
import threading
from collections.abc import Hashable, Iterable, Iterator, Sequence
from functools import cached_property
from itertools import chain, islice
from typing import Any

import numpy as np
import numpy.typing as npt

from ..._utils.data_frames import is_data_frame
from ...errors import MediaError, SettingsError
from .memory_sources import MemoryVideo, convert_memory_video

CHANNEL_COUNTS = (1, 3, 4)  # a 3D array whose last axis has such a size is one image, not a stack of gray frames
FOREIGN_FLOAT = re.compile("bfloat16|float8")  # in the name of a dtype of PyTorch or JAX


class FrameIterator(MemoryVideo):
    """Frames that can be read once. Code that needs all frames up front, such as hashing, uses `array`.

    Attributes:
        count: The number of frames, once the last has been read.
    """

    def __init__(self, frames: Iterator[Any]) -> None:
        self.count: int | None = None
        self.is_unread = True
        self._frames = frames

    def __reduce__(self) -> Any:
        return np.asarray, (self.array,)

    def iter_copies(self) -> Iterator[npt.NDArray[np.uint8]]:
        """Yield each frame, (H, W, 3). Frames are copied, because the iterator may reuse its buffer."""
        if not self.is_unread:
            raise MediaError(
                "the iterator of frames has already been read", hints=["create a new iterator, or pass a list"]
            )
        self.is_unread = False
        count = 0
        first_shape = None
        for value in self._frames:
            if not _is_frame(value):
                raise MediaError(
                    f"frame {count}: expected an array, a tensor or a PIL image, found {type(value).__name__}"
                )
            frames = _to_rgb_frames(_stack_frames([value]))
            check_frame_array(frames, f"frame {count}")
            first_shape = first_shape or frames.shape[1:]
            _check_same_shape(count, frames.shape[1:], first_shape)
            count += 1
            yield to_contiguous(frames[0])
        self.count = count

    @cached_property
    def array(self) -> npt.NDArray[np.uint8]:
        return np.stack(list(self.iter_copies()))

    def compute_sha256(self) -> str:
        return hash_frames(self.array)


class FrameList(MemoryVideo):
    """A list of arrays, tensors or PIL images that acts as an array (T, H, W, 3), and converts frames on access."""

    def __init__(self, frames: Sequence[Any], frame_shape: tuple[int, ...]) -> None:
        self.shape = (len(frames), *frame_shape)
        self.size_bytes = math.prod(self.shape)
        self._frames = list(frames)
        self._lock = threading.Lock()  # Pillow loads an image on first use, and an image may be in the list twice

    def __reduce__(self) -> Any:
        return np.asarray, (np.stack([self[index] for index in range(len(self))]),)

    def __len__(self) -> int:
        return len(self._frames)

    def __getitem__(self, index: int) -> npt.NDArray[np.uint8]:
        with self._lock:
            frames = _view_as_frames(self._frames[index])
        _check_same_shape(index, frames.shape[1:], self.shape[1:])
        frame: npt.NDArray[np.uint8] = frames[0]
        return frame

    def compute_sha256(self) -> str:
        return hash_frames(self)


def hash_frames(frames: npt.NDArray[Any] | FrameList) -> str:
    digest = hashlib.sha256()
    for index in range(len(frames)):
        digest.update(to_contiguous(frames[index]).data)
    return digest.hexdigest()


def to_contiguous(rgb: npt.NDArray[np.uint8]) -> npt.NDArray[np.uint8]:
    """Like `np.ascontiguousarray` for a frame (H, W, 3), but several times as fast if it is rotated or planar."""
    if rgb.strides[1:] == (3, 1):
        return np.ascontiguousarray(rgb)
    contiguous = np.empty(rgb.shape, rgb.dtype)
    for channel in range(3):
        contiguous[..., channel] = rgb[..., channel]
    return contiguous


def as_source(value: Any) -> Any:
    """Convert in-memory frames or video data to an array (T, H, W, 3) or a `MemoryVideo`.

    Frames on the CPU are not copied. Other values, such as paths, are returned unchanged.

    Raises:
        MediaError: The frames of a list differ in size, or an image has more than 8 bits per channel.
        SettingsError: The value is a DataFrame.
    """
    if is_data_frame(value):
        raise SettingsError(
            "expected one video, found a DataFrame",
            hints=["for the videos in its rows, pass the DataFrame alone to video_features.extract or read_list"],
        )
    value = convert_memory_video(value)
    if isinstance(value, Iterator):
        # Peek at the first item: the iterator may yield paths instead of frames.
        first = list(islice(value, 1))
        items = chain(first, value)
        return FrameIterator(items) if first and _is_frame(first[0]) else items
    if _is_pil_image(value):
        if getattr(value, "n_frames", 1) > 1:
            raise MediaError("the PIL image has several frames: pass the path of its file, or a list of the frames")
        value = [value]
    if isinstance(value, list | tuple) and value and all(map(_is_frame, value)):
        frame_list = _to_frame_list(value)
        if frame_list is not None:
            return frame_list
        value = _stack_frames(value)
    if not hasattr(value, "__array__") or getattr(value, "ndim", 0) < 3:
        return value
    return _to_rgb_frames(_to_array(value))


def _to_frame_list(values: Sequence[Any]) -> FrameList | None:
    """Return None unless the frames are valid, alike and on the CPU. Stacking them then converts or refuses them."""
    if len(set(map(_describe_layout, values))) > 1 or str(getattr(values[0], "device", "cpu")) != "cpu":
        return None
    first = _view_as_frames(values[0])
    is_valid = first.ndim == 4 and first.shape[3] == 3 and first.dtype == np.uint8
    return FrameList(values, first.shape[1:]) if is_valid else None


def _describe_layout(value: Any) -> Hashable:
    if _is_pil_image(value):
        return value.size, value.mode
    return tuple(value.shape), str(value.dtype), str(getattr(value, "device", "cpu"))


def _view_as_frames(value: Any) -> npt.NDArray[Any]:
    """Return one frame as (1, H, W, 3)."""
    return _to_rgb_frames(np.atleast_3d(_to_array(value))[None])


def _stack_frames(values: Iterable[Any]) -> npt.NDArray[Any]:
    """Stack arrays, tensors or PIL images of one shape. Gray frames get a channel axis."""
    frames = list(map(_to_array, values))
    for index, frame in enumerate(frames):
        _check_same_shape(index, frame.shape, frames[0].shape)
    return np.stack([np.atleast_3d(frame) for frame in frames])


def _check_same_shape(index: int, shape: tuple[int, ...], first: tuple[int, ...]) -> None:
    if shape != first:
        raise MediaError(f"frame {index} has the shape {shape}, and frame 0 {first}: resize them to one size")


def _to_rgb_frames(array: npt.NDArray[Any]) -> npt.NDArray[Any]:
    """Return a view (T, H, W, 3). An ambiguous array is left unchanged, for `check_frame_array` to report."""
    if array.ndim == 3 and array.dtype == np.uint8:
        may_be_one_image = len(array) == 3 or array.shape[2] in CHANNEL_COUNTS
        if not may_be_one_image:  # gray frames, (T, H, W)
            array = array[..., None]
    if array.ndim != 4 or array.shape[3] == 3:
        return array
    if array.shape[3] != 1 and array.shape[1] in (1, 3):  # channels first
        array = array.transpose(0, 2, 3, 1)
    return np.broadcast_to(array, (*array.shape[:3], 3)) if array.shape[3] == 1 else array


def _is_pil_image(value: object) -> bool:
    """Return whether a value is a PIL image, without importing Pillow if it is not loaded yet."""
    return isinstance(value, getattr(sys.modules.get("PIL.Image"), "Image", ()))


def _is_frame(value: object) -> bool:
    if _is_pil_image(value):
        return True
    return hasattr(value, "__array__") and getattr(value, "ndim", 0) in (2, 3) and not is_data_frame(value)


def _to_array(value: Any) -> npt.NDArray[Any]:
    """Convert a tensor on any device, or a PIL image, to a NumPy array."""
    if not _is_pil_image(value):
        return _tensor_to_array(value)
    if value.mode.startswith(("I", "F")):  # Pillow would clip the values
        raise MediaError(f"expected a PIL image with 8 bits per channel, found mode {value.mode}: convert it first")
    from PIL import ImageOps

    return np.asarray(ImageOps.exif_transpose(value).convert("RGB"))  # upright, as an image file would be


def _tensor_to_array(value: Any) -> npt.NDArray[Any]:
    """Convert a tensor or an array. The floats that NumPy lacks, such as bfloat16, become float16."""
    if hasattr(value, "detach"):
        value = value.detach().cpu()
    has_foreign_floats = FOREIGN_FLOAT.search(str(getattr(value, "dtype", ""))) is not None
    if has_foreign_floats:
        value = value.half() if hasattr(value, "half") else np.asarray(value).astype(np.float16)
    return value if isinstance(value, np.ndarray) else np.asarray(value)


def check_frame_array(rgb: npt.NDArray[Any], name: str) -> None:
    """Raise MediaError, with a hint at the likely mistake, unless the array is uint8 (T, H, W, 3)."""
    has_frame_shape = rgb.ndim == 4 and rgb.shape[-1] == 3
    if has_frame_shape and rgb.dtype == np.uint8 and len(rgb) > 0:
        return
    hint = ""
    if has_frame_shape and len(rgb) > 0:
        hint = "; convert them to values from 0 to 255, without normalization"
    elif rgb.ndim == 4 and len(rgb) == 3:
        hint = "; put time first: frames.swapaxes(0, 1)"
    elif rgb.ndim == 3 and rgb.dtype == np.uint8 and rgb.size:
        hint = "; pass one image as [image], and gray frames as list(frames)"
    raise MediaError(
        f"{name}: expected frames as uint8 (T, H, W, 3) or (T, 3, H, W) with T ≥ 1, found {rgb.dtype} {rgb.shape}{hint}"
    )
