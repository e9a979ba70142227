"""The setting `workers` on one machine, and when a run adds or suggests more."""

import logging
from contextlib import ExitStack, nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import numpy as np
import pytest

from support.running import run_cli
from video_features import SettingsError, extract
from video_features.runner import worker_advice
from video_features.runner.engines.base import Observer, Usage
from video_features.runner.engines.process_executor import ProcessExecutor
from video_features.runner.job import Job
from video_features.runner.request import Request
from video_features.runtimes.devices import Device
from video_features.settings import RunSettings

pytestmark = pytest.mark.usefixtures("installed_families")

FRAMES = np.zeros((1, 4, 4, 3), np.uint8)


@pytest.mark.parametrize(
    ("settings", "cause"), [({"workers": 1, "devices": "cuda:0,cuda:1"}, "workers=2"), ({"workers": 999}, "at most")]
)
def test_impossible_numbers_are_refused(settings, cause):
    with pytest.raises(SettingsError, match=cause):
        extract(FRAMES, "colour", source_fps=1, **settings)


def test_workers_that_would_print_suggest_a_format_that_works(bikes):
    arguments = ["feature_type=colour", f"video_paths={bikes}", "workers=2", "dry_run=true"]
    refused = run_cli(*arguments)
    assert refused.exit_code == 2 and "on_extraction=numpy" in refused.output
    assert run_cli(*arguments, "on_extraction=numpy").exit_code == 0


@pytest.mark.parametrize(
    ("videos", "busy", "cores_used", "gigabytes", "expected"),
    [
        (100, 0.01, 1, 128, 16),  # a worker per core
        (100, 0.01, 4, 128, 4),
        (100, 0.2, 1, 128, 5),  # enough to occupy the model
        (100, 0.01, 1, 12, 3),
        (100, 0.01, 1, 6, None),
        (100, 0.01, 14, 128, None),
        (100, 0.8, 1, 128, None),
        (20, 0.01, 1, 128, None),  # nearly done
    ],
)
def test_advice_on_16_cores(videos, busy, cores_used, gigabytes, expected, monkeypatch, caplog):
    """Each video takes a second, of which the model is `busy` for a part."""
    job = Job(Request.from_settings("colour", {"source_fps": 1}, [FRAMES.copy() for _ in range(videos)]))
    observer = Observer()
    advice = worker_advice.WorkerAdvice(job.prepared, observer, Mock(), ExitStack())
    monkeypatch.setattr(worker_advice, "available_cpus", lambda: 16)
    monkeypatch.setattr(worker_advice, "machine_memory", lambda: gigabytes * 10**9)
    monkeypatch.setattr(worker_advice, "time", SimpleNamespace(monotonic=iter(range(videos)).__next__))
    caplog.set_level(logging.INFO)
    caplog.clear()
    for count in range(1, videos):
        observer.timed({"network": busy})
        observer.cpu_seconds += cores_used
        advice.update(count)
    assert [f"workers={expected} " in message for message in caplog.messages] == ([True] if expected else [])


GB = 10**9


@pytest.fixture
def advise_on_gpus(monkeypatch, caplog):
    """Return (the added workers, the messages) for 100 videos of a second, with a worker on each GPU of 24 GB."""

    def advise(
        *,
        limit=None,
        free=(22,),
        peak=1,
        busy=0.01,
        timer=0.6,
        total=100,
        may_add=True,
        is_built_in=True,
        exclusive=(),
        locked=(),
        streams=(),
    ):
        names = [f"cuda:{index}" for index in range(len(free))]
        prepared = SimpleNamespace(
            devices=[Device("cuda", index) for index in range(len(free))],
            run=RunSettings(devices=tuple(names), memory_limit=limit),
            inputs=SimpleNamespace(total=total),
            request=SimpleNamespace(may_add_workers=may_add),
            context=SimpleNamespace(extractors=[Mock(all_streams=lambda: streams)]),
        )
        replacements = {
            "available_cpus": lambda: 32,
            "machine_memory": lambda: 128 * GB,
            "time": SimpleNamespace(monotonic=iter(range(100)).__next__),
            "get_total_bytes": lambda gpu: 24 * GB,
            "get_free_bytes": lambda gpu: free[gpu.index] * GB,
            "list_exclusive_gpus": lambda: exclusive,
            "try_locking_gpu": lambda gpu: nullcontext(str(gpu) not in locked),
            "UtilizationMeter": lambda gpus: Mock(stop=lambda: busy),
            "has_built_in_models": lambda extractor: is_built_in,
        }
        for name, replacement in replacements.items():
            monkeypatch.setattr(worker_advice, name, replacement)
        observer, executor = Observer(), Mock(ProcessExecutor, is_loading=False)
        advice = worker_advice.WorkerAdvice(prepared, observer, executor, ExitStack())
        caplog.set_level(logging.INFO)
        for count in range(1, 100):
            observer.timed({"network": timer})  # it also counts waiting for the GIL
            observer.add_usage(Usage(cpu_seconds=1, peak_gpu_bytes=peak * GB))
            advice.update(count)
        return [call.args[0] for call in executor.add_workers.call_args_list], caplog.messages

    return advise


@pytest.mark.parametrize(
    ("situation", "expected"),
    [
        ({}, [0] * 7),
        ({"total": None}, [0] * 7),
        ({"peak": 4, "free": [19]}, [0] * 2),  # each needs 1.5 × 4 GB and a context
        ({"busy": 0.25}, [0] * 3),
        ({"limit": 40 * GB}, [0] * 2),  # three times the user's memory limit fit into 128 GB
        ({"free": [22, 7]}, [0, 1, 0, 1, 0, 0, 0, 0, 0]),
        ({"free": [22, 22], "exclusive": ["cuda:0"]}, [1] * 7),
    ],
)
def test_workers_are_added_once_and_their_shares_fit(advise_on_gpus, situation, expected):
    (added,), (message,) = advise_on_gpus(**situation)
    assert added.devices == [f"cuda:{index}" for index in expected] and "workers chooses" in message
    peak, free = situation.get("peak", 1) * GB, situation.get("free", [22])
    for index in set(expected):
        share = added.gpu_bytes[f"cuda:{index}"]
        assert share >= 1.5 * peak and (1 + expected.count(index)) * (share + GB) <= free[index] * GB + peak


@pytest.mark.parametrize("may_add", [True, False])
@pytest.mark.parametrize(
    "situation",
    [
        {"busy": 0.8, "timer": 0.01},
        {"busy": None},
        {"free": [2]},
        {"exclusive": ["cuda:0"]},
        {"locked": ["cuda:0"]},
        {"total": 20},
    ],
    ids=str,
)
def test_gpu_without_room_gets_neither_workers_nor_advice(advise_on_gpus, situation, may_add):
    assert advise_on_gpus(**situation, may_add=may_add) == ([], [])


@pytest.mark.parametrize(
    "situation", [{"may_add": False}, {"is_built_in": False}, {"busy": None, "timer": 0.01}], ids=str
)
def test_advice_has_the_number_that_would_have_been_added(advise_on_gpus, situation):
    added, (message,) = advise_on_gpus(**situation)
    assert added == [] and "workers=8 " in message


@pytest.mark.parametrize(("feature", "grows"), [("raft", False), ("i3d", False), ("pwc", True)])
def test_model_that_could_switch_to_tiles_gets_no_added_workers(advise_on_gpus, feature, grows):
    (extractor,) = Request.from_settings(feature, {}).build_extractors(is_dry_run=True)
    added, _ = advise_on_gpus(streams=extractor.all_streams())
    assert bool(added) == grows


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ("", True),
        ("--workers 2", False),
        ("--devices cuda:0", False),
        ("--device cuda:0", False),
        ("--shard 1/2", False),
    ],
)
def test_only_a_command_without_a_chosen_number_may_add_workers(options, expected, monkeypatch):
    run_and_report = Mock(return_value=0)
    monkeypatch.setattr("video_features.cli.runs.gpu_placement.assign_gpu_processes", lambda are_small: ["cuda:0"])
    monkeypatch.setattr("video_features.cli.runs.extract.run_and_report", run_and_report)
    assert run_cli("extract", "resnet", "videos", "--isolate", *options.split()).exit_code == 0
    assert run_and_report.call_args.args[0].may_add_workers == expected
