"""The GitHub workflows only install and call; what they call must exist and work."""

import json
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import click
import pytest
import yaml

from video_features.cli.main import cli
from video_features.models import registry

ROOT = Path(__file__).parents[1]
WORKFLOWS = sorted(ROOT.glob(".github/workflows/*.yml"))
INSTALLERS = ("python -m pip install ", "uv pip install ", "scripts/debian.sh ")

pytestmark = pytest.mark.skipif(not WORKFLOWS, reason="the sdist has no workflows")
needs_make = pytest.mark.skipif(sys.platform == "win32" or not shutil.which("make"), reason="needs make and POSIX")


def read_jobs(path):
    return yaml.safe_load((ROOT / path).read_bytes())["jobs"]


def iter_commands(jobs):
    """Yield the commands of these jobs and of the workflows that they call, for each of a matrix's `targets`."""
    for job in jobs:
        if "uses" in job:
            yield from iter_commands(read_jobs(job["uses"]).values())
        for step in job.get("steps", []):
            if step.get("run") == "make ${{ matrix.targets }}":
                matrix = job["strategy"]["matrix"]
                for targets in matrix.get("targets") or [entry["targets"] for entry in matrix["include"]]:
                    yield f"make {targets}"
            elif "run" in step:
                yield step["run"]


def list_commands():
    commands = {command for path in WORKFLOWS for command in iter_commands(read_jobs(path).values())}
    return sorted(command for command in commands if not command.startswith(INSTALLERS))


def make(*arguments):
    return subprocess.run(["make", *arguments], cwd=ROOT, capture_output=True, text=True, check=True).stdout


@needs_make
@pytest.mark.parametrize("command", list_commands())
def test_step_calls_something_that_exists(command):
    program, *arguments = shlex.split(command)
    assert program in ("make", "pytest", "python", "video-features")
    if program == "make":
        assert make("--dry-run", *arguments)
    elif program == "video-features":
        name, *options = arguments
        cli.get_command(click.Context(cli), name).make_context(name, options)  # raises for an unknown option
    elif program == "python":
        assert (ROOT / arguments[0]).is_file()
    else:
        assert all((ROOT / argument).exists() for argument in arguments if argument.startswith("tests"))


def test_weekly_matrix_lists_every_feature():
    output = subprocess.check_output([sys.executable, ROOT / "scripts/list_features.py"], text=True)
    name, _, value = output.partition("=")
    assert name == "names" and json.loads(value) == registry.names() and {"i3d", "speech"} < set(json.loads(value))


def test_what_ci_leaves_out_runs_weekly_and_before_a_release():
    weekly, release = (read_jobs(f".github/workflows/{name}.yml") for name in ("weekly", "release"))
    before_publishing = [release[name] for name in release["publish"]["needs"]]
    for jobs in (weekly.values(), before_publishing):
        words = " ".join(iter_commands(jobs)).split()
        assert {"debian-packages", "test-all", "test-newest", "test-nfs", "smoke-image", "resolve"} <= set(words)


@needs_make
def test_release_needs_the_version_of_its_tag():
    assert "test -f dist/video_features-1.2.3.tar.gz" in make("--dry-run", "dist", "TAG=v1.2.3")


@pytest.mark.parametrize("dockerfile", ["Dockerfile", "Dockerfile.cuda"])
def test_build_context_has_what_is_copied(dockerfile):
    included = re.findall(r"^!(.+)", (ROOT / ".dockerignore").read_text(), re.MULTILINE)
    lines = re.findall(r"^COPY (?!--from)(.+) \S+$", (ROOT / dockerfile).read_text(), re.MULTILINE)
    assert sorted(" ".join(lines).split()) == sorted(included)
