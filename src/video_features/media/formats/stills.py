"""Reads image folders and arrays, where frame k is displayed at k / fps, and converts Pillow images to RGB frames."""

import copy
import re
import sys
from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import ExitStack
from fractions import Fraction
from functools import cache, partial
from itertools import pairwise
from pathlib import Path
from typing import IO, Any, Self, cast

import numpy as np
import numpy.typing as npt
from PIL import Image, ImageOps

from ...errors import (
    MediaError,
    NotApplicableError,
    missing_extra_message,
    one_line_message,
    pluralize,
    raise_if_out_of_resources,
)
from ...messages import Hint, Message, either
from ..archives.packed_video import MemberFile
from ..checks.image_header import ImageTooLargeError, open_image_header
from ..checks.low_bit_depth import check_levels, may_have_few_levels
from ..checks.placeholders import describe_pointer_file
from ..identification.identity import Identity, get_stem
from ..parsers.tiff_pages import is_multipage_tiff, is_white_zero
from ..rendering.color_tags import ColorTags
from ..rendering.narrow_band import MAX_NARROW_LEVELS, FfmpegInput
from ..rendering.renderer import Renderer
from ..source import (
    DEFAULT_READ_OPTIONS,
    RGB,
    AudioTrack,
    ExactPredicate,
    Frame,
    FramePredicate,
    ReadOptions,
    SourceWarnings,
    Track,
    TrackMetadata,
)
from ..sources.image_folders import FolderImages, list_images
from ..sources.image_series import (
    find_consecutive_series,
    find_overlapping_series,
    find_restarting_series,
    find_samples,
)
from ..sources.memory_frames import FrameList, to_contiguous
from ..timeline.frame_rates import as_fraction
from ..timeline.segments import Segment
from ..timeline.timestamps import FrameTimes, TickStarts
from ..timeline.wanted_frames import find_wanted_frames

TAGGED_SUFFIXES = (".avif", ".heic", ".heif", ".png")  # the formats that can declare HDR
COLOR_TAG_SEARCH_BYTES = 1 << 14
COLOR_TAGS = re.compile(rb"\0\0\0\x04cICP(.)(.)|colrnclx\0(.)\0(.)", re.DOTALL)  # in PNG, and in AVIF and HEIC
# Pillow's raw modes with 16 bits per channel end in the byte order: big, little or native.
RAW_16_BIT = re.compile(r"(RGB.?|LA);16([BLN])")
PROBE_STEP = 8  # in pixels: a grid this coarse shows that an ordinary image has many levels
OPPOSITE_BYTE_ORDER = {"B": "L", "L": "B", "N": "B" if sys.byteorder == "little" else "L"}


class Stills:
    """Base class for sources that consist of images. Implements both `MediaSource` and `FrameTrack`.

    By default, the frame rate is constant. Subclasses implement `_picture`, and also `_size` if the frame size is known
    without decoding.

    Args:
        count: Number of frames.
        identity: Identity of the source.
        fps: Frames per second.
        segment: Time range to read, or None for all frames.
        ffmpeg_arguments: The arguments with which the ffmpeg command reads the images, if it can.

    Attributes:
        kind: What the source is, for messages, such as "an array".

    Raises:
        MediaError: `fps` is None.
    """

    kind = "stills"
    start_seconds = Fraction(0)
    is_length_stated = True
    has_constant_rate = True
    is_picture = False
    has_random_access = True  # whether a frame can be read without the frames before it

    def __init__(
        self,
        count: int,
        identity: Identity,
        *,
        fps: float | None,
        segment: Segment | None,
        ffmpeg_arguments: Sequence[str] = (),
    ) -> None:
        self.identity = identity
        self.segment = segment
        self.location = identity.location
        self.warnings = SourceWarnings(self.location)
        self._count = count
        self.fps = require_fps(fps, self.location, self.kind)
        self._frame_times = FrameTimes(TickStarts(np.arange(count), 1 / self.fps), count / self.fps)
        self._ffmpeg_input = FfmpegInput(tuple(ffmpeg_arguments), float(self.fps)) if ffmpeg_arguments else None
        self._renderer = Renderer(DEFAULT_READ_OPTIONS, self.warnings, self._ffmpeg_input)
        self._other_tracks: dict[ReadOptions, Stills] = {}  # tracks with non-default rendering options

    def __enter__(self) -> Stills:
        return self

    def __exit__(self, *exc_info: object) -> None:
        return None

    @property
    def video(self) -> Stills:
        return self

    @property
    def audio(self) -> AudioTrack:
        return self.sound_track(DEFAULT_READ_OPTIONS)

    def frame_track(self, options: ReadOptions) -> Stills:
        """Return this source, or a cached shallow copy of it that renders with other options."""
        if options.video_stream is not None:
            raise MediaError(
                f"{self.location}: {self.kind} has no streams to choose from", hints=[Hint("remove {video_stream}")]
            )
        if options.deinterlace is True:
            raise MediaError(
                f"{self.location}: {self.kind} cannot be deinterlaced", hints=[Hint("remove {deinterlace}")]
            )
        options = self._reduce_options(options)
        if options == DEFAULT_READ_OPTIONS:
            return self
        if options not in self._other_tracks:
            self._other_tracks[options] = self._create_track(options)
        return self._other_tracks[options]

    def _reduce_options(self, options: ReadOptions) -> ReadOptions:
        """Keep only the options that affect this source's frames."""
        return ReadOptions(
            tone_map=options.tone_map,
            bit_depth=options.bit_depth,
            background=options.background,
            as_stored=options.as_stored,
        )

    def _create_track(self, options: ReadOptions) -> Self:
        track = copy.copy(self)
        track._renderer = Renderer(options, self.warnings, self._ffmpeg_input)
        track._other_tracks = {}
        if not options.as_stored:
            track._renderer.check_levels = cache(track._check_levels)
        return track

    def _check_levels(self) -> None:
        """Raise MediaError if the 16-bit frames would shrink to a few gray levels."""
        probe = copy.copy(self)
        options = ReadOptions(bit_depth=self._renderer.options.bit_depth)
        warnings = SourceWarnings(self.location)
        warnings.is_quiet = True
        probe._renderer = renderer = Renderer(options, warnings, self._ffmpeg_input)
        frames = (frame.rgb for _, frame in probe.samples([probe]) if isinstance(frame, Frame))
        check_levels((renderer.band for _ in frames), self.location)

    def sound_track(self, options: ReadOptions) -> AudioTrack:
        raise NotApplicableError(f"{self.location}: {self.kind} has no audio")

    @property
    def end_seconds(self) -> Fraction:
        return self._count / self.fps

    def frame_count(self) -> int:
        return self._count

    def describe(self) -> TrackMetadata:
        return TrackMetadata(fps=float(self.fps))

    def read_frame_times(self, options: ReadOptions) -> FrameTimes:
        return self._frame_times

    def samples(
        self, tracks: Collection[Track], wants: FramePredicate | None = None, *, in_step: bool = False
    ) -> Iterator[tuple[Track, Frame | MediaError]]:
        times = self._frame_times
        for frames, is_wanted in self._group_frames(wants):
            active = self._active(tracks)
            if not active:
                return
            start, end = times.start_of(frames.start), times.start_of(frames.stop)
            for track in active:
                if is_wanted:
                    yield track, track._build_frame(frames.start, start, end)
                else:  # without a size, which would mean opening the image
                    yield track, Frame(start, end, partial(track._picture, frames.start))

    def _group_frames(self, wants: FramePredicate | None) -> Iterator[tuple[range, bool]]:
        """Yield the frame numbers of each sample, and whether it is wanted. Only unwanted frames may be merged.

        The first frame counts as wanted, because the metadata has its size.
        """
        times, count = self._frame_times, self._count
        wanted: Collection[int]
        if wants is None:
            first_inside = bisect_left(times.starts, (self.segment or Segment()).start)
            wanted = range(first_inside - 1, count)
        else:
            wanted = set(find_wanted_frames(times.starts, wants))
            if wants(times.starts[-1], times.end):
                wanted.add(count - 1)
        edges: Iterable[int] = range(count + 1)
        if isinstance(wants, ExactPredicate):
            edges = sorted({0, 1, *wanted, *(k + 1 for k in wanted), count - 1, count})
        for first, stop in pairwise(edges):
            yield range(first, stop), first == 0 or first in wanted

    def _build_frame(self, k: int, start: Fraction, end: Fraction) -> Frame:
        return Frame(start, end, partial(self._picture, k), self._size(k))

    def may_have_alpha_or_hdr(self) -> bool:
        """Return False if the headers show that neither `background` nor `tone_map` can change a frame."""
        return True

    def _active(self, tracks: Collection[Track]) -> list[Stills]:
        """Return this source's tracks that the caller still wants to read."""
        return [track for track in (self, *self._other_tracks.values()) if track in tracks]

    def _picture(self, k: int) -> RGB:
        """Return frame k as RGB, uint8 (H, W, 3). May be called from any thread."""
        raise NotImplementedError

    def _size(self, k: int) -> tuple[int, int] | None:
        """Return the height and width of frame k, if they are known without decoding it."""
        return None


class ImageFolder(Stills):
    """The images in a folder, in natural order (2.jpg before 10.jpg), with their EXIF orientation applied."""

    kind = "a folder of images"

    def __init__(
        self,
        identity: Identity,
        *,
        fps: float | None,
        segment: Segment | None = None,
        members: Sequence[MemberFile] = (),
    ) -> None:
        self._images: Sequence[Path | MemberFile]
        if members:  # the folder is in an archive, and its images are already selected
            listed = FolderImages([], [], "", Hint(""))  # an empty listing: there are no other files to warn about
            self._images = members
        else:
            listed = list_images(Path(identity.location), identity.location)
            self._images = listed.paths
        if fps is None:  # without a frame rate, the user may have meant the videos beside the images
            _check_no_other_media(listed, identity.location)
        names = [image.name for image in self._images]
        _check_one_series(names, identity.location)
        arguments = _build_ffmpeg_arguments(listed.paths, require_fps(fps, identity.location, self.kind))
        super().__init__(len(self._images), identity, fps=fps, segment=segment, ffmpeg_arguments=arguments)
        self._clips = find_samples(names) or find_restarting_series(names)  # templates, such as `KEY.%03d.jpg`
        self._warn_about_contents(listed)

    def frame_track(self, options: ReadOptions) -> Stills:
        if self._clips:
            self._check_one_clip(options)
        return super().frame_track(options)

    def _check_one_clip(self, options: ReadOptions) -> None:
        """Raise MediaError, because the frame numbers start again. With `as_stored`, only warn."""
        clips = f"{self._clips[0]}, {self._clips[1]} and so on"
        choose = f"choose one, as in {self.location}/{self._clips[0]}"
        if options.as_stored:
            self.warnings.add(f"reading {clips} as parts of one video", hints=[f"if each is a clip, {choose}"])
            return
        raise MediaError(
            f"{self.location}: the frame numbers start again, so the images seem to be several clips ({clips})",
            hints=[
                f"{choose}, or move each clip into its own folder",
                Hint("{as_stored} reads them as one video", as_stored=True),
            ],
        )

    def _warn_about_contents(self, listed: FolderImages) -> None:
        """Warn about files that are left out, and about images that may not be the frames of one video."""
        empty_files, other_media, hint = listed.empty, listed.other_media, listed.hint
        if other_media:
            self.warnings.add(
                Message("{source_fps} is set, so reading the images and ignoring {}", other_media), hints=[hint]
            )
        if empty_files:
            self.warnings.add(
                f"skipped {pluralize(len(empty_files), 'empty file')} after the last image: {empty_files[0].name}"
            )
        for left, right in pairwise(self._images):
            if get_stem(left.name) == get_stem(right.name):
                self.warnings.add(f"each file counts as a frame, although {left.name} and {right.name} may be the same")
                break

    def may_have_alpha_or_hdr(self) -> bool:
        return any(map(_may_have_alpha_or_hdr, self._images))

    def _picture(self, k: int) -> RGB:
        """Decode image number `k` of the folder to RGB."""
        path = self._images[k]
        try:
            tags = ColorTags()
            if path.suffix.lower() in TAGGED_SUFFIXES:
                with path.open("rb") as file:
                    tags = read_color_tags(file)
            open_image = partial(_open_image, path)
            with open_image() as image, ExitStack() as copies:
                if _has_multiple_frames(image, path):
                    raise MediaError(
                        f"{path}: a multi-frame image in a folder of frames", hints=["pass the file itself"]
                    )
                # 16-bit color may be decoded twice, so pass a function that opens the image again.
                return render_image(image, lambda: copies.enter_context(open_image()), tags, self._renderer, str(path))
        except MediaError:
            raise
        except ImageTooLargeError as error:
            raise MediaError(f"{path}: {error}", hints=["downscale it"]) from error
        except Exception as error:  # for damaged files, Pillow raises errors of any type
            raise_if_out_of_resources(path, error)
            cause = describe_pointer_file(path) or f"not an image that Pillow can read ({one_line_message(error)})"
            raise MediaError(f"{path}: {cause}") from error

    def _size(self, k: int) -> tuple[int, int] | None:
        try:
            with _open_image(self._images[k]) as image:  # reads only the header
                return image.height, image.width
        except Exception:  # `_picture` reports the error
            return None


def _may_have_alpha_or_hdr(path: Path | MemberFile) -> bool:
    if path.suffix.lower() in (".jpg", ".jpeg"):
        return False
    try:
        with _open_image(path) as image, path.open("rb") as file:
            tags = read_color_tags(file)
            return image.has_transparency_data or tags.is_hdr or tags.is_wide_sdr
    except Exception:  # `_picture` reports the error
        return True


def _build_ffmpeg_arguments(paths: Sequence[Path], fps: Fraction) -> list[str]:
    """Return the arguments with which ffmpeg reads exactly these images, or [] if it cannot."""
    series = find_consecutive_series([path.name for path in paths])
    if series is None:
        return []
    template, first_number = series
    folder = Path(str(paths[0].parent.absolute()).replace("%", "%%"))
    return ["-framerate", str(fps), "-start_number", str(first_number), "-i", str(folder / template)]


def _check_no_other_media(listed: FolderImages, location: str) -> None:
    """Raise MediaError if a folder has videos or audio beside its images, as the user may have meant those files."""
    paths, other_media, hint = listed.paths, listed.other_media, listed.hint
    if not other_media:
        return
    hints = [hint]
    if len(paths) > 1:
        hints.append(Hint("{source_fps}, such as 25, reads the images as frames of one video"))
    raise MediaError(f"{location}: {other_media} and {pluralize(len(paths), 'image')}", hints=hints)


def _check_one_series(names: list[str], location: str) -> None:
    templates = find_overlapping_series(names)
    if templates:
        along_last_number = find_restarting_series(names)
        if along_last_number and set(along_last_number).isdisjoint(templates):  # either number may count the frames
            templates = [*along_last_number[:2], "…", f"or else {templates[0]}", templates[1], "…"]
        example = templates[0]
        hint = either(
            f"choose one, as in {location}/{example}", Hint("for all folders with {pattern}", pattern=example)
        )
        raise MediaError(f"{location}: several series of images, not one video ({', '.join(templates)})", hints=[hint])


class FrameArray(Stills):
    """Frames in memory: RGB, uint8 (T, H, W, 3)."""

    kind = "an array"

    def __init__(
        self,
        rgb: npt.NDArray[np.uint8] | FrameList,
        identity: Identity,
        *,
        fps: float | None,
        segment: Segment | None = None,
    ) -> None:
        self._rgb = rgb
        super().__init__(len(rgb), identity, fps=fps, segment=segment)

    def may_have_alpha_or_hdr(self) -> bool:
        return False

    def _picture(self, k: int) -> RGB:
        return to_contiguous(self._rgb[k])

    def _size(self, k: int) -> tuple[int, int]:
        return self._rgb.shape[1], self._rgb.shape[2]


def require_fps(fps: float | None, location: str, kind: str) -> Fraction:
    if fps is None:
        raise MediaError(
            f"{location}: {kind} has no frame rate of its own", hints=[Hint("set {source_fps}, such as 25")]
        )
    return as_fraction(fps)


def read_color_tags(file: IO[bytes]) -> ColorTags:
    """Read the color tags of a PNG, AVIF or HEIC file, which Pillow does not expose."""
    file.seek(0)
    header = file.read(COLOR_TAG_SEARCH_BYTES)
    match = COLOR_TAGS.search(header)
    # "tmap" marks an SDR image with a gain map. Its HDR tags apply only after the gain map is applied.
    if match is None or b"tmap" in header:
        return ColorTags()
    primaries, transfer = b"".join(match.groups(b""))  # only one of the pattern's two alternatives has matched
    return ColorTags(primaries, transfer)


def render_image(
    image: Image.Image, reopen: Callable[[], Image.Image], tags: ColorTags, renderer: Renderer, location: str
) -> RGB:
    """Decode an image that is not loaded yet to RGB, with its EXIF orientation applied.

    `reopen` returns another unloaded copy, and is called only for 16-bit color. Raises MediaError if a channel has
    32 bits, or if `bit_depth` needs bits that Pillow does not decode.
    """
    is_16_bit_pgm = image.mode == "I" and image.format == "PPM"  # Pillow widens it to 32 bits
    if image.mode.startswith("I;16") or is_16_bit_pgm:
        gray = np.asarray(ImageOps.exif_transpose(image)).astype(np.uint16)
        renderer.note_values([gray], "gray", tags)
        renderer.apply_bit_depth([gray])
        if is_white_zero(image):
            gray = ~gray
        return renderer.render(np.dstack([gray] * 3), tags)
    if image.mode in ("I", "F"):
        raise MediaError(
            f"{location}: expected 8 or 16 bits per channel, found 32 (mode {image.mode}): convert the image first"
        )
    raw_mode = _raw_mode(image)
    match = RAW_16_BIT.fullmatch(raw_mode)
    if match is None:  # at most 8 bits per channel
        return renderer.render(_pixels(image), tags)
    channels, byte_order = match.groups()
    can_read_16_bits = channels not in ("LA", "RGBa")
    if renderer.options.bit_depth is None:
        pixels = _pixels(image)
        if may_have_few_levels(renderer.band):
            values: npt.NDArray[Any] = pixels[::PROBE_STEP, ::PROBE_STEP, :3].astype(np.uint16) << 8
            is_clearly_wide = len(np.unique(values)) > 2 * MAX_NARROW_LEVELS
            if can_read_16_bits and not is_clearly_wide:  # the lower bytes matter
                values = _read_16_bit_color(reopen(), reopen, channels, byte_order)[..., :3]
            elif not is_clearly_wide:
                values = pixels[..., :3].astype(np.uint16) << 8
            renderer.note_values([values], "rgb", tags)
        # Without `bit_depth`, this call only records the brightest value, to warn about frames that are nearly black.
        # Pillow has reduced the samples to 8 bits, so scale them back. It rounds PPM values, such as the 12-bit maximum
        # 4095 to 16. Multiplying by 256 would give 4096, which needs 13 bits, so multiply by 255.
        renderer.apply_bit_depth([pixels[..., :3].astype(np.uint16) * 255])
        return renderer.render(pixels, tags)
    if not can_read_16_bits:
        raise MediaError(
            Message("{}: {bit_depth} does not support this 16-bit alpha format", location),
            hints=["save it without alpha"],
        )
    pixels = _read_16_bit_color(image, reopen, channels, byte_order)
    renderer.note_values([pixels[..., :3]], "rgb", tags)
    renderer.apply_bit_depth([pixels[..., :3]])
    return renderer.render(pixels, tags)


def _read_16_bit_color(
    image: Image.Image, reopen: Callable[[], Image.Image], channels: str, byte_order: str
) -> npt.NDArray[np.uint16]:
    # Pillow keeps only the upper byte of 16-bit color. Decoding with the opposite byte order gives the lower byte.
    lower = _pixels(_with_raw_mode(reopen(), f"{channels};16{OPPOSITE_BYTE_ORDER[byte_order]}"))
    upper = _pixels(_with_raw_mode(image, f"{channels};16{byte_order}"))
    return cast("npt.NDArray[np.uint16]", (upper.astype(np.uint16) << 8) | lower)


def _open_image(path: Path | MemberFile) -> Image.Image:
    file = path if isinstance(path, Path) else path.open()  # the file is closed when the image releases it
    if path.suffix.lower() not in (".heic", ".heif"):
        return open_image_header(file)
    try:
        import pillow_heif
    except ImportError:
        raise MediaError(missing_extra_message(f"{path}: a HEIC image", "heif")) from None
    return cast(Image.Image, pillow_heif.HeifImageFile(file))


def _has_multiple_frames(image: Image.Image, path: Path | MemberFile) -> bool:
    if image.format == "TIFF":
        with path.open("rb") as file:
            return is_multipage_tiff(file)
    # The extra frames in a phone's JPEG (MPO) are copies of the first.
    return image.format != "MPO" and getattr(image, "is_animated", False)


def _pixels(image: Image.Image) -> npt.NDArray[Any]:
    """Return uint8 (H, W, 3), or (H, W, 4) for an image that can be transparent."""
    image = ImageOps.exif_transpose(image)
    return np.asarray(image.convert("RGBA" if image.has_transparency_data else "RGB"))


def _raw_mode(image: Any) -> str:
    """Return Pillow's name for the layout of the stored samples; empty if it is unknown."""
    if image.format not in ("PNG", "TIFF", "PPM") or not image.tile:
        return ""
    decoder, _, _, arguments = image.tile[0]
    if decoder == "ppm" and arguments == ("RGB", 0xFFFF):
        return "RGB;16B"
    return str(arguments if isinstance(arguments, str) else arguments[0])


def _with_raw_mode(image: Any, raw_mode: str) -> Any:
    """Make an image that is not loaded yet decode its samples with this layout."""
    for index, tile in enumerate(image.tile):
        decoder, box, offset, arguments = tile
        if decoder == "ppm":
            decoder, arguments = "raw", raw_mode
        arguments = raw_mode if isinstance(arguments, str) else (raw_mode, *arguments[1:])
        image.tile[index] = tile._make((decoder, box, offset, arguments))
    return image
