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


def list_commands():
    jobs = [job for path in WORKFLOWS for job in yaml.safe_load(path.read_bytes())["jobs"].values()]
    commands = {step["run"] for job in jobs for step in job["steps"] if "run" in step}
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


def test_release_waits_for_all_tests():
    jobs = yaml.safe_load((ROOT / ".github/workflows/release.yml").read_bytes())["jobs"]
    assert "make test-all" in [step.get("run") for name in jobs["publish"]["needs"] for step in jobs[name]["steps"]]


@needs_make
def test_release_needs_the_version_of_its_tag():
    assert "test -f dist/video_features-1.2.3.tar.gz" in make("--dry-run", "dist", "TAG=v1.2.3")


@pytest.mark.parametrize("dockerfile", ["Dockerfile", "Dockerfile.cuda"])
def test_build_context_has_what_is_copied(dockerfile):
    included = re.findall(r"^!(.+)", (ROOT / ".dockerignore").read_text(), re.MULTILINE)
    lines = re.findall(r"^COPY (?!--from)(.+) \S+$", (ROOT / dockerfile).read_text(), re.MULTILINE)
    assert sorted(" ".join(lines).split()) == sorted(included)
