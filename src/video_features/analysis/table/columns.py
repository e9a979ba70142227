"""The columns of the table. Each class computes one group of them, for all rows of a video at once."""

import logging
import math
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache, partial
from typing import Any, NamedTuple, Protocol

import numpy as np
import numpy.typing as npt

from ...errors import SettingsError
from ...inputs.segment_tables import read_segment_table
from ...messages import Hint, Message, name_choices
from ...model_info.feature_traits import get_traits
from ...outputs.export.text_files import list_truncated
from ...outputs.readers.index import OutputIndex
from ...outputs.segments import SEGMENT_COLUMNS
from ...results import Features
from ...results.quality_measures import MEASURE_UNITS, QUALITY
from ...results.selectors import name_model
from ...results.time_ranges import ROUNDING_TOLERANCE_SECONDS, Indices, TimeRanges, Times, find_steps, find_words
from ...results.transcript import drop_unfinished_sentence, get_words, join_words
from ...results.vectors import l2_normalize
from ...storage import open_storage
from ...storage.paths.locations import Location, display_location, join_location, parse_location, split_location
from ..duplicates.duplicate_pairs import KEEP_FILE, REPORT_FORMATS
from ..duplicates.saved_pairs import read_valid_pairs
from ..search.query_model import QueryModel
from .row_store import MAX_EXACT_INTEGER
from .saved_videos import LoadedVideo, SavedRun

log = logging.getLogger(__name__)

Cells = dict[str, Sequence[Any]]  # one value per row; columns without values may be left out
DECIMALS = 4  # for measures, probabilities and similarities; further digits are only noise
TIME_DECIMALS = 6  # microseconds, as in segment tables
LOUDNESS_DECIMALS = 2
# Reserved names: these columns have a special meaning when the table is read as a list of videos.
LIST_COLUMNS = ("path", "id", "start", "end", "box")
PAIRWISE_MEASURES = ("camera_motion", "object_motion", "frozen")  # these compare a step with its neighbors


class ColumnGroup(Protocol):
    @property
    def types(self) -> Mapping[str, type]: ...
    def compute(self, video: LoadedVideo, ranges: TimeRanges) -> Cells: ...


class SourceColumns:
    """Columns with each row's duration, and with its video's displayed frame size, frame rate and duration."""

    @property
    def types(self) -> Mapping[str, type]:
        return {"seconds": float, "width": int, "height": int, "fps": float, "source_seconds": float}

    def compute(self, video: LoadedVideo, ranges: TimeRanges) -> Cells:
        source = video.source
        count = len(ranges.starts)
        # If only a time range was extracted, its last time step says nothing about the video's duration.
        duration = source.duration_seconds if video.saved_video.segment else video.end_seconds
        fps, duration = _to_cells(np.array([source.fps, duration], float), TIME_DECIMALS)
        width, height = (source.height, source.width) if source.transposed else (source.width, source.height)
        constants = {"width": width, "height": height, "fps": fps, "source_seconds": duration}
        seconds = _to_cells(ranges.ends - ranges.starts, TIME_DECIMALS)
        return {"seconds": seconds, **{name: [value] * count for name, value in constants.items()}}


class QualityColumns:
    """The mean of each measure of `quality`. Loudness is averaged as power, not in decibels."""

    @property
    def types(self) -> Mapping[str, type]:
        return dict.fromkeys(MEASURE_UNITS, float)

    def compute(self, video: LoadedVideo, ranges: TimeRanges) -> Cells:
        """Return {quality measure: its mean in each time range}, or {} if the video has no `quality` output."""
        features = video.get(QUALITY)
        if features is None:
            return {}
        lookup = find_steps(features, ranges)
        # A range often borders on a jump cut or a dissolve, which `quality` mistakes for motion: skip the edge steps.
        # If `steps_of` is set, the ranges are themselves single time steps, and nothing is skipped.
        interior = lookup.without_edges() if ranges.steps_of is None else lookup
        cells: Cells = {}
        for name, values in features.measures.items():
            if name == "loudness":  # in decibels, so average the power
                power = 10 ** (values.astype(np.float64) / 10)
                cells[name] = _to_cells(10 * np.log10(lookup.mean(power)), LOUDNESS_DECIMALS)
            elif name in PAIRWISE_MEASURES:  # compares a step with its neighbors
                cells[name] = _to_cells(interior.mean(values))
            else:
                cells[name] = _to_cells(lookup.mean(values))
        return cells


class NumberColumns:
    """Columns for the scalar outputs of a user's model, averaged over each row's time range. NaN is skipped."""

    def __init__(self, label: str, keys_by_column: Mapping[str, str]) -> None:
        self._label = label
        self._keys_by_column = keys_by_column
        self._too_large_keys: set[str] = set()
        self.types = dict.fromkeys(keys_by_column, float)

    def compute(self, video: LoadedVideo, ranges: TimeRanges) -> Cells:
        features = video.get(self._label)
        if not features:
            return {}
        lookup = find_steps(features, ranges)
        cells: Cells = {}
        for column, key in self._keys_by_column.items():
            if key in features:
                numbers = self._read_numbers(features, key)[lookup.steps]
                cells[column] = [_average_measured(numbers[part], lookup.weights[part]) for part in lookup.slices()]
        return cells

    def _read_numbers(self, features: Features, key: str) -> npt.NDArray[Any]:
        numbers = features.read_float32(key) if key in (features.scales or {}) else np.asarray(features[key])
        numbers = numbers.reshape(-1)
        if numbers.dtype.kind == "f":
            return numbers
        is_too_large = np.abs(numbers.astype(float)) >= MAX_EXACT_INTEGER
        if not is_too_large.any():
            return numbers
        if key not in self._too_large_keys:
            self._too_large_keys.add(key)
            log.warning("%s has integers that a table would round, so their cells are empty; load the features", key)
        return np.full(len(numbers), np.nan)


def _average_measured(numbers: npt.NDArray[Any], weights: npt.NDArray[np.float64]) -> float | None:
    """Return the weighted mean, ignoring NaN. The mean is not rounded, because a user's values may be tiny."""
    is_measured = ~np.isnan(numbers)
    if not is_measured.any():
        return None
    measured = numbers[is_measured].astype(np.float64)
    # Average the offsets from the first value, so that the mean of equal values has no rounding error.
    mean = measured[0] + np.average(measured - measured[0], weights=weights[is_measured])
    if numbers.dtype in (np.float16, np.float32):
        return float(str(np.float32(mean)))  # 0.1 instead of 0.10000000149
    return float(mean)


def find_number_columns(run: SavedRun, other_columns: Iterable[str]) -> Iterator[NumberColumns]:
    """Yield the table columns for the numbers, such as scores, that each user-defined model has saved.

    A column is named after its array's key. If that name is taken, the feature name is prepended, as in
    `mymodel_score`.
    """
    taken = {name.lower() for name in (*other_columns, *LIST_COLUMNS)}
    for model_label, outputs in run.by_label.items():
        metadata = outputs[0].metadata
        if not metadata.is_from_own_model or metadata.provenance.measures or get_traits(model_label).is_measurement:
            continue
        keys_by_column = {}
        for key in _list_number_keys(run, model_label):
            column = key
            while column.lower() in taken:
                column = f"{outputs[0].feature}_{column}"
            taken.add(column.lower())
            keys_by_column[column] = key
        if keys_by_column:
            run.check_one_kind(model_label)
            run.warn_about_columns(model_label, keys_by_column, "their numbers are empty")
            yield NumberColumns(model_label, keys_by_column)


def _list_number_keys(run: SavedRun, label: str) -> list[str]:
    """Return the keys that have one number per time step in all outputs, or else log that there are none."""
    sizes = defaultdict[str, set[int]](set)
    for output in run.by_label[label]:
        if output.num_steps:
            for key, shape in output.metadata.shapes.items():
                sizes[key].add(math.prod(shape[1:]))
    keys = [key for key in sizes if sizes[key] == {1}]
    if sizes and not keys and label in run.reported_labels:
        log.info("%s: no column for %s, since a column needs one number per time step", label, ", ".join(sizes))
    return keys


class PredictionColumns:
    """Columns with the class that has the highest mean probability in each row's time range, and that probability.

    Only a time step's top five classes are saved, so all other classes count as 0 for that step.
    """

    def __init__(self, label: str, prefix: str) -> None:
        self._label = label
        self.types = {f"{prefix}prediction": str, f"{prefix}probability": float}

    def compute(self, video: LoadedVideo, ranges: TimeRanges) -> Cells:
        """Return two columns: the most probable class of each time range, and its probability.

        Probabilities are averaged over the range's time steps, weighted by duration, and over the model's streams, such
        as I3D's RGB and flow.
        """
        features = video.get(self._label)
        if features is None or not features.predictions:
            return {}
        lookup = find_steps(features, ranges)
        streams = list(features.predictions.values())
        names, probabilities = [], []
        for range_slice in lookup.slices():
            mean_probabilities = Counter[str | None]()
            weights = lookup.weights[range_slice] / lookup.weights[range_slice].sum() / len(streams)
            for step, weight in zip(lookup.steps[range_slice].tolist(), weights.tolist(), strict=True):
                for predictions in streams:
                    mean_probabilities.update(
                        {score.label: weight * score.probability for score in predictions[step].classes}
                    )
            name, probability = max(mean_probabilities.items(), key=lambda item: item[1], default=(None, np.nan))
            names.append(name)
            probabilities.append(probability)
        return dict(zip(self.types, (names, _to_cells(np.array(probabilities))), strict=True))


def find_prediction_columns(run: SavedRun, feature: str | None) -> Iterator[PredictionColumns]:
    """Yield prediction columns for each feature that has predictions.

    With several such features, each column name is prefixed with its feature, as in `clip_prediction`.
    """
    # A label names a feature and its model, such as "clip ViT-B/32".
    labels = [label for label, outputs in run.by_label.items() if any(output.has_predictions for output in outputs)]
    labels = run.narrow_labels(labels, feature)
    features = [run.by_label[label][0].feature for label in labels]
    for label, name in zip(labels, features, strict=True):
        same_feature = [other for other in labels if run.by_label[other][0].feature == name]
        run.choose_label(same_feature, "predictions")  # raises for two models, whose columns would have the same name
        columns = PredictionColumns(label, f"{name}_" if len(labels) > 1 else "")
        run.check_one_kind(label)
        run.warn_about_columns(label, columns.types, "their predictions are empty")
        yield columns


class TranscriptColumn:
    def __init__(self, label: str) -> None:
        self._label = label
        self.types = {"transcript": str}

    def compute(self, video: LoadedVideo, ranges: TimeRanges) -> Cells:
        features = video.get(self._label)
        if features is None:
            return {}
        lookup = find_words(features, ranges)
        words = get_words(features)
        return {"transcript": [join_words(words[step] for step in lookup.steps[part]) for part in lookup.slices()]}


class TextColumn:
    """The saved text of each time step, for a table whose rows are the time steps of the feature `label`."""

    def __init__(self, label: str, column: str) -> None:
        self._label = label
        self.types = {column: str}

    def compute(self, video: LoadedVideo, ranges: TimeRanges) -> Cells:
        features = video.get(self._label)
        return {} if features is None or features.texts is None else dict.fromkeys(self.types, features.texts)


def find_text_column(run: SavedRun, label: str, other_columns: Iterable[str]) -> Iterator[TextColumn]:
    """Yield the column `text` if a feature has texts. If that name is taken, the feature name is prepended."""
    outputs = run.by_label[label]
    if any(output.has_texts for output in outputs):
        is_taken = "text" in map(str.lower, other_columns)
        yield TextColumn(label, f"{outputs[0].feature}_text" if is_taken else "text")


class ModelTextColumn:
    """The texts that a model has saved for each row's time steps, such as captions, joined by spaces."""

    def __init__(self, label: str, column: str) -> None:
        self._label = label
        self.types = {column: str}

    def compute(self, video: LoadedVideo, ranges: TimeRanges) -> Cells:
        features = video.get(self._label)
        if features is None or not video.saved_video.outputs[self._label].has_model_texts:
            return {}
        texts = get_words(features)
        is_truncated = list_truncated(features)
        cells = []
        for steps, _ in _iter_row_steps(features, ranges):
            distinct_steps = dict.fromkeys(steps.tolist())  # a long step may be listed once for each of its seconds
            parts = [texts[step] for step in distinct_steps]
            for index, step in enumerate(list(distinct_steps)[:-1]):
                if is_truncated[step]:  # once joined, its unfinished sentence would run into the next caption
                    parts[index] = drop_unfinished_sentence(parts[index])
            cells.append(" ".join(filter(None, parts)))
        return dict.fromkeys(self.types, cells)


class MeasureColumns:
    """The mean of each measure that the metadata lists, such as the answers of `ask`. NaN is skipped."""

    def __init__(self, label: str, measures_by_column: Mapping[str, str]) -> None:
        self._label = label
        self._measures_by_column = measures_by_column
        self.types = dict.fromkeys(measures_by_column, float)

    def compute(self, video: LoadedVideo, ranges: TimeRanges) -> Cells:
        features = video.get(self._label)
        if not features or not features.record.get("measures"):
            return {}
        measures = features.measures
        row_steps = list(_iter_row_steps(features, ranges))
        cells: Cells = {}
        for column, name in self._measures_by_column.items():
            if name in measures:  # videos may have been asked different questions
                means = [_average_measured(measures[name][steps], weights) for steps, weights in row_steps]
                cells[column] = _to_cells(np.array(means, float))
        return cells


def _iter_row_steps(features: Features, ranges: TimeRanges) -> Iterator[tuple[Indices, Times]]:
    """Yield the time steps of each row and their weights, like `find_steps`, but without those of other segments.

    A caption or an answer is about its own segment only. So a row that is one of the extracted segments gets no step of
    an overlapping segment, and no row gets a step that it only touches because its times were rounded.
    """
    lookup = find_steps(features, ranges)
    has_segments = bool(features.record["source"].get("segments"))
    for row_start, row_end, part in zip(ranges.starts, ranges.ends, lookup.slices(), strict=True):
        steps, weights = lookup.steps[part], lookup.weights[part]
        starts, ends = features.start_seconds[steps].clip(0), features.end_seconds[steps]
        is_same_range = np.maximum(abs(starts - row_start), abs(ends - row_end)) <= ROUNDING_TOLERANCE_SECONDS
        if has_segments and is_same_range.any():
            is_kept = is_same_range
        else:
            overlaps = ends.clip(max=row_end) - starts.clip(min=row_start)
            shorter = (ends - starts).clip(max=row_end - row_start)  # the length of the step or of the row
            is_instant = shorter <= 2 * ROUNDING_TOLERANCE_SECONDS
            is_kept = (overlaps > ROUNDING_TOLERANCE_SECONDS) | is_instant
        yield steps[is_kept], weights[is_kept]


def find_model_text_columns(
    run: SavedRun, feature: str | None, other_columns: Iterable[str]
) -> Iterator[ModelTextColumn]:
    """Yield a column for each model that has saved texts, named after its feature, or else `FEATURE_text`."""
    taken = {name.lower() for name in (*other_columns, *SEGMENT_COLUMNS, *LIST_COLUMNS)}
    wanted = {
        label: [outputs[0].feature]
        for label, outputs in run.by_label.items()
        if any(output.has_model_texts for output in outputs)
    }
    for label, columns in _qualify_shared_names(run, feature, wanted).items():
        (name,) = columns.values()
        column = name
        while column.lower() in taken:
            column += "_text"
        taken.add(column.lower())
        if column != name:
            log.info(
                "%s: its texts are in the column %s, because the name %s is taken", name_model(label), column, name
            )
        run.warn_about_columns(label, [column], "their texts are empty")
        yield ModelTextColumn(label, column)


def find_measure_columns(run: SavedRun, feature: str | None, other_columns: Iterable[str]) -> Iterator[MeasureColumns]:
    """Yield the columns of each model whose metadata lists measures. A name that is taken becomes `FEATURE_NAME`."""
    taken = {name.lower() for name in (*other_columns, *SEGMENT_COLUMNS, *LIST_COLUMNS)}
    wanted = {label: _list_measures(run, label) for label in run.by_label}
    wanted_names = {name.lower() for names in wanted.values() for name in names}
    for label, columns in _qualify_shared_names(run, feature, wanted).items():
        measures_by_column = {}
        for measure, name in columns.items():
            column = name
            while column.lower() in taken or (column != name and column.lower() in wanted_names):
                column = f"{run.by_label[label][0].feature}_{column}"
            taken.add(column.lower())
            measures_by_column[column] = measure
            if column != name:  # a condition on the name would silently test the other column
                log.warning("%s: %s is in the column %s, because its name is taken", name_model(label), measure, column)
        if measures_by_column:
            run.warn_about_columns(label, measures_by_column, "their measures are empty")
            yield MeasureColumns(label, measures_by_column)


def _list_measures(run: SavedRun, label: str) -> list[str]:
    """Return the measures that any output of a model lists. Warns if a name stands for different questions."""
    questions = defaultdict[str, set[str | None]](set)
    for output in run.by_label[label]:
        provenance = output.metadata.provenance
        for name in provenance.measures:
            questions[name].add(provenance.settings.get("questions", {}).get(name))
    for name, texts in questions.items():
        if len(texts) > 1:
            log.warning("%s: the column %s mixes the answers to %d questions", name_model(label), name, len(texts))
    return list(questions)


def _qualify_shared_names(
    run: SavedRun, feature: str | None, wanted: Mapping[str, Sequence[str]]
) -> dict[str, dict[str, str]]:
    """Return `{label: {wanted name: column}}`. A name that several models want becomes `NAME_MODEL` for each of them.

    If `feature` selects one of these models, that model keeps the name.
    """
    labels_by_name = defaultdict[str, list[str]](list)
    for label, names in wanted.items():
        for name in names:
            labels_by_name[name].append(label)
    columns = {label: {name: name for name in names} for label, names in wanted.items()}
    for name, labels in labels_by_name.items():
        preferred = run.narrow_labels(labels, feature)
        for label in labels:
            model = run.by_label[label][0].model_name.rpartition("/")[2]
            if model and preferred != [label]:
                columns[label][name] = re.sub(r"\W+", "_", f"{name}_{model}")
        if len(preferred) > 1:
            qualified = " and ".join(columns[label][name] for label in labels)
            models = [run.by_label[label][0].model_name for label in preferred]
            hint = Hint("to name one of them {}, use {}", name, name_choices("feature", filter(None, models)))
            log.warning(Message("several models have {}, so the columns are {}", name, qualified, hints=[hint]))
    return columns


class SimilarityColumns:
    """The mean cosine similarity of the embeddings to each text: `similarity`, `similarity_2` and so on."""

    def __init__(
        self, run: SavedRun, texts: Sequence[str], feature: str | None, query_model: QueryModel | None
    ) -> None:
        from ..search.folder_items import FolderItems
        from ..search.queries import compute_query_vectors, select_embeddings
        from ..search.query_parsing import TextQuery

        queries = [TextQuery(text) for text in texts]
        example = select_embeddings(FolderItems(run.index, is_lazy=True), queries, feature, query_model).first
        self.label = example.model
        self._key = example.searched_key
        self.types = dict.fromkeys(name_similarity_columns(len(texts)), float)
        self._embed = partial(compute_query_vectors, run.index, example, queries, query_model)
        # The texts are embedded on first use, so that an invalid `where` fails before the model is loaded.
        self._vectors: npt.NDArray[np.float32] | None = None

    def compute(self, video: LoadedVideo, ranges: TimeRanges) -> Cells:
        features = video.get(self.label)
        if not features:
            return {}
        if self._vectors is None:
            self._vectors = l2_normalize(self._embed())
        blocks = video.saved_video.outputs[self.label].iter_vectors(self._key, features)
        cosines = np.concatenate([l2_normalize(block) @ self._vectors.T for block in blocks])  # (N, texts)
        lookup = find_steps(features, ranges)
        return {name: _to_cells(lookup.mean(values)) for name, values in zip(self.types, cosines.T, strict=True)}


def name_similarity_columns(count: int) -> list[str]:
    return [f"similarity_{number}" if number > 1 else "similarity" for number in range(1, count + 1)]


class _Match(NamedTuple):
    start: float
    end: float
    group: int
    is_duplicate: bool  # as opposed to the original


class DuplicateColumns:
    """Columns from the results of `duplicates`.

    `duplicate_group` is set if a row overlaps a duplicate or its original by more than half of the shorter of the two
    time ranges. `is_duplicate` is True if more than half of the row's time range is a duplicate.
    """

    def __init__(self, index: OutputIndex, pairs_file: str) -> None:
        """Read the pair table of `duplicates`, and collect the matching time ranges of each video.

        In each row, `path` is the duplicate and `twin` is its original.
        """
        self.types = {"duplicate_group": int, "is_duplicate": bool}
        self._matches = defaultdict[str, list[_Match]](list)
        get_path = cache(partial(_get_current_path, index))
        kept: set[str] | None = None  # the videos that `duplicates` keeps; read only if needed
        for row in read_valid_pairs(index, pairs_file):
            path, original = get_path(row.path), get_path(str(row.twin))
            # A file that is paired with itself is not a duplicate. The exception is a file that is in both sets of
            # `duplicates --against`, and is therefore missing from the keep list.
            if path == original:
                if kept is None:
                    kept = set(map(get_path, _list_kept_paths(index, pairs_file)))
                if path in kept:
                    continue
            self._matches[original].append(_Match(row.twin_start or 0, row.twin_end or math.inf, row.group, False))
            self._matches[path].append(_Match(row.start_seconds or 0, row.end_seconds or math.inf, row.group, True))

    def compute(self, video: LoadedVideo, ranges: TimeRanges) -> Cells:
        lengths = ranges.ends - ranges.starts
        groups = np.full(len(lengths), None)
        duplicated = np.zeros(len(lengths))  # seconds
        # Duplicates come last, so their group wins if a row also overlaps an original.
        for match in sorted(self._matches.get(video.saved_video.path, ()), key=lambda match: match.is_duplicate):
            overlaps = (ranges.ends.clip(max=match.end) - ranges.starts.clip(min=match.start)).clip(min=0)
            shorter = lengths.clip(max=match.end - match.start)
            groups[overlaps > shorter / 2] = match.group
            if match.is_duplicate:
                duplicated += overlaps
        return {"duplicate_group": groups.tolist(), "is_duplicate": (duplicated > lengths / 2).tolist()}


def list_pairs_files(root: Location) -> list[Location]:
    """Return the default locations of the table of duplicate pairs in an output folder, one per format."""
    return [join_location(root, f"duplicates/pairs.{format}") for format in REPORT_FORMATS]


def find_pairs_file(root: Location) -> str | None:
    """Return the table of pairs that `duplicates` wrote into an output folder.

    Returns None if there is no table, and raises SettingsError if there is both a CSV and a Parquet table.
    """
    listing = open_storage(root).list_folder("duplicates")
    folder = join_location(root, "duplicates")
    names = [f"pairs.{format}" for format in REPORT_FORMATS]
    files = [str(join_location(folder, name)) for name in names if name in listing]
    if len(files) > 1:
        choices = name_choices("duplicates", map(display_location, files))
        raise SettingsError(
            f"{display_location(folder)} has two tables of pairs", hints=[Hint("choose one with {}", choices)]
        )
    return files[0] if files else None


def _to_cells(values: npt.NDArray[np.float64], decimals: int = DECIMALS) -> list[float | None]:
    """Round values, and replace NaN with None.

    Values are rounded before filtering, so that `where` tests the same numbers that the saved table shows.
    """
    rounded = values.round(decimals) + 0.0  # the addition turns -0.0 into 0.0
    return [None if math.isnan(value) else value for value in rounded.tolist()]


def _get_current_path(index: OutputIndex, path: str) -> str:
    """Return a video's current path, in case it has moved. A path that the index does not know is returned as is."""
    match = index.match(path)
    return match.videos[0].path if match.videos and not match.is_foreign else path


def _list_kept_paths(index: OutputIndex, pairs_file: str) -> list[str]:
    """Return the paths in the keep list beside a table of pairs. Without a keep list, all videos count as kept."""
    folder, _ = split_location(parse_location(pairs_file))
    if open_storage(folder).size(KEEP_FILE) is None:
        return [video.path for video in index.videos]
    return [row.path for row in read_segment_table(str(join_location(folder, KEEP_FILE)), allow_names=True)]
