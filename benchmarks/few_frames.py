"""Measures `open_video` as the reader of a Dataset, beside torchcodec: open a video, and read 8 or 16 spread frames.

    python benchmarks/few_frames.py [KIND ...] [--repeats 5]

Both readers run in one worker process, as under a DataLoader, and take turns. The result is CPU time.
An asterisk marks a video for which torchcodec returns other frames.
"""

import argparse
import multiprocessing
import os
import statistics
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import harness
import numpy as np
from speed import install_peers

import video_features

if TYPE_CHECKING:
    import numpy.typing as npt

FRAME_COUNTS = (8, 16)
EXCERPT_SECONDS = 10
SMALL = "-vf scale=340:256,setsar=1"
H264 = f"{SMALL} -c:v libx264 -g 50"
MPEG2 = f"{SMALL} -c:v mpeg2video -q:v 5 -g 12 -bf 2 -maxrate 9M -bufsize 1835k"


class Kind(NamedTuple):
    encoding: str  # FFmpeg's options
    is_long: bool = False  # whether the footage is repeated for ten minutes


KINDS = {
    "ucf101.avi": Kind("-t 7 -vf scale=320:240,setsar=1 -c:v libxvid -q:v 4"),
    "kinetics.mp4": Kind(f"{SMALL} -c:v libx264"),
    "something.webm": Kind("-t 4 -r 12 -vf scale=426:240,setsar=1 -c:v libvpx-vp9 -cpu-used 8"),
    "h264.mp4": Kind(H264, is_long=True),
    "h264.mkv": Kind(H264, is_long=True),
    "h264.ts": Kind(H264, is_long=True),
    "h264.flv": Kind(H264, is_long=True),
    "mpeg4.avi": Kind(f"{SMALL} -c:v mpeg4 -q:v 5 -g 50", is_long=True),
    "mpeg2.mxf": Kind(MPEG2, is_long=True),
    "mpeg2.mpg": Kind(MPEG2, is_long=True),
    "wmv2.wmv": Kind(f"{SMALL} -c:v wmv2 -q:v 5 -g 50", is_long=True),
}


def get_video(name: str) -> Path:
    """Return a video of this kind. A long video repeats ten seconds by stream copy."""
    encoding, is_long = KINDS[name]

    def build(path: Path) -> None:
        encoded = path.with_suffix(".mov") if is_long else path
        harness.ffmpeg("-i", harness.footage("bikes.mp4"), *encoding.split(), encoded)
        if is_long:
            harness.ffmpeg("-stream_loop", 600 // EXCERPT_SECONDS - 1, "-i", encoded, "-c", "copy", path)

    return harness.cached(f"few_frames_{name}", build)


def spread(num_frames: int, count: int) -> list[int]:
    return [int((k + 0.5) * num_frames / count) for k in range(count)]


def read_with_open_video(path: Path, count: int) -> npt.NDArray[np.uint8]:
    with video_features.open_video(path) as video:
        return video.get_frames_at(spread(len(video), count))


def read_with_torchcodec(path: Path, count: int) -> npt.NDArray[np.uint8]:
    from torchcodec.decoders import VideoDecoder

    decoder = VideoDecoder(path, dimension_order="NHWC")
    return decoder.get_frames_at(spread(len(decoder), count)).data.numpy()


def compare(path: Path, count: int, repeats: int) -> list[str]:
    """Return the median CPU times of both readers and their ratio. The first round only warms up."""
    import torch

    torch.set_num_threads(1)  # as in a DataLoader's worker. Idle threads would spin, and count against torchcodec
    ours: list[float] = []
    theirs: list[float] = []
    for _ in range(1 + repeats):
        frames = []
        for read, seconds in ((read_with_open_video, ours), (read_with_torchcodec, theirs)):
            os.utime(path)  # a Dataset reads each file once, so no cached index may apply
            started = time.process_time()
            frames.append(read(path, count))
            seconds.append(time.process_time() - started)
    our_seconds, their_seconds = statistics.median(ours[1:]), statistics.median(theirs[1:])
    note = "" if np.array_equal(*frames) else "*"
    return [
        f"{1000 * our_seconds:.0f} ms",
        f"{1000 * their_seconds:.0f} ms{note}",
        f"{our_seconds / their_seconds:.2f}",
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("kinds", nargs="*", metavar="KIND", help=f"{', '.join(KINDS)}; by default, all")
    parser.add_argument("--repeats", type=int, default=5, help="reads of each video; the median is reported")
    arguments = parser.parse_args()
    sys.path.append(str(harness.cached("peers", install_peers)))
    rows = []
    with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as worker:
        for kind in arguments.kinds or KINDS:
            results = [worker.submit(compare, get_video(kind), count, arguments.repeats) for count in FRAME_COUNTS]
            rows.append([kind, *(cell for result in results for cell in result.result())])
    columns = [column for count in FRAME_COUNTS for column in (f"{count} frames", "torchcodec", "ratio")]
    harness.print_table(["video", *columns], rows, "torchcodec")


if __name__ == "__main__":
    main()
