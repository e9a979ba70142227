"""What other threads may do on a device during a forward pass."""

import threading
import weakref
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor, nn

from plugins import colour
from support.models.reused_outputs import check_reused_outputs
from video_features.extraction import ImageTransform, WithHead
from video_features.extraction.preprocessing import device_transform
from video_features.runtimes import forward_lock, pytorch
from video_features.runtimes.base import Placement
from video_features.runtimes.devices import CPU
from video_features.runtimes.pytorch import TorchRuntime

ROWS = [np.ones(3, np.float32)]
TIMEOUT_SECONDS = 30


class Calling(nn.Module):
    def __init__(self, function: Callable[[Tensor], Tensor]) -> None:
        super().__init__()
        self.forward = function


def make_runtime(function: Callable[[Tensor], Tensor]) -> TorchRuntime:
    return TorchRuntime(WithHead(Calling(function), head=None), Placement(CPU))


@pytest.mark.parametrize("step", ["preparing", "collating", "copying"])
def test_preprocessing_is_retried_after_a_pass_frees_memory(step: str, monkeypatch: pytest.MonkeyPatch) -> None:
    is_full, was_refused = threading.Event(), threading.Event()

    def greedy(batch: Tensor) -> Tensor:
        is_full.set()
        assert was_refused.wait(TIMEOUT_SECONDS)
        threading.Event().wait(0.2)  # enough to try again, for a step that does not wait
        is_full.clear()
        return batch

    def needing_memory(name: str, function: Callable[..., Any]) -> Callable[..., Any]:
        def allocate(*given: Any) -> Any:
            if name == step and is_full.is_set():
                was_refused.set()
                raise torch.OutOfMemoryError("CUDA out of memory")
            return function(*given)

        return allocate

    monkeypatch.setattr(pytorch, "PREPROCESSING_DEVICES", ["cpu"])
    monkeypatch.setattr(
        device_transform, "stack_on_device", needing_memory("preparing", device_transform.stack_on_device)
    )
    monkeypatch.setattr(TorchRuntime, "_stack", needing_memory("copying", TorchRuntime._stack))
    colour.change_stream(
        monkeypatch,
        preprocess=ImageTransform(keeps_levels=True),
        collate=needing_memory("collating", lambda window: window[0][:, 0, 0]),
        build_model=lambda path: WithHead(nn.Identity(), head=None),
        embedding_shape=(3,),
    )
    extractor = colour.Colour.build(colour.Colour.Settings(), predict=False).load_on(CPU)
    frames = np.arange(9, dtype=np.uint8).reshape(3, 1, 1, 3)
    with ThreadPoolExecutor(1) as thread:
        other = thread.submit(make_runtime(greedy).forward, ROWS)
        assert is_full.wait(TIMEOUT_SECONDS)
        embeddings = extractor.extract(frames, source_fps=1).values["colour"]
    assert other.result() and np.array_equal(embeddings, frames[:, 0, 0])


@pytest.mark.parametrize("is_thread_safe", [True, False])
@pytest.mark.parametrize(("method", "step"), [("forward", "_stack"), ("encode", "_stack"), ("forward", "wait")])
def test_other_passes_may_run_during_a_copy_unless_that_aborts_the_process(
    method: str, step: str, is_thread_safe: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert "mps" in set(pytorch.NOT_THREAD_SAFE) - set(pytorch.PREPROCESSING_DEVICES)
    monkeypatch.setattr(pytorch, "NOT_THREAD_SAFE", [] if is_thread_safe else ["cpu"])
    runtime = make_runtime(torch.neg)
    owner = pytorch.HostCopy if step == "wait" else runtime
    copy, were_free = getattr(owner, step), []
    runtime.model.encode = torch.neg

    def is_free() -> bool:
        if found := forward_lock._lock.acquire(blocking=False):
            forward_lock._lock.release()
        return found

    with ThreadPoolExecutor(1) as other:
        monkeypatch.setattr(
            owner, step, lambda *given: were_free.append(other.submit(is_free).result()) or copy(*given)
        )
        getattr(runtime, method)(ROWS)
    assert were_free == [is_thread_safe]


def test_results_survive_a_model_that_reuses_its_outputs() -> None:
    check_reused_outputs(Placement(CPU))


def test_out_of_memory_error_does_not_keep_activations() -> None:
    kept = []

    def model(batch: Tensor) -> Tensor:
        activations = batch + 1
        kept.append(weakref.ref(activations))
        raise torch.OutOfMemoryError("CUDA out of memory")

    with pytest.raises(torch.OutOfMemoryError) as caught:
        make_runtime(model).forward(ROWS)
    assert caught.traceback[-1].name == "model" and kept[0]() is None
