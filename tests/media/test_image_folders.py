"""Real-world image folders: every image is read exactly once, or the error explains why not."""

from collections.abc import Callable
from pathlib import Path

import numpy as np
import PIL.Image
import pytest

from support.platforms import APPLE_DOUBLE
from video_features import MediaError
from video_features.media import identify, iter_frames, open_source
from video_features.storage.paths.locations import is_system_file


def save(folder: Path, *names: str) -> None:
    """Save a gray image under each name: image k has the brightness 40 · k."""
    for k, name in enumerate(names):
        PIL.Image.fromarray(np.full((48, 64, 3), 40 * k, np.uint8)).save(folder / name, quality=95)


def brightness(folder: Path) -> list[int]:
    with open_source(folder, fps=10) as source:
        return [round(float(frame.rgb.mean()) / 40) for frame in iter_frames(source)]


def macos_metadata(folder: Path) -> None:
    for path in list(folder.iterdir()):
        (folder / f"._{path.name}").write_bytes(APPLE_DOUBLE)
    (folder / ".DS_Store").write_bytes(b"\0\0\0\1Bud1")


def windows_thumbnails(folder: Path) -> None:
    (folder / "Thumbs.db").write_bytes(b"\xd0\xcf\x11\xe0")
    (folder / "desktop.ini").write_text("[.ShellClassInfo]\n")


def nas_thumbnails(folder: Path) -> None:
    (folder / "@eaDir" / "1.jpg").mkdir(parents=True)
    save(folder / "@eaDir" / "1.jpg", "SYNOPHOTO_THUMB_M.jpg")
    (folder / "7.jpg").mkdir()


def camera_raw(folder: Path) -> None:
    """A camera saves both a raw file and a JPEG."""
    (folder / "1.CR2").write_bytes(b"II*\0\x10\0\0\0CR")


def preview_and_notes(folder: Path) -> None:
    save(folder, "film.gif")
    (folder / "notes.txt").write_text("a.jpg")


@pytest.mark.parametrize(
    "beside",
    [macos_metadata, windows_thumbnails, nas_thumbnails, camera_raw, preview_and_notes],
)
def test_unrelated_files_are_ignored(beside: Callable[[Path], None], tmp_path: Path) -> None:
    save(tmp_path, "1.jpg", "2.jpg", "10.jpg")
    before = identify(tmp_path)
    beside(tmp_path)
    assert brightness(tmp_path) == [0, 1, 2]
    assert identify(tmp_path).size_bytes == before.size_bytes, "outputs made before are still skipped"


@pytest.mark.parametrize(
    "names",
    [
        ("1.jpg", "2.png", "3.jpg", "10.png"),
        ("1.JPG", "2.jpeg", "3.Png"),
        ("a 1.webp", "a 2.bmp", "a 3.tif", "a 4.pgm", "a 5.jp2"),
        ("1.gif", "2.gif"),
        ("x²1.png", "x²2.png"),
        (".0001.jpg", ".0002.jpg"),  # `ffmpeg … $name.%04d.jpg`, where the variable is empty
    ],
)
def test_image_formats_can_be_mixed(names: tuple[str, ...], tmp_path: Path) -> None:
    save(tmp_path, *names)
    assert brightness(tmp_path) == list(range(len(names)))


def test_same_image_in_two_formats_warns(tmp_path: Path) -> None:
    save(tmp_path, "1.jpg", "1.png", "2.jpg")
    with open_source(tmp_path, fps=10) as source:
        assert len(list(iter_frames(source))) == 3
        (text,) = source.warnings.texts()
        assert text.startswith("each file counts as a frame") and "1.jpg" in text and "1.png" in text


def test_trailing_empty_files_are_skipped(tmp_path: Path) -> None:
    save(tmp_path, "1.jpg", "2.jpg")
    (tmp_path / "10.jpg").touch()
    (tmp_path / "11.jpg").touch()
    with open_source(tmp_path, fps=10) as source:
        assert len(list(iter_frames(source))) == 2
        assert source.warnings.texts() == ("skipped 2 empty files after the last image: 10.jpg",)


def tiff_stack(folder: Path) -> None:
    first, *rest = (PIL.Image.new("L", (8, 8), k) for k in range(3))
    first.save(folder / "3.tif", save_all=True, append_images=rest)


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (lambda folder: (folder / "1.jpg").write_bytes(b""), r"1\.jpg: an empty file in place of an image; copy the"),
        (lambda folder: (folder / "3.jpg").symlink_to("gone"), r"3\.jpg: a broken symlink"),
        (lambda folder: (folder / "3.exr").write_bytes(b"v/1"), r"Pillow cannot read 3\.exr; convert them to PNG"),
        (tiff_stack, r"3\.tif: a multi-frame image in a folder of frames; pass the file itself"),
        (lambda folder: (folder / "3.png").write_text("version https://git-lfs"), r"3\.png: not an image that Pillow"),
    ],
)
def test_unreadable_image_fails_with_a_reason(change: Callable[[Path], None], reason: str, tmp_path: Path) -> None:
    save(tmp_path, "1.jpg", "2.jpg")
    change(tmp_path)
    with pytest.raises(MediaError, match=reason):
        brightness(tmp_path)


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("._a.mp4", True),
        ("b/._a.mp4", True),
        ("@eaDir/a.mp4/SYNOVIDEO.mp4", True),
        ("__MACOSX/a.mp4", True),
        ("b/.DS_Store", True),
        ("Thumbs.db", True),
        ("Desktop.ini", True),
        ("a.mp4", False),
        (".a.mp4", False),
        ("_a.mp4", False),
        ("macosx/thumbs.mp4", False),
    ],
)
def test_system_files_are_recognized(path: str, expected: bool) -> None:
    assert is_system_file(path) is expected


@pytest.mark.parametrize(
    ("others", "beside", "hint"),
    [
        (["a.mp4"], "1 video", 'pattern="*.mp4" selects the videos'),
        (["a.MOV", "b.mp4", "c.mp3"], "2 videos", 'pattern="*.mov" or pattern="*.mp4" selects the videos'),
        (["a.mp3", "b.mp3"], "2 audio files", 'pattern="*.mp3" selects the audio files'),
    ],
)
def test_videos_or_audio_next_to_images_are_reported(others: list[str], beside: str, hint: str, tmp_path: Path) -> None:
    save(tmp_path, "a.png")
    for name in others:
        (tmp_path / name).write_bytes(b"not looked into")
    with pytest.raises(MediaError) as error:
        open_source(tmp_path)
    assert str(error.value) == f"{tmp_path}: {beside} and 1 image; {hint}"
    with open_source(tmp_path, fps=10) as source:
        assert len(list(iter_frames(source))) == 1
        (text,) = source.warnings.texts()
    assert text.endswith(f"ignoring {beside}; {hint}")
    save(tmp_path, "b.png")
    with pytest.raises(MediaError, match=r"and 2 images; pattern=.*; source_fps, such as 25, reads the images"):
        open_source(tmp_path)
