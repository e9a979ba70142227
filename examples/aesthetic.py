"""Aesthetic score: a linear head on the normalized embeddings of the default CLIP, OpenAI's ViT-B/32.

`--weights` is the head's file, such as sa_0_4_vit_b_32_linear.pth of https://github.com/LAION-AI/aesthetic-predictor.
Thresholds that were published for other heads, such as those for ViT-L/14, do not apply to its scores.

    video-features extract aesthetic.py videos/ --weights sa_0_4_vit_b_32_linear.pth -o run
"""

from itertools import pairwise
from pathlib import Path

import numpy as np

from video_features import load
from video_features.models.base import VideoModel
from video_features.settings import Bounds, VideoModelSettings, setting
from video_features.weights import Weights, load_state_dict_strict, read_checkpoint

CLIP_DIMENSION = 512
FRAMES_PER_CALL = 32


class Aesthetic(VideoModel):
    name = "aesthetic"
    weights = Weights(path=Path(__file__).with_name("sa_0_4_vit_b_32_linear.pth"))

    class Settings(VideoModelSettings):
        fps: float = setting(1.0, "Frames sampled per second.", bounds=Bounds(0.001, 1000, "a usual frame rate"))

    def load_model(self, device):
        from torch import nn

        head = nn.Linear(CLIP_DIMENSION, 1)
        load_state_dict_strict(head, read_checkpoint(self.checkpoint), self.checkpoint)
        return load("clip", normalize=True, device=device), head

    def read(self, video):  # a generator, so that only a few frames are in memory
        num_steps = max(1, round(video.duration_seconds * self.settings.fps))
        starts = video.start_seconds + np.arange(num_steps) / self.settings.fps
        steps = np.array(list(pairwise([*starts, video.end_seconds])))
        for first in range(0, num_steps, FRAMES_PER_CALL):
            times = steps[first : first + FRAMES_PER_CALL]
            yield times, video.get_frames_played_at(times.mean(axis=1))

    def compute(self, model, batches):
        import torch

        clip, head = model
        steps, scores = [], []
        for times, frames in batches:
            embeddings = clip.extract(frames, source_fps=1).embeddings
            steps.append(times)
            scores.append(head(torch.tensor(embeddings))[:, 0])
        starts, ends = np.concatenate(steps).T
        return {"start_seconds": starts, "end_seconds": ends, "aesthetic": torch.cat(scores)}
