"""Config files: `video-features config` writes a template, and `extract --config FILE` reads one.

A config is split into features, paths and settings. The keys of the reference tool (v-iashin/video_features) are
accepted too, and keys that do not apply here are dropped.
"""

import logging
import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import chain, islice
from typing import TYPE_CHECKING, Any

import click

from ..._utils.hints import render
from ...errors import SettingsError, VideoFeaturesError
from ...messages import Hint, Message, Setting, shell_quote, to_message
from ...model_info.feature_traits import get_traits
from ...models import registry
from ...models.custom.arguments import open_features
from ...models.custom.base import CustomFeature, FeatureRef
from ...models.custom.model_file import check_not_a_model_file, is_model_file
from ...models.lookup import Selection, format_config_command, is_input_path, resolve_settings, select_all
from ...runner.request import Request, check_setting_name, merge_settings
from ...runtimes.devices import choose_available_device
from ...settings.config_files import (
    FEATURE_KEY,
    normalize_setting_name,
    read_config,
    render_config_template,
    resolve_run_aliases,
    split_setting_name,
)
from ...settings.origins import Origin
from ...settings.parsing import coerce, get_setting_names, list_item_to_str, parse_list
from ...settings.recipes import find_recipe
from ...settings.reference_config import MODEL_KEYS, get_reference_inputs, list_gpus
from ...settings.yaml_values import QuotedString
from ...storage.write_guard import WriteGuard

if TYPE_CHECKING:
    from ...media.video_spec import Video

log = logging.getLogger(__name__)

CONFIG_OPTION = "--config"
RECIPE_OPTION = "--recipe"
OWN_MODEL_HINT = "if it is your own model, pass its file: `video-features extract FILE.py --config …`"
# These differ from the defaults of the Python API, which writes no files and starts no worker processes.
CLI_DEFAULTS = {"output_path": "output", "isolate": True}

# Keys that are not settings. `feature_type` and `video_paths` are the reference tool's spellings.
FEATURE_TYPE_KEY = "feature_type"
PATH_KEYS = ("paths", "video_paths")
VIDEO_LIST_KEY = "file_with_video_paths"
# Keys of the reference tool that have no effect here, because there are no temporary files.
IGNORED_KEYS = {"tmp_path", "keep_tmp_files"}
# Keys of the reference tool that only some features have.
FEATURE_SPECIFIC_KEYS = {*MODEL_KEYS, "device_ids"}
# For I3D and S3D, the reference tool accepts `null` for these keys.
NULL_MEANS_DEFAULT = ("flow_type", "stack_size", "step_size")


@click.command(short_help="Write a config file template.")
@click.argument("features", metavar="FEATURE[,FEATURE…]")
@click.option("-o", "--output", metavar="FILE", help="File to write.  [default: standard output]")
def config(features: str, output: str | None) -> None:
    """Write a YAML config template for FEATURE.

    The template lists every setting with its description and default value. Uncomment a setting to change it.

    \b
      video-features config r21d -o run.yaml
      video-features extract --config run.yaml *.mp4

    Command-line options take precedence over the file.
    """
    selections = select_all(open_features(features))
    all_features = [selection.feature for selection in selections.values()]
    # Each section is titled with its feature's name, or with the model's name if several models share the feature.
    sections = {}
    for name, selection in selections.items():
        is_shared = all_features.count(selection.feature) > 1
        sections[name if is_shared else str(selection.feature)] = selection
    settings_classes = {name: registry.family(selection.feature).Settings for name, selection in sections.items()}
    text = render_config_template(settings_classes, CLI_DEFAULTS, resolve_settings(sections, {}))
    if output is None:
        click.echo(text, nl=False)
        return
    WriteGuard().write_bytes(output, text.encode())
    # A config file may not load a model from a Python file, so such a model must also be named in the command.
    has_model_file = any(map(is_model_file, registry.split(features)))
    command = f"extract {shell_quote(features)}" if has_model_file else "extract"
    click.echo(f"{output}: edit it, then run: video-features {command} {CONFIG_OPTION} {output} PATH…", err=True)


@dataclass(frozen=True)
class ParsedConfig:
    """The contents of a config file or a `key=value` command line.

    Attributes:
        list_files: Files that list further videos.
        settings: Raw values, keyed by `name` or `feature.name`.
        written_keys: The keys as the user spelled them, for error messages.
        warnings: Messages about keys of the reference tool that do not apply to these features.
        origins: The keys of `settings` whose values do not come from a config file, and their origins.
    """

    features: Sequence[str] = ()
    paths: tuple[str, ...] = ()
    list_files: tuple[str, ...] = ()
    settings: dict[str, Any] = field(default_factory=dict)
    warnings: tuple[str, ...] = ()
    is_reference_syntax: bool = False
    written_keys: tuple[str, ...] = field(default=(), compare=False)
    origins: dict[str, Origin] = field(default_factory=dict, compare=False)

    def with_overrides(
        self,
        settings: Mapping[str, Any],
        paths: tuple[str, ...],
        list_files: Sequence[str] | None,
        names: Sequence[str] = (),
    ) -> ParsedConfig:
        """Apply command-line arguments on top of this config. Paths on the command line replace the config's paths.

        `names` are the names of the run's extractors.
        """
        list_files = tuple(dict.fromkeys(list_files or ()))  # standard input can be read only once
        if not paths and not list_files:
            paths, list_files = self.paths, self.list_files
        prefixes = [*registry.names(), *self.features, *names]  # what may precede a setting, as in `clip.fps`
        merged = merge_settings(self.settings, settings, prefixes)
        if self.is_reference_syntax:
            for text in self.warnings:
                log.warning(text)
            # The reference tool's configs set `device`. Drop it if the command line sets `devices`. If it names a GPU
            # that is unavailable, the reference tool does not fail either.
            if "devices" in settings:
                merged.pop("device", None)
            elif "device" not in settings and merged.get("device") is not None and merged.get("engine") != "ray":
                merged["device"] = str(choose_available_device(str(merged["device"])))
        origins = self.origins | dict.fromkeys(settings, Origin.USER)
        return ParsedConfig(
            self.features, paths, list_files, merged, is_reference_syntax=self.is_reference_syntax, origins=origins
        )

    def to_request(self, features: Sequence[FeatureRef], defaults: Mapping[str, Any]) -> Request:
        """Validate the settings and build the request. Its videos are `paths`, then the entries of the list files."""
        settings = {**defaults, **self.settings}
        if self.is_reference_syntax:
            settings = _collect_reference_inputs(features, self.settings) | settings
        video_root = settings.pop("video_root", None)
        if video_root is not None and not self.list_files:
            raise SettingsError(Message("{video_root} needs {file_with_video_paths}", file_with_video_paths="FILE"))
        precut = coerce("precut", settings.pop("precut", None), bool | None)
        if precut is not None and not self.list_files:
            raise SettingsError(Message("{precut} needs {file_with_video_paths}", file_with_video_paths="FILE"))
        origins = dict.fromkeys(settings, Origin.COMMAND)
        origins |= {key: self.origins.get(key, Origin.CONFIG) for key in self.settings}
        request = Request.from_settings(
            features, settings, self.paths, origins=origins, has_reference_inputs=self.is_reference_syntax
        )
        _warn_if_defaults_override_recipe(request, {key: defaults[key] for key in defaults.keys() - self.settings})
        request, column_map = request.share_column_map(len(self.list_files))
        if not self.list_files:
            return request
        from ...inputs.video_lists import ListedVideos, iter_list

        run = request.run
        lists: list[Iterable[Video]] = []
        for file in self.list_files:
            listed = iter_list(
                file,
                video_root,
                run.source_fps,
                precut=precut,
                column_map=column_map,
                uses_columns=request.uses_columns,
                pattern=run.pattern,
                is_streamed=run.streams_list,
            )
            # Read the first entry now even if the list is streamed, to fail early if the list cannot be read.
            num_preloaded = 1 if run.streams_list else None  # None reads all entries
            lists += [list(islice(listed, num_preloaded)), listed]
        videos = chain.from_iterable(lists)
        if not self.paths and not run.streams_list:  # all videos come from list files, and have been read
            return replace(request, videos=ListedVideos(videos, video_root), list_file=self.list_files[0])
        return replace(request, videos=chain(self.paths, videos))


def _collect_reference_inputs(features: Sequence[FeatureRef], settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings that give each model the reference's input, unless the user or a recipe chose another."""
    chosen = [key for key, value in settings.items() if value is not None]
    if settings.get("recipe") is not None:
        chosen += find_recipe(settings["recipe"]).settings
    selections = select_all(features)
    inputs = {}
    for name, (feature, _) in selections.items():
        given = [key.removeprefix(f"{name}.").removeprefix(f"{feature}.") for key in chosen]
        built_in = None if isinstance(feature, CustomFeature) else feature
        prefix = f"{name}." if len(selections) > 1 else ""
        for key, value in get_reference_inputs(built_in, registry.family(feature).Settings, given).items():
            inputs[prefix + key] = value
    return inputs


def load_config_file(file: str, features: Sequence[FeatureRef] = ()) -> ParsedConfig:
    """Read a config file and check its setting names. `features` defaults to the features that the file names."""
    where = f"{CONFIG_OPTION} {file}"
    values = read_config_values(file, where, features)
    try:
        extracted = select_all(features) if features else _select_named(values, features)
        classes = [registry.family(selection.feature).Settings for selection in extracted.values()]
        parsed = replace(parse_config(resolve_run_aliases(values, classes), features), written_keys=tuple(values))
    except SettingsError as error:
        raise SettingsError(f"{where}: {error}") from error
    selections = select_all(features or parsed.features)
    setting_names_by_prefix = {}
    for name, (feature, _) in selections.items():
        setting_names_by_prefix[name] = get_setting_names(registry.family(feature).Settings)
        # A setting may also be prefixed with the model's feature: `hf_image.fps` instead of `siglip.fps`.
        if any(key.startswith(f"{feature}.") for key in parsed.settings):
            setting_names_by_prefix[str(feature)] = setting_names_by_prefix[name]
    other_keys = (*PATH_KEYS, VIDEO_LIST_KEY, "video_root", "precut", FEATURE_KEY)
    help_command = format_config_command(selections)
    for name in parsed.settings:
        try:
            check_setting_name(
                name,
                setting_names_by_prefix,
                where,
                also=other_keys,
                see=help_command,
                written_keys=parsed.written_keys,
            )
        except SettingsError as error:
            section, _ = split_setting_name(name, selections)
            if features or not get_traits(section).prompts_chat_model:  # a user's model may have one of these names
                raise
            raise SettingsError(to_message(error, hints=[OWN_MODEL_HINT])) from error
    return parsed


def _warn_if_defaults_override_recipe(request: Request, defaults: Mapping[str, Any]) -> None:
    """Warn where the command's own default replaces a recipe's value. The run itself reports `output_path`."""
    in_recipe = {} if request.recipe is None else request.recipe.settings
    for name in sorted(defaults.keys() & in_recipe.keys() - {"output_path"}):
        value = coerce(name, in_recipe[name], type(defaults[name]))
        if value != defaults[name]:
            hint = Hint("add {} to the command", Setting(name, value))
            log.warning(Message("recipe {}: its {} has no effect", request.run.recipe, name, hints=[hint]))


def read_config_values(file: str, where: str, features: Sequence[FeatureRef] = ()) -> dict[str, Any]:
    """Read a YAML file, accepting hyphens in setting names."""
    values = read_config(file, where)
    names = [*registry.names(), *map(str, features)]
    with suppress(SettingsError):  # `parse_config` reports it
        names += _list_feature_names(values)
    return {normalize_setting_name(key, names): value for key, value in values.items()}


def prepend_features(args: Sequence[str]) -> list[str]:
    """If the arguments of `extract` lack FEATURE, insert the features of `--recipe NAME` or `--config FILE`."""
    if args and args[-1] in (CONFIG_OPTION, RECIPE_OPTION):
        raise click.UsageError(f"Option '{args[-1]}' requires an argument.")
    recipe = _last_option_value(args, RECIPE_OPTION)
    file = _last_option_value(args, CONFIG_OPTION)
    if (recipe is None and file is None) or (args and _looks_like_features(args[0])):
        return list(args)
    try:
        if recipe is not None:
            return [_join_as_argument(find_recipe(recipe).features), *args]
        features = _read_config_features(file or "")
    except SettingsError as error:
        raise click.UsageError(render(error)) from None
    if not features:
        raise click.UsageError(
            f"{CONFIG_OPTION} {file}: names no feature; add `feature: NAME` to it, or run `extract FEATURE …`"
        )
    return [_join_as_argument(features), *args]


def _read_config_features(file: str) -> Sequence[str]:
    """Return the features that a config file names, or else the features of its recipe."""
    parsed = load_config_file(file)
    recipe = parsed.settings.get("recipe")
    if not parsed.features and recipe is not None:
        return list(find_recipe(recipe).features)
    return parsed.features


def _join_as_argument(features: Sequence[str]) -> str:
    """Join the features of a config file or recipe into a FEATURE argument.

    A model file is rejected: it runs code, so the user must name it on the command line.
    """
    argument = ",".join(features)
    for name in registry.split(argument):
        check_not_a_model_file(name)
    return argument


def parse_config(values: Mapping[str, Any], features: Sequence[FeatureRef] = ()) -> ParsedConfig:
    """Split raw values into features, paths and settings, without checking setting names.

    `features` defaults to the features named in `values`. Settings of features that are not extracted are dropped.
    """
    in_config = _select_named(values, features)
    extracted = select_all(features) if features else in_config
    remaining = {key: value for key, value in values.items() if key not in (FEATURE_KEY, FEATURE_TYPE_KEY)}
    if in_config:
        remaining = _keep_extracted(resolve_settings(in_config, remaining), in_config, extracted)
    paths: tuple[str, ...] = ()
    for key in PATH_KEYS:
        paths += to_string_tuple(key, remaining.pop(key, None))
    list_files = to_string_tuple(VIDEO_LIST_KEY, remaining.pop(VIDEO_LIST_KEY, None))
    is_reference = FEATURE_TYPE_KEY in values  # the syntax of the reference tool, v-iashin/video_features
    settings, warnings = _drop_inapplicable_keys(remaining, extracted, is_reference=is_reference)
    return ParsedConfig(list(in_config), paths, list_files, settings, tuple(warnings), is_reference, tuple(values))


def _drop_inapplicable_keys(
    values: Mapping[str, Any], extracted: Mapping[str, Selection], *, is_reference: bool
) -> tuple[dict[str, Any], list[str]]:
    """Drop empty sections and the reference tool's keys that have no effect. Return the rest, and the warnings.

    `is_reference` says that the config has the syntax of the reference tool, v-iashin/video_features.
    """
    extracted_features = [selection.feature for selection in extracted.values()]
    known = {name for feature in extracted_features for name in get_setting_names(registry.family(feature).Settings)}
    settings, warnings = {}, []
    for name, value in values.items():
        # A section is None if everything in it is commented out.
        is_empty_section = name in (*extracted, *map(str, extracted_features)) and value is None
        if is_empty_section or name in IGNORED_KEYS:
            continue
        if is_reference and value is None and name in NULL_MEANS_DEFAULT and {"i3d", "s3d"} & {*extracted_features}:
            continue
        if is_reference and name in FEATURE_SPECIFIC_KEYS - known:  # a setting of a feature that is not extracted
            if value is None:
                continue
            if name == "device_ids":
                warnings.append(_explain_device_ids(value, has_device=values.get("device") is not None))
            else:
                warnings.append(f"{name} has no meaning for {FEATURE_TYPE_KEY}={','.join(extracted)} and is ignored")
        else:
            settings[name] = value
    return settings, warnings


def _explain_device_ids(value: Any, *, has_device: bool) -> str:
    """Return the warning for the reference tool's former list of GPU indices, such as `[2, 3]`."""
    replaced = "device_ids and device" if has_device else "it"
    hint = Hint("to choose GPUs, replace {} with {devices}", replaced, devices=list_gpus(value) or None)
    return to_message("device_ids is ignored", hints=[hint])


def to_string_tuple(key: str, value: Any) -> tuple[str, ...]:
    """Parse one path or name, or a list such as `[a.mp4, b.mp4]`. Raises SettingsError for anything else."""
    if isinstance(value, str) and not isinstance(value, QuotedString) and value.lstrip().startswith("["):
        with suppress(ValueError, RecursionError):  # a file name may start with a bracket
            value = parse_list(value)
    if value is None:
        return ()
    items = value if isinstance(value, list) else [value]
    try:
        return tuple(map(_to_path_string, items))
    except ValueError:
        raise SettingsError(f"{key}: expected a path or a list of paths, found {value!r}") from None


def _last_option_value(args: Sequence[str], option: str) -> str | None:
    value = None
    for index, word in enumerate(args):
        if word == "--":
            break
        if word == option and index + 1 < len(args):
            value = args[index + 1]
        elif word.startswith(f"{option}="):
            value = word.partition("=")[2]
    return value


def _looks_like_features(word: str) -> bool:
    """Return whether an argument is a list of features, possibly misspelled, rather than a path or an option."""
    if all(name in registry.names() for name in registry.split(word)):
        return True
    if is_input_path(word) or word.startswith("-"):
        return False
    if any(map(is_model_file, registry.split(word))):
        return True
    with suppress(VideoFeaturesError):
        return bool(select_all(word))
    return bool(re.fullmatch(r"\w[\w,-]*", word))


def _list_feature_names(values: Mapping[str, Any]) -> list[str]:
    """Return the names listed under a config's `feature` and `feature_type` keys."""
    names = [name for key in (FEATURE_KEY, FEATURE_TYPE_KEY) for name in to_string_tuple(key, values.get(key))]
    return registry.split(",".join(names)) if names else []


def _select_named(values: Mapping[str, Any], features: Sequence[FeatureRef]) -> dict[str, Selection]:
    """Resolve the feature and model names in a config.

    A model from a Python file is accepted only if the command line also names it, so that it is in `features`.
    """
    given = {str(feature): feature for feature in features}
    selections: dict[str, Selection] = {}
    for name in _list_feature_names(values):
        try:
            selections |= select_all([given.get(name, name)])
        except SettingsError as error:
            # A config that was saved from a run has a section of settings for each model, including the user's own.
            has_section = any(key.startswith(f"{name}.") for key in values)
            if is_model_file(name) or not has_section:
                raise
            raise SettingsError(to_message(error, hints=[OWN_MODEL_HINT])) from error
    return selections


def _keep_extracted(
    settings: Mapping[str, Any], named: Mapping[str, Selection], extracted: Mapping[str, Selection]
) -> dict[str, Any]:
    """Drop the settings of the extractors that the config names, but that this run does not extract.

    There is one exception. If the run extracts the same feature under another name, and the config has only one
    extractor of that feature, its settings are kept: `siglip.fps` becomes `hf_image.fps`.
    """
    named_features = [str(selection.feature) for selection in named.values()]
    extracted_features = {str(selection.feature) for selection in extracted.values()}
    kept = {}
    for key, value in settings.items():
        prefix, setting = split_setting_name(key, [*named, *extracted])
        if not prefix or prefix in extracted:
            kept[key] = value
            continue
        feature = str(named[prefix].feature)
        if named_features.count(feature) == 1 and feature in extracted_features:
            kept[f"{feature}.{setting}"] = value
    return kept


def _to_path_string(item: Any) -> str:
    """Return a list item as text. Raises ValueError if it is blank or an unquoted `null`."""
    text = list_item_to_str(item)
    is_null = text == "null" and not isinstance(item, QuotedString)
    if is_null or not text.strip():
        raise ValueError
    return text
