"""Compare the CPU time of several layers, and of an early layer, with that of the last of 12 layers.

    python benchmarks/layers.py [MODEL …]

Each round runs every selection once, from decoded frames or a WAV file to features. The table has the median ratios.
"""

import statistics
import sys
import time
from typing import Any

import numpy as np
from harness import cached, ffmpeg, print_table

import video_features
from video_features.models.extractor import get_core

MODELS = ("facebook/dinov2-small", "clip", "facebook/wav2vec2-base-960h")
SELECTIONS: dict[str, dict[str, Any]] = {
    "`--layers 3,6,9,12`": {"layers": [3, 6, 9, 12]},
    "`--layer 6`": {"layer": 6},
}
ROUNDS = 5
FRAMES = np.random.default_rng(0).integers(0, 256, (6, 272, 640, 3), np.uint8)


def measure_cpu_seconds(extractor: video_features.Extractor) -> float:
    audio = cached("noise_4s.wav", lambda path: ffmpeg("-f", "lavfi", "-i", "anoisesrc=d=4:r=16000", path))
    start = time.process_time()
    extractor.extract(FRAMES if get_core(extractor).audio is None else audio, source_fps=25)
    return time.process_time() - start


def measure_ratios(model: str, runtime: Any) -> list[str]:
    selections = [{"layer": 12}, *SELECTIONS.values()]
    extractors = [video_features.load(model, device="cpu", runtime=runtime, pool="mean", **one) for one in selections]
    for extractor in extractors:
        measure_cpu_seconds(extractor)  # converts the model
    rounds = []
    for _ in range(ROUNDS):
        last_layer, *others = map(measure_cpu_seconds, extractors)
        rounds.append([seconds / last_layer for seconds in others])
    return [f"{statistics.median(ratios):.2f}" for ratios in zip(*rounds, strict=True)]


def main() -> None:
    models = sys.argv[1:] or MODELS
    rows = [(model, runtime, *measure_ratios(model, runtime)) for model in models for runtime in ("torch", "openvino")]
    print_table(("model", "runtime", *SELECTIONS), rows)


if __name__ == "__main__":
    main()
