"""Checkpoints of tiny random transformers models, for offline tests."""

from pathlib import Path
from typing import Any

import numpy as np
import torch

SMALL = {"hidden_size": 24, "num_hidden_layers": 2, "num_attention_heads": 2, "intermediate_size": 32}
WAVEFORM = {**SMALL, "conv_dim": [8] * 7, "num_conv_pos_embeddings": 16, "num_conv_pos_embedding_groups": 2}


def small_vjepa2() -> Any:
    """The configuration of a V-JEPA 2 for clips of 8 frames, 32×32 pixels."""
    from transformers import VJEPA2Config

    sizes = {name: value for name, value in SMALL.items() if name != "intermediate_size"}
    predictor = {f"pred_{name}": value for name, value in sizes.items()}
    return VJEPA2Config(
        crop_size=32, patch_size=16, frames_per_clip=8, mlp_ratio=2, pred_num_mask_tokens=2, **sizes, **predictor
    )


def small_wavlm() -> Any:
    from transformers import WavLMConfig

    return WavLMConfig(**WAVEFORM)


def save_random(folder: Path, model: Any, *processors: Any, zero: str = " ") -> Path:
    """Fill a model with random weights and save it.

    Only tensors whose name contains `zero` are zero, so any tensor that fails to load changes the features.
    """
    torch.manual_seed(0)
    for name, parameter in model.named_parameters():
        is_matrix = parameter.dim() > 1
        std = 1 / np.sqrt(np.prod(parameter.shape[1:])) if is_matrix else 0.1
        mean = 1 if not is_matrix and name.endswith("weight") else 0
        torch.nn.init.normal_(parameter, mean, std)
        if zero in name:
            torch.nn.init.zeros_(parameter)
    for saved in (model, *processors):
        saved.save_pretrained(folder)
    return folder


def save_tokenizer(folder: Path) -> None:
    """Save a tokenizer of a few words. The end-of-text token has the highest ID, as in CLIP's vocabulary."""
    from tokenizers import Tokenizer, models, pre_tokenizers, processors
    from transformers import PreTrainedTokenizerFast

    words = ["<pad>", "<s>", "<unk>", "a", "dog", "jumps", "rain", "applause", "</s>"]
    tokenizer = Tokenizer(models.WordLevel({word: index for index, word in enumerate(words)}, unk_token="<unk>"))
    tokenizer.pre_tokenizer = pre_tokenizers.Whitespace()
    tokenizer.post_processor = processors.TemplateProcessing(
        single="<s> $A </s>", special_tokens=[("<s>", 1), ("</s>", len(words) - 1)]
    )
    special = {"pad_token": "<pad>", "bos_token": "<s>", "eos_token": "</s>", "unk_token": "<unk>"}
    PreTrainedTokenizerFast(tokenizer_object=tokenizer, **special).save_pretrained(folder)
