"""Ties the outputs and conversions of a user's model, which has no package version, to its code and its results."""

from __future__ import annotations

import json
import logging
from dataclasses import replace
from functools import cache
from pathlib import Path

from ...errors import SettingsError
from ...extraction import Extractor, Stream, Window
from ...extraction.inference.model_host import WeightsInMemory
from ...messages import to_message
from ...outputs.model_signature import hash_parts
from ...outputs.provenance import CodeMetadata, TrackedModel, WeightsMetadata, get_recorded_settings
from ...weights import Weights
from ...weights.resolve import resolve_weights, verify_weights
from .base import CustomFeature, ModelIdentity
from .path_rules import list_local_checkpoints
from .run_state import noting_writes

log = logging.getLogger(__name__)


def track_model(extractor: Extractor, feature: CustomFeature) -> Extractor:
    """Return the extractor with `vf_tracked`, which records the model's code, time steps and declared files."""
    identity = feature.identity
    signatures_have_parts = any(stream.vf_model_slot.signature is not None for stream in extractor.streams)
    paths_count = any(map(_is_unchecked_module, extractor.streams))
    code = CodeMetadata(
        digest=feature.digest,
        digest_without_paths="" if paths_count else identity.digest_without_paths,
        tensors=identity.tensors,
        time_steps=_describe_time_steps(extractor),
        part_hashes="" if signatures_have_parts else hash_parts(identity.parts),
        part_names=tuple(identity.parts),
    )
    tracked = TrackedModel(code, _describe_other_checkpoints(extractor, feature), _hash_file_settings(extractor))
    return extractor.changed(vf_tracked=tracked, vf_model_file=feature.file)


def _is_unchecked_module(stream: Stream) -> bool:
    """Return whether a module has no repeatable results, so that only its paths reveal which files it reads."""
    signature = stream.vf_model_slot.signature
    return isinstance(stream.weights, WeightsInMemory) and (signature is None or not signature.samples)


def _describe_time_steps(extractor: Extractor) -> dict[str, float]:
    """Return the sizes of the model's windows. They may come from a config file, which no digest covers."""
    sizes: dict[str, float] = {}
    audio = extractor.audio
    if audio is not None:
        sizes["sample_rate"] = int(audio.rate)
        sizes["window_seconds"] = float(audio.size / audio.rate)
        sizes["hop_seconds"] = float(audio.step_seconds)
    for stream in extractor.all_streams():
        if stream.window != Window():
            sizes[f"the window size of {stream.key}"] = int(stream.window.size)
            sizes[f"the window step of {stream.key}"] = int(stream.window.step)
    return sizes


def _describe_other_checkpoints(extractor: Extractor, feature: CustomFeature) -> dict[str, WeightsMetadata]:
    """For a model that uses all entries of its `weights`, describe the local entries that we do not load for it."""
    family = feature.family
    if family.selects_model:
        return {}
    loaded = [stream.weights for stream in extractor.all_streams()]
    checkpoints = {}
    for name, weights in list_local_checkpoints(family).items():
        is_first = name in ("", family.list_models()[0])  # the model gets this entry as its `checkpoint`
        if not is_first and weights not in loaded and Path(weights.source).exists():
            local = resolve_weights(weights, model=feature, allows_folder=True)
            checkpoints[f"{feature}/{name}"] = WeightsMetadata.from_weights(local)
    return checkpoints


def _hash_file_settings(extractor: Extractor) -> dict[str, str]:
    """Return `file DIGEST` for each recorded setting whose value is the `Path` of a file."""
    digests = {}
    for name, recorded in get_recorded_settings(extractor.settings).items():
        if isinstance(getattr(extractor.settings, name), Path) and Path(recorded).is_file():
            digests[name] = f"file {verify_weights(Path(recorded), Weights(path=recorded))[:16]}"
    return digests


def tie_to_code(extractor: Extractor, feature: CustomFeature) -> Extractor:
    """Mark the streams as the user's own, and add the digest of the user's code to their configuration."""

    @cache  # several streams may share their input
    def tie(stream: Stream) -> Stream:
        over = None if stream.over is None else tie(stream.over)
        stream.vf_model_slot.is_custom = True
        return stream.changed(configuration=stream.configuration + feature.digest, over=over)

    return extractor.changed(streams=[tie(stream) for stream in extractor.streams], vf_model_file=feature.file)


def tie_to_results(extractor: Extractor, feature: CustomFeature) -> None:
    """Give each probed stream its signature. In a worker, also check it against the parent process's signature."""
    identity = feature.identity
    for stream in extractor.streams:
        slot = stream.vf_model_slot
        if slot.probe is None or slot.probe.is_deferred:
            continue
        slot.signature = replace(
            slot.probe.create_signature(),
            constants=identity.constants,
            part_hashes=hash_parts(identity.parts),
            part_names=tuple(identity.parts),
        )
        key = json.dumps([stream.key, get_recorded_settings(extractor.settings)], default=str)
        first = identity.signatures.setdefault(key, slot.signature)
        if slot.signature.agrees_with(first) and _agrees_on_cpu(stream, identity, key):
            slot.signature = first  # so that all processes share their conversions, despite rounding
            continue
        message = to_message(
            f"{stream.model} gives other results when it is built again, as in a worker process",
            hints=[
                "load all of its weights",
                "store configuration on the model object, as changes to imported modules are not sent to workers",
            ],
        )
        if isinstance(stream.weights, WeightsInMemory):
            raise SettingsError(message)
        log.warning(message)  # a class may have random weights on purpose
        if not slot.probe.test_result.is_deterministic:  # a worker lacks the program's seed
            slot.signature = first  # the next run compares its own signature with the saved signature


def _agrees_on_cpu(stream: Stream, identity: ModelIdentity, key: str) -> bool:
    """Compare a worker's module with the user's original, if the parent process could not probe it on the GPU.

    The parent calls this first, and stores the original's results on the CPU in `identity`.
    """
    probe = stream.vf_model_slot.probe
    assert probe is not None
    cpu_key = f"cpu {key}"
    is_repeatable_module = isinstance(stream.weights, WeightsInMemory) and bool(probe.create_signature().samples)
    if not is_repeatable_module or not (probe.has_asked_worker or cpu_key in identity.signatures):
        return True
    with noting_writes(identity.containers):
        signature = probe.measurer.create_cpu_signature()
    return signature is None or signature.agrees_with(identity.signatures.setdefault(cpu_key, signature))
