"""`iter_extract`, and generators and gray frames as inputs."""

import io
import itertools
import os
import subprocess
import threading
import tracemalloc
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import PIL.Image
import pytest
import torch
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from starlette.testclient import TestClient

import video_features
from support.media.ffmpeg_cli import needs_ffmpeg
from support.media.media_files import write_audio
from support.media.numbered_frames import numbered
from support.models import transparent_models
from support.page_examples import import_example, read_example
from video_features import MediaError, SettingsError, Video, extract, load
from video_features._utils.read_ahead import ReadAhead

GUIDE = Path(__file__).parents[2] / "docs" / "streaming.md"
DEADLOCK_SECONDS = 60
FRAMES = np.stack(list(numbered(40)))


@pytest.fixture(autouse=True)
def models(monkeypatch, installed_families):
    transparent_models.register(monkeypatch)


def reuse_buffer(frames):
    buffer = np.empty_like(frames[0])
    for frame in frames:
        buffer[:] = frame
        yield buffer


def check_joined(pieces, whole):
    assert all(len(piece) for piece in pieces)
    for name, expected in whole.arrays().items():
        if expected.ndim:
            np.testing.assert_array_equal(np.concatenate([piece.arrays()[name] for piece in pieces]), expected, name)


@pytest.mark.parametrize(
    ("model", "options", "last_frames", "expected"),
    [
        ("clips", {"stack_size": 1, "step_size": 1}, [0, 1, 2], [[0], [1], [2]]),
        ("clips", {"stack_size": 3, "step_size": 2}, [2, 4], [[0, 1, 2], [2, 3, 4]]),
        ("pairs", {"stack_size": 2, "step_size": 2}, [2, 4], [[1, 1002], [2003, 3004]]),
    ],
)
def test_step_waits_for_neither_a_batch_nor_later_frames(model, options, last_frames, expected):
    delivered = threading.Semaphore(0)

    def camera():
        for index in range(last_frames[-1] + 1):
            yield FRAMES[index]
            if index in last_frames:
                assert delivered.acquire(timeout=DEADLOCK_SECONDS)

    steps = []
    for piece in load(model, batch_size=16, **options).iter_extract(camera(), source_fps=10):
        steps += piece.embeddings.tolist()
        delivered.release()
    assert steps == expected


CLIP_OPTIONS = st.fixed_dictionaries(
    {"stack_size": st.integers(2, 4), "step_size": st.integers(1, 6), "tail": st.sampled_from(["drop", "pad"])}
)
RATES = [{}, {"fps": 4}, {"fps": 25}, {"fps": 4, "sampling": "first"}, {"frame_step": 2}]


@settings(max_examples=30, deadline=None, derandomize=True, suppress_health_check=list(HealthCheck))
@given(st.data())
def test_pieces_equal_extract(data):
    model = data.draw(st.sampled_from(["frames", "clips", "pairs"]))
    options = data.draw(st.sampled_from(RATES)) | ({} if model == "frames" else data.draw(CLIP_OPTIONS))
    dtype = data.draw(st.sampled_from(["float32", "int8"]))
    extractor = load(model, batch_size=data.draw(st.integers(1, 5)), dtype=dtype, **options)
    frames = FRAMES[: data.draw(st.integers(20, 40))]
    given_range = data.draw(st.sampled_from([{}, {"start_seconds": 0.25, "end_seconds": 1.9}]))
    whole = extractor.extract(frames, source_fps=10, **given_range)
    pauses = itertools.cycle(data.draw(st.lists(st.booleans(), min_size=1)))
    has_next = ReadAhead.has_next
    with pytest.MonkeyPatch.context() as patch:  # as if the producer paused at random
        patch.setattr(ReadAhead, "has_next", lambda self, wait: has_next(self, wait) and (wait > 0.01 or next(pauses)))
        for source in (frames, reuse_buffer(frames)):
            check_joined(list(extractor.iter_extract(source, source_fps=10, **given_range)), whole)
    check_joined([extractor.extract(reuse_buffer(frames), source_fps=10, **given_range)], whole)


@settings(max_examples=10, deadline=None, derandomize=True, suppress_health_check=list(HealthCheck))
@given(count=st.integers(4000, 30_000), rate=st.sampled_from([8000, 22_050]), batch_size=st.integers(1, 5))
def test_pieces_of_audio_equal_extract(count, rate, batch_size, tmp_path):
    samples = np.random.default_rng(count).integers(-9000, 9000, (count, 1), np.int16)
    path = write_audio(tmp_path / "a.wav", samples, rate=rate)
    extractor = load("samples", batch_size=batch_size)
    pipe = SimpleNamespace(read=io.BytesIO(path.read_bytes()).read)
    for source in (path, pipe):
        check_joined(list(extractor.iter_extract(source)), extractor.extract(path))


def encode(arguments):
    inputs = "-f lavfi -i testsrc2=s=64x48:r=10:d=12 -f lavfi -i anoisesrc=d=12:r=22050:a=0.2:seed=0"
    return subprocess.check_output(f"ffmpeg -v error {inputs} {arguments} -".split())


@pytest.mark.sample(quick=2, ci=2)
@needs_ffmpeg
@pytest.mark.parametrize(
    ("model", "arguments"),
    [
        ("colour", "-c:v libx264 -f nut"),
        ("samples", "-f wav"),
        *(
            pytest.param(model, arguments, marks=pytest.mark.slow)
            for models, formats in {
                "colour samples both": [
                    "matroska",
                    "mpegts",
                    "mpeg -r 25",
                    "flv",
                    "ogg",
                    "mp4 -g 10 -movflags frag_keyframe+empty_moov",
                ],
                "colour": ["h264", "yuv4mpegpipe", "mpjpeg"],
                "samples": ["mp3 -vn", "adts", "flac -vn"],
            }.items()
            for model in models.split()
            for arguments in (f"-f {name}" for name in formats)
        ),
    ],
)
def test_pipe_is_decoded_before_its_end(model, arguments):
    content = encode(arguments)
    delivered = threading.Event()
    reading, writing = os.pipe()

    def write():
        with os.fdopen(writing, "wb") as pipe:
            pipe.write(content[:-100])
            pipe.flush()
            assert delivered.wait(DEADLOCK_SECONDS)
            pipe.write(content[-100:])

    extractor = load(model)
    pieces = []
    with ThreadPoolExecutor() as pool, os.fdopen(reading, "rb") as pipe:
        written = pool.submit(write)
        for piece in extractor.iter_extract(pipe, source_fps=25):  # only MJPEG needs the rate
            pieces.append(piece)
            delivered.set()
        written.result()
    whole = extractor.extract(content, source_fps=25)
    check_joined(pieces, whole)
    assert len(pieces[-1].warnings) <= len(whole.warnings)  # a file summarizes what a pipe reports at once


@pytest.mark.parametrize("options", [{"extraction_total": 4}, {"steps": 2}, {"per": "video"}, {"keyframes": True}])
def test_setting_that_needs_the_length(options):
    extractor = load("frames", **options)
    with pytest.raises(SettingsError, match=f"{next(iter(options))}=.* needs the whole length"):
        next(extractor.iter_extract(itertools.cycle(FRAMES), source_fps=10))
    whole = extractor.extract(FRAMES, source_fps=10)
    check_joined([extractor.extract(reuse_buffer(FRAMES), source_fps=10)], whole)
    check_joined(list(extractor.iter_extract(FRAMES, source_fps=10)), whole)


def test_middle_of_a_segment_needs_the_length(tmp_path):
    table = tmp_path / "segments.csv"
    table.write_text("path,start_seconds,end_seconds\narray,0,9\n")
    extractor = load("clips", stack_size=1, step_size=1, segments=table, per="shot-middle")
    assert extractor.extract(iter(FRAMES[:5]), source_fps=1).embeddings.tolist() == [[2]]
    with pytest.raises(SettingsError, match=r"per=.* needs the whole length"):
        next(extractor.iter_extract(iter(FRAMES), source_fps=1))


def test_time_range_ends_an_endless_source():
    pieces = load("clips").iter_extract(Video(itertools.cycle(FRAMES), 0.4, 0.8, "door"), source_fps=10)
    assert [(piece.name, piece.embeddings.tolist()) for piece in pieces] == [("door", [[4, 5, 6, 7]])]


def test_leaving_the_loop_stops_the_work():
    extractor = load("clips")
    counter = itertools.count()
    for _ in extractor.iter_extract((FRAMES[0] for _ in counter), source_fps=10):
        break
    for thread in threading.enumerate():
        if thread.name == "read-ahead":
            thread.join(DEADLOCK_SECONDS)
    num_read = next(counter)
    assert extractor.extract(FRAMES[:4], source_fps=10).embeddings.tolist() == [[0, 1, 2, 3]]
    assert next(counter) == num_read + 1


@needs_ffmpeg
@pytest.mark.skipif(os.name == "nt", reason="Windows does not close a file while it is being read")
def test_stalled_pipe_can_be_closed_after_leaving_the_loop():
    reading, writing = os.pipe()
    with ThreadPoolExecutor() as pool, os.fdopen(reading, "rb") as pipe, os.fdopen(writing, "wb", 0) as camera:
        pool.submit(camera.write, encode("-f yuv4mpegpipe"))
        for piece in load("colour").iter_extract(pipe):
            if piece.start_seconds[-1] > 11.75:  # the last frame waits for one that never comes
                break
        pool.submit(pipe.close).result(DEADLOCK_SECONDS)


def test_error_of_the_producer_follows_its_frames():
    def camera():
        yield from FRAMES[:4]
        raise ConnectionError("unplugged")

    pieces = load("clips", batch_size=8).iter_extract(camera(), source_fps=10)
    assert next(pieces).embeddings.tolist() == [[0, 1, 2, 3]]
    with pytest.raises(ConnectionError, match="unplugged"):
        next(pieces)


@pytest.mark.parametrize(
    ("frames", "cause"),
    [
        ([], "no frames"),
        ([FRAMES[0], None], "frame 1: .* found NoneType"),
        ([FRAMES[0], FRAMES[0] / 255], "frame 1: .* float64"),
        ([FRAMES[0], FRAMES[0, :8]], "frame 1 has the shape"),
    ],
)
def test_invalid_frames(frames, cause):
    with pytest.raises(MediaError, match=cause):
        list(load("frames").iter_extract(iter(frames), source_fps=10))


@pytest.mark.parametrize(
    "convert",
    [
        np.asarray,
        list,
        iter,
        lambda x: x[..., None],
        lambda x: torch.tensor(x)[:, None],
        lambda x: map(PIL.Image.fromarray, x),
    ],
)
def test_gray_frames(convert):
    gray = np.stack([np.full((6, 8), level, np.uint8) for level in (10, 20)])
    expected = [[10, 10, 10, 6, 8], [20, 20, 20, 6, 8]]
    assert load("colour").extract(convert(gray), source_fps=1).embeddings.tolist() == expected
    (outcome,) = extract(convert(gray), "colour", source_fps=1)
    assert outcome.features.embeddings.tolist() == expected


@pytest.mark.long
@pytest.mark.slow
def test_memory_is_flat():
    sizes = []
    tracemalloc.start()
    try:
        for _ in load("clips", step_size=1).iter_extract(itertools.repeat(FRAMES[0], 2000), source_fps=10):
            sizes.append(tracemalloc.get_traced_memory()[0])
    finally:
        tracemalloc.stop()
    quarter = len(sizes) // 4
    assert min(sizes[-quarter:]) - max(sizes[:quarter]) < 200_000  # a kept time step takes over 300 bytes


@pytest.fixture
def small_clip(monkeypatch):
    monkeypatch.setattr(video_features, "load", lambda name, **options: load("colour", **options))


@pytest.mark.slow
@pytest.mark.parametrize("heading", ["A camera", pytest.param("A pipe", marks=needs_ffmpeg)])
def test_examples_of_the_guide(heading, small_clip, carphone):
    code = read_example(GUIDE, heading).replace("Capture(0)", "Capture(file)")
    variables = {"file": str(carphone)}
    exec(code.replace('"rtsp://camera.local/stream"', "file"), variables)
    whole = load("colour", fps=2, square_pixels=heading == "A pipe").extract(carphone)  # OpenCV ignores the ratio
    assert variables["features"].start_seconds[-1] == whole.start_seconds[-1] == 3.5
    np.testing.assert_allclose(variables["features"].embeddings[-1], whole.embeddings[-1], atol=1.5)


def test_service_of_the_guide(small_clip, carphone, monkeypatch):
    service = import_example(GUIDE, "A service", monkeypatch)
    client = TestClient(service.app)
    video = carphone.read_bytes()
    with monkeypatch.context() as patch:
        patch.setattr(service, "TIMEOUT_SECONDS", -1)
        assert client.post("/embed", content=video).status_code == 504
    with ThreadPoolExecutor() as pool:
        *whole, half = pool.map(lambda body: client.post("/embed", content=body), [video, video, video[:200_000]])
    assert [response.json()["start_seconds"] for response in whole] == [[0, 1, 2, 3]] * 2
    assert half.status_code == 422
