"""`Stream`: one output of a feature, computed by one model."""

import copy
import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from fractions import Fraction
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol, TypedDict, Unpack

import numpy as np

from ..errors import SettingsError, TooShortError
from ..media import Frame
from ..media.timeline.segments import Segment
from ..media.timeline.windows import Window
from ..messages import Hint, Message, Setting, either
from ..runtimes.base import Array, Session
from ..runtimes.memory_budget import format_gigabytes, get_memory_budget
from ..weights import Weights
from .chunks import Chunk
from .layers.selection import ModelStructure
from .predictions.zero_shot import ZeroShotPrompts, to_unit_length
from .preprocessing.array_ops import repeat_last, single_item
from .preprocessing.image_transform import ImageTransform
from .sampling.audio_sampler import AudioSampler
from .sampling.base import Sampler
from .time_steps import EmbeddingChunk, StepJoiner, TimedEmbedding, TimeSteps

if TYPE_CHECKING:
    from torch import nn

    from ..runtimes.model_runner import ModelRunner

# Computing an embedding takes about this many times the memory of its preprocessed frames. This covers the frames,
# their stacked copy, and the activations of the first layers.
WINDOW_MEMORY_FACTOR = 8
LONG_WINDOW_FRAMES = 1024  # shorter windows fit in memory on any machine, unless the preprocessed frames are large
PROBE_FRAME_SHAPE = (256, 256, 3)
# With more values per embedding than this, a long video's embeddings may not fit in memory.
LARGE_EMBEDDING_SIZE = 1 << 14
# A placeholder for `embedding_shape`, until a `ModelProbe` has run the model to find the shape.
UNKNOWN_SHAPE = (-1,)


EmbeddingShape = tuple[int, ...] | Callable[[int, int], tuple[int, ...]]


def identity(features: Array, preprocessed: tuple[int, ...]) -> Array:
    """The default `Stream.postprocess`: return the model's features unchanged."""
    return features


class Chain(Protocol):
    """Computes the embeddings of one stream for one time range. `StreamChain` is the usual implementation."""

    def push(self, items: Chunk[Any], /) -> Iterable[EmbeddingChunk]: ...
    def end(self, items: Chunk[Any], /) -> Iterable[EmbeddingChunk]: ...
    @property
    def is_ready(self) -> bool: ...
    def drain(self) -> Iterable[EmbeddingChunk]: ...
    def cancel(self) -> None: ...


class StreamProbe(Protocol):
    """What running a stream needs from the probe of its model. `ModelProbe` implements and documents it."""

    @property
    def is_deferred(self) -> bool: ...
    @property
    def needs_plain_pytorch(self) -> bool: ...
    def has_measured(self, item_shape: tuple[int, ...]) -> bool: ...
    def fit_to_items(self, stream: Stream, item_shape: tuple[int, ...]) -> Stream: ...
    def run_batch(
        self, runner: ModelRunner, item_shape: tuple[int, ...], inputs: Sequence[Array | list[Array]], size: int
    ) -> tuple[Array, Array | None]: ...


class StreamFields(TypedDict, total=False):
    """The arguments of `Stream`, which are documented there. Each class of a model family contributes some of them."""

    key: str
    model: str
    weights: Weights
    weights_setting: str
    build_model: "Callable[[Path], nn.Module]"
    configuration: str
    structure: ModelStructure
    embedding_shape: EmbeddingShape
    parts: Mapping[str, tuple[int, ...]]
    integer_dtypes: Mapping[str, str]
    preprocess: Callable[[Any], Array]
    crops: int
    encodes: bool
    window: Window
    steps: TimeSteps | None
    join: Callable[[], StepJoiner] | None
    has_texts: bool
    collate: Callable[[Sequence[Any]], Any]
    pad: Callable[[Sequence[Any], int], list[Any]]
    postprocess: Callable[[Array, tuple[int, ...]], Array]
    is_normalized: bool
    dtype: type[np.floating[Any]]
    over: Stream | None
    labels: Sequence[str] | None
    is_multi_label: bool
    prompts: ZeroShotPrompts | None
    load_text_encoder: Callable[[Path], Callable[[Sequence[str]], Array]] | None
    clip_positions: Sequence[int]
    needs_full_audio: bool
    max_pending_steps: int
    estimate_untiled_bytes: Callable[[tuple[int, ...]], int] | None
    is_cpu_tuned: bool
    is_custom: bool
    probe: StreamProbe | None


@dataclass(frozen=True, kw_only=True, eq=False)
class Stream:
    """One output of a feature: a model applied to windows of items.

    An item is a frame, a short piece of audio (an excerpt), or an embedding of another stream (`over`):

        items → preprocess → window → collate → model → postprocess → embeddings

    A stream only describes. The extractor holds the weights and the loaded model, in a `ModelHost` for each `key`. For
    what the fields cannot express, a subclass overrides `for_frame_rate`, `preprocess_frame`, `get_margin`,
    `get_usual_length`, `generate_embeddings` with `compute_test_outputs`, or `create_chain`.

    Attributes:
        key: The name of the output array. For a feature with one stream, the feature name.
        model: The model name, for messages.
        weights: The checkpoint.
        weights_setting: The setting that overrides the checkpoint, for messages.
        build_model: Builds the model from a checkpoint path. The model maps a batch (B, …) to a pair: features
            (B, …), and logits (B, classes) or None.
        configuration: A digest of anything else that affects the embeddings, such as a configuration file.
        structure: What the settings `pool`, `layers` and `modules` need to know about the model.
        embedding_shape: The shape of one embedding, per crop. For frame-sized outputs such as optical flow, a function
            of the video's height and width, which raises MediaError for an unsupported size.
        parts: If one forward pass computes several arrays, the key and embedding shape of each. The arrays are
            flattened and concatenated into one vector until they are stored.
        integer_dtypes: The dtype of each array that has integers, by key. Until stored, the values are float64.
        preprocess: Maps one item to an array, whose shape must not change within a video. It gets a frame (uint8
            (H, W, 3) RGB), an audio excerpt (float32 (n,)), a pair of both, or an embedding. Must be thread-safe.
        crops: Crops per frame. With several, `preprocess` returns (crops, …), each crop is a separate model input,
            and embeddings have the shape (crops, *embedding_shape).
        encodes: Whether the model has an `encode` method, which maps a batch (B, …) to one or more tensors (B, …).
            `encode` runs once per preprocessed item, and windows then hold the encodings instead of the items.
        window: The sliding window over the items. Each window yields one embedding.
        steps: Yield one embedding per time step of a window. Each window's features then have time as their first
            axis, which `embedding_shape` omits.
        join: Creates the object that turns the outputs of consecutive windows into time steps. A video may end up with
            no time steps. With `steps`, the default is `OverlapJoiner`.
        has_texts: Whether `join` attaches a text to each time step. The texts become `Features.texts`.
        collate: Combines the items of a window into one model input: an array or a list of arrays.
        pad: Pads the last window, given the remaining items and the window size.
        postprocess: Maps features (B, …) and the shape of a preprocessed item to embeddings (B, *embedding_shape).
        is_normalized: Whether the embeddings have unit length. Their mean over a segment is then normalized too.
        dtype: The dtype of the stored embeddings.
        over: The stream whose embeddings are this stream's items, as optical flow is for I3D.
        labels: The class names, if predictions were requested.
        is_multi_label: Whether each class's probability is the sigmoid of its logit, instead of a softmax.
        prompts: One text per label, for zero-shot predictions. In place of logits, the model then returns the
            embedding to compare with the texts.
        load_text_encoder: Loads the text encoder, if there is one, from a checkpoint path. It maps texts to
            embeddings (texts, D) in the space of the features before `postprocess`.
        clip_positions: The frames of a full clip that the model takes, unless it takes all. In a shorter clip, the
            last frame fills the positions beyond the end.
        needs_full_audio: Whether short audio is unusual for a model whose own preprocessing pads it.
        max_pending_steps: For a model on a server, how many time steps must be able to wait for it to stay busy.
        estimate_untiled_bytes: See `ModelSpec`.
        is_cpu_tuned: Whether the model is a built-in one that suits `CpuTunedModel`.
        is_custom: Whether the model comes from the user's file, class or module.
        probe: Runs the batches of a model whose outputs are measured instead of declared.

    Raises:
        ValueError: The stream `over` pads its last window. A stream that feeds another stream must not pad.
    """

    key: str
    model: str
    weights: Weights
    weights_setting: str = "weights"
    build_model: "Callable[[Path], nn.Module]"
    configuration: str = ""
    structure: ModelStructure = field(default_factory=ModelStructure)
    embedding_shape: EmbeddingShape
    parts: Mapping[str, tuple[int, ...]] = field(default_factory=dict)
    integer_dtypes: Mapping[str, str] = field(default_factory=dict)
    preprocess: Callable[[Any], Array]
    crops: int = 1
    encodes: bool = False
    window: Window = field(default_factory=Window)
    steps: TimeSteps | None = None
    join: Callable[[], StepJoiner] | None = None
    has_texts: bool = False
    collate: Callable[[Sequence[Any]], Any] = single_item
    pad: Callable[[Sequence[Any], int], list[Any]] = repeat_last
    postprocess: Callable[[Array, tuple[int, ...]], Array] = identity
    is_normalized: bool = False
    dtype: type[np.floating[Any]] = np.float32
    over: Stream | None = None
    labels: Sequence[str] | None = None
    is_multi_label: bool = False
    prompts: ZeroShotPrompts | None = None
    load_text_encoder: Callable[[Path], Callable[[Sequence[str]], Array]] | None = None
    clip_positions: Sequence[int] = ()
    needs_full_audio: bool = False
    max_pending_steps: int = 0
    estimate_untiled_bytes: Callable[[tuple[int, ...]], int] | None = None
    is_cpu_tuned: bool = False
    is_custom: bool = False
    probe: StreamProbe | None = None

    def __post_init__(self) -> None:
        self._check_fields()

    @property
    def served_model(self) -> str:
        """See `Provenance.served_model`."""
        return ""

    def _check_fields(self) -> None:
        if self.over is not None and self.over.window.tail != "drop":
            raise ValueError(
                f"{self.key}: only the last stream of a chain may pad its tail; set tail='drop' for {self.over.key}"
            )
        if self.crops > 1 and self.steps is not None:
            raise SettingsError(
                Message("{crops} cannot be combined with one embedding per time step", crops=self.crops)
            )

    def changed(self, **fields: Unpack[StreamFields]) -> Stream:
        """Return a copy with some fields replaced. The copy is validated.

        Raises:
            TypeError: A name is not a field.
        """
        if "build_model" in fields:  # the tuning was checked only for the original model
            fields.setdefault("is_cpu_tuned", False)
        stream = copy_with(self, fields)
        stream._check_fields()
        return stream

    @property
    def output_shape(self) -> EmbeddingShape:
        """The shape of one stored time step: `embedding_shape`, after an axis for the crops if there are several."""
        if self.crops == 1 or callable(self.embedding_shape):
            return self.embedding_shape
        return (self.crops, *self.embedding_shape)

    @property
    def is_frame_sized(self) -> bool:
        """Whether each embedding is frame-sized (possibly resized), as optical flow is."""
        return callable(self.output_shape)

    @property
    def has_large_output(self) -> bool:
        """Whether a long video's embeddings may not fit in memory, because they are large or many."""
        are_many = self.steps is not None and self.join is None
        return callable(self.output_shape) or are_many or math.prod(self.output_shape) > LARGE_EMBEDDING_SIZE

    def make_empty_values(self) -> Array:
        """Return the array of a video without time steps, (0, *output_shape)."""
        shape = () if callable(self.output_shape) else self.output_shape
        # The shape would come from the model's first real input, and there has been no input.
        if self.embedding_shape == UNKNOWN_SHAPE:
            shape = (0,)
        return np.zeros((0, *shape), self.dtype)

    def split(self, values: Array) -> dict[str, Array]:
        """Split embeddings (…, *embedding_shape) into the stored arrays, by key.

        A stream with several outputs, as with `modules`, flattens and concatenates them along the last axis. `parts`
        has their original shapes. If the stream is normalized, each array is normalized separately.
        """
        if not self.parts:
            return {self.key: values}
        arrays = {}
        start = 0
        for key, shape in self.parts.items():
            stop = start + math.prod(shape)
            part = values[..., start:stop].reshape((*values.shape[:-1], *shape))
            # Copy the part, because a view would keep the memory of all parts alive.
            arrays[key] = to_unit_length(part) if is_unit_length(self, key) else part.copy()
            start = stop
        return arrays

    def chain(self) -> list[Stream]:
        """Return the streams that this stream depends on, in the order of computation, followed by this stream."""
        return [*self.over.chain(), self] if self.over else [self]

    @property
    def frames_per_embedding(self) -> int:
        """The number of frames or audio windows that one embedding is computed from, including padding."""
        frames = 1
        for stream in reversed(self.chain()):
            frames = (frames - 1) * stream.window.step + stream.window.size
        return frames

    def for_frame_rate(self, fps: Fraction) -> Stream:
        """Override this to adapt the stream to a video's average frame rate."""
        return self

    def preprocess_frame(self, frame: Frame) -> Array:
        """Call `preprocess` on a frame. Override this to avoid converting the full-size frame to RGB."""
        if isinstance(self.preprocess, ImageTransform):
            return self.preprocess.transform_frame(frame)
        return self.preprocess(frame.rgb)

    def get_margin(self) -> int:
        """Return how many times the first and last items are repeated, for models that need context on both sides."""
        return 0

    def get_usual_length(self) -> int | None:
        """For inputs whose last axis varies in length, return the most common length. See `ModelSpec`."""
        return None

    def generate_embeddings(self, session: Session, batch: Sequence[Any]) -> Sequence[TimedEmbedding]:
        """Override this in an autoregressive model, to replace the forward pass and `postprocess`.

        `batch` has pairs of preprocessed audio and its `AdaptiveExcerpt`. Return one result per pair.
        """
        raise NotImplementedError

    def compute_test_outputs(self, session: Session, item: Array) -> list[Array]:
        """Run each method of an autoregressive model on preprocessed noise, to compare a device with the CPU."""
        raise NotImplementedError(f"{type(self).__name__} does not implement compute_test_outputs")

    @property
    def is_autoregressive(self) -> bool:
        """Whether the class overrides `generate_embeddings`."""
        return type(self).generate_embeddings is not Stream.generate_embeddings

    def create_chain(self, sampler: Any) -> Chain | None:
        """Override this to compute embeddings without a model. The default, None, runs the stream's models."""
        return None

    def get_max_batch_size(self, window_bytes: int) -> int:
        """Return the largest batch size, at least 1, that fits in memory, given a preprocessed window's bytes."""
        return max(1, int(get_memory_budget().limit // max(1, window_bytes * self._memory_factor)))

    @property
    def _memory_factor(self) -> float:
        return 1 + (WINDOW_MEMORY_FACTOR - 1) / self.crops  # crops are computed one at a time

    def check_memory(self, frames: int, frame_bytes: int) -> None:
        """Raise SettingsError if the preprocessed frames of one embedding exceed the memory limit."""
        needed = int(frames * frame_bytes * self._memory_factor)
        limit = get_memory_budget().limit
        # One or two frames, as for optical flow, are always allowed, because no setting could reduce their number.
        if frames > 2 and needed > limit:
            usage = (
                f"one embedding of {self.key} takes {frames} frames of {format_gigabytes(frame_bytes)} "
                f"and about {self._memory_factor:.2g} times their memory, {format_gigabytes(needed)}"
            )
            raise SettingsError(
                Message(
                    "{stack_size} does not fit in memory: {}, more than the {memory_limit} of {}",
                    usage,
                    format_gigabytes(limit),
                ),
                hints=[either(Hint("lower {stack_size}"), Hint("raise {memory_limit}"))],
            )

    def check_memory_before_reading(self) -> None:
        """Fail before decoding if a very long window cannot fit in memory.

        The memory is estimated from a small gray frame, since most models resize all frames to a fixed size.
        """
        if self.frames_per_embedding <= LONG_WINDOW_FRAMES:
            return
        try:
            preprocessed = np.asarray(self.chain()[0].preprocess(np.full(PROBE_FRAME_SHAPE, 128, np.uint8)))
        except Exception:  # an audio model, or the frame is too small: the first real item is checked instead
            return
        self.check_memory(self.frames_per_embedding, preprocessed.nbytes)

    @property
    def _frame_window(self) -> Window:
        """The window over frames that gives the same clips as the chain of streams."""
        step = math.prod(stream.window.step for stream in self.chain())
        return replace(self.window, size=self.frames_per_embedding, step=step)

    def cycled(self, frames: int) -> int:
        """Return how many of the last frames are looped to fill a last window."""
        return self._frame_window.cycled(frames)

    def fills_short(self, frames: int) -> bool:
        """Return whether this many frames are fewer than a clip, and are repeated to give one."""
        return self._frame_window.fills_short(frames)

    def count_embeddings(self, items: int) -> int:
        """Return the number of embeddings for this many frames or audio windows.

        If the stream has a `join` function, which merges outputs into time steps, the result is only a lower bound.
        """
        if self.join is not None:  # the time steps depend on the model's outputs
            return min(items, 1)
        # This many leftover frames are looped until they fill one more window. The repeats give no time steps.
        num_leftover = self.cycled(items)
        if num_leftover and self.steps is None:
            items += self.frames_per_embedding - num_leftover
        # The outputs of each stream are the items of the next, as optical flow is for I3D.
        for stream in self.chain():
            if stream.steps is None:
                items = stream.window.rows(items)
            else:
                items = stream.steps.count_steps(stream.window, items)
        return items

    def required_items(self, *, padded: bool = False) -> int:
        """Return how many frames or audio windows one embedding needs. `padded` assumes that `tail` is "pad"."""
        required = 1
        for stream in reversed(self.chain()):
            is_padded = stream.window.repeats_items or (padded and stream is self)
            if not is_padded:
                required = (required - 1) * stream.window.step + stream.window.size - stream.window.spare
        return required


def has_own_chain(stream: Stream) -> bool:
    """Return whether the stream's class overrides `create_chain`, so that its inputs are not batched."""
    return type(stream).create_chain is not Stream.create_chain


def list_outputs(streams: Iterable[Stream]) -> list[Stream]:
    """Return one stream per stored array. A stream with `parts` is split into one stream per part."""
    outputs = []
    for stream in streams:
        parts = [stream.changed(key=key, embedding_shape=shape, parts={}) for key, shape in stream.parts.items()]
        for output in parts or [stream]:
            dtype = stream.integer_dtypes.get(output.key)
            outputs.append(output if dtype is None else output.changed(dtype=np.dtype(dtype).type))
    return outputs


def is_unit_length(stream: Stream, key: str) -> bool:
    """Return whether one of a stream's arrays is normalized. Integers and single numbers never are."""
    return stream.is_normalized and key not in stream.integer_dtypes and stream.parts.get(key) != ()


def copy_with[T](original: T, changes: Mapping[str, Any]) -> T:
    """Return a shallow copy with some attributes replaced. Raises TypeError for an unknown name.

    No constructor runs: the constructor of a plug-in's subclass may take other arguments, or wrap a field twice.
    """
    for name in changes:
        if name not in vars(original) and not hasattr(type(original), name):
            raise TypeError(f"{type(original).__name__} has no field {name!r}")
    changed = copy.copy(original)
    vars(changed).update(changes)
    return changed


def flatten_streams(streams: Sequence[Stream]) -> list[Stream]:
    """Return the streams and their dependencies, each once, in the order of computation."""
    by_id = {id(link): link for stream in streams for link in stream.chain()}  # a subclass may be unhashable
    return list(by_id.values())


def count_embeddings(streams: Sequence[Stream], sampler: Sampler, count: int) -> int:
    """Return the number of embeddings per stream for `count` selected frames or audio samples."""
    if sampler.step_grid is not None:
        return sampler.step_grid.count if count else 0
    if isinstance(sampler, AudioSampler) and any(stream.steps or stream.is_autoregressive for stream in streams):
        return sampler.count_steps(count)
    return min(stream.count_embeddings(sampler.count_items(count)) for stream in streams)


def suggest_total(name: str, streams: Sequence[Stream], sampler: Sampler) -> list[Hint]:
    """For an input that is too short, return a hint to set `extraction_total`, if the feature supports that."""
    if not sampler.can_spread_clip or len(sampler.tracks) > 1:  # audio needs a fixed frame rate
        return []
    total = max(stream.required_items() for stream in streams)
    # The feature prefix keeps the setting from going to a per-frame model in the same run.
    setting = Setting(f"{name}.extraction_total", total)
    return [Hint("{}, in place of a frame rate, gives one clip", setting)]


def check_min_length(feature: str, streams: Sequence[Stream], sampler: Sampler, count: int, where: str = "") -> None:
    """Raise TooShortError if `count` frames or audio samples yield no embedding.

    Args:
        where: Describes the time range in the message. By default, the message names the sampler's segment.
    """
    if count_embeddings(streams, sampler, count):
        return

    def min_count(*, padded: bool) -> int:
        items = max(stream.required_items(padded=padded and sampler.can_pad_windows) for stream in streams)
        return sampler.min_samples(items, padded=padded)

    hints = [sampler.rate_hint] if sampler.rate_hint else []
    if count >= min_count(padded=True):  # padding alone would be enough
        hints = [sampler.padding_hint]
    if count:
        hints += suggest_total(feature, streams, sampler)
    if not where and sampler.segment != Segment():
        where = f" {sampler.segment.describe()}"
    raise TooShortError(
        f"too short for {feature}: {sampler.describe(count)}{where}, "
        f"and one embedding needs at least {sampler.describe(min_count(padded=False))}",
        hints=hints,
        fps=float(sampler.fps),
    )
