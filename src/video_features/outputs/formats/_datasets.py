"""`DatasetFormat`, the interface of file formats that hold many videos per file."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Any, Protocol

import numpy as np
import numpy.typing as npt

Arrays = Mapping[str, npt.NDArray[Any]]


@dataclass(frozen=True)
class VideoArrays:
    """What a shard stores for one video, besides its index entry. The arrays are as in `Features`.

    Attributes:
        name: The output name, `a` or `folder/a`.
        model: The model name, which may be empty.
        fingerprint: A hash of the settings and weights.
        source: The video's path or URL.
        scales: Keyed as they are saved, such as `clip_scale`.
        texts: Not part of `as_dict`, because each format has its own way to store strings.
    """

    name: str
    feature: str
    model: str
    fingerprint: str
    source: str
    values: Arrays
    start_seconds: npt.NDArray[np.float64]
    end_seconds: npt.NDArray[np.float64]
    padded_frames: npt.NDArray[np.int64] | None = None
    scales: Arrays = field(default_factory=dict)
    texts: Sequence[str] | None = None

    def as_dict(self) -> dict[str, npt.NDArray[Any]]:
        """Return all numeric arrays by key."""
        times = {"start_seconds": self.start_seconds, "end_seconds": self.end_seconds}
        padded = {} if self.padded_frames is None else {"padded_frames": self.padded_frames}
        return {**self.values, **self.scales, **times, **padded}


class ShardReader(Protocol):
    """An open shard. `index` is the text that was passed to `DatasetFormat.write`."""

    index: str

    @property
    def is_outdated(self) -> bool:
        """Whether the shard has a legacy layout, which other tools cannot read together with new shards."""
        return False

    def read_video(self, name: str, start: int, count: int) -> dict[str, npt.NDArray[Any]]:
        """Return a video's arrays, as in `VideoArrays.as_dict`, and its `texts`, if any, as an array of objects.

        The video occupies `count` rows from row `start`. There may be none.
        """

    def close(self) -> None: ...


@dataclass(frozen=True)
class DatasetFormat:
    """A file format that holds many videos per file.

    Attributes:
        name: The value of `on_extraction` that selects the format.
        suffix: The file suffix, such as `.parquet`.
        write: Writes a shard, given its path, the index as text, and the videos in index order.
        open: Opens a binary file for reading. May raise any exception if the file is damaged.
        check: Raises ValueError, suggesting another format, if it cannot store time steps of these shapes. A shape is
            None if it depends on the video.
        has_schema: Whether all rows of a shard must have the same dtypes and shapes.
        data: The subfolder of the shards, if the dataset is a folder of its own such as `clip.lance`.
        commit: For a dataset with a manifest: updates it, given the paths or URLs of all shards. All shards must then
            share one schema.
    """

    name: str
    suffix: str
    write: Callable[[Path, str, Iterable[VideoArrays]], object]
    open: Callable[[IO[bytes]], ShardReader]
    check: Callable[[Sequence[tuple[int, ...] | None]], object] = lambda shapes: None
    has_schema: bool = False
    data: str = ""
    commit: Callable[[Sequence[str]], object] | None = None
