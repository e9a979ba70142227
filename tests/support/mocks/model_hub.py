"""A mock of the Hugging Face Hub that serves one model repository.

As the real one, it redirects for every file: to a signed URL on another host for those in Git LFS, and to
`/api/resolve-cache` for the others. `huggingface_hub` parses the headers in `file_download.py` and `utils/_http.py`.
"""

import hashlib
import time
from collections.abc import Callable, Container, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from urllib.parse import parse_qsl, unquote, urlencode, urlsplit

import pytest

from support.mocks.servers import Request, serving

ANONYMOUS_WARNING = "You are sending unauthenticated requests to the HF Hub."
LFS_SUFFIXES = (".bin", ".model", ".npz", ".pt", ".pth", ".safetensors")
QUOTA = 3000  # requests per window, without a token
RESOLVE_CACHE = "/api/resolve-cache/models/"
RESET_SECONDS = 55  # until the next window of the rate limit
SIGNATURE = "s3cr3t"


@dataclass
class Hub:
    """The HTTP interface of the Hugging Face Hub, with one repository.

    Attributes:
        commits: {commit: {name: content}}, the latest last
        refs: {branch, tag or pull request: commit}; `main` is the latest commit
        refused: names of files that are not sent
        busy: the status codes with which the next downloads are answered
        accepted_tokens: for a gated repository, the tokens of the accounts that have accepted its license
        former_names: names from which the repository was renamed
        quota: how many more requests are answered; the others get 429 until the window ends, by `clock`
        outage: a status code for all requests
        log: the requests for files as (method, REVISION/NAME); one that follows a redirect counts if it is a GET
    """

    commits: dict[str, dict[str, bytes]]
    refs: dict[str, str] = field(default_factory=dict)
    repository: str = "org/net"
    refused: set[str] = field(default_factory=set)
    busy: list[int] = field(default_factory=list)
    log: list[tuple[str, str]] = field(default_factory=list)
    accepted_tokens: set[str] | None = None
    former_names: Container[str] = ()
    quota: int = QUOTA
    clock: Callable[[], float] = time.monotonic
    outage: int | None = None
    cdn: str = ""
    _reset_time: float | None = None

    def answer(self, request: Request) -> None:
        """Answer a request to the Hub itself."""
        if request.path.startswith(RESOLVE_CACHE):
            self.send_file(request)
            return
        repository, is_file, location = request.path.removeprefix("/").partition("/resolve/")
        if not is_file:
            request.send(404)
            return
        self.log.append((request.command, location))
        revision, _, name = location.partition("/")
        commit = {"main": list(self.commits)[-1], **self.refs}.get(unquote(revision), revision)
        token = request.headers.get("Authorization", "").removeprefix("Bearer ")
        is_limited = not self._use_quota()
        send = partial(request.send, **self._get_common_headers(is_logged_in=bool(token)))
        if is_limited:
            send(429)
        elif self.outage is not None:
            send(self.outage)
        elif repository in self.former_names:
            send(307, Location=f"/{self.repository}/resolve/{location}")
        elif repository != self.repository:
            send(401, X_Error_Code="RepoNotFound")
        elif self.accepted_tokens is not None and token not in self.accepted_tokens:
            self._refuse_as_gated(request, is_logged_in=bool(token))
        elif commit not in self.commits:
            send(404, X_Error_Code="RevisionNotFound")
        elif name not in self.commits[commit]:
            send(404, X_Error_Code="EntryNotFound", X_Repo_Commit=commit)
        else:
            content = self.commits[commit][name]
            query = urlencode({"commit": commit, "location": location})
            linked = {"X_Repo_Commit": commit, "X_Linked_ETag": _get_etag(name, content)}
            if name.endswith(LFS_SUFFIXES):
                url = f"{self.cdn}/{name}?{query}&Signature={SIGNATURE}"
                send(302, b"Found", Location=url, X_Linked_Size=len(content), **linked)
            else:
                url = f"{RESOLVE_CACHE}{self.repository}/{commit}/{name}?{query}"
                send(307, b"Temporary Redirect", Location=url, **linked)

    def send_file(self, request: Request) -> None:
        """Answer a request for the target of a redirect."""
        query = dict(parse_qsl(urlsplit(request.path).query))
        commit, name = query["commit"], query["location"].partition("/")[2]
        content = self.commits[commit][name]
        if request.command == "GET":
            self.log.append(("GET", query["location"]))
        if name in self.refused and request.command == "GET":
            request.send(403)
        elif self.busy and request.command == "GET":
            request.send(self.busy.pop(0), Retry_After=40)
        else:
            request.send(200, content, ETag=_get_etag(name, content), X_Repo_Commit=commit)

    def _use_quota(self) -> bool:
        """Count a request, and return whether the rate limit allows it."""
        if self.quota == 0:
            if self._reset_time is None:
                self._reset_time = self.clock() + RESET_SECONDS
            if self.clock() < self._reset_time:
                return False
            self.quota, self._reset_time = QUOTA, None
        self.quota -= 1
        return True

    def _get_common_headers(self, *, is_logged_in: bool) -> dict[str, str]:
        headers = {
            "RateLimit": f'"resolvers";r={self.quota};t={RESET_SECONDS}',
            "RateLimit_Policy": f'"fixed window";"resolvers";q={QUOTA};w=300',
        }
        if not is_logged_in:
            headers["X_HF_Warning"] = f"unauthenticated; Warning: {ANONYMOUS_WARNING}"
        return headers

    def _refuse_as_gated(self, request: Request, *, is_logged_in: bool) -> None:
        """Answer as the Hub does. `hf_raise_for_status` recognizes a gate by the error code, not by the status."""
        status, reason = 401, ". You must have access to it and be authenticated to access it. Please log in."
        if is_logged_in:
            status, reason = 403, " and you are not in the authorized list."
        message = f"Access to model {self.repository} is restricted{reason}"
        request.send(status, message.encode(), X_Error_Code="GatedRepo", X_Error_Message=message)

    def asked(self) -> list[str]:
        """Return the requests for files since the last call, as METHOD REVISION/NAME."""
        found = [f"{method} {location}" for method, location in self.log]
        self.log.clear()
        return found


def _get_etag(name: str, content: bytes) -> str:
    """Return the SHA-256 of a file in Git LFS, or else git's blob ID."""
    if name.endswith(LFS_SUFFIXES):
        return f'"{hashlib.sha256(content).hexdigest()}"'
    blob = b"blob %d\0%b" % (len(content), content)
    return f'"{hashlib.sha1(blob).hexdigest()}"'


def files_in(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in folder.iterdir()}


@contextmanager
def serving_hub(hub: Hub, cache: Path) -> Iterator[Hub]:
    """Direct `huggingface_hub` to the mock, with an empty cache, in this process and in new ones."""
    with (
        serving(hub.answer) as (address, _),
        serving(hub.send_file) as (hub.cdn, _),
        pytest.MonkeyPatch.context() as patch,
    ):
        patch.setenv("HF_ENDPOINT", address)
        patch.setenv("HF_HUB_CACHE", str(cache))
        patch.setattr("huggingface_hub.utils._http._WARNED_TOPICS", set(), raising=False)
        patch.setattr("huggingface_hub.constants.HF_HUB_CACHE", str(cache))
        patch.setattr("huggingface_hub.constants.ENDPOINT", address)
        template = address + "/{repo_id}/resolve/{revision}/{filename}"
        patch.setattr("huggingface_hub.constants.HUGGINGFACE_CO_URL_TEMPLATE", template)
        yield hub
