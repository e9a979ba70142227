"""Truncation is detected from a file's packets and last bytes, not from its declared duration."""

import struct
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import av
import numpy as np
import pytest

from support.media.media_files import gray_frames, tones, write_audio, write_video
from video_features import Extractor, MediaError, align, extract, load
from video_features.media import iter_samples, open_source
from video_features.models.base import VideoModel

SECONDS = 4
RATE = 48_000


def audio_writer(name: str, codec: str) -> Callable[[Path], Path]:
    return lambda folder: write_audio(folder / name, tones(SECONDS, RATE), rate=RATE, codec=codec)


def video_writer(name: str, codec: str = "libx264") -> Callable[[Path], Path]:
    return lambda folder: write_video(folder / name, [*gray_frames(25)] * SECONDS, codec=codec)


def doubled(form: str, *places: tuple[bytes, int]) -> Callable[[bytearray], None]:
    """Return a change that doubles the number at each (marker, offset after it)."""

    def change(data: bytearray) -> None:
        for name, offset in places:
            at = data.index(name) + len(name) + offset
            struct.pack_into(form, data, at, 2 * struct.unpack_from(form, data, at)[0])

    return change


def matroska(data: bytearray) -> None:
    doubled(">d", (bytes.fromhex("448988"), 0))(data)
    data[:] = data.replace(b"00:00:04", b"00:00:08")


def flac(data: bytearray) -> None:
    (samples,) = struct.unpack_from(">I", data, 22)
    struct.pack_into(">I", data, 22, 2 * samples)


# Files, and how to make their headers declare twice the length.
CASES: dict[str, tuple[Callable[[Path], Path], Callable[[bytearray], None]]] = {
    "a.flac": (audio_writer("a.flac", "flac"), flac),
    "a.mp3": (audio_writer("a.mp3", "libmp3lame"), doubled(">I", (b"Info", 4), (b"Info", 8))),
    "a.mka": (audio_writer("a.mka", "flac"), matroska),
    "a.webm": (audio_writer("a.webm", "libopus"), matroska),
    "a.avi": (audio_writer("a.avi", "libmp3lame"), doubled("<I", (b"strh", 36), (b"avih", 20))),
    "a.flv": (audio_writer("a.flv", "aac"), doubled(">d", (b"duration", 1))),
    "a.m4a": (audio_writer("a.m4a", "aac"), doubled(">I", (b"mdhd", 16), (b"mvhd", 16), (b"tkhd", 20))),
    "v.mkv": (video_writer("v.mkv"), matroska),
    "v.avi": (video_writer("v.avi", "mpeg4"), doubled("<I", (b"strh", 36), (b"avih", 20))),
    "v.mp4": (video_writer("v.mp4"), doubled(">I", (b"mdhd", 16), (b"mvhd", 16), (b"tkhd", 20))),
}


def seconds_of(path: Path) -> tuple[float, tuple[str, ...]]:
    """Return how long a file lasts, and the warnings."""
    with open_source(path) as source:
        track = source.video if path.name.startswith("v") else source.audio
        lengths = [sample.end_seconds - sample.seconds for sample in iter_samples(source, track)]
        return float(sum(lengths)), source.warnings.texts()


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize("name", CASES)
def test_complete_file_is_read_despite_a_wrong_duration(tmp_path: Path, name: str) -> None:
    write, overstate = CASES[name]
    path = write(tmp_path)
    content = bytearray(path.read_bytes())
    overstate(content)
    path.write_bytes(content)
    seconds, warnings = seconds_of(path)
    assert seconds == pytest.approx(SECONDS, abs=0.1)
    assert not warnings or "of the declared 8.0" in warnings[0] or "the video header declares" in warnings[0]


@pytest.mark.sample(quick=6, ci=6)
@pytest.mark.parametrize("share", [0.31, 0.5, 0.68])
@pytest.mark.parametrize(
    "name", [name for name in CASES if name not in ("a.m4a", "v.mp4")]
)  # their index is at the end
def test_truncated_file_fails(tmp_path: Path, name: str, share: float) -> None:
    path = CASES[name][0](tmp_path)
    path.write_bytes(path.read_bytes()[: int(path.stat().st_size * share)])
    with pytest.raises(MediaError, match=r"truncated|decod|not a video"):
        seconds_of(path)


def test_segment_past_the_declared_end_is_read(tmp_path: Path, small_vggish: Callable[..., Extractor]) -> None:
    path = audio_writer("a.flac", "flac")(tmp_path)
    content = bytearray(path.read_bytes())
    (samples,) = struct.unpack_from(">I", content, 22)
    struct.pack_into(">I", content, 22, samples // 2)
    path.write_bytes(content)
    assert small_vggish().extract(path, start_seconds=2.9).start_seconds.tolist() == [2.9]


@pytest.mark.parametrize("is_open", [False, True])
def test_an_mp4_whose_index_points_beyond_its_end_fails(tmp_path: Path, is_open: bool) -> None:
    """With `is_open`, the `mdat` box has no size, as in a streamed file."""
    path = write_video(tmp_path / "v.mp4", [*gray_frames(25)] * SECONDS, options={"movflags": "faststart"})
    content = bytearray(path.read_bytes())
    if is_open:
        struct.pack_into(">I", content, content.index(b"mdat") - 4, 0)
    path.write_bytes(content[: len(content) * 5 // 8])
    with pytest.raises(MediaError, match=r"truncated|decoding failed"):
        seconds_of(path)


def test_an_mp4_without_its_index_is_incomplete(tmp_path: Path) -> None:
    path = write_video(tmp_path / "a.mp4", gray_frames(10))
    whole = path.read_bytes()
    index = whole.index(b"moov") - 4
    assert index > whole.index(b"mdat"), "it comes last"
    for size in (index // 2, index):
        path.write_bytes(whole[:size])
        with pytest.raises(MediaError, match=r"a\.mp4: incomplete: the index .* is missing; download .* again$"):
            open_source(path)


@pytest.mark.parametrize("name", ["v.mp4", "v.mkv", "v.avi", "a.wav", "a.mka", "a.flv", "a.mp3", "a.flac"])
def test_less_than_a_second_may_not_be_missing(tmp_path: Path, name: str) -> None:
    path = tmp_path / name
    if name.startswith("v"):
        noise = np.random.default_rng(0).integers(0, 256, (50, 48, 64, 3), np.uint8)  # frames of similar sizes
        write_video(path, list(noise), codec="mpeg4", options={"movflags": "faststart"} if name == "v.mp4" else {})
    else:
        codec = {"a.wav": "pcm_s16le", "a.flv": "aac", "a.mp3": "libmp3lame"}.get(name, "flac")
        write_audio(path, tones(2, RATE), rate=RATE, codec=codec)
    path.write_bytes(path.read_bytes()[: path.stat().st_size * 3 // 4])
    with pytest.raises(MediaError, match=r"truncated|decod"):
        seconds_of(path)


def test_half_of_a_fragmented_mp4_has_a_warning(tmp_path: Path) -> None:
    options = {"movflags": "empty_moov", "frag_duration": "400000"}  # ten frames each
    path = write_video(tmp_path / "v.mp4", [*gray_frames(25)] * SECONDS, codec="mpeg4", options=options)
    assert seconds_of(path) == (SECONDS, ())
    with av.open(str(path)) as container:
        positions = [packet.pos for packet in container.demux()]
    path.write_bytes(path.read_bytes()[: positions[48]])
    seconds, warnings = seconds_of(path)
    assert seconds == 48 / 25 and "the file is truncated: the video ends at 1.92 s" in warnings


class FrameCount(VideoModel):
    name = "frame_count"

    def read(self, video):
        return len(list(video))

    def compute(self, model, count):
        return [count]


def test_features_have_the_warnings_of_their_own_call(tmp_path: Path, installed_families: None) -> None:
    intact = video_writer("v.mkv")(tmp_path).read_bytes()
    content = bytearray(intact)
    matroska(content)
    overstated = bytes(content)
    extractor = load("colour", fps=1, device="cpu")
    with ThreadPoolExecutor(4) as threads:
        results = list(threads.map(extractor.extract, [intact, overstated] * 6))
    assert [features.warnings for features in results[::2]] == [()] * 6
    (saved,) = extract([overstated], "colour", fps=1, device="cpu", output=tmp_path / "out")
    counted = load(FrameCount, device="cpu").extract(overstated)
    for features in (*results[1::2], counted, saved.features, results[1][:2], align([results[1]], steps=2)):
        assert "the video ends at 4.00 s of the declared 8.00 s" in features.warnings
        assert {type(warning) for warning in features.warnings} == {str}
