"""Captions and answers in the viewer and its static export, in Chromium."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.chromium import browser, needs_chromium, open_page, playwright
from support.media.media_files import write_video
from support.outputs.saved_captions import write_answers, write_captions
from support.outputs.viewer_run import address, run, serving, text_encoder
from video_features.viewer.static_export import export_viewer

__all__ = ["address", "browser", "open_page", "run", "text_encoder"]
pytestmark = [pytest.mark.slow, needs_chromium]
MARKUP = "</script><img src=x onerror=alert(1)>"
RANGES = [(0, 1), (1, 2), (3, 4)]


def check_captions(page: Any) -> None:
    playwright.expect(page.locator(".captions p")).to_have_text("A dog.")
    playwright.expect(page.locator(".lane").filter(has_text="cartoon").locator("b")).to_have_text("0.250")
    page.wait_for_function("() => document.querySelector('video').readyState > 0")
    for seconds, text in [(1, MARKUP), (2.5, "No text at this time."), (4, "The end.")]:
        page.locator("video").evaluate("(video, seconds) => { video.currentTime = seconds; }", seconds)
        playwright.expect(page.locator(".captions p")).to_have_text(text)
        assert page.locator("img[src=x]").count() == 0


def test_caption_follows_the_playhead_and_stays_text(tmp_path: Path, open_page: Any) -> None:
    """`tmp_path` comes first, so that the exported files outlive the page."""
    video = write_video(tmp_path / "a.mp4", np.zeros((100, 32, 32, 3), np.uint8))
    write_captions(tmp_path / "run", video, RANGES, ["A dog.", MARKUP, "The end."])
    write_answers(tmp_path / "run", video, RANGES, {"cartoon": [0.25, np.nan, 1]})
    with serving(tmp_path / "run") as other:
        check_captions(page := open_page(f"{other}#/videos/a.mp4"))
        page.close()
    exported = export_viewer(tmp_path / "run", tmp_path / "page")
    check_captions(open_page(f"{exported.as_uri()}#/videos/a.mp4"))
