"""`video-features extract`. Its options are generated from the settings of the selected features and of the run.

The settings are declared in `settings/`. `_utils/option_names.py` gives some of them a shorter option: `--fps` sets
`extraction_fps`.
"""

import dataclasses
import os
import sys
from collections.abc import Container, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import click
from click.shell_completion import CompletionItem

from ..._utils.hints import EXTRACT, ConfigKeys, render
from ..._utils.option_names import ALL_ALIASES, find_spellings, preferred_option, to_option
from ...errors import SettingsError
from ...messages import ALIASES, to_message
from ...model_info.model_catalog import WELL_KNOWN
from ...models import lookup, registry
from ...models.custom.arguments import open_features
from ...models.custom.base import FeatureRef
from ...outputs.formats import describe_formats
from ...settings import RunSettings
from ...settings.feature_settings import DEFAULT_METAVAR
from ...settings.model_kwargs import ModelKwargs
from ...settings.parsing import (
    ANY_PART,
    drop_empty_values,
    get_ordered_fields,
    get_setting_names,
    is_model_field,
)
from ...settings.shared import is_shared
from ...settings.validation import get_type_hints, is_switch, list_choices, union_members
from .. import completion
from ..error_handling import add_verbose_option, check_not_a_path, handle_errors
from .config import CLI_DEFAULTS, CONFIG_OPTION, VIDEO_LIST_KEY, ParsedConfig, load_config_file, prepend_features
from .gpu_placement import placed_on_gpus
from .option_groups import PRECUT_HELP, GroupedCommand, KeyValueOption, NamedPartsOption
from .run_job import report_dry_run, run_and_report

# Options can also be spelled like the settings: --batch_size as well as --batch-size.
CONTEXT_SETTINGS = {
    "help_option_names": ["-h", "--help"],
    "token_normalize_func": lambda name: name.replace("_", "-"),
    "max_content_width": 110,
}
SHORT_OPTIONS = {"output_path": ["-o"], "recursive": ["-r"]}
# The options that `extract --help` lists. This is only text: the real options are built once the feature is known.
USUAL_OPTIONS = {
    "--model NAME": "The model to use, if the feature has several. `video-features models FEATURE` lists them.",
    "--fps FPS": "Frames sampled per second.  [default: for most features, every frame]",
    "-o, --output DIR": "Output folder or URL.  [default: output]",
    "--format FORMAT": "Output format, such as numpy, pt or the dataset format parquet.  [default: numpy]",
    "--device NAME": "cpu, cuda:N or mps.  [default: all GPUs, or else the CPU]",
    "-r, --recursive": "Process all videos in a folder and its subfolders.",
    "--from-list FILE": "Read the inputs from a text file, or from a table with paths and time ranges.",
    "--overwrite": "Replace outputs that were computed with different settings.",
    "--dry-run": "Print each video's duration and feature shapes, without extracting anything.",
}


class FeatureGroup(click.Group):
    """A group whose subcommands are comma-separated lists of features. They are built on demand."""

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        own = filter(None, (option.get_help_record(ctx) for option in self.get_params(ctx)))
        with formatter.section("Common options"):
            formatter.write_dl([*USUAL_OPTIONS.items(), *own])

    def list_commands(self, ctx: click.Context) -> list[str]:
        return registry.names()

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        is_option = incomplete.startswith("-")
        return super().shell_complete(ctx, incomplete) if is_option else completion.complete_feature_list(incomplete)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        return super().parse_args(ctx, prepend_features(args))

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Build the subcommand for the features that the first argument names."""
        word, *rest = args
        is_completing = ctx.resilient_parsing  # shell completion must not run a model file or ask the Hub
        if word.startswith("-"):
            raise SettingsError(f"the feature comes first: {ctx.command_path} {self.subcommand_metavar}")
        if not is_completing and set(registry.split(word)).isdisjoint(lookup.list_names()):
            check_not_a_path(word)  # no known feature is named, so the user may have started with a video
        try:
            names = word if is_completing else open_features(word)
            return word, _extract_command(lookup.select_all(names, use_hub=not is_completing)), rest
        except SettingsError:
            if is_completing:
                return None, None, []
            raise


@click.group(
    cls=FeatureGroup,
    no_args_is_help=True,
    subcommand_metavar="FEATURE[,FEATURE…] PATH… [--SETTING VALUE …]",
    context_settings={"ignore_unknown_options": True},  # resolve_command explains where options belong
)
def extract() -> None:
    """Extract one or more features from videos.

    \b
      video-features extract clip a.mp4 b.mkv --fps 1 -o features
      video-features extract siglip,vggish videos/ -r --format parquet
      video-features extract siglip,dinov2 videos/ --siglip.fps 1 --dinov2.fps 2
      video-features extract facebook/dinov2-small frames/ --source-fps 25
      video-features extract clip,resnet *.mp4 --clip.model RN50
      video-features extract --recipe thumos14-i3d *.mp4

    FEATURE is a name such as siglip, dinov2, xclip or whisper. It can also be a timm model, a Hugging Face repository,
    a checkpoint folder, or a Python file with your own model (my_model.py or my_model.py:Name). To list the names:

    \b
      video-features models

    PATH is a video or audio file in any format that FFmpeg reads, a folder of videos or images, or a URL. With
    several comma-separated features, one decoding pass usually serves all; --FEATURE.SETTING applies a setting to one
    feature. Runs are resumable: finished videos are skipped.

    --config FILE reads settings from a YAML file, and also FEATURE and PATH if they are omitted. --recipe NAME applies
    a benchmark's extraction settings and file layout; see `video-features recipes`.

    Options must come after FEATURE. `video-features extract FEATURE -h` lists a feature's common options and their
    defaults, and `video-features extract FEATURE --help` lists all options.
    """


def _extract_command(selections: dict[str, lookup.Selection]) -> click.Command:
    """Build the `extract` subcommand, with an option for each setting of the selected features and of the run."""
    features = {name: selection.feature for name, selection in selections.items()}

    def run(**options: Any) -> None:
        sys.exit(_run_extract(selections, **options))

    run_fields = dataclasses.fields(RunSettings)
    taken = _setting_names(features.values())  # an option's short name must not collide with these names
    epilog = "--SETTING applies to all features that have it, --FEATURE.SETTING to one." if len(features) > 1 else None
    command = GroupedCommand(
        ",".join(features),
        callback=run,
        params=[
            click.Argument(["paths"], nargs=-1, metavar="PATH…", shell_complete=completion.complete_file),
            *_feature_options(selections),
            _make_option(
                "file_with_video_paths",
                _option_names("file_with_video_paths", taken),
                metavar="FILE",
                multiple=True,
                shell_complete=completion.complete_file,
                help="Read more inputs from a text file with one path per line, a table (CSV, JSON or .xlsx) "
                "with columns such as path, start_seconds, end_seconds and id, or a LeRobot dataset. Use - for "
                "standard input. Can be repeated.",
            ),
            click.Option(
                ["--video-root"],
                metavar="DIR",
                shell_complete=completion.complete_folder,
                help="Folder or URL that the listed paths are relative to, or a template with column names, such as "
                "'videos/{youtube_id}.mp4' or 'videos/{youtube_id}_{time_start:06d}.mp4'.",
            ),
            click.Option(["--precut/--no-precut"], default=None, help=PRECUT_HELP),
            click.Option(
                [CONFIG_OPTION],
                metavar="FILE",
                help="YAML file with settings, features and paths. `video-features config FEATURE` writes a template.",
            ),
            *(option for field in run_fields for option in _setting_options(RunSettings, field, [], taken)),
            *_reporting_flags(),
        ],
        help="\n\n".join(_describe_selection(*selection) for selection in selections.values()),
        epilog=epilog,
        context_settings=CONTEXT_SETTINGS,
    )
    return add_verbose_option(command)


def _describe_selection(feature: FeatureRef, model: str | None) -> str:
    return registry.summary(feature) + (f" Selected model: {model}." if model else "")


def _reporting_flags() -> list[click.Option]:
    """Return the flags that control what is printed. They are not settings, so `--config` files cannot set them."""
    flags = {
        ("--dry-run",): "Print each video's duration, frame rate and feature shapes, without extracting anything.",
        ("--profile",): "At the end, print the time spent on decoding, preprocessing, inference and writing.",
        ("-q", "--quiet"): "Print only warnings and failures.",
        ("--log-json",): "Log to standard error as JSON, one object per line.",
    }
    return [click.Option(names, is_flag=True, help=help) for names, help in flags.items()]


def _feature_options(selections: dict[str, lookup.Selection]) -> Iterator[click.Option]:
    """Yield `--SETTING` and `--NAME.SETTING` for every setting.

    The help lists `--SETTING` if all extractors share the setting, and `--NAME.SETTING` otherwise.
    `--FEATURE.SETTING` is accepted too.
    """
    features = {name: selection.feature for name, selection in selections.items()}
    selected_models = {name: selection.model for name, selection in selections.items() if selection.model}
    taken = _setting_names(features.values())
    classes = {str(feature): registry.family(feature).Settings for feature in features.values()}
    fields = {feature: {field.name: field for field in get_ordered_fields(cls)} for feature, cls in classes.items()}
    owners_by_setting: dict[str, list[str]] = {}
    for feature, own_fields in fields.items():
        for setting in own_fields:
            owners_by_setting.setdefault(setting, []).append(feature)
    common_to_all = set()  # the settings that all features inherit from the same class
    for setting, owners in owners_by_setting.items():
        owner = min(owners, key=lambda owner: _rank_declaration(classes[owner], fields[owner][setting]))
        field = fields[owner][setting]
        # With several extractors, a plain `--model` does not replace a model that a name has selected.
        needs_prefix = is_model_field(field) and bool(selected_models) and len(selections) > 1
        if not needs_prefix and all(own_fields.get(setting) is field for own_fields in fields.values()):
            common_to_all.add(setting)
        for option in _setting_options(classes[owner], field, owners, taken, hidden=setting not in common_to_all):
            if is_model_field(field) and len(selections) == 1 and selected_models:
                ((name, selection),) = selections.items()
                _describe_model_option(option, name, selection)
            yield option
    feature_by_prefix = {name: str(feature) for name, feature in features.items()}
    feature_by_prefix |= {feature: feature for feature in classes}
    for name, feature in feature_by_prefix.items():
        for field in fields[feature].values():
            hidden = field.name in common_to_all or name not in features
            for option in _setting_options(
                classes[feature], field, [feature], fields[feature], prefix=f"{name}.", hidden=hidden
            ):
                if is_model_field(field) and name in selected_models:
                    _describe_model_option(option, name, selections[name])
                yield option


def _describe_model_option(option: click.Option, name: str, selection: lookup.Selection) -> None:
    """Adapt the help of `--model` to a name that has already selected a model. Only a short name allows another."""
    if name.casefold() in WELL_KNOWN:
        option.help = f"Another checkpoint, on the Hugging Face Hub or in a folder.  [default: {selection.model}]"
    else:
        option.hidden = True


def _rank_declaration(cls: type, field: dataclasses.Field[Any]) -> tuple[bool, bool]:
    """Return a key that is lowest for the feature whose declaration of a setting should define `--SETTING`.

    A feature's own setting precedes a shared setting, as it does when the value is assigned. Next
    comes a flag that is on by default, because only that has a `--no-` form.
    """
    return is_shared(cls, field.name), field.default is not True


def _setting_options(
    cls: type,
    field: dataclasses.Field[Any],
    features: list[str],
    taken: Container[str],
    *,
    prefix: str = "",
    hidden: bool = False,
) -> Iterator[click.Option]:
    """Yield the click option for a field of the settings class `cls`.

    If the setting has parts, such as `weights.rgb`, also yield an option for each part.

    Args:
        features: The features that have this setting. Empty for a run setting.
        taken: The names of existing settings, which cannot be used as a short name (like `--fps`) for this option.
    """
    help = render(field.metadata["help"], EXTRACT)
    if field.name == "on_extraction":
        help = f"{help} {describe_formats()}  [default: numpy]"
    metavar = field.metadata["metavar"]
    default = CLI_DEFAULTS.get(prefix + field.name, field.default)
    if field.type in ("bool", bool) or is_switch(cls, field.name):
        flag = to_option(field.name)
        if default:  # a flag that is on or "auto" by default also needs a `--no-` form
            flag += f"/--no-{flag.removeprefix('--')}"
        if default is True:
            help = f"{help}  [default: on]"
        short = [] if prefix else SHORT_OPTIONS.get(field.name, [])
        yield _make_option(field.name, [*short, flag], prefix, is_flag=True, default=None, help=help, hidden=hidden)
        return
    choices = list_choices(cls, field.name)
    if choices and metavar == DEFAULT_METAVAR:
        metavar = "|".join(choices)
    if default not in (None, ""):
        default_text = f"{default:g}" if isinstance(default, float) else default
        if isinstance(default, tuple) and metavar == "R,G,B":
            default_text = ",".join(f"{value:g}" for value in default)
        help = f"{help}  [default: {default_text}]"
    complete = completion.get_setting_completer(field, choices, features)
    make_option = partial(_make_option, prefix=prefix, metavar=metavar, shell_complete=complete)
    names = _option_names(field.name, taken, is_model=is_model_field(field))
    if field.metadata.get("example_part"):
        listed = [f"{to_option(field.name)}.{ANY_PART}"]
        yield make_option(field.name, listed, option_class=NamedPartsOption, help=help, hidden=hidden)
        yield make_option(field.name, names, hidden=True)  # parsed, so that the error can show how to name a part
        return
    takes_pairs = ModelKwargs in union_members(get_type_hints(cls)[field.name])
    option_class = KeyValueOption if takes_pairs else click.Option
    parts = field.metadata["parts"]
    lists_parts = bool(parts) and not field.metadata["main_part"]  # the plain option then rarely applies
    yield make_option(field.name, names, option_class=option_class, help=help, hidden=hidden or lists_parts)
    for part in parts:
        part_setting = f"{field.name}.{part}"
        part_help = help if part == parts[0] else f"See {to_option(f'{field.name}.{parts[0]}')}."
        yield make_option(part_setting, [to_option(part_setting)], help=part_help, hidden=hidden or not lists_parts)


def _make_option(
    setting: str,
    names: list[str],
    prefix: str = "",
    option_class: type[click.Option] = click.Option,
    **attributes: Any,
) -> click.Option:
    """Return a setting's option. With the prefix `clip.`, `--fps` becomes `--clip.fps`."""
    # The prefix is added afterward, because click would split a declaration at the slash in a model's name.
    option = option_class([*names, "value"], **attributes)
    option.name = prefix + setting
    option.opts = [name.replace("--", to_option(prefix), 1) for name in option.opts]
    option.secondary_opts = [flag.replace("--no-", to_option(f"no-{prefix}"), 1) for flag in option.secondary_opts]
    return option


def _option_names(setting: str, taken: Container[str], *, is_model: bool = False) -> list[str]:
    """Return the spellings of a setting's option, such as `["-o", "--output"]` for `output_path`.

    `taken` holds the names of the features' settings. A short name that clashes with such a name is not used.
    """
    letters = SHORT_OPTIONS.get(setting, [])
    if is_model and "model_name" not in taken and "model" not in taken:  # such as RAFT's `finetuned_on`
        # Messages know only our own aliases, so a user's setting keeps its own option too.
        own = [] if setting in ALL_ALIASES else [to_option(setting)]
        return [preferred_option("model_name"), *own]
    short_name = ALIASES.get(setting)
    if short_name is None or short_name in taken:
        return [*letters, to_option(setting)]
    return [*letters, to_option(short_name)]


def _setting_names(features: Iterable[FeatureRef]) -> set[str]:
    return {name for feature in features for name in get_setting_names(registry.family(feature).Settings)}


def _run_extract(
    selections: dict[str, lookup.Selection],
    /,
    *,
    paths: tuple[str, ...],
    file_with_video_paths: tuple[str, ...],
    config: str | None,
    dry_run: bool,
    profile: bool,
    quiet: bool,
    log_json: bool,
    **options: Any,
) -> int:
    """Combine the options with the config file, run the extraction, and return the exit status."""
    names = list(selections)
    features = lookup.list_selected(selections)
    with handle_errors(as_json=log_json, quiet=quiet):
        settings = drop_empty_values({key: value for key, value in options.items() if value is not None})
        list_files = [file for file in file_with_video_paths if drop_empty_values({VIDEO_LIST_KEY: file})]
        _check_inputs(names, paths, list_files)
        parsed = ParsedConfig() if config is None else load_config_file(config, features)
        # Errors about settings that only the config file sets should use the file's spelling, not option names.
        config_keys = _strip_prefixes(parsed.settings) - _strip_prefixes(settings)
        settings = lookup.resolve_settings(selections, settings, parsed.settings)
        with _keep_spelling_of(config_keys, parsed.written_keys):
            request = parsed.with_overrides(settings, paths, list_files, names).to_request(features, CLI_DEFAULTS)
        if not request.videos and not request.run.retry_failed:
            raise SettingsError("no videos: give one or more paths, or --from-list FILE")
        if dry_run:
            return report_dry_run(request)
        with placed_on_gpus(request) as placed:
            return run_and_report(placed, as_json=log_json, profile=profile, quiet=quiet)


def _check_inputs(names: list[str], paths: tuple[str, ...], list_files: list[str]) -> None:
    """Raise SettingsError for a feature or a setting in place of a path, and for a folder in place of a list."""
    from ...media.sources.lerobot_info import INFO_FILE, is_dataset  # keeps --help fast

    features = set(lookup.list_names())
    suspects = [path for path in paths if (path in features or "=" in path) and not os.path.lexists(path)]
    misplaced_features = [path for path in suspects if path in features]
    if misplaced_features:
        joined = ",".join([*names, *misplaced_features])
        raise SettingsError(
            f"{misplaced_features[0]} is a feature: join features with commas, as in `extract {joined} a.mp4`"
        )
    # Detect `fps=1` in place of `--fps 1`.
    options: set[str] = set()
    for param in click.get_current_context().command.params:
        options.update(param.opts)
    for path in suspects:
        key, equals, value = path.partition("=")
        if equals and preferred_option(key) in options:
            raise SettingsError(f"{key}={value}: no such file; to set {key}, use the option {preferred_option(key)}")
    for file in list_files:
        if os.path.isdir(file) and not is_dataset(file):  # noqa: PTH112
            raise SettingsError(
                f"--from-list {file}: is a folder, but no LeRobot dataset with a {INFO_FILE}",
                hints=["to read the videos in it, remove --from-list"],
            )


def _strip_prefixes(names: Iterable[str]) -> set[str]:
    """Remove the feature prefix from each setting name: `clip.batch_size` → `batch_size`."""
    return {name.rpartition(".")[2] for name in names}


@contextmanager
def _keep_spelling_of(config_keys: set[str], written_keys: Iterable[str]) -> Iterator[None]:
    """Reword an error about settings from the config file, so that it says `batch_size` instead of `--batch-size`."""
    try:
        yield
    except SettingsError as error:
        named = to_message(error).setting_names
        if named and named <= config_keys:
            raise SettingsError(render(error, ConfigKeys(find_spellings(written_keys)))) from error
        raise
