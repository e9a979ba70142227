"""How far the re-encoding behind `extraction_fps` in v-iashin/video_features, "the reference", moves CLIP's embeddings.

    python benchmarks/reencoding.py CLONE

CLONE is a clone of the reference, checked out at 40c3f29b991d, which has its published features. The reference changes
the frame rate with `ffmpeg`, whose encoder chooses its number of threads from the machine's cores. This script runs
that command with one thread and with three, and embeds every frame of each result with this package's CLIP.

Two controls show that the encoder is the cause: the same command with lossless encoding, and the published features
at the video's own frame rate, for which the reference does not re-encode.
"""

import argparse
import tempfile
from pathlib import Path

import harness
import numpy as np

import video_features
from video_features.weights.unpickler import read_pickled_array

SAMPLE = "v_GGSY1Qvo990"
FPS = 5
CONTROL_SECONDS = 1.6


def read_published(clone: Path, fps: int | None) -> np.ndarray:
    path = clone / f"tests/clip/reference/{SAMPLE}_ViT-B_32_1_{fps}_clip.pt"
    if not path.exists():
        raise SystemExit(f"{path} is missing: run `git checkout 40c3f29b991d` in the clone")
    return read_pickled_array(path, "data")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("clone", type=Path)
    clone = parser.parse_args().clone
    video = clone / f"sample/{SAMPLE}.mp4"
    published = read_published(clone, FPS)
    ours = video_features.load("clip", fps=FPS, runtime="torch", batch_size=16).extract(video).embeddings
    every_frame = video_features.load("clip", runtime="torch", batch_size=16)

    def embed_reencoded(*encoder_options: object) -> np.ndarray:
        with tempfile.TemporaryDirectory() as folder:
            path = Path(folder, "reencoded.mp4")
            harness.ffmpeg("-i", video, "-filter:v", f"fps=fps={FPS}", *encoder_options, path)
            return every_frame.extract(path).embeddings

    one_thread, three_threads = embed_reencoded("-threads", 1), embed_reencoded("-threads", 3)
    lossless = embed_reencoded("-qp", 0)
    own_rate = every_frame.extract(video, end_seconds=CONTROL_SECONDS).embeddings
    comparisons = {
        "3 threads against 1 thread": (three_threads, one_thread),
        "1 thread against published": (one_thread, published),
        "3 threads against published": (three_threads, published),
        "ours against published": (ours, published),
        "ours against lossless encoding": (ours, lossless),
        "ours against published, at the video's own rate": (own_rate, read_published(clone, None)[: len(own_rate)]),
    }
    rows = []
    for name, (embeddings, expected) in comparisons.items():
        errors = harness.relative_errors(embeddings, expected)
        rows.append([name, len(errors), *(f"{error:.1%}" for error in (np.median(errors), errors.min(), errors.max()))])
    harness.print_table(["comparison", "frames", "median", "lowest", "highest"], rows)


if __name__ == "__main__":
    main()
