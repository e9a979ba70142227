"""The settings that all model families inherit, and how they are told apart from a user's own settings.

A shared setting is a field of a base class decorated with `@shared_settings`. A user's model may use the same name for
something else, as in `window="hann"`. That value belongs to the model, and this package then uses the shared setting's
default. A built-in family that redeclares a shared setting passes its `group`, which keeps it shared.

Code that does not know a family's class therefore reads `settings.shared.window`, and not `settings.window`.
"""

import copy
from dataclasses import Field
from enum import Enum, auto
from functools import lru_cache
from typing import Any, ClassVar

from .._utils.introspection import evaluate_type_hints, get_annotations
from .player_defaults import DECODING_CORRECTIONS


class Group(Enum):
    """The category of a shared setting. Code can select all settings of a category instead of listing their names."""

    WEIGHTS = auto()
    LAYERS = auto()  # which output of the model is saved
    RATE = auto()  # how many frames are sampled
    FRAMES = auto()  # which frames are sampled
    SKIPPING = auto()  # which frames are skipped because of their content
    STEPS = auto()
    CLIPS = auto()
    SEGMENTS = auto()
    REGION = auto()  # which region of the frame is used
    SIZE = auto()
    PIXELS = auto()  # how a sampled frame is padded, resized and normalized
    RENDERING = auto()  # how decoded pixels become an RGB image; also affects shot detection
    DECODING = auto()
    STORAGE = auto()
    SPEED = auto()


class Effect(Enum):
    """What another value of a setting does to saved features. See `outputs.comparison.policies`."""

    NONE = auto()  # nothing that matters
    FAST = auto()  # `fast` has replaced some defaults
    PREDICTIONS = auto()  # only the predicted classes change
    SOURCE = auto()  # another track, language or table of segments, which may differ from video to video
    REGION = auto()  # another part of the frames. Two regions of one video are two items
    ASSUMED = auto()  # other code, which counts as the same although no run has checked that
    ROUNDING = auto()
    STEPS = auto()  # other time steps exist, but each embedding keeps its meaning
    SAMPLING = auto()  # other frames or windows, for the same model
    SCALE = auto()  # the embeddings have another length, but the same direction
    DECODING = auto()  # a decoding correction, which leaves most videos untouched
    VALUES = auto()  # any other change of the model's input or output
    SPACE = auto()  # another model, checkpoint or layer
    CODE = auto()  # a user's model has other code, or behaves differently


# A setting that declares no effect has that of its group, or else `Effect.VALUES`.
_GROUP_EFFECTS = {
    Group.WEIGHTS: Effect.SPACE,
    Group.LAYERS: Effect.SPACE,
    Group.RATE: Effect.SAMPLING,
    Group.FRAMES: Effect.SAMPLING,
    Group.SKIPPING: Effect.SAMPLING,
    Group.STEPS: Effect.SAMPLING,
    Group.SEGMENTS: Effect.SAMPLING,
    Group.REGION: Effect.REGION,
    Group.SPEED: Effect.ROUNDING,
}

# Features that need every frame unmodified do not have the settings of these groups.
SAMPLING_GROUPS = (Group.FRAMES, Group.PIXELS, Group.STEPS)

# {base class: its basic settings}. If a user's model redeclares one, it changes only the default and the help text.
BASIC_SETTINGS: dict[str, tuple[str, ...]] = {
    "FeatureSettings": ("weights", "batch_size", "runtime", "precision", "tf32", "dtype"),
    "AudioSettings": ("audio_stream", "channels"),
    "VisualSettings": (
        "extraction_fps",
        "video_stream",
        "square_pixels",
        "deinterlace",
        "gaps",
        "colours",
        "damaged",
        "decoder",
    ),
    "CropSettings": ("crops",),
    "ResizeSettings": ("resize", "crop_size"),
    "FrameSettings": ("extraction_total",),
    "ClipSettings": ("stack_size", "step_size", "tail"),
}

_declarations: dict[str, dict[type, Field[Any]]] = {}  # {name: {shared class: its field}}
_names_by_group: dict[Group, list[str]] = {group: [] for group in Group}


def shared_settings[Class: type[Any]](cls: Class) -> Class:
    """Register the settings that a base class adds. Put this above `@dataclass`."""
    for name in get_annotations(cls):
        field = cls.__dataclass_fields__[name]
        if field.metadata:  # not a ClassVar
            assert field.metadata["group"] is not None, f"{name} needs a group"
            if name not in _declarations:
                _names_by_group[field.metadata["group"]].append(name)
            _declarations.setdefault(name, {})[cls] = field
    return cls


def list_settings(*groups: Group) -> tuple[str, ...]:
    """Return the names of the shared settings in these groups."""
    return tuple(name for group in groups for name in _names_by_group[group])


def get_group(name: str) -> Group | None:
    """Return the group of a shared setting, or None for any other name."""
    return _get_field(name).metadata["group"] if name in _declarations else None


def get_effect(name: str, *, is_own_model: bool = False) -> Effect:
    """Return the effect of a setting in saved metadata.

    Readers import no model, so the two settings of single families that need an effect have it here.
    """
    if name == "pred_texts":
        return Effect.PREDICTIONS
    if name == "language" and not is_own_model:
        return Effect.SOURCE
    if name in DECODING_CORRECTIONS:
        return Effect.DECODING
    if name not in _declarations:
        return Effect.VALUES
    metadata = _get_field(name).metadata
    effect: Effect = metadata["effect"] or _GROUP_EFFECTS.get(metadata["group"], Effect.VALUES)
    return effect


def is_shared(settings: Any, name: str) -> bool:
    """Return whether a settings object or class has the shared setting `name`.

    Returns False if the family uses the same name for a setting of its own.
    """
    base = _find_base(settings, name)
    if base is not None and _is_basic(base, name):
        return True
    field = settings.__dataclass_fields__.get(name)
    return field is not None and field.metadata.get("group") is not None


def get_shared(settings: Any, name: str) -> Any:
    """Return the value of a shared setting, or its default if the feature does not have it."""
    return getattr(settings, name) if is_shared(settings, name) else _get_field(name).default


def resolve_shared(settings: Any) -> dict[str, Any]:
    """Return `get_shared` of every shared setting, by name."""
    cls: type = type(settings)
    inherited, defaults = _split_shared_names(cls)
    return defaults | {name: getattr(settings, name) for name in inherited}


@lru_cache
def _split_shared_names(cls: type) -> tuple[list[str], dict[str, Any]]:
    """Return the shared settings that a class inherits, and the defaults of all shared settings."""
    inherited = [name for name in _declarations if is_shared(cls, name)]
    return inherited, {name: _get_field(name).default for name in _declarations}


def is_set(settings: Any, name: str) -> bool:
    """Return whether a shared setting differs from the default of its base class."""
    return bool(get_shared(settings, name) != _get_field(name).default)


def keep_own_names(cls: type[Any]) -> None:
    """Let a family's own settings, constants and methods override shared settings of the same name in `cls`.

    `@dataclass` takes each field from the first base that has it, so in `Settings(FrameSettings, Mixin)`, the shared
    setting would win. To prevent that, the mixin's member is declared again in the subclass.
    """
    for name, shared_classes in _declarations.items():
        shared_base = _find_base(cls, name)
        # The family's own class or mixin that defines this name, if any.
        owner = next((other for other in cls.__mro__ if name in vars(other) and other not in shared_classes), None)
        # Skip names that do not collide, and basic settings, which stay shared.
        if shared_base is None or owner is None or _is_basic(shared_base, name):
            continue
        if owner is cls:
            # Without an annotation, `@dataclass` would inherit the shared field and hide the class's attribute.
            annotate_if_missing(cls, name)
        else:
            _redeclare(cls, name, owner)


def annotate_if_missing(cls: type[Any], name: str) -> None:
    """Annotate a name as a `ClassVar`, which a dataclass does not treat as a field, unless it has an annotation."""
    annotations = get_annotations(cls)
    annotations.setdefault(name, ClassVar[Any])
    cls.__annotations__ = annotations


def _redeclare(cls: type[Any], name: str, mixin: type) -> None:
    """Copy a mixin's member into a subclass, unless `@dataclass` would pick the mixin's field anyway."""
    mixin_fields = vars(mixin).get("__dataclass_fields__", {})
    member = mixin_fields.get(name, vars(mixin)[name])
    fields_by_base = (getattr(base, "__dataclass_fields__", {}) for base in cls.__mro__[1:])
    inherited_field = next(inherited[name] for inherited in fields_by_base if name in inherited)
    if member is inherited_field:
        return
    is_setting = isinstance(member, Field) and bool(member.metadata)
    if is_setting:
        cls.__annotations__ = get_annotations(cls) | {name: evaluate_type_hints(mixin)[name]}
        setattr(cls, name, copy.copy(member))
    else:  # a constant or a method, which must not become a field
        cls.__annotations__ = get_annotations(cls) | {name: ClassVar[Any]}
        setattr(cls, name, vars(mixin)[name])


def is_shadowed(settings: Any, name: str) -> bool:
    """Return whether a family has removed a shared setting, or uses its name for something else."""
    return _find_base(settings, name) is not None and not is_shared(settings, name)


def _get_field(name: str) -> Field[Any]:
    return next(iter(_declarations[name].values()))


def _find_base(settings: Any, name: str) -> type | None:
    """Return the shared class from which a settings object or class inherits a name."""
    cls = settings if isinstance(settings, type) else type(settings)
    declaring_classes = _declarations.get(name, ())
    for base in cls.__mro__:
        if base in declaring_classes:
            return base
    return None


def _is_basic(base: type, name: str) -> bool:
    return name in BASIC_SETTINGS.get(base.__name__, ())
