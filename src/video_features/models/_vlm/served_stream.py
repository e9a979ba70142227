"""Sends each clip to an inference server, and checks that the server's model has seen all of its frames."""

import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from PIL import Image

from ..._utils.signals import raise_if_stopped, set_stop_condition, wait_for_result
from ...errors import MediaError, ServerError, pluralize
from ...extraction import ExtractorCore, Stream
from ...messages import Hint, Message, either, to_message
from ...runtimes.conversion_status import report_pass_advanced
from .base import ChatStream, Clip, RefusedClipError, Reply, YesOrNo, format_frame_time, remove_thoughts
from .chat_client import LOGPROBS_HINT, ChatClient
from .chat_protocol import Completion, Content, to_image_part, to_text_part
from .clip_chain import ClipChain
from .request_form import ReplySpec
from .request_pool import RequestPool, get_request_pool

# The protocol has only "stop", but gateways pass on the words of the servers behind them.
NATURAL_ENDS = ("", "stop", "stop_sequence", "eos", "eos_token", "end_turn", "complete")
NO_USAGE = "it reports no token usage"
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
    """The prompts that need no further check, since the client's reconnection number `num_reconnects`."""

    sizes: list[_PromptSize] = field(default_factory=list)
    num_reconnects: int = 0
    lock: threading.Lock = field(default_factory=threading.Lock)


@dataclass(frozen=True, kw_only=True, eq=False)
class ServedStream(ChatStream):
    """A `ChatStream` without weights or a model in this process. `max_requests` may be in flight at once."""

    client: ChatClient
    max_requests: int
    _checked: _CheckedSizes = field(default_factory=_CheckedSizes, init=False, repr=False)

    def create_chain(self, sampler: Any) -> ClipChain:
        return ClipChain(self, sampler)

    def chain(self) -> list[Stream]:
        return []

    @property
    def frames_per_embedding(self) -> int:
        return self.window.size

    @property
    def served_model(self) -> str:
        return self.client.model.reply_name

    def prepare_frame(self, image: Image.Image) -> _EncodedFrame:
        return _EncodedFrame(to_image_part(image), image.size)

    def submit[T](self, work: Callable[[], T]) -> Future[T]:
        return self._pool.start_clip(work)

    def generate_text(self, clip: Clip, prompt: str, max_tokens: int) -> Reply:
        (completion,) = self._complete_all(clip, [prompt], ReplySpec(max_tokens))
        self._warn_about_token_limit(completion, max_tokens)
        reply = Reply(remove_thoughts(completion.text), is_truncated=completion.finish_reason == "length")
        if not reply.text:
            hints = []
            if reply.is_truncated or completion.has_thoughts:
                hints.append(Hint("if the model cannot stop thinking, raise {max_tokens}"))
            raise RefusedClipError(_describe_empty_reply(completion), hints=hints)
        if not reply.is_truncated and completion.finish_reason.lower() not in NATURAL_ENDS:
            cause = f"{self.client.address} has ended a text with finish_reason {completion.finish_reason[:40]!a}"
            self.warn_once("finish reason", f"{cause}; such texts may be incomplete, and are saved as they are")
        return reply

    def score_answers(self, clip: Clip, prompts: Sequence[str]) -> list[YesOrNo]:
        answers = []
        for completion in self._complete_all(clip, prompts, ReplySpec(max_tokens=1, has_logprobs=True)):
            if not completion.top_tokens:
                raise self._explain_missing_logprobs(completion)
            if cause := self._describe_thinking(completion):
                self.warn_once("thinking first", f"{cause}; {self.key} works only if its model does not think")
            answers.append(YesOrNo(_sum_spellings(completion, "yes"), _sum_spellings(completion, "no")))
        return answers

    @property
    def _pool(self) -> RequestPool:
        return get_request_pool(self.client.address, self.max_requests)

    def _describe_thinking(self, completion: Completion) -> str:
        """Return why thinking is or may be on, or ""."""
        if completion.has_thoughts:
            return f"{self.client.address} does not turn thinking off"
        if "reasoning_effort" not in self.client.form.thinking_fields:  # many servers ignore the other field
            return f"{self.client.address} refuses reasoning_effort, so thinking may stay on"
        return ""

    def _warn_about_token_limit(self, completion: Completion, max_tokens: int) -> None:
        address, min_limit = self.client.address, self.client.form.min_token_limit
        if cause := self._describe_thinking(completion):
            self.warn_once("thinking", Message("{}, and any thoughts count toward {max_tokens}", cause))
        if max_tokens < min_limit:
            warning = Message("{} refuses {max_tokens}, so the limit is {}", address, min_limit, max_tokens=max_tokens)
            self.warn_once("token limit", warning)

    def _explain_missing_logprobs(self, completion: Completion) -> Exception:
        if completion.text:
            cause = f"{self.client.address} returns no log probabilities (logprobs), which {self.key} needs"
            return ServerError(cause, hints=[LOGPROBS_HINT])
        if completion.finish_reason == "length":  # thoughts have used up the limit, as they would for any clip
            hint = f"{self.key} needs log probabilities (logprobs) from a model that can stop thinking"
            return ServerError(f"{self.client.address}: {_describe_empty_reply(completion)}", hints=[hint])
        return RefusedClipError(_describe_empty_reply(completion))

    def _complete_all(self, clip: Clip, prompts: Sequence[str], spec: ReplySpec) -> list[Completion]:
        """Return the reply to each prompt. The first goes ahead, so that the server's cache serves the others."""

        def complete_first() -> tuple[Completion, list[Future[Completion]]]:
            first = self._complete(clip, prompts[0], spec)
            requests = [partial(self._complete, clip, prompt, spec) for prompt in prompts[1:]]
            return first, [self._pool.submit(request, is_follow_up=True) for request in requests]

        first, others = wait_for_result(self._pool.submit(complete_first))
        completions = [first, *map(wait_for_result, others)]
        if not self.client.form.has_temperature:
            cause = f"{self.client.address} refuses a temperature of 0, so its answers may vary from run to run"
            self.warn_once("temperature", cause)
        prompt, completion = max(zip(prompts, completions, strict=True), key=lambda pair: len(pair[0]))
        self._check_no_frame_is_dropped(clip, prompt, spec, completion)
        return completions

    def _complete(self, clip: Clip, prompt: str, spec: ReplySpec) -> Completion:
        """Send one request, from a thread of the pool."""
        _stop_with_clip(clip)
        completion = self.client.complete(_to_content(clip), prompt, spec)
        if completion.refusal:
            raise RefusedClipError(f"the model refuses to answer ({completion.refusal})")
        return completion

    def _check_no_frame_is_dropped(self, clip: Clip, prompt: str, spec: ReplySpec, completion: Completion) -> None:
        """Raise ServerError if the model sees no fewer tokens without the first frame, as with Ollama's full context.

        That takes a further request, which is sent only for a prompt that is larger than all before it.
        """
        num_tokens = completion.prompt_tokens
        if num_tokens is None:
            self._warn_unchecked(NO_USAGE)
            return
        widths, heights = zip(*(frame.size for frame in clip.frames), strict=True)
        size = _PromptSize(len(clip.frames), max(widths), max(heights), len(prompt))
        checked = self._checked
        with checked.lock:
            if checked.num_reconnects < completion.num_reconnects:
                checked.sizes, checked.num_reconnects = [], completion.num_reconnects
            if any(map(size.fits_into, checked.sizes)):
                return
            fewer_tokens = self._count_tokens_without_first_image(clip, prompt, spec)
            if fewer_tokens is not None and fewer_tokens >= num_tokens:
                raise ServerError(
                    f"{self.client.address} drops frames: its model sees {num_tokens} tokens of "
                    f"{pluralize(size.frames, 'frame')}, and no fewer without the first",
                    hints=[either(LARGER_CONTEXT_HINT, Hint("lower {stack_size} or {max_side}"))],
                )
            checked.sizes.append(size)

    def _count_tokens_without_first_image(self, clip: Clip, prompt: str, spec: ReplySpec) -> int | None:
        """Return None, with a warning, if the request fails. That must not cost the answer that has arrived."""

        def count() -> int | None:
            _stop_with_clip(clip)
            return self.client.count_prompt_tokens(_to_content(clip, omits_first_image=True), prompt, spec)

        try:
            num_tokens = wait_for_result(self._pool.submit(count, is_follow_up=True))
        except (MediaError, ServerError) as error:
            self._warn_unchecked(to_message(error).cause)
            return None
        if num_tokens is None:
            self._warn_unchecked(NO_USAGE)
        return num_tokens

    def _warn_unchecked(self, reason: str) -> None:
        warning = Message("{}: it is unchecked whether it drops frames ({})", self.client.address, reason)
        self.warn_once("unchecked frames", warning)


def get_client(extractor: ExtractorCore) -> ChatClient | None:
    """Return the client of an extractor that uses a server."""
    return next((stream.client for stream in extractor.streams if isinstance(stream, ServedStream)), None)


def share_folder(extractors: Sequence[ExtractorCore], folder: Path) -> None:
    """Give the served models of a run the temporary folder that all its workers share."""
    for client in filter(None, map(get_client, extractors)):
        client.connection.shared_folder = folder


def _stop_with_clip(clip: Clip) -> None:
    """Make the waits of this thread end once the clip is canceled."""

    def is_canceled() -> bool:
        report_pass_advanced()  # every wait of the client asks this, and has a time limit of its own
        return clip.canceled.is_set()

    set_stop_condition(is_canceled)
    raise_if_stopped()


def _to_content(clip: Clip, *, omits_first_image: bool = False) -> Content:
    content = []
    for index, (frame, seconds) in enumerate(zip(clip.frames, clip.seconds, strict=True)):
        content.append(to_text_part(format_frame_time(seconds)))
        if index > 0 or not omits_first_image:
            content.append(frame.part)
    return content


def _describe_empty_reply(completion: Completion) -> str:
    return f"the answer is empty (finish_reason {completion.finish_reason[:40]!a})"


def _sum_spellings(completion: Completion, word: str) -> float:
    return sum(probability for token, probability in completion.top_tokens if token.casefold() == word)
