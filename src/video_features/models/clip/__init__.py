"""CLIP: image embeddings from OpenAI's models and all open_clip models, one per frame.

Models, weights and preprocessing (on PIL images) come from open_clip. OpenAI's models use QuickGELU, as do the others
whose open_clip config asks for it.

    clip   float32 (N, D): the image embedding, not normalized unless `normalize` is set. With `pool`, the patch
           tokens instead: mean (N, D), cls (N, D) or tokens (N, h, w, D)
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

from ...errors import SettingsError
from ...extraction import Extractor, ModelCard, Paper, Stream, from_pil, identity, normalize_embeddings
from ...extraction.zero_shot import ZeroShotPrompts
from ...runtimes.base import Array
from ...settings import setting
from ...weights import Weights, disk_cached
from ...weights.resolve import resolve_weights
from .._hero import HERO
from .._kinetics import get_kinetics_400_labels
from .._library_transforms import build_image_transform
from .._patches import PatchSettings
from .._text.text_encoder import TextEncoder, build_zero_shot_head
from .open_clip_catalog import (
    OPENAI_ARCHITECTURES,
    build_open_clip_transform,
    check_text_library,
    get_repository_license,
    get_weights_location,
    inspect_open_clip_model,
    inspect_openai_checkpoint,
    list_alternative_models,
    list_open_clip_models,
    split_model_name,
)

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
CARD = ModelCard(
    row="One frame: its embedding in the joint image-text space, not normalized.",
    papers=(PAPER, OPEN_CLIP),
    shown=(*OPENAI_ARCHITECTURES, "ViT-B-32/laion2b_s34b_b79k"),
    colours={"tagged": "The models were trained on still images"},
)


@dataclass(frozen=True, kw_only=True)
class Settings(PatchSettings):
    model_name: str = setting(
        "ViT-B/32",
        "Model: OpenAI's RN50, RN101, RN50x4, RN50x16, RN50x64, ViT-B/32, ViT-B/16, ViT-L/14 or ViT-L/14@336px; "
        "open_clip's MODEL/PRETRAINED, such as ViT-B-32/laion2b_s34b_b79k; "
        f"or {CUSTOM}, for a checkpoint in OpenAI's format given with --weights.",
        metavar="NAME",
    )
    pred_texts: tuple[str, ...] | None = setting(
        None,
        'With show_pred: zero-shot prompts, such as "[a dog, a cat]".  [default: "a photo of CLASS" for each '
        "Kinetics-400 class]",
        metavar="TEXTS",
        changes_network=False,
    )
    normalize: bool = setting(
        False, "L2-normalize the embeddings.", changes_network=False, is_recorded_by_default=False
    )
    preprocessing: Literal["open_clip", "hero"] = setting(
        "open_clip",
        "How frames are resized and cropped: open_clip (the original preprocessing), or hero (with FFmpeg, as for the "
        f"published QVHighlights features; only for {' and '.join(HERO_SIDES)}).",
        changes_network=False,
        is_recorded_by_default=False,
    )

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.preprocessing == HERO and (self.model_name not in HERO_SIDES or self.resize or self.crop_size):
            raise SettingsError(
                f"preprocessing={HERO} needs model_name={' or '.join(HERO_SIDES)}, without resize and crop_size; got "
                f"model_name={self.model_name}, resize={self.resize}, crop_size={self.crop_size}"
            )

    @property
    def shorter_side(self) -> int | None:  # see `_hero`
        return HERO_SIDES[self.model_name] if self.preprocessing == HERO else None

    @property
    def is_small(self) -> bool:
        return self.model_name.startswith("ViT-B")


@disk_cached("open_clip_torch", unless=lambda: "open_clip" in sys.modules)
def list_models() -> list[str]:
    return list_open_clip_models()


def published_weights(model_name: str) -> Weights:
    if model_name == CUSTOM:
        raise SettingsError(f"clip model_name={CUSTOM} needs weights=PATH (--weights PATH), in OpenAI's format")
    location = get_weights_location(model_name)
    tag = split_model_name(model_name)[1]
    weights = Weights(trained_on=tag, paper=PAPER.url if tag == "openai" else "")
    if not location["repository"]:
        return replace(weights, url=location["url"], has_unique_name=True)
    repository, _, filename = location["repository"].rpartition("/")
    weights = replace(weights, repository=repository, licence=get_repository_license(repository))
    if filename:
        return replace(weights, filenames=(str(Path(filename).with_suffix(".safetensors")), filename))
    return replace(weights, filenames=("open_clip_model.safetensors", "open_clip_pytorch_model.bin"))


def build(settings: Settings, *, predict: bool) -> Extractor:
    name, pool, layer = settings.model_name, settings.pool, settings.layer
    is_custom = settings.weights is not None
    prompts = _get_prompts(settings.pred_texts) if predict else {}
    weights = Weights(path=settings.weights) if is_custom else published_weights(name)
    if name == CUSTOM:  # the architecture is inferred from the tensor shapes
        info = inspect_openai_checkpoint(resolve_weights(weights, model=name))
    else:
        info = inspect_open_clip_model(name)
        check_text_library(name, info, predict=predict)
    transform = info["transform"]
    if settings.preprocessing == HERO:
        transform["fields"]["rounds_centre_down"] = True  # as FFmpeg does
    load_text_encoder = partial(_load_text_encoder, settings, is_custom)
    load_head = partial(build_zero_shot_head, load_text_encoder)
    stream = Stream(
        key="clip",
        model=name,
        weights=weights,
        build_model=partial(_load_model, name, pool, layer, predict, is_custom),
        embedding_shape=(info["embedding_size"],) if pool is None else _infer_patch_shape(name, pool, layer, weights),
        preprocess=build_image_transform(
            transform, lambda: from_pil(build_open_clip_transform(info["preprocessing"])), settings
        ),
        crops=settings.crops,
        postprocess=normalize_embeddings if settings.normalize else identity,
        is_normalized=settings.normalize,
        labels=list(prompts) or None,
        prompts=ZeroShotPrompts(tuple(prompts.values()), load_head) if prompts else None,
        load_text_encoder=load_text_encoder if pool is None else None,
    )
    return Extractor(feature="clip", settings=settings, streams=[stream])


def _load_model(
    name: str, pool: str | None, layer: int | None, predict: bool, is_custom: bool, path: Path
) -> nn.Module:
    from .modeling_clip import build_clip_patch_encoder, build_image_encoder

    clip, _ = _load_clip(name, is_custom, path)
    patches = None if pool is None else build_clip_patch_encoder(clip, pool, layer)
    return build_image_encoder(clip, predict=predict, patches=patches)


def _infer_patch_shape(name: str, pool: str, layer: int | None, weights: Weights) -> tuple[int, ...]:
    @disk_cached("open_clip_torch", "torch")
    def patch_shape(architecture: str, sha256: str, pool: str, layer: int | None) -> list[int]:
        from .modeling_clip import infer_clip_patch_shape

        return list(infer_clip_patch_shape(architecture, None if file is None else file.path, pool, layer))

    file = resolve_weights(weights, model=name) if name == CUSTOM else None
    return tuple(patch_shape(split_model_name(name)[0], file.sha256 if file else "", pool, layer))


class ClipTextEncoder(TextEncoder):
    """A `TextEncoder` that also returns per-token features."""

    def tokens(self, texts: Sequence[str]) -> list[Array]:
        """Return the last layer's output for each text, float32 (tokens, width), without padding."""
        results: list[Array] = []
        for ids, _, features in self.run_batches(texts):
            if features is None:
                raise SettingsError(f"{self.name} does not expose token features; use one of OpenAI's models")
            ends = ids.argmax(axis=1)  # the end-of-text token has the highest ID
            results += [tokens[: end + 1] for tokens, end in zip(features, ends, strict=True)]
        return results


def _load_text_encoder(settings: Settings, is_custom: bool, path: Path) -> ClipTextEncoder:
    if (name := settings.model_name) != CUSTOM:
        check_text_library(name, inspect_open_clip_model(name), predict=True)
    load_tower = partial(_load_text_tower, name, is_custom, path)
    return ClipTextEncoder(name, load_tower, files=[path], variant=f"{name} {is_custom}", runtime=settings.runtime)


def _load_text_tower(name: str, is_custom: bool, path: Path) -> TextTower:
    from .modeling_clip import ClipTextTower

    return ClipTextTower(*_load_clip(name, is_custom, path))


def _load_clip(name: str, is_custom: bool, path: Path) -> tuple[Any, str]:
    """Return the open_clip model, and the name of the architecture whose tokenizer it uses."""
    from .modeling_clip import load_open_clip, load_openai

    if name == CUSTOM:
        return load_openai(path), OPENAI_ARCHITECTURES["ViT-B/32"]
    architecture, tag = split_model_name(name)
    others = list_alternative_models(name) if is_custom else {}
    return load_open_clip(name, architecture, tag, path, is_custom=is_custom, others=others), architecture


def _get_prompts(texts: tuple[str, ...] | None) -> dict[str, str]:
    """Return {label: prompt} for the zero-shot classifier."""
    if texts is not None:
        return {text: text for text in texts}
    return {label: f"a photo of {label}" for label in get_kinetics_400_labels()}
