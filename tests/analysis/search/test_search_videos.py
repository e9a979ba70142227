"""Whole videos in `search` and `stack_features`, and the columns that hits keep from a table of queries."""

import csv
import datetime
import json
from fractions import Fraction
from pathlib import Path

import numpy as np
import pandas as pd
import pytest

from support.media.media_files import write_video
from support.outputs.viewer_run import write_features
from support.running import check_line, extract_colour
from video_features import SettingsError, Video, cut, extract, read_segment_table, search, stack_features

pytestmark = pytest.mark.usefixtures("installed_families")


@pytest.fixture(autouse=True)
def here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def videos():
    """Each video has three colors, for 0.4, 1.4 and 0.5 seconds."""
    Path("v").mkdir()
    for number, colors in enumerate(np.random.default_rng(0).integers(0, 256, (4, 3, 3))):
        frames = [np.full((48, 64, 3), color, np.uint8) for color in colors.repeat([4, 14, 5], axis=0)]
        write_video(Path(f"v/{number}.mp4"), frames, fps=Fraction(10))


def test_a_video_is_ranked_by_its_mean_and_not_by_its_best_frame():
    steps = {"query": [[1, 0]], "flash": [[1, 0], [0, 1], [0, 1], [0, 1]], "steady": [[4, 3], [4, 3]], "zero": [[0, 0]]}
    for name, vectors in steps.items():
        write_features(Path("out"), Path(f"{name}.mp4").resolve(), "net", np.float32(vectors), seconds=len(vectors))
    for _ in range(2):  # the second search reads the cache
        hits = search("out", like="query", per="video")
        assert [(Path(hit.path).stem, hit.end_seconds) for hit in hits] == [("query", 1), ("steady", 2), ("flash", 4)]
        assert [hit.score for hit in hits] == pytest.approx([1, 0.8, 1 / 10**0.5], abs=1e-6)


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize(
    "settings", [{"fps": 3}, {"fps": 3, "normalize": True}, {"min_change": 0.05}, {"keyframes": True}]
)
def test_means_equal_those_of_an_extraction_per_video(videos, settings):
    inputs = ["v/0.mp4", "v/1.mp4", Video("v/2.mp4", 0.25, 2)]
    extract_colour(inputs, "steps", **settings)
    extract_colour(inputs, "means", per="video", **settings)
    expected = stack_features("means")
    for source in ("steps", "means", extract(inputs, "colour", **settings)):
        stacked = stack_features(source, per="video")
        assert stacked.embeddings == pytest.approx(expected.embeddings, rel=1e-5)
        assert stacked.start_seconds == pytest.approx(expected.start_seconds)
        assert stacked.end_seconds == pytest.approx(expected.end_seconds)
        assert stacked.names.tolist() == expected.names.tolist()
    for example in ("v/0.mp4", "v/3.mp4"):  # the second is not in the folders
        hits, expected_hits = search("steps", like=example, per="video"), search("means", like=example)
        assert [hit.path for hit in hits] == [hit.path for hit in expected_hits] and len(hits) == 3
        assert [hit.score for hit in hits] == pytest.approx([hit.score for hit in expected_hits], abs=1e-5)


def test_means_keep_their_axes_and_skip_unmeasured_steps():
    tokens = np.float32([[[1, 2], [3, 4]], [[np.nan, 0], [0, 0]], [[3, 4], [5, 6]]])
    write_features(Path("out"), Path("a.mp4").resolve(), "net", tokens)
    assert stack_features("out", per="video").embeddings.tolist() == [[[2, 3], [4, 5]]]


def test_invalid_choices_are_refused():
    with pytest.raises(SettingsError, match="unknown per 'shot'"):
        stack_features("out", per="shot")
    with pytest.raises(SettingsError, match="unknown per 'shot'"):
        search("out", "a dog", per="shot")
    with pytest.raises(SettingsError, match="which said does not use"):
        search("out", said="dog", per="video")


def test_hits_keep_the_columns_of_their_query_and_are_cut_as_before(videos):
    extract_colour(fps=2)
    names = ["id", "path", "start", "end_frame", "fps", "score"]
    cells = [["1", "v/3.mp4", "1.5", "2", "5", "0.10"], ["2", "v/2.mp4", "0.5", "3", "5", "0.25"]]
    rows = [["like", *names], ["v/0.mp4", *cells[0]], ["v/1.mp4", *cells[1]]]
    Path("queries.csv").write_text("\n".join(map(",".join, rows)))
    check_line("search out --queries queries.csv --per video --top 1 -o hits.csv")
    header, *saved = csv.reader(Path("hits.csv").read_text().splitlines())
    assert header[-7:] == ["best_seconds", *(f"query_{name}" for name in names)]
    assert [row[-6:] for row in saved] == cells
    assert [Path(row.path).name for row in read_segment_table("hits.csv")] == ["0.mp4", "1.mp4"]
    assert [clip.frames for clip in cut("hits.csv", output="clips")] == [23, 23]


def test_any_cell_of_a_query_can_be_saved(videos):
    extract_colour(fps=2)
    rows = [{"like": "v/0.mp4", "answer": 1, "relevant": ["0", "2"]}, {"like": "v/1.mp4", "answer": "x"}]
    Path("queries.json").write_text(json.dumps(rows))
    hits = search("out", like="v/2.mp4", queries="queries.json", top=1, output="hits.parquet").to_dicts()
    assert [hit["query_answer"] for hit in hits] == [None, "1", "x"] and hits[1]["query_relevant"] == ["0", "2"]
    pd.DataFrame({"like": ["v/0.mp4"], "day": [datetime.date(2020, 1, 2)]}).to_parquet("queries.parquet")
    assert '"query_day": "2020-01-02"' in check_line("search out --queries queries.parquet --json")
