"""Frames in a NumPy file, which is memory-mapped if it is local."""

from contextlib import closing
from pathlib import Path
from typing import IO, Any

import numpy as np
import numpy.typing as npt

from ...errors import MediaError, one_line_message

NPY_SUFFIX = ".npy"


def load_npy(file: Path | IO[bytes], location: str) -> npt.NDArray[Any]:
    """Load an array from a path, or from an open file, which is then closed.

    Raises MediaError if the file is invalid or contains pickled objects.
    """
    try:
        if isinstance(file, Path):
            return np.asarray(np.lib.format.open_memmap(file, mode="r"))
        with closing(file):
            return np.lib.format.read_array(file, allow_pickle=False)
    except (OSError, ValueError, EOFError) as error:
        raise MediaError(f"{location}: cannot be read as a NumPy array ({one_line_message(error)})") from error


def has_frames(path: Path) -> bool:
    """Return whether a file is an array of frames, as opposed to saved features. Only its header is read."""
    if path.suffix.lower() != NPY_SUFFIX or not path.is_file():
        return False
    try:
        array = load_npy(path, str(path))
    except MediaError:
        return False
    return array.dtype == np.uint8 and array.ndim == 4 and array.shape[-1] == 3
