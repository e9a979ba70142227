"""Concatenates clips without re-encoding, as editors do: each keeps its parameter sets, in the header or in-band."""

import io
import struct
from collections.abc import Iterable
from dataclasses import dataclass
from fractions import Fraction
from pathlib import Path
from typing import Any

import av
import numpy as np
import numpy.typing as npt

FPS = 25
TICKS = 512  # for each frame, 12800 a second


@dataclass(frozen=True)
class Clip:
    """An encoded H.264 clip."""

    file: bytes  # as an MP4
    size: tuple[int, int]
    header: bytes  # the decoder configuration, `avcC`
    packets: list[tuple[bytes, bool]]  # (data, is_keyframe)


def clip(pictures: Iterable[npt.NDArray[np.uint8]], *, qp: int = 20) -> Clip:
    """Encode frames as H.264, with a keyframe every ten, and without reordering them."""
    file = io.BytesIO()
    with av.open(file, "w", format="mp4") as container:
        stream: Any = container.add_stream("libx264", rate=FPS)
        stream.codec_context.options = {"qp": str(qp), "bf": "0", "g": "10"}
        stream.pix_fmt = "yuv420p"
        for k, rgb in enumerate(pictures):
            if not k:
                stream.height, stream.width = rgb.shape[:2]
            container.mux(stream.encode(av.VideoFrame.from_ndarray(np.ascontiguousarray(rgb), format="rgb24")))
        container.mux(stream.encode())
    file.seek(0)
    with av.open(file) as container:
        stream = container.streams.video[0]
        packets = [(bytes(packet), packet.is_keyframe) for packet in container.demux(stream) if packet.size]
        return Clip(file.getvalue(), (stream.width, stream.height), stream.codec_context.extradata, packets)


def join_in_stream(path: Path, *clips: Clip, repeats: bool = False) -> Path:
    """Join clips in one track with the header of the first. The parameter sets of each other one come with its first
    keyframe, or with each if `repeats`."""
    with av.open(io.BytesIO(clips[0].file)) as first, av.open(str(path), "w") as container:
        stream = container.add_stream_from_template(first.streams.video[0])
        at = 0
        for number, one in enumerate(clips):
            for k, (data, is_keyframe) in enumerate(one.packets):
                sets = parameter_sets(one.header) if number and is_keyframe and (repeats or not k) else b""
                packet = av.Packet(sets + data)
                packet.pts = packet.dts = at
                packet.duration, packet.time_base, packet.is_keyframe = 1, Fraction(1, FPS), is_keyframe
                packet.stream = stream
                container.mux(packet)
                at += 1
    return path


def parameter_sets(header: bytes) -> bytes:
    """Return the parameter sets of an `avcC` as units in the stream, each after its length in four bytes."""
    found, at = b"", 5
    for mask in (31, 255):
        count, at = header[at] & mask, at + 1
        for _ in range(count):
            size = int.from_bytes(header[at : at + 2], "big")
            found += size.to_bytes(4, "big") + header[at + 2 : at + 2 + size]
            at += 2 + size
    return found


def join_in_file(path: Path, *clips: Clip, encrypted: int | None = None, lists_keyframes: bool = True) -> Path:
    """Write an MP4 with a sample description per clip. Clip number `encrypted` is marked so and filled with noise."""
    random = np.random.default_rng(0)
    packets = [
        (data[:40] + random.bytes(max(0, len(data) - 40)) if number == encrypted else data, is_keyframe)
        for number, one in enumerate(clips)
        for data, is_keyframe in one.packets
    ]
    count, sizes = len(packets), [len(data) for data, _ in packets]
    firsts = [sum(len(one.packets) for one in clips[:number]) for number in range(len(clips))]
    ftyp = box(b"ftyp", b"isom", bytes(4), b"isomavc1")
    offsets = [len(ftyp) + 8 + sum(sizes[:first]) for first in firsts]
    chunks = [number for k, one in enumerate(clips, 1) for number in (k, len(one.packets), k)]
    keyframes = [k for k, (_, is_keyframe) in enumerate(packets, 1) if is_keyframe]
    tables = [
        full(b"stsd", len(clips), then=b"".join(_description(one, k == encrypted) for k, one in enumerate(clips))),
        full(b"stts", 1, count, TICKS),
        full(b"stss", len(keyframes), *keyframes) if lists_keyframes else b"",
        full(b"stsc", len(clips), *chunks),
        full(b"stsz", 0, count, *sizes),
        full(b"stco", len(clips), *offsets),
    ]
    references = box(b"dinf", full(b"dref", 1, then=full(b"url ")))
    minf = box(b"minf", box(b"vmhd", bytes(12)), references, box(b"stbl", *tables))
    header = full(b"mdhd", 0, 0, FPS * TICKS, count * TICKS, then=b"\x55\xc4\0\0")
    mdia = box(b"mdia", header, full(b"hdlr", 0, then=b"vide" + bytes(13)), minf)
    matrix = struct.pack(">9I", 1 << 16, 0, 0, 0, 1 << 16, 0, 0, 0, 1 << 30)
    width, height = clips[0].size
    tkhd = full(
        b"tkhd", 0, 0, 1, 0, count * 40, 0, 0, 0, 0, then=matrix + struct.pack(">2I", width << 16, height << 16)
    )
    mvhd = full(b"mvhd", 0, 0, 1000, count * 40, 1 << 16, then=bytes(12) + matrix + bytes(24) + b"\0\0\0\2")
    moov = box(b"moov", mvhd, box(b"trak", tkhd, mdia))
    path.write_bytes(ftyp + box(b"mdat", *(data for data, _ in packets)) + moov)
    return path


def _description(one: Clip, is_encrypted: bool) -> bytes:
    size, resolution = struct.pack(">2H", *one.size), struct.pack(">3I", 72 << 16, 72 << 16, 0)
    fields = bytes(7) + b"\1" + bytes(16) + size + resolution + b"\0\1" + bytes(32) + b"\0\x18\xff\xff"
    header = box(b"avcC", one.header)
    if not is_encrypted:
        return box(b"avc1", fields, header)
    scheme = full(b"schm", then=b"cenc\0\1\0\0")
    tenc = full(b"tenc", then=b"\0\0\1\x08" + bytes(16))
    return box(b"encv", fields, header, box(b"sinf", box(b"frma", b"avc1"), scheme, box(b"schi", tenc)))


def box(kind: bytes, *parts: bytes) -> bytes:
    return struct.pack(">I", 8 + sum(map(len, parts))) + kind + b"".join(parts)


def full(kind: bytes, *numbers: int, then: bytes = b"") -> bytes:
    """Return a box with a version and flags, numbers of 32 bits, and whatever follows."""
    return box(kind, bytes(4), struct.pack(f">{len(numbers)}I", *numbers), then)
