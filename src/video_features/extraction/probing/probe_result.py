"""What a `ModelProbe` finds out about a model. Results are cached as JSON, and reading them needs no PyTorch."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Generic, TypeVar

# The dataclass in which a subclass of `ModelProbe` describes the outputs: `PackedLayout` or `TracedOutputs`.
Details = TypeVar("Details")


@dataclass(frozen=True)
class ProbeResult(Generic[Details]):
    """What a model does with inputs of one size.

    Attributes:
        shape: The shape of the model's features for one input.
        samples: For each output, a few random projections of the features of the test inputs.
        is_deterministic: Whether an input gives the same features again after another input, and in a rebuilt model.
        is_batch_independent: Whether an input gives the same features in a batch as alone. False if a batch fails.
        details: The findings of the probe's subclass. Only that subclass reads them.
        hardware: The kind of CPU or GPU.
    """

    shape: Sequence[int]
    samples: list[list[float]]
    is_deterministic: bool
    is_batch_independent: bool
    details: Details
    hardware: str


@dataclass
class PackedLayout:
    """The outputs that `PackedOutputs` packs into one tensor. The first forward pass fills in the fields.

    Attributes:
        part_shapes: If the model returns a dictionary, the shape of each entry for one input.
        integer_dtypes: The dtype of each entry that holds integers. A single tensor has the key "".
        is_filled: Whether the first forward pass has run.
    """

    part_shapes: dict[str, list[int]] = field(default_factory=dict)
    integer_dtypes: dict[str, str] = field(default_factory=dict)
    is_filled: bool = False
