"""Assembles the `Features` of a pipeline, with their metadata."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import replace
from fractions import Fraction

from ...media import Frame, MediaSource, Track
from ...media.containers.file_track import FileTrack
from ...media.containers.late_audio import FullyProbedContainer
from ...media.video.video_track import VideoFileTrack
from ...outputs.buffers import Array
from ...outputs.provenance import OutputMetadata, Provenance
from ...outputs.source_metadata import RANGE_RULE_VERSION, SourceMetadata
from ...results import Features, Prediction
from ..segments.segmentation import Segmentation


class ResultBuilder:
    """Records facts about a source while it is open, because it may be closed before the embeddings are complete.

    Call `note_frames` while decoding, then `describe_source`, and then `build`.
    """

    def __init__(self, source: MediaSource, segmentation: Segmentation | None) -> None:
        self._source = source
        self._segmentation = segmentation
        self._frame_size: tuple[int, int] | None = None
        self._is_transposed = False
        self._source_metadata: SourceMetadata | None = None
        self._corrections: set[str] | None = None  # None if the source does not report them
        self._media_types: set[str] = set()  # of the tracks that were decoded from a file

    def note_frames(self, frames: Sequence[Frame]) -> None:
        """Record the size and orientation of the first frame that has a size."""
        for frame in frames:
            if self._frame_size is not None:
                return
            self._frame_size = frame.size
            self._is_transposed = frame.is_transposed

    @property
    def has_described_source(self) -> bool:
        return self._source_metadata is not None

    def describe_source(self, tracks: Sequence[Track], decoded_end: Fraction | None = None) -> None:
        """Record the metadata of the source, which must still be open.

        Args:
            tracks: The tracks that were decoded.
            decoded_end: The end, in seconds, to record for open-ended segments. By default, the source's duration.
        """
        metadata = SourceMetadata.from_tracks(self._source, tracks, self._frame_size)
        is_transposed = self._is_transposed
        for track in tracks:
            if isinstance(track, VideoFileTrack) and track.starts_transposed is not None:
                is_transposed = track.starts_transposed
        metadata = replace(metadata, transposed=is_transposed or None)
        salvaged_ends = self._source.warnings.salvaged_ends
        if isinstance(tracks[0], FileTrack) and tracks[0].kind in salvaged_ends:
            metadata = replace(metadata, duration_seconds=float(salvaged_ends[tracks[0].kind]))
        if self._segmentation is not None:
            source_end = metadata.duration_seconds if decoded_end is None else decoded_end
            segments = []
            for segment in self._segmentation.segments:
                end = segment.end or source_end or segment.start
                segments.append([float(segment.start), float(end)])
            metadata = replace(metadata, segments=segments)
        if self._segmentation is not None or self._source.segment is not None:
            # Releases differ in which frames belong to a time range, so record the version of that rule.
            metadata = replace(metadata, range_rule=RANGE_RULE_VERSION)
        self._source_metadata = metadata
        self._media_types = {track.kind for track in tracks if isinstance(track, FileTrack)}
        if all(isinstance(track, FileTrack) for track in tracks):
            self._corrections = self._list_audio_corrections(tracks)

    def describe_input(self, uncorrected: Sequence[str], *, has_variable_rate: bool) -> None:
        """Add the findings of `InputNotes` to the metadata of the source."""
        assert self._source_metadata is not None
        self._source_metadata = replace(
            self._source_metadata, uncorrected=list(uncorrected) or None, variable_rate=has_variable_rate or None
        )

    def _list_audio_corrections(self, tracks: Sequence[Track]) -> set[str]:
        """Return the corrections of the audio that decoding does not report."""
        corrections = set()
        for track in tracks:
            if isinstance(track, FileTrack) and track.kind == "audio":
                is_late = isinstance(track.container, FullyProbedContainer)
                if is_late or len(track.container.handle.streams.audio) > 1:  # ffmpeg may choose another stream
                    corrections.add("as_stored")
                if self._source.segment is not None:  # time ranges may share one pass, which reports to only one
                    corrections.add("channels")
        return corrections

    def build(
        self,
        values: Mapping[str, Array],
        *,
        start_seconds: Array,
        end_seconds: Array,
        provenance: Provenance,
        runtimes: dict[str, str],
        scales: dict[str, Array],
        texts: list[str] | None,
        fps: float | None = None,
        padded_frames: Array | None = None,
        predictions: dict[str, list[Prediction]] | None = None,
        languages: list[str] | None = None,
        cell_hashes: dict[str, str] | None = None,
        skipped_gaps: Sequence[tuple[Fraction, Fraction]] = (),
        step_losses: Sequence[str] = (),
        num_short_clips: int = 0,
    ) -> Features:
        """Return the features with their metadata and the source's warnings. Most arguments are fields of `Features`.

        Args:
            runtimes: The name of the runtime that ran each model.
            fps: By default, the frame rate of the source, or the sample rate of an audio file.
            languages: The spoken languages, most frequent first.
            cell_hashes: The hash of each cell of the input table that the model has read, by column.
            skipped_gaps: The timestamp gaps in which no frames were sampled, in seconds.
            step_losses: The warnings about time steps without a result. They concern only this feature.
        """
        assert self._source_metadata is not None
        losses = [*self._source.warnings.list_losses(self._media_types), *step_losses]
        gaps = sorted([*self._source.warnings.list_gaps(self._media_types), *skipped_gaps])
        source = replace(
            self._source_metadata,
            languages=languages or None,
            columns=cell_hashes or None,
            losses=losses or None,
            short_clips=num_short_clips or None,
            gaps=[[float(start), float(end)] for start, end in gaps] or None,
        )
        if self._corrections is not None:
            reported = (self._source.warnings.corrections[media_type] for media_type in self._media_types)
            source = replace(source, corrections=sorted(self._corrections.union(*reported)))
        if fps is None:
            fps = float(source.fps or source.sample_rate or math.nan)
        shapes = {key: list(array.shape) for key, array in values.items()}
        return Features(
            values=values,
            start_seconds=start_seconds,
            end_seconds=end_seconds,
            fps=fps,
            padded_frames=padded_frames,
            predictions=predictions or None,
            record=OutputMetadata(provenance, source, shapes, runtimes).as_json(),
            scales=scales or None,
            texts=texts,
            warnings=tuple(map(str, self._source.warnings.texts())),
        )
