"""`TextEncoder`: embeds texts on the CPU, with a model and a tokenizer that are converted once and cached."""

import importlib.util
import json
import logging
from collections.abc import Callable, Iterator, Sequence
from dataclasses import asdict
from functools import cached_property
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from ...errors import SettingsError, missing_extra_message, short_repr
from ...extraction.predictions.zero_shot import Calibration, ZeroShotHead, load_or_compute
from ...outputs.provenance import get_library_versions
from ...runtimes.base import Array, ModelSpec, Placement, building_models, import_torch
from ...runtimes.devices import CPU
from ...runtimes.fallbacks import ConversionError, report_fallback, unwrap_conversion
from ...runtimes.model_runner import ModelRunner, resolve_runtime
from ...storage.caches.disk_cache import code_digest
from ...weights.digests import get_file_digests
from ...weights.selection import LoadOptions
from .portable_tokenizer import PortableTokenizer, Tokens, describe_tokenizer

if TYPE_CHECKING:
    from .text_tower import TextTower

log = logging.getLogger(__name__)

# OpenVINO converts the model again for each input shape. To limit the number of shapes, texts are run one at a time.
# Unless the tokenizer pads to a fixed length, each text is padded to 80, 160, 320, … tokens.
MIN_PADDED_LENGTH = 80
TORCH_BATCH_SIZE = 64


class TextEncoder:
    """Maps texts to float32 (texts, D), and warns about texts that are too long.

    Args:
        name: The model name, for messages.
        load_tower: Loads the PyTorch text model. With OpenVINO, it is not called once the converted model and tokenizer
            are cached.
        files: The weights and the tokenizer files. With `variant`, they identify the encoder in the cache.
        variant: A part of the cache key, which distinguishes encoders that are built from the same files.
        runtime: The `runtime` setting.
        weights_key: The `weights_key` setting.
        weights_by_order: The `weights_by_order` setting.

    Attributes:
        name: How messages refer to the encoder.
        calibration: How the model turns similarities into logits.

    Raises:
        WeightsError: The weights do not match the model.
    """

    def __init__(
        self,
        name: str,
        load_tower: Callable[[], TextTower],
        *,
        files: Sequence[Path],
        variant: str,
        runtime: str,
        weights_key: str | None = None,
        weights_by_order: bool = False,
    ) -> None:
        self.name = f"the text encoder of {name}"
        self._load_tower = load_tower
        self._load_options = LoadOptions(weights_key, by_order=weights_by_order)
        self._placement = Placement(CPU, "auto" if runtime in ("auto", "openvino") else "torch")
        digests = [get_file_digests(file, with_git_blob=False, reread=False).sha256 for file in files]
        # The key for the disk cache, which lets later runs skip loading the PyTorch text model (the tower).
        self._key = json.dumps(
            ["text", digests, weights_key, weights_by_order, variant, code_digest(__name__), get_library_versions()]
        )
        calibration, self._padding = load_or_compute([self._key, "calibration and padding"], self._inspect_tower)
        self.calibration = Calibration(**calibration)

    def __call__(self, texts: Sequence[str]) -> Array:
        if warning := self.describe_truncation(texts):
            log.warning(warning)
        return self.embed(texts)

    def embed(self, texts: Sequence[str]) -> Array:
        """Embed texts without warning about truncation. The caller should report `describe_truncation`."""
        return np.concatenate([embeddings for _, embeddings, _ in self.run_batches(texts)])

    def tokens(self, texts: Sequence[str]) -> list[Array]:
        """Return the last hidden state of each text, float32 (tokens, width).

        The result includes the start and end tokens, but no padding tokens.
        """
        return self.embed_with_tokens(texts)[1]

    def embed_with_tokens(self, texts: Sequence[str]) -> tuple[list[Array], list[Array]]:
        """Return each text's embedding, and the result of `tokens`, from one pass of the model."""
        embeddings: list[Array] = []
        padded: list[Array] = []
        for _, batch, features in self.run_batches(texts):
            if features is None:
                raise SettingsError(f"{self.name} does not expose token features", hints=["use clip or siglip"])
            embeddings.extend(batch)
            padded.extend(features)
        tokens = [features[self._find_text_positions(text)] for text, features in zip(texts, padded, strict=True)]
        return embeddings, tokens

    def _find_text_positions(self, text: str) -> Array:
        """Return the positions of the tokens that are not padding."""
        ids, *masks = self._tokenizer.tokenize(text)
        if masks:
            return np.flatnonzero(masks[0])
        # There is no attention mask. An empty text ends in padding, which reveals the ID of the padding token. Strip
        # that token from the end of this text.
        (empty,) = self._tokenizer.tokenize("")
        pad_id = empty[-1]
        length = len(ids)
        while length > 0 and ids[length - 1] == pad_id:
            length -= 1
        if set(empty) == {pad_id}:  # SigLIP pads with its end-of-text token, whose first copy belongs to the text
            length += 1
        return np.arange(min(length, len(ids)))

    def describe_truncation(self, texts: Sequence[str]) -> str | None:
        """Return a warning if any of the texts has more tokens than the model reads."""
        truncated = [text for text in texts if self._tokenizer.is_truncated(text)]
        if not truncated:
            return None
        limit = len(self._tokenizer.tokenize(truncated[0])[0])
        example = short_repr(truncated[0])
        which = f"{example} is" if len(truncated) == 1 else f"{len(truncated)} texts, such as {example}, are"
        return f"{which} truncated: {self.name} reads {limit} tokens and ignores the rest; use shorter texts"

    def run_batches(self, texts: Sequence[str]) -> Iterator[tuple[Array, Array, Array | None]]:
        """Yield token IDs (B, n), embeddings (B, D), and token features (B, n, width) or None, in order."""
        batch_size = 1 if self._runner.runtime.pads else TORCH_BATCH_SIZE
        for start in range(0, len(texts), batch_size):
            inputs = [self._pad(self._tokenizer.tokenize(text)) for text in texts[start : start + batch_size]]
            for _, same_length in groupby(inputs, key=lambda tokens: len(tokens[0])):
                batch = list(same_length)
                ids = np.stack([tokens[0] for tokens in batch])
                yield ids, *self._runner(batch)

    def _pad(self, tokens: Tokens) -> list[Array]:
        """Convert one text's tokens to arrays. If they are unpadded, pad to `MIN_PADDED_LENGTH` × a power of two."""
        if self._padding is None:
            return [np.array(values, np.int64) for values in tokens]
        pad_id, max_length = self._padding
        ids, mask = tokens
        length = MIN_PADDED_LENGTH
        while length < len(ids):
            length *= 2
        missing = min(length, max_length) - len(ids)
        return [np.array(ids + [pad_id] * missing, np.int64), np.array(mask + [0] * missing, np.int64)]

    def _inspect_tower(self) -> tuple[dict[str, Any], tuple[int, int] | None]:
        return asdict(self._tower.get_calibration()), self._tower.get_padding()

    @cached_property
    def _tower(self) -> TextTower:
        import_torch()
        with building_models(), self._load_options.apply():
            return self._load_tower()

    @cached_property
    def _runner(self) -> ModelRunner:
        return ModelRunner(ModelSpec(self.name, lambda: self._tower, self._key, passes_are_long=True), self._placement)

    @cached_property
    def _tokenizer(self) -> PortableTokenizer | TextTower:
        """The converted tokenizer if OpenVINO runs the model, and otherwise the library's own."""
        if resolve_runtime(self._placement, warns=True) == "openvino":
            try:
                return self._convert_tokenizer()
            except ConversionError as error:
                report_fallback(f"{self.name}: {error}; tokenizing with PyTorch, which takes seconds to import")
        return self._tower

    def _convert_tokenizer(self) -> PortableTokenizer:
        if importlib.util.find_spec("tokenizers") is None:
            raise ConversionError(missing_extra_message("converting its tokenizer", "openvino"))
        conversion = load_or_compute(
            [self._key, "tokenizer"], lambda: describe_tokenizer(self._tower.convert_tokenizer, self._tower.tokenize)
        )
        return PortableTokenizer(**unwrap_conversion(conversion))


def build_zero_shot_head(load_encoder: Callable[[Path], TextEncoder], texts: Sequence[str], path: Path) -> ZeroShotHead:
    """Build a zero-shot classifier whose classes are `texts`, with the model's own logit scale and bias."""
    encoder = load_encoder(path)
    return ZeroShotHead(encoder.embed(texts), **asdict(encoder.calibration), warning=encoder.describe_truncation(texts))
