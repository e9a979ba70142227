"""Checks that two sets of embeddings are separate, and hold one kind of value."""

from ...errors import OutputError, SettingsError
from ...messages import Hint, either
from ...outputs.comparison.one_kind import Mixture, find_kind
from ...outputs.readers.feature_set import FeatureSet
from ...storage.paths.locations import canonical_location, display_location


def check_comparable_sets(checked: FeatureSet, against: FeatureSet, key: str) -> None:
    """Raise an error if two sets share outputs, or were extracted differently."""
    here, there = display_location(checked.root), display_location(against.root)
    if _list_files(checked) & _list_files(against):
        raise SettingsError(
            f"{here} and {there} share outputs",
            hints=[
                either("extract each set into its own folder", Hint("omit {against} to find duplicates within one set"))
            ],
        )
    against.check_one_kind()
    mixture = find_kind([*checked.videos, *against.videos])
    if isinstance(mixture, Mixture):
        raise OutputError(f"the sets are not comparable ({mixture.describe()}); extract both with the same command")
    dim_here = checked.get_embedding_dim(key)
    dim_there = against.get_embedding_dim(against.resolve_key(key))
    if dim_here != dim_there:
        difference = f"dimension: {dim_here} in {here}, {dim_there} in {there}"
        raise OutputError(f"the sets are not comparable ({difference}); extract both with the same command")


def _list_files(feature_set: FeatureSet) -> set[str]:
    return {canonical_location(str(video.files[0])) for video in feature_set.videos}
