"""`FileSink`: file contents and names, reuse of complete outputs, and atomic writes."""

import dataclasses
import json
import pickle
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.media.media_files import gray_frames, write_video
from support.running import extract_all
from video_features import Features, OutputError, extract
from video_features.outputs.base import SinkResult
from video_features.outputs.file_names import ExtraFiles
from video_features.outputs.file_sink import FileSink
from video_features.outputs.formats import find_format, list_format_names
from video_features.outputs.formats.numpy import FORMAT as NUMPY
from video_features.outputs.formats.pickle import FORMAT as PICKLE
from video_features.outputs.provenance import OutputMetadata
from video_features.results import ClassScore, Outcome, Prediction
from video_features.runner.resume.update_decision import WantedOutput, decide

LITE0 = {"model": "tf_efficientnet_lite0", "device": "cpu"}
FOLDER = Path("timm") / "tf_efficientnet_lite0"


def record(**changes: Any) -> dict[str, Any]:
    return {
        "feature": "clip",
        "settings": {"model_name": "ViT-B/32", "extraction_fps": None, **changes.get("settings", {})},
        "weights": {"clip": {"sha256": changes.get("sha256", "ab")}},
        "source": {"path": "/videos/a.mp4", "size_bytes": 10, "fps": 25.0, **changes.get("source", {})},
        "shapes": {"clip": [3, 4]},
    }


def features(**changes: Any) -> Features:
    return Features(
        values={"clip": np.arange(12, dtype=np.float32).reshape(3, 4)},
        start_seconds=np.array([0, 0.04, 0.08]),
        end_seconds=np.array([0.04, 0.08, 0.28]),
        fps=25.0,
        predictions={
            "clip": [Prediction(0.04 * k, 0.04 * k + 0.04, (ClassScore("a dog", 1.5, 0.75),)) for k in range(3)]
        },
        record=record(**changes),
    )


def write(sink: FileSink, features: Features) -> tuple[Path, ...]:
    with sink.stage("a", OutputMetadata.from_json(features.record).provenance, ExtraFiles()) as staging:
        return sink.write("a", features, staging).files


def find_finished(sink: FileSink, name: str, *, overwrite: bool = False, **changes: Any) -> SinkResult | None:
    """Return the output if a run would skip it, or None if it would extract it. Raises the error of a conflict."""
    metadata = OutputMetadata.from_json(record(**changes))
    source = dataclasses.replace(metadata.source, fps=None)  # unknown before the video is opened
    wanted = WantedOutput(sink, name, metadata.provenance, source, ExtraFiles(predictions=True))
    action = decide(wanted.inspect(overwrite=overwrite), overwrite=overwrite)
    if action.error is not None:
        raise action.error
    return action.output


def names(folder: Path) -> set[str]:
    return {path.name for path in folder.glob("*/**/*") if path.is_file() and ".video_features" not in path.parts}


@pytest.mark.parametrize(("format", "suffix"), [(NUMPY, ".npy"), (PICKLE, ".pkl")])
def test_files_follow_the_reference_tool_layout(tmp_path: Path, format: Any, suffix: str) -> None:
    files = write(FileSink(tmp_path, format), features())
    folder = tmp_path / "clip" / "ViT-B_32"
    arrays = {f"a_{key}{suffix}" for key in ("clip", "fps", "timestamps_ms", "end_timestamps_ms")}
    assert names(tmp_path) == arrays | {"a_clip.json", "a_clip_pred.jsonl"}
    assert {path.name for path in files} == names(tmp_path) and files[0] == folder / f"a_clip{suffix}"

    def load(key: str) -> Any:
        path = folder / f"a_{key}{suffix}"
        return np.load(path) if suffix == ".npy" else pickle.loads(path.read_bytes())

    assert load("clip").dtype == np.float32 and load("clip").shape == (3, 4)
    assert load("fps").shape == () and load("fps") == 25
    assert load("timestamps_ms").tolist() == [0, 40, 80]
    assert load("end_timestamps_ms").tolist() == [40, 80, 280]
    lines = (folder / "a_clip_pred.jsonl").read_text().splitlines()
    assert json.loads(lines[1]) == {
        "row": 1,
        "key": "clip",
        "start_seconds": 0.04,
        "end_seconds": 0.08,
        "classes": [{"label": "a dog", "logit": 1.5, "probability": 0.75}],
    }


def test_complete_output_counts_as_done(tmp_path: Path) -> None:
    sink = FileSink(tmp_path, NUMPY)
    write(sink, features())
    saved = find_finished(sink, "a")
    assert saved is not None
    assert np.array_equal(saved.features.values["clip"], features().values["clip"])
    assert saved.features.predictions == features().predictions
    assert np.allclose(saved.features.end_seconds, features().end_seconds)
    assert find_finished(sink, "b") is None
    overwriting = FileSink(tmp_path, NUMPY, overwrite=True)  # an interrupted overwriting run continues
    assert find_finished(overwriting, "a", overwrite=True) is not None
    assert find_finished(overwriting, "a", overwrite=True, sha256="cd") is None


@pytest.mark.parametrize(
    "damage",
    ["gone", "cut", "other shape", "fewer times", "no record", "record cut", "record empty", "no predictions"],
)
def test_damaged_output_is_recomputed(tmp_path: Path, damage: str) -> None:
    sink = FileSink(tmp_path, NUMPY)
    write(sink, features())
    folder = tmp_path / "clip" / "ViT-B_32"
    array, sidecar = folder / "a_clip.npy", folder / "a_clip.json"
    match damage:
        case "gone":
            (folder / "a_timestamps_ms.npy").unlink()
        case "cut":
            array.write_bytes(array.read_bytes()[:-1])
        case "other shape":
            np.save(array, np.zeros((2, 4), np.float32))
        case "fewer times":
            np.save(folder / "a_timestamps_ms.npy", np.zeros(2))
        case "record empty":
            sidecar.write_text("{}")
        case "no record":
            sidecar.unlink()
        case "record cut":
            sidecar.write_text(sidecar.read_text()[:40])
        case "no predictions":
            (folder / "a_clip_pred.jsonl").unlink()
    assert find_finished(sink, "a") is None


@pytest.mark.parametrize("content", ['{"caption": "a dog"}', '[{"start": 0, "text": "Hello"}]'])
def test_other_json_with_the_name_of_a_sidecar_needs_overwrite(tmp_path: Path, content: str) -> None:
    sidecar = tmp_path / "clip" / "ViT-B_32" / "a_clip.json"
    sidecar.parent.mkdir(parents=True)
    sidecar.write_text(content)
    with pytest.raises(OutputError, match="has the name of a sidecar file"):
        find_finished(FileSink(tmp_path, NUMPY), "a")
    with pytest.raises(OutputError, match="has the name of a sidecar file"):
        write(FileSink(tmp_path, NUMPY), features())
    assert sidecar.read_text() == content
    write(FileSink(tmp_path, NUMPY, overwrite=True), features())
    assert find_finished(FileSink(tmp_path, NUMPY), "a") is not None


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"settings": {"extraction_fps": 5.0}}, r"other settings \(fps was not set and is 5\)"),
        ({"sha256": "cd"}, r"other settings \(other weights\)"),
        (
            {"source": {"path": "/videos/other/a.mp4"}},
            r"outputs of this name belong to another video, /videos/a\.mp4; ",
        ),
        ({"source": {"size_bytes": 11}}, r"^has changed since .* \(then 10 bytes, now 11 bytes\)"),
    ],
)
def test_conflict_error_names_both_values(tmp_path: Path, changes: dict[str, Any], message: str) -> None:
    write(FileSink(tmp_path, NUMPY), features())
    (tmp_path / "clip" / "ViT-B_32" / "a_clip_pred.jsonl").unlink()  # incomplete outputs are refused too
    with pytest.raises(OutputError, match=message):
        find_finished(FileSink(tmp_path, NUMPY), "a", **changes)


def test_overwrite_removes_stale_predictions(tmp_path: Path) -> None:
    write(FileSink(tmp_path, NUMPY), features())
    without = dataclasses.replace(features(), predictions=None)
    write(FileSink(tmp_path, NUMPY, overwrite=True), without)
    assert "a_clip_pred.jsonl" not in names(tmp_path)


def test_stale_predictions_without_a_sidecar_are_removed(tmp_path: Path) -> None:
    write(FileSink(tmp_path, NUMPY), features())
    (tmp_path / "clip" / "ViT-B_32" / "a_clip.json").unlink()
    write(FileSink(tmp_path, NUMPY), dataclasses.replace(features(), predictions=None))
    assert "a_clip_pred.jsonl" not in names(tmp_path)


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("bytes", [1]),
        ("arrays", None),
        ("shapes", {}),
        ("shapes", {"clip": "x"}),
        ("source", {"path": 5}),
        ("gathered", 3),
    ],
)
def test_sidecar_with_an_invalid_entry_counts_as_damaged(key: str, value: object, tmp_path: Path) -> None:
    write(FileSink(tmp_path, NUMPY), features())
    path = tmp_path / "clip" / "ViT-B_32" / "a_clip.json"
    path.write_text(json.dumps({**json.loads(path.read_text()), key: value}))
    assert find_finished(FileSink(tmp_path, NUMPY), "a") is None


def test_output_without_the_requested_preview_counts_as_missing(tmp_path: Path) -> None:
    write(FileSink(tmp_path, NUMPY), features())
    metadata, sink = OutputMetadata.from_json(record()), FileSink(tmp_path, NUMPY)
    source = dataclasses.replace(metadata.source, fps=None)
    assert decide(WantedOutput(sink, "a", metadata.provenance, source).inspect()).output is not None
    action = decide(WantedOutput(sink, "a", metadata.provenance, source, ExtraFiles(preview=True)).inspect())
    assert action.output is None and action.error is None


def test_overwrite_removes_arrays_of_stale_keys(tmp_path: Path) -> None:
    two = dataclasses.replace(features(), values={key: np.zeros((3, 4), np.float32) for key in ("clip", "other")})
    write(FileSink(tmp_path, NUMPY), two)
    assert "a_other.npy" in names(tmp_path)
    write(FileSink(tmp_path, NUMPY, overwrite=True), features())
    assert "a_other.npy" not in names(tmp_path) and "a_clip.npy" in names(tmp_path)


def test_two_formats_coexist(tmp_path: Path) -> None:
    for format in (NUMPY, PICKLE):
        write(FileSink(tmp_path, format), features())
    for format in (NUMPY, PICKLE):
        assert find_finished(FileSink(tmp_path, format), "a") is not None


def test_overwriting_one_format_removes_the_other(tmp_path: Path) -> None:
    write(FileSink(tmp_path, PICKLE), features())
    write(FileSink(tmp_path, NUMPY, overwrite=True), features(sha256="cd"))
    assert not [name for name in names(tmp_path) if name.endswith(".pkl")]
    assert find_finished(FileSink(tmp_path, PICKLE), "a", sha256="cd") is None


def test_failed_write_keeps_the_previous_output(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write(FileSink(tmp_path, NUMPY), features())
    before = {path: path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()}

    def full(file: Any, array: Any) -> None:
        file.write(b"half")
        if array.shape == ():
            raise OSError(28, "No space left on device")

    monkeypatch.setattr(np, "save", full)
    with pytest.raises(OutputError, match="No space left on device"):
        write(FileSink(tmp_path, NUMPY, overwrite=True), features(sha256="cd"))
    assert {path: path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()} == before


def extract_lite0(paths: Any, output: Path, **settings: Any) -> list[Outcome]:
    return extract_all(paths, "timm", output, **LITE0, **settings)


@pytest.mark.slow
def test_extract_writes_then_skips_then_repairs(tmp_path: Path) -> None:
    video = write_video(tmp_path / "grey.mp4", gray_frames(6))
    output = tmp_path / "out"
    (first,) = extract_lite0(video, output, show_pred=True)
    assert first.status == "done" and first.features is not None
    sidecar = json.loads((output / FOLDER / "grey_timm.json").read_text())
    assert sidecar["settings"]["model_name"] == "tf_efficientnet_lite0"
    assert sidecar["weights"]["timm"]["sha256"] == "579344248a93e23026e6b78f1f6faf0bc1d282386f6c881cdbaacd49cabf77db"
    assert sidecar["source"]["path"] == str(video) and sidecar["source"]["size_bytes"] == video.stat().st_size
    assert sidecar["source"]["duration_seconds"] == pytest.approx(0.24)
    assert sidecar["shapes"] == {"timm": [6, 1280]}
    assert {"python", "torch", "timm", "av"} <= set(sidecar["versions"])

    (second,) = extract_lite0(video, output, show_pred=True)
    assert second.status == "skipped" and second.features is not None
    assert np.array_equal(second.features.values["timm"], first.features.values["timm"])
    assert second.features.predictions == first.features.predictions

    array = output / FOLDER / "grey_timm.npy"
    array.write_bytes(b"")
    (third,) = extract_lite0(video, output, show_pred=True)
    assert third.status == "done"
    assert np.array_equal(np.load(array), first.features.values["timm"])


@pytest.mark.slow
def test_other_settings_are_refused_or_replaced_never_skipped(tmp_path: Path) -> None:
    video = write_video(tmp_path / "grey.mp4", gray_frames(6))
    extract_lite0(video, tmp_path / "out")
    with pytest.raises(OutputError, match=r"fps was not set and is 5\)"):
        extract_lite0(video, tmp_path / "out", fps=5)
    (replaced,) = extract_lite0(video, tmp_path / "out", fps=5, overwrite=True)
    assert replaced.status == "done"
    assert len(np.load(tmp_path / "out" / FOLDER / "grey_timm.npy")) == 1


def test_repeated_video_is_extracted_once_and_name_clash_fails(tmp_path: Path) -> None:
    first = write_video(tmp_path / "grey.mp4", gray_frames(3))
    other = write_video(tmp_path / "grey.mov", gray_frames(9))
    outcomes = extract_lite0([first, first, other], tmp_path / "out")
    assert [outcome.status for outcome in outcomes] == ["done", "failed"]
    assert str(first) in outcomes[1].reason and str(other) in outcomes[1].reason


@pytest.mark.slow
def test_input_arrays_are_identified_by_content(tmp_path: Path) -> None:
    rgb = np.stack(list(gray_frames(3)))
    assert extract_lite0(rgb, tmp_path, source_fps=5)[0].status == "done"
    assert extract_lite0(rgb, tmp_path, source_fps=5)[0].status == "skipped"
    assert extract_lite0(255 - rgb, tmp_path, source_fps=5)[0].status == "failed"
    (refused,) = extract_lite0(rgb, tmp_path, source_fps=10)
    assert "source_fps was 5 and is 10" in refused.reason


@pytest.mark.parametrize("name", list_format_names()[1:])
def test_format_is_pickled_by_name(name: str) -> None:
    format = find_format(name)
    assert pickle.loads(pickle.dumps(format)) is format


def test_print_mode_prints_array_statistics(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    video = write_video(tmp_path / "grey.mp4", gray_frames(4))
    (outcome,) = extract(video, "timm", format="print", **LITE0)
    assert outcome.features is not None and outcome.files == ()
    values = outcome.features.values["timm"]
    lines = capsys.readouterr().out.splitlines()
    assert lines[0] == "timm"
    assert f"max: {values.max():.8f}; mean: {values.mean():.8f}; min: {values.min():.8f}" in lines
    assert {"fps", "timestamps_ms", "end_timestamps_ms"} <= set(lines)
    assert "max: 25.00000000; mean: 25.00000000; min: 25.00000000" in lines
