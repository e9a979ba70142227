"""Implements `--prune`, which removes the outputs of videos that no longer exist."""

import logging
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from pathlib import Path

from ..errors import MissingInputError, OutputError, SettingsError, WriteError, escape_unprintable
from ..media.video_spec import Video
from ..messages import Message
from ..outputs.datasets.dataset_sink import DatasetSink
from ..outputs.datasets.packer import Packer
from ..outputs.edited_files import is_edited, set_aside_if_extended
from ..outputs.file_names import is_foreign_bundle, order_for_removal
from ..outputs.formats import DatasetFormat
from ..outputs.readers.caching.cached_folder import CachedFolder
from ..outputs.readers.layouts.dataset_outputs import DatasetOutput
from ..outputs.readers.layouts.sidecar_outputs import SidecarOutput, list_possible_files, read_sidecar
from ..outputs.readers.videos.saved_videos import SavedSource
from ..settings import RunSettings
from ..storage import Storage, open_storage
from ..storage.locks.claims import ClaimManager
from ..storage.locks.folder_lock import folder_lock
from ..storage.owned_files import set_aside_edited
from ..storage.paths.locations import URL_PREFIX, Location, absolute_path, relative_parent
from .resume.removals import Removal

log = logging.getLogger(__name__)


def check_can_prune(given_paths: Iterable[str], folders: Sequence[Location]) -> None:
    """Raise SettingsError if a local input is missing, or if a folder is remote. Warn if there are no `folders`."""
    for path in given_paths:
        is_glob = "*" in path or "?" in path
        if not URL_PREFIX.match(path) and not is_glob and not Path(path).exists():
            raise MissingInputError(f"{path}: no such folder, so nothing is pruned; is its disk mounted?")
    if not folders:
        log.warning(
            Message(
                "{prune} removes only stale duplicates, because no input is a folder",
                hints=["to remove the outputs of deleted videos, give their folder, such as videos/"],
            )
        )
    if not all(isinstance(folder, Path) for folder in folders):
        raise SettingsError(
            Message("{prune} needs local folders of videos as its inputs, such as videos/, or a LeRobot dataset")
        )


def check_folders_have_videos(folders: Sequence[Location], videos: Sequence[Video]) -> None:
    """Raise SettingsError if an input folder has no videos, because it may be the mount point of an unmounted disk."""
    for folder in folders:
        inside = (video for video in videos if relative_parent(folder, video.path) is not None)
        if all(absolute_path(video.path) == folder for video in inside):
            raise SettingsError(f"{folder}: has no videos, so nothing is pruned; is its disk mounted?")


def remove_outputs(
    removals: Sequence[Removal], is_gone: Callable[[SavedSource], bool], run: RunSettings
) -> list[Removal]:
    """Remove the outputs of videos that are still gone, and return the removals that were made. Raises OutputError."""
    assert run.output_path is not None
    storage = open_storage(run.output_path)
    by_dataset = defaultdict[tuple[DatasetFormat, str], list[tuple[Removal, DatasetOutput]]](list)
    removed = []
    with ExitStack() as stack:
        claims = storage.open_claims(run.claim_seconds)
        if claims is not None:
            stack.callback(claims.close)
        # Remove the outputs under a video's former names first. If only these outputs survived an interruption, a
        # former name would be mistaken for the video's current name.
        for removal in sorted(removals, key=lambda removal: not removal.source.is_former):
            if not _has_intact_replacements(removal) or not _is_due(removal, is_gone):
                continue
            log.info("Removing %s", removal.reason)
            removed.append(removal)
            for output in removal.outputs:
                if isinstance(output, DatasetOutput):
                    by_dataset[output.dataset.format, output.model_label].append((removal, output))
                elif isinstance(output, SidecarOutput):
                    _remove_files(output, storage, claims)
    # Outputs in sharded datasets share their files, so they are removed together, once per dataset.
    for (format, _), entries in by_dataset.items():
        _remove_from_dataset(DatasetSink(run.output_path, format), entries, is_gone, run.claim_seconds)
    return removed


def _is_due(removal: Removal, is_gone: Callable[[SavedSource], bool]) -> bool:
    return removal.is_duplicate or is_gone(removal.gone)


def _has_intact_replacements(removal: Removal) -> bool:
    """Verify the checksums of the outputs that replace the removed outputs, and warn if any cannot be read."""
    try:
        for output in removal.replacements:
            output.load(verify=True)
    except OutputError as error:
        log.warning("%s; keeping the outputs of %s", error, escape_unprintable(removal.source.path))
        return False
    finally:
        for output in removal.replacements:
            if isinstance(output, DatasetOutput):
                # On Windows, an open shard would keep other jobs from replacing the file.
                output.dataset.shards.close()
    return True


def _remove_files(output: SidecarOutput, storage: Storage, claims: ClaimManager | None) -> None:
    """Claim an output, so that no other job writes it, and remove its files, except for edited files.

    The sidecar file is removed last, so that the next run can find the output and complete an interrupted removal.
    """
    folder, sidecar = output.folder, output.folder.path(output.sidecar_name)
    with ExitStack() as stack:
        if claims is not None:
            claim = claims.claim([Path(str(storage.local_path(sidecar)))])
            if claim is None:  # another process is writing a new video under this name
                return
            stack.enter_context(claim)
        current = read_sidecar(CachedFolder(storage, folder.name), output.sidecar_name)
        # Another process may have removed or replaced the output since the folder was listed.
        if current is None or current.to_metadata().source != output.stored_metadata.source:
            return
        data_files = folder.files & list_possible_files(output.entry)
        paths = [path for path in map(folder.path, sorted(data_files)) if not is_foreign_bundle(storage, path)]
        metadata = current.to_metadata()
        for path in paths:
            if is_edited(storage, path, metadata):
                set_aside_edited(storage, path)
        _remove_and_confirm(storage, order_for_removal(paths))
        set_aside_if_extended(storage, sidecar, metadata)
        _remove_and_confirm(storage, [sidecar])


def _remove_and_confirm(storage: Storage, paths: Sequence[str]) -> None:
    storage.remove(paths)
    if storage.has_fast_size:  # elsewhere, each check would be a request
        kept = [path for path in paths if storage.size(path) is not None]
        if kept:
            raise WriteError(f"{storage.location(kept[0])}: cannot be removed", hints=["check its permissions"])


def _remove_from_dataset(
    sink: DatasetSink,
    items: Sequence[tuple[Removal, DatasetOutput]],
    is_gone: Callable[[SavedSource], bool],
    claim_seconds: float,
) -> None:
    provenance = items[0][1].stored_metadata.provenance
    folder = sink.get_folder(provenance)
    with folder_lock(sink.storage, folder, claim_seconds, blocking=True) as is_acquired:
        if not is_acquired:
            raise OutputError(f"{folder}: another run is packing these videos; prune again when it has finished")
        # Check again: a video may have come back while this process waited for the lock.
        entries = [output.video.entry for removal, output in items if _is_due(removal, is_gone)]
        Packer(sink.get_dataset(provenance), provenance.feature).drop(entries)
