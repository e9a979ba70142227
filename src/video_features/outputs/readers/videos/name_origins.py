"""Whether a run named an output after its video, or the user chose the name. Only the former follows a rename.

output of videos/day1/a.mp4    `default_name`    named by
day1/a                         day1/a            the run
take3                          ""                the user, with an ID
before/day1/a                  day1/a            the user, who has copied the output

Legacy metadata has no `default_name`. Then only the form of the name and the video's relative path give evidence.
"""

import re
from pathlib import PureWindowsPath

from ....media.identification.identity import get_stem
from ....media.sources.image_folders import is_series_path
from ....storage.paths.member_paths import split_member_path
from ....storage.paths.spellings import fold_name
from ...file_names import DIGEST_DIGITS, get_model_folder, shorten_stem
from ..base import SavedOutput

TIME_RANGE = r"_[\d.]+_[\d.]*"  # at the end of a name


def has_default_name(output: SavedOutput) -> bool:
    """Return whether the metadata proves that a run has named an output after its video, and has put it where it is."""
    if find_output_root(output) is None:
        return False
    source = output.metadata.source
    if source.default_name is not None:
        return fold_name(source.default_name) == fold_name(output.name)
    # Accept only the plainest form: the end of the video's path, without its suffix.
    name = output.name if source.segment is None else re.sub(f"{TIME_RANGE}$", "", output.name)
    for path in map(PureWindowsPath, source.known_paths):  # with both separators
        if f"{path.parent.as_posix()}/{get_stem(path.name)}".endswith(f"/{name}"):
            return not _was_written_elsewhere(output)
    return False


def may_have_default_name(output: SavedOutput) -> bool:
    """Like `has_default_name`, but accept any legacy name that a run may have chosen."""
    if output.metadata.source.default_name is not None or find_output_root(output) is None:
        return has_default_name(output)
    may_be_copy = "/" in output.name and _was_written_elsewhere(output)
    return not may_be_copy and find_given_id(output) is None


def is_users_copy(output: SavedOutput) -> bool:
    """Return whether the metadata shows that an output was saved under another name."""
    source = output.metadata.source
    if source.default_name is not None:
        return source.default_name != "" and fold_name(source.default_name) != fold_name(output.name)
    top_folder, slash, _ = output.name.partition("/")
    if not slash or any(top_folder in path for path in source.known_paths):
        return False
    return _was_written_elsewhere(output)


def find_given_id(output: SavedOutput) -> str | None:
    """Return the ID that the user gave a video, or None if the output seems to be named after the video's file."""
    name = output.name.rpartition("/")[2]
    is_given = output.metadata.source.default_name == "" or not resembles_file_name(output)
    return name if is_given else None


def resembles_file_name(output: SavedOutput) -> bool:
    """Return whether the last part of an output's name has a form that runs derive from the video's file name."""
    source = output.metadata.source
    name = output.name.rpartition("/")[2]
    time_range = "" if source.segment is None else TIME_RANGE
    path_hash = f"(-[0-9a-f]{{{DIGEST_DIGITS}}})?"
    for path in source.known_paths:
        file = PureWindowsPath(path)
        file_name = file.parent.name if is_series_path(path) else file.name  # a series is named after its folder
        stem = get_stem(file_name)
        starts = [stem, shorten_stem(stem), file_name]  # a folder of frames keeps its whole name
        if split_member_path(path) is not None:
            starts.append(file_name.partition(".")[0])  # the sample key of a WebDataset member
        if any(re.fullmatch(re.escape(start) + time_range + path_hash, name) for start in starts):
            return True
    return False


def get_relative_location(output: SavedOutput) -> str | None:
    """Return where an output's video would be if the video and the output were moved together."""
    return output.metadata.source.resolve_relative_path(output.local_folder)


def _was_written_elsewhere(output: SavedOutput) -> bool:
    return get_relative_location(output) not in (None, *output.metadata.source.known_paths)


def find_output_root(output: SavedOutput) -> str | None:
    """Return the folder that holds the model's folder, or None if an output is not in a folder named for its model."""
    path = "/" + str(output.files[0]).replace("\\", "/")
    model_folder = f"/{get_model_folder(output.metadata.provenance)}/"
    # Try with the name first, because one of its folders may be called like the model's folder.
    for ending in (model_folder + output.name, model_folder):
        root, found, _ = path.rpartition(ending)
        if found:
            return root.removeprefix("/") or "."
    return None
