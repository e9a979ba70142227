"""Tables for the setting `segments`: label files, which name no video, and tables whose times would be misread."""

import json
from pathlib import Path
from typing import Any

import pytest

from support.media.media_files import gray_frames, write_video
from video_features import SettingsError, Video, extract, plan, read_list

SCENES = (
    "Scene Number,Start Frame,Start Timecode,Start Time (seconds),End Frame,End Timecode,End Time (seconds),"
    "Length (frames),Length (timecode),Length (seconds)\n"
    "1,2,00:00:00.200,0.200,3,00:00:00.600,0.600,2,00:00:00.400,0.400\n"
    "2,6,00:00:01.000,1.000,7,00:00:01.400,1.400,2,00:00:00.400,0.400\n"
)
# Each has the segments from 0.2 s to 0.6 s and from 1 s to 1.4 s.
LABELS = {
    "a.srt": "1\n00:00:00,200 --> 00:00:00,600\n12:30 --> lunch\n\n2\n00:00:01,000 --> 00:00:01,400\nb.mp4\n",
    "a.en-US.vtt": (
        "WEBVTT - a talk\nKind: captions\n\nNOTE 1, 2\n\nintro\n00:00.200 --> 00:00.600 align:start\n<v Ann>Hi\n\n"
        "00:00:01.000 --> 00:00:01.400\nBye\n"
    ),
    "a.txt": "0.200000\t0.600000\twalk\n\\\t100.0\t900.0\n0.800000\t0.800000\ta point\n1,000000\t1,400000\t\n",
    "a-Scenes.csv": f"Timecode List:,00:00:01.000\n{SCENES}",
    "a.csv": f"00:00:01.000,00:00:01.400\n{SCENES}",
    "a.lab": "start_seconds end_seconds label\n0.2 0.6 walk\n1.0 1.4 run\n",
    "a.mp4.tsv": "start\tend\tlabel\n0.2\t0.6\twalk\n1\t1.4\trun\n",
}


@pytest.fixture(autouse=True)
def videos(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, installed_families: None) -> None:
    monkeypatch.chdir(tmp_path)
    for name in ("a.mp4", "b.mp4"):
        write_video(Path(name), gray_frames(40))


def starts(paths: Any, table: str, **settings: Any) -> list[list[float] | None]:
    outcomes = extract(paths, "colour", segments=table, per="shot", **settings)
    return [result.features.start_seconds.tolist() if result.features else None for result in outcomes]


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize("name", LABELS)
def test_label_file_applies_to_the_only_video_or_the_matching_stem(name: str) -> None:
    Path(name).write_text(LABELS[name])
    assert read_list(name) == [Video("a.mp4", 0.2, 0.6), Video("a.mp4", 1, 1.4)]
    assert starts("b.mp4", name) == [[0.2, 1]]
    assert starts(["a.mp4", "b.mp4"], name) == [[0.2, 1], None]
    assert [bool(result.reasons) for result in plan(["a.mp4", "b.mp4"], "colour", segments=name)] == [False, True]


@pytest.mark.long
@pytest.mark.slow
def test_label_file_matching_holds_in_workers_and_retries() -> None:
    Path("a.srt").write_text(LABELS["a.srt"])
    assert starts(["a.mp4", "b.mp4"], "a.srt", output="out", isolate=True) == [[0.2, 1], None]
    assert starts([], "a.srt", output="out", retry_failed=True) == [None]


def test_label_file_without_its_video_is_rejected() -> None:
    Path("c.srt").write_text(LABELS["a.srt"])
    with pytest.raises(SettingsError, match=r"no video c\.\* in \.; give the video as video_root"):
        read_list("c.srt")
    assert {video.path for video in read_list("c.srt", video_root="b.mp4")} == {"b.mp4"}


REGIONS = [{"start": 1, "end": 2, "labels": ["walk"]}]


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (f"video\tlabel\na.mp4\t{json.dumps(REGIONS)}", "nested in 'label'"),
        (f"video\tstart\tlabel\na.mp4\t\t{REGIONS}", "nested in 'label'"),
        (
            json.dumps([{"id": 1, "data": {"video": "a.mp4"}, "annotations": [{"result": [{"value": REGIONS[0]}]}]}]),
            "nested in 'annotations'",
        ),
        (json.dumps({"filename": "a.mp4", "chapters": [{"start_time": 0.0, "end_time": 1}]}), "nested in 'chapters'"),
        (json.dumps({"a.mp4": {"duration": 2, "timestamps": [[0, 1], [1, 2]]}}), "nested in 'timestamps'"),
        ("path,actions\na.mp4,open;close", "no start or end column"),
        ("name,start,end\na,0,1\nb,1,2", "no column that names videos"),
        ("NaN\t0.6\twalk\n1.0\t1.4\trun", "line 1: expected a start and an end"),
        ("label,start,end\nwalk,0,1\nTotal,,", "line 3: .* neither a start nor an end"),
        ("WEBVTT\n", "has no segments"),
    ],
)
def test_table_with_unreadable_ranges_is_rejected(text: str, reason: str) -> None:
    Path("export").write_text(text)
    with pytest.raises(SettingsError, match=reason):
        starts("a.mp4", "export")
