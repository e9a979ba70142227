"""Declares a crop in an MP4 file, which FFmpeg's command cannot do."""

import struct


def with_clean_aperture(data: bytes, *fractions: int) -> bytes:
    """Append a `clap` box to the H.264 sample entry of an MP4 file whose `moov` box comes last."""
    box, patched, at = struct.pack(">I4s8i", 40, b"clap", *fractions), bytearray(data), 0
    for name in (b"moov", b"trak", b"mdia", b"minf", b"stbl", b"stsd", b"avc1"):
        at = data.index(name, at or data.rindex(b"moov")) - 4
        (size,) = struct.unpack_from(">I", data, at)
        struct.pack_into(">I", patched, at, size + len(box))
    return bytes(patched[: at + size] + box + patched[at + size :])
