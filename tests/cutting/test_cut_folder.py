"""The output folder of `cut`: names, metadata.csv, resuming, failures, and files that must never be overwritten."""

import csv
import errno
import json
import os
import shutil
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from support.media.cut_files import H264, cut_one, read_numbers, write_numbered
from support.media.ffmpeg_cli import ffmpeg
from support.mocks.servers import serving, set_proxies
from support.running import run_cli
from video_features import OutputError, SegmentRow, SegmentTable, SettingsError, cut, read_segment_table
from video_features.cli.main import cli
from video_features.media.encoding.video_encoder import VideoEncoder

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def original(tmp_path_factory: pytest.TempPathFactory) -> Path:
    options = f"-f lavfi -i sine=d=4 {H264} -g 20 -sc_threshold 0 -movflags faststart"
    return write_numbered(tmp_path_factory.mktemp("cut") / "a.mp4", options=options)


@pytest.fixture(autouse=True)
def work_in_folder_with_video(original: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    shutil.copy(original, "a.mp4")


def row(start: float | None = 1, end: float | None = 1.2, path: str = "a.mp4", **columns: Any) -> SegmentRow:
    return SegmentRow(path, start, end, columns)


def statuses(*rows: SegmentRow, **options: Any) -> list[str]:
    return [clip.status for clip in cut(rows, **{"output": "clips", **options})]


def read_metadata() -> list[dict[str, str]]:
    with Path("clips/metadata.csv").open(encoding="utf-8", newline="") as file:
        return list(csv.DictReader(file))


def list_files() -> list[str]:
    return sorted({path.name for path in Path("clips").iterdir()} - {".cut.jsonl", ".cut.lock", "metadata.csv"})


def test_files_are_named_after_id_or_source_and_times() -> None:
    clips = cut([row(), row(None, None), row(3.5, None), row(id="dog"), row(id=0)], output="clips")
    names = ["a_1_1.2.mp4", "a.mp4", "a_3.5_.mp4", "dog.mp4", "0.mp4"]
    assert [clip.file for clip in clips] == [Path("clips", name) for name in names]
    assert read_numbers(clips[1].file) == list(range(100))


def test_ids_stay_in_the_folder_and_are_valid_everywhere(tmp_path: Path) -> None:
    ids = ["../up", str(tmp_path / "absolute"), "..\\up", "C:up", "..", "NUL", "com1.x", "a?b\n", "é" * 300, "\udcff"]
    clips = cut([row(id=name) for name in ids], output="clips")
    assert sorted(path.name for path in tmp_path.iterdir()) == ["a.mp4", "clips"]
    names = list_files()
    assert len(names) == len(ids) and {clip.status for clip in clips} == {"done"}
    for name in names:
        assert not set(name) & set('<>:"/\\|?*\n') and len(name.encode()) <= 255
        assert name.partition(".")[0].lower() not in ("", "nul", "com1")


def test_colliding_names_get_their_own_files_in_any_order() -> None:
    Path("other").mkdir()
    shutil.copy("a.mp4", "other/A.mp4")
    ids = ["dog", "dog", "Dog", "caf\u00e9", "cafe\u0301"]
    rows = [*(row(k / 25, 1, id=name) for k, name in enumerate(ids)), row(), row(path="other/A.mp4")]
    clips = cut(rows, output="clips")
    assert len({name.lower().replace("e\u0301", "\u00e9") for name in list_files()}) == len(rows)
    assert [read_numbers(clip.file)[0] for clip in clips[:5]] == [0, 1, 2, 3, 4]
    again = cut(rows[::-1], output="clips")[::-1]
    assert [(clip.status, clip.file) for clip in again] == [("skipped", clip.file) for clip in clips]


def test_equal_rows_share_a_file() -> None:
    assert statuses(row(query="dog"), row(path="./a.mp4", query="cat")) == ["done", "done"]
    assert len(list_files()) == 1 and [line["query"] for line in read_metadata()] == ["dog", "cat"]


def test_metadata_lists_all_clips_of_the_folder() -> None:
    statuses(row(2, 2.2, caption="old"), row(3, 3.2), row(9, 10))
    assert statuses(row(0.99, 1.2, score=0.5), row(2, 2.2, caption="new")) == ["done", "skipped"]
    lines = read_metadata()
    assert [line["file_name"] for line in lines] == ["a_3_3.2.mp4", "a_0.99_1.2.mp4", "a_2_2.2.mp4"]
    assert [(line["caption"], line["score"]) for line in lines] == [("", ""), ("", "0.5"), ("new", "")]
    assert [lines[1][f"actual_{name}"] for name in ("start_seconds", "end_seconds", "frames")] == ["1.0", "1.2", "5"]
    assert (
        read_segment_table("clips/metadata.csv", video_root=".")[1].to_video().key() == row(0.99, 1.2).to_video().key()
    )


@pytest.mark.parametrize(("name", "where"), [("dog", {"data_dir": "clips"}), ("test_1", {"data_files": "clips/*"})])
def test_videofolder_loads_the_folder(name: str, where: dict[str, str], tmp_path: Path) -> None:
    datasets = pytest.importorskip("datasets")
    captions = ['- "Run," she said,\nand ran', "über", "007", "- Hello"]
    rows = [row(k, k + 0.2, id=f"{name}{k}", caption=text, video="x", file_name="y") for k, text in enumerate(captions)]
    clips = cut(rows, output="clips")
    dataset = datasets.load_dataset("videofolder", **where, split="train", cache_dir=str(tmp_path / "cache"))
    records = list(dataset.cast_column("video", datasets.Video(decode=False)))
    assert [record["caption"] for record in records] == captions and records[0]["video_in_table"] == "x"
    assert all(
        Path(record["video"]["path"]).samefile(str(clip.file)) for record, clip in zip(records, clips, strict=True)
    )


def test_only_formulas_are_escaped_in_metadata() -> None:
    formulas = ["=1+1", "@SUM(A1)", "+1+1", "-2-3", "-A1", "- SUM (A1)", "\t=A1", "-cmd|' /C x'!A0", "-Sheet1!A1"]
    captions = ["007", "- Hello", "- Hi!\n- It's 24/7.", "- (laughs) No", "-5", "+ more", "1-2", "a=b", "'tis"]
    texts = [*formulas, "'=1", *captions]
    statuses(*(SegmentRow("a.mp4", 1, 1.2, {"id": "=2+2", "caption": text, "=A1": -1}) for text in texts))
    lines = read_metadata()
    assert [line["caption"] for line in lines] == [*(f"'{text}" for text in formulas), "''=1", *captions]
    assert (lines[0]["id"], lines[0]["'=A1"], lines[0]["file_name"]) == ("'=2+2", "-1", "_=2+2.mp4")
    assert list_files() == ["_=2+2.mp4"]
    assert [line.caption for line in read_segment_table("clips/metadata.csv")] == texts


@pytest.mark.parametrize("path", ["a.mp4", "old/a.mp4", "/old/disk/a.mp4", "C:\\old\\a.mp4"])
def test_the_suggested_video_root_finds_the_videos(path: str) -> None:
    Path("new").mkdir()
    Path("a.mp4").rename("new/a.mp4")
    for table, root in [("table.csv", "DIR"), ("new/table.csv", "new")]:
        SegmentTable([row(path=path)]).save(table)
        assert f"--video-root {root}" in run_cli("cut", table, "-o", "clips").stderr
    assert run_cli("cut", "table.csv", "-o", "clips", "--video-root", "new").exit_code == 0
    assert read_numbers(Path("clips/a_1_1.2.mp4")) == list(range(25, 30))
    assert statuses(row(path=path), video_root="new") == ["skipped"]


def test_video_root_never_substitutes_another_video() -> None:
    Path("new/cam1").mkdir(parents=True)
    for copy in ("new/a.mp4", "new/cam1/a.mp4"):
        shutil.copy("a.mp4", copy)
    clips = cut([row(path=f"/old/cam{k}/a.mp4") for k in (1, 2, 3)], output="clips", video_root="new")
    assert [clip.status for clip in clips] == ["done", "failed", "failed"]
    assert Path(clips[0].row.path) == Path("new/cam1/a.mp4")
    assert statuses(row(path="cam1/a.mp4"), row(path="cam2/a.mp4"), video_root="new") == ["skipped", "failed"]


def test_resuming_survives_moved_sources() -> None:
    statuses(row(), row(id="dog"))
    Path("new").mkdir()
    Path("a.mp4").rename("new/a.mp4")
    assert statuses(row(), row(id="dog"), video_root="new") == ["skipped", "skipped"]
    assert [line["path"] for line in read_metadata()] == ["a.mp4"] * 2


@pytest.mark.parametrize(("table", "advice"), [(".", "--format csv"), ("a.mp4", "start_seconds")])
def test_a_folder_or_video_is_not_a_table(table: str, advice: str) -> None:
    result = run_cli("cut", table, "-o", "clips")
    assert result.exit_code == 2 and advice in result.stderr


@pytest.mark.parametrize(
    "change", [{"fps": 10}, {"size": 16}, {"frames": 2}, {"crf": 30}, {"copy": True}, {"audio": False}]
)
def test_a_changed_setting_is_not_done(change: dict[str, Any]) -> None:
    assert statuses(row()) + statuses(row()) == ["done", "skipped"]
    before = Path("clips/a_1_1.2.mp4").read_bytes()
    (clip,) = cut([row()], output="clips", **change)
    assert clip.status == "failed" and next(iter(change)) in clip.reason
    assert Path("clips/a_1_1.2.mp4").read_bytes() == before
    assert statuses(row(), overwrite=True, **change) + statuses(row(), overwrite=True, **change) == ["done", "skipped"]
    assert Path("clips/a_1_1.2.mp4").read_bytes() != before


def test_a_changed_row_or_source_is_not_done() -> None:
    assert statuses(row(id="x")) + statuses(row(2, 2.08, id="x")) == ["done", "failed"]
    assert statuses(row(2, 2.08, id="x"), overwrite=True) == ["done"]
    assert read_numbers(Path("clips/x.mp4")) == [50, 51]
    os.utime("a.mp4", (0, 0))
    assert statuses(row(2, 2.08, id="x")) == ["skipped"]
    with Path("a.mp4").open("ab") as file:
        file.write(b"\0\0\0\x08free")
    assert statuses(row(2, 2.08, id="x")) == ["failed"]
    assert statuses(row(2, 2.08, id="x"), overwrite=True, frames=3) == ["too short"]
    assert list_files() == [] and read_metadata() == []


def test_resuming_survives_deleted_clips_a_copied_folder_and_a_crash() -> None:
    statuses(row(), row(2, 2.2))
    shutil.copytree("clips", "moved", copy_function=shutil.copy)
    Path("moved/a_2_2.2.mp4").unlink()
    with Path("moved/.cut.jsonl").open("a") as journal:
        journal.write('{"file": "a_2')
    assert statuses(row(), row(2, 2.2), output="moved") == ["skipped", "done"]


def test_foreign_and_edited_files_are_never_overwritten() -> None:
    statuses(row(id="edited"))
    for name in ("edited", "foreign"):
        Path(f"clips/{name}.mp4").write_text("mine")
    for options in ({}, {"copy": True}):
        assert statuses(row(id="edited"), row(id="foreign"), overwrite=True, **options) == ["failed", "failed"]
    assert {Path("clips", name).read_text() for name in list_files()} == {"mine"}
    Path("clips/metadata.csv").write_text("my captions")
    with pytest.raises(OutputError, match=r"metadata\.csv"):
        statuses(row(), overwrite=True)
    assert Path("clips/metadata.csv").read_text() == "my captions"


def test_a_source_is_never_overwritten(original: Path) -> None:
    clips = cut([row(None, None), row(id="a")], output=".", overwrite=True)
    assert clips[0].status == "failed" and "a.mp4: the output a.mp4" in clips[0].reason
    assert Path("a.mp4").read_bytes() == original.read_bytes()
    before = cut_one("a.mp4", Path("clips")).read_bytes()
    assert statuses(row(path="clips/a.mp4", id="a"), overwrite=True) == ["failed"]
    assert Path("clips/a.mp4").read_bytes() == before


@pytest.mark.parametrize("copy", [False, True])
def test_bad_sources_and_rows_do_not_stop_the_rest(copy: bool) -> None:
    Path("text.mp4").write_text("no video")
    rows = [row(path="missing.mp4"), row(path="text.mp4"), row(2, 1), row(50, 51), row()]
    clips = cut(rows, output="clips", copy=copy)
    assert [clip.status for clip in clips] == ["failed"] * 4 + ["done"] and len(list_files()) == 1
    assert all(clip.reason.startswith(clip.row.path) for clip in clips[:4])


@pytest.mark.parametrize(("name", "copy"), [("b.mp4", False), ("b.mkv", False), ("b.mkv", True)])
def test_a_truncated_source_gives_clips_up_to_its_last_frame(name: str, copy: bool, caplog) -> None:
    ffmpeg(f"-i a.mp4 -c copy -movflags faststart {name}")
    os.truncate(name, Path(name).stat().st_size // 2)
    rows = [row(0, 0.4, name), row(0.2, 3.5, name), row(3.6, 3.8, name)]
    assert statuses(*rows, copy=copy, salvage=True) == ["done", "failed" if copy else "done", "failed"]
    assert list_files() == (["b_0_0.4.mp4"] if copy else ["b_0.2_3.5.mp4", "b_0_0.4.mp4"])
    assert copy or ("the file is truncated" in caplog.text and "shorter than its row" in caplog.text)


@pytest.mark.parametrize("copy", [False, True])
def test_a_url_is_fetched_once_and_its_query_is_not_stored(copy: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    set_proxies(monkeypatch)
    content = Path("a.mp4").read_bytes()
    with serving(lambda request: request.send_part(content)) as (address, log):
        rows = [row(0.8 * k, 0.8 * k + 0.8, f"{address}/a.mp4?token=secret") for k in range(5)]
        clips = cut(rows, output="clips", copy=copy)
    assert [number for clip in clips for number in read_numbers(clip.file)] == list(range(100))
    assert [method for method, _ in log].count("GET") <= 2  # one tests for range support
    assert len(list_files()) == 5 and not any(b"secret" in path.read_bytes() for path in Path("clips").iterdir())


def test_a_large_url_is_read_in_ranges(monkeypatch: pytest.MonkeyPatch) -> None:
    set_proxies(monkeypatch)
    monkeypatch.setattr("video_features.cutting.source_cutter.MAX_COPY_BYTES", 0)
    content = write_numbered(Path("b.mp4"), 100, 2, f"-f lavfi -i sine=d=50:r=8000 {H264} -g 5").read_bytes()
    with serving(lambda request: request.send_part(content)) as (address, _):
        clips = cut([row(start, start + 1, f"{address}/b.mp4") for start in (45, 0, 20)], output="clips")
    assert [read_numbers(clip.file) for clip in clips] == [[90, 91], [0, 1], [40, 41]]


@pytest.mark.parametrize(("error", "status"), [(KeyboardInterrupt(), 130), (OSError(errno.ENOSPC, "No space"), 1)])
def test_a_stopped_run_leaves_only_whole_files(error: Exception, status: int, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail_in_second_clip(encoder: VideoEncoder, frame: Any, seconds: Any, end_seconds: Any) -> None:
        if seconds > 1.5:
            raise error
        write(encoder, frame, seconds, end_seconds)

    SegmentTable([row(0, 0.2), row(1, 3), row(3, 3.2)]).save("table.csv")
    write = VideoEncoder.write
    with monkeypatch.context() as patch:
        patch.setattr(VideoEncoder, "write", fail_in_second_clip)
        assert run_cli("cut", "table.csv", "-o", "clips").exit_code == status
    assert list_files() == [line["file_name"] for line in read_metadata()] == ["a_0_0.2.mp4"]
    result = run_cli("cut", "table.csv", "-o", "clips")
    assert result.exit_code == 0 and "2 done, 1 skipped" in result.stderr


def test_the_command_reports_each_row() -> None:
    SegmentTable([row(1, 1.6), row(path="missing.mp4")]).save("table.csv")
    result = run_cli("cut", "table.csv", "-o", "copies", "--copy")
    assert result.exit_code == 1 and "0.20 s before" in result.stderr and "missing.mp4" in result.stderr
    SegmentTable([row(1, 1.6), row()]).save("table.csv")
    result = run_cli("cut", "table.csv", "-o", "clips", "--frames", "10", "--size", "16x16", "--log-json")
    *outcomes, summary = map(json.loads, result.stderr.splitlines())
    assert result.exit_code == 0 and {outcome["frames"] for outcome in outcomes} == {10, None}
    assert summary == {"event": "summary", "done": 1, "skipped": 0, "failed": 0, "too_short": 1, "left": 0}
    assert run_cli("cut", "table.csv", "-o", "clips", "--copy", "--fps", "16").exit_code == 2


@pytest.mark.parametrize(
    "options",
    [
        {"fps": 0},
        {"fps": "x"},
        {"size": 33},
        {"size": "1x"},
        {"frames": 0},
        {"crf": 99},
        {"output": ""},
        {"output": "s3://a"},
    ],
)
def test_invalid_settings_are_refused_before_any_work(options: dict[str, Any]) -> None:
    with pytest.raises(SettingsError, match=next(iter(options))):
        statuses(row(), **options)
    assert not Path("clips").exists()


def list_clips() -> list[str]:
    return sorted(path.name for path in Path("clips").glob("*.mp4"))


def test_prune_removes_only_our_clips_that_the_table_no_longer_has(caplog: pytest.LogCaptureFixture) -> None:
    statuses(*(row(id=name) for name in ("kept", "rejected", "edited", "source")))
    Path("clips/edited.mp4").write_bytes(b"edited by the user")
    Path("clips/own.mp4").write_bytes(b"the user's")
    rows = row(id="kept"), row(0, 0.1, "clips/source.mp4", id="part")
    statuses(*rows)
    assert "1 clip that the table does not have" in caplog.text and "rejected.mp4" in list_clips()
    statuses(*rows, prune=True)
    assert "removed: clips/rejected.mp4" in caplog.text.replace(os.sep, "/")
    assert list_clips() == ["edited.mp4", "kept.mp4", "own.mp4", "part.mp4", "source.mp4"]
    assert sorted(line["file_name"] for line in read_metadata()) == ["kept.mp4", "part.mp4", "source.mp4"]


def test_prune_keeps_the_clips_of_a_missing_source_and_refuses_an_empty_table() -> None:
    statuses(row())
    before = list_clips()
    Path("a.mp4").unlink()
    assert statuses(row(), prune=True) == ["failed"]
    with pytest.raises(SettingsError, match="no rows"):
        statuses(prune=True)
    assert list_clips() == before


def test_prune_in_the_shell() -> None:
    statuses(row(id="kept"), row(id="rejected"))
    SegmentTable([row(id="kept")]).save("rows.csv")
    result = CliRunner().invoke(cli, ["cut", "rows.csv", "-o", "clips", "--prune"])
    assert result.exit_code == 0 and "1 removed" in result.output and list_clips() == ["kept.mp4"]
