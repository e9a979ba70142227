"""`convert` writes speech as subtitles that ffmpeg reads, and as tables of sentences and words."""

from pathlib import Path
from typing import Any

import pandas as pd
import pytest
from click.testing import CliRunner

from plugins.dictation import MARKUP, SILENCE
from support.media.ffmpeg_cli import ffmpeg
from support.media.transcripts import dictation, write_dictation
from video_features import SettingsError, convert, extract, read_list
from video_features.cli.main import cli
from video_features.outputs.segments import SegmentRow, SegmentTable

__all__ = ["dictation"]  # a fixture
pytestmark = pytest.mark.usefixtures("dictation")

SPOKEN = ["Hello,", "world.", SILENCE, "Déjà", "vu?", SILENCE, "你好", "世界。"]  # half a second each
SRT = """1
00:00:00,000 --> 00:00:01,000
Hello, world.

2
00:00:01,500 --> 00:00:02,500
Déjà vu?

3
00:00:03,000 --> 00:00:04,000
你好世界。

"""


def transcribe(folder: Path, words: list[str], name: str = "talk.v2", into: str = "index", **settings: Any) -> Path:
    video = write_dictation(folder / f"{name}.wav", words)
    (outcome,) = extract(video, "speech", output=folder / into, device="cpu", **settings)
    assert outcome.status == "done"
    return video


@pytest.mark.parametrize("format", ["srt", "vtt"])
def test_ffmpeg_reads_the_subtitles_next_to_the_video(format: str, tmp_path: Path) -> None:
    video = transcribe(tmp_path, SPOKEN)
    transcribe(tmp_path, [SILENCE], "silent")
    result = CliRunner().invoke(
        cli, ["convert", str(tmp_path / "index"), "--format", format, "--output", str(tmp_path)]
    )
    assert result.exit_code == 0 and "2 done" in result.output
    assert ffmpeg("-i", video.with_suffix(f".{format}"), "-f srt -").decode() == SRT
    assert (tmp_path / f"silent.{format}").read_text().strip() == {"srt": "", "vtt": "WEBVTT"}[format]


@pytest.mark.parametrize("format", ["srt", "vtt"])
def test_ffmpeg_takes_spoken_markup_for_text(format: str, tmp_path: Path) -> None:
    """ffmpeg turns markup into ASS override blocks, such as {\\b1}, and drops what it does not know."""
    transcribe(tmp_path, list(MARKUP))
    (outcome,) = convert(tmp_path / "index", format, tmp_path / "subtitles", per="word")
    events = ffmpeg("-i", outcome.files[0], "-f ass -").decode().splitlines()
    texts = [line.split(",", 9)[9].replace("\u2060", "") for line in events if line.startswith("Dialogue:")]
    assert texts[:5] == ['"quoted"', "<b>bold</b>", "<img src=x onerror=alert(1)>", "a&amp;b", "-->"]
    assert "an8" in texts[5] and not texts[5].startswith("{")
    assert texts[6:] == ["two\\Nlines", "42"]


def test_other_subtitles_are_kept_unless_overwritten(tmp_path: Path) -> None:
    file = transcribe(tmp_path, SPOKEN).with_suffix(".srt")
    file.write_text("corrected by hand")
    (outcome,) = convert(tmp_path / "index", "srt", tmp_path)
    assert outcome.status == "failed" and "overwrite=True" in outcome.reason and file.read_text() == "corrected by hand"
    for overwrite in (True, False):
        assert [item.status for item in convert(tmp_path / "index", "srt", tmp_path, overwrite=overwrite)] == ["done"]
    assert file.read_bytes() == SRT.encode()


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("format", ["csv", "json", "parquet"])
def test_sentences_and_words_are_segment_tables(format: str, tmp_path: Path) -> None:
    video = transcribe(tmp_path, SPOKEN)
    transcribe(tmp_path, SPOKEN, format="safetensors")  # a second copy adds no rows
    transcribe(tmp_path, [SILENCE], "silent")
    for per in ("sentence", "word") if format == "parquet" else [None]:
        assert {outcome.status for outcome in convert(tmp_path / "index", format, tmp_path, per=per)} == {"done"}
    sentences, words = (getattr(pd, f"read_{format}")(tmp_path / f"{name}.{format}") for name in ("sentences", "words"))
    assert list(sentences.columns) == ["path", "start_seconds", "end_seconds", "text", "probability"]
    assert sentences.to_numpy().tolist() == [
        [str(video), 0, 1, "Hello, world.", 0.75],
        [str(video), 1.5, 2.5, "Déjà vu?", 0.75],
        [str(video), 3, 4, "你好世界。", 0.75],
    ]
    assert list(words["text"]) == list(filter(None, SPOKEN))
    assert [segment.start_seconds for segment in read_list(tmp_path / f"sentences.{format}")] == [0, 1.5, 3]


def test_damaged_transcript_fails_alone(tmp_path: Path) -> None:
    for name in "ab":
        transcribe(tmp_path, SPOKEN, name)
    (tmp_path / "index/speech/a_texts.npy").write_bytes(b"damaged")
    for format in ("srt", "csv"):
        assert [outcome.status for outcome in convert(tmp_path / "index", format, tmp_path)] == ["failed", "done"]
    assert not (tmp_path / "a.srt").exists()


def test_impossible_exports_are_refused(tmp_path: Path) -> None:
    video = transcribe(tmp_path, SPOKEN, into="runs/first")
    with pytest.raises(SettingsError, match=r"per=.sentence"):
        convert(tmp_path / "runs", "edl", tmp_path)
    with pytest.raises(SettingsError, match="hdf5 cannot hold"):
        convert(tmp_path / "runs", "hdf5", tmp_path, per="word")
    list(extract(video, "loudness", output=tmp_path / "other", device="cpu"))
    with pytest.raises(SettingsError, match="extract speech"):
        convert(tmp_path / "other", "srt", tmp_path)
    transcribe(tmp_path, SPOKEN, into="runs/second", dtype="float16")
    with pytest.raises(SettingsError, match="two transcripts"):
        convert(tmp_path / "runs", "srt", tmp_path)


def test_extract_points_to_convert_for_subtitles(tmp_path: Path) -> None:
    result = CliRunner().invoke(cli, ["extract", "speech", "talk.mp4", "-o", str(tmp_path), "--format", "srt"])
    assert result.exit_code == 2 and "convert FOLDER --format srt" in result.output


def test_labeled_rows_of_one_video_can_be_saved_as_subtitles(tmp_path: Path) -> None:
    rows = [SegmentRow("a.mp4", 3725.5, 3726, {"label": "run"}), SegmentRow("a.mp4", None, 1, {"label": "walk"})]
    SegmentTable(rows).save(tmp_path / "a.srt")
    expected = "1\n00:00:00,000 --> 00:00:01,000\nwalk\n\n2\n01:02:05,500 --> 01:02:06,000\nrun\n\n"
    assert (tmp_path / "a.srt").read_text() == expected
    with pytest.raises(SettingsError, match="one video"):
        SegmentTable([*rows, SegmentRow("b.mp4", 0, 1, {"label": "run"})]).save(tmp_path / "b.vtt")
    with pytest.raises(SettingsError, match="`text` or `label`"):
        SegmentTable([SegmentRow("a.mp4", 0, 1)]).save(tmp_path / "b.vtt")
