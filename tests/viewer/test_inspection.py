"""The viewer's checks of a folder read little, and repeat nothing."""

import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from support.media.ffmpeg_cli import ffmpeg
from video_features import extract
from video_features.outputs.readers.layouts import sidecar_outputs
from video_features.outputs.readers.videos.saved_videos import SavedVideo
from video_features.viewer import inspection
from video_features.viewer.folder_contents import FolderContents

VIDEO = "-f lavfi -i testsrc2=s=64x48:r=5:d=1"


def test_touched_video_is_compared_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    video = tmp_path / "a.mp4"
    ffmpeg(VIDEO, video)
    list(extract(video, "quality", output=tmp_path / "out"))
    os.utime(video, (1000, 1000))
    compare = Mock(wraps=SavedVideo.relate_output)
    monkeypatch.setattr(SavedVideo, "relate_output", lambda *arguments, **options: compare(*arguments, **options))
    monkeypatch.setattr("video_features.viewer.folder_contents.INSPECTION_SECONDS", 1000)
    contents = FolderContents(tmp_path / "out")
    contents = FolderContents(tmp_path / "out", contents)
    assert len(contents.features) == 1 and compare.call_count == 1
    video.write_bytes(video.read_bytes()[::-1])  # the size stays the same
    assert not FolderContents(tmp_path / "out", contents).features


def test_large_pickle_is_checked_by_its_size(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    videos = [tmp_path / "cut.mp4", tmp_path / "intact.mp4"]
    for video in videos:
        ffmpeg(VIDEO, video)
    list(extract(videos, "quality", output=tmp_path / "out", on_extraction="save_pickle"))
    os.truncate(next((tmp_path / "out").rglob("cut_timestamps_ms.pkl")), 20)
    contents = FolderContents(tmp_path / "out")
    monkeypatch.setattr(inspection, "MAX_LOADED_VALUES", 1)
    monkeypatch.setattr(inspection, "INSPECTION_SECONDS", float("inf"))
    monkeypatch.setattr(sidecar_outputs, "load_array_files", load := Mock())
    contents.inspector.inspect(contents.videos.values(), lambda item: True)
    assert [video.name for video in contents.videos.values() if video.unusable] == ["cut.mp4"]
    assert load.call_count == 0
