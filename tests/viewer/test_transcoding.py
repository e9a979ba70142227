"""Previews of videos that browsers do not play, and what happens when one cannot be encoded."""

from pathlib import Path
from typing import Any

import av
import numpy as np
import pytest

from support.media.ffmpeg_cli import ffmpeg
from support.outputs.viewer_run import write_features
from support.waiting import wait_until
from video_features.analysis.search.folder_items import VideoItem
from video_features.viewer.static_export import export_viewer
from video_features.viewer.transcoding import PreviewTranscoder, copy_for_browser, is_played_as_original, write_preview

VIDEO, AUDIO = "-f lavfi -i testsrc2=s=64x48:r=25:d=4", "-f lavfi -i sine=d=1"
# {file: (ffmpeg's arguments, start of the video, start of the audio)}, in seconds
CASES = {
    "default.mpg": (f"{VIDEO} {AUDIO}", 0, 0),
    "late_audio.mkv": (f"{VIDEO} -itsoffset 3 {AUDIO} -c:v mpeg4 -c:a pcm_s16le", 0, 3),
    "late_audio.ts": (f"{VIDEO} -itsoffset 3 {AUDIO}", 0, 3),
    "late_video.mkv": (f"-itsoffset 2 {VIDEO} {AUDIO} -c:v mpeg4 -c:a pcm_s16le", 2, 0),
    "rate_that_aac_lacks.avi": (f"{VIDEO} {AUDIO} -c:a pcm_s16le -ar 192000", 0, 0),
}


@pytest.mark.sample(quick=1, ci=1)
@pytest.mark.parametrize("name", CASES)
def test_preview_keeps_both_streams_in_sync(tmp_path: Path, name: str) -> None:
    arguments, video_start, audio_start = CASES[name]
    ffmpeg(arguments, tmp_path / name)
    write_preview(str(tmp_path / name), tmp_path / "preview.mp4")
    with av.open(str(tmp_path / "preview.mp4")) as container:
        times = [frame.time for frame in container.decode(video=0)]
    assert times == pytest.approx(video_start + np.arange(100) / 25, abs=0.05)
    with av.open(str(tmp_path / "preview.mp4")) as container:
        loud = [frame.time for frame in container.decode(audio=0) if np.abs(frame.to_ndarray()).max() > 0.05]
    assert [loud[0], loud[-1]] == pytest.approx([audio_start, audio_start + 1], abs=0.08)


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [("", True), ("-vf setsar=2", True), ("-flags +ildct", False), ("-x264-params frame-packing=3", False)],
)
def test_original_is_played_only_with_the_picture_of_the_models(tmp_path: Path, arguments: str, expected: bool) -> None:
    ffmpeg(VIDEO, arguments, tmp_path / "a.mp4")
    assert is_played_as_original(tmp_path / "a.mp4") == expected


@pytest.mark.parametrize(
    ("name", "fps", "start", "expected"),
    [("a.webm", 25, 0.014, True), ("a.webm", 100, 0.01, False), ("a.mp4", 25, 0.08, False), ("a.webm", 1, 0.4, False)],
)
def test_original_may_start_just_after_0(tmp_path: Path, name: str, fps: int, start: float, expected: bool) -> None:
    ffmpeg(f"-f lavfi -i color=s=64x48:r={fps} -frames:v 5", tmp_path / f"plain_{name}")
    ffmpeg("-i", tmp_path / f"plain_{name}", f"-c copy -output_ts_offset {start}", tmp_path / name)
    with av.open(str(tmp_path / name)) as container:
        assert container.start_time == pytest.approx(start * av.time_base)
    assert is_played_as_original(tmp_path / name) == expected


def test_copy_keeps_the_pixel_aspect_ratio_of_the_container(tmp_path: Path) -> None:
    ffmpeg(VIDEO, tmp_path / "base.mp4")
    ffmpeg("-i", tmp_path / "base.mp4", "-c copy -aspect 1:1", tmp_path / "square.mp4")
    assert copy_for_browser(tmp_path / "square.mp4", tmp_path / "copy.mp4")
    with av.open(str(tmp_path / "copy.mp4")) as container:
        assert container.streams.video[0].sample_aspect_ratio == 48 / 64


def test_encoder_failure_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def open_without_muxer(file: Any, mode: str = "r", **options: Any) -> Any:
        if mode == "w":
            raise ValueError("no muxer")
        return original(file, mode="r", **options)

    video, original = tmp_path / "a.mpg", av.open
    ffmpeg(VIDEO, video)
    write_features(tmp_path / "out", video, "net", np.ones((4, 2), np.float32))
    monkeypatch.setattr(av, "open", open_without_muxer)
    with PreviewTranscoder() as previews:
        preview = previews.get_or_start(VideoItem("a", str(video)), "")
        wait_until(lambda: preview.error)
    assert "no muxer" in preview.error and not preview.is_ready
    assert export_viewer(tmp_path / "out", tmp_path / "page").is_file()
    assert "no muxer" in caplog.text
    assert "not included in this export" in (tmp_path / "page" / "saved.js").read_text()
