"""Sharded checkpoints, whose index maps each tensor to a file.

    model.safetensors.index.json        {"weight_map": {"norm.weight": "model-00001-of-00002.safetensors", …}}
    model-00001-of-00002.safetensors
    model-00002-of-00002.safetensors

The path of the index stands for the whole checkpoint. The shards are in the same folder.
"""

import json
import logging
import re
from collections.abc import Mapping
from pathlib import Path

from ..errors import WeightsError, describe_os_error, is_access_error, one_line_message, pluralize
from ..storage.atomic_write import short_hash
from ..storage.paths.locations import glob_user_files, why_not_a_file
from .hub_cache import delete_with_links, find_in_hub_cache, join_revision, repository_folder
from .hub_download import download_first_available, download_hub_file, request_file_size

log = logging.getLogger(__name__)

INDEX_SUFFIX = ".index.json"
SHARD_NAME = re.compile(r"-\d{5}-of-(?!00001)\d{5}\.")  # a lone shard is a complete checkpoint
SHARDED_SUFFIXES = (".safetensors", ".bin")


def is_checkpoint_index(path: Path) -> bool:
    return path.name.endswith(INDEX_SUFFIX)


def find_checkpoint_index(path: Path) -> Path | None:
    """Return the index if `path` is the folder of a sharded checkpoint or one of its shards."""
    if not path.is_dir() and not SHARD_NAME.search(path.name):
        return None
    folder = path if path.is_dir() else path.parent
    return next(iter(glob_user_files(folder, f"*{INDEX_SUFFIX}")), None)


def checkpoint_names(filenames: tuple[str, ...]) -> tuple[str, ...]:
    """Return the file names, followed by the names of their sharded versions' indexes."""
    return (*filenames, *_index_names(filenames))


def _index_names(filenames: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(f"{name}{INDEX_SUFFIX}" for name in filenames if name.endswith(SHARDED_SUFFIXES))


def tensors_by_shard(index: Path) -> dict[Path, set[str]]:
    """Return {shard: its tensor names}, sorted by shard. Raises WeightsError for an invalid index."""
    try:
        weight_map = json.loads(index.read_text(encoding="utf-8"))["weight_map"]
        names = sorted(set(weight_map.values()))
        is_valid = bool(names) and all(isinstance(name, str) for name in names)
    except (OSError, ValueError, LookupError, TypeError, AttributeError, RecursionError) as error:
        if is_access_error(error):
            raise WeightsError(f"{index}: cannot be read ({describe_os_error(error)})") from error
        is_valid = False
    if not is_valid:
        raise WeightsError(
            f'{index}: expected an index of shards, {{"weight_map": {{TENSOR: FILE, …}}}}; download or copy it again'
        )
    for name in names:
        # A shard must be a file in the index's own folder, and must not be another index.
        is_invalid_name = name in ("", "..") or "\\" in name or Path(name).name != name or name.endswith(INDEX_SUFFIX)
        if is_invalid_name:
            raise WeightsError(f"{index}: names the shard {name!r}; expected the name of a file in the same folder")
    tensors: dict[Path, set[str]] = {index.with_name(name): set() for name in names}
    for tensor, name in weight_map.items():
        tensors[index.with_name(name)].add(tensor)
    return tensors


def list_checkpoint_shards(index: Path) -> list[Path]:
    """Return a checkpoint's shards. Raises WeightsError if the index is invalid or a shard is missing."""
    shards = list(tensors_by_shard(index))
    for shard in shards:
        if reason := why_not_a_file(shard):
            raise WeightsError(f"{shard}: {reason}, but {index.name} names it: all {len(shards)} shards are needed")
    return shards


def is_checkpoint_complete(path: Path) -> bool:
    """Return False for an index that is invalid or has missing shards."""
    if not is_checkpoint_index(path):
        return True
    try:
        return bool(list_checkpoint_shards(path))
    except WeightsError:
        return False


def checkpoint_size(path: Path) -> int:
    """Return a checkpoint's size in bytes, including all shards."""
    files = [path, *list_checkpoint_shards(path)] if is_checkpoint_index(path) else [path]
    return sum(file.stat().st_size for file in files)


def combine_shard_digests(shards: Mapping[Path, str]) -> str:
    """Return the SHA-256 of what `sha256sum` prints for the shards, sorted by name.

    The index is excluded: it adds no information, and git may change its line endings.
    """
    lines = sorted((shard.name, sha256) for shard, sha256 in shards.items())
    return short_hash("".join(f"{sha256}  {name}\n" for name, sha256 in lines), 64)


def describe_missing_files(repository: str, filenames: tuple[str, ...], revision: str = "") -> str:
    """Name what the Hub cache lacks: the missing shards of a cached index, or else the candidate files."""
    index = find_in_hub_cache(repository, _index_names(filenames), revision)
    try:
        missing = [] if index is None else [shard.name for shard in tensors_by_shard(index) if not shard.is_file()]
    except WeightsError:
        missing = []
    if not missing:
        return " or ".join(filenames)
    others = f" and {pluralize(len(missing) - 1, 'other shard')}" if len(missing) > 1 else ""
    return f"{missing[0]}{others}"


def download_checkpoint(repository: str, filenames: tuple[str, ...], revision: str = "") -> Path:
    """Download the first of `filenames` that the repository has, falling back to their sharded versions.

    Raises:
        WeightsError: The revision or all of the files do not exist. Failed downloads raise other errors.
    """
    from huggingface_hub.errors import EntryNotFoundError, LocalEntryNotFoundError, RevisionNotFoundError

    names = checkpoint_names(filenames)
    try:
        path = download_first_available(repository, names, revision)
        if is_checkpoint_index(path) and not _is_readable(path):  # the library does not notice a corrupt cached file
            delete_with_links(path)
            path = download_first_available(repository, names, revision)
    except LocalEntryNotFoundError:  # the Hub cannot be reached
        raise
    except RevisionNotFoundError as error:
        raise WeightsError(
            f"{repository} has no revision {revision or 'main'}; after the @, give one of its branches, tags or commits"
        ) from error
    except EntryNotFoundError as error:
        raise WeightsError(
            f"{join_revision(repository, revision)} has no {' or '.join(names)}; choose another model or revision"
        ) from error
    if is_checkpoint_index(path):
        _download_shards(repository, path)
    return path


def _is_readable(index: Path) -> bool:
    try:
        return bool(tensors_by_shard(index))
    except WeightsError:
        return False


def _download_shards(repository: str, index: Path) -> None:
    """Download the missing shards from the same commit as their index."""
    from huggingface_hub.errors import EntryNotFoundError, HfHubHTTPError

    commit, *folders = index.parent.relative_to(repository_folder(repository) / "snapshots").parts
    missing_names = ["/".join([*folders, shard.name]) for shard in tensors_by_shard(index) if not shard.is_file()]
    if not missing_names:  # only the index was damaged
        return
    size_note = ""
    try:  # check that all shards exist before starting a download that may take an hour
        total_bytes = sum(request_file_size(repository, name, commit) or 0 for name in missing_names)
        size_note = f" ({total_bytes / 1e6:.1f} MB)"
    except EntryNotFoundError as error:
        raise WeightsError(
            f"{repository} lacks a shard that its {index.name} names ({one_line_message(error)})"
        ) from error
    except HfHubHTTPError:  # the Hub may be busy, and the download retries
        pass
    log.info("Downloading %d shards of %s from the Hugging Face Hub%s", len(missing_names), repository, size_note)
    for name in missing_names:
        download_hub_file(repository, name, revision=commit)
