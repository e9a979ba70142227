"""A run saves what the loop `compute(model, read(video))` would save, and one video's fault costs only that video."""

import random
import runpy
import shutil
import threading
import weakref
from pathlib import Path

import numpy as np
import pytest
import torch

import video_features as vf
from support.media.media_files import write_video
from support.media.numbered_frames import numbered
from support.platforms import require
from support.running import extract_all
from video_features.models.base import VideoModel
from video_features.outputs.formats import list_short_format_names
from video_features.runner.engines.process_executor import ProcessExecutor
from video_features.runtimes import devices

FORMATS = sorted(set(list_short_format_names()) - {"print"})
FILE = """
import os, time
from pathlib import Path
from video_features.models.base import VideoModel

def misbehave(row, method):
    if row["method"] != method:
        return
    if row["fault"] == "raise":
        raise ValueError("bad video")
    if row["fault"] == "crash":
        os._exit(9)
    if row["fault"] == "hang":
        Path(row["folder"], f"{os.getpid()}.hangs").touch()
        time.sleep(600)

class Plain(VideoModel):
    name = "toy"
    read_ahead = True

    def read(self, video):
        row = {name: video.columns[name] for name in ("fault", "method", "type", "folder")}
        misbehave(row, "read")
        return self.prepare(video), row

    def compute(self, model, inputs):
        frames, row = inputs
        time.sleep(0.03)  # lets the next `read` overtake, if it can
        misbehave(row, "compute")
        convert = {"float": float, "int": int, "bool": bool}[row["type"]]
        return {"value": convert(self.count(frames) / 4), "noise": int.from_bytes(os.urandom(6), "big")}

    def prepare(self, video):
        return list(video)

    def count(self, frames):
        return len(list(frames))

class Lazy(Plain):
    def prepare(self, video):
        yield from video

class Tracking(Plain):
    read_ahead = False
    seen = []

    def prepare(self, video):
        self.seen[:] = video

    def count(self, frames):
        return len(self.seen)

class Buffered(Plain):
    read_ahead = False
    buffer = []

    def prepare(self, video):
        self.buffer[:] = video
        return self.buffer
"""


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("toy.py").write_text(FILE)
    Path("v").mkdir()
    for name, count in (("a", 3), ("b", 6), ("c", 9)):
        write_video(Path(f"v/{name}.mp4"), numbered(count))


def make_model(read, compute=lambda self, model, inputs: inputs, **attributes):
    namespace = {"name": "toy", "__module__": __name__, "read": read, "compute": compute, "read_ahead": True}
    return type("Toy", (VideoModel,), namespace | attributes)


def make_row(video, name, fault="", method="compute", result_type="float"):
    columns = {"fault": fault, "method": method, "type": result_type, "folder": str(Path.cwd())}
    return vf.Video(f"v/{video}.mp4", id=name, columns=columns)


def list_values(outcomes):
    return [outcome.features["toy"].item() if outcome.features else outcome.status for outcome in outcomes]


def read_saved(key="toy"):
    return {features.name: features[key].item() for features in vf.iter_features("out")}


def expire_hanging_workers(monkeypatch, when=lambda worker: True):
    """Let an hour pass for each worker whose model has begun to hang, so that no test needs a short time limit."""
    check_workers = ProcessExecutor._check_workers

    def check_an_hour_later(executor):
        for worker in executor._processes:
            if worker.is_started and Path(f"{worker._running.process.pid}.hangs").exists() and when(worker):
                worker.timed_since -= 3600
                worker.last_message_at -= 3600
        check_workers(executor)

    monkeypatch.setattr(ProcessExecutor, "_check_workers", check_an_hour_later)


def run_plain_loop(model_class, rows):
    functions = model_class(model_class.Settings())
    values = {}
    for row in rows:
        with vf.open_video(row) as video:
            values[row.id] = functions.compute(None, functions.read(video))["value"]
    return values


@pytest.mark.slow
@pytest.mark.sample(ci=6)
@pytest.mark.parametrize("seed", range(2 * len(FORMATS)))
def test_random_run_equals_the_plain_loop(seed, monkeypatch):
    rng = random.Random(seed)
    format = FORMATS[seed // 2]
    if format == "hdf5":
        require("h5py")
    model = rng.choice(["Plain", "Plain", "Lazy", "Tracking", "Buffered"])
    faults = ["raise", *[""] * 8]
    settings = {}
    if seed % 2:
        settings = rng.choice([{"isolate": True}, {"time_limit_seconds": 600}, {"device": None, "devices": "cpu,cpu"}])
        faults.append(rng.choice(["hang", "hang", "crash"]))
        expire_hanging_workers(monkeypatch)
    rng.shuffle(faults)
    rows = []
    for number, fault in enumerate(faults):
        method = rng.choice(["read", "compute", "compute"])
        rows.append(make_row(rng.choice("abc"), f"row{number}", fault, method, rng.choice(["float", "int", "bool"])))
    healthy = [row for row in rows if not row.columns["fault"]]

    outcomes = extract_all(rows, f"toy.py:{model}", format=format, **settings)

    assert read_saved("value") == run_plain_loop(runpy.run_path("toy.py")[model], healthy)
    assert len(set(read_saved("noise").values())) == len(healthy)
    assert sum(outcome.status == "failed" for outcome in outcomes) == len(rows) - len(healthy)
    assert {outcome.status for outcome in extract_all(healthy, f"toy.py:{model}", format=format)} == {"skipped"}


@pytest.mark.slow
def test_video_that_waits_for_its_turn_is_not_blamed(monkeypatch):
    expire_hanging_workers(monkeypatch, when=lambda worker: worker.awaited is not None)
    slow, waiting = extract_all([make_row("a", "a", "hang"), make_row("b", "b")], "toy.py:Plain", time_limit_seconds=60)
    assert (slow.reason, waiting.status) == ("v/a.mp4: not done within time_limit_seconds=60", "done")
    assert len(list(Path().glob("*.hangs"))) == 1


def test_hang_in_a_thread_is_reported(monkeypatch):
    has_warned = threading.Event()
    monkeypatch.setattr("video_features.runner.engines.thread_executor.log.warning", lambda _: has_warned.set())
    model = make_model(lambda self, video: None, lambda self, model, inputs: has_warned.wait(30))
    assert list_values(extract_all("v/a.mp4", model, output=None, stall_limit_seconds=0.01)) == [True]


@pytest.mark.parametrize("read", [lambda self, video: list(video), lambda self, video: iter(video)])
def test_tensors_of_a_failed_video_are_freed_before_the_next(read):
    references = []

    def compute(self, model, frames):
        if references:
            return sum(reference() is not None for reference in references)
        frame = next(iter(frames))
        activations = torch.ones(3)
        references.extend([weakref.ref(frame), weakref.ref(activations)])
        raise RuntimeError("CUDA out of memory")

    assert list_values(extract_all("v", make_model(read, compute), output=None)) == ["failed", 0, 0]


def test_read_is_repeated_if_the_previous_video_has_filled_the_gpu():
    has_failed = threading.Event()

    def read(self, video):
        if len(video) == 6 and not has_failed.is_set():
            has_failed.set()
            raise RuntimeError("CUDA out of memory")
        return len(video)

    model = make_model(read, lambda self, model, count: count * has_failed.wait(30))
    assert list_values(extract_all("v", model, output=None)) == [3, 6, 9]


@pytest.mark.parametrize(
    ("attributes", "overlaps"),
    [
        ({}, False),
        ({"read_ahead": True}, True),
        ({"read_ahead": 8}, False),
        ({"read_ahead": True, "load_model": lambda self, device: self.read_ahead}, False),
    ],
)
def test_methods_overlap_only_with_read_ahead(attributes, overlaps):
    class Threads(VideoModel):
        name = "toy"

        def read(self, video):
            return threading.get_ident()

        def compute(self, model, reading_thread):
            return reading_thread != threading.get_ident()

    model = type("Toy", (Threads,), {"__module__": __name__, **attributes})
    assert list_values(extract_all("v/a.mp4", model, output=None)) == [overlaps]


def test_one_thread_on_mps(monkeypatch):
    monkeypatch.setattr(devices, "available_devices", lambda: [devices.Device("mps", is_provisional=True), devices.CPU])
    model = make_model(lambda self, video: threading.get_ident(), lambda self, _, ident: ident == threading.get_ident())
    assert list_values(extract_all("v/a.mp4", model, output=None, device=None)) == [True]


@pytest.mark.parametrize(
    "read",
    [
        lambda self, video: {"get": (frame for frame in video).__iter__, "fps": video.fps},
        lambda self, video: {"get": lambda: video},
    ],
)
def test_video_stays_open_for_nested_lazy_inputs(read):
    model = make_model(read, lambda self, model, inputs: len(list(inputs["get"]())))
    assert list_values(extract_all("v", model, output=None)) == [3, 6, 9]


@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_repeated_rows_and_copies_are_computed_but_moved_videos_are_not(format):
    model = make_model(lambda self, video: np.random.default_rng().integers(2**50))
    shutil.copy("v/a.mp4", "v/copy.mp4")
    extract_all(["v/a.mp4", "v/copy.mp4", *(vf.Video("v/b.mp4", id=name) for name in "xy")], model, format=format)
    before = read_saved()
    assert len(set(before.values())) == 4
    assert {name: vf.open_index("out").load(name)["toy"].item() for name in before} == before

    Path("v/a.mp4").rename("v/new_a.mp4")
    Path("v/b.mp4").rename("v/new_b.mp4")
    extract_all(["v/new_a.mp4", *(vf.Video("v/new_b.mp4", id=name) for name in "wxy")], model, format=format)
    after = read_saved()
    assert after.pop("w") not in before.values()
    before["new_a"] = before.pop("a")
    assert after == before


def test_columns_of_segments_need_a_list():
    Path("parts.csv").write_text("path,start,end,question\nv/c.mp4,0,0.2,who\nv/c.mp4,0.2,0.36,where\n")
    model = make_model(lambda self, video: len(video.columns["question"]))
    assert "as the list of videos" in extract_all("v/c.mp4", model, segments="parts.csv")[0].reason
    assert list_values(extract_all(vf.read_list("parts.csv"), model)) == [3, 5]


def test_name_counts_once_it_is_read():
    model = make_model(lambda self, video: ord(video.name))
    assert list_values(extract_all("v/a.mp4", model)) == [ord("a")]
    Path("v").rename("w")
    assert [outcome.status for outcome in extract_all("w/a.mp4", model)] == ["skipped"]
    Path("w/a.mp4").rename("w/z.mp4")
    assert list_values(extract_all("w/z.mp4", model)) == [ord("z")]


def test_path_counts_once_it_is_read():
    model = make_model(lambda self, video: ord(Path(video.path).parent.name))
    assert list_values(extract_all("v/a.mp4", model)) == [ord("v")]
    assert [outcome.status for outcome in extract_all(Path("v/a.mp4").absolute(), model)] == ["skipped"]
    Path("v").rename("w")
    assert "the model reads its path" in extract_all("w/a.mp4", model)[0].reason
    assert list_values(extract_all("w/a.mp4", model, overwrite=True)) == [ord("w")]
