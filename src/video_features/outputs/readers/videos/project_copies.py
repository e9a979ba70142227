"""Finds the videos that were deleted from a copy of a project, and that readers therefore find in the original.

    place in the copy            another known path               roots
    /copy/videos/a.mp4           /original/videos/a.mp4           /copy, /original    shows that /copy is a copy
    /copy/videos/b.mp4 (gone)    /original/videos/b.mp4           /copy, /original    so this video was deleted from it

Without a video such as `a.mp4`, the outputs were moved without their videos, or the entire copy was deleted. Videos
that were moved between two folders of one project have such paths too, but left no original, and took no outputs along.
"""

import os
from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import cache

from ...relocation import may_exist
from ..base import SavedOutput
from .name_origins import get_relative_location
from .output_listing import OutputListing
from .saved_videos import split_path

Roots = tuple[tuple[str, ...], tuple[str, ...]]  # the components of the copy's folder and of the original's


def find_deleted_from_copy(listing: OutputListing) -> dict[str, str]:
    """Return `{deleted path in the copy: the original's file, which is now the video's path}`."""
    find_roots = cache(_find_roots)
    displaced = set(listing.displaced)
    present = defaultdict[Roots, list[tuple[SavedOutput, str]]](list)  # each with its path in the original
    absent: list[tuple[int, str, str, Roots]] = []
    for position, place, original in _iter_places(listing.outputs):
        roots = find_roots(_get_folder(place), _get_folder(original))
        is_unchanged = place == listing.outputs[position].entry.path and position not in displaced
        if is_unchanged or may_exist(place):
            present[roots].append((listing.outputs[position], original))
        else:
            absent.append((position, place, original, roots))
    candidates = {roots for *_, roots in absent}
    copies = {roots for roots in candidates if _is_copy(roots, present[roots])}
    places = {original: place for _, place, original, roots in absent if roots in copies}
    videos = listing.list_videos(position for position, _, original, _ in absent if original in places)
    return {places[video.path]: video.path for video in videos if video.path in places and not video.is_missing}


def _is_copy(roots: Roots, present: Sequence[tuple[SavedOutput, str]]) -> bool:
    """Return whether one of the videos below the first root has its outputs there too, or still has an original."""
    root, _ = roots
    for output, original in present:
        has_outputs = tuple(split_path(output.local_folder or "")[: len(root)]) == root
        if has_outputs or may_exist(original):
            return True
    return False


def _iter_places(outputs: Sequence[SavedOutput]) -> Iterator[tuple[int, str, str]]:
    """Yield each output's position, where its relative path leads, and each other known path with that file name."""
    # Parsing metadata is slow, so the relative path is read for only one output of each folder of videos.
    place_folders: dict[tuple[str | None, str], str] = {}
    for position, output in enumerate(outputs):
        entry = output.entry
        if not entry.names_video:
            continue
        folder, name = os.path.split(entry.path)
        key = output.local_folder, folder
        if key not in place_folders:
            place_folders[key] = _get_folder(get_relative_location(output.copy()) or entry.path)
        if place_folders[key] == folder and not entry.former_paths:
            continue
        place = os.path.join(place_folders[key], name)  # noqa: PTH118  # a Path is slower
        for path in (entry.path, *(entry.former_paths or ())):
            if path != place and os.path.basename(path) == name:  # noqa: PTH119
                yield position, place, path


def _get_folder(path: str) -> str:
    return os.path.dirname(path)  # noqa: PTH120  # a Path is slower


def _find_roots(copied_folder: str, original_folder: str) -> Roots:
    """Remove the last components that two folders have in common."""
    copied, original = split_path(copied_folder), split_path(original_folder)
    while copied and original and copied[-1] == original[-1]:
        copied.pop()
        original.pop()
    return tuple(copied), tuple(original)
