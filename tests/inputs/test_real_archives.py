"""A scan takes footage only, and real file names work. The layouts are those that the devices and programs write."""

import errno
import logging
import os
import struct
from pathlib import Path, PurePath
from typing import Any

import fsspec
import pytest
from click.testing import CliRunner

from support.media.ffmpeg_cli import ffmpeg
from support.media.media_files import gray_frames, write_video
from support.platforms import portable
from support.stress.changing_archive import encode, to_content
from video_features import extract, find_duplicates, load_features, open_index
from video_features.cli.main import cli
from video_features.inputs.scanning.globbing import get_scan_coverage
from video_features.inputs.videos import collect_videos

pytestmark = pytest.mark.usefixtures("installed_families")

MP4 = b"\0\0\0\x18ftypisom"
TRANSPORT_STREAM = (b"\x47\x40\x11\x10" + bytes(184)) * 4
FOOTAGE = [
    "DCIM/DJI_0001.MP4",
    "DCIM/DJI_0002.LRF",  # its original is gone
    "DCIM/GX010007.MP4",
    "DCIM/VID_20240501_101500_00_003.insv",
    "Film.fcpbundle/Day 1/Original Media/a.mov",
    "M4ROOT/CLIP/C0001.MP4",
    "day/b.mov",
    "day/part 1.mp4",
    "proxy/war.mp4",
    "takes/a.f001.mp4",
    "takes/a.f120.mov",
]
CLUTTER = [
    "#recycle/day/c.mp4",
    "$Recycle.Bin/S-1-5-21-1001/$R4K2M9Q.mp4",
    ".Trash-1000/files/c.mp4",
    "@Recently-Snapshot/GMT+01_2024-05-01_0100/day/b.mov",
    "Adobe Premiere Pro Video Previews/Film.PRV/Rendered - 1.mov",
    "Avid MediaFiles/MXF/1/a.mxf",
    "CacheClip/1/a.mov",
    "DCIM/DJI_0001.LRF",
    "DCIM/GL010007.LRV",
    "DCIM/LRV_20240501_101500_11_003.insv",
    "Film.fcpbundle/Day 1/Transcoded Media/Proxy Media/a.mov",
    "M4ROOT/SUB/C0001S03.MP4",
    "day/@eaDir/b.mov/SYNOPHOTO_FILM_M.mp4",
    "day/Proxies/b_Proxy.mov",
    "day/Talk [x1].f137.mp4",
    "day/Talk [x1].f140.m4a.part",
    "day/aria.mp4",
    "day/d.mp4.!qB",
    "day/d.mp4.crdownload",
    "day/d.mp4.download/d.mp4",
    "day/e.mp4.part",
    "lost+found/#1234",
]


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def write(path: str, content: bytes = MP4) -> Path:
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_bytes(content)
    return Path(path)


def scan(path: str = "v", pattern: str | None = None, *, recursive: bool = True) -> list[str]:
    videos = collect_videos(path, pattern, recursive=recursive)
    return sorted(portable(video.path).removeprefix("v/") for video in videos)


def command(line: str) -> Any:
    return CliRunner().invoke(cli, [*line.split(), "--device", "cpu"])


@pytest.fixture
def archive() -> None:
    for name in (*FOOTAGE, *CLUTTER):
        write(f"v/{name}")
    write("v/day/aria.mp4.aria2", b"\0\1")
    write("v/day/e.mp4", b"")


@pytest.mark.usefixtures("archive")
def test_scan_takes_footage_only(caplog: pytest.LogCaptureFixture) -> None:
    assert scan() == FOOTAGE
    (line,) = caplog.messages
    assert "recycle bins: 3" in line and "proxies: 5" in line and "unfinished downloads: 8" in line
    assert scan(pattern="*.mp4") == [name for name in FOOTAGE if name.lower().endswith(".mp4")]
    assert scan("v/**/*.mov", recursive=False) == [name for name in FOOTAGE if name.endswith(".mov")]
    assert scan("v/day", recursive=False) == ["day/b.mov", "day/part 1.mp4"]


@pytest.mark.usefixtures("archive")
@pytest.mark.parametrize(
    ("path", "pattern", "expected"),
    [
        ("v/day/e.mp4.part", None, "day/e.mp4.part"),
        ("v/#recycle", None, "#recycle/day/c.mp4"),
        ("v", "#recycle/**/*.mp4", "#recycle/day/c.mp4"),
        ("v", ".Trash-*/**/*.mp4", ".Trash-1000/files/c.mp4"),
        ("v", "*.LRV", "DCIM/GL010007.LRV"),
        ("v", "SUB/*.mp4", "M4ROOT/SUB/C0001S03.MP4"),
        ("v", "*.f137.mp4", "day/Talk [x1].f137.mp4"),
        ("v", "*.crdownload", "day/d.mp4.crdownload"),
    ],
)
def test_what_is_asked_for_is_taken(path: str, pattern: str | None, expected: str) -> None:
    assert scan(path, pattern) == [expected]


@pytest.mark.parametrize(("pattern", "recursive"), [(None, True), (None, False), ("*[tT][sS]", True)])
def test_source_code_is_no_video(pattern: str | None, recursive: bool) -> None:
    write("v/00000.MTS", bytes(4) + TRANSPORT_STREAM)
    write("v/a.ts", TRANSPORT_STREAM)
    write("v/vite.config.mts", b"export default {};\n")
    write("v/de.ts", "<TS>Größe</TS>".encode("utf-16"))
    write("v/go.mod", b"module example.org/a\n")
    assert scan(pattern=pattern, recursive=recursive) == ["00000.MTS", "a.ts"]


@pytest.mark.parametrize(
    ("taken", "others"),
    [
        ("c.temp.mkv d.f100.mp4", "c.srt d.txt e.mp4.part"),
        ("d.f100.mp4 d.f200.mp4 d.f50.mp4", ""),
        ("room.mp4 room.temp.2024.mp4", ""),
        ("Vol.1.mkv", "Vol.1.temp.mkv"),
        ("a.mp4", "d.f137.mp4 d.f140.m4a"),
        ("a.mp4", "d.f248.webm d.f251.webm"),
        ("a.mp4", "d.f137.mp4 d.temp.mp4"),
        ("a.mp4", "d.part1.f137.mp4 d.part1.f251.webm.part"),
        ("a.mp4", "d.x.part1.f137.mp4 d.x.part1.f251.webm.part-Frag3.part"),
    ],
)
def test_ordinary_name_is_skipped_only_beside_its_download(taken: str, others: str, tmp_path: Path) -> None:
    url = f"memory://{tmp_path.name}/"
    for name in f"{taken} {others}".split():
        write(f"v/{name}")
        fsspec.filesystem("memory").pipe(url + name, MP4)
    assert scan() == scan(recursive=False) == taken.split()
    assert [path.rpartition("/")[2] for path in scan(url)] == taken.split()
    assert all(get_scan_coverage(Path("v"), Path(name), None, recursive=True).is_covered for name in taken.split())


def test_object_storage_is_filtered_by_name() -> None:
    memory = fsspec.filesystem("memory")
    for name in ("a.mp4", "#recycle/b.mp4", "Proxy/a.mov"):
        memory.pipe(f"/archive/{name}", MP4)
    try:
        assert scan("memory://archive/") == ["memory:///archive/a.mp4"]
    finally:
        memory.rm("/archive", recursive=True)


@pytest.mark.parametrize("pattern", [None, "*.mp4"])
@pytest.mark.parametrize("code", [errno.EACCES, errno.EIO])
def test_unreadable_subfolder_is_a_warning_and_is_not_covered(
    pattern: str | None, code: int, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    write("v/a.mp4")
    write("v/private/b.mp4")
    real_scandir = os.scandir

    def scandir(path: Any) -> Any:
        if Path(path).name == "private":
            raise OSError(code, os.strerror(code), path)
        return real_scandir(path)

    monkeypatch.setattr(os, "scandir", scandir)
    assert scan(pattern=pattern) == ["a.mp4"]
    assert [record.levelno for record in caplog.records if "private" in record.message] == [logging.WARNING]
    coverage = get_scan_coverage(Path("v"), PurePath("private/gone.mp4"), pattern, recursive=True)
    assert (coverage.is_covered, coverage.unreadable) == (False, Path("v/private"))
    monkeypatch.undo()


@pytest.mark.parametrize(
    ("name", "pattern", "recursive", "is_covered"),
    [
        ("a.mp4", None, False, True),
        ("cam1/a.mp4", None, False, False),
        ("deleted/folder/a.mp4", None, True, True),
        ("cam1/day/A.MP4", "cam1/**/*.mp4", False, True),
        ("cam2/day/a.mp4", "cam1/**/*.mp4", False, False),
        ("cam1/a.mov", "*.mp4", True, False),
        ("clips/frames", "*/*/", False, True),
        ("#recycle/a.mp4", None, True, False),
        ("#recycle/a.mp4", "#recycle/*.mp4", False, True),
        ("unplugged/a.mp4", None, True, False),
        ("dropped.mp4", None, True, False),
    ],
)
def test_scan_coverage(name: str, pattern: str | None, recursive: bool, is_covered: bool) -> None:
    Path("v").mkdir()
    Path("v/unplugged").symlink_to("nowhere")
    Path("v/dropped.mp4").symlink_to("nowhere")
    assert get_scan_coverage(Path("v"), PurePath(name), pattern, recursive=recursive).is_covered == is_covered
    assert not get_scan_coverage(Path("unmounted"), PurePath(name), pattern, recursive=recursive).is_covered


def test_names_may_repeat_in_a_list() -> None:
    contents = {"x/top/a.avi": 1, "x/wrist/a.avi": 2, "y/wrist/a.avi": 3}
    for path, content in contents.items():
        write(path, encode(content))
    for paths in (["x/top/a.avi", "x/wrist/a.avi"], ["y/wrist/a.avi", "x/wrist/a.avi"]):
        Path("hits.csv").write_text("path,start_seconds,end_seconds\n" + "".join(f"{path},0,0.04\n" for path in paths))
        result = command("extract colour --from-list hits.csv -o out --overwrite")
        assert result.exit_code == 0, result.output
    index = open_index("out")
    found = {video.name: to_content(index.load(video).embeddings[0]) for video in index.videos}
    assert found == {"top/a_0_0.04": 1, "wrist/a_0_0.04": 2, "y/wrist/a_0_0.04": 3}


@pytest.mark.parametrize("format", ["numpy", "safetensors"])
def test_long_titles_are_shortened(format: str) -> None:
    paths = [write(f"v/{'山の旅と海' * 16}{number}.avi", encode(number)) for number in (1, 2)]
    write(f"v/{'n' * 220}.avi", encode(3))
    for expected in ("done", "skipped"):
        outcomes = extract("v", "colour", output="out", format=format, device="cpu")
        assert [outcome.status for outcome in outcomes] == [expected] * 3
    assert [to_content(load_features("out", video=path).embeddings[0]) for path in paths] == [1, 2]
    assert open_index("out").videos[0].name == "n" * 220


def test_duplicates_keeps_the_best_file() -> None:
    def write_copy(path: str, frames: int, size: int) -> None:
        Path(path).parent.mkdir(parents=True, exist_ok=True)
        write_video(Path(path), list(gray_frames(1, size, size)) * frames)

    write_copy("v/day/original.mp4", 112, 64)  # 4.48 s, which rounds down
    write_copy("v/small.mp4", 113, 32)
    write_copy("v/large excerpt.mp4", 50, 96)
    write_copy("v/#recycle/larger.mp4", 113, 96)
    Path("v/a link.mp4").symlink_to("day/original.mp4")
    list(extract(["v/#recycle/larger.mp4", "v"], "colour", recursive=True, output="out", device="cpu"))
    result = find_duplicates("out", 0.01, with_flat=True)
    assert [portable(os.path.relpath(video.path)) for video in result.keep] == ["v/day/original.mp4"]


@pytest.mark.parametrize(("store", "prefer"), [("store", ["split"]), ("Render Files", [])])
def test_target_of_a_link_is_not_its_duplicate(store: str, prefer: list[str]) -> None:
    """Deleting the duplicates must leave the video."""
    target = write(f"{store}/a.avi", encode(1))
    Path("split").mkdir()
    Path("split/b.avi").symlink_to(target.absolute())
    list(extract([target, "split/b.avi"], "colour", output="out", device="cpu"))
    (kept,) = find_duplicates("out", 0.01, with_flat=True, prefer=prefer).keep
    assert portable(os.path.relpath(kept.path)) == f"{store}/a.avi"


@pytest.mark.parametrize(
    ("name", "content", "step"),
    [
        ("a.mp4", f"version https://git-lfs.github.com/spec/v1\noid sha256:{'5e' * 32}\nsize 812345\n", "git lfs pull"),
        ("a.ts", f"version https://git-lfs.github.com/spec/v1\noid sha256:{'5e' * 32}\nsize 812345\n", "git lfs pull"),
        ("a.mkv", f"/annex/objects/SHA256E-s812345--{'5e' * 32}.mkv\n", "git annex get"),
    ],
)
def test_pointer_file_fails_with_its_cause(name: str, content: str, step: str) -> None:
    write(f"v/{name}", content.encode())
    (outcome,) = extract("v", "colour", recursive=True, device="cpu")
    assert step in outcome.reason


def test_pointer_in_a_folder_of_frames_fails_with_its_cause() -> None:
    write("frames/0.png", f"version https://git-lfs.github.com/spec/v1\noid sha256:{'5e' * 32}\nsize 812\n".encode())
    (outcome,) = extract("frames", "colour", source_fps=1, device="cpu")
    assert "git lfs pull" in outcome.reason


def add_dolby_vision_record(path: Path, profile: int, compatibility: int) -> None:
    """Append a `dvcC` box to the sample entry of an MP4 file whose index is at its end."""
    data = bytearray(path.read_bytes())
    box = struct.pack(">I4sBBHB19x", 32, b"dvcC", 1, 0, profile << 9 | 1 << 3 | 0b101, compatibility << 4)
    at = data.rindex(b"moov")
    for name in (b"moov", b"trak", b"mdia", b"minf", b"stbl", b"stsd", b"hev1"):
        at = data.index(name, at)
        (size,) = struct.unpack_from(">I", data, at - 4)
        struct.pack_into(">I", data, at - 4, size + len(box))
    data[at - 4 + size : at - 4 + size] = box
    path.write_bytes(data)


@pytest.mark.parametrize(("profile", "compatibility", "suffix"), [(5, 0, "mp4"), (5, 0, "mkv"), (8, 4, "mp4")])
def test_dolby_vision_without_a_base_layer_is_refused(profile: int, compatibility: int, suffix: str) -> None:
    add_dolby_vision_record(write_video(Path("a.mp4"), gray_frames(8, 64, 64), codec="libx265"), profile, compatibility)
    if suffix == "mkv":
        ffmpeg("-i a.mp4 -c copy a.mkv")
    (outcome,) = extract(f"a.{suffix}", "colour", device="cpu")
    assert (outcome.status == "failed" and "Dolby Vision profile" in outcome.reason) == (profile == 5)
    (stored,) = extract(f"a.{suffix}", "colour", device="cpu", as_stored=True)
    assert stored.status == "done"


def test_only_a_missing_file_gets_a_suggestion() -> None:
    write("interview_with_the_gardener.avi", encode(1))
    rows = ["gardener.avi,0,0.04", "gardener.avi,50,60", "gardner.avi,0,0.04"]
    Path("parts.csv").write_text("path,start,end\n" + "".join(f"interview_with_the_{row}\n" for row in rows))
    (line,) = (line for line in command("extract colour --from-list parts.csv").output.splitlines() if "mean" in line)
    assert "gardner.avi" in line and "did you mean interview_with_the_gardener.avi?" in line
