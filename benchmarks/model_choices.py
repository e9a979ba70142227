"""Times the models that the manual recommends, as whole commands on one video of 20 s.

    python benchmarks/model_choices.py [NAME ...] [--first-run]

Run it on an idle machine. It downloads 5 GB of weights, and needs the Debian packages of speech_recordings.py.
The models of original_models.py get synthetic weights. Optical flow is extrapolated from the video's first second.
"""

import argparse
import tempfile
from pathlib import Path

import harness
import original_models
from speech_recordings import get_recording

SECONDS = 20
FRAME_MODELS = ("siglip", "clip", "dinov2", "resnet50.a1_in1k")
FLOW_MODELS = ("raft", "pwc")
FLOW_SECONDS = (0.12, 0.6)  # two lengths, whose difference leaves out the startup
WARM_UP_SECONDS = 3  # enough for one clip of S3D
OPTIONS = {
    **dict.fromkeys(FRAME_MODELS, ("--fps", 1)),
    **dict.fromkeys(("s3d", "r21d", "vggish", "speech", "caption"), ()),
    "i3d": ("--streams", "rgb"),
    **dict.fromkeys(FLOW_MODELS, ("--side-size", 256)),
}


def get_video(seconds: float) -> Path:
    """Return the start of a video of 340 × 256 at 25 fps, with speech."""
    inputs = ["-i", original_models.get_input("s3d", SECONDS), "-i", get_recording()[0]]
    name = f"340x256_speech_{seconds}s.mp4"
    return harness.cached(name, lambda path: harness.ffmpeg(*inputs, "-t", seconds, path))


def extract(name: str, seconds: float, *, is_first_run: bool = False) -> harness.Timing:
    weights = ["--weights", original_models.get_weights(name)] if name in original_models.CASES else []
    arguments = [name, get_video(seconds), *OPTIONS[name], *weights, "--device", "cpu"]
    with tempfile.TemporaryDirectory() as folder:
        environment = {"TORCH_HOME": folder} if is_first_run else {}
        return harness.run(
            [*harness.VIDEO_FEATURES, "extract", *arguments, "--output", Path(folder, "out")], environment
        )


def measure(name: str, *, is_first_run: bool) -> list[str]:
    is_flow = name in FLOW_MODELS
    extract(name, FLOW_SECONDS[0] if is_flow else WARM_UP_SECONDS)  # downloads and converts the model
    if is_flow:
        short, long = (extract(name, seconds, is_first_run=is_first_run) for seconds in FLOW_SECONDS)
        slope = (long.seconds - short.seconds) / (FLOW_SECONDS[1] - FLOW_SECONDS[0])
        minutes = (long.seconds + slope * (SECONDS - FLOW_SECONDS[1])) / 60
        return [f"`{name}`", f"about {minutes:.1f} min", f"{long.peak_mb:,.0f} MB"]
    timing = extract(name, SECONDS, is_first_run=is_first_run)
    return [f"`{name}`", f"{timing.seconds:.0f} s", f"{timing.peak_mb:,.0f} MB"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"by default all: {', '.join(OPTIONS)}")
    parser.add_argument("--first-run", action="store_true", help="start with an empty cache of converted models")
    arguments = parser.parse_args()
    if not set(arguments.names) <= set(OPTIONS):
        parser.error(f"the models are {', '.join(OPTIONS)}")
    rows = [measure(name, is_first_run=arguments.first_run) for name in arguments.names or OPTIONS]
    harness.print_table(["model", f"time for {SECONDS} s of video", "peak memory"], rows)


if __name__ == "__main__":
    main()
