"""Hashes are cached for unchanged files, and recomputed for every file that changed."""

import hashlib
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from support.platforms import IS_WINDOWS
from support.programs import needs_program
from video_features import WeightsError
from video_features.cli.resources.weights import weights
from video_features.models import registry
from video_features.storage.file_versions import FINE_TICK_NS
from video_features.weights import Weights, digests
from video_features.weights.digests import Digests, get_file_digests
from video_features.weights.resolve import fetch_weights, resolve_weights, verify_weights

CONTENT, OTHER = b"content of a checkpoint", b"another of equal length"
assert len(CONTENT) == len(OTHER)
_watched: dict[str, int] = {}


def _count(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "open" and str(arguments[0]) in _watched:
        _watched[str(arguments[0])] += 1


sys.addaudithook(_count)  # hooks stay until the process ends


@pytest.fixture
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """A checkpoint in PyTorch's cache, whose opens are counted. Recent files are cached, too."""
    monkeypatch.setenv("TORCH_HOME", str(tmp_path / "torch"))
    monkeypatch.setattr(digests, "RACY_NANOSECONDS", 0)
    path = tmp_path / "torch" / "hub" / "checkpoints" / "net.pth"
    path.parent.mkdir(parents=True)
    path.write_bytes(CONTENT)
    time.sleep(FINE_TICK_NS / 1e9)  # an edit within the same tick of the kernel's clock would keep the ctime
    _watched[str(path)] = 0
    yield path
    _watched.clear()


def opens(path: Path) -> int:
    return _watched[str(path)]


def sha256(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


def entry(path: Path) -> Path:
    (found,) = (path.parents[1] / "video_features" / "digests").iterdir()
    return found


PUBLISHED = Weights(url="https://127.0.0.1:9/net.pth", sha256=sha256(CONTENT)[:8])


def test_file_is_read_once(file: Path) -> None:
    for _ in range(3):
        assert resolve_weights(PUBLISHED, model="net").sha256 == sha256(CONTENT)
    assert opens(file) == 1


def test_another_process_does_not_read_it_either(file: Path) -> None:
    verify_weights(file, PUBLISHED)
    file.chmod(0)  # this also changes its ctime
    file.chmod(0o600)
    verify_weights(file, PUBLISHED)
    assert opens(file) == (1 if IS_WINDOWS else 2)  # there, ctime is the time of creation
    code = (
        "import sys; from pathlib import Path\n"
        "sys.addaudithook(lambda event, found: print('opened') if event == 'open' and found[0] == sys.argv[1] else 0)\n"
        "from video_features.weights.resolve import Weights, verify_weights\n"
        "print(verify_weights(Path(sys.argv[1]), Weights()), 'torch' in sys.modules)"
    )
    found = subprocess.run([sys.executable, "-c", code, str(file)], capture_output=True, text=True)
    assert found.stdout.split() == [sha256(CONTENT), "False"], found.stderr


@pytest.mark.skipif(os.name != "posix", reason="Windows has no time of change that programs cannot set")
def test_file_changed_in_place_with_its_time_restored_is_noticed(file: Path) -> None:
    verify_weights(file, PUBLISHED)
    before = file.stat()
    with file.open("r+b") as opened:
        opened.write(OTHER)
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
    after = file.stat()
    assert (after.st_size, after.st_mtime_ns, after.st_ino) == (before.st_size, before.st_mtime_ns, before.st_ino)
    with pytest.raises(WeightsError, match=f"should begin with {PUBLISHED.sha256}, but is {sha256(OTHER)}"):
        verify_weights(file, PUBLISHED)


@pytest.mark.parametrize("keeps_time", [False, True])
def test_replaced_file_is_noticed(file: Path, tmp_path: Path, keeps_time: bool) -> None:
    verify_weights(file, Weights())
    (tmp_path / "new").write_bytes(OTHER)
    if keeps_time:
        shutil.copystat(file, tmp_path / "new")
    (tmp_path / "new").replace(file)
    assert verify_weights(file, Weights()) == sha256(OTHER)


def test_retargeted_symlink_is_noticed(file: Path, tmp_path: Path) -> None:
    (tmp_path / "other").write_bytes(OTHER)
    link = tmp_path / "link"
    link.symlink_to(file)
    assert verify_weights(link, Weights()) == sha256(CONTENT)
    link.unlink()
    link.symlink_to(tmp_path / "other")
    assert verify_weights(link, Weights()) == sha256(OTHER)


def test_recently_modified_file_is_not_cached(file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It may change again within the same step of the file system's clock."""
    monkeypatch.setattr(digests, "RACY_NANOSECONDS", 2 * 10**9)
    for count in (1, 2):
        verify_weights(file, PUBLISHED)
        assert opens(file) == count
    monkeypatch.setattr(digests.time, "time_ns", lambda: file.stat().st_ctime_ns + 2 * 10**9 - 1)
    verify_weights(file, PUBLISHED)
    monkeypatch.setattr(digests.time, "time_ns", lambda: file.stat().st_ctime_ns + 2 * 10**9)
    verify_weights(file, PUBLISHED)
    assert opens(file) == 4
    verify_weights(file, PUBLISHED)
    assert opens(file) == 4


def test_file_that_changes_while_it_is_read_is_read_again(file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    compute = digests._compute_digests

    def change_after(path: Path, *given: Any) -> Digests:
        found = compute(path, *given)
        path.write_bytes(OTHER)
        return found

    with monkeypatch.context() as patch:
        patch.setattr(digests, "_compute_digests", change_after)
        assert verify_weights(file, Weights()) == sha256(CONTENT)
    assert verify_weights(file, Weights()) == sha256(OTHER)


@pytest.mark.parametrize("damage", ["cut", "digit", "empty"])
def test_damaged_entry_is_read_again(file: Path, damage: str) -> None:
    verify_weights(file, PUBLISHED)
    text = entry(file).read_text()
    digits = sha256(CONTENT)
    damaged = {"cut": text[:-20], "digit": text.replace(digits, digits[:-1] + "g"), "empty": ""}[damage]
    assert damaged != text
    entry(file).write_text(damaged)
    assert verify_weights(file, PUBLISHED) == digits
    assert opens(file) == 2 and entry(file).read_text() == text


def test_cached_hash_is_still_verified(file: Path) -> None:
    verify_weights(file, PUBLISHED)
    with pytest.raises(
        WeightsError, match=r"should begin with 00000000, but is .*; run `video-features weights fetch`"
    ):
        resolve_weights(Weights(url=PUBLISHED.url, sha256="00000000"), model="net")
    assert opens(file) == 1


@needs_program("git")
def test_git_blob_id_is_that_of_git(file: Path) -> None:
    expected = subprocess.check_output(["git", "hash-object", "--no-filters", str(file)], text=True).strip()
    assert get_file_digests(file, with_git_blob=True, reread=False) == Digests(sha256(CONTENT), expected)


def test_git_blob_id_is_computed_on_demand(file: Path) -> None:
    expected = hashlib.sha1(b"blob %d\0" % len(CONTENT) + CONTENT).hexdigest()
    assert get_file_digests(file, with_git_blob=False, reread=False) == Digests(sha256(CONTENT), "")
    for _ in range(2):
        assert get_file_digests(file, with_git_blob=True, reread=False) == Digests(sha256(CONTENT), expected)
    assert get_file_digests(file, with_git_blob=False, reread=False).sha256 == sha256(CONTENT)
    assert opens(file) == 2
    with pytest.raises(WeightsError, match=f"its git blob SHA-1 should be {'0' * 40}, but is {expected}"):
        verify_weights(file, Weights(git_blob="0" * 40))


def test_fetch_and_reread_bypass_the_hash_cache(file: Path) -> None:
    """A disk that loses a bit changes neither the size of a file nor its times."""
    verify_weights(file, PUBLISHED)
    fetch_weights(PUBLISHED, model="net")
    assert opens(file) >= 2
    count = opens(file)
    fetch_weights(Weights(path=file), model="net")
    assert opens(file) == count + 1
    verify_weights(file, PUBLISHED, reread=True)
    assert opens(file) == count + 2


def test_weights_commands_bypass_the_hash_cache(file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(registry.family("resnet"), "published_weights", lambda name: PUBLISHED)
    for command in ("verify", "fetch", "verify"):
        count = opens(file)
        ended = CliRunner().invoke(weights, [command, "resnet", "--model", "resnet18"])
        assert ended.exit_code == 0 and sha256(CONTENT) in ended.output, ended.output
        assert opens(file) > count


def test_unwritable_cache_rehashes_every_time(file: Path) -> None:
    (file.parents[1] / "video_features").write_text("a file in place of the folder")
    for count in (1, 2):
        assert verify_weights(file, PUBLISHED) == sha256(CONTENT)
        assert opens(file) == count
