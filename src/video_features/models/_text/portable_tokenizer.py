"""Converts the tokenizers of transformers and open_clip, which import PyTorch, to a `PortableTokenizer`."""

import base64
import html
import json
import string
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass
from functools import cached_property
from typing import Any, Literal

from ...errors import one_line_message
from ...runtimes.fallbacks import ConversionError, cacheable_conversion

Tokens = list[list[int]]  # the token IDs of one text, followed by their attention mask if the model takes one

# A converted tokenizer must match the original on these texts.
PROBE_TEXTS = (
    "A dog jumps over a fence.",
    "  it's 12:30,\tand/or <b>snake_case</b> &amp; MORE?!\n",
    "Ünïcödé ﬁne “café” – 猫と犬 🐕",
    "long enough to be truncated, " * 2000,
)

# {name of open_clip's text cleaning function: the `CLEANING_STEPS` that reproduce it}
OPEN_CLIP_CLEANING = {
    "_clean_lower": ("encoding", "whitespace", "lowercase"),
    "_clean_whitespace": ("encoding", "whitespace"),
    "_clean_whitespace_underscore": ("encoding", "underscores", "whitespace"),
    "_clean_canonicalize": ("encoding", "underscores", "punctuation", "lowercase", "whitespace"),
}


@dataclass(frozen=True, kw_only=True)
class PortableTokenizer:
    """A tokenizer that can be cached as JSON, and that runs without PyTorch.

    Attributes:
        library: The package that runs the tokenizer.
        model: The serialized tokenizer. For the `tokenizers` package, this is JSON that includes the truncation and
            padding. For `sentencepiece`, it is the model file in Base64.
        cleaning: The keys of the `CLEANING_STEPS` to apply first, in order.
        prompt: Text to prepend.
        length: The most tokens that are returned. `sentencepiece` pads shorter texts with the end-of-text token.
        has_mask: Whether to return the attention mask too.
    """

    library: Literal["tokenizers", "sentencepiece"] = "tokenizers"
    model: str
    cleaning: Sequence[str] = ()
    prompt: str = ""
    length: int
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
            return len(self._backend.encode(text)) + 1 > self.length  # + 1 for the end-of-text token
        is_full = sum(self._backend.encode(text).attention_mask) == self.length
        return is_full and len(self._unlimited_backend.encode(text).ids) > self.length

    def _clean(self, text: str) -> str:
        text = self.prompt + text
        for step in self.cleaning:
            text = CLEANING_STEPS[step](text)
        return text

    @cached_property
    def _unlimited_backend(self) -> Any:
        """A tokenizer without truncation, loaded on demand because large vocabularies take a second to load.

        It is a separate copy, because another thread may be using `_backend`.
        """
        return _load_tokenizer(json.dumps(json.loads(self.model) | {"truncation": None}))

    @cached_property
    def _backend(self) -> Any:
        if self.library == "sentencepiece":
            from sentencepiece import SentencePieceProcessor

            return SentencePieceProcessor(model_proto=base64.b64decode(self.model))
        return _load_tokenizer(self.model)


def _load_tokenizer(document: str) -> Any:
    """Load a `tokenizer.json`. tokenizers 1.0 has another API for building a tokenizer, but reads the same files."""
    from tokenizers import Tokenizer

    tokenizer = Tokenizer.from_str(document)
    return tokenizer.compile() if hasattr(tokenizer, "compile") else tokenizer  # since 1.0


@cacheable_conversion
def describe_tokenizer(convert: Callable[[], PortableTokenizer], original: Callable[[str], Tokens]) -> dict[str, Any]:
    """Return the fields of the converted tokenizer if it matches `original` on test texts."""
    try:
        converted = convert()
        tokens = [converted.tokenize(text) for text in PROBE_TEXTS]
    except (AttributeError, LookupError, ValueError) as error:
        raise ConversionError(f"its tokenizer is not supported ({one_line_message(error)})") from error
    if tokens != [original(text) for text in PROBE_TEXTS]:
        raise ConversionError("its tokenizer could not be reproduced on test texts")
    return asdict(converted)


def convert_transformers_tokenizer(
    tokenizer: Any, length: int, *, pads: bool, cleaning: Sequence[str], has_mask: bool = False
) -> PortableTokenizer:
    """Convert a transformers tokenizer. Texts are truncated to `length` tokens, and padded to it if `pads` is true."""
    # SigLIP's tokenizer removes all punctuation, but its published tokenizer.json keeps "/", "<" and ">". So use its
    # sentencepiece model instead.
    if type(tokenizer).__name__ == "SiglipTokenizer":
        model = base64.b64encode(tokenizer.sp_model.serialized_model_proto()).decode()
        steps = (*cleaning, "punctuation", "whitespace")
        return PortableTokenizer(library="sentencepiece", model=model, cleaning=steps, length=length)
    document = json.loads(tokenizer.backend_tokenizer.to_str())
    document["truncation"] = _describe_truncation(length, tokenizer.truncation_side)
    document["padding"] = _describe_padding(length, tokenizer.padding_side, tokenizer.pad_token_id) if pads else None
    return PortableTokenizer(model=json.dumps(document), cleaning=cleaning, length=length, has_mask=has_mask)


def convert_open_clip_tokenizer(tokenizer: Any) -> PortableTokenizer:
    """Convert CLIP's byte-pair encoding, or open_clip's wrapper of a transformers tokenizer."""
    length = tokenizer.context_length
    cleaning = OPEN_CLIP_CLEANING[tokenizer.clean_fn.__name__]
    if not hasattr(tokenizer, "bpe_ranks"):  # a wrapper of a transformers tokenizer
        return convert_transformers_tokenizer(tokenizer.tokenizer, length, pads=True, cleaning=cleaning)
    pattern = f"(?i:{tokenizer.pat.pattern})"  # open_clip compiles it with IGNORECASE
    words = {"type": "Split", "pattern": {"Regex": pattern}, "behavior": "Removed", "invert": True}
    to_bytes = {"type": "ByteLevel", "add_prefix_space": False, "trim_offsets": True, "use_regex": False}
    flags = {"single_word": False, "lstrip": False, "rstrip": False, "normalized": False, "special": True}
    start_id, end_id = tokenizer.sot_token_id, tokenizer.eot_token_id
    document = {
        "version": "1.0",
        "added_tokens": [
            {"id": token_id, "content": tokenizer.decoder[token_id], **flags} for token_id in tokenizer.all_special_ids
        ],
        "pre_tokenizer": {"type": "Sequence", "pretokenizers": [words, to_bytes]},
        "model": {
            "type": "BPE",
            "vocab": tokenizer.encoder,
            "merges": list(tokenizer.bpe_ranks),
            "end_of_word_suffix": "</w>",
        },
        "post_processor": {  # puts `cls` before the text, and `sep` after it
            "type": "BertProcessing",
            "cls": [tokenizer.decoder[start_id], start_id],
            "sep": [tokenizer.decoder[end_id], end_id],
        },
        "truncation": _describe_truncation(length, "right"),
        "padding": _describe_padding(length, "right", pad_id=0),
    }
    return PortableTokenizer(model=json.dumps(document), cleaning=cleaning, length=length)


def _describe_truncation(length: int, side: str) -> dict[str, Any]:
    return {"direction": side.capitalize(), "max_length": length, "strategy": "LongestFirst", "stride": 0}


def _describe_padding(length: int, side: str, pad_id: int) -> dict[str, Any]:
    return {
        "strategy": {"Fixed": length},
        "direction": side.capitalize(),
        "pad_to_multiple_of": None,
        "pad_id": pad_id,
        "pad_type_id": 0,
        "pad_token": "[PAD]",
    }


def _fix_encoding(text: str) -> str:
    import ftfy

    return html.unescape(html.unescape(ftfy.fix_text(text))).strip()


CLEANING_STEPS: dict[str, Callable[[str], str]] = {
    "encoding": _fix_encoding,
    "underscores": lambda text: text.replace("_", " "),
    "punctuation": lambda text: text.translate(dict.fromkeys(map(ord, string.punctuation))),
    "punctuation to spaces": lambda text: text.translate(dict.fromkeys(map(ord, string.punctuation), " ")),
    "final period": lambda text: f"{text}.",
    "lowercase": str.lower,
    "whitespace": lambda text: " ".join(text.split()),
}
