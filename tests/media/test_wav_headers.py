"""WAV files with wrong headers or padded samples: all of the audio is read unchanged.

Every file is built from the same wave, so the expected samples are known.
"""

import struct
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pytest

from support.media.media_files import tones, write_audio
from video_features import MediaError
from video_features.media import iter_samples, open_source
from video_features.media.audio.downmix import Downmixer

RATE = 8000
WAVE = tones(2, RATE, 2)
INTEGERS, FLOATS = (bytes([tag]) + bytes.fromhex("00000000001000800000aa00389b71") for tag in (1, 3))
LIST = b"LIST" + struct.pack("<I", 18) + b"INFOINAM" + struct.pack("<I", 5) + b"title\0"
W64_TAIL = bytes.fromhex("f3acd3118cd100c04f8edb8a")
W64_RIFF = bytes.fromhex("726966662e91cf11a5d628db04c10000")


def stored(size: int, wave: npt.NDArray[np.int16] = WAVE) -> bytes:
    """The samples in the upper bits of `size` bits each."""
    wide = (wave.astype(np.int64) << size - 16).astype("<i8")
    return wide.view(np.uint8).reshape(-1, 8)[:, : size // 8].tobytes()


def form(size: int = 16, valid: int | None = None, *, tag: int = 1, channels: int = 2, **wrong: int) -> bytes:
    """The `fmt ` payload. `valid` bits make it extensible; `wrong` overrides `block`, `bits` or `per_second`."""
    right = {"block": channels * size // 8, "bits": size, "per_second": RATE * channels * size // 8} | wrong
    fields = channels, RATE, right["per_second"], right["block"], right["bits"]
    if valid is None:
        return struct.pack("<HHIIHH", tag, *fields)
    return struct.pack("<HHIIHHHHI", 0xFFFE, *fields, 22, valid, 3) + (INTEGERS if tag == 1 else FLOATS)


def riff(fmt: bytes, data: bytes, *, size: int | None = None, after: bytes = b"", before: bytes = b"") -> bytes:
    """A WAV file whose data chunk declares `size` bytes."""
    declared = len(data) if size is None else size
    body = b"WAVE" + before + b"fmt " + struct.pack("<I", len(fmt)) + fmt + b"data" + struct.pack("<I", declared)
    return b"RIFF" + struct.pack("<I", min(0xFFFFFFFF, len(body) + declared + len(after))) + body + data + after


def rf64(fmt: bytes, data: bytes, *, size: int | None = None, after: bytes = b"") -> bytes:
    declared = len(data) if size is None else size
    sizes = b"ds64" + struct.pack("<IQQQI", 28, 72 + declared, declared, 0, 0)
    return b"RF64" + riff(fmt, data, size=0xFFFFFFFF, after=after, before=sizes)[4:]


def w64(fmt: bytes, data: bytes, *, size: int | None = None, after: bytes = b"") -> bytes:
    def chunk(name: bytes, content: bytes, length: int | None = None) -> bytes:
        declared = 24 + (len(content) if length is None else length)
        return name + W64_TAIL + struct.pack("<Q", declared) + content + bytes(-len(content) % 8)

    body = b"wave" + W64_TAIL + chunk(b"fmt ", fmt) + chunk(b"data", data, size) + after
    return W64_RIFF + struct.pack("<Q", 24 + len(body)) + body


def read(path: Path, content: bytes) -> tuple[npt.NDArray[np.int16], tuple[str, ...]]:
    path.write_bytes(content)
    with open_source(path) as source:
        chunks = list(iter_samples(source, source.audio))
        return np.concatenate([chunk.samples for chunk in chunks]), source.warnings.texts()


@pytest.mark.parametrize("container", [riff, rf64, w64])
@pytest.mark.parametrize(
    ("valid", "size"), [(16, 16), (24, 24), (24, 32), (20, 32), (16, 32), (16, 24), (20, 24), (12, 16), (32, 32)]
)
def test_valid_bits_are_the_upper_bits(tmp_path: Path, container: Any, valid: int, size: int) -> None:
    expected = WAVE >> max(0, 16 - valid) << max(0, 16 - valid)
    samples, warnings = read(tmp_path / "a.wav", container(form(size, valid), stored(size, expected)))
    np.testing.assert_array_equal(samples, expected)
    assert not warnings


@pytest.mark.parametrize("container", [riff, rf64, w64])
@pytest.mark.parametrize("valid", [None, 32, 24])
def test_floats_above_full_scale_are_not_clipped(tmp_path: Path, container: Any, valid: int | None) -> None:
    wave = (WAVE / np.float32(8192)).astype("<f4")
    (path := tmp_path / "a.wav").write_bytes(container(form(32, valid, tag=3), wave.tobytes()))
    with open_source(path) as source:
        found = np.concatenate([chunk.waveform for chunk in iter_samples(source, source.audio)])
        assert not source.warnings.texts()
    np.testing.assert_array_equal(found, wave)
    with open_source(path) as source:
        for chunk in iter_samples(source, source.audio):
            Downmixer(in_16_bits=True).mix(chunk)
        (warning,) = source.warnings.texts()
    assert warning.startswith(f"the audio peaks at {20 * np.log10(np.abs(wave).max()):.1f} dB above full scale")


# {case: (file, part of the expected warning)}
DATA = stored(16)
WRONG_HEADERS: dict[str, tuple[bytes, str]] = {
    "no size": (riff(form(), DATA, size=0), "declares 0 bytes of audio"),
    "a part": (riff(form(), DATA, size=len(DATA) // 3 // 4 * 4), "bytes of audio, but the file holds 64000"),
    "a part that ends within a sample": (riff(form(), DATA, size=len(DATA) // 3 | 1), "the file holds 64000"),
    "a part, and a title follows": (riff(form(), DATA, size=8000, after=LIST), "the file holds 64000"),
    "no size, and a title follows": (riff(form(), DATA, size=0, after=LIST), "the file holds 64000"),
    "a stream": (riff(form(), DATA, size=0xFFFFFFFF), ""),
    "a stream, and a title follows": (riff(form(), DATA, size=0xFFFFFFFF, after=LIST), ""),
    "a stream of sox": (riff(form(), DATA, size=0x7FFFFFFF - 36), ""),
    "RF64 without a size": (rf64(form(), DATA, size=0), "declares 0 bytes of audio"),
    "RF64 with a part": (rf64(form(), DATA, size=8000), "the file holds 64000"),
    "RF64 with a part, and a title": (rf64(form(), DATA, size=8000, after=LIST), "the file holds 64000"),
    "W64 with a part": (w64(form(), DATA, size=8000), "the file holds 64000"),
    "a block of one channel": (riff(form(block=2), DATA), "declares 2 bytes per sample, but there are 4"),
    "a block of a byte": (riff(form(block=1), DATA), "declares 1 bytes per sample, but there are 4"),
    "no block": (riff(form(block=0), DATA), "declares 0 bytes per sample, but there are 4"),
    "a block twice as large": (riff(form(block=8), DATA), "declares 8 bytes per sample, but there are 4"),
    "no bytes per second": (riff(form(per_second=0), DATA), ""),
    "bytes per second of one channel": (riff(form(per_second=RATE * 2), DATA), ""),
    "no bits": (riff(form(bits=0), DATA), ""),
    "no valid bits": (riff(form(16, 0), DATA), ""),
    "24 bits in 32, not extensible": (riff(form(32, bits=24), stored(32)), ""),
    "space that was reserved": (riff(form(), DATA, after=bytes(50_000)), ""),
    "a title": (riff(form(), DATA, after=LIST), ""),
    "large chunks": (riff(form(), DATA, after=b"id3 " + struct.pack("<I", 70_000) + DATA + bytes(6000) + LIST), ""),
    "a title that is cut": (riff(form(), DATA, after=LIST[:-9]), ""),
    "a cover that is cut": (riff(form(), DATA, after=b"id3 " + struct.pack("<I", 90_000) + DATA[:50_000]), ""),
    "a title, and zeros": (riff(form(), DATA, after=LIST + bytes(3000)), ""),
    "W64 with a chunk that follows": (
        w64(form(), DATA, after=b"levl" + W64_TAIL + struct.pack("<Q", 2024) + DATA[:2000]),
        "",
    ),
    "an unknown chunk": (riff(form(), DATA, after=b"Xy12" + struct.pack("<I", 20_000) + DATA[:20_000]), ""),
    "a tag without a chunk": (riff(form(), DATA, after=b"TAG" + bytes(125)), ""),
}


@pytest.mark.parametrize("name", WRONG_HEADERS)
def test_wrong_headers_give_exactly_the_audio(tmp_path: Path, name: str) -> None:
    content, warning = WRONG_HEADERS[name]
    samples, warnings = read(tmp_path / "a.wav", content)
    np.testing.assert_array_equal(samples, WAVE)
    assert warning in "".join(warnings) and len(warnings) == bool(warning)


@pytest.mark.parametrize("container", [riff, rf64, w64])
@pytest.mark.parametrize("size", [16, 32])
def test_truncated_file_fails(tmp_path: Path, container: Any, size: int) -> None:
    whole = container(form(size, 16), stored(size, np.tile(WAVE, (2, 1))))
    message = r"truncated: it ends at 2\.\d\d s of the declared 4\.00 s"
    with pytest.raises(MediaError, match=message):
        read(tmp_path / "a.wav", whole[: len(whole) * 5 // 8 + 1])


@pytest.mark.parametrize("codec", ["adpcm_ms", "adpcm_ima_wav", "pcm_alaw", "libmp3lame"])
@pytest.mark.parametrize("share", [0, 3])
def test_wrong_size_is_repaired_for_other_codecs(tmp_path: Path, codec: str, share: int) -> None:
    path = write_audio(tmp_path / "a.wav", tones(4, RATE), rate=RATE, codec=codec)
    content = bytearray(path.read_bytes())
    expected, _ = read(path, bytes(content))
    at = content.index(b"data") + 4
    struct.pack_into("<I", content, at, struct.unpack_from("<I", content, at)[0] * share // 8)
    found, (warning,) = read(path, bytes(content))
    assert "bytes of audio, but the file holds" in warning
    assert len(found) == pytest.approx(len(expected), abs=RATE // 20)
    np.testing.assert_array_equal(found[: 3 * RATE], expected[: 3 * RATE])


def test_non_finite_samples_become_silence(tmp_path: Path) -> None:
    wave = (WAVE / np.float32(32768)).astype("<f4")
    wave[100], wave[9000] = np.nan, np.inf
    samples, (warning,) = read(tmp_path / "a.wav", riff(form(32, tag=3), wave.tobytes()))
    np.testing.assert_array_equal(samples, np.where(np.isfinite(wave), WAVE, 0))
    assert warning.startswith("the audio has NaN or infinite samples")


@pytest.mark.parametrize(("size", "tag"), [(8, 1), (16, 1), (24, 1), (32, 1), (32, 3)])
def test_big_endian_rifx(tmp_path: Path, size: int, tag: int) -> None:
    expected = WAVE >> 8 << 8 if size == 8 else WAVE
    if size == 8:
        data = ((WAVE >> 8) + 128).astype(np.uint8).tobytes()
    elif tag == 3:
        data = (WAVE / np.float32(32768)).astype(">f4").tobytes()
    else:
        wide = (WAVE.astype(np.int64) << size - 16).astype(">i8")
        data = wide.view(np.uint8).reshape(-1, 8)[:, 8 - size // 8 :].tobytes()
    fmt = struct.pack(">HHIIHH", tag, 2, RATE, RATE * size // 4, size // 4, size)
    body = b"WAVEfmt " + struct.pack(">I", len(fmt)) + fmt + b"data" + struct.pack(">I", len(data))
    samples, warnings = read(tmp_path / "a.wav", b"RIFX" + struct.pack(">I", len(body + data)) + body + data)
    np.testing.assert_array_equal(samples, expected)
    assert not warnings
    with pytest.raises(MediaError, match="truncated"):
        read(tmp_path / "b.wav", (b"RIFX" + struct.pack(">I", len(body + data)) + body + data)[: len(data) // 3])
