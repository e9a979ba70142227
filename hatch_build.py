"""Makes the description of the package from README.md: on a package index, only links with a whole address work."""

import re
from pathlib import Path
from typing import Any

from hatchling.metadata.plugin.interface import MetadataHookInterface

PICTURE = re.compile(r"^!\[.*\n\n\*.*\*\n\n", flags=re.MULTILINE)  # with its caption
LINK = re.compile(r"(!?)\[([^\]]*)\]\((?!\w+:|#)([^)]+)\)")  # to a file of the repository


class Readme(MetadataHookInterface):
    """Sets `readme`, with the address that [project.urls] has as `Repository`.

    Without an address, links become text, and pictures are left out.
    """

    def update(self, metadata: dict[str, Any]) -> None:
        text = Path(self.root, "README.md").read_text(encoding="utf-8")
        text = with_addresses(text, metadata.get("urls", {}).get("Repository", ""))
        metadata["readme"] = {"content-type": "text/markdown", "text": text}


def with_addresses(text: str, repository: str) -> str:
    """Return Markdown whose pictures and links lead to the repository's main branch."""
    if not repository:
        return LINK.sub(r"\2", PICTURE.sub("", text))
    return LINK.sub(
        lambda link: f"{link[1]}[{link[2]}]({repository}/{'raw' if link[1] else 'blob'}/HEAD/{link[3]})", text
    )
