"""A trained classifier: its predictions as labeled time ranges, and its file (safetensors with a JSON header)."""

import hashlib
import json
import logging
import os
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict, dataclass, replace
from itertools import pairwise

import numpy as np
import safetensors
import safetensors.numpy

from ...errors import MissingInputError, OutputError, SettingsError, failure_reason
from ...inputs.segment_tables import parse_names
from ...outputs.comparison.explain import format_values
from ...outputs.comparison.one_kind import Example, ExampleComparer
from ...outputs.comparison.policies import COMBINE
from ...outputs.export.public_metadata import PublicPaths, to_public_json
from ...outputs.metadata_format import NewerFormatError
from ...outputs.provenance import Provenance
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.feature_set import FeatureSet
from ...outputs.segments import SegmentRow, SegmentTable
from ...storage import open_storage
from ...storage.paths.locations import display_location, parse_location, split_location
from ...storage.write_guard import WriteGuard
from .base import Method, Parameters, Probabilities
from .linear_probe import LinearProbe
from .nearest_neighbors import NearestNeighbors
from .samples import Per, Samples, Steps, load_steps

log = logging.getLogger(__name__)

METHODS: dict[str, type[Method]] = {"linear": LinearProbe, "knn": NearestNeighbors}
HEADER_KEY = "video_features.classifier"
FILE_VERSION = 1
HEADER_SIZE_BYTES = 8  # a safetensors file starts with the length of its JSON header
MIN_STEP_SECONDS = 1e-3  # the weight of a time step without duration


@dataclass(frozen=True)
class Classifier:
    """A trained classifier, with everything that is needed to apply it to other videos.

    Attributes:
        provenance: The model and settings that computed the training features.
        key: The array or layer of the training features.
        background: The class that is left out of predictions.
        smooth_seconds: The default width of the smoothing window.
        training_videos: A hash of each training video, to detect its reuse in an evaluation. Empty in legacy files.
    """

    method: Method
    parameters: Parameters
    classes: list[str]
    provenance: Provenance
    key: str
    per: Per
    background: str | None
    smooth_seconds: float
    training_videos: Sequence[str] = ()

    def restore_paths(self, feature_sets: Iterable[FeatureSet]) -> Classifier:
        """Complete the paths in the settings, of which `save` has kept only the last part, from its model's outputs."""
        for feature_set in feature_sets:
            settings = dict(self.provenance.settings)
            for name, value in feature_set.provenance.settings.items():
                if name in settings and to_public_json(value, PublicPaths([])) == settings[name]:
                    settings[name] = value
            provenance = replace(self.provenance, settings=settings)
            if provenance.model_label == feature_set.provenance.model_label:
                return replace(self, provenance=provenance)
        return self

    def check_features(self, feature_set: FeatureSet) -> None:
        """Raise OutputError unless all videos were extracted like the training videos."""
        feature_set.check_one_kind()
        # If the folder has all training videos, they show whether the trained settings give the folder's kind of value.
        trained_on = set(self.training_videos)
        present = [video for video in feature_set.videos if _hash_video(video) in trained_on]
        has_training_videos = bool(present) and len(set(map(_hash_video, present))) == len(trained_on)
        examples = map(Example.from_output, present if has_training_videos else feature_set.videos)
        found = ExampleComparer(self.provenance, COMBINE).find_first(examples)
        if found is not None:
            example, conflict = found
            difference = min(conflict.differences, key=lambda one: one.is_correction)
            here, trained = format_values(difference)
            raise OutputError(
                f"{example.entry.path or example.name}: its {difference.name} is {here}, but the classifier was "
                f"trained with {trained}; extract it with the same command as the training videos, or train again"
            )

    def save(self, location: str | os.PathLike[str], guard: WriteGuard | None = None) -> None:
        # A classifier is passed on, so it names files and folders without the folders above them.
        provenance = to_public_json(self.provenance.as_json(), PublicPaths([]))
        description = {name: value for name, value in vars(self).items() if name != "parameters"} | {
            "version": FILE_VERSION,
            "method": next(name for name, kind in METHODS.items() if isinstance(self.method, kind)),
            "method_settings": asdict(self.method),
            "provenance": provenance,
            "fingerprint": self.provenance.get_fingerprint(),
        }
        content = safetensors.numpy.save(self.parameters, {HEADER_KEY: json.dumps(description)})
        (guard or WriteGuard()).write_bytes(location, content)

    @classmethod
    def load(cls, location: str | os.PathLike[str]) -> Classifier:
        """Load a saved classifier. Raises SettingsError if the file is missing or is not a classifier."""
        parsed = parse_location(location)
        folder, name = split_location(parsed)
        file = display_location(parsed)
        try:
            content = open_storage(folder).read(name)
            parameters = safetensors.numpy.load(content)
            # A safetensors file starts with the length of its JSON header, which holds the classifier's description.
            header_length = int.from_bytes(content[:HEADER_SIZE_BYTES], "little")
            header = json.loads(content[HEADER_SIZE_BYTES : HEADER_SIZE_BYTES + header_length])
            description = json.loads(header["__metadata__"][HEADER_KEY])
            if description["version"] > FILE_VERSION:
                raise SettingsError(f"{file}: saved by a newer release; upgrade video_features")
            method = METHODS[description["method"]](**description["method_settings"])
            plain = {name: description[name] for name in ("classes", "key", "per", "background", "smooth_seconds")}
            plain["training_videos"] = description.get("training_videos", ())
            return cls(method, parameters, provenance=Provenance.from_json(description["provenance"]), **plain)
        except FileNotFoundError:
            raise MissingInputError(f"{file}: no such file") from None
        except OSError as error:
            raise SettingsError(failure_reason(error, file)) from None
        except NewerFormatError as error:
            raise error.at(file) from None
        except SettingsError:
            raise
        except safetensors.SafetensorError, KeyError, TypeError, ValueError:
            raise SettingsError(f"{file}: not a classifier; `classify --save-classifier FILE` writes one") from None


def hash_videos(samples: Samples) -> dict[str, str]:
    """Return, by path, a hash of each labeled video's content, or of its path if the metadata has no digest."""
    videos = samples.feature_set.videos
    return {output.source: _hash_video(output) for output in videos if output.source in samples.videos}


def _hash_video(output: SavedOutput) -> str:
    source = output.metadata.source
    identity = [source.size_bytes, source.sample_digest] if source.sample_digest else output.source
    return hashlib.sha256(json.dumps(identity).encode()).hexdigest()[:16]


def predict_ranges(classifier: Classifier, outputs: Iterable[SavedOutput], smooth_seconds: float) -> SegmentTable:
    """Predict labeled time ranges. Consecutive time steps of one class are merged, and background is left out."""
    rows = (row for output in outputs for row in _predict_video(classifier, output, smooth_seconds))
    return SegmentTable(rows, ["label", "confidence"])


def _predict_video(classifier: Classifier, output: SavedOutput, smooth_seconds: float) -> Iterator[SegmentRow]:
    """Yield one row for each run of consecutive time steps that have the same class after smoothing."""
    if not output.count_measured(classifier.key):
        log.warning("%s: no prediction, because every time step of %s has NaN", output.source, classifier.key)
        return
    steps = load_steps(output, classifier.key, classifier.per)
    probabilities = classifier.method.predict(classifier.parameters, steps.vectors, len(classifier.classes))
    step_classes = _smooth(steps, probabilities, smooth_seconds).argmax(axis=1)
    starts, ends = steps.starts.clip(0), steps.ends.copy()
    # If two steps overlap, or their gap is shorter than a step, move their boundary to the midpoint between them. A
    # longer gap ends the predicted range.
    gaps = starts[1:] - ends[:-1]
    durations = ends - starts
    is_joined = gaps < durations[:-1]
    joined = np.flatnonzero(is_joined)
    midpoints = (ends[joined] + starts[joined + 1]) / 2
    ends[joined] = starts[joined + 1] = midpoints
    run_starts = np.flatnonzero((step_classes[1:] != step_classes[:-1]) | ~is_joined) + 1
    labels = parse_names(classifier.classes)  # a class such as "3" is reported as the number 3
    for first, stop in pairwise([0, *run_starts.tolist(), len(step_classes)]):
        class_index = step_classes[first]
        if classifier.classes[class_index] == classifier.background:
            continue
        confidence = round(float(probabilities[first:stop, class_index].mean()), 4)
        columns = {"label": labels[class_index], "confidence": confidence}
        yield SegmentRow(output.source, round_seconds(starts[first]), round_seconds(ends[stop - 1]), columns)


def round_seconds(time: float) -> float | None:
    return None if np.isnan(time) else round(float(time), 9)


def _smooth(steps: Steps, probabilities: Probabilities, seconds: float) -> Probabilities:
    """Return the sum of the probabilities in a centered window, weighted by the steps' durations."""
    if len(probabilities) == 1:
        return probabilities
    durations = np.maximum(steps.ends - steps.starts, MIN_STEP_SECONDS)
    totals = np.cumsum(np.vstack([np.zeros(probabilities.shape[1]), probabilities * durations[:, None]]), axis=0)
    reach = seconds / 2 + 1e-6  # keeps the window symmetric despite rounding errors
    first = np.searchsorted(steps.times, steps.times - reach)
    stop = np.searchsorted(steps.times, steps.times + reach)
    return totals[stop] - totals[first]
