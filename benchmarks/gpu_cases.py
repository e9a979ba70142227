"""The cases of gpu.py: those of model_cases.py and PE-AV, each also in a small form for a trial on the CPU."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import model_cases
from model_cases import LITE0, Case

from video_features import Extractor, load

ONE_LAYER = {"num_hidden_layers": 1}
NARROW = {**ONE_LAYER, "hidden_size": 24, "intermediate_size": 32, "num_attention_heads": 2}

# Up to a case's `end_seconds`, its embeddings are compared with those of the CPU.
CASES = dict(model_cases.CASES)
# The packages with the published weights are too large to pack.
CASES["lite0"] = replace(CASES["lite0"], checkpoints={"": ("timm", LITE0)})
CASES["shots"] = replace(CASES["shots"], label="shots (per 50 frames)", checkpoints={"": ("shots", "transnetv2")})
CASES["pe_av"] = Case(
    name="pe_av",
    label="pe_av large (frames)",
    feature="pe_av",
    settings={"modality": "video", "extraction_fps": 25},
    end_seconds=0.64,
    hf_classes=("PeAudioVideoModel", "PeVideoVideoProcessor", "PeAudioFeatureExtractor"),
    configuration={"text_config": ONE_LAYER},
)

# The small form: enough seconds for an embedding or two, and overrides of the settings and the configuration.
SHORT = {
    **dict.fromkeys(("resnet18", "resnet50", "lite0", "clip", "sscd", "dinov2", "raft", "pwc", "shots"), 0.08),
    **dict.fromkeys(("r21d", "s3d", "torchvision_video", "videomae", "videomae_v2", "synchformer"), 0.64),
    **dict.fromkeys(("i3d_rgb", "i3d_flow"), 0.44),
    "i3d_resnet50": 0.64,
    "slowfast": 2.56,
    "vggish": 2.0,
    "clap": 10.0,
    "wavlm": 2.0,
}
SMALL_SETTINGS: dict[str, dict[str, Any]] = {
    "s3d": {"stack_size": 16},
    "i3d_rgb": {"stack_size": 10},
    "i3d_flow": {"stack_size": 10},
    "raft": {"num_flow_updates": 1},
    "pwc": {"side_size": 64},
}
TOWER = {**NARROW, "head_dim": 12}
SMALL_CONFIGURATIONS: dict[str, dict[str, Any]] = {
    "dinov2": NARROW,
    "videomae": {**NARROW, "decoder_num_hidden_layers": 1},
    "vjepa2": {**NARROW, "pred_num_hidden_layers": 1},
    "wavlm": {**ONE_LAYER, "conv_dim": [8] * 7},
    "clap": {"text_config": NARROW},
    "pe_av": {
        "text_config": NARROW,
        "audio_video_config": {
            **TOWER,
            "audio_config": {**TOWER, "dac_config": {"encoder_hidden_size": 4}},
            "video_config": {**TOWER, "vision_config": {"model_args": {"embed_dim": 32, "depth": 1, "num_heads": 2}}},
        },
    },
}


def shrink_case(case: Case) -> Case:
    """Return a form of the case that runs in a few seconds on a CPU."""
    return replace(
        case,
        end_seconds=SHORT.get(case.name, case.end_seconds),
        settings={**case.settings, **SMALL_SETTINGS.get(case.name, {})},
        configuration=SMALL_CONFIGURATIONS.get(case.name, {}),
    )


def prepare_settings(case: Case, folder: Path, device: str) -> dict[str, Any]:
    """Write a case's weights and input, and return its settings."""
    case.prepare(folder)
    runtime = "torch" if device == "cpu" else "auto"  # OpenVINO would first convert the model
    return case.all_settings(folder, runtime)


def load_case(case: Case, folder: Path, device: str, **settings: Any) -> Extractor:
    extractor = load(case.feature, device=device, **prepare_settings(case, folder, device), **settings)
    if case.feature == "shots":  # random weights find no shots: keep the model's raw output for each window
        (stream,) = extractor.streams
        extractor.streams = [stream.changed(steps=None, join=None, embedding_shape=(stream.window.size, 3))]
    return extractor
