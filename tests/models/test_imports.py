"""Families import neither PyTorch nor their model libraries once the models' metadata is cached."""

import json
import os
import pkgutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from torchvision.models.optical_flow import Raft_Large_Weights, Raft_Small_Weights
from torchvision.models.video import R2Plus1D_18_Weights

from support.models.family_cases import FAMILIES
from video_features import models
from video_features.models import r21d, raft

pytestmark = pytest.mark.slow

LIBRARIES = {"torch", "torchvision", "timm", "open_clip"}
# Each family's model, with all of its streams
BUILT = {
    name: {key: value for key, value in family.variants[0].settings.items() if key in ("model_name", "post_process")}
    for name, family in FAMILIES.items()
    if family.variants and name != "videomae_v2"  # its labels need a download
}
BUILD = """
import json, sys
from video_features.models import registry
results = {}
for name, settings in json.loads(sys.argv[1]).items():
    family = registry.family(name)
    streams = []
    for predict in (False, True):
        for stream in family.build(family.Settings(**settings), predict=predict).streams:
            shape = stream.output_shape if isinstance(stream.output_shape, tuple) else stream.output_shape(256, 256)
            streams.append([stream.key, stream.weights.source, shape, stream.labels])
    results[name] = [streams, sorted({"torch", "torchvision", "timm", "open_clip"} & set(sys.modules))]
print(json.dumps(results))
"""


def run_python(code: str, *arguments: str, home: Path) -> Any:
    environment = {**os.environ, "TORCH_HOME": str(home)}
    command = [sys.executable, "-c", code, *arguments]
    return json.loads(subprocess.check_output(command, env=environment, text=True))


def test_importing_families_imports_no_model_library(tmp_path: Path) -> None:
    names = [f"video_features.models.{module.name}" for module in pkgutil.iter_modules(models.__path__)]
    code = f"import json, sys, {', '.join(names)}\nprint(json.dumps([sorted(sys.modules)]))"
    (modules,) = run_python(code, home=tmp_path)
    assert set(names) <= set(modules) and not LIBRARIES & set(modules)


@pytest.mark.long
def test_second_build_imports_no_model_library(tmp_path: Path) -> None:
    ordered = {"timm": BUILT["timm"], **BUILT}  # timm's names are not cached once open_clip has imported timm
    first, again = (run_python(BUILD, json.dumps(ordered), home=tmp_path) for _ in range(2))
    assert first.keys() == again.keys() == BUILT.keys()
    for name, (streams, libraries) in again.items():
        assert streams == first[name][0] and len(streams) >= 2 and not libraries, name
    assert "torchvision" in first["resnet"][1]


def test_urls_match_torchvision() -> None:
    large, small = Raft_Large_Weights, Raft_Small_Weights
    assert {
        "sintel": large.C_T_SKHT_V1.url,
        "kitti": large.C_T_SKHT_K_V1.url,
        "things": large.C_T_V1.url,
        "sintel_v2": large.C_T_SKHT_V2.url,
        "kitti_v2": large.C_T_SKHT_K_V2.url,
        "things_v2": large.C_T_V2.url,
        "raft_small": small.C_T_V1.url,
        "raft_small_v2": small.C_T_V2.url,
    } == raft.URLS
    assert r21d.VARIANTS["r2plus1d_18_16_kinetics"].url == R2Plus1D_18_Weights.KINETICS400_V1.url
