"""CLIP: image embeddings from OpenAI's models and all open_clip models, one per frame.

Models, weights and preprocessing (on PIL images) come from open_clip. OpenAI's models use QuickGELU, as do the others
whose open_clip config asks for it.

    clip   float32 (N, D): the image embedding, not normalized unless `normalize` is set. With `pool`, the patch
           tokens instead: mean (N, D), cls (N, D) or tokens (N, h, w, D)
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

from ...errors import SettingsError
from ...extraction import ModelCard, Paper, StreamFields, from_pil, normalize_embeddings
from ...extraction.predictions.zero_shot import ZeroShotPrompts
from ...messages import Message
from ...settings import setting
from ...weights import LocalWeights, Weights, disk_cached
from ...weights.resolve import resolve_weights
from ...weights.selection import LoadOptions
from .._hero import HERO
from .._kinetics import get_kinetics_400_labels
from .._library_transforms import build_image_transform
from .._patches import PATCH_STRUCTURE, PatchSettings, select_patch_layers
from .._text.text_encoder import TextEncoder, build_zero_shot_head
from ..base import FrameModel
from .open_clip_catalog import (
    OPENAI_ARCHITECTURES,
    ClipInfo,
    build_open_clip_transform,
    check_text_library,
    describe_clip,
    get_repository_license,
    get_weights_location,
    inspect_open_clip_model,
    list_alternative_models,
    list_open_clip_models,
    split_model_name,
)
from .text_files import fetch_tokenizer, list_text_files

if TYPE_CHECKING:
    from torch import nn

    from .._text.text_tower import TextTower

PAPER = Paper(
    key="radford2021learning",
    title="Learning Transferable Visual Models From Natural Language Supervision",
    authors="Radford, Alec and Kim, Jong Wook and Hallacy, Chris and Ramesh, Aditya and Goh, Gabriel and "
    "Agarwal, Sandhini and Sastry, Girish and Askell, Amanda and Mishkin, Pamela and Clark, Jack and "
    "Krueger, Gretchen and Sutskever, Ilya",
    venue="Proceedings of the 38th International Conference on Machine Learning (ICML)",
    year=2021,
    url="https://arxiv.org/abs/2103.00020",
)
OPEN_CLIP = Paper(
    key="ilharco2021openclip",
    title="OpenCLIP",
    authors="Ilharco, Gabriel and Wortsman, Mitchell and Wightman, Ross and Gordon, Cade and Carlini, Nicholas and "
    "Taori, Rohan and Dave, Achal and Shankar, Vaishaal and Namkoong, Hongseok and Miller, John and "
    "Hajishirzi, Hannaneh and Farhadi, Ali and Schmidt, Ludwig",
    year=2021,
    url="https://doi.org/10.5281/zenodo.5143773",
)
CUSTOM = "custom"
HERO_SIDES = {"ViT-B/32": 224, "RN50x4": 288}  # input sizes of the models that HERO supports
# Models that stay accurate in bf16, as measured with the published weights by benchmarks/fast.py.
BF16_MODELS = ("ViT-B/32",)
CARD = ModelCard(
    embedding="One frame: its embedding in the joint image-text space, not normalized.",
    papers=(PAPER, OPEN_CLIP),
    shown=(*OPENAI_ARCHITECTURES, "ViT-B-32/laion2b_s34b_b79k"),
    colours={"tagged": "The models were trained on still images"},
)


@dataclass(frozen=True, kw_only=True)
class Settings(PatchSettings):
    model_name: str = setting(
        "ViT-B/32",
        Message(
            "Model: OpenAI's RN50, RN101, RN50x4, RN50x16, RN50x64, ViT-B/32, ViT-B/16, ViT-L/14 or ViT-L/14@336px; "
            "open_clip's MODEL/PRETRAINED, such as ViT-B-32/laion2b_s34b_b79k; "
            "or {}, for a checkpoint in OpenAI's format given with {weights}.",
            CUSTOM,
        ),
        metavar="NAME",
    )
    pred_texts: tuple[str, ...] | None = setting(
        None,
        Message(
            'With {show_pred}: zero-shot prompts, such as "[a dog, a cat]".  [default: "a photo of CLASS" for each '
            "Kinetics-400 class]"
        ),
        metavar="TEXTS",
        changes_model=False,
    )
    normalize: bool = setting(False, "L2-normalize the embeddings.", changes_model=False, is_recorded_by_default=False)
    preprocessing: Literal["open_clip", "hero"] = setting(
        "open_clip",
        "How frames are resized and cropped: open_clip (the original preprocessing), or hero (with FFmpeg, as for the "
        f"published QVHighlights features; only for {' and '.join(HERO_SIDES)}).",
        changes_model=False,
        is_recorded_by_default=False,
    )

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.preprocessing == HERO and (self.model_name not in HERO_SIDES or self.resize or self.crop_size):
            raise SettingsError(
                Message(
                    "{preprocessing} needs the model {}, without {resize} and {crop_size}",
                    " or ".join(HERO_SIDES),
                    preprocessing=HERO,
                )
            )

    @property
    def shorter_side(self) -> int | None:
        """The length in pixels to which FFmpeg resizes a frame's shorter side while decoding, or None."""
        return HERO_SIDES[self.model_name] if self.preprocessing == HERO else None

    @property
    def is_small(self) -> bool:
        return self.model_name.startswith("ViT-B")


_Settings = Settings  # for annotations in the class below, whose attribute `Settings` hides the type


class Clip(FrameModel):
    name = "clip"
    card = CARD
    accepts_unlisted_models = True
    returns_logits = True
    structure = PATCH_STRUCTURE
    Settings = Settings
    settings: _Settings
    info: ClipInfo

    def __init__(self, settings: _Settings, *, predict: bool = False) -> None:
        super().__init__(settings, predict=predict)
        self.model_name = name = settings.model_name
        self.is_custom = settings.weights is not None  # the user's own checkpoint, under any model name
        weights = self.select_checkpoint()
        if name == CUSTOM:  # the architecture is inferred from the tensor shapes
            self.info = _inspect_openai_checkpoint(resolve_weights(weights, model=name), settings.weights_key)
        else:
            self.info = inspect_open_clip_model(name)
            check_text_library(name, self.info, predict=False)
        self.dimension = self.info["embedding_size"]
        if settings.reads_patches:  # the features come from patch tokens, instead of the model's own pooling
            patch_info = _inspect_patches(name, settings, weights)
            self._patch_source, self.dimension = select_patch_layers(patch_info, settings.selection, name)
        self.tolerates_bf16 = name in BF16_MODELS and not self.is_custom and settings.pool is None

    @staticmethod
    @disk_cached("open_clip_torch", unless=lambda: "open_clip" in sys.modules)
    def list_models() -> list[str]:
        return list_open_clip_models()

    @classmethod
    def published_weights(cls, model_name: str) -> Weights:
        if model_name == CUSTOM:
            raise SettingsError(
                Message("clip {model_name} needs {weights}, in OpenAI's format", model_name=CUSTOM, weights="PATH")
            )
        location = get_weights_location(model_name)
        tag = split_model_name(model_name)[1]
        paper = PAPER.url if tag == "openai" else ""
        weights = Weights(trained_on=tag, paper=paper, dependencies=list_text_files(model_name))
        if not location["repository"]:
            return replace(weights, url=location["url"], has_unique_name=True)
        # open_clip writes a Hub location as OWNER/NAME/FILE, or as OWNER/NAME/ for its default file names.
        repository, _, filename = location["repository"].rpartition("/")
        weights = replace(weights, repository=repository, license=get_repository_license(repository))
        if filename:
            return replace(weights, filenames=(str(Path(filename).with_suffix(".safetensors")), filename))
        return replace(weights, filenames=("open_clip_model.safetensors", "open_clip_pytorch_model.bin"))

    def select_checkpoint(self) -> Weights:
        return Weights(path=self.settings.weights) if self.is_custom else self.published_weights(self.model_name)

    def get_transform(self) -> Callable[[Any], Any]:
        transform, preprocessing = self.info["transform"], self.info["preprocessing"]
        if self.settings.preprocessing == HERO:
            transform["fields"]["rounds_centre_down"] = True  # as FFmpeg does
        return build_image_transform(
            transform, lambda: from_pil(build_open_clip_transform(preprocessing)), self.settings
        )

    def get_stream_fields(self) -> StreamFields:
        fields = super().get_stream_fields()
        if self.settings.normalize:
            fields["postprocess"] = normalize_embeddings
            fields["is_normalized"] = True
        if self.settings.pool is None:  # only CLIP's default embedding can be compared with text embeddings
            fields["load_text_encoder"] = self.load_text_encoder
        prompts = _get_prompts(self.settings.pred_texts) if self.predicts else {}  # {class label: prompt}
        if prompts:
            self._check_tokenizer()
            head = partial(build_zero_shot_head, self.load_text_encoder)
            fields["labels"] = list(prompts)
            fields["prompts"] = ZeroShotPrompts(tuple(prompts.values()), head)
        return fields

    def build_model(self, checkpoint: Path) -> nn.Module:
        from .._patches.modeling_patches import PatchEncoder
        from .modeling_clip import build_image_encoder, read_clip_maps

        clip, _ = self._load_clip(checkpoint)
        patches = None
        if self.settings.reads_patches:
            patches = PatchEncoder(clip.visual, read_clip_maps, self.settings.selection, self._patch_source)
        return build_image_encoder(clip, predict=self.predicts, patches=patches)

    def load_text_encoder(self, path: Path) -> TextEncoder:
        self._check_tokenizer()
        load_tower = partial(self._load_text_tower, path)
        variant = f"{self.model_name} {self.is_custom}"
        return TextEncoder(
            self.model_name,
            load_tower,
            files=[path],
            variant=variant,
            runtime=self.settings.runtime,
            weights_key=self.settings.weights_key,
        )

    def _check_tokenizer(self) -> None:
        if self.model_name != CUSTOM:
            check_text_library(self.model_name, self.info, predict=True)

    def _load_text_tower(self, path: Path) -> TextTower:
        from .modeling_clip import ClipTextTower

        tokenizer_folder = None if self.model_name == CUSTOM else fetch_tokenizer(self.model_name)
        return ClipTextTower(*self._load_clip(path), tokenizer_folder)

    def _load_clip(self, path: Path) -> tuple[Any, str]:
        """Return the open_clip model, and the name of the architecture whose tokenizer it uses."""
        from .modeling_clip import load_open_clip, load_openai

        name = self.model_name
        if name == CUSTOM:
            return load_openai(path), OPENAI_ARCHITECTURES["ViT-B/32"]
        architecture, tag = split_model_name(name)
        others = list_alternative_models(name) if self.is_custom else {}
        return load_open_clip(name, architecture, tag, path, is_custom=self.is_custom, others=others), architecture


def _inspect_openai_checkpoint(weights: LocalWeights, key: str | None) -> ClipInfo:
    """Infer the embedding size and preprocessing from a checkpoint in OpenAI's format.

    The result is cached on disk under the checkpoint's hash and `key`, the `weights_key` setting.
    """

    @disk_cached("open_clip_torch", "torchvision", "torch")
    def inspect_checkpoint(sha256: str, key: str | None) -> ClipInfo:
        from open_clip import get_pretrained_cfg

        from .modeling_clip import load_openai

        with LoadOptions(key).apply():
            clip = load_openai(weights.path)
        pretrained = get_pretrained_cfg(OPENAI_ARCHITECTURES["ViT-B/32"], "openai")  # the same for all OpenAI models
        return describe_clip(clip.text_projection.shape[1], clip.visual.image_size, pretrained, text_config={})

    return inspect_checkpoint(weights.sha256, key)


def _inspect_patches(name: str, settings: Settings, weights: Weights) -> dict[str, Any]:
    """Return how the model's layers arrange their patch tokens. The result is cached on disk.

    For the model name "custom", the architecture is inferred from the checkpoint `weights`.
    """
    path, sha256 = None, ""
    if name == CUSTOM:
        file = resolve_weights(weights, model=name)
        path, sha256 = file.path, file.sha256

    # `sha256` is passed only so that it becomes part of the cache key.
    @disk_cached("open_clip_torch", "torch")
    def patch_shapes(
        architecture: str, sha256: str, key: str | None, all_layers: bool, crop_size: int | None
    ) -> dict[str, Any]:
        from .modeling_clip import inspect_clip_patches

        with LoadOptions(key).apply():
            return inspect_clip_patches(name, architecture, path, all_layers, crop_size)

    architecture, _ = split_model_name(name)
    return patch_shapes(architecture, sha256, settings.weights_key, settings.selection.has_layers, settings.crop_size)


def _get_prompts(texts: tuple[str, ...] | None) -> dict[str, str]:
    """Return {label: prompt} for the zero-shot classifier."""
    if texts is not None:
        return {text: text for text in texts}
    return {label: f"a photo of {label}" for label in get_kinetics_400_labels()}
