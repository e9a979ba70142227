"""`load_features` and `iter_features`, on local folders, object storage and outputs of the reference tool."""

import dataclasses
import gc
import json
import pickle
import tracemalloc
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pytest
import s3fs
import torch

from support.media.media_files import gray_frames, write_video
from support.mocks.s3_server import delete, objects, put, s3
from support.outputs import legacy_outputs
from support.outputs.packed_datasets import extracted
from support.warning_lists import get_warnings
from video_features import (
    Features,
    OutputError,
    SettingsError,
    extract,
    iter_features,
    load_features,
    open_index,
    search,
)
from video_features.models import registry
from video_features.outputs.file_names import ExtraFiles
from video_features.outputs.file_sink import FileSink
from video_features.outputs.formats import find_format
from video_features.outputs.provenance import OutputMetadata
from video_features.results import ClassScore, LazyArrays, Prediction
from video_features.settings.parsing import get_model_name, get_setting_names
from video_features.storage.local_storage import LocalStorage

__all__ = ["s3"]

NUM_STEPS = 3
SHAPES = {"raft": (2, 24, 32), "pwc": (2, 24, 32), "vggish": (128,), "i3d": (1024,)}
FORMATS = ["save_numpy", "save_pickle"]


def get_keys(feature: str) -> tuple[str, ...]:
    return ("rgb", "flow") if feature == "i3d" else (feature,)


def make_values(feature: str, num_steps: int = NUM_STEPS) -> dict[str, npt.NDArray[np.floating[Any]]]:
    rng = np.random.default_rng(len(feature))
    dtype = np.float16 if feature == "pwc" else np.float32
    return {key: rng.normal(size=(num_steps, *SHAPES.get(feature, (16,)))).astype(dtype) for key in get_keys(feature)}


def make_features(feature: str, video: str = "/videos/a.mp4") -> Features:
    """Return features like those of a real run: with padded frames for clips, and predictions for classifiers."""
    values, start = make_values(feature), np.arange(NUM_STEPS) * 0.04
    is_flow = feature in ("raft", "pwc")
    settings = registry.family(feature).Settings
    model = get_model_name(settings) if "model_name" in get_setting_names(settings) else None
    record = {
        "feature": feature,
        "settings": {"extraction_fps": None, **({} if model is None else {"model_name": model or "any"})},
        "weights": {key: {"sha256": "ab"} for key in values},
        "source": {"path": video, "size_bytes": 10, "fps": 25.0},
        "shapes": {key: list(array.shape) for key, array in values.items()},
    }
    predictions = [Prediction(0.04 * k, 0.04 * k + 0.04, (ClassScore("a dog", 1.5, 0.75),)) for k in range(NUM_STEPS)]
    return Features(
        values=values,
        start_seconds=start,
        end_seconds=start + 0.04,
        fps=25.0,
        padded_frames=np.array([0, 0, 2]) if feature in ("r21d", "s3d", "i3d", "vggish") else None,
        predictions=None if is_flow or feature == "vggish" else dict.fromkeys(values, predictions),
        record=record,
    )


def save(root: Path | str, how: str, features: Features, name: str = "a") -> None:
    """Write features as a run does: optical flow is streamed to its file."""
    format = find_format(how)
    sink = FileSink(root, format)
    record = OutputMetadata.from_json(features.record)
    gathered = features.feature in ("raft", "pwc")
    with sink.stage(name, record.provenance, ExtraFiles()) as staging:
        values: Any = features.values
        if gathered and how == "save_numpy":
            (key,) = features.values
            buffer = staging.rows(key, features.values[key].dtype.type)
            for step in features.values[key]:
                buffer.append(step)
            values = LazyArrays({key: buffer.finish(len(features))})
        sink.write(name, dataclasses.replace(features, values=values), staging)


def check_equal(found: Features, expected: Features) -> None:
    assert list(found.values) == list(expected.values) and found.shapes == expected.shapes
    for key, array in expected.values.items():
        np.testing.assert_array_equal(found.values[key], array)
        assert found.values[key].dtype == array.dtype
    np.testing.assert_allclose(found.start_seconds, expected.start_seconds)
    np.testing.assert_allclose(found.end_seconds, expected.end_seconds)
    assert found.fps == 25 and len(found) == NUM_STEPS
    np.testing.assert_array_equal(found.padded_frames, expected.padded_frames)  # type: ignore[arg-type]  # None
    assert found.predictions == expected.predictions
    assert (found.feature, found.model_name) == (expected.feature, expected.model_name)
    assert found.source == "/videos/a.mp4"


def is_mapped(array: npt.NDArray[Any]) -> bool:
    return isinstance(array, np.memmap) and not array.flags.writeable


@pytest.mark.sample(quick=12, ci=12)
@pytest.mark.parametrize("how", FORMATS)
@pytest.mark.parametrize("feature", registry.names())
def test_any_file_of_an_output_loads_its_features(feature: str, how: str, tmp_path: Path) -> None:
    expected = make_features(feature)
    save(tmp_path, how, expected)
    files = [path for path in tmp_path.rglob("*") if path.is_file()]
    assert len(files) >= 5
    for path in (*files, files[0].parent, tmp_path / feature, tmp_path):
        found = load_features(path)
        check_equal(found, expected)
    assert all(is_mapped(array) == (how == "save_numpy") for array in found.values.values())
    (lazy,) = iter_features(tmp_path, feature)
    check_equal(lazy, expected)


@pytest.fixture
def bucket(s3: str, request: pytest.FixtureRequest) -> str:
    s3fs.S3FileSystem.clear_instance_cache()  # the instances cache listings
    return f"{s3}/{request.node.originalname}"


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("how", FORMATS)
def test_each_kind_of_feature_loads_from_object_storage(bucket: str, how: str) -> None:
    root = f"{bucket}/{how}"
    names = ["clip", "i3d", "raft", "shots", "speech", "vggish"] if how == "save_numpy" else ["i3d", "raft"]
    for feature in names:
        save(root, how, make_features(feature))
    found = {features.feature: features for features in iter_features(root)}
    assert sorted(found) == names
    for feature, features in found.items():
        check_equal(features, make_features(feature))
    for name in list(objects(f"{root}/i3d"))[:4]:
        check_equal(load_features(f"{root}/i3d/{name}"), make_features("i3d"))
    flow = load_features(f"{root}/raft").values["raft"]
    assert is_mapped(flow) == (how == "save_numpy")
    if how == "save_numpy":
        check_downloads(f"{root}/i3d", f"{root}/raft/a_raft.npy")


def check_downloads(folder: str, flow: str) -> None:
    """Each array is downloaded once, when it is first used, and its file is removed with the features."""
    features = load_features(folder)
    delete(f"{folder}/a_flow.npy")  # what is not used is not read
    rgb = features.values["rgb"]
    assert isinstance(rgb, np.memmap) and features.values["rgb"].filename == rgb.filename
    file = Path(str(rgb.filename))
    with pytest.raises(OutputError, match=r"i3d/a_flow\.npy: cannot be read \(FileNotFoundError"):
        features.values["flow"]
    other = pickle.loads(pickle.dumps(features))
    np.testing.assert_array_equal(other.values["rgb"], rgb)
    assert other.values["rgb"].filename != rgb.filename
    expected = rgb[2].copy()
    del features, other
    gc.collect()
    assert not file.exists() and np.array_equal(rgb[2], expected)
    put(flow, b"damaged")
    with pytest.raises(OutputError, match=r"a_raft\.npy: expected \d+ bytes, found 7; to repair it"):
        load_features(flow).values["raft"]


@pytest.mark.slow
def test_missing_object_is_reported(bucket: str, tmp_path: Path) -> None:
    with pytest.raises(OutputError, match=r"nowhere: no such file or folder"):
        load_features(f"{bucket}/nowhere")
    put(f"{bucket}/s3d/b_s3d.npy", npy(tmp_path, make_values("s3d")["s3d"]))  # of the reference tool
    found = load_features(f"{bucket}/s3d/b_s3d.npy")
    assert found.shapes == {"s3d": (NUM_STEPS, 16)} and np.isnan(found.start_seconds).all()
    np.testing.assert_array_equal(found.values["s3d"], make_values("s3d")["s3d"])


def npy(folder: Path, array: npt.NDArray[Any]) -> bytes:
    np.save(folder / "array.npy", array)
    return (folder / "array.npy").read_bytes()


def test_flow_is_not_copied_into_memory(tmp_path: Path) -> None:
    flow = np.zeros((64, 2, 128, 128), np.float32)  # 8 MB
    features = make_features("raft")
    times = np.arange(len(flow)) / 25
    record = {**features.record, "shapes": {"raft": list(flow.shape)}}
    save(
        tmp_path,
        "save_numpy",
        dataclasses.replace(features, record=record, values={"raft": flow}, start_seconds=times, end_seconds=times),
    )
    load_features(tmp_path)  # imports
    for to in ("numpy", "torch"):
        tracemalloc.start()
        values = load_features(tmp_path, to=to).values["raft"]
        last = values[-1].sum()
        _, peak = tracemalloc.get_traced_memory()
        tracemalloc.stop()
        assert last == 0 and peak < 500_000, peak


def test_a_tensor_never_writes_to_a_read_only_array() -> None:
    array = np.frombuffer(bytes(8), np.float32)  # as read from a shard
    LazyArrays({"clip": array}).with_converter(torch.from_numpy)["clip"][0] = 7
    assert array.tolist() == [0, 0]


def test_tensors_share_the_memory_map_without_changing_the_file(tmp_path: Path) -> None:
    save(tmp_path, "save_numpy", make_features("raft"))
    before = next(tmp_path.rglob("*_raft.npy")).read_bytes()
    (features,) = iter_features(tmp_path, to="torch")
    tensor: Any = features.values["raft"]
    assert (
        isinstance(tensor, torch.Tensor) and tensor.dtype == torch.float32 and features.shapes["raft"] == tensor.shape
    )
    np.testing.assert_array_equal(tensor.numpy(), make_values("raft")["raft"])
    tensor[0] = 7
    assert next(tmp_path.rglob("*_raft.npy")).read_bytes() == before
    with pytest.raises(SettingsError, match=r"unknown to 'tensorflow': available: numpy, torch"):
        load_features(tmp_path, to="tensorflow")


def test_outputs_are_iterated_in_name_order(tmp_path: Path) -> None:
    for name in ("b", "one/deep/a", "a", "one/a"):
        save(tmp_path, "save_numpy", make_features("clip", f"/videos/{name}.mp4"), name)
    save(tmp_path, "save_pickle", make_features("resnet", "/videos/b.mp4"), "b")
    found = [(features.feature, features.source) for features in iter_features(tmp_path)]
    expected = ["a", "b", "one/a", "one/deep/a"]
    assert found == [*(("clip", f"/videos/{name}.mp4") for name in expected), ("resnet", "/videos/b.mp4")]
    assert [features.source for features in iter_features(str(tmp_path), "resnet")] == ["/videos/b.mp4"]
    with pytest.raises(OutputError, match="no outputs of 'resnt', only of clip, resnet"):
        list(iter_features(tmp_path, "resnt"))
    with pytest.raises(OutputError, match=r"several videos, such as 'a' and 'b'; .*video='a', or .*iter_feat"):
        load_features(tmp_path / "clip")
    with pytest.raises(OutputError, match=r"several features of 'b', such as clip and resnet; .*feature='clip'"):
        load_features(tmp_path, video="b")
    assert load_features(tmp_path, video="b", feature="resnet").feature == "resnet"
    with pytest.raises(OutputError, match="no finished outputs of 'resnet' of 'a' were found"):
        load_features(tmp_path, video="a", feature="resnet")
    with pytest.raises(OutputError, match="expected a folder, found a file"):
        iter_features(tmp_path / "clip" / "ViT-B_32" / "a_clip.npy")


def test_mixed_settings_warn_once(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    for name, fps in (("a", 1.0), ("b", 2.0), ("c", 1.0)):
        features = make_features("clip", f"/videos/{name}.mp4")
        features.record["settings"]["extraction_fps"] = fps
        save(tmp_path, "save_numpy", features, name)
    save(tmp_path, "save_numpy", make_features("resnet", "/videos/a.mp4"), "a")
    assert len(list(iter_features(tmp_path))) == 4
    (warning_text,) = caplog.messages
    assert "a and b differ in their extraction_fps (1.0 and 2.0)" in warning_text
    assert load_features(tmp_path, video="b.mp4").source == "/videos/b.mp4"


def test_names_that_contain_each_other_are_distinguished(tmp_path: Path) -> None:
    names = ["v", "v_1", "v_clip", "v_fps"]
    for name in names:
        save(tmp_path, "save_numpy", make_features("clip", name), name)
    folder = tmp_path / "clip" / "ViT-B_32"
    for name in names:
        for key in ("clip", "fps", "timestamps_ms", "end_timestamps_ms"):
            assert load_features(folder / f"{name}_{key}.npy").source == name


def test_two_videos_never_share_a_file(tmp_path: Path, installed_families: None) -> None:
    """`v_end_timestamps_ms.npy` would hold the end times of `v` and the start times of `v_end`."""
    videos = [write_video(tmp_path / f"{name}.mp4", gray_frames(count)) for name, count in (("v", 3), ("v_end", 5))]
    for order in (videos, videos[::-1]):
        out = tmp_path / order[0].stem
        found = list(extract(order, "colour", output=out, device="cpu"))
        assert [outcome.status for outcome in found] == ["done", "failed"]
        assert "would have the same name as one of" in found[1].reason and "id" in found[1].reason
        for overwrite in (False, True):  # in a separate run
            (later,) = extract(order[1], "colour", output=out, device="cpu", overwrite=overwrite)
            assert later.status == "failed" and f"{order[0].stem}_colour.json: give the video an id" in later.reason
        assert load_features(out).source == str(order[0])


def test_loading_one_file_among_many_reads_one_sidecar(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for number in range(4):
        save(tmp_path, "save_numpy", make_features("clip", f"video_{number}"), f"video_{number}")
    read: list[str] = []
    original = LocalStorage.read
    monkeypatch.setattr(LocalStorage, "read", lambda folder, name: read.append(name) or original(folder, name))
    assert load_features(tmp_path / "clip" / "ViT-B_32" / "video_3_fps.npy").source == "video_3"
    assert {name for name in read if name.endswith(".json")} == {"video_3_clip.json"}


def damage_output(folder: Path, how: str) -> Path:
    """Damage the outputs of `a`, and return the path to load."""
    file = folder / "a_clip.npy"
    if how == "missing":
        return folder / "b_clip.npy"
    if how == "truncated":
        file.write_bytes(file.read_bytes()[:-1])
    elif how == "no record":
        (folder / "a_clip.json").unlink()
    elif how == "no times":
        (folder / "a_fps.npy").unlink()
    elif how == "empty record":
        file = folder / "a_clip.json"
        file.write_text("")
    elif how == "text":
        file = folder / "notes.txt"
        file.write_text("text")
    elif how == "another shape":
        np.save(file, np.zeros((NUM_STEPS, 5), np.float32))
    return file


@pytest.mark.parametrize(
    ("how", "message"),
    [
        ("missing", r"b_clip\.npy: no such file or folder$"),
        (
            "truncated",
            r"a_clip\.json: features cannot be read \(ValueError: a_clip\.npy: .*\); .* the command that wrote",
        ),
        ("no record", r"a_clip\.npy: the outputs are unfinished, they have no metadata file; rerun the command"),
        ("no times", r"a_clip\.npy: the outputs are unfinished, some files are missing; rerun the command"),
        ("empty record", r"a_clip\.json: not a metadata file of saved features, or damaged; "),
        ("text", r"notes\.txt: not a file of saved features: expected \.npy, \.pkl, \.pt or \.json"),
        ("another shape", r"features cannot be read \(ValueError: clip has shape \(3, 5\), expected \[3, 16\]\)"),
    ],
)
def test_unreadable_output_gives_a_one_line_error(how: str, message: str, tmp_path: Path) -> None:
    save(tmp_path, "save_numpy", make_features("clip"))
    path = damage_output(tmp_path / "clip" / "ViT-B_32", how)
    with pytest.raises(OutputError, match=message) as raised:
        load_features(path)
    assert "\n" not in str(raised.value)
    if how in ("no record", "no times", "empty record"):
        assert list(iter_features(tmp_path)) == []
        with pytest.raises(OutputError, match="no finished outputs were found in this folder or below it"):
            load_features(tmp_path)


def test_damaged_output_does_not_end_the_iteration(tmp_path: Path) -> None:
    for name in "abc":
        save(tmp_path, "save_numpy", make_features("clip", name), name)
    (tmp_path / "clip" / "ViT-B_32" / "b_clip.npy").write_bytes(b"")
    read = []
    for features in iter_features(tmp_path):
        try:
            read.append((features.source, features.values["clip"].shape))
        except OutputError as error:
            assert "b_clip.json: features cannot be read" in str(error)
    assert read == [("a", (NUM_STEPS, 16)), ("c", (NUM_STEPS, 16))]


def test_pickle_that_may_run_code_is_refused(tmp_path: Path) -> None:
    save(tmp_path, "save_pickle", make_features("clip"))
    path = tmp_path / "clip" / "ViT-B_32" / "a_clip.pkl"
    path.write_bytes(pickle.dumps(Path("code")))
    with pytest.raises(OutputError, match=r"a_clip\.pkl: UnpicklingError: expected a pickled array, found pathlib"):
        load_features(path)


def test_legacy_outputs_are_read() -> None:
    found = {
        (features.feature, features.record["source"]["path"][:5]): features
        for features in iter_features(legacy_outputs.FOLDER)
    }
    assert {feature for feature, _ in found} == {"trouble", "resnet", "raft"}
    trouble = load_features(legacy_outputs.FOLDER / "pickled")
    # The mean of red and green is 8 + 7.5, the mean of blue is 100 + 10 k, see test_legacy_outputs.py.
    np.testing.assert_array_equal(trouble.values["trouble"], [[15.5, 15.5, 100 + 10 * k] for k in range(3)])
    preview = load_features(legacy_outputs.FOLDER / "saved" / "raft" / "moving_raft_preview.mp4")
    assert preview.shapes == {"raft": (1, 2, 128, 128)} and preview.values["raft"].dtype == np.float16


@pytest.fixture
def reference(tmp_path: Path) -> Path:
    """Outputs of the reference tool: float64, without metadata. Only some families save timestamps."""

    def put(folder: str, **arrays: Any) -> None:
        (tmp_path / folder).mkdir(parents=True, exist_ok=True)
        for key, array in arrays.items():
            np.save(tmp_path / folder / f"my_video_{key}.npy", array)

    ms = np.arange(NUM_STEPS + 1) * 40.0
    put("resnet/resnet50", resnet=np.ones((NUM_STEPS, 4)), fps=np.array(25.0), timestamps_ms=ms[:NUM_STEPS])
    put("r21d/r2plus1d_18_16_kinetics", r21d=np.full((NUM_STEPS, 4), 2.0))
    put("i3d", rgb=np.full((1, 4), 3.0), flow=np.full((1, 4), 4.0), fps=np.array(25.0), timestamps_ms=ms[1:2])
    put("raft", raft=np.full((NUM_STEPS, 2, 4, 4), 5.0), fps=np.array(25.0), timestamps_ms=ms)
    (tmp_path / "vggish").mkdir()
    (tmp_path / "vggish" / "my_video_vggish.pkl").write_bytes(pickle.dumps(np.full((NUM_STEPS, 128), 6.0)))
    np.save(tmp_path / "mean_std.npy", np.zeros(3))  # an unrelated file
    return tmp_path


def test_reference_tool_outputs_are_read_with_inferred_metadata(
    reference: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    found = {features.feature: features for features in iter_features(reference)}
    assert {
        feature: (f.model_name, len(f), float(next(iter(f.values.values())).flat[0])) for feature, f in found.items()
    } == {
        "i3d": ("", 1, 3.0),
        "r21d": ("r2plus1d_18_16_kinetics", NUM_STEPS, 2.0),
        "raft": ("", NUM_STEPS, 5.0),
        "resnet": ("resnet50", NUM_STEPS, 1.0),
        "vggish": ("", NUM_STEPS, 6.0),
    }
    assert all(features.source == "my_video" for features in found.values())
    assert list(found["i3d"].values) == ["rgb", "flow"] and found["i3d"].end_seconds == [0.04]
    np.testing.assert_allclose(found["raft"].timestamps_ms, [0, 40, 80])  # the time of a step's first frame
    assert np.isnan(found["raft"].end_seconds).all() and found["raft"].fps == 25
    assert np.isnan(found["r21d"].start_seconds).all() and np.isnan(found["r21d"].fps)
    assert is_mapped(found["raft"].values["raft"])
    for name in ("my_video_resnet.npy", "my_video_fps.npy", "my_video_timestamps_ms.npy"):
        assert load_features(reference / "resnet" / "resnet50" / name).feature == "resnet"
    monkeypatch.chdir(reference / "r21d" / "r2plus1d_18_16_kinetics")
    assert load_features(".").model_name == load_features("my_video_r21d.npy").model_name == found["r21d"].model_name


def test_moved_reference_tool_file_is_read_by_its_name(reference: Path) -> None:
    moved = (reference / "r21d" / "r2plus1d_18_16_kinetics" / "my_video_r21d.npy").rename(
        reference / "my_video_r21d.npy"
    )
    assert load_features(moved).feature == "r21d"
    np.save(moved.with_name("a_clip.npy"), np.ones((NUM_STEPS, 4)))
    np.save(moved.with_name("a_timestamps_ms.npy"), np.ones(NUM_STEPS - 1))
    with pytest.raises(
        OutputError, match=r"a_clip\.npy: features cannot be read \(ValueError: 3 time steps, but 2 timestamps\)"
    ):
        load_features(moved.with_name("a_clip.npy"))


def test_symlink_cycle_terminates(tmp_path: Path) -> None:
    save(tmp_path / "one", "save_numpy", make_features("clip"))
    (tmp_path / "two").mkdir()
    (tmp_path / "one" / "clip" / "link").symlink_to(tmp_path / "two")
    (tmp_path / "two" / "back").symlink_to(tmp_path / "one" / "clip")
    (tmp_path / "one" / "itself").symlink_to(tmp_path / "one" / "itself")
    assert len(list(iter_features(tmp_path / "one"))) == 1


def test_error_names_a_file_without_an_array(tmp_path: Path) -> None:
    (tmp_path / "a_clip.pkl").write_bytes(pickle.dumps({"clip": 1}))
    np.save(tmp_path / "b_clip.npy", np.array(3.0))
    for name, message in (("a_clip.pkl", "expected a pickled array, found dict"), ("b_clip.npy", "found a scalar")):
        with pytest.raises(OutputError, match=message):
            load_features(tmp_path / name)


def test_timestamps_of_a_video_named_v_end(tmp_path: Path) -> None:
    folder = tmp_path / "resnet" / "resnet18"
    folder.mkdir(parents=True)
    for name, step in (("v", 40.0), ("v_end", 20.0)):
        np.save(folder / f"{name}_resnet.npy", np.ones((NUM_STEPS, 4)))
        np.save(folder / f"{name}_timestamps_ms.npy", np.arange(NUM_STEPS) * step)
    found = {features.source: features.timestamps_ms.tolist() for features in iter_features(tmp_path)}
    assert found == {"v": [0, 40, 80], "v_end": [0, 20, 40]}
    assert load_features(folder / "v_end_timestamps_ms.npy").source == "v_end"


def test_extracted_features_are_read_back(tmp_path: Path, installed_families: None) -> None:
    video = write_video(tmp_path / "grey.mp4", gray_frames(6))
    (outcome,) = extract(video, "colour", output=tmp_path / "out", device="cpu")
    assert outcome.features is not None
    found = load_features(tmp_path / "out")
    np.testing.assert_array_equal(found.values["colour"], outcome.features.values["colour"])
    assert found.source == str(video)
    sidecar = json.loads((tmp_path / "out" / "colour" / "grey_colour.json").read_text())
    del sidecar["checksums"]
    assert found.record == sidecar


@pytest.mark.parametrize("name", ["v3", "v3.mp4", "folder/v3"])
def test_video_is_found_without_listing_the_folder(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for other in ("v", "v3", "v3_a", "v33", "folder/v3"):
        save(tmp_path, "save_numpy", make_features("resnet", f"/videos/{other}.mp4"), other)
    entries, read, seen, tried = LocalStorage.scan_folder, LocalStorage.read, set[str](), set[str]()
    monkeypatch.setattr(LocalStorage, "scan_folder", lambda *given: seen.update((found := entries(*given))[0]) or found)
    monkeypatch.setattr(LocalStorage, "read", lambda self, file: tried.add(file) or read(self, file))
    assert load_features(tmp_path, video=name).source == f"/videos/{name.removesuffix('.mp4')}.mp4"
    assert not [file for file in seen if file.endswith(".json")]
    num_sidecars = len([file for file in tried if file.endswith(".json") and (tmp_path / file).exists()])
    assert num_sidecars == (2 if name in ("v3", "v3.mp4") else 1), "a bare name also reads that of its namesake"


def test_dataset_video_is_loaded_in_its_latest_version(tmp_path: Path, installed_families: None) -> None:
    for level in (1, 2):
        extracted({name: np.full((1, 4, 6, 3), level, np.uint8) for name in "ab"}, tmp_path, "parquet", overwrite=True)
        assert [load_features(tmp_path, video=name).values["colour"][0, 0] for name in "ab"] == [level] * 2
    extracted({"a": np.zeros((1, 4, 6, 3), np.uint8)}, tmp_path, "numpy")
    with pytest.raises(
        OutputError, match=r"has several colour outputs of 'a', such as .*\.parquet and .*a_colour\.json"
    ):
        load_features(tmp_path, video="a")


def test_folder_of_videos_gets_one_line(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    videos = tmp_path / "videos"
    videos.mkdir()
    write_video(videos / "a.mp4", gray_frames(2, 4, 4))
    with pytest.raises(OutputError, match=r"no finished outputs.*first run `extract`"):
        load_features(videos, video="a")
    with pytest.raises(OutputError, match="first run"):
        search(videos, "a dog")
    assert not caplog.messages
    assert list(iter_features(videos, "clip")) == [] and open_index(videos).videos == []
    assert len(caplog.messages) == caplog.text.count("first run `extract`") == 2

    caplog.clear()
    save(videos, "save_numpy", make_features("clip"))
    assert len(list(iter_features(videos))) == 1 and get_warnings(caplog) == []
