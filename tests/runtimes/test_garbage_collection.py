"""The garbage collector pauses during large imports, but only in the package's own processes."""

import gc
import subprocess
import sys
import weakref

import pytest

from video_features._utils import garbage_collection


class Cycle:
    def __init__(self):
        self.itself = self


@pytest.mark.slow
@pytest.mark.parametrize("is_own", [True, False])
def test_garbage_of_a_pause_is_collected_later(is_own, monkeypatch):
    monkeypatch.setattr(garbage_collection, "is_own_process", lambda: is_own)
    with garbage_collection.garbage_collection_paused():
        assert gc.isenabled() != is_own
        garbage = weakref.ref(Cycle())
    assert gc.isenabled()
    gc.collect()
    gc.freeze()  # as conftest.py had left the libraries, which keeps later collections short
    assert garbage() is None


@pytest.mark.long
@pytest.mark.slow
def test_collector_runs_again_after_preloading_pytorch():
    code = (
        "import gc, sys, video_features.runner.engines.preload_pytorch; print(gc.isenabled(), 'torch' in sys.modules)"
    )
    assert subprocess.check_output([sys.executable, "-c", code], text=True).split() == ["True", "True"]
