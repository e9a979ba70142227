"""Reads TIFF files with Pillow: a single image, or a video stored as pages, as microscopes and ImageJ write it.

FFmpeg decodes only the first page, and turns JPEG-compressed pages into noise.
"""

import io
import re
from collections.abc import Iterator
from dataclasses import replace
from fractions import Fraction
from typing import IO, Any, cast

import PIL.Image

from ...errors import MediaError, NotApplicableError, one_line_message, pluralize, raise_if_out_of_resources
from ...messages import Hint
from ..identification.identity import Identity
from ..parsers.tiff_hyperstacks import find_unreadable_shape, select_time_points
from ..parsers.tiff_pages import build_tiff_header, iter_tiff_pages
from ..source import AudioTrack, ReadOptions
from ..timeline.segments import Segment
from .animation import Animation
from .stills import Stills, require_fps

SINGLE_IMAGE_SECONDS = Fraction(1, 25)  # as in FFmpeg
IMAGE_DESCRIPTION_TAG = 270  # where ImageJ and OME describe a stack
SAMPLES_PER_PIXEL_TAG = 277


class TiffStack(Animation):
    """The pages of a TIFF file, or one page for each time point of a microscope's stack. Frame k is at k / fps."""

    kind = "a multi-page TIFF"
    has_constant_rate = True

    def __init__(self, file: IO[bytes], identity: Identity, fps: float | None, segment: Segment | None) -> None:
        pages = list(iter_tiff_pages(file))
        seconds = SINGLE_IMAGE_SECONDS if len(pages) < 2 else 1 / require_fps(fps, identity.location, self.kind)
        description, page_values = _describe_first_page(file, identity.location)
        self._shape_problem = find_unreadable_shape(description, page_values, len(pages))
        _check_imagej_stack(description, len(pages), identity.location)
        self._all_pages = pages
        self._pages = [pages[number] for number in select_time_points(description, len(pages))]
        is_truncated = bool(pages) and pages[-1] >= file.seek(0, io.SEEK_END)
        if is_truncated and pages[-1] not in self._pages:
            self._pages.append(pages[-1])  # reading it reports the damage
        super().__init__(file, PIL.Image.open, [seconds] * max(1, len(self._pages)), identity, segment)

    @property
    def is_hyperstack(self) -> bool:
        return self._pages != self._all_pages

    def frame_track(self, options: ReadOptions) -> Stills:
        pages = pluralize(len(self._all_pages), "page")
        if self._shape_problem is not None:
            self._refuse_shape(self._shape_problem, options)
        if self.is_hyperstack and options.ignores_roles:
            self.warnings.add(f"reading {pages} as consecutive frames, although they have several channels or depths")
        elif self.is_hyperstack:
            self.warnings.add(
                f"reading {len(self._pages)} of {pages}: the first channel of each time point, at the middle depth",
                hints=["to read another channel, a composite or a projection, save it as a stack of its own"],
            )
        return super().frame_track(options)

    def _refuse_shape(self, problem: str, options: ReadOptions) -> None:
        remedy = 'save it with `tifffile.imwrite(PATH, ARRAY, metadata={"axes": "TCYX"})`, using its own axes'
        if options.as_stored:
            self.warnings.add(f"{problem}: reading each page as a frame", hints=[remedy])
        else:
            override = Hint("{as_stored} reads each page as a frame", as_stored=True)
            raise MediaError(f"{self.location}: {problem}", hints=[remedy, override])

    def _reduce_options(self, options: ReadOptions) -> ReadOptions:
        return replace(super()._reduce_options(options), ignores_roles=options.ignores_roles and self.is_hyperstack)

    def _create_track(self, options: ReadOptions) -> TiffStack:
        track = super()._create_track(options)
        if options.ignores_roles:
            track._pages = self._all_pages
            track._set_durations([1 / self.fps] * len(self._all_pages))
        return track

    def sound_track(self, options: ReadOptions) -> AudioTrack:
        raise NotApplicableError(f"{self.location}: no audio stream in it, only images")

    def _open_frame(self, k: int) -> PIL.Image.Image:
        """Open a page as the first page of a file, without `Image.seek`.

        When Pillow 13.1 seeks, it compares the page's tags with those of all pages that it has visited. That takes
        quadratic time, and discards what the pages share, such as a palette or a color profile.
        """
        if not self._pages:  # the file has only previews
            return super()._open_frame(k)
        view = _PageView(self._file, self._pages[k])
        try:
            return PIL.Image.open(cast("IO[bytes]", view), formats=["TIFF"])
        except PIL.UnidentifiedImageError as error:  # its message shows only the view's address
            raise ValueError(f"page {k + 1} is missing, or has an unknown format") from error

    def _iter_images(self) -> Iterator[PIL.Image.Image]:
        return map(self._open_frame, range(self._count))


class _PageView:
    """A TIFF file whose header points to the page at a given byte offset. It shares the file's position."""

    def __init__(self, file: IO[bytes], page: int) -> None:
        self._file = file
        self._header = build_tiff_header(file, page)
        self.seek = file.seek
        self.tell = file.tell

    def read(self, size: int = -1) -> bytes:
        position = self._file.tell()
        data = self._file.read(size)
        if position >= len(self._header):
            return data
        replaced = self._header[position : position + len(data)]
        return replaced + data[len(replaced) :]

    def __getattr__(self, name: str) -> Any:
        # libtiff reads compressed pages through `fileno` or `getvalue`. Pillow passes it the page's offset.
        return getattr(self._file, name)


def _describe_first_page(file: IO[bytes], location: str) -> tuple[str, int]:
    """Return the page's description, and its number of samples."""
    file.seek(0)
    try:
        with PIL.Image.open(file) as image:
            tags = image.getexif()
            num_values = image.width * image.height * int(tags.get(SAMPLES_PER_PIXEL_TAG, 1))
            return str(tags.get(IMAGE_DESCRIPTION_TAG, "")), num_values
    except Exception as error:  # for damaged files, Pillow raises errors of any type
        raise_if_out_of_resources(location, error)
        raise MediaError(f"{location}: not a TIFF that Pillow can read ({one_line_message(error)})") from error


def _check_imagej_stack(description: str, num_pages: int, location: str) -> None:
    """Raise MediaError if ImageJ's description declares more images than the file has pages."""
    if not description.startswith("ImageJ="):
        return
    declared = re.search(r"^images=(\d+)", description, re.MULTILINE)
    if declared and int(declared[1]) > num_pages:
        raise MediaError(
            f"{location}: an ImageJ stack of {declared[1]} images, of which the file lists {num_pages}",
            hints=["save it as an image sequence, and pass that folder"],
        )
