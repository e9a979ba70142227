"""`Request`: the validated description of a run, from a command line, a config file, a recipe or the Python API."""

import logging
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from os import PathLike
from typing import TYPE_CHECKING, Any

from .._utils.hints import ConfigKeys, is_command_running, render
from .._utils.option_names import find_spellings
from ..errors import SettingsError
from ..messages import Hint, Message, Setting, either
from ..model_info.feature_traits import get_traits
from ..models.custom.base import FeatureRef
from ..models.lookup import Selection, address_settings, format_config_command, resolve_settings, select
from ..models.registry import family, list_features, names
from ..outputs.formats import normalize_format
from ..results.vectors import SPEECH
from ..settings import FeatureSettings, RunSettings, unknown_name_message
from ..settings.column_map import ColumnMap
from ..settings.config_files import split_setting_name
from ..settings.conflicts import list_replaced
from ..settings.origins import Origin, SettingOrigins
from ..settings.parsing import (
    drop_empty_values,
    get_model_name,
    get_model_setting,
    get_setting_names,
    is_known_setting,
    parse_settings,
)
from ..settings.player_defaults import AUTO
from ..settings.recipes import Recipe, find_recipe
from ..settings.recipes.recipe import to_absolute_recipe
from ..settings.run_settings import RUN_SETTING_NAMES
from ..settings.sampling_choices import list_unused_settings
from ..settings.shared import get_group, is_shared
from ..settings.usual_names import unknown_setting_message
from ..settings.validation import is_switch, list_choices
from ..settings.vision_language_settings import VisionLanguageSettings, count_requests
from ..settings.visual_settings import has_clip_total

if TYPE_CHECKING:
    from ..extraction import ExtractorCore
    from ..inputs.videos import VideoInputs
    from .loaded_extractors import LoadedExtractor

log = logging.getLogger(__name__)

# These settings are assigned to features last, because a feature's other settings decide whether they apply to it.
DEPENDENT_SETTINGS = ("sampling", "token_grid")
RATE_SETTINGS = {"extraction_fps", "frame_step"}


@dataclass(frozen=True)
class Request:
    """Everything that determines a run, parsed and validated.

    Attributes:
        features: The settings of each extractor, by its name: the feature or the model, as the user wrote it.
        videos: The inputs, in any form that `extract` accepts.
        list_file: The file that `videos` was read from, if any. Of several files, the first.
        feature_by_name: Maps extractor names to features, such as {"siglip": "hf_image"}. A name that is itself a
            feature is omitted, unless the feature is a user's model (`CustomFeature`).
        origins: Who has set each setting.
        loaded: The extractors that the caller has passed in place of a name, by name.
        may_add_workers: Whether the run may start more workers on its GPUs, instead of only suggesting them.
        is_from_data_frame: Whether `videos` are the rows of a DataFrame, whose outputs are named as for a `list_file`.
        has_reference_inputs: Whether the syntax of v-iashin/video_features has turned the corrections off.
    """

    features: dict[str, FeatureSettings]
    run: RunSettings
    videos: VideoInputs = ()
    recipe: Recipe | None = None
    list_file: str | None = None
    feature_by_name: dict[str, FeatureRef] = field(default_factory=dict)
    origins: SettingOrigins = field(default_factory=SettingOrigins, compare=False)
    loaded: Mapping[str, LoadedExtractor] = field(default_factory=dict, compare=False)
    may_add_workers: bool = field(default=False, compare=False)
    is_from_data_frame: bool = False
    has_reference_inputs: bool = field(default=False, compare=False)

    @classmethod
    def from_settings(
        cls,
        features: str | Sequence[FeatureRef] | None,
        settings: Mapping[str, Any],
        videos: VideoInputs = (),
        loaded: Mapping[str, LoadedExtractor] | None = None,
        origins: Mapping[str, Origin] | None = None,
        *,
        has_reference_inputs: bool = False,
    ) -> Request:
        """Parse untyped settings, and distribute them to the run and the features.

        Args:
            features: One or more feature names or model names. By default, the recipe's features.
            settings: `setting: value` for the run or for all features; `name.setting: value` or
                `name: {setting: value}` for one feature. Values may be strings, as on a command line.
            loaded: Extractors from `load`, keyed by their names in `features`. They keep their own settings.
            origins: Where the values in `settings` come from, by the same keys. By default, from the user.

        Raises:
            SettingsError: A name is unknown, a value is invalid, or no feature is given.
        """
        settings = drop_empty_values(settings)
        recipe = None if settings.get("recipe") is None else find_recipe(settings["recipe"])
        if features is None:
            if recipe is None:
                raise SettingsError(f"no features: give their names, such as {names()[0]!r}, or a recipe")
            features = recipe.features
        loaded = loaded or {}
        selections = {
            str(name): Selection(loaded[str(name)].arguments.feature) if str(name) in loaded else select(name)
            for name in list_features(features)
        }
        recipe_settings = {}
        if recipe is not None:
            recipe_settings = _select_recipe_settings(recipe, settings["recipe"], selections, loaded)
        given = resolve_settings(selections, settings, recipe_settings)
        settings = given
        if recipe_settings:
            settings = resolve_settings(selections, _apply_recipe(recipe_settings, selections, given))
        _check_model_is_unambiguous(selections, settings)
        run, settings_by_name = _split_settings(selections, settings, loaded)
        if run.on_extraction is not None:
            run = replace(run, on_extraction=normalize_format(run.on_extraction))
        # Only the names that are not plain feature names: models such as "siglip", and the user's own models.
        feature_by_name = {name: feature for name, (feature, _) in selections.items() if name != feature}
        given_origins = dict.fromkeys(given, Origin.USER) | address_settings(selections, origins or {})
        by_key = {key: given_origins[key] if key in given else Origin.RECIPE for key in settings}
        all_origins = _collect_origins(by_key, recipe, selections, loaded)
        if not has_reference_inputs:
            for name in selections.keys() - loaded.keys():
                settings_by_name[name] = _fit_stride_to_clips(name, settings_by_name[name], all_origins)
        request = cls(
            settings_by_name,
            run,
            videos,
            recipe,
            feature_by_name=feature_by_name,
            origins=all_origins,
            loaded=loaded,
            has_reference_inputs=has_reference_inputs,
        )
        request._check_distinct_models()
        return request

    def get_feature(self, name: str) -> FeatureRef:
        return self.feature_by_name.get(name, name)

    def get_feature_name(self, name: str) -> str:
        return str(self.get_feature(name))

    def get_stored_key(self, name: str) -> str:
        """Return an extractor's key in a `Plan` or a saved config.

        The key is the extractor's feature. If several extractors share that feature, the key is the extractor's name.
        """
        features = [self.get_feature_name(other) for other in self.features]
        return name if features.count(self.get_feature_name(name)) > 1 else self.get_feature_name(name)

    def share_column_map(self, num_lists: int = 0) -> tuple[Request, ColumnMap | None]:
        """Return the request with the `column_map` for its segment tables, and the map for its lists of videos.

        Raises SettingsError if there is no table to apply the map to.
        """
        if self.run.column_map is None:
            return self, None
        from ..models.loading import list_segment_tables  # keeps --help fast

        tables = list_segment_tables(self.features.values())
        if not tables and not num_lists:
            video_list = Setting("file_with_video_paths") if is_command_running() else "`read_list`"
            hint = Hint("give it with {segments} or {}", video_list)
            raise SettingsError(Message("{column_map} needs a table"), hints=[hint])
        column_map = self.run.column_map.for_tables(len(tables) + num_lists)
        return replace(self, run=replace(self.run, column_map=column_map if tables else None)), column_map

    def with_segmenting_features(self) -> Request:
        """Add `shots` or `speech` if an extractor takes its segments from them."""
        from ..models.loading import add_segmenting_features  # keeps --help fast

        features = add_segmenting_features(self.features, self.run.output_path, self.feature_by_name)
        return replace(self, features=features)

    def without_unused_gpu(self) -> Request:
        """Choose the CPU if a server runs all models. Looking for a GPU would import PyTorch."""
        run = self.run
        if run.device is None and run.devices is None and all(map(count_requests, self.features.values())):
            return replace(self, run=replace(run, device="cpu"))
        return self

    @property
    def uses_columns(self) -> bool:
        """Whether any model may read extra columns of the table that lists the videos."""
        families = [family(self.get_feature(name)) for name in self.features]
        return any(cls.uses_columns for cls in families)

    def build_extractors(self, *, is_dry_run: bool = False) -> list[ExtractorCore]:
        """Build the extractors, which still need `load_on`. A temporary model may run to find its output shapes."""
        from ..extraction.extractor import collect_findings  # keeps --help fast
        from ..extraction.probing.probe import probe_options
        from ..models.loading import build_run_extractors

        run = self.run
        # `self.loaded` has the extractors that the user passed from `load`. Reuse their probe results and their models.
        known_findings = collect_findings([loaded.extractor for loaded in self.loaded.values()])
        with probe_options(known=known_findings, only_plans=is_dry_run or run.engine == "ray"):
            extractors = build_run_extractors(
                self.features, run, self.feature_by_name, self.origins, is_dry_run=is_dry_run
            )
        for extractor in extractors:
            if extractor.name in self.loaded:
                self.loaded[extractor.name].lend_models(extractor)
            else:
                given = self.origins.list_given(extractor.name)
                family(self.get_feature(extractor.name)).check_settings(self.features[extractor.name], given)
        return extractors

    def _check_distinct_models(self) -> None:
        """Raise SettingsError if two of the requested names resolve to the same feature and model."""
        first_names: dict[tuple[str, str | None], str] = {}
        for name, settings in self.features.items():
            model = get_model_name(settings)
            first = first_names.setdefault((self.get_feature_name(name), model), name)
            if first != name:
                raise SettingsError(
                    f"{first} and {name} are the same model, {model}",
                    hints=[
                        either(
                            "remove one of them",
                            Hint("for other settings, extract it in another run with another {output_path}"),
                        )
                    ],
                )

    def check_list_file(self) -> None:
        """Raise MediaError if the videos come from a list file and none of them exists."""
        from ..inputs.video_lists import check_any_exists  # keeps --help fast

        if self.list_file is not None and isinstance(self.videos, list):
            check_any_exists(self.videos, self.list_file)


def _fit_stride_to_clips(name: str, settings: FeatureSettings, origins: SettingOrigins) -> FeatureSettings:
    """Set `step_size` to `stack_size` if the user has changed only the clip length. A recipe keeps its stride."""
    shared = settings.shared
    if shared.stack_size is None or not is_shared(settings, "step_size"):
        return settings
    is_default_length = shared.stack_size == getattr(type(settings), "stack_size", None)
    if is_default_length or origins.get(name, "stack_size") <= Origin.RECIPE:
        return settings
    if shared.step_size is not None and origins.get(name, "step_size") is not Origin.DEFAULT:
        return settings
    # A stride without an effect must not change the metadata. I3D's flow takes one more frame than its clip.
    is_single_clip = shared.extraction_total is not None and shared.extraction_total <= shared.stack_size + 1
    if is_single_clip or shared.first_clip or "step_size" in list_unused_settings(settings):
        return settings
    return replace(settings, step_size=shared.stack_size)  # type: ignore[call-arg]


def _collect_origins(
    by_key: Mapping[str, Origin],
    recipe: Recipe | None,
    selections: Mapping[str, Selection],
    loaded: Mapping[str, LoadedExtractor],
) -> SettingOrigins:
    """Complete the origins of the merged settings with what the recipe implies, and with those of loaded extractors."""
    by_key = dict(by_key)
    for name, extractor in loaded.items():
        by_key |= {f"{name}.{setting}": origin for setting, origin in extractor.arguments.origins.by_key.items()}
    if recipe is None:
        return SettingOrigins(by_key)
    by_key.setdefault("interpolation", Origin.RECIPE)  # a recipe includes its resize filter, even the default one
    return SettingOrigins(by_key, recipe_keys=tuple(address_settings(selections, recipe.settings)))


def _select_recipe_settings(
    recipe: Recipe,
    source: str | PathLike[str],
    selections: Mapping[str, Selection],
    loaded: Mapping[str, LoadedExtractor],
) -> dict[str, Any]:
    """Return the recipe's settings that apply to this run. `source` is the recipe's name or path."""
    features = {}  # by the name that the recipe uses
    for name, selection in selections.items():
        key = name if name in recipe.features else str(selection.feature)
        features[key] = selection.feature
    by_name = {name: Selection(feature) for name, feature in features.items()}
    recipe_settings = address_settings(by_name, recipe.settings_for(list(features)))
    recipe_settings |= recipe.choose_fixed_grid({name: family(feature).Settings for name, feature in features.items()})
    # If `load` has already applied the recipe, applying it again would undo the keywords given to `load`.
    if all(name in loaded and loaded[name].arguments.recipe == to_absolute_recipe(source) for name in selections):
        recipe_settings = {name: value for name, value in recipe_settings.items() if name in RUN_SETTING_NAMES}
    valid_names = {name: get_setting_names(family(feature).Settings) for name, feature in features.items()}
    for key in recipe_settings:
        check_setting_name(key, valid_names, f"recipe {source}", see=format_config_command(selections))
    _check_no_private_setting(recipe, recipe_settings, features)
    return recipe_settings


def _apply_recipe(
    recipe_settings: Mapping[str, Any], selections: Mapping[str, Selection], settings: Mapping[str, Any]
) -> dict[str, Any]:
    """Return the recipe's settings, overridden by the given ones."""
    prefixes = [*names(), *selections]
    settings_classes = [family(selection.feature).Settings for selection in selections.values()]
    recipe_settings = _drop_replaced(recipe_settings, settings, prefixes, settings_classes)
    return merge_settings(recipe_settings, settings, prefixes)


def _check_no_private_setting(recipe: Recipe, settings: Mapping[str, Any], features: Mapping[str, FeatureRef]) -> None:
    """Recipes are shared, so they must not decide where a user's frames go. `features` maps its names to features."""
    for name, feature in features.items():
        for setting in fields(family(feature).Settings):
            is_set = any(settings.get(key) is not None for key in (setting.name, f"{name}.{setting.name}"))
            if is_set and setting.metadata.get("is_private"):
                hint = Hint("remove it from the recipe, and give {} yourself", Setting(setting.name))
                raise SettingsError(f"recipe {recipe.name}: a recipe cannot name a {setting.name}", hints=[hint])


def _drop_replaced(
    recipe: Mapping[str, Any], given: Mapping[str, Any], prefixes: Collection[str], classes: Sequence[type[Any]]
) -> dict[str, Any]:
    """Drop the recipe's settings that the user's settings replace. For example, `every` replaces `step_size`."""
    kept = dict(recipe)
    for given_name, value in given.items():
        given_owner, given_setting = split_setting_name(given_name, prefixes)
        # Only the common settings replace each other. A family's own setting of the same name replaces nothing.
        if value is None or not any(is_shared(cls, given_setting) for cls in classes):
            continue
        for name in recipe:
            owner, setting = split_setting_name(name, prefixes)
            # The owner is the feature prefix. A given setting without a prefix ("") applies to every feature.
            if setting in list_replaced(given_setting) and given_owner in ("", owner):
                kept.pop(name, None)
    return kept


def _check_model_is_unambiguous(selections: Mapping[str, Selection], settings: Mapping[str, Any]) -> None:
    """Raise SettingsError if it is unclear which model `--model` replaces, as in `siglip,dinov2 --model NAME`."""
    model = settings.get("model_name")
    with_model_setting = {
        name: selection
        for name, selection in selections.items()
        if get_model_setting(family(selection.feature).Settings)
    }
    # Several names may resolve to one feature, such as hf_image. `selection.model` is set if a name implies a model.
    has_shared_feature = len({selection.feature for selection in with_model_setting.values()}) < len(with_model_setting)
    if model is not None and has_shared_feature and all(selection.model for selection in with_model_setting.values()):
        raise SettingsError(
            Message("{model_name} is ambiguous, because {} each name a model", " and ".join(with_model_setting)),
            hints=[f"write {model} in place of one of them"],
        )


def merge_settings(base: Mapping[str, Any], given: Mapping[str, Any], prefixes: Collection[str]) -> dict[str, Any]:
    """Override the settings of a config file or recipe with the user's settings.

    A given `batch_size` also overrides `r21d.batch_size`, and `weights` overrides `weights.rgb`. `prefixes` lists the
    feature and extractor names that may precede a setting, such as `r21d`.
    """

    def overrides(given_name: str, base_name: str) -> bool:
        given_owner, given_setting = split_setting_name(given_name, prefixes)
        owner, setting = split_setting_name(base_name, prefixes)
        # The settings are the same, or one is a part of the other, as `weights.rgb` is of `weights`.
        overlaps = f"{setting}.".startswith(f"{given_setting}.") or f"{given_setting}.".startswith(f"{setting}.")
        return overlaps and given_owner in ("", owner)  # a setting without a prefix ("") applies to all features

    kept = {}
    for name, value in base.items():
        others = [other for other in given if overrides(other, name)]
        setting = split_setting_name(name, prefixes)[1]
        if not others:
            kept[name] = value
        elif "." in setting and others[0].endswith(setting):
            kept[name] = given[others[0]]  # a part keeps its place, as a question must among the saved columns
    return {**kept, **given}


def check_setting_name(
    name: str,
    known: Mapping[str, Sequence[str]],
    where: str,
    also: Iterable[str] = (),
    *,
    see: str = "",
    written_keys: Iterable[str] = (),
) -> None:
    """Raise SettingsError unless `name` is a run setting, a feature setting, or `feature.setting`.

    Args:
        known: The setting names of each extractor or feature.
        where: The name of the file, for the error message.
        also: Further valid names.
        see: A command that lists the settings.
        written_keys: The file's keys as the user spelled them.
    """
    owner, setting = split_setting_name(name, known)
    allowed = known.get(owner, ())
    # The name has no feature prefix, so it may be a setting of any feature or of the run.
    if not allowed:
        owner, setting = " and ".join(known), name
        allowed = [*(name for settings in known.values() for name in settings), *sorted(RUN_SETTING_NAMES), *also]
    if known and not is_known_setting(setting, allowed):
        message = unknown_setting_message(owner, setting, dict.fromkeys(allowed), {}, see=see)
        # Show the unknown key as the user wrote it.
        spellings = {name: written for name, written in find_spellings(written_keys).items() if name == setting}
        raise SettingsError(f"{where}: {render(message, ConfigKeys(spellings))}")


def _split_settings(
    selections: Mapping[str, Selection], settings: Mapping[str, Any], loaded: Mapping[str, LoadedExtractor]
) -> tuple[RunSettings, dict[str, FeatureSettings]]:
    """Distribute the settings to the run and the extractors, and return the parsed settings of both."""
    classes = {name: family(selection.feature).Settings for name, selection in selections.items()}
    run_values = {name: value for name, value in settings.items() if name in RUN_SETTING_NAMES}
    feature_settings = {name: value for name, value in settings.items() if name not in run_values}
    values_by_name, unprefixed = _separate_prefixed(feature_settings, classes)
    # DEPENDENT_SETTINGS come last, because a feature's other settings decide whether they apply to it.
    for name in sorted(unprefixed, key=lambda name: name in DEPENDENT_SETTINGS):
        owners = _find_owners(name, classes, values_by_name, unprefixed)
        if name == "prompt":
            _check_prompt_is_unambiguous(owners, classes)
        if "." not in name:  # a part, such as `weights.rgb`, is meant only for the features that have it
            _report_partial_use(name, unprefixed[name], owners, classes, values_by_name)
        for feature in owners or classes:  # an unknown name is reported when the first feature is parsed
            values_by_name[feature].setdefault(name, unprefixed[name])
    parsed_by_name = {}
    for name, cls in classes.items():
        if name in loaded:  # an extractor from `load` keeps its own settings
            unloaded = [other for other in classes if other not in loaded]
            loaded[name].check_settings(name, values_by_name[name], run_names=RUN_SETTING_NAMES, unloaded=unloaded)
            parsed_by_name[name] = loaded[name].settings
            continue
        help_command = format_config_command({name: selections[name]})
        parsed_by_name[name] = parse_settings(
            cls, values_by_name[name], owner=name, extra_names=RUN_SETTING_NAMES, see=help_command
        )
    return parse_settings(RunSettings, run_values, owner="the run"), parsed_by_name


def _separate_prefixed(
    settings: Mapping[str, Any], classes: Mapping[str, type[Any]]
) -> tuple[dict[str, dict[str, Any]], dict[str, Any]]:
    """Return the settings with a prefix, such as `clip.batch_size`, by extractor name, and the unprefixed settings."""
    by_owner: dict[str, dict[str, Any]] = {name: {} for name in classes}
    unprefixed = {}
    feature_setting_names = {field.name for cls in classes.values() for field in fields(cls)}
    for name, value in settings.items():
        owner, setting = split_setting_name(name, by_owner)
        prefix, dot, _ = name.partition(".")
        if owner:
            by_owner[owner][setting] = value
        elif dot and prefix not in feature_setting_names:  # `weights.rgb` has a dot, but names no extractor
            raise SettingsError(unknown_name_message("feature of this run", prefix, by_owner))
        else:
            unprefixed[name] = value
    return by_owner, unprefixed


def _report_partial_use(
    name: str,
    value: Any,
    owners: Sequence[str],
    classes: Mapping[str, type[Any]],
    values: Mapping[str, Mapping[str, Any]],
) -> None:
    """Tell the user if a setting without a feature prefix is applied to only some features, its `owners`.

    The message is a warning if another feature supports the setting but gets no value for it.

    `classes` has each feature's settings class, and `values` has the settings assigned to each feature so far.
    """
    left_out = [feature for feature in _list_features_with(name, classes) if feature not in owners]
    unset = [feature for feature in left_out if name not in values[feature]]
    is_true = value is True or (isinstance(value, str) and value.lower() == "true")
    if not is_true:  # such a value cannot turn on a flag that has the name of a model's own setting
        unset = [feature for feature in unset if getattr(classes[feature], name, None) is not False]
    for feature in unset.copy():  # nor can a model's own value be given to a shared setting with other choices
        choices = list_choices(classes[feature], name)
        is_choice = isinstance(value, str) and value in choices
        if choices and not is_choice and not any(is_shared(classes[owner], name) for owner in owners):
            unset.remove(feature)
    # Frame rate settings need no warning: they skip a feature only if the user gave that feature its own rate.
    if unset and name not in RATE_SETTINGS:
        hint = Hint("for {} too, give {}", unset[0], Setting(f"{unset[0]}.{name}", value))
        log.warning(Message("{} applies only to {}", Setting(name), " and ".join(owners), hints=[hint]))
    elif owners and left_out:  # a feature without such a setting surprises nobody
        log.info(Message("{} applies only to {}", Setting(name), " and ".join(owners)))


def _list_features_with(name: str, classes: Mapping[str, type[Any]]) -> list[str]:
    return [feature for feature, cls in classes.items() if is_known_setting(name, get_setting_names(cls))]


def _check_prompt_is_unambiguous(owners: Sequence[str], classes: Mapping[str, type[Any]]) -> None:
    """Raise SettingsError if one `prompt` would be both a request for a caption and Whisper's example of spelling."""
    captions = [owner for owner in owners if issubclass(classes[owner], VisionLanguageSettings)]
    if captions and any(get_traits(owner).finds_words for owner in owners):
        hint = Hint("give {} or {}", Setting(f"{captions[0]}.prompt"), Setting(f"{SPEECH}.prompt"))
        raise SettingsError(Message("{prompt} means different things to {} and {}", captions[0], SPEECH), hints=[hint])


def _find_owners(
    name: str, classes: Mapping[str, type[Any]], values: Mapping[str, Mapping[str, Any]], unprefixed: Mapping[str, Any]
) -> list[str]:
    """Return the features to which the setting `name` applies when it is given without a feature prefix.

    `classes` has each feature's settings class, and `values` has the settings assigned to each feature so far.
    `unprefixed` has all settings that were given without a prefix.
    """
    owners = _list_features_with(name, classes)

    def prefer(condition: Callable[[str], bool]) -> list[str]:
        """Return the owners that meet the condition, or all owners if none does."""
        return list(filter(condition, owners)) or owners

    def has_any(feature: str, settings: Iterable[str]) -> bool:
        return any(values[feature].get(setting) is not None for setting in settings)

    def has_other_rate(feature: str) -> bool:
        others = RATE_SETTINGS.difference(unprefixed)
        return is_shared(classes[feature], "frame_step") and has_any(feature, others)

    def is_flag(feature: str) -> bool:
        default = getattr(classes[feature], name, None)
        return isinstance(default, bool) or (default == AUTO and is_switch(classes[feature], name))

    def has_choice(feature: str) -> bool:
        choices = list_choices(classes[feature], name)
        try:
            return not choices or str(unprefixed[name]) in choices
        except ValueError:  # Python refuses to format integers with thousands of digits
            return False

    # A user's own setting, such as `window="hann"`, keeps its option. A flag is valid for all features.
    if get_group(name) is not None and not all(is_flag(feature) for feature in owners):
        owners = prefer(lambda feature: not is_shared(classes[feature], name))
    owners = prefer(has_choice)  # only I3D has `--tail cycle`
    if name == "extraction_total":  # a few frames suit a per-frame model, but rarely fill a clip
        return prefer(lambda feature: not has_clip_total(classes[feature]))
    if name == "sampling" and "extraction_total" in unprefixed:
        return prefer(lambda feature: has_any(feature, ["extraction_total", "extraction_fps", "every", "steps"]))
    if name == "token_grid":
        return prefer(lambda feature: values[feature].get("pool") == "tokens")
    if name in RATE_SETTINGS:  # as in `clip,r21d --fps 1 --r21d.frame-step 2`
        return prefer(lambda feature: not has_other_rate(feature))
    return owners
