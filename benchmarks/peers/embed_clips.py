"""Embeds eight frames of each clip in a folder without this library, and saves an array per clip.

    python benchmarks/peers/embed_clips.py torchcodec|decord2 FOLDER OUTPUT_FOLDER

The decoder uses all cores and fetches only the sampled frames. The model runs in eager PyTorch, on a clip at a time.
"""

import math
import sys
from collections.abc import Callable
from pathlib import Path

import numpy as np
import numpy.typing as npt
import torch
from PIL import Image

NUM_FRAMES = 8

Frames = npt.NDArray[np.uint8]  # (N, H, W, 3)
Encoder = Callable[[Frames], torch.Tensor]


def sample_indices(num_frames: int) -> list[int]:
    """Return the last frame before the middle of each eighth of a clip."""
    return [math.ceil((part + 0.5) * num_frames / NUM_FRAMES) - 1 for part in range(NUM_FRAMES)]


def read_with_torchcodec(video: str) -> Frames:
    from torchcodec.decoders import VideoDecoder

    decoder = VideoDecoder(video, num_ffmpeg_threads=0, dimension_order="NHWC")  # the default is one thread
    return decoder.get_frames_at(sample_indices(len(decoder))).data.numpy()


def read_with_decord(video: str) -> Frames:
    from decord import VideoReader

    reader = VideoReader(video)
    return reader.get_batch(sample_indices(len(reader))).asnumpy()


def load_clip() -> Encoder:
    import open_clip

    model, _, transform = open_clip.create_model_and_transforms("ViT-B-32-quickgelu", pretrained="openai")
    model.eval()
    return lambda frames: model.encode_image(torch.stack([transform(Image.fromarray(frame)) for frame in frames]))


def main(decoder: str, folder: str, output: str) -> None:
    read = {"torchcodec": read_with_torchcodec, "decord2": read_with_decord}[decoder]
    encode = load_clip()
    Path(output).mkdir()
    with torch.inference_mode():
        for video in sorted(Path(folder).iterdir()):
            np.save(Path(output, f"{video.stem}.npy"), encode(read(str(video))).numpy())


if __name__ == "__main__":
    main(*sys.argv[1:])
