"""Adds the features that others are segmented by: `shots` for segments=shots, and `speech` for segments=sentences."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import fields, replace
from pathlib import Path
from typing import Any

from ..errors import OutputError
from ..outputs.provenance import Provenance
from ..outputs.readers.discovery import iter_outputs
from ..results.vectors import SEGMENTING_FEATURES, SENTENCES, SHOTS, SPEECH
from ..settings import FeatureSettings
from ..settings.feature_settings import get_segmentation_settings
from ..settings.visual_settings import RENDERING_SETTINGS, VisualSettings
from ..storage.locations import Location, display_location, join_location
from . import registry

log = logging.getLogger(__name__)

# An added feature takes these settings from the feature that needs it.
INHERITED_SETTINGS = {SHOTS: ("fast", "runtime", "video_stream", "decoder"), SPEECH: ("runtime", "audio_stream")}


def add_segmenting_features(
    features: Mapping[str, FeatureSettings],
    root: Location | None = None,
    feature_by_name: Mapping[str, str] | None = None,
) -> dict[str, FeatureSettings]:
    """Prepend `shots` or `speech` if another feature takes its segments from them.

    Args:
        root: The output folder. Shots and transcripts that are already saved there keep their settings.
        feature_by_name: The feature of each key of `features` that is a model.
    """
    features, added = dict(features), {}
    present = {name: (feature_by_name or {}).get(name, name) for name in features}
    for key, feature in present.items():
        if feature == SPEECH and get_segmentation_settings(features[key])[0] == SENTENCES:  # meant for the others
            features[key] = replace(features[key], segments=None)
    for settings in features.values():
        name = SEGMENTING_FEATURES.get(get_segmentation_settings(settings)[0] or "")
        if name is not None and name not in present.values() and name not in added:
            added[name] = _derive_settings(name, settings, root)
    return added | features


def _derive_settings(feature: str, user: FeatureSettings, root: Location | None) -> FeatureSettings:
    """Return the settings of an added feature, given those of the feature that uses its segments."""
    settings_class: type[FeatureSettings] = registry.family(feature).Settings
    inherited = {name: getattr(user, name) for name in INHERITED_SETTINGS[feature] if hasattr(user, name)}
    provenance = _find_saved_provenance(feature, root)
    saved = {} if provenance is None else _restore_settings(provenance, settings_class)
    if feature == SHOTS and saved:
        saved.setdefault("decoder", "cpu")  # the default is not recorded
    if feature == SHOTS and isinstance(user, VisualSettings):
        rendering = {name: getattr(user, name) for name in sorted(set(RENDERING_SETTINGS) - user.shadowed_settings)}
        if not saved:  # new shots are detected in the same frames
            inherited |= rendering
        elif root and (others := [name for name in rendering if rendering[name] and name not in saved]):
            text = "shots keep their saved settings, without %s; to apply it to them too, delete %s"
            log.warning(text, " and ".join(others), display_location(join_location(root, SHOTS)))
    for stream in inherited.keys() & {"video_stream", "audio_stream"}:  # another stream has other cuts or words
        saved.pop(stream, None)
    return settings_class(**inherited | saved)


def _find_saved_provenance(feature: str, root: Location | None) -> Provenance | None:
    with suppress(OutputError):
        for output in iter_outputs(join_location(root, feature)) if root is not None else ():
            if output.feature == feature:
                return output.metadata.provenance
    return None


def _restore_settings(provenance: Provenance, settings_class: type[FeatureSettings]) -> dict[str, Any]:
    names = {field.name for field in fields(settings_class)} - {"segments"}  # a table is recorded as its hash
    settings = {name: value for name, value in provenance.requested_settings.items() if name in names}
    if provenance.fast is not None:
        settings["fast"] = True
    for weights in provenance.weights.values():
        if provenance.model_name and (folder := Path(weights.file).parent).name == provenance.model_name:
            settings["model_name"] = str(folder)  # a checkpoint folder is recorded without its path
    return settings
