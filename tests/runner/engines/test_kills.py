"""Random kills of workers lose no video and repeat no video."""

import os
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest

from plugins import command, install
from support.mocks.s3_server import s3
from support.stress import killing
from support.waiting import wait_until
from video_features import extract
from video_features.models import registry

__all__ = ["s3"]  # a fixture


@pytest.mark.long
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
    killing.start_preloaded_server()
    monkeypatch.setenv("TROUBLE_SECONDS", str(killing.SECONDS_PER_FRAME))
    monkeypatch.setenv("TROUBLE_TRACE", str(trace))
    killed = killing.run_with_kills(partial(killing.ForkedWorker, format=format), videos, out, trace, kills=kills)
    monkeypatch.delenv("TROUBLE_TRACE")
    counts = killing.check(videos, out, baseline, trace, killed, format)
    registry._modules.cache_clear()
    assert counts["kills"] >= 0.65 * kills and counts["begun again"] >= 0.3 * kills, (
        "too few kills hit a video to trust this check"
    )


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.skipif(sys.platform != "linux", reason="relies on SIGKILL")
@pytest.mark.usefixtures("installed_families")
@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_command_with_three_workers_resumes_after_kills(format, tmp_path, monkeypatch):
    for name, value in install(tmp_path / "site").items():
        monkeypatch.setenv(name, value)
    videos = killing.make_videos(tmp_path / "videos", 40)
    baseline, out, trace = tmp_path / "undisturbed", tmp_path / "out", tmp_path / "trace.txt"
    assert extract(videos, "trouble", output=baseline, device="cpu").run().done == 40
    environment = os.environ | {"TROUBLE_SECONDS": "0.1", "TROUBLE_TRACE": str(trace)}
    words = command("extract", "trouble", *videos, "-o", out, "--format", format, "--workers", 3, "--runtime", "torch")
    trace.touch()
    for num_frames in (30, 90):
        with subprocess.Popen(words, env=environment) as process:
            wait_until(lambda count=num_frames: trace.read_text().count("\n") >= count)
            process.kill()
    killed = [int(line.split()[0]) for line in trace.read_text().splitlines()]
    subprocess.run(words, env=environment, check=True)
    assert killing.check(videos, out, baseline, trace, killed, format)["begun again"] > 0
