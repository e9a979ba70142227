"""Finds the files of finished outputs in any format, for `OutputIndex`. No arrays are read."""

import posixpath
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import islice, repeat, takewhile
from pathlib import Path
from stat import S_ISDIR

from ....errors import DamagedError, OutputError
from ....storage import open_storage
from ....storage.mounts import updates_folder_times
from ....storage.paths.locations import (
    Location,
    describe_stat_error,
    display_location,
    join_location,
    relative_parent,
    split_location,
)
from ....storage.replaced_storage import REPLACED_SUFFIX
from ...datasets.dataset import SHARD_NAME_PATTERN, UNPACKED_FOLDER
from ...formats import DATASET_FORMAT_SUFFIXES, SIDECAR_SUFFIX, BundleFormat, find_dataset_format, list_array_formats
from ...run_log import RUNS_FOLDER
from ..base import SavedOutput
from ..caching.cached_folder import CachedFolder
from ..caching.catalog import Catalog, FolderListing, hash_file_states, make_key, open_catalog
from ..caching.catalog_entry import CatalogEntry
from ..omissions import Omissions
from .dataset_outputs import iter_dataset_outputs, list_shard_outputs
from .incomplete_outputs import record_incomplete_outputs
from .reference_outputs import ReferenceOutput, iter_reference_outputs
from .sidecar_outputs import (
    SidecarOutput,
    find_array_format,
    iter_sidecars,
    list_formats_by_preference,
    list_possible_files,
    read_sidecar,
    respell_like_arrays,
)

DATASET_SUFFIXES = tuple(DATASET_FORMAT_SUFFIXES.values())
RERUN_HINT = "rerun the command that wrote them"

# Keeps the latest catalogs in memory, so that loading videos one by one does not read the shard indexes each time.
_recent_catalogs = deque[Catalog](maxlen=4)


def list_outputs(
    root: Location,
    *,
    subfolders: Collection[str] | None = None,
    required: Collection[str] = (),
    with_unfinished: bool = False,
    trusts_folders: bool = False,
    limit: int | None = None,
    omissions: Omissions | None = None,
    checks_root: bool = True,
) -> list[SavedOutput]:
    """Return the finished outputs in a folder and its subfolders, and bring its catalog up to date.

    Args:
        subfolders: Look only into these subfolders.
        required: The folders within `subfolders`, such as `clip/RN50`, in which a permission error is raised.
        with_unfinished: Also return the outputs that have lost some of their arrays.
        trusts_folders: Use the cached listing of a folder whose modification time is unchanged. The cached listing
            misses files that were edited in place and arrays without a sidecar, so the caller must verify the outputs
            that it uses.
        limit: Stop after this many outputs.
        omissions: Records what is left out. A cached listing does not show that, see `trusts_folders`.
        checks_root: Check that `root` is a folder, which costs two requests in object storage.

    Raises:
        OutputError: `root` is not a folder, or a part of it cannot be read.
    """
    if checks_root:
        _check_is_folder(root)
    catalog = open_catalog(root)
    catalog.entries.read_new_files()
    trusts_folders = trusts_folders and isinstance(root, Path) and updates_folder_times(root / RUNS_FOLDER)
    folder = CachedFolder(open_storage(root), "", catalog, None, with_unfinished, trusts_folders, omissions)
    if subfolders is None:
        found = _walk_outputs(folder)
    else:
        chosen = [subfolder for subfolder in folder.list_subfolders() if subfolder.name in subfolders]
        found = _walk_subfolders(replace(subfolder, required=tuple(required)) for subfolder in chosen)
    outputs = list(islice(found, limit))
    # A listing that `limit` has cut short does not show which cached entries are stale.
    is_complete_listing = len(outputs) != limit
    if is_complete_listing:
        catalog.forget_others([output.entry for output in outputs])
    catalog.save()
    return outputs


def iter_outputs(
    location: Location, omissions: Omissions | None = None, *, required: tuple[str, ...] = ()
) -> Iterator[SavedOutput]:
    """Yield the finished outputs below a folder lazily, for callers that may stop early. Sidecars are not cached."""
    _check_is_folder(location)
    return _walk_outputs(CachedFolder(open_storage(location), omissions=omissions, required=required))


def list_first_outputs(root: Location, subfolder: str, count: int) -> list[SavedOutput]:
    """Return up to `count` outputs in a subfolder, without reading the sidecars of the others."""
    catalog = open_catalog(root)
    outputs = list(islice(_walk_outputs(CachedFolder(open_storage(root), subfolder, catalog, batch_size=count)), count))
    catalog.save()
    return outputs


def list_subfolder_outputs(root: Location, subfolder: str, *, with_unfinished: bool = False) -> list[SavedOutput]:
    """Return the outputs that a subfolder has now. Sidecars that may not be read are left out, with a warning."""
    catalog = open_catalog(root)
    outputs = list(_walk_outputs(CachedFolder(open_storage(root), subfolder, catalog, with_unfinished=with_unfinished)))
    catalog.save()
    return outputs


def iter_named_outputs(
    location: Location,
    names: Sequence[str],
    feature: str | None,
    on_listing: Callable[[CachedFolder, int], object] | None = None,
) -> Iterator[list[SavedOutput]]:
    """Yield two lists of the outputs that may have one of `names`, without reading the sidecars of other videos.

    The first list is quick, because it tries the paths where a run would write the outputs. The second list comes from
    a search of all folders, and is computed only if the caller asks for it. See `CachedFolder` for `on_listing`.
    """
    _recent_catalogs.append(open_catalog(location))  # keeps the catalog in memory for the next call
    folder = CachedFolder(open_storage(location), on_listing=on_listing)
    guessed: list[SavedOutput] = []
    # A plain feature name, such as `clip`, is also the name of the subfolder with its outputs.
    if feature is not None and feature.isidentifier():
        guessed += _walk_subfolders([folder.get_subfolder(feature)], videos=names, try_default_path=True)
    yield guessed or list(_walk_outputs(folder, videos=names, try_default_path=True))
    yield list(_walk_outputs(folder, videos=names))


def _check_is_folder(location: Location) -> None:
    if not is_folder(location):
        raise OutputError(f"{display_location(location)}: expected a folder, found a file")


def is_output_file_in(folder: Location, path: str) -> bool:
    """Return whether `path` is below `folder` and has the suffix of a file of saved features."""
    return path.endswith((SIDECAR_SUFFIX, *_list_array_suffixes())) and relative_parent(folder, path) is not None


def list_outputs_of_file(location: Location) -> Sequence[SavedOutput]:
    """Return the output that an array or a sidecar belongs to, or the outputs in a shard."""
    parent, name = split_location(location)
    name = name.removesuffix(REPLACED_SUFFIX)
    if find_dataset_format(name) is not None and not _is_array_file(name):
        return list_shard_outputs(parent, name)
    folder = CachedFolder(open_storage(parent))
    return [_guess_output_of_file(folder, name) or _find_output_of_file(folder, name)]


def _guess_output_of_file(folder: CachedFolder, name: str) -> SavedOutput | None:
    """Return the finished output of a local file without listing its folder, if the sidecar has the usual name."""
    if folder.local_path is None:  # each guess would take a request
        return None
    stem, suffix = posixpath.splitext(name)
    words = stem.split("_")
    # The file is `VIDEO_KEY.npy`, and the sidecar `VIDEO_FEATURE.json`. Each part may have underscores. The feature is
    # the name of one of the folders above.
    videos = ["_".join(words[:count]) for count in range(len(words) - 1, 0, -1)]
    stems = [stem, *(f"{video}_{feature}" for video in videos for feature in reversed(folder.parts[1:]))]
    for sidecar in (stem + SIDECAR_SUFFIX for stem in stems):
        entry = read_sidecar(folder, sidecar) if folder.get_file_version(sidecar) else None
        files = set() if entry is None else {sidecar, *list_possible_files(entry)}
        if entry is not None and name in files:
            restricted = folder.restrict_to(files)
            format = find_array_format(restricted, entry, list_formats_by_preference(suffix))
            return None if format is None else SidecarOutput(entry, restricted, format)
    return None


def _walk_outputs(
    folder: CachedFolder, seen_ids: Collection[str] = (), videos: Sequence[str] = (), *, try_default_path: bool = False
) -> Iterator[SavedOutput]:
    """Yield the finished outputs in a folder and its subfolders.

    Args:
        seen_ids: The IDs of the dataset entries that a parent folder has already yielded.
        videos: If given, outputs with other names may be skipped.
        try_default_path: Do not list a folder that has one of `videos` at the path where a run writes it.
    """
    if try_default_path:
        for video in videos:
            if at_default_path := _find_at_default_path(folder, video):
                yield from at_default_path
                return
    # Read the version before listing the folder. A file that appears meanwhile then invalidates the cached listing.
    version = _get_folder_version(folder)
    cached_listing = _recall_listing(folder, version) if folder.trusts_folders else None
    if cached_listing is not None:
        cached_outputs, subfolders = cached_listing
        yield from cached_outputs
        yield from _walk_subfolders(subfolders, seen_ids)
        return
    # A dataset format, such as Parquet, stores many videos per file. The listing of such a folder is not cached.
    has_datasets = any(map(str.endswith, folder.files, repeat(DATASET_SUFFIXES)))
    if has_datasets:
        outputs = list(iter_dataset_outputs(folder, seen_ids))
        folder.note_listing(len(outputs))
        seen_ids = {*seen_ids, *(output.version for output in outputs)}
        stems = tuple(map(posixpath.basename, videos))
        yield from (output for output in outputs if not videos or output.entry.stem.startswith(stems))
    if videos:
        yield from _iter_array_outputs(_restrict_to_videos(folder, videos))
    else:
        yield from _iter_array_outputs(folder, None if has_datasets else version)
    yield from _walk_subfolders(folder.list_subfolders(), seen_ids, videos, try_default_path=try_default_path)


def _get_folder_version(folder: CachedFolder) -> int | None:
    """Return a number that changes when a file is added or removed, or None if the listing cannot be cached."""
    if folder.catalog is None or folder.local_path is None:
        return None
    return hash_file_states([folder.local_path])


def _restrict_to_videos(folder: CachedFolder, videos: Sequence[str]) -> CachedFolder:
    """Return a view of a folder with only the files that may belong to these output names."""
    # Include the files of `v` when looking for `v_end`, see `get_colliding_names`.
    prefixes = tuple(f"{posixpath.basename(video).removesuffix('_end')}_" for video in videos)
    names = tuple(name for name in folder.files if name.startswith(prefixes))
    return CachedFolder(folder.storage, folder.name, only_files=names)


def _recall_listing(folder: CachedFolder, version: int | None) -> tuple[list[SavedOutput], list[CachedFolder]] | None:
    """Return the outputs and the subfolders of a folder, if the catalog has them for this version."""
    assert folder.catalog is not None
    listing = folder.catalog.folders.get(make_key(folder.name))
    if listing is None or listing.version != version:
        return None
    entries = folder.catalog.get_entries(listing.entry_keys)
    format = list_formats_by_preference(listing.suffix)[0]
    if entries is None:
        return None
    subfolders = [folder.get_subfolder(name) for name in listing.subfolders]
    return [SidecarOutput(entry, folder, format) for entry in entries], subfolders


def _remember_listing(folder: CachedFolder, version: int, outputs: Sequence[SidecarOutput]) -> None:
    assert folder.catalog is not None
    # A listing is cached only if all of its outputs have the same format.
    suffix, *other_suffixes = {output.format.suffix for output in outputs} or {""}
    subfolders = [posixpath.basename(subfolder.name) for subfolder in folder.list_subfolders()]
    listing = FolderListing(
        make_key(folder.name), version, [output.entry.key for output in outputs], suffix, subfolders
    )
    if not other_suffixes and listing != folder.catalog.folders.get(listing.key):
        folder.catalog.folders.add(listing)


def _walk_subfolders(
    folders: Iterable[CachedFolder],
    seen_ids: Collection[str] = (),
    videos: Sequence[str] = (),
    *,
    try_default_path: bool = False,
) -> Iterator[SavedOutput]:
    for folder in folders:
        try:
            yield from _walk_outputs(folder, seen_ids, videos, try_default_path=try_default_path)
        except OutputError as error:
            folder.raise_unless_forbidden(error)


def _iter_array_outputs(folder: CachedFolder, version: int | None = None) -> Iterator[SavedOutput]:
    """Yield the outputs in a folder that have files per video, with or without a sidecar.

    Args:
        version: A number that changes with the folder's files. If given, the listing is stored in the catalog.
    """
    formats = list_formats_by_preference()
    sidecars = sorted([name for name in folder.files if name.endswith(SIDECAR_SUFFIX)])
    entries, finished, unfinished = [], [], []
    for entry in iter_sidecars(folder, sidecars):
        format = find_array_format(folder, entry, formats)
        if format is None:  # no arrays were found, but their names may differ from the sidecar's in letter case
            entry = respell_like_arrays(folder, entry)
            format = find_array_format(folder, entry, formats)
        entries.append(entry)
        if format is not None:
            output = SidecarOutput(entry, folder, format)
            finished.append(output)
            yield output
        else:
            unfinished.append(entry)
            if folder.with_unfinished:
                yield SidecarOutput(entry, folder, formats[0], is_finished=False)
    # An unreadable sidecar may become readable later, and a cached listing has no unfinished outputs.
    if version is not None and len(finished) == len(sidecars):
        _remember_listing(folder, version, finished)
    num_known_arrays = sum(map(_count_array_files, finished))
    has_other_files = len(folder.files) != len(sidecars) + num_known_arrays
    reference_files = set[str]()
    if has_other_files:
        for reference_output in _iter_outputs_without_sidecar(folder, entries, num_known_arrays):
            reference_files.update(reference_output.names.values())
            yield reference_output
    if folder.omissions is None:
        return
    has_other_arrays = has_other_files and _count_arrays(folder) != num_known_arrays + len(reference_files)
    if unfinished or has_other_arrays or folder.broken_links:
        record_incomplete_outputs(folder, folder.omissions, entries, unfinished, reference_files)


def _count_arrays(folder: CachedFolder) -> int:
    return sum(map(str.endswith, folder.files, repeat(_list_array_suffixes())))


def _count_array_files(output: SidecarOutput) -> int:
    return 1 if isinstance(output.format, BundleFormat) else len(output.entry.kind.arrays)


def _iter_outputs_without_sidecar(
    folder: CachedFolder, sidecar_entries: list[CatalogEntry], num_known_arrays: int
) -> Iterator[ReferenceOutput]:
    """Yield the outputs of v-iashin/video_features among the array files that no sidecar accounts for."""
    suffixes = _list_array_suffixes()
    arrays = [name for name in folder.files if name.endswith(suffixes)]
    if len(arrays) == num_known_arrays:
        return
    unclaimed = set(arrays)
    for entry in sidecar_entries:
        unclaimed -= list_possible_files(entry)  # includes copies in other formats, and unfinished outputs
    yield from iter_reference_outputs(folder, sorted(unclaimed))


def _find_at_default_path(folder: CachedFolder, video: str) -> list[SavedOutput]:
    """Return a video's outputs if the folder is `FEATURE/` or `FEATURE/MODEL/` and has the video's sidecar."""
    subfolder, stem = posixpath.split(video)
    parent = CachedFolder(folder.storage, folder.path(subfolder).rstrip("/"))
    # The feature is the name of this folder or of its parent.
    for sidecar in (f"{stem}_{feature}{SIDECAR_SUFFIX}" for feature in folder.parts[-2:]):
        entry = read_sidecar(parent, sidecar)
        if entry is None:
            continue
        if _may_have_dataset(folder):  # the dataset may have the video too, so the folder must be listed
            return []
        # Look only at this output's files, to avoid listing the entire folder.
        files = _list_declared_files(parent, entry) or parent.restrict_to(list_possible_files(entry)).files
        restricted_folder = CachedFolder(folder.storage, parent.name, only_files=(sidecar, *files))
        format = find_array_format(restricted_folder, entry, list_formats_by_preference())
        return [] if format is None else [SidecarOutput(entry, restricted_folder, format)]
    return []


def _may_have_dataset(folder: CachedFolder) -> bool:
    unpacked = folder.path(UNPACKED_FOLDER)
    if folder.local_path is None:  # for a missing folder, s3fs's `ls` would list the parent
        return bool(folder.storage.stat_files(unpacked))
    return bool(folder.storage.list_folder(unpacked))


def _list_declared_files(folder: CachedFolder, entry: CatalogEntry) -> list[str]:
    """Return the array files that a sidecar in object storage lists, or [] if the caller must look for each file.

    Only the first file is checked for existence, which saves one request for each other file.
    """
    names = list(entry.to_metadata().bytes or ())
    has_only_arrays = bool(names) and len(names) == len(entry.kind.arrays)
    if folder.local_path is None and has_only_arrays and folder.storage.size(folder.path(names[0])) is not None:
        return names
    return []


def _is_array_file(name: str) -> bool:
    """Return whether a file holds a single video's arrays.

    The suffix is not enough: plug-ins may reuse a shard suffix.
    """
    return not SHARD_NAME_PATTERN.fullmatch(name) and name.endswith(_list_array_suffixes())


def _list_array_suffixes() -> tuple[str, ...]:
    return tuple(format.suffix for format in list_array_formats())


def _find_output_of_file(folder: CachedFolder, name: str) -> SavedOutput:
    """Return the output that a file belongs to. Raises OutputError if there is none, or if it is unfinished."""
    location = display_location(join_location(folder.location, name))
    is_sidecar = name.endswith(SIDECAR_SUFFIX)
    candidates = [name] if is_sidecar else _rank_candidate_sidecars(name, folder.sorted_files)
    for candidate in candidates:
        entry = read_sidecar(folder, candidate)
        if entry is None or name not in {candidate, *list_possible_files(entry)}:
            continue
        format = find_array_format(folder, entry, list_formats_by_preference(Path(name).suffix))
        if format is None:
            raise OutputError(f"{location}: the outputs are unfinished, some files are missing; {RERUN_HINT}")
        return SidecarOutput(entry, folder, format)
    if is_sidecar:
        raise DamagedError.at(location, "not a metadata file of saved features, or damaged")
    # No sidecar lists the file. It may come from v-iashin/video_features, which writes no sidecars.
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
            status = location.stat()
        except (OSError, ValueError) as error:
            cause = describe_stat_error(location, error, "file or folder")
            raise OutputError(f"{location}: {cause}") from None
        return S_ISDIR(status.st_mode)
    parent, name = split_location(location)
    is_bucket = str(parent).endswith("/")  # the parent of `s3://bucket` is `s3:/`
    if not is_bucket and name.removesuffix(REPLACED_SUFFIX) in CachedFolder(open_storage(parent)).files:
        return False
    folder = CachedFolder(open_storage(location))
    if not folder.files and not folder.list_subfolders():  # object storage has no empty folders
        raise OutputError(f"{display_location(location)}: no such file or folder")
    return True
