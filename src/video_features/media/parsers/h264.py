"""Parses the NAL units in H.264 and HEVC packets, to find parameter sets and field coding.

In field-coded H.264, as in camcorder and TV footage, each field of a frame is a separate packet:

    packets    T0 B0  T1 B1  F2  T3 B3      T, B: top and bottom field; F: a full frame
    frames     0      1      2   3

FFmpeg's decoder outputs frames, but the packets, rates and durations that it reports refer to fields.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from fractions import Fraction
from itertools import islice, pairwise
from typing import TYPE_CHECKING

from ..containers.container import Container, get_time_base, iter_packets
from ..containers.ffmpeg_calls import ratio_to_fraction
from ..timeline.timestamps import DEFAULT_FPS

if TYPE_CHECKING:
    from av.packet import Packet
    from av.stream import Stream
    from av.video.stream import VideoStream

START_CODE = b"\0\0\1"  # precedes each unit in Annex B streams

SEI_NAL_TYPE, SPS_NAL_TYPE = 6, 7
HEVC_SEI_NAL_TYPE = 39
LASTING_SEI_TYPES = (45, 47, 147)  # the stereo layout, the orientation and the transfer function
SLICE_NAL_TYPES = (1, 2, 5)  # the H.264 units that have a slice header
# The NAL unit types that hold slices, and the types that hold parameter sets.
H264_SLICE_TYPES, H264_PARAMETER_TYPES = range(1, 6), (7, 8)
HEVC_SLICE_TYPES, HEVC_PARAMETER_TYPES = range(32), (32, 33, 34)
H264_IDR_TYPE, HEVC_IDR_TYPE = 5, 20  # for HEVC, the IDR frames without leading frames
CHROMA_PROFILES = (100, 110, 122, 244, 44, 83, 86, 118, 128, 138, 139, 134, 135)  # their SPS has a chroma format
SEI_MESSAGE_HEADER = re.compile(rb"(\xff*[^\xff])(\xff*[^\xff])")  # the type and the size, each the sum of its bytes
X264_VERSION = re.compile(rb"x264 - core (\d+)")
FIRST_CONFORMING_X264 = 151  # older versions violate the standard in the 4:4:4 profiles, which include lossless video
SLICE_HEADER_BYTES = 32  # enough to reach the field flags
FIELD_PROBE_PACKETS = 100
TIME_SCALE_TOLERANCE = Fraction(1, 10)


@dataclass(frozen=True)
class NalParser:
    """Splits the packets of one stream into NAL units."""

    is_hevc: bool  # else H.264
    length_bytes: int  # size of each unit's length prefix; 0 for start codes
    is_444: bool = False  # whether the stream has one of H.264's 4:4:4 profiles

    @classmethod
    def from_stream(cls, stream: VideoStream) -> NalParser | None:
        """Return a parser for an H.264 or HEVC stream, or None for other codecs and for streams without extradata."""
        codec = stream.codec_context.codec.canonical_name
        header = stream.codec_context.extradata
        if codec not in ("h264", "hevc") or not header:
            return None
        at = 21 if codec == "hevc" else 4  # the offset of lengthSizeMinusOne in an hvcC or avcC record
        is_record = header[0] == 1 and len(header) > at  # else Annex B
        length_bytes = (header[at] & 3) + 1 if is_record else 0
        is_444 = codec == "h264" and "4:4:4" in (stream.codec_context.profile or "")
        return cls(codec == "hevc", length_bytes, is_444)

    def split(self, data: bytes) -> Iterator[tuple[int, bytes]]:
        """Yield the type and the bytes of each unit."""
        if not self.length_bytes:
            for unit in data.split(START_CODE)[1:]:
                if unit:
                    yield self._unit_type(unit[0]), unit.rstrip(b"\0")
            return
        end = 0
        while end + self.length_bytes < len(data):
            start = end + self.length_bytes
            end = start + int.from_bytes(data[end:start], "big")
            yield self._unit_type(data[start]), data[start:end]

    def find_first(self, data: bytes, *types: int) -> bytes:
        """Return the first unit of one of these types; empty if there is none."""
        return next((unit for unit_type, unit in self.split(data) if unit_type in types), b"")

    def parameter_sets(self, packet: Packet[Stream]) -> tuple[bytes, ...]:
        """Return the parameter sets (VPS, SPS, PPS) that precede the first slice of a packet."""
        parameter_types = HEVC_PARAMETER_TYPES if self.is_hevc else H264_PARAMETER_TYPES
        return tuple(unit for unit_type, unit in self._split_headers(packet) if unit_type in parameter_types)

    def list_lasting_tags(self, packet: Packet[Stream]) -> list[bytes]:
        """Return the messages that a decoder keeps, and H.264's SPS, whose color tags outlast an SPS without any."""
        tags = []
        for unit_type, unit in self._split_headers(packet):
            if self.is_hevc and unit_type == HEVC_SEI_NAL_TYPE:
                tags += _list_lasting_messages(unit[2:])
            elif not self.is_hevc and unit_type == SEI_NAL_TYPE:
                tags += _list_lasting_messages(unit[1:])
            elif not self.is_hevc and unit_type == SPS_NAL_TYPE:
                tags.append(unit)
        return tags

    def _split_headers(self, packet: Packet[Stream]) -> Iterator[tuple[int, bytes]]:
        slice_types = HEVC_SLICE_TYPES if self.is_hevc else H264_SLICE_TYPES
        for unit_type, unit in self.split(bytes(packet)):
            if unit_type in slice_types:
                return
            yield unit_type, unit

    def is_old_x264(self, packet: Packet[Stream]) -> bool | None:
        """Return whether the x264 version in a packet needs FFmpeg's workaround, or None if the packet has none."""
        if not self.is_444:
            return None
        for unit_type, unit in self.split(bytes(packet)):
            version = X264_VERSION.search(unit) if unit_type == SEI_NAL_TYPE else None
            if version is not None:
                # The message also lists the encoder's options. Only its 8×8 transform was faulty.
                return int(version[1]) < FIRST_CONFORMING_X264 and b"8x8dct=0" not in unit
        return None

    def starts_closed_gop(self, packet: Packet[Stream]) -> bool:
        """Return whether a packet holds an IDR frame, which is displayed before the frames of all later packets."""
        return bool(self.find_first(bytes(packet), HEVC_IDR_TYPE if self.is_hevc else H264_IDR_TYPE))

    def is_base_layer(self, packet: Packet[Stream]) -> bool:
        """Return whether an HEVC packet belongs to the lowest temporal layer, judging by its first unit."""
        _, unit = next(self.split(bytes(packet)), (0, b""))
        return len(unit) > 1 and (unit[1] & 7) == 1  # nuh_temporal_id_plus1

    def _unit_type(self, first_byte: int) -> int:
        return (first_byte >> 1) & 0x3F if self.is_hevc else first_byte & 0x1F


def _list_lasting_messages(sei: bytes) -> list[bytes]:
    """Return the messages of `LASTING_SEI_TYPES` in the payload of an SEI unit (ITU-T H.264, 7.3.2.3)."""
    data = sei.replace(b"\0\0\3", b"\0\0")  # remove emulation prevention bytes
    messages = []
    end = 0
    while header := SEI_MESSAGE_HEADER.match(data, end):
        message_type, size = map(sum, header.groups())
        end = header.end() + size
        if message_type in LASTING_SEI_TYPES:
            messages.append(data[header.start() : end])
    return messages


@dataclass(frozen=True)
class FieldCoding:
    """The timing of a field-coded video, estimated from its first packets."""

    packets_per_frame: Fraction  # on average; more than 1
    fps: Fraction
    # The factor that corrects the timestamps: 1/2 if each field was given a full frame's duration, otherwise 1.
    time_scale: Fraction

    @classmethod
    def detect(cls, container: Container, stream: VideoStream) -> FieldCoding | None:
        """Detect interlaced H.264 that stores each field (half a frame) in its own packet.

        Reads the first packets in a separate pass. Returns None if each packet is a full frame.
        """
        slice_parser = _SliceHeaderParser.from_stream(stream)
        if slice_parser is None:
            return None
        packets: list[Packet[Stream]] = []
        with container.probe() as handle:
            packets += islice(iter_packets(handle, handle.streams[stream.index]), FIELD_PROBE_PACKETS)
        packets = [packet for packet in packets if packet.size]
        frames = slice_parser.drop_second_fields(packets)
        if len(frames) == len(packets):
            return None
        frame_seconds = _median_frame_seconds(frames, get_time_base(stream))
        rate = ratio_to_fraction(stream.codec_context.framerate)  # if the bitstream declares a rate
        # Muxing a raw stream at its frame rate gives each field the duration of a frame, which halves the speed.
        has_half_speed = bool(rate) and abs(frame_seconds * rate - 2) < TIME_SCALE_TOLERANCE
        # Correct the speed only if the video is the only stream. Otherwise it would lose sync with the audio.
        corrects_speed = has_half_speed and len(container.handle.streams) == 1
        if corrects_speed:
            container.warnings.add(
                "the timestamps give each field of the video the duration of a frame; reading it at the codec's "
                f"{float(rate):.6g} frames per second"
            )
        if not rate:
            rate = 1 / frame_seconds if frame_seconds else DEFAULT_FPS
        time_scale = Fraction(1, 2) if corrects_speed else Fraction(1)
        packets_per_frame = Fraction(len(packets), len(frames))
        return cls(packets_per_frame, rate, time_scale)


def _median_frame_seconds(frames: list[Packet[Stream]], time_base: Fraction) -> Fraction:
    """Return the median time between consecutive frames, or 0 if fewer than two frames have a PTS."""
    times = sorted(packet.pts for packet in frames if packet.pts is not None)
    steps = sorted(after - before for before, after in pairwise(times))
    return steps[len(steps) // 2] * time_base if steps else Fraction(0)


class _BitReader:
    """Reads the bits of a NAL unit. Raises ValueError at its end."""

    def __init__(self, unit: bytes) -> None:
        data = unit.replace(b"\0\0\3", b"\0\0")  # remove emulation prevention bytes
        self._text = "".join(f"{byte:08b}" for byte in data)
        self._at = 0

    def read_bits(self, count: int) -> int:
        self._at += count
        if self._at > len(self._text):
            raise ValueError("the unit is too short")
        return int(self._text[self._at - count : self._at] or "0", 2)

    def read_golomb(self) -> int:
        """Read an unsigned Exp-Golomb code."""
        zeros = self._text.index("1", self._at) - self._at  # raises ValueError if no 1 is left
        self._at += zeros
        return self.read_bits(zeros + 1) - 1

    def skip_golombs(self, count: int) -> None:
        for _ in range(count):
            self.read_golomb()


@dataclass(frozen=True)
class _SliceHeaderParser:
    """Parses just enough of a slice header to distinguish fields from frames."""

    nal_units: NalParser
    color_plane_bits: int
    frame_num_bits: int

    @classmethod
    def from_stream(cls, stream: VideoStream) -> _SliceHeaderParser | None:
        """Return a parser for a stream, or None if the stream cannot contain field packets."""
        nal_units = NalParser.from_stream(stream)
        if nal_units is None or nal_units.is_hevc:
            return None
        header = stream.codec_context.extradata or b""
        # In an avcC record, the first SPS begins at byte 8.
        parameters = header[8:] if nal_units.length_bytes else nal_units.find_first(header, SPS_NAL_TYPE)
        try:
            return cls._from_sps(nal_units, _BitReader(parameters[1:]))
        except ValueError:  # the SPS is truncated, which decoding reports
            return None

    @classmethod
    def _from_sps(cls, nal_units: NalParser, bits: _BitReader) -> _SliceHeaderParser | None:
        """Parse a sequence parameter set (ITU-T H.264, 7.3.2.1.1). Returns None if it allows only full frames.

        Parsing slice headers needs only the bit widths of the color plane ID and of frame_num. Other values are read
        only to skip them.
        """
        profile = bits.read_bits(8)
        bits.read_bits(16)  # constraint flags, level
        bits.read_golomb()  # SPS ID
        plane_bits = 0
        if profile in CHROMA_PROFILES:
            is_444 = bits.read_golomb() == 3
            if is_444 and bits.read_bits(1):  # the color planes are coded separately
                plane_bits = 2
            bits.skip_golombs(2)  # luma and chroma depth
            bits.read_bits(1)  # transform bypass
            if bits.read_bits(1):  # scaling lists follow, for 4×4 and then for 8×8 blocks
                for size in [16] * 6 + [64] * (6 if is_444 else 2):
                    _skip_scaling_list(bits, size)
        frame_num_bits = bits.read_golomb() + 4  # stored as log2_max_frame_num_minus4
        order_count_type = bits.read_golomb()
        if order_count_type == 0:
            bits.read_golomb()  # width of the picture order count
        elif order_count_type == 1:
            bits.read_bits(1)  # delta_pic_order_always_zero_flag
            bits.skip_golombs(2)  # order count offsets
            cycle_length = bits.read_golomb()
            bits.skip_golombs(cycle_length)
        bits.read_golomb()  # number of reference frames
        bits.read_bits(1)  # gaps in frame_num
        bits.skip_golombs(2)  # width, height
        has_frames_only = bits.read_bits(1)
        return None if has_frames_only else cls(nal_units, plane_bits, frame_num_bits)

    def drop_second_fields(self, packets: list[Packet[Stream]]) -> list[Packet[Stream]]:
        """Return one packet per frame. A second field has the same frame_num as the first, and the opposite parity."""
        kept = []
        unpaired: tuple[int, int] | None = None  # a field whose partner has not arrived yet
        for packet in packets:
            field = self._parse_field(packet)
            # Compare (frame_num, bottom_field_flag).
            if unpaired is not None and field == (unpaired[0], 1 - unpaired[1]):
                unpaired = None
            else:
                unpaired = field
                kept.append(packet)
        return kept

    def _parse_field(self, packet: Packet[Stream]) -> tuple[int, int] | None:
        """Return (frame_num, bottom_field_flag), or None if the packet is a full frame."""
        try:
            bits = _BitReader(self.nal_units.find_first(bytes(packet), *SLICE_NAL_TYPES)[1:SLICE_HEADER_BYTES])
            bits.skip_golombs(3)  # first macroblock, slice type, PPS ID
            bits.read_bits(self.color_plane_bits)
            frame_num = bits.read_bits(self.frame_num_bits)
            is_field = bits.read_bits(1)
            return (frame_num, bits.read_bits(1)) if is_field else None
        except ValueError:  # damaged
            return None


def _skip_scaling_list(bits: _BitReader, size: int) -> None:
    """Read past an optional scaling list of `size` coefficients (ITU-T H.264, 7.3.2.1.1.1)."""
    if not bits.read_bits(1):
        return
    last_scale = next_scale = 8
    for _ in range(size):
        if next_scale:
            code = bits.read_golomb()
            delta = (code + 1) // 2 if code % 2 else -(code // 2)  # a signed Exp-Golomb code
            next_scale = (last_scale + delta) % 256
        last_scale = next_scale or last_scale
