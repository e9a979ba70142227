"""A run that succeeds in PyTorch also succeeds if its conversion to OpenVINO is slow, is killed or cannot be cached."""

import errno
import os
import shutil
import sys
from pathlib import Path

import numpy as np
import openvino
import pytest
from torch import nn

from support.models.troubled_conversion import check_colors, write_model_and_videos
from support.running import extract_all
from video_features.extraction import WithHead
from video_features.runtimes.base import ModelSpec, Placement
from video_features.runtimes.devices import CPU
from video_features.runtimes.model_runner import ModelRunner
from video_features.runtimes.openvino import OpenVinoRuntime
from video_features.storage.atomic_write import temporary_path
from video_features.storage.caches.disk_cache import cache_folder
from video_features.storage.locks.file_lock import file_lock

pytestmark = pytest.mark.parametrize("runtime", ["openvino"], indirect=True)


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def empty_cache(tmp_path, monkeypatch):
    monkeypatch.setenv("TORCH_HOME", str(tmp_path / "torch"))


def build_sum():
    layer = nn.Linear(2, 1, bias=False)
    nn.init.ones_(layer.weight)
    return WithHead(layer, None)


def run_sum(runner=None):
    runner = runner or ModelRunner(ModelSpec("sum", build_sum, "sum"), Placement(CPU))
    assert runner([np.array([1, 2], np.float32)], 1)[0].tolist() == [[3]]
    return runner


def list_entries():
    return list(cache_folder().glob("openvino/*/*"))


@pytest.mark.slow
@pytest.mark.parametrize("devices", ["cpu", pytest.param("cpu,cpu", marks=pytest.mark.sweep)])
def test_run_continues_in_pytorch_if_converting_kills_the_worker(devices, tmp_path, caplog):
    model, videos = write_model_and_videos(tmp_path, while_converting="os._exit(9)")
    check_colors(extract_all(videos, model, device=None, devices=devices), "torch")
    (warning,) = caplog.messages
    assert "to OpenVINO killed the worker" in warning and 'runtime="torch"' in warning


KILL_WHILE_COMPILING = """
import multiprocessing, openvino
if multiprocessing.parent_process() and os.path.exists(FOLDER + "/small_node"):
    openvino.Core.compile_model = lambda *arguments: os.kill(os.getpid(), 9)
"""


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.skipif(os.name != "posix", reason="needs SIGKILL")
def test_run_continues_in_pytorch_if_a_cached_model_does_not_fit(tmp_path):
    model, videos = write_model_and_videos(tmp_path, while_converting="pass")
    model.write_text(model.read_text() + KILL_WHILE_COMPILING)
    check_colors(extract_all(videos, model, "first", isolate=True), "openvino")
    (tmp_path / "small_node").touch()
    check_colors(extract_all(videos, model, "second", isolate=True), "torch")


@pytest.mark.long
@pytest.mark.slow
def test_conversion_that_hangs_is_abandoned(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr("video_features.runner.engines.process_executor.MAX_CONVERSION_SECONDS", 0)
    model, videos = write_model_and_videos(tmp_path, while_converting="time.sleep(3600)")
    check_colors(extract_all(videos, model, isolate=True, stall_limit_seconds=8), "torch")
    (warning,) = caplog.messages
    assert "took more than 8 s" in warning


@pytest.mark.long
@pytest.mark.slow
def test_conversion_counts_against_no_limit(tmp_path, caplog):
    model, videos = write_model_and_videos(tmp_path, while_converting="time.sleep(9)")
    check_colors(extract_all(videos, model, time_limit_seconds=8, stall_limit_seconds=8), "openvino")
    assert caplog.messages == []


def test_wait_for_a_hanging_process_ends(empty_cache, monkeypatch):
    run_sum()
    shutil.rmtree(cache_folder() / "openvino")
    (lock,) = cache_folder().glob("locks/*-*.lock")
    monkeypatch.setattr("video_features.runtimes.openvino_cache.MAX_WAIT_SECONDS", 0)
    with file_lock(lock):
        assert run_sum().runtime.name.startswith("openvino")


def test_conversion_removes_what_a_killed_one_has_left(empty_cache):
    partial = temporary_path(cache_folder() / "openvino/other_model/shape")
    partial.mkdir(parents=True)
    (partial / "network.bin").write_bytes(b"half")
    run_sum()
    assert not partial.exists() and len(list_entries()) == 1


@pytest.mark.parametrize("fault", ["no room", "failed write", "truncated graph"])
def test_full_disk_is_named(fault, empty_cache, monkeypatch, caplog):
    def save_model(model, xml, **options):
        xml.write_text('<?xml version="1.0"?>\n<net')
        if fault == "failed write":
            raise RuntimeError("basic_ios::clear: iostream error")

    if fault == "no room":
        full = shutil.disk_usage(".")._replace(free=4096)
        monkeypatch.setattr(shutil, "disk_usage", lambda path: full)
    else:
        monkeypatch.setattr(openvino, "save_model", save_model)
    run_sum()
    (warning,) = caplog.messages
    assert "full" in warning.rpartition("cached")[2]
    assert list_entries() == []


@pytest.mark.parametrize("error", [MemoryError(), RuntimeError("std::bad_alloc"), OSError(errno.EIO, "I/O error")])
def test_intact_entry_survives_an_error_while_loading(error, empty_cache, monkeypatch, caplog):
    def fail(self, xml):
        raise error

    run_sum()
    (entry,) = list_entries()
    (entry / "original").touch()
    monkeypatch.setattr(OpenVinoRuntime, "_compile_file", fail)
    run_sum()
    assert (entry / "original").exists()
    (warning,) = caplog.messages
    assert "cannot be loaded" in warning


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
@pytest.mark.parametrize(("mount", "is_mapped"), [("ext4", True), ("nfs4", False), ("wekafs", False)])
def test_weights_are_mapped_only_on_a_local_disk(mount, is_mapped, empty_cache, monkeypatch):
    monkeypatch.setattr("video_features.storage.mounts.get_mount_type", lambda path: mount)
    run_sum()
    runner = run_sum()
    (entry,) = list_entries()
    assert (os.path.realpath(entry) in Path("/proc/self/maps").read_text()) == is_mapped
    shutil.rmtree(entry)
    run_sum(runner)
