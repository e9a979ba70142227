"""A path is resolved once. The result survives the trip to a worker, and changes of the content are still noticed."""

import hashlib
import pickle
import shutil
import zipfile
from pathlib import Path

import pytest

from video_features.errors import MediaError
from video_features.media import identify
from video_features.media.identification.fingerprint import Fingerprint
from video_features.media.sources.source_paths import ArchiveMember, FrameFolder, FrameSeries, LocalFile


@pytest.fixture(autouse=True)
def files(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("data/walk").mkdir(parents=True)
    Path("data/a.mp4").write_bytes(b"file")
    for name in ("x_1", "x_2", "y_1"):
        Path(f"data/walk/{name}.jpg").write_bytes(name.encode())
    with zipfile.ZipFile("data/clips.zip", "w") as archive:
        archive.writestr("b.mp4", b"member")


@pytest.mark.parametrize(
    ("path", "kind", "content"),
    [
        ("data/a.mp4", LocalFile, b"file"),
        ("data/walk", FrameFolder, b"x_1x_2y_1"),
        ("data/walk/x_%d.jpg", FrameSeries, b"x_1x_2"),
        ("data/clips.zip/b.mp4", ArchiveMember, b"member"),
    ],
)
def test_content_is_found_after_pickling_and_from_another_folder(path, kind, content, monkeypatch) -> None:
    identity = pickle.loads(pickle.dumps(identify(path)))
    monkeypatch.chdir("data")
    assert type(identity.resolved) is kind
    assert Fingerprint(identity).sha256 == hashlib.sha256(content).hexdigest()


@pytest.mark.parametrize(
    ("path", "changed_file"),
    [
        ("data/a.mp4", "data/a.mp4"),
        ("data/walk", "data/walk/y_1.jpg"),
        ("data/walk/x_%d.jpg", "data/walk/x_3.jpg"),
        ("data/clips.zip/b.mp4", "data/clips.zip"),
    ],
)
def test_later_change_or_removal_is_noticed(path, changed_file) -> None:
    identity = identify(path)
    fingerprint = Fingerprint(identity)
    fingerprint.check_unchanged(identity.local_path)

    Path(changed_file).write_bytes(b"other content")
    with pytest.raises(MediaError, match="changed while it was being read"):
        fingerprint.check_unchanged(identity.local_path)

    shutil.rmtree("data")
    with pytest.raises(MediaError, match="became inaccessible"):
        fingerprint.check_unchanged(identity.local_path)
