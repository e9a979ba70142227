"""Boxes and keypoints: in the player, in thumbnails and as queries. Positions are compared with painted pixels."""

import base64
import io
import re
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from PIL import Image

import video_features as vf
from support.chromium import browser, needs_chromium, open_page, playwright, wait_for
from support.media.media_files import write_video
from support.outputs.painted_boxes import (
    KINDS,
    MARKUP,
    Painted,
    extract_painted,
    find_edges,
    find_red,
    write_changing_video,
)
from support.outputs.viewer_run import address, fetch, fetch_when_indexed, run, serving, text_encoder
from video_features import Features
from video_features.models.base import VideoModel
from video_features.results.lanes import LaneBuilder
from video_features.viewer.static_export import export_viewer

__all__ = ["address", "browser", "open_page", "run", "text_encoder"]


def serve_result(result: dict[str, Any], folder: Path) -> Any:
    """Serve one output for a video of 200 × 100 pixels."""

    class Fixed(VideoModel):
        name = "fixed"

        def read(self, video: Any) -> None:
            return None

        def compute(self, model: Any, frames: None) -> dict[str, Any]:
            return result

    video = write_video(folder / "a.mp4", [np.zeros((100, 200, 3), np.uint8)] * 25)
    list(vf.extract(video, Fixed, output=folder / "out", device="cpu"))
    return serving(folder / "out")


def assert_outlined(image: Image.Image) -> None:
    """Assert that an amber outline, two pixels wide, surrounds the red rectangle, of which it covers two pixels."""
    red, green, blue = np.moveaxis(np.asarray(image.convert("RGB"), int), -1, 0)
    outline = find_edges((red > 170) & (green > 140) & (green - blue > 50))
    assert np.add(outline, [3, 3, -3, -3]) == pytest.approx(find_red(image), abs=2)


@pytest.mark.sample(quick=["rotated", "region"])
@pytest.mark.parametrize("kind", KINDS)
def test_thumbnails_outline_the_box_of_a_hit(kind: str, tmp_path: Path) -> None:
    out = extract_painted(kind, tmp_path)
    hits = vf.search(out, said="moved", contact_sheet=tmp_path / "sheet.png")
    assert_outlined(Image.open(tmp_path / "sheet.png"))
    (content,) = re.findall('base64,([^"]+)', hits[:1]._repr_html_())
    assert_outlined(Image.open(io.BytesIO(base64.b64decode(content))))
    with serving(out) as url:
        (hit,) = fetch(url, "api/said?text=moved")[1]["spans"]
        assert hit["box"] == {"feature": 0, "title": "painted", "step": 2}
        assert_outlined(Image.open(io.BytesIO(fetch(url, f"boxes/0/2.jpg?seconds={hit['best']}")[1])))
        assert [fetch(url, f"boxes/0/{step}.jpg?seconds=1")[0] for step in (3, 4)] == [200, 400]


@pytest.mark.parametrize("change", ["resolution", "rotation of one frame", "rotation of all frames"])
def test_thumbnail_has_the_box_in_a_frame_of_another_shape(change: str, tmp_path: Path) -> None:
    list(vf.extract(write_changing_video(change, tmp_path), Painted, output=tmp_path / "out", device="cpu"))
    vf.search(tmp_path / "out", said="moved", contact_sheet=tmp_path / "sheet.png")
    assert_outlined(Image.open(tmp_path / "sheet.png"))


def test_box_fits_a_frame_that_the_container_crops(tmp_path: Path) -> None:
    out = extract_painted("plain", tmp_path, is_cropped=True)
    vf.search(out, said="moved", contact_sheet=tmp_path / "sheet.png")
    assert_outlined(Image.open(tmp_path / "sheet.png"))


def test_boxes_in_hidden_margins_are_reported(tmp_path: Path) -> None:
    with serving(extract_painted("plain", tmp_path, is_cropped=True, as_stored=True)) as url:
        assert "players hide" in fetch(url, "api/features/0/detections?seconds=0")[1]["problem"]


def test_only_detections_near_the_playhead_are_sent(tmp_path: Path) -> None:
    starts = np.repeat(np.arange(2000), 10) / 25
    result = {"start_seconds": starts, "end_seconds": starts + 0.04, "box": [[20, 10, 100, 75]] * len(starts)}
    with serve_result(result, tmp_path) as url:
        near = fetch(url, "api/features/0/detections?seconds=40.02")[1]
    assert set(range(10_000, 10_010)) <= set(near["steps"]) and len(near["steps"]) < 2100
    assert near["boxes"][0] == [[0.1, 0.1], [0.5, 0.75]]


def test_other_names_and_shapes_are_not_drawn(tmp_path: Path) -> None:
    result = {"boxes": np.ones(4), "box": np.ones(5), "keypoints": np.ones((17, 3))}
    with serve_result(result, tmp_path) as url:
        assert fetch(url, "api/videos/0")[1]["features"][0]["has_detections"] is False


def test_curve_has_the_best_score_at_each_time(tmp_path: Path) -> None:
    scores = np.array([0.6, 1, 0.2, -0.5, np.nan, 0.4])
    embeddings = np.stack([scores, np.sqrt(1 - scores**2)], axis=1)
    result = {"start_seconds": [0, 1, 1, 5, 5, 0], "end_seconds": [3, 2, 2, 6, 6, 1], "embedding": embeddings}
    with serve_result(result, tmp_path) as url:
        (curve,) = fetch_when_indexed(url, "api/features/0/search?step=1")["curves"]
        assert [fetch(url, f"api/features/0/search?step={step}")[0] for step in (-1, 4, 6)] == [400] * 3
    assert curve["edges"] == [0, 1, 2, 3, 5, 6] and curve["gaps"] == [3]
    assert np.delete(curve["scores"], 3) == pytest.approx([0.6, 1, 0.6, -0.5], abs=0.02)


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("shape", [(4,), (4, 1)])
@pytest.mark.parametrize("scale", [1, 1e-6])
def test_numbers_are_a_curve_and_positions_have_no_lane(shape: tuple[int, ...], scale: float, tmp_path: Path) -> None:
    result = {"start_seconds": [0, 0, 1, 2], "end_seconds": [1, 1, 2, 3], "box": np.ones((4, 4))}
    result |= {"keypoints": np.ones((4, 5, 2)), "score": scale * np.reshape([0.2, 0.9, np.nan, -0.5], shape)}
    with serve_result(result, tmp_path) as url:
        (lane,) = fetch(url, "api/videos/0/lanes")[1][0]["lanes"]
        assert fetch(url, "figures/0.svg")[0] == 200
    (curve,) = lane["curves"]
    assert curve["gaps"] == [1] and curve["values"][::2] == pytest.approx([0.9 * scale, -0.5 * scale])


LATE_BOX = {"start_seconds": [0, 0.4], "end_seconds": [0.4, 0.8], "box": [[np.nan] * 4, [20, 10, 100, 75]]}


def test_boxes_alone_are_drawn_as_their_time_ranges(tmp_path: Path) -> None:
    with serve_result(LATE_BOX, tmp_path) as url:
        (lane,) = fetch(url, "api/videos/0/lanes")[1][0]["lanes"]
        assert fetch(url, "figures/0.svg")[0] == 200
    assert lane["layers"] == [[[0, 0.4], [0.4, 0.8]]]


@needs_chromium
@pytest.mark.slow
def test_video_opens_paused_at_its_first_box(open_page: Any, tmp_path: Path) -> None:
    with serve_result({**LATE_BOX, "score": [np.nan, 0.25]}, tmp_path) as url:
        page = open_page(url + "#/videos/a.mp4")
        page.locator(".detections rect").wait_for()
        state = page.locator(".stage video").evaluate("video => [video.paused, video.currentTime]")
        assert state == [True, pytest.approx(0.6, abs=0.01)]
        playwright.expect(page.locator(".lane .legend")).to_have_text("score 0.250")
        page.close()


def seek(page: Any, seconds: float) -> None:
    video = page.locator(".stage video[src]")
    wait_for(page, lambda: video.evaluate("video => video.readyState >= 2"))
    video.evaluate("(video, at) => { video.pause(); video.controls = false; video.currentTime = at; }", seconds)
    wait_for(page, lambda: video.evaluate("video => video.readyState >= 2 && !video.seeking"))
    playwright.expect(page.locator(".detections text")).to_have_text(MARKUP if seconds < 1 else "moved")


def assert_drawn_on_the_rectangle(page: Any) -> None:
    """Compare screenshots with and without the overlay."""
    screen = page.locator(".screen")
    page.locator(".detections text").evaluate("text => text.remove()")
    drawn = np.asarray(Image.open(io.BytesIO(screen.screenshot())), int)
    page.get_by_label("Detections", exact=True).uncheck()
    assert page.locator(".detections *").count() == 0
    bare = np.asarray(Image.open(io.BytesIO(screen.screenshot())), int)
    page.get_by_label("Detections", exact=True).check()
    left, top, right, bottom = painted = find_red(bare)
    differs = np.abs(drawn - bare).max(axis=2) > 60
    line_centers = np.add(find_edges(differs), [1, 1, -1, -1])
    assert line_centers == pytest.approx(painted, abs=2)
    inside = differs[top + 5 : bottom - 5, left + 5 : right - 5]
    keypoint = np.reshape(find_edges(inside), (2, 2)).mean(axis=0)
    assert keypoint == pytest.approx(np.divide(inside.shape[::-1], 2), abs=2)


@needs_chromium
@pytest.mark.slow
@pytest.mark.sample(ci=["preview"])
@pytest.mark.parametrize("kind", KINDS)
def test_player_draws_on_the_rectangle(kind: str, open_page: Any, tmp_path: Path) -> None:
    with serving(extract_painted(kind, tmp_path)) as url:
        page = open_page(url + "#/videos/a.mp4")
        if kind == "preview":
            page.get_by_text("This is a transcoded preview").wait_for()
        for seconds, width, height in [(1.5, 1280, 800), (0.5, 600, 900)]:
            page.set_viewport_size({"width": width, "height": height})
            seek(page, seconds)
            assert_drawn_on_the_rectangle(page)
        page.close()


@needs_chromium
@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("kind", ["rotated", "preview"])
def test_exported_page_draws_while_playing(kind: str, open_page: Any, tmp_path: Path) -> None:
    page = open_page(export_viewer(extract_painted(kind, tmp_path), tmp_path / "page").as_uri() + "#/videos/a.mp4")
    seek(page, 0.5)
    assert_drawn_on_the_rectangle(page)
    page.locator(".stage video").evaluate("video => { video.muted = true; return video.play(); }")
    playwright.expect(page.locator(".detections text")).to_have_text("moved")


@needs_chromium
@pytest.mark.slow
def test_find_similar_starts_from_a_clicked_box(open_page: Any, tmp_path: Path) -> None:
    with serving(extract_painted("plain", tmp_path)) as url:
        page = open_page(url + "#/videos/a.mp4")
        seek(page, 0.5)
        page.locator(".stage video").evaluate("video => { video.controls = true; }")
        box = page.locator(".detections rect").bounding_box()
        page.mouse.click(box["x"] + 20, box["y"] + 20)
        playwright.expect(page.locator(".parts b")).to_have_text(f"Box: {MARKUP}")
        assert page.locator(".stage video").evaluate("video => video.paused")
        page.get_by_role("button", name="Find similar").click()
        playwright.expect(page.locator(".spans .score small")).to_have_text(["similarity 1.00", "similarity 0.60"])
        page.locator(".spans > li > a").nth(1).click()
        playwright.expect(page.locator(".detections .chosen text")).to_have_text("moved")
        playwright.expect(page.locator(".hit-lane .legend")).to_have_text("cosine similarity 0.60")
        page.keyboard.press("p")
        playwright.expect(page.locator(".detections .chosen text")).to_have_text(MARKUP)
        page.close()


def test_curve_has_no_value_between_detections() -> None:
    starts = np.array([1.0, 2.0, 9.0])
    features = Features({"score": np.array([0.25, 0.5, 0.75], np.float32)}, starts, starts + 1, fps=1)
    lane = LaneBuilder(features).build(100)[0]
    assert lane.edges.tolist() == [1, 2, 3, 9, 10]
    np.testing.assert_array_equal(lane.curves["score"], [0.25, 0.5, np.nan, 0.75])
