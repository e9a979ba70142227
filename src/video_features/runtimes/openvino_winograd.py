"""Rewrites the convolutions of an OpenVINO model so that they need fewer multiplications.

Lavin, Gray: Fast Algorithms for Convolutional Neural Networks, 2016, https://arxiv.org/abs/1509.09308. The output is
computed in tiles of 4 pixels per axis. Along one axis, a kernel of size 3 then takes 6 products instead of 12:

    input     0 a b c d e f g h 0
    tiles     0 a b c d e           ─ transform ─  6 values × 6 transformed weights  ─ transform ─  A B C D
                      d e f g h 0                                                                   E F G H

Along two axes, a tile takes 36 products instead of 144. The products are needed for each pair of an input and an output
channel, but the transforms only once per channel, so wide layers gain most. The transforms amplify rounding errors to
as much as 1e-5 of the largest value in fp32. In bf16 the errors would be too large, so only fp32 models are rewritten.
"""

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cache, reduce
from typing import NamedTuple

import numpy as np
import openvino.opset8 as opset
from numpy.lib.stride_tricks import sliding_window_view
from openvino import Model, Node, Output, Type
from openvino.op import Constant

from .base import Array

TILE_SIZE = 4
# The Toom-Cook interpolation points for each kernel size. Reciprocal pairs keep the transforms well conditioned.
INTERPOLATION_POINTS = {
    3: (0, 2 / 3, -2 / 3, 3 / 2, -3 / 2),
    4: (1, -1, 1 / 2, -1 / 2, 2, -2),
    5: (0, 1, -1, 1 / 2, -1 / 2, 2, -2),
}
MAX_TILED_AXES = 2  # tiling a third axis would cost more in transforms than it saves
TRANSFORM_COST = 60  # moving and transforming one value takes as long as this many multiplications (AVX2)
MAX_RELATIVE_COST = 0.8  # rewrite only if the estimated cost falls to this fraction, as the estimate varies by CPU
# With fewer tiles, reading the transformed weights, which are up to four times as large, costs more than is saved.
MIN_TILES = 32
# A convolution of stride 2 is rewritten only if it has at most this many input channels, like a model's first layer.
MAX_STEM_CHANNELS = 4
CHUNK_BYTES = 16 * 2**20  # tiles are processed in chunks of about this size, to stay in the CPU's cache
MAX_CHUNKS = 128  # per model, because each chunk takes milliseconds to compile, in every run


class Transforms(NamedTuple):
    """Matrices for a flattened tile and kernel: their convolution is `output @ (input @ tile * (weight @ kernel))`."""

    input: Array
    weight: Array
    output: Array


@dataclass(frozen=True)
class Layer:
    """The geometry of a convolution of stride 1. Sizes have an entry for each spatial or temporal axis."""

    batch_size: int
    channels_in: int
    channels_out: int
    input_size: tuple[int, ...]
    output_size: tuple[int, ...]
    kernel_size: tuple[int, ...]
    padding: tuple[tuple[int, int], ...]

    @property
    def tiled_axes(self) -> list[int]:
        return [axis for axis, size in enumerate(self.kernel_size) if size > 1][-MAX_TILED_AXES:]

    @property
    def can_be_tiled(self) -> bool:
        for size, padding in zip(self.kernel_size, self.padding, strict=True):
            if size == 1 and any(padding):
                return False
        sizes = [self.kernel_size[axis] for axis in self.tiled_axes]
        return bool(sizes) and all(size in INTERPOLATION_POINTS for size in sizes)

    @property
    def has_direct_axis(self) -> bool:
        """Whether the first axis remains an ordinary convolution, as the time axis of a 3×3×3 kernel does."""
        return self.kernel_size[0] > 1 and 0 not in self.tiled_axes

    @property
    def transforms(self) -> Transforms:
        per_axis = [_compute_transforms(self.kernel_size[axis]) for axis in self.tiled_axes]
        return Transforms(*(reduce(np.kron, matrices) for matrices in zip(*per_axis, strict=True)))


def rewrite_convolutions(model: Model) -> None:
    """Rewrite the convolutions that Winograd speeds up, in place. The model must have its constants folded."""
    # Winograd needs stride 1, so first convert strided convolutions with few input channels, as in a model's stem.
    for node in _find_convolutions(model, stride=2):
        channels_in = node.get_input_shape(1)[1]  # input 1 is the weights: (channels out, channels in, *kernel)
        if channels_in > MAX_STEM_CHANNELS:
            continue
        replacement = _remove_stride(node)
        if _is_profitable(_describe_layer(replacement), [node]):
            node.output(0).replace(replacement.output(0))

    # Convolutions of one shape that read the same input, such as the gates of a GRU, share its transform.
    siblings: dict[tuple[Output, Layer], list[Node]] = defaultdict(list)
    for node in _find_convolutions(model, stride=1):
        siblings[node.input_value(0), _describe_layer(node)].append(node)
    profitable = [(layer, nodes) for (_, layer), nodes in siblings.items() if _is_profitable(layer, nodes)]

    transform_weights = cache(_transform_weights)  # a recurrent model uses the same weights many times
    for layer, nodes in profitable:
        weights = transform_weights(layer, tuple(node.input_value(1) for node in nodes))
        tiles = _convolve(layer, nodes[0].input_value(0), weights, max_chunks=math.ceil(MAX_CHUNKS / len(profitable)))
        for node, replacement in zip(nodes, _assemble_outputs(layer, tiles, len(nodes)), strict=True):
            node.output(0).replace(replacement.output(0))


def _find_convolutions(model: Model, *, stride: int) -> Iterator[Node]:
    """Yield the convolutions with this stride on all axes, a fixed shape, constant weights and no dilation."""
    for node in model.get_ordered_ops():
        if node.get_type_name() != "Convolution" or node.get_output_element_type(0) != Type.f32:
            continue
        if node.get_input_partial_shape(0).is_dynamic or node.input_value(1).get_node().get_type_name() != "Constant":
            continue
        attributes = node.get_attributes()
        if set(attributes["strides"]) == {stride} and set(attributes["dilations"]) == {1}:
            yield node


def _remove_stride(node: Node) -> Node:
    """Return an equivalent convolution of stride 1 for a convolution of stride 2.

    Each block of 2 pixels per axis is moved into the channels (space-to-depth). For example, I3D's 7×7×7 kernel on 3
    channels becomes a 4×4×4 kernel on 24 channels.
    """
    weights = node.input_value(1).get_node().get_data()
    channels_out, channels_in, *kernel_size = weights.shape
    rank = len(kernel_size)
    zeros, ones, twos = [0] * rank, [1] * rank, [2] * rank
    extra = [size % 2 for size in kernel_size]  # zeros that make the kernel even
    attributes = node.get_attributes()

    # Do the space-to-depth step as a convolution with one-hot weights, which also pads and outputs channels-last.
    selection = _constant(np.eye(channels_in * 2**rank).reshape(-1, channels_in, *twos))
    pads_end = np.add(attributes["pads_end"], extra).tolist()
    blocks = opset.convolution(node.input_value(0), selection, twos, attributes["pads_begin"], pads_end, ones)

    weights = np.pad(weights, [(0, 0), (0, 0), *((0, count) for count in extra)])
    # Split the kernel into even and odd positions along each axis, which gives one kernel per pixel of a block.
    phases = [weights]
    for axis in range(2, weights.ndim):
        even = np.arange(0, weights.shape[axis], 2)
        phases = [phase.take(indices, axis) for phase in phases for indices in (even, even + 1)]
    weights = np.stack(phases, axis=2)
    weights = weights.reshape(channels_out, -1, *weights.shape[3:])
    return opset.convolution(blocks, _constant(weights), ones, zeros, zeros, ones)


def _describe_layer(node: Node) -> Layer:
    channels_out, channels_in, *kernel_size = node.get_input_shape(1)
    batch_size, _, *input_size = node.get_input_shape(0)
    _, _, *output_size = node.get_output_shape(0)
    attributes = node.get_attributes()
    padding = tuple(zip(attributes["pads_begin"], attributes["pads_end"], strict=True))
    return Layer(
        batch_size, channels_in, channels_out, tuple(input_size), tuple(output_size), tuple(kernel_size), padding
    )


def _is_profitable(layer: Layer, nodes: Sequence[Node]) -> bool:
    """Return whether a Winograd convolution is clearly cheaper than the convolutions `nodes` that it would replace.

    Costs are counted in multiplications.
    """
    if not layer.can_be_tiled:
        return False
    num_pixels = layer.batch_size * math.prod(layer.output_size)
    direct_cost = num_pixels * sum(math.prod(node.get_input_shape(1)) for node in nodes)  # input 1 is the weights

    channels_out = len(nodes) * layer.channels_out
    num_weights = layer.channels_in * channels_out * math.prod(layer.kernel_size)
    num_tiles = math.prod(_index_output_tiles(layer).shape[:-1])
    values_per_tile, tiled_kernel_size = layer.transforms.weight.shape
    # Each value of a Winograd tile is multiplied by its weights, and transformed once per input and output channel.
    cost_per_value = num_weights / tiled_kernel_size + TRANSFORM_COST * (layer.channels_in + channels_out)
    tiled_cost: float = num_tiles * values_per_tile * cost_per_value
    return num_tiles >= MIN_TILES and tiled_cost <= MAX_RELATIVE_COST * direct_cost


def _compute_transforms(kernel_size: int) -> Transforms:
    """Compute the Winograd transform matrices for one axis with the Toom-Cook method.

    Toom-Cook multiplies two polynomials by evaluating both at fixed points, multiplying the values, and interpolating.
    Transposing these linear maps turns the polynomial product into the sliding dot product of a convolution layer.
    """
    points = INTERPOLATION_POINTS[kernel_size]

    def evaluate(num_coefficients: int) -> Array:
        at_infinity = np.eye(num_coefficients)[-1]
        return np.vstack([np.vander(points, num_coefficients, increasing=True), at_infinity])

    interpolate = np.linalg.inv(evaluate(TILE_SIZE + kernel_size - 1))
    return Transforms(input=interpolate.T, weight=evaluate(kernel_size), output=evaluate(TILE_SIZE).T)


def _transform_weights(layer: Layer, constants: Sequence[Output]) -> Node:
    """Return the weights of a grouped convolution: (values per tile, channels out, channels in, 1, direct kernel)."""
    weights = np.concatenate([constant.get_node().get_data() for constant in constants])
    matrix = layer.transforms.weight
    values_per_tile, tiled_kernel_size = matrix.shape
    transformed = matrix @ weights.reshape(-1, tiled_kernel_size).T  # in float64
    return _constant(transformed.reshape(values_per_tile, len(weights), layer.channels_in, 1, -1))


def _convolve(layer: Layer, x: Output, weights: Node, *, max_chunks: int) -> Node:
    """Build a Winograd convolution: gather the input's tiles, transform them, apply the weights, and transform back.

    Input (B, channels in, *size) → output tiles (tiles, pixels per tile, channels out).
    """
    values_per_tile, channels_out, channels_in, _, _ = weights.get_output_shape(0)
    input_transform, output_transform = _constant(layer.transforms.input), _constant(layer.transforms.output)
    pad_before, pad_after = layer.padding[0] if layer.has_direct_axis else (0, 0)  # along the untiled axis
    pixels = _reshape(_channels_last(x), -1, channels_in)
    all_indices = _index_input_tiles(layer)
    num_bytes = all_indices.size * (channels_in + channels_out) * Type.f32.size
    num_chunks = min(math.ceil(num_bytes / CHUNK_BYTES), max_chunks, len(all_indices))

    outputs = []
    for indices in np.array_split(all_indices, num_chunks):
        tiles = opset.gather(pixels, _constant(indices.reshape(-1, values_per_tile), np.int32), 0)
        tiles = opset.matmul(input_transform, tiles, False, False)
        # Multiply by the weights with a grouped convolution, in which each tile is a pixel and each position within a
        # tile is a group. If the kernel has an untiled axis, that axis is the image's width.
        image = _channels_first(_reshape(tiles, 1, -1, indices.shape[-2], values_per_tile * channels_in))
        image = opset.group_convolution(image, weights, [1, 1], [0, pad_before], [0, pad_after], [1, 1])
        tiles = _reshape(_channels_last(image), -1, values_per_tile, channels_out)
        outputs.append(opset.matmul(output_transform, tiles, False, False))
    return opset.concat(outputs, 0) if num_chunks > 1 else outputs[0]


def _assemble_outputs(layer: Layer, tiles: Node, num_siblings: int) -> Iterator[Node]:
    """Rearrange the output tiles into a tensor (B, channels out, *size) for each of the merged convolutions."""
    shape = (layer.batch_size, *layer.output_size)
    # Invert the mapping from tiles to pixels. Padding has the largest index, so it sorts last and is cut off.
    positions = np.argsort(_index_output_tiles(layer), axis=None)[: math.prod(shape)].reshape(shape)
    pixels = _reshape(tiles, -1, layer.channels_out)
    ones, zeros = [1] * len(layer.output_size), [0] * len(layer.output_size)
    identity = _constant(np.ones((layer.channels_out, 1, 1, *ones)))
    for sibling in range(num_siblings):
        output = _channels_first(opset.gather(pixels, _constant(positions * num_siblings + sibling, np.int32), 0))
        # This identity convolution makes OpenVINO stay channels-last, and fuse the following bias and activation.
        yield opset.group_convolution(output, identity, ones, zeros, zeros, ones)


def _index_input_tiles(layer: Layer) -> Array:
    return _index_tiles(layer, layer.input_size, layer.padding)


def _index_output_tiles(layer: Layer) -> Array:
    return _index_tiles(layer, layer.output_size, [(0, 0)] * len(layer.output_size))


def _index_tiles(layer: Layer, size: Sequence[int], padding: Sequence[tuple[int, int]]) -> Array:
    """Return the pixels of each tile, as indices into the flattened batch: (tiles, [direct axis,] pixels per tile).

    The direct axis, if any, is the first axis after the batch. It is convolved directly instead of in tiles.

    Padding has an index beyond the last pixel, for which OpenVINO's `Gather` returns zeros.
    """
    num_pixels = layer.batch_size * math.prod(size)
    indices: Array = np.arange(num_pixels, dtype=np.int32).reshape(layer.batch_size, *size)
    for axis in layer.tiled_axes:
        before, after = padding[axis]
        overlap = before + size[axis] + after - layer.output_size[axis]  # the pixels that adjacent tiles share
        starts = np.arange(0, layer.output_size[axis], TILE_SIZE)
        pad_widths = [(0, 0)] * indices.ndim
        pad_widths[1 + axis] = (before, after + TILE_SIZE)  # the last tile may reach beyond the end
        padded = np.pad(indices, pad_widths, constant_values=num_pixels)
        # This axis now counts tiles, and a new last axis holds the pixels within a tile.
        indices = sliding_window_view(padded, TILE_SIZE + overlap, 1 + axis).take(starts, 1 + axis)
    pixels_per_tile = math.prod(indices.shape[1 + len(size) :])
    if layer.has_direct_axis:
        return np.moveaxis(indices, 1, len(size)).reshape(-1, size[0], pixels_per_tile)
    return indices.reshape(-1, pixels_per_tile)


def _constant(values: Array, dtype: type = np.float32) -> Node:
    """Copy an array into a node. `opset.constant` would turn it into a Python list first, which takes seconds."""
    return Constant(np.ascontiguousarray(values, dtype))


def _reshape(x: Node, *shape: int) -> Node:
    return opset.reshape(x, np.array(shape), special_zero=False)


def _channels_last(x: Node | Output) -> Node:
    """Move the channels to the last axis. Next to a convolution this is free, as they are already last in memory."""
    batch, channels, *others = range(len(x.shape))
    return opset.transpose(x, np.array([batch, *others, channels]))


def _channels_first(x: Node) -> Node:
    batch, *others, channels = range(len(x.shape))
    return opset.transpose(x, np.array([batch, channels, *others]))
