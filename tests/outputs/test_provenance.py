"""Output metadata survives a JSON round trip, including that of older and newer versions."""

import json

import pytest

from support.outputs import legacy_outputs
from video_features.media.timeline.segments import make_segment
from video_features.outputs.comparison.comparer import is_one_kind
from video_features.outputs.comparison.differences import diff
from video_features.outputs.comparison.explain import explain_conflict
from video_features.outputs.provenance import OutputMetadata, Provenance, WeightsMetadata
from video_features.outputs.readers.videos.relation import Relation
from video_features.outputs.source_metadata import SourceMetadata
from video_features.runner.resume.conflicts import NameClash, compare_sources


@pytest.mark.parametrize("path", sorted(legacy_outputs.FOLDER.glob("saved/**/*_*.json")), ids=lambda path: path.stem)
def test_legacy_metadata_round_trips(path: object) -> None:
    data = json.loads(path.read_text(encoding="utf-8"))  # type: ignore[attr-defined]
    written = json.loads(OutputMetadata.from_json(data).as_text())
    assert OutputMetadata.from_json(written) == OutputMetadata.from_json(data)
    assert legacy_outputs.undo_upgrade(written) == data


def test_keys_of_newer_versions_are_ignored() -> None:
    data = {"feature": "f", "settings": {}, "weights": {"f": {"sha256": "ab", "new": 1}}, "new": 2}
    source = {"path": "/a.mp4", "size_bytes": 3, "new": 3}
    metadata = OutputMetadata.from_json({**data, "source": source, "shapes": {"f": [2, 3]}})
    assert metadata.provenance.weights["f"].sha256 == "ab" and metadata.source == SourceMetadata("/a.mp4", 3)


@pytest.mark.parametrize("missing", ["feature", "settings", "weights"])
def test_provenance_with_a_missing_key_is_an_error(missing: str) -> None:
    data = {"feature": "f", "settings": {}, "weights": {}}
    assert Provenance.from_json(data).model_name == ""
    with pytest.raises(KeyError):
        Provenance.from_json({name: value for name, value in data.items() if name != missing})


def test_weights_are_compared_only_by_hash() -> None:
    def make_provenance(sha256: str, **details: str) -> Provenance:
        return Provenance("f", {}, {"f": WeightsMetadata(sha256, **details)}, {})

    source = SourceMetadata("/a.mp4", 3)
    stored = OutputMetadata(make_provenance("ab", licence="unknown"), source, {"f": [2, 3]})
    same = make_provenance("ab", licence="mit", paper="https://arxiv.org/abs/1")
    assert diff(stored.provenance, same) == []
    other = make_provenance("cd", licence="unknown")
    assert [(one.first, one.other) for one in diff(stored.provenance, other)] == [("ab", "cd")]


@pytest.mark.parametrize("start", [0.1, 28316.620966965, 71999.123456789])
def test_segment_matches_itself_after_a_round_trip(start: float) -> None:
    provenance = Provenance("f", {}, {}, {})
    source = SourceMetadata("/a.mp4", 3, segment=make_segment(start, 80000.0))
    stored = OutputMetadata(provenance, SourceMetadata.from_json(json.loads(json.dumps(source.as_json()))), {})
    assert compare_sources(stored.source, source, source) is Relation.SAME
    later = SourceMetadata("/a.mp4", 3, segment=make_segment(start + 0.001, 80000.0))
    assert compare_sources(stored.source, later, later) is NameClash.OTHER_SEGMENT


def test_segment_is_stored_in_seconds() -> None:
    source = SourceMetadata("/a.mp4", segment=make_segment(0.1, 2.5))
    stored = source.as_json()
    assert stored["segment"] == {"start_seconds": 0.1, "end_seconds": 2.5}
    assert SourceMetadata.from_json(json.loads(json.dumps(stored))) == source


def describe_i3d(fps: float = 25.0, **settings: object) -> OutputMetadata:
    return OutputMetadata(Provenance("i3d", settings, {}, {}), SourceMetadata("/a.mp4", fps=fps), {"rgb": [1, 1024]})


@pytest.mark.parametrize(("fps", "expected"), [(25.0, True), (50.0, False)])
def test_outputs_are_one_kind_if_their_settings_choose_the_same_frames(fps: float, expected: bool) -> None:
    """I3D was trained at 25 fps."""
    assert is_one_kind(describe_i3d(fps, frame_step="auto"), describe_i3d(fps, frame_step=None)) is expected


@pytest.mark.parametrize(("extraction_fps", "expected"), [(None, "was auto and is 1"), (5, "was auto and is not set")])
def test_every_frame_is_reported_as_a_step_of_one(extraction_fps: int | None, expected: str) -> None:
    stored = describe_i3d(frame_step="auto")
    current = describe_i3d(frame_step=None, extraction_fps=extraction_fps).provenance
    assert f"frame_step {expected}" in explain_conflict(diff(stored.provenance, current), stored, current)
