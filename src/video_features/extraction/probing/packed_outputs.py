"""`PackedOutputs`: packs a model's dictionary or integer outputs into the single float tensor that runtimes expect."""

from collections.abc import Mapping
from typing import Any

import torch
from torch import Tensor, nn

from ...errors import SettingsError
from .probe_result import PackedLayout

MAX_EXACT_INTEGER = 2**53  # float64 represents all integers up to this value exactly


class PackedOutputs(nn.Module):
    """Flattens and concatenates the tensors of a dictionary. With integers, the features are float64."""

    def __init__(self, model: nn.Module, name: str) -> None:
        super().__init__()
        self.model = model
        self.layout = PackedLayout()
        self._name = name

    @property
    def keeps_float64(self) -> bool:
        return bool(self.layout.integer_dtypes)

    def forward(self, batch: Any) -> tuple[Tensor, Tensor | None]:
        """Run the model, and return its features as one tensor, and its logits.

        A dictionary of tensors is flattened and concatenated to (B, total size). The first call records the shapes and
        integer dtypes in `layout`, so that the tensors can be restored later.
        """
        features, logits = self.model(batch)
        is_in_list = isinstance(features, list | tuple) and len(features) == 1  # as from timm's `features_only`
        if is_in_list:
            features = features[0]
        tensors = self._select_tensors(features)
        integer_dtypes = self._find_integer_dtypes(tensors)
        if integer_dtypes:
            tensors = self._to_float64(tensors)
        is_single = isinstance(features, Tensor)
        if not self.layout.is_filled:
            if not is_single:
                self.layout.part_shapes = {key: list(tensor.shape[1:]) for key, tensor in tensors.items()}
            self.layout.integer_dtypes = integer_dtypes
            self.layout.is_in_list = is_in_list
            self.layout.is_filled = True
        if is_single:
            return tensors[""], logits  # a single tensor has the empty key
        parts = [tensors[key] for key in self.layout.part_shapes]
        return torch.cat([part.reshape(len(part), -1) for part in parts], dim=1), logits

    def _find_integer_dtypes(self, tensors: Mapping[str, Tensor]) -> dict[str, str]:
        """Return the dtype of each integer tensor. Raises SettingsError for complex numbers."""
        dtypes = {}
        for key, tensor in tensors.items():
            if tensor.is_complex():
                raise SettingsError(f"{self._name} returns complex numbers", hints=["apply abs or torch.view_as_real"])
            if _is_integer(tensor):
                dtypes[key] = str(tensor.dtype).removeprefix("torch.")
        return dtypes

    def _to_float64(self, tensors: Mapping[str, Tensor]) -> dict[str, Tensor]:
        """Convert all tensors. Raises SettingsError if the conversion could round an integer."""
        converted = {}
        for key, tensor in tensors.items():
            converted[key] = tensor.cpu().double()  # MPS has no float64
            if _is_integer(tensor) and (converted[key].abs() >= MAX_EXACT_INTEGER).any():
                raise SettingsError(f"{self._name} returns integers of more than 53 bits", hints=["split them in two"])
        return converted

    def _select_tensors(self, features: object) -> dict[str, Tensor]:
        hint = "wrap it in a module whose `forward` returns the tensor to save, or a dictionary of tensors"
        if isinstance(features, Tensor):
            return {"": features}
        if not isinstance(features, Mapping):
            raise SettingsError(f"{self._name} returns {type(features).__name__}, and not a tensor", hints=[hint])
        tensors = {str(key): value for key, value in features.items() if value is not None}
        for key, value in tensors.items():
            if not isinstance(value, Tensor) or value.ndim == 0:
                raise SettingsError(f"the output {key} of {self._name} is not a tensor with a batch axis", hints=[hint])
        return tensors


def _is_integer(tensor: Tensor) -> bool:
    return not (tensor.is_floating_point() or tensor.dtype == torch.bool)
