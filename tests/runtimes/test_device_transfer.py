"""Host-to-GPU copies. CUDA is a mock that records its calls, and the values stay on the CPU."""

from collections.abc import Iterator
from typing import Any
from unittest import mock

import numpy as np
import pytest
import torch

from video_features.runtimes import pytorch
from video_features.runtimes.pytorch import stack_on_device

GPU = torch.device("cuda", 1)


@pytest.fixture
def cuda(monkeypatch: pytest.MonkeyPatch) -> Iterator[mock.MagicMock]:
    cuda, empty = mock.MagicMock(), torch.empty

    def pinned(*shape: Any, pin_memory: bool, **options: Any) -> torch.Tensor:
        assert pin_memory, "the CPU would wait for a copy from other memory"
        return empty(*shape, **options)

    def moved(tensor: torch.Tensor, device: torch.device, *, non_blocking: bool) -> torch.Tensor:
        cuda.copy(device, non_blocking)
        return tensor.clone()

    monkeypatch.setattr(torch, "cuda", cuda)
    monkeypatch.setattr(torch, "empty", pinned)
    monkeypatch.setattr(torch.Tensor, "to", moved)
    monkeypatch.setattr(torch.Tensor, "record_stream", cuda.record_stream)
    pytorch._get_copy_stream.cache_clear()
    yield cuda
    pytorch._get_copy_stream.cache_clear()


@pytest.mark.parametrize("dtype", ["uint8", "int64", "bool", "float16", "float32"])
@pytest.mark.parametrize("count", [1, 3])
def test_values_are_copied(dtype: str, count: int, cuda: mock.MagicMock) -> None:
    values = np.random.default_rng(0).integers(0, 4, (count, 5, 8)).astype(dtype)[:, ::-1, ::2]
    values.flags.writeable = False  # like a decoder's buffer
    found = stack_on_device(GPU, list(values)).numpy()
    assert found.dtype == dtype and np.array_equal(found, values)


def test_copy_uses_its_own_stream_and_completes_before_use(cuda: mock.MagicMock) -> None:
    stack_on_device(GPU, [np.zeros(3)])
    copying, computing = cuda.Stream.return_value, cuda.current_stream.return_value
    steps = ["stream().__enter__", "copy", "Event().record", "Event().synchronize", "stream().__exit__"]
    assert [name for name, *_ in cuda.mock_calls if name in steps] == steps
    cuda.stream.assert_called_once_with(copying)
    cuda.copy.assert_called_once_with(GPU, True)
    assert not computing.mock_calls, "the compute stream never waits"
    cuda.record_stream.assert_called_once_with(computing)
    assert cuda.Stream.call_args.kwargs["priority"] != 0, "graphs are captured in the streams of priority 0"
