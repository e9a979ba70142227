"""Applies the user's choice of frames, normalization and time steps to any model, and rejects unsupported choices."""

import importlib.util
from collections.abc import Sequence
from dataclasses import replace
from typing import NoReturn

import numpy as np

from ..errors import MediaError, SettingsError, missing_extra_message
from ..messages import Hint, Message, Setting
from ..model_info.model_facts import ModelFacts
from ..settings import ClipSettings, FeatureSettings, FrameSettings
from ..settings.conflicts import check_conflicts
from ..settings.sampling_choices import SamplingChoices, explain_missing_setting
from ..settings.shared import Group, is_set, list_settings
from .preprocessing.image_transform import FrameAndAudioTransform, ImageTransform, with_interpolation
from .stream import Stream, flatten_streams, has_own_chain

# The shape of a test frame. The size is unusual, so that every model that resizes has to resize it.
NOISE_SHAPE = (131, 173, 3)


def takes_clips(settings: FeatureSettings, streams: Sequence[Stream]) -> bool:
    """Return whether a visual model embeds clips, which may have a single frame."""
    if isinstance(settings, ClipSettings) and not isinstance(settings, FrameSettings):
        return True
    return _has_windows(streams)


def _has_windows(streams: Sequence[Stream]) -> bool:
    return any(stream.window.size > 1 or stream.window.step > 1 for stream in flatten_streams(streams))


def apply_pixel_settings(feature: str, settings: FeatureSettings, streams: Sequence[Stream]) -> Sequence[Stream]:
    """Return the streams with the user's `mean`, `std`, `interpolation` and `crop_rounding`.

    Raises SettingsError if the model's preprocessing cannot be changed in this way.
    """
    # A stream with `over` reads no pixels: it takes another stream's output, as I3D takes optical flow.
    transforms = [get_frame_transform(stream) for stream in flatten_streams(streams) if stream.over is None]
    shared = settings.shared
    mean, std, interpolation = shared.mean, shared.std, shared.interpolation
    changes_normalization = bool(mean or std)
    rounds_crop_up = shared.crop_rounding == "up"
    if not changes_normalization and not interpolation and not rounds_crop_up:
        return streams
    if changes_normalization and not any(map(_normalizes, transforms)):
        setting = Setting("std" if mean is None else "mean")
        cause = Message("{}: the normalization of {} is part of its own code, and cannot be changed", setting, feature)
        raise SettingsError(cause, hints=[Hint("remove {}", setting)])
    if interpolation:
        _check_interpolation(feature, interpolation, transforms)
    if rounds_crop_up:
        _check_crop_rounding(feature, transforms)

    def apply(stream: Stream) -> Stream:
        if stream.over is not None:
            return stream.changed(over=apply(stream.over))
        transform = get_frame_transform(stream)
        if not isinstance(transform, ImageTransform):
            return stream
        if changes_normalization and _normalizes(transform):
            transform = transform.with_normalization(mean, std)
        if interpolation:
            transform = with_interpolation(transform, interpolation)
        if rounds_crop_up:
            transform = replace(transform, rounds_center_up=True)
        if isinstance(stream.preprocess, FrameAndAudioTransform):
            return stream.changed(preprocess=FrameAndAudioTransform(transform))
        return stream.changed(preprocess=transform)

    return [apply(stream) for stream in streams]


def get_frame_transform(stream: Stream) -> object:
    preprocess = stream.preprocess
    return preprocess.frame_transform if isinstance(preprocess, FrameAndAudioTransform) else preprocess


def _normalizes(transform: object) -> bool:
    return isinstance(transform, ImageTransform) and not transform.keeps_levels


def _check_interpolation(feature: str, interpolation: str, transforms: Sequence[object]) -> None:
    if interpolation.startswith("opencv") and importlib.util.find_spec("cv2") is None:
        raise SettingsError(missing_extra_message(Setting("interpolation", interpolation), "quality"))
    for transform in transforms:
        if not isinstance(transform, ImageTransform):
            _refuse("interpolation", feature, "its preprocessing is part of its own code")
        if not _depends_on_filter(transform):
            _refuse("interpolation", feature, "with these settings, it does not resize frames with a given filter")


def _check_crop_rounding(feature: str, transforms: Sequence[object]) -> None:
    for transform in transforms:
        if not isinstance(transform, ImageTransform):
            _refuse("crop_rounding", feature, "its preprocessing is part of its own code")
        if not transform.crop:
            _refuse("crop_rounding", feature, "this model takes full frames and does not crop")
        if transform.rounds_centre_down:
            _refuse("crop_rounding", feature, Message("this {preprocessing} crops as FFmpeg does"))


def _depends_on_filter(transform: ImageTransform) -> bool:
    """Return whether `interpolation` affects the output.

    This is tested on a random image, because a subclass of `ImageTransform` may ignore the setting.
    """
    rgb = np.random.default_rng(0).integers(0, 256, NOISE_SHAPE, np.uint8)
    try:
        nearest, bicubic = (with_interpolation(transform, name)(rgb) for name in ("nearest", "bicubic"))
    except MediaError:  # the model needs another aspect ratio
        return bool(transform.resize)
    return not np.array_equal(nearest, bicubic)


def check_input_choices(
    feature: str,
    settings: FeatureSettings,
    streams: Sequence[Stream],
    facts: ModelFacts,
    *,
    has_frames: bool,
    has_audio: bool,
) -> None:
    """Raise SettingsError for a choice of frames or time steps that has no meaning for this model."""
    choices = SamplingChoices.from_settings(settings)
    has_clips = has_frames and (has_audio or takes_clips(settings, streams))
    # Audio and clip models cannot skip frames, but a plug-in may inherit these settings from `FrameSettings`.
    if has_audio or _has_windows(streams):
        _check_no_frame_skipping(feature, settings)
    if choices.frame_step is not None and has_audio:
        _refuse("frame_step", feature, "its audio needs a fixed frame rate")
    _check_frame_settings(feature, settings, facts, has_frames=has_frames)
    if choices.sampling == "linspace" and has_audio:
        _refuse("sampling", feature, "its audio needs a fixed frame rate")
    check_conflicts(settings, has_clips=has_clips)
    _check_sampling_has_effect(feature, choices, has_clips=has_clips)
    if choices.has_steps and not choices.always_spreads:  # such a model's own chain follows the steps
        _check_steps(feature, choices, streams, has_frames=has_frames, has_audio=has_audio)


def _check_no_frame_skipping(feature: str, settings: FeatureSettings) -> None:
    for name in list_settings(Group.SKIPPING):
        if is_set(settings, name):
            raise SettingsError(explain_missing_setting(name, feature, type(settings)))


def _check_frame_settings(feature: str, settings: FeatureSettings, facts: ModelFacts, *, has_frames: bool) -> None:
    """Refuse frame settings for an audio model, and `box` and `interpolation` if the decoder resizes the frames."""
    for name in list_settings(Group.FRAMES, Group.REGION, Group.PIXELS):
        if is_set(settings, name) and not has_frames:
            _refuse(name, feature, "it takes no frames")
    shared = settings.shared
    for name, value in {"box": shared.box, "interpolation": shared.interpolation}.items():
        if value is not None and facts.decoded_side is not None:
            _refuse(name, feature, Message("with this {preprocessing}, FFmpeg resizes the frames while decoding"))


def _check_steps(
    feature: str, choices: SamplingChoices, streams: Sequence[Stream], *, has_frames: bool, has_audio: bool
) -> None:
    """Raise SettingsError if the model cannot follow the time steps of `every` or `steps`."""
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
        frames = "takes every frame" if choices.trained_rate is None else "selects frames by their number"
        cause = Message("{sampling} has no effect, as {} {}", feature, frames, sampling=choices.sampling)
        raise SettingsError(cause, hints=[Hint("give {extraction_fps} or {extraction_total}")])


def _check_stream_has_steps(name: str, feature: str, stream: Stream, *, has_frames: bool) -> None:
    if stream.is_frame_sized:
        _refuse(name, feature, "its outputs are as large as the frames, and are not pooled")
    if has_frames and stream.steps is not None:
        _refuse(name, feature, Message("with this {pool}, it returns several time steps per clip"))
    needs_neighbors = stream.get_margin() or (not has_frames and _has_windows([stream]))
    if stream.join or stream.is_autoregressive or has_own_chain(stream) or needs_neighbors:
        _refuse(name, feature, "it chooses its own time steps")


def _refuse(name: str, feature: str, reason: str) -> NoReturn:
    cause = Message("{} does not apply to {}: {}", Setting(name), feature, reason)
    raise SettingsError(cause, hints=[Hint("remove {}", Setting(name))])
