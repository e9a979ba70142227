"""Compares arrays without metadata, as the reference tool writes them, with what a run would write."""

from collections.abc import Iterator, Mapping
from dataclasses import fields, replace
from functools import partial

import numpy as np

from ...errors import pluralize
from ...extraction import ExtractorCore
from ...extraction.output_spec import FirstFrames
from ...inputs.open_video import open_video
from ...inputs.tasks import Task
from ...media.open_source import open_source
from ...media.video_spec import Video
from ...messages import Message, Setting
from ...outputs.comparison.policies import REUSE
from ...outputs.former_defaults import get_version_1_defaults
from ...outputs.provenance import OutputMetadata, Provenance
from ...outputs.source_metadata import SourceMetadata
from ...results import Features
from ...settings.player_defaults import AS_STORED_VALUES, DECODING_CORRECTIONS
from ...settings.reference_config import MATCHING_SETTINGS, MODEL_DEFAULTS, MODEL_INPUTS, get_reference_inputs
from ..corrections import VideoProbe
from .settings_check import SettingsCheck

# These settings can be checked without metadata: they affect the file names, the frame rate or the array length.
VERIFIABLE_SETTINGS = {"model_name", "streams", "extraction_fps", "extraction_total", "stack_size", "step_size"}
FLOW_FEATURES = ("raft", "pwc")
UNTIMED_CLIP_FEATURES = ("r21d", "s3d")
REENCODING_MARGIN_FRAMES = 2  # depending on its version, FFmpeg adds or drops frames at the ends of a video
REFERENCE_CHOICES = {"flow_type": FLOW_FEATURES, "finetuned_on": ("sintel", "kitti")}


def infer_reference_provenance(settings: SettingsCheck, extractor: ExtractorCore) -> Provenance:
    """Return the run's provenance, with the decoding, the range and the rate that the reference tool has used."""
    provenance = settings.provenance
    feature = extractor.feature if provenance.code is None else None
    # With a newer OpenCV than it pins, the reference tool follows color tags. Only the user knows that.
    given = set[str]()
    if settings.requested is not None:
        given = {"colours"} & settings.requested.origins.list_given(extractor.name)
    inputs = AS_STORED_VALUES | get_reference_inputs(feature, type(extractor.settings), given)
    saved = {name: inputs.get(name, value) for name, value in provenance.settings.items()}
    return replace(provenance, settings=saved)


def describe_other_inputs(
    settings: SettingsCheck, extractor: ExtractorCore, task: Task | None, source_fps: float | None
) -> str | None:
    """Return an error message if the run gives its model other frames or audio than the reference tool did.

    `task` is None if the video is unknown. Raises MediaError.
    """
    provenance = infer_reference_provenance(settings, extractor)
    if provenance.settings == settings.provenance.settings:
        return None
    source, open_file = SourceMetadata(""), None
    if task is not None:
        source = replace(task.source_metadata(None), sample_digest=task.fingerprint.sample_digest)
        open_file = partial(task.open_file, source_fps)
        if provenance.settings.get("frame_step") != settings.provenance.settings.get("frame_step"):
            with open_file() as opened:
                source = replace(source, fps=extractor.track(opened).describe().fps)
    assumed = OutputMetadata(provenance, source, {})
    conflict = settings.find_conflict(assumed, SourceMetadata(""), open_file)
    if conflict is None:
        return None
    explain = settings.explain_with_options if settings.policy == REUSE else settings.explain
    return Message("has no metadata; if it is from v-iashin/video_features, it {}", explain(conflict, assumed))


def find_mismatch(stored: Features, probe: VideoProbe, *, is_native: bool = False) -> str | None:
    """Return how the keys, shapes or frame rate differ, or None. Raises MediaError for an unreadable video.

    `is_native` means that an interrupted run of this package has written the arrays.
    """
    mismatch = probe.extractor.output_spec.find_mismatch(stored, partial(probe.task.open, probe.source_fps))
    if mismatch is not None or is_native:
        return mismatch
    return (
        find_other_flow_size(stored, probe)
        or find_other_i3d_clips(stored, probe)
        or find_other_clip_count(len(stored), probe.extractor, probe.task.video, probe.source_fps)
    )


def find_other_flow_size(stored: Features, probe: VideoProbe) -> str | None:
    spec, feature = probe.extractor.output_spec, probe.extractor.feature
    if feature not in FLOW_FEATURES or len(stored) == 0:
        return None
    with probe.task.open(probe.source_fps) as source:
        expected = spec.predict_shapes(spec.estimate_sampling(source, {}), FirstFrames(source))[feature][1:]
    shape = stored.shapes[feature][1:]
    return None if shape == expected else f"their flow fields have shape {shape}, and this run gives {expected}"


def find_other_i3d_clips(stored: Features, probe: VideoProbe) -> str | None:
    """Compare the reference tool's first timestamps with the run's clips, because the lengths may hardly differ."""
    if probe.extractor.feature != "i3d":
        return None
    stream = probe.extractor.streams[0]
    for index, frame in enumerate(np.round(stored.end_seconds[:2] * stored.fps)):
        expected = stream.frames_per_embedding - 1 + index * stream.window.step
        # Depending on its version, OpenCV is off by up to two frames, or reports 0 near the end of a video.
        if frame > 0 and abs(frame - expected) > 2 and _has_constant_rate(probe, stored.fps):
            return f"one of their clips ends at frame {frame:.0f}, and this run's at frame {expected}"
    return None


def find_other_clip_count(
    num_saved: int, extractor: ExtractorCore, video: Video, source_fps: float | None
) -> str | None:
    """Compare the number of clips of R(2+1)D or S3D, whose files have no timestamps. Raises MediaError."""
    if extractor.feature not in UNTIMED_CLIP_FEATURES or find_foreign_setting(extractor) is not None:
        return None
    count_clips = extractor.streams[0].count_embeddings
    shared = extractor.settings.shared
    with open_source(video.source, fps=source_fps, segment=video.segment) as source:
        num_frames = extractor.sampler(source).expected_count()
    if num_saved == count_clips(num_frames):
        return None
    num_padded = 0  # FFmpeg repeats the first frame if the video starts after the audio
    if not shared.extraction_total:
        with open_video(video, source_fps=source_fps) as reader:  # the header may be wrong, so count the frames
            num_frames = len(reader)
            if shared.extraction_fps:
                num_frames = round(reader.duration_seconds * shared.extraction_fps)
                num_padded = round(reader.start_seconds * shared.extraction_fps)
    margin = REENCODING_MARGIN_FRAMES if shared.extraction_fps else 0
    if count_clips(max(0, num_frames - margin)) <= num_saved <= count_clips(num_frames + num_padded + margin):
        return None
    return Message(
        "they have {}, and {stack_size} with {step_size} gives {}",
        pluralize(num_saved, "clip"),
        count_clips(num_frames),
        stack_size=shared.stack_size,
        step_size=shared.step_size,
    )


def _has_constant_rate(probe: VideoProbe, fps: float) -> bool:
    if probe.extractor.settings.shared.extraction_fps:
        return True
    with open_video(probe.task.video.source, source_fps=probe.source_fps) as video:
        return np.allclose(video.frame_seconds * fps, np.arange(len(video)), atol=0.5)


def find_foreign_setting(extractor: ExtractorCore) -> str | None:
    """Describe a setting of the run that neither the arrays can confirm nor the reference tool can have used."""
    if extractor.feature in MODEL_DEFAULTS:
        possible = {*MODEL_DEFAULTS[extractor.feature], *MATCHING_SETTINGS}
    else:
        possible = set()
        reason = extractor.output_spec.explain_need_for_metadata()
        if reason is not None:
            return reason
    for setting in iter_unverifiable_settings(extractor):
        is_other_choice = setting.name in REFERENCE_CHOICES and setting.value not in REFERENCE_CHOICES[setting.name]
        if setting.name.partition(".")[0] not in possible or is_other_choice:
            return Message("it is unknown whether they were extracted with {}", setting)
    return None


def iter_unverifiable_settings(extractor: ExtractorCore) -> Iterator[Setting]:
    """Yield the user's settings that change the values, but cannot be confirmed from the arrays alone."""
    settings = extractor.requested_settings or extractor.settings
    # The reference tool's arrays do not follow a default that has changed.
    former_defaults = get_version_1_defaults(extractor.feature, ()) if extractor.feature in MODEL_DEFAULTS else {}
    # `describe_other_inputs` compares these.
    inputs = {*DECODING_CORRECTIONS, *MODEL_INPUTS.get(extractor.feature, ())}
    for field in fields(settings):
        value = getattr(settings, field.name)
        if not field.metadata["changes_values"] or field.name in VERIFIABLE_SETTINGS or field.name in inputs:
            continue
        if field.name in ("side_size", "resize_to_smaller_edge") and extractor.feature in FLOW_FEATURES:
            continue
        if extractor.feature == "i3d" and field.name == "flow_type":  # the reference tool has had two defaults
            if any(stream.key == "flow" for stream in extractor.streams):
                yield Setting(field.name, value)
        elif field.name == "weights" and isinstance(value, Mapping):
            yield from (Setting(f"weights.{part}" if part else "weights", file) for part, file in value.items())
        elif value != former_defaults.get(field.name, field.default):
            yield Setting(field.name, value)
