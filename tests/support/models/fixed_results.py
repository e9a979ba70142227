"""A `VideoModel` that returns given results, for tests of what saves and reads them."""

import numpy as np

import video_features as vf
from video_features.models.base import VideoModel


def timed(**arrays):
    """Add times to a result: time step k lasts from k to k + 1 seconds."""
    starts = np.arange(len(next(iter(arrays.values()))))
    return {**arrays, "start_seconds": starts, "end_seconds": starts + 1}


def extract_results(results, output, *, count=None, feature="mine", **settings):
    """Save `results[k]` as a feature of the video `v{k}`, for the first `count` videos."""

    class Mine(VideoModel):
        name = feature

        def read(self, video):
            return int(video.get_frames_at([0]).max())

        def compute(self, model, number):
            return results[number]

    videos = {f"v{number}": np.full((4, 4, 4, 3), number, np.uint8) for number in range(count or len(results))}
    return list(vf.extract(videos, Mine, source_fps=1, output=output, device="cpu", **settings))
