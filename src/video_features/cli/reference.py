"""Implements `python main.py key=value …`, the command line of the reference tool (v-iashin/video_features).

Values are YAML, as in an OmegaConf dotlist: `extraction_fps=null`, `video_paths="[a.mp4, b.mp4]"`. Only `null` and
quotes are interpreted here; the settings parse the rest.
"""

import difflib
import logging
import re
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import click
import yaml

from .._utils.hints import KeyValueArguments, running_command
from .._utils.logs import VERBOSE_FLAGS, log_and_ignore
from .._utils.option_names import HELP_FLAGS, find_spellings
from .._utils.signals import exit_on_interrupt
from .._utils.text_tables import fit_paragraphs
from ..errors import SettingsError
from ..messages import ALIASES, shell_quote
from ..models import registry
from ..models.custom.arguments import open_feature
from ..models.custom.base import CustomFeature, FeatureRef
from ..models.lookup import Selection, address_settings, format_config_command, resolve_settings, select
from ..runner.request import Request, merge_settings
from ..settings import RunSettings, unknown_name_message
from ..settings.config_files import FEATURE_KEY, resolve_run_aliases
from ..settings.origins import Origin
from ..settings.parsing import coerce, drop_empty_values, get_setting_names, is_known_setting
from ..settings.reference_config import (
    INPUT_MISTAKES,
    check_folders_differ,
    list_gpus,
)
from ..settings.sampling_choices import SamplingChoices
from ..settings.yaml_loader import YAML_NULLS, StringLoader
from ..settings.yaml_values import QuotedString
from .clone_config import read_clone_config, warn_if_i3d_step_is_too_long
from .error_handling import EXIT_OK, enable_verbose_logging, handle_errors
from .repeated_options import warn_if_repeated
from .runs.config import (
    CLI_DEFAULTS,
    FEATURE_TYPE_KEY,
    IGNORED_KEYS,
    PATH_KEYS,
    VIDEO_LIST_KEY,
    parse_config,
    read_config_values,
    to_string_tuple,
)
from .runs.run_job import report_dry_run, run_and_report

log = logging.getLogger(__name__)

USAGE = """\
python main.py feature_type=FEATURE video_paths=PATH [key=value …]

  python main.py feature_type=resnet video_paths=a.mp4 on_extraction=save_numpy
  python main.py feature_type=clip video_paths="[a.mp4, b.mp4]" extraction_fps=1
  python main.py feature_type=timm model_name=resnet50.a1_in1k video_paths=a.mp4
  python main.py feature_type=i3d file_with_video_paths=list.txt device=cpu
  python main.py config=resnet.yml video_paths=a.mp4 output_path=./output

config=FILE reads the same keys from a YAML file. Keys on the command line take precedence. --verbose adds tracebacks.
In a clone of v-iashin/video_features, the default is config=configs/FEATURE.yml, and config=null turns it off.
`video-features feature_type=…` is equivalent, and works without a clone of the repository.
This is the syntax of v-iashin/video_features. See `video-features --help` for the native syntax and all settings.
feature_type is one of: """

REFERENCE_DEFAULTS = {**CLI_DEFAULTS, "on_extraction": "print"}
CONFIG_KEY = "config"
# Until December 2021, the reference tool took `--key value`. These arguments have been renamed since.
RENAMED_ARGUMENTS = {
    "cpu=true": "device=cpu",
    "feature_type=r21d_rgb": "feature_type=r21d",
    "keep_frames=true": "keep_tmp_files=true",
    "resize_to_larger_edge=true": "resize_to_smaller_edge=false",
    "show_kinetics_pred=true": "show_pred=true",
}
READER_NOTES = {
    **dict.fromkeys(["r21d", "s3d", "vggish"], "each video also gets timestamps and metadata, so load only *_{}"),
    **dict.fromkeys(["raft", "pwc"], "timestamps_ms has one start time per flow field, and so omits the last frame"),
    "i3d": "timestamps_ms marks each clip's start; its last frame is at end_timestamps_ms - 1000 / fps",
}
RECIPE_ADVICE = "for {}, run `video-features extract --recipe {} PATH…`"


def is_reference_syntax(words: Sequence[str]) -> bool:
    """Return whether the arguments of `video-features` use the `key=value` syntax of `main.py`."""
    words = [word for word in words if word not in VERBOSE_FLAGS]
    if not words or not re.match(r"--|[\w.]+=", words[0]):
        return False
    return any(word.startswith((f"{FEATURE_TYPE_KEY}=", f"--{FEATURE_TYPE_KEY}", f"{CONFIG_KEY}=")) for word in words)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command line, and return the exit status."""
    if arguments is None:  # run as a program, so the signal handlers may be changed
        exit_on_interrupt()
    words = sys.argv[1:] if arguments is None else list(arguments)
    if not words or any(word in HELP_FLAGS for word in words):
        click.echo(fit_paragraphs(USAGE + ", ".join(registry.names())))
        return EXIT_OK
    # Messages name each setting as the user spelled it.
    keys = KeyValueArguments(find_spellings(word.partition("=")[0] for word in words), words)
    with running_command(keys), handle_errors():
        if any(word in VERBOSE_FLAGS for word in words):
            enable_verbose_logging()
        pairs = [word for word in words if word not in VERBOSE_FLAGS]
        values = parse_dotlist(pairs)
        dry_run = coerce("dry_run", values.pop("dry_run", False), bool)
        request = _build_request(values, dict(map(_split_pair, pairs)))
        if dry_run:
            return report_dry_run(request)
        notes = [_describe_wrong_input(request, values), _describe_first_outputs(request)]
        return run_and_report(request, with_logits=True, note="\n".join(filter(None, notes)))


def _build_request(values: Mapping[str, Any], typed: Mapping[str, str]) -> Request:
    """Build the request from the parsed arguments and, unless the user has typed `config=`, an old clone's config."""
    name = _get_feature(values)
    from_clone = {}
    if not typed.get(CONFIG_KEY) and not isinstance(name, CustomFeature):
        from_clone = read_clone_config(name, values)
    origins = dict.fromkeys(from_clone, Origin.CLONE)
    origins |= {key: Origin.CONFIG for key in values if key not in typed}
    request = dotlist_to_request({**from_clone, **values}, origins)
    has_step_from_file = origins.get("step_size") is Origin.CONFIG
    if name == "i3d" and has_step_from_file and "stack_size" not in typed:  # a typed `stack_size` has its own warning
        warn_if_i3d_step_is_too_long(typed[CONFIG_KEY], request.features[name])
    return request


def _describe_wrong_input(request: Request, values: Mapping[str, Any]) -> str:
    """Return a line about the inputs that differ from the model's training, except those that the user has chosen."""
    ((name, settings),) = request.features.items()
    if request.recipe or isinstance(request.get_feature(name), CustomFeature):
        return ""
    chosen = {key.rpartition(".")[2] for key, value in values.items() if value is not None}
    choices = SamplingChoices.from_settings(settings)
    if choices.fps is not None or choices.total is not None or choices.spreads_clips:
        chosen.add("frame_step")
    feature = request.get_feature_name(name)
    mistakes = [text for setting, text in INPUT_MISTAKES.get(feature, {}).items() if setting not in chosen]
    if not mistakes:
        return ""
    cause = f"for compatibility, key=value commands give {feature} {' and '.join(mistakes)}"
    return f"note: {cause}; `video-features extract {feature}` follows the training"


def _describe_first_outputs(request: Request) -> str:
    """Return what a reader of the reference tool's files must know, unless the folder already has outputs of ours."""
    ((name, settings),) = request.features.items()
    run = request.run
    feature = request.get_feature_name(name)
    suffix = {"save_numpy": ".npy", "save_pickle": ".pkl"}.get(str(run.on_extraction))
    if feature not in READER_NOTES or suffix is None or request.recipe or not isinstance(run.output_path, Path):
        return ""
    folder = run.output_path / feature / getattr(settings, "model_name", "")
    with log_and_ignore(OSError, log, "Cannot look for outputs in %s", folder):
        if any(folder.rglob(f"*_{feature}.json")):
            return ""
    return f"note: unlike in v-iashin/video_features, {READER_NOTES[feature].format(feature + suffix)}"


def parse_dotlist(words: Sequence[str]) -> dict[str, Any]:
    """Parse `key=value` arguments, which override the values in `config=FILE`.

    Raises SettingsError for the `--key value` syntax. The message shows the closest `key=value` arguments.
    """
    option = next((word for word in words if word.startswith("-")), None)
    if option is not None:
        raise _explain_options(option, words)
    given: dict[str, list[str]] = {}
    for key, value in map(_split_pair, words):
        given.setdefault(key, []).append(value)
    values: dict[str, Any] = {}
    for key, texts in given.items():
        warn_if_repeated(key, texts)
        values[key] = _parse_value(texts[-1])
    values = drop_empty_values(values)
    # Loading a model file runs its code, so do it before merging: only the command line may name such a file.
    if values.get(FEATURE_TYPE_KEY):
        values[FEATURE_TYPE_KEY] = open_feature(values[FEATURE_TYPE_KEY])
    file = values.pop(CONFIG_KEY, None)
    if file is None:
        return values
    file_values = resolve_run_aliases(read_config_values(file, f"{CONFIG_KEY}={file}"), classes=())
    if values.get("devices") is not None:  # the reference tool's configs set `device`, which excludes `devices`
        file_values.pop("device", None)
    # A saved config has `clip.fps`, which `extraction_fps` must override too.
    given_aliases = {ALIASES[name] for name in values if name in ALIASES}
    file_values = {key: value for key, value in file_values.items() if key.rpartition(".")[2] not in given_aliases}
    return merge_settings(file_values, values, registry.names())


def _get_feature(values: Mapping[str, Any]) -> FeatureRef:
    """Return the feature that the arguments select. Raises SettingsError unless there is exactly one feature."""
    given = values.get(FEATURE_TYPE_KEY)
    if isinstance(given, CustomFeature):
        return given
    # Config files written by this package use `feature` instead of `feature_type`.
    names = to_string_tuple(FEATURE_TYPE_KEY, values.get(FEATURE_TYPE_KEY))
    if not names:
        names = to_string_tuple(FEATURE_KEY, values.get(FEATURE_KEY))
    if FEATURE_KEY not in values and FEATURE_TYPE_KEY not in values:
        misspelled = difflib.get_close_matches(FEATURE_TYPE_KEY, values, n=1)
        if misspelled:
            raise SettingsError(unknown_name_message("key", misspelled[0], [FEATURE_TYPE_KEY]))
    if not names:
        raise SettingsError(f"feature_type=… is missing; available: {', '.join(registry.names())}")
    if len(names) > 1 or "," in names[0]:
        features = ",".join(names)
        command = f"video-features extract {shell_quote(features)} PATH…"
        raise SettingsError(
            f"the key=value syntax takes one feature, got {features!r}", hints=[f"to extract several, run `{command}`"]
        )
    return names[0].strip()


def dotlist_to_request(values: Mapping[str, Any], origins: Mapping[str, Origin] | None = None) -> Request:
    """Validate parsed `key=value` arguments and build the request. `origins` has the keys that were not typed."""
    feature = _get_feature(values)
    name = str(feature)
    if "device_ids" in values and _has_default_flow(values):
        log.warning("I3D uses RAFT, but the versions that had device_ids used PWC-Net; for that, add flow_type=pwc")
    selection = select(feature)
    values = resolve_settings({name: selection}, values)
    config = parse_config({**values, FEATURE_TYPE_KEY: name}, [feature])
    not_typed = address_settings({name: selection}, origins or {})
    config = replace(config, origins=dict.fromkeys(config.settings, Origin.USER) | not_typed)
    _check_names(name, selection, config.settings)
    check_folders_differ(config.settings.get("output_path", REFERENCE_DEFAULTS["output_path"]), values.get("tmp_path"))
    # There is nothing to override, but `with_overrides` also logs the config's warnings, and replaces an unavailable
    # GPU with the CPU.
    request = config.with_overrides({}, (), None).to_request([feature], REFERENCE_DEFAULTS)
    if not request.videos and not request.run.retry_failed:
        raise SettingsError("no videos: give video_paths=PATH or file_with_video_paths=FILE")
    return replace(request, origins=replace(request.origins, is_reference_syntax=True))


def _explain_options(option: str, words: Sequence[str]) -> SettingsError:
    """Return the error for the legacy `--key value` syntax. It shows the closest `key=value` arguments."""
    pairs = [_rename_argument(pair) for pair in _to_dotlist_syntax(words)]
    if "device=cpu" in pairs:  # `--cpu` took precedence over `--device_ids`
        pairs = [pair for pair in pairs if not pair.startswith(("device=cuda", "devices=cuda"))]
    is_old_command = any(word.startswith(f"--{FEATURE_TYPE_KEY}") for word in words)
    hints = []
    if is_old_command:
        values = dict(pair.split("=", 1) for pair in pairs if "=" in pair)
        feature = values.get(FEATURE_TYPE_KEY)
        if _has_default_flow(values):
            pairs.append("flow_type=pwc")
            hints.append("I3D used PWC-Net with this syntax")
        if _has_default_flow(values) or feature == "vggish":
            hints.append(RECIPE_ADVICE.format("BMT", "activitynet-bmt"))
        if feature == "resnet50" and values.get("extraction_fps") == "21.5":
            hints.append(RECIPE_ADVICE.format("SpecVQGAN", "specvqgan"))
    return SettingsError(f"expected key=value, found {option!r}: write {shell_quote(*pairs)}", hints=hints)


def _rename_argument(pair: str) -> str:
    """Return today's form of a `key=value` argument of the legacy syntax."""
    key, _, value = pair.partition("=")
    gpus = list_gpus(value) if key == "device_ids" else []
    if len(gpus) > 1:
        return f"devices={','.join(gpus)}"
    if gpus:
        return f"device={gpus[0]}"
    return RENAMED_ARGUMENTS.get(pair, pair)


def _has_default_flow(values: Mapping[str, Any]) -> bool:
    """Return whether the arguments select I3D with optical flow, without choosing the flow model."""
    is_chosen = "flow_type" in values or "recipe" in values
    return values.get(FEATURE_TYPE_KEY) == "i3d" and values.get("streams") != "rgb" and not is_chosen


def _check_names(name: str, selection: Selection, settings: Mapping[str, Any]) -> None:
    feature = selection.feature
    feature_settings = get_setting_names(registry.family(feature).Settings)
    names = {"dry_run", "video_root", "precut", *get_setting_names(RunSettings), *feature_settings}
    for key in settings:
        if not is_known_setting(key.removeprefix(f"{name}."), names):
            keys = names | IGNORED_KEYS | {CONFIG_KEY, FEATURE_TYPE_KEY, VIDEO_LIST_KEY, *PATH_KEYS}
            see = format_config_command({name: selection})
            raise SettingsError(unknown_name_message(f"key for feature_type={name}", key, sorted(keys), see=see))


def _split_pair(word: str) -> tuple[str, str]:
    key, equals, value = word.partition("=")
    if not equals or not key.strip():
        example = f"write {key}=VALUE; " if key.isidentifier() else ""
        raise SettingsError(f'expected key=value, found {word!r} ({example}quote a word with spaces: "key=a b")')
    return key, value


def _parse_value(text: str) -> str | None:
    """Remove YAML quotes, and turn an unquoted `null` into None."""
    if text.lstrip().startswith(("'", '"')):
        with suppress(yaml.YAMLError, ValueError, RecursionError):
            parsed = yaml.load(text, StringLoader)
            if isinstance(parsed, QuotedString):
                return parsed
    return None if text in YAML_NULLS else text


def _to_dotlist_syntax(words: Iterable[str]) -> Iterator[str]:
    """Rewrite `--key value`, `--key=value` and `--key` as `key=value`, leaving other arguments unchanged."""
    key = ""  # the name of the option whose values are being collected
    values: list[str] = []
    for word in (*words, "--"):  # the extra word completes the last option
        if key and not word.startswith("-") and "=" not in word:
            values.append(word)
            continue
        if key:  # the previous option has no more values
            joined = ", ".join(values) or "true"  # an option without a value is a flag
            yield f"{key}=[{joined}]" if len(values) > 1 else f"{key}={joined}"
        name, equals, value = word.lstrip("-").partition("=")
        key, values = "", []
        if not word.startswith("-"):
            yield word
        elif equals:
            yield f"{name.replace('-', '_')}={value}"
        else:
            key = name.replace("-", "_")  # its values follow in the next words
