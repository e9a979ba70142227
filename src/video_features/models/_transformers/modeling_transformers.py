"""Image, video, audio and text encoders from transformers, https://github.com/huggingface/transformers.

A checkpoint is loaded strictly, into the class that saved it, so that every tensor is accounted for. The encoder is
then taken from that model.
"""

from __future__ import annotations

import math
import re
import threading
import warnings
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any

import torch
import transformers
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode
from transformers.utils import logging as library_logging

from ..._utils.log_once import only_errors_logged
from ..._utils.process import on_fork
from ...errors import SettingsError, WeightsError, one_line_message
from ...extraction.zero_shot import Calibration
from ...messages import Hint, Message
from ...weights import read_checkpoint
from .._text.portable_tokenizer import PortableTokenizer, Tokens, convert_transformers_tokenizer
from .._text.text_tower import TextTower

_loading_lock = threading.RLock()  # loading triggers lazy imports, and we change the library's logging meanwhile
MAX_LISTED_TENSORS = 3  # in an error message
# wav2vec 2.0's mask embedding, and the step counter of batch normalization
TRAINING_ONLY_TENSORS = re.compile(r"(^|\.)(masked_spec_embed|num_batches_tracked)$")
UNUSED_POOLER_TYPES = ("vit", "deit", "beit", "dinov2")  # we use their tokens or logits, never the pooler's output

SIGLIP_TYPES = ("siglip", "siglip2")  # trained on lowercase text, without an attention mask
FULL_PADDING_TYPES = ("videoprism", *SIGLIP_TYPES)  # trained on text padded to the maximum length
LOGIT_SCALES = ("logit_scale", "logit_scale_a")  # X-CLIP's, and CLAP's audio-to-text scale
INPUT_NAMES = ("input_ids", "attention_mask")


# {model type: (model, encoder tokens) → logits}
CLASSIFIER_HEADS: dict[str, Callable[[Any, Tensor], Tensor]] = {
    "videomae": lambda model, tokens: model.classifier(
        tokens[:, 0] if model.fc_norm is None else model.fc_norm(tokens.mean(1))
    ),
    "vjepa2": lambda model, tokens: model.classifier(model.pooler(tokens)),
    "timesformer": lambda model, tokens: model.classifier(tokens[:, 0]),
    "vivit": lambda model, tokens: model.classifier(tokens[:, 0]),
}


def _reset_lock() -> None:
    global _loading_lock
    _loading_lock = threading.RLock()


on_fork(in_child=_reset_lock)


def load_component(class_name: str, folder: Path) -> Any:
    """Load a config or processor with a transformers class, such as `AutoConfig`. Remote code is never run."""
    # The library warns about its own default token IDs for SigLIP, which no embedding depends on.
    with _loading_lock, only_errors_logged("transformers.configuration_utils"), warnings.catch_warnings():
        warnings.simplefilter("ignore", UserWarning)  # some of AST's mel filters are empty, as in the original
        try:
            return getattr(transformers, class_name).from_pretrained(folder, trust_remote_code=False)
        except (ValueError, OSError, KeyError) as error:
            raise WeightsError(
                f"{folder}: not a checkpoint that transformers can read without remote code ({one_line_message(error)})"
            ) from error


def load(path: Path, folder: Path, *, without: Sequence[str] = ()) -> Any:
    """Load the weights at `path` into the model configured in `folder`. Raises WeightsError on any mismatch.

    `without` names the configs of optional encoders to leave out, such as "audio_config".
    """
    with _loading_lock, _silence_loading_report():
        config = load_component("AutoConfig", folder)
        for name in without:
            setattr(config, name, None)
        model_class = get_model_class(config)
        try:
            model, report = model_class.from_pretrained(
                None,
                config=config,
                state_dict=read_checkpoint(path),
                dtype=torch.float32,
                output_loading_info=True,
                ignore_mismatched_sizes=True,  # reported below
            )
        except (RuntimeError, ValueError) as error:
            raise WeightsError(f"{path}: not the weights of this model; {one_line_message(error)}") from error
    labels = {"missing_keys": "missing", "unexpected_keys": "unexpected", "mismatched_keys": "wrong shape"}
    problems = []
    for category, label in labels.items():
        keys = sorted(key for key in map(str, report[category]) if not _is_unused(key, config.model_type))
        if keys:
            problems.append(f"{label}: {', '.join(keys[:MAX_LISTED_TENSORS])}")
    if problems:
        raise WeightsError(f"{path}: not the weights of {model_class.__name__}; {'; '.join(problems)}")
    _register_tensor_attributes(model)
    for module in model.modules():
        if isinstance(module, transformers.PreTrainedModel):
            module.loss_function = None  # exporting reads this property, which warns if it is unset
    return model.eval()


def get_model_class(config: Any) -> Any:
    """Return the model class that saved the checkpoint."""
    name = (config.architectures or [""])[0]
    return getattr(transformers, name, None) or transformers.AutoModel._model_mapping[type(config)]


def infer_encoder_output_shape(
    folder: Path, input_shape: Sequence[int], layer: int | None, is_embedding: bool
) -> tuple[int, ...]:
    """Run the model on the meta device, and return the shape of one input's embedding (D,) or tokens (n, D)."""
    config = load_component("AutoConfig", folder)
    with _loading_lock, torch.inference_mode():
        with torch.device("meta"):
            model = get_model_class(config)(config).eval()
        # Meta must not be the default device here. The library memoizes some tensors, such as BEiT's position indices,
        # and meta tensors in that cache would silently corrupt the real model's output.
        pixels = torch.empty(1, *input_shape, device="meta")
        output = _compute_embeddings(model, pixels) if is_embedding else _compute_tokens(model, pixels, layer)
    return tuple(output.shape[1:])


class VisualEncoder(nn.Module):
    """Images (B, 3, h, w) or clips (B, 3, T, h, w) → pooled tokens, and logits (B, classes) if `predict`.

    Args:
        model: The transformers model.
        pool: "embedding", "mean" or "cls" (B, D); "step" (B, T', D); or "tokens" (B, *grid, D).
        layer: The layer to take tokens from, starting at 1. None for the encoder's final output.
        grid: The token grid: (h', w') for images, (T', h', w') for clips.
        space_first: Whether tokens are ordered (h', w', T') instead of (T', h', w').
        predict: Whether to compute the second output.
        zero_shot: Whether the second output is the text-aligned embedding instead of logits.
    """

    def __init__(
        self,
        model: Any,
        pool: str,
        layer: int | None,
        grid: tuple[int, ...],
        *,
        space_first: bool = False,
        predict: bool,
        zero_shot: bool,
    ) -> None:
        super().__init__()
        self._zero_shot = zero_shot
        self.model = model
        self._pool, self._layer, self._grid = pool, layer, grid
        self._space_first = space_first
        self._predict = predict

    def forward(self, pixels: Tensor) -> tuple[Tensor, Tensor | None]:
        if self._pool == "embedding":
            embeddings = _compute_embeddings(self.model, pixels)
            return embeddings, embeddings if self._zero_shot else None
        tokens = _compute_tokens(self.model, pixels, self._layer)
        pooled = self._pool_tokens(tokens)
        logits = self._compute_logits(pixels, tokens) if self._predict else None
        return pooled, logits

    def _compute_logits(self, pixels: Tensor, tokens: Tensor) -> Tensor:
        if self._zero_shot:
            return _compute_embeddings(self.model, pixels)
        if pixels.dim() == 4:  # images
            return self.model(pixels).logits
        last = tokens if self._layer is None else _compute_tokens(self.model, pixels, None)
        return CLASSIFIER_HEADS[self.model.config.model_type](self.model, last)

    def _pool_tokens(self, tokens: Tensor) -> Tensor:
        """Tokens (B, n, D) → the output that `pool` selects."""
        if self._pool == "cls":
            return tokens[:, 0]
        patches = tokens[:, -math.prod(self._grid) :]  # without a class token
        if self._pool == "mean":
            # A fine-tuned VideoMAE normalizes the mean of its tokens, not each token.
            norm = getattr(self.model, "fc_norm", None) if self._layer is None else None
            return patches.mean(1) if norm is None else norm(patches.mean(1))
        if len(self._grid) == 2:
            return patches.reshape(len(tokens), *self._grid, -1)
        steps, height, width = self._grid
        if self._space_first:
            patches = patches.reshape(len(tokens), height * width, steps, -1).transpose(1, 2)
        grid = patches.reshape(len(tokens), steps, height, width, -1)  # (B, T', h', w', D)
        return grid if self._pool == "tokens" else grid.mean((2, 3))


class AudioEncoder(nn.Module):
    """Spectrograms or waveforms (B, …) → embeddings (B, D) or time steps (B, T', D), and logits if `predict`.

    `layer` selects a hidden state instead of the final output. With `zero_shot`, the embeddings replace the logits.
    """

    def __init__(self, model: Any, layer: int | None, *, predict: bool, zero_shot: bool) -> None:
        super().__init__()
        self._zero_shot = zero_shot
        self._model_type = model.config.model_type
        self.model = model.get_encoder() if self._model_type == "whisper" else model  # without the decoder
        self._layer, self._predict = layer, predict

    def forward(self, inputs: Tensor) -> tuple[Tensor, Tensor | None]:
        if self._model_type == "clap":
            is_longer = torch.zeros(len(inputs), 1, dtype=torch.bool, device=inputs.device)  # windows always fit
            embeddings = self.model.get_audio_features(inputs, is_longer=is_longer).pooler_output
            return embeddings, embeddings if self._zero_shot else None
        encoder = self.model if self._model_type == "whisper" else _get_encoder(self.model)
        if self._model_type == "audio-spectrogram-transformer":
            embeddings = encoder(inputs).pooler_output
            return embeddings, self.model.classifier(embeddings) if self._predict else None
        with nullcontext() if torch.compiler.is_compiling() else _NoLayerDrop():
            output = encoder(inputs, output_hidden_states=self._layer is not None)
        states = output.last_hidden_state if self._layer is None else output.hidden_states[self._layer]
        return states, None


class TransformersTextTower(TextTower):
    """The text side of the weights at `path`, whose config and tokenizer are in `folder`. See `load`."""

    prompt = ""  # precedes every text

    def __init__(self, path: Path, folder: Path, *, without: Sequence[str] = ()) -> None:
        super().__init__()
        self.model = load(path, folder, without=without)
        self._tokenizer: Any = transformers.AutoTokenizer.from_pretrained(folder, trust_remote_code=False)
        model_type, text_config = self.model.config.model_type, self.model.config.text_config
        self._is_siglip = model_type in SIGLIP_TYPES
        self._pads = model_type in FULL_PADDING_TYPES
        offset = text_config.pad_token_id + 1 if model_type == "clap" else 0  # RoBERTa's first position
        self._max_length = min(self._tokenizer.model_max_length, text_config.max_position_embeddings - offset)

    def forward(self, tokens: list[Tensor]) -> tuple[Tensor, None]:
        inputs = dict(zip(INPUT_NAMES, tokens, strict=False))  # SigLIP takes no mask
        return self.model.get_text_features(**inputs).pooler_output, None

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
        scales = [getattr(model, name).exp().item() for name in LOGIT_SCALES if hasattr(model, name)]
        scale = scales[0] if scales else 1.0
        bias = model.logit_bias.item() if hasattr(model, "logit_bias") else None
        return Calibration(scale, bias)

    def get_padding(self) -> tuple[int, int] | None:
        return None if self._pads else (self._tokenizer.pad_token_id or 0, self._max_length)


def _register_tensor_attributes(model: nn.Module) -> None:
    """Register plain tensor attributes, such as VideoMAE's position embeddings, as buffers.

    Otherwise they would stay on the CPU and be copied to the GPU in every forward pass.
    """
    for module in model.modules():
        for name, tensor in list(vars(module).items()):
            if isinstance(tensor, Tensor):
                delattr(module, name)
                module.register_buffer(name, tensor, persistent=False)


def _is_unused(key: str, model_type: str) -> bool:
    """Return whether the features do not depend on this tensor, so that it may be missing or unexpected."""
    return bool(TRAINING_ONLY_TENSORS.search(key)) or (model_type in UNUSED_POOLER_TYPES and ".pooler." in f".{key}")


@contextmanager
def _silence_loading_report() -> Iterator[None]:
    """Suppress transformers' progress bar and loading report. `load` turns the report's warnings into errors."""
    previous_hook = library_logging.set_tqdm_hook(
        lambda create_bar, arguments, options: create_bar(*arguments, **{**options, "disable": True})
    )
    try:
        with only_errors_logged("transformers"):
            yield
    finally:
        library_logging.set_tqdm_hook(previous_hook)


def _get_encoder(model: Any) -> Any:
    """Return the model without its task head."""
    if isinstance(model, transformers.AutoModel._model_mapping.get(type(model.config), ())):
        return model  # a base model, which may still have a submodule named like `base_model_prefix`
    return getattr(model, model.base_model_prefix, model)


def _compute_embeddings(model: Any, pixels: Tensor) -> Tensor:
    """Images (B, 3, h, w) or clips (B, 3, T, h, w) → text-aligned embeddings (B, D)."""
    if pixels.dim() == 4:
        return model.get_image_features(pixels).pooler_output
    clips: Tensor = model.get_video_features(pixels.transpose(1, 2)).pooler_output
    return clips.flatten(1)  # VideoPrism's have an extra axis


def _compute_tokens(model: Any, pixels: Tensor, layer: int | None) -> Tensor:
    """Images (B, 3, h, w) or clips (B, 3, T, h, w) → tokens (B, n, D) of `layer`, or of the encoder's final output."""
    encoder = _get_encoder(model)
    if pixels.dim() == 4:
        encoder = getattr(encoder, "vision_model", encoder)  # the vision tower of an image-text model
    else:
        pixels = pixels.transpose(1, 2)  # transformers expects (B, T, 3, h, w)
    options = {"skip_predictor": True} if encoder.config.model_type == "vjepa2" else {}
    output = encoder(pixels, output_hidden_states=layer is not None, **options)
    if layer is not None:
        num_layers = len(output.hidden_states or ()) - 1  # the first state is the input of the first layer
        if layer > num_layers:
            raise SettingsError(Message("{layer}: the model has {} layers", max(0, num_layers), layer=layer))
    tokens: Tensor = output.last_hidden_state if layer is None else output.hidden_states[layer]
    if len(tokens) != len(pixels):
        raise SettingsError(
            Message("{layer}: this layer processes single frames, not clips", layer=layer),
            hints=[Hint("leave {layer} out")],
        )
    if layer is None and encoder.config.model_type == "clip_vision_model":
        tokens = encoder.post_layernorm(tokens)  # the library applies this to the class token only
    return tokens.flatten(2).transpose(1, 2) if tokens.dim() == 4 else tokens  # flatten feature maps (B, D, h', w')


class _NoLayerDrop(TorchFunctionMode):
    """Keeps the user's random state: wav2vec 2.0 and its relatives draw a number per layer even in eval mode."""

    def __torch_function__(
        self, function: Callable[..., Any], types: Any, args: tuple[Any, ...] = (), kwargs: dict[str, Any] | None = None
    ) -> Any:
        if function is torch.rand and args == ([],):
            return torch.ones([])  # above any probability of dropping the layer
        return function(*args, **(kwargs or {}))
