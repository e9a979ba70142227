"""Measures one part of benchmarks/gpu.py in a process of its own. Prints each result at once, as a line of JSON.

python benchmarks/gpu_parts.py PART FOLDER DEVICE
"""

from __future__ import annotations

import gc
import json
import shutil
import sys
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import asdict, replace
from functools import partial
from importlib import import_module
from itertools import cycle, islice, product
from pathlib import Path
from statistics import fmean
from threading import Event, Thread
from typing import Any

import torch
from gpu_report import Failure, Feeding, Machine, Run, Use
from limits import Call, network_alone, recorded_batches
from memory import looped
from precision import SECONDS, errors
from speed import timed
from speed_cases import BUNNY, CASES, Case
from speed_report import machine

from video_features import Extractor, Features, Outcome, extract, load
from video_features.cli.demo import MODEL, packaged_video
from video_features.errors import in_one_line
from video_features.media import open_source, samples_of
from video_features.media.source import ReadOptions
from video_features.registry import family
from video_features.runtimes.devices import choose_device, in_words
from video_features.runtimes.timing import take_seconds
from video_features.settings.parse import names_of

MODES: dict[str, dict[str, Any]] = {
    "fp32": {},
    "TF32": {"tf32": True},
    "bf16": {"precision": "bf16"},
    "fp16": {"precision": "fp16"},
    "bf16, NVDEC": {"precision": "bf16", "decoder": "nvdec"},
}
DECODERS, COUNTS = ("cpu", "nvdec"), (1, 2, 4, 8)  # of threads, or of processes
TIMES = 12  # 5.28 s of 720p
RUN_SECONDS = 3  # about as long as an extraction is timed
SAMPLE_SECONDS = 0.1
PASSES = 4  # that are timed together, as one is prepared while another is computed
# Activities of the thread that reads: it decodes, or waits for another step.
WAITS = {
    "decoding": "decoding",
    "waiting for preprocessing": "preparing",
    "waiting for the network": "the network",
    "waiting for memory": "memory",
}


def results_of(part: str, folder: Path, device: str) -> Iterator[Machine | Run | Failure | Feeding]:
    """Measure a part. On a CPU, as little as possible."""
    is_small = device == "cpu"
    if part == "machine":
        yield Machine(in_words(choose_device(device)), machine())
    elif part in ("decoding", "processes"):
        measure = {"decoding": decoding, "processes": processes}[part]
        yield from measure(folder, device, (1,) if is_small else COUNTS)
    else:
        (case,) = (case for case in CASES if case.name == part)
        yield from runs(case, folder, device, ("fp32",) if is_small else tuple(MODES))


def long_video(folder: Path, device: str) -> Path:
    """Return a video of 720p that takes a minute; five seconds for a CPU."""
    path = packaged_video(BUNNY) if device == "cpu" else folder / "long.mp4"
    return path if path.exists() else looped(packaged_video(BUNNY), path, TIMES, "video")


def settings_of(case: Case, folder: Path, device: str) -> dict[str, Any]:
    """Write the weights and the video of a case, and return its settings, without the size of batches.

    By default, that depends on the device.
    """
    if case.feature == "timm":  # the package of the published weights is large
        case = replace(case, checkpoints={"": ("timm", MODEL)})
    case.prepare(folder)
    runtime = "torch" if device == "cpu" else "auto"  # OpenVINO would first convert the network
    return {name: value for name, value in case.all_settings(folder, runtime).items() if name != "batch_size"}


def runs(case: Case, folder: Path, device: str, modes: Sequence[str]) -> Iterator[Run | Failure]:
    """Yield the results of a feature in each of the modes that it has."""
    settings, known = settings_of(case, folder, device), names_of(family(case.feature).Settings)
    exact = load(case.feature, device="cpu", **settings).extract(case.source(folder), end_seconds=SECONDS[case.name])
    for mode in modes:
        if not MODES[mode].keys() <= set(known):
            continue
        try:
            yield run(mode, load(case.feature, device=device, **settings, **MODES[mode]), exact, case, folder)
        except Exception as error:  # the other modes may work
            yield Failure(in_one_line(error), mode)
        gc.collect()  # the network of this mode, before the next one is loaded


def run(mode: str, extractor: Extractor, exact: Features, case: Case, folder: Path) -> Run:
    """Compare the rows with those of the CPU, and time the networks alone and a whole run of a few seconds."""
    seconds, device = SECONDS[case.name], extractor.streams[0].run.device.type
    with recorded_batches(extractor) as batches:
        found = extractor.extract(case.source(folder), end_seconds=seconds)
    ((key, rows),) = found.values.items()
    difference = errors(rows, exact.values[key], is_flow=False).largest
    for _ in range(2):  # the first time, libraries choose their kernels
        alone = len(found) / sum(map(seconds_in_full_batch, batches))
    batches.clear()
    if device == "cuda":
        torch.cuda.empty_cache()
        torch.cuda.reset_peak_memory_stats()
    is_long = case.made != "audio" and device != "cpu"
    video = long_video(folder, device) if is_long else case.source(folder)
    first, _ = timed(partial(extractor.extract, video, end_seconds=seconds))
    take_seconds()
    with sampled(device) as samples:
        end = seconds * max(1, RUN_SECONDS / first)
        wall, features = timed(partial(extractor.extract, video, end_seconds=end))
    spent = take_seconds()
    return Run(
        mode=mode,
        difference=difference,
        alone=alone,
        rows=len(features) / wall,
        seconds=float(features.end_seconds[-1]) / wall,
        waits={name: spent.get(activity, 0) / wall for activity, name in WAITS.items()},
        megabytes=torch.cuda.max_memory_reserved() / 1e6 if device == "cuda" else 0,
        use=use_of(samples),
    )


def seconds_in_full_batch(call: Call) -> float:
    """Return the seconds that a network takes for a batch, as a part of a full one: small ones leave a GPU idle."""
    run, (rows, size) = call
    full = run, ([*islice(cycle(rows), size)], size)
    return network_alone([full] * PASSES) / PASSES * len(rows) / size


def decoding(folder: Path, device: str, counts: Sequence[int]) -> Iterator[Feeding]:
    """Yield how many frames a second several threads decode."""
    video, chosen = long_video(folder, device), choose_device(device)
    for decoder, count in product(DECODERS, counts):
        options = ReadOptions(gpu=chosen.index if decoder == "nvdec" else None)
        with ThreadPoolExecutor(count) as pool, sampled(chosen.type) as samples:
            wall, frames = timed(partial(list, pool.map(decoded, [video] * count, [options] * count)))
        yield Feeding(decoder, count, sum(frames) / wall, use_of(samples))


def decoded(video: Path, options: ReadOptions) -> int:
    """Decode a video, and return the number of its frames."""
    with open_source(video) as source:
        return sum(1 for _ in samples_of(source, source.frame_track(options)))


def processes(folder: Path, device: str, counts: Sequence[int]) -> Iterator[Feeding]:
    """Yield how many rows of ResNet-50 a second several processes compute on one GPU."""
    (case,) = (case for case in CASES if case.name == "resnet50")
    settings = {**settings_of(case, folder, device), **({"extraction_fps": 1} if device == "cpu" else {})}
    for decoder, count in product(DECODERS, counts):
        names = [folder / f"{number}.mp4" for number in range(2 * count)]
        videos = [shutil.copyfile(long_video(folder, device), name) for name in names]
        outcomes = extract(videos, case.feature, devices=[device] * count, decoder=decoder, **settings)
        for _ in range(count):  # the first video of each process, which loads its network
            next(outcomes)
        with sampled(torch.device(device).type) as samples:
            wall, rows = timed(partial(sum, map(rows_in, outcomes)))
        yield Feeding(decoder, count, rows / wall, use_of(samples))


def rows_in(outcome: Outcome) -> int:
    assert outcome.features is not None, outcome.reason
    return len(outcome.features)


@contextmanager
def sampled(device: str) -> Iterator[list[tuple[int, int]]]:
    """Sample how busy the first GPU and its decoders are within the block, in per cent. device: cuda, or another"""
    samples: list[tuple[int, int]] = []
    if device != "cuda":
        yield samples
        return
    nvml, is_over = import_module("pynvml"), Event()
    nvml.nvmlInit()
    gpu = nvml.nvmlDeviceGetHandleByIndex(0)

    def sample() -> None:
        while not is_over.wait(SAMPLE_SECONDS):
            samples.append((nvml.nvmlDeviceGetUtilizationRates(gpu).gpu, nvml.nvmlDeviceGetDecoderUtilization(gpu)[0]))

    watcher = Thread(target=sample)
    watcher.start()
    try:
        yield samples
    finally:
        is_over.set()
        watcher.join()


def use_of(samples: Sequence[tuple[int, int]]) -> Use:
    return Use(*(fmean(each) / 100 for each in zip(*samples, strict=True)))


if __name__ == "__main__":
    for result in results_of(sys.argv[1], Path(sys.argv[2]), sys.argv[3]):
        print(json.dumps(asdict(result)), flush=True)
