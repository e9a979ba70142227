"""Compares arrays without metadata, as the reference tool writes them, with what a run would write."""

from __future__ import annotations

import math
from dataclasses import fields

from ...extraction import Extractor
from ...extraction.stream import count_embeddings, list_outputs
from ...extraction.whole_video.video_extractor import VideoExtractor
from ...messages import Message, Setting
from ...results import Features
from .video_probe import VideoProbe

HEADER_TOLERANCE = 0.05  # headers and re-encoded videos may be off by a few frames
REQUESTED_FPS_TOLERANCE = 1e-3
# Settings that show in the file and folder names, the frame rate or the number of embeddings.
VERIFIABLE_SETTINGS = {"model_name", "streams", "extraction_fps", "extraction_total", "stack_size", "step_size"}


def find_array_mismatch(stored: Features, probe: VideoProbe) -> str | None:
    """Return how the keys, shapes or frame rate differ, or None. Raises MediaError for an unreadable video."""
    extractor = probe.extractor
    if isinstance(extractor, VideoExtractor):  # its arrays may have any shape
        return None
    for stream in list_outputs(extractor.streams):
        if stream.key not in stored.values:
            return f"there is no {stream.key}"
        shape = stored.shapes[stream.key][1:]
        if not callable(stream.output_shape) and shape != stream.output_shape:
            return f"the embeddings of {stream.key} have shape {shape}, and this run gives {stream.output_shape}"
    with probe.task.open(probe.source_fps) as source:
        sampler = extractor.sampler(source)
        fps = float(sampler.fps)
        expected = count_embeddings(extractor.streams, sampler, sampler.expected_count())
    tolerance = REQUESTED_FPS_TOLERANCE if getattr(extractor.settings, "extraction_fps", None) else HEADER_TOLERANCE
    if not math.isnan(stored.fps) and not math.isclose(stored.fps, fps, rel_tol=tolerance):
        return f"they are at {stored.fps:.4g} fps, and this run is at {fps:.4g} fps"
    if abs(len(stored) - expected) > max(1, HEADER_TOLERANCE * expected):
        return f"they have {len(stored)} embeddings, and this run gives {expected}"
    return None


def find_unverifiable_setting(extractor: Extractor) -> str | None:
    """Describe a setting of the run that cannot be confirmed from the arrays alone, or return None."""
    if isinstance(extractor, VideoExtractor):
        return "it is unknown which code has computed them"
    if extractor.predicts:
        return "they have no predictions"
    for field in fields(extractor.settings):
        value = getattr(extractor.settings, field.name)
        if field.metadata["changes_values"] and field.name not in VERIFIABLE_SETTINGS and value != field.default:
            return Message("it is unknown whether they were extracted with {}", Setting(field.name, value))
    return None
