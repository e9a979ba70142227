"""The messages and replies of OpenAI's chat protocol."""

import base64
import io
import json
import math
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from PIL import Image

COMPLETIONS_PATH = "chat/completions"
REFUSAL_STATUSES = (400, 403, 413, 422)
JPEG_QUALITY = 90

Content = Sequence[Mapping[str, Any]]  # the parts of one message


@dataclass(frozen=True)
class Completion:
    """What this package uses of a reply.

    Attributes:
        model: The name that the reply gives its model, or "".
        refusal: Why the model has declined to answer, or "".
        has_thoughts: Whether the reply reports thoughts beside its text.
        top_tokens: The likeliest first tokens and their probabilities. Empty unless they were requested and sent.
        prompt_tokens: The length of the prompt that the model has seen, if the server reports it.
        num_reconnects: How often the connection had been lost when the request was sent.
    """

    model: str
    text: str
    finish_reason: str
    refusal: str
    has_thoughts: bool
    top_tokens: list[tuple[str, float]]
    prompt_tokens: int | None
    num_reconnects: int = 0


def to_text_part(text: str) -> dict[str, Any]:
    return {"type": "text", "text": text}


def to_image_part(image: Image.Image) -> dict[str, Any]:
    file = io.BytesIO()
    image.save(file, "JPEG", quality=JPEG_QUALITY)
    url = f"data:image/jpeg;base64,{base64.b64encode(file.getvalue()).decode()}"
    return {"type": "image_url", "image_url": {"url": url}}


def create_gray_frames() -> Content:
    return [to_image_part(Image.new("RGB", (64, 64), "gray"))]


def build_request_body(model_name: str, frames: Content, prompt: str, fields: Mapping[str, Any]) -> bytes:
    messages = [{"role": "user", "content": [*frames, to_text_part(prompt)]}]
    return json.dumps({"model": model_name, "messages": messages, **fields}).encode()


def parse_completion(document: Any, quote: Callable[[str], str]) -> Completion:
    """Raises LookupError, TypeError, ValueError, AttributeError or OverflowError if the reply is malformed."""
    choice = document["choices"][0]
    finish_reason = str(choice.get("finish_reason") or "")
    is_filtered = finish_reason.lower().startswith("content_filter")  # also as in "content_filter: OTHER"
    message = choice.get("message")
    if message is None and (is_filtered or finish_reason == "length"):  # some services omit an empty message
        message = {}
    content = message.get("content") or ""
    parts = content if isinstance(content, list) else [to_text_part(content)]
    text = _join_parts(parts, "text")
    refusal = message.get("refusal") or _join_parts(parts, "refusal") or (finish_reason if is_filtered else "")
    usage = document.get("usage") or {}
    thought_tokens = (usage.get("completion_tokens_details") or {}).get("reasoning_tokens")
    thoughts = str(message.get("reasoning") or message.get("reasoning_content") or "").strip()
    has_thinking_part = any(part["type"] in ("thinking", "reasoning") for part in parts)
    return Completion(
        model=quote(str(document.get("model") or "")),
        text=text.encode(errors="replace").decode(),  # JSON allows half of a surrogate pair
        finish_reason=finish_reason,
        refusal=quote(refusal),
        has_thoughts=bool(thought_tokens or thoughts or has_thinking_part),
        top_tokens=_parse_top_tokens(choice),
        prompt_tokens=int(usage.get("prompt_tokens") or 0) or None,
    )


def _join_parts(parts: Content, kind: str) -> str:
    """Return the text of the parts of one type. A part keeps its text under the name of its type."""
    return "".join(part[kind] for part in parts if part["type"] == kind)


def _parse_top_tokens(choice: Any) -> list[tuple[str, float]]:
    tokens = (choice.get("logprobs") or {}).get("content")
    if not tokens:
        return []
    top_tokens = []
    for entry in tokens[0].get("top_logprobs") or ():
        log_probability = -math.inf if entry["logprob"] is None else float(entry["logprob"])  # JSON has no infinity
        if not log_probability <= 1e-3:  # also true for NaN
            raise ValueError
        top_tokens.append((entry["token"].strip(), math.exp(log_probability)))
    return top_tokens


def read_error_reason(body: bytes) -> str:
    """Return the explanation in an error's body. Servers differ in where they put it."""
    reason: Any = body.decode(errors="replace")
    with suppress(ValueError, RecursionError):
        reason = json.loads(reason)
    if isinstance(reason, list) and len(reason) == 1:
        reason = reason[0]
    for key in ("error", "message", "detail"):
        if isinstance(reason, dict) and reason.get(key):
            reason = reason[key]
    return str(reason).strip()


def find_embedded_error(document: Any) -> tuple[int, str] | None:
    """Return the status and the reason of an error inside a reply, as from a gateway that has already sent 200."""
    if isinstance(document, list) and len(document) == 1:
        document = document[0]
    errors = [document]
    with suppress(LookupError, TypeError):
        errors.append(document["error"])
    with suppress(LookupError, TypeError):
        errors.append(document["choices"][0]["error"])
    for error in errors:
        with suppress(LookupError, TypeError, ValueError, OverflowError):  # no error, or its code is no number
            status = int(error["code"])
            if 400 <= status < 600:
                return status, str(error.get("message") or "")
    return None


def was_aborted(document: Any) -> bool:
    """Return whether a reply has the status 200, but only a part of its text, as when SGLang or vLLM shuts down."""
    with suppress(LookupError, TypeError):
        return document["choices"][0]["finish_reason"] in ("abort", "error")
    return False
