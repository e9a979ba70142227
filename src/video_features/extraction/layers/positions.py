"""Follows each position of the input through the operators of a forward pass, to find where a token lies.

A tensor's shape does not show which axes are positions and which are channels. Every value therefore gets an integer
label for its position, and each operator is applied to the labels too:

    convolution               numbers its grid      0 1 2
                                                    3 4 5
    transpose, flatten, cat   move the labels       cls 0 3 1 4 2 5
    attention, MLP, residual  keep them             cls 0 3 1 4 2 5    a class token, then 2 × 3 patches by columns

The channel axis is the axis along which the label stays the same. Labels stay exact in deep layers and need no real
weights, which would not be true of perturbing the input and watching the output. Labels are attached to a tensor's
storage, so views share them.

A model that mirrors or transposes its input before the first convolution gets a mirrored or transposed grid. Strided
convolutions on local windows of a frame, or along each patch's time axis, lose the positions. Audio models are traced
at one length.
"""

import logging
import math
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any
from weakref import WeakKeyDictionary

import numpy as np
import torch
from torch import Tensor, nn
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_map_only

from ...runtimes.base import Array, iter_leaves
from .selection import TokenLayout
from .token_pooling import FunctionInterceptor, list_tensors

log = logging.getLogger(__name__)

# Special labels. They are larger than any position, so that positions win when a reduction keeps the lowest label.
CLASS_TOKEN = 2**30
LOST = CLASS_TOKEN + 1  # the result of an operator that is not understood
NOWHERE = CLASS_TOKEN + 2  # for values without a position, such as padding and register tokens
CLASS_TOKEN_NAME = re.compile(r"(cls|class)_?(tok|emb)|\bcls$")  # matches the parameter name of a class token
MAX_INPUT_CHANNELS = 4

# ATen operators, grouped by their effect on positions. Other operators give the label LOST, unless they are pointwise.
GRID_OPERATORS = re.compile(r"convolution|conv\dd|pool\dd|upsample|pixel_(un)?shuffle|grid_sampler|col2im")
KEEPING_OPERATORS = re.compile(
    r"(batch|layer|group|rms)_norm|softmax|scaled_dot_product|dropout|channel_shuffle|quantize|elu(_|$)|sigmoid"
    r"|multi_head_attention|transformer_encoder_layer|(lstm|gru)_cell|shrink|^(complex|polar)$"
    r"|^(hardswish|hardtanh|silu|mish|softplus|threshold|clone|_to_copy|(masked_)?fill|zero|cumsum|tril|triu|abs)$"
)
COPYING_OPERATORS = ("cat", "stack", "copy", "constant_pad_nd", "im2col")
MOVING_OPERATORS = ("flip", "roll", "rot90", "repeat", "index", "_unsafe_index", "index_select", "gather")
MATRIX_PRODUCTS = ("mm", "bmm", "addmm", "baddbmm")
REDUCTIONS = ("mean", "sum", "amax", "amin", "max", "min", "std", "var", "logsumexp")
RECURRENT_FUNCTIONS = ("lstm", "gru", "rnn_tanh", "rnn_relu")


@dataclass
class _StorageLabels:
    """The labels of the values in one storage."""

    labels: Tensor
    element_size: int
    age: int  # how many operators had run when the storage was first labeled


@dataclass(frozen=True)
class _Grid:
    """The range of labels for a grid of shape (N, *space), beginning at `start`. N counts frames or views."""

    start: int
    shape: tuple[int, ...]

    @property
    def stop(self) -> int:
        return self.start + math.prod(self.shape)

    def make_labels(self) -> Tensor:
        return torch.arange(self.start, self.stop, dtype=torch.int32, device="cpu").view(self.shape)


class PositionTracker(TorchDispatchMode):
    """Labels the tensors of one forward pass on a batch of one input. The model may be on the meta device."""

    def __init__(self, model: nn.Module, batch: Any) -> None:
        """Give each position of the input `batch` an integer label, and mark the model's class tokens."""
        super().__init__()  # type: ignore[no-untyped-call]
        self._storages: WeakKeyDictionary[Any, _StorageLabels] = WeakKeyDictionary()
        self._grids: list[_Grid] = []  # consecutive ranges of labels, for the inputs and then for layers' outputs
        self._num_operators = 0
        self._latest_width = 0  # the channels of the latest convolution or matrix product
        self._is_paused = False
        for tensor in iter_leaves(batch):
            # In an image or a clip (1, C, …), all channels of a pixel share a label. Otherwise each value has its own.
            if tensor.dim() >= 4 and tensor.shape[1] <= MAX_INPUT_CHANNELS:
                self._set_labels(tensor, self._add_grid((1, *tensor.shape[2:])).make_labels().unsqueeze(1))
            else:
                self._set_labels(tensor, self._add_grid(tensor.shape).make_labels())
        self._first_layer_label = self._grids[-1].stop  # all lower labels belong to the inputs
        for name, parameter in model.named_parameters():
            if CLASS_TOKEN_NAME.search(name):
                self._set_labels(parameter, _fill((), CLASS_TOKEN))

    @contextmanager
    def tracking(self) -> Iterator[None]:
        # In inference mode, composite operators such as `matmul` would not be decomposed.
        with torch.inference_mode(False), torch.no_grad(), FunctionInterceptor(self._intercept), self:
            yield

    @contextmanager
    def paused(self) -> Iterator[None]:
        was_paused, self._is_paused = self._is_paused, True
        try:
            yield
        finally:
            self._is_paused = was_paused

    def is_tracked(self, tensor: Tensor) -> bool:
        stored = self._storages.get(tensor.untyped_storage()) if tensor.layout == torch.strided else None
        return stored is not None and stored.element_size == tensor.dtype.to_real().itemsize

    def get_labels(self, tensor: Tensor) -> Tensor:
        if not self.is_tracked(tensor):
            return _fill((), NOWHERE).expand(tensor.shape)
        labels = self._storages[tensor.untyped_storage()].labels
        if tensor.is_complex():  # the real and the imaginary part each have a label
            labels = labels[::2].contiguous()
        return labels.as_strided(tensor.shape, tensor.stride(), tensor.storage_offset())

    def find_layout(self, tensor: Tensor, batch_axis: int = 0) -> TokenLayout:
        """Return the `TokenLayout` of a tensor from this pass: its channel axis, patch grid and class tokens.

        Each value has an integer label for its position. All channels of a token share a label.
        """
        with self.paused():
            labels = self.get_labels(tensor).numpy()
        # The batch has one input, so a longer batch axis means that frames or views were folded into that axis.
        fold = labels.shape[batch_axis]
        axes = [axis for axis in range(labels.ndim) if axis != batch_axis or fold > 1]
        found_axis = self._find_channel_axis(labels, batch_axis)
        channel_axis = axes[-1] if found_axis is None else found_axis
        # The layout that keeps the tensor's own axes and order.
        plain_layout = TokenLayout(
            grid=[labels.shape[axis] for axis in axes if axis != channel_axis],
            width=labels.shape[channel_axis],
            batch_axis=batch_axis,
            fold=fold,
            channel_axis=channel_axis,
        )
        if found_axis is None:
            return replace(plain_layout, unknown="channels")
        token_labels = labels.min(channel_axis).ravel()
        return plain_layout if len(token_labels) == 1 else self._arrange_tokens(token_labels, plain_layout)

    def _find_channel_axis(self, labels: Array, batch_axis: int) -> int | None:
        """Return the axis along which the labels stay the same, or None if there is no single such axis."""
        axes = [axis for axis in range(labels.ndim) if axis != batch_axis]
        if len(axes) == 1:
            return axes[0]
        constant_axes = [axis for axis in axes if _is_mostly_constant(labels, axis)]
        if not constant_axes:
            return next((axis for axis in axes if labels.shape[axis] == 1), None)
        # Labels are constant along several axes if positions were lost. Pick the axis with the last layer's width.
        if len(constant_axes) > 1:
            constant_axes = [axis for axis in constant_axes if labels.shape[axis] == self._latest_width]
        return constant_axes[0] if len(constant_axes) == 1 else None

    def _arrange_tokens(self, tokens: Array, unchanged: TokenLayout) -> TokenLayout:
        """Return a layout that arranges the patch tokens in their grid.

        Unless each grid cell has exactly one token, the layout marks the positions as unknown.

        Args:
            tokens: The label of each token, (n,): its position in the patch grid, CLASS_TOKEN or NOWHERE.
            unchanged: The layout that keeps the tensor's own axes and order.
        """
        class_tokens = np.flatnonzero(tokens == CLASS_TOKEN).tolist()
        other_tokens = np.flatnonzero(tokens == NOWHERE).tolist()  # such as register tokens
        num_extra_tokens = len(class_tokens) + len(other_tokens)
        num_patches = len(tokens) - num_extra_tokens
        order = np.argsort(tokens)[:num_patches]  # patches have the lowest labels
        positions = np.unique(tokens[order])
        axis_sizes = [len(np.unique(values)) for values in self._to_coordinates(positions)]
        fills_grid_once = bool(axis_sizes) and num_patches == len(positions) == math.prod(axis_sizes)
        if not fills_grid_once:
            return replace(unchanged, class_tokens=class_tokens, unknown="positions")
        grid = _drop_pooled_axes(axis_sizes, self._find_grid(positions[0]).shape)
        # In the usual order, the extra tokens come first, and the patches follow row by row.
        is_in_order = np.array_equal(order, np.arange(num_extra_tokens, len(tokens)))
        if num_extra_tokens == 0 and is_in_order and count_long_axes(unchanged.grid) >= count_long_axes(grid):
            return unchanged  # the tensor is already arranged as a grid
        layout = replace(unchanged, grid=grid, class_tokens=class_tokens, other_tokens=other_tokens)
        if is_in_order:
            return replace(layout, start=num_extra_tokens)
        return replace(layout, order=order.tolist())

    def _list_positions(self, labels: Tensor) -> Array:
        """Return the distinct labels that are positions, in ascending order."""
        stop = self._grids[-1].stop
        counts = torch.bincount(labels.clamp(max=stop).flatten())
        return np.flatnonzero(counts[:stop].numpy())

    def _to_coordinates(self, positions: Array) -> Sequence[Array]:
        """Convert sorted position labels to one array of coordinates per axis, or () if they are not in one grid."""
        if len(positions) == 0 or positions[-1] == LOST:
            return ()
        grid = self._find_grid(positions[0])
        return np.unravel_index(positions - grid.start, grid.shape) if positions[-1] < grid.stop else ()

    def _find_grid(self, position: int) -> _Grid:
        return next(grid for grid in self._grids if position < grid.stop)

    def _add_grid(self, shape: Sequence[int]) -> _Grid:
        self._grids.append(_Grid(self._grids[-1].stop if self._grids else 0, tuple(shape)))
        return self._grids[-1]

    def _set_labels(self, tensor: Tensor, labels: Tensor) -> None:
        if tensor.is_complex():
            tensor, labels = torch.view_as_real(tensor.resolve_conj()), labels.unsqueeze(-1)
        if not self.is_tracked(tensor):
            storage, element_size = tensor.untyped_storage(), tensor.element_size()
            empty = _fill((storage.nbytes() // element_size,), NOWHERE)
            self._storages[storage] = _StorageLabels(empty, element_size, self._num_operators)
        target = self.get_labels(tensor)
        may_overlap = target.untyped_storage() is labels.untyped_storage()
        target.copy_(labels.clone() if may_overlap else labels)

    def on_write(self, result: Tensor, operands: Sequence[Tensor]) -> None:
        """Called when an operator has computed a tensor from tracked operands."""

    def on_function(self, name: str, arguments: Sequence[Tensor], result: Any) -> None:
        """Called when a function of PyTorch has returned to the model's code."""

    def _intercept(self, name: str, arguments: Sequence[Tensor], call: Callable[[], Any]) -> Any:
        """Run a PyTorch function through `call`, and return its result.

        Every value has an integer label for its position, which is normally tracked per ATen operator. Attention,
        recurrent layers and the STFT decompose into different operators on each device, so their outputs are labeled
        here instead.
        """
        if self._is_paused:  # tracking is off
            return call()
        if name == "scaled_dot_product_attention" or name in RECURRENT_FUNCTIONS:
            with self.paused():
                result = call()
                self._label_sequence_outputs(name, arguments, list_tensors(result))
        else:
            result = call()
        with self.paused():
            if name == "stft":  # like a convolution, it returns (N, frequencies, frames)
                spectrum = result if result.is_complex() else torch.view_as_complex(result)
                spectrum = spectrum.view(-1, *spectrum.shape[-2:])
                # Give each frame a new label, which all of its frequencies share.
                self._set_labels(spectrum, self._number_grid(spectrum[:, 0].shape).unsqueeze(1))
            self.on_function(name, arguments, result)
        return result

    def _label_sequence_outputs(self, name: str, arguments: Sequence[Tensor], outputs: Sequence[Tensor]) -> None:
        """Give the outputs of attention or of a recurrent layer the positions of the tokens in its first argument."""
        labels = self.get_labels(arguments[0]).amin(-1)
        sequence = outputs[0]
        if name in RECURRENT_FUNCTIONS:
            labels = self._label_grid(labels, labels.shape)
            self._latest_width = sequence.shape[-1]
        for output in outputs:  # the sequence, then any final hidden states
            self._set_labels(output, labels.unsqueeze(-1) if output is sequence else labels.min())
            self.on_write(output, list(filter(self.is_tracked, arguments)))

    def __torch_dispatch__(self, operator: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        result = operator(*args, **(kwargs or {}))
        if not self._is_paused:
            with self.paused():
                self._follow(operator, args, list_tensors(result))
        return result

    def _follow(self, operator: Any, args: Any, outputs: Sequence[Tensor]) -> None:
        """Label the outputs of an ATen operator, if it has computed new values from tracked tensors.

        A label is an integer that identifies the position, such as a patch, that a tensor's value belongs to. Views
        share the labels of their storage, so they need no work.
        """
        operands = list(filter(self.is_tracked, list_tensors(args)))
        name = operator.overloadpacket.__name__.rstrip("_")
        is_view = operator.is_view or name == "_unsafe_view" or torch.Tag.inplace_view in operator.tags
        takes_no_values = name.startswith("new_") or name.endswith("_like")  # such as new_zeros and ones_like
        if not operands or is_view or takes_no_values:
            return
        self._num_operators += 1
        for output in outputs:
            if output.layout != torch.strided:  # sparse tensors are not tracked
                continue
            try:
                self._set_labels(output, self._compute_labels(name, operator, args, operands, output))
            except (RuntimeError, TypeError, IndexError) as error:
                log.debug("Positions are lost in %s: %s", operator, error)
                self._set_labels(output, _fill((), LOST))
            self.on_write(output, operands)

    def _compute_labels(self, name: str, operator: Any, args: Any, operands: list[Tensor], output: Tensor) -> Any:
        """Return the labels of an operator's output, in a shape that broadcasts to it.

        A label is an integer that identifies the position, such as a patch, that a tensor's value belongs to. Values
        that are combined keep their lowest label (`amin`). An unknown operator gives the label LOST. `operands` are the
        tensors in `args` that have labels.
        """
        if GRID_OPERATORS.search(name):  # convolution, pooling or upsampling: (N, C, *space)
            self._latest_width = output.shape[1]
            input_labels = self.get_labels(args[0]).amin(1)  # without the channel axis
            return self._label_grid(input_labels, (len(output), *output.shape[2:])).unsqueeze(1)
        if name in MATRIX_PRODUCTS or name == "linear":  # MPS does not decompose `linear`
            self._latest_width = output.shape[-1]
            left, right = (args[0], args[1].t()) if name == "linear" else args[-2:]
            return self._label_matrix_product(left, right)
        if name in REDUCTIONS and len(args) > 1:  # args[1] has the reduced axes
            return self.get_labels(args[0]).amin(dim=args[1]).reshape(output.shape)
        if name.startswith("_fft"):
            return self.get_labels(args[0]).amin(dim=args[1], keepdim=True)
        if name in COPYING_OPERATORS or name in MOVING_OPERATORS:
            return self._move_labels(name, operator, args)
        # Pointwise operators, normalization, softmax and the like leave each value at its position.
        if torch.Tag.pointwise in operator.tags or KEEPING_OPERATORS.search(name):
            # Prefer the operands that are not broadcast.
            same_shape = [tensor for tensor in operands if tensor.shape == output.shape and not _is_expanded(tensor)]
            if same_shape or torch.Tag.pointwise in operator.tags or name in ("clone", "_to_copy"):
                return self._merge_labels(same_shape or operands)
        return _fill((), LOST)

    def _label_matrix_product(self, left: Tensor, right: Tensor) -> Tensor:
        """Label a matrix product like the rows of `left` if their labels vary, or else like the columns of `right`."""
        rows = self.get_labels(left).amin(-1, keepdim=True)
        columns = self.get_labels(right).amin(-2, keepdim=True)
        if _varies(rows, -2):
            return rows
        if _varies(columns, -1):
            return columns
        return torch.minimum(rows, columns)

    def _move_labels(self, name: str, operator: Any, args: Any) -> Any:
        """For an operator that only copies or moves values, apply the same operator to their labels.

        A label is an integer that identifies the position, such as a patch, that a tensor's value belongs to. Padding
        gets the label NOWHERE, and values that cannot be traced get LOST.
        """
        if name in ("cat", "stack"):
            return operator([self.get_labels(tensor) for tensor in args[0]], *args[1:])
        if name == "copy":  # copy_(destination, source)
            return self.get_labels(args[1])
        if name == "constant_pad_nd":
            return operator(self.get_labels(args[0]), args[1], NOWHERE)
        # im2col takes only floats, and pads with zeros. Shifting the labels makes that padding come out as NOWHERE.
        if name == "im2col":
            return operator(self.get_labels(args[0]).double() - NOWHERE, *args[1:]) + NOWHERE
        if any(map(self.is_tracked, list_tensors(args[1:]))):  # the indices depend on the input
            return _fill((), LOST)
        # Labels are on the CPU, so index tensors must be moved there too.
        return operator(self.get_labels(args[0]), *tree_map_only(Tensor, Tensor.cpu, args[1:]))

    def _label_grid(self, before: Tensor, shape: Sequence[int]) -> Tensor:
        """Return the position labels for the output of a convolution or similar layer.

        A label is an integer that identifies the position, such as a patch, that a tensor's value belongs to. `before`
        has the input's labels, and `shape` is the output's shape. Both are (N, *space), without channels.

        If the layer keeps the shape of an earlier layer's output, it keeps the labels too. Otherwise the output gets a
        new grid of labels. Positions are lost if the batch holds local windows of a frame, or several sequences.
        """
        follows_another_layer = before.min() >= self._first_layer_label  # lower labels are the model's input
        if follows_another_layer:
            num_patches = int((before < CLASS_TOKEN).sum())  # labels from CLASS_TOKEN up are not positions
            if before.shape == shape and num_patches and len(self._list_positions(before)) == num_patches:
                return before  # same shape, and each patch still has its own label
            first_labels = before.reshape(len(before), -1).amin(1)  # one per batch entry
            corners = self._to_coordinates(self._list_positions(first_labels))  # one array per axis: …, rows, columns
            # If the batch entries start at different rows or columns, they are local windows and not whole frames.
            if len(corners) > 2 and (np.ptp(corners[-2]) or np.ptp(corners[-1])):
                return _fill(shape, LOST)
        has_several_sequences = len(shape) == 2 and min(shape) > 1
        return _fill(shape, LOST) if has_several_sequences else self._number_grid(shape)

    def _number_grid(self, shape: Sequence[int]) -> Tensor:
        for grid in self._grids:  # parallel branches get the same labels
            if grid.shape == shape and grid.start >= self._first_layer_label:
                return grid.make_labels()
        return self._add_grid(shape).make_labels()

    def _merge_labels(self, operands: Sequence[Tensor]) -> Tensor:
        """Choose the labels for an elementwise result: use the operand with the most distinct positions.

        A label is an integer that identifies the position, such as a patch, that a tensor's value belongs to.
        In a tie, the oldest operand is used, because in a residual connection it is the main path.
        """
        by_age = sorted(operands, key=lambda tensor: self._storages[tensor.untyped_storage()].age)
        candidates = [self.get_labels(tensor) for tensor in by_age]
        oldest = candidates[0]
        if all(torch.equal(oldest, other) for other in candidates[1:]):
            return oldest
        position_counts = [len(self._list_positions(labels)) for labels in candidates]
        # Each operand is a single token. Keep the highest label, so that a class token stays a class token, and a
        # recurrent state takes the position of its latest input.
        if max(position_counts) <= 1:
            return max(candidates, key=lambda labels: int(labels.min()))
        return candidates[position_counts.index(max(position_counts))]


def count_long_axes(shape: Sequence[int]) -> int:
    return sum(size > 1 for size in shape)


def _is_mostly_constant(labels: Array, axis: int) -> bool:
    """Whether most adjacent labels along an axis are equal.

    A majority is enough, because some of a token's channels may come from other patches or frames.
    """
    return labels.shape[axis] > 1 and bool((np.diff(labels, axis=axis) == 0).mean() > 0.5)


def _drop_pooled_axes(sizes: Sequence[int], original_sizes: Sequence[int]) -> list[int]:
    """Return the sizes of a grid (N, *space), without an N of 1 and without the axes that were pooled to size 1."""
    kept = []
    for axis, size in enumerate(sizes):
        was_always_one = axis > 0 and original_sizes[axis] == 1
        if size > 1 or was_always_one:
            kept.append(size)
    return kept


def _fill(shape: Sequence[int], label: int) -> Tensor:
    return torch.full(shape, label, dtype=torch.int32, device="cpu")


def _varies(labels: Tensor, axis: int) -> bool:
    return bool((labels != labels.narrow(axis, 0, 1)).any())


def _is_expanded(tensor: Tensor) -> bool:
    return any(size > 1 and stride == 0 for size, stride in zip(tensor.shape, tensor.stride(), strict=True))
