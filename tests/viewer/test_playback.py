"""The player shows the frame of the time on the timeline, and the URL and the keys keep to it."""

import io
import math
import shutil
import threading
from collections.abc import Iterator
from fractions import Fraction
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from PIL import Image

from support.chromium import launch_browser, open_page, playwright, wait_for
from support.media.ffmpeg_cli import ffmpeg
from support.outputs.numbered_steps import LEVELS_PER_FRAME, extract_numbered
from support.outputs.painted_boxes import SOURCE, Painted, extract_painted, find_red, write_changing_video
from support.outputs.saved_transcripts import write_transcript
from support.outputs.viewer_run import address, run, serving, serving_export, text_encoder, write_features
from video_features import Video, extract
from video_features.viewer import transcoding
from video_features.viewer.static_export import export_viewer

__all__ = ["address", "open_page", "run", "text_encoder"]
pytestmark = pytest.mark.slow
expect = playwright.expect
# The red value at t seconds is 20 t + 10.
RAMP = "-f lavfi -i color=s=64x48:r=10:d=10,format=gbrp,geq=r=20*T+10:g=128:b=128 -pix_fmt yuv420p -g 10"
READ_RED = """video => {
    if (video.readyState < 2 || video.seeking) return -100;
    const context = document.createElement("canvas").getContext("2d");
    context.drawImage(video, 0, 0);
    return context.getImageData(8, 8, 1, 1).data[0];
}"""
READ_COLOR = """image => {
    if (!image.complete || !image.naturalWidth) return [];
    const context = document.createElement("canvas").getContext("2d");
    context.drawImage(image, 0, 0);
    return [...context.getImageData(8, 8, 1, 1).data.slice(0, 3)];
}"""
# In Firefox, `page.goto` may miss the end of a navigation within the page.
SET_HASH = "hash => { location.hash = hash; }"

# A beep from 3 to 4 s, and frames that are red at the same time.
BEEP = "-f lavfi -i aevalsrc=sin(2000*t)*gte(t\\,3)*lt(t\\,4):d=6"
FLASH = "-f lavfi -i color=s=64x48:r=10:d=6,drawbox=c=red:t=fill:enable='gte(t,3)*lt(t,4)'"
# Plays from 2.5 s to 4.5 s, and returns the player's time, the audio's peak and the red value at each moment.
LISTEN = """async player => {
    const audio = new AudioContext();
    const analyser = new AnalyserNode(audio, { fftSize: 256 });
    audio.createMediaElementSource(player).connect(analyser);
    const [samples, moments] = [new Float32Array(256), []];
    const canvas = document.createElement("canvas").getContext("2d", { willReadFrequently: true });
    const deadline = performance.now() + 60_000; // Playwright would wait forever
    audio.resume();
    player.currentTime = 2.5;
    player.play();
    while (player.currentTime < 4.5 && !player.ended && performance.now() < deadline) {
        await new Promise((resolve) => setTimeout(resolve, 10));
        analyser.getFloatTimeDomainData(samples);
        if (player.videoWidth) canvas.drawImage(player, 0, 0);
        moments.push([player.currentTime, Math.max(...samples), canvas.getImageData(8, 8, 1, 1).data[0]]);
    }
    player.pause();
    return moments;
}"""


@pytest.fixture(scope="module", params=["chromium", "firefox-esr"])
def browser(request: pytest.FixtureRequest) -> Iterator[Any]:
    with launch_browser(request.param) as launched:
        yield launched


def click_timeline(page: Any, share: float) -> None:
    ruler = page.locator(".ruler")
    ruler.click(position={"x": share * ruler.bounding_box()["width"], "y": 10})


def wait_for_player(page: Any) -> Any:
    player = page.locator(".screen > [src]")
    wait_for(page, lambda: player.evaluate("video => video.readyState >= 2 && !video.seeking"))
    return player


def get_state(player: Any) -> list[Any]:
    return player.evaluate("video => [video.paused, video.currentTime]")


def parse_url_seconds(url: str) -> float:
    return float(url.split("?t=")[1].split("&")[0]) if "?t=" in url else 0


def is_box_on_rectangle(page: Any, player: Any) -> bool:
    """Return whether the screen shows a green outline around the painted red rectangle."""
    image = Image.open(io.BytesIO(player.screenshot(caret="initial"))).convert("RGB")
    box, frame = page.locator(".detections rect").first.bounding_box(), player.bounding_box()
    left, top = box["x"] - frame["x"], box["y"] - frame["y"]
    if [left, top, left + box["width"], top + box["height"]] != pytest.approx(find_red(image), abs=8):
        return False
    across_edge = np.asarray(image)[round(top + 10), round(left) - 2 : round(left) + 4]
    return bool(across_edge[:, 1].max() > 200)


def write_recording(name: str, folder: Path) -> tuple[Path, float]:
    """Return a video whose clock does not start at 0, or that declares no duration, and its first time in the ramp."""
    path = folder / name
    if name == "part1.mp4":
        ffmpeg(RAMP, folder / "whole.mp4")
        ffmpeg("-i", folder / "whole.mp4", "-c copy -f segment -segment_time 5", folder / "part%d.mp4")
        return path, 5
    if name == "piped.webm":
        ffmpeg(RAMP, "-t 5 -c:v libvpx -live 1", path)
    else:
        ffmpeg(RAMP, "-t 5 -output_ts_offset 3", path)
    return path, 0


@pytest.mark.parametrize("name", ["part1.mp4", "offset.mp4", "offset.webm", "piped.webm"])
def test_timeline_counts_from_the_start_of_the_file(name: str, open_page: Any, tmp_path: Path) -> None:
    video, first_seconds = write_recording(name, tmp_path)
    list(extract(video, "quality", output=tmp_path / "out"))
    index = export_viewer(tmp_path / "out", tmp_path / "page")
    with serving(tmp_path / "out") as served, serving_export(index) as exported:
        for url in (served, exported):
            page = open_page(f"{url}#/videos/{name}")
            player = wait_for_player(page)
            click_timeline(page, 0.41)
            expect(page.locator(".legend", has_text="brightness").locator("b")).not_to_be_empty()
            assert get_state(wait_for_player(page)) == [True, pytest.approx(2.05, abs=0.05)]
            assert player.evaluate(READ_RED) == pytest.approx(20 * (first_seconds + 2) + 10, abs=8)
            page.close()


@pytest.mark.parametrize("name", ["a.mp4", "a.webm"])
def test_boxes_count_from_the_start_of_the_file(name: str, open_page: Any, tmp_path: Path) -> None:
    ffmpeg(SOURCE, "-pix_fmt yuv420p -output_ts_offset 3", tmp_path / name)
    list(extract(tmp_path / name, Painted, output=tmp_path / "out", device="cpu"))
    with serving(tmp_path / "out") as served:
        page = open_page(f"{served}#/videos/{name}")
        player = wait_for_player(page)
        for share, label in [(0.75, "moved"), (0.25, "img")]:
            click_timeline(page, share)
            expect(page.locator(".detections")).to_contain_text(label)
            wait_for_player(page)
            wait_for(page, lambda: is_box_on_rectangle(page, player))
        page.close()


def check_one_frame(page: Any) -> int:
    """Check that the box, the text and the lane are those of the frame on the screen, and return its number."""
    number = round(wait_for_player(page).evaluate(READ_RED) / LEVELS_PER_FRAME)
    expect(page.locator(".detections")).to_have_text(f"box {number}")
    expect(page.locator(".captions p")).to_have_text([f"frame {number}"])
    expect(page.locator(".legend", has_text="score").locator("b")).to_have_text(f"{number}.000")
    return number


@pytest.mark.long
@pytest.mark.parametrize(("rate", "is_exported"), [("10", False), ("30000/1001", True)])
def test_all_parts_show_the_displayed_frame(rate: str, is_exported: bool, open_page: Any, tmp_path: Path) -> None:
    out = extract_numbered(tmp_path, rate, range(60), with_boxes=True)
    with serving_export(export_viewer(out, tmp_path / "page")) if is_exported else serving(out) as url:
        page = open_page(f"{url}#/videos/a.mp4?t=0&state=paused")
        player = wait_for_player(page)
        for tenths in range(1, 10):
            page.keyboard.press("Shift+ArrowRight")
            limit = Fraction(tenths, 10) + Fraction(1, 2000)  # times are rounded to milliseconds
            assert check_one_frame(page) == math.ceil(limit * Fraction(rate)) - 1
        for seconds in (0.799999, 1 / 30, 2 / 30, 32 / 30):  # as the player's own controls seek
            player.evaluate("(video, seconds) => video.currentTime = seconds", seconds)
            check_one_frame(page)
        for milliseconds in (70, 110, 130):
            page.keyboard.press("Space")
            page.wait_for_timeout(milliseconds)
            page.keyboard.press("Space")
            page.wait_for_url("**state=paused")
            number = check_one_frame(page)
        page.reload()
        assert check_one_frame(page) == number
        player.evaluate("video => video.currentTime = 100")
        assert check_one_frame(page) == 59
        page.close()


def test_flow_is_that_of_the_frame_unless_a_time_is_hovered(open_page: Any, tmp_path: Path) -> None:
    def wait_for_color(color: list[int]) -> None:
        wait_for(page, lambda: page.locator(".flow img").evaluate(READ_COLOR) == pytest.approx(color, abs=4))

    # Frame k moves k pixels to the right, which is red. Like a flow model's, the time steps are overlapping pairs.
    ffmpeg("-f lavfi -i color=s=64x48:r=1:d=6 -pix_fmt yuv420p", tmp_path / "a.mp4")
    flow = np.zeros((5, 2, 48, 64), np.float32)
    flow[:, 0] = np.arange(5).reshape(5, 1, 1)
    write_features(tmp_path, tmp_path / "a.mp4", "raft", flow, seconds=6, times=[(k, k + 2) for k in range(5)], fps=1)
    with serving(tmp_path) as served:
        page = open_page(f"{served}#/videos/a.mp4?t=1&state=paused")
        expect(page.locator(".flow")).to_contain_text("full color is 5 px or more")
        wait_for_color([255, 204, 204])
        ruler = page.locator(".ruler")
        ruler.hover(position={"x": 0.75 * ruler.bounding_box()["width"], "y": 10})
        wait_for_color([255, 51, 51])
        expect(page.locator(".flow")).to_contain_text("at the pointer, 0:04.5")
        page.get_by_role("heading", level=1).hover()
        wait_for_color([255, 204, 204])
        expect(page.locator(".flow")).to_contain_text("of this frame")
        page.close()


@pytest.mark.long
def test_shared_page_plays_its_time_ranges_at_their_times(open_page: Any, tmp_path: Path) -> None:
    ffmpeg("-f lavfi -i sine=d=10", RAMP, tmp_path / "a.mp4")
    parts = [Video(tmp_path / "a.mp4", start_seconds=start, end_seconds=start + 1) for start in (2, 7)]
    list(extract(parts, "quality", output=tmp_path / "out"))
    with serving_export(export_viewer(tmp_path / "out", tmp_path / "page")) as exported:
        page = open_page(f"{exported}#/videos/a.mp4")
        player = wait_for_player(page)
        for _ in range(4):  # from the first range to the whole video
            page.keyboard.press("-")
        for share, red in [(0.755, 160), (0.5, 0), (0.255, 60), (0.1, 0)]:
            click_timeline(page, share)
            assert wait_for_player(page).evaluate(READ_RED) == pytest.approx(red, abs=8)
        page.keyboard.press("Space")
        wait_for(page, lambda: player.evaluate(READ_RED) > 40)
        page.close()


@pytest.mark.long
def test_shared_page_opens_at_its_first_range(open_page: Any, tmp_path: Path) -> None:
    ffmpeg("-f lavfi -i color=red:s=64x48:r=1:d=1300 -pix_fmt yuv420p", tmp_path / "a.mp4")
    list(extract(Video(tmp_path / "a.mp4", 1200, 1210), "quality", output=tmp_path / "out"))
    with serving_export(export_viewer(tmp_path / "out", tmp_path / "page")) as exported:
        page = open_page(exported)
        page.locator(".videos a").click()
        player = wait_for_player(page)
        assert get_state(player) == [True, pytest.approx(1200, abs=0.01)] and player.evaluate(READ_RED) > 200
        for share in (0.5, 0.2):
            click_timeline(page, share)
            assert get_state(wait_for_player(page)) == [True, pytest.approx(1200 + 10 * share, abs=0.05)]
            page.wait_for_url(lambda url, share=share: abs(parse_url_seconds(url) - 1200 - 10 * share) < 0.05)
            page.reload()
            wait_for_player(page)
        page.close()


@pytest.mark.long
@pytest.mark.parametrize("change", ["resolution", "rotation of one frame", "rotation of all frames"])
def test_boxes_follow_the_shape_of_their_frame(change: str, open_page: Any, tmp_path: Path) -> None:
    list(extract(write_changing_video(change, tmp_path), Painted, output=tmp_path / "out", device="cpu"))
    index = export_viewer(tmp_path / "out", tmp_path / "page")
    with serving(tmp_path / "out") as served, serving_export(index) as exported:
        for url in (served, exported):
            page = open_page(f"{url}#/videos/a.mp4")
            player = wait_for_player(page)
            for seconds, label in [(1.55, "moved"), (0.55, "img")]:
                player.evaluate("(video, seconds) => video.currentTime = seconds", seconds)
                expect(page.locator(".detections")).to_contain_text(label)
                wait_for_player(page)
                wait_for(page, lambda page=page, player=player: is_box_on_rectangle(page, player))
            page.close()


def test_seek_during_a_preview_is_kept(open_page: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def write_later(*arguments: Any, **options: Any) -> None:
        may_write.wait(120)
        write_preview(*arguments, **options)

    may_write, write_preview = threading.Event(), transcoding.write_preview
    monkeypatch.setattr(transcoding, "write_preview", write_later)
    ffmpeg(RAMP, tmp_path / "a.avi")
    write_features(tmp_path / "out", tmp_path / "a.avi", "net", np.eye(4), seconds=10, fps=10)
    with serving(tmp_path / "out") as served:
        page = open_page(f"{served}#/videos/a.avi?t=2&state=paused")
        page.get_by_text("Preparing a preview").wait_for()
        click_timeline(page, 0.605)
        page.keyboard.press("ArrowRight")
        may_write.set()
        player = wait_for_player(page)
        assert get_state(player) == [True, pytest.approx(7.05, abs=0.03)]
        assert player.evaluate(READ_RED) == pytest.approx(150, abs=8)
        page.close()


def listen(page: Any) -> tuple[float, float]:
    """Return the middle of the time in which the beep is heard, and of that in which the frame is red."""
    player = wait_for_player(page)
    page.get_by_role("heading", level=1).click()  # audio needs a gesture
    times, peaks, reds = np.transpose(player.evaluate(LISTEN))
    ranges = [times[peaks > 0.2], times[reds > 128]]
    heard, seen = ((moments.min() + moments.max()) / 2 if len(moments) else np.nan for moments in ranges)
    return heard, seen


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "arguments"),
    [
        ("original.mp4", f"{FLASH} {BEEP} -pix_fmt yuv420p"),
        ("offset.mp4", f"{FLASH} {BEEP} -pix_fmt yuv420p -output_ts_offset 2"),
        ("late_audio.mkv", f"{FLASH} -itsoffset 3 -f lavfi -i aevalsrc=sin(2000*t)*lt(t\\,1):d=3 -c:v mpeg4 -c:a mp2"),
    ],
    ids=["original", "offset", "late_audio"],
)
def test_audio_is_in_sync_with_the_frames(name: str, arguments: str, open_page: Any, tmp_path: Path) -> None:
    ffmpeg(arguments, tmp_path / name)
    list(extract(Video(tmp_path / name, 2, 5), "quality", output=tmp_path / "out"))
    index = export_viewer(tmp_path / "out", tmp_path / "page")
    with serving(tmp_path / "out") as served, serving_export(index) as exported:
        for url in (served, exported):
            page = open_page(f"{url}#/videos/{name}")
            assert listen(page) == pytest.approx((3.5, 3.5), abs=0.35)
            page.close()


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "options"),
    [
        ("talk.mp3", ""),
        ("variable.mp3", "-q:a 5"),
        ("cover.mp3", "-f lavfi -i color=s=64x48:d=0.04 -map 0 -map 1 -c:v png"),
        ("talk.wav", ""),
        ("talk.wma", ""),
    ],
    ids=["mp3", "variable_rate", "cover_art", "wav", "wma"],
)
def test_audio_files_play(name: str, options: str, open_page: Any, tmp_path: Path) -> None:
    ffmpeg(BEEP, options, tmp_path / name)
    write_transcript(tmp_path / "out", tmp_path / name, ["zero", "one", "two", "beep", "four", "five"])
    index = export_viewer(tmp_path / "out", tmp_path / "page")
    with serving(tmp_path / "out") as served, serving_export(index) as exported:
        for url in (served, exported):
            page = open_page(url)
            page.locator(".videos a", has_text="Audio").click()
            player = wait_for_player(page)
            click_timeline(page, 0.25)
            page.keyboard.press("ArrowRight")
            expect(page.locator(".spoken [aria-current]")).to_have_text("two")
            page.keyboard.press("Space")
            page.wait_for_url("**state=playing")
            page.keyboard.press("Space")
            assert get_state(player)[0]
            assert listen(page)[0] == pytest.approx(3.5, abs=0.35)
            page.close()


@pytest.mark.long
def test_url_keeps_the_time_and_the_state(open_page: Any, tmp_path: Path) -> None:
    ffmpeg("-f lavfi -i color=s=64x48:r=1:d=900 -pix_fmt yuv420p", tmp_path / "a.mp4")
    write_features(tmp_path / "out", tmp_path / "a.mp4", "net", np.eye(4), seconds=900)
    with serving(tmp_path / "out") as served:
        page = open_page(f"{served}#/videos/a.mp4")
        player = wait_for_player(page)
        click_timeline(page, 0.5)
        page.keyboard.press("Space")
        page.wait_for_url(lambda url: parse_url_seconds(url) > 451)
        page.get_by_role("link", name="video_features").click()
        page.locator(".videos li").wait_for()
        page.go_back()
        is_paused, seconds = get_state(wait_for_player(page))
        assert not is_paused and seconds > 451
        page.keyboard.press("Space")
        page.wait_for_url("**state=paused")
        _, seconds = get_state(player)
        page.reload()
        for opened in (page, open_page(page.url)):
            assert get_state(wait_for_player(opened)) == [True, pytest.approx(seconds, abs=0.01)]
            opened.close()


def test_keys_act_once_after_a_click_on_the_player(open_page: Any, tmp_path: Path) -> None:
    ffmpeg("-f lavfi -i color=s=64x48:r=1:d=900 -pix_fmt yuv420p", tmp_path / "a.mp4")
    write_features(tmp_path / "out", tmp_path / "a.mp4", "net", np.eye(4), seconds=900)
    with serving(tmp_path / "out") as served:
        page = open_page(f"{served}#/videos/a.mp4")
        player = wait_for_player(page)
        player.click()
        page.wait_for_url("**state=playing")
        page.keyboard.press("Space")
        is_paused, seconds = get_state(player)
        page.keyboard.press("ArrowRight")
        assert is_paused and get_state(player) == [True, pytest.approx(seconds + 1, abs=0.05)]
        page.keyboard.press("I")  # as with Caps Lock
        page.get_by_role("button", name="Add to selection").wait_for()
        page.close()


@pytest.mark.parametrize("browser", ["chromium"], indirect=True)  # the positions are those of its controls
def test_native_controls_work_with_the_mouse(open_page: Any, tmp_path: Path) -> None:
    def click_control(x: float, above_bottom: float) -> None:
        player.hover()
        player.click(position={"x": x, "y": box["height"] - above_bottom}, delay=80)

    def has_menu() -> bool:
        nodes = devtools.send("Accessibility.getFullAXTree")["nodes"]
        return any(node.get("role", {}).get("value") == "menuitem" for node in nodes)

    ffmpeg("-f lavfi -i color=s=64x48:r=1:d=900 -pix_fmt yuv420p", tmp_path / "a.mp4")
    write_features(tmp_path / "out", tmp_path / "a.mp4", "net", np.eye(4), seconds=900)
    with serving(tmp_path / "out") as served:
        page = open_page(f"{served}#/videos/a.mp4")
        player = wait_for_player(page)
        box, devtools = player.bounding_box(), page.context.new_cdp_session(page)
        click_control(24, 48)  # the play button
        page.wait_for_url("**state=playing")
        page.keyboard.press("Space")
        is_paused, seconds = get_state(player)
        page.keyboard.press("ArrowRight")
        assert is_paused and get_state(wait_for_player(page)) == [True, pytest.approx(seconds + 1, abs=0.05)]
        click_control(box["width"] / 2, 22)  # the seek bar
        _, seconds = get_state(wait_for_player(page))
        page.keyboard.press("ArrowRight")
        assert seconds > 400 and get_state(wait_for_player(page)) == [True, pytest.approx(seconds + 1, abs=0.05)]
        assert not has_menu()
        click_control(box["width"] - 24, 48)
        wait_for(page, has_menu)
        page.close()


def test_boxes_stay_in_fullscreen(open_page: Any, tmp_path: Path) -> None:
    with serving(extract_painted("plain", tmp_path)) as served:
        page = open_page(served)
        page.locator(".videos a").click()
        player = wait_for_player(page)
        page.locator(".detections rect").first.wait_for()
        for script, is_fullscreen in [("video => video.requestFullscreen()", 1), ("document.exitFullscreen()", 0)]:
            player.evaluate(script)
            expect(page.locator(":popover-open")).to_have_count(is_fullscreen)
            page.evaluate("() => new Promise(done => requestAnimationFrame(() => requestAnimationFrame(done)))")
            assert is_box_on_rectangle(page, player)
        page.close()


def test_odd_urls(open_page: Any, run: Path, tmp_path: Path) -> None:
    shutil.copy(run.parent / "videos/a.mp4", tmp_path / "50%.mp4")
    write_features(tmp_path / "out", tmp_path / "50%.mp4", "net", np.eye(4))
    with serving(tmp_path / "out") as served:
        page = open_page(served)
        for query, seconds in [("t=Infinity", 0), ("t=-3&start=0&end=Infinity", 0), ("t=1e300", 4), ("t=x", 0)]:
            page.evaluate(SET_HASH, f"#/videos/50%.mp4?state=paused&{query}")
            expect(page.get_by_role("heading", level=1)).to_have_text("50%.mp4")
            assert get_state(wait_for_player(page)) == [True, pytest.approx(seconds, abs=0.05)]
        page.evaluate(SET_HASH, "#/videos/%ff")
        page.get_by_text("is not in this run").wait_for()
        page.close()
