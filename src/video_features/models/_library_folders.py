"""Model folders that timm and open_clip have saved: a config file, and a checkpoint beside it."""

import hashlib
import os
from collections.abc import Callable, Container
from dataclasses import dataclass
from pathlib import Path

from .._utils.log_once import log_once
from ..errors import SettingsError, WeightsError, describe_os_error
from ..messages import Hint, Message
from ..model_info.feature_traits import get_traits
from ..storage.paths.locations import glob_user_files, is_file
from ..weights import Weights

FOLDER_PREFIX = "local-dir:"  # marks a folder in both libraries' model names
TIMM_WEIGHT_FILES = ("model.safetensors", "pytorch_model.bin")
OPEN_CLIP_WEIGHT_FILES = ("open_clip_model.safetensors", "open_clip_pytorch_model.bin")
WEIGHT_FILES = {"timm": TIMM_WEIGHT_FILES, "clip": OPEN_CLIP_WEIGHT_FILES}
CHECKPOINT_SUFFIXES = (".safetensors", ".bin", ".pth")


@dataclass(frozen=True)
class LibraryFolder:
    feature: str
    path: Path

    @property
    def library_name(self) -> str:
        return f"{FOLDER_PREFIX}{self.path}"

    @property
    def config_path(self) -> Path:
        return self.path / get_traits(self.feature).library_config

    def explain_unused_config(self, model_name: str, difference: str) -> SettingsError:
        """Return the error for running the folder's checkpoint as `model_name`, which differs from its config."""
        hints: list[str | Hint] = [
            Hint("to use that config, give {model_name}", model_name=self.path),
            "if it is not the checkpoint's config, move the checkpoint to another folder",
        ]
        return SettingsError(f"{self.config_path} has other {difference} than {model_name}", hints=hints)

    def get_recorded_name(self, weights: Path | None) -> str:
        """Return the model's name in the metadata: the folder's name, if the checkpoint's path gives its location."""
        if weights is None or weights.parent.resolve() == self.path:
            return self.path.name
        return str(self.path)

    def hash_config(self) -> str:
        try:
            return hashlib.sha256(self.config_path.read_bytes()).hexdigest()
        except OSError as error:
            raise WeightsError(f"{self.config_path}: cannot be read ({describe_os_error(error)})") from error

    def find_checkpoint(self) -> Path | None:
        """Return the file with the library's standard name, or else the folder's only checkpoint."""
        for name in WEIGHT_FILES[self.feature]:
            if is_file(self.path / name):
                return self.path / name
        files = [file for file in glob_user_files(self.path, "*") if file.suffix in CHECKPOINT_SUFFIXES]
        return files[0] if len(files) == 1 else None

    def locate_weights(self) -> Weights:
        checkpoint = self.find_checkpoint()
        if checkpoint is None:
            raise WeightsError(
                f"{self.path}: has no {' or '.join(WEIGHT_FILES[self.feature])}",
                hints=[Hint("give its checkpoint with {weights}")],
            )
        return Weights(path=checkpoint)


def find_library_folder(
    feature: str, name: str, list_models: Callable[[], Container[str]] = tuple
) -> LibraryFolder | None:
    """Return the folder that a model name means, if any. A listed model of the same name takes precedence."""
    if not name or not get_traits(feature).library_config:
        return None
    # Unlike `Path`, these functions raise no error for an unknown `~user` or an unreadable folder.
    path = Path(os.path.expanduser(name.removeprefix(FOLDER_PREFIX)))  # noqa: PTH111
    if not os.path.isfile(path / get_traits(feature).library_config):  # noqa: PTH113
        return None
    if name in list_models():
        hint = Hint("for the folder, give {model_name}", model_name=f"./{name}")
        log_once(Message("using the {} model {}, and not the folder of that name", feature, name, hints=[hint]))
        return None
    return LibraryFolder(feature, path.resolve())
