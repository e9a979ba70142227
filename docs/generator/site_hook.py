"""MkDocs hook that adds the generated pages to the site and its navigation, without writing to docs/."""

import re
from typing import Any

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page
from site_links import embed_examples, rewrite_links
from site_pages import generate_files, link_features

from video_features.cli.main import cli
from video_features.models import registry


def on_config(config: MkDocsConfig) -> MkDocsConfig:
    """Add the pages of the commands and the models to the navigation."""
    (reference,) = (section["Look up"] for section in config.nav or [] if "Look up" in section)
    reference.append({"Commands": [{name: f"cli/{name}.md"} for name in cli.commands]})
    reference.append({"Models": [{name: f"features/{name}.md"} for name in registry.installed()]})
    return config


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Add the generated pages."""
    for path, content in generate_files().items():
        files.append(File.generated(config, path, content=content))
    return files


def on_page_markdown(markdown: str, page: Page, **kwargs: Any) -> str:
    """Add site-only links to the committed pages."""
    path = page.file.src_uri
    if path in generate_files():
        return markdown
    markdown = rewrite_links(embed_examples(markdown), f"docs/{path}", path)
    return link_features(markdown) if path == "reference/models.md" else markdown


def on_page_content(html: str, **kwargs: Any) -> str:
    """Remove the escape from `|` in table cells. GitHub needs it, and Python-Markdown keeps it within code."""
    return re.sub(r"(?s)<td\b.*?</td>", lambda cell: cell[0].replace("\\|", "|"), html)
