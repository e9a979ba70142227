"""Tables of the names and import paths of earlier releases, and the import hook that keeps them working.

The package's `__init__` installs `LegacyModuleFinder`, which adapts each module right after it is imported.
"""

from __future__ import annotations

import importlib
import sys
from functools import cache, partial
from importlib.machinery import ModuleSpec
from operator import attrgetter
from types import ModuleType
from typing import Any

from .reference_imports import SINGLE_FILE_FAMILIES, check_not_from_reference

PACKAGE = "video_features"
PLACEHOLDER = "_compat.pickles:Placeholder"


# The earliest families, by where their class `Settings` is now: in the module, or in the family's class.
MODULE_LEVEL_SETTINGS = (
    *("clip", "hf_audio", "hf_image", "hf_video", "i3d", "pe_av", "pwc", "raft", "shots", "timm", "vggish"),
    "videomae_v2",
)
NESTED_SETTINGS = {
    "i3d_resnet50": "I3DResNet50",
    "r21d": "R2Plus1D",
    "resnet": "ResNet",
    "s3d": "S3D",
    "slowfast": "SlowFastFamily",
    "sscd": "SSCD",
    "synchformer": "Synchformer",
    "torchvision_video": "TorchvisionVideo",
}


def _moved(module: str, names: str) -> dict[str, str]:
    return {name: f"{module}:{name}" for name in names.split()}


# {module of an earlier release: {legacy name: its current name in the same module, or "module:name"}}
ALIASES: dict[str, dict[str, str]] = {
    "models._flow": {"build_flow_stream": "_compat.families:build_flow_stream"},
    # Renamed
    "analysis.search.folder_items": {
        "CatalogFeatures": "FeatureItem",
        "CatalogItems": "FolderItems",
        "CatalogVideo": "VideoItem",
    },
    "outputs.readers.caching.cached_folder": {"OutputFolder": "CachedFolder"},
    "outputs.readers.videos.output_listing": {"OutputLookup": "EntryLookup"},
    "viewer.folder_contents": {"Catalog": "FolderContents"},
    "extraction": {
        "Card": "ModelCard",
        "PictureTransform": "ImageTransform",
        "SoundWindow": "AudioWindow",
        "Steps": "TimeSteps",
        "crops_of": "take_crops",
        "unit_vectors": "normalize_embeddings",
    },
    "extraction.inference.model_host": {"StreamModel": "ModelHost", "get_stream_model": "get_model_host"},
    "extraction.stream": {"ModelIdentity": "ModelSlot"},
    "media": {
        "Sound": "AudioChunk",
        "SoundTrack": "AudioTrack",
        "Wants": "FramePredicate",
        "frames_of": "iter_frames",
        "samples_of": "iter_samples",
    },
    "media.source": {"Sound": "AudioChunk", "SoundTrack": "AudioTrack", "frames_of": "iter_frames"},
    "outputs.base": {"NoSink": "NullSink", "Saved": "SinkResult", "StoredFeatures": "_compat.pickles:StoredFeatures"},
    "outputs.formats": {
        "DATASETS": "DATASET_FORMAT_SUFFIXES",
        "RECORD_SUFFIX": "SIDECAR_SUFFIX",
        "SINGLE": "UNPACKED_FORMAT",
        "Reader": "ShardReader",
        "VideoRows": "VideoArrays",
        "all_formats": "list_array_formats",
        "dataset_format_of": "find_dataset_format",
        "known_formats": "list_format_names",
    },
    "outputs.provenance": {
        "OutputRecord": "OutputMetadata",
        "SourceRecord": "SourceMetadata",
        "WeightsRecord": "WeightsMetadata",
    },
    "runtimes.base": {"NetworkSpec": "ModelSpec", "stack_rows": "stack_inputs"},
    "settings": {
        "PictureSettings": "VisualSettings",
        "SoundSettings": "AudioSettings",
        "unknown": "unknown_name_message",
    },
    "weights": {
        "REFERENCE_FILES": "REFERENCE_WEIGHTS_URL",
        "Others": "ModelVariants",
        "digits_in_name": "sha256_prefix_from_url",
        "load_strictly": "load_state_dict_strict",
        "own_or_published": "select_weights",
        "read": "read_checkpoint",
        "remembered": "disk_cached",
        "unreadable": "unreadable_checkpoint_error",
    },
    # Moved
    "analysis.classification.labels": _moved(
        "analysis.classification.samples", "CoveredStep Overlap Per Samples Steps collect_samples load_steps"
    ),
    "engines.base": _moved("runner.engines.base", "Completed Executor Observer"),
    "engines.pool": _moved("runner.engines.worker_pool", "WorkerPool"),
    "inputs.tables.table_readers": _moved("inputs.tables.binary_tables", "FORMULA_WITHOUT_VALUE"),
    "inputs.video_lists": {
        **_moved("inputs.tables.row_times", "NO_TIME"),
        **_moved("inputs.tables.timecode_origins", "ASSUMED_DURATION_SECONDS"),
    },
    "media.open": _moved("media", "open_source"),
    "signals": {"exit_when_interrupted": "_utils.signals:exit_on_interrupt"},
    "tasks.work": {"Work": "runner.video_processor:VideoProcessor", **_moved("runner.video_processor", "WorkerConfig")},
    # The plug-in API of the first release, which worked on tensors
    "checkpoints": _moved("weights", "StateDict load_strictly read"),
    "flow": _moved("_compat.flow", "PAIRS FlowSettings"),
    "networks": _moved("extraction", "PointwiseHead WithHead"),
    "predictions": {
        "Class": "results:ClassScore",
        "Prediction": "results:Prediction",
        "kinetics_400": "models._kinetics:get_kinetics_400_labels",
    },
    "reference_cli": _moved("cli.reference", "main"),
    "streams": _moved("_compat.streams", "Stream as_it_is"),
    "transforms": _moved(
        "_compat.transforms", "Resize as_clip channels_first from_pil resize_bilinear the_only unit_range"
    ),
    "windows": {**_moved("extraction", "SoundWindow Window"), **_moved("media.timeline.frame_rates", "as_fraction")},
    # Classes in pickled results
    "duplicates.results": _moved("analysis.duplicates.duplicate_pairs", "Duplicates Pair Sample"),
    "features": {
        **_moved("results", "Features Outcome Prediction"),
        "Class": "results:ClassScore",
        "Values": "_compat.pickles:Values",
    },
    "features.predictions": {"Class": "results:ClassScore", "Prediction": "results:Prediction"},
    "features.results": _moved("results", "Features Outcome"),
    "features.values": {"Deferred": "results:DeferredArray", "Values": "_compat.pickles:Values"},
    "_compat.pickles": _moved("runner.status", "Status"),
    "lists": _moved("api", "Video"),
    "outputs.download": {"Download": "storage.temporary_download:TemporaryDownload"},
    "planning": _moved("_compat.pickles", "Plan"),
    "run_status": _moved("runner.status", "Status"),
    "runs.planning": _moved("_compat.pickles", "Plan"),
    "runs.status": _moved("runner.status", "Status"),
    "scores.results": _moved("api", "Comparison Score"),
    "storage.download": {"Download": "storage.temporary_download:TemporaryDownload"},
    "tasks.videos": _moved("api", "Video"),
    # Pickled settings
    "models.custom.added_settings": {"_Normalize": "settings.feature_settings:AddedNormalize"},
    **{f"families.{name}": {"Settings": f"models.{name}:Settings"} for name in MODULE_LEVEL_SETTINGS},
    **{
        f"{package}.{name}": {"Settings": f"models.{name}:{family}.Settings"}
        for package in ("families", "models")
        for name, family in NESTED_SETTINGS.items()
    },
    "run_settings": _moved("settings", "RunSettings"),
    "settings.run": _moved("settings", "RunSettings"),
    # The internals of pickled `StoredFeatures`
    "outputs.datasets.dataset": {"Dataset": PLACEHOLDER},
    "outputs.datasets.files": {"Files": PLACEHOLDER, "Found": PLACEHOLDER},
    "outputs.datasets.index": {"Entry": PLACEHOLDER},
    "outputs.datasets.read": {"InDataset": PLACEHOLDER},
    "outputs.files": {"_load": PLACEHOLDER},
    "outputs.folders": {"Folder": PLACEHOLDER},
    "outputs.formats._base": {"_load": PLACEHOLDER},
    "outputs.layout": {"Extras": "outputs.file_names:ExtraFiles", "Paths": PLACEHOLDER},
    "outputs.read": {"_load": PLACEHOLDER},
    "outputs.recorded": {"Recorded": PLACEHOLDER},
    "storage.local": {"LocalStorage": "_compat.pickles:StoragePlaceholder"},
    "storage.remote": {"RemoteStorage": "_compat.pickles:StoragePlaceholder"},
}

# {module of an earlier release: the module that has its content now}
MOVED_MODULES = {
    "_utils.model_catalog": "model_info.model_catalog",
    "analysis.classification.evaluation": "analysis.classification.classification",
    "analysis.classification.figure": "analysis.classification.classification",
    "analysis.classification.prediction": "analysis.classification.classifier",
    "analysis.duplicates.blank_embeddings": "analysis.duplicates.embedding_store",
    "analysis.duplicates.keep_list": "analysis.duplicates.find_duplicates",
    "analysis.duplicates.report_files": "analysis.duplicates.duplicate_pairs",
    "analysis.duplicates.temporal_alignment": "analysis.duplicates.matching",
    "analysis.metrics.bootstrap": "analysis.metrics.base",
    "analysis.metrics.caveats": "analysis.metrics.compare",
    "analysis.metrics.metric_registry": "analysis.metrics.compare",
    "analysis.search.catalog_items": "analysis.search.folder_items",
    "analysis.search.class_search": "viewer.search_api",
    "analysis.search.feature_choice": "analysis.search.queries",
    "analysis.table.duplicate_columns": "analysis.table.columns",
    "analysis.table.given_segments": "analysis.table.table_builder",
    "cli.cache": "cli.resources.cache",
    "cli.classify": "cli.analysis.classify",
    "cli.compare": "cli.analysis.compare",
    "cli.config": "cli.runs.config",
    "cli.cut": "cli.analysis.cut",
    "cli.cut_report": "cli.analysis.cut",
    "cli.demo.canvas": "cli.demo.figure",
    "cli.demo.findings": "cli.demo.demo_search",
    "cli.demo.panel": "cli.demo.figure",
    "cli.demo.thumbnails": "cli.demo.figure",
    "cli.dotlist": "cli.reference",
    "cli.duplicates": "cli.analysis.duplicates",
    "cli.embed_text": "cli.analysis.embed_text",
    "cli.export": "cli.runs.export",
    "cli.extract": "cli.runs.extract",
    "cli.models": "cli.resources.models",
    "cli.option_groups": "cli.runs.option_groups",
    "cli.parsed_config": "cli.runs.config",
    "cli.report": "cli.runs.run_job",
    "cli.search": "cli.analysis.search",
    "cli.status": "cli.runs.status",
    "cli.summary": "cli.runs.run_job",
    "cli.table": "cli.analysis.table",
    "cli.weights": "cli.resources.weights",
    "extraction.batching": "extraction.inference.batching",
    "extraction.device_check": "extraction.probing.device_check",
    "extraction.fast_mode": "extraction.inference.fast_mode",
    "extraction.heads": "extraction.predictions.heads",
    "extraction.layers.pooling": "extraction.layers.token_pooling",
    "extraction.model_card": "model_info.model_card",
    "extraction.packed_outputs": "extraction.probing.packed_outputs",
    "extraction.pipeline": "extraction.pipelines.feature_pipeline",
    "extraction.pooling": "extraction.segments.temporal_pooling",
    "extraction.preprocessing.functional": "extraction.preprocessing.image_transform",
    "extraction.probe": "extraction.probing.probe",
    "extraction.sampler_factory": "extraction.sampling.sampler_factory",
    "extraction.segment_processor": "extraction.segments.segment_processor",
    "extraction.segmentation": "extraction.segments.segmentation",
    "extraction.shape_inference": "extraction.probing.shape_inference",
    "extraction.shot_follower": "extraction.segments.shot_follower",
    "extraction.stream_model": "extraction.inference.model_host",
    "extraction.streaming": "extraction.pipelines.incremental_results",
    "extraction.whole_video.open_video": "inputs.open_video",
    "extraction.window_planning": "extraction.inference.window_planning",
    "extraction.zero_shot": "extraction.predictions.zero_shot",
    "inputs.archive_scan": "inputs.scanning.archive_scan",
    "inputs.folder_scan": "inputs.scanning.folder_scan",
    "inputs.folder_walk": "inputs.scanning.globbing",
    "inputs.segment_file": "inputs.segment_tables",
    "inputs.skip_rules": "inputs.scanning.skip_rules",
    "inputs.tables.edl": "inputs.tables.label_files",
    "inputs.tree_scan": "inputs.scanning.selection",
    "media.checks.archives": "media.open_source",
    "media.checks.gaps": "media.video.video_metadata",
    "media.container": "media.containers.container",
    "media.encoding.frame_formatter": "media.encoding.video_encoder",
    "media.file_track": "media.containers.file_track",
    "media.fingerprint": "media.identification.fingerprint",
    "media.formats.hls": "media.formats.playlists",
    "media.identity": "media.identification.identity",
    "media.image_folders": "media.sources.image_folders",
    "media.image_series": "media.sources.image_series",
    "media.live_sources": "media.sources.live_sources",
    "media.media_file": "media.containers.media_file",
    "media.memory_frames": "media.sources.memory_frames",
    "media.memory_sources": "media.sources.memory_sources",
    "media.parsers.nal_units": "media.parsers.h264",
    "media.remote_files": "media.sources.remote_files",
    "media.rendering.pillow_images": "media.formats.stills",
    "media.rendering.tone_mapping": "media.rendering.renderer",
    "media.row_columns": "inputs.row_columns",
    "media.sample_digest": "media.identification.sample_digest",
    "media.seeking.audio_reader": "media.seeking.range_readers",
    "media.seeking.frame_reader": "media.seeking.range_readers",
    "media.seeking.keyframes": "media.seeking.seek",
    "media.single_frame": "media.seeking.range_readers",
    "media.source_paths": "media.sources.source_paths",
    "media.start_timecode": "media.containers.start_timecode",
    "media.stream_selection": "media.containers.stream_selection",
    "media.timeline.keyframe_selection": "extraction.sampling.keyframe_sampler",
    "media.timestamps": "media.timeline.timestamps",
    "media.video.h264_fields": "media.parsers.h264",
    "models._transformers.audio_processors": "models._transformers.processors",
    "models._transformers.image_processors": "models._transformers.processors",
    "models._transformers.modeling_text": "models._transformers.modeling_transformers",
    "models.pwc.input_size": "models.pwc",
    "models.quality.appearance": "models.quality.gray_frames",
    "models.quality.quality_sampler": "models.quality.quality_chain",
    "models.raft.input_padding": "models.raft",
    "models.segmenting_features": "models.loading",
    "models.speech.alignment": "models.speech.words",
    "models.timm.hub_models": "models.timm",
    "outputs.datasets.background_packing": "outputs.datasets.packer",
    "outputs.datasets.shard_files": "outputs.datasets.dataset",
    "outputs.export.hub.card_merge": "outputs.export.dataset_card",
    "outputs.export.hub.dataset_card": "outputs.export.dataset_card",
    "outputs.export.hub.storage_limits": "outputs.export.hub_upload",
    "outputs.export.hub.upload": "outputs.export.hub_upload",
    "outputs.formats._datasets": "outputs.formats._base",
    "outputs.readers.array_files": "outputs.readers.layouts.array_files",
    "outputs.readers.catalog": "outputs.readers.caching.catalog",
    "outputs.readers.catalog_entry": "outputs.readers.caching.catalog_entry",
    "outputs.readers.dataset_outputs": "outputs.readers.layouts.dataset_outputs",
    "outputs.readers.discovery": "outputs.readers.layouts.discovery",
    "outputs.readers.expected_videos": "outputs.readers.videos.expected_videos",
    "outputs.readers.namesakes": "outputs.readers.videos.namesakes",
    "outputs.readers.output_folder": "outputs.readers.caching.cached_folder",
    "outputs.readers.output_listing": "outputs.readers.videos.output_listing",
    "outputs.readers.output_lookup": "outputs.readers.videos.output_listing",
    "outputs.readers.reference_outputs": "outputs.readers.layouts.reference_outputs",
    "outputs.readers.saved_videos": "outputs.readers.videos.saved_videos",
    "outputs.readers.sidecar_outputs": "outputs.readers.layouts.sidecar_outputs",
    "outputs.readers.video_names": "outputs.readers.videos.video_names",
    "outputs.segments._writing": "outputs.segments._table",
    "results.cues": "results.transcript",
    "results.data_frame": "results.features",
    "runner.cut": "cutting",
    "runner.cut.clip": "cutting.clip",
    "runner.cut.clip_encoder": "cutting.clip_encoder",
    "runner.cut.clip_folder": "cutting.clip_folder",
    "runner.cut.copying": "cutting.copying",
    "runner.cut.job": "cutting.job",
    "runner.cut.metadata_file": "cutting.clip_folder",
    "runner.cut.naming": "cutting.clip_folder",
    "runner.cut.settings": "cutting.clip",
    "runner.cut.source_cutter": "cutting.source_cutter",
    "runner.cut.table_input": "cutting.table_input",
    "runner.cut.transcoding": "cutting.transcoding",
    "runner.engines.messages": "runner.engines.worker_loop",
    "runner.engines.worker_process": "runner.engines.process_executor",
    "runner.health": "runner.scheduling.health",
    "runner.resume.decision": "runner.resume.update_decision",
    "runner.resume.legacy_audit": "runner.corrections.audit",
    "runner.resume.legacy_decoding": "runner.corrections.known_fixes",
    "runner.resume.legacy_defects": "runner.corrections.known_fixes",
    "runner.resume.legacy_ranges": "runner.corrections.known_fixes",
    "runner.resume.recomputed_outputs": "runner.corrections.recomputed_outputs",
    "runner.resume.reference_match": "runner.resume.bare_arrays",
    "runner.resume.video_probe": "runner.corrections.video_probe",
    "runtimes.device_transfer": "runtimes.pytorch",
    "runtimes.session": "runtimes.base",
    "settings.bounds": "settings.validation",
    "settings.choices": "settings.validation",
    "settings.raw_values": "settings.parsing",
    "storage.claims": "storage.locks.claims",
    "storage.disk_cache": "storage.caches.disk_cache",
    "storage.file_lock": "storage.locks.file_lock",
    "storage.folder_lock": "storage.locks.folder_lock",
    "storage.http.certificates": "storage.http.connection",
    "storage.http.hub_retries": "storage.http.retries",
    "storage.http.proxies": "storage.http.connection",
    "storage.index_cache": "storage.caches.index_cache",
    "storage.leases": "storage.locks.leases",
    "storage.locations": "storage.paths.locations",
    "storage.member_paths": "storage.paths.member_paths",
    "storage.spellings": "storage.paths.spellings",
    "storage.table_cache": "storage.caches.table_cache",
    "viewer.access_guard": "viewer.app",
    "viewer.catalog": "viewer.folder_contents",
    "viewer.duplicate_samples": "viewer.overview",
    "viewer.folder_watcher": "viewer.folder_contents",
    "viewer.segment_lanes": "viewer.payloads",
    "weights.checkpoint_formats": "weights.unpickler",
    "weights.revisions": "weights.hub_cache",
}

MODULE_STYLE_FAMILIES = (
    *("clip", "embeddinggemma", "hf_audio", "hf_image", "hf_video", "i3d", "pe_av", "quality", "shots", "speech"),
    *("timm", "vggish", "videomae_v2"),
)

# {module: its adapter, as "module:function" in `_compat`}. An adapter adds legacy names to the imported module.
ADAPTERS = {
    "api": "attributes:adapt_api",
    "extraction": "contract:adapt_extraction",
    **{f"models.{name}": "families:adapt_family" for name in MODULE_STYLE_FAMILIES},
    "media.formats.stills": "attributes:adapt_stills",
    "media.containers.media_file": "attributes:adapt_media_file",
    "media.source": "attributes:adapt_source",
    "media.timeline.windows": "attributes:adapt_windows",
    "models.pwc": "families:adapt_pwc",
    "models.raft": "families:adapt_raft",
    "runner.status": "attributes:adapt_status",
    "runner.video_processor": "attributes:adapt_video_processor",
    "weights": "attributes:adapt_weights",
}


def add_legacy_names(module_name: str) -> None:
    """Add a module's legacy names from `ALIASES`. Names that moved to another module are imported on first access."""
    namespace = vars(sys.modules[module_name])
    aliases = ALIASES.get(module_name.removeprefix(f"{PACKAGE}."), {})
    renamed = {old: namespace[new] for old, new in aliases.items() if ":" not in new}
    namespace.update(renamed)
    namespace.get("__all__", []).extend(renamed)
    if len(renamed) < len(aliases):
        namespace["__getattr__"] = partial(_import_alias, module_name, aliases)


def _import_alias(module_name: str, aliases: dict[str, str], name: str) -> Any:
    if name not in aliases:
        raise AttributeError(f"module {module_name!r} has no attribute {name!r}")
    module, _, current = aliases[name].partition(":")
    return attrgetter(current)(importlib.import_module(f"{PACKAGE}.{module}"))


def _import_moved(module: str, name: str) -> Any:
    if name.startswith("__"):  # the import system asks for `__path__`
        raise AttributeError(name)
    return getattr(importlib.import_module(f"{PACKAGE}.{module}"), name)


@cache
def _list_parent_packages() -> set[str]:
    packages = set()
    for name in (*ALIASES, *MOVED_MODULES):
        while "." in name:
            name = name.rpartition(".")[0]
            packages.add(name)
    return packages


class LegacyModuleFinder:
    """An import hook that adds legacy names to current modules, and recreates modules that were moved or removed."""

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> ModuleSpec | None:
        """Return an import spec for a module that needs legacy names, or None to leave it to the other finders."""
        package, _, relative_name = name.partition(".")
        if package != PACKAGE:
            return None
        has_legacy_names = any(
            relative_name in table for table in (ALIASES, MOVED_MODULES, ADAPTERS, SINGLE_FILE_FAMILIES)
        )
        is_package = relative_name in _list_parent_packages()
        if not has_legacy_names and not is_package:
            check_not_from_reference(name)
            return None
        # If the module still exists, let the regular finders locate it, and wrap its loader.
        for finder in sys.meta_path:
            if isinstance(finder, LegacyModuleFinder) or not hasattr(finder, "find_spec"):
                continue
            if (spec := finder.find_spec(name, path, target)) is not None:
                if has_legacy_names and spec.loader is not None:
                    spec.loader = _AdaptingLoader(spec.loader)  # type: ignore[assignment]
                return spec
        # The module no longer exists, so create an empty module to hold its legacy names.
        return ModuleSpec(name, _AdaptingLoader(None), is_package=is_package)  # type: ignore[arg-type]  # importlib.abc imports slowly


class _AdaptingLoader:
    """Wraps a module's loader to add legacy names after the import. `loader` is None if the module was removed."""

    def __init__(self, loader: Any) -> None:
        self._loader = loader

    def __getattr__(self, name: str) -> Any:  # `get_source`, `get_resource_reader` and so on
        return getattr(vars(self).get("_loader"), name)

    def create_module(self, spec: ModuleSpec) -> ModuleType | None:
        return None if self._loader is None else self._loader.create_module(spec)

    def exec_module(self, module: ModuleType) -> None:
        """Run the module if it still exists, and add the names that it had in older releases."""
        relative_name = module.__name__.removeprefix(f"{PACKAGE}.")
        if relative_name in MOVED_MODULES:
            vars(module)["__getattr__"] = partial(_import_moved, MOVED_MODULES[relative_name])
        elif self._loader is None:  # the module no longer exists, and only holds aliases
            vars(module)["__all__"] = list(ALIASES.get(relative_name, ()))
        else:
            self._loader.exec_module(module)
        if relative_name in SINGLE_FILE_FAMILIES:
            # Without a `__path__`, importing a submodule would fail before `find_spec` can explain the error.
            vars(module).setdefault("__path__", [])
        if relative_name in ADAPTERS:
            adapter_module, _, function = ADAPTERS[relative_name].partition(":")
            adapt = getattr(importlib.import_module(f"{PACKAGE}._compat.{adapter_module}"), function)
            adapt(module)
        add_legacy_names(module.__name__)
