"""Timestamped frames and audio chunks, and the interface of the sources that provide them.

Times are exact, and relative to the start of the container.
"""

import logging
import threading
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, fields
from fractions import Fraction
from functools import cached_property
from types import TracebackType
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, Protocol

import numpy as np
import numpy.typing as npt

from ..errors import MediaError, escape_unprintable
from ..messages import AnyHint, Hint, Message, to_message
from ..model_info.model_facts import NO_FACTS, ModelFacts
from .identification.identity import Identity
from .losses import Loss, LossWarning, LostRange, describe_lost_ranges, merge_lost_ranges
from .timeline.segments import Segment
from .timeline.tick_ranges import Ticks, ticks_to_seconds
from .timeline.timestamps import FrameTimes

if TYPE_CHECKING:
    from av.video.frame import VideoFrame
    from torch import Tensor

    from .rendering.color_tags import ColorTags
    from .rendering.narrow_band import ValueBand

log = logging.getLogger(__name__)

RGB = npt.NDArray[np.uint8]
LOW_BIT_DEPTHS = (8, 10, 12, 14)  # depths that cameras store in 16-bit samples
INT16_FULL_SCALE = 1 << 15


class YuvLayout(NamedTuple):
    """How to convert YUV planes to the displayed RGB frame."""

    matrix: str  # FFmpeg's name of the YCbCr → RGB matrix, such as "bt601"
    is_full_range: bool  # luma is 0–255 rather than 16–235
    is_transposed: bool = False
    mirrored: tuple[int, ...] = ()  # the axes to flip after transposing


@dataclass(frozen=True)
class YuvPlanes:
    """The planes of an 8-bit YUV 4:2:0 frame: tensors if a GPU decoded the frame, otherwise NumPy arrays.

    Do not modify the planes, because the decoder may still be using their memory.
    """

    y: npt.NDArray[np.uint8] | Tensor  # (H, W); H is even
    u: npt.NDArray[np.uint8] | Tensor  # (H / 2, ⌈W / 2⌉)
    v: npt.NDArray[np.uint8] | Tensor
    layout: YuvLayout


class HdrColors(NamedTuple):
    """What tone mapping needs to know about an HDR frame."""

    matrix: str  # as in `YuvLayout`
    tags: ColorTags


class DecodedFrame(NamedTuple):
    """A frame in the decoder's pixel format, and how to orient it for display. Read-only."""

    pixels: VideoFrame
    is_transposed: bool = False
    mirrored: tuple[int, ...] = ()  # the axes to flip after transposing
    hdr_colors: HdrColors | None = None  # None for SDR within the primaries of BT.709
    pixel_aspect: Fraction = Fraction(1)  # the width of a pixel divided by its height, before rotation


class FramePixels(Protocol):
    """The pixels of a frame, which are converted on demand. `Frame` describes the members."""

    @property
    def to_rgb(self) -> Callable[[], RGB]: ...
    @property
    def planes(self) -> Callable[[], YuvPlanes | None]: ...
    @property
    def decoded(self) -> Callable[[], DecodedFrame | None]: ...
    @property
    def is_transposed(self) -> bool: ...
    @property
    def is_tone_mapped(self) -> bool: ...
    @property
    def shape(self) -> tuple[int, int] | None: ...
    @property
    def region(self) -> Callable[[slice, slice], RGB] | None: ...
    @property
    def draft(self) -> Callable[[tuple[int, int]], FramePixels | None] | None: ...
    @property
    def with_fields(self) -> Callable[[], FramePixels] | None: ...


class LazyFrame(NamedTuple):
    """`FramePixels` from functions, for an image or a frame that is derived from another frame."""

    to_rgb: Callable[[], RGB]
    # Returns None if converting the planes outside of FFmpeg would give different RGB values.
    planes: Callable[[], YuvPlanes | None] = lambda: None
    decoded: Callable[[], DecodedFrame | None] = lambda: None
    is_transposed: bool = False
    is_tone_mapped: bool = False
    shape: tuple[int, int] | None = None  # None if only the conversion reveals it
    region: Callable[[slice, slice], RGB] | None = None  # None if a region costs as much as the whole frame
    draft: Callable[[tuple[int, int]], FramePixels | None] | None = None
    with_fields: Callable[[], FramePixels] | None = None  # None unless the frame is deinterlaced


class Frame:
    """A video frame and its presentation time.

    Attributes:
        start: When the frame appears, in ticks.
        end: When the frame disappears, in ticks.
        timescale: Ticks per second. By default, the times are in seconds.
        rgb: uint8 (H, W, 3). Converted on first use, in the calling thread, so unused frames cost nothing.
        size: Stored height and width, for memory estimates. None if unknown, and for skipped frames.
        is_damaged: Whether the decoder marked the frame as corrupt, as after packet loss.
        is_keyframe: Whether the file marks the frame as a keyframe. True for images.
        loss: Set if the frames after this one cannot be decoded. This frame still lasts until the next decoded frame.
        precedes_error: Whether the decoder has failed right after this frame.
        is_decoded_again: Whether a pass with a single thread has taken over from the pass that yielded this frame.
        is_deinterlaced: Whether the pixels depend on the frames before and after this one.
    """

    loss: Loss | None = None
    precedes_error = False
    is_decoded_again = False
    is_deinterlaced = False

    def __init__(
        self,
        start: Ticks,
        end: Ticks,
        pixels: FramePixels | Callable[[], RGB],
        size: tuple[int, int] | None = None,
        *,
        timescale: int = 1,
        is_damaged: bool = False,
        is_keyframe: bool = True,
    ) -> None:
        self.start = start
        self.end = end
        self.timescale = timescale
        self.size = size
        self.is_damaged = is_damaged
        self.is_keyframe = is_keyframe
        self._pixels: FramePixels = LazyFrame(pixels) if callable(pixels) else pixels
        self._rgb: RGB | None = None
        self._lock = threading.Lock()

    @cached_property
    def seconds(self) -> Fraction:
        return ticks_to_seconds(self.start, self.timescale)

    @cached_property
    def end_seconds(self) -> Fraction:
        return ticks_to_seconds(self.end, self.timescale)

    @cached_property
    def source_seconds(self) -> Fraction:
        """The frame's original time in the source, which `retimed` preserves."""
        return self.seconds

    @property
    def rgb(self) -> RGB:
        with self._lock:
            if self._rgb is None:
                self._rgb = self._pixels.to_rgb()
            return self._rgb

    @property
    def is_transposed(self) -> bool:
        """Whether `rgb` swaps the axes of `size`, as for a video that is displayed rotated by 90°."""
        return self._pixels.is_transposed

    @property
    def is_tone_mapped(self) -> bool:
        return self._pixels.is_tone_mapped

    @property
    def shape(self) -> tuple[int, int]:
        """The height and width of `rgb`. A video's frame is not converted for this."""
        return self._pixels.shape or (self.rgb.shape[0], self.rgb.shape[1])

    def region(self, rows: slice, columns: slice) -> RGB:
        """Return exactly `rgb[rows, columns]`, if possible without converting the other pixels. May be a view."""
        height, width = self.shape
        rows, columns = slice(*rows.indices(height)[:2]), slice(*columns.indices(width)[:2])
        is_whole = (rows, columns) == (slice(0, height), slice(0, width))
        if is_whole or self._rgb is not None or self._pixels.region is None:
            return self.rgb[rows, columns]
        with self._lock:
            return self._pixels.region(rows, columns)

    @property
    def has_draft(self) -> bool:
        return self._pixels.draft is not None

    def draft(self, shape: tuple[int, int]) -> Frame:
        """Return a cheaper version of this frame, if there is one, for a caller that resizes it to (height, width).

        FFmpeg shrinks an HDR frame, or one with non-square pixels, to twice that size, before any tone mapping and
        instead of stretching it. The values depend only on `shape`, and not on other uses of this frame. If narrow
        pixels have shrunk the frame below that width, the draft has their lost columns, and is wider than the frame.
        """
        pixels = None if self._pixels.draft is None else self._pixels.draft(shape)
        if pixels is None:
            return self
        draft = Frame(self.start, self.end, pixels, self.size, timescale=self.timescale)
        draft._lock = self._lock  # both convert the same decoded frame
        return draft

    def with_fields(self) -> Frame:
        """Return this frame as it was before deinterlacing."""
        if self._pixels.with_fields is None:
            return self
        return Frame(self.start, self.end, self._pixels.with_fields(), self.size, timescale=self.timescale)

    def planes(self) -> YuvPlanes | None:
        """Return the YUV planes, or None if only `rgb` is available. Reading `rgb` first does not change the result."""
        with self._lock:
            return self._pixels.planes()

    def decoded(self) -> DecodedFrame | None:
        """Return FFmpeg's frame for encoding without a detour through RGB, or None if only `rgb` is available."""
        with self._lock:
            return self._pixels.decoded()

    def retimed(self, start: Ticks, end: Ticks, timescale: int = 1) -> Frame:
        """Return a copy of this frame with new start and end times. Both frames share one RGB conversion."""
        pixels = self._pixels
        shared = LazyFrame(
            to_rgb=lambda: self.rgb,
            planes=self.planes,
            decoded=self.decoded,
            is_transposed=pixels.is_transposed,
            is_tone_mapped=pixels.is_tone_mapped,
            shape=pixels.shape,
            region=self.region,
            draft=pixels.draft,
            with_fields=pixels.with_fields,
        )
        frame = Frame(start, end, shared, self.size, timescale=timescale, is_keyframe=self.is_keyframe)
        frame.source_seconds = self.source_seconds
        return frame


class AudioChunk:
    """Consecutive audio samples. Pass `samples`, `waveform` or both; either is derived from the other on first use.

    Attributes:
        seconds: Start of the chunk.
        end_seconds: End of the chunk.
        rate: Sample rate in Hz.
        waveform: float32 (n, channels) with full scale at ±1. Not clipped.
        samples: int16 (n, channels), clipped to full scale.
        layout: FFmpeg's channel layout, such as "5.1". Empty if unknown.
        warnings: The source's warnings, for problems that appear only during downmixing.
        piece_ends: In a long chunk, the sample indices at which short chunks would have ended.
        omnidirectional_channel: The index of the channel W, if the audio is ambisonic.
    """

    piece_ends: Sequence[int] = ()
    omnidirectional_channel: int | None = None

    def __init__(
        self,
        seconds: Fraction,
        end_seconds: Fraction,
        rate: int,
        samples: npt.NDArray[np.int16] | None = None,
        *,
        waveform: npt.NDArray[np.float32] | None = None,
        layout: str = "",
        warnings: SourceWarnings | None = None,
    ) -> None:
        self.seconds = seconds
        self.end_seconds = end_seconds
        self.rate = rate
        self.layout = layout
        self.warnings = warnings
        self._samples = samples
        self._waveform = waveform

    @property
    def waveform(self) -> npt.NDArray[np.float32]:
        if self._waveform is None:
            assert self._samples is not None
            self._waveform = (self._samples / np.float32(INT16_FULL_SCALE)).astype(np.float32, copy=False)
        return self._waveform

    @property
    def samples(self) -> npt.NDArray[np.int16]:
        if self._samples is None:
            assert self._waveform is not None
            levels = np.rint(self._waveform * np.float32(INT16_FULL_SCALE))  # as FFmpeg rounds
            self._samples = levels.clip(-INT16_FULL_SCALE, INT16_FULL_SCALE - 1).astype(np.int16)
        return self._samples


class SourceWarnings:
    """Collects the warnings about one source. Each distinct warning is logged once, and `texts` returns them all.

    Attributes:
        lost_ranges: What any decoding pass has found to be lost. `finish` logs the ranges that affect `segment`.
        skipped_ranges: Further lost ranges, as at the start of a track, each of which has a warning of its own.
        salvaged_ends: By media type, the time of the last sample of a track that ends before its declared end.
        clips_audio: Whether a model gets the audio in 16 bits. Only then are peaks above full scale worth a warning.
        corrections: By media type, the decoding corrections that may have changed what was read, by setting.
    """

    def __init__(self, location: str) -> None:
        self.is_quiet = False  # True if the caller reports `texts` itself
        self.lost_ranges: set[LostRange] = set()
        self.skipped_ranges: set[LostRange] = set()
        self.salvaged_ends: dict[str, Fraction] = {}
        self.clips_audio = False
        self.corrections: dict[str, set[str]] = {"video": set(), "audio": set()}
        self.segment = Segment()
        self._location = location
        self._texts: dict[str, None] = {}  # an ordered set
        self._logged_losses: list[LossWarning] = []
        self._peak_16_bit = 0
        self._value_bands: dict[object, ValueBand] = {}
        self._has_reported_band = False
        self._lock = threading.Lock()  # frames are converted in several threads

    def add(self, cause: str, *, hints: Iterable[AnyHint] = ()) -> None:
        text = cause if isinstance(cause, LossWarning) else to_message(cause, hints=hints)
        with self._lock:
            if text in self._texts:
                return
            self._texts[text] = None
        self._log(text)

    def _log(self, text: str) -> None:
        if not self.is_quiet:
            log.warning(Message("{}: {}", escape_unprintable(self._location), text))

    def note_16_bit_peak(self, peak: int) -> None:
        """Record a frame's largest 16-bit value.

        `finish` warns only if all frames are nearly black, because a single dark frame may be part of a fade.
        """
        with self._lock:
            self._peak_16_bit = max(self._peak_16_bit, peak)

    def share_value_band(self, band: ValueBand) -> ValueBand:
        """Register an empty band for `finish`. If another decoder of its track has registered one, return that band."""
        with self._lock:
            return self._value_bands.setdefault((band.bits, band.ffmpeg_input), band)

    def finish(self) -> None:
        """Log the warnings that sum up the source. Call this after all frames have been converted."""
        self.log_lost_ranges()
        self._check_16_bit_values()

    def log_lost_ranges(self) -> None:
        for warning in self._describe_lost_ranges():
            if warning not in self._logged_losses:
                self._logged_losses.append(warning)
                self._log(warning)

    def list_lost_ranges(self, media_type: str) -> list[LostRange]:
        """Return the sorted, disjoint `lost_ranges` of the whole video or audio."""
        return merge_lost_ranges(self.lost_ranges.copy(), Segment()).get(media_type, [])

    def list_gaps(self, media_types: Collection[str]) -> list[tuple[Fraction, Fraction]]:
        """Return the lost time ranges that affect `segment`."""
        by_type = merge_lost_ranges(self.lost_ranges | self.skipped_ranges, self.segment)
        ranges = [lost for media_type in media_types for lost in by_type.get(media_type, [])]
        return [(lost.start, lost.end) for lost in ranges]

    def _describe_lost_ranges(self) -> list[LossWarning]:
        return describe_lost_ranges(self.lost_ranges.copy(), self.segment) if self.lost_ranges else []

    def _check_16_bit_values(self) -> None:
        """Warn if the 16-bit frames were nearly black or lay in a narrow band."""
        bits = next((bits for bits in LOW_BIT_DEPTHS if 0 < self._peak_16_bit < 1 << bits), None)
        if bits is not None:
            self.add(
                f"the 16-bit frames use only their lower {bits} bits, so they are read as nearly black",
                hints=[Hint("{bit_depth} or the camera's bit depth scales them to the full range", bit_depth=bits)],
            )
        for band in list(self._value_bands.values()):
            is_nearly_black = bits is not None and band.bits == 16
            # The features of one source finish one by one, and the band may grow in between.
            if band.loses_detail and not is_nearly_black and not self._has_reported_band:
                self._has_reported_band = True
                self.add(band.describe(), hints=[band.suggest_stretching()])

    def texts(self, *, with_lost_ranges: bool = True) -> tuple[str, ...]:
        losses = self._describe_lost_ranges() if with_lost_ranges else []
        with self._lock:
            return (*self._texts, *losses)

    def list_losses(self, media_types: Collection[str]) -> list[str]:
        """Return the warnings about what is missing from these media types: "video", "audio" or both."""
        return [str(text) for text in self.texts() if isinstance(text, LossWarning) and text.media_type in media_types]


@dataclass(frozen=True)
class ReadOptions:
    """How to read a source. Every field except `gpu` comes from the feature's settings.

    The defaults of this class read a source as it is stored, whereas those of the settings correct it as a player does.

    Attributes:
        video_stream: Stream index or language, such as "eng". By default, see `stream_selection`.
        audio_stream: The audio stream, selected like `video_stream`.
        as_stored: Warn instead of refusing if the frame rate is unknown, or the colors cannot be converted. Frames have
            no draft, so corrections apply to the whole frame.
        one_view: Keep only the left view of a stereo video.
        ignores_roles: Choose the audio stream as the ffmpeg command does, and read every page of a microscope's stack,
            and every image of a folder, as the next frame. Unlike the other defaults, that of this field is a player's.
        merged_streams: The indices of the mono streams that an audio track has as further channels.
        quiet_streams: Those of mono streams that seem silent. They are added to all channels wherever they are not.
        channels: How to mix the audio to mono.
        square_pixels: Resize frames to their display aspect ratio. "auto" leaves nearly square pixels alone.
        deinterlace: Deinterlace all frames or, with "auto", those that are flagged as interlaced.
        shorter_side: Resize a file's frames to this many pixels on the shorter side, as ffmpeg does.
        through_jpeg: Give frames the pixels of the JPEG files that ffmpeg writes, which are always BT.601.
        colours: Color matrix for the conversion to RGB: "bt601", or "tagged" for the matrix that the file declares.
        damaged: What to do with corrupt frames: "keep", "drop" or "fail".
        gpu: Index of the NVIDIA GPU that decodes the video where possible. By default, the CPU decodes.
        tone_map: HDR → SDR curve, "mobius" or "hable". By default, HDR is read as SDR.
        bit_depth: Number of bits in use in 16-bit samples. By default, all.
        background: Color behind transparent pixels, or "auto" for middle gray. By default, alpha is ignored.
        container_crop: Apply the crop that the container declares.
        salvage: Read a file despite large losses or truncation.
    """

    video_stream: str | None = None
    audio_stream: str | None = None
    as_stored: bool = True
    one_view: bool = False
    ignores_roles: bool = False
    merged_streams: tuple[int, ...] = ()
    quiet_streams: tuple[int, ...] = ()
    channels: str = "mean"
    square_pixels: bool | Literal["auto"] = False
    deinterlace: bool | Literal["auto"] = False
    shorter_side: int | None = None
    through_jpeg: bool = False
    colours: str = "bt601"
    damaged: str = "keep"
    gpu: int | None = None
    tone_map: str | None = None
    bit_depth: int | None = None
    background: str | None = None
    container_crop: bool = False
    salvage: bool = False

    @classmethod
    def from_settings(cls, settings: Any, facts: ModelFacts = NO_FACTS, *, salvage: bool = False) -> ReadOptions:
        """Collect the options from a feature's settings, and from the facts about its model."""
        shared = vars(settings.shared)
        values = {field.name: shared[field.name] for field in fields(cls) if field.name in shared}
        resizing = {"shorter_side": facts.decoded_side, "through_jpeg": facts.through_jpeg}
        return cls.from_values({**values, **resizing, "salvage": salvage})

    @classmethod
    def from_values(cls, values: Mapping[str, Any]) -> ReadOptions:
        """Create the options from the values of settings, and add those that only `as_stored` controls."""
        as_stored = values.get("as_stored", cls.as_stored)
        return cls(**values, one_view=not as_stored, ignores_roles=as_stored)


DEFAULT_READ_OPTIONS = ReadOptions()
# For frames that are displayed to the user, such as thumbnails. Like a video player, it refuses nothing.
PLAYBACK_READ_OPTIONS = ReadOptions(
    one_view=True,
    square_pixels=True,
    deinterlace="auto",
    colours="tagged",
    tone_map="mobius",
    background="auto",
    container_crop=True,
    salvage=True,
)

# (start, end) in seconds → whether any frame displayed in that range is needed.
FramePredicate = Callable[[Fraction, Fraction], bool]


@dataclass(frozen=True)
class KeyframePredicate:
    """Marks a `FramePredicate` that selects mostly keyframes.

    For such a predicate, `decode_sparsely` skips the extra frames that it normally decodes to verify its index.
    """

    wants: FramePredicate

    def __call__(self, seconds: Fraction, end_seconds: Fraction) -> bool:
        return self.wants(seconds, end_seconds)


@dataclass(frozen=True)
class ExactPredicate:
    """Marks a `FramePredicate` whose caller has no use for other frames, not even to find the end of a segment."""

    wants: FramePredicate

    def __call__(self, seconds: Fraction, end_seconds: Fraction) -> bool:
        return self.wants(seconds, end_seconds)


@dataclass(frozen=True)
class IndexPredicate(ExactPredicate):
    """An `ExactPredicate` that also lists its frames, so that a source need not search for them.

    The indices are ascending, and refer to the source's `read_frame_times`.
    """

    indices: Sequence[int]


@dataclass(frozen=True)
class FramesFrom:
    """A `FramePredicate` that selects all frames from a time on. It allows a seek, but no skipping after that."""

    seconds: Fraction

    def __call__(self, seconds: Fraction, end_seconds: Fraction) -> bool:
        return end_seconds > self.seconds


@dataclass(frozen=True)
class TrackMetadata:
    """The properties of a track that are saved with its features."""

    fps: float | None = None  # video only
    sample_rate: int | None = None  # audio only, Hz
    channels: int | None = None  # audio only
    stream: int | None = None  # index in the file


class Track(Protocol):
    """The video or audio of a source, with the properties that are known before decoding."""

    @property
    def start_seconds(self) -> Fraction:
        """The declared start of the track."""

    @property
    def end_seconds(self) -> Fraction | None:
        """The declared end of the track, if any."""

    @property
    def is_length_stated(self) -> bool:
        """True if the source declares the track's length. Otherwise, the end is an estimate."""

    def describe(self) -> TrackMetadata:
        """Return the properties to save in the metadata."""


class FrameTrack(Track, Protocol):
    """The frames of a source."""

    fps: Fraction  # average

    @property
    def has_constant_rate(self) -> bool:
        """True if all frames have the same duration, according to the source."""

    @property
    def is_picture(self) -> bool:
        """True for an image file with a single frame, whose duration is meaningless."""

    def frame_count(self) -> int:
        """Return the declared number of frames, or else estimate it from the duration or by counting packets.

        The count is exact only if `is_length_stated` is True. `MediaSource.read_frame_times` is always exact.
        """


class AudioTrack(Track, Protocol):
    """The audio of a source."""

    def duration(self) -> Fraction:
        """Return the duration in seconds: as declared, else measured by decoding all of the audio."""


class MediaSource(Protocol):
    """An open video or audio file, image folder or array. As a context manager, it closes the source.

    Attributes:
        identity: Identity of the source.
        location: For messages: the path or array name as the user wrote it, or the URL without secrets.
        segment: Time range to read, or None for the entire source.
        warnings: The warnings so far, about data that was repaired, skipped or inconsistent.
    """

    identity: Identity
    location: str
    segment: Segment | None

    @property
    def warnings(self) -> SourceWarnings: ...

    @property
    def video(self) -> FrameTrack:
        """The video track with default options."""

    @property
    def audio(self) -> AudioTrack:
        """The audio track with default options."""

    def frame_track(self, options: ReadOptions) -> FrameTrack:
        """Return the video track, the same object for equal options. Raises MediaError if there is none."""

    def sound_track(self, options: ReadOptions) -> AudioTrack:
        """Return the audio track, the same object for equal options. Raises MediaError if there is none."""

    def read_frame_times(self, options: ReadOptions) -> FrameTimes:
        """Return the real presentation time of every frame, regardless of the header. May read the entire source.

        Raises:
            MediaError: The source has no video, or cannot be read to its end.
        """

    def samples(
        self, tracks: Collection[Track], wants: FramePredicate | None = None, *, in_step: bool = False
    ) -> Iterator[tuple[Track, Frame | AudioChunk | MediaError]]:
        """Yield the frames and audio chunks of these tracks, each track in time order. Each call rereads the source.

        If a track cannot be decoded or ends too early, a MediaError is yielded in place of its remaining samples.

        With a segment, the samples begin at or before its start, and have the same values as in a full read. The caller
        picks the samples inside the segment, and removes the track from `tracks` when the segment is over.

        Args:
            tracks: Tracks to read. Removing a track from this collection stops its decoding.
            wants: Which frames are needed, if known. Other frames may lack pixels, or be merged with their neighbors.
            in_step: Interleave the tracks. Otherwise, a track may be read to its end before the next track begins.
        """

    def __enter__(self) -> MediaSource: ...

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None: ...


def iter_frames(source: MediaSource) -> Iterator[Frame]:
    """Yield every frame of a source in display order. Raises MediaError if decoding fails or ends too early."""
    return iter_samples(source, source.video)


def iter_samples(source: MediaSource, track: Track) -> Iterator[Any]:
    """Yield every frame or audio chunk of one track. Raises MediaError if decoding fails or ends too early."""
    for _, sample in source.samples([track]):
        if isinstance(sample, MediaError):
            raise sample
        yield sample
