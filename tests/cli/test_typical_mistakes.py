"""A newcomer's mistakes get the right hint, and an error calls a setting as the user did."""

import re
from pathlib import Path
from typing import Any

import numpy as np
import pytest

import video_features
from support.media.media_files import gray_frames, write_video
from support.outputs.viewer_run import write_features
from support.running import extract_refused, run_line
from video_features import SettingsError, Video, extract, load
from video_features.cli.runs.extract import USUAL_OPTIONS


@pytest.fixture(autouse=True)
def workspace(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, installed_families: None) -> None:
    monkeypatch.chdir(tmp_path)
    video = write_video(tmp_path / "a.mp4", gray_frames(5))
    write_features(tmp_path / "run", video, "clip", np.eye(2, dtype=np.float32), "ViT-B_32")


def test_the_options_in_the_help_of_extract_exist() -> None:
    general, of_feature = run_line("extract --help").output, run_line("extract resnet -h").output
    for option in USUAL_OPTIONS:
        assert option in general and option in of_feature


# (feature, both names of a setting, an invalid value)
INVALID_VALUES = [
    ("colour", ("fps", "extraction_fps"), "one"),
    ("colour", ("colors", "colours"), "red"),
    ("colour", ("format", "on_extraction"), "gif"),
    ("colour", ("output", "output_path"), "a.mp4"),
    pytest.param("resnet", ("model", "model_name"), "resnet1", marks=pytest.mark.slow),
    ("raft", ("model", "finetuned_on"), "kiti"),
    ("vggish", ("fps", "extraction_fps"), "1"),
]


def list_named(names: tuple[str, str], message: str) -> set[str]:
    return set(names) & set(re.findall(r"\w+", message.replace("--", "").replace("-", "_")))


@pytest.mark.parametrize(("feature", "names", "value"), INVALID_VALUES)
def test_an_error_names_the_keyword_or_option_that_was_written(
    feature: str, names: tuple[str, str], value: str
) -> None:
    for name in names:
        keywords: dict[str, Any] = {name: value}
        with pytest.raises(video_features.VideoFeaturesError) as error:
            extract("a.mp4", feature, **keywords)
        assert list_named(names, str(error.value)) == {name}
    short = min(names, key=len)
    printed = run_line(f"extract {feature} a.mp4 --{short} {value}").output
    assert list_named(names, printed.partition("Error:")[2]) == {short}


@pytest.mark.parametrize("name", ["fps", "extraction_fps"])
def test_sections_config_files_and_main_py_keep_the_spelling_too(name: str) -> None:
    with pytest.raises(SettingsError, match=f"^{name} must be a number"):
        extract("a.mp4", "colour", colour={name: "one"})
    Path("run.yaml").write_text(f"feature: colour\n{name}: one\n")
    assert f"Error: {name} must be a number" in run_line("extract --config run.yaml a.mp4").output
    Path("audio.yaml").write_text(f"feature: vggish\n{name}: 1\n")
    assert f"unknown setting of vggish '{name}'" in run_line("extract --config audio.yaml a.mp4").output
    assert f"Error: {name} must be a number" in run_line(f"feature_type=colour video_paths=a.mp4 {name}=one").output


@pytest.mark.parametrize("name", ["fps", "extraction_fps"])
def test_a_conflict_with_saved_outputs_keeps_the_spelling_too(name: str) -> None:
    extract("a.mp4", "colour", output="out").run(progress=False)
    keywords: dict[str, Any] = {name: 5}
    assert f"({name} was not set and is 5)" in extract_refused("a.mp4", "colour", **keywords)


@pytest.mark.parametrize("function", ["load_features", "open_index"])
def test_readers_take_a_folder(function: str) -> None:
    read = getattr(video_features, function)
    assert read(folder="run")
    with pytest.raises(SettingsError, match=r"^folder.* empty"):
        read(folder="")


@pytest.mark.parametrize(
    ("feature", "name", "in_python", "in_command"),
    [
        ("colour", "frame_rate", "use fps ", "use --fps "),
        ("colour", "num_frames", "use extraction_total ", "use --extraction-total "),
        ("r21d", "num_frames", "use stack_size ", "use --stack-size "),
        ("colour", "output_dir", "use output$", "use --output$"),
        ("colour", "gpu", 'use device="cuda"', "use --device cuda"),
        ("colour", "start", r"Video\(path, start_seconds", "--from-list"),
        ("resnet", "moel", r"did you mean model\?", r"did you mean --model\?"),
    ],
)
def test_usual_names_lead_to_ours(feature: str, name: str, in_python: str, in_command: str) -> None:
    keywords: dict[str, Any] = {name: 1}
    with pytest.raises(SettingsError, match=in_python):
        extract("a.mp4", feature, **keywords)
    assert re.search(in_command, run_line(f"extract {feature} a.mp4 --{name.replace('_', '-')} 1").output)


def test_no_setting_is_suggested_that_the_feature_lacks() -> None:
    assert "--stack-size" not in run_line("extract colour a.mp4 --num-frames 8").output
    assert "--fps" not in run_line("extract vggish a.mp4 --frame-rate 1").output


def test_the_suggested_time_ranges_work() -> None:
    assert len(load("colour").extract(Video("a.mp4", start_seconds=0, end_seconds=0.01))) == 1
    Path("ranges.csv").write_text("path,start_seconds,end_seconds\na.mp4,0,0.01\n")
    assert "done: a.mp4 [0-0.01 s]" in run_line("extract colour --from-list ranges.csv").output


@pytest.mark.parametrize(
    ("name", "hint"),
    [("0", "write cuda:0"), ("GPU:1", "write cuda:1"), ("tpu", "write cpu, mps"), ("0,1", "--devices cuda:0,cuda:1")],
)
def test_a_wrong_device_name_gets_the_spelling(name: str, hint: str) -> None:
    assert hint in run_line(f"extract colour a.mp4 --device {name}").output


@pytest.mark.parametrize(
    ("name", "hint"), [("embeddings", r"outcome\.features\.embeddings"), ("done", r"run\(\)\.done")]
)
def test_a_run_says_where_its_results_are(name: str, hint: str) -> None:
    lazy = extract("a.mp4", "colour")
    with pytest.raises(AttributeError, match=hint):
        getattr(lazy, name)
    lazy.close()


def test_a_summary_has_no_features_for_what_is_not_applicable() -> None:
    summary = extract("a.mp4", ["colour", "loudness"]).run(progress=False)  # the video has no audio
    assert (summary.done, summary.not_applicable) == (1, 1)
    assert [features.feature for features in summary.features] == ["colour"]


@pytest.mark.parametrize(("name", "option"), [("extraction-fps", "--fps"), ("output_path", "--output")])
def test_name_of_a_setting_suggests_its_option(name: str, option: str) -> None:
    assert f"did you mean {option}?" in run_line(f"extract colour a.mp4 --{name} 1").output
