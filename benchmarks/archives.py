"""Compares the CPU time and memory of `extract quality` on tiny clips in a folder, and in each kind of archive.

    python benchmarks/archives.py --clips 500 --large 5000

The clips and the feature are as cheap as possible, so that the cost of the container shows.
"""

import argparse
import multiprocessing
import shutil
import sys
import tempfile
from pathlib import Path

from harness import Timing, ffmpeg, run

MAX_RATIOS = {"tar": 1.15, "tar.gz": 1.3, "zip": 1.3, "parquet": 1.3}


def write_datasets(root: Path, count: int) -> None:
    """A `free` box with a number makes the clips differ, because a run does not extract identical files twice."""
    import pyarrow as pa
    import pyarrow.parquet as pq

    folder = root / "clips.folder"
    folder.mkdir(parents=True)
    ffmpeg("-f", "lavfi", "-i", "testsrc2=s=160x120:r=10", "-t", 0.2, "-pix_fmt", "yuv420p", root / "clip.mp4")
    clip = (root / "clip.mp4").read_bytes()
    cells = [{"bytes": clip + b"\0\0\0\x10free%08d" % k, "path": f"{k:06d}.mp4"} for k in range(count)]
    for cell in cells:
        (folder / cell["path"]).write_bytes(cell["bytes"])
    for format in ("tar", "gztar", "zip"):
        shutil.make_archive(str(root / "clips"), format, folder)
    pq.write_table(pa.table({"video": cells}), root / "clips.parquet", row_group_size=100)


def measure(root: Path, count: int, kind: str) -> Timing:
    """Run with an empty cache, so that listing the archive counts."""
    with tempfile.TemporaryDirectory() as output:
        command = [sys.executable, "-m", "video_features", "extract", "quality", root / str(count) / f"clips.{kind}"]
        shutil.rmtree(root / "hub" / "video_features" / "archives", ignore_errors=True)
        timing = run([*command, "-o", output, "-q"], {"TORCH_HOME": str(root)})
        assert sum(1 for _ in Path(output).rglob("*_quality.json")) == count
    return timing


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--clips", type=int, default=500)
    parser.add_argument("--large", type=int, default=5000, help="0 skips the large runs")
    parser.add_argument("--kinds", nargs="+", choices=list(MAX_RATIOS), default=list(MAX_RATIOS))
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        root = Path(folder)
        for count in {1, arguments.clips, arguments.large} - {0}:
            # In another process: Linux counts this one's memory toward the peak of each command.
            writer = multiprocessing.get_context("fork").Process(target=write_datasets, args=(root / str(count), count))
            writer.start()
            writer.join()
        measure(root, 1, "folder")  # fills the cache of model metadata
        plain = measure(root, arguments.clips, "folder")
        print(f"folder, {arguments.clips} clips: {plain.cpu_seconds:.1f} s, {plain.peak_mb:.0f} MB", flush=True)
        small = {}
        for kind in arguments.kinds:
            small[kind] = measure(root, arguments.clips, kind)
            ratio = small[kind].cpu_seconds / plain.cpu_seconds
            print(
                f"{kind}: {ratio:.2f} × the folder (limit {MAX_RATIOS[kind]}), {small[kind].peak_mb:.0f} MB", flush=True
            )
        if arguments.large:
            for kind in arguments.kinds:
                large = measure(root, arguments.large, kind)
                ratio = large.cpu_seconds / small[kind].cpu_seconds
                print(
                    f"{kind}, {arguments.large} clips: {ratio:.1f} × the small run, {large.peak_mb:.0f} MB", flush=True
                )


if __name__ == "__main__":
    main()
