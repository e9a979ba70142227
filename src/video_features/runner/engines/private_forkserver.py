"""A fork server for this package's workers alone. Windows cannot import this module.

`multiprocessing` has one fork server per program, and since Python 3.14, a `Pool` or a `DataLoader` on Linux uses it by
default. Their processes would inherit our preloaded modules and blocked signals, so we run a second server.
"""

import os
import re
import tempfile
import threading
from multiprocessing import context, forkserver, popen_forkserver, spawn, util
from multiprocessing.reduction import ForkingPickler
from typing import Any

from ..._utils.process import on_fork

# The variables that Python and the preloaded libraries read only once, while the server starts.
STARTUP_VARIABLES = re.compile(
    r"(PYTHON|PYTORCH_|TORCH_(?!HOME)|ATEN_|OMP_|GOMP_|MKL_|OPENBLAS_|ONEDNN_|DNNL_|OPENVINO_|OV_|NPY_|PILLOW_|TQDM_"
    r"|MALLOC_|LC_).*|GLIBC_TUNABLES|LD_PRELOAD|LANG|TZ"
)


class _Server(forkserver.ForkServer):
    """A fork server that is replaced when the program changes one of the `STARTUP_VARIABLES`."""

    def __init__(self) -> None:
        super().__init__()
        self.startup_variables = _read_startup_variables()


def _read_startup_variables() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if STARTUP_VARIABLES.fullmatch(name)}


_server = _Server()


def ensure_running(preload: list[str]) -> None:
    """Start a server that imports these modules, unless a server with the current environment is running."""
    global _server
    if _server.startup_variables != _read_startup_variables():
        outdated: Any = _server
        _server = _Server()
        # Stopping waits for the server's workers, which may belong to a run in another thread.
        threading.Thread(target=outdated._stop, name="stop fork server", daemon=True).start()
    _server.set_forkserver_preload(preload)
    _server.ensure_running()


def _forget_server() -> None:
    """Give a forked process a server of its own. Only the parent of a server can check whether it is still running."""
    global _server
    _server = _Server()


on_fork(in_child=_forget_server)


class _CurrentEnvironment:
    """Gives the process that unpickles it the environment variables of the process that has pickled it."""

    def __reduce__(self) -> tuple[Any, ...]:
        return _replace_environment, (dict(os.environ),)


def _replace_environment(variables: dict[str, str]) -> None:
    os.environ.clear()
    os.environ.update(variables)
    tempfile.tempdir = None  # importing PyTorch has cached the server's TMPDIR


class _Popen(popen_forkserver.Popen):
    _fds: list[int]

    def _launch(self, process: PrivateForkServerProcess) -> None:
        # The worker unpickles this first, so the user's main module already sees the environment when it is imported.
        preparation = spawn.get_preparation_data(process.name) | {"environment": _CurrentEnvironment()}
        context.set_spawning_popen(self)  # pickling a pipe then adds its descriptor to `_fds`
        try:
            request = b"".join(ForkingPickler.dumps(part) for part in (preparation, process))
        finally:
            context.set_spawning_popen(None)
        self.sentinel, request_fd = _server.connect_to_new_process(self._fds)
        # `request_fd` stays open, because the worker takes its closing for the death of its parent.
        self.finalizer = util.Finalize(self, util.close_fds, (request_fd, self.sentinel))  # type: ignore[attr-defined]
        with open(request_fd, "wb", closefd=False) as pipe:
            pipe.write(request)
        self.pid = forkserver.read_signed(self.sentinel)


class PrivateForkServerProcess(context.ForkServerProcess):
    """A process that forks from our server, with the program's current environment and working folder."""

    _Popen = _Popen
