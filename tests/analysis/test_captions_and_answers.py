"""Saved captions, answers and the texts of users' models, in Python, `table`, `cut` and `search`."""

import csv
import logging
from pathlib import Path
from typing import Any

import numpy as np
import pytest

import video_features as vf
from support.media.media_files import gray_frames, write_video
from support.outputs.saved_captions import MODEL, write_answers, write_captions, write_shots, write_steps
from support.outputs.saved_transcripts import write_transcript
from support.outputs.viewer_run import write_features
from support.running import check_line
from video_features import OutputError, SegmentRow, SettingsError
from video_features.outputs.readers.caching import catalog
from video_features.results.lanes import LaneBuilder

RUN = Path("run")
SHOTS = [(0, 0.2), (0.2, 3.0), (3.0, 4.0)]
CAPTIONS = ['A café, "open".', "A dog runs.\nIt barks.", "=HYPERLINK(A1)"]
ANSWERS = {"cartoon": [0.25, np.nan, 0.125], "indoors": [1, 0.5, 0]}
OWN_MODEL = {"runtime": {"own": "python"}}


@pytest.fixture
def video(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "a.mp4").touch()
    return tmp_path / "a.mp4"


@pytest.fixture
def described(video: Path) -> Path:
    return describe(video)


def describe(video: Path) -> Path:
    write_shots(RUN, video, SHOTS)
    write_captions(RUN, video, SHOTS, CAPTIONS, truncated=[0, 1, 0])
    write_answers(RUN, video, SHOTS, ANSWERS)
    return video


def get_cells(table: Any, *columns: str) -> list[list[Any]]:
    return [[row.columns[column] for column in columns] for row in table]


def list_warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]


@pytest.mark.sample(quick=2, ci=8)
@pytest.mark.parametrize("format", ["numpy", "pickle", "pt", "parquet", "lance", "hdf5", "webdataset", "safetensors"])
def test_measures_survive_conversion(format: str, described: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(catalog, "MIN_LOCAL_OUTPUTS", 1)
    for expected in ("done", "skipped"):
        assert {outcome.status for outcome in vf.convert(RUN, format, "copy", verify=True)} == {expected}
        np.testing.assert_equal(vf.load_features("copy", video="a", feature="ask").measures, ANSWERS)
        rows = get_cells(vf.table("copy", per="shot"), "caption", "caption_truncated", "cartoon")
        assert rows == [[CAPTIONS[0], 0, 0.25], [CAPTIONS[1], 1, None], [CAPTIONS[2], 0, 0.125]]


def test_data_frame_has_a_column_for_each_measure(video: Path) -> None:
    write_answers(RUN, video, SHOTS[:1], {"video": [0.25], "ask_video": [0.5]})
    (row,) = vf.load_features(RUN).to_pandas().to_dict("records")
    assert row == {"video": "a", "start_seconds": 0, "end_seconds": 0.2, "ask_ask_video": 0.25, "ask_video": 0.5}


def test_lanes_skip_missing_answers_and_the_time_between_segments(video: Path) -> None:
    write_answers(RUN, video, [(0, 2), (2, 4), (5, 6)], {"cartoon": [0.25, np.nan, 0.5]})
    builder = LaneBuilder(vf.load_features(RUN))
    lane, _ = builder.build(max_bins=10)
    assert (lane.key, lane.edges.tolist(), lane.axis_max) == ("cartoon", [0, 2, 4, 5, 6], 1)
    np.testing.assert_equal(lane.curves["cartoon"], [0.25, np.nan, np.nan, 0.5])
    assert builder.build(max_bins=1)[0].curves["cartoon"].tolist() == [0.375]


@pytest.mark.slow
def test_plot_has_an_axis_from_0_to_1_for_each_question(video: Path) -> None:
    write_answers(RUN, video, SHOTS, {"cartoon": [0.25, np.nan, 0.125], "unanswered": [np.nan] * 3})
    assert [axes.get_ylim() for axes in vf.load_features(RUN).plot().axes[:2]] == [(0, 1), (0, 1)]


def test_measures_are_no_embeddings(described: Path) -> None:
    with pytest.raises(OutputError, match="no saved features with embeddings"):
        vf.find_duplicates(RUN)
    with pytest.raises(SettingsError, match=r"has no embeddings.*said"):
        vf.search(RUN, text="a dog")
    write_features(RUN, described, "clip", np.eye(4, dtype=np.float32), seconds=4)
    assert list(vf.open_index(RUN).select_embeddings()) == ["clip"]
    assert np.asarray(vf.stack_features(vf.iter_features(RUN)).embeddings).shape[-1] == 4


def test_own_model_named_ask_keeps_its_embeddings(video: Path) -> None:
    write_steps(RUN, video, "ask", np.eye(3, dtype=np.float32), SHOTS, **OWN_MODEL)
    assert list(vf.open_index(RUN).select_embeddings()) == ["ask"]
    assert list(vf.load_features(RUN).to_pandas())[3:] == ["embedding"]
    with pytest.raises(SettingsError, match="has no measures"):
        _ = vf.load_features(RUN).measures


@pytest.mark.slow
def test_filtered_shots_become_clips_with_captions(video: Path) -> None:
    describe(write_video(video, np.zeros((100, 32, 32, 3), np.uint8)))
    check_line('table run --per shot --where "indoors < 0.75 or cartoon < 0.5" -o keep.csv')
    check_line("cut keep.csv -o clips")
    with Path("clips/metadata.csv").open(encoding="utf-8", newline="") as file:
        assert [row["caption"] for row in csv.DictReader(file)] == [*CAPTIONS[:2], "'=HYPERLINK(A1)"]


def test_rows_of_any_length_get_their_own_steps(described: Path) -> None:
    rows = [SegmentRow(str(described), *times) for times in [(0.3, 0.4), (2.9, 3.0), (0.199, 2.999), (0, 3)]]
    assert get_cells(vf.table(RUN, segments=rows), "caption", "cartoon") == [
        [CAPTIONS[1], None],
        [CAPTIONS[1], None],
        [CAPTIONS[1], None],
        [f"{CAPTIONS[0]} {CAPTIONS[1]}", 0.25],
    ]
    assert get_cells(vf.table(RUN), "indoors") == [[0.4]]  # (0.2 * 1 + 2.8 * 0.5) / 4
    assert get_cells(vf.table(RUN, per="step", feature="ask"), "caption") == [[text] for text in CAPTIONS]
    assert get_cells(vf.table(RUN, per="shot", where="cartoon < 0.2"), "caption") == [[CAPTIONS[2]]]


def test_shot_without_a_caption_does_not_get_its_neighbors(video: Path) -> None:
    """The captioned shot came from a CSV file, in which its start is rounded down."""
    write_shots(RUN, video, [(0, 1.0344), (1.0344, 2)])
    write_captions(RUN, video, [(1.034, 2)], ["second"])
    assert get_cells(vf.table(RUN, per="shot"), "caption", "caption_truncated") == [["", None], ["second", 0]]


def test_overlapping_segments_keep_their_captions_apart(video: Path) -> None:
    ranges = [(0, 10), (4, 6)]
    write_captions(RUN, video, ranges, ["all", "middle"])
    rows = [SegmentRow(str(video), *times) for times in ranges]
    assert get_cells(vf.table(RUN, segments=rows), "caption") == [["all"], ["middle"]]


def test_new_columns_displace_no_other_column(video: Path, caplog: pytest.LogCaptureFixture) -> None:
    write_captions(RUN, video, [(0, 2)], ["computed"])
    write_steps(RUN, video, "score", np.array([[7]], np.float32), [(0, 2)], texts=["own"], **OWN_MODEL)
    write_answers(RUN, video, [(0, 2)], {"Seconds": [0.25], "score": [0.5], "id": [0.75]})
    rows = vf.table(RUN, segments=[SegmentRow(str(video), 0, 2, {"caption": "given"})])
    expected = {"caption": "given", "seconds": 2, "score": 7, "caption_text": "computed", "score_text": "own"}
    expected |= {"ask_Seconds": 0.25, "ask_score": 0.5, "ask_id": 0.75}
    assert get_cells(rows, *expected) == [list(expected.values())]
    assert [warning.split()[-6] for warning in list_warnings(caplog)] == ["ask_Seconds,", "ask_score,", "ask_id,"]


def test_several_models_get_a_column_each(video: Path, caplog: pytest.LogCaptureFixture) -> None:
    write_captions(RUN, video, [(0, 2)], ["small"])
    write_captions(RUN, video, [(0, 2)], ["large"], model="maker/Large")
    assert get_cells(vf.table(RUN, feature=MODEL), "caption", "caption_Large") == [["small", "large"]]
    assert list_warnings(caplog) == []
    rows = vf.table(RUN)
    assert get_cells(rows, "caption_Small_VLM", "caption_Large") == [["small", "large"]]
    assert "caption" not in rows.columns and len(list_warnings(caplog)) == 2


def test_said_finds_captions_and_prints_no_control_sequence(video: Path, caplog: pytest.LogCaptureFixture) -> None:
    write_video(video, gray_frames(2))  # an empty file would count as a replaced video
    write_captions(RUN, video, SHOTS, ["A cat.", "A \x1b[2Jdog\x07 runs.", ""])
    for line in ("search run --said runs", "table run"):
        output = check_line(line)
        assert r"\x1b[2Jdog\x07" in output and "\x07" not in output
    write_transcript(RUN, video, ["Hello."])
    check_line("search run --said hello")
    assert 'feature="caption"' in caplog.text
    assert [(hit.start_seconds, hit.end_seconds) for hit in vf.search(RUN, said="runs", feature="caption")] == [
        SHOTS[1]
    ]
