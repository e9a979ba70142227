"""Record the TV-L1 flow from which a test computes I3D's features: python tests/golden/make_tvl1_flow.py

OpenCV takes seconds for each pair of frames. `tvl1_flow.npz` has the flow of the first clip of `carphone_pristine.mp4`
at THUMOS-14's frame size, as dense_flow's 8-bit levels, under the checksum of each pair.
"""

import itertools
import zlib
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt

from video_features.cli.demo import packaged_video
from video_features.media import iter_frames, open_source
from video_features.models.i3d import MAX_FLOW_PIXELS, tvl1, tvl1_stream

PAIRS = 16
FRAME_SIZE = (256, 340)
NO_MOTION, LEVELS_PER_PIXEL = 127.5, 255 / (2 * MAX_FLOW_PIXELS)


def compute_checksum(pair: npt.NDArray[Any]) -> str:
    return str(zlib.crc32(pair.astype(np.uint8).tobytes()))


def to_levels(flow: npt.NDArray[np.float32]) -> npt.NDArray[np.uint8]:
    return np.rint(NO_MOTION + LEVELS_PER_PIXEL * flow).clip(0, 255).astype(np.uint8)


def to_flow(levels: npt.NDArray[np.uint8]) -> npt.NDArray[np.float32]:
    return (levels.astype(np.float32) - NO_MOTION) / LEVELS_PER_PIXEL


def main() -> None:
    preprocess = tvl1_stream.GrayTransform(
        resize=FRAME_SIZE, interpolation="linear", backend="opencv", keeps_levels=True
    )
    with open_source(packaged_video("carphone_pristine")) as source:
        frames = [preprocess(frame.rgb) for frame in itertools.islice(iter_frames(source), PAIRS + 1)]
    pairs = [np.stack(pair) for pair in itertools.pairwise(frames)]
    levels = {compute_checksum(pair): to_levels(tvl1.flow_of(pair)) for pair in pairs}
    np.savez_compressed(Path(__file__).with_name("tvl1_flow.npz"), **levels)


if __name__ == "__main__":
    main()
