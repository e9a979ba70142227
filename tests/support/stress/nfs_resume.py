"""Two machines extract into one NFS folder, one is killed, and the result must equal that on a local disk.

Run it in `scripts/nfs.sh`, as `make test-nfs` does. Any arguments are the feature, videos and options of `extract`.
"""

import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import numpy as np

from support.media.media_files import gray_frames, write_video
from video_features import iter_features

TIMEOUT_SECONDS = 1200


def start(host: str, output: Path, arguments: list[str]) -> subprocess.Popen[bytes]:
    as_host = ["unshare", "--uts", "sh", "-c", f'hostname {host} && exec "$@"', "sh"]
    extract = [sys.executable, "-m", "video_features", "extract", *arguments, "--claim-seconds", "20"]
    return subprocess.Popen([*as_host, *extract, "-o", str(output)], start_new_session=True)


def holds_claim(host: str, output: Path) -> bool:
    for claim in output.glob(".video_features/claims/*.claim"):
        try:
            if f"host={host}\n" in claim.with_name(claim.read_text()).read_text():
                return True
        except OSError:  # just released
            continue
    return False


def kill_during_a_video(jobs: dict[str, subprocess.Popen[bytes]], outputs: dict[str, Path]) -> str:
    """Kill the first job that holds a claim, and return its host."""
    while all(job.poll() is None for job in jobs.values()):
        for host, job in jobs.items():
            if holds_claim(host, outputs[host]):
                os.killpg(job.pid, signal.SIGKILL)
                job.wait()
                assert holds_claim(host, outputs[host]), "the killed job has left nothing to take over"
                return host
        time.sleep(0.05)
    raise AssertionError("a job has ended before the kill")


def main(local: Path) -> None:
    arguments = sys.argv[1:]
    if not arguments:
        videos = [write_video(local / f"{count}.mp4", gray_frames(count)) for count in (10, 20, 30)]
        arguments = ["quality", *map(str, videos)]
    assert start("local", local / "out", arguments).wait(TIMEOUT_SECONDS) == 0

    outputs = {"node-a": Path(os.environ["NFS_A"], "out"), "node-b": Path(os.environ["NFS_B"], "out")}
    for output in outputs.values():  # or a mount would remember that the folder is missing
        (output / ".video_features" / "claims").mkdir(parents=True, exist_ok=True)
    jobs = {host: start(host, output, arguments) for host, output in outputs.items()}
    del jobs[kill_during_a_video(jobs, outputs)]
    host, survivor = jobs.popitem()
    assert survivor.wait(TIMEOUT_SECONDS) == 0

    expected = list(iter_features(local / "out"))
    assert expected
    for on_nfs, on_disk in zip(iter_features(outputs[host]), expected, strict=True):
        assert on_nfs.source == on_disk.source
        np.testing.assert_equal(on_nfs.arrays(), on_disk.arrays())
    print(f"The features of {len(expected)} videos on NFS equal those on a local disk")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        main(Path(folder))
