"""`Comparer`: the differences between saved outputs and wanted settings that a use does not allow."""

from collections.abc import Container
from typing import NamedTuple

from ...model_info.trained_inputs import get_effective_settings
from ..provenance import OutputMetadata, Provenance
from ..readers.caching.catalog_entry import CatalogEntry
from ..verdict_log import VerdictLog
from .decoding import DecodingChange, OpenVideo
from .differences import Difference, diff
from .final_clips import TAIL, has_same_final_clips
from .policies import DUPLICATE, Policy


def find_conflicts(
    first: Provenance, other: Provenance, policy: Policy, own_names: Container[str] = ()
) -> list[Difference]:
    """Return the differences that a policy does not allow, whatever the videos are. See `diff`."""
    return [difference for difference in diff(first, other, own_names) if difference.effect not in policy]


class Conflict(NamedTuple):
    """Why a saved output does not have the wanted values.

    Attributes:
        is_proven: False if only decoding corrections differ, and their effect on the video is unknown.
    """

    differences: list[Difference]
    is_proven: bool = True


class Comparer:
    """Compares saved outputs with one set of settings. A difference that leaves a video untouched is no conflict.

    Args:
        verdicts: What runs have found out about the videos. New answers are added to it.
        own_names: See `diff`.
    """

    def __init__(
        self, wanted: Provenance, policy: Policy, verdicts: VerdictLog, own_names: Container[str] = ()
    ) -> None:
        self.wanted = wanted
        self._policy = policy
        self._verdicts = verdicts
        self._own_names = own_names
        self._by_kind: dict[str, list[Difference]] = {}  # by `kind_text`, like the next
        self._changes: dict[str, DecodingChange] = {}
        self._ineffective: dict[tuple[str, float | None], set[str]] = {}  # also by the video's frame rate

    def find_conflict(self, entry: CatalogEntry, open_video: OpenVideo | None = None) -> Conflict | None:
        """Return why an output has other values, or None. The video is opened only if nothing else can tell."""
        if entry.kind_text not in self._by_kind:
            saved = entry.kind.provenance
            self._by_kind[entry.kind_text] = find_conflicts(saved, self.wanted, self._policy, self._own_names)
        differences = self._by_kind[entry.kind_text]
        if any(not difference.is_correction for difference in differences):
            ineffective = self._list_ineffective(entry)
            differences = [difference for difference in differences if difference.name not in ineffective]
        if not differences:
            return None
        if any(not difference.is_correction for difference in differences):
            return Conflict(differences)
        if entry.kind_text not in self._changes:
            saved = entry.kind.provenance
            self._changes[entry.kind_text] = DecodingChange(saved, self.wanted, differences, self._own_names)
        is_touched = self._changes[entry.kind_text].touches(entry, self._verdicts, open_video)
        return None if is_touched is False else Conflict(differences, is_proven=bool(is_touched))

    def _list_ineffective(self, entry: CatalogEntry) -> set[str]:
        """Return the settings of a built-in model whose difference leaves this output alone, by its metadata."""
        saved = entry.kind.provenance
        if saved.code or self.wanted.code or saved.feature != self.wanted.feature:
            return set()
        has_one_rate = not entry.get_source_field("variable_rate")
        key = entry.kind_text, entry.get_source_field("fps") if has_one_rate else None
        if key not in self._ineffective:
            one, two = (
                get_effective_settings(saved.feature, provenance.requested_settings, key[1])
                for provenance in (saved, self.wanted)
            )
            self._ineffective[key] = {name for name in one | two if one.get(name) == two.get(name)}
        if has_same_final_clips(entry, self.wanted):
            return self._ineffective[key] | {TAIL}
        return self._ineffective[key]


def is_one_kind(first: OutputMetadata, other: OutputMetadata) -> bool:
    """Return whether the metadata shows that two outputs of one video have the same values."""
    for wanted, saved in ((first, other), (other, first)):  # the comparison is not symmetric
        comparer = Comparer(wanted.provenance, DUPLICATE, VerdictLog(None))
        if comparer.find_conflict(CatalogEntry.from_metadata(0, "", saved)) is None:
            return True
    return False
