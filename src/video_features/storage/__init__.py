"""File access for local folders and object storage: listing, atomic writes, locks, HTTP retries and the disk cache."""

from pathlib import Path

from .base import FileStat, Storage
from .local_storage import LocalStorage
from .object_storage import ObjectStorage
from .paths.locations import Location
from .replaced_storage import ReplacedStorage, is_in_replaced_folder

__all__ = ["FileStat", "Storage", "open_storage"]


def open_storage(root: Location, *, cache_listings: bool = False) -> Storage:
    """Return the storage for an output folder or URL. Use `cache_listings` if many files will be looked up."""
    storage = LocalStorage(root) if isinstance(root, Path) else ObjectStorage(root, cache_listings=cache_listings)
    return ReplacedStorage(storage) if is_in_replaced_folder(root) else storage
