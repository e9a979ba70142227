"""What the user has chosen survives a run, a reload and Back, and the list of videos agrees with its cards."""

from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import numpy as np
import pytest

from support.chromium import (
    TIMEOUT_SECONDS,
    browser,
    download,
    needs_chromium,
    open_page,
    playwright,
    search_for,
    select_whole_map,
    wait_for,
)
from support.outputs.saved_transcripts import write_transcript
from support.outputs.viewer_run import address, run, serving, text_encoder, write_features
from video_features import read_segment_table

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


@pytest.mark.parametrize("is_default_checked", [True, False])
def test_choices_in_a_region_survive_other_end_times(is_default_checked: bool, open_page: Any, tmp_path: Path) -> None:
    def write(end: float) -> None:
        for name in ("m", "n"):
            write_features(tmp_path, tmp_path / f"{name}.mp4", "net", AXES[:2], times=[(0, 2), (2, end)])

    write(3)
    with serving(tmp_path) as served:
        select_whole_map(page := open_page(served))
        page.get_by_label("Save all").set_checked(is_default_checked)
        page.get_by_label("Save m.mp4").set_checked(not is_default_checked)
        write(3.5)
        expect(page.locator(".region .spans small")).to_have_text(["0:00.0–0:03.5"] * 2)
        (row,) = read_segment_table(download(page, page.get_by_role("button", name="CSV"), tmp_path / "parts.csv"))
        assert (Path(row.path).name, row.end_seconds) == ("n.mp4" if is_default_checked else "m.mp4", 3.5)
        page.close()


def keep_segment(page: Any, url: str) -> None:
    page.goto(f"{url}?t=1&state=paused")
    page.locator(".lane").first.wait_for()
    page.keyboard.press("o")
    page.get_by_role("button", name="Add to selection").dblclick()


def test_kept_segments_belong_to_their_folder(browser: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Both folders are called `out`, and are viewed on one port."""
    for name in "ab":
        write_features(tmp_path / name / "out", tmp_path / f"{name}.mp4", "net", AXES[:4])
    port = 0
    with browser.new_page() as page:
        for name, is_new in [("a", True), ("b", True), ("a", False)]:
            monkeypatch.chdir(tmp_path / name)
            with serving(Path("out"), port) as served:
                port = urlsplit(served).port or 0
                page.goto(served)
                if is_new:
                    keep_segment(page, f"{served}#/videos/{name}.mp4")
                expect(page.locator("#selected li a")).to_have_text([f"{name}.mp4 0:00.0–0:01.0"])
                saved = download(page, page.get_by_role("button", name="CSV"), tmp_path / "parts.csv")
                assert [(Path(row.path).stem, row.end_seconds) for row in read_segment_table(saved)] == [(name, 1)]


def test_kept_segment_of_a_removed_video_blocks_no_save(browser: Any, tmp_path: Path) -> None:
    for name in "ab":
        write_features(tmp_path, tmp_path / f"{name}.mp4", "net", AXES[:4])
    # `open_page` allows no failed request, and the map's request may be under way when the files are removed.
    with serving(tmp_path) as served, browser.new_page() as page:
        page.set_default_timeout(TIMEOUT_SECONDS * 1000)
        page.goto(served)
        for name in "ab":
            keep_segment(page, f"{served}#/videos/{name}.mp4")
            page.get_by_role("link", name="video_features").click()
        for file in tmp_path.glob("net/a_*"):
            file.unlink()
        expect(page.locator(".videos li")).to_have_count(1)
        (row,) = read_segment_table(download(page, page.get_by_role("button", name="CSV"), tmp_path / "parts.csv"))
        assert Path(row.path).name == "b.mp4"
        expect(page.locator("#message")).to_have_text("Left out 1 segment: Video a.mp4 is not in this run.")


def test_double_click_acts_once(open_page: Any, address: str, tmp_path: Path) -> None:
    page = open_page()
    names: list[str] = []
    page.on("download", lambda started: names.append(started.suggested_filename))
    page.locator(".videos li").first.wait_for()
    page.get_by_role("button", name="Export list").dblclick()
    keep_segment(page, f"{address}#/videos/a.mp4")
    expect(page.locator("#selected h2")).to_have_text("1 segment")
    page.get_by_role("link", name="SVG").first.dblclick()
    wait_for(page, lambda: any(name.endswith(".svg") for name in names))
    page.get_by_role("button", name="CSV").dblclick()
    page.get_by_role("button", name="JSON").click()
    wait_for(page, lambda: "parts.json" in names and "parts.csv" in names)
    assert sorted(Path(name).suffix for name in names) == [".csv", ".json", ".svg", ".txt"]


def test_choosing_another_model_searches_again(open_page: Any, tmp_path: Path) -> None:
    for feature, rows in [("first", [0, 1, 0, 2]), ("second", [0, 1, 2, 0])]:
        write_features(tmp_path, tmp_path / "a.mp4", feature, AXES[rows])
    with serving(tmp_path) as served:
        page = open_page(f"{served}#/search?feature=first&start=0.5&end=0.5&name=a.mp4")
        expect(page.locator(".spans details li")).to_have_text(["2. a.mp4 0:02.0–0:03.0"])
        page.locator("#space").select_option(label="second")
        expect(page.locator(".spans details li")).to_have_text(["2. a.mp4 0:03.0–0:04.0"])
        page.go_back()
        expect(page.locator("#space option:checked")).to_have_text("first")
        page.close()


def test_reload_keeps_the_zoom(open_page: Any) -> None:
    page = open_page("#/videos/a.mp4?t=2&state=paused")
    page.locator(".lane").first.wait_for()
    for _ in range(2):  # from 1.5 s to 2.5 s
        page.get_by_role("button", name="Zoom in").click()
    page.reload()
    page.locator(".lane").first.wait_for()
    ruler = page.locator(".ruler")
    ruler.hover(position={"x": 0.2 * ruler.bounding_box()["width"], "y": 10})
    expect(page.locator(".pointer")).to_have_text("0:01.70")


@pytest.mark.long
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
    write_features(tmp_path, tmp_path / "a.mp4", "clip", AXES[[0]], "ViT-B_32")
    with serving(tmp_path) as served, browser.new_page() as page:
        page.goto(f"{served}#/search?feature=clip%20ViT-B_32&text=0")
        page.route("**/spans.edl", lambda route: route.abort())
        page.get_by_role("button", name="EDL").click()
        expect(page.locator("#message")).to_contain_text("not responding")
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
    for name, seconds in [("v1", 4.6), ("v10", 5.3), ("v2", 5.6), ("w", 0.4)]:
        write_features(tmp_path, tmp_path / f"{name}.mp4", "net", AXES[:2], seconds=seconds, fps=25)
    with serving(tmp_path) as served:
        page = open_page(served)
        names = page.locator(".videos .name")
        expect(names).to_have_text(["v1.mp40:05", "v2.mp40:06", "v10.mp40:05", "w.mp40:00.4"])
        for limit in ("from", "to"):
            page.get_by_label(f"Duration {limit}").fill("5")
        expect(names).to_have_text(["v1.mp40:05", "v10.mp40:05"])
        page.get_by_label("Duration from").fill("4.7")
        expect(names).to_have_text(["v10.mp40:05"])
        page.close()
