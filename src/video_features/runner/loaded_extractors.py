"""Lets a run take extractors from `load` in place of feature names.

The run builds a new extractor with the settings of the loaded extractor. Passing an extractor therefore gives the same
outputs as passing its name and settings, and either call can resume the other. In the calling process, the new
extractor reuses the models that are already in memory. Worker processes load their own copies.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ..errors import SettingsError
from ..extraction import ExtractorCore
from ..messages import Hint, Message, Setting, either
from ..models.extractor import Extractor, LoadArguments, get_load_arguments, load_core
from ..outputs.comparison.differences import diff
from ..runtimes.devices import choose_device
from ..settings import FeatureSettings
from ..settings.parsing import coerce, get_model_name, get_setting_names
from ..settings.usual_names import PYTHON_ADVICE, unknown_setting_message
from ..settings.validation import get_type_hints
from ..storage.paths.locations import absolute_path


@dataclass(frozen=True)
class LoadedExtractor:
    """An extractor that was passed to `extract`, `plan` or `embed_text`, with the arguments of its `load` call."""

    extractor: ExtractorCore
    arguments: LoadArguments

    @property
    def settings(self) -> FeatureSettings:
        return self.extractor.requested_settings or self.extractor.settings

    def check_settings(
        self, name: str, values: Mapping[str, Any], *, run_names: Collection[str], unloaded: Sequence[str]
    ) -> None:
        """Raise SettingsError if a keyword in `values` is unknown or differs from the loaded extractor's setting.

        Args:
            run_names: The settings of a run, to suggest for a misspelled keyword.
            unloaded: The run's features that were given by name. The error suggests limiting the keyword to the first
                of these features.
        """
        cls: type = type(self.settings)
        known = get_setting_names(cls)
        for setting, value in values.items():
            if setting not in known:
                raise SettingsError(unknown_setting_message(name, setting, [*known, *run_names], PYTHON_ADVICE, see=""))
            # Even the same weights path is refused, because the file may have been replaced since `load`.
            if setting.partition(".")[0] == "weights":
                raise _conflict_error(name, Setting(setting))
            parsed = coerce(Setting(setting), value, get_type_hints(cls)[setting])
            if setting == "segments" and _is_same_file(parsed, getattr(self.settings, setting)):
                continue  # `load` has made the path absolute
            # Accept both the value that was passed to `load` and the value to which the extractor resolved it.
            if parsed not in (getattr(self.settings, setting), getattr(self.extractor.settings, setting)):
                hints = [Hint("give {}", Setting(f"{other}.{setting}", parsed)) for other in unloaded[:1]]
                raise _conflict_error(name, Setting(setting, parsed), *hints)

    def lend_models(self, built: ExtractorCore) -> None:
        """Share the loaded models with `built`, the extractor that the run has created from the same settings.

        Raises SettingsError if the two extractors would compute different features.
        """
        if diff(self.extractor.provenance(), built.provenance()):
            if built.segmenter is None:  # no shot detector or speech model can be the cause
                raise SettingsError(
                    f"the checkpoint or the segment table of {built.name} has changed since it was loaded",
                    hints=["load it again"],
                )
            raise SettingsError(
                f"{built.name} was loaded with another checkpoint, or with other settings of {built.segmenter.feature} "
                "than this run or its output folder has",
                hints=[
                    either("pass its name and settings in place of the extractor", Hint("use another {output_path}"))
                ],
            )
        built.borrow_models(self.extractor)


def name_extractors(models: Iterable[object]) -> tuple[list[object], dict[str, LoadedExtractor]]:
    """Replace each extractor in `models` with a name. Returns the new list, and a dict from name to extractor.

    Several extractors of the same feature are named after their models, such as "ViT-B/32" and "RN50" for `clip`.
    """
    items = list(models)
    counts = Counter(item.name if isinstance(item, Extractor) else item for item in items if _has_name(item))
    named: list[object] = []
    loaded: dict[str, LoadedExtractor] = {}
    for item in items:
        if not isinstance(item, Extractor):
            named.append(item)
            continue
        arguments = get_load_arguments(item)
        name = item.name
        if counts[name] > 1:
            name = get_model_name(item.settings) or name
        if name in loaded or any(isinstance(other, str) and other == name for other in items):
            raise SettingsError(
                f"{name} is given twice",
                hints=[Hint("for other settings, extract it in another run with another {output_path}")],
            )
        loaded[name] = LoadedExtractor(load_core(item), arguments)
        named.append(name)
    return named, loaded


def _is_same_file(given: str | None, loaded: str | None) -> bool:
    return given is not None and str(absolute_path(Path(given).expanduser())) == loaded


def _has_name(model: object) -> bool:
    return isinstance(model, Extractor | str)


def add_run_settings(
    keywords: Mapping[str, Any], loaded: Mapping[str, LoadedExtractor], *, has_other_features: bool
) -> dict[str, Any]:
    """Return `keywords` plus the `device`, `show_pred`, `column_map` and `recipe` of the loaded extractors.

    A run has only one value for each of these settings.

    Raises:
        SettingsError: The keywords or the extractors disagree.
    """
    settings = dict(keywords)
    loaded_values: dict[str, dict[str, Any]] = {
        "show_pred": {name: entry.arguments.show_pred for name, entry in loaded.items()}
    }
    if settings.get("show_pred") is not None:
        settings["show_pred"] = coerce(Setting("show_pred"), settings["show_pred"], bool)
    # With `devices` or Ray, workers load their own models, so the devices of the loaded extractors do not matter.
    if settings.get("devices") is None and settings.get("engine") != "ray":
        loaded_values["device"] = {name: str(entry.extractor.device) for name, entry in loaded.items()}
        if settings.get("device") is not None:
            settings["device"] = str(choose_device(coerce(Setting("device"), settings["device"], str)))
    for setting, values in loaded_values.items():
        first_name, value = _get_common_value(setting, values)
        if settings.get(setting) not in (None, value):
            raise _conflict_error(first_name, Setting(setting, settings[setting]))
        settings[setting] = value
    column_maps = {name: entry.arguments.column_map for name, entry in loaded.items() if entry.arguments.column_map}
    if column_maps and settings.get("column_map") is None:
        _, settings["column_map"] = _get_common_value("column_map", column_maps)
    # The run inherits a recipe only if all of its features were loaded with that recipe.
    recipes = {entry.arguments.recipe for entry in loaded.values()}
    if len(recipes) == 1 and not has_other_features:
        settings.setdefault("recipe", recipes.pop())
    return settings


def _get_common_value(setting: str, values: Mapping[str, Any]) -> tuple[str, Any]:
    """Return the first extractor's name and value. Raises SettingsError if another extractor has a different value."""
    (first, value), *others = values.items()
    for other, other_value in others:
        if other_value != value:
            cause = Message(
                "{} was loaded with {}, and {} with {}, but a run has only one value",
                first,
                Setting(setting, value),
                other,
                Setting(setting, other_value),
            )
            raise SettingsError(cause, hints=["extract them in separate runs"])
    return first, value


def _conflict_error(name: str, setting: Setting, *alternatives: Hint) -> SettingsError:
    return SettingsError(
        Message("{} cannot be applied to {}, which is already loaded and keeps its settings", setting, name),
        hints=[either("give it to load", "remove it", *alternatives)],
    )
