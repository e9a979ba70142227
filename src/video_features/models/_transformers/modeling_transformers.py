"""Image, video, audio and text encoders from transformers, https://github.com/huggingface/transformers.

A checkpoint is loaded into the same model class that saved it, including any task head, so that missing and unexpected
tensors can be detected. The encoder is then taken from that model. Tensors of parts that do not run may be missing.
"""

import re
import threading
import warnings
import weakref
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

import torch
import transformers
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode
from transformers.utils import logging as library_logging

from ..._utils.log_once import only_errors_logged
from ..._utils.process import on_fork
from ...errors import SettingsError, WeightsError, one_line_message
from ...extraction.layers.positions import PositionTracker
from ...extraction.layers.selection import OutputSelection, Tap, TokenLayout
from ...extraction.layers.token_pooling import LayerTokens, capture_tensors, get_first_tensor, pool_layers, read_tokens
from ...extraction.layers.tracing import find_layouts
from ...extraction.predictions.zero_shot import Calibration
from ...messages import Hint, Message
from ...weights import StateDict, check_finite, read_checkpoint
from ...weights.checkpoint import get_backbone_shapes, to_meta
from ...weights.load_warnings import warn_about_checkpoint
from ...weights.order_matching import OrderMatcher
from ...weights.selection import (
    check_classifier_unused,
    get_load_options,
    has_component,
    is_within,
    remove_compile_wrappers,
    select_backbone,
    strip_prefix,
)
from .._text.portable_tokenizer import CLEANING_STEPS, PortableTokenizer, Tokens, convert_transformers_tokenizer
from .._text.text_tower import TextTower
from . import OWN_MODEL_HINT, UNSUPPORTED_MODEL_HINTS, EncoderOutput

# Only one thread loads at a time, because loading triggers lazy imports and changes transformers' global logging.
_loading_lock = threading.RLock()
MAX_LISTED_TENSORS = 3  # in an error message
# wav2vec 2.0's mask embedding, and the step counter of batch normalization
TRAINING_ONLY_TENSORS = re.compile(r"(^|\.)(masked_spec_embed|num_batches_tracked)$")
CLASSIFIER_MODULES = ("classifier", "lm_head")
# Model types whose pooler weights may be missing from a checkpoint, because only `modules` can read the pooler.
UNUSED_POOLER_TYPES = ("vit", "deit", "beit", "dinov2", "vivit")
ENCODER_ONLY_TYPES = ("whisper", "vjepa2")  # of their base models, only the submodule `encoder` runs
TEXT_PREFIXES = ("text_", "logit_", "prompts_")  # of the parts of a base model that only texts need
LENGTH_ADAPTER = ("intermediate_ffn", "adapter")  # follows the last layer of a speech encoder
# Parts of transformers' task models that follow the embedding, so that leaving them out changes no value
TASK_HEADS = (
    *CLASSIFIER_MODULES,
    *("proj_out", "projector", "layer_weights", "quantizer", "project_hid", "project_q"),
    *("decoder", "encoder_to_decoder", "mask_token", "predictor"),
)
OWN_CONFIG_HINT = Hint(
    "if the trained model had another config or class, give {model_name} a folder with its config.json, whose "
    "`architectures` names a class of transformers, such as VideoMAEForVideoClassification"
)

SIGLIP_TYPES = ("siglip", "siglip2")  # trained on lowercase text, without an attention mask
FULL_PADDING_TYPES = ("videoprism", *SIGLIP_TYPES)  # trained on text padded to the maximum length
# {model type: the `CLEANING_STEPS` that its authors apply before the tokenizer}
TEXT_CLEANING = {
    **dict.fromkeys(SIGLIP_TYPES, ("lowercase",)),
    "videoprism": ("punctuation to spaces", "lowercase", "whitespace", "final period"),  # videoprism/utils.py
}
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
                f"{folder}: not a checkpoint that transformers can read without remote code "
                f"({one_line_message(error)})",
                hints=UNSUPPORTED_MODEL_HINTS,
            ) from error


class OptionalModules(NamedTuple):
    """The submodules whose tensors a checkpoint may lack."""

    heads: Sequence[str] = CLASSIFIER_MODULES  # needed only for predictions
    unused: Sequence[str] = ()

    @property
    def names(self) -> list[str]:
        return [*self.heads, *self.unused]


def load(
    path: Path,
    folder: Path,
    *,
    without: Sequence[str] = (),
    selection: OutputSelection | None = None,
    dtype: torch.dtype = torch.float32,
    needs_head: bool = False,
) -> Any:
    """Load the weights at `path` into the model whose config is in `folder`.

    Raises WeightsError unless all tensors match the model. Without `needs_head`, an unused classifier may differ.
    `without` names the configs of optional encoders to leave out, such as "audio_config". With `selection`, only the
    tensors that compute this output of the visual or audio encoder must match.
    """
    with _loading_lock, _silence_loading_report():
        config = load_component("AutoConfig", folder)
        for name in without:
            setattr(config, name, None)
        state = dict(remove_compile_wrappers(read_checkpoint(path)))
        model, report = _load_state(config, state, path, dtype)
        optional = OptionalModules() if selection is None else _list_optional_modules(model, selection)
        if needs_head:
            optional = OptionalModules(heads=())
        matcher = None
        dropped: list[str] = []
        # If the keys do not match, retry without the prefix that a training script may have added. The keys cannot be
        # compared before the first attempt, because transformers renames legacy keys while loading.
        if _describe_report(report, config.model_type, optional.names):
            matcher = _create_order_matcher(model, state, optional)
            selected, dropped = _select_model_tensors(model, matcher.rename_if_requested(path), path, optional)
            if selected.keys() != state.keys():
                del model
                state = selected
                model, report = _load_state(config, state, path, dtype)
    problems = _describe_report(report, config.model_type, optional.names)
    if problems:
        hints = matcher.suggest() if matcher else []
        raise WeightsError(
            f"{path}: not the weights of {type(model).__name__}; {problems}", hints=hints or [OWN_CONFIG_HINT]
        )
    if dropped:
        _warn_about_dropped_modules(model, dropped, path)
    check_finite({name: tensor for name, tensor in state.items() if name not in report["unexpected_keys"]}, path)
    # Any remaining mismatch is in the classifier, which the check above ignored.
    classifier_problems = _describe_report(report, config.model_type, optional.unused)
    if classifier_problems:
        check_classifier_unused(path, optional.heads, classifier_problems)
    _register_tensor_attributes(model)
    for module in model.modules():
        if isinstance(module, transformers.PreTrainedModel):
            module.loss_function = None  # exporting reads this property, which warns if it is unset
    return model.eval()


def _load_state(config: Any, state: StateDict, path: Path, dtype: torch.dtype) -> tuple[Any, dict[str, Any]]:
    """Return the model, and the library's report of the tensors that did not fit."""
    try:
        return get_model_class(config).from_pretrained(
            None,
            config=config,
            state_dict=dict(state),
            dtype=dtype,
            output_loading_info=True,
            ignore_mismatched_sizes=True,
            use_kernels=False,  # by default, transformers may download compiled code from the Hub and run it
        )
    except (RuntimeError, ValueError) as error:
        raise WeightsError(f"{path}: not the weights of this model; {one_line_message(error)}") from error


def _list_parts(model: nn.Module) -> list[str]:
    """Return the names of a model's direct submodules and parameters that a checkpoint holds."""
    return list(dict.fromkeys(name.partition(".")[0] for name in model.state_dict()))


def _list_heads(model: Any) -> list[str]:
    """Return the parts of a task model beside its base model."""
    base = _get_encoder(model)
    if base is model:
        return [part for part in _list_parts(model) if part in TASK_HEADS and part not in ("decoder", "predictor")]
    return [part for part in _list_parts(model) if part != model.base_model_prefix]


def _list_optional_modules(model: Any, selection: OutputSelection) -> OptionalModules:
    base = _get_encoder(model)
    # Text-aligned embeddings come from the whole model, which may use any head.
    heads = [] if hasattr(model, "get_image_features") else _list_heads(model)
    if selection.pool != "embedding":
        heads.append("visual_projection")
    if _uses_final_norm(selection):
        heads = [head for head in heads if head != "fc_norm"]
    if model.config.model_type in ENCODER_ONLY_TYPES:
        unused = [part for part in _list_parts(base) if part not in ("encoder", *heads)]
    else:
        unused = [part for part in _list_parts(base) if part.startswith(TEXT_PREFIXES)]
    if selection.has_layers and hasattr(model.config, "add_adapter"):
        unused += LENGTH_ADAPTER
    prefixed = [f"{model.base_model_prefix}.{part}" for part in unused]
    return OptionalModules([*CLASSIFIER_MODULES, *heads], [*unused, *prefixed])


def _uses_final_norm(selection: OutputSelection) -> bool:
    """A fine-tuned VideoMAE normalizes the mean of its tokens, not each token."""
    return selection.pool == "mean" and not selection.has_layers


def find_submodules(model: Any, name: str) -> tuple[list[str], list[str]]:
    """Return the submodules that a name in `modules` fits: those of the task head, and the others."""
    heads = [head for head in _list_heads(model) if head != "fc_norm"]
    paths = [path for path, _ in model.named_modules() if f".{path}".endswith(f".{name}")]
    return [path for path in paths if is_within(path, heads)], [path for path in paths if not is_within(path, heads)]


def _warn_about_dropped_modules(model: Any, names: Sequence[str], path: Path) -> None:
    class_name = type(model).__name__
    saved_class = (model.config.architectures or [class_name])[0]
    cause = f"{', '.join(names[:MAX_LISTED_TENSORS])} is not used, because the model runs as {class_name}"
    if saved_class != class_name:
        cause += f" instead of {saved_class}, which transformers lacks"
    hints: list[str | Hint] = ["a loss or a head does not change the embeddings", OWN_CONFIG_HINT, OWN_MODEL_HINT]
    warn_about_checkpoint(path, Message("{}", cause, hints=hints))


def _create_order_matcher(model: Any, state: StateDict, optional: OptionalModules) -> OrderMatcher:
    expected = to_meta(model.state_dict())  # so that the model can be freed
    names = get_backbone_shapes(expected, optional.names)
    return OrderMatcher(state, expected, {name for name in names if not _is_unused(name, model.config.model_type)})


def _select_model_tensors(
    model: Any, state: StateDict, path: Path, optional: OptionalModules
) -> tuple[StateDict, list[str]]:
    """Return the model's tensors, without a key prefix such as `backbone.` that a training script has added.

    The library's own prefix, such as `vit.`, stays, because it separates the encoder's keys from the task head's keys.
    The second result names the saved modules beside the encoder that the model lacks, and that may change its output.

        net.videomae.encoder.…    `prefix` is "net.videomae.", and `root` is "net."
        net.fc_norm.weight        loaded if the model has `fc_norm`, and otherwise named
        loss.weight               ignored
    """
    base = _get_encoder(model)
    shapes = get_backbone_shapes(base.state_dict(), optional.names if base is model else optional.unused)
    inner = "encoder." if all(name.startswith("encoder.") for name in shapes) else ""
    if inner and not has_component(state, next(iter(shapes))):  # the training script kept only this submodule
        prefix, selected = select_backbone(state, strip_prefix(shapes, inner), path)
        return {inner + name: tensor for name, tensor in strip_prefix(selected, prefix).items()}, []
    prefix, selected = select_backbone(state, shapes, path)
    own_prefix = f"{model.base_model_prefix}."
    has_own_prefix = f".{prefix}".endswith(f".{own_prefix}")
    root = prefix.removesuffix(own_prefix) if has_own_prefix else prefix
    removed = prefix if base is model else root
    # Training scripts use the name `model` too, and keep their losses and metrics beside it.
    is_script_prefix = own_prefix == "model." and type(model).__name__ in (model.config.architectures or ())
    reported = prefix if is_script_prefix else root
    own_parts = set(_list_parts(model))
    all_parts = own_parts.union(_list_parts(base))
    kept, dropped = {}, []
    for name, tensor in (state if has_own_prefix else selected).items():
        part = name.removeprefix(prefix if name.startswith(prefix) else root).partition(".")[0]
        parts = all_parts if name.startswith(prefix) else own_parts  # a head may be named like a part of the encoder
        if name.startswith(prefix + inner) or (name.startswith(removed) and part in parts):
            kept[name.removeprefix(removed)] = tensor
        elif name.startswith(reported) and part not in TASK_HEADS:
            dropped.append(part)
    if not has_own_prefix and has_component(state.keys() - selected.keys(), "fc_norm"):
        dropped.append("fc_norm")  # a script has kept it beside its backbone, and it would normalize our embedding
    return kept, list(dict.fromkeys(dropped))


def _describe_report(report: dict[str, Any], model_type: str, ignored: Sequence[str] = ()) -> str:
    """Summarize the mismatched tensors in a `from_pretrained` loading report, or return "" if there are none.

    Unused tensors and tensors in the `ignored` submodules are left out.
    """
    texts_by_problem = {  # {problem: {tensor name: text for the message}}
        "missing": {key: key for key in report["missing_keys"]},
        "unexpected": {key: key for key in report["unexpected_keys"]},
        "wrong shape": {
            key: f"{key} {tuple(shape)}, expected {tuple(expected)}"
            for key, shape, expected in report["mismatched_keys"]
        },
    }
    problems = []
    for problem, texts in texts_by_problem.items():
        listed = sorted(texts[key] for key in texts if not _is_unused(key, model_type) and not is_within(key, ignored))
        if listed:
            problems.append(f"{problem}: {', '.join(listed[:MAX_LISTED_TENSORS])}")
    return "; ".join(problems)


def get_model_class(config: Any) -> Any:
    """Return the model class that saved the checkpoint."""
    name = (config.architectures or [""])[0]
    return getattr(transformers, name, None) or transformers.AutoModel._model_mapping[type(config)]


def set_clip_shape(model: Any, num_frames: int, height: int, width: int) -> None:
    """Make a video model treat clips of this shape as its authors' code does, whatever its config declares."""
    if model.config.model_type == "timesformer":
        # transformers resizes the time embeddings to the clip, but its attention groups the tokens by this number.
        model.config.num_frames = num_frames
    for module in model.modules():
        # transformers resizes these embeddings only on request. Without that, it broadcasts a single frame over them.
        if type(module).__name__ == "VideoPrismTemporalEmbeddings":
            clip = module.position_embeddings.new_empty(1, num_frames, module.position_embeddings.shape[-1])
            module.position_embeddings = nn.Parameter(module.interpolate_pos_encoding(clip).detach())
        # transformers derives each token's rotary position from the config's crop, instead of the input's.
        if type(module).__name__ == "VJEPA2RopeAttention":
            if height != width:
                raise ValueError("its rotary positions need square frames")
            module.grid_size = width // model.config.patch_size


def inspect_encoder(folder: Path, input_shape: Sequence[int], output: str) -> list[EncoderOutput]:
    """Run the model on the meta device, and return the shape and token arrangement of `output`.

    `output` is "embedding" for the text-aligned embedding, "layers" for all hidden states, "tokens" for the final
    tokens with their grid positions, or "sequence" for the final tokens without positions.
    """
    config = load_component("AutoConfig", folder)
    with _loading_lock, torch.inference_mode(False), torch.no_grad():
        with torch.device("meta"):
            model = get_model_class(config)(config).eval()
        if len(input_shape) == 4:
            set_clip_shape(model, *input_shape[1:])
        # Meta must not be the default device here. The library memoizes some tensors, such as BEiT's position indices,
        # and meta tensors in that cache would silently corrupt the real model's output.
        pixels = torch.empty(1, *input_shape, device="meta")
        if output == "layers":
            return _inspect_layers(model, pixels)
        if output == "tokens":
            (layout,) = find_layouts(model, pixels, lambda batch: [_compute_tokens(model, batch)])
            return [EncoderOutput(layout)]
        tensor = _compute_embeddings(model, pixels) if output == "embedding" else _compute_tokens(model, pixels)
    return [EncoderOutput(TokenLayout(tensor.shape[1:-1], tensor.shape[-1]))]


def _inspect_layers(model: Any, pixels: Tensor) -> list[EncoderOutput]:
    """Describe the hidden states, and find the submodule that returns each state."""
    returned: dict[nn.Module, list[weakref.ref[Tensor]]] = defaultdict(list)
    names = {module: name for name, module in model.named_modules()}

    def record(module: nn.Module, inputs: Any, output: Any) -> None:
        tensor = get_first_tensor(output)
        if tensor is not None:
            # `PositionTracker` keeps data for every live tensor, so a strong reference would waste memory.
            returned[module].append(weakref.ref(tensor))

    for module in names:
        module.register_forward_hook(record)
    tracker = PositionTracker(model, pixels)
    with tracker.tracking():
        states = _run_encoder(model, pixels, output_hidden_states=True).hidden_states or ()

    def find_source(state: Tensor) -> str | None:
        for module, outputs in returned.items():
            has_run_once = len(outputs) == 1
            if has_run_once and outputs[0]() is state:
                return names[module]
        return None

    layers = []
    for layer, state in enumerate(states[1:], start=1):  # the first state is the input of the first layer
        layers.append(EncoderOutput(tracker.find_layout(state), layer, find_source(state)))
    return layers


class VisualEncoder(nn.Module):
    """Images (B, 3, h, w) or clips (B, 3, T, h, w) → pooled tokens, and logits (B, classes) if `predict`.

    Args:
        model: The transformers model.
        selection: How to pool the tokens. With `pool="embedding"`, the text-aligned embedding is returned instead.
        outputs: The selected layers, or the encoder's final output.
        predict: Whether `forward` returns logits as its second value, instead of None.
        zero_shot: Whether the second output is the text-aligned embedding instead of logits.
    """

    def __init__(
        self,
        model: Any,
        selection: OutputSelection,
        outputs: Sequence[EncoderOutput],
        *,
        predict: bool,
        zero_shot: bool,
    ) -> None:
        super().__init__()
        self._zero_shot = zero_shot
        self.model = model
        self._selection, self._outputs = selection, outputs
        self._predict = predict

    def get_wrapped_modules(self) -> dict[str, nn.Module]:
        return {"": self.model}

    def forward(self, pixels: Tensor) -> tuple[Tensor, Tensor | None]:
        """Map images or clips to (pooled features, values for predictions or None).

        The second value is the text-aligned embedding for zero-shot classification, or the classifier's logits.
        """
        selection = self._selection
        if selection.pool == "embedding":
            embeddings = _compute_embeddings(self.model, pixels)
            return embeddings, embeddings if self._zero_shot else None
        states = self._compute_layers(pixels) if selection.has_layers else [_compute_tokens(self.model, pixels)]
        layers = [
            read_tokens(state, output.layout, selection) for state, output in zip(states, self._outputs, strict=True)
        ]
        pooled = pool_layers(layers, selection)
        if _uses_final_norm(selection) and getattr(self.model, "fc_norm", None) is not None:
            pooled = self.model.fc_norm(pooled)
        logits = self._compute_logits(pixels, states[0]) if self._predict else None
        return pooled, logits

    def _compute_layers(self, pixels: Tensor) -> list[Tensor]:
        """Return the selected hidden states.

        If each state is the output of a known submodule, hooks capture the states and the later layers are skipped.
        """
        taps = [Tap("output", output.module) for output in self._outputs if output.module]
        if len(taps) == len(self._outputs):
            return capture_tensors(
                lambda: _run_encoder(self.model, pixels), self.model, taps, lambda _, state: state.clone()
            )
        hidden_states = _run_encoder(self.model, pixels, output_hidden_states=True).hidden_states
        return [hidden_states[output.layer] for output in self._outputs]

    def _compute_logits(self, pixels: Tensor, tokens: Tensor) -> Tensor:
        if self._zero_shot:
            return _compute_embeddings(self.model, pixels)
        if pixels.dim() == 4:  # images
            return self.model(pixels).logits
        last = _compute_tokens(self.model, pixels) if self._selection.has_layers else tokens
        return CLASSIFIER_HEADS[self.model.config.model_type](self.model, last)


class ImageClassifier(nn.Module):
    """Maps images (B, 3, h, w) to logits (B, classes), which it returns as both the embeddings and the logits.

    It is used with the `modules` setting, whose hooks require each submodule to run only once per forward pass.
    """

    def __init__(self, model: Any) -> None:
        super().__init__()
        self.model = model

    def get_wrapped_modules(self) -> dict[str, nn.Module]:
        return {"": self.model}

    def forward(self, pixels: Tensor) -> tuple[Tensor, Tensor]:
        logits = self.model(pixels).logits
        return logits, logits


class AudioEncoder(nn.Module):
    """Spectrograms or waveforms (B, …) → embeddings (B, D) or time steps (B, T', D), and logits if `predict`.

    `layers` selects hidden states instead of the final output. With `zero_shot`, the embeddings replace the logits.
    """

    def __init__(
        self, model: Any, selection: OutputSelection, layers: Sequence[int], *, predict: bool, zero_shot: bool
    ) -> None:
        super().__init__()
        self._zero_shot = zero_shot
        self._model_type = model.config.model_type
        self.model = model.get_encoder() if self._model_type == "whisper" else model  # without the decoder
        self._selection, self._layers, self._predict = selection, layers, predict
        if layers:
            # Keep at least one layer. Hidden state 0 is the first layer's input, and is recorded only if it runs.
            self._remove_layers_after(max(1, *layers))
            for name in LENGTH_ADAPTER:
                if hasattr(_get_encoder(self.model), name):
                    setattr(_get_encoder(self.model), name, None)

    def _remove_layers_after(self, last: int) -> None:
        is_whisper = self._model_type == "whisper"
        encoder = self.model if is_whisper else _get_encoder(self.model).encoder
        if last < len(encoder.layers):
            del encoder.layers[last:]
            if is_whisper or getattr(encoder.config, "do_stable_layer_norm", False):
                # Otherwise the final norm would change the output of the layer that has now become the last.
                encoder.layer_norm = nn.Identity()

    def get_wrapped_modules(self) -> dict[str, nn.Module]:
        return {"model.encoder" if self._model_type == "whisper" else "": self.model}

    def forward(self, inputs: Tensor) -> tuple[Tensor, Tensor | None]:
        """Map a batch of audio inputs to (features, values for predictions or None).

        The second value is CLAP's embedding for zero-shot classification, or AST's logits. Speech encoders return their
        last hidden state or the selected layers, and None.
        """
        if self._model_type == "clap":
            # CLAP takes a flag for audio that is longer than its input. Our windows never are.
            is_longer = torch.zeros(len(inputs), 1, dtype=torch.bool, device=inputs.device)
            embeddings = self.model.get_audio_features(inputs, is_longer=is_longer).pooler_output
            return embeddings, embeddings if self._zero_shot else None
        encoder = self.model if self._model_type == "whisper" else _get_encoder(self.model)
        if self._model_type == "audio-spectrogram-transformer":
            embeddings = encoder(inputs).pooler_output
            return embeddings, self.model.classifier(embeddings) if self._predict else None
        if self._model_type == "wav2vec2-bert":
            inputs = inputs.transpose(1, 2)  # (B, bands, T) → (B, T, bands)
        with nullcontext() if torch.compiler.is_compiling() else _NoLayerDrop():
            output = encoder(inputs, output_hidden_states=bool(self._layers))
        if not self._layers:
            return output.last_hidden_state, None
        return pool_layers([LayerTokens(output.hidden_states[layer]) for layer in self._layers], self._selection), None


class TransformersTextTower(TextTower):
    """The text encoder of a transformers checkpoint. `path` has the weights, and `folder` the config and tokenizer."""

    prompt = ""  # precedes every text

    def __init__(self, path: Path, folder: Path, *, without: Sequence[str] = ()) -> None:
        super().__init__()
        self.model = load(path, folder, without=without)
        self._tokenizer: Any = transformers.AutoTokenizer.from_pretrained(folder, trust_remote_code=False)
        model_type, text_config = self.model.config.model_type, self.model.config.text_config
        self._is_siglip = model_type in SIGLIP_TYPES
        self._cleaning = TEXT_CLEANING.get(model_type, ())
        self._pads = model_type in FULL_PADDING_TYPES
        # CLAP's text model, RoBERTa, numbers positions from `pad_token_id + 1`, which leaves fewer for the text.
        offset = text_config.pad_token_id + 1 if model_type == "clap" else 0
        self._max_length = min(self._tokenizer.model_max_length, text_config.max_position_embeddings - offset)

    def forward(self, tokens: list[Tensor]) -> tuple[Tensor, Tensor | None]:
        inputs = dict(zip(INPUT_NAMES, tokens, strict=False))  # SigLIP takes no mask
        output = self.model.get_text_features(**inputs)
        return output.pooler_output, output.last_hidden_state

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
        for step in self._cleaning:
            text = CLEANING_STEPS[step](text)
        return self.prompt + text

    def convert_tokenizer(self) -> PortableTokenizer:
        converted = convert_transformers_tokenizer(
            self._tokenizer, self._max_length, pads=self._pads, cleaning=self._cleaning, has_mask=not self._is_siglip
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
    """Return whether a tensor has no effect on the features, so that a checkpoint may omit or add it."""
    return bool(TRAINING_ONLY_TENSORS.search(key)) or (model_type in UNUSED_POOLER_TYPES and _is_unread_pooler(key))


def _is_unread_pooler(key: str) -> bool:
    """Return whether a tensor belongs to a pooler, and the setting `modules` names no part of a pooler."""
    names = get_load_options().modules
    is_read = any(has_component([name], "pooler") or name in ("dense", "activation") for name in names)
    return has_component([key], "pooler") and not is_read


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
    return clips.flatten(1)  # VideoPrism's embeddings have an extra axis


def _get_visual_encoder(model: Any, pixels: Tensor) -> Any:
    encoder = _get_encoder(model)
    if pixels.dim() == 4:  # an image model may also have a text tower
        return getattr(encoder, "vision_model", encoder)
    return encoder


def _run_encoder(model: Any, pixels: Tensor, *, output_hidden_states: bool = False) -> Any:
    """Return the library's output for images (B, 3, h, w) or clips (B, 3, T, h, w)."""
    encoder = _get_visual_encoder(model, pixels)
    if pixels.dim() == 5:
        pixels = pixels.transpose(1, 2)  # transformers expects (B, T, 3, h, w)
    options = {"skip_predictor": True} if encoder.config.model_type == "vjepa2" else {}
    return encoder(pixels, output_hidden_states=output_hidden_states, **options)


def _compute_tokens(model: Any, pixels: Tensor) -> Tensor:
    """Images or clips → the encoder's final tokens or feature map."""
    tokens: Tensor = _run_encoder(model, pixels).last_hidden_state
    if len(tokens) != len(pixels):
        raise SettingsError("the encoder processes single frames, not clips")
    encoder = _get_visual_encoder(model, pixels)
    if encoder.config.model_type == "clip_vision_model":
        tokens = encoder.post_layernorm(tokens)  # the library applies this to the class token only
    return tokens


class _NoLayerDrop(TorchFunctionMode):
    """Stops LayerDrop from advancing the user's random number generator.

    wav2vec 2.0 and related models call `torch.rand([])` for each layer, even in eval mode.
    """

    def __torch_function__(
        self, function: Callable[..., Any], types: Any, args: tuple[Any, ...] = (), kwargs: dict[str, Any] | None = None
    ) -> Any:
        if function is torch.rand and args == ([],):
            return torch.ones([])  # a layer is dropped only if this value is below the drop probability
        return function(*args, **(kwargs or {}))
