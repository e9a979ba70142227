"""With a library outside its declared range, work continues with one warning, and errors do not blame it."""

import importlib.metadata
import logging
import os
import pickle
import subprocess
import sys

import numpy as np
import pytest
from packaging.requirements import Requirement

import video_features
from support.running import extract_all, run_cli
from support.warning_lists import assert_warnings, get_warnings
from video_features._installation import (
    COMPARISONS,
    PROJECT,
    UNLISTED_EXTRAS,
    is_in_range,
    list_requirements,
    read_supported_ranges,
)
from video_features._utils.logs import get_record_message
from video_features.runner.engines.channel import LogMessage, LogRelay
from video_features.runtimes.base import Placement
from video_features.runtimes.devices import CPU
from video_features.runtimes.model_runner import resolve_runtime

FRAMES = np.zeros((5, 64, 64, 3), np.uint8)


@pytest.mark.parametrize(
    ("version", "bounds", "expected"),
    [
        ("2.6.0a0+nv", ">=2.6", True),
        ("2.10.0+cpu", ">=2.6", True),
        ("2.5.1", ">=2.6", False),
        ("1.26", ">=1.26.1", False),
        ("3", ">=3.0", True),
        ("19.9", "<20,>=17.1", True),
        ("20.0.0rc1", "<20,>=17.1", False),
        ("19.0.1", "!=19.0.*,<20", False),
        ("19.1.0", "!=19.0.*,<20", True),
        ("0.0.0", ">=1", True),
        ("unknown", ">=1", True),
    ],
)
def test_only_release_numbers_are_compared(version, bounds, expected):
    assert is_in_range(version, bounds) == expected


def test_ranges_agree_with_packaging():
    expected = {}
    for extra in {"", *importlib.metadata.metadata(PROJECT).get_all("Provides-Extra")} - set(UNLISTED_EXTRAS):
        for requirement in list_requirements(PROJECT, extra):
            expected.setdefault(requirement.name, set()).update(requirement.specifier)
    assert {"av", "transformers"} <= expected.keys()
    for package, bounds in expected.items():
        assert set(Requirement(package + read_supported_ranges()[package]).specifier) == bounds
        assert {bound.operator for bound in bounds} <= COMPARISONS.keys()


def test_a_failure_is_not_blamed_on_a_library(replace_versions, monkeypatch, caplog):
    replace_versions({"fsspec": "2023.6.0"})
    monkeypatch.delattr("fsspec.url_to_fs")
    with pytest.raises(video_features.OutputError) as raised:
        video_features.load_features("memory://features")
    assert "2023.6.0" not in str(raised.value) + run_cli("status", "memory://features").output.splitlines()[-1]
    assert_warnings(get_warnings(caplog), "fsspec 2023.6.0 is installed, but video_features needs fsspec[http,s3]>=")


def test_a_library_that_is_not_imported_causes_no_warning(replace_versions, monkeypatch, caplog):
    replace_versions({"openpyxl": "2.0"})
    monkeypatch.delitem(sys.modules, "openpyxl", raising=False)
    video_features.load("quality")
    assert_warnings(get_warnings(caplog))


def test_a_library_that_cannot_be_imported_is_named(replace_versions, monkeypatch, tmp_path, caplog):
    replace_versions({"openpyxl": "2.0"})
    (tmp_path / "openpyxl.py").write_text("import numpy; numpy.float")
    (tmp_path / "a.xlsx").write_bytes(b"PK\x03\x04")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.delitem(sys.modules, "openpyxl", raising=False)
    with pytest.raises(video_features.SettingsError):
        video_features.read_list(tmp_path / "a.xlsx")
    assert_warnings(get_warnings(caplog), "openpyxl 2.0 is installed")


@pytest.mark.long
@pytest.mark.slow
def test_a_library_that_only_a_worker_imports_is_named_once(tmp_path):
    (tmp_path / "opencv_python-3.4.0.dist-info").mkdir()
    (tmp_path / "opencv_python-3.4.0.dist-info/METADATA").write_text("Name: opencv-python\nVersion: 3.4.0\n")
    for name in "ab":
        np.save(tmp_path / f"{name}.npy", FRAMES + ord(name))
    command = [sys.executable, "-m", "video_features", "extract", "quality", "a.npy", "b.npy", "--source-fps", "5"]
    environment = os.environ | {"PYTHONPATH": str(tmp_path)}
    run = subprocess.run([*command, "--workers", "2"], env=environment, cwd=tmp_path, capture_output=True, text=True)
    assert run.returncode == 0 and run.stderr.count("opencv-python 3.4.0 is installed") == 1


def test_another_librarys_error_keeps_its_type(replace_versions, monkeypatch, caplog):
    replace_versions({"opencv-python": "3.4.0"})
    extractor = video_features.load("quality")
    monkeypatch.delattr("cv2.resize")
    with pytest.raises(AttributeError):
        extractor.extract(FRAMES, source_fps=5)
    assert_warnings(get_warnings(caplog), "opencv-python 3.4.0 is installed")


def test_a_missing_video_blames_no_library(replace_versions, tmp_path):
    replace_versions({"av": "15.1.0", "numpy": "1.24.4"})
    (outcome,) = extract_all(tmp_path / "a.mp4", "quality", None)
    assert outcome.reason.endswith("no such file")


def test_each_library_warns_only_once(replace_versions, caplog):
    replace_versions({"av": "15.1.0", "numpy": "1.24.4"})
    for _ in range(2):
        assert len(video_features.load("quality").extract(FRAMES, source_fps=5)) == 5
    record = caplog.records[0]
    from_worker = LogMessage(record.name, logging.WARNING, get_record_message(record))
    LogRelay().log("worker", pickle.loads(pickle.dumps(from_worker)))
    assert_warnings(get_warnings(caplog), "av 15.1.0 is installed", "numpy 1.24.4 is installed")


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_auto_skips_an_old_openvino(replace_versions, caplog):
    replace_versions({"openvino": "2025.4.0"})
    assert resolve_runtime(Placement(CPU, "auto"), warns=True) == "torch"
    assert resolve_runtime(Placement(CPU, "openvino"), warns=True) == "openvino"
    assert_warnings(get_warnings(caplog), "openvino 2025.4.0 is installed")


def test_quality_records_the_imported_opencv_and_resumes_with_another(monkeypatch, tmp_path):
    np.save(tmp_path / "a.npy", FRAMES)
    for version, status in ("4.14.0", "done"), ("5.1.0", "skipped"):
        monkeypatch.setattr("cv2.__version__", version)
        (outcome,) = extract_all(tmp_path / "a.npy", "quality", tmp_path / "out", source_fps=5)
        assert outcome.status == status
    (features,) = video_features.iter_features(tmp_path / "out")
    assert features.record["versions"]["opencv"] == "4.14.0"


def test_doctor_lists_versions_if_the_command_line_cannot_be_imported(tmp_path):
    (tmp_path / "click.py").touch()
    (tmp_path / "click-7.0.dist-info").mkdir()
    (tmp_path / "click-7.0.dist-info/METADATA").write_text("Name: click\nVersion: 7.0\n")
    command = [sys.executable, "-m", "video_features", "doctor"]
    run = subprocess.run(command, env=os.environ | {"PYTHONPATH": str(tmp_path)}, capture_output=True, text=True)
    assert run.returncode == 1 and f"numpy {np.__version__}" in run.stdout
    warning, error = run.stderr.splitlines()
    assert "click 7.0 is installed" in warning and error.startswith("Error: cannot start")
