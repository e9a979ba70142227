"""Any video name is safe in every format, locally and in object storage."""

from pathlib import Path

import numpy as np
import numpy.typing as npt
import pytest

from support.mocks.s3_server import s3
from support.outputs.packed_datasets import SUFFIXES, extracted
from support.platforms import is_allowed_name
from video_features import extract, iter_features, load_features
from video_features.outputs.datasets import packer

__all__ = ["s3"]  # a fixture
pytestmark = pytest.mark.usefixtures("installed_families")

NAMES = ["_a", "__a", ".a", "12", "é x", "50%25 #+&"]
PATTERNS = ["a*", "ab", "video[1]", "video1", "s3::a", "a?"]  # glob patterns, and fsspec chained URLs
FORMATS = ["numpy", "pickle", *SUFFIXES]


def videos(names: list[str], start: int) -> dict[str, npt.NDArray[np.uint8]]:
    """Return one frame per name, each in a unique color."""
    return {name: np.full((1, 4, 6, 3), k, np.uint8) for k, name in enumerate(names, start)}


@pytest.mark.sample(quick=4, ci=4)
@pytest.mark.parametrize("names", [NAMES, PATTERNS], ids=["names", "patterns"])
@pytest.mark.parametrize(
    ("place", "format"),
    [
        *(("folder", format) for format in FORMATS),
        *(pytest.param("store", format, marks=pytest.mark.slow) for format in ("numpy", "parquet")),
    ],
)
def test_every_video_keeps_its_own_features(
    format: str,
    place: str,
    names: list[str],
    tmp_path: Path,
    request: pytest.FixtureRequest,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("video_features.storage.locks.folder_lock.SETTLE_SECONDS", 0)
    monkeypatch.setattr(
        packer, "MAX_SHARD_VIDEOS", 2
    )  # `a*` is packed and its file removed while `ab` is still unpacked
    output = tmp_path if place == "folder" else f"{request.getfixturevalue('s3')}/{tmp_path.name}"

    names = list(filter(is_allowed_name, names))
    given = videos(names, 0)
    run = extract(given, "colour", output=output, format=f"save_{format}", source_fps=25, device="cpu")
    assert [next(run).reason for _ in given] == [""] * len(given)
    run.close()  # before they are packed
    given |= videos(names[::3], 100)
    assert set(extracted(given, output, format, overwrite=True).values()) == {"done", "already extracted"}
    assert set(extracted(given, output, format).values()) == {"already extracted"}

    assert sorted(features.values["colour"][0, 0] for features in iter_features(output)) == sorted(
        frames[0, 0, 0, 0] for frames in given.values()
    )
    for name in names if place == "folder" else names[::2]:  # each call lists the bucket
        assert load_features(output, video=name).values["colour"][0, 0] == given[name][0, 0, 0, 0], name
