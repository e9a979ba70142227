"""Reads labels from the names of the folders that hold the videos, as in `cat/a.mp4` or `train/cat/a.mp4`."""

import logging
import os
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path, PurePosixPath

from ..._utils.logs import log_and_ignore
from ...errors import MissingInputError, SettingsError, pluralize
from ...inputs.scanning.folder_scan import list_tree_quietly
from ...inputs.scanning.globbing import walk_files
from ...inputs.tables.cells import path_exists
from ...messages import Hint, either
from ...outputs.readers.index import OutputIndex
from ...outputs.readers.videos.relation import relate
from ...outputs.readers.videos.saved_videos import SavedVideo, split_path
from ...storage.paths.locations import (
    Location,
    canonical_location,
    display_location,
    is_system_file,
    parse_location,
    relative_parent,
)
from .label_set import HELD_OUT_SPLITS, TRAIN_SPLIT, LabelRow, Labels, choose_held_out_split, select_splits

log = logging.getLogger(__name__)


def read_class_folders(labels: Labels, folder: Location, column: str) -> list[LabelRow]:
    """Return the videos in `folder/CLASS/`, or in `folder/train/CLASS/` and `folder/test/CLASS/`.

    The name of a video's class folder becomes its cell in `column`.
    """
    root = parse_location(canonical_location(str(folder)))
    videos = labels.index.videos
    moved = {}
    if isinstance(root, Path):
        moved = _find_links(videos, root) | _find_moved_files(videos, root)
    current_paths = [path for video in videos for path in moved.get(video) or [video.path]]
    has_splits = _has_split_layout([_get_subfolders(root, path) for path in current_paths])
    depth = 2 if has_splits else 1
    class_folders = _find_class_folders(labels, root, moved, depth)
    if not class_folders and isinstance(root, Path) and not root.exists():
        raise MissingInputError(f"{display_location(folder)}: no such folder")
    if not class_folders:
        raise SettingsError(
            f"{display_location(root)}: none of the extracted videos, such as {videos[0].path}, is in a "
            "subfolder of it",
            hints=[
                either(
                    "pass the folder that has one subfolder of videos per class",
                    Hint("the label files in it as {labels}"),
                )
            ],
        )
    rows = []
    for video, folders in class_folders.items():
        path, *_ = moved.get(video) or [video.path]
        rows.append(LabelRow(path, [video], {column.casefold(): folders[-1]}))
    for path in _list_unextracted(labels.index, root, set(current_paths)):
        folders = _get_subfolders(root, path)
        if len(folders) >= depth:
            rows.append(LabelRow(path, [], {column.casefold(): folders[depth - 1]}))
    return _select_split_folders(labels, root, rows) if has_splits else rows


def _list_unextracted(index: OutputIndex, root: Location, extracted: Collection[str]) -> list[str]:
    """Return the videos that have no saved features: those in a local folder, or else those of the logged runs."""
    if isinstance(root, Path) and root.is_dir():
        # A folder of frames may have been extracted by a template such as `img_%05d.jpg`.
        folders = {os.path.dirname(path) for path in extracted}  # noqa: PTH120  # a Path is slower
        files = list_tree_quietly(root)
        # A scan takes only one kind of input, so add any other kind that was extracted, such as audio or images.
        suffixes = {os.path.splitext(path)[1] for path in extracted} - {file.suffix for file in files}  # noqa: PTH122
        if suffixes:
            suffixes &= {Path(path).suffix for path in extracted if Path(path).is_file()}  # not frames or templates
            files += [file for file in walk_files(root) if file.suffix in suffixes and not is_system_file(file.name)]
        paths = [path for path in map(str, files) if path not in folders]
    else:  # an archive or a URL
        paths = index.list_unfinished_paths()
    return [path for path in paths if path not in extracted and canonical_location(path) not in extracted]


def _has_split_layout(subfolders: Sequence[tuple[str, ...]]) -> bool:
    """Return whether the top folders of these paths are splits with classes inside, as in ("train", "cat")."""
    splits = {TRAIN_SPLIT, *HELD_OUT_SPLITS}
    top_folders = {names[0].lower() for names in subfolders if names}
    has_classes = any(len(names) > 1 and names[0].lower() in splits for names in subfolders)
    # `train` may also be a class, next to `car`. It counts as a split only if there is a test or validation folder too,
    # or no other folder.
    has_both_splits = TRAIN_SPLIT in top_folders and not top_folders.isdisjoint(HELD_OUT_SPLITS)
    return has_classes and (has_both_splits or top_folders <= splits)


def _select_split_folders(labels: Labels, root: Location, rows: Sequence[LabelRow]) -> list[LabelRow]:
    """Return the rows of the training folder and of one held-out folder."""
    splits = [_get_subfolders(root, row.path)[0].lower() for row in rows]
    kept, held_out = select_splits(rows, splits)
    if held_out is not None:
        labels.held_out_sources.append(f"the folder {held_out}")
    intended = choose_held_out_split(splits)
    if intended is not None and intended != held_out:
        count = pluralize(splits.count(intended), "video")
        labels.warnings.append(f"no saved features for the {count} in {intended}/CLASS, so that split is not evaluated")
    used_videos = {video for row in kept for video in row.videos}
    labels.excluded.update(video for row in rows for video in row.videos if video not in used_videos)
    used_folders = " or ".join(f"{split}/CLASS" for split in (TRAIN_SPLIT, held_out) if split in splits)
    for video in labels.index.videos:
        if video not in used_videos and _get_subfolders(root, video.path):
            labels.warnings.append(f"videos outside {used_folders}, such as {video.path}, are treated as unlabeled")
            break
    return kept


def _find_class_folders(
    labels: Labels, root: Location, moved: Mapping[SavedVideo, list[str]], depth: int
) -> dict[SavedVideo, tuple[str, ...]]:
    """Return the folder names that label each video, and add warnings about moved videos to `labels`.

    For a video at `root/train/cat/a.mp4`, the names are `("train", "cat")` with `depth=2`, and `("train",)` with
    `depth=1`. `moved` has the current paths of each moved or linked video, or an empty list if it was not found.
    """

    def get_class_folder(path: str) -> tuple[str, ...] | None:
        names = _get_subfolders(root, path)
        return names[:depth] if len(names) >= depth else None

    unmoved_paths = {video.path for video in labels.index.videos if video not in moved}
    class_folders = {}
    relabeled, ambiguous, deleted = [], [], []
    for video in labels.index.videos:
        old_folder = get_class_folder(video.path)
        paths = moved.get(video) or [video.path]
        if video in moved and not moved[video] and old_folder is not None:
            deleted.append(video.path)
        elif video in moved and unmoved_paths.issuperset(paths):  # the new path has features of its own
            continue
        folder, *other_folders = {get_class_folder(path) for path in paths}
        if other_folders:
            ambiguous.append(video.path)
        elif folder is not None:
            class_folders[video] = folder
            if old_folder not in (None, folder):
                relabeled.append(video.path)
    for paths, problem in (
        (relabeled, "moved to another class folder, and labeled by the new folder; `extract` updates the paths"),
        (ambiguous, "moved, and now in several class folders, so not labeled"),
        (deleted, "no longer in a class folder, but still labeled by the old folder"),
    ):
        if paths:
            labels.warnings.append(f"{pluralize(len(set(paths)), 'video')}, such as {paths[0]}: {problem}")
    return class_folders


def _get_subfolders(root: Location, path: str) -> tuple[str, ...]:
    """Return the names of the folders between `root` and a file: none if it is directly in `root`, or outside it."""
    parent = relative_parent(root, path)
    return () if parent is None else PurePosixPath(str(parent)).parts


def _find_links(videos: Sequence[SavedVideo], root: Path) -> dict[SavedVideo, list[str]]:
    """Return, for each video, the symlinks in the class folders of `root` that point to it.

    Only videos whose own path is outside the class folders, or in a hidden folder such as `.git`, are considered.
    """
    by_target = defaultdict[str, list[SavedVideo]](list)
    for video in videos:
        folders = _get_subfolders(root, video.path)
        if video.sources and (not folders or folders[0].startswith(".")):
            by_target[canonical_location(video.path)].append(video)
    links = defaultdict[SavedVideo, list[str]](list)
    if by_target:
        for file in walk_files(root):
            if file.parent != root:
                for video in by_target.get(canonical_location(str(file)), ()):
                    links[video].append(str(file))
    return links


def _find_moved_files(videos: Sequence[SavedVideo], root: Path) -> dict[SavedVideo, list[str]]:
    """For each video that is no longer at its recorded path, return the files below `root` with the same content.

    A missing video that is not found below `root` gets an empty list.
    """
    gone = [video for video in videos if video.sources and video.sources[0].is_gone]
    if not gone:
        return {}
    by_size = defaultdict[int | None, list[str]](list)
    for file in walk_files(root):
        with log_and_ignore(OSError, log, "Skipping %s", file):
            by_size[file.stat().st_size].append(str(file))
    moved = {}
    for video in gone:
        metadata = video.sources[0].metadata
        candidates = by_size[metadata.size_bytes]
        paths = [path for path in candidates if relate(metadata, path, in_full=False).has_same_content]
        if not paths and video.is_missing:  # the folder was moved or copied, and the content cannot be compared
            paths = _find_by_ending(video, root)
        if paths or video.is_missing:
            moved[video] = paths
    return moved


def _find_by_ending(video: SavedVideo, root: Path) -> list[str]:
    """Look for a video below `root` by the end of its old path, such as `cat/a.mp4`. Returns one path or none."""
    parts = split_path(video.path)
    candidates = (root.joinpath(*parts[start:]) for start in range(len(parts) - 1))
    for path in candidates:
        if path.is_relative_to(root) and path_exists(str(path)):
            return [str(path)]
    return []
