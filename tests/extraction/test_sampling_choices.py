"""`frame_step`, `sampling`, `pad_to_square`, `mean`, `std`, `every`, `steps`, `window` and `anchor`."""

import weakref
from fractions import Fraction
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from click.testing import CliRunner
from PIL import Image

from support.media.media_files import tones, write_audio, write_video
from support.media.numbered_frames import cut_before, numbered
from support.models import transparent_models
from support.models.cores import get_core
from support.models.transparent_models import RATE, Clips, Frames, Pixels
from support.running import extract_as_planned
from video_features import MediaError, SettingsError, Video, align, extract, load, load_features, plan, search
from video_features.cli.main import cli
from video_features.extraction import ImageTransform
from video_features.extraction.inference.preprocessing_task import PreprocessingTask
from video_features.media.containers.file_track import FileTrack
from video_features.media.video.video_track import VideoFileTrack
from video_features.runtimes.model_runner import ModelRunner
from video_features.settings import FrameSettings, setting

FRAMES = np.stack(numbered(100))  # 4 s at 25 fps
AUDIO = tones(2.5, RATE)


class OwnNames(Frames):
    name = "own_names"

    class Settings(FrameSettings):
        steps: int = setting(0, "Diffusion steps.")
        sampling: str = setting("ddim", "The sampler.")
        mean = "a constant"

        @property
        def window(self) -> str:
            return "hann"


@pytest.fixture(autouse=True)
def families(monkeypatch: pytest.MonkeyPatch) -> None:
    transparent_models.register(monkeypatch, OwnNames)


@pytest.fixture(scope="module")
def video(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Its audio ends 1.5 s early."""
    return write_audio(tmp_path_factory.mktemp("sampling") / "a.mkv", AUDIO, rate=RATE, pictures=list(FRAMES))


def embed(feature: str, source: Any = FRAMES, **settings: Any) -> Any:
    return extract_as_planned(feature, source, **{"source_fps": 25, **settings})


def list_frames(features: Any) -> list[list[int]]:
    return [np.flatnonzero(row).tolist() for row in features.embeddings]


def hear(start: float, end: float, within: tuple[float, float] = (0, 4)) -> Any:
    indices = np.arange(round(start * RATE), round(end * RATE))
    is_audible = (indices >= within[0] * RATE) & (indices < min(within[1] * RATE, len(AUDIO)))
    return np.where(is_audible, AUDIO[:, 0].take(indices, mode="clip") / 32768, 0)


def count_calls(monkeypatch: pytest.MonkeyPatch, owner: type, name: str) -> list[None]:
    calls: list[None] = []
    method = getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *arguments: calls.append(None) or method(*arguments))
    return calls


def test_frame_step_gives_clips_and_pairs_their_frames() -> None:
    clips = embed("clips", frame_step=10)
    assert clips.embeddings.tolist() == [[0, 10, 20, 30], [40, 50, 60, 70]]
    assert (clips.end_seconds.tolist(), clips.fps) == ([1.6, 3.2], 2.5)
    assert embed("pairs", frame_step=20).embeddings.tolist() == [[20, 20040, 40060, 60080]]


def test_total_may_exceed_the_frames() -> None:
    features = embed("frames", FRAMES[:2], extraction_total=4, sampling="first")
    assert list_frames(features) == [[0], [0], [1], [1]]
    assert features.start_seconds.tolist() == [0, 0.02, 0.04, 0.06]


@pytest.mark.sample(quick=1, ci=1)
@pytest.mark.parametrize("suffix", ["mp4", "mkv", "ts", "avi"])
def test_frames_do_not_depend_on_the_container(suffix: str, tmp_path: Path) -> None:
    path = write_video(tmp_path / f"a.{suffix}", numbered(62), fps=Fraction(30))
    for settings in ({"fps": 3, "sampling": "first"}, {"frame_step": 10}):
        assert list_frames(embed("frames", path, **settings)) == [[k] for k in range(0, 62, 10)]
    for settings in ({"steps": 31}, {"every": "2f"}, {"every": "1/15s"}):
        assert list_frames(embed("frames", path, **settings)) == [[k, k + 1] for k in range(0, 62, 2)]


def test_first_frame_of_a_video_that_starts_after_its_audio(tmp_path: Path) -> None:
    path = write_audio(tmp_path / "a.mkv", AUDIO, rate=RATE, pictures=numbered(50), picture_pts=lambda k: k + 3)
    assert list_frames(embed("frames", path, fps=1, sampling="first")) == [[0], [25]]
    for feature in ("frames", "samples"):
        assert embed(feature, path, every="1s").end_seconds.tolist() == [1.12, 2.12]


@pytest.mark.slow
@pytest.mark.parametrize("codec", ["mpeg4", "libx264"])
def test_overlapping_segments_that_start_within_a_frame(codec: str, tmp_path: Path) -> None:
    path = write_video(tmp_path / "a.mp4", numbered(200), codec=codec)
    table = tmp_path / "segments.csv"
    table.write_text(f"path,start_seconds,end_seconds\n{path},2.01,5.01\n{path},4.03,6\n{path},7.97,9\n")
    for settings, frames in [
        ({"frame_step": 30}, [51, 81, 111, 101, 131, 199]),
        ({"fps": 1, "sampling": "first"}, [51, 75, 100, 101, 125, 199]),
        ({"extraction_total": 2, "sampling": "linspace"}, [51, 125, 101, 149, 199, 199]),
        ({"every": "40f", "window": "1f"}, [51, 91, 101, 141, 199]),
    ]:
        assert list_frames(embed("frames", path, segments=str(table), **settings)) == [[frame] for frame in frames]


@pytest.mark.parametrize("sampling", ["middle", "first"])
@pytest.mark.parametrize("stride", [1, 2])
def test_first_clip_of_a_range_that_starts_within_a_frame(video: Path, sampling: str, stride: int) -> None:
    features = embed("clips", Video(video, 2.01, 3), every="1s", frame_step=stride, sampling=sampling)
    np.testing.assert_array_equal(features.embeddings, [51 + stride * np.arange(4)])


@pytest.mark.parametrize(
    ("settings", "frames", "first_clip"),
    [
        ({"extraction_total": 5, "sampling": "linspace"}, [0, 24, 49, 74, 99], [0, 1, 2, 3]),
        ({"extraction_total": 4, "sampling": "first", "clips.fps": 5}, [0, 25, 50, 75], [0, 5, 10, 15]),
        ({"fps": 1, "clips.frame_step": 2}, [12, 37, 62, 87], [0, 2, 4, 6]),
        ({"frame_step": 2, "frames.fps": 1}, [12, 37, 62, 87], [0, 2, 4, 6]),
    ],
)
def test_features_of_one_run_choose_their_own_frames(settings: Any, frames: list[int], first_clip: list[int]) -> None:
    per_frame, per_clip = extract(FRAMES, ["frames", "clips"], source_fps=25, **settings)
    assert per_frame.features.embeddings.argmax(1).tolist() == frames
    assert per_clip.features.embeddings[0].tolist() == first_clip


def test_a_range_gets_the_step_whose_frame_it_shows() -> None:
    assert list_frames(embed("frames", frame_step=25).between(0.9, 1.9, rule="midpoint")) == [[25]]
    assert list_frames(embed("frames", frame_step=25).between(1.1, 2.1, rule="midpoint")) == [[50]]


@pytest.mark.parametrize("has_table", [False, True])
@pytest.mark.parametrize("given", [{}, {"mean": "0.5"}, {"std": "1,2,3"}, {"mean": [0.5] * 3, "std": (1, 2, 3)}])
def test_padding_and_normalization(given: Any, has_table: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    mean, std = np.array([[0.1, 0.2, 0.3], [0.5, 0.6, 0.7]])
    if has_table:  # as for a processor of transformers
        table = (np.arange(256) / 255 - mean[:, None]) / std[:, None]
        monkeypatch.setattr(Pixels, "transform", ImageTransform(values=tuple(map(tuple, table))))
    frames = np.random.default_rng(0).integers(0, 256, (2, 1, 4, 3), np.uint8)
    padded = np.pad(frames, [(0, 0), (1, 2), (0, 0), (0, 0)]) / 255
    expected = (padded - (0.5 if "mean" in given else mean)) / ([1, 2, 3] if "std" in given else std)
    actual = embed("pixels", frames, pad_to_square=True, **given).embeddings
    np.testing.assert_allclose(actual, expected.transpose(0, 3, 1, 2).reshape(2, -1), atol=1e-6)


def test_window_has_the_frames_that_are_displayed_in_it() -> None:
    assert list_frames(embed("frames", fps=2, every="1.1s")) == [[6, 18], [31, 43], [56, 68, 81], [93]]


@pytest.mark.parametrize("rate", [{}, {"fps": 25}])
def test_centered_clip_for_each_frame(rate: Any) -> None:
    expected = (np.arange(20)[:, None] + np.arange(-8, 8)).clip(0, 19)
    features = embed("clips", FRAMES[:20], stack_size=16, every="1f", anchor="center", **rate)
    np.testing.assert_array_equal(features.embeddings, expected)


@pytest.mark.parametrize(
    ("rate", "offsets"),
    [
        ({}, [0, 1, 2, 3]),
        ({"frame_step": 3}, [0, 3, 6, 9]),
        ({"fps": 5}, [2, 7, 12, 17]),
        ({"fps": 12.5}, [0, 2, 4, 6]),
    ],
)
@pytest.mark.parametrize("every", ["1s", "25f"])
def test_default_window_is_the_own_clip(rate: Any, offsets: list[int], every: str) -> None:
    np.testing.assert_array_equal(
        embed("clips", every=every, **rate).embeddings, np.add.outer([0, 25, 50, 75], offsets)
    )


@pytest.mark.parametrize(
    ("settings", "within", "windows"),
    [
        ({"every": "1.5s"}, (0, 4), [(0, 1.5), (1.5, 3), (3, 4)]),
        ({"every": "50f", "window": "3s", "anchor": "end"}, (0, 4), [(-1, 2), (1, 4)]),
        ({"steps": 2, "window": "10f", "anchor": "center"}, (0, 4), [(0.8, 1.2), (2.8, 3.2)]),
        ({"every": "0.5s", "window": "1s", "anchor": "center"}, (1, 2), [(0.75, 1.75), (1.25, 2.25)]),
        ({"every": "1s"}, (3, 4), [(3, 4)]),
    ],
)
def test_audio_model_hears_its_window(video: Path, settings: Any, within: Any, windows: Any) -> None:
    expected = [hear(*window, within).reshape(-1, RATE // 10).mean(0) for window in windows]
    np.testing.assert_allclose(embed("samples", Video(video, *within), **settings).embeddings, expected, atol=1e-6)


def test_audio_file_has_its_own_duration(tmp_path: Path) -> None:
    path = write_audio(tmp_path / "a.wav", AUDIO, rate=RATE)
    features = embed("samples", path, every="2.45s")
    assert features.end_seconds.tolist() == [2.45, 2.5]
    np.testing.assert_allclose(features[1], hear(2.45, 2.55))
    with pytest.raises(MediaError, match="no video whose frames could be counted"):
        load("samples", every="16f").extract(path)


def test_codec_padding_starts_no_step(tmp_path: Path) -> None:
    path = write_audio(tmp_path / "a.m4a", AUDIO, rate=RATE, codec="aac")
    assert embed("samples", path, every="1.25s").end_seconds.tolist() == [1.25, 2.5]


def test_video_without_audio_is_silent(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    features = embed("samples", write_video(tmp_path / "a.mp4", numbered(60)), every="1s")
    assert features.end_seconds.tolist() == [1, 2, 2.4] and not features.embeddings.any()
    assert "there is no audio" in caplog.text


def test_clip_with_audio(video: Path) -> None:
    clips = embed("both", Video(video, 1, 2), every="0.5s", anchor="end").embeddings.reshape(2, 4, -1)
    assert clips[..., 0].tolist() == [[25, 25, 29, 34], [32, 37, 42, 47]]
    np.testing.assert_allclose(clips[..., 1:].reshape(2, -1), [hear(0.7, 1.5, (1, 2)), hear(1.2, 2, (1, 2))])


@pytest.mark.sample(quick=1, ci=1)
@pytest.mark.parametrize(
    ("settings", "edges"),
    [
        ({"every": "1.49s"}, [0, 1.49, 2.98, 4]),
        ({"every": "40f"}, [0, 1.6, 3.2, 4]),
        ({"every": "1s", "per": "video"}, [0, 4]),
        ({"every": "1s", "segments": "shots"}, [0, 1, 1.2, 2.2, 2.8, 3.8, 4]),
        pytest.param({"every": "1s", "per": "shot"}, [0, 1.2, 2.8, 4], marks=pytest.mark.slow),
    ],
)
def test_all_features_have_the_same_steps(
    video: Path, settings: Any, edges: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    cut_before(monkeypatch, [30, 70])
    names = ["frames", "clips", "pairs", "samples", "both"]
    together = {outcome.feature: outcome.features for outcome in extract(video, names, **settings)}
    for name in names:
        alone = load(name, **settings).extract(video)
        assert (alone.start_seconds.tolist(), alone.end_seconds.tolist()) == (edges[:-1], edges[1:]), name
        assert alone == together[name]


def test_per_pools_the_steps() -> None:
    assert embed("clips", every="1s", per="video").embeddings.tolist() == [[37.5, 38.5, 39.5, 40.5]]


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize("fps", ["24", "30", "30000/1001"])
@pytest.mark.parametrize("steps", [16, 32])
def test_align_divides_clips_equally_despite_rounded_timestamps(fps: str, steps: int, tmp_path: Path) -> None:
    clips = embed("clips", write_video(tmp_path / "a.mkv", numbered(128), fps=Fraction(fps)))
    np.testing.assert_allclose(align([clips], steps=steps).embeddings, np.arange(128).reshape(steps, -1, 4).mean(1))


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("steps", [1, 7, 32, 50, 130])
def test_align_pools_like_extract(steps: int) -> None:
    cells = np.arange(100) * steps // 100
    frames = [np.flatnonzero(cells == k).tolist() or [int((k + 0.5) * 100 / steps)] for k in range(steps)]
    for features in (align([embed("frames")], steps=steps), embed("frames", steps=steps)):
        np.testing.assert_allclose(features.embeddings, [np.eye(256)[inside].mean(0) for inside in frames], atol=1e-6)
        np.testing.assert_allclose(features.end_seconds, np.arange(1, steps + 1) * 4 / steps)


@pytest.mark.parametrize(
    ("feature", "settings", "reason"),
    [
        ("frames", {"every": 16}, "every must be seconds .* or whole frames"),
        ("frames", {"every": "0s"}, "every must be"),
        ("frames", {"every": "1s", "window": "1.5f"}, "window must be"),
        ("frames", {"every": "1s", "steps": 2}, "both choose the time steps"),
        ("frames", {"window": "1s"}, "window needs time steps"),
        ("frames", {"anchor": "end"}, "anchor needs time steps"),
        ("frames", {"steps": 2, "keyframes": True}, "both choose the time steps"),
        ("frames", {"frame_step": 2, "fps": 1}, "frame_step takes the place of"),
        ("frames", {"frame_step": 2, "extraction_total": 3}, "both choose the frames"),
        ("frames", {"sampling": "linspace", "fps": 1}, "a fixed number of frames"),
        ("frames", {"sampling": "first"}, "has no effect"),
        ("frames", {"mean": 0.5}, "normalization of frames is part of its own code"),
        ("pixels", {"mean": "123,116,103"}, "divide the values by 255"),
        ("pixels", {"std": 0}, "greater than 0"),
        ("pixels", {"std": "1,2"}, "one number, or three"),
        ("clips", {"every": "1s", "step_size": 4}, "every takes the place of step_size"),
        ("clips", {"steps": 2, "tail": "drop"}, "steps takes the place of tail"),
        ("clips", {"steps": 2, "extraction_total": 4}, "both choose the frames of a clip"),
        ("vggish", {"every": "1s", "hop_seconds": 0.96}, "every takes the place of hop_seconds"),
        ("both", {"frame_step": 2}, "its audio needs a fixed frame rate"),
        ("both", {"steps": 2}, "its window is always"),
        ("raft", {"every": "1s"}, "not embeddings"),
    ],
)
def test_combination_without_a_meaning_is_refused(feature: str, settings: Any, reason: str) -> None:
    with pytest.raises(SettingsError, match=reason):
        plan(FRAMES, feature, source_fps=25, **settings)


def test_spread_clip_warns_that_it_ignores_the_rate(caplog: pytest.LogCaptureFixture) -> None:
    assert embed("clips", steps=1, fps=2).embeddings.tolist() == [[12, 37, 62, 87]]
    assert "clips ignores" in caplog.text


def test_plugin_keeps_its_own_names() -> None:
    settings = load("own_names").settings
    assert (settings.steps, settings.mean, settings.window) == (0, "a constant", "hann")
    outcomes = extract(FRAMES[:9], "own_names,frames", source_fps=25, steps=2, sampling="euler")
    assert [len(outcome.features) for outcome in outcomes] == [9, 9]


@pytest.mark.sample(quick=1, ci=1)
@pytest.mark.parametrize(
    "format",
    [
        "numpy",
        *(
            pytest.param(name, marks=pytest.mark.slow)
            for name in ["pickle", "safetensors", "parquet", "lance", "hdf5", "webdataset"]
        ),
    ],
)
def test_saved_run_resumes(video: Path, format: str, tmp_path: Path) -> None:
    def invoke(*options: Any) -> Any:
        return CliRunner().invoke(cli, ["extract", *map(str, [*options, video, "-o", tmp_path, "--format", format])])

    assert invoke("clips,samples", "--every", "2s", "--frame-step", 2).exit_code == 0
    assert load_features(tmp_path, feature="clips").embeddings.tolist() == [[0, 2, 4, 6], [50, 52, 54, 56]]
    (config,) = tmp_path.glob("configs/*.yaml")
    assert "skipped" in invoke("--config", config, "--every", "2.0s").output
    assert invoke("--config", config, "--anchor", "end").exit_code != 0


@pytest.mark.parametrize("given", [{"every": "1s", "frame_step": 2}, {"i3d": {"every": "1s", "frame_step": 2}}])
def test_steps_replace_the_stride_of_a_recipe(video: Path, given: Any) -> None:
    (planned,) = plan(video, recipe="thumos14-i3d", **given)
    assert planned.shapes["i3d"]["rgb"] == (4, 1024)


@pytest.mark.parametrize("settings", [{"fps": 5, "every": "1s"}, {"fps": 1}, {"extraction_total": 4}])
def test_search_by_image(video: Path, settings: Any, tmp_path: Path) -> None:
    list(extract(video, "frames", sampling="first", output=tmp_path, **settings))
    hit = search(tmp_path, image=Image.fromarray(FRAMES[50]))[0]
    assert (hit.start_seconds, hit.end_seconds) == (2, 3)


@pytest.mark.parametrize(("family", "passes"), [(Frames, 100), (Clips, 25)])
def test_overlapping_windows_compute_each_frame_once(
    tmp_path: Path, family: Any, passes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    extractor = load(family.name, every="4f", window="16f", **({"stack_size": 16} if family is Clips else {}))
    decoded = count_calls(monkeypatch, VideoFileTrack, "build_frame")
    preprocessed = count_calls(monkeypatch, type(get_core(extractor).streams[0]), "preprocess_frame")
    embedded = count_calls(monkeypatch, ModelRunner, "__call__")
    extractor.extract(write_video(tmp_path / "a.mp4", list(FRAMES), codec="mpeg4"))
    assert (len(decoded), len(preprocessed), len(embedded)) == (100, 100, passes)


@pytest.mark.parametrize("suffix", ["mp4", "avi"])
def test_frame_step_decodes_no_more_than_a_rate(suffix: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = write_video(tmp_path / f"a.{suffix}", numbered(240), fps=Fraction(30), codec="mpeg4")
    decoded = count_calls(monkeypatch, VideoFileTrack, "build_frame")
    monkeypatch.setattr("video_features.media.seeking.sparse_decoding.MAX_WITHHELD_FRAMES", 0)
    load("frames", fps=1).extract(path)
    by_rate = len(decoded)
    load("frames", frame_step=30).extract(path)
    gop_size = 12  # the two select other frames, which lie at other distances from their keyframes
    assert len(decoded) - by_rate <= by_rate + gop_size < 240 / 2


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("feature", "settings"), [("frames", {"steps": 1}), ("pairs", {"every": "1f", "window": "1s"})]
)
def test_frames_are_released(feature: str, settings: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    alive: weakref.WeakSet[PreprocessingTask] = weakref.WeakSet()
    counts = []
    initialize = PreprocessingTask.__init__

    def track(chunk: PreprocessingTask, *arguments: Any) -> None:
        initialize(chunk, *arguments)
        alive.add(chunk)
        counts.append(len(alive))

    monkeypatch.setattr(PreprocessingTask, "__init__", track)
    load(feature, **settings).extract(np.tile(FRAMES, (40, 1, 1, 1)), source_fps=25)
    assert max(counts) < len(counts) / 8


@pytest.mark.parametrize("suffix", [".mp4", ".ts", ".npy"])
def test_video_shorter_than_half_an_interval_gets_one_embedding(suffix: str, tmp_path: Path) -> None:
    source = FRAMES[:50] if suffix == ".npy" else write_video(tmp_path / f"a{suffix}", FRAMES[:50], b_frames=2)
    features = embed("frames", source, fps=0.2)
    assert features.embeddings.argmax(1).tolist() == [49]
    assert (features.start_seconds.tolist(), features.end_seconds.tolist()) == ([0], [2])


@pytest.fixture
def finished_passes(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The kind of each track that has been decoded to its end."""
    passes = []
    check_end = FileTrack._check_end

    def record(track: Any, file_end: Fraction) -> Any:
        passes.append(track.kind)
        return check_end(track, file_end)

    monkeypatch.setattr(FileTrack, "_check_end", record)
    return passes


@pytest.mark.parametrize(
    ("name", "codec", "b_frames"),
    [("a.avi", "mpeg4", 0), ("a.ts", "libx264", 0), ("a.ts", "mpeg2video", 2), ("a.ts", "mpeg2video", 0)],
)
def test_every_decodes_a_video_without_an_index_once(
    name: str, codec: str, b_frames: int, tmp_path: Path, finished_passes: list[str]
) -> None:
    video = write_video(tmp_path / name, FRAMES[:60], codec=codec, b_frames=b_frames)
    (outcome,) = extract(video, "frames", every="1s", window="1f")
    assert outcome.features.embeddings.argmax(1).tolist() == [0, 25, 50]
    assert outcome.features.end_seconds.tolist() == [1, 2, 2.4]
    assert finished_passes == ["video"] and not outcome.warnings


@pytest.mark.parametrize(("start", "ends"), [(0, [0.4, 0.8, 1.2, 1.6, 2, 2.4, 2.5]), (1.5, [1.9, 2.3, 2.5])])
def test_every_decodes_an_audio_file_once(
    start: float, ends: list[float], tmp_path: Path, finished_passes: list[str]
) -> None:
    audio = Video(write_audio(tmp_path / "a.wav", AUDIO, rate=RATE), start_seconds=start or None)
    (outcome,) = extract(audio, "samples", every="0.4s", window="0.1s", anchor="end")
    expected = [AUDIO[: round(end * RATE), 0][-RATE // 10 :] / 32768 for end in ends]
    np.testing.assert_allclose(outcome.features.embeddings, expected, atol=1e-6)
    assert outcome.features.end_seconds.tolist() == ends
    assert finished_passes == ["audio"]
