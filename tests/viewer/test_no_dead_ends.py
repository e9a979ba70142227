"""An action either works or is disabled with a reason, and an error page has a way out."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.chromium import browser, needs_chromium, open_page, playwright
from support.outputs.saved_transcripts import write_transcript
from support.outputs.viewer_run import address, run, serving, text_encoder, write_features

__all__ = ["address", "browser", "open_page", "run", "text_encoder"]
pytestmark = [pytest.mark.slow, needs_chromium]
expect = playwright.expect
AXES = np.eye(32, dtype=np.float32)


@pytest.mark.long
def test_find_similar_works_throughout_the_extracted_ranges(open_page: Any, tmp_path: Path) -> None:
    rows = AXES[:3].copy()
    rows[2] = np.nan
    for start, end, times in [(2.25, 6, [(2.5, 3), (4, 4.5), (5, 5.5)]), (8, 9, [(8, 9)])]:
        options: dict[str, Any] = {"times": times, "segment": {"start_seconds": start, "end_seconds": end}}
        values = rows if start < 8 else AXES[[9]]
        write_features(tmp_path, tmp_path / "a.mp4", "net", values, seconds=10, stem=f"a{end}", **options)
    with serving(tmp_path) as served:
        for seconds, best in [(2.3, "0:02.5"), (3.4, "0:02.5"), (3.6, "0:04.0"), (5.2, "0:04.0")]:
            page = open_page(f"{served}#/videos/a.mp4?t={seconds}&state=paused")
            page.get_by_role("button", name="Find similar").click()
            expect(page.locator(".spans > li small").first).to_contain_text(f"{best}–")
            expect(page.locator("main .failure")).to_contain_text("the query is the nearest one")
            page.close()
        page = open_page(f"{served}#/videos/a.mp4?t=7.5&state=paused")
        button = page.get_by_role("button", name="Find similar")
        expect(button).to_be_disabled()
        expect(button).to_have_accessible_description("net was not extracted at this time.")
        page.keyboard.press("ArrowRight")
        expect(button).to_be_enabled()
        page.close()


def test_error_page_recovers_when_the_features_return(open_page: Any, tmp_path: Path) -> None:
    write_features(tmp_path / "out", tmp_path / "a.mp4", "net", AXES[:2], classes=[{"dog": 1}] * 2)
    with serving(tmp_path / "out") as served:
        page = open_page(served)
        page.get_by_role("link", name="dog", exact=True).click()
        expect(page.locator(".spans > li")).to_have_count(1)
        (tmp_path / "out/net").rename(tmp_path / "aside")  # as `--overwrite` does
        page.get_by_role("button", name="Update").click()
        page.get_by_text("Cannot display this page").wait_for()
        (tmp_path / "aside").rename(tmp_path / "out/net")
        expect(page.locator(".spans > li")).to_have_count(1)
        page.close()


def test_words_beside_a_failed_search_stay_during_a_run(browser: Any, tmp_path: Path, text_encoder: None) -> None:
    write_features(tmp_path, tmp_path / "a.mp4", "clip", AXES[:2], "ViT-B_32")
    write_transcript(tmp_path, tmp_path / "a.mp4", ["Take", "1"])
    with serving(tmp_path) as served, browser.new_page() as page:
        page.route("**/search?*", lambda route: route.abort())
        page.goto(f"{served}#/search?feature=clip%20ViT-B_32&text=1")
        page.get_by_role("button", name="Try again").wait_for()
        page.get_by_text("Said 1 time.").wait_for()
        write_transcript(tmp_path, tmp_path / "b.mp4", ["Take", "1"])
        expect(page.locator("#outdated")).to_be_visible()
        expect(page.locator(".said .spans > li")).to_have_count(1)
        page.unroute("**/search?*")
        page.get_by_role("button", name="Try again").click()
        page.get_by_text("Ranked by cosine similarity").wait_for()


@pytest.mark.parametrize(
    ("url", "request_pattern", "text"),
    [
        ("", "**/api/run?known=", "3 videos"),
        ("#/videos/a.mp4", "**/api/videos/1", "Click to seek"),
        ("#/search?feature=clip%20ViT-B_32&text=3", "**/search?*", "Ranked by cosine similarity"),
        ("#/duplicates", "**/duplicates?anew", "among 3 videos"),
    ],
    ids=["overview", "video", "search", "duplicates"],
)
def test_error_page_offers_a_retry(url: str, request_pattern: str, text: str, browser: Any, address: str) -> None:
    with browser.new_page() as page:
        page.route(request_pattern, lambda route: route.abort())
        page.route(lambda url: "known=" in url and not url.endswith("known="), lambda route: None)  # no retry by itself
        page.goto(address + url)
        page.get_by_role("link", name="All videos").wait_for()
        page.unroute(request_pattern)
        page.get_by_role("button", name="Try again").click()
        page.get_by_text(text).first.wait_for()
