"""Measures how many videos per second the driver of a run with engine=ray can handle.

    python benchmarks/ray_driver.py [--videos 20000]

The videos have one frame, and two workers answer immediately. Needs ffmpeg and the extra `dev`.
"""

import argparse
import os
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import ray
from harness import ffmpeg, print_table

from video_features import extract
from video_features.inputs.tasks import Task
from video_features.results import Outcome
from video_features.runner.engines.ray import ray_executor
from video_features.runner.engines.ray.ray_worker import BundleDone, WorkerReady

FAMILY = '''"""Brightness: the mean of each color channel."""

from pathlib import Path

from video_features.extraction import ImageTransform
from video_features.models.base import FrameModel
from video_features.weights import Weights


class Brightness(FrameModel):
    name = "brightness"
    dimension = 3
    transform = ImageTransform(resize=(1, 1))
    weights = Weights(path=Path(__file__))

    def build_model(self, checkpoint):
        from torch import nn

        return nn.Flatten()
'''


def install_family(site: Path) -> None:
    """Install a trivial model as pip would, and make it importable here and in the workers."""
    (info := site / "brightness-1.0.dist-info").mkdir(parents=True)
    (info / "METADATA").write_text("Metadata-Version: 2.1\nName: brightness\nVersion: 1.0\n")
    (info / "entry_points.txt").write_text("[video_features.families]\nbrightness = brightness_family\n")
    (site / "brightness_family.py").write_text(FAMILY)
    sys.path.insert(0, str(site))
    os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, [str(site), os.environ.get("PYTHONPATH")]))


def drive_workers(videos: list[Path], out: Path, sample: Outcome, bundle: int) -> tuple[float, float]:
    """Run workers that do nothing, and return outcomes per second and this process's CPU seconds per outcome."""

    class InstantWorker:
        def __init__(self, *args: Any) -> None:
            pass

        def ready(self, *, has_conversion_failed: bool) -> WorkerReady:
            return WorkerReady(ray.get_runtime_context().get_node_id(), [])

        def extract(self, tasks: list[Task]) -> BundleDone:
            return BundleDone([[sample] for _ in tasks], {"decoding": 0.1, "network": 0.2, "writing": 0.1}, 1e-3, [])

        def stop(self) -> None:
            pass

    ray_executor.RayWorker, ray_executor.MAX_BUNDLE_SIZE = InstantWorker, bundle  # type: ignore[assignment,misc]
    outcomes = extract(videos, "brightness", output_path=out, engine="ray", cpus_per_worker=1, device="cpu")
    next(outcomes)  # wait until workers have started
    wall_start, cpu_start = time.perf_counter(), time.process_time()
    count = sum(1 for _ in outcomes)
    return count / (time.perf_counter() - wall_start), (time.process_time() - cpu_start) / count


def measure(folder: Path, count: int) -> list[list[str]]:
    """Return one row of the table for each bundle size."""
    install_family(folder / "site")
    ffmpeg("-f", "lavfi", "-i", "color=gray:32x32", "-frames:v", 1, folder / "frame.avi")
    content = (folder / "frame.avi").read_bytes()
    videos = [folder / f"{number:07}.avi" for number in range(count)]
    for video in videos:
        video.write_bytes(content + video.stem.encode())  # identical files would be embedded only once
    (sample,) = extract(videos[0], "brightness", output_path=folder / "0", engine="ray", device="cpu", address="local")
    assert sample.status == "done", sample.reason
    ray.init("local", num_cpus=2, include_dashboard=False, log_to_driver=False)
    rows = []
    for bundle in (ray_executor.MAX_BUNDLE_SIZE, 1):
        out = folder / str(bundle)
        rate, cpu_seconds = drive_workers(videos, out, sample, bundle)
        log_bytes = (out / "outcomes.jsonl").stat().st_size / count
        rows.append([str(bundle), f"{rate:,.0f}", f"{cpu_seconds * 1000:.2f} ms", f"{log_bytes:.0f} bytes"])
    ray.shutdown()
    return rows


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--videos", type=int, default=20_000)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="ray_driver") as folder:
        rows = measure(Path(folder), arguments.videos)
    print_table(["videos per bundle", "videos/s", "driver CPU time per video", "run log per video"], rows, "ray")


if __name__ == "__main__":
    main()
