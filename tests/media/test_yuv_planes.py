"""YUV planes converted by PyTorch match FFmpeg's RGB exactly. Otherwise, a frame offers no planes."""

from itertools import combinations, product
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np
import pytest
import torch
from hypothesis import example, given, settings
from hypothesis import strategies as st

from support.media.encoded_videos import MATRICES, with_matrix
from support.media.yuv_frames import FULL, LIMITED, TAGS, assert_converted_alike, read, write
from support.platforms import IS_X86
from video_features.extraction import ImageTransform
from video_features.extraction.preprocessing.device_transform import DeviceTransform, FrameBatch
from video_features.media import Frame


@settings(max_examples=60, deadline=None)
@given(
    st.integers(1, 80).map(lambda half: 2 * half),
    st.integers(16, 150),  # FFmpeg rounds differently in narrower frames
    st.sampled_from([LIMITED, FULL]),
    st.sampled_from(list(TAGS)),
    st.sampled_from(["bt601", "tagged"]),
)
@example(1080, 1920, LIMITED, "bt709", "bt601")
def test_conversion_matches_ffmpeg_for_any_size_range_and_matrix(
    height: int, width: int, levels: int, tag: str, colours: str
) -> None:
    with TemporaryDirectory() as folder:
        path = write(Path(folder, "a.mkv"), (height, width), levels=levels, tag=tag)
        frames = read(path, colours=colours)
        layout = frames[0].planes().layout
        assert layout.is_full_range == (levels == FULL)
        assert layout.matrix == (tag if colours == "tagged" and tag != "none" else "bt601")
        assert_converted_alike(frames)


@pytest.fixture(params=MATRICES)
def turned(tmp_path: Path, request: pytest.FixtureRequest) -> list[Frame]:
    """Frames of an odd width, with each rotation and mirroring."""
    plain = write(tmp_path / "plain.mp4", (34, 51), codec="mpeg4")
    return read(with_matrix(plain, tmp_path / "turned.mp4", MATRICES[request.param][0]))


def test_display_matrix_is_applied_to_planes(turned: list[Frame]) -> None:
    assert_converted_alike(turned)


@pytest.mark.skipif(not IS_X86, reason="FFmpeg rounds differently")
def test_region_matches_ffmpeg_at_any_chroma_alignment(turned: list[Frame]) -> None:
    batch = FrameBatch([frame.planes() for frame in turned], torch.device("cpu"))
    expected = np.stack([frame.rgb for frame in turned]).transpose(0, 3, 1, 2)
    assert batch.shape == expected.shape
    ranges = [slice(start, stop) for start, stop in combinations([0, 1, 6, -1, None], 2)]
    for rows, columns in product(ranges, ranges):
        assert np.array_equal(batch[..., rows, columns], expected[..., rows, columns])


@pytest.mark.parametrize("crops", [1, 3, 10])
def test_crops_of_planes_match_the_cpu(turned: list[Frame], crops: int) -> None:
    for resize, interpolation in [((), ""), ((23,), ""), ((23,), "bicubic")]:
        transform = ImageTransform(resize=resize, interpolation=interpolation, crop=(12, 15), crops=crops)
        found = torch.stack(DeviceTransform(transform, torch.device("cpu"))(turned))
        assert np.array_equal(found, np.stack([transform(frame.rgb) for frame in turned]))


@pytest.mark.parametrize(
    ("made", "options"),
    [
        ({"size": (33, 48)}, {}),
        ({"size": (32, 48), "pix_fmt": "yuv422p"}, {}),
        ({"size": (32, 48), "pix_fmt": "yuv420p10le", "codec": "ffv1"}, {}),
        ({"size": (32, 48), "codec": "libx264", "options": {"x264opts": "bff=1"}}, {}),
        ({"size": (32, 48)}, {"shorter_side": 20}),
    ],
    ids=["odd height", "more colours", "10 bits", "interlaced", "resized"],
)
def test_formats_that_need_ffmpeg_have_no_planes(tmp_path: Path, made: dict[str, Any], options: dict[str, Any]) -> None:
    frames = read(write(tmp_path / "a.mkv", **made), **options)
    assert len(frames) == 2 and all(frame.planes() is None and frame.rgb.any() for frame in frames)
