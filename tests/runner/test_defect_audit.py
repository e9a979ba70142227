"""Outputs of commit 4e76200 count as done, unless it has decoded their file incorrectly."""

import hashlib
import json
import shutil
from pathlib import Path
from typing import Any
from unittest import mock

import PIL.Image
import pytest

from plugins import colour, loudness
from support.media.media_files import gray_frames, write_video
from support.outputs.legacy_readings import FOLDER
from support.running import extract_refused
from video_features import extract, load_features
from video_features.inputs.tasks import Task

pytestmark = pytest.mark.usefixtures("installed_families")
DEFECTS = {"rest.mp4": "3 embeddings instead of 62", "valid bits.wav": "it trusted an inaccurate audio header"}


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A copy of the videos and outputs, with metadata adjusted to the new paths and the test families' code."""
    folder = shutil.copytree(FOLDER, tmp_path / "videos")
    for path in (folder / "out").rglob("*.json"):
        metadata = json.loads(path.read_text())
        family = {"colour": colour, "loudness": loudness}[metadata["feature"]]
        (weights,) = metadata["weights"].values()
        weights["sha256"] = hashlib.sha256(Path(str(family.__file__)).read_bytes()).hexdigest()
        source = folder / Path(metadata["source"]["path"]).name
        metadata["source"] |= {"path": str(source), "modified_ns": source.stat().st_mtime_ns}
        path.write_text(json.dumps(metadata))
    return folder


def rerun(folder: Path, **settings: Any) -> dict[str, tuple[str, tuple[str, ...]]]:
    """Return the status and warnings by file name."""
    outcomes = [*extract([folder / "rest.mp4", folder / "moves.mp4"], "colour", fps=1, **settings)]
    outcomes += extract(folder / "valid bits.wav", "loudness", **settings)
    return {Path(outcome.location).name: (outcome.status, outcome.warnings) for outcome in outcomes}


def test_unaffected_legacy_outputs_get_no_warning(tmp_path: Path) -> None:
    gap = write_video(tmp_path / "gap.ts", gray_frames(40), pts=lambda k: k if k < 20 else k + 1500, codec="mpeg2video")
    (tmp_path / "stills").mkdir()
    for k in range(3):
        PIL.Image.new("L", (8, 8), k).save(tmp_path / "stills" / f"{k}.png")
    out = {"device": "cpu", "output": tmp_path / "out", "fps": 5, "source_fps": 25}
    for _ in extract([gap, tmp_path / "stills"], "colour", **out):
        pass
    for path in (tmp_path / "out" / "colour").glob("*.json"):  # as if an older release had written them
        metadata = json.loads(path.read_text())
        del metadata["source"]["reader"]
        path.write_text(json.dumps(metadata))
    again = list(extract([gap, tmp_path / "stills"], "colour", **out))
    assert [(outcome.status, outcome.warnings) for outcome in again] == [("skipped", ())] * 2


def test_defective_legacy_outputs_are_conflicts(folder: Path) -> None:
    root, settings = folder / "out", {"device": "cpu", "output": folder / "out"}
    for name, feature, options in (("rest.mp4", "colour", {"fps": 1}), ("valid bits.wav", "loudness", {})):
        error = extract_refused(folder / name, feature, root, **options)
        assert f"read this file incorrectly ({DEFECTS[name]}" in error and "overwrite=True" in error
        with mock.patch.object(Task, "open", side_effect=AssertionError("the video was checked before")):
            assert extract_refused(folder / name, feature, root, **options) == error

    for recomputed in (DEFECTS.keys(), set[str]()):
        outcomes = rerun(folder, **settings, overwrite=True)
        assert {name for name, (status, _) in outcomes.items() if status == "done"} == recomputed
    assert len(load_features(root / "colour", video="rest")) == 62
