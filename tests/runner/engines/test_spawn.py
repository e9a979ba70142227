"""Worker processes under `spawn`, the start method of macOS and Windows.

The test is not marked `slow` on purpose: CI runs only the quick tests on those systems.
"""

import multiprocessing
from pathlib import Path

import numpy as np
import pytest

from support.media.media_files import write_video
from video_features import extract


@pytest.mark.usefixtures("installed_families")
def test_spawned_workers_extract_and_exit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in ("process_executor", "forkserver"):
        monkeypatch.setattr(f"video_features.runner.engines.{module}.get_start_method", lambda: "spawn")
    colors = {"a": (10, 20, 30), "b": (200, 100, 50)}
    videos = [
        write_video(tmp_path / f"{name}.avi", np.full((3, 16, 16, 3), rgb, np.uint8), codec="rawvideo", pix_fmt="bgr24")
        for name, rgb in colors.items()
    ]
    before, workers, saved = set(multiprocessing.active_children()), set(), {}
    for outcome in extract(videos, "trouble", device="cpu", isolate=True, runtime="torch", output=tmp_path / "out"):
        assert outcome.status == "done", outcome.reason
        saved[Path(outcome.location).stem] = np.load(outcome.files[0]).tolist()
        workers |= {type(process).__name__ for process in set(multiprocessing.active_children()) - before}
    assert saved == {name: [list(rgb)] * 3 for name, rgb in colors.items()}  # the family computes the mean color
    assert workers == {"SpawnProcess"}
    assert set(multiprocessing.active_children()) <= before
