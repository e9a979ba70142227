"""A mock of the Hugging Face Hub that serves one model repository."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import unquote

import pytest

from support.servers import Request, serving


@dataclass
class Hub:
    """The HTTP interface of the Hugging Face Hub, with one repository.

    Attributes:
        commits: {commit: {name: content}}, the latest last
        refs: {branch, tag or pull request: commit}; `main` is the latest commit
        refused: names of files that are not sent
        busy: the status codes with which the next downloads are answered
        accepted_tokens: for a gated repository, the tokens of the accounts that have accepted its license
        log: the requests as (method, path)
    """

    commits: dict[str, dict[str, bytes]]
    refs: dict[str, str] = field(default_factory=dict)
    repository: str = "org/net"
    refused: set[str] = field(default_factory=set)
    busy: list[int] = field(default_factory=list)
    log: list[tuple[str, str]] = field(default_factory=list)
    accepted_tokens: set[str] | None = None

    def answer(self, request: Request) -> None:
        revision, _, name = request.path.removeprefix(f"/{self.repository}/resolve/").partition("/")
        commit = {"main": list(self.commits)[-1], **self.refs}.get(unquote(revision), revision)
        content = self.commits.get(commit, {}).get(name)
        token = request.headers.get("Authorization", "").removeprefix("Bearer ")
        if "/resolve/" in request.path and not request.path.startswith(f"/{self.repository}/"):
            request.send(401, X_Error_Code="RepoNotFound")
        elif self.accepted_tokens is not None and token not in self.accepted_tokens:
            self._refuse_as_gated(request, is_logged_in=bool(token))
        elif commit not in self.commits:
            request.send(404, X_Error_Code="RevisionNotFound")
        elif content is None:
            request.send(404, X_Error_Code="EntryNotFound", X_Repo_Commit=commit)
        elif name in self.refused and request.command == "GET":
            request.send(403)
        elif self.busy and request.command == "GET":
            request.send(self.busy.pop(0), Retry_After=40)
        else:
            request.send(200, content, ETag=f'"{hashlib.sha256(content).hexdigest()}"', X_Repo_Commit=commit)

    def _refuse_as_gated(self, request: Request, *, is_logged_in: bool) -> None:
        """Answer as the Hub does. `hf_raise_for_status` recognizes a gate by the error code, not by the status."""
        status, reason = 401, ". You must have access to it and be authenticated to access it. Please log in."
        if is_logged_in:
            status, reason = 403, " and you are not in the authorized list."
        message = f"Access to model {self.repository} is restricted{reason}"
        request.send(status, message.encode(), X_Error_Code="GatedRepo", X_Error_Message=message)

    def asked(self) -> list[str]:
        """Return the requests for files since the last call, as METHOD REVISION/NAME."""
        found = [(method, path.partition(f"/{self.repository}/resolve/")[2]) for method, path in self.log]
        self.log.clear()
        return [f"{method} {path}" for method, path in found if path]


def files_in(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in folder.iterdir()}


@contextmanager
def serving_hub(hub: Hub, cache: Path) -> Iterator[Hub]:
    """Direct `huggingface_hub` to the mock, with an empty cache."""
    with serving(hub.answer) as (address, hub.log), pytest.MonkeyPatch.context() as patch:
        patch.setattr("huggingface_hub.constants.HF_HUB_CACHE", str(cache))
        patch.setattr("huggingface_hub.constants.ENDPOINT", address)
        template = address + "/{repo_id}/resolve/{revision}/{filename}"
        patch.setattr("huggingface_hub.constants.HUGGINGFACE_CO_URL_TEMPLATE", template)
        yield hub
