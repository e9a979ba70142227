"""The settings that a user's model gets without declaring them: `normalize`, and `first_clip` or an audio `tail`."""

from __future__ import annotations

from abc import ABCMeta
from dataclasses import dataclass, replace
from typing import Literal, cast

from ...extraction import Extractor
from ...settings import AudioSettings, ClipSettings
from ...settings.feature_settings import AddedNormalize, processing_setting
from ...settings.parsing import get_setting_names
from ...settings.shared import Group, is_shared, shared_settings
from ...settings.visual_settings import FirstClipSettings
from ..base import AudioModel, ClipModel, FrameModel, ModelFamily


@shared_settings
@dataclass(frozen=True, kw_only=True)
class _FirstClip(FirstClipSettings):
    # Users' models did not have this setting in earlier releases, so `i3d,mine.py --first-clip` applied it only to I3D.
    # Redeclaring the setting here marks it as new (see `is_recent`), so that such commands keep their meaning.
    first_clip: bool = processing_setting(False, "Extract only the first clip of each video.", group=Group.CLIPS)


@shared_settings
@dataclass(frozen=True, kw_only=True)
class _AudioTail(AudioSettings):
    tail: Literal["drop", "pad"] = processing_setting(
        "drop", "Audio left over after the last full window: drop it, or pad it with silence.", group=Group.CLIPS
    )


class _WithoutSubclassHooks:
    """As the first base of a class, keeps `__init_subclass__` of the other bases from running."""

    def __init_subclass__(cls) -> None:
        pass


def add_settings(family: type[ModelFamily]) -> type[ModelFamily]:
    """Return a subclass of a user's family that also has the settings `normalize`, `first_clip` and `tail`.

    A setting is added only if it suits the kind of model, and the family has not defined that name itself.
    """
    if not issubclass(family, FrameModel | ClipModel | AudioModel):
        return family
    own = family.Settings
    candidates: dict[str, type] = {}
    if issubclass(own, ClipSettings):
        candidates["first_clip"] = _FirstClip
    if issubclass(own, AudioSettings) and issubclass(family, AudioModel):
        candidates["tail"] = _AudioTail
    candidates["normalize"] = AddedNormalize
    added = [cls for name, cls in candidates.items() if not hasattr(own, name) and name not in get_setting_names(own)]
    if is_shared(own, "normalize"):
        added.append(AddedNormalize)
    settings = type("Settings", (own, *added), {"__module__": family.__module__})
    dataclass(frozen=True, kw_only=True)(settings)
    namespace = {"__module__": family.__module__, "__doc__": family.__doc__, "Settings": settings}
    # Bypass the user's metaclass and `__init_subclass__`, which may register each subclass or require class keywords.
    subclass = ABCMeta.__new__(type(family), family.__name__, (_WithoutSubclassHooks, family), namespace)
    return cast("type[ModelFamily]", subclass)


def apply_added_settings(extractor: Extractor) -> Extractor:
    settings = extractor.settings
    if isinstance(settings, _AudioTail) and settings.tail == "pad" and extractor.audio is not None:
        extractor = extractor.changed(audio=replace(extractor.audio, tail="pad"))
    return extractor
