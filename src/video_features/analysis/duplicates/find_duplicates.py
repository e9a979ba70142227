"""`find_duplicates`: matches the videos of an output folder, and lists the pairs and the videos to keep."""

import logging
import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cache
from operator import attrgetter
from os import PathLike, fspath
from pathlib import PurePosixPath, PureWindowsPath
from typing import Literal

import numpy as np

from ..._utils.data_frames import COLUMN_HINT, reject_data_frame
from ..._utils.hints import names_unsupported_libraries
from ...errors import OutputError, SettingsError, VideoFeaturesError, pluralize, short_repr
from ...media.video_spec import Video
from ...messages import Message, Setting
from ...outputs.formats import find_dataset_format
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.feature_set import FeatureSet, describe_default_key, get_single_feature_set
from ...outputs.readers.guard_inputs import folder_inputs
from ...outputs.readers.index import OutputIndex, load_index
from ...outputs.readers.replaced_videos import ReplacedVideos
from ...results.vectors import Vectors
from ...settings import unknown_name_message
from ...settings.parsing import check_not_empty
from ...settings.validation import check_number
from ...storage.paths.locations import Location, canonical_location, display_location, parse_location, relative_parent
from ...storage.write_guard import WriteGuard
from .comparability import check_comparable_sets
from .duplicate_pairs import REPORT_FORMATS, Duplicates, Pair, Sample, open_report_folder, write_report
from .embedding_store import StoredVideo, compute_blank_embeddings, split_into_shots, store_embeddings
from .matching import CrossSetMatcher, DuplicateMatcher, Match

log = logging.getLogger(__name__)

SAMPLE_THRESHOLDS = (0.99, 0.97, 0.95, 0.9, 0.85, 0.8, 0.7, 0.6)
PAIRS_PER_SAMPLE = 3
DEFAULT_SHARE = 0.8


@names_unsupported_libraries
def find_duplicates(
    folder: str | PathLike[str],
    threshold: float | None = None,
    *,
    against: str | PathLike[str] | None = None,
    prefer: str | PathLike[str] | Sequence[str | PathLike[str]] = (),
    share: float = DEFAULT_SHARE,
    feature: str | None = None,
    key: str | None = None,
    with_flat: bool = False,
    output: str | PathLike[str] | None = None,
    format: Literal["csv", "parquet"] = "csv",
    progress: bool = False,
) -> Duplicates:
    """Find videos that are copies or excerpts of others, from their saved features. Nothing is deleted.

        for pair in find_duplicates("output", threshold=0.95).pairs:
            print(pair.path, "is in", pair.match_path, "from", pair.match_start_seconds)

    Outputs of `per="shot"` are compared shot by shot.

    Args:
        folder: Path or URL of an output folder.
        threshold: Minimum cosine similarity of matching embeddings. If it is omitted, the result has sample pairs at
            several thresholds, to help choose a value.
        against: A second output folder, such as a training set. Then only pairs across the two sets are reported:
            `path` is in `folder`, `match_path` is in `against`, and either may be an excerpt of the other.
        prefer: Folders of video files, in order of priority. Their videos are kept rather than copies elsewhere.
        share: A video is a duplicate if at least this fraction of it matches another video, in the same temporal order.
        feature: Which feature to use, if the folder has several: a feature name, a model name, both ("clip ViT-B/32"),
            or a well-known name such as "dinov2".
        key: The array to use if the feature has several. By default, the first embedding.
        with_flat: Also compare blank content (solid colors, silence). By default, blank content is ignored, and the
            model is loaded to detect it.
        output: Folder or URL for the pair table and the keep list. Requires `threshold`.
        format: Format of the pair table: `csv` or `parquet`.
        progress: Show progress bars on a terminal.

    Raises:
        SettingsError: An argument is invalid.
        OutputError: The features cannot be read or are not comparable.
    """
    _reject_folder_as_threshold(threshold)
    if threshold is not None:
        _check_fraction("threshold", threshold)
    _check_fraction("share", share)
    if format not in REPORT_FORMATS:
        raise SettingsError(unknown_name_message("format", format, REPORT_FORMATS))
    report_folder = None
    if output is not None:
        check_not_empty(Setting("output"), fspath(output))
        find_dataset_format(f"pairs.{format}")  # fail early if an extra is missing
        if threshold is None:
            raise SettingsError(
                Message("{output} needs a threshold"),
                hints=["omit both to get sample pairs that help choose a threshold"],
            )
        guard = WriteGuard(folder_inputs(folder), folder_inputs(against))
        report_folder = open_report_folder(output, format, guard)
    reject_data_frame("prefer", prefer, COLUMN_HINT)
    folders = [prefer] if isinstance(prefer, str | PathLike) else list(prefer)
    if folders and against is not None:
        raise SettingsError(
            Message("{prefer} does not apply with {against}, whose videos are always kept", against=against),
            hints=["omit one of them"],
        )
    feature_set, other = _open_sets(folder, against, feature, key)
    result = find_duplicates_in(
        feature_set,
        threshold,
        against=other,
        prefer=folders,
        share=share,
        key=key,
        with_flat=with_flat,
        progress=progress,
    )
    for warning in result.warnings:
        log.warning(warning)
    if report_folder is None:
        return result
    return replace(result, files=write_report(result, report_folder, format))


def find_duplicates_in(
    feature_set: FeatureSet,
    threshold: float | None = None,
    *,
    against: FeatureSet | None = None,
    prefer: Sequence[str | PathLike[str]] = (),
    share: float = DEFAULT_SHARE,
    key: str | None = None,
    with_flat: bool = False,
    progress: bool = False,
) -> Duplicates:
    """Like `find_duplicates`, for outputs that are already listed. The warnings are returned, but not logged."""
    feature_set.check_one_kind()
    warnings: list[str] = []
    is_default_key = key is None
    key = feature_set.resolve_key(key)
    against_videos = against.videos if against else ()
    if against:
        check_comparable_sets(feature_set, against, key)
    if is_default_key:
        warnings += describe_default_key(feature_set.videos[0].metadata.shapes, key)
    ranks = _rank_by_folder(feature_set.videos, prefer)  # decides which of two copies is kept
    # Embeddings of solid colors or silence would match across unrelated videos, so they are left out.
    blanks = _get_blank_embeddings(feature_set, key, warnings, with_flat=with_flat)
    both = replace(feature_set, videos=[*feature_set.videos, *against_videos])
    vectors, videos = store_embeddings(both, key, blanks, progress=progress, ranks=ranks)
    warnings += both.describe_unmeasured(key)
    warnings += _describe_omissions(feature_set, against, videos)
    by_shot = all(video.metadata.provenance.settings.get("per") for video in both.videos)
    if by_shot:
        videos = [shot for video in videos for shot in split_into_shots(video)]

    lowest_threshold = min(SAMPLE_THRESHOLDS) if threshold is None else threshold
    matcher: DuplicateMatcher
    if against:
        matcher = CrossSetMatcher(vectors, videos, share, lowest_threshold, against_videos, progress=progress)
    else:
        matcher = DuplicateMatcher(vectors, videos, share, lowest_threshold, progress=progress)
    if both.get_embedding_dim(key) == 1:
        warnings.append(f"all videos are kept: {key} has one number per time step, and duplicates need embeddings")
        matches: list[Match] = []
        samples = [_to_sample(lowest_threshold, ())]
    elif threshold is None:  # only collect sample pairs at several thresholds, to help the user choose
        matches = []
        samples = list(_iter_threshold_samples(matcher, videos))
    else:
        matches = matcher.find_matches(threshold)
        samples = [_to_sample(threshold, _to_pairs(matches, videos))]
    num_embeddings = sum(video.num_steps for video in both.videos)
    return Duplicates(
        samples=tuple(samples),
        pairs=_to_pairs(matches, videos),
        keep=tuple(_list_kept(feature_set.videos, [videos[match.video] for match in matches])),
        files=(),
        rows=num_embeddings,
        flat_rows=num_embeddings - len(vectors),
        products=matcher.neighbors.products,
        warnings=tuple(warnings),
        videos=(len(feature_set.videos), len(against_videos)),
        shots=sum(video.num_steps for video in feature_set.videos) if by_shot else None,
        _evidence=tuple(_iter_evidence(matches, videos, feature_set.root, (against or feature_set).root)),
    )


def _iter_evidence(
    matches: Sequence[Match], videos: Sequence[StoredVideo], root: Location, original_root: Location
) -> Iterator[tuple[str, ...]]:
    """Yield the `EVIDENCE_COLUMNS`, in the order of `_to_pairs`."""
    folders = [display_location(canonical_location(str(one))) for one in (root, original_root)]
    get_digest = cache(attrgetter("digest"))  # an output may have many shots and many duplicates
    for match in sorted(matches, key=lambda match: match.original):
        yield get_digest(videos[match.video].output), get_digest(videos[match.original].output), *folders


def _get_blank_embeddings(feature_set: FeatureSet, key: str, warnings: list[str], *, with_flat: bool) -> Vectors:
    """Return the embeddings of solid colors or silence. If the model fails, add a warning and return an empty array."""
    no_blanks = np.empty((0, feature_set.get_embedding_dim(key)), np.float32)
    if with_flat:
        return no_blanks
    try:
        return compute_blank_embeddings(feature_set.provenance, key, feature_set.videos[0])
    except VideoFeaturesError as error:
        warnings.append(
            Message("blank frames and silence are compared too; recognizing them needs the model: {}", error)
        )
        return no_blanks


def _iter_threshold_samples(matcher: DuplicateMatcher, videos: Sequence[StoredVideo]) -> Iterator[Sample]:
    previous = math.inf
    for threshold in SAMPLE_THRESHOLDS:
        yield _to_sample(threshold, _to_pairs(matcher.find_matches(threshold), videos), previous)
        previous = threshold


def _to_sample(threshold: float, pairs: Sequence[Pair], previous_threshold: float = math.inf) -> Sample:
    """Count the pairs, and pick the least similar pairs that the previous, stricter threshold did not find."""
    added = [pair for pair in pairs if pair.similarity < previous_threshold]
    added.sort(key=lambda pair: pair.similarity)
    return Sample(threshold, len(pairs), tuple(added[:PAIRS_PER_SAMPLE]))


def _reject_folder_as_threshold(argument: object) -> None:
    """Catch `find_duplicates("test", "train")`, where the second folder is passed in place of the threshold."""
    if isinstance(argument, PathLike) or (isinstance(argument, str) and not argument.replace(".", "").isdigit()):
        raise SettingsError(f"threshold must be a number, got {short_repr(argument)}; pass a second folder as against=")


def _check_fraction(name: str, value: float) -> None:
    check_number(name, value, minimum=0, maximum=1)
    if value == 0:
        raise SettingsError(Message("{} must be above 0, or every video would be a duplicate", Setting(name)))


def _open_sets(
    path: str | PathLike[str], against: str | PathLike[str] | None, feature: str | None, key: str | None
) -> tuple[FeatureSet, FeatureSet | None]:
    """Return the features of one model from the folder `path`, and from the folder `against` if it is given."""
    index = load_index(path).without_stray_arrays()
    checked_sets = index.select_embeddings(feature, key)
    index.warn_about_missing()
    if against is None:
        return _drop_replaced(index, get_single_feature_set(checked_sets)), None
    check_not_empty(Setting("against"), fspath(against))
    other_index = load_index(against).without_stray_arrays()
    against_sets = other_index.select_embeddings(feature, key)
    other_index.warn_about_missing()
    # If a folder has several models, prefer the model that both folders have.
    checked_set = get_single_feature_set(checked_sets, among=against_sets)
    against_set = get_single_feature_set(against_sets, among=checked_sets)
    return _drop_replaced(index, checked_set), _drop_replaced(other_index, against_set)


def _drop_replaced(index: OutputIndex, feature_set: FeatureSet) -> FeatureSet:
    """Leave out the videos whose features describe former content. Raises OutputError if no video remains."""
    replaced = ReplacedVideos(index, expects_all=True)
    current = replaced.drop(feature_set.videos)
    replaced.warn("neither compared nor in the keep list")
    if not current:
        raise OutputError(f"{index.name}: all videos have changed since extraction; run `extract --overwrite` on them")
    return replace(feature_set, videos=current)


def _describe_omissions(checked: FeatureSet, against: FeatureSet | None, videos: list[StoredVideo]) -> Iterator[str]:
    """Yield warnings about the videos that were not compared, or not reliably."""
    empty = [video.output.name for video in videos if len(video.times) == 0]
    if empty:
        yield f"entirely blank or silent, and so kept: {pluralize(len(empty), 'video')}, such as {empty[0]}"
    if missing := checked.count_missing():
        yield f"failed or unfinished, and so not in the keep list: {pluralize(missing, 'video')}"
    missing = against.count_missing() if against else 0
    if against and missing:
        root = display_location(against.root)
        yield f"failed or unfinished in {root}, and so not checked against: {pluralize(missing, 'video')}"
    if checked.provenance.settings.get("keyframes") is True:
        yield "re-encoded copies have other keyframes, and may be missed; use `extract --fps` without keyframes"
    if any(video.output.source == video.output.name for video in videos):
        yield "some outputs have no metadata, so they are listed by output name instead of video path"


def _to_pairs(matches: Sequence[Match], videos: Sequence[StoredVideo]) -> tuple[Pair, ...]:
    """Convert matches, which refer to videos by index, to pairs with paths and times, grouped by their original."""

    def locate(video: int, span: tuple[float, float]) -> tuple[str, float | None, float | None]:
        start, end = (None if math.isnan(seconds) else round(seconds, 3) for seconds in span)
        return videos[video].output.source or videos[video].output.name, start, end

    pairs = []
    groups: dict[int, int] = {}  # {index of an original: group number, counting from 0}
    for match in sorted(matches, key=lambda match: match.original):
        group = groups.setdefault(match.original, len(groups))
        duplicate = locate(match.video, match.span)
        original = locate(match.original, match.original_span)
        pairs.append(Pair(*duplicate, *original, match.similarity, group))
    return tuple(pairs)


def _rank_by_folder(videos: Sequence[SavedOutput], folders: Sequence[str | PathLike[str]]) -> dict[SavedOutput, int]:
    """Return the index of the first folder that contains each video, or the number of folders if none does."""
    ranks = dict.fromkeys(videos, len(folders))
    for rank in reversed(range(len(folders))):  # so that earlier folders overwrite later ones
        folder = fspath(folders[rank])
        check_not_empty(Setting("prefer"), folder)
        root = parse_location(canonical_location(str(parse_location(folder))))
        inside = [video for video in videos if _is_below(root, video.source)]
        if not inside:
            raise SettingsError(
                Message("{prefer}: none of the extracted videos is in this folder", prefer=display_location(folder)),
                hints=[f"pass a folder of the video files, which have paths such as {videos[0].source}"],
            )
        ranks.update(dict.fromkeys(inside, rank))
    return ranks


def _is_below(root: Location, path: str) -> bool:
    """Return whether a video, or the target of its link, is below `root`, which must be a resolved path."""
    return any(relative_parent(root, form) is not None for form in (path, canonical_location(path)))


def _list_kept(videos: Sequence[SavedOutput], duplicates: Sequence[StoredVideo]) -> Iterator[Video]:
    """Yield the videos that are not duplicates. A video with duplicate shots is replaced by its other shots."""
    dropped_ranges: dict[SavedOutput, set[tuple[float, ...]]] = defaultdict(set)
    for duplicate in duplicates:
        dropped_ranges[duplicate.output].add(tuple(duplicate.times[0]))  # for a shot, its (start, end)
    by_shot = any(duplicate.is_shot for duplicate in duplicates)
    for output in videos:
        entry = _to_list_entry(output)
        if output not in dropped_ranges:
            yield entry
        elif by_shot:
            features = output.load()
            for start, end in zip(features.start_seconds.tolist(), features.end_seconds.tolist(), strict=True):
                if (start, end) not in dropped_ranges[output]:
                    shot = Video(entry.source, round(start, 6), round(end, 6))
                    # Add the time range to an explicit ID, so that the shots get distinct names.
                    yield replace(shot, id=shot.named(entry.id)) if entry.id else shot


def _to_list_entry(output: SavedOutput) -> Video:
    """Return a `Video` that resolves to the same output name when it is extracted again."""
    path = output.source or output.name
    name = PurePosixPath(output.name).name
    segment = output.metadata.source.segment
    start = end = None
    if segment:
        start = float(segment.start)
        end = None if segment.end is None else float(segment.end)
    video = Video(path, start_seconds=start, end_seconds=end)
    stem = PureWindowsPath(path).stem  # accepts both separators
    return video if video.named(stem) == name else replace(video, id=name)
