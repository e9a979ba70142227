"""`stack_features`: one matrix for a folder, a run or any features."""

import pickle
import tracemalloc
from fractions import Fraction
from pathlib import Path

import numpy as np
import pytest

from support.media.media_files import tones, write_audio, write_video
from support.outputs.viewer_run import write_features
from support.running import extract_all, extract_colour
from support.warning_lists import get_warnings
from video_features import (
    Features,
    OutputError,
    SettingsError,
    Video,
    extract,
    iter_features,
    open_index,
    read_segment_table,
    search,
    stack_features,
)
from video_features.models.base import VideoModel

pytestmark = pytest.mark.usefixtures("installed_families")

# The embedding of `colour` is a frame's mean red, green and blue, and its height and width.
LEVELS = {"v/b.mp4": [120, 160, 200], "v/a.mp4": [40, 80]}


@pytest.fixture(autouse=True)
def videos(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("v").mkdir()
    for path, levels in LEVELS.items():
        write_video(Path(path), [np.full((16, 16, 3), level, np.uint8) for level in levels], fps=Fraction(1))


def make_features(values, name="a", **record):
    arrays = values if isinstance(values, dict) else {"net": values}
    arrays = {key: np.asarray(array) for key, array in arrays.items()}
    starts = np.arange(len(next(iter(arrays.values()))), dtype=float)
    return Features(arrays, starts, starts + 1, 1, record={"feature": "net", "source": {"path": name}, **record})


def test_paths_take_eight_bytes_per_row_and_act_like_strings():
    paths = ["/videos/" + letter * 100 + ".mp4" for letter in "ab"]
    stacked = stack_features([make_features(np.zeros((1000, 2)), path) for path in paths])
    assert stacked.paths.nbytes == 8 * 2000
    assert np.flatnonzero(stacked.paths == paths[1]).tolist() == list(range(1000, 2000))
    assert np.unique(stacked.paths).tolist() == paths and np.char.endswith(stacked.paths, ".mp4").all()
    for array in (stacked.paths[[1999, 0]], np.concatenate([stacked.paths[-1:], stacked.paths[:1]])):
        np.save("paths.npy", pickle.loads(pickle.dumps(array)))
        assert np.load("paths.npy", allow_pickle=False).tolist() == paths[::-1]


def test_unhashed_videos_in_memory_are_no_repeats(caplog):
    arrays = [np.full((2, 16, 16, 3), level, np.uint8) for level in (40, 80)]
    stacked = stack_features(extract_all(arrays, "colour", None, source_fps=1))
    assert (stacked.embeddings[:, 0].tolist(), get_warnings(caplog)) == ([40, 40, 80, 80], [])


def check_sorted_by_path(stacked):
    assert stacked.embeddings.dtype == np.float32
    assert stacked.embeddings[:, 0] == pytest.approx([40, 80, 120, 160, 200], abs=3)
    assert list(stacked.paths) == [str(Path(path).absolute()) for path in ["v/a.mp4"] * 2 + ["v/b.mp4"] * 3]
    assert list(stacked.names) == list("aabbb")
    np.savez("all.npz", paths=stacked.paths, names=stacked.names)
    with np.load("all.npz", allow_pickle=False) as loaded:
        assert (list(loaded["paths"]), list(loaded["names"])) == (list(stacked.paths), list("aabbb"))
    assert stacked.start_seconds.tolist() == [0, 1, 0, 1, 2]
    assert stacked.end_seconds.tolist() == [1, 2, 1, 2, 3]


@pytest.mark.sample(quick=2, ci=4)
@pytest.mark.parametrize("format", ["numpy", "pickle", "pt", "parquet", "safetensors", "webdataset"])
def test_folder_in_any_format(format, caplog):
    extract_colour(list(LEVELS), format=format)
    stacked = stack_features("out")
    check_sorted_by_path(stacked)
    assert stacked.failed == {} and get_warnings(caplog) == []


def test_runs_have_the_order_of_their_folder():
    def start(**settings):
        return extract(list(LEVELS), "colour", device="cpu", **settings)

    for source in (start(), start().run(progress=False), start(output="out", dtype="int8")):
        check_sorted_by_path(stack_features(source))
    check_sorted_by_path(stack_features(start(output="out", dtype="int8")))  # all are skipped
    check_sorted_by_path(stack_features(open_index("out")))
    check_sorted_by_path(stack_features(iter_features("out", to="torch")))


def test_features_and_videos_in_memory_keep_their_order():
    stacked = stack_features(make_features([[level, 0.0]], name) for name, level in zip("cab", (1, 2, 3), strict=True))
    assert (list(stacked.paths), np.asarray(stacked)[:, 0].tolist()) == (["c", "a", "b"], [1, 2, 3])
    arrays = [np.full((1, 16, 16, 3), level, np.uint8) for level in range(6)]
    stacked = stack_features(extract(arrays, "colour", source_fps=1, device="cpu"))
    assert stacked.embeddings[:, 0].tolist() == list(range(6))


@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_order_of_videos_in_memory_does_not_depend_on_which_finished_first(format):
    arrays = [np.full((1, 16, 16, 3), level, np.uint8) for level in range(12)]
    outcomes = extract_colour(arrays, source_fps=1, format=format)
    for source in ("out", reversed(outcomes)):
        assert stack_features(source).embeddings[:, 0].tolist() == list(range(12))


def test_one_row_per_video_or_time_range():
    ranges = [Video("v/b.mp4", 1, 3, "late"), Video("v/b.mp4", 0, 1, "zero"), Video("v/a.mp4")]
    extract_colour(ranges, per="video")
    stacked = stack_features("out")
    assert list(stacked.names) == ["a", "zero", "late"]
    assert stacked.embeddings[:, 0] == pytest.approx([60, 120, 180], abs=3)


def test_video_with_two_ids_has_rows_for_both(caplog):
    outcomes = extract_colour([Video("v/a.mp4", id="y"), Video("v/a.mp4", id="x")], per="video")
    assert list(stack_features("out").names) == list(stack_features(outcomes).names) == ["x", "y"]
    assert ["rows are repeated for 1 video" in warning for warning in get_warnings(caplog)] == [True, True]


def test_table_is_a_segment_table():
    extract_colour()
    table = stack_features("out").to_pandas()
    assert list(table.columns) == ["path", "video", "start_seconds", "end_seconds", "embedding"]
    assert np.stack(table.embedding)[:, 0] == pytest.approx([40, 80, 120, 160, 200], abs=3)
    table.drop(columns="embedding").to_csv("rows.csv", index=False)
    last = read_segment_table("rows.csv")[-1]
    assert (Path(last.path), last.start_seconds, last.end_seconds) == (Path("v/b.mp4").absolute(), 2, 3)


def test_failed_videos_are_named(caplog):
    Path("v/broken.mp4").write_bytes(b"not a video")
    outcomes = extract_colour()
    for source in ("out", outcomes, extract("v", "colour", device="cpu").run(progress=False)):
        caplog.clear()
        stacked = stack_features(source)
        check_sorted_by_path(stacked)
        ((video, reason),) = stacked.failed.items()
        assert Path(video).name == "broken.mp4" and reason == outcomes[-1].reason
        (warning,) = get_warnings(caplog)
        assert "no rows for 1 video" in warning and "broken.mp4" in warning


class Poses(VideoModel):
    """Finds one person per frame. For the two frames of a.mp4, `keypoints` has the shape of flow: (1, 2, 17, 3)."""

    name = "poses"

    def read(self, video):
        return video.num_frames

    def compute(self, model, num_frames):
        return {"embedding": np.full(4, num_frames, np.float32), "keypoints": np.ones((num_frames, 17, 3), np.float32)}


class LateFrames(Poses):
    """Has a time step for each frame after the second, so none for a.mp4."""

    name = "late"

    def compute(self, model, num_frames):
        starts = np.arange(2.0, num_frames)
        return {"embedding": np.ones((len(starts), 4), np.float32), "start_seconds": starts, "end_seconds": starts + 1}


def test_array_that_resembles_flow_loses_no_video():
    outcomes = extract_all("v", Poses)
    for source in ("out", outcomes):
        assert stack_features(source).embeddings[:, 0].tolist() == [2, 3]
    assert [Path(video).name for video in stack_features(outcomes, key="keypoints").failed] == ["a.mp4"]
    for query in LEVELS:
        assert sorted(Path(hit.path).name for hit in search("out", like=query)) == ["a.mp4", "b.mp4"]


class TwoHands(Poses):
    """Every video has an array of the shape of flow."""

    def compute(self, model, num_frames):
        return {"embedding": np.full(4, num_frames, np.float32), "hands": np.ones((2, 21, 3), np.float32)}


@pytest.mark.parametrize("key", [None, "embedding"])
def test_array_beside_one_that_always_resembles_flow(key):
    outcomes = extract_all("v", TwoHands)
    for source in ("out", outcomes):
        assert stack_features(source, key=key).embeddings[:, 0].tolist() == [2, 3]
        with pytest.raises(OutputError, match="embeddings"):
            stack_features(source, key="hands")


@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_video_without_time_steps_is_named(format):
    outcomes = extract_all("v", LateFrames, format=format)
    for source in ("out", outcomes, iter_features("out")):
        stacked = stack_features(source)
        assert list(stacked.names) == ["b"]
        assert [Path(video).name for video in stacked.failed] == ["a.mp4"]


def test_summary_names_the_inputs_that_suit_only_another_feature():
    inputs = [*LEVELS, write_audio(Path("speech.wav"), tones(2))]
    stacked = stack_features(extract(inputs, ["colour", "loudness"], device="cpu").run(progress=False), "colour")
    check_sorted_by_path(stacked)
    assert list(stacked.failed) == ["speech.wav"]


def test_summary_that_an_older_release_has_pickled():
    summary = extract("v", "colour", device="cpu").run(progress=False)
    del vars(summary)["not_applicable_outcomes"]
    check_sorted_by_path(stack_features(pickle.loads(pickle.dumps(summary))))


def test_partly_iterated_run_is_refused():
    run = extract("v", "colour", device="cpu")
    next(run)
    with pytest.raises(OutputError, match="already started"):
        stack_features(run)
    with pytest.raises(OutputError, match="iterated before"):
        stack_features(run.run(progress=False))


def test_model_must_be_chosen():
    write_features(Path("out"), Path("a.mp4"), "timm", np.zeros((1, 2)), "small")
    write_features(Path("out"), Path("a.mp4"), "raft", np.zeros((1, 2, 4, 4)))
    assert stack_features("out").embeddings.tolist() == stack_features(iter_features("out")).embeddings.tolist()
    write_features(Path("out"), Path("b.mp4"), "timm", np.ones((1, 2)), "large")
    for source in ("out", list(iter_features("out"))):
        with pytest.raises(SettingsError, match="choose one, such as feature="):
            stack_features(source)
        assert stack_features(source, "large").embeddings.tolist() == [[1, 1]]
        with pytest.raises(OutputError, match="timm large"):
            stack_features(source, "clip")


def test_errors_use_well_known_names():
    write_features(Path("out"), Path("a.mp4"), "hf_image", np.zeros((1, 2)), "google/siglip-base-patch16-224")
    write_features(Path("out"), Path("a.mp4"), "timm", np.ones((1, 2)), "small")
    features = list(iter_features("out"))
    with pytest.raises(SettingsError, match=r'cannot stack siglip and timm small, .* feature="siglip"'):
        stack_features(features)
    assert stack_features(features, "siglip").embeddings.tolist() == [[0, 0]]
    with pytest.raises(OutputError, match="only outputs of siglip, timm small"):
        stack_features(features, "clip")


@pytest.mark.parametrize(
    "record",
    [
        {"weights": {"net": {"sha256": "other"}}},
        {"settings": {"normalize": True}},
        {"settings": {"layer": 3}},
        {"settings": {"extraction_fps": 2}},
        {"settings": {"before_relu": True}},
    ],
)
def test_other_weights_or_outputs_are_refused(record):
    with pytest.raises(OutputError, match=r"cannot stack net: [ab] and [ab] differ in their"):
        stack_features([make_features([[0.0]], "a"), make_features([[0.0]], "b", **record)])


def test_axes_are_kept_and_must_agree():
    tokens = make_features(np.zeros((2, 4, 3)))
    assert stack_features([tokens, tokens]).embeddings.shape == (4, 4, 3)
    for other in (np.zeros((2, 1, 3)), np.zeros((2, 4, 3), int)):  # either could be assigned to the matrix
        with pytest.raises(OutputError, match=r"a time step is float32 \(4, 3\) in a, but"):
            stack_features([tokens, make_features(other, "b")])


def test_array_is_chosen(caplog):
    features = make_features({"score": [0.5], "ids": [[2**40, 1]], "box": [[1.0, 2.0]]})
    assert stack_features([features], key="ids").embeddings.tolist() == [[2**40, 1]]
    assert stack_features(features).embeddings.tolist() == [[1, 2]]
    assert get_warnings(caplog) == ["using box out of score and ids and box; choose another with key"]
    with pytest.raises(SettingsError, match="key"):
        stack_features([features], key="boxes")


def test_run_without_features_names_the_remedy():
    run = extract("v", "colour", device="cpu", output="out")
    for source in (run.run(progress=False), run):
        with pytest.raises(OutputError, match="pass its output folder"):
            stack_features(source)
    with pytest.raises(SettingsError, match="takes Features or outcomes"):
        stack_features(["out"])


@pytest.mark.parametrize("source", ["folder", "list", "generator"])
@pytest.mark.parametrize(("num_videos", "num_steps"), [(40, 50), (2, 1000)])
def test_memory_is_the_matrix_and_one_video(source, num_videos, num_steps):
    def generate():
        return (np.full((num_steps, 1000), number, np.float32) for number in range(num_videos))

    for number, values in enumerate(generate()):
        write_features(Path("out"), Path(f"{number:02}.mp4"), "net", values)
    sources = {"folder": "out", "list": list(iter_features("out")), "generator": map(make_features, generate())}
    tracemalloc.start()
    try:
        stacked = stack_features(sources[source])
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert stacked.embeddings[::num_steps, 0].tolist() == list(range(num_videos))
    assert peak_bytes < (1.22 + 1 / num_videos) * stacked.embeddings.nbytes
