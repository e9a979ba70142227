"""Claims: mutual exclusion, takeover, and the holder that `status` reports."""

import errno
import logging
import os
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from filelock import FileLock, SoftFileLease

from support.platforms import skip_on_windows
from video_features.errors import WriteError
from video_features.storage import open_storage
from video_features.storage.locks import file_lock
from video_features.storage.locks.claims import ClaimManager, claim_path, hold_claim, lease_path, read_claim_holder


def test_claim_names_its_process_until_it_is_released(tmp_path: Path) -> None:
    sidecar = tmp_path / "f" / "a_f.json"
    assert read_claim_holder(tmp_path, sidecar) is None
    with ClaimManager(tmp_path, 60).claim([sidecar]) as claim:  # type: ignore[union-attr]
        assert claim is not None
        holder = read_claim_holder(tmp_path, sidecar)
        assert holder is not None and (holder.host, holder.process) == (socket.gethostname(), os.getpid())
        assert str(holder).startswith(f"{socket.gethostname()}, process {os.getpid()}, last heartbeat ")
    assert read_claim_holder(tmp_path, sidecar) is None


def test_expired_and_empty_claims_have_no_holder(tmp_path: Path) -> None:
    sidecar = tmp_path / "f" / "a_f.json"
    claim = ClaimManager(tmp_path, 60).claim([sidecar])
    assert claim is not None
    lease = lease_path(tmp_path, sidecar)
    long_ago = lease.stat().st_mtime - 61
    os.utime(lease, (long_ago, long_ago))
    assert read_claim_holder(tmp_path, sidecar) is None
    claim.release()
    claim_path(tmp_path, sidecar).touch()
    assert read_claim_holder(tmp_path, sidecar) is None


def test_legacy_claim_is_taken_over(tmp_path: Path) -> None:
    sidecar = tmp_path / "f" / "a_f.json"
    path = claim_path(tmp_path, sidecar)
    path.parent.mkdir(parents=True)
    with SoftFileLease(path, lease_duration=60):
        left = path.read_text()  # a claim was a lease itself
    path.write_text(left)
    with ClaimManager(tmp_path, 60).claim([sidecar]) as claim:  # type: ignore[union-attr]
        assert claim is not None and read_claim_holder(tmp_path, sidecar) is not None


def test_briefly_empty_claim_is_not_taken_over(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    clock = Mock(wraps=time)
    monkeypatch.setattr("video_features.storage.locks.claims.time", clock)
    sidecar = tmp_path / "f" / "a_f.json"
    path = claim_path(tmp_path, sidecar)
    path.parent.mkdir(parents=True)
    ours = ClaimManager(tmp_path, 60)
    for seconds in (0, 61):  # each time, another process is about to write its name
        clock.monotonic.return_value = seconds
        path.touch()
        assert ours.claim([sidecar]) is None
        path.unlink()
        with ClaimManager(tmp_path, 60).claim([sidecar]):  # type: ignore[union-attr]
            assert ours.claim([sidecar]) is None


@pytest.mark.parametrize("has_links", [True, False])
def test_claims_are_mutually_exclusive(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_links: bool) -> None:
    if not has_links:  # as on a USB stick
        monkeypatch.setattr(Path, "hardlink_to", Mock(side_effect=PermissionError(1, "Operation not permitted")))
    sidecar, holders = tmp_path / "f" / "a_f.json", tmp_path / "holders"
    holders.mkdir()
    winners, deadline = list[str](), time.monotonic() + 120

    def compete(name: str) -> None:
        claims = ClaimManager(tmp_path, 60)
        while len(winners) < 300 and time.monotonic() < deadline:
            if (claim := claims.claim([sidecar])) is not None:
                with claim:
                    (holders / name).touch()
                    assert [path.name for path in holders.iterdir()] == [name]
                    (holders / name).unlink()
                winners.append(name)
        claims.close()

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(compete, "abcd"))
    assert len(winners) >= 300
    assert not list(claim_path(tmp_path, sidecar).parent.iterdir())


@skip_on_windows("Windows cannot delete the lease of a live process")
def test_process_that_has_lost_its_lease_takes_a_new_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ours, others = ClaimManager(tmp_path, 60), ClaimManager(tmp_path, 60)
    first, second = (tmp_path / "f" / f"{name}_f.json" for name in "ab")
    assert ours.claim([first]) is not None
    lease_path(tmp_path, first).unlink()  # as if this process had been suspended, and another had counted it as ended
    monkeypatch.setattr("video_features.storage.locks.leases.time", SimpleNamespace(time=lambda: time.time() + 61))
    claim = ours.claim([second])
    assert claim is not None and others.claim([second]) is None
    claim.release()
    assert others.claim([second]) is not None


def test_claim_survives_a_retransmitted_nfs_link(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    link = Path.hardlink_to

    def answer_lost(path: Path, target: Path) -> None:
        link(path, target)
        link(path, target)

    monkeypatch.setattr(Path, "hardlink_to", answer_lost)
    ours, others = ClaimManager(tmp_path, 60), ClaimManager(tmp_path, 60)
    sidecar = tmp_path / "f" / "a_f.json"
    assert ours.claim([sidecar]) is not None
    assert ours.claim([sidecar]) is None and others.claim([sidecar]) is None


def test_close_leaves_no_files(tmp_path: Path) -> None:
    folder = claim_path(tmp_path, tmp_path / "f" / "a_f.json").parent
    folder.mkdir(parents=True)
    (folder / "of-a-killed-process.name").touch()
    claims = ClaimManager(tmp_path, 60)
    claims.claim([tmp_path / "f" / "a_f.json"]).release()  # type: ignore[union-attr]
    claims.close()
    assert not list(folder.iterdir())


def leave_claim(root: Path, heartbeat: float, seconds: float = 60) -> Path:
    """Leave a claim as a killed process of another host does, and return its sidecar."""
    path = claim_path(root, root / "a.json")
    path.parent.mkdir(parents=True)
    path.write_text("dead.lease")
    lease = path.with_name("dead.lease")
    lease.write_text(f"lease\npid=41\nhost=node7\nduration={seconds}\n")
    os.utime(lease, (heartbeat, heartbeat))
    return root / "a.json"


@pytest.mark.parametrize(("skew", "age", "is_alive"), [(120, 0, True), (-120, 90, False)])
def test_heartbeat_is_judged_by_the_file_systems_clock(skew, age, is_alive, tmp_path, monkeypatch) -> None:
    now = time.time
    sidecar = leave_claim(tmp_path, now() - age)
    monkeypatch.setattr(time, "time", lambda: now() + skew)
    assert (read_claim_holder(tmp_path, sidecar) is not None) == is_alive
    with hold_claim(tmp_path, sidecar, 60, blocking=False) as is_acquired:
        assert is_acquired != is_alive


def test_wait_names_the_holder_and_ends_despite_a_heartbeat_in_the_future(tmp_path, caplog) -> None:
    caplog.set_level(logging.INFO, "video_features")
    with hold_claim(tmp_path, leave_claim(tmp_path, 2e9 + 0.5, seconds=0.5), 0.5) as is_acquired:
        assert is_acquired and "node7, process 41" in caplog.text


@pytest.mark.parametrize("error", [PermissionError(errno.EPERM, "Operation not permitted"), None])
def test_claim_that_cannot_be_removed_stops_the_wait(error, tmp_path, monkeypatch) -> None:
    sidecar = leave_claim(tmp_path, 1e9)
    unlink, fail = Path.unlink, Mock(side_effect=error)
    monkeypatch.setattr(
        Path, "unlink", lambda path, **given: (fail if path.suffix == ".claim" else unlink)(path, **given)
    )
    with (
        pytest.raises(WriteError, match="not permitted" if error else "still there"),
        hold_claim(tmp_path, sidecar, 60),
    ):
        pass


def test_only_one_process_takes_over_even_after_a_kill_during_a_takeover(tmp_path) -> None:
    for root in (tmp_path / str(number) for number in range(20)):
        sidecar = leave_claim(root, 1e9)
        Path(f"{claim_path(root, sidecar)}~").write_text("dead.lease")
        managers = [ClaimManager(root, 60) for _ in range(4)]
        with ThreadPoolExecutor(4) as pool:
            claims = list(pool.map(ClaimManager.claim, managers, [[sidecar]] * 4))
        assert len(list(filter(None, claims))) == 1
        for manager in managers:
            manager.close()


def test_stuck_system_lock_does_not_block_the_log(tmp_path, monkeypatch, caplog) -> None:
    monkeypatch.setattr(file_lock, "BRIEF_LOCK_SECONDS", 0)
    with FileLock(tmp_path / ".video_features" / "outcomes.lock"):
        for line in (b"1\n", b"2\n"):
            open_storage(tmp_path).append("outcomes", line)
    assert (tmp_path / "outcomes.jsonl").read_bytes() == b"1\n2\n" and caplog.text.count("has stopped") == 1


def test_system_lock_of_a_crashed_machine_stops_the_wait(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(file_lock, "LEASE_SECONDS", 0)
    lease_path(tmp_path, leave_claim(tmp_path, 1e9)).rename(tmp_path / "a.lock.holder")
    lock = tmp_path / "a.lock"
    with FileLock(lock), pytest.raises(OSError, match="locked by node7, process 41"), file_lock.file_lock(lock):
        pass
