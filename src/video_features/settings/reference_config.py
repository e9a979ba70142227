"""The config keys and defaults of the reference tool, v-iashin/video_features, and the configs in a clone of it."""

import json
import logging
import os
import re
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

from ..errors import SettingsError
from ..messages import Message, to_message
from ..storage.paths.locations import absolute_path
from .conflicts import list_replaced
from .parsing import coerce
from .shared import is_shared
from .validation import get_type_hints, list_choices, unknown_name_message
from .video_model_settings import VideoModelSettings
from .vision_language_settings import VisionLanguageSettings
from .visual_settings import VisualSettings

log = logging.getLogger(__name__)

_FRAMES = {"batch_size": 1, "extraction_fps": None, "extraction_total": None}
_FLOW = {**_FRAMES, "side_size": None, "resize_to_smaller_edge": True}
MODEL_DEFAULTS: dict[str, dict[str, Any]] = {
    "i3d": {"stack_size": 64, "step_size": 64, "streams": None, "flow_type": "raft", "extraction_fps": None},
    "r21d": {"model_name": "r2plus1d_18_16_kinetics", "stack_size": None, "step_size": None, "extraction_fps": None},
    "s3d": {"stack_size": 64, "step_size": 64, "extraction_fps": 25},
    "vggish": {},
    "resnet": {"model_name": "resnet50", **_FRAMES},
    "clip": {"model_name": "ViT-B/32", **_FRAMES, "pred_texts": None},
    "timm": {"model_name": None, **_FRAMES, "pred_texts": None},
    "raft": {**_FLOW, "finetuned_on": "sintel"},
    "pwc": _FLOW,
}
MODEL_KEYS = {key for defaults in MODEL_DEFAULTS.values() for key in defaults}
RUN_DEFAULTS: dict[str, Any] = {
    "device": "cuda:0",
    "on_extraction": "print",
    "output_path": "./output",
    "tmp_path": "./tmp",
    "keep_tmp_files": False,
    "show_pred": False,
    "config": None,
    "video_paths": None,
    "file_with_video_paths": None,
}
IGNORE_CLONE_HINT = "config=null ignores the clone's config file"
# Our own settings that it takes to match some version of the reference.
MATCHING_SETTINGS = {"weights", "crop_rounding", "colours"}
# The model inputs of the reference's interfaces, where they differ from our defaults. The reference pins OpenCV 4.7 and
# PyAV 10, which ignore a video's color tag. Features that it lacks get the input of their usual extraction scripts.
_FULL_CLIPS = {"tail": "drop"}
_EVERY_FRAME = {"frame_step": None} | _FULL_CLIPS
_SCRIPT_RANGE = {"mean": None, "std": None}  # see `model_info.trained_inputs.UNSET_PIXEL_SETTINGS`
MODEL_INPUTS: dict[str, dict[str, Any]] = {
    "hf_video": _FULL_CLIPS | {"mean": None, "std": None},  # the range of the checkpoint's processor
    "i3d": _EVERY_FRAME,
    "i3d_resnet50": _EVERY_FRAME | _SCRIPT_RANGE,
    "pe_av": _FULL_CLIPS,
    "r21d": _EVERY_FRAME,
    "s3d": _FULL_CLIPS | {"resize": None} | _SCRIPT_RANGE,
    "slowfast": _FULL_CLIPS,
    "synchformer": _FULL_CLIPS,
    "torchvision_video": _EVERY_FRAME,
    "vggish": {"before_relu": False},
    "videomae_v2": _EVERY_FRAME | _SCRIPT_RANGE,
}
# {feature: {setting: how its value in `MODEL_INPUTS` differs from the model's training}}
INPUT_MISTAKES = {
    "i3d": {"frame_step": "every frame even above 30 fps (trained at 25 fps)"},
    "i3d_resnet50": {
        "mean": "pixels from -1 to 1 (trained on -2 to 2.4)",
        "frame_step": "every frame (trained at 15 fps)",
    },
    "r21d": {"frame_step": "every frame (trained at 15 fps, or up to 30 with 34 layers)"},
    "s3d": {"mean": "pixels from 0 to 1 (trained on -1 to 1)"},
    "torchvision_video": {"frame_step": "every frame (trained at 15 fps, MViT at 7.5)"},
    "videomae_v2": {
        "mean": "pixels from 0 to 1 (trained with ImageNet's mean and std)",
        "frame_step": "every frame (trained at 7.5 fps or less)",
    },
}


def get_reference_inputs(feature: str | None, settings_class: type[Any], given: Collection[str] = ()) -> dict[str, Any]:
    """Return the settings that give a model the reference's input, except those that the `given` settings decide.

    `feature` is None for a user's model.
    """
    inputs: dict[str, Any] = {}
    if is_shared(settings_class, "as_stored"):
        inputs["as_stored"] = True
    always_follows_tag = issubclass(settings_class, VideoModelSettings | VisionLanguageSettings)
    inherits_colors = (
        settings_class.__dataclass_fields__.get("colours") is VisualSettings.__dataclass_fields__["colours"]
    )
    if inherits_colors and not always_follows_tag:
        inputs["colours"] = "bt601"
    inputs |= MODEL_INPUTS.get(feature or "", {})
    decided = {*given, *(replaced for name in given for replaced in list_replaced(name))}
    return {name: value for name, value in inputs.items() if name not in decided}


def get_reference_defaults(feature: str) -> dict[str, Any]:
    if feature not in MODEL_DEFAULTS:
        raise SettingsError(unknown_name_message("feature of v-iashin/video_features", feature, MODEL_DEFAULTS))
    return {"feature_type": feature, **MODEL_DEFAULTS[feature], **RUN_DEFAULTS}


def find_clone_config(feature: str) -> Path | None:
    """Return the feature's config file if the working directory is a clone of the reference."""
    config = Path("configs", f"{feature}.yml")
    script = Path("models", feature, f"extract_{feature}.py")
    return config if feature in MODEL_DEFAULTS and all(map(os.path.isfile, (script, config))) else None


def drop_stock_values(feature: str, values: Mapping[str, Any]) -> dict[str, Any]:
    """Keep the values that a user has chosen. As a choice, the stock `batch_size: 1` would leave a GPU mostly idle."""
    stock = get_reference_defaults(feature)
    chosen = {}
    for key, value in values.items():
        spellings = str(stock.get(key)), json.dumps(stock.get(key))  # a config's values are text, such as `false`
        if value is not None and str(value) not in spellings:
            chosen[key] = value
    return chosen


def limit_i3d_step(step_size: int, stack_size: int) -> int:
    """Return the step that the reference takes. It never skips frames between I3D's clips."""
    return min(step_size, stack_size + 1)


def list_gpus(device_ids: Any) -> list[str]:
    """Return the devices that the reference's former list of GPU indices means, such as `[2, 3]`."""
    if "-" in str(device_ids):  # neither -1 nor 0-3 is a list of GPUs
        return []
    return [f"cuda:{index}" for index in re.findall(r"[0-9]+", str(device_ids))]


def check_folders_differ(output_path: Any, tmp_path: Any) -> None:
    """Like the reference, refuse to write outputs to the folder for temporary files."""
    tmp = str(tmp_path or RUN_DEFAULTS["tmp_path"])
    if output_path is not None and absolute_path(str(output_path)) == absolute_path(tmp):
        raise SettingsError(
            f"output_path and tmp_path are the same folder, {tmp}: give another output_path (a script that empties its "
            "tmp_path would delete the features)"
        )


def accept_own_setting(settings_class: type, name: str, value: Any, where: object) -> bool:
    """Return whether a value suits our setting `name`, and warn if not. A fork may use that name for something else."""
    if name.partition(".")[0] == "weights":  # never fall back to other weights
        return True
    try:
        parsed = coerce(name, value, get_type_hints(settings_class)[name])
        choices = list_choices(settings_class, name)
        if choices and str(parsed) not in choices:
            raise SettingsError(f"{name} must be one of {', '.join(choices)}, got {parsed}")
    except SettingsError as error:
        log.warning(Message("{}: {} is ignored ({})", where, name, to_message(error).cause))
        return False
    return True
