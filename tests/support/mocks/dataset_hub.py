"""A fake Hugging Face Hub with one private dataset, for `huggingface_hub` to talk to."""

import base64
import hashlib
import json
import posixpath
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import PurePosixPath
from urllib.parse import parse_qs, unquote

import pytest
from huggingface_hub import HfFileSystem

from support.mocks.servers import Request, serving

NAME = "me/my-videos"


@dataclass
class Hub:
    """The dataset `me/my-videos`.

    Attributes:
        commits: (title, {path: content} of all files), latest first.
        refusals: The status codes for the next commits. 200 accepts one.
        retry_after: The `Retry-After` header of a refusal, in seconds, if any.
        uploaded: The paths in each commit.
    """

    commits: list[tuple[str, dict[str, bytes]]] = field(default_factory=lambda: [("initial commit", {})])
    refusals: list[int] = field(default_factory=list)
    retry_after: int | None = None
    uploaded: list[list[str]] = field(default_factory=list)

    @property
    def files(self) -> dict[str, bytes]:
        return self.commits[0][1]

    @property
    def card(self) -> str:
        return self.files["README.md"].decode()

    def edit(self, card: str, title: str = "Update README.md") -> None:
        """Commit another card, as a user does in the web editor."""
        self.commits.insert(0, (title, {**self.files, "README.md": card.encode()}))

    def answer(self, request: Request) -> None:
        path = unquote(request.path.partition("?")[0])
        if request.headers["Authorization"] != "Bearer hf_test":
            request.send(401, b"{}")
        elif "/resolve/" in path:
            self._resolve(request, *path.partition("/resolve/")[2].split("/", 1))
        elif "/tree/main" in path:
            self._list_tree(request, path.partition("/tree/main")[2].strip("/"))
        elif path.endswith("/commit/main") and self.refusals and (status := self.refusals.pop(0)) != 200:
            request.send(status, b"{}", **({} if self.retry_after is None else {"Retry_After": self.retry_after}))
        else:
            found = self._api(path, request.body)
            request.send(200, json.dumps(found).encode(), Content_Type="application/json")

    def _resolve(self, request: Request, revision: str, path: str) -> None:
        index = 0 if revision == "main" else len(self.commits) - int(revision, 16)
        content = self.commits[index][1].get(path)
        about = {"X_Repo_Commit": self._id(index)}
        if content is None:
            request.send(404, X_Error_Code="EntryNotFound", **about)
        elif "Range" in request.headers:
            request.send_part(content)
        else:
            request.send(200, content, ETag=f'"{_blob(content)}"', **about)

    def _list_entries(self) -> dict[str, dict[str, object]]:
        """Return the files and folders by path, as the Hub describes them."""
        entries: dict[str, dict[str, object]] = {}
        for path, content in self.files.items():
            for folder in map(str, PurePosixPath(path).parents[:-1]):
                entries[folder] = {"type": "directory", "oid": _blob(folder.encode()), "size": 0, "path": folder}
            entries[path] = {"type": "file", "oid": _blob(content), "size": len(content), "path": path}
        return entries

    def _list_tree(self, request: Request, folder: str) -> None:
        entries = self._list_entries()
        if "recursive=true" in request.path.lower():
            found = [entry for path, entry in entries.items() if not folder or path.startswith(f"{folder}/")]
        else:
            found = [entry for path, entry in entries.items() if posixpath.dirname(path) == folder]
        if found:
            request.send(200, json.dumps(found).encode(), Content_Type="application/json")
        else:
            request.send(404, X_Error_Code="EntryNotFound")

    def _api(self, path: str, body: bytes) -> object:
        if path == "/api/repos/create":
            assert "private" in body.decode()
            return {"url": f"https://huggingface.co/datasets/{NAME}", "name": NAME}
        if path.endswith("/paths-info/main"):
            entries = self._list_entries()
            return [entries[name] for name in parse_qs(body.decode())["paths"] if name in entries]
        if path.endswith("/preupload/main"):
            return {"files": [self._upload_mode(file["path"]) for file in json.loads(body)["files"]]}
        if path.endswith("/commit/main"):
            return self._commit([json.loads(line) for line in body.splitlines()])
        if path.endswith("/commits/main"):
            about = {"authors": [], "date": "2025-01-01T00:00:00.000Z", "message": ""}
            return [{"id": self._id(k), "title": title, **about} for k, (title, _) in enumerate(self.commits)]
        return {"sha": self._id(0), "id": NAME}

    def _upload_mode(self, path: str) -> dict[str, object]:
        found = {"oid": _blob(self.files[path])} if path in self.files else {}
        return {"path": path, "uploadMode": "regular", "shouldIgnore": False, **found}

    def _commit(self, lines: list[dict[str, dict[str, str]]]) -> object:
        files = {line["value"]["path"]: line["value"]["content"] for line in lines if "path" in line["value"]}
        new = {path: base64.b64decode(content) for path, content in files.items()}
        self.commits.insert(0, (lines[0]["value"]["summary"], {**self.files, **new}))
        self.uploaded.append(list(new))
        return {"commitUrl": f"https://huggingface.co/datasets/{NAME}/commit/1", "commitOid": "1", "success": True}

    def _id(self, index: int) -> str:
        return f"{len(self.commits) - index:040x}"


def _blob(content: bytes) -> str:
    """Return a file's Git blob hash."""
    return hashlib.sha1(b"blob %d\0%b" % (len(content), content)).hexdigest()


@contextmanager
def serve_fake_hub(monkeypatch: pytest.MonkeyPatch) -> Iterator[Hub]:
    """Serve a dataset, and let no request of `huggingface_hub` go anywhere else."""
    hub = Hub()
    with serving(hub.answer) as (address, _), monkeypatch.context() as patch:
        patch.setattr("huggingface_hub.constants.ENDPOINT", address)
        template = f"{address}/{{repo_id}}/resolve/{{revision}}/{{filename}}"  # the library sets it on import
        patch.setattr("huggingface_hub.constants.HUGGINGFACE_CO_URL_TEMPLATE", template)
        patch.setattr("huggingface_hub.constants.HF_HUB_DISABLE_XET", True)
        patch.setenv("HF_TOKEN", "hf_test")
        HfFileSystem.clear_instance_cache()  # an instance keeps its endpoint and its listings
        yield hub
