"""Random kills of workers lose no video and repeat no video."""

from __future__ import annotations

import sys
from functools import partial
from pathlib import Path

import pytest

from plugins import install
from support.mocks.s3_server import s3
from support.stress import killing
from video_features import extract
from video_features.models import registry

__all__ = ["s3"]  # a fixture


@pytest.mark.slow
@pytest.mark.parametrize(
    ("format", "place", "count", "kills"),
    [("numpy", "folder", 24, 6), ("parquet", "folder", 24, 6), ("parquet", "store", 16, 4)],
)
@pytest.mark.skipif(
    sys.platform != "linux", reason="forks workers for speed; tests/support/stress/killing.py covers commands"
)
def test_workers_killed_at_random_moments_lose_nothing_and_do_nothing_twice(
    format: str,
    place: str,
    count: int,
    kills: int,
    tmp_path: Path,
    request: pytest.FixtureRequest,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    for name, value in install(tmp_path / "site").items():
        monkeypatch.setenv(name, value)
    monkeypatch.syspath_prepend(tmp_path / "site")
    registry._modules.cache_clear()
    videos = killing.make_videos(tmp_path / "videos", count)
    baseline, trace = tmp_path / "undisturbed", tmp_path / "trace.txt"
    out = tmp_path / "out" if place == "folder" else f"{request.getfixturevalue('s3')}/{tmp_path.name}"
    assert {outcome.status for outcome in extract(videos, "trouble", output=baseline, device="cpu")} == {"done"}
    killing.start_preloaded_server()  # before the variables below, which must not outlive this test
    monkeypatch.setenv("TROUBLE_SECONDS", str(killing.SECONDS_PER_FRAME))
    monkeypatch.setenv("TROUBLE_TRACE", str(trace))
    killed = killing.run_with_kills(partial(killing.ForkedWorker, format=format), videos, out, trace, kills=kills)
    monkeypatch.delenv("TROUBLE_TRACE")
    counts = killing.check(videos, out, baseline, trace, killed, format)
    registry._modules.cache_clear()
    assert counts["kills"] >= 0.65 * kills and counts["begun again"] >= 0.3 * kills, (
        "too few kills hit a video to trust this check"
    )
