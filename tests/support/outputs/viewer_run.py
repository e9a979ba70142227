"""Fixtures for the viewer: three short videos with known features, in the layout that a run writes."""

import json
import socket
import threading
import urllib.error
import urllib.request
import zlib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import av
import numpy as np
import numpy.typing as npt
import pytest

from support.media.media_files import tones, write_audio, write_video
from support.platforms import is_allowed_name
from support.waiting import wait_until
from video_features.results import ClassScore, Prediction
from video_features.results.predictions import dump_predictions
from video_features.viewer.serve import prepare_server

SECONDS, FPS = 4, 25
HOSTILE = "<img src=x onerror=alert(1)>.mp4"


def write_features(
    folder: Path,
    video: Path,
    feature: str,
    values: npt.NDArray[Any],
    model: str = "",
    weights: dict[str, Any] | None = None,
    classes: Sequence[Mapping[str, float]] = (),
    seconds: float = SECONDS,
    settings: Mapping[str, Any] = {},
    times: Sequence[tuple[float, float]] = (),
    stem: str = "",
    **source: Any,
) -> None:
    """Write the outputs of one feature of a video.

    Args:
        classes: {label: probability} for each time step, most probable first.
        times: The start and end of each time step. By default, the steps divide `seconds` evenly.
        stem: The output name. By default, that of the video.
        source: Metadata of the video.
    """
    rows, target = len(values), folder / feature / model
    target.mkdir(parents=True, exist_ok=True)
    edges = np.linspace(0, 1000 * seconds, rows + 1)
    starts, ends = 1000.0 * np.transpose(times) if times else (edges[:-1], edges[1:])
    stem = stem or video.stem
    timing = {"timestamps_ms": starts, "end_timestamps_ms": ends, "fps": np.array(rows / seconds)}
    for key, array in {feature: values, **timing}.items():
        np.save(target / f"{stem}_{key}.npy", array)
    if classes:
        scores = [tuple(ClassScore(label, 0, probability) for label, probability in row.items()) for row in classes]
        predictions = list(map(Prediction, starts / 1000, ends / 1000, scores, strict=False))
        (target / f"{stem}_{feature}_pred.jsonl").write_text(dump_predictions({feature: predictions}))
    metadata = {
        "feature": feature,
        "settings": {"model_name": model, **settings} if model else settings,
        "weights": weights or {},
        "versions": {},
        "source": {"path": str(video), "duration_seconds": seconds, **source},
        "shapes": {feature: list(values.shape)},
        "arrays": [feature, *timing],
    }
    (target / f"{stem}_{feature}.json").write_text(json.dumps(metadata))


@pytest.fixture(scope="session")
def run(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The output folder. Step k of clip in video v is the unit vector 8v + k, so each can be searched for."""
    if not is_allowed_name(HOSTILE):
        pytest.skip("Windows allows no markup in file names")
    folder = tmp_path_factory.mktemp("viewed")
    videos, out = folder / "videos", folder / "out"
    videos.mkdir()
    rng = np.random.default_rng(0)
    frames = [np.full((48, 64, 3), 30 + 2 * k, np.uint8) for k in range(SECONDS * FPS)]
    write_video(videos / "a.mp4", frames)
    write_video(videos / HOSTILE, frames)
    write_audio(videos / "old.mkv", tones(SECONDS), pictures=frames)
    for number, name in enumerate(("a.mp4", HOSTILE, "old.mkv")):
        clip = np.zeros((8, 32), np.float32)
        clip[np.arange(8), number * 8 + np.arange(8)] = 1
        write_features(out, videos / name, "clip", clip + 0.01 * rng.random((8, 32), np.float32), "ViT-B_32")
    write_features(out, videos / "a.mp4", "raft", np.ones((3, 2, 48, 64), np.float32) * [[[[3.0]], [[4.0]]]])
    dogs = [{"dog": k / 4} for k in range(4)]
    write_features(out, videos / "a.mp4", "timm", rng.random((4, 16), np.float32), "net", classes=dogs)
    return out


@contextmanager
def serving(folder: Path, port: int = 0, **options: Any) -> Iterator[str]:
    """Serve the viewer for a folder, and yield its URL."""
    with prepare_server(folder, port=port, **options) as prepared:
        thread = threading.Thread(target=prepared.run)
        thread.start()
        try:
            yield prepared.url
        finally:  # or pytest never ends after a failure
            prepared.server.should_exit = True
            thread.join(30)
        assert not thread.is_alive()


@contextmanager
def serving_export(page: Path) -> Iterator[str]:
    """Serve an exported page as a web host would, and yield its URL. A script cannot read the pixels of a `file:`."""
    import uvicorn
    from starlette.staticfiles import StaticFiles

    server = uvicorn.Server(uvicorn.Config(StaticFiles(directory=page.parent), log_level="warning", lifespan="off"))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=server.run, args=[[listener]])
        thread.start()
        try:
            yield f"http://127.0.0.1:{listener.getsockname()[1]}/{page.name}"
        finally:
            server.should_exit = server.force_exit = True
            thread.join(30)


def fetch(address: str, path: str, body: bytes | None = None, **headers: str) -> tuple[int, Any, dict[str, str]]:
    """Return the status, the body (a JSON value or bytes), and the headers."""
    request = urllib.request.Request(address + path, body, headers)
    try:
        with urllib.request.urlopen(request, timeout=60) as response:
            status, content, found = response.status, response.read(), dict(response.headers)
    except urllib.error.HTTPError as error:
        status, content, found = error.code, error.read(), dict(error.headers)
    return status, json.loads(content) if found.get("content-type") == "application/json" else content, found


def hash_frames(path: Path) -> list[int]:
    with av.open(str(path)) as container:
        return [zlib.crc32(frame.to_ndarray().tobytes()) for frame in container.decode(video=0)]


def fetch_when_indexed(address: str, path: str) -> Any:
    """Return a search result or the overview once indexing has finished."""
    wait_until(lambda: fetch(address, path)[1]["indexed"] == 1)
    return fetch(address, path)[1]


@pytest.fixture
def address(run: Path, text_encoder: None) -> Iterator[str]:
    with serving(run) as found:
        yield found


@pytest.fixture
def text_encoder(monkeypatch: pytest.MonkeyPatch) -> None:
    """Embed the text "k" as the k-th unit vector."""

    class Embedder:
        calibration = None

        def __call__(self, texts: list[str]) -> npt.NDArray[np.float32]:
            return np.eye(32, dtype=np.float32)[[int(text) for text in texts]]

        def describe_truncation(self, texts: list[str]) -> None:
            return None

    monkeypatch.setattr("video_features.analysis.search.queries._text_encoder", lambda key: Embedder())
    monkeypatch.setattr(
        "video_features.analysis.search.queries.supports_text_search",
        lambda saved, model=None: saved.output.feature == "clip",
    )
