"""Encodes frames at their presentation times, which need not be evenly spaced.

`FrameFormatter` first rotates the frames, gives them the same even size, and converts them to YUV 4:2:0.
"""

import errno
from collections.abc import Iterable, Mapping
from fractions import Fraction
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

import av
from av.codec.context import Flags
from av.container import OutputContainer
from av.filter import Graph
from av.packet import Packet
from av.video.frame import PictureType, VideoFrame
from av.video.reformatter import ColorRange

from ..rendering.box import Box
from ..rendering.chroma_grid import ChromaUpsampler, is_on_chroma_grid
from ..rendering.frame_filters import ACCURATE_SCALING, CENTERED_CHROMA, SHRUNK_HDR_FORMAT
from ..rendering.renderer import tone_map
from ..rendering.scaler_tags import YUV_MATRICES, FrameTags, create_hiding_filter
from ..source import RGB, DecodedFrame, Frame

if TYPE_CHECKING:
    from av.video.stream import VideoStream

MAX_TIMESCALE = 60_000  # ticks per second; about the finest that MPEG-4 Part 2 allows
MAX_RATE_DENOMINATOR = 1001  # the denominator of the NTSC rates
COLOR_TAGS = ("colorspace", "color_range", "color_primaries", "color_trc")
# `faststart` puts the index first, so that playback can start during a download. `movie_timescale` makes edit lists
# more precise than the default milliseconds, whose rounding can hide a short last frame.
MP4_OPTIONS = {"movflags": "faststart", "movie_timescale": str(MAX_TIMESCALE)}
# FFmpeg's muxer names, for the suffixes whose muxer is not simply named after the suffix.
MUXERS = {".mkv": "matroska", ".ts": "mpegts", ".m2ts": "mpegts", ".wmv": "asf"}
MUXER_OPTIONS = {
    # Without "unofficial", FFmpeg drops 360°, 3D and Dolby Vision metadata.
    ".mp4": {**MP4_OPTIONS, "strict": "unofficial"},
    ".mov": MP4_OPTIONS,
    ".mkv": {"write_crc32": "0"},  # `Remuxer` may edit the header
    ".m2ts": {"mpegts_m2ts_mode": "1"},
    ".wav": {"rf64": "auto"},  # for more than 4 GB
}
DISK_ERRNOS = {errno.ENOSPC, errno.EDQUOT, errno.EROFS}  # a full or read-only disk, which affects every output

Size = tuple[int, int]  # width, height
Filter = tuple[str, str]  # FFmpeg's name, and the options

# Color tags, as numbered in ITU-T H.273. BT.709 has the same number as a matrix, as primaries and as a transfer.
BT601, BT709 = 6, 1
INTERLACED_HEIGHT_STEP = 4  # each field of a 4:2:0 frame needs an even height
MAX_SHAPE_ERROR = Fraction(1, 200)  # aspect ratios this close differ only by rounding, as 854×480 and 640×360 do


def open_output(path: Path, suffix: str = ".mp4") -> OutputContainer:
    """Create a file in the format that `suffix` implies. Add all streams before writing the first packet."""
    format = MUXERS.get(suffix, suffix.removeprefix("."))
    options = dict(MUXER_OPTIONS.get(suffix, {}))
    return av.open(f"file:{path}", "w", format=format, container_options=options)


class VideoEncoder:
    """A video stream of an output container.

    Args:
        like: A frame with the size, pixel format, color tags and interlacing of all frames.
        fps: The nominal frame rate. Multiples of 1 / fps are stored exactly, and other times to about 20 µs.
        options: The codec's options, such as `crf`.
        pixel_aspect: The width of a pixel divided by its height.
    """

    def __init__(
        self,
        container: OutputContainer,
        like: VideoFrame,
        fps: Fraction,
        options: Mapping[str, str] | None = None,
        *,
        codec: str = "libx264",
        pixel_aspect: Fraction = Fraction(1),
    ) -> None:
        """Add a video stream to `container`, with the size, pixel format and color tags of the frame `like`."""
        rate = fps.limit_denominator(MAX_RATE_DENOMINATOR) or fps  # keep a tiny rate that would round to 0
        # With a multiple of the rate's numerator, each frame lasts a whole number of ticks.
        ticks_per_second = rate.numerator * max(1, MAX_TIMESCALE // rate.numerator)
        self._time_base = Fraction(1, ticks_per_second)
        self._container = container
        self._stream = cast("VideoStream", container.add_stream(codec, rate=rate, options=dict(options or {})))
        context = self._stream.codec_context
        context.width, context.height, context.pix_fmt = like.width, like.height, like.format.name
        context.time_base = self._time_base
        context.sample_aspect_ratio = pixel_aspect
        context.thread_type = "AUTO"  # PyAV's default, slice threading, is slower and gives larger files
        if like.interlaced_frame:
            context.flags |= Flags.interlaced_dct | Flags.interlaced_me
            # X264 also reads the field order from each frame, but too late for the first frames.
            if _is_bottom_field_first(like):
                context.options["x264-params"] = "bff=1"
        for tag in COLOR_TAGS:
            setattr(context, tag, getattr(like, tag))
        self._last_pts = -1
        self._durations: dict[int | None, int] = {}  # by PTS, for the frames inside the encoder

    def write(self, frame: VideoFrame, seconds: Fraction, end_seconds: Fraction) -> None:
        """Encode a frame that is displayed between these times. Overwrites the frame's timestamp."""
        pts = self._last_pts = max(self._last_pts + 1, round(seconds / self._time_base))
        self._durations[pts] = max(1, round(end_seconds / self._time_base) - pts)
        frame.pts, frame.time_base = pts, self._time_base
        frame.pict_type = PictureType.NONE  # otherwise, the encoder repeats the source's choice of I, P or B
        self._mux(self._stream.encode(frame))

    def finish(self) -> None:
        self._mux(self._stream.encode(None))

    def _mux(self, packets: Iterable[Packet[Any]]) -> None:
        for packet in packets:
            # Without a duration, the muxer cannot tell when the last frame ends.
            packet.duration = self._durations.pop(packet.pts)
            self._container.mux(packet)


class FrameFormatter:
    """Converts all frames to one format, chosen for the `first` frame.

    Frames of another shape get black bars, unless `size` is a width and height, to which all frames are center-cropped.
    Sources with more than 8 bits per sample are converted to 10 bits, so HDR is preserved. Interlaced frames stay
    interlaced unless their lines are resampled or reordered.

    Args:
        size: The shorter side, or the width and height, with square pixels. By default, frames are not resampled: they
            keep their pixel aspect ratio, and an odd width or height loses its last pixel.
        has_shifted_fields: A crop has removed an odd number of lines at the top, so the declared field order is wrong.
        is_one_view: The frames have lost any second stereo view.
        box: The region to keep of each displayed frame, as for `extract`, before `size` applies.
        tone_map: The curve that converts HDR frames to SDR. They, and SDR frames with wide primaries, become BT.709.

    Attributes:
        source_size: The size of the first frame after rotation and `box`.
        size: The size of the converted frames.
        pixel_aspect: The pixel aspect ratio of the converted frames.
        keeps_size: Whether the frames are not resampled.
        keeps_fields: Whether the converted frames are interlaced.
    """

    def __init__(
        self,
        first: Frame,
        size: int | Size | None = None,
        *,
        has_shifted_fields: bool = False,
        is_one_view: bool = False,
        box: Box | None = None,
        tone_map: str | None = None,
    ) -> None:
        """Choose the size, pixel format and interlacing of all converted frames from the `first` frame."""
        self._is_one_view = is_one_view
        self._curve = tone_map
        self.keeps_size = size is None
        decoded = self._get_decoded(first)
        self._source_aspect = _get_rotated_aspect(decoded)
        self._displayed_box = box
        self._box = self._locate_box(first, decoded)  # in the pixels of the current frame
        self.source_size = self._measure(decoded)
        is_tone_mapped = self._is_tone_mapped(first.decoded())
        self._crops = isinstance(size, tuple)
        self.has_added_bars = False
        self.pixel_aspect = self._source_aspect if size is None else Fraction(1)
        is_upside_down = 0 in decoded.mirrored  # `mirrored` lists the flipped axes
        # The two fields of an interlaced frame survive only if even lines stay even, and odd lines stay odd.
        are_lines_reordered = decoded.is_transposed or is_upside_down or has_shifted_fields
        has_fields = bool(decoded.pixels.interlaced_frame) and not are_lines_reordered and not is_tone_mapped
        self.size = self._choose_size(size, has_fields=has_fields)
        self.keeps_fields = has_fields and self._size_preserves_fields()
        is_deep = decoded.pixels.format.components[0].bits > 8 and not is_tone_mapped
        self._format = "yuv420p10le" if is_deep else "yuv420p"
        self._colors = _format_colors(BT709, ColorRange.MPEG) if is_tone_mapped else _choose_colors(decoded.pixels)
        self._upsampler = ChromaUpsampler()
        self._graphs: dict[str, tuple[object, Graph]] = {}  # by step: what its graph was built for, and the graph

    def _choose_size(self, requested: int | Size | None, *, has_fields: bool) -> Size:
        """Return the output's width and height. YUV 4:2:0 needs even sides."""
        width, height = self.source_size
        if requested is None:
            step = INTERLACED_HEIGHT_STEP if has_fields else 2
            return max(2, width - width % 2), max(2, height - height % step)
        if isinstance(requested, int):  # the shorter side
            displayed_width = width * self._source_aspect
            scale = requested / min(displayed_width, Fraction(height))
            return _round_to_even(displayed_width * scale), _round_to_even(height * scale)
        return requested

    def _size_preserves_fields(self) -> bool:
        """Return whether the output's size suits interlacing, and needs no vertical resampling."""
        source_width, source_height = self.source_size
        width, height = self.size
        if height % INTERLACED_HEIGHT_STEP != 0:
            return False
        if self.keeps_size:
            return True
        return height == source_height and width <= _round_to_even(source_width * self._source_aspect)

    def convert(self, frame: Frame) -> VideoFrame:
        decoded = self._get_decoded(frame)
        self._box = self._locate_box(frame, decoded)
        if self._needs_full_chroma(decoded):
            decoded = decoded._replace(pixels=self._upsampler.upsample(decoded.pixels))
        pixels = decoded.pixels
        width, height = self._choose_scaled_size(decoded)
        has_bars = (width, height) != self.size
        self.has_added_bars |= has_bars
        filters = self._list_cropping_filters(decoded, has_bars=has_bars)
        if self._curve is not None and decoded.hdr_colors is not None:
            options = f"in_color_matrix={decoded.hdr_colors.matrix}:{ACCURATE_SCALING}"
            filters += [("scale", f"{width}:{height}:{options}"), ("format", SHRUNK_HDR_FORMAT)]
            hdr = self._run_filters("resize", pixels, filters).to_ndarray()
            pixels = _to_bt709_frame(tone_map(hdr, decoded.hdr_colors.tags, self._curve))
            filters = [create_hiding_filter()]
        # interl=-1 converts the chroma of each field separately if the frame is interlaced.
        options = f"interl=-1:flags=bicubic+accurate_rnd:{CENTERED_CHROMA}:{self._colors}"
        filters += [("scale", f"{width}:{height}:{options}"), ("format", self._format)]
        if has_bars:
            filters.append(("pad", "{}:{}:(ow-iw)/2:(oh-ih)/2".format(*self.size)))
        converted = self._run_filters("convert", pixels, filters)
        FrameTags.read(pixels).restore(converted)
        return converted

    def _needs_full_chroma(self, decoded: DecodedFrame) -> bool:
        """Return whether the box, or the center crop of `size`, may start between two color samples."""
        pixels = decoded.pixels
        # FFmpeg moves a center crop onto the chroma grid, but ignores Bayer patterns and fields.
        if pixels.format.is_bayer:
            return True
        is_interlaced = bool(pixels.interlaced_frame)
        has_chroma_by_field = is_interlaced and pixels.format.chroma_height() < pixels.height
        if has_chroma_by_field and self._crops and not self.keeps_fields:
            return True
        if self._box is None:
            return False
        left, top = (self._box.y, self._box.x) if decoded.is_transposed else (self._box.x, self._box.y)
        return not is_on_chroma_grid(pixels.format, left, top, is_interlaced=is_interlaced)

    def _get_decoded(self, frame: Frame) -> DecodedFrame:
        """Return the frame to convert. It is still HDR only if `convert` resizes it before tone mapping."""
        decoded = frame.decoded()
        is_tone_mapped = self._is_tone_mapped(decoded)
        if decoded is not None and not (is_tone_mapped and self.keeps_size):
            return decoded
        rgb = frame.rgb
        pixels = _to_bt709_frame(rgb) if frame.is_tone_mapped else VideoFrame.from_ndarray(rgb, format="rgb24")
        if decoded is not None and (pixels.width, pixels.height) == _get_rotated_size(decoded):
            return DecodedFrame(pixels, pixel_aspect=_get_rotated_aspect(decoded))
        return DecodedFrame(pixels)

    def _is_tone_mapped(self, decoded: DecodedFrame | None) -> bool:
        return self._curve is not None and decoded is not None and decoded.hdr_colors is not None

    def _locate_box(self, frame: Frame, decoded: DecodedFrame) -> Box | None:
        """Convert the box from displayed pixels to those of the rotated frame. Raises MediaError if it does not fit."""
        box = self._displayed_box
        if box is None:
            return None
        displayed_height, displayed_width = frame.shape
        box.check_fits(displayed_width, displayed_height)
        width, height = _get_rotated_size(decoded)
        x, box_width = _rescale_range(box.x, box.width, displayed_width, width)
        y, box_height = _rescale_range(box.y, box.height, displayed_height, height)
        return Box(x, y, box_width, box_height)

    def _measure(self, decoded: DecodedFrame) -> Size:
        """Return the size of a frame after rotation and `box`."""
        return _get_rotated_size(decoded) if self._box is None else (self._box.width, self._box.height)

    def _list_cropping_filters(self, decoded: DecodedFrame, *, has_bars: bool) -> list[Filter]:
        """Return the filters that rotate and crop a frame."""
        filters = [create_hiding_filter(hides_matrix=FrameTags.read(decoded.pixels).is_matrix_refused)]
        if self._is_one_view or decoded.is_transposed or decoded.mirrored:
            filters.append(("sidedata", "mode=delete:type=STEREO3D"))  # or x264 would declare the source's two views
        if decoded.is_transposed:
            filters.append(("transpose", "cclock_flip"))
        for axis in decoded.mirrored:
            filters.append(("vflip" if axis == 0 else "hflip", ""))
        if self._box is not None:
            filters.append(("crop", "x={}:y={}:w={}:h={}:exact=1".format(*self._box)))
        if not has_bars:
            filters.append(("crop", self._choose_crop(decoded)))
        if not self.keeps_fields:
            filters.append(("setfield", "prog"))
        return filters

    def _run_filters(self, step: str, pixels: VideoFrame, filters: list[Filter]) -> VideoFrame:
        """Filter a frame. Each step keeps its graph for as long as the frames and the filters stay the same."""
        key = pixels.format.name, pixels.width, pixels.height, pixels.colorspace, pixels.color_range, filters
        built_for, graph = self._graphs.get(step, (None, None))
        if graph is None or built_for != key:
            graph = _build_graph(pixels, filters)
            self._graphs[step] = key, graph
        graph.push(pixels)
        return cast(VideoFrame, graph.pull())

    def _choose_scaled_size(self, decoded: DecodedFrame) -> Size:
        """Return the part of the output that a frame fills: all of it, unless the shape has changed."""
        if self._crops:
            return self.size
        shape = Fraction(*self._measure(decoded)) * _get_rotated_aspect(decoded)
        aspect_change = shape / (Fraction(*self.source_size) * self._source_aspect)  # above 1 if wider than at first
        if abs(aspect_change - 1) <= MAX_SHAPE_ERROR:
            return self.size
        full_width, full_height = self.size
        if aspect_change > 1:
            return full_width, _round_to_even(full_height / aspect_change)
        return _round_to_even(full_width * aspect_change), full_height

    def _choose_crop(self, decoded: DecodedFrame) -> str:
        """Return the options of FFmpeg's crop filter for the largest area that has the output's shape."""
        width, height = self._measure(decoded)
        if self.keeps_size and (width, height) == self.source_size:
            return f"{min(width, self.size[0])}:{min(height, self.size[1])}:0:0:exact=1"
        shape = Fraction(*self.size) * self.pixel_aspect / _get_rotated_aspect(decoded)  # in the source's pixels
        return f"{min(width, _round_to_even(height * shape))}:{min(height, _round_to_even(width / shape))}"


def _build_graph(pixels: VideoFrame, filters: list[Filter]) -> Graph:
    graph = Graph()
    graph.threads = 1
    source = graph.add(
        "buffer",
        f"video_size={pixels.width}x{pixels.height}:pix_fmt={pixels.format.name}:time_base=1/1000:pixel_aspect=1/1"
        f":colorspace={pixels.colorspace:d}:range={pixels.color_range:d}",
    )
    nodes = [graph.add(name, options) for name, options in filters]
    graph.link_nodes(source, *nodes, graph.add("buffersink")).configure()
    return graph


def _to_bt709_frame(rgb: RGB) -> VideoFrame:
    pixels = VideoFrame.from_ndarray(rgb, format="rgb24")
    pixels.color_primaries = pixels.color_trc = BT709
    return pixels


def _get_rotated_size(decoded: DecodedFrame) -> Size:
    width, height = decoded.pixels.width, decoded.pixels.height
    return (height, width) if decoded.is_transposed else (width, height)


def _get_rotated_aspect(decoded: DecodedFrame) -> Fraction:
    return 1 / decoded.pixel_aspect if decoded.is_transposed else decoded.pixel_aspect


def _rescale_range(start: int, length: int, side: int, new_side: int) -> tuple[int, int]:
    """Return the start and the length of a range of pixels, along a side that is resized."""
    new_start = min(new_side - 1, round(start * new_side / side))
    return new_start, max(1, round((start + length) * new_side / side) - new_start)


def _is_bottom_field_first(frame: VideoFrame) -> bool:
    """Detect the field order with FFmpeg's `select` filter, because PyAV does not expose it."""
    graph = Graph()
    graph.threads = 1
    source = graph.add_buffer(width=frame.width, height=frame.height, format=frame.format, time_base=Fraction(1))
    select = graph.add("select", expr="eq(interlace_type,BOTTOMFIRST)")
    graph.link_nodes(source, select, graph.add("buffersink")).configure()
    graph.push(frame)
    try:
        graph.pull()
    except BlockingIOError:  # the frame was not selected
        return False
    return True


def _choose_colors(pixels: VideoFrame) -> str:
    """Return the options of FFmpeg's scale filter for the color matrix and range. Unknown values pass through."""
    if pixels.format.is_rgb or pixels.format.has_palette or pixels.format.name.startswith(("gray", "ya", "mono")):
        return _format_colors(BT601, ColorRange.MPEG)  # what extraction assumes by default
    return _format_colors(pixels.colorspace, pixels.color_range)


def _format_colors(matrix: int, color_range: int) -> str:
    options = f"out_range={color_range:d}"
    if matrix in YUV_MATRICES:
        options += f":out_color_matrix={matrix:d}"
    return options


def _round_to_even(side: Fraction) -> int:
    return max(2, 2 * round(side / 2))
