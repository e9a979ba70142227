"""Any encoder: one embedding per clip, from a video model of sentence-transformers. Searchable by text.

Needs `pip install "sentence-transformers>=6"`. Older versions run the code that a model's folder names.

    video-features extract any_encoder.py videos/ --model Qwen/Qwen3-VL-Embedding-2B -o index
"""

from itertools import pairwise

import numpy as np

from video_features.models.base import VideoModel
from video_features.settings import Bounds, VideoModelSettings, setting


class AnyEncoder(VideoModel):
    name = "any_encoder"
    accepts_unlisted_models = True

    class Settings(VideoModelSettings):
        model_name: str = setting("Qwen/Qwen3-VL-Embedding-2B", "A model of sentence-transformers, or its folder.")
        clip_seconds: float = setting(4.0, "The duration of a clip.", bounds=Bounds(0.01, 86_400, "at most a day"))
        clip_frames: int = setting(8, "Frames per clip.", bounds=Bounds(1, 1024, "a clip must fit in memory"))

    def load_model(self, device):
        from sentence_transformers import SentenceTransformer
        from transformers import logging

        logging.disable_progress_bar()
        return SentenceTransformer(self.settings.model_name, device=device)

    def read(self, video):  # a generator, so that only one clip is in memory
        num_clips = max(1, round(video.duration_seconds / self.settings.clip_seconds))
        starts = video.start_seconds + np.arange(num_clips) * self.settings.clip_seconds
        positions = (np.arange(self.settings.clip_frames) + 0.5) / self.settings.clip_frames
        for start, end in pairwise([*starts, video.end_seconds]):
            yield start, end, video.get_frames_played_at(start + positions * (end - start))

    def compute(self, model, clips):
        starts, ends, embeddings = [], [], []
        for start, end, frames in clips:
            # Some models, such as Qwen3-VL, put the time of each frame into their prompt.
            count = len(frames)
            metadata = {"fps": count / (end - start), "total_num_frames": count, "frames_indices": list(range(count))}
            clip = {"array": frames, "video_metadata": metadata}
            starts.append(start)
            ends.append(end)
            embeddings.append(model.encode(clip, processing_kwargs={"video": {"do_sample_frames": False}}))
        return {"start_seconds": starts, "end_seconds": ends, "embedding": embeddings}

    def embed_texts(self, model, texts):
        return model.encode_query(texts)
