"""Decodes video on an NVIDIA GPU and keeps the frames there. Unsupported videos fall back to the CPU."""

import ctypes
import sys
from collections.abc import Iterable
from itertools import tee
from typing import TYPE_CHECKING, Any

from av.codec.context import CodecContext
from av.codec.hwaccel import HWAccel
from av.video.frame import VideoFrame

from ..._utils.capture_lock import gpu_work
from ..._utils.log_once import log_once
from ...errors import MediaError
from ...messages import Message
from ..containers.container import Container, iter_packets
from ..containers.ffmpeg_calls import FFMPEG_ERRORS, ffmpeg_error_text
from ..rendering.frame_converter import YUV420_FORMATS, frame_signature
from ..rendering.gpu_frames import get_gpu_planes

if TYPE_CHECKING:
    from av.packet import Packet
    from av.stream import Stream
    from av.video.stream import VideoStream

# Older codecs, such as MPEG-4, let each decoder round differently, so features would differ from the CPU's.
EXACT_CODECS = ("h264", "hevc", "av1", "vp8", "vp9")
NVDEC_LIBRARY = "nvcuvid.dll" if sys.platform == "win32" else "libnvcuvid.so.1"  # part of the driver


class GpuDecodeError(MediaError):
    """The GPU cannot decode a video, or the rest of it."""


@gpu_work()
def create_gpu_decoder(gpu: int, container: Container, stream: VideoStream) -> GpuDecoder | None:
    """Return a GPU decoder if its first frame matches the CPU's. Otherwise, log the reason once and return None.

    The first frame reveals systematic differences: on a GPU, FFmpeg crops only on the right and at the bottom, and the
    AV1 decoder does not see the container's rotation.
    """
    codec = stream.codec_context.codec.canonical_name
    pixel_format = stream.codec_context.pix_fmt
    reason = "the GPU cannot decode them, or not to the same values"
    if codec in EXACT_CODECS and pixel_format in YUV420_FORMATS:
        try:
            decoder = GpuDecoder(create_gpu_context(gpu, container, stream))
        except (MediaError, *FFMPEG_ERRORS):
            reason = "FFmpeg cannot use the GPU; update NVIDIA's driver"
        else:
            if _first_frame_matches_cpu(decoder, container, stream):
                return decoder
            if not _has_library():
                reason = (
                    f"{NVDEC_LIBRARY} is missing; install this part of NVIDIA's driver or, in a container, set "
                    "NVIDIA_DRIVER_CAPABILITIES=compute,utility,video"
                )
    log_once(
        Message("{decoder}: the CPU decodes some videos in {} ({}): {}", codec, pixel_format, reason, decoder="nvdec")
    )
    return None


class GpuDecoder:
    """Wraps a CUDA codec context, with the part of PyAV's interface that tracks use."""

    def __init__(self, context: Any) -> None:
        self._context = context
        self.flush_buffers = context.flush_buffers
        self.skip_frame = "DEFAULT"

    @gpu_work()
    def decode(self, packet: Packet[Stream] | None) -> list[VideoFrame]:
        """Decode a packet. Raises GpuDecodeError if the GPU fails, or does not support a frame's bit depth or size."""
        self._context.skip_frame = self.skip_frame
        try:
            frames: list[VideoFrame] = self._context.decode(packet)
        except FFMPEG_ERRORS as error:
            reason = ffmpeg_error_text(error)
            raise GpuDecodeError(f"the GPU failed ({reason}); the CPU decodes the rest of the video") from error
        if not all(map(_is_nv12, frames)):
            raise GpuDecodeError("the GPU does not support a part of the video; the CPU decodes the rest")
        return frames


def create_gpu_context(gpu: int, container: Container, stream: VideoStream) -> Any:
    """Return a PyAV codec context that decodes the stream on the GPU with this index."""
    import torch

    # FFmpeg uses this thread's current CUDA context. Activate PyTorch's context, so that both can share GPU memory.
    hardware = HWAccel("cuda", gpu, True, {"primary_ctx": "0", "current_ctx": "1"}, is_hw_owned=True)
    context: Any
    with torch.cuda.device(gpu):
        # Makes PyTorch create and activate its CUDA context.
        torch.zeros(1, device="cuda")
        if stream.codec_context.codec.canonical_name == "av1":  # a container would pick dav1d, which is CPU-only
            context = CodecContext.create("av1", "r", hardware)
            # PyAV has set pix_fmt to `cuda`, which would keep FFmpeg from initializing the GPU.
            for name in ("extradata", "pix_fmt", "colorspace", "color_range"):
                setattr(context, name, getattr(stream.codec_context, name))
        else:
            with container.reopen(hardware) as reopened:
                context = reopened.handle.streams[stream.index].codec_context  # outlives the container
    context.thread_count = 1
    return context


def _first_frame_matches_cpu(decoder: GpuDecoder, container: Container, stream: VideoStream) -> bool:
    try:
        with container.reopen() as reopened:
            copy = reopened.handle.streams[stream.index]
            for_gpu, for_cpu = tee(iter_packets(reopened.handle, copy))
            actual = _decode_first(decoder, for_gpu)
            expected = _decode_first(copy.codec_context, for_cpu)
        decoder.flush_buffers()
        return frame_signature(actual) == frame_signature(expected)
    except (MediaError, *FFMPEG_ERRORS):  # if the file is damaged, the CPU decoder reports that
        return False


def _has_library() -> bool:
    try:
        ctypes.CDLL(NVDEC_LIBRARY)
    except OSError:
        return False
    return True


def _decode_first(decoder: Any, packets: Iterable[Packet[Stream]]) -> VideoFrame:
    for packet in packets:
        frames: list[VideoFrame] = decoder.decode(packet)
        if frames:
            return frames[0]
    raise GpuDecodeError


def _is_nv12(frame: VideoFrame) -> bool:
    """Return True for an 8-bit GPU frame with even width and height."""
    planes = get_gpu_planes(frame)
    return planes is not None and planes[0].element_size() == 1 and not (frame.width % 2 or frame.height % 2)
