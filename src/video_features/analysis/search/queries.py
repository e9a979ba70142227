"""Choose the saved features that a query can be compared with, and embed the query in their space.

A query image is read as extraction would read it, so that the same pixels give the same embedding.

The argument `model` is the model that the user has passed. Without it, only an installed model can embed a query.
"""

import io
import json
import logging
import math
import tempfile
from collections.abc import Callable, Iterable, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, replace
from functools import lru_cache
from pathlib import Path, PurePath
from typing import IO, TYPE_CHECKING, Any

import numpy as np
from PIL import Image, UnidentifiedImageError

from ..._utils.logs import log_and_ignore
from ...errors import (
    MediaError,
    MissingInputError,
    OutputError,
    SettingsError,
    VideoFeaturesError,
    escape_unprintable,
    one_line_message,
    pluralize,
    strip_location,
)
from ...media import RGB, iter_samples, open_source
from ...media.checks.image_header import ImageTooLargeError, open_image_header
from ...media.checks.low_bit_depth import check_levels
from ...media.formats.stills import render_image
from ...media.rendering.color_tags import ColorTags
from ...media.rendering.renderer import Renderer
from ...media.source import ReadOptions, SourceWarnings
from ...media.sources.source_paths import source_exists
from ...media.video_spec import Video
from ...messages import Hint, Message, either, name_choices, shell_quote, to_message
from ...model_info.feature_traits import get_traits
from ...models.custom.base import FeatureRef
from ...models.registry import family, is_restorable
from ...outputs.comparison.differences import diff, diff_loaded_tensors, diff_weights
from ...outputs.comparison.explain import format_values
from ...outputs.comparison.one_kind import check_one_kind
from ...outputs.readers.feature_set import (
    VARYING_SHAPES_HINT,
    describe_default_key,
    report_averaged_layers,
    report_other_texts,
)
from ...outputs.readers.index import OutputIndex, prefer_entire_videos
from ...results import Features
from ...results.selectors import name_models
from ...results.time_ranges import TimeRanges, find_steps
from ...results.vectors import SPEECH, Vectors, l2_normalize, to_vectors
from ...results.video_means import average_video
from ...settings import RunSettings, unknown_name_message
from ...settings.parsing import drop_empty_values, get_setting_names, parse_settings
from ...settings.shared import Group, list_settings
from ...storage.caches.disk_cache import CacheMissError, cached_only
from ...storage.paths.locations import (
    Location,
    display_location,
    is_remote,
    split_location,
    to_local_path,
    why_not_a_file,
)
from ..classification.layer_keys import get_array_key, select_array
from ..saved_model import drop_timing_settings, restore_model_settings
from .folder_items import FeatureItem, FolderItems, SpaceItems, list_keys
from .indexed_output import CHUNK_ROWS, get_step_times
from .query_model import OTHER_WEIGHTS_HINT, QueryModel
from .query_parsing import ImageQuery, MomentQuery, Query, TextQuery
from .spoken_words import list_searched_texts

if TYPE_CHECKING:
    from ...extraction import ExtractorCore
    from .text_embeddings import TextEmbedder

log = logging.getLogger(__name__)

MATCH_PROBABILITY = 1e-3  # below this, `search` warns about a text's best hit, and the viewer sets a hit apart
# Settings that do not apply to a query image.
VIDEO_SETTINGS = ("extraction_fps", "extraction_total", "video_stream", "deinterlace", *list_settings(Group.SKIPPING))

UNSUPPORTED_IMAGE_MESSAGE = "unsupported image format: choose a JPEG, PNG or WebP file"
# The hint for an unusual query image. The decoder's own hints name options that only `extract` has.
IMAGE_ADVICE = "convert the image to 8-bit RGB first"
SAID_HINT = Hint("use {said} to find words in the saved texts", said="WORDS")


@dataclass(frozen=True)
class _ModelKey:
    """Identifies the model of an output in the caches of loaded models.

    Attributes:
        settings: As JSON, to be hashable.
        fingerprint: A hash that includes the weights. `settings` is not enough, because the same path or model name may
            later refer to another checkpoint.
    """

    feature: FeatureRef
    settings: str
    fingerprint: str
    query_model: QueryModel | None

    @classmethod
    def from_output(
        cls, saved: FeatureItem, model: QueryModel | None, settings: dict[str, Any] | None = None
    ) -> _ModelKey:
        """Return the key of the model that computed an output. `settings` replaces the recorded settings."""
        if settings is None:
            settings = _model_settings(saved, model)
        fingerprint = ""
        if saved.metadata:
            provenance = saved.metadata.provenance
            fingerprint = provenance.get_fingerprint() + "".join(provenance.loaded_tensors.values())
        return cls(_get_feature(saved, model), json.dumps(settings, default=str), fingerprint, model)

    @property
    def loaded(self) -> ExtractorCore | None:
        """The extractor that the user has passed, if any."""
        return None if self.query_model is None else self.query_model.loaded


def check_outputs(items: FolderItems) -> None:
    """Warn about the outputs without metadata. Raises OutputError if no output has metadata."""
    outputs = items.index.listing.outputs
    without_metadata = sum(not output.entry.kind_text for output in outputs)
    if without_metadata:
        message = "%s: %s not searched, as no metadata names the model or the video"
        log.warning(message, items.index.name, pluralize(without_metadata, "output"))
    if without_metadata == len(outputs):
        raise OutputError(
            f"{items.index.name}: no saved features; if these are videos, first run `video-features extract "
            "siglip VIDEOS --fps 1 -o index`, and search index"
        )


def select_transcripts(items: FolderItems, feature: str | None) -> list[FeatureItem]:
    transcripts = list_searched_texts(items, feature)
    if transcripts:
        for label in dict.fromkeys(saved.model for saved in transcripts):
            items.index.check_no_choice(label)
        if feature is None and items.transcripts:
            report_other_texts(items.index.listing.outputs, "searching")
        return transcripts
    root = items.index.root
    advice = _suggest_extraction(root, f"video-features extract {SPEECH}")
    raise SettingsError(f"{display_location(root)} has no transcripts; {advice}")


def select_embeddings(
    items: FolderItems, queries: Sequence[Query], feature: str | None, model: QueryModel | None = None
) -> SpaceItems:
    """Return the outputs of the model to search.

    The model must match `feature`, and be able to embed all queries. Raises SettingsError unless exactly one does.
    """
    # Each embedding space is a group of outputs with comparable embeddings. `group.first` represents its group.
    spaces = items.list_spaces()
    groups = [group for group in spaces if group.first.output.matches(feature)]
    if not groups:
        raise SettingsError(_explain_missing_embeddings(items.index, spaces, feature))
    if items.key is not None:  # the user has chosen an array, such as a layer
        groups = _keep_with_key(groups, items.key)
    usable_groups = groups
    if len(groups) > 1 and model is None:  # with a single model, embedding the query gives a more specific error
        usable_groups = [group for group in groups if _can_embed(group.first, queries)]
    if len(usable_groups) > 1 and model is None and TextQuery in map(type, queries):
        # An installed plug-in may have `embed_texts` for its own use, which must not make a search ambiguous.
        usable_groups = [group for group in usable_groups if not _uses_embed_texts(group.first)] or usable_groups
    if TextQuery in map(type, queries):
        usable_groups = [group for group in usable_groups if not _is_found_only_by_words(group.first, model)]
    else:  # a model that saves only scores or boxes is searched only if it is chosen, or if there is no other
        with_embeddings = {group.first.model for group in usable_groups if group.first.has_embeddings}
        usable_groups = [group for group in usable_groups if group.first.model in with_embeddings] or usable_groups
    if len(usable_groups) == 1:
        items.index.check_no_choice(usable_groups[0].first.model)
        space = usable_groups[0].with_example(check_one_kind(usable_groups[0].outputs, items.index.name))
        _report_searched_array(space.first, is_default=items.key is None)
        return space
    if not usable_groups:
        raise SettingsError(_explain_unsupported_queries(items.index.root, groups, queries))
    raise _build_ambiguity_error(items.index.root, usable_groups, model)


def _is_found_only_by_words(saved: FeatureItem, model: QueryModel | None) -> bool:
    """Return whether an output has texts, but only single numbers in place of embeddings."""
    return saved.output.has_texts and saved.dim == 1 and not supports_text_search(saved, model)


def _keep_with_key(spaces: Sequence[SpaceItems], key: str) -> list[SpaceItems]:
    """Return the spaces that have this array or layer. Raises SettingsError if there are none."""
    kept = [space for space in spaces if space.first.searched_key == key]
    if not kept:
        keys = dict.fromkeys(name for space in spaces for name in list_keys(space.first.output))
        raise SettingsError(unknown_name_message("key", key, list(keys)))
    return kept


def _report_searched_array(saved: FeatureItem, *, is_default: bool) -> None:
    """Log which array is searched, and how it is reduced to one vector per time step."""
    metadata, key = saved.output.metadata, saved.searched_key
    if key not in metadata.shapes:  # the user has chosen a layer
        return
    report_averaged_layers(saved.output)
    if is_default:
        for message in describe_default_key(saved.output.metadata.shapes, key):
            log.warning(Message("{}: {}", saved.model_in_messages, message))
    if saved.dim == 1:
        log.warning(
            "%s: %s has one number per time step, so scores compare only its sign", saved.model_in_messages, key
        )
    if metadata.is_from_video_model and len(metadata.shapes[key]) > 2:
        log.info("%s: %s is averaged over all axes but the last", saved.model_in_messages, key)


def _list_models(spaces: Sequence[SpaceItems]) -> list[str]:
    return name_models(dict.fromkeys(space.first.model for space in spaces))


def _explain_unsupported_queries(root: Location, spaces: Sequence[SpaceItems], queries: Sequence[Query]) -> str:
    kinds = {TextQuery: "a text", ImageQuery: "an image"}
    needs = " and ".join(name for kind, name in kinds.items() if kind in map(type, queries))
    models = ", ".join(_list_models(spaces))
    advice = _suggest_extraction(root, "video-features extract siglip --fps 1")
    with_vectors = [space.first for space in spaces if not _is_found_only_by_words(space.first, None)]
    hints = [_suggest_model_file(saved) for saved in with_vectors if not is_restorable(saved.output.feature)]
    if TextQuery in map(type, queries) and any(space.first.output.has_texts for space in spaces):
        hints.append(SAID_HINT)
    cause = f"{display_location(root)}: none of its models ({models}) can embed {needs}"
    return to_message(cause, hints=[either(*hints, advice)])


def _build_ambiguity_error(root: Location, spaces: Sequence[SpaceItems], model: QueryModel | None) -> SettingsError:
    """Return the error for a folder in which several embedding spaces fit the queries."""
    folder = display_location(root)
    models = _list_models(spaces)
    if len(models) > 1 and model is None:
        hint = Hint("choose one with {}", name_choices("feature", models))
        return SettingsError(f"{folder} has several features that fit the query", hints=[hint])
    # One model has several spaces. If their weights and settings agree, their shapes must differ.
    first, second, *_ = (space.first for space in spaces)
    differences = diff(first.output.metadata.provenance, second.output.metadata.provenance)
    if not differences:
        shapes = " and ".join(f"{item.output.metadata.shapes} for {item.output.name}" for item in (first, second))
        return SettingsError(f"{folder}: the shapes of {models[0]} differ, {shapes}", hints=[VARYING_SHAPES_HINT])
    folders = [display_location(split_location(space.first.output.files[0])[0]) for space in spaces]
    advice = f"search one of {' or '.join(folders)}"
    if len(set(folders)) < len(folders):
        advice = "extract all videos with the same settings"
    details = ", ".join(f"{one.name}: {' and '.join(format_values(one))}" for one in differences)
    cause = f"{folder} has {models[0]} with different weights or settings ({details})"
    return SettingsError(cause, hints=[advice])


@lru_cache(maxsize=256)
def supports_text_search(saved: FeatureItem, model: QueryModel | None = None) -> bool:
    """Return whether the model has a text encoder. No weights are loaded."""
    from ...extraction.own_text_encoder import uses_embed_texts

    feature = _get_feature(saved, model)
    try:
        settings = _model_settings(saved, model)
        # Importing PyTorch takes seconds and 600 MB: avoid it for families without a text setting.
        has_text_setting = "pred_texts" in get_setting_names(family(feature).Settings)
        with nullcontext() if has_text_setting or model else cached_only():
            extractor = _build_extractor(feature, settings)
    except VideoFeaturesError, ImportError, CacheMissError:  # a plug-in or an extra may not be installed
        return model is not None  # the search then reports why the user's model fails
    return extractor.output_spec.has_text_encoder or uses_embed_texts(extractor)


def _uses_embed_texts(saved: FeatureItem) -> bool:
    from ...extraction.own_text_encoder import uses_embed_texts

    return uses_embed_texts(_get_unloaded_extractor(_ModelKey.from_output(saved, None)))


def explain_missing_model(saved: FeatureItem) -> Message | None:
    """Return what to pass, if an output's model is not installed."""
    if is_restorable(saved.output.feature):
        return None
    cause = f"the model {saved.output.feature} is not installed, and reading an output folder never runs a model file"
    return to_message(cause, hints=[either(_suggest_model_file(saved), "install it as a plug-in")])


def _suggest_model_file(saved: FeatureItem) -> Hint:
    return Hint("pass the file that defines {} as {feature}", saved.output.feature, feature="FILE.py")


@lru_cache(maxsize=256)
def has_classifier(saved: FeatureItem) -> bool:
    """Return whether `show_pred` would add predictions. No weights are loaded, but PyTorch may be imported."""
    from ...models.loading import build_extractor

    with log_and_ignore((VideoFeaturesError, ImportError), log, "Assuming that %s has no classifier", saved.model):
        return build_extractor(saved.output.feature, _model_settings(saved), predict=True).predicts
    return False


def compute_query_vectors(
    index: OutputIndex,
    saved: FeatureItem,
    queries: Sequence[Query],
    model: QueryModel | None = None,
    *,
    per_video: bool = False,
) -> Vectors:
    """Return one vector per query, (Q, D), in the embedding space of an output.

    With `per_video`, an example video is averaged in the same way as the videos that are ranked.
    """
    vectors: dict[Query, Vectors] = {}
    texts = [query for query in queries if isinstance(query, TextQuery)]
    if texts:
        try:
            vectors.update(zip(texts, embed_text_queries(saved, [query.label for query in texts], model), strict=True))
        except SettingsError as error:
            if not saved.output.has_texts:
                raise
            raise SettingsError(Message("{}", error, hints=[SAID_HINT])) from error
    for query in queries:
        try:
            if isinstance(query, ImageQuery):
                vectors[query], warnings = embed_image_query(saved, query.image, model)
                for warning in warnings:
                    log.warning("%s: %s", escape_unprintable(query.label), warning)
            elif isinstance(query, MomentQuery):
                vectors[query] = _embed_moment(index, saved, query.video, model, per_video=per_video)
            check_query_vector(saved, vectors[query])
        except SettingsError as error:
            raise SettingsError(Message("{}: {}", escape_unprintable(query.label), error)) from error
    return np.stack([vectors[query] for query in queries])


def check_query_vector(saved: FeatureItem, vector: Vectors) -> None:
    if len(vector) != saved.dim:
        shapes = saved.output.metadata.shapes
        hints = [Hint("use {key}", key=key) for key in shapes if shapes[key][1:] == [len(vector)]]
        cause = f"the embeddings have {saved.dim} dimensions, but the query has {len(vector)}"
        raise SettingsError(cause, hints=hints[:1])


def load_probability_function(saved: FeatureItem, model: QueryModel | None = None) -> Callable[[float], float] | None:
    """Return a function from a text's cosine similarity to a match probability, or None for an uncalibrated model."""
    calibration = _text_encoder(_ModelKey.from_output(saved, model)).calibration
    if calibration is None or calibration.bias is None or not calibration.is_cosine:
        return None
    scale, bias = calibration.scale, calibration.bias
    return lambda cosine: float(np.exp(-np.logaddexp(0, -(scale * cosine + bias))))  # a sigmoid that cannot overflow


def embed_text_queries(saved: FeatureItem, texts: Sequence[str], model: QueryModel | None = None) -> Vectors:
    """Embed texts with the text encoder of the model that computed `saved`. Returns (texts, D)."""
    from .text_embeddings import TEXT_BATCH_SIZE

    encode = load_text_embedder(saved, model)
    starts = range(0, len(texts), TEXT_BATCH_SIZE)
    return np.concatenate([encode(texts[start : start + TEXT_BATCH_SIZE]) for start in starts])


def load_text_embedder(saved: FeatureItem, model: QueryModel | None = None) -> TextEmbedder:
    """Return the text encoder of the model that computed `saved`. The most recent one stays in memory."""
    key = _ModelKey.from_output(saved, model)
    encode = _text_encoder(key)
    # A built-in text encoder matches only the model's first array. `array_key` is set if another array was chosen.
    if saved.array_key and not encode.is_own:
        first_key = next(iter(saved.output.metadata.shapes))
        raise SettingsError(
            f"{saved.model_in_messages} embeds texts only for {first_key}", hints=[Hint("use {key}", key=first_key)]
        )
    _check_model(saved, key)
    return encode


def describe_truncation(saved: FeatureItem, text: str, model: QueryModel | None = None) -> str | None:
    """Return the warning that `embed_text_queries` logs if a text is too long."""
    return _text_encoder(_ModelKey.from_output(saved, model)).describe_truncation([text])


def embed_image_query(
    saved: FeatureItem, image: str | bytes | Image.Image, model: QueryModel | None = None
) -> tuple[Vectors, list[str]]:
    """Return the embedding of an image, and the warnings about it. See `_read_query_image`.

    This fails for models that need a clip of several frames.
    """
    if not saved.is_visual:
        raise SettingsError(f"{saved.model_in_messages} is an audio model: choose a visual feature to search by image")
    # Embed the image as a one-frame video, with the settings of `saved` except for those that need a real video.
    settings = {name: value for name, value in _model_settings(saved, model).items() if name not in VIDEO_SETTINGS}
    feature = _get_feature(saved, model)
    settings = drop_timing_settings(feature, settings)
    parsed = parse_settings(family(feature).Settings, drop_empty_values(settings), owner=str(feature))
    facts = family(feature).get_model_facts(parsed)
    # A bad image fails before the model is loaded.
    frame, warnings = _read_query_image(image, ReadOptions.from_settings(parsed, facts))
    key = _ModelKey.from_output(saved, model, settings)
    extractor = _get_loaded_extractor(key)
    _check_model(saved, key)
    try:
        features = extractor.extract(frame[None], source_fps=1)
    except MediaError as error:
        if saved.is_frame_wise:
            raise
        raise SettingsError(
            f"{saved.model_in_messages} embeds clips, not images: search with a moment of a video"
        ) from error
    features = _select_query_array(saved, features)
    if not saved.output.metadata.is_from_video_model:
        return to_vectors(features, next(iter(features.values)))[0], warnings
    if len(features) > 1:
        warnings.append(
            f"{saved.model_in_messages} returns {len(features)} embeddings for the image, so their mean is searched"
        )
    return embed_span_query([features], 0, math.inf), warnings


def _select_query_array(saved: FeatureItem, features: Features) -> Features:
    """Return the searched array of the features that a model has just computed for a query."""
    if not len(features):
        raise SettingsError(f"{saved.model_in_messages} finds nothing to embed in it", hints=["choose another example"])
    key = get_array_key(saved.output, saved.searched_key)
    if key not in features.values:
        raise SettingsError(
            f"{saved.model_in_messages} no longer returns {key}", hints=["pass the model that saved the features"]
        )
    return select_array(saved.output, features, saved.searched_key)


def embed_span_query(parts: Iterable[Features], start: float, end: float) -> Vectors:
    """Return the mean of the normalized embeddings that a time range covers, weighted by their duration.

    `parts` are the outputs of one video, each reduced to the searched array. `start` and `end` are in seconds.
    """
    time_range = TimeRanges(np.array([start], float), np.array([end], float), takes_nearest=True)
    weighted_sums = []
    for features in parts:
        step_ends = get_step_times(features)[1]
        lookup = find_steps(replace(features, end_seconds=step_ends), time_range)
        (covered,) = lookup.slices()  # one slice per time range
        key = next(iter(features.values))
        steps, weights = lookup.steps[covered], lookup.weights[covered].astype(np.float32)
        for first in range(0, len(steps), CHUNK_ROWS):
            chunk = slice(first, first + CHUNK_ROWS)
            weighted_sums.append(weights[chunk] @ l2_normalize(to_vectors(features, key, steps[chunk])))
    total = np.sum(weighted_sums, axis=0)
    if not total.any():
        if start == 0 and end == math.inf:
            raise SettingsError("there are no embeddings, or all of them are zero or NaN")
        where = f"at {start:.2f} s" if end - start < 0.01 else f"from {start:.2f} s to {end:.2f} s"
        raise SettingsError(f"there are no embeddings {where}")
    return l2_normalize(total)


def _embed_moment(
    index: OutputIndex, saved: FeatureItem, video: Video, model: QueryModel | None, *, per_video: bool
) -> Vectors:
    """Embed a time range of a video with the model of `saved`. The video's saved embeddings are used if it has any."""
    start = video.start_seconds or 0
    end = math.inf if video.end_seconds is None else video.end_seconds
    is_array = video.is_in_memory
    matches = [] if is_array else index.match_paths([video.path])[video.path]
    model_label = saved.model
    extracted_matches = prefer_entire_videos([match for match in matches if model_label in match.outputs])
    if extracted_matches:
        outputs = [match.outputs[model_label] for match in extracted_matches]
        key = saved.searched_key
        saved_features = (select_array(output, output.load(), key) for output in outputs if key in list_keys(output))
        if per_video and (start, end) == (0, math.inf):
            return _embed_video_mean(saved_features)
        return embed_span_query(saved_features, start, end)
    # If the video has only features of other models, the folder still provides its full path.
    if matches and matches[0].sources and not is_remote(matches[0].path):
        video = Video(matches[0].path, video.start_seconds, video.end_seconds)
    if not (is_array or is_remote(video.path) or source_exists(to_local_path(video.path))):
        example = escape_unprintable(PurePath(saved.output.source).name)
        raise MissingInputError(
            f"no such file, nor a video in the searched folder; give a path, or a name like {example}"
        )
    # The video has no saved embeddings, so run the model on the time range, and average all resulting embeddings.
    model_key = _ModelKey.from_output(saved, model)
    extractor = _get_loaded_extractor(model_key)
    _check_model(saved, model_key)
    features = _select_query_array(saved, extractor.extract(video))
    return _embed_video_mean([features]) if per_video else embed_span_query([features], 0, math.inf)


def _embed_video_mean(parts: Iterable[Features]) -> Vectors:
    means = [average_video(features, next(iter(features.values))) for features in parts if len(features)]
    return embed_span_query(means, 0, math.inf)


def _get_feature(saved: FeatureItem, model: QueryModel | None) -> FeatureRef:
    return saved.output.feature if model is None else model.feature


def _model_settings(saved: FeatureItem, model: QueryModel | None = None) -> dict[str, Any]:
    if saved.metadata is None:
        raise SettingsError(f"{saved.title}: the features have no metadata that names their model")
    if model is not None:
        return model.choose_settings(saved.output)
    problem = explain_missing_model(saved)
    if problem is not None:
        raise SettingsError(problem)
    return restore_model_settings(saved.metadata.provenance, saved.output)


def _check_model(saved: FeatureItem, key: _ModelKey) -> None:
    """Raise SettingsError if the model under `key` is not the model that computed `saved`."""
    try:
        _check_unloaded_model(saved, key.query_model)
        tensors = saved.output.metadata.provenance.loaded_tensors
        if tensors and diff_loaded_tensors(tensors, _get_loaded_extractor(key).provenance().loaded_tensors):
            raise _explain_other_weights(saved)
    except SettingsError:  # the next search must see it if the user restores the weights
        for get_model in (_get_unloaded_extractor, _text_encoder, _get_loaded_extractor):
            get_model.cache_clear()
        raise


@lru_cache(maxsize=16)  # warn once
def _check_unloaded_model(saved: FeatureItem, model: QueryModel | None) -> None:
    """Refuse another model that the user has passed, or a model name that now refers to a different checkpoint."""
    if model is not None:
        extractor = _get_unloaded_extractor(_ModelKey.from_output(saved, model))
        model.check_same_model(saved.output.metadata.provenance, extractor)
        return
    recorded = saved.metadata.provenance.weights if saved.metadata else {}
    if not recorded:
        return
    extractor = _get_unloaded_extractor(_ModelKey.from_output(saved, model))
    if diff_weights(recorded, extractor.describe_weights()):
        raise _explain_other_weights(saved)


def _explain_other_weights(saved: FeatureItem) -> SettingsError:
    cause = f"{saved.model_in_messages} now has other weights than during extraction"
    return SettingsError(cause, hints=[OTHER_WEIGHTS_HINT])


def _build_extractor(feature: FeatureRef, settings: dict[str, Any]) -> ExtractorCore:
    from ...models.loading import build_extractor

    return build_extractor(feature, settings)


# Each of the next three functions keeps its most recent model in memory.
@lru_cache(maxsize=1)
def _get_unloaded_extractor(key: _ModelKey) -> ExtractorCore:
    return key.loaded or _build_extractor(key.feature, json.loads(key.settings))


@lru_cache(maxsize=1)
def _text_encoder(key: _ModelKey) -> TextEmbedder:
    from ...extraction.own_text_encoder import uses_embed_texts
    from .text_embeddings import TextEmbedder

    extractor = _get_unloaded_extractor(key)
    if not extractor.streams and key.loaded is None and uses_embed_texts(extractor):
        extractor = _get_loaded_extractor(key)  # a `VideoModel` embeds texts and images with one copy of its model
    return TextEmbedder(extractor)


@lru_cache(maxsize=1)
def _get_loaded_extractor(key: _ModelKey) -> ExtractorCore:
    from ...models.loading import load_extractor

    extractor = _build_extractor(key.feature, json.loads(key.settings))
    if key.loaded is None:
        return load_extractor(extractor)
    extractor.borrow_models(key.loaded)
    return load_extractor(extractor, RunSettings(device=str(key.loaded.device)))


def _read_query_image(image: str | bytes | Image.Image, options: ReadOptions) -> tuple[RGB, list[str]]:
    """Return an image as uint8 (H, W, 3), and the reader's warnings about it.

    Args:
        image: A path, the content of a file, or a PIL image. For an animation, the first frame is used.
        options: The decoding options with which the searched features were extracted.

    Raises:
        SettingsError: The image cannot be read.
    """
    if isinstance(image, Image.Image):
        frame, warnings = _render_pil_image(image, options)
    elif isinstance(image, bytes):
        frame, warnings = _read_upload(image, options)
    else:
        frame, warnings = _read_file(_find_file(image), options)
    warnings.finish()
    return frame, [f"{to_message(text).cause}; {IMAGE_ADVICE}" for text in warnings.texts()]


def _find_file(location: str) -> Path:
    if is_remote(location):
        raise SettingsError("a query image must be a local file; download it first")
    path = to_local_path(location)
    if reason := why_not_a_file(path):
        raise SettingsError(reason) if path.exists() else MissingInputError(reason)
    return path


def _read_upload(content: bytes, options: ReadOptions) -> tuple[RGB, SourceWarnings]:
    image_format = _check_header(io.BytesIO(content))
    # Do not pass unknown uploads to FFmpeg. An upload could be a playlist, which would make FFmpeg open other files.
    if image_format is None:
        raise SettingsError(UNSUPPORTED_IMAGE_MESSAGE)
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, f"image.{image_format.lower()}")
        path.write_bytes(content)
        return _read_file(path, options)


def _read_file(path: Path, options: ReadOptions) -> tuple[RGB, SourceWarnings]:
    """Return the first frame of an image file, and the reader's warnings. Raises SettingsError for a video."""
    is_known_format = _check_header(path) is not None  # FFmpeg reads more formats, such as HEIC and EXR
    try:
        with open_source(path, fps=1) as source:
            source.warnings.is_quiet = True
            track = source.frame_track(options)
            if not (is_known_format or track.is_picture):
                raise SettingsError(
                    "this is a video, not an image", hints=[Hint("to search with it, pass it as {like}")]
                )
            return next(iter_samples(source, track)).rgb, source.warnings
    except MediaError as error:
        reason = strip_location(to_message(error), display_location(path))
        raise _explain_unreadable(reason) from error


def _explain_unreadable(reason: Message) -> SettingsError:
    """Replace the reader's hints, which name options that a search lacks."""
    hints = [IMAGE_ADVICE] if reason.hints else []
    return SettingsError(Message("the image cannot be read ({})", reason.cause), hints=hints)


def _check_header(file: Path | IO[bytes]) -> str | None:
    """Return Pillow's name for the format, or None if it is unknown. Raises SettingsError if the image is too large."""
    try:
        with open_image_header(file) as image:
            return image.format
    except UnidentifiedImageError:
        return None
    except ImageTooLargeError as error:
        raise SettingsError(str(error), hints=["downscale it"]) from error
    except (OSError, ValueError) as error:
        raise SettingsError(f"the image cannot be read ({one_line_message(error)})") from error


def _render_pil_image(image: Image.Image, options: ReadOptions) -> tuple[RGB, SourceWarnings]:
    warnings = SourceWarnings("the image")
    warnings.is_quiet = True
    renderer = Renderer(options, warnings)
    if not options.as_stored:
        renderer.check_levels = lambda: check_levels([renderer.band], "the image")
    try:
        image.load()  # Decode now. Otherwise, `render_image` might change the decoder settings of the caller's image.
        return render_image(image, image.copy, ColorTags(), renderer, "the image"), warnings
    except MediaError as error:
        raise _explain_unreadable(strip_location(to_message(error), "the image")) from error
    except OSError as error:
        raise SettingsError(one_line_message(error)) from error


def _can_embed(saved: FeatureItem, queries: Sequence[Query]) -> bool:
    kinds = set(map(type, queries))
    if ImageQuery in kinds and not saved.is_frame_wise:
        return False
    return TextQuery not in kinds or supports_text_search(saved)


def _explain_missing_embeddings(index: OutputIndex, spaces: Sequence[SpaceItems], feature: str | None) -> str:
    root, folder = index.root, index.name
    models = _list_models(spaces)
    if models:
        choices = name_choices("feature", models)
        return Message("{} has no embeddings of {!r}", folder, feature, hints=[Hint("use {}", choices)])
    features = sorted({output.feature for output in index.listing.outputs if output.entry.kind_text})
    has_words = any(get_traits(name).finds_words for name in features)
    spoken = [Hint("use {said} to find spoken words", said="WORDS")] if has_words else []
    if not spoken and any(output.has_texts for output in index.listing.outputs):
        spoken = [SAID_HINT]
    advice = _suggest_extraction(root, "video-features extract siglip --fps 1")
    return Message("{} has no embeddings, only {}", folder, " and ".join(features), hints=[either(*spoken, advice)])


def _suggest_extraction(root: Location, command: str) -> str:
    return f"first run `{command} VIDEOS -o {shell_quote(display_location(root))}`"
