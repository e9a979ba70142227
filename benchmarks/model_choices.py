"""Times the frame models and the speech model that the manual recommends, on one minute of input.

    python benchmarks/model_choices.py

Run it on an idle machine. It downloads 3 GB of weights, and needs the Debian packages of speech_recordings.py.
"""

from __future__ import annotations

import tempfile
from pathlib import Path

import harness
from speech import get_recording

SECONDS = 60
FRAME_MODELS = ("siglip", "clip", "dinov2", "resnet50.a1_in1k")


def measure(name: str, *arguments: object) -> list[str]:
    """Return the time and peak memory of the first command, which converts the model, and of the second."""
    harness.run([*harness.VIDEO_FEATURES, "weights", "fetch", name])
    command = [*harness.VIDEO_FEATURES, "extract", name, *arguments, "--device", "cpu", "--output"]
    with tempfile.TemporaryDirectory() as folder:
        timings = [harness.run([*command, Path(folder, run)], {"TORCH_HOME": folder}) for run in ("first", "second")]
    return [f"`{name}`", *(f"{timing.seconds:.0f} s, {timing.peak_mb:,.0f} MB" for timing in timings)]


def main() -> None:
    rows = [measure(name, harness.video_1080p(SECONDS), "--fps", 1) for name in FRAME_MODELS]
    recording, _ = get_recording()
    audio = harness.cached(f"speech_{SECONDS}s.wav", lambda path: harness.ffmpeg("-i", recording, "-t", SECONDS, path))
    rows.append(measure("speech", audio))
    harness.print_table(["one minute of input", "first command", "second command"], rows)


if __name__ == "__main__":
    main()
