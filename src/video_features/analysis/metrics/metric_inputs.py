"""The sets being compared. Each is one model's features in an output folder, or a summary file of their moments."""

import io
import json
import zlib
from collections.abc import Sequence
from dataclasses import dataclass, replace
from os import PathLike, fspath
from pathlib import PureWindowsPath
from zipfile import BadZipFile

import numpy as np

from ...errors import OutputError, format_exception
from ...outputs.metadata_format import NewerFormatError
from ...outputs.provenance import Provenance
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.feature_set import FeatureSet, get_single_feature_set
from ...outputs.readers.index import OutputIndex, load_index
from ...storage import open_storage
from ...storage.paths.locations import Location, display_location, parse_location, split_location
from .base import Metric, PerVideoMetric
from .comparability import SetMetadata
from .moments import Moments
from .video_groups import VideoGroup, VideoGroups, count_sampled, merge_moments, read_groups

SUMMARY_SUFFIX = ".npz"
SUMMARY_FORMAT = 1


@dataclass
class ComparedSet:
    """The reference set or the generated set."""

    metadata: SetMetadata
    groups: VideoGroups = ()
    feature_set: FeatureSet | None = None  # None for a summary
    index: OutputIndex | None = None  # None for a summary

    @property
    def videos(self) -> Sequence[SavedOutput]:
        return self.feature_set.videos if self.feature_set else ()

    def read(self, metrics: Sequence[Metric], sample_size: int, progress: bool) -> VideoGroups:
        if self.feature_set is not None:
            scorers = [metric.score_video for metric in metrics if isinstance(metric, PerVideoMetric)]
            self.groups = read_groups(self.feature_set, self.metadata.key, sample_size, scorers, progress)
        return self.groups

    def count_samples(self, *, sampled: bool = False) -> int:
        """Count all embeddings, or only the embeddings in the random sample."""
        if sampled:
            return count_sampled(self.groups)
        return sum(moments.count for group in self.groups for moments in group.moments)

    def render_summary(self) -> bytes:
        """Return the content of a summary file (.npz).

        The set of videos is split into two halves, and the file holds the mean and the covariance of each half.
        The arrays are `count` (2,), `mean` (2, D), `factor` (2, K, D), and the metadata as JSON in `settings`.
        A factor F encodes the covariance, which is proportional to FᵀF. The shorter factor is padded with zeros.
        """
        halves = [merge_moments(half) for half in (self.groups[::2], self.groups[1::2]) if half]
        # For a small set, `factor` holds the centered embeddings themselves. The R of their QR decomposition has the
        # same covariance, but does not reveal the embeddings.
        factors = [np.linalg.qr(half.factor, mode="r") for half in halves]
        height = max(len(factor) for factor in factors)
        made_by = []
        for provenance in self.metadata.made_by:  # without local paths, since summaries are shared
            weights = {key: {**vars(entry), "file": ""} for key, entry in provenance.weights.items()}
            made_by.append({**provenance.as_json(), "weights": weights})
        saved = {name: value for name, value in vars(self.metadata).items() if name != "examples"}
        content = io.BytesIO()
        np.savez_compressed(
            content,
            count=[half.count for half in halves],
            mean=[half.mean for half in halves],
            factor=[np.pad(factor, [(0, height - len(factor)), (0, 0)]) for factor in factors],
            settings=json.dumps({**saved, "location": "", "made_by": made_by, "format": SUMMARY_FORMAT}),
        )
        return content.getvalue()


def _load_summary(file: Location) -> ComparedSet:
    """Load a summary file (.npz), which holds the mean and covariance of each half of a set of videos."""
    folder, name = split_location(file)
    storage = open_storage(folder)
    location = display_location(file)
    try:
        with np.load(io.BytesIO(storage.read(name))) as arrays:
            settings = json.loads(str(arrays["settings"]))
            halves = map(Moments, arrays["count"].tolist(), arrays["mean"], arrays["factor"], strict=False)
        if settings.pop("format") > SUMMARY_FORMAT:
            raise OutputError(f"{location}: written by a newer version of video_features; upgrade to read it")
        settings.update(location=location, made_by=list(map(Provenance.from_json, settings["made_by"])))
        return ComparedSet(SetMetadata(**settings), [VideoGroup([half]) for half in halves])
    except NewerFormatError as error:
        raise error.at(location) from None
    except FileNotFoundError:
        raise OutputError(f"{location}: no such file") from None
    except (OSError, ValueError, KeyError, TypeError, EOFError, BadZipFile, zlib.error) as error:
        cause = format_exception(error)
        raise OutputError(f"{location}: damaged, or not written by `compare --output` ({cause})") from error


def _list_left_out(index: OutputIndex, feature_set: FeatureSet, key: str) -> list[str]:
    """Return the videos that have no output, or only NaN. They have no folders, since protocols are published."""
    locations = list(index.find_unfinished(feature_set.provenance.model_label))
    locations += [video.name for video in feature_set.videos if not video.count_measured(key)]
    return sorted(PureWindowsPath(location).name for location in locations)


def open_compared_sets(paths: Sequence[str | PathLike[str]], feature: str | None, key: str | None) -> list[ComparedSet]:
    """Open the sets of videos to compare. Each path is an output folder, or a summary file with a set's statistics.

    If a folder has features of several models, use the model that all sets have in common.
    """
    summaries = {path: _load_summary(parse_location(path)) for path in paths if fspath(path).endswith(SUMMARY_SUFFIX)}
    indexes = {path: load_index(path) for path in paths if path not in summaries}
    # {path: {model: its features}}
    folders = {path: index.select_embeddings(feature, key) for path, index in indexes.items()}
    for index in indexes.values():
        index.warn_about_missing()
    summary_models = ({summary.metadata.made_by[0].model_label} for summary in summaries.values())
    common = set.intersection(*map(set, folders.values()), *summary_models)

    def select(path: str | PathLike[str]) -> ComparedSet:
        feature_set = get_single_feature_set(folders[path], among=common)
        metadata = SetMetadata.from_feature_set(feature_set, key)
        metadata = replace(metadata, left_out=_list_left_out(indexes[path], feature_set, metadata.key))
        return ComparedSet(metadata, feature_set=feature_set.drop_unmeasured(metadata.key), index=indexes[path])

    return [summaries.get(path) or select(path) for path in paths]
