"""Safetensors shards, which most languages can read without running code.

The arrays of the video `a` are named `a/clip`, `a/start_seconds` and so on. The index is in the header or, if it is too
long for that, in the array `video_features`. The format has no strings, so `a/texts` is a JSON list in UTF-8.
"""

import io
import json
from collections.abc import Iterable, Sequence
from functools import cached_property
from pathlib import Path
from typing import IO, Any

import numpy as np
import numpy.typing as npt

from ...results import TEXTS_KEY
from ...results.memory_maps import map_array
from ._base import DatasetFormat, ShardReader, VideoArrays

# See "Format" at https://github.com/huggingface/safetensors.
DTYPES = {
    "BOOL": "|b1",
    **{f"F{8 * size}": f"<f{size}" for size in (2, 4, 8)},
    **{f"I{8 * size}": f"<i{size}" for size in (1, 2, 4, 8)},
    **{f"U{8 * size}": f"<u{size}" for size in (1, 2, 4, 8)},
}
DTYPE_NAMES = {np.dtype(dtype): name for name, dtype in DTYPES.items()}
ALIGNMENT = 8  # bytes of the widest dtype
LENGTH_BYTES = 8  # a file starts with the length of its JSON header
MIN_MAPPED_BYTES = 1 << 24  # arrays of at least this size in local files are memory-mapped
MAX_HEADER_BYTES = 100_000_000  # the limit of the safetensors library
INDEX_KEY = "video_features"


def write(path: Path, index: str, videos: Iterable[VideoArrays]) -> None:
    """Write a shard without the safetensors library.

    The library copies all arrays into memory, and optical flow may be too large for that.
    """
    named = {f"{video.name}/{key}": array for video in videos for key, array in _to_arrays(video).items()}
    # The widest dtypes come first, so that every array is aligned.
    arrays = sorted(named.items(), key=lambda item: -item[1].itemsize)
    header = _build_header(arrays, {"__metadata__": {INDEX_KEY: index}})
    if len(header) > MAX_HEADER_BYTES:  # the predictions of a long film, for example
        # Store the index as an array of bytes instead.
        arrays.append((INDEX_KEY, np.frombuffer(index.encode(), np.uint8)))
        header = _build_header(arrays, {})
    with path.open("xb") as file:
        file.write(len(header).to_bytes(LENGTH_BYTES, "little") + header)
        for _, array in arrays:
            file.write(np.asarray(array, order="C").data)


def _to_arrays(video: VideoArrays) -> dict[str, npt.NDArray[Any]]:
    if video.texts is None:
        return video.as_dict()
    return {**video.as_dict(), TEXTS_KEY: np.frombuffer(json.dumps(video.texts, ensure_ascii=False).encode(), np.uint8)}


def _build_header(arrays: Sequence[tuple[str, npt.NDArray[Any]]], header: dict[str, Any]) -> bytes:
    """Add the arrays to `header`, at consecutive offsets, and serialize it."""
    start = 0
    for name, array in arrays:
        end = start + array.nbytes
        header[name] = {"dtype": DTYPE_NAMES[array.dtype], "shape": list(array.shape), "data_offsets": [start, end]}
        start = end
    text = json.dumps(header, separators=(",", ":")).encode()
    # Pad the header with spaces, so that the arrays start at an aligned offset.
    return text + b" " * (-len(text) % ALIGNMENT)


class SafetensorsReader(ShardReader):
    def __init__(self, file: IO[bytes]) -> None:
        """Read a shard's header and its index of videos. Raises ValueError if the file is truncated."""
        self._file = file
        header_bytes = int.from_bytes(file.read(LENGTH_BYTES), "little")
        size = file.seek(0, io.SEEK_END)
        self._data_offset = LENGTH_BYTES + header_bytes
        if header_bytes == 0 or self._data_offset > size:
            raise ValueError("not a safetensors file, or truncated")
        file.seek(LENGTH_BYTES)
        self._arrays: dict[str, Any] = json.loads(file.read(header_bytes))
        metadata = self._arrays.pop("__metadata__", {})
        self._has_other_metadata = bool(metadata.keys() - {INDEX_KEY})
        data_bytes = max(array["data_offsets"][1] for array in self._arrays.values())
        if size != self._data_offset + data_bytes:
            raise ValueError("the file is truncated")
        # An index that is too large for the header is stored as an array of bytes.
        index_array = self._arrays.pop(INDEX_KEY, None)
        self.index: str = metadata[INDEX_KEY] if index_array is None else self._read(**index_array).tobytes().decode()

    def read_video(self, name: str, start: int, count: int) -> dict[str, npt.NDArray[Any]]:
        if not count:
            described = self._videos[name].items()
            return {key: np.empty((0, *array["shape"][1:]), DTYPES[array["dtype"]]) for key, array in described}
        arrays = {key: self._read(**array) for key, array in self._videos[name].items()}
        if TEXTS_KEY in arrays and arrays[TEXTS_KEY].dtype == np.uint8:  # a model's output may have this name
            arrays[TEXTS_KEY] = np.array(json.loads(arrays[TEXTS_KEY].tobytes()), object)
        return arrays

    def has_additions(self, num_videos: int, num_rows: int) -> bool:
        return self._has_other_metadata or len(self._videos) != num_videos

    @cached_property
    def _videos(self) -> dict[str, dict[str, Any]]:
        """`{video: {array key: header entry}}`"""
        videos: dict[str, dict[str, Any]] = {}
        for name, array in self._arrays.items():
            video, _, key = name.rpartition("/")
            videos.setdefault(video, {})[key] = array
        return videos

    def _read(self, dtype: str, shape: list[int], data_offsets: list[int]) -> npt.NDArray[Any]:
        """Read the array that a header entry describes. A large array in a local file is memory-mapped."""
        start = self._data_offset + data_offsets[0]
        size = data_offsets[1] - data_offsets[0]
        if size >= MIN_MAPPED_BYTES and isinstance(self._file, io.BufferedReader):
            return map_array(self._file, dtype=DTYPES[dtype], offset=start, shape=tuple(shape))
        self._file.seek(start)
        return np.frombuffer(self._file.read(size), DTYPES[dtype]).reshape(shape)

    def close(self) -> None:
        self._file.close()


FORMAT = DatasetFormat("save_safetensors", ".safetensors", write, SafetensorsReader)
