"""Builds extractors from settings and loads their weights.

Some values of the `segments` setting need another feature: segments=shots needs `shots`, and segments=sentences needs
`speech`. That feature, called the segmenter, is added automatically if the user has not requested it.
"""

import logging
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import fields, replace
from functools import cache
from pathlib import Path
from typing import Any

from .._utils.log_once import warn_if_unsupported
from .._utils.logs import log_and_ignore
from ..errors import OutputError, SettingsError
from ..extraction.extractor import ExtractorCore, has_local_weights
from ..extraction.filler_notice import FillerNotice, lacks_context
from ..extraction.layers.selected_streams import select_outputs
from ..extraction.normalization import apply_normalization
from ..extraction.probing.shape_inference import infer_shapes
from ..extraction.whole_video.video_extractor import VideoExtractor
from ..inputs.segment_tables import SegmentFile
from ..media.video_spec import Video
from ..messages import Hint, Message, Setting, join_messages, to_message
from ..model_info.feature_traits import get_traits
from ..outputs.provenance import Provenance
from ..outputs.readers.layouts.discovery import iter_outputs
from ..results.vectors import SEGMENTING_FEATURES, SENTENCES, SHOTS
from ..runtimes.base import building_models
from ..runtimes.devices import choose_device
from ..runtimes.memory_budget import set_memory_limit
from ..settings import FeatureSettings, RunSettings
from ..settings.column_map import ColumnMap
from ..settings.feature_settings import get_segmentation_settings
from ..settings.origins import Origin, SettingOrigins
from ..settings.parsing import drop_empty_values, get_model_name, get_setting_names, parse_settings
from ..settings.recipes import find_recipe, list_recipes
from ..settings.sampling_choices import SamplingChoices
from ..settings.shared import (
    Group,
    get_shared,
    is_shared,
    list_settings,
)
from ..settings.validation import check_declarations
from ..settings.vision_language_settings import count_requests
from ..settings.visual_settings import VisualSettings
from ..storage.paths.locations import Location, absolute_path, display_location, is_remote, join_location
from ..weights import LocalWeights
from ..weights.resolve import UnreachableError
from . import registry
from ._library_folders import find_library_folder
from .custom.base import CustomFeature, FeatureRef
from .custom.identity import tie_to_code, tie_to_results, track_model
from .custom.run_state import noting_writes
from .lookup import suggesting_feature

log = logging.getLogger(__name__)


def build_extractors(
    features: Mapping[str, FeatureSettings],
    *,
    origins: SettingOrigins,
    predict: bool,
    source_fps: float | None = None,
    column_map: ColumnMap | None = None,
    feature_by_name: Mapping[str, FeatureRef] | None = None,
    device: str | None = None,
    is_dry_run: bool = False,
) -> list[ExtractorCore]:
    """Build one extractor for each entry of `features`, without loading weights.

    A key of `features` may name a model, such as "siglip". `feature_by_name` then maps that key to the feature that
    runs the model, such as "hf_image". Raises SettingsError if a table of segments cannot be read.
    """
    requested = add_segmenting_features(features, None, feature_by_name)

    built = {}
    for name, settings in requested.items():
        check_declarations(type(settings))
        feature = (feature_by_name or {}).get(name, name)
        with suggesting_feature(feature, get_model_name(settings)), building_models(fixes_cores=False):
            extractor = registry.family(feature).build(settings, predict=predict, given=origins.list_given(name))
            built[name] = _resolve_outputs(extractor, feature, device, is_dry_run=is_dry_run)

    read_table = cache(lambda file: SegmentFile(file, source_fps, column_map))

    @cache  # so that all extractors share one `shots` or `speech` extractor
    def connect_segments(name: str) -> ExtractorCore:
        """Return the named extractor with the source of its segments attached: a table, or another extractor."""
        extractor = built[name].changed(name=name, requested_settings=requested[name])
        segments = _get_segments_setting(extractor.settings)
        if segments is None:
            return extractor
        if segments not in SEGMENTING_FEATURES:
            return extractor.changed(table=read_table(segments))
        segmenter = next(other for other in built if built[other].feature == SEGMENTING_FEATURES[segments])
        return extractor.changed(segmenter=connect_segments(segmenter))

    return [connect_segments(name) for name in features]


def build_run_extractors(
    features: Mapping[str, FeatureSettings],
    run: RunSettings,
    feature_by_name: Mapping[str, FeatureRef],
    origins: SettingOrigins,
    *,
    device: str | None = None,
    is_dry_run: bool = False,
) -> list[ExtractorCore]:
    """Build the extractors of a run, in its main process or in a worker. `device` defaults to its first device."""
    extractors = build_extractors(
        features,
        predict=run.show_pred,
        source_fps=run.source_fps,
        column_map=run.column_map,
        feature_by_name=feature_by_name,
        origins=origins,
        device=device or run.device_names[0],
        is_dry_run=is_dry_run,
    )
    watch_for_filler(extractors, run.recipe)
    for extractor in extractors:
        if count_requests(extractor.settings):
            from ._vlm import limit_silence  # other features need none of its imports

            limit_silence(extractor, run.stall_limit_seconds)
    return extractors


def share_run_folder(extractors: Sequence[ExtractorCore], folder: Path | None) -> None:
    """Let the extractors that use a server compare its model with the other workers, in `WorkerConfig.run_folder`."""
    if folder is not None:
        from ._vlm.served_stream import share_folder  # other features need none of its imports

        share_folder(extractors, folder)


def expect_served_models(extractors: Sequence[ExtractorCore], names: Mapping[str, str]) -> None:
    """Make extractors that use a server stop if its replies name another model. `names` is keyed by extractor name."""
    if names:
        from ._vlm.served_stream import get_client  # other features need none of its imports

        for extractor in extractors:
            client = get_client(extractor)
            if client is not None and extractor.name in names:
                client.model.expect(names[extractor.name])


def watch_for_filler(extractors: Sequence[ExtractorCore], recipe: str | None) -> None:
    """Make the extractors of one run warn if the user's settings fill their inputs with repeated frames or silence."""
    presets = find_recipe(recipe).settings if recipe is not None and recipe in list_recipes() else {}
    for extractor in extractors:
        if not extractor.streams:
            continue
        choices = SamplingChoices.from_settings(extractor.settings)
        if choices.always_spreads:  # no frame is repeated
            continue
        requested = extractor.requested_settings or extractor.settings
        recipe_fps = presets.get(f"{extractor.feature}.extraction_fps", presets.get("extraction_fps"))
        fps = requested.shared.extraction_fps
        is_default = fps == getattr(type(requested), "extraction_fps", None)
        recipe_step = presets.get(f"{extractor.feature}.frame_step", presets.get("frame_step"))
        preset_step = int(recipe_step) if recipe_step else getattr(type(requested), "frame_step", None)
        others = [other for other in extractors if not lacks_context(other.settings, other.streams)]
        # Without a prefix, `continuous` would also go to CLAP, or to a user's model with its own setting of that name.
        is_contested = any("continuous" in get_setting_names(type(other.settings)) for other in others)
        continuous = Setting(f"{extractor.name}.continuous" if is_contested else "continuous", True)
        extractor.filler_notice = FillerNotice(
            name=extractor.name,
            prefix=f"{extractor.name}." if len(extractors) > 1 else "",
            choices=choices,
            stack_size=extractor.settings.shared.stack_size,
            has_chosen_fps=not is_default and (recipe_fps is None or fps != float(recipe_fps)),
            has_chosen_frame_step=requested.shared.frame_step not in (None, preset_step),
            audio=extractor.audio,
            audio_rate=extractor.audio_rate,
            continuous=continuous if lacks_context(extractor.settings, extractor.streams) else None,
        )


def enable_cpu_batches(extractors: Iterable[ExtractorCore]) -> None:
    """Batch the models whose single inputs are too small to pay for reading the weights from memory.

    Only for a run: batches would delay a live source.
    """
    for extractor in extractors:
        for stream in extractor.all_streams():
            extractor.get_host(stream).cpu_batch_size = extractor.facts.cpu_batch_size


def _resolve_outputs(
    extractor: ExtractorCore, feature: FeatureRef, device: str | None, *, is_dry_run: bool
) -> ExtractorCore:
    """Apply the settings that select layers and normalize, and find the output shapes that the family does not declare.

    For a user's own model (a `CustomFeature`), also attach the hashes that identify the model in saved outputs.
    """
    if isinstance(extractor, VideoExtractor):  # a `VideoModel` computes its own outputs
        if isinstance(feature, CustomFeature):
            return track_model(extractor, feature)
        return extractor

    def probe_outputs(extractor: ExtractorCore) -> ExtractorCore:
        return infer_shapes(select_outputs(extractor, device), device, is_dry_run=is_dry_run)

    if not isinstance(feature, CustomFeature):
        return apply_normalization(probe_outputs(extractor))
    # Probing runs the user's code, which may modify its own lists and dicts. The hashes must ignore these changes.
    with noting_writes(feature.identity.containers):
        extractor = probe_outputs(tie_to_code(extractor, feature))
    tie_to_results(extractor, feature)  # stores the model's results on test inputs in the streams
    return track_model(apply_normalization(extractor), feature)


def build_extractor(feature: FeatureRef, settings: Mapping[str, Any], *, predict: bool = False) -> ExtractorCore:
    """Build one extractor from untyped feature settings, without loading weights."""
    name = str(feature)
    parsed = parse_settings(registry.family(feature).Settings, drop_empty_values(settings), owner=name)
    origins = SettingOrigins(dict.fromkeys(settings, Origin.USER))
    return build_extractors({name: parsed}, origins=origins, predict=predict, feature_by_name={name: feature})[0]


def with_absolute_paths(feature: FeatureRef, settings: FeatureSettings) -> FeatureSettings:
    """Return settings that name the same checkpoints and segment table from any working directory."""
    changes: dict[str, Any] = {}
    for setting in fields(settings):
        value = getattr(settings, setting.name)
        if isinstance(value, Path):
            changes[setting.name] = _resolve_existing(value)
        elif setting.metadata.get("parts") and value:  # one checkpoint per model, as in weights.rgb
            changes[setting.name] = {part: _resolve_existing(Path(path)) for part, path in value.items()}
    table = _get_segments_setting(settings)
    if table and table not in SEGMENTING_FEATURES and not is_remote(table):
        changes["segments"] = str(_resolve_existing(Path(table)))
    model = (
        "" if count_requests(settings) else getattr(settings, "model_name", None)
    )  # a server's name is no local path
    # `model_name` may be a checkpoint folder. If the family lists a model of that name, the listed model is meant.
    if model and isinstance(feature, str) and get_traits(feature).library_config:
        folder = find_library_folder(feature, model, registry.family(feature).list_models)
        changes["model_name"] = model if folder is None else str(folder.path)
    elif model and Path(model).expanduser().is_dir() and model not in registry.family(feature).list_models():
        changes["model_name"] = str(absolute_path(Path(model).expanduser()))
    return replace(settings, **changes)


def obtain_weights(
    extractors: Sequence[ExtractorCore], run: RunSettings, verified: dict[tuple[str, str], LocalWeights]
) -> None:
    """Download and verify the checkpoints of the extractors, without loading any model.

    Args:
        verified: Checkpoints that need no second check, by extractor name and stream key. Updated in place.

    Raises:
        SettingsError: A clip does not fit into the memory limit. This is checked before any download.
        WeightsError: A checkpoint cannot be obtained.
    """
    set_memory_limit(run)
    pairs = [(extractor, stream) for extractor in extractors for stream in extractor.all_streams()]
    for _, stream in pairs:
        stream.check_memory_before_reading()
    # A stream's host is the object that holds its checkpoint and its loaded model.
    hosts = {(extractor.name, stream.key): extractor.get_host(stream) for extractor, stream in pairs}
    for key, host in hosts.items():
        try:
            if key not in verified:
                verified[key] = host.local_weights  # this downloads and verifies the file
        except UnreachableError as error:  # name all that is missing, so that one failed job is enough
            lacking = [one.get_host(stream) for one, stream in pairs if not has_local_weights(one)]
            commands = dict.fromkeys(other.fetch_command for other in lacking)
            hints = [f"the run also needs `{command}`" for command in commands if command != host.fetch_command]
            error.args = (to_message(error, hints=hints),)
            raise
        host.local_weights = verified[key]


def warn_without_classes(extractors: Iterable[ExtractorCore]) -> None:
    """Warn about each extractor for which `show_pred` has no effect."""
    for extractor in extractors:
        if not extractor.predicts and not get_traits(extractor.feature).is_measurement:
            can_preview = any(field.name == "preview" for field in fields(extractor.settings))
            hints = [Hint("{preview} writes a video of the flow", preview=True)] if can_preview else []
            log.warning(Message("{} has no classifier, so {show_pred} has no effect", extractor.name, hints=hints))


def get_label_files(extractors: Iterable[ExtractorCore]) -> list[SegmentFile]:
    """Return the extractors' label files: files such as subtitles, which list time ranges but no video names."""
    tables = (extractor.table for extractor in extractors)
    return [table for table in tables if isinstance(table, SegmentFile) and table.is_label_file]


def check_segment_tables(extractors: Iterable[ExtractorCore], videos: Sequence[Video]) -> None:
    """Raise SettingsError if the video name in a row of a segment table matches more than one of the videos."""
    for extractor in extractors:
        if isinstance(extractor.table, SegmentFile):
            extractor.table.check_unambiguous(videos)


def match_labels_by_stem(extractors: Iterable[ExtractorCore]) -> None:
    """Apply each label file only to the video with the same stem. Needed when a run has several videos."""
    for table in get_label_files(extractors):
        table.fits_any_video = False


def has_several_videos(videos: Iterable[Video]) -> bool:
    """Return False if all items refer to the same video file. Iteration stops as soon as a second file appears."""
    paths = (video.key()[0] for video in videos)
    first = next(paths, None)
    return first is None or any(path != first for path in paths)


def add_segmenting_features(
    features: Mapping[str, FeatureSettings],
    root: Location | None = None,
    feature_by_name: Mapping[str, FeatureRef] | None = None,
) -> dict[str, FeatureSettings]:
    """Prepend `shots` or `speech` if another feature takes its segments from them.

    Args:
        root: The output folder. If it already holds shots or transcripts, the added feature reuses their settings.
        feature_by_name: Maps each key of `features` that names a model to its feature, as "siglip" to "hf_image".
    """
    features = dict(features)
    added = {}
    feature_by_key = {segmenter: (feature_by_name or {}).get(segmenter, segmenter) for segmenter in features}
    for key, feature in feature_by_key.items():
        # segments=sentences applies to all features of a run, but `speech` cannot be split by its own sentences.
        if get_traits(feature).finds_words and _get_segments_setting(features[key]) == SENTENCES:
            features[key] = replace(features[key], segments=None)
    for settings in features.values():
        segmenter = SEGMENTING_FEATURES.get(_get_segments_setting(settings) or "")
        if segmenter is not None and segmenter not in feature_by_key.values() and segmenter not in added:
            added[segmenter] = _derive_settings(segmenter, settings, root)
    return added | features


def _resolve_existing(path: Path) -> Path:
    """Return the absolute path if it exists. Otherwise return it unchanged, so that errors show what was typed."""
    return absolute_path(path.expanduser()) if path.expanduser().exists() else path


def load_extractor(extractor: ExtractorCore, run: RunSettings | None = None) -> ExtractorCore:
    """Load an extractor's models on `run.device`, or else on the best device, and return it."""
    warn_if_unsupported("av")
    run = run or RunSettings()
    obtain_weights([extractor], run, {})
    if run.show_pred:
        warn_without_classes([extractor])
    if extractor.extras.preview:
        raise SettingsError(
            Message("load writes no files, so it cannot write a preview: use extract with preview and {output_path}")
        )
    needs_no_device = count_requests(extractor.settings) and extractor.segmenter is None
    device = choose_device(run.device or ("cpu" if needs_no_device else None))
    if extractor.segmenter is not None:
        extractor.segmenter.load_on(device)
    return extractor.load_on(device)


def list_segment_tables(features: Iterable[FeatureSettings]) -> set[str]:
    """Return the files that these settings name as `segments`."""
    names = map(_get_segments_setting, features)
    return {name for name in names if name is not None and name not in SEGMENTING_FEATURES}


def _get_segments_setting(settings: FeatureSettings) -> str | None:
    """Return "shots", "sentences", the path of a segment table, or None."""
    return get_segmentation_settings(settings)[0]


def _derive_settings(feature: str, consumer: FeatureSettings, root: Location | None) -> FeatureSettings:
    """Return the settings for an automatically added `shots` or `speech` feature.

    Settings that are saved with the feature's outputs in `root` take precedence. Other settings are inherited from
    `consumer`, the feature that needs the segments.
    """
    settings_class: type[FeatureSettings] = registry.family(feature).Settings
    names = ("fast", "runtime", "salvage", "video_stream", "audio_stream", "decoder")
    inherited = {
        name: get_shared(consumer, name)
        for name in names
        if is_shared(consumer, name) and is_shared(settings_class, name)
    }
    provenance = _find_saved_provenance(feature, root)
    saved_settings = {} if provenance is None else _restore_settings(provenance, settings_class)
    if provenance is not None and "decoder" in provenance.settings:
        # Even a default decoder takes precedence over the consumer's.
        saved_settings["decoder"] = provenance.requested_settings["decoder"]
    if get_traits(feature).finds_shots and isinstance(consumer, VisualSettings):
        rendering_names = sorted(list_settings(Group.RENDERING, Group.REGION))
        rendering = {name: get_shared(consumer, name) for name in rendering_names}
        if not saved_settings:  # no shots are saved yet, so detect them in the frames that the consumer sees
            inherited |= rendering
        elif root:
            _warn_if_shots_ignore(rendering, saved_settings, root)
    # Detect segments in the same video or audio stream that `consumer` reads, even if the saved outputs used another
    # stream.
    for stream_setting in inherited.keys() & {"video_stream", "audio_stream"}:
        saved_settings.pop(stream_setting, None)
    return settings_class(**(inherited | saved_settings))


def _warn_if_shots_ignore(rendering: Mapping[str, Any], recorded: Mapping[str, Any], root: Location) -> None:
    """Warn if the run has a setting that changes the frames, such as `box`, which the saved shots did not use."""
    ignored = [name for name, value in rendering.items() if value and name not in recorded]
    if ignored:
        without = join_messages(" and ", map(Setting, ignored))
        hint = f"to apply it to the shots too, delete {display_location(join_location(root, SHOTS))}"
        log.warning(Message("shots keep their saved settings, without {}", without, hints=[hint]))


def _find_saved_provenance(feature: str, root: Location | None) -> Provenance | None:
    """Return the provenance of the feature's first output in the folder `root`, if it has any."""
    if root is None:
        return None
    with log_and_ignore(OutputError, log, "No saved settings of %s", feature):
        for output in iter_outputs(join_location(root, feature)):
            if output.feature == feature:
                return output.metadata.provenance
    return None


def _restore_settings(provenance: Provenance, settings_class: type[FeatureSettings]) -> dict[str, Any]:
    """Return the settings with which an existing output was requested."""
    # `segments` cannot be restored, because outputs store the hash of a segment table and not its path.
    names = {field.name for field in fields(settings_class)} - {"segments"}
    settings = {name: value for name, value in provenance.restore_settings(settings_class).items() if name in names}
    if provenance.fast is not None:
        settings["fast"] = True
    for weights in provenance.weights.values():
        folder = Path(weights.file).parent
        if provenance.model_name and folder.name == provenance.model_name:
            # Outputs store only the name of a checkpoint folder. Recover its path from the path of the weights.
            settings["model_name"] = str(folder)
    return settings
