"""What a newcomer to `caption` and `ask` gets to see: a caption, and warnings about common mistakes."""

from fractions import Fraction
from pathlib import Path

import pytest
from PIL import Image

from support.media.media_files import gray_frames, write_video
from support.mocks.chat_server import serving_chats
from support.running import check_line, extract_all
from support.warning_lists import assert_warnings, get_warnings
from video_features import SettingsError, load, read_segment_table


@pytest.fixture(autouse=True)
def server(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("clips").mkdir()
    write_video(Path("clips/a.mkv"), gray_frames(20), fps=Fraction(10))
    with serving_chats() as server:
        yield server


def test_run_shows_a_caption_its_answers_and_a_command_that_lists_all(server):
    line = f"extract caption,ask clips --every 1s --stack-size 2 --questions.dark Dark? --server {server.address} -o o"
    server.models = ["older"]  # whose outputs are in the same folder
    check_line(line)
    server.models = ["mock"]
    for _ in ("done", "skipped"):
        *_, title, caption, answer, listing = check_line(line).splitlines()
        assert title.endswith("a.mkv, 0.0 to 1.0 s:") and [caption, answer] == ["  2 7", "  dark: 0.75"]
    check_line(listing.partition("video-features ")[2])
    rows = read_segment_table("captions.csv")
    assert [(row.text, row.dark_mock) for row in rows] == [("2 7", 0.75), ("12 17", 0.75)]
    assert not check_line(f"{line} --quiet")


OWN_CAPTION = """
import numpy as np
from video_features.models.base import VideoModel

class Own(VideoModel):
    name = "caption"

    def read(self, video):
        return video.get_frames_at([0])

    def compute(self, model, frames):
        return {"texts": ["mine"], "hidden": np.ones((1, 3)), "start_seconds": [0.0], "end_seconds": [1.0]}
"""


def test_command_that_lists_a_users_own_captions_works_beside_ours(server):
    Path("own.py").write_text(OWN_CAPTION)
    check_line(f"extract caption clips --server {server.address} -o o")
    listing = check_line("extract own.py clips -o o").splitlines()[-1]
    check_line(listing.partition("video-features ")[2])
    assert [row.text for row in read_segment_table("captions.csv")] == ["mine"]


@pytest.mark.parametrize(
    ("question", "count"),
    [("What is it?", 1), ("  who's there", 1), ("How many?", 1), ("Whole body visible?", 0), ("Is it what it is?", 0)],
)
def test_open_question_gets_a_warning(question, count, server, caplog):
    extract_all("clips", "ask", server=server.address, questions={"mine": question})
    assert_warnings(get_warnings(caplog), *["mine is an open question"] * count)


@pytest.mark.parametrize(
    ("prompt", "count"), [("prompt.txt", 1), ("other.txt", 0), ("clips", 0), ("Long. " * 999, 0)], ids=range(4)
)
def test_prompt_that_names_a_file_gets_a_warning(prompt, count, server, caplog):
    Path("prompt.txt").write_text("Describe this.")
    extract_all("clips", "caption", server=server.address, prompt=prompt)
    assert_warnings(get_warnings(caplog), *["is the name of a file"] * count)


@pytest.mark.parametrize("setting", ["model", "weights"])
def test_gguf_file_needs_a_server(setting):
    Path("vision.gguf").write_bytes(b"GGUF")
    with pytest.raises(SettingsError, match=r"vision.gguf is a GGUF file.*server="):
        load("caption", **{setting: "vision.gguf"})


def write_images(*names):
    for name in names:
        Path("clips", name).parent.mkdir(exist_ok=True)
        Image.new("RGB", (64, 48), "gray").save(Path("clips", name))


@pytest.mark.parametrize("names", [["cat.jpg", "more/sofa.PNG"], ["IMG_0001.jpg", "IMG_0002.jpeg"], ["1.tif", "2.tif"]])
def test_photos_beside_clips_get_a_warning_with_a_pattern_that_takes_both(names, server, caplog):
    write_images(*names)
    Path("clips/a.txt").write_text("A caption.")
    Path("clips/day2").mkdir()
    write_video(Path("clips/day2/a.mkv"), gray_frames(2))
    settings = {"server": server.address, "recursive": True}
    assert len(extract_all("clips", "caption", **settings)) == 2
    (warning,) = get_warnings(caplog)
    assert "skipped 2 photos" in warning and "other file" not in warning
    outcomes = extract_all("clips", "caption", pattern=warning.split('"')[1], **settings)
    assert sorted(outcome.status for outcome in outcomes) == ["done", "done", "skipped", "skipped"]


def test_pattern_for_photos_names_what_else_it_takes(server, caplog):
    write_images("a.jpg", "cat.jpg")
    extract_all("clips", "caption", server=server.address, recursive=True)
    assert_warnings(get_warnings(caplog), "but also 1 other file, such as a.jpg")


@pytest.mark.parametrize("name", ["a.jpg", "a.mkv.png", "a-001.jpg", "thumb_a.jpg", "cover.jpg", "THMBNL/C0001T01.JPG"])
def test_thumbnails_get_no_warning(name, server, caplog):
    write_images(name)
    extract_all("clips", "caption", server=server.address, recursive=True)
    assert not get_warnings(caplog)


def test_thumbnail_of_a_video_with_two_suffixes_gets_no_warning(server, caplog):
    Path("clips/a.mkv").rename("clips/a.720p.mkv")
    write_images("a.jpg")
    extract_all("clips", "caption", server=server.address, recursive=True)
    assert not get_warnings(caplog)


@pytest.mark.parametrize(
    ("video", "photo"),
    [("2024-05-01 12.30.45.mkv", "2024-05-01 12.05.10.jpg"), ("2024.05.01 party.mkv", "trip/2024_hotel.jpg")],
)
def test_photo_that_starts_like_a_video_is_no_thumbnail(video, photo, server, caplog):
    Path("clips/a.mkv").rename(f"clips/{video}")
    write_images(photo)
    extract_all("clips", "caption", server=server.address, recursive=True)
    assert_warnings(get_warnings(caplog), "skipped 1 photo")


def test_frames_beside_a_video_with_a_numeric_id_are_no_camera_roll(server, caplog):
    Path("clips/a.mkv").rename("clips/48213.mkv")
    write_images(*[f"{number:05}.jpg" for number in range(1, 13)])
    extract_all("clips", "caption", server=server.address, recursive=True)
    assert_warnings(get_warnings(caplog), "1 image folder")


def test_camera_roll_with_one_video_is_no_folder_of_frames(server, caplog):
    Path("clips/a.mkv").rename("clips/IMG_0013.mkv")
    write_images(*[f"IMG_{number:04}.JPG" for number in range(1, 13)])
    extract_all("clips", "caption", server=server.address, recursive=True)
    assert_warnings(get_warnings(caplog), "skipped 12 photos")


@pytest.mark.parametrize("names", [["b/001.jpg", "b/002.jpg"], [f"frame_{number}.jpg" for number in range(10)]])
def test_frames_are_not_taken_for_photos(names, server, caplog):
    write_images(*names)
    extract_all("clips", "caption", server=server.address, recursive=True)
    assert_warnings(get_warnings(caplog), "1 image folder")
