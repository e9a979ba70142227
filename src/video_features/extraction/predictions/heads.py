"""PyTorch modules that give a model the output that `Stream` expects: (features, logits or None)."""

import re
from typing import Any

import torch
from torch import Tensor, nn


class WithHead(nn.Module):
    """A backbone with an optional classification head.

    Attributes:
        trunk: Maps a batch to features (B, D).
        head: Maps features to logits (B, classes). None for a model without classes.
        head_name: The head's name in the original model, so that the setting `modules` can refer to it.
    """

    def __init__(self, trunk: nn.Module, head: nn.Module | None, *, head_name: str = "") -> None:
        super().__init__()
        self.trunk = trunk
        self.head = head
        self.head_name = head_name

    def get_wrapped_modules(self) -> dict[str, nn.Module]:
        """Return the trunk and the head, keyed by their names in the original model. The trunk's name is ""."""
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
        """Run the trunk on a float64 batch. If the weights are float32, first try the batch as float32."""
        dtypes = {tensor.dtype for tensor in self.state_dict().values()}
        if torch.float32 in dtypes and torch.float64 not in dtypes:
            try:
                return self.trunk(batch.float())
            # The trunk may need float64 after all, because of a constant that is not in its state dict.
            except RuntimeError as error:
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
