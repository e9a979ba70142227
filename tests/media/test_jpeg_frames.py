"""With `through_jpeg`, frames have the pixels of the JPEG files that BMT's `ffmpeg` command wrote."""

import zlib
from pathlib import Path

import numpy as np
import pytest

from support.media.encoded_videos import MATRICES, with_matrix
from support.media.media_files import write_video
from support.platforms import IS_X86
from video_features.cli.demo import packaged_video
from video_features.media import RGB, ReadOptions, iter_samples, open_source


def read_first_frame(path: Path, side: int, *, through_jpeg: bool = True) -> RGB:
    with open_source(path) as source:
        track = source.frame_track(ReadOptions(shorter_side=side, through_jpeg=through_jpeg))
        rgb: RGB = next(iter_samples(source, track)).rgb
        return rgb


@pytest.mark.skipif(not IS_X86, reason="FFmpeg's JPEG encoder rounds differently on other CPUs")
@pytest.mark.parametrize(
    ("name", "is_rotated", "shape", "checksum"),
    [
        ("bigbuckbunny", False, (256, 455), 0x01DC7347),  # from 1280 × 720
        ("bikes", False, (256, 602), 0xA5EEC48D),  # from 640 × 272
        ("bikes", True, (602, 256), 0xB919896C),
        ("carphone_pristine", False, (256, 313), 0x31D7167E),  # from 176 × 144
        ("carphone_pristine", False, (144, 176), 0xCBAE3AB3),
    ],
)
def test_pixels_equal_ffmpegs_file(
    name: str, is_rotated: bool, shape: tuple[int, int], checksum: int, tmp_path: Path
) -> None:
    """The checksums are of Pillow's pixels for `ffmpeg -i VIDEO -vf scale=-1:SIDE -q:v 2 a.jpg`, with FFmpeg 5.1.9."""
    path = packaged_video(name)
    if is_rotated:
        path = with_matrix(path, tmp_path / "rotated.mp4", MATRICES["clockwise"][0])
    rgb = read_first_frame(path, min(shape))
    assert rgb.shape == (*shape, 3) and zlib.crc32(rgb.tobytes()) == checksum


@pytest.mark.parametrize("pix_fmt", ["yuv420p", "yuvj420p", "yuv444p", "yuv420p10le"])
@pytest.mark.parametrize("side", [2, 48])
def test_colors_are_kept_in_every_pixel_format(pix_fmt: str, side: int, tmp_path: Path) -> None:
    path = write_video(tmp_path / "a.mp4", [np.full((side, side, 3), (220, 40, 90), np.uint8)], pix_fmt=pix_fmt)
    rgb = read_first_frame(path, 32)
    assert rgb.shape == (32, 32, 3) and np.abs(rgb - np.array([220, 40, 90])).max() <= 3


def test_other_pixel_formats_are_compressed_too(tmp_path: Path) -> None:
    """JPEG has one color for each 2 × 2 pixels, so stripes of red and blue become purple."""
    stripes = np.tile(np.array([(200, 0, 0), (0, 0, 200)], np.uint8), (32, 16, 1))
    path = write_video(tmp_path / "a.mkv", [stripes], codec="ffv1", pix_fmt="yuv444p")
    assert read_first_frame(path, 32, through_jpeg=False)[16, 16, 2] < 10
    assert read_first_frame(path, 32)[16, 16, 2] > 80
