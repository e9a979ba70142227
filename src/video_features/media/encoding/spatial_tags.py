"""Gives a clip the tags of 360° and stereo video, and of ambisonic audio, which PyAV cannot set for an encoder.

In MP4 and MOV, they are boxes in a track's sample entry. They take the space of a placeholder in the finished file's
index, so that the media data does not move:

    before    [moov [trak … [avc1]] [udta placeholder ......]] [mdat]
    after     [moov [trak … [avc1 [st3d] [sv3d]]] [free ....]] [mdat]

See Google's Spherical Video V2 and Spatial Audio RFCs, and for `vexu` Apple's stereo video extensions of ISOBMFF.
"""

import io
import logging
import struct
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from av.container import OutputContainer

from ...errors import MediaError
from ..audio.ambisonics import iter_audio_entry_boxes, read_sa3d
from ..containers.container import Container, once_per_stream
from ..parsers.container_elements import Element, find_boxes, find_sample_entry, iter_sample_entry_boxes
from ..rendering.alpha import decode_first_frame
from ..rendering.side_data import StereoPacking, read_display_layout, read_side_data

if TYPE_CHECKING:
    from av.video.stream import VideoStream

    from ..audio.audio_track import AudioFileTrack
    from ..video.video_track import VideoFileTrack

log = logging.getLogger(__name__)

# FFmpeg's AVSphericalMapping: the projection; yaw, pitch and roll; the left, top, right and bottom bounds; the padding.
SPHERICAL_MAPPING = struct.Struct("=4i5I")
EQUIRECTANGULAR, CUBEMAP, EQUIRECTANGULAR_TILE = 0, 1, 2  # values of AVSphericalProjection
APPLE_PROJECTIONS = {3: b"hequ", 5: b"fish"}  # half equirectangular and fisheye, which only `vexu` can declare
ST3D_TOP_BOTTOM, ST3D_LEFT_RIGHT = 1, 2
BOTH_VIEWS_REVERSED = 0b1011  # in `stri`: the order is reversed, and there are a right and a left view
VERSION_AND_FLAGS = bytes(4)
BOX_HEADER_BYTES = 8
SAMPLE_TABLE_PATH = (b"mdia", b"minf", b"stbl", b"stsd")


class SpatialTags(NamedTuple):
    """What a source declares. `spherical` is FFmpeg's side data, and `ambisonics` the payload of `SA3D`."""

    spherical: bytes | None = None
    stereo: StereoPacking | None = None
    ambisonics: bytes | None = None

    def reserve_space(self, container: OutputContainer) -> None:
        """Add the placeholder to a new MP4 or MOV file, before its first packet."""
        num_bytes = sum(len(box) for boxes in self._build_boxes() for box in boxes)
        if num_bytes:
            container.metadata["comment"] = " " * num_bytes

    def write(self, path: Path) -> None:
        """Add the tags that a finished file lacks. Its first track is the video, and any second track the audio."""
        video_boxes, audio_boxes = self._build_boxes()
        if not video_boxes and not audio_boxes:
            return
        with path.open("r+b") as file:
            moov = next(find_boxes(file, b"moov"))
            placeholder = next(find_boxes(file, b"udta", within=moov))
            tracks = [_shift(track, -moov.start) for track in find_boxes(file, b"trak", within=moov)]
            file.seek(moov.start)
            index = file.read(placeholder.start - BOX_HEADER_BYTES - moov.start)
            if len(tracks) > 1:  # first, so that the video track stays in place
                existing = {box.name for box in iter_audio_entry_boxes(io.BytesIO(index), tracks[1])}
                index = _extend_sample_entry(index, tracks[1], _join_missing(audio_boxes, existing))
            if self.stereo is not None:
                index = _blank_vexu(index, tracks[0])
            existing = {box.name for box in iter_sample_entry_boxes(io.BytesIO(index), tracks[0])}
            index = _extend_sample_entry(index, tracks[0], _join_missing(video_boxes, existing))
            unused_bytes = placeholder.end - moov.start - len(index) - BOX_HEADER_BYTES
            file.seek(moov.start)
            file.write(index + _build_box(b"free", bytes(unused_bytes)))

    def _build_boxes(self) -> tuple[list[bytes], list[bytes]]:
        """Return the boxes of the video track, and those of the audio track."""
        video_boxes = []
        apple_boxes = []
        if self.stereo is not None and self.stereo.is_right_view_first:  # which `st3d` cannot declare
            views = _build_box(b"stri", VERSION_AND_FLAGS, bytes([BOTH_VIEWS_REVERSED]))
            packing = _build_box(b"pkin", VERSION_AND_FLAGS, b"side" if self.stereo.is_side_by_side else b"over")
            apple_boxes += [_build_box(b"eyes", views), _build_box(b"pack", packing)]
        elif self.stereo is not None:
            mode = ST3D_LEFT_RIGHT if self.stereo.is_side_by_side else ST3D_TOP_BOTTOM
            video_boxes.append(_build_box(b"st3d", VERSION_AND_FLAGS, bytes([mode])))
        if self.spherical is not None:
            projection, *_ = SPHERICAL_MAPPING.unpack_from(self.spherical)
            if projection in (EQUIRECTANGULAR, CUBEMAP, EQUIRECTANGULAR_TILE):
                video_boxes.append(_build_sv3d(self.spherical))
            elif projection in APPLE_PROJECTIONS:
                kind = _build_box(b"prji", VERSION_AND_FLAGS, APPLE_PROJECTIONS[projection])
                apple_boxes.append(_build_box(b"proj", kind))
        if apple_boxes:
            video_boxes.append(_build_box(b"vexu", *apple_boxes))
        return video_boxes, [] if self.ambisonics is None else [_build_box(b"SA3D", self.ambisonics)]


def read_spatial_tags(video: VideoFileTrack, audio: AudioFileTrack | None) -> SpatialTags:
    """Return the tags of a source in any container."""
    tags = _read_video_tags(video.container, video.stream)
    if audio is None:
        return tags
    return tags._replace(ambisonics=read_sa3d(audio.container, audio.stream))


@once_per_stream
def _read_video_tags(container: Container, stream: VideoStream) -> SpatialTags:
    try:
        frame = decode_first_frame(container, stream)
    except MediaError as error:  # later frames may be intact
        log.debug("Cannot read the tags of 360° and stereo video: %s", error)
        return SpatialTags()
    spherical = read_side_data(frame).get("SPHERICAL")
    return SpatialTags(None if spherical is None else bytes(spherical), read_display_layout(frame).stereo)


def _blank_vexu(index: bytes, track: Element) -> bytes:
    """Turn FFmpeg's own `vexu` into free space. It lacks the packing, and FFmpeg cannot read it beside `st3d`."""
    for box in iter_sample_entry_boxes(io.BytesIO(index), track):
        if box.name == b"vexu":
            return index[: box.start - len(box.name)] + b"free" + index[box.start :]
    return index


def _build_sv3d(spherical: bytes) -> bytes:
    projection, yaw, pitch, roll, left, top, right, bottom, padding = SPHERICAL_MAPPING.unpack_from(spherical)
    pose = _build_box(b"prhd", VERSION_AND_FLAGS, struct.pack(">3i", yaw, pitch, roll))
    if projection == CUBEMAP:
        mapping = _build_box(b"cbmp", VERSION_AND_FLAGS, struct.pack(">2I", 0, padding))  # 0 is the only layout
    else:
        mapping = _build_box(b"equi", VERSION_AND_FLAGS, struct.pack(">4I", top, bottom, left, right))
    header = _build_box(b"svhd", VERSION_AND_FLAGS, b"video_features\0")
    return _build_box(b"sv3d", header, _build_box(b"proj", pose, mapping))


def _build_box(name: bytes, *parts: bytes) -> bytes:
    payload = b"".join(parts)
    return struct.pack(">I4s", BOX_HEADER_BYTES + len(payload), name) + payload


def _join_missing(boxes: list[bytes], existing_names: set[bytes]) -> bytes:
    return b"".join(box for box in boxes if box[4:BOX_HEADER_BYTES] not in existing_names)


def _shift(box: Element, offset: int) -> Element:
    return box._replace(start=box.start + offset, end=box.end + offset)


def _extend_sample_entry(index: bytes, track: Element, boxes: bytes) -> bytes:
    """Append boxes to a track's sample entry, and enlarge the boxes around it."""
    file = io.BytesIO(index)
    parents = [track]
    for name in SAMPLE_TABLE_PATH:
        parents.append(next(find_boxes(file, name, within=parents[-1])))
    entry = find_sample_entry(file, track)
    assert entry is not None
    extended = bytearray(index[: entry.end] + boxes + index[entry.end :])
    for parent in (*parents, entry):
        start = parent.start - BOX_HEADER_BYTES
        struct.pack_into(">I", extended, start, parent.end - start + len(boxes))
    return bytes(extended)
