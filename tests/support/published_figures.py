"""Compares our results on real weights with those that v-iashin/video_features, "the reference", has published.

    PYTHONPATH=tests python -m support.published_figures [FEATURE ...]

The reference saved its features of a sample video for its own tests, and its documentation has some logits. This needs
the internet, and a weekly workflow runs it. The exit status is 1 if a result differs or a file cannot be downloaded.
The tolerances are for x86: on ARM, FFmpeg converts to slightly different RGB values.
"""

from __future__ import annotations

import argparse
import pickle
import sys
from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np

from support.outputs.reference_outputs import read_reference_output
from video_features import load
from video_features.errors import VideoFeaturesError
from video_features.extraction.preprocessing.image_transform import ImageTransform
from video_features.weights.resolve import Weights, fetch_weights

REPOSITORY_URL = "https://github.com/v-iashin/video_features/raw/40c3f29b991d3f573fdf6cc9f6473712c05ac860"

# Tolerances of features bound the largest ‖ours − theirs‖ / ‖theirs‖ of an embedding.
# Both tools see the same pixels, but the reference ran on a GPU, and CLIP in float16: its own outputs for two batch
# sizes differ by 0.004. A crop that is off by one pixel moves ResNet-34's embeddings by at least 0.047.
SAME_INPUT_TOLERANCE = 0.01
# The reference re-encodes the video for S3D, which leaves a cosine similarity of 0.998, or about 0.06. For VGGish it
# uses another resampler, whose effect on the trained model has not been measured. In the saved outputs of both models,
# consecutive embeddings differ by at least 0.23.
RESAMPLED_INPUT_TOLERANCE = 0.15
# The reference re-encodes a video to change its frame rate. On the sample videos, that moves the logits of SigLIP, ViT
# and ResNet-50 by up to 0.7.
LOGIT_TOLERANCE = 1.0


@dataclass(frozen=True)
class PinnedFile:
    """A file in the reference's repository."""

    path: str
    git_blob: str

    def download(self, repository_url: str) -> Path:
        weights = Weights(url=f"{repository_url}/{self.path}", git_blob=self.git_blob, content="file")
        return fetch_weights(weights, model=self.path).path


@dataclass(frozen=True)
class FeaturesCase:
    """Features that the reference saved.

    Attributes:
        rounds_crop_up: Whether the output came from the center crop of torchvision 0.8, which rounds an offset of 58.5
            to 59. Later versions round it to the even 58, as we do.
    """

    feature: str
    settings: dict[str, Any]
    video: PinnedFile
    output: PinnedFile
    tolerance: float
    rounds_crop_up: bool = False

    def compare(self, repository_url: str) -> bool:
        """Print the difference from the saved features, and return whether it is within the tolerance."""
        expected = read_reference_output(self.output.download(repository_url))
        video = self.video.download(repository_url)
        with mock.patch.object(ImageTransform, "centre", _round_crop_up) if self.rounds_crop_up else nullcontext():
            actual = load(self.feature, device="cpu", **self.settings).extract(video).embeddings
        label = _describe(self)
        if actual.shape != expected.shape:
            print(f"{label}: shape {actual.shape}, published {expected.shape}")
            return False
        error = (np.linalg.norm(actual - expected, axis=1) / np.linalg.norm(expected, axis=1)).max()
        print(f"{label}: shape {actual.shape}, largest relative error {error:.2g}, tolerance {self.tolerance}")
        return bool(error <= self.tolerance)


def _describe(case: FeaturesCase | LogitsCase) -> str:
    """Name a case by its feature and, for I3D's flow stream, its flow model."""
    if "flow_type" in case.settings:
        return f"{case.feature} with {case.settings['flow_type']}"
    return case.feature


def _round_crop_up(_: ImageTransform, size: tuple[int, int], crop: tuple[int, int]) -> tuple[int, int]:
    return (size[0] - crop[0] + 1) // 2, (size[1] - crop[1] + 1) // 2


@dataclass(frozen=True)
class LogitsCase:
    """Logits of a video's first time step, as {label: logit}."""

    feature: str
    settings: dict[str, Any]
    video: PinnedFile
    logits: dict[str, float]

    def compare(self, repository_url: str) -> bool:
        """Print our logits beside the published ones, and return whether they agree."""
        video = self.video.download(repository_url)
        features = load(self.feature, device="cpu", show_pred=True, **self.settings).extract(video)
        top_classes = features.predictions[self.feature][0].classes
        ours = {entry.label.partition(",")[0]: entry.logit for entry in reversed(top_classes)}
        agreements = []
        for label, expected in self.logits.items():
            logit = ours.get(label, float("inf"))  # not among our top five
            agreements.append(abs(logit - expected) <= LOGIT_TOLERANCE)
            print(f"{self.feature}, {label}: logit {logit:.3f}, published {expected:.3f}")
        return all(agreements)


LIFTING_VIDEO = PinnedFile("sample/v_GGSY1Qvo990.mp4", "5172fc660c9b93023c053cbe0d1f600be72d9163")
SECOND_VIDEO = PinnedFile("sample/v_ZNVhz7ctTq0.mp4", "b459eba2f4017977877c8adc49fd76115f1a786e")
# From docs/models/clip.md and timm.md of the reference at a2f61b7a4cf0, which has the same sample videos.
CLIP_LOGITS = {"a dog smiles": 23.061, "a woman is lifting": 19.824}
SWIN_LOGITS = {"barbell": 12.029, "weight": 11.676}


def _saved_output(feature: str, name: str, git_blob: str) -> PinnedFile:
    return PinnedFile(f"tests/{feature}/reference/v_GGSY1Qvo990_{name}.pt", git_blob)


# The smallest model of each family at the video's own frame rate, where the reference has such an output: re-encoding
# moves CLIP's embeddings by up to 0.27, which would hide bugs. The flow models are compared through I3D's flow stream,
# because the reference saved their own outputs only at 1 fps, or not at all.
CASES: tuple[FeaturesCase | LogitsCase, ...] = (
    FeaturesCase(
        "i3d",
        {"streams": "rgb"},
        LIFTING_VIDEO,
        _saved_output("i3d", "rgb_raft_None_None_None_rgb", "9051f5169682f1e5c9594f2cad835e6804a46edd"),
        SAME_INPUT_TOLERANCE,
    ),
    FeaturesCase(
        "i3d",
        {"streams": "flow", "flow_type": "pwc"},
        LIFTING_VIDEO,
        _saved_output("i3d", "flow_pwc_None_None_None_flow", "2f5c7d4e9567d547c127439755bbc1bd56cd455a"),
        SAME_INPUT_TOLERANCE,
    ),
    FeaturesCase(
        "i3d",
        {"streams": "flow", "flow_type": "raft"},
        LIFTING_VIDEO,
        _saved_output("i3d", "flow_raft_None_None_None_flow", "3488ccb92a97a45d0bd4e618d823716c8c014915"),
        SAME_INPUT_TOLERANCE,
    ),
    FeaturesCase(
        "r21d",
        {"model_name": "r2plus1d_18_16_kinetics"},
        LIFTING_VIDEO,
        _saved_output(
            "r21d", "r2plus1d_18_16_kinetics_None_None_None_r21d", "f705c28b3ea598539f185e04ef5cc36b3f824f3b"
        ),
        SAME_INPUT_TOLERANCE,
    ),
    FeaturesCase(
        "s3d",
        {},
        LIFTING_VIDEO,
        _saved_output("s3d", "None_None_None_s3d", "b6490f3e162112c8338216c91402ca59465cc6ff"),
        RESAMPLED_INPUT_TOLERANCE,
    ),
    FeaturesCase(
        "resnet",
        {"model_name": "resnet34"},
        LIFTING_VIDEO,
        _saved_output("resnet", "resnet34_64_None_resnet", "bca1bd38ee398a5619b9073986d59de45a7946b6"),
        SAME_INPUT_TOLERANCE,
        rounds_crop_up=True,
    ),
    FeaturesCase(
        "clip",
        {"model_name": "ViT-B/32"},
        LIFTING_VIDEO,
        _saved_output("clip", "ViT-B_32_1_None_clip", "1bc1c7efafe320dc51348cb9e4d946826cd96378"),
        SAME_INPUT_TOLERANCE,
    ),
    FeaturesCase(
        "vggish",
        {},
        LIFTING_VIDEO,
        _saved_output("vggish", "vggish", "dce8765b5a7e8350a1ce1ac9ad5cbf455e3d00d8"),
        RESAMPLED_INPUT_TOLERANCE,
    ),
    LogitsCase(
        "clip",
        {"model_name": "ViT-B/32", "extraction_fps": 1, "pred_texts": list(CLIP_LOGITS)},
        SECOND_VIDEO,
        CLIP_LOGITS,
    ),
    LogitsCase(
        "timm",
        {"model_name": "swin_small_patch4_window7_224.ms_in22k", "extraction_fps": 1},
        LIFTING_VIDEO,
        SWIN_LOGITS,
    ),
)


def main(arguments: Sequence[str], cases: Sequence[FeaturesCase | LogitsCase] = CASES) -> int:
    """Run the comparisons, continuing after a failure, and return the exit status."""
    parser = argparse.ArgumentParser(description="Compare our results with those that the reference has published.")
    parser.add_argument("features", nargs="*", metavar="FEATURE", help="compare only these (default: all)")
    parser.add_argument("--repository-url", default=REPOSITORY_URL, help="a mirror of the reference's files")
    options = parser.parse_args(arguments)
    if unknown := set(options.features) - {case.feature for case in cases}:
        parser.error(f"no published results for {', '.join(sorted(unknown))}")
    if options.features:
        cases = [case for case in cases if case.feature in options.features]

    failed = []
    for case in cases:
        try:
            agrees = case.compare(options.repository_url.rstrip("/"))
        except (VideoFeaturesError, pickle.UnpicklingError) as error:
            print(f"{_describe(case)}: {error}")
            agrees = False
        if not agrees:
            failed.append(_describe(case))
    print(f"{len(cases) - len(failed)} of {len(cases)} comparisons passed")
    if failed:
        print(f"Failed: {', '.join(failed)}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
