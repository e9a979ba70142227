"""Outputs of commit 4e76200 in every format, locally and in object storage, are skipped, read and converted."""

import shutil
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest

from support.mocks.s3_server import put, s3
from support.outputs.legacy_formats import FOLDER, FORMATS, settings, videos
from video_features import Features, convert, extract, iter_features, load_features, status

__all__ = ["s3"]
pytestmark = [pytest.mark.usefixtures("installed_families"), pytest.mark.slow]


@pytest.fixture
def saved(request: pytest.FixtureRequest, tmp_path: Path, s3: str) -> Callable[[str], Path | str]:
    """Copy the outputs of a format to where they were written: a folder, or a bucket."""

    def copied(format: str) -> Path | str:
        folder = FOLDER / request.param / format
        if request.param == "disk":
            return shutil.copytree(folder, tmp_path / format)
        url = f"{s3}/earlier_{format}"
        for path in folder.rglob("*"):
            if path.is_file():
                put(f"{url}/{path.relative_to(folder).as_posix()}", path.read_bytes())
        return url

    return copied


def check(found: dict[str, Features]) -> None:
    assert found.keys() == videos().keys()
    for name, frames in videos().items():
        features = found[name]
        np.testing.assert_array_equal(features.values["trouble"], frames.mean((1, 2)).astype(np.float32))
        np.testing.assert_allclose(features.start_seconds, np.arange(len(frames)) / 25)
        np.testing.assert_allclose(features.end_seconds, np.arange(1, len(frames) + 1) / 25)


@pytest.mark.parametrize(
    ("saved", "format"),
    [*(("disk", format) for format in FORMATS), ("store", "numpy"), ("store", "parquet")],
    indirect=["saved"],
)
def test_legacy_outputs_are_read_skipped_and_converted(
    format: str, saved: Callable[[str], Path | str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("video_features.storage.locks.folder_lock.SETTLE_SECONDS", 0)
    root = saved(format)
    check({name: load_features(root, video=name) for name in videos()})
    assert sum(1 for _ in iter_features(root, "trouble")) == len(videos())
    assert status(root)[0].feature == "trouble"

    into = tmp_path / "converted"
    assert {outcome.status for outcome in convert(root, "parquet" if format == "numpy" else "npy", into)} == {"done"}
    check({name: load_features(into, video=name) for name in videos()})

    options = settings(tmp_path / "weights.bin", format)
    again = list(extract(videos(), "trouble", output_path=root, assume_unchanged=True, **options))
    assert [(outcome.status, outcome.reason) for outcome in again] == [("skipped", "already extracted")] * len(videos())
    check({outcome.location: outcome.features for outcome in again if outcome.features is not None})
    check({name: load_features(root, video=name) for name in videos()})  # the unpacked video is packed now
