"""A LeRobot dataset as a list: one output per episode and camera, with one embedding per action."""

import pickle
import random
import shutil
from fractions import Fraction
from pathlib import Path
from unittest.mock import Mock

import av
import pyarrow.parquet as pq
import pytest

import video_features as vf
from support.media.lerobot import FPS, TOP, WRIST, change_table, write_joined, write_v2, write_v3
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
    change_table(ROBOT, {f"videos/{TOP}/from_timestamp": starts, f"videos/{TOP}/to_timestamp": ends})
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


def test_changed_video_is_measured_again() -> None:
    write_v2(ROBOT, [2])
    vf.read_list(ROBOT)
    write_v2(ROBOT, [2], num_frames=[5])
    extract_colour(vf.read_list(ROBOT))
    assert read_frames() == {0: [0, 1]}


def test_images_of_unequal_episodes_have_consecutive_times(caplog: pytest.LogCaptureFixture) -> None:
    lengths = [2, 9, 4]
    write_v3(ROBOT, [lengths], dtype="image")
    outcomes = extract_colour(vf.read_list(ROBOT), pattern=TOP)
    for outcome, length in zip(outcomes, lengths, strict=True):
        assert list(outcome.features.start_seconds) == pytest.approx([frame / FPS for frame in range(length)])
    assert_warnings(get_warnings(caplog))


def test_images_are_found_by_their_episode_index() -> None:
    write_v3(ROBOT, FILES, dtype="image")
    change_table(ROBOT, {"data/file_index": [1, 7]})
    extract_colour(vf.read_list(ROBOT), pattern=TOP)
    assert read_frames() == FRAMES


@pytest.mark.sample(quick=1, ci=4)
@pytest.mark.parametrize("format", ["npy", "parquet"])
@pytest.mark.parametrize("dtype", ["video", "image"])
@pytest.mark.parametrize("files", [[[2, 3, 4]], FILES])
def test_deleted_episode_is_named_and_pruned(
    files: list[list[int]], dtype: str, format: str, caplog: pytest.LogCaptureFixture
) -> None:
    command = f"{EXTRACT} --format {format}"
    write_v3(ROBOT, files, dtype=dtype)
    check_line(command)
    shutil.rmtree(ROBOT)
    write_v3(ROBOT, [[2, 4]], dtype=dtype)
    check_line(f"{command} --overwrite")
    assert_warnings(get_warnings(caplog), f"episode_000002_{TOP}, episode_000002_{WRIST}")
    assert f"episode_000002_{TOP}" in check_line(f"{command} --prune --dry-run")
    check_line(f"{command} --prune --pattern {TOP}")
    assert (list(read_frames(TOP)), list(read_frames(WRIST))) == ([0, 1], [0, 1, 2])
    caplog.clear()
    check_line(f"{command} --prune")
    assert read_frames(TOP) == read_frames(WRIST) == {0: [0, 1], 1: [2, 3, 4, 5]}
    assert [(status.done, status.videos) for status in vf.status("out")] == [(4, 4)]
    assert_warnings(get_warnings(caplog))


def test_episodes_that_are_left_out_are_not_deleted(caplog: pytest.LogCaptureFixture) -> None:
    write_v3(ROBOT, FILES)
    check_line(EXTRACT)
    check_line(f"{EXTRACT} --shard 1/2")
    extract_colour(vf.read_list(ROBOT)[:2], pattern=TOP, prune=True)
    (ROBOT / "meta/episodes/chunk-000/file-001.parquet").unlink()
    check_line(f"{EXTRACT} --prune")
    assert read_frames(TOP) == read_frames(WRIST) == FRAMES
    assert_warnings(get_warnings(caplog), "list 2 episodes", "no episode is pruned")


def test_only_features_of_a_renumbered_episode_are_kept() -> None:
    write_v2(ROBOT, [2, 3])
    check_line(EXTRACT)
    first, second = sorted(ROBOT.rglob("*.mp4"))
    write_v2(ROBOT, [3])
    second.replace(first)
    extract_colour(vf.read_list(ROBOT), prune=True)
    assert read_frames()[1] == [0, 1, 2]
    check_line(f"{EXTRACT} --prune --overwrite")
    assert [path.name for path in Path("out/colour").glob("*.json")] == [f"episode_000000_{TOP}_colour.json"]
    assert read_frames() == {0: [0, 1, 2]}


def test_episode_is_not_pruned_while_a_file_that_may_hold_it_is_a_pointer() -> None:
    write_v2(ROBOT, [2, 3])
    check_line(EXTRACT)
    first, second = sorted(ROBOT.rglob("*.mp4"))
    write_v2(ROBOT, [3])
    second.unlink()
    first.write_text("version https://git-lfs.github.com/spec/v1\n")
    extract_colour(vf.read_list(ROBOT), prune=True)
    assert read_frames()[1] == [0, 1, 2]


def test_episodes_of_another_dataset_are_not_pruned(caplog: pytest.LogCaptureFixture) -> None:
    write_v2(Path("other"), [2, 3])
    extract_colour(vf.read_list("other")[1:])
    write_v2(ROBOT, [4])
    check_line(f"{EXTRACT} --prune")
    assert list(read_frames()) == [0, 1]
    assert_warnings(get_warnings(caplog))


@pytest.mark.sample(quick=1, ci=2)
@pytest.mark.parametrize("dtype", ["video", "image"])
def test_outputs_of_an_earlier_scan_are_named(dtype: str, caplog: pytest.LogCaptureFixture) -> None:
    write_v3(ROBOT, [[2, 3]], dtype=dtype)
    check_line("extract colour robot -r -o out")
    caplog.clear()
    check_line(f"{EXTRACT} --prune")
    assert_warnings(get_warnings(caplog), "from a scan")


@pytest.mark.sample(quick=4, ci=30)
@pytest.mark.parametrize("b_frames", [0, 2])
@pytest.mark.parametrize("error", [0, 0.01, 0.45])  # of `from_timestamp`, in frames
@pytest.mark.parametrize("gap", [0, 0.05, 0.7, 40])  # in frames
@pytest.mark.parametrize("fps", [Fraction(5), Fraction(30), Fraction(30_000, 1001), Fraction(240)], ids=float)
def test_episode_is_length_frames_from_the_nearest_one(fps: Fraction, gap: float, error: float, b_frames: int) -> None:
    rng = random.Random(str((fps, gap, error)))
    times: list[Fraction] = []
    episodes, expected, start = [], {}, Fraction(0)
    for episode, length in enumerate(rng.sample([1, 2, 5, 7, 9, 12], 6)):
        expected[episode] = list(range(len(times), len(times) + length))
        times += [start + index / fps for index in range(length)]
        listed_start = round(start + rng.uniform(-error, error) / fps, 6)
        episodes.append((listed_start, listed_start + (length + rng.choice([-1, 0, 0, 2])) / fps, length))
        start += (length + Fraction(rng.uniform(0, gap))) / fps
    write_joined(ROBOT, times, episodes, float(fps), b_frames)
    extract_colour(vf.read_list(ROBOT))
    assert read_frames() == expected
    extract_colour(vf.read_list(ROBOT), frame_step=3, overwrite=True)
    assert read_frames() == {episode: frames[::3] for episode, frames in expected.items()}


def write_episodes_with_gaps() -> tuple[Path, list[float]]:
    """Write four episodes of nine frames at 10 fps, and return the video and their starts."""
    starts = [0, 0.9, 1.8, 2.7101]
    times = [Fraction(start) + Fraction(index, 10) for start in starts for index in range(9)]
    return write_joined(ROBOT, times, [(start, start + 0.9, 9) for start in starts], 10), starts


@pytest.mark.parametrize("source", ["robot", "robot/meta/episodes/chunk-000/file-000.parquet"])
def test_ranges_at_the_average_rate_resume_if_their_frames_are_right(source: str) -> None:
    """Release 0.10.0 saved such ranges."""
    path, starts = write_episodes_with_gaps()
    with av.open(str(path)) as container:
        fps = float(container.streams.video[0].average_rate or 0)
    snapped = enumerate(round(start * fps) / fps for start in starts)
    extract_colour([vf.Video(path, start, start + 9 / fps, f"episode_{k:06d}_{TOP}") for k, start in snapped])
    assert list(map(len, read_frames().values())) == [10, 9, 8, 9]
    plans = vf.plan(vf.read_list(source), "colour", output="out")
    assert [plan.actions["colour"] for plan in plans] == ["fail"] * 3 + ["skip"]
    assert [outcome.status for outcome in extract_colour(vf.read_list(source))] == ["failed"] * 3 + ["skipped"]
    extract_colour(vf.read_list(source), overwrite=True)
    assert read_frames() == {k: list(range(9 * k, 9 * k + 9)) for k in range(4)}
    assert [(status.done, status.videos) for status in vf.status("out")] == [(4, 4)]


def test_right_ranges_stay_and_are_planned_with_one_open_file(monkeypatch: pytest.MonkeyPatch) -> None:
    _, starts = write_episodes_with_gaps()
    videos = vf.read_list(ROBOT)
    assert [(video.start_seconds, video.end_seconds) for video in videos] == [(start, start + 0.9) for start in starts]
    monkeypatch.setattr(av, "open", open_file := Mock(wraps=av.open))
    assert [plan.frames["colour"] for plan in vf.plan(videos, "colour")] == [9] * 4
    assert open_file.call_count == 1


@pytest.mark.parametrize("first_start", [0, 0.2])
def test_file_whose_timestamps_start_late(first_start: float, caplog: pytest.LogCaptureFixture) -> None:
    times = [Fraction(index, 10) for index in range(2, 8)]
    write_joined(ROBOT, times, [(start, start + 0.3, 3) for start in (first_start, first_start + 0.3)], 10)
    extract_colour(vf.read_list(ROBOT))
    assert read_frames() == {0: [0, 1, 2], 1: [3, 4, 5]}
    assert_warnings(get_warnings(caplog))


@pytest.mark.parametrize("video_root", [None, ROBOT])
@pytest.mark.parametrize("first_start", [0, 0.2])
def test_subset_of_episodes_keeps_the_clock_of_the_dataset(
    first_start: float, video_root: Path | None, caplog: pytest.LogCaptureFixture
) -> None:
    times = [Fraction(index, 10) for index in range(2, 11)]
    write_joined(ROBOT, times, [(first_start + 0.3 * k, first_start + 0.3 * (k + 1), 3) for k in range(3)], 10)
    (table,) = ROBOT.glob("meta/episodes/*/*.parquet")
    pq.write_table(pq.read_table(table).take([2, 1]), ROBOT / "meta/val.parquet")
    extract_colour(vf.read_list(ROBOT / "meta/val.parquet", video_root))
    assert read_frames() == {1: [3, 4, 5], 2: [6, 7, 8]}
    table.unlink()
    vf.read_list(ROBOT / "meta/val.parquet", video_root)
    assert_warnings(get_warnings(caplog), "in 2 episodes")


def test_episodes_that_start_before_their_file_count_from_zero(caplog: pytest.LogCaptureFixture) -> None:
    times = [Fraction(index, 10) for index in range(100, 109)]
    write_joined(ROBOT, times, [(0.3, 0.6, 3), (0.6, 0.9, 3)], 10)  # the episode at 0 s was removed
    extract_colour(vf.read_list(ROBOT))
    assert read_frames() == {0: [3, 4, 5], 1: [6, 7, 8]}
    assert_warnings(get_warnings(caplog))


@pytest.mark.parametrize("chunk", ["chunk", "part"])  # LeRobot's path template, and a dataset's own
def test_own_id_is_not_pruned_for_naming_the_folder(chunk: str) -> None:
    write_v3(ROBOT, [[2, 3]])
    info = ROBOT / "meta/info.json"
    info.write_text(info.read_text().replace("{video_key}/chunk-", f"{{video_key}}/{chunk}-"))
    for camera in (TOP, WRIST):
        (ROBOT / f"videos/{camera}/chunk-000").rename(ROBOT / f"videos/{camera}/{chunk}-000")
    extract_colour([vf.Video(ROBOT / f"videos/{TOP}/{chunk}-000/file-000.mp4", 0.1, 0.3, "episode_000000_robot")])
    extract_colour(vf.read_list(ROBOT), prune=True)
    assert read_frames("robot") == {0: [1, 2]}


def test_episodes_under_their_file_names_are_no_scan(caplog: pytest.LogCaptureFixture) -> None:
    write_v2(ROBOT, [2, 3])
    check_line(f"{EXTRACT} --column-map id=")
    assert_warnings(get_warnings(caplog))


def test_each_of_two_datasets_is_pruned_by_its_own_episodes() -> None:
    command = "extract colour --from-list d/a --from-list d/b -o out --layout mirror --input-root d --prune --overwrite"
    write_v3(Path("d/a"), [[2, 3]])
    write_v3(Path("d/b"), [[4, 5]])
    check_line(command)
    write_v3(Path("d/a"), [[2]])
    check_line(command)
    assert sorted(map(len, vf.iter_features("out"))) == [2, 2, 4, 4, 5, 5]


@pytest.mark.parametrize("datasets", [["a"], ["a", "b"]])
def test_datasets_that_share_their_videos_keep_their_episodes(datasets: list[str]) -> None:
    write_v3(Path("d/a"), [[2]])
    write_v3(Path("d/b"), [[2, 3]])
    shutil.rmtree("d/a/videos")
    Path("d/b/videos").rename("d/a/videos")
    Path("d/b/videos").symlink_to(Path("d/a/videos").absolute(), target_is_directory=True)
    command = "extract colour -o out --layout mirror --input-root d"
    check_line(f"{command} --from-list d/a --from-list d/b")
    saved = sorted(Path("out").rglob("episode_*.npy"))
    assert len([path for path in saved if "episode_000001" in path.name]) >= 2  # one for each camera
    check_line(f"{command} --prune" + "".join(f" --from-list d/{name}" for name in datasets))
    assert sorted(Path("out").rglob("episode_*.npy")) == saved


def test_short_last_frame_is_no_other_rate(caplog: pytest.LogCaptureFixture) -> None:
    write_joined(ROBOT, [Fraction(time, 100) for time in (0, 10, 17, 27)], [(0, 0.2, 2), (0.17, 0.37, 2)], 10)
    vf.read_list(ROBOT)
    assert_warnings(get_warnings(caplog))


def test_dataset_in_a_subfolder_is_not_pruned(caplog: pytest.LogCaptureFixture) -> None:
    write_v2(ROBOT, [2])
    write_v2(ROBOT / "val", [3, 4])
    for dataset in (ROBOT / "val", ROBOT):
        extract_colour(vf.read_list(dataset), layout="mirror", input_root=ROBOT, prune=True)
    assert sorted(map(len, vf.iter_features("out"))) == [2, 3, 4]
    assert_warnings(get_warnings(caplog))


def test_shard_is_advised_to_prune_in_another_run(caplog: pytest.LogCaptureFixture) -> None:
    write_v2(ROBOT, [2, 3])
    extract_colour(vf.read_list(ROBOT))
    write_v2(ROBOT, [2])
    check_line(f"{EXTRACT} --shard 1/2")
    assert_warnings(get_warnings(caplog), "a run over the whole dataset")
