"""Loads published checkpoints from the Hugging Face Hub, and skips the test if the Hub is unreachable."""

import pytest

from video_features import WeightsError, load


def load_published(feature, model_name, **settings):
    try:
        return load(feature, model=model_name, device="cpu", **settings)
    except WeightsError as error:
        if "could not be downloaded" not in str(error):
            raise
        pytest.skip(str(error))
