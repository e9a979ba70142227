"""The feature `quality`: synthetic footage of known size, real clips in several encodings, and ffmpeg's loudness."""

import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from PIL import Image, ImageDraw, ImageFilter, ImageFont

from support.media.ffmpeg_cli import ffmpeg
from support.media.media_files import write_video
from support.media.synthetic_footage import Frames, film, photo, with_bars
from support.models.cores import get_core
from support.running import extract_all
from video_features import SettingsError, extract, load, load_features, plan
from video_features.extraction.extractor import run_extractors
from video_features.media import open_source
from video_features.models import quality

pytestmark = pytest.mark.slow
NOISE = 0.002  # motion below this counts as none; a fifth of the threshold that the manual suggests


def measure(source: Frames | Path, fps: float = 5, **range: float) -> dict[str, Any]:
    return load("quality").extract(source, source_fps=None if isinstance(source, Path) else fps, **range).measures


def encode(frames: Frames, path: Path, fps: int = 5, options: str = "-c:v libx264 -preset veryfast -crf 23") -> Path:
    source = f"-f rawvideo -pix_fmt rgb24 -s {frames.shape[2]}x{frames.shape[1]} -r {fps} -i -"
    ffmpeg(source, options, "-pix_fmt yuv420p -x264opts cpu-independent=1", path, stdin=frames.tobytes())
    return path


@pytest.mark.parametrize("speed", [0.02, 0.1, 0.5])
def test_pan_is_camera_motion(tmp_path: Path, speed: float) -> None:
    measures = measure(encode(film(pan=speed), tmp_path / "pan.mp4"))
    assert measures["camera_motion"] == pytest.approx(speed, rel=0.05, abs=NOISE)
    assert measures["object_motion"].max() < NOISE and not measures["frozen"].any()


@pytest.mark.parametrize("rate", [0.05, 0.3, -0.2])
def test_zoom_is_camera_motion(tmp_path: Path, rate: float) -> None:
    measures = measure(encode(film(zoom=rate), tmp_path / "zoom.mp4"))
    mean_radius = np.hypot(*np.mgrid[-180:180, -320:320]).mean() / 360
    assert measures["camera_motion"] == pytest.approx(abs(rate) * mean_radius, rel=0.05)
    assert measures["object_motion"].max() < NOISE


@pytest.mark.parametrize(("speed", "side", "pan"), [(0.1, 0.4, 0), (0.3, 0.4, 0), (0.2, 0.25, 0), (0.3, 0.4, 0.1)])
def test_object_motion_is_speed_times_area(tmp_path: Path, speed: float, side: float, pan: float) -> None:
    measures = measure(encode(film(box_speed=speed, box_side=side, pan=pan), tmp_path / "box.mp4"))
    assert measures["object_motion"].mean() == pytest.approx(speed * side**2 * 9 / 16, rel=0.5 if side < 0.4 else 0.3)
    assert measures["camera_motion"] == pytest.approx(pan, rel=0.05, abs=NOISE)


def test_object_on_a_plain_background_is_not_the_camera() -> None:
    measures = measure(film(Image.new("RGB", (1280, 720), "gray"), box_speed=0.2))
    assert measures["camera_motion"].max() < NOISE
    assert measures["object_motion"].mean() == pytest.approx(0.2 * 0.4**2 * 9 / 16, rel=0.4)


@pytest.mark.parametrize(("fps", "size"), [(2, (320, 180)), (12, (1280, 720)), (24, (426, 240)), (60, (320, 180))])
def test_motion_is_independent_of_rate_and_size(fps: int, size: tuple[int, int]) -> None:
    measures = measure(film(pan=0.1, box_speed=0.15, fps=fps, size=size), fps)
    assert len(measures["frozen"]) == 5 and not measures["frozen"].any()
    assert measures["camera_motion"] == pytest.approx(0.1, rel=0.05)
    assert measures["object_motion"].mean() == pytest.approx(0.15 * 0.4**2 * 9 / 16, rel=0.3)


def test_cut_is_not_motion_of_either_shot() -> None:
    shots = [film(), film(photo("bikes", 160), pan=0.2), film(photo("bikes", 100), seconds=0.2), film(), film() * 0]
    measures = measure(np.concatenate(shots))
    assert measures["camera_motion"] == pytest.approx([0] * 5 + [0.2] * 5 + [0] * 11, abs=0.01)
    assert measures["object_motion"].max() < NOISE


def test_fast_real_motion_is_not_taken_for_cuts(bikes: Path) -> None:
    """A bus passes close to the camera, and hides much of the frame within one time step."""
    assert measure(bikes, start_seconds=3.2, end_seconds=4.4)["object_motion"].min() > 0.05


def test_fade_and_noise_are_not_motion() -> None:
    fade = film() * np.linspace(1, 0.3, 5)[:, None, None, None]
    noisy = film() + np.random.default_rng(0).normal(0, 10, (5, 360, 640, 1))
    for frames in (fade, noisy):
        measures = measure(frames.clip(0, 255).astype(np.uint8))
        assert max(measures["camera_motion"].max(), measures["object_motion"].max()) < NOISE


def test_freeze_survives_compression_but_not_a_small_object(tmp_path: Path) -> None:
    moving = film(box_speed=0.1, box_side=0.05)
    frames = np.concatenate([moving, moving[[-1] * 5]])
    measures = measure(encode(frames, tmp_path / "freeze.mp4", options="-c:v libx264 -crf 23 -g 3"))
    assert measures["frozen"].tolist() == [0, 0, 0, 0, 0.5, 1, 1, 1, 1, 1]


def test_slides_of_a_video_with_a_low_rate_are_frozen() -> None:
    measures = measure(film(pan=0.2, seconds=0.4), fps=0.5)
    assert measures["frozen"].tolist() == [1] * 20 and not measures["camera_motion"].any()


@pytest.mark.parametrize("height", [360, 1080])
@pytest.mark.parametrize("sigma", [0.004, 0.008, 0.016])
def test_sharpness_of_an_edge_gives_its_blur(sigma: float, height: int) -> None:
    edge = np.full((height, height), 60, np.uint8)
    edge[:, height // 2 :] = 200
    blurred = np.asarray(Image.fromarray(edge).filter(ImageFilter.GaussianBlur(sigma * height)).convert("RGB"))
    (sharpness,) = measure(blurred[None])["sharpness"]
    width = np.hypot(sigma, 0.0026)  # resizing and differentiating add some blur
    assert sharpness == pytest.approx(1 - width / np.hypot(width, 0.005), abs=0.02)


def test_sharpness_ignores_contrast() -> None:
    frame = film(seconds=0.2)[0]
    sharp, dim, blank = measure(np.stack([frame, frame // 3 + 40, frame * 0 + 128]))["sharpness"]
    assert dim == pytest.approx(sharp, abs=0.01) and blank == 0


def test_brightness_and_contrast_are_mean_and_deviation_of_luma() -> None:
    frames = film(seconds=0.2)
    luma, measures = np.asarray(Image.fromarray(frames[0]).convert("L")) / 255, measure(frames)
    assert measures["brightness"] == pytest.approx(luma.mean(), abs=0.005)
    assert measures["contrast"] == pytest.approx(luma.std(), abs=0.005)


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("bars", [(60, 60, 0, 0), (0, 0, 161, 161), (45, 45, 80, 80), (0, 30, 0, 0)])
def test_bars_are_measured_and_change_nothing_else(tmp_path: Path, bars: tuple[int, int, int, int]) -> None:
    frames = film(pan=0.1, box_speed=0.3)
    boxed = with_bars(frames, *bars)
    plain, measures = measure(encode(frames, tmp_path / "plain.mp4")), measure(encode(boxed, tmp_path / "bars.mp4"))
    assert not plain["borders"].any()
    assert measures["borders"] == pytest.approx(1 - frames.size / boxed.size, abs=0.01)
    for name in ("camera_motion", "object_motion", "sharpness", "brightness", "contrast"):
        assert measures[name].mean() == pytest.approx(plain[name].mean(), rel=0.1 if "object" in name else 0.03), name


def to_still(gray: np.ndarray) -> np.ndarray:
    return np.stack([gray, gray]).astype(np.uint8)[..., None].repeat(3, axis=-1)


@pytest.mark.parametrize("level", [11, 16, 25, 128, 235, 255])
@pytest.mark.parametrize("bars", [((45, 45), (0, 0)), ((0, 0), (80, 80))])
def test_flat_bars_count_at_any_level(level: int, bars: tuple) -> None:
    frame = np.random.default_rng(0).integers(60, 200, (360, 640))
    (top, _), (left, _) = bars
    boxed = np.pad(frame[top : 360 - top, left : 640 - left], bars, constant_values=level)
    assert measure(to_still(boxed))["borders"] == pytest.approx(0.25)


@pytest.mark.parametrize(
    "kind", ["flat sky", "sky and ground with gradients", "grainy sky and ground", "door", "title"]
)
def test_dark_gray_content_is_not_a_bar(kind: str) -> None:
    random = np.random.default_rng(0)
    frame = random.integers(60, 200, (360, 640))
    if kind == "flat sky":  # above a straight horizon, with dark corners below
        frame[:100] = frame[-8:] = 16
    elif kind == "sky and ground with gradients":
        frame[:80] = np.linspace(12, 24, 80)[:, None]
        frame[-80:] = frame[79::-1]
    elif kind == "grainy sky and ground":
        frame[:80] = frame[-80:] = random.integers(11, 23, (80, 640))
    elif kind == "door":  # lit, in a dark room
        frame = np.pad(frame[:150, :240], ((100, 110), (200, 200)), constant_values=16)
        frame[:, 300:340] = 60
    else:
        frame = np.pad(frame[:40, :400], ((160, 160), (120, 120)), constant_values=18)
    assert not measure(to_still(frame))["borders"].any()


@pytest.mark.parametrize("color", ["white", "gray", "0x00b140", "blue"])
def test_colored_bars_beside_a_pan_are_borders_and_no_object(tmp_path: Path, color: str) -> None:
    options = f"-vf pad=640:360:184:0:{color} -c:v libx264 -preset veryfast -crf 26"
    measures = measure(encode(film(pan=0.1, size=(270, 360)), tmp_path / "bars.mp4", options=options))
    assert measures["borders"] == pytest.approx(1 - 270 / 640, abs=0.01)
    assert measures["object_motion"].max() < NOISE


def draw_slide(background: str, ink: str, *, has_rules: bool) -> Image.Image:
    slide = Image.new("RGB", (640, 360), background)
    draw = ImageDraw.Draw(slide)
    for top in range(50, 310, 22):
        draw.text((40, top), "The quick brown fox jumps over the lazy dog again", ink, ImageFont.load_default(20))
    if has_rules:
        draw.rectangle((30, 40, 610, 320), outline=ink, width=2)
    return slide


@pytest.mark.parametrize("has_rules", [False, True])
@pytest.mark.parametrize(("background", "ink"), [("white", "black"), ("royalblue", "white")])
def test_slide_is_sharp_and_has_no_bars(background: str, ink: str, has_rules: bool) -> None:
    measures = measure(np.asarray(draw_slide(background, ink, has_rules=has_rules))[None])
    assert measures["sharpness"] > 0.6 and not measures["borders"].any()


@pytest.mark.parametrize("kind", ["sky", "wall"])
def test_blank_area_is_neither_a_bar_nor_blur(kind: str) -> None:
    scene = film(seconds=0.2)[0]
    frame = np.full_like(scene, 215)
    detail = np.s_[290:] if kind == "sky" else np.s_[100:260, 240:400]  # a horizon, or a picture on the wall
    frame[detail] = scene[detail]
    measures = measure(frame[None])
    assert measures["sharpness"] > 0.3 and not measures["borders"].any()


@pytest.mark.parametrize("overlay", ["subtitles", "logo"])
@pytest.mark.parametrize(("name", "index"), [("bigbuckbunny", 60), ("bikes", 160), ("bikes", 100)])
def test_overlay_does_not_make_a_blurred_frame_sharp(name: str, index: int, overlay: str) -> None:
    blurred = photo(name, index).resize((640, 360)).filter(ImageFilter.GaussianBlur(5))
    covered = blurred.copy()
    draw, font = ImageDraw.Draw(covered), ImageFont.load_default(22)
    if overlay == "subtitles":
        draw.text((150, 295), "I waited for you until the morning.\nWhere have you been?", "white", font)
    else:
        draw.rectangle((555, 15, 620, 50), "white")
        draw.text((565, 20), "TV 5", "black", font)
    plain, with_overlay = measure(np.stack([blurred, covered]))["sharpness"]
    assert plain < 0.2 and with_overlay == pytest.approx(plain, abs=0.06)


def test_outputs_of_former_measures_are_not_taken_for_done(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    video = write_video(tmp_path / "a.mp4", to_still(np.full((96, 160), 150)))
    with monkeypatch.context() as legacy:
        legacy.setattr(quality, "MEASURES_VERSION", "1")
        extract_all(video, "quality", tmp_path / "out")
    (outcome,) = extract_all(video, "quality", tmp_path / "out", overwrite=True)
    assert outcome.status == "done"


def test_dark_content_is_not_a_bar() -> None:
    y, x = np.mgrid[-180:180, -320:320]
    moon = np.where(np.hypot(x, y) < 120, 220, 0).astype(np.uint8)
    assert not measure(np.stack([moon, moon * 0])[..., None].repeat(3, axis=-1))["borders"].any()


@pytest.mark.long
def test_order_of_real_clips_is_independent_of_resolution_and_codec(
    tmp_path: Path, bikes: Path, bigbuckbunny: Path, carphone: Path
) -> None:
    clips = [(bikes, 4.5), (bikes, 5.6), (bikes, 7.6), (bigbuckbunny, 1), (carphone, 1.2)]
    encodings = [(360, "libx264 -crf 23"), (1080, "libx264 -preset ultrafast -crf 23"), (360, "mpeg4 -q:v 4")]
    results = []
    for height, codec in encodings:
        results.append([])
        for index, (source, start) in enumerate(clips):
            scale = f"fps=5,scale={height * 16 // 9}:{height - index * height // 45},pad=iw:{height}:0:-1"
            ffmpeg(f"-ss {start} -t 0.8 -i", source, f"-an -vf {scale} -c:v {codec}", path := tmp_path / "clip.mp4")
            results[-1].append({name: values.mean() for name, values in measure(path).items()})
    for name in ("camera_motion", "object_motion", "sharpness", "brightness", "contrast", "borders"):
        first, *others = ([clip[name] for clip in result] for result in results)
        for values in others:
            assert np.argsort(values).tolist() == np.argsort(first).tolist(), name


def write_tone(path: Path, audio: str, seconds: float = 2) -> Path:
    ffmpeg(f"-f lavfi -i testsrc2=s=64x48:r=10:d={seconds} -f lavfi -i {audio} -c:v mpeg4 -g 5 -c:a pcm_s16le", path)
    return path


def read_ebur128(path: Path) -> np.ndarray:
    """Return ffmpeg's momentary loudness for 0 to 0.4 s, 0.2 to 0.6 s and so on."""
    text = ffmpeg("-i", path, "-vn -af ebur128=metadata=1,ametadata=print:key=lavfi.r128.M:file=- -f null -").decode()
    return np.array(re.findall(r"r128\.M=(\S+)", text), float)[3::2]


@pytest.mark.parametrize(
    "audio",
    [
        "sine=60:d=2",
        "sine=5000:r=16000:d=2",
        "anoisesrc=c=pink:d=2:seed=1,pan=stereo|c0=c0|c1=-0.5*c0",
        "anoisesrc=a=0.2:d=2:seed=1,pan=5.1|FL=0.1*c0|LFE=c0|BL=0.5*c0",
        None,
    ],
)
def test_loudness_matches_ffmpeg(tmp_path: Path, bigbuckbunny: Path, audio: str | None) -> None:
    path = bigbuckbunny if audio is None else write_tone(tmp_path / "tone.mov", audio)
    power = 10 ** (measure(path, end_seconds=2)["loudness"] / 10)
    assert 10 * np.log10((power[:-1] + power[1:]) / 2) == pytest.approx(read_ebur128(path)[:9], abs=0.2)


def test_video_shorter_than_a_step_gets_one(tmp_path: Path) -> None:
    path = encode(film(seconds=0.2), tmp_path / "frame.mp4", fps=25)
    assert len(measure(path)["sharpness"]) == 1
    assert next(iter(plan(path, "quality"))).shapes == {"quality": {"quality": (1, 8)}}


def test_loudness_without_audio_differs_from_silence(tmp_path: Path) -> None:
    assert np.isnan(measure(film(seconds=0.4))["loudness"]).all()
    loudness = measure(write_tone(tmp_path / "short.mov", "sine=997:d=1"))["loudness"]
    assert loudness == pytest.approx([20 * np.log10(1 / 8) - 3.01] * 5 + [-70] * 5, abs=0.1)  # lavfi's amplitude is 1/8


def test_time_range_has_the_values_of_the_full_video(tmp_path: Path) -> None:
    path = write_tone(tmp_path / "rising.mov", "aevalsrc=t/8*sin(6000*t):d=3", seconds=6)
    full = measure(path)
    for start, end in [(2, 4), (4.6, 5.6)]:  # the second starts after the end of the audio
        part = measure(path, start_seconds=start, end_seconds=end)
        for name, values in part.items():  # the motion at both ends has only one neighbor
            steps = slice(1, -1) if "motion" in name else slice(None)
            assert values[steps] == pytest.approx(full[name][round(5 * start) : round(5 * end)][steps], abs=1e-4), name


def test_segments_are_measured_separately(tmp_path: Path) -> None:
    path = write_tone(tmp_path / "a.mov", "aevalsrc=gte(t\\,1.1)*sin(6264*t):d=2")
    (table := tmp_path / "table.csv").write_text("path,start_seconds,end_seconds\na.mov,0.5,1.1\na.mov,1.1,1.5\n")
    features = load("quality", segments=str(table)).extract(path)
    assert features.start_seconds == pytest.approx([0.5, 0.7, 0.9, 1.1, 1.3])
    assert features.measures["loudness"] == pytest.approx([-70] * 3 + [-3.01] * 2, abs=0.1)


@pytest.mark.parametrize("format", ["save_numpy", "save_parquet", "save_hdf5"])
def test_runs_are_planned_saved_and_resumed(tmp_path: Path, format: str) -> None:
    path = write_tone(tmp_path / "a.mov", "sine=d=2")
    assert next(iter(plan(path, "quality"))).shapes == {"quality": {"quality": (10, 8)}}
    runs = [list(extract(path, "quality", output=tmp_path / "out", format=format)) for _ in range(2)]
    assert [outcome.status for (outcome,) in runs] == ["done", "skipped"]
    np.testing.assert_equal(load_features(tmp_path / "out").measures, measure(path))


def test_values_do_not_depend_on_the_other_features_of_a_run(tmp_path: Path, small_vggish: Any) -> None:
    path = write_tone(tmp_path / "a.mov", "sine=d=2")

    with open_source(path) as source:
        together, _ = run_extractors(source, [get_core(load("quality")), get_core(small_vggish())])
    np.testing.assert_equal(together.measures, measure(path))


def test_missing_opencv_names_the_extra(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(quality, "find_spec", lambda name: None)
    with pytest.raises(SettingsError, match=r"extra, \[quality\]"):
        load("quality")


def test_pytorch_is_not_imported(tmp_path: Path) -> None:
    path = write_tone(tmp_path / "a.mov", "sine=d=2")
    code = (
        f"import sys, video_features as v; v.load('quality', device='cpu').extract({str(path)!r}); print(*sys.modules)"
    )
    modules = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout.split()
    assert "cv2" in modules and not {"torch", "openvino"} & set(modules)


def test_sharp_subject_before_a_blurred_background_is_sharp() -> None:
    blurred = photo().filter(ImageFilter.GaussianBlur(8))
    assert measure(film(blurred, seconds=0.4))["sharpness"].max() < 0.2
    assert measure(film(blurred, seconds=0.4, box_speed=0, box_side=0.6))["sharpness"].min() > 0.3


def test_margins_of_a_slide_are_no_borders() -> None:
    slide = Image.new("RGB", (640, 360), "white")
    slide.paste(photo().resize((480, 250)), (80, 80))
    ImageDraw.Draw(slide).text((80, 20), "Results", "black", ImageFont.load_default(28))
    assert not measure(np.stack([np.asarray(slide)] * 2))["borders"].any()
