"""Nothing that `push` uploads names the folders above the videos. The Hub is a mock."""

import json
import shutil
from collections.abc import Iterator
from itertools import chain
from pathlib import Path

import lance
import numpy as np
import pyarrow.parquet as pq
import pytest

from support.media.media_files import gray_frames, write_video
from support.mocks.dataset_hub import Hub, serve_fake_hub
from support.mocks.servers import serving
from support.outputs.packed_datasets import SUFFIXES
from video_features import OutputError, extract, iter_features, open_index, push

TARGET = "hf://datasets/me/my-videos"
PRIVATE = "private_name"
pytestmark = pytest.mark.usefixtures("installed_families")


@pytest.fixture
def hub(monkeypatch: pytest.MonkeyPatch) -> Iterator[Hub]:
    with serve_fake_hub(monkeypatch) as hub:
        yield hub


@pytest.fixture
def project(tmp_path: Path) -> Path:
    for count, name in enumerate(("day1/a.mp4", "day2/b.mp4"), 2):
        add_video(tmp_path / PRIVATE / "videos" / name, count)
    return tmp_path / PRIVATE


def add_video(path: Path, num_frames: int) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    return write_video(path, gray_frames(num_frames))


def run(videos: Path, output: Path, format: str = "numpy") -> list[str]:
    outcomes = extract(sorted(videos.rglob("*.mp4")), "colour", output=output, format=format, device="cpu")
    return [outcome.status for outcome in outcomes]


def download(hub: Hub, folder: Path) -> Path:
    """Save the Hub's files, and check that no name or content has the private folder."""
    for name, content in hub.files.items():
        assert PRIVATE.encode() not in name.encode() + content, name
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content)
    return folder


def list_sources(folder: Path) -> list[str]:
    return sorted(features.source for features in iter_features(folder))


def edit_sidecar(path: Path, **sections: dict[str, object]) -> None:
    metadata = json.loads(path.read_text())
    for name, values in sections.items():
        metadata[name] = metadata.get(name, {}) | values
    path.write_text(json.dumps(metadata))


@pytest.mark.parametrize("format", ["numpy", "pt", *SUFFIXES])
def test_downloaded_copy_has_no_folders_and_resumes(hub: Hub, project: Path, tmp_path: Path, format: str) -> None:
    run(project / "videos", project / "out", format)
    before = {path: path.read_bytes() for path in (project / "out").rglob("*") if path.is_file()}
    push(project / "out", TARGET)
    assert before == {path: path.read_bytes() for path in (project / "out").rglob("*") if path.is_file()}
    copy = download(hub, tmp_path / "copy")
    assert list_sources(copy) == ["day1/a.mp4", "day2/b.mp4"]
    local, downloaded = open_index(project / "out"), open_index(copy)
    for name in ("day1/a.mp4", "day2/b.mp4"):
        (saved,), (output,) = local.find(name).outputs.values(), downloaded.find(name).outputs.values()
        assert np.array_equal(output.load(verify=True).values["colour"], saved.load().values["colour"])
        assert output.digest == saved.digest
    sources = ["day1/a.mp4"] * 2 + ["day2/b.mp4"] * 3
    if format == "parquet":  # compressed, so that the search for the folder's name proves nothing
        assert pq.read_table(next(copy.glob("colour/*.parquet")))["source"].to_pylist() == sources
    if format == "lance":
        assert lance.dataset(str(copy / "colour/colour.lance")).to_table()["source"].to_pylist() == sources

    shutil.copytree(project / "videos", tmp_path / "theirs", copy_function=shutil.copyfile)
    add_video(tmp_path / "theirs/day3/c.mp4", 4)
    assert run(tmp_path / "theirs", copy, format) == ["skipped", "skipped", "done"]
    assert len(open_index(copy).videos) == 3


@pytest.mark.parametrize("format", ["numpy", *SUFFIXES])
def test_added_source_uploads_only_its_own_files(hub: Hub, project: Path, tmp_path: Path, format: str) -> None:
    run(project / "videos", project / "out", format)
    _, first = push(project / "out", TARGET)
    hub.uploaded.clear()
    push(project / "out", TARGET)
    assert hub.uploaded == []
    run(add_video(project / "more/c.mp4", 4).parent, project / "out", format)  # outside the common folder
    push(project / "out", TARGET)
    assert {name for name in first if ".lance/_" not in name}.isdisjoint(chain(*hub.uploaded))
    assert list_sources(download(hub, tmp_path / "copy")) == ["day1/a.mp4", "day2/b.mp4", "more/c.mp4"]


@pytest.mark.parametrize(
    ("saved", "expected"),
    [
        (["/home/me/x/a.mp4", "/mnt/disk/b.mp4"], ["a.mp4", "b.mp4"]),
        (["/home/me/a.mp4", "/home/you/b.mp4"], ["a.mp4", "b.mp4"]),
        (["/a.mp4", "/home/me/b.mp4"], ["a.mp4", "b.mp4"]),
        (["C:\\Users\\me\\x\\a.mp4", "C:\\Users\\me\\y\\b.mp4"], ["x/a.mp4", "y/b.mp4"]),
        (["s3://bucket/me/x/a.mp4", "s3://bucket/me/b.mp4"], ["b.mp4", "x/a.mp4"]),
        (["https://me:S@host/me/a.mp4;jsessionid=S?sig=S", "array sha256:0"], ["a.mp4", "array sha256:0"]),
        (["/data/me/a", "/data/me/b/%04d.jpg"], ["./a", "b/%04d.jpg"]),
    ],
)
def test_sources_of_any_kind(hub: Hub, project: Path, tmp_path: Path, saved: list[str], expected: list[str]) -> None:
    run(project / "videos", project / "out")
    for sidecar, path in zip(sorted(project.glob("out/colour/*.json")), saved, strict=True):
        edit_sidecar(sidecar, source={"path": path, "relative_path": None})
    push(project / "out", TARGET)
    assert list_sources(download(hub, tmp_path / "copy")) == expected


def test_downloaded_outputs_of_urls_resume(hub: Hub, project: Path, tmp_path: Path) -> None:
    video = (project / "videos/day1/a.mp4").read_bytes()
    with serving(lambda request: request.send_part(video)) as (address, _):
        url = f"{address}/{PRIVATE}/a.mp4"
        assert [outcome.status for outcome in extract(url, "colour", output=project / "out")] == ["done"]
        push(project / "out", TARGET)
        copy = download(hub, tmp_path / "copy")
        assert [outcome.status for outcome in extract(url, "colour", output=copy)] == ["skipped"]


def test_downloaded_outputs_of_partly_read_files_resume(hub: Hub, project: Path, tmp_path: Path) -> None:
    run(project / "videos", project / "out")
    for sidecar in project.glob("out/colour/*.json"):
        edit_sidecar(sidecar, source={"sha256": None})
    push(project / "out", TARGET)
    assert run(project / "videos", download(hub, tmp_path / "copy")) == ["skipped", "skipped"]


def test_moved_project_uploads_nothing_again(hub: Hub, project: Path, tmp_path: Path) -> None:
    run(project / "videos", project / "out")
    push(project / "out", TARGET)
    hub.uploaded.clear()
    moved = project.rename(tmp_path / "moved")
    push(moved / "out", TARGET)
    assert run(moved / "videos", moved / "out") == ["skipped", "skipped"]  # records the new paths
    push(moved / "out", TARGET)
    assert hub.uploaded == []


def test_checkpoints_and_settings_keep_only_their_names(hub: Hub, project: Path, tmp_path: Path) -> None:
    run(project / "videos", project / "out")
    model = f"/home/{PRIVATE}/tuned"
    folder = project / "out/colour" / f"_home_{PRIVATE}_tuned"
    files = list(folder.parent.iterdir())
    folder.mkdir()
    for file in files:
        file.rename(folder / file.name)
    for sidecar in folder.glob("*.json"):
        edit_sidecar(
            sidecar,
            settings={"model_name": model, "prompt": "/no_think Is it day/night?"},
            weights={"colour": {"sha256": "0" * 64, "source": f"../{PRIVATE}/best.pt", "file": f"{project}/best.pt"}},
            unknown={"number": 1, "files": [f"{project}/my words.txt"]},
        )
    card, names = push(project / "out", TARGET)
    assert PRIVATE not in card and "colour/tuned/a_colour.json" in names
    metadata = json.loads((download(hub, tmp_path / "copy") / "colour/tuned/a_colour.json").read_text())
    assert metadata["weights"]["colour"] == {"sha256": "0" * 64, "source": "best.pt", "file": "best.pt"}
    assert metadata["settings"]["prompt"] == "/no_think Is it day/night?"
    assert metadata["unknown"] == {"number": 1, "files": ["my words.txt"]}


def test_lance_indexes_are_kept_unless_they_hold_paths(hub: Hub, project: Path, tmp_path: Path) -> None:
    run(project / "videos", project / "out", "lance")
    dataset = lance.dataset(str(project / "out/colour/colour.lance"))
    dataset.create_scalar_index("video", "BTREE")
    push(project / "out", TARGET)
    copy = lance.dataset(str(download(hub, tmp_path / "copy") / "colour/colour.lance"))
    assert [index.field_names for index in copy.describe_indices()] == [["video"]]
    assert copy.to_table(filter="video = 'a'")["source"].to_pylist() == ["day1/a.mp4"] * 2
    dataset.create_scalar_index("source", "BTREE")
    with pytest.raises(OutputError, match="holds the full paths of the videos"):
        push(project / "out", TARGET)
