"""`ExtractorCore`: the models and settings of one feature, ready to run."""

import json
import logging
from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field, fields, replace
from functools import cache, partial
from typing import Any, Protocol

import numpy as np

from .._utils.hints import names_unsupported_libraries, naming_unsupported_libraries
from .._utils.log_once import log_once
from ..errors import MediaError, SettingsError, one_line_message
from ..inputs.open_video import is_live_source, open_single_video
from ..media import MediaSource, ReadOptions, Source, Track
from ..media.identification.identity import Frames
from ..media.sources.memory_frames import as_source
from ..media.sources.memory_sources import convert_pipe
from ..media.timeline.frame_ranges import intersect_segments
from ..media.timeline.segments import Segment
from ..media.timeline.timestamps import FrameTimes
from ..media.timeline.windows import AudioWindow
from ..media.video_spec import Video
from ..messages import Hint, Message, Setting, shell_quote, to_message
from ..model_info.model_facts import NO_FACTS, ModelFacts
from ..outputs.buffers import Staging
from ..outputs.comparison.differences import get_identifying_values
from ..outputs.file_names import ExtraFiles
from ..outputs.provenance import Provenance, TrackedModel, WeightsMetadata, get_library_versions, get_recorded_settings
from ..results import Features
from ..results.transcript import split_sentences
from ..runtimes.base import Placement
from ..runtimes.devices import CPU, Device, is_out_of_memory
from ..runtimes.model_runner import list_native_formats, resolve_runtime
from ..runtimes.thread_pools import get_thread_pools, use_all_cores
from ..settings import FeatureSettings, VisualSettings
from ..settings.feature_settings import get_segmentation_settings, has_preview, is_fast
from ..settings.parsing import get_model_name
from ..settings.sampling_choices import list_unused_settings
from ..storage.caches.disk_cache import code_digest
from ..weights.resolve import check_weights_path, choose_cached_source, fetch_command, find_local_weights
from ..weights.selection import LoadOptions
from .filler_notice import FillerNotice, warn_if_mostly_filler
from .inference.batching import Batcher
from .inference.fast_mode import FastChoices
from .inference.model_host import ModelHost, WeightsInMemory
from .inference.stream_chain import Inference
from .input_choices import (
    apply_pixel_settings,
    check_input_choices,
)
from .output_spec import OutputSpec, StreamOutputSpec
from .pipelines.base import Pipeline, PipelineContext
from .pipelines.feature_pipeline import FeaturePipeline
from .pipelines.incremental_results import find_setting_that_needs_length, iter_pieces
from .pipelines.passes import PassPlanner
from .probing.device_check import find_device_fault
from .probing.probe import FindingsByKey, ProbeContext, get_probe
from .sampling.adaptive_audio_sampler import AudioSplitting
from .sampling.base import Sampler
from .sampling.frame_sampler import FrameSampler
from .sampling.sampler_factory import SamplerFactory
from .sampling.trained_rate_samplers import TrainedRateSampler
from .segments.segmentation import Segmentation, check_not_beyond_end, clip_segments, to_segment
from .segments.shot_follower import ShotFollower
from .stream import Stream, copy_with, flatten_streams

log = logging.getLogger(__name__)

# The frame rate of a generated test input, if the settings give no rate.
USUAL_FPS = 25


class SegmentProvider(Protocol):
    """The user's segments of each video."""

    # Identifies the segments in the saved metadata. It changes whenever the segments do.
    name: str

    def get_segments(self, source: MediaSource) -> Sequence[Segment]:
        """Return the segments of a source. Raises MediaError if the source has none."""


@dataclass(frozen=True)
class _ModelState:
    """The state that an extractor has after `load_on`.

    Attributes:
        placement: Where the models run. None until all of them are loaded.
        decoding_gpu: The index of the GPU that decodes, or None for the CPU.
    """

    placement: Placement | None = None
    decoding_gpu: int | None = None


@dataclass(kw_only=True, eq=False)
class ExtractorCore:
    """Runs the models of one feature. A family builds it, and a run or a user's `Extractor` loads and calls it.

    Attributes:
        feature: The feature name, such as "clip".
        name: The name that selected the extractor: the feature, or a model such as "siglip". Unique within a run.
        hosts: The weights and the loaded model of each stream, by key. `changed` copies share them.
    """

    feature: str
    settings: FeatureSettings
    # The outputs. All have the same number of embeddings, with the same timestamps.
    streams: Sequence[Stream] = field(repr=False)
    # For audio models, the window of audio from which each embedding is computed.
    audio: AudioWindow | None = None
    # For audio-visual models, the sample rate in Hz of the audio that accompanies each frame.
    audio_rate: int | None = None
    # For audio models whose windows depend on the content. `audio` is then the longest window.
    splitting: AudioSplitting | None = field(default=None, repr=False)
    name: str = field(default="", repr=False)
    # The settings as the user gave them. `settings` differs: it has the model's defaults filled in, and only the name
    # of a checkpoint folder instead of its path.
    requested_settings: FeatureSettings | None = field(default=None, repr=False)
    facts: ModelFacts = field(default=NO_FACTS, repr=False)
    # What the setting `fast` changes, or would change if it were on.
    fast_choices: FastChoices = field(default_factory=FastChoices, repr=False)
    # Whether an NVIDIA GPU convolves in TF32 when the precision is fp32, as in plain PyTorch.
    convolves_in_tf32: bool = field(default=False, repr=False)
    # The extractor of `shots` or `speech`, if `segments` is "shots" or "sentences".
    segmenter: ExtractorCore | None = field(default=None, repr=False)
    # The segment table, if `segments` is a file.
    table: SegmentProvider | None = field(default=None, repr=False)
    # For a model from the user's Python file, the path of the file as the user wrote it.
    model_file: str = field(default="", repr=False)
    # What identifies a user's own model, besides its settings and the weights of its streams.
    tracked: TrackedModel | None = field(default=None, repr=False)
    # Warns if the settings fill the inputs with repeated frames or silence. Set by `watch_for_filler`.
    filler_notice: FillerNotice | None = field(default=None, repr=False)
    hosts: dict[str, ModelHost] = field(default_factory=dict, init=False, repr=False)
    _models: _ModelState = field(default_factory=_ModelState, init=False, repr=False)

    def __post_init__(self) -> None:
        self.name = self.name or self.feature
        if self.settings.dtype == "float16":
            self.streams = [stream.changed(dtype=np.float16) for stream in self.streams]
        self.streams = apply_pixel_settings(self.feature, self.settings, self.streams)
        self._check_settings()

    def changed(self, **changes: Any) -> ExtractorCore:
        """Return a copy with some fields replaced. Unlike `dataclasses.replace`, it keeps the models' placement.

        Raises:
            TypeError: A name is not a field.
            SettingsError: The streams do not support the settings.
        """
        extractor = copy_with(self, changes)
        extractor._check_settings()
        return extractor

    def with_facts(self, facts: ModelFacts) -> ExtractorCore:
        """Return a copy that runs as the facts about its model say."""
        extractor = self.changed(facts=facts)
        if not facts.is_cpu_tuned:
            return extractor
        return extractor.changed(streams=[stream.changed(is_cpu_tuned=True) for stream in self.streams])

    def with_fast_choices(self, choices: FastChoices) -> ExtractorCore:
        """Return a copy that applies the choices if `fast` is on. The number format follows in `placement`."""
        allows_tf32 = "tf32" in choices.formats  # unless the user has ruled it out
        extractor = self.changed(fast_choices=choices, convolves_in_tf32=self.facts.convolves_in_tf32 and allows_tf32)
        if not is_fast(self.settings) or "interpolation" not in choices.values:
            return extractor
        settings = replace(self.settings, interpolation=choices.values["interpolation"])  # type: ignore[call-arg]
        return extractor.changed(settings=settings, streams=apply_pixel_settings(self.feature, settings, self.streams))

    @property
    def device(self) -> Device | None:
        """The device of the models, or None until they are loaded."""
        placement = self._models.placement
        return None if placement is None else placement.device

    def borrow_models(self, loaded: ExtractorCore) -> None:
        """Make `load_on` reuse the models of an extractor that has the same settings and weights."""
        placement = loaded._models.placement
        assert placement is not None
        for stream, loaded_stream in zip(self.all_streams(), loaded.all_streams(), strict=True):
            self.hosts[stream.key] = loaded.get_host(loaded_stream).lend(stream, placement)
        if self.segmenter is not None and loaded.segmenter is not None:
            self.segmenter.borrow_models(loaded.segmenter)

    def _check_settings(self) -> None:
        has_audio = self.audio is not None or self.audio_rate is not None
        check_input_choices(
            self.feature, self.settings, self.streams, self.facts, has_frames=self.audio is None, has_audio=has_audio
        )

    def load_on(self, device: Device) -> ExtractorCore:
        """Load the models onto `device` and return the extractor. Raises WeightsError if loading fails.

        On MPS, the models are first compared with the CPU. If they fail there or give other results, this warns.
        It then uses the CPU, unless the user has asked for MPS.
        """
        if device.type != "mps" or not self.all_streams():
            return self._load_models(device)
        # A model that is random, or rejects generated inputs, would fail the comparison on any device.
        if not device.is_provisional and not self.is_deterministic:
            return self._load_models(device)
        self.placement(device)  # raises for invalid settings, before the slow comparison with the CPU
        # The number of threads cannot change once the comparison has run a model, so set it first.
        use_all_cores()
        fault = self._find_device_fault(device)
        if not device.is_provisional:
            if fault is not None:
                cause = f"{self.name} may give wrong values on {device} ({fault})"
                log.warning(to_message(cause, hints=[Hint("use {device}", device="cpu")]))
            return self._load_models(device)
        if fault is None:
            try:
                return self._load_models(device)
            except RuntimeError as error:
                if not is_out_of_memory(error):
                    raise
                fault = one_line_message(error)
        cause = f"{self.name} runs on the CPU, because it did not work on {device} ({fault})"
        log.warning(to_message(cause, hints=[Hint("to use it anyway, set {device}", device=str(device))]))
        return self._load_models(CPU)

    def _find_device_fault(self, device: Device) -> str | None:
        key = model_cache_key(self.settings)
        specs = [(stream, self.get_host(stream).describe_model(key)) for stream in self.all_streams()]
        return find_device_fault(specs, device, has_frames=self.audio is None, num_samples=count_test_samples(self))

    def _load_models(self, device: Device) -> ExtractorCore:
        """Load the model of each stream onto the device, start warming the models up, and record their placement."""
        placement = self.placement(device)  # the device, the runtime and the precision
        if device.type != "cpu":
            use_all_cores()
        decoding_gpu = _choose_decoding_gpu(self.settings, device)
        for stream in self.all_streams():
            host = self.get_host(stream)
            # The host holds the stream's model. It may still refer to an earlier copy of the stream.
            host.stream = stream
            if self.audio is not None and stream.over is None:  # the input is audio, not another stream's output
                host.audio_seconds = self.audio.size / self.audio.rate
            host.load(placement, model_cache_key(self.settings))
        if is_fast(self.settings):
            _log_fast_choices(self, placement)
        for stream in self.all_streams():
            if not stream.is_frame_sized:  # the input size is fixed, so warm up while the first frames are decoded
                host = self.get_host(stream)
                batch_size = host.choose_batch_size(stream, self.settings.batch_size)
                get_thread_pools().warm_up(host.runner.runtime.prepare, batch_size)
        self._models = replace(self._models, placement=placement, decoding_gpu=decoding_gpu)
        return self

    def get_host(self, stream: Stream) -> ModelHost:
        """Return a stream's `ModelHost`, which holds its weights and, after `load_on`, its loaded model."""
        if stream.key not in self.hosts:
            self.hosts[stream.key] = ModelHost(stream)
        host = self.hosts[stream.key]
        argument = shell_quote(self.model_file or self.feature)
        host.fetch_command = fetch_command(argument, get_model_name(self.settings))
        host.load_options = self._get_load_options(stream)
        return host

    def _get_load_options(self, stream: Stream) -> LoadOptions:
        # If the user replaces only some of a feature's checkpoints, the settings apply only to the user's files.
        keeps_published = bool(self.settings.weights) and stream.weights.path is None
        shared = self.settings.shared
        return LoadOptions(
            key=None if keeps_published else shared.weights_key,
            by_order=shared.weights_by_order and not keeps_published,
            predicts=stream.labels is not None,
            modules=shared.modules or (),
        )

    def placement(self, device: Device) -> Placement:
        """Return the device, runtime and precision. Raises SettingsError if `device` does not support them."""
        settings = self.settings
        placement = Placement(device, settings.runtime, settings.precision, settings.tf32)
        if is_fast(settings):
            placement = self.fast_choices.apply_to(placement, settings, is_built_in=has_built_in_models(self))
        if device.type == "cuda":
            placement = replace(placement, prefers_channels_last=self.facts.prefers_channels_last)
            if self.convolves_in_tf32 and placement.precision == "fp32" and not placement.tf32:
                placement = replace(placement, tf32_convolutions="tf32" in list_native_formats(device))
        resolve_runtime(placement)
        return placement

    @property
    def predicts(self) -> bool:
        """Whether embeddings come with class predictions."""
        return any(stream.labels is not None for stream in self.streams)

    @property
    def has_texts(self) -> bool:
        """Whether each time step comes with a text."""
        return self.streams[0].has_texts or (self.segmenter is not None and self.segmenter.has_texts)

    @names_unsupported_libraries
    def extract(
        self,
        source: Source | Frames | Video,
        *,
        source_fps: float | None = None,
        start_seconds: float | None = None,
        end_seconds: float | None = None,
    ) -> Features:
        """See `Extractor.extract`."""
        # With `reads_once`, a generator is streamed. Otherwise, its frames are collected first, to know their number.
        reads_once = self.find_need_for_length() is None and self.settings.shared.every is None
        video, opened = open_single_video(
            source, source_fps, start_seconds, end_seconds, caller="extractor.extract", reads_once=reads_once
        )
        with opened:
            result = run_or_raise(self, opened, video.columns)
        return result.with_name(video.named(opened.identity.name), self.name)

    def iter_extract(
        self,
        source: Source | Frames | Video,
        *,
        source_fps: float | None = None,
        start_seconds: float | None = None,
        end_seconds: float | None = None,
    ) -> Generator[Features]:
        """See `Extractor.iter_extract`."""
        converted = as_source(convert_pipe(source))
        is_live = is_live_source(converted.source if isinstance(converted, Video) else converted)
        setting_needing_length = self.find_need_for_length()
        if is_live and setting_needing_length is not None:
            raise SettingsError(
                Message(
                    "{} needs the whole length of the video, but a generator or a pipe may be endless",
                    setting_needing_length,
                ),
                hints=["if the source is finite, use extractor.extract"],
            )
        video, opened = open_single_video(
            converted, source_fps, start_seconds, end_seconds, caller="extractor.iter_extract", reads_once=True
        )
        name = video.named(opened.identity.name)
        pieces = self.iter_pieces(opened, video.columns, is_live=is_live)
        with naming_unsupported_libraries(), closing(pieces):
            for piece in pieces:
                yield piece.with_name(name, self.name)

    def find_need_for_length(self) -> Setting | str | None:
        """Return the setting or model that needs the video's length in advance, or None if live sources work."""
        return find_setting_that_needs_length(self.settings, needs_middle=_needs_middle(self))

    def iter_pieces(
        self, source: MediaSource, cells: Mapping[str, Any] | None, *, is_live: bool
    ) -> Generator[Features]:
        """Yield the time steps of an open source as they become available, and close the source."""

        def create_pipeline() -> FeaturePipeline:
            shots = None if self.segmenter is None else run_or_raise(self.segmenter, source)
            return self.create_feature_pipeline(source, PipelineContext(Staging(), Batcher(), cells), shots)

        return iter_pieces(source, create_pipeline, is_live=is_live)

    @property
    def is_deterministic(self) -> bool:
        """Whether a run may copy outputs between identical videos. A user's model may be random on purpose."""
        probes = [get_probe(stream) for stream in self.streams]
        return all(probe.is_repeatable for probe in probes if probe is not None)

    @property
    def output_spec(self) -> OutputSpec:
        """What is known about the outputs without running the model."""
        return StreamOutputSpec(
            feature=self.feature,
            name=self.name,
            settings=self.settings,
            streams=self.streams,
            audio=self.audio,
            splits_audio=self.splitting is not None,
            predicts=self.predicts,
            create_sampler=self.sampler,
            create_segmentation=self.create_segmentation,
        )

    def create_pipeline(
        self, source: MediaSource, context: PipelineContext, shots: Features | ShotFollower | None
    ) -> Pipeline:
        """Return the pipeline for one source.

        `shots` has the shots or sentences that `segmenter` found, or is a `ShotFollower` that supplies shots as they
        are detected.
        """
        return self.create_feature_pipeline(source, context, shots)

    def create_feature_pipeline(
        self, source: MediaSource, context: PipelineContext, shots: Features | ShotFollower | None
    ) -> FeaturePipeline:
        sampler = self.sampler(source)
        fps = getattr(sampler.track, "fps", None)  # audio has none
        streams = self.streams if fps is None else [stream.for_frame_rate(fps) for stream in self.streams]
        return FeaturePipeline(
            streams,
            sampler,
            source,
            Inference(self.get_host, context.batcher, self.settings.batch_size),
            settings=self.settings,
            name=self.name,
            provenance=self.provenance(),
            staging=context.staging,
            segmentation=self.create_segmentation(source, shots),
        )

    def create_segmentation(
        self, source: MediaSource, shots: Features | ShotFollower | None = None
    ) -> Segmentation | None:
        """Return the segments to process independently, or None if `segments` is unset.

        `shots` is the video's finished shots or transcript, or a `ShotFollower` if shots are detected during the same
        decoding pass. Without `shots`, the segments come from the user's segment table.

        Raises MediaError if no segment lies in the source's time range. A transcript without sentences is no error.
        """
        if source.segment is not None:
            self._check_not_beyond_end(source, [source.segment])
        _, reduction = get_segmentation_settings(self.settings)  # how each segment is pooled, if at all
        read_frame_times = cache(source.read_frame_times)
        create_sampler = partial(self.segment_sampler, source, read_frame_times=read_frame_times, has_own_grid=True)
        if isinstance(shots, ShotFollower):
            return Segmentation(shots.segments, create_sampler, reduction)
        bounds = source.segment or Segment()
        texts = None
        if shots is not None and shots.texts is not None:  # a transcript, which is split into sentences
            texts = _find_sentence_segments(shots, bounds)
            segments: Sequence[Segment | None] = list(texts)
        elif shots is not None:
            segments = list(map(to_segment, shots.start_seconds.tolist(), shots.end_seconds.tolist(), strict=False))
        elif self.table is not None:
            listed = self.table.get_segments(source)
            self._check_not_beyond_end(source, listed)
            segments = listed
        else:
            return None
        clipped = clip_segments(segments, bounds)
        if not clipped and texts is None:
            raise MediaError(f"{source.location}: no segment lies {bounds.describe()}; add one, or omit this range")
        if self.settings.shared.extraction_total:
            # Fill the cache of frame times now. Reading them scans the whole file, which is impossible during decoding.
            read_frame_times(self._run_read_options)
        sampler = self.sampler(source)
        if isinstance(sampler, TrainedRateSampler):
            sampler.count_frames_now()
        return Segmentation(sorted(clipped, key=lambda segment: segment.start), create_sampler, reduction, texts)

    def _check_not_beyond_end(self, source: MediaSource, segments: Sequence[Segment]) -> None:
        sampler = self.sampler(source)
        check_not_beyond_end(source, sampler.track, segments, sampler.end_seconds)

    def can_follow(self, follower: ShotFollower, source: MediaSource) -> bool:
        """Return whether this feature can process a shot's frames before the shot's end is known."""
        if _needs_middle(self) or self.settings.shared.extraction_total:
            return False
        sampler = self.sampler(source)
        return type(sampler) is FrameSampler and sampler.track is follower.track

    def provenance(
        self, get_weights: Callable[[ExtractorCore], dict[str, WeightsMetadata]] | None = None
    ) -> Provenance:
        """Return the feature name, settings, weights and library versions that determine the embeddings.

        Args:
            get_weights: Called instead of `describe_weights`, for example to avoid downloading the weights.
        """
        weights = (get_weights or ExtractorCore.describe_weights)(self)
        settings = self._describe_settings(get_weights)
        # With `fast`, also record the default values that it has replaced.
        fast = self.fast_choices.find_replaced_defaults(self.settings, settings) if is_fast(self.settings) else None
        # Only a user's model has a signature, which identifies the model by its results on test inputs.
        signatures = {key: host.signature for key, host in self.hosts.items() if host.signature is not None}
        provenance = Provenance(self.feature, settings, weights, self.get_versions(), fast, signatures)
        # For a user's model, `tracked` adds the version of its code and its checkpoints.
        return provenance if self.tracked is None else self.tracked.add_to(provenance)

    def get_versions(self) -> dict[str, str]:
        """Return the versions of the libraries that affect the values."""
        return get_library_versions()

    def _describe_settings(
        self, get_weights: Callable[[ExtractorCore], dict[str, WeightsMetadata]] | None
    ) -> dict[str, Any]:
        """Return the settings for the metadata, with the actual precision and the settings of the segmenter.

        The segmenter is the extractor of shots or speech that splits a video into segments for this extractor.
        """
        settings = get_recorded_settings(self.settings)
        for name in list_unused_settings(self.settings):
            settings.pop(name, None)
        placement = self._models.placement  # None until the models are loaded
        if placement is not None and "precision" in settings:
            settings["precision"] = placement.precision
        if placement is not None and "tf32" in settings:
            settings["tf32"] = placement.tf32
        for stream in self.streams:
            if stream.configuration:
                settings["configuration"] = stream.configuration
        if self.table is not None:
            settings["segments"] = self.table.name
        if self.segmenter is not None:
            settings["segments"], reduction = get_segmentation_settings(self.settings)
            # Pooling per sentence is also recorded as "shot", so that equivalent settings compare as equal.
            if reduction is not None:
                settings["per"] = "shot" if reduction == "mean" else "shot-middle"
            provenance = self.segmenter.provenance(get_weights)
            compared = provenance.requested_settings | get_identifying_values(provenance)  # with the weights' hashes
            settings |= {f"{self.segmenter.feature}.{name}": value for name, value in compared.items()}
        return settings

    def describe_weights(self) -> dict[str, WeightsMetadata]:
        """Return the metadata of each stream's checkpoint, by stream key. Missing checkpoints are downloaded."""
        local = {stream.key: self.get_host(stream).local_weights for stream in self.all_streams()}
        if self.splitting is not None:
            local |= self.splitting.local_weights
        return {key: WeightsMetadata.from_weights(file) for key, file in local.items()}

    @property
    def extras(self) -> ExtraFiles:
        """The files to write in addition to the arrays."""
        return ExtraFiles(predictions=self.predicts, preview=has_preview(self.settings))

    def track(self, source: MediaSource) -> Track:
        """Return the track that determines the timestamps. Raises MediaError if the source has none."""
        return self.sampler(source).track

    def sampler(self, source: MediaSource) -> Sampler:
        """Return a sampler for the source's time range. Raises MediaError if the video or audio track is missing."""
        return self.segment_sampler(source, source.segment, source.read_frame_times, has_own_grid=False)

    @property
    def read_options(self) -> ReadOptions:
        """How the settings and the model want a source to be read, on the CPU and without `salvage`."""
        return ReadOptions.from_settings(self.settings, self.facts)

    @property
    def _run_read_options(self) -> ReadOptions:
        return replace(self.read_options, gpu=self._models.decoding_gpu, salvage=self.settings.shared.salvage)

    def segment_sampler(
        self,
        source: MediaSource,
        segment: Segment | None,
        read_frame_times: Callable[[ReadOptions], FrameTimes],
        *,
        has_own_grid: bool,
    ) -> Sampler:
        """Return a sampler for one segment. With `has_own_grid`, the segment is sampled like a separate file."""
        options = self._run_read_options
        factory = SamplerFactory(
            settings=self.settings,
            streams=self.streams,
            audio=self.audio,
            audio_rate=self.audio_rate,
            splitting=self.splitting,
            source=source,
            options=options,
            read_frame_times=partial(read_frame_times, options),
            knows_silence=any(host.silence_embedding is not None for host in self.hosts.values()),
        )
        sampler = factory.create(segment, has_own_grid=has_own_grid)
        if self.filler_notice is not None:
            warn_if_mostly_filler(self.filler_notice, self.streams, self.get_host, sampler, source.location)
        return sampler

    def check_files(self) -> None:
        """Raise WeightsError if a user-supplied checkpoint is not a file. Custom models also accept a folder."""
        for stream in self.all_streams():
            check_weights_path(stream.weights, model=stream.model, allows_folder=stream.is_custom)

    def all_streams(self) -> list[Stream]:
        """Return every stream once, each after the streams that it depends on."""
        return flatten_streams(self.streams)


def has_built_in_models(extractor: ExtractorCore) -> bool:
    """Return whether the feature is built in, as opposed to a user's model or a plug-in."""
    return extractor.facts.is_built_in and not any(stream.is_custom for stream in extractor.all_streams())


def _log_fast_choices(extractor: ExtractorCore, placement: Placement) -> None:
    if placement.cuda_graphs:  # a runtime uses graphs only if it knows the model's code
        runtimes = [extractor.get_host(stream).runner.runtime for stream in extractor.all_streams()]
        placement = replace(placement, cuda_graphs=any(getattr(runtime, "graphs", None) for runtime in runtimes))
    log.info(Message("{}: {}", extractor.name, extractor.fast_choices.describe(placement)))


def count_test_samples(extractor: ExtractorCore) -> int | None:
    """Return the number of audio samples in a generated input item, or None for a model without audio."""
    if extractor.audio is not None:
        return extractor.audio.size
    if extractor.audio_rate is not None:
        fps = extractor.settings.shared.extraction_fps or USUAL_FPS
        return round(extractor.audio_rate / fps)
    return None


def create_probe_context(extractor: ExtractorCore) -> ProbeContext:
    return ProbeContext(
        feature=extractor.feature,
        settings=extractor.settings,
        model_key=model_cache_key(extractor.settings),
        has_frames=extractor.audio is None,
        num_samples=count_test_samples(extractor),
        is_built_in=extractor.facts.is_built_in,
        has_several_streams=len(extractor.streams) > 1,
        get_host=extractor.get_host,
    )


def collect_findings(extractors: Sequence[ExtractorCore]) -> FindingsByKey:
    probes = [get_probe(stream) for extractor in extractors for stream in extractor.streams]
    return {probe.key: probe.findings for probe in probes if probe is not None}


def has_local_weights(extractor: ExtractorCore) -> bool:
    """Return whether the models can be loaded without a download."""
    specs = [stream.weights for stream in extractor.all_streams()]
    files = [choose_cached_source(spec) for spec in specs if not isinstance(spec, WeightsInMemory)]
    return all(find_local_weights(file) is not None for file in files)


def run_or_raise(extractor: ExtractorCore, source: MediaSource, cells: Mapping[str, Any] | None = None) -> Features:
    """Return the features of an open source. `cells` is the video's row of the input table."""
    (result,) = run_extractors(source, [extractor], cells)
    if isinstance(result, Exception):
        raise result
    return result


def _needs_middle(extractor: ExtractorCore) -> bool:
    """Return whether each segment is represented by the embedding at its middle."""
    _, reduction = get_segmentation_settings(extractor.settings)
    return reduction == "middle"


def run_extractors(
    source: MediaSource, extractors: Sequence[ExtractorCore], cells: Mapping[str, Any] | None = None
) -> list[Features | Exception]:
    """Run extractors and their segmenters in memory, and return each extractor's features or error.

    A segmenter is the extractor of shots or speech that splits the source into segments for other extractors. `cells`
    is the video's row of the input table, by column.

    As in a run, all extractors that are segmented by shots use the same shots, and likewise for sentences.
    Raises MediaError if the source is unreadable or lacks a track, and raises the error of a segmenter that fails.
    """
    batcher = Batcher()
    # After a failure, no pass may still be running when the caller gets the model back. Ctrl+C does not wait.
    try:
        results = _run_pipelines(source, extractors, cells, batcher)
    except Exception:
        batcher.backlog.wait_until_empty()
        raise
    batcher.backlog.wait_until_empty()
    return results


def _run_pipelines(
    source: MediaSource, extractors: Sequence[ExtractorCore], cells: Mapping[str, Any] | None, batcher: Batcher
) -> list[Features | Exception]:
    pipelines: dict[int, Pipeline] = {}  # by the `id` of the extractor, because names may repeat outside a run

    def create_pipeline(extractor: ExtractorCore, shots: Features | ShotFollower | None) -> Pipeline:
        pipeline = extractor.create_pipeline(source, PipelineContext(Staging(), batcher, cells), shots)
        pipelines[id(extractor)] = pipeline
        return pipeline

    segmenters = {}  # by feature
    for extractor in extractors:
        # The segmenter itself is not segmented: it runs on the whole source, in the first pass.
        if extractor.segmenter is not None:
            segmenters[extractor.segmenter.feature] = copy_with(extractor.segmenter, {"segmenter": None})
    # The planner calls `create_pipeline` now for the extractors of the first decoding pass, and later for the rest.
    planner = PassPlanner(source, [*segmenters.values(), *extractors], create_pipeline)
    for extractor in extractors:
        runs_in_later_pass = id(extractor) not in pipelines
        if runs_in_later_pass:
            extractor.track(source)  # report a missing track before the segmenter's long pass
    planner.read_first_pass()
    for group in planner.iter_segmented_groups():
        segmenter = segmenters[group.segmenter.feature]
        result = pipelines[id(segmenter)].finish()
        if isinstance(result, Exception):
            raise result
        planner.read_segments(group, result)
    return [pipelines[id(extractor)].finish() for extractor in extractors]


def _find_sentence_segments(speech: Features, bounds: Segment) -> dict[Segment, str]:
    """Return the text of each sentence, by its time range within `bounds`."""
    texts = {}
    for sentence in split_sentences(speech):
        segment = to_segment(sentence.start_seconds, sentence.end_seconds)
        within = intersect_segments(segment, bounds) if segment else None
        if within:
            texts[within] = sentence.text
    return texts


def _choose_decoding_gpu(settings: FeatureSettings, device: Device) -> int | None:
    """Return the index of the GPU to decode on, or None for the CPU."""
    if not isinstance(settings, VisualSettings) or settings.decoder != "nvdec":
        return None
    if device.type != "cuda":
        reason = "no model runs on an NVIDIA GPU"
    elif settings.damaged != "keep":
        reason = Message(
            "{damaged} has to detect damaged frames, which NVDEC does not report", damaged=settings.damaged
        )
    else:
        return device.index
    log_once(Message("{decoder}: the CPU decodes all videos, as {}", reason, decoder="nvdec"))
    return None


def model_cache_key(settings: FeatureSettings) -> str:
    """Return a cache key for what a model depends on besides its weights: settings, code and library versions."""
    names = {field.name for field in fields(settings) if field.metadata["changes_model"]} - {"weights"}
    values = {name: getattr(settings, name) for name in names}
    try:
        code = code_digest(type(settings).__module__)
    # A model defined in a notebook has no source file. Its code is hashed into `Stream.configuration` instead.
    except AttributeError, KeyError, OSError:
        code = code_digest(__name__)
    key = [values, code, get_library_versions()]
    return json.dumps(key, default=str, sort_keys=True)
