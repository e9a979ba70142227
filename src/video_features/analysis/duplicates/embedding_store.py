"""Copies all non-blank embeddings into a memory-mapped temporary file, and ranks which videos to keep first.

Blank content is recognized by its similarity to the embeddings of solid colors or of silence.
"""

import heapq
import logging
import os
import tempfile
import wave
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import IO

import numpy as np
import numpy.typing as npt

from ..._utils.logs import log_and_ignore
from ...errors import MediaError
from ...extraction import ExtractorCore
from ...inputs.scanning.skip_rules import HIDDEN, find_proxies, find_rule
from ...media.sources.source_paths import source_exists
from ...models.loading import build_extractor, load_extractor
from ...outputs.provenance import Provenance
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.feature_set import FeatureSet
from ...results import Features
from ...results.time_ranges import has_uneven_steps
from ...results.vectors import Vectors, l2_normalize, to_vectors
from ...storage.atomic_write import translate_write_errors
from ...storage.paths.locations import display_location, is_remote
from ..progress import with_progress_bar
from ..saved_model import drop_timing_settings, restore_model_settings
from .neighbor_search import Indices

log = logging.getLogger(__name__)

BLANK_SIMILARITY = 0.97  # an embedding with at least this cosine similarity to a blank embedding is ignored
# The neighbor search uses only some embeddings of a video, its "key rows". It takes a new key row each time the cosine
# distances between consecutive embeddings add up to this value.
MIN_DRIFT = 0.005
# Copies whose lengths differ by up to this much count as equally long. Re-encoding adds or drops a few frames, and a
# frame in a fade to black may count as blank in only one copy.
LENGTH_TOLERANCE_SECONDS = 1.0
MAX_LENGTH_TOLERANCE = 0.2  # as a share of the length, for short clips
LocationRank = tuple[bool, int, bool]  # is missing, rank of its folder, is disposable; lower is kept first

GRAYS = [(level, level, level) for level in (0, 8, 16, 32, 64, 128, 192, 255)]
BLANK_COLORS = [*GRAYS, (255, 0, 0), (0, 255, 0), (0, 0, 255)]
CLIP_LENGTHS = (1, 17, 33, 65, 129, 513)  # frames; tried in turn until the model yields an embedding
BLANK_FRAME_SHAPE = (240, 320, 3)
DEFAULT_FPS = 25
SILENT_SECONDS = 31  # fills an audio window of up to 30 s
SAMPLE_RATE = 16_000
SAMPLE_BYTES = 2
# Settings that depend on the videos or the device of the original run.
RUN_SPECIFIC_SETTINGS = ("extraction_total", "video_stream", "audio_stream", "precision", "tf32")


@dataclass(frozen=True)
class StoredVideo:
    """The non-blank embeddings of one video or shot, as rows of the shared matrix."""

    output: SavedOutput
    rows: slice
    times: npt.NDArray[np.float64]  # (n, 2): start and end in seconds
    key_rows: Indices  # the rows used in the neighbor search; a static video has only one key row
    seconds: float  # duration of the video; NaN if unknown
    content_share: float = 1.0  # the fraction of the extracted time that is not blank
    is_shot: bool = False

    @property
    def length(self) -> int:
        """The non-blank duration, rounded to seconds, or the number of embeddings if the duration is unknown."""
        return round(self.content_length)

    @property
    def content_length(self) -> float:
        """`length` without rounding."""
        return len(self.times) if np.isnan(self.seconds) else self.seconds * self.coverage

    @property
    def length_tolerance(self) -> float:
        """How much shorter a copy may be, and still count as complete."""
        return min(LENGTH_TOLERANCE_SECONDS, MAX_LENGTH_TOLERANCE * self.content_length)

    @property
    def coverage(self) -> float:
        """The fraction of the video that is neither blank nor outside its extracted segments."""
        if self.is_shot:
            return 1.0
        segments = self.output.metadata.source.segments
        covered = min(1.0, sum(end - start for start, end in segments) / self.seconds) if segments else 1.0
        return covered * self.content_share


def store_embeddings(
    feature_set: FeatureSet, key: str, blanks: Vectors, *, progress: bool, ranks: Mapping[SavedOutput, int] = {}
) -> tuple[Vectors, list[StoredVideo]]:
    """Return the normalized embeddings (N, D) of all videos, memory-mapped from a temporary file, and the videos.

    The videos are sorted by which to keep among duplicates, best first. Videos with a lower value in `ranks` are
    preferred. Embeddings that resemble one of `blanks` (n, D), which embed solid colors or silence, are left out.
    """
    videos = []
    num_embeddings = 0
    with translate_write_errors(Path(tempfile.gettempdir())), tempfile.TemporaryFile() as file:
        for output in with_progress_bar(feature_set.videos, f"Reading {display_location(feature_set.root)}", progress):
            video = _append_video(file, output, key, blanks, first_row=num_embeddings)
            videos.append(video)
            num_embeddings = video.rows.stop
        file.flush()
        shape = num_embeddings, blanks.shape[1]
        mapped = np.memmap(file, np.float32, "r", shape=shape) if num_embeddings else np.empty(shape, np.float32)
    return np.asarray(mapped), _sort_by_keep_priority(videos, ranks)


def _append_video(file: IO[bytes], output: SavedOutput, key: str, blanks: Vectors, *, first_row: int) -> StoredVideo:
    """Append an output's normalized, non-blank embeddings to a file that already holds `first_row` embeddings.

    An embedding is blank if it is zero or resembles one of `blanks` (n, D), which embed solid colors or silence.
    """
    features = output.load()
    has_content, drifts = [], []
    for block in map(l2_normalize, output.iter_vectors(key, features)):
        is_kept = block.any(axis=1) & (block @ blanks.T < BLANK_SIMILARITY).all(axis=1)
        has_content.append(is_kept)
        vectors = block[is_kept]
        # The cosine distance of each embedding from its predecessor.
        drifts.append(1 - np.einsum("nd,nd->n", vectors, np.roll(vectors, 1, axis=0)))
        file.write(vectors.tobytes())

    starts, ends = features.start_seconds, features.end_seconds
    is_content = np.concatenate(has_content)
    times = np.stack([starts, ends], axis=1)[is_content]
    durations = ends - starts if has_uneven_steps(output.metadata.provenance.settings) else None
    # The neighbor search uses only the key rows: one embedding each time the distances add up to MIN_DRIFT.
    total_drift = np.concatenate(drifts).clip(0).cumsum(dtype=float)
    _, key_rows = np.unique(total_drift // MIN_DRIFT, return_index=True)
    return StoredVideo(
        output,
        rows=slice(first_row, first_row + len(times)),
        times=times,
        key_rows=first_row + key_rows,
        seconds=output.metadata.source.length_seconds or float(ends[-1] - starts[0]),
        content_share=float(np.average(is_content, weights=durations)),
    )


def split_into_shots(video: StoredVideo) -> Iterator[StoredVideo]:
    """Yield each embedding of a `--per shot` output as a video of its own."""
    for index, row in enumerate(range(video.rows.start, video.rows.stop)):
        times = video.times[index : index + 1]
        yield StoredVideo(video.output, slice(row, row + 1), times, np.array([row]), float(np.ptp(times)), is_shot=True)


def compute_blank_embeddings(provenance: Provenance, key: str, output: SavedOutput | None = None) -> Vectors:
    """Embed solid colors or silence with the model that computed the features, as unit vectors (n, D).

    Raises VideoFeaturesError if the model cannot be loaded or yields no embedding.
    """
    restored = drop_timing_settings(provenance.feature, restore_model_settings(provenance, output))
    settings = {name: value for name, value in restored.items() if name not in RUN_SPECIFIC_SETTINGS}
    extractor = load_extractor(build_extractor(provenance.feature, {**settings, "batch_size": 1}))
    if extractor.audio:
        blanks = [_embed_silence(extractor)]
    else:
        fps = settings.get("extraction_fps") or DEFAULT_FPS
        blanks = [_embed_color(extractor, rgb, fps) for rgb in BLANK_COLORS]
    first_embeddings = [to_vectors(features, key, slice(1)) for features in blanks]
    return l2_normalize(np.concatenate(first_embeddings))


def _rank_by_location(
    outputs: Sequence[SavedOutput], folder_ranks: Mapping[SavedOutput, int]
) -> dict[SavedOutput, LocationRank]:
    """Rank duplicates by where their videos are. The video with the lowest rank is the best to keep.

    Prefer files that still exist, then preferred folders, then ordinary files over proxies and trashed files.
    """
    paths = {output: PurePosixPath(output.source.replace("\\", "/")) for output in outputs}
    proxies = find_proxies(list(paths.values()))
    ranks = {}
    for output, path in paths.items():
        is_missing = not is_remote(output.source) and not source_exists(output.source)
        # Find the rules by which a folder scan would skip this path, such as the rule for recycle bins.
        # Being hidden does not make a file disposable, because a folder such as ~/.cache may hold a whole dataset.
        skip_rules = {find_rule(folder, is_folder=True) for folder in path.parent.parts}
        skip_rules.add(find_rule(path.name, is_folder=False))
        is_disposable = path in proxies or bool(skip_rules - {None, HIDDEN})
        ranks[output] = is_missing, folder_ranks.get(output, 0), is_disposable
    # A file ranks at least as high as its links. Otherwise, deleting it as a duplicate would break a kept link.
    best_link_ranks: dict[str, LocationRank] = {}  # by target
    for output, rank in ranks.items():
        if output.metadata.source.is_local:
            target = os.path.realpath(output.source)
            best_link_ranks[target] = min(rank, best_link_ranks.get(target, rank))
    return {output: best_link_ranks.get(output.source, rank) for output, rank in ranks.items()}


def _get_quality_rank(video: StoredVideo) -> tuple[int, int, bool, str, str]:
    """Return a sort key that prefers more pixels, then a larger file, then a regular file over a symlink."""
    output = video.output
    source = output.metadata.source
    pixels = (source.width or 0) * (source.height or 0)
    is_link = source.is_local and os.path.realpath(output.source) != output.source
    return -pixels, -(source.size_bytes or 0), is_link, output.source, output.name


def _sort_by_keep_priority(videos: Sequence[StoredVideo], folder_ranks: Mapping[SavedOutput, int]) -> list[StoredVideo]:
    """Sort videos with the best to keep first: by location, then by length, then by quality if lengths are similar."""
    ranks = _rank_by_location([video.output for video in videos], folder_ranks)
    by_location = defaultdict[LocationRank, list[StoredVideo]](list)
    for video in videos:
        by_location[ranks[video.output]].append(video)
    ordered: list[StoredVideo] = []
    for rank in sorted(by_location):
        ordered += _iter_by_length_and_quality(by_location[rank])
    return ordered


def _iter_by_length_and_quality(videos: Sequence[StoredVideo]) -> Iterator[StoredVideo]:
    """Yield the videos, longest first. Among videos of nearly the same length, the best quality comes first.

    Sorting by rounded lengths instead could separate two copies that differ by one frame.
    """
    by_length = sorted(videos, key=lambda video: -video.content_length)
    candidates: list[tuple[tuple[int, int, bool, str, str], int]] = []  # a heap of quality ranks and indices
    yielded = set[int]()
    next_index = 0
    for index, longest in enumerate(by_length):
        min_length = longest.content_length - longest.length_tolerance
        while next_index < len(by_length) and by_length[next_index].content_length >= min_length:
            heapq.heappush(candidates, (_get_quality_rank(by_length[next_index]), next_index))
            next_index += 1
        while index not in yielded:  # once `longest` is yielded, the next video sets the minimum length
            _, best = heapq.heappop(candidates)
            yielded.add(best)
            yield by_length[best]


def _embed_color(extractor: ExtractorCore, rgb: tuple[int, ...], fps: float) -> Features:
    """Embed the shortest clip of one color that the model accepts."""
    frame = np.full(BLANK_FRAME_SHAPE, rgb, np.uint8)
    frames = np.broadcast_to(frame, (CLIP_LENGTHS[-1], *BLANK_FRAME_SHAPE))
    for count in CLIP_LENGTHS[:-1]:
        with log_and_ignore(MediaError, log, "Trying more than %d frames", count):
            return extractor.extract(frames[:count], source_fps=fps)
    return extractor.extract(frames, source_fps=fps)


def _embed_silence(extractor: ExtractorCore) -> Features:
    with tempfile.TemporaryDirectory() as folder:
        path = str(Path(folder, "silence.wav"))
        with wave.open(path, "wb") as file:
            file.setnchannels(1)
            file.setsampwidth(SAMPLE_BYTES)
            file.setframerate(SAMPLE_RATE)
            file.writeframes(bytes(SAMPLE_BYTES * SAMPLE_RATE * SILENT_SECONDS))
        return extractor.extract(path)
