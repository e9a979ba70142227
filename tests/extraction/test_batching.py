"""Concurrency and batching: frames are decoded while the model runs; batches hold one video or several."""

import gc
import sys
import threading
import time
import weakref
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor, nn

from plugins import colour
from support.media.media_files import gray_frames, write_video
from support.running import run_cli
from video_features import extract
from video_features.extraction import WithHead
from video_features.extraction.extractor import run_extractors
from video_features.media import Frame, MediaSource, open_source
from video_features.media.timeline.windows import Window
from video_features.runner.engines import worker_loop as reader
from video_features.runtimes.devices import Device
from video_features.runtimes.thread_pools import get_thread_pools

TIMEOUT_SECONDS = 30  # a wait this long means that nothing runs concurrently


@pytest.fixture(scope="module", autouse=True)
def short_collections() -> None:
    """Every out-of-memory error starts a garbage collection, which need not scan what other tests have imported."""
    gc.collect()
    gc.freeze()


class Recorder(nn.Module):
    """Return the input and record the batch sizes. `before` runs ahead of each pass."""

    def __init__(self) -> None:
        super().__init__()
        self.sizes: list[int] = []
        self.before: Callable[[Tensor], object] = lambda batch: None

    def forward(self, batch: Tensor) -> Tensor:
        self.sizes.append(len(batch))
        self.before(batch)
        return batch


@pytest.fixture
def recorder(monkeypatch: pytest.MonkeyPatch) -> Recorder:
    """The model of the family `colour`. An embedding identifies the frame and the size of the video."""
    model = Recorder()
    colour.change_stream(monkeypatch, build_model=lambda path: WithHead(model, head=None))
    return model


def videos(folder: Path, counts: list[int]) -> list[Path]:
    """Write videos with these frame counts. Each has its own height, which is the fourth value of its embeddings."""
    return [write_video(folder / f"{k}.mp4", gray_frames(count, height=32 + 16 * k)) for k, count in enumerate(counts)]


def test_short_videos_fill_batches_together(
    tmp_path: Path, recorder: Recorder, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reader, "LINGER_SECONDS", 1)  # a short wait could split a batch before a slow video
    counts = [1, 2, 1, 3, 1, 1, 2]
    outcomes = list(extract(videos(tmp_path, counts), "colour", batch_size=4))
    assert [len(outcome.features or ()) for outcome in outcomes] == counts
    assert sum(recorder.sizes) == 11 and recorder.sizes.count(4) == 2, "two full batches and the rest"
    for k, outcome in enumerate(outcomes):
        assert outcome.features is not None
        embeddings = outcome.features.values["colour"]
        assert (embeddings[:, 3] == 32 + 16 * k).all(), "each video must get its own embeddings"
        assert np.abs(embeddings[:, 0] - (16 + 6 * np.arange(len(embeddings)))).max() < 3, (
            "embeddings must keep the order of the frames"
        )


def test_the_next_clip_is_read_while_the_flow_of_a_clip_is_computed(recorder: Recorder) -> None:
    """Otherwise, a GPU would be idle while each clip is read."""
    is_read, waits = threading.Event(), []

    def preprocess(rgb: Any) -> Any:
        if rgb.any():
            is_read.set()
        return np.full(5, rgb.max(), np.float32)

    recorder.before = lambda batch: waits or waits.append(is_read.wait(TIMEOUT_SECONDS))
    extractor = colour.Colour.build(colour.Colour.Settings(), predict=False)
    flow = extractor.streams[0].changed(preprocess=preprocess)
    extractor.streams = [flow.changed(over=flow, window=Window(300, 300), preprocess=np.asarray, collate=sum)]
    frames = np.zeros((600, 8, 8, 3), np.uint8)
    frames[590] = 7
    embeddings = extractor.load_on(Device("cpu")).extract(frames, source_fps=25).values["colour"]
    assert all(waits) and embeddings[:, 0].tolist() == [0, 7]


def test_only_one_pass_of_crops_is_in_memory_at_a_time(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    inputs: list[weakref.ref[Any]] = []
    left: list[int] = []  # how many inputs of earlier passes are in memory when the next one is built

    def collate(window: Any) -> Any:
        left.append(sum(earlier() is not None for earlier in inputs))
        crop = window[0].copy()
        inputs.append(weakref.ref(crop))
        return crop

    colour.change_stream(
        monkeypatch,
        build_model=lambda path: WithHead(nn.ReLU(), head=None),
        preprocess=lambda rgb: np.stack([colour.mean_and_size(rgb)] * 3),
        crops=3,
        collate=collate,
    )
    (outcome,) = extract(videos(tmp_path, [1]), "colour", batch_size=1)
    assert outcome.status == "done", outcome.reason
    assert left == [0, 0, 0]


@pytest.mark.parametrize("frames", [5, 6, 7, 8])
def test_truncated_video_does_not_affect_the_next_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, frames: int
) -> None:
    """Guard the leftover frames of a broken video, which share an encoding batch with the next video."""

    class Encodes(WithHead):
        def encode(self, batch: Tensor) -> Tensor:
            return batch

    model = Encodes(nn.Identity(), head=None)
    pairs = {"window": Window(2, 1), "collate": lambda window: window[0]}
    colour.change_stream(monkeypatch, encodes=True, build_model=lambda path: model, **pairs)
    size = {"codec": "rawvideo", "pix_fmt": "bgr24"}
    whole = write_video(tmp_path / "whole.avi", gray_frames(40), **size)
    broken = tmp_path / "broken.avi"
    per_frame = whole.stat().st_size // 40
    broken.write_bytes(whole.read_bytes()[: frames * per_frame])
    first, second = extract([broken, whole], "colour", batch_size=4)
    assert first.status == "failed" and "is the file damaged or truncated?" in first.reason
    assert (second.status, second.reason) == ("done", "") and second.features is not None
    assert np.abs(second.features.values["colour"][:, 0] - (16 + 6 * np.arange(39))).max() < 3


def test_videos_are_batched_separately_on_request(tmp_path: Path, recorder: Recorder) -> None:
    heights: list[list[float]] = []
    recorder.before = lambda batch: heights.append(batch[:, 3].tolist())
    outcomes = list(extract(videos(tmp_path, [1, 2, 1]), "colour", batch_size=4, batch_across_videos=False))
    assert [outcome.status for outcome in outcomes] == ["done"] * 3
    assert sorted(heights) == [[32], [48, 48], [64]], "in any order, since passes run concurrently"


def test_failure_in_a_shared_batch_affects_only_its_video(tmp_path: Path, recorder: Recorder) -> None:
    def refuse(batch: Tensor) -> None:
        if (batch[:, 3] == 48).any():
            raise RuntimeError("a height of 48")

    recorder.before = refuse
    paths = [*videos(tmp_path, [1, 2, 1]), tmp_path / "missing.mp4"]
    outcomes = list(extract(paths, "colour", batch_size=8))
    assert [outcome.status for outcome in outcomes] == ["done", "failed", "done", "failed"]
    assert outcomes[1].reason == f"{paths[1]}: RuntimeError: a height of 48"
    assert [outcome.location for outcome in outcomes] == [str(path) for path in paths]
    assert outcomes[2].features is not None and outcomes[2].features.values["colour"][0, 3] == 64


def test_exit_in_a_model_reaches_the_caller(tmp_path: Path, recorder: Recorder) -> None:
    recorder.before = lambda batch: sys.exit("the loss is NaN")
    with pytest.raises(SystemExit, match="the loss is NaN"):
        list(extract(videos(tmp_path, [2]), "colour"))


@pytest.mark.parametrize(("code", "status"), [(None, 1), (0, 1), (7, 7)])
def test_exit_in_a_model_is_no_success_of_the_command(code, status, tmp_path: Path, recorder: Recorder) -> None:
    recorder.before = lambda batch: sys.exit(code)
    result = run_cli("extract", "colour", *videos(tmp_path, [2]), "-o", tmp_path / "out")
    assert result.exit_code == status
    assert ("test_batching.py, line" in result.output) == (not code)


@pytest.mark.parametrize("field", ["preprocess", "collate", "postprocess"])
def test_exit_in_a_plugin_reaches_the_caller(field: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    colour.change_stream(monkeypatch, **{field: lambda *arguments: sys.exit("no face")})
    with pytest.raises(SystemExit, match="no face"):
        list(extract(videos(tmp_path, [2]), "colour"))


def test_decoding_runs_ahead_of_the_model_by_a_bounded_amount(
    tmp_path: Path, recorder: Recorder, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = write_video(tmp_path / "a.mp4", (np.full((32, 32, 3), k % 200, np.uint8) for k in range(300)))
    read = 0
    ahead: list[int] = []
    third_read, may_continue = threading.Event(), threading.Event()

    def counted(samples: Callable[..., Iterator[Any]]) -> Callable[..., Iterator[Any]]:
        def counting(self: MediaSource, tracks: Any, *given: Any, **options: Any) -> Iterator[Any]:
            nonlocal read
            for track, sample in samples(self, tracks, *given, **options):
                assert isinstance(sample, Frame)
                read += 1
                if read == 3:
                    third_read.set()
                yield track, sample

        return counting

    def watch() -> None:
        third_read.wait(TIMEOUT_SECONDS)
        while not ahead or ahead[-1] != read:  # until reading stops
            ahead.append(read)
            time.sleep(0.3)
        may_continue.set()

    recorder.before = lambda batch: may_continue.wait(2 * TIMEOUT_SECONDS)
    extractor = colour.Colour.build(colour.Colour.Settings(batch_size=1), predict=False).load_on(Device("cpu"))
    with open_source(path) as source:
        monkeypatch.setattr(type(source), "samples", counted(type(source).samples))
        threading.Thread(target=watch).start()
        (features,) = run_extractors(source, [extractor])
    assert not isinstance(features, Exception) and len(features) == 300
    assert 3 <= ahead[-1] < 200, "several frames, but not all, must be read before the first pass ends"


def test_interrupted_run_leaves_no_work_in_flight(
    tmp_path: Path, recorder: Recorder, new_reader_threads: Callable[[], list[threading.Thread]]
) -> None:
    def interrupted(batch: Tensor) -> None:
        entered.set()

    entered = threading.Event()
    recorder.before = interrupted
    outcomes = extract(videos(tmp_path, [30, 30]), "colour", output=tmp_path / "out")
    next(outcomes)
    outcomes.close()  # type: ignore[attr-defined]
    assert entered.is_set()
    assert not new_reader_threads()
    assert not list((tmp_path / "out").rglob("*.tmp*"))


@pytest.mark.parametrize(
    ("field", "function"),
    [("collate", torch.stack), ("postprocess", lambda values, shape: values.permute(1, 0))],
)
def test_plugin_that_expects_tensors_gets_a_hint(
    field: str, function: Callable[..., Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Plug-ins for version 0.1 received tensors."""
    colour.change_stream(monkeypatch, **{field: function})
    (outcome,) = extract(videos(tmp_path, [2]), "colour", device="cpu")
    assert outcome.status == "failed" and f"the {field} of colour gets NumPy arrays: " in outcome.reason


@pytest.mark.parametrize("runtime", ["torch", "compile"])
def test_batch_is_halved_when_out_of_gpu_memory(
    runtime: str, tmp_path: Path, recorder: Recorder, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(torch, "compile", lambda model: lambda batch: model(batch))

    def refuse(batch: Tensor) -> None:
        if len(batch) > 3:
            raise torch.OutOfMemoryError("CUDA out of memory")

    recorder.before = refuse
    (outcome,) = extract(videos(tmp_path, [40]), "colour", batch_size=8, device="cpu", runtime=runtime)
    assert outcome.features is not None, outcome.reason
    assert np.abs(outcome.features.values["colour"][:, 0] - (16 + 6 * np.arange(40))).max() < 3
    threads = get_thread_pools().num_inference_threads  # each may try a size before the first one has failed
    assert all(1 <= recorder.sizes.count(size) <= threads for size in (8, 4)), "the smaller size is kept"
    recorder.before = lambda batch: refuse(torch.empty(9))
    (outcome,) = extract(videos(tmp_path, [20]), "colour", batch_size=8, device="cpu", runtime=runtime)
    assert outcome.status == "failed" and "CUDA out of memory" in outcome.reason


@pytest.mark.parametrize(
    "message",
    [
        "MPS backend out of memory (MPS allocated: 8.1 GB, other allocations: 1.2 GB, max allowed: 9.07 GB).",
        "Invalid buffer size: 15.64 GiB",
        "cuDNN error: CUDNN_STATUS_INTERNAL_ERROR_DEVICE_ALLOCATION_FAILED",
        "CUDA error: CUBLAS_STATUS_ALLOC_FAILED when calling `cublasCreate(handle)`",
        "The following operation failed in the TorchScript interpreter.\nRuntimeError: CUDA out of memory.",
    ],
)
def test_padded_batch_is_halved_on_any_out_of_memory_error(
    message: str, tmp_path: Path, recorder: Recorder, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(torch, "compile", lambda model: lambda batch: model(batch))

    def refuse(batch: Tensor) -> None:
        if len(batch) > 3:
            raise RuntimeError(message)

    recorder.before = refuse
    (outcome,) = extract(videos(tmp_path, [1]), "colour", batch_size=8, device="cpu", runtime="compile")
    assert outcome.features is not None and len(outcome.features) == 1, outcome.reason
    assert recorder.sizes == [8, 4, 2]
