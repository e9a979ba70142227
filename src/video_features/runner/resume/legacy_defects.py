"""Detects finished outputs that an older release got wrong.

There are three kinds of defect:

- Decoding: the stored frame rate or number of embeddings contradicts the video's header.
- Time ranges: a sampler selects other frames under the legacy rule than under `FrameRange`.
- Any later step: `CORRECTIONS` lists these. To add one, increment `REVISION`.
"""

from __future__ import annotations

import logging
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from fractions import Fraction
from functools import cache, lru_cache, partial
from itertools import islice
from typing import Any

import numpy as np

from ..._utils.logs import log_and_ignore
from ...errors import MediaError, failure_reason
from ...extraction import Extractor, ImageTransform, normalize_embeddings
from ...extraction.input_choices import takes_clips
from ...extraction.sampling.change_filter import PIXEL_WEIGHT, ChangeFilter, FrameSummary, measure_cell_change
from ...extraction.sampling.keyframe_sampler import build_keyframe_filter
from ...extraction.sampling.visual_sampler import VisualSampler
from ...extraction.segments.segmentation import build_segmented_frame_filter
from ...extraction.stream import count_embeddings
from ...inputs.videos import Task
from ...media import Frame, Identity, MediaSource, ReadOptions, open_source
from ...media.timeline.frame_ranges import UNBOUNDED_TICKS, FrameRange, RangePosition
from ...media.timeline.frame_rates import ConstantRate
from ...media.timeline.segments import Segment, make_segment
from ...media.timeline.timestamps import FrameTimes
from ...messages import Message
from ...models import registry
from ...models.base import ModelFamily
from ...outputs.provenance import (
    DECODER_VERSION,
    PWC_WARP_REVISION,
    PYTORCH_I3D_REVISION,
    RANGE_RULE_VERSION,
    REVISION_KEY,
    get_revision,
    has_legacy_i3d_padding,
    has_legacy_pwc_warp,
    is_padded_tencrop,
)
from ...results import Features
from ...results.vectors import SHOTS
from ...settings import ResizeSettings, SizeSettings
from ...settings.feature_settings import CheckpointDefault, get_segmentation_settings
from ...settings.sampling_choices import SamplingChoices
from ...settings.shared import get_shared
from ...storage.paths.locations import is_remote
from .recomputed_outputs import (
    differs_when_recomputed,
    had_guessed_layout,
    had_wrong_conversion,
    is_repeatable_custom_model,
)
from .video_probe import VideoProbe

log = logging.getLogger(__name__)

# How far rounding moves the norm of a unit vector, by the setting `dtype`
NORM_TOLERANCES = {"float32": 1e-5, "float16": 1e-3, "int8": 5e-3}
# The built-in families whose sizes `ModelFamily` could apply in older releases; the others had their own code
LEGACY_CLASS_FAMILIES = ("i3d_resnet50", "r21d", "s3d", "slowfast", "sscd", "synchformer")

MIN_STEP_RATIO = 0.95  # stored / expected embeddings; headers may be slightly off
WAV_LIKE_FORMATS = {"wav", "w64", "aiff"}  # FFmpeg's names for a WAV file whose header we have replaced

MAX_FPS_RATIO = 1.25  # between stored and actual frame rates; a misread rate is off by more, such as a factor of 2
CHECKED_FRAMES = 32  # enough to reach the first B-frames
MAX_WAV_BYTES = 2**32 - 1  # the size field of a WAV header has 32 bits
FLOAT_ERROR = Fraction(1, 100_000)  # seconds; the tolerance that the legacy rule gave the start of a frame


@dataclass(frozen=True)
class Correction:
    """A change of the computed values.

    Attributes:
        revision: The first `REVISION` that has the correction.
        defect: What older releases did, for the warning.
        applies: Whether it concerns this model with these settings. Must be fast.
        changes: Whether it changes this output, if that depends on the video.
        suffixes: Those of the videos that it may concern, if not all.
    """

    revision: int
    defect: str
    applies: Callable[[Extractor], bool]
    changes: Callable[[VideoProbe, Features], bool] = lambda probe, features: True
    suffixes: tuple[str, ...] = ("",)


def find_legacy_defect(probe: VideoProbe, features: Features) -> str | None:
    """Describe what an older release got wrong in a stored output, or return None."""
    metadata = features.record
    if may_have_decoding_defect(probe.task, metadata):
        defect = _find_decoding_defect(probe, metadata)
        if defect:
            return f"an older release read this file incorrectly ({defect})"
    for correction in list_missing_corrections(probe.extractor, metadata):
        # A check that fails is no evidence of a defect.
        with log_and_ignore(Exception, log, "Cannot check whether %s", correction.defect):
            if correction.changes(probe, features):
                return Message("outdated: an older release computed these features incorrectly ({})", correction.defect)
    return None


def list_missing_corrections(extractor: Extractor, metadata: Mapping[str, Any]) -> list[Correction]:
    """Return the corrections that may change a stored output whose settings match the extractor's."""
    if not metadata.get("weights") and REVISION_KEY not in metadata.get("versions", {}):  # another tool's output
        return []
    revision = get_revision(metadata.get("versions", {}))
    newer = (correction for correction in CORRECTIONS if correction.revision > revision)
    path = metadata.get("source", {}).get("path", "").lower()
    return [correction for correction in newer if path.endswith(correction.suffixes) and correction.applies(extractor)]


def _had_guessed_times(probe: VideoProbe, features: Features) -> bool:
    """Decode the first frames, to see whether they get other times than FFmpeg guesses."""
    from ...media.video.video_track import VideoFileTrack  # imports FFmpeg

    if is_remote(probe.task.video.path) or "fps" not in features.record["source"]:
        return False
    with open_source(probe.task.video.source, identity=probe.task.identity) as source:
        track = source.frame_track(ReadOptions.of(probe.extractor.settings))
        if not isinstance(track, VideoFileTrack):
            return False
        return any(track.decoding_times.has_corrected for _ in islice(source.samples({track}), CHECKED_FRAMES))


def _returns_integers(extractor: Extractor) -> bool:
    return any(stream.vf_integer_dtypes for stream in extractor.streams)


def _has_rounded_integers(probe: VideoProbe, features: Features) -> bool:
    dtype = probe.extractor.settings.dtype
    if dtype == "int8":
        return True
    largest_exact = 2 ** (np.finfo(dtype).nmant + 1)
    keys = [key for stream in probe.extractor.streams for key in stream.vf_integer_dtypes]
    return any(np.abs(features.read_float32(key)).max() >= largest_exact for key in keys)


def _had_reference_padding(extractor: Extractor) -> bool:
    return has_legacy_i3d_padding(extractor.feature, vars(extractor.settings))


def _may_follow_i3d_checkpoint(extractor: Extractor) -> bool:
    settings: Any = extractor.settings
    if extractor.feature != "i3d" or not settings.weights or not hasattr(settings, "epsilon"):
        return False
    return isinstance(settings.epsilon, CheckpointDefault) or settings.stack_size % 4 != 0  # see `InceptionI3d`


def _has_pytorch_i3d_checkpoint(probe: VideoProbe, features: Features) -> bool:
    from ...models.i3d import list_pytorch_i3d_streams  # other runs need not load this family

    settings: Any = probe.extractor.settings
    return bool(list_pytorch_i3d_streams(settings, probe.extractor.streams))


def _had_unaligned_warp(extractor: Extractor) -> bool:
    return has_legacy_pwc_warp([stream.key for stream in extractor.all_streams()], vars(extractor.settings))


def _had_padded_crop(extractor: Extractor) -> bool:
    transforms = (stream.preprocess for stream in extractor.streams)
    return any(isinstance(transform, ImageTransform) and transform.is_enlarged for transform in transforms)


def _had_wrong_sizes(extractor: Extractor) -> bool:
    """Whether `ModelFamily` made a plug-in's crop square, or did not apply `resize` to the shorter side."""
    settings = extractor.settings
    transform = extractor.streams[0].preprocess
    if not isinstance(settings, SizeSettings) or not isinstance(transform, ImageTransform) or not transform.crop:
        return False
    is_square = transform.crop[0] == transform.crop[1]
    if is_square and not settings.resized:
        return False
    if extractor.feature not in registry.names():  # earlier releases ran only installed models
        return False
    family: Any = registry.family(extractor.feature)
    is_builtin = family.__module__.startswith(f"{registry.__package__}.")
    if is_builtin and extractor.feature not in LEGACY_CLASS_FAMILIES:
        return False
    if getattr(family, "get_transform", None) is not ModelFamily.get_transform:
        return False
    own: ImageTransform = family(settings).transform
    if not isinstance(settings, ResizeSettings):
        return settings.resized not in ((), own.resize)
    return not is_square or own.longest is not None


def _pools_unit_vectors(extractor: Extractor) -> bool:
    """Older releases normalized the mean only after `normalize_embeddings`."""
    takes_mean = get_segmentation_settings(extractor.settings)[1] == "mean"
    streams = (stream for stream in extractor.streams if stream.postprocess is not normalize_embeddings)
    return takes_mean and any(stream.is_normalized for stream in streams)


def _lacks_unit_length(probe: VideoProbe, features: Features) -> bool:
    """False if every segment had a single embedding, or identical ones."""
    tolerance = NORM_TOLERANCES[probe.extractor.settings.dtype]
    for key in (stream.key for stream in probe.extractor.streams if stream.is_normalized):
        norms = np.linalg.norm(np.asarray(features.values[key], np.float64), axis=-1)
        if features.scales is not None:
            norms = norms.T * features.scales[key]
        if (np.abs(norms - 1) > tolerance).any():
            return True
    return False


def _compares_pixels(extractor: Extractor) -> bool:
    min_change = get_shared(extractor.settings, "min_change")
    return min_change is not None and 0 < min_change <= PIXEL_WEIGHT


class _DetailDetector(ChangeFilter):
    """Notes whether it keeps a frame that older releases, which compared only cells, skipped."""

    has_found_detail = False

    def has_changed(self, before: FrameSummary, after: FrameSummary) -> bool:
        has_changed = super().has_changed(before, after)
        if has_changed and before.cells.shape == after.cells.shape:
            self.has_found_detail |= measure_cell_change(before.cells, after.cells) < self.min_change
        return has_changed


def _skipped_changed_frames(probe: VideoProbe, features: Features) -> bool:
    """Decode the video, without running the model, up to the first frame that was wrongly skipped."""
    if is_remote(probe.task.video.path):
        return False
    with probe.task.open(probe.source_fps) as source:
        pending = deque(_create_samplers(source, probe.extractor, features.record))
        for sampler in pending:
            assert sampler.change_filter is not None
            sampler.change_filter = _DetailDetector(sampler.change_filter.min_change)
        wanted = build_keyframe_filter(pending) or build_segmented_frame_filter(pending)
        active: list[VisualSampler] = []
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


def _create_samplers(source: MediaSource, extractor: Extractor, metadata: Mapping[str, Any]) -> list[Any]:
    """Return a `VisualSampler` for each stored segment, or one for the source's time range."""
    if "segments" not in metadata["source"]:
        return [extractor.sampler(source)]
    read_frame_times = cache(source.read_frame_times)
    segments = (make_segment(start, end) for start, end in metadata["source"]["segments"] if start < end)
    return [extractor.segment_sampler(source, segment, read_frame_times, has_own_grid=True) for segment in segments]


def _finds_detail(sampler: VisualSampler, frame: Frame | None) -> bool:
    """Give the sampler its next frame, or None at the end of the video."""
    sampled = sampler.finish() if frame is None else sampler.push(frame)
    list(sampled)  # runs the change filter
    assert isinstance(sampler.change_filter, _DetailDetector)
    return sampler.change_filter.has_found_detail


def _takes_task_from_checkpoint(extractor: Extractor) -> bool:
    """Whether Whisper's language or task comes from its generation config, which older releases ignored."""
    if extractor.feature != "speech":
        return False
    from ...models.speech.transcriber import Transcriber  # other runs need not load this family

    transcriber = getattr(extractor.streams[0], "transcriber", None)
    settings = vars(extractor.settings)
    if not isinstance(transcriber, Transcriber):  # a plug-in
        return False
    declares_language = transcriber.language is not None and settings["language"] is None
    return declares_language or transcriber.translate != settings["translate"]


def _had_other_task(probe: VideoProbe, features: Features) -> bool:
    """Whether the checkpoint's own language or task (translating) gives another transcript than the stored one."""
    transcriber = vars(probe.extractor.streams[0])["transcriber"]
    languages = set(features.record["source"].get("languages", ()))
    if transcriber.translate != vars(probe.extractor.settings)["translate"] and languages - {"en"}:
        return True
    if transcriber.language is None:
        return False
    return bool(languages - {transcriber.vocabulary.get_language(transcriber.language)})


def _is_padded_tencrop(extractor: Extractor) -> bool:
    return is_padded_tencrop(extractor.feature, vars(extractor.settings))


def _dropped_last_frames(probe: VideoProbe, features: Features) -> bool:
    if features.record["settings"].get("tail") == "pad":
        return False
    with probe.task.open(probe.source_fps) as source:
        end = probe.extractor.sampler(source).end_seconds
        if end is not None and source.segment is not None:
            end = min(end, source.segment.end or end)
    return end is None or bool(end - features.end_seconds[-1] > 0.5 / features.fps)


def _took_window_for_clip(probe: VideoProbe, features: Features) -> bool:
    """Whether more of the stored segments start at 0 than the table has now."""
    num_stored = sum(start == 0 for start, _ in features.record["source"]["segments"])
    if not num_stored or probe.extractor.table is None or is_remote(probe.task.video.path):
        return False
    with probe.task.open(probe.source_fps) as source:
        return num_stored > sum(segment.start == 0 for segment in probe.extractor.table.get_segments(source))


def _pools_predictions(extractor: Extractor) -> bool:
    """Whether a time step's predictions are a mean. A clip model has one output for each step of `every` or `steps`."""
    if not extractor.predicts:
        return False
    takes_mean = get_segmentation_settings(extractor.settings)[1] == "mean"
    is_clip_model = takes_clips(extractor.settings, extractor.streams)
    return takes_mean or (SamplingChoices.from_settings(extractor.settings).has_steps and not is_clip_model)


CORRECTIONS = (
    Correction(2, "it did not pad clips as TensorFlow does", _had_reference_padding),
    Correction(2, Message("it padded frames with black to fill {crop_size}"), _had_padded_crop),
    Correction(2, "it resized or cropped frames to other sizes than requested", _had_wrong_sizes),
    Correction(2, "it did not normalize the pooled embeddings", _pools_unit_vectors, _lacks_unit_length),
    Correction(2, Message("{min_change} skipped frames with small edits"), _compares_pixels, _skipped_changed_frames),
    Correction(2, "it ignored the language or task of the checkpoint", _takes_task_from_checkpoint, _had_other_task),
    Correction(PWC_WARP_REVISION, "PWC-Net warped without align_corners", _had_unaligned_warp),
    Correction(
        PYTORCH_I3D_REVISION,
        "it ran a checkpoint of pytorch-i3d with the padding or epsilon of another implementation",
        _may_follow_i3d_checkpoint,
        _has_pytorch_i3d_checkpoint,
    ),
    Correction(
        5, "it gave frames wrong times", lambda extractor: True, _had_guessed_times, (".asf", ".avi", ".divx", ".wmv")
    ),
    Correction(
        5, "it saved another tensor, or mixed up its axes or frames", had_guessed_layout, differs_when_recomputed
    ),
    Correction(5, "its conversion to OpenVINO was inexact or stale", is_repeatable_custom_model, had_wrong_conversion),
    Correction(5, "it rounded the model's integers", _returns_integers, _has_rounded_integers),
    Correction(5, "it dropped the frames after the last full clip", _is_padded_tencrop, _dropped_last_frames),
    Correction(
        5,
        "it read the whole file for a segment that passes its end",
        lambda extractor: extractor.table is not None,
        _took_window_for_clip,
    ),
    Correction(6, "it saved the predictions of the middle input instead of their mean", _pools_predictions),
)


def may_have_decoding_defect(task: Task, metadata: Mapping[str, Any]) -> bool:
    """Return True if an output is worth checking. Remote videos and other tools' outputs (no `weights`) never are."""
    return "weights" in metadata and has_legacy_reading(metadata) and not is_remote(task.video.path)


def has_legacy_reading(metadata: Mapping[str, Any]) -> bool:
    return metadata.get("source", {}).get("reader") != DECODER_VERSION or has_legacy_ranges(metadata)


def _find_decoding_defect(probe: VideoProbe, metadata: Mapping[str, Any]) -> str | None:
    """Describe what an older release got wrong, judging by the video's header and timestamps, or return None."""
    has_legacy_decoder = metadata.get("source", {}).get("reader") != DECODER_VERSION
    try:
        with probe.task.open(probe.source_fps) as source:
            if has_legacy_decoder:
                defect = _find_header_defect(source, probe.extractor, metadata)
                if defect:
                    return defect
            if has_legacy_ranges(metadata):
                segment = _find_changed_range(source, probe.extractor, metadata)
                if segment:
                    return f"it selected wrong frames for the range {segment.describe()}"
            return None
    except MediaError as error:  # the video is rejected today, for example because it is encrypted
        path = probe.task.video.shown
        return failure_reason(error, path).removeprefix(f"{path}: ")
    except Exception:  # no evidence of a defect
        return None


def _find_header_defect(source: MediaSource, extractor: Extractor, metadata: Mapping[str, Any]) -> str | None:
    """Describe how the stored frame rate or number of embeddings contradicts the video's header, or return None."""
    sampler = extractor.sampler(source)
    track: Any = sampler.track
    fps = getattr(track, "fps", None)
    stored_fps = metadata["source"].get("fps")
    if fps is None:  # audio
        has_wrapped_size = (source.identity.size_bytes or 0) > MAX_WAV_BYTES  # older releases handled these
        if track.container.format in WAV_LIKE_FORMATS and not track.container.is_local and not has_wrapped_size:
            return "it trusted an inaccurate audio header"
        is_length_known = track.is_length_stated
    else:
        has_fields = getattr(track, "fields", None) is not None
        if stored_fps and has_fields and not 1 / MAX_FPS_RATIO < stored_fps / float(fps) < MAX_FPS_RATIO:
            return f"it assumed {stored_fps:g} fps instead of {float(fps):g}"
        gaps = getattr(track, "gaps", None)  # gaps yield no embeddings; None for stills, whose decoding is unchanged
        is_length_known = bool(getattr(extractor.settings, "extraction_fps", None) and gaps and not gaps.may_exist)
    if not is_length_known:
        return None
    stored = min(shape[0] for shape in metadata["shapes"].values())
    expected = count_embeddings(extractor.streams, sampler, sampler.expected_count())
    return f"{stored} embeddings instead of {expected}" if stored < MIN_STEP_RATIO * expected - 1 else None


class _LegacyRange(FrameRange):
    """The rule for a `Video` or a list entry: the frames that start inside the range, without snapping."""

    def position(self, start: Fraction, end: Fraction) -> RangePosition:
        if self.segment.start and start < self.segment.start:
            return RangePosition.BEFORE
        return RangePosition.AFTER if self.segment.ends_by(start) else RangePosition.INSIDE

    def select_ticks(self, grid: ConstantRate) -> range:
        return self.segment.select_ticks(range(-UNBOUNDED_TICKS, UNBOUNDED_TICKS), grid.fps, grid.origin)


class _LegacySampledRange(_LegacyRange):
    """The rule with `extraction_fps`: every frame that a tick selected."""

    def position(self, start: Fraction, end: Fraction) -> RangePosition:
        return RangePosition.INSIDE


class _LegacySegment(_LegacyRange):
    """The rule for `segments`, which also includes a frame that covers most of the segment."""

    def position(self, start: Fraction, end: Fraction) -> RangePosition:
        first, last = self.segment.overlap(start, end)
        if self.segment.end is not None and 2 * (last - first) > self.segment.end - self.segment.start:
            return RangePosition.INSIDE
        return super().position(start + FLOAT_ERROR, end)


def has_legacy_ranges(metadata: Mapping[str, Any]) -> bool:
    """Return True if an output has time ranges whose frames were selected by the legacy rule."""
    source = metadata.get("source", {})
    # The shots of an entire video start exactly on frames, where both rules agree.
    has_table = "segments" in source and metadata.get("settings", {}).get("segments") != SHOTS
    return ("segment" in source or has_table) and "fps" in source and source.get("range_rule") != RANGE_RULE_VERSION


def _find_changed_range(source: MediaSource, extractor: Extractor, metadata: Mapping[str, Any]) -> Segment | None:
    """Return the first stored time range whose embeddings would get different frames under the current rule."""
    has_own_grid = "segments" in metadata["source"]
    segments = [source.segment]
    if has_own_grid:
        segments = [make_segment(start, end) for start, end in metadata["source"]["segments"] if start < end]
    get_times: Callable[[ReadOptions], FrameTimes] = source.read_frame_times
    if not source.identity.is_stills:
        get_times = partial(_read_presentation_times, source.identity)
    with log_and_ignore(MediaError, log, "Cannot compare the ranges"):  # the file may be damaged outside the ranges
        for segment in segments:
            current = extractor.segment_sampler(source, segment, get_times, has_own_grid=has_own_grid)
            legacy = extractor.segment_sampler(source, segment, get_times, has_own_grid=has_own_grid)
            assert isinstance(current, VisualSampler) and isinstance(legacy, VisualSampler)
            rule = _LegacyRange
            if has_own_grid:
                rule = _LegacySegment
            elif legacy.has_rate:
                rule = _LegacySampledRange
            legacy.frame_range = rule(legacy.segment, legacy.track.fps)
            times = get_times(ReadOptions.of(extractor.settings))
            if _used_frame_indices(extractor, current, times) != _used_frame_indices(extractor, legacy, times):
                return segment
    return None


@lru_cache(maxsize=8)  # a list may have a thousand ranges of one video
def _read_presentation_times(identity: Identity, options: ReadOptions) -> FrameTimes:
    with open_source(identity.address, identity=identity) as source:
        return source.read_frame_times(options)


def _used_frame_indices(extractor: Extractor, sampler: VisualSampler, times: FrameTimes) -> list[int]:
    """Return the indices of the sampled frames, excluding those that fall in no window."""
    indices = [int(frame.rgb) for frame in _sample_frames(sampler, times)]
    if any(stream.window.tail != "drop" for stream in extractor.all_streams()):
        return indices
    count_steps = partial(count_embeddings, extractor.streams, sampler)
    # The fewest frames that give as many embeddings as all of them.
    used = bisect_left(range(len(indices)), count_steps(len(indices)), key=count_steps)
    windows = [stream.chain()[0].window for stream in extractor.streams]
    return [index for k, index in enumerate(indices[:used]) if any(window.holds(k) for window in windows)]


def _sample_frames(sampler: VisualSampler, times: FrameTimes) -> Iterator[Frame]:
    """Run a sampler over frames that hold their index instead of pixels."""
    first = max(0, bisect_left(times.starts, sampler.segment.start) - 2)  # earlier frames may reach into the range
    for k in range(first, len(times.starts)):
        yield from sampler.push(Frame(times.start_of(k), times.start_of(k + 1), partial(np.asarray, k)))
        if sampler.is_done:
            break
    yield from sampler.finish()
