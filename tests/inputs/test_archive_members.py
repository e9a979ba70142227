"""A video in an archive behaves like the same video in a file, and costs one pass over the archive."""

import io
import json
import shutil
import subprocess
import sys
import tarfile
from collections import Counter
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import numpy as np
import PIL.Image
import pytest
from click.testing import CliRunner

import video_features as vf
from support.media.archives import write_archive, write_parquet
from support.media.media_files import write_video
from support.mocks.servers import serving
from support.running import extract_all
from support.waiting import wait_until
from video_features.cli.main import cli
from video_features.media.archives import archive, base

FORMATS = ["s.tar", "s.tar.gz", "s.tar.xz", "s.zip", "stored.zip", "s.parquet"]
Clips = dict[str, bytes]


def noise(seed: int) -> Any:
    return np.random.default_rng(seed).integers(0, 256, (6, 96, 96, 3), np.uint8)


@pytest.fixture(scope="module")
def clips(tmp_path_factory: pytest.TempPathFactory) -> Clips:
    folder = tmp_path_factory.mktemp("clips")
    return {f"{name}.mp4": write_video(folder / f"{name}.mp4", noise(ord(name))).read_bytes() for name in "abcde"}


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def bytes_read(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """What Python reads of each local archive, by file name."""
    counts = Counter[str]()
    read_at = base.FileSlice._read_at

    def count(self: Any, offset: int, size: int) -> bytes:
        if isinstance(self._file, io.FileIO):
            counts[Path(self._file.name).name] += size
        return read_at(self, offset, size)

    monkeypatch.setattr(base.FileSlice, "_read_at", count)
    return counts


def extract_quality(inputs: Any, **settings: Any) -> list[vf.Outcome]:
    archive._get_kept_archives.cache_clear()  # as in a new process
    return extract_all(inputs, "quality", **settings)


def statuses(outcomes: Iterable[vf.Outcome]) -> list[str]:
    return [outcome.status for outcome in outcomes]


def saved_names() -> list[str]:
    return sorted(video.name for video in vf.open_index("out").videos)


def progress() -> tuple[int, int, int]:
    (status,) = vf.status("out")
    return status.done, status.failed.total(), status.left


def check_equal(features: Any, content: bytes) -> None:
    Path("plain.mp4").write_bytes(content)
    np.testing.assert_array_equal(features.embeddings, vf.load("quality").extract("plain.mp4").embeddings)


@pytest.mark.sample(quick=2, ci=2)
@pytest.mark.parametrize("name", FORMATS)
def test_members_equal_their_files_and_survive_a_move(name: str, clips: Clips) -> None:
    write_archive(f"old/{name}", clips)
    assert statuses(extract_quality("old")) == ["done"] * 5
    assert saved_names() == list("abcde")
    assert progress() == (5, 0, 0)
    check_equal(vf.load_features("out", video=f"old/{name}/d.mp4"), clips["d.mp4"])
    shutil.copyfile(f"old/{name}", f"new-{name}")
    shutil.rmtree("old")
    assert statuses(extract_quality(f"new-{name}")) == ["skipped"] * 5
    assert progress() == (5, 0, 0)
    (clip,) = vf.cut([vf.SegmentRow(f"new-{name}/b.mp4", 0.04, 0.2)], output="cut")
    assert (clip.status, clip.frames) == ("done", 4)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["s.tar.gz", "s.zip"])
def test_compressed_archive_is_read_once(name: str, clips: Clips, bytes_read: Counter[str]) -> None:
    padding = np.random.default_rng(0).bytes(400_000)
    free_box = (len(padding) + 8).to_bytes(4, "big") + b"free" + padding
    size = write_archive(name, {name: content + free_box for name, content in clips.items()}).stat().st_size
    assert statuses(extract_quality(name)) == ["done"] * 5
    assert size <= bytes_read.pop(name) < 1.2 * size
    assert statuses(extract_quality(name)) == ["skipped"] * 5
    assert bytes_read.pop(name) < 0.1 * size
    backward = [f"{name}/{member}" for member in reversed(clips)]
    assert [outcome.features.name for outcome in extract_quality(backward, output="other")] == list("edcba")
    assert bytes_read.pop(name) < 1.2 * size


def test_shards_take_compressed_archives_whole(clips: Clips) -> None:
    for number in "01":
        write_archive(
            f"v/{number}.tar.gz", {number + name: clips[name] + number.encode() for name in ("a.mp4", "b.mp4")}
        )
    extract_quality("v", shard="2/2")
    assert (saved_names(), progress()) == (["1a", "1b"], (2, 0, 1))
    extract_quality("v", shard="1/2")
    assert progress() == (4, 0, 0)


def test_scan_takes_archives_only_without_plain_videos(clips: Clips) -> None:
    others = ["__MACOSX/b.mp4", "._c.mp4", "x/k.left_proxy.mp4", "k.jpg", "k.wav"]
    write_archive("v/s.tar", dict.fromkeys(["x/k.left.mp4", *others], clips["a.mp4"]))
    write_archive("v/t.tar", {"x/k.left.mp4": clips["b.mp4"]})
    write_archive("v/notes.tar.gz", {"a.txt": b"notes"})
    assert statuses(extract_quality("v")) == ["done", "done"]
    assert (saved_names(), progress()) == (["x/k", "x/k.left"], (2, 0, 0))
    Path("v/e.mp4").write_bytes(clips["e.mp4"])
    assert statuses(extract_quality("v", recursive=True)) == ["done"]
    assert statuses(extract_quality("v", pattern="*.tar")) == ["skipped", "skipped"]


@pytest.mark.sample(quick=1, ci=1)
@pytest.mark.parametrize("name", FORMATS[:-1])
def test_truncated_archive_keeps_its_first_members(name: str, clips: Clips) -> None:
    content = write_archive(name, clips).read_bytes()
    Path(name).write_bytes(content[: len(content) // 2])
    outcomes = extract_quality(name)
    assert statuses(outcomes) == ["done", "done", "failed"]
    assert "truncated" in outcomes[-1].reason
    assert progress() == (2, 1, 0)
    Path(name).write_bytes(content)
    assert statuses(extract_quality([], retry_failed=True)).count("done") == 3
    assert progress() == (5, 0, 0)


def test_failed_member_is_retried_alone(clips: Clips) -> None:
    write_archive("s.tar.gz", {"a.mp4": clips["a.mp4"], "bad.mp4": b"no video"})
    assert statuses(extract_quality("s.tar.gz")) == ["done", "failed"]
    for inputs in ([], "s.tar.gz"):
        assert statuses(extract_quality(inputs, retry_failed=True)) == ["failed"]


def test_prune_needs_the_archive_to_be_gone(clips: Clips) -> None:
    for name in "ab":
        write_archive(f"v/{name}.tar", {f"{name}.mp4": clips[f"{name}.mp4"]})
    extract_quality("v")
    for content in (b"", b"damaged" * 100, write_archive("empty.tar", {}).read_bytes()):
        Path("v/a.tar").write_bytes(content)
        extract_quality("v", prune=True)
        assert saved_names() == ["a", "b"]
    Path("v/a.tar").unlink()
    Path("v/b.tar").rename("v/renamed.tar")
    Path("v/c.mp4").write_bytes(clips["c.mp4"])  # now the scan ignores archives
    extract_quality("v", prune=True)
    assert saved_names() == ["b", "c"]


def test_names_and_links_stay_inside(clips: Clips, tmp_path: Path) -> None:
    write_archive("s.tar", {"../../a.mp4": clips["a.mp4"], "/a.mp4": clips["b.mp4"]})
    with tarfile.open("s.tar", "a") as opened:
        link = tarfile.TarInfo("link.mp4")
        link.type, link.linkname = tarfile.SYMTYPE, str(tmp_path / "s.tar")
        opened.addfile(link)
    assert statuses(extract_quality("s.tar")) == ["done", "done"]
    assert saved_names() == ["a", "a~2"]


@pytest.mark.parametrize("limit", ["MAX_MEMBERS", "MAX_MEMBER_BYTES"])
@pytest.mark.parametrize("name", ["s.tar.gz", "s.zip"])
def test_limits(name: str, limit: str, clips: Clips, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(base, limit, 1)
    assert "beyond the limit" in extract_quality(write_archive(name, clips))[-1].reason


@pytest.mark.sample(quick=1, ci=1)
@pytest.mark.parametrize(("name", "folder"), [("walk.tar", ""), ("walk.tar.gz", ""), ("s.zip", "walk/")])
def test_frames_are_read_in_the_order_of_their_names(name: str, folder: str) -> None:
    members = {}
    for number, rgb in reversed(list(enumerate(noise(0), 8))):
        PIL.Image.fromarray(rgb).save("frame.png")
        members[f"{folder}img_{number}.png"] = Path("frame.png").read_bytes()
    expected = vf.load("quality").extract(noise(0), source_fps=1).embeddings
    write_archive(name, members)
    assert statuses(extract_quality(name, source_fps=1) + extract_quality(name, source_fps=1)) == ["done", "skipped"]
    assert progress() == (1, 0, 0)
    np.testing.assert_array_equal(vf.load_features("out", video="walk").embeddings, expected)
    write_archive(f"v/{name}", members | {key.replace("img", "flow"): b"x" for key in members})
    assert "several series" in extract_quality("v", source_fps=1, output=None)[0].reason
    (outcome,) = extract_quality("v", source_fps=1, pattern="img_%d.png", output=None)
    np.testing.assert_array_equal(outcome.features.embeddings, expected)


def test_parquet_rows_have_bytes_or_a_path(clips: Clips) -> None:
    Path("v").mkdir()
    Path("v/b.mp4").write_bytes(clips["b.mp4"])
    write_parquet(Path("v/t.parquet"), [{"bytes": clips["a.mp4"], "path": None}, {"bytes": None, "path": "b.mp4"}])
    assert statuses(extract_quality(vf.read_list("v/t.parquet"))) == ["done", "done"]
    assert statuses(extract_quality("v/t.parquet")) == ["skipped", "skipped"]
    assert progress() == (2, 0, 0)
    with pytest.raises(vf.SettingsError, match="is an input"):
        vf.table("out", output="v/t.parquet")


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("name", ["s.tar", "s.tar.gz", "s.zip", "s.parquet"])
def test_archive_by_signed_url(name: str, clips: Clips) -> None:
    content = write_archive(name, {"a b.mp4": clips["a.mp4"]}).read_bytes()
    with serving(lambda request: request.send_part(content)) as (address, _):
        assert statuses(extract_quality(f"{address}/{name}?secret=1")) == ["done"]
        assert statuses(extract_quality(f"{address}/{name}/a%20b.mp4?secret=2")) == ["skipped"]
        assert progress() == (1, 0, 0)
    check_equal(vf.load_features("out", video="a b"), clips["a.mp4"])
    assert not any(b"secret" in path.read_bytes() for path in Path("out").rglob("*.json*"))


@pytest.mark.parametrize("name", ["s.tar", "s.tar.gz"])
def test_members_of_joined_archives_are_not_lost_silently(name: str, clips: Clips) -> None:
    parts = [write_archive(name, {member: clips[member]}).read_bytes() for member in ("a.mp4", "b.mp4")]
    Path(name).write_bytes(b"".join(parts))
    outcomes = extract_quality(name)
    assert statuses(outcomes) == ["done", "failed"]
    assert "joined archives" in outcomes[-1].reason


def test_preallocated_download_is_not_complete(clips: Clips) -> None:
    with write_archive("s.tar", {"a.mp4": clips["a.mp4"]}).open("r+b") as file:
        file.truncate(20 << 20)
    assert statuses(extract_quality("s.tar")) == ["done", "failed"]


def test_remote_folder_may_be_named_like_an_archive(clips: Clips) -> None:
    pages = {"/v.zip": b'[{"name": "a.mp4"}]', "/v.zip/a.mp4": clips["a.mp4"]}
    with serving(lambda request: request.send_part(pages[request.path])) as (address, _):
        assert statuses(extract_quality(f"{address}/v.zip/a.mp4")) == ["done"]


@pytest.mark.slow
def test_remote_members_are_skipped_with_few_requests(clips: Clips) -> None:
    content = write_archive("s.tar", {f"{number}.mp4": clips["a.mp4"] for number in range(20)}).read_bytes()
    methods = []

    def respond(request: Any) -> None:
        methods.append(request.command)
        request.send_part(content)

    with serving(respond) as (address, _):
        extract_quality(f"{address}/s.tar")
        methods.clear()
        assert statuses(extract_quality(f"{address}/s.tar")) == ["skipped"] * 20
    assert len(methods) < 3 * 20  # with those for the archive, and the first ones that are looked up twice


def test_member_beside_its_archive_is_extracted_once(clips: Clips) -> None:
    write_archive("s.tar.gz", {"a.mp4": clips["a.mp4"]})
    Path("b.mp4").write_bytes(clips["b.mp4"])
    assert statuses(extract_quality(["s.tar.gz/a.mp4", "b.mp4", "s.tar.gz"])) == ["done", "done"]
    assert len(list(Path("out").rglob("*_quality.npy"))) == 2


def test_command_reports_members_as_they_finish(clips: Clips) -> None:
    write_archive("s.tar.gz", clips)
    result = CliRunner().invoke(cli, ["extract", "quality", "s.tar.gz/b.mp4", "s.tar.gz/a.mp4", "-o", "out"])
    assert result.output.index("done: s.tar.gz/a.mp4") < result.output.index("done: s.tar.gz/b.mp4")


def test_retry_takes_no_other_segment_of_a_plain_file() -> None:
    Path("a.mp4").write_bytes(b"no video")
    extract_quality("a.mp4")
    assert extract_quality(vf.Video("a.mp4", 0, 1), retry_failed=True) == []


def test_pattern_without_a_match_is_named(clips: Clips, caplog: pytest.LogCaptureFixture) -> None:
    assert statuses(extract_quality(write_archive("s.tar", clips), pattern="*.avi")) == ["failed"]
    assert "s.tar: no member matches" in caplog.text


def test_cells_with_one_file_name_need_names(clips: Clips) -> None:
    cells = {name: {"bytes": clips[f"{name}.mp4"], "path": "video.mp4"} for name in "ab"}
    assert "dictionary of unique names" in extract_quality(list(cells.values()))[1].reason
    assert statuses(extract_quality(cells, output="named")) == ["done", "done"]


@pytest.mark.slow
def test_videos_in_memory(clips: Clips) -> None:
    content = clips["a.mp4"]
    Path("a.mp4").write_bytes(content)
    with Path("a.mp4").open("rb") as file:
        for source in (content, file, {"bytes": content, "path": "a.mp4"}, {"bytes": None, "path": "a.mp4"}):
            check_equal(vf.load("quality").extract(source), content)
            for inputs in (source, [source], {"id": source}):
                (outcome,) = extract_quality(inputs, output=None)
                check_equal(outcome.features, content)
    assert statuses(extract_quality({"id": content}) + extract_quality({"id": content})) == ["done", "skipped"]


@pytest.mark.slow
@pytest.mark.parametrize("order", ["NCHW", "NHWC"])
def test_torchcodec_decoder_keeps_its_timestamps(order: str) -> None:
    decoders = pytest.importorskip("torchcodec.decoders")
    path = write_video(Path("a.mp4"), noise(0), pts=lambda k: k * k * 5)
    found = extract_quality(decoders.VideoDecoder(path, dimension_order=order))[0].features
    expected = vf.load("quality").extract(path)
    np.testing.assert_allclose(found.start_seconds, expected.start_seconds)
    np.testing.assert_allclose(found.embeddings, expected.embeddings, rtol=0.05, atol=0.01)


def test_npy_of_frames() -> None:
    np.save("episode.npy", noise(0))
    np.save("features.npy", np.zeros((3, 4)))
    (outcome,) = extract_quality("*.npy", source_fps=2)
    np.testing.assert_array_equal(
        outcome.features.embeddings, vf.load("quality").extract(noise(0), source_fps=2).embeddings
    )
    assert "expected frames" in extract_quality("features.npy", source_fps=2)[0].reason


@pytest.mark.slow
def test_search_and_viewer_read_members(clips: Clips, installed_families: None) -> None:
    from support.outputs import viewer_run

    list(vf.extract(write_archive("s.tar.gz", clips), "colour", output="out", device="cpu"))
    assert vf.search("out", like="s.tar.gz/b.mp4@0.1")
    with viewer_run.serving(Path("out")) as address:
        video = viewer_run.fetch(address, "api/run")[1]["videos"][0]
        assert not video["is_missing"]
        assert viewer_run.fetch(address, f"frames/{video['id']}.jpg?seconds=0")[1].startswith(b"\xff\xd8")
        wait_until(lambda: viewer_run.fetch(address, f"api/videos/{video['id']}/preview")[1]["is_ready"])


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("suffix", ["tar", "tar.gz"])
def test_two_jobs_finish_although_one_is_killed(suffix: str, clips: Clips) -> None:
    for shard in range(3):
        write_archive(
            f"v/{shard}.{suffix}", {f"{shard}_{k}.mp4": clips["a.mp4"] + bytes([shard, k]) for k in range(40)}
        )
    command = [sys.executable, "-m", "video_features", "extract", "quality", "v", "-o", "out"]
    log = Path("out/outcomes.jsonl")
    with subprocess.Popen(command) as first, subprocess.Popen(command) as second:
        wait_until(lambda: log.exists() and log.read_text().count("\n") > 20)
        first.kill()
        first.wait()
        assert second.wait(120) == 0
    done = [line["path"] for line in map(json.loads, log.read_text().splitlines()) if line["status"] == "done"]
    assert len(done) == len(set(done))
    assert len(saved_names()) == 120
    assert progress() == (120, 0, 0)
