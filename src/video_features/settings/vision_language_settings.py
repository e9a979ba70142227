"""The settings that `caption` and `ask` share."""

from contextlib import suppress
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

from ..errors import SettingsError, redact_location
from ..messages import Hint, Message
from .feature_settings import Precision, setting
from .shared import Group, get_group, list_settings
from .validation import Bounds
from .visual_settings import ClipSettings

DEFAULT_MODEL = "HuggingFaceTB/SmolVLM2-500M-Video-Instruct"
DEFAULT_REQUESTS = 8  # in flight to a server
SERVED = "served"  # the `configuration` of outputs from a server, which therefore never match a local model's
COLUMN_ORDER = "column_order"  # saved among the settings of `ask`, because mappings are compared without their order
# The settings that choose frames in other ways than by spreading `stack_size` frames over a time step.
RATE_SETTINGS = ("extraction_fps", "extraction_total", "frame_step", "step_size", "tail", "first_clip")
PROCESSOR_SETTINGS = ("channel_order", "mean", "std", "interpolation")  # the model's own processor decides these
EMBEDDING_SETTINGS = (*list_settings(Group.LAYERS), "normalize", "dtype", "per")


@dataclass(frozen=True, kw_only=True)
class VisionLanguageSettings(ClipSettings, without=(*RATE_SETTINGS, *PROCESSOR_SETTINGS, *EMBEDDING_SETTINGS)):
    """Settings of the features that send each time step's frames to a chat model."""

    model_name: str = setting(
        DEFAULT_MODEL,
        Message(
            "A chat model that takes images: OWNER/NAME[@REVISION] on the Hugging Face Hub, or a folder. With "
            "{server}, the name of a served model, which may be omitted if there is only one."
        ),
        metavar="NAME|DIR",
    )
    server: str | None = setting(
        None,
        "Send the frames to this server instead of loading a model, such as http://localhost:8000/v1. It must speak "
        "OpenAI's chat protocol, as vLLM, llama-server and Ollama do. A key is read from VIDEO_FEATURES_API_KEY.",
        metavar="URL",
        changes_values=False,
        is_private=True,
    )
    stack_size: int = setting(
        8,
        "Frames per time step, from the middles of equal parts of its window. No frame is sent twice.",
        metavar="N",
        changes_model=False,
    )
    max_side: int = setting(
        768,
        "Shrink frames whose longer side exceeds this many pixels.",
        metavar="PIXELS",
        changes_model=False,
        bounds=Bounds(32, 8192, "models split frames into patches, and 8K video is 7680 pixels wide"),
    )
    batch_size: int | None = setting(
        None,
        Message(
            "With {server}: the number of requests in flight from each worker. A local model takes one clip at a "
            "time.  [default: {}]",
            DEFAULT_REQUESTS,
        ),
        metavar="N",
        changes_values=False,
    )
    precision: Precision = setting(
        "fp32",
        "Data type of the weights and the computation: fp32, bf16 or fp16. The last two halve the memory, are faster "
        "on a GPU, and may change the wording of an answer.",
    )

    @classmethod
    def complete_given(cls, given: dict[str, Any]) -> dict[str, Any]:
        """With a server, the default is the model that it serves."""
        return {"model_name": "", **given} if given.get("server") else given

    def __post_init__(self) -> None:
        if self.every is None and self.steps is None:
            object.__setattr__(self, "steps", 1)
        super().__post_init__()
        if self.server is not None:
            _check_address(self.server)
            object.__setattr__(self, "server", _Address(self.server))


class _Address(str):
    """A server's URL, whose `repr` hides any password."""

    def __repr__(self) -> str:
        return repr(redact_location(str(self)))


def _check_address(address: str) -> None:
    """Raise SettingsError unless an address is an HTTP URL. The error omits the address, which may have a password."""
    with suppress(ValueError):  # such as a port that is no number
        url = urlsplit(address)
        is_plain = address.isascii() and address.isprintable() and " " not in address
        has_stray_login = "@" in url.path + url.query + url.fragment  # a password with an unescaped / or ?
        if url.scheme in ("http", "https") and url.hostname and url.port != 0 and is_plain and not has_stray_login:
            return
    hint = Hint("for example, {server}", server="http://localhost:8000/v1")
    raise SettingsError(Message("{server} must be an HTTP URL, with % escapes for special characters"), hints=[hint])


def count_requests(settings: object) -> int:
    """Return how many requests a feature keeps in flight to a server, or 0 if it uses none."""
    if isinstance(settings, VisionLanguageSettings) and settings.server is not None:
        return settings.batch_size or DEFAULT_REQUESTS
    return 0


def needs_whole_gpu(settings: object) -> bool:
    """Return whether a GPU gets only one worker. A chat model may fill the GPU, and does not wait for its decoder."""
    return isinstance(settings, VisionLanguageSettings)


def explain_removed_setting(name: str) -> str | None:
    """Return why `caption` and `ask` lack a setting of other clip models, or None for any other setting."""
    if name in RATE_SETTINGS:
        return Message("it spreads {stack_size} frames over each time step of {every} or {steps}")
    if name in PROCESSOR_SETTINGS:
        return "the model's own processor prepares the frames"
    if get_group(name) is Group.SIZE:
        return Message("it takes whole frames, whose size {max_side} limits")
    if name == "per":
        return Message("it has one time step per video, or per shot with {segments}", segments="shots")
    return None
