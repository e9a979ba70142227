"""Ties the outputs and conversions of a user's model, which has no package version, to its code and its results."""

from __future__ import annotations

import json
import logging
from dataclasses import replace
from functools import cache

from ...errors import SettingsError
from ...extraction import Extractor, Stream
from ...extraction.inference.model_host import WeightsInMemory
from ...messages import to_message
from ...outputs.model_signature import hash_parts
from ...outputs.provenance import get_recorded_settings
from .base import CustomFeature

log = logging.getLogger(__name__)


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
        if slot.probe is None:
            continue
        slot.signature = replace(
            slot.probe.create_signature(),
            constants=identity.constants,
            part_hashes=hash_parts(identity.parts),
            part_names=tuple(identity.parts),
        )
        key = json.dumps([stream.key, get_recorded_settings(extractor.settings)], default=str)
        first = identity.signatures.setdefault(key, slot.signature)
        if slot.signature.agrees_with(first):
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
