"""Finds the options with which a run gives the values of saved outputs, and so resumes."""

from collections.abc import Collection, Sequence
from dataclasses import fields
from typing import Any, NamedTuple

from ...messages import Hint, Message, Setting, Way, join_messages
from ...model_info.trained_inputs import AUTO_STEP, FRAME_CHOOSING_SETTINGS, UNSET_PIXEL_SETTINGS, turns_off_auto_step
from ...outputs.comparison.differences import Difference
from ...outputs.comparison.explain import is_implied_by_as_stored, list_changed_settings
from ...outputs.provenance import Provenance
from ...outputs.stored_texts import ContentDigest
from ...settings import FeatureSettings
from ...settings.origins import Origin, SettingOrigins
from ...settings.player_defaults import AS_STORED_VALUES, DECODING_CORRECTIONS
from ...settings.shared import is_shared


class RequestedExtractor(NamedTuple):
    """One extractor as the command describes it.

    Attributes:
        settings: The values before the model has resolved them.
        prefix: "clip." in a run of several features, and otherwise "".
    """

    name: str
    settings: FeatureSettings
    prefix: str
    origins: SettingOrigins

    def name_as_given(self, setting: str) -> str:
        """Return `clip.fps` if the setting was given to this extractor alone. A plain `fps` would not override that."""
        is_from_user = self.origins.get(self.name, setting) >= Origin.CONFIG
        if self.origins.has_prefix(self.name, setting) and (self.prefix or is_from_user):
            return f"{self.name}.{setting}"
        return setting


class ResumeOptions(NamedTuple):
    """How to change a command for one extractor. The names in `to_set` lack the extractor's prefix."""

    requested: RequestedExtractor
    to_set: list[Setting]
    to_remove: list[Setting]


def find_resume_options(
    differences: Sequence[Difference], stored: Provenance, current: Provenance, requested: RequestedExtractor
) -> ResumeOptions | None:
    """Return what removes these differences of a run from saved outputs, or None if that is unknown, as for weights."""
    feature, new = stored.feature, current.requested_settings
    old = stored.requested_settings | {difference.name: difference.first for difference in differences}
    declared = {field.name: field for field in fields(requested.settings)}
    origins = requested.origins
    options = ResumeOptions(requested, [], [])
    for key in _list_keys_to_restore(differences, requested.settings):
        value = old.get(key)
        if key == "weights" or key not in declared or not _can_be_typed(value):
            return None
        field = declared[key]
        is_implied = is_shared(requested.settings, key) and is_implied_by_as_stored(old, key)
        if is_implied or (value is None and not field.metadata["is_recorded_by_default"]):
            value = field.default
        elif value is None and key == "frame_step" and field.default == AUTO_STEP:
            value = field.default if turns_off_auto_step(old) else 1
        elif value is None and field.default is not None:
            value = UNSET_PIXEL_SETTINGS.get(feature, {}).get(key)
        if isinstance(value, list):
            value = tuple(value)
        origin = origins.get(requested.name, key)
        is_given = origin is not Origin.DEFAULT and getattr(requested.settings, key) != field.default
        if is_implied and is_implied_by_as_stored(new, key):
            is_given = False  # or it has the same value in any case
        is_implied_by_recipe = origin is Origin.RECIPE and not origins.is_in_recipe(requested.name, key)
        if value != field.default or origin is Origin.CLONE or is_implied_by_recipe:
            options.to_set.append(Setting(key, _spell_value(value)))
        elif is_given and origins.is_in_recipe(requested.name, key):
            return None  # removing an option would leave the recipe's value
        elif is_given:
            options.to_remove.append(Setting(requested.name_as_given(key)))
    return options


def _list_keys_to_restore(differences: Sequence[Difference], settings: FeatureSettings) -> list[str]:
    """Return the changed settings, and the unchanged ones whose default depends on them."""
    # A segmenter's corrections are restored through its own extractor.
    keys = {one.name for one in list_changed_settings(differences) if "." not in one.name or not one.is_correction}
    if "as_stored" in keys:
        keys.update(name for name in AS_STORED_VALUES if is_shared(settings, name))
    if keys.intersection(FRAME_CHOOSING_SETTINGS) and getattr(type(settings), "frame_step", None) == AUTO_STEP:
        keys.add("frame_step")
    return sorted(keys, key=lambda key: (key in DECODING_CORRECTIONS, key))


def find_way_to_resume(all_options: Sequence[ResumeOptions], others: Collection[FeatureSettings] = ()) -> Way | None:
    """Return a way such as `set --fps 2 to resume`. `others` are the settings of extractors that need no change."""
    to_set: list[Setting] = []
    for options in all_options:
        for setting in options.to_set:
            unchanged = [one.requested.settings for one in all_options if setting not in one.to_set]
            suits_all = all(getattr(one, setting.name, setting.value) == setting.value for one in (*unchanged, *others))
            requested = options.requested
            name = requested.name_as_given(setting.name) if suits_all else requested.prefix + setting.name
            to_set.append(Setting(name, setting.value))
    to_remove = [setting for options in all_options for setting in options.to_remove]
    steps = [Message("set {}", setting) for setting in to_set] + [Message("remove {}", one) for one in to_remove]
    if not steps:
        return None
    hint = Hint("{} to resume", join_messages(" and ", dict.fromkeys(steps)))
    return Way(hint, tuple(dict.fromkeys(to_set)), tuple(dict.fromkeys(to_remove)))


def _spell_value(value: Any) -> Any:
    if isinstance(value, tuple):
        return ",".join(map(str, value))
    return "null" if value is None else value


def _can_be_typed(value: Any) -> bool:
    """Return whether a saved value is also an option's value, as opposed to the digest of a file or a table."""
    if isinstance(value, list):
        return bool(value) and all(_can_be_typed(item) and "," not in str(item) for item in value)
    if isinstance(value, str):
        return bool(value) and ContentDigest.parse(value) is None
    return value is None or isinstance(value, int | float)
