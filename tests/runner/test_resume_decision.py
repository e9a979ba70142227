"""`check_output` classifies what a sink holds as done, missing, damaged or conflicting."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from video_features import Features, OutputError
from video_features.outputs.base import Sink, SinkResult
from video_features.outputs.file_names import ExtraFiles
from video_features.outputs.file_sink import FileSink
from video_features.outputs.formats.numpy import FORMAT as NUMPY
from video_features.outputs.provenance import OutputMetadata
from video_features.runner.resume.checker import OutputState, check_output

METADATA: dict[str, Any] = {
    "feature": "clip",
    "settings": {"extraction_fps": None},
    "weights": {"clip": {"sha256": "ab"}},
    "source": {"path": "/videos/a.mp4", "size_bytes": 10},
    "shapes": {"clip": [2, 4]},
}
FEATURES = Features({"clip": np.ones((2, 4), np.float32)}, np.arange(2.0), np.arange(1.0, 3), 1.0, record=METADATA)
STORED = OutputMetadata.from_json(METADATA)


@pytest.mark.parametrize(
    ("change", "state", "state_with_overwrite"),
    [
        ("nothing", OutputState.DONE, OutputState.DONE),
        ("other name", OutputState.MISSING, OutputState.MISSING),
        ("truncated array", OutputState.DAMAGED, OutputState.DAMAGED),
        ("other settings", OutputState.CONFLICTING, OutputState.MISSING),
        ("other video", OutputState.CONFLICTING, OutputState.MISSING),
        ("interrupted run", OutputState.MISSING, OutputState.MISSING),
        ("other tool", OutputState.CONFLICTING, OutputState.MISSING),
    ],
)
def test_state_of_a_stored_output(
    tmp_path: Path, change: str, state: OutputState, state_with_overwrite: OutputState
) -> None:
    sink, name, provenance, source = FileSink(tmp_path, NUMPY), "a", STORED.provenance, STORED.source
    with sink.stage(name, provenance, ExtraFiles()) as staging:
        sink.write(name, FEATURES, staging)
    folder = tmp_path / "clip"
    match change:
        case "other name":
            name = "b"
        case "truncated array":
            (folder / "a_clip.npy").write_bytes((folder / "a_clip.npy").read_bytes()[:-4])
        case "other settings":
            provenance = replace(provenance, settings={"extraction_fps": 5.0})
        case "other video":
            source = replace(source, path="/videos/b.mp4", size_bytes=11)
        case "interrupted run":
            (folder / "a_clip.json").unlink()
        case "other tool":  # the reference tool writes no sidecar and no end timestamps
            (folder / "a_clip.json").unlink()
            (folder / "a_end_timestamps_ms.npy").unlink()
    for overwrite, expected in ((False, state), (True, state_with_overwrite)):
        check = check_output(sink, name, provenance, source, overwrite=overwrite)
        assert check.state is expected
        assert (check.finished is not None) == (expected is OutputState.DONE)
        assert (check.error is not None) == (expected is OutputState.CONFLICTING)
        assert (check.damage is not None) == (expected is OutputState.DAMAGED)


@pytest.mark.parametrize("base", [object, Sink])
def test_sink_with_the_legacy_interface_decides_by_itself(base: Any) -> None:
    class LegacySink(base):  # type: ignore[misc]
        def existing(self, name: str, *_: object) -> SinkResult | None:
            if name == "taken":
                raise OutputError("belongs to another video")
            return SinkResult(FEATURES, ()) if name == "saved" else None

    checks = [check_output(LegacySink(), name, STORED.provenance, STORED.source) for name in ("saved", "new", "taken")]
    assert [check.state for check in checks] == [OutputState.DONE, OutputState.MISSING, OutputState.CONFLICTING]
