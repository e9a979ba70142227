"""`against`, `prefer` and shots: each letter stands for a unit vector that lasts one second."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest
from click.testing import CliRunner

from support.outputs.viewer_run import write_features
from video_features import OutputError, SettingsError, find_duplicates, read_list
from video_features.cli.main import cli

PER_SHOT = {"per": "shot", "segments": "shots"}


@pytest.fixture(autouse=True)
def here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def write(output: str, videos: dict[str, str], feature: str = "net", dim: int = 128, **more: Any) -> None:
    for name, letters in videos.items():
        embeddings = np.eye(dim, dtype=np.float32)[list(letters.encode())]
        write_features(
            Path(output), Path(f"{name}.mp4").resolve(), feature, embeddings, seconds=len(embeddings), **more
        )


def find_pairs(output: str, **options: Any) -> set[str]:
    return {
        f"{Path(pair.path).stem} {pair.start_seconds:g}-{pair.end_seconds:g} "
        f"{Path(pair.match_path).stem} {pair.match_start_seconds:g}"
        for pair in find_duplicates(output, 0.9, with_flat=True, **options).pairs
    }


def test_against_reports_only_pairs_across_the_sets() -> None:
    write("train", {"film": "abcdefgh", "film2": "ABCD", "film3": "ABCD", "clip": "rst"})
    write("test", {"excerpt": "cde", "excerpt2": "cde", "long": "pqrstuvw", "own": "XYZ", "own2": "XYZ"})
    write("test", {"excerpt": "0"}, "other")  # the model that both have is used
    assert find_pairs("test", against="train") == {"excerpt 0-3 film 2", "excerpt2 0-3 film 2", "long 2-5 clip 0"}
    arguments = ["duplicates", "test", "--against", "train", "--with-flat"]
    assert CliRunner().invoke(cli, arguments).stdout.endswith("test --against train --with-flat --threshold COSINE\n")
    assert "5 videos against 4 videos" in CliRunner().invoke(cli, [*arguments, "--threshold", "0.9"]).stdout
    assert {Path(video.path).stem for video in read_list("test/duplicates/against/keep.csv")} == {"own", "own2"}


@pytest.mark.slow
def test_copies_within_a_set_do_not_hide_a_leak() -> None:
    write("train", {"source": "a"})
    write("test", {f"copy{number}": "a" for number in range(500)})
    assert len(find_pairs("test", against="train")) == 500


@pytest.mark.parametrize(
    ("other", "words"),
    [
        ({"feature": "next"}, r"their feature \(net and next\)"),
        ({"model": "large"}, r"their model_name \(the default and large\)"),
        ({"weights": {"net": {"sha256": "b" * 64}}}, "weights of net"),
        ({"settings": PER_SHOT}, r"their per \(the default and shot\)"),
        ({"settings": {"extraction_fps": 1}}, "test/net and train/net differ in their extraction_fps"),
        ({"dim": 200}, "dimension: 128 in test, 200 in train"),
    ],
)
def test_sets_must_be_comparable(other: dict[str, Any], words: str) -> None:
    write("test", {"a": "abc"})
    write("train", {"b": "abc"}, **other)
    with pytest.raises(OutputError, match=words):
        find_duplicates("test", against="train")


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"against": "."}, "share outputs"),
        ({"against": "out", "prefer": "raw"}, "prefer does not apply with against="),
        ({"prefer": "ra"}, "none of the extracted videos is in this folder"),
    ],
)
def test_invalid_options_are_rejected(options: dict[str, Any], words: str) -> None:
    write("out", {"raw/a": "abc"})
    with pytest.raises(SettingsError, match=words):
        find_duplicates("out", **options)


def test_preferred_folder_is_kept() -> None:
    write("out", {"web/a": "abcde"}, width=640, height=480)
    write("out", {"raw/2024/b": "abcde", "old/c": "abcde"}, width=320, height=240)
    assert find_pairs("out") == {"b 0-5 a 0", "c 0-5 a 0"}
    assert find_pairs("out", prefer="raw") == {"a 0-5 b 0", "c 0-5 b 0"}
    assert find_pairs("out", prefer=["old", Path("raw")]) == {"a 0-5 c 0", "b 0-5 c 0"}


def test_preferred_excerpt_does_not_replace_the_full_video() -> None:
    write("out", {"web/full": "abcdefgh", "raw/excerpt": "cde"})
    assert find_pairs("out", prefer="raw") == set()


def test_per_shot_outputs_are_compared_shot_by_shot() -> None:
    write("out", {"film": "abcada", "trailer": "dxby", "copy": "cb", "other": "z"}, settings=PER_SHOT)
    expected = {"trailer 0-1 film 4", "trailer 2-3 film 1", "copy 0-1 film 2", "copy 1-2 film 1"}
    assert find_pairs("out") == expected, "in any order, but not within one video"
    found = find_duplicates("out", 0.9, with_flat=True, output="lists")
    kept = {(Path(video.path).stem, video.start_seconds, video.end_seconds) for video in read_list("lists/keep.csv")}
    assert found.shots == 13
    assert kept == {("film", None, None), ("other", None, None), ("trailer", 1, 2), ("trailer", 3, 4)}
    write("test", {"long": "uvwbxuvw"}, settings=PER_SHOT)
    assert {pair.split()[1] for pair in find_pairs("test", against="out")} == {"3-4", "4-5"}
