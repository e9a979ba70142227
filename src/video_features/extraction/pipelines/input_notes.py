"""Notes what `extract`'s defaults would have done differently, for settings that turn them off."""

from array import array

import numpy as np

from ...media import Frame, MediaSource, ReadOptions
from ...media.skipped_corrections import list_skipped_audio_corrections, list_skipped_frame_corrections
from ...media.video.variable_rate import is_known_variable, is_variable
from ...media.video.video_track import VideoFileTrack
from ...settings import FeatureSettings
from ...settings.trained_settings import TrainedRateSettings
from ..chunks import Chunk
from ..sampling.base import Sampler


class InputNotes:
    """Watches the frames of one pipeline. Create it before decoding.

    Attributes:
        uncorrected: With `as_stored`, what a player would have corrected.
    """

    def __init__(self, source: MediaSource, sampler: Sampler, settings: FeatureSettings) -> None:
        self.uncorrected: list[str] = []
        self._sampler = sampler
        self._awaits_first_frame = settings.shared.as_stored
        if settings.shared.as_stored:
            options = ReadOptions.from_settings(settings)
            for track in sampler.tracks:
                self.uncorrected += list_skipped_audio_corrections(track, options)
        # Without a step, such a model gets the input of `frame_step="auto"` only if the rate is constant.
        lacks_step = isinstance(settings, TrainedRateSettings) and settings.frame_step is None
        is_finite = not getattr(source, "is_live", False)
        self._intervals = array("d") if lacks_step and is_finite else None

    def add(self, frames: Chunk[Frame]) -> None:
        if self._awaits_first_frame:
            # A frame without a size is one that the decoder has skipped.
            first = next((frame for frame in frames.items if frame.size is not None), None)
            if first is not None:
                self._awaits_first_frame = False
                self.uncorrected += list_skipped_frame_corrections(self._sampler.track, first)
        if self._intervals is not None:
            for frame, duration in zip(frames.items, frames.times.list_durations(), strict=True):
                if frame.size is not None and frame.loss is None:
                    self._intervals.append(duration)

    def has_variable_rate(self) -> bool:
        """Return False unless that matters to `frame_step`. The source must be open."""
        track = self._sampler.track
        if self._intervals is None or not isinstance(track, VideoFileTrack):
            return is_known_variable(track)
        return is_variable(np.array(self._intervals[:-1]), track.fps)
