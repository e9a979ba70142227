"""The viewer in a real browser: Chromium, if it is installed (`apt install chromium`)."""

import re
import shutil
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import numpy as np
import pytest

from plugins.dictation import MARKUP, SILENCE, dictate
from support.chromium import (
    SIZES,
    browser,
    check_accessibility,
    needs_chromium,
    open_page,
    playwright,
    wait_for,
)
from support.media.ffmpeg_cli import ffmpeg
from support.media.media_files import write_audio
from support.media.transcripts import dictation
from support.outputs.viewer_run import HOSTILE, address, run, serving, text_encoder, write_features
from video_features import convert, extract, read_list
from video_features.viewer.static_export import export_viewer

__all__ = ["address", "browser", "dictation", "open_page", "run", "text_encoder"]
pytestmark = [pytest.mark.slow, needs_chromium]
POSITIONS = "() => [...document.querySelectorAll('video')].map(video => video.currentTime)"
READ_CUES = """text => new Promise((resolve, reject) => {
    const element = document.querySelector("video").appendChild(document.createElement("track"));
    const read = (cue) => [cue.startTime, cue.endTime, cue.getCueAsHTML().textContent];
    element.onload = () => resolve([...element.track.cues].map(read));
    element.onerror = reject;
    element.src = URL.createObjectURL(new Blob([text], { type: "text/vtt" }));
    element.track.mode = "hidden";
})"""


def test_duplicates_play_side_by_side(open_page: Any, run: Path, tmp_path: Path) -> None:
    rows = np.eye(8, dtype=np.float32)
    write_features(tmp_path, run.parent / "videos" / "old.mkv", "net", rows)  # plays as a preview
    write_features(tmp_path, run.parent / "videos" / HOSTILE, "net", rows[4:6], seconds=1)
    write_features(tmp_path, tmp_path / "gone.mp4", "net", rows[:1], seconds=0.5)
    with serving(tmp_path) as other:
        page = open_page(other)
        page.get_by_role("link", name="Duplicates", exact=True).click()
        page.get_by_role("heading", name="Threshold 0.99: 2 duplicates among 3 videos").wait_for()
        captions = page.locator("figcaption").all_inner_texts()
        assert captions[:2] == [f"Duplicate: {HOSTILE}\n0:00.0–0:01.0", "Original: old.mkv\n0:02.0–0:03.0"]
        left, right = page.locator("video").all()[:2]
        for video, start in ((left, 0), (right, 2)):
            wait_for(page, partial(video.evaluate, "video => video.played.length"))
            assert video.evaluate("video => video.played.start(0)") == pytest.approx(start, abs=0.1)
        assert left.bounding_box()["y"] == right.bounding_box()["y"]
        page.get_by_text("The video is no longer at").wait_for()
        assert page.get_by_text("No additional pairs").all_inner_texts() == [
            "Thresholds 0.97, 0.95, 0.9, 0.85, 0.8, 0.7, 0.6: No additional pairs."
        ]
        page.close()


def test_thresholds_without_duplicates_share_a_line(open_page: Any, run: Path, tmp_path: Path) -> None:
    axes = np.eye(16, dtype=np.float32)
    write_features(tmp_path, run.parent / "videos" / "a.mp4", "net", axes[:8])
    write_features(tmp_path, run.parent / "videos" / HOSTILE, "net", axes[:8] + axes[8:])  # cosine 0.707
    with serving(tmp_path) as other:
        page = open_page(f"{other}#/duplicates")
        playwright.expect(page.get_by_role("heading", level=2)).to_have_text(
            [
                "Thresholds 0.99, 0.97, 0.95, 0.9, 0.85, 0.8: 0 duplicates among 2 videos",
                "Threshold 0.7: 1 duplicate among 2 videos",
            ]
        )
        playwright.expect(page.locator("video").first).to_be_in_viewport()
        page.close()


def test_open_seek_select_export_and_go_back(open_page: Any, run: Path, tmp_path: Path) -> None:
    page = open_page()
    names = page.locator(".videos .name")
    playwright.expect(names).to_have_count(3)
    assert names.all_inner_texts() == [f"{name}0:04" for name in (HOSTILE, "a.mp4", "old.mkv")]
    page.get_by_label("Filter by name").fill("A.MP")
    page.locator(".videos a").click()
    video = page.locator("video[src]")
    wait_for(page, lambda: video.evaluate("video => video.readyState"))  # its size is known
    tracks = page.get_by_role("slider", name="Time in the video")
    box = tracks.bounding_box()
    page.mouse.click(box["x"] + box["width"] * 0.5, box["y"] + 40)
    playwright.expect(tracks).to_have_attribute("aria-valuenow", "2.00")
    assert video.evaluate("video => video.currentTime") == pytest.approx(2, abs=0.02)
    playwright.expect(page.locator(".legend", has_text="dog")).to_have_text("dog 50%")
    page.keyboard.press("ArrowLeft")
    playwright.expect(tracks).to_have_attribute("aria-valuenow", "1.00")

    page.mouse.move(box["x"] + box["width"] * 0.25, box["y"] + 40)
    page.mouse.down()
    page.mouse.move(box["x"] + box["width"] * 0.5, box["y"] + 40, steps=3)
    page.mouse.up()
    page.get_by_role("button", name="Add to selection").click()
    with page.expect_download() as download:
        page.get_by_role("button", name="CSV").click()
    download.value.save_as(tmp_path / "parts.csv")
    (part,) = read_list(str(tmp_path / "parts.csv"))
    assert part.path == str(run.parent / "videos" / "a.mp4")
    assert (part.start_seconds, part.end_seconds) == (pytest.approx(1, abs=0.02), pytest.approx(2, abs=0.02))

    page.get_by_role("button", name="Find similar").click()
    playwright.expect(page.locator(".spans > li").first).to_contain_text("a.mp4")
    page.go_back()
    page.go_back()
    playwright.expect(page.get_by_label("Filter by name")).to_have_value("A.MP")
    assert page.locator(".videos li").count() == 1


@pytest.mark.long
def test_everything_can_be_done_with_the_keyboard(open_page: Any) -> None:
    page = open_page("#/videos/a.mp4")
    page.locator("video[src]").wait_for()
    page.keyboard.press("Tab")
    page.keyboard.press("Enter")  # skips to the content
    assert page.evaluate("[location.hash, document.activeElement.id]") == ["#/videos/a.mp4", "main"]
    page.locator(".lane canvas").first.wait_for()
    for key in ("ArrowRight", "i", "ArrowRight", "ArrowRight", "o"):
        page.keyboard.press(key)
    playwright.expect(page.locator(".parts b")).to_have_text("0:01.0–0:03.0")

    page.get_by_role("button", name="Self-similarity").first.click()
    playwright.expect(page.locator(".similarity .faint")).to_contain_text("off the diagonal")
    page.get_by_role("application").focus()
    for key in ("ArrowRight", "ArrowDown", "ArrowDown", "ArrowDown"):
        page.keyboard.press(key)
    playwright.expect(page.locator(".similarity .faint")).to_contain_text("0:00.5 and 0:01.5: 0.0")
    page.keyboard.press("Enter")
    page.locator(".similarity video[src]").wait_for()

    page.get_by_role("button", name="Find similar").click()
    page.get_by_role("slider").first.focus()
    for _ in range(50):
        page.keyboard.press("ArrowRight")
    page.keyboard.press("Enter")
    page.wait_for_url("**/#/videos/*?t=2.00&*")


def test_kept_segments_tray_stays_small(open_page: Any) -> None:
    page = open_page("#/videos/a.mp4", size="phone")
    page.locator(".lane canvas").first.wait_for()
    page.evaluate("for (let k = 0; k < 9; k++) keepSegment({ name: 'a long name of a video', start: k, end: k + 1 })")
    tray = page.locator("#selected")
    box = tray.bounding_box()
    assert box["height"] < 100
    for x in range(5, 390, 20):
        for y in range(5, int(box["height"]), 10):
            point = [x, box["y"] + y]
            assert tray.evaluate("(tray, point) => tray.contains(document.elementFromPoint(...point))", point), (
                "covered"
            )


def test_text_search_links_to_the_matching_time(open_page: Any) -> None:
    page = open_page()
    page.locator("#text:enabled").wait_for()
    page.keyboard.press("/")
    page.keyboard.type("11")  # the fourth row of the video with the hostile name
    page.keyboard.press("Enter")
    first = page.locator(".spans > li").first
    playwright.expect(first).to_contain_text(HOSTILE)
    playwright.expect(first).to_contain_text("0:01.5–0:02.0")
    first.locator("a").click()
    page.locator("video").wait_for()
    playwright.expect(page.get_by_role("heading", level=1)).to_have_text(HOSTILE)
    wait_for(page, lambda: 1.5 <= page.evaluate(POSITIONS)[0] < 2)


def test_late_response_does_not_replace_the_page(open_page: Any) -> None:
    page = open_page()
    page.locator("#text:enabled").wait_for()
    requests: list[Any] = []
    page.route("**/search?*", requests.append)
    page.evaluate("location.hash = '#/search?feature=clip%20ViT-B_32&text=3'")
    playwright.expect(page.get_by_role("status").first).to_contain_text("Loading the model of clip")
    page.get_by_role("link", name="video_features").click()
    page.locator(".videos li").first.wait_for()
    wait_for(page, lambda: requests)
    with page.expect_response("**/search?*"):
        requests[0].continue_()
    page.wait_for_timeout(200)
    assert page.locator(".videos li").count() == 3 and page.locator(".spans").count() == 0


def test_same_query_image_can_be_chosen_twice(open_page: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        "video_features.analysis.search.queries.embed_image_query",
        lambda saved, content, model: (np.eye(32)[int(content)], []),
    )
    page = open_page()
    page.locator("#by-image:enabled").wait_for()
    for _ in range(2):
        page.locator("#image").set_input_files({"name": "a.png", "mimeType": "image/png", "buffer": b"11"})
        page.wait_for_url("**picture=*")
        playwright.expect(page.locator(".spans > li").first).to_contain_text(HOSTILE)
        page.get_by_role("link", name="video_features").click()
        page.locator(".videos li").first.wait_for()


@pytest.mark.long
def test_urls_are_stable_and_state_survives_a_reload(
    open_page: Any, run: Path, tmp_path: Path, text_encoder: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "video_features.analysis.search.queries.embed_image_query",
        lambda saved, content, model: (np.eye(32)[int(content)], []),
    )
    folder = tmp_path / "out"
    shutil.copytree(run, folder)
    with serving(folder) as address:
        page = open_page(address)
        page.get_by_role("link", name="a.mp4").click()
        page.locator("video[src]").wait_for()
        page.keyboard.press("ArrowRight")
        page.wait_for_url("**/#/videos/a.mp4?t=1.00&*")
        page.keyboard.press("i")
        page.get_by_role("button", name="Add to selection").click()
        copied = page.url.removeprefix(address)
        page.reload()
        playwright.expect(page.locator("#selected li")).to_contain_text("a.mp4 0:01.0–0:04.0")
        page.locator("#by-image:enabled").wait_for()
        page.locator("#image").set_input_files({"name": "a.png", "mimeType": "image/png", "buffer": b"11"})
        page.wait_for_url("**picture=*")
        page.reload()
        playwright.expect(page.locator(".spans > li").first).to_contain_text(HOSTILE)
        page.close()
    # A video comes before the others, and has an audio feature before its visual one.
    rows = np.eye(8, 32, dtype=np.float32)
    write_features(folder, run.parent / "videos" / "0.mp4", "clip", rows, "ViT-B_32")
    write_features(folder, run.parent / "videos" / "a.mp4", "ast", rows, sample_rate=16000)
    write_features(folder / "more", tmp_path / "other" / "a.mp4", "clip", rows, "ViT-B_32")  # and one of the same name
    with serving(folder) as address:
        page = open_page(address + copied)
        playwright.expect(page.get_by_role("heading", level=1)).to_have_text("videos/a.mp4")
        playwright.expect(page.get_by_role("slider", name="Time in the video")).to_have_attribute(
            "aria-valuenow", "1.00"
        )
        page.locator(".lane canvas").first.wait_for()
        page.keyboard.press("i")
        playwright.expect(page.get_by_label("Feature for similarity search")).to_have_value("clip ViT-B_32")
        page.get_by_role("button", name="Find similar").click()
        playwright.expect(page.locator(".spans > li").first).to_contain_text("1. ")
        assert "false" not in page.locator("main").inner_text()
        page.close()


def test_near_duplicate_hits_are_marked_on_the_curve(open_page: Any, tmp_path: Path, text_encoder: None) -> None:
    rows = np.eye(8, 32, dtype=np.float32)[[0, 1, 2, 3, 0, 5, 6, 7]]
    write_features(tmp_path, tmp_path / "a.mp4", "clip", rows, "ViT-B_32")
    with serving(tmp_path) as address:
        page = open_page(f"{address}#/search?feature=clip%20ViT-B_32&text=0")
        playwright.expect(page.locator(".spans summary").first).to_have_text("and 1 similar")
        marked = page.evaluate("page.curves[0].hits.map(hit => hit.start).sort()")
        assert marked[:1] == [0] and 2 in marked
        page.close()


def test_unknown_route_shows_an_error(open_page: Any) -> None:
    page = open_page("#/elsewhere/abc")
    playwright.expect(page.locator("main")).to_contain_text("Page not found.")
    page.get_by_role("link", name="All videos").click()
    page.locator(".videos li").first.wait_for()


def test_canvases_follow_color_scheme_and_width(open_page: Any) -> None:
    page = open_page("#/videos/a.mp4")
    page.get_by_role("button", name="Self-similarity").first.click()
    matrix = page.locator(".similarity canvas")
    playwright.expect(page.locator(".similarity .faint")).to_contain_text("off the diagonal")
    before = matrix.evaluate("canvas => canvas.toDataURL()")
    page.emulate_media(color_scheme="dark")
    wait_for(page, lambda: matrix.evaluate("canvas => canvas.toDataURL()") != before)
    page.evaluate("location.hash = '#/search?feature=clip%20ViT-B_32&text=3'")
    curve = page.locator(".curves canvas").first
    curve.wait_for()
    page.set_viewport_size(SIZES["phone"])
    wait_for(page, lambda: curve.evaluate("canvas => canvas.width == canvas.clientWidth"))


def test_flow_shows_the_latest_position(open_page: Any) -> None:
    page = open_page("#/videos/a.mp4")
    requests: list[Any] = []
    page.locator(".flow img[src]").wait_for()
    page.route("**/flow/*", requests.append)
    for _ in range(3):
        page.keyboard.press("ArrowRight")
    for number in range(2):
        wait_for(page, lambda number=number: len(requests) > number)
        requests[number].continue_()
    playwright.expect(page.locator(".flow img")).to_have_attribute("src", re.compile("seconds=3.00"))


def test_similar_moments_are_played_together(open_page: Any) -> None:
    page = open_page("#/videos/a.mp4")
    page.get_by_role("button", name="Self-similarity").first.click()
    matrix = page.locator(".similarity canvas")
    playwright.expect(page.locator(".similarity .faint")).to_contain_text("off the diagonal")
    matrix.wait_for()
    box = matrix.bounding_box()
    matrix.click(position={"x": box["width"] * 0.9, "y": box["height"] * 0.35})
    wait_for(page, lambda: {round(2 * seconds) / 2 for seconds in page.evaluate(POSITIONS)} <= {1, 1.5, 3.5, 4})


def test_a_video_that_browsers_do_not_play_gets_a_preview(open_page: Any) -> None:
    page = open_page("#/videos/old.mkv")
    page.route("**/preview", lambda route: route.fulfill(json={"share": 0.5, "is_ready": False, "problem": ""}))
    page.reload()
    page.get_by_role("button", name="Self-similarity").click()
    playwright.expect(page.locator(".similarity .faint")).to_contain_text("off the diagonal")
    page.locator(".similarity canvas").click()
    playwright.expect(page.locator("#message")).to_have_text("There is no video to play yet.")
    page.unroute("**/preview")
    playwright.expect(page.locator(".stage p")).to_contain_text("a transcoded preview, because this browser cannot")
    page.locator("video[src]").wait_for()
    page.locator(".similarity canvas").click()
    page.locator(".similarity video[src]").wait_for()


def write_av1(path: Path, *, has_audio: bool) -> Path:
    audio = "-f lavfi -i sine=d=4 -c:a aac" if has_audio else ""
    ffmpeg("-f lavfi -i testsrc2=s=64x64:r=5:d=4", audio, "-c:v libaom-av1 -cpu-used 8 -pix_fmt yuv420p", path)
    return path


def hide_codec(content: bytes) -> bytes:
    """Return an AV1 file as a browser without that decoder sees it: a valid MP4 file with an unknown codec."""
    return content.replace(b"av01", b"none").replace(b"av1C", b"nonC")


def serve_without_codec(route: Any) -> None:
    response = route.fetch()
    route.fulfill(response=response, body=hide_codec(response.body()))


def wait_for_frames(page: Any, video: Any) -> None:
    wait_for(page, partial(video.evaluate, "video => video.videoWidth && video.readyState >= video.HAVE_CURRENT_DATA"))


@pytest.mark.long
@pytest.mark.parametrize("has_audio", [False, True])  # with audio, the browser reports no error
def test_original_that_this_browser_cannot_play_gets_a_preview(has_audio: bool, open_page: Any, tmp_path: Path) -> None:
    path = write_av1(tmp_path / "a.mp4", has_audio=has_audio)
    write_features(tmp_path / "out", path, "net", np.eye(8, dtype=np.float32))
    with serving(tmp_path / "out") as other:
        page = open_page(f"{other}#/videos/a.mp4?t=2")
        video = page.locator("video")
        wait_for_frames(page, video)
        assert video.get_attribute("src").startswith("media/0?") and page.locator(".stage p").count() == 0
        page.close()

        page = open_page(other)
        page.route("**/media/*", serve_without_codec)
        page.goto(f"{other}#/videos/a.mp4?t=2")
        playwright.expect(page.locator(".stage p")).to_contain_text("This is a transcoded preview")
        video = page.locator("video")
        wait_for_frames(page, video)
        assert video.evaluate("video => video.currentTime") >= 2
        assert page.locator("#message").inner_text() == ""
        page.close()


def test_duplicates_that_this_browser_cannot_play_get_previews(open_page: Any, tmp_path: Path) -> None:
    for name, has_audio in (("a.mp4", False), ("b.mp4", True)):
        path = write_av1(tmp_path / name, has_audio=has_audio)
        write_features(tmp_path / "out", path, "net", np.eye(8, dtype=np.float32))
    with serving(tmp_path / "out") as other:
        page = open_page(other)
        page.route("**/media/*", serve_without_codec)
        page.get_by_role("link", name="Duplicates", exact=True).click()
        playwright.expect(page.locator("video[src^=previews]")).to_have_count(2)
        for video in page.locator("video").all():
            wait_for_frames(page, video)
        page.close()


def test_static_export_transcodes_av1(open_page: Any, tmp_path: Path) -> None:
    path = write_av1(tmp_path / "a.mp4", has_audio=True)
    write_features(tmp_path / "out", path, "net", np.eye(8, dtype=np.float32))
    for _ in range(2):  # the second export recognizes the files of the first
        exported = export_viewer(tmp_path / "out", tmp_path / "page")
    assert b"avc1" in exported.with_name("video.mp4").read_bytes()
    page = open_page(f"{exported.as_uri()}#/videos/a.mp4?t=2")
    wait_for_frames(page, page.locator("video[src='video.mp4']"))


@pytest.mark.long
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(("size", "scheme"), [("desktop", "dark"), ("phone", "light")])
def test_contrast_labels_and_width(size: str, scheme: str, open_page: Any) -> None:
    page = open_page(size=size, scheme=scheme, bypass_csp=True)
    page.locator("#text:enabled").wait_for()
    landmarks = {
        "#/": ".videos li",
        "#/videos/a.mp4": ".lane canvas",
        "#/search?feature=clip%20ViT-B_32&text=3": ".spans > li",
        "#/videos/a.mp4?t=1.75&start=1.5&end=2&search=feature%3Dclip%2520ViT-B_32%26text%3D3": ".hit-lane canvas",
    }
    for path, landmark in landmarks.items():
        page.evaluate("path => { location.hash = path }", path)
        page.locator(landmark).first.wait_for()
        check_accessibility(page)


def test_static_export_opens_without_a_server(open_page: Any, run: Path, tmp_path: Path) -> None:
    page = open_page(export_viewer(run, tmp_path / "page", "a").as_uri())
    page.locator(".videos a").click()
    page.locator("video[src]").wait_for()
    page.locator(".lane canvas").first.wait_for()
    wait_for(page, lambda: page.locator("video").evaluate("video => video.readyState"))
    assert page.locator("video").evaluate("video => video.duration") == pytest.approx(4, abs=0.1)
    page.get_by_role("button", name="Self-similarity").first.click()
    page.locator(".similarity canvas").wait_for()
    page.keyboard.press("i")
    assert page.get_by_role("button", name="Add to selection").count() == 0, "only a server knows the path of the video"
    assert page.get_by_role("button", name="Find similar").count() == 0


def drag(page: Any, element: Any, start: tuple[float, float], end: tuple[float, float]) -> None:
    """Drag between two points, given as fractions of the element's width and height."""
    element.scroll_into_view_if_needed()
    box = element.bounding_box()
    for (x, y), button in ((start, page.mouse.down), (end, page.mouse.up)):
        page.mouse.move(box["x"] + x * box["width"], box["y"] + y * box["height"], steps=3)
        button()


def saved_list(page: Any, button: str, path: Path) -> list[Any]:
    with page.expect_download() as download:
        page.get_by_role("button", name=button).click()
    download.value.save_as(path)
    return read_list(str(path))


def test_overview_finds_outliers_near_duplicates_and_mislabeled_videos(open_page: Any, tmp_path: Path) -> None:
    """Cats point one way and dogs another; each video has a little of a direction of its own."""
    out, axes = tmp_path / "out", np.eye(32, dtype=np.float32)

    def write(name: str, kind: int, own: int, seconds: float = 4) -> None:
        classes = [{("tabby cat", "dog", "catamaran")[kind]: 0.5 + own / 100}] * 2
        rows = np.tile(axes[kind] + 0.3 * axes[own], (2, 1))
        write_features(out, tmp_path / f"{name}.mp4", "timm", rows, classes=classes, seconds=seconds)

    for k in range(6):
        write(f"cats/c{k}", 0, 3 + k)
        write(f"dogs/d{k}", 1, 10 + k)
    write("cats/twin", 0, 3)
    write("cats/stray", 1, 20, seconds=60)
    with serving(out) as address:
        page = open_page(address)
        names, rows = page.locator(".videos .name"), page.locator(".classes tbody tr")
        playwright.expect(rows.first.locator("td")).to_have_text(["dog", "1:24 (75%)", "7", "70%"])
        page.get_by_label("Near duplicates").check()
        assert names.all_inner_texts()[:2] == ["c0.mp40:04", "twin.mp40:04"]
        page.get_by_label("Mislabeled").check()
        playwright.expect(page.locator(".note")).to_contain_text("in cats, but closer to dogs")
        assert [video.path for video in saved_list(page, "Export list", tmp_path / "a.txt")] == [
            str(tmp_path / "cats/stray.mp4")
        ]
        page.get_by_label("Outliers").check()
        page.get_by_label("Duration from").fill("5")
        playwright.expect(names).to_have_text(["stray.mp41:00"])
        page.get_by_label("Duration from").fill("")

        drag(page, page.locator(".map canvas"), (0.01, 0.01), (0.5, 0.99))
        playwright.expect(page.locator(".region h2")).to_have_text("7 segments of 7 videos selected")
        chosen = {Path(str(part.path)).stem[0] for part in saved_list(page, "CSV", tmp_path / "a.csv")}
        assert chosen in ({"c", "t"}, {"d", "s"}), "one half of the map has the cats, the other the dogs"

        write("dogs/boat", 2, 21)
        playwright.expect(names.first).to_contain_text("boat.mp4")  # without a reload
        page.locator("#text").fill("Cat")
        page.keyboard.press("Enter")
        playwright.expect(page.locator("main code")).to_contain_text("video-features extract clip")
        playwright.expect(page.locator(".spans > li")).to_have_count(7)
        playwright.expect(page.locator(".spans > li").first).to_contain_text("c5.mp40:00.0–0:02.0tabby cat 58%")
        page.close()


def test_map_hover_shows_a_frame_and_playback_does_not_wait_for_lanes(open_page: Any) -> None:
    page = open_page()
    page.get_by_label("Status").select_option("Without audio")
    playwright.expect(page.locator(".videos .name")).to_have_text([f"{HOSTILE}0:04", "a.mp40:04"])
    page.get_by_label("Filter by name").fill("a.mp4")
    page.get_by_text("24 embeddings of clip").wait_for()
    x, y = page.evaluate("page.map.points.find(point => point.video == 1 && point.seconds == 1.25).pixel")
    page.locator(".map canvas").hover(position={"x": x, "y": y})
    playwright.expect(page.locator(".tip img")).to_have_attribute("src", re.compile(r"^frames/1\.jpg\?seconds=1\.25&"))
    page.route(re.compile("/lanes|/frames/"), lambda route: None)  # never answered
    page.locator(".map canvas").click(position={"x": x, "y": y})
    wait_for(page, lambda: page.locator("video").evaluate("video => video.readyState && video.currentTime >= 1.25"))


def test_timeline_of_a_three_hour_video(open_page: Any, tmp_path: Path) -> None:
    classes = [{"road": 0.25}] * 10_800
    classes[5001] = {"road": 1.0}
    write_features(tmp_path, tmp_path / "a.mp4", "timm", np.ones((10_800, 4)), classes=classes, seconds=10_800)
    with serving(tmp_path) as address:
        page = open_page(f"{address}#/videos/a.mp4?t=5000.5")
        legend, heat = page.locator(".legend", has_text="road"), page.get_by_role("img", name="probability of road")
        playwright.expect(legend).to_have_text("road 25%")  # not the highest of the rows of its pixel
        reds = heat.evaluate("canvas => [...canvas.getContext('2d').getImageData(0, 0, canvas.width, 1).data]")[::4]
        assert np.argmin(reds) == pytest.approx(5001 / 10_800 * len(reds), abs=2), "one second can be seen"
        page.evaluate("page.seek(5001.5)")
        playwright.expect(legend).to_have_text("road 100%")

        drag(page, heat, (0.1, 0.5), (0.9, 0.5))
        page.evaluate("page.seek(5400)")
        for key in "++":
            page.keyboard.press(key)

        def view() -> list[float]:
            return page.evaluate("[page.timeline.start, page.timeline.end]")

        assert view() == [4050, 6750]
        boxes = "['.selection', '.feature'].map(name => document.querySelector(name).getBoundingClientRect().toJSON())"
        selection, lanes = page.evaluate(boxes)
        assert selection == pytest.approx(lanes, abs=1)
        page.keyboard.press("d")
        assert view() == [5400, 8100]
        drag(page, page.locator(".ruler"), (0.25, 0.5), (0.75, 0.5))
        assert view() == pytest.approx([4050, 6750], abs=5)
        page.evaluate("page.timeline.follow(6800)")  # as the player does
        assert view()[0] < 6800 < view()[1]
        page.close()


def test_open_page_says_that_its_server_has_stopped_or_restarted(browser: Any, tmp_path: Path) -> None:
    write_features(tmp_path, tmp_path / "b.mp4", "net", np.eye(4))
    with browser.new_page() as page:
        with serving(tmp_path) as address:
            page.goto(address)
            page.get_by_text("4 embeddings of net").wait_for()
        playwright.expect(page.get_by_role("alert")).to_contain_text("The server is not responding")
        with serving(tmp_path, port=urlsplit(address).port):
            playwright.expect(page.get_by_role("alert")).to_contain_text("token is missing or outdated")
            page.reload()
            playwright.expect(page.locator("body")).to_contain_text("Open the URL that `video-features view` printed")


@pytest.fixture
def talk(dictation: None, tmp_path: Path) -> Path:
    """An output folder with the speech and quality of a video. Word k is spoken from k / 2 seconds on."""
    words = ["Hello,", "world.", SILENCE, "你好", "世界。", *["Good", "bye!"] * 30, *MARKUP]
    frames = [np.full((32, 32, 3), 51, np.uint8)] * (25 * len(words) // 2)
    video = write_audio(tmp_path / "talk.mkv", dictate(words), pictures=frames)
    outcomes = extract(video, "speech,quality", output=tmp_path / "out", device="cpu")
    assert [outcome.status for outcome in outcomes] == ["done", "done"]
    (tmp_path / "labels.csv").write_text(
        f"path,start_seconds,end_seconds,label,confidence\n{video},0,2,walk,0.9\ntalk,1,3,{HOSTILE},0.5\n"
    )
    return tmp_path / "out"


@pytest.mark.long
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("is_exported", [False, True])
def test_transcript_and_lanes_follow_the_playhead(is_exported: bool, open_page: Any, talk: Path) -> None:
    tables, expect = [talk.parent / "labels.csv"], playwright.expect
    with serving(talk, segments=tables) as address:
        if is_exported:
            address = export_viewer(talk, talk.parent / "page", segments=tables).as_uri()
        page = open_page(f"{address}#/videos/talk.mkv")
        video, transcript = page.locator("video[src]"), page.get_by_role("region", name="Transcript")
        current, sentences = transcript.locator("[aria-current]"), transcript.locator("li p")
        wait_for(page, lambda: video.evaluate("video => video.readyState"))
        expect(sentences).to_have_count(33)
        assert sentences.all_inner_texts()[:3] == ["Hello, world.", "你好世界。", "Good bye!"]
        assert sentences.last.text_content() == " ".join(["", *MARKUP])
        assert transcript.locator("b, img").count() == 0

        transcript.get_by_text("你好").click()
        expect(current).to_have_text("你好")
        assert video.evaluate("video => video.currentTime") == pytest.approx(1.5, abs=0.01)
        labels = page.locator(".feature", has_text="labels.csv").locator(".legend")
        expect(labels).to_have_text(f"walk confidence 0.9 {HOSTILE} confidence 0.5")
        expect(page.locator(".legend", has_text="brightness")).to_have_text(re.compile(r"brightness 0\.(19|20)\d"))
        page.keyboard.press("ArrowUp")
        expect(current).to_have_text("Hello,")

        video.evaluate("video => { video.currentTime = 1.2 }")  # a pause
        expect(current).to_have_count(0)
        video.evaluate("video => { video.muted = true; video.currentTime = 35.6; return video.play() }")
        wait_for(page, lambda: video.evaluate("video => video.ended"))
        expect(sentences.last).to_be_in_viewport()
        assert page.evaluate("scrollY") == 0
        page.close()


def test_page_with_a_transcript_is_accessible_on_a_phone(open_page: Any, talk: Path) -> None:
    with serving(talk, segments=[talk.parent / "labels.csv"]) as address:
        page = open_page(f"{address}#/videos/talk.mkv", size="phone", scheme="dark", bypass_csp=True)
        page.locator(".spoken [aria-current]").wait_for()
        page.locator(".lane canvas").first.wait_for()
        check_accessibility(page)
        page.close()


def test_chromium_reads_webvtt_as_plain_text(open_page: Any, talk: Path) -> None:
    (outcome,) = convert(talk, "vtt", talk.parent, per="word")
    (player := talk.parent / "player.html").write_text("<video></video>")
    cues = open_page(player.as_uri()).evaluate(READ_CUES, outcome.files[0].read_text(encoding="utf-8"))
    assert cues[:3] == [[0, 1 / 2, "Hello,"], [1 / 2, 1, "world."], [3 / 2, 2, "你好"]]
    assert [text for _, _, text in cues[-len(MARKUP) :]] == [word.replace("\n\n", "\n") for word in MARKUP]
