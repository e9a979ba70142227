"""The guard that keeps the other tests on this machine. No test here opens a socket: they raise audit events."""

import os
import subprocess
import sys

import pytest

from support.startup.network_guard import LOG_VARIABLE, find_outside_host


@pytest.mark.parametrize(
    ("event", "arguments", "host"),
    [
        ("socket.getaddrinfo", ("a.invalid", 80), "a.invalid"),
        ("socket.getaddrinfo", ("localhost", 80), None),
        ("socket.connect", (None, ("192.0.2.1", 80)), "192.0.2.1"),
        ("socket.connect", (None, ("::ffff:127.0.0.1", 80, 0, 0)), None),
        ("socket.connect", (None, "/tmp/socket"), None),
        ("socket.bind", (None, ("", 0)), ""),
        ("socket.bind", (None, ("127.0.0.1", 0)), None),
    ],
)
def test_hosts_beyond_loopback_are_recognized(event, arguments, host):
    assert find_outside_host(event, arguments) == host


def test_child_process_is_refused_and_logged(tmp_path):
    log = tmp_path / "attempts.log"
    code = "import sys; sys.audit('socket.getaddrinfo', 'a.invalid', 80)"
    environment = {**os.environ, LOG_VARIABLE: str(log)}
    child = subprocess.run([sys.executable, "-c", code], env=environment, capture_output=True, text=True)
    assert child.returncode == 1 and "PermissionError" in child.stderr
    assert "a.invalid" in log.read_text()
