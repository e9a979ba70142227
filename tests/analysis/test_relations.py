"""Every command gives the same answer to "is this the same video?"."""

import csv
import errno
import json
import os
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.media.media_files import write_video
from support.mocks.file_calls import before_file_calls, make_error, make_read_only
from support.running import extract_all
from support.warning_lists import assert_warnings, get_warnings
from video_features import classify, convert, cut, find_duplicates, load_features, search, status, table
from video_features.media.video_spec import Video
from video_features.models.base import VideoModel
from video_features.outputs.readers.videos.relation import Relation, relate
from video_features.outputs.segments import SegmentRow
from video_features.outputs.source_metadata import SourceMetadata
from video_features.settings import setting
from video_features.storage.atomic_write import temporary_path
from video_features.viewer.folder_contents import FolderContents
from video_features.viewer.outdated_spans import drop_outdated, get_content_version

RED, GREEN, BLUE = (200, 0, 0), (0, 200, 0), (0, 0, 200)
CLIPS = [SegmentRow("v/a.avi", 0, 0.2, {"id": "first"})]


class Tint(VideoModel):
    name = "tint"

    def read(self, video: Any) -> Any:
        return video.get_frames_at([0]).mean((0, 1, 2))

    def compute(self, model: Any, color: Any) -> Any:
        text = ["Red.", "Green.", "Blue."][color.argmax()]
        return {"embedding": color[None], "texts": [text], "start_seconds": [0.0], "end_seconds": [1.0]}


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "project/v").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "project")


def write(path: str, color: tuple[int, int, int], *, marked_frame: int | None = None) -> None:
    """Write 25 uncompressed frames, so that all files have the same size."""
    frames = [np.full((32, 32, 3), 255 if index == marked_frame else color, np.uint8) for index in range(25)]
    Path(path).unlink(missing_ok=True)
    write_video(Path(path), frames, codec="rawvideo", pix_fmt="bgr24")


def extract(videos: Any = "v", output: str = "out", **settings: Any) -> list[Any]:
    return extract_all(videos, Tint, output, **settings)


def list_names(paths: Any) -> list[str]:
    return sorted({Path(path).name for path in paths})


def move_project(patch: pytest.MonkeyPatch) -> None:
    patch.chdir("..")
    patch.chdir(Path("project").rename("moved"))


def copy_project(patch: pytest.MonkeyPatch) -> None:
    patch.chdir(shutil.copytree(".", "../copy", copy_function=shutil.copyfile))


def replace_in_a_copy(patch: pytest.MonkeyPatch) -> None:
    copy_project(patch)
    write("v/a.avi", BLUE)


def leave_pointer(patch: pytest.MonkeyPatch) -> None:
    Path("v/a.avi").write_text(f"version https://git-lfs.github.com/spec/v1\noid sha256:{'5e' * 32}\nsize 83086\n")


def deny_access(patch: pytest.MonkeyPatch) -> None:
    def deny(path: str) -> None:
        if path.endswith("a.avi") and Path(path).parent.name == "v":
            raise make_error(errno.EACCES, path)

    before_file_calls(patch, deny)


CHANGES: dict[str, Callable[[pytest.MonkeyPatch], object]] = {
    "same": lambda patch: None,
    "touched": lambda patch: os.utime("v/a.avi", (1e9, 1e9)),
    "moved": move_project,
    "copy": copy_project,
    "replaced": lambda patch: write("v/a.avi", BLUE),
    "edited between the samples": lambda patch: write("v/a.avi", RED, marked_frame=5),
    "replaced in a copy": replace_in_a_copy,
    "missing": lambda patch: Path("v/a.avi").unlink(),
    "unknown": deny_access,
    "not fetched": leave_pointer,
}


def ask_relate() -> Relation:
    saved = SourceMetadata.from_json(json.loads(Path("out/tint/a_tint.json").read_text())["source"])
    return relate(saved, str(Path("v/a.avi").absolute()))


def is_kept_by_prune() -> bool:
    extract(prune=True)
    return Path("out/tint/a_tint.json").exists()


def is_exported() -> bool:
    convert("out", "srt", "subtitles").run()
    assert Path("subtitles/b.srt").exists()
    return Path("subtitles/a.srt").exists()


def is_in_viewer() -> bool:
    return "a.avi" in list_names(item.video.location for item in FolderContents("out").features.values())


COMMANDS: dict[str, Callable[[], object]] = {
    "relate": ask_relate,
    "extract": lambda: extract(["v/a.avi"])[0].status,
    "prune": is_kept_by_prune,
    "status": lambda: status("out")[0].done,
    "search": lambda: "a.avi" in list_names(hit.path for hit in search("out", like="v/b.avi", min_score=-1)),
    "table": lambda: "a.avi" in list_names(row.path for row in table("out")),
    "convert": is_exported,
    "duplicates": lambda: "a.avi" in list_names(one.path for one in find_duplicates("out", 0.99, with_flat=True).keep),
    "cut": lambda: cut(CLIPS, output="clips", progress=False)[0].status,
    "viewer": is_in_viewer,
    "load": lambda: load_features("out/tint/a_tint.json").texts[0],
}
# fmt: off
EXPECTED = {
    #            relate             extract    prune  status search table  convert dupl.  cut        viewer load
    "same":     (Relation.SAME,     "skipped", True,  2,     True,  True,  True,   True,  "skipped", True,  "Red."),
    "touched":  (Relation.TOUCHED,  "skipped", True,  2,     True,  True,  True,   True,  "skipped", True,  "Red."),
    "moved":    (Relation.MOVED,    "skipped", True,  2,     True,  True,  True,   True,  "skipped", True,  "Red."),
    "copy":     (Relation.COPY,     "skipped", True,  2,     True,  True,  True,   True,  "skipped", True,  "Red."),
    "replaced": (Relation.REPLACED, "failed",  True,  1,     False, False, False,  False, "failed",  False, "Red."),
    "missing":  (Relation.MISSING,  "failed",  False, 2,     True,  True,  True,   True,  "failed",  True,  "Red."),
    "unknown":  (Relation.UNKNOWN,  "failed",  True,  2,     True,  True,  True,   True,  "failed",  True,  "Red."),
}
# fmt: on
EXPECTED["edited between the samples"] = EXPECTED["replaced in a copy"] = EXPECTED["replaced"]
EXPECTED["not fetched"] = EXPECTED["unknown"]


@pytest.mark.sample(quick=12, ci=99)
@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize("change", CHANGES)
def test_each_command_acts_on_the_relation(change: str, command: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("video_features.viewer.folder_contents.INSPECTION_SECONDS", 1000)
    write("v/a.avi", RED)
    write("v/b.avi", GREEN)
    os.utime("v/a.avi", (2e9, 2e9))  # whatever the clock's resolution, a later write has another time
    extract()
    if command in ("cut", "convert"):  # the second use is the subject
        COMMANDS[command]()
    CHANGES[change](monkeypatch)
    assert COMMANDS[command]() == dict(zip(COMMANDS, EXPECTED[change], strict=True))[command]


def test_record_without_a_hash_proves_nothing() -> None:
    write("v/a.avi", RED)
    path = str(Path("v/a.avi").absolute())
    saved = SourceMetadata(path, Path(path).stat().st_size, modified_ns=1234567)
    assert relate(saved, path) is Relation.UNVERIFIED
    assert relate(SourceMetadata(path, 1, modified_ns=1234567), path) is Relation.REPLACED


def test_table_counts_replaced_videos_and_keeps_renewed_features(caplog: pytest.LogCaptureFixture) -> None:
    for name in "abc":
        write(f"v/{name}.avi", RED)
        os.utime(f"v/{name}.avi", (1e9, 1e9))
    extract()
    extract_all("v", "quality")
    write("v/a.avi", BLUE)
    write("v/b.avi", GREEN)
    caplog.clear()
    assert [(Path(row.path).name, row.columns["tint"]) for row in table("out")] == [("c.avi", "Red.")]
    assert_warnings(get_warnings(caplog), "a.avi (and 1 other video): changed since extraction, and so left out")
    given = [SegmentRow("v/a.avi", 0, 1), SegmentRow("v/c.avi", 0, 1)]
    assert list_names(row.path for row in table("out", segments=given)) == ["c.avi"]
    extract(overwrite=True)
    cells = [(row.columns["tint"], row.columns["brightness"] is not None) for row in table("out")]
    assert cells == [("Blue.", False), ("Green.", False), ("Red.", True)]


def test_open_list_of_the_viewer_loses_a_replaced_video() -> None:
    write("v/a.avi", RED)
    write("v/b.avi", GREEN)
    os.utime("v/a.avi", (1e9, 1e9))
    extract()
    contents = FolderContents("out")
    spans = [{"video": id, "content": get_content_version(video)} for id, video in contents.videos.items()]
    write("v/a.avi", BLUE)
    os.utime("v/b.avi", (1e9, 1e9))
    expected = spans[1:], ["a.avi: was replaced after this list was computed"]
    assert drop_outdated(contents, spans) == expected
    assert drop_outdated(FolderContents("out", contents), spans) == expected
    extract(overwrite=True)
    assert drop_outdated(FolderContents("out", contents), spans) == expected


def save_pair(**options: Any) -> None:
    """Make `b.avi` a duplicate of `a.avi`."""
    write("v/a.avi", RED)
    os.utime("v/a.avi", (1e9, 1e9))
    shutil.copy("v/a.avi", "v/b.avi")
    write("v/c.avi", GREEN)
    extract()
    (pair,) = find_duplicates("out", 0.99, with_flat=True, output="out/duplicates", **options).pairs
    assert list_names([pair.path]) == ["b.avi"]


def list_marked(folder: str = "out", **options: Any) -> list[str]:
    return list_names(row.path for row in table(folder, **options) if row.columns["is_duplicate"])


def remove_evidence() -> None:
    """Leave the columns that releases up to 0.16 wrote."""
    path = Path("out/duplicates/pairs.csv")
    rows = [row[:8] for row in csv.reader(path.read_text().splitlines())]
    path.write_text("".join(",".join(row) + "\n" for row in rows))


PAIR_CHANGES: dict[str, tuple[Callable[[pytest.MonkeyPatch], object], list[str]]] = {
    "nothing": (lambda patch: extract(), ["b.avi"]),
    "touched": (lambda patch: (os.utime("v/a.avi"), extract()), ["b.avi"]),
    "moved project": (move_project, ["b.avi"]),
    "copied project": (lambda patch: (copy_project(patch), extract()), ["b.avi"]),
    "all videos deleted": (lambda patch: shutil.rmtree("v"), ["b.avi"]),
    "original deleted": (lambda patch: Path("v/a.avi").unlink(), []),
    "original pruned": (lambda patch: (Path("v/a.avi").unlink(), extract(prune=True)), []),
    "original replaced": (lambda patch: write("v/a.avi", BLUE), []),
    "original extracted again": (lambda patch: (write("v/a.avi", BLUE), extract(overwrite=True)), []),
    "duplicate extracted again": (lambda patch: (write("v/b.avi", BLUE), extract(overwrite=True)), []),
}


@pytest.mark.sample(quick=3, ci=10)
@pytest.mark.parametrize("change", PAIR_CHANGES)
def test_pair_holds_while_both_outputs_do(change: str, monkeypatch: pytest.MonkeyPatch) -> None:
    save_pair()
    apply, expected = PAIR_CHANGES[change]
    apply(monkeypatch)
    assert list_marked() == expected


def test_legacy_pair_needs_its_original(caplog: pytest.LogCaptureFixture) -> None:
    save_pair()
    remove_evidence()
    assert list_marked() == ["b.avi"]
    Path("v/a.avi").unlink()
    extract(prune=True)
    caplog.clear()
    assert list_marked() == []
    assert_warnings(get_warnings(caplog), "ignoring 1 pair")


def test_pairs_of_another_folder_are_checked_there() -> None:
    save_pair(format="parquet")
    extract_all("v", "quality", "measures")
    assert list_marked("measures", duplicates="out/duplicates/pairs.parquet") == ["b.avi"]
    Path("out/tint/a_tint.json").unlink()
    assert list_marked("measures", duplicates="out/duplicates/pairs.parquet") == []


def test_pair_across_sets_needs_the_other_output_but_not_its_video() -> None:
    write("v/a.avi", RED)
    write("seen.avi", RED)
    write("other.avi", GREEN)
    extract()
    extract(["seen.avi", "other.avi"], "training")
    find_duplicates("out", 0.99, against="training", with_flat=True, output="out/duplicates")
    Path("seen.avi").unlink()
    assert list_marked() == ["a.avi"]
    for path in Path("training/tint").glob("seen_*"):
        path.unlink()
    assert list_marked() == []


def test_finished_cut_can_be_repeated_on_a_read_only_copy(monkeypatch: pytest.MonkeyPatch) -> None:
    write("v/a.avi", RED)
    rows = [SegmentRow("v/a.avi", 0, 0.2, {"caption": "Red."})]
    cut(rows, output="clips", text_column="caption", progress=False)
    copy_project(monkeypatch)
    make_read_only(monkeypatch, Path("clips"))
    assert [clip.status for clip in cut(rows, output="clips", text_column="caption", progress=False)] == ["skipped"]
    (clip,) = cut([SegmentRow("v/a.avi", 0.2, 0.4)], output="clips", progress=False)
    assert clip.status == "failed" and "cannot be written" in clip.reason


@pytest.mark.parametrize("columns", [{}, {"id": "first"}], ids=str)
def test_cut_in_a_copy_whose_videos_are_at_its_top(columns: dict[str, str], monkeypatch: pytest.MonkeyPatch) -> None:
    write("a.avi", RED)
    rows = [SegmentRow("a.avi", 0, 0.2, columns)]
    cut(rows, output="clips", progress=False)
    copy_project(monkeypatch)
    assert [clip.status for clip in cut(rows, output="clips", progress=False)] == ["skipped"]
    assert len(list(Path("clips").glob("*.mp4"))) == 1


def test_cut_keeps_its_files_after_a_checkout_on_windows() -> None:
    write("v/a.avi", RED)

    def cut_with(caption: str) -> str:
        rows = [SegmentRow("v/a.avi", 0, 0.2, {"id": "a", "caption": caption})]
        return cut(rows, output="clips", text_column="caption", progress=False)[0].status

    cut_with("Red.\nAll red.")
    for path in Path("clips").iterdir():
        if path.suffix in (".txt", ".csv", ".jsonl"):
            path.write_bytes(path.read_bytes().replace(b"\r\n", b"\n").replace(b"\n", b"\r\n"))
    assert cut_with("Crimson.") == "skipped"
    assert Path("clips/a.txt").read_text() == "Crimson.\n" and not list(Path("clips").glob("*.edited"))


@pytest.mark.parametrize(
    ("format", "names"), [("srt", ["a.srt", ".texts.jsonl"]), ("csv", ["tint.csv"]), ("pickle", ["tint/a_tint.json"])]
)
def test_repeated_conversion_removes_temporary_files(format: str, names: list[str]) -> None:
    write("v/a.avi", RED)
    extract()
    convert("out", format, "converted").run()
    for name in names:
        temporary_path(Path("converted", name)).touch()
    convert("out", format, "converted").run()
    assert list(Path("converted").rglob("*.tmp")) == []


def test_cut_judges_a_large_source_by_its_samples(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("video_features.cutting.clip_sources.MAX_HASHED_BYTES", 0)
    write("v/a.avi", RED)
    cut(CLIPS, output="clips", progress=False)
    os.utime("v/a.avi", (1e9, 1e9))
    assert cut(CLIPS, output="clips", progress=False)[0].status == "skipped"
    assert_warnings(get_warnings(caplog), "a.avi: has a new modification time")
    os.utime("v/a.avi", (2e9, 2e9))
    assert cut(CLIPS, output="clips", overwrite=True, progress=False)[0].status == "done"
    write("v/a.avi", BLUE)
    assert cut(CLIPS, output="clips", progress=False)[0].status == "failed"


@pytest.mark.parametrize("format", ["numpy", "parquet"])
@pytest.mark.parametrize("id", [None, "a"])
def test_overwrite_keeps_the_output_of_a_missing_namesake(format: str, id: str | None) -> None:
    write("a.avi", RED)
    extract([Video("a.avi", id=id)], format=format)
    Path("a.avi").unlink()
    write("v/a.avi", BLUE)
    for expected in ("done", "skipped"):
        assert extract([Video("v/a.avi", id=id)], format=format, overwrite=True)[0].status == expected
        (kept,) = Path("out/.replaced").iterdir()
        assert [load_features(folder).texts[0] for folder in ("out", kept)] == ["Blue.", "Red."]


def test_overwrite_keeps_nothing_of_a_replaced_video() -> None:
    write("v/a.avi", RED)
    os.utime("v/a.avi", (1e9, 1e9))
    extract()
    write("v/a.avi", BLUE)
    extract(overwrite=True)
    assert load_features("out").texts[0] == "Blue." and not Path("out/.replaced").exists()


def test_convert_keeps_the_copy_of_a_missing_namesake() -> None:
    write("a.avi", RED)
    write("v/a.avi", BLUE)
    extract(["a.avi"], "first")
    extract(["v/a.avi"], "second")
    convert("first", "pickle", "out").run()
    Path("a.avi").unlink()
    convert("second", "pickle", "out", overwrite=True).run()
    (kept,) = Path("out/.replaced").iterdir()
    assert [load_features(folder).texts[0] for folder in ("out", kept)] == ["Blue.", "Red."]


def test_classifier_names_no_folders_and_predicts_no_replaced_video(tmp_path: Path) -> None:
    class Cached(Tint):
        class Settings(VideoModel.Settings):
            cache: Path | None = setting(None, "A folder.")

    for number, name in enumerate("abcde"):
        write(f"v/{name}.avi", (200, number, 0) if name in "abe" else (0, number, 200))
        os.utime(f"v/{name}.avi", (1e9, 1e9))
    Path("cache").mkdir()
    extract_all("v", Cached, cache="cache")
    Path("labels.csv").write_text("path,label\nv/a.avi,red\nv/b.avi,red\nv/c.avi,blue\nv/d.avi,blue\n")
    classify("out", labels="labels.csv", folds=2, save_classifier="c.safetensors")
    assert tmp_path.name.encode() not in Path("c.safetensors").read_bytes()
    write("v/a.avi", BLUE)
    predictions = classify("out", classifier="c.safetensors").predictions
    labels = {Path(row.path).stem: row.columns["label"] for row in predictions}
    assert labels == {"b": "red", "c": "blue", "d": "blue", "e": "red"}
