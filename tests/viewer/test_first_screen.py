"""The viewer's start page in Chromium: the grid, scrubbing, the panels, and what a first search says."""

import io
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from PIL import Image

from support.chromium import browser, needs_chromium, open_page, playwright
from support.outputs.viewer_run import address, fetch, run, serving, text_encoder, write_features

__all__ = ["address", "browser", "open_page", "run", "text_encoder"]
pytestmark = [pytest.mark.slow, needs_chromium]


def test_videos_are_beside_the_map_and_scrub_on_hover(open_page: Any) -> None:
    page = open_page()
    page.get_by_text("24 embeddings of clip").wait_for()
    tile = page.locator(".scrubber").last
    box = tile.bounding_box()
    assert box["y"] < 300 and box["x"] + box["width"] < page.locator(".map").bounding_box()["x"]
    assert page.locator(".classes").is_hidden() and "--show-pred" not in page.content()
    playwright.expect(tile.locator("img").first).to_have_js_property("naturalHeight", 180)
    for share, clock, level in ((0.1, "0:00.4", 50), (0.9, "0:03.6", 210)):  # frame k of 100 has the level 30 + 2k
        tile.hover(position={"x": share * box["width"], "y": 20})
        playwright.expect(tile.locator("time")).to_have_text(clock)
        image = Image.open(io.BytesIO(tile.screenshot())).convert("L")
        assert image.getpixel((image.width // 2, image.height // 2)) == pytest.approx(level, abs=4)
    page.mouse.move(0, 0)
    playwright.expect(tile.locator(".overlay")).to_be_hidden()


def test_phone_starts_with_videos_and_unfolds_the_map(open_page: Any) -> None:
    page = open_page(size="phone")
    playwright.expect(page.locator(".scrubber").first).to_be_in_viewport(ratio=1)
    assert page.locator(".map").is_hidden()
    page.get_by_text("Embedding map").click()
    playwright.expect(page.locator(".map canvas")).to_be_in_viewport()


def test_only_the_first_search_loads_its_model(address: str) -> None:
    clip, timm = (f"api/features/{item['id']}" for item in fetch(address, "api/run")[1]["searchable"])
    assert fetch(address, f"{timm}/needs-loading/text")[1] is False  # it searches class names
    assert fetch(address, f"{clip}/needs-loading/text")[1] is True
    fetch(address, f"{clip}/search?text=3")
    assert fetch(address, f"{clip}/needs-loading/text")[1] is False
    assert fetch(address, f"{clip}/needs-loading/image")[1] is True


@pytest.mark.parametrize(
    ("feature", "model", "advice"),
    [("resnet", "resnet18", "with --show-pred"), ("timm", "vit_small_patch14_dinov2", "have no class names")],
)
def test_show_pred_is_advised_only_with_a_classifier(
    open_page: Any, tmp_path: Path, feature: str, model: str, advice: str
) -> None:
    write_features(tmp_path, tmp_path / "a.mp4", feature, np.eye(4, dtype=np.float32), model)
    with serving(tmp_path) as other:
        page = open_page(f"{other}#/search?feature={feature}%20{model}&text=dog")
        assert advice in page.get_by_text("These features have no").inner_text()
        page.close()
