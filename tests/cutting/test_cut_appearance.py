"""How clips look: orientation, size, pixel aspect ratio and color, compared with what the ffmpeg command displays."""

import os
import struct
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.media.cut_files import H264, cut_one, probe, read_audio
from support.media.ffmpeg_cli import ffmpeg
from support.programs import needs_program, require_program
from support.warning_lists import get_warnings

pytestmark = pytest.mark.slow

PATTERN = "-f lavfi -i testsrc=s=96x64:r=25:d=0.4"
COLOR_TAGS = ("color_range", "color_space", "color_transfer", "color_primaries")
HDR = "-color_range tv -colorspace bt2020nc -color_trc smpte2084 -color_primaries bt2020"


def displayed(path: Path, filters: str = "null", format: str = "rgb24") -> Any:
    data = ffmpeg("-i", path, f"-frames:v 1 -vf {filters} -sws_flags accurate_rnd -f rawvideo -pix_fmt {format} -")
    return np.frombuffer(data, np.uint8 if format == "rgb24" else "<u2").astype(float)


def describe(path: Path, *keys: str) -> tuple[Any, ...]:
    return tuple(map(probe(path)["streams"][0].get, keys))


def set_display_matrix(path: Path, a: int, b: int, c: int, d: int) -> None:
    data = bytearray(path.read_bytes())
    struct.pack_into(">5i", data, data.index(b"tkhd") + 44, a << 16, b << 16, 0, c << 16, d << 16)
    path.write_bytes(data)


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("matrix", [(0, 1, -1, 0), (0, -1, 1, 0), (-1, 0, 0, -1), (-1, 0, 0, 1)])
def test_rotation_is_applied(matrix: tuple[int, int, int, int], tmp_path: Path) -> None:
    ffmpeg(PATTERN, H264, source := tmp_path / "a.mp4")
    set_display_matrix(source, *matrix)
    clip = cut_one(source, tmp_path / "clips", crf=1)
    assert describe(clip, "width", "side_data_list") == (64 if matrix[1] else 96, None)
    assert np.abs(displayed(clip) - displayed(source)).mean() < 1
    assert np.array_equal(displayed(cut_one(source, tmp_path / "copies", copy=True)), displayed(source))


@pytest.mark.parametrize(
    ("is_rotated", "size", "expected"),
    [
        (False, None, (96, 64, "2:1")),
        (True, None, (64, 96, "1:2")),
        (False, 32, (96, 32, "1:1")),
        (True, 32, (32, 96, "1:1")),
    ],
)
def test_non_square_pixels_keep_their_shape(is_rotated: bool, size: int | None, expected: Any, tmp_path: Path) -> None:
    ffmpeg(PATTERN, f"-vf setsar=2 {H264}", source := tmp_path / "a.mp4")
    if is_rotated:
        set_display_matrix(source, 0, 1, -1, 0)
    assert (
        describe(cut_one(source, tmp_path / "clips", size=size), "width", "height", "sample_aspect_ratio") == expected
    )


@pytest.mark.parametrize(
    ("size", "filters"),
    [(32, "scale=48:32"), ("32x32", "crop=64:64,scale=32:32"), ("192x64", "crop=96:32,scale=192:64")],
)
def test_size_scales_without_distortion(size: int | str, filters: str, tmp_path: Path) -> None:
    ffmpeg(PATTERN, H264, source := tmp_path / "a.mp4")
    clip = cut_one(source, tmp_path / "clips", size=size, crf=1)
    assert np.abs(displayed(clip) - displayed(source, f"{filters},format=yuv420p")).mean() < 2


def test_an_odd_size_loses_one_pixel(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    ffmpeg("-f lavfi -i testsrc=s=97x65:d=0.2 -c:v ffv1 -pix_fmt yuv420p", source := tmp_path / "a.mkv")
    clip = cut_one(source, tmp_path / "clips", crf=0)
    assert np.array_equal(displayed(clip), displayed(source, "crop=96:64:0:0")) and "97×65" in caplog.text


def test_a_change_of_size_within_a_clip(tmp_path: Path) -> None:
    for number, size in enumerate(["96x64", "48x48"]):
        ffmpeg(f"-f lavfi -i testsrc=s={size}:d=1 {H264} -output_ts_offset {number + 1}", tmp_path / f"{number}.ts")
    (tmp_path / "a.ts").write_bytes((tmp_path / "0.ts").read_bytes() + (tmp_path / "1.ts").read_bytes())
    assert describe(cut_one(tmp_path / "a.ts", tmp_path / "clips"), "width", "height", "nb_frames") == (96, 64, "50")


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    "options",
    [
        "-pix_fmt yuv420p",
        "-pix_fmt yuv420p -color_range tv -colorspace bt709 -color_trc bt709 -color_primaries bt709",
        "-pix_fmt yuvj420p -color_range pc -colorspace bt470bg",
        f"-pix_fmt yuv420p10le {HDR}",
        f"-pix_fmt yuv420p10le {HDR.replace('smpte2084', 'arib-std-b67')}",
    ],
)
def test_pixels_bit_depth_and_color_tags_are_kept(options: str, tmp_path: Path) -> None:
    ffmpeg(PATTERN, f"-c:v libx264 {options}", source := tmp_path / "a.mp4")
    tags, pixels = describe(source, "pix_fmt", *COLOR_TAGS), displayed(source, format="rgb48le")
    for clip in (cut_one(source, tmp_path / "clips", crf=0), cut_one(source, tmp_path / "copies", copy=True)):
        assert describe(clip, "pix_fmt", *COLOR_TAGS) == tags
        assert np.abs(displayed(clip, format="rgb48le") - pixels).mean() < 128
    # Clips of another size are for training, so HDR is tone-mapped unless it is to stay as stored.
    assert describe(cut_one(source, tmp_path / "stored", size=32, as_stored=True), *COLOR_TAGS) == tags[1:]
    expected = ("tv", "bt709", "bt709", "bt709") if "bt2020" in options else tags[1:]
    assert describe(cut_one(source, tmp_path / "small", size=32), *COLOR_TAGS) == expected


@pytest.mark.parametrize(
    ("name", "options"),
    [
        ("a.mov", "-c:v png"),
        ("a.gif", ""),
        ("a.mov", "-c:v png -pix_fmt gray"),
        ("a.avi", "-c:v mjpeg -pix_fmt yuvj422p"),
        ("a.mov", "-c:v prores_ks -pix_fmt yuva444p10le"),
    ],
)
def test_other_pixel_formats_keep_their_colors(name: str, options: str, tmp_path: Path) -> None:
    ffmpeg("-f lavfi -i color=0xd04020:s=32x32:d=0.2", options, source := tmp_path / name)
    clip = cut_one(source, tmp_path / "clips")
    assert np.abs(displayed(clip, "scale=1:1") - displayed(source, "scale=1:1")).max() <= 3


def write_interlaced(path: Path, order: str, size: str = "96x64", options: str = "-c:v libx264") -> Path:
    ffmpeg(f"-f lavfi -i testsrc=s={size}:r=50:d=0.4 -vf interlace=scan={order} -flags +ildct+ilme {options}", path)
    return path


def read_field_orders(path: Path) -> set[str]:
    frames = probe(path, "-show_entries", "frame=interlaced_frame,top_field_first")["frames"]
    return {("bff", "tff")[frame["top_field_first"]] if frame["interlaced_frame"] else "none" for frame in frames}


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("order", ["tff", "bff"])
@pytest.mark.parametrize(
    ("name", "size", "options"),
    [("a.ts", "96x64", H264), ("a.mov", "96x66", "-c:v prores_ks -pix_fmt yuv422p10le")],
)
def test_interlaced_frames_keep_their_field_order(
    order: str, name: str, size: str, options: str, tmp_path: Path
) -> None:
    source = write_interlaced(tmp_path / name, order, size, options)
    clip = cut_one(source, tmp_path / "clips", crf=0)
    assert read_field_orders(clip) == read_field_orders(source) == {order}
    assert describe(clip, "field_order") == ({"tff": "tt", "bff": "bb"}[order],)
    luma = "crop=96:64:0:0,extractplanes=y,setrange=full"
    assert np.abs(displayed(clip, luma, "gray10le") - displayed(source, luma, "gray10le")).mean() < 2  # of 1023


def test_resized_fields_are_deinterlaced(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    source = write_interlaced(tmp_path / "a.mp4", "tff", options=H264)
    clip = cut_one(source, tmp_path / "deinterlaced", 0.2, deinterlace=True, crf=0)
    assert read_field_orders(clip) == {"none"}
    assert np.array_equal(displayed(clip), displayed(source, "yadif,trim=start_frame=5"))
    cut_one(source, tmp_path / "small", size=32, deinterlace=True)
    assert get_warnings(caplog) == []
    assert read_field_orders(cut_one(source, tmp_path / "default", size=32)) == {"none"}
    assert get_warnings(caplog) == []


HALF_TRANSPARENT = r"-f lavfi -i color=0xd04020:s=64x32:d=0.4,format=rgba,geq=r=208:g=64:b=32:a=255*lt(X\,32)"


@pytest.mark.parametrize("decoder", ["libvpx", "libvpx-vp9"])
def test_a_copy_keeps_the_alpha_of_webm(decoder: str, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    ffmpeg(HALF_TRANSPARENT, f"-c:v {decoder} -auto-alt-ref 0 -pix_fmt yuva420p -g 5", source := tmp_path / "a.webm")
    clip = cut_one(source, tmp_path / "copies", 0.2, copy=True)
    expected, found = (ffmpeg(f"-c:v {decoder} -i", file, "-f rawvideo -pix_fmt rgba -") for file in (source, clip))
    assert found == expected[len(expected) // 2 :] and min(found[3::4]) < 5
    assert get_warnings(caplog) == []


@pytest.mark.parametrize(
    ("name", "options"),
    [("a.webm", "-c:v libvpx-vp9 -pix_fmt yuva420p"), ("a.mov", "-c:v prores_ks -pix_fmt yuva444p10le")],
)
def test_a_background_fills_transparent_areas(
    name: str, options: str, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    ffmpeg(HALF_TRANSPARENT, options, source := tmp_path / name)
    pixels = displayed(cut_one(source, tmp_path / "white", 0.2, background="white")).reshape(32, 64, 3)
    assert np.abs(pixels[16, [8, 56]] - [(208, 64, 32), (255, 255, 255)]).max() < 6
    assert get_warnings(caplog) == []
    pixels = displayed(cut_one(source, tmp_path / "plain", 0.2)).reshape(32, 64, 3)
    assert np.abs(pixels[16, [8, 56]] - [(208, 64, 32), (128, 128, 128)]).max() < 6


@pytest.mark.sample(ci=2)
@pytest.mark.parametrize(
    ("name", "options", "aspect"),
    [
        ("a.mp4", H264, "16:9"),
        ("a.mkv", H264, "16:9"),
        ("a.mkv", f"{H264} -c:a pcm_s16le", "16:9"),
        ("a.mkv", f"{H264} -vf setsar=2 -c:a pcm_s16le", "3:2"),  # the container restores square pixels
        ("a.mov", "-c:v prores_ks", "16:9"),
        ("a.webm", "-c:v libvpx", "16:9"),
    ],
)
def test_a_copy_keeps_the_aspect_ratio_of_the_container(name: str, options: str, aspect: str, tmp_path: Path) -> None:
    ffmpeg(PATTERN, "-f lavfi -i sine=d=0.4", options, plain := tmp_path / f"plain_{name}")
    ffmpeg("-i", plain, f"-c copy -aspect {aspect} -metadata:s:a language=fin", source := tmp_path / name)
    clip = cut_one(source, tmp_path / "copies", copy=True)
    video, audio = probe(clip)["streams"]
    assert (video["display_aspect_ratio"],) == describe(source, "display_aspect_ratio")
    assert (video["display_aspect_ratio"],) != describe(plain, "display_aspect_ratio")
    assert audio["tags"]["language"] == "fin"
    assert np.array_equal(displayed(clip), displayed(source))


@pytest.mark.sample(ci=2)
@pytest.mark.parametrize(
    ("name", "options", "suffix"),
    [
        ("a.mkv", f"{H264} -c:a pcm_alaw", ".mov"),
        ("a.avi", "-s 720x576 -pix_fmt yuv420p -c:v dvvideo -c:a pcm_s16le", ".mov"),
        ("a.mov", "-c:v prores_ks -pix_fmt yuva444p10le -c:a pcm_s24le", ".mov"),
        ("a.avi", "-c:v huffyuv -c:a pcm_mulaw", ".avi"),
        ("a.wmv", "-c:v wmv2 -c:a wmav2", ".wmv"),
        ("a.m2ts", f"{H264} -c:a pcm_bluray", ".m2ts"),
        ("a.mkv", "-c:v libvpx-vp9 -c:a pcm_alaw", ".nut"),
    ],
)
def test_a_copy_finds_a_container_for_its_codecs(name: str, options: str, suffix: str, tmp_path: Path) -> None:
    ffmpeg(PATTERN, "-f lavfi -i sine=d=0.4:r=48000", options, source := tmp_path / name)
    clip = cut_one(source, tmp_path / "copies", copy=True)
    expected, found = (
        [(stream["codec_name"], stream.get("pix_fmt")) for stream in probe(file)["streams"]] for file in (source, clip)
    )
    assert (clip.suffix, found) == (suffix, expected)
    assert np.array_equal(displayed(clip), displayed(source))
    assert np.abs(np.fft.rfft(read_audio(clip)[:, 0], 48_000)).argmax() == 440


PLAY = """async () => {
    const video = document.querySelector("video");
    video.muted = true;
    await new Promise((resolve, reject) => {
        video.onended = resolve;
        video.onerror = () => reject(new Error(video.error.message));
        setTimeout(() => reject(new Error("playback stalled")), 60_000);
        video.load();  // again, so that no event is missed
        video.play().catch(reject);
    });
    return [video.videoWidth, video.videoHeight, video.duration, video.webkitAudioDecodedByteCount > 0];
}"""


@pytest.mark.long
@needs_program("chromium")
def test_chromium_plays_the_clips(tmp_path: Path) -> None:
    playwright = pytest.importorskip("playwright.sync_api")
    inputs = "-f lavfi -i testsrc=s=96x64:r=25:d=2 -f lavfi -i sine=d=2"
    ffmpeg(inputs, f"{H264} -g 10 -bf 0 -sc_threshold 0", tmp_path / "plain.mp4")
    ffmpeg(inputs, "-c:v mpeg2video -vf setsar=2 -c:a ac3 -ac 6", tmp_path / "broadcast.mkv")
    ffmpeg(inputs, f"{H264} -flags +ildct -top 1 -c:a pcm_s16le -ac 6", tmp_path / "studio.mkv")
    ffmpeg(inputs, f"-c:v libx264 -pix_fmt yuv420p10le {HDR} -an", tmp_path / "hdr.mp4")
    cases: list[tuple[str, dict[str, Any], list[Any]]] = [
        ("plain.mp4", {}, [96, 64, True]),
        ("plain.mp4", {"copy": True}, [96, 64, True]),
        ("plain.mp4", {"fps": 10, "size": "32x48"}, [32, 48, True]),
        ("broadcast.mkv", {}, [192, 64, True]),
        ("studio.mkv", {}, [96, 64, True]),
        ("hdr.mp4", {}, [96, 64, False]),
    ]
    with playwright.sync_playwright() as started:
        is_root = hasattr(os, "geteuid") and os.geteuid() == 0  # Chromium's sandbox does not work as root
        arguments = ["--no-sandbox"] if is_root else []
        browser = started.chromium.launch(executable_path=require_program("chromium"), args=arguments)
        page = browser.new_page()
        for number, (name, options, expected) in enumerate(cases):
            clip = cut_one(tmp_path / name, tmp_path / str(number), 0.8, 1.2, **options)
            (html := clip.with_name("page.html")).write_text(f'<video src="{clip.name}"></video>')
            page.goto(html.as_uri())
            width, height, seconds, has_audio = page.evaluate(PLAY)
            assert [width, height, has_audio] == expected and seconds == pytest.approx(0.4, abs=0.04)
        browser.close()
