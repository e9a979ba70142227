"""Selects features by any name that `extract` accepts for them.

hf_image                        the feature, with any model
facebook/dinov2-small           the model
hf_image facebook/dinov2-small  both
dinov2                          a well-known name: any model of its feature that has this word in its name
my_model.py                     the models that this file defines; it is parsed, and never run
"""

import ast
import logging
import re
from collections.abc import Iterable
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from .._utils.log_once import log_once
from .._utils.logs import log_and_ignore
from ..errors import escape_unprintable
from ..model_info.model_catalog import WELL_KNOWN, find_short_name, has_short_names

log = logging.getLogger(__name__)

FILE_ARGUMENT = re.compile(r"(?P<path>.+\.py)(:(?P<class_name>[\w-]+))?")


class ModelLabel(NamedTuple):
    """A feature and its model, if it has a choice of models. Run files and logs store its text: `clip ViT-B/32`."""

    feature: str
    model: str

    def __str__(self) -> str:
        return f"{self.feature} {self.model}".rstrip()

    @classmethod
    def parse(cls, label: str) -> ModelLabel:
        feature, _, model = label.partition(" ")
        return cls(feature, model)


def matches_selector(selector: str | None, feature: str, model: str) -> bool:
    """Return whether `selector` names this feature or model. None matches everything."""
    if selector in (None, feature, f"{feature} {model}"):
        return True
    if isinstance(selector, str) and feature in _list_features_in_file(selector):
        return True
    if not model or not isinstance(selector, str):
        return False
    # A well-known short name, such as "siglip", matches any model of its feature that has it as a word in its name.
    entry = WELL_KNOWN.get(selector.casefold())
    if entry and entry.feature == feature:
        return entry.name in re.split(r"[^a-z0-9]+", model.casefold())
    repository = model.removeprefix("hf-hub:")
    names = {model, repository, repository.partition("@")[0]}
    # Also try the selector as it would have been saved. Metadata keeps only the last part of `timm/resnet18`, and a
    # model name that comes from a folder name has `ViT-B_32` for `ViT-B/32`.
    return not names.isdisjoint({selector, selector.rstrip("/").rpartition("/")[2], selector.replace("/", "_")})


def _list_features_in_file(selector: str) -> list[str]:
    """Return the features that `model.py`, `model.py:Class` or `model.py:name` selects. Other selectors have none."""
    match = FILE_ARGUMENT.fullmatch(selector)
    if match is None:
        return []
    names: dict[str, str] = {}
    with log_and_ignore((OSError, RuntimeError, SyntaxError, ValueError), log, "Cannot parse %s", selector):
        names = _parse_model_names(Path(match["path"]).expanduser().read_bytes())
    if not any(names.values()):
        log_once(f"{selector}: no model's name can be read from this file without running it; pass the feature's name")
    return [name for class_name, name in names.items() if match["class_name"] in (None, class_name, name)]


@lru_cache(maxsize=8)
def _parse_model_names(source: bytes) -> dict[str, str]:
    """Return {class: its `name`} for Python source. The name is "" if only running the code would give it."""
    module = ast.parse(source)
    constants = _find_strings(module.body, {})
    names: dict[str, str] = {}
    for node in module.body:
        if isinstance(node, ast.ClassDef) and node.bases:
            inherited = names.get(ast.unparse(node.bases[0]), "")
            names[node.name] = _find_strings(node.body, constants).get("name", inherited)
    return names


def _find_strings(statements: Iterable[ast.stmt], constants: dict[str, str]) -> dict[str, str]:
    """Return {variable: value} for assignments. The value is "" unless it is a literal or one of the `constants`."""
    strings = {}
    for node in statements:
        if isinstance(node, ast.Assign | ast.AnnAssign) and node.value is not None:
            variable = ast.unparse(node.targets[0] if isinstance(node, ast.Assign) else node.target)
            if isinstance(node.value, ast.Constant):
                strings[variable] = str(node.value.value)
            else:
                strings[variable] = constants.get(ast.unparse(node.value), "")
    return strings


def suggest_selector(feature: str, model: str) -> str:
    """Return the name to suggest in a hint: the feature, or the model for generic features such as hf_image."""
    return model if model and has_short_names(feature) else feature


def name_model(label: str) -> str:
    """Return what users call the model with this label: `siglip` for `hf_image google/siglip-base-patch16-224`."""
    return name_models([label])[0]


def name_models(labels: Iterable[str]) -> list[str]:
    """Like `name_model` for each label, with names that select only their own model among these."""
    models = [ModelLabel.parse(label) for label in labels]
    names = []
    for feature, model in models:
        name = str(ModelLabel(feature, model))
        if model and has_short_names(feature):
            others = [other for other in models if other != (feature, model)]
            for candidate in (find_short_name(feature, model) or model, model):
                if not any(matches_selector(candidate, *other) for other in others):
                    name = candidate
                    break
        names.append(name)
    return names


def format_model_title(name: str, model: str) -> str:
    """Return an extractor's name and its model, without naming the model twice: `clip ViT-B/32`, `google/siglip-…`."""
    if name in WELL_KNOWN and name in model.casefold():
        return model
    return name if name.endswith(model) else f"{name} {model}"


def format_output_title(name: str, feature: str, key: str) -> str:
    """Return the extractor's name, plus the key if the feature has several outputs: `clip`, or `i3d rgb`."""
    return escape_unprintable(name if key == feature else f"{name} {key}")
