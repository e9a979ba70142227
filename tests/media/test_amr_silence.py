"""AMR comfort-noise and no-data frames are decoded as silence."""

import random
from pathlib import Path

import av
import numpy as np
import pytest

from video_features.media import iter_samples, open_source

# (file magic, sample rate, frame size by frame type, a speech frame type)
NARROW = b"#!AMR\n", 8000, [12, 13, 15, 17, 19, 20, 26, 31, 5, 6, 5, 5, 0, 0, 0, 0], 7
WIDE = b"#!AMR-WB\n", 16_000, [17, 23, 32, 36, 40, 46, 50, 58, 60, 5, 0, 0, 0, 0, 0, 0], 8


def recorded(path: Path, form: tuple[bytes, int, list[int], int], pause: list[int]) -> Path:
    """Write half a second of speech, a second in which these kinds of frames repeat, and half a second of speech."""
    start, _, sizes, speech = form
    frames = random.Random(1)
    kinds = [speech] * 25 + (pause * 50)[:50] + [speech] * 25
    raw = path.with_suffix(".amr")
    raw.write_bytes(start + b"".join(bytes([kind << 3 | 4]) + frames.randbytes(sizes[kind]) for kind in kinds))
    if path != raw:
        with av.open(str(raw)) as read, av.open(str(path), "w") as written:
            stream = written.add_stream_from_template(read.streams.audio[0])
            for packet in read.demux():
                if packet.dts is not None:
                    packet.stream = stream
                    written.mux(packet)
    return path


@pytest.mark.parametrize("name", ["a.amr", "a.3gp", "a.mov"])
@pytest.mark.parametrize(
    ("form", "pause"),
    [
        (NARROW, [8]),  # comfort noise
        (NARROW, [15]),  # nothing
        (NARROW, [8, *[15] * 7]),  # as phones send it
        (WIDE, [9, *[15] * 7]),
        (WIDE, [14]),  # speech that was lost
    ],
)
def test_a_pause_is_silence(
    tmp_path: Path, name: str, form: tuple[bytes, int, list[int], int], pause: list[int]
) -> None:
    with open_source(recorded(tmp_path / name, form, pause)) as source:
        chunks = list(iter_samples(source, source.audio))
        assert not [text for text in source.warnings.texts() if "full scale" not in text]
    samples, half = np.concatenate([chunk.samples for chunk in chunks]), form[1] // 2
    assert len(samples) == 4 * half
    assert not samples[half : 3 * half].any()
    assert all(np.abs(part).max() > 1000 for part in (samples[:half], samples[3 * half :]))
