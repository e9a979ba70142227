"""Repeated frames, which a file may store as empty packets."""

import struct
import subprocess
from collections.abc import Callable, Collection
from functools import partial
from pathlib import Path

import av
import pytest

from support.media.ffmpeg_cli import needs_ffmpeg
from support.media.media_files import gray_frames, write_video
from video_features import extract, plan

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("installed_families")]

COUNT = 40
AGAIN = {"in between": range(10, 30), "at the end": range(10, COUNT), "every other": range(1, COUNT, 2)}


def packets(folder: Path, codec: str) -> list[bytes]:
    pix_fmt = "yuvj420p" if codec == "mjpeg" else "yuv420p"
    video = write_video(folder / "source.mkv", gray_frames(COUNT), codec=codec, pix_fmt=pix_fmt)
    with av.open(str(video)) as container:
        return [bytes(packet) for packet in container.demux(video=0) if packet.size]


def avi(path: Path, again: Collection[int], codec: str, fourcc: bytes) -> Path:
    """Write frames of which some are empty chunks, as capture programs write them for dropped frames."""

    def chunk(name: bytes, *parts: bytes) -> bytes:
        data = b"".join(parts)
        return name + struct.pack("<I", len(data)) + data + bytes(len(data) % 2)

    # After a dropped frame, a codec that refers to earlier frames goes on with the next one that was coded.
    coded = iter(packets(path.parent, codec))
    chunks = [b"" if k in again else next(coded) for k in range(COUNT)]
    movie, index = b"movi", b""
    for data in chunks:
        index += b"00dc" + struct.pack("<3I", 16 if data else 0, len(movie), len(data))
        movie += chunk(b"00dc", data)
    main = struct.pack("<14I", 40_000, 0, 0, 16, COUNT, 0, 1, 0, 64, 48, 0, 0, 0, 0)
    stream = b"vids" + fourcc + struct.pack("<11I4H", 0, 0, 0, 1, 25, 0, COUNT, 0, 0, 0, 0, 0, 0, 64, 48)[: 56 - 8]
    form = struct.pack("<IiiHH", 40, 64, 48, 1, 24) + fourcc + struct.pack("<5I", 64 * 48 * 3, 0, 0, 0, 0)
    header = chunk(
        b"LIST",
        b"hdrl",
        chunk(b"avih", main),
        chunk(b"LIST", b"strl", chunk(b"strh", stream), chunk(b"strf", form)),
    )
    path.write_bytes(chunk(b"RIFF", b"AVI ", header, chunk(b"LIST", movie), chunk(b"idx1", index)))
    return path


def mp4(path: Path, again: Collection[int], codec: str) -> Path:
    """Write frames, and make the samples of some of them empty."""
    write_video(path, gray_frames(COUNT), codec=codec, pix_fmt="yuvj420p" if codec == "mjpeg" else "yuv420p")
    with av.open(str(path)) as container:
        places = [(packet.pos or 0, packet.size) for packet in container.demux(video=0) if packet.size]
    data = bytearray(path.read_bytes())
    sizes, movie = data.index(b"stsz") + 16, data.index(b"mdat") - 4  # the header follows the frames
    for k in sorted(again, reverse=True):
        at, size = places[k]
        struct.pack_into(">I", data, sizes + 4 * k, 0)
        del data[at : at + size]
        sizes -= size
    struct.pack_into(">I", data, movie, struct.unpack_from(">I", data, movie)[0] - sum(places[k][1] for k in again))
    path.write_bytes(data)
    return path


WRITE: dict[str, Callable[[Path, Collection[int]], Path]] = {
    "mjpeg.avi": partial(avi, codec="mjpeg", fourcc=b"MJPG"),
    "vp8.avi": partial(avi, codec="libvpx", fourcc=b"VP80"),
    "mjpeg.mov": partial(mp4, codec="mjpeg"),
    "mjpeg.mp4": partial(mp4, codec="mjpeg"),
}


def extracted_frame_numbers(video: Path, fps: float | None = None) -> list[int]:
    (outcome,) = extract(video, "colour", device="cpu", fps=fps)
    assert outcome.features is not None, outcome.reason
    assert outcome.warnings == ()
    (planned,) = plan(video, "colour", fps=fps)
    assert planned.is_estimate or planned.frames["colour"] == len(outcome.features)
    return [round((embedding[:3].mean() - 16) / 6) for embedding in outcome.features.values["colour"]]


@pytest.mark.parametrize("where", AGAIN)
@pytest.mark.parametrize("name", WRITE)
def test_empty_packet_repeats_the_previous_frame(tmp_path: Path, name: str, where: str) -> None:
    again = AGAIN[where]
    video = WRITE[name](tmp_path / name, again)
    coded = [k for k in range(COUNT) if k not in again]
    number = {k: n for n, k in enumerate(coded)} if name.endswith("avi") else {k: k for k in coded}
    displayed = [number[max(one for one in coded if one <= k)] for k in range(COUNT)]
    assert extracted_frame_numbers(video) == [number[k] for k in coded]
    if name.endswith("avi"):
        displayed = displayed[: coded[-1] + 1]  # only the header counts those after the last frame, and it may be wrong
    assert extracted_frame_numbers(video, fps=25) == displayed


@needs_ffmpeg
def test_theora_with_empty_packets(tmp_path: Path) -> None:
    source, path = write_video(tmp_path / "a.mkv", gray_frames(20), codec="ffv1", pix_fmt="bgr0"), tmp_path / "a.ogv"
    command = ["ffmpeg", "-v", "error", "-i", source, "-c:v", "libtheora", "-q:v", "9", "-page_duration", "1", path]
    if subprocess.run(command, capture_output=True).returncode:
        pytest.skip("the ffmpeg command has no encoder for Theora")
    pages = path.read_bytes().split(b"OggS")[1:]
    for k in range(10, 20):  # each page holds one frame; ten more are repeated after the tenth
        assert pages[k]
    headers, frames = pages[:-20], pages[-20:]
    number = struct.unpack_from("<I", frames[10], 14)[0]
    repeated = [page(frames[9], number + k, granules=k + 1, data=b"") for k in range(10)]
    rest = [page(one, number + 10 + k, granules=10) for k, one in enumerate(frames[10:])]
    path.write_bytes(b"".join(b"OggS" + one for one in [*headers, *frames[:10], *repeated, *rest]))
    assert extracted_frame_numbers(path) == list(range(20))
    assert extracted_frame_numbers(path, fps=25) == [*range(10), *[9] * 10, *range(10, 20)]


def page(like: bytes, number: int, granules: int, data: bytes | None = None) -> bytes:
    """Return an Ogg page without its magic, delayed by `granules` frames and optionally with other data."""
    (granule,) = struct.unpack_from("<Q", like, 2)
    if data is None:
        head, rest = like[:2], like[22:]
    else:
        head, rest = like[:2], b"\1" + bytes([len(data)]) + data
    changed = head + struct.pack("<Q", granule + granules) + like[10:14] + struct.pack("<I", number)
    checksum = 0
    for byte in b"OggS" + changed + bytes(4) + rest:
        checksum ^= byte << 24
        for _ in range(8):
            checksum = (checksum << 1 ^ (0x04C11DB7 if checksum >> 31 else 0)) & 0xFFFFFFFF
    return changed + struct.pack("<I", checksum) + rest
