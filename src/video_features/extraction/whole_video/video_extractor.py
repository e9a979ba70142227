"""The extractor of a `VideoModel`: it loads the user's model, and calls the user's methods for a `VideoPipeline`."""

import inspect
import sys
import traceback
from collections.abc import Callable, Generator, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from functools import cached_property
from operator import methodcaller
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

from ..._utils.bytecode import iter_method_code, reads_name
from ..._utils.capture_lock import gpu_work
from ...errors import MediaError, NotApplicableError, UnexpectedError, WeightsError, error_message, strip_location
from ...inputs.row_columns import RowColumns
from ...media import MediaSource, ReadOptions, Track
from ...media.timeline.segments import Segment
from ...media.timeline.timestamps import FrameTimes
from ...media.video_reader import VideoReader
from ...messages import Hint, Message, either
from ...outputs.comparison.differences import diff_loaded_tensors
from ...outputs.provenance import Provenance, WeightsMetadata
from ...results import Features
from ...runtimes.devices import CPU, Device
from ...runtimes.memory_budget import get_memory_budget
from ...runtimes.thread_pools import limit_torch_threads
from ...runtimes.timing import timed
from ...runtimes.triton_overrides import disable_triton_overrides
from ...settings.video_model_settings import VideoModelSettings
from ...weights import LocalWeights, Weights
from ...weights.resolve import resolve_weights
from ..extractor import ExtractorCore, run_or_raise
from ..output_spec import OutputSpec, UndeclaredOutputSpec
from ..pipelines.base import Pipeline, PipelineContext
from ..pipelines.video_pipeline import VideoPipeline
from ..sampling.base import Sampler
from ..segments.shot_follower import ShotFollower
from .loaded_modules import (
    DEFAULT_SEED,
    call_with_seed,
    find_existing_modules,
    find_modules,
    get_program_seed,
    hash_tensors,
    may_use_torch,
    set_evaluation_mode,
)

if TYPE_CHECKING:
    from torch import nn

CHILD_PROCESS_HINTS = either(
    "in a worker, use threads and a DataLoader with num_workers=0",
    Hint("run on one {device} with {isolate}, and without {workers}", isolate=False),
)


class VideoFunctions(Protocol):
    """See `VideoModel`."""

    checkpoint: Path
    read_ahead: bool

    def load_model(self, device: str) -> Any: ...
    def read(self, video: VideoReader) -> Any: ...
    def compute(self, model: Any, inputs: Any, /) -> Any: ...


@dataclass(kw_only=True, eq=False)
class VideoExtractor(ExtractorCore):
    """The extractor of a `VideoModel`. Its output keys and shapes are known only after a video has been computed.

    Attributes:
        weights: The checkpoint, if the model declares one.
        model: After `load_on`, the result of `load_model`.
        loaded_tensors: See `Provenance`. A run may set it before `load_on`, which then refuses other weights.
        warned_topics: The topics of the warnings that were already given, so that each warning is given only once.
    """

    settings: VideoModelSettings
    functions: VideoFunctions = field(repr=False)
    weights: Weights | None = field(default=None, repr=False)
    model: Any = field(default=None, init=False, repr=False)
    loaded_tensors: dict[str, str] = field(default_factory=dict, init=False, repr=False)
    warned_topics: set[str] = field(default_factory=set, init=False, repr=False)
    _device: Device = field(default=CPU, init=False, repr=False)
    _max_bytes: int = field(default=0, init=False, repr=False)
    _has_model: bool = field(default=False, init=False, repr=False)

    @property
    def has_texts(self) -> bool:
        return self.segmenter is not None and self.segmenter.has_texts

    @property
    def defines_load_model(self) -> bool:
        return getattr(self.functions.load_model, "__qualname__", "") != "VideoModel.load_model"

    def borrow_models(self, loaded: ExtractorCore) -> None:
        assert isinstance(loaded, VideoExtractor)
        super().borrow_models(loaded)
        self.functions = loaded.functions  # `load_model` may have set attributes on this object
        self.model = loaded.model
        self._device = loaded._device
        self.loaded_tensors = loaded.loaded_tensors
        self._has_model = True

    def load_on(self, device: Device) -> ExtractorCore:
        self._max_bytes = get_memory_budget().limit
        self.call_load_model(device)
        return super().load_on(device)

    def call_load_model(self, device: Device) -> None:
        """Load the user's model, unless it is on the device. Raises WeightsError if `loaded_tensors` has others."""
        if self._has_model and device == self._device:
            return
        self._device = device
        if self._local_weights is not None:
            self.functions.checkpoint = self._local_weights.path
        if device.type == "cuda" or may_use_torch(self.functions.load_model):
            tensors = self._load_and_hash()
        else:
            self._load_model()
            tensors = {}
        if diff_loaded_tensors(self.loaded_tensors, tensors):
            raise WeightsError(
                f"load_model of {self.name} now returns other weights than those that this run continues",
                hints=[either("restore its checkpoint", Hint("use another {output_path}"))],
            )
        self.loaded_tensors = tensors
        self._has_model = True

    def _load_and_hash(self) -> dict[str, str]:
        """Load the model, and return its `loaded_tensors`.

        A layer that no checkpoint fills, such as an unused head, is random. The tensors are therefore hashed under a
        fixed seed. If the program has its own seed, the model is then loaded again, because it may use such a layer.
        """
        program_seed = get_program_seed()
        attributes = vars(self.functions).copy()
        # A module that was built elsewhere may have random weights that differ in each process.
        existing = find_existing_modules(self.functions)
        existing_ids = set(map(id, existing))
        modules, is_random = call_with_seed(self._load_model, DEFAULT_SEED)
        tensors = hash_tensors(module for module in modules if id(module) not in existing_ids)
        if is_random and program_seed is not None:
            from ..probing.probe_passes import release_memory

            # Two copies may not fit into memory.
            del modules
            self.model = None
            vars(self.functions).clear()
            vars(self.functions).update(attributes)
            release_memory(self._device)
            call_with_seed(self._load_model, program_seed)
        return tensors

    def _load_model(self) -> list[nn.Module]:
        """Set `model`, and return its modules in evaluation mode."""
        max_bytes = get_memory_budget().limit
        with using_torch(self._device, computes=False):
            self.model = call_user_method(self.functions.load_model, str(self._device))
        get_memory_budget().limit = max_bytes  # loading a built-in model in `load_model` resets the limit
        modules = find_modules(self.model, self.functions)
        for module in modules:
            set_evaluation_mode(module)
        return modules

    @cached_property
    def _local_weights(self) -> LocalWeights | None:
        return None if self.weights is None else resolve_weights(self.weights, model=self.feature, allows_folder=True)

    def describe_weights(self) -> dict[str, WeightsMetadata]:
        return {} if self._local_weights is None else {self.feature: WeightsMetadata.from_weights(self._local_weights)}

    def provenance(
        self, get_weights: Callable[[ExtractorCore], dict[str, WeightsMetadata]] | None = None
    ) -> Provenance:
        provenance = super().provenance(get_weights or methodcaller("describe_weights"))
        return replace(provenance, loaded_tensors=self.loaded_tensors)

    def segment_sampler(
        self,
        source: MediaSource,
        segment: Segment | None,
        read_frame_times: Callable[[ReadOptions], FrameTimes],
        *,
        has_own_grid: bool,
    ) -> Sampler:
        """Return a placeholder sampler that only provides `track`: the video track, or else the audio track."""
        sampler = Sampler(segment)
        try:
            sampler.track = source.frame_track(self._run_read_options)
        except NotApplicableError:
            sampler.track = source.sound_track(self._run_read_options)
        return sampler

    @property
    def is_deterministic(self) -> bool:
        # The user's code may be random on purpose, as when a list repeats a video to get several augmentations.
        return False

    @property
    def output_spec(self) -> OutputSpec:
        return UndeclaredOutputSpec(self.sampler)

    def create_pipeline(
        self, source: MediaSource, context: PipelineContext, shots: Features | ShotFollower | None
    ) -> Pipeline:
        segmentation = self.create_segmentation(source, shots)
        columns = RowColumns(context.cells, has_segment_table=self.table is not None)
        return VideoPipeline(self, source, self.track(source), columns, segmentation, context.compute_thread)

    def find_need_for_length(self) -> str:
        return self.name  # `read` may ask for any frame

    def iter_pieces(
        self, source: MediaSource, cells: Mapping[str, Any] | None, *, is_live: bool
    ) -> Generator[Features]:
        with source:
            features = run_or_raise(self, source, cells)
        yield features

    def create_reader(
        self, source: MediaSource, segment: Segment, columns: RowColumns, on_sample: Callable[[Track, Any], object]
    ) -> VideoReader:
        shared = self.settings.shared
        return VideoReader(
            source,
            self._run_read_options,
            segment=segment,
            columns=columns,
            max_bytes=self._max_bytes,
            box=shared.box,
            on_sample=on_sample,
            on_file_property=columns.note_file_property,
        )

    @property
    def reads_ahead(self) -> bool:
        """Whether the next `read` may overlap with `compute`."""
        if self._device.type == "mps":  # `read` may use the device too, and two threads on MPS abort the process
            return False
        # A plug-in may use this name for a number, a method or a flag of its own.
        return self.functions.read_ahead is True and not _uses_read_ahead(type(self.functions))

    def call_read(self, video: VideoReader, location: str) -> Any:
        with timed("decoding"), using_torch(self._device, computes=False):
            return call_user_method(self.functions.read, video, location=location)

    def call_compute(self, inputs: Any, location: str) -> Any:
        with timed("network"), using_torch(self._device, computes=True):
            return call_user_method(self.functions.compute, self.model, inputs, location=location)


def _uses_read_ahead(model: type) -> bool:
    """Return whether a method or a property of a class reads `read_ahead`."""
    return any(reads_name(code, "read_ahead") for code in iter_method_code(model))


def call_user_method(method: Callable[..., Any], *arguments: Any, location: str = "") -> Any:
    """Call one of the user's methods. If it raises, add the failing line of the user's file to the error."""
    try:
        return method(*arguments)
    except (Exception, SystemExit) as error:
        frames = traceback.extract_tb(error.__traceback__)
        code = getattr(inspect.unwrap(method), "__code__", None)
        user_frames = [frame for frame in frames if code is not None and frame.filename == code.co_filename]
        cause = strip_location(error_message(error), location)
        if user_frames:
            line = f" (`{user_frames[-1].line}`)" if user_frames[-1].line else ""
            cause = Message(
                "{}, line {}{}: {}", Path(user_frames[-1].filename).name, user_frames[-1].lineno, line, cause
            )
        if location:
            cause = Message("{}: {}", location, cause)
        # multiprocessing raises a plain AssertionError when a worker process tries to start a child process.
        if isinstance(error, AssertionError) and "daemonic processes" in str(error):
            cause = Message("{}", cause, hints=[CHILD_PROCESS_HINTS])
        error_class = MediaError if isinstance(error, MediaError) else UnexpectedError
        raise error_class(cause) from error


@contextmanager
def using_torch(device: Device, *, computes: bool) -> Iterator[None]:
    """Limit PyTorch to the worker's cores in this thread, and make the worker's GPU the target of `.cuda()`.

    With `computes`, gradients are disabled. Without CUDA, nothing happens unless PyTorch is already imported.
    """
    with ExitStack() as stack:
        if device.type == "cuda" or "torch" in sys.modules:
            import torch

            stack.enter_context(limit_torch_threads())
            if device.type == "cuda":
                disable_triton_overrides(device)
                stack.enter_context(gpu_work())
                stack.enter_context(torch.cuda.device(str(device)))
            if computes:
                stack.enter_context(torch.no_grad())
        yield
