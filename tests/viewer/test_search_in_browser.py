"""Searching in the viewer, in Chromium: saving and cutting results, returning to them, and spoken words."""

from __future__ import annotations

import io
import json
import shutil
import zipfile
from pathlib import Path
from typing import Any

import av
import pytest
from test_browser import browser, open_page, playwright, pytestmark

from support.saved_transcripts import write_transcript
from support.viewer_run import HOSTILE, address, fetch, run, serving, text_encoder
from video_features import read_segment_table, search

__all__ = ["address", "browser", "open_page", "pytestmark", "run", "text_encoder"]
MARKUP = "<img src=x onerror=alert(1)>"


def search_for(page: Any, text: str) -> None:
    page.locator("#text:enabled").fill(text)
    page.keyboard.press("Enter")


def download(page: Any, button: Any, file: Path) -> Path:
    with page.expect_download() as started:
        button.click()
    started.value.save_as(file)
    return file


def test_saved_results_equal_those_of_search(open_page: Any, run: Path, tmp_path: Path) -> None:
    search_for(page := open_page(), "3")
    page.get_by_text("Ranked by cosine similarity").wait_for()
    saved = read_segment_table(download(page, page.get_by_role("button", name="CSV"), tmp_path / "hits.csv"))
    expected = search(run, "3", top=24)
    assert (saved[0].path, saved[0].start_seconds, saved[0].end_seconds) == (str(run.parent / "videos/a.mp4"), 1.5, 2)
    assert [(row.path, row.start_seconds) for row in saved] == [(hit.path, hit.start_seconds) for hit in expected]
    assert saved.columns == expected.columns
    assert [float(row.score) for row in saved] == pytest.approx([hit.score for hit in expected], abs=1e-4)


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
        page.locator("video[src]").wait_for()
        search_for(page, "4")
        page.get_by_text("Not said in any transcript.").wait_for()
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
    assert fetch(address, "api/clips.zip", body, **{"Sec-Fetch-Site": "cross-site"})[0] == 403
    names = zipfile.ZipFile(io.BytesIO(fetch(address, "api/clips.zip", body)[1])).namelist()
    assert [name[:2] for name in names if name.endswith(".mp4")] == ["a_"]
    for bad in ([], {"video": 1}, [{"video": 9, "start": 0, "end": 1}], [{"video": 1, "start": 2, "end": 1}], [1]):
        assert fetch(address, "api/clips.zip", json.dumps(bad).encode())[0] == 400
