"""The page of `view -o` holds nothing private."""

from pathlib import Path

import av
import numpy as np
import pytest
from PIL import Image

from support.media.ffmpeg_cli import ffmpeg
from support.outputs.viewer_run import hash_frames, write_features
from video_features import Video, extract, load_features
from video_features.viewer.static_export import export_viewer

SECRET = "SECRET"
# The red value at t seconds is 20 t + 10.
RAMP = (
    "-f lavfi -i color=s=64x48:r=10:d=12,format=gbrp,geq=r=20*T+10:g=128:b=128 -f lavfi -i sine=d=12 -pix_fmt yuv420p"
)
TAGS = f"-metadata location=+48.8584+002.2945/ -metadata artist={SECRET} -metadata creation_time=2020-02-03T04:05:06Z"
TAGS += f" -metadata:s title={SECRET} -metadata:s handler_name={SECRET}"
IN_STREAM = f"-bsf:v h264_metadata=sei_user_data=086f3693-b7b3-4f2c-9653-21492feee5b8+{SECRET}"
IDR_SLICE = 5  # a NAL unit type of H.264
RECORDINGS = {
    "phone.mp4": f"{RAMP} {TAGS} {IN_STREAM} -timecode 10:11:12:00",
    "phone.mov": f"{RAMP} {TAGS} -movflags use_metadata_tags",
    "screen.webm": f"{RAMP} {TAGS} -t 1 -c:v libvpx",
    "camera.mkv": f"{RAMP} {TAGS} {IN_STREAM} -t 1",
}


def export(video: Path) -> Path:
    write_features(video.parent / "out", video, "net", np.eye(4))
    return export_viewer(video.parent / "out", video.parent / "page").parent


def read_all(page: Path) -> bytes:
    return b"".join(path.read_bytes() for path in page.iterdir() if path.is_file())


@pytest.mark.parametrize("name", RECORDINGS)
def test_no_metadata_of_the_recording(name: str, tmp_path: Path) -> None:
    ffmpeg(RECORDINGS[name], tmp_path / name)
    assert SECRET.encode() in (tmp_path / name).read_bytes()
    page = export(tmp_path / name)
    assert SECRET.encode() not in read_all(page)
    with av.open(str(page / "video.mp4")) as container:
        assert [stream.type for stream in container.streams] == ["video", "audio"]
        tags = {tag for owner in (container, *container.streams) for tag in owner.metadata}
    assert not tags & {"location", "artist", "creation_time", "timecode"}
    if name.startswith("phone"):
        assert hash_frames(page / "video.mp4") == hash_frames(tmp_path / name)


def read_unit_types(video: Path) -> list[tuple[bool, list[int]]]:
    """Return whether each packet is a keyframe, and the types of its NAL units. In MP4, each follows its length."""
    packets = []
    with av.open(str(video)) as container:
        for packet in container.demux(video=0):
            content, position, types = bytes(packet), 0, []
            while position < len(content):
                types.append(content[position + 4] & 0x1F)
                position += 4 + int.from_bytes(content[position : position + 4], "big")
            assert position == len(content)
            if types:
                packets.append((packet.is_keyframe, types))
    return packets


def test_copy_is_valid_for_strict_players(tmp_path: Path) -> None:
    """FFmpeg and Chromium also accept start codes instead of lengths, but Firefox does not."""
    ffmpeg(RAMP, "-t 1", tmp_path / "a.mp4")
    assert len(read_unit_types(export(tmp_path / "a.mp4") / "video.mp4")) == 10


def test_open_gops_are_transcoded(tmp_path: Path) -> None:
    def has_open_gops(video: Path) -> bool:
        return any(is_keyframe and IDR_SLICE not in types for is_keyframe, types in read_unit_types(video))

    ffmpeg(RAMP, "-t 3 -x264-params open-gop=1:keyint=10:b-adapt=0", tmp_path / "a.mp4")
    assert has_open_gops(tmp_path / "a.mp4")
    assert not has_open_gops(export(tmp_path / "a.mp4") / "video.mp4")


def test_no_metadata_of_a_photo_or_of_audio(tmp_path: Path) -> None:
    for folder in ("photo", "audio"):
        (tmp_path / folder).mkdir()
    exif = Image.Exif()
    exif[0x013B] = SECRET  # the artist
    Image.new("RGB", (64, 48)).save(tmp_path / "photo/a.jpg", exif=exif)
    ffmpeg(f"-f lavfi -i sine=d=1 {TAGS}", tmp_path / "audio/a.m4a")
    for path in ("photo/a.jpg", "audio/a.m4a"):
        assert SECRET.encode() not in read_all(export(tmp_path / path))


def test_no_frames_that_a_trim_has_hidden(tmp_path: Path) -> None:
    ffmpeg(RAMP, tmp_path / "whole.mp4")
    ffmpeg("-ss 5 -i", tmp_path / "whole.mp4", "-c copy", tmp_path / "a.mp4")
    with av.open(str(export(tmp_path / "a.mp4") / "video.mp4"), options={"ignore_editlist": "1"}) as container:
        assert next(container.decode(video=0)).to_ndarray(format="rgb24")[0, 0, 0] == pytest.approx(110, abs=5)


@pytest.mark.parametrize("as_table", [False, True])
def test_only_the_extracted_ranges_at_their_times(as_table: bool, tmp_path: Path) -> None:
    video, ranges = tmp_path / "a.mp4", [(2, 4), (3, 5), (8, 9)]
    ffmpeg(RAMP, video)
    if as_table:
        table = tmp_path / "ranges.csv"
        table.write_text("path,start_seconds,end_seconds\n" + "".join(f"{video},{a},{b}\n" for a, b in ranges))
        list(extract(video, "quality", segments=str(table), output=tmp_path / "out"))
    else:
        parts = [Video(video, start_seconds=start, end_seconds=end) for start, end in ranges]
        list(extract(parts, "quality", output=tmp_path / "out"))
    page = export_viewer(tmp_path / "out", tmp_path / "page").parent
    with av.open(str(page / "video.mp4")) as container:
        pixels = {frame.time: frame.to_ndarray(format="rgb24")[24, 32] for frame in container.decode(video=0)}
    reds = {round(time, 3): int(pixel[0]) for time, pixel in pixels.items() if pixel.max() > 10}
    assert min(pixels) == 0
    assert reds == pytest.approx({k / 10: 2 * k + 10 for k in [*range(20, 50), *range(80, 90)]}, abs=6)
    with av.open(str(page / "video.mp4")) as container:
        loud = [frame.time for frame in container.decode(audio=0) if np.abs(frame.to_ndarray()).max() > 0.05]
    assert {round(time + 0.01, 1) for time in loud} == {k / 10 for k in [*range(20, 51), *range(80, 91)]}
    tiles = np.asarray(Image.open(page / "strip.jpg"))[36, 48::96, 0]
    assert tiles.tolist() == pytest.approx([56, 70, 82, 96, 170, 182], abs=6)  # 2.3, 3, 3.6, 4.3, 8 and 8.6 s


def test_only_the_extracted_range_of_an_audio_file(tmp_path: Path) -> None:
    ffmpeg("-f lavfi -i sine=d=10", tmp_path / "a.flac")
    segment = {"start_seconds": 6, "end_seconds": 7}
    write_features(tmp_path / "out", tmp_path / "a.flac", "net", np.eye(2), sample_rate=44_100, segment=segment)
    with av.open(str(export_viewer(tmp_path / "out", tmp_path / "page").with_name("video.mp4"))) as container:
        peaks = {frame.time: np.abs(frame.to_ndarray()).max() for frame in container.decode(audio=0)}
    loud = [seconds for seconds, peak in peaks.items() if peak > 0.05]
    assert [min(peaks), loud[0], loud[-1]] == pytest.approx([0, 6, 7], abs=0.05)


def test_only_the_first_clip(tmp_path: Path) -> None:
    ffmpeg(RAMP, video := tmp_path / "a.mp4")
    write_features(tmp_path / "out", video, "net", np.eye(4)[:1], settings={"first_clip": True})
    (end_seconds,) = load_features(tmp_path / "out").end_seconds
    page = export_viewer(tmp_path / "out", tmp_path / "page").parent
    with av.open(str(page / "video.mp4")) as container:
        shown = [frame.time for frame in container.decode(video=0) if frame.to_ndarray(format="rgb24").max() > 10]
    assert 0 < max(shown) < end_seconds < 12


def test_no_absolute_path(tmp_path: Path) -> None:
    folder = tmp_path / f"{SECRET} project"
    folder.mkdir()
    video = folder / "a.mp4"
    ffmpeg(RAMP, "-t 1", video)
    settings = {"weights": str(folder / "net.pt"), "more": {"files": [rf"C:\Users\{SECRET}\b.pt"]}, "name": "ViT-B/32"}
    write_features(folder / "out", video, "net", np.eye(4), settings=settings)
    write_features(folder / "out", video, "damaged", np.eye(4))
    (folder / "out/damaged/a_damaged.npy").write_bytes(b"no array")
    (folder / "labels.csv").write_text(f"path,label,source\n{video},/m/09x0r,{video}\n")
    page = export_viewer(folder / "out", tmp_path / "page", segments=[folder / "labels.csv"]).parent
    saved = (page / "saved.js").read_text()
    assert SECRET not in saved and str(tmp_path) not in saved
    assert all(f'"{text}"' in saved for text in ("net.pt", "b.pt", "ViT-B/32", "/m/09x0r"))


def test_preview_has_the_colors_and_the_shape_of_a_player(tmp_path: Path) -> None:
    filters = "format=rgb24,scale=out_color_matrix=bt709,setsar=64/45,format=yuv420p"
    ffmpeg(f"-f lavfi -i color=0x20c040:s=180x144:d=1 -vf {filters} -colorspace bt709", tmp_path / "a.ts")
    ffmpeg("-i", export(tmp_path / "a.ts") / "video.mp4", "-frames:v 1", tmp_path / "frame.png")
    ffmpeg("-i", tmp_path / "a.ts", "-frames:v 1", tmp_path / "source.png")
    with Image.open(tmp_path / "frame.png") as image, Image.open(tmp_path / "source.png") as source:
        assert image.size == (256, 144)
        assert image.getpixel((40, 40)) == pytest.approx(source.getpixel((40, 40)), abs=5)  # BT.601 is off by 24
