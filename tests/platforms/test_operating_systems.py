"""What differs between operating systems: processes, file names, open files, code pages and ports.

These tests run everywhere. `make smoke-windows` runs them under Wine.
"""

import json
import shutil
import subprocess
import sys
import threading
import urllib.request
from pathlib import Path

import numpy as np
import pytest

from plugins import command, install
from support.media.archives import write_archive
from support.media.media_files import write_video
from support.waiting import wait_until
from video_features import cut, extract, iter_features, load_features, status

pytestmark = pytest.mark.usefixtures("installed_families")
on_windows = pytest.mark.skipif(sys.platform != "win32", reason="only Windows has drives and UNC paths")
GOLDEN = Path(__file__).parents[1] / "golden"
TIMEOUT_SECONDS = 300
CRASHING_LEVEL = 255  # see plugins/trouble.py


@pytest.fixture(scope="module")
def environment(tmp_path_factory):
    variables = install(tmp_path_factory.mktemp("families") / "site")
    return {name: value for name, value in variables.items() if name not in ("PYTHONIOENCODING", "PYTHONUTF8")}


def write_gray_video(path, level, frames=2):
    """Write a lossless video, whose `trouble` embeddings are all `level`."""
    path.parent.mkdir(parents=True, exist_ok=True)
    return write_video(path, [np.full((16, 16, 3), level, np.uint8)] * frames, codec="rawvideo", pix_fmt="bgr24")


def read_levels(folder):
    return {features.name: float(features.embeddings.mean()) for features in iter_features(folder)}


def run_trouble(videos, folder, **settings):
    return [outcome.status for outcome in extract(videos, "trouble", output=folder, device="cpu", **settings)]


def start_trouble(environment, folder, *options, **variables):
    """Start the command on `folder`/videos. It logs each frame to `folder`/trace.txt."""
    words = command("extract", "trouble", "videos", "-o", "out", "--device", "cpu", "--runtime", "torch", *options)
    variables = {**environment, "TROUBLE_TRACE": str(folder / "trace.txt"), **variables}
    return subprocess.Popen(words, cwd=folder, env=variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)


def read_trace(path):
    """Return the level of each frame that the model has seen."""
    return [int(line.split()[1]) for line in path.read_text().splitlines()] if path.exists() else []


@pytest.mark.long
@pytest.mark.slow
def test_crash_fails_one_video_and_redirected_output_is_utf8(environment, tmp_path):
    write_gray_video(tmp_path / "videos/a → 视频.avi", CRASHING_LEVEL, frames=64)
    write_gray_video(tmp_path / "videos/b é.avi", 50)
    process = start_trouble(environment, tmp_path)
    output = process.communicate(timeout=TIMEOUT_SECONDS)[0].decode("utf-8")
    assert process.returncode == 1 and "a → 视频.avi: the process reading it died 2 times" in output, output
    assert read_levels(tmp_path / "out") == {"b é": 50}


@pytest.mark.long
@pytest.mark.slow
def test_two_commands_share_the_videos_of_one_folder(environment, tmp_path):
    levels = {str(level): level for level in range(50, 62)}
    for name, level in levels.items():
        write_gray_video(tmp_path / f"videos/{name}.avi", level, frames=1)
    traces = [tmp_path / "first.txt", tmp_path / "second.txt"]  # on Windows, appending is not atomic
    processes = [
        start_trouble(environment, tmp_path, "--no-isolate", TROUBLE_SECONDS="0.2", TROUBLE_TRACE=str(trace))
        for trace in traces
    ]
    for process in processes:
        output = process.communicate(timeout=TIMEOUT_SECONDS)[0]
        assert process.returncode == 0, output
    assert sorted(level for trace in traces for level in read_trace(trace)) == list(levels.values())
    assert read_levels(tmp_path / "out") == levels


def test_killed_run_is_resumed(environment, tmp_path):
    run_trouble(write_gray_video(tmp_path / "videos/a.avi", 50), tmp_path / "out")
    write_gray_video(tmp_path / "videos/b.avi", 60, frames=600)
    process = start_trouble(environment, tmp_path, TROUBLE_SECONDS="0.5")
    wait_until(lambda: 60 in read_trace(tmp_path / "trace.txt") or process.poll() is not None)
    process.kill()
    process.communicate(timeout=TIMEOUT_SECONDS)  # returns once the worker, which shares the pipe, has exited too

    assert len(list(tmp_path.glob("out/.video_features/claims/*.claim"))) == 1
    assert not any(state.under_way for state in status(tmp_path / "out"))
    assert run_trouble(tmp_path / "videos", tmp_path / "out") == ["skipped", "done"]
    assert read_levels(tmp_path / "out") == {"a": 50, "b": 60}


@pytest.mark.slow
@pytest.mark.parametrize("format", ["numpy", "parquet", "hdf5", "safetensors", "webdataset"])
@pytest.mark.parametrize("folder", ["données 视频 🎬", "/".join(["long" * 15] * 5)], ids=["non-ASCII", "over 260"])
def test_unusual_paths(folder, format, tmp_path):
    video, out = write_gray_video(tmp_path / folder / "видео é.avi", 50), tmp_path / folder / "выход"
    assert run_trouble(video, out, format=format) == ["done"]
    assert run_trouble(video, out, format=format) == ["skipped"]
    assert read_levels(out) == {"видео é": 50}


@pytest.mark.slow
@on_windows
def test_spellings_of_a_drive_path_mean_one_video(tmp_path):
    video = write_gray_video(tmp_path / "a.avi", 50)
    assert run_trouble(video, tmp_path / "out") == ["done"]
    for spelling in (video.as_posix(), str(video)[0].swapcase() + str(video)[1:], video.as_uri()):
        assert run_trouble(spelling, tmp_path / "out") == ["skipped"], spelling
        assert load_features(tmp_path / "out", video=spelling).name == "a"


@pytest.mark.slow
@on_windows
def test_video_on_another_drive(carphone, tmp_path):
    if carphone.drive == tmp_path.drive:
        pytest.skip("the sample videos are on the same Windows drive as the temporary folder")
    assert run_trouble(carphone, tmp_path, extraction_total=2) == ["done"]
    assert run_trouble(carphone, tmp_path, extraction_total=2) == ["skipped"]


@pytest.mark.slow
@on_windows
@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_unc_paths(format, tmp_path):
    share = Path(f"//localhost/{tmp_path.drive[0]}$", *tmp_path.parts[1:])
    if not share.exists():
        pytest.skip("Windows' administrative shares are turned off")
    write_gray_video(tmp_path / "videos/day 1/a.avi", 50)
    assert run_trouble(share / "videos", share / "out", recursive=True, format=format) == ["done"]
    assert run_trouble(share / "videos", share / "out", recursive=True, format=format) == ["skipped"]
    assert read_levels(share / "out") == read_levels(tmp_path / "out") == {"day 1/a": 50}


@pytest.mark.slow
def test_output_that_another_program_holds_open_is_replaced(tmp_path):
    """Windows refuses until the file is closed, as it soon is by a virus scanner."""
    video = write_gray_video(tmp_path / "a.avi", 50)
    run_trouble(video, tmp_path / "out")
    write_gray_video(video, 60, frames=3)
    with (tmp_path / "out/trouble/a_trouble.npy").open("rb") as file:
        threading.Timer(2, file.close).start()
        assert run_trouble(video, tmp_path / "out", overwrite=True) == ["done"]
    assert read_levels(tmp_path / "out") == {"a": 60}


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "win32", reason="only Windows cannot replace an open file")
def test_output_that_stays_open_is_reported_and_extracted_later(tmp_path, monkeypatch):
    monkeypatch.setattr("video_features.storage.atomic_write.IN_USE_PAUSES_SECONDS", (0.01,))
    video = write_gray_video(tmp_path / "a.avi", 50)
    run_trouble(video, tmp_path / "out")
    write_gray_video(video, 60, frames=3)
    with (tmp_path / "out/trouble/a_trouble.npy").open("rb"):
        (outcome,) = extract(video, "trouble", output=tmp_path / "out", device="cpu", overwrite=True)
    assert outcome.status == "failed" and "a_trouble.npy" in outcome.reason and "another program" in outcome.reason
    assert run_trouble(video, tmp_path / "out", overwrite=True) == ["done"]
    assert read_levels(tmp_path / "out") == {"a": 60}


@pytest.mark.slow
def test_loaded_features_do_not_block_the_next_run(tmp_path):
    video = write_gray_video(tmp_path / "a.avi", 50)
    run_trouble(video, tmp_path / "out")
    before = load_features(tmp_path / "out").embeddings
    write_gray_video(video, 60, frames=3)
    assert run_trouble(video, tmp_path / "out", overwrite=True) == ["done"]
    assert before.tolist() == [[50] * 3] * 2 and read_levels(tmp_path / "out") == {"a": 60}


@pytest.mark.slow
def test_two_viewers_serve_their_own_folders(environment, tmp_path):
    viewers, addresses = [], {}
    try:
        for name in ("first", "second"):
            run_trouble(write_gray_video(tmp_path / f"{name}.avi", 50), tmp_path / name)
            viewers.append(subprocess.Popen(command("view", tmp_path / name), env=environment, stdout=subprocess.PIPE))
            addresses[name] = viewers[-1].stdout.readline().decode().strip()
        for name, address in addresses.items():
            with urllib.request.urlopen(address, timeout=TIMEOUT_SECONDS) as page:
                assert b"<html" in page.read()
            with urllib.request.urlopen(f"{address}api/run", timeout=TIMEOUT_SECONDS) as listing:
                assert [video["name"] for video in json.load(listing)["videos"]] == [f"{name}.avi"]
    finally:
        for viewer in viewers:
            viewer.kill()
            viewer.communicate()


@pytest.mark.slow
def test_outputs_of_a_release_on_linux_are_read():
    (features,) = iter_features(GOLDEN / "earlier/saved", feature="trouble")
    assert features.embeddings.tolist() == [[15.5, 15.5, 100 + 10 * k] for k in range(3)]  # see legacy_outputs.py


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("former_path", ["/home/me/project/videos/a.avi", "Q:\\project\\videos\\a.avi"])
def test_project_from_another_system_is_resumed_and_cut(former_path, tmp_path):
    write_gray_video(tmp_path / "there/videos/a.avi", 50, frames=25)
    run_trouble(tmp_path / "there/videos", tmp_path / "there/out")
    here = Path(shutil.move(tmp_path / "there", tmp_path / "here"))
    sidecar = here / "out/trouble/a_trouble.json"
    metadata = json.loads(sidecar.read_text(encoding="utf-8"))
    metadata["source"]["path"] = former_path
    sidecar.write_text(json.dumps(metadata), encoding="utf-8")

    table = here / "table.csv"
    subprocess.run(command("table", here / "out", "--output", table), check=True)
    assert [clip.status for clip in cut(table, output=here / "clips")] == ["done"]
    assert run_trouble(here / "videos", here / "out") == ["skipped"]


@pytest.mark.parametrize("name", ["é 视频.tar", "s.tar.gz", "s.zip", "stored.zip"])
def test_archive_is_read_and_resumed(name, tmp_path):
    levels = {"clips/a é": 10, "b_1.5": 20}
    members = {
        f"{stem}.avi": write_gray_video(tmp_path / "v.avi", level).read_bytes() for stem, level in levels.items()
    }
    archive = write_archive(tmp_path / name, members)
    assert run_trouble(archive, tmp_path / "out") == ["done", "done"]
    assert read_levels(tmp_path / "out") == levels
    assert run_trouble(archive / "clips", tmp_path / "out") == ["skipped"]
    assert load_features(tmp_path / "out", video=archive / "clips" / "a é.avi").embeddings.mean() == 10
    assert status(tmp_path / "out")[0].done == 2
