"""Outputs that commit 4e76200 produced for two files that it decoded incorrectly, and for one that it decoded well.

`tests/golden/earlier_readings` was written once with that commit installed. Do not write it again. The command was:

    PYTHONPATH=tests python -m support.outputs.legacy_readings /tmp/videos

runner/test_defect_audit.py checks that later releases keep these outputs, and warn once about the incorrect ones.
"""

import struct
import sys
from pathlib import Path

import numpy as np

from support.media.media_files import gray_frames, tones, write_video

FOLDER = Path(__file__).parents[2] / "golden" / "earlier_readings"
INTEGERS = bytes.fromhex("0100000000001000800000aa00389b71")


def write_sources(folder: Path) -> dict[str, Path]:
    """Write 3 frames of which one lasts a minute, 3 s of regular video, and 16-bit audio in 32-bit samples."""
    samples = tones(2, 8000)[:, :1].astype("<i4") << 16
    form = struct.pack("<HHIIHHHHI", 0xFFFE, 1, 8000, 32_000, 4, 32, 22, 16, 4) + INTEGERS
    chunks = b"WAVEfmt " + struct.pack("<I", len(form)) + form + b"data" + struct.pack("<I", samples.nbytes)
    audio = folder / "valid bits.wav"
    audio.write_bytes(b"RIFF" + struct.pack("<I", len(chunks) + samples.nbytes) + chunks + samples.tobytes())
    return {
        "rest": write_video(folder / "rest.mp4", gray_frames(3), pts=[0, 25, 62 * 25].__getitem__),
        "moves": write_video(folder / "moves.mp4", [*gray_frames(25)] * 3),
        "sound": audio,
    }


def main() -> None:
    from video_features import extract
    from video_features.models import registry

    registry._modules().update(colour="plugins.colour", loudness="plugins.loudness")
    folder = Path(sys.argv[1])
    folder.mkdir(parents=True)
    sources = write_sources(folder)
    for features, name in (("colour", "rest"), ("colour", "moves"), ("loudness", "sound")):
        settings = {"extraction_fps": 1} if features == "colour" else {}
        (outcome,) = extract(sources[name], features, device="cpu", output_path=folder / "out", **settings)
        assert outcome.status == "done" and outcome.features is not None, outcome.reason
        print(name, len(outcome.features), np.round(outcome.features.values[features].ravel()[:8], 3))


if __name__ == "__main__":
    main()
