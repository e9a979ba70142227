"""Selects the frames that `quality` measures, and passes the audio to a loudness meter."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from fractions import Fraction

from ...extraction.sampling.frame_sampler import FrameSampler
from ...media import AudioChunk, AudioTrack, Frame, FrameTrack, Track
from ...media.timeline.segments import Segment
from ...media.timestamps import FrameTimes
from ...settings import VisualSettings
from .loudness import LoudnessMeter

STEPS_PER_SECOND = 5


class QualitySampler(FrameSampler):
    """Yields only frames. The loudness of their time steps is in `meter` once both tracks have been read."""

    rate_hint = ""  # the rate is fixed

    def __init__(
        self,
        settings: VisualSettings,
        video: FrameTrack,
        audio: AudioTrack | None,
        segment: Segment | None,
        read_frame_times: Callable[[], FrameTimes],
        has_own_grid: bool,
    ) -> None:
        super().__init__(settings, video, segment, read_frame_times, has_own_grid)
        self.meter = LoudnessMeter(STEPS_PER_SECOND, self.segment.start if has_own_grid else Fraction(0))
        self._audio = audio
        self._is_segmented = has_own_grid
        self._latest: Frame | None = None

    @property
    def tracks(self) -> Sequence[Track]:
        return (self.track,) if self._audio is None else (self.track, self._audio)

    @property
    def needs_interleaving(self) -> bool:
        return self._is_segmented and self._audio is not None  # a segment ends when both tracks have passed it

    def push(self, sample: Frame | AudioChunk) -> Iterator[Frame]:
        if isinstance(sample, AudioChunk):
            self._push_audio(sample)
        elif self.track not in self.finished_tracks:
            self._latest = sample
            yield from super().push(sample)
            if self.is_done:
                self.finished_tracks.add(self.track)
        self.is_done = len(self.finished_tracks) == len(self.tracks)

    def finish(self) -> Iterator[Frame]:
        yield from super().finish()
        if not self.num_selected and self._latest is not None and self.segment == Segment():
            self.num_selected = 1  # the video ends before the middle of the first step
            yield self._latest

    def expected_count(self) -> int:
        return max(super().expected_count(), int(self.segment == Segment()))

    def _push_audio(self, chunk: AudioChunk) -> None:
        assert self._audio is not None
        step = self.meter.step_seconds  # the first and the last step may extend beyond the range
        if chunk.end_seconds > self.segment.start - step:
            self.meter.add(chunk)
        if self.segment.ends_by(chunk.end_seconds - step):
            self.finished_tracks.add(self._audio)

    def check_start(self, end: Fraction | None, *, tolerance_seconds: int = 0) -> None:
        end = end if self._latest is None else self._latest.end_seconds  # the given one may be that of the audio
        super().check_start(end, tolerance_seconds=tolerance_seconds)
