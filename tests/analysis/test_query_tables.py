"""Tables of queries as spreadsheets save them, with further columns that mean nothing to `search`."""

import csv

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from video_features.analysis.search.query_parsing import read_queries
from video_features.outputs.segments import SegmentRow, SegmentTable, parquet


@pytest.mark.parametrize(("suffix", "separator"), [("csv", ","), ("tsv", "\t")])
@pytest.mark.parametrize(
    ("header", "row", "num_warnings"),
    [
        (["query", ""], ["a dog", ""], 0),
        (["query", "", ""], ["a dog", "", "check this one"], 1),
        (["", "Query"], ["0", "a dog"], 0),
        (["[id]", "query"], ["1", "a dog"], 0),
        (["query", "who; when; why"], ["a dog", "me"], 0),
        (["notes\n(optional)", "query"], ["none", "a dog"], 0),
        (["query", "expected"], ["a dog", "a.mp4\nb.mp4"], 0),
        (["query", "expected"], ["a dog", "a.mp4\na cat,b.mp4\tc.mp4"], 1),  # perhaps a row, after a stray quote
        (["query", "query"], ["a dog", "a cat"], 1),
    ],
)
def test_other_columns_are_ignored(header, row, num_warnings, suffix, separator, tmp_path, caplog):
    path = tmp_path / f"queries.{suffix}"
    with path.open("w", newline="") as file:
        csv.writer(file, delimiter=separator).writerows([header, row])
    assert [query.label for query in read_queries(path)] == ["a dog"]
    assert len(caplog.messages) == num_warnings


@pytest.mark.parametrize("title", ["Query, by Bob;;", '"An unclosed title'])
def test_title_is_not_taken_for_the_header(title, tmp_path):
    path = tmp_path / "queries.csv"
    path.write_text(f"{title}\nid;query;notes\n1;a dog;none\n")
    assert [query.label for query in read_queries(path)] == ["a dog"]


@pytest.mark.parametrize("row", ['a.mp4, "a dog, running", 3', 'a.mp4 ,"a dog, running",3 '])
def test_spaces_around_cells_are_no_part_of_them(row, tmp_path):
    (tmp_path / "queries.csv").write_text(f"file, query, fold\n{row}\n")
    (query,) = read_queries(tmp_path / "queries.csv")
    assert (query.label, query.columns) == ("a dog, running", {"query_file": "a.mp4", "query_fold": 3})


def test_embedded_files_are_left_out(tmp_path):
    file = {"bytes": bytes(1000), "path": "a.mp4"}
    row = {"query": "a dog", "video": file, "frames": [bytes(1000)], "audio": [0.25] * 48_000}
    pq.write_table(pa.Table.from_pylist([row]), tmp_path / "queries.parquet")
    (query,) = read_queries(tmp_path / "queries.parquet")
    assert list(query.columns.values()) == [{"bytes": None, "path": "a.mp4"}, [None], None]


@pytest.mark.parametrize("group_size", [1, 100])
@pytest.mark.parametrize(
    ("cells", "saved"),
    [
        ([[1], [2.5]], [[1.0], [2.5]]),
        ([{"a": 1}, {"b": "x"}], [{"a": 1, "b": None}, {"a": None, "b": "x"}]),
        ([{}, None], ["{}", None]),
        ([[1, "a"], []], ['[1, "a"]', "[]"]),
        ([{"a": 1}, {"a": [{}]}], ['{"a": 1}', '{"a": [{}]}']),
    ],
)
def test_nested_cells_are_saved_as_parquet(cells, saved, group_size, tmp_path, monkeypatch):
    monkeypatch.setattr(parquet, "ROW_GROUP_SIZE", group_size)
    SegmentTable(SegmentRow("a.mp4", 0, 1, {"query_meta": cell}) for cell in cells).save(tmp_path / "hits.parquet")
    assert pq.read_table(tmp_path / "hits.parquet")["query_meta"].to_pylist() == saved
