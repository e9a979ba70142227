"""`LazyFeatures`: features whose arrays are loaded on first access."""

from collections.abc import Callable, Mapping
from functools import cached_property
from typing import Any

import numpy as np
import numpy.typing as npt

from .features import Features
from .predictions import Prediction


class LazyFeatures(Features):
    """Features that are read from files on first access to an array, and then kept in memory.

    Args:
        load: Reads the features. Raises OutputError if the files are missing or damaged.
        record: See `Features`.
        predictions: See `Features`.
        reads_predictions: Take the predictions from the result of `load` instead.
    """

    def __init__(
        self,
        load: Callable[[], Features],
        record: dict[str, Any],
        predictions: dict[str, list[Prediction]] | None = None,
        *,
        reads_predictions: bool = False,
    ) -> None:
        vars(self).update(load=load, record=record, known_predictions=predictions, reads_predictions=reads_predictions)

    def __getstate__(self) -> dict[str, Any]:
        """Drop the loaded arrays, which may be backed by temporary files of this process."""
        return {name: value for name, value in vars(self).items() if name != "_loaded"}

    @cached_property
    def _loaded(self) -> Features:
        load: Callable[[], Features] = vars(self)["load"]
        return load()

    @property
    def values(self) -> Mapping[str, npt.NDArray[np.floating[Any]]]:
        return self._loaded.values

    @property
    def start_seconds(self) -> npt.NDArray[np.float64]:
        return self._loaded.start_seconds

    @property
    def end_seconds(self) -> npt.NDArray[np.float64]:
        return self._loaded.end_seconds

    @property
    def fps(self) -> float:
        return self._loaded.fps

    @property
    def padded_frames(self) -> npt.NDArray[np.int64] | None:
        return self._loaded.padded_frames

    @property
    def scales(self) -> Mapping[str, npt.NDArray[np.float32]] | None:
        return self._loaded.scales

    @property
    def texts(self) -> list[str] | None:
        return self._loaded.texts

    @property
    def predictions(self) -> dict[str, list[Prediction]] | None:
        predictions: dict[str, list[Prediction]] | None = vars(self)["known_predictions"]
        return self._loaded.predictions if vars(self)["reads_predictions"] else predictions

    @cached_property
    def warnings(self) -> tuple[str, ...]:
        """The warnings that are saved, which are those about lost frames or audio, and refused time steps."""
        return tuple(self.record.get("source", {}).get("losses", ()))

    @property
    def shapes(self) -> dict[str, tuple[int, ...]]:
        if "shapes" not in self.record:
            return self._loaded.shapes
        return {key: tuple(shape) for key, shape in self.record["shapes"].items()}

    def __contains__(self, key: object) -> bool:
        return isinstance(key, str) and key in self.shapes

    @property
    def _may_download(self) -> bool:
        return True

    def __len__(self) -> int:
        return next(iter(self.shapes.values()))[0]

    def _get_known_shapes(self) -> dict[str, tuple[int, ...]] | None:
        return self.shapes if "shapes" in self.record else None
