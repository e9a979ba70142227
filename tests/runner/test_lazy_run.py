"""What `extract` and `convert` return: a generator of outcomes that says what has run, and has `run`."""

import logging
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import numpy as np
import pytest

from support.media.media_files import gray_frames, write_video
from support.waiting import wait_until
from support.warning_lists import assert_warnings, get_warnings
from video_features import convert, extract, open_index
from video_features.runner.engines import worker_loop
from video_features.storage.locks import leases
from video_features.storage.locks.claims import hold_claim

pytestmark = pytest.mark.usefixtures("installed_families")

VIDEOS = {"a": np.full((3, 4, 6, 3), 10, np.uint8), "b": np.full((2, 4, 6, 3), 20, np.uint8)}
SETTINGS = {"source_fps": 1, "device": "cpu"}


def test_run_saves_the_features_and_returns_the_failures(tmp_path: Path) -> None:
    output = tmp_path / "out"
    run = extract({**VIDEOS, "c": b"no video"}, "colour", output=output, **SETTINGS)
    assert "nothing has run" in repr(run) and not list(output.rglob("*.npy"))
    assert next(run).status == "done"
    summary = run.run()
    assert (summary.done, summary.skipped, summary.failed, summary.features) == (2, 0, 1, [])
    assert [(outcome.location, outcome.error) for outcome in summary.failures] == [("c", "MediaError")]
    assert repr(summary).startswith("2 done, 0 skipped, 1 failed: 5 time steps") and "(e.g. c)" in repr(summary)
    assert run.run() is summary and list(run) == []
    assert extract(VIDEOS, "colour", output=output, **SETTINGS).run().skipped == 2
    assert convert(output, "safetensors", tmp_path / "copy").run().done == 2


def test_unsaved_features_are_kept() -> None:
    summary = extract(VIDEOS, "colour", **SETTINGS).run()
    assert [features.embeddings[:, 0].tolist() for features in summary.features] == [[10, 10, 10], [20, 20]]


def test_stopped_run_does_not_pass_for_a_finished_one() -> None:
    closed = extract(VIDEOS, "colour", **SETTINGS)
    assert closed.send(None).location == "a"
    closed.close()
    interrupted = extract(VIDEOS, "colour", **SETTINGS)
    with pytest.raises(KeyboardInterrupt):
        interrupted.throw(KeyboardInterrupt())
    for run in (closed, interrupted):
        assert list(run) == []
        with pytest.raises(RuntimeError, match="was stopped"):
            run.run()


def test_second_unnamed_video_is_told_how_to_get_a_name(tmp_path: Path) -> None:
    extract(VIDEOS["a"], "colour", output=tmp_path, **SETTINGS).run()
    (refused,) = extract(VIDEOS["b"], "colour", output=tmp_path, **SETTINGS)
    assert 'extract({"upload-2": video}' in refused.reason and "recursive" not in refused.reason
    extract({"upload-2": VIDEOS["b"]}, "colour", output=tmp_path, **SETTINGS).run()
    assert {video.name for video in open_index(tmp_path).videos} == {"array", "upload-2"}


@pytest.fixture
def clips(tmp_path, monkeypatch):
    """Six clips that share a batch, so that a run still has the claims of five after its first outcome."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(worker_loop, "LINGER_SECONDS", 0.2)
    return [write_video(tmp_path / f"{count}.mp4", gray_frames(count)) for count in range(1, 7)]


@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_run_takes_over_from_a_suspended_run_of_its_thread(format, clips, tmp_path):
    older = extract(clips, "colour", output="out", format=format, batch_size=128)
    next(older)
    newer = extract(clips, "colour", output=tmp_path / "out", format=format)
    assert [len(outcome.features) for outcome in newer] == [1, 2, 3, 4, 5, 6]
    assert not [*tmp_path.rglob("*.claim"), *tmp_path.rglob("unpacked/*/*")]
    with pytest.raises(RuntimeError, match="took over"):
        list(older)
    with pytest.raises(RuntimeError, match="stopped"):
        older.run()


def test_runs_of_other_videos_leave_a_suspended_run_alone(clips):
    first, second = (extract(part, "colour", output="out", batch_size=128) for part in (clips[:3], clips[3:]))
    assert [(len(a.features), len(b.features)) for a, b in zip(first, second, strict=True)] == [(1, 4), (2, 5), (3, 6)]


def test_long_wait_for_a_claim_is_a_warning(clips, tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(leases, "LONG_WAIT_SECONDS", 0)
    caplog.set_level(logging.WARNING, "video_features")
    out = tmp_path / "out"
    with ThreadPoolExecutor() as pool, hold_claim(out, out / "colour" / "1_colour.json", 60):
        waiting = pool.submit(list, extract(clips[0], "colour", output=out))
        wait_until(lambda: caplog.messages or waiting.done())
    assert [outcome.status for outcome in waiting.result()] == ["done"]
    assert_warnings(get_warnings(caplog), "Waiting for 1 video")
