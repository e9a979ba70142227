"""The downloads of a list that was open before its video was replaced."""

import io
import json
import zipfile
from pathlib import Path
from typing import Any

import pytest

from support.chromium import browser, download, needs_chromium, open_page, playwright
from support.outputs.tracked_projects import write_gray_video
from support.outputs.viewer_run import address, fetch, run, serving, text_encoder
from support.running import extract_colour
from support.waiting import wait_until

__all__ = ["address", "browser", "open_page", "run", "text_encoder"]
pytestmark = pytest.mark.usefixtures("installed_families")
expect = playwright.expect


def test_downloads_leave_out_and_count_a_replaced_video(tmp_path: Path) -> None:
    write_gray_video(tmp_path / "v/a.avi", 10)
    write_gray_video(tmp_path / "v/b.avi", 20)
    extract_colour(tmp_path / "v", tmp_path / "out")
    with serving(tmp_path / "out") as address:
        spans = [{"video": video["id"], "start": 0, "end": 0.2} for video in fetch(address, "api/run")[1]["videos"]]
        write_gray_video(tmp_path / "v/a.avi", 30, is_large=True)
        _, table, headers = fetch(address, "api/spans.csv", json.dumps(spans).encode())
        assert b"b.avi" in table and b"a.avi" not in table and headers["x-left-out"] == "1"
        _, content, headers = fetch(address, "api/clips.zip", json.dumps(spans).encode())
        assert fetch(address, "api/clips.zip", json.dumps(spans[:1]).encode())[0] == 400
    archive = zipfile.ZipFile(io.BytesIO(content))
    assert [name[0] for name in archive.namelist() if name.endswith(".mp4")] == ["b"]
    assert headers["x-failed-clips"] == "1" and b"a.avi: was replaced" in archive.read("failed.txt")


def test_list_of_paths_keeps_a_replaced_video(tmp_path: Path) -> None:
    """*Export list* with the filter *Failed* gives the videos to extract again."""
    write_gray_video(tmp_path / "v/a.avi", 10)
    extract_colour(tmp_path / "v", tmp_path / "out")
    write_gray_video(tmp_path / "v/a.avi", 30, is_large=True)
    with serving(tmp_path / "out") as served:
        (video,) = fetch(served, "api/run")[1]["videos"]
        spans = [{"video": video["id"], "start": 0, "end": video["seconds"]}]
        status, paths, _ = fetch(served, "api/spans.txt", json.dumps(spans).encode())
    assert status == 200 and paths.decode().splitlines() == [str(tmp_path / "v/a.avi")]


def keep_segments(page: Any, served: str) -> None:
    for count, name in enumerate(("a.avi", "b.avi"), 1):
        page.goto(f"{served}#/videos/{name}?t=1&state=paused")
        page.get_by_role("heading", name=name).wait_for()
        page.locator(".lane canvas").first.wait_for()
        page.keyboard.press("i")
        page.get_by_role("button", name="Add to selection").click()
        expect(page.locator("#selected li")).to_have_count(count)


@needs_chromium
@pytest.mark.slow
@pytest.mark.parametrize("kind", ["hits", "mistakes", "selection"])
def test_list_leaves_out_a_video_that_was_extracted_again(kind: str, open_page: Any, tmp_path: Path) -> None:
    write_gray_video(tmp_path / "v/a.avi", 10)
    write_gray_video(tmp_path / "v/b.avi", 20)
    extract_colour(tmp_path / "v", tmp_path / "out")
    (tmp_path / "labels.csv").write_text("path,start,end,true_label,label\nv/a.avi,0,1,x,y\nv/b.avi,0,1,x,y\n")
    with serving(tmp_path / "out", segments=[tmp_path / "labels.csv"]) as served:
        paths = {"hits": "search?feature=colour&start=0&end=1&name=b.avi", "mistakes": "mistakes", "selection": ""}
        page = open_page(f"{served}#/{paths[kind]}")
        if kind == "selection":
            keep_segments(page, served)
        elif kind == "hits":
            page.get_by_text("Ranked by cosine similarity").wait_for()
        page.get_by_role("button", name="CSV").wait_for()

        def get_first_video() -> Any:
            return fetch(served, "api/run")[1]["videos"][0]

        old_version = get_first_video()["version"]
        write_gray_video(tmp_path / "v/a.avi", 30, is_large=True)
        extract_colour(tmp_path / "v", tmp_path / "out", overwrite=True)
        wait_until(lambda: (video := get_first_video())["version"] != old_version and video["titles"])
        table = download(page, page.get_by_role("button", name="CSV"), tmp_path / "list.csv").read_text()
        assert "b.avi" in table and "a.avi" not in table
        expect(page.locator("#message")).to_contain_text("whose video was replaced")
        clips = download(page, page.get_by_role("button", name="Clips"), tmp_path / "clips.zip")
        expect(page.locator("#message")).to_contain_text("could not be cut")
        page.close()
    with zipfile.ZipFile(clips) as archive:
        assert {name[0] for name in archive.namelist() if name.endswith(".mp4")} == {"b"}
