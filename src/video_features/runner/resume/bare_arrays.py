"""Compares arrays without metadata, as the reference tool writes them, with what a run would write."""

from __future__ import annotations

from dataclasses import fields
from functools import partial

from ...extraction import Extractor
from ...messages import Message, Setting
from ...results import Features
from ..legacy import VideoProbe

# These settings can be checked without metadata: they affect the file names, the frame rate or the array length.
VERIFIABLE_SETTINGS = {"model_name", "streams", "extraction_fps", "extraction_total", "stack_size", "step_size"}


def find_array_mismatch(stored: Features, probe: VideoProbe) -> str | None:
    """Return how the keys, shapes or frame rate differ, or None. Raises MediaError for an unreadable video."""
    return probe.extractor.vf_output_spec.find_mismatch(stored, partial(probe.task.open, probe.source_fps))


def find_unverifiable_setting(extractor: Extractor) -> str | None:
    """Describe a setting of the run that cannot be confirmed from the arrays alone, or return None."""
    reason = extractor.vf_output_spec.explain_need_for_metadata()
    if reason is not None:
        return reason
    for field in fields(extractor.settings):
        value = getattr(extractor.settings, field.name)
        if field.metadata["changes_values"] and field.name not in VERIFIABLE_SETTINGS and value != field.default:
            return Message("it is unknown whether they were extracted with {}", Setting(field.name, value))
    return None
