"""YAML config files: reading them, generating templates, and saving the settings of a run."""

import dataclasses
import json
import logging
import os
import re
import textwrap
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, TextIO

from .._utils.hints import ConfigKeys, render
from .._utils.logs import log_and_ignore
from ..errors import SettingsError, one_line_message, redact_location
from ..messages import ALIASES, Hint, shell_quote
from ..storage.atomic_write import short_hash
from ..storage.paths.locations import absolute_path
from ..storage.text_files import read_text_file
from .parsing import check_not_empty, get_model_setting, get_ordered_fields, get_setting_names
from .questions import mark_unquoted_question
from .run_settings import RunSettings
from .sampling_choices import list_unused_settings
from .shared import is_shared
from .validation import list_choices
from .vision_language_settings import VisionLanguageSettings, count_requests

log = logging.getLogger(__name__)

FEATURE_KEY = "feature"
YAML_SUFFIXES = (".yaml", ".yml")
# Run settings that determine inputs and outputs. The others, such as devices, are specific to a machine.
SAVED_RUN_SETTINGS = (
    *("recipe", "output_path", "on_extraction", "layout"),
    *("input_root", "pattern", "recursive", "source_fps", "column_map", "show_pred"),
)
MAPPING_SETTINGS = ("column_map", "model_kwargs")  # a mapping under these keys is a value, and not a section
OUTPUT_KEYS = ("output_path", "output")
LINE_WIDTH = 110
MAX_CONFIG_CHARACTERS = 10_000_000  # PyYAML needs up to several hundred times as much memory
SNAPSHOT_NAME = re.compile(r".+-[0-9a-f]{8}\.yaml")
SNAPSHOT_COMMENT = "# The settings of a run."
OUTPUT_FOLDER_MARKS = ("outcomes.jsonl", ".video_features")


def read_config(file: str, where: str) -> dict[str, Any]:
    """Read a YAML file into a flat dict: `weights: {rgb: a.pt}` becomes `{"weights.rgb": "a.pt"}`.

    Values are strings, lists or None (see `yaml_loader`). An invalid file raises SettingsError, whose message starts
    with `where`, a description of the file.
    """
    import yaml

    from .yaml_loader import AliasLimitError, StringLoader

    text = read_text_file(file, where, read=_read_limited)
    try:
        loader = StringLoader(text)
        root = loader.get_single_node()
        duplicate = None if root is None else next(_duplicate_keys(root), None)
        document = None if root is None else loader.construct_document(root)
    except AliasLimitError as error:
        raise SettingsError(f"{where}: {error}; use fewer aliases") from None
    except (yaml.YAMLError, ValueError) as error:  # ValueError: from an explicit tag, as in `!!int many`
        raise SettingsError(f"{where}: not a YAML file ({_describe_yaml_error(error)})") from None
    except RecursionError:
        raise SettingsError(f"{where}: a value is nested too deeply, or contains itself") from None
    if document is None:
        return {}
    if not isinstance(document, dict):
        excerpt = one_line_message(ValueError(document))[:60]
        raise SettingsError(f"{where}: expected lines of key: value, found {excerpt!r}")
    if duplicate is not None:
        raise SettingsError(f"{where}: {duplicate} is given more than once")
    if document.pop("config", None) is not None:
        raise SettingsError(f"{where}: a config file cannot include another one; remove the key `config`")
    if text.startswith(SNAPSHOT_COMMENT):
        document = _upgrade_snapshot(document)
    document = _follow_moved_folder(document, absolute_path(Path(file).expanduser()), text)
    return {key: mark_unquoted_question(key, value) for key, value in _flatten(document, where)}


def _read_limited(file: TextIO) -> str:
    text = file.read(MAX_CONFIG_CHARACTERS + 1)
    if len(text) > MAX_CONFIG_CHARACTERS:
        hint = Hint("if it lists videos, move them into a text file for {file_with_video_paths}")
        raise SettingsError(f"too long: the limit is {MAX_CONFIG_CHARACTERS:,} characters", hints=[hint])
    return text


def _upgrade_snapshot(document: dict[Any, Any]) -> dict[Any, Any]:
    """Give a config that 0.15 or an older release has saved its meaning: `as_stored` did not exist, and was implied."""
    features = document.get(FEATURE_KEY)
    upgraded = dict(document)
    for name in features if isinstance(features, list) else []:
        section = document.get(str(name))
        if isinstance(section, dict):
            upgraded[str(name)] = {"as_stored": "true", **section}
    return upgraded


def _follow_moved_folder(document: dict[Any, Any], file: Path, text: str) -> dict[Any, Any]:
    """If a run saved this config in an output folder that was moved or copied since, update the config's paths."""
    key = next((key for key in OUTPUT_KEYS if key in document), "")
    saved = document.get(key)
    folder = file.parent.parent
    if not isinstance(saved, str) or not _is_in_output_folder(file):
        return document
    if os.path.realpath(saved) == os.path.realpath(folder) or not _was_saved_in(saved, file, text):
        return document
    log.debug("%s was saved in %s, which is now %s", file.name, redact_location(saved), folder)
    if Path(saved).is_absolute():
        document = _move_paths(document, saved, folder)
    return document | {key: str(folder)}


def _is_in_output_folder(file: Path) -> bool:
    """Return whether a file is where a run saves its config. A project may have its own folder `configs`."""
    if file.parent.name != "configs" or not SNAPSHOT_NAME.fullmatch(file.name):
        return False
    return any(os.path.lexists(file.parent.parent / name) for name in OUTPUT_FOLDER_MARKS)


def _was_saved_in(output_path: str, file: Path, text: str) -> bool:
    """Return whether a config's `output_path` is the one that its run saved, and not one that the user entered."""
    import yaml

    with log_and_ignore((yaml.YAMLError, TypeError, ValueError), log, "%s has been edited", file):
        settings = yaml.safe_load(text)
        if file.stem.endswith(tuple(_hash_settings(settings, has_server=served) for served in (False, True))):
            return True
    # The file has been edited, perhaps in another line. Look for signs of a move or a copy.
    old = Path(output_path)
    if not old.is_absolute() or old.name != file.parent.parent.name:
        return False
    return not os.path.lexists(old.parent) or os.path.lexists(old / file.parent.name / file.name)


def _move_paths(value: Any, old_folder: str, new_folder: Path) -> Any:
    """Replace each path in a YAML value, if there is a file at the same place relative to the new output folder."""
    move = partial(_move_paths, old_folder=old_folder, new_folder=new_folder)
    if isinstance(value, dict):
        return {move(key): move(item) for key, item in value.items()}  # a model's section may be named by its folder
    if isinstance(value, list):
        return [move(item) for item in value]
    if isinstance(value, str) and Path(value).is_absolute() and Path(value).drive == Path(old_folder).drive:
        moved = os.path.normpath(new_folder / os.path.relpath(value, old_folder))
        if os.path.lexists(moved):
            return type(value)(moved)
    return value


def _hash_settings(settings: Any, *, has_server: bool) -> str:
    """Return the digest in a saved config's file name."""
    return short_hash(json.dumps(settings, sort_keys=True) + ("server" if has_server else ""), 8)


def _describe_yaml_error(error: Exception) -> str:
    """Return the position and cause of an error. PyYAML's own message quotes the file, which may hold a password."""
    mark, problem = getattr(error, "problem_mark", None), getattr(error, "problem", None)
    return f"line {mark.line + 1}, column {mark.column + 1}: {problem}" if mark and problem else one_line_message(error)


def _duplicate_keys(node: Any, name: str = "") -> Iterator[str]:
    """Yield duplicate keys at any depth. PyYAML would silently keep the last value."""
    if node.id != "mapping":
        return
    seen = set[str]()
    for key, value in node.value:
        dotted_key = f"{name}{key.value}"
        if dotted_key in seen:
            yield dotted_key
        seen.add(dotted_key)
        yield from _duplicate_keys(value, f"{dotted_key}.")


def _flatten(document: dict[Any, Any], where: str) -> Iterator[tuple[str, Any]]:
    """Yield the values of nested mappings with dotted keys. Raises SettingsError for an empty `output_path`."""
    for key, value in document.items():
        setting = str(key).rpartition(".")[2].replace("-", "_")
        if isinstance(value, dict) and setting not in MAPPING_SETTINGS:
            yield from ((f"{key}.{part}", inner) for part, inner in _flatten(value, where))
        else:
            if key in OUTPUT_KEYS and isinstance(value, str):
                check_not_empty(f"{where}: {key}", value)
            yield str(key), value


def resolve_run_aliases(values: Mapping[str, Any], classes: Iterable[type[Any]]) -> dict[str, Any]:
    """Replace the keys `output`, `format` and `from_list` with the full names, unless a model has such a setting."""
    own_names = _list_own_names(classes)
    resolved = dict(values)
    for setting in ("output_path", "on_extraction", "file_with_video_paths"):
        alias = ALIASES[setting]
        if alias in resolved and alias not in own_names:
            if setting in resolved:
                raise SettingsError(f"{alias} and {setting} are the same setting: give only one of them")
            resolved[setting] = resolved.pop(alias)
    return resolved


def _list_own_names(classes: Iterable[type[Any]]) -> set[str]:
    return {name for cls in classes for name in get_setting_names(cls)}


def _choose_key(name: str, classes: Collection[type[Any]]) -> str:
    """Return the key to write for a setting: its option's name, unless a model has another setting of that name."""
    selects_model = name == "finetuned_on" and name in map(get_model_setting, classes)
    alias = ALIASES.get("model_name" if selects_model else name, name)
    return name if alias in _list_own_names(classes) else alias


def split_setting_name(key: str, names: Iterable[str]) -> tuple[str, str]:
    """Split a key such as `clip.batch_size` into an extractor's name and a setting's name.

    The extractor is "" if the key starts with none of `names`. Extractor names may contain dots, so the longest match
    wins: `resnet18.a1_in1k.layer` belongs to `resnet18.a1_in1k`, not to `resnet18`.
    """
    name = max((name for name in names if key.startswith(f"{name}.")), key=len, default="")
    if not name:
        return "", key
    return name, key.removeprefix(f"{name}.")


def normalize_setting_name(key: str, names: Collection[str]) -> str:
    """Replace hyphens with underscores, except in the name of an extractor, as in `my-feature.batch-size`."""
    if key in names:
        return key
    name, setting = split_setting_name(key, names)
    setting = setting.replace("-", "_")
    return f"{name}.{setting}" if name else setting


def render_config_template(
    classes: Mapping[str, type[Any]], defaults: Mapping[str, Any], values: Mapping[str, Any]
) -> str:
    """Return a config file that lists every setting with its help text, commented out unless it is required.

    Args:
        classes: The settings class of each extractor, by name.
        defaults: Overrides for the defaults of `RunSettings`.
        values: Settings to fill in, keyed by `name.setting`.
    """
    several = len(classes) > 1
    names = list(classes)
    lines = [
        "# video-features config. Lines that start with #name: show defaults; remove the # to change one.",
        f"{FEATURE_KEY}: {_to_inline_yaml(names if several else names[0])}",
    ]
    for name, cls in classes.items():
        lines += ["", f"# ---- settings of {name} ----"]
        if several:
            lines.append(f"{name}:")
        for field in get_ordered_fields(cls):
            value = values.get(f"{name}.{field.name}")
            key = _choose_key(field.name, [cls])
            lines += _template_lines(cls, field, key, field.default, indent="  " if several else "", value=value)
    lines += ["", "# ---- settings of the run ----"]
    for field in dataclasses.fields(RunSettings):
        key = _choose_key(field.name, classes.values())
        lines += _template_lines(RunSettings, field, key, defaults.get(field.name, field.default), indent="")
    return "\n".join(lines) + "\n"


def _template_lines(
    cls: type, field: dataclasses.Field[Any], key: str, default: Any, *, indent: str, value: Any = None
) -> Iterator[str]:
    """Yield the lines for one setting: its help, its choices and its `value`.

    If `value` is None, the last line shows the default, commented out.
    """
    yield ""
    prefix = f"{indent}# "
    help = render(field.metadata["help"], ConfigKeys())
    yield from textwrap.wrap(help, LINE_WIDTH, initial_indent=prefix, subsequent_indent=prefix)
    if choices := list_choices(cls, field.name):
        yield f"{prefix}Choices: {', '.join(choices)}"
    if value is not None:
        yield f"{indent}{key}: {_to_inline_yaml(value)}"
    elif field.name == "model_name" and not default:
        yield f"{indent}{key}: null  # must be set"
    elif example := field.metadata.get("example_part"):
        yield f"{indent}{key}:  # must be set"
        yield f"{indent}  #{example}"
    elif parts := field.metadata["parts"]:  # a setting with named entries, such as `weights: {rgb: …, flow: …}`
        entries = ", ".join(f"{part}: null" for part in parts)
        yield f"{indent}#{key}: {{{entries}}}"
    else:
        yield f"{indent}#{key}: {_to_inline_yaml(default)}"


def _to_inline_yaml(value: Any) -> str:
    import yaml

    if isinstance(value, str):
        value = str(value)  # PyYAML rejects a subclass
    return yaml.safe_dump(value, default_flow_style=True, width=float("inf")).removesuffix("...\n").strip()


class ConfigSnapshot:
    """The settings of a run, as a config file that reproduces it.

    It holds every setting that affects the features, other feature settings that differ from their defaults, and
    `SAVED_RUN_SETTINGS`. Paths are absolute, and URLs are redacted.

    Args:
        by_name: {extractor name: its settings}. The names must not depend on the working directory.
        features: The feature names to put into the file name. By default, the keys of `by_name`.
        left_open: {extractor name: the settings that `--fast` or a checkpoint has chosen}. They are not saved, because
            a saved value counts as the user's choice.
        own_models: The keys of `by_name` that are the user's own models. A config file cannot load them.

    Attributes:
        name: The file name. Equal settings produce the same name and content.
    """

    def __init__(
        self,
        run: RunSettings,
        by_name: Mapping[str, Any],
        features: Sequence[str] = (),
        left_open: Mapping[str, Collection[str]] | None = None,
        own_models: Collection[str] = (),
    ) -> None:
        """Collect a run's settings as YAML values, and derive a file name from their hash."""
        self._settings: dict[str, Any] = {FEATURE_KEY: list(by_name)}
        classes = [type(settings) for settings in by_name.values()]
        for name in SAVED_RUN_SETTINGS:
            value = getattr(run, name)
            if value in (None, False):
                continue
            if name == "recipe" and str(value).lower().endswith(YAML_SUFFIXES):
                value = Path(value).expanduser()  # a Path is saved as an absolute path
            if name == "on_extraction":
                value = value.removeprefix("save_")  # as `--format` lists it
            self._settings[_choose_key(name, classes)] = _to_yaml_value(value)
        for name, settings in by_name.items():
            omitted = left_open.get(name, ()) if left_open else ()
            self._settings[name] = _to_yaml_section(settings, [*omitted, *list_unused_settings(settings)])
        self._own_models = own_models
        # The address is not saved. Without it, the command would load a local model of the same name.
        self._has_server = any(map(count_requests, by_name.values()))
        digest = _hash_settings(self._settings, has_server=self._has_server)
        self.name = f"{'-'.join(features or by_name)[:100]}-{digest}.yaml"

    def as_text(self) -> str:
        import yaml

        command = "video-features extract --config THIS_FILE PATH…"
        if self._has_server:
            command = "video-features extract --config THIS_FILE --server URL PATH…"
        if self._own_models:
            names = self._settings[FEATURE_KEY]
            features = ",".join(f"FILE_OF_{name}.py" if name in self._own_models else name for name in names)
            command = command.replace("extract", f"extract {shell_quote(features)}")
        comment = f"{SNAPSHOT_COMMENT} To repeat it: {command}\n"
        return comment + yaml.safe_dump(self._settings, sort_keys=False, allow_unicode=True, width=LINE_WIDTH)


def _is_saved(settings: Any, field: dataclasses.Field[Any]) -> bool:
    """Return whether a feature setting belongs in the saved config file."""
    value = getattr(settings, field.name)
    if field.name == "weights":
        return value is not None
    if field.metadata.get("is_private"):  # output folders are shared
        return False
    if field.name == "steps" and isinstance(settings, VisionLanguageSettings) and value == 1:
        return False  # it is the default, and would exclude `every`
    if field.name == "salvage" and is_shared(settings, field.name):  # a retry with it is the same run
        return False
    return bool(field.metadata["changes_values"]) or value != field.default


def _to_yaml_section(settings: Any, omitted: Collection[str]) -> dict[str, Any]:
    """Return the settings of one feature as they are saved in a config file."""
    section = {}
    for field in dataclasses.fields(settings):
        value = getattr(settings, field.name)
        if _is_saved(settings, field) and field.name not in omitted:
            section[_choose_key(field.name, [type(settings)])] = _to_yaml_value(value)
    return section


def _to_yaml_value(value: Any) -> Any:
    """Convert a value to plain YAML types, with absolute paths and redacted URLs."""
    if isinstance(value, Mapping):
        if list(value) == [""]:  # a single checkpoint, saved as a plain path
            return _to_yaml_value(value[""])
        return {str(key): _to_yaml_value(item) for key, item in value.items()}
    if isinstance(value, (tuple, list)):
        return [_to_yaml_value(item) for item in value]
    if isinstance(value, Path):
        return str(absolute_path(value))
    if isinstance(value, str):
        return redact_location(value)
    return value if value is None or isinstance(value, (bool, int, float)) else str(value)
