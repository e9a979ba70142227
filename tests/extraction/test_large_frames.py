"""Frames, windows and batches that are large in relation to `memory_limit`, and runs that are stopped meanwhile."""

import gc
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import PIL.Image
import PIL.JpegImagePlugin
import pytest
from torch import Tensor, nn

from plugins import colour
from support.media.media_files import gray_frames, write_video
from support.platforms import press_ctrl_c
from video_features import SettingsError, extract, load, search
from video_features._utils.signals import set_stop_condition, wait_for_result
from video_features.extraction import ImageTransform, Stream, Window, WithHead, as_clip, channels_first
from video_features.media.formats.stills import FrameArray
from video_features.runtimes import thread_pools
from video_features.runtimes.memory_budget import get_memory_budget

COUNT, HEIGHT, WIDTH = 20, 300, 400
FRAME_BYTES = 16 * HEIGHT * WIDTH  # the reservation for one frame: 1.92 MB
TIMEOUT_SECONDS = 30


@pytest.fixture(autouse=True)
def fresh_memory_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    """Count from zero, whatever other tests in this process still hold."""
    monkeypatch.setattr("video_features.runtimes.memory_budget._budget", None)


@pytest.fixture
def frames() -> np.ndarray[Any, np.dtype[np.uint8]]:
    return np.stack(list(gray_frames(COUNT, HEIGHT, WIDTH)))


@pytest.fixture
def change(monkeypatch: pytest.MonkeyPatch) -> Callable[..., None]:
    """Register the family `colour` with these fields of its stream changed."""
    colour.change_stream(monkeypatch)
    return partial(colour.change_stream, monkeypatch)


def test_frame_above_the_limit_fails_with_its_size(tmp_path: Path, change: Callable[..., None], frames: Any) -> None:
    video = write_video(tmp_path / "large.mp4", gray_frames(3, HEIGHT, WIDTH))
    images = tmp_path / "images"
    images.mkdir()
    write_video(images / "%d.png", gray_frames(3, HEIGHT, WIDTH), codec="png", pix_fmt="rgb24")
    first, *rest = map(PIL.Image.fromarray, frames[:3])
    first.save(animation := tmp_path / "animation.webp", save_all=True, append_images=rest, duration=40)
    for source in (video, images, animation, frames):
        (outcome,) = extract(source, "colour", source_fps=25, memory_limit="1.9MB")
        assert (outcome.status, outcome.error) == ("failed", "MediaError")
        assert "a frame of 400 × 300 pixels needs 1.92MB, more than the memory_limit of 1.9MB" in outcome.reason
        (outcome,) = extract(source, "colour", source_fps=25, memory_limit=FRAME_BYTES)
        assert outcome.status == "done"


def test_extreme_sizes_fail_with_their_limit(tmp_path: Path, change: Callable[..., None]) -> None:
    change(preprocess=ImageTransform(resize=(224,), crop=(224, 224)))
    PIL.Image.new("RGB", (16_000, 2)).save(tmp_path / "thin.png")
    (tmp_path / "huge.pgm").write_bytes(b"P5 30000 30000 255 " + bytes(100))
    thin, huge = extract([tmp_path / "thin.png", tmp_path / "huge.pgm"], "colour")
    assert "enlarged to 401 megapixels, and the limit is 150" in thin.reason
    assert "the limit is 264 megapixels" in huge.reason


@pytest.fixture
def searchable(tmp_path: Path, change: Callable[..., None]) -> Path:
    list(extract(write_video(tmp_path / "a.mp4", gray_frames(3)), "colour", output=tmp_path / "out"))
    return tmp_path / "out"


def plugin_checks_size(photo: Path) -> bool:
    try:
        PIL.JpegImagePlugin.JpegImageFile(photo).close()
    except PIL.Image.DecompressionBombError:
        return True
    return False


@pytest.mark.filterwarnings("error::PIL.Image.DecompressionBombWarning")
@pytest.mark.parametrize(
    "size", [(8160, 6144), pytest.param((16_320, 12_240), marks=[pytest.mark.slow, pytest.mark.sweep])]
)
def test_photo_of_a_phone_is_a_query_image(size: tuple[int, int], searchable: Path, tmp_path: Path) -> None:
    """These are the sizes of "50 MP" and "200 MP" photos."""
    PIL.Image.new("L", size, 90).save(tmp_path / "photo.jpg")
    if size[0] > 10_000 and plugin_checks_size(tmp_path / "photo.jpg"):
        with pytest.raises(SettingsError, match="the limit is 178 megapixels"):
            search(searchable, image=tmp_path / "photo.jpg")
    else:
        assert search(searchable, image=tmp_path / "photo.jpg")


def test_oversized_query_image_names_the_limit(searchable: Path, tmp_path: Path) -> None:
    PIL.Image.new("1", (17_000, 17_000)).save(tmp_path / "huge.png")
    with pytest.raises(SettingsError, match="the limit is 264 megapixels"):
        search(searchable, image=tmp_path / "huge.png")


def test_thin_frame_is_accepted_unless_it_is_enlarged(tmp_path: Path, installed_families: None) -> None:
    PIL.Image.new("RGB", (16_000, 2), (1, 2, 3)).save(tmp_path / "thin.png")
    (outcome,) = extract(tmp_path / "thin.png", "colour")
    assert outcome.features.embeddings.tolist() == [[1, 2, 3, 2, 16_000]]


@pytest.mark.parametrize(("limit", "least", "most"), [("2MB", 1, 1), ("5.8MB", 2, 3), (None, 4, COUNT)])
def test_buffered_frames_stay_within_the_limit(
    change: Callable[..., None], frames: Any, monkeypatch: pytest.MonkeyPatch, limit: str | None, least: int, most: int
) -> None:
    converted = preprocessed = 0
    waiting: list[int] = []
    enough = threading.Event()

    def size_of(self: FrameArray, k: int) -> tuple[int, int]:
        nonlocal converted
        converted += 1  # the frame comes from the source
        if converted >= least:
            enough.set()
        return HEIGHT, WIDTH

    def preprocess(rgb: Any) -> npt.NDArray[np.float32]:
        nonlocal preprocessed
        enough.wait(TIMEOUT_SECONDS)
        if limit is not None:
            time.sleep(0.05)  # more frames than fit would come now
        waiting.append(converted - preprocessed)
        preprocessed += 1
        return colour.mean_and_size(rgb)

    monkeypatch.setattr(FrameArray, "_size", size_of)
    change(preprocess=preprocess)
    (outcome,) = extract(frames, "colour", source_fps=25, device="cpu", batch_size=8, memory_limit=limit)
    assert outcome.features is not None
    assert (outcome.features.values["colour"][:, 0] == 16 + 6 * np.arange(COUNT)).all()
    assert least <= max(waiting) <= most + 1, "the next frame may have come from the source, and waits"


@pytest.mark.parametrize("window", [Window(), Window(3, 3), Window(4, 2)])
def test_a_batch_that_does_not_fit_runs_before_it_is_full(
    change: Callable[..., None], frames: Any, window: Window
) -> None:
    sizes: list[int] = []

    class Means(nn.Module):
        def forward(self, batch: Tensor) -> Tensor:
            sizes.append(len(batch))
            return batch.float().mean((2, 3))

    change(
        preprocess=channels_first,  # 0.36 MB an item
        window=window,
        collate=lambda items: items[0],
        build_model=lambda path: WithHead(Means(), head=None),
        embedding_shape=(3,),
    )
    results, count = [], window.rows(COUNT)
    for limit in (None, "12MB"):
        (outcome,) = extract(frames, "colour", source_fps=25, device="cpu", batch_size=COUNT, memory_limit=limit)
        assert outcome.features is not None
        results.append(outcome.features.values["colour"])
    assert sizes[0] == count and max(sizes[1:]) < count and sum(sizes[1:]) == count
    np.testing.assert_allclose(results[1], results[0], rtol=1e-5)
    np.testing.assert_allclose(results[0][:, 0], 16 + 6 * window.step * np.arange(count), rtol=1e-5)


@pytest.mark.parametrize("tail", ["drop", "pad"])
@pytest.mark.parametrize(("size", "status"), [(8, "done"), (30, "failed")])
def test_a_window_that_does_not_fit_fails_at_the_first_frame(
    change: Callable[..., None], frames: Any, tail: str, size: int, status: str
) -> None:
    model = WithHead(nn.Flatten(), head=None)
    change(
        preprocess=channels_first,
        window=Window(size, size, tail),
        collate=lambda window: as_clip(window).mean((1, 2, 3), dtype=np.float32),
        build_model=lambda path: model,
        embedding_shape=(3,),
    )
    # A window of 8 counts for 8 · 0.36 MB · 8 = 23 MB, and one of 30 for 86 MB.
    (outcome,) = extract(frames, "colour", source_fps=25, device="cpu", memory_limit="50MB")
    assert outcome.status == status, outcome.reason
    if status == "failed" and tail == "pad":
        assert "stack_size does not fit in memory: one embedding of colour takes 30 frames of 0.36MB" in outcome.reason
        assert "86.4MB, more than the memory_limit of 50MB" in outcome.reason


@pytest.mark.parametrize(
    ("feature", "settings", "reason"),
    [
        (
            "r21d",
            {"stack_size": 5000},
            r"one embedding of r21d takes 5000 frames of 0.151MB.* 6.02GB, more than .* 2GB",
        ),
        ("i3d", {"stack_size": 5000, "streams": "rgb"}, r"one embedding of rgb takes 5001 frames"),
        ("i3d", {"stack_size": 5000, "streams": "flow"}, r"one embedding of flow takes 5001 frames"),
    ],
)
def test_reservations_are_released(feature: str, settings: dict[str, Any], reason: str) -> None:
    with pytest.raises(SettingsError, match=reason):
        extract(__file__, feature, memory_limit="2GB", **settings)  # not a video: reading it would fail


def test_what_was_counted_is_released(change: Callable[..., None], frames: Any) -> None:
    for limit in ("2MB", "1MB"):
        list(extract(frames, "colour", source_fps=25, memory_limit=limit))
    gc.collect()  # errors refer to themselves
    get_memory_budget().limit = 1
    assert get_memory_budget().has_room()


@pytest.mark.parametrize("limit", [None, "2MB"])
def test_run_stops_while_repeating_one_frame(
    change: Callable[..., None],
    tmp_path: Path,
    limit: str | None,
    new_reader_threads: Callable[[], list[threading.Thread]],
) -> None:
    long = write_video(tmp_path / "long.mp4", gray_frames(2, HEIGHT, WIDTH), pts=lambda k: 25 * 1000 * k)
    begun, pushed = threading.Event(), 0

    def preprocess(rgb: Any) -> npt.NDArray[np.float32]:
        nonlocal pushed
        pushed += 1
        if pushed > 100:
            begun.set()
        return np.zeros(5, np.float32)

    change(preprocess=preprocess)
    threading.Thread(target=lambda: begun.wait(TIMEOUT_SECONDS) and press_ctrl_c()).start()
    with pytest.raises(KeyboardInterrupt):
        list(extract(long, "colour", fps=100, device="cpu", memory_limit=limit))
    assert not new_reader_threads()
    assert pushed < 100 * 1000 / 2, "it stopped before it was done"


def test_a_thread_stops_while_it_waits() -> None:
    never: Future[int] = Future()
    is_stopping, stopped = threading.Event(), threading.Event()

    def wait() -> None:
        set_stop_condition(is_stopping.is_set)
        try:
            wait_for_result(never)
        except KeyboardInterrupt:
            stopped.set()

    threading.Thread(target=wait, daemon=True).start()
    assert not stopped.wait(0.3)
    is_stopping.set()
    assert stopped.wait(TIMEOUT_SECONDS)


def test_quality_preprocesses_only_the_frames_that_fit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(thread_pools, "_pools", thread_pools.ThreadPools(8))
    extractor, running, counts = load("quality"), [], []
    preprocess_frame = Stream.preprocess_frame

    def count(stream: Stream, frame: Any) -> Any:
        running.append(frame)
        counts.append(len(running))
        time.sleep(0.01)
        running.remove(frame)
        return preprocess_frame(stream, frame)

    monkeypatch.setattr(Stream, "preprocess_frame", count)
    monkeypatch.setattr(get_memory_budget(), "limit", 48 * 64 * 16 * 3 // 2)  # a frame and a half
    extractor.extract(gray_frames(10), source_fps=5)
    assert counts == [1] * 10
