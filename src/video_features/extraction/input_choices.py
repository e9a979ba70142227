"""Applies the user's choice of frames, normalization and time steps to any model, or says why it cannot."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import NoReturn

from ..errors import MediaError, NotApplicableError, SettingsError
from ..media import MediaSource, ReadOptions
from ..media.timeline.segments import Segment
from ..media.timeline.windows import AudioWindow
from ..media.timestamps import FrameTimes
from ..messages import Hint, Message, Setting
from ..settings import ClipSettings, FeatureSettings, FrameSettings
from ..settings.sampling_choices import SamplingChoices, explain_missing_setting
from ..settings.shared import get_shared, is_set
from ..settings.visual_settings import (
    FirstClipSettings,
    get_keyframe_gaps,
)
from .preprocessing.image_transform import ImageTransform
from .sampling.frame_sampler import FrameSampler
from .sampling.index_samplers import StrideSampler, TotalSampler
from .sampling.step_samplers import AudioStepSampler, SilentTrack
from .sampling.timeline import StepGrid, get_audio_extent, get_timeline
from .stream import Stream, flatten_streams


def choose_frame_sampler(settings: FeatureSettings) -> type[FrameSampler]:
    """Return the class that selects frames at the settings' rate, step or total."""
    choices = SamplingChoices.from_settings(settings)
    if choices.frame_step is not None:
        return StrideSampler
    if is_set(settings, "extraction_total") and choices.sampling != "middle":
        return TotalSampler
    return FrameSampler


def takes_clips(settings: FeatureSettings, streams: Sequence[Stream]) -> bool:
    """Return whether a visual model embeds clips, which may have a single frame."""
    if isinstance(settings, ClipSettings) and not isinstance(settings, FrameSettings):
        return True
    return _has_windows(streams)


def _has_windows(streams: Sequence[Stream]) -> bool:
    return any(stream.window.size > 1 or stream.window.step > 1 for stream in flatten_streams(streams))


def count_clip_frames(settings: FeatureSettings, streams: Sequence[Stream]) -> tuple[int, int]:
    """Return the frames of a clip, and how many more its streams need after it."""
    needed = max(stream.frames_per_embedding for stream in streams)
    stack_size = settings.stack_size if isinstance(settings, ClipSettings) else None
    return (needed - 1, 1) if stack_size == needed - 1 else (needed, 0)  # flow needs one frame more


def create_audio_step_sampler(
    window: AudioWindow,
    settings: FeatureSettings,
    source: MediaSource,
    options: ReadOptions,
    segment: Segment | None,
    read_frame_times: Callable[[ReadOptions], FrameTimes],
) -> AudioStepSampler:
    """Return a sampler whose steps are those of the source's video, if it has one."""
    choices = SamplingChoices.from_settings(settings)
    try:
        video = source.frame_track(options)
    except NotApplicableError:
        video = None
    if video is None or video.is_picture:
        audio = source.sound_track(options)
        if any(length is not None and length.in_frames for length in (choices.every, choices.window)):
            hint = Hint("give {every} and {window} in seconds")
            raise MediaError(f"{source.location}: there is no video whose frames could be counted", hints=[hint])
        timeline = None
        extent = get_audio_extent(source, audio)
    else:
        timeline = get_timeline(video, partial(read_frame_times, options))
        extent = timeline.start, timeline.end
        try:
            audio = source.sound_track(options)
        except NotApplicableError:
            audio = SilentTrack(*extent, window.rate)
    grid = StepGrid(choices, segment or Segment(), extent, timeline)
    return AudioStepSampler(grid, window, audio, segment, settings)


def apply_normalization(feature: str, settings: FeatureSettings, streams: Sequence[Stream]) -> Sequence[Stream]:
    """Return the streams with the user's `mean` and `std`. Raises SettingsError if none of them can take these."""
    mean, std = get_shared(settings, "mean"), get_shared(settings, "std")
    if mean is None and std is None:
        return streams
    if not any(map(_get_normalizing_transform, flatten_streams(streams))):
        setting = Setting("std" if mean is None else "mean")
        cause = Message("{}: the normalization of {} is part of its own code, and cannot be changed", setting, feature)
        raise SettingsError(cause, hints=[Hint("remove {}", setting)])

    def apply(stream: Stream) -> Stream:
        if stream.over is not None:
            return stream.changed(over=apply(stream.over))
        transform = _get_normalizing_transform(stream)
        if transform is None:
            return stream
        return stream.changed(preprocess=transform.with_normalization(mean, std))

    return [apply(stream) for stream in streams]


def _get_normalizing_transform(stream: Stream) -> ImageTransform | None:
    transform = stream.preprocess
    if stream.over is None and isinstance(transform, ImageTransform) and not transform.keeps_levels:
        return transform
    return None


def check_input_choices(
    feature: str, settings: FeatureSettings, streams: Sequence[Stream], *, has_frames: bool, has_audio: bool
) -> None:
    """Raise SettingsError for a choice of frames or time steps that has no meaning for this model."""
    choices = SamplingChoices.from_settings(settings)
    frame_skipping = _find_frame_skipping(settings)
    if frame_skipping and (has_audio or _has_windows(streams)):  # a plug-in may have `FrameSettings` nonetheless
        raise SettingsError(explain_missing_setting(frame_skipping, feature))
    has_clips = has_frames and (has_audio or takes_clips(settings, streams))
    if choices.frame_step is not None and has_audio:
        _refuse("frame_step", feature, "its audio needs a fixed frame rate")
    if is_set(settings, "pad_to_square") and not has_frames:
        _refuse("pad_to_square", feature, "it takes no frames")
    if choices.sampling != "middle" and not has_frames:
        _refuse("sampling", feature, "it takes no frames")
    if choices.sampling == "linspace" and has_audio:
        _refuse("sampling", feature, "its audio needs a fixed frame rate")
    _check_frames(feature, choices, settings, has_step_clips=has_clips and choices.has_steps)
    if not choices.has_steps:
        return
    name = "every" if choices.steps is None else "steps"
    if frame_skipping:
        _refuse_together(name, frame_skipping, "both choose the time steps")
    if isinstance(settings, FirstClipSettings) and settings.first_clip:
        _refuse_together(name, "first_clip", "both choose the clips")
    if has_clips and is_set(settings, "extraction_total"):
        _refuse_together(name, "extraction_total", "both choose the frames of a clip")
    if has_frames and has_audio and choices.spreads_clips:
        reason = Message("with audio, its window is always {stack_size} frames at {extraction_fps}")
        _refuse("window" if choices.steps is None else "steps", feature, reason)
    for stream in streams:
        _check_stream_has_steps(name, feature, stream, has_frames=has_frames)


def _find_frame_skipping(settings: FeatureSettings) -> str | None:
    if get_keyframe_gaps(settings) is not None:
        return "keyframes"
    return None if get_shared(settings, "min_change") is None else "min_change"


def _check_frames(feature: str, choices: SamplingChoices, settings: FeatureSettings, *, has_step_clips: bool) -> None:
    has_total = is_set(settings, "extraction_total")
    has_keyframes = get_keyframe_gaps(settings) is not None
    if choices.frame_step is not None and (has_total or has_keyframes):
        _refuse_together("frame_step", "extraction_total" if has_total else "keyframes", "both choose the frames")
    if choices.sampling == "middle" or has_total or has_step_clips:
        return
    if has_keyframes:
        _refuse_together("sampling", "keyframes", "both choose the frames")
    if choices.sampling == "linspace":
        cause = Message("{sampling} spreads a fixed number of frames, and {} has none", feature, sampling="linspace")
        raise SettingsError(cause, hints=[Hint("give {extraction_total}, or for a clip model {every} or {steps}")])
    has_rate = choices.frame_step is not None or getattr(settings, "extraction_fps", None) is not None
    if not has_rate and not choices.has_steps:
        cause = Message("{sampling} has no effect, as {} takes every frame", feature, sampling=choices.sampling)
        raise SettingsError(cause, hints=[Hint("give {extraction_fps} or {extraction_total}")])


def _check_stream_has_steps(name: str, feature: str, stream: Stream, *, has_frames: bool) -> None:
    if stream.is_frame_sized:
        _refuse(name, feature, "its outputs are as large as the frames, and are not pooled")
    if has_frames and stream.steps is not None:
        _refuse(name, feature, Message("with this {pool}, it returns several time steps per clip"))
    has_own_chain = type(stream).create_chain is not Stream.create_chain
    needs_neighbors = stream.get_margin() or (not has_frames and _has_windows([stream]))
    if stream.join or stream.is_autoregressive or has_own_chain or needs_neighbors:
        _refuse(name, feature, "it chooses its own time steps")


def _refuse(name: str, feature: str, reason: str) -> NoReturn:
    cause = Message("{} does not apply to {}: {}", Setting(name), feature, reason)
    raise SettingsError(cause, hints=[Hint("remove {}", Setting(name))])


def _refuse_together(name: str, other: str, reason: str) -> NoReturn:
    cause = Message("{} cannot be combined with {}: {}", Setting(name), Setting(other), reason)
    raise SettingsError(cause, hints=["give only one of them"])
