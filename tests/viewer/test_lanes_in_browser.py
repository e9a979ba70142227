"""At each time, a lane shows the time steps that cover it, or nothing."""

import io
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from PIL import Image

from support.chromium import browser, needs_chromium, open_page, playwright, wait_for
from support.media.ffmpeg_cli import ffmpeg
from support.mocks.s3_server import s3
from support.outputs.viewer_run import address, fetch, run, serving, text_encoder, write_features
from video_features import extract
from video_features.models.base import VideoModel
from video_features.viewer.static_export import export_viewer

__all__ = ["address", "browser", "open_page", "run", "s3", "text_encoder"]
pytestmark = [pytest.mark.slow, needs_chromium]
expect = playwright.expect
AXES = np.eye(32, dtype=np.float32)
# Whether a column has a pixel of a curve, which is blue, or of a strip, which covers its canvas.
IS_DRAWN = """(canvas, [share, isCurve]) => {
    const { data } = canvas.getContext("2d").getImageData(share * canvas.width, 0, 1, canvas.height);
    return data.some((red, k) => k % 4 === 0 && (isCurve ? data[k + 2] > red + 30 : data[k + 3] > 0));
}"""


@pytest.fixture
def video(tmp_path: Path) -> Path:
    ffmpeg("-f lavfi -i testsrc2=s=64x48:r=10:d=10 -pix_fmt yuv420p", tmp_path / "a.mp4")
    return tmp_path / "a.mp4"


def extract_steps(video: Path, **result: Any) -> Path:
    class Steps(VideoModel):
        name = "steps"

        def read(self, video: Any) -> None:
            return None

        def compute(self, model: Any, frames: None) -> dict[str, Any]:
            return result

    list(extract(video, Steps, output=video.parent / "out", device="cpu"))
    return video.parent / "out"


def seek(page: Any, seconds: float) -> None:
    page.locator(".stage video[src]").evaluate("(video, seconds) => video.currentTime = seconds", seconds)
    expect(page.get_by_role("slider", name="Time in the video")).to_have_attribute("aria-valuenow", f"{seconds:.2f}")


def test_lanes_are_empty_between_two_detections(open_page: Any, video: Path) -> None:
    steps = {"start_seconds": [1, 8], "end_seconds": [2, 9], "embedding": AXES[:2], "score": [0.997, 0.5]}
    with serving(extract_steps(video, **steps)) as served:
        page = open_page(f"{served}#/videos/a.mp4?search=feature%3Dsteps%26start%3D1.5%26end%3D1.5%26name%3Da.mp4")
        score, similarity = page.locator(".lane .legend b"), page.locator(".hit-lane b")
        for seconds, texts in [(1.5, ("0.997", "1.00")), (3, ("", "")), (8.5, ("0.500", "0.00")), (7, ("", ""))]:
            seek(page, seconds)
            expect(score).to_have_text(texts[0])
            expect(similarity).to_have_text(texts[1])
        for name, is_curve in [("PCA of the embeddings", False), ("of score", True), ("to the query", True)]:
            canvas = page.get_by_role("img", name=name)
            drawn = [canvas.evaluate(IS_DRAWN, [share, is_curve]) for share in (0.15, 0.3, 0.7, 0.85)]
            assert drawn == [True, False, False, True], name
        page.get_by_role("button", name="Self-similarity").click()
        matrix = page.locator(".similarity canvas:visible")
        for seconds, text in [(1.5, "0:01.0 and 0:01.0: 1.00"), (3, "no embedding"), (8.5, "0:08.0 and 0:01.0: 0.00")]:
            matrix.hover(position={"x": 340 * (seconds - 1) / 8, "y": 30})
            expect(page.locator(".similarity [role=status]")).to_contain_text(text)
        page.close()


def test_long_step_and_steps_without_a_duration(open_page: Any, video: Path) -> None:
    times = {"start_seconds": [0, 1, 3, 5, 9.3, 9.6], "end_seconds": [9, 2, 4, 7, 9.3, 9.6]}
    out = extract_steps(video, **times, score=[0.95, 0.3, 0.2, 0.1, 0.4, 0.5])
    with serving(out) as served:
        for url in (served, export_viewer(out, video.parent / "page").as_uri()):
            page = open_page(f"{url}#/videos/a.mp4")
            for seconds, text in [
                (1.5, "0.950"),
                (9.2, ""),
                (6, "0.950"),
                (9.32, "0.400"),
                (8, "0.950"),
                (9.62, "0.500"),
            ]:
                seek(page, seconds)
                expect(page.locator(".lane .legend b")).to_have_text(text)
            canvas = page.get_by_role("img", name="of score")
            assert [canvas.evaluate(IS_DRAWN, [share, True]) for share in (0.8, 0.95, 0.965)] == [True, False, True]
            page.close()


@pytest.mark.parametrize("sampling", [{"fps": 0.5}, {"frame_step": 30}, {"keyframes": True}], ids=str)
def test_sampled_frames_fill_their_interval(sampling: dict[str, Any], open_page: Any, video: Path) -> None:
    import torch

    model = torch.nn.Sequential(torch.nn.AdaptiveAvgPool2d(2), torch.nn.Flatten())
    list(extract(video, model, output=video.parent / "out", device="cpu", **sampling))
    with serving(video.parent / "out") as served:
        page = open_page(f"{served}#/videos/a.mp4")
        canvas = page.get_by_role("img", name="PCA of the embeddings")
        assert all(canvas.evaluate(IS_DRAWN, [share, False]) for share in np.linspace(0.01, 0.99, 20))
        page.close()


def test_only_synonyms_of_imagenet_are_shortened(open_page: Any, video: Path) -> None:
    labels = ["a man, walking", "a man, on a bicycle", "tench, Tinca tinca"]
    names = ["a man, walking", "a man, on a bicycle", "tench"]
    classes = [{labels[0]: 0.9}] * 3 + [{labels[1]: 0.9}] * 2 + [{labels[2]: 0.9}]
    write_features(video.parent / "out", video, "net", AXES[:6], classes=classes)
    with serving(video.parent / "out") as served:
        page = open_page(served)
        expect(page.locator(".classes td:first-child")).to_have_text(names)
        expect(page.locator(".videos .tags")).to_have_text("mostly “a man, walking”")
        page.get_by_role("link", name=names[1]).click()
        expect(page.locator(".score small")).to_have_text("a man, on a bicycle 90%")
        page.goto(f"{served}#/videos/a.mp4")
        expect(page.locator(".legend:has(b)")).to_have_text([f"{names[0]} 90%", f"{names[1]} 0%", "tench 0%"])
        page.close()


def test_flow_lane_and_image_follow_the_playhead(open_page: Any, video: Path) -> None:
    def get_strongest_channel() -> int:
        return int(np.argmax(Image.open(io.BytesIO(page.locator(".flow img").screenshot())).getpixel((20, 20))[:3]))

    # In the usual color coding, motion to the right is red, and motion to the left is blue or cyan.
    flow = np.ones((3, 2, 48, 64), np.float32) * np.reshape([[5, 0], [-12, -5], [2, 0]], (3, 2, 1, 1))
    write_features(video.parent / "out", video, "raft", flow, seconds=10, times=[(0, 6), (6, 7), (9, 10)])
    with serving(video.parent / "out") as served:
        page = open_page(f"{served}#/videos/a.mp4")
        for seconds, text, channel in [(5.9, "5.0 px", 0), (6.5, "13.0 px", 2), (9.5, "2.0 px", 0)]:
            seek(page, seconds)
            expect(page.locator(".legend b")).to_have_text(text)
            wait_for(page, lambda channel=channel: get_strongest_channel() == channel)
        seek(page, 8)
        expect(page.locator(".legend b")).to_have_text("")
        expect(page.locator(".flow")).to_be_hidden()
        page.close()


def test_folder_in_a_bucket(open_page: Any, video: Path, s3: str) -> None:
    import s3fs

    write_features(video.parent / "out", video, "clip", AXES[:5], "ViT-B_32", seconds=10, classes=[{"dog": 0.75}] * 5)
    s3fs.S3FileSystem(skip_instance_cache=True).put(str(video.parent / "out"), f"{s3}/viewed", recursive=True)
    with serving(f"{s3}/viewed") as served:
        page = open_page(served)
        page.get_by_text("5 embeddings of clip").wait_for()
        page.locator(".videos a").click()
        seek(page, 4.5)
        expect(page.locator(".legend", has_text="dog")).to_have_text("dog 75%")
        page.get_by_role("button", name="Find similar").click()
        expect(page.locator(".spans > li").first).to_contain_text("0:04.0–0:06.0")
        assert fetch(served, "media/0")[1] == video.read_bytes()
        page.close()
