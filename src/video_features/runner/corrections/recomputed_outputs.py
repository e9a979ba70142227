"""Checks a legacy output by recomputing its first time steps, for defects that the metadata cannot reveal."""

import json
import logging
from collections.abc import Sequence

from ...extraction import ExtractorCore, Stream
from ...extraction.extractor import run_extractors
from ...extraction.inference.batching import Batcher
from ...extraction.layers.selection import OutputSelection
from ...extraction.pipelines.base import PipelineContext
from ...extraction.probing.device_check import measure_difference
from ...extraction.probing.probe import get_probe
from ...extraction.stream import copy_with
from ...media import MediaSource
from ...outputs.buffers import Staging
from ...outputs.provenance import ARCHITECTURE_KEY, get_library_versions
from ...results import Features
from ...runtimes.devices import CPU
from .video_probe import VideoProbe

log = logging.getLogger(__name__)

NUM_COMPARED_STEPS = 3
# Tolerances are relative to the largest feature value. They allow for another runtime, device or decoder.
TOLERANCE = 5e-3
LOW_PRECISION_TOLERANCE = 5e-2
# Used if the decoded pixels are known to be identical. It is just large enough for float16 rounding.
CONVERSION_TOLERANCE = 5e-4


def had_guessed_layout(extractor: ExtractorCore) -> bool:
    """Whether an older release may have saved the wrong tensor or axes for this model, or mixed up a batch's inputs."""
    return any(_had_guessed_stream_layout(extractor, stream) for stream in _list_deciding_streams(extractor))


def _list_deciding_streams(extractor: ExtractorCore) -> Sequence[Stream]:
    """Return the streams that decide whether an output is recomputed: only the first stream is examined."""
    return extractor.streams[:1]


def _had_guessed_stream_layout(extractor: ExtractorCore, stream: Stream) -> bool:
    """Whether an older release had to guess this model's output tensor or axes, or may have mixed up its batches."""
    probe = get_probe(stream)
    selection = OutputSelection.from_settings(extractor.settings)
    if probe is not None:  # the model's output is found by running it on test inputs
        # Recomputing proves something only if the model has accepted the test inputs, and its results are not random.
        return probe.is_repeatable and not (selection.is_default and probe.test_result.is_batch_independent)
    # Older releases took these models' layers from the model library, so only `pool` involved a guess.
    if extractor.feature in ("timm", "clip"):
        return selection.pool is not None and not selection.has_layers
    # The settings of hf_video always have a pool: "mean" and "embedding" are its defaults.
    if extractor.feature == "hf_video":
        return selection.has_layers or selection.pool not in ("mean", "embedding")
    return extractor.feature == "hf_image" and not selection.is_default


def is_repeatable_custom_model(extractor: ExtractorCore) -> bool:
    signatures = [extractor.get_host(stream).signature for stream in _list_deciding_streams(extractor)]
    return any(signature is not None and signature.samples for signature in signatures)


def had_wrong_conversion(video: VideoProbe, stored: Features) -> bool:
    """Whether an output of OpenVINO differs from PyTorch's result.

    An older release's converted model could resize with another filter, or stem from an earlier version of the user's
    code.
    """
    if not any(name.startswith("openvino") for name in stored.record.get("runtime", {}).values()):
        return False
    old, new = stored.record["versions"], get_library_versions()
    has_same_pixels = all(old.get(name) == new.get(name) for name in ("av", "pillow", ARCHITECTURE_KEY))
    return differs_when_recomputed(video, stored, CONVERSION_TOLERANCE if has_same_pixels else TOLERANCE)


def differs_when_recomputed(video: VideoProbe, stored: Features, tolerance: float = TOLERANCE) -> bool:
    """Whether recomputing the first time steps gives other values than the stored output has.

    Checks one video per frame size and caches the result, unless the model's outputs depend on the batch.
    """
    probe = get_probe(video.extractor.streams[0])
    # Do not cache if a test on generated inputs was impossible (`is_deferred`), or showed that the batch matters.
    if probe is not None and (probe.is_deferred or not probe.test_result.is_batch_independent):
        return _compare(video, stored, tolerance)
    source = stored.record["source"]
    step_shapes = [shape[1:] for shape in stored.shapes.values()]
    frame_size = [source.get(name) for name in ("height", "width", "transposed")]
    cache_key = json.dumps(
        [frame_size, step_shapes, stored.record["versions"], stored.record.get("runtime"), tolerance]
    )
    if cache_key not in video.recomputed_verdicts:
        video.recomputed_verdicts[cache_key] = _compare(video, stored, tolerance)
    return video.recomputed_verdicts[cache_key]


def _compare(video: VideoProbe, stored: Features, tolerance: float) -> bool:
    """Recompute a video's first time steps, and return True if they differ from the stored values."""
    log.info("Checking the %s features that an older release saved for %s", video.extractor.name, video.task.location)
    with video.task.open(video.source_fps) as source:
        current = _extract_first_steps(source, _load_copy(video.extractor))
    if isinstance(current, Exception):
        raise current
    settings = video.extractor.settings
    is_fp32 = stored.record["settings"].get("precision", "fp32") == "fp32" and not settings.tf32
    if not is_fp32 or settings.dtype == "int8":
        tolerance = LOW_PRECISION_TOLERANCE
    old, new = stored[:NUM_COMPARED_STEPS], current[:NUM_COMPARED_STEPS]
    return any(measure_difference(old.read_float32(key), new.read_float32(key)) > tolerance for key in old.values)


def _load_copy(extractor: ExtractorCore) -> ExtractorCore:
    """Return a copy of the extractor with its own models in plain PyTorch, since the run may be using the originals."""
    probe = get_probe(extractor.streams[0])
    copied = extractor.changed(
        hosts={},
        convolves_in_tf32=False,
        settings=copy_with(extractor.settings, {"runtime": "torch", "precision": "fp32", "batch_size": 1}),
        segmenter=None if extractor.segmenter is None else _load_copy(extractor.segmenter),
    )
    return copied.load_on(CPU if probe is None else probe.choose_device())


def _extract_first_steps(source: MediaSource, extractor: ExtractorCore) -> Features | Exception:
    if extractor.segmenter is not None:
        return run_extractors(source, [extractor])[0]
    pipeline = extractor.create_feature_pipeline(source, PipelineContext(Staging(), Batcher()), None)

    def stop_if_enough(seconds: float) -> None:
        if pipeline.num_steps >= NUM_COMPARED_STEPS:
            pipeline.is_done = True

    pipeline.read(stop_if_enough)
    return pipeline.finish()
