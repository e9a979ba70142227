"""Worker processes: a crash, hang or kill affects one video only, and signals leave no partial output."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from plugins import command, install
from support.media.media_files import gray_frames, write_video
from support.platforms import require
from support.stress.changing_archive import encode, get_color
from support.waiting import wait_until
from video_features import VideoFeaturesError, extract, iter_features, load
from video_features.models import registry
from video_features.results import Outcome

pytestmark = pytest.mark.slow
TIMEOUT_SECONDS = 300


@pytest.fixture(scope="module")
def videos(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    """Two good videos of five frames, one that crashes its worker, and one that hangs it.

    The last two are long enough that the model sees a frame before the video is fully decoded.
    """
    folder = tmp_path_factory.mktemp("videos")

    def plain(level: int) -> Any:
        return [np.full((16, 16, 3), level, np.uint8)] * 64

    frames_by_name = {"a": list(gray_frames(5)), "b": list(gray_frames(5)), "crashes": plain(255), "hangs": plain(0)}
    return {
        name: write_video(folder / f"{name}.avi", frames, codec="rawvideo", pix_fmt="bgr24")
        for name, frames in frames_by_name.items()
    }


@pytest.fixture(scope="module")
def environment(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    return install(tmp_path_factory.mktemp("families") / "site")


@pytest.fixture
def families(environment: dict[str, str], monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    for name, value in environment.items():
        monkeypatch.setenv(name, value)
    monkeypatch.syspath_prepend(environment["PYTHONPATH"].split(os.pathsep)[0])
    registry._modules.cache_clear()
    yield
    registry._modules.cache_clear()


def by_name(outcomes: list[Outcome]) -> dict[str, Outcome]:
    return {Path(outcome.location).stem: outcome for outcome in outcomes}


@pytest.mark.long
def test_process_warnings_are_logged_once(
    videos: dict[str, Path], families: None, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    weights = tmp_path / "weights.pth"
    weights.write_text("loaded together")
    outcomes = list(extract([videos["a"], videos["b"]], "trouble", devices="cpu,cpu", weights=weights, runtime="torch"))
    assert [outcome.status for outcome in outcomes] == ["done"] * 2 and len(list(tmp_path.glob("loaded_*"))) == 2
    assert caplog.messages.count("these weights are loaded together") == 1


def test_video_that_crashes_or_hangs_its_worker_fails_alone(
    videos: dict[str, Path], families: None, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    paths = [videos["crashes"], videos["a"], videos["hangs"], videos["b"]]
    ended = by_name(list(extract(paths, "trouble", output=tmp_path / "out", devices="cpu,cpu", stall_limit_seconds=10)))
    assert {name: outcome.status for name, outcome in ended.items()} == {
        "crashes": "failed",
        "a": "done",
        "hangs": "failed",
        "b": "done",
    }
    assert ended["crashes"].reason == f"{videos['crashes']}: the process reading it died 2 times (signal SIGSEGV)"
    assert "crashes.avi: the process reading it died (signal SIGSEGV); retrying once" in caplog.text
    assert ended["hangs"].reason == (
        f"{videos['hangs']}: no new frame within stall_limit_seconds=10: the decoder or the model hangs"
    )
    written = {path.name.partition("_")[0] for path in (tmp_path / "out" / "trouble").iterdir()}
    assert written == {"a", "b"}


def test_features_are_the_same_from_a_process_with_and_without_files(
    videos: dict[str, Path], families: None, tmp_path: Path
) -> None:
    expected = load("trouble", device="cpu").extract(videos["a"])
    (saved,) = extract(videos["a"], "trouble", output=tmp_path / "out", device="cpu", isolate=True)
    (in_memory,) = extract(videos["a"], "trouble", device="cpu", isolate=True)
    for outcome in (saved, in_memory):
        assert outcome.features is not None and outcome.status == "done"
        assert np.array_equal(outcome.features.values["trouble"], expected.values["trouble"])
        assert np.array_equal(outcome.features.start_seconds, expected.start_seconds)
    assert np.array_equal(np.load(saved.files[0]), expected.values["trouble"]) and not in_memory.files


@pytest.mark.long
def test_large_embeddings_are_returned_from_a_process(videos: dict[str, Path], tmp_path: Path) -> None:
    """Large arrays are loaded lazily from the output files, so the process only sends a loader."""
    model = {"model": "tf_efficientnet_lite0", "pool": "tokens", "layer": 3, "runtime": "torch"}
    paths = [videos["a"], videos["b"]]
    expected = [outcome.features for outcome in extract(paths, "timm", device="cpu", **model)]
    require("h5py")
    run = {"device": "cpu", "isolate": True, "output": tmp_path, "format": "save_hdf5"}
    outcomes = list(extract(paths, "timm", **run, **model))
    for outcome, features in zip(outcomes, expected, strict=True):
        assert outcome.features is not None and features is not None, outcome.reason
        # A different thread count changes the summation order.
        np.testing.assert_allclose(outcome.features.values["timm"], features.values["timm"], atol=1e-4)


@pytest.mark.long
def test_time_limit_fails_only_the_slow_video(videos: dict[str, Path], families: None) -> None:
    late, following = extract([videos["hangs"], videos["a"]], "trouble", device="cpu", time_limit_seconds=10)
    assert (late.status, late.reason) == ("failed", f"{videos['hangs']}: not done within time_limit_seconds=10")
    assert following.status == "done"


def test_worker_start_failure_is_raised(videos: dict[str, Path], families: None, tmp_path: Path) -> None:
    broken = tmp_path / "weights.pth"
    broken.write_bytes(b"no checkpoint")
    with pytest.raises(VideoFeaturesError, match=r"weights\.pth"):
        list(extract(videos["a"], "resnet", weights=broken, device="cpu", isolate=True))


# Commands


def start(environment: dict[str, str], *args: object, **variables: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        command(*args),
        env={**environment, **variables},
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    )


def wait_for(condition: Callable[[], bool], process: subprocess.Popen[str] | None = None) -> None:
    def holds() -> bool:
        assert process is None or process.poll() is None, process.stderr and process.stderr.read()
        return condition()

    wait_until(holds)


def has_started(trace: Path) -> bool:
    return trace.exists() and bool(trace.read_text())


def leftovers(out: Path) -> list[Path]:
    """List leftovers: temporary files and claims."""
    return [*out.rglob("*.tmp"), *(out / ".video_features" / "claims").glob("*")]


@pytest.mark.long
@pytest.mark.skipif(sys.platform == "win32", reason="Windows lacks these signals")
@pytest.mark.parametrize(
    ("sent", "how"),
    [(signal.SIGINT, ["--devices", "cpu,cpu"]), (signal.SIGTERM, ["--device", "cpu", "--no-isolate"])],
)
def test_signal_reports_remaining_videos_and_leaves_no_files(
    environment: dict[str, str],
    families: None,
    videos: dict[str, Path],
    tmp_path: Path,
    sent: signal.Signals,
    how: list[str],
) -> None:
    out, trace = tmp_path / "out", tmp_path / "trace.txt"
    args = ("extract", "trouble", videos["a"], videos["b"], "--output", out, *how)
    process = start(environment, *args, TROUBLE_SECONDS="3", TROUBLE_TRACE=str(trace))
    wait_for(lambda: has_started(trace), process)
    os.killpg(process.pid, sent) if sent == signal.SIGINT else process.send_signal(sent)  # Ctrl-C in a terminal; `kill`
    _, stderr = process.communicate(timeout=TIMEOUT_SECONDS)
    assert process.returncode == 130, stderr
    assert "interrupted: 0 done, 0 skipped, 0 failed, 2 of 2 left; no file is half-written" in stderr
    assert "Traceback" not in stderr and not leftovers(out) and not list(out.glob("trouble/*"))
    again = extract([videos["a"], videos["b"]], "trouble", output=out, device="cpu")
    assert [outcome.status for outcome in again] == ["done", "done"]


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="finds the reader process in /proc")
def test_killed_worker_is_replaced_and_its_video_retried(
    environment: dict[str, str], videos: dict[str, Path], tmp_path: Path
) -> None:
    out, trace = tmp_path / "out", tmp_path / "trace.txt"
    args = ("extract", "trouble", videos["a"], videos["b"], "--output", out, "--device", "cpu", "--log-json")
    process = start(environment, *args, TROUBLE_SECONDS="0.5", TROUBLE_TRACE=str(trace))
    wait_for(lambda: has_started(trace), process)
    os.kill(int(trace.read_text().split()[0]), signal.SIGKILL)
    _, err = process.communicate(timeout=TIMEOUT_SECONDS)
    events = [event for event in map(json.loads, err.splitlines()) if event["event"] != "info"]
    assert process.returncode == 0 and [line["event"] for line in events] == [
        "warning",
        "outcome",
        "outcome",
        "summary",
    ]
    assert "died (signal SIGKILL; possibly out of memory); retrying once" in events[0]["message"]
    assert [line["status"] for line in events[1:3]] == ["done", "done"] and not leftovers(out)


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="checks in /proc that the reader is gone")
def test_killed_command_leaves_no_worker_and_its_claim_is_taken_over(
    environment: dict[str, str], families: None, videos: dict[str, Path], tmp_path: Path
) -> None:
    out, trace = tmp_path / "out", tmp_path / "trace.txt"
    args = ("extract", "trouble", videos["a"], "--output", out, "--device", "cpu")
    process = start(environment, *args, TROUBLE_SECONDS="1", TROUBLE_TRACE=str(trace))
    wait_for(lambda: has_started(trace), process)
    reader = Path("/proc") / trace.read_text().split()[0]
    process.kill()
    process.wait()
    assert len(list((out / ".video_features" / "claims").glob("*.claim"))) == 1
    wait_for(lambda: not reader.exists())
    (again,) = extract(videos["a"], "trouble", output=out, device="cpu")
    assert again.status == "done" and not leftovers(out)


def test_two_commands_on_one_folder_share_the_videos(environment: dict[str, str], tmp_path: Path) -> None:
    videos = [
        write_video(tmp_path / f"{k}.avi", [np.full((16, 16, 3), 50 + k, np.uint8)], codec="rawvideo", pix_fmt="bgr24")
        for k in range(20)
    ]
    out, trace = tmp_path / "out", tmp_path / "trace.txt"
    args = ("extract", "trouble", *videos, "--output", out, "--devices", "cpu", "--log-json")
    both = [start(environment, *args, TROUBLE_SECONDS="0.2", TROUBLE_TRACE=str(trace)) for _ in range(2)]
    for process in both:
        assert process.communicate(timeout=120) and process.returncode == 0
    lines = [line.split() for line in trace.read_text().splitlines()]
    assert sorted(red for _, red, _ in lines) == sorted(str(50 + k) for k in range(20)), "each video must be read once"


@pytest.mark.long
def test_two_commands_embed_moved_and_identical_videos_once(environment: dict[str, str], tmp_path: Path) -> None:
    def run_both(*options: str) -> list[int]:
        """Return the red level, which identifies the content, of each frame that the model saw."""
        (trace := tmp_path / "trace.txt").write_text("")
        words = command("extract", "trouble", tmp_path / "v", "-r", "-o", tmp_path / "out", "--no-isolate", *options)
        variables = {**environment, "TROUBLE_TRACE": str(trace), "TROUBLE_SECONDS": "0.1"}
        processes = [subprocess.Popen([*words, "--runtime", "torch"], env=variables) for _ in range(2)]
        assert [process.wait(TIMEOUT_SECONDS) for process in processes] == [0, 0]
        return sorted(int(line.split()[1]) for line in trace.read_text().splitlines())

    (tmp_path / "v/old").mkdir(parents=True)
    for number in range(12):
        (tmp_path / f"v/old/{number}.avi").write_bytes(encode(number % 4))
    assert run_both() == sorted(2 * [get_color(content)[0] for content in range(4)])
    (tmp_path / "v/old").rename(tmp_path / "v/new")
    (tmp_path / "v/new/0.avi").unlink()
    assert run_both("--prune") == []
    assert sorted(features.name for features in iter_features(tmp_path / "out")) == sorted(
        f"new/{k}" for k in range(1, 12)
    )
