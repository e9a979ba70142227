"""The interface of pipelines. It has two implementations:

FeaturePipeline    samples, preprocesses and batches the decoded frames or audio, and runs the models of the streams
VideoPipeline      calls the `read` and `compute` methods of a `VideoModel`
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from ...outputs.buffers import Staging
from ...results import Features
from ..inference.batching import Batcher
from .compute_thread import ComputeThread

PositionCallback = Callable[[float], object]  # gets the position of the decoder in the source, in seconds


@dataclass(frozen=True)
class PipelineContext:
    """What the caller provides for a pipeline, besides the source. Each implementation takes the fields that it needs.

    Attributes:
        staging: Holds large outputs until they are saved.
        batcher: Collects model inputs into batches, which may span several videos.
        cells: If the videos come from a table, the values of the extra columns in this video's row.
        compute_thread: Computes one video while the next video is read. Without it, reading and computing alternate.
    """

    staging: Staging
    batcher: Batcher
    cells: Mapping[str, Any] | None = None
    compute_thread: ComputeThread | None = None


class Pipeline(ABC):
    """Computes one feature of one source: call `read` while the source is open, and then `finish` or `cancel`."""

    @abstractmethod
    def read(self, on_progress: PositionCallback) -> None:
        """Decode the source and start computing. If the model fails, `finish` returns the error."""

    @property
    @abstractmethod
    def is_ready(self) -> bool:
        """Whether `finish` would return without waiting for a model."""

    @abstractmethod
    def finish(self) -> Features | Exception:
        """Wait for the model, and return the features or the error. The source may already be closed."""

    @abstractmethod
    def cancel(self) -> None:
        """Abandon the pending work."""

    @property
    @abstractmethod
    def computed_share(self) -> float:
        """The fraction of the input read so far that the model has finished computing."""
