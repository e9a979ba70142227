"""Record the optical flow from which tests compute I3D's features: python tests/golden/make_i3d_flow.py

RAFT takes minutes for it. The record is RAFT's flow between the first 21 frames of `bikes.mp4`, on stand-in weights, as
the levels to which I3D rounds the centre of it.
"""

import itertools
import sys
import tempfile
from pathlib import Path

import numpy as np
import numpy.typing as npt

from video_features.models.i3d import CROP_SIZE, MAX_FLOW_PIXELS, preprocess_flow

HERE = Path(__file__).parent
PAIRS = 20
Flow = npt.NDArray[np.float32]
Levels = npt.NDArray[np.uint16]


def levels_of(flow: Flow) -> Levels:
    """float32 (2, H, W) in pixels → uint16 (2, 224, 224): the levels that I3D sees, 0 … 256."""
    return np.rint((preprocess_flow(flow) + 1) * 127.5).astype(np.uint16)


def flow_of(levels: Levels, size: tuple[int, int]) -> Flow:
    """uint16 (2, 224, 224) → float32 (1, 2, *size) in pixels, with these levels in its centre and 0 around it."""
    top, left = ((side + -side % 8 - crop) // 2 for side, crop in zip(size, CROP_SIZE, strict=True))
    flow = np.zeros((1, 2, *(side + -side % 8 for side in size)), np.float32)
    pixels = (levels.astype(np.float32) - 128) * (2 * MAX_FLOW_PIXELS / 255)
    flow[0, :, top : top + CROP_SIZE[0], left : left + CROP_SIZE[1]] = pixels
    return flow


def main() -> None:
    sys.path.insert(0, str(HERE.parent))
    import torch

    from support.models import synthetic_weights
    from video_features import load
    from video_features.cli.demo import packaged_video
    from video_features.media import iter_frames, open_source
    from video_features.models.extractor import load_core

    with tempfile.TemporaryDirectory() as folder:
        weights = {}
        for family, name in (("i3d", "i3d_flow"), ("raft", "raft")):
            weights[name.removeprefix("i3d_")] = path = Path(folder, f"{name}.pth")
            torch.save(synthetic_weights.state_dict(family, name), path)
        core = load_core(load("i3d", streams="flow", weights=weights, device="cpu"))
        flow = core.streams[0].over
        assert flow is not None
        runner = core.get_host(flow).runner
        with open_source(packaged_video("bikes")) as source:
            frames = [flow.preprocess(frame.rgb) for frame in itertools.islice(iter_frames(source), PAIRS + 1)]
        encoded, _ = runner.encode(frames, 1)
        levels = [levels_of(runner([list(pair)])[0][0]) for pair in itertools.pairwise(encoded)]
    np.savez_compressed(HERE / "i3d_flow.npz", levels=np.stack(levels))


if __name__ == "__main__":
    main()
