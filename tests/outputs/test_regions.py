"""Two regions of one recording, under two IDs, are two items."""

from pathlib import Path

import numpy as np
import pytest

import video_features as vf
from support.media.media_files import write_video
from support.running import extract_colour
from support.warning_lists import assert_warnings, get_warnings

pytestmark = pytest.mark.usefixtures("installed_families")


@pytest.fixture(autouse=True)
def outcomes(installed_families: None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[vf.Outcome]:
    """The left half of the video is gray 50, and the right half gray 200."""
    monkeypatch.chdir(tmp_path)
    frame = np.full((48, 64, 3), 50, np.uint8)
    frame[:, 32:] = 200
    write_video(Path("arenas.mp4"), [frame] * 2)
    boxes = {"left": "0,0,32,48", "right": "32,0,32,48"}
    return [extract_colour([vf.Video("arenas.mp4", id=name)], box=box)[0] for name, box in boxes.items()]


def test_folder_is_stacked_with_both_regions() -> None:
    stacked = vf.stack_features("out")
    assert stacked.names.tolist() == ["left", "left", "right", "right"]
    assert stacked.embeddings[:, 0] == pytest.approx([50, 50, 200, 200], abs=2)


def test_regions_are_no_repeats(outcomes: list[vf.Outcome], caplog: pytest.LogCaptureFixture) -> None:
    assert vf.stack_features(outcomes, per="video").names.tolist() == ["left", "right"]
    assert_warnings(get_warnings(caplog))


def test_readers_see_two_videos(caplog: pytest.LogCaptureFixture) -> None:
    assert [features.name for features in vf.iter_features("out")] == ["left", "right"]
    assert vf.stack_features("out", per="video").names.tolist() == ["left", "right"]
    index = vf.open_index("out")
    assert [video.name for video in index.videos] == ["left", "right"]
    assert index.load("right").embeddings[:, 0] == pytest.approx([200, 200], abs=2)
    with pytest.raises(vf.SettingsError, match="may be left or right"):
        index.match_paths(["arenas.mp4"])
    assert_warnings(get_warnings(caplog))
