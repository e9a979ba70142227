"""Runs on file systems that lack the guarantees of ext4."""

import errno
import os
import shutil
from pathlib import Path
from types import SimpleNamespace

import av
import pytest
from click.testing import CliRunner

from support.media.media_files import gray_frames, write_video
from support.mocks import file_systems
from support.mocks.file_calls import fail_to_read, make_read_only
from support.platforms import skip_on_windows
from support.running import extract_all, extract_colour
from support.stress.changing_archive import encode, to_content
from video_features import (
    OutputError,
    Video,
    VideoFeaturesError,
    convert,
    find_duplicates,
    iter_features,
    open_index,
    plan,
    status,
    table,
)
from video_features.cli.main import cli
from video_features.inputs.tasks import Task
from video_features.storage.locks.claims import claim_path

pytestmark = pytest.mark.usefixtures("installed_families")


@pytest.fixture(autouse=True)
def root(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("video_features.outputs.readers.caching.catalog.MIN_LOCAL_OUTPUTS", 0)
    return tmp_path.resolve()


def write(*paths, first=1):
    for content, path in enumerate(map(Path, paths), first):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(encode(content))


def list_contents():
    paths = [(Path(one.source).relative_to(Path.cwd()), one) for one in iter_features("out")]
    return sorted((path.as_posix(), to_content(one.embeddings[0])) for path, one in paths)


def test_claims_of_a_killed_release_are_taken_over_without_optional_calls(root, monkeypatch):
    write("v/a.avi", "v/b.avi")
    out = root / "out"
    for name in ("packing", "unpacked/parquet/a_colour.safetensors"):
        claim = claim_path(out, out / "colour" / name)
        claim.parent.mkdir(parents=True, exist_ok=True)
        claim.write_text("3f9a.lease")
    lease = claim.with_name("3f9a.lease")
    lease.write_text("lease\npid=9742\nhost=node7\nduration=60.0\n")
    os.utime(lease, (1e9, 1e9))
    file_systems.refuse_optional_calls(monkeypatch)
    assert [outcome.status for outcome in extract_colour(format="parquet")] == ["done", "done"]
    assert len(list(out.glob("colour/*.parquet"))) == 1 and not list(lease.parent.iterdir())


@skip_on_windows("Windows has no table of mounts")
@pytest.mark.parametrize(
    ("mount", "shard", "count"), [("fuse.rclone", None, 1), ("fuse.rclone", "1/2", 0), ("nfs4", None, 0)]
)
def test_mounted_bucket_is_warned_about_once(mount, shard, count, root, monkeypatch, caplog):
    write("v/a.avi", "v/b.avi")
    mounts = [
        SimpleNamespace(device="/dev/vda", mountpoint="/", fstype="ext4"),
        SimpleNamespace(device="remote:my bucket", mountpoint=f"{root}/out", fstype=mount),
    ]
    monkeypatch.setattr("psutil.disk_partitions", lambda all: mounts)
    extract_colour(shard=shard)
    assert caplog.text.count('shard="1/2"') == count


@pytest.mark.sample(quick=3, ci=3)
@pytest.mark.parametrize("disk", ["v", "out", "."])
@pytest.mark.parametrize("recursive", [False, True])
@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_new_letter_case_is_a_move(disk, recursive, format, root, monkeypatch):
    file_systems.ignore_case(monkeypatch, root / disk)
    write("v/a.avi", "v/b.avi")
    extract_colour(recursive=recursive, format=format)
    Path("v/a.avi").rename("spare").rename("v/A.avi")
    for prune, change in ((False, "moved"), (True, "")):
        assert extract_colour(recursive=recursive, format=format, prune=prune)[0].change == change
        assert list_contents() == [("v/A.avi", 1), ("v/b.avi", 2)]
        assert not find_duplicates("out", threshold=0.99999, with_flat=True).pairs
        assert [(report.videos, report.done) for report in status("out")] == [(2, 2)]
    assert not open_index("out").former_outputs


def test_features_from_before_and_after_a_new_letter_case_are_of_one_video(root, monkeypatch):
    file_systems.ignore_case(monkeypatch, root / "v")
    write("v/trip/a.avi")
    extract_colour(recursive=True)
    Path("v/trip").rename("spare").rename("v/Trip")
    extract_all("v", "channel", recursive=True, prune=True)
    (video,) = open_index("out").videos
    assert video.path == str(root / "v/Trip/a.avi") and len(video.outputs) == 2 and not video.is_missing


@pytest.mark.parametrize("content", [1, 2])
@pytest.mark.parametrize("recursive", [False, True])
def test_folder_that_is_typed_in_another_case_has_the_same_videos(content, recursive, root, monkeypatch):
    write("v/a.avi")
    extract_colour(recursive=recursive)
    write("v/a.avi", first=content)
    file_systems.ignore_case(monkeypatch, root)
    open_video = av.open
    monkeypatch.setattr(av, "open", lambda path, **options: open_video("v/a.avi", **options))
    for _ in range(2):
        extract_colour("V", recursive=recursive, overwrite=True, prune=True)
        assert [(one.name, to_content(one.embeddings[0])) for one in iter_features("out")] == [("a", content)]


def test_sidecar_in_another_case_than_its_arrays_is_read(root, monkeypatch):
    file_systems.ignore_case(monkeypatch, root / "out")
    write("v/a.avi")
    extract_colour()
    Path("out/colour/a_colour.json").rename("out/colour/A_colour.json")
    assert list_contents() == [("v/a.avi", 1)]


def test_names_that_differ_in_case_do_not_replace_each_other(root, monkeypatch):
    file_systems.ignore_case(monkeypatch, root / "out")
    write("v/a.avi", "w/A.avi")
    assert [outcome.status for outcome in extract_colour(["v/a.avi", "w/A.avi"])] == ["done", "failed"]
    assert list_contents() == [("v/a.avi", 1)]


@skip_on_windows("No video can have such a name")
@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_forbidden_characters_fail_only_their_video(format, root, monkeypatch):
    file_systems.forbid_characters(monkeypatch, root / "out")
    write("v/12:30 what?.avi", "v/b.avi")
    failed, done = extract_colour(format=format)
    assert "characters in a name: : ?" in failed.reason and (failed.fault, done.status) == ("video", "done")
    assert extract_colour(Video("v/12:30 what?.avi", id="noon"), format=format)[0].status == "done"


@pytest.mark.parametrize(("seconds", "expected"), [(0, "skipped"), (0.12, "skipped"), (2, "skipped"), (4, "failed")])
def test_video_without_a_digest_may_move_to_a_coarser_disk(seconds, expected):
    write_video(Path("a.avi"), gray_frames(40, 128, 128), codec="rawvideo", pix_fmt="bgr24")
    os.utime("a.avi", ns=(0, 10**18 + 123_456_789))
    assert "sha256" not in extract_colour(Video("a.avi", 0, 0.1))[0].features.record["source"]
    os.renames("a.avi", "disk/a.avi")
    os.utime("disk/a.avi", ns=(0, 10**18 + round(seconds * 1e9)))
    assert extract_colour(Video("disk/a.avi", 0, 0.1))[0].status == expected


@pytest.mark.parametrize("is_swapped", [False, True])
def test_content_decides_when_only_the_inode_changes_during_a_read(is_swapped, root, monkeypatch):
    write("v/a.avi", "v/b.avi")
    for path in Path("v").iterdir():
        os.utime(path, (1e9, 1e9))
    file_systems.coarsen_times(monkeypatch, root)
    file_systems.renumber_inodes(monkeypatch, root)
    if is_swapped:
        open_task = Task.open
        monkeypatch.setattr(Task, "open", lambda *given: Path("v/b.avi").replace("v/a.avi") and open_task(*given))
    (outcome,) = extract_colour("v/a.avi")
    assert "changed while" in outcome.reason if is_swapped else outcome.status == "done"


def test_rename_is_found_although_folders_keep_their_time(root, monkeypatch):
    file_systems.freeze_folder_times(monkeypatch, root)
    write("v/a.avi")
    extract_colour()
    write("v/b.avi", first=2)
    extract_colour()
    Path("v/b.avi").rename("v/c.avi")
    assert [outcome.change for outcome in extract_colour()] == ["", "moved"]


def test_input_is_protected_although_its_inode_changes(root, monkeypatch):
    write("v/a.avi")
    extract_colour()
    Path("rows.csv").write_text("path\nv/a.avi\n")
    file_systems.renumber_inodes(monkeypatch, root)
    file_systems.ignore_case(monkeypatch, root)
    with pytest.raises(VideoFeaturesError, match="is an input"):
        table("out", segments="rows.csv", output="Rows.csv")


@pytest.mark.parametrize(("folder", "num_kept"), [("private", 2), ("lost+found", 1)])
def test_unreadable_subfolder_may_hide_a_video(folder, num_kept, monkeypatch):
    write("v/a.avi", "v/b.avi")
    extract_colour(recursive=True)
    os.renames("v/a.avi", f"v/{folder}/a.avi")
    fail_to_read(monkeypatch, f"v/{folder}", errno.EACCES)
    extract_colour(recursive=True, prune=True)
    assert len(list_contents()) == num_kept


def test_read_only_disk_is_named_as_the_cause(root, monkeypatch):
    write("v/a.avi")
    Path("out").mkdir()
    make_read_only(monkeypatch, root / "out")
    with pytest.raises(OutputError, match=os.strerror(errno.EROFS)):
        extract_colour()


@pytest.mark.slow
def test_status_and_dry_run_agree_on_deleted_predictions():
    write("v/a.avi", "v/b.avi")
    settings = {"model": "tf_efficientnet_lite0", "show_pred": True, "runtime": "torch"}
    extract_all("v", "timm", **settings)
    next(Path("out").rglob("a_timm_pred.jsonl")).unlink()
    assert [one.actions["timm"] for one in plan("v", "timm", output="out", **settings)] == ["extract", "skip"]
    assert [(report.done, report.left) for report in status("out")] == [(1, 1)]
    advice = CliRunner().invoke(cli, ["status", "out"]).output
    assert "rerun" in advice and "--verify" not in advice
    assert [outcome.status for outcome in extract_all("v", "timm", **settings)] == ["done", "skipped"]


def test_order_of_runs_survives_a_copy():
    write("v/a.avi", "v/b.avi")
    extract_colour("v/a.avi")
    (first,) = Path("out/.video_features/runs").glob("*.json")
    extract_colour("v/b.avi", video_stream="0")
    os.utime(first, (2e9, 2e9))
    assert [report.settings["video_stream"] for report in status("out")] == ["0", None]


def test_stray_array_is_left_out(caplog):
    write("v/a.avi")
    shutil.copy("v/a.avi", "v/b.avi")
    extract_colour()
    shutil.copy("out/colour/a_colour.npy", "out/colour/backup_colour.npy")
    list(convert("out", "parquet", output="packed"))
    for folder in ("out", "packed"):
        assert [Path(row.path).name for row in table(folder)] == ["a.avi", "b.avi"]
        assert len(find_duplicates(folder, threshold=0.99999, with_flat=True).pairs) == 1
    assert "backup_colour.npy" in caplog.text
