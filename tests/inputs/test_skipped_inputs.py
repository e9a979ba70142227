"""Clips that a folder scan skips are reported, with a next step that works."""

import shutil
from pathlib import Path

import PIL.Image
import pytest

from support.media.media_files import gray_frames, tones, write_audio, write_video
from support.running import extract_all
from support.warning_lists import assert_warnings, get_warnings
from video_features import plan

pytestmark = pytest.mark.usefixtures("installed_families")


@pytest.mark.parametrize("pattern", [None, "*"])
@pytest.mark.parametrize("stray", ["grid.png", "a.mp4"])
def test_frame_folders_beside_a_file_are_not_lost_silently(tmp_path, caplog, stray, pattern):
    for clip in ("c1", "c2"):
        (tmp_path / clip).mkdir()
        PIL.Image.new("RGB", (8, 8)).save(tmp_path / clip / "0.png")
    if stray == "a.mp4":
        write_video(tmp_path / stray, gray_frames(2))
    else:
        PIL.Image.new("RGB", (8, 8)).save(tmp_path / stray)
    list(plan(tmp_path, "colour", source_fps=8, pattern=pattern))
    assert "skipped subfolders of images, such as c1" in caplog.text and 'pattern="*/"' in caplog.text
    assert len(list(plan(tmp_path, "colour", source_fps=8, pattern="*/"))) == 2


def test_no_pattern_for_unsupported_archives_is_suggested(tmp_path, caplog):
    write_video(tmp_path / "a.mp4", gray_frames(2))
    (tmp_path / "clips.rar").touch()
    list(plan(tmp_path, "colour"))
    (warning,) = get_warnings(caplog)
    cause, hint = warning.split("; ")
    assert "clips.rar" in cause and hint.startswith("unpack with")


@pytest.mark.parametrize("scan", ["recursive", "archive"])
@pytest.mark.parametrize("name", ["jump.cine", "a.ser", "IMG_0002.HEIC"])
def test_readable_videos_that_a_scan_does_not_select_are_named(tmp_path, caplog, name, scan):
    folder = tmp_path / "trials"
    folder.mkdir()
    write_video(folder / "a.mp4", gray_frames(2))
    burst_header = b"\0\0\0\x1cftypheic\0\0\0\0mif1heicmsf1"
    (folder / name).write_bytes({"jump.cine": b"CI,\0", "a.ser": b"LUCAM-RECORDER"}.get(name, burst_header))
    source = shutil.make_archive(str(folder), "zip", folder) if scan == "archive" else folder
    assert len(list(plan(source, "colour", recursive=scan == "recursive"))) == 1
    assert_warnings(get_warnings(caplog), f"skipped 1 file ({name})")


def test_a_heic_photo_is_skipped_like_any_photo(tmp_path, caplog):
    write_video(tmp_path / "a.mp4", gray_frames(2))
    (tmp_path / "photo.heic").write_bytes(b"\0\0\0\x18ftypheic\0\0\0\0mif1heic")
    assert len(list(plan(tmp_path, "colour", recursive=True))) == 1
    assert_warnings(get_warnings(caplog), "skipped 1 photo")


@pytest.mark.sample(quick=4)
@pytest.mark.parametrize("scan", ["flat", "recursive", "zip", "gztar"])
@pytest.mark.parametrize("name", ["b.au", "b.caf", "B.W64"])
def test_rare_audio_is_selected_alone_and_named_beside_other_inputs(tmp_path, caplog, name, scan):
    folder = tmp_path / "corpus"
    folder.mkdir()

    def extract_names(**settings):
        source = shutil.make_archive(str(folder), scan, folder) if scan in ("zip", "gztar") else folder
        outcomes = extract_all(source, "loudness", None, recursive=scan == "recursive", **settings)
        return [Path(outcome.location).name for outcome in outcomes if outcome.status == "done"]

    write_audio(folder / name, tones(2), codec="pcm_mulaw")
    assert extract_names() == [name]
    assert_warnings(get_warnings(caplog))
    write_audio(folder / "a.wav", tones(2))
    assert extract_names() == ["a.wav"]
    pattern = f"*{Path(name).suffix.lower()}"
    assert_warnings(get_warnings(caplog), f'skipped 1 file ({name}); to read such files, give pattern="{pattern}"')
    assert extract_names(pattern=pattern) == [name]
