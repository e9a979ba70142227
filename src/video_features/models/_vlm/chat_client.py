"""A client for OpenAI's chat protocol, as vLLM, SGLang, llama-server and Ollama speak it.

A failure that concerns one request raises MediaError, which fails its video. Any other raises ServerError, which stops
the run.
"""

from __future__ import annotations

import base64
import http.client
import io
import json
import logging
import math
import os
import time
import urllib.parse
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from PIL import Image

from ..._utils.signals import raise_if_stopped
from ...errors import MediaError, ServerError, SettingsError, describe_os_error, escape_unprintable, shorten
from ...messages import AnyHint, Hint, Message, to_message
from ...settings import RunSettings
from ...storage.http.connection import CERTIFICATE_ADVICE, is_certificate_error
from ...storage.http.json_endpoint import MAX_REPLY_BYTES, HttpReply, send_request
from ...storage.http.retries import (
    RetryableError,
    call_with_retries,
    format_http_status,
    is_retryable_status,
)
from ...storage.paths.locations import display_location

log = logging.getLogger(__name__)

KEY_VARIABLE = "VIDEO_FEATURES_API_KEY"
MAX_FAILING_SECONDS = 120.0
WARN_AFTER_SECONDS = 10.0  # of failures
PAUSES_SECONDS = (0.5, 1.0, 2.0, 4.0, *[5.0] * 24)  # they outlast `MAX_FAILING_SECONDS`
SHARED_FAILURE_SECONDS = 1.0  # the requests that have queued behind a failure do not wait for the server again
MAX_REASON_CHARACTERS = 400
JPEG_QUALITY = 90
# Each server knows at least one of these. Some refuse the other, which is then left out.
THINKING_OFF = {"reasoning_effort": "none", "chat_template_kwargs": {"enable_thinking": False}}
REFUSED_REQUEST_STATUSES = (400, 413, 422)
ADDRESS_HINT = Hint("check that the server runs, and that {server} has its port and path")

Content = Sequence[Mapping[str, Any]]  # the parts of one message


@dataclass(frozen=True)
class Completion:
    """What this package uses of a reply.

    Attributes:
        refusal: Why the model has declined to answer, or "".
        top_tokens: The likeliest first tokens and their probabilities. Empty unless they were requested and sent.
        prompt_tokens: The length of the prompt that the model has seen, if the server reports it.
    """

    text: str
    finish_reason: str
    refusal: str
    top_tokens: list[tuple[str, float]]
    prompt_tokens: int | None


class _RefusedError(MediaError):
    """The server has refused a request as invalid. `reason` is its whole explanation."""

    status = 0
    reason = ""


class _KeptFailingError(Exception):
    """A request has failed for `MAX_FAILING_SECONDS`. The cause is its last `RetryableError`."""


class ChatClient:
    """Sends requests to one server. Threads may share a client.

    Attributes:
        address: The server's URL without credentials, for messages.
        max_silence_seconds: How long to wait while the server answers no request at all.
        num_reconnects: How often the connection was lost. The server may have restarted with other options.
    """

    def __init__(self, address: str) -> None:
        self.address = display_location(address)
        self.max_silence_seconds = RunSettings.stall_limit_seconds
        self.num_reconnects = 0
        self._url = urllib.parse.urlsplit(address)
        self._headers = {"Content-Type": "application/json", "Accept": "application/json"}
        self._secrets: list[str] = []
        self._authorize()
        self._model = ""
        self._thinking_off = dict(THINKING_OFF)
        self._answered_at = -math.inf
        self._has_warned = False
        self._stop_message = ""
        self._stopped_at = -math.inf

    def select_model(self, requested: str) -> str:
        """Use the listed model of this name or, for "", the server's only model. Returns its listed name."""
        names = self._list_models()
        matches = [name for name in names if not requested or requested in (name, name.removesuffix(":latest"))]
        if requested in names:
            matches = [requested]
        if len(matches) == 1:
            self._model = matches[0]
            return self._model
        if not names:
            raise ServerError(f"{self.address} lists no model", hints=["load one into the server"])
        problem = f"has no model named {requested}" if requested else "has several models"
        listed = self._quote(", ".join(names))
        hint = Hint("choose one, as in {model_name}", model_name=self._quote(names[0]))
        raise SettingsError(f"{self.address} {problem}; it lists {listed}", hints=[hint])

    def complete(self, content: Content, **options: Any) -> Completion:
        """Send one user message, and return the model's greedy reply."""
        if time.monotonic() - self._stopped_at < SHARED_FAILURE_SECONDS:
            raise ServerError(self._stop_message)
        try:
            return self._complete_without_thinking(content, options)
        except ServerError as error:
            self._stop_message, self._stopped_at = to_message(error), time.monotonic()
            raise

    def _complete_without_thinking(self, content: Content, options: dict[str, Any]) -> Completion:
        thinking_off = self._thinking_off
        while True:
            try:
                completion = self._complete_or_blame(content, thinking_off | options)
            except _RefusedError as error:
                refused = [name for name in thinking_off if name in error.reason]
                if error.status == 422 and not refused:  # a strict schema, whose error need not name the field
                    refused = list(thinking_off)
                if refused:
                    log.debug("Continuing without %s: %s", refused[0], error)
                    thinking_off = {name: thinking_off[name] for name in thinking_off if name != refused[0]}
                elif "logprobs" in options and "logprobs" in error.reason and error.status != 413:
                    raise self.explain_missing_logprobs(f" ({self._quote(error.reason)})") from None
                else:
                    hints = [Hint("lower {stack_size} or {max_side}, or enlarge the server's context")]
                    is_too_large = error.status == 413 or any(word in error.reason for word in ("context", "length"))
                    raise MediaError(str(error), hints=hints if is_too_large else []) from None
            else:
                self._thinking_off = thinking_off  # only now is it known that the fields were at fault, not the clip
                return completion

    def explain_missing_logprobs(self, detail: str = "") -> ServerError:
        cause = f"{self.address} returns no log probabilities (logprobs), which ask needs{detail}"
        return ServerError(cause, hints=["use a server that does, such as vLLM, llama-server or a recent Ollama"])

    def _complete_or_blame(self, content: Content, options: Mapping[str, Any]) -> Completion:
        """If a request keeps failing, find out with a small one whether its clip or the server is at fault."""
        try:
            reply = self._send_with_retries("chat/completions", self._build_body(content, options))
        except _KeptFailingError as error:
            failure = error.__cause__
            assert isinstance(failure, RetryableError)
            if failure.retry_after is None and self._answers_small_request():
                raise MediaError(f"{self.address} keeps failing on these frames ({failure})") from None
            raise self._explain_outage(failure) from None
        try:
            return _parse_completion(reply, self._quote)
        except (LookupError, TypeError, ValueError, AttributeError, OverflowError):
            raise MediaError(f"{self.address}: the reply is no chat completion ({self._quote(str(reply))})") from None

    def _answers_small_request(self) -> bool:
        content = [to_image_part(Image.new("RGB", (64, 64), "gray")), to_text_part("Describe this.")]
        try:
            self._send("chat/completions", self._build_body(content, {"max_tokens": 1}), MAX_FAILING_SECONDS)
        except (RetryableError, MediaError, ServerError) as error:
            log.debug("A small request fails too: %s", error)
            return False
        return True

    def _build_body(self, content: Content, options: Mapping[str, Any]) -> bytes:
        messages = [{"role": "user", "content": content}]
        return json.dumps({"model": self._model, "messages": messages, "temperature": 0, **options}).encode()

    def _list_models(self) -> list[str]:
        try:
            reply = self._send_with_retries("models", None)
            names = [model["id"] for model in reply["data"] or ()]  # Ollama sends null for an empty list
            if not all(isinstance(name, str) and name for name in names):
                raise TypeError
        except _KeptFailingError as error:
            raise self._explain_outage(error.__cause__) from None
        except MediaError as error:
            raise ServerError(error, hints=[ADDRESS_HINT]) from None
        except (LookupError, TypeError):
            raise ServerError(f"{self.address}: the reply is no list of models", hints=[ADDRESS_HINT]) from None
        return list(dict.fromkeys(names))

    def _send_with_retries(self, path: str, body: bytes | None) -> Any:
        """Return the JSON of the reply. Raises `_KeptFailingError` once retrying is of no use."""
        failing_since = math.inf
        was_disconnected = False
        max_silence = self.max_silence_seconds if body else min(self.max_silence_seconds, MAX_FAILING_SECONDS)

        def attempt() -> Any:
            nonlocal failing_since, was_disconnected
            try:
                return self._send(path, body, max_silence)
            except RetryableError as error:
                was_disconnected |= error.status is None
                failing_since = min(failing_since, time.monotonic())
                failing_seconds = time.monotonic() - failing_since
                if failing_seconds + (error.retry_after or 0) >= MAX_FAILING_SECONDS:
                    raise _KeptFailingError from error
                if failing_seconds > WARN_AFTER_SECONDS and not self._has_warned:
                    self._has_warned = True
                    log.warning("%s: %s; retrying for up to %g s", self.address, error, MAX_FAILING_SECONDS)
                raise

        try:
            reply = call_with_retries(attempt, self.address, PAUSES_SECONDS)
        except RetryableError as error:
            raise _KeptFailingError from error
        if was_disconnected and body is not None:
            self.num_reconnects += 1
            if self._model not in self._list_models():  # llama-server would answer to the old name
                raise ServerError(
                    f"{self.address} no longer serves {self._model}", hints=["restart it with that model"]
                )
        return reply

    def _send(self, path: str, body: bytes | None, max_silence: float) -> Any:
        """Make one attempt, and return the JSON of the reply."""
        sent_at = time.monotonic()

        def check_wait() -> None:
            raise_if_stopped()
            if time.monotonic() - max(sent_at, self._answered_at) > max_silence:
                hint = Hint("if it is only slow, lower {batch_size} or raise {stall_limit_seconds}")
                hints = [ADDRESS_HINT] if body is None else [hint]
                raise ServerError(f"{self.address} has answered no request for {max_silence:g} s", hints=hints)

        url = self._url._replace(path=f"{self._url.path.rstrip('/')}/{path}")
        try:
            reply = send_request(url, body, self._headers, send_seconds=max_silence, on_wait=check_wait)
        except (OSError, http.client.HTTPException) as error:
            raise self._explain_connection_error(error) from None
        self._check_status(reply)
        self._answered_at = time.monotonic()
        if len(reply.body) > MAX_REPLY_BYTES:
            raise MediaError(f"{self.address}: the reply exceeds {MAX_REPLY_BYTES // 10**6} MB")
        try:
            document = json.loads(reply.body)
        except (ValueError, RecursionError):
            text = self._quote(reply.body.decode(errors="replace"))
            raise MediaError(f"{self.address}: the reply is not JSON ({text})") from None
        if _was_aborted(document):
            raise RetryableError("the server has aborted the request", reply.status)
        return document

    def _explain_connection_error(self, error: Exception) -> Exception:
        reason = self._quote(describe_os_error(error))
        if is_certificate_error(error):
            return ServerError(f"{self.address}: {reason}", hints=[CERTIFICATE_ADVICE])
        was_reached = isinstance(error, ConnectionResetError | http.client.IncompleteRead)
        if self._model or was_reached:
            return RetryableError(f"the connection failed ({reason})")
        return ServerError(f"{self.address} cannot be reached ({reason})", hints=[ADDRESS_HINT])

    def _check_status(self, reply: HttpReply) -> None:
        if reply.status == 200:
            return
        reason = _read_reason(reply.body)
        problem = format_http_status(reply.status) + (f": {self._quote(reason)}" if reason else "")
        if is_retryable_status(reply.status):
            raise RetryableError(problem, reply.status, reply.headers)
        cause = f"{self.address} returned {problem}"
        if reply.status in REFUSED_REQUEST_STATUSES:
            refusal = _RefusedError(cause)
            refusal.status, refusal.reason = reply.status, reason
            raise refusal
        hint: AnyHint = ADDRESS_HINT if self._url.path.strip("/") else Hint("the path in {server} is usually /v1")
        if reply.status in (401, 403):
            hint = f"set {KEY_VARIABLE} to the server's key"
            if self._url.username is not None:
                hint = Hint("correct the login in {server}, or remove it and {}", hint)
        elif 300 <= reply.status < 400:
            hint = Hint("redirects are not followed, so give the final address as {server}")
        raise ServerError(cause, hints=[hint])

    def _explain_outage(self, failure: BaseException | None) -> ServerError:
        cause = f"{self.address} has failed for {MAX_FAILING_SECONDS:g} s ({failure})"
        if isinstance(failure, RetryableError) and failure.retry_after:
            cause = f"{self.address} returned {failure}, and asks to wait another {failure.retry_after:.0f} s"
        return ServerError(cause, hints=["once it works again, rerun to resume"])

    def _authorize(self) -> None:
        key = os.environ.get(KEY_VARIABLE, "").strip()
        if not (key.isascii() and key.isprintable()):
            raise SettingsError(f"{KEY_VARIABLE} has characters that an HTTP header cannot hold")
        if key and self._url.username is not None:
            cause = Message("{server} has a login, and {} is set, but a request takes only one of them", KEY_VARIABLE)
            raise SettingsError(cause, hints=["remove the other"])
        if key:
            self._headers["Authorization"] = f"Bearer {key}"
            self._secrets.append(key)
        elif self._url.username is not None:
            user, password = (urllib.parse.unquote(part or "") for part in (self._url.username, self._url.password))
            login = base64.b64encode(f"{user}:{password}".encode()).decode()
            self._headers["Authorization"] = f"Basic {login}"
            self._secrets += [login, password or user]
        if self._url.query:
            self._secrets.append(self._url.query)

    def _quote(self, text: str) -> str:
        """Return a server's text as one short, printable line. A server may repeat the key that it has refused."""
        for secret in filter(None, self._secrets):
            text = text.replace(secret, "…")
        return escape_unprintable(shorten(" ".join(text.split()), MAX_REASON_CHARACTERS))


def to_text_part(text: str) -> dict[str, Any]:
    return {"type": "text", "text": text}


def to_image_part(image: Image.Image) -> dict[str, Any]:
    file = io.BytesIO()
    image.save(file, "JPEG", quality=JPEG_QUALITY)
    url = f"data:image/jpeg;base64,{base64.b64encode(file.getvalue()).decode()}"
    return {"type": "image_url", "image_url": {"url": url}}


def _read_reason(body: bytes) -> str:
    """Return the explanation in an error's body. Servers differ in where they put it."""
    reason: Any = body.decode(errors="replace")
    with suppress(ValueError, RecursionError):
        reason = json.loads(reason)
    for key in ("error", "message", "detail"):
        if isinstance(reason, dict) and reason.get(key):
            reason = reason[key]
    return str(reason).strip()


def _was_aborted(document: Any) -> bool:
    """Return whether a reply has the status 200, but only a part of its text, as when SGLang or vLLM shuts down."""
    with suppress(LookupError, TypeError):
        return document["choices"][0]["finish_reason"] in ("abort", "error")
    return False


def _parse_completion(document: Any, quote: Callable[[str], str]) -> Completion:
    """Raises LookupError, TypeError, ValueError, AttributeError or OverflowError if the reply is malformed."""
    choice = document["choices"][0]
    message = choice["message"]
    text = (message.get("content") or "").encode(errors="replace").decode()  # JSON allows half of a surrogate pair
    finish_reason = str(choice.get("finish_reason") or "")
    refusal = message.get("refusal") or ("content_filter" if finish_reason == "content_filter" else "")
    top_tokens = []
    tokens = (choice.get("logprobs") or {}).get("content")
    for entry in (tokens[0].get("top_logprobs") or ()) if tokens else ():
        log_probability = -math.inf if entry["logprob"] is None else float(entry["logprob"])  # JSON has no infinity
        if not log_probability <= 1e-3:  # also true for NaN
            raise ValueError
        top_tokens.append((entry["token"].strip(), math.exp(log_probability)))
    prompt_tokens = int((document.get("usage") or {}).get("prompt_tokens") or 0)
    return Completion(text, finish_reason, quote(refusal), top_tokens, prompt_tokens or None)
