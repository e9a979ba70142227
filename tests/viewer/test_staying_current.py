"""What a page shows is current, or the page says that it is not."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.chromium import (
    browser,
    needs_chromium,
    open_page,
    playwright,
    search_for,
    select_whole_map,
    wait_for,
)
from support.media.media_files import write_video
from support.outputs.viewer_run import address, run, serving, text_encoder, write_features
from video_features import SettingsError, extract
from video_features.viewer.static_export import export_viewer

__all__ = ["address", "browser", "open_page", "run", "text_encoder"]
pytestmark = [pytest.mark.slow, needs_chromium]
expect = playwright.expect
AXES = np.eye(32, dtype=np.float32)
READ_LEVEL = """image => {
    if (!image.complete || !image.naturalWidth) return -100;
    const context = document.createElement("canvas").getContext("2d");
    context.drawImage(image, 0, 0);
    return context.getImageData(8, 8, 1, 1).data[0];
}"""


def write_clip(folder: Path, name: str, axes: list[int]) -> None:
    write_features(folder, folder / name, "clip", AXES[axes], "ViT-B_32")


def test_search_is_repeated(open_page: Any, tmp_path: Path) -> None:
    write_clip(tmp_path, "a.mp4", [1, 2])
    with serving(tmp_path) as served:
        search_for(page := open_page(served), "0")
        best, notice = page.locator(".spans > li").first, page.locator("#outdated")
        expect(best).to_contain_text("a.mp4")
        expect(notice).to_be_hidden()
        write_clip(tmp_path, "b.mp4", [0, 3])
        expect(notice).to_be_visible()
        search_for(page, "0")
        expect(best).to_contain_text("1. b.mp4")
        expect(notice).to_be_hidden()
        page.close()


def test_search_is_repeated_after_a_lost_connection(browser: Any, address: str) -> None:
    with browser.new_page() as page:
        page.goto(address)
        page.get_by_text("drag to select").wait_for()
        page.route("**/api/**", lambda route: route.abort())
        search_for(page, "3")
        expect(page.locator("main")).to_contain_text("The server is not responding")
        expect(page.get_by_role("alert")).to_contain_text("no longer updated")
        page.unroute("**/api/**")
        search_for(page, "3")
        expect(page.locator(".spans > li").first).to_contain_text("a.mp4")
        expect(page.locator("#connection")).to_be_hidden()


def test_server_that_never_answers_is_reported(open_page: Any) -> None:
    page = open_page()
    page.locator(".videos li").first.wait_for()
    held: list[Any] = []
    page.route("**/api/run?*", lambda route: held.append(route), times=1)
    expect(page.get_by_role("alert")).to_contain_text("The server is not responding")
    held[0].continue_()
    expect(page.locator("#connection")).to_be_hidden()


def test_region_and_duplicates_follow_a_run(open_page: Any, tmp_path: Path) -> None:
    write_clip(tmp_path, "a.mp4", [0, 1, 2, 3])
    write_clip(tmp_path, "b.mp4", [4, 5, 6, 7])
    with serving(tmp_path) as served:
        select_whole_map(page := open_page(served))
        expect(page.locator(".region h2")).to_have_text("2 segments of 2 videos selected")
        tabs = [open_page(f"{served}#/duplicates") for _ in range(2)]
        for tab in tabs:
            tab.get_by_text("0 duplicates among 2 videos").wait_for()
        write_clip(tmp_path, "c.mp4", [0, 1, 2, 3])
        expect(page.locator(".region h2")).to_have_text("3 segments of 3 videos selected")
        for tab in tabs:  # an update in one tab does not make the other current
            tab.get_by_role("button", name="Update").click()
            tab.get_by_text("1 duplicate among 3 videos").wait_for()
            expect(tab.locator("#outdated")).to_be_hidden()
            tab.close()
        page.close()


@pytest.mark.long
def test_replaced_video_loses_its_thumbnail_and_lanes(open_page: Any, tmp_path: Path) -> None:
    def replace_video(level: int, num_frames: int) -> None:
        write_video(tmp_path / "new.mp4", [np.full((48, 64, 3), level, np.uint8)] * num_frames).replace(video)

    video = tmp_path / "a.mp4"
    replace_video(50, 25)
    list(extract(video, "quality", output=tmp_path / "out"))
    with serving(tmp_path / "out") as served:
        start, page = open_page(served), open_page(f"{served}#/videos/a.mp4")
        poster = start.locator(".scrubber > img")
        wait_for(start, lambda: abs(poster.evaluate(READ_LEVEL) - 50) < 5)
        page.locator(".lane").first.wait_for()
        replace_video(200, 50)
        for opened in (start, page):
            opened.get_by_text("quality: not shown, because the video has changed").wait_for()
        expect(page.locator(".lane")).to_have_count(0)
        wait_for(page, lambda: page.locator("video").evaluate("video => video.duration") == 2)
        wait_for(start, lambda: abs(poster.evaluate(READ_LEVEL) - 200) < 5)
        with pytest.raises(SettingsError, match="has changed since"):
            export_viewer(tmp_path / "out", tmp_path / "page")
        page.get_by_text("video-features extract --overwrite").wait_for()
        replace_video(120, 50)
        list(extract(video, "quality", output=tmp_path / "out", overwrite=True))
        page.locator(".lane").first.wait_for()
        wait_for(start, lambda: abs(poster.evaluate(READ_LEVEL) - 120) < 5)
        expect(start.locator(".videos .failure")).to_have_count(0)
        page.close()
        start.close()


def test_damaged_output_is_marked_and_left_out(open_page: Any, tmp_path: Path) -> None:
    for name in ("a.mp4", "b.mp4", "c.mp4", "d.mp4"):
        write_clip(tmp_path, name, [0, 1, 2, 3])
    damaged = tmp_path / "clip/ViT-B_32/c_clip.npy"
    damaged.write_bytes(damaged.read_bytes()[:200])
    damaged.with_name("d_timestamps_ms.npy").unlink()
    with serving(tmp_path) as served:
        page = open_page(f"{served}#/duplicates")
        page.get_by_text("1 duplicate among 2 videos").wait_for()
        page.get_by_text("Not compared: damaged or outdated features of").wait_for()
        page.get_by_role("link", name="video_features").click()
        expect(page.locator(".videos li", has_text="c.mp4").locator(".failure")).to_contain_text("damaged")
        expect(page.locator("main")).to_contain_text("d_clip.json, which lacks some of its arrays")
        page.get_by_label("Status").select_option("Finished")
        expect(page.locator(".videos li")).to_have_count(2)
        page.close()


def test_folder_that_is_empty_at_first_and_unreachable_later(open_page: Any, tmp_path: Path) -> None:
    (tmp_path / "out").mkdir()
    with serving(tmp_path / "out") as served:
        page = open_page(served)
        page.get_by_text("No features have been saved here yet").wait_for()
        write_clip(tmp_path / "out", "a.mp4", [0, 1])
        page.get_by_text("2 embeddings of clip").wait_for()
        (tmp_path / "out").rename(tmp_path / "elsewhere")
        expect(page.get_by_role("alert")).to_contain_text("no longer updated")
        page.close()


@pytest.mark.long
def test_link_of_an_image_search_never_shows_another_image(open_page: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    def choose(page: Any, name: str, content: bytes) -> None:
        page.locator("#by-image:enabled").wait_for()
        page.locator("#image").set_input_files({"name": name, "mimeType": "image/png", "buffer": content})
        page.get_by_role("heading", name=f"similar to the image {name}").wait_for()
        page.locator(".spans > li").first.wait_for()

    monkeypatch.setattr(
        "video_features.analysis.search.queries.embed_image_query",
        lambda saved, content, model: (AXES[int(content[:1])], []),
    )
    first, second = open_page(), open_page()
    choose(first, "first.png", b"3")
    choose(second, "second.png", b"5")
    second.goto(first.url)
    second.get_by_text("Choose it again").wait_for()
    choose(second, "first.png", b"3")
    for number, size in enumerate([5_000_000, *[1_400_000] * 3, 1]):  # too large, and then too many
        choose(second, f"{number}.png", b"4" * size)
    second.reload()
    second.get_by_role("heading", name="similar to the image 4.png").wait_for()
    expect(second.locator(".spans > li").first).to_contain_text("0:02.0–0:02.5")
