"""`TextEncoder`: embeds texts on the CPU, with a model and a tokenizer that are converted once and cached.

The tokenizers of transformers and open_clip import PyTorch, so they are converted to a `PortableTokenizer`.
"""

from __future__ import annotations

import base64
import html
import importlib.util
import json
import logging
import string
from collections.abc import Callable, Iterator, Sequence
from dataclasses import asdict, dataclass
from functools import cached_property
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

import numpy as np

from ...errors import missing_extra_message, one_line_message, short_repr
from ...extraction.zero_shot import Calibration, ZeroShotHead, load_or_compute
from ...outputs.provenance import get_library_versions
from ...runtimes.base import Array, ModelSpec, Placement, building_models, import_torch
from ...runtimes.devices import CPU
from ...runtimes.fallbacks import ConversionError, cacheable_conversion, report_fallback, unwrap_conversion
from ...runtimes.model_runner import ModelRunner, resolve_runtime
from ...storage.disk_cache import code_digest
from ...weights.digests import get_file_digests

if TYPE_CHECKING:
    from .text_tower import TextTower

log = logging.getLogger(__name__)

# Each input shape is a conversion of its own, so OpenVINO gets one text at a time, and texts of varying length are
# padded to this many tokens, or to twice as many, and so on.
MIN_PADDED_LENGTH = 80
TORCH_BATCH_SIZE = 64

Tokens = list[list[int]]  # the token IDs of one text, followed by their attention mask if the model takes one

# A converted tokenizer must match the original on these.
PROBE_TEXTS = (
    "A dog jumps over a fence.",
    "  it's 12:30,\tand/or <b>snake_case</b> &amp; MORE?!\n",
    "Ünïcödé ﬁne “café” – 猫と犬 🐕",
    "long enough to be truncated, " * 2000,
)


# By the name of open_clip's cleaning function.
OPEN_CLIP_CLEANING = {
    "_clean_lower": ("encoding", "whitespace", "lowercase"),
    "_clean_whitespace": ("encoding", "whitespace"),
    "_clean_whitespace_underscore": ("encoding", "underscores", "whitespace"),
    "_clean_canonicalize": ("encoding", "underscores", "punctuation", "lowercase", "whitespace"),
}


class TextEncoder:
    """Maps texts to float32 (texts, D), and warns about those that are too long.

    Args:
        name: The model name, for messages.
        load_tower: Loads the model in PyTorch. With OpenVINO, it is called only until everything is cached.
        files: The weights and the tokenizer files. With `variant`, they identify the encoder in the cache.
        variant: Anything else that the encoder depends on.
        runtime: The `runtime` setting.

    Attributes:
        name: How messages refer to the encoder.
        calibration: How the model turns similarities into logits.

    Raises:
        WeightsError: The weights do not match the model.
    """

    def __init__(
        self, name: str, load_tower: Callable[[], TextTower], *, files: Sequence[Path], variant: str, runtime: str
    ) -> None:
        self.name = f"the text encoder of {name}"
        self._load_tower = load_tower
        self._placement = Placement(CPU, "auto" if runtime in ("auto", "openvino") else "torch")
        digests = [get_file_digests(file, with_git_blob=False, reread=False).sha256 for file in files]
        self._key = json.dumps(["text", digests, variant, code_digest(__name__), get_library_versions()])
        calibration, self._padding = load_or_compute([self._key, "calibration and padding"], self._inspect_tower)
        self.calibration = Calibration(**calibration)

    def __call__(self, texts: Sequence[str]) -> Array:
        if warning := self.describe_truncation(texts):
            log.warning(warning)
        return self.embed(texts)

    def embed(self, texts: Sequence[str]) -> Array:
        """Like a call, but leave it to the caller to report `describe_truncation`."""
        return np.concatenate([embeddings for _, embeddings, _ in self.run_batches(texts)])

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
        """Convert to arrays. Unless the tokenizer has padded them, pad to `MIN_PADDED_LENGTH` × a power of two."""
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
        with building_models():
            return self._load_tower()

    @cached_property
    def _runner(self) -> ModelRunner:
        return ModelRunner(ModelSpec(self.name, lambda: self._tower, self._key, passes_are_long=True), self._placement)

    @cached_property
    def _tokenizer(self) -> PortableTokenizer | TextTower:
        """The converted tokenizer if OpenVINO runs the model, and otherwise the library's own."""
        if resolve_runtime(self._placement) == "openvino":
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
    """Build a zero-shot classifier with the model's own calibration. See `ZeroShotPrompts.build_head`."""
    encoder = load_encoder(path)
    return ZeroShotHead(encoder.embed(texts), **asdict(encoder.calibration), warning=encoder.describe_truncation(texts))


@dataclass(frozen=True, kw_only=True)
class PortableTokenizer:
    """A tokenizer whose fields are JSON values.

    Attributes:
        library: The package that runs it.
        model: For tokenizers, its JSON, which includes truncation and padding. For sentencepiece, its model in Base64.
        cleaning: The keys of the `CLEANING_STEPS` to apply first, in order.
        prompt: Text to prepend.
        length: For sentencepiece, the fixed number of tokens. The end-of-text token fills the rest.
        has_mask: Whether to return the attention mask too.
    """

    library: Literal["tokenizers", "sentencepiece"] = "tokenizers"
    model: str
    cleaning: Sequence[str] = ()
    prompt: str = ""
    length: int = 0
    has_mask: bool = False

    def tokenize(self, text: str) -> Tokens:
        text = self._clean(text)
        if self.library == "sentencepiece":
            ids = self._backend.encode(text)[: self.length - 1]
            return [ids + [self._backend.eos_id()] * (self.length - len(ids))]
        encoding = self._backend.encode(text)
        return [encoding.ids, encoding.attention_mask] if self.has_mask else [encoding.ids]

    def is_truncated(self, text: str) -> bool:
        """Return whether the text has more tokens than `tokenize` returns."""
        text = self._clean(text)
        if self.library == "sentencepiece":
            return len(self._backend.encode(text)) + 1 > self.length
        limit = self._backend.truncation["max_length"]
        is_full = sum(self._backend.encode(text).attention_mask) == limit
        return is_full and len(self._unlimited_backend.encode(text).ids) > limit

    def _clean(self, text: str) -> str:
        text = self.prompt + text
        for step in self.cleaning:
            text = CLEANING_STEPS[step](text)
        return text

    @cached_property
    def _unlimited_backend(self) -> Any:
        """A second copy, since another thread may be using the first. Large vocabularies take a second to load."""
        from tokenizers import Tokenizer

        backend = Tokenizer.from_str(self.model)
        backend.no_truncation()
        return backend

    @cached_property
    def _backend(self) -> Any:
        if self.library == "sentencepiece":
            from sentencepiece import SentencePieceProcessor

            return SentencePieceProcessor(model_proto=base64.b64decode(self.model))
        from tokenizers import Tokenizer

        return Tokenizer.from_str(self.model)


@cacheable_conversion
def describe_tokenizer(convert: Callable[[], PortableTokenizer], original: Callable[[str], Tokens]) -> dict[str, Any]:
    """Return the fields of the converted tokenizer if it matches `original` on test texts."""
    try:
        converted = convert()
    except (AttributeError, LookupError) as error:
        raise ConversionError(f"its tokenizer is not supported ({one_line_message(error)})") from error
    if any(converted.tokenize(text) != original(text) for text in PROBE_TEXTS):
        raise ConversionError("its tokenizer could not be reproduced on test texts")
    return asdict(converted)


def convert_transformers_tokenizer(
    tokenizer: Any, length: int, *, pads: bool, cleaning: Sequence[str], has_mask: bool = False
) -> PortableTokenizer:
    """Convert a tokenizer that truncates to `length` tokens and, if it `pads`, fills up to that length."""
    if type(tokenizer).__name__ == "SiglipTokenizer":  # its published tokenizer.json keeps "/", "<" and ">"
        model = base64.b64encode(tokenizer.sp_model.serialized_model_proto()).decode()
        steps = (*cleaning, "punctuation", "whitespace")
        return PortableTokenizer(library="sentencepiece", model=model, cleaning=steps, length=length)
    from tokenizers import Tokenizer

    backend = Tokenizer.from_str(tokenizer.backend_tokenizer.to_str())
    backend.enable_truncation(length, direction=tokenizer.truncation_side)
    backend.no_padding()
    if pads:
        backend.enable_padding(direction=tokenizer.padding_side, pad_id=tokenizer.pad_token_id, length=length)
    return PortableTokenizer(model=backend.to_str(), cleaning=cleaning, has_mask=has_mask)


def convert_open_clip_tokenizer(tokenizer: Any) -> PortableTokenizer:
    """Convert CLIP's byte-pair encoding, or open_clip's wrapper of a transformers tokenizer."""
    length = tokenizer.context_length
    cleaning = OPEN_CLIP_CLEANING[tokenizer.clean_fn.__name__]
    if not hasattr(tokenizer, "bpe_ranks"):
        return convert_transformers_tokenizer(tokenizer.tokenizer, length, pads=True, cleaning=cleaning)
    from tokenizers import Regex, Tokenizer, models, pre_tokenizers, processors

    backend = Tokenizer(models.BPE(tokenizer.encoder, list(tokenizer.bpe_ranks), end_of_word_suffix="</w>"))
    words = pre_tokenizers.Split(Regex(tokenizer.pat.pattern), "removed", invert=True)
    to_bytes = pre_tokenizers.ByteLevel(add_prefix_space=False, use_regex=False)
    backend.pre_tokenizer = pre_tokenizers.Sequence([words, to_bytes])
    backend.add_special_tokens([tokenizer.decoder[token] for token in tokenizer.all_special_ids])
    markers = [("start", tokenizer.sot_token_id), ("end", tokenizer.eot_token_id)]
    backend.post_processor = processors.TemplateProcessing(single="start $A end", special_tokens=markers)
    backend.enable_truncation(length)
    backend.enable_padding(pad_id=0, length=length)
    return PortableTokenizer(model=backend.to_str(), cleaning=cleaning)


def _fix_encoding(text: str) -> str:
    import ftfy

    return html.unescape(html.unescape(ftfy.fix_text(text))).strip()


CLEANING_STEPS: dict[str, Callable[[str], str]] = {
    "encoding": _fix_encoding,
    "underscores": lambda text: text.replace("_", " "),
    "punctuation": lambda text: text.translate(dict.fromkeys(map(ord, string.punctuation))),
    "lowercase": str.lower,
    "whitespace": lambda text: " ".join(text.split()),
}
