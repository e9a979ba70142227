"""`PackedOutputs`: lets a model return a dictionary or integers, although runtimes carry one tensor of floats."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import torch
from torch import Tensor, nn

from ...errors import SettingsError

MAX_EXACT_INTEGER = 2**53  # in float64


class PackedOutputs(nn.Module):
    """Flattens and concatenates the tensors of a dictionary. With integers, the features are float64.

    Attributes:
        layout: After a pass, `parts` has the shape of each entry for one input, and `integers` the dtype of each entry
            that has integers. A single tensor has no parts, and the key "".
    """

    def __init__(self, model: nn.Module, name: str) -> None:
        super().__init__()
        self.model = model
        self.layout: dict[str, Any] = {}
        self._name = name

    @property
    def keeps_float64(self) -> bool:
        return bool(self.layout["integers"])

    def forward(self, batch: Any) -> tuple[Tensor, Tensor | None]:
        features, logits = self.model(batch)
        tensors = self._select_tensors(features)
        if any(tensor.is_complex() for tensor in tensors.values()):
            raise SettingsError(f"{self._name} returns complex numbers", hints=["apply abs or torch.view_as_real"])
        integers = {key: str(one.dtype).removeprefix("torch.") for key, one in tensors.items() if _is_integer(one)}
        if integers:
            tensors = {key: tensor.cpu().double() for key, tensor in tensors.items()}  # MPS has no float64
        if any((tensors[key].abs() >= MAX_EXACT_INTEGER).any() for key in integers):
            raise SettingsError(f"{self._name} returns integers of more than 53 bits", hints=["split them in two"])
        is_single = isinstance(features, Tensor)
        if not self.layout:
            parts = {} if is_single else {key: list(tensor.shape[1:]) for key, tensor in tensors.items()}
            self.layout.update(parts=parts, integers=integers)
        if is_single:
            return tensors[""], logits
        return torch.cat([tensors[key].reshape(len(tensors[key]), -1) for key in self.layout["parts"]], dim=1), logits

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
