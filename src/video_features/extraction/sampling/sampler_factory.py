"""Chooses the sampler of a feature, from what its model takes and from the settings."""

import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cached_property

from ...errors import MediaError, NotApplicableError
from ...media import MediaSource, ReadOptions
from ...media.timeline.segments import Segment
from ...media.timeline.timestamps import FrameTimes
from ...media.timeline.windows import AudioWindow
from ...media.video.variable_rate import has_variable_rate
from ...messages import Hint
from ...settings import FeatureSettings, VisualSettings
from ...settings.feature_settings import get_segmentation_settings
from ...settings.sampling_choices import SamplingChoices
from ..input_choices import takes_clips
from ..stream import Stream
from .adaptive_audio_sampler import AdaptiveAudioSampler, AudioSplitting
from .audio_sampler import AudioSampler
from .audiovisual_sampler import AudioVisualSampler
from .base import Sampler
from .continuous_sampler import ContinuousSampler, StreamingContinuousSampler
from .frame_sampler import FrameSampler
from .index_samplers import StrideSampler, TotalSampler
from .keyframe_sampler import KeyframeSampler
from .live_steps import LiveStepSampler
from .step_frames import ClipLayout
from .step_samplers import (
    AudioStepSampler,
    AudioVisualStepSampler,
    ClipStepSampler,
    FrameStepSampler,
    SilentTrack,
    StreamingAudioStepSampler,
)
from .timeline import StepGrid, get_audio_extent, get_timeline
from .trained_rate_samplers import LiveTrainedRateSampler, TrainedRateSampler, VariableRateSampler
from .visual_sampler import FrameSource, VisualSampler, get_requested_fps

# The longest step or window that is cut during decoding. The audio of several steps is then held in memory.
MAX_STREAMED_SECONDS = 120


@dataclass(frozen=True, kw_only=True)
class SamplerFactory:
    """Creates the samplers of one feature for one source. `ExtractorCore` describes the model's fields."""

    settings: FeatureSettings
    streams: Sequence[Stream]
    audio: AudioWindow | None
    audio_rate: int | None
    splitting: AudioSplitting | None
    source: MediaSource
    options: ReadOptions
    read_frame_times: Callable[[], FrameTimes]
    knows_silence: bool  # see `ContinuousSampler`

    def create(self, segment: Segment | None, *, has_own_grid: bool) -> Sampler:
        """Return the sampler of a time range. Raises MediaError if the source lacks a track that it needs."""
        settings = self.settings
        if self.audio is not None:
            return self._create_audio_sampler(self.audio, segment)
        assert isinstance(settings, VisualSettings)
        frames = FrameSource(self.source.frame_track(self.options), segment, self.read_frame_times, has_own_grid)
        if self._choices.has_steps:
            return self._create_step_sampler(settings, frames)
        return self._create_frame_sampler(settings, frames)

    @cached_property
    def _choices(self) -> SamplingChoices:
        return SamplingChoices.from_settings(self.settings)

    @property
    def _is_live(self) -> bool:
        return getattr(self.source, "is_live", False)

    @property
    def _frames_per_embedding(self) -> int:
        return max(stream.frames_per_embedding for stream in self.streams)

    def _create_frame_sampler(self, settings: VisualSettings, frames: FrameSource) -> VisualSampler:
        """Return the sampler that selects frames as the settings request: keyframes, a stride, a total or a rate."""
        choices = self._choices
        shared = settings.shared
        max_frames = self._frames_per_embedding if shared.first_clip else sys.maxsize
        if self.audio_rate is not None:  # the model takes audio along with the frames
            audio = self.source.sound_track(self.options)
            return AudioVisualSampler(settings, frames, audio, sample_rate=self.audio_rate, limit=max_frames)
        if shared.keyframes:
            return KeyframeSampler(settings, frames)
        if choices.frame_step is not None:
            return StrideSampler(settings, frames, limit=max_frames)
        required = max(stream.required_items() for stream in self.streams)
        if self._samples_by_time(frames):
            timeline = get_timeline(frames.track, self.read_frame_times)
            return VariableRateSampler(settings, frames, timeline, required=required, limit=max_frames)
        if choices.choose_frame_step(frames.track.fps) > 1 and not frames.track.is_picture:
            sampler_class = LiveTrainedRateSampler if self._is_live else TrainedRateSampler
            return sampler_class(settings, frames, required=required, limit=max_frames)
        if choices.total is not None and choices.sampling != "middle":
            return TotalSampler(settings, frames, limit=max_frames)
        embeds_each_frame = not choices.has_steps and not takes_clips(settings, self.streams)
        pads_clips = not choices.has_steps and shared.tail in ("auto", "pad")
        return FrameSampler(settings, frames, limit=max_frames, keeps_short_video=embeds_each_frame or pads_clips)

    def _samples_by_time(self, frames: FrameSource) -> bool:
        """Return whether the trained rate needs that. A live source's rate cannot be known in advance."""
        if self._choices.trained_rate is None or self._is_live or frames.track.is_picture:
            return False
        return has_variable_rate(frames.track, lambda: get_timeline(frames.track, self.read_frame_times).times)

    def _create_step_sampler(self, settings: VisualSettings, frames: FrameSource) -> VisualSampler:
        if self.audio_rate is not None:
            audio = self.source.sound_track(self.options)
            return AudioVisualStepSampler(settings, frames, self._get_clip(frames), audio, sample_rate=self.audio_rate)
        has_clips = takes_clips(settings, self.streams)
        layout = self._get_clip(frames) if has_clips else self._create_frame_sampler(settings, frames)
        if self._is_live and frames.segment is None:
            return LiveStepSampler(settings, frames, layout)
        if isinstance(layout, ClipLayout):
            return ClipStepSampler(settings, frames, layout)
        return FrameStepSampler(settings, frames, layout)

    def _get_clip(self, frames: FrameSource) -> ClipLayout:
        choices = self._choices
        needs_next_frame = self.settings.shared.stack_size == self._frames_per_embedding - 1  # for flow
        extra = 1 if needs_next_frame else 0
        fps = choices.variable_video_fps if self._samples_by_time(frames) else get_requested_fps(choices, frames.track)
        return ClipLayout(
            length=self._frames_per_embedding - extra,
            extra_frames=extra,
            fps=fps,
            frame_step=choices.choose_frame_step(frames.track.fps),
            choices=choices,
        )

    def _create_audio_sampler(self, window: AudioWindow, segment: Segment | None) -> Sampler:
        if self._choices.has_steps and self.splitting is None:
            return self._create_audio_step_sampler(window, segment)
        track = self.source.sound_track(self.options)
        if self.splitting is not None:
            return AdaptiveAudioSampler(self.splitting, window, track, segment, self.settings, self.source.location)
        return AudioSampler(window, track, segment, self.settings)

    def _create_audio_step_sampler(self, window: AudioWindow, segment: Segment | None) -> Sampler:
        """Return a sampler whose time steps follow the video track, or the audio track if there is no video."""
        source, options, choices = self.source, self.options, self._choices
        is_continuous = self.settings.shared.continuous
        try:
            video = source.frame_track(options)
        except NotApplicableError:
            video = None
        if video is None or video.is_picture:
            audio = source.sound_track(options)
            if any(length is not None and length.in_frames for length in (choices.every, choices.window)):
                hint = Hint("give {every} and {window} in seconds")
                raise MediaError(f"{source.location}: there is no video whose frames could be counted", hints=[hint])
            if self._can_stream_steps():  # the audio's length need not be known in advance
                sampler_class = StreamingContinuousSampler if is_continuous else StreamingAudioStepSampler
                return sampler_class(window, source, audio, segment, self.settings)
            timeline = None
            time_range = get_audio_extent(source, audio)
        else:
            timeline = get_timeline(video, self.read_frame_times)
            time_range = timeline.start, timeline.end
            try:
                audio = source.sound_track(options)
            except NotApplicableError:  # the video has no audio
                audio = SilentTrack(*time_range, window.rate)
        grid = StepGrid(choices, segment or Segment(), time_range, timeline)
        if is_continuous:
            return ContinuousSampler(grid, window, audio, segment, self.settings, knows_silence=self.knows_silence)
        return AudioStepSampler(grid, window, audio, segment, self.settings)

    def _can_stream_steps(self) -> bool:
        """Return whether audio can be cut into time steps during decoding, without knowing its length in advance."""
        every, window = self._choices.every, self._choices.window
        if every is None or any(get_segmentation_settings(self.settings)):
            return False
        return max(every.amount, (window or every).amount) <= MAX_STREAMED_SECONDS
