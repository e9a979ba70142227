"""`cut --box` and `cut --tone-map`, against slices of the source and against FFmpeg's own tone mapping."""

from pathlib import Path

import av
import numpy as np
import pytest
from PIL import Image

from support.media.cut_files import H264, cut_one
from support.media.ffmpeg_cli import ffmpeg
from support.media.large_frames import count_tone_mapped_pixels
from support.media.media_files import write_video
from support.warning_lists import assert_warnings, get_warnings
from video_features import SegmentRow, SettingsError, cut

COLORS = np.random.default_rng(0).integers(40, 210, (6, 8, 3), np.uint8)
SCENE = np.asarray(Image.fromarray(COLORS).resize((128, 96), Image.Resampling.BICUBIC))


@pytest.fixture(autouse=True)
def video(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_video(Path("a.mp4"), [SCENE] * 3)


def read_frame(path):
    with av.open(path) as file:
        return next(file.decode(video=0))


def measure_error(path, expected):
    rgb = read_frame(path).to_ndarray(format="rgb24")
    assert rgb.shape == expected.shape
    return np.abs(rgb - expected.astype(float)).mean()


def write_hdr(transfer):
    to_hdr = f"format=gbrp,zscale=tin=bt709:pin=bt709:t={transfer}:p=bt2020:m=bt2020nc:r=tv:npl=203"
    tags = f"-color_trc {transfer} -color_primaries bt2020 -colorspace bt2020nc"
    source = "-f rawvideo -pix_fmt rgb24 -s 128x96 -i -"
    ffmpeg(f"{source} -vf {to_hdr} -c:v libx264 -crf 8 -pix_fmt yuv420p10le {tags} hdr.mp4", stdin=SCENE.tobytes() * 3)
    return "hdr.mp4"


@pytest.mark.parametrize("box", [(16, 24, 64, 48), "15,23,64,48"])
def test_box_keeps_its_region(box):
    x, y = (16, 24) if isinstance(box, tuple) else (15, 23)
    clip = cut_one("a.mp4", Path("clips"), box=box, crf=0)
    source = read_frame("a.mp4").to_ndarray(format="yuv420p")[:96]
    assert np.array_equal(read_frame(clip).to_ndarray(format="yuv420p")[:48], source[y : y + 48, x : x + 64])
    assert measure_error(clip, SCENE[y : y + 48, x : x + 64]) < 5


def test_box_comes_before_size():
    clip = cut_one("a.mp4", Path("clips"), box=(64, 0, 64, 32), size=16, crf=0)
    assert measure_error(clip, np.asarray(Image.fromarray(SCENE[:32, 64:]).resize((32, 16)))) < 8


def test_box_is_in_the_rotated_frame():
    ffmpeg("-i a.mp4 -c copy -metadata:s:v rotate=90 turned.mp4")
    data = ffmpeg("-i turned.mp4 -frames:v 1 -f rawvideo -pix_fmt rgb24 -")
    if read_frame("turned.mp4").rotation == 0:  # since FFmpeg 7, the tag is ignored
        ffmpeg("-display_rotation 90 -i a.mp4 -c copy turned.mp4")
        data = ffmpeg("-i turned.mp4 -frames:v 1 -f rawvideo -pix_fmt rgb24 -")
    upright = np.frombuffer(data, np.uint8).reshape(128, 96, 3)
    assert measure_error(cut_one("turned.mp4", Path("clips"), box=(8, 80, 64, 40), crf=0), upright[80:120, 8:72]) < 3


def test_box_beyond_the_frame_fails_its_row():
    (clip,) = cut([SegmentRow("a.mp4")], output="clips", box=(100, 0, 64, 48), progress=False)
    assert clip.status == "failed" and "beyond the frame of 128×96" in clip.reason


@pytest.mark.parametrize("options", [{"box": "0,0,64,48"}, {"tone_map": "hable"}])
def test_both_are_settings_of_a_clip(options):
    def run(**settings):
        (clip,) = cut([SegmentRow("a.mp4")], output="clips", progress=False, **settings)
        return clip.status

    statuses = [run(), run(**options), run(**options, overwrite=True), run(**options), run()]
    assert statuses == ["done", "failed", "done", "skipped", "failed"]
    with pytest.raises(SettingsError, match="does not re-encode"):
        run(**options, copy=True)


@pytest.mark.parametrize("options", [{"box": "0,0,64"}, {"box": (0, 0, 0, 8)}, {"tone_map": "reinhard"}])
def test_invalid_values_are_refused(options):
    with pytest.raises(SettingsError, match=next(iter(options))):
        cut([SegmentRow("a.mp4")], output="clips", **options)


@pytest.mark.parametrize(("transfer", "curve", "white"), [("smpte2084", "mobius", 203), ("arib-std-b67", "hable", 100)])
def test_tone_mapping_equals_that_of_ffmpeg(transfer, curve, white, caplog):
    to_light = f"zscale=t=linear:npl={white},format=gbrpf32le,zscale=p=bt709"
    to_sdr = f"tonemap={curve}:desat=0:peak={1000 / white},zscale=t=bt709"
    data = ffmpeg(f"-i {write_hdr(transfer)} -vf {to_light},{to_sdr} -frames:v 1 -f rawvideo -pix_fmt rgb24 -")
    expected = np.frombuffer(data, np.uint8).reshape(SCENE.shape)
    clip = cut_one("hdr.mp4", Path("clips"), tone_map=curve, box=(0, 16, 128, 64), fps=25, crf=0)
    frame = read_frame(clip)
    assert (frame.format.name, frame.colorspace, frame.color_primaries, frame.color_trc) == ("yuv420p", 1, 1, 1)
    assert measure_error(clip, expected[16:80]) < 4
    assert not get_warnings(caplog)


@pytest.mark.parametrize(
    ("options", "geometry", "shape"),
    [
        ({"size": 48}, "scale=64:48", (48, 64)),
        ({"size": 32, "box": "64,0,64,64"}, "crop=64:64:64:0,scale=32:32", (32, 32)),
    ],
)
def test_size_comes_before_tone_mapping(options, geometry, shape, monkeypatch):
    to_light = "zscale=t=linear:npl=203,format=gbrpf32le,zscale=p=bt709"
    filters = f"{to_light},tonemap=mobius:desat=0:peak={1000 / 203},zscale=t=bt709,format=rgb24,{geometry}"
    data = ffmpeg(f"-i {write_hdr('smpte2084')} -vf {filters} -frames:v 1 -f rawvideo -pix_fmt rgb24 -")
    counts = count_tone_mapped_pixels(monkeypatch)
    clip = cut_one("hdr.mp4", Path("clips"), tone_map="mobius", crf=0, **options)
    assert set(counts) == {shape[0] * shape[1]}
    frame = read_frame(clip)
    assert (frame.format.name, frame.colorspace, frame.color_primaries, frame.color_trc) == ("yuv420p", 1, 1, 1)
    assert measure_error(clip, np.frombuffer(data, np.uint8).reshape(*shape, 3)) < 6  # 4:2:0 blurs the colors


def test_tone_mapping_leaves_sdr_as_it_is():
    ffmpeg(f"-i a.mp4 {H264} -colorspace smpte170m sdr.mp4")
    plain, mapped = cut_one("sdr.mp4", Path("plain")), cut_one("sdr.mp4", Path("mapped"), tone_map="mobius")
    assert plain.read_bytes() == mapped.read_bytes()


@pytest.mark.parametrize(
    ("options", "is_sdr"),
    [
        ({"size": 48}, True),
        ({"fps": 25}, True),
        ({"box": "0,0,64,48"}, False),
        ({"size": 48, "as_stored": True}, False),
    ],
)
def test_hdr_is_tone_mapped_only_for_a_trainer(options, is_sdr, caplog):
    rows = [SegmentRow(write_hdr("smpte2084"), start, start + 0.04) for start in (0, 0.04)]
    first, _ = cut(rows, output="clips", progress=False, **options)
    frame = read_frame(first.file)
    assert (frame.format.name, frame.color_trc) == (("yuv420p", 1) if is_sdr else ("yuv420p10le", 16))
    assert_warnings(get_warnings(caplog))
