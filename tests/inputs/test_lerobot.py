"""A LeRobot dataset as a list: one output per episode and camera, with one embedding per action."""

from __future__ import annotations

import pickle
from fractions import Fraction
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import video_features as vf
from support.media.lerobot import TOP, WRIST, write_v2, write_v3
from support.mocks.dataset_hub import NAME, serve_fake_hub
from support.running import check_line, extract_colour
from support.warning_lists import assert_warnings, get_warnings

pytestmark = pytest.mark.usefixtures("installed_families")

ROBOT = Path("robot")
EXTRACT = "extract colour --from-list robot -o out"
FILES = [[2, 3], [4]]
FRAMES = {0: [0, 1], 1: [2, 3, 4], 2: [0, 1, 2, 3]}  # of each episode in FILES


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def read_frames(camera: str = TOP) -> dict[int, list[int]]:
    """Return the numbers of the frames that were saved for each episode."""
    outputs = [features for features in vf.iter_features("out") if features.name.endswith(camera)]
    return {int(one.name.split("_")[1]): [round((gray - 16) / 6) for gray in one.embeddings[:, 0]] for one in outputs}


@pytest.mark.parametrize("end_error", [0, -1, 2])
def test_episodes_of_all_tables_have_their_length(end_error: int, caplog: pytest.LogCaptureFixture) -> None:
    write_v3(ROBOT, FILES, end_error=end_error)
    outcomes = extract_colour(vf.read_list("robot/"))
    names = [f"episode_{episode:06d}_{camera}" for episode in FRAMES for camera in (TOP, WRIST)]
    assert [outcome.features.name for outcome in outcomes] == names
    assert read_frames(TOP) == read_frames(WRIST) == FRAMES
    assert_warnings(get_warnings(caplog))


@pytest.mark.parametrize("rate", [10, Fraction(10_000, 1001)])
def test_videos_with_too_many_or_too_few_frames(rate: Fraction, caplog: pytest.LogCaptureFixture) -> None:
    write_v2(ROBOT, [2, 3, 4], num_frames=[2, 5, 3], rate=rate)
    check_line(EXTRACT)
    assert read_frames() == {0: [0, 1], 1: [0, 1, 2], 2: [0, 1, 2]}
    assert_warnings(get_warnings(caplog), f"in 1 episode, such as episode_000002_{TOP}, the video has fewer frames")


@pytest.mark.parametrize(("starts", "ends"), [([0, 0.22], [0.22, 0.5]), ([0, 0.18], [0.18, 0.4])])
def test_times_between_frames_mean_the_nearest_frame(starts: list[float], ends: list[float]) -> None:
    write_v3(ROBOT, [[2, 3]])
    file = ROBOT / "meta/episodes/chunk-000/file-000.parquet"
    times = {f"videos/{TOP}/from_timestamp": starts, f"videos/{TOP}/to_timestamp": ends}
    pq.write_table(pa.table(pq.read_table(file).to_pydict() | times), file)
    extract_colour(vf.read_list(ROBOT), pattern=TOP)
    assert read_frames() == {0: [0, 1], 1: [2, 3, 4]}


def test_doubtful_datasets_are_reported(caplog: pytest.LogCaptureFixture) -> None:
    write_v2(Path("fast"), [2], num_frames=[4], rate=20)
    write_v3(ROBOT, FILES, extra_length=1)
    (ROBOT / "meta/episodes/chunk-000/file-001.parquet").unlink()
    (ROBOT / f"videos/{WRIST}/chunk-000/file-000.mp4").write_text("not a video")
    vf.read_list("fast")
    vf.read_list(ROBOT)
    problems = "another frame rate", "list 2 episodes", "cannot be read", "the next episode starts", "fewer frames"
    assert_warnings(get_warnings(caplog), *problems)


def test_rerun_keeps_right_outputs_and_names_wrong_ones() -> None:
    """Earlier releases read each video of version 2 whole."""
    write_v2(ROBOT, [2, 3, 4], num_frames=[2, 5, 3])
    paths = sorted(ROBOT.absolute().rglob("*.mp4"))
    extract_colour([vf.Video(path, id=f"{path.stem}_{TOP}") for path in paths])
    assert [outcome.status for outcome in extract_colour(vf.read_list(ROBOT))] == ["skipped", "failed", "skipped"]
    outcomes = extract_colour(vf.read_list(ROBOT), overwrite=True)
    assert [outcome.status for outcome in outcomes] == ["skipped", "done", "skipped"]
    assert read_frames()[1] == [0, 1, 2]
    assert [(status.done, status.videos) for status in vf.status("out")] == [(3, 3)]


def test_frame_step_counts_from_the_start_of_each_episode() -> None:
    write_v3(ROBOT, [[3, 5]])
    check_line(f"{EXTRACT} --frame-step 2")
    assert read_frames() == {0: [0, 2], 1: [3, 5, 7]}


def test_late_end_at_the_end_of_the_file_is_kept() -> None:
    write_v3(ROBOT, [[2, 3]], end_error=1)
    assert [video.end_seconds for video in vf.read_list(ROBOT)] == [0.2, 0.2, 0.6, 0.6]


def test_outputs_of_one_table_resume_under_the_folder() -> None:
    write_v3(ROBOT, FILES)
    extract_colour(vf.read_list(ROBOT / "meta/episodes/chunk-000/file-001.parquet"))
    assert [outcome.status for outcome in extract_colour(vf.read_list(ROBOT))] == ["done"] * 4 + ["skipped"] * 2


@pytest.mark.sample(quick=2, ci=4)
@pytest.mark.parametrize("pattern", [WRIST, "*wrist*", f"videos/{WRIST}/**/*.mp4", "*wrist/*/*"])
def test_pattern_selects_a_camera(pattern: str, caplog: pytest.LogCaptureFixture) -> None:
    write_v3(ROBOT, FILES)
    check_line(f"{EXTRACT} --pattern '{pattern}'")
    assert (read_frames(TOP), read_frames(WRIST)) == ({}, FRAMES)
    videos = pickle.loads(pickle.dumps(vf.read_list(ROBOT)))
    assert [outcome.status for outcome in extract_colour(videos[:4], pattern=pattern)] == ["skipped"] * 2
    assert_warnings(get_warnings(caplog))


def test_pattern_ignores_the_folders_above_the_dataset() -> None:
    write_v3(Path("Desktop/robot"), [[2]])
    (planned,) = vf.plan(vf.read_list("Desktop/robot"), "colour", pattern="*top/**/*.mp4")
    assert TOP in planned.location


def test_pattern_without_a_match_names_the_cameras() -> None:
    write_v3(ROBOT, FILES)
    assert f"{TOP}, {WRIST}" in check_line(f"{EXTRACT} --pattern side", 2)
    with pytest.raises(vf.SettingsError, match=WRIST):
        extract_colour(vf.read_list(ROBOT), pattern="side")


@pytest.mark.parametrize("version", [2, 3])
def test_frames_in_parquet_have_the_rate_of_the_dataset(version: int, caplog: pytest.LogCaptureFixture) -> None:
    if version == 2:
        write_v2(ROBOT, [2, 3], dtype="image")
    else:
        write_v3(ROBOT, FILES, dtype="image")
    check_line(EXTRACT)
    assert read_frames() == ({0: [0, 1], 1: [0, 1, 2]} if version == 2 else FRAMES)
    assert vf.load_features("out", video=f"episode_000001_{TOP}").start_seconds.tolist() == [0, 0.1, 0.2]
    assert {outcome.status for outcome in extract_colour(vf.read_list(ROBOT))} == {"skipped"}
    assert_warnings(get_warnings(caplog))


@pytest.mark.sample(quick=2, ci=3)
@pytest.mark.parametrize("paths", ["sets -r", f"sets/a/videos/{TOP}/chunk-000", "sets/a/videos/*top/*/*.mp4"])
def test_scan_reads_files_and_points_to_the_list_once(paths: str, caplog: pytest.LogCaptureFixture) -> None:
    write_v3(Path("sets/a"), [[2, 3]])
    write_v3(Path("sets/b"), [[2, 3]])
    check_line(f"extract colour {paths} --dry-run")
    assert_warnings(get_warnings(caplog), "a LeRobot dataset")


def test_folder_without_episode_tables() -> None:
    write_v2(ROBOT, [2])
    (ROBOT / "meta/episodes.jsonl").unlink()
    assert "has neither" in check_line(EXTRACT, 2)
    assert "no LeRobot dataset" in check_line("extract colour --from-list robot/videos", 2)


@pytest.mark.sample(quick=1, ci=3)
@pytest.mark.parametrize("layout", ["v2", "v3", "images"])
def test_dataset_on_the_hub(layout: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    if layout == "v2":
        write_v2(ROBOT, [2, 3], num_frames=[4, 3])
    else:
        write_v3(ROBOT, FILES, end_error=-1, dtype="image" if layout == "images" else "video")
    with serve_fake_hub(monkeypatch) as hub:
        hub.files.update(
            {path.relative_to(ROBOT).as_posix(): path.read_bytes() for path in ROBOT.rglob("*.*") if path.is_file()}
        )
        check_line(f"extract colour --from-list hf://datasets/{NAME} --pattern '*top' -o out")
    assert read_frames() == ({0: [0, 1], 1: [0, 1, 2]} if layout == "v2" else FRAMES)
    assert_warnings(get_warnings(caplog))
