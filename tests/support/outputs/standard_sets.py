"""The sets of clips and the synthetic weights on which cd-fvd and fadtk computed `golden/standards.npz`."""

from itertools import islice
from pathlib import Path
from typing import Any

import av
import numpy as np
import numpy.typing as npt
import soxr
import torch

from support.media.media_files import write_audio
from support.models import synthetic_weights
from support.models.random_checkpoints import SMALL
from video_features.cli.demo import packaged_video
from video_features.media import iter_frames, open_source

# {set: the video and the first frame of each clip}. One video is larger than 224×224 pixels, and one is smaller.
CLIPS = {
    "a": [("bikes", 0), ("bikes", 50), ("carphone_pristine", 0)],
    "b": [("bikes", 100), ("bikes", 150), ("carphone_distorted", 50)],
}
# {set: the channel of bigbuckbunny, and start and end in seconds}. The last is looped to more than a window of CLAP.
AUDIO_CLIPS = {"a": [(0, 0, 3), (1, 0.5, 2.6)], "b": [(2, 2.5, 5.3), (1, 2, 13.5)]}
SMALL_VIDEOMAE = "vit_small_patch16_224"


def frames(name: str, first: int, count: int) -> npt.NDArray[np.uint8]:
    """uint8 (count, H, W, 3)"""
    with open_source(packaged_video(name)) as source:
        return np.stack([frame.rgb for frame in islice(iter_frames(source), first, first + count)])


def write_audio_clips(folder: Path, side: str, rate: int) -> list[Path]:
    """Write a set as 16-bit mono files, at half of full scale."""
    with av.open(str(packaged_video("bigbuckbunny"))) as container:
        channels = np.concatenate([frame.to_ndarray() for frame in container.decode(audio=0)], axis=1)
    paths = []
    for k, (channel, start, end) in enumerate(AUDIO_CLIPS[side]):
        samples = np.resize(soxr.resample(channels[channel], 48_000, rate), round(end * rate))[round(start * rate) :]
        levels = np.rint(samples / np.abs(samples).max() * 2**14).astype(np.int16)
        paths.append(write_audio(folder / f"{side}{k}.wav", levels[:, None], rate=rate))
    return paths


def write_videomae(path: Path) -> Path:
    """Write the small model with the 174 classes of Something-Something V2."""
    state = synthetic_weights.state_dict("videomae_v2", SMALL_VIDEOMAE)
    head = {name: state[name][:174] for name in ("head.weight", "head.bias")}
    torch.save({"module": state | head}, path)
    return path


def write_clap(folder: Path) -> Path:
    """Write a small CLAP with the spectrogram of LAION's."""
    import transformers

    audio = {"patch_embeds_hidden_size": 8, "depths": [2, 2, 2, 2], "num_attention_heads": [2] * 4, "hidden_size": 64}
    config = transformers.ClapConfig(text_config={**SMALL, "vocab_size": 50}, audio_config=audio, projection_dim=32)
    model: Any = transformers.ClapModel(config)
    for name, parameter in model.named_parameters():
        parameter.data = torch.from_numpy(synthetic_weights.tensor(name, tuple(parameter.shape)))
    model.save_pretrained(folder)
    transformers.ClapFeatureExtractor(truncation="rand_trunc", frequency_min=50).save_pretrained(folder)
    return folder
