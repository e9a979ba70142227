"""Checks values against their bounds and choices, and suggests names for misspelled ones.

Choices are declared as `Literal` types, from which validation, `--help`, completion and config templates read them:

    pool: Literal["cls", "mean"] | None = setting(None, "How tokens are pooled.")
"""

import dataclasses
import difflib
import functools
import math
import numbers
import re
import types
import typing
from collections.abc import Iterable, Sequence
from typing import Any, Literal, Union, get_args, get_origin

from .._utils.introspection import evaluate_type_hints, get_annotations
from .._utils.option_names import to_option
from ..errors import SettingsError, short_repr
from ..messages import ALIASES, Message, Setting, to_message
from ..model_info.trained_inputs import AUTO_STEP
from .shared import is_shadowed

MAX_LISTED_NAMES = 12
MIN_SIMILARITY = 0.75  # two swapped letters in a word of four
MIN_SHORT_SIMILARITY = 0.66  # one wrong letter in a word of three
SIMILARITY_MARGIN = 0.05  # further suggestions must be nearly as close as the best one

Switch = bool | Literal["auto"]


@dataclasses.dataclass(frozen=True)
class Bounds:
    """The valid range of a numeric setting. Choose it generously: it should only reject absurd values.

    Attributes:
        minimum: The smallest valid value.
        maximum: The largest valid value.
        why: The reason for the range, shown in the error message.
    """

    minimum: float
    maximum: float
    why: str


# Frame rates are converted to fractions, and a rate far below this minimum would be rounded to 0.
FPS_BOUNDS = Bounds(0.00001, 10_000, "from one frame a day to the rate of high-speed cameras")
EXTRACTION_TOTAL_BOUNDS = Bounds(1, 1_000_000, "a million frames are 11 hours at 25 fps; omit it to use every frame")
BATCH_SIZE_BOUNDS = Bounds(1, 65_536, "a batch must fit in memory")
# The maximum is over an hour at 25 fps. `memory_limit` usually allows far fewer frames.
STACK_SIZE_BOUNDS = Bounds(1, 100_000, "a clip must fit in memory")
# A step of the maximum size is longer than any video, so larger steps would change nothing.
STEP_SIZE_BOUNDS = Bounds(1, 10_000_000, "ten million frames are four days at 25 fps")


def get_bounds(cls: type, name: str) -> Bounds | None:
    """Return the bounds of a setting, which may be inherited from a base class.

    A plug-in that reuses a built-in setting's name for another purpose does not inherit its bounds.
    """
    for base in cls.__mro__:
        field = base.__dict__.get("__dataclass_fields__", {}).get(name)
        if field is not None and field.metadata.get("bounds") is not None:
            return typing.cast(Bounds, field.metadata["bounds"])
        if field is not None and is_shadowed(cls, name):
            break
    return None


def check_declarations(cls: type) -> None:
    """Raise SettingsError if a settings class has a plain field, such as `scale: float = 2.0`, or an undefined type."""
    for field in dataclasses.fields(cls):
        if "changes_values" not in field.metadata:
            default = "DEFAULT" if field.default is dataclasses.MISSING else repr(field.default)
            raise SettingsError(
                f"the field {field.name} of the model's Settings is not declared as a setting",
                hints=[f'import setting from video_features.settings, and assign setting({default}, "Help text.")'],
            )
        if _has_undefined_name(get_type_hints(cls)[field.name]):
            raise SettingsError(
                f"the type of the model's setting {field.name} is not defined at run time, but is needed to parse it",
                hints=["import the type outside of `if TYPE_CHECKING:`"],
            )


def _has_undefined_name(annotation: Any) -> bool:
    return isinstance(annotation, typing.ForwardRef) or any(map(_has_undefined_name, get_args(annotation)))


def check_bounds(settings: Any) -> None:
    """Raise SettingsError if a number is outside its bounds."""
    for field in dataclasses.fields(settings):
        value = getattr(settings, field.name)
        bounds = get_bounds(type(settings), field.name)
        is_word = isinstance(value, str) and value == AUTO_STEP
        if value is None or is_word or bounds is None or bounds.minimum <= value <= bounds.maximum:
            continue
        if value <= 0 and bounds.minimum == 1:
            raise SettingsError(Message("{} must be greater than 0, got {}", Setting(field.name), short_repr(value)))
        if value <= 0 and bounds.minimum == 0:
            raise SettingsError(Message("{} must be at least 0, got {}", Setting(field.name), short_repr(value)))
        side, limit = ("most", bounds.maximum) if value > bounds.maximum else ("least", bounds.minimum)
        limit_text = f"{limit:f}".rstrip("0").rstrip(".")  # no exponent, and no trailing zeros
        raise SettingsError(
            Message(
                "{} must be at {} {}, got {} ({})", Setting(field.name), side, limit_text, short_repr(value), bounds.why
            )
        )


def check_number(
    name: str, value: object, *, minimum: float = -math.inf, maximum: float = math.inf, is_integer: bool = False
) -> None:
    """Raise SettingsError unless an argument of a function is a finite number within the inclusive limits."""
    kind = numbers.Integral if is_integer else numbers.Real
    is_number = isinstance(value, kind) and not isinstance(value, bool)
    if is_number and minimum <= typing.cast(float, value) <= maximum and value not in (-math.inf, math.inf):
        return
    expected = "a whole number" if is_integer else "a number"
    if maximum < math.inf:
        expected += f" from {minimum:g} to {maximum:g}"
    elif minimum > -math.inf:
        expected += f" of at least {minimum:g}"
    raise SettingsError(Message("{} must be {}, got {}", Setting(name), expected, short_repr(value)))


@functools.cache
def get_type_hints(cls: type) -> dict[str, Any]:
    """Return {field: type}. Cached, because resolving annotations takes as long as decoding a small video."""
    return evaluate_type_hints(cls)


def union_members(annotation: Any) -> tuple[Any, ...]:
    """Return the members of a union type, or the type itself if it is not a union."""
    return get_args(annotation) if get_origin(annotation) in (Union, types.UnionType) else (annotation,)


def is_switch(cls: type, name: str) -> bool:
    """Return whether a setting is a flag that is "auto" unless the user turns it on or off."""
    return bool(get_type_hints(cls)[name] == Switch)


def literal_values(annotation: Any) -> tuple[Any, ...]:
    """Return the values of a `Literal` type, including None if it is optional. Empty for any other type."""
    members = [Literal[None] if member is type(None) else member for member in union_members(annotation)]
    if any(get_origin(member) is not Literal for member in members):
        return ()
    return tuple(value for member in members for value in get_args(member))


@functools.cache
def get_choices(cls: type) -> dict[str, tuple[Any, ...]]:
    """Return {setting: allowed values} for a settings class. A setting redeclared as `str` inherits its choices."""
    choices: dict[str, tuple[Any, ...]] = {}
    for base in reversed(cls.__bases__):
        choices |= get_choices(base)
    for name in get_annotations(cls):
        if values := literal_values(get_type_hints(cls)[name]):
            choices[name] = values
    for name in list(choices):
        if is_shadowed(cls, name):  # the family reuses the name, so the built-in setting's choices do not apply
            choices[name] = literal_values(get_type_hints(cls)[name])
    return {name: values for name, values in choices.items() if values}


def list_choices(cls: type, name: str) -> list[str]:
    """Return the choices of a setting as a user types them, without None. Empty if it takes any value."""
    return [str(value) for value in get_choices(cls).get(name, ()) if value is not None]


def check_choices(settings: Any) -> None:
    """Raise SettingsError if the value of a `Literal` setting is not one of its choices."""
    check_known(settings, **get_choices(settings.__class__))


def check_known(settings: Any, **known: Iterable[Any]) -> None:
    """Check settings against choices that are only known at run time. `Literal` settings are checked automatically.

    Args:
        settings: The settings object.
        **known: The allowed values of each setting, as in `pool=("cls", "mean")`.

    Raises:
        SettingsError: A setting has another value.
    """
    for name, values in known.items():
        value = getattr(settings, name)
        if value in values:
            continue
        if any(isinstance(choice, int) for choice in values):
            raise SettingsError(
                Message("{} must be one of {}, got {}", Setting(name), ", ".join(map(str, values)), value)
            )
        raise SettingsError(unknown_name_message(Setting(name), value, [choice for choice in values if choice]))


def unknown_name_message(kind: str | Setting, given: object, known: Iterable[str], *, see: str = "") -> str:
    """Return an error message such as "unknown feature 'resnett': did you mean resnet?".

    Args:
        kind: What the name refers to, such as "feature".
        given: The name that was not recognized.
        known: The valid names. Close ones are suggested; if none is close, a short list is shown in full.
        see: A command that lists the valid names, for when there are too many to show.
    """
    names = list(known)
    message = Message("unknown {} {}", kind, short_repr(str(given)))
    if close := find_close_names(str(given), names):
        return Message("{}: did you mean {}?", message, " or ".join(close))
    # Allow a list twice as long if there is no command to refer to.
    if len(names) <= MAX_LISTED_NAMES or (not see and len(names) <= 2 * MAX_LISTED_NAMES):
        return Message("{}: available: {}", message, ", ".join(names))
    return to_message(message, hints=[f"see `{see}`"]) if see else message


def _match_word(word: str, names: list[str]) -> list[str]:
    """Return the names that contain the word; else the names that start with it; else the most similar names."""
    containing = [name for name in names if word in re.split(r"[-_./]", name)]  # --batch-size for --batch
    if word and containing:
        return containing
    completions = [name for name in names if name.startswith(word)]
    if len(word) >= 3 and completions:
        return completions
    cutoff = MIN_SIMILARITY if len(word) > 3 else MIN_SHORT_SIMILARITY
    similar = difflib.get_close_matches(word, names, cutoff=cutoff)
    scores = {name: difflib.SequenceMatcher(None, name, word).ratio() for name in similar}
    return [name for name in similar if scores[name] > scores[similar[0]] - SIMILARITY_MARGIN]


def find_close_names(given: str, names: Sequence[str]) -> list[str]:
    """Return up to three names that contain `given` as a word, start with it, or differ from it by a typo."""
    by_spelling = {name.casefold().lstrip("-"): name for name in names}
    # Match both `extraction_fps` and its alias `fps`, but suggest the form that is in `names`.
    for setting, alias in ALIASES.items():
        if to_option(alias) in names:
            by_spelling[to_option(setting).lstrip("-")] = to_option(alias)
        elif setting in names:
            by_spelling.setdefault(alias, setting)
    word = given.casefold().lstrip("-")
    if word in by_spelling:
        return [by_spelling[word]]
    if f"{word}s" in by_spelling:  # prefer the plural: for `stream`, suggest `streams` and not `video_stream`
        return [by_spelling[f"{word}s"]]
    close = _match_word(word, list(by_spelling))
    return list(dict.fromkeys(by_spelling[name] for name in close))[:3]
