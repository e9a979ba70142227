"""Times `video-features search` over 500,000 SigLIP embeddings against a plain script, and measures its memory.

    python benchmarks/search.py [--memory]

The embeddings are those of real frames plus noise, as 1,000 videos of 500 s. They take 1.5 GB, and their index 0.4 GB.
`--memory` instead searches by a moment in 500,000 and 5,000,000 embeddings of 64 dimensions, which needs no model.
"""

import argparse
import json
import os
import sys
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import harness
import numpy as np
import numpy.typing as npt
from harness import VIDEO_FEATURES

MODEL = "google/siglip-base-patch16-224"
VIDEOS, STEPS, SHOT_STEPS = 1000, 500, 10
TEXTS = ["a taxi sign on top of a car", "a cyclist with a helmet", "a bicycle leans against a wall"]
TOP = 5

PLAIN_SCRIPT = f"""
import json, sys
from pathlib import Path
import numpy as np, torch
from transformers import AutoTokenizer, SiglipTextModel

tokens = AutoTokenizer.from_pretrained("{MODEL}")([sys.argv[2]], padding="max_length", return_tensors="pt")
with torch.inference_mode():
    query = SiglipTextModel.from_pretrained("{MODEL}")(tokens["input_ids"]).pooler_output[0].numpy()
query /= np.linalg.norm(query)
files, scores = sorted(Path(sys.argv[1]).rglob("*_hf_image.npy")), []
for file in files:
    embeddings = np.load(file)
    scores.append(embeddings @ query / np.linalg.norm(embeddings, axis=1))
best = np.argsort(-np.concatenate(scores))[:{TOP}].tolist()
print(json.dumps([[files[index // {STEPS}].name.partition("_")[0], index % {STEPS}] for index in best]))
"""

Embeddings = npt.NDArray[np.float32]


def generate_videos(frames: Embeddings) -> Iterator[Embeddings]:
    """Yield the embeddings of videos whose shots resemble one of `frames`, and whose frames vary within a shot."""
    random, dim = np.random.default_rng(0), frames.shape[1]
    scale = np.linalg.norm(frames, axis=1).mean() / dim**0.5
    for _ in range(VIDEOS):
        shots = frames[random.integers(len(frames), size=STEPS // SHOT_STEPS)]
        shots = shots + 0.5 * scale * random.standard_normal(shots.shape, np.float32)
        noise = 0.2 * scale * random.standard_normal((STEPS, dim), np.float32)
        yield (np.repeat(shots, SHOT_STEPS, axis=0) + noise).astype(np.float32)


def write_outputs(folder: Path, metadata: dict[str, Any], videos: Iterable[Embeddings], copies: int = 1) -> None:
    """Write outputs as `extract --fps 1` does. Copies of a video are hard links, which take no space."""
    folder.mkdir()
    feature, edges = metadata["feature"], 1000.0 * np.arange(STEPS + 1)
    for number, values in enumerate(videos):
        arrays = {feature: values, "timestamps_ms": edges[:-1], "end_timestamps_ms": edges[1:], "fps": np.array(1.0)}
        names = [f"v{copy}-{number:04}" for copy in range(copies)]
        for key, array in arrays.items():
            np.save(original := folder / f"{names[0]}_{key}.npy", array)
            for name in names[1:]:
                os.link(original, folder / f"{name}_{key}.npy")
        for name in names:
            source = {**metadata["source"], "path": f"/videos/{name}.mp4", "duration_seconds": STEPS}
            source |= dict.fromkeys(["sha256", "sample_digest", "relative_path"])  # or all would be one video's copies
            sidecar = {**metadata, "source": source, "shapes": {feature: values.shape}, "arrays": list(arrays)}
            (folder / f"{name}_{feature}.json").write_text(json.dumps({**sidecar, "bytes": None, "checksums": None}))


def build_siglip_outputs(folder: Path) -> None:
    real = folder.with_name("real")
    harness.run([*VIDEO_FEATURES, "extract", MODEL, harness.footage("bikes.mp4"), "--fps", 1, "-o", real])
    (sidecar,) = real.rglob("bikes_hf_image.json")
    write_outputs(folder, json.loads(sidecar.read_text()), generate_videos(np.load(sidecar.with_suffix(".npy"))))


def measure_speed() -> None:
    folder = harness.cached("search_siglip", build_siglip_outputs)
    options = ["--top", TOP, "--no-merge", "--min-probability", 0, "--json"]
    harness.run([*VIDEO_FEATURES, "search", folder, "a first search", *options])
    ours, plain = [], []
    for text in TEXTS:
        ours.append(harness.run([*VIDEO_FEATURES, "search", folder, text, *options]))
        plain.append(harness.run([sys.executable, "-c", PLAIN_SCRIPT, folder, text], {"HF_HUB_OFFLINE": "1"}))
        hits = [[Path(hit["path"]).stem, hit["start_seconds"]] for hit in json.loads(ours[-1].stdout)]
        assert hits == json.loads(plain[-1].stdout), f"the rankings of {text!r} differ"
    medians = {"`video-features search`": harness.median(ours), "transformers + NumPy": harness.median(plain)}
    baseline = harness.median(plain).seconds
    rows = [
        [name, f"{run.seconds:.2f}", f"{run.seconds / baseline:.2f}", f"{run.cpu_seconds:.1f}", f"{run.peak_mb:.0f}"]
        for name, run in medians.items()
    ]
    header = ["a new text over 500,000 embeddings", "seconds", "ratio", "CPU seconds", "peak MB"]
    harness.print_table(header, rows, "transformers")


def measure_memory() -> None:
    metadata = {"feature": "resnet", "settings": {}, "weights": {}, "source": {}}
    frames, rows = np.random.default_rng(0).standard_normal((1000, 64), np.float32), []
    for copies in (1, 10):
        with tempfile.TemporaryDirectory() as scratch:
            write_outputs(folder := Path(scratch, "outputs"), metadata, generate_videos(frames), copies)
            command = [*VIDEO_FEATURES, "search", folder, "--like", "v0-0000@5"]
            first, second = (harness.run(command, {"TORCH_HOME": scratch}) for _ in range(2))
        rows.append([f"{copies * VIDEOS * STEPS:,}", f"{first.peak_mb:.0f}", f"{second.peak_mb:.0f}"])
    harness.print_table(["embeddings", "first search, peak MB", "second search, peak MB"], rows)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--memory", action="store_true", help="measure memory instead of speed")
    if parser.parse_args().memory:
        measure_memory()
    else:
        measure_speed()
