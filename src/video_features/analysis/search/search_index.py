"""The viewer's index of one embedding space, built in a background thread.

saved features ──► 8-bit embeddings   ──► leading principal components
                   in the `IndexCache`    in memory, for the overview map and for shortlisting videos
"""

import logging
import sys
import threading
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

import numpy as np
import numpy.typing as npt

from ..._utils.hints import render
from ..._utils.logs import log_and_ignore
from ...errors import VideoFeaturesError
from ...results.lanes import Palette
from ...results.vectors import Vectors, compute_principal_axes, l2_normalize, sample_evenly
from ...storage.caches.index_cache import IndexCache
from .folder_items import FeatureItem, VideoItem
from .indexed_output import IndexedOutput

log = logging.getLogger(__name__)

PCA_SAMPLES = 1024
PCA_COMPONENTS = 48
CLASS_STATS = np.dtype([("seconds", "f8"), ("probability", "f4"), ("step", "i4")])


class IndexEntry(IndexedOutput):
    """An indexed output whose times and statistics are in memory.

    Attributes:
        starts, ends: (N,), in seconds.
        mean: The normalized mean embedding over time, (D,).
        is_measured: (N,). False where a `VideoModel` returned NaN, for which the index has a zero vector.
        labels, classes: The predicted classes and their `CLASS_STATS`.
    """

    def __init__(self, item: FeatureItem, cache: IndexCache) -> None:
        super().__init__(item, cache)
        classes = self.load_class_stats()
        self.labels = tuple(map(sys.intern, classes))
        self.classes = np.array(
            [(stats.seconds, stats.probability, stats.step) for stats in classes.values()], CLASS_STATS
        )
        times = []
        is_measured = []
        # A user's `VideoModel` may return NaN for a time step. The index has a zero vector there, not a unit vector.
        may_have_nan = item.metadata is not None and item.metadata.is_from_video_model
        total = np.zeros(item.dim, np.float32)  # the sum of the embeddings, weighted by duration
        for chunk in self.iter_chunks():
            times.append(np.stack([chunk.rows["start"], chunk.rows["end"]]))
            total += chunk.seconds * chunk.center
            is_measured.append(chunk.find_unit_vectors() if may_have_nan else np.ones(len(chunk.rows), bool))
        self.is_measured = np.concatenate(is_measured)
        self.starts, self.ends = np.hstack(times)
        self.mean = l2_normalize(total)

    def __len__(self) -> int:
        return len(self.starts)

    @property
    def video(self) -> VideoItem:
        return self.item.video

    def get_frame_seconds(self, step: int) -> float:
        return self.item.get_frame_seconds(float(self.starts[step]), float(self.ends[step]))


@dataclass(frozen=True)
class PcaSketch:
    """The embeddings of one output after PCA: three components for the map, and more as int8 for a quick search."""

    coordinates: Vectors  # (N, 3)
    quantized: npt.NDArray[np.int8]  # (N, PCA_COMPONENTS)


@dataclass(frozen=True, eq=False)
class IndexSnapshot:
    """An immutable state of the index."""

    sketches: dict[IndexEntry, PcaSketch]
    axes: Vectors
    palette: Palette
    fitted: int  # the number of embeddings when the PCA was fitted

    @classmethod
    def build(cls, entries: Sequence[IndexEntry], previous: IndexSnapshot | None) -> IndexSnapshot:
        """Project the entries with a PCA.

        The previous PCA is reused until the number of embeddings doubles, so that the map and its colors stay stable.
        """
        count = sum(map(len, entries))
        base = previous
        if base is None or count >= 2 * base.fitted:
            sample = np.stack([entry.vector(step) for entry, step in sample_steps(entries, PCA_SAMPLES)])
            axes = compute_principal_axes(sample, PCA_COMPONENTS)
            base = cls({}, axes, Palette(sample, axes), count)
        return replace(base, sketches={entry: base.sketches.get(entry) or base._project(entry) for entry in entries})

    def _project(self, entry: IndexEntry) -> PcaSketch:
        components = entry.dot(self.axes)  # in [-1, 1]
        return PcaSketch(components[:, :3].copy(), np.rint(127 * components).astype(np.int8))

    def shortlist(self, query: Vectors, num_steps: int) -> list[IndexEntry]:
        """Return the outputs that best match a query after PCA, as many as it takes to reach `num_steps` time steps."""
        entries = list(self.sketches)
        projected = query @ self.axes
        best = [(sketch.quantized.astype(np.float32) @ projected).max() for sketch in self.sketches.values()]
        order = np.argsort(np.negative(best))
        count = np.searchsorted(np.cumsum([len(entries[index]) for index in order]), num_steps) + 1
        return [entries[index] for index in sorted(order[:count])]


def sample_steps(entries: Sequence[IndexEntry], budget: int) -> Iterator[tuple[IndexEntry, int]]:
    """Yield at most `budget` evenly spaced time steps, as (output, step).

    Each video gets an equal share, so that a long film cannot drown out short clips.
    """
    # Short videos come first, so that the share that they cannot use goes to the longer videos.
    selected = sorted((entries[index] for index in sample_evenly(len(entries), budget)), key=len)
    for done, entry in enumerate(selected):
        steps = sample_evenly(len(entry), budget // (len(selected) - done))
        budget -= len(steps)
        yield from ((entry, step) for step in steps.tolist())


class SearchIndex:
    """Keeps the index of one embedding space up to date while a run writes features.

    Attributes:
        snapshot: The result of the last pass. None before the first pass, or if nothing is readable.
        progress: The completed fraction of the current pass; 1 when idle.
        changes: The number of completed passes.
    """

    def __init__(self, cache: IndexCache) -> None:
        self._cache = cache
        self._entries: dict[FeatureItem, IndexEntry] = {}
        self._errors: dict[FeatureItem, str] = {}
        self._wanted: Sequence[FeatureItem] = ()
        self._changed = threading.Condition()
        self.snapshot: IndexSnapshot | None = None
        self.progress = 1.0
        self.changes = 0

    def update(self, features: Sequence[FeatureItem]) -> None:
        """Bring the index in line with `features` in the background: add new outputs, and drop unlisted outputs."""
        with self._changed:
            if features != self._wanted:
                self._wanted = features
                # A progress of 1 means that no indexing thread is running.
                if self.progress == 1:
                    self.progress = 0.0
                    threading.Thread(target=self._index_until_current, name="index", daemon=True).start()

    def wait(self, timeout: float) -> None:
        with self._changed:
            self._changed.wait_for(lambda: self.progress == 1, timeout)

    def entries(self) -> list[IndexEntry]:
        """Return the entries that are indexed so far."""
        entries = [self._entries.get(item) for item in self._wanted]
        return [entry for entry in entries if entry]

    def list_errors(self) -> list[str]:
        """Return why outputs could not be indexed."""
        return [self._errors[item] for item in self._wanted if item in self._errors and item not in self._entries]

    def _index_until_current(self) -> None:
        """Index the wanted outputs, and start over if `update` has changed them in the meantime."""
        while True:
            wanted = self._wanted
            # An output may have been deleted in the meantime, which the next rescan will detect.
            with log_and_ignore(VideoFeaturesError, log, "Indexing ended early"):
                self._index(wanted)
            with self._changed:
                self.changes += 1
                if wanted is self._wanted:
                    self.progress = 1.0
                    self._changed.notify_all()
                    return

    def _index(self, wanted: Sequence[FeatureItem]) -> None:
        for done, item in enumerate(wanted):
            if not self._wanted:  # the viewer is closing, and has called `update(())`
                return
            if item not in self._entries:
                try:
                    self._entries[item] = IndexEntry(item, self._cache)
                except VideoFeaturesError as error:
                    self._errors[item] = render(error)
                except ValueError as error:  # no timestamps
                    self._errors[item] = f"{item.output.name}: {error}"
                self.progress = done / len(wanted)
        self._entries = {item: self._entries[item] for item in wanted if item in self._entries}
        self.snapshot = IndexSnapshot.build(list(self._entries.values()), self.snapshot) if self._entries else None
