"""`WorkerConfig`: what a run sends to its workers, so that they can build its extractors."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from ..extraction import ExtractorCore
from ..extraction.whole_video.video_extractor import VideoExtractor
from ..models import registry
from ..models.custom.base import CustomFeature, FeatureRef, PackedSettings
from ..models.loading import (
    build_run_extractors,
    expect_served_models,
    match_labels_by_stem,
    obtain_weights,
    share_run_folder,
)
from ..outputs.kind_marker import KindMarker
from ..outputs.provenance import TrackedModel
from ..outputs.sink_factory import create_sink
from ..runtimes.conversion_status import disable_openvino
from ..runtimes.devices import LARGEST_DEFAULT_BATCH
from ..runtimes.thread_pools import set_num_cores
from ..settings import FeatureSettings, RunSettings
from ..settings.origins import SettingOrigins
from ..settings.vision_language_settings import count_requests
from ..weights import LocalWeights
from .resume.update_decision import UpdateDecider
from .run_context import RunContext
from .video_processor import VideoProcessor

# The maximum number of decoded videos whose last model inputs may wait for a batch to fill up.
MAX_WAITING_VIDEOS = 64
VIDEOS_PER_REQUEST = 4  # so that a server stays busy while one slow reply holds up the videos behind it


@dataclass(frozen=True)
class WorkerConfig:
    """A picklable description from which each worker builds its own `VideoProcessor`.

    Attributes:
        by_feature: The settings of each extractor, by name.
        run: The settings of the run.
        weights: Checkpoints that are already verified, by extractor name and stream key.
        matches_labels_by_stem: Whether a label file applies only to the video with the same file stem, as it does in a
            run with several videos.
        feature_by_name: See `Request.feature_by_name`.
        tracked: The parent process's `ExtractorCore.tracked` for each user-defined model. It lists the other
            versions of the model's code that count as the same model.
        has_conversion_failed: Whether a conversion to OpenVINO has killed a worker, so that workers must use PyTorch.
        origins: Who has set each setting.
        run_folder: A temporary folder that the workers on this machine share, if the run uses a model's server.
        served_models: By extractor name, the model that a server's replies must name.
        loaded_tensors: By extractor name, the weights that a `VideoModel` must load. See `Provenance`.
        markers: See `RunContext.markers`.
    """

    by_feature: Mapping[str, FeatureSettings | PackedSettings]
    run: RunSettings
    weights: dict[tuple[str, str], LocalWeights] = field(default_factory=dict)
    matches_labels_by_stem: bool = False
    feature_by_name: dict[str, FeatureRef] = field(default_factory=dict)
    tracked: dict[str, TrackedModel] = field(default_factory=dict)
    has_conversion_failed: bool = False
    origins: SettingOrigins = field(default_factory=SettingOrigins)
    run_folder: Path | None = None
    served_models: dict[str, str] = field(default_factory=dict)
    loaded_tensors: dict[str, dict[str, str]] = field(default_factory=dict)
    markers: Mapping[str, KindMarker] = field(default_factory=dict)

    def __getstate__(self) -> dict[str, Any]:
        packed = dict(self.by_feature)
        for name, settings in self.by_feature.items():
            if isinstance(self.feature_by_name.get(name), CustomFeature) and isinstance(settings, FeatureSettings):
                packed[name] = PackedSettings.from_settings(settings)
        return {**vars(self), "by_feature": packed}

    def _unpack_settings(self, name: str) -> FeatureSettings:
        settings = self.by_feature[name]
        if not isinstance(settings, PackedSettings):
            return settings
        unpacked: FeatureSettings = registry.family(self.feature_by_name[name]).Settings(**settings.values)
        return unpacked

    @property
    def features(self) -> list[str]:
        """The feature of each extractor."""
        return [str(self.feature_by_name.get(name, name)) for name in self.by_feature]

    @property
    def max_in_progress(self) -> int:
        """How many videos a worker may hold at once: one being decoded, and others with pending embeddings."""
        if not self.run.batch_across_videos:
            return 2  # the previous video finishes while the next is decoded
        # A batch holds windows of at most `batch_size` videos.
        sizes = [settings.batch_size or LARGEST_DEFAULT_BATCH for settings in self.by_feature.values()]
        # Videos end in order, so a slow reply from a server holds up the finished videos behind it.
        num_requests = max(map(count_requests, self.by_feature.values()))
        return 1 + max(min(max(sizes), MAX_WAITING_VIDEOS), VIDEOS_PER_REQUEST * num_requests)

    def build(self, device: str | None = None) -> list[ExtractorCore]:
        """Build the extractors, which still need `load_on`. Test passes use `device`, or the run's first device."""
        settings = {name: self._unpack_settings(name) for name in self.by_feature}
        extractors = build_run_extractors(settings, self.run, self.feature_by_name, self.origins, device=device)
        # For a user's model, restore the run's decision on which other versions of its code count as the same model.
        for extractor in extractors:
            if extractor.tracked is not None and extractor.name in self.tracked:
                linked = self.tracked[extractor.name]
                extractor.tracked = replace(
                    extractor.tracked, counts_as=linked.counts_as, linked_versions=linked.linked_versions
                )
            if isinstance(extractor, VideoExtractor):
                extractor.loaded_tensors = self.loaded_tensors.get(extractor.name, {})
        if self.matches_labels_by_stem:
            match_labels_by_stem(extractors)
        share_run_folder(extractors, self.run_folder)
        expect_served_models(extractors, self.served_models)
        return extractors

    def create_processor(self, threads: int | None = None, device: str | None = None) -> VideoProcessor:
        """Build a processor that uses `threads` CPU threads, by default all. Its models are not loaded yet."""
        if threads is not None:
            set_num_cores(threads)
        if self.has_conversion_failed:
            disable_openvino()
        run = self.run
        extractors = self.build(device)
        obtain_weights(extractors, run, self.weights)
        context = RunContext.from_extractors(extractors, create_sink(run), run, self.origins)
        context = replace(context, markers={**context.markers, **self.markers})
        return VideoProcessor(UpdateDecider(context), run)
