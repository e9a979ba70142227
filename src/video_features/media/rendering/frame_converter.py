"""Converts decoded frames to what a player displays: optionally cropped and resized, in RGB, and rotated."""

from __future__ import annotations

import struct
from collections import deque
from fractions import Fraction
from functools import cache
from typing import TYPE_CHECKING, Any, cast

import numpy as np
import numpy.typing as npt
from av.filter import Graph
from av.sidedata.sidedata import SideDataContainer, Type
from av.video.format import VideoFormat
from av.video.frame import VideoFrame
from av.video.reformatter import ColorRange, Colorspace, VideoReformatter

from ..._utils.process import get_architecture, get_cpu_share, leak_after_fork
from ...errors import MediaError
from ...messages import Message
from ..checks.dolby_vision import warn_about_dolby_vision
from ..containers.container import Container
from ..containers.ffmpeg_calls import HAS_FFMPEG_9_1
from ..source import RGB, DecodedFrame, Frame, LazyFrame, ReadOptions, YuvLayout, YuvPlanes
from .alpha import decode_first_frame, find_heif_alpha, has_webm_alpha
from .container_crop import choose_crop
from .frame_filters import BT601, CHROMA_BY_FIELD, COLOR_MATRICES, Cropper, Scaler, create_scaler
from .narrow_band import ColorModel, FfmpegInput, get_ffmpeg_path
from .renderer import TRANSFER_NAMES, ColorTags, Renderer
from .scaler_tags import UNSPECIFIED, FrameTags

if TYPE_CHECKING:
    from av.video.stream import VideoStream
    from torch import Tensor

CUDA_FORMAT = "cuda"  # FFmpeg's pixel format for frames in GPU memory
YUV420_FORMATS = ("yuv420p", "yuvj420p")
Orientation = tuple[bool, tuple[int, ...]]  # whether to transpose a frame, and which axes to flip afterward
MAX_SINGLE_THREAD_PIXELS = 640 * 480  # converting such a frame is quicker than handing it to threads
SIDE_DATA_TYPES = 64  # an upper bound: FFmpeg 8 has 32 types
PAIRWISE_FORMATS = ("yuv420p", "yuvj420p", "yuva420p", "yuv422p", "yuvj422p")  # see `_fill_odd_column`
# The color matrices that FFmpeg's scaler cannot apply, by their ITU-T H.273 code.
UNSUPPORTED_MATRICES = {
    8: "YCgCo",
    11: "SMPTE ST 2085",
    12: "chromaticity-derived",
    13: "chromaticity-derived",
    14: "ICtCp",
    15: "IPT-C2",
    16: "YCgCo-Re",
    17: "YCgCo-Ro",
}


class FrameConverter:
    """Converts one stream's frames to RGB. Raises MediaError if `square_pixels` or `background` cannot be applied."""

    def __init__(self, container: Container, stream: VideoStream, options: ReadOptions) -> None:
        self._scaler = create_scaler(stream, options, container.location)
        self._frame_scaler = self._scaler or Scaler(Fraction(1), None, container.location)
        self._field_scaler = Scaler(Fraction(1), None, container.location, chroma_options=CHROMA_BY_FIELD)
        margins = choose_crop(container, stream, apply=options.container_crop)
        self._cropper = None if margins is None else Cropper(margins, container.location)
        self._renderer = Renderer(options, container.warnings, _build_ffmpeg_input(container, stream))
        self._stream_tags = ColorTags(stream.codec_context.color_primaries, stream.codec_context.color_trc)
        # Called only for its warning about HDR, so that a dry run, which converts no frames, also shows the warning.
        self._renderer.needs_tone_mapping(self._stream_tags)
        warn_about_dolby_vision(container, stream)
        _warn_about_unsupported_matrix(container, stream)
        # A pool of idle reformatters, so that several threads can convert frames at once. Thread-local storage would
        # not be safe: a forked process frees the reformatters of the parent's other threads, and then waits forever for
        # their FFmpeg worker threads, which do not exist after a fork.
        self._reformatters: deque[VideoReformatter] = deque()
        leak_after_fork(self._reformatters)
        self._display: tuple[int, Orientation] | None = None  # (rotation, orientation) of the latest frame
        self._alpha_frame: VideoFrame | None = None  # the alpha channel of an AVIF or HEIC image
        self.needs_alpha_decoder = False  # True if `background` requires `create_webm_alpha_decoder`
        self._prepare_separate_alpha(container, stream)

    def _prepare_separate_alpha(self, container: Container, stream: VideoStream) -> None:
        """Arrange to read an alpha channel that is stored beside the video (WebM, AVIF, HEIC), or warn about it."""
        alpha_stream = find_heif_alpha(container, stream)
        if alpha_stream is None and not has_webm_alpha(container, stream):
            return
        if self._renderer.options.background is None:
            self._renderer.warn_about_transparency()
        elif alpha_stream is None:  # WebM, whose alpha needs a special decoder
            self.needs_alpha_decoder = True
            # Frames from the alpha decoder always report a rotation of 0, so get the real orientation from the default
            # decoder, and cache it for that rotation.
            self._display = (0, _read_orientation(decode_first_frame(container, stream)))
        elif alpha_stream.frames > 1:
            raise MediaError(
                Message("{}: {background} does not support animated AVIF or HEIC", container.location),
                hints=["remove it, or save the frames as PNG files and pass their folder"],
            )
        else:  # a still AVIF or HEIC image
            self._alpha_frame = self._crop(decode_first_frame(container, alpha_stream))

    def find_ignored_matrix(self, stream: VideoStream) -> str:
        """Return the name of the stream's color matrix, such as "bt709", if conversion ignores it and uses BT.601.

        Returns an empty string if the declared matrix is used, and for RGB, grayscale and HDR streams.
        """
        uses_declared_matrix = self._scaler is not None and self._scaler.is_tagged
        if not _has_chroma(stream) or uses_declared_matrix or self._stream_tags.transfer in TRANSFER_NAMES:
            return ""
        return COLOR_MATRICES.get(int(stream.codec_context.colorspace), "")

    def to_lazy_frame(self, decoded: VideoFrame) -> LazyFrame:
        """Wrap a frame so that any thread can later get it as RGB, as YUV planes for a GPU, or unconverted."""
        if self._display is None or self._display[0] != decoded.rotation:
            self._display = (decoded.rotation, _read_orientation(decoded))
        orientation = self._display[1]
        tags = self._tags(decoded)
        decoded = self._crop(decoded)
        is_hdr = self._renderer.needs_tone_mapping(tags)
        needs_cpu = is_hdr or self._alpha_frame is not None
        return LazyFrame(
            to_rgb=lambda: self._render(frame_to_cpu(decoded), tags, orientation),
            planes=lambda: None if needs_cpu else get_yuv_planes(decoded, self._scaler, orientation),
            decoded=lambda: DecodedFrame(frame_to_cpu(decoded), *orientation, is_hdr=tags.transfer in TRANSFER_NAMES),
            is_transposed=orientation[0],
        )

    def _crop(self, decoded: VideoFrame) -> VideoFrame:
        return decoded if self._cropper is None else self._cropper.crop(frame_to_cpu(decoded))

    def _tags(self, decoded: VideoFrame) -> ColorTags:
        """Return the color tags of the bitstream or, if the bitstream has none, the container's tags."""
        if decoded.color_trc == UNSPECIFIED:
            return self._stream_tags
        return ColorTags(decoded.color_primaries, decoded.color_trc)

    def _render(self, decoded: VideoFrame, tags: ColorTags, orientation: Orientation) -> RGB:
        """Return a frame as it is displayed: with bit depth, tone mapping, background and rotation applied."""
        is_transposed = orientation[0]
        if _has_16_bits(decoded.format.name):
            if self._renderer.options.bit_depth is not None:
                decoded.make_writable()  # the decoder may still use its buffer as a reference
            samples = _color_samples(decoded)
            self._renderer.note_values(samples, _get_color_model(decoded.format.name), tags)
            self._renderer.apply_bit_depth(samples)  # modifies the frame in place
        if self._renderer.needs_tone_mapping(tags):
            rgb48 = self._frame_scaler.to_rgb(decoded, is_transposed=is_transposed, format="rgb48le", is_hdr=True)
            rgb = self._renderer.render(rgb48.to_ndarray(), tags)
        else:
            rgb = self._convert(decoded, "rgb24", is_transposed=is_transposed)
        if self._alpha_frame is not None:  # AVIF and HEIC store alpha as a separate gray image
            alpha = self._convert(self._alpha_frame, "rgb24", is_transposed=is_transposed)[..., 0]
            rgb = self._renderer.composite(rgb, alpha)
        elif _may_have_alpha(decoded.format.name):
            rgb = self._renderer.composite(rgb, self._convert(decoded, "rgba", is_transposed=is_transposed)[..., 3])
        return np.ascontiguousarray(_orient(rgb, orientation))

    def _convert(self, decoded: VideoFrame, format: str, *, is_transposed: bool) -> npt.NDArray[Any]:
        """Convert a frame to a packed RGB format, through the scaler if the options need one."""
        scaler = self._scaler
        if scaler is None and decoded.interlaced_frame and HAS_FFMPEG_9_1:
            # PyAV 19.2's reformatter mixes the colors of the two fields. FFmpeg refuses fields that share a chroma row.
            chroma_rows = decoded.format.chroma_height()
            shares_row = chroma_rows % 2 == 1 and chroma_rows <= decoded.height // 2
            scaler = self._frame_scaler if shares_row else self._field_scaler
        if scaler is not None:
            scaled = scaler.to_rgb(decoded, is_transposed=is_transposed, format=format)
            return _fill_odd_column(scaled, decoded).to_ndarray()
        try:
            reformatter = self._reformatters.pop()
        except IndexError:
            reformatter = VideoReformatter()
        converted = to_rgb_bt601(decoded, reformatter, format)
        self._reformatters.append(reformatter)
        return converted.to_ndarray()


def _build_ffmpeg_input(container: Container, stream: VideoStream) -> FfmpegInput:
    arguments = ["-i", get_ffmpeg_path(container.identity), "-map", f"0:{stream.index}"]
    if container.handle.streams.audio:
        arguments += ["-map", "0:a", "-c:a", "copy"]
    return FfmpegInput(tuple(arguments), float(stream.average_rate or 0))


def _warn_about_unsupported_matrix(container: Container, stream: VideoStream) -> None:
    name = UNSUPPORTED_MATRICES.get(int(stream.codec_context.colorspace))
    if name is not None and _has_chroma(stream):
        container.warnings.add(
            f"the {name} color matrix is not supported, so frames may have wrong colors",
            hints=["use a BT.709 or BT.2020 version of the video"],
        )


def _has_chroma(stream: VideoStream) -> bool:
    format = stream.codec_context.format
    return format is not None and not format.is_rgb and len(format.components) >= 3


@cache
def _may_have_alpha(format_name: str) -> bool:
    format = VideoFormat(format_name)
    return format.has_palette or any(component.is_alpha for component in format.components)


@cache
def _has_16_bits(format_name: str) -> bool:
    format = VideoFormat(format_name)
    if format.is_bayer:  # FFmpeg divides the bits of a sample among the three colors
        return format.bits_per_pixel == 16
    return format.components[0].bits == 16 and "f16" not in format_name  # integers, not half floats


@cache
def _get_color_model(format_name: str) -> ColorModel:
    format = VideoFormat(format_name)
    if format.is_rgb:
        return "rgb"
    return "yuv" if len(format.components) >= 3 else "gray"


def _color_samples(decoded: VideoFrame) -> list[npt.NDArray[np.uint16]]:
    """Return a view (H, W) of each color component of a 16-bit frame, without alpha and padding."""
    views = []
    planes: Any = decoded.planes
    for index, plane in enumerate(planes):
        dtype = ">u2" if decoded.format.is_big_endian else "<u2"
        rows = np.frombuffer(plane, dtype).reshape(plane.height, -1)
        interleaved = [component for component in decoded.format.components if component.plane == index]
        step = 1 if decoded.format.is_bayer else len(interleaved)  # a Bayer pixel has only one color
        views += [rows[:, k : step * plane.width : step] for k in range(step) if not interleaved[k].is_alpha]
    return views


def to_rgb_bt601(decoded: VideoFrame, reformatter: VideoReformatter, format: str = "rgb24") -> VideoFrame:
    """Convert a frame to RGB with BT.601, regardless of its color tags.

    This matches OpenCV before version 4.13, which the reference tool uses. PyAV's default varies by version.
    """
    needs_no_threads = decoded.width * decoded.height <= MAX_SINGLE_THREAD_PIXELS or get_cpu_share() == 1
    # With 0, FFmpeg chooses. The pixels of other formats, such as Bayer, may depend on the number of threads.
    threads = 1 if needs_no_threads and decoded.format.name in YUV420_FORMATS else 0
    converted = _reformat_bt601(decoded, reformatter, format=format, threads=threads)
    return _fill_odd_column(converted, decoded)


def shrink_to_rgb(frame: Frame, width: int, height: int) -> RGB | None:
    """Resize a frame with FFmpeg's bicubic filter and then convert it to RGB, which is much faster than the reverse.

    Returns:
        The rotated frame, uint8 (height, width, 3). None if the frame cannot be converted with the plain BT.601 matrix,
            for example because it is HDR.
    """
    planes, decoded = frame.planes(), frame.decoded()
    if planes is None or decoded is None or planes.layout.matrix != BT601:
        return None
    if decoded.is_transposed:
        width, height = height, width
    options = {"width": width, "height": height, "format": "rgb24", "interpolation": "BICUBIC", "threads": 1}
    small = _reformat_bt601(decoded.pixels, VideoReformatter(), **options)
    return _orient(small.to_ndarray(), (decoded.is_transposed, decoded.mirrored)).copy()


def _reformat_bt601(frame: VideoFrame, reformatter: VideoReformatter, **options: Any) -> VideoFrame:
    """Reformat a frame without the color tags that FFmpeg's scaler may refuse. PyAV 17 does not hide them."""
    tags = FrameTags.read(frame)
    frame.color_primaries = frame.color_trc = UNSPECIFIED
    matrix = Colorspace.ITU601
    try:
        return reformatter.reformat(frame, src_colorspace=matrix, dst_colorspace=matrix, **options)
    finally:
        tags.restore(frame)


def _orient(rgb: npt.NDArray[Any], orientation: Orientation) -> RGB:
    is_transposed, flipped_axes = orientation
    if is_transposed:
        rgb = rgb.swapaxes(0, 1)
    return np.flip(rgb, flipped_axes) if flipped_axes else rgb


def _fill_odd_column(converted: VideoFrame, decoded: VideoFrame) -> VideoFrame:
    """If FFmpeg has left the last column of an odd-width frame uninitialized, copy the neighboring column into it.

    For frames of even height, FFmpeg uses a fast RGB conversion that, except on x86, writes only pairs of pixels.
    """
    is_odd_width = converted.width % 2 == 1 and converted.width > 1
    if not is_odd_width or decoded.format.name not in PAIRWISE_FORMATS or get_architecture() == "x86_64":
        return converted
    if (converted.width, converted.height) == (decoded.width, decoded.height) and decoded.height % 2 == 0:
        pixels = converted.to_ndarray()  # a view
        pixels[:, -1] = pixels[:, -2]
    return converted


def get_yuv_planes(
    decoded: VideoFrame, scaler: Scaler | None, orientation: Orientation = (False, ())
) -> YuvPlanes | None:
    """Return a frame's YUV planes, or None if applying a color matrix to them would not reproduce FFmpeg's RGB.

    FFmpeg interpolates chroma if the height is odd, and converts the fields of interlaced frames separately.
    """
    if decoded.format.name not in (*YUV420_FORMATS, CUDA_FORMAT) or decoded.height % 2 or decoded.interlaced_frame:
        return None
    if scaler is not None and scaler.resizes:
        return None
    planes: Any = get_gpu_planes(decoded)
    if planes is None:
        planes = map(_view_plane, decoded.planes)
    y, u, v = planes
    is_full_range = decoded.format.name == "yuvj420p" or decoded.color_range == ColorRange.JPEG
    matrix = BT601 if scaler is None else scaler.get_color_matrix(decoded)
    return YuvPlanes(y, u, v, YuvLayout(matrix, is_full_range, *orientation))


def _view_plane(plane: Any) -> npt.NDArray[np.uint8]:
    """Return a view (H, W) of an 8-bit plane in CPU memory, without the padding at the end of each line."""
    return np.frombuffer(plane, np.uint8).reshape(plane.height, plane.line_size)[:, : plane.width]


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


def frame_signature(decoded: VideoFrame) -> object:
    """Return a value that is equal for frames that display identically.

    The value includes the color tags and the orientation, because the pixels of a black frame do not reveal them.
    """
    rgb = to_rgb_bt601(frame_to_cpu(decoded), VideoReformatter()).to_ndarray()
    return rgb.shape, rgb.tobytes(), decoded.colorspace, decoded.color_range, _read_orientation(decoded)


def _read_orientation(decoded: VideoFrame) -> Orientation:
    """Return whether to transpose a frame for display, and which array axes to flip afterward.

    Both follow from FFmpeg's display matrix (a, b, c, d), which maps the pixel (x, y) to (a·x + c·y, b·x + d·y).
    """
    try:
        matrix = _get_display_matrix(decoded)
    except ValueError:  # the frame has side data that PyAV does not know, such as EXIF
        matrix = _get_display_matrix(_strip_unknown_side_data(frame_to_cpu(decoded)))
    if matrix is None:
        return False, ()
    a, b, _, c, d = struct.unpack("=5i", bytes(matrix)[:20])  # the first five int32 values of a 3 × 3 matrix
    is_transposed = abs(b) > abs(a)
    vertical_scale, horizontal_scale = (b, c) if is_transposed else (d, a)
    flipped_axes = tuple(axis for axis, sign in enumerate((vertical_scale, horizontal_scale)) if sign < 0)
    return is_transposed, flipped_axes


def _get_display_matrix(decoded: VideoFrame) -> Any:
    # `decoded.side_data` would create a reference cycle, which keeps the decoder's buffers in memory.
    return SideDataContainer(decoded).get("DISPLAYMATRIX")  # type: ignore[call-arg]  # PyAV's stubs lack the argument


def _strip_unknown_side_data(decoded: VideoFrame) -> VideoFrame:
    """Remove side data of unknown types, whose presence keeps PyAV from reading any side data."""
    graph = Graph()
    graph.threads = 1  # worker threads would not survive a fork
    source = graph.add_buffer(width=decoded.width, height=decoded.height, format=decoded.format, time_base=Fraction(1))
    unknown_types = set(range(SIDE_DATA_TYPES)) - {known.value for known in Type}
    filters = [graph.add("sidedata", f"mode=delete:type={number}") for number in unknown_types]
    graph.link_nodes(source, *filters, graph.add("buffersink")).configure()
    graph.push(decoded)
    return cast(VideoFrame, graph.pull())
