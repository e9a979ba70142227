"""The settings that choose frames and time steps for any model, and the settings that they replace."""

from __future__ import annotations

import logging
from collections.abc import Collection
from dataclasses import dataclass
from typing import Literal

from ..errors import SettingsError
from ..messages import Hint, Message, Setting
from .feature_settings import AudioSettings, FeatureSettings
from .lengths import Length, parse_length
from .validation import SAMPLING_SETTINGS, STEP_SETTINGS
from .visual_settings import ClipSettings, is_sampling_setting

log = logging.getLogger(__name__)

STRIDE_SETTINGS = ("step_size", "tail", "hop_seconds")
# {setting: those that have no effect beside it}
REPLACED_SETTINGS = {"every": STRIDE_SETTINGS, "steps": STRIDE_SETTINGS, "frame_step": ("extraction_fps",)}


@dataclass(frozen=True)
class SamplingChoices:
    """The parsed `SAMPLING_SETTINGS` of a feature. One that it lacks, or that a plug-in redefines, has its default."""

    frame_step: int | None = None
    sampling: Literal["middle", "first", "linspace"] = "middle"
    pad_to_square: bool = False
    mean: tuple[float, ...] | None = None
    std: tuple[float, ...] | None = None
    every: Length | None = None
    steps: int | None = None
    window: Length | None = None
    anchor: Literal["start", "center", "end"] = "start"

    @classmethod
    def from_settings(cls, settings: FeatureSettings) -> SamplingChoices:
        values = {name: getattr(settings, name) for name in SAMPLING_SETTINGS if is_sampling_setting(settings, name)}
        for name in ("every", "window"):
            if values.get(name) is not None:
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


def explain_missing_setting(name: str, feature: str, option: str | None = None) -> Message:
    """Return the error message for one of `SAMPLING_SETTINGS` that a feature lacks, or for its `option`."""
    if name in STEP_SETTINGS:
        reason = "its outputs are not embeddings, and have their own time steps"
    else:
        reason = "it takes no frames, or needs them as they are"
    return Message("{} does not apply to {}: {}", option or Setting(name), feature, reason, hints=["remove it"])


def _find_replacements(settings: FeatureSettings) -> dict[str, str]:
    """Return {replaced setting: the setting that replaces it}."""
    replacements = {}
    for name, replaced in REPLACED_SETTINGS.items():
        if is_sampling_setting(settings, name) and getattr(settings, name) is not None:
            replacements.update(dict.fromkeys(replaced, name))
    return replacements


def _list_unused_rates(settings: FeatureSettings) -> list[str]:
    # In a model that also takes audio, the frame rate sets the length of that.
    is_clip_model = isinstance(settings, ClipSettings) and not isinstance(settings, AudioSettings)
    if not is_clip_model or not SamplingChoices.from_settings(settings).spreads_clips:
        return []
    return ["extraction_fps", "frame_step"] if is_sampling_setting(settings, "frame_step") else ["extraction_fps"]
