"""Queries open_clip's catalog without building models: names, weights, licenses, dimensions and preprocessing."""

import importlib.util
import sys
from fnmatch import fnmatchcase
from functools import cache
from typing import Any, NamedTuple, TypedDict

import numpy as np

from ...errors import SettingsError, missing_extra_message
from ...messages import Message
from ...runtimes.fallbacks import Conversion
from ...settings import unknown_name_message
from ...weights import disk_cached
from .._library_folders import FOLDER_PREFIX, find_library_folder
from .._library_transforms import describe_transform


class OpenAiModel(NamedTuple):
    architecture: str  # in open_clip, which tags the weights `openai`
    embedding_size: int
    image_size: int
    repository: str


# open_clip's catalog has the same facts. With them here, a first run downloads and verifies the weights while its
# worker is still importing PyTorch.
OPENAI_MODELS = {
    "RN50": OpenAiModel("RN50", 1024, 224, "timm/resnet50_clip.openai"),
    "RN101": OpenAiModel("RN101", 512, 224, "timm/resnet101_clip.openai"),
    "RN50x4": OpenAiModel("RN50x4", 640, 288, "timm/resnet50x4_clip.openai"),
    "RN50x16": OpenAiModel("RN50x16", 768, 384, "timm/resnet50x16_clip.openai"),
    "RN50x64": OpenAiModel("RN50x64", 1024, 448, "timm/resnet50x64_clip.openai"),
    "ViT-B/32": OpenAiModel("ViT-B-32", 512, 224, "timm/vit_base_patch32_clip_224.openai"),
    "ViT-B/16": OpenAiModel("ViT-B-16", 512, 224, "timm/vit_base_patch16_clip_224.openai"),
    "ViT-L/14": OpenAiModel("ViT-L-14", 768, 224, "timm/vit_large_patch14_clip_224.openai"),
    "ViT-L/14@336px": OpenAiModel("ViT-L-14-336", 768, 336, "timm/vit_large_patch14_clip_336.openai"),
}
OPENAI_ARCHITECTURES = {name: model.architecture for name, model in OPENAI_MODELS.items()}
OPENAI_MEAN = (0.48145466, 0.4578275, 0.40821073)
OPENAI_STD = (0.26862954, 0.26130258, 0.27577711)

# open_clip declares no licenses.
# {Hub repository pattern: license}, from the repositories' model cards unless a comment names another source.
LICENSES = {
    "timm/*.openai": "mit",  # LICENSE of https://github.com/openai/CLIP; timm's model cards differ
    "timm/*.metaclip*": "cc-by-nc-4.0",
    "timm/eva*": "mit",
    "timm/*.yfcc15m": "mit",
    "timm/*.cc12m": "mit",
    "timm/*.laion*": "mit",  # also LICENSE of https://github.com/mlfoundations/open_clip, which released them
    "timm/ViT-*-SigLIP*": "apache-2.0",
    "timm/PE-Core-*": "apache-2.0",
    "timm/MobileCLIP2-*": "apple-amlr",
    "apple/MobileCLIP-*": "apple-amlr",
    "apple/DFN*": "apple-amlr",
    "laion/CLIP-*": "mit",
    "laion/*CoCa-*": "mit",
    "UCSC-VLAA/ViT-*-CLIPA-*": "apache-2.0",
    "jienengchen/ViTamin-*": "mit",
    "visheratin/nllb-*": "cc-by-nc-4.0",
}


class ClipInfo(TypedDict):
    """What a run needs to know before the model is built. It is cached as JSON."""

    embedding_size: int
    preprocessing: dict[str, Any]  # the fields of open_clip's `PreprocessCfg`
    transform: Conversion  # the equivalent `ImageTransform`, if there is one
    text_model: bool  # whether the text encoder comes from transformers
    text_tokenizer: bool  # whether the tokenizer comes from transformers


@cache
def list_open_clip_models() -> list[str]:
    """Return OpenAI's names, and `architecture/tag` of all weights that open_clip lists."""
    import open_clip

    # The list includes audio models.
    names = [
        f"{architecture}/{tag}"
        for architecture, tag in open_clip.list_pretrained()
        if "vision_cfg" in open_clip.get_model_config(architecture)
    ]
    return [*OPENAI_ARCHITECTURES, *names]


@disk_cached("open_clip_torch", unless=lambda: "open_clip" in sys.modules)
def list_architectures() -> list[str]:
    """Return open_clip's architectures for images, whether or not they have published weights."""
    import open_clip

    return [name for name in open_clip.list_models() if "vision_cfg" in open_clip.get_model_config(name)]


def split_model_name(name: str) -> tuple[str, str]:
    """Return open_clip's model name and pretrained tag. A plain architecture and a folder have the tag ""."""
    if name.startswith(FOLDER_PREFIX):
        return name, ""
    if name in OPENAI_ARCHITECTURES:
        return OPENAI_ARCHITECTURES[name], "openai"
    architecture, _, tag = name.partition("/")
    return architecture, tag


def list_alternative_models(name: str) -> dict[str, str]:
    """Return {model name: architecture} of the models that a mismatched checkpoint may belong to.

    For an OpenAI model, the candidates are OpenAI's models. Otherwise they are one model per architecture, preferably
    with the same tag.
    Tensor shapes do not reveal whether a checkpoint uses QuickGELU, so QuickGELU architectures come last.
    """
    if name in OPENAI_ARCHITECTURES:
        return OPENAI_ARCHITECTURES
    _, own_tag = split_model_name(name)
    if not own_tag:  # keep the activation that the user has chosen
        has_quick_gelu = name.endswith("-quickgelu")
        return {other: other for other in list_architectures() if other.endswith("-quickgelu") == has_quick_gelu}
    pairs = [split_model_name(other) for other in list_open_clip_models()]  # (architecture, tag)
    pairs.sort(key=lambda pair: (pair[0].endswith("-quickgelu"), pair[1] != own_tag))
    tags: dict[str, str] = {}
    for architecture, tag in pairs:
        if tag != "openai":
            tags.setdefault(architecture, tag)
    return {f"{architecture}/{tag}": architecture for architecture, tag in tags.items()}


def get_weights_location(name: str) -> dict[str, str]:
    """Return the URL and the Hub repositories of a model's weights, text encoder config and tokenizer.

    A location that the model does not have is "".
    """
    if name in OPENAI_MODELS:
        return {"url": "", "repository": f"{OPENAI_MODELS[name].repository}/", "text_model": "", "tokenizer": ""}
    return _look_up_weights_location(name)


# Skip the disk cache once open_clip is imported. The lookup is then instant, and listing all models would otherwise
# write one cache file per model.
@disk_cached("open_clip_torch", unless=lambda name: "open_clip" in sys.modules)
def _look_up_weights_location(name: str) -> dict[str, str]:
    config = get_pretrained_config(name)
    text = get_text_config(split_model_name(name)[0])
    return {
        "url": config.get("url", ""),
        "repository": config.get("hf_hub", ""),
        "text_model": text.get("hf_model_name", ""),
        "tokenizer": text.get("hf_tokenizer_name", ""),
    }


def get_text_config(architecture: str) -> dict[str, Any]:
    import open_clip

    config = open_clip.get_model_config(architecture) or {}
    return config.get("text_cfg") or config.get("multimodal_cfg", {})  # MaMMUT's text encoder is its decoder


def get_pretrained_config(name: str) -> dict[str, Any]:
    """Return open_clip's entry for the weights: location, preprocessing and activation. Empty without a tag."""
    import open_clip

    names = list_open_clip_models()
    if name not in names:
        if name in list_architectures() or (name.startswith(FOLDER_PREFIX) and find_library_folder("clip", name)):
            return {}
        if "/" not in name:
            names = [*OPENAI_ARCHITECTURES, *list_architectures()]
        raise SettingsError(
            unknown_name_message(Message("clip {model_name}"), name, names, see="video-features models clip")
        )
    return open_clip.get_pretrained_cfg(*split_model_name(name))


def describe_openai_model(name: str) -> ClipInfo:
    """Describe one of `OPENAI_MODELS` without importing open_clip."""
    model = OPENAI_MODELS[name]
    size = (model.image_size, model.image_size)
    mean, std = np.array([OPENAI_MEAN, OPENAI_STD], np.float32).tolist()  # rounded as in torchvision's `Normalize`
    fields = {"resize": [model.image_size], "interpolation": "bicubic", "crop": size, "mean": mean, "std": std}
    return ClipInfo(
        embedding_size=model.embedding_size,
        preprocessing={
            "size": size,
            "mode": "RGB",
            "mean": OPENAI_MEAN,
            "std": OPENAI_STD,
            "interpolation": "bicubic",
            "resize_mode": "shortest",
            "fill_color": 0,
        },
        transform=Conversion(fields=fields, error=None),
        text_model=False,
        text_tokenizer=False,
    )


@disk_cached("open_clip_torch", "torchvision")
def inspect_open_clip_model(name: str) -> ClipInfo:
    import open_clip

    pretrained = get_pretrained_config(name)
    architecture, _ = split_model_name(name)
    config = open_clip.get_model_config(architecture)
    image_size = config["vision_cfg"]["image_size"]
    return describe_clip(config["embed_dim"], image_size, pretrained, get_text_config(architecture))


@disk_cached("open_clip_torch")
def find_tag_with_own_preprocessing(architecture: str) -> str | None:
    """Return one of an architecture's pretrained tags, if none of them uses open_clip's default preprocessing."""
    import open_clip
    from open_clip.transform import PreprocessCfg, merge_preprocess_dict

    default = merge_preprocess_dict(PreprocessCfg(), {})
    tags = open_clip.list_pretrained_tags_by_model(architecture)
    published = [merge_preprocess_dict(default, open_clip.get_pretrained_cfg(architecture, tag)) for tag in tags]
    return tags[0] if tags and default not in published else None


def describe_clip(
    embedding_size: int, image_size: int | tuple[int, int], pretrained: dict[str, Any], text_config: dict[str, Any]
) -> ClipInfo:
    """Collect a model's `ClipInfo`.

    `pretrained` is open_clip's config for the weights, which may override the default preprocessing.
    """
    from open_clip.transform import PreprocessCfg, merge_preprocess_dict

    size = (image_size, image_size) if isinstance(image_size, int) else tuple(image_size)
    preprocessing = merge_preprocess_dict(PreprocessCfg(size=size), pretrained)
    return ClipInfo(
        embedding_size=embedding_size,
        preprocessing=preprocessing,
        transform=describe_transform(build_open_clip_transform(preprocessing)),
        text_model="hf_model_name" in text_config,
        text_tokenizer="hf_tokenizer_name" in text_config,
    )


def build_open_clip_transform(preprocessing: dict[str, Any]) -> Any:
    from open_clip.transform import PreprocessCfg, image_transform_v2

    return image_transform_v2(PreprocessCfg(**preprocessing), is_train=False)


def check_text_library(name: str, info: ClipInfo, *, needs_tokenizer: bool) -> None:
    """Raise SettingsError if the model's text encoder or tokenizer needs transformers, and it is not installed."""
    needed = info["text_model"] or (needs_tokenizer and info["text_tokenizer"])
    if needed and importlib.util.find_spec("transformers") is None:
        raise SettingsError(missing_extra_message(f"clip {name}", "transformers"))


def get_repository_license(repository: str) -> str:
    return next((name for pattern, name in LICENSES.items() if fnmatchcase(repository, pattern)), "")
