"""Measures everyday commands on a folder of a dataset's size, as multiples of one `stat` of each file. Linux only.

    python benchmarks/large_folder.py FOLDER [--videos 100000] [--format parquet]

FOLDER gets tiny videos with ten CLIP embeddings each, about 50 kB per video, and is reused if it exists.
"""

import argparse
import hashlib
import json
import multiprocessing
import os
import sys
import uuid
from dataclasses import replace
from functools import partial
from pathlib import Path

import harness
import numpy as np
from harness import VIDEO_FEATURES, Command

OUTPUT_FOLDERS = {"numpy": "index", "parquet": "shards"}
VIDEOS_PER_SHARD = 10_000
STAT = "import os, sys\nfor folder in sys.argv[1:]:\n    for entry in os.scandir(folder): entry.stat()"
LOAD = "import sys, video_features as v\nv.open_index(sys.argv[1]).load('v0000007.mp4').embeddings.sum()"
EPOCH = "import sys, video_features as v\nfor features in v.iter_features(sys.argv[1]): features.embeddings.sum()"
NUMPY_EPOCH = "import glob, numpy\nfor file in glob.glob('index/clip/*/*_clip.npy'): numpy.load(file).sum()"


def write_video(path: Path) -> Path:
    """Write the template with an MP4 box that players skip, so that each video has other content."""
    name = path.stem.encode()
    path.write_bytes(Path("template.mp4").read_bytes() + (8 + len(name)).to_bytes(4, "big") + b"free" + name)
    return path


def build_arrays(count: int) -> None:
    """Write the videos, and outputs that are modeled on a real one."""
    from video_features.media.identification.fingerprint import Fingerprint
    from video_features.media.identification.identity import identify
    from video_features.outputs.checksums import checksum_file

    harness.ffmpeg("-i", harness.footage("bikes.mp4"), "-vf", "fps=1,scale=32:32", "-t", 10, "template.mp4")
    harness.run([*VIDEO_FEATURES, "extract", "clip", "template.mp4", "--fps", 1, "-o", "real"])
    (sidecar,) = Path("real").rglob("template_clip.json")
    outputs, videos = "index" / sidecar.parent.relative_to("real"), Path("videos").absolute()
    outputs.mkdir(parents=True)
    videos.mkdir()
    metadata, frames = json.loads(sidecar.read_text()), np.load(sidecar.with_suffix(".npy"))
    arrays = {key: np.load(sidecar.with_name(f"template_{key}.npy")) for key in metadata["arrays"]}
    random = np.random.default_rng(0)
    for number in range(count):
        name = f"v{number:07}"
        video = write_video(videos / f"{name}.mp4")
        arrays["clip"] = frames + frames.std() * random.standard_normal(frames.shape, np.float32)
        for key, array in arrays.items():
            np.save(outputs / f"{name}_{key}.npy", array)
        fingerprint = Fingerprint(identify(str(video)))
        source = metadata["source"] | {
            "path": str(video),
            "relative_path": os.path.relpath(video, outputs),
            "size_bytes": fingerprint.size_bytes,
            "modified_ns": fingerprint.modified_ns,
            "sample_digest": fingerprint.sample_digest,
            "sha256": hashlib.sha256(video.read_bytes()).hexdigest(),
        }
        sizes = {file.replace("template", name): size for file, size in metadata["bytes"].items()}
        checksums = {file.replace("template", name): value for file, value in metadata["checksums"].items()}
        with (outputs / f"{name}_clip.npy").open("rb") as values:
            checksums[f"{name}_clip.npy"] = checksum_file(values)
        text = json.dumps({**metadata, "source": source, "bytes": sizes, "checksums": checksums})
        (outputs / f"{name}_clip.json").write_text(text)


def build_shards() -> None:
    """Pack the arrays directly, which is much faster than `convert`."""
    from video_features import open_index
    from video_features.outputs.checksums import checksum_features
    from video_features.outputs.datasets.shard_index import ShardEntry, ShardIndex
    from video_features.outputs.formats.parquet import write

    outputs = open_index("index").outputs
    shards = "shards" / Path(outputs[0].files[0]).parent.relative_to("index")
    shards.mkdir(parents=True)
    for number, start in enumerate(range(0, len(outputs), VIDEOS_PER_SHARD)):
        entries, arrays = [], []
        for output in outputs[start : start + VIDEOS_PER_SHARD]:
            features = output.load()
            features = replace(features, values={"clip": features.embeddings})
            checksum = checksum_features(features, None)
            entries.append(ShardEntry(output.name, uuid.uuid4().hex, output.metadata, features.fps, checksum=checksum))
            arrays.append(entries[-1].to_video_arrays(features))
        write(shards / f"clip-{number:05}-00000000.parquet", ShardIndex(entries).as_text(), arrays)


def list_steps(format: str) -> dict[str, Command]:
    out = OUTPUT_FOLDERS[format]
    extract = [*VIDEO_FEATURES, "extract", "clip", "--fps", 1, "-o", out, "--format", format, "--quiet"]
    steps: dict[str, Command] = {
        "the first rerun, which checks every output": [*extract, "videos"],
        "a rerun with nothing to do": [*extract, "videos"],
        "`--shard 3/100`, finished": [*extract, "videos", "--shard", "3/100"],
        "`status`": [*VIDEO_FEATURES, "status", out],
        "`open_index` and one `load`": [sys.executable, "-c", LOAD, out],
        "the first search": [*VIDEO_FEATURES, "search", out, "--like", "videos/v0000007.mp4"],
        "a second search": [*VIDEO_FEATURES, "search", out, "--like", "videos/v0000008.mp4"],
        "all embeddings through `iter_features`": [sys.executable, "-c", EPOCH, out],
    }
    if format == "numpy":
        steps["all embeddings through `np.load`"] = [sys.executable, "-c", NUMPY_EPOCH]
    return steps


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--videos", type=int, default=100_000)
    parser.add_argument("--format", choices=list(OUTPUT_FOLDERS), default="numpy")
    arguments = parser.parse_args()
    arguments.folder.mkdir(parents=True, exist_ok=True)
    os.chdir(arguments.folder)
    for format, build in (("numpy", partial(build_arrays, arguments.videos)), ("parquet", build_shards)):
        if format in ("numpy", arguments.format) and not Path(OUTPUT_FOLDERS[format]).exists():
            # In another process, or its memory would count as that of the commands.
            builder = multiprocessing.Process(target=build)
            builder.start()
            builder.join()
    stat = [sys.executable, "-c", STAT, "videos", *Path("index/clip").iterdir()]
    floor = min(harness.run(stat).cpu_seconds for _ in range(3))
    rows = [["`stat` of all videos and arrays", f"{floor:.1f} s", "×1", "–"]]
    for name, command in list_steps(arguments.format).items():
        timing = harness.run(command)
        rows.append(
            [name, f"{timing.cpu_seconds:.1f} s", f"×{timing.cpu_seconds / floor:.1f}", f"{timing.peak_mb:.0f} MB"]
        )
    harness.print_table([f"{arguments.videos:,} videos", "CPU time", "ratio", "peak memory"], rows)


if __name__ == "__main__":
    main()
