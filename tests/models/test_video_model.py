"""A `VideoModel` gets the inputs, resuming, workers and outputs of any other model."""

import pickle
import subprocess
import sys
import threading
import weakref
from pathlib import Path

import numpy as np
import pytest
import torch
from click.testing import CliRunner

import video_features as vf
from support.media.archives import write_archive
from support.media.media_files import tones, write_audio, write_video
from support.media.numbered_frames import cut_before, numbered, read_index
from support.platforms import require
from support.running import extract_all, extract_refused
from video_features.cli.main import cli
from video_features.models.base import VideoModel
from video_features.outputs.formats import list_short_format_names
from video_features.settings import VideoModelSettings, setting
from video_features.weights import Weights

FILE = """
import os
from video_features.models.base import VideoModel

class Count(VideoModel):
    name = "count"

    def read(self, video):
        return len(list(video)) * int(video.columns.get("factor", 1))

    def compute(self, model, count):
        if os.environ.get("DIE_AT") == str(count):
            os._exit(9)
        return [count, 60 // count]
"""


class Numbers(VideoModel):
    """The number that is drawn on every fourth frame."""

    name = "numbers"

    def read(self, video):
        return video.get_frames_at(range(0, video.num_frames, 4)), video.frame_seconds[::4]

    def compute(self, model, inputs):
        frames, seconds = inputs
        numbers = torch.tensor([read_index(frame)[0] for frame in frames])
        times = {"start_seconds": seconds, "end_seconds": seconds + 0.04}
        return {"half": numbers[:, None] / 2, "codes": numbers.int() + 60_001, "is_first": numbers == 0, **times}


def make_model(compute, read=len):
    methods = {"read": lambda self, video: read(video), "compute": lambda self, model, inputs: compute(inputs)}
    return type("Mine", (VideoModel,), {"name": "mine", "__module__": __name__, **methods})


def statuses(outcomes):
    return [outcome.status for outcome in outcomes]


def read_counts():
    return {features.name: features["count"][0, 0] for features in vf.iter_features("out")}


def skip_without_library(format):
    if format == "hdf5":
        require("h5py")


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("count.py").write_text(FILE)
    Path("v").mkdir()
    for name, count in (("a", 10), ("b", 20)):
        write_video(Path(f"v/{name}.mp4"), numbered(count))


def test_result_is_one_time_step_unless_it_has_times():
    whole = vf.load("count.py").extract("v/a.mp4")
    assert (whole["count"].tolist(), *whole.start_seconds, *whole.end_seconds) == ([[10, 6]], 0, 0.4)
    steps = pickle.loads(pickle.dumps(vf.load(Numbers))).extract("v/b.mp4", start_seconds=0.4)
    assert steps["half"].tolist() == [[5], [7], [9]]
    assert steps.start_seconds.tolist() == [0.4, 0.56, 0.72]


@pytest.mark.slow
@pytest.mark.sample(ci=4)
@pytest.mark.parametrize("dtype", ["float16", "int8"])
@pytest.mark.parametrize("format", sorted(set(list_short_format_names()) - {"print"}))
def test_every_format_keeps_integers_and_resumes(format, dtype):
    skip_without_library(format)
    assert statuses(extract_all("v/a.mp4", Numbers, format=format, dtype=dtype)) == ["done"]
    assert statuses(extract_all("v", Numbers, format=format, dtype=dtype, verify=True)) == ["skipped", "done"]
    features = vf.load_features("out", video="a")
    assert features["codes"].tolist() == [60_001, 60_005, 60_009]
    assert features[1:].select("codes").embeddings.tolist() == [60_005, 60_009]
    assert features["is_first"].tolist() == [1, 0, 0]
    assert features["half"].dtype == dtype
    np.testing.assert_allclose(features.select("half").embeddings, [[0], [2], [4]], rtol=1e-6)
    assert vf.status("out")[0].done == 2


@pytest.mark.sample(quick=2, ci=2)
@pytest.mark.parametrize("format", sorted(set(list_short_format_names()) - {"print"}))
def test_shapes_may_differ_except_in_a_table(format):
    skip_without_library(format)
    for _ in range(2):
        _, second = extract_all("v", make_model(np.ones), format=format)
        if format in ("parquet", "lance"):
            assert "this video has mine (20,) and a has mine (10,)" in second.reason
        else:
            assert vf.load_features("out", video="b").embeddings.shape == (1, 20)
    assert vf.load_features("out", video="a").embeddings.shape == (1, 10)


@pytest.mark.parametrize("format", ["numpy", "safetensors"])
def test_only_a_cell_that_was_read_is_a_change(format):
    def run_list(text, **settings):
        Path("list.csv").write_text(text)
        return statuses(extract_all(vf.read_list("list.csv"), "count.py", format=format, **settings))

    assert run_list("path,id\nv/a.mp4,x\n") == ["done"]
    rows = "path,id,factor,note\nv/a.mp4,x,2,old\nv/a.mp4,y,3,old\n"
    assert run_list(rows) == ["failed", "done"]
    assert run_list(rows, overwrite=True) == ["done", "skipped"]
    assert run_list(rows.replace("old", "new")) == ["skipped", "skipped"]
    assert run_list(rows.replace("3", "5")) == ["skipped", "failed"]
    assert read_counts() == {"x": 20, "y": 30}
    assert [vf.load_features("out", video=name)["count"][0, 0] for name in "xy"] == [20, 30]
    assert [vf.open_index("out").load(name)["count"][0, 0] for name in "xy"] == [20, 30]
    with pytest.raises(vf.VideoFeaturesError, match=r"\by\b"):
        vf.load_features("out", video="v/a.mp4")
    Path("v/a.mp4").rename("v/moved.mp4")
    assert run_list(rows.replace("a.mp4", "moved.mp4")) == ["skipped", "skipped"]
    assert read_counts() == {"x": 20, "y": 30}
    assert vf.status("out")[0].done == 2


def test_rows_with_other_cells_need_their_own_ids():
    with pytest.raises(vf.SettingsError, match="add a column `id`"):
        extract_all([vf.Video("v/a.mp4", columns={"factor": factor}) for factor in (1, 2)], "count.py")


def test_edit_of_the_file_is_a_change():
    extract_all("v/a.mp4", "count.py")
    Path("count.py").write_text(FILE.replace("60", "70"))
    with pytest.raises(vf.OutputError, match="other code"):
        list(vf.plan("v/a.mp4", "count.py", output="out"))
    assert "other code" in extract_refused("v/a.mp4", "count.py")
    assert extract_all("v/a.mp4", "count.py", overwrite=True)[0].features["count"].tolist() == [[10, 7]]


def test_checkpoint_and_own_settings_identify_the_outputs():
    class Scaled(VideoModel):
        name = "scaled"
        weights = Weights(path=Path("scale.txt").absolute())

        class Settings(VideoModelSettings):
            steps: int = setting(0, "Added to the result.")

        def load_model(self, device):
            return int(self.checkpoint.read_text())

        def read(self, video):
            return video.num_frames

        def compute(self, model, count):
            return model * count + self.settings.steps

    Path("scale.txt").write_text("3")
    assert extract_all("v/a.mp4", Scaled, steps=1)[0].features["scaled"].tolist() == [31]
    assert statuses(extract_all("v/a.mp4", Scaled, steps=1)) == ["skipped"]
    assert "set steps=1 to resume" in extract_refused("v/a.mp4", Scaled, steps=2)
    Path("scale.txt").write_text("40")
    assert "other weights" in extract_refused("v/a.mp4", Scaled, steps=1)


def test_exception_fails_one_video_and_shows_its_line():
    failed, done = extract_all([vf.Video("v/a.mp4", columns={"factor": 0}), "v/b.mp4"], "count.py")
    assert "v/a.mp4: count.py, line 14 (`return [count, 60 // count]`): ZeroDivisionError" in failed.reason
    assert done.status == "done"
    (retried,) = extract_all([], "count.py", retry_failed=True)  # must not fall back on the default factor
    assert "give the list" in retried.reason


@pytest.mark.sample(quick=3)
@pytest.mark.parametrize(
    ("result", "message"),
    [
        (None, "returns NoneType"),
        ("text", "returns str"),
        ((np.ones(2), np.ones(2)), "returns tuple"),
        ({}, "no values"),
        ({"fps": 1}, "is taken"),
        ({"a/b": 1}, "use letters"),
        ([np.nan], "NaN"),
        ([70_000.0], "too large for float16"),
        ({"a": [1], "start_seconds": [1]}, "only one of"),
        ({"a": [1, 2], "start_seconds": [1], "end_seconds": [2]}, r"a \(2,\)"),
        ({"a": [1], "start_seconds": [2], "end_seconds": [1]}, "before its start"),
        ({"a": [1], "start_seconds": [0], "end_seconds": [0.1]}, "add video.start_seconds"),
    ],
)
def test_result_that_cannot_be_stored(result, message):
    with pytest.raises(vf.MediaError, match=message):
        vf.load(make_model(lambda _: result), dtype="float16").extract("v/a.mp4", start_seconds=0.2)


def test_keys_cannot_overwrite_the_file_of_another_video():
    model = make_model(lambda count: {"score": count, "max_score": -count})
    assert statuses(extract_all({"a": "v/a.mp4", "a_max": "v/b.mp4"}, model)) == ["done", "failed"]
    assert vf.load_features("out", video="a")["max_score"].tolist() == [-10]


@pytest.mark.parametrize("settings", [{"fps": 1}, {"per": "shot"}, {"precision": "bf16"}, {"weights": "count.py"}])
def test_setting_without_an_effect_is_refused(settings):
    with pytest.raises(vf.SettingsError, match=next(iter(settings))):
        vf.load(Numbers, **settings)


@pytest.mark.parametrize(("name", "value"), [("fps", "1"), ("every", "1s"), ("per", "shot")])
def test_sampling_option_is_not_taken_for_a_typo(name, value):
    with pytest.raises(vf.SettingsError, match=f"{name} does not apply to numbers: a VideoModel's own code"):
        vf.load(Numbers, **{name: value})
    result = CliRunner().invoke(cli, ["extract", "count.py", "v", f"--{name}", value])
    assert f"--{name} does not apply to count" in result.stderr


def test_each_segment_is_read_separately(monkeypatch):
    cut_before(monkeypatch, [15])
    Path("parts.csv").write_text("path,start_seconds,end_seconds\nv/b.mp4,0,0.6\nv/b.mp4,0.6,0.8\n")
    for segments in ("parts.csv", "shots"):
        *_, outcome = extract_all("v/b.mp4", "count.py", segments=segments, output=None)
        for features in (outcome.features, vf.load("count.py", segments=segments).extract("v/b.mp4")):
            assert (features["count"][:, 0].tolist(), features.start_seconds.tolist()) == ([15, 5], [0, 0.6])


@pytest.mark.parametrize("name", ["v.tar", "v.tar.gz", "v.zip", "v.parquet"])
def test_archive(name):
    extract_all(write_archive(name, {path.name: path.read_bytes() for path in sorted(Path("v").iterdir())}), "count.py")
    assert sorted(read_counts().values()) == [10, 20]


def test_box_crops_the_frames():
    frames = np.random.default_rng(0).integers(0, 256, (2, 8, 8, 3), np.uint8)
    features = vf.load(make_model(np.stack, list), box="1,2,3,4").extract(frames, source_fps=1)
    np.testing.assert_array_equal(features["mine"][0], frames[:, 2:6, 1:4])


def test_audio_file():
    (outcome,) = extract_all(write_audio(Path("a.wav"), tones(2)), make_model(len, lambda video: video.get_audio(8000)))
    assert (*outcome.features["mine"], *outcome.features.end_seconds) == (16_000, 2)


def test_generator_streams_the_video_into_compute():
    model = make_model(sum, lambda video: (read_index(frame) for frame in video))
    assert [outcome.features.embeddings.item() for outcome in extract_all("v", model)] == [45, 190]


def test_reading_is_one_video_ahead():
    inputs, alive = [], []
    has_read = threading.Condition()

    def read(video):
        frames = video.get_frames_at([0])
        with has_read:
            inputs.append(weakref.ref(frames))
            alive.append(sum(reference() is not None for reference in inputs))
            has_read.notify()
        return frames

    def compute(frames):
        with has_read:
            return has_read.wait_for(lambda: inputs[-1]() is not frames or len(inputs) == 8, timeout=30)

    videos = [np.full((1, 4, 4, 3), number, np.uint8) for number in range(8)]
    model = make_model(compute, read)
    model.read_ahead = True
    outcomes = extract_all(videos, model, source_fps=1, output=None)
    assert [outcome.features["mine"].item() for outcome in outcomes] == [1] * 8
    assert max(alive) <= 3  # the compute thread may be about to drop the oldest


def test_attribute_from_read_belongs_to_the_same_video():
    class Stateful(VideoModel):
        name = "stateful"

        def load_model(self, device):
            self.has_read_b = threading.Event()

        def read(self, video):
            self.count = video.num_frames
            if self.count == 20:
                self.has_read_b.set()

        def compute(self, model, inputs):
            self.has_read_b.wait(0.3)  # lets the next `read` overtake, if it can
            return self.count

    assert [outcome.features["stateful"].item() for outcome in extract_all("v", Stateful)] == [10, 20]


def test_interrupted_write_is_repeated_and_foreign_arrays_are_kept():
    extract_all("v/a.mp4", "count.py")
    Path("out/count/a_count.json").unlink()
    np.save("out/count/b_count.npy", np.ones((1, 2), np.float32))
    assert statuses(extract_all("v", "count.py")) == ["done", "failed"]


@pytest.mark.long
@pytest.mark.slow
def test_killed_job_resumes_as_an_array_with_workers(monkeypatch):
    Path("list.csv").write_text("path,id,factor\n" + "".join(f"v/a.mp4,row{k},{k}\n" for k in range(1, 9)))
    command = [sys.executable, "-m", "video_features", "extract", "count.py", "--from-list", "list.csv", "-o", "out"]
    monkeypatch.setenv("DIE_AT", "50")
    assert subprocess.run([*command, "--no-isolate"], check=False).returncode == 9
    finished = {path: path.stat().st_mtime_ns for path in Path("out/count").glob("*.json")}
    assert 0 < len(finished) == vf.status("out")[0].done < 5
    monkeypatch.delenv("DIE_AT")
    for shard in ("1/2", "2/2"):
        subprocess.run([*command, "--shard", shard, "--devices", "cpu,cpu"], check=True)
    assert read_counts() == {f"row{k}": 10 * k for k in range(1, 9)}
    assert finished == {path: path.stat().st_mtime_ns for path in finished}
