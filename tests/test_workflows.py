"""The GitHub workflows only install and call; what they call must exist and work."""

import json
import re
import shlex
import subprocess
import sys
from pathlib import Path

import click
import pytest
import yaml

from support.platforms import skip_on_windows
from support.programs import needs_program, require_program
from video_features.cli.main import cli
from video_features.models import registry

ROOT = Path(__file__).parents[1]
WORKFLOWS = sorted(ROOT.glob(".github/workflows/*.yml"))
BARE_MACHINE = "scripts/bare_machine.sh "
INSTALLERS = ("python -m pip install ", "uv pip install ", "scripts/debian.sh ")

pytestmark = pytest.mark.skipif(not WORKFLOWS, reason="the sdist has no workflows")
needs_posix = skip_on_windows("the Makefile assumes POSIX")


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
    command = [require_program("make"), *arguments]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout


@needs_posix
@pytest.mark.parametrize("command", list_commands())
def test_step_calls_something_that_exists(command):
    program, *arguments = shlex.split(command.removeprefix(BARE_MACHINE))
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
        assert "test-servers" in words


@pytest.mark.parametrize("path", WORKFLOWS, ids=lambda path: path.name)
def test_slow_tests_get_their_tools(path):
    for job in read_jobs(path).values():
        actions = [step.get("uses", "").partition("@")[0] for step in job.get("steps", [])]
        for words in (command.split() for command in iter_commands([job]) if "steps" in job):
            if {"test-slow", "test-all"} & set(words):
                assert "test-tools" in words
            if {"test-tools", "test-servers"} & set(words):
                assert "mamba-org/setup-micromamba" in actions


@needs_posix
@needs_program("bash")
def test_bare_machine_has_an_empty_home_and_no_optional_program(tmp_path, monkeypatch):
    (tmp_path / "ffprobe").symlink_to(sys.executable)
    (tmp_path / "python3").symlink_to(sys.executable)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    code = "import os, shutil; print(shutil.which('ffprobe'), os.listdir(os.environ['HOME']), os.getenv('HF_HOME'))"
    output = subprocess.check_output([ROOT / BARE_MACHINE.strip(), "python3", "-c", code], text=True)
    assert output == "None [] None\n"


@needs_posix
def test_release_needs_the_version_of_its_tag():
    assert "test -f dist/video_features-1.2.3.tar.gz" in make("--dry-run", "dist", "TAG=v1.2.3")


@pytest.mark.parametrize("dockerfile", ["Dockerfile", "Dockerfile.cuda"])
def test_build_context_has_what_is_copied(dockerfile):
    included = re.findall(r"^!(.+)", (ROOT / ".dockerignore").read_text(), re.MULTILINE)
    lines = re.findall(r"^COPY (?!--from)(.+) \S+$", (ROOT / dockerfile).read_text(), re.MULTILINE)
    assert sorted(" ".join(lines).split()) == sorted(included)
