"""The templates in docs/cluster, with a script in place of the command. See also test_ray.py."""

import os
import subprocess
from pathlib import Path

import pytest

ARRAY_TEMPLATE = Path(__file__).parents[2] / "docs" / "cluster" / "slurm-array.sbatch"

pytestmark = pytest.mark.skipif(os.name == "nt", reason="needs bash")


@pytest.mark.parametrize(
    ("task_ids", "sharded", "expected"),
    [
        ([1, 2], "", ["extract clip", "extract clip"]),
        ([1, 2], "1", ["extract clip --shard 1/2", "extract clip --shard 2/2"]),
        ([0, 1], "1", ["extract clip --shard 1/2", "extract clip --shard 2/2"]),
        ([3], "1", ["extract clip --shard 1/1"]),
        ([1, 3], "1", ["", ""]),
    ],
)
def test_job_array_covers_all_videos_or_fails(
    task_ids: list[int], sharded: str, expected: list[str], tmp_path: Path
) -> None:
    scripts = tmp_path / ".venv" / "bin"
    scripts.mkdir(parents=True)
    (scripts / "activate").write_text('PATH="$PWD/.venv/bin:$PATH"\n')
    (scripts / "video-features").write_text('#!/bin/sh\necho "$@"\n')
    (scripts / "video-features").chmod(0o755)
    for task_id, arguments in zip(task_ids, expected, strict=True):
        array = {"ID": task_id, "MIN": min(task_ids), "MAX": max(task_ids), "COUNT": len(task_ids)}
        env = {f"SLURM_ARRAY_TASK_{name}": str(value) for name, value in array.items()}
        env |= {"PATH": os.environ["PATH"], "SHARDED": sharded}
        task = subprocess.run(["bash", ARRAY_TEMPLATE, "clip"], cwd=tmp_path, env=env, capture_output=True, text=True)
        wanted = (f"{arguments} --device cuda", 0) if arguments else ("", 2)
        assert (task.stdout.strip(), task.returncode) == wanted
