"""Runtimes: selection, agreement of results, the disk cache, and fallbacks."""

import copy
import json
import logging
import os
import re
import subprocess
import sys
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from openvino import Core
from torch import Tensor, nn

from support.media.media_files import write_video
from support.models.cores import get_runner
from video_features import OutputError, SettingsError, WeightsError, extract, load
from video_features.extraction import WithHead
from video_features.runtimes import openvino, openvino_export
from video_features.runtimes.base import ModelSpec, Placement
from video_features.runtimes.devices import Device
from video_features.runtimes.model_runner import ModelRunner, create_runtime, resolve_runtime
from video_features.runtimes.openvino import OpenVinoRuntime
from video_features.runtimes.pytorch import TorchRuntime, to_channels_last
from video_features.runtimes.thread_pools import plan_concurrency
from video_features.storage.caches.disk_cache import cache_folder, short_hash

CPU = Placement(Device("cpu"))
LITE0 = {"model": "tf_efficientnet_lite0"}
NEEDS_BF16 = pytest.mark.skipif("BF16" not in openvino.cpu_capabilities(), reason="this CPU has no bf16 instructions")


class UnequalSides(nn.Module):
    """A model that counts passes and has outputs of two sizes: (B, 3) → (B, 2) features, (B, 1) logits."""

    def __init__(self, passes: list[int] | None = None) -> None:
        super().__init__()
        self.weights = nn.Linear(3, 2)
        self.passes = [] if passes is None else passes

    def forward(self, batch: Tensor) -> tuple[Tensor, Tensor]:
        self.passes.append(len(batch))
        features = self.weights(batch)
        return features, features.sum(dim=1, keepdim=True)

    def encode(self, batch: Tensor) -> tuple[Tensor, Tensor]:
        return batch * 2, batch.sum(dim=1)


class FirstAndLast(nn.Module):
    """A model with three inputs that ignores the second: (B, 3) each → (B, 3)."""

    def forward(self, batch: tuple[Tensor, Tensor, Tensor]) -> tuple[Tensor, None]:
        first, _, last = batch
        return first.float() / 2 + last, None


class Untraceable(nn.Module):
    """A model that cannot be traced, because its control flow depends on the data."""

    def forward(self, batch: Tensor) -> tuple[Tensor, None]:
        return batch.flip(1) if batch.sum() > 0 else batch, None


def spec(model: Callable[[], nn.Module], key: str = "") -> ModelSpec:
    return ModelSpec("sides", model, key or f"{model}")


def placement(runtime: str) -> Placement:
    return replace(CPU, runtime=runtime)


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_auto_takes_openvino_on_a_cpu(runtime: str) -> None:
    assert isinstance(create_runtime(spec(UnequalSides), CPU), OpenVinoRuntime)
    assert isinstance(create_runtime(spec(UnequalSides), replace(CPU, precision="fp16")), TorchRuntime)


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
@pytest.mark.parametrize("approximate", ["none", "tanh"])
def test_gelu_matches_pytorch(runtime: str, approximate: str) -> None:
    model, batch = nn.GELU(approximate), torch.cat([torch.linspace(-12, 12, 241), torch.tensor([-1e15, 1e15])])[None]
    run = ModelRunner(spec(lambda: WithHead(model, None), f"gelu {approximate}"), CPU)
    found, _ = run(list(batch.numpy()))
    assert run.runtime.name.startswith("openvino")
    np.testing.assert_allclose(found, model(batch.double()), rtol=1e-6, atol=1e-6)


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_conversion_leaves_stack_traces_on_for_the_user(runtime: str) -> None:
    run = ModelRunner(spec(lambda: WithHead(nn.ReLU(), None), "stack traces"), CPU)
    run([np.ones(3, np.float32)])
    assert run.runtime.name.startswith("openvino")
    graph = torch.export.export(FirstAndLast(), (tuple(torch.ones(3, 1, 3)),)).graph
    assert any("first.float() / 2" in (node.stack_trace or "") for node in graph.nodes)


class ResizedPositions(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.positions = nn.Parameter(torch.randn(1, 2, 4, 13))

    def forward(self, batch: Tensor) -> tuple[Tensor, None]:
        resize = partial(nn.functional.interpolate, mode="bicubic", antialias=True)
        return resize(batch + resize(self.positions, size=(7, 9)), scale_factor=0.6), None


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_antialiased_resizing_matches_pytorch(runtime: str) -> None:
    model, batch = ResizedPositions(), torch.randn(1, 2, 7, 9)
    run = ModelRunner(spec(lambda: model), CPU)
    found, _ = run(list(batch.numpy()))
    assert run.runtime.name.startswith("openvino")
    np.testing.assert_allclose(found, model(batch)[0], atol=1e-5)


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_bf16_needs_cpu_support(runtime: str, monkeypatch: pytest.MonkeyPatch) -> None:
    bf16 = replace(CPU, precision="bf16")
    monkeypatch.setattr(openvino, "cpu_capabilities", lambda: ["FP32", "INT8", "BF16", "BIN"])
    assert {resolve_runtime(bf16), resolve_runtime(replace(bf16, runtime="openvino"))} == {"openvino"}
    monkeypatch.setattr(openvino, "cpu_capabilities", lambda: ["FP32", "INT8", "BIN"])
    for name in ("auto", "openvino"):
        with pytest.raises(
            SettingsError, match=r'precision="bf16" needs a CPU with bf16 instructions \(AVX-512 BF16 or AMX'
        ):
            load("timm", **LITE0, runtime=name, precision="bf16", device="cpu")
    with pytest.raises(SettingsError, match='precision="bf16" needs a CPU'):  # raised before any process starts
        extract("a.mp4", "timm", **LITE0, precision="bf16", devices=["cpu", "cpu"])
    assert resolve_runtime(replace(bf16, runtime="torch")) == "torch"


@NEEDS_BF16
@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_bf16_rounds_the_factors_of_products(runtime: str) -> None:
    torch.manual_seed(0)
    model, batch = nn.Linear(512, 64), torch.randn(4, 512)
    run = ModelRunner(spec(lambda: WithHead(model, None), "bf16"), replace(CPU, precision="bf16"))
    found, _ = run(list(batch.numpy()))
    with torch.inference_mode():
        exact = model(batch).numpy()
    difference = np.abs(found - exact).max() / np.abs(exact).max()
    assert run.runtime.name.endswith(" bf16 on cpu") and found.dtype == np.float32
    assert 1e-4 < difference < 2e-2, "bf16 has 8 bits: a relative rounding error of at most 2^-9 in each factor"


@pytest.mark.skipif(not openvino.IS_X86, reason="only x86 uses the rewrite")
def test_large_batch_of_grid_sample_stays_dynamic_when_compiled() -> None:
    class Sampler(nn.Module):
        def forward(self, inputs: list[Tensor]) -> Tensor:
            return nn.functional.grid_sample(*inputs, align_corners=True)

    rng = np.random.default_rng(0)
    inputs = [rng.standard_normal(shape, np.float32) for shape in ((300, 1, 5, 7), (300, 1, 9, 2))]
    model, (expected,) = openvino_export.export_to_openvino(Sampler(), "forward", inputs, inputs)
    openvino_export.prevent_unrolled_sampling(model)
    compiled = Core().compile_model(model, "CPU", {"INFERENCE_PRECISION_HINT": "f32"})
    nodes = {node.get_rt_info()["layerType"].astype(str): node for node in compiled.get_runtime_model().get_ops()}
    assert nodes["GridSample"].get_input_partial_shape(0)[0].is_dynamic
    assert compiled(inputs)[0] == pytest.approx(expected, abs=1e-5)


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_grid_sample_of_constant_maps_is_converted(runtime: str) -> None:
    maps, grid = torch.rand(100, 1, 5, 7), torch.rand(1, 100, 1, 9, 2)

    class LookupTable(nn.Module):
        def forward(self, batch: Tensor) -> tuple[Tensor, None]:
            return nn.functional.grid_sample(maps, batch[0], align_corners=True).view(1, -1), None

    run = ModelRunner(spec(LookupTable), placement(runtime))
    assert run(list(grid.numpy()))[0] == pytest.approx(LookupTable()(grid)[0].numpy(), abs=1e-5)
    assert run.runtime.name.startswith("openvino")


def test_auto_takes_torch_where_openvino_is_not_installed() -> None:
    assert isinstance(create_runtime(spec(UnequalSides), CPU), TorchRuntime)
    with pytest.raises(SettingsError, match=r"needs an extra, \[openvino\]"):
        load("timm", **LITE0, runtime="openvino")
    with pytest.raises(SettingsError, match='runtime="openvino" needs an extra'):  # raised before any process starts
        extract("a.mp4", "timm", **LITE0, runtime="openvino", devices=["cpu", "cpu"])


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_openvino_rejects_unsupported_placements(runtime: str) -> None:
    with pytest.raises(SettingsError, match='computes in fp32 or bf16; precision="fp16" needs runtime="torch"'):
        load("timm", **LITE0, runtime="openvino", precision="fp16")
    with pytest.raises(SettingsError, match="unknown runtime 'openvin': did you mean openvino"):
        load("timm", **LITE0, runtime="openvin")
    with pytest.raises(
        SettingsError, match='runtime="openvino" is for the CPU, and the device is mps; use device="cpu"'
    ):
        resolve_runtime(Placement(Device("mps"), "openvino"))


@pytest.mark.slow
@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
@pytest.mark.parametrize(  # sizes: to which a batch is padded; `torch.compile` takes seconds for each
    ("name", "sizes"), [("openvino", (None, 5, 8)), ("compile", (8,))]
)
def test_all_runtimes_match_torch(
    runtime: str,
    name: str,
    sizes: tuple[int | None, ...],
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # The model is traced, but no C++ is generated: that takes half a minute.
    monkeypatch.setattr(torch, "compile", partial(torch.compile, backend="aot_eager"))
    torch.manual_seed(0)
    model = UnequalSides()
    plain, other = (ModelRunner(spec(lambda: model, "agree"), placement(choice)) for choice in ("torch", name))
    batch = torch.randn(5, 3).numpy()
    with caplog.at_level(logging.WARNING):
        for size in sizes:
            for expected, found in zip(plain(batch, size), other(batch, size), strict=True):
                assert expected is not None and found is not None and expected.shape == found.shape
                assert np.allclose(expected, found, rtol=1e-5, atol=1e-6) and found.any()
            if name == "compile":  # another method takes seconds, too
                continue
            codes, _ = other.encode(batch, size)
            assert len(codes) == 5
            for row, (doubled, total) in zip(batch, codes, strict=True):
                assert np.allclose(doubled, row * 2) and np.allclose(total, row.sum(), atol=1e-6)
    assert not [record for record in caplog.records if record.name.startswith("video_features")]


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_openvino_takes_inputs_of_several_types_also_unused_ones(runtime: str) -> None:
    inputs = [[np.full(3, 5 + k, np.uint8), np.zeros(3, np.float32), np.full(3, k, np.float32)] for k in range(2)]
    model = create_runtime(spec(FirstAndLast), CPU)
    found, _ = model.forward(inputs)
    assert found.tolist() == [[2.5] * 3, [4] * 3]
    assert model.name.startswith("openvino")


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_openvino_takes_clips(runtime: str) -> None:
    torch.manual_seed(0)
    pooled = nn.MaxPool3d(2, ceil_mode=True), nn.AdaptiveAvgPool3d(1), nn.Flatten()
    model = WithHead(nn.Sequential(nn.Conv3d(3, 8, 3, padding=1), nn.BatchNorm3d(8), nn.ReLU(), *pooled).eval(), None)
    clips = torch.randn(2, 3, 5, 12, 12)
    run = ModelRunner(spec(lambda: model, "clips"), CPU)
    features, _ = run(clips.numpy())
    assert np.allclose(features, model(clips)[0].detach(), atol=1e-5) and run.runtime.name.startswith("openvino")


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
@pytest.mark.parametrize(("name", "who"), [("openvino", "OpenVINO"), ("compile", "torch.compile")])
def test_unsupported_model_falls_back_to_torch_with_one_warning(
    runtime: str, name: str, who: str, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    def no_compiler(model: object) -> Callable[[Tensor], Tensor]:
        def fail(batch: Tensor) -> Tensor:
            raise RuntimeError("no C++ compiler")

        return fail

    monkeypatch.setattr(torch, "compile", no_compiler)
    run = ModelRunner(spec(Untraceable), placement(name))
    batch = np.arange(6, dtype=np.float32).reshape(2, 3)
    for _ in range(2):
        assert run(batch)[0].tolist() == batch[:, ::-1].tolist()
    (warning,) = (record.getMessage() for record in caplog.records)
    assert warning.startswith(f"sides: {who} cannot run the model (") and "torch" in run.runtime.name


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_converted_model_is_cached_and_not_rebuilt(runtime: str, caplog: pytest.LogCaptureFixture) -> None:
    built: list[nn.Module] = []

    def build() -> nn.Module:
        torch.manual_seed(len(built))
        built.append(UnequalSides())
        return built[-1]

    batch = np.random.default_rng(0).standard_normal((1, 3), np.float32)
    with caplog.at_level(logging.INFO):
        first = ModelRunner(spec(build, "kept"), CPU)(batch)
        again = ModelRunner(spec(build, "kept"), CPU)(batch)
    assert caplog.messages == ["Converting sides to OpenVINO for inputs of 1×3 (first run only)"]
    assert len(built) == 1 and np.array_equal(first[0], again[0])
    other = ModelRunner(spec(build, "another model"), CPU)(batch)
    assert len(built) == 2 and not np.allclose(first[0], other[0])
    ModelRunner(spec(build, "kept"), CPU)(np.ones((2, 3), np.float32))  # a new shape needs a new conversion
    assert len(built) == 3


@NEEDS_BF16
@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_a_large_error_of_bf16_is_not_taken_for_a_wrong_conversion(
    runtime: str, caplog: pytest.LogCaptureFixture
) -> None:
    torch.manual_seed(0)
    model, halves = nn.Linear(512, 4, bias=False), torch.randn(4, 256)
    with torch.no_grad():  # the two halves of a row cancel, except for a hundredth
        model.weight[:, 256:] = -model.weight[:, :256]
    batch = torch.cat([halves, halves + 0.01 * torch.randn(4, 256)], dim=1)
    exact = model(batch).detach().numpy()
    run = ModelRunner(spec(lambda: WithHead(model, None), "cancels"), replace(CPU, precision="bf16"))
    difference = np.abs(run(list(batch.numpy()))[0] - exact).max() / np.abs(exact).max()
    assert 0.1 < difference < 1 and run.runtime.name.startswith("openvino") and not caplog.records


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
@pytest.mark.parametrize("damage", ["network.bin", "manifest.json is missing"])
def test_damaged_conversion_is_redone(runtime: str, damage: str, caplog: pytest.LogCaptureFixture) -> None:
    model, batch = UnequalSides(), np.random.default_rng(0).standard_normal((1, 3), np.float32)
    expected = ModelRunner(spec(lambda: model, damage), CPU)(batch)
    (folder,) = (cache_folder() / "openvino").glob(f"{short_hash(damage)}/*")
    name, _, is_missing = damage.partition(" ")
    if is_missing:
        (folder / name).unlink()
    else:
        (folder / name).write_bytes(bytes((folder / name).stat().st_size))  # as long as before
    for logged in (1, 1):
        found = ModelRunner(spec(lambda: model, damage), CPU)(batch)
        assert np.array_equal(found[0], expected[0]) and np.array_equal(found[1], expected[1])
        assert len(caplog.records) == logged, "the second time it is whole again"
    assert caplog.records[0].getMessage().startswith(f"{folder}: damaged (")


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_model_is_compiled_before_its_first_batch(runtime: str, monkeypatch: pytest.MonkeyPatch) -> None:
    model, batch = UnequalSides(), np.ones((2, 3), np.float32)
    expected, _ = ModelRunner(spec(lambda: model, "prepared"), CPU)(batch)
    run = ModelRunner(spec(lambda: model, "prepared"), CPU)
    for size in (2, 5):  # for the second it was not converted: the first batch does that
        run.runtime.prepare(size)
    monkeypatch.setattr(OpenVinoRuntime, "_compile", None)
    assert np.array_equal(run(batch)[0], expected)


@pytest.mark.parametrize("precision", ["fp32", pytest.param("bf16", marks=NEEDS_BF16)])
@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_conversion_with_wrong_results_is_not_used(
    runtime: str, precision: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    convert = openvino_export.export_to_openvino

    def convert_another_model(model: Any, *batch: Any, **options: Any) -> Any:
        other = copy.deepcopy(model)
        with torch.no_grad():
            other.weights.weight *= 1.05
        return convert(other, *batch, **options)[0], convert(model, *batch, **options)[1]

    monkeypatch.setattr(openvino_export, "export_to_openvino", convert_another_model)
    model, batch = UnequalSides(), np.ones((1, 3), np.float32)
    model.weights.weight.data.fill_(1)  # random numbers may cancel each other out
    run = ModelRunner(spec(lambda: model, "converted wrongly"), replace(CPU, precision=precision))
    expected = model(torch.from_numpy(batch))[0].detach()
    assert np.allclose(run(batch)[0], expected, rtol=1e-5 if precision == "fp32" else 1e-2, atol=1e-2)
    (warning,) = (record.getMessage() for record in caplog.records)
    assert warning.startswith("sides: OpenVINO cannot run the model (its results differ from PyTorch's by ")
    assert "torch" in run.runtime.name


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_outputs_near_zero_may_differ(runtime: str, monkeypatch: pytest.MonkeyPatch) -> None:
    convert = openvino_export.export_to_openvino

    def convert_almost_the_same(model: Any, *batch: Any, **options: Any) -> Any:
        other = copy.deepcopy(model)
        with torch.no_grad():
            other.weights.weight *= 2
        return convert(other, *batch, **options)[0], convert(model, *batch, **options)[1]

    monkeypatch.setattr(openvino_export, "export_to_openvino", convert_almost_the_same)
    run = ModelRunner(spec(UnequalSides, "hardly more than rounding"), CPU)
    run(np.full((1, 3), 1e-5, np.float32))
    assert "openvino" in run.runtime.name


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere nothing is forked")
def test_a_conversion_starts_no_process(tmp_path: Path) -> None:
    # `openvino.convert_model` forks a process that sends usage data over the network.
    script = """
import sys, time
forks = []
sys.addaudithook(lambda event, _: forks.append(event) if event == "os.fork" else None)
import numpy as np, torch
from video_features.extraction import WithHead
from video_features.runtimes.base import ModelSpec, Placement
from video_features.runtimes.devices import CPU
from video_features.runtimes.model_runner import ModelRunner
run = ModelRunner(ModelSpec("relu", lambda: WithHead(torch.nn.ReLU(), None), "relu"), Placement(CPU, "openvino"))
run([np.ones(3, np.float32)])
time.sleep(0.5)
print(run.runtime.name, forks)
"""
    environment = {**os.environ, "TORCH_HOME": str(tmp_path)}
    found = subprocess.run([sys.executable, "-c", script], env=environment, capture_output=True, text=True, check=True)
    assert found.stdout.startswith("openvino 20") and found.stdout.endswith(" on cpu []\n")


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_unwritable_cache_only_warns(
    runtime: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / "file").touch()
    monkeypatch.setenv("TORCH_HOME", str(tmp_path / "file"))
    model = UnequalSides()
    features, _ = ModelRunner(spec(lambda: model, "unkept"), CPU)(np.ones((1, 3), np.float32))
    assert np.allclose(features, model(torch.ones(1, 3))[0].detach(), atol=1e-6)
    (warning,) = (record.getMessage() for record in caplog.records)
    assert str(cache_folder() / "openvino") in warning and "converted models cannot be cached there" in warning


@pytest.mark.slow
@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_mismatched_weights_fail_early_with_openvino(
    runtime: str, synthetic_checkpoint: Callable[[str, str], Path]
) -> None:
    with pytest.raises(WeightsError, match="resnet18"):
        load("resnet", model="resnet50", weights=synthetic_checkpoint("resnet", "resnet18"))


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_settings_are_part_of_the_cache_key(runtime: str, synthetic_checkpoint: Callable[[str, str], Path]) -> None:
    file = synthetic_checkpoint("raft", "raft")
    once, twice, again = (
        get_runner(load("raft", weights=file, num_flow_updates=updates, fps=fps)).runtime
        for updates, fps in ((1, None), (2, None), (1, 5))
    )
    folders = [made._cache._folder for made in (once, twice, again) if isinstance(made, OpenVinoRuntime)]
    assert folders[0] != folders[1] and folders[0] == folders[2]


@pytest.mark.slow
@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_features_agree_across_runtimes(runtime: str, tmp_path: Path) -> None:
    video = write_video(tmp_path / "a.mp4", (np.roll(image, 3 * k, axis=1) for k, image in enumerate(textures(6))))
    ours, theirs = (load("timm", **LITE0, runtime=name, batch_size=4).extract(video) for name in ("openvino", "torch"))
    assert ours.record["runtime"]["timm"].startswith("openvino 20") and "torch" in theirs.record["runtime"]["timm"]
    expected = theirs.values["timm"]
    assert np.abs(ours.values["timm"] - expected).max() <= 1e-4 * np.abs(expected).max()


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_openvino_caps_the_batch_size(runtime: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    video = write_video(tmp_path / "a.mp4", textures(9))
    sizes: list[int] = []
    run = OpenVinoRuntime.forward

    def noting(self: OpenVinoRuntime, inputs: Sequence[Any]) -> object:
        sizes.append(len(inputs))
        return run(self, inputs)

    monkeypatch.setattr(OpenVinoRuntime, "forward", noting)
    many = load("timm", **LITE0, batch_size=16).extract(video).values["timm"]
    assert sizes == [4, 4, 4], "nine inputs, with the last pass padded"
    single = load("timm", **LITE0, batch_size=1).extract(video).values["timm"]
    assert sizes[3:] == [1] * 9
    assert len(single) == 9 and np.abs(many - single).max() <= 1e-4 * np.abs(single).max()


@pytest.mark.parametrize(
    ("cores", "frames", "clips"),
    [(1, (1, 1), (1, 1)), (2, (2, 1), (1, 2)), (3, (3, 1), (1, 3)), (8, (4, 2), (2, 4)), (64, (4, 16), (2, 32))],
)
def test_long_passes_get_less_concurrency_and_more_cores(
    cores: int, frames: tuple[int, int], clips: tuple[int, int]
) -> None:
    assert plan_concurrency(cores, are_long=False) == frames
    assert plan_concurrency(cores, are_long=True) == clips


def textures(count: int) -> list[np.ndarray[tuple[int, ...], np.dtype[np.uint8]]]:
    rng = np.random.default_rng(0)
    return [rng.integers(0, 255, (48, 64, 3), np.uint8) for _ in range(count)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("runtime", "precision"),
    [
        ("torch", "bf16"),
        pytest.param("openvino", "bf16", marks=NEEDS_BF16),
    ],
    indirect=["runtime"],
)
def test_precision_changes_the_numbers_a_little_and_is_recorded(runtime: str, precision: str, tmp_path: Path) -> None:
    video = write_video(tmp_path / "a.mp4", textures(2))
    outcomes = [
        next(extract(video, "timm", **LITE0, precision=name, output=tmp_path / name, device="cpu"))
        for name in ("fp32", precision)
    ]
    exact, rounded = (outcome.features for outcome in outcomes)
    assert exact is not None and rounded is not None, [outcome.reason for outcome in outcomes]
    difference = np.abs(exact.values["timm"] - rounded.values["timm"]).max() / np.abs(exact.values["timm"]).max()
    assert 1e-4 < difference < 0.1 and rounded.values["timm"].dtype == np.float32
    for features, name in ((exact, "fp32"), (rounded, precision)):
        assert features.record["settings"]["precision"] == name
        library = runtime if name != "fp16" else "torch"
        assert re.fullmatch(rf"{library} \S+ {name} on cpu", features.record["runtime"]["timm"])
    for then, now in (("fp32", precision), (precision, "fp32")):
        settings = {**LITE0, "precision": now, "output": tmp_path / then, "device": "cpu"}
        with pytest.raises(OutputError, match=rf"\(precision was {then} and is {now}"):
            extract(video, "timm", **settings)
        (outcome,) = extract(video, "timm", **{**settings, "precision": then})
        assert outcome.status == "skipped"


@NEEDS_BF16
@pytest.mark.slow
@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_every_process_computes_in_bf16(runtime: str, tmp_path: Path) -> None:
    videos = [write_video(tmp_path / f"{name}.mp4", textures(2)) for name in "ab"]
    settings = {**LITE0, "runtime": "openvino", "precision": "bf16", "devices": ["cpu", "cpu"]}
    outcomes = list(extract(videos, "timm", output=tmp_path / "out", **settings))
    assert [outcome.status for outcome in outcomes] == ["done", "done"], [outcome.reason for outcome in outcomes]
    for outcome in outcomes:
        assert outcome.features is not None
        assert re.fullmatch(r"openvino \S+ bf16 on cpu", outcome.features.record["runtime"]["timm"])


@pytest.mark.parametrize("axes", [2, 3])
def test_channels_last_changes_the_layout_but_not_the_results(axes: int) -> None:
    torch.manual_seed(0)
    convolution, layout = {2: (nn.Conv2d, torch.channels_last), 3: (nn.Conv3d, torch.channels_last_3d)}[axes]
    model, batch = convolution(3, 4, 3).eval(), torch.randn(2, 3, 4, 5, 6)[(slice(None),) * 2 + (0,) * (3 - axes)]
    expected = model(batch)
    found = to_channels_last(model)(batch)
    assert not expected.is_contiguous(memory_format=layout) and found.is_contiguous(memory_format=layout)
    assert torch.allclose(found, expected, atol=1e-6)


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
@pytest.mark.parametrize(
    "copy_of", [lambda x: x.int(), lambda x: x.to(torch.int64), lambda x: x.t().contiguous(), lambda x: x.t().flatten()]
)
def test_modifying_a_copy_in_place_leaves_the_original_unchanged(
    copy_of: Callable[[Tensor], Tensor], runtime: str
) -> None:
    class Changing(nn.Module):
        def forward(self, batch: Tensor) -> tuple[Tensor, None]:
            return copy_of(batch).mul_(2).sum() + batch, None

    inputs, run = np.arange(6, dtype=np.float32).reshape(2, 3), ModelRunner(spec(Changing, f"{copy_of}"), CPU)
    assert run(list(inputs))[0].tolist() == (30 + inputs).tolist()
    assert run.runtime.name.startswith("openvino")


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_other_threads_can_use_pytorch_during_a_conversion(runtime: str) -> None:
    """`torch.export` patches `nn.Module` for the whole process, and a caller may be training in its own thread."""
    theirs, results = nn.Sequential(nn.Linear(3, 2)), []

    class Interrupted(nn.Module):
        def forward(self, batch: Tensor) -> tuple[Tensor, None]:
            with ThreadPoolExecutor(1) as pool:
                results.append(pool.submit(lambda: theirs(torch.zeros(3)).tolist()).result())
            return batch + 1, None

    run = ModelRunner(spec(Interrupted), CPU)
    assert run(np.ones((1, 3), np.float32))[0].tolist() == [[2, 2, 2]] and run.runtime.name.startswith("openvino")
    assert results == [theirs[0].bias.tolist()] * 2


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_least_recently_used_shape_is_evicted(runtime: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("video_features.runtimes.openvino.MAX_COMPILED_SHAPES", 2)
    loaded, load_from_disk = [], OpenVinoRuntime._load

    def record(self: OpenVinoRuntime, shape: str) -> object:
        loaded.append(json.loads(shape)[1][0][-1])
        return load_from_disk(self, shape)

    monkeypatch.setattr(OpenVinoRuntime, "_load", record)
    run = ModelRunner(spec(lambda: WithHead(nn.ReLU(), None), "evicted"), CPU)
    for width in (1, 2, 1, 3, 1, 2):
        assert run(np.ones((1, width), np.float32))[0].tolist() == [[1] * width]
    assert loaded == [1, 2, 3, 2]
