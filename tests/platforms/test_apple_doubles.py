"""On exFAT disks and in archives, macOS keeps the attributes of each file NAME in `._NAME`. Those change no result."""

import json
from pathlib import Path

import pytest
import timm
import torch
from safetensors.torch import save_file
from timm.models._hub import save_for_hf

from support.media.media_files import gray_frames, write_video
from support.platforms import APPLE_DOUBLE, filter_formats
from support.running import check_line, extract_colour
from support.warning_lists import get_warnings
from video_features import Video, iter_features, load, load_features, status
from video_features.storage import open_storage
from video_features.weights.shards import find_checkpoint_index

pytestmark = pytest.mark.usefixtures("installed_families")

FORMATS = filter_formats(["numpy", "pickle", "pt", "safetensors", "parquet", "hdf5", "webdataset", "lance"])


@pytest.fixture(autouse=True)
def videos(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for name, count in (("v/cat/a.mp4", 3), ("v/dog/b.mp4", 4)):
        Path(name).parent.mkdir(parents=True)
        write_video(Path(name), gray_frames(count))


def add_apple_doubles(folder: str) -> list[Path]:
    doubles = [path.with_name(f"._{path.name}") for path in Path(folder).rglob("*")]
    assert doubles
    for path in doubles:
        path.write_bytes(APPLE_DOUBLE)
    return doubles


def count_steps(folder: str) -> dict[str, int]:
    return {features.name: len(features.embeddings) for features in iter_features(folder)}


@pytest.mark.sample(quick=["numpy", "parquet"], ci=8)
@pytest.mark.parametrize("format", FORMATS)
def test_outputs_are_read_resumed_and_extended(format: str, caplog: pytest.LogCaptureFixture) -> None:
    settings = {"recursive": True, "format": format}
    extract_colour(**settings)
    add_apple_doubles(".")
    assert count_steps("out") == {"cat/a": 3, "dog/b": 4}
    assert len(load_features("out", video="b").embeddings) == 4
    assert [(report.videos, report.done) for report in status("out")] == [(2, 2)]
    assert [outcome.status for outcome in extract_colour(verify=True, **settings)] == ["skipped", "skipped"]

    Path("v/cat/a.mp4").unlink()  # as on Linux, which leaves the `._` files of the video and of its outputs
    write_video(Path("v/dog/c.mp4"), gray_frames(5))
    assert sorted(outcome.status for outcome in extract_colour(prune=True, **settings)) == ["done", "skipped"]
    assert count_steps("out") == {"dog/b": 4, "dog/c": 5}
    check_line("convert out --format safetensors -o converted")
    assert count_steps("converted") == {"dog/b": 4, "dog/c": 5}
    assert get_warnings(caplog) == [] and not list(Path("out").rglob("*.damaged"))


@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_id_may_start_like_an_apple_double(format: str) -> None:
    extract_colour([Video("v/cat/a.mp4", id="._a")], format=format)
    assert list(count_steps("out").values()) == [3]


def test_only_checkpoint_of_a_model_folder_is_found() -> None:
    save_for_hf(timm.create_model("test_resnet"), "tuned", safe_serialization=True)
    Path("tuned/model.safetensors").rename("tuned/best.safetensors")
    expected = load("timm", model="tuned").extract("v/cat/a.mp4")
    add_apple_doubles("tuned")
    assert load("timm", model="tuned").extract("v/cat/a.mp4").embeddings.tolist() == expected.embeddings.tolist()


def test_index_of_a_sharded_checkpoint_is_found() -> None:
    Path("sharded").mkdir()
    shard, index = Path("sharded/model-00001-of-00002.safetensors"), Path("sharded/model.safetensors.index.json")
    save_file({"weight": torch.zeros(2)}, shard)
    index.write_text(json.dumps({"weight_map": {"weight": shard.name}}))
    add_apple_doubles("sharded")
    assert find_checkpoint_index(shard) == find_checkpoint_index(shard.parent) == index
    index.unlink()
    assert find_checkpoint_index(shard) is None


def test_log_that_was_uploaded_from_a_mac_is_read(tmp_path: Path) -> None:
    storage = open_storage(f"memory://{tmp_path.name}")
    storage.write("outcomes/1.jsonl", b'{"status": "done"}\n')
    storage.write("outcomes/._1.jsonl", APPLE_DOUBLE)
    assert storage.read_appended("outcomes", 0) == b'{"status": "done"}\n'
