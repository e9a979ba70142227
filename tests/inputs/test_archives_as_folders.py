"""An archive gives the same result as its unpacked folder, and a scan reports what it leaves out."""

import gzip
import io
import os
import random
import shutil
import stat
import sys
import tarfile
import zipfile
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import PIL.Image
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import video_features as vf
from support.media.archives import write_archive
from support.media.media_files import write_video
from support.mocks.servers import serving
from support.running import extract_colour
from video_features.media import identify

pytestmark = pytest.mark.usefixtures("installed_families")


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def video(level: int) -> bytes:
    """Return a lossless video, whose `colour` embeddings start with `level`."""
    frames = [np.full((16, 16, 3), level, np.uint8)] * 2
    return write_video(Path("scratch.avi"), frames, codec="rawvideo", pix_fmt="bgr24").read_bytes()


def image(*levels: int) -> bytes:
    """Return a PNG, which several levels animate."""
    first, *others = (PIL.Image.new("L", (16, 16), level) for level in levels)
    file = io.BytesIO()
    first.save(file, "png", save_all=bool(others), append_images=others)
    return file.getvalue()


def write_files(folder: str, files: dict[str, bytes]) -> None:
    for name, content in files.items():
        Path(folder, name).parent.mkdir(parents=True, exist_ok=True)
        Path(folder, name).write_bytes(content)


def levels(output: str = "out") -> dict[str, int]:
    return {features.name: int(features.embeddings[0, 0]) for features in vf.iter_features(output)}


def load_level(name: str, output: str = "out") -> int | None:
    try:
        return int(vf.load_features(output, video=name).embeddings[0, 0])
    except vf.OutputError:
        return None


def send_and_measure(content: bytes, sizes: list[int], request: Any) -> None:
    if request.command == "GET":
        first, last = request.headers["Range"].removeprefix("bytes=").split("-")
        sizes.append(int(last) + 1 - int(first))
    request.send_part(content)


def find_listed(name: str, root: str) -> str | None:
    """Return the path below the root that a table's cell means."""
    Path("list.csv").write_text(f"video_id,label\n{name},x\n", encoding="utf-8")
    try:
        (found,) = vf.read_list("list.csv", video_root=root)
        identify(found.path)
    except vf.SettingsError, vf.MediaError:
        return None
    return Path(found.path).relative_to(root).as_posix()


FOLDERS = ["", "train/", "val/", "train/dive/", "val/dive/", "v1.2/"]
STEMS = ["a", "b", "x_60.0_210.0", "x_60.0_99.5", "Film.1998__#1", "vidéo_跳舞"]


def build_tree(seed: int) -> list[str]:
    """Write `tree/`, and return names that a table may have, of videos that exist or not."""
    rng = random.Random(seed)
    names = [folder + stem for folder in FOLDERS for stem in STEMS]
    chosen = rng.sample(names, 7)
    files = {f"{name}.avi": video(level) for level, name in enumerate(chosen, 1)}
    extras = [
        {f"{chosen[0]}.left.avi": video(20)},
        {f"{chosen[1]}_proxy.avi": video(21)},
        {f"{chosen[2]}.png": image(1), f"{chosen[2]}.json": b"{}"},
        {f"{rng.choice(FOLDERS)}walk/{number}.png": image(number) for number in range(9)},
        {"#recycle/old.avi": video(22), ".hidden.avi": video(23), "__MACOSX/._a.avi": b"x"},
        {"train/late.avi.part": video(24), "index.ts": b"export {};"},
        {"val/no_suffix": video(25), "animated.png": image(26, 28)},
        {"val/voice.wav": b"RIFF", "README": b"notes", "labels.json.gz": b"x"},
    ]
    for extra in rng.sample(extras, 5):
        files |= extra
    write_files("tree", files)
    os.link(f"tree/{chosen[3]}.avi", "tree/hard.avi")
    if sys.platform != "win32":
        Path("tree/soft.avi").symlink_to(f"{chosen[4]}.avi")
    return [*STEMS, *chosen, *(f"{name}.avi" for name in rng.sample(names, 8)), "hard", "soft", "walk"]


def pack_tree(name: str, seed: int) -> None:
    """Keep the links, and store the files in any order."""
    paths = sorted(Path("tree").rglob("*"))
    random.Random(seed).shuffle(paths)
    members = {path.relative_to("tree").as_posix(): path for path in paths}
    if not name.endswith(".zip"):
        with tarfile.open(name, f"w:{Path(name).suffix[1:]}") as archive:
            for member, path in members.items():
                archive.add(path, f"./{member}", recursive=False)
        return
    with zipfile.ZipFile(name, "w") as zipped:
        for member, path in members.items():
            if path.is_symlink():
                link = zipfile.ZipInfo(member)
                link.external_attr = stat.S_IFLNK << 16
                zipped.writestr(link, str(path.readlink()))
            else:
                zipped.write(path, member)


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("seed", range(5))
def test_random_tree_equals_its_archives(seed: int, caplog: pytest.LogCaptureFixture) -> None:
    names = build_tree(seed)

    def observe(root: str) -> dict[str, Any]:
        caplog.clear()
        output = f"out-{root}-features"
        outcomes = extract_colour(root, output, recursive=True)
        frame_folders = (
            extract_colour(root, f"{output}-frames", pattern="**/walk/", source_fps=1)
            if any(Path("tree").rglob("walk"))
            else []
        )
        return {
            "videos": sorted(Path(outcome.location).relative_to(root) for outcome in outcomes),
            "frame folders": sorted(Path(folder.location).relative_to(root) for folder in frame_folders),
            "outputs": levels(output),
            "listed": {name: find_listed(name, root) for name in names},
            "loaded": {name: load_level(name, output) for name in names},
            "warnings": [text.replace(root, "tree").replace("\\", "/") for text in caplog.messages],
        }

    expected = observe("tree")
    assert set(range(1, 8)) <= set(expected["outputs"].values())
    for name in ("tree.tar", "tree.tar.gz", "tree.zip"):
        pack_tree(name, seed)
        for aspect, found in observe(name).items():
            assert found == expected[aspect], f"{aspect} of {name}"


@pytest.mark.parametrize("name", ["s.tar", "s.tar.gz"])
def test_webdataset_keys(name: str, caplog: pytest.LogCaptureFixture) -> None:
    stems = ["a.left", "a", "b.video", "c_6.0_9.0", "d.left", "d.right"]
    extract_colour(write_archive(name, {f"{stem}.avi": video(level) for level, stem in enumerate(stems, 1)}))
    assert levels() == {"a.left": 1, "a": 2, "b": 3, "c_6.0_9.0": 4, "d": 5, "d.right": 6}
    assert [load_level(key) for key in ("a", "b", "b.video", "c_6", "d.left")] == [2, 3, 3, 4, 5]
    assert not caplog.text
    assert load_level("d") == 5 and "'d' fits several videos" in caplog.text


def test_key_in_legacy_outputs_means_the_video_without_a_view() -> None:
    extract_colour(write_archive("s.tar", {"a.left.avi": video(1)}))
    extract_colour(write_archive("s.tar", {"a.left.avi": video(1), "a.avi": video(2)}))
    assert levels() == {"a": 1, "s/a": 2}
    assert (load_level("a"), load_level("a.left")) == (2, 1)


@pytest.mark.parametrize("layout", ["data/{}/00.tar", "data/{}.zip"])
def test_splits_are_not_confused(layout: str) -> None:
    write_archive(layout.format("train"), {"dive/a.avi": video(1)})
    write_archive(layout.format("val"), {"dive/a.avi": video(2), "dive/b.avi": video(3)})
    extract_colour("data", recursive=True)
    assert [load_level(name) for name in ("train/dive/a.avi", "val/dive/a", "train/dive/b.avi")] == [1, 2, None]
    assert f"data/{find_listed('train/dive/a.avi', 'data')}" == f"{layout.format('train')}/dive/a.avi"
    assert [find_listed(name, "data") for name in ("a", "train/dive/b.avi", "test/dive/b.avi")] == [None] * 3


@pytest.mark.parametrize("name", ["s.zip", "s.tar.gz"])
def test_folder_in_an_archive(name: str) -> None:
    write_archive(name, {"train/x/a.avi": video(1), "val/x/a.avi": video(2)})
    extract_colour(f"{name}/val")
    assert levels() == {"val/x/a": 2}
    extract_colour(f"{name}/t*/x/*.avi", "matched")
    assert levels("matched") == {"train/x/a": 1}
    assert find_listed("a", f"{name}/val") == "x/a.avi"


def test_appended_version_replaces_a_member(caplog: pytest.LogCaptureFixture) -> None:
    for level in (1, 2, 3):
        Path("a.avi").write_bytes(video(level))
        with tarfile.open("s.tar", "a") as archive:
            archive.add("a.avi")
    extract_colour(["s.tar", "s.tar/a~1.avi"])
    assert levels() == {"a": 3, "a~1": 1}
    assert "2 earlier versions" in caplog.text
    Path("s.tgz").write_bytes(gzip.compress(Path("s.tar").read_bytes()))
    extract_colour("s.tgz", "streamed")
    assert "s.tgz/a.avi: its first version was read" in caplog.text
    extract_colour("s.tgz/a.avi", "streamed", overwrite=True)
    assert levels("streamed") == {"a": 3}


def test_utf8_name_without_its_flag_keeps_legacy_outputs() -> None:
    path = write_archive("s.zip", {"XXXXXX.avi": video(1)})
    path.write_bytes(path.read_bytes().replace(b"XXXXXX", "vidéo".encode()))
    extract_colour(path)
    assert levels() == {"vidéo": 1}
    extract_colour("s.zip/vid├⌐o.avi", "legacy")
    assert [outcome.status for outcome in extract_colour(path, "legacy")] == ["skipped"]
    assert levels("legacy") == {"vid├⌐o": 1}


def test_stored_member_is_checked_against_its_crc() -> None:
    path = write_archive("stored.zip", {"a.avi": video(77), "b.avi": video(2)})
    path.write_bytes(path.read_bytes().replace(bytes([77] * 30), bytes(30), 1))
    assert "CRC" in extract_colour(path)[0].reason
    with serving(lambda request: request.send_part(path.read_bytes())) as (address, _):
        assert "CRC" in extract_colour(f"{address}/stored.zip", "remote")[0].reason
    assert levels() == levels("remote") == {"b": 2}


def test_demo_does_not_hide_archives(caplog: pytest.LogCaptureFixture) -> None:
    write_files("data", {"assets/demo.avi": video(1), "more.7z": b"7z\xbc\xaf\x27\x1c"})
    write_archive("data/videos.zip", {"a.avi": video(2), "inner.tar": b"x"})
    extract_colour("data", recursive=True)
    (warning,) = caplog.messages
    assert "1 archive (videos.zip), 1 unsupported archive (more.7z)" in warning
    assert 'pattern="*.zip"' in warning and "7z x" in warning
    extract_colour("data", recursive=True, pattern="*.avi")
    assert "1 archive (videos.zip);" in caplog.messages[1]
    extract_colour("data", recursive=True, pattern="*.zip")
    assert levels() == {"assets/demo": 1, "a": 2}
    assert "1 nested archive (inner.tar)" in caplog.text
    assert find_listed("a", "data") == "videos.zip/a.avi"


@pytest.mark.parametrize(("name", "is_known"), [("s.tar.gz", True), ("s.7z", False), ("nested.zip", False)])
def test_prune_keeps_what_may_have_been_packed(name: str, is_known: bool) -> None:
    write_files("data", {"kept.avi": video(1), "packed.avi": video(2), "deleted.avi": video(3)})
    extract_colour("data")
    Path("data/packed.avi").unlink()
    Path("data/deleted.avi").unlink()
    write_archive("nested.zip", {"s.tar.gz": write_archive("s.tar.gz", {"packed.avi": video(2)}).read_bytes()})
    Path("s.7z").write_bytes(b"7z\xbc\xaf\x27\x1c")
    shutil.move(name, "data")
    extract_colour("data", prune=True)
    assert sorted(levels().values()) == ([1, 2] if is_known else [1, 2, 3])


@pytest.mark.parametrize(
    ("name", "parts"),
    [
        ("s.tar.gz", ["v2-00", "v2-01", "v2-02"]),
        ("s.tar", ["s.tar.001", "s.tar.002", "s.tar.003"]),
        ("stored.zip", ["s_partaa", "s_partab", "s_partac"]),
    ],
)
def test_numbered_parts_are_one_archive(name: str, parts: list[str], caplog: pytest.LogCaptureFixture) -> None:
    content = write_archive(name, {"a.avi": video(1), "b.avi": video(2)}).read_bytes()
    size = len(content) // 3 + 1
    write_files("data", {part: content[k * size : (k + 1) * size] for k, part in enumerate(parts)})
    extract_colour("data")
    assert levels() == {"a": 1, "b": 2} and not caplog.text
    assert [outcome.status for outcome in extract_colour([Path("data", part) for part in parts])] == ["skipped"] * 2
    assert [(status.done, status.videos) for status in vf.status("out")] == [(2, 2)]
    Path("data", parts[1]).unlink()
    assert "truncated" in extract_colour("data", "partial")[-1].reason


def test_zstandard() -> None:
    content = write_archive("s.tar", {"a.avi": video(1), "b.avi": video(2)}).read_bytes()
    Path("s.tar.zst").write_bytes(pa.compress(content, "zstd", asbytes=True))
    extract_colour("s.tar.zst")
    assert levels() == {"a": 1, "b": 2}


def test_brace_range() -> None:
    for number in (8, 9, 10):
        write_archive(f"{number:02}.tar", {f"v{number}.avi": video(number)})
    assert "11.tar: no such file" in extract_colour("{09..11}.tar")[-1].reason
    assert levels() == {"v9": 9, "v10": 10}


@pytest.mark.parametrize(("record", "offset", "cause"), [(b"PK\1\2", 10, "Deflate64"), (b"PK\5\6", 4, "volumes")])
def test_unsupported_zip_is_not_called_damaged(record: bytes, offset: int, cause: str) -> None:
    content = bytearray(write_archive("s.zip", {"a.avi": video(1)}).read_bytes())
    content[content.rindex(record) + offset] = 9  # the method, or the number of the volume
    Path("s.zip").write_bytes(content)
    (outcome,) = extract_colour("s.zip")
    assert cause in outcome.reason and "7z x" in outcome.reason and "damaged" not in outcome.reason


def test_frames_in_several_archives_are_reported(caplog: pytest.LogCaptureFixture) -> None:
    for name, numbers in {"a.zip": "12", "b.zip": "12", "c.tar.gz": "34"}.items():
        write_archive(name, {f"walk/{number}.png": image(1) for number in numbers})
    extract_colour(["a.zip", "b.zip"], source_fps=1)
    assert not caplog.text
    extract_colour(["a.zip", "c.tar.gz"], source_fps=1)
    assert "different frames of walk" in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("name", ["stored.zip", "s.zip", "s.tar", "s.tar.gz"])
def test_remote_archive_is_transferred_once(name: str) -> None:
    padding = random.Random(0).randbytes(300_000)
    junk = b"JUNK" + len(padding).to_bytes(4, "little") + padding
    content = write_archive(name, {f"clips/{level}.avi": video(level) + junk for level in range(8)}).read_bytes()
    sizes: list[int] = []
    with serving(partial(send_and_measure, content, sizes)) as (address, _):
        extract_colour(f"{address}/{name}?download=true")
        assert sum(sizes) < 1.3 * len(content)
        if name != "s.tar.gz":
            sizes.clear()
            extract_colour(f"{address}/other/{name}/clips/3.avi", "one")
            assert levels("one") == {"clips/3": 3} and sum(sizes) < 1.5 * len(padding)
    assert levels() == {f"clips/{level}": level for level in range(8)}
    assert [(status.done, status.videos) for status in vf.status("out")] == [(8, 8)]


@pytest.mark.parametrize("name", ["s.tar", "s.tar.gz"])
@pytest.mark.parametrize("has_frames", [False, True])
@pytest.mark.slow
def test_listing_pass_is_not_transferred_again(name: str, has_frames: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("video_features.media.archives.archive_file.MAX_SMALL_SKIPS", 2)
    monkeypatch.setattr("video_features.media.archives.archive_file.READ_AHEAD_SHARE", 1)
    padding = random.Random(0).randbytes(120_000)
    junk = b"JUNK" + len(padding).to_bytes(4, "little") + padding
    if has_frames:
        members = {f"{level}/1.png": image(level) + junk for level in range(16)}
    else:
        members = {f"{level}.video.avi": video(level) + junk for level in range(16)}
    content = write_archive(name, members).read_bytes()
    sizes: list[int] = []
    with serving(partial(send_and_measure, content, sizes)) as (address, _):
        extract_colour(f"{address}/{name}", source_fps=1 if has_frames else None)
    assert levels() == {str(level): level for level in range(16)}
    assert sum(sizes) < 1.3 * len(content)


def test_missing_part_is_named() -> None:
    content = write_archive("s.tar", {"a.avi": video(1)}).read_bytes()
    write_files("data", {"s.tar.00": content[:1000], "s.tar.02": content[2000:]})
    assert "is the part after s.tar.00 missing?" in extract_colour("data")[0].reason


@pytest.mark.parametrize("name", ["a.7z", "a.7z.001"])
def test_folder_of_unsupported_archives_fails_with_the_command_to_unpack(name: str) -> None:
    write_files("data", {name: b"7z\xbc\xaf\x27\x1c" + bytes(26)})
    (outcome,) = extract_colour("data")
    assert outcome.status == "failed" and "unpack with `7z x " in outcome.reason


def test_status_of_remote_frames() -> None:
    content = write_archive("s.zip", {"clips/walk/1.png": image(1)}).read_bytes()
    with serving(lambda request: request.send_part(content)) as (address, _):
        extract_colour(f"{address}/s.zip?download=true", source_fps=1)
    assert [(status.done, status.videos) for status in vf.status("out")] == [(1, 1)]


def test_suggested_pattern_reads_the_frames_beside_a_demo(caplog: pytest.LogCaptureFixture) -> None:
    extract_colour(write_archive("s.zip", {"demo.avi": video(1), "walk/1.png": image(2), "walk/2.png": image(2)}))
    assert '1 image folder (walk); pattern="**/"' in caplog.text
    (outcome,) = extract_colour("s.zip", pattern="**/")
    assert outcome.status == "failed" and "source_fps" in outcome.reason  # frames have no rate of their own
    extract_colour("s.zip", pattern="**/", source_fps=1)
    assert levels() == {"demo": 1, "walk": 2}


def test_binary_columns_in_parquet(caplog: pytest.LogCaptureFixture) -> None:
    columns = {"key": ["a", "b.1"], "hash": [b"x", b"y"], "avi": [video(1), video(2)], "wrist": [video(3), video(4)]}
    pq.write_table(pa.table(columns), "s.parquet")
    extract_colour("s.parquet")
    assert levels() == {"a": 1, "b.1": 2} and "give s.parquet/wrist as an input" in caplog.text
    extract_colour(vf.read_list("s.parquet"), "listed")
    assert sorted(levels("listed").values()) == [1, 2]
    extract_colour("s.parquet/wrist", "folder")
    extract_colour("s.parquet", "pattern", pattern="wrist/*")
    assert levels("folder") == levels("pattern") == {"wrist/a": 3, "wrist/b.1": 4}


def test_episodes_of_images_in_parquet() -> None:
    table = pa.table(
        {
            "episode_index": [7, 8, 7, 8],
            "frame_index": [1, 0, 0, 1],
            "images.top": [{"bytes": image(level), "path": None} for level in (1, 2, 3, 4)],
            "wrist": [image(level) for level in (5, 6, 7, 8)],
        }
    )
    pq.write_table(table, "s.parquet")
    assert {
        one.features.name: one.features.embeddings[:, 0].tolist() for one in extract_colour("s.parquet", source_fps=1)
    } == {
        "episode_000007_images.top": [3, 1],
        "episode_000008_images.top": [2, 4],
        "episode_000007_wrist": [7, 5],
        "episode_000008_wrist": [6, 8],
    }
    pq.write_table(table.drop_columns("episode_index"), "joined.parquet")
    assert "not one video" in extract_colour("joined.parquet", source_fps=1)[0].reason


def test_name_in_two_archives_is_not_picked_silently(caplog: pytest.LogCaptureFixture) -> None:
    extract_colour(
        [write_archive(f"{split}.zip", {"clips/a.avi": video(k)}) for k, split in enumerate(["test", "train"])]
    )
    assert load_level("train/clips/a") == 1 and not caplog.text
    assert load_level("clips/a") == 0 and "'clips/a' fits several videos" in caplog.text


def test_archive_of_frames_leaves_nothing_out(caplog: pytest.LogCaptureFixture) -> None:
    extract_colour(write_archive("walk.tar", {"1.png": image(2), "2.png": image(2)}), source_fps=1)
    assert levels() == {"walk": 2} and not caplog.text
