"""Kills a run's processes at chosen moments, and checks that each video still gets exactly one outcome. Linux only.

Each planned death is a file. The process that reaches its moment first removes the file and kills, so no clock decides.
"""

import os
import random
import signal
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import numpy as np

from support.stress.changing_archive import encode, get_color
from support.waiting import wait_until
from video_features import extract, iter_features, status

NUM_VIDEOS = 8
HANG_SECONDS = 300
WORKER_MOMENTS = ("starting", "loading", "converting", "decoding", "computing", "writing")
CALLER_MOMENTS = ("idle", "dispatching", "busy")
MODEL = """
import os, sys, torch
from pathlib import Path
from video_features.models.base import FrameModel
from video_features.weights import Weights

FOLDER, CALLER = {folder!r}, {caller}

def reach(moment):
    if os.getpid() == CALLER:
        return
    # Each visit takes one file. All but the last file of a moment are empty.
    for path in sorted(Path(FOLDER, "deaths").glob(moment + "-*")):
        try:
            victims = path.read_text()
            path.unlink()
        except FileNotFoundError:
            continue
        if "server" in victims and b"forkserver" in Path("/proc", str(os.getppid()), "cmdline").read_bytes():
            os.kill(os.getppid(), 9)
        if "worker" in victims:
            os.kill(os.getpid(), 9)
        return

def watch_renames(event, arguments):
    if event == "os.rename" and os.fspath(arguments[1]).startswith(FOLDER + "/out/"):
        reach("writing")

class Mean(torch.nn.Module):
    def forward(self, frames):
        if torch.compiler.is_compiling():
            reach("converting")
        else:
            reach("computing")
        return frames.mean((1, 2))

class Tiny(FrameModel):
    name, dimension, weights = "tiny", 3, Weights(path=__file__)

    def transform(self, rgb):
        if os.getpid() != CALLER:
            Path(FOLDER, "workers", str(os.getpid())).touch()
        reach("decoding")
        return rgb.astype("float32")

    def build_model(self, checkpoint):
        reach("loading")
        return Mean()

if os.getpid() != CALLER:
    sys.addaudithook(watch_renames)
reach("starting")
"""


class Death(NamedTuple):
    moment: str
    visit: int = 0  # how often the moment passes before the kill
    victims: str = "worker"  # or "server", the fork server, or "worker and server"


def draw_deaths(seed):
    """Return deaths at up to three moments. Consecutive seeds go through all moments."""
    generator = random.Random(seed)
    all_moments = [*CALLER_MOMENTS, *WORKER_MOMENTS]
    moments = {all_moments[seed % len(all_moments)], *generator.sample(all_moments, generator.randrange(3))}
    deaths = []
    for moment in sorted(moments):
        visit = 0 if moment in ("starting", "loading", "converting") else generator.randrange(3)
        victims = generator.choice(["worker", "worker", "worker", "server", "worker and server"])
        deaths.append(Death(moment, visit, "worker" if moment == "converting" else victims))
    return deaths


def is_running(pid):
    try:
        text = Path(f"/proc/{pid}/status").read_text()
    except FileNotFoundError, ProcessLookupError:
        return False
    return "State:\tZ" not in text or "Threads:\t1\n" not in text


def kill_and_wait(pid):
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)
    wait_until(lambda: not is_running(pid))


def find_fork_server(worker):
    with suppress(FileNotFoundError, ProcessLookupError):
        parent = int(Path(f"/proc/{worker}/stat").read_text().rpartition(")")[2].split()[1])
        if b"forkserver" in Path(f"/proc/{parent}/cmdline").read_bytes():
            return parent
    return None


@contextmanager
def failing_if_it_hangs():
    def fail(*_):
        raise AssertionError("the run does not end")

    previous = signal.signal(signal.SIGALRM, fail)
    signal.alarm(HANG_SECONDS)
    try:
        yield
    finally:
        signal.alarm(0)
        signal.signal(signal.SIGALRM, previous)


class Plan:
    """The deaths that have not happened yet, and the model file that carries out those of the workers."""

    def __init__(self, deaths, folder):
        self.folder = folder
        for name in ("deaths", "workers", "videos"):
            (folder / name).mkdir()
        for moment, visit, victims in deaths:
            for index in range(visit + 1):
                (folder / "deaths" / f"{moment}-{index}").write_text(victims if index == visit else "")
        self.model = folder / "tiny.py"
        self.model.write_text(MODEL.format(folder=str(folder), caller=os.getpid()))
        self.videos = [folder / "videos" / f"{number}.avi" for number in range(NUM_VIDEOS)]
        for number, video in enumerate(self.videos):
            video.write_bytes(encode(number))

    def list_pending(self, moment="*"):
        return sorted((self.folder / "deaths").glob(f"{moment}-*"))

    def list_workers(self):
        """Return the running workers that have begun to decode."""
        return list(filter(is_running, (int(path.name) for path in (self.folder / "workers").iterdir())))

    def reach(self, moment):
        """In the calling process, carry out a death that is due, and wait until the victims have ended."""
        pending, workers = self.list_pending(moment), self.list_workers()
        if not pending or not workers:
            return
        victims = pending[0].read_text()
        pending[0].unlink()
        server = find_fork_server(workers[0])
        if "server" in victims and server is not None:
            kill_and_wait(server)
        if "worker" in victims:
            kill_and_wait(workers[0])


def check_run_with_deaths(deaths, executor_class, folder, monkeypatch, **settings):
    """Extract the videos while the deaths happen, check the outcomes and outputs, and return the outcomes."""
    plan = Plan(deaths, folder)
    has_room, submit = executor_class.has_room, executor_class.submit

    def has_room_when_idle(executor):
        return has_room(executor) and (executor.is_idle() or not plan.list_pending("idle"))

    def kill_and_submit(executor, task):
        plan.reach("idle" if plan.list_pending("idle") else "dispatching")
        submit(executor, task)

    monkeypatch.setattr(executor_class, "has_room", has_room_when_idle)
    monkeypatch.setattr(executor_class, "submit", kill_and_submit)
    num_planned = len(plan.list_pending())
    out = folder / "out"
    settings |= {"output": out, "runtime": "auto" if plan.list_pending("converting") else "torch"}
    outcomes = []
    with failing_if_it_hangs():
        for outcome in extract(plan.videos, plan.model, **settings):
            outcomes.append(outcome)
            plan.reach("busy")

    assert len(plan.list_pending()) < num_planned, "no moment was reached"
    assert sorted(outcome.location for outcome in outcomes) == list(map(str, plan.videos))
    failed = [outcome for outcome in outcomes if outcome.status != "done"]
    assert all("reading it died" in outcome.reason for outcome in failed), [outcome.reason for outcome in failed]
    assert len(failed) <= sum("worker" in death.victims for death in deaths) // executor_class.tries
    assert not list(out.rglob("*.tmp")) and not list(out.rglob("*.claim"))
    (state,) = status(out)
    assert (state.done, state.failed.total()) == (NUM_VIDEOS - len(failed), len(failed))
    wait_until(lambda: not plan.list_workers())

    for path in plan.list_pending():
        path.unlink()
    again = list(extract(plan.videos, plan.model, **settings))
    assert {one.location for one in again if one.status != "skipped"} == {one.location for one in failed}
    saved = {features.name: features.embeddings for features in iter_features(out)}
    for number in range(NUM_VIDEOS):
        np.testing.assert_allclose(saved[str(number)], [get_color(number)] * 2, rtol=1e-6)
    return outcomes
