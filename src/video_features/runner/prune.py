"""Removes the outputs of videos that are gone from the folders of a run."""

from __future__ import annotations

import logging
import os
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Sequence
from contextlib import ExitStack
from functools import cache
from pathlib import Path, PurePosixPath

from ..errors import OutputError, SettingsError, WriteError, escape_unprintable
from ..media.fingerprint import Fingerprint, may_be_same_content
from ..media.video_spec import Video
from ..outputs.datasets.dataset_sink import DatasetSink
from ..outputs.datasets.packer import Packer
from ..outputs.formats import DatasetFormat
from ..outputs.readers.base import SavedOutput
from ..outputs.readers.dataset_outputs import DatasetOutput
from ..outputs.readers.index import OutputIndex
from ..outputs.readers.output_folder import OutputFolder
from ..outputs.readers.saved_videos import SavedSource, SavedVideo, get_relative_location, split_path
from ..outputs.readers.sidecar_outputs import SidecarOutput, list_possible_files, read_sidecar
from ..settings import RunSettings
from ..storage import Storage, open_storage
from ..storage.claims import ClaimManager
from ..storage.folder_lock import folder_lock
from ..storage.locations import URL_PREFIX, Location, absolute_path, is_behind_broken_link, relative_parent

log = logging.getLogger(__name__)

PathParts = tuple[str, ...]
Removal = tuple[SavedSource, list[SavedOutput]]  # a file that is gone, and its outputs


def check_can_prune(given_paths: Iterable[str], folders: Sequence[Location]) -> None:
    """Raise SettingsError unless the inputs include a local folder, and all of them exist."""
    for path in given_paths:
        if not URL_PREFIX.match(path) and not any(sign in path for sign in "*?") and not Path(path).exists():
            raise SettingsError(f"{path}: no such folder, so nothing is pruned; is its disk mounted?")
    if not folders or not all(isinstance(folder, Path) for folder in folders):
        raise SettingsError("prune (--prune) needs local folders of videos as its inputs, such as videos/")


def check_folders_have_videos(folders: Sequence[Location], videos: Sequence[Video]) -> None:
    """Raise SettingsError for a folder without videos, which is how an unmounted disk looks."""
    for folder in folders:
        inside = (video for video in videos if relative_parent(folder, video.path) is not None)
        if all(absolute_path(video.path) == folder for video in inside):
            raise SettingsError(f"{folder}: has no videos, so nothing is pruned; is its disk mounted?")


def find_prunable(
    index: OutputIndex, folders: Sequence[Location], run: RunSettings, unprocessed: Sequence[Fingerprint] = ()
) -> list[Removal]:
    """Return the files that are gone from the folders, each with the outputs that no other video needs.

    Args:
        unprocessed: Videos that have not taken over their outputs, because they failed or this is a dry run.
    """
    scope = _PruneScope(index, folders, run)
    by_size = defaultdict[int | None, list[Fingerprint]](list)
    for fingerprint in unprocessed:
        by_size[fingerprint.size_bytes].append(fingerprint)
    copies = defaultdict[Hashable, list[SavedVideo]](list)
    for video in index.videos:
        if not video.is_missing and video.sources and video.sources[0].metadata.sha256 is not None:
            copies[video.sources[0].metadata.sha256, video.segment].append(video)

    removals = []
    for video in index.videos:
        if not video.is_missing or not scope.contains(video.sources[0]) or is_behind_broken_link(video.path):
            unneeded = {output.version for output in video.former_outputs}
            sources = [source for source in video.sources if source.is_former and scope.contains(source)]
        else:
            sources = video.sources
            metadata = sources[0].metadata
            if any(may_be_same_content(metadata, other) for other in by_size[metadata.size_bytes]):
                continue
            needed = _list_outputs_for_copies(video, copies[metadata.sha256, video.segment])
            unneeded = {output.version for source in sources for output in source.outputs} - needed
        for source in sources:
            outputs = [output for output in source.outputs if output.version in unneeded]
            if outputs:
                removals.append((source, outputs))
    return removals


def _list_outputs_for_copies(deleted: SavedVideo, copies: Sequence[SavedVideo]) -> set[str]:
    """Return the versions of a deleted video's outputs that none of its remaining copies has yet."""
    if not copies:
        return set()
    labels = {label for copy in copies for label in copy.outputs}
    return {output.version for label, output in deleted.outputs.items() if label not in labels}


class _PruneScope:
    """The files that a run may prune: those in its folders, and those that were there before a folder moved."""

    def __init__(self, index: OutputIndex, folders: Sequence[Location], run: RunSettings) -> None:
        self._videos = index.videos
        self._run = run
        self._roots = [tuple(split_path(os.path.realpath(folder))) for folder in folders]
        self._get_former_roots = cache(self._find_former_roots)

    def contains(self, source: SavedSource) -> bool:
        """Return whether a file was in one of the run's folders, at the folder's current or former location."""
        parts = tuple(split_path(source.path))
        for root in self._roots:
            if self._is_selected(_strip_prefix(parts, root)):
                return True
            for former, is_evident in self._get_former_roots(root).items():
                name = _strip_prefix(parts, former)
                if self._is_selected(name):
                    beside_outputs = get_relative_location(source.outputs[0]) or ""
                    if is_evident or tuple(split_path(beside_outputs)) == root + name:
                        return True
        return False

    def _is_selected(self, name: PathParts) -> bool:
        """Return whether the run would take a file at this place below one of its folders."""
        pattern = (self._run.pattern or "*").rstrip("/").lower()
        is_any_depth = self._run.recursive or "**" in pattern
        if not name or not (is_any_depth or len(name) == pattern.count("/") + 1):
            return False
        last_pattern = pattern.rpartition("**")[2].lstrip("/") or "*"
        return PurePosixPath("/".join(name).lower()).match(last_pattern)

    def _find_former_roots(self, root: PathParts) -> dict[PathParts, bool]:
        """Return the folders from which videos have moved to the same place in `root`.

        Each comes with whether it has evidently moved as a whole: it is gone, and most of its videos are in `root`.
        """
        moved: Counter[PathParts] = Counter()  # the number of videos, by former folder
        folder_paths: dict[PathParts, str] = {}
        for video in self._videos:
            name = _strip_prefix(tuple(split_path(video.path)), root)
            if not name or video.is_missing:
                continue
            for path in video.former_paths:
                parts = tuple(split_path(path))
                if parts[-len(name) :] == name:
                    former = parts[: -len(name)]
                    moved[former] += 1
                    folder_paths[former] = path[: -len("/".join(name))]
        missing = [tuple(split_path(video.path)) for video in self._videos if video.is_missing]
        roots = {}
        for former, num_moved in moved.items():
            num_missing = sum(1 for parts in missing if _strip_prefix(parts, former))
            roots[former] = num_moved > num_missing and not os.path.lexists(folder_paths[former])
        return roots


def _strip_prefix(parts: PathParts, prefix: PathParts) -> PathParts:
    """Return the part of a path below a folder, which is empty if the path is not below it."""
    return parts[len(prefix) :] if parts[: len(prefix)] == prefix else ()


def describe_removal(removal: Removal) -> str:
    """Return `a (clip, shots): /videos/a.mp4 is gone`."""
    source, outputs = removal
    names = " and ".join(dict.fromkeys(output.name for output in outputs))
    features = ", ".join(dict.fromkeys(output.feature for output in outputs))
    return escape_unprintable(f"{names} ({features}): {source.path} {'has moved' if source.is_former else 'is gone'}")


def remove_outputs(removals: Sequence[Removal], run: RunSettings) -> None:
    """Remove outputs from the run's folder, and log each video. Raises OutputError."""
    assert run.output_path is not None
    storage = open_storage(run.output_path)
    by_dataset = defaultdict[tuple[DatasetFormat, str], list[DatasetOutput]](list)
    with ExitStack() as stack:
        claims = storage.open_claims(run.claim_seconds)
        if claims is not None:
            stack.callback(claims.close)
        # A video's former names go first, or an interruption would make them its current ones.
        for source, outputs in sorted(removals, key=lambda removal: not removal[0].is_former):
            log.info("Removing %s", describe_removal((source, outputs)))
            for output in outputs:
                if isinstance(output, DatasetOutput):
                    by_dataset[output.dataset.format, output.model_label].append(output)
                elif isinstance(output, SidecarOutput):
                    _remove_files(output, storage, claims)
    for (format, _), entries in by_dataset.items():
        _remove_from_dataset(DatasetSink(run.output_path, format), entries, run.claim_seconds)


def _remove_files(output: SidecarOutput, storage: Storage, claims: ClaimManager | None) -> None:
    """The sidecar goes last, so that the next call finds what an interrupted one has left."""
    folder, sidecar = output.folder, output.folder.path(output.sidecar_name)
    with ExitStack() as stack:
        if claims is not None:
            claim = claims.claim([Path(str(storage.local_path(sidecar)))])
            if claim is None:  # another process is writing a new video under this name
                return
            stack.enter_context(claim)
        current = read_sidecar(OutputFolder(storage, folder.name), output.sidecar_name)
        if current is None or current[1].source != output.sidecar.source:  # or has just done so
            return
        for names in (list_possible_files(output.stem, output.sidecar) & folder.files, [output.sidecar_name]):
            paths = [folder.path(name) for name in names]
            storage.remove(paths)
            if storage.has_fast_size:
                kept = [path for path in paths if storage.size(path) is not None]
                if kept:
                    raise WriteError(f"{storage.location(kept[0])}: cannot be removed; check its permissions")


def _remove_from_dataset(sink: DatasetSink, outputs: Sequence[DatasetOutput], claim_seconds: float) -> None:
    provenance = outputs[0].stored_metadata.provenance
    folder = sink.get_folder(provenance)
    with folder_lock(sink.storage, folder, claim_seconds, blocking=True) as is_acquired:
        if not is_acquired:
            raise OutputError(f"{folder}: another run is packing these videos; prune again when it has finished")
        Packer(sink.get_dataset(provenance), provenance.feature).drop([output.video.entry for output in outputs])
