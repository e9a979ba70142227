"""A fake NVDEC: FFmpeg decodes on the CPU, and the frames are then laid out as on a GPU."""

from types import SimpleNamespace
from typing import Any

import av
import pytest

GPU = 3  # the index of the device that the tests ask for


class FakeGpuFrame:
    """An NV12 frame that claims to be on a GPU."""

    format = SimpleNamespace(name="cuda")

    def __init__(self, decoded: av.VideoFrame) -> None:
        self._nv12 = decoded.reformat(format="nv12")

    def __getattr__(self, name: str) -> Any:
        return getattr(self._nv12, name)


class FakeGpuContext:
    """A codec context that fails at packet number `fails_at`."""

    def __init__(self, context: Any, fails_at: int | None) -> None:
        self._context, self._fails_at, self._packets = context, fails_at, 0

    def decode(self, packet: Any) -> list[Any]:
        self._packets += 1
        if self._packets == self._fails_at:
            raise av.error.MemoryError(12, "Cannot allocate memory")
        return [FakeGpuFrame(decoded) for decoded in self._context.decode(packet)]

    def flush_buffers(self) -> None:
        self._context.flush_buffers()


@pytest.fixture(autouse=True)
def side_data_of_fake_frames(monkeypatch: pytest.MonkeyPatch) -> None:
    """PyAV's class takes only its own frames, which real GPU frames are."""
    monkeypatch.setattr("video_features.media.rendering.side_data.SideDataContainer", lambda frame: frame.side_data)
