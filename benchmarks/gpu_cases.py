"""The features of benchmarks/gpu.py: those of benchmarks/precision.py, and PE-AV. None needs a download."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import speed_cases
from precision import SECONDS
from speed_cases import Case

from video_features import Extractor, load
from video_features.cli.demo import MODEL

ONE_LAYER = {"num_hidden_layers": 1}
NARROW = {**ONE_LAYER, "hidden_size": 24, "intermediate_size": 32, "num_attention_heads": 2}

# `end_seconds` is the part of the video whose rows are compared with those of the CPU.
CASES = {case.name: replace(case, end_seconds=SECONDS[case.name]) for case in speed_cases.CASES if case.name in SECONDS}
CASES["i3d_flow"] = replace(CASES["i3d_flow"], what="i3d flow (stack 24; step 8)")
CASES["vjepa2"] = replace(CASES["vjepa2"], what="hf_video V-JEPA 2 ViT-L (16 frames)")
CASES["videomae_v2"] = replace(CASES["videomae_v2"], what="videomae_v2 small (step 16)")
# The packages with the published weights are too large to be carried.
CASES["lite0"] = replace(CASES["lite0"], checkpoints={"": ("timm", MODEL)})
CASES["shots"] = replace(CASES["shots"], what="shots (a row: 50 frames)", checkpoints={"": ("shots", "transnetv2")})
CASES["pe_av"] = Case(
    name="pe_av",
    what="pe_av large (frames)",
    feature="pe_av",
    settings={"modality": "video", "extraction_fps": 25},
    end_seconds=0.64,
    random=("PeAudioVideoModel", "PeVideoVideoProcessor", "PeAudioFeatureExtractor"),
    configuration={"text_config": ONE_LAYER},
)

# The small form: {name: seconds that give a row or two}, and what differs in the settings and in the configuration.
SHORT = {
    **dict.fromkeys(("resnet18", "resnet50", "lite0", "clip", "sscd", "dinov2", "raft", "pwc", "shots"), 0.08),
    **dict.fromkeys(("r21d", "s3d", "torchvision_video", "videomae", "videomae_v2", "synchformer"), 0.64),
    **dict.fromkeys(("i3d_rgb", "i3d_flow"), 0.44),
    "i3d_resnet50": 0.64,
    "slowfast": 2.56,
    "vggish": 2.0,
    "clap": 10.0,
}
SMALL_SETTINGS: dict[str, dict[str, Any]] = {
    "s3d": {"stack_size": 16},
    "i3d_rgb": {"stack_size": 10},
    "i3d_flow": {"stack_size": 10},
    "raft": {"num_flow_updates": 1},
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


def small(case: Case) -> Case:
    """Return a case that takes a CPU a few seconds."""
    return replace(
        case,
        end_seconds=SHORT.get(case.name, case.end_seconds),
        settings={**case.settings, **SMALL_SETTINGS.get(case.name, {})},
        configuration=SMALL_CONFIGURATIONS.get(case.name, {}),
    )


def settings_of(case: Case, folder: Path, device: str) -> dict[str, Any]:
    """Write the weights and the video of a case, and return its settings. The device decides the size of batches."""
    case.prepare(folder)
    runtime = "torch" if device == "cpu" else "auto"  # OpenVINO would first convert the network
    return {name: value for name, value in case.all_settings(folder, runtime).items() if name != "batch_size"}


def loaded(case: Case, folder: Path, device: str, **settings: Any) -> Extractor:
    extractor = load(case.feature, device=device, **settings_of(case, folder, device), **settings)
    if case.feature == "shots":  # random weights find no shots: take what the network says of each window
        (stream,) = extractor.streams
        extractor.streams = [stream.changed(steps=None, join=None, row_shape=(stream.window.size, 3))]
    return extractor
