"""Chooses one of a server's models, and checks that the same model writes all replies of a run."""

import difflib
import logging
import threading
from http import HTTPStatus
from typing import Any

from ...errors import MediaError, ServerError, SettingsError
from ...messages import Hint, either
from ...storage.atomic_write import short_hash
from ...storage.http.retries import RetryableError
from .chat_protocol import COMPLETIONS_PATH, build_request_body, create_gray_frames
from .request_form import LIMIT_FIELDS, MIN_TOKEN_LIMIT
from .server_connection import ADDRESS_HINT, ServerConnection, ServerReply, StatusError

log = logging.getLogger(__name__)

NO_LIST_STATUSES = (404, 405, 501)
MAX_SHOWN_NAMES = 5
ABSENT_NAME = "video-features-no-such-model"
ABSENT_NAME_ATTEMPTS = 3


class _NameRefusedError(Exception):
    """The server does not answer under a name. The text says how it has refused."""


class ServedModel:
    """The model of the requested name or, for "", the server's only model.

    Attributes:
        name: The name that requests and outputs use. Replies may have another, such as one with a date.
        reply_name: The name in the replies. Empty before the first reply, and if the server sends none.
    """

    def __init__(self, connection: ServerConnection, requested: str) -> None:
        self._connection = connection
        self._requested = requested
        self._lock = threading.Lock()
        self.reply_name = ""
        self._other_reply_name = ""
        self._has_saved_outputs = False
        self._num_checked_reconnects = 0
        self._is_unlisted = False
        self.name = self._select()

    def check_is_listed(self, reply: ServerReply) -> None:
        """Raise ServerError if the server has restarted without the model. llama-server answers to any name.

        The list is read only after a lost connection, and then until it has the model.
        """
        num_reconnects = self._connection.num_reconnects
        if num_reconnects == self._num_checked_reconnects:
            return
        was_sent_before_the_loss = reply.num_reconnects <= self._num_checked_reconnects
        if was_sent_before_the_loss and self._is_server_down():  # it has finished its requests while shutting down
            return
        names = self._list_names()
        is_missing = names is not None and self.name not in names
        if is_missing and not (self._is_unlisted and self._explain_unserved(names or []) is None):
            cause = f"{self._connection.address} no longer serves {self.name}"
            raise ServerError(cause, hints=["restart it with that model"])
        self._num_checked_reconnects = num_reconnects

    def expect(self, reply_name: str) -> None:
        """Accept only replies from the model that has written the saved outputs."""
        self.reply_name = reply_name
        self._has_saved_outputs = True

    def check_reply(self, reply_name: str) -> None:
        """Raise ServerError if a reply names another model than the run's first reply."""
        if not reply_name:
            return
        with self._lock:
            if not self.reply_name:
                # A later worker may find another listed name, and another feature may request it in another way.
                first_name = self._agree_with_workers(self._requested, reply_name)
                self.reply_name = self._agree_with_workers(self.name, first_name)
        if reply_name != self.reply_name:
            self._other_reply_name = reply_name
            self.raise_if_changed()

    def raise_if_changed(self) -> None:
        if not self._other_reply_name:
            return
        change = f"from {self.reply_name} to {self._other_reply_name}"
        when = "since it wrote the saved outputs" if self._has_saved_outputs else "during the run"
        resume = "once it serves only the first model, rerun to resume"
        raise ServerError(
            f"{self._connection.address} has changed its model {when}, {change}",
            hints=[either(resume, Hint("set {overwrite} to replace the outputs", overwrite=True))],
        )

    def _is_server_down(self) -> bool:
        try:
            self._connection.send_once("models", None)
        except (StatusError, MediaError) as error:
            log.debug("The server answers, but not with a list of models: %s", error)
        except RetryableError as error:
            log.debug("The server sends no list of models: %s", error)
            return error.status is None or error.status >= 500  # a server that limits the rate is up
        except ServerError as error:
            log.debug("The server is down: %s", error)
            return True
        return False

    def _agree_with_workers(self, model_name: str, reply_name: str) -> str:
        """Return the name in the first reply for this model in any worker. Each worker appends a line to one file.

        A worker that starts after a change of the model could not notice it by itself.
        """
        folder = self._connection.shared_folder
        if folder is None:
            return reply_name
        path = folder / short_hash(f"{self._connection.address} {model_name}", 16)
        try:
            with path.open("a", encoding="utf-8") as file:
                file.write(f"{reply_name}\n")
            return path.read_text(encoding="utf-8").partition("\n")[0]
        except OSError as error:  # as on another machine of a Ray cluster
            log.debug("The served model is not compared with that of other workers: %s", error)
            return reply_name

    def _select(self) -> str:
        names = self._list_names()
        if names is None or self._requested in names:
            return self._requested
        address, quote = self._connection.address, self._connection.quote
        if not self._requested and len(names) == 1:
            return names[0]
        if f"{self._requested}:latest" in names:  # Ollama's default tag
            return f"{self._requested}:latest"
        refusal = self._explain_unserved(names) if self._requested else ""
        if refusal is None:
            self._is_unlisted = True
            return self._requested
        if not names:
            raise ServerError(f"{address} lists no model", hints=["load one into the server"])
        problem = "has several models; it lists"
        if self._requested:
            problem = f"has no model named {self._requested} ({refusal}); the closest that it lists:"
            names = _find_closest(self._requested, names)
        hint = Hint("choose one, as in {model_name}", model_name=quote(names[0]))
        raise SettingsError(f"{address} {problem} {quote(', '.join(names))}", hints=[hint])

    def _explain_unserved(self, listed: list[str]) -> str | None:
        """Return why the requested name selects no model, or None if it does, as `NAME:nitro` or an Azure deployment.

        An answer alone proves nothing: llama-server answers to any name with its only model, and may repeat the name.
        """
        try:
            reply_name = self._request_reply_name(self._requested)
        except _NameRefusedError as error:
            return str(error)
        except RetryableError as error:
            hints = []
            if listed and error.status is not None and error.status >= 500:
                closest = self._connection.quote(_find_closest(self._requested, listed)[0])
                hints.append(Hint("if it only lacks this model, choose one, as in {model_name}", model_name=closest))
            raise ServerError(self._connection.explain_outage(error), hints=hints) from None
        base_name = self._requested.rpartition(":")[0] or self._requested
        if reply_name in (self._requested, base_name) and len(listed) > 1:
            return None
        try:
            self._request_reply_name(ABSENT_NAME)
        except _NameRefusedError:
            return None
        except RetryableError as error:
            raise self._connection.explain_outage(error) from None
        return "it answers to any name"

    def _request_reply_name(self, name: str) -> str:
        """Send the gray image under a name, and return the reply's `model`.

        Raises _NameRefusedError, or RetryableError if the retries have failed.
        """
        connection = self._connection
        refusal = ""
        for limit_field in LIMIT_FIELDS:
            body = build_request_body(name, create_gray_frames(), "Say OK.", {limit_field: MIN_TOKEN_LIMIT})
            try:
                if name == ABSENT_NAME:
                    reply = self._send_absent_name(body)
                else:
                    reply = connection.send(COMPLETIONS_PATH, body).document
            except StatusError as error:
                if error.status == HTTPStatus.PAYMENT_REQUIRED:
                    raise connection.explain_status(error) from None
                log.debug("A request for %s with %s is refused: %s", name, limit_field, error)
                refusal = refusal or f"a request returned {error}"
            except MediaError as error:
                raise ServerError(error, hints=[ADDRESS_HINT]) from None
            else:
                if not isinstance(reply, dict) or "choices" not in reply:
                    raise _NameRefusedError("its reply is no chat completion")
                return str(reply.get("model") or "")
        raise _NameRefusedError(refusal)

    def _send_absent_name(self, body: bytes) -> Any:
        """Like `send`, but raise _NameRefusedError if HTTP 5xx recurs while the requested name is answered.

        Some gateways refuse an unknown model that way, and retrying for minutes would delay each of their runs.
        """
        connection = self._connection
        for attempt in range(ABSENT_NAME_ATTEMPTS):
            if attempt > 0:
                self._request_reply_name(self._requested)  # waits until an outage is over
            try:
                return connection.send_once(COMPLETIONS_PATH, body, connection.max_silence_seconds)
            except RetryableError as error:
                log.debug("Retrying a request for %s: %s", ABSENT_NAME, error)
                if error.status is None or error.status < 500:
                    return connection.send(COMPLETIONS_PATH, body).document
        raise _NameRefusedError("its requests keep failing")

    def _list_names(self) -> list[str] | None:
        """Return None if the server has no list, and the user has named the model."""
        connection = self._connection
        try:
            reply = connection.send("models").document
            models = reply if isinstance(reply, list) else reply["data"]
            names = [model["id"] for model in models or ()]  # Ollama sends null for an empty list
            if not all(isinstance(name, str) and name for name in names):
                raise TypeError
        except StatusError as error:
            if error.status not in NO_LIST_STATUSES:
                raise connection.explain_status(error) from None
            if self._requested:
                log.debug("Continuing without a list of models: %s", error)
                return None
            hint = Hint("if it only has no list of models, give {model_name}")
            raise ServerError(connection.explain_status(error), hints=[hint]) from None
        except RetryableError as error:
            raise connection.explain_outage(error) from None
        except MediaError as error:
            raise ServerError(error, hints=[ADDRESS_HINT]) from None
        except LookupError, TypeError:
            raise ServerError(f"{connection.address}: the reply is no list of models", hints=[ADDRESS_HINT]) from None
        return list(dict.fromkeys(names))


def _find_closest(requested: str, names: list[str]) -> list[str]:
    """Return the most similar names. Those that contain the requested name come first, such as `models/NAME`."""
    containing = sorted((name for name in names if requested.casefold() in name.casefold()), key=len)
    similar = difflib.get_close_matches(requested, names, n=MAX_SHOWN_NAMES, cutoff=0)
    return list(dict.fromkeys([*containing, *similar]))[:MAX_SHOWN_NAMES]
