"""Warns about the photos that the scan of a tree or an archive leaves out, but not about thumbnails and frames."""

import logging
import re
from collections import Counter
from collections.abc import Collection, Iterable
from fnmatch import fnmatchcase
from pathlib import PurePath

from ...errors import escape_unprintable, pluralize
from ...messages import Hint, Message
from ...storage.paths.locations import Location, display_location

log = logging.getLogger(__name__)

DIGIT = re.compile(r"\d")
SEPARATOR = re.compile(r"[-_. ]")
# As cameras, downloaders and media servers name the images of a video: cover.jpg, thumb_a.jpg, THMBNL/C0001T01.JPG.
THUMBNAIL_WORD = re.compile(
    r"(thumb(nail)?|poster|cover|preview)s?\d*|thmbnl|folder|fanart|backdrop|banner|logo|clearart", re.IGNORECASE
)
MIN_FRAMES = 10  # fewer numbered images beside a video are photos


def find_photo_folders[PathT: PurePath](
    folders: set[PathT], images: Collection[PathT], videos: Collection[PathT]
) -> set[PathT]:
    """Return the folders whose numbered images are a camera's photos, rather than the frames of one video."""
    num_videos = Counter(video.parent for video in videos)
    num_images = Counter(image.parent for image in images)
    with_videos = (folder for folder in folders if num_videos[folder])
    found = {folder for folder in with_videos if num_videos[folder] > 1 or num_images[folder] < MIN_FRAMES}
    # A camera numbers its photos and videos alike: IMG_0012.JPG, IMG_0013.MOV. A bare number may be a video's ID.
    video_series = {_get_series(video) for video in videos if not video.stem.isdigit()}
    found.update(image.parent for image in images if image.parent in folders and _get_series(image) in video_series)
    return found


def _get_series(path: PurePath) -> tuple[PurePath, str]:
    return path.parent, DIGIT.sub("0", path.stem)


def warn_skipped_photos(
    root: Location, images: Iterable[PurePath], videos: Collection[PurePath], files: Iterable[PurePath]
) -> None:
    """Warn about the `images` that are photos, with a pattern that selects them and the videos among all `files`."""
    stems = {video.stem for video in videos}
    # In WebDataset, 0011.jpg belongs to 0011.video.mp4.
    samples = {(video.parent, video.name.partition(".")[0]) for video in videos}
    photos = [path for path in images if (path.parent, path.stem) not in samples and not _is_thumbnail(path, stems)]
    if not photos:
        return
    wanted = {*videos, *photos}
    pattern = _build_pattern({path.suffix.removeprefix(".") for path in wanted})
    others = [path for path in files if path not in wanted and fnmatchcase(path.name, pattern)]
    hint = Hint(
        "{recursive} with {pattern} reads the videos, and each photo as one frame", recursive=True, pattern=pattern
    )
    if others:
        hint = Hint("{}, but also {}, such as {}", hint, pluralize(len(others), "other file"), _get_name(others))
    where, count = escape_unprintable(display_location(root)), pluralize(len(photos), "photo")
    log.warning(Message("{}: skipped {}, such as {}", where, count, _get_name(photos), hints=[hint]))


def _is_thumbnail(image: PurePath, video_stems: Collection[str]) -> bool:
    """Return whether an image is named after a video, as `a.jpg` or `a-001.jpg`, or is called a thumbnail."""
    if any(image.name[: separator.start()] in video_stems for separator in SEPARATOR.finditer(image.name)):
        return True
    return any(map(THUMBNAIL_WORD.fullmatch, [image.parent.name, *SEPARATOR.split(image.stem)]))


def _build_pattern(suffixes: Collection[str]) -> str:
    """Return one glob for several suffixes, which a glob cannot list: `*.[jm]p[4g]` for jpg and mp4."""
    if "" in suffixes:
        return "*"
    pattern = "*."
    for letters in zip(*suffixes, strict=False):
        choices = "".join(sorted(set(letters)))
        pattern += choices if len(choices) == 1 else f"[{choices}]"
    return pattern if len(set(map(len, suffixes))) == 1 else f"{pattern}*"


def _get_name(paths: Iterable[PurePath]) -> str:
    return escape_unprintable(min(paths).name)
