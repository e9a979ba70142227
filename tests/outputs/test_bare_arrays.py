"""Arrays without metadata, as v-iashin/video_features writes them, are replaced only with `overwrite`."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.media.media_files import gray_frames, write_video
from support.running import extract_colour
from video_features import status
from video_features.errors import OutputError
from video_features.results import Outcome

pytestmark = pytest.mark.usefixtures("installed_families")


def save_reference_arrays(folder: Path, **arrays: Any) -> dict[Path, bytes]:
    """Save arrays as the reference tool names them, and return the files."""
    folder.mkdir(parents=True, exist_ok=True)
    for name, array in arrays.items():
        np.save(folder / f"{name}.npy", np.asarray(array))
    return {path: path.read_bytes() for path in folder.iterdir()}


def extract_one(video: Path, output: Path, **settings: Any) -> Outcome:
    (outcome,) = extract_colour(video, output, **settings)
    return outcome


@pytest.fixture
def video(tmp_path: Path) -> Path:
    return write_video(tmp_path / "v.mp4", gray_frames(25))  # one second


def test_matching_arrays_count_as_done(video: Path, tmp_path: Path) -> None:
    embeddings = np.arange(125.0).reshape(25, 5)
    files = save_reference_arrays(
        tmp_path / "out" / "colour", v_colour=embeddings, v_fps=25.0, v_timestamps_ms=np.arange(25) * 40.0
    )
    for _ in range(2):
        outcome = extract_one(video, tmp_path / "out")
        assert outcome.status == "skipped" and "overwrite=True" in outcome.reason
        assert outcome.features is not None and np.array_equal(outcome.features.values["colour"], embeddings)
        assert {path: path.read_bytes() for path in files} == files
        (state,) = status(tmp_path / "out")
        assert (state.done, state.videos) == (1, 1)


@pytest.mark.parametrize(
    ("arrays", "difference"),
    [
        ({"v_colour": np.zeros((25, 5)), "v_fps": 25.0}, "at 25 fps, and this run is at 1 fps"),
        ({"v_colour": np.zeros((25, 5))}, "25 embeddings, and this run gives 1"),  # clips and audio have no timestamps
        ({"v_colour": np.zeros((1, 7)), "v_fps": 1.0}, r"have shape (7,), and this run gives (5,)"),
    ],
)
def test_another_rate_is_replaced_only_with_overwrite(
    arrays: dict[str, Any], difference: str, video: Path, tmp_path: Path
) -> None:
    files = save_reference_arrays(tmp_path / "out" / "colour", **arrays)
    refused = extract_one(video, tmp_path / "out", fps=1)
    assert refused.status == "failed" and refused.error == "OutputError"
    assert difference in refused.reason and "overwrite=True" in refused.reason and "v_colour.npy" in refused.reason
    assert {path: path.read_bytes() for path in (tmp_path / "out" / "colour").iterdir()} == files
    assert extract_one(video, tmp_path / "out", fps=1, overwrite=True).status == "done"
    assert len(np.load(tmp_path / "out" / "colour" / "v_colour.npy")) == 1


def test_unverifiable_settings_conflict(video: Path, tmp_path: Path) -> None:
    save_reference_arrays(tmp_path / "out" / "colour", v_colour=np.zeros((25, 5)), v_fps=25.0)
    refused = extract_one(video, tmp_path / "out", dtype="float16")
    assert refused.status == "failed"
    assert 'it is unknown whether they were extracted with dtype="float16"' in refused.reason


def test_leftovers_of_an_interruption_are_recomputed(video: Path, tmp_path: Path) -> None:
    assert extract_one(video, tmp_path / "out").status == "done"
    (tmp_path / "out" / "colour" / "v_colour.json").unlink()
    with pytest.raises(OutputError, match="left unfinished"):  # they may be a copy without sidecars
        extract_one(video, tmp_path / "out", fps=1)
    assert extract_one(video, tmp_path / "out").status == "done"
    # The reference tool's start times of a video `v_end` have the same name as our end times of `v`.
    for path in (tmp_path / "out" / "colour").iterdir():
        path.unlink()
    times = np.arange(25) * 40.0
    both = {"v_colour": np.zeros((25, 5)), "v_end_colour": np.ones((25, 5)), "v_end_timestamps_ms": times}
    files = save_reference_arrays(tmp_path / "out" / "colour", **both)
    assert extract_one(video, tmp_path / "out").status == "skipped"
    assert {path: path.read_bytes() for path in files} == files
