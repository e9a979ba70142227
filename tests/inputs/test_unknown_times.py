"""Tables whose times are in columns that are not recognized."""

import json
import re
import shutil
from pathlib import Path
from typing import Any

import pytest

from support.media.media_files import gray_frames, write_video
from video_features import SettingsError, cut, plan, read_list

Range = tuple[float | None, float | None]


@pytest.fixture(autouse=True)
def video(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    write_video(Path("a.mp4"), 2 * list(gray_frames(25)))  # 2 s


def read_range(**options: Any) -> Range:
    (video,) = read_list("table", **options)
    return video.start_seconds, video.end_seconds


def cut_ranges(output: str, **options: Any) -> list[Range]:
    return [(clip.start_seconds, clip.end_seconds) for clip in cut("table", output=output, **options)]


def list_suggested_maps(error: pytest.ExceptionInfo[SettingsError]) -> list[str]:
    return re.findall(r'column_map="([^"]*)"', str(error.value))


def list_ranges(**options: Any) -> list[Range]:
    return [(video.start_seconds, video.end_seconds) for video in read_list("table", **options)]


def refuse_in_both(**options: Any) -> list[str]:
    """Check that `extract` and `cut` refuse the table alike, and return the maps that they suggest."""
    with pytest.raises(SettingsError) as of_extract:
        read_list("table", **options)
    with pytest.raises(SettingsError) as of_cut:
        cut_ranges("clips", **options)
    assert str(of_extract.value) == str(of_cut.value)
    return list_suggested_maps(of_cut)


@pytest.mark.parametrize(
    ("text", "as_range", "as_other"),
    [
        ("video,t1,t2\na.mp4,0.4,1.2", (0.4, 1.2), (None, 0.4)),
        ("video,st,end\na.mp4,0.4,1.2", (0.4, 1.2), (None, 1.2)),
        ("video,rank,start,ed\na.mp4,7,0.4,1.2", (0.4, 1.2), (0.4, None)),
        ("video,start_ms,ed\na.mp4,400,1200", (0.4, 1.2), (0.4, None)),
        ('[{"video": "a.mp4", "t1": 0.4, "t2": 1.2}]', (0.4, 1.2), (None, 0.4)),
    ],
)
def test_one_time_beside_an_unknown_number_is_refused(text: str, as_range: Range, as_other: Range) -> None:
    Path("table").write_text(text)
    with pytest.raises(SettingsError, match="may be where a segment starts and ends") as error:
        read_range()
    assert [read_range(column_map=column_map) for column_map in list_suggested_maps(error)] == [as_range, as_other]
    assert read_range(precut=True) == (None, None)


@pytest.mark.parametrize("open_end", ["", "n/a", "-1"])
def test_open_end_does_not_reverse_the_suggested_map(open_end: str) -> None:
    Path("table").write_text(f"video,t1,t2\na.mp4,0.4,1.2\na.mp4,1.2,{open_end}")
    with pytest.raises(SettingsError) as error:
        read_list("table")
    assert list_suggested_maps(error)[0] == "start_seconds=t1,end_seconds=t2"


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("audiocap_id,video,start_time,caption\n91139,a.mp4,1,Rain", (1, None)),
        ("video,start,label,score\na.mp4,1,3,0.5", (1, None)),
        ("video,start,end,rank\na.mp4,1,2,3", (1, 2)),
        (",video,end\n0,a.mp4,1", (None, 1)),
        ("video,participant,trial\na.mp4,1,2", (None, None)),
        ("video,start_year,label\na.mp4,1999,2", (None, None)),
    ],
)
def test_other_numbers_are_no_times(text: str, expected: Range) -> None:
    Path("table").write_text(text)
    assert read_range() == expected


@pytest.mark.parametrize(
    "text",
    [
        "video,st,ed\na.mp4,0.4,1.2",
        "video,ed,rank,st\na.mp4,1.2,7,0.4",
        "video,a,b\na.mp4,0.4,1.2",
        "video,t_a,t_b\na.mp4,0.4,1.2",
        "video,st,duration\na.mp4,0.4,0.8",
        "video,pos,duration_ms\na.mp4,0.4,800",
        "video,label_start,label_end\na.mp4,0.4,1.2",
    ],
)
def test_extract_and_cut_give_no_whole_video_for_a_row_with_times(text: str) -> None:
    Path("table").write_text(text)
    with_times, without_times = refuse_in_both()
    assert cut_ranges("ranges", column_map=with_times) == [read_range(column_map=with_times)] == [(0.4, 1.2)]
    assert cut_ranges("whole", column_map=without_times) == cut_ranges("precut", precut=True) == [(0, 2)]
    assert read_range(column_map=without_times) == read_range(precut=True) == (None, None)


@pytest.mark.parametrize("header", ["ESV,EDV", "funny,scary", "bmi,duration", "bmi,duration_s"])
def test_measurements_may_be_times_only_if_a_video_has_several(header: str) -> None:
    """EchoNet's table has the heart's smallest and largest volume, once per video."""
    shutil.copy("a.mp4", "b.mp4")
    Path("table").write_text(f"video,{header}\na.mp4,14.88,69.21\nb.mp4,40.38,98.74")
    assert (list_ranges(), cut_ranges("whole")) == (2 * [(None, None)], 2 * [(0, 2)])
    Path("table").write_text(f"video,{header}\na.mp4,0.2,0.4\na.mp4,0.4,1.2")
    with_times, _ = refuse_in_both()
    assert [start for start, _ in list_ranges(column_map=with_times)] == [0.2, 0.4]


def test_whole_numbers_may_be_times_if_a_video_has_several() -> None:
    shutil.copy("a.mp4", "b.mp4")
    Path("table").write_text("video,a,b,text\na.mp4,0,1,Hi\na.mp4,0,1,Hello\nb.mp4,1,2,Bye")
    assert (list_ranges(), cut_ranges("whole")) == (3 * [(None, None)], 3 * [(0, 2)])
    Path("table").write_text("video,a,b\na.mp4,0,1\n" + 30 * "b.mp4,0,1\n" + "a.mp4,1,2")
    with_times, _ = refuse_in_both()
    assert list_ranges(column_map=with_times) == 31 * [(0, 1)] + [(1, 2)]


@pytest.mark.parametrize(
    ("text", "options"),
    [
        ("video,start,title\na.mp4,0,Intro\na.mp4,1,End", {}),
        ("video,start_ms\na.mp4,0\na.mp4,1000", {}),
        ("video,t\na.mp4,0\na.mp4,1", {"column_map": "start_seconds=t"}),
        ('{"video": "a.mp4", "start": 0}\n{"video": "a.mp4", "start": 1, "title": "End"}', {}),
    ],
)
def test_several_starts_of_a_video_need_ends(text: str, options: dict[str, str]) -> None:
    Path("table").write_text(text)
    (to_the_end,) = refuse_in_both(**options)
    assert cut_ranges("clips", column_map=to_the_end) == [(0, 2), (1, 2)]
    assert list_ranges(precut=True, **options) == 2 * [(None, None)]
    with pytest.raises(SettingsError, match="a start, but no end"):
        plan("a.mp4", "quality", segments="table", **options)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("video,start,caption\na.mp4,1,Rain\na.mp4,1,Drops", [(1, None), (1, None)]),
        ("video,start\na.mp4,1\nb.mp4,0", [(1, None), (0, None)]),
        ("video,start,end\na.mp4,0,\na.mp4,1,", [(0, None), (1, None)]),
        ('{"video": "a.mp4", "start": 0, "end": 1}\n{"video": "a.mp4", "start": 1}', [(0, 1), (1, None)]),
        ("video,start,end,duration\na.mp4,0,NA,1\na.mp4,1,2,NA", [(0, 1), (1, 2)]),
    ],
)
def test_ends_that_may_be_left_out(text: str, expected: list[Range]) -> None:
    Path("table").write_text(text)
    assert list_ranges() == expected


@pytest.mark.parametrize(
    "text",
    [
        'video,event\na.mp4,"{""st"": 0.4, ""ed"": 1.2}"',
        json.dumps([{"video": "a.mp4", "event": {"st": 0.4, "ed": 1.2}}]),
        json.dumps([{"video": "a.mp4", "events": [{"st": 0.4, "ed": 1.2}]}]),
        json.dumps([{"video": "a.mp4", "timestamps": [[0.4, 1.2]]}]),
        json.dumps([{"video": "a.mp4", "annotations": [{"segment": [0.4, 1.2]}]}]),
    ],
)
def test_cut_gives_no_whole_video_for_a_row_with_nested_times(text: str) -> None:
    Path("table").write_text(text)
    with pytest.raises(SettingsError) as error:
        cut_ranges("clips")
    with_times, without_times = list_suggested_maps(error)
    assert cut_ranges("ranges", column_map=with_times) == [(0.4, 1.2)]
    assert cut_ranges("whole", column_map=without_times) == cut_ranges("precut", precut=True) == [(0, 2)]
    assert read_range() == (None, None)  # as for ActivityNet's published features


@pytest.mark.parametrize(
    ("cells", "ids"),
    [
        ([{"st": 0, "ed": 0.4}, {"st": 1.2, "ed": 2}], False),
        ([{"start": 0, "end": 0.4}, {"start": 1.2, "end": 2}], False),
        ([[{"st": 0, "ed": 0.4}], [{"st": 1.2, "ed": 2}]], True),
        ([[[0, 0.4]], [[1.2, 2]]], True),
    ],
)
def test_parts_of_a_video_with_nested_times_are_not_read_whole(cells: list[Any], ids: bool) -> None:
    names = [{"id": "jump"}, {"id": "fall"}] if ids else [{}, {}]
    rows = [{"video": "a.mp4", "bout": cell, **name} for cell, name in zip(cells, names, strict=True)]
    Path("table").write_text(json.dumps(rows))
    with pytest.raises(SettingsError) as error:
        list_ranges()
    with_times, without_times = list_suggested_maps(error)
    assert list_ranges(column_map=with_times) == [(0, 0.4), (1.2, 2)]
    assert list_ranges(column_map=without_times) == list_ranges(precut=True) == 2 * [(None, None)]


def test_queries_with_nested_times_share_their_whole_video() -> None:
    """QVHighlights has a row per query, and features per video."""
    rows = [{"qid": start, "video": "a.mp4", "relevant_windows": [[start, 2]]} for start in (0, 1)]
    Path("table").write_text(json.dumps(rows))
    assert list_ranges() == 2 * [(None, None)]


@pytest.mark.parametrize("header", ["st,ed", "a,b"])
def test_text_cell_hides_no_times_from_cut(header: str) -> None:
    Path("table").write_text(f"video,{header}\na.mp4,0.4,1.2\na.mp4,1.2,unsure")
    with pytest.raises(SettingsError, match="may be where a segment starts and ends") as error:
        cut_ranges("clips")
    column_map = list_suggested_maps(error)[0]
    with pytest.raises(SettingsError, match="unsure"):
        cut_ranges("clips", column_map=column_map)
    Path("table").write_text(Path("table").read_text().replace("unsure", ""))
    assert cut_ranges("clips", column_map=column_map) == [(0.4, 1.2), (1.2, 2)]


def test_cut_refuses_a_range_in_an_unknown_column() -> None:
    Path("table").write_text("video,part\na.mp4,1-2")
    with pytest.raises(SettingsError) as error:
        cut_ranges("clips")
    assert cut_ranges("clips", column_map=list_suggested_maps(error)[0]) == [(1, 2)]


@pytest.mark.parametrize(
    "text",
    [
        "video,mos,std\na.mp4,3.8,0.6",
        "video,aspect_ratio,resolution\na.mp4,1.78,720",
        "video,funny,scary\na.mp4,4,1",
        "video,duration,funny\na.mp4,2,4",
        "video,mos,duration\na.mp4,3.8,2",
        json.dumps([{"video": "a.mp4", "faces": [{"x": 1, "y": 2, "w": 3, "h": 4}], "info": {"mos": 1, "std": 2}}]),
        "video,caption,aesthetic\na.mp4,A dog,5.5",
        "video,label,score,width,height\na.mp4,1,0.5,64,48",
        "path,start_seconds,end_seconds,sharpness,motion\na.mp4,,,0.4,1.2",
    ],
)
def test_cut_takes_whole_videos_of_a_table_without_times(text: str) -> None:
    Path("table").write_text(text)
    assert cut_ranges("clips") == [(0, 2)]
