"""The cases of gpu.py: those of model_cases.py, each also in a small form for a trial on the CPU."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import model_cases
from model_cases import Case

from video_features import Extractor, load
from video_features.models.extractor import get_core

# Up to a case's `end_seconds`, its embeddings are compared with those of the CPU.
CASES = dict(model_cases.CASES)
# The packages with the published weights are too large to pack.
CASES["lite0"] = replace(CASES["lite0"], checkpoints={"": ("timm", "tf_efficientnet_lite0")})
CASES["shots"] = replace(CASES["shots"], label="shots (per window)", checkpoints={"": ("shots", "transnetv2")})


def shrink_case(case: Case) -> Case:
    """Return a form of the case that runs in a few seconds on a CPU."""
    return replace(
        case,
        end_seconds=case.trial_seconds,
        settings={**case.settings, **case.trial_settings},
        configuration=case.trial_configuration,
    )


def prepare_settings(case: Case, folder: Path, device: str) -> dict[str, Any]:
    """Write a case's weights and input, and return its settings."""
    case.prepare(folder)
    runtime = "torch" if device == "cpu" else "auto"  # OpenVINO would first convert the model
    return case.all_settings(folder, runtime)


def load_case(case: Case, folder: Path, device: str, **settings: Any) -> Extractor:
    extractor = load(case.feature, device=device, **prepare_settings(case, folder, device), **settings)
    if case.feature == "shots":  # random weights find no shots: keep the model's raw output for each window
        (stream,) = get_core(extractor).streams
        get_core(extractor).streams = [stream.changed(steps=None, join=None, embedding_shape=(stream.window.size, 3))]
    return extractor
