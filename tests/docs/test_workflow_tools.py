"""The files of "Workflow tools", run by the real Snakemake, make and DVC. `make test-tools` installs the tools."""

import hashlib
import json
import os
import re
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

from support.media.media_files import gray_frames, write_video
from support.outputs.tracked_projects import copy_project
from support.platforms import skip_on_windows
from support.programs import needs_program, require_program
from video_features import extract, iter_features

pytestmark = [pytest.mark.slow, skip_on_windows("the rules are for a POSIX shell")]

ROOT = Path(__file__).parents[2]
PROGRAMS = ROOT / ".venv-workflows/bin"


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "project" / "videos").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "project")
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    monkeypatch.setenv("DVC_NO_ANALYTICS", "1")
    monkeypatch.setenv("DVC_SITE_CACHE_DIR", str(tmp_path / "dvc-site"))
    monkeypatch.setenv("DVC_GLOBAL_CONFIG_DIR", str(tmp_path / "config/dvc"))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    write("a", 5)


def save_file(name: str) -> None:
    """Save a file of the guide, with a feature that needs no weights in place of CLIP."""
    guide = (ROOT / "docs/workflows.md").read_text(encoding="utf-8")
    (text,) = re.findall(rf"as `{name}`.*?```\w+\n(.*?)```", guide, flags=re.DOTALL)
    Path(name).write_text(text.replace("clip/ViT-B_32", "quality").replace("clip", "quality").replace(" --fps 1", ""))


def run(*command: object) -> str:
    environment = {name: value for name, value in os.environ.items() if name not in ("MAKEFLAGS", "MAKELEVEL")}
    result = subprocess.run(list(map(str, command)), capture_output=True, text=True, env=environment, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def write(name: str, num_frames: int) -> None:
    path = Path(f"videos/{name}.mp4")
    path.unlink(missing_ok=True)  # it may be a link into DVC's cache
    write_video(path, gray_frames(num_frames))


def assert_rows_are_fresh() -> None:
    saved = sorted(iter_features("features"), key=lambda features: features.name)
    fresh = sorted(extract("videos", "quality").run().features, key=lambda features: features.name)
    assert [features.name for features in saved] == sorted(path.stem for path in Path("videos").iterdir())
    for one, other in zip(saved, fresh, strict=True):
        np.testing.assert_array_equal(one.start_seconds, other.start_seconds)
        np.testing.assert_array_equal(one.embeddings, other.embeddings)


def add_replace_and_copy(*command: object) -> None:
    for name, num_frames in [("a", 5), ("b", 10), ("a", 30)]:
        write(name, num_frames)
        run(*command)
        assert_rows_are_fresh()
    copy_project(Path.cwd(), Path("../copy"), keeps_original=True)
    os.chdir("../copy")
    Path("videos/a.mp4").touch()
    write("b", 35)
    run(*command)
    assert_rows_are_fresh()


@pytest.mark.long
def test_snakemake() -> None:
    snakemake = require_program("snakemake", PROGRAMS)
    save_file("Snakefile")
    add_replace_and_copy(snakemake, "--cores", "2")


@pytest.mark.long
@needs_program("make")
def test_make() -> None:
    save_file("Makefile")
    add_replace_and_copy("make")
    run("make", "--question")  # fails unless everything is up to date


@pytest.mark.long
@needs_program("git")
def test_dvc(tmp_path: Path) -> None:
    dvc = require_program("dvc", PROGRAMS)

    def reproduce() -> None:
        run(dvc, "repro")
        assert_rows_are_fresh()
        assert json.loads(run(dvc, "status", "--json")) == {}
        cached = [path for path in Path(".dvc/cache/files/md5").glob("*/*") if path.suffix != ".dir"]
        assert cached
        for path in cached:
            assert hashlib.md5(path.read_bytes()).hexdigest() == path.parent.name + path.name

    global_config = tmp_path / "config/dvc/config"
    global_config.parent.mkdir(parents=True)
    global_config.write_text("[core]\nanalytics = false\ncheck_update = false\n")
    run("git", "init", "--quiet")
    run(dvc, "init", "--quiet")
    Path(".dvc/config").write_text(
        f"[core]\nremote = store\n[cache]\ntype = symlink\n['remote \"store\"']\nurl = {tmp_path / 'remote'}\n"
    )
    save_file("dvc.yaml")
    Path(".gitignore").write_text("outcomes.jsonl\n.video_features/\n")
    run(dvc, "add", "videos")
    reproduce()
    unchanged = {path: path.read_bytes() for path in Path("features/quality").iterdir()}
    write("b", 10)
    reproduce()
    assert unchanged and unchanged == {path: path.read_bytes() for path in unchanged}
    write("a", 30)
    reproduce()

    run(dvc, "push")
    run("git", "add", "--all")
    run("git", "-c", "user.name=Test", "-c", "user.email=test@example.com", "commit", "--quiet", "--message=Features")
    run("git", "clone", "--quiet", ".", tmp_path / "clone")
    os.chdir(tmp_path / "clone")
    run(dvc, "pull")
    assert_rows_are_fresh()
    write("b", 35)
    reproduce()
