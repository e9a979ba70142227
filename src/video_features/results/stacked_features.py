"""`StackedFeatures`, the embeddings of many videos as one matrix, and the builder that fills it."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import numpy as np
import numpy.typing as npt

from ..errors import OutputError
from .features import Features, check_pandas
from .shared_strings import SharedStrings

if TYPE_CHECKING:
    import pandas as pd


@dataclass(frozen=True, eq=False)
class StackedFeatures:
    """The embeddings of many videos, with one row per time step or per video. The result of `stack_features`.

    `len(stacked)` is the number of rows, N, and `np.asarray(stacked)` is `embeddings`.

    Attributes:
        embeddings: float32 (N, D), with int8 rescaled. Crops, layers and tokens keep their axes: (N, …, D). A model's
            own integers keep their type.
        paths: (N,) strings. The absolute path or the URL of each row's video. Like `names`, it takes 8 bytes per row,
            and `np.save` and `np.savez` write it without pickle.
        names: (N,) strings. The output name of each row's video, which is its ID if it was listed with one.
        start_seconds: float64 (N,). The start of each time step in its video.
        end_seconds: float64 (N,). The end of each time step.
        failed: `{video: reason}` for the videos that have no rows, because they failed, lack the frames or the audio
            for the feature, have no time steps, or were not extracted yet. A run's failures are named as in their
            outcomes. A video that was listed under several IDs appears once, even if only some of its IDs have failed.
    """

    embeddings: npt.NDArray[Any]
    paths: npt.NDArray[Any]
    names: npt.NDArray[Any]
    start_seconds: npt.NDArray[np.float64]
    end_seconds: npt.NDArray[np.float64]
    failed: dict[str, str] = field(default_factory=dict)

    def __len__(self) -> int:
        return len(self.embeddings)

    def __array__(self, dtype: npt.DTypeLike | None = None, copy: bool | None = None) -> npt.NDArray[Any]:
        embeddings = np.asarray(self.embeddings, dtype)
        return embeddings.copy() if copy else embeddings

    def __repr__(self) -> str:
        failed = f", failed={len(self.failed)}" if self.failed else ""
        return f"StackedFeatures(shape={self.embeddings.shape}, videos={len(set(self.paths))}{failed})"

    def to_pandas(self) -> "pd.DataFrame":
        """Return a DataFrame with the columns `path`, `video` (the name), `start_seconds`, `end_seconds`, `embedding`.

        The cells of `embedding` are views of the rows of `embeddings`.

        Raises:
            ImportError: pandas is not installed.
        """
        check_pandas()
        import pandas as pd

        from .tensor_frame import TensorFrame

        frame_class = TensorFrame if self.embeddings.ndim > 2 else pd.DataFrame
        columns = {
            "path": pd.Series(self.paths.tolist(), dtype=str),
            "video": pd.Series(self.names.tolist(), dtype=str),
            "start_seconds": self.start_seconds,
            "end_seconds": self.end_seconds,
            "embedding": pd.Series(list(self.embeddings), dtype=object),
        }
        return frame_class(columns)


@dataclass(frozen=True)
class StackedVideo:
    """What is kept of a video after its embeddings were copied into the matrix."""

    path: str
    name: str
    first_row: int
    start_seconds: npt.NDArray[np.float64]
    end_seconds: npt.NDArray[np.float64]

    def __len__(self) -> int:
        return len(self.start_seconds)


class StackBuilder:
    """Copies the embeddings of one video after another into a buffer that grows, and reorders its rows in place.

    `np.concatenate` would need twice the memory. So would `ndarray.resize`, which copies a large array even on Linux.
    """

    def __init__(self, expected_rows: int = 0) -> None:
        self.videos: list[StackedVideo] = []
        self._expected_rows = expected_rows
        self._no_rows: npt.NDArray[Any] = np.empty(0)  # has the matrix's type and the shape of its rows
        self._buffer = bytearray()
        self._num_bytes = 0
        self._num_rows = 0

    def add(self, features: Features[Any], key: str, path: str) -> None:
        """Append one array of a video. Raises OutputError if its shape or type differs from the first video's."""
        embeddings = np.asarray(features.select(key).embeddings)
        if not self.videos:
            self._no_rows = embeddings[:0].copy()
            self._buffer = bytearray(self._expected_rows * embeddings[:1].nbytes)
        if embeddings.shape[1:] != self._no_rows.shape[1:] or embeddings.dtype != self._no_rows.dtype:
            raise OutputError(
                f"cannot stack {key}: a time step is {_describe_step(self._no_rows)} in {self.videos[0].path}, "
                f"but {_describe_step(embeddings)} in {path}",
                hints=["extract embeddings of one shape and type, or read the videos one by one with iter_features"],
            )
        self._append_bytes(embeddings.ravel().view(np.uint8).data)
        times = np.array(features.start_seconds, np.float64), np.array(features.end_seconds, np.float64)
        self.videos.append(StackedVideo(path, features.name, self._num_rows, *times))
        self._num_rows += len(embeddings)

    def _append_bytes(self, data: memoryview) -> None:
        # Assigning to a slice of the bytearray itself would first copy the data.
        end = self._num_bytes + len(data)
        if end <= len(self._buffer):
            memoryview(self._buffer)[self._num_bytes : end] = data
        else:
            del self._buffer[self._num_bytes :]
            self._buffer += data
        self._num_bytes = end

    def finish(self, videos: Sequence[StackedVideo], failed: dict[str, str]) -> StackedFeatures:
        """Return the result. `videos` has all of `self.videos`, in the order that their rows shall have."""
        del self._buffer[self._num_bytes :]
        matrix = np.frombuffer(self._buffer, self._no_rows.dtype).reshape(self._num_rows, *self._no_rows.shape[1:])
        sources = np.concatenate([np.arange(video.first_row, video.first_row + len(video)) for video in videos])
        _reorder_rows(matrix, sources)
        lengths = [len(video) for video in videos]
        return StackedFeatures(
            embeddings=matrix,
            paths=SharedStrings.from_runs([video.path for video in videos], lengths),
            names=SharedStrings.from_runs([video.name for video in videos], lengths),
            start_seconds=np.concatenate([video.start_seconds for video in videos]),
            end_seconds=np.concatenate([video.end_seconds for video in videos]),
            failed=failed,
        )


def _reorder_rows(matrix: npt.NDArray[Any], sources: npt.NDArray[np.intp]) -> None:
    """Do `matrix[:] = matrix[sources]` without a copy, by following each cycle of the permutation `sources`."""
    is_placed = sources == np.arange(len(sources))
    for first in np.flatnonzero(~is_placed):
        if is_placed[first]:
            continue
        displaced = matrix[first].copy()
        row = first
        while sources[row] != first:
            matrix[row] = matrix[sources[row]]
            is_placed[row] = True
            row = sources[row]
        matrix[row] = displaced
        is_placed[row] = True


def _describe_step(array: npt.NDArray[Any]) -> str:
    return f"{array.dtype} {array.shape[1:]}"
