"""The settings that a user's model gets without declaring them: `normalize`, and `first_clip` or an audio `tail`."""

from __future__ import annotations

from abc import ABCMeta
from dataclasses import dataclass, replace
from functools import partial
from typing import Literal, cast

import numpy as np

from ...errors import SettingsError
from ...extraction import Extractor, Stream
from ...extraction.predictions.zero_shot import to_unit_length
from ...extraction.probing.probe import get_probe
from ...extraction.stream import is_unit_length, list_outputs, split_outputs
from ...messages import Hint, Message
from ...runtimes.base import Array
from ...settings import AudioSettings, ClipSettings, FeatureSettings
from ...settings.feature_settings import processing_setting
from ...settings.parsing import get_setting_names
from ...settings.shared import Group, shared_settings
from ...settings.visual_settings import FirstClipSettings
from ..base import AudioModel, ClipModel, FrameModel, ModelFamily


@shared_settings
@dataclass(frozen=True, kw_only=True)
class _Normalize(FeatureSettings):
    normalize: bool = processing_setting(False, "L2-normalize the embeddings.", group=Group.STORAGE)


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
    candidates["normalize"] = _Normalize
    added = [cls for name, cls in candidates.items() if not hasattr(own, name) and name not in get_setting_names(own)]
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
    if isinstance(settings, _Normalize) and settings.normalize:
        extractor = extractor.changed(streams=[_with_unit_length(stream) for stream in extractor.streams])
    return extractor


def _with_unit_length(stream: Stream) -> Stream:
    normalized = stream.changed(is_normalized=True)
    if not any(is_unit_length(normalized, output.key) for output in list_outputs([stream])):
        cause = Message("{normalize}: {} returns no vectors of floats", stream.model)
        raise SettingsError(cause, hints=[Hint("remove {normalize}")])
    return normalized.changed(postprocess=partial(_normalize, normalized))


def _normalize(stream: Stream, features: Array, item_shape: tuple[int, ...]) -> Array:
    embeddings = stream.postprocess(features, item_shape)
    probe = get_probe(stream)
    if probe is not None and probe.has_measured(tuple(item_shape)) and probe.has_layout_per_size:
        stream = probe.fit_to_items(stream, tuple(item_shape))
    if not stream.vf_parts:
        return to_unit_length(embeddings)
    parts = split_outputs(stream, embeddings).values()
    return np.concatenate([part.reshape(*embeddings.shape[:-1], -1) for part in parts], axis=-1)
