"""The GPU benchmark runs from a packed folder, saves its results as it goes, and reports what is missing."""

import json
import os
import subprocess
import sys
import time
import venv
from collections.abc import Iterable, Iterator
from dataclasses import asdict, replace
from functools import cache
from importlib import metadata
from itertools import islice
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock
from zipfile import ZipFile

import numpy as np
import pytest
import torch
from packaging.requirements import Requirement

sys.path.append(str(Path(__file__).parents[2] / "benchmarks"))
import gpu
import gpu_parts
import gpu_report
import stage_timing
from gpu_cases import CASES
from gpu_report import COLUMNS, THROUGHPUT_COLUMNS, Failure, Run, Throughput, Utilization
from model_cases import Case

from video_features.media import iter_frames
from video_features.media.video.nvdec import EXACT_CODECS
from video_features.models import registry
from video_features.runtimes.devices import Device

OFFLINE = """
import socket, sys

def refuse(event, details):
    if event == "socket.getaddrinfo" or (event == "socket.connect" and details[0].family != socket.AF_UNIX):
        raise ConnectionError(f"there is no network: {details}")

sys.addaudithook(refuse)
"""
# gpu.py starts a process for each part, which spends most of a trial on importing PyTorch. This one measures the parts
# in its arguments. It loads the other cases with weights that are all zero, and plans their extraction.
MEASURE_IN_ONE_PROCESS = """
import dataclasses, json, pathlib, sys
import gpu

gpu.unpack()
import torch
from gpu_cases import CASES, load_case, model_cases, prepare_settings, shrink_case
from gpu_parts import measure_part
from video_features import Video, plan

folder, measured = pathlib.Path(sys.argv[1]), sys.argv[2:]
parts = {part: [dataclasses.asdict(result) for result in measure_part(part, folder, "cpu")] for part in measured}
(folder / "parts.json").write_text(json.dumps(parts))

model_cases.synthetic_weights.tensor = lambda name, shape: torch.zeros(()).expand(shape).numpy()
for case in (shrink_case(case) for name, case in CASES.items() if name not in measured):
    load_case(case, folder, "cpu")
    video = Video(case.source(folder), end_seconds=case.end_seconds)
    (planned,) = plan(video, case.feature, **prepare_settings(case, folder, "cpu"))
    ((count, *_),) = planned.shapes[case.feature].values()
    assert count > 0, case.name
"""
# In place of gpu_parts.py: a machine, a part that ends, one that fails after a result, and one that never ends.
PARTS = """
import sys, time
part = sys.argv[1]
print('{"device": "%s"}' % sys.argv[3] if part == "machine" else '{"rows": 1}', flush=True)
if part == "raft":
    sys.exit(3)
time.sleep(60 * (part == "pwc"))
"""
RUN = Run("bf16", 0.0042, 8000, 2468, 1234, 49.4, {"decoding": 0.7, "the model": 0.2}, 1500, Utilization(0.15, 0))
TINY = Case(
    name="tiny",
    feature="timm",
    label="tiny",
    end_seconds=0.08,
    trial_seconds=0.08,
    settings={"model_name": "test_resnet", "batch_size": 2},
    checkpoints={"": ("timm", "test_resnet")},
)
encode_sample_once = cache(gpu_parts.encode_sample)


def required(name: str, extras: Iterable[str] = ()) -> set[str]:
    """Return a package, and all that pip installs with it."""
    found = {name}
    for each in map(Requirement, metadata.requires(name) or []):
        if each.marker is None or any(each.marker.evaluate({"extra": extra}) for extra in ("", *extras)):
            found |= required(each.name, each.extras)
    return found


def create_offline_python(folder: Path) -> Path:
    """Return an offline Python with only PyTorch, transformers and the packed requirements."""
    venv.create(folder, symlinks=True)
    (site,) = folder.glob("lib/*/site-packages")
    names = {*required("torchvision"), *required("transformers"), *gpu.PACKED_REQUIREMENTS} - {"nvidia-ml-py"}
    packages = map(metadata.distribution, names)
    tops = {file.parts[0]: package for package in packages for file in package.files or []}
    for top in tops.keys() - {"..", "__pycache__"}:
        (site / top).symlink_to(str(tops[top].locate_file(top)))
    (site / "offline.py").write_text(OFFLINE)
    (site / "offline.pth").write_text("import offline")
    return folder / "bin/python"


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("extent", ["one model", "every model"])
@pytest.mark.skipif(sys.platform != "linux", reason="the folder is for Linux")
def test_packed_folder_runs_offline(extent: str, tmp_path: Path) -> None:
    folder, results = tmp_path / "carried", tmp_path / "gpu.json"
    subprocess.run([sys.executable, gpu.__file__, "--pack", folder, "--packages", ""], check=True)
    environment = {**os.environ, "PYTHONPATH": "", "TORCH_HOME": str(tmp_path), "HF_HOME": str(tmp_path)}
    python = create_offline_python(tmp_path / "python")
    options = ["--device", "cpu", "--minutes", "600", "--results", results, "--only", "resnet18"]
    subprocess.run([python, folder / "benchmarks/gpu.py", *options], env=environment, cwd=tmp_path, check=True)
    parts = json.loads(results.read_text())["parts"]
    cases = []
    if extent == "every model":
        cases = ["pwc", "wavlm", "shots"]  # frames that are encoded first, audio, and a model whose raw output is kept
        command = [python, "-c", MEASURE_IN_ONE_PROCESS, tmp_path, *cases, *THROUGHPUT_COLUMNS]
        subprocess.run(command, env=environment, cwd=folder / "benchmarks", check=True)
        parts |= json.loads((tmp_path / "parts.json").read_text())
        assert [line["decoder"] for kind in THROUGHPUT_COLUMNS for line in parts[kind]] == ["cpu", "nvdec"] * 2
    for name in ("resnet18", *cases):
        (run,) = parts[name]
        assert run["difference"] < 1e-5 and min(run["alone"], run["decoding"], run["waits"]["decoding"]) > 0, name
    assert min(line["rows"] for lines in parts.values() for line in lines) > 0


@pytest.mark.long
@pytest.mark.slow
def test_long_run_is_compared_with_fp32(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(gpu_parts.TIMES_FOR_RUNS, "video", 1)
    modes = ["default", "fast", "fast, fp16"]
    default, fast, rounded = gpu_parts.measure_modes(TINY, tmp_path, "cpu", modes, run_seconds=0.2)
    assert isinstance(default, Run) and isinstance(fast, Run) and isinstance(rounded, Run)
    assert default.difference == fast.difference == 0, "a CPU has no TF32, and the resize filter is no error"
    assert 1e-5 < rounded.difference < 0.01, "fp16 has 11 bits"


def test_model_time_assumes_full_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    def seconds(calls: list[stage_timing.Call]) -> float:
        """8 s a pass, and a second for each value."""
        return sum(8 + np.size(inputs) for _, (inputs, _) in calls)

    monkeypatch.setattr(stage_timing, "time_model", seconds)
    workload = stage_timing.Workload()
    for batch_size, values in ((4, 10), (1, 10), (2, 3)):
        workload.add((print, ([np.zeros(values)] * batch_size, 4)))
    assert workload.seconds(passes=3) == 5 * (2 + 10) + 2 * (2 + 3)


@pytest.mark.slow
def test_results_are_saved_and_resumed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "gpu_parts.py").write_text(PARTS)
    monkeypatch.setattr(gpu, "__file__", str(tmp_path / "gpu.py"))
    monkeypatch.setattr(gpu, "PARTS", {"clip": 20, "raft": 20, "pwc": 1, "r21d": 1000})
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.setenv("PYTHONPATH", "")
    results = tmp_path / "gpu.json"

    def parts_after(only: list[str] | None, device: str) -> dict[str, Any]:
        assert gpu.measure(only, results, device, minutes=1) == (only == ["clip"])
        parts: dict[str, Any] = json.loads(results.read_text())["parts"]
        return parts

    assert parts_after(["clip"], "cpu") == parts_after(["clip"], "cuda:0") == {"clip": [{"rows": 1}]}
    assert parts_after(None, "cuda:0") == {
        "clip": [{"rows": 1}],
        "raft": [{"rows": 1}, {"error": "ended with exit status 3"}],
        "pwc": [{"rows": 1}, {"error": "did not end within 1 s"}],
    }
    printed = capfd.readouterr().out
    assert "Continue with --only r21d and --minutes 18" in printed and "--only raft,pwc" in printed
    with pytest.raises(SystemExit, match="give other --results"):
        parts_after(["clip"], "cpu")
    assert len(gpu.load_results(results)["parts"]) == 3, "the results of a GPU are not lost"


def test_the_cpu_does_not_pass_for_nvdec(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gpu_parts, "choose_device", lambda name: Device("cuda", 0))
    monkeypatch.setattr("video_features.media.video.video_track.create_gpu_decoder", lambda *given: None)
    (found,) = gpu_parts.measure_modes(TINY, tmp_path, "cuda:0", ["fp16, NVDEC"], run_seconds=0)
    assert isinstance(found, Failure) and "the GPU does not decode" in found.error


@pytest.fixture(scope="module")
def samples_folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("codecs")


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("count", "offset", "error"),
    [
        (None, 0, None),
        (None, 1, "the frame at 0.40 s differs from that of the CPU"),
        (30, 0, "the GPU and the CPU give different numbers of frames"),
    ],
)
def test_the_frames_of_each_codec_are_compared(
    count: int | None, offset: int, error: str | None, samples_folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def frames(source: Any) -> Iterator[Any]:
        for number, frame in enumerate(islice(iter_frames(source), count)):
            rgb = frame.rgb ^ (offset if number == 10 else 0)
            yield SimpleNamespace(seconds=frame.seconds, rgb=rgb)

    monkeypatch.setattr(gpu_parts, "iter_frames", frames)
    monkeypatch.setattr(gpu_parts, "encode_sample", encode_sample_once)
    found = list(gpu_parts.measure_decoding(samples_folder, "cpu", counts=[]))
    assert found == [Failure(error, codec) for codec in EXACT_CODECS if error]
    assert sys.platform != "linux" or os.sched_getscheduler(0) != os.SCHED_FIFO, "other processes would starve"


@pytest.mark.parametrize("difference", [0.026, float("nan")])
def test_wrong_embeddings_are_an_error(difference: float, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gpu_parts, "load_case", lambda *given, **settings: mock.Mock())
    monkeypatch.setattr(gpu_parts, "measure_mode", lambda *given: replace(RUN, difference=difference))
    _, failure = gpu_parts.measure_modes(CASES["resnet18"], tmp_path, "cpu", ["default"], run_seconds=0)
    assert isinstance(failure, Failure) and "more than 0.025" in failure.error


@pytest.mark.slow
def test_wheels_are_installed_or_rejected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gpu, "WHEELS", tmp_path)
    monkeypatch.setattr(gpu, "PACKAGES", tmp_path / "packages")
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.setenv("PYTHONPATH", "")
    with ZipFile(other := tmp_path / "carried-1-cp27-cp27m-win32.whl", "w") as wheel:
        wheel.writestr("carried.py", "")
        wheel.writestr("carried-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: carried\nVersion: 1\n")
        wheel.writestr("carried-1.dist-info/WHEEL", "Wheel-Version: 1.0\n")
        wheel.writestr("carried-1.dist-info/RECORD", "")
    with pytest.raises(SystemExit, match=f"pack a new folder with --python 3.{sys.version_info.minor}"):
        gpu.unpack()
    with pytest.raises(SystemExit, match="is not empty"):
        gpu.pack(tmp_path, [], "3.12")
    other.rename(tmp_path / "carried-1-py3-none-any.whl")
    gpu.unpack()
    subprocess.run([sys.executable, "-c", "import carried"], check=True)


def test_every_family_has_a_part() -> None:
    assert set(gpu.PARTS) == {*CASES, *THROUGHPUT_COLUMNS} and max(gpu.PARTS.values()) <= 600
    wanted = set(registry.names()) - {"ask", "caption", "embeddinggemma", "quality", "speech"}
    covered = {case.feature for case in CASES.values()}
    assert covered == wanted, "add `benchmarks` in tests/support/models/family_cases.py"
    with pytest.raises(SystemExit, match="unknown part resnet19; known parts: decoding, processes, resnet50"):
        gpu.parse_parts("clip,resnet19")


def test_cells_match_the_columns() -> None:
    expected = "bf16 | 8,000 | 2,468 | 1,234 | 49.4 | **0.50** | 15% | 0% | decoding, 70% | 1.5 GB | 4.2e-03"
    assert " | ".join(RUN.cells()) == expected and 1 + len(RUN.cells()) == len(COLUMNS)
    cells = Throughput("nvdec", 4, 2345.6, Utilization(0.02, 0.97)).cells()
    assert cells == ["nvdec", "4", "2,346", "2%", "97%"]
    assert {len(cells)} == set(map(len, THROUGHPUT_COLUMNS.values()))


def test_section_lists_missing_parts(tmp_path: Path) -> None:
    document = tmp_path / "measurements.md"
    document.write_text("Before\n{}\nNot measured yet\n{}\nAfter\n".format(*gpu_report.MARKERS), encoding="utf-8")
    machine = {"device": "NVIDIA H200 (cuda:0)", "machine": "a processor"}
    parts = {"clip": [asdict(RUN), asdict(Failure("out of memory", "fp16"))], "decoding": [{"error": "no time"}]}
    gpu_report.write({"machine": machine, "days": ["2026-01-02"], "parts": parts}, document)
    text = document.read_text(encoding="utf-8")
    assert text.startswith("Before\n") and text.endswith("\nAfter\n") and "Not measured yet" not in text
    assert "NVIDIA H200 (cuda:0); a processor; 2026-01-02." in text and "| clip ViT-B/32 | bf16 | 8,000 |" in text
    assert (
        "- clip fp16: out of memory\n- decoding: no time\n" in text
        and "- not measured: resnet50, resnet18, r21d" in text
    )
    assert gpu_report.MARKERS[0] in gpu_report.DOCUMENT.read_text(encoding="utf-8")


def test_gpu_utilization_is_sampled(monkeypatch: pytest.MonkeyPatch) -> None:
    nvml = SimpleNamespace(
        nvmlInit=lambda: None,
        nvmlDeviceGetHandleByUUID={"GPU-5e": 2}.__getitem__,
        nvmlDeviceGetUtilizationRates=lambda gpu: SimpleNamespace(gpu=75, memory=40),
        nvmlDeviceGetDecoderUtilization=lambda gpu: [15, 167_000],  # percent, and the microseconds of a sample
    )
    monkeypatch.setitem(sys.modules, "pynvml", nvml)
    monkeypatch.setattr(torch.cuda, "get_device_properties", lambda: SimpleNamespace(uuid="5e"))
    with gpu_parts.sample_utilization("cuda") as samples:
        while len(samples) < 2:
            time.sleep(0.01)
    assert gpu_parts.mean_utilization(samples) == Utilization(0.75, 0.15)
    with gpu_parts.sample_utilization("cpu") as samples:
        pass
    assert gpu_parts.mean_utilization(samples) == Utilization(None, None)
