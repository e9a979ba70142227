"""Recover the settings of the model that produced saved features."""

from pathlib import Path
from typing import Any

from ..errors import SettingsError
from ..model_info.feature_traits import get_traits
from ..models._library_folders import find_library_folder
from ..models._transformers.checkpoint import WEIGHT_FILES
from ..models.custom.base import FeatureRef
from ..models.registry import family, is_restorable
from ..outputs.provenance import Provenance
from ..outputs.readers.base import SavedOutput
from ..outputs.readers.videos.name_origins import find_output_root
from ..outputs.run_log import RunLog
from ..results.selectors import name_model
from ..results.vectors import SHOTS, SPEECH
from ..settings.shared import Group, is_shared, list_settings
from ..storage.paths.locations import parse_location
from ..weights import Weights
from ..weights.resolve import verify_weights
from ..weights.shards import checkpoint_names


def locate_checkpoint(file: str, output: SavedOutput | None) -> str:
    """Return the current path of a checkpoint that an output has recorded. It may have moved with its project."""
    root = None if output is None else find_output_root(output)
    return file if root is None else RunLog(parse_location(root)).locate_checkpoint(file)


def restore_model_settings(provenance: Provenance, output: SavedOutput | None = None) -> dict[str, Any]:
    """Return the settings that load the same model again, including the user's local checkpoints.

    `output` is one of the model's outputs, by which a moved checkpoint is found.

    Raises SettingsError if the model is not installed or such a checkpoint has changed, and WeightsError if it is
    missing.
    """
    if not is_restorable(provenance.feature):
        raise SettingsError(
            f"the model {provenance.feature} is not installed, and reading an output folder never runs a model file",
            hints=["install it as a plug-in"],
        )
    dropped = {"configuration"}  # a hash, not a setting
    if provenance.settings.get("segments"):
        # Segmentation does not affect the model. Also drop the segmenter's settings, such as `speech.language`.
        dropped |= {"segments", "per", SHOTS, SPEECH}
    requested = provenance.restore_settings(family(provenance.feature).Settings)
    settings = {name: value for name, value in requested.items() if name.partition(".")[0] not in dropped}
    settings |= _restore_local_checkpoints(provenance, output)
    if "configuration" in provenance.settings:
        folder = find_library_folder(provenance.feature, settings.get("model_name", ""))
        if folder is not None and folder.hash_config() != provenance.settings["configuration"]:
            raise SettingsError(
                f"{folder.config_path} has changed since the {name_model(provenance.model_label)} features "
                "were extracted"
            )
    return settings


def _restore_local_checkpoints(provenance: Provenance, output: SavedOutput | None) -> dict[str, Any]:
    """Return the `model_name` or `weights` settings that point to the user's checkpoints, after checking the hashes."""
    settings: dict[str, Any] = {}
    local_files: dict[str, str] = {}
    for key, weights in provenance.weights.items():
        # `source` is a URL or the path as the user gave it, which may be relative.
        is_local_file = weights.source and weights.file.endswith(weights.source)
        if is_local_file:
            path = Path(locate_checkpoint(weights.file, output))
            if verify_weights(path, Weights(path=path)) != weights.sha256:
                raise SettingsError(
                    f"{path} has changed since the {name_model(provenance.model_label)} features were extracted"
                )
            # A checkpoint may also lie in a plain folder that is named after its architecture.
            if path.parent.resolve().name == provenance.model_name and _has_model_folder(provenance):
                settings["model_name"] = str(path.parent)
                if _needs_weights_setting(path, provenance):
                    local_files[key] = str(path)
            else:
                local_files[key] = str(path)
    if local_files and len(provenance.weights) > 1:  # one checkpoint per stream, as for I3D
        settings["weights"] = local_files
    elif local_files:
        (settings["weights"],) = local_files.values()
    return settings


def _has_model_folder(provenance: Provenance) -> bool:
    """Return whether the model's name may be that of a folder, as opposed to an architecture."""
    if "configuration" in provenance.settings:
        return True
    if get_traits(provenance.feature).library_config:
        return False
    return provenance.model_name not in family(provenance.feature).list_models()


def _needs_weights_setting(path: Path, provenance: Provenance) -> bool:
    """Return whether a checkpoint in the model's folder must be given as `weights` to be loaded as before."""
    if provenance.settings.get("weights_by_order"):
        return True
    if get_traits(provenance.feature).encodes_hub_models:
        return path.name not in checkpoint_names(WEIGHT_FILES)
    folder = find_library_folder(provenance.feature, str(path.parent))
    return folder is not None and folder.find_checkpoint() != folder.path / path.name


def drop_timing_settings(feature: FeatureRef, settings: dict[str, Any]) -> dict[str, Any]:
    """Drop the settings that select part of a video, such as `every` or `box`. They do not apply to a single image."""
    cls = family(feature).Settings
    dropped = [name for name in list_settings(Group.FRAMES, Group.STEPS, Group.REGION) if is_shared(cls, name)]
    return {name: value for name, value in settings.items() if name not in dropped}
