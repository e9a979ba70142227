"""No command destroys a file that still opens and is not what we wrote.

The property is tested for each kind of file, each edit that its format allows, and each second command.
"""

import io
import json
import os
import pickle
import shutil
import tarfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import lance
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import s3fs
import safetensors.numpy
import torch

from support.media.media_files import gray_frames, write_video
from support.mocks.file_calls import fail_to_read, record_path_calls
from support.mocks.s3_server import s3
from support.outputs import packed_datasets
from support.running import extract_colour
from support.warning_lists import assert_warnings, get_warnings
from video_features import OutputError, convert, iter_features
from video_features.outputs.datasets.dataset import ShardFiles
from video_features.outputs.provenance import REVISION_KEY, get_library_versions
from video_features.storage import local_storage
from video_features.storage.caches.disk_cache import read_cache_entry, write_cache_entry

__all__ = ["s3"]  # a fixture
pytestmark = pytest.mark.usefixtures("installed_families", "two_videos")

RECIPE_FILES = {
    "npy": "{path: '{video}.npy', array: colour}",
    "pkl": "{path: '{video}.pkl', array: colour}",
    "npz": "{path: '{video}.npz', arrays: {features: colour}}",
    "pt": "{path: '{video}.pt', arrays: {features: colour}}",
    "pth": "{path: '{video}.pth', arrays: {features: colour}}",
    "h5": "{path: all.h5, arrays: {'{video}/features': colour}}",
}
INDEX = Path("out/.video_features/recipes/mine.json")


@pytest.fixture
def two_videos(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("video_features.storage.locks.folder_lock.SETTLE_SECONDS", 0)
    Path("v").mkdir()
    write_video(Path("v/a.mp4"), gray_frames(2))
    write_video(Path("v/b.mp4"), gray_frames(3))


def open_hdf5(path: Path | str, mode: str = "r") -> Any:
    return pytest.importorskip("h5py").File(path, mode)


def change_a_value(path: Path) -> None:
    """Change the frame height, which `colour` saves, and keep the file's size."""
    content = path.read_bytes()
    height = np.float32(48).tobytes()
    assert height in content
    path.write_bytes(content.replace(height, np.float32(7).tobytes(), 1))


def append_column(path: Path) -> None:
    np.save(path, np.pad(np.load(path), [(0, 0), (0, 1)]))


def wrap_in_dict(path: Path) -> None:
    path.write_bytes(pickle.dumps({"features": pickle.loads(path.read_bytes()), "label": 3}))


def add_to_npz(path: Path) -> None:
    with np.load(path) as file:
        arrays = dict(file)
    np.savez(path, **arrays, label=3)


def add_to_torch_file(path: Path) -> None:
    torch.save(torch.load(path) | {"label": torch.tensor(3)}, path)


def add_json_key(path: Path) -> None:
    path.write_text(json.dumps(json.loads(path.read_text()) | {"label": 3}))


def add_dataset(name: str) -> Callable[[Path], None]:
    def edit(path: Path) -> None:
        with open_hdf5(path, "a") as file:
            file[name] = [1, 2]

    return edit


def add_attribute(name: str) -> Callable[[Path], None]:
    def edit(path: Path) -> None:
        with open_hdf5(path, "a") as file:
            file[name].attrs["label"] = 3

    return edit


def edit_table(change: Callable[[pa.Table], pa.Table]) -> Callable[[Path], None]:
    return lambda path: pq.write_table(change(pq.read_table(path)), path)


def edit_tensors(tensors: dict[str, Any], **metadata: str) -> Callable[[Path], None]:
    def edit(path: Path) -> None:
        with safetensors.safe_open(path, "numpy") as file:
            old_metadata = file.metadata()
        path.write_bytes(
            safetensors.numpy.save(safetensors.numpy.load(path.read_bytes()) | tensors, old_metadata | metadata)
        )

    return edit


def edit_members(change: Callable[[dict[str, bytes]], dict[str, bytes]]) -> Callable[[Path], None]:
    def edit(path: Path) -> None:
        with tarfile.open(path) as tar:
            members = {member.name: tar.extractfile(member).read() for member in tar}  # type: ignore[union-attr]
        with tarfile.open(path, "w") as tar:
            for name, content in (members | change(members)).items():
                member = tarfile.TarInfo(name)
                member.size = len(content)
                tar.addfile(member, io.BytesIO(content))

    return edit


@dataclass(frozen=True)
class Files:
    """The files in `out` that a recipe, `convert` or a dataset format writes."""

    kind: str
    format: str
    pattern: str

    def skip_if_unsupported(self) -> None:
        if self.format in ("h5", "hdf5"):
            pytest.importorskip("h5py")  # not available for Python 3.15

    def write(self, videos: str = "v", **settings: Any) -> None:
        self.skip_if_unsupported()
        if self.kind == "recipe":
            if not Path("mine.yaml").exists():
                Path("mine.yaml").write_text(f"feature: colour\nfiles: [{RECIPE_FILES[self.format]}]")
            outcomes = extract_colour(videos, recipe="mine.yaml", **settings)
        elif self.kind == "shard" or settings.get("prune"):
            outcomes = extract_colour(videos, format=self.format, **settings)
        else:
            extract_colour(videos, "originals")
            outcomes = list(convert("originals", self.format, "out", **settings))
        assert outcomes and not [outcome.reason for outcome in outcomes if outcome.status == "failed"]

    def find(self) -> Path:
        (path,) = Path("out").rglob(self.pattern)
        return path


def recipe(format: str) -> Files:
    return Files("recipe", format, "all.h5" if format == "h5" else f"b.{format}")


def shard(format: str) -> Files:
    return Files("shard", format, f"colour-*{packed_datasets.SUFFIXES[format]}")


RECIPE_EDITS = {
    "recipe-npy-value": (recipe("npy"), change_a_value),
    "recipe-npy-column": (recipe("npy"), append_column),
    "recipe-pkl-value": (recipe("pkl"), change_a_value),
    "recipe-pkl-dict": (recipe("pkl"), wrap_in_dict),
    "recipe-npz-key": (recipe("npz"), add_to_npz),
    "recipe-pt-key": (recipe("pt"), add_to_torch_file),
    "recipe-pth-key": (recipe("pth"), add_to_torch_file),
    "recipe-h5-value": (recipe("h5"), change_a_value),
    "recipe-h5-dataset": (recipe("h5"), add_dataset("a/gtscore")),
    "recipe-h5-attribute": (recipe("h5"), add_attribute("a")),
}
EDITS = RECIPE_EDITS | {
    "copy-npy-value": (Files("copy", "numpy", "b_colour.npy"), change_a_value),
    "copy-npy-column": (Files("copy", "numpy", "b_colour.npy"), append_column),
    "copy-pkl-dict": (Files("copy", "pickle", "b_colour.pkl"), wrap_in_dict),
    "copy-pt-key": (Files("copy", "pt", "b_colour.pt"), add_to_torch_file),
    "copy-sidecar-key": (Files("copy", "numpy", "b_colour.json"), add_json_key),
    "copy-hdf5-dataset": (Files("copy", "hdf5", "colour-*.h5"), add_dataset("videos/a/label")),
    "parquet-column": (shard("parquet"), edit_table(lambda table: table.append_column("label", [["walk"] * 5]))),
    "parquet-rows": (shard("parquet"), edit_table(lambda table: pa.concat_tables([table, table]))),
    "parquet-metadata": (
        shard("parquet"),
        edit_table(lambda table: table.replace_schema_metadata(table.schema.metadata | {"split": "train"})),
    ),
    "hdf5-value": (shard("hdf5"), change_a_value),
    "hdf5-dataset": (shard("hdf5"), add_dataset("videos/b/label")),
    "hdf5-root-dataset": (shard("hdf5"), add_dataset("labels")),
    "hdf5-attribute": (shard("hdf5"), add_attribute("videos/a")),
    "hdf5-array-attribute": (shard("hdf5"), add_attribute("videos/a/colour")),
    "safetensors-tensor": (shard("safetensors"), edit_tensors({"a/label": np.ones(2)})),
    "safetensors-root-tensor": (shard("safetensors"), edit_tensors({"labels": np.ones(2)})),
    "safetensors-metadata": (shard("safetensors"), edit_tensors({}, split="train")),
    "webdataset-member": (shard("webdataset"), edit_members(lambda members: {"a.cls": b"3"})),
    "webdataset-key": (
        shard("webdataset"),
        edit_members(lambda members: {"a.json": members["a.json"].replace(b"{", b'{"label": 3, ', 1)}),
    ),
}
UNEDITED = {f"{files.kind}-{files.format}": files for files, _ in EDITS.values()} | {"shard-lance": shard("lance")}


def add_video(files: Files) -> None:
    write_video(Path("v/c.mp4"), gray_frames(4))
    files.write()


def prune(files: Files) -> None:
    Path("v/b.mp4").unlink()
    files.write(prune=True)


def move_videos(files: Files) -> None:
    Path("v").rename("moved")
    files.write("moved")


COMMANDS: dict[str, Callable[[Files], None]] = {
    "again": Files.write,
    "verify": lambda files: files.write(verify=True),
    "new-video": add_video,
    "prune": prune,
    "move": move_videos,
}


def find_holders(content: bytes) -> list[str]:
    """Return the names of the files with this content."""
    return [path.name for path in Path("out").rglob("*") if path.is_file() and path.read_bytes() == content]


def get_edit_warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    """Return all warnings, except those with which `extract` recomputes an output."""
    return [warning for warning in get_warnings(caplog) if not warning.endswith(("; recomputing", ".mp4 instead"))]


def make_legacy() -> None:
    """Leave what earlier releases wrote: an index of sizes, and no journal."""
    index = json.loads(read_cache_entry(INDEX, "mine") or "")
    del index[""]
    write_cache_entry(INDEX, "mine", json.dumps(index))
    INDEX.with_suffix(".jsonl").unlink()
    INDEX.with_suffix(".layout").unlink()


def touch(path: Path) -> None:
    later_ns = path.stat().st_mtime_ns + 10**10
    os.utime(path, ns=(later_ns, later_ns))


def test_labels_stay_in_place_until_a_video_is_added(caplog: pytest.LogCaptureFixture) -> None:
    def read_names(name: str) -> dict[str, list[str]]:
        with open_hdf5(f"out/mine/{name}") as file:
            return {video: list(file[video]) for video in file}

    files = recipe("h5")
    files.write()
    add_dataset("a/gtscore")(files.find())
    files.write()
    assert read_names("all.h5") == {"a": ["features", "gtscore"], "b": ["features"]}
    add_video(files)
    assert read_names("all.h5.edited") == {"a": ["features", "gtscore"], "b": ["features"]}
    assert read_names("all.h5") == {"a": ["features"], "b": ["features"], "c": ["features"]}
    files.write()
    assert_warnings(get_warnings(caplog), "keeping your changes to all.h5", "is kept as all.h5.edited")


@pytest.mark.sample(
    quick=[
        "copy-npy-value-verify",
        "copy-sidecar-key-move",
        "recipe-npy-value-again",
        "parquet-column-prune",
        "recipe-h5-dataset-new-video",
    ],
    ci=40,
)
@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize("edit", EDITS)
def test_edit_survives(edit: str, command: str, caplog: pytest.LogCaptureFixture) -> None:
    files, change = EDITS[edit]
    files.write()
    path = files.find()
    change(path)
    content = path.read_bytes()
    COMMANDS[command](files)

    (holder,) = find_holders(content)
    assert holder in (path.name, f"{path.name}.edited")
    if holder != path.name or files.kind == "recipe":
        assert_warnings(get_edit_warnings(caplog), path.name)
    if files.kind != "recipe":
        lengths = {features.name: len(features) for features in iter_features("out")}
        assert lengths == {"prune": {"a": 2}, "new-video": {"a": 2, "b": 3, "c": 4}}.get(command, {"a": 2, "b": 3})

    # A third run sets nothing else aside.
    files.write("moved" if command == "move" else "v")
    assert len(find_holders(content)) == 1 and len(list(Path("out").rglob("*.edited*"))) <= 1


@pytest.mark.sample(quick=3, ci=20)
@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize("name", UNEDITED)
def test_copied_folder_counts_as_unedited(name: str, command: str, caplog: pytest.LogCaptureFixture) -> None:
    files = UNEDITED[name]
    files.write()
    Path("out").rename("first")
    shutil.copytree("first", "out", copy_function=shutil.copyfile)
    COMMANDS[command](files)
    assert get_warnings(caplog) == [] and not list(Path("out").rglob("*.edited*"))


@pytest.mark.sample(quick=2, ci=12)
@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize("edit", RECIPE_EDITS)
def test_edit_of_a_legacy_recipe_file_survives(edit: str, command: str) -> None:
    files, change = EDITS[edit]
    files.write()
    make_legacy()
    change(path := files.find())
    touch(path)
    content = path.read_bytes()
    COMMANDS[command](files)
    assert len(find_holders(content)) == 1


@pytest.mark.sample(quick=2, ci=12)
@pytest.mark.parametrize("command", [*COMMANDS, "other-recipe"])
@pytest.mark.parametrize("format", RECIPE_FILES)
def test_unedited_legacy_recipe_file_gets_no_warning(
    format: str, command: str, caplog: pytest.LogCaptureFixture
) -> None:
    files = recipe(format)
    files.write()
    make_legacy()
    if command == "other-recipe":
        entry = RECIPE_FILES[format].replace("colour", "{of: colour, rows: 50, cycled: true}")
        Path("mine.yaml").write_text(f"feature: colour\nfiles: [{entry}]")
        files.write()
    else:
        touch(files.find())
        COMMANDS[command](files)
    assert get_warnings(caplog) == [] and not list(Path("out").rglob("*.edited*"))


@pytest.mark.parametrize("format", ["npy", "h5"])
def test_recomputed_features_are_no_edit_of_a_legacy_recipe_file(format: str, caplog: pytest.LogCaptureFixture) -> None:
    files = recipe(format)
    files.write()
    make_legacy()
    content = files.find().read_bytes()
    write_video(Path("v/b.mp4"), [255 - frame for frame in gray_frames(3)])
    extract_colour("v/b.mp4", overwrite=True)
    files.write()
    assert get_warnings(caplog) == [] and find_holders(content) == []


@pytest.mark.parametrize("format", ["npy", "h5"])
def test_legacy_features_reveal_an_edit_whatever_its_time(format: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(get_library_versions(), REVISION_KEY, "8")
    files = recipe(format)
    files.write()
    change_a_value(path := files.find())
    content = path.read_bytes()
    make_legacy()
    files.write(verify=True, assume_unchanged=True)
    assert find_holders(content) == [f"{path.name}.edited"]


@pytest.mark.sample(quick=2, ci=6)
@pytest.mark.parametrize("name", [name for name, files in UNEDITED.items() if files.pattern.startswith(("b", "all"))])
def test_file_that_does_not_open_is_written_again(name: str, caplog: pytest.LogCaptureFixture) -> None:
    files = UNEDITED[name]
    files.write()
    path = files.find()
    original = path.read_bytes()
    path.write_bytes(original[: len(original) // 2])
    files.write()
    assert path.read_bytes() == original
    assert get_warnings(caplog) == [] and not list(Path("out").rglob("*.edited*"))


@pytest.mark.parametrize("edit", ["recipe-npz-key", "copy-npy-column"])
def test_each_edit_gets_its_own_name(edit: str) -> None:
    files, change = EDITS[edit]
    files.write()
    path = files.find()
    original = path.read_bytes()
    for settings in ({"verify": True}, {"verify": True}, {"overwrite": True}):
        change(path)
        files.write(**settings)
        assert path.read_bytes() == original
    kept = sorted(other.name for other in path.parent.glob("*.edited*"))
    assert kept == [f"{path.name}.edited", f"{path.name}.edited-2", f"{path.name}.edited-3"]


@pytest.mark.sample(quick=2, ci=6)
@pytest.mark.parametrize("settings", [{"fps": 5}, {"fps": 5, "format": "pickle"}, {"prune": True}], ids=str)
@pytest.mark.parametrize(
    ("name", "change"),
    [("mine/b.npz", add_to_npz), ("colour/b_colour.npy", change_a_value), ("colour/b_colour.json", add_json_key)],
)
def test_overwrite_sets_only_edits_aside(name: str, change: Callable[[Path], None], settings: dict[str, Any]) -> None:
    recipe("npz").write()
    change(path := Path("out", name))
    content = path.read_bytes()
    if "prune" in settings:
        Path("v/b.mp4").unlink()
    recipe("npz").write(overwrite=True, **settings)
    assert [kept.read_bytes() for kept in Path("out").rglob("*.edited*")] == [content]


def test_edit_that_cannot_be_renamed_stays(monkeypatch: pytest.MonkeyPatch) -> None:
    files, change = EDITS["recipe-npz-key"]
    files.write()
    change(path := files.find())
    content = path.read_bytes()
    monkeypatch.setattr(local_storage.LocalStorage, "add_suffix", lambda *arguments: None)  # it ignores errors
    with pytest.raises(OutputError, match="cannot be renamed"):
        files.write(verify=True)
    assert path.read_bytes() == content


@pytest.mark.sample(quick=1, ci=6)
@pytest.mark.parametrize("format", RECIPE_FILES)
def test_confirmed_copy_of_a_legacy_recipe_file_is_unedited(format: str, caplog: pytest.LogCaptureFixture) -> None:
    files = recipe(format)
    files.write()
    make_legacy()
    touch(files.find())
    files.write()
    files.write(fps=5, overwrite=True)
    assert get_warnings(caplog) == [] and not list(Path("out").rglob("*.edited*"))


def test_copy_without_its_sidecar_is_kept() -> None:
    files, change = EDITS["copy-pt-key"]
    files.write()
    change(path := files.find())
    content = path.read_bytes()
    path.with_suffix(".json").unlink()
    files.write()
    assert find_holders(content) == ["b_colour.pt.edited"]


@pytest.mark.parametrize("is_legacy", [False, True])
@pytest.mark.parametrize("is_renamed", [False, True])
def test_interrupted_write_of_a_recipe_file_is_no_edit(
    is_renamed: bool, is_legacy: bool, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def replace_and_stop(temporary: Path, path: Path) -> None:
        if path.name != "all.h5" or is_renamed:
            temporary.replace(path)
        if path.name == "all.h5":
            raise KeyboardInterrupt

    files = recipe("h5")
    files.write()
    if is_legacy:
        make_legacy()
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(local_storage, "atomic_replace", replace_and_stop)
        add_video(files)
    write_video(Path("v/d.mp4"), gray_frames(5))
    files.write()
    with open_hdf5(files.find()) as file:
        assert list(file) == ["a", "b", "c", "d"]
    assert get_warnings(caplog) == []


def test_edited_shard_survives_an_interrupted_prune(monkeypatch: pytest.MonkeyPatch) -> None:
    def stop(*arguments: object) -> None:
        raise KeyboardInterrupt

    files, change = EDITS["parquet-column"]
    files.write()
    change(path := files.find())
    content = path.read_bytes()
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(ShardFiles, "remove", stop)
        prune(files)
    files.write()
    assert find_holders(content) == [f"{path.name}.edited"]


def test_unreadable_recipe_file_is_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    files, change = EDITS["recipe-npz-key"]
    files.write()
    change(files.find())
    content = files.find().read_bytes()
    with monkeypatch.context() as patch, pytest.raises(OutputError, match=r"b\.npz"):
        fail_to_read(patch, "mine/b.npz", 13)
        files.write()
    assert find_holders(content) == ["b.npz"]


def test_unchanged_recipe_file_costs_one_call(monkeypatch: pytest.MonkeyPatch) -> None:
    files = recipe("npy")
    files.write()
    touch(files.find())
    files.write()  # hashes the file once
    calls_by_absolute_path = record_path_calls(monkeypatch, Path.cwd())
    calls_by_relative_path = record_path_calls(monkeypatch, Path("out"))
    files.write()
    names = [Path(call).name for call in (*calls_by_absolute_path, *calls_by_relative_path)]
    assert names.count("a.npy") == names.count("b.npy") == 1


@pytest.mark.sample(quick=1, ci=3)
@pytest.mark.parametrize("command", ["prune", "move", "prune-after-new-video", "prune-after-compaction"])
def test_column_added_to_a_lance_table_survives(command: str, caplog: pytest.LogCaptureFixture) -> None:
    files = shard("lance")
    files.write()
    if command == "prune-after-compaction":
        add_video(files)
    dataset = lance.dataset("out/colour/colour.lance")
    dataset.add_columns({"label": "index + 10"})
    if command == "prune-after-compaction":
        dataset.optimize.compact_files()
    if command == "prune-after-new-video":
        add_video(files)
    COMMANDS[command.partition("-")[0]](files)
    files.write("moved" if command == "move" else "v")
    kept = lance.dataset("out/colour/colour.lance.edited").to_table(filter="video != 'c'")
    assert kept["label"].to_pylist() == [10, 11, 10, 11, 12]
    assert_warnings(get_warnings(caplog), "is kept as colour.lance.edited")


@pytest.mark.sample(quick=1, ci=2)
@pytest.mark.parametrize(("where", "num_rows"), [("index = 0", 2), (None, 5)])
def test_updated_rows_of_a_lance_table_survive(
    where: str | None, num_rows: int, caplog: pytest.LogCaptureFixture
) -> None:
    files = shard("lance")
    files.write()
    lance.dataset("out/colour/colour.lance").update({"model": "'mine'"}, where)
    add_video(files)
    assert lance.dataset("out/colour/colour.lance.edited").count_rows("model = 'mine'") == num_rows
    assert_warnings(get_warnings(caplog), "is kept as colour.lance.edited")


@pytest.mark.slow
def test_compacting_a_lance_table_is_no_edit(caplog: pytest.LogCaptureFixture) -> None:
    files = shard("lance")
    files.write()
    add_video(files)
    lance.dataset("out/colour/colour.lance").optimize.compact_files()
    prune(files)
    assert get_warnings(caplog) == [] and not list(Path("out").rglob("*.edited*"))


@pytest.mark.slow
@pytest.mark.parametrize("edit", ["copy-pt-key", "copy-hdf5-dataset"])
def test_edit_survives_in_object_storage(edit: str, s3: str, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    files, change = EDITS[edit]
    files.skip_if_unsupported()
    store, url, local = s3fs.S3FileSystem(use_listings_cache=False), f"{s3}/{tmp_path.name}", Path("downloaded")
    extract_colour(output="originals")
    list(convert("originals", files.format, url))
    contents = []
    for folder, moved in [("v", "moved"), ("moved", "v")]:
        (key,) = store.glob(f"{url}/colour/{files.pattern}")
        store.get_file(key, str(local))
        change(local)
        store.put_file(str(local), key)
        contents.append(local.read_bytes())
        Path(folder).rename(moved)
        extract_colour(moved, "originals")
        assert "failed" not in [outcome.status for outcome in convert("originals", files.format, url)]
    assert [store.cat_file(key) for key in store.glob(f"{url}/colour/*.edited*")] == contents
    assert_warnings(get_warnings(caplog), "is kept as", "is kept as")
    assert sorted(map(len, iter_features(url))) == [2, 3]
