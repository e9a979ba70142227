"""Loads published checkpoints from the Hugging Face Hub, and skips the test if the Hub is unreachable."""

from pathlib import Path

import huggingface_hub
import pytest
from huggingface_hub.errors import LocalEntryNotFoundError

from video_features import WeightsError, load
from video_features.weights.connectivity import check_reachable


def load_published(feature, model_name, **settings):
    try:
        return load(feature, model=model_name, device="cpu", **settings)
    except WeightsError as error:
        if "could not be downloaded" not in str(error):
            raise
        pytest.skip(str(error))


def download_or_skip(repository):
    """Return the folder of a checkpoint. Any error other than an unreachable Hub, such as a wrong name, is raised."""
    try:
        check_reachable("https://huggingface.co", with_socks=True)
    except OSError as error:
        pytest.skip(f"needs the Hugging Face Hub ({error})")
    patterns = ["*.json", "*.txt", "*model.safetensors"]
    try:
        return Path(huggingface_hub.snapshot_download(repository, allow_patterns=patterns))
    except LocalEntryNotFoundError as error:
        pytest.skip(f"needs the Hugging Face Hub ({error})")
