"""HDR, few bits in 16-bit samples, transparency and the container's crop."""

import shlex
import struct
import subprocess
import zlib
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pillow_heif
import pytest
from PIL import Image, features

from support.media.clean_aperture import with_clean_aperture
from support.media.corpus import turned
from support.media.ffmpeg_cli import ffmpeg
from support.warning_lists import assert_warnings, get_warnings
from video_features import MediaError, SettingsError, extract, load, open_video, plan
from video_features.media import ReadOptions, iter_samples, open_source
from video_features.settings import FrameSettings

pytestmark = pytest.mark.usefixtures("installed_families")

Array = npt.NDArray[Any]
Y, X = np.mgrid[:48, :64]
SCENE = np.stack([4 * X, 5 * Y, 255 - 2 * X - 2 * Y], axis=-1).astype(np.uint8)
GRAY = SCENE[..., :1].repeat(3, axis=-1)
ALPHA = np.select([X < 16, X < 32], [0, 128], 255).astype(np.uint8)
RGBA = np.dstack([SCENE, ALPHA])
NAVY = (0, 0, 128)
needs_avif = pytest.mark.skipif("avif" not in features.get_supported(), reason="this Pillow lacks AVIF")


def read(path: Path, **options: Any) -> Array:
    with open_source(path, fps=25) as source:
        return np.stack([frame.rgb for frame in iter_samples(source, source.frame_track(ReadOptions(**options)))])


def read_by_default(path: Path, **settings: Any) -> Array:
    with open_video(path, source_fps=25, **settings) as video:
        return np.stack(list(video))


def warnings_of(path: Path, **settings: Any) -> str:
    (outcome,) = extract(path, "colour", source_fps=25, **settings)
    assert outcome.status == "done", outcome.reason
    return "\n".join(outcome.warnings)


def refusal_of(path: Path, **settings: Any) -> str:
    (outcome,) = extract(path, "colour", source_fps=25, **settings)
    assert outcome.status == "failed"
    return outcome.reason


def difference(found: Array, expected: Array) -> Array:
    assert found.shape[-3:] == expected.shape[-3:]
    return np.abs(found.astype(float) - expected)


def encode(path: Path, frames: Array, pixel_format: str, arguments: str = "") -> Path:
    """Encode frames (T, H, W, C). A path without a suffix becomes a folder; `arguments` then starts with a suffix."""
    target = path
    if not path.suffix:
        path.mkdir()
        suffix, _, arguments = arguments.partition(" ")
        target = path / f"%d{suffix}"
    size = f"{frames.shape[2]}x{frames.shape[1]}"
    ffmpeg(f"-f rawvideo -pix_fmt {pixel_format} -s {size} -i - {arguments}", target, stdin=frames.tobytes())
    return path


# HDR


def write_hdr(path: Path, transfer: str, codec: str, primaries: str = "bt2020", frames: int = 1) -> Path:
    """SDR white becomes 800 nits, so that the curves have highlights to compress."""
    to_hdr = f"zscale=tin=bt709:pin=bt709:t={transfer}:p={primaries}:m=bt2020nc:r=tv:npl=800,format=yuv420p10le"
    tags = f"-color_trc {transfer} -color_primaries {primaries} -colorspace bt2020nc"
    return encode(path, np.stack([SCENE] * frames), "rgb24", f"-vf {to_hdr} {tags} -c:v {codec}")


def tone_mapped_by_ffmpeg(path: Path, curve: str, before: str = "null") -> Array:
    white = {"mobius": 203, "hable": 100}[curve]
    chain = (
        f"{before},zscale=t=linear:npl={white},format=gbrpf32le,zscale=p=bt709,"
        f"tonemap={curve}:desat=0:peak={1000 / white},zscale=t=bt709,format=gbrp"
    )
    return np.frombuffer(ffmpeg("-i", path, f"-vf {chain} -frames:v 1 -f rawvideo -pix_fmt rgb24 -"), np.uint8)


@pytest.mark.sample(quick=2, ci=2)
@pytest.mark.parametrize("curve", ["mobius", "hable"])
@pytest.mark.parametrize(
    ("name", "transfer", "codec", "primaries"),
    [
        ("phone.mov", "arib-std-b67", "libx265", "bt2020"),
        ("hdr10.webm", "smpte2084", "libvpx-vp9", "bt2020"),
        ("tags_in_container.mkv", "smpte2084", "ffv1", "smpte432"),
    ],
)
def test_tone_mapping_matches_ffmpeg(
    tmp_path: Path, curve: str, name: str, transfer: str, codec: str, primaries: str
) -> None:
    path = write_hdr(tmp_path / name, transfer, codec, primaries)
    expected = tone_mapped_by_ffmpeg(path, curve).reshape(SCENE.shape)
    assert difference(read(path, tone_map=curve), expected).mean() < 1.5
    assert difference(read(path), expected).mean() > 15


def test_hdr_is_tone_mapped_by_default(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    path = write_hdr(tmp_path / "a.mp4", "arib-std-b67", "libx264", frames=100)
    (mapped,) = extract(path, "colour", fps=1)
    assert mapped.features is not None and mapped.features.record["settings"]["tone_map"] == "mobius"
    expected = tone_mapped_by_ffmpeg(path, "mobius").reshape(-1, 3).mean(axis=0)
    np.testing.assert_allclose(mapped.features.values["colour"][:, :3], [expected] * 4, atol=1.5)
    stored = np.frombuffer(ffmpeg("-i", path, "-frames:v 1 -f rawvideo -pix_fmt rgb24 -"), np.uint8)
    assert difference(read_by_default(path, as_stored=True), stored.reshape(SCENE.shape)).mean() < 1.5
    assert get_warnings(caplog) == []


def test_tone_mapping_with_rotation_and_other_settings(tmp_path: Path) -> None:
    path = write_hdr(tmp_path / "a.mp4", "smpte2084", "libx264", frames=3)
    path.write_bytes(turned(path.read_bytes()))
    expected = tone_mapped_by_ffmpeg(path, "hable").reshape(64, 48, 3)
    assert difference(read(path, tone_map="hable", deinterlace=True, colours="tagged"), expected).mean() < 2
    small = np.asarray(Image.fromarray(expected).resize((24, 32)))
    assert difference(read(path, tone_map="hable", shorter_side=24), small).mean() < 3


def test_hdr_png_in_a_folder(tmp_path: Path) -> None:
    folder = encode(tmp_path / "frames", SCENE[None], "rgb24", ".png -pix_fmt rgb48be")
    tags = "setparams=color_trc=smpte2084:color_primaries=bt2020:colorspace=gbr:range=pc,format=gbrp16le"
    expected = tone_mapped_by_ffmpeg(folder / "1.png", "mobius", tags).reshape(SCENE.shape)
    data, chunk = (folder / "1.png").read_bytes(), b"cICP" + bytes([9, 16, 0, 1])
    (folder / "1.png").write_bytes(data[:33] + struct.pack(">I8sI", 4, chunk, zlib.crc32(chunk)) + data[33:])
    assert difference(read_by_default(folder), expected).mean() < 1.5


# Bit depth

DEEP = {
    "gray.mkv": ("gray16le", "-c:v ffv1"),
    "planar.mkv": ("rgb48le", "-c:v ffv1 -pix_fmt gbrp16le"),
    "gray.png": ("gray16le", "-frames:v 1"),
    "color.png": ("rgb48le", "-frames:v 1"),
    "alpha.mov": ("rgba64le", "-c:v png"),
    "gray.tif": ("gray16le", "-frames:v 1"),
    "color.tif": ("rgb48le", "-frames:v 1 -compression_algo lzw"),
    "pgm": ("gray16le", ".pgm"),
    "ppm": ("rgb48le", ".ppm"),
    "png": ("rgba64le", ".png"),
    "tif": ("rgb48le", ".tif -compression_algo raw"),
}


def write_deep(path: Path, bits: int) -> Array:
    """Write two frames that use so many of 16 bits, and return their content in 8 bits."""
    pixel_format, arguments = DEEP[path.name]
    content = GRAY if pixel_format == "gray16le" else SCENE
    samples = np.dstack([content.astype("<u2") << (bits - 8), np.full(X.shape, 0xFFFF, "<u2")])
    channels = {"gray16le": 1, "rgb48le": 3, "rgba64le": 4}[pixel_format]
    encode(path, np.stack([samples[..., :channels]] * 2), pixel_format, arguments)
    return content


@pytest.mark.sample(quick=6, ci=6)
@pytest.mark.parametrize("bits", [10, 12])
@pytest.mark.parametrize("name", DEEP)
def test_few_of_16_bits(tmp_path: Path, name: str, bits: int) -> None:
    content = write_deep(path := tmp_path / name, bits)
    with pytest.raises(MediaError, match=f"bit_depth={bits}"):
        read(path, as_stored=False)
    assert f"bit_depth={bits}" in warnings_of(path, as_stored=True)
    assert difference(read(path, as_stored=True), content >> (16 - bits)).max() <= 1
    assert difference(read(path, bit_depth=bits), content).max() <= 1
    assert not warnings_of(path, bit_depth=bits)


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("name", ["gray.mkv", "pgm", "ppm", "color.tif"])
def test_all_16_bits(tmp_path: Path, name: str) -> None:
    content = write_deep(path := tmp_path / name, 16)
    assert difference(read(path), content).max() <= 1
    assert not warnings_of(path)
    assert "exceed bit_depth=12" in warnings_of(path, bit_depth=12)


def test_pgm_with_a_declared_maximum_is_scaled(tmp_path: Path) -> None:
    (tmp_path / "0.pgm").write_bytes(b"P5 64 48 4095\n" + (GRAY[..., 0].astype(int) << 4).astype(">u2").tobytes())
    assert difference(read(tmp_path), GRAY).max() <= 1 and not warnings_of(tmp_path)


def test_16_bit_fade_from_black_does_not_warn(tmp_path: Path) -> None:
    frames = np.stack([GRAY[..., :1].astype("<u2") * gain for gain in (0, 1, 16, 256)])
    assert not warnings_of(encode(tmp_path / "a.mkv", frames, "gray16le", "-c:v ffv1"))


def test_features_with_different_settings_share_a_tiff_stack(tmp_path: Path) -> None:
    first, *others = (Image.fromarray(np.full((8, 8), level << 4, np.uint16)) for level in (64, 128, 192))
    first.save(tmp_path / "a.tif", save_all=True, append_images=others)
    with open_source(tmp_path / "a.tif", fps=10) as source:
        levels: dict[Any, list[int]] = {source.frame_track(ReadOptions(bit_depth=12)): [], source.video: []}
        frame: Any
        for track, frame in source.samples(levels):
            levels[track].append(frame.rgb.max())
    assert list(levels.values()) == [[64, 128, 192], [4, 8, 12]]


# A narrow band of 16-bit values

ROOM = (29300 + (X + Y) / (X + Y).max() * 1400).round().astype("<u2")  # in hundredths of a kelvin
NARROW = "values from 29300 to 30700, so they keep only 6 of 256 brightness levels"
THERMAL = {
    "gray.mkv": ("gray16le", "-c:v ffv1"),
    "the camera's 100%": ("gray16le", ".png -start_number 9"),
    "color.mov": ("rgb48le", "-c:v png"),
    "yuv.mkv": ("yuv444p16le", "-c:v ffv1"),
    "limited range.mkv": ("gray16le", "-c:v ffv1 -color_range tv"),
    "planar.mkv": ("rgb48le", "-c:v ffv1 -pix_fmt gbrp16le"),
    "big-endian.mov": ("gray16le", "-c:v png"),
    "bayer.nut": ("bayer_rggb16le", "-c:v copy"),
    "pgm": ("gray16le", ".pgm"),
    "ppm": ("rgb48le", ".ppm"),
    "tif": ("rgb48le", ".tif -compression_algo lzw"),
}


def write_thermal(path: Path, frames: Array) -> Path:
    """Write the values (T, H, W) as the brightness of a video or a folder of `THERMAL`."""
    pixel_format, arguments = THERMAL[path.name]
    samples = frames.astype("<u2")[..., None]
    if pixel_format == "rgb48le":
        samples = samples.repeat(3, axis=-1)
    elif pixel_format == "yuv444p16le":
        neutral = np.full_like(frames, 0x8000)
        samples = np.stack([frames, neutral, neutral], axis=1).astype("<u2").reshape(*frames.shape, 3)
    if path.suffix:
        return encode(path, samples, pixel_format, arguments)
    return encode(path.with_name("frames"), samples, pixel_format, arguments).rename(path)


def run_suggested_command(message: str, folder: Path) -> Path:
    program, *arguments, output = shlex.split(message.split("`")[1])
    subprocess.run([program, *arguments, output], cwd=folder, check=True, capture_output=True, input=b"")
    return folder / output


@pytest.mark.slow
@pytest.mark.sample(ci=7)
@pytest.mark.parametrize("name", THERMAL)
def test_suggested_command_stretches_a_narrow_band(tmp_path: Path, name: str) -> None:
    path = write_thermal(tmp_path / name, np.stack([ROOM] * 3))
    refusal = refusal_of(path)
    assert NARROW in refusal
    assert_warnings(warnings_of(path, as_stored=True).splitlines(), NARROW)
    copy = run_suggested_command(refusal, tmp_path)
    expected = (ROOM[..., None].repeat(3, axis=-1) - 29300) / 1400 * 255
    assert len(frames := read(copy)) == 3 and difference(frames, expected).mean() < 1.5
    assert not warnings_of(copy)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["gray.mkv", "ppm"])
def test_narrow_band_within_the_bit_depth(tmp_path: Path, name: str) -> None:
    path = write_thermal(tmp_path / name, np.stack([ROOM - 22300] * 2))  # 7000 to 8400 of 14 bits
    assert "7000 to 8400, so they keep only 6 of" in refusal_of(path)
    refusal = refusal_of(path, bit_depth=14)
    assert "7000 to 8400, so they keep only 23 of" in refusal
    copy = run_suggested_command(refusal, tmp_path)
    assert np.ptp(read(copy, bit_depth=14)) >= 254 and not warnings_of(copy, bit_depth=14)


def test_bit_depth_is_suggested_only_if_it_gives_enough_levels(tmp_path: Path) -> None:
    wide = write_thermal(tmp_path / "gray.mkv", (ROOM[None] - 29300) * 5)  # 0 to 7000
    assert "bit_depth=14" in refusal_of(wide)
    assert not warnings_of(wide, bit_depth=14)
    assert "bit_depth=" not in refusal_of(write_thermal(tmp_path / "pgm", ROOM[None] // 10))  # 2930 to 3070


def test_narrow_band_of_a_declared_depth(tmp_path: Path) -> None:
    path = encode(tmp_path / "a.nut", ROOM[None] - 22300, "gray14le", "-c:v rawvideo")
    refusal = refusal_of(path)
    assert "14-bit frames have values from 7000 to 8400" in refusal
    assert np.ptp(read(run_suggested_command(refusal, tmp_path))) >= 253
    assert not warnings_of(encode(tmp_path / "b.nut", (ROOM[None] - 29300) * 5, "gray14le", "-c:v rawvideo"))


def test_dead_pixels_do_not_hide_a_narrow_band(tmp_path: Path) -> None:
    frames = np.stack([ROOM] * 2)
    frames[:, 5, 5:7] = 0, 0xFFFF
    refusal = refusal_of(write_thermal(tmp_path / "gray.mkv", frames))
    assert NARROW in refusal
    np.testing.assert_allclose(read(run_suggested_command(refusal, tmp_path))[0, 5, 5:7, 0], [0, 255], atol=1)


@pytest.mark.slow
@pytest.mark.parametrize("fps", [9, 5000])
def test_stretched_copy_keeps_the_times_and_the_audio(tmp_path: Path, fps: int) -> None:
    source = f"-f lavfi -i sine=d=0.5 -f rawvideo -pix_fmt gray16le -s 64x48 -r {fps} -i -"
    ffmpeg(source, "-map 0 -map 1 -c:v ffv1 -c:a pcm_s16le", tmp_path / "a.mov", stdin=np.stack([ROOM] * 9).tobytes())
    copy = run_suggested_command(refusal_of(tmp_path / "a.mov"), tmp_path)
    steps = load("colour").extract(copy)
    np.testing.assert_allclose(steps.start_seconds * fps, range(9), atol=0.01)
    np.testing.assert_allclose(steps.end_seconds * fps, range(1, 10), atol=0.02)
    assert ffmpeg("-i", copy, "-f s16le -") == ffmpeg("-i", tmp_path / "a.mov", "-f s16le -")


def test_stretched_copy_keeps_a_variable_frame_rate(tmp_path: Path) -> None:
    arguments = "-vf settb=1/1000,setpts=N*40+N*N*7 -enc_time_base 1/1000 -c:v ffv1"
    path = encode(tmp_path / "a.mkv", np.stack([ROOM] * 5), "gray16le", arguments)
    copy = run_suggested_command(refusal_of(path), tmp_path)
    np.testing.assert_allclose(load("colour").extract(copy).start_seconds, [0, 0.047, 0.108, 0.183, 0.272])


@pytest.mark.parametrize("name", ["stack.tif", "folder"])
def test_no_command_is_suggested_where_ffmpeg_would_lose_frames(tmp_path: Path, name: str) -> None:
    """ffmpeg reads only the first page of a TIFF, and stops at a gap in the numbers of images."""
    image, path = Image.fromarray(ROOM), tmp_path / name
    if name == "folder":
        path.mkdir()
        for number in (1, 2, 4):
            image.save(path / f"{number}.png")
    else:
        image.save(path, save_all=True, append_images=[image])
    refusal = refusal_of(path)
    assert NARROW in refusal
    assert "`" not in refusal


NOT_NARROW = {
    "flat": [np.full_like(ROOM, 30000)] * 2,
    "flat and fading": [np.full_like(ROOM, level) for level in range(30000, 31000, 25)],
    "a few labels": [30000 + X // 16 * 500],
    "fading to gray": [30000 + X * gain for gain in (0, 20, 400)],
    "one bright spot": [np.where((X == 5) & (Y == 5), 60000, ROOM)],
}


@pytest.mark.sample(quick=3, ci=2)
@pytest.mark.parametrize("name", NOT_NARROW)
def test_frames_that_stretching_cannot_improve_do_not_warn(tmp_path: Path, name: str) -> None:
    assert not warnings_of(write_thermal(tmp_path / "gray.mkv", np.stack(NOT_NARROW[name])))


@pytest.mark.parametrize("arguments", ["-pix_fmt yuv420p10le", "-color_trc smpte2084"])
def test_dull_10_bit_or_hdr_video_does_not_warn(tmp_path: Path, arguments: str) -> None:
    path = encode(tmp_path / "a.mkv", ROOM[None], "gray16le", f"-c:v ffv1 {arguments}")
    assert not warnings_of(path, tone_map="mobius")


# Transparency

TRANSPARENT = {
    "a.png": "-frames:v 1",
    "a.tif": "-frames:v 1",
    "a.apng": "",
    "16_bits.mov": "-c:v png -pix_fmt rgba64be",
    "prores.mov": "-c:v prores_ks -pix_fmt yuva444p10le",
    "ffv1.mkv": "-c:v ffv1 -pix_fmt yuva420p",
    "vp9.webm": "-c:v libvpx-vp9 -pix_fmt yuva420p -lossless 1",
    "vp8.webm": "-c:v libvpx -pix_fmt yuva420p -auto-alt-ref 0 -crf 4 -b:v 5M",
    "folder": ".png",
}


def over_navy(rgb: Array, alpha: Array = ALPHA) -> Array:
    opacity = alpha[..., None] / 255
    return np.asarray(rgb * opacity + np.array(NAVY) * (1 - opacity))


def over_gray(rgba: Array) -> Array:
    image = Image.fromarray(rgba)
    return np.asarray(Image.alpha_composite(Image.new("RGBA", image.size, "gray"), image))[..., :3]


@pytest.mark.sample(quick=2, ci=2)
@pytest.mark.parametrize("name", TRANSPARENT)
def test_background_fills_transparent_video(tmp_path: Path, name: str) -> None:
    path = encode(tmp_path / name, np.stack([RGBA] * 2), "rgba", TRANSPARENT[name])
    assert not warnings_of(path) and not warnings_of(path, as_stored=True)
    assert difference(read_by_default(path), over_gray(RGBA)).mean() < 3
    assert difference(read(path, background="#000080"), over_navy(SCENE)).mean() < 3
    assert difference(read(path), SCENE).mean() < 4


@pytest.mark.parametrize(
    "name", ["a.webp", "animated.webp", pytest.param("a.avif", marks=needs_avif), "a.gif", "palette.png"]
)
def test_background_fills_transparent_images(tmp_path: Path, name: str) -> None:
    alpha = ALPHA // 255 * 255 if name in ("a.gif", "palette.png") else ALPHA
    image, path = Image.fromarray(np.dstack([SCENE, alpha])), tmp_path / name
    if name == "animated.webp":
        image.save(path, save_all=True, append_images=[Image.fromarray(RGBA ^ np.uint8([1, 0, 0, 0]))], lossless=True)
    else:
        (image.quantize() if name == "palette.png" else image).save(path, quality=95)
    assert difference(read_by_default(path), over_gray(np.asarray(image))).mean() < 6
    for source in [path] if name == "animated.webp" else [path, tmp_path]:
        assert difference(read(source, background="navy"), over_navy(SCENE, alpha)).mean() < 6


@pytest.mark.parametrize("name", ["a.png", "prores.mov", "folder"])
def test_opaque_alpha_does_not_warn(tmp_path: Path, name: str) -> None:
    opaque = np.dstack([SCENE, np.full_like(ALPHA, 255)])
    path = encode(tmp_path / name, opaque[None], "rgba", TRANSPARENT[name])
    assert not warnings_of(path) and np.array_equal(read(path, background="navy"), read(path))


def test_webm_alpha_at_a_low_rate(tmp_path: Path) -> None:
    path = encode(tmp_path / "a.webm", np.stack([RGBA] * 75), "rgba", f"{TRANSPARENT['vp9.webm']} -g 10")
    values = load("colour", background="navy", fps=1).extract(path, start_seconds=1).values["colour"]
    np.testing.assert_allclose(values[:, :3], [over_navy(SCENE).mean(axis=(0, 1))] * 2, atol=2)


@needs_avif
def test_animated_avif_has_an_alpha_for_each_frame(tmp_path: Path) -> None:
    first, second = map(Image.fromarray, (RGBA, RGBA[:, ::-1]))
    first.save(tmp_path / "a.avif", save_all=True, append_images=[second], duration=100, quality=95)
    expected = np.stack([over_gray(RGBA), over_gray(RGBA[:, ::-1])])
    assert difference(read_by_default(tmp_path / "a.avif"), expected).mean() < 3


@pytest.mark.parametrize(("name", "arguments"), [("a.mkv", "-c:v ffv1"), ("a.png", "-frames:v 1"), ("folder", ".png")])
def test_alpha_that_a_screen_recorder_left_at_zero_is_ignored(tmp_path: Path, name: str, arguments: str) -> None:
    frames = np.stack([np.dstack([SCENE, 0 * ALPHA])] * 2)
    assert difference(read_by_default(encode(tmp_path / name, frames, "rgba", arguments)), SCENE).max() == 0


def test_fade_in_begins_with_the_background(tmp_path: Path) -> None:
    frames = np.stack([np.dstack([SCENE, np.full_like(ALPHA, alpha)]) for alpha in (0, 0, 128, 255)])
    path = encode(tmp_path / "a.mkv", frames, "rgba", "-c:v ffv1")
    assert difference(read_by_default(path), np.stack([over_gray(frame) for frame in frames])).max() <= 1


# The container's crop


def write_cropped(path: Path, frames: int = 2) -> Array:
    """Write frames that declare margins of 4 (left), 2 (top), 12 (right) and 14 (bottom). Return them uncropped."""
    placeholder = "-write_crc32 0 -metadata:s:v title=thirteenbytes" if path.suffix == ".mkv" else ""
    arguments = f"-c:v libx264 -qp 0 -g 10 -pix_fmt yuv420p {placeholder}"
    data = encode(path, np.stack([SCENE] * frames), "rgb24", arguments).read_bytes()
    whole = read(path)
    if placeholder:  # the crop takes the 16 bytes of the track's name, so that no offset changes
        data = data.replace(b"\x53\x6e\x8dthirteenbytes", b"")
        at = data.index(b"\xb0\x81\x40\xba\x81\x30")  # PixelWidth and PixelHeight, right after the size of Video
        crop = bytes.fromhex("54CC8104 54BB8102 54DD810C 54AA810E")
        path.write_bytes(data[: at - 1] + bytes([data[at - 1] + 16]) + crop + data[at:])
    else:
        path.write_bytes(with_clean_aperture(data, 48, 1, 64, 2, -4, 1, -12, 2))
    return whole


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("name", ["a.mp4", "a.mov", "a.mkv"])
def test_container_crop(tmp_path: Path, name: str) -> None:
    whole = write_cropped(path := tmp_path / name, frames=75)
    assert not warnings_of(path) and not warnings_of(path, as_stored=True)
    assert np.array_equal(read_by_default(path, as_stored=True), whole)
    assert np.array_equal(read_by_default(path), whole[:, 2:34, 4:52])
    values = load("colour", fps=1).extract(path).values["colour"]
    np.testing.assert_allclose(values, [[*whole[0, 2:34, 4:52].mean(axis=(0, 1)), 32, 48]] * 3, atol=0.01)


def test_crop_comes_before_rotation_and_resizing(tmp_path: Path) -> None:
    whole = write_cropped(path := tmp_path / "a.mp4")
    path.write_bytes(turned(path.read_bytes()))
    turns = next(k for k in (1, 3) if np.array_equal(read(path), np.rot90(whole, k, (1, 2))))
    assert np.array_equal(read(path, container_crop=True), np.rot90(whole[:, 2:34, 4:52], turns, (1, 2)))
    assert read(path, container_crop=True, shorter_side=16).shape == (2, 24, 16, 3)


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize(("width", "warning"), [((64, 1), ""), ((64, 0), ""), ((80, 1), "does not fit")])
def test_empty_or_invalid_crop_is_ignored(tmp_path: Path, width: tuple[int, int], warning: str) -> None:
    path = encode(tmp_path / "a.mp4", SCENE[None], "rgb24", "-c:v libx264")
    path.write_bytes(with_clean_aperture(path.read_bytes(), *width, 48, 1, 0, 1, 0, 1))
    assert warning in warnings_of(path) and bool(warning) == bool(warnings_of(path))
    assert read(path, container_crop=True).shape == (1, 48, 64, 3)


def test_heic_padding_and_alpha(tmp_path: Path) -> None:
    pillow_heif.from_pillow(Image.fromarray(RGBA[:31, :41])).save(path := tmp_path / "a.heic", quality=95)
    assert difference(read_by_default(path), over_gray(RGBA[:31, :41])).mean() < 3
    assert difference(read(path, container_crop=True, background="navy"), over_navy(SCENE)[:31, :41]).mean() < 3


# Settings


def test_shot_detection_inherits_the_settings(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    path = write_hdr(tmp_path / "a.mp4", "smpte2084", "libx264", frames=3)
    (planned,) = plan(path, "colour", per="shot", tone_map="mobius")
    assert set(planned.shapes) == {"shots", "colour"} and get_warnings(caplog) == []


def test_ordinary_video_is_not_affected(tmp_path: Path) -> None:
    path = encode(tmp_path / "a.mp4", SCENE[None], "rgb24", "-c:v libx264 -pix_fmt yuv420p10le")
    settings: dict[str, Any] = {"tone_map": "hable", "bit_depth": 12, "background": "red", "container_crop": True}
    assert not warnings_of(path) and not warnings_of(path, **settings)
    assert np.array_equal(read(path, **settings), read(path))


@pytest.mark.parametrize(
    ("name", "value"), [("tone_map", "aces"), ("bit_depth", 17), ("background", "clear"), ("background", "#ffffff00")]
)
def test_invalid_settings_are_refused(name: str, value: Any) -> None:
    with pytest.raises(SettingsError, match=name):
        load("colour", **{name: value})


def test_plugin_may_have_its_own_setting_of_the_same_name() -> None:
    @dataclass(frozen=True, kw_only=True)
    class Settings(FrameSettings):
        background: str = "subtract"

    assert ReadOptions.from_settings(Settings()) == ReadOptions.from_settings(FrameSettings())
