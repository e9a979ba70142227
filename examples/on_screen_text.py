"""On-screen text: the text of slides and signs, with the time range in which it is displayed.

Needs `pip install rapidocr onnxruntime` and Python 3.14 or older. The models are part of rapidocr, and run on the CPU.

    video-features extract on_screen_text.py videos/ -o index
"""

from itertools import pairwise

import numpy as np
from PIL import Image

from video_features.models.base import VideoModel
from video_features.settings import Bounds, VideoModelSettings, setting


class OnScreenText(VideoModel):
    name = "on_screen_text"

    class Settings(VideoModelSettings):
        fps: float = setting(1.0, "Frames sampled per second.", bounds=Bounds(0.001, 1000, "a usual frame rate"))

    def load_model(self, device):
        from rapidocr import RapidOCR

        return RapidOCR(params={"Global.log_level": "error"})  # it would warn about each frame without text

    def read(self, video):  # a generator, so that only one frame is in memory
        num_steps = max(1, round(video.duration_seconds * self.settings.fps))
        starts = video.start_seconds + np.arange(num_steps) / self.settings.fps
        for start, end in pairwise([*starts, video.end_seconds]):
            (frame,) = video.get_frames_played_at([(start + end) / 2])
            yield start, end, Image.fromarray(frame)

    def compute(self, model, frames):
        # A time step lasts for as long as the text stays the same.
        starts, ends, texts = [], [], []
        previous = ""
        for start, end, frame in frames:
            text = "\n".join(model(frame).txts or ())
            if text and text == previous:
                ends[-1] = end
            elif text:
                starts.append(start)
                ends.append(end)
                texts.append(text)
            previous = text
        return {"start_seconds": starts, "end_seconds": ends, "texts": texts}
