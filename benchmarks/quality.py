"""`quality` against decoding alone, and how `table` scales with the number of embeddings.

python benchmarks/quality.py
"""

import json
import sys
import tempfile
from functools import partial
from pathlib import Path

import harness
import numpy as np

ROUNDS = 3
SECONDS = 60
STEPS_PER_VIDEO = 2_000
DECODE = """
import av, sys
with av.open(sys.argv[1]) as container:
    container.streams.video[0].thread_type = "AUTO"
    for _ in container.decode(video=0): pass
"""


def add_audio(path: Path) -> None:
    audio = ["-stream_loop", -1, "-i", harness.footage("bigbuckbunny.mp4"), "-map", "0:v", "-map", "1:a", "-ac", 2]
    harness.ffmpeg("-i", harness.video_1080p(SECONDS), *audio, "-c:v", "copy", "-t", SECONDS, path)


def time_quality(folder: str, rounds: int = ROUNDS) -> None:
    video = harness.cached("video_1080p_with_audio.mp4", add_audio)

    def run_round(output: Path) -> list[harness.Timing]:
        return [
            harness.run(["ffmpeg", "-nostdin", "-v", "error", "-i", video, "-an", "-f", "null", "-"]),
            harness.run([sys.executable, "-c", DECODE, video]),
            harness.run([*harness.VIDEO_FEATURES, "extract", "quality", video, "-o", output]),
        ]

    results = [run_round(Path(folder, str(number))) for number in range(rounds)]  # a finished output would be skipped
    names = "ffmpeg, decoding alone", "PyAV, decoding alone", "`extract quality`"
    timings = dict(zip(names, map(harness.median, zip(*results, strict=True)), strict=True))
    baseline = min(timing.seconds for timing in list(timings.values())[:2])
    rows = [
        [name, f"{timing.seconds:.1f}", f"{timing.cpu_seconds:.1f}", f"×{timing.seconds / baseline:.2f}"]
        for name, timing in timings.items()
    ]
    harness.print_table([f"{SECONDS} s of 1080p H.264 with audio", "seconds", "CPU seconds", "relative"], rows)


def write_measures(videos: int, root: Path) -> None:
    """Write random outputs of `quality`."""
    (folder := root / "quality").mkdir(parents=True)
    rng, edges = np.random.default_rng(0), np.arange(STEPS_PER_VIDEO + 1) * 200.0
    for number in range(videos):
        values = rng.random((STEPS_PER_VIDEO, 8), np.float32)
        arrays = {"quality": values, "timestamps_ms": edges[:-1], "end_timestamps_ms": edges[1:], "fps": np.array(5.0)}
        for key, array in arrays.items():
            np.save(folder / f"{number}_{key}.npy", array)
        source = {"path": f"/videos/{number}.mp4", "duration_seconds": edges[-1] / 1000, "fps": 25.0}
        metadata = {"feature": "quality", "settings": {}, "weights": {}, "source": source}
        metadata |= {"shapes": {"quality": values.shape}, "arrays": list(arrays)}
        (folder / f"{number}_quality.json").write_text(json.dumps(metadata))


def time_table(folder: str) -> None:
    rows = []
    for videos in (25, 250):
        run = harness.cached(f"quality_of_{videos}_videos", partial(write_measures, videos))
        options = ["--per", "step", "--where", "sharpness > 0.5", "-o", Path(folder, "rows.csv")]
        timing = harness.run([*harness.VIDEO_FEATURES, "table", run, *options])
        figures = (f"{timing.seconds:.1f}", f"{timing.cpu_seconds:.1f}", f"{timing.peak_mb:.0f}")
        rows.append([f"{videos * STEPS_PER_VIDEO:,}", *figures])
    harness.print_table(["time steps, with `table --per step`", "seconds", "CPU seconds", "peak MB"], rows)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        time_quality(temporary)
        time_table(temporary)
