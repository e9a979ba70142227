"""A server on loopback that speaks OpenAI's chat protocol, with replies in the form of vLLM's."""

import base64
import io
import json
import math
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

import numpy as np
from PIL import Image

from support.mocks.servers import Request, serving

TOKENS_PER_FRAME = 70


@dataclass
class Chat:
    """One request for a completion."""

    body: dict[str, Any]
    headers: dict[str, str]
    number: int  # counted from 1

    @property
    def parts(self) -> list[dict[str, Any]]:
        (message,) = self.body["messages"]
        return message["content"]

    @property
    def frames(self) -> list[Image.Image]:
        urls = [part["image_url"]["url"] for part in self.parts if part["type"] == "image_url"]
        return [Image.open(io.BytesIO(base64.b64decode(url.removeprefix("data:image/jpeg;base64,")))) for url in urls]

    @property
    def frame_numbers(self) -> list[int]:
        """The frames' numbers in a video of `gray_frames`."""
        return [round((np.mean(frame) - 16) / 6) for frame in self.frames]

    @property
    def prompt(self) -> str:
        return self.parts[-1]["text"]

    @property
    def is_check(self) -> bool:
        """Whether the first frame's image is left out, as when the client checks for dropped frames."""
        return self.parts[0]["type"] == self.parts[1]["type"] == "text"

    @property
    def is_probe(self) -> bool:
        """Whether the only image is the client's gray one, which has no time before it."""
        return self.parts[0]["type"] == "image_url"

    @property
    def fields(self) -> dict[str, Any]:
        return {name: value for name, value in self.body.items() if name not in ("model", "messages")}


@dataclass
class ChatServer:
    """Describes each frame by its number.

    Attributes:
        intercept: Called with each request for a completion. It may wait, or reply by itself and return True.
        edit: May change a completion before it is sent.
        max_frames: The model sees only this many of the last frames, as with Ollama.
        list_models: May replace the reply to `/models`, by sending its own and returning True.
    """

    models: list[str] = field(default_factory=lambda: ["mock"])
    top_tokens: dict[str, float] = field(default_factory=lambda: {" Yes": 0.5, "No": 0.2, "yes": 0.1, " The": 0.2})
    max_frames: int = 1000
    intercept: Callable[[Chat, Request], object] = lambda chat, request: None
    edit: Callable[[dict[str, Any]], object] = lambda completion: None
    list_models: Callable[[Request], object] = lambda request: None
    address: str = ""
    chats: list[Chat] = field(default_factory=list)
    lock: threading.Lock = field(default_factory=threading.Lock)

    @property
    def questions(self) -> list[Chat]:
        return [chat for chat in self.chats if not chat.is_check and not chat.is_probe]

    @property
    def probes(self) -> list[Chat]:
        return [chat for chat in self.chats if chat.is_probe]

    def answer(self, request: Request) -> None:
        if request.path == "/v1/models":
            if self.list_models(request) is not True:
                send_json(request, {"data": [{"id": name, "object": "model"} for name in self.models]})
            return
        if request.path != "/v1/chat/completions":
            send_json(request, {"detail": "Not Found"}, 404)
            return
        with self.lock:
            chat = Chat(json.loads(request.body), dict(request.headers), len(self.chats) + 1)
            self.chats.append(chat)
        if self.intercept(chat, request) is not True:
            completion = self._complete(chat)
            self.edit(completion)
            send_json(request, completion)

    def _complete(self, chat: Chat) -> dict[str, Any]:
        seen = chat.frame_numbers[-self.max_frames :]
        message = {"role": "assistant", "content": " ".join(map(str, seen)) or "nothing", "refusal": None}
        choice = {"index": 0, "message": message, "logprobs": None, "finish_reason": "stop"}
        if chat.body.get("logprobs"):
            top = [{"token": token, "logprob": math.log(p), "bytes": None} for token, p in self.top_tokens.items()]
            choice["logprobs"] = {"content": [{**top[0], "top_logprobs": top}]}
        usage = {"prompt_tokens": 20 + TOKENS_PER_FRAME * len(seen), "completion_tokens": 1}
        return {"object": "chat.completion", "model": self.models[0], "choices": [choice], "usage": usage}


def send_json(request: Request, document: object, status: int = 200, **headers: Any) -> bool:
    request.send(status, json.dumps(document).encode(), Content_Type="application/json", **headers)
    return True


def send_error(request: Request, status: int, message: str, **headers: Any) -> bool:
    return send_json(request, {"error": {"message": message, "type": "Error", "code": status}}, status, **headers)


@contextmanager
def serving_chats(**fields: Any) -> Iterator[ChatServer]:
    server = ChatServer(**fields)
    with serving(server.answer) as (origin, _):
        server.address = f"{origin}/v1"
        yield server
