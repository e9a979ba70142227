"""A model's first run starts in PyTorch, and leaves the conversion to a long run or to a background process."""

from __future__ import annotations

import logging
import os
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import numpy as np
import pytest
import torch
from torch import nn

from support.media.media_files import write_video
from support.waiting import wait_until
from video_features import extract, load, load_features
from video_features.extraction import WithHead
from video_features.runtimes.base import ModelSpec, Placement
from video_features.runtimes.devices import CPU
from video_features.runtimes.input_forecast import InputForecast
from video_features.runtimes.model_runner import ModelRunner
from video_features.runtimes.openvino_cache import LOCK_FOLDER, OpenVinoCache
from video_features.storage.caches.disk_cache import cache_folder

pytestmark = pytest.mark.parametrize("runtime", ["openvino"], indirect=True)

SPEC = ModelSpec("relu", lambda: WithHead(nn.ReLU(), None), "relu", first_run_inputs=2)


@pytest.fixture(autouse=True)
def empty_cache(tmp_path, monkeypatch):
    monkeypatch.delenv("VIDEO_FEATURES_CONVERT_FIRST")
    monkeypatch.setenv("TORCH_HOME", str(tmp_path / "torch"))


def list_runtimes(runner, count):
    """Return the runtime of each of several passes, whose results must all be right."""
    names = []
    for number in range(count):
        features, _ = runner([np.array([-1, number], np.float32)], 1)
        assert features.tolist() == [[0, number]]
        names.append(runner.runtime.name.split()[0])
    return names


def test_long_first_run_switches_to_openvino():
    assert list_runtimes(ModelRunner(SPEC, Placement(CPU)), 4) == ["torch", "torch", "openvino", "openvino"]


@pytest.mark.parametrize(
    ("num_run_videos", "progress", "remaining"),
    [(1, 1.0, 6), (1, 0.1, 96), (2, 0.1, 196), (1000, 0.1, 196), (None, 1.0, 16)],
)
def test_forecast_after_four_of_ten_queued_inputs(num_run_videos, progress, remaining):
    forecast = InputForecast()
    forecast.start_video(num_run_videos)
    for _ in range(10):
        forecast.add_window(1)
    forecast.update(progress)
    forecast.num_started = 4
    assert forecast.estimate_remaining() == pytest.approx(remaining)


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize(("lengths", "num_conversions"), [([100], 0), ([20, 20, 100], 0), ([100, 100], 1), ([300], 1)])
def test_run_converts_only_if_more_than_128_frames_are_left(lengths, num_conversions, tmp_path, monkeypatch):
    monkeypatch.setattr("video_features.extraction.pipelines.feature_pipeline.REPORT_EVERY_SECONDS", -1)
    model = nn.Sequential(nn.AdaptiveAvgPool2d(1), nn.Flatten())
    random = np.random.default_rng(0)
    videos = [
        write_video(tmp_path / f"{index}.mp4", list(random.integers(0, 256, (length, 16, 16, 3), np.uint8)))
        for index, length in enumerate(lengths)
    ]
    outcomes = list(extract(videos, model, device="cpu", runtime="auto"))
    assert [len(outcome.features.embeddings) for outcome in outcomes] == lengths
    assert len(list(cache_folder().rglob("*.xml"))) == num_conversions


def test_second_run_converts_if_nothing_else_has():
    assert list_runtimes(ModelRunner(SPEC, Placement(CPU)), 2) == ["torch", "torch"]
    assert not list(cache_folder().rglob("*.xml"))
    assert list_runtimes(ModelRunner(SPEC, Placement(CPU)), 1) == ["openvino"]


def test_conversion_can_be_asked_for(monkeypatch):
    assert list_runtimes(ModelRunner(SPEC, Placement(CPU, "openvino")), 1) == ["openvino"]
    monkeypatch.setenv("VIDEO_FEATURES_CONVERT_FIRST", "1")
    other = ModelSpec("relu", SPEC.build_model, "other", first_run_inputs=2)
    assert list_runtimes(ModelRunner(other, Placement(CPU)), 1) == ["openvino"]


def test_batch_that_was_sized_for_pytorch_is_split():
    runner = ModelRunner(SPEC, Placement(CPU))
    batch = torch.linspace(-1, 1, 18).reshape(9, 2)
    features, _ = runner(list(batch.numpy()), 9)
    assert features.tolist() == batch.relu().tolist()
    assert len(list(cache_folder().rglob("*.xml"))) == 1, "the last part is padded, and needs no second conversion"


@pytest.mark.parametrize("is_cached", [True, False])
def test_run_waits_for_another_conversion_and_converts_only_if_that_fails(is_cached, monkeypatch, caplog):
    caplog.set_level(logging.INFO, "video_features")
    export = torch.export.export
    num_exports = 0
    first_has_started = threading.Event()

    def export_once_the_other_waits(*arguments, **options):
        nonlocal num_exports
        num_exports += 1
        first_has_started.set()
        wait_until(lambda: "Waiting for another process to convert relu" in caplog.text)
        return export(*arguments, **options)

    monkeypatch.setattr(torch.export, "export", export_once_the_other_waits)
    if not is_cached:
        monkeypatch.setattr(OpenVinoCache, "save", lambda *arguments: None)  # as on a full disk
    first, second = (ModelRunner(SPEC, Placement(CPU, "openvino")) for _ in range(2))
    second.runtime._compile_lock = threading.Lock()  # as in another process
    with ThreadPoolExecutor(1) as pool:
        first_runtimes = pool.submit(list_runtimes, first, 1)
        wait_until(first_has_started.is_set)
        assert list_runtimes(second, 1) == ["openvino"]
        assert first_runtimes.result() == ["openvino"]
    assert num_exports == (1 if is_cached else 2)


def test_model_is_converted_although_the_lock_cannot_be_created():
    cache_folder().mkdir(parents=True, exist_ok=True)
    (cache_folder() / LOCK_FOLDER).write_text("not a folder")
    assert list_runtimes(ModelRunner(SPEC, Placement(CPU, "openvino")), 1) == ["openvino"]


class Difference(nn.Module):
    def encode(self, items):
        return 2 * items, -items

    def forward(self, encodings):
        return encodings[0] - encodings[1], None


@pytest.mark.parametrize("succeeds", [True, False])
def test_pytorch_stands_in_until_a_conversion_has_ended(succeeds, caplog):
    spec, has_ended = ModelSpec("difference", Difference, "difference"), threading.Event()
    runner = ModelRunner(spec, Placement(CPU))
    runner.defer_conversions(lambda method, batch: has_ended)
    items = [np.array([1, 2], np.float32)]
    encodings, _ = runner.encode(items)
    assert runner.runtime.name.startswith("torch")
    if succeeds:
        other = ModelRunner(spec, Placement(CPU))
        other(other.encode(items)[0])
    has_ended.set()

    def has_settled():
        runner.encode(items)
        return runner.runtime.name.startswith("openvino") if succeeds else "stays in PyTorch" in caplog.text

    wait_until(has_settled)
    assert runner(encodings)[0].tolist() == [[3, 6]]


def test_command_converts_in_the_background(carphone, tmp_path):
    """A user's first three commands, with the defaults that conftest.py turns off. It belongs in `make test`."""

    def run(folder):
        arguments = ["extract", "tf_efficientnet_lite0", carphone, "--fps", "1", "-o", tmp_path / folder]
        environment = {**os.environ, "PYTHONWARNINGS": "error::ResourceWarning"}
        command = [sys.executable, "-m", "video_features", *arguments]
        result = subprocess.run(command, capture_output=True, text=True, check=True, env=environment)
        return result.stderr, load_features(tmp_path / folder)

    messages, first = run("first")
    assert "with PyTorch (first run)" in messages and "in the background" in messages and "Warning" not in messages
    assert first.record["runtime"]["timm"].startswith("torch")
    wait_until(lambda: list(cache_folder().glob("openvino/*/[!.]*/manifest.json")))
    messages, second = run("second")
    assert "Converting" not in messages and second.record["runtime"]["timm"].startswith("openvino")
    np.testing.assert_allclose(second.embeddings, first.embeddings, atol=1e-4 * np.abs(first.embeddings).max())
    messages, resumed = run("first")
    assert "1 skipped" in messages and resumed == first


@pytest.mark.slow
def test_no_call_of_a_loaded_extractor_converts(monkeypatch):
    monkeypatch.setattr("video_features.extraction.inference.model_host.FIRST_RUN_FRAMES", 1)
    monkeypatch.delattr(torch.export, "export")  # only another process can convert the model
    frames = np.random.default_rng(0).integers(0, 256, (2, 8, 8, 3), np.uint8)
    extractor = load(nn.Sequential(nn.AdaptiveAvgPool2d(1), nn.Flatten()), device="cpu", runtime="auto")

    def get_runtime():
        features = extractor.extract(frames, source_fps=1)
        np.testing.assert_allclose(features.embeddings, frames.mean((1, 2)) / 255, atol=1e-5)
        return features.record["runtime"]["module"].split()[0]

    assert get_runtime() == "torch"
    wait_until(lambda: list(cache_folder().glob("openvino/*/[!.]*/manifest.json")))
    wait_until(lambda: get_runtime() == "openvino")
