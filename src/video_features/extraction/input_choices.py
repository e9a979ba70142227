"""Applies the user's choice of frames, normalization and time steps to any model, or says why it cannot."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NoReturn

from ..errors import SettingsError
from ..messages import Hint, Message, Setting
from ..settings import ClipSettings, FeatureSettings, FrameSettings
from ..settings.conflicts import check_conflicts
from ..settings.sampling_choices import SamplingChoices, explain_missing_setting
from ..settings.shared import Group, get_shared, is_set, list_settings
from .preprocessing.image_transform import ImageTransform
from .stream import Stream, flatten_streams


def takes_clips(settings: FeatureSettings, streams: Sequence[Stream]) -> bool:
    """Return whether a visual model embeds clips, which may have a single frame."""
    if isinstance(settings, ClipSettings) and not isinstance(settings, FrameSettings):
        return True
    return _has_windows(streams)


def _has_windows(streams: Sequence[Stream]) -> bool:
    return any(stream.window.size > 1 or stream.window.step > 1 for stream in flatten_streams(streams))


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
    for name in list_settings(Group.SKIPPING):
        if is_set(settings, name) and (has_audio or _has_windows(streams)):  # a plug-in may have `FrameSettings` too
            raise SettingsError(explain_missing_setting(name, feature))
    has_clips = has_frames and (has_audio or takes_clips(settings, streams))
    if choices.frame_step is not None and has_audio:
        _refuse("frame_step", feature, "its audio needs a fixed frame rate")
    if is_set(settings, "pad_to_square") and not has_frames:
        _refuse("pad_to_square", feature, "it takes no frames")
    if choices.sampling != "middle" and not has_frames:
        _refuse("sampling", feature, "it takes no frames")
    if choices.sampling == "linspace" and has_audio:
        _refuse("sampling", feature, "its audio needs a fixed frame rate")
    check_conflicts(settings, has_clips=has_clips)
    _check_sampling_has_effect(feature, choices, has_clips=has_clips)
    if not choices.has_steps:
        return
    name = "every" if choices.steps is None else "steps"
    if has_frames and has_audio and choices.spreads_clips:
        reason = Message("with audio, its window is always {stack_size} frames at {extraction_fps}")
        _refuse("window" if choices.steps is None else "steps", feature, reason)
    for stream in streams:
        _check_stream_has_steps(name, feature, stream, has_frames=has_frames)


def _check_sampling_has_effect(feature: str, choices: SamplingChoices, *, has_clips: bool) -> None:
    if choices.sampling == "middle" or choices.total is not None or (has_clips and choices.has_steps):
        return
    if choices.sampling == "linspace":
        cause = Message("{sampling} spreads a fixed number of frames, and {} has none", feature, sampling="linspace")
        raise SettingsError(cause, hints=[Hint("give {extraction_total}, or for a clip model {every} or {steps}")])
    has_rate = choices.frame_step is not None or choices.fps is not None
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
