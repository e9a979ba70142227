"""What the user has chosen survives a run, a reload and Back, and the list of videos agrees with its cards."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.chromium import browser, download, needs_chromium, open_page, playwright, search_for, select_whole_map
from support.outputs.saved_transcripts import write_transcript
from support.outputs.viewer_run import address, run, serving, text_encoder, write_features

__all__ = ["address", "browser", "open_page", "run", "text_encoder"]
pytestmark = [pytest.mark.slow, needs_chromium]
expect = playwright.expect
AXES = np.eye(32, dtype=np.float32)


def test_region_survives_new_videos_until_the_projection_changes(open_page: Any, tmp_path: Path) -> None:
    for name in ("m", "n"):
        write_features(tmp_path, tmp_path / f"{name}.mp4", "net", AXES[:4])
    with serving(tmp_path) as served:
        page = open_page(served)
        select_whole_map(page)
        page.get_by_label("Save m.mp4").uncheck()
        write_features(tmp_path, tmp_path / "a.mp4", "net", AXES[:4])
        expect(page.locator(".region h2")).to_have_text("3 segments of 3 videos selected")
        expect(page.get_by_label("Save m.mp4")).not_to_be_checked()
        write_features(tmp_path, tmp_path / "b.mp4", "net", AXES[4:20])
        expect(page.locator("#message")).to_contain_text("the selected region was cleared")
        expect(page.locator(".region")).to_be_hidden()
        page.close()


def test_url_keeps_the_model(browser: Any, open_page: Any, tmp_path: Path) -> None:
    for feature, rows in [("first", (0, 0, 1)), ("second", (0, 1, 1))]:
        for name, row in zip("abc", rows, strict=True):
            write_features(tmp_path, tmp_path / f"{name}.mp4", feature, AXES[[row]], classes=[{"dog": 1}])
    (tmp_path / "labels.csv").write_text("path,label\na.mp4,walk\n")
    with serving(tmp_path, segments=[tmp_path / "labels.csv"]) as served:
        page = open_page(served)
        page.get_by_label("Outliers").check()
        page.locator("#space").select_option(label="second")
        page.get_by_label("Color by").select_option(index=1)
        page.wait_for_url("**color=*")
        page.reload()
        for opened in (page, open_page(page.url)):
            expect(opened.locator(".videos .name").first).to_contain_text("a.mp4")
            opened.get_by_text("3 embeddings of second").wait_for()
            expect(opened.locator(".map-legend")).to_contain_text("walk")
        for link, text in [("Duplicates", "--feature second"), ("dog", "The top segment")]:
            page.get_by_role("link", name="video_features").click()
            page.get_by_role("link", name=link, exact=True).click()
            page.get_by_text(text).first.wait_for()
            expect(open_page(page.url).locator("#space option:checked")).to_have_text("second")
        for context in browser.contexts:
            context.close()


def test_back_keeps_the_place_among_word_hits(open_page: Any, tmp_path: Path) -> None:
    def lists_video(response: Any, name: str) -> bool:
        return "api/run" in response.url and name in response.text()

    write_transcript(tmp_path, tmp_path / "a.mp4", ["0"] * 50)
    write_features(tmp_path, tmp_path / "a.mp4", "clip", AXES[:4], "ViT-B_32")
    with serving(tmp_path) as served:
        search_for(page := open_page(served), "0")
        page.get_by_text("Ranked by cosine similarity").wait_for()
        hit = page.locator(".said .spans a").nth(40)
        for name, go_back in [("b", page.go_back), ("c", page.get_by_role("link", name="Back to the results").click)]:
            hit.click()
            page.locator(".spoken").wait_for()
            write_features(tmp_path, tmp_path / f"{name}.mp4", "clip", AXES[:4], "ViT-B_32")
            page.wait_for_event("response", lambda response, name=name: lists_video(response, f"{name}.mp4"))
            go_back()
            page.get_by_text("The folder has changed").wait_for()
            expect(hit).to_be_in_viewport()
        page.close()


def test_successful_save_clears_an_error(browser: Any, tmp_path: Path, text_encoder: None) -> None:
    write_features(tmp_path, tmp_path / "ntsc.mp4", "clip", AXES[[0]], "ViT-B_32", fps=30000 / 1001)
    write_features(tmp_path, tmp_path / "pal.mp4", "clip", AXES[[1]], "ViT-B_32", fps=25)
    with serving(tmp_path) as served, browser.new_page() as page:
        page.goto(f"{served}#/search?feature=clip%20ViT-B_32&text=0")
        page.get_by_role("button", name="EDL").click()
        expect(page.locator("#message")).to_contain_text("one frame rate")
        download(page, page.get_by_role("button", name="CSV"), tmp_path / "hits.csv")
        expect(page.locator("#message")).to_be_empty()


def test_duplicates_wait_for_the_first_features(open_page: Any, tmp_path: Path) -> None:
    with serving(tmp_path) as served:
        page = open_page(f"{served}#/duplicates")
        page.get_by_text("no features with one embedding per time step").wait_for()
        write_transcript(tmp_path, tmp_path / "a.mp4", ["yes"])
        page.get_by_placeholder("Search for spoken words").wait_for()
        for number, name in enumerate("ab"):
            write_features(tmp_path, tmp_path / f"{name}.mp4", "net", AXES[4 * number :][:4])
        page.get_by_text("0 duplicates among").wait_for()
        page.close()


def test_copies_are_listed_together(open_page: Any, tmp_path: Path) -> None:
    # Each video is (axis, noise): a, c and e are copies, and so are b and d, whose similarity lies between theirs.
    videos = {"a": (0, 0), "b": (1, 0), "c": (0, 0), "d": (1, 0.02), "e": (0, 0.05), "f": (0, 0.5)}
    for number, (name, (axis, noise)) in enumerate(videos.items()):
        write_features(tmp_path, tmp_path / f"{name}.mp4", "net", AXES[[axis]] + noise * AXES[9 + number])
    with serving(tmp_path) as served:
        page = open_page(f"{served}#/?order=Near+duplicates")
        expect(page.locator(".videos .name")).to_have_text([f"{name}.mp40:04" for name in "acebdf"])
        page.close()


def test_names_and_durations_as_on_the_cards(open_page: Any, tmp_path: Path) -> None:
    for name, seconds in [("v1", 4.6), ("v10", 5.3), ("v2", 5.6)]:
        write_features(tmp_path, tmp_path / f"{name}.mp4", "net", AXES[:2], seconds=seconds, fps=25)
    with serving(tmp_path) as served:
        page = open_page(served)
        names = page.locator(".videos .name")
        expect(names).to_have_text(["v1.mp40:05", "v2.mp40:06", "v10.mp40:05"])
        for limit in ("from", "to"):
            page.get_by_label(f"Duration {limit}").fill("5")
        expect(names).to_have_text(["v1.mp40:05", "v10.mp40:05"])
        page.get_by_label("Duration from").fill("4.7")
        expect(names).to_have_text(["v10.mp40:05"])
        page.close()
