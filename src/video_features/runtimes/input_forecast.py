"""Estimates how many more inputs a model will get, to decide whether converting it to OpenVINO is worthwhile."""

from __future__ import annotations

MIN_WINDOWS = 8  # fewer windows are too small a sample to extrapolate to the whole video


class InputForecast:
    """Extrapolates a run's number of model inputs from the windows (frames, clips or audio) decoded so far.

    Attributes:
        num_started: The number of inputs that the model has processed or is processing.
    """

    def __init__(self) -> None:
        self.num_started = 0
        self._num_expected = 0.0  # inputs of the entire run; 0 if unknown
        self._num_earlier_windows = 0
        self._num_windows = 0  # of the current video
        self._inputs_per_window = 1
        self._num_videos = 0
        self._num_expected_videos = 0

    def start_video(self, num_run_videos: int | None) -> None:
        """Count a new video. `num_run_videos` is the run's total, if known.

        The forecast covers at most twice as many videos as have started, because later videos may be skipped or go to
        other workers.
        """
        self._num_earlier_windows += self._num_windows
        self._num_windows = 0
        self._num_videos += 1
        self._num_expected_videos = 2 * self._num_videos
        if num_run_videos is not None:
            self._num_expected_videos = min(self._num_expected_videos, num_run_videos)

    def add_window(self, num_inputs: int) -> None:
        self._num_windows += 1
        self._inputs_per_window = num_inputs

    def update(self, progress: float) -> None:
        """Revise the forecast. `progress` is the share of the current video that is decoded."""
        num_windows: float = self._num_windows
        if progress > 0 and num_windows >= MIN_WINDOWS:
            num_windows /= progress
        windows_per_video = (self._num_earlier_windows + num_windows) / self._num_videos
        self._num_expected = self._num_expected_videos * windows_per_video * self._inputs_per_window

    def estimate_remaining(self) -> float:
        """Return the expected number of further inputs.

        If the run has already exceeded the forecast by n inputs, assume that another n will follow.
        """
        return abs(self._num_expected - self.num_started)
