"""Embeds a video at 1 fps without this library, as the documentation of torchcodec and of each model suggests.

    python benchmarks/peers/embed_frames.py MODEL VIDEO OUTPUT.npy

The decoder uses all cores and fetches only the sampled frames. The model runs in eager PyTorch, in batches.
"""

import math
import sys
from collections.abc import Callable, Iterator

import numpy as np
import torch

BATCH_SIZE = 8

Encoder = Callable[[torch.Tensor], torch.Tensor]  # uint8 (B, 3, H, W) → (B, D)


def sample_indices(num_frames: int, fps: float) -> Iterator[list[int]]:
    """Yield, in batches, the frames that FFmpeg's filter `fps=1` selects: the last before 0.5 s, 1.5 s and so on."""
    indices = [math.ceil((second + 0.5) * fps) - 1 for second in range(round(num_frames / fps))]
    for start in range(0, len(indices), BATCH_SIZE):
        yield indices[start : start + BATCH_SIZE]


def read_with_torchcodec(video: str) -> Iterator[torch.Tensor]:
    from torchcodec.decoders import VideoDecoder

    decoder = VideoDecoder(video, num_ffmpeg_threads=0)  # the default is one thread
    for indices in sample_indices(len(decoder), decoder.metadata.average_fps):
        yield decoder.get_frames_at(indices).data


def load_timm(name: str) -> Encoder:
    import timm
    from torchvision.transforms.functional import to_pil_image

    model = timm.create_model(name, pretrained=True, num_classes=0).eval()
    transform = timm.data.create_transform(**timm.data.resolve_model_data_config(model))
    return lambda frames: model(torch.stack([transform(to_pil_image(frame)) for frame in frames]))


def load_siglip(name: str) -> Encoder:
    from transformers import AutoImageProcessor, SiglipVisionModel

    model, processor = SiglipVisionModel.from_pretrained(name), AutoImageProcessor.from_pretrained(name)
    return lambda frames: model(**processor(images=frames, return_tensors="pt")).pooler_output


def main(model: str, video: str, output: str) -> None:
    encode = load_siglip(model) if "siglip" in model else load_timm(model)
    with torch.inference_mode():
        np.save(output, torch.cat([encode(frames) for frames in read_with_torchcodec(video)]).numpy())


if __name__ == "__main__":
    main(*sys.argv[1:])
