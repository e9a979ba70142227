"""`BatchCheck`: makes sure that real inputs give the same features in a batch as alone."""

import logging
from collections.abc import Callable, Sequence
from typing import Any

import numpy as np

from ...errors import format_exception
from ...runtimes.base import Array, map_leaves
from ...runtimes.model_runner import ModelRunner, concatenate_outputs
from .device_check import TOLERANCE, measure_difference

log = logging.getLogger(__name__)

# Relative to the largest value. A GPU picks other kernels for another batch size, and they round differently.
TOLERANCES = {"fp32": TOLERANCE, "tf32": 1e-2, "fp16": 1e-2, "bf16": 5e-2}
# If the runtime pads every single input to a full batch, rerunning inputs is slow, so only this many are compared.
MAX_PADDED_INPUTS = 8

Outputs = tuple[Array, Array | None]  # features and logits
Comparison = Callable[[Array, Array], bool]


class BatchCheck:
    """Runs a model's batches, and checks that the first batch gives the same features as its inputs run one by one.

    A later batch is checked too if it is at least twice as large. After a mismatch, every input runs alone. No lock is
    needed: a batch that starts before the first check has finished simply runs its own check.
    """

    def __init__(self, on_mismatch: Callable[[], None]) -> None:
        self._on_mismatch = on_mismatch
        self._compared_size = 1
        self._has_mismatch = False

    def run(self, runner: ModelRunner, agree: Comparison, inputs: Sequence[Any], size: int) -> Outputs:
        """Return the model's (features, logits), checking that batching does not change the features.

        A batch is compared with its inputs run one by one if it is at least twice as large as the last compared batch.
        After a mismatch, every input runs alone. `size` is the full batch size, for runtimes that pad.
        """
        if self._has_mismatch:
            return run_one_by_one(runner, inputs)
        is_size_checked = len(inputs) < 2 * self._compared_size
        if is_size_checked:
            outputs = runner(inputs, size)
            # Outputs are missing if the model splits its batch into chunks and a hooked submodule saw only one chunk.
            if len(inputs) == 1 or len(outputs[0]) == len(inputs):
                return outputs
        else:
            confirmed = _run_and_compare(runner, agree, inputs, size)
            if confirmed is not None:
                self._compared_size = len(inputs)
                return confirmed
        # The batch has failed or given other results. If a single input fails too, its error propagates from here.
        outputs = run_one_by_one(runner, inputs)
        self._has_mismatch = True
        self._on_mismatch()
        return outputs


def _run_and_compare(runner: ModelRunner, agree: Comparison, inputs: Sequence[Any], size: int) -> Outputs | None:
    """Return the outputs of a batch, or None if the batch fails or its inputs give other features alone."""
    try:
        features, logits = runner(inputs, size)
    except Exception as error:  # raised by the user's model
        log.debug("A batch of %d inputs fails: %s", len(inputs), format_exception(error))
        return None
    if len(features) != len(inputs):
        return None
    indices = list(range(len(inputs)))
    # A runtime that pads makes each single input cost a full batch, so compare only a few inputs.
    if runner.runtime.pads and len(inputs) > MAX_PADDED_INPUTS:
        indices = np.linspace(0, len(inputs) - 1, MAX_PADDED_INPUTS, dtype=int).tolist()
    # Passing `size` lets the runtime pad each input to the usual batch size, so the model is not converted again.
    alone, _ = run_one_by_one(runner, [inputs[index] for index in indices], size)
    return (features, logits) if agree(features[indices], alone) else None


def run_one_by_one(runner: ModelRunner, inputs: Sequence[Any], size: int = 1) -> Outputs:
    """Run each input in its own forward pass. The model gets copies, because it may modify its input in place."""
    return concatenate_outputs([runner([copy_arrays(single)], size) for single in inputs])


def is_close(actual: Array, expected: Array, tolerance: float = TOLERANCE) -> bool:
    """Return whether two arrays agree within `tolerance` times the largest expected value. NaN counts as zero."""
    return measure_difference(np.nan_to_num(actual), np.nan_to_num(expected)) <= tolerance


def copy_arrays(model_input: Any) -> Any:
    """Copy the NumPy arrays in a model input, so that a model that works in place cannot modify the originals.

    Tensors need no copy, because stacking them into a batch always copies them.
    """
    return map_leaves(model_input, lambda leaf: leaf.copy() if isinstance(leaf, np.ndarray) else leaf)
