"""Finds out which weights a `VideoModel` loads, so that a run can compare them with those of the saved outputs."""

import logging
from collections.abc import Sequence

from ..._utils.logs import log_and_ignore
from ...errors import VideoFeaturesError
from ...extraction import ExtractorCore
from ...extraction.whole_video.video_extractor import VideoExtractor
from ...runtimes.devices import Device
from ..resume.known_videos import KnownVideos
from ..worker_config import WorkerConfig

log = logging.getLogger(__name__)


def identify_video_models(
    extractors: Sequence[ExtractorCore], known: KnownVideos, config: WorkerConfig, devices: Sequence[Device]
) -> dict[str, dict[str, str]]:
    """Set the `loaded_tensors` of each `VideoModel` that has saved outputs, and return them by extractor name.

    Only those models are loaded in advance. If that fails, or on Ray, the saved weights are expected, and the workers
    check them.
    """
    models = [extractor for extractor in extractors if isinstance(extractor, VideoExtractor)]
    saved = {model.name: _find_saved_tensors(model, known) for model in models if not model.loaded_tensors}
    resumed = [model for model in models if saved.get(model.name)]
    run = config.run
    if resumed and (run.engine != "ray" or run.overwrite):
        with log_and_ignore(VideoFeaturesError, log, "The weights are compared once a video needs them"):
            _hash_models(resumed, config, devices)
    for model in resumed:
        model.loaded_tensors = model.loaded_tensors or saved[model.name]
    return {model.name: model.loaded_tensors for model in models}


def _find_saved_tensors(model: VideoExtractor, known: KnownVideos) -> dict[str, str]:
    if not model.defines_load_model:  # no need to list the folder
        return {}
    label = model.provenance().model_label
    kinds = {output.entry.kind for output in known.list_outputs().listing.outputs if output.entry.kind_text}
    tensors: dict[str, str] = {}
    for kind in kinds:
        if kind.provenance.model_label == label:
            tensors |= kind.provenance.loaded_tensors
    return tensors


def _hash_models(models: Sequence[VideoExtractor], config: WorkerConfig, devices: Sequence[Device]) -> None:
    if devices and not config.run.in_processes:
        for model in models:
            model.call_load_model(devices[0])  # the run keeps this copy
        return
    from ..engines.process_executor import hash_video_models_in_worker

    tensors = hash_video_models_in_worker(config, tuple(model.name for model in models))
    for model in models:
        model.loaded_tensors = tensors.get(model.name, {})
