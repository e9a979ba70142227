"""Runs PyAV's and FFmpeg's real CUDA code path for each codec, against a fake NVIDIA driver.

The driver returns frames that the CPU decoded, so a real GPU's output is not tested here.
"""

import ctypes
import re
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import nullcontext
from ctypes import c_int, c_void_p
from functools import partial
from multiprocessing import get_context
from pathlib import Path
from typing import Any
from unittest import mock

import av
import numpy as np
import pytest
import torch
from torch.utils.dlpack import from_dlpack

from support.media.encoded_videos import COUNT, MATRICES, with_matrix, written
from support.media.media_files import gray_frames, write_video
from support.media.yuv_frames import assert_equal, read
from support.mocks.simulated_nvdec import GPU
from support.programs import require_program

pytestmark = pytest.mark.slow

DRIVER = Path(__file__).with_name("nvidia_driver.c")
DRAW = ctypes.CFUNCTYPE(c_int, c_void_p, c_int, c_void_p, c_int, c_int)
OUT_OF_MEMORY = 2  # in CUDA
CPU, CUDA = 1, 2  # in DLPack


@pytest.fixture(scope="module")
def with_driver(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Executor]:
    """A process that loads the fake driver. The other functions that FFmpeg looks up are no-ops."""
    libraries = list(Path(av.__file__).parents[1].glob("av.libs/libavcodec*"))
    require_program("cc")
    if not (libraries and Path("/usr/include/ffnvcodec").exists()):
        pytest.skip("needs PyAV's wheel for Linux and libffmpeg-nvenc-dev")
    folder = tmp_path_factory.mktemp("driver")
    libraries += libraries[0].parent.glob("libavutil*")
    names = {name for file in libraries for name in re.findall(rb"cu(?:vid)?[A-Z]\w+", file.read_bytes())}
    (folder / "rest.c").write_bytes(b"".join(b"__attribute__((weak)) int %s() {return 0;}" % name for name in names))
    subprocess.run(["cc", "-shared", "-fPIC", DRIVER, "rest.c", "-o", "libcuda.so.1"], cwd=folder, check=True)
    (folder / "libnvcuvid.so.1").symlink_to("libcuda.so.1")
    with pytest.MonkeyPatch.context() as patch, ProcessPoolExecutor(1, get_context("spawn")) as process:
        patch.setenv("LD_LIBRARY_PATH", str(folder), prepend=":")
        yield process


def as_tensor(capsule: Any) -> torch.Tensor:
    """Take a plane that PyAV believes to be on the GPU."""
    pointer_of = ctypes.PYFUNCTYPE(c_void_p, ctypes.py_object, ctypes.c_char_p)
    tensor = pointer_of(("PyCapsule_GetPointer", ctypes.pythonapi))(capsule, b"dltensor")
    device = (c_int * 2).from_address(tensor + ctypes.sizeof(c_void_p))
    assert device[:] == [CUDA, GPU]
    device[:] = CPU, 0
    return from_dlpack(capsule)


def frames_on_gpu(path: Path, fails_at: int | None = None, is_exact: bool = True) -> int:
    """Compare all frames with those of the CPU, and return how many the GPU has decoded."""
    with av.open(str(path)) as container:
        packets = list(container.demux(video=0))
        frames = {each.pts: each.to_ndarray(format="nv12") for packet in packets for each in packet.decode()}

    @DRAW
    def draw(coded: int, size: int, surface: int, pitch: int, height: int) -> int:
        data = ctypes.string_at(coded, size).removeprefix(b"\0\0\1")
        number = next(number for number, packet in enumerate(packets) if data in bytes(packet))
        nv12 = frames[packets[number].pts]
        y, uv = np.split(nv12 if is_exact else nv12 ^ 1, [len(nv12) * 2 // 3])
        planes = np.ctypeslib.as_array((ctypes.c_uint8 * pitch * height * 2).from_address(surface))
        for target, plane in zip(planes, (y, uv), strict=True):
            target[: plane.shape[0], : plane.shape[1]] = plane
        return OUT_OF_MEMORY if number == fails_at else 0

    c_void_p.in_dll(ctypes.CDLL("libcuda.so.1"), "draw").value = ctypes.cast(draw, c_void_p).value
    with mock.patch("torch.utils.dlpack.from_dlpack", as_tensor):
        with mock.patch("torch.cuda.device", nullcontext), mock.patch("torch.zeros"):
            found = read(path, gpu=GPU)
        on_gpu = sum(isinstance(planes.y, torch.Tensor) for frame in found if (planes := frame.planes()))
        assert_equal(found, read(path))
    return on_gpu


def aside(write: Callable[..., Path], *given: Any, **options: Any) -> Path:
    """Write a video in another thread: as root, SVT-AV1 gives its thread real-time priority for good."""
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(write, *given, **options).result()


AV1 = partial(written, codec="libsvtav1", b_frames=None, options={"svtav1-params": "pred-struct=1"})  # none is hidden
FILES: dict[str, Callable[[Path], Path]] = {
    "h264.mp4": written,
    "full range.ts": partial(written, pix_fmt="yuvj420p"),
    "hevc.mp4": partial(written, codec="libx265", options={"x265-params": "log-level=none"}),
    "av1.mp4": AV1,
    "av1.mkv": AV1,
    "vp8.webm": partial(written, codec="libvpx", b_frames=None),
    "vp9.webm": partial(written, codec="libvpx-vp9", b_frames=None),
}


@pytest.mark.long
@pytest.mark.sample(ci=2)
@pytest.mark.parametrize("name", FILES)
def test_frames_stay_on_the_gpu_until_it_fails(with_driver: Executor, tmp_path: Path, name: str) -> None:
    path = aside(FILES[name], tmp_path / name)
    assert with_driver.submit(frames_on_gpu, path).result() == COUNT
    assert 40 < with_driver.submit(frames_on_gpu, path, fails_at=50).result() <= 50
    assert with_driver.submit(frames_on_gpu, path, fails_at=0).result() == 0
    assert with_driver.submit(frames_on_gpu, path, is_exact=False).result() == 0


@pytest.mark.parametrize(("codec", "expected"), [("libx264", 1), ("libsvtav1", 0)])
def test_mirroring_is_detected_with_a_black_first_frame(
    with_driver: Executor, tmp_path: Path, codec: str, expected: int
) -> None:
    plain = aside(write_video, tmp_path / "plain.mp4", gray_frames(1, 64, 64), codec=codec)
    mirrored = with_matrix(plain, tmp_path / "a.mp4", MATRICES["mirrored"][0])
    assert with_driver.submit(frames_on_gpu, plain).result() == 1
    assert with_driver.submit(frames_on_gpu, mirrored).result() == expected
