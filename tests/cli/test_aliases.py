"""The short spellings of options select the same settings as the long ones."""

from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from support.media.media_files import gray_frames, write_video
from video_features import iter_features
from video_features.cli.main import cli

MODEL = "tf_efficientnet_lite0"


def invoke(*arguments: object) -> Result:
    return CliRunner().invoke(cli, [str(argument) for argument in arguments])


@pytest.fixture
def video(tmp_path: Path) -> Path:
    return write_video(tmp_path / "grey.mp4", gray_frames(10))


@pytest.mark.slow
def test_outputs_of_the_short_options_count_as_done_for_the_long_ones(video: Path, tmp_path: Path) -> None:
    out, listing = tmp_path / "out", tmp_path / "list.txt"
    listing.write_text(f"{video}\n")
    short = ["--from-list", listing, "-o", out, "--model", MODEL, "--timm.fps", 5, "--colors", "tagged"]
    result = invoke("extract", "timm", *short, "--format", "pickle")
    assert result.exit_code == 0, result.output
    assert (out / "timm" / MODEL / "grey_timm.pkl").is_file()
    assert [len(features.values["timm"]) for features in iter_features(out)] == [2]
    long = ["--from-list", listing, "--output", out, "--model", MODEL, "--fps", 5]
    result = invoke("extract", "timm", *long, "--colors", "tagged", "--format", "save_pickle")
    assert result.exit_code == 0 and result.output.startswith("skipped: ")


def test_model_option_sets_the_setting_that_selects_the_model(video: Path) -> None:
    assert "kitti" in invoke("extract", "raft", video, "--model", "kiti", "--dry-run").stderr


def test_config_file_takes_the_name_of_an_option(tmp_path: Path) -> None:
    (file := tmp_path / "run.yaml").write_text("feature: s3d\nformat: 1\n")
    assert "unknown format '1'" in invoke("extract", "--config", file, "a.mp4").stderr
