"""Objects: a box, a label, a score and a CLIP embedding for each detected object. Searchable by text.

Needs `pip install transformers`.

    video-features extract objects.py videos/ -o index
"""

from itertools import pairwise

import numpy as np
from PIL import Image

import video_features
from video_features.models.base import VideoModel
from video_features.settings import Bounds, VideoModelSettings, setting


class Objects(VideoModel):
    name = "objects"

    class Settings(VideoModelSettings):
        detector: str = setting("facebook/detr-resnet-50", "An object detector of transformers, or its folder.")
        threshold: float = setting(0.7, "The lowest detection score.", bounds=Bounds(0, 1, "it is a probability"))
        fps: float = setting(1.0, "Frames sampled per second.", bounds=Bounds(0.001, 1000, "a usual frame rate"))

    def load_model(self, device):
        from transformers import AutoModelForObjectDetection, logging, pipeline

        logging.set_verbosity_error()  # hides the load report, so missing weights are checked below
        logging.disable_progress_bar()
        name = self.settings.detector
        model, report = AutoModelForObjectDetection.from_pretrained(name, output_loading_info=True)
        if report["missing_keys"]:
            raise ValueError(f"{name} lacks weights, such as {min(report['missing_keys'])}")
        detector = pipeline("object-detection", model, image_processor=name, device=device)
        return detector, video_features.load("clip", pad_to_square=True, runtime="torch", device=device)

    def read(self, video):  # a generator, so that only one frame is in memory
        num_steps = max(1, round(video.duration_seconds * self.settings.fps))
        starts = video.start_seconds + np.arange(num_steps) / self.settings.fps
        for start, end in pairwise([*starts, video.end_seconds]):
            (frame,) = video.get_frames_played_at([(start + end) / 2])
            yield start, end, Image.fromarray(frame)

    def compute(self, model, frames):
        detector, clip = model
        # Each object is a time step. `search` uses the first array of vectors, so the embedding precedes the box.
        steps = {key: [] for key in ("start_seconds", "end_seconds", "embedding", "box", "score", "texts")}
        for start, end, frame in frames:
            for found in detector(frame, threshold=self.settings.threshold):
                left, right = np.clip([found["box"]["xmin"], found["box"]["xmax"]], 0, frame.width).tolist()
                top, bottom = np.clip([found["box"]["ymin"], found["box"]["ymax"]], 0, frame.height).tolist()
                if left == right or top == bottom:  # no pixel of the box is in the frame
                    continue
                crop = frame.crop((left, top, right, bottom))
                steps["start_seconds"].append(start)
                steps["end_seconds"].append(end)
                steps["embedding"].append(clip.extract([crop], source_fps=1).embeddings[0])
                steps["box"].append([left, top, right, bottom])
                steps["score"].append(found["score"])
                steps["texts"].append(found["label"])
        return steps

    def embed_texts(self, model, texts):
        _, clip = model
        return video_features.embed_text(clip, texts)
