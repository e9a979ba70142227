"""Base classes for the common kinds of model: one embedding per frame, per clip, or per window of audio.

A model family is a subclass with a name, a dimension, a transform, weights and `build_model`:

    class Tiny(FrameModel):
        name = "tiny"
        dimension = 512
        transform = ImageTransform(resize=(256,), crop=(224, 224))
        weights = Weights(url="https://example.org/tiny.pth", license="mit")

        def build_model(self, checkpoint): ...

To choose the frames and the outputs in your own code, subclass `VideoModel` instead.
A family that needs more control extends `get_stream_fields`. A family with several outputs overrides `get_streams`, as
`i3d/` does for RGB and flow.
"""

import inspect
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Container, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, NoReturn

from .._utils.introspection import get_signature
from ..errors import SettingsError
from ..extraction import AudioWindow, ExtractorCore, ImageTransform, ModelCard, Stream, StreamFields, Window, as_clip
from ..extraction.inference.fast_mode import FastPolicy
from ..extraction.layers.selection import ModelStructure
from ..extraction.own_text_encoder import OwnTextLoader, find_embed_texts
from ..extraction.stream import UNKNOWN_SHAPE
from ..extraction.whole_video.video_extractor import VideoExtractor
from ..media.timeline.frame_rates import as_fraction
from ..media.video_reader import VideoReader
from ..messages import Message, Setting
from ..model_info.model_facts import NO_FACTS, ModelFacts
from ..runtimes.base import Array
from ..settings import (
    AudioSettings,
    ClipSettings,
    CropSettings,
    FeatureSettings,
    FrameSettings,
    VideoModelSettings,
    setting,
    unknown_name_message,
)
from ..settings.parsing import get_model_name, get_model_setting, get_setting_names
from ..weights import Weights, select_weights

if TYPE_CHECKING:
    from torch import nn

__all__ = ["AudioModel", "ClipModel", "FrameModel", "ModelFamily", "VideoModel"]


class _Required:
    """The default of an attribute that a model must define. Reading it raises an error that names the attribute."""

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    def __get__(self, instance: object, owner: type) -> NoReturn:
        hints = ["add it as a class attribute"]
        if self._name == "weights":
            hints.append("a model without a checkpoint declares `weights = Weights(path=Path(__file__))`")
        raise SettingsError(f"{owner.__name__} lacks `{self._name}`", hints=hints)


def _required() -> Any:
    return _Required()


class ModelFamily(ABC):
    """A family of models. The class describes the family, and an instance is one model with its settings.

    A family must define `name`, `transform`, `weights` and `build_model`; everything else has a default. If the
    preprocessing or the checkpoint depends on the model, override `get_transform`, or `list_models` and
    `published_weights`, instead of setting the attribute.

    To support search by text, define `embed_texts(self, model, texts)`, which returns one vector per text, (texts, D).
    Its argument `model` is the result of `build_model` or, for a `VideoModel`, of `load_model`.

    Attributes:
        name: The feature's name, as passed to `extract` and `load`. An entry point must have the same name.
        dimension: The size of an embedding, or its shape if it is not a vector. By default, the shape is found by
            running the model, so even a dry run needs the weights.
        transform: Converts a frame or a window of audio to the model's input. An `ImageTransform` can run on the GPU.
            A function or method of NumPy arrays works too; it is called from several threads at once.
        weights: The published checkpoint. A mapping from model names to checkpoints adds the setting `model_name`,
            whose default is the first name.
        selects_model: Whether users choose one of the checkpoints in `weights`. False if the family has only one model,
            or uses all of its checkpoints together.
        accepts_unlisted_models: Whether `published_weights` also takes names that `list_models` does not return.
        returns_logits: Whether the model's `forward` returns (embeddings, logits or None), and not only embeddings.
        structure: Facts about the model's layers, such as which submodule outputs the last feature map. Without them,
            the settings `pool` and `modules` infer these facts from a forward pass.
        stream_class: A subclass of `Stream`, for a model that needs one of its methods overridden.
        is_normalized: Whether the model returns embeddings of unit length, which pooling then preserves.
        tolerates_bf16: Whether the `fast` setting may switch to bf16. This requires a cosine similarity of at least
            0.999 between the bf16 and fp32 embeddings of nearly all inputs.
        model_facts: For a built-in family, what is known about running its models. Subclasses do not inherit the facts.
        card: Text and citations for the family's page in the documentation.
        Settings: The dataclass of the settings. Define it as a nested class to add settings or change defaults.
        settings: The settings of this instance.
        model_name: The name of the selected model. If the family has no setting that selects a model, this is the
            family's `name`, or the first key of `weights`.
        predicts: Whether class predictions are requested. To read it inside `__init__`, take the keyword `predict`,
            and pass it to `super().__init__`.
        given_settings: The names of the settings that the user has set. Available after `__init__`.
    """

    name: ClassVar[str]
    dimension: int | tuple[int, ...] = UNKNOWN_SHAPE
    transform: Callable[[Any], Any] = _required()
    weights: ClassVar[Weights | Mapping[str, Weights]] = _required()
    selects_model: ClassVar[bool] = True
    accepts_unlisted_models: ClassVar[bool] = False
    returns_logits: ClassVar[bool] = False
    structure: ModelStructure = ModelStructure()
    stream_class: type[Stream] = Stream
    is_normalized: bool = False
    tolerates_bf16: bool = False
    model_facts: ClassVar[ModelFacts]
    card: ClassVar[ModelCard | None] = None
    Settings: ClassVar[type[Any]] = FeatureSettings
    predicts: bool = False
    given_settings: Collection[str] = ()
    # Whether the model may read a video's other columns, when the videos are listed in a table such as a CSV file.
    uses_columns: ClassVar[bool] = False
    # The value that the family fills in for `pool` if the user gives none.
    default_pool: str | None = None

    def __init_subclass__(cls) -> None:
        """Give the subclass its own `Settings` dataclass, with a `model_name` if it has several checkpoints."""
        transform = vars(cls).get("transform")
        if inspect.isfunction(transform) and len(get_signature(transform).parameters) == 1:
            cls.transform = staticmethod(transform)  # a plain function, not a method
        base = cls.Settings
        if "__dataclass_fields__" not in vars(base):  # a nested class without the decorator would lose its settings
            dataclass(frozen=True, kw_only=True)(base)
        # Assign the settings class to the subclass's module. The cache of converted models hashes the code of the
        # settings' module, so that editing a family invalidates its conversions.
        namespace: dict[str, Any] = {"__module__": cls.__module__, "__qualname__": f"{cls.__qualname__}.Settings"}
        weights = vars(cls).get("weights")
        if isinstance(weights, Mapping) and cls.selects_model and get_model_name(base) is None:
            namespace["__annotations__"] = {"model_name": str}
            namespace["model_name"] = setting(next(iter(weights)), f"Model: {', '.join(weights)}.", metavar="NAME")
        elif base.__module__ == cls.__module__:  # the family's module already defines suitable settings
            return
        cls.Settings = dataclass(frozen=True, kw_only=True)(type("Settings", (base,), namespace))

    def __init__(self, settings: Any, *, predict: bool = False) -> None:
        self.settings = settings  # `Any`, so that a plug-in can read its own settings without an annotation
        self.predicts = predict
        self.model_name = get_model_name(settings) or (self.name if self.selects_model else self.list_models()[0])
        self.check_model_name(self.model_name)

    @abstractmethod
    def build_model(self, checkpoint: Path) -> "nn.Module":
        """Build the model and load its weights.

        Import PyTorch inside this method. A family in an installed package can then run from its cached, converted
        model without importing PyTorch at all.

        Args:
            checkpoint: The downloaded and verified file, or the user's own `weights`.

        Returns:
            A module that maps a batch to embeddings, (B, dimension). For predictions, return
            `WithHead(backbone, classifier)` and override `get_labels`.
        """

    def get_labels(self) -> Sequence[str] | None:
        """Return the class names in the order of the logits, or None if the model has no classifier."""
        return None

    @classmethod
    def list_models(cls) -> list[str]:
        """Return the names of the family's models."""
        return list(cls.weights) if isinstance(cls.weights, Mapping) else [cls.name]

    @classmethod
    def published_weights(cls, model_name: str) -> Weights:
        """Return the published checkpoint of a model, or raise `SettingsError` for an unknown name."""
        cls.check_model_name(model_name)
        weights = cls.weights[model_name] if isinstance(cls.weights, Mapping) else cls.weights
        if not isinstance(weights, Weights):
            raise SettingsError(f"{cls.name}: `weights` must be Weights(url=…) or Weights(path=…), got {weights!r}")
        return weights

    @classmethod
    def check_model_name(cls, model_name: str) -> None:
        """Raise `SettingsError`, with the closest names, unless the family has this model."""
        if not cls.accepts_unlisted_models and model_name not in cls.list_models():
            kind = Message("{} {}", cls.name, Setting(get_model_setting(cls.Settings) or "model"))
            see = f"video-features models {cls.name}"
            raise SettingsError(unknown_name_message(kind, model_name, cls.list_models(), see=see))

    @classmethod  # noqa: B027
    def check_settings(cls, settings: Any, given: Container[str]) -> None:
        """Refuse or warn about doubtful settings, once per run. `given` names the settings that the user has set."""

    @classmethod
    def get_model_facts(cls, settings: Any) -> ModelFacts:
        """Return the facts for these settings. Extend this for a fact that depends on the model or its input."""
        if "model_facts" in vars(cls):  # a subclass may run other code than what was measured
            return cls.model_facts
        return replace(NO_FACTS, shares_gpu=settings.is_small)

    @classmethod
    def build(cls, settings: Any, *, predict: bool, given: Collection[str] = ()) -> ExtractorCore:
        """Build the extractor for these settings, without loading weights.

        `given` names the settings that the user has set, which `fast` leaves alone.
        """
        if inspect.isabstract(cls):
            raise SettingsError(f"{cls.name} lacks `build_model(self, checkpoint)`; add this method to its class")
        policy = FastPolicy(settings, cls.get_model_facts(settings), given)
        model = _create_model(cls, policy.get_model_settings(), predict=predict)
        model.given_settings = given
        extractor = model.create_extractor().with_facts(cls.get_model_facts(model.settings))
        choices = policy.choose(
            model.settings, extractor.streams, tolerates_bf16=model.tolerates_bf16, default_pool=model.default_pool
        )
        return extractor.with_fast_choices(choices)

    def create_extractor(self) -> ExtractorCore:
        """Create the extractor that runs the streams returned by `get_streams`."""
        return ExtractorCore(
            feature=self.name,
            settings=self.settings,
            streams=self.get_streams(),
            audio=self.get_audio_window(),
            audio_rate=self.get_audio_rate(),
        )

    def get_streams(self) -> list[Stream]:
        """Return one stream for each output."""
        fields = self.get_stream_fields()
        if self.predicts and "labels" not in fields:
            fields["labels"] = self.get_labels()
        embed_texts = find_embed_texts(self)
        if embed_texts is not None:
            fields.setdefault("load_text_encoder", OwnTextLoader(embed_texts, self.build_model))
        return [self.stream_class(**fields)]

    def get_stream_fields(self) -> StreamFields:
        """Return the arguments of the model's `Stream`. Extend this for anything that the attributes do not cover."""
        return {
            "key": self.name,
            "model": self.model_name,
            "weights": self.select_checkpoint(),
            "build_model": self._build_with_head,
            "structure": self.structure,
            "embedding_shape": self._get_shape(),
            "postprocess": self._check_shape,
            "is_normalized": self.is_normalized,
            "preprocess": self.get_transform(),
            "crops": self.settings.crops if isinstance(self.settings, CropSettings) else 1,
        }

    def select_checkpoint(self) -> Weights:
        """Return the checkpoint in the user's `weights` setting, or else the model's published checkpoint."""
        settings: FeatureSettings = self.settings
        return select_weights(settings.weights, self.published_weights(self.model_name))

    def get_audio_window(self) -> AudioWindow | None:
        """Return how audio is cut into windows, or None for a model of frames."""
        return None

    def get_audio_rate(self) -> int | None:
        """For an audio-visual model, return the sample rate in Hz of the audio that accompanies each frame."""
        return None

    def get_transform(self) -> Callable[[Any], Any]:
        """Return `transform` with the settings `crops`, `resize` and `crop_size` applied, if the family has them."""
        transform, settings = self.transform, self.settings
        if not isinstance(settings, CropSettings):
            return transform
        needs_crop = "crops" in get_setting_names(type(settings))
        if not isinstance(transform, ImageTransform) or (needs_crop and not transform.crop):
            raise SettingsError(f"{self.name} has crop settings, so it needs an ImageTransform with a crop")
        return transform.with_settings(settings)

    def _get_shape(self) -> tuple[int, ...]:
        return (self.dimension,) if isinstance(self.dimension, int) else self.dimension

    def _check_shape(self, embeddings: Array, input_shape: tuple[int, ...]) -> Array:
        if self._get_shape() not in (embeddings.shape[1:], UNKNOWN_SHAPE):
            raise SettingsError(
                f"{self.name} declares `dimension = {self.dimension}`, but its model returns embeddings of shape "
                f"{embeddings.shape[1:]}; correct the attribute or the model"
            )
        return embeddings

    def _build_with_head(self, checkpoint: Path) -> nn.Module:
        """Build the model in the form that runtimes call: it returns embeddings, and logits or None."""
        from ..extraction import WithHead

        model = self.build_model(checkpoint)
        return model if self.returns_logits or isinstance(model, WithHead) else WithHead(model, head=None)


class FrameModel(ModelFamily):
    """An image model, run on every sampled frame.

    `transform` takes a frame, uint8 (H, W, 3) RGB. The model takes a batch of its results, usually (B, 3, H, W).
    """

    Settings: ClassVar[type[Any]] = FrameSettings


class ClipModel(ModelFamily):
    """A video model, run on clips of consecutive frames.

    `transform` takes a frame, uint8 (H, W, 3) RGB, and returns (C, H, W). The model takes (B, C, T, H, W).

    Attributes:
        clip_length: Frames per clip. It is the default of the settings `stack_size` and `step_size`.
        loops_short_videos: With `tail="auto"`, whether a video that is shorter than a clip is looped to fill it.
            Otherwise its last frame is repeated.
    """

    clip_length: int = _required()
    loops_short_videos: bool = False
    Settings: ClassVar[type[Any]] = ClipSettings

    def __init__(self, settings: Any, *, predict: bool = False) -> None:
        super().__init__(settings, predict=predict)
        # Fill in the default sizes, because the settings are saved with the outputs. A run that spells out the defaults
        # then matches the outputs of a run that omitted them.
        stack_size, step_size = self._get_sizes(settings)
        self.settings = replace(settings, stack_size=stack_size, step_size=step_size)

    def _get_sizes(self, settings: ClipSettings) -> tuple[int, int]:
        return settings.stack_size or self.clip_length, settings.step_size or self.clip_length

    def get_stream_fields(self) -> StreamFields:
        settings: ClipSettings = self.settings
        stack_size, step_size = self._get_sizes(settings)
        window = Window(stack_size, step_size, settings.tail)
        if settings.shared.tail == "auto":
            window = replace(window, short="cycle" if self.loops_short_videos else "pad")
        return {**super().get_stream_fields(), "window": window, "collate": as_clip}


class AudioModel(ModelFamily):
    """An audio model, run on windows of mono audio. By default, audio after the last full window is dropped.

    `transform` takes a window, float32 (samples,) in [-1, 1]. By default the model gets these samples.

    Attributes:
        sample_rate: The rate to which audio is resampled, in Hz.
        window_seconds: The duration of a window.
        hop_seconds: The time between the starts of two windows. By default, `window_seconds`.
    """

    sample_rate: int = _required()
    window_seconds: float = _required()
    hop_seconds: float | None = None
    transform = staticmethod(lambda samples: samples)
    Settings: ClassVar[type[Any]] = AudioSettings

    def get_audio_window(self) -> AudioWindow | None:
        samples = round(self.window_seconds * self.sample_rate)
        hop = as_fraction(self.hop_seconds or self.window_seconds)
        return AudioWindow(self.sample_rate, Window(size=1, step=1), samples, hop, self.settings.shared.tail)


class VideoModel(ModelFamily):
    """A model whose own code chooses the frames of each video, and the outputs.

    A subclass must define `name`, `read` and `compute`. If it also defines `weights`, the metadata of its outputs
    records which checkpoint was used.

    Attributes:
        checkpoint: The local file or folder of `weights`, downloaded and verified, for use in `load_model`.
        read_ahead: Read the next video while another thread computes the previous video, except on MPS. Set it only
            if `read` and `compute` share nothing that changes, such as a tracker, a buffer or a random generator.
    """

    Settings: ClassVar[type[Any]] = VideoModelSettings
    weights: ClassVar[Any] = None
    uses_columns: ClassVar[bool] = True
    checkpoint: Path
    read_ahead: bool = False

    def load_model(self, device: str) -> Any:
        """Load the object that `compute` receives as `model`. This method is called once in each worker.

        Args:
            device: The worker's device, such as "cpu" or "cuda:1".
        """
        return None

    @abstractmethod
    def read(self, video: VideoReader) -> Any:
        """Read from one video the data that `compute` receives as `inputs`.

        The video is closed when this method returns, unless the result contains a generator or the video itself.
        """

    @abstractmethod
    def compute(self, model: Any, inputs: Any, /) -> Any:
        """Compute the outputs of one video, without gradients.

        Returns:
            An array, a tensor or a dictionary of them, which is saved as one time step, (1, …). If the dictionary has
            `start_seconds` and `end_seconds` of shape (N,), axis 0 of each array is the time step.
        """

    def build_model(self, checkpoint: Path) -> NoReturn:
        """A `VideoModel` has `load_model` instead."""
        raise NotImplementedError

    @classmethod
    def build(cls, settings: Any, *, predict: bool, given: Collection[str] = ()) -> ExtractorCore:
        if inspect.isabstract(cls):
            missing = " and ".join(f"`{name}`" for name in sorted(cls.__abstractmethods__))
            hint = "a VideoModel needs `read(self, video)` and `compute(self, model, inputs)`"
            raise SettingsError(f"{cls.name} lacks {missing}", hints=[hint])
        return super().build(settings, predict=predict, given=given)

    def create_extractor(self) -> ExtractorCore:
        settings: VideoModelSettings = self.settings
        weights = self.select_checkpoint() if isinstance(self.weights, Weights | Mapping) else None
        if weights is None and settings.weights is not None:
            hint = "add `weights = Weights(path=…)` to its class, and load `self.checkpoint`"
            raise SettingsError(Message("{weights}: {} declares no checkpoint to replace", self.name), hints=[hint])
        return VideoExtractor(feature=self.name, settings=settings, streams=[], functions=self, weights=weights)


def _create_model(family: type[ModelFamily], settings: Any, *, predict: bool) -> ModelFamily:
    """Call a family's constructor. Raises SettingsError if its own `__init__` does not take and keep the settings."""
    cause = f"{family.__name__}.__init__ must take the settings and pass them on"
    hints = [
        "write `def __init__(self, settings)`, and call `super().__init__(settings)` in it",
        "make its other arguments class attributes or fields of `Settings`",
    ]
    signature = get_signature(family)
    keywords = {"predict": predict} if "predict" in signature.parameters else {}
    try:
        signature.bind(settings, **keywords)
    except TypeError as error:
        raise SettingsError(f"{cause} ({error})", hints=hints) from error
    model = family(settings, **keywords)
    if not hasattr(model, "settings"):
        raise SettingsError(cause, hints=hints)
    if not keywords:
        model.predicts = predict
    return model
