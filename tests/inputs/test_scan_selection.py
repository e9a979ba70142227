"""Folders, archives and object storage each take a file, or report that they leave it out."""

import io
import random
import uuid
from collections.abc import Iterable, Iterator
from pathlib import Path

import fsspec
import PIL.Image
import pytest

from support.media.archives import write_archive
from video_features.inputs.scanning.archive_scan import expand_without_repeats
from video_features.inputs.videos import collect_videos

PLACES = ("flat", "tree", "zip", "tar.gz", "bucket")
MP4_HEADER = b"\0\0\0\x18ftypisom" + bytes(12)


def make_content(name: str) -> bytes:
    """Return an animation for an image format that supports it, and otherwise the start of a video."""
    image_format = {".gif": "gif", ".png": "png", ".tif": "tiff"}.get(Path(name).suffix)
    if image_format is None:
        return MP4_HEADER
    file = io.BytesIO()
    first, second = (PIL.Image.new("L", (8, 8), level) for level in (0, 255))
    first.save(file, image_format, save_all=True, append_images=[second])
    return file.getvalue()


class Places:
    """The same files in a folder, in two archives and in a bucket."""

    def __init__(self, caplog: pytest.LogCaptureFixture) -> None:
        self._caplog = caplog
        self.bucket = f"memory:///{uuid.uuid4().hex}"

    def write(self, names: Iterable[str]) -> None:
        files = {name: make_content(name) for name in names}
        for name, content in files.items():
            Path("data", name).parent.mkdir(parents=True, exist_ok=True)
            Path("data", name).write_bytes(content)
            fsspec.filesystem("memory").pipe(f"{self.bucket}/{name}", content)
        write_archive("data.zip", files)
        write_archive("data.tar.gz", files)

    def scan(self, place: str, pattern: str | None = None) -> tuple[list[str], str]:
        """Return the relative paths of the inputs, and the warnings."""
        root = {"flat": "data", "tree": "data", "bucket": self.bucket}.get(place, f"data.{place}")
        self._caplog.clear()
        videos = collect_videos(root, pattern, recursive=place != "flat")
        members = expand_without_repeats(videos, pattern)  # a run expands a compressed tar later
        paths = sorted(Path(video.path).relative_to(root).as_posix() for video in members)
        return paths, "\n".join(self._caplog.messages)


@pytest.fixture
def places(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> Iterator[Places]:
    monkeypatch.chdir(tmp_path)
    places = Places(caplog)
    yield places
    fsspec.filesystem("memory").rm(places.bucket, recursive=True)


@pytest.mark.parametrize(
    ("files", "flat", "tree", "archive", "bucket"),
    [
        ("a.gif a.mp4", "a.mp4", "a.gif a.mp4", "a.mp4", "a.mp4"),
        ("a.wav cover.gif", "a.wav", "cover.gif", "a.wav", ""),
        ("a.wav b.wav", "a.wav b.wav", "a.wav b.wav", "a.wav b.wav", ""),
        ("a.gif b.gif", "a.gif b.gif", "a.gif b.gif", "a.gif b.gif", ""),
        ("a.mp4 b.tif", "a.mp4 b.tif", "a.mp4", "a.mp4", "a.mp4"),
        ("a.mp4 b.bin", "a.mp4", "a.mp4 b.bin", "a.mp4 b.bin", "a.mp4"),
    ],
)
def test_documented_selection(places: Places, files: str, flat: str, tree: str, archive: str, bucket: str) -> None:
    places.write(files.split())
    for place, expected in zip(PLACES, (flat, tree, archive, archive, bucket), strict=True):
        inputs, warnings = places.scan(place)
        assert inputs == expected.split(), place
        assert bool(warnings) == (expected != files), place


@pytest.mark.parametrize("suffix", [".wav", ".gif"])
def test_pattern_suggested_for_a_bucket_works(places: Places, suffix: str) -> None:
    names = [f"a{suffix}", f"more/b{suffix}"]
    places.write(names)
    _, warnings = places.scan("bucket")
    assert f'pattern="*{suffix}"' in warnings
    assert places.scan("bucket", f"*{suffix}") == (names, "")


def test_bucket_reports_frames_but_not_thumbnails_or_notes(places: Places) -> None:
    places.write(["a.mp4", "a.png", "a.json", "a.srt", "walk/1.jpg", "walk/2.jpg"])
    inputs, warnings = places.scan("bucket")
    assert inputs == ["a.mp4"]
    (warning,) = warnings.splitlines()
    assert "1 image folder (walk)" in warning


@pytest.mark.parametrize("seed", range(20))
def test_random_files_are_taken_or_reported(places: Places, seed: int) -> None:
    rng = random.Random(seed)
    media = ["a.gif", "a.vob", "b.MKV", "cover.gif", "c.flac", "d.png", "e.tif", "f.bin", "more/g.mp4"]
    names = [rng.choice(["a.mp4", "a.wav"]), *rng.sample(media, rng.randrange(4))]
    places.write([*names, "notes.txt", ".hidden.mp4"])
    for place in PLACES:
        inputs, warnings = places.scan(place)
        assert set(inputs) <= set(names), place
        for name in set(names).difference(inputs):
            is_counted_as_audio = name.endswith((".wav", ".flac")) and "audio file" in warnings
            assert is_counted_as_audio or Path(name).suffix in warnings, f"{place} leaves out {name} silently"
