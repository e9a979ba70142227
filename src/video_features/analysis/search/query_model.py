"""`QueryModel`: a model that the user passes as `feature`, to embed the queries for its saved outputs."""

import logging
import os
from collections.abc import Iterator
from dataclasses import dataclass, field
from os import PathLike
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Any

from ..._utils.hints import is_command_running
from ...errors import SettingsError, WeightsError
from ...messages import to_message
from ...models.custom.arguments import open_models
from ...models.custom.base import CustomFeature, FeatureRef
from ...models.custom.model_file import is_model_file
from ...models.registry import family
from ...outputs.code_versions import CodeVersions, get_code_settings, signatures_agree
from ...outputs.comparison.comparer import find_conflicts
from ...outputs.comparison.differences import RESULTS
from ...outputs.comparison.policies import EMBED_QUERY
from ...outputs.file_names import get_model_folder
from ...outputs.provenance import Provenance, get_recorded_settings
from ...outputs.readers.base import SavedOutput
from ...outputs.run_log import RUNS_FOLDER
from ...results.vectors import SHOTS, SPEECH
from ...settings.parsing import get_setting_names
from ...settings.shared import Effect, Group, is_shadowed, is_shared, list_settings
from ...settings.validation import get_choices
from ...storage import open_storage
from ...storage.paths.locations import Location, absolute_path, parse_location
from ...weights import Weights
from ...weights.resolve import resolve_weights
from ..saved_model import locate_checkpoint

if TYPE_CHECKING:
    from ...extraction import ExtractorCore
    from ...models.base import ModelFamily
    from ...models.extractor import Extractor

    FeatureInput = str | PathLike[str] | type[ModelFamily] | Extractor
else:
    FeatureInput = Any  # many searches need no model, and importing these classes is slow

log = logging.getLogger(__name__)

OTHER_WEIGHTS_HINT = "restore the weights of the extraction, or extract into a new folder"


def _suggest_saved_settings() -> str:
    hint = "make the saved values the defaults in the model's file"
    return hint if is_command_running() else f"{hint}, or pass an extractor from `load`"


@dataclass(frozen=True)
class QueryModel:
    """A model file, a class or a loaded extractor. Equal objects share their loaded model between searches.

    Attributes:
        feature: The `CustomFeature` of a user's model, or the name of an installed feature.
        root: The searched folder, which logs the versions of a model's code that count as equal.
        version: Distinguishes models of the same name.
        loaded: The extractor, if the user has passed one.
    """

    feature: FeatureRef
    root: Location
    version: object
    loaded: ExtractorCore | None = field(default=None, compare=False)

    def choose_settings(self, output: SavedOutput) -> dict[str, Any]:
        """Return a loaded extractor's own settings, or else the saved settings that the folder may choose."""
        saved = output.metadata.provenance
        cls = family(self.feature).Settings
        if self.loaded is not None:
            own = self.loaded.requested_settings or self.loaded.settings
            values = get_recorded_settings(own) | {"weights": own.weights, "runtime": own.runtime}
        else:
            values = {name: value for name, value in saved.restore_settings(cls).items() if _is_data(cls, name, value)}
            # Converting a model to another runtime does not pay off for a few queries.
            values |= {"weights": self._find_weights(output), "runtime": "torch"}
            if saved.settings.get("model_name") not in (None, "", getattr(cls, "model_name", None)):
                values["model_name"] = saved.model_name
                if self._may_hold_code(saved.model_name, output):
                    cause = f"the saved model {saved.model_name!r} may hold code, which an output folder cannot choose"
                    raise SettingsError(cause, hints=[f"if you trust it, {_suggest_saved_settings()}"])
        known = get_setting_names(cls)
        settings = {}
        for name, value in self._drop_groups(values, Group.SEGMENTS).items():
            typed = tuple(value) if isinstance(value, list) else value  # JSON has no tuples
            if name in known and typed != getattr(cls, name, None):
                settings[name] = value
        return settings

    def _find_weights(self, output: SavedOutput) -> str | None:
        """Return an extraction's local checkpoint if it is unchanged. It may have replaced the declared checkpoint."""
        saved = output.metadata.provenance
        weights = saved.weights.get(saved.feature)
        if weights is None or not weights.file.endswith(weights.source):
            return None
        file = locate_checkpoint(weights.file, output)
        if self._may_hold_code(file, output):
            return None
        try:
            local = resolve_weights(Weights(path=Path(file)), model=saved.feature, allows_folder=True)
        except WeightsError as error:
            log.debug("Using the checkpoint that %s declares: %s", saved.feature, error)
            return None
        return file if local.sha256 == weights.sha256 else None

    def _may_hold_code(self, checkpoint: str, output: SavedOutput) -> bool:
        """Return whether a local checkpoint has Python files, or came with the folder: a model may unpickle it."""
        path = Path(checkpoint).expanduser().resolve()
        if not path.exists():
            return False
        folders = [self.root, *_iter_output_roots(output)]  # the user may have searched only the model's subfolder
        is_in_folder = any(isinstance(folder, Path) and path.is_relative_to(folder.resolve()) for folder in folders)
        return is_in_folder or path.suffix == ".py" or any(path.rglob("*.py"))

    def check_same_model(self, saved: Provenance, extractor: ExtractorCore) -> None:
        """Raise SettingsError if this model's `extractor` would embed queries unlike the model of the saved output.

        Edited code and other settings only cause a warning, because they need not affect a query.
        """
        current = CodeVersions(open_storage(self.root)).apply(extractor.provenance())
        own_names = {name for name in current.settings if is_shadowed(extractor.settings, name)}
        differences = find_conflicts(saved, current, EMBED_QUERY, own_names)
        code_names = get_code_settings(current) if current.code else {}
        names = list(dict.fromkeys("code" if one.name in code_names else one.name for one in differences))
        if RESULTS not in names and not signatures_agree(saved, current):
            names.append(RESULTS)
        if not names:
            return
        has_other_weights = any(one.effect is Effect.SPACE and one.name not in code_names for one in differences)
        if saved.code and current.code and saved.code.tensors != current.code.tensors:  # a class holds them
            has_other_weights = True
            names.append("tensors")
        cause = f"{extractor.model_file or extractor.name} differs from the saved model (in {', '.join(names)})"
        if has_other_weights:
            hint = f"if the extraction had another checkpoint than the default, {_suggest_saved_settings()}"
            raise SettingsError(cause, hints=[OTHER_WEIGHTS_HINT, hint])
        hint = f"extract again, or {_suggest_saved_settings()}"
        if RESULTS in names and self.loaded is None:  # an extractor may have other clips on purpose
            raise SettingsError(cause, hints=[hint])
        if names == ["code"]:
            hint = "if the edit keeps the features, as adding embed_texts does, rerun `extract --assume-unchanged`"
        log.warning(to_message(f"{cause}, so scores may be wrong", hints=[hint]))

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
    from ...models.extractor import Extractor, get_load_arguments, load_core

    root = parse_location(folder)
    if isinstance(feature, Extractor):
        name = get_load_arguments(feature).feature
        core = load_core(feature)
        return core.provenance().model_label, QueryModel(name, root, version=id(core), loaded=core)
    (name,), _ = open_models([feature], {})
    if not isinstance(name, CustomFeature):  # the class of an installed feature
        return name, None
    return str(name), QueryModel(name, root, version=(name.load_family(), name.digest))


def _iter_output_roots(output: SavedOutput) -> Iterator[Path]:
    """Yield the local folder that was given to `extract -o`, as found by its log and by the names of its subfolders."""
    file = output.files[0]
    if not isinstance(file, Path):
        return
    model_folder = PurePosixPath(get_model_folder(output.metadata.provenance)).parts
    depth = len(model_folder)
    for folder in (absolute_path(file.parent), file.parent.resolve()):
        folders = [folder, *folder.parents]  # only the nearest match counts
        yield from [parent for parent in folders if os.path.isdir(parent / RUNS_FOLDER)][:1]  # noqa: PTH112
        yield from [Path(*parent.parts[:-depth]) for parent in folders if parent.parts[-depth:] == model_folder][:1]


def _is_data(settings_class: type, name: str, value: object) -> bool:
    """Return whether a saved setting cannot select code. Free text may name a script, a module or a repository."""
    if is_shared(settings_class, name) or name in get_choices(settings_class):
        return True
    items = value if isinstance(value, list) else [value]
    return name != "trust_remote_code" and all(isinstance(item, int | float | None) for item in items)
