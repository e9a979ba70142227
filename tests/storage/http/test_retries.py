"""Retry timing under rate limits."""

import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.mocks.servers import Clock
from video_features.storage.http.retries import Deadline, RetryableError, call_with_retries


def test_rate_limited_server_eventually_serves_every_request(monkeypatch: pytest.MonkeyPatch) -> None:
    """It rejects three out of four requests, for over 300 s in total."""
    clock, luck = Clock(monkeypatch), random.Random(0)

    def answer() -> str:
        if luck.random() < 0.75:
            raise RetryableError("429 Too Many Requests", 429, {"Retry-After": "1"})
        return "a video"

    def ask(number: int) -> str:
        return call_with_retries(answer, f"https://videos.invalid/{number}.mp4", (1.0, 3.0))

    with ThreadPoolExecutor(4) as threads:
        assert set(threads.map(ask, range(400))) == {"a video"}
    assert clock.waited > 300


def test_hub_ratelimit_header_is_honored(monkeypatch: pytest.MonkeyPatch) -> None:
    """The header is the example in the documentation of `huggingface_hub.utils.parse_ratelimit_headers`."""
    clock = Clock(monkeypatch)

    def answer() -> str:
        if clock.waited < 55:
            raise RetryableError("429 Too Many Requests", 429, {"RateLimit": '"api";r=0;t=55'})
        return "a file"

    assert call_with_retries(answer, "https://hub.invalid/a", (1.0,)) == "a file"
    assert 55 <= clock.waited <= 66.1


@pytest.mark.parametrize(("headers", "shortest", "longest"), [({}, 60, 62.4), ({"Retry-After": "40"}, 40, 48)])
def test_deadline_replaces_the_number_of_pauses(monkeypatch, headers, shortest, longest) -> None:
    """A second wait of 40 s would end after the deadline, so it does not begin."""
    clock = Clock(monkeypatch)

    def fail() -> None:
        raise RetryableError("503 Service Unavailable", 503, headers)

    with pytest.raises(RetryableError):
        call_with_retries(fail, "https://models.invalid/v1", (1.0, 2.0), deadline=Deadline(60))
    assert shortest <= clock.waited <= longest + 0.1
