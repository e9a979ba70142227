"""What is known about an extractor's outputs without running its model.

`ExtractorCore.output_spec` is used by dry runs, recipes and `doctor`, and to check arrays saved without metadata.
"""

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from functools import partial

from ..media import Frame, MediaSource, Track, iter_samples
from ..media.timeline.windows import AudioWindow
from ..model_info.feature_traits import get_traits
from ..results import Features
from ..results.vectors import SEGMENTING_FEATURES
from ..settings import FeatureSettings
from ..settings.feature_settings import get_segmentation_settings
from ..settings.sampling_choices import SamplingChoices
from .probing.device_check import FLOW_TOLERANCE, TOLERANCE
from .probing.probe import get_probe
from .sampling.base import Sampler
from .sampling.visual_sampler import VisualSampler
from .segments.segmentation import Segmentation
from .stream import UNKNOWN_SHAPE, Stream, check_min_length, count_embeddings, list_outputs

# The allowed relative error of a frame rate or count. Headers and re-encoded videos may be off by a few frames.
HEADER_TOLERANCE = 0.05
REQUESTED_FPS_TOLERANCE = 1e-3

# The durations of test clips:
VIDEO_MODEL_SECONDS = 4
# For speech. On clips of 4 s or more, Whisper runs a second time if it seems to have missed speech.
SPLIT_AUDIO_SECONDS = 3
ENCODER_DELAY_SECONDS = 0.1  # a margin that is added to a window of audio

Shapes = dict[str, tuple[int, ...]]  # by output key
SourceOpener = Callable[[], AbstractContextManager[MediaSource]]


@dataclass(frozen=True)
class SamplingEstimate:
    """What an extractor would take from a source, according to the source's header.

    Attributes:
        sampler: The sampler of the whole time range.
        segments: The sampler of each segment, with the number of frames or audio samples that it would select.
        num_frames: The number of selected frames, if it is known.
        audio_seconds: For an audio model, the duration of the selected audio.
        num_saved_steps: For `shots` and `speech`, the number of time steps in the saved output, if one exists.
        is_exact: False if decoding may give other numbers.
    """

    sampler: Sampler
    segments: Sequence[tuple[Sampler, int]] = ()
    num_frames: int | None = None
    audio_seconds: float | None = None
    num_saved_steps: int | None = None
    is_exact: bool = True


class FirstFrames:
    """Decodes the first frame of each track of a source, on demand and only once."""

    def __init__(self, source: MediaSource) -> None:
        self._source = source
        self._frames: dict[Track, Frame] = {}

    def read_size(self, sampler: Sampler) -> tuple[int, int]:
        """Return the height and width of the frames that a sampler yields."""
        assert isinstance(sampler, VisualSampler)
        track: Track = sampler.track
        if track not in self._frames:
            self._frames[track] = next(iter_samples(self._source, track))
        return sampler.reframe(self._frames[track]).shape


class OutputSpec(ABC):
    """Describes the outputs of one extractor."""

    @abstractmethod
    def estimate_sampling(self, source: MediaSource, segmenting_outputs: Mapping[str, Features]) -> SamplingEstimate:
        """Estimate from the source's header how many frames or audio samples would be used.

        `segmenting_outputs` has the video's saved `shots` and `speech` outputs, if there are any.
        """

    @abstractmethod
    def predict_shapes(self, estimate: SamplingEstimate, first_frames: FirstFrames) -> Shapes:
        """Return the shapes that are known in advance. Raises MediaError or SettingsError if extraction would fail."""

    @abstractmethod
    def count_crops(self, needed_keys: Sequence[str]) -> dict[str, int]:
        """Return the number of crops of each output, by key.

        If the output keys are unknown until the model runs, the model is assumed to return `needed_keys`.
        """

    @abstractmethod
    def find_mismatch(self, stored: Features, open_source: SourceOpener) -> str | None:
        """Describe how the keys, shapes or frame rate of stored arrays differ from these outputs, or return None."""

    @abstractmethod
    def explain_need_for_metadata(self) -> str | None:
        """Return why arrays without metadata cannot be reused even if their shapes match, or None if they can."""

    @abstractmethod
    def choose_test_seconds(self, source_fps: float) -> float:
        """Return the duration of a test clip that gives every output at least one time step."""

    @abstractmethod
    def get_device_tolerances(self) -> dict[str, float]:
        """Return the allowed relative difference between a GPU and the CPU, for each stream that must agree."""

    @property
    @abstractmethod
    def has_text_encoder(self) -> bool:
        """Whether texts can be embedded in the same space as the outputs."""


@dataclass(frozen=True, kw_only=True)
class StreamOutputSpec(OutputSpec):
    """Outputs whose keys, shapes and windows are declared by the extractor's streams. See `ExtractorCore`."""

    feature: str
    name: str
    settings: FeatureSettings
    streams: Sequence[Stream]
    audio: AudioWindow | None
    splits_audio: bool
    predicts: bool
    create_sampler: Callable[[MediaSource], Sampler]
    create_segmentation: Callable[[MediaSource, Features | None], Segmentation | None]

    def estimate_sampling(self, source: MediaSource, segmenting_outputs: Mapping[str, Features]) -> SamplingEstimate:
        """Estimate from the source's header how many frames or audio samples would be used.

        `segmenting_outputs` has the video's saved `shots` and `speech` outputs, by feature, if there are any.
        """
        sampler = self.create_sampler(source)
        segments, _ = get_segmentation_settings(self.settings)
        segmenter_result = None
        if segments in SEGMENTING_FEATURES:
            segmenter_result = segmenting_outputs.get(SEGMENTING_FEATURES[segments])
        segmentation = self.create_segmentation(source, segmenter_result)
        samplers = [sampler]
        if segmentation is not None:
            samplers = [segmentation.create_sampler(segment) for segment in segmentation.segments]
        counts = [segment_sampler.expected_count() for segment_sampler in samplers]
        saved = segmenting_outputs.get(self.feature)  # only if this extractor is `shots` or `speech` itself
        estimate = SamplingEstimate(
            sampler,
            segments=list(zip(samplers, counts, strict=True)),
            num_saved_steps=None if saved is None else len(saved),
            is_exact=sampler.is_count_exact and not get_traits(self.feature).finds_shots and segments is None,
        )
        if self.audio is None:
            return replace(estimate, num_frames=sum(counts))
        return replace(estimate, audio_seconds=sum(counts) / self.audio.rate)

    def predict_shapes(self, estimate: SamplingEstimate, first_frames: FirstFrames) -> Shapes:
        """Return the shape of each output array. Raises MediaError or SettingsError if extraction would fail."""
        sampler = estimate.sampler
        counts = [count for _, count in estimate.segments]  # frames or audio samples per segment
        if sum(counts) == 0:
            sampler.check_start(sampler.track.end_seconds)
        if counts:  # a video without speech has no sentences
            check_min_length(self.name, self.streams, sampler, max(counts))
        read_size = partial(first_frames.read_size, sampler)
        if isinstance(sampler, VisualSampler) and self.settings.shared.box is not None:
            read_size()  # fails if the box does not fit
        num_steps = self._count_steps(estimate)
        streams = [_fit_to_frames(stream, read_size) for stream in self.streams]
        # The shape is unknown until the model has run on real inputs.
        if any(stream.embedding_shape == UNKNOWN_SHAPE for stream in streams):
            return {}
        return {output.key: (num_steps, *_step_shape(output, read_size)) for output in list_outputs(streams)}

    def _count_steps(self, estimate: SamplingEstimate) -> int:
        if estimate.num_saved_steps is not None:
            return estimate.num_saved_steps
        streams = self.streams
        steps_per_segment = [count_embeddings(streams, sampler, count) for sampler, count in estimate.segments]
        _, reduction = get_segmentation_settings(self.settings)
        if reduction:  # each segment is pooled into one embedding
            return sum(1 for num_steps in steps_per_segment if num_steps)
        return sum(steps_per_segment)

    def count_crops(self, needed_keys: Sequence[str]) -> dict[str, int]:
        return {output.key: output.crops for output in list_outputs(self.streams)}

    def find_mismatch(self, stored: Features, open_source: SourceOpener) -> str | None:
        """Describe how stored arrays differ from this run's in keys, shapes, frame rate or length, or return None."""
        with open_source() as source:
            sampler = self.create_sampler(source)
            fps = float(sampler.fps)
            expected = count_embeddings(self.streams, sampler, sampler.expected_count())
            num_items = sampler.count_items(sampler.expected_count())
        for output in list_outputs(self.streams):
            if output.key not in stored.values:
                return f"there is no {output.key}"
            if len(stored) == 0 and num_items < output.frames_per_embedding:
                continue  # the reference tool saves an empty array for a video that is too short
            shape = stored.shapes[output.key][1:]
            # A callable shape depends on the frame size, and is not compared.
            if not callable(output.output_shape) and shape != output.output_shape:
                return f"the embeddings of {output.key} have shape {shape}, and this run gives {output.output_shape}"
        tolerance = REQUESTED_FPS_TOLERANCE if self.settings.shared.extraction_fps else HEADER_TOLERANCE
        if not math.isnan(stored.fps) and not math.isclose(stored.fps, fps, rel_tol=tolerance):
            return f"they are at {stored.fps:.4g} fps, and this run is at {fps:.4g} fps"
        if abs(len(stored) - expected) > max(1, HEADER_TOLERANCE * expected):
            return f"they have {len(stored)} embeddings, and this run gives {expected}"
        return None

    def explain_need_for_metadata(self) -> str | None:
        return "they have no predictions" if self.predicts else None

    def choose_test_seconds(self, source_fps: float) -> float:
        if self.splits_audio:
            return SPLIT_AUDIO_SECONDS
        if self.audio is not None:
            return self.audio.size / self.audio.rate + ENCODER_DELAY_SECONDS
        if SamplingChoices.from_settings(self.settings).always_spreads:  # any number of frames fills a clip
            return 2 / source_fps
        num_frames = max(stream.frames_per_embedding for stream in self.streams)
        fps = self.settings.shared.extraction_fps or source_fps
        return (num_frames + 1) / fps

    def get_device_tolerances(self) -> dict[str, float]:
        tolerances = {}
        for stream in self.streams:
            uses_flow = any(link.is_frame_sized for link in stream.chain())
            tolerances[stream.key] = FLOW_TOLERANCE if uses_flow else TOLERANCE
        return tolerances

    @property
    def has_text_encoder(self) -> bool:
        return self.streams[0].load_text_encoder is not None


@dataclass(frozen=True)
class UndeclaredOutputSpec(OutputSpec):
    """The outputs of a `VideoModel`. Only running its code reveals the frames, keys and shapes."""

    create_sampler: Callable[[MediaSource], Sampler]

    def estimate_sampling(self, source: MediaSource, segmenting_outputs: Mapping[str, Features]) -> SamplingEstimate:
        sampler = self.create_sampler(source)
        sampler.check_start(sampler.track.end_seconds)
        return SamplingEstimate(sampler)

    def predict_shapes(self, estimate: SamplingEstimate, first_frames: FirstFrames) -> Shapes:
        return {}

    def count_crops(self, needed_keys: Sequence[str]) -> dict[str, int]:
        return dict.fromkeys(needed_keys, 1)

    def find_mismatch(self, stored: Features, open_source: SourceOpener) -> str | None:
        return None

    def explain_need_for_metadata(self) -> str | None:
        return "it is unknown which code computed the saved outputs"

    def choose_test_seconds(self, source_fps: float) -> float:
        return VIDEO_MODEL_SECONDS

    def get_device_tolerances(self) -> dict[str, float]:
        return {}  # the user's code may sample at random, or choose its precision by device

    @property
    def has_text_encoder(self) -> bool:
        return False


def _fit_to_frames(stream: Stream, frame_size: Callable[[], tuple[int, int]]) -> Stream:
    probe = get_probe(stream)
    return stream if probe is None else probe.fit_to_frames(stream, frame_size)


def _step_shape(stream: Stream, frame_size: Callable[[], tuple[int, int]]) -> tuple[int, ...]:
    return stream.output_shape(*frame_size()) if callable(stream.output_shape) else stream.output_shape
