"""The settings that all model families inherit, and how they are told apart from a plug-in's own settings.

A shared setting is a field of a base class decorated with `@shared_settings`. A plug-in may predate a shared setting,
such as `window`, and use that name for something else. If a family or one of its mixins declares such a name, the value
belongs to the family, and this package uses the shared setting's default. `get_shared` applies this rule.
Outside this folder, read shared settings with `read_shared` (`views.py`), whose result is typed.
"""

from __future__ import annotations

import copy
import inspect
from dataclasses import Field, fields
from enum import Enum, auto
from typing import Any, ClassVar, TypeVar, get_type_hints

Class = TypeVar("Class", bound=type[Any])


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


# Features that need every frame unmodified do not have the settings of these groups.
SAMPLING_GROUPS = (Group.FRAMES, Group.PIXELS, Group.STEPS)

# The two tables below keep existing plug-ins and commands working. Do not add new settings to either table.
# {base class: settings that stay shared when a family redeclares them, for another default or help text}
REDECLARABLE: dict[str, tuple[str, ...]] = {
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
    "SizeSettings": ("resize",),
    "ResizeSettings": ("crop_size",),
    "FrameSettings": ("extraction_total",),
    "ClipSettings": ("stack_size", "step_size", "tail"),
    "FirstClipSettings": ("first_clip",),
}
# {base class: other settings that earlier releases had}. Like the settings in `REDECLARABLE`, they are written to every
# saved config, and apply to all features of a run.
ESTABLISHED: dict[str, tuple[str, ...]] = {
    "FeatureSettings": ("fast", "segments", "per"),
    "VisualSettings": ("tone_map", "bit_depth", "background", "container_crop"),
    "FrameSettings": ("keyframes", "min_gap_seconds", "max_gap_seconds", "min_change"),
    "ClipSettings": ("extraction_total",),
}
# Several families declared this setting before it was shared. Their configs, pickles and digests must not change.
FORMERLY_OWN = "normalize"
# Marks a class into which `_redeclare` has copied that setting. Digests ignore attributes with such a name.
COPIED_MARKER = "__vf_copied_setting__"

_declarations: dict[str, dict[type, Field[Any]]] = {}  # {name: {shared class: its field}}
_names_by_group: dict[Group, list[str]] = {group: [] for group in Group}


def shared_settings(cls: Class) -> Class:
    """Register the settings that a base class adds. Put this above `@dataclass`."""
    for name in inspect.get_annotations(cls):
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


def is_shared(settings: Any, name: str) -> bool:
    """Return whether a settings object or class inherits the shared setting `name`.

    Returns False if the family uses the same name for a setting of its own.
    """
    base = _find_base(settings, name)
    if base is None:
        return False
    field = settings.__dataclass_fields__.get(name)  # a class that was pickled by value lacks later settings
    return _is_listed(REDECLARABLE, base, name) or field is _declarations[name][base]


def get_shared(settings: Any, name: str) -> Any:
    """Return the value of a shared setting, or its default if the feature does not have it."""
    return getattr(settings, name) if is_shared(settings, name) else _get_field(name).default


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
        # Skip names that do not collide, and settings that stay shared when a family redeclares them.
        if shared_base is None or owner is None or _is_listed(REDECLARABLE, shared_base, name):
            continue
        if owner is cls:
            # Without an annotation, `@dataclass` would inherit the shared field and hide the class's attribute.
            cls.__annotations__.setdefault(name, ClassVar[Any])
        else:
            _redeclare(cls, name, owner)


def _redeclare(cls: type[Any], name: str, mixin: type) -> None:
    """Copy a mixin's member into a subclass, unless `@dataclass` would pick the mixin's field anyway."""
    mixin_fields = vars(mixin).get("__dataclass_fields__", {})
    member = mixin_fields.get(name, vars(mixin)[name])
    fields_by_base = (getattr(base, "__dataclass_fields__", {}) for base in cls.__mro__[1:])
    inherited_field = next(inherited[name] for inherited in fields_by_base if name in inherited)
    if member is inherited_field:
        return
    if name == FORMERLY_OWN:
        setattr(cls, COPIED_MARKER, True)
    is_setting = isinstance(member, Field) and bool(member.metadata)
    if is_setting:
        cls.__annotations__[name] = get_type_hints(mixin)[name]
        setattr(cls, name, copy.copy(member))
    else:  # a constant or a method, which must not become a field
        cls.__annotations__[name] = ClassVar[Any]
        setattr(cls, name, vars(mixin)[name])


def is_shadowed(settings: Any, name: str) -> bool:
    """Return whether a family has removed a shared setting, or uses its name for something else."""
    return _find_base(settings, name) is not None and not is_shared(settings, name)


def is_recent(settings: Any, name: str) -> bool:
    """Return whether a shared setting was added after the settings in `REDECLARABLE` and `ESTABLISHED`.

    Users' commands and saved configs may predate such a setting, and must keep their meaning.
    """
    if name == FORMERLY_OWN:
        return is_shared(settings, name)
    base = _find_base(settings, name)
    return base is not None and not _is_listed(REDECLARABLE, base, name) and not _is_listed(ESTABLISHED, base, name)


def list_fields_in_released_order(settings: Any) -> list[Field[Any]]:
    """Return the fields of a settings object, with `FORMERLY_OWN` at the place where the family has declared it.

    `dataclasses.fields` lists a redeclared field at the place of the base class's field.
    """
    names: list[str] = []
    for cls in reversed(type(settings).__mro__):
        if "__dataclass_fields__" in vars(cls):
            is_shared_base = cls in _declarations[FORMERLY_OWN] and cls.__name__ == "OutputSettings"
            declares_it = FORMERLY_OWN in vars(cls) and not is_shared_base  # `without` leaves only an annotation
            names += [name for name in inspect.get_annotations(cls) if name != FORMERLY_OWN or declares_it]
    names.append(FORMERLY_OWN)
    return sorted(fields(settings), key=lambda field: names.index(field.name))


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


def _is_listed(table: dict[str, tuple[str, ...]], base: type, name: str) -> bool:
    return name in table.get(base.__name__, ())
