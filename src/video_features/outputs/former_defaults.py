"""What a setting means if saved metadata does not name it.

These values describe files that users have, so they never change, also when the default of a setting does. To add a
setting, add one line to `ADDED_SETTINGS`.
"""

from collections.abc import Collection
from typing import Any, NamedTuple


class AddedSetting(NamedTuple):
    """A setting that was added after format version 2.

    Attributes:
        value: The JSON value that gives the features that were computed before the setting existed.
        beside: An older setting that the same features have, such as `box` for all visual features.
        feature: The feature, for a setting that only one family declares.
    """

    name: str
    value: Any
    beside: str = ""
    feature: str = ""

    def applies_to(self, feature: str, names: Collection[str]) -> bool:
        return self.beside in names or self.feature == feature


_GAINED_FIRST_CLIP = ("hf_video", "i3d_resnet50", "r21d", "s3d", "slowfast", "synchformer", "torchvision_video")
ADDED_SETTINGS: tuple[AddedSetting, ...] = (
    *(AddedSetting("first_clip", False, feature=feature) for feature in _GAINED_FIRST_CLIP),
    # Every feature has at least one of these settings.
    *(AddedSetting("as_stored", True, beside=name) for name in ("video_stream", "audio_stream", "precision")),
)

# Version 1 left out the following settings if they had these values. The rest of this file is complete.
_WEIGHTS = {"weights_key": None, "weights_by_order": False}
_SEGMENTS = {"segments": None}
_STORAGE = {"dtype": "float32", "per": None}
_STEPS = {"every": None, "steps": None, "window": None, "anchor": "start"}
_LAYERS = {"layers": None, "modules": None, "token_grid": None}
_LAYER, _POOL, _NORMALIZE = {"layer": None}, {"pool": None}, {"normalize": False}
_CHANNELS = {"channels": "mean"}
_DECODING = {
    "background": None,
    "bit_depth": None,
    "box": None,
    "container_crop": False,
    "damaged": "keep",
    "decoder": "cpu",
    "deinterlace": False,
    "gaps": "skip",
    "square_pixels": False,
    "tone_map": None,
}
_COLORS = {"colours": "bt601"}
_SAMPLING = {"pad_to_square": False, "sampling": "middle"}
_PIXELS = {"channel_order": "rgb", "frame_step": None, "interpolation": None}
_MEAN_AND_STD = {"mean": None, "std": None}
_SKIPPING = {"keyframes": False, "min_change": None, "min_gap_seconds": None, "max_gap_seconds": None}
_SIZES = {"resize": None, "crop_size": None}
_TOTAL = {"extraction_total": None}
_CROPS = {"crops": 1}
_CROP_ROUNDING = {"crop_rounding": "even"}
_FIRST_CLIP = {"first_clip": False}
_MODEL_KWARGS = {"model_kwargs": None}

_EMBEDDINGS = _WEIGHTS | _SEGMENTS | _STORAGE | _STEPS | _LAYERS
_OUTPUT = _LAYER | _POOL | _NORMALIZE
_VISUAL = _DECODING | _COLORS | _SAMPLING | _PIXELS | _MEAN_AND_STD
_FRAME_MODEL = _EMBEDDINGS | _VISUAL | _SKIPPING
_CLIP_MODEL = _EMBEDDINGS | _VISUAL | _TOTAL
_FLOW = _WEIGHTS | _SEGMENTS | _STORAGE | _DECODING | _COLORS | _SAMPLING | _PIXELS
_VISION_LANGUAGE = _WEIGHTS | _SEGMENTS | _STEPS | _DECODING | _SAMPLING
_I3D = {"checkpoint": "reference", "crop_size": None, "epsilon": 1e-05, "logits": False, "preprocessing": "pil"}
_CLIP = {"preprocessing": "open_clip"}

_BUILT_IN: dict[str, dict[str, Any]] = {
    "ask": _VISION_LANGUAGE,
    "caption": _VISION_LANGUAGE,
    "clip": _FRAME_MODEL | _NORMALIZE | _CROPS | _CROP_ROUNDING | _MODEL_KWARGS | _CLIP,
    "embeddinggemma": _FRAME_MODEL | _OUTPUT | _CHANNELS | {"stack_size": None},
    "hf_audio": _EMBEDDINGS | _POOL | _CHANNELS | {"continuous": False, "hop_seconds": None},
    "hf_image": _FRAME_MODEL | _CROPS,
    "hf_video": _CLIP_MODEL | _CROPS,
    "i3d": _CLIP_MODEL | _OUTPUT | _CROPS | _FIRST_CLIP | _I3D,
    "i3d_resnet50": _CLIP_MODEL | _OUTPUT | _CROPS | _SIZES,
    "pe_av": _CLIP_MODEL | _LAYER | _POOL | _SIZES | _CHANNELS,
    "pwc": _FLOW,
    "quality": _SEGMENTS | _DECODING | _COLORS,
    "r21d": _CLIP_MODEL | _OUTPUT | _CROPS,
    "raft": _FLOW,
    "resnet": _FRAME_MODEL | _OUTPUT | _CROPS | _CROP_ROUNDING,
    "s3d": _CLIP_MODEL | _OUTPUT | _CROPS,
    "shots": _WEIGHTS | _DECODING | _COLORS | {"shrink_yuv": False, "window_frames": 100},
    "slowfast": _CLIP_MODEL | _OUTPUT | _CROPS | _SIZES,
    "speech": _WEIGHTS | _SEGMENTS | _CHANNELS,
    "sscd": _FRAME_MODEL | _OUTPUT | _SIZES,
    "synchformer": _CLIP_MODEL | _OUTPUT | _CROPS | _SIZES,
    "timm": _FRAME_MODEL | _NORMALIZE | _CROPS | _MODEL_KWARGS,
    "torchvision_video": _CLIP_MODEL | _OUTPUT | _CROPS,
    "vggish": _EMBEDDINGS | _OUTPUT | _CHANNELS | {"before_relu": False},
    "videomae_v2": _CLIP_MODEL | _OUTPUT | _SIZES | _FIRST_CLIP,
}


def get_version_1_defaults(feature: str, names: Collection[str], *, is_own_model: bool = False) -> dict[str, Any]:
    """Return the settings that version 1 left out at these values. `names` are the settings that the metadata has.

    The metadata of a user's model does not name its base classes, so the result may have settings that the model lacks.
    """
    if feature in _BUILT_IN and not is_own_model:
        return _BUILT_IN[feature]
    defaults: dict[str, Any] = _EMBEDDINGS | _OUTPUT | _MODEL_KWARGS
    if "audio_stream" in names:
        defaults |= _CHANNELS | {"continuous": False}
        if "video_stream" not in names:
            return defaults | {"tail": "drop"}
    defaults |= _VISUAL | _SKIPPING | _SIZES | _CROPS | _CROP_ROUNDING
    if any(name in names for name in ("stack_size", "step_size", "tail")):
        defaults |= _TOTAL | _FIRST_CLIP
    return defaults
