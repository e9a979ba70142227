"""Export the viewer for one video as a static folder that needs no server."""

from __future__ import annotations

import json
import logging
import shutil
from collections.abc import Sequence
from contextlib import suppress
from os import PathLike
from pathlib import Path
from typing import Any

from ..analysis.search.catalog_items import CatalogVideo
from ..errors import SettingsError, VideoFeaturesError, WriteError, escape_unprintable
from ..results.vectors import SPEECH
from .catalog import Catalog
from .payloads import ViewerApi, lanes_payload, video_summary
from .thumbnails import render_filmstrip
from .transcoding import get_browser_media_type, write_preview

log = logging.getLogger(__name__)

STATIC = Path(__file__).parent / "static"
RESPONSES_FILE = "saved.js"  # the response to every request that the viewer can make; see static/api.js
EXPORT_LANE_BINS = 20_000  # high, because there is no server to fetch details from when zooming in


def export_viewer(
    output_path: str | PathLike[str],
    folder: Path,
    name: str | None = None,
    *,
    segments: Sequence[str | PathLike[str]] = (),
) -> Path:
    """Write the viewer with one video, its filmstrip, lanes and transcript, and return the path of `index.html`.

    `name` is the video's path, or its name with or without the suffix. It is optional if there is only one video.
    Each of the `segments` files adds a lane.
    """
    api = ViewerApi(Catalog(output_path), segments)
    video = _select_video(list(api.catalog.videos.values()), name)
    title = escape_unprintable(video.name)
    details = {**api.video(video.id), "location": title, "folder": ""}  # do not reveal local paths
    videos = [{**video_summary(video), "folder": ""}]
    lanes = [lanes_payload(saved, EXPORT_LANE_BINS) for saved in video.features]
    responses: dict[str, Any] = {
        "api/run": {"folder": title, "videos": videos, "searchable": [], "is_whole": True},
        f"api/videos/{video.id}": details,
        f"api/videos/{video.id}/lanes": [*api.table_lanes(video.id), *lanes],
    }
    for saved in video.features:
        if saved.output.feature == SPEECH:
            responses[f"api/features/{saved.id}/transcript"] = api.transcript(saved.id)
        with suppress(VideoFeaturesError):  # the viewer has no similarity button for this feature
            responses[f"api/features/{saved.id}/similarity"] = api.similarity(saved.id)
    try:
        folder.mkdir(parents=True, exist_ok=True)
        shutil.copytree(STATIC, folder / "static", dirs_exist_ok=True)
        if details["playing"]:
            with suppress(VideoFeaturesError):  # the video is unreadable
                (folder / "strip.jpg").write_bytes(render_filmstrip(video))
                responses[f"strips/{video.id}.jpg"] = "strip.jpg"
        if details["playing"] and (file := _write_video(video, folder)):
            responses[f"media/{video.id}"], details["playing"] = file.name, "original"
        else:
            details.update(playing="", problem="The video is not included in this export.")
        text = json.dumps(responses).replace("<", "\\u003c")
        (folder / RESPONSES_FILE).write_text(f"window.savedAnswers = {text};\n", encoding="utf-8")
        html = (STATIC / "index.html").read_text(encoding="utf-8")
        html = html.replace("<script defer", f'<script src="{RESPONSES_FILE}"></script>\n    <script defer', 1)
        (folder / "index.html").write_text(html, encoding="utf-8")
    except OSError as error:
        raise WriteError(f"{error.filename or folder}: cannot be written ({error.strerror or error})") from error
    return folder / "index.html"


def _write_video(video: CatalogVideo, folder: Path) -> Path | None:
    """Copy the video, or transcode it if browsers cannot play it. Returns None if it is unreadable."""
    if (path := video.path) and (media_type := get_browser_media_type(path)):
        return shutil.copyfile(path, folder / f"video.{media_type.removeprefix('video/')}")
    try:
        write_preview(video.location, file := folder / "video.mp4")
    except VideoFeaturesError as error:
        log.warning("The viewer is exported without its video: %s", error)
        file.unlink(missing_ok=True)
        return None
    return file


def _select_video(videos: list[CatalogVideo], name: str | None) -> CatalogVideo:
    matches = [video for video in videos if name in (None, video.name, video.name.rpartition(".")[0], video.location)]
    if len(matches) == 1:
        return matches[0]
    names = ", ".join(escape_unprintable(video.name) for video in (matches or videos)[:5])
    raise SettingsError(f"--export writes one video: pass --video NAME, such as {names}")
