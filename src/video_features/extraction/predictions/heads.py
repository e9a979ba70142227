"""PyTorch modules that give a model the output that `Stream` expects: (features, logits or None)."""

from __future__ import annotations

import re
from typing import Any

import torch
from torch import Tensor, nn


class WithHead(nn.Module):
    """A backbone with an optional classification head.

    Attributes:
        trunk: Maps a batch to features (B, D).
        head: Maps features to logits (B, classes). None for a model without classes.
        head_name: If the head was cut out of the trunk, its name there, for the setting `modules`.
    """

    def __init__(self, trunk: nn.Module, head: nn.Module | None, *, head_name: str = "") -> None:
        super().__init__()
        self.trunk = trunk
        self.head = head
        self.head_name = head_name

    def get_wrapped_modules(self) -> dict[str, nn.Module]:
        """Return the parts of the original model by their names in it, where "" is the model itself."""
        if self.head is not None and self.head_name:
            return {"": self.trunk, self.head_name: self.head}
        return {"": self.trunk}

    def forward(self, batch: Tensor) -> tuple[Tensor, Tensor | None]:
        if isinstance(batch, Tensor) and batch.dtype == torch.float64:  # as from `frame / 255` in NumPy
            features = self._run_on_float64(batch)
        else:
            features = self.trunk(batch)
        return features, None if self.head is None else self.head(features)

    def _run_on_float64(self, batch: Tensor) -> Any:
        """Give float32 to a trunk with float32 weights, unless the trunk rejects that dtype."""
        dtypes = {tensor.dtype for tensor in self.state_dict().values()}
        if torch.float32 in dtypes and torch.float64 not in dtypes:
            try:
                return self.trunk(batch.float())
            except RuntimeError as error:  # a float64 constant need not be in the state dict
                if not re.search("double|float64|dtype", str(error), re.IGNORECASE):
                    raise
        return self.trunk(batch)


class TwoPassClassifier(nn.Module):
    """Computes features (B, …) and logits (B, classes) separately, if the logits do not follow from the features."""

    def __init__(self, features: nn.Module, full: nn.Module) -> None:
        super().__init__()
        self.features, self.full = features, full

    def forward(self, batch: Tensor) -> tuple[Tensor, Tensor]:
        return self.features(batch), self.full(batch)


class PointwiseHead(nn.Module):
    """Applies a head of 1×1×1 convolutions to pooled features: (B, D) → (B, classes)."""

    def __init__(self, convolutions: nn.Module) -> None:
        super().__init__()
        self.convolutions = convolutions

    def forward(self, features: Tensor) -> Tensor:
        logits: Tensor = self.convolutions(features[:, :, None, None, None])
        return logits.flatten(1)
