"""A clip for a trainer has the frames that the models saw, and a plain excerpt keeps what it can declare."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.media.cut_files import H264, cut_one, probe
from support.media.ffmpeg_cli import ffmpeg, needs_ffmpeg
from support.media.square_scenes import is_combed, measure_square, square, write_moving_bar, write_shape_change
from video_features import cut, open_video

pytestmark = needs_ffmpeg

HLG = "-pix_fmt yuv420p10le -color_trc arib-std-b67 -color_primaries bt2020 -colorspace bt2020nc"


def read_as_trainer(path: Path) -> Any:
    with open_video(path, as_stored=True) as video:
        return np.stack(list(video))


@pytest.mark.parametrize(("options", "keeps_fields"), [({}, True), ({"fps": 25}, False), ({"size": 96}, False)])
def test_fields_stay_only_with_their_order(options: dict[str, Any], keeps_fields: bool, tmp_path: Path) -> None:
    path = write_moving_bar(tmp_path / "a.mp4", f"{H264} -flags +ildct+ilme -top 1")
    clip = cut_one(path, tmp_path / "clips", **options)
    is_progressive = probe(clip)["streams"][0]["field_order"] == "progressive"
    assert is_combed(read_as_trainer(clip)[5]) == (not is_progressive)
    assert is_progressive != keeps_fields


@pytest.mark.parametrize(("options", "level"), [({}, 192), ({"background": "black"}, 128), ({"as_stored": True}, 255)])
def test_transparency_is_composited(options: dict[str, Any], level: int, tmp_path: Path) -> None:
    pixels = bytes([255, 255, 255, 128]) * (32 * 32 * 3)
    ffmpeg("-f rawvideo -pix_fmt rgba -s 32x32 -i - -c:v png", path := tmp_path / "a.mov", stdin=pixels)
    assert read_as_trainer(cut_one(path, tmp_path / "clips", **options)).mean() == pytest.approx(level, abs=3)


def test_clip_has_the_pixel_shape_of_its_own_frames(tmp_path: Path) -> None:
    path = write_shape_change(tmp_path / "tv.ts", 192, 256)
    assert probe(cut_one(path, tmp_path / "plain", 2.6, 3.6))["streams"][0]["display_aspect_ratio"] == "16:9"
    frame = read_as_trainer(cut_one(path, tmp_path / "training", 2.6, 3.6, fps=5))[0]
    assert measure_square(frame) == pytest.approx(1, abs=0.05)


def test_texts_recut_only_the_clips_that_a_trainer_would_misread(tmp_path: Path) -> None:
    ffmpeg(square(), H264, tmp_path / "sdr.mp4")
    ffmpeg(square(), H264, HLG, tmp_path / "hdr.mp4")
    table = tmp_path / "keep.csv"
    table.write_text("id,path,start_seconds,end_seconds,text\nsdr,sdr.mp4,0,0.4,a\nhdr,hdr.mp4,0,0.4,b\n")

    def run(**options: Any) -> list[str]:
        return [
            clip.status
            for clip in cut(table, output=tmp_path / "clips", video_root=tmp_path, progress=False, **options)
        ]

    assert run() == ["done", "done"]
    assert probe(tmp_path / "clips/hdr.mp4")["streams"][0]["color_transfer"] == "arib-std-b67"
    assert run(text_column="text") == ["skipped", "done"]
    assert probe(tmp_path / "clips/hdr.mp4")["streams"][0]["color_transfer"] == "bt709"
    assert run(text_column="text") == ["skipped", "skipped"]
