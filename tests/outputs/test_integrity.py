"""Damaged outputs are recomputed: by a plain rerun if a file does not open, and with `verify` if the data is wrong."""

import json
import os
import pickle
import shutil
import sys
import tracemalloc
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path
from types import ModuleType
from typing import Any

import numpy as np
import PIL.Image
import pytest
import s3fs
import torch
from click.testing import CliRunner

from plugins import colour
from support.media.media_files import gray_frames, write_video
from support.mocks.s3_server import delayed, objects, put, s3
from support.outputs import legacy_formats, legacy_outputs, packed_datasets
from support.outputs.packed_datasets import SUFFIXES, check, videos
from support.platforms import is_older
from video_features import OutputError, convert, extract, iter_features, load_features, status
from video_features.cli import reference
from video_features.cli.main import cli
from video_features.extraction import WithHead
from video_features.outputs.formats import Format, _base

__all__ = ["s3"]

pytestmark = pytest.mark.usefixtures("installed_families")

Damage = Callable[[bytes], bytes]
FORMATS = ["numpy", "pickle", *SUFFIXES]
SKIPPED = "already extracted"
ONLY_V2 = {"v0": SKIPPED, "v1.x": SKIPPED, "v2": "done"}
UNREADABLE: dict[str, Damage] = {
    "zeros": lambda content: bytes(len(content)),
    "garbage": lambda content: np.random.default_rng(0).bytes(len(content)),
    "truncated": lambda content: content[: len(content) // 3],
    "empty": lambda content: b"",
}


@pytest.fixture(autouse=True)
def environment(monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory) -> None:
    monkeypatch.chdir(tmp_path_factory.mktemp("videos"))
    monkeypatch.setattr("video_features.storage.locks.folder_lock.SETTLE_SECONDS", 0)


def on_s3(*values: Any) -> Any:
    """Return the parameters of a test whose `root` is in object storage."""
    return pytest.param("s3", *values, marks=pytest.mark.slow)


@pytest.fixture
def root(request: pytest.FixtureRequest, tmp_path: Path) -> Path | str:
    if request.param == "disk":
        return tmp_path / "out"
    bucket = request.getfixturevalue("s3")
    s3fs.S3FileSystem.clear_instance_cache()
    return f"{bucket}/{tmp_path.name}"


@pytest.fixture
def npz_format(monkeypatch: pytest.MonkeyPatch) -> None:
    """Install the plug-in format `save_npz`."""
    module: Any = ModuleType("npz_format")
    module.FORMAT = Format(".npz", lambda array, file: np.savez(file, a=array), lambda file: np.load(file)["a"])
    modules = {**_base._get_format_modules(), "npz": "npz_format"}
    monkeypatch.setitem(sys.modules, "npz_format", module)
    monkeypatch.setattr(_base, "_get_format_modules", lambda: modules)


@pytest.fixture
def with_classes(monkeypatch: pytest.MonkeyPatch) -> None:
    colour.change_stream(
        monkeypatch, labels=list("abcde"), build_model=lambda path: WithHead(torch.nn.Identity(), torch.nn.Identity())
    )


def extracted(given: dict[str, np.ndarray], root: Path | str, format: str, **settings: Any) -> dict[str, str]:
    """Return {video: outcome}. The videos are saved as folders of images, because `status` does not count arrays."""
    for name, frames in given.items():
        if not Path(name).exists():
            Path(name).mkdir()
            for number, frame in enumerate(frames):
                PIL.Image.fromarray(frame).save(f"{name}/{number}.png")
    return packed_datasets.extracted(list(given), root, format, **settings)  # type: ignore[arg-type]


def damage_file(root: Path | str, pattern: str, damage: Damage) -> None:
    """Rewrite the one file whose name matches the pattern."""
    if isinstance(root, Path):
        (path,) = root.rglob(pattern)
        path.write_bytes(damage(path.read_bytes()))
    else:
        (url,) = (f"{root}/{name}" for name in objects(root) if Path(name).match(pattern))
        put(url, damage(s3fs.S3FileSystem().cat_file(url)))


def replace_bytes(old: bytes, new: bytes) -> Damage:
    def damage(content: bytes) -> bytes:
        assert content.count(old) == 1 and len(old) == len(new)
        return content.replace(old, new)

    return damage


def corrupt_first_value(frames: np.ndarray, number: float = 1.5) -> Damage:
    """Replace the first value of a video, the mean red of its first frame. The file still opens."""
    means = frames[0].mean((0, 1)).astype(np.float32)
    return replace_bytes(means.tobytes(), np.array([number, *means[1:]], np.float32).tobytes())


def get_values_pattern(format: str) -> str:
    return {"numpy": "v2_colour.npy", "pickle": "v2_colour.pkl"}.get(format) or f"colour-*{SUFFIXES[format]}"


def corrupt_data(format: str, frames: np.ndarray) -> Damage:
    if format == "parquet":  # its data is compressed
        return lambda content: content[:150] + bytes(100) + content[250:]
    return corrupt_first_value(frames)


def iter_checksums(folder: Path) -> Iterator[tuple[Path, str]]:
    for metadata in folder.glob("*.json"):
        yield from ((folder / name, value) for name, value in json.loads(metadata.read_text())["checksums"].items())


@pytest.mark.slow
@pytest.mark.sample(ci=4)
@pytest.mark.parametrize("damage", UNREADABLE.values(), ids=list(UNREADABLE))
@pytest.mark.parametrize("format", ["numpy", "pickle", "npz"])
@pytest.mark.usefixtures("npz_format", "with_classes")
def test_rerun_recomputes_a_video_if_any_of_its_files_does_not_open(
    format: str, damage: Damage, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    extracted(given := videos(3), tmp_path, format, show_pred=True)
    originals = {path: path.read_bytes() for path in tmp_path.glob("colour/v2_*")}
    assert len(originals) == 6  # values, fps, start and end times, predictions, metadata
    for number, path in enumerate(originals):
        damage_file(tmp_path, path.name, damage)
        (state,) = status(tmp_path)
        assert (state.done, state.left) == (2, 1) and [path.name in problem for problem in state.damaged] == [True]
        caplog.clear()
        assert extracted(given, tmp_path, format, show_pred=True, overwrite=bool(number % 2)) == ONLY_V2
        assert path.name in caplog.text or path.suffix == ".json"
        assert {path: path.read_bytes() for path in originals} == originals


@pytest.mark.sample(quick=2, ci=2)
@pytest.mark.parametrize(
    ("root", "damage"), [("disk", "zeros"), ("disk", "garbage"), on_s3("garbage")], indirect=["root"]
)
@pytest.mark.parametrize("format", SUFFIXES)
def test_shard_that_does_not_open_is_reported_and_recomputed(format: str, damage: str, root: Path | str) -> None:
    extracted(given := videos(3), root, format)
    damage_file(root, get_values_pattern(format), UNREADABLE[damage])
    (state,) = status(root)
    assert (state.left, len(state.damaged)) == (3, 1)
    assert set(extracted(given, root, format).values()) == {"done"}
    check(iter_features(root), given)
    assert not status(root, verify=True)[0].damaged


def test_rerun_checks_a_large_pickle_without_loading_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    colour.change_stream(monkeypatch, embedding_shape=(500_000,), preprocess=lambda rgb: np.ones(500_000, np.float32))
    extracted(given := videos(1, start=2), tmp_path, "pickle")
    tracemalloc.start()
    try:
        assert status(tmp_path)[0].done == 1
        assert tracemalloc.get_traced_memory()[1] < 4_000_000  # the array has 6 MB
    finally:
        tracemalloc.stop()
    damage_file(tmp_path, "v2_colour.pkl", lambda content: content[:-4096] + bytes(4096))
    assert extracted(given, tmp_path, "pickle") == {"v2": "done"}


@pytest.mark.sample(quick=2, ci=2)
@pytest.mark.parametrize("root", ["disk", on_s3()], indirect=True)
@pytest.mark.parametrize("format", FORMATS)
def test_verify_recomputes_wrong_data(format: str, root: Path | str) -> None:
    extracted(given := videos(3), root, format)
    assert set(extracted(given, root, format, verify=True).values()) == {SKIPPED}
    damage_file(root, get_values_pattern(format), corrupt_data(format, given["v2"]))
    assert status(root)[0].done == 3
    expected = dict.fromkeys(given, "done") if format == "parquet" else ONLY_V2  # videos share the pages of Parquet
    (state,) = status(root, verify=True)
    assert state.left == len(state.damaged) == list(expected.values()).count("done")
    assert extracted(given, root, format, verify=True) == expected
    check(iter_features(root), given)
    (state,) = status(root, verify=True)
    assert (state.done, state.damaged) == (3, [])


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize(
    ("format", "pattern", "damage"),
    [
        ("numpy", "v2_timestamps_ms.npy", replace_bytes(np.float64(80).tobytes(), np.float64(81).tobytes())),
        ("numpy", "v2_fps.npy", replace_bytes(np.float64(25).tobytes(), np.float64(30).tobytes())),
        ("numpy", "v2_colour_pred.jsonl", replace_bytes(b'"end_seconds": 0.12', b'"end_seconds": 0.13')),
        ("webdataset", "*.tar", replace_bytes(b"0.08, 0.12]", b"0.08, 0.13]")),
        ("webdataset", "*.tar", replace_bytes(b'"end_seconds\\": 0.12', b'"end_seconds\\": 0.13')),
    ],
    ids=["timestamps", "fps", "predictions", "packed timestamps", "packed predictions"],
)
@pytest.mark.usefixtures("with_classes")
def test_verify_covers_more_than_the_values(format: str, pattern: str, damage: Damage, tmp_path: Path) -> None:
    extracted(given := videos(3), tmp_path, format, show_pred=True)
    damage_file(tmp_path, pattern, damage)
    assert status(tmp_path, verify=True)[0].left == 1
    assert extracted(given, tmp_path, format, show_pred=True, verify=True) == ONLY_V2


@pytest.mark.parametrize("verify", [False, True])
@pytest.mark.usefixtures("with_classes")
def test_predictions_with_crlf_are_intact(verify: bool, tmp_path: Path) -> None:
    extracted(given := videos(3), tmp_path, "numpy", show_pred=True)
    damage_file(tmp_path, "v2_colour_pred.jsonl", lambda content: content.replace(b"\n", b"\r\n"))
    assert status(tmp_path, verify=verify)[0].left == 0
    assert set(extracted(given, tmp_path, "numpy", show_pred=True, verify=verify).values()) == {SKIPPED}
    damage_file(tmp_path, "v2_colour_pred.jsonl", lambda content: content + content)
    assert extracted(given, tmp_path, "numpy", show_pred=True, verify=verify) == ONLY_V2


@pytest.mark.sample(quick=2, ci=2)
@pytest.mark.parametrize("format", SUFFIXES)
@pytest.mark.parametrize("dtype", ["float16", "int8"])
def test_checksums_survive_packing_and_conversion(format: str, dtype: str, tmp_path: Path) -> None:
    extracted(videos(3), tmp_path / "a", "numpy", dtype=dtype)
    for source, to, target in (("a", format, "b"), ("b", "npy", "c")):
        for expected in ("done", "skipped"):
            outcomes = convert(tmp_path / source, to, tmp_path / target, verify=True)
            assert [outcome.status for outcome in outcomes] == [expected] * 3
    found = [*iter_checksums(tmp_path / "a" / "colour"), *iter_checksums(tmp_path / "c" / "colour")]
    assert len(found) >= 24
    assert all(checksum == f"crc32:{zlib.crc32(path.read_bytes()):08x}" for path, checksum in found)


@pytest.mark.parametrize("format", ["numpy", "hdf5"])
def test_convert_refuses_wrong_data(format: str, tmp_path: Path) -> None:
    extracted(given := videos(3), tmp_path / "a", format)
    damage_file(tmp_path / "a", get_values_pattern(format), corrupt_first_value(given["v2"]))
    outcomes = list(convert(tmp_path / "a", "pickle", tmp_path / "b"))
    assert [outcome.status for outcome in outcomes] == ["done", "done", "failed"]
    assert "checksum" in outcomes[2].reason


def test_unreadable_neighbors_do_not_keep_a_damaged_shard_in_the_table(tmp_path: Path) -> None:
    extracted(given := videos(3), tmp_path, "parquet")
    damage_file(tmp_path, "*.parquet", corrupt_data("parquet", given["v2"]))
    with pytest.raises(OutputError, match="--verify"):
        load_features(tmp_path, video="v2")
    assert extracted({"v2": given["v2"]}, tmp_path, "parquet", verify=True) == {"v2": "done"}
    assert len(list(tmp_path.rglob("*.parquet"))) == len(list(tmp_path.rglob("*.damaged"))) == 1
    assert extracted(given, tmp_path, "parquet") == {"v0": "done", "v1.x": "done", "v2": SKIPPED}
    check(iter_features(tmp_path), given)


def test_verify_recomputes_a_packed_array_with_a_corrupt_header(tmp_path: Path) -> None:
    extracted(given := videos(3), tmp_path, "webdataset")
    damage_file(tmp_path, "*.tar", replace_bytes(b"(3, 5), }", b"(3, 5    "))
    assert extracted(given, tmp_path, "webdataset", verify=True) == ONLY_V2
    check(iter_features(tmp_path), given)


@pytest.mark.sample(quick=1, ci=1)
@pytest.mark.parametrize(
    ("root", "damage"), [*(("disk", damage) for damage in UNREADABLE), on_s3("truncated")], indirect=["root"]
)
def test_advice_of_load_features_repairs(damage: str, root: Path | str) -> None:
    extracted(given := videos(3), root, "numpy")
    for name in ("v2_colour.npy", "v2_fps.npy", "v2_colour.json"):
        damage_file(root, name, UNREADABLE[damage])
        with pytest.raises(OutputError, match="extract --verify"):
            load_features(f"{root}/colour/{name}").values["colour"]
        assert extracted(given, root, "numpy", verify=True) == ONLY_V2
        check(iter_features(root), given)


@pytest.mark.sample(quick=3)
@pytest.mark.parametrize("format", [format for format in FORMATS if format != "parquet"])
@pytest.mark.parametrize("number", [np.nan, np.inf])
def test_legacy_outputs_are_checked_for_nan_and_infinity(format: str, number: float, tmp_path: Path) -> None:
    if format == "lance" and is_older("pylance", "7"):
        pytest.skip("a newer pylance wrote this dataset; see the next test")
    root = shutil.copytree(legacy_formats.FOLDER / "disk" / format, tmp_path / "out")
    given, settings = legacy_formats.videos(), legacy_formats.settings(tmp_path / "weights.bin", format)

    def rerun(**more: Any) -> list[str]:
        outcomes = extract(given, "trouble", output=root, assume_unchanged=True, **settings, **more)
        return [outcome.status for outcome in outcomes]

    is_packed = format in SUFFIXES
    pattern = f"trouble-00000-*{SUFFIXES[format]}" if is_packed else "a_trouble.[np]*"
    assert rerun(verify=True) == ["skipped"] * 3
    damage_file(root, pattern, corrupt_first_value(given["a"], number))
    assert rerun() == ["skipped"] * 3
    assert rerun(verify=True) == ["done", "skipped", "skipped"]
    assert load_features(root, video="a").values["trouble"][0].tolist() == [10, 0, 100]
    if not is_packed:
        damage_file(root, "waits_trouble.[np]*", UNREADABLE["zeros"])
        assert rerun() == ["skipped", "skipped", "done"]


def test_old_pylance_asks_for_an_upgrade_to_add_to_a_newer_dataset(tmp_path: Path) -> None:
    if not is_older("pylance", "7"):
        pytest.skip("needs the pylance of `make test-lowest`")
    root = shutil.copytree(legacy_formats.FOLDER / "disk" / "lance", tmp_path / "out")  # has a video to pack
    given, settings = legacy_formats.videos(), legacy_formats.settings(tmp_path / "weights.bin", "lance")
    with pytest.raises(OutputError, match=r"pip install .*--upgrade pylance"):
        extract(given, "trouble", output=root, assume_unchanged=True, **settings).run()
    assert sorted(features.name for features in iter_features(root)) == sorted(given)


@pytest.mark.slow
def test_damaged_preview_is_recomputed(tmp_path: Path) -> None:
    root = shutil.copytree(legacy_outputs.FOLDER / "saved", tmp_path / "out")
    *_, (paths, feature, settings) = legacy_outputs.calls(tmp_path)

    def rerun(**more: Any) -> list[str]:
        outcomes = extract(paths, feature, output=root, **settings, device="cpu", source_fps=25, **more)
        return [outcome.status for outcome in outcomes]

    damage_file(root, "*_preview.mp4", UNREADABLE["zeros"])
    assert rerun(assume_unchanged=True) == ["done"]
    damage_file(root, "*_preview.mp4", lambda content: content[:1000] + bytes(8) + content[1008:])
    assert rerun() == ["skipped"] and rerun(verify=True) == ["done"]


@pytest.mark.parametrize("format", ["numpy", "pickle"])
def test_damaged_outputs_of_the_reference_tool_are_recomputed(format: str, tmp_path: Path) -> None:
    (tmp_path / "colour").mkdir()
    given = videos(3)
    for name, frames in given.items():
        embeddings = np.full((len(frames), 5), np.nan if name == "v0" else 1.0)
        if format == "numpy":
            np.save(tmp_path / "colour" / f"{name}_colour.npy", embeddings)
        else:
            (tmp_path / "colour" / f"{name}_colour.pkl").write_bytes(pickle.dumps(embeddings))
    damage_file(tmp_path, get_values_pattern(format), UNREADABLE["zeros"])
    for verify, recomputed in ((False, "v2"), (True, "v0")):
        outcomes = extracted(given, tmp_path, format, verify=verify)
        assert [name for name, outcome in outcomes.items() if outcome == "done"] == [recomputed]


def test_intact_pickle_of_something_else_is_kept(tmp_path: Path) -> None:
    (tmp_path / "colour").mkdir()
    (path := tmp_path / "colour" / "v0_colour.pkl").write_bytes(content := pickle.dumps({"features": [1.0]}))
    assert "overwrite=True" in extracted(videos(1), tmp_path, "pickle", verify=True)["v0"]
    assert path.read_bytes() == content
    assert extracted(videos(1), tmp_path, "pickle", overwrite=True) == {"v0": "done"}


@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_data_is_on_disk_before_the_output_counts_as_done(
    format: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    synced = set[int]()
    were_synced: dict[str, bool] = {}
    fsync, rename = os.fsync, Path.replace

    def watched_rename(self: Path, target: Path) -> Path:
        if target.name in ("v0_colour.json", "v0_colour.safetensors"):
            data = list(target.parent.glob("*.npy")) or [self]
            were_synced.update({path.name: path.stat().st_ino in synced for path in data})
        return rename(self, target)

    monkeypatch.setattr(os, "fsync", lambda file: synced.add(os.fstat(file).st_ino) or fsync(file))
    monkeypatch.setattr(Path, "replace", watched_rename)
    extracted(videos(1), tmp_path, format)
    assert list(were_synced.values()) == [True] * (4 if format == "numpy" else 1)


@pytest.mark.parametrize("way", ["flag", "config", "reference"])
def test_verify_on_the_command_line(way: str, tmp_path: Path) -> None:
    video, out = write_video(tmp_path / "a.mp4", gray_frames(3)), tmp_path / "out"
    words = ["extract", "colour", str(video), "--output", str(out), "--device", "cpu"]
    run = CliRunner().invoke
    assert run(cli, words).exit_code == 0
    original = (path := out / "colour" / "a_colour.npy").read_bytes()
    path.write_bytes(original[:-8] + bytes(8))
    assert run(cli, ["status", str(out)]).exit_code == 0
    report = run(cli, ["status", str(out), "--verify"])
    assert report.exit_code == 1 and "a_colour.npy: expected checksum" in report.output
    if way == "reference":
        settings = [f"video_paths=[{video}]", f"output_path={out}", "on_extraction=save_numpy", "device=cpu"]
        exit_code = reference.main(["feature_type=colour", *settings, "verify=true"])
    else:
        (config := tmp_path / "config.yaml").write_text("verify: true\n")
        exit_code = run(cli, [*words, *(["--verify"] if way == "flag" else ["--config", str(config)])]).exit_code
    assert exit_code == 0 and path.read_bytes() == original
    assert run(cli, ["status", str(out), "--verify"]).exit_code == 0


@pytest.mark.slow
@pytest.mark.sample(ci=2)
@pytest.mark.parametrize(("format", "before"), list(zip(FORMATS, [12, 12, 14, 14, 14, 16, 14], strict=True)))
def test_only_verify_adds_requests_to_object_storage(format: str, before: int, s3: str, tmp_path: Path) -> None:
    """`before` counts the requests of the same rerun at commit 99bda59, which had no checksums.

    The check of the folder's settings adds 7: two listings and the 5 sidecars (of at most 8), or a dataset's listings.
    A Lance dataset has subfolders, which cost 6 more. Looking for outputs that were set aside costs 3, and
    the marker of a dataset's kind 2.
    """
    extracted(given := videos(5), root := f"{s3}/{tmp_path.name}", format)
    with delayed(seconds=0) as server:
        assert set(extracted(given, root, format).values()) == {SKIPPED}
        rerun = len(server.requests)
        assert rerun <= before + {"numpy": 10, "lance": 18}.get(format, 12)
        server.requests.clear()
        assert set(extracted(given, root, format, verify=True).values()) == {SKIPPED}
        assert len(server.requests) > rerun


def test_a_rerun_rewrites_a_zero_filled_config(tmp_path):
    video = write_video(tmp_path / "a.mp4", gray_frames(2))
    list(extract(video, "colour", output=tmp_path / "out"))
    (config,) = (tmp_path / "out").glob("**/configs/*.yaml")
    config.write_bytes(bytes(config.stat().st_size))
    list(extract(video, "colour", output=tmp_path / "out"))
    assert "colour" in config.read_text(encoding="utf-8")
