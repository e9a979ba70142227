"""Audio encoders from Hugging Face transformers, such as CLAP and WavLM, one embedding per window or per 20 ms.

Any checkpoint of a supported architecture works, from the Hub or a local folder. The sample rate and the spectrogram
come from the checkpoint's own feature extractor. See https://github.com/huggingface/transformers. For a transcript
instead of Whisper's encoder states, use the feature `speech`.

    hf_audio   float32 (N, D). CLAP and AST: one embedding per window of about 10 s. Whisper, WavLM, HuBERT,
               wav2vec 2.0 and w2v-BERT: one per 20 ms
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from fractions import Fraction
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

from ..errors import SettingsError, WeightsError
from ..extraction import AudioWindow, ModelCard, Paper, Stream, StreamFields, TimeSteps, Training, Window
from ..extraction.layers.selection import ModelStructure, OutputSelection, TokenLayout
from ..media.timeline.frame_rates import as_fraction
from ..media.timeline.windows import AudioTail
from ..messages import Hint, Message
from ..model_info.model_facts import ModelFacts
from ..settings import AudioSettings, Bounds, optional_setting, setting, unknown_name_message
from ..settings.shared import Group
from ..weights import Weights
from ._transformers import OWN_MODEL_HINT
from ._transformers.checkpoint import TransformersCheckpoint, TransformersModel, get_class_labels
from ._transformers.processors import KALDI_FRAME, KALDI_HOP, build_extractor_transform, describe_audio_processor
from .base import AudioModel

if TYPE_CHECKING:
    from torch import nn

CLAP = Paper(
    key="wu2023clap",
    title="Large-Scale Contrastive Language-Audio Pretraining with Feature Fusion and Keyword-to-Caption Augmentation",
    authors="Wu, Yusong and Chen, Ke and Zhang, Tianyu and Hui, Yuchen and Berg-Kirkpatrick, Taylor and Dubnov, Shlomo",
    venue="IEEE International Conference on Acoustics, Speech and Signal Processing (ICASSP)",
    year=2023,
    url="https://arxiv.org/abs/2211.06687",
)
AST = Paper(
    key="gong2021ast",
    title="AST: Audio Spectrogram Transformer",
    authors="Gong, Yuan and Chung, Yu-An and Glass, James",
    venue="Proceedings of Interspeech",
    year=2021,
    url="https://arxiv.org/abs/2104.01778",
)
WAVLM = Paper(
    key="chen2022wavlm",
    title="WavLM: Large-Scale Self-Supervised Pre-Training for Full Stack Speech Processing",
    authors="Chen, Sanyuan and Wang, Chengyi and Chen, Zhengyang and Wu, Yu and others",
    venue="IEEE Journal of Selected Topics in Signal Processing",
    year=2022,
    url="https://arxiv.org/abs/2110.13900",
)
HUBERT = Paper(
    key="hsu2021hubert",
    title="HuBERT: Self-Supervised Speech Representation Learning by Masked Prediction of Hidden Units",
    authors="Hsu, Wei-Ning and Bolte, Benjamin and Tsai, Yao-Hung Hubert and Lakhotia, Kushal and "
    "Salakhutdinov, Ruslan and Mohamed, Abdelrahman",
    venue="IEEE/ACM Transactions on Audio, Speech, and Language Processing",
    year=2021,
    url="https://arxiv.org/abs/2106.07447",
)
WAV2VEC2 = Paper(
    key="baevski2020wav2vec",
    title="wav2vec 2.0: A Framework for Self-Supervised Learning of Speech Representations",
    authors="Baevski, Alexei and Zhou, Henry and Mohamed, Abdelrahman and Auli, Michael",
    venue="Advances in Neural Information Processing Systems (NeurIPS)",
    year=2020,
    url="https://arxiv.org/abs/2006.11477",
)
WHISPER = Paper(
    key="radford2023whisper",
    title="Robust Speech Recognition via Large-Scale Weak Supervision",
    authors="Radford, Alec and Kim, Jong Wook and Xu, Tao and Brockman, Greg and McLeavey, Christine and "
    "Sutskever, Ilya",
    venue="Proceedings of the 40th International Conference on Machine Learning (ICML)",
    year=2023,
    url="https://arxiv.org/abs/2212.04356",
)
W2V_BERT = Paper(
    key="seamless2023",
    title="Seamless: Multilingual Expressive and Streaming Speech Translation",
    authors="{Seamless Communication} and Barrault, Loïc and Chung, Yu-An and others",
    year=2023,
    url="https://arxiv.org/abs/2312.05187",
)
CARD = ModelCard(
    embedding="A window of about 10 s (CLAP, AST), or 20 ms of audio (Whisper, WavLM, HuBERT, wav2vec 2.0, w2v-BERT).",
    papers=(CLAP, AST, WAVLM, HUBERT, WAV2VEC2, W2V_BERT, WHISPER),
    shapes_are_known=False,
    training=(
        Training(
            range="as in the checkpoint's feature extractor",
            rate="the checkpoint's sample rate",
            source="the checkpoint's `preprocessor_config.json`",
        ),
    ),
)
# Examples. Any other repository with one of these architectures works too.
CHECKPOINTS = {
    "laion/clap-htsat-unfused": Weights(license="apache-2.0", paper=CLAP.url),
    "laion/larger_clap_general": Weights(license="apache-2.0", paper=CLAP.url),
    "MIT/ast-finetuned-audioset-10-10-0.4593": Weights(license="bsd-3-clause", paper=AST.url),
    # The authors' repositories declare conflicting licenses for WavLM.
    "microsoft/wavlm-base": Weights(paper=WAVLM.url),
    "microsoft/wavlm-large": Weights(paper=WAVLM.url),
    "facebook/hubert-base-ls960": Weights(license="apache-2.0", paper=HUBERT.url),
    "facebook/hubert-large-ll60k": Weights(license="apache-2.0", paper=HUBERT.url),
    "facebook/wav2vec2-base": Weights(license="apache-2.0", paper=WAV2VEC2.url),
    "facebook/w2v-bert-2.0": Weights(license="mit", paper=W2V_BERT.url),
    **{f"openai/whisper-{size}": Weights(license="mit", paper=WHISPER.url) for size in ("tiny", "base", "small")},
    "openai/whisper-large-v3": Weights(license="mit", paper=WHISPER.url),
}
# Model types that accept audio of any length. They run on overlapping windows, so that a time step near the edge of a
# window still has at least 2 s of context on each side.
WAVEFORM_TYPES = ("wavlm", "hubert", "wav2vec2", "wav2vec2-bert")
WINDOW_SECONDS, OVERLAP_SECONDS = 20, 4
AST_FRAME = Window(KALDI_FRAME, KALDI_HOP)  # one spectrogram frame, in samples
WHISPER_FP16_MODELS = ("openai/whisper-tiny", "openai/whisper-base", "openai/whisper-small")


@dataclass(frozen=True, kw_only=True)
class HfAudioSettings(AudioSettings):
    model_name: str = setting(
        "",
        "Checkpoint (no default): OWNER/NAME[@REVISION] on the Hugging Face Hub, such as laion/clap-htsat-unfused, "
        "or a folder. `video-features models hf_audio` lists examples of each architecture.",
        metavar="NAME|DIR",
    )
    layer: int | None = setting(
        None,
        "The hidden layer to save, starting at 1. For models with one embedding per 20 ms, such as Whisper and WavLM, "
        "0 selects the input of the first layer.  [default: the last layer]",
        metavar="N",
        group=Group.LAYERS,
        bounds=Bounds(0, 1000, "no model has more layers"),
    )
    hop_seconds: float | None = setting(
        None,
        "With CLAP and AST: stride between consecutive windows, in seconds.  [default: the window length, no overlap]",
        metavar="SECONDS",
        bounds=Bounds(0.01, 24 * 3600, "from the spectrogram's hop, 0.01 s, to one embedding per day"),
        changes_model=False,
    )
    tail: Literal["drop", "pad", "all"] = setting(  # type: ignore[assignment]
        "pad",
        "How CLAP, AST and Whisper handle the audio after the last full window; the other models accept any length. "
        "drop: discard that audio. pad: pad it to a full window, as the model's original code does. all (CLAP and AST "
        "only): keep every window that starts before the audio ends, padded with silence, as for FAD.",
        group=Group.CLIPS,
        changes_model=False,
    )
    pred_texts: tuple[str, ...] | None = setting(
        None,
        Message('With {show_pred} and CLAP: zero-shot prompts, such as "[rain, applause]".'),
        metavar="TEXTS",
        changes_model=False,
    )
    continuous: bool = optional_setting("continuous")


@dataclass(frozen=True, kw_only=True, eq=False)
class WaveformStream(Stream):
    """The stream of a model that takes audio of any length.

    The last axis of each input has `window_length` elements, or fewer if the recording is shorter than one window.
    """

    window_length: int

    def get_usual_length(self) -> int:
        return self.window_length


class HfAudio(TransformersModel, AudioModel):
    name = "hf_audio"
    model_facts = ModelFacts(fp16_models=(*WHISPER_FP16_MODELS, "facebook/w2v-bert-2.0", "facebook/wav2vec2-base-960h"))
    card = CARD
    weights = CHECKPOINTS
    Settings = HfAudioSettings
    settings: HfAudioSettings

    def configure(self, settings: HfAudioSettings) -> HfAudioSettings:
        """Set the embedding shape and the preprocessing from the checkpoint's config, and return the final settings."""
        name = settings.model_name
        self.info = info = self.checkpoint.inspect(_inspect_checkpoint)
        has_steps = "step" in info  # the model outputs an embedding every 20 ms, not one per window
        if has_steps and (settings.hop_seconds is not None or settings.tail == "all"):
            raise SettingsError(
                Message(
                    "{hop_seconds} and {tail} are for CLAP and AST, and {} outputs every time step", name, tail="all"
                ),
                hints=["leave them out"],
            )
        if settings.continuous and not has_steps:
            raise SettingsError(
                Message(
                    "{continuous} applies only to models with a state every 20 ms, such as wav2vec 2.0, and {} returns "
                    "one embedding per window",
                    name,
                ),
                hints=["remove it, or in a run with several features, prefix it with the speech encoder's name"],
            )
        self.dimension = info["width"]
        # Models with time steps can return their hidden layers. `_selection` holds the requested layers and pooling.
        self.structure = ModelStructure(selects_layers=has_steps)
        self._selection = OutputSelection.from_settings(settings)
        self._layers = []
        if has_steps:
            self._selection = self._selection.for_time_steps(name)
        if info["has_adapter"] and not self._selection.has_layers:
            raise SettingsError(
                f"{name} ends with a length adapter, so the times of its final outputs are unknown",
                hints=[Hint("give a layer before the adapter, such as the last, {layer}", layer=info["layers"])],
            )
        if has_steps and self._selection.has_layers:
            self._layers = self._selection.resolve_layers(info["layers"], first=0)
            self.dimension = self._selection.get_shape([TokenLayout((), info["width"])] * len(self._layers), name)
        # Only CLAP embeds texts too, and returns unit vectors.
        self.has_text_encoder = self.is_normalized = info["type"] == "clap"
        load_extractor = partial(self.checkpoint.load_processor, "AutoFeatureExtractor")
        self.transform = build_extractor_transform(info["transform"], load_extractor)  # type: ignore[assignment]
        # `tail` has no effect on waveform models, so it must not change the metadata of their outputs.
        return replace(settings, tail="pad") if info["type"] in WAVEFORM_TYPES else settings

    def get_audio_window(self) -> AudioWindow:
        build_window = WINDOW_BUILDERS[self.info["type"]]
        window = build_window(self.info, self.settings.tail)
        hop = self.settings.hop_seconds
        return window if hop is None else replace(window, step_seconds=as_fraction(hop))

    def get_labels(self) -> list[str] | None:
        return self.info["labels"]

    def get_stream_fields(self) -> StreamFields:
        fields = super().get_stream_fields()
        fields["needs_full_audio"] = self.info["type"] == "clap"  # Whisper and AST always pad
        if "step" in self.info:
            fields["steps"] = TimeSteps(seconds=Fraction(self.info["step"], self.info["rate"]))
        return fields

    def get_streams(self) -> list[Stream]:
        if self.info["type"] not in WAVEFORM_TYPES:
            return super().get_streams()
        fields, length = self.get_stream_fields(), self.get_audio_window().size
        if self.info["type"] == "wav2vec2-bert":  # runtimes expect the axis of varying length last
            fields["preprocess"] = lambda samples: self.transform(samples).T.copy()
            length = WINDOW_SECONDS * self.info["rate"] // self.info["step"]
        return [WaveformStream(**fields, window_length=length)]

    def build_model(self, checkpoint: Path) -> nn.Module:
        return self.load_encoder("AudioEncoder", checkpoint, selection=self._selection, layers=self._layers)


def _spectrogram_window(info: dict[str, Any], tail: AudioTail) -> AudioWindow:
    """Return the window of an encoder that takes fixed-length spectrograms."""
    hop, rate = info["hop"], info["rate"]
    frames = info["samples"] // hop
    return AudioWindow(rate, Window(hop, hop), frames, Fraction(frames * hop, rate), tail, pads_with_silence=False)


def _ast_window(info: dict[str, Any], tail: AudioTail) -> AudioWindow:
    """Return the window of AST, which needs at least 25 ms of audio for a spectrogram frame."""
    step = Fraction(info["frames"] * AST_FRAME.step, info["rate"])
    return AudioWindow(info["rate"], AST_FRAME, info["frames"], step, tail, pads_with_silence=False)


def _waveform_window(info: dict[str, Any], tail: AudioTail) -> AudioWindow:
    """Return the overlapping window of an encoder that takes audio of any length. `tail` is ignored."""
    rate, stride = info["rate"], info["step"]
    frames = WINDOW_SECONDS * rate // stride
    overlap = OVERLAP_SECONDS * rate // stride
    step_seconds = Fraction((frames - overlap) * stride, rate)
    return AudioWindow(rate, Window(info["field"], stride), frames, step_seconds, tail="shift")


WINDOW_BUILDERS: dict[str, Callable[[dict[str, Any], AudioTail], AudioWindow]] = {
    "clap": _spectrogram_window,
    "audio-spectrogram-transformer": _ast_window,
    "whisper": _spectrogram_window,
    **dict.fromkeys(WAVEFORM_TYPES, _waveform_window),
}


def _inspect_checkpoint(checkpoint: TransformersCheckpoint) -> dict[str, Any]:
    """Return what `HfAudio` needs from the configs, including the following sizes where they apply:

    width     the size of an embedding
    hop       the number of samples between two frames of the input
    samples   the window length in samples
    frames    the window length in spectrogram frames, for AST
    step      the number of samples between two embeddings, if the model outputs several per window
    field     the receptive field of one such embedding, in samples
    """
    config = checkpoint.load_config()
    if config.model_type not in WINDOW_BUILDERS:
        cause = unknown_name_message("audio encoder type", config.model_type, WINDOW_BUILDERS)
        raise SettingsError(cause, hints=[OWN_MODEL_HINT])
    extractor = checkpoint.load_processor("AutoFeatureExtractor")
    _check_spectrogram_size(checkpoint, config, extractor)
    info = {
        "type": config.model_type,
        "rate": extractor.sampling_rate,
        "layers": getattr(config, "num_hidden_layers", 0),
        "has_adapter": getattr(config, "add_adapter", False),
        "labels": get_class_labels(config, "ASTForAudioClassification"),
        "transform": describe_audio_processor(extractor, config.model_type),
    }
    if config.model_type == "clap":
        sizes = {"width": config.projection_dim, "hop": extractor.hop_length, "samples": extractor.nb_max_samples}
    elif config.model_type == "whisper":  # one time step per two spectrogram frames
        hop = 2 * extractor.hop_length
        sizes = {"width": config.d_model, "hop": hop, "step": hop, "samples": extractor.n_samples}
    elif config.model_type == "audio-spectrogram-transformer":
        sizes = {"width": config.hidden_size, "frames": extractor.max_length}
    else:
        if config.model_type == "wav2vec2-bert":  # a time step is a stack of spectrogram frames
            kernels, strides = (KALDI_FRAME, extractor.stride), (KALDI_HOP, extractor.stride)
        else:
            kernels, strides = config.conv_kernel, config.conv_stride
        step, field = _get_stride_and_receptive_field(kernels, strides)
        sizes = {"width": config.hidden_size, "step": step, "field": field}
    return {**info, **sizes}


def _check_spectrogram_size(checkpoint: TransformersCheckpoint, config: Any, extractor: Any) -> None:
    """Raise WeightsError if the model cannot take the feature extractor's output, as after copying another model's."""
    sizes = {}  # {the feature extractor's option: (its value, the model's value)}
    if config.model_type == "audio-spectrogram-transformer":
        for name, stride in (("max_length", config.time_stride), ("num_mel_bins", config.frequency_stride)):
            pair = getattr(extractor, name), getattr(config, name)
            if len({(size - config.patch_size) // stride for size in pair}) > 1:  # another number of patches
                sizes[name] = pair
    elif config.model_type == "whisper":
        sizes["feature_size"] = extractor.feature_size, config.num_mel_bins
        sizes["nb_max_frames"] = extractor.nb_max_frames, 2 * config.max_source_positions
    elif config.model_type == "wav2vec2-bert":
        sizes["num_mel_bins × stride"] = extractor.num_mel_bins * extractor.stride, config.feature_projection_input_dim
    for name, (given, expected) in sizes.items():
        if given != expected:
            raise WeightsError(
                f"{checkpoint.name}: its feature extractor's {name} is {given}, but the model takes {expected}",
                hints=["save the feature extractor of the training in the model's folder"],
            )


def _get_stride_and_receptive_field(kernels: Sequence[int], strides: Sequence[int]) -> tuple[int, int]:
    """Return the total stride and the receptive field of a stack of convolutions, in samples."""
    step, field = 1, 1
    for kernel, stride in zip(kernels, strides, strict=True):
        field += (kernel - 1) * step
        step *= stride
    return step, field
