"""Runs a transformers chat model in this process, one clip at a time."""

from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from functools import cache, partial
from typing import Any, NoReturn

from PIL import Image

from ..._utils.process import on_fork
from ...errors import attach_hint
from ...messages import Hint
from ...runtimes.base import Array, Session
from ...runtimes.devices import is_allocation_failure
from ...runtimes.model_runner import ModelRunner
from ...runtimes.thread_pools import get_thread_pools
from .base import ChatStream, Clip, Reply, YesOrNo, remove_thoughts
from .clip_chain import ClipChain, ClipLimit

MAX_CLIPS = 2  # one runs, and the next is ready


@dataclass(frozen=True, kw_only=True, eq=False)
class LocalStream(ChatStream):
    """A `ChatStream` whose `build_model` returns a `ChatModel`. A loaded extractor's stream has its `runner`."""

    runner: ModelRunner | None = None

    def create_chain(self, sampler: Any) -> ClipChain:
        return ClipChain(self, sampler)

    def prepare_frame(self, image: Image.Image) -> Image.Image:
        return image

    def submit[T](self, work: Callable[[], T]) -> Future[T]:
        return _get_clip_limit().start(partial(get_thread_pools().inference.submit, work))

    def generate_text(self, clip: Clip, prompt: str, max_tokens: int) -> Reply:
        text, is_truncated = self._call("generate_text", clip=clip, prompt=prompt, max_tokens=max_tokens)
        return Reply(remove_thoughts(text), is_truncated)

    def score_answers(self, clip: Clip, prompts: Sequence[str]) -> list[YesOrNo]:
        return [YesOrNo(*pair) for pair in self._call("score_answers", clip=clip, prompts=prompts)]

    def generate_embeddings(self, session: Session, batch: Sequence[Any]) -> NoReturn:
        """Mark the stream as autoregressive, so that devices are compared by logits. `ClipChain` calls the model."""
        raise NotImplementedError

    def compute_test_outputs(self, session: Session, item: Array) -> list[Array]:
        images = [Image.fromarray(item), Image.fromarray(255 - item)]
        request = {"clip": Clip(images, [0.5, 1.5], 2.0), "prompt": "Describe this video.", "max_tokens": 2}
        logits, _ = session.call("generate_text", [request])
        return [session.to_numpy(logits)]

    def _call(self, method: str, **request: Any) -> Any:
        runner = self.runner
        assert runner is not None
        try:
            with runner.runtime.session() as session:
                _, result = session.call(method, [request])
        except Exception as error:
            if is_allocation_failure(error):
                attach_hint(error, Hint("to use less memory, lower {stack_size} or {max_side}"))
                suggest_half_precision(error, runner.precision)
            raise
        return result


def suggest_half_precision(error: BaseException, precision: str) -> None:
    if precision == "fp32":
        attach_hint(error, Hint("{precision} halves the model's memory", precision="bf16"))


@cache
def _get_clip_limit() -> ClipLimit:
    return ClipLimit(MAX_CLIPS)


on_fork(in_child=_get_clip_limit.cache_clear)
