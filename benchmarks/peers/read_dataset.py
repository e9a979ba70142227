"""Reads each file of a folder without this library, in one process per core, and saves three values per time step.

python benchmarks/peers/read_dataset.py pyav|torchcodec NUM_FRAMES|all|audio OUTPUT_FOLDER FOLDER
"""

import multiprocessing
import os
import sys
import wave
from collections.abc import Iterable
from functools import partial
from pathlib import Path

import numpy as np

RATE = 16_000


def choose_frames(count: int, wanted: str) -> list[int]:
    return list(range(count)) if wanted == "all" else np.linspace(0, count - 1, int(wanted)).astype(int).tolist()


def split_seconds(samples: np.ndarray) -> np.ndarray:
    return samples[: len(samples) // RATE * RATE].reshape(-1, RATE)


def read_with_pyav(path: Path, wanted: str) -> Iterable[np.ndarray]:
    import av
    import soxr

    if path.suffix == ".wav":  # mono, 16 bits
        with wave.open(str(path)) as file:
            samples = np.frombuffer(file.readframes(-1), "<i2").astype(np.float32)
            return split_seconds(soxr.resample(samples, file.getframerate(), RATE))
    with av.open(path) as container:
        if wanted == "audio":
            channels = np.concatenate([chunk.to_ndarray() for chunk in container.decode(audio=0)], axis=1)
            return split_seconds(soxr.resample(channels.mean(axis=0), container.streams.audio[0].rate, RATE))
        container.streams.video[0].thread_count = 1
        frames = list(container.decode(video=0))
    to_rgb = partial(av.video.reformatter.VideoReformatter().reformat, format="rgb24", threads=1)
    return (to_rgb(frames[index]).to_ndarray() for index in choose_frames(len(frames), wanted))


def read_with_torchcodec(path: Path, wanted: str) -> Iterable[np.ndarray]:
    from torchcodec.decoders import AudioDecoder, VideoDecoder

    if wanted == "audio":
        return split_seconds(AudioDecoder(path, sample_rate=RATE, num_channels=1).get_all_samples().data[0].numpy())
    decoder = VideoDecoder(path, dimension_order="NHWC")
    return decoder.get_frames_at(choose_frames(len(decoder), wanted)).data.numpy()


def save(decoder: str, wanted: str, output: str, path: Path) -> None:
    read = {"pyav": read_with_pyav, "torchcodec": read_with_torchcodec}[decoder]
    np.save(Path(output, path.stem), [item.flat[:3].astype(np.float32) for item in read(path, wanted)])


def main(decoder: str, wanted: str, output: str, folder: str) -> None:
    files, cores = sorted(Path(folder).iterdir()), len(os.sched_getaffinity(0))
    process = partial(save, decoder, wanted, output)
    if decoder == "pyav":
        with multiprocessing.Pool(cores) as pool:
            pool.map(process, files, chunksize=1)
    else:
        from torch.utils.data import DataLoader

        list(DataLoader(files, batch_size=None, num_workers=cores, collate_fn=process))


if __name__ == "__main__":
    main(*sys.argv[1:])
