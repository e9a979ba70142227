"""Reads how to display a frame from FFmpeg's side data: its orientation, and the packing of two stereo views."""

import struct
from fractions import Fraction
from typing import Any, NamedTuple, cast

from av.filter import Graph
from av.sidedata.sidedata import SideDataContainer, Type
from av.video.frame import VideoFrame

from .container_crop import Margins
from .gpu_frames import frame_to_cpu

Orientation = tuple[bool, tuple[int, ...]]  # whether to transpose a frame, and which axes to flip afterward
UPRIGHT: Orientation = False, ()
SIDE_DATA_TYPES = 64  # an upper bound: FFmpeg 8 has 32 types
# Values of FFmpeg's AVStereo3DType. The other packings interleave the views, and have no seam.
SIDE_BY_SIDE, TOP_BOTTOM, SIDE_BY_SIDE_QUINCUNX = 1, 2, 5
RIGHT_VIEW_FIRST = 1  # AV_STEREO3D_FLAG_INVERT
DOVI_HEADER = struct.Struct("=4xB5xB")  # `vdr_rpu_profile` and `bl_video_full_range_flag` of AVDOVIRpuDataHeader


class StereoPacking(NamedTuple):
    """Where a frame has the left and the right view."""

    is_side_by_side: bool  # otherwise, one view is above the other
    is_right_view_first: bool

    def hide_right_view(self, margins: Margins, width: int, height: int) -> Margins:
        """Widen the margins of a frame of this size, so that only the left view remains."""
        left, top, right, bottom = margins
        if self.is_side_by_side:
            hidden = (width - left - right) // 2
            if self.is_right_view_first:
                return margins._replace(left=left + hidden)
            return margins._replace(right=right + hidden)
        hidden = (height - top - bottom) // 2
        if self.is_right_view_first:
            return margins._replace(top=top + hidden)
        return margins._replace(bottom=bottom + hidden)


class DisplayLayout(NamedTuple):
    orientation: Orientation
    stereo: StereoPacking | None
    is_spherical: bool = False


def read_display_layout(decoded: VideoFrame) -> DisplayLayout:
    """Return a frame's layout. What a container declares is on each frame, but H.264's packing only on keyframes."""
    side_data = read_side_data(decoded)
    orientation, stereo = _parse_orientation(side_data.get("DISPLAYMATRIX")), _parse_packing(side_data.get("STEREO3D"))
    return DisplayLayout(orientation, stereo, is_spherical=side_data.get("SPHERICAL") is not None)


def has_ipt_colors(decoded: VideoFrame) -> bool:
    """Return whether a frame's Dolby Vision metadata declares colors that only Dolby's transform makes right."""
    metadata = read_side_data(decoded).get("DOVI_METADATA")
    if metadata is None:
        return False
    content = bytes(metadata)
    (header_offset,) = struct.unpack_from("N", content)
    profile, is_full_range = DOVI_HEADER.unpack_from(content, header_offset)
    return bool(profile == 0 and is_full_range)  # as in FFmpeg's `ff_dovi_guess_profile_hevc`


def read_side_data(decoded: VideoFrame) -> Any:
    try:
        return _get_side_data(decoded)
    except ValueError:  # the frame has side data that PyAV does not know, such as EXIF
        return _get_side_data(_strip_unknown_side_data(frame_to_cpu(decoded)))


def _parse_orientation(matrix: Any) -> Orientation:
    """Parse FFmpeg's display matrix (a, b, c, d), which maps the pixel (x, y) to (a·x + c·y, b·x + d·y)."""
    if matrix is None:
        return UPRIGHT
    a, b, _, c, d = struct.unpack("=5i", bytes(matrix)[:20])  # the first five int32 values of a 3 × 3 matrix
    is_transposed = abs(b) > abs(a)
    vertical_scale, horizontal_scale = (b, c) if is_transposed else (d, a)
    flipped_axes = tuple(axis for axis, sign in enumerate((vertical_scale, horizontal_scale)) if sign < 0)
    return is_transposed, flipped_axes


def _parse_packing(stereo_3d: Any) -> StereoPacking | None:
    if stereo_3d is None:
        return None
    kind, flags = struct.unpack_from("=2i", bytes(stereo_3d))
    if kind not in (SIDE_BY_SIDE, SIDE_BY_SIDE_QUINCUNX, TOP_BOTTOM):
        return None
    return StereoPacking(kind != TOP_BOTTOM, bool(flags & RIGHT_VIEW_FIRST))


def _get_side_data(decoded: VideoFrame) -> Any:
    # `decoded.side_data` would create a reference cycle, which keeps the decoder's buffers in memory.
    return SideDataContainer(decoded)  # type: ignore[call-arg]  # PyAV's stubs lack the argument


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
