"""Logging setup, error messages and exit statuses of the command lines."""

import io
import json
import logging
import os
import re
import sys
import traceback
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import click

from .._utils.hints import EXTRACT, CommandOptions, naming_unsupported_libraries, render, running_command
from .._utils.logs import PACKAGE, VERBOSE_FLAGS, get_record_message, is_verbose, log_traceback, route_hub_logs
from .._utils.option_names import find_spellings
from .._utils.signals import EXIT_INTERRUPTED
from ..errors import (
    MissingInputError,
    SettingsError,
    UnexpectedError,
    VideoFeaturesError,
    error_message,
    escape_unprintable,
    iter_causes,
    redact_urls,
)
from ..messages import ALIASES, Message, either, shell_quote, to_message
from ..models import lookup, registry
from ..models.custom.model_file import is_model_file
from ..settings import unknown_name_message
from ..settings.parsing import get_setting_names, is_known_setting
from ..settings.sampling_choices import explain_missing_setting
from ..settings.shared import SAMPLING_GROUPS, Group, get_group
from ..settings.usual_names import TIME_RANGE_NAMES, Advice, find_advice
from ..settings.vision_language_settings import VisionLanguageSettings
from ..weights.adapters import suggest_saved_models
from .repeated_options import warn_about_repeated_options

log = logging.getLogger(__name__)

TRACEBACK_HINT = "--verbose shows the traceback"
EXIT_OK, EXIT_FAILED, EXIT_USAGE = 0, 1, 2
MAX_NAMED_FEATURES = 3  # in the message about a setting of other features
MODEL_SUFFIXES = (
    *(".bin", ".ckpt", ".engine", ".gguf", ".h5", ".keras", ".mlmodel", ".onnx", ".pb", ".pt", ".pt2", ".pth"),
    *(".safetensors", ".tflite", ".torchscript", ".xml"),
)
# Advice for options that users may expect but that do not exist. Each key is a space-separated list of option names.
# `USUAL_NAMES` has further advice, which also applies to the Python API.
COMMAND_ADVICE: Advice = {
    "i input video videos video_paths": either("write the paths after the feature, without an option"),
    f"{TIME_RANGE_NAMES} t to": either(
        "for time ranges, use --from-list with a CSV file that has the columns path, start_seconds and end_seconds"
    ),
}


def sanitize_message(message: str) -> str:
    """Render a message, redact its URLs, and escape unprintable characters except for line breaks."""
    text = redact_urls(render(message))
    return "\n".join(escape_unprintable(line) for line in text.split("\n"))


@contextmanager
def handle_errors(*, as_json: bool = False, quiet: bool = False) -> Iterator[None]:
    """Set up logging, and turn errors and Ctrl-C into a one-line message and an exit status."""
    to_stderr = logging.StreamHandler()
    to_stderr.setFormatter(_TextFormatter())
    logging.basicConfig(level=logging.WARNING, handlers=[to_stderr])
    if logging.getLogger(PACKAGE).level != logging.DEBUG:  # set by `--verbose`
        logging.getLogger(PACKAGE).setLevel(logging.WARNING if quiet else logging.INFO)
    route_hub_logs()
    if as_json:
        for handler in logging.getLogger().handlers:
            handler.setFormatter(_JsonFormatter())
    _configure_standard_streams()
    try:
        with naming_unsupported_libraries():
            yield
    except click.ClickException, click.Abort, click.exceptions.Exit:  # `RootGroup.main` handles them
        raise
    except KeyboardInterrupt:
        click.echo(json.dumps({"event": "interrupted"}) if as_json else "interrupted", err=True)
        sys.exit(EXIT_INTERRUPTED)
    except BrokenPipeError:  # standard output was closed, as by `head`
        if sys.__stdout__ is not None:  # Python flushes it again at exit
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.__stdout__.fileno())
        sys.exit(EXIT_FAILED)
    except SystemExit as error:
        calls = list(traceback.walk_tb(error.__traceback__))
        caller, line = calls[-1]
        if caller.f_globals.get("__name__") == "_sitebuiltins":  # the built-in `exit` or `quit`
            caller, line = calls[-2]
        package = caller.f_globals.get("__name__", "").partition(".")[0]
        if error.code not in (None, EXIT_OK) or package in (PACKAGE, "click"):
            raise
        cause = f"{caller.f_code.co_filename}, line {line}: exit() has ended the command before it was finished"
        _print_error(VideoFeaturesError(cause, hints=["raise an exception in the model instead"]), as_json=as_json)
        sys.exit(EXIT_FAILED)
    except Exception as error:
        _print_error(error, as_json=as_json)
        sys.exit(_choose_exit_status(error))


def _choose_exit_status(error: Exception) -> int:
    """Return EXIT_USAGE for invalid settings, and EXIT_FAILED for other errors, including a missing input file."""
    is_missing = any(isinstance(cause, MissingInputError) for cause in iter_causes(error))
    return EXIT_USAGE if isinstance(error, SettingsError) and not is_missing else EXIT_FAILED


def _print_error(error: Exception, *, as_json: bool) -> None:
    log_traceback(log, "The command failed", error)
    if not isinstance(error, VideoFeaturesError):
        error = UnexpectedError(Message("unexpected {}", error_message(error)))
    hides_traceback = isinstance(error, UnexpectedError) and not is_verbose()
    message = to_message(error_message(error), hints=[TRACEBACK_HINT] if hides_traceback else [])
    if as_json:
        click.echo(json.dumps({"event": "error", "message": render(message)}), err=True)
    else:
        click.secho(f"Error: {sanitize_message(message)}", fg="red", err=True)


def enable_verbose_logging() -> None:
    logging.getLogger(PACKAGE).setLevel(logging.DEBUG)


def add_verbose_option(command: click.Command) -> click.Command:
    """Add `-v` and `--verbose` to a command and its subcommands. A flag that a plug-in already uses is left out."""

    def enable(context: click.Context, option: click.Parameter, is_given: bool) -> None:
        if is_given:
            enable_verbose_logging()

    taken = {name for param in command.params for name in param.opts}
    flags = [flag for flag in VERBOSE_FLAGS if flag not in taken]
    help = "Print debug messages and tracebacks."
    command.params.append(
        click.Option(flags, is_flag=True, is_eager=True, expose_value=False, callback=enable, help=help)
    )
    if isinstance(command, click.Group):
        for subcommand in command.commands.values():
            add_verbose_option(subcommand)
    return command


class RootGroup(click.Group):
    """Applies `handle_errors` to every command and to usage errors. `FEATURE PATH…` means `extract FEATURE PATH…`."""

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the command that the first argument names. A feature, a model or a path there implies `extract`."""
        name = args[0]
        # `resilient_parsing` is set during shell completion. `running_command` lets messages name the command's
        # options.
        if name in self.commands and not ctx.resilient_parsing:
            ctx.with_resource(running_command(get_command_options(self.commands[name], args)))
            warn_about_repeated_options(self.commands[name], args[1:], ctx)
        if name in self.commands or ctx.resilient_parsing:
            return super().resolve_command(ctx, args)
        # No command name has a digit, a dot or a slash, so such a word is a model or a path, which `extract` handles.
        if set(registry.split(name)) <= set(lookup.list_names()) or re.search(r"[\d./]", name):
            ctx.with_resource(running_command(get_command_options(self.commands["extract"], args)))
            return "extract", self.commands["extract"], args
        check_not_a_path(name)
        known = [*self.list_commands(ctx), *lookup.list_names()]
        see = _format_help_command(ctx)
        raise SettingsError(lookup.explain_unknown_name("command or feature", name, known, see=see))

    def main(self, *arguments: Any, **options: Any) -> Any:
        logging.getLogger(PACKAGE).setLevel(logging.NOTSET)  # undo `--verbose` from an earlier command in this process
        with handle_errors(as_json="--log-json" in sys.argv):
            try:
                sys.exit(super().main(*arguments, **{**options, "standalone_mode": False}))
            except click.UsageError as error:
                raise _to_settings_error(error) from None
            except click.Abort:  # click's exception for Ctrl-C
                raise KeyboardInterrupt from None

    def invoke(self, ctx: click.Context) -> Any:
        # Catch Ctrl-C before click does, which would print an extra blank line.
        with handle_errors(as_json="--log-json" in sys.argv):
            return super().invoke(ctx)


def get_command_options(command: click.Command, args: Sequence[str] = ()) -> CommandOptions:
    """Return the options that a command's messages may mention, and how the user spelled them in `args`."""
    written = [word.partition("=")[0] for word in args if word.startswith("--")]
    if command.name == "extract":  # its options are generated from the settings
        return CommandOptions(None, find_spellings(written), args)
    commands = [command, *command.commands.values()] if isinstance(command, click.Group) else [command]
    options = {"--help"}
    for subcommand in commands:
        for param in subcommand.params:
            options.update(param.opts, param.secondary_opts)
    return CommandOptions(frozenset(options), find_spellings(written))


def check_not_a_path(word: str) -> None:
    """Raise SettingsError if an argument that should be a feature looks like a path."""
    if word.lower().endswith(MODEL_SUFFIXES) and not os.path.isdir(word):  # noqa: PTH112  # never raises
        raise SettingsError(
            f"{word}: this kind of model file cannot be run",
            hints=[
                "give a Python file that loads it, a folder saved by timm, open_clip or transformers, "
                "or a feature with a checkpoint as --weights",
                registry.ADD_MODEL_HINT,
            ],
        )
    if lookup.is_input_path(word):
        raise SettingsError(
            f"{word}: expected a feature before the path, as in `video-features extract clip {shell_quote(word)}`; "
            "`video-features models` lists the features",
            hints=suggest_saved_models(Path(word)),
        )


class _TextFormatter(logging.Formatter):
    def formatMessage(self, record: logging.LogRecord) -> str:
        return render(get_record_message(record))

    def format(self, record: logging.LogRecord) -> str:
        prefix = "" if record.levelno == logging.INFO else f"{record.levelname.capitalize()}: "
        text = prefix + super().format(record).removeprefix(prefix)  # the Hub's warnings already have the prefix
        return sanitize_message(text)


class _JsonFormatter(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        message = redact_urls(render(get_record_message(record)))
        return json.dumps({"event": record.levelname.lower(), "message": message})


def _configure_standard_streams() -> None:
    for stream in (sys.stdout, sys.stderr):
        if not isinstance(stream, io.TextIOWrapper):
            continue
        # On Windows, Python writes to files and pipes in a legacy code page, which lacks `→` and most file names.
        if sys.platform == "win32" and "PYTHONIOENCODING" not in os.environ:
            stream.reconfigure(encoding="utf-8")
        stream.reconfigure(errors="backslashreplace")  # a file name that cannot be encoded must not stop a run


def _to_settings_error(error: click.UsageError) -> SettingsError:
    """Convert click's error to a one-line message that suggests similar options or points to `--help`."""
    message = error.format_message()
    context = error.ctx
    if context is not None and message == context.get_help():  # called without arguments
        click.echo(message, err=True)
        sys.exit(error.exit_code)
    if context is not None and isinstance(error, click.NoSuchOption):
        # The command's context has closed, so `render` must be told to spell settings as options.
        return SettingsError(render(_explain_unknown_option(error.option_name, context), EXTRACT))
    message = " ".join(message.split()).replace(". Choose from:", ": choose from")
    message = f"{message[:1].lower()}{message[1:].rstrip('.')}"
    return SettingsError(f"{message}; see `{_format_help_command(context)}`" if context else message)


def _explain_unknown_option(option: str, context: click.Context) -> str:
    """Return the message for an unknown option: what to use instead, which features have it, or similar options."""
    if context.parent is not None and context.parent.command.name == "extract":
        explanation = _explain_unknown_extract_option(option, context)
        if explanation is not None:
            return explanation
    visible = [param for param in context.command.params if not getattr(param, "hidden", True)]
    names = (name for param in visible for name in param.opts if name.startswith("--"))
    return unknown_name_message("option", option, [*names, "--help"], see=_format_help_command(context))


def _explain_unknown_extract_option(option: str, context: click.Context) -> str | None:
    """Explain an option that belongs to another tool or another feature. Returns None for any other option."""
    feature = str(context.command.name)  # a subcommand of `extract` is named after its features
    param_names = [str(param.name) for param in context.command.params]
    word = option.lstrip("-").replace("-", "_")
    if word in param_names:  # the setting's option has another name, such as --fps
        return None
    advice = find_advice(feature, word, param_names, COMMAND_ADVICE)
    if advice is not None:
        return Message("unknown option {!r}: {}", option, advice)

    see = _format_help_command(context)
    setting = next((name for name, alias in ALIASES.items() if alias == word), word)
    if feature in registry.names() and not is_model_file(str(context.info_name)):  # whose model may be named `caption`
        explanation = _explain_setting_of_other_features(setting, option, feature, see=see)
        if explanation is not None:
            return explanation
    is_sampling_option = get_group(setting) in (Group.RATE, Group.SEGMENTS, *SAMPLING_GROUPS)
    if is_sampling_option and setting not in param_names:
        return f"{option} does not apply to {feature}; see `{see}`"
    return None


def _explain_setting_of_other_features(setting: str, option: str, feature: str, *, see: str) -> str | None:
    """Explain why `feature` lacks a setting, or name the features that have it. Returns None if no feature has it."""
    if setting == "model_name":
        return (
            f"{feature} has no choice of models: remove {option}, or put the model in place of {feature}, as in "
            "`video-features extract MODEL PATH…`"
        )
    cls = registry.family(feature).Settings
    explanation = explain_missing_setting(setting, feature, cls, option)
    has_own_reason = issubclass(cls, VisionLanguageSettings) or get_group(setting) in (*SAMPLING_GROUPS, Group.SIZE)
    if explanation is not None and has_own_reason:
        return explanation
    classes = {name: registry.family(name).Settings for name in registry.installed()}
    owners = [name for name in classes if is_known_setting(setting, get_setting_names(classes[name]))]
    if not owners:
        return None
    others = ", ".join(owners[:MAX_NAMED_FEATURES])
    if len(owners) > MAX_NAMED_FEATURES:
        others += " and others"
    return f"{option} is a setting of {others}, but not of {feature}; see `{see}`"


def _format_help_command(context: click.Context) -> str:
    """Return the command line that prints the help. The subcommand is quoted, since it may be a model file's path."""
    if context.parent is None:
        return f"{context.command_path} --help"
    return f"{context.parent.command_path} {shell_quote(str(context.info_name))} --help"
