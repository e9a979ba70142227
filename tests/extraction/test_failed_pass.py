"""After `extractor.extract` has failed, the caller may change or free the model."""

import itertools
import threading
import time

import pytest
import torch

from support.media.numbered_frames import numbered
from video_features import load
from video_features.runtimes import thread_pools


@pytest.mark.usefixtures("installed_families")
def test_no_pass_is_running_once_the_error_is_raised(monkeypatch):
    monkeypatch.setattr(thread_pools, "plan_concurrency", lambda *_, **__: (2, 1))
    monkeypatch.setattr(thread_pools, "_pools", None)
    extractor = load("colour", device="cpu", batch_size=1)
    extractor.extract(numbered(4), source_fps=4)
    numbers, second_has_started, running = itertools.count(), threading.Event(), []

    def fail_all_passes(module, inputs):
        if next(numbers) == 0:
            second_has_started.wait(0.3)  # unless the passes take turns
        else:
            running.append(module)
            second_has_started.set()
            time.sleep(0.3)
            running.pop()
        raise ValueError("a fault of the model")

    with torch.nn.modules.module.register_module_forward_pre_hook(fail_all_passes):
        with pytest.raises(Exception, match="a fault of the model"):
            extractor.extract(numbered(4), source_fps=4)
        assert not running
