"""Searching in the viewer, in Chromium: saving and cutting results, returning to them, and spoken words."""

import io
import json
import shutil
import zipfile
from fractions import Fraction
from pathlib import Path
from typing import Any

import av
import numpy as np
import pytest

from support.chromium import browser, download, needs_chromium, open_page, playwright, search_for, wait_for
from support.media.media_files import write_video
from support.outputs.saved_transcripts import write_transcript
from support.outputs.viewer_run import HOSTILE, address, fetch, run, serving, text_encoder, write_features
from video_features import read_segment_table, search

__all__ = ["address", "browser", "open_page", "run", "text_encoder"]
pytestmark = [pytest.mark.slow, needs_chromium]
MARKUP = "<img src=x onerror=alert(1)>"
SEARCH = "#/search?feature=clip%20ViT-B_32&text=0"
READ_COLUMN = """(canvas, share) => {
    const ruler = canvas.matches(".curves canvas") ? RULER_HEIGHT : 0;
    return [...canvas.getContext("2d").getImageData(share * canvas.width, ruler, 1, canvas.height - ruler).data];
}"""
READ_BRIGHTNESS = """video => {
    const context = document.createElement("canvas").getContext("2d");
    context.drawImage(video, 0, 0);
    return context.getImageData(8, 8, 1, 1).data[0];
}"""


def write_scores(folder: Path, video: Path, scores: list[float], first_axis: int = 1) -> None:
    """Write embeddings with these cosine similarities to the text "0". Each is a scene, and so a hit, of its own."""
    embeddings = np.zeros((len(scores), 32), np.float32)
    for step, score in enumerate(scores):
        embeddings[step, [0, first_axis + step]] = score, np.sqrt(1 - score**2)
    write_features(folder, video, "clip", embeddings, "ViT-B_32")


def read_curve(canvas: Any, share: float) -> tuple[float, float]:
    """Return the curve's height and the shading's opacity, both from 0 to 1, at a fraction of the canvas's width."""
    canvas.wait_for()
    pixels = np.reshape(canvas.evaluate(READ_COLUMN, share), (-1, 4))
    blueness = (pixels[:, 2] - pixels[:, 0]) * pixels[:, 3]
    assert blueness.max() > 0, "there is no curve"
    return 1 - blueness.argmax() / len(pixels), np.median(pixels[:, 3]) / 255


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("offset", [0, -0.4], ids=["positive", "negative"])
def test_curves_share_the_scale_of_the_search(offset: float, open_page: Any, tmp_path: Path) -> None:
    write_scores(tmp_path, tmp_path / "a.mp4", [0.22 + offset, 0.30 + offset])
    write_scores(tmp_path, tmp_path / "b.mp4", [0.20 + offset, 0.25 + offset], first_axis=3)
    with serving(tmp_path) as other:
        page = open_page(other + SEARCH)
        page.get_by_text("Ranked by cosine similarity").wait_for()
        canvases = page.locator(".curves canvas").all()
        heights, opacities = np.transpose([read_curve(canvas, share) for canvas in canvases for share in (0.3, 0.7)])
        assert heights == pytest.approx([0.2, 1, 0, 0.5], abs=0.1)
        assert opacities[1] > 4 * opacities[3] > 4 * opacities[2] == 0

        page.get_by_role("link", name="2. b.mp4").click()
        height, opacity = read_curve(page.locator(".hit-lane canvas"), 0.7)
        assert (height, opacity) == (pytest.approx(0.5, abs=0.1), opacities[3]), "a weak hit stays weak"
        page.close()


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("scores", [[0.25], [0.25, 0.25]], ids=["single", "equal"])
def test_scores_without_a_range_are_drawn(scores: list[float], open_page: Any, tmp_path: Path) -> None:
    write_scores(tmp_path, tmp_path / "a.mp4", scores)
    with serving(tmp_path) as other:
        page = open_page(other + SEARCH)
        height, opacity = read_curve(page.locator(".curves canvas"), 0.3)
        assert height > 0.8 and opacity > 0.3
        page.close()


@pytest.mark.long
def test_opened_hit_shows_its_best_frame_range_and_curve(open_page: Any) -> None:
    def check(page: Any) -> None:
        playwright.expect(page.locator(".hit-lane")).to_contain_text("Hit 0:01.5–0:02.0")
        playwright.expect(page.locator(".hit-lane .legend")).to_have_text("cosine similarity 1.00")
        video = page.locator("video[src]")
        wait_for(page, lambda: video.evaluate("video => video.readyState >= 2 && !video.seeking"))
        assert video.evaluate("video => [video.paused, video.currentTime]") == [True, pytest.approx(1.75, abs=0.01)]
        outline, axis = page.locator(".hit-outline").bounding_box(), page.locator(".ruler").bounding_box()
        assert (outline["x"] - axis["x"]) / axis["width"] == pytest.approx(1.5 / 4, abs=0.01)
        assert outline["width"] / axis["width"] == pytest.approx(0.5 / 4, abs=0.01)

    search_for(page := open_page(), "3")
    page.locator(".spans > li > a").first.click()
    check(page)
    playwright.expect(page.locator(".hit-lane canvas")).to_be_in_viewport(ratio=1)
    check(open_page(page.url))  # a shared link has no session storage
    page.get_by_role("button", name="Find similar").click()
    page.get_by_role("heading", name="similar to a.mp4 at 0:01.8").wait_for()
    page.go_back()
    check(page)
    page.get_by_role("button", name="Select the hit").click()
    page.get_by_role("button", name="Add to selection").click()
    playwright.expect(page.locator("#selected li")).to_contain_text("a.mp4 0:01.5–0:02.0")
    page.get_by_role("link", name="Back to the results").click()
    playwright.expect(page.get_by_role("heading", level=1)).to_have_text("3")


def test_long_details_do_not_push_the_curve_out_of_the_window(open_page: Any) -> None:
    search_for(page := open_page(), "3")
    page.locator(".spans > li > a").first.click()
    page.locator(".hit-lane canvas").wait_for()
    for settings in page.locator(".facts summary").all():
        settings.click()
    page.evaluate("window.scrollTo(0, 0)")

    assert page.locator(".facts").bounding_box()["height"] > page.viewport_size["height"] / 2
    curve = page.locator(".hit-lane canvas").bounding_box()
    assert curve["y"] + curve["height"] <= page.viewport_size["height"]


def test_hit_on_a_keyframe_does_not_open_on_the_frame_before(open_page: Any, tmp_path: Path) -> None:
    """Frame 1 of 30 per second starts at 0.0333 s, which rounding puts into frame 0."""
    video = tmp_path / "a.mp4"
    write_video(video, [np.full((48, 64, 3), level, np.uint8) for level in (0, 200, 0)], fps=Fraction(30))
    embeddings = np.eye(3, 32, dtype=np.float32)[[1, 0, 2]]
    write_features(tmp_path / "out", video, "clip", embeddings, "ViT-B_32", seconds=0.1, settings={"keyframes": True})
    with serving(tmp_path / "out") as other:
        page = open_page(other + SEARCH)
        page.locator(".spans > li > a").first.click()
        player = page.locator("video[src]")
        wait_for(page, lambda: player.evaluate("video => video.readyState >= 2 && !video.seeking"))
        wait_for(page, lambda: player.evaluate(READ_BRIGHTNESS) > 100)
        page.close()


def test_near_duplicate_in_a_long_video_is_opened_in_detail(open_page: Any, tmp_path: Path) -> None:
    axes = np.eye(32, dtype=np.float32)
    embeddings = np.tile(axes[1], (3600, 1))
    embeddings[2000] = axes[0] + 0.1 * axes[1]
    write_features(tmp_path, tmp_path / "a.mp4", "clip", axes[[0, 1]], "ViT-B_32")
    write_features(tmp_path, tmp_path / "long.mp4", "clip", embeddings, "ViT-B_32", seconds=3600)
    with serving(tmp_path) as other:
        page = open_page(other + SEARCH)
        page.get_by_text("and 1 similar").first.click()
        page.get_by_role("link", name="long.mp4 33:20.0–33:21.0").click()
        canvas = page.locator(".hit-lane canvas")
        assert [read_curve(canvas, share)[0] for share in (0.48, 0.5, 0.52)] == pytest.approx([0, 1, 0], abs=0.1)
        assert page.locator(".hit-outline").bounding_box()["width"] > 10
        page.close()


@pytest.mark.long
def test_hit_of_an_image_search(open_page: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        "video_features.analysis.search.queries.embed_image_query",
        lambda saved, content, model: (np.eye(32)[int(content)], []),
    )
    page = open_page()
    page.locator("#by-image:enabled").wait_for()
    page.locator("#image").set_input_files({"name": "a.png", "mimeType": "image/png", "buffer": b"3"})
    page.locator(".spans > li > a").first.click()
    page.locator(".hit-lane").wait_for()
    page.reload()
    playwright.expect(page.locator(".hit-lane .legend")).to_have_text("cosine similarity 1.00")
    shared = open_page(page.url)
    playwright.expect(shared.locator(".hit-lane")).to_contain_text("The query image is not stored in this tab")
    playwright.expect(shared.locator(".hit-lane")).to_contain_text("Hit 0:01.5–0:02.0")


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(("presses", "best"), [(0, "0:00.0–0:00.5"), (2, "0:02.0–0:02.5"), (5, "0:03.5–0:04.0")])
def test_find_similar_uses_the_current_frame(presses: int, best: str, open_page: Any) -> None:
    """Each key press seeks by a second, and five go past the end."""
    page = open_page("#/videos/a.mp4")
    wait_for(page, lambda: page.locator("video").evaluate("video => video.readyState"))
    for _ in range(presses):
        page.keyboard.press("ArrowRight")
    page.get_by_role("button", name="Find similar").click()
    playwright.expect(page.locator(".spans > li").first).to_contain_text(f"a.mp4{best}similarity 1.00")
    page.locator(".spans > li > a").first.click()
    playwright.expect(page.locator(".hit-lane .legend")).to_have_text("cosine similarity 1.00")


def test_saved_results_equal_those_of_search(open_page: Any, run: Path, tmp_path: Path) -> None:
    search_for(page := open_page(), "3")
    page.get_by_text("Ranked by cosine similarity").wait_for()
    saved = read_segment_table(download(page, page.get_by_role("button", name="CSV"), tmp_path / "hits.csv"))
    expected = search(run, "3", top=24)
    assert (saved[0].path, saved[0].start_seconds, saved[0].end_seconds) == (str(run.parent / "videos/a.mp4"), 1.5, 2)
    assert [(row.path, row.start_seconds) for row in saved] == [(hit.path, hit.start_seconds) for hit in expected]
    assert saved.columns == expected.columns
    assert [float(row.score) for row in saved] == pytest.approx([hit.score for hit in expected], abs=1e-4)


def test_only_the_checked_hits_are_saved(open_page: Any, tmp_path: Path) -> None:
    def save() -> list[tuple[int, float]]:
        file = download(page, page.get_by_role("button", name="JSON"), tmp_path / "hits.json")
        return [(row["rank"], row["score"]) for row in json.loads(file.read_text())]

    write_scores(tmp_path / "out", tmp_path / "a.mp4", [0.2, 0.4, 0.3])
    with serving(tmp_path / "out") as other:
        page = open_page(other + SEARCH)
        page.get_by_text("Ranked by cosine similarity").wait_for()
        checkboxes = page.locator(".spans").get_by_role("checkbox")
        checkboxes.nth(1).uncheck()
        page.get_by_role("link", name="1. a.mp4").click()
        page.evaluate("update()")  # as when the run changes: the search is then repeated
        page.get_by_role("link", name="Back to the results").click()
        page.get_by_text("2 of 3").wait_for()
        assert save() == [(1, 0.4), (3, 0.2)]

        page.get_by_label("Save all").check()
        assert save() == [(1, 0.4), (2, 0.3), (3, 0.2)]
        page.get_by_label("Save all").uncheck()
        playwright.expect(page.get_by_role("button", name="Clips")).to_be_disabled()
        checkboxes.nth(1).press("Space")
        assert save() == [(2, 0.3)]
        checkboxes.nth(1).press("/")
        playwright.expect(page.locator("#text")).to_be_focused()
        page.close()


def test_improbable_hits_are_set_apart_and_not_saved(
    open_page: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def save() -> list[int]:
        file = download(page, page.get_by_role("button", name="JSON"), tmp_path / "hits.json")
        return [row["rank"] for row in json.loads(file.read_text())]

    probabilities = {0.5: 0.9, 0.4: 0.004, 0.2: 0.0009, 0.1: 0.0}
    monkeypatch.setattr(
        "video_features.analysis.search.queries.load_probability_function",
        lambda item, model: lambda score: probabilities[round(score, 1)],
    )
    write_scores(tmp_path / "out", tmp_path / "a.mp4", [0.2, 0.5, 0.1, 0.4])
    with serving(tmp_path / "out") as other:
        page = open_page(other + SEARCH)
        page.get_by_role("heading", name="2 improbable hits").wait_for()
        playwright.expect(page.locator(".improbable li").first).to_contain_text("3. a.mp4")
        assert page.locator(".score small").all_inner_texts() == [
            *("similarity 0.50", "match 90%", "similarity 0.40", "match 0.4%"),
            *("similarity 0.20", "match < 0.1%", "similarity 0.10", "match < 0.1%"),
        ]
        widths = np.array([bar.bounding_box()["width"] for bar in page.locator(".score i").all()])
        assert widths / widths[0] == pytest.approx([1, 0.75, 0.25, 0], abs=0.03)
        assert save() == [1, 2]
        page.locator(".improbable").get_by_role("checkbox").last.check()
        assert save() == [1, 2, 4]
        page.get_by_label("Save all").check()
        assert save() == [1, 2, 3, 4]
        page.close()


def test_link_with_the_extractor_name_before_the_model_still_works(open_page: Any) -> None:
    page = open_page("#/search?feature=name%20clip%20ViT-B_32&text=3")
    page.get_by_text("Ranked by cosine similarity").wait_for()


def test_choices_outlast_updates_and_cover_hits_that_are_not_rendered(open_page: Any, tmp_path: Path) -> None:
    """While the folder is being read, the results are partial, and the viewer requests them again."""
    is_final = False

    def respond(route: Any) -> None:
        found = route.fetch().json()
        if not is_final:
            found.update(spans=found["spans"][1:3], is_final=False)
        route.fulfill(json=found)

    write_transcript(tmp_path / "out", tmp_path / "a.mp4", ["yes."] * 200)  # one word per second
    with serving(tmp_path / "out") as other:
        page = open_page(other)
        page.route("**/api/said?*", respond)
        search_for(page, "yes")
        page.get_by_label("Save a.mp4 0:01.0–0:02.0").dispatch_event("click")
        is_final = True
        page.get_by_text("199 of 200").wait_for()
        playwright.expect(page.get_by_label("Save a.mp4 0:01.0–0:02.0")).not_to_be_checked()
        file = download(page, page.get_by_role("button", name="JSON"), tmp_path / "hits.json")
        assert [row["start_seconds"] for row in json.loads(file.read_text())] == [0, *range(2, 200)]
        page.close()


def test_the_query_survives_opening_a_hit(open_page: Any) -> None:
    search_for(page := open_page(), "3")
    page.locator(".spans > li > a").first.click()
    page.locator("video[src]").wait_for()
    playwright.expect(page.locator("#text")).to_have_value("3")
    page.reload()
    playwright.expect(page.locator("#text")).to_have_value("3")
    page.get_by_role("link", name="Back to the results").click()
    playwright.expect(page.locator(".spans > li").first).to_contain_text("0:01.5–0:02.0")
    page.get_by_role("link", name="video_features").click()
    playwright.expect(page.locator("#text")).to_have_value("")


def test_a_search_is_not_lost_when_the_player_pauses(open_page: Any) -> None:
    page = open_page("#/videos/a.mp4")
    page.locator("video[src]").wait_for()
    page.evaluate("""() => {
        location.hash = "#/search?feature=clip%20ViT-B_32&text=3";
        document.querySelector("video").dispatchEvent(new Event("pause"));
    }""")
    page.get_by_text("Ranked by cosine similarity").wait_for()


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("has_embeddings", [True, False])
def test_spoken_words_are_found_and_escaped(has_embeddings: bool, open_page: Any, run: Path, tmp_path: Path) -> None:
    if has_embeddings:
        shutil.copytree(run / "clip", tmp_path / "clip")
    write_transcript(tmp_path, run.parent / "videos" / HOSTILE, ["Hi.", "Take", "3", MARKUP])
    with serving(tmp_path) as other:
        search_for(page := open_page(other), "3")
        hit = page.locator(".said .spans > li")
        playwright.expect(hit.locator(".sentence")).to_have_text(f"Take 3 {MARKUP}")
        assert page.locator("img[src=x]").count() == 0
        playwright.expect(page.get_by_text("Ranked by cosine similarity")).to_have_count(int(has_embeddings))
        button = page.locator(".said").get_by_role("button", name="JSON")
        (row,) = json.loads(download(page, button, tmp_path / "hits.json").read_text())
        assert (row["start_seconds"], row["end_seconds"], row["sentence"]) == (2, 3, f"Take 3 {MARKUP}")
        assert "?t=2.00&" in hit.locator("a").get_attribute("href")
        hit.locator("a").click()
        wait_for(page, lambda: page.locator("video").evaluate("video => video.played.length"))
        playwright.expect(page.locator(".hit-lane")).to_contain_text("Hit 0:02.0–0:03.0")
        playwright.expect(page.locator(".hit-lane canvas")).to_be_hidden()
        page.reload()
        playwright.expect(page.locator(".stepper")).to_contain_text("1 of 1")
        search_for(page, "4")
        page.get_by_text("Not said in any transcript.").wait_for()
        assert page.locator("main .said:last-child").count() == 1
        page.close()


def test_results_are_cut_into_a_download(open_page: Any, run: Path, tmp_path: Path) -> None:
    write_transcript(tmp_path, run.parent / "videos" / "a.mp4", ["no", "yes", "no", "no"])
    write_transcript(tmp_path, tmp_path / "gone.mp4", ["yes"])
    with serving(tmp_path) as other:
        search_for(page := open_page(other), "yes")
        file = download(page, page.get_by_role("button", name="Clips"), tmp_path / "clips.zip")
        page.get_by_text("1 clip could not be cut").wait_for()
        page.close()
    with zipfile.ZipFile(file) as archive:
        (name,) = (name for name in archive.namelist() if name.endswith(".mp4"))
        assert b"gone.mp4" in archive.read("failed.txt") and b"no yes no no" in archive.read("metadata.csv")
        with av.open(io.BytesIO(archive.read(name))) as container:
            levels = [frame.to_ndarray(format="rgb24").mean() for frame in container.decode(video=0)]
    assert levels == pytest.approx([30 + 2 * frame for frame in range(25, 50)], abs=3)


def test_requests_for_clips_are_checked(address: str) -> None:
    body = json.dumps([{"video": 1, "start": 0, "end": 0.2, "id": "../x", "path": "other.mp4"}]).encode()
    names = zipfile.ZipFile(io.BytesIO(fetch(address, "api/clips.zip", body)[1])).namelist()
    assert [name[:2] for name in names if name.endswith(".mp4")] == ["a_"]
    for bad in ([], {"video": 1}, [{"video": 9, "start": 0, "end": 1}], [{"video": 1, "start": 2, "end": 1}], [1]):
        assert fetch(address, "api/clips.zip", json.dumps(bad).encode())[0] == 400
