"""`OutputNames`: chooses unique output names for videos whose file names may collide, as in a folder tree."""

import logging
import os
import posixpath
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import cached_property
from itertools import pairwise
from pathlib import Path, PurePosixPath, PureWindowsPath

from ...errors import escape_unprintable
from ...inputs.tasks import Task, get_output_name, list_member_names
from ...media.identification.identity import get_stem
from ...media.sources.image_folders import is_series_path
from ...media.sources.image_series import NUMBER_FIELD
from ...media.video_spec import Video
from ...messages import Hint, Message, either
from ...outputs.file_names import (
    DIGEST_DIGITS,
    get_colliding_names,
    get_common_folders,
    list_parent_folders,
    list_qualified_names,
    qualify_name,
)
from ...outputs.readers.videos.name_origins import find_given_id
from ...outputs.readers.videos.relation import Relation, compare_contents
from ...outputs.readers.videos.saved_videos import SavedSource
from ...settings import RunSettings
from ...storage.atomic_write import short_hash
from ...storage.paths.locations import (
    Location,
    canonical_location,
    get_address,
    is_http_url,
    relative_parent,
    split_location,
)
from ...storage.paths.member_paths import get_holding_file, join_member_path
from .known_videos import KnownVideos

log = logging.getLogger(__name__)

USUAL_MAX_DEPTH = 2  # the parent folders in a listed video's name, unless its list needs more


class OutputNames:
    """Proposes output names from a listing of the output folder. `UpdateDecider` later checks that they are free.

    Args:
        folders: The folders among the run's inputs.
        videos: The run's videos, used to detect repeated file names. An iterator is ignored, so as not to consume it.
        is_list: Whether the videos come from a list file, in which file names may repeat across folders.
        may_qualify: Whether other inputs are named as in a list file, if their file names repeat across folders.
        warns: Whether to warn, once, if a video from a list file gets a longer name because its own name is taken.
    """

    def __init__(
        self,
        known: KnownVideos,
        run: RunSettings,
        folders: Sequence[Location],
        videos: Iterable[Video] = (),
        *,
        is_list: bool = False,
        may_qualify: bool = True,
        warns: bool = False,
    ) -> None:
        self._known = known
        self._run = run
        self._folders = folders
        self._videos = videos if isinstance(videos, Sequence) else ()
        self._warns = warns
        # A streamed list cannot be searched for repeats. With `input_root`, the relative path is already the name.
        self._may_lengthen_names = False
        if not run.streams_list and run.input_root is None:
            self._may_lengthen_names = is_list or (may_qualify and self._has_namesakes())
        self._assigned_names = set[str]()

    def _has_namesakes(self) -> bool:
        """Return whether files in different folders would get one name, which `recursive` does not already prevent."""
        by_name = defaultdict[str, list[Video]](list)
        for video in self._videos:
            by_name[video.named(get_stem(os.path.basename(video.path)))].append(video)  # noqa: PTH119  # a Path is slower
        for videos in by_name.values():
            if len(videos) == 1:
                continue
            files = list(filter(_is_named_after_file, videos))
            if self._run.recursive and all(self._find_parent(video.path) is not None for video in files):
                continue
            folders = (list_parent_folders(canonical_location(video.path)) for video in files)
            if any(folder != other for folder, other in pairwise(folders)):
                return True
        return False

    def choose_name(self, task: Task) -> Task:
        """Return the task with the name of its existing outputs, or else with the first free candidate name.

        The remaining candidates become `spare_names`, in case another process takes the chosen name first.
        """
        # A video that could not be identified has no outputs, and an ID from the user is never changed.
        if task.identity is None or task.video.id is not None:
            return task
        if task.identity.is_stills and task.is_local:  # may be a symlink to a folder of frames
            task = self._choose_link_or_target(task)
        candidates = self._list_candidate_names(task)
        if not candidates:
            return task
        self._known.check_complete()
        name = self._find_existing_name(task, candidates)
        if name is None:
            name = self._choose_new_name(task, candidates)
        self._assigned_names.add(name.casefold())
        if name in candidates:
            return replace(task, name=name, spare_names=tuple(candidates[candidates.index(name) + 1 :]))
        has_earlier_id = any(map(find_given_id, self._known.list_named_outputs(name)))
        return replace(task, name=name, spare_names=tuple(candidates), has_earlier_id=has_earlier_id)

    def _find_existing_name(self, task: Task, candidates: Sequence[str]) -> str | None:
        """Return a name under which the task's path already has outputs, preferably one of the candidates."""
        for list_names in (self._known.list_unchanged_names, self._list_names_at_path, self._list_names_of_alias):
            names = [name for name in list_names(task) if name in candidates or not self._known.is_copy_name(name)]
            if names:
                return next((name for name in candidates if name in names), names[0])
        return self._find_name_in_original(task)

    def _find_name_in_original(self, task: Task) -> str | None:
        """In a copy of a project, return the output name that the file at the task's place had in the original."""
        names = self._known.list_names_copied_with(task)
        return next((name for name in names if name.casefold() not in self._assigned_names), None)

    def _choose_new_name(self, task: Task, candidates: Sequence[str]) -> str:
        """Return the first free candidate name, or the last candidate if none is free.

        A symlink whose outputs an older release saved keeps the name of those outputs.
        """
        name = self._find_legacy_link_name(task, candidates)
        if name is not None:
            return name
        depth = self._choose_depth(task) if self._is_named_by_list(task) else 0
        # A shorter name is only for a moved video whose outputs already have that name.
        shorter = list(filter(self._known.list_holders, candidates[:depth]))
        free_names = (candidate for candidate in [*shorter, *candidates[depth:]] if self._is_free(candidate, task))
        name = next(free_names, candidates[-1])
        if self._may_lengthen_names and name in candidates[depth + 1 :]:
            self._warn_about_taken_name(task, candidates[depth], name)
        elif shorter and name not in shorter:  # the list has grown, and the older outputs keep their shorter names
            self._warn_about_taken_name(task, shorter[0], name)
        return name

    def _is_named_by_list(self, task: Task) -> bool:
        """Return whether a task's candidates are those of `list_qualified_names`."""
        if not self._may_lengthen_names or task.packed is not None or is_series_path(task.video.path):
            return False
        return self._find_parent(task.video.path) is None

    def _choose_depth(self, task: Task) -> int:
        """Return how many parent folders a listed video's new name has. Folders that all videos share do not count."""
        assert task.identity is not None
        if not self._list_depth:
            return 0
        num_own_folders = len(list_parent_folders(task.identity.address)) - self._num_common_folders
        return max(0, min(self._list_depth, num_own_folders))

    @cached_property
    def _listed_files(self) -> list[Video]:
        return list(filter(_is_named_after_file, self._videos))

    @cached_property
    def _num_common_folders(self) -> int:
        folders = {list_parent_folders(get_address(video.path)) for video in self._listed_files}
        return len(get_common_folders(folders))

    @cached_property
    def _list_depth(self) -> int:
        """The fewest parent folders that make the listed names unique."""
        videos = self._listed_files
        names = [video.named(PureWindowsPath(video.path).stem).casefold() for video in videos]
        name_counts = Counter(names)
        namesakes = {
            (name, get_address(video.path)) for name, video in zip(names, videos, strict=True) if name_counts[name] > 1
        }
        max_depth = max((len(list_parent_folders(address)) for _, address in namesakes), default=0)

        def count_names(depth: int) -> int:
            return len({qualify_name(name, address, depth).casefold() for name, address in namesakes})

        return max(range(max_depth + 1), key=count_names)  # the first of equal counts

    def _warn_about_taken_name(self, task: Task, taken: str, name: str) -> None:
        """Warn, once per run, that a video is saved as `name` because another video has outputs named `taken`."""
        if not self._warns:
            return
        if taken.casefold() in self._assigned_names:
            self._warns = False
            names = escape_unprintable(f"the first is saved as {taken}, but {task.location} as {name}")
            hint = either(
                Hint("to name all alike, use a new output folder with {column_map}", column_map="id=COLUMN"),
                Hint("with {layout} and {input_root}", layout="mirror", input_root="DIR"),
            )
            log.warning(Message("listed videos share a file name: {}", names, hints=[hint]))
            return
        holders = self._known.list_holders(taken)
        if holders:
            self._warns = False
            _, holder = holders[0]
            text = (
                f"{task.location} is saved as {name}, because {taken} is the name of {holder.path}, whose outputs are "
                "kept; load videos that share a file name by their paths"
            )
            log.warning("%s", escape_unprintable(text))

    def _choose_link_or_target(self, task: Task) -> Task:
        """For a symlink to a folder of frames, choose between the link's name and the target's name.

        Existing outputs keep their name. Otherwise the link's name is used, unless several inputs have that name.
        """
        assert task.identity is not None
        target = Path(canonical_location(task.identity.address))
        if target.name == task.identity.name or not target.is_dir():
            return task
        name = get_output_name(task.video, replace(task.identity, name=target.name), self._run.input_root)
        named_after_target = replace(task, name=name)
        for option in (task, named_after_target):
            if self._has_outputs_of(option, target):
                return option
        # In these cases, the output name can include parent folders to make it unique.
        if self._run.input_root is not None or self._list_candidate_names(task):
            return task
        if self._file_name_counts[task.identity.name] > 1 and task.name not in self._list_names_at_path(task):
            return named_after_target
        return replace(task, spare_names=(name,))  # the target's name is the fallback if the link's name is taken

    def _has_outputs_of(self, task: Task, target: Path) -> bool:
        """Return whether the outputs under one of a task's names belong to the folder `target`, or to a link to it."""
        for name in self._list_candidate_names(task) or [task.name]:
            for stored_name, source in self._known.list_holders(name):
                if stored_name == name and canonical_location(source.path) == str(target):
                    return True
        return False

    @cached_property
    def _file_name_counts(self) -> Counter[str]:
        paths = {Path(video.path) for video in self._videos}
        return Counter(path.name for path in paths)

    def _list_names_at_path(self, task: Task) -> list[str]:
        """Return the output names recorded for the task's path.

        If several files have had that path over time, the file that still exists is preferred.
        """
        current = [source for source in self._known.list_sources_at(task) if not source.is_former]
        if len(current) > 1:
            current.sort(key=lambda source: source.is_gone)
        return [output.name for output in current[0].outputs] if current else []

    def _list_names_of_alias(self, task: Task) -> list[str]:
        """Return the output names of an archive member whose file name an older release decoded differently."""
        assert task.identity is not None
        alias = None if task.packed is None else task.packed.members[0].alias
        if alias is None:
            return []
        name = posixpath.dirname(alias) if task.packed is not None and task.packed.is_frames else alias
        address = get_address(join_member_path(get_holding_file(task.identity.address), name))
        return self._list_names_at_path(replace(task, identity=replace(task.identity, address=address)))

    def _find_legacy_link_name(self, task: Task, candidates: Sequence[str]) -> str | None:
        """Return the name of a symlink's outputs from an older release, which recorded the link's target path."""
        assert task.identity is not None
        target = canonical_location(task.identity.address)
        for name in candidates:
            holders = self._known.list_holders(name)
            has_outputs = any(stored_name == name and source.metadata.path == target for stored_name, source in holders)
            if has_outputs and target != task.identity.address and name.casefold() not in self._assigned_names:
                return name
        return None

    def _list_candidate_names(self, task: Task) -> list[str]:
        """Return a task's possible output names in order of preference, or [] if only `task.name` is possible.

        For `videos/2024/a.MOV`, they are `2024/a`, `2024/a.MOV`, and a name with a hash of the entire path.

        Archive members (`task.packed`) and series of images have their own rules.
        """
        assert task.identity is not None
        if task.packed is not None and self._run.input_root is None:
            return self._list_archive_member_names(task)
        if is_series_path(task.video.path) and task.identity.is_stills and self._run.input_root is None:
            return self._list_series_names(task, Path(task.identity.address))
        if not self._run.recursive and not self._may_lengthen_names:
            return []
        parent = self._find_parent(task.video.path)
        if parent is not None:
            name = (parent / task.name).as_posix() if self._run.input_root is None else task.name
            with_suffix = name + posixpath.splitext(task.video.shown)[1]
            return [name, with_suffix, f"{with_suffix}-{short_hash(task.identity.address, DIGEST_DIGITS)}"]
        # HTTP URLs are excluded: their recorded address omits the query string, so it may not be unique.
        if self._may_lengthen_names and not is_http_url(task.identity.address):
            return list_qualified_names(task.name, task.identity.address, max(self._list_depth, USUAL_MAX_DEPTH))
        return []

    def _list_archive_member_names(self, task: Task) -> list[str]:
        assert task.identity is not None
        names = [task.name, *list_member_names(task.video, task.identity)[1:]]
        parent = self._find_parent(get_holding_file(task.video.path)) if self._run.recursive else None
        return names if parent is None else [(parent / name).as_posix() for name in names]

    def _find_parent(self, path: str) -> PurePosixPath | None:
        """Return the folder prefix for a file's output names, or None if the file is outside the input folders."""
        for folder in self._folders:
            parent = relative_parent(folder, path)
            if parent is not None:
                # With several input folders, the name starts with the name of the input folder.
                prefix = split_location(folder)[1].lstrip(".") if len(self._folders) > 1 else ""
                return PurePosixPath(prefix, parent)
        return None

    def _list_series_names(self, task: Task, path: Path) -> list[str]:
        """Return the candidate names of an image sequence.

        For `walk/flow_x_%05d.jpg`, they are `walk`, `walk_flow_x`, and `walk_flow_x` with a hash of the path.
        """
        name = task.name
        if self._run.recursive and len(self._folders) == 1:
            parent = relative_parent(self._folders[0], str(Path(task.video.path).parent))
            name = PurePosixPath(parent or "", name).as_posix()
        label = NUMBER_FIELD.sub("", path.stem).strip("_-. ") or path.suffix[1:]
        return [name, f"{name}_{label}", f"{name}_{label}-{short_hash(str(path), DIGEST_DIGITS)}"]

    def _is_free(self, name: str, task: Task) -> bool:
        """Return whether a task may take an output name. Letter case is ignored, as on macOS and Windows."""
        folded = name.casefold()
        # Colliding names differ but would share a file, as `v` and `v_end` share `v_end_timestamps_ms.npy`.
        if not self._assigned_names.isdisjoint([folded, *get_colliding_names(folded)]):
            return False
        holders = self._known.list_holders(name)  # the videos that already have outputs under this name
        if not holders:
            return not any(map(self._known.list_holders, get_colliding_names(folded)))
        # A name that has outputs is available only to the same video, after it was moved or copied.
        if not all(stored_name == name and self._may_leave_name(source) for stored_name, source in holders):
            return False
        # If the file cannot be read now, the update decision checks it again.
        relations = (compare_contents(source.metadata, task.fingerprint) for _, source in holders)
        return all(relation in (Relation.SAME, Relation.UNKNOWN) for relation in relations)

    def _may_leave_name(self, source: SavedSource) -> bool:
        """Return whether a copy may take over a source's output name: the source is gone, or outside the inputs.

        A video collection is often moved by copying, so the original may still exist in another folder.
        """
        return source.is_gone or not any(Path(source.path).is_relative_to(folder) for folder in self._real_folders)

    @cached_property
    def _real_folders(self) -> list[Path]:
        return [folder.resolve() for folder in self._folders if isinstance(folder, Path)]


def _is_named_after_file(video: Video) -> bool:
    if video.id is not None or video.is_in_memory or is_http_url(video.path) or is_series_path(video.path):
        return False
    return get_holding_file(video.path) == video.path
