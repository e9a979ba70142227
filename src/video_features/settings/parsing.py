"""Converts command-line strings and Python values to the annotated types of settings."""

import dataclasses
import functools
import logging
import os
import re
import typing
from collections.abc import Callable, Collection, Container, Iterable, Iterator, Mapping
from fractions import Fraction
from functools import lru_cache
from pathlib import Path
from typing import Any

from .._utils.data_frames import COLUMN_HINT, SAVE_HINT, reject_data_frame
from .._utils.introspection import get_annotations
from .._utils.option_names import BOOLEANS
from ..errors import SettingsError, short_repr
from ..messages import Hint, Message, Setting, join_messages
from ..model_info.trained_inputs import AUTO_STEP
from ..storage.paths.locations import Location, parse_location
from .column_map import ColumnMap, parse_column_map
from .feature_settings import FeatureSettings, FrameStep, LayerNumbers, ModuleNames
from .model_kwargs import ModelKwargs, parse_model_kwargs
from .player_defaults import AUTO
from .questions import Questions, add_questions
from .sampling_choices import check_given_settings, explain_missing_setting
from .usual_names import PYTHON_ADVICE, unknown_setting_message
from .validation import Switch, check_declarations, get_type_hints, literal_values, union_members
from .video_model_settings import UNSUPPORTED_SETTINGS, VideoModelSettings
from .yaml_values import QuotedString, RawMapping

log = logging.getLogger(__name__)


ANY_PART = "NAME"  # stands for a part that the user names, as in `questions.NAME`
NULL_WORDS = ("null", "none")
MAX_SUGGESTED_CHARACTERS = 300  # a longer value is not repeated in a hint
MAX_EXPONENT = 400  # larger than any float; Fraction("1e999999999") would exhaust memory


class ByteSize(int):
    """A number of bytes, which users may write as "4GB"."""


def _means_none(value: Any, target: Any) -> bool:
    """Return whether a value is None, `null` or `none`. For a string setting, a quoted "null" is ordinary text."""
    if not isinstance(value, str):
        return value is None
    if isinstance(value, QuotedString) and target in STRING_TYPES:
        return False
    return value.strip().lower() in NULL_WORDS


def coerce(name: str | Setting, value: Any, annotation: Any) -> Any:
    """Convert the value of the setting `name` to its annotated type, or raise SettingsError.

    The type alone decides how a string is read: "5" is 5 for an int, "null" is None for an optional type, and "12:30"
    is a string, a folder or 750 seconds. Choices are checked later, by the settings class.
    """
    if annotation == Switch and value == AUTO:
        return AUTO
    # For a Literal, take the types of its values: `Literal[1, 2]` is parsed as an int.
    allowed_types = tuple(map(type, literal_values(annotation))) or union_members(annotation)
    if isinstance(value, str):
        check_not_empty(name, value)
        if "\0" in value:
            raise SettingsError(Message("{} contains a NUL character: {}", name, short_repr(value)))
    if Path in allowed_types and str in allowed_types:
        target_type: Any = Location  # a local path or a URL
    else:
        target_type = next(allowed for allowed in allowed_types if allowed is not type(None))
    if target_type in STRING_TYPES:  # the other types cannot be converted from a DataFrame
        reject_data_frame(name, value, COLUMN_HINT if target_type == tuple[str, ...] else SAVE_HINT)
    if _means_none(value, target_type):
        if type(None) in allowed_types:
            return None
        raise SettingsError(Message("{} needs a value", name))
    if target_type is ColumnMap:  # which has its own error messages
        return parse_column_map(value) or None
    if target_type is ModelKwargs:
        return parse_model_kwargs(value) or None
    if target_type not in _CONVERTERS:
        supported = "int, float, bool, str, Path, a Literal, or tuple[X, ...] of int, float or str"
        raise SettingsError(
            f"{name} has the type {target_type}, which a setting cannot have: declare it as {supported}"
        )
    if target_type is float and str(name).endswith("_seconds"):
        value = _parse_time(value)
    try:
        return _CONVERTERS[target_type](value)
    # RuntimeError: an unknown user in `~name`, or a RecursionError from deeply nested brackets.
    except ValueError, TypeError, LookupError, ArithmeticError, RuntimeError:
        cause = Message("{} must be {}, got {}", name, _DESCRIPTIONS[target_type], short_repr(value))
        raise SettingsError(cause, hints=_suggest_modules(name, value)) from None


def _suggest_modules(name: str | Setting, value: Any) -> list[Hint]:
    """Return a hint if `layer` or `layers` has names in place of numbers."""
    setting = name.name if isinstance(name, Setting) else name
    text = ",".join(map(str, value)) if isinstance(value, list | tuple) else value
    if setting not in ("layer", "layers") or not isinstance(text, str) or not re.search("[A-Za-z]", text):
        return []
    if len(text) > MAX_SUGGESTED_CHARACTERS:
        return [Hint("to select submodules by name, use {modules}")]
    return [Hint("to select submodules by name, use {modules}", modules=text)]


def check_not_empty(name: str | Setting, value: str) -> None:
    """Reject an empty string, which is more likely a mistake than a request for the default."""
    if not value.strip():
        raise SettingsError(Message("{} is empty; was a shell variable unset? (null means: not set)", name))


def drop_empty_values(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Drop empty strings, which come from unset shell variables, with a warning for each.

    An empty `output_path` raises SettingsError instead, because the features would be written to the wrong folder.
    """
    kept = {}
    for name, value in settings.items():
        if not isinstance(value, str) or value.strip():
            kept[name] = value
            continue
        if name == "output_path":
            check_not_empty(Setting(name), value)
        log.warning(Message("{} is empty and counts as not set; is a shell variable unset?", Setting(name)))
    return kept


def _to_int(value: Any) -> int:
    number = _to_fraction(value)
    if number.denominator != 1:
        raise ValueError
    return int(number)


def _to_float(value: Any) -> float:
    return float(_to_fraction(value))


def _to_fraction(value: Any) -> Fraction:
    """Parse a number such as "0.5", "1e-3" or "30000/1001" (FFmpeg's notation for frame rates)."""
    if isinstance(value, bool):
        raise ValueError
    text = re.sub(r"(?<=\d)_(?=\d)", "", str(value).strip())  # 1_000
    if re.match("[-+]?0[xob]", text, re.IGNORECASE):
        return Fraction(int(text, 0))
    exponent = re.search(r"e([-+]?\d+)", text, re.IGNORECASE)
    if exponent is not None and abs(int(exponent[1])) > MAX_EXPONENT:
        raise OverflowError
    return Fraction(text)


def _parse_time(value: Any) -> Any:
    """Convert a time such as "1:30" or "01:02:03.5" to seconds. Other values are returned unchanged."""
    if isinstance(value, str) and re.fullmatch(r"\d+(:[0-5]?\d){1,2}(\.\d*)?", value.strip(), re.ASCII):
        seconds = Fraction(0)
        for part in value.split(":"):
            seconds = 60 * seconds + Fraction(part)
        return seconds
    return value


def _to_bytes(value: Any) -> ByteSize:
    """Parse a size such as 4G, 4GB, 4GiB or a plain number of bytes."""
    match = re.fullmatch(r"(.*?)\s*([kmgt]?)(i?)(b?)", str(value).strip(), re.IGNORECASE)
    if match is not None:
        number, prefix, binary, letter_b = match.groups()
        if prefix or letter_b:
            base = 1024 if binary else 1000
            exponent = ("", "k", "m", "g", "t").index(prefix.lower())
            return ByteSize(_to_fraction(number) * base**exponent)
    return ByteSize(_to_int(value))


def _to_bool(value: Any) -> bool:
    return BOOLEANS[str(value).lower()]


def _to_strings(value: Any) -> tuple[str, ...]:
    strings = tuple(map(list_item_to_str, _to_items(value)))
    if not strings:
        raise ValueError
    return strings


def _to_items(value: Any) -> Iterable[Any]:
    """Return the items of a list or of a string such as "[a dog, a cat]". Any other string is a single item."""
    if isinstance(value, Mapping):
        raise TypeError
    if not isinstance(value, str):
        return typing.cast("Iterable[Any]", value)
    return parse_list(value) if value.lstrip().startswith("[") else [value]


def list_item_to_str(item: Any) -> str:
    """Convert a list item to a string. Raises ValueError for None, containers and booleans (an unquoted YAML `yes`)."""
    if isinstance(item, RawMapping) and item.text:  # YAML has read a prompt such as `note: a dog` as a mapping
        return item.text
    if item is None or isinstance(item, (bool, Mapping, list, tuple)):
        raise ValueError
    return str(item)


def parse_list(text: str) -> list[Any]:
    """Parse a list such as `[a dog, "a, b"]`, or raise ValueError."""
    import yaml

    from .yaml_loader import StringLoader

    try:
        items = yaml.load(text, StringLoader)
    except yaml.YAMLError as error:
        raise ValueError from error
    if not isinstance(items, list):
        raise ValueError
    return items


def _to_words(value: Any) -> tuple[str, ...]:
    """Parse a list that needs no brackets: "[4, 8]", "4,8" and 4 are all valid. Items cannot contain commas."""
    if not isinstance(value, Iterable):
        value = [value]
    if isinstance(value, str) and not value.lstrip().startswith("["):
        value = value.split(",")
    words = tuple(word.strip() for word in _to_strings(value))
    if not all(words):
        raise ValueError
    return words


def _to_numbers[T](convert: Callable[[str], T], value: Any) -> tuple[T, ...]:
    # Reject a bare number: `crops: 5` more likely means five crops than the list [5].
    if convert is _to_int and str(value).isdigit():
        raise ValueError
    return tuple(map(convert, _to_words(value)))


def _to_layers(value: Any) -> tuple[int, ...] | str:
    words = _to_words(value)
    return "all" if words == ("all",) else tuple(map(_to_int, words))


def _to_frame_step(value: Any) -> int | str:
    return AUTO_STEP if str(value) == AUTO_STEP else _to_int(value)


def _to_path(value: Any) -> Path:
    return Path(_path_text(value)).expanduser()


def _to_location(value: Any) -> Location:
    return parse_location(_path_text(value))


def _path_text(value: Any) -> str:
    text: str = os.fspath(value)
    if b"\0" in os.fsencode(text):  # also raises ValueError for a string that cannot be encoded as a path
        raise ValueError
    return text


_CONVERTERS: dict[Any, Any] = {
    Location: _to_location,
    ByteSize: _to_bytes,
    FrameStep: _to_frame_step,
    LayerNumbers: _to_layers,
    ModuleNames: _to_words,
    int: _to_int,
    float: _to_float,
    bool: _to_bool,
    str: str,
    Path: _to_path,
    tuple[str, ...]: _to_strings,
    tuple[int, ...]: functools.partial(_to_numbers, _to_int),
    tuple[float, ...]: functools.partial(_to_numbers, _to_float),
}
STRING_TYPES = (Location, str, Path, tuple[str, ...])
_DESCRIPTIONS: dict[Any, str] = {
    Location: "a folder or a URL",
    ByteSize: "a number of bytes, such as 4GB or 500MB",
    FrameStep: "a whole number, or auto",
    LayerNumbers: "layer numbers, such as 4,8,12, or all",
    ModuleNames: "names of submodules, such as layer3,layer4",
    int: "a whole number",
    float: "a number",
    bool: "true or false",
    str: "text",
    Path: "a path",
    tuple[str, ...]: 'a list, such as "[a dog, a cat]"',
    tuple[int, ...]: "a list of whole numbers, such as [4, 0, 1]",
    tuple[float, ...]: "a list of numbers, such as [0.5, 1, 2]",
}


def is_model_field(field: dataclasses.Field[Any]) -> bool:
    """Return whether a setting selects the model, like `model_name`."""
    return field.name == "model_name" or bool(field.metadata.get("names_model"))


def get_model_setting(settings: Any) -> str | None:
    """Return the name of the setting that selects the model, if any. Takes a settings object or class."""
    cls: type = settings if isinstance(settings, type) else type(settings)
    return _find_model_field(cls)


@lru_cache
def _find_model_field(cls: type) -> str | None:
    return next((field.name for field in dataclasses.fields(cls) if is_model_field(field)), None)


def get_model_name(settings: Any) -> str | None:
    """Return the selected model (for a settings class, the default), or None if the family has no choice of models."""
    name = get_model_setting(settings)
    return None if name is None else typing.cast("str | None", getattr(settings, name))


def get_ordered_fields(cls: type[Any]) -> list[dataclasses.Field[Any]]:
    """Return the fields of a settings class, the model first and inherited fields last.

    Raises SettingsError for a plain field.
    """
    check_declarations(cls)
    own_names = get_annotations(cls)
    fields = sorted(dataclasses.fields(cls), key=lambda field: field.name not in own_names)
    return sorted(fields, key=lambda field: not is_model_field(field))


def get_setting_names(cls: type) -> list[str]:
    """Return every name that a user can set in a settings class, including names of the form `field.part`."""
    fields = dataclasses.fields(cls)
    names = [field.name for field in fields]
    for field in fields:
        names += [f"{field.name}.{part}" for part in _parts(field)]
        if field.metadata.get("example_part"):
            names.append(f"{field.name}.{ANY_PART}")
    return names


def is_known_setting(name: str, setting_names: Container[str]) -> bool:
    """Return whether a name is one of `setting_names`, in which `questions.NAME` also matches `questions.dog`."""
    field, _, _ = name.partition(".")
    return name in setting_names or f"{field}.{ANY_PART}" in setting_names


def _parts(field: dataclasses.Field[Any]) -> tuple[str, ...]:
    return field.metadata.get("parts", ())


def _add_file(files: dict[str, Path], field: str, part: str, path: Path) -> None:
    """Add the path of one part of a setting, such as `weights.rgb`, to `files`.

    The part "" stands for a single file that holds all parts. Raises SettingsError if a part would get two files.
    """
    covers_all_parts = part == "" or "" in files
    if part in files or (files and covers_all_parts):
        named_part = part or next(iter(files)) or "PART"
        names = Setting(field), Setting(f"{field}.{named_part}")
        raise SettingsError(Message("{} and {} are mutually exclusive: give each file once", *names))
    files[part] = path


def _check_no_part_in_value(field: str, value: Any, setting_names: Collection[str]) -> None:
    """Raise SettingsError for `--weights rgb=FILE` in place of `--weights.rgb FILE`, unless a file has that name."""
    if not isinstance(value, str | os.PathLike) or os.path.lexists(value):
        return
    text = os.fspath(value)
    settings = []
    for entry in re.split(r",\s*(?=\w+=)", text):  # as in `rgb=a.pt,flow=b.pt`
        part, _, file = entry.partition("=")
        if not file or f"{field}.{part}" not in setting_names:
            return
        settings.append(Setting(f"{field}.{part}", file))
    raise SettingsError(
        Message("{}: no such file", Setting(field, text)),
        hints=[Hint("give {} instead", join_messages(" and ", settings))],
    )


def parse_settings[T](
    cls: type[T], values: Mapping[str, Any], *, owner: str, extra_names: Collection[str] = (), see: str = ""
) -> T:
    """Build a settings object from values that may be command-line strings.

    Args:
        owner: Whose settings these are, for error messages.
        extra_names: Further names of settings, to suggest for a misspelled one.
        see: A command that lists the settings.

    Raises:
        SettingsError: A name is unknown, or a value is invalid.
    """
    names = get_setting_names(cls)
    type_hints = get_type_hints(cls)  # type: ignore[arg-type]  # every class is hashable
    # Some settings hold several files, called parts, such as `weights.rgb` and `weights.flow`. The main part is the
    # part that plain `weights` sets.
    main_parts = {
        field.name: field.metadata["main_part"]
        for field in dataclasses.fields(cls)  # type: ignore[arg-type]
        if _parts(field)
    }
    parsed: dict[str, Any] = {}
    for name, value in _flatten_parts(values, main_parts):
        if not is_known_setting(name, names):
            if issubclass(cls, VideoModelSettings) and name in UNSUPPORTED_SETTINGS:
                cause = Message("{} does not apply to {}: a VideoModel's own code decides that", Setting(name), owner)
                raise SettingsError(cause, hints=["remove it"])
            unknown = unknown_setting_message(owner, name, [*names, *extra_names], PYTHON_ADVICE, see=see)
            raise SettingsError(explain_missing_setting(name, owner, cls) or unknown)
        field, _, part = name.partition(".")
        if Questions in union_members(type_hints[field]):
            if value is not None or name != field:
                add_questions(parsed.setdefault(field, Questions()), name, value, [*names, *extra_names])
            continue
        if field not in main_parts:
            parsed[field] = coerce(Setting(name), value, type_hints[field])
            continue
        if not part:
            _check_no_part_in_value(field, value, names)
        path = coerce(Setting(name), value, Path | None)
        if path is not None:
            _add_file(parsed.setdefault(field, {}), field, part or main_parts[field], path)
    arguments = cls.complete_given(parsed) if issubclass(cls, FeatureSettings) else parsed
    settings = cls(**arguments)
    if isinstance(settings, FeatureSettings):
        given = [name for name, value in parsed.items() if value is not None]
        if parsed.get("frame_step") == AUTO_STEP:  # the default, which yields to other settings
            given.remove("frame_step")
        check_given_settings(settings, given, owner)
    return settings


def _flatten_parts(values: Mapping[str, Any], with_parts: Iterable[str]) -> Iterator[tuple[str, Any]]:
    """Flatten mappings of files: `weights={"rgb": a}` becomes `weights.rgb=a`."""
    for name, value in values.items():
        if name in with_parts and isinstance(value, Mapping):
            yield from ((f"{name}.{part}", file) for part, file in value.items())
        else:
            yield name, value
