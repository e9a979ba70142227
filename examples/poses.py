"""Poses: the keypoints of each person in each sampled frame, from a detector and ViTPose.

Needs `pip install transformers scipy`.

    video-features extract poses.py videos/ -o index
"""

from itertools import pairwise

import numpy as np
from PIL import Image

from video_features.models.base import VideoModel
from video_features.settings import Bounds, VideoModelSettings, setting


def load_complete(model_class, name):
    model, report = model_class.from_pretrained(name, output_loading_info=True)
    if report["missing_keys"]:
        raise ValueError(f"{name} lacks weights, such as {min(report['missing_keys'])}")
    return model


class Poses(VideoModel):
    name = "poses"

    class Settings(VideoModelSettings):
        detector: str = setting("facebook/detr-resnet-50", "An object detector of transformers, or its folder.")
        estimator: str = setting("usyd-community/vitpose-base-simple", "A ViTPose model, or its folder.")
        threshold: float = setting(0.7, "The lowest detection score.", bounds=Bounds(0, 1, "it is a probability"))
        fps: float = setting(1.0, "Frames sampled per second.", bounds=Bounds(0.001, 1000, "a usual frame rate"))

    def load_model(self, device):
        from transformers import AutoModelForObjectDetection, AutoProcessor, VitPoseForPoseEstimation, logging, pipeline

        logging.set_verbosity_error()  # hides the load report, so `load_complete` checks for missing weights
        logging.disable_progress_bar()
        model = load_complete(AutoModelForObjectDetection, self.settings.detector)
        detector = pipeline("object-detection", model, image_processor=self.settings.detector, device=device)
        if "person" not in detector.model.config.id2label.values():
            raise ValueError(f"{self.settings.detector} has no class named person")
        processor = AutoProcessor.from_pretrained(self.settings.estimator)
        return detector, processor, load_complete(VitPoseForPoseEstimation, self.settings.estimator).to(device)

    def read(self, video):  # a generator, so that only one frame is in memory
        num_steps = max(1, round(video.duration_seconds * self.settings.fps))
        starts = video.start_seconds + np.arange(num_steps) / self.settings.fps
        for start, end in pairwise([*starts, video.end_seconds]):
            (frame,) = video.get_frames_played_at([(start + end) / 2])
            yield start, end, Image.fromarray(frame)

    def compute(self, model, frames):
        detector, processor, estimator = model
        # Each person in a frame is a time step. People are not tracked between frames.
        steps = {key: [] for key in ("start_seconds", "end_seconds", "keypoints", "keypoint_scores", "box", "score")}
        for start, end, frame in frames:
            for found in detector(frame, threshold=self.settings.threshold):
                left, top, right, bottom = (found["box"][key] for key in ("xmin", "ymin", "xmax", "ymax"))
                if found["label"] != "person" or left == right or top == bottom:
                    continue
                boxes = [[[left, top, right - left, bottom - top]]]  # one image with one box, in COCO's format
                inputs = processor(frame, boxes=boxes, return_tensors="pt").to(estimator.device)
                pose = processor.post_process_pose_estimation(estimator(**inputs), boxes=boxes)[0][0]
                steps["start_seconds"].append(start)
                steps["end_seconds"].append(end)
                steps["keypoints"].append(pose["keypoints"])  # (17, 2): x and y in pixels
                steps["keypoint_scores"].append(pose["scores"])
                steps["box"].append([left, top, right, bottom])
                steps["score"].append(found["score"])
        return steps
