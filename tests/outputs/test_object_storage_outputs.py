"""Videos and outputs in object storage: a bucket on a local S3 server."""

import builtins
import json
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import s3fs
from aiobotocore.client import AioBaseClient
from botocore.exceptions import ClientError
from click.testing import CliRunner

from plugins import install
from support.media.media_files import gray_frames, write_video
from support.mocks.s3_server import delete, objects, put, s3
from support.running import extract_colour
from video_features import Features, OutputError, SettingsError, extract, plan, status
from video_features.cli.main import cli
from video_features.outputs.file_names import ExtraFiles
from video_features.outputs.file_sink import FileSink
from video_features.outputs.formats.numpy import FORMAT as NUMPY
from video_features.outputs.provenance import Provenance
from video_features.results import Outcome
from video_features.storage import open_storage

__all__ = ["s3"]


pytestmark = [pytest.mark.usefixtures("installed_families"), pytest.mark.slow]


@pytest.fixture
def videos(tmp_path: Path) -> list[Path]:
    (tmp_path / "in").mkdir()
    return [write_video(tmp_path / "in" / f"{name}.mp4", gray_frames(k)) for k, name in enumerate("abc", start=4)]


@pytest.fixture
def out(s3: str, request: pytest.FixtureRequest) -> Iterator[str]:
    s3fs.S3FileSystem.clear_instance_cache()  # the instances cache listings
    yield f"{s3}/{request.node.name}"
    s3fs.S3FileSystem.clear_instance_cache()  # an instance that was created with patched methods stays broken


def statuses(outcomes: list[Outcome]) -> list[str]:
    return [outcome.status for outcome in outcomes]


@pytest.mark.parametrize("how", ["save_numpy", "save_pickle"])
def test_bucket_gets_the_same_files_as_a_folder(videos: list[Path], tmp_path: Path, out: str, how: str) -> None:
    here = list(extract(videos, "colour", output=tmp_path / "out", format=how, device="cpu"))
    there = extract_colour(videos, out, format=how)
    names = {path.relative_to(tmp_path / "out").as_posix() for local in here for path in local.files}  # type: ignore[union-attr]
    assert {name for name in objects(out) if name.startswith("colour/")} == names
    for local, remote in zip(here, there, strict=True):
        assert local.features is not None and remote.features is not None
        np.testing.assert_array_equal(remote.features.values["colour"], local.features.values["colour"])
        np.testing.assert_array_equal(remote.features.start_seconds, local.features.start_seconds)
        np.testing.assert_array_equal(remote.features.end_seconds, local.features.end_seconds)
        assert len(remote.features) == len(local.features) and remote.features.fps == 25
        assert [str(path).removeprefix(f"{out}/") for path in remote.files] == [
            path.relative_to(tmp_path / "out").as_posix()
            for path in local.files  # type: ignore[union-attr]
        ]
    assert there[0].features.record["bytes"]["a_colour.npy" if how == "save_numpy" else "a_colour.pkl"] > 80


@pytest.mark.parametrize("scheme", ["s3", "s3a"])
def test_mirror_layout_keeps_bucket_folders(videos: list[Path], out: str, s3: str, scheme: str) -> None:
    for name in ("one/a", "one/deep/a", "b"):
        put(f"{s3}/{scheme}_in/{name}.mp4", videos[0].read_bytes())
    root = f"{scheme}://{s3.removeprefix('s3://')}/{scheme}_in"
    outcomes = extract_colour(f"{root}/**/*.mp4", f"{out}/out", layout="mirror", input_root=f"{root}/")
    assert statuses(outcomes) == ["done"] * 3
    found = {name for name in objects(f"{out}/out") if name.endswith("_colour.npy")}
    assert found == {f"colour/{name}_colour.npy" for name in ("one/a", "one/deep/a", "b")}


def test_sidecar_is_uploaded_last(videos: list[Path], out: str, monkeypatch: pytest.MonkeyPatch) -> None:
    put_file = s3fs.S3FileSystem.put_file

    def fails(self: Any, path: str, address: str, *given: Any, **more: Any) -> None:
        if address.endswith(".json"):
            raise OSError("the network is down")
        put_file(self, path, address, *given, **more)

    monkeypatch.setattr(s3fs.S3FileSystem, "put_file", fails)
    (failed,) = extract_colour(videos[0], out)
    assert failed.status == "failed" and f"{out}/colour: cannot be written (OSError: the network" in failed.reason
    assert "colour/a_colour.npy" in objects(out) and "colour/a_colour.json" not in objects(out)
    monkeypatch.setattr(s3fs.S3FileSystem, "put_file", put_file)
    assert statuses(extract_colour(videos[0], out)) == ["done"]


@pytest.mark.parametrize("lists", [True, False])  # in the process of the run, and in others
def test_new_video_needs_no_delete_permission(out: str, lists: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    def refused(*_: object, **__: object) -> None:
        raise PermissionError("Access Denied")

    for name in ("_rm_file", "_rm", "_bulk_delete"):
        monkeypatch.setattr(s3fs.S3FileSystem, name, refused)
    record = {"feature": "f", "settings": {}, "weights": {}, "source": {"path": "a"}, "shapes": {"f": [1, 2]}}
    times = np.zeros(1), np.ones(1), 25.0
    features = Features({"f": np.ones((1, 2), np.float32)}, *times, record=record)
    sink = FileSink(out, NUMPY, overwrite=True, cache_listings=lists)
    with sink.stage("a", Provenance("f", {}, {}, {}), ExtraFiles()) as staging:
        assert len(sink.write("a", features, staging).files) == 5


@pytest.fixture
def denied_deletes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Deny deletes as S3 does: a single one with 403, and a bulk delete with an error for each key inside a 200."""
    call = AioBaseClient._make_api_call

    async def deny(client: Any, operation: str, parameters: dict[str, Any]) -> Any:
        denial = {"Code": "AccessDenied", "Message": "Access Denied"}
        if operation == "DeleteObject":
            raise ClientError({"Error": denial}, operation)
        if operation == "DeleteObjects":
            return {"Errors": [{"Key": entry["Key"], **denial} for entry in parameters["Delete"]["Objects"]]}
        return await call(client, operation, parameters)

    monkeypatch.setattr(AioBaseClient, "_make_api_call", deny)


@pytest.mark.usefixtures("denied_deletes")
def test_denied_delete_is_an_error(out: str) -> None:
    storage = open_storage(out)
    for name in "ab":
        put(f"{out}/{name}", b"old")
    for names in (["a"], ["a", "b"]):
        with pytest.raises(OutputError, match=r"/a: cannot be removed .*Access Denied"):
            storage.remove(names)
    with pytest.raises(OutputError, match=r"/a: cannot be removed .*Access Denied"):
        storage.remove_unchanged(storage.stat_files(""))
    storage.remove(["absent", "absent too"])


@pytest.mark.usefixtures("denied_deletes")
def test_overwrite_fails_if_the_former_arrays_would_remain(videos: list[Path], out: str) -> None:
    assert statuses(extract_colour(videos[0], out)) == ["done"]
    (outcome,) = extract_colour(videos[0], out, format="pickle", overwrite=True)
    assert outcome.status == "failed" and "cannot be removed" in outcome.reason
    assert not [name for name in objects(out) if name.endswith(".pkl")]


@pytest.mark.usefixtures("denied_deletes")
def test_later_videos_are_packed_although_their_single_files_remain(
    videos: list[Path], out: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The lock remains too. It would be stale if the first run's process had ended.
    monkeypatch.setattr("video_features.outputs.datasets.packer.folder_lock", lambda *_, **__: nullcontext(True))
    for count in (1, 2):
        with pytest.raises(OutputError, match=r"cannot be removed .*all videos are packed"):
            extract_colour(videos[:count], out, format="parquet")
        assert len([name for name in objects(out) if name.endswith(".parquet")]) == count


def test_rerun_reads_each_sidecar_once_and_writes_nothing(
    videos: list[Path], out: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    extract_colour(videos, out)
    extract_colour(videos, out)  # fills the catalog, by which a run compares its settings with all outputs
    before, calls = objects(out), Counter[str]()
    request = AioBaseClient._make_api_call

    def counted(self: Any, operation: str, given: dict[str, Any]) -> Any:
        calls[operation if operation != "ListObjectsV2" else f"list {given['Prefix']}"] += 1
        return request(self, operation, given)

    monkeypatch.setattr(AioBaseClient, "_make_api_call", counted)
    again = extract_colour(videos, out)
    assert statuses(again) == ["skipped"] * 3
    expected = 3 + 1 + 1  # a sidecar per video, one previous read of the first sidecar, and the log of the first run
    assert calls["GetObject"] == expected
    listings = {what: count for what, count in calls.items() if what.startswith("list")}
    assert max(listings.values()) <= 3, listings  # to find the folder, to compare settings, and to look up the videos
    monkeypatch.undo()
    assert set(objects(out)) == set(before), "a second run must not add a log line"
    assert again[0].features is not None and again[0].features.values["colour"].shape == (4, 5)


def test_incomplete_output_is_recomputed(videos: list[Path], out: str) -> None:
    extract_colour(videos, out)
    delete(f"{out}/colour/a_timestamps_ms.npy")
    put(f"{out}/colour/b_colour.npy", b"short")
    put(f"{out}/colour/c_colour.json", b"{")
    assert statuses(extract_colour(videos, out)) == ["done"] * 3
    assert statuses(extract_colour(videos, out)) == ["skipped"] * 3


def test_conflicting_output_is_refused_or_replaced(videos: list[Path], out: str) -> None:
    extract_colour(videos[0], out, format="save_pickle")
    with pytest.raises(OutputError, match=r"fps was not set and is 5\)"):
        extract_colour(videos[0], out, fps=5)
    (replaced,) = extract_colour(videos[0], out, fps=5, overwrite=True)
    assert replaced.status == "done"
    assert not [name for name in objects(out) if name.endswith(".pkl")], "arrays of the earlier run must be removed"
    assert statuses(extract_colour(videos[0], out, fps=5, overwrite=True)) == ["skipped"]


def test_copied_outputs_are_compared_too(videos: list[Path], tmp_path: Path, out: str) -> None:
    (local,) = extract(videos[0], "colour", output=tmp_path / "out", device="cpu")
    for path in local.files:
        assert isinstance(path, Path)
        put(f"{out}/{path.relative_to(tmp_path / 'out').as_posix()}", path.read_bytes())
    with pytest.raises(OutputError, match=r"fps was not set and is 5\)"):
        extract_colour(videos[0], out, fps=5)
    assert statuses(extract_colour(videos[0], out)) == ["skipped"]
    put(f"{out}/colour/a_colour.npy", b"half")
    assert statuses(extract_colour(videos[0], out)) == ["done"]


def test_concurrent_writes_are_seen(videos: list[Path], tmp_path: Path, out: str) -> None:
    extract_colour(videos[0], out)
    assert [state.done for state in status(out)] == [1]
    script = "import sys; from video_features import extract; list(extract(sys.argv[1], 'colour', output=sys.argv[2]))"
    subprocess.run([sys.executable, "-c", script, str(videos[1]), out], env=install(tmp_path / "other"), check=True)
    assert sorted(state.done for state in status(out)) == [2]


def test_names_with_special_characters(videos: list[Path], out: str) -> None:
    names = ["talk #1", "talk #2", "what?", "a[1]"]
    for name in names:
        put(f"{out}/in/{name}.mp4", videos[0].read_bytes())
    outcomes = extract_colour([f"{out}/in/{name}.mp4" for name in names], f"{out}/features")
    assert statuses(outcomes) == ["done"] * 4
    assert {f"colour/{name}_colour.npy" for name in names} < objects(f"{out}/features").keys()
    assert outcomes[3].features is not None and len(outcomes[3].features.values["colour"]) == 4


def test_deleted_features_raise_an_error(videos: list[Path], out: str) -> None:
    extract_colour(videos[0], out)
    (outcome,) = extract_colour(videos[0], out)  # skipped: its features exist only in the bucket
    delete(f"{out}/colour/a_colour.npy")
    assert outcome.features is not None
    with pytest.raises(OutputError, match=r"colour/a_colour\.npy: cannot be read \(FileNotFoundError"):
        _ = outcome.features.values["colour"]


def test_failures_are_reported_and_retried(videos: list[Path], tmp_path: Path, out: str) -> None:
    damaged = tmp_path / "in" / "d.mp4"
    damaged.write_bytes(b"no video")
    assert statuses(extract_colour([*videos, damaged], out)) == ["done"] * 3 + ["failed"]
    (state,) = status(out)
    assert (state.videos, state.done, state.failed.total(), state.left) == (4, 3, 1, 0)
    shown = CliRunner().invoke(cli, ["status", out])
    assert shown.exit_code == 0 and "3 done" in shown.output
    write_video(damaged, gray_frames(4))
    assert statuses(extract_colour([], out, retry_failed=True)) == ["done"]
    (state,) = status(out)
    assert (state.done, state.failed.total()) == (4, 0)


def test_videos_are_read_from_a_bucket(videos: list[Path], out: str) -> None:
    for path in videos:
        put(f"{out}/in/{path.name}", path.read_bytes())
    put(f"{out}/in/notes.txt", b"no video")
    put(f"{out}/in/._a.mp4", b"attributes that a Mac stores")
    outcomes = extract_colour(f"{out}/in/*.mp4", f"{out}/features")
    assert [outcome.location for outcome in outcomes] == [f"{out}/in/{name}.mp4" for name in "abc"]
    assert statuses(outcomes) == ["done"] * 3
    local = list(extract(videos, "colour", device="cpu"))
    for stored, expected in zip(outcomes, local, strict=True):
        assert stored.features is not None and expected.features is not None
        np.testing.assert_array_equal(stored.features.values["colour"], expected.features.values["colour"])
    with pytest.raises(SettingsError, match=r"in/\*\.mkv: no file matches this pattern"):
        extract_colour(f"{out}/in/*.mkv", f"{out}/features")


@pytest.mark.parametrize(
    ("location", "pattern", "expected"),
    [
        ("cards", "*.mp4", ["cards/B.MP4", "cards/a.mp4", "cards/day2/c.mp4"]),
        ("cards/*.mp4", None, ["cards/B.MP4", "cards/a.mp4"]),
        ("cards/day*/?.mp4", None, ["cards/day2/c.mp4"]),
        ("take[1]/", None, ["take[1]/d.mp4"]),
        ("take[1]/*.mp4", None, ["take[1]/d.mp4"]),
        ("take[12]/*.mp4", None, ["take1/e.mp4"]),
        ("take[12]/", None, ["take1/e.mp4"]),
        ("take?/", "*.mp4", ["take1/e.mp4"]),
        ("reel[2]/day[12]/*.mp4", None, ["reel[2]/day1/g.mp4"]),
        ("ucf101.v2", None, ["ucf101.v2/f.mp4"]),
        ("camera.xyz", None, ["camera.xyz"]),
    ],
)
def test_bucket_is_scanned_like_a_folder(s3: str, location: str, pattern: str | None, expected: list[str]) -> None:
    out = f"{s3}/scanned"  # the fixture `out` has the test's name, with its wildcards
    names = "cards/a.mp4 cards/B.MP4 cards/day2/c.mp4 take[1]/d.mp4 take1/e.mp4 ucf101.v2/f.mp4 camera.xyz"
    for name in [*names.split(), "reel[2]/day1/g.mp4"]:
        put(f"{out}/{name}", b"video")
    planned = plan(f"{out}/{location}", "colour", recursive=True, pattern=pattern)
    assert [video.location for video in planned] == [f"{out}/{name}" for name in expected]


def test_glob_lists_only_the_names_that_can_match(out: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("2024_a.mp4", "2025_b.mp4", "other/2024_c.mp4"):
        put(f"{out}/{name}", b"video")
    prefixes = []
    call = AioBaseClient._make_api_call

    async def record(client: AioBaseClient, operation: str, parameters: dict[str, Any]) -> Any:
        if operation == "ListObjectsV2":
            prefixes.append(parameters["Prefix"].rpartition("/")[2])
        return await call(client, operation, parameters)

    monkeypatch.setattr(AioBaseClient, "_make_api_call", record)
    assert [video.location for video in plan(f"{out}/2024*.mp4", "colour")] == [f"{out}/2024_a.mp4"]
    assert prefixes == ["2024"]


def test_glob_works_in_a_folder_with_glob_characters(videos: list[Path], out: str) -> None:
    put(f"{out}/My [clips] 1::2/a.mp4", videos[0].read_bytes())
    (outcome,) = extract_colour(f"{out}/My [clips] 1::2/*.mp4", f"{out}/features")
    assert outcome.status == "done" and outcome.location == f"{out}/My [clips] 1::2/a.mp4"


def test_command_line_accepts_bucket_urls(videos: list[Path], out: str) -> None:
    words = ["extract", "colour", *map(str, videos), "--output", f"{out}/", "--device", "cpu", "--log-json"]
    found = CliRunner().invoke(cli, words)
    assert found.exit_code == 0, found.output
    *_, summary = (json.loads(line) for line in found.stderr.splitlines())
    assert summary["done"] == 3
    assert f"{out}/colour/a_colour.npy" in found.stderr
    assert statuses(extract_colour(videos, out)) == ["skipped"] * 3


def test_unwritable_bucket_stops_the_run(videos: list[Path], s3: str) -> None:
    with pytest.raises(OutputError, match=r"no-such-bucket/.*: cannot be written \((FileNotFound|NoSuchBucket)"):
        extract_colour(videos, "s3://no-such-bucket/features")


def test_missing_storage_extra_is_named(videos: list[Path], s3: str, monkeypatch: pytest.MonkeyPatch) -> None:
    real = builtins.__import__

    def without_fsspec(name: str, *given: Any, **more: Any) -> Any:
        if name.startswith("fsspec"):
            raise ImportError(name)
        return real(name, *given, **more)

    monkeypatch.setattr(builtins, "__import__", without_fsspec)
    with pytest.raises(OutputError, match=r"s3://bucket/out: a URL needs an extra, \[remote\]"):
        extract_colour(videos, f"{s3}/out")
