"""Generates the site's model pages, and its copies of files outside docs/."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache

from family_info import FamilyInfo
from family_pages import render_page
from figures import draw_flow_wheel, draw_spectrograms
from site_links import OUTSIDE_PAGES, read_page

from video_features.models import registry


@cache
def generate_files() -> dict[str, str | bytes]:
    """Return {path below docs/: content} of the generated files."""
    return dict(_iter_files())


def _iter_files() -> Iterator[tuple[str, str | bytes]]:
    families = [FamilyInfo(name) for name in registry.installed()]
    yield "features/flow.png", draw_flow_wheel()
    for info in families:
        yield f"features/{info.name}.md", render_page(info)
        if info.shapes_are_known and info.extractor().audio is not None:
            yield f"features/{info.name}_input.png", draw_spectrograms(info.extractor())
    for source, target in OUTSIDE_PAGES.items():
        yield target, read_page(source, target)


def link_features(text: str) -> str:
    """Link feature names in the first column of tables to their pages."""
    names = "|".join(registry.installed())
    return re.sub(rf"^\| `({names})` \|", r"| [`\1`](../features/\1.md) |", text, flags=re.MULTILINE)
