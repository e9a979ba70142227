"""`cut` from a table to its clips. Unlike the other tests of this folder, this one needs no ffmpeg command."""

from pathlib import Path

import av
import pytest
from click.testing import CliRunner

from support.media.media_files import tones, write_audio
from support.media.numbered_frames import numbered, read_index
from video_features.cli.main import cli


def test_clips_have_the_frames_and_audio_of_their_rows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    write_audio(Path("a.mp4"), tones(4), codec="aac", pictures=numbered(100))
    Path("table.csv").write_text("path,start_seconds,end_seconds,id\na.mp4,3,3.4,late\na.mp4,1,2,early\n")
    result = CliRunner().invoke(cli, ["cut", "table.csv", "-o", "clips"])
    assert result.exit_code == 0, result.output
    for name, expected in (("late", range(75, 85)), ("early", range(25, 50))):
        with av.open(f"clips/{name}.mp4") as clip:
            audio = clip.streams.audio[0]
            assert float(audio.duration * audio.time_base) == pytest.approx(len(expected) / 25, abs=0.002)
            numbers = [read_index(frame.to_ndarray(format="rgb24"))[0] for frame in clip.decode(video=0)]
        assert numbers == list(expected)
    assert "2 skipped" in CliRunner().invoke(cli, ["cut", "table.csv", "-o", "clips"]).stderr
