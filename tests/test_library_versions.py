"""With a library outside its declared range, work succeeds, or its failure names that library."""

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
from video_features.errors import add_version_hints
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


def test_a_failure_names_only_the_library_that_it_uses(replace_versions, monkeypatch):
    replace_versions({"fsspec": "2023.6.0", "transformers": "4.57.6", "click": "8.1.7"})
    monkeypatch.delattr("fsspec.url_to_fs")
    with pytest.raises(video_features.OutputError) as raised:
        video_features.load_features("memory://features")
    for text in (str(raised.value), run_cli("status", "memory://features").output):
        assert "fsspec 2023.6.0 is installed" in text and "needs fsspec[http,s3]>=" in text
        assert text.count("pip install") == 1


def test_our_verdict_on_a_checkpoint_names_the_library(replace_versions, tmp_path):
    replace_versions({"transformers": "5.15.0"})
    with pytest.raises(video_features.SettingsError, match=r"transformers 5\.15\.0 is installed"):
        video_features.load("hf_video", model=str(tmp_path))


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


def test_a_failed_download_or_a_bug_in_a_script_blames_no_library(replace_versions, monkeypatch):
    replace_versions({"transformers": "5.15.0", "numpy": "1.24.4"})
    monkeypatch.setenv("HF_HUB_OFFLINE", "1")
    monkeypatch.setattr("huggingface_hub.constants.HF_HUB_OFFLINE", True)
    with pytest.raises(video_features.WeightsError) as raised:
        video_features.load("hf_image", model="nobody/nothing")
    assert "is installed" not in str(raised.value)
    with pytest.raises(KeyError) as raised:
        exec("{}['typo']", {"__name__": "__main__", "np": np})
    assert add_version_hints(raised.value) == []


def test_only_pyav_warns_and_only_once(replace_versions, caplog):
    replace_versions({"av": "15.1.0", "numpy": "1.24.4"})
    for _ in range(2):
        assert len(video_features.load("quality").extract(FRAMES, source_fps=5)) == 5
    record = caplog.records[0]
    from_worker = LogMessage(record.name, logging.WARNING, get_record_message(record))
    LogRelay().log("worker", pickle.loads(pickle.dumps(from_worker)))
    assert_warnings(get_warnings(caplog), "av 15.1.0 is installed")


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
    (line,) = run.stderr.splitlines()
    assert "click 7.0 is installed" in line
