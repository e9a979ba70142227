"""The fields of a request beside its message, and the search for a form of them that a server accepts."""

import itertools
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

# Each server that can stop a model's thinking supports at least one of these.
THINKING_OFF = {"reasoning_effort": "none", "chat_template_kwargs": {"enable_thinking": False}}
THINKING_FIELD_CHOICES = (tuple(THINKING_OFF), ("reasoning_effort",), ("chat_template_kwargs",), ())
LIMIT_FIELDS = ("max_tokens", "max_completion_tokens")
TOP_LOGPROBS = 20  # the most that vLLM and Ollama return
FEW_TOP_LOGPROBS = 5  # the most that some services allow
MIN_TOKEN_LIMIT = 16  # the least that some services allow


class ReplySpec(NamedTuple):
    """What a feature needs of a reply."""

    max_tokens: int
    has_logprobs: bool = False


@dataclass(frozen=True)
class RequestForm:
    """One way to write a request. The defaults are the preferred way."""

    thinking_fields: tuple[str, ...] = THINKING_FIELD_CHOICES[0]
    limit_field: str = LIMIT_FIELDS[0]
    min_token_limit: int = 1
    top_logprobs: int = TOP_LOGPROBS
    has_temperature: bool = True

    def build_fields(self, spec: ReplySpec) -> dict[str, Any]:
        fields: dict[str, Any] = {name: THINKING_OFF[name] for name in self.thinking_fields}
        fields[self.limit_field] = max(spec.max_tokens, self.min_token_limit)
        if spec.has_logprobs:
            fields.update(logprobs=True, top_logprobs=self.top_logprobs)
        if self.has_temperature:
            fields["temperature"] = 0
        return fields


def find_accepted_form(is_accepted: Callable[[RequestForm], bool]) -> RequestForm | None:
    """Return the form that gives up least, after trying at most 18 forms.

    Leaving out a field can make a server refuse another: some allow a temperature or log probabilities only while
    thinking is off. So all 16 combinations of fields are candidates. They are tried with the two numbers that every
    server allows, and the preferred numbers are then restored one by one.
    """
    combinations = itertools.product((True, False), THINKING_FIELD_CHOICES, LIMIT_FIELDS)
    for has_temperature, thinking_fields, limit_field in combinations:
        form = RequestForm(thinking_fields, limit_field, MIN_TOKEN_LIMIT, FEW_TOP_LOGPROBS, has_temperature)
        if is_accepted(form):
            break
    else:
        return None
    with_more_logprobs = replace(form, top_logprobs=TOP_LOGPROBS)
    if is_accepted(with_more_logprobs):
        form = with_more_logprobs
    with_any_limit = replace(form, min_token_limit=1)
    if is_accepted(with_any_limit):
        form = with_any_limit
    return form
