"""The settings that choose frames and time steps for any model, and the settings that they replace."""

from __future__ import annotations

import logging
from collections.abc import Collection
from dataclasses import dataclass, fields

from ..errors import SettingsError
from ..messages import Hint, Message, Setting
from .feature_settings import AudioSettings, FeatureSettings
from .lengths import Length, parse_length
from .shared import Group, get_group, get_shared, is_set, is_shared
from .visual_settings import ClipSettings

log = logging.getLogger(__name__)

STRIDE_SETTINGS = ("step_size", "tail", "hop_seconds")
# {setting: those that have no effect beside it}
REPLACED_SETTINGS = {"every": STRIDE_SETTINGS, "steps": STRIDE_SETTINGS, "frame_step": ("extraction_fps",)}


@dataclass(frozen=True)
class SamplingChoices:
    """The shared settings that samplers read, parsed."""

    frame_step: int | None
    sampling: str
    every: Length | None
    steps: int | None
    window: Length | None
    anchor: str

    @classmethod
    def from_settings(cls, settings: FeatureSettings) -> SamplingChoices:
        values = {field.name: get_shared(settings, field.name) for field in fields(cls)}
        for name in ("every", "window"):
            if values[name] is not None:
                values[name] = parse_length(name, values[name])
        return cls(**values)

    @property
    def has_steps(self) -> bool:
        return self.every is not None or self.steps is not None

    @property
    def spreads_clips(self) -> bool:
        """Whether a clip model's frames are spread over a window of the user's, instead of following its frame rate."""
        return self.window is not None or self.steps is not None


def list_unused_settings(settings: FeatureSettings) -> list[str]:
    """Return the settings that others have replaced. They are not saved with the outputs."""
    return [*_find_replacements(settings), *_list_unused_rates(settings)]


def check_given_settings(settings: FeatureSettings, given: Collection[str], owner: str) -> None:
    """Raise SettingsError if the user has given both a setting and its replacement. A default simply yields."""
    for name, replacement in _find_replacements(settings).items():
        if name in given:
            cause = Message("{} takes the place of {}", Setting(replacement), Setting(name))
            raise SettingsError(cause, hints=["give only one of them"])
    for name in _list_unused_rates(settings):
        if name in given:  # not an error, as it may be meant for a frame model of the same run
            hint = Hint("{stack_size} sets their number")
            log.warning(
                Message("{} ignores {}, as it spreads its frames over each window", owner, Setting(name), hints=[hint])
            )


def explain_missing_setting(name: str, feature: str, option: str | None = None) -> Message | None:
    """Return why a feature lacks a shared setting, or its `option`. None if its group has no common reason."""
    group = get_group(name)
    if group is Group.SKIPPING:
        reason = f"applies only to models that embed single frames, such as clip, and not to {feature}"
    elif group is Group.LAYERS:
        reason = f"applies only to models that compute embeddings, not to {feature}"
    elif group is Group.STEPS:
        reason = f"does not apply to {feature}: its outputs are not embeddings, and have their own time steps"
    elif group in (Group.FRAMES, Group.PIXELS):
        reason = f"does not apply to {feature}: it takes no frames, or needs them as they are"
    else:
        return None
    return Message("{} {}", option or Setting(name), reason, hints=["remove it"])


def _find_replacements(settings: FeatureSettings) -> dict[str, str]:
    """Return {replaced setting: the setting that replaces it}."""
    replacements = {}
    for name, replaced in REPLACED_SETTINGS.items():
        if is_set(settings, name):
            replacements.update(dict.fromkeys(replaced, name))
    return replacements


def _list_unused_rates(settings: FeatureSettings) -> list[str]:
    # In a model that also takes audio, the frame rate sets the length of that.
    is_clip_model = isinstance(settings, ClipSettings) and not isinstance(settings, AudioSettings)
    if not is_clip_model or not SamplingChoices.from_settings(settings).spreads_clips:
        return []
    return ["extraction_fps", "frame_step"] if is_shared(settings, "frame_step") else ["extraction_fps"]
