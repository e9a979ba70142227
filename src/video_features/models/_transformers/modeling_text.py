"""The text encoders of transformers' image-text, video-text and audio-text models."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import transformers
from torch import Tensor

from ...extraction.zero_shot import Calibration
from .._text.portable_tokenizer import PortableTokenizer, Tokens, convert_transformers_tokenizer
from .._text.text_tower import TextTower
from .modeling_transformers import load

SIGLIP_TYPES = ("siglip", "siglip2")  # trained on lowercase text, without an attention mask
FULL_PADDING_TYPES = ("videoprism", *SIGLIP_TYPES)  # trained on text padded to the maximum length
LOGIT_SCALES = ("logit_scale", "logit_scale_a")  # X-CLIP's, and CLAP's audio-to-text scale
INPUT_NAMES = ("input_ids", "attention_mask")


class TransformersTextTower(TextTower):
    """The text side of the weights at `path`, whose config and tokenizer are in `folder`. See `load`."""

    prompt = ""  # precedes every text

    def __init__(self, path: Path, folder: Path, *, without: Sequence[str] = ()) -> None:
        super().__init__()
        self.model = load(path, folder, without=without)
        self._tokenizer: Any = transformers.AutoTokenizer.from_pretrained(folder, trust_remote_code=False)
        model_type, text_config = self.model.config.model_type, self.model.config.text_config
        self._is_siglip, self._pads = model_type in SIGLIP_TYPES, model_type in FULL_PADDING_TYPES
        offset = text_config.pad_token_id + 1 if model_type == "clap" else 0  # RoBERTa's first position
        self._max_length = min(self._tokenizer.model_max_length, text_config.max_position_embeddings - offset)

    def forward(self, tokens: list[Tensor]) -> tuple[Tensor, None]:
        return self.model.get_text_features(**dict(zip(INPUT_NAMES, tokens, strict=False))).pooler_output, None

    def tokenize(self, text: str) -> Tokens:
        inputs = self._tokenizer(
            self._prepare(text),
            padding="max_length" if self._pads else False,
            truncation=True,
            max_length=self._max_length,
            return_attention_mask=not self._is_siglip,
        )
        return [inputs[name] for name in INPUT_NAMES if name in inputs]

    def is_truncated(self, text: str) -> bool:
        inputs = self._tokenizer(self._prepare(text), truncation=True, max_length=self._max_length + 1)
        return len(inputs["input_ids"]) > self._max_length

    def _prepare(self, text: str) -> str:
        return self.prompt + (text.lower() if self._is_siglip else text)

    def convert_tokenizer(self) -> PortableTokenizer:
        cleaning = ("lowercase",) if self._is_siglip else ()
        converted = convert_transformers_tokenizer(
            self._tokenizer, self._max_length, pads=self._pads, cleaning=cleaning, has_mask=not self._is_siglip
        )
        return replace(converted, prompt=self.prompt)

    def get_calibration(self) -> Calibration:
        model = self.model
        scale = next((getattr(model, name).exp().item() for name in LOGIT_SCALES if hasattr(model, name)), 1.0)
        return Calibration(scale, model.logit_bias.item() if hasattr(model, "logit_bias") else None)

    def get_padding(self) -> tuple[int, int] | None:
        return None if self._pads else (self._tokenizer.pad_token_id or 0, self._max_length)
