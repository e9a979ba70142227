"""Lists of videos and the names of their outputs."""

import io
import os
import re
import sys
from fractions import Fraction
from pathlib import Path
from typing import Any

import numpy as np
import PIL.Image
import pytest

from support.media.media_files import gray_frames, write_video
from video_features import OutputError, SettingsError, Video, extract, plan, read_list
from video_features.inputs import tasks as tasks_module
from video_features.inputs.tasks import Task, iter_tasks
from video_features.inputs.videos import collect_videos
from video_features.media import identify
from video_features.media.timeline.segments import Segment
from video_features.settings import RunSettings
from video_features.storage.paths.locations import Location, relative_parent


@pytest.fixture
def videos(tmp_path: Path) -> list[Path]:
    """Two files named a.mp4 in two folders, and one file named b.mp4."""
    paths = [tmp_path / "in" / name for name in ("one/a.mp4", "two/a.mp4", "two/b.mp4")]
    for path in paths:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(b"not looked into")
    return paths


def listed(text: str, tmp_path: Path, name: str = "list.txt") -> list[Video]:
    (tmp_path / name).write_text(text, encoding="utf-8")
    return read_list(str(tmp_path / name))


def make_run_settings(tmp_path: Path, **settings: object) -> RunSettings:
    return RunSettings(output_path=tmp_path / "out", **settings)  # type: ignore[arg-type]


def names(tasks: list[Task]) -> list[str]:
    return [task.name if task.error is None else "" for task in tasks]


def test_list_from_a_file_or_stdin(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    text = "a.mp4\n\n  with space.mp4  \nhttps://example.org/c,d.mp4\n"
    expected = [Video("a.mp4"), Video("with space.mp4"), Video("https://example.org/c,d.mp4")]
    assert listed(text, tmp_path) == expected
    monkeypatch.setattr("sys.stdin", io.StringIO(text))
    assert read_list("-") == expected


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be", "utf-16-le", "utf-32"])
@pytest.mark.parametrize("name", ["list.txt", "list.csv", "-"])
def test_list_in_any_unicode_encoding(
    tmp_path: Path, encoding: str, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    text = "path,id\r\né.mp4,一\r\nb.mp4,\r\n" if name == "list.csv" else "é.mp4\r\n\r\nb.mp4\r\n"
    mark = {"utf-16-be": b"\xfe\xff", "utf-16-le": b"\xff\xfe"}.get(encoding, b"")
    content = mark + text.encode(encoding)
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BufferedReader(io.BytesIO(content))))
    monkeypatch.chdir(tmp_path)
    Path(name).write_bytes(content)
    assert read_list(name) == [Video("é.mp4", id="一" if name == "list.csv" else None), Video("b.mp4")]


@pytest.mark.parametrize(("encoding", "word"), [("cp1252", "café"), ("gbk", "一只狗"), ("cp1251", "Собака")])
@pytest.mark.parametrize(
    ("name", "text", "line"),
    [
        ("list.txt", "a.mp4\n{}.mp4\n", 2),
        ("list.csv", "path,caption\na.mp4,dog\na.mp4,{}\n", 3),
        ("list.csv", "path;id\na.mp4;{}\n", 2),
        ("list.csv", "path,{}\na.mp4,dog\n", 1),
        ("list.json", '[\n{{"path": "a.mp4",\n"caption": "{}"}}]', 3),
        ("a.srt", "1\n00:00:00,000 --> 00:00:01,000\n{}\n", 3),
    ],
)
def test_code_page_is_refused_with_its_line(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, encoding: str, word: str, name: str, text: str, line: int
) -> None:
    monkeypatch.chdir(tmp_path)
    for video in ("a.mp4", f"{word}.mp4"):
        Path(video).write_bytes(b"a")
    Path(name).write_text(text.format(word), encoding)
    with pytest.raises(SettingsError, match=f'{name}: line {line}: not UTF-8 text; save it as UTF-8 .*"CSV UTF-8"'):
        read_list(name)


@pytest.mark.skipif(sys.platform != "linux", reason="Windows and macOS have only Unicode names")
def test_existing_file_may_have_a_name_that_is_not_utf8(tmp_path: Path) -> None:
    video = tmp_path / os.fsdecode(b"caf\xe9, 1.mp4")
    video.write_bytes(b"a")
    table = tmp_path / "list.csv"
    table.write_bytes(os.fsencode(video))
    assert read_list(table) == [Video(str(video))]
    table.write_bytes(b'path,id\n"caf\xe9, 1.mp4",caf\xe9\n')
    assert read_list(table, tmp_path) == [Video(str(video), id="caf\udce9")]
    table.write_bytes(b'path,caption\n"caf\xe9, 1.mp4",un caf\xe9\n')
    with pytest.raises(SettingsError, match="line 2: not UTF-8 text"):
        read_list(table, tmp_path)
    missing = [Video(str(tmp_path / "\udce8.mp4")), Video("https://host/\udce9.mp4")]
    for task in iter_tasks(missing, make_run_settings(tmp_path)):
        assert "the name is not UTF-8" in str(task.error)


def test_list_with_invalid_encoding_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "list.txt").write_bytes("a.mp4\n".encode("utf-16")[:-1])
    with pytest.raises(SettingsError, match=r"list\.txt: not valid text \('utf-16.* save it as UTF-8"):
        read_list(str(tmp_path / "list.txt"))
    (tmp_path / "list.txt").write_bytes("一.mp4\n".encode("utf-16-le"))
    with pytest.raises(
        SettingsError, match=r"not a text file; .* A list in UTF-16 needs a byte order mark: save it as"
    ):
        read_list(str(tmp_path / "list.txt"))


@pytest.mark.parametrize("given", ["", " ", ["a.mp4", ""], {"a": ""}])
@pytest.mark.parametrize("pattern", [None, "*.mp4"])
def test_empty_path_is_rejected(given: Any, pattern: str | None) -> None:
    for use in (lambda: collect_videos(given, pattern), lambda: Video(""), lambda: read_list("")):
        with pytest.raises(SettingsError, match=r"an empty path; is a shell variable unset\?$"):
            use()


def test_csv_of_segments(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    text = 'path, start_seconds, end_seconds, id, label\n"a, b.mp4",1.5,4,first,dog\na.mp4,,,,\n\na.mp4,30,,,cat\n'
    expected = [Video("a, b.mp4", 1.5, 4.0, "first"), Video("a.mp4"), Video("a.mp4", 30.0)]
    assert listed(text, tmp_path, "parts.csv") == expected
    assert not caplog.text, "a label is not a time"
    assert listed(text, tmp_path, "parts.txt") == expected, "the header line must identify a CSV file"
    assert expected[0].segment == Segment(Fraction(3, 2), Fraction(4)) and expected[1].segment is None
    assert [video.named("a") for video in expected] == ["first", "a", "a_30_"]
    assert expected[0].location == "a, b.mp4 [1.5-4 s]"


def test_folder_with_a_pattern(videos: list[Path], tmp_path: Path) -> None:
    folder = tmp_path / "in"
    assert [video.source for video in collect_videos(folder, "**/*.mp4")] == sorted(videos)
    assert [video.source for video in collect_videos([folder / "two", videos[0]], "*.mp4")] == [*videos[1:], videos[0]]
    with pytest.raises(SettingsError, match=r'in: no file in it matches pattern="\*\.mp4"; recursive=True searches'):
        collect_videos(folder, "*.mp4")


def test_pattern_ignores_extension_case_and_skips_system_files(tmp_path: Path) -> None:
    taken = ["A.MP4", "b.mp4", "c/d.Mp4"]
    for name in [*taken, "._A.MP4", "c/._d.Mp4", "@eaDir/b.mp4", "__MACOSX/c/._d.mp4", "b.mp4.part", "Thumbs.db"]:
        (tmp_path / name).parent.mkdir(exist_ok=True, parents=True)
        (tmp_path / name).touch()
    assert [video.source for video in collect_videos(tmp_path, "**/*.mp4")] == [tmp_path / name for name in taken]


def touch_files(folder: Path, *names: str) -> list[Path]:
    for name in names:
        (folder / name).parent.mkdir(exist_ok=True, parents=True)
        (folder / name).touch()
    return [folder / name for name in names]


def sources(*given: Any) -> list[Any]:
    return [Path(video.path) for video in collect_videos(*given)]


def test_folder_of_videos_needs_no_pattern(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    videos = touch_files(tmp_path / "videos", "a.mp4", "b.MKV")
    touch_files(tmp_path / "videos", "a.srt", "notes.txt", "._a.mp4", "more/d.srt", "more/._d.mp4")
    assert sources(tmp_path / "videos") == sources([str(tmp_path / "videos")]) == videos
    assert not caplog.text
    audio = touch_files(tmp_path / "audio", "a.mp3", "b.wav")
    assert sources(tmp_path / "audio") == audio
    assert sources(tmp_path / "audio") != touch_files(tmp_path / "audio", "c.mp4") == sources(tmp_path / "audio")
    assert "skipped 2 audio files next to videos" in caplog.text
    for name, beside in [("frames", "1.png"), ("stream", "index.m3u8")]:  # one video, or not certain
        touch_files(tmp_path / name, "a.ts", beside)
        assert sources(tmp_path / name) == [tmp_path / name]
    assert sources(tmp_path / "missing") == [tmp_path / "missing"]


def test_rare_video_formats_in_a_folder_are_read_or_listed(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    videos = touch_files(tmp_path, "MOV001.MOD", "VTS_01_1.vob", "a.mp4", "raw.y4m")
    touch_files(tmp_path, "a.vob", "b.bik", "shard.tar", "a.srt", ".gitignore")
    animations = [write_animation(tmp_path / name) for name in ("x.gif", "y.webp")]
    assert sources(tmp_path) == sorted(videos + animations)  # on Windows, without regard to case
    about_archives, warning = caplog.messages
    assert "1 archive (shard.tar)" in about_archives and "skipped 2 files (a.vob, b.bik)" in warning
    assert sources(tmp_path, suggested_pattern(warning)) == sorted([videos[1], tmp_path / "a.vob"])


def write_animation(path: Path, frames: int = 3) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    first, *rest = map(PIL.Image.fromarray, gray_frames(frames))
    first.save(path, **({"save_all": True, "append_images": rest, "duration": 100} if rest else {}))
    return path


def suggested_pattern(message: object) -> str:
    return re.findall(r'pattern="([^"]+)"', str(message))[0]


@pytest.mark.parametrize("suffix", [".gif", ".webp", ".png", ".tif"])
def test_folder_of_animations_is_a_set_of_clips(suffix: str, tmp_path: Path) -> None:
    clips = [write_animation(tmp_path / "clips" / f"{k}{suffix}") for k in range(2)]
    assert sources(tmp_path / "clips") == clips
    for k in range(2):
        write_animation(tmp_path / "frames" / f"{k}{suffix}", frames=1)
    assert sources(tmp_path / "frames") == [tmp_path / "frames"]


@pytest.mark.usefixtures("installed_families")
def test_folder_of_frame_folders_is_a_set_of_clips(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    for name in ("a/1.png", "a/2.png", "b/1.jpg", "@eaDir/1.jpg"):
        write_animation(tmp_path / name, frames=1)
    touch_files(tmp_path, "prompts.txt")
    clips = [tmp_path / "a", tmp_path / "b"]
    assert sources(tmp_path) == sources(tmp_path, "*") == sources(tmp_path, "**/") == sources(f"{tmp_path}/*") == clips
    assert [len(outcome.features) for outcome in extract(tmp_path, "colour", source_fps=8)] == [2, 1]
    assert not caplog.text
    write_animation(tmp_path / "deeper/c/1.png", frames=1)
    assert sources(tmp_path) == clips
    assert sources(tmp_path, suggested_pattern(caplog.text)) == [*clips, tmp_path / "deeper/c"]


@pytest.mark.parametrize(
    ("files", "clips"),
    [
        (["walk/a/1.png", "run/b/1.png"], ["run/b", "walk/a"]),
        (["walk/a.avi", "run/b.AVI", "thumbnails/a.jpg"], ["run/b.AVI", "walk/a.avi"]),
        (["walk/a.gif"], ["walk/a.gif"]),
        (["walk/a.flac"], ["walk/a.flac"]),
    ],
)
def test_option_suggested_for_subfolders_works(files: list[str], clips: list[str], tmp_path: Path) -> None:
    for path in touch_files(tmp_path, *files):
        if path.suffix == ".gif":
            write_animation(path)
    (task,) = iter_tasks(collect_videos(tmp_path), RunSettings())
    is_recursive = "recursive=True" in str(task.error)
    found = collect_videos(tmp_path, None if is_recursive else suggested_pattern(task.error), recursive=is_recursive)
    assert [video.source for video in found] == [tmp_path / name for name in clips]


def test_videos_in_subfolders_are_skipped_with_a_warning(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    first, *_ = touch_files(tmp_path, "a.mp4", "one/notes.txt", "one/more/b.MP4", "one/more/c.mp4")
    assert sources(tmp_path) == [first]
    (warning,) = caplog.messages
    assert "skipped subfolders" in warning and "recursive=True" in warning
    assert len(sources(tmp_path, "**/*.mp4")) == 3


def test_quoted_glob_is_expanded_like_in_a_shell(tmp_path: Path) -> None:
    one, two, three = touch_files(tmp_path, "one/a.mp4", "one/b [1].MP4", "two/c.mp4")
    assert sources(f"{tmp_path}/one/*.mp4") == [one, two]
    assert sources(f"{tmp_path}/*/[ac].mp4") == sources([f"{tmp_path}/**/?.mp4"]) == [one, three]
    assert sources(two) == [two], "a file name is not a pattern"
    assert sources(f"{tmp_path}/*.mkv") == [tmp_path / "*.mkv"], "which fails with `no such file`"
    (named,) = touch_files(tmp_path, "Show [2]/a.mp4")
    assert sources(f"{tmp_path}/Show [2]/*.mp4") == [named], "the folder is there"
    assert sources(f"{tmp_path}/Show [2].mp4") == [tmp_path / "Show [2].mp4"], "brackets alone are a name"


def test_previous_outputs_are_not_inputs(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    videos = touch_files(tmp_path, "a.mp4", "b.mp4", "out/c.mp4")
    # A run's outputs: a preview with its sidecar, arrays, and the run log.
    touch_files(tmp_path, "raft/a_raft.json", "raft/a_raft.npy", "raft/a_raft_preview.mp4", "outcomes.jsonl")
    (tmp_path / "raft" / "a_raft.json").write_text('{"feature": "raft"}')
    assert sources(tmp_path, "*.mp4", tmp_path) == sources(tmp_path, None, tmp_path / "out") == videos[:2]
    assert sources(tmp_path, "**/*", tmp_path) == sources(tmp_path, "**/*", tmp_path.parent) == videos
    assert not caplog.text
    assert sources(tmp_path, None, tmp_path) == videos[:2]
    assert sources(tmp_path, "**/*.mp4", tmp_path / "out") == videos[:2]
    assert "skipped 1 file in output" in caplog.text
    with pytest.raises(SettingsError, match=r'skipped 1 file in output=.*out"; .* give that folder itself'):
        collect_videos(tmp_path, "out/*.mp4", tmp_path / "out")


def test_flat_layout_rejects_duplicate_names(videos: list[Path], tmp_path: Path) -> None:
    tasks = list(iter_tasks(collect_videos(videos), make_run_settings(tmp_path)))
    assert names(tasks) == ["a", "", "b"]
    assert isinstance(tasks[1].error, OutputError) and str(videos[0]) in str(tasks[1].error)
    again = list(iter_tasks(collect_videos(videos), RunSettings()))
    assert [task.error for task in again] == [None] * 3, "videos without outputs need no unique names"


def test_mirror_keeps_the_folders_below_input_root(videos: list[Path], tmp_path: Path) -> None:
    root = tmp_path / "in"
    mirrored = make_run_settings(tmp_path, layout="mirror", input_root=root)
    assert names(list(iter_tasks(collect_videos(videos), mirrored))) == ["one/a", "two/a", "two/b"]
    (elsewhere,) = iter_tasks(
        collect_videos(videos[0]), make_run_settings(tmp_path, layout="mirror", input_root=root / "two")
    )
    assert re.search(r'a\.mp4: not below input_root=.*two", as layout="mirror" requires', str(elsewhere.error))


@pytest.mark.parametrize(
    ("root", "location", "folder"),
    [
        ("s3://b/in", "s3://b/in/a.mp4", "."),
        ("s3://b/in", "s3://b/in/one/two/a.mp4", "one/two"),
        ("s3://b/in", "s3://b/into/a.mp4", None),
        ("s3://b/in", "/b/in/a.mp4", None),
        ("s3://b/in", "s3://b/in/../../a.mp4", None),
        ("s3://b/in", "s3://b/in//one/a.mp4", "one"),
        ("s3://b/in", "s3://b/in/what?/a.mp4", "what?"),
        ("https://host/in", "https://host/in/one%20two/a.mp4?key=x/y#t=3/4", "one two"),
        ("https://host/in", "https://host/in/one%2F..%2F../a.mp4", None),
        (Path("/b/in"), "/b/in/one/a.mp4", "one"),
        (Path("/b/in"), "file:///b/in/one/a.mp4", "one"),
        (Path("/b/in"), "s3://host/b/in/one/a.mp4", None),
        (Path("/b/in"), "/b/a.mp4", None),
    ],
)
def test_relative_parent(root: Location, location: str, folder: str | None) -> None:
    assert relative_parent(root, location) == folder


@pytest.mark.parametrize("settings", [{"layout": "mirror"}, {"input_root": Path("in")}])
def test_mirror_needs_its_root(settings: dict[str, object]) -> None:
    with pytest.raises(SettingsError, match='layout="mirror" and input_root must be given together'):
        RunSettings(**settings)  # type: ignore[arg-type]


def test_same_video_listed_twice_is_done_once(
    videos: list[Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(videos[0].parent)
    both = [
        videos[0],
        "a.mp4",
        "../one/a.mp4",
        Video(videos[0], 0, 2),
        Video("a.mp4", 0, 2),
        "missing.mp4",
        "missing.mp4",
    ]
    tasks = list(iter_tasks(collect_videos(both), make_run_settings(tmp_path)))
    assert [task.location for task in tasks] == [str(videos[0]), f"{videos[0]} [0-2 s]", "missing.mp4"]
    assert names(tasks) == ["a", "a_0_2", ""]


def test_two_segments_with_the_same_id_are_rejected(videos: list[Path], tmp_path: Path) -> None:
    segments = [Video(videos[0], 0, 2, "x"), Video(videos[0], 2, 4, "x")]
    assert names(list(iter_tasks(segments, make_run_settings(tmp_path)))) == ["x", ""]


def test_shards_are_a_partition(videos: list[Path], tmp_path: Path) -> None:
    given = collect_videos([videos[0], videos[0], *videos, *(tmp_path / f"missing{k}.mp4" for k in range(8))])
    full = [task.location for task in iter_tasks(given, make_run_settings(tmp_path))]
    segments = [
        [task.location for task in iter_tasks(given, make_run_settings(tmp_path, shard=f"{k}/3"))] for k in (1, 2, 3)
    ]
    assert len(full) == 11 and sorted(location for segment in segments for location in segment) == sorted(full)
    assert all(len(segment) >= 3 for segment in segments)


def test_streaming_list_does_not_stat_videos_of_other_shards(
    videos: list[Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    looked_at: list[Any] = []
    monkeypatch.setattr(
        tasks_module, "identify", lambda source, **more: looked_at.append(source) or identify(source, **more)
    )
    tasks = iter_tasks(collect_videos(videos), make_run_settings(tmp_path, shard="2/3", engine="ray"))
    assert [task.video.source for task in tasks] == looked_at == [videos[1]]


@pytest.mark.parametrize("shard", ["0/3", "4/3", "1", "a/b", "1/0", "-1/3", "1.5/3"])
def test_invalid_shard_is_rejected(shard: str) -> None:
    with pytest.raises(SettingsError, match=rf"shard must be one of 1/n to n/n, such as 1/4, got '{shard}'"):
        RunSettings(shard=shard)


@pytest.mark.long
@pytest.mark.slow
def test_segments_are_extracted_under_their_ids(tmp_path: Path) -> None:
    video = write_video(tmp_path / "a.mp4", gray_frames(30))
    settings = {"model": "tf_efficientnet_lite0", "device": "cpu"}
    (full,) = extract(video, "timm", **settings)
    (tmp_path / "parts.csv").write_text(f"path,start_seconds,end_seconds,id\n{video},0.2,0.52,x\n{video},1,,\n")
    segments = read_list(str(tmp_path / "parts.csv"))
    assert [planned.shapes["timm"]["timm"] for planned in plan(segments, "timm", **settings)] == [(8, 1280), (5, 1280)]
    first, second = extract(segments, "timm", output=tmp_path / "out", **settings)
    assert (first.status, second.status) == ("done", "done")
    assert full.features is not None and first.features is not None
    assert first.files[0].name == "x_timm.npy" and second.files[0].name == "a_1__timm.npy"
    saved, expected = np.load(first.files[0]), full.features.values["timm"][5:13]
    assert np.allclose(saved, expected, rtol=1e-4, atol=1e-4 * np.abs(expected).max())
    assert first.features.start_seconds.tolist() == pytest.approx([0.04 * k for k in range(5, 13)])
    assert first.video_seconds == pytest.approx(0.32, abs=0.05)
    again = extract([*segments, Video(video, 0, 0.4, "x")], "timm", output=tmp_path / "out", **settings)
    statuses = [(outcome.status, outcome.reason) for outcome in again]
    assert [status for status, _ in statuses] == ["skipped", "skipped", "failed"]
    (other,) = extract(Video(video, 0, 0.4, "x"), "timm", output=tmp_path / "out", **settings)
    assert "another segment: expected from 0 s to 0.4 s, found from 0.2 s to 0.52 s" in other.reason
    assert other.reason.startswith(f"{video} [0-0.4 s]: ")


@pytest.mark.parametrize("start", ["-2.5", "-00:00:02.5", "-2.5s", "-00:00:02:12"])
def test_negative_start_counts_from_zero_in_every_notation(start: str, tmp_path: Path) -> None:
    write_video(tmp_path / "a.mp4", gray_frames(2))
    table = tmp_path / "list.csv"
    table.write_text(f"path,start,end,fps\na.mp4,{start},5,24\n")
    assert [(video.start_seconds, video.end_seconds) for video in read_list(table)] == [(0, 5)]
    table.write_text(f"path,start,end,fps\na.mp4,{start},0,24\n")
    with pytest.raises(SettingsError, match="start"):
        list(read_list(table))
