"""Reads `configs/FEATURE.yml` for a `key=value` command that runs in a clone of v-iashin/video_features."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from typing import Any

from ..errors import SettingsError
from ..messages import Message, Setting, join_messages
from ..models import registry
from ..models.lookup import address_settings, select
from ..runner.request import IGNORE_CLONE_HINT, RUN_SETTING_NAMES, merge_settings
from ..settings import RunSettings
from ..settings.conflicts import list_alternatives
from ..settings.parsing import drop_empty_values, get_setting_names
from ..settings.recipes import find_recipe
from ..settings.reference_config import accept_own_setting, drop_stock_values, find_clone_config, get_reference_defaults
from .runs.config import FEATURE_TYPE_KEY, IGNORED_KEYS, PATH_KEYS, VIDEO_LIST_KEY, read_config_values

log = logging.getLogger(__name__)


def read_clone_config(feature: str, given: Mapping[str, Any]) -> dict[str, Any]:
    """Return and report the values that the clone's config adds to the `given` arguments."""
    file = find_clone_config(feature)
    if file is None:
        return {}
    try:
        values = read_config_values(str(file), str(file))
    except SettingsError as error:
        raise SettingsError(error, hints=[IGNORE_CLONE_HINT]) from error
    values["colours"] = values.pop("colors", values.get("colours"))
    values = _drop_overridden(feature, drop_stock_values(feature, values), given)
    settings_class = registry.family(feature).Settings
    used = {}
    for key, value in drop_empty_values(values).items():
        if key in get_reference_defaults(feature):
            used[key] = value
        elif key not in RUN_SETTING_NAMES and key not in get_setting_names(settings_class):
            log.warning("%s: the unknown key %s is ignored", file, key)
        elif accept_own_setting(RunSettings if key in RUN_SETTING_NAMES else settings_class, key, value, file):
            used[key] = value
    for key, value in used.items():
        if "${" in str(value):
            raise SettingsError(f"{file}: {key} uses OmegaConf's interpolation", hints=[f"add {key}=VALUE"])
    changes = join_messages(" ", [Setting(key, value) for key, value in used.items()])
    log.info(Message("{} sets {}", file, changes, hints=[IGNORE_CLONE_HINT]) if used else f"{file} changes no setting")
    return used


def _drop_overridden(feature: str, values: Mapping[str, Any], given: Mapping[str, Any]) -> dict[str, Any]:
    """Drop the values that the command line or its recipe sets too, or cannot be combined with."""
    if given.get("recipe") is not None:
        given = {**find_recipe(given["recipe"]).settings_for([feature]), **given}
    addressed = address_settings({feature: select(feature)}, given)
    given = {key.removeprefix(f"{feature}."): value for key, value in addressed.items()}
    dropped = {FEATURE_TYPE_KEY, *IGNORED_KEYS, *given}
    for key in (key for key, value in given.items() if value is not None):
        dropped.update(list_alternatives(key))
        for group in (("device", "devices"), (*PATH_KEYS, VIDEO_LIST_KEY)):
            if key in group:
                dropped.update(group)
    if VIDEO_LIST_KEY in values.keys() - dropped:  # the reference then ignores `video_paths`
        dropped.update(PATH_KEYS)
    return {key: value for key, value in merge_settings(values, given, ()).items() if key not in dropped}
