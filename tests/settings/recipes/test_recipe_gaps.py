"""A recipe's file has no times, so its rows must be where they are for the intact video."""

import json
from pathlib import Path

import av
import numpy as np
import pytest

from support.media.damaged_files import erase_packets, overwrite, spoil_packets, write_recording
from support.media.media_files import gray_frames, tones, write_audio, write_video
from support.media.numbered_frames import numbered
from support.models.transparent_models import register
from support.running import check_line
from support.warning_lists import get_warnings
from video_features import load_features
from video_features.runner import benchmark_files

pytestmark = pytest.mark.usefixtures("installed_families")

PLAIN_FILE = '[{path: "{video}.npy", array: colour}]'


@pytest.fixture(autouse=True)
def in_tmp_path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write_numbered(name, count=250, **options):
    """Write independent frames at 25 fps, each of which shows its index."""
    return write_video(Path(name), numbered(count), codec="mjpeg", pix_fmt="yuvj420p", **options)


def run_recipe(videos, settings, files=PLAIN_FILE, feature="colour"):
    Path("mine.yaml").write_text(f"feature: {feature}\n{feature}: {{{settings}}}\nfiles: {files}\n")
    check_line(f"extract {videos} --recipe mine.yaml --salvage -o out")


def list_fill_warnings(caplog):
    return [warning for warning in get_warnings(caplog) if "neighboring row" in warning]


def test_gap_repeats_the_row_before_it(caplog):
    spoil_packets(write_numbered("a.mp4", 150), range(50, 100))
    run_recipe("a.mp4", "extraction_fps: 1")
    saved = load_features("out", video="a.mp4")
    assert saved.start_seconds.tolist() == [0, 1, 4, 5] and saved.record["source"]["gaps"] == [[2, 4]]
    assert np.array_equal(np.load("out/mine/a.npy"), saved.embeddings[[0, 1, 1, 1, 2, 3]])
    (warning,) = list_fill_warnings(caplog)
    assert warning.startswith("a: ") and "2 time steps of colour" in warning


@pytest.mark.sample(quick=3, ci=24)
@pytest.mark.parametrize(
    "lost",
    [range(100, 175), range(60), range(190, 247), range(100, 110), [*range(30, 70), 90, *range(130, 190)]],
    ids=["middle", "start", "end", "short", "several"],
)
@pytest.mark.parametrize(
    "settings",
    [
        "",
        "extraction_fps: 0.5",
        "extraction_fps: 21.5",
        "frame_step: 8",
        "every: 16f",
        "steps: 5",
        "extraction_total: 8",
    ],
)
def test_rows_stay_in_place(settings, lost):
    write_numbered("whole.mp4")
    spoil_packets(write_numbered("holed.mp4"), lost)
    run_recipe("whole.mp4 holed.mp4", settings)
    whole, holed = (load_features("out", video=name) for name in ("whole.mp4", "holed.mp4"))
    rows = np.load("out/mine/holed.npy")
    lacks_partial_step = settings == "every: 16f" and lost[-1] > 240
    assert len(rows) == len(whole) - lacks_partial_step
    if lost[0] or not settings:  # otherwise, a grid may start at the first frame that is left
        positions = np.abs(whole.start_seconds - holed.start_seconds[:, None]).argmin(axis=1)
        assert np.array_equal(rows[positions], holed.embeddings)


@pytest.mark.slow
@pytest.mark.parametrize("lost", [range(100, 175), [*range(30, 70), *range(130, 190)]], ids=["middle", "several"])
@pytest.mark.parametrize(
    "settings",
    [
        "stack_size: 16, step_size: 4",
        "stack_size: 8, step_size: 20",
        "stack_size: 24, step_size: 24, extraction_fps: 12",
    ],
)
def test_rows_of_clips_stay_in_place(settings, lost, monkeypatch):
    register(monkeypatch)
    write_numbered("whole.mp4")
    spoil_packets(write_numbered("holed.mp4"), lost)
    run_recipe("whole.mp4 holed.mp4", settings, '[{path: "{video}.npy", array: clips}]', feature="clips")
    whole, holed = (load_features("out", video=name) for name in ("whole.mp4", "holed.mp4"))
    rows = np.load("out/mine/holed.npy")
    assert len(holed) < len(rows) == len(whole)
    assert np.array_equal(rows[np.isin(whole.start_seconds, holed.start_seconds)], holed.embeddings)


@pytest.mark.slow
@pytest.mark.parametrize("first", [0, 20])
def test_rows_of_audio_stay_in_place(first):
    path = write_audio(Path("a.m4a"), tones(8, 48_000), rate=48_000, codec="alac")
    with av.open(str(path)) as file:
        positions = [packet.pos for packet in file.demux()]
    overwrite(path, positions[first], b"\x55" * (positions[first + 30] - positions[first]))  # 2.56 s
    run_recipe("a.m4a", "", '[{path: "{video}.npy", array: loudness}]', feature="loudness")
    assert len(np.load("out/mine/a.npy")) == 80


@pytest.mark.slow
def test_all_layouts_are_filled():
    h5py = pytest.importorskip("h5py")
    spoil_packets(write_numbered("a.mp4", 150), range(50, 100))
    files = """
      - {path: "t/{video}.npy", array: {of: colour, transposed: true}}
      - {path: "{video}.npz", arrays: {five: {of: colour, rows: 5}, cycled: {of: colour, rows: 8, cycled: true}}}
      - {path: all.h5, arrays: {"{video}": [colour, colour]}}
    """
    run_recipe("a.mp4", "extraction_fps: 1", files)
    rows = load_features("out", video="a.mp4").embeddings[[0, 1, 1, 1, 2, 3]]
    assert np.array_equal(np.load("out/mine/t/a.npy"), rows.T)
    with np.load("out/mine/a.npz") as arrays, h5py.File("out/mine/all.h5") as shared:
        assert np.array_equal(arrays["five"], rows[:5]) and np.array_equal(arrays["cycled"], [*rows, *rows[:2]])
        assert np.array_equal(shared["a"], np.hstack([rows, rows]))


@pytest.mark.slow
def test_skipped_bytes_are_filled():
    erase_packets(write_numbered("a.mkv"), 50, 100)
    run_recipe("a.mkv", "")
    rows, saved = np.load("out/mine/a.npy"), load_features("out", video="a.mkv")
    assert len(saved) <= 200 and len(rows) == 250 and np.array_equal(rows[150:], saved.embeddings[-100:])


@pytest.mark.slow
def test_time_range_that_ends_in_skipped_bytes_is_filled():
    erase_packets(write_numbered("a.mkv"), 50, 150)
    Path("list.csv").write_text("path,start,end\na.mkv,1,4\n")
    run_recipe("--from-list list.csv", "")
    (path,) = Path("out/mine").glob("a*.npy")
    assert len(np.load(path)) == 75


def test_time_range_that_starts_inside_a_gap_is_filled_from_its_start():
    """Frames 50 to 99 are lost. The range has frames 75 to 124, of which the first 25 are missing."""
    spoil_packets(write_numbered("a.mp4", 150), range(50, 100))
    Path("list.csv").write_text("path,start,end\na.mp4,3,5\n")
    run_recipe("--from-list list.csv", "")
    (path,) = Path("out/mine").glob("a*.npy")
    saved = load_features("out")
    assert saved.start_seconds == pytest.approx(np.arange(100, 125) / 25)
    assert np.array_equal(np.load(path), saved.embeddings[[*[0] * 25, *range(25)]])


@pytest.mark.slow
def test_step_that_reaches_into_a_gap_is_filled():
    """In a transport stream, the steps count only the frames that are left, so one step spans the gap."""
    erase_packets(write_recording(Path(), "h264.ts"), 50, 125)
    run_recipe("h264.ts", "every: 1f")
    rows, saved = np.load("out/mine/h264.npy"), load_features("out", video="h264.ts")
    assert len(rows) == 200 and np.array_equal(rows[125:], saved.embeddings[-75:])


@pytest.mark.slow
def test_pause_beside_a_loss_is_not_filled():
    spoil_packets(write_numbered("a.mp4", 100, pts=lambda k: k if k < 20 else k + 100), [60, 61])
    run_recipe("a.mp4", "")
    assert len(load_features("out", video="a.mp4")) == 98 and len(np.load("out/mine/a.npy")) == 100


@pytest.mark.slow
def test_timestamp_gap_is_filled():
    write_video(Path("a.ts"), gray_frames(40), pts=lambda k: k if k < 25 else k + 25 * 20)
    run_recipe("a.ts", "extraction_fps: 5")
    assert len(load_features("out", video="a.ts")) == 8 and len(np.load("out/mine/a.npy")) == 108


@pytest.mark.slow
def test_rerun_corrects_a_legacy_file(monkeypatch, caplog):
    spoil_packets(write_numbered("a.mp4", 150), range(50, 100))
    with monkeypatch.context() as patch:
        patch.setattr(benchmark_files, "may_have_gaps", lambda metadata: False)
        run_recipe("a.mp4", "extraction_fps: 1")
    (sidecar,) = Path("out/colour").rglob("a*.json")
    metadata = json.loads(sidecar.read_text())
    del metadata["source"]["gaps"]
    sidecar.write_text(json.dumps(metadata))
    assert len(np.load("out/mine/a.npy")) == 4
    for _ in range(2):
        run_recipe("a.mp4", "extraction_fps: 1")
    assert len(np.load("out/mine/a.npy")) == 6 and len(list_fill_warnings(caplog)) == 1
    assert [path.name for path in Path("out/mine").iterdir()] == ["a.npy"]
