"""Detects the outputs of clip models that older releases computed wrongly. See `CORRECTIONS`."""

import math
from collections.abc import Mapping
from typing import Any

from ...extraction import ExtractorCore
from ...extraction.layers.selection import OutputSelection
from ...results import Features
from ...settings.feature_settings import get_segmentation_settings
from ...settings.sampling_choices import SamplingChoices
from .video_probe import VideoProbe

FRAMES_BEYOND_SEGMENT = 0.99  # a segment's last frame starts within it


def has_predictions(probe: VideoProbe, features: Features) -> bool:
    files = features.record.get("bytes") or ()  # a run without `show_pred` does not read a file of predictions
    return any(name.endswith("_pred.jsonl") for name in files) or bool(features.predictions)


def reads_through_jpeg(extractor: ExtractorCore) -> bool:
    return extractor.facts.through_jpeg


def was_decoded(metadata: Mapping[str, Any]) -> bool:
    """Whether FFmpeg decoded an output's frames. Arrays and folders of images have no stream."""
    return "stream" in metadata.get("source", {})


def had_overlapping_windows(extractor: ExtractorCore) -> bool:
    """Whether S3D's last feature map is larger than the pooling window of older releases."""
    crop_size = extractor.settings.shared.crop_size
    if extractor.feature != "s3d" or crop_size is None:
        return False
    from ...models.s3d import CROP, get_last_map_side  # other runs need not load this family

    return get_last_map_side(crop_size) > get_last_map_side(CROP)


def saved_overlapping_windows(extractor: ExtractorCore) -> bool:
    """Whether the saved features come from after that pooling, unlike those of `layers` or of another `pool`."""
    if not had_overlapping_windows(extractor):
        return False
    selection = OutputSelection.from_settings(extractor.settings)
    if selection.modules:
        return not all(name.startswith(("features", "base")) for name in selection.modules)
    return not selection.has_layers and selection.pool in (None, "embedding")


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
