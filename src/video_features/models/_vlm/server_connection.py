"""Exchanges JSON with a model's server: the key, retries, and an error for each way in which a request fails."""

import base64
import http.client
import json
import logging
import math
import os
import time
import urllib.parse
from http import HTTPStatus
from pathlib import Path
from typing import Any, NamedTuple

from ..._utils.logs import log_and_ignore
from ..._utils.signals import raise_if_stopped
from ...errors import MediaError, ServerError, SettingsError, describe_os_error, escape_unprintable, shorten
from ...messages import AnyHint, Hint, Message
from ...settings import RunSettings
from ...storage.atomic_write import short_hash
from ...storage.http.connection import CERTIFICATE_ADVICE, is_certificate_error
from ...storage.http.json_endpoint import MAX_REPLY_BYTES, HttpReply, send_request
from ...storage.http.retries import (
    Deadline,
    RetryableError,
    call_with_retries,
    format_http_status,
    is_connection_lost,
    is_retryable_status,
)
from ...storage.paths.locations import display_location
from .chat_protocol import find_embedded_error, read_error_reason, was_aborted

log = logging.getLogger(__name__)

KEY_VARIABLE = "VIDEO_FEATURES_API_KEY"
MAX_FAILING_SECONDS = 120.0
WARN_AFTER_SECONDS = 10.0  # of failures
PAUSES_SECONDS = (0.5, 1.0, 2.0, 4.0, 5.0)
MAX_REASON_CHARACTERS = 400
ADDRESS_HINT = Hint("check that the server runs, and that {server} has its port and path")


class StatusError(Exception):
    """A reply whose status is neither a success nor worth a retry. Its text is the status with the server's reason."""

    def __init__(self, problem: str, status: int) -> None:
        super().__init__(problem)
        self.status = status


class ServerReply(NamedTuple):
    """The JSON of a reply, and `ServerConnection.num_reconnects` as it was when the answered request was sent."""

    document: Any
    num_reconnects: int


class ServerConnection:
    """Sends requests to one server. Threads may share a connection.

    Attributes:
        address: The server's URL without credentials, for messages.
        max_silence_seconds: How long to wait while the server answers no request at all.
        num_reconnects: Grows whenever the connection is lost. The server may have restarted with other options.
        shared_folder: A temporary folder that all workers of a run share.
    """

    def __init__(self, address: str) -> None:
        self.address = display_location(address)
        self.max_silence_seconds = RunSettings.stall_limit_seconds
        self.num_reconnects = 0
        self.shared_folder: Path | None = None
        self._url = urllib.parse.urlsplit(address)
        self._headers = {
            "Content-Type": "application/json",
            "Accept": "application/json",
            "User-Agent": "video_features",  # firewalls turn away requests without one
        }
        self._secrets: list[str] = []
        self._authorize()
        self._was_reached = False
        self._answered_at = -math.inf
        self._has_warned = False

    def send(self, path: str, body: bytes | None = None) -> ServerReply:
        """POST a body, or GET without one.

        Raises:
            RetryableError: The request has failed for `MAX_FAILING_SECONDS`. Under a rate limit, so have all others.
            StatusError: The server has rejected the request.
            MediaError: The reply is malformed.
            ServerError: The server cannot be reached, or stays silent.
        """
        failing_since = math.inf
        was_disconnected = False
        max_silence = self.max_silence_seconds if body else min(self.max_silence_seconds, MAX_FAILING_SECONDS)

        def attempt() -> ServerReply:
            nonlocal failing_since, was_disconnected
            num_reconnects = self.num_reconnects
            try:
                return ServerReply(self.send_once(path, body, max_silence), num_reconnects)
            except RetryableError as error:
                if error.status is None and body is not None:
                    was_disconnected = True
                    self.num_reconnects += 1  # at once, because other requests are answered during the pause
                failing_since = min(failing_since, time.monotonic())
                self._warn_about_wait(error, time.monotonic() - failing_since)
                raise

        deadline = Deadline(MAX_FAILING_SECONDS, self._find_last_answer)
        try:
            reply = call_with_retries(attempt, self.address, PAUSES_SECONDS, max_wait=math.inf, deadline=deadline)
        finally:
            if was_disconnected:  # again, because a check during the pause may still have reached the old server
                self.num_reconnects += 1
        if was_disconnected:
            return ServerReply(reply.document, self.num_reconnects)
        return reply

    def send_once(self, path: str, body: bytes | None, max_silence: float = MAX_FAILING_SECONDS) -> Any:
        """Like `send`, but without retries. Returns only the JSON."""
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
        self._was_reached = True
        document = self._read_reply(reply)
        self._record_answer()
        return document

    def quote(self, text: str) -> str:
        """Return a server's text as one short, printable line. A server may repeat the key that it has refused."""
        for secret in filter(None, self._secrets):
            text = text.replace(secret, "…")
        return escape_unprintable(shorten(" ".join(text.split()), MAX_REASON_CHARACTERS))

    def explain_status(self, error: StatusError) -> ServerError:
        hint: AnyHint = ADDRESS_HINT if self._url.path.strip("/") else Hint("the path in {server} is usually /v1")
        if error.status in (401, 403):
            hint = self.suggest_key()
        elif error.status == 402:
            hint = "add credit to the account, and rerun to resume"
        elif 300 <= error.status < 400:
            hint = Hint("redirects are not followed, so give the final address as {server}")
        return ServerError(f"{self.address} returned {error}", hints=[hint])

    def explain_outage(self, failure: RetryableError) -> ServerError:
        cause = f"{self.address} has failed for {MAX_FAILING_SECONDS:g} s ({failure})"
        if failure.retry_after:
            cause = f"{self.address} returned {failure}, and asks to wait another {failure.retry_after:.0f} s"
        return ServerError(cause, hints=["once it works again, rerun to resume"])

    def suggest_key(self) -> AnyHint:
        hint = f"set {KEY_VARIABLE} to the server's key"
        if self._url.username is None:
            return hint
        return Hint("correct the login in {server}, or remove it and {}", hint)

    def _warn_about_wait(self, error: RetryableError, failing_seconds: float) -> None:
        retry_after = error.retry_after or 0.0
        is_brief = failing_seconds + retry_after <= WARN_AFTER_SECONDS
        if self._has_warned or is_brief or retry_after >= MAX_FAILING_SECONDS:  # the last ends the run with an error
            return
        self._has_warned = True
        if error.status == HTTPStatus.TOO_MANY_REQUESTS:
            log.warning("%s: %s; the run slows down to the server's quota", self.address, error)
        else:
            log.warning("%s: %s; retrying for up to %g s", self.address, error, MAX_FAILING_SECONDS)

    @property
    def _answer_marker(self) -> Path | None:
        """A file that every worker touches after an answer, because the workers share the server's quota."""
        if self.shared_folder is None:
            return None
        return self.shared_folder / f"{short_hash(self.address, 16)}.answered"

    def _record_answer(self) -> None:
        self._answered_at = time.monotonic()
        marker = self._answer_marker
        if marker is not None:
            with log_and_ignore(OSError, log, "Cannot write %s", marker):  # as on another machine of a Ray cluster
                marker.touch()
                os.utime(marker, (time.time(), time.time()))  # the file system may have another clock

    def _find_last_answer(self) -> float:
        """Return the `time.monotonic()` of the last answer that any worker of the run has received."""
        marker = self._answer_marker
        if marker is not None:
            with log_and_ignore(OSError, log, "No other worker's answer is known"):
                age_seconds = time.time() - marker.stat().st_mtime
                return max(self._answered_at, time.monotonic() - age_seconds)
        return self._answered_at

    def _read_reply(self, reply: HttpReply) -> Any:
        if reply.status != 200:
            raise self._to_error(reply.status, read_error_reason(reply.body), reply)
        if len(reply.body) > MAX_REPLY_BYTES:
            raise MediaError(f"{self.address}: the reply exceeds {MAX_REPLY_BYTES // 10**6} MB")
        try:
            document = json.loads(reply.body)
        except ValueError, RecursionError:
            text = self.quote(reply.body.decode(errors="replace"))
            raise MediaError(f"{self.address}: the reply is not JSON ({text})") from None
        embedded_error = find_embedded_error(document)
        if embedded_error is not None:
            status, reason = embedded_error
            raise self._to_error(status, reason, reply)
        if was_aborted(document):
            raise RetryableError("the server has aborted the request", reply.status)
        return document

    def _to_error(self, status: int, reason: str, reply: HttpReply) -> Exception:
        problem = format_http_status(status) + (f": {self.quote(reason)}" if reason else "")
        if is_retryable_status(status):
            return RetryableError(problem, status, reply.headers)
        return StatusError(problem, status)

    def _explain_connection_error(self, error: Exception) -> Exception:
        reason = self.quote(describe_os_error(error))
        if is_certificate_error(error):
            return ServerError(f"{self.address}: {reason}", hints=[CERTIFICATE_ADVICE])
        is_other_protocol = type(error) is http.client.BadStatusLine  # its subclass stands for a hang-up
        if self._was_reached or (is_connection_lost(error) and not is_other_protocol):
            return RetryableError(f"the connection failed ({reason})")
        return ServerError(f"{self.address} cannot be reached ({reason})", hints=[ADDRESS_HINT])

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
