"""Finds the files of finished outputs in any format, for `OutputIndex`. No arrays are read."""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import takewhile
from pathlib import Path

from ...errors import DamagedError, OutputError
from ...storage import open_storage
from ...storage.locations import (
    Location,
    describe_stat_error,
    display_location,
    join_location,
    relative_parent,
    split_location,
)
from ..datasets.dataset import SHARD_NAME_PATTERN, UNPACKED_FOLDER
from ..formats import DATASET_FORMAT_SUFFIXES, SIDECAR_SUFFIX, find_dataset_format, list_array_formats
from .base import SavedOutput
from .dataset_outputs import iter_dataset_outputs, list_shard_outputs
from .output_folder import ListingCache, OutputFolder
from .reference_outputs import iter_reference_outputs
from .sidecar_outputs import (
    SidecarOutput,
    find_array_files,
    iter_sidecars,
    list_formats_by_preference,
    list_possible_files,
    read_sidecar,
)

DATASET_SUFFIXES = tuple(DATASET_FORMAT_SUFFIXES.values())
RERUN_HINT = "rerun the command that wrote them"


def iter_outputs(
    location: Location,
    cache: ListingCache | None = None,
    *,
    subfolders: Collection[str] | None = None,
    with_unfinished: bool = False,
) -> Iterator[SavedOutput]:
    """Lazily yield the finished outputs in a folder and its subfolders. Raises OutputError if it is not a folder.

    Args:
        cache: Pass the same one, initially `{}`, to repeated calls for one folder, so that only changed files are read.
        subfolders: Look only into these subfolders.
        with_unfinished: Also yield the outputs that have lost some of their arrays.
    """
    if not is_folder(location):
        raise OutputError(f"{display_location(location)}: expected a folder, found a file")
    root = OutputFolder(open_storage(location), cache=cache, with_unfinished=with_unfinished)
    if subfolders is None:
        return _walk_outputs(root)
    return _walk_subfolders(folder for folder in root.list_subfolders() if folder.name in subfolders)


def iter_named_outputs(location: Location, names: Sequence[str]) -> Iterator[list[SavedOutput]]:
    """Yield lists with the outputs that may have one of `names`: first a quick guess, then all of them.

    Neither reads the sidecars of other videos.
    """
    folder = OutputFolder(open_storage(location), cache=_get_listing_cache(location))
    yield list(_walk_outputs(folder, videos=names, try_default_path=True))
    yield list(_walk_outputs(folder, videos=names))


def is_output_file_in(folder: Location, path: str) -> bool:
    """Return whether `path` is below `folder` and has the suffix of a file of saved features."""
    return path.endswith((SIDECAR_SUFFIX, *_list_array_suffixes())) and relative_parent(folder, path) is not None


def list_outputs_of_file(location: Location) -> Sequence[SavedOutput]:
    """Return the output that an array or a sidecar belongs to, or the outputs in a shard."""
    parent, name = split_location(location)
    if find_dataset_format(name) is not None and not _is_array_file(name):
        return list_shard_outputs(parent, name)
    return [_find_output_of_file(OutputFolder(open_storage(parent)), name)]


@lru_cache(maxsize=4)
def _get_listing_cache(location: Location) -> ListingCache:
    """A program that loads one video by name will load more, so the shard indexes are kept between calls."""
    return {}


def _walk_outputs(
    folder: OutputFolder, seen_ids: Collection[str] = (), videos: Sequence[str] = (), *, try_default_path: bool = False
) -> Iterator[SavedOutput]:
    """Yield the finished outputs in a folder and its subfolders.

    Args:
        seen_ids: See `iter_dataset_outputs`.
        videos: If given, outputs with other names may be skipped.
        try_default_path: Do not list a folder that has one of `videos` at the path where a run writes it.
    """
    if try_default_path:
        for video in videos:
            if at_default_path := _find_at_default_path(folder, video):
                yield from at_default_path
                return
    if any(name.endswith(DATASET_SUFFIXES) for name in folder.files):
        outputs = list(iter_dataset_outputs(folder, seen_ids))
        seen_ids = {*seen_ids, *(output.version for output in outputs)}
        stems = tuple(map(posixpath.basename, videos))
        yield from (output for output in outputs if not videos or posixpath.basename(output.name).startswith(stems))
    if videos:
        # Include the files of `v` when looking for `v_end`, see `get_colliding_names`.
        prefixes = tuple(f"{posixpath.basename(video).removesuffix('_end')}_" for video in videos)
        names = tuple(name for name in folder.files if name.startswith(prefixes))
        yield from _iter_array_outputs(OutputFolder(folder.storage, folder.name, only_files=names))
    else:
        yield from _iter_array_outputs(folder)
    yield from _walk_subfolders(folder.list_subfolders(), seen_ids, videos, try_default_path=try_default_path)


def _walk_subfolders(
    folders: Iterable[OutputFolder],
    seen_ids: Collection[str] = (),
    videos: Sequence[str] = (),
    *,
    try_default_path: bool = False,
) -> Iterator[SavedOutput]:
    for folder in folders:
        with folder.skipping_forbidden():
            yield from _walk_outputs(folder, seen_ids, videos, try_default_path=try_default_path)


def _iter_array_outputs(folder: OutputFolder) -> Iterator[SavedOutput]:
    """Yield the outputs in a folder that have one file per array, with or without a sidecar."""
    formats = list_formats_by_preference()
    sidecars = []
    others = set(folder.files)  # the files that belong to no sidecar
    for name, stem, metadata in iter_sidecars(folder):
        sidecars.append((stem, metadata))
        others.discard(name)
        found = find_array_files(folder, stem, metadata, formats)
        if found is not None:
            format, files = found
            others.difference_update(files)
            yield SidecarOutput(folder, name, stem, metadata, format)
        elif folder.with_unfinished:
            yield SidecarOutput(folder, name, stem, metadata, formats[0])
    if any(name.endswith(format.suffix) for name in others for format in formats):
        for stem, metadata in sidecars:  # copies in other formats, and unfinished outputs
            others -= list_possible_files(stem, metadata)
        yield from iter_reference_outputs(folder, sorted(others))


def _find_at_default_path(folder: OutputFolder, video: str) -> list[SavedOutput]:
    """Return a video's outputs if the folder is `FEATURE/` or `FEATURE/MODEL/` and has the video's sidecar."""
    if folder.storage.list_folder(folder.path(UNPACKED_FOLDER)):  # a dataset in the same folder may have the video, too
        return []
    subfolder, stem = posixpath.split(video)
    parent = OutputFolder(folder.storage, folder.path(subfolder).rstrip("/"))
    candidates = [f"{stem}_{feature}{SIDECAR_SUFFIX}" for feature in folder.parts[-2:]]
    for name in parent.restrict_to(candidates).sorted_files:
        sidecar = read_sidecar(parent, name)
        if sidecar is not None:
            return list(_iter_array_outputs(parent.restrict_to([name, *list_possible_files(*sidecar)])))
    return []


def _is_array_file(name: str) -> bool:
    """A plug-in's single-array format may have the same suffix as a dataset format."""
    return not SHARD_NAME_PATTERN.fullmatch(name) and name.endswith(_list_array_suffixes())


def _list_array_suffixes() -> tuple[str, ...]:
    return tuple(format.suffix for format in list_array_formats())


def _find_output_of_file(folder: OutputFolder, name: str) -> SavedOutput:
    """Return the output that a file belongs to. Raises OutputError if there is none, or if it is unfinished."""
    location = display_location(join_location(folder.location, name))
    is_sidecar = name.endswith(SIDECAR_SUFFIX)
    candidates = [name] if is_sidecar else _rank_candidate_sidecars(name, folder.sorted_files)
    for candidate in candidates:
        sidecar = read_sidecar(folder, candidate)
        if sidecar is None or name not in {candidate, *list_possible_files(*sidecar)}:
            continue
        found = find_array_files(folder, *sidecar, list_formats_by_preference(Path(name).suffix))
        if found is None:
            raise OutputError(f"{location}: the outputs are unfinished, some files are missing; {RERUN_HINT}")
        return SidecarOutput(folder, candidate, *sidecar, found[0])
    if is_sidecar:
        raise DamagedError.at(location, "not a metadata file of saved features, or damaged")
    for output in iter_reference_outputs(folder, folder.sorted_files, include=name):
        if name in output.names.values():
            return output
    suffixes = _list_array_suffixes()
    if name.endswith(suffixes):
        raise OutputError(f"{location}: the outputs are unfinished, they have no metadata file; {RERUN_HINT}")
    raise OutputError(
        f"{location}: not a file of saved features: expected {', '.join(suffixes)} or {SIDECAR_SUFFIX}; "
        f"for the features of a video, pass the output folder too: load_features('output', video={location!r})"
    )


def _rank_candidate_sidecars(name: str, names: Iterable[str]) -> list[str]:
    """Return the sidecars that share leading `_`-separated words with a file name, the most shared words first.

    Ranking by name avoids reading thousands of sidecars such as `video_0001_clip.json`.
    """

    def count_shared_words(sidecar: str) -> int:
        pairs = zip(name.split("_"), sidecar.split("_"), strict=False)
        return sum(1 for _ in takewhile(lambda pair: pair[0] == pair[1], pairs))

    sidecars = (other for other in names if other.endswith(SIDECAR_SUFFIX) and count_shared_words(other))
    return sorted(sidecars, key=count_shared_words, reverse=True)


def is_folder(location: Location) -> bool:
    """Return whether a location is a folder rather than a file. Raises OutputError if it does not exist."""
    if isinstance(location, Path):
        try:
            location.stat()
        except (OSError, ValueError) as error:
            cause = describe_stat_error(location, error).replace("file", "file or folder")
            raise OutputError(f"{location}: {cause}") from None
        return location.is_dir()
    parent, name = split_location(location)
    is_bucket = str(parent).endswith("/")
    if not is_bucket and name in OutputFolder(open_storage(parent)).files:
        return False
    folder = OutputFolder(open_storage(location))
    if not folder.files and not folder.list_subfolders():  # object storage has no empty folders
        raise OutputError(f"{display_location(location)}: no such file or folder")
    return True
