"""The rule for files that users have edited: a file that still opens, and is not what we wrote, is never destroyed.

Before a command replaces or removes such a file, it renames the file to `NAME.edited`, with a warning.

    kind of file                   what shows that we wrote it
    a video's files and copies     the size and checksum in the sidecar
    shards                         the videos, arrays and checksums in the shard's own index
    any other file                 the SHA-256 in a journal; see storage/owned_files.py
"""

import io
import json
import zipfile
from pathlib import PurePosixPath
from posixpath import basename

from ..errors import DamagedError
from ..storage import Storage
from ..storage.owned_files import set_aside_edited
from .checksums import checksum_file
from .formats import list_array_formats, pt
from .integrity import check_array_file
from .provenance import OutputMetadata
from .readers.layouts.array_files import open_stored_file, translate_read_errors


def can_open(storage: Storage, name: str) -> bool:
    """Return whether a file exists and is well-formed, whatever it holds. Raises OutputError if it is inaccessible."""
    try:
        with translate_read_errors(storage, name):
            _check_opens(storage, name)
    except DamagedError:
        return False
    return True


def _check_opens(storage: Storage, name: str) -> None:
    suffix = PurePosixPath(name).suffix
    formats = {format.suffix: format for format in list_array_formats()}
    if suffix in formats and suffix not in (".npz", ".pt"):
        check_array_file(storage, name, formats[suffix], storage.size(name) or 0)
        return
    with open_stored_file(storage, name) as file:
        if suffix in (".pt", ".pth"):
            pt.probe(file)
        elif suffix == ".npz":
            zipfile.ZipFile(file).close()
        elif suffix == ".jsonl":
            json.loads(file.readline())
        elif suffix in (".h5", ".hdf5"):
            import h5py

            h5py.File(file, "r").close()
        else:
            raise ValueError("not a file of features")


def is_edited(storage: Storage, name: str, *versions: OutputMetadata) -> bool:
    """Return whether a video's file opens, and differs from all `versions` of the sidecar that list it."""
    file_name = basename(name)
    listing = [metadata for metadata in versions if file_name in (metadata.bytes or {})]
    if not listing or storage.size(name) is None:
        return False
    with translate_read_errors(storage, name), storage.open(name) as file:
        is_text = name.endswith(".jsonl")  # which a checkout on Windows gives other line ends
        content = io.BytesIO(file.read().replace(b"\r\n", b"\n")) if is_text else file
        checksum = checksum_file(content)
        size = content.tell()
    for metadata in listing:
        has_size = (metadata.bytes or {})[file_name] == size
        if has_size and (metadata.checksums is None or metadata.checksums.get(file_name) == checksum):
            return False  # legacy metadata has only the size
    return can_open(storage, name)


def is_extended(storage: Storage, sidecar: str, metadata: OutputMetadata) -> bool:
    """Return whether a sidecar has keys that its parsed `metadata` lacks, such as a label."""
    with translate_read_errors(storage, sidecar):
        keys = json.loads(storage.read(sidecar)).keys()
    return bool(keys - json.loads(metadata.as_text()).keys())


def set_aside_if_extended(storage: Storage, sidecar: str, metadata: OutputMetadata) -> None:
    if is_extended(storage, sidecar, metadata):
        set_aside_edited(storage, sidecar)
