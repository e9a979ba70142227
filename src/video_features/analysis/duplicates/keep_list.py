"""Decide which copy of a video is preferred, and list the videos and shots that remain."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from os import PathLike, fspath
from pathlib import PurePosixPath, PureWindowsPath

from ...errors import SettingsError
from ...media.video_spec import Video
from ...outputs.readers.base import SavedOutput
from ...settings.parsing import check_not_empty
from ...storage.locations import canonical_location, display_location, parse_location, relative_parent
from .embedding_store import StoredVideo


def rank_by_folder(videos: Sequence[SavedOutput], folders: Sequence[str | PathLike[str]]) -> dict[SavedOutput, int]:
    """Return the index of the first folder that contains each video, or the number of folders if none does."""
    ranks = dict.fromkeys(videos, len(folders))
    for rank, folder in reversed(list(enumerate(fspath(folder) for folder in folders))):
        check_not_empty("prefer", folder)
        root = parse_location(canonical_location(str(parse_location(folder))))
        inside = [video for video in videos if relative_parent(root, video.source) is not None]
        if not inside:
            raise SettingsError(
                f"--prefer {display_location(folder)}: none of the extracted videos is in this folder; pass a folder "
                f"of the video files, which have paths such as {videos[0].source}"
            )
        ranks.update(dict.fromkeys(inside, rank))
    return ranks


def list_kept(videos: Sequence[SavedOutput], duplicates: Sequence[StoredVideo]) -> Iterator[Video]:
    """Yield the videos that are not duplicates. A video with duplicate shots is replaced by its other shots."""
    dropped: dict[SavedOutput, set[tuple[float, ...]]] = defaultdict(set)
    for duplicate in duplicates:
        dropped[duplicate.saved].add(tuple(duplicate.times[0]))
    by_shot = any(duplicate.is_shot for duplicate in duplicates)
    for saved in videos:
        if saved not in dropped:
            yield _to_list_entry(saved)
        elif by_shot:
            features, entry = saved.load(), _to_list_entry(saved)
            for start, end in zip(features.start_seconds.tolist(), features.end_seconds.tolist(), strict=True):
                if (start, end) not in dropped[saved]:
                    shot = Video(entry.source, round(start, 6), round(end, 6))
                    yield replace(shot, id=shot.named(entry.id)) if entry.id else shot


def _to_list_entry(saved: SavedOutput) -> Video:
    """Return a `Video` that resolves to the same output name when it is extracted again."""
    path, name, segment = saved.source or saved.name, PurePosixPath(saved.name).name, saved.metadata.source.segment
    start, end = (
        (float(segment.start), None if segment.end is None else float(segment.end)) if segment else (None, None)
    )
    video = Video(path, start_seconds=start, end_seconds=end)
    stem = PureWindowsPath(path).stem  # accepts both separators
    return video if video.named(stem) == name else replace(video, id=name)
