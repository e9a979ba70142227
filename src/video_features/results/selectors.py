"""Selects features by any name that `extract` accepts for them.

hf_image                        the feature, with any model
facebook/dinov2-small           the model
hf_image facebook/dinov2-small  both
dinov2                          a well-known name: any model of its feature that has this word in its name
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from ..errors import escape_unprintable
from ..model_info.model_catalog import WELL_KNOWN, find_short_name

MULTI_ARCHITECTURE_FEATURES = {entry.feature for entry in WELL_KNOWN.values()}


def matches_selector(selector: str | None, feature: str, model: str) -> bool:
    """Return whether `selector` names this feature or model. None matches everything."""
    if selector in (None, feature, f"{feature} {model}"):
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


def suggest_selector(feature: str, model: str) -> str:
    """Return the name to suggest in a hint: the feature, or the model for generic features such as hf_image."""
    return model if model and feature in MULTI_ARCHITECTURE_FEATURES else feature


def name_model(label: str) -> str:
    """Return what users call the model with this label: `siglip` for `hf_image google/siglip-base-patch16-224`."""
    return name_models([label])[0]


def name_models(labels: Iterable[str]) -> list[str]:
    """Like `name_model` for each label, with names that select only their own model among these."""
    models = [label.partition(" ")[::2] for label in labels]
    names = []
    for feature, model in models:
        name = f"{feature} {model}".rstrip()
        if model and feature in MULTI_ARCHITECTURE_FEATURES:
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
