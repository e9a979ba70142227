"""Opens images with Pillow, within the size limit that SECURITY.md documents."""

from pathlib import Path
from typing import IO, TYPE_CHECKING, cast

if TYPE_CHECKING:
    from PIL import Image

MAX_MEGAPIXELS = 264  # FFmpeg decodes up to 16,255 × 16,255 pixels


class ImageTooLargeError(ValueError):
    def __init__(self, max_megapixels: int = MAX_MEGAPIXELS) -> None:
        super().__init__(f"the image is too large: the limit is {max_megapixels} megapixels")


def open_image_header(file: Path | IO[bytes]) -> Image.Image:
    """Like `PIL.Image.open`, but accept JPEG and PNG up to `MAX_MEGAPIXELS`. Raises ImageTooLargeError.

    Pillow warns about the 108 MP photos of phones, and refuses those of 200 MP. Its limit is a global variable, which
    belongs to the host program, so these two formats are opened through their plug-ins. In Pillow 13.1, the JPEG
    plug-in checks that limit too.
    """
    from PIL import Image

    try:
        return _open_with_plugins(file) or Image.open(file)
    except Image.DecompressionBombError as error:
        assert Image.MAX_IMAGE_PIXELS is not None
        raise ImageTooLargeError(2 * Image.MAX_IMAGE_PIXELS // 1_000_000) from error


def _open_with_plugins(file: Path | IO[bytes]) -> Image.Image | None:
    from PIL import JpegImagePlugin, PngImagePlugin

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
    return None
