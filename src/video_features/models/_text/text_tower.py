"""`TextTower`: the PyTorch side of a text encoder."""

from abc import ABC, abstractmethod

from torch import Tensor, nn

from ...extraction.predictions.zero_shot import Calibration
from .portable_tokenizer import PortableTokenizer, Tokens


class TextTower(nn.Module, ABC):
    """The text side of a model with a joint embedding space, and its tokenizer."""

    @abstractmethod
    def forward(self, tokens: list[Tensor]) -> tuple[Tensor, Tensor | None]:
        """Encode token IDs, and an attention mask if the model takes one, each int64 (B, n).

        Returns embeddings (B, D), and token features (B, n, width) or None if the model does not expose them.
        """

    @abstractmethod
    def tokenize(self, text: str) -> Tokens:
        """Apply the library's own tokenizer."""

    @abstractmethod
    def is_truncated(self, text: str) -> bool:
        """Return whether the text has more tokens than `tokenize` returns."""

    @abstractmethod
    def convert_tokenizer(self) -> PortableTokenizer:
        """Convert the tokenizer to run without PyTorch. Raises AttributeError or LookupError if it is unsupported."""

    @abstractmethod
    def get_calibration(self) -> Calibration:
        """Return the logit scale and bias that the model has learned."""

    def get_padding(self) -> tuple[int, int] | None:
        """If `tokenize` does not pad to a fixed length, return the ID of the padding token and the maximum length."""
        return None
