"""WebDataset shards: tar files that training code streams from start to end.

Each video is a `KEY.json` and a `KEY.npy`. A model with several outputs has one file for each, such as `KEY.rgb.npy`.
Texts have a separate file, `KEY.texts.json`, because older releases parse every list in `KEY.json` as numbers.
"""

import io
import json
import re
import tarfile
import tempfile
from collections import defaultdict
from collections.abc import Iterable
from functools import cached_property
from pathlib import Path
from typing import IO, Any
from urllib.parse import quote

import numpy as np
import numpy.typing as npt

from ...results import TEXTS_KEY
from ._base import DatasetFormat, ShardReader, VideoArrays

INDEX_MEMBER, END_MEMBER = "__index__", "__end__"  # WebDataset readers skip such names
HIDDEN_PREFIX = re.compile("(^|/)_(?=_)")  # some readers skip every name that starts with `__`
TAIL_BYTES = 2 * tarfile.RECORDSIZE  # END_MEMBER lies within this many bytes of the end of a complete file
VIDEO_FIELDS = ("feature", "model", "fingerprint", "source")
# All other lists in a sample's JSON are int8 quantization scales.
NON_SCALE_ARRAYS = ("start_seconds", "end_seconds", "padded_frames")


def write(path: Path, index: str, videos: Iterable[VideoArrays]) -> None:
    """Write a tar shard: the index, one WebDataset sample per video, and a member that marks the shard as complete.

    A sample has a .npy file for each feature array, and a .json file with the metadata and the other arrays, such as
    the timestamps.
    """
    with tarfile.open(path, "x", format=tarfile.PAX_FORMAT) as tar:
        _add_bytes(tar, INDEX_MEMBER, index.encode())
        for video in videos:
            key = _escape_sample_key(video.name)
            arrays = video.as_dict()
            sample = {
                "video": video.name,
                **{name: getattr(video, name) for name in VIDEO_FIELDS},
                **{name: array.tolist() for name, array in arrays.items() if name not in video.values},
            }
            _add_bytes(tar, f"{key}.json", json.dumps(sample).encode())
            if video.texts is not None:
                _add_bytes(tar, f"{key}.{TEXTS_KEY}.json", json.dumps(video.texts, ensure_ascii=False).encode())
            for name, array in video.values.items():
                with tempfile.TemporaryFile() as file:  # optical flow may not fit in memory
                    np.save(file, array)
                    size = file.tell()
                    file.seek(0)
                    _add_file(tar, f"{key}.npy" if len(video.values) == 1 else f"{key}.{name}.npy", file, size)
        _add_bytes(tar, END_MEMBER, b"")


def _escape_sample_key(name: str) -> str:
    """Escape a video name for use as a sample key, which ends at the first dot: `a.b` → `a%2Eb`."""
    return HIDDEN_PREFIX.sub(r"\1%5F", quote(name, safe="/ ").replace(".", "%2E"))


def _add_bytes(tar: tarfile.TarFile, name: str, content: bytes) -> None:
    _add_file(tar, name, io.BytesIO(content), len(content))


def _add_file(tar: tarfile.TarFile, name: str, file: IO[bytes], size: int) -> None:
    member = tarfile.TarInfo(name)
    member.size = size
    tar.addfile(member, file)


class WebDatasetReader(ShardReader):
    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        size = file.seek(0, io.SEEK_END)
        file.seek(max(0, size - TAIL_BYTES))
        if END_MEMBER.encode() not in file.read():
            raise ValueError("the file is truncated")
        file.seek(0)
        self._tar = tarfile.open(fileobj=file, mode="r:")  # noqa: SIM115  # see `close`
        first = self._tar.next()
        if first is None or first.name != INDEX_MEMBER:
            raise ValueError("not a WebDataset of video_features")
        self.index = self._read(first).decode()

    def read_video(self, name: str, start: int, count: int) -> dict[str, npt.NDArray[Any]]:
        """Return the arrays of a video's sample. It is found by name, so `start` and `count` are not needed."""
        key = _escape_sample_key(name)
        if key not in self._arrays:  # legacy shards do not escape `__`
            key = key.replace("%5F", "_")
        sample = json.loads(self._read(self._members[f"{key}.json"]))
        values: dict[str, npt.NDArray[Any]] = {}
        for member in self._arrays[key]:
            # A member is named KEY.ARRAY.npy, or KEY.npy if it is the only array. Texts are stored as JSON.
            array_key, _, suffix = member.name.removeprefix(f"{key}.").rpartition(".")
            content = io.BytesIO(self._read(member))
            values[array_key or "values"] = (
                np.load(content) if suffix == "npy" else np.array(json.load(content), object)
            )
        # The lists in the sample's JSON are timestamps, padding counts and quantization scales.
        lists = {name: np.array(numbers) for name, numbers in sample.items() if isinstance(numbers, list)}
        scales = {name: array.astype(np.float32) for name, array in lists.items() if name not in NON_SCALE_ARRAYS}
        return {**values, **lists, **scales}

    def has_additions(self, num_videos: int, num_rows: int) -> bool:
        members = [member for member in self._tar.getmembers() if member.name not in (INDEX_MEMBER, END_MEMBER)]
        num_arrays = sum(map(len, self._arrays.values()))
        if len(self._arrays) != num_videos or len(members) != num_videos + num_arrays:  # one KEY.json per video
            return True
        for key in self._arrays:
            sample = json.loads(self._read(self._members[f"{key}.json"]))
            if {name for name, value in sample.items() if not isinstance(value, list)} != {"video", *VIDEO_FIELDS}:
                return True
        return False

    @cached_property
    def _members(self) -> dict[str, tarfile.TarInfo]:
        """All members by name. `TarFile.getmember` searches linearly, which is slow in a shard of many videos."""
        return {member.name: member for member in self._tar.getmembers()}

    @cached_property
    def _arrays(self) -> dict[str, list[tarfile.TarInfo]]:
        """The members with the values and texts of each sample key."""
        members: defaultdict[str, list[tarfile.TarInfo]] = defaultdict(list)
        for member in self._tar.getmembers():
            if member.name.endswith((".npy", f".{TEXTS_KEY}.json")):
                folder, _, name = member.name.rpartition("/")
                stem = name.partition(".")[0]
                key = "/".join(part for part in (folder, stem) if part)
                members[key].append(member)
        return members

    def _read(self, member: tarfile.TarInfo) -> bytes:
        file = self._tar.extractfile(member)
        assert file is not None, "a WebDataset has only regular files"
        return file.read()

    def close(self) -> None:
        self._tar.close()
        self._file.close()


FORMAT = DatasetFormat("save_webdataset", ".tar", write, WebDatasetReader)
