"""Generates the site's model pages, and its copies of files outside docs/."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

from family_info import FamilyInfo
from family_pages import render_page
from figures import draw_flow_wheel, draw_spectrograms

from video_features.models import registry

ROOT = Path(__file__).parents[2]
# Files in the repository root, and their names on the site.
ROOT_PAGES = {
    "README.md": "index.md",
    "CONTRIBUTING.md": "contributing.md",
    "CHANGELOG.md": "changelog.md",
    "SECURITY.md": "security.md",
}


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
    for source, target in ROOT_PAGES.items():
        if (ROOT / source).is_file():
            yield target, rewrite_links((ROOT / source).read_text(encoding="utf-8"))


def rewrite_links(text: str, to_root: str = "") -> str:
    """Rewrite repository links for the site, where docs/x.md is x.md.

    `to_root` is the relative path from the page to the repository root.
    """
    text = re.sub(r"\]\((?:\./)?docs/", "](", text)
    for source, target in ROOT_PAGES.items():
        text = text.replace(f"]({to_root}{source}", f"]({to_root.removeprefix('../')}{target}")
    return text


def link_features(text: str) -> str:
    """Link feature names in the first column of tables to their pages."""
    names = "|".join(registry.installed())
    return re.sub(rf"^\| `({names})` \|", r"| [`\1`](\1.md) |", text, flags=re.MULTILINE)
