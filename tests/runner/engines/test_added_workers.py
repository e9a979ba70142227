"""Workers that join a run change no value, and fail no video that would have succeeded without them."""

import errno
import os
import signal
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pytest

from support import cuda_stub
from support.media.media_files import write_video
from support.running import extract_all, run_cli
from support.stress.worker_deaths import failing_if_it_hangs, is_running
from support.waiting import wait_until
from support.warning_lists import assert_warnings, get_warnings
from video_features.runner.engines import process_executor
from video_features.runner.engines.base import Observer
from video_features.runner.engines.process_executor import AddedWorkers
from video_features.runner.engines.worker_loop import TaskDone
from video_features.runner.worker_advice import WorkerAdvice
from video_features.runtimes import memory_budget
from video_features.settings import RunSettings

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="looks at processes in /proc")]
MISSING = cuda_stub.find_missing_requirement()
needs_stub = pytest.mark.skipif(MISSING is not None, reason=str(MISSING))

# Video k has k + 1 frames. The result is their number, and the share of the worker that has read them.
MODEL = """
import ctypes, os, time
from pathlib import Path
from video_features import MediaError
from video_features.messages import Message
from video_features.models.base import VideoModel
from video_features.runtimes.memory_budget import get_memory_budget
from video_features.runtimes.thread_pools import get_thread_pools

def wait_for(pattern, count=1):
    while len(list(Path().glob(pattern))) < count:
        time.sleep(0.02)

class Shares(VideoModel):
    name = "shares"

    def load_model(self, device):
        if Path("grown").exists():
            Path(f"late_{{os.getpid()}}").touch()
            {late_load}

    def read(self, video):
        number = video.num_frames - 1
        Path(f"read_{{number}}_{{os.getpid()}}").touch()
        {read}
        return [video.num_frames, get_thread_pools().threads, get_memory_budget().limit]

    def compute(self, model, values):
        return values
"""
# The command on 32 GiB of RAM. It adds two workers at once, and the first worker waits at 5.mp4 until they work too.
LAUNCHER = """
import os, sys, time
from pathlib import Path
import av
from video_features.runner import video_processor, worker_advice

real_sysconf, real_open, real_load = os.sysconf, av.open, video_processor.VideoProcessor.load
os.sysconf = lambda name: 2**35 // real_sysconf("SC_PAGE_SIZE") if name == "SC_PHYS_PAGES" else real_sysconf(name)
worker_advice.MEASURED_SECONDS = worker_advice.MIN_REMAINING_SECONDS = 0
worker_advice.MAX_BUSY_SHARE = float("inf")
worker_advice.WorkerAdvice._count_useful_workers = lambda *arguments: 3

def open_in_turn(file, *arguments, **options):
    name = Path(str(getattr(file, "name", file))).name
    Path(f"opened_{name}").touch()
    while name == "5.mp4" and not Path("opened_6.mp4").exists():
        time.sleep(0.02)
    return real_open(file, *arguments, **options)

def load(processor, device):
    if "HANG" in os.environ and Path("opened_0.mp4").exists():
        Path(f"late_{os.getpid()}").touch()
        time.sleep(3600)
    real_load(processor, device)

av.open, video_processor.VideoProcessor.load = open_in_turn, load
if __name__ == "__main__":
    from video_features.__main__ import main

    main()
"""
RAM = 12 * 10**9


@pytest.fixture(autouse=True)
def videos(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("v").mkdir()
    for number in range(8):
        frames = np.random.default_rng(number).integers(0, 256, (number + 1, 64, 64, 3), np.uint8)
        write_video(Path(f"v/{number}.mp4"), frames)


@pytest.fixture
def extract_growing(monkeypatch):
    """Extract with one worker on six cores, and add two more after the first video. Returns the outcomes by number."""

    def add_workers(advice, num_ended):
        if not Path("grown").exists():
            Path("grown").touch()
            advice._processes.add_workers(AddedWorkers(["cpu", "cpu"], {}))

    def run(late_load="pass", read="pass", **settings):
        Path("shares.py").write_text(MODEL.format(late_load=late_load, read=read))
        with failing_if_it_hangs():
            outcomes = extract_all("v", "shares.py", isolate=True, **settings)
        assert len(outcomes) == 8
        return {int(Path(outcome.location).stem): outcome for outcome in outcomes}

    monkeypatch.setattr(WorkerAdvice, "update", add_workers)
    monkeypatch.setattr(process_executor, "available_cpus", lambda: 6)
    monkeypatch.setattr(process_executor, "REGROW_PAUSE_SECONDS", 0)
    monkeypatch.setattr(memory_budget, "machine_memory", lambda: RAM)
    return run


def list_failed(outcomes):
    return [number for number, outcome in outcomes.items() if outcome.status != "done"]


def list_late_workers():
    return [int(path.name.removeprefix("late_")) for path in Path().glob("late_*")]


@pytest.mark.long
def test_old_and_new_workers_get_equal_shares(extract_growing):
    # Each of the videos 4 to 6 waits until all three are being read, so each has its own worker.
    outcomes = extract_growing(read="4 <= number <= 6 and wait_for('read_[456]_*', 3)")
    for number in (4, 5, 6):
        assert outcomes[number].features.embeddings.tolist() == [[number + 1, 2, RAM // 4 // 3]]


def test_no_video_waits_for_a_worker_that_is_loading(extract_growing):
    outcomes = extract_growing(late_load="time.sleep(3600)", read="number == 4 and wait_for('late_*', 2)")
    assert list_failed(outcomes) == []
    assert len(list_late_workers()) == 2 and not any(map(is_running, list_late_workers()))


@pytest.mark.parametrize(("late_load", "starts"), [("ctypes.string_at(0)", 6), ("raise OSError('no')", 2)])
def test_late_worker_that_cannot_load_fails_no_video(extract_growing, late_load, starts):
    outcomes = extract_growing(late_load=late_load, read=f"number == 4 and wait_for('late_*', {starts})")
    assert list_failed(outcomes) == []


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("failure", ["raise MemoryError", "os.kill(os.getpid(), 9)", "time.sleep(3600)"])
def test_video_that_fails_only_in_a_small_share_is_retried(extract_growing, failure):
    read = f"if number == 4 and get_memory_budget().limit == {RAM // 4 // 3}: {failure}"
    assert list_failed(extract_growing(read=read, stall_limit_seconds=5)) == []


@pytest.mark.long
def test_frame_beyond_the_smaller_memory_limit_is_retried(extract_growing, installed_families, monkeypatch, caplog):
    monkeypatch.setattr(memory_budget, "machine_memory", lambda: 12 * 100_000)  # a share holds 6,250 pixels
    write_video(Path("v/5.mp4"), np.full((1, 128, 128, 3), 99, np.uint8))
    outcomes = extract_all("v", "colour", isolate=True, batch_across_videos=False)
    assert [outcome.status for outcome in outcomes] == ["done"] * 8
    assert_warnings(get_warnings(caplog), "5.mp4: failed with 3 workers; retrying without the added workers")


def test_added_workers_return_after_a_video_that_fails_anyway(extract_growing):
    # Video 7 ends only once two workers have joined, the original worker has restarted, and two have joined again.
    fail = "if number == 3: wait_for('late_*', 2); raise MediaError(Message('exceeds {memory_limit}'))"
    read = f"{fail}\n        number == 7 and wait_for('late_*', 5)"
    assert list_failed(extract_growing(read=read)) == [3]


def test_worker_that_cannot_be_spawned_fails_no_video(extract_growing, monkeypatch, caplog):
    start = process_executor._start_process
    calls = iter([start, start, Mock(side_effect=OSError(errno.EMFILE, "Too many open files")), start])
    monkeypatch.setattr(process_executor, "_take_or_start_process", lambda run, device: next(calls)())
    assert list_failed(extract_growing()) == []
    assert_warnings(get_warnings(caplog), "Too many open files); continuing without the added workers")


def test_added_workers_stay_away_while_a_video_has_the_whole_gpu(monkeypatch):
    monkeypatch.setattr(process_executor, "prepare_worker_processes", Mock())
    monkeypatch.setattr(process_executor, "_take_or_start_process", Mock())
    monkeypatch.setattr(process_executor, "wait", Mock(return_value=[]))
    config = Mock(run=RunSettings(devices=("cuda:0", "cuda:0")), max_in_progress=2)
    executor = process_executor.ProcessExecutor(config, Observer(), Mock())
    executor.submit(Mock(index=0))
    executor._handle(executor._processes[0], TaskDone([], {}, is_exiting=False, lacked_gpu_memory=True))
    executor.add_workers(AddedWorkers(["cuda:0"], {}))
    assert [process.num_sharing for process in executor._processes] == [1]


def start_on_stub(*arguments, environment=(), **machine):
    Path("launch.py").write_text(LAUNCHER)
    Path("counters").mkdir()
    variables = {**cuda_stub.get_environment("counters", cpus=4, **machine), **dict(environment)}
    command = [sys.executable, "launch.py", "extract", *map(str, arguments), "v", "-o", "gpu"]
    command.append("--no-batch-across-videos")  # so that the first videos end before 5.mp4 is opened
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    return subprocess.Popen(command, env=variables, text=True, start_new_session=True, **pipes)


@pytest.fixture
def resnet(synthetic_checkpoint):
    weights = synthetic_checkpoint("resnet", "resnet18")
    return ["resnet", "--model", "resnet18", "--weights", weights, "--resize", 64, "--crop-size", 64]


@pytest.mark.long
@needs_stub
def test_run_that_grows_saves_the_values_of_the_cpu(resnet):
    process = start_on_stub(*resnet, computes=1)
    output, _ = process.communicate(timeout=600)
    assert process.returncode == 0 and output.count("--workers") == 1 and "with 3 workers" in output, output
    assert sum(counters.kernels > 0 for counters in cuda_stub.read_counters("counters")) > 1
    assert run_cli("extract", *resnet, "v", "-o", "cpu", "--device", "cpu").exit_code == 0
    for number in range(8):
        expected, actual = (np.load(f"{folder}/resnet/resnet18/{number}_resnet.npy") for folder in ("cpu", "gpu"))
        np.testing.assert_allclose(actual, expected, rtol=0, atol=1e-4 * np.abs(expected).max())


@pytest.mark.long
@needs_stub
def test_late_video_that_needs_most_of_the_card(synthetic_checkpoint):
    write_video(Path("v/0.mp4"), np.zeros((2, 64, 64, 3), np.uint8))
    write_video(Path("v/7.mp4"), np.zeros((2, 1080, 1920, 3), np.uint8))
    process = start_on_stub("pwc", "--weights", synthetic_checkpoint("pwc", "pwc"), mib=4096)
    output, _ = process.communicate(timeout=600)
    assert process.returncode == 0 and "7.mp4: failed with 3 workers" in output and "8 done" in output, output


@pytest.mark.long
@needs_stub
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("signal_number", [signal.SIGINT, getattr(signal, "SIGKILL", None)], ids=["ctrl-c", "kill"])
def test_stopping_while_workers_load_leaves_none_behind(resnet, signal_number):
    process = start_on_stub(*resnet, environment={"HANG": "1"})
    wait_until(lambda: len(list_late_workers()) == 2 or process.poll() is not None)
    if signal_number == signal.SIGINT:
        os.killpg(process.pid, signal_number)  # as a terminal does
    else:
        process.kill()
    output, _ = process.communicate(timeout=600)
    assert "Traceback" not in output and process.returncode in (130, -signal_number), output
    wait_until(lambda: not any(map(is_running, list_late_workers())))
    result = run_cli("extract", *resnet, "v", "-o", "gpu", "--device", "cpu")
    assert result.exit_code == 0 and " 0 failed" in result.output and " 0 skipped" not in result.output
