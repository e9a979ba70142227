"""Which outputs of S3D and I3D from before revision 15 are outdated."""

from pathlib import Path
from typing import Any

import PIL.Image
import pytest

from support.media.media_files import gray_frames, write_video
from support.running import extract_all
from video_features.models.s3d import S3D
from video_features.outputs.provenance import REVISION_KEY, get_library_versions
from video_features.runner.corrections.known_fixes import list_missing_corrections


@pytest.mark.parametrize(
    ("settings", "is_outdated"),
    [
        ({}, False),
        ({"crop_size": 240}, False),  # the last feature map still has 7 × 7 positions
        ({"crop_size": 241}, True),
        ({"crop_size": 256, "modules": ("avgpool",)}, True),
        ({"crop_size": 256, "modules": ("base.15",)}, False),
        ({"crop_size": 256, "pool": "mean"}, False),
    ],
)
def test_s3d_with_a_large_crop(settings: dict[str, Any], is_outdated: bool) -> None:
    extractor = S3D.build(S3D.Settings(**settings), predict=False)
    metadata = {"weights": {"s3d": {}}, "versions": {REVISION_KEY: "14"}}
    assert any(one.changes is None for one in list_missing_corrections(extractor, metadata)) == is_outdated


@pytest.mark.parametrize(("preprocessing", "expected"), [("ffmpeg", ["done", "skipped"]), ("pil", ["skipped"] * 2)])
def test_i3d_without_jpeg(
    preprocessing: str, expected: list[str], small_i3d: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A folder of images is not compressed again, so its output stays valid."""
    video, folder = write_video(tmp_path / "a.mp4", gray_frames(10)), tmp_path / "b"
    folder.mkdir()
    for index, frame in enumerate(gray_frames(10)):
        PIL.Image.fromarray(frame).save(folder / f"{index}.png")
    settings = {"streams": "rgb", "weights": small_i3d, "stack_size": 10, "preprocessing": preprocessing}
    with monkeypatch.context() as older:
        older.setitem(get_library_versions(), REVISION_KEY, "14")
        extract_all([video, folder], "i3d", tmp_path / "out", source_fps=25, **settings)
    outcomes = extract_all([video, folder], "i3d", tmp_path / "out", source_fps=25, overwrite=True, **settings)
    assert [outcome.status for outcome in outcomes] == expected
