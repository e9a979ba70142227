"""Converts decoded frames to what a player displays, by the steps of a `RenderPlan`."""

from collections import deque
from collections.abc import Callable
from functools import cache, partial
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np
import numpy.typing as npt
from av.video.format import VideoFormat
from av.video.frame import VideoFrame
from av.video.reformatter import ColorRange, Colorspace, VideoReformatter

from ..._utils.process import get_architecture, get_cpu_share, leak_after_fork
from ..checks.low_bit_depth import check_levels
from ..checks.unsupported_colors import check_colors
from ..containers.container import Container, get_same_stream
from ..source import RGB, DecodedFrame, Frame, HdrColors, ReadOptions, YuvLayout, YuvPlanes
from ..sources.memory_frames import to_contiguous
from .alpha import (
    HeifAlpha,
    decode_first_frame,
    find_heif_alpha,
    find_matte,
    has_unused_alpha,
    has_webm_alpha,
    may_have_alpha,
)
from .color_tags import HDR_TRANSFERS
from .container_crop import NO_MARGINS, Margins
from .frame_filters import (
    ACCURATE_SCALING,
    CENTERED_CHROMA,
    CHROMA_BY_FIELD,
    SHRUNK_HDR_FORMAT,
    Cropper,
    FieldMarker,
    Scaler,
    deinterlace,
)
from .gpu_frames import CUDA_FORMAT, frame_to_cpu, get_gpu_planes
from .jpeg_frames import has_jpeg_planes, planes_through_jpeg, rgb_through_jpeg, view_planes
from .narrow_band import ColorModel, FfmpegInput, ValueBand, get_ffmpeg_path
from .render_plan import BT601, RenderPlan, RenderPlanner, get_cropped_size, plan_draft
from .renderer import MIN_OPAQUE_ALPHA, Renderer
from .side_data import Orientation, read_display_layout

if TYPE_CHECKING:
    from av.video.stream import VideoStream

YUV420_FORMATS = ("yuv420p", "yuvj420p")
MAX_SINGLE_THREAD_PIXELS = 640 * 480  # converting such a frame is quicker than handing it to threads
PAIRWISE_FORMATS = ("yuv420p", "yuvj420p", "yuva420p", "yuv422p", "yuvj422p")  # see `_fill_odd_column`
REFORMATTER_MATRICES = {BT601: Colorspace.ITU601, "bt709": Colorspace.ITU709}
SIMD_PIXELS = 16  # FFmpeg converts this many pixels at once
ALIGNED_PIXELS = 64  # a crop at a multiple of this keeps all planes aligned in memory


# The frames before and after a frame, which deinterlacing needs. None at either end of the video.
Neighbors = tuple[VideoFrame | None, VideoFrame | None]
NO_NEIGHBORS: Neighbors = None, None


class Rendering(NamedTuple):
    """What a run of frames with the same `plan` has in common."""

    plan: RenderPlan
    stored_size: tuple[int, int]  # width and height after cropping
    shape: tuple[int, int]  # height and width as displayed
    has_filters: bool  # that change the decoded frame before its conversion
    has_planes: bool  # see `get_yuv_planes`
    has_regions: bool
    has_draft: bool


class FrameConverter:
    """Converts one stream's frames to RGB. Raises MediaError if its colors, shape or alpha cannot be rendered.

    Attributes:
        needs_alpha_decoder: Whether the frames must come from `create_webm_alpha_decoder`.
    """

    def __init__(self, container: Container, stream: VideoStream, options: ReadOptions) -> None:
        self.planner = RenderPlanner(container, stream, options)
        self._options = options
        self._applied_corrections = container.warnings.corrections["video"]
        self._location = container.location
        self._scaler = Scaler(container.location)
        self._cropper = Cropper(container.location)
        self._field_marker = FieldMarker(container.location)
        self._renderer = Renderer(options, container.warnings, _build_ffmpeg_input(container, stream))
        check_colors(container, stream, options)
        if not options.as_stored and not container.is_live:
            _check_levels(container, stream, options.bit_depth)
        # A pool of idle reformatters, so that several threads can convert frames at once. Thread-local storage would
        # not be safe: a forked process frees the reformatters of the parent's other threads, and then waits forever for
        # their FFmpeg worker threads, which do not exist after a fork.
        self._reformatters: deque[VideoReformatter] = deque()
        leak_after_fork(self._reformatters)
        self._rendering: Rendering | None = None  # of the latest frame
        self._heif_alpha: HeifAlpha | None = None
        self.needs_alpha_decoder = False
        self._uses_alpha = options.background is not None
        if self._uses_alpha:
            self._prepare_alpha(container, stream)

    def _prepare_alpha(self, container: Container, stream: VideoStream) -> None:
        """Find out where the alpha channel is: beside the video (WebM, AVIF, HEIC), in its frames, or nowhere."""
        alpha_stream = find_heif_alpha(container, stream)
        format = stream.codec_context.format
        if alpha_stream is not None or (format is not None and may_have_alpha(format.name)):
            self._renderer.matte = find_matte(container, stream)
        if alpha_stream is None and not has_webm_alpha(container, stream):
            if self._options.background == "auto" and not _is_image_file(container):
                self._uses_alpha = not has_unused_alpha(container, stream)
                self._renderer.trusts_alpha = True
            return
        self._renderer.trusts_alpha = True
        if alpha_stream is None:
            self.needs_alpha_decoder = True
            self.planner.use_layout_of(decode_first_frame(container, stream))
        else:
            self._heif_alpha = HeifAlpha(container, stream, alpha_stream)

    def may_composite(self, decoded: VideoFrame) -> bool:
        """Return whether this frame has an alpha channel that is not ignored."""
        if self._heif_alpha is not None or self.needs_alpha_decoder:
            return True
        return self._uses_alpha and may_have_alpha(decoded.format.name)

    def converts_like(self, other: FrameConverter, decoded: VideoFrame, plan: RenderPlan) -> bool:
        """Return whether two converters with the same plan give a frame the same colors."""
        if self._choose_scale_options(decoded, plan) == other._choose_scale_options(decoded, plan):
            return True
        return np.array_equal(self._convert(decoded, "rgb24", plan), other._convert(decoded, "rgb24", plan))

    def wrap(self, decoded: VideoFrame, neighbors: Neighbors) -> DecodedPixels:
        """Wrap a frame so that any thread can later get it as RGB, as YUV planes for a GPU, or unconverted."""
        plan = self.planner.plan(decoded)
        if self._rendering is None or self._rendering.plan is not plan:
            self._rendering = self.describe_rendering(decoded, plan)
            self._applied_corrections.update(self.planner.corrections)
            if self._options.background is not None and self.may_composite(decoded):
                self._applied_corrections.add("background")
        alpha = None if self._heif_alpha is None else self._heif_alpha.get_frame(decoded)
        return DecodedPixels(self, self._rendering, decoded, neighbors if plan.deinterlaces else NO_NEIGHBORS, alpha)

    def describe_rendering(self, decoded: VideoFrame, plan: RenderPlan) -> Rendering:
        stored_size = get_cropped_size(decoded, plan.margins)
        width, height = plan.size or stored_size
        is_transposed, _ = plan.orientation
        # Compositing looks at the whole alpha channel. `bit_depth` rescales a frame in place, and so only once.
        is_divisible = not self.may_composite(decoded) and self._options.bit_depth is None
        is_divisible &= not self._options.through_jpeg  # JPEG's blocks lie on the whole frame's grid
        return Rendering(
            plan,
            stored_size,
            shape=(width, height) if is_transposed else (height, width),
            has_filters=plan.deinterlaces or plan.margins != NO_MARGINS or plan.field_order is not None,
            has_planes=not plan.maps_tones and self._heif_alpha is None,
            has_regions=is_divisible and (plan.maps_tones or _can_convert_in_parts(decoded, plan)),
            has_draft=is_divisible and plan.has_draft,
        )

    def to_decoded(self, pixels: VideoFrame, plan: RenderPlan, alpha: VideoFrame | None) -> DecodedFrame | None:
        """Return None for a frame that has to be composited, which only `render` does."""
        if self.may_composite(pixels):
            opacity = self._read_alpha(pixels, plan, alpha)
            if opacity is not None and opacity.min() < MIN_OPAQUE_ALPHA:
                return None
        hdr_colors = HdrColors(plan.matrix, plan.tags) if plan.tags.is_hdr or plan.maps_tones else None
        return DecodedFrame(pixels, *plan.orientation, hdr_colors, plan.pixel_aspect)

    def apply_filters(self, decoded: VideoFrame, neighbors: Neighbors, plan: RenderPlan) -> VideoFrame:
        """Deinterlace and crop a frame."""
        if plan.deinterlaces:
            return self._crop(self._deinterlace(decoded, neighbors, plan), plan)
        return self._crop(self._mark_fields(decoded, plan), plan)

    def _deinterlace(self, decoded: VideoFrame, neighbors: Neighbors, plan: RenderPlan) -> VideoFrame:
        previous, following = (None if frame is None else self._mark_fields(frame, plan) for frame in neighbors)
        decoded = self._mark_fields(decoded, plan)
        only_flagged = self._options.deinterlace == "auto"
        return deinterlace(previous, decoded, following, self._location, only_flagged=only_flagged)

    def _mark_fields(self, decoded: VideoFrame, plan: RenderPlan) -> VideoFrame:
        decoded = frame_to_cpu(decoded)
        return decoded if plan.field_order is None else self._field_marker.mark(decoded, plan.field_order)

    def _crop(self, decoded: VideoFrame, plan: RenderPlan) -> VideoFrame:
        return decoded if plan.margins == NO_MARGINS else self._cropper.crop(frame_to_cpu(decoded), plan.margins)

    def render(self, decoded: VideoFrame, plan: RenderPlan, separate_alpha: VideoFrame | None) -> RGB:
        """Return a cropped frame as it is displayed: with size, bit depth, tone mapping, background and rotation."""
        through_jpeg = self._options.through_jpeg
        if through_jpeg and separate_alpha is None and has_jpeg_planes(decoded, plan):
            return planes_through_jpeg(decoded, plan)
        self._prepare_16_bits(decoded, plan)
        if plan.maps_tones:
            rgb = self._renderer.render(self._to_hdr_rgb(decoded, plan), plan.tags)
        else:
            rgb = self._convert(decoded, "rgb24", plan)
        alpha = self._read_alpha(decoded, plan, separate_alpha)
        if alpha is not None:
            rgb = self._renderer.composite(rgb, alpha)
        rgb = to_contiguous(_orient(rgb, plan.orientation))
        return rgb_through_jpeg(rgb) if through_jpeg else rgb

    def _read_alpha(
        self, decoded: VideoFrame, plan: RenderPlan, separate_alpha: VideoFrame | None
    ) -> npt.NDArray[np.uint8] | None:
        if separate_alpha is not None:  # a gray image
            return self._convert(self._crop(separate_alpha, plan), "rgb24", plan)[..., 0]
        if self._uses_alpha and may_have_alpha(decoded.format.name):
            return self._convert(decoded, "rgba", plan)[..., 3]
        return None

    def render_region(self, decoded: VideoFrame, plan: RenderPlan, rows: slice, columns: slice) -> RGB:
        """Return a region of an opaque frame before rotation, with the values that `render` gives it."""
        if plan.maps_tones:
            self._prepare_16_bits(decoded, plan)
            return self._renderer.render(self._to_hdr_rgb(decoded, plan)[rows, columns], plan.tags)
        margins = _choose_aligned_margins(decoded, rows, columns)
        rgb = self._convert(self._cropper.crop(decoded, margins), "rgb24", plan)
        top, left = margins.top, margins.left
        return rgb[rows.start - top : rows.stop - top, columns.start - left : columns.stop - left]

    def _prepare_16_bits(self, decoded: VideoFrame, plan: RenderPlan) -> None:
        """If the frame has 16 bits, note its range for the warnings, and apply `bit_depth` in place."""
        if not _has_16_bits(decoded.format.name):
            return
        if self._options.bit_depth is not None:
            decoded.make_writable()  # the decoder may still use its buffer as a reference
        samples = _color_samples(decoded)
        self._renderer.note_values(samples, _get_color_model(decoded.format.name), plan.tags)
        self._renderer.apply_bit_depth(samples)

    def _to_hdr_rgb(self, decoded: VideoFrame, plan: RenderPlan) -> npt.NDArray[Any]:
        """Resize a frame and convert it to uint16 (H, W, 3), for tone mapping."""
        if not plan.is_draft:
            return self._scaler.to_rgb(decoded, plan.size, plan.matrix, "rgb48le", ACCURATE_SCALING).to_ndarray()
        planar = self._scaler.to_rgb(decoded, plan.size, plan.matrix, SHRUNK_HDR_FORMAT, ACCURATE_SCALING)
        green, blue, red = _color_samples(planar)
        return np.stack([red, green, blue]).transpose(1, 2, 0)  # tone mapping reads one channel at a time

    def _convert(self, decoded: VideoFrame, format: str, plan: RenderPlan) -> npt.NDArray[Any]:
        """Resize a frame and convert it to a packed RGB format."""
        scale_options = self._choose_scale_options(decoded, plan)
        if scale_options is not None:
            scaled = self._scaler.to_rgb(decoded, plan.size, plan.matrix, format, scale_options)
            return _fill_odd_column(scaled, decoded).to_ndarray()
        try:
            reformatter = self._reformatters.pop()
        except IndexError:
            reformatter = VideoReformatter()
        converted = to_rgb_bt601(decoded, reformatter, format)
        self._reformatters.append(reformatter)
        return converted.to_ndarray()

    def _choose_scale_options(self, decoded: VideoFrame, plan: RenderPlan) -> str | None:
        """Return the options of FFmpeg's `scale` filter, or None if PyAV's faster reformatter converts the frame.

        The two interpolate the chroma of some formats differently, such as 10-bit 4:2:0. Features that were saved with
        `as_stored` and the tagged colors have the filter's values, whatever the tag.
        """
        options = self._options
        if plan.size is not None or plan.matrix != BT601 or (options.as_stored and options.colours == "tagged"):
            return ACCURATE_SCALING if options.through_jpeg else CENTERED_CHROMA
        if decoded.interlaced_frame:
            # PyAV's reformatter mixes the colors of the two fields. FFmpeg refuses fields that share a chroma row.
            chroma_rows = decoded.format.chroma_height()
            shares_row = chroma_rows % 2 == 1 and chroma_rows <= decoded.height // 2
            return CENTERED_CHROMA if shares_row else CHROMA_BY_FIELD
        return None


class DecodedPixels:
    """A decoded frame that is filtered and converted on demand, so that it costs nothing unless it is used.

    Implements `FramePixels`. `alpha` is a separate alpha channel.
    """

    def __init__(
        self,
        converter: FrameConverter,
        rendering: Rendering,
        decoded: VideoFrame,
        neighbors: Neighbors,
        alpha: VideoFrame | None,
    ) -> None:
        self.rendering = rendering
        self.shape = rendering.shape
        self.is_transposed, _ = rendering.plan.orientation
        self.is_tone_mapped = rendering.plan.maps_tones
        self._converter = converter
        self._unfiltered = decoded
        self._neighbors = neighbors
        self._alpha = alpha
        self._filter: Callable[[], VideoFrame] | None = None
        if rendering.has_filters:
            self._filter = cache(partial(converter.apply_filters, decoded, neighbors, rendering.plan))

    @property
    def _filtered(self) -> VideoFrame:
        return self._unfiltered if self._filter is None else self._filter()

    def to_rgb(self) -> RGB:
        return self._converter.render(frame_to_cpu(self._filtered), self.rendering.plan, self._alpha)

    def planes(self) -> YuvPlanes | None:
        return get_yuv_planes(self._filtered, self.rendering.plan) if self.rendering.has_planes else None

    def decoded(self) -> DecodedFrame | None:
        return self._converter.to_decoded(frame_to_cpu(self._filtered), self.rendering.plan, self._alpha)

    @property
    def region(self) -> Callable[[slice, slice], RGB] | None:
        return self._render_region if self.rendering.has_regions else None

    @property
    def draft(self) -> Callable[[tuple[int, int]], DecodedPixels | None] | None:
        return self._create_draft if self.rendering.has_draft else None

    @property
    def with_fields(self) -> Callable[[], DecodedPixels] | None:
        plan = self.rendering.plan
        return partial(self._replan, plan._replace(deinterlaces=False)) if plan.deinterlaces else None

    def _render_region(self, rows: slice, columns: slice) -> RGB:
        plan = self.rendering.plan
        region = to_stored_region(rows, columns, self.shape, plan.orientation)
        return _orient(self._converter.render_region(frame_to_cpu(self._filtered), plan, *region), plan.orientation)

    def _create_draft(self, final_shape: tuple[int, int]) -> DecodedPixels | None:
        plan, stored_size = self.rendering.plan, self.rendering.stored_size
        draft_plan = plan_draft(plan, plan.size or stored_size, stored_size, final_shape)
        if draft_plan is None:
            return None
        draft = self._replan(draft_plan)
        draft._filter = self._filter  # which runs only once
        return draft

    def _replan(self, plan: RenderPlan) -> DecodedPixels:
        rendering = self._converter.describe_rendering(self._unfiltered, plan)
        return DecodedPixels(self._converter, rendering, self._unfiltered, self._neighbors, self._alpha)


def _check_levels(container: Container, stream: VideoStream, bit_depth: int | None) -> None:
    """Raise MediaError for frames of 16 bits, or gray ones of 12 or 14, that would shrink to a few gray levels."""
    format = stream.codec_context.format
    if format is None or not (_has_16_bits(format.name) or format.name.startswith(("gray12", "gray14"))):
        return
    key = _check_levels, stream.index, bit_depth
    if key in container.stream_facts:
        return
    if _has_16_bits(format.name):
        band = ValueBand(bit_depth or 16, _build_ffmpeg_input(container, stream))
    else:
        bits = format.components[0].bits
        band = ValueBand(bits, _build_ffmpeg_input(container, stream), format_bits=bits)

    def include(frame: VideoFrame) -> ValueBand:
        band.include(_color_samples(frame), _get_color_model(format.name), is_hdr=frame.color_trc in HDR_TRANSFERS)
        return band

    with container.probe() as handle:
        unread = get_same_stream(handle, stream)
        unread.codec_context.thread_count = 1
        frames = (frame for frame in handle.decode(unread) if frame.format.name == format.name)
        check_levels(map(include, frames), container.location)
    container.stream_facts[key] = True


def _can_convert_in_parts(decoded: VideoFrame, plan: RenderPlan) -> bool:
    """Return whether converting a part of a frame saves time, and gives the same values as converting all of it."""
    is_large = decoded.width * decoded.height > MAX_SINGLE_THREAD_PIXELS
    return is_large and plan.margins == NO_MARGINS and _converts_by_block(decoded, plan)


def _converts_by_block(decoded: VideoFrame, plan: RenderPlan) -> bool:
    """Return whether the RGB values of each block of 2 × 2 pixels depend on that block alone.

    FFmpeg interpolates chroma if the height is odd, and converts the fields of interlaced frames separately.
    """
    is_yuv420 = decoded.format.name in (*YUV420_FORMATS, CUDA_FORMAT)
    return is_yuv420 and decoded.height % 2 == 0 and not decoded.interlaced_frame and plan.size is None


def _choose_aligned_margins(decoded: VideoFrame, rows: slice, columns: slice) -> Margins:
    """Return margins around a region, such that FFmpeg converts the rest with the same code as the whole frame."""
    left = right = 0
    if decoded.width % SIMD_PIXELS == 0:  # otherwise, ARM has other code, which rounds differently
        left = columns.start // ALIGNED_PIXELS * ALIGNED_PIXELS
        right = (decoded.width - columns.stop) // ALIGNED_PIXELS * ALIGNED_PIXELS
    return Margins(left=left, top=rows.start // 2 * 2, right=right, bottom=(decoded.height - rows.stop) // 2 * 2)


def to_stored_region(
    rows: slice, columns: slice, shape: tuple[int, ...], orientation: Orientation
) -> tuple[slice, slice]:
    """Map a region of a displayed frame of `shape` (height, width) to its rows and columns before rotation."""
    is_transposed, flipped_axes = orientation
    stored = []
    for axis, displayed in enumerate((rows, columns)):
        start, stop, _ = displayed.indices(shape[axis])
        stored.append(slice(shape[axis] - stop, shape[axis] - start) if axis in flipped_axes else slice(start, stop))
    return (stored[1], stored[0]) if is_transposed else (stored[0], stored[1])


def _is_image_file(container: Container) -> bool:
    return container.format.endswith(("_pipe", "image2"))


def _build_ffmpeg_input(container: Container, stream: VideoStream) -> FfmpegInput:
    arguments = ["-i", get_ffmpeg_path(container.identity), "-map", f"0:{stream.index}"]
    if container.handle.streams.audio:
        arguments += ["-map", "0:a", "-c:a", "copy"]
    return FfmpegInput(tuple(arguments), float(stream.average_rate or 0))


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

    This matches OpenCV before version 4.13, which the reference tool uses.
    """
    needs_no_threads = decoded.width * decoded.height <= MAX_SINGLE_THREAD_PIXELS or get_cpu_share() == 1
    # With 0, FFmpeg chooses. The pixels of other formats, such as Bayer, may depend on the number of threads.
    threads = 1 if needs_no_threads and decoded.format.name in YUV420_FORMATS else 0
    converted = reformatter.reformat(
        decoded, format=format, src_colorspace=Colorspace.ITU601, dst_colorspace=Colorspace.ITU601, threads=threads
    )
    return _fill_odd_column(converted, decoded)


def shrink_to_rgb(frame: Frame, width: int, height: int) -> RGB | None:
    """Resize a frame with FFmpeg's bicubic filter and then convert it to RGB, which is much faster than the reverse.

    Returns:
        The rotated frame, uint8 (height, width, 3). None if the frame needs more than BT.601 or BT.709, for example
            because it is HDR.
    """
    planes = frame.planes()
    decoded = None if planes is None else frame.decoded()
    if planes is None or decoded is None or planes.layout.matrix not in REFORMATTER_MATRICES:
        return None
    if decoded.is_transposed:
        width, height = height, width
    matrix = REFORMATTER_MATRICES[planes.layout.matrix]
    small = VideoReformatter().reformat(
        decoded.pixels,
        width,
        height,
        "rgb24",
        src_colorspace=matrix,
        dst_colorspace=matrix,
        interpolation="BICUBIC",
        threads=1,
    )
    return _orient(small.to_ndarray(), (decoded.is_transposed, decoded.mirrored)).copy()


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


def get_yuv_planes(decoded: VideoFrame, plan: RenderPlan) -> YuvPlanes | None:
    """Return a frame's YUV planes, or None if applying a color matrix to them would not reproduce FFmpeg's RGB."""
    if not _converts_by_block(decoded, plan):
        return None
    format_name = decoded.format.name
    planes: Any = get_gpu_planes(decoded) if format_name == CUDA_FORMAT else None
    if planes is None:
        planes = view_planes(decoded)
    y, u, v = planes
    is_full_range = format_name == "yuvj420p" or decoded.color_range == ColorRange.JPEG
    return YuvPlanes(y, u, v, YuvLayout(plan.matrix, is_full_range, *plan.orientation))


def frame_signature(decoded: VideoFrame) -> object:
    """Return a value that is equal for frames that display identically.

    The value includes the color tags and the layout, because the pixels of a black frame do not reveal them.
    """
    rgb = to_rgb_bt601(frame_to_cpu(decoded), VideoReformatter()).to_ndarray()
    return rgb.shape, rgb.tobytes(), decoded.colorspace, decoded.color_range, read_display_layout(decoded)
