"""Whether many outputs hold one kind of value: there are settings that would give each of them its values."""

from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from ..._utils.log_once import log_once
from ...errors import MediaError, OutputError
from ...media import MediaSource, open_source
from ...results.selectors import name_model
from ...settings.reference_config import MODEL_INPUTS
from ...settings.shared import Effect
from ...storage import open_storage
from ...storage.paths.locations import display_location, join_location, parse_location
from ..code_versions import has_other_scheme
from ..file_names import get_model_folder
from ..provenance import OutputMetadata, Provenance
from ..readers.base import SavedOutput
from ..readers.caching.catalog_entry import CatalogEntry
from ..readers.videos.name_origins import find_output_root
from ..readers.videos.saved_videos import locate_video
from ..source_metadata import SourceMetadata
from ..verdict_log import VerdictLog
from .comparer import Comparer, Conflict, find_conflicts
from .differences import get_kind
from .explain import describe_difference
from .policies import COMBINE, Policy

SAME_COMMAND_HINT = "extract all videos with the same command, into a new folder or with `extract --overwrite`"


class Example(NamedTuple):
    """One video's features, as a comparison sees them. `output` is None for features that are only in memory."""

    name: str
    entry: CatalogEntry
    output: SavedOutput | None = None

    @classmethod
    def from_output(cls, output: SavedOutput) -> Example:
        if output.entry.kind_text:
            return cls(output.name, output.entry, output)
        return cls.from_provenance(output.name, output.provenance)._replace(output=output)

    @classmethod
    def from_provenance(cls, name: str, provenance: Provenance) -> Example:
        return cls.from_metadata(name, OutputMetadata(provenance, SourceMetadata(name), {}))

    @classmethod
    def from_metadata(cls, name: str, metadata: OutputMetadata) -> Example:
        return cls(name, CatalogEntry.from_metadata(0, name, metadata))

    @property
    def provenance(self) -> Provenance:
        return self.entry.kind.provenance

    @property
    def root(self) -> str | None:
        """The output folder of the run that has saved it, if that is known."""
        return None if self.output is None or not self.output.entry.kind_text else find_output_root(self.output)

    def open_video(self) -> MediaSource:
        """Open the local file that has the extracted content. Raises MediaError if there is none."""
        source = self.entry.to_metadata().source
        folder = None if self.output is None else self.output.local_folder
        path = locate_video(source, folder, in_full=False).unchanged_path
        if path is None:
            raise MediaError(f"{source.path}: not found")
        return open_source(path, fps=source.fps)


class Mixture(NamedTuple):
    """Two videos whose features are different kinds of value. `conflict` compares `other` with `first`."""

    first: Example
    other: Example
    conflict: Conflict

    def describe(self) -> str:
        names = [self.first.name, self.other.name]
        if self.first.root and self.other.root and self.first.root != self.other.root:
            names = [_locate_model(self.first), _locate_model(self.other)]
        difference = min(self.conflict.differences, key=lambda one: one.is_correction)
        if not difference.is_correction:
            in_order = difference._replace(first=difference.other, other=difference.first)
            return f"{' and '.join(names)} differ in their {describe_difference(in_order)}"
        text = f"{' and '.join(names)} were decoded with different corrections"
        return text if self.conflict.is_proven else f"{text}, whose effect cannot be checked without the videos"


def _locate_model(example: Example) -> str:
    assert example.root is not None
    return display_location(join_location(parse_location(example.root), get_model_folder(example.provenance)))


class ExampleComparer:
    """Compares examples from any folders with one set of settings. Nothing is written."""

    def __init__(self, wanted: Provenance, policy: Policy) -> None:
        self._create = partial(Comparer, wanted, policy)
        self._without_log = self._create(VerdictLog(None))
        self._by_root: dict[str | None, Comparer] = {None: self._without_log}

    def find_conflict(self, example: Example, *, opens_video: bool = True) -> Conflict | None:
        conflict = self._without_log.find_conflict(example.entry)
        if conflict is None or conflict.is_proven:
            return conflict
        root = example.root
        if root is not None and root not in self._by_root:
            self._by_root[root] = self._create(VerdictLog(open_storage(parse_location(root)), is_read_only=True))
        return self._by_root[root].find_conflict(example.entry, example.open_video if opens_video else None)

    def find_first(self, examples: Iterable[Example], *, opens_video: bool = True) -> tuple[Example, Conflict] | None:
        for example in examples:
            conflict = self.find_conflict(example, opens_video=opens_video)
            if conflict is not None:
                return example, conflict
        return None


def find_common_provenance(examples: Sequence[Example], policy: Policy = COMBINE) -> Provenance | Mixture:
    """Return the settings that give the values of all examples, or else two examples of different kinds."""
    examples = _fill_in_unknown(examples)
    by_kind_text: dict[str, Example] = {}
    for example in examples:
        by_kind_text.setdefault(example.entry.kind_text, example)
    # Prefer the newer outputs. Legacy ones may lack checkpoints.
    ranked = sorted(
        by_kind_text.values(), key=lambda one: (one.provenance.predates_corrections, -len(one.provenance.weights))
    )
    _warn_about_other_scheme(ranked)
    if not any(find_conflicts(one.provenance, ranked[0].provenance, policy) for one in ranked[1:]):
        return ranked[0].provenance
    # One set of settings may give the values of another, but not the reverse, so try each.
    candidates: dict[str, Example] = {}
    for example in ranked:
        candidates.setdefault(get_kind(example.provenance, policy), example)
    mixtures = []
    for opens_video in (False, True):
        for candidate in candidates.values():
            found = ExampleComparer(candidate.provenance, policy).find_first(examples, opens_video=opens_video)
            if found is None:
                return candidate.provenance
            mixtures.append(Mixture(candidate, *found))
    return max(mixtures, key=lambda mixture: mixture.conflict.is_proven)


def _fill_in_unknown(examples: Sequence[Example]) -> Sequence[Example]:
    """Give arrays without metadata the settings of their folder's other outputs, but the reference tool's range."""
    known = [example for example in examples if example.provenance.is_known]
    if len(known) in (0, len(examples)) or known[0].root is None:
        return examples
    provenance, folder = known[0].provenance, _locate_model(known[0])
    inputs = {name: value for name, value in MODEL_INPUTS.get(provenance.feature, {}).items() if name != "frame_step"}
    assumed = replace(provenance, settings=provenance.settings | inputs) if provenance.code is None else provenance
    entry = Example.from_provenance("", assumed).entry
    return [
        one._replace(entry=entry) if not one.provenance.is_known and _is_in(one, folder) else one for one in examples
    ]


def _is_in(example: Example, folder: str) -> bool:
    return example.output is not None and display_location(example.output.files[0]).startswith(folder)


def _warn_about_other_scheme(examples: Sequence[Example]) -> None:
    first = examples[0].provenance
    for other in (example.provenance for example in examples[1:]):
        is_unchecked = has_other_scheme(first, other) and not (first.signatures and other.signatures)
        if is_unchecked and not find_conflicts(first, other, COMBINE) and get_kind(first) != get_kind(other):
            log_once(
                f"assuming that {first.feature} is unchanged: some of its features were saved by 0.15 or older, so its "
                "code cannot be compared"
            )


def find_kind(outputs: Sequence[SavedOutput], policy: Policy = COMBINE) -> Provenance | Mixture:
    """Like `find_common_provenance`, for saved outputs of one model."""
    if len({output.entry.kind_text for output in outputs}) == 1:
        return outputs[0].provenance
    return find_common_provenance(list(map(Example.from_output, outputs)), policy)


def check_one_kind(outputs: Sequence[SavedOutput], folder: str, policy: Policy = COMBINE) -> Provenance:
    """Return the settings that give all these outputs of one model. Raises OutputError if there are none."""
    common = find_kind(outputs, policy)
    if isinstance(common, Provenance):
        return common
    model = name_model(common.first.provenance.model_label)
    cause = f"{folder}: {common.describe()}, so their features of {model} are not comparable"
    if common.first.root and common.other.root and common.first.root != common.other.root:
        raise OutputError(cause, hints=["give one of these folders"])
    hints = [SAME_COMMAND_HINT]
    if any(difference.effect is Effect.CODE for difference in common.conflict.differences):
        hints.append("if an edit has not changed the model's features, run `extract --assume-unchanged`")
    raise OutputError(cause, hints=hints)


def group_by_kind(
    outputs: Iterable[SavedOutput], policy: Policy, get_part: Callable[[SavedOutput], Hashable] | None = None
) -> list[list[SavedOutput]]:
    """Split outputs into groups that each hold one kind of value.

    Outputs with the same `get_part` stay together. By default, those are the outputs with the same settings.
    """
    parts: dict[Hashable, list[SavedOutput]] = {}
    for output in outputs:
        key = get_kind(output.provenance, policy) if get_part is None else get_part(output)
        parts.setdefault((output.model_label, key), []).append(output)
    groups: list[list[SavedOutput]] = []
    for part in parts.values():
        for group in groups:
            is_same_model = group[0].model_label == part[0].model_label
            if is_same_model and isinstance(find_kind([*group, *part], policy), Provenance):
                group.extend(part)
                break
        else:
            groups.append(part)
    return groups
