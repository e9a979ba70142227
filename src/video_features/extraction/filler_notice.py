"""The warning that the user's settings fill much of a model's input with repeated frames or silence.

Padding at the ends of a video does not count, nor does a video that is shorter than its only clip, nor do the repeats
of a default frame rate. A second warning is about time steps that are closer together than the sampled frames, and
a third about windows that give a speech encoder too little context.
"""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from fractions import Fraction

from ..errors import escape_unprintable, pluralize
from ..media.timeline.frame_rates import RATE_TOLERANCE, as_fraction
from ..media.timeline.windows import AudioWindow
from ..messages import AnyHint, Hint, Message, Setting, either, join_messages
from ..settings import FeatureSettings
from ..settings.lengths import Length
from ..settings.sampling_choices import SamplingChoices
from ..settings.shared import is_set, is_shared
from .flow_notices import REPEATED_FRAMES
from .inference.model_host import ModelHost
from .sampling.base import Sampler
from .sampling.timeline import StepGrid
from .sampling.visual_sampler import VisualSampler
from .stream import Stream, flatten_streams

MAX_FILLER_SHARE = Fraction(1, 4)
MIN_CONTEXT_SECONDS = 1  # for a speech encoder
# Topics of `warn_once`:
DENSE_STEPS = "dense steps"
SHORT_WINDOW = "short window"


@dataclass(frozen=True, kw_only=True)
class FillerNotice:
    """Checks the samplers of one extractor, and warns once.

    Attributes:
        name: The extractor's name.
        prefix: Precedes the suggested settings, so that they do not change a run's other features: "r21d." or "".
        choices: The extractor's sampling settings.
        stack_size: The setting of that name, or None for a model without it.
        has_chosen_fps: Whether the frame rate is the user's, and not the model's default or a built-in recipe's.
        has_chosen_frame_step: Likewise for `frame_step`.
        audio: The input of an audio model.
        audio_rate: The sample rate of an audio-visual model.
        continuous: The setting to suggest for short windows, or None if it does not apply or is already on.
    """

    name: str
    prefix: str
    choices: SamplingChoices
    stack_size: int | None
    has_chosen_fps: bool
    has_chosen_frame_step: bool
    audio: AudioWindow | None
    audio_rate: int | None
    continuous: Setting | None = None

    def get_window_seconds(self, grid: StepGrid) -> Fraction:
        choices = self.choices
        length = choices.window or choices.every or Length((grid.end - grid.start) / (choices.steps or 1))
        return length.amount / grid.timeline.fps if length.in_frames else length.amount

    def describe_silence(self, stream: Stream, sampler: Sampler) -> Message | None:
        """Return the warning if the window of a time step is much shorter than an audio model's input."""
        audio, grid = self.audio, sampler.step_grid
        if audio is None or grid is None:
            return None
        is_padded = audio.pads_with_silence and audio.tail != "shift"  # with "shift", the model takes any length
        if not is_padded and not stream.needs_full_audio:
            return None
        seconds = self.get_window_seconds(grid)
        if not seconds or seconds >= (1 - MAX_FILLER_SHARE) * audio.seconds:
            return None
        filler = "silence" if is_padded else "repeated audio or silence"
        cause = f"{float(seconds):.3g} s of audio, and the rest of its {float(audio.seconds):g} s is {filler}"
        return Message("{}", cause, hints=[self._suggest({"window": Length(audio.seconds)})])

    def describe_repeats(self, stream: Stream, sampler: VisualSampler) -> Message | None:
        """Return the warning if too few of a clip's frames are distinct."""
        size = stream.frames_per_embedding
        if size == 1 or stream.is_frame_sized or stream.join is not None or sampler.track.is_picture:
            return None
        clip_length = size - 1 if self.stack_size == size - 1 else size  # flow needs one more frame
        positions = stream.clip_positions or range(clip_length)
        spacing = self._find_spacing(sampler, clip_length)
        last = clip_length - 1  # the position of the frame that fills the rest of the input
        if self.choices.total is not None and stream.window.tail == "pad":
            last = min(last, self.choices.total - 1)
        if spacing >= 1 and positions[-1] <= last:
            return None
        frames = {math.floor((min(position, last) + Fraction(1, 2)) * spacing) for position in positions}
        if not spacing or len(frames) >= (1 - MAX_FILLER_SHARE) * len(positions):
            return None
        cause = f"{pluralize(len(frames), 'distinct frame')} of {len(positions)}, and the rest are repeats"
        if stream.over is not None and stream.over.is_frame_sized:
            cause += ", so flow is computed between repeated frames"
        return Message("{}", cause, hints=[self._suggest_full_clip(stream, sampler, clip_length, positions)])

    def describe_dense_steps(self, video_fps: Fraction) -> Message | None:
        """Return the warning if the user has lowered the rate of the frames below the rate of the time steps."""
        choices = self.choices
        if choices.every is None:
            return None
        if choices.fps is not None and self.has_chosen_fps:
            setting, interval = Setting("extraction_fps"), Length(1 / as_fraction(choices.fps))
        elif choices.frame_step is not None and self.has_chosen_frame_step:
            setting, interval = Setting("frame_step"), Length(Fraction(choices.frame_step), in_frames=True)
        else:
            return None
        if choices.every.to_seconds(video_fps) >= (1 - RATE_TOLERANCE) * interval.to_seconds(video_fps):
            return None
        hint = Hint("for one time step per sampled frame, give {}", Setting(f"{self.prefix}every", str(interval)))
        return Message(
            "{}: {} samples a frame every {}, but there is still a time step every {}",
            self.name,
            setting,
            str(interval),
            str(choices.every),
            hints=[hint],
        )

    def _find_spacing(self, sampler: VisualSampler, clip_length: int) -> Fraction:
        """Return the distance between a clip's consecutive frames, in frames of the video. Below 1, frames repeat."""
        choices, fps = self.choices, sampler.track.fps
        if choices.window is not None:
            return choices.window.amount * (1 if choices.window.in_frames else fps) / clip_length
        if choices.steps is not None:
            assert sampler.step_grid is not None
            return Fraction(len(sampler.step_grid.frames), choices.steps * clip_length)
        if choices.total is not None and choices.total > clip_length + 1:  # more than one clip, even with flow
            return Fraction(sampler.count_source_frames(), choices.total)
        if choices.fps is not None and self.has_chosen_fps:
            return fps / Fraction(choices.fps)
        return Fraction(1)

    def _suggest_full_clip(
        self, stream: Stream, sampler: VisualSampler, clip_length: int, positions: Sequence[int]
    ) -> AnyHint:
        choices = self.choices
        needed = len(positions)
        full_length = max(clip_length, positions[-1] + 1)
        fixes: dict[str, object] = {} if full_length == clip_length else {"stack_size": full_length}
        spacing = self._find_spacing(sampler, clip_length)
        available = 0  # the frames of the video or segment, where they are known without extra work
        if sampler.step_grid is not None:
            available = len(sampler.step_grid.frames)
        elif choices.total is not None:
            available = sampler.count_source_frames()
        if 0 < available < needed:
            return f"a full input needs a video or segment of at least {needed} frames"
        if choices.spreads_clips:
            if spacing * clip_length < needed:
                fixes["window"] = f"{needed}f"
        elif choices.total is not None:
            fixes["extraction_total"] = max(full_length, stream.frames_per_embedding, min(choices.total, available))
        elif spacing * full_length < needed:
            fixes["extraction_fps"] = self._choose_fps(sampler.track.fps)
        elif not choices.has_steps:  # only `stack_size` is too small, so the user may mean consecutive frames
            every = Setting(f"{self.prefix}every", f"{stream.window.step}f")
            window = Setting(f"{self.prefix}window", f"{needed}f")
            consecutive = Hint(
                "for {} consecutive frames, replace {stack_size} and {step_size} with {} and {}", needed, every, window
            )
            return either(self._suggest(fixes), consecutive)
        return self._suggest(fixes)

    def _choose_fps(self, video_fps: Fraction) -> float:
        if self.audio_rate is None:
            return round(float(video_fps), 3)
        # Each frame needs a whole number of audio samples.
        return max(fps for fps in range(1, max(1, round(video_fps)) + 1) if self.audio_rate % fps == 0)

    def _suggest(self, fixes: dict[str, object]) -> Hint:
        settings = [Setting(self.prefix + name, value) for name, value in fixes.items()]
        return Hint("for a full input, give {}", join_messages(" and ", settings))


def is_mostly_padding(stream: Stream) -> bool:
    """Return whether `stack_size` alone causes the warning, whatever the video."""
    positions = stream.clip_positions
    distinct = {min(position, stream.window.size - 1) for position in positions}
    return len(distinct) < (1 - MAX_FILLER_SHARE) * len(positions)


def lacks_context(settings: FeatureSettings, streams: Sequence[Stream]) -> bool:
    """Return whether a speech encoder gets the window of each time step alone, which `continuous` would change."""
    if not is_shared(settings, "continuous") or is_set(settings, "continuous"):
        return False
    return SamplingChoices.from_settings(settings).has_steps and any(stream.steps is not None for stream in streams)


def warn_about_short_window(
    notice: FillerNotice | None, host: ModelHost, seconds: Fraction, *, is_saved: bool = False
) -> None:
    """Warn once if a speech encoder gets windows of this length alone, and they are too short."""
    if notice is None or notice.continuous is None or not 0 < seconds < MIN_CONTEXT_SECONDS:
        return
    hints = [Hint("to encode the whole recording and average its states in each window, give {}", notice.continuous)]
    if is_saved:
        hints.append(Hint("add {overwrite} to replace the saved outputs", overwrite=True))
    cause = f"each window of {float(seconds):.3g} s is encoded alone, without the speech around it"
    host.warn_once(SHORT_WINDOW, Message("{}: {}", notice.name, cause, hints=hints))


def warn_if_mostly_filler(
    notice: FillerNotice,
    streams: Sequence[Stream],
    get_host: Callable[[Stream], ModelHost],
    sampler: Sampler,
    location: str,
) -> None:
    """Check the sampler of one video or segment."""
    if isinstance(sampler, VisualSampler):
        dense_steps = notice.describe_dense_steps(sampler.track.fps)
        if dense_steps is not None and not sampler.track.is_picture:
            get_host(streams[0]).warn_once(DENSE_STEPS, dense_steps)
        problem = notice.describe_repeats(streams[-1], sampler)  # I3D's last stream takes flow
    else:
        if sampler.step_grid is not None:
            warn_about_short_window(notice, get_host(streams[0]), notice.get_window_seconds(sampler.step_grid))
        problem = notice.describe_silence(streams[0], sampler)
    if problem is not None:
        video = escape_unprintable(location)
        message = Message("{}: with these settings, an input from {} has only {}", notice.name, video, problem)
        # This takes the place of the flow model's own warning about the same repeated frames.
        stream = next((stream for stream in flatten_streams(streams) if stream.is_frame_sized), streams[0])
        get_host(stream).warn_once(REPEATED_FRAMES, message)
