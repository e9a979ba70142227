"""The rule for which outputs hold one kind of value. Every command that combines videos uses it.

    what differs                                        a run that adds videos     a command that combines videos
    --------------------------------------------------  -------------------------  ------------------------------
    `PER_VIDEO_SETTINGS`                                continues                  combines
    rounding, the segments, or the last clip            stops                      combines
    `frame_step`, without changing a video's frames     continues                  combines
    `DECODING_CORRECTIONS`                              checks each saved video    combines within a folder
    anything else, such as a rate, a range or a scale   stops                      refuses

The corrections leave most videos untouched, and only a video shows whether they do. Runs check that, so readers need
not open any video: see `decoding_verdicts`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from ..errors import OutputError
from ..model_info.trained_inputs import AUTO_STEP, get_effective_settings
from ..results.selectors import name_model
from ..results.vectors import SHOTS, SPEECH
from ..settings.player_defaults import DECODING_CORRECTIONS
from ..settings.reference_config import MODEL_INPUTS
from ..settings.shared import Group, get_group
from .code_versions import find_differences
from .decoding_verdicts import check_decoded_alike
from .provenance import Provenance
from .readers.base import SavedOutput

# These select a track, a region or a language, so they may differ within a dataset.
PER_VIDEO_SETTINGS = ("video_stream", "audio_stream", "box", "language")
ROUNDING_SETTINGS = ("dtype", "precision", "tf32", "decoder")
# These choose which time steps exist, or only affect predictions. Each embedding keeps its meaning.
_NEUTRAL_SETTINGS = ("segments", "tail", "pred_texts")
SAME_COMMAND_HINT = "extract all videos with the same command, into a new folder or with `extract --overwrite`"

Differences = dict[str, tuple[str, str]]  # as `find_differences` returns them


class Example(NamedTuple):
    """A video that stands for all videos with its settings and its frame rate."""

    name: str
    provenance: Provenance
    source_fps: float | None


class Mixture(NamedTuple):
    """Two videos whose features are different kinds of value."""

    first: Example
    other: Example
    differences: Differences

    def describe(self) -> str:
        name, values = next(iter(self.differences.items()))
        subject = "code or configuration" if name == "configuration" else name
        return f"{self.first.name} and {self.other.name} differ in their {subject} ({' and '.join(values)})"


def changes_embedding_space(name: str) -> bool:
    """Return whether a difference in this setting, or in these weights, means another model or another layer."""
    is_model = name in ("feature", "model_name") or name.startswith("weights of ")
    return is_model or get_group(name) in (Group.WEIGHTS, Group.LAYERS)


def selects_region(name: str) -> bool:
    """Return whether a setting selects a region of the frames. Two regions of one video are two items."""
    return get_group(name) is Group.REGION


def is_decoding_correction(name: str) -> bool:
    """Return whether a setting is one of `DECODING_CORRECTIONS`. It may be a segmenter's, such as `shots.colours`."""
    return name.rpartition(".")[2] in DECODING_CORRECTIONS


def _may_leave_untouched(name: str, value: object) -> bool:
    """Return whether a setting with this value changes the features of some videos, and not those of others."""
    return is_decoding_correction(name) or name == "tail" or (name, value) == ("frame_step", AUTO_STEP)


def list_ineffective_settings(first: Provenance, second: Provenance, source_fps: float | None) -> list[str]:
    """Return the settings that differ, but give a video of this frame rate the same values."""
    if first.feature != second.feature or first.code or second.code:
        return []
    one, two = first.requested_settings, second.requested_settings
    effective_one = get_effective_settings(first.feature, one, source_fps)
    effective_two = get_effective_settings(second.feature, two, source_fps)
    differing = [name for name in one | two if one.get(name) != two.get(name)]
    return [name for name in differing if effective_one.get(name) == effective_two.get(name)]


def find_conflicts(
    first: Provenance, other: Provenance, source_fps: float | None = None, *, in_one_folder: bool = False
) -> Differences:
    """Return the differences that make two kinds of value.

    Args:
        source_fps: The frame rate of the video of `other`, if it is known.
        in_one_folder: Whether runs have checked the effect of the decoding corrections. Otherwise, these may differ
            only from the defaults of an older release, so that its outputs and classifiers remain usable.
    """
    differences = find_differences(first, other)
    if not differences and not first.served_model:
        return {}
    allowed = {*PER_VIDEO_SETTINGS, *ROUNDING_SETTINGS, *_NEUTRAL_SETTINGS}
    allowed.update(list_ineffective_settings(first, other, source_fps))
    is_upgrade = first.predates_corrections != other.predates_corrections
    if in_one_folder or is_upgrade:
        allowed.update(DECODING_CORRECTIONS)
    segmenters = f"{SHOTS}.", f"{SPEECH}."
    conflicts = {
        name: values for name, values in differences.items() if name not in allowed and not name.startswith(segmenters)
    }
    if first.has_other_served_model(other):
        conflicts["served model"] = first.served_model, other.served_model
    return conflicts


def get_common_settings(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings in which the outputs of a folder agree, even if runs of two releases have filled it."""
    return {name: value for name, value in settings.items() if not _may_leave_untouched(name, value)}


def list_examples(outputs: Sequence[SavedOutput]) -> list[Example]:
    """Return one example for each set of settings and, if it matters, for each frame rate."""
    by_kind: dict[str, SavedOutput] = {}
    for output in outputs:
        by_kind.setdefault(output.entry.kind_text, output)
    chosen = list(by_kind.values())
    if len({output.provenance.settings.get("frame_step") for output in chosen}) > 1:
        by_rate: dict[object, SavedOutput] = {}
        for output in outputs:
            by_rate.setdefault((output.entry.kind_text, output.entry.get_source_field("fps")), output)
        chosen = list(by_rate.values())
    return [Example(output.name, output.provenance, output.entry.get_source_field("fps")) for output in chosen]


def find_common_provenance(examples: Sequence[Example], *, in_one_folder: bool = True) -> Provenance | Mixture:
    """Return the settings that give the values of all examples, or else two examples of different kinds."""
    known = _fill_in_unknown(examples) if in_one_folder else list(examples)
    # Prefer the newer outputs. Their run has checked the legacy ones, which may also lack checkpoints.
    known.sort(key=lambda example: (example.provenance.predates_corrections, -len(example.provenance.weights)))
    # One `frame_step` may give the frames of another, but not the reverse, so try each.
    candidates: dict[object, Example] = {}
    for example in known:
        candidates.setdefault(example.provenance.settings.get("frame_step"), example)
    mixtures = []
    for candidate in candidates.values():
        mixture = _find_mixture(candidate, known, in_one_folder=in_one_folder)
        if mixture is None:
            return candidate.provenance
        mixtures.append(mixture)
    return mixtures[0]


def _fill_in_unknown(examples: Sequence[Example]) -> list[Example]:
    """Give arrays without metadata the settings of the folder's other outputs, but the reference tool's range."""
    known = [example for example in examples if example.provenance.is_known]
    if not known:
        return list(examples)
    provenance = known[0].provenance
    inputs = {name: value for name, value in MODEL_INPUTS.get(provenance.feature, {}).items() if name != "frame_step"}
    assumed = replace(provenance, settings=provenance.settings | inputs) if provenance.code is None else provenance
    unknown = [example for example in examples if not example.provenance.is_known]
    return [*known, *(known[0]._replace(name=example.name, provenance=assumed) for example in unknown)]


def _find_mixture(first: Example, others: Iterable[Example], *, in_one_folder: bool) -> Mixture | None:
    for other in others:
        differences = find_conflicts(first.provenance, other.provenance, other.source_fps, in_one_folder=in_one_folder)
        if differences:
            return Mixture(first, other, differences)
    return None


def check_one_kind(outputs: Sequence[SavedOutput], folder: str) -> Provenance:
    """Return the settings that give all these outputs of one model. Raises OutputError if there are none."""
    common = find_common_provenance(list_examples(outputs))
    if isinstance(common, Provenance):
        check_decoded_alike(outputs, folder)
        return common
    hints = [SAME_COMMAND_HINT]
    if "configuration" in common.differences and common.first.provenance.code is not None:
        hints.append("if an edit has not changed the model's features, run `extract --assume-unchanged`")
    model = name_model(common.first.provenance.model_label)
    raise OutputError(f"{folder}: {common.describe()}, so their features of {model} are not comparable", hints=hints)
