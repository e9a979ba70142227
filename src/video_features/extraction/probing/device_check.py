"""Checks that the models of a feature give the CPU's results on a device, for one generated batch.

MPS needs this: some of its operations return wrong values without an error, depending on the versions of PyTorch and
macOS (https://github.com/pytorch/pytorch/issues/197114).
"""

import json
import logging
import math
import platform
from collections.abc import Sequence
from typing import Any

import numpy as np

from ...errors import WeightsError, one_line_message
from ...media import RGB
from ...runtimes.base import Array, ModelSpec, Placement
from ...runtimes.devices import CPU, Device
from ...runtimes.model_runner import ModelRunner
from ...storage.atomic_write import short_hash
from ...storage.caches.disk_cache import cache_folder, read_cache_entry, write_cache_entry
from ..inference.batching import collate_crop
from ..stream import Stream

log = logging.getLogger(__name__)

# The allowed difference, relative to the largest value. The CPU and the device both compute in fp32 on identical
# inputs, so they differ only in the order of summation. That accounts for up to 1e-4 between CPUs, and for more with
# cuDNN's Winograd and FFT convolutions. TF32, fp16 and bf16 keep at most 3 digits, and would not pass.
TOLERANCE = 1e-3
# Flow models amplify rounding errors, because they warp by their own estimate. I3D also rounds flow to steps of 0.4%.
FLOW_TOLERANCE = 1e-2
# Some MPS bugs affect only the inputs after the first: https://github.com/pytorch/pytorch/issues/169342
BATCH_SIZE = 2
FRAME_HEIGHT, FRAME_WIDTH = 240, 320


def find_device_fault(
    specs: Sequence[tuple[Stream, ModelSpec]], device: Device, *, has_frames: bool, num_samples: int | None
) -> str | None:
    """Return why the models must not run on a device, or None if they agree with the CPU.

    A finished comparison is cached for these weights, settings, library versions and operating system. An error is not
    cached, because it may be temporary, such as a lack of memory.

    Args:
        specs: Each stream and its model, in the order of computation.
        has_frames: Whether the models take frames.
        num_samples: The number of audio samples per input item, or None if the models take no audio.

    Raises:
        WeightsError: A checkpoint does not match its model.
    """
    models = ", ".join(spec.model for _, spec in specs)
    key = json.dumps([str(device), platform.platform(), BATCH_SIZE, *(spec.key for _, spec in specs)])
    path = cache_folder() / "facts" / f"device_check-{short_hash(key)}.json"
    cached = read_cache_entry(path, key)
    if cached is not None:
        log.debug("Using the cached comparison of %s on %s with the CPU", models, device)
        return cached or None  # "" is cached if the device agreed with the CPU
    log.info("Comparing %s on %s with the CPU (first run only)", models, device)
    try:
        fault = _compare_with_cpu(specs, device, has_frames=has_frames, num_samples=num_samples)
    except WeightsError:
        raise
    except Exception as error:  # a missing operation, a failed allocation, or a plug-in that rejects the input
        log.debug("The comparison of %s failed", models, exc_info=True)
        return f"a test input failed: {one_line_message(error)}"
    write_cache_entry(path, key, fault or "")
    return fault


def measure_difference(actual: Array, expected: Array) -> float:
    """Return the largest difference, as a fraction of the largest expected value."""
    if actual.shape != expected.shape:
        return math.inf
    largest = float(np.abs(expected).max())
    difference = float(np.abs(actual.astype(np.float64) - expected).max())
    return difference / largest if largest else difference


def make_test_frame(shift: int) -> RGB:
    """Return a color pattern, moved to the right by `shift` pixels."""
    y, x = np.mgrid[:FRAME_HEIGHT, :FRAME_WIDTH]
    pattern = np.stack([x, y, x ^ y], axis=-1).astype(np.uint8)
    return np.roll(pattern, shift, axis=1)


def _compare_with_cpu(
    specs: Sequence[tuple[Stream, ModelSpec]], device: Device, *, has_frames: bool, num_samples: int | None
) -> str | None:
    """Run each model on the device and on the CPU. Describe the first mismatch, or return None if all models agree."""
    embeddings: dict[str, Array] = {}  # from the CPU, by stream key
    for stream, spec in specs:
        indices = range(stream.window.size + BATCH_SIZE - 1)  # each window starts one item later
        if stream.over is None:
            inputs = [make_test_item(index, has_frames, num_samples) for index in indices]
        else:  # the model takes an earlier model's outputs, as I3D takes flow
            inputs = [embeddings[stream.over.key][index % BATCH_SIZE] for index in indices]
        items = [np.asarray(stream.preprocess(item)) for item in inputs]
        on_device = _run_batch(stream, spec, device, items)
        on_cpu = _run_batch(stream, spec, CPU, items)
        difference = float(np.max([measure_difference(*pair) for pair in zip(on_device, on_cpu, strict=True)]))
        log.debug("%s on %s differs from the CPU by %.1e of its largest value", spec.model, device, difference)
        tolerance = FLOW_TOLERANCE if stream.is_frame_sized else TOLERANCE
        if math.isnan(difference) or difference > tolerance:
            return f"{spec.model} differs from the CPU by {difference:.1e} of its largest value"
        # Keep the CPU's outputs as inputs for any downstream model.
        if not stream.is_autoregressive:
            embeddings[stream.key] = np.asarray(stream.postprocess(on_cpu[0], items[0].shape))
    return None


def make_test_item(index: int, has_frames: bool, num_samples: int | None) -> Any:
    """Return what `Stream.preprocess` takes: a frame of a moving pattern, noise as audio, or both."""
    if num_samples is None:
        return make_test_frame(2 * index)
    samples = np.random.default_rng(index).uniform(-0.3, 0.3, num_samples).astype(np.float32)
    return (make_test_frame(2 * index), samples) if has_frames else samples


def _run_batch(stream: Stream, spec: ModelSpec, device: Device, items: Sequence[Any]) -> list[Array]:
    """Load the model in plain PyTorch and fp32, and return its outputs for a batch of windows of preprocessed items."""
    model = ModelRunner(spec, Placement(device, "torch"))
    if stream.is_autoregressive:
        with model.runtime.session() as session:
            return stream.compute_test_outputs(session, items[0])
    if stream.encodes:
        items, _ = model.encode(items)
    windows = [items[start : start + stream.window.size] for start in range(BATCH_SIZE)]
    features, logits = model([collate_crop(stream, window, crop=0) for window in windows])
    return [features] if logits is None else [features, logits]
