"""Large frames are converted, tone-mapped and deinterlaced only as far as a model needs them."""

import subprocess
import sys
from pathlib import Path
from typing import Any

import av
import numpy as np
import numpy.typing as npt
import pytest
import torch
from PIL import Image

from support.media.ffmpeg_cli import ffmpeg, needs_ffmpeg
from support.media.large_frames import ANAMORPHIC, HLG, count_tone_mapped_pixels, write_scene
from support.models.identity_extractors import extracted, extractor, frames
from video_features import open_video
from video_features.extraction import ImageTransform
from video_features.extraction.preprocessing.device_transform import DeviceTransform
from video_features.media import Frame, ReadOptions, open_source
from video_features.media.decoding_differences import decodes_differently
from video_features.media.rendering import frame_converter
from video_features.media.rendering.frame_converter import FrameConverter
from video_features.media.rendering.renderer import Renderer
from video_features.media.seeking.sparse_decoding import _SparseReader
from video_features.media.source import SourceWarnings, iter_samples
from video_features.settings import FrameSettings

pytestmark = needs_ffmpeg

TRANSFORM = ImageTransform(resize=(72,), crop=(72, 72), interpolation="bicubic", keeps_levels=True)
TO_SDR = "zscale=t=linear:npl=203,format=gbrpf32le,zscale=p=bt709,tonemap=mobius:desat=0:peak=4.926,zscale=t=bt709"


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def read_frame(path: str, **settings: Any) -> Frame:
    with open_source(path) as source:
        return next(iter_samples(source, source.frame_track(ReadOptions.from_settings(FrameSettings(**settings)))))


def resize_with_pillow(rgb: npt.NDArray[np.uint8]) -> npt.NDArray[Any]:
    """`TRANSFORM`, for a frame of 16:9 or 9:16."""
    image = Image.fromarray(rgb)
    if image.width > image.height:
        image = image.resize((128, 72), Image.Resampling.BICUBIC).crop((28, 0, 100, 72))
    else:
        image = image.resize((72, 128), Image.Resampling.BICUBIC).crop((0, 28, 72, 100))
    return np.asarray(image).transpose(2, 0, 1).astype(int)


def rotate(path: str, degrees: int, *, is_mirrored: bool = False) -> str:
    with av.open(path) as source, av.open("rotated.mp4", "w") as target:
        stream: Any = target.add_stream_from_template(source.streams.video[0])
        stream.set_display_rotation(degrees, hflip=is_mirrored)
        for packet in source.demux(video=0):
            if packet.size:
                packet.stream = stream
                target.mux(packet)
    return "rotated.mp4"


@pytest.mark.parametrize("degrees", [0, 90])
def test_sdr_frame_has_pillows_values_from_part_of_its_pixels(degrees: int, monkeypatch: pytest.MonkeyPatch) -> None:
    path = rotate(write_scene("a.mp4"), degrees)
    with av.open(path) as container:
        rgb = np.rot90(next(container.decode(video=0)).to_ndarray(format="rgb24"), degrees // 90)
    widths = []
    convert = FrameConverter._convert

    def record(converter: FrameConverter, decoded: Any, *arguments: Any) -> Any:
        widths.append(decoded.width)
        return convert(converter, decoded, *arguments)

    monkeypatch.setattr(FrameConverter, "_convert", record)
    np.testing.assert_array_equal(TRANSFORM.transform_frame(read_frame(path)), resize_with_pillow(rgb))
    assert widths == [768]  # of 1280: the crop's 720 columns and the filter's reach, in blocks of 64


@pytest.mark.parametrize(
    ("arguments", "size"),
    [
        ("", "1280x720"),
        ("-colorspace bt709", "1296x720"),
        ("-colorspace bt709 -pix_fmt yuvj420p", "1280x720"),
        ("-colorspace bt709", "1082x722"),
        ("-pix_fmt yuv420p10le", "1280x720"),
        ("-flags +ildct -top 1", "1280x720"),
        (HLG, "640x360"),
    ],
)
@pytest.mark.parametrize(("degrees", "is_mirrored"), [(0, False), (90, False), (180, False), (90, True)])
def test_region_equals_a_slice_of_the_frame(arguments: str, size: str, degrees: int, is_mirrored: bool) -> None:
    path = rotate(write_scene("a.mp4", arguments, size), degrees, is_mirrored=is_mirrored)
    whole, frame = read_frame(path).rgb, read_frame(path)
    assert frame.shape == whole.shape[:2]
    for rows, columns in [np.s_[:, 129:331], np.s_[131:200, :], np.s_[301:, 333:], np.s_[:1, :1]]:
        np.testing.assert_array_equal(frame.region(rows, columns), whole[rows, columns])


@pytest.mark.parametrize("degrees", [0, 90])
def test_hdr_is_tone_mapped_after_shrinking(degrees: int, monkeypatch: pytest.MonkeyPatch) -> None:
    path = write_scene("a.mp4", HLG)
    raw = ffmpeg(f"-i {path} -vf {TO_SDR} -frames:v 1 -f rawvideo -pix_fmt rgb24 -")
    expected = resize_with_pillow(np.rot90(np.frombuffer(raw, np.uint8).reshape(720, 1280, 3), degrees // 90))
    path = rotate(path, degrees)
    whole = read_frame(path).rgb
    counts = count_tone_mapped_pixels(monkeypatch)
    found = TRANSFORM.transform_frame(read_frame(path))
    assert np.abs(found - expected).mean() < 1.5  # zscale places and interpolates chroma differently
    assert np.abs(found - resize_with_pillow(whole)).mean() < 0.5
    assert counts == [144 * 150]  # twice the crop, and the filter's reach


def test_anamorphic_frame_is_not_stretched(monkeypatch: pytest.MonkeyPatch) -> None:
    path = write_scene("a.mp4", ANAMORPHIC, "960x720")
    raw = ffmpeg(f"-i {path} -vf scale=1280:720 -frames:v 1 -f rawvideo -pix_fmt rgb24 -")
    frame = read_frame(path)
    assert frame.draft((72, 128)).shape == (144, 256)
    monkeypatch.setattr(frame._pixels, "to_rgb", pytest.fail)
    expected = resize_with_pillow(np.frombuffer(raw, np.uint8).reshape(720, 1280, 3))
    assert np.abs(TRANSFORM.transform_frame(frame) - expected).mean() < 1


@pytest.mark.parametrize(
    ("arguments", "size", "settings"),
    [(HLG, "1280x720", {"tone_map": "mobius"}), (ANAMORPHIC, "960x720", {"square_pixels": True})],
)
def test_as_stored_corrects_whole_frames_and_counts_as_different(arguments: str, size: str, settings: Any) -> None:
    path = write_scene("a.mp4", arguments, size)
    with open_video(path) as video:
        expected = resize_with_pillow(next(iter(video)))
    np.testing.assert_array_equal(TRANSFORM.transform_frame(read_frame(path, as_stored=True, **settings)), expected)
    stored, default = (ReadOptions.from_settings(FrameSettings(as_stored=flag, **settings)) for flag in (True, False))
    with open_source(path) as source:
        assert decodes_differently(source, stored, default, ["video"])


def test_model_that_does_not_shrink_gets_the_whole_frame() -> None:
    path = write_scene("a.mp4", HLG, "128x72")
    np.testing.assert_array_equal(TRANSFORM.transform_frame(read_frame(path)), TRANSFORM(read_frame(path).rgb))


@pytest.mark.parametrize(("arguments", "size"), [("", "1280x720"), (HLG, "1280x720"), (ANAMORPHIC, "960x720")])
def test_values_do_not_depend_on_other_features_or_the_device(arguments: str, size: str, tmp_path: Path) -> None:
    path = write_scene("a.mp4", arguments, size)
    transforms = [np.array, TRANSFORM, ImageTransform(resize=(40, 50), backend="pytorch", keeps_levels=True)]
    extractors = [extractor(tmp_path, FrameSettings(), preprocess=transform) for transform in transforms]
    together = extracted(path, None, *extractors)
    for one, shared in zip(extractors, together, strict=True):
        np.testing.assert_array_equal(shared.embeddings, extracted(path, None, one)[0].embeddings)
    (on_device,) = DeviceTransform(TRANSFORM, torch.device("cpu"))([read_frame(path)])
    np.testing.assert_array_equal(on_device.flatten(), together[1].embeddings[0])


def test_compositing_rounds_to_the_nearest_level() -> None:
    gray, alpha = np.meshgrid(np.arange(256, dtype=np.uint8), np.arange(256, dtype=np.uint8))
    rgb, opacity = np.stack([gray] * 3, axis=2), alpha[..., None] / 255
    found = Renderer(ReadOptions(background="#0080ff"), SourceWarnings("a")).composite(rgb, alpha)
    np.testing.assert_array_equal(found, np.rint(rgb * opacity + np.array([0, 128, 255]) * (1 - opacity)))


@pytest.mark.parametrize(("arguments", "settings"), [("-flags +ildct+ilme -top 1", {}), ("", {"deinterlace": True})])
@pytest.mark.parametrize("codec", ["libx264", "mpeg2video -bf 2 -q:v 2"])
def test_only_used_frames_are_deinterlaced(
    codec: str, arguments: str, settings: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ffmpeg(f"-f lavfi -i testsrc2=s=96x64:r=25:d=12 -c:v {codec} -g 10 {arguments} a.mp4")
    with open_video("a.mp4", **settings) as video:
        every_frame = np.stack(list(video))
    decoded, filtered = [], []
    decode_packets, deinterlace = _SparseReader._decode_packets, frame_converter.deinterlace

    def record_decoded(reader: _SparseReader, run: Any) -> Any:
        for frame in decode_packets(reader, run):
            decoded.append(frame.pts)
            yield frame

    def record_filtered(*arguments: Any, **options: Any) -> Any:
        filtered.append(arguments[1].pts)
        return deinterlace(*arguments, **options)

    monkeypatch.setattr(_SparseReader, "_decode_packets", record_decoded)
    monkeypatch.setattr(frame_converter, "deinterlace", record_filtered)
    (features,) = extracted("a.mp4", None, frames(tmp_path, extraction_total=4, **settings))
    np.testing.assert_array_equal(features.embeddings, every_frame[[37, 112, 187, 262]].reshape(4, -1))
    assert len(filtered) == 4 and max(decoded) >= max(filtered) and len(decoded) < 100  # of 300
    for indices in ([0, 299], [1, 9, 10, 298], [150]):
        with open_video("a.mp4", **settings) as video:
            np.testing.assert_array_equal(video.get_frames_at(indices), every_frame[indices])


def test_pytorch_is_imported_only_when_its_kernel_pays() -> None:
    program = """
import sys
import numpy as np
from video_features.extraction import ImageTransform
from video_features.extraction.preprocessing import resizing

resizing.PIXELS_WORTH_IMPORT = 150_000
rgb = np.random.default_rng(0).integers(0, 256, (250, 400, 3), np.uint8)
transform = ImageTransform(resize=(72,), crop=(72, 72), interpolation="bicubic", backend="pytorch")
imitated = transform(rgb)
assert "torch" not in sys.modules
assert np.array_equal(transform(rgb), imitated) and "torch" in sys.modules
"""
    subprocess.run([sys.executable, "-c", program], check=True)
