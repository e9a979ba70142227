"""Detects legacy defects in the steps that models share: sampling, resizing, pooling and saving.

See `CORRECTIONS` for the defects.
"""

import math
from collections import deque
from collections.abc import Mapping
from functools import cache
from typing import Any

import numpy as np

from ...errors import MediaError
from ...extraction import ExtractorCore, ImageTransform
from ...extraction.chunks import pack_frames
from ...extraction.input_choices import takes_clips
from ...extraction.sampling.change_filter import PIXEL_WEIGHT, ChangeFilter, FrameSummary, measure_cell_change
from ...extraction.sampling.keyframe_sampler import build_keyframe_filter
from ...extraction.sampling.visual_sampler import VisualSampler
from ...extraction.segments.segmentation import build_segmented_frame_filter
from ...media import Frame, MediaSource
from ...media.timeline.segments import make_segment
from ...models import registry
from ...models.base import ModelFamily
from ...results import Features
from ...settings import ResizeSettings
from ...settings.feature_settings import get_segmentation_settings
from ...settings.sampling_choices import SamplingChoices
from ...storage.paths.locations import is_remote
from .video_probe import VideoProbe

FRAMES_BEYOND_SEGMENT = 0.99  # a segment's last frame starts within it
MAX_END_ERROR_SECONDS = 0.25  # a declared duration may be this inexact

# For each saved dtype, how far the norm of a unit vector may be from 1 because of rounding.
NORM_TOLERANCES = {"float32": 1e-5, "float16": 1e-3, "int8": 5e-3}
# The built-in families that older releases resized and cropped through `ModelFamily`. The others had their own code.
LEGACY_CLASS_FAMILIES = ("r21d", "s3d")


def returns_integers(extractor: ExtractorCore) -> bool:
    return any(stream.integer_dtypes for stream in extractor.streams)


def has_rounded_integers(probe: VideoProbe, features: Features) -> bool:
    """Whether the model's integers may have been too large for the stored dtype to represent exactly."""
    dtype = probe.extractor.settings.dtype
    if dtype == "int8":
        return True
    largest_exact = 2 ** (np.finfo(dtype).nmant + 1)
    keys = [key for stream in probe.extractor.streams for key in stream.integer_dtypes]
    return any(np.abs(features.read_float32(key)).max() >= largest_exact for key in keys)


def had_padded_crop(extractor: ExtractorCore) -> bool:
    transforms = (stream.preprocess for stream in extractor.streams)
    return any(isinstance(transform, ImageTransform) and transform.is_enlarged for transform in transforms)


def had_wrong_sizes(extractor: ExtractorCore) -> bool:
    """Whether an older release resized or cropped this model's frames to the wrong size.

    `ModelFamily.get_transform` used to make a non-square crop square, and did not always apply `resize` to the shorter
    side. Families that did not use that method are not affected.
    """
    settings = extractor.settings
    transform = extractor.streams[0].preprocess
    if not isinstance(settings, ResizeSettings) or not isinstance(transform, ImageTransform) or not transform.crop:
        return False
    is_square = transform.crop[0] == transform.crop[1]
    if is_square and not settings.resized:
        return False
    if not registry.is_restorable(extractor.feature):  # earlier releases ran only installed models
        return False
    family: Any = registry.family(extractor.feature)
    is_builtin = family.__module__.startswith(f"{registry.__package__}.")
    if is_builtin and extractor.feature not in LEGACY_CLASS_FAMILIES:
        return False
    if getattr(family, "get_transform", None) is not ModelFamily.get_transform:
        return False
    default_transform: ImageTransform = family(settings).transform
    # A family is affected if its crop is not square, or if it may resize by the longer side.
    return not is_square or default_transform.longest is not None


def pools_unit_vectors(extractor: ExtractorCore) -> bool:
    """Whether unit vectors are averaged. Older releases renormalized the mean only with `normalize`."""
    takes_mean = get_segmentation_settings(extractor.settings)[1] == "mean"
    is_normalized = any(stream.is_normalized for stream in extractor.streams)
    return takes_mean and is_normalized and not extractor.settings.shared.normalize


def lacks_unit_length(probe: VideoProbe, features: Features) -> bool:
    """Whether a stored mean is not a unit vector. The mean of identical embeddings already has unit length."""
    tolerance = NORM_TOLERANCES[probe.extractor.settings.dtype]
    for key in (stream.key for stream in probe.extractor.streams if stream.is_normalized):
        norms = np.linalg.norm(np.asarray(features.values[key], np.float64), axis=-1)
        if features.scales is not None:
            norms = norms.T * features.scales[key]
        if (np.abs(norms - 1) > tolerance).any():
            return True
    return False


def took_window_for_clip(probe: VideoProbe, features: Features) -> bool:
    """Whether an older release read the whole file in place of a segment that extends past the file's end.

    Such a segment was stored with the start 0, so the output has more segments that start at 0 than the table has.
    """
    num_stored = sum(start == 0 for start, _ in features.record["source"]["segments"])
    if not num_stored or probe.extractor.table is None or is_remote(probe.task.video.path):
        return False
    with probe.task.open(probe.source_fps) as source:
        return num_stored > sum(segment.start == 0 for segment in probe.extractor.table.get_segments(source))


def pools_frames_with_audio(extractor: ExtractorCore) -> bool:
    return extractor.audio_rate is not None and extractor.settings.shared.per == "video"


def has_other_end(probe: VideoProbe, features: Features) -> bool:
    """Return whether a pooled embedding does not end with its video or time range."""
    ends = [features.record["source"].get("duration_seconds"), probe.task.video.end_seconds]
    expected = min(end for end in ends if end is not None)
    return bool(abs(features.end_seconds[-1] - expected) > MAX_END_ERROR_SECONDS)


def pools_numbers_with_unit_vectors(extractor: ExtractorCore) -> bool:
    """Whether a model's dictionary has normalized vectors and single numbers, which are averaged over time."""
    takes_mean = get_segmentation_settings(extractor.settings)[1] == "mean"
    is_pooled = takes_mean or SamplingChoices.from_settings(extractor.settings).has_steps
    return is_pooled and any(stream.is_normalized and () in stream.parts.values() for stream in extractor.streams)


def pools_predictions(extractor: ExtractorCore) -> bool:
    """Whether each time step's predictions are averaged over several model inputs."""
    if not extractor.predicts:
        return False
    takes_mean = get_segmentation_settings(extractor.settings)[1] == "mean"
    is_clip_model = takes_clips(extractor.settings, extractor.streams)
    # With `every` or `steps`, a clip model runs once per time step, so there is nothing to average.
    return takes_mean or (SamplingChoices.from_settings(extractor.settings).has_steps and not is_clip_model)


def compares_pixels(extractor: ExtractorCore) -> bool:
    min_change = extractor.settings.shared.min_change
    return min_change is not None and 0 < min_change <= PIXEL_WEIGHT


class _DetailDetector(ChangeFilter):
    """Detects a frame that `min_change` keeps today, but that older releases skipped.

    Older releases compared only a coarse grid of cells, and missed small changes.
    """

    has_found_detail = False

    def has_changed(self, before: FrameSummary, after: FrameSummary) -> bool:
        has_changed = super().has_changed(before, after)
        if has_changed and before.cells.shape == after.cells.shape:
            self.has_found_detail |= measure_cell_change(before.cells, after.cells) < self.min_change
        return has_changed


def skipped_changed_frames(probe: VideoProbe, features: Features) -> bool:
    """Return whether an older release's `min_change` skipped a frame that is kept today. No model is run."""
    if is_remote(probe.task.video.path):
        return False
    with probe.task.open(probe.source_fps) as source:
        pending = deque(_create_samplers(source, probe.extractor, features.record))
        # Replay the sampling, with filters that note a "detail": a change that only today's `min_change` detects.
        _install_detail_detectors(pending)
        wanted = build_keyframe_filter(pending) or build_segmented_frame_filter(pending)
        active: list[VisualSampler] = []  # the samplers whose segments have begun, and have not ended
        for _, frame in source.samples({probe.extractor.track(source)}, wanted):
            if isinstance(frame, MediaError):
                raise frame
            assert isinstance(frame, Frame)
            while pending and pending[0].segment.start < frame.end_seconds:
                active.append(pending.popleft())
            if any(_finds_detail(sampler, frame) for sampler in active):
                return True
            active = [sampler for sampler in active if not sampler.is_done]
            if not active and not pending:
                break
        return any(_finds_detail(sampler, None) for sampler in active)


def _create_samplers(source: MediaSource, extractor: ExtractorCore, metadata: Mapping[str, Any]) -> list[Any]:
    """Return a `VisualSampler` for each stored segment, or one for the source's time range."""
    if "segments" not in metadata["source"]:
        return [extractor.sampler(source)]
    read_frame_times = cache(source.read_frame_times)
    segments = (make_segment(start, end) for start, end in metadata["source"]["segments"] if start < end)
    return [extractor.segment_sampler(source, segment, read_frame_times, has_own_grid=True) for segment in segments]


def _install_detail_detectors(samplers: deque[VisualSampler]) -> None:
    for sampler in samplers:
        assert sampler.change_filter is not None
        sampler.change_filter = _DetailDetector(sampler.change_filter.min_change)


def _finds_detail(sampler: VisualSampler, frame: Frame | None) -> bool:
    """Feed the sampler a frame, or None at the video's end, and return whether it has met a wrongly skipped frame."""
    sampled = sampler.finish() if frame is None else sampler.push(pack_frames([frame]))
    list(sampled)  # runs the change filter
    assert isinstance(sampler.change_filter, _DetailDetector)
    return sampler.change_filter.has_found_detail


def fills_short_segments(extractor: ExtractorCore) -> bool:
    is_segmented = get_segmentation_settings(extractor.settings)[0] is not None
    has_clips = not SamplingChoices.from_settings(extractor.settings).has_steps
    return is_segmented and has_clips and any(stream.window.short != "drop" for stream in extractor.streams)


def lacks_short_segments(probe: VideoProbe, features: Features) -> bool:
    """Whether a segment within the video contains no time step. Its last frame may end a little after it."""
    source = features.record["source"]
    margin = FRAMES_BEYOND_SEGMENT / features.fps
    for start, end in source.get("segments") or ():
        is_in_video = start < (source.get("duration_seconds") or math.inf)
        is_inside = (features.start_seconds >= start - margin) & (features.end_seconds <= end + margin)
        if is_in_video and not is_inside.any():
            return True
    return False
