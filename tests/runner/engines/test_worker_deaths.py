"""Whichever process dies, and whenever, each video gets exactly one outcome and the run ends."""

import multiprocessing.reduction
import os
import random
import signal
import sys
import threading
from pathlib import Path

import pytest

from support.running import extract_all
from support.stress.changing_archive import encode
from support.stress.worker_deaths import (
    Death,
    check_run_with_deaths,
    draw_deaths,
    failing_if_it_hangs,
    is_running,
    kill_and_wait,
)
from video_features.runner.engines.process_executor import ProcessExecutor

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="looks at processes in /proc")]

MODEL = """
import ctypes, os, subprocess, time
from pathlib import Path
from video_features.models.base import VideoModel

class Once(VideoModel):
    name = "once"

    def read(self, video):
        if not Path("has_happened").exists():
            Path("has_happened").write_text(str(os.getpid()))
            {trouble}
        return video.num_frames

    def compute(self, model, num_frames):
        return [num_frames]
"""


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def extract_two_videos(trouble="pass", **settings):
    """Return the statuses of a run whose worker executes `trouble` while it reads the first video."""
    Path("once.py").write_text(MODEL.format(trouble=trouble))
    for number in range(2):
        Path(f"{number}.avi").write_bytes(encode(number))
    with failing_if_it_hangs():
        return [outcome.status for outcome in extract_all(["0.avi", "1.avi"], "once.py", isolate=True, **settings)]


@pytest.mark.long
def test_worker_that_dies_before_a_dispatch_loses_none_of_its_videos(tmp_path, monkeypatch):
    outcomes = check_run_with_deaths([Death("dispatching")], ProcessExecutor, tmp_path, monkeypatch, devices="cpu")
    assert [Path(outcome.location).stem for outcome in outcomes] == list("01234567")


@pytest.mark.long
def test_death_of_an_idle_worker_is_not_blamed_on_a_video(tmp_path, monkeypatch, caplog):
    check_run_with_deaths([Death("idle")], ProcessExecutor, tmp_path, monkeypatch, devices="cpu")
    assert caplog.messages == []


@pytest.mark.long
@pytest.mark.sample(quick=0, ci=[str(seed) for seed in range(9)])
@pytest.mark.parametrize("seed", range(63))
def test_each_video_gets_one_outcome_whenever_a_process_dies(seed, tmp_path, monkeypatch):
    generator = random.Random(f"settings {seed}")
    settings = {
        "devices": generator.choice(["cpu", "cpu", "cpu,cpu"]),
        "format": generator.choice(["save_numpy", "save_numpy", "save_parquet"]),
        "batch_across_videos": generator.choice([False, True]),
    }
    check_run_with_deaths(draw_deaths(seed), ProcessExecutor, tmp_path, monkeypatch, **settings)


@pytest.mark.long
@pytest.mark.sample(quick=0, ci=2)
@pytest.mark.parametrize("seed", range(9))
def test_each_video_gets_one_outcome_with_three_workers(seed, tmp_path, monkeypatch):
    check_run_with_deaths(draw_deaths(seed), ProcessExecutor, tmp_path, monkeypatch, devices="cpu", workers=3)


@pytest.mark.long
def test_fork_server_that_dies_during_a_request_is_restarted(monkeypatch):
    from video_features.runner.engines import private_forkserver  # not available on every system

    send = multiprocessing.reduction.sendfds
    killed = []

    def send_and_kill(*arguments):
        if killed:
            return send(*arguments)
        killed.append(private_forkserver._server._forkserver_pid)
        os.kill(killed[0], signal.SIGSTOP)  # so that it cannot answer
        threading.Timer(0.1, kill_and_wait, killed).start()  # newer Pythons wait for an answer within `send`
        return send(*arguments)

    monkeypatch.setattr(multiprocessing.reduction, "sendfds", send_and_kill)
    assert extract_two_videos() == ["done", "done"] and killed


@pytest.mark.parametrize(
    "start_child",
    [
        "child = os.fork(); child or time.sleep(600)",
        "child = subprocess.Popen(['sleep', '600'], close_fds=False).pid",  # as `os.system` does
    ],
    ids=["fork", "exec"],
)
def test_death_is_noticed_while_a_child_of_the_worker_lives(start_child):
    try:
        assert extract_two_videos(f"{start_child}; Path('child').write_text(str(child)); os._exit(1)") == ["done"] * 2
    finally:
        kill_and_wait(int(Path("child").read_text()))


@pytest.mark.long
def test_hanging_worker_is_killed_after_the_death_of_its_fork_server():
    trouble = "os.kill(os.getppid(), 9); ctypes.PyDLL(None).sleep(600)"  # holds the GIL
    assert extract_two_videos(trouble, stall_limit_seconds=8) == ["failed", "done"]
    assert not is_running(int(Path("has_happened").read_text()))
