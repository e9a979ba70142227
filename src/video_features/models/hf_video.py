"""Video encoders from Hugging Face transformers, such as V-JEPA 2 and VideoMAE, one embedding per clip.

Any video encoder checkpoint works, from the Hub or a local folder. Resizing, cropping and normalization come from the
checkpoint's own processor, except for `TRAINED_NORMALIZATIONS`, and the default frame rate from `ENCODER_TRAITS`. See
https://github.com/huggingface/transformers.

    hf_video   float32 (N, D): the mean of the tokens. With `pool`: cls (N, D), step (N, D) with one embedding per
               time step, or tokens (N, T', h', w', D)
"""

import re
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

import numpy as np

from ..errors import SettingsError
from ..extraction import ImageTransform, ModelCard, Paper, StreamFields, TimeSteps, Training, Window
from ..extraction.layers.selection import OutputSelection
from ..messages import Hint, Message
from ..model_info.model_facts import ModelFacts
from ..settings import ClipSettings, ResizeSettings, setting
from ..settings.sampling_choices import list_unused_settings
from ..settings.shared import Group
from ..settings.visual_settings import AUTO_TAIL_HELP
from ..weights import Weights
from ._library_transforms import get_input_size
from ._patches import PATCH_STRUCTURE, check_pooled_shape
from ._transformers import UNSUPPORTED_MODEL_HINTS, EncoderOutput
from ._transformers.checkpoint import TransformersCheckpoint, TransformersModel, get_class_labels
from ._transformers.processors import build_processor_transform, inspect_image_processor
from .base import ClipModel

if TYPE_CHECKING:
    from torch import nn

V_JEPA_2 = Paper(
    key="assran2025vjepa2",
    title="V-JEPA 2: Self-Supervised Video Models Enable Understanding, Prediction and Planning",
    authors="Assran, Mido and Bardes, Adrien and Fan, David and Garrido, Quentin and Howes, Russell and others",
    year=2025,
    url="https://arxiv.org/abs/2506.09985",
)
VIDEO_MAE = Paper(
    key="tong2022videomae",
    title="VideoMAE: Masked Autoencoders are Data-Efficient Learners for Self-Supervised Video Pre-Training",
    authors="Tong, Zhan and Song, Yibing and Wang, Jue and Wang, Limin",
    venue="Advances in Neural Information Processing Systems (NeurIPS)",
    year=2022,
    url="https://arxiv.org/abs/2203.12602",
)
VIDEO_PRISM = Paper(
    key="zhao2024videoprism",
    title="VideoPrism: A Foundational Visual Encoder for Video Understanding",
    authors="Zhao, Long and Gundavarapu, Nitesh B. and Yuan, Liangzhe and Zhou, Hao and others",
    venue="Proceedings of the 41st International Conference on Machine Learning (ICML)",
    year=2024,
    url="https://arxiv.org/abs/2402.13217",
)
X_CLIP = Paper(
    key="ni2022xclip",
    title="Expanding Language-Image Pretrained Models for General Video Recognition",
    authors="Ni, Bolin and Peng, Houwen and Chen, Minghao and Zhang, Songyang and Meng, Gaofeng and Fu, Jianlong and "
    "Xiang, Shiming and Ling, Haibin",
    venue="Proceedings of the European Conference on Computer Vision (ECCV)",
    year=2022,
    url="https://arxiv.org/abs/2208.02816",
)
TIMESFORMER = Paper(
    key="bertasius2021timesformer",
    title="Is Space-Time Attention All You Need for Video Understanding?",
    authors="Bertasius, Gedas and Wang, Heng and Torresani, Lorenzo",
    venue="Proceedings of the 38th International Conference on Machine Learning (ICML)",
    year=2021,
    url="https://arxiv.org/abs/2102.05095",
)
VIVIT = Paper(
    key="arnab2021vivit",
    title="ViViT: A Video Vision Transformer",
    authors="Arnab, Anurag and Dehghani, Mostafa and Heigold, Georg and Sun, Chen and Lučić, Mario and "
    "Schmid, Cordelia",
    venue="Proceedings of the IEEE/CVF International Conference on Computer Vision (ICCV)",
    year=2021,
    url="https://arxiv.org/abs/2103.15691",
)
CARD = ModelCard(
    embedding="One clip: the text-aligned embedding if the model has a text encoder, otherwise the mean of the "
    "tokens. The `pool` setting selects other outputs, such as the class token.",
    papers=(V_JEPA_2, VIDEO_MAE, VIDEO_PRISM, X_CLIP, TIMESFORMER, VIVIT),
    shapes_are_known=False,
    bt601_decoder="The authors of [TimeSformer](https://github.com/facebookresearch/TimeSformer/blob/a5ef29a7b726/"
    "timesformer/datasets/decoder.py) read videos with PyAV before version 17; the authors of [ViViT](https://"
    "github.com/deepmind/dmvr/blob/adf78b7a8edd/examples/generate_from_file.py) read JPEG files that the `ffmpeg` "
    "command wrote",
    training=(
        Training(
            models="V-JEPA 2",
            range="ImageNet's mean and std",
            rate="4 fps in pretraining, 7.5 or 15 in the evaluations. The default is the demo's 15",
            source="[configs and demo](https://github.com/facebookresearch/vjepa2/tree/c2963a47433e)",
        ),
        Training(
            models="VideoMAE",
            range="ImageNet's mean and std",
            rate="7.5 fps",
            source="[`kinetics.py`](https://github.com/MCG-NJU/VideoMAE/blob/14ef8d856287/kinetics.py) and the "
            "scripts for Kinetics",
        ),
        Training(
            models="TimeSformer",
            range="mean 0.45, std 0.225",
            rate="8 frames in 8.5 s",
            source="[configs](https://github.com/facebookresearch/TimeSformer/tree/a5ef29a7b726/configs/Kinetics)",
        ),
        Training(
            models="ViViT",
            range="−1 to 1, which replaces the processor's range for Google's checkpoints",
            rate="12.5 fps",
            source="[`vivit_base_k400.py`](https://github.com/google-research/scenic/blob/03c3032af3e4/scenic/"
            "projects/vivit/configs/kinetics400/vivit_base_k400.py)",
        ),
        Training(
            models="VideoPrism",
            range="0 to 1",
            rate="16 frames of a whole video, taken to last 10 s",
            source="[demo](https://github.com/google-deepmind/videoprism/blob/d481d91b9bf8/videoprism/colabs/"
            "videoprism_video_encoder_demo.ipynb)",
        ),
        Training(
            models="X-CLIP",
            range="ImageNet's mean and std",
            rate="8 frames of a Kinetics video, which lasts 10 s",
            source="[`build.py`](https://github.com/microsoft/VideoX/blob/1744b2159c3d/X-CLIP/datasets/build.py)",
        ),
    ),
)
NON_COMMERCIAL = "cc-by-nc-4.0"


@dataclass(frozen=True)
class EncoderTraits:
    """Properties of an architecture that its config does not declare."""

    fps: Callable[[int], float] | None = None  # clip length → the authors' sampling rate, usually for Kinetics-400
    has_class_token: bool = False  # knowing this avoids running the model to find the position of each token
    has_text_encoder: bool = False
    loops_short_videos: bool = False  # most authors repeat the last frame

    @property
    def default_pool(self) -> Literal["embedding", "mean"]:
        return "embedding" if self.has_text_encoder else "mean"


# The keys are the `model_type` of a config. Each comment gives the authors' frame sampling and its source.
ENCODER_TRAITS = {
    # Every 2nd frame at 30 fps, as in the demo (vjepa2, notebooks/vjepa2_demo.py). Pretraining takes 4 fps, and the
    # evaluations a step of 2 or 4 (configs/train, configs/eval).
    "vjepa2": EncoderTraits(lambda frames: 15),
    "videomae": EncoderTraits(lambda frames: 7.5),  # every 4th at 30 fps (VideoMAE, scripts/kinetics/…/finetune.sh)
    # From the first to the last of 256 frames at 30 fps (TimeSformer, configs/Kinetics, datasets/decoder.py)
    "timesformer": EncoderTraits(lambda frames: (frames - 1) * 30 / 255, has_class_token=True),
    # Every 2nd frame at 25 fps (scenic, vivit/configs/kinetics400; paper, 4.1), looped (dmvr, processors.py)
    "vivit": EncoderTraits(lambda frames: 12.5, has_class_token=True, loops_short_videos=True),
    # The frames are spread evenly over 10 s (videoprism, colabs; VideoX, X-CLIP/datasets/build.py)
    "videoprism_vision_model": EncoderTraits(lambda frames: frames / 10),
    "videoprism": EncoderTraits(lambda frames: frames / 10, has_text_encoder=True),
    "xclip": EncoderTraits(lambda frames: frames / 10, has_text_encoder=True),
}
CLASSIFIER_TYPES = ("vjepa2", "videomae", "timesformer", "vivit")  # see `modeling_transformers.CLASSIFIER_HEADS`
# {pattern of repository names: the (mean, std) of their training}. These weights do not rely on their processor's
# config: transformers' default options center ViViT's pixels twice, which gives -3 to 1, and normalize VideoPrism's. A
# checkpoint that was fine-tuned with such a processor needs that processor's range.
TRAINED_NORMALIZATIONS = {
    r"vivit-b-16x2(-kinetics400)?": ((0.5, 0.5, 0.5), (0.5, 0.5, 0.5)),
    r"videoprism(-lvt)?-(base|large)-f\d+r288": ((0.0, 0.0, 0.0), (1.0, 1.0, 1.0)),
}
# Examples. Any other repository works too.
CHECKPOINTS = {
    "facebook/vjepa2-vitl-fpc64-256": Weights(license="mit", paper=V_JEPA_2.url),
    "facebook/vjepa2-vith-fpc64-256": Weights(license="mit", paper=V_JEPA_2.url),
    "facebook/vjepa2-vitg-fpc64-256": Weights(license="apache-2.0", paper=V_JEPA_2.url),
    "MCG-NJU/videomae-base": Weights(license=NON_COMMERCIAL, paper=VIDEO_MAE.url),
    "MCG-NJU/videomae-large": Weights(license=NON_COMMERCIAL, paper=VIDEO_MAE.url),
    "MCG-NJU/videomae-base-finetuned-kinetics": Weights(license=NON_COMMERCIAL, paper=VIDEO_MAE.url),
    # The `main` branch of these repositories has only Flax weights. The weights for transformers are in pull requests.
    # We pin the commits that mteb evaluates (mteb/models/model_implementations/videoprism_models.py).
    "google/videoprism-base-f16r288": Weights(
        revision="2be2ef51d0d611d0fadf21a6d1470a4ad4af9249", license="apache-2.0", paper=VIDEO_PRISM.url
    ),
    "google/videoprism-lvt-base-f16r288": Weights(
        revision="fb6de9f0eb7bc285be86bdca1cf7daa3e3ef51ff", license="apache-2.0", paper=VIDEO_PRISM.url
    ),
    "microsoft/xclip-base-patch32": Weights(license="mit", paper=X_CLIP.url),
    "facebook/timesformer-base-finetuned-k400": Weights(license=NON_COMMERCIAL, paper=TIMESFORMER.url),
    "google/vivit-b-16x2-kinetics400": Weights(license="mit", paper=VIVIT.url),
}


@dataclass(frozen=True, kw_only=True)
class HfVideoSettings(ClipSettings, ResizeSettings):
    model_name: str = setting(
        "",
        "Checkpoint (no default): OWNER/NAME[@REVISION] on the Hugging Face Hub, such as "
        "facebook/vjepa2-vitl-fpc64-256, or a folder. `video-features models hf_video` lists checkpoints with a known "
        "clip length and frame rate.",
        metavar="NAME|DIR",
    )
    step_size: int | None = setting(
        None, Message("Stride between clips, in frames.  [default: {stack_size}]"), metavar="N"
    )
    # Keep the same order in api.py: `typing` caches unions regardless of order, so `--help` shows the first it saw.
    pool: Literal["embedding", "mean", "cls", "step", "tokens"] | None = setting(  # type: ignore[assignment]
        None,
        "What to save for each clip: the text-aligned embedding of X-CLIP or VideoPrism LVT (embedding), the mean of "
        "the tokens (mean), the class token (cls), one embedding per time step within the clip (step), or all tokens "
        "(tokens).  [default: embedding if the model has a text encoder, otherwise mean]",
        group=Group.LAYERS,
    )
    layer: int | None = setting(
        None,
        Message(
            "The layer to take tokens from, starting at 1. Cannot be combined with {pool}.  [default: the encoder's "
            "final output]",
            pool="embedding",
        ),
        metavar="N",
        group=Group.LAYERS,
    )
    extraction_fps: float | None = setting(
        None,
        "Frames sampled per second, as by FFmpeg's fps filter.  [default: the authors' rate, such as 15 for V-JEPA 2]",
        metavar="FPS",
        changes_model=False,
    )
    tail: Literal["auto", "drop", "pad"] | None = setting(  # type: ignore[assignment]
        None,
        "Frames left over after the last full clip: drop them, or pad them to a full clip by repeating the last frame. "
        f"{AUTO_TAIL_HELP} An extra output array, padded_frames, counts the repeated frames in each clip.  "
        "[default: pad if the model has a text encoder, so that search covers the end of a video; otherwise auto]",
        changes_model=False,
    )
    pred_texts: tuple[str, ...] | None = setting(
        None,
        Message('With {show_pred} and X-CLIP or VideoPrism LVT: zero-shot prompts, such as "[a dog, a cat]".'),
        metavar="TEXTS",
        changes_model=False,
    )

    @classmethod
    def complete_given(cls, given: dict[str, Any]) -> dict[str, Any]:
        normalization = _find_trained_normalization(given.get("model_name", ""))
        if normalization is None or given.get("weights") is not None:
            return given
        mean, std = normalization
        return {"mean": mean, "std": std, **given}


def _find_trained_normalization(model_name: str) -> tuple[tuple[float, ...], tuple[float, ...]] | None:
    """Return the (mean, std) of a repository in `TRAINED_NORMALIZATIONS`, or of a folder that is named like one."""
    name = Path(model_name.partition("@")[0]).name
    for pattern, normalization in TRAINED_NORMALIZATIONS.items():
        if re.fullmatch(pattern, name):
            return normalization
    return None


class HfVideo(TransformersModel, ClipModel):
    name = "hf_video"
    model_facts = ModelFacts(
        convolves_in_tf32=True, fp16_models=("facebook/vjepa2-vitl-fpc64-256", "microsoft/xclip-base-patch32")
    )
    card = CARD
    weights = CHECKPOINTS
    structure = PATCH_STRUCTURE
    Settings = HfVideoSettings
    settings: HfVideoSettings

    def configure(self, settings: HfVideoSettings) -> HfVideoSettings:
        """Set the preprocessing and the embedding shape, and return the settings with the model's defaults."""
        checkpoint = self.checkpoint
        self.info = info = checkpoint.inspect(_inspect_checkpoint)
        self.traits = ENCODER_TRAITS.get(info["type"], EncoderTraits())
        self.default_pool = self.traits.default_pool
        self.loops_short_videos = self.traits.loops_short_videos
        # For an unknown architecture, the default output is a guess, unless the user has selected the output.
        is_untested = info["type"] not in ENCODER_TRAITS and not (settings.pool or settings.modules)
        settings = _with_defaults(settings, self.traits, info["frames"])
        assert settings.stack_size is not None and settings.step_size is not None
        selection = OutputSelection.from_settings(settings)
        if selection.modules:  # hooks read the submodules later, so build the model with its default output
            selection = OutputSelection(pool="step" if selection.pool == "step" else self.traits.default_pool)
        pool, clip_length = selection.pool, settings.stack_size
        frames_per_step = info["frames_per_step"]
        _check_pool(
            settings.model_name, selection, self.traits, Window(clip_length, settings.step_size), frames_per_step
        )
        self.transform = build_processor_transform(info["transform"], checkpoint.load_video_processor, settings)
        if _find_trained_normalization(settings.model_name) and _has_normalization(self.transform, settings):
            settings = replace(settings, mean=None, std=None)  # no effect, so they must not change the metadata
        self._input_size = get_input_size(self.transform, info["size"])
        self._selection = selection
        self._outputs = _describe_outputs(self, selection, clip_length, self._input_size)
        self.dimension = check_pooled_shape([output.layout for output in self._outputs], selection, checkpoint.name)
        self.has_text_encoder = self.traits.has_text_encoder
        self.is_normalized = pool == "embedding" and info["is_normalized"]
        if is_untested:
            self.warn_untested(info["type"], "the mean of its encoder's tokens")
        return settings

    def get_labels(self) -> list[str] | None:
        return self.info["labels"]

    def get_stream_fields(self) -> StreamFields:
        fields = super().get_stream_fields()
        if self.settings.pool == "step":
            if self.predicts:
                raise SettingsError(
                    Message(
                        "{show_pred}: predictions are per clip, so they cannot be combined with {pool}", pool="step"
                    )
                )
            fields["steps"] = TimeSteps(frames=self.info["frames_per_step"])
        return fields

    def build_model(self, checkpoint: Path) -> nn.Module:
        from ._transformers.modeling_transformers import set_clip_shape

        assert self.settings.stack_size is not None
        encoder = self.load_encoder("VisualEncoder", checkpoint, selection=self._selection, outputs=self._outputs)
        set_clip_shape(encoder.model, self.settings.stack_size, *self._input_size)
        return encoder


def _has_normalization(transform: object, settings: HfVideoSettings) -> bool:
    """Return whether a processor's transform already applies the settings `mean` and `std`."""
    if not isinstance(transform, ImageTransform) or settings.mean is None or settings.std is None:
        return False
    own = transform.with_normalization(None, None)
    return bool(np.allclose(own.mean, settings.mean, atol=1e-4) and np.allclose(own.std, settings.std, atol=1e-4))


def _describe_outputs(
    family: HfVideo, selection: OutputSelection, frames: int, size: tuple[int, int]
) -> list[EncoderOutput]:
    """Return the layout of each selected output, for clips of `frames` frames of this (height, width)."""
    explain = partial(_explain_unsupported, frames, family.info["frames"])
    # Finding the grid position of each token takes extra work, called tracing. To average the tokens, it is enough to
    # know whether a class token comes first, and `ENCODER_TRAITS` declares that for the known encoders.
    is_declared = family.info["type"] in ENCODER_TRAITS and selection == OutputSelection(pool="mean")
    outputs = family.checkpoint.select_outputs([3, frames, *size], selection, explain, traces=not is_declared)
    if is_declared and family.traits.has_class_token:
        outputs = [EncoderOutput(replace(outputs[0].layout, start=1))]
    return [_with_time_axis(output) for output in outputs]


def _with_time_axis(output: EncoderOutput) -> EncoderOutput:
    """Turn a token grid (h, w), which a clip with a single time step has, into (1, h, w)."""
    layout = output.layout
    return output._replace(layout=replace(layout, grid=(1, *layout.grid))) if len(layout.grid) == 2 else output


def _with_defaults(settings: HfVideoSettings, traits: EncoderTraits, declared_frames: int | None) -> HfVideoSettings:
    """Fill in the encoder's default pooling, clips and frame rate. Raises SettingsError if one is unknown."""
    name = settings.model_name
    clip_length = settings.stack_size or declared_frames
    if clip_length is None:
        raise SettingsError(
            f"{name} does not declare a number of frames", hints=[Hint("if it is a video encoder, give {stack_size}")]
        )
    fps = settings.extraction_fps
    # Use the encoder's own frame rate, unless the user's settings already determine which frames are sampled.
    if fps is None and settings.extraction_total is None and "extraction_fps" not in list_unused_settings(settings):
        if traits.fps is None:
            raise SettingsError(f"the frame rate for {name} is not known", hints=[Hint("give {extraction_fps}")])
        fps = traits.fps(max(2, clip_length))  # TimeSformer's rate would be 0 for a single frame
    pool = settings.pool
    if not pool:
        pool = "mean" if OutputSelection.from_settings(settings).modules else traits.default_pool
    has_tail = settings.extraction_total is None and "tail" not in list_unused_settings(settings)
    default_tail: Literal["auto", "pad"] = "pad" if traits.has_text_encoder else "auto"
    return replace(
        settings,
        pool=pool,
        stack_size=clip_length,
        step_size=settings.step_size or clip_length,
        extraction_fps=fps,
        tail=settings.tail or (default_tail if has_tail else "drop"),
    )


def _check_pool(name: str, selection: OutputSelection, traits: EncoderTraits, window: Window, tubelet: int) -> None:
    """Raise SettingsError if the encoder does not support the pooling. A time step has `tubelet` frames."""
    pool = selection.pool
    # A video-text model supports only pool="embedding", and no other model supports that value.
    wants_embedding = pool == "embedding"
    if wants_embedding != traits.has_text_encoder:
        supported_pools = "embedding" if traits.has_text_encoder else "mean, step or tokens"
        raise SettingsError(
            Message("{pool}: {} has no such output", name, pool=pool),
            hints=[Hint("give {}, or leave {pool} out", supported_pools)],
        )
    if pool == "embedding" and selection.has_layers:
        cause = Message("{}: {} only outputs its final embedding", selection.setting, name)
        raise SettingsError(cause, hints=[Hint("select submodules with {modules}")])
    clips_overlap = window.step < window.size
    splits_time_steps = window.size % tubelet != 0 or (clips_overlap and window.step % tubelet != 0)
    if pool == "step" and splits_time_steps:
        raise SettingsError(
            Message("{pool}: {} has steps of {} frames", name, tubelet, pool="step"),
            hints=[Hint("{stack_size} and {step_size} must be multiples of {}", tubelet)],
        )


def _explain_unsupported(frames: int, declared_frames: int | None, library_message: str) -> str:
    if declared_frames in (None, frames):
        return Message(
            "not a video encoder that transformers supports ({})", library_message, hints=UNSUPPORTED_MODEL_HINTS
        )
    return Message(
        "the encoder cannot take {stack_size}: it was trained on {} frames ({})",
        declared_frames,
        library_message,
        stack_size=frames,
    )


def _inspect_checkpoint(checkpoint: TransformersCheckpoint) -> dict[str, Any]:
    config = checkpoint.load_config()
    vision = getattr(config, "vision_config", config)
    tubelet = getattr(vision, "tubelet_size", 1)
    return {
        "type": config.model_type,
        "frames": getattr(vision, "frames_per_clip", None) or getattr(vision, "num_frames", None),
        "is_normalized": getattr(vision, "apply_l2norm", False),  # VideoPrism's text-aligned embeddings
        "frames_per_step": tubelet if isinstance(tubelet, int) else tubelet[0],
        "labels": get_class_labels(config, "Classification") if config.model_type in CLASSIFIER_TYPES else None,
        **inspect_image_processor(checkpoint.load_video_processor()),
    }
