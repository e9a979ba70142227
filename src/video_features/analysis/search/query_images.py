"""Read a query image as extraction would, so that the same pixels give the same embedding."""

from __future__ import annotations

import io
import tempfile
from pathlib import Path
from typing import IO

from PIL import Image, UnidentifiedImageError

from ...errors import MediaError, SettingsError, one_line_message
from ...media import RGB, iter_samples, open_source
from ...media.rendering.pillow_images import render_image
from ...media.rendering.renderer import Renderer
from ...media.rendering.tone_mapping import ColorTags
from ...media.source import ReadOptions, SourceWarnings
from ...storage.locations import is_remote, to_local_path, why_not_a_file

MAX_QUERY_PIXELS = 50_000_000
UNSUPPORTED = "unsupported image format: choose a JPEG, PNG or WebP file"
# Replaces the reader's advice, which names options of `extract`.
ADVICE = "convert the image to opaque 8-bit RGB first"


def read_query_image(image: str | bytes | Image.Image, options: ReadOptions) -> tuple[RGB, list[str]]:
    """Return an image as uint8 (H, W, 3), and the reader's warnings about it.

    Args:
        image: A path, the content of a file, or a PIL image. Of an animation, the first frame is read.
        options: Those of the searched features.

    Raises:
        SettingsError: The image cannot be read.
    """
    if isinstance(image, Image.Image):
        frame, warnings = _render_pil_image(image, options)
    elif isinstance(image, bytes):
        frame, warnings = _read_upload(image, options)
    else:
        frame, warnings = _read_file(_find_file(image), options)
    warnings.finish()
    return frame, [f"{text.partition('; ')[0]}; {ADVICE}" for text in warnings.texts()]


def _find_file(location: str) -> Path:
    if is_remote(location):
        raise SettingsError("a query image must be a local file; download it first")
    path = to_local_path(location)
    if reason := why_not_a_file(path):
        raise SettingsError(reason)
    return path


def _read_upload(content: bytes, options: ReadOptions) -> tuple[RGB, SourceWarnings]:
    image_format = _check_header(io.BytesIO(content))
    if image_format is None:  # FFmpeg would also open a playlist, and the files that it names
        raise SettingsError(UNSUPPORTED)
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, f"image.{image_format.lower()}")
        path.write_bytes(content)
        return _read_file(path, options)


def _read_file(path: Path, options: ReadOptions) -> tuple[RGB, SourceWarnings]:
    is_known_format = _check_header(path) is not None  # FFmpeg reads further ones, such as HEIC and EXR
    try:
        with open_source(path, fps=1) as source:
            source.warnings.is_quiet = True
            track = source.frame_track(options)
            if not (is_known_format or track.is_picture):
                raise SettingsError("this is a video, not an image; to search with it, pass it as --like")
            return next(iter_samples(source, track)).rgb, source.warnings
    except MediaError as error:
        reason = str(error).partition(f"{path.name}: ")[2] or str(error)
        raise SettingsError(f"the image cannot be read ({reason})") from error


def _check_header(file: Path | IO[bytes]) -> str | None:
    """Return Pillow's name for the format, or None if it is unknown. Raises SettingsError if the image is too large."""
    too_large = SettingsError(f"the image is too large: the limit is {MAX_QUERY_PIXELS:,} pixels")
    try:
        with Image.open(file) as image:
            if image.width * image.height <= MAX_QUERY_PIXELS:
                return image.format
    except UnidentifiedImageError:
        return None
    except Image.DecompressionBombError as error:
        raise too_large from error
    except (OSError, ValueError) as error:
        raise SettingsError(f"the image cannot be read ({one_line_message(error)})") from error
    raise too_large


def _render_pil_image(image: Image.Image, options: ReadOptions) -> tuple[RGB, SourceWarnings]:
    warnings = SourceWarnings("the image")
    warnings.is_quiet = True
    try:
        image.load()  # or else `render_image` might change how the caller's image is decoded
        return render_image(image, image.copy, ColorTags(), Renderer(options, warnings), "the image"), warnings
    except (MediaError, OSError) as error:
        raise SettingsError(one_line_message(error)) from error
