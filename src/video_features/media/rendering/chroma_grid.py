"""Prepares frames for a crop that starts between two color samples.

FFmpeg's `crop` filter only moves the start of each plane. That is correct only on the grid of the color samples:

    4:2:0          a b | c d        a and b share their color, and a crop at b would pair b with c
    interlaced     lines 0 and 2 share a color line, and so do 1 and 3, so a crop must start at line 0, 4, 8 …
    Bayer          R G | R G        a crop at G would swap the colors

In NV12 and in formats with more than 8 bits, a crop off the grid even starts in the middle of a sample.
"""

from fractions import Fraction
from typing import cast

from av.filter import Graph
from av.video.format import VideoFormat
from av.video.frame import VideoFrame

from .scaler_tags import FrameTags, create_hiding_filter

BAYER_STEP = 2
LARGEST_STEP = 4  # 4:1:0 has one color sample for 4 × 4 pixels


def is_on_chroma_grid(format: VideoFormat, left: int, top: int, *, is_interlaced: bool) -> bool:
    """Return whether a crop that starts at this pixel keeps the colors of frames in this format."""
    if format.is_bayer:
        return left % BAYER_STEP == 0 and top % BAYER_STEP == 0
    column_step = LARGEST_STEP // format.chroma_width(LARGEST_STEP)
    line_step = LARGEST_STEP // format.chroma_height(LARGEST_STEP)
    if is_interlaced and line_step > 1:
        line_step *= 2
    return left % column_step == 0 and top % line_step == 0


class ChromaUpsampler:
    """Gives each pixel its own color sample, so that a crop may start anywhere. Keeps the bit depth and the tags."""

    def __init__(self) -> None:
        self._graph: Graph | None = None
        self._input: tuple[str, int, int] | None = None  # the format and size that the graph was built for

    def upsample(self, decoded: VideoFrame) -> VideoFrame:
        input_format = decoded.format.name, decoded.width, decoded.height
        if self._graph is None or input_format != self._input:
            self._graph = _build_graph(decoded)
            self._input = input_format
        self._graph.push(decoded)
        upsampled = cast(VideoFrame, self._graph.pull())
        tags = FrameTags.read(decoded)
        upsampled.color_primaries, upsampled.color_trc = tags.primaries, tags.transfer
        if not decoded.format.is_bayer:
            upsampled.colorspace, upsampled.color_range = decoded.colorspace, decoded.color_range
        return upsampled


def _build_graph(decoded: VideoFrame) -> Graph:
    # FFmpeg refuses to convert the two fields separately if they share a color line.
    by_field = -1 if decoded.format.chroma_height() % 2 == 0 else 0  # -1: if the frame is flagged as interlaced
    filters = [
        create_hiding_filter(hides_matrix=True),
        ("setparams", "range=unknown"),  # without a matrix and a range, the scaler leaves the values as they are
        ("scale", f"interl={by_field}:flags=neighbor+accurate_rnd"),
        ("format", _choose_full_chroma_format(decoded.format)),
    ]
    graph = Graph()
    graph.threads = 1  # worker threads would not survive a fork
    source = graph.add_buffer(width=decoded.width, height=decoded.height, format=decoded.format, time_base=Fraction(1))
    nodes = [graph.add(name, options) for name, options in filters]
    graph.link_nodes(source, *nodes, graph.add("buffersink")).configure()
    return graph


def _choose_full_chroma_format(format: VideoFormat) -> str:
    if format.is_bayer:
        return "rgb48le" if format.bits_per_pixel == 16 else "rgb24"
    if format.name.startswith("yuvj"):  # full range
        return "yuvj444p"
    has_alpha = any(component.is_alpha for component in format.components)
    name = "yuva444p" if has_alpha else "yuv444p"
    bits = format.components[0].bits
    return name if bits == 8 else f"{name}{bits}le"
