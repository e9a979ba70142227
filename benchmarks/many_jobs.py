"""Counts the file system calls per video, summed over the jobs that share one folder. Needs Linux and strace.

    python benchmarks/many_jobs.py [--videos 200] [JOBS]...

The model is a plug-in of the tests without weights, so that eight jobs fit on a small machine.
"""

import argparse
import subprocess
import sys
import tempfile
from pathlib import Path

import harness

TESTS = Path(__file__).parents[1] / "tests"
STRACE = ["strace", "--follow-forks", "--seccomp-bpf", "--quiet=all", "--trace=%file"]


def count_calls(folder: Path, num_jobs: int, environment: dict[str, str]) -> int:
    """Run the jobs at once, and return how many of their calls name a video or an output."""
    data = folder / "data"
    extract = [*harness.VIDEO_FEATURES, "extract", "colour", data / "videos", "-o", data / str(num_jobs), "--quiet"]
    traces = [folder / f"{job}.trace" for job in range(num_jobs)]
    jobs = [subprocess.Popen([*STRACE, "-o", trace, *extract, "--device", "cpu"], env=environment) for trace in traces]
    statuses = [job.wait() for job in jobs]
    if any(statuses):
        raise SystemExit("a job has failed")
    lines = (line for trace in traces for line in trace.read_text().splitlines())
    return sum(f'"{data}/' in line and "execve(" not in line for line in lines)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("jobs", type=int, nargs="*", default=[1, 4, 8])
    parser.add_argument("--videos", type=int, default=200, help="At most 245, each with its own color.")
    arguments = parser.parse_args()
    sys.path.append(str(TESTS))
    from plugins import install
    from support.stress.killing import make_videos

    with tempfile.TemporaryDirectory() as name:
        folder = Path(name).resolve()
        environment = install(folder / "site")
        (folder / "data").mkdir()
        for number, video in enumerate(make_videos(folder / "data/videos", arguments.videos)):
            video.write_bytes(video.read_bytes() + bytes(2 * number))  # real videos differ in size
        rows = [[jobs, f"{count_calls(folder, jobs, environment) / arguments.videos:.0f}"] for jobs in arguments.jobs]
    harness.print_table(["jobs", "calls per video"], rows)


if __name__ == "__main__":
    main()
