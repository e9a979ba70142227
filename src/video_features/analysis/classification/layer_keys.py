"""The keys that select one layer of an output that has several: `layer8` after `extract --layers 4,8,12`."""

from dataclasses import replace
from typing import NamedTuple

import numpy as np

from ...outputs.readers.base import SavedOutput
from ...results import Features
from ...results.vectors import Vectors


class SavedLayer(NamedTuple):
    array_key: str
    axis: int
    position: int


def list_layers(output: SavedOutput) -> dict[str, SavedLayer]:
    """Return the array, axis and index of each saved layer of an output, by a key such as `layer8`.

    If the output has several arrays, each key starts with the array's name: `rgb_layer8`.
    """
    settings = output.metadata.provenance.settings
    shapes = output.metadata.shapes
    requested = settings.get("layers")
    if requested != "all" and not isinstance(requested, list):  # the arrays have no axis for layers
        return {}
    layer_axis = 1 if settings.get("crops", 1) == 1 else 2  # (N, layers, …, D) or (N, crops, layers, …, D)
    layers = {}
    for array_key, shape in shapes.items():
        if len(shape) < layer_axis + 2:  # a plug-in's own setting named `layers` adds no axis
            continue
        numbers = requested if isinstance(requested, list) else range(1, shape[layer_axis] + 1)
        prefix = f"{array_key}_" if len(shapes) > 1 else ""
        for position, number in enumerate(numbers):
            layers[f"{prefix}layer{number}"] = SavedLayer(array_key, layer_axis, position)
    return layers


def get_array_key(output: SavedOutput, key: str) -> str:
    """Return `key` if it names an array, or else the key of the array that contains this layer."""
    return key if key in output.metadata.shapes else list_layers(output)[key].array_key


def select_array(output: SavedOutput, features: Features, key: str) -> Features:
    """Return an output's `features` with only the array or the layer that `key` names."""
    if key in output.metadata.shapes:
        return replace(features, values={key: features.values[key]})
    array_key, axis, position = list_layers(output)[key]
    return replace(features, values={array_key: np.moveaxis(features.values[array_key], axis, 0)[position]})


def read_vectors(output: SavedOutput, features: Features, key: str) -> Vectors:
    """Return an array or a layer of an output's loaded `features` as (N, D)."""
    if key not in output.metadata.shapes:
        features = select_array(output, features, key)
    return np.concatenate([*output.iter_vectors(get_array_key(output, key), features)])
