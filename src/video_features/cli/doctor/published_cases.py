"""The results that v-iashin/video_features, "the reference", has published, and how closely ours must match them.

The reference saved its features of a sample video for its own tests, and its documentation has some logits.
"""

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import numpy as np

from ...errors import SettingsError
from ...models.lookup import Selection
from ...results import Features
from ...runtimes.base import Array
from ...weights.resolve import Weights, fetch_weights

REPOSITORY_URL = "https://github.com/v-iashin/video_features/raw/40c3f29b991d3f573fdf6cc9f6473712c05ac860"

# Both tools see the same pixels, but the reference ran on a GPU, and CLIP in fp16: its own outputs for two batch sizes
# differ by 0.004. A crop that is off by one pixel moves ResNet-34's embeddings by at least 0.047.
SAME_INPUT_TOLERANCE = 0.01
# I3D's flow is quantized to 8 bits, which amplifies rounding: a CPU is 0.006 away in fp32, and another device rounds
# in its own way. TF32, which `fast` uses, adds 0.02.
FLOW_TOLERANCE = 0.02
# The reference re-encodes the video for S3D, which moves a clip's embedding by 0.06. Swapped channels move it by 0.33.
# A missing normalization or a squashed frame moves the embeddings of other trained models by at least 0.17.
S3D_TOLERANCE = 0.12
# With synthetic weights, the reference's resampler moves VGGish's embeddings by 0.003. Resampling without a low-pass
# filter moves them by 0.045, and a gain of 3 dB by 0.18.
VGGISH_TOLERANCE = 0.03
# The reference re-encodes a video to change its frame rate. On the sample videos, that moves the logits of SigLIP, ViT
# and ResNet-50 by up to 0.7. Omitting the normalization moves ResNet-50's logits by 5.
LOGIT_TOLERANCE = 1.0
# `fast` promises a cosine similarity of 0.999, which is this relative error.
FAST_ALLOWANCE = 0.045


@dataclass(frozen=True)
class PinnedFile:
    """A file in the reference's repository."""

    path: str
    git_blob: str

    def download(self) -> Path:
        """Return the verified file from the cache, downloading it if needed. Raises WeightsError."""
        weights = Weights(url=f"{REPOSITORY_URL}/{self.path}", git_blob=self.git_blob, content=f"file {self.path}")
        return fetch_weights(weights, model="v-iashin/video_features").path


LIFTING_VIDEO = PinnedFile("sample/v_GGSY1Qvo990.mp4", "5172fc660c9b93023c053cbe0d1f600be72d9163")  # 18 s at 19.62 fps
SECOND_VIDEO = PinnedFile("sample/v_ZNVhz7ctTq0.mp4", "b459eba2f4017977877c8adc49fd76115f1a786e")


@dataclass(frozen=True, kw_only=True)
class PublishedCase(ABC):
    """One published result, and the settings that reproduce it.

    Attributes:
        label: The name in the report.
        seconds: The length of the excerpt, at the start of the video, that suffices for the comparison.
        is_default: Whether the case runs if the user names its feature, but no model.
        is_tolerance_estimated: True until the case has passed with trained weights.
    """

    label: str
    feature: str
    settings: Mapping[str, Any] = field(default_factory=dict)
    video: PinnedFile = LIFTING_VIDEO
    seconds: float
    is_default: bool = True
    is_tolerance_estimated: bool = True

    @property
    def model(self) -> str | None:
        return self.settings.get("model_name")

    @property
    def flow_model(self) -> str | None:
        return self.settings.get("flow_type")

    @abstractmethod
    def fetch_expected(self, *, is_excerpt: bool) -> Array:
        """Return the published values of the excerpt, or of the whole video."""

    @abstractmethod
    def measure_error(self, features: Features, expected: Array) -> float:
        """Return how far our features are from the published values."""

    @abstractmethod
    def get_tolerance(self, *, is_fast: bool) -> float:
        """Return the largest error that passes."""


@dataclass(frozen=True, kw_only=True)
class FeaturesCase(PublishedCase):
    """Saved embeddings, of which the excerpt has `num_steps`. The error is the largest ‖ours − theirs‖ / ‖theirs‖."""

    output: PinnedFile
    num_steps: int
    tolerance: float = SAME_INPUT_TOLERANCE

    def fetch_expected(self, *, is_excerpt: bool) -> Array:
        from ...weights.unpickler import read_pickled_array  # imports PyTorch

        embeddings = read_pickled_array(self.output.download(), "data")
        return embeddings[: self.num_steps] if is_excerpt else embeddings

    def measure_error(self, features: Features, expected: Array) -> float:
        actual = features.embeddings
        if actual.shape != expected.shape:
            raise ValueError(f"the features have the shape {actual.shape}, but the published shape is {expected.shape}")
        errors = np.linalg.norm(actual - expected, axis=1) / np.linalg.norm(expected, axis=1)
        return float(errors.max())

    def get_tolerance(self, *, is_fast: bool) -> float:
        return self.tolerance + FAST_ALLOWANCE if is_fast else self.tolerance


@dataclass(frozen=True, kw_only=True)
class LogitsCase(PublishedCase):
    """The first time step's logits, by label. The error is the largest absolute difference."""

    logits: Mapping[str, float]

    def fetch_expected(self, *, is_excerpt: bool) -> Array:
        return np.array(list(self.logits.values()))

    def measure_error(self, features: Features, expected: Array) -> float:
        assert features.predictions is not None
        top_logits: dict[str, float] = {}
        for entry in features.predictions[self.feature][0].classes:
            first_synonym = entry.label.partition(",")[0]
            top_logits.setdefault(first_synonym, entry.logit)
        for label in self.logits:
            if label not in top_logits:
                found = ", ".join(top_logits)
                raise ValueError(f"the published class {label!r} is not among the top predictions: {found}")
        actual = np.array([top_logits[label] for label in self.logits])
        return float(np.abs(actual - expected).max())

    def get_tolerance(self, *, is_fast: bool) -> float:
        return LOGIT_TOLERANCE


def _pin_output(feature: str, name: str, git_blob: str) -> PinnedFile:
    return PinnedFile(f"tests/{feature}/reference/v_GGSY1Qvo990_{name}.pt", git_blob)


# From docs/models/clip.md and timm.md of the reference at a2f61b7a4cf0, which has the same sample videos.
CLIP_LOGITS = {"a dog smiles": 23.061, "a woman is lifting": 19.824}
SWIN_LOGITS = {"barbell": 12.029, "weight": 11.676}

# Outputs at the video's own frame rate, where the reference has them: re-encoding moves CLIP's embeddings by up to
# 0.27, which would hide bugs. The flow models are compared through I3D's flow stream, because the reference saved their
# own outputs only at 1 fps, or not at all.
CASES: tuple[PublishedCase, ...] = (
    FeaturesCase(
        label="clip",
        feature="clip",
        settings={"model_name": "ViT-B/32"},
        output=_pin_output("clip", "ViT-B_32_1_None_clip", "1bc1c7efafe320dc51348cb9e4d946826cd96378"),
        seconds=1.6,
        num_steps=32,
        is_tolerance_estimated=False,
    ),
    LogitsCase(
        label="clip logits",
        feature="clip",
        settings={"model_name": "ViT-B/32", "extraction_fps": 1, "show_pred": True, "pred_texts": list(CLIP_LOGITS)},
        video=SECOND_VIDEO,
        logits=CLIP_LOGITS,
        seconds=2,
        is_tolerance_estimated=False,
    ),
    FeaturesCase(
        label="resnet50",
        feature="resnet",
        settings={"model_name": "resnet50", "crop_rounding": "up"},
        output=_pin_output("resnet", "resnet50_1_None_resnet", "fa57d6a71458b8b87a2a34cefaa77de9c0a36fd5"),
        seconds=1.6,
        num_steps=32,
    ),
    FeaturesCase(
        label="resnet34",
        feature="resnet",
        settings={"model_name": "resnet34", "crop_rounding": "up"},
        output=_pin_output("resnet", "resnet34_64_None_resnet", "bca1bd38ee398a5619b9073986d59de45a7946b6"),
        seconds=1.6,
        num_steps=32,
        is_default=False,
        is_tolerance_estimated=False,
    ),
    LogitsCase(
        label="timm logits",
        feature="timm",
        settings={"model_name": "swin_small_patch4_window7_224.ms_in22k", "extraction_fps": 1, "show_pred": True},
        logits=SWIN_LOGITS,
        seconds=2,
    ),
    FeaturesCase(
        label="r21d",
        feature="r21d",
        settings={"model_name": "r2plus1d_18_16_kinetics"},
        output=_pin_output(
            "r21d", "r2plus1d_18_16_kinetics_None_None_None_r21d", "f705c28b3ea598539f185e04ef5cc36b3f824f3b"
        ),
        seconds=1.6,
        num_steps=2,
    ),
    FeaturesCase(
        label="s3d",
        feature="s3d",
        output=_pin_output("s3d", "None_None_None_s3d", "b6490f3e162112c8338216c91402ca59465cc6ff"),
        seconds=2.7,
        num_steps=1,
        tolerance=S3D_TOLERANCE,
        is_tolerance_estimated=False,
    ),
    FeaturesCase(
        label="vggish",
        feature="vggish",
        output=_pin_output("vggish", "vggish", "dce8765b5a7e8350a1ce1ac9ad5cbf455e3d00d8"),
        seconds=5,
        num_steps=5,
        tolerance=VGGISH_TOLERANCE,
    ),
    FeaturesCase(
        label="i3d rgb",
        feature="i3d",
        settings={"streams": "rgb"},
        output=_pin_output("i3d", "rgb_raft_None_None_None_rgb", "9051f5169682f1e5c9594f2cad835e6804a46edd"),
        seconds=3.3,
        num_steps=1,
        is_tolerance_estimated=False,
    ),
    FeaturesCase(
        label="i3d with raft",
        feature="i3d",
        settings={"streams": "flow", "flow_type": "raft"},
        output=_pin_output("i3d", "flow_raft_None_None_None_flow", "3488ccb92a97a45d0bd4e618d823716c8c014915"),
        seconds=3.3,
        num_steps=1,
        tolerance=FLOW_TOLERANCE,
        is_tolerance_estimated=False,
    ),
    FeaturesCase(
        label="i3d with pwc",
        feature="i3d",
        settings={"streams": "flow", "flow_type": "pwc"},
        output=_pin_output("i3d", "flow_pwc_None_None_None_flow", "2f5c7d4e9567d547c127439755bbc1bd56cd455a"),
        seconds=3.3,
        num_steps=1,
        tolerance=FLOW_TOLERANCE,
        is_default=False,
        is_tolerance_estimated=False,
    ),
)


def select_cases(selections: Sequence[Selection], weights: str | None) -> list[PublishedCase]:
    """Return the cases of the selected features, or all cases. `weights` replaces the published checkpoint.

    Raises:
        SettingsError: A feature or a model has no published results.
    """
    if not selections:
        return list(CASES)
    cases = {case.label: case for selection in selections for case in _find_cases(selection)}
    if weights is None:
        return list(cases.values())
    if any(case.flow_model for case in cases.values()):
        raise SettingsError("--published needs several checkpoints for I3D's flow stream: leave --weights out")
    return [replace(case, settings={**case.settings, "weights": weights}) for case in cases.values()]


def _find_cases(selection: Selection) -> list[PublishedCase]:
    feature, model = selection
    cases = [case for case in CASES if feature in (case.feature, case.flow_model)]
    if not cases:
        features = sorted({case.flow_model or case.feature for case in CASES})
        raise SettingsError(
            f"{feature} has no published results: leave --published out, or name one of {', '.join(features)}"
        )
    if model is None:
        return [case for case in cases if case.is_default or case.flow_model == feature]
    models = sorted({case.model for case in cases if case.model})
    if model not in models:
        advice = f"give --model {' or '.join(models)}" if models else "leave --model out"
        raise SettingsError(f"--published cannot check {model}: name the feature {feature}, and {advice}")
    return [case for case in cases if case.model == model]
