"""Check whether two sets of embeddings are comparable, from their metadata."""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import combinations
from statistics import median

from ...errors import SettingsError
from ...messages import Hint, either
from ...outputs.comparison.comparer import find_conflicts
from ...outputs.comparison.differences import Difference, diff, get_kind
from ...outputs.comparison.explain import format_values
from ...outputs.comparison.one_kind import Example, ExampleComparer, find_common_provenance
from ...outputs.comparison.policies import MEASURE
from ...outputs.file_names import OutputPaths
from ...outputs.provenance import ARCHITECTURE_KEY, REVISION_KEY, OutputMetadata, Provenance
from ...outputs.readers.feature_set import FeatureSet, describe_default_key
from ...settings.shared import Effect
from ...storage.paths.locations import display_location
from .standards import Standard, match_standard

# The settings that may differ between sets, but are reported like their frame rates, with their defaults.
REPORTED_SETTINGS = {
    "dtype": "float32",
    "precision": "fp32",
    "tf32": False,
    "decoder": "cpu",
    "video_stream": None,
    "audio_stream": None,
}
FRAME_SIZE = "picture size"  # the key in summary files
MAX_LISTED_VALUES = 3
# Two sets are reported as different if this fraction of their videos differs in a property, or if their median
# durations differ by this fraction.
MIN_DIFFERENCE = 0.2
# Entries of `Provenance.versions` that are not compared as library versions.
NOT_LIBRARIES = ("python", REVISION_KEY, ARCHITECTURE_KEY)


@dataclass(frozen=True)
class SetMetadata:
    """The aggregated metadata of a set. The field names are keys in summary files."""

    location: str  # the output folder or the summary file
    made_by: list[Provenance]  # one for each distinct configuration
    key: str
    width: int  # embedding dimension
    videos: int
    circumstances: dict[str, dict[str, int]]  # video counts by property and value: {"frame rate": {"25 fps": 2048}}
    seconds: float | None  # median duration
    remarks: list[str]  # warnings about this set
    left_out: list[str] = field(default_factory=list)  # the file names of the videos without embeddings
    examples: Sequence[Example] = field(default=(), compare=False, repr=False)  # its videos; not in summary files

    @classmethod
    def from_feature_set(cls, feature_set: FeatureSet, requested_key: str | None) -> SetMetadata:
        """Summarize how a set's videos were extracted. `requested_key` names the array to compare, if given."""
        key = feature_set.resolve_key(requested_key)
        sidecars = [video.metadata for video in feature_set.drop_unmeasured(key).videos]
        provenances: dict[tuple[str, int], Provenance] = {}
        circumstances: dict[str, dict[str, int]] = {}  # video counts, such as {"frame rate": {"25 fps": 2048}}
        if feature_set.check_no_choice is not None:
            feature_set.check_no_choice(feature_set.videos[0].model_label)
        examples = list(map(Example.from_output, feature_set.videos))
        common = find_common_provenance(examples, MEASURE)
        by_id = {id(sidecar.provenance): sidecar.provenance for sidecar in sidecars}  # the outputs of a run share one
        for provenance in by_id.values():
            if isinstance(common, Provenance) and provenance.is_known:
                provenance = _as_continued(provenance, common)
            provenances[get_kind(provenance), provenance.revision] = provenance
        for sidecar in sidecars:
            for name, value in _get_circumstances(sidecar).items():
                circumstances.setdefault(name, Counter())[value] += 1
        location = display_location(feature_set.root)
        has_metadata = all(provenance.weights for provenance in provenances.values())
        remarks = list(_iter_remarks(feature_set, key, is_default_key=requested_key is None, has_metadata=has_metadata))
        durations = [sidecar.source.length_seconds for sidecar in sidecars if sidecar.source.length_seconds]
        median_seconds = median(durations) if durations else None
        dim = feature_set.get_embedding_dim(key)
        return cls(
            location,
            list(provenances.values()),
            key,
            dim,
            len(sidecars),
            circumstances,
            median_seconds,
            remarks,
            examples=examples,
        )

    @property
    def is_audio(self) -> bool:
        return "sample rate" in self.circumstances and "frame rate" not in self.circumstances


def _as_continued(saved: Provenance, common: Provenance) -> Provenance:
    """Return a provenance with those settings of its set that are known to leave its videos untouched."""
    untouched = {one.name: common.settings.get(one.name) for one in diff(saved, common) if one.depends_on_video}
    if not untouched:
        return saved
    return replace(saved, settings=saved.settings | untouched, implied_settings=common.implied_settings)


def _iter_remarks(feature_set: FeatureSet, key: str, *, is_default_key: bool, has_metadata: bool) -> Iterator[str]:
    """Yield the warnings about one of the compared sets of videos.

    `key` names the compared array, and `is_default_key` means that the user did not choose it. `has_metadata` is
    whether all outputs record their model's weights.
    """
    location = display_location(feature_set.root)
    shapes = feature_set.videos[0].metadata.shapes
    if missing := feature_set.describe_missing():
        yield f"no features for {missing}; see `video-features status {location}`"
    if not has_metadata and feature_set.videos[0].metadata.is_from_own_model:
        yield "the model declares no weights, so its code and settings were not compared between the sets"
    elif not has_metadata:
        yield "the outputs have no metadata, so weights and settings were not checked"
    if len(shapes[key]) > 2:
        yield f"features of shape {tuple(shapes[key][1:])} are averaged over all axes but the last"
    if is_default_key:
        yield from describe_default_key(shapes, key)
    yield from feature_set.describe_unmeasured(key)


def _get_circumstances(sidecar: OutputMetadata) -> dict[str, str]:
    """Return the known properties of an output that affect a metric but do not rule out a comparison, like fps."""
    source, provenance = sidecar.source, sidecar.provenance
    properties = {
        **{name: str(provenance.settings.get(name, default)) for name, default in REPORTED_SETTINGS.items()},
        "runtime": " and ".join(sorted(set(sidecar.runtime.values()))),
        **{f"version of {name}": text for name, text in provenance.versions.items() if name not in NOT_LIBRARIES},
        "CPU architecture": provenance.versions.get(ARCHITECTURE_KEY),
        "frame rate": f"{source.fps:.3g} fps" if source.fps else None,
        "sample rate": f"{source.sample_rate} Hz" if source.sample_rate else None,
        FRAME_SIZE: f"{source.width}×{source.height}" if source.width else None,
    }
    return {name: str(value) for name, value in properties.items() if value}


def check_comparable(sets: Sequence[SetMetadata], force: bool) -> tuple[str, ...]:
    """Raise SettingsError if the sets were extracted differently. Return the mismatches that `force` overrides."""
    mismatches = _find_mismatches(sets)
    first, last = sets[0], sets[-1]
    can_force = first.width == last.width  # embeddings of different dimensions can never be compared
    if not can_force:
        mismatches.append(f"dimension: {first.width} in {first.location}, {last.width} in {last.location}")
    if mismatches and not (force and can_force):
        hints: list[str | Hint] = ["extract all videos with the same command"]
        if can_force:
            hints.append(Hint("override this check with {force}", force=True))
        raise SettingsError(
            f"the features were extracted differently and are not comparable ({'; '.join(mismatches)})",
            hints=[either(*hints)],
        )
    return tuple(mismatches)


def _find_mismatches(sets: Sequence[SetMetadata]) -> list[str]:
    """Describe the differences, within and between sets, that change the embeddings."""
    configurations = [(metadata, provenance) for metadata in sets for provenance in metadata.made_by]
    mismatches: dict[str, str] = {}
    for (first_set, first), (other_set, other) in combinations(configurations, 2):
        differences = _select_known(first, other, find_conflicts(first, other, MEASURE))
        may_be_untouched = bool(differences) and other_set is not first_set
        if may_be_untouched and (_has_values_of(first_set, other) or _has_values_of(other_set, first)):
            differences = []
        values = {difference.name: format_values(difference) for difference in differences}
        if first_set.key != other_set.key and first.feature == other.feature:
            values["key"] = first_set.key, other_set.key
        for name, (first_value, other_value) in values.items():
            where = "for other videos there" if other_set is first_set else f"in {other_set.location}"
            mismatches.setdefault(name, f"{name}: {first_value} in {first_set.location}, {other_value} {where}")
    return list(mismatches.values())


def _has_values_of(metadata: SetMetadata, provenance: Provenance) -> bool:
    """Return whether other settings are known to give all videos of a set the values that they have."""
    return bool(metadata.examples) and ExampleComparer(provenance, MEASURE).find_first(metadata.examples) is None


def _select_known(first: Provenance, other: Provenance, differences: list[Difference]) -> list[Difference]:
    """Return the differences that the metadata of both outputs can show."""
    if first.feature != other.feature or (first.weights and other.weights):
        return differences
    if first.code and other.code:  # a user's model without weights; `_iter_remarks` says what is not compared
        return [difference for difference in differences if difference.effect is Effect.SPACE]
    # An output has no metadata, so only its file and folder names are known.
    paths_differ = OutputPaths.for_video("", first) != OutputPaths.for_video("", other)
    if first.model_name and other.model_name and paths_differ:
        return [difference for difference in differences if difference.name == "model_name"]
    return []


def match_common_standard(sets: Sequence[SetMetadata], forced: Sequence[str]) -> Standard | None:
    """Return the published metric, such as FVD, whose embeddings the sets resemble, or None.

    The result lists every way in which a set deviates from that metric's definition. `forced` holds the mismatches
    between the sets that the user has overridden with `force`.
    """
    deviations = ["the sets were extracted differently"] if forced else []
    standard = None
    for metadata in sets:
        for provenance in metadata.made_by:
            standard = match_standard(provenance)
            if standard is not None:
                deviations += standard.deviations if provenance.weights else ["some outputs have no metadata"]
    if standard is None:
        return None
    return replace(standard, deviations=tuple(dict.fromkeys(deviations)))


def find_confounders(a: SetMetadata, b: SetMetadata) -> Iterator[str]:
    """Describe incidental differences between two sets, such as the frame rate. They also affect the metrics."""
    for name, counts in a.circumstances.items():
        if name in b.circumstances:
            left, right = _to_shares(counts), _to_shares(b.circumstances[name])
            common_share = sum(min(share, right.get(value, 0)) for value, share in left.items())
            if common_share <= 1 - MIN_DIFFERENCE:
                label = "frame size" if name == FRAME_SIZE else name
                yield f"{label}: {_format_shares(left)} in {a.location}, {_format_shares(right)} in {b.location}"
    if a.seconds and b.seconds and abs(a.seconds - b.seconds) >= MIN_DIFFERENCE * max(a.seconds, b.seconds):
        yield f"median length: {a.seconds:.2f} s in {a.location}, {b.seconds:.2f} s in {b.location}"


def _to_shares(counts: dict[str, int]) -> dict[str, float]:
    total = sum(counts.values())
    return {value: count / total for value, count in Counter(counts).most_common()}


def _format_shares(shares: dict[str, float]) -> str:
    items = [value if share == 1 else f"{value} ({share:.0%})" for value, share in shares.items()]
    if len(items) > MAX_LISTED_VALUES:
        items[MAX_LISTED_VALUES:] = ["others"]
    return " and ".join(items)
