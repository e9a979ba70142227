"""Maps the repository's Markdown files, and the links between them, to the pages of the site."""

import posixpath
import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
# Pages outside docs/, and their names on the site.
OUTSIDE_PAGES = {
    "README.md": "index.md",
    "CONTRIBUTING.md": "contributing.md",
    "CHANGELOG.md": "changelog.md",
    "UPGRADING.md": "upgrading.md",
    "SECURITY.md": "security.md",
    "benchmarks/README.md": "benchmarks.md",
    "tests/PARITY.md": "parity-tests.md",
    "tests/README.md": "tests.md",
}
RELATIVE_LINK = re.compile(r"\]\((?!\w+:)([^)#\s]+)")  # up to its anchor
EXAMPLE_LINK = re.compile(r"^Source: \[(examples/\w+\.py)\]\(.*\)$", flags=re.MULTILINE)


def embed_examples(text: str) -> str:
    """Replace each link to a file in examples/ with the file's code, because the site does not have that folder."""

    def embed(link: re.Match[str]) -> str:
        code = (ROOT / link[1]).read_text(encoding="utf-8")
        return f'```python title="{link[1]}"\n{code}```'

    return EXAMPLE_LINK.sub(embed, text)


def rewrite_links(text: str, source: str, target: str) -> str:
    """Rewrite the links of the repository's file `source`, so that they work on the site's page `target`."""

    def rewrite(link: re.Match[str]) -> str:
        in_repository = posixpath.normpath(posixpath.join(posixpath.dirname(source), link[1]))
        on_site = OUTSIDE_PAGES.get(in_repository, in_repository.removeprefix("docs/"))
        return "](" + posixpath.relpath(f"/{on_site}", f"/{posixpath.dirname(target)}")

    return RELATIVE_LINK.sub(rewrite, text)


def read_page(source: str, target: str) -> str:
    """Return the text of the repository's file `source`, with links that work on the site's page `target`."""
    return rewrite_links((ROOT / source).read_text(encoding="utf-8"), source, target)
