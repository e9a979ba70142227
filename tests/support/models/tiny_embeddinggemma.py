"""A tiny random checkpoint of EmbeddingGemma 2."""

from pathlib import Path

import pytest

from support.models.random_checkpoints import SMALL, save_random

transformers = pytest.importorskip("transformers")
SPECIAL_TOKENS = {
    "pad_token": "<pad>",
    "eos_token": "<eos>",
    "bos_token": "<bos>",
    "unk_token": "<unk>",
    "boi_token": "<|image>",
    "image_token": "<|image|>",
    "eoi_token": "<image|>",
    "boa_token": "<|audio>",
    "audio_token": "<|audio|>",
    "eoa_token": "<audio|>",
    "video_token": "<|video|>",
}
WORDS = [*SPECIAL_TOKENS.values(), "task", ":", "search", "result", "|", "query", "a", "dog", "jumps", "rain"]


def save_embeddinggemma(folder: Path) -> Path:
    """Save a tiny random checkpoint in the form of the published one."""
    from tokenizers import Tokenizer, models, pre_tokenizers, processors

    ids = {f"{name}_id": WORDS.index(token) for name, token in SPECIAL_TOKENS.items()}
    heads = {"num_key_value_heads": 2, "head_dim": 12}
    layers = {"layer_types": ["sliding_attention", "full_attention"], "sliding_window": 40, "per_layer_config": {}}
    sizes = {"vocab_size": len(WORDS), "embedding_dim": 160, "hidden_size_per_layer_input": 8}
    config = transformers.EmbeddingGemma2Config(
        text_config={**SMALL, **heads, **layers, **sizes},
        vision_config={**SMALL, **heads, "patch_size": 4, "position_embedding_size": 900},
        audio_config={"hidden_size": 16, "num_hidden_layers": 1, "num_attention_heads": 2, "output_proj_dims": 24},
        eoa_token_index=ids["eoa_token_id"],
        **{f"{name}_token_id": ids[f"{name}_token_id"] for name in ("boi", "image", "eoi", "boa", "audio", "video")},
    )
    backend = Tokenizer(models.WordLevel({word: index for index, word in enumerate(WORDS)}, unk_token="<unk>"))
    backend.pre_tokenizer = pre_tokenizers.Whitespace()
    markers = [("<bos>", 2), ("<eos>", 1)]
    backend.post_processor = processors.TemplateProcessing(single="<bos> $A <eos>", special_tokens=markers)
    processor = transformers.EmbeddingGemma2Processor(
        transformers.Gemma4AudioFeatureExtractor(),
        transformers.Gemma4ImageProcessor(patch_size=4, max_soft_tokens=140),
        transformers.PreTrainedTokenizerFast(tokenizer_object=backend, **SPECIAL_TOKENS),
        transformers.EmbeddingGemma2VideoProcessor(patch_size=4, max_soft_tokens=70, add_timestamps=False),
    )
    model = transformers.EmbeddingGemma2Model(config)
    for name, bound in model.named_buffers():  # the audio encoder clips its activations; untrained, at infinity
        if name.endswith(("put_min", "put_max")):
            bound.clamp_(-2, 2)
    return save_random(folder, model, processor)


@pytest.fixture(scope="module")
def checkpoint(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return save_embeddinggemma(tmp_path_factory.mktemp("embeddinggemma"))
