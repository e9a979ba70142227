"""Decides which steps turn a decoded frame into the displayed frame. `FrameConverter` carries them out, in this order:

deinterlace → crop (container, stereo view) → resize and convert to RGB → tone-map → composite → rotate
"""

from __future__ import annotations

from fractions import Fraction
from typing import TYPE_CHECKING, Literal, NamedTuple

from av.video.format import VideoFormat
from av.video.frame import VideoFrame

from ...errors import MediaError
from ...messages import Hint
from ..containers.container import Container
from ..containers.ffmpeg_calls import ratio_to_fraction
from ..source import ReadOptions
from .container_crop import NO_MARGINS, Margins, find_container_crop
from .frame_filters import measure_pixel_aspect
from .gpu_frames import CUDA_FORMAT, frame_to_cpu
from .renderer import HDR_TRANSFERS, ColorTags
from .scaler_tags import UNSPECIFIED
from .side_data import UPRIGHT, DisplayLayout, Orientation, read_display_layout

if TYPE_CHECKING:
    from av.video.stream import VideoStream

Size = tuple[int, int]  # width, height

# FFmpeg's YCbCr → RGB matrices by their ITU-T H.273 code. FFmpeg uses BT.601 for any other code, or none.
COLOR_MATRICES = {1: "bt709", 4: "fcc", 7: "smpte240m", 9: "bt2020", 10: "bt2020"}
BT601 = "bt601"
MAX_PIXEL_ASPECT = 32  # a more extreme pixel aspect ratio, in either direction, is an error in the header
# Resizing with ffmpeg leaves ratios such as 1280:1281 in many datasets, to make up for a rounded size.
NEARLY_SQUARE_TOLERANCE = Fraction(3, 100)
ADAM7_CODECS = ("png", "apng")  # FFmpeg flags these as interlaced if their pixels are stored from coarse to fine
MIN_YADIF_SIDE = 6  # the filter needs three rows and columns in each plane
DRAFT_SCALE = 2  # a draft's size over its final size, so that the model's own filter sets the sharpness
MAX_SDR_DRAFT_AREA = 1 / 2  # of the displayed frame; a larger draft takes FFmpeg as long as stretching the frame


class RenderPlan(NamedTuple):
    """The steps for one frame. Equal plans give the same pixels."""

    deinterlaces: bool = False
    margins: Margins = NO_MARGINS
    size: Size | None = None  # to resize to, before rotation
    matrix: str = BT601
    tags: ColorTags = ColorTags()
    maps_tones: bool = False
    orientation: Orientation = UPRIGHT
    has_draft: bool = False  # see `Frame.draft`
    is_draft: bool = False


class RenderPlanner:
    """Plans the frames of one pass over a stream. Raises MediaError if the pixel aspect ratio is implausible."""

    def __init__(self, container: Container, stream: VideoStream, options: ReadOptions) -> None:
        context = stream.codec_context
        self._location = container.location
        self._options = options
        self._stream_tags = ColorTags(context.color_primaries, context.color_trc)
        self._margins = find_container_crop(container, stream) if options.container_crop else NO_MARGINS
        self._may_have_fields = context.codec.canonical_name not in ADAM7_CODECS
        self._declared_size = context.width, context.height
        declared_aspect = get_pixel_aspect(stream)
        self._pixel_aspect = self._choose_pixel_aspect(declared_aspect)
        is_overridden = declared_aspect != (context.sample_aspect_ratio or 1)  # by the container, for all frames
        self._follows_frame_aspect = bool(options.square_pixels) and not is_overridden
        self._layout: DisplayLayout | None = None
        self._rotation = 0  # of the frame that `_layout` was read from
        self._has_seen_keyframe = False
        self.corrections = set[str]()  # the settings that have changed any plan so far
        self._latest: tuple[object, RenderPlan] | None = None  # a frame's properties, and the plan for them

    def use_layout_of(self, decoded: VideoFrame) -> None:
        """Take the layout from this frame, for a decoder whose frames lack the container's side data."""
        self._layout = read_display_layout(decoded)
        self._has_seen_keyframe = True

    def note_frame(self, decoded: VideoFrame) -> DisplayLayout:
        """Update the layout. A pass that does not plan all of its frames must call this for the others."""
        is_first_keyframe = not self._has_seen_keyframe and bool(decoded.key_frame)
        if self._layout is None or is_first_keyframe or decoded.rotation != self._rotation:
            orientation, stereo = read_display_layout(decoded)
            if stereo is None and self._layout is not None:
                stereo = self._layout.stereo
            self._layout = DisplayLayout(orientation, stereo)
            self._rotation = decoded.rotation
            self._has_seen_keyframe |= is_first_keyframe
        return self._layout

    def needs_deinterlacing(self, decoded: VideoFrame) -> bool:
        if self._options.deinterlace != "auto":
            return self._options.deinterlace
        is_interlaced = bool(decoded.interlaced_frame) and self._may_have_fields
        return is_interlaced and min(decoded.width, decoded.height) >= MIN_YADIF_SIDE

    def plan(self, decoded: VideoFrame) -> RenderPlan:
        layout = self.note_frame(decoded)
        colors = decoded.format.name, decoded.colorspace, decoded.color_primaries, decoded.color_trc
        properties = decoded.width, decoded.height, decoded.interlaced_frame, colors, layout
        if self._latest is None or self._latest[0] != properties:
            self._latest = properties, self._create_plan(decoded, layout)
            self.corrections.update(self._list_corrections(self._latest[1], layout))
        return self._latest[1]

    def _list_corrections(self, plan: RenderPlan, layout: DisplayLayout) -> list[str]:
        """Return the settings that a plan may follow. Turning any other correction off gives the same pixels."""
        is_applied = {
            "as_stored": plan.has_draft or (self._options.one_view and layout.stereo is not None),
            "colours": plan.matrix != BT601 or (self._options.as_stored and self._options.colours == "tagged"),
            "container_crop": self._margins != NO_MARGINS,
            "deinterlace": plan.deinterlaces,
            "square_pixels": plan.size is not None,
            "tone_map": plan.maps_tones,
        }
        return [name for name, value in is_applied.items() if value]

    def _create_plan(self, decoded: VideoFrame, layout: DisplayLayout) -> RenderPlan:
        margins = self._margins
        if self._options.one_view and layout.stereo is not None:
            margins = layout.stereo.hide_right_view(margins, decoded.width, decoded.height)
        tags = self._stream_tags  # the container's, which apply if the bitstream has none
        if decoded.color_trc != UNSPECIFIED:
            tags = ColorTags(decoded.color_primaries, decoded.color_trc)
        maps_tones = self._options.tone_map is not None and tags.transfer in HDR_TRANSFERS
        size = self._choose_size(decoded, margins, is_transposed=layout.orientation[0])
        # Drafts change the values slightly, so they are not for options that reproduce other extractions.
        allows_draft = not self._options.as_stored and self._options.shorter_side is None
        return RenderPlan(
            deinterlaces=self.needs_deinterlacing(decoded),
            margins=margins,
            size=size,
            matrix=self._choose_matrix(decoded, maps_tones=maps_tones),
            tags=tags,
            maps_tones=maps_tones,
            orientation=layout.orientation,
            has_draft=allows_draft and (maps_tones or size is not None),
        )

    def _choose_matrix(self, decoded: VideoFrame, *, maps_tones: bool) -> str:
        if maps_tones:
            return COLOR_MATRICES.get(int(decoded.colorspace), "bt2020")
        if _follows_matrix_tag(self._options) and (decoded.format.name == CUDA_FORMAT or has_chroma(decoded.format)):
            return COLOR_MATRICES.get(int(decoded.colorspace), BT601)
        return BT601

    def _choose_size(self, decoded: VideoFrame, margins: Margins, *, is_transposed: bool) -> Size | None:
        aspect = self._pixel_aspect
        # A broadcast may switch from 1440×1080 to 1920×1080, and so from wide pixels to square ones.
        if self._follows_frame_aspect and (decoded.width, decoded.height) != self._declared_size:
            aspect = self._choose_pixel_aspect(measure_pixel_aspect(frame_to_cpu(decoded), self._location))
        shorter_side = self._options.shorter_side
        if aspect == 1 and shorter_side is None:
            return None
        width, height = get_cropped_size(decoded, margins)
        if is_transposed:  # only the displayed width changes
            height = stretch_width(height, 1 / aspect)
        else:
            width = stretch_width(width, aspect)
        if shorter_side is None:
            return width, height
        return _size_with_shorter_side(width, height, shorter_side, round_to_nearest=self._options.through_jpeg)

    def _choose_pixel_aspect(self, declared: Fraction) -> Fraction:
        aspect = choose_pixel_aspect(declared, square_pixels=self._options.square_pixels)
        if not Fraction(1, MAX_PIXEL_ASPECT) <= aspect <= MAX_PIXEL_ASPECT:
            raise MediaError(
                f"{self._location}: the file declares a pixel aspect ratio of "
                f"{aspect.numerator}:{aspect.denominator}, expected at most {MAX_PIXEL_ASPECT}:1",
                hints=[Hint("{square_pixels} ignores it", square_pixels=False)],
            )
        return aspect


def plan_draft(plan: RenderPlan, size: Size, final_shape: tuple[int, int]) -> RenderPlan | None:
    """Return the plan for a frame that is resized afterward, or None if a draft would save nothing.

    Args:
        size: The size that `plan` gives the frame, before rotation.
        final_shape: The height and width to which the displayed frame is resized.
    """
    is_transposed, _ = plan.orientation
    final_width, final_height = final_shape if is_transposed else final_shape[::-1]
    width, height = min(size[0], DRAFT_SCALE * final_width), min(size[1], DRAFT_SCALE * final_height)
    area = width * height / (size[0] * size[1])
    if area == 1 or (area > MAX_SDR_DRAFT_AREA and not plan.maps_tones):
        return None
    return plan._replace(size=(width, height), has_draft=False, is_draft=True)


def get_cropped_size(decoded: VideoFrame, margins: Margins) -> Size:
    return decoded.width - margins.left - margins.right, decoded.height - margins.top - margins.bottom


def get_pixel_aspect(stream: VideoStream) -> Fraction:
    """Return the pixel aspect ratio. As in FFmpeg, the container's ratio takes precedence over the codec's ratio."""
    return ratio_to_fraction(stream.sample_aspect_ratio or stream.codec_context.sample_aspect_ratio or 1)


def choose_pixel_aspect(declared: Fraction, *, square_pixels: bool | Literal["auto"]) -> Fraction:
    """Return the ratio that the setting `square_pixels` corrects: the declared one, or 1."""
    if square_pixels == "auto":
        square_pixels = abs(declared - 1) > NEARLY_SQUARE_TOLERANCE
    return declared if square_pixels else Fraction(1)


def stretch_width(width: int, aspect: Fraction) -> int:
    """Return the width with square pixels, rounded as by FFmpeg's `scale=iw*sar:ih`."""
    return int(width * (aspect.numerator / aspect.denominator)) or width


def has_chroma(format: VideoFormat | None) -> bool:
    return format is not None and not format.is_rgb and len(format.components) >= 3


def _follows_matrix_tag(options: ReadOptions) -> bool:
    """Resizing as ffmpeg does implies its colors, unless it imitates frames that were saved as JPEG files."""
    return options.colours == "tagged" or (options.shorter_side is not None and not options.through_jpeg)


def _size_with_shorter_side(width: int, height: int, side: int, *, round_to_nearest: bool) -> Size:
    """Return the size with the same aspect ratio whose shorter side is `side` pixels.

    The longer side is rounded down by default. `round_to_nearest` matches FFmpeg's `scale=-1:side` instead.
    """
    shorter, longer = sorted((width, height))
    longer = (side * longer + (shorter // 2 if round_to_nearest else 0)) // shorter
    return (side, longer) if width <= height else (longer, side)
