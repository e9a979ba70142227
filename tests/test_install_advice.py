"""The advice for a missing extra installs into the running environment, and never looks up our name in an index."""

import importlib.metadata
import shlex
import shutil
import subprocess
import sys
from pathlib import Path
from unittest import mock

import pytest

from video_features import SettingsError, _installation, load
from video_features.cli.demo import demo_videos
from video_features.errors import missing_extra_message

PYTHON = "/tools/my env/bin/python"
PIP = [PYTHON, "-m", "pip", "install"]
UV = ["uv", "pip", "install", "--python", PYTHON]
METADATA = """\
Name: video_features
Version: 1
Requires-Dist: numpy
Requires-Dist: uvicorn>=0.30; extra == 'view'
Requires-Dist: ancient; python_version < '3' and extra == 'view'
Requires-Dist: fsspec[s3]; extra == 'demo'
Requires-Dist: video-features[view]; extra == 'demo'
"""


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Return a function that simulates an installation in site-packages. `programs` are those on the PATH."""

    def simulate(installer="pip", programs=(), has_pip=True):
        (tmp_path / "METADATA").write_text(METADATA)
        (tmp_path / "INSTALLER").write_text(f"{installer}\n")
        monkeypatch.setattr(importlib.metadata, "distribution", lambda _: importlib.metadata.PathDistribution(tmp_path))
        monkeypatch.setattr(_installation, "PACKAGE_FOLDER", tmp_path / "site-packages/video_features")
        monkeypatch.setattr(sys, "executable", PYTHON)
        monkeypatch.setattr(shutil, "which", {Path(path).name: path for path in programs}.get)
        monkeypatch.setitem(sys.modules, "pip", pytest if has_pip else None)  # any module will do

    return simulate


def list_commands(extra):
    return [shlex.split(command) for command in missing_extra_message("it", extra).split("`")[1::2]]


@pytest.mark.parametrize(
    ("installer", "programs", "has_pip", "expected"),
    [
        ("pip", [PYTHON], True, ["python", "-m", "pip", "install"]),
        ("pip", ["/usr/bin/python", "/usr/bin/uv"], True, PIP),
        ("uv", ["/usr/bin/pip", "/usr/bin/uv"], False, UV),
        ("uv", ["/usr/bin/uv"], True, UV),
        ("uv", [], True, PIP),
    ],
)
def test_command_installs_the_requirements_here(install, installer, programs, has_pip, expected):
    install(installer, programs, has_pip)
    assert list_commands("demo") == [[*expected, "fsspec[s3]", "uvicorn>=0.30"]]


def test_pip_is_added_first_if_there_is_no_installer(install):
    install("uv", has_pip=False)
    assert list_commands("view") == [[PYTHON, "-m", "ensurepip"], [*PIP, "uvicorn>=0.30"]]


def test_editable_install_stays_editable(install, tmp_path, monkeypatch):
    install()
    (tmp_path / "pyproject.toml").touch()
    monkeypatch.setattr(_installation, "PACKAGE_FOLDER", tmp_path / "src/video_features")
    assert list_commands("view") == [[*PIP, "-e", f"{tmp_path}[view]"]]


def test_extra_without_metadata_is_installed_from_a_clone(install):
    install()
    assert list_commands("xlsx") == [[*PIP, ".[xlsx]"]]


@pytest.mark.parametrize("program", [r"C:\env\python.exe", r'"C:\my env\python.exe"'])
def test_quoting_on_windows(install, program):
    install()
    with mock.patch.multiple(sys, platform="win32", executable=program.strip('"')):
        advice = _installation.suggest_install("pillow>=11.3")
    assert advice == f'run `{program} -m pip install "pillow>=11.3"`'


@pytest.mark.parametrize(("programs", "expected"), [(["uv"], [UV]), ([], [])])
def test_demo_downloads_with_uv_if_there_is_no_pip(install, tmp_path, monkeypatch, programs, expected):
    install("uv", programs, has_pip=False)
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.setattr(demo_videos, "VIDEO_PACKAGE", "other")
    with mock.patch.object(subprocess, "run") as run:
        demo_videos.ensure_videos(tmp_path)
    assert [call.args[0][: len(UV)] for call in run.call_args_list] == expected


def test_long_command_stays_whole_inside_another_error(install, tmp_path, monkeypatch):
    install()
    monkeypatch.setattr(sys, "executable", "/folder" * 50 + "/python")
    monkeypatch.setattr(sys, "path", [*sys.path])
    file = tmp_path / "model.py"
    file.write_text("from video_features.errors import *\nraise SettingsError(missing_extra_message('it', 'view'))")
    with pytest.raises(SettingsError, match=r"model\.py, line 2") as raised:
        load(file)
    assert shlex.split(str(raised.value).split("`")[1]) == [sys.executable, "-m", "pip", "install", "uvicorn>=0.30"]
