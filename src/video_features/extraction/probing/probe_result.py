"""What a `ModelProbe` finds out about a model. Results are cached as JSON, and reading them needs no PyTorch."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

Shape = tuple[int, ...]
BatchFactory = Callable[..., Any]  # maps indices of test inputs to a new batch on the device
# The dataclass in which a subclass of `ModelProbe` describes the outputs: `PackedLayout` or `TracedOutputs`.


@dataclass(frozen=True)
class ProbeResult[Details]:
    """What a model does with inputs of one size.

    Attributes:
        shape: The shape of the model's features for one input.
        samples: For each output, a few random projections of the features of the test inputs.
        is_deterministic: Whether an input gives the same features again after another input, and in a rebuilt model.
        is_batch_independent: Whether an input gives the same features in a batch as alone. False if a batch fails.
        details: The findings of the probe's subclass. Only that subclass reads them.
        hardware: The kind of CPU or GPU.
        precision: The lowest precision in which the model computes: fp32, fp16 or bf16.
    """

    shape: Sequence[int]
    samples: list[list[float]]
    is_deterministic: bool
    is_batch_independent: bool
    details: Details
    hardware: str
    precision: str


@dataclass
class ProbeFindings[Details]:
    """All probe results for one model. Probes of that model share them, and a worker can send them to its parent.

    Attributes:
        frame_size: The size of the generated frames that the model has accepted.
        test_shape: The shape of a preprocessed test item, or None if the model has rejected all generated inputs.
        results: The result for each shape of the preprocessed items, in the order of measurement.
        details: The `details` of each result. A loaded `SubmoduleReader` shares this list, so only append to it.
        warnings: The warnings that have been logged.
    """

    frame_size: tuple[int, int] = (0, 0)
    test_shape: Shape | None = None
    results: dict[Shape, ProbeResult[Details]] = field(default_factory=dict)
    details: list[Details] = field(default_factory=list)
    warnings: set[str] = field(default_factory=set)


@dataclass
class PackedLayout:
    """The outputs that `PackedOutputs` packs into one tensor. The first forward pass fills in the fields.

    Attributes:
        part_shapes: If the model returns a dictionary, the shape of each entry for one input.
        integer_dtypes: The dtype of each entry that holds integers. A single tensor has the key "".
        is_in_list: Whether the model returns its only tensor in a list or a tuple.
        is_filled: Whether the first forward pass has run.
    """

    part_shapes: dict[str, list[int]] = field(default_factory=dict)
    integer_dtypes: dict[str, str] = field(default_factory=dict)
    is_in_list: bool = False
    is_filled: bool = False
