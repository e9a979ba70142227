"""Sends each clip to an inference server, and checks that the server's model has seen all of its frames."""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field
from functools import partial
from typing import Any, NamedTuple, TypeVar

from PIL import Image

from ..._utils.signals import raise_if_stopped, set_stop_condition, wait_for_result
from ...errors import MediaError, ServerError, pluralize
from ...extraction import Stream
from ...extraction.flow_notices import warn_once
from ...messages import Hint, either
from ...runtimes.conversion_status import report_pass_advanced
from .base import ChatStream, Clip, Reply, YesOrNo, format_frame_time, remove_thoughts
from .chat_client import ChatClient, Completion, to_image_part, to_text_part
from .request_pool import RequestPool, get_request_pool

T = TypeVar("T")

TOP_LOGPROBS = 20  # the most that vLLM and Ollama return
LARGER_CONTEXT_HINT = "enlarge its context, for Ollama with OLLAMA_CONTEXT_LENGTH or the model's num_ctx"


class _EncodedFrame(NamedTuple):
    part: dict[str, Any]
    size: tuple[int, int]


class _PromptSize(NamedTuple):
    """What the number of a prompt's tokens grows with."""

    frames: int
    width: int
    height: int
    characters: int

    def fits_into(self, other: _PromptSize) -> bool:
        return all(own <= limit for own, limit in zip(self, other, strict=True))


@dataclass
class _CheckedSizes:
    """The prompts that the server has read completely, since the client's reconnection number `num_reconnects`."""

    sizes: list[_PromptSize] = field(default_factory=list)
    num_reconnects: int = 0
    lock: threading.Lock = field(default_factory=threading.Lock)


@dataclass(frozen=True, kw_only=True, eq=False)
class ServedStream(ChatStream):
    """A `ChatStream` without weights or a model in this process. `max_requests` may be in flight at once."""

    client: ChatClient
    max_requests: int
    _checked: _CheckedSizes = field(default_factory=_CheckedSizes, init=False, repr=False)

    def chain(self) -> list[Stream]:
        return []

    @property
    def frames_per_embedding(self) -> int:
        return self.window.size

    def prepare_frame(self, image: Image.Image) -> _EncodedFrame:
        return _EncodedFrame(to_image_part(image), image.size)

    def submit(self, work: Callable[[], T]) -> Future[T]:
        return self._pool.start_clip(work)

    def generate_text(self, clip: Clip, prompt: str, max_tokens: int) -> Reply:
        (completion,) = self._complete_all(clip, [prompt], max_tokens=max_tokens)
        reply = Reply(remove_thoughts(completion.text), is_truncated=completion.finish_reason == "length")
        if not reply.text:
            hints = [Hint("if the model cannot stop thinking, raise {max_tokens}")] if reply.is_truncated else []
            raise MediaError(self._describe_empty_reply(completion), hints=hints)
        return reply

    def score_answers(self, clip: Clip, prompts: Sequence[str]) -> list[YesOrNo]:
        answers = []
        for completion in self._complete_all(clip, prompts, max_tokens=1, logprobs=True, top_logprobs=TOP_LOGPROBS):
            if not completion.top_tokens and not completion.text:
                raise MediaError(self._describe_empty_reply(completion))
            if not completion.top_tokens:
                raise self.client.explain_missing_logprobs()
            answers.append(YesOrNo(_sum_spellings(completion, "yes"), _sum_spellings(completion, "no")))
        return answers

    @property
    def _pool(self) -> RequestPool:
        return get_request_pool(self.client.address, self.max_requests)

    def _describe_empty_reply(self, completion: Completion) -> str:
        return f"{self.client.address}: the answer is empty (finish_reason {completion.finish_reason[:40]!a})"

    def _complete_all(self, clip: Clip, prompts: Sequence[str], **options: Any) -> list[Completion]:
        """Return the reply to each prompt. The first goes ahead, so that the server's cache serves the others."""

        def complete_first() -> tuple[Completion, list[Future[Completion]]]:
            first = self._complete(clip, prompts[0], **options)
            requests = [partial(self._complete, clip, prompt, **options) for prompt in prompts[1:]]
            return first, [self._pool.submit(request, is_follow_up=True) for request in requests]

        first, others = wait_for_result(self._pool.submit(complete_first))
        completions = [first, *map(wait_for_result, others)]
        prompt, completion = max(zip(prompts, completions, strict=True), key=lambda pair: len(pair[0]))
        self._check_no_frame_is_dropped(clip, prompt, completion)
        return completions

    def _complete(self, clip: Clip, prompt: str, *, omits_first_image: bool = False, **options: Any) -> Completion:
        """Send one request, from a thread of the pool."""

        def is_canceled() -> bool:
            report_pass_advanced()  # every wait of the client asks this, and has a time limit of its own
            return clip.canceled.is_set()

        set_stop_condition(is_canceled)
        raise_if_stopped()
        content = []
        for index, (frame, seconds) in enumerate(zip(clip.frames, clip.seconds, strict=True)):
            content.append(to_text_part(format_frame_time(seconds)))
            if index > 0 or not omits_first_image:
                content.append(frame.part)
        completion = self.client.complete([*content, to_text_part(prompt)], **options)
        if completion.refusal and not omits_first_image:
            raise MediaError(f"{self.client.address}: the model refuses to answer ({completion.refusal})")
        return completion

    def _check_no_frame_is_dropped(self, clip: Clip, prompt: str, completion: Completion) -> None:
        """Raise ServerError if the model sees no fewer tokens without the first frame, as with Ollama's full context.

        That takes a further request, which is sent only for a prompt that is larger than all before it.
        """
        if completion.prompt_tokens is None:
            cause = f"{self.client.address} reports no token usage, so it is unchecked whether it drops frames"
            warn_once(self, "no usage", cause)
            return
        widths, heights = zip(*(frame.size for frame in clip.frames), strict=True)
        size = _PromptSize(len(clip.frames), max(widths), max(heights), len(prompt))
        checked = self._checked
        with checked.lock:
            if checked.num_reconnects != self.client.num_reconnects:
                checked.sizes, checked.num_reconnects = [], self.client.num_reconnects
            if any(map(size.fits_into, checked.sizes)):
                return
            request = partial(self._complete, clip, prompt, omits_first_image=True, max_tokens=1)
            shorter = wait_for_result(self._pool.submit(request, is_follow_up=True))
            if shorter.prompt_tokens is not None and shorter.prompt_tokens >= completion.prompt_tokens:
                raise ServerError(
                    f"{self.client.address} drops frames: its model sees {completion.prompt_tokens} tokens of "
                    f"{pluralize(size.frames, 'frame')}, and no fewer without the first",
                    hints=[either(LARGER_CONTEXT_HINT, Hint("lower {stack_size} or {max_side}"))],
                )
            checked.sizes.append(size)


def _sum_spellings(completion: Completion, word: str) -> float:
    return sum(probability for token, probability in completion.top_tokens if token.casefold() == word)
