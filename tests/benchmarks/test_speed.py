"""The speed benchmark's checks can fail. No test checks a duration."""

import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

pytest.importorskip("resource", reason="Windows has no resource module, with which the benchmarks measure")
BENCHMARKS = Path(__file__).parents[2] / "benchmarks"
sys.path.append(str(BENCHMARKS))
import speed  # noqa: E402


def test_different_embeddings_stop_the_benchmark() -> None:
    expected = np.array([[1.0, 2.0], [3.0, 4.0]])
    assert speed.check_agreement(expected + 2e-5, expected) == pytest.approx(5e-6)
    for wrong in (expected + 0.01, expected * np.nan, expected[:1]):
        with pytest.raises(SystemExit, match="the embeddings"):
            speed.check_agreement(wrong, expected)


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="the benchmarks need Linux")
def test_peak_memory_includes_orphaned_workers() -> None:
    worker = "import os; os.fork() or b'x' * (200 << 20)"  # the parent does not wait for the child
    # `harness.run` waits for all children of its process, so it cannot run in pytest's.
    script = f"import sys, harness; print(harness.run([sys.executable, '-c', {worker!r}]).peak_mb)"
    output = subprocess.run([sys.executable, "-c", script], cwd=BENCHMARKS, capture_output=True, check=True).stdout
    assert 200 < float(output) < 300
