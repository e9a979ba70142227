"""Removes the outputs of videos that are gone from the folders of a run."""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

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
from ..storage.locations import URL_PREFIX, Location, absolute_path, relative_parent

log = logging.getLogger(__name__)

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
    roots = [Path(folder).resolve() for folder in folders]
    includes_subfolders = run.recursive or any(sign in (run.pattern or "").rstrip("/") for sign in ("/", "**"))
    moves = {move for video in index.videos if not video.is_missing for move in _iter_folder_moves(video)}
    by_size = defaultdict[int | None, list[Fingerprint]](list)
    for fingerprint in unprocessed:
        by_size[fingerprint.size_bytes].append(fingerprint)

    def is_in_folders(source: SavedSource) -> bool:
        path = Path(_get_expected_path(source, moves))
        return any(root in path.parents if includes_subfolders else root == path.parent for root in roots)

    prunable = []
    for video in index.videos:
        is_deleted = video.is_missing and is_in_folders(video.sources[0])
        if is_deleted:
            saved = video.sources[0].metadata
            is_deleted = not any(may_be_same_content(saved, other) for other in by_size[saved.size_bytes])
        needed = {output.version for output in video.all_outputs if not is_deleted and video.former_outputs}
        for source in video.sources:
            if is_deleted or (video.former_outputs and source.is_former and is_in_folders(source)):
                outputs = [output for output in source.outputs if output.version not in needed]
                if outputs:
                    prunable.append((source, outputs))
    return prunable


def _iter_folder_moves(video: SavedVideo) -> Iterator[tuple[str, str]]:
    return (_get_folder_move(former, video.path) for former in video.former_paths)


def _get_folder_move(old: str, new: str) -> tuple[str, str]:
    """Return `(old, new)` for `/old/day1/a.mp4` and `/new/day1/a.mp4`."""
    old_parts, new_parts = split_path(old), split_path(new)
    while old_parts and new_parts and old_parts[-1] == new_parts[-1]:
        del old_parts[-1], new_parts[-1]
    return "/".join(old_parts), "/".join(new_parts)


def _get_expected_path(source: SavedSource, moves: set[tuple[str, str]]) -> str:
    """Return where a file would be. It has moved with the outputs if other videos have made the same move."""
    beside_outputs = get_relative_location(source.outputs[0])
    if beside_outputs is not None and _get_folder_move(source.path, beside_outputs) in moves:
        return beside_outputs
    return source.path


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
            if storage.has_fast_size and (kept := [path for path in paths if storage.size(path) is not None]):
                raise WriteError(f"{storage.location(kept[0])}: cannot be removed; check its permissions")


def _remove_from_dataset(sink: DatasetSink, outputs: Sequence[DatasetOutput], claim_seconds: float) -> None:
    provenance = outputs[0].stored_metadata.provenance
    folder = sink.get_folder(provenance)
    with folder_lock(sink.storage, folder, claim_seconds, blocking=True) as is_acquired:
        if not is_acquired:
            raise OutputError(f"{folder}: another run is packing these videos; prune again when it has finished")
        Packer(sink.get_dataset(provenance), provenance.feature).drop([output.video.entry for output in outputs])
