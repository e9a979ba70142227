"""Every family converts to OpenVINO, and then computes what PyTorch does. A fallback to PyTorch is a failure.

test_model_parity.py converts the reference's models, test_warm_runs.py each architecture of transformers,
test_shots.py the published TransNetV2, and cli/test_doctor.py timm's EfficientNet.
"""

import numpy as np
import pytest
import torch

from support.models import family_extractors, synthetic_weights, tiny_embeddinggemma, tiny_pe_av
from support.models.cores import get_core, get_runner
from video_features.extraction.inference.batching import collate_crop
from video_features.runtimes.base import ModelSpec, Placement
from video_features.runtimes.devices import CPU
from video_features.runtimes.model_runner import ModelRunner

pytestmark = pytest.mark.slow

extractor, pe_av, embeddinggemma = family_extractors.extractor, tiny_pe_av.checkpoint, tiny_embeddinggemma.checkpoint
# test_warm_runs.py converts these towers too, as parts of `modality=both`.
CONVERTED_ELSEWHERE = [("pe_av", "both"), ("embeddinggemma", "audio")]
CONVERTED_FOR_PARITY = ("i3d", "pwc", "r21d", "raft", "resnet", "s3d")
IN_CI = ("embeddinggemma", "i3d_resnet50", "videomae_v2")
CASES = [
    pytest.param((feature, settings, checkpoints), marks=() if feature in IN_CI else pytest.mark.sweep)
    for feature, settings, checkpoints in family_extractors.CASES
    if feature not in (*family_extractors.RANDOM, "shots", "timm")
    and (feature, settings.get("modality")) not in CONVERTED_ELSEWHERE
    and (feature not in CONVERTED_FOR_PARITY or settings.get("finetuned_on") == "raft_small")
]


def with_synthetic_weights(model):
    """Replace weights that are all zero: any conversion would get those right."""
    if not any(parameter.any() for parameter in model.parameters()):
        for name, tensor in model.state_dict().items():
            tensor.copy_(torch.from_numpy(np.asarray(synthetic_weights.tensor(name, tuple(tensor.shape)))))
            if name.endswith(("nl.theta.weight", "nl.phi.weight")):
                tensor *= 1e-4  # or the softmax of a non-local block saturates, and rounding decides its result
    return model


def noise_like(item, rng):
    if isinstance(item, tuple):
        return tuple(noise_like(part, rng) for part in item)
    return rng.integers(0, 256, item.shape, np.uint8) if item.dtype == np.uint8 else rng.random(item.shape, np.float32)


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
@pytest.mark.parametrize("extractor", CASES, ids=family_extractors.name_case, indirect=True)
def test_conversion(extractor, runtime, request, caplog):
    """The runtime compares each conversion with PyTorch, and falls back if they differ."""
    rng = np.random.default_rng(0)
    items = [noise_like(family_extractors.make_input(extractor), rng) for _ in range(2)]
    for stream in get_core(extractor).all_streams():
        model = with_synthetic_weights(get_runner(extractor, stream).runtime.model)
        spec = ModelSpec(stream.model, lambda model=model: model, f"{request.node.name} {stream.key}")
        run = ModelRunner(spec, Placement(CPU, "openvino"))
        prepared = [np.asarray(stream.preprocess(item)) for item in items]
        encoded = run.encode(prepared)[0] if stream.encodes else prepared
        features, _ = run([collate_crop(stream, [encoded[k % 2] for k in range(stream.window.size)], crop=0)])
        assert run.runtime.name.startswith("openvino"), caplog.text
        assert np.isfinite(features).all() and features.any()
        items = [stream.postprocess(features, prepared[0].shape)[0]]
