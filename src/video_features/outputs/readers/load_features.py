"""`load_features` and `iter_features`, the public functions that read saved features."""

import logging
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice
from operator import attrgetter
from os import PathLike, fspath
from pathlib import PurePath
from typing import TYPE_CHECKING, Any, Literal, get_args, overload

from ..._utils.hints import names_unsupported_libraries
from ...errors import OutputError, SettingsError, escape_unprintable, short_repr
from ...messages import Message, Setting
from ...model_info.model_catalog import WELL_KNOWN
from ...results import Features, LazyArrays, LazyFeatures
from ...results.selectors import name_model, suggest_selector
from ...settings import unknown_name_message
from ...settings.validation import find_close_names
from ...storage.paths.locations import EMPTY_PATH_MESSAGE, Location, display_location, parse_location, split_location
from ..comparison.differences import get_kind
from ..comparison.one_kind import Mixture, find_kind
from .base import SavedOutput
from .index import NO_OUTPUTS_HINT, OutputIndex, open_any_folder, prefer_entire_videos, warn_if_changed
from .layouts.discovery import (
    is_folder,
    is_output_file_in,
    iter_named_outputs,
    iter_outputs,
    list_outputs,
    list_outputs_of_file,
)
from .omissions import Omissions
from .recent_indexes import note_listing, use_recent_index
from .videos.namesakes import find_namesake, fits_other_members
from .videos.saved_videos import SavedVideo, drop_copies
from .videos.video_names import list_likely_output_names

if TYPE_CHECKING:
    import torch

log = logging.getLogger(__name__)

ArrayLibrary = Literal["numpy", "torch"]
ARRAY_LIBRARIES = get_args(ArrayLibrary)
MAX_HINT_OUTPUTS = 1000  # an error message looks through at most this many outputs for a name to suggest


@overload
def load_features(
    folder: str | PathLike[str],
    *,
    video: str | PathLike[str] | None = ...,
    feature: str | None = ...,
    to: Literal["numpy"] = ...,
) -> Features: ...
@overload
def load_features(
    folder: str | PathLike[str],
    *,
    video: str | PathLike[str] | None = ...,
    feature: str | None = ...,
    to: Literal["torch"],
) -> Features[torch.Tensor]: ...
@names_unsupported_libraries
def load_features(
    folder: str | PathLike[str],
    *,
    video: str | PathLike[str] | None = None,
    feature: str | None = None,
    to: ArrayLibrary = "numpy",
) -> Features[Any]:
    """Load the saved features of one video.

    Values in `.npy` files are memory-mapped, so they may be larger than RAM. A `.npy` file in object storage is
    downloaded on first access to a temporary file, which lives as long as the features. Other formats are read into
    memory.

    Outputs of the reference tool, v-iashin/video_features, have no metadata. Their `record`, `source` and `model_name`
    are inferred from the file and folder names, and missing timestamps are NaN.

    Examples:
        ```python
        features = load_features("output/clip/ViT-B_32/video_clip.npy")
        features = load_features("output", video="videos/video.mp4", feature="clip")  # the same
        features.embeddings, features.start_seconds
        ```

    Args:
        folder: A folder that contains the output, or any of its files (such as `video_clip.npy`,
            `video_timestamps_ms.npy` or `video_clip.json`). A local path or an object storage URL (`s3://…`).
        video: The video, if `folder` has several: its path or URL (`videos/a.mp4`, or `videos/a.mp4 [1-3 s]` for a
            segment), the end of its path, or its output name (`a` or `folder/a`). See `OutputIndex.find`.
        feature: The name that was given to `extract`, if `folder` has several features of the video: a feature
            ("clip"), a model ("facebook/dinov2-small") or a well-known name ("dinov2").
        to: "numpy", or "torch" for tensors that share the memory maps. Modifying them does not change the files.

    Raises:
        OutputError: The output is missing, unfinished or damaged, or several outputs match.
    """
    location = _parse_arguments(folder, to)
    video = None if video is None else _parse_video(video)
    omissions = Omissions()
    outputs = _find_outputs(location, video, feature, omissions)
    omissions.report(is_fatal=False)
    path_text = display_location(location)
    if len(outputs) > 1:
        raise OutputError(f"{path_text}: {_describe_ambiguity(*outputs[:2])}, or load all of them with iter_features")
    if not outputs:
        reason = None if video is None else _explain_missing(location, video, feature)
        if reason is not None:
            raise OutputError(f"{path_text}: {reason}")
        filters = "".join(f" of {display_location(name)!r}" for name in (feature, video) if name is not None)
        hint = _suggest_arguments(location, video, feature, omissions)
        raise OutputError(f"{path_text}: no finished outputs{filters} were found in this folder or below it{hint}")
    warn_if_changed(outputs[0])
    features = _load_as(outputs[0], to)
    return features.with_name(features.name, feature)


def _find_outputs(
    location: Location, video: str | None, feature: str | None, omissions: Omissions | None = None
) -> list[SavedOutput]:
    """Return the outputs that match the arguments of `load_features`. Avoids listing the folder if possible."""
    if video is not None and is_output_file_in(location, video):  # `video` names a feature file, and not a video
        location, video = parse_location(video), None
    if not is_folder(location):  # a single output file
        return _select_outputs(OutputIndex(split_location(location)[0], list_outputs_of_file(location)), video, feature)
    if video is None:
        # Several matches are an error, so list only as many as the error message needs.
        matching = (output for output in iter_outputs(location, omissions) if output.matches(feature))
        return _select_outputs(OutputIndex(location, list(islice(matching, MAX_HINT_OUTPUTS))), None, feature)
    with use_recent_index(location) as index:
        if index is not None:
            return _select_outputs(index, video, feature)
    found = _find_by_output_name(location, video, feature)
    if found is not None:
        return found
    return _select_outputs(OutputIndex(location, list_outputs(location, omissions=omissions)), video, feature)


def _find_by_output_name(folder: Location, video: str, feature: str | None) -> list[SavedOutput] | None:
    """Look for a video's outputs under their likely file names. Return None if the caller must list all outputs."""
    for outputs in iter_named_outputs(folder, list_likely_output_names(video), feature, partial(note_listing, folder)):
        match = OutputIndex(folder, [output for output in outputs if output.matches(feature)]).match(video)
        # The name is ambiguous if it also fits other files in an archive, as `a` fits `a.left.mp4` and `a.right.mp4`.
        if any(fits_other_members(folder, video, saved_video.path) for saved_video in match.videos):
            return None
        # Other outputs may fit better if the match is inexact, or if another file has taken the video's path.
        if not match.is_exact or any(saved_video.looks_changed for saved_video in match.videos):
            continue
        found = _list_fitting_outputs(prefer_entire_videos(match.videos), video, feature)
        # A namesake is another video whose path ends with the same name. Subfolders are checked here.
        if len(found) == 1 and match.namesake is None:
            _warn_about_nested_namesake(folder, video, found[0])
        return found
    return None


def _warn_about_nested_namesake(folder: Location, video: str, output: SavedOutput) -> None:
    """Warn if `video` is a bare file name that also fits an output in a subfolder."""
    if PurePath(video).name == video:
        namesake = find_namesake(output)
        if namesake is not None:
            OutputIndex(folder, [output, namesake]).match(video)  # logs the warning


def _select_outputs(index: OutputIndex, video: str | None, feature: str | None) -> list[SavedOutput]:
    """Filter outputs by video and by feature. An argument that is None matches everything."""
    if video is None:
        return _list_fitting_outputs(sorted(index.videos, key=attrgetter("name")), None, feature)
    match = index.match(video)
    # In a foreign match, only the ends of the paths agree, as for a path from another machine.
    # Such a match is used, with a warning, only if it leads to a single file.
    if match.is_foreign and len({saved_video.file_key for saved_video in match.videos}) == 1:
        index.match_paths([video])  # warns that only the end of the path matches
    videos = []
    for saved_video in match.videos:
        if any(output.matches(feature) for output in saved_video.all_outputs):
            videos.append(saved_video)
    return _list_fitting_outputs(prefer_entire_videos(videos), video, feature)


def _list_fitting_outputs(videos: Sequence[SavedVideo], name: str | None, feature: str | None) -> list[SavedOutput]:
    """Return each video's outputs of `feature`.

    If some outputs have the output name `name`, only they are returned, even if the video has since been renamed.
    """
    found = []
    for video in videos:
        current = [output for output in video.all_outputs if output.matches(feature)]
        former = [output for output in video.former_copies if output.matches(feature)]
        named = [output for output in (*current, *former) if output.name == name]
        found += drop_copies(named or current)
    return found


def _parse_video(video: object) -> str:
    if not isinstance(video, (str, PathLike)) or not fspath(video) or "\0" in fspath(video):
        raise SettingsError(f"video must be a path or an output name, got {short_repr(video)}")
    return fspath(video)


def _explain_missing(location: Location, video: str, feature: str | None) -> str | None:
    """Return the logged reason why a video has no output, if there is one."""
    if not is_folder(location):
        return None
    with use_recent_index(location) as recent:
        index = recent or OutputIndex(location, list_outputs(location, omissions=Omissions()))
        return index.explain_missing(video, feature)


def _suggest_arguments(location: Location, video: str | None, feature: str | None, omissions: Omissions) -> str:
    """Return the hint for a "not found" error: similar `video` and `feature` arguments that would find an output."""
    examples = []
    if video is not None and feature is not None:
        video_outputs = _find_outputs(location, video, None)
        if video_outputs:
            examples.append((display_location(video), _find_closest_selector(feature, video_outputs)))
    if feature is not None:
        feature_outputs = _find_outputs(location, None, feature)
        if feature_outputs:
            examples.append((_find_closest_name(video, feature_outputs), feature))
    if not examples:
        outputs = _find_outputs(location, None, None)
        if not outputs:
            return "; " + "; ".join(omissions.list_warnings() or [NO_OUTPUTS_HINT])
        name = _find_closest_name(video, outputs)
        examples.append((name, _find_closest_selector(feature, [item for item in outputs if item.name == name])))
    calls = " or ".join(f"video={name!r}, feature={selector!r}" for name, selector in examples)
    return f"; it has, for example, {calls}"


def _find_closest_name(video: str | None, outputs: list[SavedOutput]) -> str:
    names = [output.name for output in outputs]
    return (find_close_names(PurePath(video or "").stem, names) or names)[0]


def _find_closest_selector(feature: str | None, outputs: list[SavedOutput]) -> str:
    selectors = [suggest_selector(output.feature, output.model_name) for output in outputs]
    names = [*selectors, *(name for name in WELL_KNOWN if any(output.matches(name) for output in outputs))]
    return (find_close_names(str(feature or ""), names) or names)[0]


def _list_selectors(*outputs: SavedOutput) -> str:
    """Return a hint such as `feature='a' or feature='b'`, with the argument that selects each output's model."""
    is_one_feature = len({output.feature for output in outputs}) == 1
    names = (output.model_name if is_one_feature else output.model_label for output in outputs)
    return " or ".join(f"feature={name!r}" for name in names if name)


def _describe_ambiguity(first: SavedOutput, second: SavedOutput) -> str:
    """Say how two matching outputs differ, and how to choose one."""
    if first.name != second.name:
        return f"has several videos, such as {first.name!r} and {second.name!r}; choose one with video={first.name!r}"
    if first.feature != second.feature:
        return (
            f"has several features of {first.name!r}, such as {first.feature} and {second.feature}; "
            f"choose one with feature={suggest_selector(first.feature, first.model_name)!r}"
        )
    if first.model_name != second.model_name:
        return (
            f"has several {first.feature} models for {first.name!r}; choose one with {_list_selectors(first, second)}"
        )
    files = " and ".join(display_location(output.files[0]) for output in (first, second))
    return f"has several {first.feature} outputs of {first.name!r}, such as {files}; pass one of these as the path"


@overload
def iter_features(
    folder: str | PathLike[str], feature: str | None = ..., *, to: Literal["numpy"] = ...
) -> Iterator[Features]: ...
@overload
def iter_features(
    folder: str | PathLike[str], feature: str | None = ..., *, to: Literal["torch"]
) -> Iterator[Features[torch.Tensor]]: ...
@names_unsupported_libraries
def iter_features(
    folder: str | PathLike[str], feature: str | None = None, *, to: ArrayLibrary = "numpy"
) -> Iterator[Features[Any]]:
    """Iterate over all finished outputs in a folder, sorted by subfolder and name.

    A video that was renamed and extracted again is yielded once, under its new name. Logs a warning if the folder has
    no outputs, or if videos of its runs have failed or are not extracted yet.

    `name`, `source`, `feature`, `model_name`, `record` and `shapes` come from the metadata alone. The arrays are read
    on first access, which raises OutputError if they are damaged.

    Examples:
        ```python
        for features in iter_features("output", "clip"):
            print(features.name, features.model_name, len(features))
        ```

    Args:
        folder: The `output` of a run, or a folder inside it. A local path or an object storage URL.
        feature: Yield only this feature, model or well-known name, as in `load_features`. Warns if it matches several
            models. By default, all features.
        to: "numpy" or "torch", as in `load_features`.

    Raises:
        OutputError: The folder does not exist, or holds only other features.
    """
    location = _parse_arguments(folder, to)
    if not is_folder(location):
        raise OutputError(
            f"{display_location(location)}: expected a folder, found a file; use load_features for a file"
        )
    return _iter_lazy_features(location, feature, to)


def _iter_lazy_features(folder: Location, feature: str | None, to: str) -> Iterator[Features]:
    index = open_any_folder(folder)
    index.warn_about_changed()
    listed = index.listing.outputs
    wanted = [position for position, output in enumerate(listed) if output.matches(feature)]
    if listed and not wanted:
        available = ", ".join(sorted({suggest_selector(output.feature, output.model_name) for output in listed}))
        raise OutputError(f"{display_location(folder)}: no outputs of {feature!r}, only of {available}")
    index.warn_about_unfinished({listed[position].model_label for position in wanted})
    _warn_about_mixed_outputs(index, wanted, feature)
    for output in index.listing.iter_current_outputs(wanted):
        features = LazyFeatures(partial(_load_as, output, to), output.metadata_json, reads_predictions=True)
        yield features.with_name(output.name)


def _warn_about_mixed_outputs(index: OutputIndex, positions: Sequence[int], feature: str | None) -> None:
    """Warn if `feature` matches several models, and for each model whose outputs hold several kinds of value."""
    by_label = defaultdict[str, list[int]](list)
    for position in positions:
        by_label[index.listing.outputs[position].model_label].append(position)
    if feature is not None and len(by_label) > 1:
        first, second, *_ = (index.listing.outputs[of_model[0]] for of_model in by_label.values())
        message = "%s: %r matches several models, whose embeddings are not comparable; choose one, such as %s"
        log.warning(message, index.name, feature, _list_selectors(first, second))
    for label, of_model in by_label.items():
        if len({get_kind(provenance) for provenance in index.listing.kinds[label]}) == 1:
            continue
        mixture = find_kind(list(index.listing.iter_current_outputs(of_model)))
        if isinstance(mixture, Mixture):
            cause = f"{index.name}: {mixture.describe()}, so their features of {name_model(label)} are not comparable"
            log.warning("%s; use a separate output folder for each run", escape_unprintable(cause))


def _load_as(output: SavedOutput, to: str) -> Features:
    features = output.load().with_name(output.name)
    if to == "numpy":
        return features
    import torch

    return replace(features, values=LazyArrays.wrap(features.values).with_converter(torch.from_numpy))


def _parse_arguments(path: str | PathLike[str], to: str) -> Location:
    if to == "pandas":
        raise SettingsError("to must be numpy or torch; for a DataFrame, omit it and call features.to_pandas()")
    if to not in ARRAY_LIBRARIES:
        raise SettingsError(unknown_name_message("to", to, ARRAY_LIBRARIES))
    if not fspath(path).strip():
        raise SettingsError(Message("{}: {}", Setting("folder"), EMPTY_PATH_MESSAGE))
    return parse_location(path)
