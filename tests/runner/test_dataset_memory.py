"""A dataset runs in the memory of a few batches, whichever of decoder and model is slower."""

import gc
import threading
import time
import weakref
from pathlib import Path
from types import SimpleNamespace

import av
import numpy as np
import pytest
import torch
from torch import nn

from plugins import colour, loudness
from support import cuda_stub
from support.cuda_stub.fork_server import ForkServer
from support.media.media_files import gray_frames, tones, write_audio, write_video
from video_features import Video, extract
from video_features.extraction import ImageTransform, Stream, WithHead
from video_features.extraction.chunks import create_chunk
from video_features.extraction.inference.backlog import Backlog
from video_features.extraction.inference.batching import Batcher
from video_features.extraction.inference.preprocessing_task import PreprocessingTask
from video_features.media.timeline.tick_ranges import TickRanges
from video_features.media.timeline.windows import Window
from video_features.models import registry
from video_features.models.base import VideoModel
from video_features.outputs.file_sink import FileSink
from video_features.runner.engines import worker_loop
from video_features.runner.engines.thread_executor import ThreadExecutor
from video_features.runner.video_processor import VideoProcessor
from video_features.runtimes import thread_pools

KINDS = ["frames", "clips", "flow", "two streams", "audio", "two features"]
FRAMES, BATCH, SIDE = 10, 16, 32  # a clip also has 10 windows of audio
ITEM_BYTES = 3 * SIDE * SIDE * 4
MISSING = cuda_stub.find_missing_requirement()


@pytest.fixture(autouse=True)
def two_cores(monkeypatch):
    monkeypatch.setattr(thread_pools, "_pools", thread_pools.ThreadPools(2))


class Arrays:
    """Creates a model's inputs, and counts the bytes of those that are alive."""

    def __init__(self):
        self.alive = weakref.WeakValueDictionary()
        self.peak = 0

    def create(self, *_):
        array = np.zeros((3, SIDE, SIDE), np.float32)
        self.alive[id(array)] = array
        self.peak = max(self.peak, len(self.alive) * array.nbytes)
        return array


class FirstValue(nn.Module):
    def __init__(self, before):
        super().__init__()
        self.before = before

    def forward(self, batch):
        self.before(batch)
        return batch.flatten(1)[:, :1].clone()


def stack(items):
    return torch.stack(items) if torch.is_tensor(items[0]) else np.stack(items)


def register(kind, monkeypatch, *, of_frame, of_audio, before=lambda batch: None):
    """Give the families `colour` and `loudness` the streams of a kind of model, and return the features to run."""
    model = {"build_model": lambda path: WithHead(FirstValue(before), head=None), "embedding_shape": (1,)}

    def create(**changes):
        fields = {"key": "colour", "model": "colour", "weights": colour.Colour.weights, "preprocess": of_frame}
        return Stream(**{**fields, **model, **changes})

    def list_streams():
        flow = create(key="flow", window=Window(2, 1), collate=stack, embedding_shape=lambda height, width: (1,))
        clips = create(window=Window(4, 4), collate=stack)
        motion = create(key="motion", over=flow, preprocess=np.asarray, window=Window(4, 4), collate=stack)
        return {"clips": [clips], "flow": [flow], "two streams": [clips, motion]}.get(kind, [create()])

    monkeypatch.setattr(colour.Colour, "get_streams", lambda self: list_streams())
    monkeypatch.setattr(loudness.Loudness, "get_streams", lambda self: [create(key="loudness", preprocess=of_audio)])
    modules = {**registry._modules(), "colour": colour.__name__, "loudness": loudness.__name__}
    monkeypatch.setattr(registry, "_modules", lambda: modules)
    return {"audio": "loudness", "two features": "colour,loudness"}.get(kind, "colour")


def list_clips(folder, count):
    clip = write_audio(Path(folder, "clip.mkv"), tones(1), pictures=gray_frames(FRAMES))
    return [Video(clip, id=str(number)) for number in range(count)]


def run(kind, features, clips, device):
    batch_size = BATCH // 4 if kind in ("clips", "two streams") else BATCH
    assert extract(clips, features, device=device, batch_size=batch_size).run(progress=False).done >= len(clips)


def get_allowed_bytes(kind, *, queued_batches):
    """The queued batches, one that is being filled, and the clips at both ends, for each model that takes items."""
    return (2 if kind.startswith("two") else 1) * ((queued_batches + 1) * BATCH + 4 * FRAMES) * ITEM_BYTES


def hold_passes_until_the_reader_waits(monkeypatch):
    """Return a function that makes a model slower than the decoder, on any machine."""
    has_read = threading.Event()
    add = Batcher.add
    monkeypatch.setattr(Batcher, "add", lambda *arguments: has_read.set() or add(*arguments))

    def hold(batch):
        has_read.clear()
        while has_read.wait(0.03):
            has_read.clear()

    return hold


@pytest.mark.sample(quick=["frames-40-True"], ci=[f"{kind}-40-True" for kind in KINDS])
@pytest.mark.parametrize("is_model_slower", [True, False])
@pytest.mark.parametrize("count", [40, 400])
@pytest.mark.parametrize("kind", KINDS)
def test_host_memory(kind, count, is_model_slower, tmp_path, monkeypatch):
    arrays = Arrays()
    before = hold_passes_until_the_reader_waits(monkeypatch) if is_model_slower else len
    features = register(kind, monkeypatch, of_frame=arrays.create, of_audio=arrays.create, before=before)
    run(kind, features, list_clips(tmp_path, count), "cpu")
    assert 0 < arrays.peak <= get_allowed_bytes(kind, queued_batches=3)


def check_device_memory(kind, folder):
    transform = ImageTransform(resize=(SIDE, SIDE))
    features = register(kind, pytest.MonkeyPatch(), of_frame=transform, of_audio=Arrays().create)
    peaks = []
    for count in (1, 40, 400):  # the first run also checks the device's preprocessing
        run(kind, features, list_clips(folder, count), "cuda:0")
        peaks.append(torch.cuda.max_memory_allocated())
        torch.cuda.reset_peak_memory_stats()
    # Five batches are queued, and each of four inference threads stacks a copy of one.
    assert 0 < max(peaks[1:]) <= peaks[0] + get_allowed_bytes(kind, queued_batches=5 + 4), peaks


@pytest.fixture(scope="module")
def server():
    server = ForkServer(__file__)
    yield server
    server.stop()


@pytest.mark.long
@pytest.mark.skipif(MISSING is not None, reason=str(MISSING))
@pytest.mark.sample(quick=0, ci=["frames"])
@pytest.mark.parametrize("kind", KINDS)
def test_device_memory(kind, server, tmp_path):
    server.call("check_device_memory", {"kind": kind, "folder": str(tmp_path)}, wait_ms=40)


@pytest.mark.sample(quick=["40"], ci=["40"])
@pytest.mark.parametrize("count", [40, 400])
def test_read_ahead_holds_the_inputs_of_two_videos(count, tmp_path):
    arrays = Arrays()

    class Slow(VideoModel):
        name, read_ahead = "slow", True

        def read(self, video):
            return arrays.create()

        def compute(self, model, inputs):
            time.sleep(0.015)
            return np.zeros(1, np.float32)

    assert extract(list_clips(tmp_path, count), Slow, device="cpu").run(progress=False).done == count
    assert 0 < arrays.peak <= 3 * ITEM_BYTES  # the thread may not have dropped a finished call's inputs yet


def test_batches_fill_across_videos_while_the_reader_waits(tmp_path, monkeypatch):
    monkeypatch.setattr(worker_loop, "LINGER_SECONDS", 0.5)  # a busy machine must not split a batch
    sizes, hold, create = [], hold_passes_until_the_reader_waits(monkeypatch), Arrays().create
    register("frames", monkeypatch, of_frame=create, of_audio=None, before=lambda batch: hold(sizes.append(len(batch))))
    run("frames", "colour", list_clips(tmp_path, 16), "cpu")
    assert sizes == [BATCH] * FRAMES


@pytest.mark.usefixtures("installed_families")
@pytest.mark.sample(quick=4, ci=12)
@pytest.mark.parametrize("end_seconds", [None, 0.9])
@pytest.mark.parametrize(("name", "codec"), [("a.avi", "mpeg4"), ("a.mp4", "libx264"), ("a.ts", "mpeg2video")])
@pytest.mark.parametrize(
    "settings",
    [
        {},
        {"extraction_total": 4},
        {"extraction_total": 4, "sampling": "linspace"},
        {"fps": 0.1},
        {"frame_step": 3},
        {"keyframes": True},
        {"steps": 2},
        {"deinterlace": True},
    ],
    ids=str,
)
def test_video_that_waits_for_its_batch_holds_no_decoder(settings, name, codec, end_seconds, tmp_path, monkeypatch):
    def count_decoder_objects():
        return sum(type(item) in (av.VideoFrame, av.VideoStream, av.VideoCodecContext) for item in gc.get_objects())

    clip = write_video(tmp_path / name, gray_frames(30), codec=codec)
    counts = []
    model = FirstValue(lambda batch: counts.append(count_decoder_objects()))
    colour.change_stream(monkeypatch, build_model=lambda path: WithHead(model, head=None), embedding_shape=(1,))
    clips = [Video(clip, end_seconds=end_seconds, id=str(number)) for number in range(8)]
    gc.collect()
    before = count_decoder_objects()
    gc.disable()  # memory must not depend on when the collector runs
    try:
        assert extract(clips, "colour", device="cpu", batch_size=256, **settings).run(progress=False).done == 8
    finally:
        gc.enable()
    assert counts[-1] <= before


def test_time_limit_of_the_next_video_starts_after_a_wait(tmp_path, monkeypatch):
    """`ReadWaiting(None)` restarts the limit."""
    events, create = [], Arrays().create
    send, wait_for_room = ThreadExecutor._send, Backlog.wait_for_room

    def record_wait(backlog, *arguments, **keywords):
        wait_for_room(backlog, *arguments, **keywords)
        if "on_wait" in keywords:  # between two videos
            events.append("waited")

    monkeypatch.setattr(ThreadExecutor, "_send", lambda self, message: events.append(message) or send(self, message))
    monkeypatch.setattr(Backlog, "is_full", lambda _: True)
    monkeypatch.setattr(Backlog, "wait_for_room", record_wait)
    register("frames", monkeypatch, of_frame=create, of_audio=None)
    run("frames", "colour", list_clips(tmp_path, 3), "cpu")
    restart = worker_loop.ReadWaiting(None)
    order = [event for event in events if event in ("waited", restart)]
    assert order[:6] == ["waited", restart] * 3


def test_item_without_a_size_fails_instead_of_hanging(monkeypatch):
    monkeypatch.setattr(PreprocessingTask, "_preprocess", lambda *_: [object()])
    with pytest.raises(AttributeError, match="shape"):
        stream = SimpleNamespace(is_autoregressive=False)
        PreprocessingTask(stream, create_chunk([None], TickRanges.from_ticks([0], [1]))).measure_first_item().result(
            timeout=30
        )


@pytest.mark.usefixtures("installed_families")
def test_next_video_is_read_while_the_last_is_saved(tmp_path, monkeypatch):
    """Each write lasts until a later video has been read, or all have been."""
    num_read, progress, overlapped = [0], threading.Condition(), []
    read, write = VideoProcessor.read, FileSink.write

    def count_read(*arguments):
        video = read(*arguments)
        with progress:
            num_read[0] += 1
            progress.notify_all()
        return video

    def write_slowly(*arguments):
        with progress:
            wanted = min(num_read[0] + 1, 8)
            overlapped.append(progress.wait_for(lambda: num_read[0] >= wanted, 10))
        return write(*arguments)

    monkeypatch.setattr(VideoProcessor, "read", count_read)
    monkeypatch.setattr(FileSink, "write", write_slowly)
    clips = [write_video(tmp_path / f"{number}.mp4", gray_frames(FRAMES)) for number in range(8)]
    run = extract(clips, "colour", output=tmp_path / "out", device="cpu", batch_size=FRAMES)
    assert [Path(outcome.location) for outcome in run] == clips
    assert overlapped == [True] * 8


@pytest.mark.usefixtures("installed_families")
def test_unexpected_error_while_saving_ends_the_run_with_its_cause(tmp_path, monkeypatch):
    """The error arrives while the next video is read, which must not be blamed."""
    has_failed = threading.Event()
    read = VideoProcessor.read

    def fail(*arguments):
        has_failed.set()
        raise MemoryError

    def read_after_failure(processor, task, report, on_wait):
        def report_late(*position):
            while task.index and not has_failed.wait(0.01):
                report(*position)
            report(*position)

        return read(processor, task, report_late, on_wait)

    monkeypatch.setattr(FileSink, "write", fail)
    monkeypatch.setattr(VideoProcessor, "read", read_after_failure)
    clips = [write_video(tmp_path / f"{number}.mp4", gray_frames(FRAMES)) for number in range(4)]
    with pytest.raises(MemoryError):
        list(extract(clips, "colour", output=tmp_path / "out", device="cpu", batch_size=FRAMES))
