"""The settings that model families share, and the one rule that tells them from a plug-in's own.

A shared setting is a field of a `@shared_settings` class, and has a `Group`. A plug-in may be older than such a
setting, and use its name for something else. So a name that a family declares, in any of its bases, belongs to that
family, and the shared setting keeps its default. `get_shared` reads a setting by this rule.
"""

from __future__ import annotations

import copy
import inspect
from dataclasses import Field
from enum import Enum, auto
from typing import Any, ClassVar, TypeVar, get_type_hints

Class = TypeVar("Class", bound=type[Any])


class Group(Enum):
    """What a shared setting controls. Code that concerns several settings names their group."""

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
    PIXELS = auto()  # what happens to a sampled frame
    RENDERING = auto()  # how a frame looks, also to the shot detector
    DECODING = auto()
    STORAGE = auto()
    SPEED = auto()


SAMPLING_GROUPS = (Group.FRAMES, Group.PIXELS, Group.STEPS)  # a feature that needs the video as it is has none of these

# Released plug-ins and commands depend on the two tables below. A new setting belongs in neither.
# A family that declares one of these again only changes its default or its help.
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
# Like the settings above, these are in every saved config, and apply to all features of a run.
ESTABLISHED: dict[str, tuple[str, ...]] = {
    "FeatureSettings": ("fast", "segments", "per"),
    "VisualSettings": ("tone_map", "bit_depth", "background", "container_crop"),
    "FrameSettings": ("keyframes", "min_gap_seconds", "max_gap_seconds", "min_change"),
    "ClipSettings": ("extraction_total",),
}

_declarations: dict[str, dict[type, Field[Any]]] = {}  # {name: {shared class: its field}}


def shared_settings(cls: Class) -> Class:
    """Register the settings that a base class adds. Put this above `@dataclass`."""
    for name in inspect.get_annotations(cls):
        field = cls.__dataclass_fields__[name]
        if field.metadata:  # not a ClassVar
            assert field.metadata["group"] is not None, f"{name} needs a group"
            _declarations.setdefault(name, {})[cls] = field
    return cls


def list_settings(*groups: Group) -> tuple[str, ...]:
    """Return the names of the shared settings in these groups."""
    return tuple(name for group in groups for name in _declarations if get_group(name) is group)


def get_group(name: str) -> Group | None:
    """Return the group of a shared setting, or None for any other name."""
    return _get_field(name).metadata["group"] if name in _declarations else None


def is_shared(settings: Any, name: str) -> bool:
    """Return whether a settings object or class has the shared setting. A family's own setting does not count."""
    base = _find_base(settings, name)
    if base is None:
        return False
    return _is_listed(REDECLARABLE, base, name) or settings.__dataclass_fields__[name] is _declarations[name][base]


def get_shared(settings: Any, name: str) -> Any:
    """Return the value of a shared setting, or its default if the feature does not have it."""
    return getattr(settings, name) if is_shared(settings, name) else _get_field(name).default


def is_set(settings: Any, name: str) -> bool:
    """Return whether a shared setting differs from the default of its base class."""
    return bool(get_shared(settings, name) != _get_field(name).default)


def keep_own_names(cls: type[Any]) -> None:
    """Make a new subclass prefer its family's settings, constants and methods to shared settings of the same names.

    `@dataclass` takes each field from the first base that has it, so in `Settings(FrameSettings, Mixin)`, the shared
    setting would win. To prevent that, the mixin's member is declared again in the subclass.
    """
    for name, shared in _declarations.items():
        base = _find_base(cls, name)
        owner = next((other for other in cls.__mro__ if name in vars(other) and other not in shared), None)
        if base is None or owner is None or _is_listed(REDECLARABLE, base, name):
            continue
        if owner is cls:
            cls.__annotations__.setdefault(name, ClassVar[Any])
        else:
            _redeclare(cls, name, owner)


def _redeclare(cls: type[Any], name: str, mixin: type) -> None:
    """Copy a mixin's member into a subclass, unless `@dataclass` would pick the mixin's field anyway."""
    mixin_fields = vars(mixin).get("__dataclass_fields__", {})
    member = mixin_fields.get(name, vars(mixin)[name])
    fields_by_base = (getattr(base, "__dataclass_fields__", {}) for base in cls.__mro__[1:])
    inherited_field = next(fields[name] for fields in fields_by_base if name in fields)
    if member is inherited_field:
        return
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
    """Return whether a shared setting may be newer than a user's command or saved config, which it must not change."""
    base = _find_base(settings, name)
    return base is not None and not _is_listed(REDECLARABLE, base, name) and not _is_listed(ESTABLISHED, base, name)


def _get_field(name: str) -> Field[Any]:
    return next(iter(_declarations[name].values()))


def _find_base(settings: Any, name: str) -> type | None:
    """Return the shared class from which a settings object or class inherits a name."""
    cls = settings if isinstance(settings, type) else type(settings)
    return next((base for base in cls.__mro__ if base in _declarations.get(name, ())), None)


def _is_listed(table: dict[str, tuple[str, ...]], base: type, name: str) -> bool:
    return name in table.get(base.__name__, ())
