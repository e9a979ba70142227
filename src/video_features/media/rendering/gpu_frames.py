"""Frames in the memory of an NVIDIA GPU: their planes as tensors, and copies for the CPU."""

from typing import TYPE_CHECKING

from av.video.frame import VideoFrame
from av.video.reformatter import Colorspace

if TYPE_CHECKING:
    from torch import Tensor

CUDA_FORMAT = "cuda"  # FFmpeg's pixel format for frames in GPU memory


def get_gpu_planes(frame: VideoFrame) -> tuple[Tensor, Tensor, Tensor] | None:
    """Return Y (H, W), U and V (H / 2, W / 2) as views of the decoder's GPU memory, or None for a CPU frame.

    The GPU stores two planes (NV12):

        y  y  y  y      luma for each pixel
        y  y  y  y
        u  v  u  v      interleaved chroma for each 2 × 2 block
    """
    if frame.format.name != CUDA_FORMAT or len(frame.planes) != 2:
        return None
    from torch.utils.dlpack import from_dlpack

    # Call `__dlpack__` here, because PyTorch would call it with a CUDA stream argument, which PyAV rejects. No
    # synchronization is needed, because FFmpeg and PyTorch both use the default stream.
    y, uv = (from_dlpack(plane.__dlpack__()) for plane in frame.planes)
    return y, uv[..., 0], uv[..., 1]


def frame_to_cpu(frame: VideoFrame) -> VideoFrame:
    """Copy a GPU frame to CPU memory. A CPU frame is returned unchanged.

    The copy is yuv420p, like the CPU decoder's output, because converting the GPU's NV12 to RGB rounds differently.
    """
    if frame.format.name != CUDA_FORMAT:
        return frame
    # Only the layout changes, so any matrix will do. The frame's own may be one that FFmpeg's scaler refuses.
    copy = frame.reformat(
        format="yuv420p", src_colorspace=Colorspace.ITU601, dst_colorspace=Colorspace.ITU601, threads=1
    )
    copy.colorspace = frame.colorspace
    return copy
