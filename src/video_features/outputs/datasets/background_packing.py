"""Packs finished videos in a background thread during a run, and the rest at its end."""

from __future__ import annotations

import logging
import math
import threading
from collections.abc import Iterable

from ...errors import VideoFeaturesError
from ...results import Outcome
from ...storage.folder_lock import folder_lock
from ..base import Sink
from ..provenance import Provenance
from .dataset_sink import DatasetSink
from .packer import MAX_SHARD_BYTES, MAX_SHARD_VIDEOS, Packer

log = logging.getLogger(__name__)


class BackgroundPacker:
    """Starts a `Packer` whenever a shard's worth of videos is done. `claim_seconds` is the lease of the folder lock."""

    def __init__(self, sink: DatasetSink, provenance: Iterable[Provenance], claim_seconds: float) -> None:
        self._storage = sink.storage
        self._claim_seconds = claim_seconds
        self._packers = {
            sink.get_folder(item): Packer(sink.get_dataset(item), item.feature, self._is_claimed) for item in provenance
        }
        self._pending_videos = self._pending_bytes = 0
        self._thread: threading.Thread | None = None

    def add(self, outcome: Outcome) -> None:
        is_written = outcome.status == "done" or outcome.change == "moved"
        if not is_written or outcome.features is None:
            return
        self._pending_videos += 1
        self._pending_bytes += sum(4 * math.prod(shape) for shape in outcome.features.shapes.values())
        is_busy = self._thread is not None and self._thread.is_alive()
        if not is_busy and (self._pending_videos >= MAX_SHARD_VIDEOS or self._pending_bytes >= MAX_SHARD_BYTES):
            self._pending_videos = self._pending_bytes = 0
            self._thread = threading.Thread(target=self._pack, name="packing", daemon=True)
            self._thread.start()

    def finish(self) -> None:
        """Pack the remaining videos, waiting for other processes that are packing."""
        if self._thread is not None:
            self._thread.join()
        self._pack(everything=True)

    def _pack(self, *, everything: bool = False) -> None:
        for folder, packer in self._packers.items():
            try:
                self._pack_folder(packer, folder, everything=everything)
            except VideoFeaturesError as error:
                log.warning("%s; the finished videos stay in the folder `unpacked`, and the next run packs them", error)

    def _pack_folder(self, packer: Packer, folder: str, *, everything: bool) -> None:
        if not packer.is_needed():
            return
        with folder_lock(self._storage, folder, self._claim_seconds, blocking=everything) as is_acquired:
            if is_acquired:
                packer.pack(everything=everything)
            elif everything:
                log.warning("%s: another run is packing these videos; the next run packs any that remain", folder)

    def _is_claimed(self, file: str) -> bool:
        return self._storage.get_claim_holder(file) is not None


def create_background_packer(
    sink: Sink, provenance: Iterable[Provenance], claim_seconds: float
) -> BackgroundPacker | None:
    """Return None if the sink does not write shards."""
    return BackgroundPacker(sink, provenance, claim_seconds) if isinstance(sink, DatasetSink) else None
