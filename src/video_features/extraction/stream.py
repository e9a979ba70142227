"""`Stream`: one output of a feature, computed by one model."""

from __future__ import annotations

import copy
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from fractions import Fraction
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from ..errors import MediaError, SettingsError, WeightsError
from ..media import Frame
from ..media.timeline.segments import Segment
from ..media.timeline.windows import Window
from ..runtimes.base import Array, ModelSpec, Placement, iter_leaves
from ..runtimes.devices import default_batch_size
from ..runtimes.memory_budget import format_gigabytes, get_memory_budget
from ..runtimes.model_runner import ModelRunner
from ..runtimes.session import Session
from ..weights import LocalWeights, Weights
from ..weights.resolve import FETCH_COMMAND, resolve_weights, verify_weights
from .preprocessing.array_ops import repeat_last, single_item
from .sampling.audio_sampler import AudioSampler
from .sampling.base import Sampler
from .time_steps import StepJoiner, TimedEmbedding, TimeSteps
from .zero_shot import ZeroShotPrompts, to_unit_length

if TYPE_CHECKING:
    from torch import nn

# Peak memory of one embedding relative to its preprocessed frames: the frames, their stacked copy, and the activations
# of the first layers.
WINDOW_MEMORY_FACTOR = 8
LONG_WINDOW_FRAMES = 1024  # shorter windows fit in memory on any machine, unless the preprocessed frames are large
PROBE_FRAME_SHAPE = (256, 256, 3)
DEVICE_CHUNK_SIZE = 16  # frames preprocessed together on a GPU, to amortize kernel launches
LARGE_EMBEDDING_SIZE = 1 << 14  # values; a long video has many thousand embeddings
KEYWORD_ALIASES = {"build_model": "build_network", "embedding_shape": "row_shape"}

EmbeddingShape = tuple[int, ...] | Callable[[int, int], tuple[int, ...]]


def identity(features: Array, preprocessed: tuple[int, ...]) -> Array:
    """The default `Stream.postprocess`: return the model's features unchanged."""
    return features


def normalize_embeddings(features: Array, preprocessed: tuple[int, ...]) -> Array:
    """A `Stream.postprocess` that L2-normalizes features (B, …, D)."""
    return to_unit_length(features)


class ModelState:
    """The mutable state that all copies of a stream share."""

    fetch_command = FETCH_COMMAND  # for messages; set by the `Extractor`
    weights: LocalWeights | None = None  # resolved and verified on first use
    runner: ModelRunner  # set by `Stream.on`
    device_transform: Callable[[Sequence[Frame]], Any] | None = None  # replaces `preprocess` on a GPU
    chunk_size = 4  # items per preprocessing task; more gain little, and wait in memory at full size


@dataclass(frozen=True, kw_only=True, eq=False)
class Stream:
    """One output of a feature: a model applied to windows of items.

    An item is a frame, an audio excerpt, or an embedding of another stream (`over`):

        items → preprocess → window → collate → model → postprocess → embeddings

    The constructor and `changed` also accept `build_model=` for `build_network`, and `embedding_shape=` for
    `row_shape`. One of each pair is required.

    Attributes:
        key: The name of the output array. For a feature with one stream, the feature name.
        model: The model name, for messages.
        weights: The checkpoint.
        weights_setting: The setting that overrides the checkpoint, for messages.
        build_network: Builds the model from a checkpoint path. The model maps a batch (B, …) to a pair: features
            (B, …), and logits (B, classes) or None.
        configuration: A digest of anything else that affects the embeddings, such as a configuration file.
        row_shape: The shape of one embedding, per crop. For frame-sized outputs such as optical flow, a function of
            the video's height and width, which raises MediaError for an unsupported size.
        preprocess: Maps one item to an array, whose shape must not change within a video. It gets a frame (uint8
            (H, W, 3) RGB), an audio excerpt (float32 (n,)), a pair of both, or an embedding. Must be thread-safe.
        crops: Crops per frame. With several, `preprocess` returns (crops, …), each crop is a separate model input,
            and embeddings have the shape (crops, *row_shape).
        encodes: Whether the model has an `encode` method, which maps a batch (B, …) to one or more tensors (B, …).
            It runs once per preprocessed item, and windows then hold its results.
        window: The sliding window over the items. Each window yields one embedding.
        margin: Extra repeats of the first and the last item, for models that need context on both sides.
        steps: Yield one embedding per time step of a window. Each window's features then have time as their first
            axis, which `row_shape` omits.
        join: Creates the object that turns the outputs of consecutive windows into time steps, of which there may be
            none. With `steps`, the default is `OverlapJoiner`.
        has_texts: Whether `join` gives the span of each time step a text. These become `Features.texts`.
        generate: For autoregressive models, replaces the forward pass and `postprocess`. It gets a session of the
            runtime and a batch of (preprocessed audio, `AdaptiveExcerpt`) pairs, and returns one result per pair.
        usual_length: See `ModelSpec`.
        collate: Combines the items of a window into one model input: an array or a list of arrays.
        collate_at: Returns the `collate` function for a video's average frame rate, if it depends on that.
        pad: Pads the last window, given the remaining items and the window size.
        postprocess: Maps features (B, …) and the shape of a preprocessed item to embeddings (B, *row_shape).
        is_normalized: Whether the embeddings have unit length. Their mean over a segment is then normalized too.
        dtype: The dtype of the stored embeddings.
        over: The stream whose embeddings are this stream's items, as optical flow is for I3D.
        labels: The class names, if predictions were requested.
        prompts: One text per label, for zero-shot predictions. In place of logits, the model then returns the
            embedding to compare with the texts.
        load_text_encoder: Loads the text encoder, if there is one, from a checkpoint path. It maps texts to
            embeddings (texts, D) in the space of the features before `postprocess`.

    Raises:
        ValueError: `over` pads its tail, which only the last stream of a chain may do.
    """

    key: str
    model: str
    weights: Weights
    weights_setting: str = "weights"
    build_network: Callable[[Path], nn.Module] = None  # type: ignore[assignment]  # see `_resolve_aliases`
    build_model: Callable[[Path], nn.Module] | None = field(default=None, repr=False)
    configuration: str = ""
    row_shape: EmbeddingShape = None  # type: ignore[assignment]
    embedding_shape: EmbeddingShape | None = field(default=None, repr=False)
    preprocess: Callable[[Any], Array]
    crops: int = 1
    encodes: bool = False
    window: Window = field(default_factory=Window)
    margin: int = 0
    steps: TimeSteps | None = None
    join: Callable[[], StepJoiner] | None = None
    has_texts: bool = False
    generate: Callable[[Session, Sequence[Any]], Sequence[TimedEmbedding]] | None = None
    usual_length: int | None = None
    collate: Callable[[Sequence[Any]], Any] = single_item
    collate_at: Callable[[Fraction], Callable[[Sequence[Any]], Any]] | None = None
    pad: Callable[[Sequence[Any], int], list[Any]] = repeat_last
    postprocess: Callable[[Array, tuple[int, ...]], Array] = identity
    is_normalized: bool = False
    dtype: type[np.floating[Any]] = np.float32
    over: Stream | None = None
    labels: Sequence[str] | None = None
    prompts: ZeroShotPrompts | None = None
    load_text_encoder: Callable[[Path], Callable[[Sequence[str]], Array]] | None = None
    state: ModelState = field(default_factory=ModelState, init=False, repr=False)

    def __post_init__(self) -> None:
        self._resolve_aliases()
        if self.over is not None and self.over.window.tail != "drop":
            raise ValueError(
                f"{self.key}: only the last stream of a chain may pad its tail; set tail='drop' for {self.over.key}"
            )
        if self.crops > 1 and self.steps is not None:
            raise SettingsError(f"crops={self.crops} cannot be combined with one embedding per time step")
        if self.crops > 1 and not callable(self.row_shape):
            object.__setattr__(self, "row_shape", (self.crops, *self.row_shape))

    def _resolve_aliases(self) -> None:
        """Move each alias to its field. Keeping both would make `dataclasses.replace` ambiguous."""
        for alias, name in KEYWORD_ALIASES.items():
            if (value := vars(self).pop(alias, None)) is not None:
                vars(self)[name] = value
            elif vars(self)[name] is None:
                raise TypeError(f"Stream() missing required keyword argument: {alias!r}")

    def changed(self, **fields: Any) -> Stream:
        """Return a copy with some fields replaced. It shares the loaded model."""
        stream = copy.copy(self)
        vars(stream).update(fields)
        stream._resolve_aliases()
        return stream

    @property
    def rows_are_pictures(self) -> bool:
        """Whether each embedding is frame-sized (possibly resized), as optical flow is."""
        return callable(self.row_shape)

    @property
    def rows_are_large(self) -> bool:
        """Whether a long video's embeddings may not fit in memory, because they are large or many."""
        are_many = self.steps is not None and self.join is None
        return callable(self.row_shape) or are_many or math.prod(self.row_shape) > LARGE_EMBEDDING_SIZE

    def make_empty_values(self) -> Array:
        """Return the array of a video without time steps, (0, *row_shape)."""
        return np.zeros((0, *(() if callable(self.row_shape) else self.row_shape)), self.dtype)

    @property
    def run(self) -> ModelRunner:
        """The loaded model. Available after `on`."""
        return self.state.runner

    @property
    def fetch_command(self) -> str:
        """The command that fetches the weights, for messages."""
        return self.state.fetch_command

    @property
    def local_weights(self) -> LocalWeights:
        """The verified local weights, downloaded if missing. Raises WeightsError."""
        if self.state.weights is None:
            self.state.weights = resolve_weights(
                self.weights, model=self.model, setting=self.weights_setting, command=self.fetch_command
            )
        return self.state.weights

    def on(self, placement: Placement, cache_key: str) -> None:
        """Load the model. `cache_key` and the weights together identify it in the cache of converted models."""
        path = self.local_weights.path
        classes = "zero-shot" if self.prompts else self.labels
        key = f"{self.key} {self.model} {self.local_weights.sha256}{self.configuration} {classes} {cache_key}"
        head = None if self.prompts is None else self.prompts.load_head(path, key)
        passes_are_long = self.window != Window() or self.steps is not None or self.generate is not None
        spec = ModelSpec(self.model, lambda: self._build(path), key, passes_are_long, self.usual_length)
        self.state.runner = ModelRunner(spec, placement, head)
        if (device := getattr(self.run.runtime, "preprocessing_device", None)) is not None:
            from .preprocessing.device_transform import DeviceTransform, can_transform_on_device

            transform: Any = self.preprocess
            if can_transform_on_device(transform, device) and self._collates_tensors():
                self.state.device_transform = DeviceTransform(transform, device)
                self.state.chunk_size = DEVICE_CHUNK_SIZE

    def _collates_tensors(self) -> bool:
        """Whether `collate` accepts tensors: a plug-in's may support only arrays."""
        import torch

        window = [torch.zeros(3, 2, 2)] * self.window.size
        try:
            return all(isinstance(leaf, torch.Tensor) for leaf in iter_leaves(self.collate(window)))
        except (TypeError, ValueError, AttributeError, RuntimeError):
            return False

    def _build(self, path: Path) -> nn.Module:
        model = self.build_network(path)
        if verify_weights(path, self.local_weights.record) != self.local_weights.sha256:  # the metadata has this digest
            raise WeightsError(f"{path}: the file changed during the run; rerun the command")
        return model

    def batch_size(self, requested: int | None) -> int:
        """Return the number of windows per forward pass, given the user's batch size or None for the default."""
        if requested is not None:
            return min(requested, self.run.runtime.max_rows or requested)
        return default_batch_size(self.window.size, self.run.device, outputs_are_images=self.rows_are_pictures)

    def chain(self) -> list[Stream]:
        """Return the streams that this one depends on in the order of computation, followed by this one."""
        return [*(self.over.chain() if self.over else []), self]

    @property
    def frames_per_row(self) -> int:
        """The number of frames or excerpts behind one embedding, repeats included."""
        frames = 1
        for stream in reversed(self.chain()):
            frames = (frames - 1) * stream.window.step + stream.window.size
        return frames

    def at(self, fps: Fraction) -> Stream:
        """Return the stream for a video with this average frame rate. It shares the loaded model."""
        return self if self.collate_at is None else self.changed(collate=self.collate_at(fps))

    def input(self, items: Sequence[Any], crop: int) -> Any:
        """Return the model input for one crop of a window."""
        return self.collate(items if self.crops == 1 else [item[crop] for item in items])

    def rows_that_fit(self, row_bytes: int) -> int:
        """Return the largest batch size, at least 1, that fits in memory, given a preprocessed window's bytes."""
        return max(1, int(get_memory_budget().limit // max(1, row_bytes * self._memory_factor)))

    @property
    def _memory_factor(self) -> float:
        return 1 + (WINDOW_MEMORY_FACTOR - 1) / self.crops  # crops are computed one at a time

    def check_memory(self, frames: int, frame_bytes: int) -> None:
        """Raise SettingsError if the preprocessed frames of one embedding exceed the memory limit."""
        needed, limit = int(frames * frame_bytes * self._memory_factor), get_memory_budget().limit
        if frames > 2 and needed > limit:  # no setting could shrink a pair of frames, as for flow
            raise SettingsError(
                f"stack_size does not fit in memory: one embedding of {self.key} takes {frames} frames of "
                f"{format_gigabytes(frame_bytes)} and about {self._memory_factor:.2g} times their memory, "
                f"{format_gigabytes(needed)}, more than memory_limit={format_gigabytes(limit)}; "
                "lower stack_size or raise memory_limit"
            )

    def check_memory_before_reading(self) -> None:
        """Run `check_memory` for long windows on a small gray frame, as most models have a fixed input size."""
        if self.frames_per_row <= LONG_WINDOW_FRAMES:
            return
        try:
            preprocessed = np.asarray(self.chain()[0].preprocess(np.full(PROBE_FRAME_SHAPE, 128, np.uint8)))
        except Exception:  # an audio model, or the frame is too small: the first real item is checked instead
            return
        self.check_memory(self.frames_per_row, preprocessed.nbytes)

    def cycled(self, frames: int) -> int:
        """Return how many of the last frames `tail="cycle"` repeats to fill a last window."""
        step = math.prod(stream.window.step for stream in self.chain())
        return Window(self.frames_per_row, step, self.window.tail).cycled(frames)

    def rows(self, items: int) -> int:
        """Return the number of embeddings for this many frames or excerpts; with `join`, a lower bound."""
        if self.join is not None:
            return min(items, 1)
        if cycled := self.cycled(items):
            items += self.frames_per_row - cycled
        for stream in self.chain():
            items = stream.window.rows(items) if stream.steps is None else stream.steps.rows(stream.window, items)
        return items

    def required_items(self, *, padded: bool = False) -> int:
        """Return the minimum number of frames or excerpts for one embedding, optionally assuming a padded tail."""
        required = 1
        for stream in reversed(self.chain()):
            if stream.window.tail == "drop" and not (padded and stream is self):
                required = (required - 1) * stream.window.step + stream.window.size - stream.window.spare
        return required


def flatten_streams(streams: Sequence[Stream]) -> list[Stream]:
    """Return the streams and their dependencies, each once, in the order of computation."""
    return list({id(link): link for stream in streams for link in stream.chain()}.values())


def count_embeddings(streams: Sequence[Stream], sampler: Sampler, count: int) -> int:
    """Return the number of embeddings per stream for `count` selected frames or audio samples."""
    if isinstance(sampler, AudioSampler) and any(stream.steps or stream.generate for stream in streams):
        return sampler.count_steps(count)
    return min(stream.rows(sampler.count_items(count)) for stream in streams)


def check_min_length(feature: str, streams: Sequence[Stream], sampler: Sampler, count: int, where: str = "") -> None:
    """Raise MediaError if `count` frames or audio samples yield no embedding. `where` replaces the range in it."""
    if count_embeddings(streams, sampler, count):
        return

    def min_count(*, padded: bool) -> int:
        items = max(stream.required_items(padded=padded and sampler.can_pad_windows) for stream in streams)
        return sampler.min_samples(items, padded=padded)

    hint = f"; {sampler.rate_hint}" if sampler.rate_hint else ""
    if count >= min_count(padded=True):
        hint = f"; tail=pad (--tail pad) {sampler.padding_hint}"
    if not where and sampler.segment != Segment():
        where = f" {sampler.segment.describe()}"
    raise MediaError(
        f"too short for {feature}: {sampler.describe(count)}{where}, "
        f"and one embedding needs at least {sampler.describe(min_count(padded=False))}{hint}"
    )
