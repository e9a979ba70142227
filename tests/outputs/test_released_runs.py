"""Repeating the commands over the outputs of a release skips every video, changes no file and reads the same values."""

import shutil
from pathlib import Path

import numpy as np
import pytest

from support.outputs import released_runs
from support.outputs.legacy_outputs import read_without_location
from support.platforms import filter_formats
from video_features import extract, iter_features, status
from video_features.outputs.datasets.dataset import SHARD_NAME_PATTERN

# The mean of red and green is 8 + 7.5, and blue is 100 + 10 k in frame k. A frame lasts 40 ms.
ROWS = np.array([[15.5, 15.5, 100 + 10 * k] for k in range(3)])
PARTS = {(0.04, 0.12): ROWS[1:], (None, 0.05): ROWS[:2], (0.0, 0.05): ROWS[:2]}


@pytest.fixture(params=released_runs.FOLDERS)
def folder(request, tmp_path: Path, installed_families: None, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A copy of the outputs, next to their inputs."""
    shutil.copytree(released_runs.FOLDERS[request.param], tmp_path, dirs_exist_ok=True)
    released_runs.prepare(tmp_path)
    monkeypatch.chdir(tmp_path)
    return tmp_path


def contents(folder: Path) -> dict[str, bytes]:
    """Return the feature files, without run logs and saved settings."""
    paths = (path for path in folder.rglob("*") if path.is_file() and path.parent != folder)
    records = {".video_features", "configs"}
    return {str(path): read_without_location(path) for path in paths if not records & {*path.parts}}


def test_rerun_skips_every_video(folder: Path) -> None:
    for name in filter_formats(released_runs.COMMANDS):
        for is_first in (True, False):
            before = contents(folder / name)
            found = released_runs.run_saved_command(name)
            assert found.exit_code == (name == "failed"), (name, found.output)
            assert "done: " not in found.output and "skipped: " in found.output, (name, found.output)
            # The inputs are in another place than at extraction, and a shard has their paths in its rows.
            has_shards = any(SHARD_NAME_PATTERN.fullmatch(Path(path).name) for path in before)
            assert (is_first and has_shards) or contents(folder / name) == before, name

        (state,) = status(folder / name)
        assert state.done == (2 if name in ("mirror", "parts") else 1), (name, state)
        for features in iter_features(name):
            values = features.values["trouble"].astype(np.float64)
            if features.scales:
                values *= features.scales["trouble"][:, None]
            part = features.record["source"].get("segment") or {}
            expected = PARTS[part["start_seconds"], part["end_seconds"]] if part else ROWS
            np.testing.assert_allclose(values, expected, rtol=0.005 if "int8" in name else 1e-3, atol=0.5)


def test_failed_videos_are_retried_and_recipe_files_load(folder: Path) -> None:
    again = extract([], "trouble", output_path="failed", retry_failed=True, weights="weights.bin", device="cpu")
    assert [(Path(outcome.location).name, outcome.status) for outcome in again] == [("missing.mp4", "failed")]
    half = np.load("recipe/mine/frames_half.npy")
    assert half.dtype == np.float16 and np.array_equal(np.load("recipe/mine/frames.npz")["features"], ROWS)
