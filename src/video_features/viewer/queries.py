"""Turns what somebody looks for, a text, a picture or a span, into a vector of the same space as the rows."""

from __future__ import annotations

import io
import json
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from functools import lru_cache
from pathlib import Path
from typing import Any

import numpy as np

from ..api import load
from ..cache import NotRememberedError, only_remembered
from ..errors import SettingsError, VideoFeaturesError, in_one_line
from ..extraction import Extractor
from ..features.vectors import Vectors, unit, vectors_of
from ..registry import family
from ..runs.request import Request
from ..runs.texts import load_text_encoder
from ..settings.parse import names_of
from ..weights import Weights
from ..weights.obtain import verify
from .library import SavedFeatures

LARGEST_PICTURE = 50_000_000  # pixels


def settings_of(saved: SavedFeatures) -> dict[str, Any]:
    """Return the settings that the features were made with, and the user's own checkpoints.

    Raises SettingsError if no record tells them, or if a checkpoint of the user's own has changed, and WeightsError if
    that is gone.
    """
    if saved.record is None:
        raise SettingsError(f"{saved.title}: no record tells with which network the features were made")
    made_by = saved.record.provenance
    settings = {name: value for name, value in made_by.settings.items() if name != "configuration"}  # a digest
    own: dict[str, str] = {}
    for key, weights in made_by.weights.items():
        # The source is the path as it was given, perhaps a relative one, or else an address.
        if weights.source and weights.file.endswith(weights.source):
            path = Path(weights.file)
            if verify(path, Weights(path=path)) != weights.sha256:
                raise SettingsError(f"{path} has changed since the features of {saved.title} were made with it")
            if path.parent.resolve().name == made_by.model_name:  # the folder of a checkpoint
                settings["model_name"] = str(path.parent)
            else:
                own[key] = weights.file
    if own:
        settings["weights"] = own if len(made_by.weights) > 1 else next(iter(own.values()))
    return settings


@lru_cache(maxsize=256)
def knows_texts(saved: SavedFeatures) -> bool:
    """Return True if the network of these features is aligned with text. Loads no weights."""
    if saved.record is None:
        return False
    try:
        # To import PyTorch takes seconds and 600 MB: not for a family that has no setting of texts.
        with nullcontext() if "pred_texts" in names_of(family(saved.feature).Settings) else only_remembered():
            (extractor,) = Request.of(saved.feature, settings_of(saved)).extractors()
    except (VideoFeaturesError, ImportError, NotRememberedError):  # a plugin or an extra may not be here
        return False
    return extractor.streams[0].load_text_encoder is not None


def of_span(saved: SavedFeatures, start: float, end: float) -> Vectors:
    """Return what the rows in a span of time have in common. Raises SettingsError if there are none."""
    features = saved.features()
    inside = np.flatnonzero((features.start_seconds < end) & (features.end_seconds > start))
    rows = unit(vectors_of(features, next(iter(features.values)), inside))
    if not rows.any():
        raise SettingsError(f"there are no rows from {start:.2f} s to {end:.2f} s")
    return rows.mean(axis=0)


def of_text(saved: SavedFeatures, text: str) -> Vectors:
    """Return the embedding of a text. Raises SettingsError if the network knows no texts, or WeightsError."""
    return _text_encoder(saved.feature, json.dumps(settings_of(saved)))([text])[0]


@lru_cache(maxsize=1)
def _text_encoder(feature: str, settings: str) -> Callable[[Sequence[str]], Any]:
    return load_text_encoder(Request.of([feature], json.loads(settings)))


def of_picture(saved: SavedFeatures, content: bytes) -> Vectors:
    """Return the features of a picture. Raises SettingsError if it is none, or if the network needs a whole clip."""
    from PIL import Image, ImageOps, UnidentifiedImageError

    if not saved.sees_pictures:
        raise SettingsError(f"{saved.network} hears sound and sees no pictures: choose another feature to search in")
    try:
        with Image.open(io.BytesIO(content)) as image:
            if image.width * image.height > LARGEST_PICTURE:
                raise SettingsError("the picture is too large")
            picture = np.asarray(ImageOps.exif_transpose(image).convert("RGB"))  # upright, as people see it
    except UnidentifiedImageError as error:  # whose text names an object in memory
        raise SettingsError("not a picture that can be read: choose a JPEG, PNG or WebP file") from error
    except (OSError, ValueError) as error:
        raise SettingsError(f"the picture is damaged ({in_one_line(error)})") from error
    settings = {**settings_of(saved), "extraction_fps": None}
    features = _extractor(saved.feature, json.dumps(settings)).extract(picture[None], source_fps=1)
    return vectors_of(features, next(iter(features.values)))[0]


@lru_cache(maxsize=1)
def _extractor(feature: str, settings: str) -> Extractor:
    return load(feature, **json.loads(settings))
