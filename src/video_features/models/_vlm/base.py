"""`ChatStream`: what `caption` and `ask` need from a vision-language model, wherever it runs."""

import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

from ...errors import MediaError
from ...extraction import Stream
from ...extraction.warn_once import ModelWarnings
from ...runtimes.base import Array

if TYPE_CHECKING:
    from PIL import Image


THOUGHTS_START, THOUGHTS_END = "<think>", "</think>"


class RefusedClipError(MediaError):
    """A working model gives no answer about one clip.

    With `salvage`, the message is saved with the video's other time steps, so it must not have the server's address.
    """


@dataclass(frozen=True)
class Clip:
    """The distinct frames of one time step's window.

    Attributes:
        frames: The results of `ChatStream.prepare_frame`.
        seconds: The presentation time of each frame, from the start of the window.
        duration: The length of the window in seconds.
        canceled: Set once nobody waits for the answer any more.
    """

    frames: Sequence[Any]
    seconds: Sequence[float]
    duration: float
    canceled: threading.Event = field(default_factory=threading.Event)


class Reply(NamedTuple):
    text: str
    is_truncated: bool  # it has reached the limit on its tokens


class YesOrNo(NamedTuple):
    """The probabilities that the next token is a spelling of yes, or of no."""

    yes: float
    no: float


class StepResult(NamedTuple):
    values: Array  # one per measure
    text: str = ""


@dataclass(frozen=True, kw_only=True, eq=False)
class ChatStream(Stream, ABC):
    """A stream that sends the frames of each time step to a chat model. Its chain is a `ClipChain`.

    Attributes:
        compute: The feature's own part: it prompts this stream about a clip, and returns the step's result.
        salvages: Whether a refused time step is saved without an answer, instead of failing its video.
    """

    compute: Callable[[ChatStream, Clip], StepResult]
    salvages: bool = False
    warnings: ModelWarnings = field(default_factory=ModelWarnings)

    def warn_once(self, topic: str, message: str) -> None:
        self.warnings.warn_once(self.model, topic, message)

    @abstractmethod
    def prepare_frame(self, image: Image.Image) -> Any:
        """Return a frame in the form in which it waits for the model."""

    @abstractmethod
    def submit[T](self, work: Callable[[], T]) -> Future[T]:
        """Start the work on a clip in the background. Blocks while the model has enough clips."""

    @abstractmethod
    def generate_text(self, clip: Clip, prompt: str, max_tokens: int) -> Reply:
        """Return the model's greedy reply."""

    @abstractmethod
    def score_answers(self, clip: Clip, prompts: Sequence[str]) -> list[YesOrNo]:
        """Return how the model would begin its reply to each prompt."""


def format_frame_time(seconds: float) -> str:
    """Return the text that precedes a frame that is sent as an image."""
    return f"Frame at {seconds:.2f} s:"


def remove_thoughts(text: str) -> str:
    """Return the answer in a model's reply. The opening tag of its thoughts may be part of the prompt."""
    after_thoughts = text.rpartition(THOUGHTS_END)[2].strip()
    has_only_thoughts = after_thoughts.startswith(THOUGHTS_START)
    return "" if has_only_thoughts else after_thoughts
