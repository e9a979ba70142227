"""Run Python with the given arguments on the stub, and print the counters of each process."""

import subprocess
import sys
import tempfile

from support.cuda_stub import get_environment, read_counters

with tempfile.TemporaryDirectory() as folder:
    status = subprocess.call([sys.executable, *sys.argv[1:]], env=get_environment(folder))
    for counters in read_counters(folder):
        print("STUB:", counters, file=sys.stderr)
sys.exit(status)
