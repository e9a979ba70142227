"""`setting()`, and the base classes of a model family's settings.

Each family declares its settings once, as a dataclass. The command lines, the Python API, config templates and the docs
are all derived from it.
"""

import dataclasses
import re
from collections.abc import Iterable
from functools import cached_property, partial
from pathlib import Path
from typing import Any, ClassVar, Literal, NewType, get_args

from ..errors import SettingsError, short_repr
from ..messages import Hint, Message, Setting
from .conflicts import check_conflicts
from .lengths import parse_length
from .player_defaults import AS_STORED_VALUES, resolve_auto
from .shared import (
    Effect,
    Group,
    annotate_if_missing,
    get_shared,
    is_set,
    is_shared,
    keep_own_names,
    resolve_shared,
    shared_settings,
)
from .shared_values import SharedValues
from .validation import BATCH_SIZE_BOUNDS, Bounds, check_bounds, check_choices

Precision = Literal["fp32", "bf16", "fp16"]
PRECISIONS = get_args(Precision)
DEFAULT_METAVAR = "VALUE"

Reduction = Literal["mean", "middle"]
# {value of `--per`: (the `--segments` that it implies, how the embeddings of a segment are pooled)}
PER_MEANINGS: dict[str, tuple[str | None, Reduction]] = {
    "shot": ("shots", "mean"),
    "shot-middle": ("shots", "middle"),
    "sentence": ("sentences", "mean"),
    "sentence-middle": ("sentences", "middle"),
    "video": (None, "mean"),
}

# List types that users may write without brackets, as in `4,8,12`.
LayerNumbers = NewType("LayerNumbers", tuple[int, ...])
ModuleNames = NewType("ModuleNames", tuple[str, ...])
FrameStep = NewType("FrameStep", int)  # parsed as a whole number, or "auto"


def setting(
    default: Any,
    help: str,
    *,
    metavar: str = DEFAULT_METAVAR,
    changes_values: bool = True,
    names_model: bool = False,
    parts: tuple[str, ...] = (),
    main_part: str = "",
    example_part: str = "",
    changes_model: bool = True,
    is_recorded_by_default: bool = True,
    bounds: Bounds | None = None,
    group: Group | None = None,
    effect: Effect | None = None,
    is_private: bool = False,
) -> Any:
    """Declare a field of a settings dataclass. Annotate it with `Literal` if it has a fixed set of choices.

    Args:
        default: The default value.
        help: The text shown by `--help` and in config templates.
        metavar: The placeholder in `--help`; for a `Literal`, its choices by default. Shells complete "FILE" and "DIR"
            as paths.
        changes_values: Whether the setting affects the features. If so, it is saved in the metadata of the outputs and
            compared when a run is resumed.
        names_model: Whether the value is the name of one of the family's models. Implied for `model_name`.
        parts: The allowed keys of a setting that holds several files (`dict[str, Path]`). Users pass each file as
            `name.key`.
        main_part: The key in `parts` to assume when the user passes a file as `name` instead of `name.key`.
        example_part: Declares a required setting whose keys the user chooses, as in `questions.NAME`. Config templates
            show this `key: text` line. Only the package's own settings need it.
        changes_model: Whether the setting affects the model that is built. False if it only affects the input.
        is_recorded_by_default: For a setting of your own model: if False, the default value is left out of the
            metadata, so that outputs that predate the setting still match. Not needed if the default is None.
        bounds: The valid range of a number. A redeclared setting inherits its bounds.
        group: The category of a shared setting, such as `Group.SPEED`. Only the package's own settings need it.
        effect: What another value of a shared setting does to saved features, if its `group` does not imply that. Only
            the package's own settings need it.
        is_private: Whether only the user may choose the value, as for a server's address. Saved configs omit the
            setting, and recipes cannot set it.
    """
    metadata = {
        "help": help,
        "metavar": metavar,
        "changes_values": changes_values,
        "names_model": names_model,
        "parts": parts,
        "main_part": main_part,
        "example_part": example_part,
        "changes_model": changes_model and changes_values,
        "is_recorded_by_default": is_recorded_by_default,
        "bounds": bounds,
        "group": group,
        "effect": effect,
        "is_private": is_private,
    }
    return dataclasses.field(default=default, metadata=metadata)


# A setting of pre- or postprocessing: it leaves the model unchanged.
processing_setting = partial(setting, changes_model=False)


@shared_settings
@dataclasses.dataclass(frozen=True, kw_only=True)
class FeatureSettings:
    """Base class of every family's settings. A family with several models adds `model_name`.

    Attributes:
        checkpoint_defaults: The settings whose default a user's checkpoint may override.
        is_small: Whether a user's model needs less than 2 GB of GPU memory. See `ModelFacts.shares_gpu`.
    """

    checkpoint_defaults: ClassVar[tuple[str, ...]] = ()
    is_small: ClassVar[bool] = False
    weights: Path | None = setting(
        None,
        "Checkpoint to load instead of the pretrained weights, in the original format (PyTorch or safetensors).",
        group=Group.WEIGHTS,
        metavar="FILE",
    )
    weights_key: str | None = setting(
        None,
        "Which weights to load if the checkpoint has several sets, such as teacher or model_ema.",
        group=Group.WEIGHTS,
        metavar="KEY",
    )
    weights_by_order: bool = setting(
        False,
        Message(
            "Match the tensors of {weights} to the model by their order and shapes, if they have other names, as in "
            "checkpoints of lightly, fastai and PySlowFast."
        ),
        group=Group.WEIGHTS,
    )
    batch_size: int | None = setting(
        None,
        "Inputs per forward pass.  [default: on a GPU, up to 128 frames or 128 s of audio per batch, and less if "
        "frames are large or memory runs out; on a CPU, usually 1 input, or up to 8 frames with bf16]",
        group=Group.SPEED,
        metavar="N",
        changes_values=False,
        bounds=BATCH_SIZE_BOUNDS,
    )
    fast: bool = setting(
        False,
        "Use the fastest settings that give practically the same results: fp16, bf16 or TF32 where the device "
        "supports it and the model stays accurate, CUDA graphs, PyTorch's resize filter in place of Pillow's, and "
        "longer windows for shot detection. Frame sampling is unchanged.",
        group=Group.SPEED,
        changes_values=False,
    )
    runtime: Literal["auto", "torch", "compile", "openvino"] = setting(
        "auto",
        "Inference runtime: torch, compile (torch.compile) or openvino. auto selects OpenVINO on a CPU if it is "
        "installed, and PyTorch otherwise. On a GPU, torch is plain PyTorch, without our optimizations.",
        group=Group.SPEED,
        changes_values=False,
    )
    precision: Precision = setting(
        "fp32",
        "Inference precision: fp32, bf16 or fp16. bf16 is for GPUs and for CPUs with AVX-512 BF16 or AMX. It is "
        "faster, but most models are accurate to only 2 or 3 digits; avoid it for speech encoders. fp16 is for GPUs, "
        "and is accurate to about 3 digits.",
        group=Group.SPEED,
        changes_model=False,
    )
    tf32: bool = setting(
        False,
        "Use TF32 (10 mantissa bits) for all products on NVIDIA GPUs: faster, but accurate to about 3 digits. By "
        "default, built-in models of frames, clips and flow, and VGGish, use it only for convolutions, as PyTorch "
        "does. Turning it off, or giving a precision, rules that out too.",
        group=Group.SPEED,
        changes_model=False,
    )
    dtype: Literal["float32", "float16", "int8"] = processing_setting(
        "float32",
        "Data type of the saved features. float16 keeps about 3 digits. int8 takes a quarter of the space: each "
        "embedding is quantized with its own scale, with an error of at most 0.4 % of its largest value.",
        group=Group.STORAGE,
        effect=Effect.ROUNDING,
    )
    segments: str | None = processing_setting(
        None,
        "Process each segment independently: shots, spoken sentences, or a table with path, start_seconds and "
        "end_seconds. Sampling and windows restart in each segment.",
        group=Group.SEGMENTS,
        effect=Effect.STEPS,
        metavar="shots|sentences|FILE",
    )
    per: Literal["shot", "shot-middle", "sentence", "sentence-middle", "video"] | None = processing_setting(
        None,
        Message(
            "Keep only one embedding per shot, sentence or video. shot: the mean embedding of each shot or segment. "
            "sentence: the mean of each spoken sentence; implies {segments}. video: the mean of each video or listed "
            "time range. The choices that end in -middle keep the middle embedding instead of the mean.",
            segments="sentences",
        ),
        group=Group.SEGMENTS,
    )
    every: str | None = processing_setting(
        None,
        "Compute one embedding per time step of this length, in seconds (1.5s) or source frames (16f). The steps are "
        "the same for every feature.",
        group=Group.STEPS,
        metavar="LENGTH",
    )
    steps: int | None = processing_setting(
        None,
        "Divide each video or segment into this many equal steps, with one embedding each.",
        group=Group.STEPS,
        metavar="N",
        bounds=Bounds(1, 1_000_000, "a million frames are 11 hours at 25 fps"),
    )
    window: str | None = processing_setting(
        None,
        Message(
            "With {every} or {steps}: the length of the input window for each embedding, such as 2s or 64f.  "
            "[default: the step length; for a clip model with {every}, the model's clip length]"
        ),
        group=Group.STEPS,
        metavar="LENGTH",
    )
    anchor: Literal["start", "center", "end"] = processing_setting(
        "start",
        Message(
            "With {every} or {steps}: whether the model's input window starts with its time step, is centered on "
            "the step, or ends with the step."
        ),
        group=Group.STEPS,
    )
    as_stored: bool = processing_setting(
        False,
        Message(
            "Read frames and audio as they are stored, without a player's corrections: no tone mapping, container "
            "crop, square pixels, deinterlacing, background, conversion of primaries or choice of one stereo view; "
            "every page of a microscope's stack; ffmpeg's choice of one audio stream, and the mean of its channels. "
            "The settings of single "
            "corrections still apply, and {colours} chooses the color matrix."
        ),
        group=Group.DECODING,
    )
    salvage: bool = setting(
        False,
        "Read damaged and truncated files as far as FFmpeg can, however much is lost, and save a video although a "
        "model's server refuses some of its time steps. Other files are not affected, so their outputs stay valid "
        "with and without this setting.",
        group=Group.DECODING,
        changes_values=False,
    )

    def __init_subclass__(cls, without: Iterable[str] = (), **keywords: Any) -> None:
        """Remove the inherited settings that `without` names from the subclass.

        In a run with several features, a removed setting still applies to the other features.
        """
        super().__init_subclass__(**keywords)
        if "shared" in vars(cls):
            raise SettingsError(f"{cls.__qualname__}: the name `shared` is reserved", hints=["rename this member"])
        keep_own_names(cls)
        for name in without:
            annotate_if_missing(cls, name)

    @classmethod
    def complete_given(cls, given: dict[str, Any]) -> dict[str, Any]:
        """Return the constructor's arguments for the values that the user has given, if a default depends on them."""
        return given

    def __post_init__(self) -> None:
        check_bounds(self)
        check_choices(self)
        corrections = {name: getattr(self, name) for name in AS_STORED_VALUES if is_shared(self, name)}
        for name, value in resolve_auto({"as_stored": get_shared(self, "as_stored"), **corrections}).items():
            object.__setattr__(self, name, value)  # so that the metadata is the same for the same effect
        for name in ("every", "window"):
            if is_set(self, name):  # normalize, so that "1.0s" and "1s" are saved alike
                object.__setattr__(self, name, str(parse_length(name, getattr(self, name))))
        check_conflicts(self)
        _check_segmentation(self)

    @cached_property
    def shared(self) -> SharedValues:
        """All shared settings. One that the family lacks, or has replaced with its own, has its default.

        The values are cached, so do not read them in `__post_init__`.
        """
        values = resolve_shared(self)
        return SharedValues(**values | resolve_auto(values))


def _check_segmentation(settings: FeatureSettings) -> None:
    """Raise SettingsError if `per`, `segments` and `preview` contradict each other."""
    segments, reduction = get_segmentation_settings(settings)
    per = get_shared(settings, "per")
    lacks_sentences = per in ("sentence", "sentence-middle") and segments != "sentences"
    if lacks_sentences or (per == "video" and segments in ("shots", "sentences")):
        raise SettingsError(
            Message("{per} cannot be combined with {segments}", per=per, segments=segments),
            hints=[Hint("use {per}", per="shot" if reduction == "mean" else "shot-middle")],
        )
    if (segments or per) and has_preview(settings):
        raise SettingsError(Message("{preview} shows a whole video, so it cannot be combined with {segments} or {per}"))


def has_preview(settings: FeatureSettings) -> bool:
    """Whether the feature writes a preview video, as optical flow can. A user's own `preview` does not count."""
    return is_shared(settings, "preview") and bool(getattr(settings, "preview", False))


def is_fast(settings: FeatureSettings) -> bool:
    """Whether the setting `fast` is on."""
    return bool(get_shared(settings, "fast"))


def get_segmentation_settings(settings: FeatureSettings) -> tuple[str | None, Reduction | None]:
    """Return how videos are segmented, and how the embeddings of each segment are pooled.

    For example, `per="shot"` gives ("shots", "mean"), and `per="video"` gives (None, "mean").
    """
    implied, reduction = PER_MEANINGS.get(get_shared(settings, "per"), (None, None))
    return get_shared(settings, "segments") or implied, reduction


@shared_settings
@dataclasses.dataclass(frozen=True, kw_only=True)
class OutputSettings(FeatureSettings):
    """Selects which output of the model is saved. The settings of frame, clip and audio features include these."""

    pool: Literal["mean", "cls", "tokens"] | None = setting(
        None,
        "How to pool the selected layers or modules, or the last feature map if none are selected: average all "
        "positions (mean), take the class token (cls), or keep all positions, with channels last (tokens).  [default: "
        "the model's embedding; for layers and modules, mean]",
        group=Group.LAYERS,
    )
    layer: int | None = setting(
        None,
        "For a transformer: the layer to save, starting at 1.",
        group=Group.LAYERS,
        metavar="N",
        bounds=Bounds(1, 1000, "no model has more layers"),
    )
    layers: LayerNumbers | Literal["all"] | None = setting(
        None,
        "For a transformer: save several layers from one forward pass, such as 4,8,12 or all, as one array (N, "
        "layers, …).",
        group=Group.LAYERS,
        metavar="N,N…|all",
    )
    modules: ModuleNames | None = setting(
        None,
        "Save the outputs of these submodules, such as layer3,layer4, each under its name. If a name is unknown, the "
        "error lists the available modules.",
        group=Group.LAYERS,
        metavar="NAME,NAME…",
    )
    token_grid: int | None = setting(
        None,
        Message("With {pool}: average the tokens to a grid of N × N, like adaptive_avg_pool2d.", pool="tokens"),
        group=Group.LAYERS,
        metavar="N",
        bounds=Bounds(1, 256, "few feature maps are finer"),
    )
    normalize: bool = processing_setting(
        False, "L2-normalize the embeddings.", group=Group.STORAGE, effect=Effect.SCALE
    )


@shared_settings
@dataclasses.dataclass(frozen=True, kw_only=True)
class AudioSettings(OutputSettings):
    """Settings of audio features."""

    audio_stream: str | None = setting(
        None,
        "Audio stream to read: its index in ffprobe, or its language, such as eng.  [default: the main audio]",
        group=Group.DECODING,
        effect=Effect.SOURCE,
        metavar="INDEX|LANGUAGE",
        changes_model=False,
    )
    channels: Literal["auto", "mean", "left", "right", "loudest", "downmix"] = processing_setting(
        "auto",
        "How to convert to mono: the mean of all channels, the left or right channel, the loudest channel (decodes "
        "the audio twice), or a downmix weighted by channel layout, like ffmpeg -ac 1. auto is that downmix, but takes "
        "the omnidirectional channel of ambisonics, and one channel where the channels cancel each other out. It "
        "leaves out no channel that holds more than bass.",
        group=Group.DECODING,
    )

    tail: Literal["drop", "pad"] = processing_setting(
        "drop",
        "Audio left over after the last full window: drop it, or pad it with silence.",
        group=Group.CLIPS,
        effect=Effect.STEPS,
    )

    def __post_init__(self) -> None:
        super().__post_init__()
        check_stream_selector(self, "audio_stream")


def check_stream_selector(settings: Any, name: str) -> None:
    """Raise SettingsError unless the named setting is a stream index, a language tag or None."""
    value = getattr(settings, name)
    if value is not None and not re.fullmatch(r"\d{1,6}|[A-Za-z]{2,8}(-[A-Za-z0-9]{1,8})*", value):
        raise SettingsError(
            Message(
                "{} must be the index of a stream (1) or its language (eng), got {}", Setting(name), short_repr(value)
            )
        )
