"""Measures one part of gpu.py in its own process, and prints each result immediately as a line of JSON.

python benchmarks/gpu_parts.py PART FOLDER DEVICE
"""

import gc
import json
import logging
import shutil
import sys
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import asdict
from functools import cache, partial
from importlib import import_module
from itertools import islice, product, zip_longest
from pathlib import Path
from statistics import fmean
from threading import Event, Thread
from typing import Any

import av
import numpy as np
import torch
from av.video.frame import PictureType
from gpu_cases import CASES, load_case, prepare_settings, shrink_case
from gpu_report import Failure, Machine, Run, Throughput, Utilization
from harness import machine, time_call
from model_cases import BUNNY, FLOW_FEATURES, Case, loop_stream
from precision import max_difference
from stage_timing import Workload, time_decoding, watch_batches

from video_features import Extractor, Features, Outcome, SettingsError, extract
from video_features.cli.demo import packaged_video
from video_features.errors import one_line_message
from video_features.media import iter_frames, iter_samples, open_source
from video_features.media.source import ReadOptions
from video_features.models.extractor import get_core
from video_features.models.registry import family
from video_features.runtimes.devices import choose_device, describe_device
from video_features.runtimes.timing import pop_timings
from video_features.settings.parsing import get_setting_names

# `fast` chooses fp16 only for published checkpoints, so synthetic weights need the setting `precision` for it.
MODES: dict[str, dict[str, Any]] = {
    "default": {},
    "fast": {"fast": True},
    "fast, fp16": {"fast": True, "precision": "fp16"},
    "fp16, NVDEC": {"precision": "fp16", "decoder": "nvdec"},
}
MAX_DIFFERENCE = 0.025  # from the CPU's embeddings, that the rounding of TF32 and fp16 explains
ENCODERS = {"h264": "libx264", "hevc": "libx265", "av1": "libsvtav1", "vp8": "libvpx", "vp9": "libvpx-vp9"}
DECODERS, COUNTS = ("cpu", "nvdec"), (1, 2, 4, 8)  # of threads, or of processes
BUNNY_SECONDS, TIMES = 5.28, 12  # of 720p
TIMES_FOR_RUNS = {"video": 120, "audio": 600}
RUN_SECONDS = 3  # of each timed extraction; in a shorter one, the wait for the first batch would dominate
# Warm-up runs grow to these fractions of that time, while libraries choose their kernels.
GROWTH = (1 / 8, 1 / 3, 1)
MOST_FLOW_SECONDS = 8  # of video: its flow takes 1.5 GB
FRAMES = 40  # that are compared with those of the CPU
SAMPLE_SECONDS = 0.1
PASSES = 4  # that are timed together, because one is preprocessed while another is computed
# What the decoding thread spends its time on: {timing key: label}.
WAITS = {
    "decoding": "decoding",
    "waiting for preprocessing": "preprocessing",
    "waiting for the model": "the model",
    "waiting for memory": "memory",
}


def measure_part(part: str, folder: Path, device: str) -> Iterator[Machine | Run | Failure | Throughput]:
    """Measure a part. On a CPU, as little as possible."""
    is_small = device == "cpu"
    if (gpu := choose_device(device).index) is not None:
        torch.cuda.set_device(gpu)
    if part == "machine":
        with sample_utilization(choose_device(device).type):  # without NVML, fail now rather than in every part
            yield Machine(describe_device(choose_device(device)), machine())
    elif part in ("decoding", "processes"):
        measure = {"decoding": measure_decoding, "processes": measure_processes}[part]
        yield from measure(folder, device, (1,) if is_small else COUNTS)
    else:
        case, modes = (shrink_case(CASES[part]), ["default"]) if is_small else (CASES[part], [*MODES])
        yield from measure_modes(case, folder, device, modes, run_seconds=0 if is_small else RUN_SECONDS)


def long_video(folder: Path, device: str) -> Path:
    """Return a minute of 720p video; for a CPU, five seconds."""
    path = packaged_video(BUNNY) if device == "cpu" else folder / "long.mp4"
    return path if path.exists() else loop_stream(packaged_video(BUNNY), path, TIMES, "video")


def measure_modes(
    case: Case, folder: Path, device: str, modes: Sequence[str], run_seconds: float
) -> Iterator[Run | Failure]:
    """Yield the results of a feature in each mode that it supports."""
    known = get_setting_names(family(case.feature).Settings)

    @cache
    def extract_on_cpu(*, fast: bool) -> Features:
        """Return the fp32 embeddings. `fast` also changes the preprocessing, which must not count as a GPU's error."""
        extractor = load_case(case, folder, "cpu", fast=fast, precision="fp32")
        return extractor.extract(case.source(folder), end_seconds=case.end_seconds)

    for mode in modes:
        if not MODES[mode].keys() <= set(known):
            continue
        try:
            check_decoder(MODES[mode].get("decoder", "cpu"), device)
            exact = extract_on_cpu(fast=MODES[mode].get("fast", False))
            extractor = load_case(case, folder, device, **MODES[mode])
            run = measure_mode(mode, extractor, exact, case, folder, run_seconds)
            yield run
            if not run.difference <= MAX_DIFFERENCE:  # NaN, too
                yield Failure(f"the embeddings differ by {run.difference:.1e}, more than {MAX_DIFFERENCE:g}", mode)
        except Exception as error:  # the other modes may work
            yield Failure(one_line_message(error), mode)
        extractor = None
        gc.collect()  # frees this mode's model before the next one is loaded


def measure_mode(mode: str, extractor: Extractor, exact: Features, case: Case, folder: Path, run_seconds: float) -> Run:
    """Compare the embeddings with the CPU's. Time a whole run, and then its decoding and its models alone.

    `run_seconds` is the approximate duration of the run, or 0 for a single extraction without warm-up.
    """
    video, end = case.source(folder), case.end_seconds
    core = get_core(extractor)
    device = core.get_host(core.streams[0]).runner.device.type
    compared = None
    if device == "cuda":
        torch.cuda.empty_cache()
        torch.cuda.reset_peak_memory_stats()
    if run_seconds:
        compared = extractor.extract(video, end_seconds=end)
        kind = "video" if get_core(extractor).audio is None else "audio"
        video = loop_stream(packaged_video(BUNNY), folder / "run.mp4", TIMES_FOR_RUNS[kind], kind)
        longest = MOST_FLOW_SECONDS if case.feature in FLOW_FEATURES else TIMES_FOR_RUNS[kind] * BUNNY_SECONDS
        for share in GROWTH:
            wall, _ = time_call(partial(extractor.extract, video, end_seconds=end))
            end = min(end * max(1, share * run_seconds / wall), longest)
    workload = Workload()
    pop_timings()
    with sample_utilization(device) as samples, watch_batches(extractor, workload.add):
        wall, features = time_call(partial(extractor.extract, video, end_seconds=end))
    spent, megabytes = pop_timings(), torch.cuda.max_memory_reserved() / 1e6 if device == "cuda" else 0
    alone = min(workload.seconds(PASSES) for _ in range(2)) if run_seconds else workload.seconds(1)
    ((key, embeddings),) = (compared or features).values.items()
    waits = {name: spent.get(activity, 0) / wall for activity, name in WAITS.items()}
    return Run(
        mode=mode,
        difference=max_difference(embeddings, exact.values[key]),
        alone=len(features) / alone,
        decoding=len(features) / time_decoding(extractor, video, end),
        rows=len(features) / wall,
        seconds=float(features.end_seconds[-1]) / wall,
        waits={**waits, "other work": 1 - sum(waits.values())},
        megabytes=megabytes,
        use=mean_utilization(samples),
    )


def measure_decoding(folder: Path, device: str, counts: Sequence[int]) -> Iterator[Throughput | Failure]:
    """Yield a failure for each codec whose frames differ from the CPU's, then the decoding rate per thread count."""
    video, chosen = long_video(folder, device), choose_device(device)
    for codec, encoder in ENCODERS.items():
        with ThreadPoolExecutor(1) as thread:  # as root, SVT-AV1 gives its thread real-time priority permanently
            sample = thread.submit(encode_sample, folder / f"{codec}.mkv", encoder).result()
        try:
            check_frames(sample, chosen.index)
        except Exception as error:  # the other codecs may work
            yield Failure(one_line_message(error), codec)
    for decoder, count in product(DECODERS, counts):
        check_decoder(decoder, device)
        options = ReadOptions(gpu=chosen.index if decoder == "nvdec" else None)
        with ThreadPoolExecutor(count) as pool, sample_utilization(chosen.type) as samples:
            wall, frames = time_call(partial(list, pool.map(count_frames, [video] * count, [options] * count)))
        yield Throughput(decoder, count, sum(frames) / wall, mean_utilization(samples))


def check_decoder(decoder: str, device: str) -> None:
    """Raise RuntimeError if the CPU would decode in place of a GPU: its speed must not pass for that of NVDEC."""
    if decoder == "nvdec":
        check_frames(packaged_video(BUNNY), choose_device(device).index)


def check_frames(video: Path, gpu: int | None) -> None:
    """Raise RuntimeError unless a GPU decodes the first frames of a video, with the times and pixels of the CPU."""
    with open_source(video) as source, open_source(video) as again:
        found, expected = iter_samples(source, source.frame_track(ReadOptions(gpu=gpu))), iter_frames(again)
        for frame, by_cpu in islice(zip_longest(found, expected), FRAMES):
            if frame is None or by_cpu is None:
                raise RuntimeError("the GPU and the CPU give different numbers of frames")
            planes = frame.planes()
            if gpu is not None and not (planes and isinstance(planes.y, torch.Tensor)):
                raise RuntimeError("the GPU does not decode the video")
            if frame.seconds != by_cpu.seconds or not np.array_equal(frame.rgb, by_cpu.rgb):
                raise RuntimeError(f"the frame at {float(by_cpu.seconds):.2f} s differs from that of the CPU")


def encode_sample(path: Path, encoder: str) -> Path:
    """Encode a few small frames with the encoder's defaults, which include reordered and hidden frames."""
    with av.open(str(packaged_video(BUNNY))) as source, av.open(str(path), "w") as target:
        stream: Any = target.add_stream(encoder, 25, width=320, height=180)
        for frame in [*islice(source.decode(video=0), FRAMES), None]:
            if frame is not None:
                frame.pict_type = PictureType.NONE
            target.mux(stream.encode(frame))
    return path


def count_frames(video: Path, options: ReadOptions) -> int:
    with open_source(video) as source:
        return sum(1 for _ in iter_samples(source, source.frame_track(options)))


def measure_processes(folder: Path, device: str, counts: Sequence[int]) -> Iterator[Throughput]:
    """Yield the ResNet-50 embeddings per second of several processes that share one GPU."""
    case = CASES["resnet50"]
    settings = {**prepare_settings(case, folder, device), **({"extraction_fps": 1} if device == "cpu" else {})}
    for decoder, count in product(DECODERS, counts):
        check_decoder(decoder, device)
        names = [folder / f"{number}.mp4" for number in range(2 * count)]
        videos = [shutil.copyfile(long_video(folder, device), name) for name in names]
        outcomes = extract(videos, case.feature, devices=[device] * count, decoder=decoder, **settings)
        for _ in range(count):  # the first video of each process, which loads its model
            next(outcomes)
        with sample_utilization(torch.device(device).type) as samples:
            wall, num_embeddings = time_call(partial(sum, map(count_embeddings, outcomes)))
        yield Throughput(decoder, count, num_embeddings / wall, mean_utilization(samples))


def count_embeddings(outcome: Outcome) -> int:
    assert outcome.features is not None, outcome.reason
    return len(outcome.features)


@contextmanager
def sample_utilization(device: str) -> Iterator[list[tuple[int, int]]]:
    """Inside the block, sample the utilization of the current GPU and of its decoders, in percent."""
    samples: list[tuple[int, int]] = []
    if device != "cuda":
        yield samples
        return
    nvml, is_over = import_module("pynvml"), Event()
    nvml.nvmlInit()
    gpu = nvml.nvmlDeviceGetHandleByUUID(f"GPU-{torch.cuda.get_device_properties().uuid}")  # NVML has other indices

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


def mean_utilization(samples: Sequence[tuple[int, int]]) -> Utilization:
    return Utilization(*(fmean(each) / 100 for each in zip(*samples, strict=True)))


if __name__ == "__main__":
    gc.freeze()  # keeps imported modules out of garbage collections
    logging.basicConfig()  # warns if the CPU decodes in place of the GPU
    try:
        for result in measure_part(sys.argv[1], Path(sys.argv[2]), sys.argv[3]):
            print(json.dumps(asdict(result)), flush=True)
    except SettingsError as error:  # there is no such device
        sys.exit(str(error))
