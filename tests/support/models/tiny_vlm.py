"""Tiny random chat models with images, and what a plain transformers script gets from a chat model.

The chat templates render one user message as the published templates do.
"""

import string
from collections.abc import Callable, Iterable, Sequence
from fractions import Fraction
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
import pytest
import torch

from support.media.media_files import write_video
from support.models.random_checkpoints import SMALL, save_random

transformers = pytest.importorskip("transformers")

YES, NO = ("Yes", "yes", " Yes", " yes"), ("No", "no", " No", " no")
QUESTIONS = {"dark": "Is it dark?", "dog": "Is there a dog that jumps over a fence?", "rain": "Does it rain?"}
TEXT = {**SMALL, "num_key_value_heads": 1, "max_position_embeddings": 2048}
QWEN_TOKENS = ["<|im_start|>", "<|vision_start|>", "<|vision_end|>", "<|image_pad|>", "<|video_pad|>"]
QWEN_ROLES = {"eos_token": "<|im_end|>", "pad_token": "<|endoftext|>"}
QWEN_MEDIA = {kind: f"<|vision_start|><|{kind}_pad|><|vision_end|>" for kind in ("image", "video")}
THINKING_SWITCH = "{{ '<think>\n\n</think>\n\n' if enable_thinking is false else '<think>\n' }}"
NOISE_FPS = 5
NOISE = np.random.default_rng(0).integers(0, 256, (25, 4, 6, 3), np.uint8).repeat(8, axis=1).repeat(8, axis=2)


def write_noise(path: Path, frames: Iterable[npt.NDArray[np.uint8]] = NOISE) -> Path:
    """Write a lossless video. By default, it has 25 frames of 48×32 pixels, and lasts 5 s."""
    return write_video(path, frames, fps=Fraction(NOISE_FPS), codec="png", pix_fmt="rgb24")


def make_template(before: str, after: str, media: dict[str, str], *, text: str = "part.text", ending: str = "") -> str:
    """Return a template that writes each part of the first message. It skips the kinds that `media` lacks."""
    parts = f"{{{{ {text} if part.type == 'text' else {media!r}.get(part.type, '') }}}}"
    loop = "{% for part in messages[0].content %}" + parts + "{% endfor %}"
    return f"{{{{ {before!r} }}}}{loop}{{{{ {after!r} }}}}{ending}"


def make_chatml(media: dict[str, str], *, system: str = "", ending: str = "") -> str:
    return make_template(f"{system}<|im_start|>user\n", "<|im_end|>\n<|im_start|>assistant\n", media, ending=ending)


def make_tokenizer(special: Sequence[str], roles: dict[str, str], *, adds_bos: bool = False) -> Any:
    """Return a byte-level BPE for ASCII, in which only the spellings of yes and no are merged."""
    from tokenizers import Tokenizer, decoders, models, pre_tokenizers, processors

    space, newline = "Ġ", "Ċ"  # as byte-level vocabularies spell them
    words = [word.replace(" ", space) for word in (*YES, *NO)]
    merges = [("e", "s"), ("Y", "es"), ("y", "es"), ("N", "o"), ("n", "o")]
    merges += [(space, word[1:]) for word in words if word.startswith(space)]
    tokens = [*string.ascii_letters, *string.digits, *string.punctuation, space, newline, "es", *words]
    backend = Tokenizer(models.BPE({token: index for index, token in enumerate(tokens)}, merges))
    backend.pre_tokenizer = pre_tokenizers.ByteLevel(add_prefix_space=False)
    backend.decoder = decoders.ByteLevel()
    backend.add_special_tokens([*special, *roles.values()])
    backend.add_tokens(["<think>", "</think>"])
    if adds_bos:
        markers = [(roles["bos_token"], backend.token_to_id(roles["bos_token"]))]
        backend.post_processor = processors.TemplateProcessing(f"{roles['bos_token']} $A", special_tokens=markers)
    return transformers.PreTrainedTokenizerFast(tokenizer_object=backend, **roles)


def describe_text_model(tokenizer: Any, **settings: Any) -> dict[str, Any]:
    ids = {f"{role}_token_id": getattr(tokenizer, f"{role}_token_id") for role in ("bos", "eos", "pad")}
    return {**TEXT, "vocab_size": len(tokenizer), **ids, **settings}


def build_smolvlm() -> tuple[Any, Any]:
    roles = {"bos_token": "<|im_start|>", "eos_token": "<end_of_utterance>", "pad_token": "<|im_end|>"}
    tokenizer = make_tokenizer(["<fake_token_around_image>", "<image>", "<global-img>"], roles)
    config = transformers.SmolVLMConfig(
        text_config=describe_text_model(tokenizer, model_type="llama"),
        vision_config={**SMALL, "image_size": 32, "patch_size": 8},
        image_token_id=tokenizer.convert_tokens_to_ids("<image>"),
    )
    sizes = {"size": {"longest_edge": 32}, "max_image_size": {"longest_edge": 32}}
    processor = transformers.SmolVLMProcessor(
        transformers.SmolVLMImageProcessor(**sizes),
        tokenizer,
        transformers.SmolVLMVideoProcessor(**sizes),
        image_seq_len=4,
        # For a video, the processor replaces the template with its own.
        chat_template=make_template("<|im_start|>User: ", "<end_of_utterance>\nAssistant:", {"image": "<image>"}),
    )
    return transformers.SmolVLMForConditionalGeneration(config), processor


def describe_qwen(tokenizer: Any, **text_settings: Any) -> dict[str, Any]:
    """Return what the configs of Qwen's models share. A token's position has three axes: time, height and width."""
    names = {"image": "image_pad", "video": "video_pad", "vision_start": "vision_start", "vision_end": "vision_end"}
    ids = {f"{role}_token_id": tokenizer.convert_tokens_to_ids(f"<|{name}|>") for role, name in names.items()}
    rope = {"rope_type": "default", "rope_theta": 100.0, "mrope_section": [2, 2, 2]}
    return {**ids, "text_config": describe_text_model(tokenizer, rope_parameters=rope, **text_settings)}


QWEN_VISION = {"depth": 2, "hidden_size": 16, "intermediate_size": 32, "num_heads": 2, "out_hidden_size": 24}
QWEN_PIXELS = {"patch_size": 8, "size": {"shortest_edge": 256, "longest_edge": 100_000}}


def build_qwen2_5_vl() -> tuple[Any, Any]:
    tokenizer = make_tokenizer(QWEN_TOKENS, QWEN_ROLES)
    vision = {**QWEN_VISION, "patch_size": 8, "window_size": 32, "fullatt_block_indexes": [1]}
    config = transformers.Qwen2_5_VLConfig(vision_config=vision, **describe_qwen(tokenizer))
    processor = transformers.Qwen2_5_VLProcessor(
        transformers.Qwen2VLImageProcessor(**QWEN_PIXELS),
        tokenizer,
        transformers.Qwen2VLVideoProcessor(**QWEN_PIXELS),
        chat_template=make_chatml(QWEN_MEDIA, system="<|im_start|>system\nYou are a helpful assistant.<|im_end|>\n"),
    )
    model = transformers.Qwen2_5_VLForConditionalGeneration(config)
    model.generation_config.update(do_sample=True, temperature=0.1, repetition_penalty=1.05)
    return model, processor


def make_qwen3_processor(tokenizer: Any, ending: str = "") -> Any:
    return transformers.Qwen3VLProcessor(
        transformers.Qwen2VLImageProcessor(**QWEN_PIXELS),
        tokenizer,
        transformers.Qwen3VLVideoProcessor(**QWEN_PIXELS),
        chat_template=make_chatml(QWEN_MEDIA, ending=ending),
    )


def build_qwen3_vl() -> tuple[Any, Any]:
    tokenizer = make_tokenizer(QWEN_TOKENS, QWEN_ROLES)
    vision = {**QWEN_VISION, "patch_size": 8, "num_position_embeddings": 16, "deepstack_visual_indexes": [0]}
    config = transformers.Qwen3VLConfig(vision_config=vision, **describe_qwen(tokenizer, head_dim=12))
    model = transformers.Qwen3VLForConditionalGeneration(config)
    model.generation_config.update(do_sample=True, temperature=0.7, top_k=20, top_p=0.8)
    return model, make_qwen3_processor(tokenizer)


def build_qwen3_5() -> tuple[Any, Any]:
    tokenizer = make_tokenizer(QWEN_TOKENS, QWEN_ROLES)
    recurrent = {f"linear_{kind}_head_dim": 8 for kind in ("key", "value")}
    recurrent |= {f"linear_num_{kind}_heads": 2 for kind in ("key", "value")}
    config = transformers.Qwen3_5Config(
        vision_config={**QWEN_VISION, "patch_size": 8, "num_position_embeddings": 16},
        **describe_qwen(tokenizer, head_dim=48, layer_types=["linear_attention", "full_attention"], **recurrent),
    )
    return transformers.Qwen3_5ForConditionalGeneration(config), make_qwen3_processor(tokenizer, THINKING_SWITCH)


def build_gemma3() -> tuple[Any, Any]:
    roles = {"bos_token": "<bos>", "eos_token": "<eos>", "pad_token": "<pad>"}
    roles |= {"boi_token": "<start_of_image>", "eoi_token": "<end_of_image>", "image_token": "<image_soft_token>"}
    tokenizer = make_tokenizer(["<start_of_turn>", "<end_of_turn>"], roles, adds_bos=True)
    layers = {"layer_types": ["sliding_attention", "full_attention"], "sliding_window": 40}  # shorter than a prompt
    config = transformers.Gemma3Config(
        text_config=describe_text_model(tokenizer, head_dim=12, query_pre_attn_scalar=12, **layers),
        vision_config={**SMALL, "image_size": 32, "patch_size": 8, "vision_use_head": False},
        mm_tokens_per_image=4,
        tie_word_embeddings=False,  # a random model with tied embeddings only repeats its last token
        **{f"{role}_token_index": getattr(tokenizer, f"{role}_token_id") for role in ("boi", "eoi", "image")},
    )
    before, after = "<bos><start_of_turn>user\n", "<end_of_turn>\n<start_of_turn>model\n"
    processor = transformers.Gemma3Processor(
        transformers.Gemma3ImageProcessor(size={"height": 32, "width": 32}),
        tokenizer,
        chat_template=make_template(before, after, {"image": "<start_of_image>"}, text="part.text | trim"),
        image_seq_length=4,
    )
    model = transformers.Gemma3ForConditionalGeneration(config)
    model.generation_config.eos_token_id = tokenizer.convert_tokens_to_ids(["<eos>", "<end_of_turn>"])
    return model, processor


def build_internvl() -> tuple[Any, Any]:
    roles = {"start_image_token": "<img>", "end_image_token": "</img>", "context_image_token": "<IMG_CONTEXT>"}
    tokenizer = make_tokenizer(["<|im_start|>"], {**QWEN_ROLES, **roles, "video_token": "<video>"})
    config = transformers.InternVLConfig(
        text_config=describe_text_model(tokenizer, model_type="qwen2"),
        vision_config={**SMALL, "image_size": [32, 32], "patch_size": [8, 8]},
        image_token_id=tokenizer.context_image_token_id,
        image_seq_length=4,
        tie_word_embeddings=False,
    )
    size = {"height": 32, "width": 32}
    processor = transformers.InternVLProcessor(
        transformers.GotOcr2ImageProcessor(size=size),
        tokenizer,
        transformers.InternVLVideoProcessor(size=size),
        image_seq_length=4,
        chat_template=make_chatml({"image": "<IMG_CONTEXT>\n", "video": "<video>\n"}),
    )
    return transformers.InternVLForConditionalGeneration(config), processor


class Architecture(NamedTuple):
    build: Callable[[], tuple[Any, Any]]
    vision_encoder: str  # its class
    min_video_frames: float = 1  # fewer frames are sent as images
    shares_frames: bool = True


MODELS = {
    "smolvlm": Architecture(build_smolvlm, "SmolVLMVisionTransformer"),
    "qwen2_5_vl": Architecture(build_qwen2_5_vl, "Qwen2_5_VisionTransformerPretrainedModel", 2),
    "qwen3_vl": Architecture(build_qwen3_vl, "Qwen3VLVisionModel", 2),
    "qwen3_5": Architecture(build_qwen3_5, "Qwen3_5VisionModel", 2, shares_frames=False),
    "gemma3": Architecture(build_gemma3, "SiglipVisionModel", np.inf),
    "internvl": Architecture(build_internvl, "InternVLVisionModel"),
}


def save_vlm(folder: Path, name: str = "smolvlm") -> Path:
    """Save a checkpoint whose replies never end, and have no special tokens."""
    model, processor = MODELS[name].build()
    save_random(folder, model, processor)
    model.lm_head.weight.data[list(processor.tokenizer.added_tokens_decoder)] = 0
    model.save_pretrained(folder)
    return folder


@pytest.fixture(scope="module")
def checkpoint(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Path]:
    """A function that returns the folder of one of `MODELS`."""
    return cache(lambda name: save_vlm(tmp_path_factory.mktemp(name), name))


class PlainScript:
    """Prompts a model as its card shows, with one full pass for each prompt."""

    def __init__(self, folder: Path, min_video_frames: float = 1) -> None:
        self.processor = transformers.AutoProcessor.from_pretrained(folder)
        self.model = transformers.AutoModelForImageTextToText.from_pretrained(folder, dtype=torch.float32)
        self._min_video_frames = min_video_frames

    def prepare(self, video: npt.NDArray[np.uint8], fps: float, indices: Sequence[int], text: str) -> Any:
        """Return the inputs for some frames of a video."""
        options = {}
        if len(indices) >= self._min_video_frames:
            content = [{"type": "video", "video": video[list(indices)]}]
            metadata = {"fps": fps, "total_num_frames": len(video), "duration": len(video) / fps}
            options = {"video_metadata": [{**metadata, "frames_indices": list(indices)}], "do_sample_frames": False}
        else:
            content = []
            for index in indices:
                content.append({"type": "text", "text": f"Frame at {index / fps:.2f} s:"})
                content.append({"type": "image", "image": video[index]})
        return self.processor.apply_chat_template(
            [{"role": "user", "content": [*content, {"type": "text", "text": text}]}],
            add_generation_prompt=True,
            tokenize=True,
            return_dict=True,
            return_tensors="pt",
            processor_kwargs=options,
            **({"enable_thinking": False} if "enable_thinking" in self.processor.chat_template else {}),
        )

    def caption(self, *clip: Any, prompt: str, max_tokens: int) -> str:
        inputs = self.prepare(*clip, prompt)
        tokens = self.model.generate(**inputs, do_sample=False, max_new_tokens=max_tokens)
        return self.processor.decode(tokens[0, inputs["input_ids"].shape[1] :], skip_special_tokens=True).strip()

    def ask(self, *clip: Any, questions: Iterable[str]) -> list[float]:
        yes, no = (self.processor.tokenizer.encode(list(words), add_special_tokens=False) for words in (YES, NO))
        answers = []
        for question in questions:
            with torch.inference_mode():
                logits = self.model(**self.prepare(*clip, f"{question} Answer yes or no.")).logits
            probabilities = logits[0, -1].softmax(-1)
            both = [float(probabilities[np.ravel(tokens)].sum()) for tokens in (yes, no)]
            answers.append(both[0] / sum(both))
        return answers
