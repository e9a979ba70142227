"""Keeps the machine's caches away from the tests, and from the processes that they start.

Only a test marked `downloads` sees the machine's cache of the Hugging Face Hub, so that checkpoints are fetched once.
"""

import json
import os
import runpy
import shutil
import sys
import tempfile
from pathlib import Path

from video_features.storage.http.hub_timeouts import cap_hub_timeouts

# The processes of pytest-xdist inherit these two, since their environment is already that of the tests.
FOLDER_VARIABLE = "TEST_CACHES"
MACHINE_VARIABLE = "TEST_MACHINE_CACHES"
HUB_VARIABLES = (
    "XDG_CACHE_HOME",
    "HF_HOME",
    "HF_HUB_CACHE",
    "HUGGINGFACE_HUB_CACHE",
    "TRANSFORMERS_CACHE",
    "HF_DATASETS_CACHE",
    "HF_MODULES_CACHE",
    "HF_HUB_OFFLINE",
    "HF_TOKEN",
)
HUB_CONSTANTS = ("HF_HOME", "HF_HUB_CACHE", "HF_XET_CACHE", "HF_TOKEN_PATH", "HF_HUB_OFFLINE")


class Caches:
    """The caches of one pytest process. All start empty, and the Hub's is emptied again after each test."""

    def __init__(self) -> None:
        cap_hub_timeouts()  # tests also call `huggingface_hub` and `transformers` directly
        self._owns_folder = FOLDER_VARIABLE not in os.environ
        if self._owns_folder:
            variables = {name: os.environ[name] for name in HUB_VARIABLES if name in os.environ}
            os.environ[MACHINE_VARIABLE] = json.dumps(variables)
            os.environ[FOLDER_VARIABLE] = tempfile.mkdtemp(prefix="video_features_caches_")
        self._folder = Path(os.environ[FOLDER_VARIABLE])
        self._empty_home = self._folder / f"huggingface-{os.getpid()}"
        self._has_downloads: bool | None = None

    def select(self, *, has_downloads: bool) -> None:
        """Switch to the caches of the tests with, or without, the marker `downloads`."""
        if has_downloads == self._has_downloads:
            return
        self._has_downloads = has_downloads
        if has_downloads:
            variables = json.loads(os.environ[MACHINE_VARIABLE])
        else:
            variables = {"XDG_CACHE_HOME": str(self._folder), "HF_HOME": str(self._empty_home)}
        for name in HUB_VARIABLES:
            os.environ.pop(name, None)
        os.environ.update(variables)
        os.environ["TORCH_HOME"] = str(self._folder / ("torch-downloads" if has_downloads else "torch"))
        _update_hub_constants()

    def empty_hub_cache(self) -> None:
        shutil.rmtree(self._empty_home / "hub", ignore_errors=True)

    def remove(self) -> None:
        if self._owns_folder:
            shutil.rmtree(os.environ.pop(FOLDER_VARIABLE), ignore_errors=True)


def _update_hub_constants() -> None:
    """`huggingface_hub` reads its variables only when it is imported."""
    constants = sys.modules.get("huggingface_hub.constants")
    if constants is not None:
        current = runpy.run_path(constants.__file__)
        vars(constants).update({name: current[name] for name in HUB_CONSTANTS if name in current})
