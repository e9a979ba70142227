"""Claims: mutual exclusion, takeover, and the holder that `status` reports."""

from __future__ import annotations

import os
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import Mock

import pytest
from filelock import SoftFileLease

from support.platforms import skip_on_windows
from video_features.storage.claims import ClaimManager, claim_path, lease_path, read_claim_holder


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


def test_briefly_empty_claim_is_not_taken_over(tmp_path: Path) -> None:
    sidecar = tmp_path / "f" / "a_f.json"
    path = claim_path(tmp_path, sidecar)
    path.parent.mkdir(parents=True)
    ours = ClaimManager(tmp_path, 0.3)
    for _ in range(2):  # each time, another process is about to write its name
        path.touch()
        assert ours.claim([sidecar]) is None
        path.unlink()
        with ClaimManager(tmp_path, 0.3).claim([sidecar]):  # type: ignore[union-attr]
            assert ours.claim([sidecar]) is None
        time.sleep(0.3)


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
def test_process_that_has_lost_its_lease_takes_a_new_one(tmp_path: Path) -> None:
    ours, others = ClaimManager(tmp_path, 0.3), ClaimManager(tmp_path, 0.3)
    first, second = (tmp_path / "f" / f"{name}_f.json" for name in "ab")
    assert ours.claim([first]) is not None
    lease_path(tmp_path, first).unlink()  # as if this process had been suspended, and another had counted it as ended
    time.sleep(0.5)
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
