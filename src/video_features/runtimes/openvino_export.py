"""Converts models from PyTorch to OpenVINO. Only this module of the OpenVINO runtime imports PyTorch."""

import logging
import math
import warnings
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from typing import Any

import numpy as np
import openvino.opset9 as opset
import torch
from openvino import Model, Type
from openvino.frontend import FrontEndManager
from openvino.frontend.pytorch.fx_decoder import TorchFXPythonDecoder
from openvino.op import Constant
from openvino.passes import ConstantFolding, Manager
from torch import Tensor, nn
from torch.fx import config as fx_config
from torch.fx.experimental.symbolic_shapes import GuardOnDataDependentSymNode
from torch.overrides import TorchFunctionMode

from .._utils.log_once import only_errors_logged
from .base import Array, iter_leaves, map_leaves
from .forward_lock import exclusive_forward
from .thread_pools import limit_torch_threads

log = logging.getLogger(__name__)

# (relative, absolute) tolerances for comparing a converted model with PyTorch. The relative tolerance is a fraction of
# the largest output value. The absolute tolerance is for outputs near zero, such as the flow between equal frames.
TOLERANCES = (2e-4, 1e-6)
LOOSE_TOLERANCES = (1e-2, 1e-3)
# Operations that amplify rounding errors, as in optical flow models and VGGish. Such models get LOOSE_TOLERANCES.
AMPLIFYING_OPERATIONS = ("GridSample", "Round")
MIN_PLANE_VALUES = 16  # fewer equal values are no blank frame, but a size or a scale
MASKED_LOGIT = -1e30  # a finite substitute for -inf in attention masks
MAX_UNROLLED_BATCH = 64
MIN_SLICED_VALUES = 100_000  # OpenVINO slices a smaller constant in milliseconds
NOISY_LOGGERS = ("openvino", GuardOnDataDependentSymNode.__module__)  # their warnings do not help users

PyTorchMethod = Callable[[Sequence[Array]], list[Array]]  # flat inputs → flat outputs


class _ResizeAsMatmul(TorchFunctionMode):
    """Replaces antialiased `interpolate` with the equivalent matrix product `rows @ x @ columns.T` during export.

    OpenVINO computes wrong values when it resizes a constant, such as a position embedding, with antialiasing. The
    matrices are recorded in an ordinary forward pass, which must run before the export.
    """

    def __init__(self) -> None:
        self._matrices: dict[str, list[Array]] = {}

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        if func is nn.functional.interpolate and kwargs["antialias"] and args[0].is_floating_point():
            (images,) = args
            key = repr((images.shape, kwargs))
            if not torch.compiler.is_compiling():
                self._matrices[key] = [_compute_resize_matrix(images, axis, kwargs) for axis in (-2, -1)]
            elif key in self._matrices:  # no matrices were recorded if the size is dynamic
                rows, columns = (torch.tensor(matrix, dtype=images.dtype) for matrix in self._matrices[key])
                return rows @ images @ columns.T
        return func(*args, **kwargs)


def _compute_resize_matrix(images: Tensor, axis: int, options: dict[str, Any]) -> Array:
    """Return the matrix (new length, old length) that resizes one axis like `interpolate(images, **options)`.

    Resizing is linear, so the matrix is the result of resizing the height of an identity matrix.
    """
    length = images.shape[axis]
    if options["size"] is None:
        size_option, same_width = "scale_factor", 1.0
    else:
        size_option, same_width = "size", length
    # Apply the requested size or factor to the identity's height, and leave its width unchanged.
    height = options[size_option][axis] if isinstance(options[size_option], Sequence) else options[size_option]
    options = {**options, size_option: (height, same_width)}
    resized: Tensor = nn.functional.interpolate(torch.eye(length)[None, None], **options)
    return resized[0, 0].numpy()


class _FlatMethod(nn.Module):
    """Wraps a model's method, flattening its nested inputs and outputs into tuples of tensors."""

    def __init__(self, model: nn.Module, method: str, structure: Any) -> None:
        super().__init__()
        self.model = model
        self._method = method
        self._structure = structure
        self._resize_as_matmul = _ResizeAsMatmul()

    def forward(self, *inputs: Tensor) -> tuple[Tensor, ...]:
        remaining = iter(inputs)
        batch = map_leaves(self._structure, lambda _: next(remaining))
        try:
            with self._resize_as_matmul:
                outputs = getattr(self.model, self._method)(batch)
        except GuardOnDataDependentSymNode:  # for this error, `torch.export` would print the whole graph
            raise RuntimeError("its control flow depends on the input values") from None
        # Multiplying by 1 gives each output its own graph node. OpenVINO 2026.4 fails if two outputs share a node.
        return tuple(output * 1 for output in iter_leaves(outputs))


def run_in_pytorch(model: nn.Module, method: str, batch: Any, leaves: Sequence[Array]) -> list[Array]:
    """Return the flat outputs of `model.<method>` for other `leaves` in the structure of `batch`."""
    with exclusive_forward(), limit_torch_threads(), torch.no_grad():
        outputs = _FlatMethod(model, method, batch)(*(torch.from_numpy(leaf.copy()) for leaf in leaves))
    return [output.numpy() for output in outputs]


def export_to_openvino(
    model: nn.Module, method: str, batch: Any, leaves: Sequence[Array], *, traced_length: int | None = None
) -> tuple[Any, list[Array]]:
    """Convert `model.<method>` to OpenVINO. Return the converted model, and PyTorch's outputs for `batch`.

    `batch` is an example input that fixes the shapes, and `leaves` is the flat list of its arrays.

    With `traced_length`, the converted model accepts any length on the last axis. It is traced at `traced_length`
    instead of the batch's length, so that verifying it on the batch tests a length that it was not traced with.
    """
    flat = _FlatMethod(model, method, batch).eval().requires_grad_(False)

    def example() -> tuple[Tensor, ...]:
        return tuple(torch.from_numpy(leaf.copy()) for leaf in leaves)  # a model may modify its input

    # Exporting replaces the model's weights with fake tensors and sets process-wide flags, so no other pass may run.
    with (
        exclusive_forward(),
        limit_torch_threads(),
        torch.no_grad(),
        _without_stack_traces(),
        only_errors_logged(*NOISY_LOGGERS),
        warnings.catch_warnings(),
    ):
        warnings.simplefilter("ignore")
        expected = [output.numpy() for output in flat(*example())]
        if traced_length is None:
            program = torch.export.export(flat, example(), strict=False)
        else:
            inputs = tuple(leaf.new_zeros(*leaf.shape[:-1], traced_length) for leaf in example())
            axes = tuple({leaf.dim() - 1: torch.export.Dim.AUTO} for leaf in inputs)
            program = torch.export.export(flat, inputs, dynamic_shapes=(axes,), strict=False)
        with _without_decomposition_warnings():
            decoder = TorchFXPythonDecoder.from_exported_program(program, dynamic_shapes=False)
        # `openvino.convert_model` would do the same, but also send telemetry from a forked process.
        frontend = FrontEndManager().load_by_framework("pytorch")
        converted = frontend.convert(frontend.load(decoder))
    # The exported graph slices and reshapes weights. Fold that now, or every compilation would repeat it.
    _fold_weight_slices(converted)
    _fold_constants(converted)
    _rewrite_tanh_gelu(converted)
    _soften_attention_masks(converted)
    return converted, expected


@contextmanager
def _without_stack_traces() -> Iterator[None]:
    """Stop PyTorch from recording a stack trace for each traced operation. This saves a third of the tracing time."""
    before = getattr(fx_config, "do_not_emit_stack_traces", False)  # older versions of PyTorch lack and ignore it
    fx_config.do_not_emit_stack_traces = True
    try:
        yield
    finally:
        fx_config.do_not_emit_stack_traces = before


@contextmanager
def _without_decomposition_warnings() -> Iterator[None]:
    """Hide OpenVINO 2026.4's warnings about operators that a newer PyTorch has dropped.

    OpenVINO logs to the root logger, which makes Python install a permanent default handler if there is no handler. A
    temporary `NullHandler` prevents that.
    """

    def is_relevant(record: logging.LogRecord) -> bool:
        return "not found in decomp table" not in str(record.msg)

    root, placeholder = logging.getLogger(), logging.NullHandler()
    root.addFilter(is_relevant)
    root.addHandler(placeholder)
    try:
        yield
    finally:
        root.removeHandler(placeholder)
        root.removeFilter(is_relevant)


def _fold_constants(model: Any) -> None:
    passes = Manager()
    passes.register_pass(ConstantFolding())
    passes.run_passes(model)


def _fold_weight_slices(model: Any) -> None:
    """Compute slices of weights, such as the query, key and value parts of one matrix, with NumPy.

    OpenVINO's own folding copies them value by value, which takes over a second for CLIP.
    """
    for node in model.get_ordered_ops():
        if node.get_type_name() != "Slice" or node.get_input_size() != 5:
            continue
        weights = node.input_value(0).get_node()
        if weights.get_type_name() != "Constant" or weights.get_element_type() != Type.f32:
            continue
        if math.prod(weights.shape) < MIN_SLICED_VALUES:
            continue
        # The starts, stops, steps and axes are usually computed from the weights' shape.
        arguments = Model(node.input_values()[1:], model.get_parameters())
        _fold_constants(arguments)
        sources = [result.input_value(0).get_node() for result in arguments.get_results()]
        if any(source.get_type_name() != "Constant" for source in sources):
            continue
        index = [slice(None)] * len(weights.shape)
        for start, stop, step, axis in zip(*(source.data.tolist() for source in sources), strict=True):
            index[axis] = slice(start, stop, step)
        part = weights.data[tuple(index)].copy()
        if part.size:
            node.output(0).replace(Constant(part, shared_memory=True).output(0))


def _rewrite_tanh_gelu(model: Any) -> None:
    """Rewrite the model's tanh GELUs in place as x · sigmoid(2u), which equals x · (1 + tanh(u)) / 2.

    Here, u = √(2 / π) · (x + 0.044715 · x³).

    With AVX2, OpenVINO's tanh is slow, and fusing it selects a slower kernel for the matrix product before it. The
    rewrite saves a sixth of SigLIP's time.
    """
    scale = 2 * math.sqrt(2 / math.pi)
    for node in model.get_ordered_ops():
        if node.get_type_name() == "Gelu" and node.get_attributes().get("approximation_mode") == "TANH":
            x = node.input_value(0)
            linear, cubic = (opset.constant(factor, x.get_element_type()) for factor in (scale, 0.044715 * scale))
            twice_u = opset.multiply(x, opset.multiply(x, x) * cubic + linear)
            node.output(0).replace(opset.multiply(x, opset.sigmoid(twice_u)).output(0))


def _soften_attention_masks(model: Any) -> None:
    """Replace boolean attention masks with finite offsets.

    A padding token may have only padding in its sliding window. For such a row PyTorch returns zeros, but OpenVINO
    returns NaN, which the next layer spreads to all tokens.
    """
    for node in model.get_ordered_ops():
        if node.get_type_name() == "ScaledDotProductAttention" and node.get_input_size() > 3:
            mask, dtype = node.input_value(3), node.get_input_element_type(0)
            if mask.get_element_type() == Type.boolean:
                offsets = opset.select(mask, opset.constant(0, dtype), opset.constant(MASKED_LOGIT, dtype))
                node.input(3).replace_source_output(offsets.output(0))


def prevent_unrolled_sampling(model: Any) -> None:
    """Make the large batch of a `grid_sample` dynamic, so that OpenVINO compiles a loop over it.

    For a static batch size, OpenVINO's x86 kernel repeats its machine code for each batch item. RAFT has one item per
    pixel of its feature map, so at 720p, every run would spend 20 s generating 2 GB of code.
    """
    hide_shape = cache(_hide_shape)
    for node in model.get_ordered_ops():
        if node.get_type_name() != "GridSample" or node.get_input_partial_shape(0).is_dynamic:
            continue
        maps, grid = node.input_values()
        if maps.get_node().get_type_name() == "Constant" or grid.get_partial_shape().is_dynamic:
            continue
        if maps.shape[0] > MAX_UNROLLED_BATCH:
            samples = opset.grid_sample(hide_shape(maps), grid, node.get_attributes())
            node.output(0).replace(opset.reshape(samples, list(node.shape), special_zero=False).output(0))


def _hide_shape(x: Any) -> Any:
    """Return `x` with the same values, but with a shape that OpenVINO treats as dynamic.

    `x` is reshaped to its own shape plus `int(x[0] < x[0])`. That term is always 0, but the compiler cannot know this.
    """
    first = opset.gather_nd(x, np.zeros((1, len(x.shape)), np.int64))
    zero = opset.convert(opset.less(first, first), Type.i64)
    return opset.reshape(x, opset.add(zero, np.array(list(x.shape), np.int64)), special_zero=False)


def verify_export(
    model: Any, compiled: Any, leaves: Sequence[Array], expected: Sequence[Array], run_pytorch: PyTorchMethod
) -> None:
    """Raise RuntimeError if a converted model's outputs differ from PyTorch's `expected` outputs for `leaves`.

    `model` is the OpenVINO graph, and `compiled` is its compiled form. `compiled` must use fp32, because the rounding
    errors of bf16 would hide conversion errors.

    Two kinds of input are replaced for the comparison. A blank frame or silence hides most conversion errors, and a
    normalization amplifies its rounding errors. The optical flow between unrelated frames, as at a fade or a cut, is
    arbitrary, and rounding alone changes it by pixels.
    """
    amplifies_errors = any(node.get_type_name() in AMPLIFYING_OPERATIONS for node in model.get_ops())
    tolerances = LOOSE_TOLERANCES if amplifies_errors else TOLERANCES
    mismatch = _find_mismatch(compiled, leaves, expected, tolerances)
    filled = [_fill_blank_planes(leaf) for leaf in leaves]
    if any(new is not old for new, old in zip(filled, leaves, strict=True)):
        filled_outputs = run_pytorch(filled)
        if _are_finite(filled_outputs):
            mismatch = _find_mismatch(compiled, filled, filled_outputs, tolerances)
    if mismatch and amplifies_errors:
        textured = [_add_shared_texture(leaf) for leaf in filled]
        textured_outputs = run_pytorch(textured)
        if _are_finite(textured_outputs):
            mismatch = _find_mismatch(compiled, textured, textured_outputs, tolerances)
    if mismatch:
        raise RuntimeError(mismatch)


def _are_finite(outputs: Sequence[Array]) -> bool:
    """Noise may leave the range that a model accepts, and NaN would then hide every difference."""
    return all(np.isfinite(output).all() for output in outputs)


def _find_mismatch(
    compiled: Any, leaves: Sequence[Array], expected: Sequence[Array], tolerances: tuple[float, float]
) -> str | None:
    """Describe a difference above the tolerances. Raises RuntimeError for NaN, which rounding does not explain."""
    outputs = compiled.create_infer_request().infer(list(leaves)).to_tuple()
    pairs = list(zip(expected, outputs, strict=True))
    if any(np.isfinite(reference).all() and not np.isfinite(output).all() for reference, output in pairs):
        raise RuntimeError("its results contain NaN or infinity, unlike PyTorch's")
    relative, absolute = tolerances
    for reference, output in pairs:
        difference = float(np.abs(reference.astype(np.float64) - output).max(initial=0))
        largest = float(np.abs(reference).max(initial=0))
        log.debug("The converted model differs from PyTorch by %.3g of %.3g", difference, largest)
        if difference > relative * largest + absolute:  # False where PyTorch gives NaN
            return f"its results differ from PyTorch's by {difference:.3g} of {largest:.3g}"
    return None


def _fill_blank_planes(leaf: Array) -> Array:
    """Return an input with noise in each constant image plane or waveform, or the input itself if it has none."""
    axes = (-2, -1) if leaf.ndim > 2 else (-1,)
    if not _holds_signal(leaf) or math.prod(leaf.shape[axes[0] :]) < MIN_PLANE_VALUES:
        return leaf
    is_blank = leaf.min(axes, keepdims=True) == leaf.max(axes, keepdims=True)
    if not is_blank.any():
        return leaf
    noise = np.random.default_rng(0).random(leaf.shape, np.float32)
    return np.where(is_blank, 255 * noise if leaf.dtype == np.uint8 else leaf + noise, leaf).astype(leaf.dtype)


def _add_shared_texture(leaf: Array) -> Array:
    """Add the same noise to all frames or feature maps of one shape, which gives a flow model something to match."""
    if not _holds_signal(leaf):
        return leaf
    textured = leaf + leaf.std() * np.random.default_rng(0).standard_normal(leaf.shape[-3:])
    return np.asarray(textured.clip(0, 255) if leaf.dtype == np.uint8 else textured, leaf.dtype)


def _holds_signal(leaf: Array) -> bool:
    """Return whether an input may be pixels, audio samples or features, and not token IDs or a mask."""
    return leaf.dtype == np.uint8 or np.issubdtype(leaf.dtype, np.floating)
