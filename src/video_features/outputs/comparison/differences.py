"""`diff`: the differences between the settings, weights and code of two outputs.

Only this module knows how `fast`, `counts_as`, former defaults and digest schemes affect a comparison.
"""

import json
from collections.abc import Container, Mapping
from typing import Any, NamedTuple

from ...model_info.trained_inputs import AUTO_STEP
from ...results.vectors import SHOTS, SPEECH
from ...settings.shared import Effect, get_effect
from ..code_versions import agree_across_schemes, list_equivalent_settings, signatures_agree
from ..metadata_format import get_former_defaults
from ..provenance import OutputMetadata, Provenance, WeightsMetadata
from ..readers.videos.relation import is_same_video
from ..stored_texts import ContentKind, WeightsName, get_content_kind

# The names of the differences that are no settings.
FEATURE, FAST, SERVED_MODEL = "feature", "fast", "served model"
RESULTS, TIME_STEPS = "results on test inputs", "time steps"
LOADED_TENSORS = str(WeightsName("load_model"))

# With these effects, a user's model is expected to give other results for its test inputs.
_CHANGING_RESULTS = (Effect.ROUNDING, Effect.VALUES, Effect.SPACE, Effect.CODE)
_CHANGING_TIME_STEPS = (Effect.STEPS, Effect.SAMPLING)


class Difference(NamedTuple):
    """One setting, checkpoint or property in which two outputs differ, with its value in each.

    Attributes:
        name: A segmenter's setting has a prefix, as in `shots.threshold`.
        is_correction: Whether the setting is a decoding correction, of the model or of its segmenter.
    """

    name: str
    first: Any
    other: Any
    effect: Effect
    is_correction: bool = False

    @property
    def depends_on_video(self) -> bool:
        """Whether the difference leaves the features of some videos as they are."""
        is_auto_step = self.name == "frame_step" and AUTO_STEP in (self.first, self.other)
        return self.is_correction or is_auto_step or self.name == "tail"


def diff(first: Provenance, other: Provenance, own_names: Container[str] = ()) -> list[Difference]:
    """Return the differences between two outputs, or between a saved output (`first`) and a run.

    Args:
        own_names: The names of shared settings that a user's model uses for settings of its own.
    """
    if first.feature != other.feature:
        return [Difference(FEATURE, first.feature, other.feature, Effect.SPACE)]
    differences = _diff_values(first, other, own_names)
    if first.served_model and other.served_model and first.served_model != other.served_model:
        differences.append(Difference(SERVED_MODEL, first.served_model, other.served_model, Effect.SPACE))
    differences += diff_loaded_tensors(first.loaded_tensors, other.loaded_tensors)
    if first.fast and other.fast is None:  # exact values also serve a run with `fast`
        differences.append(Difference(FAST, True, False, Effect.FAST))
    differences += _diff_behavior(first, other, {difference.effect for difference in differences})
    return [difference for difference in differences if difference.effect is not Effect.NONE]


def diff_weights(first: Mapping[str, WeightsMetadata], other: Mapping[str, WeightsMetadata]) -> list[Difference]:
    """Compare the checkpoints that two values of `Provenance.weights` both have."""
    return [
        Difference(str(WeightsName(key)), first[key].compared_sha256, other[key].compared_sha256, Effect.SPACE)
        for key in first.keys() & other.keys()
        if first[key].compared_sha256 != other[key].compared_sha256
    ]


def diff_loaded_tensors(first: Mapping[str, str], other: Mapping[str, str]) -> list[Difference]:
    """Compare two values of `Provenance.loaded_tensors`. Digests of other dtypes say nothing about each other."""
    return [
        Difference(LOADED_TENSORS, first[dtypes], other[dtypes], Effect.SPACE)
        for dtypes in first.keys() & other.keys()
        if first[dtypes] != other[dtypes]
    ]


def _diff_values(first: Provenance, other: Provenance, own_names: Container[str]) -> list[Difference]:
    one, two = _get_actual_values(first), _get_actual_values(other)
    if one == two:
        return []
    same = list_equivalent_settings(first, other)
    linked_one, linked_two = one | first.counts_as, two | other.counts_as
    defaults_one, defaults_two = _get_omitted_defaults(first), _get_omitted_defaults(other)
    differences = []
    for name in one | two:
        if one.get(name) == two.get(name) or name in same:
            continue
        values = one.get(name, defaults_one.get(name)), two.get(name, defaults_two.get(name))
        if name in own_names:
            differences.append(Difference(name, *values, Effect.VALUES))
            continue
        effect = _get_effect(name, first if name in one else other)
        if name == "segments" and all(map(_is_table, values)):  # each table has the segments of its own videos
            effect = Effect.SOURCE
        is_linked = linked_one.get(name) == linked_two.get(name)
        if is_linked or (name == "configuration" and agree_across_schemes(first, other)):
            effect = Effect.ASSUMED
        is_correction = get_effect(name.rpartition(".")[2]) is Effect.DECODING
        differences.append(Difference(name, *values, effect, is_correction))
    return differences


def _diff_behavior(first: Provenance, other: Provenance, effects: set[Effect]) -> list[Difference]:
    """Compare what a user's model does, unless the `effects` of other differences account for that."""
    if not effects.isdisjoint(_CHANGING_RESULTS):
        return []
    has_same_sampling = effects.isdisjoint(_CHANGING_TIME_STEPS)
    if has_same_sampling and first.code and other.code and first.code.time_steps != other.code.time_steps:
        return [Difference(TIME_STEPS, first.code.time_steps, other.code.time_steps, Effect.CODE)]
    if not signatures_agree(first, other):
        return [Difference(RESULTS, None, None, Effect.CODE)]
    return []


def _get_effect(name: str, provenance: Provenance) -> Effect:
    segmenter, _, setting = name.partition(".")
    if segmenter in (SHOTS, SPEECH) and setting:  # it moves the boundaries of the time steps
        effect = get_effect(setting)
        return effect if effect in (Effect.NONE, Effect.SOURCE, Effect.REGION) else Effect.STEPS
    if WeightsName.parse(name) is not None or name == "model_name":
        return Effect.SPACE
    if name == "configuration" and provenance.is_own_model:
        return Effect.CODE
    return get_effect(name, is_own_model=provenance.is_own_model)


def _is_table(segments: object) -> bool:
    return get_content_kind(segments) is ContentKind.TABLE


def _get_omitted_defaults(provenance: Provenance) -> dict[str, Any]:
    """Return the former defaults of a feature, and those of a plug-in, which may have a built-in feature's name."""
    of_plugin = get_former_defaults(provenance.feature, tuple(provenance.settings), is_own_model=True)
    return {**of_plugin, **provenance.former_defaults}


def _get_actual_values(provenance: Provenance) -> dict[str, Any]:
    """Return the settings without `fast`, and the hashes of the weights.

    Settings that are None or have their former default are omitted, so adding a setting changes no result.
    """
    defaults = _get_omitted_defaults(provenance)
    settings = provenance.requested_settings.items()
    values = {name: value for name, value in settings if value is not None and value != defaults.get(name)}
    return values | {str(WeightsName(key)): weights.compared_sha256 for key, weights in provenance.weights.items()}


def get_identifying_values(provenance: Provenance) -> dict[str, Any]:
    """Return the values by which another output's metadata names this model. To compare two outputs, use `diff`."""
    values = _get_actual_values(provenance) | provenance.counts_as
    return {name: value for name, value in values.items() if value is not None}


def get_kind(provenance: Provenance, allowed: Container[Effect] = ()) -> str:
    """Return a key for grouping: it is equal if the settings and weights differ only by the `allowed` effects.

    It looks at no video, so two keys may still stand for one kind of value. `Comparer` detects such cases.
    """
    kept = {}
    for name, value in get_identifying_values(provenance).items():
        effect = _get_effect(name, provenance)
        if name == "segments" and _is_table(value) and Effect.SOURCE in allowed:
            value = "table"
        if effect is not Effect.NONE and effect not in allowed:
            kept[name] = value
    return json.dumps([provenance.feature, kept], sort_keys=True, default=str)


def lacks_link(stored: Provenance, current: Provenance) -> bool:
    """Return whether a stored output still needs the run's `counts_as` in its metadata.

    Until the metadata is updated, the output appears to come from a different model than the run's new outputs.
    """
    if not current.counts_as:
        return False
    values = get_identifying_values(stored)
    return any(values.get(name) != value for name, value in current.counts_as.items())


def has_same_values(first: OutputMetadata, other: OutputMetadata) -> bool:
    """Return whether two outputs come from the same content and settings, even if the video has moved."""
    one, two = first.source, other.source
    if first.provenance != other.provenance and diff(first.provenance, other.provenance):
        return False
    if first.shapes != other.shapes or not one.has_segment(two.segment) or one.columns != two.columns:
        return False
    return is_same_video(one, two)
