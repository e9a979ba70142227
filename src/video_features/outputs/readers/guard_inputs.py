"""The files that a command must not write over while it reads an output folder."""

import logging
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from ..._utils.logs import log_and_ignore
from ...errors import OutputError
from ...storage.paths.locations import Location
from ...storage.write_guard import LazyInputs, PathLike, to_absolute_location
from .index import OutputIndex
from .layouts.discovery import list_outputs

log = logging.getLogger(__name__)

TEXT_TABLE_SUFFIXES = (".csv", ".json", ".edl", ".otio", ".srt", ".vtt")
SNIFFED_BYTES = 1024  # videos and checkpoints have a zero byte within this many bytes of their start


def folder_inputs(path: PathLike | None) -> LazyInputs | None:
    """Return the files that must not be overwritten when a folder is read: its outputs, videos and checkpoints."""
    if not path:
        return None
    root = to_absolute_location(path)
    return LazyInputs(partial(_list_folder_inputs, root), partial(_may_be_folder_input, root))


def _may_be_folder_input(root: Location, location: Location) -> bool:
    """Return whether a file may be one of the outputs, videos or checkpoints of the output folder `root`.

    This quick check avoids listing the folder. It rules out only text tables that are outside `root` and are not links.
    """
    if not isinstance(location, Path) or not location.name.endswith(TEXT_TABLE_SUFFIXES):
        return True
    if not location.is_file() or location.is_symlink() or location.name.endswith(".index.json"):  # a weights index
        return True
    with log_and_ignore(OSError, log, "%s may be an input", location), location.open("rb") as file:
        parents = (*location.resolve().parents, *location.absolute().parents)
        is_inside = isinstance(root, Path) and any(map(root.samefile, parents))
        # A file with several hard links may also be in `root`. A zero byte reveals a video or a checkpoint.
        return is_inside or location.stat().st_nlink > 1 or b"\0" in file.read(SNIFFED_BYTES)
    return True


def _list_folder_inputs(root: Location) -> Iterator[Location]:
    # If `root` is not a folder, the command reports the error when it reads the features.
    with log_and_ignore(OutputError, log, "No inputs in %s", root):
        for video in OutputIndex(root, list_outputs(root)).videos:
            if video.sources:
                yield video.path
            for output in (*video.all_outputs, *video.former_outputs):
                yield from output.files
                if metadata := output.stored_metadata:
                    yield from (weights.file for weights in metadata.provenance.weights.values())
