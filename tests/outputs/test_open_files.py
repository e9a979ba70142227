"""The limit of open files: reaching it is never blamed on a file."""

import gc
import os
import pickle
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.media.media_files import gray_frames, write_video
from support.platforms import filter_formats
from support.running import extract_colour, run_cli
from support.warning_lists import get_warnings
from video_features import iter_features, load_features, open_index
from video_features.errors import DamagedError, OutputError
from video_features.results import DeferredArray, LazyArrays
from video_features.results.memory_maps import map_array

pytestmark = pytest.mark.usefixtures("installed_families")
needs_limit = pytest.mark.skipif(sys.platform == "win32", reason="Windows has no such limit")

FORMATS = filter_formats(["numpy", "pickle", "pt", "safetensors", "parquet", "hdf5", "webdataset", "lance"])
NUM_VIDEOS = 24
ENOUGH_FILES = 20  # for any one operation, but not for one file per video


@contextmanager
def allowing_open_files(count: int) -> Iterator[None]:
    """Let this process open only `count` more files."""
    import resource

    gc.collect()
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    with ExitStack() as stack:  # the limit applies to the number of a descriptor, and the lowest free number is used
        free = [stack.enter_context(Path(os.devnull).open("rb")).fileno() for _ in range(count + 1)]
    resource.setrlimit(resource.RLIMIT_NOFILE, (free[-1], limits[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)


@pytest.fixture(autouse=True)
def videos(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Work in a new folder, and treat every array as large."""
    monkeypatch.chdir(tmp_path)
    Path("v").mkdir()
    monkeypatch.setattr("video_features.results.lazy_arrays.MIN_MAPPED_BYTES", 0)
    monkeypatch.setattr("video_features.outputs.formats.safetensors.MIN_MAPPED_BYTES", 0)


def extract_videos(count: int, **settings: Any) -> dict[str, Any]:
    """Extract videos of different lengths into `out`. Return their features as computed without any file."""
    for number in range(count):
        write_video(Path(f"v/{number:02}.mp4"), gray_frames(2 + number))
    assert {outcome.status for outcome in extract_colour(**settings)} == {"done"}
    return {
        Path(outcome.location).stem: outcome.features.embeddings.tolist() for outcome in extract_colour(output=None)
    }


def collect_by_index(names: list[str]) -> list[Any]:
    index = open_index("out")
    return [index.load(index.find(name)) for name in names]


@needs_limit
@pytest.mark.sample(quick=["numpy", "safetensors"], ci=8)
@pytest.mark.parametrize("format", FORMATS)
def test_collects_more_arrays_than_files_may_be_open(format: str) -> None:
    expected = extract_videos(NUM_VIDEOS, format=format)
    collectors: dict[str, Callable[[], list[Any]]] = {
        "iter_features": lambda: list(iter_features("out")),
        "tensors": lambda: list(iter_features("out", to="torch")),
        "load_features": lambda: [load_features("out", video=name) for name in expected],
        "open_index": lambda: collect_by_index(list(expected)),
        "rerun": lambda: [outcome.features for outcome in extract_colour(format=format)],
        "run": lambda: [outcome.features for outcome in extract_colour(output="new", format=format)],
    }
    for way, collect in collectors.items():
        with allowing_open_files(ENOUGH_FILES):
            collected = collect()
            arrays = {features.name: features.embeddings for features in collected}
        assert {name: array.tolist() for name, array in arrays.items()} == expected, way


@pytest.mark.parametrize("mode", ["r", "c"])
@pytest.mark.parametrize("order", ["C", "F"])
@pytest.mark.parametrize(("offset", "shape"), [(0, (3, 5)), (128, (9000, 3)), (70_004, (7, 2)), (128, (0, 4))])
def test_mapped_array_equals_numpy_memmap(mode: Any, order: Any, offset: int, shape: tuple[int, ...]) -> None:
    path = Path("numbers.bin")
    np.arange(40_000, dtype=np.float32).tofile(path)
    content = path.read_bytes()
    expected = np.memmap(path, np.float32, mode, offset, shape, order)
    with path.open("rb") as file:
        actual: Any = map_array(file, dtype=np.float32, offset=offset, shape=shape, order=order, mode=mode)
    assert type(actual) is np.memmap and actual.shape == shape and actual.tolist() == expected.tolist()
    assert (actual.offset, actual.mode, actual.filename) == (expected.offset, expected.mode, expected.filename)
    assert actual.flags.writeable == expected.flags.writeable
    assert pickle.loads(pickle.dumps(actual)).tolist() == expected.tolist()
    view = np.asarray(actual[1:])
    del actual
    assert view.tolist() == expected[1:].tolist()
    if mode == "c":
        view[:] = -1
    assert path.read_bytes() == content


@pytest.mark.skipif(sys.platform != "linux", reason="lists the memory maps in /proc")
def test_file_is_unmapped_with_its_last_array() -> None:
    path = Path("numbers.npy").absolute()
    np.save(path, np.arange(5))
    array = LazyArrays({"numbers": path})["numbers"]
    assert str(path) in Path("/proc/self/maps").read_text()
    del array
    assert str(path) not in Path("/proc/self/maps").read_text()


@needs_limit
def test_access_at_the_limit_names_it() -> None:
    path = Path("numbers.npy")
    np.save(path, np.arange(5))
    arrays = LazyArrays({"local": path, "remote": DeferredArray((5,), lambda: path)})
    for key in arrays:
        with allowing_open_files(0), pytest.raises(OutputError, match=r"raise the limit with `ulimit -n`\)$") as raised:
            arrays[key]
        assert not isinstance(raised.value, DamagedError)
        assert arrays[key].tolist() == [0, 1, 2, 3, 4]


@needs_limit
@pytest.mark.sample(quick=["numpy", "lance"], ci=8)
@pytest.mark.parametrize("format", FORMATS)
def test_reading_near_the_limit_succeeds_or_names_it(format: str, caplog: pytest.LogCaptureFixture) -> None:
    expected = extract_videos(2, format=format)
    list(iter_features("out"))  # imports the format's library
    results = set()
    for count in range(8):
        try:
            with allowing_open_files(count):
                arrays = {features.name: features.embeddings.tolist() for features in iter_features("out")}
        except OutputError as error:
            assert "`ulimit -n`" in str(error) and not isinstance(error, DamagedError)
            results.add("failed")
        else:
            assert arrays == expected
            results.add("read")
    assert results == {"failed", "read"} and get_warnings(caplog) == []


@needs_limit
@pytest.mark.sample(quick=["numpy", "lance"], ci=8)
@pytest.mark.parametrize("format", FORMATS)
def test_verifying_near_the_limit_replaces_no_output(format: str) -> None:
    extract_videos(2, format=format)
    arguments = ["extract", "colour", "v", "-o", "out", "--format", format, "--device", "cpu", "--verify"]
    assert run_cli(*arguments).exit_code == 0
    before = {path: path.stat().st_mtime_ns for path in Path("out/colour").rglob("*") if path.is_file()}
    exit_codes = set()
    for count in range(10):
        with allowing_open_files(count):
            result = run_cli(*arguments)
        assert result.exit_code == 0 or "`ulimit -n`" in result.output, result.output
        assert "damaged" not in result.output
        exit_codes.add(result.exit_code)
    assert before and before == {path: path.stat().st_mtime_ns for path in before}
    assert 0 in exit_codes and len(exit_codes) > 1
