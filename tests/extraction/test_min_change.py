"""`min_change` embeds a frame only if it differs from the last embedded one, whose time step grows otherwise."""

import itertools
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import av
import numpy as np
import pytest
from PIL import Image, ImageDraw, ImageFont

import video_features
from plugins import colour
from support.media.media_files import make_reproducible
from video_features import Features

SUGGESTED = 0.04
FPS = 5


@pytest.fixture(autouse=True)
def register_model(monkeypatch: pytest.MonkeyPatch) -> None:
    colour.change_stream(monkeypatch)


def encode(path: Path, images: Iterable[Any], pix_fmt: str = "yuv420p", times: Iterable[int] | None = None) -> Path:
    """Write H.264 of modest quality, with a keyframe every second."""
    with av.open(str(path), "w") as container:
        options = {"crf": "28", "preset": "veryfast", "x264-params": f"keyint={FPS}:scenecut=0"}
        stream: Any = container.add_stream("libx264", rate=FPS, options=options)
        make_reproducible(stream)
        for pts, image in zip(times or itertools.count(), images, strict=False):
            frame = av.VideoFrame.from_ndarray(image, format="rgb24")
            frame.pts = pts
            if not stream.codec_context.is_open:
                stream.width, stream.height, stream.pix_fmt = frame.width, frame.height, pix_fmt
            container.mux(stream.encode(frame))
        container.mux(stream.encode())
    return path


def slide(lines: list[str]) -> Any:
    image = Image.new("RGB", (1280, 720), "white")
    for index, line in enumerate(lines):
        ImageDraw.Draw(image).text((80, 80 + 40 * index), line, fill="#444", font=ImageFont.load_default(18))
    return np.asarray(image)


def gray(*levels: int) -> Any:
    return np.stack([np.full((48, 64, 3), level, np.uint8) for level in levels])


def extract(source: Any, **settings: Any) -> Features:
    extractor = video_features.load("colour", **{"min_change": SUGGESTED, **settings})
    return extractor.extract(source, source_fps=None if isinstance(source, Path) and source.is_file() else 1)


def steps(features: Features) -> list[tuple[float, float]]:
    return list(zip(features.start_seconds.round(3).tolist(), features.end_seconds.round(3).tolist(), strict=True))


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("pix_fmt", ["yuv420p", "yuv444p10le"])  # compared as YUV planes, and as RGB
def test_one_new_or_edited_line_counts_but_keyframes_do_not(tmp_path: Path, pix_fmt: str) -> None:
    slides = [slide(["Results"]), slide(["Results", "loss = 0.31"]), slide(["Results", "loss = 0.87"])]
    path = encode(tmp_path / "slides.mp4", (image for image in slides for _ in range(8)), pix_fmt)
    assert steps(extract(path)) == [(0, 1.6), (1.6, 3.2), (3.2, 4.8)]
    assert steps(extract(path, keyframes=True)) == [(0, 2), (2, 4), (4, 4.8)]
    assert steps(extract(path, fps=1.25)) == [(0, 1.6), (1.6, 3.2), (3.2, 4.8)]


@pytest.mark.slow
def test_small_object_counts_but_sensor_noise_does_not(tmp_path: Path) -> None:
    rng = np.random.default_rng(0)
    scene = rng.integers(60, 120, (45, 80, 3)).repeat(8, 0).repeat(8, 1)
    images = [(scene + rng.normal(0, 5, scene.shape)).astype(np.uint8) for _ in range(20)]
    for k in range(10, 20):  # 8 × 8 pixels, which move until frame 14
        left = 100 + 7 * min(k, 14)
        images[k][101:109, left : left + 8] = 220
    starts = extract(encode(tmp_path / "camera.mp4", images)).start_seconds
    assert (starts * FPS).round().tolist() == [0, 10, 11, 12, 13, 14]


def test_slow_drift_adds_up() -> None:
    found = extract(gray(*range(100, 130)))  # 0.04 of 255 is 10.2 levels
    assert steps(found) == [(0, 11), (11, 22), (22, 30)]
    assert found.values["colour"][:, 0].tolist() == [100, 111, 122]


def test_color_counts_at_equal_brightness() -> None:
    images = gray(0, 0, 0)
    images[:2, ..., 0], images[2, ..., 1] = 196, 100
    assert steps(extract(images)) == [(0, 2), (2, 3)]


def test_zero_keeps_every_frame() -> None:
    assert len(extract(gray(9, 9, 9), min_change=0)) == 3


def test_image_folder_with_changing_size(tmp_path: Path) -> None:
    for index, width in enumerate([64, 64, 96, 96, 96]):
        Image.new("RGB", (width, 48), "gray").save(tmp_path / f"{index}.png")
    assert steps(extract(tmp_path)) == [(0, 2), (2, 5)]


def test_time_range_and_total() -> None:
    images = gray(0, 0, 0, 0, 200, 200, 200, 200)
    extractor = video_features.load("colour", min_change=SUGGESTED)
    assert steps(extractor.extract(images, source_fps=1, start_seconds=2, end_seconds=7)) == [(2, 4), (4, 7)]
    assert steps(extract(images, extraction_total=4)) == [(0, 4), (4, 8)]


def test_embedding_does_not_grow_across_a_gap(tmp_path: Path) -> None:
    path = encode(tmp_path / "gap.ts", gray(*[90] * 20), times=[*range(10), *range(150, 160)])
    assert steps(extract(path, fps=1)) == [(0, 2), (30, 32)]
    assert steps(extract(path, fps=1, gaps="hold")) == [(0, 32)]


def test_segments_restart_and_pool_by_duration(tmp_path: Path) -> None:
    path = encode(tmp_path / "video.mp4", gray(*[20] * 30, *[120] * 5, *[220] * 15))
    (table := tmp_path / "segments.csv").write_text(f"path,start_seconds,end_seconds\n{path},0,1\n{path},1,10\n")
    assert steps(extract(path, segments=str(table))) == [(0, 1), (1, 6), (6, 7), (7, 10)]
    mean, middle = (
        extract(path, segments=str(table), per=per).values["colour"][1, 0] for per in ("shot", "shot-middle")
    )
    assert mean == pytest.approx((5 * 20 + 120 + 3 * 220) / 9, abs=2)
    assert middle == pytest.approx(20, abs=2)


def test_predictions_last_as_long_as_their_embeddings(monkeypatch: pytest.MonkeyPatch) -> None:
    from torch import nn

    from video_features.extraction import WithHead

    colour.change_stream(
        monkeypatch, labels=list("rgbhw"), build_model=lambda _: WithHead(nn.Identity(), nn.Identity())
    )
    (outcome,) = video_features.extract([gray(0, 0, 200)], "colour", min_change=SUGGESTED, show_pred=True, source_fps=1)
    assert outcome.features is not None and outcome.features.predictions is not None
    assert [(each.start_seconds, each.end_seconds) for each in outcome.features.predictions["colour"]] == [
        (0, 2),
        (2, 3),
    ]


def test_dry_run_gives_an_upper_bound() -> None:
    (plan,) = video_features.plan([gray(0, 0, 0)], "colour", min_change=SUGGESTED, source_fps=1)
    assert plan.is_estimate and plan.frames == {"colour": 3}


WORD_PAIRS = [("open", "done"), ("on", "no"), ("cat", "car"), ("form", "from"), ("2023", "2028"), ("left", "lift")]


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(("size", "ink", "paper"), [(14, "#444", "white"), (18, "#d4d4d4", "#1e1e1e")])
def test_small_edited_words_count_in_1080p(tmp_path: Path, size: int, ink: str, paper: str) -> None:
    font, rng = ImageFont.load_default(size), np.random.default_rng(size)
    words = [before for before, _ in WORD_PAIRS]
    places = [(int(rng.integers(1800)), 150 * line + int(rng.integers(100))) for line in range(len(words))]

    def draw() -> Any:
        image = Image.new("RGB", (1920, 1080), paper)
        for place, word in zip(places, words, strict=True):
            ImageDraw.Draw(image).text(place, word, fill=ink, font=font)
        return np.asarray(image)

    screens = [draw()]
    for line, (_, after) in enumerate(WORD_PAIRS):
        words[line] = after
        screens.append(draw())
    path = encode(tmp_path / "screen.mp4", (screen for screen in screens for _ in range(3)))
    assert (extract(path).start_seconds * FPS).round().tolist() == list(range(0, 3 * len(screens), 3))


@pytest.mark.slow
def test_ringing_around_dense_text_does_not_count(tmp_path: Path) -> None:
    page = slide([" ".join(word for pair in WORD_PAIRS * 2 for word in pair)] * 15)
    assert len(extract(encode(tmp_path / "page.mp4", [page] * 12))) == 1
