"""Converts networks from PyTorch to OpenVINO. Only this module of the OpenVINO runtime imports PyTorch."""

from __future__ import annotations

import logging
import warnings
from collections.abc import Sequence
from typing import Any

import numpy as np
import torch
from openvino import PartialShape
from openvino.frontend import FrontEndManager
from openvino.frontend.pytorch.ts_decoder import TorchScriptPythonDecoder
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode

from .base import Array, leaves_of, map_leaves

MAX_DIFFERENCE = 0.01  # from PyTorch, relative to the largest value; rounding in fp32 gives less than 0.001
NEGLIGIBLE = 0.001  # in any unit of the outputs: the flow between two equal frames is hardly more than rounding
VIEWS_OR_COPIES = {
    *("to", "type", "type_as", "float", "double", "half", "bfloat16", "int", "long", "short", "byte", "bool"),
    *("contiguous", "reshape", "reshape_as", "flatten", "ravel"),
}

logging.getLogger("openvino").setLevel(logging.ERROR)  # the converter's warnings do not help users


class _ExplicitCopies(TorchFunctionMode):
    """Puts into a trace that a function has copied a tensor, where it could also have returned a view.

    OpenVINO takes all of these for views. After `y = x.float(); y /= 255`, it would have divided x, too.
    """

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        result = func(*args, **kwargs or {})
        may_copy = getattr(func, "__name__", "") in VIEWS_OR_COPIES and args and isinstance(result, Tensor)
        if may_copy and result.untyped_storage().data_ptr() != args[0].untyped_storage().data_ptr():
            return result.clone()
        return result


def convert(network: nn.Module, method: str, batch: Any, leaves: Sequence[Array]) -> tuple[Any, list[Array]]:
    """Convert a network's method to an OpenVINO model for batches of this shape.

    batch, leaves: the input of the method in nested lists, and its arrays in a flat list, as the model takes them
    Returns the model, and what PyTorch computes for this batch.
    """
    outputs: list[Tensor] = []

    def flat(*given: Tensor) -> tuple[Tensor, ...]:
        remaining = iter(given)
        with _ExplicitCopies():
            outputs[:] = leaves_of(getattr(network, method)(map_leaves(batch, lambda _: next(remaining))))
        return tuple(outputs)

    example = tuple(torch.from_numpy(leaf.copy()) for leaf in leaves)
    network.eval().requires_grad_(False)
    # A network built in inference mode can be traced only without gradients.
    with torch.no_grad(), warnings.catch_warnings():
        warnings.simplefilter("ignore")  # shapes become constants in the trace, as intended
        # A function is traced in half the time of a module, whose parts are all copied. By default, PyTorch runs the
        # network twice more to compare a second trace with the first.
        function = torch.jit.trace(flat, example, check_trace=False)  # type: ignore[no-untyped-call]
        decoder = TorchScriptPythonDecoder(function)  # the frontend keeps no reference to it
        # `openvino.convert_model` would do the same, but send usage data to its makers from a forked process.
        frontend = FrontEndManager().load_by_framework("pytorch")
        traced = frontend.load(decoder)
        for place, leaf in zip(traced.get_inputs(), leaves, strict=True):  # known shapes make the conversion quicker
            traced.set_partial_shape(place, PartialShape(leaf.shape))
        return frontend.convert(traced), [output.numpy() for output in outputs]


def check(compiled: Any, leaves: Sequence[Array], expected: Sequence[Array]) -> None:
    """Raise RuntimeError if a converted network computes something else than PyTorch, before it is cached.

    compiled: the network in fp32, because the rounding of bf16 would hide errors
    leaves, expected: the input of the network, and what PyTorch computes for it
    """
    found = compiled.create_infer_request().infer(list(leaves)).to_tuple()
    for theirs, ours in zip(expected, found, strict=True):
        difference = float(np.abs(theirs - ours).max(initial=0))
        largest = float(np.abs(theirs).max(initial=0))
        if difference > MAX_DIFFERENCE * largest + NEGLIGIBLE:  # False where PyTorch gives NaN
            raise RuntimeError(f"its results differ from PyTorch's by {difference:.3g} of {largest:.3g}")
