"""`cut --text-column`, and the rule for text files that it shares with `convert`."""

import csv
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from support.media.media_files import gray_frames, write_video
from support.outputs.saved_captions import write_captions
from support.platforms import skip_on_windows
from support.running import check_line
from support.warning_lists import assert_warnings, get_warnings
from video_features import SegmentRow, SettingsError, convert, cut, plan, table


@pytest.fixture(autouse=True)
def video(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_video(Path("film.mp4"), gray_frames(15))


def cut_texts(*captions, **options):
    """Cut the clips a, b and c, and return their statuses."""
    rows = [
        SegmentRow("film.mp4", index / 5, (index + 1) / 5, {"id": "abc"[index], "caption": caption})
        for index, caption in enumerate(captions)
    ]
    options = {"text_column": "caption", **options}
    return [clip.status for clip in cut(rows, output="clips", progress=False, **options)]


def read_texts(folder="clips"):
    return {path.name: path.read_bytes().decode() for path in Path(folder).glob("*.txt*")}


def test_texts_are_added_and_renewed_without_encoding(caplog):
    assert cut_texts("A cat.", "A dog.", text_column=None) == ["done", "done"]
    assert not read_texts()
    assert cut_texts("A cat.", "Zwei\nHunde, süß.") == ["skipped", "skipped"]
    assert read_texts() == {"a.txt": "A cat.\n", "b.txt": "Zwei Hunde, süß.\n"}
    assert cut_texts("ohwx, A cat.", "A dog.") == ["skipped", "skipped"]
    assert read_texts() == {"a.txt": "ohwx, A cat.\n", "b.txt": "A dog.\n"}
    visible = {path.name for path in Path("clips").iterdir() if not path.name.startswith(".")}
    assert visible == {"a.mp4", "a.txt", "b.mp4", "b.txt", "metadata.csv"}
    assert not get_warnings(caplog)


def test_cells_are_written_as_they_are_meant():
    cells = ["'=A1", "'- A list", "007", "0.10", "'tis"]
    rows = [f"film.mp4,0,0.2,clip{number},{cell}" for number, cell in enumerate(cells)]
    Path("keep.csv").write_text("\n".join(["path,start_seconds,end_seconds,id,caption", *rows]))
    check_line("cut keep.csv -o clips --text-column caption")
    assert [text for _, text in sorted(read_texts().items())] == ["=A1\n", "- A list\n", "007\n", "0.10\n", "'tis\n"]


def test_rows_that_share_a_clip_get_a_line_each():
    rows = [SegmentRow("film.mp4", 0, 0.2, {"caption": text}) for text in ("A cat.", "A pet.", "A cat.")]
    cut(rows, output="clips", text_column="caption", progress=False)
    assert list(read_texts().values()) == ["A cat.\nA pet.\n"]


def test_empty_cell_gives_no_file_and_removes_the_old_one(caplog):
    cut_texts("A cat.", "A dog.")
    assert cut_texts("A cat.", " ", float("nan")) == ["skipped", "skipped", "done"]
    assert read_texts() == {"a.txt": "A cat.\n"}
    assert_warnings(get_warnings(caplog), "is empty for 2 clips, such as b.mp4")


def test_unknown_column_is_refused_before_cutting():
    with pytest.raises(SettingsError, match="did you mean caption"):
        cut_texts("A cat.", text_column="captions")
    assert not Path("clips").exists()


def test_edited_file_is_kept_until_overwrite_sets_it_aside():
    cut_texts("A cat.", "A dog.")
    Path("clips/a.txt").write_bytes(b"A lion.")
    assert cut_texts("New cat.", "New dog.") == ["failed", "skipped"]
    assert read_texts() == {"a.txt": "A lion.", "b.txt": "New dog.\n"}
    assert "a.mp4" in Path("clips/metadata.csv").read_text()
    for text, cell in [(b"A lion.", "New cat."), (b"A tiger.", "Newer cat.")]:
        Path("clips/a.txt").write_bytes(text)
        assert cut_texts(cell, "New dog.", overwrite=True) == ["skipped", "skipped"]
    assert sorted(read_texts().values()) == ["A lion.", "A tiger.", "New dog.\n", "Newer cat.\n"]
    assert read_texts()["a.txt.edited"] == "A lion."


def test_older_text_that_the_user_restores_is_an_edit():
    cut_texts("Old.")
    cut_texts("New.")
    Path("clips/a.txt").write_bytes(b"Old.\n")
    assert cut_texts("Newer.") == ["failed"]


def read_captions(folder="clips"):
    with Path(folder, "metadata.csv").open(encoding="utf-8", newline="") as file:
        return [row["caption"] for row in csv.DictReader(file)]


@pytest.mark.parametrize("text_column", ["caption", None])
@pytest.mark.parametrize("change", [{}, {"size": 16}, {"box": (0, 0, 16, 16)}, {"copy": True}])
def test_edit_stays_with_its_footage(change, text_column, caplog):
    cut_texts("A cat.", "A dog.")
    Path("clips/a.txt").write_bytes("Ein Löwe.\r\n".encode("utf-8-sig"))
    statuses = cut_texts("A cat.", "A dog.", overwrite=True, text_column=text_column, **change)
    assert statuses == ["done" if change else "skipped"] * 2
    assert read_texts() == {"a.txt": "\ufeffEin Löwe.\r\n", "b.txt": "A dog.\n"}
    assert read_captions() == ["Ein Löwe.", "A dog."]
    assert not get_warnings(caplog)


def test_edit_stays_if_only_the_time_of_the_source_changes():
    cut_texts("A cat.")
    Path("clips/a.txt").write_text("A lion.")
    os.utime("film.mp4", (0, 0))
    assert cut_texts("A cat.", overwrite=True) == ["skipped"]
    assert read_texts() == {"a.txt": "A lion."}


def test_edit_is_set_aside_if_the_source_is_another_video():
    cut_texts("A cat.")
    Path("clips/a.txt").write_text("A lion.")
    write_video(Path("film.mp4"), list(gray_frames(15))[::-1])
    assert cut_texts("A cat.", overwrite=True) == ["done"]
    assert read_texts() == {"a.txt": "A cat.\n", "a.txt.edited": "A lion."}


def test_edit_returns_with_its_pruned_clip():
    cut_texts("A cat.", "A dog.")
    Path("clips/b.txt").write_text("A wolf.")
    for _ in range(2):
        cut_texts("A cat.", prune=True)
    assert cut_texts("A cat.", "A dog.") == ["skipped", "done"]
    assert read_captions() == ["A cat.", "A wolf."]


@pytest.mark.parametrize("text_column", ["caption", None])
def test_edit_of_a_clip_that_an_older_release_has_pruned_is_set_aside(text_column):
    cut_texts("A cat.")
    Path("clips/a.txt").write_text("A lion.")
    for name in ("a.mp4", "metadata.csv", ".cut.jsonl"):
        Path("clips", name).unlink()
    rows = [SegmentRow("film.mp4", 0.4, 0.6, {"id": "a", "caption": "A cow."})]
    cut(rows, output="clips", text_column=text_column, progress=False)
    assert read_texts() == {"a.txt.edited": "A lion."} | ({"a.txt": "A cow.\n"} if text_column else {})


def test_edit_that_is_copied_into_its_cell_ends_the_conflict():
    cut_texts("A cat.")
    Path("clips/a.txt").write_text("A lion.")
    assert cut_texts("New cat.") + cut_texts("A lion.") + cut_texts("A lion.") == ["failed", "skipped", "skipped"]


@pytest.mark.parametrize(
    ("caption", "expected"),
    [
        ("A man walks. He opens the", "A man walks."),
        ("A man walks. He stops.", "A man walks. He stops."),
        ('He says "Stop!" Then he', 'He says "Stop!"'),
        ("A man walks. He meets Dr. Smith and", "A man walks."),
        ("A man walks. He meets Dr.", "A man walks."),
        ("A man walks. It weighs 3.5 kg and", "A man walks."),
        ("Steps:\n1. He walks.\n2.", "Steps: 1. He walks."),
        ("a man walks. he opens the", "a man walks."),
        ("一只狗在跑。它看到", "一只狗在跑。"),
        ("A man walks to example.com and", None),
    ],
)
def test_cut_off_caption_ends_at_its_last_full_sentence(caption, expected, caplog):
    write_captions(Path("run"), Path("film.mp4").absolute(), [(0, 0.6)], [caption], truncated=[1])
    check_line("convert run --format txt -o texts")
    check_line("convert run --format csv -o tables")
    check_line("table run -o keep.csv")
    check_line("cut keep.csv -o clips --text-column caption")
    check_line("cut tables/caption.csv -o converted --text-column text")
    for folder in ("texts", "clips", "converted"):
        assert list(read_texts(folder).values()) == ([f"{expected}\n"] if expected else [])
    assert [text.replace("\n", " ") for text in read_captions()] == [expected or ""]
    assert caplog.text.count("1 left out") == (0 if expected else 3)


def test_only_marked_captions_are_shortened():
    texts = ["A cat sits. It", "A dog runs. It", "A cow without a period"]
    write_captions(Path("run"), Path("film.mp4").absolute(), [(0, 0.2), (0.2, 0.4), (0.4, 0.6)], texts, [1, 0, 0])
    check_line("convert run --format txt -o texts")
    assert read_texts("texts") == {"film.txt": "A cat sits.\nA dog runs. It\nA cow without a period\n"}
    assert table("run")[0].caption == "A cat sits. A dog runs. It A cow without a period"


def test_edit_of_a_cut_off_caption_that_was_written_in_full_stays():
    def cut_marked(flag):
        rows = [SegmentRow("film.mp4", 0, 0.2, {"id": "a", "caption": "A cat. It", "caption_truncated": flag})]
        return cut(rows, output="clips", text_column="caption", progress=False)[0].status

    cut_marked(0)
    Path("clips/a.txt").write_text("A cat. It sits.")
    assert cut_marked(1) == "skipped" and read_captions() == ["A cat. It sits."]


@pytest.mark.parametrize("text_column", ["caption", None])
def test_prune_removes_only_our_text_files(text_column, caplog):
    cut_texts("A cat.", "A dog.", "A cow.")
    Path("clips/b.txt").write_bytes(b"A wolf.")
    cut_texts("A cat.", prune=True, overwrite=True, text_column=text_column)
    assert read_texts() == {"a.txt": "A cat.\n", "b.txt": "A wolf."}
    assert_warnings(get_warnings(caplog), "b.txt has your own text", "b.mp4", "c.mp4")


@pytest.mark.parametrize("runs_between", [0, 1])
def test_prune_removes_the_text_file_of_a_clip_that_was_deleted_by_hand(runs_between, caplog):
    cut_texts("A cat.", "A dog.")
    Path("clips/b.mp4").unlink()
    for _ in range(runs_between):
        cut_texts("A cat.")
    cut_texts("A cat.", prune=True)
    assert read_texts() == {"a.txt": "A cat.\n"}
    assert_warnings(get_warnings(caplog), "b.txt")


@pytest.mark.parametrize("name", ["b.MOV", "b.nut", "b.png"])
def test_prune_keeps_the_text_file_of_a_clip_that_the_user_has_replaced(name):
    cut_texts("A cat.", "A dog.")
    Path("clips/b.mp4").rename(f"clips/{name}")
    cut_texts("A cat.", prune=True)
    assert read_texts() == {"a.txt": "A cat.\n", "b.txt": "A dog.\n"}
    Path(f"clips/{name}").unlink()
    cut_texts("A cat.", prune=True)
    assert read_texts() == {"a.txt": "A cat.\n"}


@pytest.mark.parametrize(("source", "status"), [("film.mp4", "done"), ("offline.mp4", "failed")])
def test_prune_keeps_the_text_file_of_a_deleted_clip_whose_row_remains(source, status):
    cut_texts("A cat.", "A dog.")
    Path("clips/b.mp4").unlink()
    rows = [SegmentRow("film.mp4", 0, 0.2, {"id": "a"}), SegmentRow(source, 0.2, 0.4, {"id": "b"})]
    clips = cut(rows, output="clips", prune=True, progress=False)
    assert [clip.status for clip in clips] == ["skipped", status]
    assert read_texts() == {"a.txt": "A cat.\n", "b.txt": "A dog.\n"}


def test_deleted_clip_of_a_moved_source_keeps_its_text_without_a_warning(caplog):
    cut_texts("A cat.")
    Path("clips/a.mp4").unlink()
    Path("moved").mkdir()
    Path("film.mp4").rename("moved/film.mp4")
    cut([SegmentRow("moved/film.mp4", 0, 0.2, {"id": "a"})], output="clips", progress=False)
    assert read_texts() == {"a.txt": "A cat.\n"}
    assert not get_warnings(caplog)


def test_renewed_files_are_counted(caplog):
    caplog.set_level("INFO")
    cut_texts("A cat.", "A dog.")
    cut_texts("A cat.", "A wolf.", "A cow.")
    assert [text for text in caplog.messages if "Renewed" in text] == ["Renewed 1 text file from the table"]


@pytest.mark.parametrize("is_deleted", [False, True])
def test_text_file_about_other_footage_is_removed(is_deleted, caplog):
    cut_texts("A cat.")
    if is_deleted:
        Path("clips/a.mp4").unlink()
    cut([SegmentRow("film.mp4", 0.4, 0.6, {"id": "a"})], output="clips", overwrite=True, progress=False)
    assert_warnings(get_warnings(caplog), "a.txt is about the footage that its clip showed before")
    assert not read_texts()


def test_files_that_were_set_aside_are_no_inputs(caplog):
    cut_texts("A cat.")
    for name in ("a.txt.edited", "a.txt.edited-2"):
        Path("clips", name).write_text("A lion.")
    assert len(list(plan("clips", "quality"))) == 1 and not get_warnings(caplog)


KILLED_CUT = """
import os, signal, video_features
replace = os.replace

def replace_and_die(source, target):
    replace(source, target)
    if str(target).endswith("{last_file}"):
        os.kill(os.getpid(), signal.SIGKILL)

os.replace = replace_and_die
rows = [video_features.SegmentRow("film.mp4", 0, 0.2, dict(id="a", caption="Old."))]
video_features.cut(rows, output="clips", text_column="caption")
"""


@pytest.mark.slow
@skip_on_windows("it has no SIGKILL")
@pytest.mark.parametrize(("last_file", "texts"), [("a.mp4", {}), ("a.txt", {"a.txt": "Old.\n"})])
def test_killed_cut_resumes(last_file, texts):
    killed = subprocess.run([sys.executable, "-c", KILLED_CUT.format(last_file=last_file)], capture_output=True)
    assert killed.returncode == -signal.SIGKILL and read_texts() == texts
    assert cut_texts("New.", "A dog.") == ["skipped", "done"]
    assert read_texts() == {"a.txt": "New.\n", "b.txt": "A dog.\n"}


def convert_caption(text, format, output="texts", **options):
    write_captions(Path("run"), Path("film.mp4").absolute(), [(0, 0.6)], [text])
    return [outcome.status for outcome in convert("run", format, output, **options)]


@pytest.mark.parametrize("format", ["txt", "srt"])
def test_convert_renews_its_own_files_and_keeps_edits(format):
    file = Path(f"texts/film.{format}")
    assert convert_caption("First.", format) == convert_caption("Second.", format) == ["done"]
    assert "Second." in file.read_text()
    file.write_text("Corrected.")
    assert convert_caption("Third.", format) == ["failed"] and file.read_text() == "Corrected."
    assert convert_caption("Third.", format, overwrite=True) == ["done"]
    assert "Third." in file.read_text() and Path(f"{file}.edited").read_text() == "Corrected."


def test_convert_adopts_a_file_of_an_older_release():
    Path("texts").mkdir()
    Path("texts/film.txt").write_bytes(b"First.\n")
    assert convert_caption("Second.", "txt") == ["failed"]
    assert convert_caption("First.", "txt") == convert_caption("Second.", "txt") == ["done"]


@pytest.mark.parametrize(
    ("output", "warnings"),
    [("data/clips", ["cut --text-column"]), ("data", ["cut --text-column"]), (".", []), ("texts", [])],
)
def test_convert_warns_if_its_files_belong_to_no_video_there(output, warnings, caplog):
    cut([SegmentRow("film.mp4", 0, 0.2)], output="data/clips", progress=False)
    convert_caption("A cat.", "txt", output)
    assert_warnings(get_warnings(caplog), *warnings)
