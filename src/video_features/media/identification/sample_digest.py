"""A hash of three small blocks, which distinguishes videos and archives without reading them in full."""

import hashlib
import os
from collections.abc import Sequence
from itertools import groupby

from ...storage.atomic_write import Readable

SAMPLE_BYTES = 1 << 14  # read from the start, the middle and the end
SAMPLE_DIGITS = 16
# Marks an HLS playlist. Playlists are not hashed, because identical playlists in two folders are different videos.
PLAYLIST_TAG = b"#EXT-X-"


def hash_samples(files: Sequence[Readable]) -> str | None:
    """Hash a block each from the start, the middle and the end of the files. Returns None for an HLS playlist."""
    digest = hashlib.sha256()

    def get_file_at(fraction: float) -> Readable:
        return files[round(fraction * (len(files) - 1))]

    # For each fraction, pick the file that far through the list, and the block that far through the file. `groupby`
    # avoids opening the same file several times.
    for path, fractions in groupby((0, 0.5, 1), key=get_file_at):
        with path.open("rb", buffering=0) as file:
            size = file.seek(0, os.SEEK_END)
            for fraction in fractions:
                file.seek(round(fraction * max(0, size - SAMPLE_BYTES)))
                block = file.read(SAMPLE_BYTES)
                if fraction == 0 and PLAYLIST_TAG in block:
                    return None
                digest.update(block)
    return digest.hexdigest()[:SAMPLE_DIGITS]
