"""Checks that two sets of embeddings come from the same model, weights and layer. Frame rates and sizes may differ."""

from __future__ import annotations

from ...errors import OutputError, SettingsError
from ...messages import Hint, either
from ...outputs.code_versions import find_differences
from ...outputs.comparability import changes_embedding_space, check_same_embedding_space
from ...outputs.readers.feature_set import FeatureSet
from ...storage.paths.locations import canonical_location, display_location


def check_comparable_sets(checked: FeatureSet, against: FeatureSet, key: str) -> list[str]:
    """Raise an error if two sets share outputs or come from different models. Return warnings about other settings."""
    here, there = display_location(checked.root), display_location(against.root)
    warnings = check_same_embedding_space(against.videos, there)
    if _list_files(checked) & _list_files(against):
        raise SettingsError(
            f"{here} and {there} share outputs",
            hints=[
                either("extract each set into its own folder", Hint("omit {against} to find duplicates within one set"))
            ],
        )
    for name, (value_here, value_there) in find_differences(checked.provenance, against.provenance).items():
        if name == "segments":  # each set of videos has its own segment table
            continue
        difference = f"{name}: {value_here} in {here}, {value_there} in {there}"
        if changes_embedding_space(name) or name == "per":
            raise OutputError(f"the sets are not comparable ({difference}); extract both with the same command")
        warnings.append(f"the sets were extracted differently, which can lower similarities ({difference})")
    dim_here = checked.get_embedding_dim(key)
    dim_there = against.get_embedding_dim(against.resolve_key(key))
    if dim_here != dim_there:
        difference = f"dimension: {dim_here} in {here}, {dim_there} in {there}"
        raise OutputError(f"the sets are not comparable ({difference}); extract both with the same command")
    return warnings


def _list_files(feature_set: FeatureSet) -> set[str]:
    return {canonical_location(str(video.files[0])) for video in feature_set.videos}
