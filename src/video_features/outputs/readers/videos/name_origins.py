"""Whether a run named an output after its video, or the user chose the name. Only the former follows a rename.

output of videos/day1/a.mp4    `default_name`    named by
day1/a                         day1/a            the run
take3                          ""                the user, with an ID
before/day1/a                  day1/a            the user, who has copied the output
"""

from __future__ import annotations

import re
from pathlib import PureWindowsPath

from ....media.identification.identity import get_stem
from ....storage.paths.spellings import fold_name
from ...file_names import get_model_folder
from ..base import SavedOutput


def has_default_name(output: SavedOutput) -> bool:
    """Return whether the metadata shows that a run has named an output after its video, and has put it where it is."""
    if find_output_root(output) is None:
        return False
    source = output.metadata.source
    if source.default_name is not None:
        return fold_name(source.default_name) == fold_name(output.name)
    # Legacy metadata has no name, so accept only the plainest form: the end of the video's path, without its suffix.
    name = output.name if source.segment is None else re.sub(r"_[\d.]+_[\d.]*$", "", output.name)
    for path in map(PureWindowsPath, source.known_paths):  # with both separators
        if f"{path.parent.as_posix()}/{get_stem(path.name)}".endswith(f"/{name}"):
            return True
    return False


def is_users_copy(output: SavedOutput) -> bool:
    """Return whether the metadata shows that an output was saved under another name."""
    saved_name = output.metadata.source.default_name
    if not saved_name:
        return False
    return fold_name(saved_name) != fold_name(output.name)


def find_output_root(output: SavedOutput) -> str | None:
    """Return the folder that holds the model's folder, or None if an output is not in a folder named for its model."""
    path = "/" + str(output.files[0]).replace("\\", "/")
    root, model_folder, _ = path.rpartition(f"/{get_model_folder(output.metadata.provenance)}/")
    return root if model_folder else None
