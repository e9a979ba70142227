"""Destinations are called `output`, and the released keywords, options and fields still work."""

import json
import pickle
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from click.testing import CliRunner

from support.outputs.viewer_run import write_features
from video_features import Pair, classify, compare, find_duplicates, read_segment_table, search, table
from video_features.cli.main import cli


@pytest.fixture(autouse=True)
def saved_outputs(tmp_path, monkeypatch):
    """Three videos, of which b is a copy of a."""
    monkeypatch.chdir(tmp_path)
    for name, seed in zip("abc", (0, 0, 1), strict=True):
        vectors = np.random.default_rng(seed).normal(size=(8, 16)).astype(np.float32)
        write_features(Path("run"), tmp_path / f"{name}.mp4", "net", vectors, seconds=8)


def test_table_returns_what_it_saves_except_with_the_released_keyword():
    assert len(table(folder="run", output="new.csv")) == len(read_segment_table("new.csv")) == 3
    assert table(output_path="run", save_to="old.csv") is None
    assert Path("old.csv").read_bytes() == Path("new.csv").read_bytes()


def test_released_keywords():
    assert len(search(output_path="run", like="a@1", top=2, save_to="hits.csv")) == 2 and Path("hits.csv").exists()
    assert find_duplicates(output_path="run", threshold=0.9, with_flat=True, save_to="lists").files
    assert list(compare("run", scores="consistency", save_summary="run.npz").scores) == ["consistency"]
    assert Path("run.npz").exists()
    for function in (classify, compare, find_duplicates, search, table):
        assert pickle.loads(pickle.dumps(function)) is function


@pytest.mark.parametrize(
    ("command", "released", "name"),
    [
        ("search run --like a@1 --pad 1", "--save", "x.csv"),
        ("table run", "--save", "x.csv"),
        ("duplicates run --threshold 0.9 --with-flat", "--save-to", "x"),
        ("compare run --scores consistency", "--save-summary", "x.npz"),
    ],
)
def test_released_options_work_but_are_not_listed(command, released, name):
    for option, destination in ((released, f"old_{name}"), ("-o", f"new_{name}")):
        assert CliRunner().invoke(cli, f"{command} {option} {destination}").exit_code == 0
        assert Path(destination).exists()
    assert released not in CliRunner().invoke(cli, [command.split()[0], "--help"]).stdout


def test_released_fields_of_a_pair():
    fields = {"video": "b", "start": 0, "end": 1, "twin": "a", "twin_start": 2, "twin_end": 3}
    fields |= {"similarity": 1, "group": 0}
    pair = Pair(**fields)
    assert pair == Pair("b", 0, 1, "a", 2, 3, 1, 0)
    assert (pair.path, pair.match_path, pair.match_end_seconds) == ("b", "a", 3)
    assert {name: getattr(pair, name) for name in fields} == pair.to_columns() == fields
    assert replace(pair, twin="c") == replace(pair, match_path="c") != pair
    legacy = object.__new__(Pair)
    vars(legacy).update(fields)
    assert pickle.loads(pickle.dumps(legacy)) == pair


def test_duplicates_prints_json_and_logs_each_warning_once(caplog):
    result = json.loads(CliRunner().invoke(cli, "duplicates run --threshold 0.9 --json").stdout)
    (pair,) = result["pairs"]
    assert (Path(pair["path"]).stem, Path(pair["match_path"]).stem, pair["end_seconds"]) == ("b", "a", 8)
    assert [Path(video["path"]).stem for video in result["keep"]] == ["a", "c"]
    assert [caplog.messages.count(warning) for warning in result["warnings"]] == [1]  # the model cannot be loaded
