"""Reads `configs/FEATURE.yml` for a `key=value` command that runs in a clone of v-iashin/video_features."""

import logging
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ..errors import SettingsError
from ..messages import Hint, Message, Setting, either, join_messages
from ..models import registry
from ..models.lookup import address_settings, select
from ..runner.request import merge_settings
from ..settings import FeatureSettings
from ..settings.conflicts import list_alternatives
from ..settings.parsing import coerce, drop_empty_values, get_setting_names
from ..settings.recipes import find_recipe, list_recipes
from ..settings.reference_config import (
    IGNORE_CLONE_HINT,
    MODEL_KEYS,
    accept_own_setting,
    drop_stock_values,
    find_clone_config,
    get_reference_defaults,
    limit_i3d_step,
)
from .runs.config import FEATURE_TYPE_KEY, PATH_KEYS, VIDEO_LIST_KEY, read_config_values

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
    selections = {feature: select(feature)}
    overrides = address_settings(selections, given)
    if given.get("recipe") is not None:
        overrides = address_settings(selections, find_recipe(given["recipe"]).settings_for([feature])) | overrides
    overrides = {key.removeprefix(f"{feature}."): value for key, value in overrides.items()}
    values["colours"] = values.pop("colors", values.get("colours"))
    variables = values | overrides
    if variables.get("streams") in ("rgb", ["rgb"]):  # without flow, another flow model would only conflict
        values.pop("flow_type", None)
    if "${" in str(values.get("tmp_path")):  # nothing is written there, so it need not resolve
        del values["tmp_path"]
    chosen = _drop_overridden(drop_stock_values(feature, values), overrides)
    settings_class = registry.family(feature).Settings
    used = {}
    for key, value in drop_empty_values(chosen).items():
        if key in get_reference_defaults(feature) or key == "device_ids":
            used[key] = _interpolate(key, value, variables, file)
        elif key not in get_setting_names(settings_class):
            log.warning("%s: %s is ignored, because it is no setting of %s", file, key, feature)
        elif accept_own_setting(settings_class, key, value, file):
            used[key] = value
    if feature == "i3d" and used.keys() & {"stack_size", "step_size"}:
        window = get_reference_defaults(feature) | used
        window["stack_size"] = overrides.get("stack_size") or window["stack_size"]
        size = coerce(f"stack_size (with {file})", window["stack_size"], int)
        step = coerce(f"{file}: step_size", window["step_size"], int)
        if limit_i3d_step(step, size) < step:
            used |= _drop_overridden({"step_size": limit_i3d_step(step, size)}, overrides)
    changes = join_messages(" ", [Setting(key, value) for key, value in used.items()])
    log.info(Message("{} sets {}", file, changes, hints=[IGNORE_CLONE_HINT]) if used else f"{file} changes no setting")
    return used


def warn_if_i3d_step_is_too_long(file: str, settings: FeatureSettings) -> None:
    """Warn if `config=FILE` in a clone skips frames between I3D's clips, where the reference would reduce the step."""
    shared = settings.shared
    size, step = shared.stack_size, shared.step_size
    if find_clone_config("i3d") is None or size is None or step is None or limit_i3d_step(step, size) == step:
        return
    hint = either(
        Hint("give {step_size} for the clips of v-iashin/video_features", step_size=limit_i3d_step(step, size)),
        Hint("{step_size} to keep the gaps", step_size=step),
    )
    log.warning(Message("{}: its stride skips {} of every {} frames", file, step - size, step, hints=[hint]))


def _drop_overridden(values: Mapping[str, Any], overrides: Mapping[str, Any]) -> dict[str, Any]:
    """Drop the values that the command line or its recipe sets too, or cannot be combined with."""
    dropped = {FEATURE_TYPE_KEY, *overrides}
    if overrides.get("recipe") in list_recipes():  # a benchmark also relies on the defaults
        dropped.update(MODEL_KEYS - {"batch_size"})
    for key in (key for key, value in overrides.items() if value is not None):
        dropped.update(list_alternatives(key))
        for group in (("device", "devices"), (*PATH_KEYS, VIDEO_LIST_KEY)):
            if key in group:
                dropped.update(group)
    if VIDEO_LIST_KEY in values.keys() - dropped:  # the reference then ignores `video_paths`
        dropped.update(PATH_KEYS)
    return {key: value for key, value in merge_settings(values, overrides, ()).items() if key not in dropped}


def _interpolate(key: str, value: Any, variables: Mapping[str, Any], file: Path) -> Any:
    """Replace OmegaConf's `${name}` with the value of that key. Raises SettingsError for its other forms."""
    if isinstance(value, str) and "${" in value:
        value = re.sub(r"\$\{(\w+)\}", lambda match: str(variables.get(match[1], match[0])), value)
    if "${" in str(value):
        raise SettingsError(f"{file}: cannot resolve {value}", hints=[f"add {key}=VALUE to the command"])
    return value
