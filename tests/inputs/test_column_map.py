"""`column_map`: naming a table's columns, in every format and every command."""

import pickle
from fractions import Fraction
from pathlib import Path
from typing import Any

import pandas as pd
import pytest
from click.testing import CliRunner

from support.media.media_files import gray_frames, write_video
from video_features import SettingsError, cut, extract, load, load_features, read_list, read_segment_table, table
from video_features.cli.main import cli

THUMOS = "video-name,t-init,t-end,f-init,f-end,frame-rate\na.mp4,1.5,2.5,15,25,10\n"
MAP = "path=loc,start_seconds=p,end_seconds=q"


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def read(text: str, column_map: Any = None, **options: Any) -> list[tuple[str, float | None, float | None]]:
    Path("table").write_text(text)
    videos = read_list("table", column_map=column_map, **options)
    return [(video.path, video.start_seconds, video.end_seconds) for video in videos]


def run(line: str) -> None:
    result = CliRunner().invoke(cli, line)
    assert result.exit_code == 0, result.output


@pytest.mark.parametrize(
    ("text", "column_map"),
    [
        (THUMOS, {"start_seconds": "t-init", "end_seconds": "t-end"}),
        (THUMOS, "start_frame=f-init, end_frame=f-end"),
        ('{"file": "a.mp4", "start": 15, "end": 25, "p": 1.5, "q": 2.5}', "start_seconds=p,end_seconds=q"),
        ("path,start_seconds,end_seconds\na.mp4,1500,1000\n", "start_ms=start_seconds,duration_ms=end_seconds"),
        ("path,p,end_seconds\na.mp4,1.5,2.5\n", "start_seconds=p"),
        ("path,loc,folder,start,end\nb.mp4,a.mp4,x,1.5,2.5\n", "path=loc"),
        ("path,p,q,hz\na.mp4,3,5,2\n", "start_frame=p,end_frame=q,fps=hz"),
        ("path,when\na.mp4,1.5-2.5\n", "start_seconds=when,end_seconds=when"),
        ("path,time,time\na.mp4,1.5,2.5\n", "start_seconds=time,end_seconds=time_2"),
        ("loc;p, s;q, s\na.mp4;1,5;2,5\n", "path=loc,start_seconds=p, s,end_seconds=q, s"),
        ("A title\n\nloc\tp\tq\na.mp4\t1.5\t2.5\n", MAP),
        ("# loc p q\na.mp4 1.5 2.5\n", MAP),
        ('{"version": 1, "data": [{"loc": "a.mp4", "p": 1.5, "q": 2.5}]}', MAP),
        ('{"loc": {"0": "a.mp4"}, "p": {"0": 1.5}, "q": {"0": 2.5}}', MAP),
    ],
)
def test_mapped_columns_are_read(text: str, column_map: Any, caplog: pytest.LogCaptureFixture) -> None:
    assert read(text, column_map) == [("a.mp4", 1.5, 2.5)]
    assert not caplog.text


@pytest.mark.parametrize(
    ("text", "column_map"),
    [
        ("LOC,P,Q\na.mp4,1.5,2.5\n", MAP),
        ("Loc;p;Q\na.mp4;1,5;2,5\n", MAP),
        ("# LOC P Q\na.mp4 1.5 2.5\n", MAP),
        ("LOC start end\na.mp4 1.5 2.5\n", "path=loc"),
        ("loc,p,q\na.mp4,1.5,2.5\n", "path=LOC,start_seconds=P,end_seconds=Q"),
        ("path,P,Q,HZ\na.mp4,3,2,2\n", "start_frame=p,duration_frames=q,fps=hz"),
        ("path,TIME,TIME\na.mp4,1.5,2.5\n", "start_seconds=time,end_seconds=time_2"),
        ('{"LOC": "a.mp4", "P": 1.5, "Q": 2.5}', MAP),
        ('{"version": 1, "data": [{"Loc": "a.mp4", "P": 1.5, "Q": 2.5}]}', MAP),
        ('{"LOC": {"0": "a.mp4"}, "P": {"0": 1.5}, "Q": {"0": 2.5}}', MAP),
        ('path,TIMESTAMPS\na.mp4,"[[1.5, 2.5]]"\n', "ranges=timestamps"),
        ('path,SPANS\na.mp4,"[[1500, 2500]]"\n', "ranges=spans,start_ms=spans,end_ms=spans"),
        ('{"LOC": "a.mp4", "PARTS": [{"P": 1.5, "Q": 2.5}]}', f"{MAP},ranges=parts"),
        ('{"a.mp4": {"PARTS": [[1.5, 2.5]]}}', "ranges=parts"),
        # An exact name comes first.
        ("loc,P,p,q\na.mp4,0,1.5,2.5\n", MAP),
        ('{"loc": "a.mp4", "P": 0, "parts": [{"p": 1.5, "q": 2.5}]}', f"{MAP},ranges=parts"),
        ('{"LOC": "b.mp4", "data": [{"loc": "a.mp4", "p": 1.5, "q": 2.5}]}', MAP),
        # A title is not the header.
        ("Film, 1999\nfilm,start,end\na.mp4,1.5,2.5\n", "path=film"),
        ("Film list\nFILM,start,end\na.mp4,1.5,2.5\n", "path=film"),
    ],
)
def test_mapped_columns_may_differ_in_case(text: str, column_map: str, caplog: pytest.LogCaptureFixture) -> None:
    assert read(text, column_map) == [("a.mp4", 1.5, 2.5)]
    assert not caplog.text


@pytest.mark.parametrize("header", ["LOC", "VIDEO"])
def test_only_column_may_differ_in_case(header: str) -> None:
    assert read(f"{header}\na.mp4\n", f"path={header.lower()}") == [("a.mp4", None, None)]


@pytest.mark.parametrize("name", ["t.csv", "t.jsonl", "t.parquet", "t.xlsx"])
def test_case_is_ignored_in_every_format(name: str) -> None:
    frame = pd.DataFrame([{"LOC": "a.mp4", "KEY": "first", "SPANS": "[[1.5, 2.5]]", "WORDS": '["tea"]'}])
    if name == "t.csv":
        frame.to_csv(name, index=False)
    elif name == "t.jsonl":
        frame.to_json(name, orient="records", lines=True)
    elif name == "t.parquet":
        frame.to_parquet(name)
    else:
        with pd.ExcelWriter(name) as workbook:
            pd.DataFrame({"video": ["other.mp4"]}).to_excel(workbook, sheet_name="other", index=False)
            frame.to_excel(workbook, sheet_name="labels", index=False)
    (row,) = read_segment_table(name, column_map="path=loc,ranges=spans,label=words")
    assert (row.path, row.start_seconds, row.end_seconds, row.columns["label"]) == ("a.mp4", 1.5, 2.5, "tea")
    (video,) = read_list(name, column_map="path=loc,id=key,start_seconds=,end_seconds=")
    assert (video.path, video.id) == ("a.mp4", "first")


def test_no_other_time_is_guessed(caplog: pytest.LogCaptureFixture) -> None:
    assert read(THUMOS, "start_seconds=t-init") == [("a.mp4", 1.5, None)]
    assert read("path,start,q\na.mp4,1,2\n", "end_seconds=q") == [("a.mp4", None, 2)]
    assert "names no end" in caplog.text and "names no start" in caplog.text


def test_json_objects_may_omit_a_mapped_key() -> None:
    text = '{"loc": "a.mp4", "p": 1}\n{"loc": "b.mp4", "p": 2, "q": 3}'
    assert read(text, MAP) == [("a.mp4", 1, None), ("b.mp4", 2, 3)]


def test_mapped_id_and_label_replace_columns_of_these_names() -> None:
    Path("table").write_text("path,id,key,label,text\na.mp4,1,first,3,tea\n")
    (row,) = read_segment_table("table", column_map="id=key,label=text")
    assert row.columns == {"id": "first", "label": "tea", "text": "tea"}


@pytest.mark.parametrize(
    ("text", "column_map", "message"),
    [
        (THUMOS, None, "columns are 'video-name', 't-init', .* column_map=.start_seconds=COLUMN,end_seconds=COLUMN"),
        (THUMOS, "start_seconds=t0,end_seconds=t-end", "no column 't0'; .*'t-init'.*=COLUMN,end_seconds=t-end"),
        ("loc,p,q\na.mp4,1,2\n", None, "columns are 'loc', 'p', 'q'; .*path=COLUMN"),
        ("videoLoc,videoID\na.mp4,0\n", None, "columns are 'videoLoc', 'videoID'; .*path=COLUMN"),
        ("Frame\tPhase\n0\tOpening\n", None, "one row per frame, convert it"),
        ("LOC,Loc\na.mp4,b.mp4\n", "path=loc", "no column 'loc'; the table's columns are 'LOC', 'Loc'"),
        ("LOC,LOC\na.mp4,b.mp4\n", "path=loc", "two columns are called 'LOC'"),
        ("path,T\na.mp4,1\n", "start_seconds=t,end_seconds=T", "no column 't'"),
        ("a.mp4\n", "path=loc", "no column 'loc', and it was read as a list"),
        (THUMOS, "start=t-init", "unknown key 'start'; the keys are .*start_seconds"),
        (THUMOS, {"t-init": "start_seconds"}, "the key comes first: start_seconds=t-init"),
        (THUMOS, "end_seconds=t-end,end_frame=f-end", "both define the end"),
        (THUMOS, "path", "needs a column for each key"),
    ],
)
def test_mistakes_are_explained(text: str, column_map: Any, message: str) -> None:
    with pytest.raises(SettingsError, match=message):
        read(text, column_map)


@pytest.mark.parametrize("header", ["path|start|end", "path|start_frame|end_frame"])
def test_precut_accepts_minus_one(header: str) -> None:
    assert read(f"{header}\na.mp4|-1|-1\n", precut=True) == [("a.mp4", None, None)]


@pytest.fixture
def annotated(installed_families: None) -> None:
    write_video(Path("a.mp4"), gray_frames(10), fps=Fraction(10))
    Path("t.csv").write_text("loc,p,q\na.mp4,0.2,0.4\n")


def test_commands_take_the_map(annotated: None) -> None:
    Path("list.txt").write_text("a.mp4\n")
    run(f"extract colour --from-list t.csv --column-map {MAP} -o rows")
    run(f"extract colour --from-list list.txt --segments t.csv --column-map {MAP} -o segments")
    (config,) = Path("segments").rglob("*.yaml")
    run(f"extract --config {config.as_posix()} a.mp4 -o repeated")
    for folder in ("rows", "segments", "repeated"):
        assert load_features(folder).start_seconds == pytest.approx([0.2, 0.3])
    assert [row.end_seconds for row in table("rows", segments="t.csv", column_map=MAP)] == [0.4]
    assert len(cut("t.csv", output="clips", column_map=MAP)) == 1


def test_loaded_extractor_keeps_the_map(annotated: None) -> None:
    extractor = pickle.loads(pickle.dumps(load("colour", segments="t.csv", column_map=MAP)))
    (outcome,) = extract("a.mp4", extractor)
    assert outcome.features is not None and outcome.features.start_seconds == pytest.approx([0.2, 0.3])
    with pytest.raises(SettingsError, match="column_map needs a table"):
        extract("a.mp4", "colour", column_map=MAP)


@pytest.mark.parametrize(
    ("text", "column_map", "times"),
    [
        ("path,start,end\na.mp4,1,2\n", "start_seconds=,end_seconds=", (None, None)),
        ("path,start_seconds,end_seconds\na.mp4,1,2\n", "end_seconds=", (1, None)),
        ("path,onset,offset\na.mp4,1,2\n", {"start_seconds": ""}, (None, 2)),
        ("path,start,duration\na.mp4,1,60\n", "duration_seconds=,end_seconds=", (1, None)),
        ("path,start,end,p\na.mp4,1,9,2\n", "start_seconds=start,end_seconds=,duration_seconds=p", (1, 3)),
        ("path,p,end_seconds\na.mp4,1,2\n", "start_seconds=p,end_seconds=", (1, None)),
        ("path,start,end,first_frame,last_frame\na.mp4,1,2,0,1\n", "start_frame=,end_frame=", (1, 2)),
        ("path,start_frame,end_frame,fps\na.mp4,10,20,5\n", {"fps": None}, (1, 2)),
        ("path,time\na.mp4,12:30\n", "start_seconds=,end_seconds=", (None, None)),
        ("path,actions\na.mp4,c092 0.0 1.5\n", "start_seconds=,end_seconds=", (None, None)),
        ("path,id,id,start,end\na.mp4,x/y,z,1,2\n", "id=", (1, 2)),
    ],
)
def test_empty_entry_rules_out_a_meaning(
    text: str, column_map: Any, times: tuple[Any, Any], caplog: pytest.LogCaptureFixture
) -> None:
    assert read(text, column_map, source_fps=10) == [("a.mp4", *times)]
    assert not caplog.text


def test_empty_path_makes_a_label_file(annotated: None) -> None:
    Path("a.csv").write_text("file,start,end\nnotes.txt,0.2,0.4\n")
    (video,) = read_list("a.csv", column_map="path=")
    assert (Path(video.path).name, video.start_seconds) == ("a.mp4", 0.2)


def test_id_column_that_holds_an_animal(annotated: None) -> None:
    Path("t.csv").write_text("path,start,end,id\na.mp4,0,0.2,rat\na.mp4,0.2,0.4,rat\n")
    refused = CliRunner().invoke(cli, "extract colour --from-list t.csv -o refused")
    assert refused.exit_code == 1 and "--column-map id=" in refused.output

    names = ["a_0_0.2", "a_0.2_0.4"]
    Path("c.yaml").write_text("column_map:\n  id:\n")
    run("extract colour --from-list t.csv --column-map id= -o option")
    run("extract colour --from-list t.csv --config c.yaml -o config")
    rows = read_segment_table("t.csv", column_map="id=")
    assert [row.id for row in rows] == ["rat", "rat"]
    assert [outcome.status for outcome in extract(rows, "colour", output="rows")] == ["done", "done"]
    for folder in ("option", "config", "rows"):
        assert [load_features(folder, video=name).start_seconds[0] for name in names] == pytest.approx([0, 0.2])
    assert all(clip.file.name.startswith("a_") for clip in cut("t.csv", output="clips", column_map="id="))


@pytest.mark.parametrize("text", ["path,id\na.mp4,x/y\n", "path,id,ID\na.mp4,1,2\n"])
def test_errors_about_ids_suggest_the_empty_entry(text: str) -> None:
    with pytest.raises(SettingsError, match='column_map="id="'):
        read(text)
