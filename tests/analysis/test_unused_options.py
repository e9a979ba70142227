"""An option of an analysis that cannot apply causes a warning, in the command and in the function."""

from pathlib import Path

import numpy as np
import pytest

from support.outputs.metric_sets import write_run
from support.running import check_line
from support.warning_lists import get_warnings
from video_features import classify


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_run(Path("out"), np.random.default_rng(0).normal(size=(6, 4, 2)).astype(np.float32))
    rows = [f"/videos/v{k}.mp4,{'ab'[k % 2]},{'train' if k < 4 else 'test'}\n" for k in range(6)]
    Path("labels.csv").write_text("".join(["path,label,split\n", *rows]))


def list_unused(caplog):
    return [text.split()[0] for text in get_warnings(caplog) if "has no effect" in text]


@pytest.mark.sample(quick=4)
@pytest.mark.parametrize(
    ("line", "unused"),
    [
        ("classify out --labels labels.csv", []),
        ("classify out --labels labels.csv --neighbors 5", ["neighbors"]),
        ("classify out --labels labels.csv --neighbors 3 --method knn --folds 2", []),
        ("classify out --labels labels.csv --split-column split", []),
        ("classify out --labels labels.csv --split-column split --folds 2", ["folds"]),
        ("compare out out --metrics fd --ddof 0", []),
        ("compare out out --metrics fd --sample-rows 10", ["sample_rows"]),
        ("compare out out --metrics kd --sample-rows 10 --ddof 0", ["ddof"]),
        ("table out", []),
        ("table out --source-fps 25 --no-precut", ["source_fps", "precut"]),
    ],
)
def test_commands(line, unused, caplog):
    check_line(line)
    assert list_unused(caplog) == unused


def test_function(caplog):
    classify("out", "labels.csv", neighbors=5, save_classifier="c.safetensors")
    assert list_unused(caplog) == ["neighbors"]
    caplog.clear()
    classify("out", classifier="c.safetensors")
    assert list_unused(caplog) == []
    classify("out", classifier="c.safetensors", method="knn", video_root="videos")
    assert list_unused(caplog) == ["method", "video_root"]
