"""A digest of a few kilobytes, which distinguishes videos and archives without reading them."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Sequence
from itertools import groupby

from ...storage.atomic_write import Readable

SAMPLE_BYTES = 1 << 14  # read from the start, the middle and the end
SAMPLE_DIGITS = 16
PLAYLIST_TAG = b"#EXT-X-"  # equal HLS playlists in two folders list different segments, so they get no digests


def hash_samples(files: Sequence[Readable]) -> str | None:
    """Hash a block each from the start, the middle and the end of the files. Returns None for an HLS playlist."""
    digest = hashlib.sha256()

    def get_file_at(share: float) -> Readable:
        return files[round(share * (len(files) - 1))]

    # A share selects both the file and the position in it. Grouping opens a single file only once.
    for path, shares in groupby((0, 0.5, 1), key=get_file_at):
        with path.open("rb", buffering=0) as file:
            size = file.seek(0, os.SEEK_END)
            for share in shares:
                file.seek(round(share * max(0, size - SAMPLE_BYTES)))
                block = file.read(SAMPLE_BYTES)
                if share == 0 and PLAYLIST_TAG in block:
                    return None
                digest.update(block)
    return digest.hexdigest()[:SAMPLE_DIGITS]
