"""Detects motion photos: JPEG or HEIC images with an MP4 video appended, of which FFmpeg reads only the image."""

import re

from ..containers.container import Container
from ..file_kinds import VIDEO_SUFFIXES

# Vendors declare the video in different ways, and editors remove it but keep the declaration. So look for the video's
# `ftyp` box itself. The box's size precedes its name.
VIDEO_HEADER = re.compile(rb"ftyp(?<=\0\0\0.ftyp)(?:iso|mp4|qt  |avc1|3gp|M4V )", re.DOTALL)
BOX_SIZE_BYTES = 4
MAX_SEARCHED_BYTES = 1 << 26  # more than a photo of 200 megapixels takes


def find_appended_video(container: Container) -> int | None:
    """Return the offset of a motion photo's video in bytes, or None for any other file."""
    is_jpeg = container.format in ("jpeg_pipe", "image2", "mjpeg") and container.read_first_bytes(2) == b"\xff\xd8"
    if not (is_jpeg or container.is_heif) or container.location.lower().endswith(VIDEO_SUFFIXES):
        return None
    size = min(container.identity.size_bytes or MAX_SEARCHED_BYTES, MAX_SEARCHED_BYTES)
    match = VIDEO_HEADER.search(container.read_first_bytes(size))
    return None if match is None else match.start() - BOX_SIZE_BYTES
