"""Damage in one place of a file costs only the groups of pictures (GOPs) that it touches."""

import random
import shutil
import tracemalloc
from contextlib import suppress

import av
import numpy as np
import pytest
import torch

from support.media import damaged_files
from support.media.damaged_files import FPS, FRAMES, GOP, RATE, find_position, overwrite
from support.media.numbered_frames import read_index
from video_features import MediaError, load, open_video

# Not AVI, in which nothing says how many frames a damaged place had.
NAMES = ["h264.mp4", "hevc.mov", "h264.mkv", "vp9.webm", "h264.ts", "h264.m2ts", "h264.flv", "mpeg2.mpg"]
INDEXED = ("h264.mp4", "hevc.mov")
SAMPLING = {
    "frames": {},
    "fps": {"fps": 3},
    "clips": {"stack_size": 8, "step_size": 8},
    "clips at a rate": {"stack_size": 4, "step_size": 4, "fps": 10},
    "every 7th frame": {"frame_step": 7},
    "steps": {"every": "0.5s"},
}
MAX_TRACED_BYTES = 20 << 20


def describe(image):
    rgb = np.asarray(image)
    return torch.tensor([read_index(rgb)[0], rgb.mean()], dtype=torch.float32).reshape(2, 1, 1)


@pytest.fixture(scope="module")
def extractors():
    settings = {"transform": describe, "runtime": "torch", "device": "cpu", "salvage": True}
    return {name: load(torch.nn.Flatten(), **settings, **sampling) for name, sampling in SAMPLING.items()}


@pytest.fixture(scope="module")
def intact_folder(tmp_path_factory):
    return tmp_path_factory.mktemp("intact")


def damage(path, draw):
    """Damage the bytes from one video packet to another, and return the seconds that may be affected."""
    first = draw.randrange(GOP + 5, 4 * GOP)
    last = first + draw.choice([0, 0, 3, 15, 45])
    start, stop = find_position(path, first) + draw.randrange(30), find_position(path, last + 1)
    kind = draw.choice(["zeros", "ones", "noise", "truncation"])
    begin = (first - 5) // GOP * GOP / FPS  # an MPEG packet may begin in the bytes of the previous frames
    if kind == "truncation":
        path.write_bytes(path.read_bytes()[:start])
        return begin, np.inf
    size = max(stop - start, 8)
    overwrite(path, start, {"zeros": bytes(size), "ones": b"\xff" * size, "noise": draw.randbytes(size)}[kind])
    return begin, ((last + 5) // GOP + 1) * GOP / FPS


def decode_plainly(path):
    """Return the number of errors in a plain loop, and the index of its last frame."""
    num_errors = last = 0
    with av.open(str(path)) as file:
        file.streams.video[0].codec_context.thread_count = 1
        for _ in range(10):
            with suppress(av.error.BlockingIOError, IndexError):
                for packet in file.demux(video=0):
                    try:
                        for frame in packet.decode():
                            last = read_index(frame.to_ndarray(format="rgb24"))[0]
                    except av.FFmpegError:
                        num_errors += 1
                break
    return num_errors, last


def list_steps(features, begin, end):
    """Return the time steps that lie outside a range, with their values."""
    steps = zip(features.start_seconds.round(6), features.end_seconds.round(6), features.embeddings, strict=True)
    return [(start, stop, values.tolist()) for start, stop, values in steps if stop < begin or start >= end + 0.05]


@pytest.mark.slow
@pytest.mark.sample(ci=8)
@pytest.mark.parametrize("seed", range(48))
def test_the_rest_equals_the_intact_file(tmp_path, intact_folder, extractors, seed):
    draw = random.Random(seed)
    name = NAMES[seed % len(NAMES)]
    intact = intact_folder / name
    if not intact.exists():
        damaged_files.write_recording(intact_folder, name)
    path = shutil.copy(intact, tmp_path / name)
    begin, end = damage(path, draw)
    num_errors, last = decode_plainly(path)
    if last < FRAMES - 1:  # FFmpeg does not find the rest
        end = np.inf

    for sampling, extractor in extractors.items():
        # If FFmpeg skips frames without an error, the frames that remain are counted.
        counts_frames = sampling in ("clips", "every 7th frame")
        until = np.inf if counts_frames and not (num_errors and name in INDEXED) else end
        expected = list_steps(extractor.extract(intact), begin - 0.3, until)
        assert list_steps(extractor.extract(path), begin - 0.3, until) == expected, sampling
    assert list_steps(extractors["frames"].extract(intact), begin, end)

    start = 0.1 if end == np.inf else end + 0.1
    times = {"start_seconds": start, "end_seconds": start + 0.5}
    for extractor in extractors.values():
        expected = extractor.extract(intact, **times)
        assert list_steps(extractor.extract(path, **times), np.inf, 0) == list_steps(expected, np.inf, 0)

    seconds = [time for time in np.arange(0.31, FRAMES / FPS, 0.36) if time < begin or time > end + 0.1]
    tracemalloc.start()
    try:
        with open_video(path, salvage=True) as video, open_video(intact) as original:
            assert np.array_equal(video.get_frames_played_at(seconds), original.get_frames_played_at(seconds))
            check_audio(video, original, begin, end, name)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < MAX_TRACED_BYTES

    try:
        default = load(torch.nn.Flatten(), transform=describe, runtime="torch", device="cpu").extract(path)
    except MediaError as error:
        assert "salvage=True" in str(error)
    else:
        salvaged = extractors["frames"].extract(path)
        assert list_steps(default, np.inf, 0) == list_steps(salvaged, np.inf, 0)
        assert default.warnings == salvaged.warnings


def check_audio(video, original, begin, end, name):
    """Audio is stored up to a second apart from its frames. Outside MP4, it may shift by less than 0.1 s."""
    found, expected = video.get_audio(RATE), original.get_audio(RATE)
    before = max(0, round((begin - 1) * RATE))
    assert np.array_equal(found[:before], expected[:before])
    if end + 1.5 < FRAMES / FPS:
        first = round((end + 1) * RATE)
        piece = expected[first : first + RATE // 4]
        margin = 0 if name in INDEXED else RATE // 10
        nearby = found[first - margin : first + len(piece) + margin]
        shift = np.correlate(nearby, piece).argmax()
        np.testing.assert_allclose(nearby[shift : shift + len(piece)], piece, atol=0.1)  # AAC synthesizes other noise
