"""Streams without a container, as cameras write them. They are longer than the 50 frames that FFmpeg probes."""

import shlex
import subprocess
from fractions import Fraction
from pathlib import Path

import av
import numpy as np
import pytest

from support.media.ffmpeg_cli import ffmpeg, needs_ffmpeg
from support.media.media_files import gray_frames, write_video
from support.running import check_line, extract_all
from video_features import MediaError, SegmentRow, cut, open_video, plan

FRAMES = list(gray_frames(30, 64, 64)) * 5


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write_without_rate(name, frames):
    encoder = av.CodecContext.create("libx265", "w")
    encoder.width, encoder.height, encoder.pix_fmt, encoder.time_base = 64, 64, "yuv420p", Fraction(1, 30)
    encoder.options = {"preset": "ultrafast", "x265-params": "vui-timing-info=0:log-level=none"}
    packets = []
    for index, rgb in enumerate(frames):
        frame = av.VideoFrame.from_ndarray(rgb).reformat(format="yuv420p")
        frame.pts = index
        packets += encoder.encode(frame)
    Path(name).write_bytes(b"".join(map(bytes, packets + encoder.encode(None))))
    return name


@pytest.mark.parametrize(("source_fps", "fps"), [(30, 30), (None, 25)])
def test_every_frame_lasts_equally_long(source_fps, fps):
    with open_video(write_without_rate("a.hevc", FRAMES), source_fps=source_fps, as_stored=True) as video:
        assert video.frame_seconds == pytest.approx(np.arange(150) / fps)
        assert video.end_seconds == pytest.approx(150 / fps)


AV1 = "-c:v libaom-av1 -usage realtime -cpu-used 8"
WITHOUT_RATE = {
    "a.obu": f"{AV1} -f obu",
    "a.dnxhr": "-c:v dnxhd -profile:v dnxhr_lb -pix_fmt yuv422p -f dnxhd",
    "a.mjpeg": "-f mjpeg",
}


@needs_ffmpeg
@pytest.mark.parametrize("name", WITHOUT_RATE)
def test_stream_without_a_rate_needs_source_fps(name):
    ffmpeg("-f lavfi -i testsrc2=s=256x120:r=50:d=1.6", WITHOUT_RATE[name], name)
    assert "set --source-fps" in check_line(f"extract quality {name} -o out", 1)
    (clip,) = cut([SegmentRow(name, 0, 1)], output="clips")
    assert clip.status == "failed" and "source_fps" in clip.reason
    with open_video(name, source_fps=50) as video:
        assert video.frame_seconds == pytest.approx(np.arange(80) / 50)
        assert (video.end_seconds, video.fps) == pytest.approx((1.6, 50))
    statuses = [extract_all([name], "quality", source_fps=fps)[0].status for fps in (50, 50)]
    assert statuses == ["done", "skipped"]
    assert "--source-fps" in check_line(f"extract quality {name} --source-fps 30 -o out", 1)


@needs_ffmpeg
def test_av1_stream_keeps_its_declared_rate():
    ffmpeg("-f lavfi -i testsrc2=s=64x48:r=50:d=1.6", AV1, "-aom-params timing-info=constant -f obu a.obu")
    with open_video("a.obu", source_fps=10) as video:
        assert (video.end_seconds, video.fps) == pytest.approx((1.6, 50))


@pytest.mark.parametrize(("name", "codec"), [("a.h264", "libx264"), ("a.m2v", "mpeg2video")])
@pytest.mark.parametrize("fps", [10, 60])
def test_declared_rate_is_reported(name, codec, fps):
    (planned,) = plan(write_video(Path(name), FRAMES, fps=Fraction(fps), codec=codec), "quality")
    assert planned.fps == fps


@needs_ffmpeg
def test_advice_for_raw_frames_works():
    Path("my clip.yuv").write_bytes(bytes(64 * 48 * 3 // 2) * 10)
    with pytest.raises(MediaError, match="no header") as raised:
        open_video("my clip.yuv")
    command = str(raised.value).partition(": ffmpeg")[2].replace("WIDTHxHEIGHT", "64x48").replace("FPS", "5")
    subprocess.run(["ffmpeg", *shlex.split(command)], check=True, capture_output=True)
    with open_video("my clip.mkv") as video:
        assert (len(video), video.end_seconds) == (10, 2)


def test_model_file_is_not_taken_for_a_video():
    Path("model.onnx").touch()
    assert "a Python file that loads it" in check_line("extract model.onnx a.mp4", 2)
