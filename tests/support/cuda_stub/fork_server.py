"""Calls each function of a test file in its own process on the stub, but imports the file only once.

The server never initializes CUDA, so each of its forks starts with a new allocator and its own STUB_* settings.
"""

import gc
import importlib
import inspect
import json
import multiprocessing
import os
import runpy
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from support import cuda_stub

TIMEOUT_SECONDS = 600


class ForkServer:
    """The test's end of the server. The server starts with the first call."""

    def __init__(self, test_file):
        self._command = [sys.executable, "-m", __name__, test_file]
        self._process = None

    def call(self, name, arguments, **machine):
        """Call a function without its decorators. Fail if it raises or uses no GPU."""
        with TemporaryDirectory() as folder:
            counters, output = Path(folder, "counters"), Path(folder, "output.txt")
            counters.mkdir()
            if self._process is None:
                pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
                environment = cuda_stub.get_environment(counters, cpus=4)
                self._process = subprocess.Popen(self._command, env=environment, text=True, **pipes)
            environment = cuda_stub.get_environment(counters, cpus=4, **machine)
            print(json.dumps([name, arguments, environment, str(output)]), file=self._process.stdin, flush=True)
            status = self._process.stdout.readline().strip()
            assert status, "the server has died; see the stderr of the first test that used it"
            assert status == "0", f"exit status {status}\n{output.read_text()}"
            assert any(process.gpus for process in cuda_stub.read_counters(counters)), "no GPU was used"

    def stop(self):
        if self._process is not None:
            self._process.communicate()
            self._process = None


def run_in_fork(function, arguments, environment, output):
    with Path(output).open("w") as file:
        os.dup2(file.fileno(), sys.stdout.fileno())
        os.dup2(file.fileno(), sys.stderr.fileno())
    os.environ.clear()
    os.environ.update(environment)
    sys.modules["sitecustomize"].imitate_wsl_if_requested()
    sys.modules["sitecustomize"].compute_values_if_requested()
    function(**arguments)


def serve(test_file):
    """Answer each request on stdin with an exit status on stdout."""
    functions = runpy.run_path(test_file)
    importlib.import_module("timm")  # takes seconds, with torchvision
    assert not cuda_stub.read_counters(os.environ["STUB_COUNTERS"]), "an import has initialized CUDA"
    gc.freeze()
    for line in sys.stdin:
        name, *request = json.loads(line)
        function = inspect.unwrap(functions[name])
        process = multiprocessing.get_context("fork").Process(target=run_in_fork, args=(function, *request))
        process.start()
        process.join(TIMEOUT_SECONDS)
        process.kill()
        process.join()
        print(process.exitcode, flush=True)


if __name__ == "__main__":
    serve(sys.argv[1])
