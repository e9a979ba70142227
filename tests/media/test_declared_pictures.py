"""Frames follow what a file declares about their shape, fields, alpha and primaries. Similar files stay as they are."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest
from PIL import Image

from support.media.device_files import trim_with_edit_list
from support.media.ffmpeg_cli import ffmpeg, needs_ffmpeg
from support.media.square_scenes import is_combed, measure_square, square, write_moving_bar, write_shape_change
from support.running import extract_colour
from video_features import MediaError, open_video
from video_features.extraction import ImageTransform
from video_features.media import ReadOptions, iter_samples, open_source
from video_features.settings import FrameSettings

pytestmark = needs_ffmpeg

X264 = "-c:v libx264 -preset ultrafast -pix_fmt yuv420p"
ORANGE = 200, 70, 50


def read(path: Path, **settings: Any) -> list[Any]:
    with open_video(path, **settings) as video:
        return list(video)


@pytest.mark.parametrize("widths", [(192, 256), (256, 192), (256, 256)])
def test_each_frame_has_its_own_pixel_shape(widths: tuple[int, int], tmp_path: Path) -> None:
    path = write_shape_change(tmp_path / "tv.ts", *widths)
    frames = read(path)
    assert [frame.shape[1] for frame in frames] == [widths[0]] * 50 + [widths[1]] * 50
    assert [measure_square(frame) for frame in frames] == pytest.approx([1] * 100, abs=0.05)
    with open_video(path) as video:
        assert np.array_equal(video.get_frames_at([80])[0], frames[80])


def test_narrow_pixels_keep_their_detail_for_a_model(tmp_path: Path) -> None:
    stripes = "color=black:s=128x64:d=0.1,geq=lum='16+219*mod(X,2)':cb=128:cr=128,setsar=1/2"
    ffmpeg(f"-f lavfi -i {stripes} {X264} -qp 0", path := tmp_path / "a.mp4")
    with open_source(str(path)) as source:
        frame = next(iter_samples(source, source.frame_track(ReadOptions.from_settings(FrameSettings()))))
        draft, _ = ImageTransform(resize=(128,), crop=(128, 128)).select_source(frame)
        assert frame.shape == (64, 64)  # the coordinates of boxes
    assert np.ptp(draft.rgb[32, 60:68, 1]) > 200


@pytest.mark.parametrize(
    ("stack", "size", "packing"),
    [("hstack", "512:144", 3), ("hstack", "256:144", 3), ("vstack", "256:288", 4), ("vstack", "256:144", 4)],
)
def test_stereo_view_has_its_true_shape(stack: str, size: str, packing: int, tmp_path: Path) -> None:
    graph = f"split[a][b];[b]negate[c];[a][c]{stack},scale={size},setsar=1"
    ffmpeg(f"{square()} -filter_complex {graph} {X264} -x264opts frame-packing={packing}", path := tmp_path / "a.mp4")
    frame = read(path)[0]
    assert frame.shape == (144, 256, 3)
    assert measure_square(frame) == pytest.approx(1, abs=0.05)


def test_square_stereo_views_of_360_degree_video_are_not_stretched(tmp_path: Path) -> None:
    graph = "split[a][b];[a][b]hstack"
    ffmpeg(f"{square(144)} -filter_complex {graph} {X264} -x264opts frame-packing=3", path := tmp_path / "a.mp4")
    assert read(path)[0].shape == (144, 144, 3)


@pytest.mark.parametrize(
    ("filters", "parameters"),
    [("scale=256:72,setsar=1", "interlace=tff"), ("null", "pic-struct=3"), ("null", "keyint=5")],
    ids=["fields", "frames of two fields", "progressive"],
)
def test_hevc_has_its_true_height(filters: str, parameters: str, tmp_path: Path) -> None:
    ffmpeg(f"{square()},{filters} -c:v libx265 -x265-params log-level=none:{parameters}", path := tmp_path / "a.mp4")
    assert {frame.shape for frame in read(path)} == {(144, 256, 3)}


@pytest.mark.parametrize(("scan", "order"), [("tff", "tt"), ("bff", "bb")])
def test_interlacing_that_only_the_container_declares(scan: str, order: str, tmp_path: Path) -> None:
    path = write_moving_bar(tmp_path / "a.mkv", f"-c:v huffyuv -field_order {order}", scan)
    raw = ffmpeg("-i", path, f"-vf yadif=parity={scan} -f rawvideo -pix_fmt rgb24 -")
    expected = np.frombuffer(raw, np.uint8).reshape(-1, 96, 192, 3)
    assert np.abs(np.stack(read(path)) - expected.astype(int)).max() <= 3
    assert is_combed(read(path, deinterlace=False)[5])


def test_progressive_container_is_not_deinterlaced(tmp_path: Path) -> None:
    assert is_combed(read(write_moving_bar(tmp_path / "a.mkv", "-c:v huffyuv -field_order progressive"))[5])


@pytest.mark.parametrize("is_premultiplied", [False, True])
def test_alpha_of_an_avif(is_premultiplied: bool, tmp_path: Path) -> None:
    image = Image.new("RGBA", (64, 64), (255, 255, 255, 128))
    image.save(path := tmp_path / "a.avif", quality=100, alpha_premultiplied=is_premultiplied)
    assert read(path)[0][32, 32, 0] == pytest.approx(192, abs=3)


@pytest.mark.parametrize(("mode", "level"), [(0x0100, 128), (0x0102, 192)], ids=["straight", "premultiplied"])
def test_alpha_mode_of_a_mov(mode: int, level: int, tmp_path: Path) -> None:
    pixels = bytes([128]) * (32 * 32 * 4)
    ffmpeg("-f rawvideo -pix_fmt rgba -s 32x32 -i - -c:v png", path := tmp_path / "a.mov", stdin=pixels)
    data = bytearray(path.read_bytes())
    position = data.rindex(b"vmhd") + 8
    data[position : position + 2] = mode.to_bytes(2)
    path.write_bytes(data)
    assert read(path)[0][16, 16, 0] == pytest.approx(level, abs=2)


def write_orange(path: Path, primaries: str, matrix: str) -> Path:
    source = "color=0x{:02x}{:02x}{:02x}:s=64x64:d=0.1,format=gbrp".format(*ORANGE)
    convert = f"zscale=pin=bt709:tin=bt709:min=gbr:rin=pc:p={primaries}:t=bt709:m={matrix}:r=tv,format=yuv420p10le"
    tags = f"-color_primaries {primaries} -colorspace {matrix} -color_trc bt709"
    ffmpeg(f"-f lavfi -i {source},{convert} -c:v libx264 -qp 1 {tags}", path)
    return path


@pytest.mark.parametrize(("primaries", "matrix"), [("bt2020", "bt2020nc"), ("smpte432", "bt709")])
def test_wide_primaries_are_converted_in_sdr(primaries: str, matrix: str, tmp_path: Path) -> None:
    path = write_orange(tmp_path / "a.mp4", primaries, matrix)
    assert read(path)[0][32, 32] == pytest.approx(ORANGE, abs=4)
    assert read(path, as_stored=True)[0][32, 32] != pytest.approx(ORANGE, abs=8)


@pytest.mark.parametrize("name", ["smpte170m", "bt470bg", "bt709"])
def test_primaries_of_sd_and_hd_are_left_alone(name: str, tmp_path: Path) -> None:
    tags = f"-color_primaries {name} -colorspace {name}"
    ffmpeg(f"-f lavfi -i testsrc2=s=64x64:d=0.1 {X264} {tags}", path := tmp_path / "a.mp4")
    assert np.array_equal(read(path), read(path, as_stored=True))


def build_dolby_vision_unit(*, is_full_range: bool) -> bytes:
    """Return the HEVC unit that follows each picture: of profile 5 for a full-range base layer, and otherwise of 8."""

    def golomb(number: int) -> str:
        return f"{number + 1:b}".zfill(2 * (number + 1).bit_length() - 1)

    profile = 0 if is_full_range else 1
    bits = f"{2:06b}{18:011b}{profile:04b}0000" + "1000" + golomb(23) + "01" + str(int(is_full_range))
    bits += golomb(2) + golomb(2) + golomb(4) + "000001" + "00" + 3 * golomb(0)  # 10 bits, and no second layer
    bits += 3 * (golomb(0) + f"{0:010b}{1023:010b}") + 2 * golomb(0)  # one piece for each component
    bits += 3 * (2 * golomb(0) + "0" + golomb(0) + 23 * "0" + golomb(1) + 23 * "0")  # 0 + 1 · x
    bits += -len(bits) % 8 * "0"
    checksum = 0xFFFFFFFF
    for bit in bits:
        checksum = (checksum << 1 & 0xFFFFFFFF) ^ (0x04C11DB7 if checksum >> 31 != int(bit) else 0)
    unit = bytearray(b"\x7c\x01\x19")
    for byte in int(bits, 2).to_bytes(len(bits) // 8) + checksum.to_bytes(4) + b"\x80":
        unit += bytes([3, byte] if unit.endswith(b"\0\0") and byte <= 3 else [byte])
    return b"\0\0\0\1" + unit


@pytest.mark.parametrize("profile", [5, 8])
def test_dolby_vision_that_only_the_frames_declare(profile: int, tmp_path: Path) -> None:
    encoder = "-pix_fmt yuv420p10le -c:v libx265 -x265-params log-level=none:keyint=1"
    unit = ffmpeg(f"-f lavfi -i testsrc2=s=128x96 -frames:v 1 {encoder} -f hevc -")
    unit += build_dolby_vision_unit(is_full_range=profile == 5)
    ffmpeg("-r 25 -f hevc -i - -c copy", path := tmp_path / "a.mp4", stdin=5 * unit)
    if profile == 5:
        with pytest.raises(MediaError, match="Dolby Vision"):
            read(path)
    assert len(read(path, as_stored=profile == 5)) == 5


@pytest.mark.usefixtures("installed_families")
def test_file_that_an_edit_list_trims_has_lost_nothing(tmp_path: Path) -> None:
    ffmpeg("-f lavfi -i testsrc2=s=64x48:d=4 -c:v libx264 -g 25", path := tmp_path / "a.mov")
    (outcome,) = extract_colour(trim_with_edit_list(path, 1.5), tmp_path / "out")
    assert (outcome.status, list(outcome.warnings)) == ("done", [])
