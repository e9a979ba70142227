"""`ModelSignature`: what a user's model computes for fixed inputs. It is saved with the outputs.

The digests of code and weights miss whatever a model reads from elsewhere, such as a config file. Such a change
still shows in the model's results.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np

from ..storage.atomic_write import short_hash

# The tolerances are relative to the largest output value. They are loose because a model may use half precision
# internally, even though its test inputs are fp32.
SAME_HARDWARE_TOLERANCE = 1e-3
OTHER_HARDWARE_TOLERANCE = 2e-2
PART_HASH_LENGTH = 4  # short, because every sidecar file stores the hashes, and they are used only in an error message


@dataclass(frozen=True)
class ModelSignature:
    """A model's results for fixed test inputs. All fields except `part_names` are saved as JSON keys.

    Attributes:
        shapes: The shapes of the test input and of the features.
        samples: A few numbers that summarize the model's results. Empty if the model or its transform is random.
        hardware: The kind of CPU or GPU that computed the samples.
        has_integers: Whether an output has integers, such as token IDs, which rounding may change by any amount.
        constants: A digest of the tensors inside TorchScript graphs, which no state dict has.
        part_hashes: One short hash for each tensor and attribute of the model, concatenated. They let an error message
            name what has changed.
        part_names: The names of those tensors and attributes. They are not saved.
    """

    shapes: list[list[int]]
    samples: list[list[float]]
    hardware: str
    has_integers: bool = False
    constants: str = ""
    part_hashes: str = ""
    part_names: tuple[str, ...] = field(default=(), compare=False, repr=False)

    @property
    def cache_key(self) -> str:
        """The key under which the model is cached after conversion to another runtime.

        Even a rounding difference changes the key. That is safe, because it only causes another conversion.
        """
        return short_hash(json.dumps([self.shapes, self.samples, self.constants]), 16)

    def agrees_with(self, other: ModelSignature) -> bool:
        """Return whether two models computed the same results for the test inputs, up to rounding."""
        if self.shapes != other.shapes or self.constants != other.constants:
            return False
        if np.shape(self.samples) != np.shape(other.samples):
            return False
        is_same_hardware = self.hardware == other.hardware
        if not self.samples or (self.has_integers and not is_same_hardware):
            return True
        tolerance = SAME_HARDWARE_TOLERANCE if is_same_hardware else OTHER_HARDWARE_TOLERANCE
        differences = np.abs(np.subtract(self.samples, other.samples)).max(axis=1)
        return bool((differences <= tolerance * np.abs(other.samples).max(axis=1)).all())

    def as_json(self) -> dict[str, Any]:
        return {name: value for name, value in vars(self).items() if name != "part_names"}


def hash_parts(digests: Mapping[str, str]) -> str:
    """Return one short hash for each part of a model, such as a tensor or an attribute, concatenated into a string."""
    return "".join(short_hash(name + digest, PART_HASH_LENGTH) for name, digest in digests.items())


def list_changed_parts(names: Sequence[str], hashes: str, stored_hashes: str) -> list[str]:
    """Return the names of the model's parts that are new or changed since `stored_hashes` was saved."""
    known = set(_split_hashes(stored_hashes))
    if not known:
        return []
    return [name for name, part_hash in zip(names, _split_hashes(hashes), strict=False) if part_hash not in known]


def _split_hashes(text: str) -> list[str]:
    return [text[start : start + PART_HASH_LENGTH] for start in range(0, len(text), PART_HASH_LENGTH)]
