"""An encrypted stream gives a clear error, never gray frames. The file's other streams remain readable."""

from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest

from support.media.joined_clips import clip, join_in_file
from support.media.media_files import gray_frames, tones, write_audio, write_video
from video_features import MediaError, extract, plan
from video_features.media import iter_frames, iter_samples, open_source

KEY = {
    "encryption_scheme": "cenc-aes-ctr",
    "encryption_key": "76a6c65c5ea762046bd749a2e632ccbb",
    "encryption_kid": "a7e61c373e219033c21091fa607bf3b8",
}
FRAGMENTS = {"movflags": "frag_keyframe+empty_moov+default_base_moof"}
AUDIO, VIDEO = 0x100, 0x101  # FFmpeg's identifiers of the streams in a transport stream
COUNT = 30


def cenc(path: Path, *, change: tuple[bytes, bytes] = (b"", b""), **options: str) -> Path:
    write_video(path, gray_frames(COUNT), options={**KEY, **options})
    path.write_bytes(path.read_bytes().replace(*change) if change[0] else path.read_bytes())
    return path


def with_audio(path: Path, codec: str = "aac") -> Path:
    return write_audio(path, tones(1.2), codec=codec, pictures=gray_frames(COUNT))


def scrambled(path: Path, *pids: int, part: slice = slice(None)) -> Path:
    """Scramble the payload of some streams in a transport stream, as pay television does."""
    data, random = path.read_bytes(), np.random.default_rng(0)
    packets = [bytearray(data[at : at + 188]) for at in range(0, len(data), 188)]
    for packet in packets[part]:
        if int.from_bytes(packet[1:3], "big") & 0x1FFF in pids:
            start = 5 + packet[4] if packet[3] & 0x20 else 4
            packet[3] |= 0x80
            packet[start:] = random.bytes(188 - start)
    path.write_bytes(b"".join(packets))
    return path


def element(kind: str, content: bytes) -> bytes:
    return bytes.fromhex(kind) + (1 << 56 | len(content)).to_bytes(8, "big") + content


def matroska(path: Path, track: int, *, has_key: bool = True) -> Path:
    """Give a track of a Matroska file, 0 or 1, a `ContentEncryption`."""
    key = element("47E2", bytes(range(16))) if has_key else b""
    encryption = element("5033", b"\1") + element("5035", element("47E1", b"\5") + key)
    added = element("6D80", element("6240", encryption))
    data = with_audio(path).read_bytes()
    start = data.rindex(bytes.fromhex("1654AE6B")) + 4
    at, stop = _content(data, start)
    tracks = []
    while at < stop:
        begin, end = _content(data, at + 1)  # both kinds of elements here have identifiers of one byte
        if data[at] == 0xAE:
            tracks.append(element("AE", data[begin:end] + (added if len(tracks) == track else b"")))
        at = end
    changed = element("1654AE6B", b"".join(tracks))
    segment = data.index(bytes.fromhex("18538067")) + 4
    size = _content(data, segment)[1] - segment - 8 + len(changed) - (stop - start + 4)
    path.write_bytes(
        data[:segment] + element("", bytes(size))[:8] + data[segment + 8 : start - 4] + changed + data[stop:]
    )
    return path


def _content(data: bytes, at: int) -> tuple[int, int]:
    """Return the payload range of the EBML element whose size field is at the offset `at`."""
    length = 9 - data[at].bit_length()
    size = int.from_bytes(data[at : at + length], "big") & ((1 << 7 * length) - 1)
    return at + length, at + length + size


def program_stream(path: Path) -> Path:
    """Write a DVD-style program stream with a scrambled packet (CSS)."""
    write_video(path, gray_frames(COUNT), codec="mpeg2video")
    data = bytearray(path.read_bytes())
    at = data.find(b"\0\0\1\xe0", data.find(b"\0\0\1\xe0") + 4)
    data[at + 6] |= 0x10
    path.write_bytes(data)
    return path


def with_rights(path: Path) -> Path:
    """Write a WMV whose header has a content encryption object."""
    data = bytearray(write_video(path, gray_frames(COUNT), codec="wmv2").read_bytes())
    fields = b"".join(len(field).to_bytes(4, "little") + field for field in (b"secret", b"DRM\0", b"key\0", b"url\0"))
    added = bytes.fromhex("FBB3112223BDD211B4B700A0C955FC6E") + (24 + len(fields)).to_bytes(8, "little") + fields
    for at, size, more in ((16, 8, len(added)), (24, 4, 1)):  # the size of the header, and its number of objects
        data[at : at + size] = (int.from_bytes(data[at : at + size], "little") + more).to_bytes(size, "little")
    data[30:30] = added
    path.write_bytes(data)
    return path


FILES: dict[str, tuple[Callable[[Path], Path], str]] = {
    "cenc.mp4": (cenc, "cenc"),
    "cbcs.mp4": (lambda path: cenc(path, change=(b"cenc\0\1\0\0", b"cbcs\0\1\0\0")), "cbcs"),
    "fragments.mp4": (lambda path: cenc(path, **FRAGMENTS), "cenc"),
    "fairplay.mp4": (lambda path: cenc(path, change=(b"encv", b"drmi")), "FairPlay"),
    "without_sizes.mp4": (lambda path: join_in_file(path, clip(gray_frames(COUNT)), encrypted=0), "cenc"),
    "webm.mkv": (lambda path: matroska(path, 1), "ContentEncryption"),
    "without_key.mkv": (lambda path: matroska(path, 1, has_key=False), "ContentEncryption"),
    "pay_tv.ts": (lambda path: scrambled(with_audio(path), VIDEO, AUDIO), "scrambled"),
    "only_video.ts": (lambda path: scrambled(with_audio(path), VIDEO), "scrambled"),
    "dvd.vob": (program_stream, "CSS"),
    "rights.wmv": (with_rights, "DRM"),
}


@pytest.mark.parametrize("name", FILES)
def test_encrypted_video_fails_in_dry_run_and_extraction(tmp_path: Path, name: str, installed_families: None) -> None:
    write, scheme = FILES[name]
    path = write(tmp_path / name)
    (planned,) = plan(path, "colour")
    (done,) = extract(path, "colour", device="cpu")
    expected = f"{path}: the video is encrypted ({scheme}); decrypt the file first"
    assert (done.status, done.reason, planned.reasons["colour"]) == ("failed", expected, expected)


@pytest.mark.parametrize(
    "write",
    [
        lambda folder: matroska(folder / "a.mkv", 0),
        lambda folder: scrambled(with_audio(folder / "a.ts"), AUDIO),
        lambda folder: _with_encrypted_audio(folder / "a.mp4"),
    ],
)
def test_clear_video_with_encrypted_audio_is_read(tmp_path: Path, write: Callable[[Path], Path]) -> None:
    with open_source(write(tmp_path)) as source:
        levels = [round(float(frame.rgb.mean())) for frame in iter_frames(source)]
        assert np.abs(np.subtract(levels, [16 + 6 * k for k in range(COUNT)])).max() <= 3
        with pytest.raises(MediaError, match="the audio is encrypted"):
            next(iter_samples(source, source.audio))


def _with_encrypted_audio(path: Path) -> Path:
    """Write an MP4 whose audio sample entry is marked as FairPlay."""
    path.write_bytes(with_audio(path).read_bytes().replace(b"mp4a", b"drms"))
    return path


def test_partly_scrambled_recording_is_read(tmp_path: Path) -> None:
    path = write_video(tmp_path / "a.ts", gray_frames(COUNT), codec="mpeg2video")
    with open_source(scrambled(path, 0x100, part=slice(0, 12))) as source:
        levels = [round(float(frame.rgb.mean())) for frame in iter_frames(source)]
        assert abs(levels[-1] - 16 - 6 * (COUNT - 1)) <= 3 and len(levels) >= 6
        assert source.warnings.texts()[0] == "parts of the video are encrypted (scrambled) and are skipped"
