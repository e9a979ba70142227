"""Limits on the size and shape of a frame, which SECURITY.md documents."""

from __future__ import annotations

import logging
from io import BytesIO
from typing import TYPE_CHECKING

from ...errors import MediaError

if TYPE_CHECKING:
    from ..containers.container import Container

log = logging.getLogger(__name__)

MAX_ASPECT_RATIO = 1000  # resizing the shorter side of such a frame to 224 already gives 50 megapixels
MAX_MEGAPIXELS = 264  # FFmpeg decodes up to 16,255 × 16,255 pixels
IMAGE_HEADER_BYTES = 1 << 20  # a JPEG's size follows its metadata and thumbnails


def check_aspect_ratio(height: int, width: int) -> None:
    if max(height, width) > MAX_ASPECT_RATIO * min(height, width):
        raise MediaError(
            f"a frame of {width} × {height} pixels exceeds the aspect ratio limit of {MAX_ASPECT_RATIO}:1",
            hints=["crop or pad the video"],
        )


def check_image_size(container: Container, location: str) -> None:
    """Raise MediaError if an image is too large for FFmpeg, which would report it as damaged."""
    is_image = container.format == "image2" or container.format.endswith("_pipe")
    contexts = [stream.codec_context for stream in container.handle.streams.video]
    if not is_image or any(context is not None and context.width for context in contexts):
        return
    from PIL import Image

    try:
        with Image.open(BytesIO(container.read_first_bytes(IMAGE_HEADER_BYTES))) as image:
            is_too_large = image.width * image.height > MAX_MEGAPIXELS * 1e6
    except Image.DecompressionBombError:
        is_too_large = True
    except Exception as error:  # for damaged files, Pillow raises errors of any type
        log.debug("%s: the image's size is unknown: %s", location, error)
        return
    if is_too_large:
        raise MediaError(
            f"{location}: the image is too large: the limit is {MAX_MEGAPIXELS} megapixels", hints=["downscale it"]
        )
