"""Requests completions, and finds out with a small gray image who is at fault if a request fails.

a request is refused → the gray image, with the same prompt and fields
├─ is answered         the clip is at fault: RefusedClipError, which fails its video
└─ is refused too      the fields are at fault: search for another `RequestForm`, once
   ├─ one is answered  this request and all later ones take that form, unless the first form is now answered too
   └─ none is          ServerError, which stops the run
"""

import json
import logging
import math
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from ..._utils.signals import POLL_SECONDS, raise_if_stopped
from ...errors import MediaError, ServerError
from ...messages import AnyHint, Hint, Message, to_message
from ...storage.http.retries import RetryableError
from .base import RefusedClipError
from .chat_protocol import (
    COMPLETIONS_PATH,
    REFUSAL_STATUSES,
    Completion,
    Content,
    build_request_body,
    create_gray_frames,
    parse_completion,
)
from .request_form import LIMIT_FIELDS, ReplySpec, RequestForm, find_accepted_form
from .served_model import ServedModel
from .server_connection import ServerConnection, StatusError

log = logging.getLogger(__name__)

SHARED_FAILURE_SECONDS = 1.0  # the requests that have queued behind a failure do not wait for the server again
LOGPROBS_HINT = "use a server that does, such as vLLM, llama-server or a recent Ollama"


class ChatClient:
    """Prompts one model of one server. Threads may share a client.

    Attributes:
        form: How requests are written. It changes only if the server refuses it.
    """

    def __init__(self, address: str, model_name: str) -> None:
        self.connection = ServerConnection(address)
        self.address = self.connection.address
        self.model = ServedModel(self.connection, model_name)
        self.form = RequestForm()
        self._form_lock = threading.Lock()
        self._has_searched = False
        self._no_form_message = ""  # set for as long as the server accepts no form
        self._stop_message = ""
        self._stopped_at = -math.inf

    def complete(self, frames: Content, prompt: str, spec: ReplySpec) -> Completion:
        """Send one user message, and return the model's reply.

        Raises:
            MediaError: The failure concerns only these frames.
            ServerError: The server cannot be used for any frames.
        """
        while True:  # ends, because there is at most one search
            with self._holding_form(), self._sharing_failure():
                if self._no_form_message:  # send no frames until the gray image is answered again
                    self._check_form(prompt, spec)
                form, had_searched = self.form, self._has_searched
            try:
                with self._sharing_failure():
                    return self._send_frames(frames, prompt, spec, form)
            except StatusError as refusal:
                with self._holding_form(), self._sharing_failure():
                    if self._has_searched == had_searched:  # otherwise, another request has searched meanwhile
                        self._check_form(prompt, spec)
                    if self._has_searched == had_searched:
                        raise self._blame_clip(refusal) from None

    def request_reply_name(self) -> str:
        """Return the model that the server's replies name now, from a request with a small gray image."""
        self.complete(create_gray_frames(), "Describe the image.", ReplySpec(max_tokens=1))
        return self.model.reply_name

    def count_prompt_tokens(self, frames: Content, prompt: str, accepted_spec: ReplySpec) -> int | None:
        """Return the length of a prompt for the model. A failure raises as in `complete`, but affects no other request.

        The request is for one token. If that is refused, it is for `accepted_spec`, which the server has answered.
        """
        try:
            try:
                completion = self._send(frames, prompt, ReplySpec(max_tokens=1), self.form)
            except StatusError as refusal:
                log.debug("A request for one token is refused: %s", refusal)
                completion = self._send(frames, prompt, accepted_spec, self.form)
        except StatusError as refusal:
            raise MediaError(f"{self.address} returned {refusal}") from None
        except RetryableError as failure:
            raise self.connection.explain_outage(failure) from None
        return completion.prompt_tokens

    @contextmanager
    def _holding_form(self) -> Iterator[None]:
        """Wait for the form's lock, so that no request starts while the form is in doubt."""
        while not self._form_lock.acquire(timeout=POLL_SECONDS):
            raise_if_stopped()
        try:
            yield
        finally:
            self._form_lock.release()

    @contextmanager
    def _sharing_failure(self) -> Iterator[None]:
        if time.monotonic() - self._stopped_at < SHARED_FAILURE_SECONDS:
            raise ServerError(self._stop_message)
        try:
            yield
        except ServerError as error:
            self._stop_message, self._stopped_at = to_message(error), time.monotonic()
            raise

    def _send_frames(self, frames: Content, prompt: str, spec: ReplySpec, form: RequestForm) -> Completion:
        """Like `_send`, but a request that keeps failing is blamed on its clip or on the server."""
        try:
            return self._send(frames, prompt, spec, form)
        except RetryableError as failure:
            if failure.retry_after is None and self._answers_at_once(prompt, spec, form):
                raise MediaError(f"{self.address} keeps failing on these frames ({failure})") from None
            raise self.connection.explain_outage(failure) from None

    def _answers_at_once(self, prompt: str, spec: ReplySpec, form: RequestForm) -> bool:
        try:
            self.connection.send_once(COMPLETIONS_PATH, self._build_body(create_gray_frames(), prompt, spec, form))
        except (RetryableError, StatusError, MediaError, ServerError) as error:
            log.debug("The gray image fails too: %s", error)
            return False
        return True

    def _check_form(self, prompt: str, spec: ReplySpec) -> None:
        """Replace the form if the server refuses the gray image in it. Raises ServerError if no form is accepted."""
        refusals: dict[str, Exception | None] = {}  # by the request's fields, since some forms give the same fields

        def is_accepted(form: RequestForm) -> bool:
            fields = json.dumps(form.build_fields(spec))
            if fields not in refusals:
                refusals[fields] = self._send_gray_image(prompt, spec, form)
                log.debug("The gray image with %s: %s", fields, refusals[fields] or "answered")
            return refusals[fields] is None

        if not is_accepted(self.form):
            form = None if self._has_searched else find_accepted_form(is_accepted)
            self._has_searched = True
            if form is None:
                if not self._no_form_message:
                    reasons = [refusal for refusal in refusals.values() if refusal is not None]
                    self._no_form_message = self._blame_server(reasons, spec)
                raise ServerError(self._no_form_message)
            # A server that reloads its model refuses every form for a moment.
            if self._send_gray_image(prompt, spec, self.form) is not None:
                self.form = form
        self._no_form_message = ""

    def _send_gray_image(self, prompt: str, spec: ReplySpec, form: RequestForm) -> Exception | None:
        """Return the server's refusal, or None if it answers."""
        try:
            self._send(create_gray_frames(), prompt, spec, form)
        except (StatusError, MediaError) as refusal:
            return refusal
        except RetryableError as failure:
            raise self.connection.explain_outage(failure) from None
        return None

    def _blame_clip(self, refusal: StatusError) -> RefusedClipError:
        hints = []
        if refusal.status == 413 or any(word in str(refusal) for word in ("context", "length")):
            hints.append(Hint("lower {stack_size} or {max_side}, or enlarge the server's context"))
        return RefusedClipError(f"the server returned {refusal}", hints=hints)

    def _blame_server(self, refusals: list[Exception], spec: ReplySpec) -> Message:
        plainest = refusals[-len(LIMIT_FIELDS) :]  # the last forms have no optional field that could be the reason
        reasons = " / ".join(dict.fromkeys(map(str, plainest)))
        hints: list[AnyHint] = [Hint("check that {model_name} takes images")]
        if all(isinstance(refusal, StatusError) and refusal.status == 403 for refusal in plainest):
            hints = [self.connection.suggest_key()]
        if spec.has_logprobs:
            hints.append(f"if it returns no log probabilities (logprobs), which ask needs, {LOGPROBS_HINT}")
        return Message("{} refuses the request even for a small gray image ({})", self.address, reasons, hints=hints)

    def _send(self, frames: Content, prompt: str, spec: ReplySpec, form: RequestForm) -> Completion:
        """Raises as `ServerConnection.send` does, but StatusError only for a refusal."""
        self.model.raise_if_changed()
        try:
            reply = self.connection.send(COMPLETIONS_PATH, self._build_body(frames, prompt, spec, form))
        except StatusError as error:
            if error.status in REFUSAL_STATUSES:
                raise
            raise self.connection.explain_status(error) from None
        self.model.check_is_listed(reply)
        try:
            completion = parse_completion(reply.document, self.connection.quote)
        except LookupError, TypeError, ValueError, AttributeError, OverflowError:
            text = self.connection.quote(str(reply.document))
            raise MediaError(f"{self.address}: the reply is no chat completion ({text})") from None
        self.model.check_reply(completion.model)
        return replace(completion, num_reconnects=reply.num_reconnects)

    def _build_body(self, frames: Content, prompt: str, spec: ReplySpec, form: RequestForm) -> bytes:
        return build_request_body(self.model.name, frames, prompt, form.build_fields(spec))
