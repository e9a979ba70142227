"""Compares arrays without metadata, as the reference tool writes them, with what a run would write."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import fields
from functools import partial

from ...extraction import Extractor
from ...messages import Message, Setting
from ...results import Features
from ...settings.reference_config import MATCHING_SETTINGS, MODEL_DEFAULTS
from ..legacy import VideoProbe

# These settings can be checked without metadata: they affect the file names, the frame rate or the array length.
VERIFIABLE_SETTINGS = {"model_name", "streams", "extraction_fps", "extraction_total", "stack_size", "step_size"}
REFERENCE_CHOICES = {"flow_type": ("raft", "pwc"), "finetuned_on": ("sintel", "kitti")}


def find_array_mismatch(stored: Features, probe: VideoProbe) -> str | None:
    """Return how the keys, shapes or frame rate differ, or None. Raises MediaError for an unreadable video."""
    return probe.extractor.vf_output_spec.find_mismatch(stored, partial(probe.task.open, probe.source_fps))


def find_foreign_setting(extractor: Extractor) -> str | None:
    """Describe a setting of the run that neither the arrays can confirm nor the reference tool can have used."""
    if extractor.feature in MODEL_DEFAULTS:
        possible = {*MODEL_DEFAULTS[extractor.feature], *MATCHING_SETTINGS}
    else:
        possible = set()
        reason = extractor.vf_output_spec.explain_need_for_metadata()
        if reason is not None:
            return reason
    for setting in iter_unverifiable_settings(extractor):
        is_other_choice = setting.name in REFERENCE_CHOICES and setting.value not in REFERENCE_CHOICES[setting.name]
        if setting.name.partition(".")[0] not in possible or is_other_choice:
            return Message("it is unknown whether they were extracted with {}", setting)
    return None


def iter_unverifiable_settings(extractor: Extractor) -> Iterator[Setting]:
    """Yield the user's settings that change the values, but cannot be confirmed from the arrays alone."""
    settings = extractor.requested_settings or extractor.settings
    for field in fields(settings):
        value = getattr(settings, field.name)
        if not field.metadata["changes_values"] or field.name in VERIFIABLE_SETTINGS:
            continue
        if extractor.feature == "i3d" and field.name == "flow_type":  # the reference tool has had two defaults
            if any(stream.key == "flow" for stream in extractor.streams):
                yield Setting(field.name, value)
        elif field.name == "weights" and isinstance(value, Mapping):
            yield from (Setting(f"weights.{part}" if part else "weights", file) for part, file in value.items())
        elif value != field.default:
            yield Setting(field.name, value)
