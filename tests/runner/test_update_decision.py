"""The table of the update decision: what is stored under a name, and the action that follows."""

import errno
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.mocks.file_calls import fail_to_read
from video_features import Features
from video_features.outputs.file_names import ExtraFiles
from video_features.outputs.file_sink import FileSink
from video_features.outputs.formats.numpy import FORMAT as NUMPY
from video_features.outputs.provenance import OutputMetadata
from video_features.runner.resume.update_decision import Verb, WantedOutput, decide

METADATA: dict[str, Any] = {
    "feature": "clip",
    "settings": {"extraction_fps": None},
    "weights": {"clip": {"sha256": "ab"}},
    "source": {"path": "/videos/a.mp4", "size_bytes": 10, "modified_ns": 1000, "sha256": "cd"},
    "shapes": {"clip": [2, 4]},
}
FEATURES = Features({"clip": np.ones((2, 4), np.float32)}, np.arange(2.0), np.arange(1.0, 3), 1.0, record=METADATA)
STORED = OutputMetadata.from_json(METADATA)


@pytest.mark.parametrize(
    ("change", "verb", "verb_with_overwrite"),
    [
        ("nothing", Verb.SKIP, Verb.SKIP),
        ("moved", Verb.UPDATE, Verb.UPDATE),
        ("touched", Verb.UPDATE, Verb.UPDATE),
        ("edited", Verb.CONFLICT, Verb.EXTRACT),
        ("unreadable sidecar", Verb.CONFLICT, Verb.CONFLICT),
        ("unreadable array", Verb.CONFLICT, Verb.CONFLICT),
        ("other name", Verb.EXTRACT, Verb.EXTRACT),
        ("truncated array", Verb.EXTRACT, Verb.EXTRACT),
        ("other settings", Verb.CONFLICT, Verb.EXTRACT),
        ("other video", Verb.CONFLICT, Verb.EXTRACT),
        ("interrupted run", Verb.EXTRACT, Verb.EXTRACT),
        ("other tool", Verb.CONFLICT, Verb.EXTRACT),
    ],
)
def test_action_for_a_stored_output(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, change: str, verb: Verb, verb_with_overwrite: Verb
) -> None:
    sink, name, provenance, source = FileSink(tmp_path, NUMPY), "a", STORED.provenance, STORED.source
    with sink.stage(name, provenance, ExtraFiles()) as staging:
        sink.write(name, FEATURES, staging)
    folder = tmp_path / "clip"
    match change:
        case "moved":
            source = replace(source, path="/archive/a.mp4")
        case "touched":
            source = replace(source, modified_ns=2000)
        case "edited":
            source = replace(source, modified_ns=2000, sha256="ef")
        case "unreadable sidecar":
            fail_to_read(monkeypatch, "a_clip.json", errno.EACCES)
        case "unreadable array":
            fail_to_read(monkeypatch, "a_clip.npy", errno.ESTALE)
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
    for overwrite, expected in ((False, verb), (True, verb_with_overwrite)):
        found = WantedOutput(sink, name, provenance, source).inspect(overwrite=overwrite)
        action = decide(found, overwrite=overwrite)
        assert action.verb is expected
        assert (action.output is not None) == (expected in (Verb.SKIP, Verb.UPDATE))
        assert (action.error is not None) == (expected is Verb.CONFLICT)
        assert (action.damage is not None) == (change == "truncated array")
