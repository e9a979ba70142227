"""Saves the videos and settings of a run in its output folder, for `status` and `--config`."""

import logging
from dataclasses import replace
from pathlib import Path

from ..errors import WriteError
from ..extraction import ExtractorCore
from ..media.video_spec import Video
from ..models._library_folders import FOLDER_PREFIX
from ..models.custom.base import CustomFeature
from ..models.loading import with_absolute_paths
from ..outputs.run_log import RunMetadata
from ..settings import FeatureSettings
from ..settings.config_files import ConfigSnapshot
from ..settings.feature_settings import is_fast
from ..settings.parsing import get_model_name
from ..storage.atomic_write import short_hash
from .preparing.prepared_run import PreparedRun
from .request import Request

log = logging.getLogger(__name__)


def register_run(prepared: PreparedRun, *, replaces: bool = False) -> WriteError | None:
    """Record the run's videos and settings in the run log of the output folder.

    With `replaces`, the entry that this run registered earlier is removed.

    A WriteError is returned instead of raised, because a run that skips every video also works in a read-only folder.
    """
    if prepared.run_log is None:
        return None
    videos = prepared.inputs.list_with_members()
    context = prepared.context
    provenances = list(context.provenance.values())
    # The additional files of each model, such as predictions and previews.
    extras = {context.provenance[extractor.name].model_label: extractor.extras for extractor in context.extractors}
    metadata = RunMetadata(
        provenances,
        prepared.run,
        videos,
        folders=prepared.inputs.folders,
        names=list(prepared.request.features),
        extras=extras,
    )
    # The videos of a streamed list are not known yet, so identify the list by a hash of its path.
    if videos is None and prepared.request.list_file is not None:
        list_file = Video(prepared.request.list_file).recorded_key()[0]
        metadata = replace(metadata, list_digest=short_hash(list_file, 16))
    try:
        prepared.run_log.register_run(metadata, replaces=replaces)
    except WriteError as error:
        log.debug("The run is not logged: %s", error)
        return error
    return None


def save_settings(prepared: PreparedRun) -> None:
    """Save the run's settings next to its outputs, unless it only retries the failures of other runs."""
    if prepared.run_log is None or prepared.run.retry_failed:
        return
    settings_by_name, left_open, own_models = {}, {}, []
    for extractor in prepared.context.extractors:
        name, settings = _get_config_section(prepared.request, extractor)
        settings_by_name[name] = settings
        left_open[name] = _list_open_settings(prepared.request, extractor)
        if isinstance(prepared.request.get_feature(extractor.name), CustomFeature):
            own_models.append(name)
    config = ConfigSnapshot(prepared.run, settings_by_name, prepared.features, left_open, own_models)
    try:
        prepared.run_log.save_config(config)
    except WriteError as error:  # if nothing at all can be written, the outcomes report it
        log.warning("%s; the settings of this run are not saved", error)


def _list_open_settings(request: Request, extractor: ExtractorCore) -> list[str]:
    """Return the settings that `--fast` or the user's checkpoint may choose, or that would rule out TF32."""
    settings = extractor.settings
    names = extractor.fast_choices.setting_names if is_fast(settings) else []
    if extractor.convolves_in_tf32:
        names += ["precision", "tf32"]
    if settings.weights:
        given = request.origins.list_given(extractor.name)
        names += [name for name in settings.checkpoint_defaults if name not in given]
    return names


def _get_config_section(request: Request, extractor: ExtractorCore) -> tuple[str, FeatureSettings]:
    """Return an extractor's key and settings for a saved config file, with all paths made absolute."""
    key = request.get_stored_key(extractor.name)
    settings = extractor.settings
    model = getattr(request.features[extractor.name], "model_name", None)
    # For a model in a local folder, the extractor's settings have only the folder's name. Restore the full path.
    if model and Path(model.removeprefix(FOLDER_PREFIX)).expanduser().is_dir():
        settings = replace(settings, model_name=model)  # type: ignore[call-arg]
    settings = with_absolute_paths(request.get_feature(extractor.name), settings)
    # If the key is the model's path, it must become absolute too.
    if key != extractor.feature and model in (key, f"./{key}"):
        key = str(get_model_name(settings))
    return key, settings
