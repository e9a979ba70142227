"""Finds out why files in a folder belong to no finished output, and records the reasons in its `Omissions`."""

import logging
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from pathlib import PurePosixPath

from ...._utils.logs import log_and_ignore
from ....errors import OutputError
from ....media.file_kinds import KINDS_BY_SUFFIX
from ....storage.paths.locations import Location, display_location
from ....storage.write_guard import FILE_SUFFIXES
from ...datasets.dataset import SHARD_NAME_PATTERN
from ...file_names import OutputPaths, is_foreign_bundle
from ...formats import SIDECAR_SUFFIX, UNPACKED_FORMAT, BundleFormat, list_array_formats
from ..caching.cached_folder import CachedFolder
from ..caching.catalog_entry import CatalogEntry
from ..omissions import Omissions
from .sidecar_outputs import find_array_format, list_possible_files, read_sidecar

log = logging.getLogger(__name__)

# A broken link with any other suffix may be a folder: model names such as `resnet18.a1_in1k` have dots too.
OTHER_FILE_SUFFIXES = (".damaged", ".dvc", ".edited", ".lock", ".manifest", ".txn")


def record_incomplete_outputs(
    folder: CachedFolder,
    omissions: Omissions,
    entries: Sequence[CatalogEntry],
    unfinished: Iterable[CatalogEntry],
    reference_files: Collection[str],
) -> None:
    """Record the outputs that have broken links, lack files or have a damaged sidecar.

    Args:
        entries: The folder's readable sidecars.
        unfinished: The entries whose arrays were not all found.
        reference_files: The files of finished outputs that never had a sidecar.
    """
    for entry in unfinished:
        _record_missing_arrays(folder, omissions, entry)
    leftovers = {*folder.files, *folder.broken_links}.difference(reference_files)
    for entry in entries:
        leftovers -= {_get_sidecar(entry), *list_possible_files(entry)}
    names = sorted(name for name in leftovers if not name.startswith("."))
    features = {*folder.parts, *(entry.kind.provenance.feature for entry in entries)}
    for files in _group_by_stem(names, features).values():
        _record_files_without_metadata(folder, omissions, files)
    for name in names:
        if name in folder.broken_links and _may_hold_outputs(name):
            omissions.broken_containers.append(_locate(folder, name))


def _record_missing_arrays(folder: CachedFolder, omissions: Omissions, entry: CatalogEntry) -> None:
    broken_links = folder.broken_links & list_possible_files(entry)
    if broken_links:
        omissions.broken_outputs.append(_locate(folder, min(broken_links)))
        return
    # Another process may have been replacing or pruning the output during the listing, so look again.
    sidecar = _get_sidecar(entry)
    holder = folder.storage.get_claim_holder(folder.path(sidecar))
    if (holder is not None and holder.is_alive) or folder.storage.size(folder.path(sidecar)) is None:
        return
    if find_array_format(folder.restrict_to(list_possible_files(entry)), entry, list_array_formats()) is None:
        location = display_location(_locate(folder, sidecar))
        omissions.damaged.append(f"{location}, which lacks some of its arrays")


def _group_by_stem(names: Iterable[str], features: Collection[str]) -> dict[str, list[str]]:
    """Return {video stem: files} for the names that only an output would have, such as `a_clip.json`."""
    suffixes = [format.suffix for format in list_array_formats()]
    endings = [f"_end_timestamps_ms{suffix}" for suffix in suffixes]
    for feature in sorted(features, key=len, reverse=True):
        endings += [f"_{feature}{suffix}" for suffix in (*suffixes, SIDECAR_SUFFIX, UNPACKED_FORMAT.suffix)]
    by_stem = defaultdict[str, list[str]](list)
    for name in names:
        ending = next(filter(name.endswith, endings), None)
        if ending is not None:
            by_stem[name.removesuffix(ending)].append(name)
    return by_stem


def _record_files_without_metadata(folder: CachedFolder, omissions: Omissions, files: Sequence[str]) -> None:
    """Record the files of one video stem, which have no readable sidecar."""
    broken_links = folder.broken_links.intersection(files)
    if broken_links:
        omissions.broken_outputs.append(_locate(folder, min(broken_links)))
        return
    arrays = [name for name in files if _is_our_array(folder, name)]
    if not arrays:
        return
    sidecars = [name for name in files if name.endswith(SIDECAR_SUFFIX)]
    if not sidecars:
        omissions.without_sidecar.append(_locate(folder, arrays[0]))
    elif _is_damaged_sidecar(folder, sidecars[0]):
        location = display_location(_locate(folder, sidecars[0]))
        omissions.damaged.append(f"{location}, which is not valid metadata")


def _is_our_array(folder: CachedFolder, name: str) -> bool:
    """Return whether this package, and not v-iashin/video_features or another program, wrote a file."""
    for format in list_array_formats():
        if isinstance(format, BundleFormat) and name.endswith(format.suffix):
            with log_and_ignore(OSError, log, "Cannot tell which program wrote %s", name):
                return not is_foreign_bundle(folder.storage, folder.path(name))
        if name.endswith(f"_end_timestamps_ms{format.suffix}"):
            return True
    return False


def _is_damaged_sidecar(folder: CachedFolder, name: str) -> bool:
    """Read a sidecar again, because another process may have been replacing it during the listing."""
    try:
        return read_sidecar(folder, name) is None and folder.storage.size(folder.path(name)) is not None
    except OutputError as error:
        log.debug("The listing has already reported that %s", error)
        return False


def _may_hold_outputs(link: str) -> bool:
    """Return whether a broken link's name is that of a shard, or may be that of a folder."""
    if SHARD_NAME_PATTERN.fullmatch(link):
        return True
    suffix = PurePosixPath(link).suffix.lower()
    array_suffixes = [format.suffix for format in list_array_formats()]
    return suffix not in (*KINDS_BY_SUFFIX, *FILE_SUFFIXES, *OTHER_FILE_SUFFIXES, *array_suffixes)


def _get_sidecar(entry: CatalogEntry) -> str:
    return OutputPaths("", entry.stem, entry.kind.provenance.feature).sidecar


def _locate(folder: CachedFolder, name: str) -> Location:
    return folder.storage.location(folder.path(name))
