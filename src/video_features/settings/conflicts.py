"""Which shared settings exclude, need or replace each other."""

from dataclasses import dataclass

from ..errors import SettingsError
from ..messages import Hint, Message, Setting
from ..model_info.trained_inputs import AUTO_STEP
from .shared import get_shared, is_set

STEPS = ("every", "steps")


@dataclass(frozen=True)
class Rule:
    """A relation between two groups of settings. The rule applies if any setting in `names` is set."""

    names: tuple[str, ...]
    others: tuple[str, ...]


@dataclass(frozen=True)
class Excludes(Rule):
    """A setting in `names` cannot be combined with any setting in `others`."""

    both_choose: str  # what both settings control, for the error message
    only_for_clips: bool = False


@dataclass(frozen=True)
class Needs(Rule):
    """A setting in `names` requires at least one setting in `others`."""

    cause: str
    hint: Hint


class Replaces(Rule):
    """A setting in `names` disables the settings in `others`.

    A disabled setting is ignored if its value is a default or comes from a recipe. Passing it explicitly is an error.
    """


CONFLICTS = (
    Excludes(("every",), ("steps",), "the time steps"),
    Excludes(STEPS, ("keyframes", "min_change"), "the time steps"),
    Excludes(STEPS, ("first_clip",), "the clips"),
    Excludes(STEPS, ("extraction_total",), "the frames of a clip", only_for_clips=True),
    Excludes(("extraction_fps", "frame_step", "keyframes"), ("extraction_total",), "the frames"),
    Excludes(("frame_step", "sampling"), ("keyframes",), "the frames"),
    Needs(("weights_by_order",), ("weights",), "applies only to your own checkpoint", Hint("give it with {weights}")),
    Needs(("window", "anchor", "continuous"), STEPS, "needs time steps", Hint("give {every} or {steps}")),
    Needs(
        ("min_gap_seconds", "max_gap_seconds"),
        ("keyframes",),
        "applies only to keyframes",
        Hint("add {keyframes}, or remove it", keyframes=True),
    ),
    Replaces(STEPS, ("step_size", "tail", "hop_seconds")),
    Replaces(("frame_step",), ("extraction_fps",)),
)


def check_conflicts(settings: object, *, has_clips: bool = False) -> None:
    """Raise SettingsError for a combination of settings that `CONFLICTS` forbids.

    `has_clips` says that the model takes clips, which is only known after the model is built.
    """
    for rule in CONFLICTS:
        # A rule applies if one of its `names` is set. That setting then needs one of the `others`, or excludes them.
        name = _find_set(settings, rule.names)
        if name is None:
            continue
        if isinstance(rule, Needs) and _find_set(settings, rule.others) is None:
            raise SettingsError(Message("{} {}", name, rule.cause), hints=[rule.hint])
        if isinstance(rule, Excludes) and (has_clips or not rule.only_for_clips):
            other = _find_set(settings, rule.others)
            if other is not None:
                cause = Message("{} and {} are mutually exclusive: both choose {}", name, other, rule.both_choose)
                raise SettingsError(cause, hints=["give only one of them"])


def list_replaced(name: str) -> list[str]:
    """Return the settings that have no effect when the setting `name` is set."""
    return [other for rule in CONFLICTS if isinstance(rule, Replaces) and name in rule.names for other in rule.others]


def list_alternatives(name: str) -> list[str]:
    """Return the settings that the setting `name` replaces, or that no model can combine with it."""
    alternatives = list_replaced(name)
    for rule in CONFLICTS:
        if isinstance(rule, Excludes) and not rule.only_for_clips:
            if name in rule.names:
                alternatives += rule.others
            elif name in rule.others:
                alternatives += rule.names
    return alternatives


def find_replacements(settings: object) -> dict[str, Setting]:
    """Return {replaced setting: the setting that replaces it}."""
    replacements: dict[str, Setting] = {}
    for rule in CONFLICTS:
        name = _find_set(settings, rule.names)
        if isinstance(rule, Replaces) and name is not None:
            replacements |= dict.fromkeys(rule.others, name)
    return replacements


def _find_set(settings: object, names: tuple[str, ...]) -> Setting | None:
    """Return the first of the named settings that differs from its default, or None. "auto" yields to all others."""
    chosen = (name for name in names if is_set(settings, name) and get_shared(settings, name) != AUTO_STEP)
    return next(map(Setting, chosen), None)
