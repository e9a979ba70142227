"""Several models of one feature in one run. Each model of the plug-in `channel` returns the mean of one channel."""

import json
import pickle
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import yaml

from plugins import command, install
from support.media.media_files import write_video
from support.outputs.viewer_run import fetch, serving
from support.running import check_line
from video_features import (
    Features,
    Outcome,
    SettingsError,
    align,
    extract,
    iter_features,
    load,
    load_features,
    plan,
    status,
)
from video_features.media.containers.file_track import FileTrack
from video_features.model_info.model_catalog import WELL_KNOWN, Entry

pytestmark = [pytest.mark.usefixtures("installed_families"), pytest.mark.slow]
RED, GREEN, BLUE = "red_1", "red_1.as-green", "Org/blue-1.5"
COLOR = {RED: 200, GREEN: 120, BLUE: 40}
NUM_FRAMES = 50  # two seconds


def write_color(path: Path, num_frames: int = NUM_FRAMES) -> Path:
    return write_video(path, (np.full((48, 64, 3), list(COLOR.values()), np.uint8) for _ in range(num_frames)))


@pytest.fixture
def video(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    for name, model in {"ruby": RED, "navy": BLUE}.items():
        monkeypatch.setitem(WELL_KNOWN, name, Entry(name, "channel", model, "1", None, "mit"))
    return write_color(tmp_path / "a.mp4")


def check(features: Features | None, model: str, num_steps: int) -> None:
    assert features is not None and (features.feature, features.model_name) == ("channel", model)
    np.testing.assert_allclose(features.embeddings, np.full((num_steps, 1), COLOR[model]), atol=4)  # through YUV


def get_statuses(outcomes: Iterable[Outcome]) -> list[tuple[str, str]]:
    return [(outcome.extractor_name, outcome.status) for outcome in outcomes]


def test_video_is_decoded_once(video: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def counted(track: FileTrack[Any, Any], packet: Any) -> Any:
        sizes.append(packet.size)
        return decode(track, packet)

    sizes: list[int] = []
    decode = FileTrack.decode
    monkeypatch.setattr(FileTrack, "decode", counted)
    outcomes = list(extract(video, list(COLOR)))
    assert np.count_nonzero(sizes) == NUM_FRAMES
    for outcome, model in zip(outcomes, COLOR, strict=True):
        assert (outcome.feature, outcome.extractor_name) == ("channel", model)
        check(outcome.features, model, NUM_FRAMES)


def test_own_setting_wins_over_the_feature_and_the_run(video: Path) -> None:
    settings: dict[str, Any] = {"ruby": {"fps": 1}, "channel.fps": 2, "fps": 5}
    ruby, navy, colour = extract(video, "ruby,navy,colour", **settings)
    check(ruby.features, RED, 2)
    check(navy.features, BLUE, 4)
    assert colour.features is not None and len(colour.features) == 10
    (planned,) = plan(video, "ruby,navy,colour", **settings)
    assert planned.frames == {"ruby": 2, "navy": 4, "colour": 10}


def test_feature_beside_one_of_its_models(video: Path) -> None:
    default, navy = extract(video, "channel,navy", model=GREEN, channel={"fps": 1})
    check(default.features, GREEN, 2)
    check(navy.features, BLUE, NUM_FRAMES)


def test_saved_config_repeats_the_run(video: Path) -> None:
    line = f"extract {RED},{GREEN},{BLUE} a.mp4 --{RED}.fps 1 --{GREEN}.fps 2 --{BLUE}.fps=3"
    assert f"  {BLUE}: 6 frames" in check_line(f"{line} --dry-run")
    assert f"a.mp4: {GREEN} (4, 1)" in check_line(line)
    (config,) = Path("output/configs").iterdir()
    check_line(f"extract --config {config} a.mp4 -o again")
    for folder in ("output", "again"):
        for model, num_steps in zip(COLOR, (2, 4, 6), strict=True):
            check(load_features(folder, video="a", feature=model), model, num_steps)
    (outcome,) = extract(video, "channel", model=BLUE, fps=3, output="output")
    assert outcome.status == "skipped"


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("", {GREEN: 2, BLUE: 4}),
        ("ruby", {GREEN: 2}),
        ("--fps 3", {GREEN: 6, BLUE: 6}),
        ("--channel.fps 3 --navy.fps 5", {GREEN: 6, BLUE: 10}),
        (f"--ruby.model {RED}", {RED: 2, BLUE: 4}),
    ],
)
def test_config_file_has_a_section_per_name(words: str, expected: dict[str, int], video: Path) -> None:
    Path(GREEN).mkdir()  # a well-known name takes only a repository or a folder
    config = {"feature": ["ruby", "navy"], "ruby": {"model": GREEN, "fps": 1}, "navy": {"extraction-fps": 2}}
    Path("run.yaml").write_text(yaml.safe_dump(config))
    check_line(f"extract {words} --config run.yaml a.mp4")
    assert {features.model_name: len(features) for features in iter_features("output")} == expected


def test_template_and_recipe_name_both_models(video: Path) -> None:
    check_line(f"config ruby,{BLUE} -o run.yaml")
    assert f"{BLUE} (50, 1)" in check_line("extract --config run.yaml a.mp4")
    Path("recipe.yaml").write_text(yaml.safe_dump({"feature": ["ruby", BLUE], "ruby": {"extraction_fps": 1}}))
    assert next(plan(video, recipe="recipe.yaml")).frames == {"ruby": 2, BLUE: NUM_FRAMES}


def test_single_model_keeps_the_released_keys(video: Path) -> None:
    (planned,) = plan(video, "navy")
    assert planned.frames == {"channel": NUM_FRAMES} and planned.frames["navy"] == NUM_FRAMES
    both = align(extract(video, "navy,colour", output="output"), like="channel")
    assert list(both.values) == ["navy", "colour"]
    (config,) = Path("output/configs").glob("channel-colour-*.yaml")
    assert yaml.safe_load(config.read_text())["channel"]["model"] == BLUE
    assert "2 skipped" in check_line(f"extract navy,colour --config {config} a.mp4")


def test_align_uses_the_given_names(video: Path) -> None:
    outcomes = list(extract(video, ["ruby", BLUE], output="output"))
    assert list(align(outcomes, like="ruby").values) == ["ruby", BLUE]
    loaded = [pickle.loads(pickle.dumps(load(name))).extract(video) for name in ("ruby", "navy")]
    assert list(align(loaded, step_seconds=1).values) == ["ruby", "navy"]
    saved = [load_features("output", feature=name) for name in (BLUE, RED)]
    assert list(align(saved, step_seconds=1).values) == [BLUE, RED]
    values = align(iter_features("output"), step_seconds=1).values
    assert {name: array.mean() for name, array in values.items()} == pytest.approx({RED: 200, BLUE: 40}, abs=4)


@pytest.mark.parametrize("features", ["ruby,red_1", "channel,ruby", "navy,NAVY"])
def test_same_model_twice_is_refused(features: str, video: Path) -> None:
    with pytest.raises(SettingsError, match=f"{features.replace(',', ' and ')} are the same model"):
        extract(video, features)


@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_each_model_resumes_and_follows_a_moved_video(format: str, video: Path) -> None:
    settings: dict[str, Any] = {"output": "output", "format": format}
    list(extract(video, "navy", **settings))
    assert get_statuses(extract(video, "ruby,navy", **settings)) == [("ruby", "done"), ("navy", "skipped")]
    outcomes = list(extract(video.rename("b.mp4"), "ruby,navy", **settings))
    for outcome, model in zip(outcomes, (RED, BLUE), strict=True):
        assert outcome.reason.startswith("moved from")
        check(outcome.features, model, NUM_FRAMES)


def test_failures_are_named_and_retried(video: Path) -> None:
    Path("b.mp4").write_bytes(b"no video")
    assert "failed: ruby, navy: b.mp4" in check_line("extract ruby,navy a.mp4 b.mp4", exit_code=1)
    assert f"navy ({BLUE}): 2 videos" in check_line("status output")
    with serving(Path("output")) as address:
        good, bad = fetch(address, "api/run")[1]["videos"]
    assert good["titles"] == sorted(bad["failures"]) == [f"navy {BLUE}", f"ruby {RED}"]
    write_color(Path("b.mp4"), 25)
    assert "2 done, 0 skipped" in check_line("extract ruby,navy --retry-failed")
    assert [(one.feature, one.extractor_name, one.done) for one in status("output")] == [
        ("channel", "ruby", 2),
        ("channel", "navy", 2),
    ]


@pytest.mark.long
def test_isolated_worker(video: Path, tmp_path: Path) -> None:
    words = command("extract", f"{RED},{BLUE}", video, f"--{BLUE}.fps", 1, "--log-json")
    result = subprocess.run(words, env=install(tmp_path / "site"), capture_output=True, text=True, check=True)
    events = [json.loads(line) for line in result.stderr.splitlines()]
    names = [(event["feature"], event["extractor_name"]) for event in events if event.get("event") == "outcome"]
    assert names == [("channel", RED), ("channel", BLUE)]
    check(load_features("output", feature=RED), RED, NUM_FRAMES)
    check(load_features("output", feature=BLUE), BLUE, 2)
