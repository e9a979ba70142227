"""`QueryModel`: a model that the user passes as `feature`, to embed the queries for its saved outputs."""

from __future__ import annotations

import logging
import re
from dataclasses import dataclass, field
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ...errors import WeightsError
from ...messages import to_message
from ...models.custom.arguments import open_models
from ...models.custom.base import CustomFeature
from ...models.custom.model_file import is_model_file
from ...models.registry import family
from ...outputs.code_versions import CodeVersions, find_differences, get_code_settings, signatures_agree
from ...outputs.provenance import Provenance, get_recorded_settings
from ...results.vectors import SHOTS, SPEECH
from ...settings.parsing import get_setting_names
from ...settings.shared import Group, is_shared, list_settings
from ...storage import open_storage
from ...storage.paths.locations import Location, parse_location
from ...weights import Weights
from ...weights.resolve import resolve_weights

if TYPE_CHECKING:
    from ...extraction import Extractor
    from ...models.base import ModelFamily

    FeatureInput = str | PathLike[str] | type[ModelFamily] | Extractor
else:
    FeatureInput = Any  # many searches need no model, and importing these classes is slow

log = logging.getLogger(__name__)

# Embeddings remain comparable if these settings differ.
SAME_SPACE_GROUPS = (Group.RATE, Group.FRAMES, Group.SKIPPING, Group.STEPS, Group.SEGMENTS, Group.REGION, Group.STORAGE)
FILE_DIGEST = re.compile("file [0-9a-f]{16}")  # see `TrackedModel.file_settings`


@dataclass(frozen=True)
class QueryModel:
    """A model file, a class or a loaded extractor. Equal objects share their loaded model between searches.

    Attributes:
        feature: The `CustomFeature` of a user's model, or the name of an installed feature.
        root: The searched folder, which logs the versions of a model's code that count as equal.
        version: Distinguishes models of the same name.
        loaded: The extractor, if the user has passed one.
    """

    feature: str
    root: Location
    version: object
    loaded: Extractor | None = field(default=None, compare=False)

    def choose_settings(self, saved: Provenance) -> dict[str, Any]:
        """Return a loaded extractor's own settings, or else the saved settings that the model still has."""
        if self.loaded is not None:
            own = self.loaded.requested_settings or self.loaded.settings
            values = get_recorded_settings(own) | {"weights": own.weights, "runtime": own.runtime}
        else:
            # Converting a model to another runtime does not pay off for a few queries.
            values = saved.requested_settings | {"weights": _find_saved_checkpoint(saved), "runtime": "torch"}
        cls = family(self.feature).Settings
        known = get_setting_names(cls)
        settings = {}
        for name, value in self._drop_groups(values, Group.SEGMENTS).items():
            # Outputs have only the digest of a file that a setting names, so such a setting keeps its default.
            if name in known and value != getattr(cls, name, None) and not FILE_DIGEST.fullmatch(str(value)):
                settings[name] = value
        return settings

    def warn_if_different(self, saved: Provenance, extractor: Extractor) -> None:
        """Warn unless this model's `extractor` counts as the model that computed the saved output."""
        current = CodeVersions(open_storage(self.root)).apply(extractor.provenance())
        differences = self._drop_groups(find_differences(saved, current), *SAME_SPACE_GROUPS)
        code_names = get_code_settings(current) if current.code else {}
        names = list(dict.fromkeys("code" if name in code_names else name for name in differences))
        if not signatures_agree(saved, current):
            names.append("results on test inputs")
        if not names:
            return
        hint = "extract again, or search in Python with an extractor from `load` that has the saved settings"
        if names == ["code"]:
            hint = "if the edit keeps the features, as adding embed_texts does, rerun `extract --assume-unchanged`"
        model = extractor.vf_model_file or extractor.name
        cause = f"{model} differs from the saved model (in {', '.join(names)}), so scores may be wrong"
        log.warning(to_message(cause, hints=[hint]))

    def _drop_groups(self, settings: dict[str, Any], *groups: Group) -> dict[str, Any]:
        """Drop the shared settings of these groups, and a segmenter's settings, such as `speech.language`."""
        dropped = [name for name in list_settings(*groups) if is_shared(family(self.feature).Settings, name)]
        prefixes = (f"{SHOTS}.", f"{SPEECH}.")
        return {name: value for name, value in settings.items() if not (name in dropped or name.startswith(prefixes))}


def open_query_model(feature: FeatureInput | None, folder: str | PathLike[str]) -> tuple[str | None, QueryModel | None]:
    """Return the name that selects outputs in `folder`, and the model unless `feature` is only a name.

    A model file is run, so `feature` must be the user's own argument.
    """
    if feature is None or (isinstance(feature, str) and not is_model_file(feature)):
        return feature, None
    from ...extraction import Extractor
    from ...models.loading import get_load_arguments

    root = parse_location(folder)
    if isinstance(feature, Extractor):
        name = get_load_arguments(feature).feature
        return feature.provenance().model_label, QueryModel(name, root, version=id(feature), loaded=feature)
    (name,), _ = open_models([feature], {})
    if not isinstance(name, CustomFeature):  # the class of an installed feature
        return name, None
    return str(name), QueryModel(name, root, version=(name.load_family(), name.digest))


def _find_saved_checkpoint(saved: Provenance) -> str | None:
    """Return the local checkpoint of an extraction if it is unchanged. It may have replaced the declared checkpoint."""
    weights = saved.weights.get(saved.feature)
    if weights is None or not weights.file.endswith(weights.source) or weights.file.endswith(".py"):
        return None
    try:
        local = resolve_weights(Weights(path=Path(weights.file)), model=saved.feature, allows_folder=True)
    except WeightsError as error:
        log.debug("Using the checkpoint that %s declares: %s", saved.feature, error)
        return None
    return weights.file if local.sha256 == weights.sha256 else None
