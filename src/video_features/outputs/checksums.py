"""Checksums of saved features. They only need to detect accidental damage, so a cheap CRC is enough."""

import json
import zlib
from collections.abc import Iterable, Sequence
from functools import partial
from typing import IO

import numpy as np

from ..results import Features
from .buffers import Array

CHUNK_BYTES = 1 << 20


def checksum_file(file: IO[bytes]) -> str:
    """Return the checksum of a file from its current position, such as `crc32:cbf43926`."""
    return _checksum(iter(partial(file.read, CHUNK_BYTES), b""))


def checksum_features(features: Features, predictions: str | None) -> str:
    """Return a checksum of one video's arrays and serialized predictions, independent of the dataset format."""
    scales = features.scales or {}
    arrays: list[Array] = [features.values[key] for key in sorted(features.values)]
    arrays += [scales[key] for key in sorted(scales)]
    arrays += [features.start_seconds, features.end_seconds, np.array([features.fps], np.float64)]
    if features.padded_frames is not None:
        arrays.append(features.padded_frames)
    buffers = [np.ascontiguousarray(array).data for array in arrays]
    return _checksum([*buffers, (predictions or "").encode()])


def checksum_texts(texts: Sequence[str] | None) -> str | None:
    """Return a checksum of `Features.texts`.

    The texts have a separate checksum so that older releases, which ignore texts, can still verify the arrays.
    """
    return None if texts is None else _checksum([json.dumps(texts).encode()])


def _checksum(chunks: Iterable[bytes | memoryview]) -> str:
    value = 0
    for chunk in chunks:
        value = zlib.crc32(chunk, value)
    return f"crc32:{value:08x}"
