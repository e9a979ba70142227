"""Readers select a model's outputs by its file, which they do not run."""

from pathlib import Path

import numpy as np
import pytest

import video_features as vf
from support.outputs.viewer_run import write_features

SOURCE = """
raise SystemExit("the file was run")
NAME = "tint"

class Tint(VideoModel):
    name: str = NAME

class Inherited(Tint): ...

class Computed(Tint):
    name = NAME + "2"

class Unused(VideoModel):
    name = "unused"
"""


@pytest.fixture(autouse=True)
def saved(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("net.py").write_text(SOURCE)
    Path("broken.py").write_text("class")
    for feature in ("tint", "net"):
        for name in "ab":
            write_features(Path("out"), tmp_path / f"{name}.mp4", feature, np.eye(len(feature), dtype=np.float32))


@pytest.mark.parametrize("name", ["net.py", "./net.py:Tint", "net.py:tint", "net.py:Inherited"])
def test_file_selects_the_name_that_it_declares(name):
    assert vf.open_index("out").load("a", name).feature == "tint"
    assert vf.load_features("out", video="a", feature=name).feature == "tint"
    assert [features.feature for features in vf.iter_features("out", name)] == ["tint", "tint"]
    assert vf.stack_features("out", feature=name, per="video").embeddings.shape == (2, 4)
    assert vf.classify("out", path_pattern="{label}.mp4", feature=name).feature == "tint"


@pytest.mark.parametrize("name", ["net.py:Computed", "net.py:Unused", "tint.py", "broken.py"])
def test_name_is_not_guessed(name):
    with pytest.raises(vf.OutputError, match="only of net, tint"):
        vf.open_index("out").load("a", name)
