"""`load_features` finds a video by the paths that `extract` printed."""

import re
import shutil
from pathlib import Path

import fsspec
import numpy as np
import pytest
from click.testing import CliRunner

from support.media.media_files import gray_frames, write_video
from support.platforms import native
from video_features import OutputError, SettingsError, Video, extract, load_features
from video_features.cli.main import cli

LENGTHS = {"videos/a.mp4": 10, "videos/x/a.mp4": 11, "videos/x/b.c.mp4": 12}


@pytest.fixture(autouse=True)
def videos(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, installed_families: None) -> None:
    monkeypatch.chdir(tmp_path)
    Path("videos/x").mkdir(parents=True)
    for path, count in LENGTHS.items():
        write_video(Path(path), gray_frames(count))


def save(inputs: object, **settings: object) -> list[str]:
    outcomes = list(extract(inputs, "colour", output="out", device="cpu", **settings))
    assert {outcome.status for outcome in outcomes} == {"done"}
    return [outcome.location for outcome in outcomes]


@pytest.mark.slow
@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_printed_paths(format: str) -> None:
    options = f"-o out --format {format} --layout mirror --input-root videos --device cpu".split()
    for _ in ("done", "skipped"):
        result = CliRunner().invoke(cli, ["extract", "colour", *LENGTHS, *options])
        printed = re.findall(r"^\w+: (\S+): .* → (\S+)", result.stderr, re.MULTILINE)
        assert [video for video, _ in printed] == list(LENGTHS)
        for video, output in printed:
            forms = [video, f"./{video}", Path(video), Path(video).absolute(), Path(video).absolute().as_uri()]
            found = [load_features(folder, video=form) for form in forms for folder in ("out", output)]
            if format == "numpy":
                found += [load_features(output), load_features("out", video=output)]
            assert {len(features) for features in found} == {LENGTHS[video]}


def test_from_another_working_directory(monkeypatch: pytest.MonkeyPatch) -> None:
    save(list(LENGTHS), layout="mirror", input_root="videos")
    monkeypatch.chdir("videos/x")
    assert {video: len(load_features("../../out", video=video)) for video in LENGTHS} == LENGTHS
    assert load_features("../../out", video="a.mp4").name == "x/a", "the file that is here, not the output named a"
    assert load_features("../../out", video="a").name == "a"


def test_segments_and_ids() -> None:
    inputs = [Video("videos/a.mp4", 0, 0.2), Video("videos/a.mp4", 0.28), Video("videos/x/a.mp4", 0.2, 0.28, "goal")]
    locations = save([*inputs, Video("videos/x/b.c.mp4", id="other")])
    assert [len(load_features("out", video=location)) for location in locations] == [5, 3, 2, 12]
    with pytest.raises(OutputError, match=r"has several videos, such as 'a_0.* and 'a_0"):
        load_features("out", video="videos/a.mp4")
    save("videos/a.mp4")
    assert [len(load_features("out", video=path)) for path in ("videos/a.mp4", locations[0])] == [10, 5]
    with pytest.raises(OutputError, match="no finished outputs"):
        load_features("out", video="videos/a.mp4 [0-0.1 s]")


def test_urls_links_and_moved_videos() -> None:
    memory = fsspec.filesystem("memory")
    memory.put("videos/a.mp4", "/query/remote.mp4")
    Path("link.mp4").symlink_to("videos/x/a.mp4")
    locations = save(["memory://query/remote.mp4", "link.mp4", "videos/x/b.c.mp4"])
    memory.rm("/query", recursive=True)
    shutil.move("videos", "moved")
    assert [len(load_features("out", video=location)) for location in locations] == [10, 11, 12]


def test_outputs_without_metadata_match_by_name() -> None:
    Path("out/clip").mkdir(parents=True)
    np.save("out/clip/b.c_clip.npy", np.zeros((3, 2), np.float32))
    assert load_features("out", video="videos/x/b.c.mp4").name == "b.c"


def test_errors_name_a_call_that_works() -> None:
    save("videos/a.mp4")
    with pytest.raises(OutputError, match="for example, video='a', feature='colour'"):
        load_features("out", video="videos/x/a.mp4")  # another video of the same name
    with pytest.raises(OutputError, match=re.escape(f"load_features('output', video={native('videos/a.mp4')!r})")):
        load_features("videos/a.mp4")
    with pytest.raises(SettingsError, match="video must be a path or an output name"):
        load_features("out", video=3)


def test_no_folder_may_contradict_a_match_by_the_end() -> None:
    Path("videos/mouse1/day").mkdir(parents=True)
    shutil.move("videos/a.mp4", "videos/mouse1/day/top.mp4")
    save("videos/mouse1/day/top.mp4")
    for name in ("top.mp4", "mouse1/day/top.mp4", "/nas/raw/mouse1/day/top.mp4", "/nas/day/top.mp4", r"D:\top.mp4"):
        assert len(load_features("out", video=name)) == 10
    for name in ("night/top.mp4", "rat/day/top.mp4", "/nas/night/top.mp4", r"D:\mouse2\day\top.mp4"):
        with pytest.raises(OutputError):
            load_features("out", video=name)


def test_match_by_the_end_of_a_path_is_reported_as_a_guess(caplog: pytest.LogCaptureFixture) -> None:
    save("videos/x/a.mp4")
    assert len(load_features("out", video="/elsewhere/x/a.mp4")) == 11
    (warning,) = [message for message in caplog.messages if message.startswith("guessing")]
    assert f"/elsewhere/x/a.mp4 gets the features of {Path('videos/x/a.mp4').absolute()}" in warning
