"""Rewrites the linear layers of an OpenVINO model so that they run at the speed of its best kernel.

In fp32 on x86, OpenVINO multiplies a plain linear layer with MLAS. Two things slow a transformer down:

- A layer into which OpenVINO has fused an activation or a scale runs in oneDNN instead, which is up to a third slower
  once the input has a few hundred rows.
- MLAS reads up to 12 rows of the input at once. If the rows are a multiple of 4 kB apart, as in an MLP of width 3,072,
  they all fall into one set of the L1 cache, which holds only 8 of them.

Both rewrites leave every product as it is, so they do not amplify rounding errors.
"""

from collections.abc import Iterator

import numpy as np
import openvino.opset8 as opset
from openvino import Model, Node, Type
from openvino.op import Constant

ALIASING_CHANNELS = 1024  # float32 values in 4 kB, after which the sets of an L1 cache repeat
PADDING_CHANNELS = 16  # one cache line
MIN_ROWS = 32  # with fewer, as in autoregressive decoding, the time goes into reading the weights
MIN_CHANNELS = 384  # a narrower layer gains less than a separate pass over its output costs


def rewrite_linear_layers(model: Model) -> None:
    """Rewrite the large linear layers in place. The model must have its constants folded."""
    padded_weights: dict[Node, Node] = {}  # a model may use the same weights many times
    for layer in _find_linear_layers(model):
        _prevent_fusion(layer)
        weights = layer.input_value(1).get_node()
        channels_out, channels_in = weights.shape
        # Padding copies the weights, so it is limited to the second layer of an MLP: a third of a transformer.
        if channels_in % ALIASING_CHANNELS == 0 and channels_in > channels_out:
            if weights not in padded_weights:
                padded = np.pad(weights.data, [(0, 0), (0, PADDING_CHANNELS)])
                padded_weights[weights] = Constant(padded, shared_memory=True)
            _pad_input(layer)
            layer.input(1).replace_source_output(padded_weights[weights].output(0))


def _find_linear_layers(model: Model) -> Iterator[Node]:
    """Yield the large products of tokens (B, tokens, channels in) and constant weights (channels out, channels in)."""
    for node in model.get_ordered_ops():
        if node.get_type_name() != "MatMul" or node.get_output_element_type(0) != Type.f32:
            continue
        if node.get_attributes() != {"transpose_a": False, "transpose_b": True}:
            continue
        x, weights = node.input_values()
        if x.get_partial_shape().is_dynamic or weights.get_node().get_type_name() != "Constant":
            continue
        if len(x.shape) != 3 or len(weights.shape) != 2:
            continue
        batch_size, num_tokens, _ = x.shape
        if batch_size * num_tokens >= MIN_ROWS and min(weights.shape) >= MIN_CHANNELS:
            yield node


def _prevent_fusion(layer: Node) -> None:
    """Pass a layer's output y through `maximum(y, y)`. OpenVINO fuses nothing into a layer whose output is read twice.

    The maximum costs little, because OpenVINO merges it with the elementwise operations that follow.
    """
    output = layer.output(0)
    consumers = [target.get_node() for target in output.get_target_inputs()]
    if len(consumers) == 1 and _adds_constant(consumers[0]):  # the bias, which MLAS adds itself
        output = consumers[0].output(0)
    targets = output.get_target_inputs()
    same_values = opset.maximum(output, output).output(0)
    for target in targets:
        if target.get_node().get_type_name() != "Result":
            target.replace_source_output(same_values)


def _adds_constant(node: Node) -> bool:
    return node.get_type_name() == "Add" and node.input_value(1).get_node().get_type_name() == "Constant"


def _pad_input(layer: Node) -> None:
    padded = opset.pad(layer.input_value(0), np.array([0, 0, 0]), np.array([0, 0, PADDING_CHANNELS]), "constant")
    layer.input(0).replace_source_output(padded.output(0))
