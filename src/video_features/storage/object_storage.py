"""Storage in S3, GCS or any other fsspec backend, where each upload is atomic."""

import errno
import logging
import os
import posixpath
import socket
import threading
import uuid
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from functools import cached_property
from pathlib import Path
from typing import IO, Any

from ..errors import OutputError, VideoFeaturesError, WriteError
from .base import FileStat, Storage
from .filesystems import OBJECT_STORAGE_CONCURRENCY, describe_url_error, open_filesystem
from .paths.locations import display_location, is_system_file
from .temporary_download import create_temporary_folder

log = logging.getLogger(__name__)

MAX_S3_DELETE_KEYS = 1000  # per request
GLOB_CHARACTERS = frozenset("[]*?")  # fsspec's bulk operations expand these, so such names are handled one at a time
MTIME_KEYS = ("LastModified", "last_modified", "mtime", "updated", "modified", "created")  # varies by backend


class ObjectStorage(Storage):
    """The files under a URL. With `cache_listings`, each folder is listed once, and `size` uses the listing."""

    concurrency = OBJECT_STORAGE_CONCURRENCY

    def __init__(self, url: str, *, cache_listings: bool = False) -> None:
        self.root = url
        self.has_fast_size = cache_listings
        self._fs, self._base = open_filesystem(url, error=OutputError)
        self._sizes: dict[str, dict[str, int]] = {}  # {folder: {name: bytes}}
        self._listing_locks = defaultdict[str, Any](threading.Lock)  # by folder

    def __reduce__(self) -> Any:
        return type(self), (self.root,)

    def _address(self, name: str) -> str:
        return f"{self._base}/{name}" if name else self._base

    def list_folder(self, folder: str) -> dict[str, bool]:
        entries = self._list(folder, self._fs.ls)
        return {posixpath.basename(name): _is_folder(entry) for name, entry in entries.items()}

    def stat_files(self, folder: str, *, recursive: bool = True) -> dict[str, FileStat]:
        entries = self._list(folder, self._fs.find if recursive else self._fs.ls)
        return {name: _to_stat(entry) for name, entry in entries.items() if not _is_folder(entry)}

    def _list(self, folder: str, list_function: Callable[..., Any]) -> dict[str, Any]:
        """Return {name relative to the root: fsspec's info dict}."""
        address = self._address(folder)
        with self._translate_errors(folder, "listed"):
            try:
                self._fs.invalidate_cache(address)  # other processes may have written there
                listed = list_function(address, detail=True)
            except FileNotFoundError, NotADirectoryError:
                return {}
        named = listed.items() if isinstance(listed, dict) else ((entry["name"], entry) for entry in listed)
        entries = ((path.rstrip("/"), entry) for path, entry in named)
        return {path.removeprefix(f"{self._base}/"): entry for path, entry in entries if path != address}

    def size(self, name: str) -> int | None:
        if self.has_fast_size:
            folder, file = posixpath.split(name)
            return self._list_sizes(folder).get(file)
        with self._translate_errors(name), suppress(FileNotFoundError):
            if not hasattr(self._fs, "call_s3"):
                return int(self._fs.size(self._address(name)))
            # Call S3 directly. For a missing file, s3fs would send a second request to check for a folder.
            bucket, _, key = self._address(name).partition("/")
            return int(self._fs.call_s3("head_object", Bucket=bucket, Key=key, **self._fs.req_kw)["ContentLength"])
        return None

    def _list_sizes(self, folder: str) -> dict[str, int]:
        """Return {file name: size in bytes}, listing the folder on first use."""
        with self._listing_locks[folder]:  # concurrent lookups share one listing
            if folder not in self._sizes:
                entries = self._list(folder, self._fs.ls).items()
                self._sizes[folder] = {
                    posixpath.basename(name): _size(entry) for name, entry in entries if not _is_folder(entry)
                }
        return self._sizes[folder]

    def _update_listing(self, name: str, size: int | None) -> None:
        """Update the cached listing after writing a file or, with a size of None, removing it."""
        folder, file = posixpath.split(name)
        if folder in self._sizes:
            self._sizes[folder].pop(file, None)
            if size is not None:
                self._sizes[folder][file] = size

    def read(self, name: str, end: int | None = None) -> bytes:
        if self.has_fast_size and self.size(name) is None:
            raise FileNotFoundError(name)
        options = self._small_file_options if name.endswith(".json") else {}
        with self._translate_errors(name):
            return self._fs.cat_file(self._address(name), start=None if end is None else 0, end=end, **options)

    def read_fresh(self, name: str) -> bytes:
        with self._translate_errors(name):
            return self._fs.cat_file(self._address(name), **self._small_file_options)

    @cached_property
    def _small_file_options(self) -> dict[str, int]:
        """Options for `cat_file` that turn off parallel downloads, which cost s3fs an extra request for the size."""
        if hasattr(self._fs, "call_s3"):
            return {"max_concurrency": 1}
        return {}

    def open(self, name: str) -> IO[bytes]:
        return self._fs.open(self._address(name), "rb")

    @cached_property
    def _temporary_folder(self) -> Path:
        return create_temporary_folder(self)

    def temporary_path(self, name: str) -> Path:
        return self._temporary_folder / uuid.uuid4().hex

    def publish(self, files: Mapping[str, Path], replaced: Iterable[str] = ()) -> None:
        def put(name: str) -> None:
            self._fs.put_file(str(files[name]), self._address(name))
            self._update_listing(name, files[name].stat().st_size)

        *others, last = files
        self.remove(replaced)
        with self._translate_errors(posixpath.dirname(last), "written", WriteError):
            list(self.map(put, others))
            put(last)

    def write(self, name: str, content: bytes) -> None:
        with self._translate_errors(name, "written", WriteError):
            self._fs.pipe_file(self._address(name), content)
            self._update_listing(name, len(content))

    def append(self, name: str, lines: bytes) -> None:
        now = datetime.now(UTC).strftime("%Y%m%dT%H%M%S")
        self.write(f"{name}/{now}-{socket.gethostname()}-{os.getpid()}-{uuid.uuid4().hex[:8]}.jsonl", lines)

    def read_appended(self, name: str, start: int) -> bytes:
        def read(name: str) -> bytes:
            with suppress(FileNotFoundError):  # removed since it was listed
                return self.read(name)
            return b""

        files = self.stat_files(name, recursive=False)
        parts = [file for file in files if not is_system_file(posixpath.basename(file))]
        return b"".join(self.map(read, sorted(parts)))

    def copy(self, name: str, target: str) -> None:
        with self._translate_errors(name, "copied"):
            self._fs.cp_file(self._address(name), self._address(target))
        if posixpath.dirname(target) in self._sizes:
            self._update_listing(target, self.size(name))

    def add_suffix(self, name: str, suffix: str) -> None:
        path = self._address(name)
        with self._translate_errors(name, "renamed", WriteError), suppress(FileNotFoundError):
            self._fs.cp_file(path, f"{path}{suffix}")
            self._update_listing(name + suffix, self.size(name))
            self._fs.rm_file(path)
            self._update_listing(name, None)

    def remove(self, names: Iterable[str]) -> None:
        # Leave out files that do not exist, if that is cheap to check.
        names = [name for name in dict.fromkeys(names) if not self.has_fast_size or self.size(name) is not None]
        if len(names) > 1:
            with self._translate_errors("", "removed", WriteError):
                names = self._remove_in_bulk(names)
        list(self.map(self._remove_file, names))  # `list` waits for all removals

    def _remove_file(self, name: str) -> None:
        with self._translate_errors(name, "removed", WriteError), suppress(FileNotFoundError):
            try:
                self._fs.rm_file(self._address(name))
            except PermissionError:
                if self.size(name) is not None:  # S3 also denies the delete of a file that does not exist
                    raise
        self._update_listing(name, None)

    def _remove_in_bulk(self, names: list[str]) -> list[str]:
        """Remove files with few requests, where supported. Return the names that must be removed one by one."""
        if hasattr(self._fs, "call_s3"):  # `rm` of s3fs 2026.7 ignores the errors of single files
            remaining: list[str] = []
            for start in range(0, len(names), MAX_S3_DELETE_KEYS):
                remaining += self._delete_s3_objects({name: {} for name in names[start : start + MAX_S3_DELETE_KEYS]})
            return remaining
        plain_names = [name for name in names if GLOB_CHARACTERS.isdisjoint(self._address(name))]
        if not plain_names:
            return names
        try:
            self._fs.rm([self._address(name) for name in plain_names])
        except FileNotFoundError:  # a missing file may abort the removal of the others
            return names
        for name in plain_names:
            self._update_listing(name, None)
        return list(set(names).difference(plain_names))

    def remove_unchanged(self, stats: Mapping[str, FileStat]) -> None:
        if not stats:
            return
        entries = self._list(posixpath.commonpath([posixpath.dirname(name) for name in stats]), self._fs.find)
        unchanged = [name for name, stat in stats.items() if name in entries and _to_stat(entries[name]) == stat]
        # Another process may rewrite a file after the listing, so ask the server to delete only if the ETag matches.
        for start in range(0, len(unchanged), MAX_S3_DELETE_KEYS):
            etags = {name: entries[name].get("ETag") for name in unchanged[start : start + MAX_S3_DELETE_KEYS]}
            with self._translate_errors("", "removed", WriteError):
                unsupported = self._remove_if_match(etags)
            self.remove(unsupported)

    def _remove_if_match(self, etags: Mapping[str, str | None]) -> list[str]:
        """Remove the files that still have these ETags. Return the names whose conditional delete is unsupported."""
        if not hasattr(self._fs, "call_s3") or not all(etags.values()):  # conditional deletes need S3, and all ETags
            return list(etags)
        from botocore.exceptions import ParamValidationError

        try:
            error_codes = self._delete_s3_objects({name: {"ETag": etag} for name, etag in etags.items()})
        except (ParamValidationError, OSError) as error:  # an old botocore, or an S3-compatible server
            if isinstance(error, OSError) and error.errno not in (errno.ENOSYS, errno.EINVAL):
                raise
            log.debug("%s has no conditional deletes: %s", display_location(self.root), error)
            return list(etags)
        for name, code in error_codes.items():
            if code == "AccessDenied":
                raise WriteError(f"{display_location(self.location(name))}: cannot be removed (Access Denied)")
        return [name for name, code in error_codes.items() if code == "NotImplemented"]

    def _delete_s3_objects(self, conditions: Mapping[str, Mapping[str, Any]]) -> dict[str, str]:
        """Delete files in one request, and return {name: error code} for those that remain.

        S3 reports these errors, including a denial, inside a response with the status 200.
        """
        bucket = self._base.partition("/")[0]
        names = {self._address(name).partition("/")[2]: name for name in conditions}  # by S3 object key
        objects = [{"Key": key, **conditions[name]} for key, name in names.items()]
        response = self._fs.call_s3("delete_objects", Bucket=bucket, Delete={"Objects": objects, "Quiet": True})
        error_codes = {names[failure["Key"]]: failure["Code"] for failure in response.get("Errors", ())}
        for name in conditions:
            self._fs.invalidate_cache(self._address(name))
            if name in error_codes:
                log.debug("%s was not removed: %s", display_location(self.location(name)), error_codes[name])
            else:
                self._update_listing(name, None)
        return error_codes

    @contextmanager
    def _translate_errors(self, name: str, verb: str = "read", cls: type[OutputError] = OutputError) -> Iterator[None]:
        """Convert backend errors to `cls`, with the URL in the message."""
        try:
            yield
        except VideoFeaturesError:
            raise
        except Exception as error:  # each backend raises its own types
            if isinstance(error, FileNotFoundError) and cls is OutputError:
                raise  # readers handle missing files themselves
            url = str(self.location(name))
            raise cls(f"{display_location(url)}: cannot be {verb} ({describe_url_error(error, url)})") from error


def _is_folder(entry: Mapping[str, Any]) -> bool:
    return entry.get("type") == "directory"


def _size(entry: Mapping[str, Any]) -> int:
    return int(entry.get("size") or 0)


def _to_stat(entry: Mapping[str, Any]) -> FileStat:
    times = (entry.get(key) for key in MTIME_KEYS)
    modified = next((time for time in times if isinstance(time, datetime)), datetime.now(UTC))
    return FileStat(_size(entry), str([entry.get(key) for key in ("ETag", "etag", *MTIME_KEYS)]), modified)
