"""HDF5 shards, with one group per video and one dataset per array."""

import gc
import io
import threading
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import takewhile
from pathlib import Path
from typing import IO, Any

import h5py
import numpy as np
import numpy.typing as npt
from h5py import h5a, h5d, h5g, h5p, h5s, h5t

from ..._utils.process import on_fork
from ...results import TEXTS_KEY
from ._base import DatasetFormat, ShardReader, VideoArrays

VIDEOS_GROUP = "videos"
INDEX_DATASET = "video_features"  # not an attribute, because attributes are limited to 64 kB
VIDEO_ATTRIBUTES = ("feature", "model", "fingerprint", "source")
STRING_TYPE = h5t.py_create(h5py.string_dtype(), logical=True)
SCALAR_SPACE = h5s.create(h5s.SCALAR)
LINK_PROPS = h5p.create(h5p.LINK_CREATE)
LINK_PROPS.set_char_encoding(h5t.CSET_UTF8)
DATASET_PROPS = h5p.create(h5p.DATASET_CREATE)
DATASET_PROPS.set_obj_track_times(False)  # makes the files reproducible
GROUP_PROPS = h5p.create(h5p.GROUP_CREATE)
GROUP_PROPS.set_obj_track_times(False)
_REMOTE_READ_LOCK = threading.Lock()  # costs nothing, as h5py serializes all calls anyway
on_fork(before=_REMOTE_READ_LOCK.acquire, in_parent=_REMOTE_READ_LOCK.release, in_child=_REMOTE_READ_LOCK.release)


class _DeferringFile(io.FileIO):
    """Keeps a write's error from HDF5, which would print a traceback for each open object, and then crash."""

    error: OSError | None = None

    def write(self, data: Any) -> int:
        remaining = memoryview(data).cast("B")
        size = len(remaining)
        with self._deferring_error():
            while remaining and self.error is None:
                remaining = remaining[super().write(remaining) :]
        return size

    def truncate(self, size: int | None = None) -> int:
        with self._deferring_error():
            return super().truncate(size)
        return 0

    @contextmanager
    def _deferring_error(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            self.error = self.error or error


def write(path: Path, index: str, videos: Iterable[VideoArrays]) -> None:
    with _DeferringFile(path, "x+") as target:
        try:
            _write_videos(target, index, takewhile(lambda _: target.error is None, videos))
        finally:
            if target.error is not None:
                raise target.error


def _write_videos(target: io.FileIO, index: str, videos: Iterable[VideoArrays]) -> None:
    # The HDF5 1.8 layout ("v108") is smaller and faster than the default.
    with h5py.File(target, "w", libver=("v108", "v108")) as file:
        file.attrs["creator"] = "video_features"
        file[INDEX_DATASET] = np.frombuffer(index.encode(), np.uint8)
        groups = h5g.create(file.id, VIDEOS_GROUP.encode(), LINK_PROPS, GROUP_PROPS)
        for video in videos:
            group = h5g.create(groups, _escape_group_name(video.name).encode(), LINK_PROPS, GROUP_PROPS)
            for key, array in video.as_dict().items():
                _add_dataset(group, key, array)
            if video.texts is not None:
                h5py.Group(group).create_dataset(TEXTS_KEY, data=_to_string_array(video.texts))
            for key in VIDEO_ATTRIBUTES:
                _add_attribute(group, key, getattr(video, key))


def _to_string_array(texts: Sequence[str]) -> npt.NDArray[Any]:
    """Return variable-length strings or, since those cannot hold a NUL, fixed-length strings."""
    if not any("\0" in text for text in texts):
        return np.array(texts, h5py.string_dtype())
    encoded = [text.encode() for text in texts]
    return np.array(encoded, h5py.string_dtype(length=max(map(len, encoded))))


# For small arrays, the low-level API is twice as fast as h5py's high-level API.
def _add_dataset(group: h5g.GroupID, name: str, array: npt.NDArray[Any]) -> None:
    space = h5s.create_simple(array.shape)
    dataset = h5d.create(group, name.encode(), h5t.py_create(array.dtype), space, DATASET_PROPS)
    dataset.write(h5s.ALL, h5s.ALL, np.asarray(array, order="C"))


def _add_attribute(group: h5g.GroupID, name: str, text: str) -> None:
    attribute = h5a.create(group, name.encode(), STRING_TYPE, SCALAR_SPACE)
    attribute.write(np.array(text, dtype=object))


def _escape_group_name(name: str) -> str:
    """Escape `/`. Otherwise, the group of the video `a/clip` would be nested in the group of the video `a`."""
    return name.replace("%", "%25").replace("/", "%2F")


@contextmanager
def _reading(file: IO[bytes]) -> Iterator[None]:
    """Pause garbage collection while h5py reads a remote file.

    h5py holds its global lock while it waits for fsspec's thread. If that thread collected an h5py object, it would
    wait for the same lock. See https://docs.h5py.org/en/stable/high/file.html#python-file-like-objects.
    """
    if isinstance(file, io.BufferedReader):  # a local file
        yield
        return
    with _REMOTE_READ_LOCK:
        was_enabled = gc.isenabled()
        gc.disable()
        try:
            yield
        finally:
            if was_enabled:
                gc.enable()


class Hdf5Reader(ShardReader):
    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        with _reading(file):
            self._hdf5 = h5py.File(file, "r")
            self.index: str = self._hdf5[INDEX_DATASET][()].tobytes().decode()

    def read_video(self, name: str, start: int, count: int) -> dict[str, npt.NDArray[Any]]:
        with _reading(self._file):
            group = self._hdf5[f"{VIDEOS_GROUP}/{_escape_group_name(name)}"]
            return {key: (array.asstr() if array.dtype.kind in "OS" else array)[()] for key, array in group.items()}

    def has_additions(self, num_videos: int, num_rows: int) -> bool:
        with _reading(self._file):
            root, videos = self._hdf5, self._hdf5[VIDEOS_GROUP]
            if set(root) != {INDEX_DATASET, VIDEOS_GROUP} or set(root.attrs) != {"creator"}:
                return True
            if len(videos) != num_videos or videos.attrs:
                return True
            return any(
                set(group.attrs) != set(VIDEO_ATTRIBUTES) or any(array.attrs for array in group.values())
                for group in videos.values()
            )

    def close(self) -> None:
        self._hdf5.close()
        self._file.close()


FORMAT = DatasetFormat("save_hdf5", ".h5", write, Hdf5Reader)
