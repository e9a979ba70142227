"""Files in the forms that phones, browsers and high-speed cameras write, which the ffmpeg command does not."""

import struct
from pathlib import Path

import numpy as np
import numpy.typing as npt

BAYER_GBRG = 3  # a CINE file's code for its sensor's color filter


def patch_box(path: Path, name: bytes, offset: int, value: int) -> None:
    """Overwrite 32 bits of the last MP4 box with this name. `offset` counts from the name."""
    data = bytearray(path.read_bytes())
    struct.pack_into(">I", data, data.rindex(name) + offset, value)
    path.write_bytes(data)


def trim_with_edit_list(path: Path, seconds: float) -> Path:
    """Shorten a movie of one track as phones do, without removing a sample. The ffmpeg command must have written it."""
    for name, offset in ((b"elst", 12), (b"tkhd", 24), (b"mvhd", 20)):
        patch_box(path, name, offset, round(seconds * 1000))
    return path


def lengthen_last_sample(path: Path, ticks: int) -> None:
    """Add to the last sample's duration in a movie of one track at a constant rate, whose index comes last."""
    data = bytearray(path.read_bytes())
    table = data.rindex(b"stts")
    count, duration = struct.unpack_from(">2I", data, table + 12)
    data[table + 8 : table + 20] = struct.pack(">5I", 2, count - 1, duration, 1, duration + ticks)
    for name in (b"moov", b"trak", b"mdia", b"minf", b"stbl", b"stts"):  # these boxes grow by one entry
        size_at = data.rindex(name, 0, table + 4) - 4
        struct.pack_into(">I", data, size_at, struct.unpack_from(">I", data, size_at)[0] + 8)
    path.write_bytes(data)
    patch_box(path, b"mdhd", 20, count * duration + ticks)


def write_cine(path: Path, frames: npt.NDArray[np.integer], fps: int, color_filter: int = 0) -> Path:
    """Write frames (T, H, W) with 16 bits per sample, as a Phantom camera does."""
    count, height, width = frames.shape
    setup = bytearray(6000)
    struct.pack_into("<2sH", setup, 140, b"ST", len(setup))
    struct.pack_into("<I4xI36xI", setup, 760, 1, fps, color_filter)
    table_offset = 84 + len(setup)
    header = struct.pack("<2s3H12x4I8x", b"CI", 44, 2 if color_filter else 0, 1, count, 44, 84, table_offset)
    bitmap_header = struct.pack("<3I2H24x", 40, width, height, 1, 16)
    images = [struct.pack("<2I", 8, 2 * frame.size) + frame.astype("<u2").tobytes() for frame in frames]
    offsets = table_offset + 8 * count + len(images[0]) * np.arange(count)
    path.write_bytes(header + bitmap_header + setup + offsets.astype("<u8").tobytes() + b"".join(images))
    return path


def set_avi_rate(path: Path, fps: int) -> Path:
    """Declare a frame rate above 1000, which FFmpeg's muxer would replace."""
    data = bytearray(path.read_bytes())
    struct.pack_into("<2I", data, data.index(b"strh") + 28, 1, fps)
    struct.pack_into("<I", data, data.index(b"avih") + 8, 1_000_000 // fps)
    path.write_bytes(data)
    return path
