"""The load on a file server or on object storage, as counts of calls for each further video."""

import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from support.mocks.file_calls import record_path_calls
from support.mocks.s3_server import delayed, s3
from support.stress.killing import make_videos
from video_features import extract
from video_features.results import Outcome
from video_features.runner import scheduler
from video_features.runner.engines.base import Executor, Observer
from video_features.runner.engines.local_executor import create_local_executor
from video_features.runner.worker_config import WorkerConfig
from video_features.storage.locks.claims import ClaimManager

__all__ = ["s3"]  # a fixture
pytestmark = pytest.mark.usefixtures("installed_families")


@pytest.fixture
def videos(tmp_path: Path) -> list[Path]:
    return make_videos(tmp_path / "videos", 12)


def start(videos: list[Path], out: Path | str) -> Iterator[Outcome]:
    return extract(videos, "trouble", output=out, device="cpu")


def get_sidecar(out: Path, video: Path) -> Path:
    return out / "trouble" / f"{video.stem}_trouble.json"


def test_one_job_makes_at_most_60_calls_per_video(
    videos: list[Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls = record_path_calls(monkeypatch, tmp_path)
    list(start(videos[:4], tmp_path / "few"))
    num_few = len(calls)
    calls.clear()
    list(start(videos, tmp_path / "all"))
    per_video = (len(calls) - num_few) / 8
    assert 20 < per_video <= 60


def test_a_waiting_job_polls_cheaply_and_then_only_reads_the_sidecars(
    videos: list[Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def sleep(seconds: float) -> None:
        clock.append(clock[-1] + seconds)
        counts.append(len(calls))
        if len(counts) == 6:  # the other job finishes
            shutil.copytree(other / "trouble", out / "trouble")
            shutil.copy(other / "outcomes.jsonl", out)
            for claim in held:
                assert claim is not None
                claim.release()
            calls.clear()

    out, other = tmp_path / "out", tmp_path / "other"
    list(start(videos, other))
    clock, counts = [0.0], list[int]()
    monkeypatch.setattr(scheduler, "time", SimpleNamespace(sleep=sleep, monotonic=lambda: clock[-1]))
    with closing(ClaimManager(out, 60)) as claims:
        held = [claims.claim([get_sidecar(out, video)]) for video in videos]
        calls = record_path_calls(monkeypatch, tmp_path)
        outcomes = start(videos, out)
        statuses = [next(outcomes).status for _ in videos]
        num_after_waiting = len(calls)
        list(outcomes)
    assert statuses == ["skipped"] * 12
    assert 0 < (counts[5] - counts[2]) / (clock[5] - clock[2]) <= 20
    assert num_after_waiting <= len(videos) + 15  # and one more poll


def test_a_job_claims_few_videos_until_its_model_has_answered(
    videos: list[Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls = record_path_calls(monkeypatch, tmp_path)
    monkeypatch.setattr("video_features.runner.engines.worker_loop.LINGER_SECONDS", 0.2)
    with closing(extract(videos, "trouble", output=tmp_path / "out", device="cpu", batch_size=64)) as outcomes:
        next(outcomes)
        assert 1 <= len({path for path in calls if path.endswith(".claim")}) <= 8


def test_a_first_run_makes_at_most_8_requests_per_video(
    videos: list[Path], s3: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def choose_executor(config: WorkerConfig, _: object, observer: Observer) -> Executor:
        return create_local_executor(config, config.create_processor(None), observer)

    # As in a worker process or on Ray, where the worker does not have the scheduler's listing.
    monkeypatch.setattr("video_features.runner.job.choose_executor", choose_executor)
    with delayed(seconds=0) as proxy:
        list(extract(videos[:3], "trouble", output=f"{s3}/counted", device="cpu"))
        requests = [line for line in proxy.requests if "/001_" in line or "2F001_" in line]
    assert 5 <= len(requests) <= 8, requests
