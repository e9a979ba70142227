"""The rule for whether the embeddings of two outputs can be compared. A command may be stricter, but never laxer.

Its functions take the names that `find_differences` returns.
"""

from __future__ import annotations

from collections.abc import Iterable

from ..errors import OutputError, escape_unprintable
from ..results.selectors import name_model
from ..results.vectors import SHOTS, SPEECH
from ..settings.shared import Group, get_group
from .code_versions import find_differences
from .readers.base import SavedOutput


def changes_embedding_space(name: str) -> bool:
    """Return whether a difference in this setting, or in these weights, makes embeddings incomparable."""
    is_model = name in ("feature", "model_name") or name.startswith("weights of ")
    return is_model or get_group(name) in (Group.WEIGHTS, Group.LAYERS)


def may_change_embedding_space(name: str) -> bool:
    """Like `changes_embedding_space`, but also true for a model's code and its own settings, whose effect is unknown.

    The other shared settings only choose and decode the model's inputs, or scale and round its outputs.
    """
    if name.startswith((f"{SHOTS}.", f"{SPEECH}.")):  # only chooses the segments
        return False
    return changes_embedding_space(name) or get_group(name) is None


def selects_region(name: str) -> bool:
    """Return whether a setting selects a region of the frames. Two regions of one video are two items."""
    return get_group(name) is Group.REGION


def check_same_embedding_space(outputs: Iterable[SavedOutput], folder: str) -> list[str]:
    """Raise OutputError if outputs of one model are not comparable. Return a warning for each doubtful difference."""
    kinds: dict[object, SavedOutput] = {}
    for output in outputs:
        kinds.setdefault(output.entry.kind_text or output, output)  # equal kinds have equal settings
    # A legacy output may lack checkpoints in which the other outputs differ.
    first = max(kinds.values(), key=lambda output: len(output.metadata.provenance.weights))
    warnings: dict[str, str] = {}
    for other in kinds.values():
        for name, values in find_differences(first.metadata.provenance, other.metadata.provenance).items():
            subject = "code or configuration" if name == "configuration" else name
            difference = f"{first.name} and {other.name} differ in their {subject} ({' and '.join(values)})"
            advice = "pass the output folder of a single run"
            if changes_embedding_space(name):
                raise OutputError(f"{folder}: {difference}, so their embeddings are not comparable; {advice}")
            if may_change_embedding_space(name):
                doubt = f"their embeddings of {name_model(first.model_label)} may not be comparable"
                warnings.setdefault(name, escape_unprintable(f"{folder}: {difference}, so {doubt}; {advice}"))
    return list(warnings.values())
