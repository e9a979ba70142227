"""TIFF: every page is a frame. Images are compared with Pillow's decoding, and with what was drawn."""

import io
import struct
import sys
import zlib
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import PIL.Image
import PIL.TiffImagePlugin
import pytest

from support.mocks.servers import serving
from video_features import MediaError, OutputError, extract, open_video, plan
from video_features.media import identify, iter_frames, open_source

FLOATS = r"expected 8 or 16 bits per channel, found 32 \(mode F\): convert the image first"


def drawing(k: int, mode: str = "RGB") -> PIL.Image.Image:
    """A smooth image with a square that moves."""
    y, x = np.mgrid[0:48, 0:64]
    rgb = np.stack([4 * x, 5 * y, x + y], axis=-1).astype(np.uint8)
    rgb[10:20, 10 * k : 10 * k + 10] = 250
    if mode == "I;16":
        return PIL.Image.fromarray(rgb[..., 0].astype(np.uint16) * 257)
    return PIL.Image.fromarray(rgb).convert(mode)


def write_stack(path: Path, mode: str = "RGB", pages: int = 5, **options: Any) -> Path:
    first, *rest = (drawing(k, mode) for k in range(pages))
    first.save(path, "TIFF", save_all=True, append_images=rest, **options)
    return path


def read(path: object, fps: float | None = 10) -> list[npt.NDArray[np.uint8]]:
    with open_source(path, fps=fps) as source:  # type: ignore[arg-type]
        frames = list(iter_frames(source))
        assert [frame.seconds for frame in frames] == [k / source.video.fps for k in range(len(frames))]
        return [frame.rgb for frame in frames]


@pytest.mark.parametrize("pages", [1, 5])
@pytest.mark.parametrize(
    ("mode", "options"),
    [
        ("RGB", {}),
        ("RGB", {"compression": "tiff_lzw"}),
        ("RGB", {"compression": "tiff_adobe_deflate"}),
        ("RGB", {"compression": "jpeg", "quality": 95}),
        ("L", {"compression": "packbits"}),
        ("1", {"compression": "group4"}),
        ("I;16", {}),
        ("I;16", {"compression": "tiff_lzw"}),
        ("CMYK", {}),
        ("P", {}),
        ("RGB", {"big_tiff": True}),
    ],
)
def test_pages_are_frames(pages: int, mode: str, options: dict[str, Any], tmp_path: Path) -> None:
    found = read(write_stack(tmp_path / "a.tif", mode, pages, **options))
    for k, rgb in enumerate(found):
        drawn = np.asarray(drawing(k, "L" if mode == "I;16" else mode).convert("RGB")).astype(int)
        if mode == "I;16":
            drawn = np.asarray(drawing(k, mode))[..., None].repeat(3, -1) >> 8
        assert np.abs(rgb - drawn).max() <= (40 if options.get("compression") == "jpeg" else 0)
    assert len(found) == pages


def test_only_a_stack_needs_source_fps(tmp_path: Path, installed_families: None) -> None:
    path = write_stack(tmp_path / "a.TIFF")
    with pytest.raises(MediaError, match=r"a multi-page TIFF has no frame rate of its own; set source_fps, such"):
        read(path, fps=None)
    (planned,) = plan(path, "colour", source_fps=10)
    assert planned.seconds == 0.5 and planned.shapes["colour"]["colour"] == (5, 5)
    for fps, status in ((10, "done"), (10, "skipped"), (5, "failed")):  # the rate is recorded
        (outcome,) = extract(path, "colour", source_fps=fps, output=tmp_path / "out", format="save_numpy")
        assert outcome.status == status, outcome.reason
    assert len(read(write_stack(tmp_path / "one.tif", pages=1), fps=None)) == 1


def test_big_endian_tiff(tmp_path: Path) -> None:
    """Older Macs and some microscopes write the high byte first."""
    file, link = bytearray(b"MM\0*" + bytes(4)), 4
    for k in range(3):
        pixels = len(file)
        file += bytes([50 * k]) * 64
        struct.pack_into(">I", file, link, len(file))
        tags = {254: 2, 256: 8, 257: 8, 258: 8, 259: 1, 262: 1, 273: pixels, 277: 1, 278: 8, 279: 64}
        file += struct.pack(">H", len(tags)) + b"".join(struct.pack(">HHII", tag, 4, 1, tags[tag]) for tag in tags)
        link = len(file)
        file += bytes(4)
    (tmp_path / "a.tif").write_bytes(file)
    assert [round(float(rgb.mean())) for rgb in read(tmp_path / "a.tif")] == [0, 50, 100]


GREEN = np.arange(256) * np.array([[0], [1], [0]])  # a palette, (3, 256)
INDICES = np.arange(6 * 8 * 8).reshape(6, 8, 8).astype(np.uint8)  # six pages
COLOR_MAP, COLOR_PROFILE = 320, 34675


def write_shared_tag(
    path: Path, tag: int, *, order: str = "<", is_big: bool = False, is_compressed: bool = False
) -> Path:
    """Write `INDICES` as pages that all point to one palette or color profile, as ImageJ and tifffile do."""
    pointer, count = ("Q", "Q") if is_big else ("I", "H")
    file = bytearray(b"II" if order == "<" else b"MM")
    file += struct.pack(f"{order}3H", 43, 8, 0) if is_big else struct.pack(f"{order}H", 42)
    link = len(file)
    file += struct.pack(f"{order}{pointer}", 0)
    type_and_count = (3, GREEN.size) if tag == COLOR_MAP else (7, 2 * GREEN.size)
    shared = struct.pack(f"{order}2H2{pointer}", tag, *type_and_count, len(file))
    file += (GREEN * 257).astype(f"{order}u2").tobytes()
    for page in INDICES:
        pixels = zlib.compress(page.tobytes()) if is_compressed else page.tobytes()
        tags = {256: 8, 257: 8, 258: 8, 259: 8 if is_compressed else 1, 262: 3 if tag == COLOR_MAP else 1}
        tags |= {273: len(file), 277: 1, 278: 8, 279: len(pixels)}
        file += pixels
        struct.pack_into(f"{order}{pointer}", file, link, len(file))
        file += struct.pack(f"{order}{count}", len(tags) + 1)
        for number, value in tags.items():
            file += struct.pack(f"{order}2H{pointer}H", number, 3, 1, value).ljust(len(shared), b"\0")
        file += shared
        link = len(file)
        file += struct.pack(f"{order}{pointer}", 0)
    path.write_bytes(file)
    return path


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("layout", [{}, {"order": ">"}, {"is_big": True}, {"is_compressed": True}], ids=str)
@pytest.mark.parametrize("tag", [COLOR_MAP, COLOR_PROFILE])
def test_pages_share_a_tag(tag: int, layout: dict[str, Any], tmp_path: Path) -> None:
    path = write_shared_tag(tmp_path / "a.tif", tag, **layout)
    expected = GREEN.T[INDICES] if tag == COLOR_MAP else np.stack([INDICES] * 3, axis=-1)
    np.testing.assert_array_equal(read(path), expected)
    np.testing.assert_array_equal(read(path.read_bytes()), expected)
    with open_video(path, source_fps=10) as video:
        for k in (5, 2, 3, 0):
            np.testing.assert_array_equal(video.get_frames_at([k])[0], expected[k])


def test_work_per_page_does_not_grow_with_the_stack(tmp_path: Path) -> None:
    def count_lines(pages: int) -> int:
        """Return how many lines of Python run while a stack is read."""
        path = write_stack(tmp_path / f"{pages}.tif", "L", pages, dpi=(72, 72))
        lines = 0

        def trace(frame: object, event: str, argument: object) -> Any:
            nonlocal lines
            lines += event == "line"
            return trace

        read(path)  # imports
        previous = sys.gettrace()
        sys.settrace(trace)
        try:
            read(path)
        finally:
            sys.settrace(previous)
        return lines

    assert count_lines(80) < 8.4 * count_lines(10)


def test_remote_stack_is_read(tmp_path: Path) -> None:
    content = write_stack(tmp_path / "a.tif").read_bytes()
    with serving(lambda request: request.send_part(content)) as (url, _):
        assert np.array_equal(read(f"{url}/a.tif?sig=1"), read(tmp_path / "a.tif"))
        assert identify(f"{url}/a.tif?sig=1").is_stills


def test_previews_and_masks_are_skipped(tmp_path: Path) -> None:
    """Cameras and scanners add a small copy of an image, as a page."""
    pages = [drawing(0), drawing(1).resize((16, 12)), drawing(2), drawing(3)]
    content = io.BytesIO()  # stays open, because the writer uses it again when it is garbage collected
    with PIL.TiffImagePlugin.AppendingTiffWriter(content) as file:
        for page, kind in zip(pages, (0, 1, 0, 4), strict=True):
            page.save(file, "TIFF", tiffinfo={254: kind})
            file.newFrame()
    (tmp_path / "a.tif").write_bytes(content.getvalue())
    found = read(tmp_path / "a.tif")
    np.testing.assert_array_equal(found, [np.asarray(pages[0]), np.asarray(pages[2])])


def describe_ome(pixels: str, content: str = "", other_images: str = "") -> str:
    root = 'OME xmlns="http://www.openmicroscopy.org/Schemas/OME/2016-06" UUID="urn:uuid:1"'
    image = f"<Image><Pixels {pixels}>{content}</Pixels></Image>"
    return f'<?xml version="1.0" encoding="UTF-8"?><{root}>{image}{other_images}</OME>'


def write_numbered_pages(path: Path, description: str) -> Path:
    first, *rest = (PIL.Image.new("L", (16, 16), page) for page in range(12))
    first.save(path, save_all=True, append_images=rest, description=description)
    return path


HYPERSTACK = "ImageJ=1.54f\nimages=12\nchannels=2\nslices=3\nframes=2\nhyperstack=true\n"
SIZES = 'SizeC="2" SizeZ="3" SizeT="2"'
BACKWARD = "".join(f'<TiffData IFD="{11 - time}" FirstT="{time}"/>' for time in range(12))
FILE_PER_CHANNEL = "".join(
    f'<TiffData FirstC="{channel}" IFD="0" PlaneCount="12"><UUID>urn:uuid:{channel}</UUID></TiffData>'
    for channel in range(2)
)
SECOND_POSITION = '<Image><Pixels SizeT="6"><TiffData IFD="6" PlaneCount="6"/></Pixels></Image>'
FURTHER_FRAMES = "".join(f'<Image><Pixels><TiffData IFD="{page}"/></Pixels></Image>' for page in range(1, 12))
ALL_PAGES = list(range(12))
# The pages follow from the specifications: ImageJ's order is CZT, and in OME's the first axis changes fastest.
STACKS = {
    "channels and depths": (HYPERSTACK, [2, 8]),
    "channels": ("ImageJ=1.54f\nimages=12\nchannels=3\nframes=4\n", [0, 3, 6, 9]),
    "depths": ("ImageJ=1.54f\nimages=12\nslices=3\nframes=4\n", [1, 4, 7, 10]),
    "channels of a series": ("ImageJ=1.54f\nimages=12\nchannels=3\nslices=4\n", [0, 3, 6, 9]),
    "series as frames": ("ImageJ=1.54f\nimages=12\nframes=12\n", ALL_PAGES),
    "series as slices": ("ImageJ=1.54f\nimages=12\nslices=12\n", ALL_PAGES),
    "series as channels": ("ImageJ=1.11a\nimages=12\nchannels=12\n", ALL_PAGES),
    "no sizes": ("ImageJ=1.54f\nimages=12\n", ALL_PAGES),
    "XYCZT": (describe_ome(f'DimensionOrder="XYCZT" {SIZES}'), [2, 8]),
    "XYZCT": (describe_ome(f'DimensionOrder="XYZCT" {SIZES}', "<TiffData/>"), [1, 7]),
    "XYTZC": (describe_ome(f'DimensionOrder="XYTZC" {SIZES}'), [2, 3]),
    "RGB": (describe_ome('SizeC="3" SizeT="12"', '<Channel SamplesPerPixel="3"/>'), ALL_PAGES),
    "stopped early": (describe_ome('SizeC="4" SizeT="100"'), [0, 4, 8]),
    "listed pages": (describe_ome('SizeT="12"', BACKWARD), ALL_PAGES[::-1]),
    "file per channel": (describe_ome('DimensionOrder="XYTCZ" SizeC="2" SizeT="12"', FILE_PER_CHANNEL), ALL_PAGES),
    "positions": (describe_ome('SizeT="6"', '<TiffData PlaneCount="6"/>', SECOND_POSITION), ALL_PAGES[:6]),
    "image per frame": (describe_ome("", '<TiffData IFD="0"/>', FURTHER_FRAMES), ALL_PAGES),
    "array": ('{"shape": [2, 3, 2, 16, 16], "axes": "TZCYX"}', [2, 8]),
    "array with channels first": ('{"shape": [2, 6, 16, 16], "axes": "CTYX"}', ALL_PAGES[:6]),
    "array without axes": ('{"shape": [12, 16, 16]}', ALL_PAGES),
    "one array per page": ('{"shape": [16, 16], "axes": "YX"}', ALL_PAGES),
    "size of 0": (describe_ome('SizeC="0" SizeT="12"'), ALL_PAGES),
    "broken XML": ("<OME><Image>", ALL_PAGES),
}


@pytest.mark.parametrize("name", STACKS)
def test_stack_has_one_frame_per_time_point(name: str, tmp_path: Path) -> None:
    description, pages = STACKS[name]
    path = write_numbered_pages(tmp_path / "a.tif", description)
    for as_stored, expected in ((False, pages), (True, ALL_PAGES)):
        with open_video(path, source_fps=2, as_stored=as_stored) as video:
            assert [frame[0, 0, 0] for frame in video] == expected
            assert video.end_seconds == len(expected) / 2


def test_pages_saved_as_frames_are_not_taken_for_time_points(tmp_path: Path, installed_families: None) -> None:
    series = write_numbered_pages(tmp_path / "a.tif", "ImageJ=1.54f\nframes=12\n")
    hyperstack = write_numbered_pages(tmp_path / "b.tif", HYPERSTACK)
    for path in (series, hyperstack):
        list(extract(path, "colour", as_stored=True, source_fps=10, output=tmp_path / path.stem))
    (rerun,) = extract(series, "colour", source_fps=10, output=tmp_path / "a")
    assert rerun.status == "skipped"
    with pytest.raises(OutputError, match="as_stored was on and is off"):
        list(extract(hyperstack, "colour", source_fps=10, output=tmp_path / "b"))


def test_imagej_stack_over_4_gb_is_rejected(tmp_path: Path) -> None:
    path = write_stack(tmp_path / "a.tif", pages=1, description="ImageJ=1.53t\nimages=7000\nframes=7000\n")
    with pytest.raises(MediaError, match="an ImageJ stack of 7000 images, of which the file lists 1; save it as"):
        read(path)


def test_unreadable_tiff_fails_with_a_reason(tmp_path: Path) -> None:
    PIL.Image.fromarray(np.zeros((4, 4), np.float32)).save(tmp_path / "float.tif")
    with pytest.raises(MediaError, match=FLOATS):
        read(tmp_path / "float.tif")
    path = write_stack(tmp_path / "cut.tif")
    path.write_bytes(path.read_bytes()[:-20_000])
    with pytest.raises(MediaError, match=r"cut\.tif: Pillow cannot decode it after 0\.\d+ s .*; is the file damaged"):
        read(path)
    path = write_stack(tmp_path / "circle.tif", pages=2)  # the second page links to the first
    data = bytearray(path.read_bytes())
    (first,) = struct.unpack_from("<I", data, 4)
    (second,) = struct.unpack_from("<I", data, first + 2 + 12 * data[first])
    struct.pack_into("<I", data, second + 2 + 12 * data[second], first)
    path.write_bytes(data)
    assert len(read(path)) == 2


@pytest.mark.parametrize(
    ("description", "cause"),
    [
        ('{"shape": [2, 6, 16, 16]}', "does not declare which axis is time"),
        ('{"shape": [30, 16, 16], "axes": "TYX", "truncated": true}', "30 images, of which the file lists 12"),
    ],
)
def test_stack_whose_frames_cannot_be_known(description: str, cause: str, tmp_path: Path) -> None:
    path = write_numbered_pages(tmp_path / "a.tif", description)
    with pytest.raises(MediaError, match=cause), open_video(path, source_fps=2) as video:
        list(video)
    with open_video(path, source_fps=2, as_stored=True) as video:
        assert [frame[0, 0, 0] for frame in video] == ALL_PAGES
