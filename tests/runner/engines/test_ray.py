"""Ray clusters: lost and added nodes, videos that kill workers, streamed lists, outputs on S3."""

import builtins
import importlib
import json
import logging
import os
import re
import signal
import socket
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
import s3fs
import torch
import yaml

from plugins import command, install
from support.media.archives import write_archive
from support.media.media_files import gray_frames, write_video
from support.media.spoken_audio import Recording, download_whisper_tiny, split_words
from support.mocks.s3_server import s3
from support.mocks.servers import Request, serving
from support.models.troubled_conversion import check_colors, write_model_and_videos
from support.page_examples import read_example
from support.platforms import require
from support.stress.changing_archive import encode
from support.stress.worker_deaths import check_run_with_deaths, draw_deaths
from support.waiting import wait_until
from video_features import (
    OutputError,
    SettingsError,
    Video,
    VideoFeaturesError,
    extract,
    iter_features,
    load_features,
    plan,
    status,
)
from video_features.inputs.tasks import iter_tasks
from video_features.models import registry
from video_features.results import Outcome
from video_features.runner.engines.ray.cluster import connect_to_cluster, count_worker_slots, get_worker_resources
from video_features.runner.engines.ray.ray_executor import RayExecutor
from video_features.runner.engines.ray.ray_worker import RayWorker
from video_features.runner.job import Job
from video_features.runner.request import Request as RunRequest
from video_features.runner.worker_config import WorkerConfig
from video_features.runtimes import openvino
from video_features.settings import RunSettings

__all__ = ["s3"]

ray = require("ray")
Cluster = importlib.import_module("ray.cluster_utils").Cluster

DOCS = Path(__file__).parents[3] / "docs"


# Do not prestart worker processes: each costs seconds of CPU, and most tests need only one or two. Keep their priority
# normal, or they would hardly run next to other tests.
RAY = {
    "RAY_AUTH_TOKEN": "that-of-the-tests",  # otherwise Ray generates one in the home folder
    "RAY_USAGE_STATS_ENABLED": "0",
    "RAY_USAGE_STATS_REPORT_URL": "http://127.0.0.1:9",  # Ray also reports that reports are turned off
    "RAY_DEDUP_LOGS": "0",
    "RAY_ENABLE_UV_RUN_RUNTIME_ENV": "0",
    "RAY_prestart_worker_first_driver": "0",
    "RAY_worker_niceness": "0",
}


def prepare_home(folder: Path) -> str:
    """Add an empty cluster config, without which Ray's head node queries the cloud providers' metadata services."""
    (folder / "ray_bootstrap_config.yaml").write_text("{}")
    return str(folder)


@pytest.fixture(scope="module")
def environment(tmp_path_factory: pytest.TempPathFactory, s3: str) -> Iterator[dict[str, str]]:
    """The environment of this process and of the cluster, with the test families installed."""
    environment = install(tmp_path_factory.mktemp("families") / "site")
    with pytest.MonkeyPatch.context() as patch:
        for name, value in {**environment, **RAY}.items():
            patch.setenv(name, value)
        patch.setenv("HOME", prepare_home(tmp_path_factory.mktemp("home")))
        patch.setenv("TROUBLE_SECONDS", "0.05")
        patch.syspath_prepend(environment["PYTHONPATH"].split(os.pathsep)[0])
        registry._modules.cache_clear()
        yield environment
    registry._modules.cache_clear()


@pytest.fixture(scope="module")
def cluster(environment: dict[str, str]) -> Iterator[Cluster]:
    """A cluster of three nodes with one CPU each."""
    cluster = Cluster(initialize_head=True, head_node_args={"num_cpus": 1, "include_dashboard": False})
    for _ in range(2):
        cluster.add_node(num_cpus=1)
    cluster.wait_for_nodes()
    yield cluster
    ray.shutdown()
    cluster.shutdown()


def free_port() -> int:
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        return int(free.getsockname()[1])


@pytest.fixture
def client_address(cluster: Cluster) -> Iterator[str]:
    """The address of a Ray Client server. Ray's own proxy is bypassed because its servers sometimes start too late."""
    port = free_port()
    args = ["--mode", "legacy", "--address", cluster.address, "--host", "127.0.0.1", "--port", str(port)]
    server = subprocess.Popen([sys.executable, "-m", "ray.util.client.server", *args], env=os.environ)
    while socket.socket().connect_ex(("127.0.0.1", port)):
        assert server.poll() is None, "the Ray Client server has ended"
        time.sleep(0.1)
    yield f"ray://127.0.0.1:{port}"
    server.terminate()
    server.wait()


@pytest.fixture(scope="module")
def videos(tmp_path_factory: pytest.TempPathFactory) -> list[Path]:
    """60 videos with 4 to 6 frames each."""
    folder = tmp_path_factory.mktemp("videos")
    return [write_video(folder / f"{k:02}.mp4", list(gray_frames(4 + k % 3 + k // 3))[k // 3 :]) for k in range(60)]


@pytest.fixture(scope="module")
def expected(videos: list[Path], environment: dict[str, str]) -> dict[str, Any]:
    """The features of the videos from a local run."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TROUBLE_SECONDS", "0")
        outcomes = list(extract(videos, "trouble", device="cpu"))
    return {outcome.location: outcome.features for outcome in outcomes}


def extract_on_ray(paths: Any, out: Any, cluster: Cluster, **settings: Any) -> Iterator[Outcome]:
    settings = {"device": "cpu", "address": cluster.address, "cpus_per_worker": 1, **settings}
    if "weights" in settings:  # the default weights are converted once for all tests, but these would be again
        settings["runtime"] = "torch"
    return extract(paths, "trouble", output=out, engine="ray", **settings)


def check(outcomes: list[Outcome], expected: dict[str, Any]) -> None:
    """Check that each video was done once, with the same embeddings and timestamps as in a local run."""
    assert [(outcome.status, outcome.reason) for outcome in outcomes] == [("done", "")] * len(expected)
    assert {outcome.location for outcome in outcomes} == expected.keys()
    for outcome in outcomes:
        other = expected[outcome.location]
        assert outcome.features is not None and len(outcome.features) == len(other)
        np.testing.assert_allclose(outcome.features.values["trouble"], other.values["trouble"], rtol=1e-5)
        np.testing.assert_array_equal(outcome.features.start_seconds, other.start_seconds)
        np.testing.assert_array_equal(outcome.features.end_seconds, other.end_seconds)


@pytest.mark.long
@pytest.mark.slow
def test_model_file_and_module_are_sent_to_the_workers(videos: list[Path], cluster: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "tiny.py"
    file.write_text(read_example(DOCS / "plugins.md", "A file"))
    torch.save({"0.weight": torch.zeros(8, 3, 7, 7), "0.bias": torch.arange(8.0)}, tmp_path / "tiny.pth")
    settings = {"device": "cpu", "runtime": "torch", "address": cluster.address, "cpus_per_worker": 1, "workers": 1}
    settings |= {"transform": lambda image: torch.arange(8.0), "frame_step": 2}
    outcomes = extract(videos[:1], [file, torch.nn.ReLU()], output=tmp_path / "out", engine="ray", **settings)
    file.unlink()
    np.testing.assert_array_equal([outcome.features.embeddings for outcome in outcomes], [[range(8)] * 2] * 2)


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("isolate", [False, True])
def test_run_continues_in_pytorch_if_converting_kills_a_worker(isolate, cluster, tmp_path, caplog):
    model, videos = write_model_and_videos(tmp_path, while_converting="os._exit(9)")
    settings = {"device": "cpu", "address": cluster.address, "cpus_per_worker": 1, "workers": 1, "isolate": isolate}
    check_colors(list(extract(videos, model, output=tmp_path / "out", engine="ray", **settings)), "torch")
    assert caplog.text.count("continuing in PyTorch") == 1


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.sample(quick=0, ci=1)
@pytest.mark.parametrize("seed", range(16))
@pytest.mark.skipif(sys.platform != "linux", reason="looks at processes in /proc")
def test_each_video_gets_one_outcome_whenever_a_process_dies(seed, cluster, tmp_path, monkeypatch):
    settings = {"engine": "ray", "address": cluster.address, "cpus_per_worker": 1, "workers": 1, "device": "cpu"}
    check_run_with_deaths(draw_deaths(seed), RayExecutor, tmp_path, monkeypatch, isolate=seed % 3 == 2, **settings)


@pytest.mark.slow
def test_archives_are_read(videos: list[Path], expected: dict[str, Any], cluster: Cluster, tmp_path: Path) -> None:
    members = {}
    for name, video in zip(["s.tar", "s.tar.gz", "s.zip"], videos, strict=False):
        archive = write_archive(tmp_path / "shards" / name, {video.name: video.read_bytes()})
        members[f"{archive}/{video.name}"] = expected[str(video)]
    check(list(extract_on_ray(tmp_path / "shards", tmp_path / "out", cluster, workers=1)), members)


@pytest.mark.slow
def test_video_model_gets_its_columns_and_resumes(videos: list[Path], cluster: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "motion.py"
    example = read_example(DOCS / "plugins.md", "Two functions")
    file.write_text(example.replace("range(0, video.num_frames, round(video.fps))", "[0] * video.columns['count']"))
    rows = [Video(videos[0], id=f"row{count}", columns={"count": count}) for count in (2, 3)]
    settings = {"device": "cpu", "engine": "ray", "address": cluster.address, "cpus_per_worker": 1, "workers": 1}
    for expected_status in ("done", "skipped"):
        outcomes = list(extract(rows, file, output=tmp_path / "out", **settings))
        assert [outcome.status for outcome in outcomes] == [expected_status] * 2
        assert sorted(outcome.features["change"].tolist() for outcome in outcomes) == [[[0]], [[0, 0]]]


@pytest.mark.long
@pytest.mark.slow
def test_streamed_list_survives_the_replacement_of_a_node(
    videos: list[Path], expected: dict[str, Any], cluster: Cluster, s3: str
) -> None:
    out, taken = f"{s3}/ray", list[Path]()

    def listed() -> Iterator[Path]:
        for path in videos:
            taken.append(path)
            yield path

    outcomes: list[Outcome] = []
    for outcome in extract_on_ray(listed(), out, cluster):
        if not outcomes:
            assert len(taken) < len(videos), "only some videos may be checked ahead in object storage"
        outcomes.append(outcome)
        if len(outcomes) == 15:
            cluster.remove_node(next(iter(cluster.worker_nodes)), allow_graceful=False)
            cluster.add_node(num_cpus=1)
    check(outcomes, expected)
    s3fs.S3FileSystem.clear_instance_cache()
    again = list(extract_on_ray(videos, out, cluster))
    assert Counter(outcome.status for outcome in again) == {"skipped": 60}
    assert again[0].features is not None and again[0].features.values["trouble"].shape == (4, 3)
    (state,) = status(out)
    assert (state.videos, state.done, state.left, state.is_total_known) == (60, 60, 0, True)


@pytest.mark.slow
def test_crashing_video_and_name_clash_fail_individually(videos: list[Path], cluster: Cluster, tmp_path: Path) -> None:
    white = [np.full((16, 16, 3), 255, np.uint8)] * 5
    killer = write_video(tmp_path / "killer.avi", white, codec="rawvideo", pix_fmt="bgr24")
    (tmp_path / "two").mkdir()
    same_name = write_video(tmp_path / "two" / videos[0].name, gray_frames(9))
    paths = [videos[0], killer, *videos[1:6], same_name, videos[0]]
    outcomes = list(extract_on_ray(paths, tmp_path / "out", cluster, workers=2))
    reasons = {outcome.location: outcome.reason for outcome in outcomes if outcome.status == "failed"}
    assert reasons.keys() == {str(killer), str(same_name)}
    assert reasons[str(killer)].startswith(f"{killer}: the worker reading it died 3 times (")
    assert f"the outputs of this name belong to another video, {videos[0]}" in reasons[str(same_name)]
    assert "set overwrite=True" in reasons[str(same_name)]
    lines = [json.loads(line) for line in (tmp_path / "out" / "outcomes.jsonl").read_text().splitlines()]
    assert any("reason_parts" in line for line in lines)  # the hints have arrived as data
    workers = {outcome.worker for outcome in outcomes if outcome.status == "done" or outcome.location == str(killer)}
    assert workers <= {f"{line['host']}:{line['process']}" for line in lines if line["process"] != os.getpid()}
    first_statuses = [outcome.status for outcome in outcomes if outcome.location == str(videos[0])]
    assert Counter(outcome.status for outcome in outcomes) == {"done": 6, "failed": 2, "skipped": 1}
    assert sorted(first_statuses) == ["done", "skipped"] and not list(tmp_path.rglob("*.tmp"))


@pytest.mark.long
@pytest.mark.slow
def test_two_models_of_one_feature(cluster: Cluster, tmp_path: Path) -> None:
    frames = [np.full((16, 16, 3), (200, 120, 40), np.uint8)] * 5
    video = write_video(tmp_path / "a.avi", frames, codec="rawvideo", pix_fmt="bgr24")
    settings: dict[str, Any] = {"engine": "ray", "address": cluster.address, "workers": 1, "runtime": "torch"}
    outcomes = extract(video, "red_1,Org/blue-1.5", output=tmp_path / "out", **settings)
    means = {one.extractor_name: one.features.embeddings.mean() for one in outcomes if one.features}
    assert means == {"red_1": 200, "Org/blue-1.5": 40}


@pytest.mark.long
@pytest.mark.slow
def test_with_isolate_a_crash_does_not_kill_the_actor(videos: list[Path], cluster: Cluster, tmp_path: Path) -> None:
    white = [np.full((16, 16, 3), 255, np.uint8)] * 5
    killer = write_video(tmp_path / "killer.avi", white, codec="rawvideo", pix_fmt="bgr24")
    outcomes = extract_on_ray([videos[0], killer], tmp_path / "out", cluster, isolate=True, workers=1)
    by_stem = {Path(outcome.location).stem: outcome for outcome in outcomes}
    assert by_stem["00"].status == "done"
    assert "the process reading it died 2 times (signal SIGSEGV)" in by_stem["killer"].reason


def test_duplicate_names_are_rejected_with_overwrite(videos: list[Path], tmp_path: Path) -> None:
    (tmp_path / "two").mkdir()
    other = write_video(tmp_path / "two" / videos[0].name, gray_frames(9))
    run = RunSettings(engine="ray", output_path=tmp_path / "out", overwrite=True)
    first, second = iter_tasks([Video(videos[0]), Video(other)], run)
    assert first.error is None
    assert f"would have the same names as those of {videos[0]}, which comes first" in str(second.error)


def test_worker_rejects_an_unshared_output_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)  # restores the working directory, which the worker changes
    run = RunSettings(engine="ray", output_path=tmp_path / "out")
    with pytest.raises(
        OutputError, match=r'out": does not exist on \S+; with engine="ray" it must be the absolute path of'
    ):
        RayWorker(WorkerConfig({}, run), 1, str(tmp_path)).ready()
    assert not (tmp_path / "out").exists(), "the worker must not create the folder"


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_bf16_support_is_checked_on_the_worker_not_the_driver(
    runtime: str, videos: list[Path], environment: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)  # restores the working directory, which the worker changes
    monkeypatch.setattr(openvino, "cpu_capabilities", lambda: ["FP32", "INT8", "BIN"])
    monkeypatch.setattr(logging.getLogger(), "handlers", [])  # the worker replaces them
    monkeypatch.setattr("video_features.runner.worker_config.set_num_cores", lambda count: None)
    settings = {"precision": "bf16", "device": "cpu", "output_path": tmp_path}
    job = Job(RunRequest.from_settings("trouble", {**settings, "engine": "ray"}, videos))  # the driver computes nothing
    worker = RayWorker(job.prepared.worker_config, 1, str(tmp_path))
    (tmp_path / ".video_features").mkdir(exist_ok=True)
    with pytest.raises(SettingsError, match='precision="bf16" needs a CPU with bf16 instructions'):
        worker.ready()


@pytest.mark.slow
def test_workers_that_cannot_start_stop_the_run(videos: list[Path], cluster: Cluster, tmp_path: Path) -> None:
    weights = tmp_path / "weights.pth"
    weights.write_bytes(b"mine")
    settings = {
        "weights": weights,
        "output_path": tmp_path / "out",
        "device": "cpu",
        "cpus_per_worker": 1,
        "workers": 1,
    }
    job = Job(RunRequest.from_settings("trouble", {**settings, "engine": "ray", "address": cluster.address}, videos))
    weights.unlink()  # as if the other machines did not have the file
    with pytest.raises(VideoFeaturesError, match=r"no worker can start on the Ray cluster: .*weights\.pth"):
        list(job.outcomes())


@pytest.mark.long
@pytest.mark.slow
def test_workers_that_crash_while_starting_stop_the_run(videos: list[Path], cluster: Cluster, tmp_path: Path) -> None:
    weights = tmp_path / "weights.pth"
    weights.write_text("crash")
    with pytest.raises(VideoFeaturesError, match="no worker can start on the Ray cluster: it died while starting"):
        list(extract_on_ray(videos, tmp_path / "out", cluster, weights=weights, workers=1))
    assert len(list(tmp_path.glob("loaded_*"))) == 3


@pytest.mark.long
@pytest.mark.slow
def test_sick_worker_is_retired_and_fails_no_video(
    videos: list[Path], expected: dict[str, Any], cluster: Cluster, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    weights = tmp_path / "weights.pth"
    weights.write_text("sick")
    check(list(extract_on_ray(videos, tmp_path / "out", cluster, weights=weights, workers=2)), expected)
    (warning,) = [message for message in caplog.messages if "continuing without it" in message]
    assert "Unable to allocate" in warning and socket.gethostname() in warning


@pytest.mark.long
@pytest.mark.slow
def test_worker_warnings_are_logged_once(
    videos: list[Path], cluster: Cluster, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    weights = tmp_path / "weights.pth"
    weights.write_text("100 % mine, loaded together")
    outcomes = list(extract_on_ray(videos, tmp_path / "out", cluster, weights=weights))
    assert [outcome.status for outcome in outcomes] == ["done"] * len(videos)
    assert len(list(tmp_path.glob("loaded_*"))) > 1, "several workers must have warned"
    assert caplog.messages.count("these weights are 100 % mine, loaded together") == 1


@pytest.mark.long
@pytest.mark.slow
def test_through_ray_client(
    videos: list[Path], expected: dict[str, Any], cluster: Cluster, client_address: str, tmp_path: Path
) -> None:
    assert not ray.is_initialized(), "an existing connection would be reused"
    outcomes = list(extract_on_ray(videos[:12], tmp_path / "out", cluster, address=client_address, workers=1))
    check(outcomes, dict(list(expected.items())[:12]))


@pytest.mark.long
@pytest.mark.slow
def test_command_starts_a_local_cluster(videos: list[Path], environment: dict[str, str], tmp_path: Path) -> None:
    (tmp_path / "list.txt").write_text("".join(f"{path}\n" for path in videos[:5]) + f"{tmp_path}/missing.mp4\n")
    args = ["extract", "trouble", "--from-list", tmp_path / "list.txt", "--output", tmp_path / "out"]
    args += ["--engine", "ray", "--address", "local", "--cpus-per-worker", 1, "--log-json"]
    done = subprocess.run(command(*args), env=os.environ, capture_output=True, text=True)
    assert done.returncode == 1, done.stderr
    summary = json.loads(done.stderr.splitlines()[-1])
    assert (summary["done"], summary["failed"], summary["left"]) == (5, 1, 0), done.stderr
    assert len(list((tmp_path / "out" / "trouble").glob("*_trouble.npy"))) == 5


@pytest.fixture
def documented(environment: dict[str, str], tmp_path: Path) -> Iterator[dict[str, str]]:
    """The environment of a machine on which the first commands of docs/runs.md have started a cluster."""
    page = (DOCS / "runs.md").read_text(encoding="utf-8")
    lines = re.findall(r"^(?:export|ray) [^#\n]+", page, re.MULTILINE)
    assert [line.split()[1] for line in lines] == ["RAY_AUTH_MODE=token", "get-auth-token", "start"]
    lines[-1] += f"--block --port 0 --num-cpus 1 --include-dashboard false --ray-client-server-port {free_port()}"
    with TemporaryDirectory(prefix="ray") as folder:  # short, because socket paths are derived from it
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        here = {**os.environ, "HOME": prepare_home(tmp_path), "PATH": path, "RAY_AUTH_TOKEN": "", "RAY_TMPDIR": folder}
        head = subprocess.Popen(["bash", "-ec", "\n".join(lines)], env=here, start_new_session=True)
        try:
            wait_until(lambda: head.poll() is not None or (Path(folder) / "ray" / "ray_current_cluster").exists())
            yield here
        finally:
            os.killpg(head.pid, signal.SIGKILL)
            head.wait()


@pytest.mark.long
@pytest.mark.slow
def test_documented_cluster_requires_its_token(videos: list[Path], documented: dict[str, str], tmp_path: Path) -> None:
    def run_command(video: Path, *options: str, **changed: str) -> tuple[int, str]:
        args = ["extract", "trouble", video, "--output", tmp_path / "out", "--engine", "ray", *options]
        done = subprocess.run(command(*args), env={**documented, **changed}, stderr=subprocess.PIPE, text=True)
        return done.returncode, done.stderr.splitlines()[-1]

    status, line = run_command(videos[0], "--address", "auto")
    assert status == 0, line
    status, line = run_command(videos[1], RAY_AUTH_TOKEN="no")
    assert status == 2, "the run must not start another cluster"
    assert (
        "--address auto: the token in RAY_AUTH_TOKEN is missing, or does not match the Ray cluster; run `ray " in line
    )


def test_a_cluster_that_does_not_answer_is_not_replaced_silently(caplog: pytest.LogCaptureFixture) -> None:
    def init(address: str, **_: Any) -> None:
        if address == "auto":
            raise ConnectionError("Failed to connect to Ray cluster at 127.0.0.1:1") from RuntimeError()

    fake_ray = SimpleNamespace(exceptions=ray.exceptions, is_initialized=lambda: False, init=init)
    assert connect_to_cluster(fake_ray, None)
    assert "Failed to connect to Ray cluster at 127.0.0.1:1; starting one on this machine" in caplog.text


@pytest.mark.long
@pytest.mark.slow
def test_a_failed_video_does_not_fail_the_kuberay_job(tmp_path: Path) -> None:
    """KubeRay pastes the entry point into a shell command, and `ray job submit` rejoins it for another shell."""
    text = (DOCS / "cluster" / "kuberay.yaml").read_text(encoding="utf-8")
    entrypoint = yaml.safe_load(text)["spec"]["entrypoint"]
    submitted: list[str] = []

    def answer(request: Request) -> None:
        if request.command == "POST":
            submitted.append(json.loads(request.body)["entrypoint"])
            body = {"job_id": "a", "submission_id": "a"}
        else:
            body = {"version": "4", "ray_version": ray.__version__, "ray_commit": ""}
        request.send(200, json.dumps(body).encode(), Content_Type="application/json")

    with serving(answer) as (address, _):
        submit = f"{Path(sys.executable).parent}/ray job submit --address {address} --no-wait -- {entrypoint} ;"
        subprocess.run(["bash", "-ce", submit], env={**os.environ, **RAY}, check=True)
    program = tmp_path / "video-features"
    local_run = f"{sys.executable} -m video_features extract quality $INPUTS -o out --log-json"
    program.write_text(f"#!/bin/sh\n[ \"$3\" = 's3://bucket/videos/*.mp4' ] && exec {local_run}\n")
    program.chmod(0o755)
    write_video(tmp_path / "a.mp4", gray_frames(3))
    (tmp_path / "damaged.mp4").write_text("no video")
    env = {**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}", "TMPDIR": str(tmp_path)}
    results = [
        subprocess.run(submitted[0], shell=True, cwd=tmp_path, env={**env, "INPUTS": inputs}).returncode
        for inputs in ("a.mp4", "a.mp4 damaged.mp4", "--from-list missing.txt", "--no-such-option")
    ]
    assert results == [0, 0, 1, 1], "failed videos must not fail the job, but an error must"


@pytest.mark.long
@pytest.mark.slow
def test_an_interrupted_command_leaves_nothing_half_written(
    videos: list[Path],
    cluster: Cluster,
    environment: dict[str, str],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    args = ["extract", "trouble", *videos, "--output", tmp_path / "out", "--engine", "ray"]
    args += ["--address", cluster.address, "--cpus-per-worker", 1, "--workers", 2]
    process = subprocess.Popen(command(*args), env=os.environ, stderr=subprocess.PIPE, text=True)
    output_folder = tmp_path / "out" / "trouble"
    while not list(output_folder.glob("*.json")):
        assert process.poll() is None, process.stderr and process.stderr.read()
        time.sleep(0.1)
    process.send_signal(signal.SIGTERM)
    _, stderr = process.communicate()
    assert process.returncode == 130, stderr
    assert "interrupted: " in stderr and "an unknown number left; no file is half-written" in stderr
    assert not list(tmp_path.rglob("*.tmp"))
    monkeypatch.setenv("TROUBLE_SECONDS", "0")
    results = list(extract(videos, "trouble", output=tmp_path / "out", device="cpu"))
    assert len(results) == len(videos) and {outcome.status for outcome in results} == {"done", "skipped"}


def test_invalid_settings_are_rejected(videos: list[Path], tmp_path: Path, s3: str) -> None:
    out = tmp_path / "out"
    refused: list[tuple[dict[str, Any], str]] = [
        ({"engine": "ray"}, 'engine="ray" needs an output '),
        ({"engine": "ray", "output": out, "devices": "cpu,cpu"}, "devices applies to this machine only"),
        ({"output": out, "workers": 2, "address": "auto"}, "address can only be given with engine"),
        ({"engine": "rey"}, "unknown engine 'rey': did you mean ray"),
        ({"engine": "ray", "output": out, "gpus_per_worker": -1}, "gpus_per_worker must be at least 0"),
        (
            {"engine": "ray", "output": out, "gpus_per_worker": 1.5},
            "must be a whole number if greater than 1",
        ),
    ]
    for settings, message in refused:
        with pytest.raises(SettingsError, match=message):
            list(extract(videos, "resnet", **settings))


def test_a_dry_run_needs_no_output_path(videos: list[Path], environment: dict[str, str]) -> None:
    (planned,) = plan(videos[0], "trouble", engine="ray")
    assert planned.shapes == {"trouble": {"trouble": (4, 3)}}


def test_arrays_are_rejected(environment: dict[str, str], tmp_path: Path) -> None:
    array = np.zeros((4, 16, 16, 3), np.uint8)
    with pytest.raises(SettingsError, match='array: engine="ray" takes paths and URLs, not arrays'):
        list(extract(array, "trouble", engine="ray", output=tmp_path / "out", source_fps=25))


def test_ray_needs_its_extra(videos: list[Path], environment: Any, tmp_path: Path, monkeypatch: Any) -> None:
    real = builtins.__import__

    def without_ray(name: str, *args: Any, **kwargs: Any) -> Any:
        if name == "ray":
            raise ImportError(name)
        return real(name, *args, **kwargs)

    monkeypatch.setattr(builtins, "__import__", without_ray)
    with pytest.raises(SettingsError, match=r'engine="ray" needs an extra, \[ray\]'):
        list(extract(videos, "trouble", engine="ray", output=tmp_path / "out", device="cpu"))


def node(**resources: float) -> dict[str, Any]:
    return {"Alive": True, "NodeID": "a", "Resources": resources}


@pytest.mark.parametrize(
    ("nodes", "settings", "resources", "slots"),
    [
        ([node(CPU=2)], {}, (2, 0), 1),
        ([node(CPU=16), node(CPU=8)], {}, (4, 0), 6),
        ([node(CPU=16), node(CPU=2)], {"cpus_per_worker": 3}, (3, 0), 5),
        ([node(CPU=4), node(CPU=32, GPU=4), node(CPU=96, GPU=8)], {}, (8, 1), 12),
        ([node(CPU=32, GPU=4)], {"gpus_per_worker": 0.5}, (4, 0.5), 8),
        ([node(CPU=32, GPU=4)], {"device": "cpu"}, (4, 0), 8),
        ([node(CPU=32, GPU=4)], {"gpus_per_worker": 0, "cpus_per_worker": 16}, (16, 0), 2),
        ([], {}, (4, 0), 0),
    ],
)
def test_worker_resources_and_slots(
    nodes: list[dict[str, Any]], settings: dict[str, Any], resources: tuple[float, float], slots: int, tmp_path: Path
) -> None:
    reserved = get_worker_resources(RunSettings(engine="ray", output_path=tmp_path, **settings), nodes)
    assert reserved == resources
    assert count_worker_slots(*reserved, nodes) == slots


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.downloads
def test_speech_saves_its_words(cluster: Cluster, tmp_path: Path) -> None:
    folder = download_whisper_tiny()  # a folder, because the workers' home has no Hub cache
    recording = Recording().say("conf-getpin")
    settings = {"model": str(folder), "runtime": "torch", "address": cluster.address, "cpus_per_worker": 1}
    video, out = recording.write(tmp_path / "a.wav"), tmp_path / "out"
    (outcome,) = extract(video, "speech", output=out, engine="ray", device="cpu", **settings)
    assert outcome.status == "done", outcome.reason
    assert split_words(" ".join(load_features(out).texts)) == recording.words


@pytest.mark.long
@pytest.mark.slow
def test_folder_follows_its_videos(cluster: Cluster, s3: str, tmp_path: Path) -> None:
    def update() -> list[tuple[str, str]]:
        outcomes = extract_on_ray(tmp_path, f"{s3}/following", cluster, recursive=True, prune=True)
        return sorted((outcome.features.name, outcome.reason.partition(" ")[0]) for outcome in outcomes)

    for name, content in {"a": 1, "b": 2, "c": 2, "d": 3}.items():
        (tmp_path / f"{name}.avi").write_bytes(encode(content))
    assert update() == [("a", ""), ("b", ""), ("c", "same"), ("d", "")]
    (tmp_path / "a.avi").rename(tmp_path / "z.avi")
    (tmp_path / "d.avi").unlink()
    assert update() == [("b", "already"), ("c", "already"), ("z", "moved")]
    assert [features.name for features in iter_features(f"{s3}/following")] == ["b", "c", "z"]
