"""Detects, from metadata alone, the outputs that are affected by model bugs of older releases.

Similar checks are in `runner.corrections`. These are here because `compare` needs them, and may not import `runner`.
"""

from collections.abc import Collection, Mapping
from typing import Any, NamedTuple

PWC_WARP_REVISION = 3  # the first revision in which PWC-Net always aligns corners
PYTORCH_I3D_REVISION = 4  # the first revision in which the names in an I3D checkpoint select its padding and epsilon
TENCROP_TAIL_REVISION = 4  # the first revision in which the recipe ucfcrime-i3d-tencrop pads the last clip
RAW_STREAM_REVISION = 10  # the first revision in which raw H.264 and HEVC without a frame rate keep their times


class RecordingChange(NamedTuple):
    """A setting that is recorded in another way since a revision. `runner.corrections` checks the older outputs.

    Attributes:
        required_settings: The values that the newer output's settings must have for the change to apply.
    """

    setting: str
    revision: int
    feature: str
    required_settings: Mapping[str, Any]

    def applies_to(self, feature: str, settings: Mapping[str, Any]) -> bool:
        has_values = all(settings.get(name) == value for name, value in self.required_settings.items())
        return feature == self.feature and has_values


PADDED_TENCROP = RecordingChange(
    "tail", TENCROP_TAIL_REVISION, "i3d_resnet50", {"stack_size": 16, "step_size": 16, "crops": 10, "tail": "pad"}
)
RECORDING_CHANGES = (
    # `configuration` records that the user gave the default epsilon explicitly for a pytorch-i3d checkpoint.
    RecordingChange("configuration", PYTORCH_I3D_REVISION, "i3d", {}),
    PADDED_TENCROP,
)


def has_legacy_i3d_padding(feature: str, settings: Mapping[str, Any]) -> bool:
    """Whether revision 1 padded I3D's clips differently from TensorFlow with these settings.

    That happened with the TF Hub checkpoint if the clip length was not a multiple of the temporal stride.
    """
    is_tfhub = feature == "i3d" and settings.get("checkpoint") == "tfhub" and settings.get("streams") != "flow"
    return is_tfhub and settings["stack_size"] % 4 != 0


def has_legacy_pwc_warp(stream_keys: Collection[str], settings: Mapping[str, Any]) -> bool:
    """Whether revisions before PWC_WARP_REVISION computed wrong PWC-Net flow with these settings.

    Those revisions warped with `align_corners=True` only for I3D with `preprocessing="ffmpeg"`.
    """
    return "pwc" in stream_keys and settings.get("preprocessing") != "ffmpeg"
