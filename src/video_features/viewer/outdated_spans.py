"""A list stays open in the browser while its videos change. A download leaves out the items of replaced videos."""

from collections.abc import Iterable
from typing import Any

from ..analysis.search.folder_items import VideoItem
from ..errors import MediaError, escape_unprintable
from ..storage.atomic_write import short_hash
from .folder_contents import FolderContents

type Span = dict[str, Any]


def get_content_version(video: VideoItem) -> str:
    """Return a text that changes when a replaced video is extracted again, but not when it is touched or moved."""
    source = next((item.metadata.source for item in video.features if item.metadata), None)
    if source is None or source.sample_digest is None:
        return ""
    return short_hash(f"{source.size_bytes} {source.sample_digest}", 8)


def drop_outdated(contents: FolderContents, spans: Iterable[Span]) -> tuple[list[Span], list[str]]:
    """Return the items that still point at their footage, and a reason for each other item.

    An item's `content`, if any, is the `get_content_version` from when it was listed. Raises MediaError if items were
    given and none remains.
    """
    current, reasons = [], []
    for span in spans:
        video = contents.get_video(span["video"])
        versions = {span.get("content"), get_content_version(video)} - {None, ""}
        if len(versions) > 1 or contents.is_replaced(video):
            reasons.append(f"{escape_unprintable(video.name)}: was replaced after this list was computed")
        else:
            current.append(span)
    if reasons and not current:
        raise MediaError(reasons[0])
    return current, reasons
