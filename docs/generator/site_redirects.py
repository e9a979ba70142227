"""Keeps the addresses of renamed and merged pages working on the site."""

from __future__ import annotations

from pathlib import Path

# A former page, and the address of its content, relative to the site's root.
REDIRECTS = {
    "checkpoints": "reference/checkpoints/",
    "concepts": "tutorial/#terms",
    "edge-cases": "contents/#look-up",
    "feature-settings": "crops-and-colors/",
    "hugging-face": "reference/models/#hugging-face-models",
    "measurements": "benchmarks/#speed",
    "reference/upgrading": "changelog/#older-versions",
    "scores": "evaluate/",
    "training-set": "quality/",
    "updating": "runs/#keep-an-index-up-to-date",
}
# The script keeps the reader's anchor, unless the target has its own.
PAGE = """<!doctype html>
<meta charset="utf-8">
<title>Moved</title>
<script>const url = "{url}"; location.replace(url.includes("#") ? url : url + location.hash);</script>
<noscript><meta http-equiv="refresh" content="0; url={url}"></noscript>
<a href="{url}">This page has moved.</a>
"""


def write_redirects(site: Path) -> None:
    for name, target in REDIRECTS.items():
        to_root = "../" * len(name.split("/"))
        (site / name).mkdir(parents=True, exist_ok=True)
        (site / name / "index.html").write_text(PAGE.format(url=to_root + target), encoding="utf-8")
