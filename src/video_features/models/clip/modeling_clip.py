"""Loads open_clip models as image and text encoders.

Radford et al.: Learning Transferable Visual Models From Natural Language Supervision, 2021,
https://arxiv.org/abs/2103.00020. The implementation is https://github.com/mlfoundations/open_clip.
"""

import logging
import math
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from itertools import zip_longest
from pathlib import Path
from types import MappingProxyType
from typing import Any

import open_clip
import torch
from open_clip.convert import convert_state_dict
from open_clip.factory import load_checkpoint
from open_clip.model import CLIP
from open_clip.pretrained import get_pretrained_cfg
from open_clip.tokenizer import HFTokenizer
from open_clip.utils import to_2tuple
from torch import Tensor, nn

from ..._utils.introspection import get_signature
from ...errors import SettingsError, WeightsError, one_line_message
from ...extraction.layers.token_pooling import get_first_tensor
from ...extraction.predictions.heads import TwoPassClassifier, WithHead
from ...extraction.predictions.zero_shot import Calibration
from ...messages import Hint, to_message
from ...weights import (
    ModelVariants,
    StateDict,
    check_finite,
    load_state_dict_strict,
    read_checkpoint,
    unreadable_checkpoint_error,
)
from ...weights.checkpoint import get_backbone_shapes, to_meta, try_loading
from ...weights.meta_init import build_without_init
from ...weights.selection import select_backbone, strip_prefix
from .._library_folders import FOLDER_PREFIX
from .._library_kwargs import (
    GENERAL_KWARGS_HINT,
    check_not_reserved,
    explain_rejected_kwargs,
    list_grid_sides,
    suggest_kwargs,
)
from .._patches.modeling_patches import FeatureMap, PatchEncoder, inspect_patches
from .._text.portable_tokenizer import PortableTokenizer, Tokens, convert_open_clip_tokenizer
from .._text.text_tower import TextTower
from .._transformers import OWN_MODEL_HINT
from .open_clip_catalog import ClipInfo, describe_clip, get_pretrained_config, get_text_config, split_model_name
from .text_files import fetch_text_config

log = logging.getLogger(__name__)

DEFAULT_VIT_WIDTH = 768  # for configs without a width
HEAD_WIDTH = 64  # per attention head, in all OpenAI models
RESNET_STRIDE = 32  # input pixels per position of the last feature map
OPENAI_COMMON_KEYS = ("visual.conv1.weight", "token_embedding.weight", "text_projection")  # in all architectures
OPENAI_METADATA_KEYS = ("input_resolution", "context_length", "vocab_size")  # in OpenAI's checkpoints, but not weights
TEXT_MODULES = ("token_embedding", "transformer", "text", "text_decoder")  # each model class has some of them
# The arguments that `create_model_and_transforms` has in addition to those of `create_model`.
PREPROCESSING_KWARGS = ("image_mean", "image_std", "image_interpolation", "image_resize_mode")


class ImageEncoder(nn.Module):
    """Images (B, 3, h, w) → embeddings (B, D), not normalized."""

    def __init__(self, clip: Any) -> None:
        super().__init__()
        self.clip = clip

    def get_wrapped_modules(self) -> dict[str, nn.Module]:
        return {"": self.clip}

    def forward(self, images: Tensor) -> Tensor:
        embeddings: Tensor = self.clip.encode_image(images, normalize=False)  # CoCa normalizes by default
        return embeddings


def build_image_encoder(clip: Any, *, predict: bool, patches: PatchEncoder | None = None) -> nn.Module:
    """Return the image encoder, or `patches` if given. With `predict`, the second output is the image embedding."""
    if patches is None:
        return WithHead(ImageEncoder(clip), nn.Identity() if predict else None)
    return TwoPassClassifier(patches, ImageEncoder(clip)) if predict else WithHead(patches, None)


def remove_text_encoder(clip: Any) -> None:
    """Free the text encoder's weights, which would otherwise be kept, exported, or moved to the GPU for nothing."""
    for name in TEXT_MODULES:
        if hasattr(clip, name):
            delattr(clip, name)


def read_clip_maps(
    model: Any, images: Tensor, *, indices: list[int] | int | None, norm: bool, stop_early: bool
) -> list[FeatureMap]:
    """Return the feature map and the prefix tokens of each selected layer of an open_clip image encoder."""
    trunk = getattr(model, "trunk", None)  # a timm model, which raises if asked for a class token that it lacks
    output = model.forward_intermediates(
        images,
        indices=indices,
        stop_early=stop_early,
        normalize_intermediates=norm,
        intermediates_only=True,
        output_extra_tokens=trunk is None or getattr(trunk, "cls_token", None) is not None,
    )
    return list(zip_longest(output["image_intermediates"], output.get("image_intermediates_prefix") or ()))


def inspect_clip_patches(
    name: str, kwargs: Mapping[str, Any], path: Path | None, all_layers: bool, crop_size: int | None
) -> dict[str, Any]:
    """Build the image encoder, and return the token layouts that `inspect_patches` finds for it.

    If `path` is given, the architecture is inferred from that checkpoint, which must be in OpenAI's format.
    """
    clip = _create_on_meta_device(name, kwargs) if path is None else load_openai(path)
    size = crop_size or clip.visual.image_size
    height, width = (size, size) if isinstance(size, int) else size
    return inspect_patches(clip.visual, read_clip_maps, (3, height, width), all_layers)


def inspect_created_model(name: str, kwargs: Mapping[str, Any]) -> ClipInfo:
    """Describe a model by creating it without weights. Raises SettingsError if open_clip rejects `kwargs`."""
    pretrained = get_pretrained_config(name)
    architecture, _ = split_model_name(name)
    label = name.removeprefix(FOLDER_PREFIX)
    try:
        clip = _create_on_meta_device(name, {})
        config = open_clip.get_model_config(architecture)
        preprocessing = clip.visual.preprocess_cfg | pretrained
    except (RuntimeError, LookupError, TypeError, ValueError, AttributeError, AssertionError) as error:
        raise WeightsError(
            f"{label}: its config describes no image model of open_clip {open_clip.__version__} "
            f"({one_line_message(error)})",
            hints=["correct the config, or upgrade open_clip_torch"],
        ) from error
    preprocessing |= {key.removeprefix("image_"): kwargs[key] for key in PREPROCESSING_KWARGS if key in kwargs}
    del preprocessing["size"]  # follows the model
    with explain_rejected_kwargs(label, kwargs):
        if kwargs:
            clip = _create_on_meta_device(name, kwargs)
        if not pretrained and clip.traits.requires_naflex_data:
            raise SettingsError(f"{label} needs NaFlex preprocessing, which clip does not have", hints=[OWN_MODEL_HINT])
        embedding_size = kwargs.get("embed_dim", config["embed_dim"])
        return describe_clip(embedding_size, clip.visual.image_size, preprocessing, get_text_config(architecture))


def _create_model(name: str, kwargs: Mapping[str, Any], **options: Any) -> Any:
    """Create a model without loading weights. `kwargs` come from the user, and `options` from this module."""
    # Of the function's own parameters, only `force_…` describe the model. Unknown names go to the model's class.
    reserved = [key for key in get_signature(open_clip.create_model).parameters if not key.startswith("force_")]
    check_not_reserved(kwargs, [*reserved, "pretrained_hf", "jit"])
    architecture, tag = split_model_name(name)
    options |= _get_text_options(name, architecture)
    # open_clip only warns about an activation that does not match the weights.
    options["force_quick_gelu"] = get_pretrained_cfg(architecture, tag).get("quick_gelu", False)
    options |= {key: value for key, value in kwargs.items() if key not in PREPROCESSING_KWARGS}
    with _suppress_random_weights_warning():
        return open_clip.create_model(architecture, load_weights=False, **options)


def _create_on_meta_device(name: str, kwargs: Mapping[str, Any]) -> Any:
    """Create the model on the meta device, which allocates no weights. Falls back to the CPU."""
    try:
        with torch.device("meta"):
            return _create_model(name, kwargs, device="meta").eval()
    except RuntimeError:  # some of timm's image encoders compute with tensors in their constructors
        return build_without_init(partial(_create_model, name, kwargs)).eval()


def _get_text_options(name: str, architecture: str) -> dict[str, Any]:
    """Return options for `open_clip.create_model` that keep it from contacting the Hub for the text encoder."""
    options: dict[str, Any] = {"pretrained_text": False}
    folder = fetch_text_config(name)
    if folder is not None:
        local = {"hf_model_name": str(folder), "hf_model_pretrained": False}
        options["text_cfg"] = get_text_config(architecture) | local
    return options


def _load_tokenizer(architecture: str, folder: Path | None, context_length: int | None) -> Any:
    """Load a transformers tokenizer from `folder`, or open_clip's built-in tokenizer if `folder` is None.

    `open_clip.get_tokenizer` is avoided for a transformers tokenizer, because it would contact the Hub.
    """
    if folder is None:
        return open_clip.get_tokenizer(architecture, context_length)
    config = get_text_config(architecture)
    options = {name: config[name] for name in ("context_length", "tokenizer_mode") if name in config}
    options |= config.get("tokenizer_kwargs", {})
    if context_length is not None:
        options["context_length"] = context_length
    return HFTokenizer(str(folder), **options | {"trust_remote_code": False})


class ClipTextTower(TextTower):
    """The text encoder of an open_clip model. It does not normalize. `architecture` selects the tokenizer."""

    def __init__(
        self, clip: Any, architecture: str, tokenizer_folder: Path | None = None, context_length: int | None = None
    ) -> None:
        super().__init__()
        self.clip = clip
        self._tokenizer = _load_tokenizer(architecture, tokenizer_folder, context_length)

    def forward(self, tokens: list[Tensor]) -> tuple[Tensor, Tensor | None]:
        text_model = getattr(self.clip, "text", self.clip)
        # The last layer's output is the token features. A transformers model includes its final normalization.
        last_layer = getattr(text_model, "ln_final", None) or getattr(text_model, "transformer", None)
        if last_layer is None:
            return self.clip.encode_text(tokens[0], normalize=False), None
        outputs: list[Any] = []
        with last_layer.register_forward_hook(lambda module, inputs, output: outputs.append(output)):
            embeddings = self.clip.encode_text(tokens[0], normalize=False)
        features = get_first_tensor(outputs)
        # CoCa applies `ln_final` after pooling, so its output there has no token axis.
        has_tokens = features is not None and features.shape[:-1] == tokens[0].shape
        return embeddings, features if has_tokens else None

    def tokenize(self, text: str) -> Tokens:
        return self._tokenizer([text]).tolist()

    def is_truncated(self, text: str) -> bool:
        """Return whether the text is too long, by tokenizing it again with room for one more token.

        If the text fits, the extra token is padding, as it is for an empty text.
        """
        return self._find_extra_token(text) != self._find_extra_token("")

    def _find_extra_token(self, text: str) -> Counter[int]:
        (ids,) = self.tokenize(text)
        (longer,) = self._tokenizer([text], context_length=len(ids) + 1).tolist()
        return Counter(longer) - Counter(ids)

    def convert_tokenizer(self) -> PortableTokenizer:
        return convert_open_clip_tokenizer(self._tokenizer)

    def get_calibration(self) -> Calibration:
        bias = getattr(self.clip, "logit_bias", None)
        return Calibration(self.clip.logit_scale.exp().item(), None if bias is None else bias.item())


def load_open_clip(
    name: str,
    path: Path,
    *,
    must_fit_exactly: bool,
    kwargs: Mapping[str, Any] = MappingProxyType({}),
    others: Mapping[str, str] = MappingProxyType({}),
) -> Any:
    """Create an open_clip model with the user's `kwargs`, and load a checkpoint.

    A user's own checkpoint `must_fit_exactly`. Otherwise, open_clip may adapt the weights to `kwargs`.

    `others` maps other model names to their architectures. If the checkpoint belongs to one of those models, the error
    names that model.
    """
    clip = build_without_init(partial(_create_model, name, kwargs))
    if not must_fit_exactly and _load_with_library(clip, path):
        if name.startswith(FOLDER_PREFIX) and "force_image_size" not in kwargs:
            _check_not_resampled(name, kwargs, clip, path)
        return clip
    state = convert_state_dict(clip, _read_weights(path))
    candidates = {} if kwargs else _find_candidates(state, others)  # they are built without `kwargs`
    try:
        load_state_dict_strict(clip, state, path, others=ModelVariants("model_name", candidates))
    except WeightsError as error:
        shapes = get_backbone_shapes(clip.state_dict())
        prefix, selected = select_backbone(state, shapes, path)
        selected = strip_prefix(selected, prefix)
        if get_backbone_shapes(selected).items() <= shapes.items():  # incomplete or not finite: no argument helps
            raise
        hints = _suggest_kwargs(name, kwargs, clip, to_meta(selected))
        if not hints and not to_message(error).hints:
            hints = [GENERAL_KWARGS_HINT]
        raise WeightsError(to_message(error, hints=hints)) from None
    return clip


def _load_with_library(clip: Any, path: Path) -> bool:
    """Load a checkpoint with open_clip's own function, and return whether it fits."""
    try:
        load_checkpoint(clip, str(path))
    except (RuntimeError, KeyError, AssertionError) as error:
        log.debug("open_clip cannot load %s: %s", path, one_line_message(error))
        return False
    except Exception as error:  # not a checkpoint; the libraries raise many exception types
        raise unreadable_checkpoint_error(path, error) from error
    check_finite(clip.state_dict(), path)
    return True


def _check_not_resampled(name: str, kwargs: Mapping[str, Any], clip: Any, path: Path) -> None:
    """Refuse a folder's checkpoint that has another image size than its config, which omits `force_image_size`."""
    state = to_meta(_read_weights(path))
    state = strip_prefix(state, "module.") or state
    saved_sides = list_grid_sides(strip_prefix(state, "visual."))
    if saved_sides and saved_sides != list_grid_sides(clip.visual.state_dict()):
        raise WeightsError(
            f"{path}: was trained at another image size than its config declares",
            hints=_suggest_kwargs(name, kwargs, clip, state) or [GENERAL_KWARGS_HINT],
        )


def _suggest_kwargs(name: str, kwargs: Mapping[str, Any], clip: Any, state: StateDict) -> list[Hint]:
    """Return a hint if the checkpoint fits with another image size or context length."""
    expected = clip.state_dict()
    change = {}
    own_sides = list_grid_sides(strip_prefix(expected, "visual."))
    saved_sides = list_grid_sides(strip_prefix(state, "visual."))
    if own_sides and saved_sides and own_sides != saved_sides:
        height, _ = to_2tuple(clip.visual.image_size)
        patch_size = height // own_sides[0]
        change["force_image_size"] = patch_size * saved_sides[0]
    for key in ("positional_embedding", "text.positional_embedding"):
        if key in state and key in expected and state[key].shape != expected[key].shape:
            change["force_context_length"] = len(state[key])
    return suggest_kwargs(
        kwargs, [change], lambda changed: not try_loading(_create_on_meta_device(name, changed), state)
    )


def _find_candidates(state: StateDict, architectures: Mapping[str, str]) -> dict[str, Callable[[], Any]]:
    """Return {model name: factory} for the architectures whose main dimensions match the checkpoint."""
    state = strip_prefix(state, "module.") or state  # from distributed training
    projection, first_conv = state.get("text_projection"), state.get("visual.conv1.weight")
    if projection is None or first_conv is None:
        return {}
    candidates: dict[str, Callable[[], Any]] = {}
    for name, architecture in architectures.items():
        config = open_clip.get_model_config(architecture)
        if not set(config) <= {"embed_dim", "vision_cfg", "text_cfg", "quick_gelu"}:
            continue  # not a plain CLIP
        width = config["vision_cfg"].get("width", DEFAULT_VIT_WIDTH)
        # The first convolution has `width` output channels in a ViT, and half as many in a ResNet.
        widths = width, width // 2
        text_width = config["text_cfg"].get("width")
        if (text_width, config["embed_dim"]) == tuple(projection.shape) and first_conv.shape[0] in widths:
            candidates[name] = partial(CLIP, **{key: value for key, value in config.items() if key != "quick_gelu"})
    return candidates


def load_openai(path: Path) -> Any:
    """Load a checkpoint in OpenAI's format, inferring the architecture from its tensor shapes."""
    prefix, state = select_backbone(_read_weights(path), dict.fromkeys(OPENAI_COMMON_KEYS), path)
    state = strip_prefix(state, prefix)
    try:
        clip = build_without_init(partial(CLIP, **_infer_config(state), quick_gelu=True))
    except (KeyError, IndexError, ValueError, RuntimeError, AssertionError, ZeroDivisionError) as error:
        raise WeightsError(f"{path}: not a CLIP model in OpenAI's format; {one_line_message(error)}") from error
    load_state_dict_strict(clip, state, path)
    return clip


def _infer_config(state: StateDict) -> dict[str, Any]:
    """Return the open_clip config of an OpenAI checkpoint. A missing tensor raises KeyError with its name."""

    def count_blocks(prefix: str) -> int:
        return len({name.removeprefix(prefix).partition(".")[0] for name in state if name.startswith(prefix)})

    context_length, width = state["positional_embedding"].shape
    text = {
        "context_length": context_length,
        "vocab_size": state["token_embedding.weight"].shape[0],
        "width": width,
        "heads": width // HEAD_WIDTH,
        "layers": count_blocks("transformer.resblocks."),
    }
    if "visual.proj" in state:  # a vision transformer
        vision_width, _, _, patch_size = state["visual.conv1.weight"].shape
        side = patch_size * _grid_side(state["visual.positional_embedding"])
        layers: int | tuple[int, ...] = count_blocks("visual.transformer.resblocks.")
    else:
        vision_width, patch_size = state["visual.layer1.0.conv1.weight"].shape[0], RESNET_STRIDE
        side = patch_size * _grid_side(state["visual.attnpool.positional_embedding"])
        layers = tuple(count_blocks(f"visual.layer{stage}.") for stage in (1, 2, 3, 4))
    vision = {"layers": layers, "width": vision_width, "patch_size": patch_size, "image_size": side}
    return {"embed_dim": state["text_projection"].shape[1], "vision_cfg": vision, "text_cfg": text}


def _grid_side(positions: Tensor) -> int:
    """Return the side of the square grid of patches, from position embeddings (1 + side², width)."""
    return math.isqrt(positions.shape[0] - 1)


def _read_weights(path: Path) -> StateDict:
    state = read_checkpoint(path)
    return {name: tensor for name, tensor in state.items() if name.rpartition(".")[2] not in OPENAI_METADATA_KEYS}


@contextmanager
def _suppress_random_weights_warning() -> Iterator[None]:
    """Suppress open_clip's warning that a model is created without pretrained weights."""

    def is_error(record: logging.LogRecord) -> bool:
        return record.levelno > logging.WARNING

    logger = logging.getLogger("open_clip.factory")
    logger.addFilter(is_error)
    try:
        yield
    finally:
        logger.removeFilter(is_error)
