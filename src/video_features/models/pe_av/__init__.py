"""PE-AV: joint audio-visual embeddings that are aligned with text, one per clip.

The models come from https://github.com/huggingface/transformers; frame size and sample rate from the checkpoint's own
processors.

    pe_av   float32 (N, D): the embedding of a clip's frames and audio, or of only one of them with `modality`
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

import numpy as np
import numpy.typing as npt

from ...errors import SettingsError
from ...extraction import AudioWindow, ImageTransform, ModelCard, Paper, StreamFields, Training, Window
from ...extraction.layers.selection import ModelStructure
from ...extraction.preprocessing.array_ops import get_array_module, single_item
from ...extraction.preprocessing.image_transform import FrameAndAudioTransform, with_sizes
from ...media.timeline.frame_rates import as_fraction
from ...messages import Hint, Message, either
from ...model_info.model_facts import ModelFacts
from ...settings import AudioSettings, ClipSettings, ResizeSettings, setting
from ...settings.sampling_choices import list_unused_settings
from ...settings.visual_settings import check_crop_size
from ...weights import Weights
from .._text.text_encoder import TextEncoder
from .._transformers.checkpoint import TransformersCheckpoint, TransformersModel, locate_weights
from .._transformers.processors import build_processor_transform, inspect_image_processor

if TYPE_CHECKING:
    from torch import nn

    from .._text.text_tower import TextTower

Floats = npt.NDArray[np.float32]

PAPER = Paper(
    key="vyas2025peav",
    title="Pushing the Frontier of Audiovisual Perception with Large-Scale Multimodal Correspondence Learning",
    authors="Vyas, Apoorv and Chang, Heng-Jui and Yang, Cheng-Fu and Huang, Po-Yao and Gao, Luya and Richter, Julius "
    "and Chen, Sanyuan and Le, Matt and Dollár, Piotr and Feichtenhofer, Christoph and Lee, Ann and Hsu, Wei-Ning",
    year=2025,
    url="https://arxiv.org/abs/2512.19687",
)
MODEL_TYPE = "pe_audio_video"
CARD = ModelCard(
    embedding="One clip: the joint embedding of its frames and audio. The `modality` setting can select only the "
    "frames or only the audio.",
    papers=(PAPER,),
    shapes_are_known=False,
    training=(
        Training(
            range="as in the checkpoint's processor",
            rate="16 frames of a clip, taken to last 10 s; without `-16-frame`, all frames",
            source="the checkpoint's `preprocessor_config.json` and model card",
        ),
    ),
)
SIZES = ("small", "base", "large")
PUBLISHED = Weights(license="apache-2.0", paper=PAPER.url)
CHECKPOINTS = {f"facebook/pe-av-{size}{frames}": PUBLISHED for frames in ("-16-frame", "") for size in SIZES}
FPS = 1.6  # 16 frames in 10 s


@dataclass(frozen=True, kw_only=True)
class PeAudioVideoSettings(ClipSettings, AudioSettings, ResizeSettings, without=["crops", "first_clip"]):
    model_name: str = setting(
        "facebook/pe-av-base-16-frame",
        "Checkpoint: OWNER/NAME[@REVISION] on the Hugging Face Hub, or a folder. `video-features models pe_av` lists "
        "the published checkpoints.",
        metavar="NAME|DIR",
    )
    modality: Literal["both", "video", "audio"] = setting("both", "Embed a clip's frames (video), its audio, or both.")
    extraction_fps: float | None = setting(
        None,
        f"Frames sampled per second, as by FFmpeg's fps filter.  [default: {FPS}]",
        metavar="FPS",
        changes_model=False,
    )
    stack_size: int | None = setting(16, "Frames per clip. Each clip yields one embedding.", metavar="N")
    step_size: int | None = setting(
        None, Message("Stride between clips, in frames.  [default: {stack_size}]"), metavar="N"
    )
    tail: Literal["drop", "pad"] | None = setting(  # type: ignore[assignment]
        None,
        Message(
            "The rest of the video after the last full clip: drop it, or pad it to a full clip. With pad, an extra "
            "output array, padded_frames, counts the padding in each clip.  [default: pad, so that search covers the "
            "end of a video; drop with {extraction_total}]"
        ),
        changes_model=False,
    )
    pred_texts: tuple[str, ...] | None = setting(
        None,
        Message('With {show_pred}: zero-shot prompts, such as "[a dog barks, applause]".'),
        metavar="TEXTS",
        changes_model=False,
    )


class PeAudioVideo(TransformersModel):
    name = "pe_av"
    model_facts = ModelFacts()
    structure = ModelStructure(feature_maps={})
    card = CARD
    weights = CHECKPOINTS
    Settings = PeAudioVideoSettings
    settings: PeAudioVideoSettings
    has_text_encoder = True

    @classmethod
    def published_weights(cls, model_name: str) -> Weights:
        return locate_weights(model_name, PUBLISHED)

    def configure(self, settings: PeAudioVideoSettings) -> PeAudioVideoSettings:
        """Set the clip window and the preprocessing for the modality, and return the settings with their defaults."""
        self.info = info = self.checkpoint.inspect(_inspect_checkpoint)
        if settings.extraction_total is not None and settings.modality != "video":
            raise SettingsError(
                Message("{extraction_total} does not apply to audio"),
                hints=[either("remove it", Hint("give {modality}", modality="video"))],
            )
        frames_per_clip = settings.stack_size or 1
        fps = settings.extraction_fps or FPS
        has_tail = settings.extraction_total is None and "tail" not in list_unused_settings(settings)
        tail = settings.tail or ("pad" if has_tail else "drop")
        settings = replace(settings, tail=tail)
        self.window = Window(frames_per_clip, settings.step_size or frames_per_clip, tail)
        self.samples_per_frame = info["rate"] / as_fraction(fps)
        if settings.modality == "video":  # `channels` then has no effect, so it must not change the metadata
            settings = replace(settings, channels="mean")
        elif self.samples_per_frame.denominator != 1:  # each frame needs a whole number of audio samples
            raise SettingsError(
                Message(
                    "{extraction_fps} does not divide the audio sample rate, {} Hz", info["rate"], extraction_fps=fps
                ),
                hints=["give a rate such as 1.6, 2, 5, 12.5 or 25"],
            )
        self.dimension = info["width"]
        self.transform, self.collate = _get_input_functions(self.checkpoint, info, settings)
        return replace(settings, extraction_fps=None if settings.extraction_total else fps, step_size=self.window.step)

    def get_stream_fields(self) -> StreamFields:
        window = Window() if self.settings.modality == "audio" else self.window
        return {**super().get_stream_fields(), "window": window, "collate": self.collate}

    def get_audio_window(self) -> AudioWindow | None:
        """With `modality="audio"`, return an audio window with the same duration and stride as a video clip."""
        settings = self.settings
        if settings.modality != "audio":
            return None
        samples = int(self.samples_per_frame)
        step = self.window.step / as_fraction(settings.extraction_fps or FPS)
        return AudioWindow(self.info["rate"], Window(samples, samples), self.window.size, step, settings.tail or "drop")

    def get_audio_rate(self) -> int | None:
        return self.info["rate"] if self.settings.modality == "both" else None

    def build_model(self, checkpoint: Path) -> nn.Module:
        from .._transformers.modeling_transformers import load
        from .modeling_pe_av import PeAv

        return PeAv(load(checkpoint, self.checkpoint.folder), self.settings.modality, predict=self.predicts)

    def load_text_encoder(self, path: Path) -> TextEncoder:
        return self.checkpoint.wrap_text_tower(_load_text_tower, path, self.settings.modality)


def _get_input_functions(
    checkpoint: TransformersCheckpoint, info: dict[str, Any], settings: PeAudioVideoSettings
) -> tuple[Callable[[Any], Floats], Callable[[Sequence[Floats]], Any]]:
    """Return the `preprocess` and `collate` functions of the stream."""
    transform = build_processor_transform(info["transform"], checkpoint.load_video_processor)
    modality = settings.modality
    if settings.resize or settings.crop_size:
        if modality == "audio" or not isinstance(transform, ImageTransform):
            raise SettingsError(Message("{resize} and {crop_size} do not apply to this model and {modality}"))
        check_crop_size(settings, "pe_av", info["size"][0], is_fixed=True)
        transform = with_sizes(transform, settings, keeps_size=True)
    if modality == "video":
        return transform, _stack_frames
    if modality == "audio":
        return partial(_pad_to_hop, info["hop"]), single_item
    return FrameAndAudioTransform(transform), partial(_unpack_clip, tuple(info["size"]), info["hop"])


def _stack_frames(frames: Sequence[Any]) -> Any:
    """Frames (3, h, w), arrays or tensors → a clip (T, 3, h, w)"""
    return get_array_module(frames[0]).stack(frames)


def _unpack_clip(size: tuple[int, int], hop: int, frames: Sequence[Floats]) -> list[Floats]:
    """Unpack the results of `FrameAndAudioTransform` into a clip's frames (T, 3, h, w) and audio (1, n)."""
    frame_size = 3 * size[0] * size[1]
    pixels = np.stack([frame[:frame_size].reshape(3, *size) for frame in frames])
    return [pixels, _pad_to_hop(hop, np.concatenate([frame[frame_size:] for frame in frames]))]


def _pad_to_hop(hop: int, samples: Floats) -> Floats:
    """Reflect-pad audio at its end to a multiple of `hop` samples, and add the channel axis: (1, n)."""
    return np.pad(samples, (0, -len(samples) % hop), "reflect")[None]


def _inspect_checkpoint(checkpoint: TransformersCheckpoint) -> dict[str, Any]:
    config = checkpoint.load_config()
    if config.model_type != MODEL_TYPE:
        raise SettingsError(f"pe_av takes PE-AV checkpoints, but this one has the model type {config.model_type}")
    audio_processor = checkpoint.load_processor("AutoFeatureExtractor")
    return {
        "width": config.text_config.hidden_size,
        "rate": audio_processor.sampling_rate,
        "hop": audio_processor.hop_length,
        **inspect_image_processor(checkpoint.load_video_processor()),
    }


def _load_text_tower(path: Path, folder: Path, modality: str) -> TextTower:
    from .modeling_pe_av import PeAvTextTower

    return PeAvTextTower(path, folder, modality)
