"""Refuses lookups, connections and listening sockets beyond loopback, and logs them so that the test fails.

conftest.py imports this module, and child processes import it through sitecustomize.py. The guard is active
while the environment names a log file. It sees Python's sockets. `make test-offline` also confines native code, such
as the lookup within `socket.connect`, and children with another PYTHONPATH.
"""

import gc
import ipaddress
import os
import sys

LOG_VARIABLE = "TEST_NETWORK_LOG"
LOOKUPS = ("socket.getaddrinfo", "socket.gethostbyname")
ADDRESSED = ("socket.bind", "socket.connect", "socket.sendto", "socket.sendmsg")


def parse_address(host):
    """Return the IP address that `host` spells, or None for a name."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return None
    return getattr(address, "ipv4_mapped", None) or address


def is_loopback(host):
    address = parse_address(host)
    return host == "localhost" if address is None else address.is_loopback


def find_outside_host(event, arguments):
    """Return the host beyond loopback that an audit event is about, or None."""
    if event in LOOKUPS:
        host = None if arguments[0] is None else os.fsdecode(arguments[0])
        if not host or parse_address(host) is not None:  # no name server is asked
            return None
    elif event == "socket.gethostbyaddr":
        host = arguments[0]
    elif event == "socket.getnameinfo":
        host = arguments[0][0]
    elif event in ADDRESSED and isinstance(arguments[1], tuple):  # a Unix socket has a path instead
        host = arguments[1][0]
    else:
        return None
    return None if is_loopback(host) else host


def refuse_outside_hosts(event, arguments):
    if not event.startswith("socket.") or LOG_VARIABLE not in os.environ:
        return
    host = find_outside_host(event, arguments)
    if host is None:
        return
    caller = sys._getframe(1)
    attempt = f"{event}({host!r}) at {caller.f_code.co_filename}:{caller.f_lineno}"
    with open(os.environ[LOG_VARIABLE], "a", encoding="utf-8") as log:  # noqa: PTH123, as pathlib imports slowly
        print(attempt, file=log)
    raise PermissionError(f"tests stay on this machine: {attempt}")


sys.addaudithook(refuse_outside_hosts)

# Set here because every process of the suite runs this module first. With Python's default, garbage collection takes a
# sixth of the time of importing PyTorch.
gc.set_threshold(50_000)
