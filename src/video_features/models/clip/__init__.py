"""CLIP: image embeddings from OpenAI's models and all open_clip models, one per frame.

Models, weights and preprocessing (on PIL images) come from open_clip. OpenAI's models use QuickGELU, as do the others
whose open_clip config asks for it.

    clip   float32 (N, D): the image embedding, not normalized unless `normalize` is set. With `pool`, the patch
           tokens instead: mean (N, D), cls (N, D) or tokens (N, h, w, D)
"""

import logging
import re
import sys
from collections.abc import Callable, Container, Mapping
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

from ..._utils.logs import log_and_ignore
from ...errors import SettingsError, VideoFeaturesError, WeightsError
from ...extraction import ModelCard, Paper, StreamFields, Training, from_pil
from ...extraction.layers.selection import OutputSelection
from ...extraction.predictions.zero_shot import ZeroShotPrompts
from ...messages import Hint, Message, either
from ...model_info.model_facts import ModelFacts
from ...settings import FrameSettings, ResizeSettings, optional_setting, setting
from ...settings.model_kwargs import ModelKwargs
from ...settings.sampling_choices import uses_every_frame
from ...weights import LocalWeights, Weights, disk_cached
from ...weights.resolve import resolve_weights
from ...weights.selection import LoadOptions
from .._hero import HERO
from .._kinetics import get_kinetics_400_labels
from .._library_folders import OPEN_CLIP_WEIGHT_FILES, LibraryFolder, find_library_folder
from .._library_transforms import build_image_transform
from .._patches import (
    PATCH_STRUCTURE,
    PatchPool,
    complete_patch_settings,
    layer_setting,
    pool_setting,
    reads_patches,
    select_patch_layers,
)
from .._text.text_encoder import TextEncoder, build_zero_shot_head
from ..base import FrameModel
from .open_clip_catalog import (
    OPENAI_ARCHITECTURES,
    OPENAI_MODELS,
    ClipInfo,
    build_open_clip_transform,
    check_text_library,
    describe_clip,
    describe_openai_model,
    find_tag_with_own_preprocessing,
    get_repository_license,
    get_weights_location,
    inspect_open_clip_model,
    list_alternative_models,
    list_architectures,
    list_open_clip_models,
    split_model_name,
)
from .text_files import fetch_tokenizer, list_text_files

if TYPE_CHECKING:
    from torch import nn

    from .._text.text_tower import TextTower

log = logging.getLogger(__name__)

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
FEW_TOKENS_BATCH_SIZE = 4  # 50 tokens per frame are too few to pay for reading the weights
HERO_SIDES = {"ViT-B/32": 224, "ViT-B/16": 224, "ViT-L/14": 224, "RN50x4": 288}  # input sizes
CARD = ModelCard(
    embedding="One frame: its embedding in the joint image-text space, not normalized.",
    papers=(PAPER, OPEN_CLIP),
    shown=(*OPENAI_ARCHITECTURES, "ViT-B-32/laion2b_s34b_b79k"),
    training=(
        Training(
            range="the mean and std of the weights' config",
            rate="still images",
            source="[open_clip](https://github.com/mlfoundations/open_clip), and [OpenAI's `clip.py`](https://"
            "github.com/openai/CLIP/blob/main/clip/clip.py)",
        ),
    ),
)


@dataclass(frozen=True, kw_only=True)
class CLIPSettings(FrameSettings, ResizeSettings):
    model_name: str = setting(
        "ViT-B/32",
        Message(
            "Model: OpenAI's RN50, RN101, RN50x4, RN50x16, RN50x64, ViT-B/32, ViT-B/16, ViT-L/14 or ViT-L/14@336px; "
            "open_clip's MODEL/PRETRAINED, such as ViT-B-32/laion2b_s34b_b79k; or a folder that open_clip has saved. "
            "With {weights}, also an architecture of open_clip, such as ViT-B-32, or {} for a checkpoint in OpenAI's "
            "format.",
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
    preprocessing: Literal["open_clip", "hero"] = setting(
        "open_clip",
        "How frames are resized and cropped: open_clip (the original preprocessing), or hero (with FFmpeg, as for the "
        f"published QVHighlights features; only for {', '.join(HERO_SIDES)}).",
        changes_model=False,
    )
    model_kwargs: ModelKwargs | None = optional_setting("model_kwargs")
    pool: PatchPool | None = pool_setting()
    layer: int | None = layer_setting()
    crop_rounding: Literal["even", "up"] = optional_setting("crop_rounding")

    def __post_init__(self) -> None:
        super().__post_init__()
        complete_patch_settings(self)
        kwargs = self.model_kwargs
        if kwargs and self.model_name == CUSTOM:
            hint = Hint("name an architecture of open_clip, as in {model_name}", model_name="ViT-B-32-quickgelu")
            raise SettingsError(Message("{model_name} takes no {model_kwargs}", model_name=CUSTOM), hints=[hint])
        if kwargs and self.preprocessing == HERO:
            raise SettingsError(Message("{preprocessing} cannot be combined with {model_kwargs}", preprocessing=HERO))
        if self.preprocessing == HERO and (self.model_name not in HERO_SIDES or self.resize or self.crop_size):
            raise SettingsError(
                Message(
                    "{preprocessing} needs the model {}, without {resize} and {crop_size}",
                    " or ".join(HERO_SIDES),
                    preprocessing=HERO,
                )
            )


class Clip(FrameModel):
    name = "clip"
    model_facts = ModelFacts(convolves_in_tf32=True, fp16_models=("ViT-B/32",), bf16_models=("ViT-B/32",))
    card = CARD
    accepts_unlisted_models = True
    returns_logits = True
    structure = PATCH_STRUCTURE
    Settings = CLIPSettings
    settings: CLIPSettings
    info: ClipInfo
    folder: LibraryFolder | None = None

    def __init__(self, settings: CLIPSettings, *, predict: bool = False) -> None:
        folder = find_library_folder("clip", settings.model_name, lambda: [CUSTOM, *self.list_models()])
        if folder is not None:
            self.folder = folder
            settings = replace(settings, model_name=folder.get_recorded_name(settings.weights))
        super().__init__(settings, predict=predict)
        name = self._library_name
        self.has_own_weights = settings.weights is not None  # under any model name
        weights = self.select_checkpoint()
        if name == CUSTOM:  # the architecture is inferred from the tensor shapes
            self.info = _inspect_openai_checkpoint(resolve_weights(weights, model=name), settings.weights_key)
        elif name in OPENAI_MODELS and not self._kwargs:
            self.info = describe_openai_model(name)
        else:
            self.info = _inspect_model(name, self._kwargs, self._config_sha256)
            check_text_library(self.model_name, self.info, needs_tokenizer=False)
        self.dimension = self.info["embedding_size"]
        self.selection = OutputSelection.from_settings(settings)
        if reads_patches(self.selection):  # the features come from patch tokens, instead of the model's own pooling
            patch_info = _inspect_patches(name, self._config_sha256, settings, weights)
            self._patch_source, self.dimension = select_patch_layers(patch_info, self.selection, self.model_name)

    @classmethod
    def get_model_facts(cls, settings: CLIPSettings) -> ModelFacts:
        name = settings.model_name
        has_own_size = not settings.crop_size and not settings.model_kwargs
        has_few_tokens = has_own_size and re.search(r"ViT-[SMB][-/]32", name) is not None  # patches of 32 pixels
        return replace(
            super().get_model_facts(settings),
            shares_gpu=name.startswith("ViT-B") and not settings.model_kwargs,
            cpu_batch_size=FEW_TOKENS_BATCH_SIZE if has_few_tokens and uses_every_frame(settings) else 1,
            decoded_side=HERO_SIDES[name] if settings.preprocessing == HERO else None,
        )

    @property
    def _library_name(self) -> str:
        """The model's name or, for a folder, `local-dir:PATH`."""
        return self.model_name if self.folder is None else self.folder.library_name

    @property
    def _config_sha256(self) -> str:
        return "" if self.folder is None else self.folder.hash_config()

    @property
    def _kwargs(self) -> Mapping[str, Any]:
        return self.settings.model_kwargs or ModelKwargs()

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
        if folder := find_library_folder("clip", model_name, cls.list_models):
            return folder.locate_weights()
        location = get_weights_location(model_name)
        tag = split_model_name(model_name)[1]
        if not tag:
            published = [name for name in cls.list_models() if name.startswith(f"{model_name}/")]
            hints = [Hint("give your checkpoint with {weights}")]
            if published:
                hints.append(Hint("name published weights, as in {model_name}", model_name=published[0]))
            raise SettingsError(f"clip {model_name} is an architecture without weights", hints=[either(*hints)])
        paper = PAPER.url if tag == "openai" else ""
        weights = Weights(trained_on=tag, paper=paper, dependencies=list_text_files(model_name))
        if not location["repository"]:
            return replace(weights, url=location["url"], has_unique_name=True)
        # open_clip writes a Hub location as OWNER/NAME/FILE, or as OWNER/NAME/ for its default file names.
        repository, _, filename = location["repository"].rpartition("/")
        weights = replace(weights, repository=repository, license=get_repository_license(repository))
        if filename:
            return replace(weights, filenames=(str(Path(filename).with_suffix(".safetensors")), filename))
        return replace(weights, filenames=OPEN_CLIP_WEIGHT_FILES)

    @classmethod
    def check_settings(cls, settings: CLIPSettings, given: Container[str]) -> None:
        name, kwargs = settings.model_name, settings.model_kwargs or ModelKwargs()
        if settings.weights is None or name == CUSTOM:
            return
        folder = find_library_folder("clip", str(settings.weights.parent))
        if folder is not None and "mean" not in given and not find_library_folder("clip", name):
            _check_preprocessing(folder, name, kwargs)
        if name in OPENAI_ARCHITECTURES:
            if kwargs.keys().isdisjoint(["force_quick_gelu", "quick_gelu"]):
                _check_activation(name, settings.weights, is_default="model_name" not in given)
        elif "/" not in name and name in list_architectures() and not find_library_folder("clip", name):
            tag = find_tag_with_own_preprocessing(name)
            if tag and "mean" not in given and not any(key.startswith("image_") for key in kwargs):
                hint = Hint("if you have fine-tuned those, name them, as in {model_name}", model_name=f"{name}/{tag}")
                log.warning(
                    Message(
                        "{} uses open_clip's default preprocessing, unlike its published weights", name, hints=[hint]
                    )
                )

    def select_checkpoint(self) -> Weights:
        return (
            Weights(path=self.settings.weights) if self.has_own_weights else self.published_weights(self._library_name)
        )

    def get_transform(self) -> Callable[[Any], Any]:
        transform, preprocessing = self.info["transform"], self.info["preprocessing"]
        if self.settings.preprocessing == HERO:
            transform = {**transform, "fields": {**transform["fields"], "rounds_centre_down": True}}  # as FFmpeg does
        return build_image_transform(
            transform, lambda: from_pil(build_open_clip_transform(preprocessing)), self.settings
        )

    def get_stream_fields(self) -> StreamFields:
        fields = super().get_stream_fields()
        if self.folder is not None:
            fields["configuration"] = self._config_sha256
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
        from .modeling_clip import build_image_encoder, read_clip_maps, remove_text_encoder

        clip, _ = self._load_clip(checkpoint)
        if not self.settings.modules:  # which may name any submodule
            remove_text_encoder(clip)
        patches = None
        if reads_patches(self.selection):
            patches = PatchEncoder(clip.visual, read_clip_maps, self.selection, self._patch_source)
        return build_image_encoder(clip, predict=self.predicts, patches=patches)

    def load_text_encoder(self, path: Path) -> TextEncoder:
        self._check_tokenizer()
        load_tower = partial(self._load_text_tower, path)
        variant = f"{self.model_name} {self.has_own_weights} {self._kwargs} {self._config_sha256}"
        return TextEncoder(
            self.model_name,
            load_tower,
            files=[path],
            variant=variant,
            runtime=self.settings.runtime,
            weights_key=self.settings.weights_key,
            weights_by_order=self.settings.weights_by_order,
        )

    def _check_tokenizer(self) -> None:
        if self._library_name != CUSTOM:
            check_text_library(self.model_name, self.info, needs_tokenizer=True)

    def _load_text_tower(self, path: Path) -> TextTower:
        from .modeling_clip import ClipTextTower

        tokenizer_folder = None if self._library_name == CUSTOM else fetch_tokenizer(self._library_name)
        return ClipTextTower(*self._load_clip(path), tokenizer_folder, self._kwargs.get("force_context_length"))

    def _load_clip(self, path: Path) -> tuple[Any, str]:
        """Return the open_clip model, and the name of the architecture whose tokenizer it uses."""
        from .modeling_clip import load_open_clip, load_openai

        name = self._library_name
        if name == CUSTOM:
            return load_openai(path), OPENAI_ARCHITECTURES["ViT-B/32"]
        architecture, _ = split_model_name(name)
        others = list_alternative_models(name) if self.has_own_weights else {}
        # open_clip's own loader would ignore `weights_key`.
        must_fit_exactly = self.has_own_weights or (self.folder is not None and self.settings.weights_key is not None)
        clip = load_open_clip(name, path, must_fit_exactly=must_fit_exactly, kwargs=self._kwargs, others=others)
        return clip, architecture


def _inspect_model(name: str, kwargs: Mapping[str, Any], config_sha256: str) -> ClipInfo:
    """Describe a model from open_clip's catalog, or else by creating it. The result is cached on disk."""
    _, tag = split_model_name(name)
    if tag and not kwargs:
        return inspect_open_clip_model(name)

    @disk_cached("open_clip_torch", "timm", "torchvision")
    def inspect_created(name: str, kwargs: Mapping[str, Any], config_sha256: str) -> ClipInfo:
        from .modeling_clip import inspect_created_model

        return inspect_created_model(name, kwargs)

    return inspect_created(name, kwargs, config_sha256)


def _check_preprocessing(folder: LibraryFolder, name: str, kwargs: Mapping[str, Any]) -> None:
    """Raise SettingsError if the config beside a checkpoint has other preprocessing than the named model."""
    # The config leaves out `force_image_size`, and the user's other arguments replace its values on purpose.
    overrides = {key: value for key, value in kwargs.items() if key == "force_image_size" or key.startswith("image_")}
    try:
        saved = _inspect_model(folder.library_name, overrides, folder.hash_config())
        used = _inspect_model(name, kwargs, "")
    except VideoFeaturesError as error:
        log.debug("Ignoring the config in %s: %s", folder.path, error)
        return
    if saved["preprocessing"] != used["preprocessing"]:
        raise folder.explain_unused_config(name, "preprocessing")


def _check_activation(name: str, path: Path, *, is_default: bool) -> None:
    """Refuse a training checkpoint without a model name, and warn if the name is both OpenAI's and open_clip's."""
    architecture = OPENAI_ARCHITECTURES[name]
    is_ambiguous_name = name == architecture  # RN50 is also open_clip's name for the architecture with GELU
    if not (is_default or is_ambiguous_name) or not _is_training_checkpoint(path):
        return
    if is_default:
        choices = either(
            Hint("name the trained architecture, such as {model_name} for GELU", model_name=architecture),
            Hint("{model_name} for OpenAI's, with QuickGELU", model_name=name),
        )
        raise SettingsError(f"{path}: a training checkpoint does not record its activation", hints=[choices])
    hint = Hint(
        "give {model_kwargs} for GELU, open_clip's default, or {model_name} to keep QuickGELU",
        model_kwargs="force_quick_gelu=False",
        model_name=f"{architecture}-quickgelu",
    )
    log.warning(Message("{}: runs as {}, with QuickGELU, but does not record its activation", path, name, hints=[hint]))


def _is_training_checkpoint(path: Path) -> bool:
    """Return whether a file has a nested state dict, as open_clip's training saves it and published files do not."""

    @disk_cached("torch")
    def has_nested_state(sha256: str) -> bool:
        from ...weights.unpickler import read_without_tensors

        with log_and_ignore(Exception, log, "%s was not written by torch.save", path):
            return "state_dict" in read_without_tensors(path)
        return False

    with log_and_ignore(WeightsError, log, "Not inspecting %s", path):  # loading reports it
        return has_nested_state(resolve_weights(Weights(path=path), model="clip").sha256)
    return False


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


def _inspect_patches(name: str, config_sha256: str, settings: CLIPSettings, weights: Weights) -> dict[str, Any]:
    """Return how the model's layers arrange their patch tokens. The result is cached on disk.

    For the model name "custom", the architecture is inferred from the checkpoint `weights`.
    """
    path, sha256 = None, config_sha256
    if name == CUSTOM:
        file = resolve_weights(weights, model=name)
        path, sha256 = file.path, file.sha256

    # `sha256` is passed only so that it becomes part of the cache key.
    @disk_cached("open_clip_torch", "torch")
    def patch_shapes(
        name: str, kwargs: Mapping[str, Any], sha256: str, key: str | None, all_layers: bool, crop_size: int | None
    ) -> dict[str, Any]:
        from .modeling_clip import inspect_clip_patches

        with LoadOptions(key).apply():
            return inspect_clip_patches(name, kwargs, path, all_layers, crop_size)

    kwargs = settings.model_kwargs or ModelKwargs()
    has_layers = OutputSelection.from_settings(settings).has_layers
    return patch_shapes(name, kwargs, sha256, settings.weights_key, has_layers, settings.crop_size)


def _get_prompts(texts: tuple[str, ...] | None) -> dict[str, str]:
    """Return {label: prompt} for the zero-shot classifier."""
    if texts is not None:
        return {text: text for text in texts}
    return {label: f"a photo of {label}" for label in get_kinetics_400_labels()}
