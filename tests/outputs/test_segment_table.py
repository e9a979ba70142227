"""The segment table: what one command writes, the others and other programs read."""

import csv
import json
import pickle
from fractions import Fraction
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from pandas._libs.parsers import STR_NA_VALUES

from support.media.media_files import gray_frames, write_video
from support.platforms import require
from video_features import SegmentRow, SegmentTable, SettingsError, Video, cut, read_list, read_segment_table
from video_features.outputs.segments import parquet, write_segments

# The characters that start a formula, from OWASP's page on CSV injection, and text that Gnumeric converts.
CONVERTED_TEXTS = ["=1+1", "+1", "-1", "@SUM(A1)", "\t=1", " =1", "007", "3", "1e5", "1-2", "12:30", "50%", "TRUE"]
CONVERTED_TEXTS += ["Mar 3", "1 Jan 2020", "#N/A"]
OTHER_TEXTS = ["'tis", "'=1", "''007", 'a "b", c; d', "two lines\nsee notes.txt", "NA", "日本語", "3 dogs"]
# What a text on a screen may have, and what our readers look for in a line.
PIECES = [*"ab01.,;|'\"=+-@#e \té{[\r\u2028\x85", *["\n"] * 6, "intro.mp4", "/videos/0.mp4,1,2,", "https://a/b.wav"]
PIECES += ["path,start_seconds,end_seconds", "# ", "00:00:01,000 --> 00:00:02,000", "TITLE: "]
TEXTS = st.lists(st.sampled_from(PIECES), min_size=1, max_size=7).map("".join)


def table_of(texts):
    return SegmentTable(
        SegmentRow(f"/videos/{k}.mp4", k + 0.25, k + 1 / 3, {"text": text, "rank": k, "score": -k / 7, "keep": k > 1})
        for k, text in enumerate(texts)
    )


@pytest.mark.parametrize("format", ["csv", "json", "parquet"])
def test_columns_read_back_unchanged(format, tmp_path):
    table = table_of(CONVERTED_TEXTS + OTHER_TEXTS)
    table.save(tmp_path / "new" / f"table.{format}")
    read = read_segment_table(tmp_path / "new" / f"table.{format}")
    assert read == table
    assert [type(value) for value in read[0].columns.values()] == [str, int, float, bool]
    assert read_list(tmp_path / "new" / f"table.{format}")[1] == Video("/videos/1.mp4", 1.25, 1 + 1 / 3)


@pytest.mark.sample(quick=1)
@settings(max_examples=200, deadline=None)
@given(st.lists(TEXTS, min_size=1, max_size=3))
@example(["Downloads\nintro.mp4"])
@example(["Hi\n/videos/1.mp4,1.25,1.5,Bye", "a\r\nb\rc.mp4"])
@pytest.mark.parametrize("format", ["csv", "json", "parquet"])
def test_any_text_reads_back(format, tmp_path_factory, texts):
    table_of(texts).save(path := tmp_path_factory.getbasetemp() / f"texts.{format}")
    if format == "csv":
        with path.open(encoding="utf-8", newline="") as file:  # for other programs, only the apostrophe is added
            assert [row["text"].lstrip("'") for row in csv.DictReader(file)] == [text.lstrip("'") for text in texts]
    assert [row.text for row in read_segment_table(path)] == texts
    assert [video.path for video in read_list(path)] == [f"/videos/{k}.mp4" for k in range(len(texts))]


@pytest.mark.parametrize("text", ["Downloads\nintro.mp4", "Downloads\nintro.mp4, outro.mp4\n2 files"])
def test_text_with_file_names_needs_no_quoted_path(text, tmp_path):
    """Earlier releases and pandas quote only the cells that need it."""
    pd.DataFrame(table_of([text]).to_dicts()).to_csv(tmp_path / "table.csv", index=False)
    assert read_segment_table(tmp_path / "table.csv")[0].text == text


@pytest.mark.parametrize("second_row", ['b.mp4,2,3,Bye",7', 'b.mp4,2,3,Bye"', 'b.mp4,2,3\nc.mp4,4,5,12",7'])
def test_stray_quote_is_refused(second_row, tmp_path):
    (tmp_path / "table.csv").write_text(f'path,start_seconds,end_seconds,text,rank\na.mp4,0,1,"Hi,6\n{second_row}\n')
    with pytest.raises(SettingsError, match="a cell continues"):
        read_segment_table(tmp_path / "table.csv")


@pytest.mark.parametrize(
    "text",
    [
        'path,label\n"a.mp4","12 inch\nb.mp4,x\nc.mp4,tv 5"\n',
        'path,start_seconds,end_seconds,label\n"a, b.mp4",0,1,"\nb.mp4,2,3,"\n',
        'path,start_seconds,end_seconds,label,note\na.mp4,0,1,x,"open\nb.mp4,0,1,x\nc.mp4,0,1,5 inch"\n',
        'path,label,note\na.mp4,x,"open\nb.mp4,5 inch"\n',
    ],
)
def test_stray_quote_is_refused_beside_quoted_paths_and_short_rows(text, tmp_path):
    (tmp_path / "table.csv").write_text(text)
    with pytest.raises(SettingsError, match="a cell continues"):
        read_segment_table(tmp_path / "table.csv")


def test_column_name_of_several_lines_reads_back(tmp_path):
    table = SegmentTable([SegmentRow("/a.mp4", 0, 1, {'a "b"\nc': "x", "d": 2})])
    table.save(tmp_path / "table.csv")
    assert read_segment_table(tmp_path / "table.csv") == table


def test_metadata_of_clips_reads_back(tmp_path):
    video = write_video(tmp_path / "a.mp4", gray_frames(10))
    text = "Playlist\nb.mp4,0,1,c.mp4,0,1,2,3,Bye"
    cut([SegmentRow(str(video), 0, 0.2, {"text": text})], output=tmp_path / "clips")
    assert [row.text for row in read_segment_table(tmp_path / "clips" / "metadata.csv")] == [text]


def test_csv_marks_only_the_text_that_a_spreadsheet_would_convert(tmp_path):
    table_of([*CONVERTED_TEXTS, "'tis", "3 dogs"]).save(tmp_path / "table.csv")
    with (tmp_path / "table.csv").open(newline="") as file:
        rows = list(csv.DictReader(file))
    assert [row["text"] for row in rows] == [*(f"'{text}" for text in CONVERTED_TEXTS), "'tis", "3 dogs"]
    assert float(rows[1]["score"]) == -1 / 7


def test_names_are_escaped_only_where_they_are_formulas(tmp_path):
    table = SegmentTable(
        [SegmentRow("=a.mp4", columns={"id": "007", "=x": 1}), SegmentRow("b.mp4", 1, 2, {"id": "-b"})]
    )
    table.save(tmp_path / "table.csv")
    assert (tmp_path / "table.csv").read_text().splitlines() == [
        "path,start_seconds,end_seconds,id,'=x",
        "'=a.mp4,,,007,1",
        "b.mp4,1,2,'-b,",
    ]
    assert read_segment_table(tmp_path / "table.csv") == table
    assert read_list(tmp_path / "table.csv") == [row.to_video() for row in table]


def write_column(path, name, cells):
    path.write_text(f"path,start,end,{name}\n" + "".join(f"a.mp4,0,1,{cell}\n" for cell in cells), encoding="utf-8")
    return path


@pytest.mark.sample(quick=38, ci=38)
@pytest.mark.parametrize(
    "cell",
    [
        *sorted(STR_NA_VALUES),
        *[
            "1E-3",
            "0.10",
            "+5",
            ".5",
            "5.",
            "-0",
            "1e5",
            "00.5",
            "inf",
            "-Infinity",
            "TRUE",
            "false",
            "none",
            "Na",
            "-",
            "1_0",
            "0x1",
            "1e",
            "٣",
        ],
    ],
)
@pytest.mark.parametrize("other", ["0.1", "2", "True", "walk"])
def test_columns_are_typed_as_by_pandas(cell, other, tmp_path):
    path = write_column(tmp_path / "table.csv", "x", [other, cell])
    expected = [None if pd.isna(value) else value for value in pd.read_csv(path)["x"].tolist()]
    if (other, cell) == ("walk", ""):  # among texts, it stays a text
        expected[1] = ""
    assert [row.x for row in read_segment_table(path)] == expected


@pytest.mark.parametrize(
    ("name", "cells"),
    [("take", ["007", "12"]), ("video_id", ["NA", "1e5"]), ("post", ["12345678901234567890123", "1"])],
)
def test_names_and_codes_stay_text(name, cells, tmp_path):
    assert [row.columns[name] for row in read_segment_table(write_column(tmp_path / "t.csv", name, cells))] == cells


def test_video_named_like_a_missing_value(tmp_path):
    (tmp_path / "t.csv").write_text("path,id\nNA,NA\na.mp4,NA\na.mp4,'NA\n")
    table = read_segment_table(tmp_path / "t.csv")
    assert [(row.path, row.id) for row in table] == [("NA", "NA"), ("a.mp4", None), ("a.mp4", "NA")]
    table.save(tmp_path / "again.csv")
    assert read_segment_table(tmp_path / "again.csv") == table


@pytest.mark.parametrize("cells", [["1.10", "1.1", "2", "1E-3", "#N/A", "-inf"], ["TRUE", "NA"], ["walk", "None"]])
def test_csv_keeps_the_spelling_of_cells(cells, tmp_path):
    read_segment_table(write_column(tmp_path / "t.csv", "x", cells)).save(tmp_path / "again.csv")
    with (tmp_path / "again.csv").open(newline="") as file:
        assert [row["x"] for row in csv.DictReader(file)] == cells


def test_parquet_keeps_infinity(tmp_path):
    read_segment_table(write_column(tmp_path / "t.csv", "x", ["-inf", "1"])).save(tmp_path / "t.parquet")
    assert pd.read_parquet(tmp_path / "t.parquet")["x"].tolist() == [-np.inf, 1]


def test_strings_among_the_numbers_of_json_are_converted(tmp_path):
    (tmp_path / "t.json").write_text(json.dumps([{"path": "a.mp4", "x": x} for x in (0.5, "NA", "1E-3", np.nan)]))
    assert [row.x for row in read_segment_table(tmp_path / "t.json")] == [0.5, None, 0.001, None]


def test_other_programs_read_numpy_values_and_missing_ones(tmp_path):
    values = [np.float32(0.1), float("nan"), None]
    table = SegmentTable(SegmentRow("a.mp4", np.float64(0), 1, {"score": value}) for value in values)
    table.save(tmp_path / "table.json")
    assert [row["score"] for row in json.loads((tmp_path / "table.json").read_text())] == [0.1, None, None]
    table.save(tmp_path / "table.parquet")
    pd.testing.assert_frame_equal(pd.read_parquet(tmp_path / "table.parquet"), table.to_pandas(), check_dtype=False)


def test_parquet_column_takes_its_type_from_all_row_groups(tmp_path, monkeypatch):
    monkeypatch.setattr(parquet, "ROW_GROUP_SIZE", 1)
    rows = (SegmentRow("a.mp4", 0, 1, {"x": value}) for value in (None, 1, 2.5))
    write_segments(rows, tmp_path / "table.parquet")
    assert pd.read_parquet(tmp_path / "table.parquet")["x"].tolist()[1:] == [1.0, 2.5]


@pytest.mark.parametrize(
    ("name", "content", "columns"),
    [
        ("t.csv", "video;start;duration;label;ID\nv.mp4;1,5;2;run;007\n", {"id": "007", "duration": 2, "label": "run"}),
        ("t.csv", "path,start_seconds,end_seconds,source_path\nv.mp4,1.5,3.5,b.mov\n", {"source_path": "b.mov"}),
        ("t.csv", "path,start,end,label,label\nv.mp4,1.5,3.5,a,b\n", {"label": "a", "label_2": "b"}),
        ("v.txt", "1.500000\t3.500000\tbird song\n", {"label": "bird song"}),
        ("v.srt", "1\n00:00:01,500 --> 00:00:03,500\n<i>Hello</i>\nthere\n\n", {"text": "Hello there"}),
        ("v.vtt", "WEBVTT\n\n00:01.500 --> 00:03.500\n<v Ann>1 &lt; 2\n\nNOTE no text\n", {"text": "1 < 2"}),
    ],
)
def test_foreign_tables_keep_their_further_columns(name, content, columns, tmp_path):
    (tmp_path / "v.mp4").touch()
    (tmp_path / name).write_text(content)
    table = read_segment_table(tmp_path / name, video_root=tmp_path)
    (row,) = table
    assert Path(row.path) == tmp_path / "v.mp4" and row == SegmentRow(row.path, 1.5, 3.5, columns)


@pytest.mark.parametrize("format", ["csv", "json", "parquet"])
def test_empty_table_reads_back(format, tmp_path):
    SegmentTable(columns=["label"]).save(tmp_path / f"table.{format}")
    assert len(read_segment_table(tmp_path / f"table.{format}")) == 0


def test_table_is_saved_to_and_read_from_object_storage():
    table_of(["a"]).save("memory://segment-tables/table.csv")
    assert read_segment_table("memory://segment-tables/table.csv") == table_of(["a"])
    with pytest.raises(SettingsError, match=r"other\.csv: no such file"):
        read_segment_table("memory://segment-tables/other.csv")


def test_timeline_takes_a_missing_rate_and_end_from_the_video(tmp_path):
    video = write_video(tmp_path / "a.mp4", gray_frames(20), fps=Fraction(10))
    require("opentimelineio")
    SegmentTable([SegmentRow(str(video), 0.5)]).save(tmp_path / "table.otio")
    (clip,) = require("opentimelineio").adapters.read_from_file(str(tmp_path / "table.otio")).find_clips()
    start, duration = clip.source_range.start_time, clip.source_range.duration
    assert (start.rate, start.value, duration.value) == (10, 5, 15)


def test_failed_save_keeps_the_previous_file(tmp_path):
    (tmp_path / "table.parquet").write_text("previous")
    with pytest.raises(SettingsError, match="one type"):
        table_of(["a", 1]).save(tmp_path / "table.parquet")
    with pytest.raises(SettingsError, match=r"use one of \.csv"):
        table_of(["a"]).save(tmp_path / "table.xml")
    assert [(path.name, path.read_text()) for path in tmp_path.iterdir()] == [("table.parquet", "previous")]


def test_rows_have_their_columns_as_attributes():
    table = pickle.loads(pickle.dumps(table_of(["a", "b"])))
    assert table[1:][0].text == "b"
    with pytest.raises(AttributeError, match="text, rank, score"):
        _ = table[0].label
