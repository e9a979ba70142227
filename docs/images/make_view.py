"""Generate overview.png and view.png, the screenshots of the viewer, from the videos of the demo.

    python docs/images/make_view.py

Needs the extras `demo` and `dev`, and chromium on the PATH.
"""

import os
import shutil
import tempfile
import threading
from pathlib import Path

import numpy as np
from PIL import Image
from playwright.sync_api import sync_playwright

from video_features import extract
from video_features.cli.demo.demo_videos import VIDEOS, packaged_video
from video_features.viewer.serve import prepare_server

PROMPTS = ["a taxi", "a cyclist", "a parked bicycle", "a man in a suit", "a cartoon rabbit"]
WIDTH, HEIGHT = 1120, 860
HEADER = 56  # pixels, left out
SECONDS = 4.9  # of the video that is shown
BRIGHT = 60  # between the largest and the smallest of red, green and blue, from 0 to 255


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        paths = [shutil.copy(packaged_video(name), folder) for name in VIDEOS]
        os.chdir(folder)
        features = Path("features")
        for outcome in extract(paths, "clip", fps=5, show_pred=True, pred_texts=PROMPTS, output=features):
            print(outcome.location, outcome.status)
        with prepare_server(features, port=0) as prepared:
            thread = threading.Thread(target=prepared.run)
            thread.start()
            save_screenshot("overview.png", prepared.url)
            save_screenshot("view.png", f"{prepared.url}#/videos/{Path(paths[0]).name}?t={SECONDS}")
            prepared.server.should_exit = True
            thread.join()


def save_screenshot(
    name: str,
    address: str,
    *,
    seconds: float = SECONDS,
    height: int = HEIGHT,
    element: str | None = None,
    opens_first: bool = False,
) -> None:
    """Save a screenshot of a page of the viewer, or of the first element that matches a CSS selector.

    With `opens_first`, the page is a list, and the screenshot shows its first item, at that item's time.
    """
    path = Path(__file__).with_name(name)
    is_root = hasattr(os, "geteuid") and os.geteuid() == 0  # Chromium's sandbox does not work as root
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(
            executable_path=shutil.which("chromium"), args=["--no-sandbox"] if is_root else []
        )
        page = browser.new_page(viewport={"width": WIDTH, "height": height}, device_scale_factor=1.5)
        page.goto(address)
        if opens_first:
            page.locator(".spans a").first.click()
        page.locator(".lane canvas, .classes td, .duplicates video, .confusions").first.wait_for()
        if page.get_by_label("Color by").is_visible():
            page.get_by_label("Color by").select_option(index=1)
        page.wait_for_timeout(12_000)  # for the thumbnails
        if not opens_first:
            page.locator("video").evaluate_all(
                "(all, at) => all.map(video => { video.pause(); video.currentTime = at })", seconds
            )
        page.wait_for_timeout(1000)
        if element is not None:
            page.locator(element).first.screenshot(path=path)
        else:
            page.screenshot(path=path, clip={"x": 0, "y": HEADER, "width": WIDTH, "height": height - HEADER})
        browser.close()
    with Image.open(path) as image:
        image = in_256_colors(image.convert("RGB"))
    image.save(path, optimize=True)


def in_256_colors(image: Image.Image) -> Image.Image:
    """Return the image with a palette: half of it for all colors, half for the bright ones, which are rarer."""
    pixels = np.asarray(image).reshape(1, -1, 3)
    is_bright = np.ptp(pixels, axis=2) > BRIGHT
    parts = [Image.fromarray(part).quantize(128) for part in (pixels, pixels[is_bright][None])]
    palette = Image.new("P", (1, 1))
    palette.putpalette([value for part in parts for value in (part.getpalette() or [])[: 3 * 128]])
    return image.quantize(palette=palette)


if __name__ == "__main__":
    main()
