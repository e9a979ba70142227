"""Embed a search query (a text, an image or a time range) in the space of the saved features."""

from __future__ import annotations

import json
import logging
import math
from collections.abc import Callable, Iterable, Sequence
from contextlib import nullcontext
from dataclasses import replace
from functools import lru_cache
from pathlib import PurePath
from typing import TYPE_CHECKING, Any

import numpy as np
from PIL import Image

from ...errors import MediaError, SettingsError, VideoFeaturesError, escape_unprintable
from ...media.source import ReadOptions
from ...media.video_spec import Video
from ...models.registry import family
from ...outputs.readers.index import OutputIndex, prefer_entire_videos
from ...results import Features
from ...results.time_ranges import TimeRanges, find_steps
from ...results.vectors import Vectors, l2_normalize, to_vectors
from ...settings.parsing import drop_empty_values, get_setting_names, parse_settings
from ...settings.visual_settings import FRAME_SKIPPING_SETTINGS
from ...storage.disk_cache import CacheMissError, cached_only
from ...storage.locations import is_remote, to_local_path
from ..saved_model import restore_model_settings
from .catalog_items import CatalogFeatures
from .indexed_output import CHUNK_ROWS, get_step_times
from .query_images import read_query_image
from .query_parsing import ImageQuery, MomentQuery, Query, TextQuery

if TYPE_CHECKING:  # imported on first use: a search by a saved moment needs no model
    from ...extraction import Extractor
    from .text_embeddings import TextEmbedder

log = logging.getLogger(__name__)

MATCH_PROBABILITY = 1e-3  # if even the best hit of a text is less probable, users are warned
# These do not apply to a query image.
VIDEO_SETTINGS = ("extraction_fps", "extraction_total", "video_stream", "deinterlace", *FRAME_SKIPPING_SETTINGS)


@lru_cache(maxsize=256)
def supports_text_search(saved: CatalogFeatures) -> bool:
    """Return whether the model has a text encoder. No weights are loaded."""
    feature = saved.output.feature
    try:
        settings = _model_settings(saved)
        # Importing PyTorch takes seconds and 600 MB: avoid it for families without a text setting.
        with nullcontext() if "pred_texts" in get_setting_names(family(feature).Settings) else cached_only():
            extractor = _build_extractor(feature, settings)
    except (VideoFeaturesError, ImportError, CacheMissError):  # a plug-in or an extra may not be installed
        return False
    return extractor.streams[0].load_text_encoder is not None


def compute_query_vectors(index: OutputIndex, outputs: Sequence[CatalogFeatures], wanted: Sequence[Query]) -> Vectors:
    """Return one vector per query, (Q, D), in the embedding space that `outputs` share."""
    saved, vectors = outputs[0], dict[Query, Vectors]()
    texts = [query for query in wanted if isinstance(query, TextQuery)]
    if texts:
        vectors.update(zip(texts, embed_text_queries(saved, [query.label for query in texts]), strict=True))
    for query in wanted:
        try:
            if isinstance(query, ImageQuery):
                vectors[query], warnings = embed_image_query(saved, query.image)
                for warning in warnings:
                    log.warning("%s: %s", escape_unprintable(query.label), warning)
            elif isinstance(query, MomentQuery):
                vectors[query] = _embed_moment(index, outputs, query.video)
            check_query_vector(saved, vectors[query])
        except SettingsError as error:
            raise SettingsError(f"{escape_unprintable(query.label)}: {error}") from error
    return np.stack([vectors[query] for query in wanted])


def check_query_vector(saved: CatalogFeatures, vector: Vectors) -> None:
    if len(vector) != saved.dim:
        raise SettingsError(f"the embeddings have {saved.dim} dimensions, but the query has {len(vector)}")


def load_probability_function(saved: CatalogFeatures) -> Callable[[float], float] | None:
    """Return the function from a text's cosine similarity to its probability of matching, if the model has one."""
    calibration = _text_encoder(saved.output.feature, json.dumps(_model_settings(saved))).calibration
    if calibration is None or calibration.bias is None or not calibration.is_cosine:
        return None
    scale, bias = calibration.scale, calibration.bias
    return lambda cosine: float(np.exp(-np.logaddexp(0, -(scale * cosine + bias))))  # a sigmoid that cannot overflow


def embed_text_queries(saved: CatalogFeatures, texts: Sequence[str]) -> Vectors:
    from .text_embeddings import TEXT_BATCH_SIZE

    encode = _text_encoder(saved.output.feature, json.dumps(_model_settings(saved)))
    _warn_if_weights_changed(saved)
    starts = range(0, len(texts), TEXT_BATCH_SIZE)
    return np.concatenate([encode(texts[start : start + TEXT_BATCH_SIZE]) for start in starts])


def describe_truncation(saved: CatalogFeatures, text: str) -> str | None:
    """Return the warning that `embed_text_queries` logs if a text is too long."""
    return _text_encoder(saved.output.feature, json.dumps(_model_settings(saved))).describe_truncation([text])


def embed_image_query(saved: CatalogFeatures, image: str | bytes | Image.Image) -> tuple[Vectors, list[str]]:
    """Return the embedding of an image, and the warnings about it. See `read_query_image`.

    This fails for models that need a clip of several frames.
    """
    if not saved.is_visual:
        raise SettingsError(f"{saved.model} is an audio model: choose a visual feature to search by image")
    settings = {name: value for name, value in _model_settings(saved).items() if name not in VIDEO_SETTINGS}
    feature = saved.output.feature
    parsed = parse_settings(family(feature).Settings, drop_empty_values(settings), owner=feature)
    frame, warnings = read_query_image(image, ReadOptions.of(parsed))  # a bad image fails before the model is loaded
    extractor = _extractor(feature, json.dumps(settings))
    _warn_if_weights_changed(saved)
    try:
        features = extractor.extract(frame[None], source_fps=1)
    except MediaError as error:
        if saved.is_frame_wise:
            raise
        raise SettingsError(f"{saved.model} embeds clips, not images: search with a moment of a video") from error
    return to_vectors(features, next(iter(features.values)))[0], warnings


def embed_span_query(parts: Iterable[Features], start: float, end: float) -> Vectors:
    """Return the mean of the normalized embeddings that a time range covers, weighted by their duration."""
    sums, time_range = [], TimeRanges(np.array([start], float), np.array([end], float))
    for features in parts:
        lookup = find_steps(replace(features, end_seconds=get_step_times(features)[1]), time_range)
        (covered,), key = lookup.slices(), next(iter(features.values))
        steps, weights = lookup.steps[covered], lookup.weights[covered].astype(np.float32)
        for first in range(0, len(steps), CHUNK_ROWS):
            chunk = slice(first, first + CHUNK_ROWS)
            sums.append(weights[chunk] @ l2_normalize(to_vectors(features, key, steps[chunk])))
    if not (total := np.sum(sums, axis=0)).any():
        where = f"at {start:.2f} s" if end - start < 0.01 else f"from {start:.2f} s to {end:.2f} s"
        raise SettingsError(f"there are no embeddings {where}")
    return l2_normalize(total)


def _embed_moment(index: OutputIndex, outputs: Sequence[CatalogFeatures], video: Video) -> Vectors:
    """Use the saved embeddings if the video is among `outputs`, and else run the model on it."""
    start, end = video.start_seconds or 0, math.inf if video.end_seconds is None else video.end_seconds
    is_array = isinstance(video.source, np.ndarray)
    matches = [] if is_array else index.match_paths([video.path])[video.path]
    label = outputs[0].model
    if found := prefer_entire_videos([match for match in matches if label in match.outputs]):
        return embed_span_query((match.outputs[label].load() for match in found), start, end)
    if matches and matches[0].sources and not is_remote(matches[0].path):  # it has only other features
        video = Video(matches[0].path, video.start_seconds, video.end_seconds)
    if not (is_array or is_remote(video.path) or to_local_path(video.path).exists()):
        example = escape_unprintable(PurePath(outputs[0].output.source).name)
        raise SettingsError(f"no such file, nor a video in the searched folder; give a path, or a name like {example}")
    extractor = _extractor(outputs[0].output.feature, json.dumps(_model_settings(outputs[0])))
    _warn_if_weights_changed(outputs[0])
    return embed_span_query([extractor.extract(video)], 0, math.inf)


def _model_settings(saved: CatalogFeatures) -> dict[str, Any]:
    if saved.metadata is None:
        raise SettingsError(f"{saved.title}: the features have no metadata that names their model")
    return restore_model_settings(saved.metadata.provenance)


@lru_cache(maxsize=16)  # warn once
def _warn_if_weights_changed(saved: CatalogFeatures) -> None:
    """A model's name may now refer to a newer checkpoint than the one that computed the features."""
    if not (recorded := saved.metadata.provenance.weights if saved.metadata else {}):
        return
    extractor = _build(saved.output.feature, json.dumps(_model_settings(saved)))
    stream = extractor.streams[0]
    if stream.key in recorded and recorded[stream.key].sha256 != extractor.get_runner(stream).local_weights.sha256:
        message = "%s now has other weights than during extraction, so scores may be wrong; extract into a new folder"
        log.warning(message, saved.model)


def _build_extractor(feature: str, settings: dict[str, Any]) -> Extractor:
    from ...models.loading import build_extractor

    return build_extractor(feature, settings)


# The last model of each kind stays loaded. The settings are passed as JSON to be hashable.
@lru_cache(maxsize=1)
def _build(feature: str, settings: str) -> Extractor:
    return _build_extractor(feature, json.loads(settings))


@lru_cache(maxsize=1)
def _text_encoder(feature: str, settings: str) -> TextEmbedder:
    from .text_embeddings import TextEmbedder

    return TextEmbedder(_build(feature, settings))


@lru_cache(maxsize=1)
def _extractor(feature: str, settings: str) -> Extractor:
    from ...models.loading import load_extractor

    return load_extractor(_build_extractor(feature, json.loads(settings)))
