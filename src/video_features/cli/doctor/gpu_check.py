"""Checks that GPU decoding, GPU preprocessing and CUDA graphs give the same results as plain PyTorch on the CPU."""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np

from ...extraction import ExtractorCore, Stream
from ...extraction.extractor import has_built_in_models
from ...extraction.inference.model_host import ModelHost
from ...extraction.probing.device_check import measure_difference
from ...extraction.stream import copy_with
from ...runtimes.devices import Device
from ...settings import VisualSettings
from .observed_run import ObservedRun, SessionCall, observe_run

if TYPE_CHECKING:
    from ...runtimes.cuda_graphs import CudaGraphRunner

WARM_UP_RUNS = 2  # the second pass of each input shape is captured as a CUDA graph, and later ones are replayed


@dataclass(frozen=True)
class Difference:
    """The largest difference between the GPU and the CPU in one output, relative to the largest value on the CPU."""

    key: str
    value: float
    tolerance: float

    @property
    def is_acceptable(self) -> bool:
        return self.value <= self.tolerance  # False for NaN

    def describe(self) -> str:
        return (
            f"{self.key} differs from PyTorch on the CPU by {self.value:.1e} of its largest value "
            f"(tolerance {self.tolerance:.0e})"
        )


def capture_graphs(extractor: ExtractorCore, clip: Path) -> None:
    """Run the extractor on a clip until its forward passes have been captured as CUDA graphs.

    Only `fast` uses graphs. They are forced here, so that they can be compared with the CPU in fp32.
    """
    from ...runtimes.cuda_graphs import CudaGraphRunner
    from ...runtimes.pytorch import TorchRuntime

    graph_runners = []
    for stream in extractor.all_streams():
        host = extractor.get_host(stream)
        runtime = host.runner.runtime
        if isinstance(runtime, TorchRuntime) and _explain_missing_graphs(extractor, host) is None:
            runtime.graphs = CudaGraphRunner()
            runtime.graphs.min_launch_fraction = 0  # other videos or batch sizes may gain, even if this clip does not
            graph_runners.append(runtime.graphs)
    for _ in range(WARM_UP_RUNS):
        observe_run(extractor, clip)
    for graphs in graph_runners:
        graphs.num_replays = 0  # the report must not count the warm-up runs


def with_gpu_decoding(extractor: ExtractorCore, device: Device) -> ExtractorCore:
    """Return an extractor that shares the loaded models, and decodes its frames, if any, with NVDEC."""
    if not isinstance(extractor.settings, VisualSettings):
        return extractor
    copy = extractor.changed(settings=copy_with(extractor.settings, {"decoder": "nvdec"}))
    copy.borrow_models(extractor)
    return copy.load_on(device)


def compare_runs(
    streams: Sequence[Stream], on_gpu: ObservedRun, on_cpu: ObservedRun, tolerances: dict[str, float]
) -> list[Difference]:
    """Return the largest relative difference between the GPU run and the CPU run for each output stream."""
    differences = []
    for stream in streams:
        key = stream.key
        if stream.is_autoregressive:
            value = _compare_calls(on_gpu.calls[key], on_cpu.calls[key])
        elif stream.join is not None:  # compare the model's raw outputs, before they are joined into time steps
            value = measure_difference(np.concatenate(on_gpu.windows[key]), np.concatenate(on_cpu.windows[key]))
        else:
            value = measure_difference(on_gpu.features.values[key], on_cpu.features.values[key])
        differences.append(Difference(key, value, tolerances[key]))
    return differences


def describe_fast_path(extractor: ExtractorCore, run: ObservedRun) -> list[str]:
    """Return report lines that say whether the run used GPU decoding, GPU preprocessing and CUDA graphs."""
    hosts = [extractor.get_host(stream) for stream in extractor.all_streams()]
    return [
        f"GPU decoding: {_describe_decoding(extractor, run)}",
        *(f"GPU preprocessing for {host.stream.model}: {_describe_preprocessing(host)}" for host in hosts),
        *(
            f"CUDA graphs for {host.stream.model} (only with `extract --fast`): {_describe_graphs(extractor, host)}"
            for host in hosts
        ),
    ]


def _get_graphs(host: ModelHost) -> CudaGraphRunner | None:
    return getattr(host.runner.runtime, "graphs", None)


def _compare_calls(on_gpu: Sequence[SessionCall], on_cpu: Sequence[SessionCall]) -> float:
    """Return the largest difference between the GPU's and the CPU's outputs during autoregressive decoding.

    The comparison stops where the generated tokens first differ, which rounding alone can cause in a near tie.
    """
    values = []
    for actual, expected in zip(on_gpu, on_cpu, strict=False):
        if actual.method != expected.method or not all(
            map(np.array_equal, actual.tokens, expected.tokens, strict=False)
        ):
            break
        values.append(measure_difference(actual.output, expected.output))
    return float(np.max(values)) if values else math.inf


def _describe_decoding(extractor: ExtractorCore, run: ObservedRun) -> str:
    if extractor.audio is not None:
        return "not used (no frames are decoded)"
    if not run.has_gpu_decoder:
        return "not used (the warning above gives the reason)"
    return f"partly used ({run.warnings[0]})" if run.warnings else "used"


def _describe_preprocessing(host: ModelHost) -> str:
    if host.device_transform is None:
        return "not used (its transform has no exact equivalent on this GPU)"
    return "used"


def _explain_missing_graphs(extractor: ExtractorCore, host: ModelHost) -> str | None:
    """Return why `fast` never uses CUDA graphs for this model, or None if it may."""
    from ...runtimes.graph_safety import find_graph_obstacle
    from ...runtimes.pytorch import TorchRuntime

    runtime = host.runner.runtime
    if not has_built_in_models(extractor):
        return "they are only for built-in models"
    if not isinstance(runtime, TorchRuntime) or host.needs_plain_pytorch:
        return "its runtime has none"
    if host.stream.is_autoregressive:
        return "a graph would copy the decoder's cache for every token"
    return find_graph_obstacle(runtime.model)


def _describe_graphs(extractor: ExtractorCore, host: ModelHost) -> str:
    graphs = _get_graphs(host)
    if graphs is None:
        return f"not used ({_explain_missing_graphs(extractor, host)})"
    if not graphs.num_replays:
        return f"not used ({graphs.failure or 'GPU memory ran out, or no input shape recurred'})"
    return "used" if graphs.failure is None else f"partly used ({graphs.failure})"
