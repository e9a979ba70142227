"""Rankings and time ranges of `search`. The text "k" stands for the k-th unit vector; NumPy is the reference."""

import shutil
from itertools import pairwise
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pytest

from support.mocks.s3_server import put_all, s3
from support.outputs.viewer_run import fetch_when_indexed, serving, text_encoder, write_features
from video_features import OutputError, Video, convert, search
from video_features.storage.local_storage import LocalStorage
from video_features.storage.object_storage import ObjectStorage

__all__ = ["s3", "text_encoder"]
pytestmark = pytest.mark.usefixtures("text_encoder")
RANDOM = np.random.default_rng(0).standard_normal((20, 300, 32), np.float32)


@pytest.fixture(autouse=True)
def here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def write(name: str, embeddings: npt.ArrayLike, times: Any = None, **more: Any) -> None:
    """By default, each time step lasts one second."""
    values = np.asarray(embeddings, np.float32)
    seconds = more.pop("seconds", len(values) if times is None else float(np.max(times)))
    write_features(Path("out"), Path(f"{name}.mp4").resolve(), "clip", values, seconds=seconds, **more)
    if times is not None:
        for key, column in zip(("timestamps_ms", "end_timestamps_ms"), np.transpose(times), strict=True):
            np.save(f"out/clip/{name}_{key}.npy", 1000.0 * column)


def write_all(videos: npt.NDArray[np.float32]) -> None:
    for number, embeddings in enumerate(videos):
        write(str(number), embeddings)


def with_scores(*scores: float) -> npt.NDArray[np.float64]:
    """Return embeddings with these cosine similarities to the text "0"."""
    return np.outer(scores, np.eye(32)[0]) + np.outer(np.sqrt(1 - np.square(scores)), np.eye(32)[1])


def ranges(hits: Any) -> list[tuple[str, float, float]]:
    return [(Path(hit.path).stem, hit.start_seconds, hit.end_seconds) for hit in hits]


def cosines(videos: npt.NDArray[np.float32], axis: int) -> npt.NDArray[np.float64]:
    return videos[..., axis] / np.linalg.norm(videos.astype(np.float64), axis=-1)


def best_steps(videos: npt.NDArray[np.float32], axis: int, top: int) -> list[tuple[str, float, float]]:
    order = np.argsort(-cosines(videos, axis), axis=None)[:top]
    return [(str(video), step, step + 1) for video, step in zip(*np.divmod(order, videos.shape[1]), strict=True)]


def test_time_steps_rank_as_in_numpy_for_each_query() -> None:
    write_all(videos := RANDOM * np.linspace(0.1, 9, 300, dtype=np.float32)[:, None])
    hits = search("out", ["3", "7"], top=40, merge=False)
    assert ranges(hits) == best_steps(videos, 3, 40) + best_steps(videos, 7, 40)
    assert [(hit.query, hit.rank) for hit in hits[39:41]] == [("3", 40), ("7", 1)]
    assert [hit.score for hit in hits[:40]] == pytest.approx(np.sort(cosines(videos, 3).ravel())[:-41:-1], abs=1e-6)


def test_differences_below_the_precision_of_the_index_decide_the_order() -> None:
    videos = RANDOM[:, :8].copy()
    videos[:, :, 0] = 0
    videos[:, 0] /= np.linalg.norm(videos[:, 0], axis=1, keepdims=True)
    videos[:, 0, 0] = 0.1 + 1e-5 * np.random.default_rng(1).permutation(20)
    write_all(videos)
    assert ranges(search("out", "0", top=20, merge=False)) == best_steps(videos, 0, 20)


def test_merged_hits_are_separate_peaks_that_keep_the_order_of_videos() -> None:
    write_all(videos := RANDOM + np.roll(RANDOM, 1, axis=1) + np.roll(RANDOM, 2, axis=1))
    hits, scores = search("out", "5", top=60), cosines(videos, 5)
    for hit, (name, start, end) in zip(hits, ranges(hits), strict=True):
        inside = scores[int(name), int(start) : int(end)]
        assert (hit.score, hit.best_seconds) == pytest.approx((inside.max(), start + inside.argmax() + 0.5), abs=1e-6)
    assert all(first.score >= second.score for first, second in pairwise(hits))
    assert all(first[0] != second[0] or first[2] <= second[1] for first, second in pairwise(sorted(ranges(hits))))
    order = list(dict.fromkeys(int(name) for name, _, _ in ranges(hits)))
    assert order == np.argsort(-scores.max(axis=1))[: len(order)].tolist()
    assert search("out", "5", top=7) == hits[:7]


def test_neighboring_seconds_are_merged_and_slopes_are_no_hits() -> None:
    write("a", with_scores(0, 0.5, 0.85, 0.9, 0.8, 0.5, 0, 0, 0.6, 0.62, 0, 0))
    assert ranges(search("out", "0", min_score=0.1)) == [("a", 2, 5), ("a", 8, 10)]
    assert ranges(search("out", "0", top=2, pad_seconds=2.5)) == [("a", 0, 7.5), ("a", 5.5, 12)]


def test_a_hit_that_spans_the_video_prints_the_time_of_its_best_frame() -> None:
    write("a", with_scores(0.3, 0.3, 0.3, 0.31, 0.3))
    _, header, row = repr(search("out", "0")).splitlines()
    assert header.split()[-4:] == ["start", "end", "best", "score"]
    assert row.split()[-4:] == ["0:00.0", "0:05.0", "0:03.5", "0.310"]


def test_hits_do_not_span_time_that_was_not_extracted_nor_the_end_of_the_video() -> None:
    write("a", with_scores(0, 0.9, 0.89, 0.88, 0.87), [(0, 1), (1, 2), (2, 3), (60, 61), (61, 62)], seconds=61.2)
    assert ranges(search("out", "0", min_score=0.1)) == [("a", 1, 3), ("a", 60, 61.2)]


@pytest.mark.parametrize("fps", [1, 4, 30])
def test_a_scene_is_one_hit_and_an_event_stays_short_at_any_rate(fps: int) -> None:
    """At 30 fps, the scene spans several chunks of embeddings."""
    scene = [0.3, 0.29, 0.29, 0.24, 0.29, 0.28, 0.29, 0.29, 0.29, 0.29]  # with a brief dip
    event = [0.2, 0.21, 0.2, 0.2, 0.28, 0.27, 0.2, 0.2, 0.21, 0.2]
    times = np.stack([np.arange(10 * fps), np.arange(10 * fps) + 1], axis=1) / fps
    for name, scores in {"scene": scene, "event": event}.items():
        write(name, with_scores(*np.repeat(scores, fps)), times)
    expected = [("scene", 0, 10), ("event", 4, 6)]
    assert ranges(search("out", "0")) == expected
    write("unrelated", with_scores(*[-0.5] * 100))
    assert ranges(search("out", "0", min_score=0)) == expected


def test_a_hit_ends_at_a_cut_even_if_the_score_stays() -> None:
    write("a", np.vstack([with_scores(0.3, 0.3, 0.3), with_scores(0.29, 0.29) * np.where(np.arange(32), -1, 1)]))
    assert ranges(search("out", "0")) == [("a", 0, 3), ("a", 3, 5)]


def test_hits_of_overlapping_clips_do_not_overlap() -> None:
    write("a", RANDOM[0, :40] + 2, [(start, start + 4) for start in range(40)])
    found = sorted(ranges(search("out", "0", top=40)))
    assert len(found) > 1 and all(first[2] <= second[1] for first, second in pairwise(found))


@pytest.mark.parametrize(
    ("settings", "frame"), [({"keyframes": True}, 10), ({"min_change": 0.1, "extraction_fps": 1}, 10.5), ({}, 40)]
)
def test_a_long_time_step_is_one_hit_with_the_time_of_its_frame(settings: dict[str, Any], frame: float) -> None:
    write("a", with_scores(0, 0.9, 0), [(0, 10), (10, 70), (70, 71)], settings=settings)
    (hit,) = search("out", "0", min_score=0.1)
    assert (hit.start_seconds, hit.end_seconds, hit.best_seconds) == (10, 70, frame)


@pytest.mark.parametrize(
    ("time", "steps"), [("1.5-3.5", [2, 3]), ("1.4-3.4", [1, 2]), ("2", [2]), ("2.9", [2]), ("2.6-2.7", [2])]
)
def test_a_moment_has_the_time_steps_with_their_midpoint_in_it(time: str, steps: list[int]) -> None:
    write("a", np.eye(32)[:5])
    hits = search("out", like=f"a@{time}", merge=False, min_score=0.01)
    assert [hit.start_seconds for hit in hits] == steps
    assert [hit.score for hit in hits] == pytest.approx([len(steps) ** -0.5] * len(steps), abs=1e-6)


def test_a_selection_in_the_viewer_has_the_same_time_steps_as_a_moment() -> None:
    write("a", np.eye(32)[:5])  # each step is a scene of its own
    with serving(Path("out")) as address:
        for query, expected in {"start=1.5&end=3.5": [2, 3], "start=2.9&end=2.9": [2]}.items():
            spans = fetch_when_indexed(address, f"api/features/0/search?{query}")["spans"]
            assert [span["start"] for span in spans if span["score"] > 0.1] == expected


def test_a_moment_weights_long_time_steps_by_their_seconds_inside_it() -> None:
    write("a", np.eye(32)[:3], [(0, 10), (10, 11), (11, 12)], settings={"min_change": 0.1})
    for like in ("a@7-11", "a.mp4@0:07-0:11", Video("a.mp4", 7, 11)):
        hits = search("out", like=like, merge=False)
        assert [hit.score for hit in hits] == pytest.approx(np.array([3, 1, 0]) / np.sqrt(10), abs=1e-6)
    assert ranges(search("out", like="a@11", top=1)) == ranges(search("out", like=hits[2], top=1)) == [("a", 11, 12)]


def test_embeddings_that_are_not_finite_are_never_hits() -> None:
    write("a", [np.full(32, np.nan), *with_scores(-0.5), np.zeros(32)])
    assert ranges(search("out", "0")) == ranges(search("out", "0", merge=False)) == [("a", 1, 2)]


@pytest.mark.parametrize("format", ["pickle", "safetensors", "parquet", "lance", "hdf5", "webdataset"])
def test_every_format_gives_the_same_hits(format: str) -> None:
    write_all(RANDOM[:3])
    assert {outcome.status for outcome in convert("out", format, "other")} == {"done"}
    assert ranges(search("other", "2", merge=False)) == best_steps(RANDOM[:3], 2, 10)
    shutil.copytree("other", "out/copy")
    assert ranges(search("out", "2", merge=False)) == best_steps(RANDOM[:3], 2, 10), "two formats count once"


@pytest.mark.slow
def test_object_storage_is_read_incrementally(s3: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def upload(pattern: str) -> None:
        put_all(url, {f"clip/{path.name}": path.read_bytes() for path in Path("out/clip").glob(pattern)})

    url = f"{s3}/search"
    write_all(RANDOM[:3])
    upload("*")
    assert ranges(search(url, "2", merge=False)) == best_steps(RANDOM[:3], 2, 10)
    names, read = set[str](), ObjectStorage.read
    monkeypatch.setattr(ObjectStorage, "read", lambda self, name, *end: names.add(name) or read(self, name, *end))
    write("1", with_scores(0, 1))
    upload("1_*")
    assert ranges(search(url, "0", top=1)) == [("1", 1, 2)]
    assert {name.partition("_")[0] for name in names} == {"clip/1"}


def test_the_viewer_has_the_same_hits() -> None:
    write_all(RANDOM)
    with serving(Path("out")) as address:
        spans = fetch_when_indexed(address, "api/features/0/search?text=4")["spans"]
    assert [(Path(span["name"]).stem, span["start"], span["end"]) for span in spans] == ranges(
        search("out", "4", top=24)
    )


def test_later_searches_read_only_new_outputs_and_those_with_hits(monkeypatch: pytest.MonkeyPatch) -> None:
    write_all(RANDOM)
    write("best", with_scores(1))
    search("out", "1")
    opened, local_path = set[str](), LocalStorage.local_path
    monkeypatch.setattr(LocalStorage, "local_path", lambda self, name: opened.add(name) or local_path(self, name))
    write("new", with_scores(0))
    assert ranges(search("out", "0", top=1)) == [("best", 0, 1)]
    assert {name for name in opened if name.endswith("_clip.npy")} == {"clip/new_clip.npy", "clip/best_clip.npy"}
    write("3", with_scores(0, 0.99))
    Path("out/clip/best_clip.json").unlink()
    assert ranges(search("out", "0", top=1)) == [("3", 1, 2)]


def test_damaged_outputs_are_reported(caplog: pytest.LogCaptureFixture) -> None:
    write_all(RANDOM[:2])
    Path("out/clip/0_clip.npy").write_bytes(b"damaged")
    assert {name for name, _, _ in ranges(search("out", "0"))} == {"1"}
    assert "not searched" in caplog.text and "0_clip" in caplog.text
    Path("out/clip/1_clip.npy").write_bytes(b"damaged")
    with pytest.raises(OutputError, match="--verify"):
        search("out", "0")


@pytest.mark.slow
def test_short_videos_of_any_length_rank_as_in_numpy_with_and_without_the_cache(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """There are enough videos for the listing to be cached, and for several blocks of the index."""
    monkeypatch.setenv("TORCH_HOME", str(Path("cache").resolve()))
    videos = [RANDOM[number % 20, number : number + 1 + number % 11] for number in range(220)]
    for number, embeddings in enumerate(videos):
        write(str(number), embeddings)
    for replacement in (videos[7], videos[7], np.eye(32, dtype=np.float32)[[3]]):
        if replacement is not videos[7]:
            videos[7] = replacement
            write("7", replacement)
        steps = [(-score, str(n), k) for n, video in enumerate(videos) for k, score in enumerate(cosines(video, 3))]
        expected = [(name, step, step + 1) for _, name, step in sorted(steps)[:30]]
        assert ranges(search("out", "3", top=30, merge=False)) == expected
    shutil.rmtree("cache")
    assert ranges(search("out", "3", top=30, merge=False)) == expected
