"""`convert` writes captions and the texts of users' models as text files, subtitles and tables."""

import json
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.media.media_files import write_video
from support.outputs.saved_captions import write_answers, write_captions, write_shots, write_steps
from support.outputs.saved_transcripts import write_transcript
from support.running import check_line, extract_all
from video_features import SettingsError, Video, convert, open_index, read_segment_table, table
from video_features.models.base import VideoModel

RUN = Path("run")
RANGES = [(0, 1), (1, 3)]
INJECTED = "One\n\n2\n00:00:09,000 --> 00:00:10,000\n<b>two</b>\x1b[2J"


class Notes(VideoModel):
    name = "notes"

    def read(self, video: Any) -> Any:
        return video.start_seconds, video.end_seconds

    def compute(self, model: Any, times: Any) -> Any:
        return {"texts": [f"Café {times[0]:g} to {times[1]:g}"], "start_seconds": times[:1], "end_seconds": times[1:]}


@pytest.fixture
def video(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "a.mp4").touch()
    return tmp_path / "a.mp4"


def write_clip(path: str, seconds: int = 1) -> str:
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    write_video(Path(path), np.zeros((25 * seconds, 16, 16, 3), np.uint8))
    return path


def read_texts(folder: str) -> dict[str, str]:
    return {path.relative_to(folder).as_posix(): path.read_bytes().decode() for path in Path(folder).rglob("*.txt")}


def test_text_file_has_one_line_per_text_and_is_kept_once_corrected(video: Path) -> None:
    write_captions(RUN, video, RANGES, ["Café\r\n\nopen\u2028now\x1b", "=1+1"])
    for _ in range(2):
        check_line("convert run --format txt -o .")
        assert read_texts(".") == {"a.txt": "Café open now\n=1+1\n"}
    Path("a.txt").write_text("corrected")
    assert "was kept" in check_line("convert run --format txt -o .", exit_code=1)
    assert read_texts(".") == {"a.txt": "corrected"}


@pytest.mark.slow
@pytest.mark.usefixtures("video")
def test_text_files_lie_beside_their_videos() -> None:
    """None of these outputs is named like its video's path below `videos`."""
    ranges = [Video(write_clip("videos/long.mp4", 12), start, end) for start, end in [(2, 12), (10, 11)]]
    videos = [write_clip("videos/day1/take.2.mov"), Video(write_clip("videos/day2/b.mp4", 2), id="other"), *ranges]
    assert {outcome.status for outcome in extract_all(videos, Notes, RUN)} == {"done"}
    check_line("convert run --format txt -o videos")
    assert read_texts("videos") == {
        "day1/take.2.txt": "Café 0 to 1\n",
        "day2/b.txt": "Café 0 to 2\n",
        "long.txt": "Café 2 to 12\nCafé 10 to 11\n",
    }
    check_line("convert run --format csv -o tables")
    assert [row.notes for row in table(RUN, segments="tables/notes.csv")] == [
        row.text for row in read_segment_table("tables/notes.csv")
    ]


@pytest.mark.slow
@pytest.mark.usefixtures("video")
def test_videos_with_one_stem_get_no_text_file() -> None:
    for path in ("videos/a.mp4", "videos/a.mov", "videos/sub/a.mp4"):
        write_clip(path)
    assert {outcome.status for outcome in extract_all("videos", Notes, RUN, recursive=True)} == {"done"}
    assert "a.txt would belong to both" in check_line("convert run --format txt -o videos", exit_code=1)
    assert read_texts("videos") == {"sub/a.txt": "Café 0 to 1\n"}


def test_text_cannot_add_a_cue_or_markup(video: Path) -> None:
    write_captions(RUN, video, RANGES, ["", INJECTED])
    for format in ("srt", "vtt"):
        check_line(f"convert run --format {format} -o .")
        cues = Path(f"a.{format}").read_text(encoding="utf-8").removeprefix("WEBVTT\n\n")
        assert (cues.count("-->"), cues.count("\n\n")) == (1, 1)
        assert "00:00:01" in cues and "<b>" not in cues and "\x1b" not in cues


def test_tables_have_the_exact_texts_beside_the_shots(video: Path) -> None:
    texts = ["=1+1", INJECTED]
    write_shots(RUN, video, RANGES)
    write_captions(RUN, video, RANGES, texts)
    for format in ("csv", "json", "csv"):
        check_line(f"convert run --format {format} -o .")
        assert len(read_segment_table(f"shots.{format}")) == 2
    assert [row.text for row in read_segment_table("caption.csv")] == texts
    assert ",'=1+1\n" in Path("caption.csv").read_text()
    first, _ = json.loads(Path("caption.json").read_text())
    assert first == {"path": str(video), "start_seconds": 0, "end_seconds": 1, "text": "=1+1"}


@pytest.mark.parametrize("problem", ["two outputs", "has changed"])
def test_problem_with_the_texts_leaves_the_shots(video: Path, problem: str, caplog: pytest.LogCaptureFixture) -> None:
    write_shots(RUN, video, RANGES)
    for number in range(2 if problem == "two outputs" else 1):
        values = np.zeros((2, 1), np.float32)
        write_steps(RUN / str(number), video, "notes", values, RANGES, settings={"size": number}, texts=["a", "b"])
    list(convert(RUN, "csv", "."))
    Path("notes.csv").write_text("my own notes")

    assert [outcome.status for outcome in convert(RUN, "csv", ".")] == ["done"]
    assert len(read_segment_table("shots.csv")) == 2
    assert Path("notes.csv").read_text() == "my own notes"
    assert "only the shots" in caplog.text and problem in caplog.text


def test_transcript_is_the_default_among_several_kinds_of_text(video: Path, caplog: pytest.LogCaptureFixture) -> None:
    write_captions(RUN, video, RANGES[:1], ["A dog."])
    write_transcript(RUN, video, ["Hello,", "world.", "Bye."])
    check_line("convert run --format txt -o said")
    assert 'feature="caption"' in caplog.text
    check_line("convert run --format txt -o seen --feature caption")
    assert (read_texts("said"), read_texts("seen")) == ({"a.txt": "Hello, world.\nBye.\n"}, {"a.txt": "A dog.\n"})
    check_line("convert run --format csv -o tables")
    assert sorted(path.name for path in Path("tables").glob("*.csv")) == ["sentences.csv", "words.csv"]


def test_each_suggested_feature_selects_one_model(video: Path, caplog: pytest.LogCaptureFixture) -> None:
    write_captions(RUN, video, RANGES[:1], ["built in"], model="maker/Large")
    write_steps(RUN, video, "caption", np.ones((1, 1), np.float32), RANGES[:1], texts=["own"], runtime={"": "python"})
    error = check_line("convert run --format txt", exit_code=2)
    for number, (option, text) in enumerate(
        [("--feature 'caption maker/Large'", "built in"), ("--feature caption", "own")]
    ):
        assert option in error.replace('"', "'")
        check_line(f"convert run --format txt -o texts{number} {option}")
        assert read_texts(f"texts{number}") == {"a.txt": f"{text}\n"}
    write_shots(RUN, video, RANGES)
    check_line("convert run --format csv -o tables")
    assert "only the shots" in caplog.text and Path("tables/shots.csv").exists()


def test_feature_selects_what_is_converted(video: Path) -> None:
    write_captions(RUN, video, RANGES, ["a", "b"])
    write_answers(RUN, video, RANGES, {"cartoon": [0, 1]})
    check_line("convert run --format pickle -o copy --feature ask")
    assert open_index("copy").features == ["ask maker/Small-VLM"]
    with pytest.raises(SettingsError, match="does not have"):
        convert(RUN, "srt", "cues", feature="ask")
    with pytest.raises(SettingsError, match="has no feature 'clip'"):
        convert(RUN, "srt", "cues", feature="clip")
