"""Tables of queries as spreadsheets save them, with further columns that mean nothing to `search`."""

import csv

import pytest

from video_features.analysis.search.query_parsing import read_queries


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
