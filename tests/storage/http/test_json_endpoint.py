"""A request to a model server leaves nothing open, however it ends."""

import gc
import sys
from urllib.parse import urlsplit

import pytest

from support.mocks.servers import serving
from video_features.storage.http.json_endpoint import send_request


def test_abandoned_request_prints_no_error_when_it_is_collected(monkeypatch):
    def give_up():
        error = KeyboardInterrupt()
        raise error  # this frame and the traceback form a cycle, as in a retry loop that keeps its last error

    gc.collect()
    ignored_errors = []
    monkeypatch.setattr(sys, "unraisablehook", lambda unraisable: ignored_errors.append(str(unraisable.exc_value)))
    with serving(lambda request: request.send(200, b"{}")) as (address, _), pytest.raises(KeyboardInterrupt):
        send_request(urlsplit(address), None, {}, send_seconds=5, on_wait=give_up)
    gc.collect()

    assert ignored_errors == []
