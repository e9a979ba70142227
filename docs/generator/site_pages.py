"""Generates the site's model pages that are not committed, and its copies of files outside docs/."""

import re
from functools import cache

from family_info import FamilyInfo
from family_pages import COMMITTED_FAMILIES, render_page
from site_links import OUTSIDE_PAGES, read_page, rewrite_links

from video_features.models import registry


@cache
def generate_files() -> dict[str, str]:
    """Return {path below docs/: text} of the generated pages."""
    pages = {target: read_page(source, target) for source, target in OUTSIDE_PAGES.items()}
    for name in registry.installed():
        if name not in COMMITTED_FAMILIES:
            path = f"features/{name}.md"
            pages[path] = rewrite_links(render_page(FamilyInfo(name)), f"docs/{path}", path)
    return pages


def link_features(text: str) -> str:
    """Link feature names in the first column of tables to their pages."""
    names = "|".join(registry.installed())
    return re.sub(rf"^\| `({names})` \|", r"| [`\1`](../features/\1.md) |", text, flags=re.MULTILINE)
