"""EmbeddingGemma 2: frames, clips, audio and text in one embedding space.

The model comes from https://github.com/huggingface/transformers. Pooling and prompts follow its model card,
https://huggingface.co/google/embeddinggemma-2.

    embeddinggemma   float32 (N, 768), L2-normalized: one embedding per frame or, with `modality`, per clip of frames,
                     of audio, or of both
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

import numpy as np

from ...errors import SettingsError, WeightsError
from ...extraction import AudioWindow, ModelCard, Paper, StreamFields, Training, Window
from ...extraction.layers.selection import ModelStructure
from ...extraction.predictions.zero_shot import to_unit_length
from ...extraction.preprocessing.array_ops import single_item
from ...media.timeline.frame_rates import as_fraction
from ...messages import Hint, Message, Setting, either
from ...model_info.model_facts import ModelFacts
from ...runtimes.base import Array
from ...settings import AudioSettings, ClipSettings, FrameSettings, setting
from ...settings.shared import Group, list_settings
from ...weights import Weights
from .._text.text_encoder import TextEncoder
from .._transformers.checkpoint import TransformersCheckpoint, TransformersModel
from .preprocessing import LogMelSpectrogram, Patchifier, collate_frames, collate_frames_and_audio, pack_frame_and_audio

if TYPE_CHECKING:
    from torch import nn

    from .._text.text_tower import TextTower

PAPER = Paper(
    key="schechtervera2026embeddinggemma2",
    title="EmbeddingGemma 2: Unified and Efficient Multimodal Representations",
    authors="Schechter Vera, Henrique and Dua, Sahil and Team, EmbeddingGemma",
    year=2026,
    url="https://arxiv.org/abs/2610.37364",
)
MODEL_TYPE = "embedding_gemma2"
CARD = ModelCard(
    embedding="One frame by default. The `modality` setting selects a clip instead: its frames, its audio, or both.",
    papers=(PAPER,),
    shapes_are_known=False,
    training=(
        Training(
            range="as in the checkpoint's processor",
            rate="1 fps",
            source="the checkpoint's processor config and model card",
        ),
    ),
)
CHECKPOINTS = {"google/embeddinggemma-2": Weights(license="apache-2.0", paper=PAPER.url)}
FPS = 1.0  # as in the model card
CLIP_FRAMES = 10
CONTEXT_TOKENS = 8192
MAX_AUDIO_SECONDS = 30  # the library's feature extractor truncates longer audio
FRAMES_PER_AUDIO_TOKEN = 4  # spectrogram frames, not video frames


@dataclass(frozen=True, kw_only=True)
class EmbeddingGemmaSettings(FrameSettings, ClipSettings, AudioSettings, without=["first_clip"]):
    model_name: str = setting(
        next(iter(CHECKPOINTS)),
        "Checkpoint: OWNER/NAME[@REVISION] on the Hugging Face Hub, or a folder.",
        metavar="NAME|DIR",
    )
    modality: Literal["frames", "video", "audio", "both"] = setting(
        "frames",
        "What each embedding represents: a single frame (frames), a clip's frames (video), a clip's audio "
        "(audio), or a clip's frames and audio together (both).",
    )
    extraction_fps: float | None = setting(
        None,
        f"Frames sampled per second, as by FFmpeg's fps filter.  [default: {FPS:g}]",
        metavar="FPS",
        changes_model=False,
    )
    stack_size: int | None = setting(
        None,
        f"Frames per clip. Sets the clip's duration even if only audio is embedded.  [default: {CLIP_FRAMES}]",
        metavar="N",
    )
    step_size: int | None = setting(
        None, Message("Stride between clips, in frames.  [default: {stack_size}]"), metavar="N", changes_model=False
    )
    tail: Literal["drop", "pad"] = setting(
        "pad",
        "The rest of the video after the last full clip: drop it, or pad it to a full clip by repeating the last "
        "frame. If only audio is embedded, choosing pad keeps the rest as a shorter clip, without adding silence.",
        changes_model=False,
    )
    image_tokens: Literal[70, 140, 280, 560, 1120] | None = setting(
        None,
        "Maximum number of tokens per frame; more tokens mean a higher resolution. 70 is about five times as fast as "
        "280.  [default: as in the checkpoint, 280 for single frames and 140 for the frames of a clip]",
    )
    truncate_dim: Literal[128, 256, 512] | None = setting(
        None,
        "Shorten each embedding to this many dimensions (Matryoshka truncation), and L2-normalize the result.",
        changes_model=False,
    )
    pred_texts: tuple[str, ...] | None = setting(
        None,
        Message('With {show_pred}: zero-shot prompts, such as "[a dog barks, applause]".'),
        metavar="TEXTS",
        changes_model=False,
    )

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.precision == "fp16":
            raise SettingsError(
                Message("{precision}: the activations of EmbeddingGemma overflow fp16", precision="fp16"),
                hints=["use bf16 or fp32"],
            )
        # Reject the settings that would have no effect with the chosen modality.
        if self.modality == "frames":
            unused = ["stack_size", "step_size"]
        else:
            unused = ["extraction_total", *list_settings(Group.SKIPPING)]
        if self.modality == "audio":
            unused.append("image_tokens")
        for name in unused:
            value = getattr(self, name)
            if value is not None and value is not False:
                other = "video" if self.modality == "frames" else "frames"
                raise SettingsError(
                    Message("{} does not apply to {modality}", Setting(name), modality=self.modality),
                    hints=[either("remove it", Hint("give {modality}", modality=other))],
                )


class EmbeddingGemma2(TransformersModel):
    name = "embeddinggemma"
    model_facts = ModelFacts()
    structure = ModelStructure(feature_maps={})
    card = CARD
    weights = CHECKPOINTS
    Settings = EmbeddingGemmaSettings
    settings: EmbeddingGemmaSettings
    has_text_encoder = True
    is_normalized = True
    sentence_modules = ("Pooling",)

    def configure(self, settings: EmbeddingGemmaSettings) -> EmbeddingGemmaSettings:
        info = self.checkpoint.inspect(_inspect_checkpoint, settings.modality)
        settings = _with_defaults(settings, info)
        size, step = settings.stack_size, settings.step_size
        self.has_frames = settings.modality != "audio"
        self.window = Window(size, step, settings.tail) if size and step else Window()
        self.audio = _get_audio_window(settings, self.window, info) if settings.modality in ("audio", "both") else None
        _check_context(settings, self.window, self.audio)
        self.transform, self.collate = _get_input_functions(settings, info, self.audio)
        self.dimension = min(settings.truncate_dim or info["width"], info["width"])
        return settings

    def get_stream_fields(self) -> StreamFields:
        fields = super().get_stream_fields()
        fields["collate"] = self.collate
        fields["postprocess"] = self._truncate_and_normalize
        return {**fields, "window": self.window} if self.has_frames else fields

    def get_audio_window(self) -> AudioWindow | None:
        return None if self.has_frames else self.audio

    def get_audio_rate(self) -> int | None:
        return self.audio.rate if self.has_frames and self.audio else None

    def build_model(self, checkpoint: Path) -> nn.Module:
        from .modeling_embeddinggemma import EmbeddingGemma

        folder = self.checkpoint.folder
        has_audio = self.audio is not None
        return EmbeddingGemma(
            checkpoint, folder, has_frames=self.has_frames, has_audio=has_audio, predict=self.predicts
        )

    def load_text_encoder(self, path: Path) -> TextEncoder:
        return self.checkpoint.wrap_text_tower(_load_text_tower, path)

    def _truncate_and_normalize(self, embeddings: Array, input_shape: tuple[int, ...]) -> Array:
        return to_unit_length(embeddings[..., : self.dimension])


def _with_defaults(settings: EmbeddingGemmaSettings, info: dict[str, Any]) -> EmbeddingGemmaSettings:
    """Fill in the default settings, and reset the settings that have no effect with the chosen modality.

    Two runs that compute the same embeddings then also save the same settings.
    """
    values: dict[str, Any] = {}
    if settings.modality != "audio":
        values["image_tokens"] = settings.image_tokens or info["image_tokens"]
    if settings.modality in ("frames", "video"):
        values["channels"] = "mean"
    if not settings.keyframes and settings.extraction_total is None:
        values["extraction_fps"] = settings.extraction_fps or FPS
    if settings.modality == "frames":
        return replace(settings, **values, tail="pad")
    size = settings.stack_size or CLIP_FRAMES
    return replace(settings, **values, stack_size=size, step_size=settings.step_size or size)


def _get_audio_window(settings: EmbeddingGemmaSettings, window: Window, info: dict[str, Any]) -> AudioWindow:
    """Return an audio window that lasts as long as one clip, rounded to a whole number of audio tokens."""
    fps = as_fraction(settings.extraction_fps or FPS)
    rate = info["rate"]
    if settings.modality == "both" and (rate / fps).denominator != 1:
        raise SettingsError(
            Message("{extraction_fps} does not divide the audio sample rate, {} Hz", rate, extraction_fps=float(fps)),
            hints=["give a rate such as 0.5, 1, 2 or 5"],
        )
    seconds = window.size / fps
    token_samples = FRAMES_PER_AUDIO_TOKEN * info["spectrogram"]["hop_length"]
    if not token_samples <= seconds * rate <= MAX_AUDIO_SECONDS * rate:
        raise SettingsError(
            f"a clip of {window.size} frames at {float(fps):g} fps lasts {float(seconds):g} s, but the model "
            f"takes {token_samples / rate:g} to {MAX_AUDIO_SECONDS} s of audio",
            hints=[Hint("change {stack_size} or {extraction_fps}")],
        )
    tokens = round(seconds * rate / token_samples)
    token = Window(token_samples, token_samples)
    return AudioWindow(rate, token, tokens, window.step / fps, settings.tail, pads_with_silence=False)


def _check_context(settings: EmbeddingGemmaSettings, window: Window, audio: AudioWindow | None) -> None:
    """Raise SettingsError if the tokens of a clip's frames and audio exceed the model's context."""
    # A start token and an end token enclose each frame, the audio, and the whole input.
    markers = 2
    tokens = markers
    if settings.image_tokens:
        tokens += window.size * (settings.image_tokens + markers)
    if audio:
        # Each frame of the audio window is one token.
        tokens += audio.frames + markers
    if tokens > CONTEXT_TOKENS:
        raise SettingsError(
            f"a clip of {window.size} frames takes up to {tokens} tokens, but the model's context has {CONTEXT_TOKENS}",
            hints=[Hint("lower {stack_size} or {image_tokens}")],
        )


def _get_input_functions(
    settings: EmbeddingGemmaSettings, info: dict[str, Any], audio: AudioWindow | None
) -> tuple[Callable[[Any], Array], Callable[..., Any]]:
    """Return the `preprocess` and `collate` functions of the stream."""
    if settings.image_tokens is None:  # audio alone
        assert audio is not None
        return partial(_build_spectrogram(info).with_mask, audio.size), single_item
    patchify = Patchifier(settings.image_tokens, **info["patches"])
    if audio is None:
        return patchify, collate_frames
    collate = partial(collate_frames_and_audio, patchify, _build_spectrogram(info))
    return partial(pack_frame_and_audio, patchify), collate


def _build_spectrogram(info: dict[str, Any]) -> LogMelSpectrogram:
    return LogMelSpectrogram(**info["spectrogram"], filters=np.array(info["filters"]))


def _inspect_checkpoint(checkpoint: TransformersCheckpoint, modality: str) -> dict[str, Any]:
    """Read the embedding size and the preprocessing options that the modality needs.

    Raises WeightsError if our NumPy preprocessing does not match the checkpoint's own processors.
    """
    config = checkpoint.load_config()
    if config.model_type != MODEL_TYPE:
        raise SettingsError(
            f"embeddinggemma takes EmbeddingGemma 2 checkpoints, but this one has the model type {config.model_type}"
        )
    info: dict[str, Any] = {"width": config.text_config.embedding_dim}
    if modality != "audio":
        processor = checkpoint.load_processor("AutoImageProcessor" if modality == "frames" else "AutoVideoProcessor")
        info["image_tokens"] = processor.max_soft_tokens
        info["patches"] = {"patch_size": processor.patch_size, "kernel": processor.pooling_kernel_size}
        is_reproduced = Patchifier(processor.max_soft_tokens, **info["patches"]).matches(processor)
        if modality != "frames" and processor.add_timestamps:  # we do not add timestamps to the input
            is_reproduced = False
        _check_encoder(checkpoint, "vision", config.vision_config, is_reproduced=is_reproduced)
    if modality in ("audio", "both"):
        extractor = checkpoint.load_processor("AutoFeatureExtractor")
        info["rate"], info["filters"] = extractor.sampling_rate, extractor.mel_filters.tolist()
        lengths = {"frame_length": extractor.frame_length, "hop_length": extractor.hop_length}
        info["spectrogram"] = {**lengths, "floor": float(extractor.mel_floor)}
        is_reproduced = _build_spectrogram(info).matches(extractor)
        _check_encoder(checkpoint, "audio", config.audio_config, is_reproduced=is_reproduced)
    return info


def _check_encoder(checkpoint: TransformersCheckpoint, kind: str, config: Any, *, is_reproduced: bool) -> None:
    if config is None:
        raise SettingsError(f"{checkpoint.name} has no {kind} encoder; choose another modality or checkpoint")
    if not is_reproduced:
        raise WeightsError(
            f"{checkpoint.name}: its {kind} preprocessing is not supported; use the processor_config.json of "
            f"{next(iter(CHECKPOINTS))}"
        )


def _load_text_tower(path: Path, folder: Path) -> TextTower:
    from .modeling_embeddinggemma import EmbeddingGemmaTextTower

    return EmbeddingGemmaTextTower(path, folder, CONTEXT_TOKENS)
