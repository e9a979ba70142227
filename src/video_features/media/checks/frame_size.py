"""Limits on the size of a frame, which SECURITY.md documents."""

import logging
import math
from io import BytesIO
from typing import TYPE_CHECKING

from ...errors import MediaError
from .image_header import MAX_MEGAPIXELS, ImageTooLargeError

if TYPE_CHECKING:
    from ..containers.container import Container

log = logging.getLogger(__name__)

MAX_ENLARGED_MEGAPIXELS = 150  # PIL needs about 1.5 GB for such a frame
IMAGE_HEADER_BYTES = 1 << 20  # a JPEG's size follows its metadata and thumbnails


def check_enlarged_size(source: tuple[int, ...], resized: tuple[int, ...]) -> None:
    """Raise MediaError if resizing would make a frame huge, as for a thin strip. Sizes are (height, width)."""
    num_pixels = math.prod(resized)
    if num_pixels > max(math.prod(source), MAX_ENLARGED_MEGAPIXELS * 1e6):
        height, width = source
        raise MediaError(
            f"a frame of {width} × {height} pixels would be enlarged to {num_pixels / 1e6:,.0f} megapixels, "
            f"and the limit is {MAX_ENLARGED_MEGAPIXELS}",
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
        raise MediaError(f"{location}: {ImageTooLargeError()}", hints=["downscale it"])
