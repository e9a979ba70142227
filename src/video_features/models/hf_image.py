"""Image encoders from Hugging Face transformers, such as DINOv3 and SigLIP 2, one embedding per frame.

Checkpoints come from the Hub or a local folder. Resizing, cropping and normalization come from the
checkpoint's own processor. See https://github.com/huggingface/transformers.

    hf_image   float32 (N, D): the text-aligned embedding of CLIP or SigLIP, else the class token, else the mean of the
               patch tokens. With `pool`: mean (N, D), cls (N, D) or tokens (N, h, w, D)
"""

import re
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ..errors import SettingsError
from ..extraction import ModelCard, Paper, StreamFields, Training
from ..extraction.layers.selection import OutputSelection
from ..messages import Message, to_message
from ..model_info.model_facts import ModelFacts
from ..settings import FrameSettings, ResizeSettings, setting
from ..weights import Weights
from ._library_transforms import get_input_size
from ._patches import (
    PATCH_STRUCTURE,
    PatchPool,
    check_pooled_shape,
    complete_patch_settings,
    layer_setting,
    pool_setting,
    reads_patches,
)
from ._transformers import CHAT_MODEL_HINT, UNSUPPORTED_MODEL_HINTS
from ._transformers.checkpoint import TransformersCheckpoint, TransformersModel, get_class_labels
from ._transformers.processors import build_processor_transform, inspect_image_processor
from .base import FrameModel

if TYPE_CHECKING:
    from torch import nn

DINO_V2 = Paper(
    key="oquab2024dinov2",
    title="DINOv2: Learning Robust Visual Features without Supervision",
    authors="Oquab, Maxime and Darcet, Timothée and Moutakanni, Théo and Vo, Huy V. and others",
    venue="Transactions on Machine Learning Research",
    year=2024,
    url="https://arxiv.org/abs/2304.07193",
)
DINO_V3 = Paper(
    key="simeoni2025dinov3",
    title="DINOv3",
    authors="Siméoni, Oriane and Vo, Huy V. and Seitzer, Maximilian and Baldassarre, Federico and others",
    year=2025,
    url="https://arxiv.org/abs/2508.10104",
)
SIGLIP_2 = Paper(
    key="tschannen2025siglip2",
    title="SigLIP 2: Multilingual Vision-Language Encoders with Improved Semantic Understanding, Localization, and "
    "Dense Features",
    authors="Tschannen, Michael and Gritsenko, Alexey and Wang, Xiao and Naeem, Muhammad Ferjad and others",
    year=2025,
    url="https://arxiv.org/abs/2502.14786",
)
CARD = ModelCard(
    embedding="One frame: its embedding in the joint image-text space (CLIP, SigLIP). Other models return the class "
    "token or the mean of the patch tokens.",
    papers=(DINO_V2, DINO_V3, SIGLIP_2),
    shapes_are_known=False,
    training=(
        Training(
            range="as in the checkpoint's processor",
            rate="still images",
            source="the checkpoint's `preprocessor_config.json`",
        ),
    ),
)
# Examples. Any other repository works too.
CHECKPOINTS = {
    "facebook/dinov2-base": Weights(license="apache-2.0", paper=DINO_V2.url),
    "facebook/dinov2-small": Weights(license="apache-2.0", paper=DINO_V2.url),
    "facebook/dinov2-with-registers-base": Weights(license="apache-2.0", paper=DINO_V2.url),
    "facebook/dinov3-vitb16-pretrain-lvd1689m": Weights(license="dinov3-license", paper=DINO_V3.url, is_gated=True),
    "google/siglip-base-patch16-224": Weights(license="apache-2.0", paper="https://arxiv.org/abs/2303.15343"),
    "google/siglip2-base-patch16-224": Weights(license="apache-2.0", paper=SIGLIP_2.url),
}
# {unsupported model type: the feature and model to suggest instead}. vit_mae masks random patches, and siglip2 takes
# patches instead of images.
UNSUPPORTED_TYPES = {"vit_mae": "timm, as vit_base_patch16_224.mae", "siglip2": "clip, as ViT-B-16-SigLIP2/webli"}
# The model types whose default output the tests compare with transformers' own output.
TESTED_TYPES = (
    "beit",
    "clip",
    "convnext",
    "dinov2",
    "dinov2_with_registers",
    "dinov3_vit",
    "resnet",
    "siglip",
    "swin",
    "vit",
)
DEFAULT_OUTPUTS = {
    "embedding": "the pooled output of its get_image_features, which may not be a joint image-text embedding",
    "cls": "the class token of its vision encoder, not a joint image-text embedding",
    "mean": "the mean of its vision encoder's tokens, not a joint image-text embedding",
}
# Model types that stay accurate in bf16, as measured by benchmarks/fast.py. Measure a new type with trained weights:
# microsoft/resnet-50, for example, is accurate in bf16 with synthetic weights, but not with its own.
BF16_TYPES = ("siglip", "dinov2", "vit")


@dataclass(frozen=True, kw_only=True)
class HfImageSettings(FrameSettings, ResizeSettings):
    model_name: str = setting(
        "",
        "Checkpoint (no default): OWNER/NAME[@REVISION] on the Hugging Face Hub, such as facebook/dinov2-base, or a "
        "folder. `video-features models hf_image` lists examples.",
        metavar="NAME|DIR",
    )
    pool: PatchPool | None = pool_setting(
        "the text-aligned embedding of CLIP or SigLIP; other models use cls, or mean if they have no class token or "
        "their config has no patch size"
    )
    layer: int | None = layer_setting()
    pred_texts: tuple[str, ...] | None = setting(
        None,
        Message('With {show_pred} and an image-text model: zero-shot prompts, such as "[a dog, a cat]".'),
        metavar="TEXTS",
        changes_model=False,
    )

    def __post_init__(self) -> None:
        super().__post_init__()
        complete_patch_settings(self)


class HfImage(TransformersModel, FrameModel):
    name = "hf_image"
    model_facts = ModelFacts(
        convolves_in_tf32=True,
        fp16_models=(
            "facebook/dinov2-small",
            "google/siglip-base-patch16-224",
            "google/siglip2-base-patch16-224",
            "google/vit-base-patch16-224",
            "microsoft/resnet-50",
        ),
    )
    card = CARD
    weights = CHECKPOINTS
    structure = PATCH_STRUCTURE
    Settings = HfImageSettings
    settings: HfImageSettings

    def configure(self, settings: HfImageSettings) -> HfImageSettings:
        """Set the preprocessing, the pooling and the embedding shape from the checkpoint's config."""
        checkpoint, name = self.checkpoint, settings.model_name
        self.info = info = checkpoint.inspect(_inspect_checkpoint)
        if info["type"] in UNSUPPORTED_TYPES:
            raise SettingsError(f"hf_image does not support {name}; use {UNSUPPORTED_TYPES[info['type']]}")
        self.has_text_encoder = info["has_text_encoder"]
        load_processor = partial(checkpoint.load_processor, "AutoImageProcessor")
        self.transform = build_processor_transform(info["transform"], load_processor, settings)
        size = get_input_size(self.transform, info["size"])
        # The selection says which layers to read and how to pool their tokens. Unless patch tokens are read, use the
        # model's standard output, which for an image-text model is its projected embedding.
        selection = requested = OutputSelection.from_settings(settings)
        if not reads_patches(requested):
            selection = OutputSelection(pool="embedding" if self.has_text_encoder else None)
        explain = partial(_explain_unsupported, name, info["class_name"])
        self._outputs = checkpoint.select_outputs([3, *size], selection, explain)
        layouts = [output.layout for output in self._outputs]  # where each output has its patches and class tokens
        # A model whose config has no patch size defaults to the mean, even if it has a class token. Do not change this
        # rule: outputs do not record which default was used, so a resumed run would mix two kinds of embedding.
        default_pool = "cls" if layouts[0].class_indices and info["has_patch_size"] else "mean"
        self.pool = selection.pool or default_pool
        self._selection = replace(selection, pool=self.pool)
        self.dimension = check_pooled_shape(layouts, self._selection, name)
        self.tolerates_bf16 = info["type"] in BF16_TYPES and requested.is_default
        if info["type"] not in TESTED_TYPES and requested.is_default:
            self.warn_untested(info["class_name"] or info["type"], DEFAULT_OUTPUTS[self.pool])
        return settings

    def get_labels(self) -> list[str] | None:
        return self.info["labels"]

    def get_stream_fields(self) -> StreamFields:
        load_text_encoder = self.load_text_encoder if self.pool == "embedding" else None
        return {**super().get_stream_fields(), "load_text_encoder": load_text_encoder}

    def build_model(self, checkpoint: Path) -> nn.Module:
        if self.settings.modules and self.info["labels"]:
            from ._transformers.modeling_transformers import ImageClassifier, load

            return ImageClassifier(load(checkpoint, self.checkpoint.folder))
        return self.load_encoder("VisualEncoder", checkpoint, selection=self._selection, outputs=self._outputs)


def _explain_unsupported(name: str, class_name: str, library_message: str = "") -> str:
    if not re.search("For(?!ImageClassification)", class_name):  # a task head, as in DetrForObjectDetection
        return to_message(
            f"not an image encoder that transformers supports ({library_message})", hints=UNSUPPORTED_MODEL_HINTS
        )
    examples = f"`video-features models hf_image` lists some, such as {next(iter(CHECKPOINTS))}"
    hints = [examples, *UNSUPPORTED_MODEL_HINTS]
    if class_name.endswith("ForConditionalGeneration"):
        hints.insert(0, CHAT_MODEL_HINT)
    return to_message(f"{name} is a {class_name}, not an image encoder", hints=hints)


def _inspect_checkpoint(checkpoint: TransformersCheckpoint) -> dict[str, Any]:
    """Return the facts that `configure` needs from a checkpoint's config and image processor."""
    from ._transformers.modeling_transformers import get_model_class

    config = checkpoint.load_config()
    class_name = (config.architectures or [""])[0]
    if "Detection" in class_name:  # some detectors do return tokens, but these include object queries
        raise SettingsError(_explain_unsupported(checkpoint.name, class_name))
    vision = getattr(config, "vision_config", config)
    return {
        "type": config.model_type,
        "class_name": class_name,
        # Image-text models such as CLIP have this method.
        "has_text_encoder": hasattr(get_model_class(config), "get_image_features"),
        "has_patch_size": isinstance(getattr(vision, "patch_size", None), int),
        "labels": get_class_labels(config, "ImageClassification"),
        **inspect_image_processor(checkpoint.load_processor("AutoImageProcessor")),
    }
