"""`doctor --published`: runs the published cases on the user's device, and reports their errors and speeds."""

import gc
import logging
import platform
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import click
import numpy as np
import torch

from ..._utils.hints import render
from ..._utils.logs import log_traceback
from ...api import load
from ...errors import WeightsError, error_message
from ...extraction.preprocessing.device_transform import FrameBatch
from ...media import iter_frames, open_source
from ...models import registry
from ...models.extractor import load_core
from ...models.loading import obtain_weights
from ...runner.request import Request
from ...runtimes.base import Array
from ...runtimes.devices import CPU, Device, describe_device, is_device_failure
from ...settings.reference_config import get_reference_inputs
from ..error_handling import sanitize_message
from .gpu_check import WARM_UP_RUNS
from .published_cases import PublishedCase

log = logging.getLogger(__name__)

IS_X86 = platform.machine().lower() in ("x86_64", "amd64")
TABLE_HEADER = ("check", "mode", "runtime", "error", "tolerance", "× real time", "verdict")
CROP_NOTE = "ResNet runs with --crop-rounding up, because the published results come from torchvision 0.8."
COLOR_NOTE = (
    "FFmpeg rounds colors differently here than on x86, which moves the embeddings of normal runs. For this check, "
    "frames are converted as on x86, and speeds exclude decoding."
)


@dataclass(frozen=True)
class Mode:
    """A way to run the models, named as on the command line."""

    name: str
    runtime: Literal["auto", "torch"] = "auto"
    is_fast: bool = False


DEFAULT_MODE = Mode("default")
# The plainest mode comes first, because nothing can run after a CUDA error.
GPU_MODES = (Mode("--runtime torch", runtime="torch"), DEFAULT_MODE, Mode("--fast", is_fast=True))


@dataclass(frozen=True)
class Sample:
    """A case's input and its published values. `end_seconds` is None for the whole video."""

    video: Path
    end_seconds: float | None
    expected: Array


@dataclass(frozen=True)
class Measurement:
    error: float
    tolerance: float
    is_tolerance_estimated: bool
    runtime: str
    speed: float  # seconds of video per second


@dataclass(frozen=True)
class Result:
    """The outcome of one case in one mode."""

    case: PublishedCase
    mode: Mode
    verdict: Literal["ok", "FAILED", "not checked"]
    description: str
    measurement: Measurement | None = None


def report_published(cases: Sequence[PublishedCase], device: Device) -> bool:
    """Run the cases, print their results, and return whether all have passed."""
    click.echo(f"\nComparing with the published results of v-iashin/video_features, on {describe_device(device)}.")
    if any("crop_rounding" in case.settings for case in cases):
        click.echo(CROP_NOTE)
    if not IS_X86:
        click.echo(COLOR_NOTE)
    results = []
    for result in _iter_results(cases, device):
        option = "" if result.mode == DEFAULT_MODE else f" with {result.mode.name}"
        line = f"{result.case.label:13} {result.verdict}{option}: {result.description}"
        click.secho(sanitize_message(line), fg=None if result.verdict == "ok" else "red")
        results.append(result)
    if device != CPU:
        click.echo(f"\n{_format_table(results)}\n")
    verdicts = [result.verdict for result in results]
    num_passed, num_failed = verdicts.count("ok"), verdicts.count("FAILED")
    click.echo(f"{num_passed} passed, {num_failed} failed, {verdicts.count('not checked')} not checked")
    has_own_weights = any("weights" in case.settings for case in cases)
    if num_failed and not has_own_weights:
        click.echo("Please paste this output into a bug report.")
    return num_passed == len(results)


def _iter_results(cases: Sequence[PublishedCase], device: Device) -> Iterator[Result]:
    """Run each case in each of the device's modes, continuing after a failure."""
    modes = (DEFAULT_MODE,) if device == CPU else GPU_MODES
    has_device_failed = False
    for case in cases:
        if has_device_failed:
            yield Result(case, DEFAULT_MODE, "not checked", "the GPU failed earlier; check this feature on its own")
            continue
        try:
            sample = _download(case, device)
        except WeightsError as error:
            yield Result(case, DEFAULT_MODE, "not checked", render(error))
            continue
        for mode in modes:
            if has_device_failed:
                yield Result(case, mode, "not checked", "the GPU failed earlier")
                continue
            try:
                yield _judge(case, mode, _measure(case, sample, mode, device))
            except Exception as error:  # report any failure, and continue with the other cases
                log_traceback(log, f"{case.label} failed", error)
                has_device_failed = is_device_failure(error)
                yield Result(case, mode, "FAILED", render(error_message(error)))
            gc.collect()  # free the models, which are in reference cycles, before the next are loaded


def _download(case: PublishedCase, device: Device) -> Sample:
    """Obtain the video, the published values and the checkpoints. Raises WeightsError."""
    # A GPU needs the whole video to fill its batches, unless it computes optical flow.
    is_excerpt = device == CPU or case.flow_model is not None
    video = case.video.download()
    expected = case.fetch_expected(is_excerpt=is_excerpt)
    request = Request.from_settings([case.feature], dict(case.settings))
    obtain_weights(request.build_extractors(), request.run, {})
    return Sample(video, case.seconds if is_excerpt else None, expected)


def _measure(case: PublishedCase, sample: Sample, mode: Mode, device: Device) -> Measurement:
    """Extract the sample's features, on a GPU several times. Every run is compared, and the last is timed."""
    settings = get_reference_inputs(case.feature, registry.family(case.feature).Settings) | dict(case.settings)
    if not mode.is_fast:
        settings["tf32"] = False  # the tolerances are those of fp32
    extractor = load_core(load(case.feature, device=str(device), runtime=mode.runtime, fast=mode.is_fast, **settings))
    runners = [extractor.get_host(stream).runner for stream in extractor.all_streams()]
    for runner in runners:
        runner.defer_conversions(None)  # check OpenVINO itself, not PyTorch in its place

    source: Path | Array = sample.video
    source_fps = None
    if extractor.audio is None and not IS_X86:
        source, source_fps = _decode_as_on_x86(sample)

    errors = []
    num_runs = 1 if device == CPU else WARM_UP_RUNS + 1
    for _ in range(num_runs):
        started = time.perf_counter()
        features = extractor.extract(source, source_fps=source_fps, end_seconds=sample.end_seconds)
        elapsed_seconds = time.perf_counter() - started
        errors.append(case.measure_error(features, sample.expected))
    runtime = ", ".join(dict.fromkeys(runner.runtime.name for runner in runners))
    if extractor.placement(device).tf32:
        runtime += ", TF32"
    return Measurement(
        error=float(np.max(errors)),
        tolerance=case.get_tolerance(is_fast=mode.is_fast),
        is_tolerance_estimated=case.is_tolerance_estimated or mode.is_fast,  # `fast` has only been simulated
        runtime=runtime,
        speed=float(features.end_seconds[-1]) / elapsed_seconds,
    )


def _judge(case: PublishedCase, mode: Mode, measurement: Measurement) -> Result:
    has_passed = measurement.error <= measurement.tolerance  # False for NaN
    kind = "estimated tolerance" if measurement.is_tolerance_estimated else "tolerance"
    description = f"error {measurement.error:.2g}, {kind} {measurement.tolerance:g}, with {measurement.runtime}"
    return Result(case, mode, "ok" if has_passed else "FAILED", description, measurement)


def _decode_as_on_x86(sample: Sample) -> tuple[Array, float]:
    """Return the frames (T, 3, H, W) with the RGB values that the reference saw, and their constant frame rate."""
    images = []
    with open_source(sample.video) as source:
        for frame in iter_frames(source):
            images.append(FrameBatch([frame.planes() or frame], torch.device("cpu")).to_tensor())
            if sample.end_seconds is not None and frame.seconds >= sample.end_seconds:
                break
    return torch.cat(images).numpy(), float(len(images) / frame.end_seconds)


def _format_table(results: Sequence[Result]) -> str:
    """Return a Markdown table whose columns also line up in a terminal."""
    rows = [TABLE_HEADER, *map(_format_cells, results)]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    rows.insert(1, tuple("-" * width for width in widths))
    lines = [" | ".join(map(str.ljust, row, widths, strict=False)) for row in rows]
    return "\n".join(f"| {line} |" for line in lines)


def _format_cells(result: Result) -> tuple[str, ...]:
    measured = result.measurement
    if measured is None:
        cells = ("", "", "", "")
    else:
        tolerance = f"{measured.tolerance:g}"
        if measured.is_tolerance_estimated:
            tolerance += " (estimated)"
        cells = (measured.runtime, f"{measured.error:.2g}", tolerance, f"{measured.speed:.1f}")
    return (result.case.label, result.mode.name, *cells, result.verdict)
