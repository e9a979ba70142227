"""Limits on the size of a frame, which SECURITY.md documents."""

from __future__ import annotations

import logging
import math
from io import BytesIO
from pathlib import Path
from typing import IO, TYPE_CHECKING, cast

from ...errors import MediaError

if TYPE_CHECKING:
    from PIL import Image

    from ..containers.container import Container

log = logging.getLogger(__name__)

MAX_ENLARGED_MEGAPIXELS = 150  # PIL needs about 1.5 GB for such a frame
MAX_MEGAPIXELS = 264  # FFmpeg decodes up to 16,255 × 16,255 pixels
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


class ImageTooLargeError(ValueError):
    def __init__(self, max_megapixels: int = MAX_MEGAPIXELS) -> None:
        super().__init__(f"the image is too large: the limit is {max_megapixels} megapixels")


def open_image_header(file: Path | IO[bytes]) -> Image.Image:
    """Like `PIL.Image.open`, but accept JPEG and PNG up to `MAX_MEGAPIXELS`. Raises ImageTooLargeError.

    Pillow warns about the 108 MP photos of phones, and refuses those of 200 MP. Its limit is a global variable, which
    belongs to the host program, so these two formats are opened through their plug-ins.
    """
    from PIL import Image, JpegImagePlugin, PngImagePlugin

    for open_format in (JpegImagePlugin.jpeg_factory, PngImagePlugin.PngImageFile):
        if not isinstance(file, Path):
            file.seek(0)
        try:
            image = open_format(cast(IO[bytes], file))  # Pillow also takes a path here, and then owns the file
        except SyntaxError:  # another format
            continue
        if image.width * image.height > MAX_MEGAPIXELS * 1e6:
            with image:
                raise ImageTooLargeError
        return image
    try:
        return Image.open(file)
    except Image.DecompressionBombError as error:
        assert Image.MAX_IMAGE_PIXELS is not None
        raise ImageTooLargeError(2 * Image.MAX_IMAGE_PIXELS // 1_000_000) from error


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
