"""Export the viewer for one video as a static folder that needs no server.

The folder is made to be shared, so it has no local path, no metadata of the recording, and no footage outside the time
ranges that were extracted.
"""

import json
import logging
import re
from collections.abc import Sequence
from os import PathLike
from pathlib import Path
from typing import Any

from .._utils.logs import log_and_ignore
from ..analysis.search.folder_items import VideoItem
from ..errors import OutputError, SettingsError, VideoFeaturesError, escape_unprintable
from ..media.timeline.segments import Segment
from ..messages import Hint, Message
from ..model_info.feature_traits import get_traits
from ..outputs.readers.guard_inputs import folder_inputs
from ..storage.journal import WrittenFile
from ..storage.owned_files import OwnedFiles
from ..storage.paths.locations import display_location, is_system_file
from ..storage.write_guard import WriteGuard
from .extracted_ranges import WHOLE_VIDEO, list_extracted_ranges
from .folder_contents import FolderContents
from .payloads import ViewerApi, lanes_payload, video_summary
from .thumbnails import render_filmstrip
from .transcoding import EXPORT_QUALITY, copy_for_browser, write_preview

log = logging.getLogger(__name__)

STATIC = Path(__file__).parent / "static"
RESPONSES_FILE = "saved.js"  # the response to every request that the viewer can make; see static/api.js
RESPONSES_PREFIX = "window.savedAnswers = "
RESPONSES_TAG = f'<script src="{RESPONSES_FILE}"></script>'
PAGE_FILE, VIDEO_FILE, STRIP_FILE = "index.html", "video.mp4", "strip.jpg"
MEDIA_FILES = (VIDEO_FILE, STRIP_FILE, "video.webm", "preview.mp4")  # older exports may have the last two
# The folders of a POSIX or Windows path from the root or the home folder.
ABSOLUTE_PATH = re.compile(
    r"""
    (?<![^\s"'=(\[])                                # at the start of a text or a word
    (?!/[^/\\,\n]*/[.,;:!?)\]"']*(?:\s|$))          # unlike /kat/, a path continues after its second slash
    (?:file://|~|[A-Za-z]:)?[/\\]
    (?:(?!\s)[^/\\,\n]*(?<!\s)[/\\])+               # a name may have spaces, but not at its ends
    """,
    re.VERBOSE,
)
PATH_KEYS = {"title", "space_title", "titles", "settings", "unusable", "problem", "details", "other_details"}
EXPORT_LANE_BINS = 20_000  # high, because there is no server to fetch details from when zooming in


def export_viewer(
    folder: str | PathLike[str],
    output: Path,
    name: str | None = None,
    *,
    segments: Sequence[str | PathLike[str]] = (),
    column_map: str | None = None,
) -> Path:
    """Write the viewer with one video, its filmstrip, lanes, detections and texts. Returns `index.html`.

    `name` is the video's path, the end of its path or its ID. It is optional if there is only one video.
    A lane is a track on the viewer's timeline, and each of the `segments` files adds one.
    Raises OutputError if the export would overwrite an input, or an exported file that has been edited.
    """
    api = ViewerApi(FolderContents(folder), segments, column_map)
    video = _find_video(api.contents, name)
    static_files = [path for path in sorted(STATIC.iterdir()) if path.is_file() and not is_system_file(path.name)]
    assets = [f"static/{path.name}" for path in static_files if path.name != PAGE_FILE]
    target = WriteGuard(folder_inputs(folder), *segments).open_folder(output, "view")
    target.check(VIDEO_FILE, STRIP_FILE, PAGE_FILE, RESPONSES_FILE, *assets)

    ranges = list_extracted_ranges(video)
    responses = _collect_responses(api, video)
    details = responses[f"api/videos/{video.id}"]
    if ranges != WHOLE_VIDEO:
        details["ranges"] = [[float(part.start), float(part.end or details["seconds"])] for part in ranges]
    for asset in assets:
        target.write_bytes(asset, (STATIC.parent / asset).read_bytes())
    # "playing" is what the viewer plays: "original", "preview" (transcoded), or "" if the video is unavailable.
    if details["playing"] and not details["is_audio"] and _write_filmstrip(video, ranges, target):
        responses[f"strips/{video.id}.jpg"] = STRIP_FILE
    if details["playing"] and _write_video(video, ranges, target):
        responses[f"media/{video.id}"] = VIDEO_FILE
        details["playing"] = "original"
    else:
        details.update(playing="", problem="The video is not included in this export.")
    for file in MEDIA_FILES:  # files left by an earlier export may show another video
        if file not in responses.values():
            target.remove_if_ours(file)
    _write_page(target, responses)
    return output / PAGE_FILE


def _collect_responses(api: ViewerApi, video: VideoItem) -> dict[str, Any]:
    """Return the JSON responses that the viewer needs for one video, by URL."""
    name = ABSOLUTE_PATH.sub("", escape_unprintable(video.name))
    # Errors name local paths, unfinished features name hosts, and the key is a hash of the path.
    public = {"name": name, "location": name, "folder": "", "key": "", "version": "", "failures": {}, "unfinished": {}}
    summary = video_summary(video) | public
    lanes = [lanes_payload(item, EXPORT_LANE_BINS) for item in video.features]
    responses: dict[str, Any] = {
        "api/run": {"folder": name, "videos": [summary], "searchable": [], "is_whole": True},
        "api/tables": api.tables(video.id),
        f"api/videos/{video.id}": api.video(video.id) | public,
        f"api/videos/{video.id}/lanes": [*api.table_lanes(video.id), *lanes],
    }
    for item in video.features:
        if get_traits(item.output.feature).finds_words:
            responses[f"api/features/{item.id}/transcript"] = api.transcript(item.id)
        if item.has_captions:
            responses[f"api/features/{item.id}/texts"] = texts = api.texts(item.id)
            if "problem" in texts:
                log.warning("The viewer is exported without texts: %s", texts["problem"])
                texts["problem"] = "Its texts are not included in this export."  # hide local paths
        if item.detection_keys:
            responses[f"api/features/{item.id}/detections"] = detections = api.detections(item.id)
            if "problem" in detections:
                log.warning("The viewer is exported without detections: %s", detections["problem"])
                detections["problem"] = "its detections are not included in this export"  # hide local paths
        # This fails for features without embeddings, for which the viewer has no similarity button.
        with log_and_ignore(VideoFeaturesError, log, "Exporting without a similarity matrix"):
            responses[f"api/features/{item.id}/similarity"] = api.similarity(item.id)
    return responses


def _remove_folders(value: Any, may_be_path: bool = False) -> Any:
    """Reduce the absolute paths below the `PATH_KEYS` of a JSON value, such as a checkpoint's, to their file names."""
    if isinstance(value, str) and may_be_path:
        return ABSOLUTE_PATH.sub("", value)
    if isinstance(value, dict):
        return {key: _remove_folders(item, may_be_path or key in PATH_KEYS) for key, item in value.items()}
    if isinstance(value, list):
        return [_remove_folders(item, may_be_path) for item in value]
    return value


def _write_page(target: OwnedFiles[WrittenFile], responses: dict[str, Any]) -> None:
    """Write the responses as a script, and an `index.html` that loads this script first."""
    # Escape "<", so that no text in the data can be read as an HTML tag.
    text = json.dumps(_remove_folders(responses)).replace("<", "\\u003c")
    target.write_bytes(RESPONSES_FILE, f"{RESPONSES_PREFIX}{text};\n".encode())
    html = (STATIC / PAGE_FILE).read_text(encoding="utf-8")
    target.write_bytes(PAGE_FILE, html.replace("<script defer", f"{RESPONSES_TAG}\n    <script defer", 1).encode())


def _write_filmstrip(video: VideoItem, ranges: Sequence[Segment], target: OwnedFiles[WrittenFile]) -> bool:
    """Write the video's filmstrip. Returns False if the video is unreadable."""
    strip = None
    with log_and_ignore(VideoFeaturesError, log, "Exporting without a filmstrip"):
        strip = render_filmstrip(video, ranges)
    if strip is None:
        return False
    target.write_bytes(STRIP_FILE, strip)
    return True


def _write_video(video: VideoItem, ranges: Sequence[Segment], target: OwnedFiles[WrittenFile]) -> bool:
    """Write the time ranges of the video. Returns False if the video is unreadable."""
    try:
        with target.write(VIDEO_FILE) as temporary:
            # A copy of a time range would start at an earlier keyframe.
            is_copied = ranges == WHOLE_VIDEO and video.path is not None and copy_for_browser(video.path, temporary)
            if not is_copied:
                write_preview(video.location, temporary, fps=video.fps, ranges=ranges, quality=EXPORT_QUALITY)
    except OutputError:  # a write error fails the export, unlike an unreadable video
        raise
    except VideoFeaturesError as error:
        log.warning("The viewer is exported without its video: %s", error)
        return False
    return True


def _find_video(contents: FolderContents, name: str | None) -> VideoItem:
    """Return the video that `name` matches or, without a name, the only video. Raises SettingsError otherwise."""
    videos = [video for video in contents.videos.values() if video.features]
    matches = videos
    if name is not None:
        matches = list(dict.fromkeys(map(contents.get_video_for, contents.index.match(name).videos)))
    for video in matches or contents.videos.values():
        if video.unusable and not video.features and (matches or name is None):
            cause = f"{escape_unprintable(video.name)} has changed since its features were extracted"
            raise SettingsError(cause, hints=["run `video-features extract --overwrite` on it"])
    if len(matches) == 1:
        return matches[0]
    if not videos:
        raise SettingsError(
            f"{display_location(contents.root)}: no video has features yet; see `video-features status`"
        )
    if matches:
        cause = Message("{output} writes one video")
    else:
        reason = contents.index.explain_missing(str(name))
        cause = (
            f"{contents.index.name}: {reason}" if reason else f"no saved features for {escape_unprintable(str(name))}"
        )
    names = ", ".join(escape_unprintable(video.name) for video in (matches or videos)[:5])
    raise SettingsError(cause, hints=[Hint("pass {video}, such as {}", names, video="NAME")])
