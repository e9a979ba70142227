"""Readers give the logged reason why a video has no features, and `classify` reports each such video once."""

from pathlib import Path

import numpy as np
import pytest

from support.media.media_files import tones, write_audio, write_video
from support.running import extract_all
from support.warning_lists import assert_warnings, get_warnings
from video_features import OutputError, classify, compare, iter_features, load_features, open_index

pytestmark = pytest.mark.usefixtures("installed_families")

READERS = {
    "load": lambda video, feature: open_index("out").load(video, feature),
    "load_features": lambda video, feature: load_features("out", video=video, feature=feature),
}


def write_silent(path, brightness=0):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    write_video(Path(path), [np.full((48, 64, 3), brightness, np.uint8)] * 3)


@pytest.fixture(autouse=True)
def here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def folder():
    write_silent("v/silent.mp4")
    write_audio(Path("v/talk.wav"), tones(1))
    Path("v/corrupt.mp4").write_bytes(b"not a video")
    extract_all(["v/silent.mp4", "v/talk.wav", "v/corrupt.mp4"], "colour,loudness")


@pytest.mark.parametrize("reader", READERS)
def test_loading_gives_the_logged_reason(folder, reader):
    read = READERS[reader]
    for name in ("v/silent.mp4", "silent.mp4", "silent", Path("v/silent.mp4").resolve()):
        with pytest.raises(OutputError, match=r"silent\.mp4 \(loudness does not apply: no audio"):
            read(name, "loudness")
    with pytest.raises(OutputError, match=r"corrupt\.mp4 \(colour failed: [^;]*\)$"):
        read("corrupt.mp4", "colour")
    assert len(read("silent.mp4", "colour")) == 3


@pytest.mark.parametrize("reader", READERS)
def test_no_reason_is_borrowed_from_another_video_or_feature(folder, reader):
    write_silent("w/corrupt.mp4", 99)
    others = [("typo.mp4", "colour"), ("w/corrupt.mp4", "colour"), ("silent.mp4", "clip"), ("v/corrupt.mp4", "clip")]
    for name, feature in others:
        with pytest.raises(OutputError, match=r"only of|for example"):
            READERS[reader](name, feature)


def test_reason_is_known_if_no_video_has_features():
    Path("corrupt.mp4").write_bytes(b"not a video")
    extract_all("corrupt.mp4", "colour")
    with pytest.raises(OutputError, match="colour failed: "):
        open_index("out").find("corrupt.mp4")


def test_index_contains_the_videos_that_have_features(folder):
    index = open_index("out")
    assert all(video in index for video in ["silent", "v/silent.mp4", Path("v/talk.wav"), *index.videos])
    assert not any(video in index for video in ["v/corrupt.mp4", "typo.mp4", ""])


def test_warnings_about_a_folder_give_one_example_per_cause(folder, caplog):
    caplog.clear()
    list(iter_features("out", "loudness"))
    (warning,) = get_warnings(caplog)
    assert "no features for 2 videos" in warning
    assert "corrupt.mp4 (loudness failed: " in warning and "silent.mp4 (loudness does not apply: no audio" in warning
    assert any(
        "corrupt.mp4 (colour failed: " in text
        for text in compare("out", metrics="consistency", feature="colour").warnings
    )


@pytest.fixture
def class_folders():
    """Return four silent videos and six audio files, in two classes."""
    paths = []
    for number, label in enumerate("abab"):
        paths.append(f"data/{label}/{number}.mp4")
        write_silent(paths[-1], 60 * number)
    for number, label in enumerate("ababab"):
        paths.append(f"data/{label}/talk{number}.wav")
        write_audio(Path(paths[-1]), tones(1 + number / 4))
    return paths


def test_classify_warns_once_about_each_cause(class_folders):
    Path("data/a/corrupt.mp4").write_bytes(b"not a video")
    extract_all([*class_folders, "data/a/corrupt.mp4"], "colour,loudness")
    warnings = classify("out", "data", feature="loudness", folds=2).warnings
    assert_warnings(warnings, "no saved features for 1 labeled video", "loudness: no embeddings for 4 labeled videos")
    assert_warnings(warnings, "corrupt.mp4 (colour failed: ", "0.mp4 (loudness does not apply: no audio")
    assert "unfair" not in warnings[1]
    ranked = classify("out", "data", folds=2).warnings
    assert_warnings(ranked, "1 labeled video", "so the ranking is unfair", "so the ranking is unfair")


def test_classify_still_reports_an_unlabeled_failure(class_folders):
    Path("corrupt.mp4").write_bytes(b"not a video")
    extract_all([*class_folders[:4], "corrupt.mp4"], "colour")
    Path("labels.csv").write_text("path,label\n" + "".join(f"{path},{path[5]}\n" for path in class_folders[:4]))
    result = classify("out", "labels.csv", folds=2)
    assert_warnings(result.warnings, "no features for 1 video, such as")
    assert "If several videos show one recording or subject" in repr(result)
