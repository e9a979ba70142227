"""The settings that choose frames and time steps, and checks for settings that they make redundant."""

import logging
from collections.abc import Collection
from dataclasses import dataclass
from fractions import Fraction

from ..errors import SettingsError
from ..messages import Hint, Message, Setting
from ..model_info.feature_traits import get_traits
from ..model_info.trained_inputs import AUTO_STEP, TrainedRate
from .conflicts import find_replacements
from .feature_settings import AudioSettings, FeatureSettings
from .lengths import Length, parse_length
from .shared import Group, get_group, is_set, is_shared, list_settings
from .trained_settings import TrainedRateSettings
from .vision_language_settings import VisionLanguageSettings, explain_removed_setting
from .visual_settings import ClipSettings

log = logging.getLogger(__name__)


@dataclass(frozen=True)
class SamplingChoices:
    """The shared settings that samplers read, parsed."""

    fps: float | None  # None with `keyframes`, where the frame rate only sets the minimum gap between frames
    total: int | None
    frame_step: int | None  # None for "auto", which sets `trained_rate`
    sampling: str
    every: Length | None
    steps: int | None
    window: Length | None
    anchor: str
    always_spreads: bool = False  # the model has no frame rate of its own, so a step's window is the step itself
    trained_rate: TrainedRate | None = None

    @classmethod
    def from_settings(cls, settings: FeatureSettings) -> SamplingChoices:
        shared = settings.shared
        every, window = shared.every, shared.window
        trained_rate = settings.trained_rate if isinstance(settings, TrainedRateSettings) else None
        frame_step = None if shared.frame_step == AUTO_STEP else shared.frame_step
        return cls(
            fps=None if frame_step or shared.keyframes else shared.extraction_fps,
            total=shared.extraction_total,
            frame_step=frame_step,
            sampling=shared.sampling,
            every=None if every is None else parse_length("every", every),
            steps=shared.steps,
            window=None if window is None else parse_length("window", window),
            anchor=shared.anchor,
            always_spreads=isinstance(settings, VisionLanguageSettings),
            trained_rate=trained_rate,
        )

    def choose_frame_step(self, video_fps: Fraction) -> Fraction:
        """Return the distance between sampled frames, in frames of the video, if neither `fps` nor `total` is set."""
        if self.trained_rate is None:
            return Fraction(self.frame_step or 1)
        return self.trained_rate.choose_step(video_fps)

    @property
    def variable_video_fps(self) -> Fraction | None:
        """The rate at which `frame_step="auto"` samples a video with a variable frame rate."""
        return None if self.trained_rate is None else Fraction(self.trained_rate.lowest)

    @property
    def has_steps(self) -> bool:
        return self.every is not None or self.steps is not None

    @property
    def spreads_clips(self) -> bool:
        """Whether a clip's frames are spread evenly over a time window, instead of sampled at a frame rate."""
        return self.always_spreads or self.window is not None or self.steps is not None


def uses_every_frame(settings: FeatureSettings) -> bool:
    """Return whether no setting selects frames, time steps or segments."""
    names = list_settings(Group.RATE, Group.FRAMES, Group.SKIPPING, Group.STEPS, Group.SEGMENTS)
    return not any(is_set(settings, name) for name in names)


def list_unused_settings(settings: FeatureSettings) -> list[str]:
    """Return the settings that another setting disables, as `every` disables `step_size`.

    Unused settings are not saved with the outputs.
    """
    return [*find_replacements(settings), *_list_unused_rates(settings)]


def check_given_settings(settings: FeatureSettings, given: Collection[str], owner: str) -> None:
    """Raise SettingsError if the user passed a setting that another setting disables.

    `given` names the settings that were passed explicitly, and `owner` names the feature.
    """
    for name, replacement in find_replacements(settings).items():
        if name in given:
            cause = Message("{} takes the place of {}", replacement, Setting(name))
            raise SettingsError(cause, hints=["give only one of them"])
    for name in _list_unused_rates(settings):
        if name in given:  # only warn, because the rate may be meant for another model of the run
            hint = Hint("a shorter {window} samples frames more densely")
            log.warning(
                Message("{} ignores {}, as it spreads its frames over each window", owner, Setting(name), hints=[hint])
            )


def explain_missing_setting(name: str, feature: str, cls: type, option: str | None = None) -> Message | None:
    """Return a message that says why `feature` does not have the setting `name`, or None if no reason is known.

    `cls` is the feature's settings class. If `option` is given, the message uses it in place of the setting's name.
    """
    group = get_group(name)
    reason: str
    removed = explain_removed_setting(name) if issubclass(cls, VisionLanguageSettings) else None
    if removed is not None:
        reason = Message("does not apply to {}: {}", feature, removed)
    elif group is Group.SKIPPING:
        reason = f"applies only to models that embed single frames, such as clip, and not to {feature}"
    elif group is Group.LAYERS:
        reason = f"applies only to models that compute embeddings, not to {feature}"
    elif name == "continuous":
        reason = f"applies only to models with a state every 20 ms, such as wav2vec 2.0, and not to {feature}"
    elif group is Group.STEPS:
        reason = f"does not apply to {feature}: its outputs are not embeddings, and have their own time steps"
    elif group is Group.SIZE and get_traits(feature).fixed_size_reason:
        reason = Message("does not apply to {}: {}", feature, get_traits(feature).fixed_size_reason)
    elif group in (Group.FRAMES, Group.PIXELS):
        reason = f"does not apply to {feature}: it takes no frames, or needs them unmodified"
    else:
        return None
    return Message("{} {}", option or Setting(name), reason, hints=["remove it"])


def _list_unused_rates(settings: FeatureSettings) -> list[str]:
    """Return the frame rate settings that a clip model ignores when its frames are spread over a time window."""
    # An audio-visual model still uses the frame rate, which determines the length of its audio input.
    is_clip_model = isinstance(settings, ClipSettings) and not isinstance(settings, AudioSettings)
    if not is_clip_model or not SamplingChoices.from_settings(settings).spreads_clips:
        return []
    return ["extraction_fps", "frame_step"] if is_shared(settings, "frame_step") else ["extraction_fps"]
