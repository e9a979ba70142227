"""Detects legacy defects in specific model families, such as I3D and Whisper. See `CORRECTIONS`."""

import re
from collections.abc import Mapping
from typing import Any

from ...extraction import ExtractorCore
from ...extraction.layers.selection import OutputSelection
from ...outputs.legacy_revisions import (
    PADDED_TENCROP,
    has_legacy_i3d_padding,
    has_legacy_pwc_warp,
)
from ...results import Features
from .video_probe import VideoProbe

# The Swin V2 models for 192 pixels have no other weights, so their tag may be omitted. A Hub name may have a revision.
SWIN_22K_NAME = re.compile(r"(swin\w+\.ms_in22k|swinv2_\w+_192)(@|$)")


def is_swin_22k(extractor: ExtractorCore) -> bool:
    return extractor.feature == "timm" and any(SWIN_22K_NAME.search(stream.model) for stream in extractor.streams)


def has_predictions(probe: VideoProbe, features: Features) -> bool:
    files = features.record.get("bytes") or ()  # a run without `show_pred` does not read a file of predictions
    return any(name.endswith("_pred.jsonl") for name in files) or bool(features.predictions)


def had_other_clip_length(extractor: ExtractorCore) -> bool:
    """Whether a model that transformers ran with its config's clip length gets another length."""
    info = _inspect_hf_video(extractor)
    is_affected = info.get("attention") == "divided_space_time" or info.get("type", "").startswith("videoprism")
    return is_affected and vars(extractor.settings)["stack_size"] != info["frames"]


def had_other_rotary_grid(extractor: ExtractorCore) -> bool:
    """Whether V-JEPA 2 gets another crop than its config's, from which transformers took the tokens' positions."""
    info = _inspect_hf_video(extractor)
    if info.get("type") != "vjepa2":
        return False
    return bool((vars(extractor.settings)["crop_size"] or info["size"][-1]) != info["rotary_side"])


def is_videoprism_with_texts(extractor: ExtractorCore) -> bool:
    return _inspect_hf_video(extractor).get("type") == "videoprism"


def _inspect_hf_video(extractor: ExtractorCore) -> dict[str, Any]:
    if extractor.feature != "hf_video":
        return {}
    from ...models.hf_video import inspect_model  # other runs need not load this family

    return inspect_model(extractor.requested_settings or extractor.settings)


def had_reference_padding(extractor: ExtractorCore) -> bool:
    return has_legacy_i3d_padding(extractor.feature, vars(extractor.settings))


def may_follow_i3d_checkpoint(extractor: ExtractorCore) -> bool:
    settings: Any = extractor.settings
    if extractor.feature != "i3d" or not settings.weights or not hasattr(settings, "epsilon"):
        return False
    has_given_epsilon = settings.epsilon != type(settings).epsilon or any(
        one.configuration for one in extractor.streams
    )
    return not has_given_epsilon or settings.stack_size % 4 != 0  # see `InceptionI3d`


def has_pytorch_i3d_checkpoint(probe: VideoProbe, features: Features) -> bool:
    from ...models.i3d import list_pytorch_i3d_streams  # other runs need not load this family

    settings: Any = probe.extractor.settings
    return bool(list_pytorch_i3d_streams(settings, probe.extractor.streams))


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


def had_unaligned_warp(extractor: ExtractorCore) -> bool:
    return has_legacy_pwc_warp([stream.key for stream in extractor.all_streams()], vars(extractor.settings))


def takes_task_from_checkpoint(extractor: ExtractorCore) -> bool:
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


def had_other_task(probe: VideoProbe, features: Features) -> bool:
    """Whether the language or translation task in Whisper's generation config would change the stored transcript."""
    transcriber = vars(probe.extractor.streams[0])["transcriber"]
    languages = set(features.record["source"].get("languages", ()))
    if transcriber.translate != vars(probe.extractor.settings)["translate"] and languages - {"en"}:
        return True
    if transcriber.language is None:
        return False
    return bool(languages - {transcriber.vocabulary.get_language(transcriber.language)})


def uses_padded_tencrop(extractor: ExtractorCore) -> bool:
    return PADDED_TENCROP.applies_to(extractor.feature, vars(extractor.settings))


def dropped_last_frames(probe: VideoProbe, features: Features) -> bool:
    """Whether the stored clips end more than half a frame before the video or its time range ends."""
    if features.record["settings"].get("tail") == "pad":
        return False
    with probe.task.open(probe.source_fps) as source:
        end = probe.extractor.sampler(source).end_seconds
        if end is not None and source.segment is not None:
            end = min(end, source.segment.end or end)
    return end is None or bool(end - features.end_seconds[-1] > 0.5 / features.fps)
