"""A model is converted to OpenVINO at its first batch. Only an extractor from `load` does not wait for that."""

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

from support.platforms import is_older
from support.waiting import wait_until
from video_features import load, load_features
from video_features.extraction import WithHead
from video_features.runtimes.base import ModelSpec, Placement
from video_features.runtimes.devices import CPU
from video_features.runtimes.model_runner import ModelRunner
from video_features.runtimes.openvino_cache import LOCK_FOLDER, OpenVinoCache
from video_features.storage.caches.disk_cache import cache_folder

pytestmark = pytest.mark.parametrize("runtime", ["openvino"], indirect=True)

SPEC = ModelSpec("relu", lambda: WithHead(nn.ReLU(), None), "relu")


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


def test_only_the_first_run_converts(monkeypatch):
    assert list_runtimes(ModelRunner(SPEC, Placement(CPU)), 2) == ["openvino", "openvino"]
    monkeypatch.delattr(torch.export, "export")
    assert list_runtimes(ModelRunner(SPEC, Placement(CPU)), 1) == ["openvino"]


def load_mean_color(runtime="auto"):
    return load(nn.Sequential(nn.AdaptiveAvgPool2d(1), nn.Flatten()), device="cpu", runtime=runtime)


def get_runtime(extractor):
    """Return the runtime of one call of `load_mean_color`'s extractor, whose results must be right."""
    frames = np.random.default_rng(0).integers(0, 256, (2, 8, 8, 3), np.uint8)
    features = extractor.extract(frames, source_fps=1)
    np.testing.assert_allclose(features.embeddings, frames.mean((1, 2)) / 255, atol=1e-5)
    return features.record["runtime"]["module"].split()[0]


@pytest.mark.parametrize(("setting", "variable"), [("openvino", "0"), ("auto", "1")])
def test_loaded_extractor_can_be_asked_to_wait(setting, variable, monkeypatch):
    monkeypatch.setenv("VIDEO_FEATURES_CONVERT_FIRST", variable)
    assert get_runtime(load_mean_color(setting)) == "openvino"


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


def test_no_process_is_started_if_the_cache_is_not_writable(caplog):
    cache_folder().parent.mkdir(parents=True)
    cache_folder().write_text("not a folder")
    runner = ModelRunner(SPEC, Placement(CPU))
    runner.defer_conversions(lambda method, batch: pytest.fail("the conversion could not be saved"))
    assert list_runtimes(runner, 2) == ["torch", "torch"]
    assert caplog.text.count("the cache is not writable") == 1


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


def test_second_command_uses_the_conversion_of_the_first(carphone, synthetic_checkpoint, tmp_path):
    """A user's first three commands, with the defaults that conftest.py turns off. It belongs in `make test`."""
    weights = synthetic_checkpoint("resnet", "resnet18")
    filters = "error::ResourceWarning"
    if is_older("torch", "2.14"):  # torch.distributed may leave a temporary folder to the garbage collector
        filters += ",ignore:Implicitly cleaning up"

    def run(folder):
        arguments = ["extract", "resnet18", carphone, "--weights", weights, "--fps", "1", "-o", tmp_path / folder]
        environment = {**os.environ, "PYTHONWARNINGS": filters}
        command = [sys.executable, "-m", "video_features", *arguments]
        result = subprocess.run(command, capture_output=True, text=True, check=True, env=environment)
        return result.stderr, load_features(tmp_path / folder)

    messages, first = run("first")
    assert messages.count("Converting") == 1 and "Warning" not in messages
    messages, second = run("second")
    assert "Converting" not in messages and second.record["runtime"]["resnet"].startswith("openvino")
    np.testing.assert_allclose(second.embeddings, first.embeddings, atol=1e-4 * np.abs(first.embeddings).max())
    messages, resumed = run("first")
    assert "1 skipped" in messages and resumed == first


@pytest.mark.long
@pytest.mark.slow
def test_loaded_extractors_convert_in_one_announced_process(monkeypatch, caplog):
    caplog.set_level(logging.INFO, "video_features")
    monkeypatch.delattr(torch.export, "export")  # only another process can convert the model
    first, second = load_mean_color(), load_mean_color()
    assert get_runtime(first) == "torch"
    wait_until(lambda: get_runtime(second) == "openvino")
    wait_until(lambda: get_runtime(first) == "openvino")
    assert caplog.text.count("in a process that may outlive your program") == 1
