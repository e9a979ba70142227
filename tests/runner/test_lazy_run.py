"""What `extract` and `convert` return: a generator of outcomes that says what has run, and has `run`."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest

from video_features import convert, extract, open_index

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
