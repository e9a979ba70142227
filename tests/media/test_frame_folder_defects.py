"""Folders of frames with missing numbers or with few of 16 bits, and similar folders without a defect."""

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from PIL import Image

from support.running import extract_colour
from support.warning_lists import assert_warnings
from video_features import MediaError, open_video
from video_features.media.sources.image_series import number_frames_around_holes

pytestmark = pytest.mark.usefixtures("installed_families")


def write_numbered(folder: Path, numbers: Iterable[int]) -> Path:
    folder.mkdir()
    for number in numbers:
        Image.new("L", (8, 8), number % 256).save(folder / f"{number:06}.png")
    return folder


def write_deep(folder: Path, peaks: Iterable[int]) -> Path:
    folder.mkdir()
    for number, peak in enumerate(peaks):
        Image.fromarray(np.linspace(0, peak, 64).reshape(8, 8).astype(np.uint16)).save(folder / f"{number:02}.png")
    return folder


def extract_folder(folder: Path, **settings: Any) -> Any:
    (outcome,) = extract_colour(folder, None, source_fps=10, **settings)
    return outcome


def test_images_after_a_short_hole_keep_their_times(tmp_path: Path) -> None:
    folder = write_numbered(tmp_path / "a", [*range(1, 11), *range(14, 31)])
    with open_video(folder, source_fps=10) as video:
        assert video.end_seconds == 3
        assert video.get_frames_played_at([0.95, 1.15, 1.35, 2.95])[:, 0, 0, 0].tolist() == [10, 10, 14, 30]
    assert_warnings(extract_folder(folder).warnings, "skip 3 images of 30, the first after 000010.png")
    with open_video(folder, source_fps=10, as_stored=True) as video:
        assert video.end_seconds == pytest.approx(2.7)


@pytest.mark.parametrize(
    "numbers",
    [[*range(40), *range(52, 90)], [number for number in range(60) if number % 10 < 7]],
    ids=["over a second", "over a quarter"],
)
def test_large_loss_needs_salvage(numbers: list[int], tmp_path: Path) -> None:
    folder = write_numbered(tmp_path / "a", numbers)
    refused = extract_folder(folder)
    assert refused.status == "failed"
    assert "its numbers skip" in refused.reason
    assert extract_folder(folder, salvage=True).features.end_seconds[-1] == pytest.approx((numbers[-1] + 1) / 10)


@pytest.mark.parametrize(
    "numbers",
    [range(100, 120), range(0, 100, 5), [*range(1250, 1260), *range(1300, 1310)], [k * 100 // 3 for k in range(20)]],
    ids=["late start", "stride", "minutes and seconds", "milliseconds"],
)
def test_other_numbers_are_consecutive_frames(numbers: Iterable[int], tmp_path: Path) -> None:
    outcome = extract_folder(write_numbered(tmp_path / "a", numbers))
    assert outcome.features.end_seconds[-1] == pytest.approx(2)
    assert not outcome.warnings


@pytest.mark.parametrize(
    ("numbers", "has_holes"),
    [
        ([100 * (k // 50) + k % 50 for k in range(70, 130)], False),
        ([100 * (k // 15) + k % 15 for k in range(60)], False),
        ([k * 6 // 5 for k in range(60)], False),
        ([k * 3 // 2 for k in range(60)], False),
        ([round(k * 1.3) for k in range(7, 60)], False),
        ([*range(150), *range(200, 300)], True),
        ([*range(99), *range(100, 120)], True),
        ([k for k in range(60) if k not in (20, 40)], True),
        ([k for k in range(60) if k not in (5, 10, 15)], True),
        ([k for k in range(60) if k not in (15, 22, 45)], True),
    ],
)
def test_timecodes_and_fractional_strides_have_no_holes(numbers: list[int], has_holes: bool) -> None:
    found = number_frames_around_holes([f"{number:08}.png" for number in numbers])
    assert found == (numbers if has_holes else None)


def test_twelve_of_sixteen_bits_are_refused(tmp_path: Path) -> None:
    folder = write_deep(tmp_path / "a", [4095] * 3)
    with pytest.raises(MediaError, match="bit_depth=12"), open_video(folder, source_fps=10) as video:
        list(video)
    with open_video(folder, source_fps=10, bit_depth=12) as video:
        assert [frame.max() for frame in video] == [255] * 3


def test_fade_from_black_in_sixteen_bits_is_read(tmp_path: Path) -> None:
    with open_video(write_deep(tmp_path / "a", [0, 1028, 25700, 65535]), source_fps=10) as video:
        assert [frame.max() for frame in video] == [0, 4, 100, 255]
