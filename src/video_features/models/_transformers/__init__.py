"""Code shared by the families that load models from Hugging Face transformers."""

from collections.abc import Sequence
from typing import NamedTuple

from ...errors import SettingsError

OWN_MODEL_HINT = (
    "to run it with your own code, pass a Python file to `video-features extract`, or a module to "
    '`video_features.load`: see "Add a model" in the manual'
)


class UnsupportedArchitectureError(SettingsError):
    """No feature can run a checkpoint, so none should be suggested instead."""


class EncoderOutput(NamedTuple):
    """An output of a visual encoder, for one input."""

    shape: Sequence[int]  # of the embedding (D,) or the tokens (n, D)
    layer: int | None = None  # the index of a hidden state
    module: str | None = None  # the submodule that returns this hidden state, if one does
    splits_clip: bool = False  # whether the layer takes the frames or positions of a clip as a batch
