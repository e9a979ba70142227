"""Finds, reads and describes recipes.

Built-in recipes are the YAML files in this folder. A plug-in adds one with an entry point NAME in the group
`video_features.recipes`, which refers to the file NAME.yaml in its package.
"""

import importlib.metadata
import importlib.util
import logging
import textwrap
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from os import PathLike, fspath
from pathlib import Path
from typing import Any

from ..._utils.plugins import warn_shadowed_builtin
from ...errors import SettingsError, one_line_message, short_repr
from ...messages import Hint, Message
from ...storage.paths.locations import absolute_path, glob_user_files
from ..config_files import (
    FEATURE_KEY,
    YAML_SUFFIXES,
    normalize_setting_name,
    read_config,
    resolve_run_aliases,
    split_setting_name,
)
from ..player_defaults import AUTO
from ..shared import is_shared
from ..validation import unknown_name_message
from .benchmark_spec import BenchmarkFile

log = logging.getLogger(__name__)

ENTRY_POINT_GROUP = "video_features.recipes"
BUILTIN_RECIPES_FOLDER = Path(__file__).parent
PROSE_KEYS = ("about", "source", "paper", "compared", "differs")
PRINTED_WIDTH = 80
# {setting: the value that replaces its default "auto" in a recipe's files}. With "auto", the stride would follow each
# video's frame rate, and a last clip would start off the grid.
FIXED_GRID = {"frame_step": None, "tail": "drop"}
OTHER_GRIDS = ("every", "steps", "window", "segments", "per")


@dataclass(frozen=True, kw_only=True)
class Recipe:
    """The extraction settings and file layout of a benchmark.

    Attributes:
        about: A one-line description.
        settings: Raw values, keyed by `name` or `feature.name`.
        files: The files that the benchmark's code loads.
        source: A permalink to the code that produced, or describes, the published features.
        paper: The URL of the paper.
        compared: How our features were validated, and to what tolerance.
        differs: Known differences from the published features.
    """

    name: str
    about: str
    features: tuple[str, ...]
    settings: dict[str, Any]
    files: tuple[BenchmarkFile, ...] = ()
    source: str = ""
    paper: str = ""
    compared: str = ""
    differs: str = ""

    def settings_for(self, features: Sequence[str]) -> dict[str, Any]:
        """Return the settings for a subset of the recipe's features. Raises SettingsError for any other feature."""
        for name in features:
            if name not in self.features:
                raise SettingsError(unknown_name_message(f"feature of the recipe {self.name}", name, self.features))
        others = set(self.features) - set(features)
        settings = {}
        for key, value in self.settings.items():
            feature, _ = split_setting_name(key, self.features)
            if feature not in others:
                settings[key] = value
        return settings

    def choose_fixed_grid(self, settings_classes: Mapping[str, type[Any]]) -> dict[str, Any]:
        """Return the settings that the recipe implies, by feature: its files have no times, so all need one grid."""
        implied = {}
        for feature in settings_classes.keys() & list_features_with_rows(self.files):
            cls = settings_classes[feature]
            chosen = {split_setting_name(key, self.features)[1] for key in self.settings_for([feature])}
            for name, value in FIXED_GRID.items():
                is_automatic = is_shared(cls, name) and getattr(cls, name) == AUTO
                if is_automatic and chosen.isdisjoint([name, *OTHER_GRIDS]):
                    implied[f"{feature}.{name}"] = value
        return implied

    def check(self, outputs: Mapping[str, Mapping[str, int]]) -> None:
        """Raise SettingsError if overrides such as `streams=rgb` remove an output that one of the files needs.

        `outputs` is {feature: {key: number of crops}}.
        """
        for file in self.files:
            missing = file.features - outputs.keys()
            if missing:
                # Stay silent if the run has none of the file's features.
                if missing != file.features:
                    needed = " and ".join(sorted(missing))
                    log.warning("%s/%s is not written: it needs %s, too", self.name, file.path, needed)
                continue
            try:
                file.check(outputs)
            except SettingsError as error:
                raise SettingsError(
                    Message("the file {} of the recipe {} {}", file.path, self.name, error),
                    hints=[
                        Hint("change the settings, or the files in a recipe of your own ({recipe})", recipe="FILE.yaml")
                    ],
                ) from None


def list_recipes() -> list[str]:
    """Return the names of all recipes, sorted."""
    return sorted(_recipe_paths())


def find_recipe(recipe: str | PathLike[str]) -> Recipe:
    """Load a recipe by name or from a YAML file, or raise SettingsError."""
    return _read_recipe(_find_recipe_file(recipe))


def _find_recipe_file(recipe: str | PathLike[str]) -> Path:
    if not isinstance(recipe, (str, PathLike)):
        raise SettingsError(Message("{recipe} must be a name, or the path of a YAML file, got {}", short_repr(recipe)))
    name = fspath(recipe)
    if name.lower().endswith(YAML_SUFFIXES):
        return Path(name).expanduser()
    path = _recipe_paths().get(name)
    if path is None:
        message = unknown_name_message("recipe", name, list_recipes())
        raise SettingsError(f"{message} (`video-features recipes` lists them)")
    builtin = BUILTIN_RECIPES_FOLDER / path.name
    if path != builtin and builtin.exists():
        warn_shadowed_builtin("recipe", name, str(path))
    return path


def to_absolute_recipe(recipe: str | PathLike[str]) -> str:
    """Return a recipe's name, or the path that finds its file from any working directory."""
    name = fspath(recipe)
    return str(absolute_path(Path(name).expanduser())) if name.lower().endswith(YAML_SUFFIXES) else name


@cache
def _recipe_paths() -> dict[str, Path]:
    """Return each recipe's YAML file by name. A plug-in's recipe lies next to the module of its entry point."""
    paths = {path.stem: path for path in glob_user_files(BUILTIN_RECIPES_FOLDER, "*.yaml")}
    for point in importlib.metadata.entry_points(group=ENTRY_POINT_GROUP):
        try:
            spec = importlib.util.find_spec(point.module)
        except ImportError as error:
            log.warning("the recipe %s is left out: %s", point.name, one_line_message(error))
            continue
        path = Path(spec.origin if spec and spec.origin else "").parent / f"{point.name}.yaml"
        if path.is_file():
            paths[point.name] = path
        else:
            log.warning("the recipe %s is left out: the package %s has no %s", point.name, point.module, path.name)
    return paths


def describe_recipe(recipe: str) -> str:
    """Return the YAML that `video-features recipes NAME` prints. Saved as a file, it is a recipe of one's own."""
    import yaml

    path = _find_recipe_file(recipe)
    name = _read_recipe(path).name  # raises if the file is invalid
    document = yaml.compose(path.read_bytes())
    assert document is not None
    lines = [f"# Files go to OUTPUT/{name}/.", "# To adapt it, save this as mine.yaml, and use `--recipe mine.yaml`."]
    for key, value in document.value:
        if key.value in PROSE_KEYS and value.value and isinstance(value, yaml.ScalarNode):
            # PyYAML would break a line only after the word that exceeds the width.
            prose = textwrap.wrap(value.value, PRINTED_WIDTH - 2, break_long_words=False, break_on_hyphens=False)
            lines += [f"{key.value}: >-", *(f"  {line}" for line in prose)]
        else:
            entry = yaml.MappingNode(document.tag, [(key, value)], flow_style=False)
            lines.append(yaml.serialize(entry, allow_unicode=True).rstrip())
    return "\n".join(lines)


def _read_recipe(path: Path) -> Recipe:
    """Parse a recipe's YAML file. All keys other than its features, descriptions and output files are settings."""
    where = f"recipe {path}"
    values = read_config(str(path), where)
    feature = values.pop(FEATURE_KEY, None)
    if not feature:
        raise SettingsError(f"{where}: names no feature; write feature: NAME")
    names = tuple(map(str, feature)) if isinstance(feature, list) else (str(feature),)
    if "recipe" in values:
        raise SettingsError(f"{where}: a recipe cannot name another recipe")
    texts = {name: " ".join(str(values.pop(name, None) or "").split()) for name in PROSE_KEYS}  # on one line each
    try:
        files = _pop_file_specs(values, names)
    except SettingsError as error:
        raise SettingsError(f"{where}: files: {error}") from None
    values = resolve_run_aliases(values, classes=())
    settings = {
        normalize_setting_name(name, names): value
        for name, value in values.items()
        if value is not None or name not in names  # skip a feature's section if all of it is commented out
    }
    return Recipe(name=path.stem, features=names, settings=settings, files=files, **texts)


def list_features_with_rows(files: Sequence[BenchmarkFile]) -> list[str]:
    """Return the features of which the files hold one row per time step."""
    arrays = (array for file in files for array in file.arrays.values() if array.time_axis)
    return sorted({feature for array in arrays for feature, _ in array.outputs})


def _pop_file_specs(values: dict[str, Any], features: Sequence[str]) -> tuple[BenchmarkFile, ...]:
    specs = values.pop("files", None) or []
    if not isinstance(specs, list) or any(name.startswith("files.") for name in values):
        raise SettingsError("expected a list; each file begins with a -")
    files = tuple(map(BenchmarkFile.from_yaml, specs))
    for file in files:
        for name in file.features - set(features):
            raise SettingsError(f"{file.path} needs {name}, and the recipe has only {', '.join(features)}")
        if [other.path for other in files].count(file.path) > 1:
            raise SettingsError(f"{file.path} is given more than once")
    return files
