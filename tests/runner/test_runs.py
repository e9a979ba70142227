"""Runs that share one output folder: the run log, resuming, claims, status and write errors."""

import json
import os
import re
import shutil
import socket
import subprocess
import sys
import threading
import time
import types
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from click.testing import CliRunner, Result

from support.media.media_files import gray_frames, write_video
from support.running import extract_all
from support.waiting import wait_until
from video_features import OutputError, SettingsError, extract, status
from video_features.cli.main import cli
from video_features.extraction.inference.model_host import ModelHost
from video_features.outputs.file_sink import FileSink
from video_features.outputs.formats.numpy import FORMAT as NUMPY
from video_features.outputs.provenance import Provenance
from video_features.outputs.run_log import RunLog
from video_features.results import Outcome
from video_features.settings import RunSettings
from video_features.storage.atomic_write import temporary_path
from video_features.storage.locks.claims import Claim, ClaimManager, claim_path, lease_path

pytestmark = pytest.mark.usefixtures("installed_families")


@pytest.fixture
def videos(tmp_path: Path) -> list[Path]:
    (tmp_path / "in").mkdir()
    return [write_video(tmp_path / "in" / f"{name}.mp4", gray_frames(4)) for name in "abc"]


@pytest.fixture
def weights(tmp_path: Path) -> Path:
    (tmp_path / "weights.pth").write_bytes(b"one")
    return tmp_path / "weights.pth"


def extract_trouble(paths: Any, tmp_path: Path, **settings: Any) -> list[Outcome]:
    return extract_all(paths, "trouble", tmp_path / "out", **settings)


def statuses(outcomes: list[Outcome]) -> list[str]:
    return [outcome.status for outcome in outcomes]


def command(*args: object) -> Result:
    return CliRunner().invoke(cli, [str(word) for word in args])


def list_claims(tmp_path: Path) -> list[Path]:
    return list((tmp_path / "out" / ".video_features" / "claims").glob("*"))


# The run log


def test_each_outcome_is_logged_as_one_line(
    videos: list[Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path / "in")
    extract_trouble(["a.mp4", "missing.mp4"], tmp_path)
    extract_trouble(["a.mp4"], tmp_path)  # a skipped video adds no line
    (tmp_path / "out" / "outcomes.jsonl").open("a").write('{"torn')
    extract_trouble(["a.mp4", "missing.mp4", "b.mp4"], tmp_path)
    text = (tmp_path / "out" / "outcomes.jsonl").read_text().replace('{"torn\n', "")
    lines = [json.loads(line) for line in text.splitlines()]
    lines.sort(key=lambda line: line["location"])  # a missing video is reported before other videos are done
    assert [(line["status"], line["location"]) for line in lines] == [
        ("done", "a.mp4"),
        ("done", "b.mp4"),
        ("failed", "missing.mp4"),
        ("failed", "missing.mp4"),  # from the later run
    ]
    done, _, failed, _ = lines
    assert done["path"] == str(videos[0]) and done["rows"] == 4 and done["feature"] == "trouble"
    assert done["video_seconds"] == pytest.approx(0.16) and done["elapsed_seconds"] > 0
    assert len(done["files"]) == 5 and done["process"] == os.getpid()
    assert (failed["reason"], failed["error"]) == ("missing.mp4: no such file", "MediaError")


@pytest.mark.slow
def test_concurrent_appends_are_atomic_and_a_torn_line_is_ignored(tmp_path: Path) -> None:
    code = (
        "import sys, pathlib\nfrom video_features.outputs.run_log import RunLog\n"
        "run_log = RunLog(pathlib.Path(sys.argv[1]))\n"
        "for k in range(100): run_log.append([{'path': f'{sys.argv[2]} {k}', 'reason': 'x' * 5000}])"
    )
    (tmp_path / "outcomes.jsonl").write_text('{"feature": "f", "status": "do')
    writers = [subprocess.Popen([sys.executable, "-c", code, tmp_path, str(k)]) for k in range(3)]
    assert [writer.wait() for writer in writers] == [0, 0, 0]
    torn, *lines = (tmp_path / "outcomes.jsonl").read_text().splitlines()
    assert torn == '{"feature": "f", "status": "do'
    paths = [json.loads(line)["path"] for line in lines]
    assert sorted(paths) == sorted(f"{writer} {k}" for writer in range(3) for k in range(100))
    assert not RunLog(tmp_path).list_failed_videos([Provenance("f", {}, {}, {})]), "a torn line must be ignored"


# Existing outputs


def test_finished_videos_are_skipped_without_loading_a_model(
    videos: list[Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert statuses(extract_trouble(videos, tmp_path)) == ["done"] * 3

    def fail_on_load(*_: object) -> None:
        raise AssertionError("no model may be loaded")

    monkeypatch.setattr(ModelHost, "load", fail_on_load)
    assert statuses(extract_trouble(videos, tmp_path, batch_size=2)) == ["skipped"] * 3


def change_settings(video: Path, weights: Path) -> dict[str, Any]:
    return {"fps": 5}


def change_weights(video: Path, weights: Path) -> dict[str, Any]:
    weights.write_bytes(b"two")
    return {}


def change_content(video: Path, weights: Path) -> dict[str, Any]:
    write_video(video, gray_frames(9))
    return {}


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (change_settings, r"fps was not set and is 5\)"),
        (change_weights, r"other settings \(other weights\)"),
        (change_content, r"has changed since .* \(then \d+ bytes written .*, now \d+ bytes written "),
    ],
)
@pytest.mark.slow
def test_rerun_and_status_report_conflicts(
    videos: list[Path],
    weights: Path,
    tmp_path: Path,
    change: Callable[[Path, Path], dict[str, Any]],
    message: str,
) -> None:
    assert statuses(extract_trouble(videos, tmp_path, weights=weights)) == ["done"] * 3
    (before,) = status(tmp_path / "out")
    assert (before.videos, before.done, before.left) == (3, 3, 0) and not before.conflicting and not before.notes
    settings = change(videos[1], weights)
    changes_all = change in (change_settings, change_weights)
    if changes_all:
        with pytest.raises(OutputError, match=message):
            extract_trouble(videos, tmp_path, weights=weights, **settings)
    else:
        again = extract_trouble(videos, tmp_path, weights=weights, **settings)
        assert statuses(again) == ["skipped", "failed", "skipped"]
        assert re.search(message, again[1].reason), again[1].reason
    (after,) = status(tmp_path / "out")
    expected = {change_settings: (3, 0), change_weights: (0, 3), change_content: (2, 1)}[change]
    assert (after.done, after.conflicting.total()) == expected
    assert change is not change_weights or re.search(message, next(iter(after.conflicting)))
    overwritten = extract_trouble(videos, tmp_path, weights=weights, overwrite=True, **settings)
    assert statuses(overwritten) == ["done" if changes_all or k == 1 else "skipped" for k in range(3)]
    assert status(tmp_path / "out")[0].done == 3


def test_status_reports_changed_weights_before_a_rerun(videos: list[Path], weights: Path, tmp_path: Path) -> None:
    extract_trouble(videos, tmp_path, weights=weights)
    weights.write_bytes(b"two")
    (report,) = status(tmp_path / "out")
    assert report.done == 0 and report.conflicting.total() == 3
    assert f"{weights} has changed: its SHA-256 was 7692c3ad" in report.notes[0]
    weights.unlink()
    (report,) = status(tmp_path / "out")
    assert report.done == 3 and "cannot be read" in report.notes[0]


def test_moved_video_is_still_done(videos: list[Path], tmp_path: Path) -> None:
    extract_trouble(videos[0], tmp_path)
    (tmp_path / "moved").mkdir()
    assert statuses(extract_trouble(videos[0].rename(tmp_path / "moved" / "a.mp4"), tmp_path)) == ["skipped"]
    other = write_video(tmp_path / "a.mp4", gray_frames(7))
    (refused,) = extract_trouble(other, tmp_path)
    assert f"{other}: the outputs of this name belong to another video, {tmp_path / 'moved/a.mp4'}; " in refused.reason


def test_retry_failed_runs_only_failed_videos(videos: list[Path], tmp_path: Path) -> None:
    broken = tmp_path / "in" / "broken.mp4"
    broken.write_bytes(b"no video")
    out = tmp_path / "out"
    args = ("extract", "trouble", *videos[:2], broken, "--output", out, "--device", "cpu")
    assert command(*args).exit_code == 1
    write_video(broken, gray_frames(4))
    retried = command(*args, videos[2], "--retry-failed")
    assert retried.exit_code == 0 and "broken.mp4" in retried.stderr and "a.mp4" not in retried.stderr
    nothing = command("extract", "trouble", "--retry-failed", "--output", out, "--device", "cpu")
    assert nothing.exit_code == 0 and "0 done, 0 skipped, 0 failed" in nothing.stderr
    broken.write_bytes(b"no video")
    (refused,) = extract_trouble(broken, tmp_path)
    assert refused.status == "failed"
    again = command("extract", "trouble", "--retry-failed", "--output", out, "--device", "cpu")
    assert again.exit_code == 1 and str(broken) in again.stderr


# Claims


def test_claim_is_exclusive_until_released(tmp_path: Path) -> None:
    sidecar, other = tmp_path / "f" / "a_f.json", tmp_path / "f" / "b_f.json"
    ours, theirs = ClaimManager(tmp_path, 60), ClaimManager(tmp_path, 60)
    claim = ours.claim([sidecar])
    assert claim is not None and theirs.claim([other, sidecar]) is None
    with theirs.claim([other]) as free:  # type: ignore[union-attr]
        assert free is not None, "a refused claim on several sidecars must hold none of them"
    claim.release()
    taken = theirs.claim([sidecar])
    assert taken is not None
    taken.release()


def until_taken(claims: ClaimManager, sidecar: Path) -> Claim:
    waited = threading.Event()
    for _ in range(100):
        if (taken := claims.claim([sidecar])) is not None:
            return taken
        waited.wait(0.05)
    raise AssertionError("the claim was never taken over")


def test_stale_claim_of_another_host_is_taken_over_and_cleaned_up(tmp_path: Path) -> None:
    sidecar = tmp_path / "f" / "a_f.json"
    sidecar.parent.mkdir()
    theirs = ClaimManager(tmp_path, 60)
    claim = theirs.claim([sidecar])
    assert claim is not None
    claimed, lease = claim_path(tmp_path, sidecar).read_text(), lease_path(tmp_path, sidecar)
    text = lease.read_text()
    claim.release()
    theirs.close()
    foreign = text.replace(f"host={socket.gethostname()}", "host=elsewhere")
    assert foreign != text
    claim_path(tmp_path, sidecar).write_text(claimed)
    lease.write_text(foreign)  # without a heartbeat
    leftover, others = temporary_path(sidecar), temporary_path(sidecar.with_name("b_f.json"))
    leftover.touch()
    others.touch()
    ours = ClaimManager(tmp_path, 60)
    assert ours.claim([sidecar]) is None, "the other process may be alive"
    long_ago = lease.stat().st_mtime - 120
    os.utime(lease, (long_ago, long_ago))
    until_taken(ours, sidecar).release()
    assert not leftover.exists() and others.exists()


def test_claim_without_an_owner_is_taken_over(tmp_path: Path) -> None:
    sidecar = tmp_path / "f" / "a_f.json"
    path = claim_path(tmp_path, sidecar)
    path.parent.mkdir(parents=True)
    path.touch()
    ours = ClaimManager(tmp_path, 0.6)
    assert ours.claim([sidecar]) is None, "the owner may be about to write its name"
    taken = until_taken(ours, sidecar)
    assert path.read_text(), "the claim must name its owner"
    taken.release()


def test_mismatched_claim_seconds_are_rejected(tmp_path: Path) -> None:
    sidecar = tmp_path / "f" / "a_f.json"
    with ClaimManager(tmp_path, 60).claim([sidecar]) as claim:  # type: ignore[union-attr]
        assert claim is not None
        lease = lease_path(tmp_path, sidecar)
        lease.write_text(lease.read_text().replace(f"host={socket.gethostname()}", "host=elsewhere"))
        with pytest.raises(
            SettingsError, match=r"claim_seconds=30 differs from the value of another process that shares"
        ):
            ClaimManager(tmp_path, 30).claim([sidecar])


def test_claimed_video_is_awaited_and_not_extracted_twice(
    videos: list[Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    extract_trouble(videos[:1], tmp_path / "elsewhere")
    out = tmp_path / "out"
    sidecar = out / FileSink(out, NUMPY).get_marker_name("a", Provenance("trouble", {}, {}, {}))
    claim = ClaimManager(out, 60).claim([sidecar])
    assert claim is not None

    def finish(*_: object) -> None:  # acts as the other process once this run is idle
        os.renames(tmp_path / "elsewhere" / "out" / "trouble", out / "trouble" / "a")
        for path in (out / "trouble" / "a").iterdir():
            path.rename(out / "trouble" / path.name)
        claim.release()
        clock.sleep = time.sleep

    clock = types.SimpleNamespace(monotonic=time.monotonic, sleep=finish)
    # Only the scheduler gets this clock. The worker sleeps as usual.
    monkeypatch.setattr("video_features.runner.scheduler.time", clock)
    outcomes = extract_trouble(videos, tmp_path)
    assert [(Path(outcome.location).name, outcome.status) for outcome in outcomes] == [
        ("b.mp4", "done"),
        ("c.mp4", "done"),
        ("a.mp4", "skipped"),
    ]


def test_failure_in_a_concurrent_process_is_not_retried(videos: list[Path], tmp_path: Path) -> None:
    broken = tmp_path / "in" / "broken.mp4"
    broken.write_bytes(b"no video")
    ours = extract([broken, videos[0]], "trouble", output=tmp_path / "out", device="cpu")
    (theirs,) = extract_trouble(broken, tmp_path)
    write_video(broken, gray_frames(4))
    failed, done = ours
    assert (failed.status, failed.reason, failed.error) == ("failed", theirs.reason, "MediaError")
    assert done.status == "done"
    assert statuses(extract_trouble(broken, tmp_path)) == ["done"], "the next run must try the video again"
    lines = [json.loads(line) for line in (tmp_path / "out" / "outcomes.jsonl").read_text().splitlines()]
    assert [line["status"] for line in lines] == ["failed", "done", "done"]


@pytest.mark.slow
def test_video_with_the_same_name_does_not_release_the_first_claim(videos: list[Path], tmp_path: Path) -> None:
    other = write_video(videos[0].with_suffix(".mov"), gray_frames(4))
    ours = extract([videos[0], other], "trouble", output=tmp_path / "out", isolate=True, device="cpu")
    first = next(ours)
    assert [outcome.status for outcome in [first, *ours]] in (["done", "failed"], ["failed", "done"])


# Status and summaries


def test_status_during_a_run(videos: list[Path], tmp_path: Path) -> None:
    out = tmp_path / "out"
    with pytest.raises(OutputError, match="no run of video-features has written here"):
        status(out)
    outcomes = extract([*videos, tmp_path / "missing.mp4"], "trouble", output=out, device="cpu")
    sink = FileSink(out, NUMPY)
    sidecars = (out / sink.get_marker_name(name, Provenance("trouble", {}, {}, {})) for name in ("b", "c"))
    others = [ClaimManager(out, 60).claim([sidecar]) for sidecar in sidecars]
    assert statuses([next(outcomes), next(outcomes)]) == ["done", "failed"]  # a.mp4 and missing.mp4
    others[1].release()  # type: ignore[union-attr]
    (report,) = status(out)
    printed = command("status", out)
    others[0].release()  # type: ignore[union-attr]
    assert (report.feature, report.videos, report.done, report.left) == ("trouble", 4, 1, 1)
    assert report.failed == {"no such file": 1}
    assert report.under_way[0].startswith(
        f"{videos[1]} ({socket.gethostname()}, process {os.getpid()}, last heartbeat "
    )
    for line in ("trouble: 4 videos", "1 done", "1 in progress", "1 left", "1 failed", "1 no such file"):
        assert line in printed.stdout
    assert statuses(list(outcomes)) == ["done", "done"]
    assert json.loads(command("status", out, "--json").stdout)[0]["done"] == 3
    missing = command("status", tmp_path / "nowhere")
    assert missing.exit_code == 1 and "no run of video-features has written here" in missing.stderr


def test_status_of_a_streamed_list_counts_the_outputs_on_disk(
    videos: list[Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def count() -> tuple[int, int, int, bool]:
        (report,) = status(out)
        return report.videos, report.done, report.left, report.is_total_known

    def interrupted() -> Iterator[Path]:
        yield from videos[:2]
        wait_until(lambda: len(list(out.glob("trouble/*.json"))) == 2)
        raise KeyboardInterrupt

    out = tmp_path / "out"
    monkeypatch.setattr(RunSettings, "streams_list", True)  # as on Ray
    with pytest.raises(KeyboardInterrupt):
        extract_trouble(interrupted(), tmp_path)
    (out / "outcomes.jsonl").unlink(missing_ok=True)  # Ray's driver logs a bundle only when all of it is done
    assert count() == (2, 2, 0, False)
    printed = command("status", out).stdout
    assert "trouble: at least 2 videos" in printed and "? left: the total is unknown" in printed
    assert statuses(extract_trouble(videos, tmp_path)) == ["skipped", "skipped", "done"]
    assert count() == (3, 3, 0, True)
    (out / "trouble" / "a_trouble.npy").write_bytes(b"")
    assert count() == (3, 2, 1, True)


def test_status_lists_few_of_the_videos_in_progress(videos: list[Path], tmp_path: Path) -> None:
    out = tmp_path / "out"
    others = [shutil.copy(videos[1], tmp_path / f"{index}.mp4") for index in range(12)]
    sidecars = [out / "trouble" / f"{index}_trouble.json" for index in range(12)]
    with (
        closing(ClaimManager(out, 60)) as claims,
        closing(extract([videos[0], *others], "trouble", output=out)) as run,
    ):
        assert all(claims.claim([sidecar]) for sidecar in sidecars)
        next(run)
        printed = command("status", out).stdout
    assert "12 in progress" in printed and printed.count("last heartbeat") == 10 and "and 2 more" in printed


@pytest.mark.parametrize("layout", ["flat", "mirror"])
def test_outputs_are_finished_even_if_their_videos_are_gone(videos: list[Path], tmp_path: Path, layout: str) -> None:
    settings = {"layout": layout, "input_root": tmp_path} if layout == "mirror" else {}
    missing = tmp_path / "missing.mp4"
    assert statuses(extract_trouble([*videos, missing], tmp_path, **settings)) == ["done", "done", "done", "failed"]
    videos[0].unlink()
    videos[1].rename(tmp_path / "elsewhere.mp4")
    (report,) = status(tmp_path / "out")
    assert (report.videos, report.done, report.failed) == (4, 3, {"no such file": 1})
    assert report.notes == ["moved or deleted after extraction: 2 videos"]


def test_a_mistyped_file_counts_until_its_folder_is_extracted(videos: list[Path], tmp_path: Path) -> None:
    folder = videos[0].parent
    extract_trouble(folder, tmp_path)
    extract_trouble([folder / "typo.mp4", folder / "deeper" / "typo.mp4"], tmp_path)
    extract_trouble(videos[0], tmp_path)
    assert status(tmp_path / "out")[0].failed == {"no such file": 2}
    extract_trouble(folder, tmp_path)
    assert status(tmp_path / "out")[0].failed == {"no such file": 1}
    extract_trouble(folder, tmp_path, recursive=True)
    (report,) = status(tmp_path / "out")
    assert (report.videos, report.done, report.failed) == (3, 3, {})


def test_status_merges_runs_with_equal_settings_and_separates_features(videos: list[Path], tmp_path: Path) -> None:
    extract_trouble(videos[:2], tmp_path)
    extract_trouble(videos[2:], tmp_path)
    list(extract(videos[0], "colour", output=tmp_path / "out", device="cpu"))
    report = {state.feature: (state.videos, state.done) for state in status(tmp_path / "out")}
    assert report == {"trouble": (3, 3), "colour": (1, 1)}


def test_the_summary_counts_and_groups_the_reasons(videos: list[Path], tmp_path: Path) -> None:
    for name in ("x", "y"):
        (tmp_path / f"{name}.mp4").write_bytes(b"no video")
    bad = [tmp_path / "x.mp4", tmp_path / "y.mp4", tmp_path / "missing.mp4"]
    result = command("extract", "trouble", *videos, *bad, "--output", tmp_path / "out", "--device", "cpu")
    assert result.exit_code == 1
    *_, counts, first, second = result.stderr.splitlines()
    # Three videos of four frames at 25 fps, one embedding per frame.
    assert counts.startswith("3 done, 0 skipped, 3 failed: 12 time steps from 0.5 s of video in "), counts
    assert re.search(rf" in \d+\.\d s \(×[\d.]+ real time\), in {re.escape(str(tmp_path / 'out'))}$", counts), counts
    assert first.strip().startswith("2 failed: not a video or audio file that FFmpeg can read (Invalid data found")
    assert first.endswith(f" (e.g. {bad[0]})") and second.strip() == f"1 failed: no such file (e.g. {bad[2]})"


def test_log_json_emits_outcomes_and_a_summary(videos: list[Path], tmp_path: Path) -> None:
    bad = tmp_path / "missing.mp4"
    result = command(
        "extract", "trouble", videos[0], bad, "--output", tmp_path / "out", "--device", "cpu", "--log-json"
    )
    events = [json.loads(line) for line in result.stderr.splitlines()]
    assert [line["event"] for line in events] == ["outcome", "outcome", "summary"]
    assert (events[0]["status"], events[0]["rows"]) == ("done", 4)
    assert events[1]["reason"] == f"{bad}: no such file"
    assert (events[2]["done"], events[2]["failed"], events[2]["left"]) == (1, 1, 0)
    assert events[2]["failures"] == {"no such file": 1}


# Write errors


def raise_disk_full(*_: object) -> None:
    raise OSError(28, "No space left on device")


def test_video_too_large_for_the_disk_fails_alone(
    videos: list[Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    save, too_large = np.save, ["first"]
    monkeypatch.setattr(
        np,
        "save",
        lambda file, array: (
            raise_disk_full() if array.shape == (4, 3) and too_large and too_large.pop() else save(file, array)
        ),
    )
    outcomes = extract(videos, "trouble", output=tmp_path / "out", device="cpu")
    first = next(outcomes)
    assert first.status == "failed" and first.error == "WriteError" and "No space left on device" in first.reason
    assert statuses(list(outcomes)) == ["done", "done"]


def test_full_disk_stops_the_run(videos: list[Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(np, "save", raise_disk_full)
    write = Path.write_bytes
    monkeypatch.setattr(
        Path, "write_bytes", lambda path, text: raise_disk_full() if len(text) > 100_000 else write(path, text)
    )
    result = command("extract", "trouble", *videos, "--output", tmp_path / "out", "--device", "cpu")
    assert result.exit_code == 1
    failed, stopped, error = result.stderr.splitlines()
    assert failed.startswith(f"failed: trouble: {videos[0]}: ") and failed.endswith("(No space left on device)")
    assert stopped == "stopped: 0 done, 0 skipped, 1 failed, 2 of 3 left"
    assert "nothing can be written there any more (No space left on device), so the run stops" in error
    assert not list_claims(tmp_path) and not list((tmp_path / "out").glob("trouble/*"))


def test_interrupt_leaves_no_partial_files_and_reports_remaining_videos(
    videos: list[Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write = FileSink.write

    def interrupted(self: FileSink, name: str, *args: Any) -> Any:
        if name == "b":
            raise KeyboardInterrupt
        return write(self, name, *args)

    monkeypatch.setattr(FileSink, "write", interrupted)
    result = command("extract", "trouble", *videos, "--output", tmp_path / "out", "--device", "cpu")
    assert result.exit_code == 130
    assert "interrupted: 1 done, 0 skipped, 0 failed, 2 of 3 left; no file is half-written" in result.stderr
    assert {path.name[0] for path in (tmp_path / "out" / "trouble").iterdir()} == {"a"} and not list_claims(tmp_path)
    monkeypatch.undo()
