"""Code shared by the families that load models from Hugging Face transformers."""

from typing import TYPE_CHECKING, NamedTuple

from ...errors import SettingsError

if TYPE_CHECKING:  # keeps the extraction package, and FFmpeg, out of `--help`
    from ...extraction.layers.selection import TokenLayout

OWN_MODEL_HINT = (
    "to run it with your own code, pass a Python file to `video-features extract`, or a module to "
    '`video_features.load`: see "Add a model" in the manual'
)
CHAT_MODEL_HINT = "a chat model runs as the model of the features `caption` and `ask`"
UNSUPPORTED_MODEL_HINTS = (
    "the repository's examples/any_encoder.py runs the video models of sentence-transformers, such as "
    "Qwen3-VL-Embedding",
    OWN_MODEL_HINT,
)


class UnsupportedArchitectureError(SettingsError):
    """Raised for a checkpoint that no feature can run, so that the message does not suggest another feature."""


class EncoderOutput(NamedTuple):
    """Describes one output of a visual encoder: how its tokens are arranged, and which layer it comes from."""

    layout: TokenLayout
    layer: int | None = None  # the index of a hidden state
    module: str | None = None  # the submodule that returns this hidden state, if one does
