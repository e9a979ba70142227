"""Records which version of a user's model has computed an output, so that changes to the model are detected.

Such a model has no package version. It is identified by a digest of its code, and by a signature: its results on
generated test inputs.
"""

import hashlib
import json
import logging
from dataclasses import replace
from functools import cache
from itertools import pairwise
from pathlib import Path

from ...errors import SettingsError
from ...extraction import ExtractorCore, Stream, Window
from ...extraction.inference.model_host import ModelHost, WeightsInMemory
from ...extraction.probing.probe import get_probe
from ...messages import to_message
from ...outputs.code_versions import DIGEST_SCHEME
from ...outputs.model_signature import hash_parts
from ...outputs.provenance import CodeMetadata, TrackedModel, WeightsMetadata, get_recorded_settings
from ...outputs.stored_texts import Configuration, ContentDigest, ContentKind
from ...storage.paths.locations import is_file, is_folder
from ...weights import Weights
from ...weights.resolve import resolve_weights, verify_weights
from .bare_code import to_bare_source
from .base import CustomFeature, ModelIdentity
from .model_file import without_read_ahead
from .path_rules import list_local_checkpoints
from .run_state import noting_writes

log = logging.getLogger(__name__)


def track_model(extractor: ExtractorCore, feature: CustomFeature) -> ExtractorCore:
    """Return the extractor with the metadata that identifies a user's model in saved outputs.

    The metadata has hashes of the model's code and of the files that it declares, and the sizes of its windows.
    """
    identity = feature.identity
    # `identity.parts` has a hash for each tensor, attribute or source file. To avoid saving these hashes twice, leave
    # them out here if a stream's signature (the model's results on test inputs) already includes them.
    signatures_have_parts = any(extractor.get_host(stream).signature is not None for stream in extractor.streams)
    # If a module's results cannot be compared, a changed path is the only sign that it reads a different file.
    must_compare_paths = any(_is_unchecked_module(extractor.get_host(stream)) for stream in extractor.streams)
    file_settings = _hash_file_settings(extractor)
    code = CodeMetadata(
        digest=feature.digest,
        scheme=DIGEST_SCHEME,
        digest_without_paths="" if must_compare_paths else identity.digest_without_paths,
        tensors=identity.tensors,
        time_steps=_describe_time_steps(extractor),
        part_hashes="" if signatures_have_parts else hash_parts(identity.parts),
        part_names=tuple(identity.parts),
        aliases=sorted({*identity.aliases, *(() if must_compare_paths else identity.aliases_without_paths)}),
        legacy_digests=(identity.legacy_digest, "" if must_compare_paths else identity.legacy_digest_without_paths),
        weights_aliases=_hash_declared_sources(feature),
        checkpoints=identity.checkpoints,
        details=identity.details,
        detail_hashes="".join(map(hash_parts, identity.details.values())),
        covers_weights=bool(identity.covers_weights or identity.checkpoints or file_settings),
    )
    tracked = TrackedModel(code, _describe_other_checkpoints(extractor, feature), file_settings)
    return extractor.changed(tracked=tracked, model_file=feature.file)


def _is_unchecked_module(host: ModelHost) -> bool:
    """Return whether the host runs an `nn.Module` whose results on test inputs cannot be compared between runs.

    For such a module, a changed path is the only sign that it now reads a different file.
    """
    signature = host.signature
    return isinstance(host.stream.weights, WeightsInMemory) and (signature is None or not signature.samples)


def _describe_time_steps(extractor: ExtractorCore) -> dict[str, float]:
    """Return the lengths and strides of the model's input windows.

    They are saved separately, because the model may read them from a config file that the code's digest misses.
    """
    sizes: dict[str, float] = {}
    audio = extractor.audio
    if audio is not None:
        sizes["sample_rate"] = int(audio.rate)
        sizes["window_seconds"] = float(audio.size / audio.rate)
        sizes["hop_seconds"] = float(audio.step_seconds)
    for stream in extractor.all_streams():
        if stream.window != Window():  # the default window is a single frame
            sizes[f"the window size of {stream.key}"] = int(stream.window.size)
            sizes[f"the window step of {stream.key}"] = int(stream.window.step)
    return sizes


def _describe_other_checkpoints(extractor: ExtractorCore, feature: CustomFeature) -> dict[str, WeightsMetadata]:
    """Return the metadata of the local checkpoints that a model lists in `weights` but loads by itself.

    This applies only to a model that uses all entries of `weights` together (`selects_model = False`).
    """
    family = feature.family
    if family.selects_model:
        return {}
    stream_weights = [stream.weights for stream in extractor.all_streams()]
    checkpoints = {}
    for name, weights in list_local_checkpoints(family).items():
        # The model gets the first entry as its `checkpoint`. If there is only one unnamed entry, its name is "".
        is_first = name in ("", family.list_models()[0])
        path = Path(weights.source)
        if not is_first and weights not in stream_weights and (is_file(path) or is_folder(path)):
            local = resolve_weights(weights, model=feature.name, allows_folder=True)
            checkpoints[f"{feature}/{name}"] = WeightsMetadata.from_weights(local)
    return checkpoints


def _hash_declared_sources(feature: CustomFeature) -> dict[str, str]:
    """Return the equivalent hashes of the Python files that a model declares as weights.

    A file's SHA-256 maps to its SHA-256 without `read_ahead`, which maps to that without comments and annotations.
    """
    hashes = {}
    for weights in list_local_checkpoints(feature.family).values():
        if weights.source.endswith(".py") and is_file(Path(weights.source)):
            source = Path(weights.source).read_bytes()
            forms = [source, without_read_ahead(source), to_bare_source(without_read_ahead(source))]
            for form, simpler in pairwise(dict.fromkeys(forms)):
                hashes[hashlib.sha256(form).hexdigest()] = hashlib.sha256(simpler).hexdigest()
    return hashes


def _hash_file_settings(extractor: ExtractorCore) -> dict[str, str]:
    """Return the stored `ContentDigest`, by name, of each saved setting that is the `Path` of a file."""
    digests = {}
    for name, recorded in get_recorded_settings(extractor.settings).items():
        if isinstance(getattr(extractor.settings, name), Path) and is_file(Path(recorded)):
            sha256 = verify_weights(Path(recorded), Weights(path=recorded))
            digests[name] = str(ContentDigest(ContentKind.FILE, sha256))
    return digests


def tie_to_code(extractor: ExtractorCore, feature: CustomFeature) -> ExtractorCore:
    """Mark the streams as the user's own, and add the digest of the user's code to their configuration."""

    @cache  # several streams may read from the same input stream (`over`), which must remain one object
    def tie(stream: Stream) -> Stream:
        over = None if stream.over is None else tie(stream.over)
        configuration = Configuration(stream.configuration, feature.digest)
        return stream.changed(configuration=str(configuration), over=over, is_custom=True)

    return extractor.changed(streams=[tie(stream) for stream in extractor.streams], model_file=feature.file)


def tie_to_results(extractor: ExtractorCore, feature: CustomFeature) -> None:
    """Store each stream's signature, which records the model's results on test inputs.

    A worker process builds the model again, so its signature is compared with the parent process's signature. A
    mismatch raises SettingsError for an `nn.Module`, and logs a warning for a class or a file.
    """
    identity = feature.identity
    for stream in extractor.streams:
        host = extractor.get_host(stream)
        probe = get_probe(stream)
        if probe is None or probe.is_deferred:  # the model has no results on test inputs
            continue
        host.signature = replace(
            probe.create_signature(),
            constants=identity.constants,
            part_hashes=hash_parts(identity.parts),
            part_names=tuple(identity.parts),
        )
        key = json.dumps([stream.key, get_recorded_settings(extractor.settings)], default=str)
        parent_signature = identity.signatures.setdefault(key, host.signature)  # in the parent, this is its own
        if host.signature.agrees_with(parent_signature) and _agrees_on_cpu(stream, identity, key):
            # The signatures may differ by rounding. Use the parent's signature, because it is part of the OpenVINO
            # cache key, which must be the same in all processes.
            host.signature = parent_signature
            continue
        message = to_message(
            f"{stream.model} gives other results when it is built again, as in a worker process",
            hints=[
                "load all of its weights",
                "store configuration on the model object, as changes to imported modules are not sent to workers",
            ],
        )
        if isinstance(stream.weights, WeightsInMemory):  # the user has passed an `nn.Module`
            raise SettingsError(message)
        log.warning(message)  # a class may have random weights on purpose
        if not probe.test_result.is_deterministic:
            # A worker lacks the random seed of the user's program. Save the parent's signature, which is the
            # signature that the next run can reproduce.
            host.signature = parent_signature


def _agrees_on_cpu(stream: Stream, identity: ModelIdentity, key: str) -> bool:
    """Return False if a worker's copy of an `nn.Module` gives other results on the CPU than the user's original.

    The check is needed only if a worker has run the test inputs on the GPU on behalf of the parent process, because the
    user's original module has then never been run. The parent's call stores the original's CPU results in `identity`,
    and each worker's call compares its own results with them.
    """
    probe = get_probe(stream)
    assert probe is not None
    cpu_key = f"cpu {key}"
    is_repeatable_module = isinstance(stream.weights, WeightsInMemory) and probe.is_repeatable
    if not is_repeatable_module:
        return True  # the check is impossible
    has_parent_results = cpu_key in identity.signatures
    if not probe.has_asked_worker and not has_parent_results:
        return True  # the check is not needed
    with noting_writes(identity.containers):  # keeps the pass's side effects out of the model's digest
        signature = probe.measurer.create_cpu_signature()
    if signature is None:
        return True
    if not has_parent_results:  # this process is the parent
        identity.signatures[cpu_key] = signature
    return signature.agrees_with(identity.signatures[cpu_key])
