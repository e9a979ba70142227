"""Checks that embeddings come from the same model, weights and layer. Frame rates and frame sizes may differ."""

from __future__ import annotations

from ...errors import OutputError, SettingsError
from ...messages import Hint, either
from ...outputs.code_versions import find_differences
from ...outputs.readers.feature_set import FeatureSet
from ...settings.shared import Group, list_settings
from ...storage.paths.locations import canonical_location, display_location

SPACE_SETTINGS = ("weights", *list_settings(Group.LAYERS))  # prefixes of the settings that select the embedding space


def check_same_embedding_space(feature_set: FeatureSet) -> None:
    """Raise OutputError if the videos differ in weights, pooling or layer."""
    # A legacy output may lack checkpoints in which the other outputs differ.
    first = max(feature_set.videos, key=lambda video: len(video.metadata.provenance.weights))
    for video in feature_set.videos:
        for name in find_differences(first.metadata.provenance, video.metadata.provenance):
            if name.startswith(SPACE_SETTINGS):
                raise OutputError(
                    f"{display_location(feature_set.root)}: {first.name} and {video.name} differ in "
                    f"their {name}, so their embeddings are not comparable; pass the output folder of a single run"
                )


def check_comparable_sets(checked: FeatureSet, against: FeatureSet, key: str) -> list[str]:
    """Raise an error if two sets share outputs or come from different models. Return warnings about other settings."""
    check_same_embedding_space(against)
    here, there = display_location(checked.root), display_location(against.root)
    if _list_files(checked) & _list_files(against):
        raise SettingsError(
            f"{here} and {there} share outputs",
            hints=[
                either("extract each set into its own folder", Hint("omit {against} to find duplicates within one set"))
            ],
        )
    warnings = []
    for name, (value_here, value_there) in find_differences(checked.provenance, against.provenance).items():
        if name == "segments":  # each set of videos has its own segment table
            continue
        difference = f"{name}: {value_here} in {here}, {value_there} in {there}"
        changes_embedding_space = name in ("feature", "model_name", "per") or name.startswith(SPACE_SETTINGS)
        if changes_embedding_space:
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
