"""The progress display on a terminal, in a log file and in a notebook."""

import os
import sys
import types
from collections.abc import Callable

import pytest

from support.mocks.terminal import Terminal
from video_features import Video
from video_features._utils.text_tables import shorten_middle
from video_features.inputs.tasks import Task
from video_features.results import Outcome
from video_features.runner import progress
from video_features.runner.progress import ProgressObserver
from video_features.runtimes.devices import DeviceLabel

A, B, C = (Task(Video(f"{name}.mp4"), number, name) for number, name in enumerate("abc"))


class Clock:
    """The monotonic clock of the progress, which stands still until a test sets it."""

    def __init__(self) -> None:
        self.now = 100.0

    def monotonic(self) -> float:
        return self.now


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    clock = Clock()
    monkeypatch.setattr(progress, "time", clock)
    return clock


@pytest.fixture
def terminal(monkeypatch: pytest.MonkeyPatch) -> Callable[[int], Terminal]:
    """Make standard error a terminal of some width. tqdm leaves one column free."""

    def make(columns: int) -> Terminal:
        file = Terminal()
        monkeypatch.setattr(file, "fileno", lambda: 99, raising=False)
        monkeypatch.setattr(os, "get_terminal_size", lambda descriptor: os.terminal_size((columns, 25)))
        monkeypatch.setattr(sys, "stderr", file)
        return file

    return make


def done(task: Task, seconds: float) -> list[Outcome]:
    return [Outcome(task.location, "timm", "done", video_seconds=seconds)]


def skipped(task: Task) -> list[Outcome]:
    return [Outcome(task.location, "timm", "skipped")]


def test_log_file_gets_periodic_lines_with_a_continuous_clock(clock: Clock, capsys: pytest.CaptureFixture[str]) -> None:
    observer = ProgressObserver(3, started_at=90.0)
    clock.now = 99.9
    observer.waiting()
    assert capsys.readouterr().err == ""
    clock.now = 100.0
    observer.waiting()  # ten seconds after the run began
    observer.ready("1: cpu", DeviceLabel("CPU", "2 cores"))
    clock.now = 110.0
    observer.progress("1: cpu", A, 0.0, 10.0)
    clock.now = 129.9
    observer.progress("1: cpu", A, 4.9, 10.0)
    clock.now = 130.0
    observer.progress("1: cpu", A, 5.0, 10.0)
    clock.now = 150.0
    observer.idle("1: cpu")
    observer.ended(done(A, 10.0))
    clock.now = 170.0
    observer.progress("1: cpu", B, 2.0, None)  # its length is unknown
    observer.close()
    assert capsys.readouterr().err.splitlines() == [
        "Starting: 0%, 0/3 videos [00:10<?]",
        # Half a video in 20 s leaves 100 s for the rest, and 5 s of video in 20 s are a quarter of real time.
        "CPU (2 cores): 17%, 0/3 videos [00:40<01:40, ×0.25 real time] a.mp4: 5.0 of 10.0 s",
        "CPU (2 cores): 33%, 1/3 videos [01:20<02:00, ×0.2 real time] b.mp4: 2.0 s",
    ]


def test_one_video_and_an_unknown_number_of_videos(clock: Clock, capsys: pytest.CaptureFixture[str]) -> None:
    for total in (1, None):
        observer = ProgressObserver(total)
        observer.ready("cpu", DeviceLabel("CPU", "1 core"))
        observer.progress("cpu", A, 0.0, 10.0)
        clock.now += 10.0
        observer.progress("cpu", A, 8.0, 10.0)
    assert capsys.readouterr().err.splitlines() == [
        "CPU (1 core): 80%, [00:10<00:02, ×0.8 real time] a.mp4: 8.0 of 10.0 s",
        "CPU (1 core): 0 videos [00:10, ×0.8 real time] a.mp4: 8.0 of 10.0 s",
    ]


def test_skipped_videos_do_not_shorten_the_eta(clock: Clock, capsys: pytest.CaptureFixture[str]) -> None:
    observer = ProgressObserver(4)
    observer.ended(skipped(A))
    observer.ended(skipped(B))
    observer.progress("cpu", C, 0.0, 10.0)
    clock.now += 60.0
    observer.ended(done(C, 10.0))
    assert "3/4 videos [01:00<01:00," in capsys.readouterr().err


def test_several_processes_share_one_line(clock: Clock, capsys: pytest.CaptureFixture[str]) -> None:
    observer = ProgressObserver(3)
    for index, task in enumerate((A, B)):
        observer.ready(f"{index + 1}: cuda:{index}", DeviceLabel("NVIDIA H200", f"cuda:{index}"))
        observer.progress(f"{index + 1}: cuda:{index}", task, 0.0, 10.0)
    clock.now += 20.0
    observer.progress("1: cuda:0", A, 5.0, 10.0)
    assert capsys.readouterr().err == (
        "2 × NVIDIA H200: 17%, 0/3 videos [00:20<01:40, ×0.25 real time] a.mp4: 5.0 of 10.0 s and 1 more\n"
    )
    devices = [DeviceLabel("NVIDIA H200", "cuda:0"), DeviceLabel("CPU", "2 cores")]
    assert progress.describe_worker_devices(devices) == "NVIDIA H200 + CPU"


def test_bar_does_not_move_back_between_decoding_and_completion(
    clock: Clock, capsys: pytest.CaptureFixture[str]
) -> None:
    observer = ProgressObserver(2)
    observer.progress("cpu", A, 9.0, 10.0)
    observer.idle("cpu")  # read, but its last embeddings are not computed
    clock.now += 30.0
    observer.waiting()
    assert "45%, 0/2 videos" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("columns", "text"),
    [
        (120, "| 0/3 videos [00:20<01:40, ×0.25 real time] {a}_on_the_bikes.mp4: 5.0 of 10.0 s"),
        (80, "| 0/3 videos [00:20<01:40, ×0.25] {a}_on_…kes.mp4"),
    ],
)
def test_a_terminal_shows_one_bar_that_fits(
    clock: Clock, terminal: Callable[[int], Terminal], columns: int, text: str
) -> None:
    file = terminal(columns)
    observer = ProgressObserver(3)
    observer.waiting()
    assert file.getvalue() == "", "a run that is over at once shows no bar"
    observer.ready("cpu", DeviceLabel("CPU", "2 cores"))
    task = Task(Video("{a}_on_the_bikes.mp4"), 0, "a")  # braces are not taken for fields of the bar
    observer.progress("cpu", task, 0.0, 10.0)
    clock.now += 20.0
    observer.progress("cpu", task, 5.0, 10.0)
    drawn = file.getvalue().split("\r")[-1]
    assert drawn.startswith("CPU (2 cores):  17%|") and drawn.endswith(text) and len(drawn) < columns
    assert "\n" not in file.getvalue()
    observer.close()
    assert file.getvalue().split("\r")[-2].strip() == "", "the bar is removed at the end"


def test_a_step_replaces_the_bar_until_the_run_advances(clock: Clock, terminal: Callable[[int], Terminal]) -> None:
    file = terminal(40)
    observer = ProgressObserver(2)
    observer.show_step("Converting {a model} with a long name (first run only)")
    clock.now += 5.0
    observer.progress("cpu", A, 0.0, 10.0)
    assert file.getvalue().split("\r")[-1].rstrip() == "Converting {a m…first run only) [00:05]"
    clock.now += 5.0
    observer.progress("cpu", A, 1.0, 10.0)
    assert "5%|" in file.getvalue().split("\r")[-1] and "\n" not in file.getvalue()
    observer.close()


def test_a_terminal_of_unknown_size_gets_lines(clock: Clock, terminal: Callable[[int], Terminal]) -> None:
    file = terminal(0)  # as in `script` or a container without a window
    ProgressObserver(1).waiting()
    clock.now += 10.0
    observer = ProgressObserver(1, started_at=90.0)
    observer.waiting()
    clock.now += 30.0
    observer.waiting()
    assert file.getvalue() == "Starting: 0%, [00:20<?]\nStarting: 0%, [00:50<?]\n"


def test_notebook_without_ipywidgets_gets_a_text_bar(
    clock: Clock, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, recwarn: pytest.WarningsRecorder
) -> None:
    shell = types.SimpleNamespace(config={"IPKernelApp": {}})
    monkeypatch.setitem(sys.modules, "IPython", types.SimpleNamespace(get_ipython=lambda: shell))  # type: ignore[arg-type]
    monkeypatch.setitem(sys.modules, "ipywidgets", None)  # type: ignore[arg-type]
    for name in ("tqdm.auto", "tqdm.autonotebook", "tqdm.notebook"):
        monkeypatch.delitem(sys.modules, name, raising=False)
    observer = ProgressObserver(2)
    clock.now += 1.0
    observer.ended(done(A, 1.0))
    observer.close()
    assert "\rStarting:  50%|█████     | 1/2 videos [00:01<00:01, ×1 real time]" in capsys.readouterr().err
    assert not recwarn.list


def test_a_long_name_is_shortened_in_the_middle() -> None:
    assert shorten_middle("short.mp4", 9) == "short.mp4"
    assert shorten_middle("holiday_0001.mp4", 11) == "holid…1.mp4"


def test_percentage_is_100_only_at_the_end(clock: Clock, capsys: pytest.CaptureFixture[str]) -> None:
    observer = ProgressObserver(2)
    observer.ended(done(A, 10.0))
    clock.now += 60
    observer.progress("1: cpu", B, 10.0, 10.0)
    assert "99%, 1/2 videos" in capsys.readouterr().err
    clock.now += 60
    observer.ended(done(B, 10.0))
    assert "100%, 2/2 videos" in capsys.readouterr().err


@pytest.mark.parametrize(("is_concurrent", "remaining"), [(True, "01:00"), (False, "04:00")])
def test_remaining_time_includes_the_pace_of_other_jobs(
    is_concurrent: bool, remaining: str, clock: Clock, capsys: pytest.CaptureFixture[str]
) -> None:
    """In 40 s, this job extracts one of ten videos. Three more are by other jobs, or were done before it started."""
    observer = ProgressObserver(10)
    observer.progress("1: cpu", A, 0.0, 10.0)
    for _ in range(3):
        if is_concurrent:
            observer.done_elsewhere()
        observer.ended(skipped(B))
    observer.idle("1: cpu")
    clock.now += 40
    observer.ended(done(A, 10.0))
    assert f"40%, 4/10 videos [00:40<{remaining}," in capsys.readouterr().err
