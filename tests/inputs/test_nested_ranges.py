"""`column_map="ranges=COLUMN"`, on tables in the form of ActivityNet, YouCook2, QVHighlights, Panda-70M and yt-dlp."""

import json
import tempfile
from pathlib import Path

import pandas as pd
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from support.warning_lists import assert_warnings, get_warnings
from video_features import SettingsError, read_list, read_segment_table


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def read(value, column_map, name="t.json"):
    Path(name).write_text(value if isinstance(value, str) else json.dumps(value))
    return read_rows(name, column_map)


def read_rows(file, column_map):
    table = read_segment_table(file, allow_names=True, column_map=column_map)
    return [(row.path, row.start_seconds, row.end_seconds, dict(row.columns)) for row in table]


def test_pairs_beside_sentences():
    video = {"duration": 9.0, "timestamps": [[0, 1.5], [1.2, 4]], "sentences": ["A.", "B."], "scores": [1, 2]}
    shared = {"duration": 9.0, "scores": [1, 2]}
    assert read({"v_a": video}, "ranges=timestamps,label=sentences") == [
        ("v_a", 0, 1.5, shared | {"sentences": "A.", "label": "A."}),
        ("v_a", 1.2, 4, shared | {"sentences": "B.", "label": "B."}),
    ]


def test_fields_come_before_the_outer_row():
    items = [{"segment": [1, 2], "id": 0, "label": "fry"}, {"segment": [3, 4], "id": 1}]
    database = {"a": {"label": "soup", "annotations": items}, "b": {"label": "tea", "annotations": []}, "c": {"n": 1}}
    assert read({"database": database}, "ranges=annotations") == [
        ("a", 1, 2, {"label": "fry", "id": 0}),
        ("a", 3, 4, {"label": "soup", "id": 1}),
    ]


def test_pairs_of_start_and_duration():
    rows = read([{"video": "a", "spans": [[1000, 3], [2000, 5]]}], "ranges=spans,start_ms=spans,duration_seconds=spans")
    assert [row[1:3] for row in rows] == [(1, 4), (2, 7)]


@pytest.mark.parametrize(
    ("cells", "entries", "message"),
    [
        ({"spans": [{"start": 1000, "end": 2000}]}, "start_ms=spans,end_ms=spans", "start_ms=FIELD"),
        ({"spans": [[1, 2], [3, 4]], "text": "['x', nan]"}, "label=text", "cannot read the list of labels"),
        ({"spans": [[1, 2]], "qid": 7}, "id=qid", "must be fields of the ranges"),
        ({"spans": [{"id": "s1", "start": 1}]}, "id=id", "call it id_2"),
    ],
)
def test_entry_that_cannot_apply_is_refused(cells, entries, message):
    with pytest.raises(SettingsError, match=message):
        read([{"id": "a"} | cells], f"ranges=spans,{entries}")


def test_field_with_the_name_of_the_video_column_can_be_mapped():
    Path("t.json").write_text(json.dumps([{"id": "a", "spans": [{"id": "s1", "start": 1}]}]))
    (video,) = read_list("t.json", column_map="ranges=spans,id=id_2", video_root="v/{id}.mp4")
    assert (Path(video.path).name, video.id) == ("a.mp4", "s1")


def test_chapters_of_one_video():
    chapters = [{"start_time": 0.0, "end_time": 5.0, "title": "Intro"}]
    info = {"id": "abc", "title": "Talk", "formats": [{"url": "https://host/1.mp4"}], "chapters": chapters}
    ((path, start, end, columns),) = read(info, "ranges=chapters,label=title")
    assert (path, start, end, columns["label"]) == ("abc", 0, 5, "Intro")


def test_outer_row_gives_the_video_but_no_times_or_names(caplog):
    outer = {"path": "a.mp4", "id": "x", "start": 50, "duration": 99}
    items = [{"begin": 1, "end": 2, "file": "thumbnail.gif"}, {"begin": 3}]
    rows = read([outer | {"events": items}], "ranges=events")
    assert [row[:3] for row in rows] == [("a.mp4", 1, 2), ("a.mp4", 3, None)]
    assert rows[0][3]["parent_id"] == "x"
    assert [video.id for video in read_list("t.json", column_map="ranges=events")] == [None, None]
    assert read([{"id": "a", "events": [{"id": 7, "start": 1, "end": 2}]}], "ranges=events") == [
        ("a", 1, 2, {"id_2": 7})
    ]


@pytest.mark.parametrize(
    ("column", "cell", "column_map"),
    [
        ("spans", "[['0:00:01.500', '0:00:02.000']]", ""),
        ("spans", "[(1.5, 2)]", ""),
        ("spans", "[1.5, 2]", ""),
        ("spans", "['1.5-2']", ""),
        ("spans_ms", "[[1500, 2000]]", ""),
        ("spans", "[[1500, 2000]]", ",start_ms=spans,end_ms=spans"),
        ("frames", "[[15, 20]]", ""),
        ("spans", "[{'a': 1500, 'b': 500}]", ",start_ms=a,duration_ms=b"),
    ],
)
def test_spellings_and_units(column, cell, column_map):
    rows = read(f'video,fps,{column}\na.mp4,10,"{cell}"\nb.mp4,10,\n', f"ranges={column}{column_map}", "t.csv")
    assert [row[:3] for row in rows] == [("a.mp4", 1.5, 2)]


@pytest.mark.parametrize(
    ("cells", "column_map", "problem"),
    [
        ({"r": [[1, 2]], "texts": ["a", "b"]}, "ranges=r,label=texts", "1 range, but 'texts' has 2 labels"),
        ({"r": [[1, 2, 3]]}, "ranges=r", "expected a start and an end"),
        ({"r": [{"name": "x"}]}, "ranges=r", "have no start or end"),
        ({"r": "[open('touched', 'w')]"}, "ranges=r", "expected a list"),
        ({"r": "[" * 100_000}, "ranges=r", "expected a list"),
        ({"r": [[1, 2]]}, "ranges=other", "no column 'other'"),
        ({"r": [[1, 2]], "qid": 5}, "ranges=r,id=qid", "no column 'qid'"),
    ],
)
def test_refusals(cells, column_map, problem):
    with pytest.raises(SettingsError, match=problem):
        read([{"video": "a.mp4", **cells}], column_map)
    assert not Path("touched").exists()


@pytest.mark.parametrize(
    ("cell", "advice"),
    [
        ([["0:01", "0:02"]], 'column_map="ranges=timestamp"'),
        ([{"start": 1, "end": 2}], 'column_map="ranges=timestamp"'),
        ([{"result": [{"value": {"start": 1, "end": 2}}]}], "convert it to a CSV"),
    ],
)
def test_without_the_entry_whole_videos_are_read(cell, advice, caplog):
    assert [row[:3] for row in read([{"video": "a.mp4", "timestamp": cell}], None)] == [("a.mp4", None, None)]
    assert_warnings(get_warnings(caplog), advice)


TEXTS = st.text("ab ,'\"[]é", min_size=1).map(lambda text: f"x{text}x")
RANGES = st.tuples(st.integers(0, 400), st.integers(1, 400), TEXTS).map(lambda r: (r[0] / 4, (r[0] + r[1]) / 4, r[2]))
VIDEOS = st.lists(st.lists(RANGES, max_size=3), min_size=1, max_size=4).filter(any)


def save(rows, path):
    frame = pd.DataFrame(rows)
    if path.suffix == ".json":
        frame.to_json(path, orient="records")
    else:
        getattr(frame, f"to_{path.suffix[1:]}")(path, index=False)
    return path


@pytest.mark.parametrize("suffix", ["json", "csv", "parquet"])
@settings(max_examples=20, deadline=None)
@given(videos=VIDEOS, has_objects=st.booleans())
def test_nested_table_equals_its_flat_form(suffix, videos, has_objects):
    flat, nested = [], []
    for number, ranges in enumerate(videos):
        outer = {"video": f"{number}.mp4", "duration": 300.5, "split": "val"}
        objects = [{"start": start, "end": end, "text": text} for start, end, text in ranges]
        flat += [outer | fields for fields in objects]
        pairs = {"spans": [[start, end] for start, end, _ in ranges], "text": [text for _, _, text in ranges]}
        nested.append(outer | ({"spans": objects} if has_objects else pairs))
    with tempfile.TemporaryDirectory() as folder:
        rows = read_rows(save(nested, Path(folder, f"nested.{suffix}")), "ranges=spans,label=text")
        assert rows == read_rows(save(flat, Path(folder, f"flat.{suffix}")), "label=text")
    assert [(start, end, cells["label"]) for _, start, end, cells in rows] == [
        one for ranges in videos for one in ranges
    ]
