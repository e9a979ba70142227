"""A program that uses only current names runs the source as it is written."""

from __future__ import annotations

import importlib
import inspect
import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from video_features._compat.aliases import ADAPTERS
from video_features.models import registry

# In a new process, so that every thread is traced from its start.
TRACED_RUN = """
import json, sys, threading
import timm
import video_features

called = set()

def trace(frame, event, argument):
    module = frame.f_globals.get("__name__", "")
    if module.startswith("video_features.") and module not in called and not is_importing(frame):
        called.add(module)

def is_importing(frame):
    while frame is not None and "importlib._bootstrap" not in frame.f_code.co_filename:
        frame = frame.f_back
    return frame is not None

threading.settrace(trace)
sys.settrace(trace)
video, folder = sys.argv[1:]
settings = {"model": "tf_efficientnet_lite0", "fps": 1, "device": "cpu", "runtime": "torch"}
video_features.load("timm", **settings).extract(video)
list(video_features.extract(video, "timm", output=folder, **settings))
video_features.status(folder)
video_features.table(folder)
sys.settrace(None)
print(json.dumps(list(called)))
"""


@pytest.mark.slow
def test_run_calls_only_the_import_hook_and_the_decorators(carphone: Path, tmp_path: Path) -> None:
    called = json.loads(subprocess.check_output([sys.executable, "-c", TRACED_RUN, carphone, tmp_path]))
    assert "video_features.extraction.preprocessing.resizing" in called  # in another thread
    assert {module.rpartition(".")[2] for module in called if "._compat." in module} <= {"aliases"}
    assert "video_features.models._legacy_plugins" not in called


def is_from_an_adapter(member: Any) -> bool:
    function = getattr(member, "__func__", None) or getattr(member, "fget", member)
    if not inspect.isfunction(function):
        return False
    file = Path(function.__code__.co_filename)
    return file.parent.name == "_compat"


@pytest.mark.parametrize("name", ADAPTERS)
def test_adapters_replace_no_definition(name: str) -> None:
    module = importlib.import_module(f"video_features.{name}")
    classes = [member for member in vars(module).values() if inspect.isclass(member)]
    for owner in (module, *classes):
        for attribute, member in vars(owner).items():
            if is_from_an_adapter(member):
                assert f"def {attribute}(" not in inspect.getsource(owner)


def test_built_in_families_take_predict() -> None:
    for name in registry._builtin_modules():
        assert "predict" in inspect.signature(registry.family(name)).parameters
