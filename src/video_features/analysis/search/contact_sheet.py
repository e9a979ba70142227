"""Draw search hits as a grid of frames with captions. Each query starts a new row."""

import logging
import math
from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from os import PathLike
from pathlib import PurePath

from PIL import Image, ImageDraw, ImageFont, ImageOps

from ...errors import MediaError, NotApplicableError, SettingsError, escape_unprintable
from ...messages import Hint
from ...outputs.segments import SegmentRow
from ...storage.paths.locations import display_location, parse_location, split_location
from ...storage.write_guard import WriteGuard
from .hit_boxes import HitBoxes, SavedBox, identify_hit
from .queries import MATCH_PROBABILITY

log = logging.getLogger(__name__)

IMAGE_FORMATS = {".png": "PNG", ".jpg": "JPEG", ".jpeg": "JPEG"}
MAX_COLUMNS = 5
MAX_ROWS = 200  # JPEG allows 65,500 pixels per side
FRAME_WIDTH, FRAME_HEIGHT = 320, 180
LINE_HEIGHT = 20
MARGIN = 12
FONT_SIZE = 15
CELL_WIDTH, CELL_HEIGHT = FRAME_WIDTH + MARGIN, FRAME_HEIGHT + 2 * LINE_HEIGHT + MARGIN
HEADING_HEIGHT = LINE_HEIGHT + MARGIN // 2


def check_contact_sheet_path(location: str | PathLike[str]) -> None:
    """Raise SettingsError unless the suffix names a supported image format."""
    _get_image_format(location)


def write_contact_sheet(
    hits: Sequence[tuple[str, Sequence[SegmentRow]]], location: str | PathLike[str], guard: WriteGuard, boxes: HitBoxes
) -> None:
    """Write the hits of each query to a path or URL, atomically."""
    columns = min(MAX_COLUMNS, max(2, *(len(rows) for _, rows in hits)))
    row_counts = [math.ceil(len(rows) / columns) for _, rows in hits]
    if sum(max(1, count) for count in row_counts) > MAX_ROWS:
        raise SettingsError(
            f"a contact sheet holds {MAX_ROWS} rows of {MAX_COLUMNS} hits", hints=[Hint("use a lower {top}")]
        )
    size = MARGIN + columns * CELL_WIDTH, MARGIN + len(hits) * HEADING_HEIGHT + sum(row_counts) * CELL_HEIGHT
    sheet = Image.new("RGB", size, "white")
    top = MARGIN
    for (query, rows), count in zip(hits, row_counts, strict=True):
        _draw_text(sheet, _format_heading(query, rows), (MARGIN, top), sheet.width - 2 * MARGIN)
        top += HEADING_HEIGHT
        for index, hit in enumerate(rows):
            row, column = divmod(index, columns)
            _draw_hit(sheet, hit, boxes.get(identify_hit(hit)), MARGIN + column * CELL_WIDTH, top + row * CELL_HEIGHT)
        top += count * CELL_HEIGHT
    with guard.write(location) as path:
        sheet.save(path, _get_image_format(location), quality=90)


def _format_heading(query: str, rows: Sequence[SegmentRow]) -> str:
    if not rows:
        return f"{query}: nothing matches"
    return f"{query}: no confident match" if rows[0].columns.get("probability", 1) < MATCH_PROBABILITY else query


def _draw_hit(sheet: Image.Image, hit: SegmentRow, box: SavedBox | None, left: int, top: int) -> None:
    from ...media.seeking.range_readers import read_frame_at  # most searches need no PyAV

    size = FRAME_WIDTH, FRAME_HEIGHT
    try:
        frame = ImageOps.contain(Image.fromarray(read_frame_at(hit.path, hit.best_seconds)), size)
        if box is not None:
            box.draw(frame, hit.path)
        sheet.paste(ImageOps.pad(frame, size, color="black"), (left, top))
    except MediaError as error:
        is_audio = isinstance(error, NotApplicableError)
        if not is_audio:
            log.warning("the contact sheet lacks a frame: %s", error)
        sheet.paste(Image.new("RGB", size, "lightgray"), (left, top))
        note = "audio only" if is_audio else "the video cannot be read"
        _draw_text(sheet, note, (left, top), FRAME_WIDTH, "lightgray")
    times = f"{hit.start_seconds:.1f}-{hit.end_seconds:.1f} s, score {hit.score:.3f}"
    for line, text in enumerate([f"{hit.rank}. {PurePath(hit.path).name}", times]):
        _draw_text(sheet, text, (left, top + FRAME_HEIGHT + 2 + line * LINE_HEIGHT), FRAME_WIDTH)


def _draw_text(sheet: Image.Image, text: str, position: tuple[int, int], width: int, background: str = "white") -> None:
    """Draw one line, clipped to a width."""
    line = Image.new("RGB", (width, LINE_HEIGHT), background)
    # No more than `width` characters can fit into `width` pixels, so the rest need not be rendered.
    ImageDraw.Draw(line).text((0, 0), escape_unprintable(text[:width]), "black", _load_font())
    sheet.paste(line, position)


@cache
def _load_font() -> ImageFont.FreeTypeFont | ImageFont.ImageFont:
    """Prefer a system font, since Pillow's built-in font covers little more than ASCII."""
    for name in ("Arial Unicode.ttf", "DejaVuSans.ttf", "arial.ttf"):
        with suppress(OSError):
            return ImageFont.truetype(name, FONT_SIZE)
    return ImageFont.load_default(FONT_SIZE)


def _get_image_format(location: str | PathLike[str]) -> str:
    parsed = parse_location(location)
    _, name = split_location(parsed)
    format = IMAGE_FORMATS.get(PurePath(name).suffix.lower())
    if format is None:
        raise SettingsError(f"{display_location(parsed)}: a contact sheet is an image; use the suffix .jpg or .png")
    return format
