"""Decides which steps turn a decoded frame into the displayed frame. `FrameConverter` carries them out, in this order:

deinterlace → crop (container, stereo view) → resize and convert to RGB → tone-map → composite → rotate
"""

from fractions import Fraction
from typing import TYPE_CHECKING, NamedTuple

from av.video.frame import VideoFrame

from ...errors import MediaError
from ...messages import Hint
from ..checks.unsupported_colors import IPT_PROFILES_BY_CODEC, refuse_dolby_vision
from ..containers.container import Container
from ..containers.ffmpeg_calls import ratio_to_fraction
from ..source import ReadOptions
from .color_tags import ColorTags
from .container_crop import NO_MARGINS, Margins, find_container_crop
from .frame_filters import FieldOrder, measure_pixel_aspect
from .frame_shapes import PixelShape, correct_field, correct_stereo_view
from .gpu_frames import CUDA_FORMAT, frame_to_cpu
from .scaler_tags import UNSPECIFIED, has_chroma
from .side_data import UPRIGHT, DisplayLayout, Orientation, has_ipt_colors, read_display_layout

if TYPE_CHECKING:
    from av.video.stream import VideoStream

Size = tuple[int, int]  # width, height

# FFmpeg's YCbCr → RGB matrices by their ITU-T H.273 code. FFmpeg uses BT.601 for any other code, or none.
COLOR_MATRICES = {1: "bt709", 4: "fcc", 7: "smpte240m", 9: "bt2020", 10: "bt2020"}
BT601 = "bt601"
MAX_PIXEL_ASPECT = 32  # a more extreme pixel aspect ratio, in either direction, is an error in the header
# Resizing with ffmpeg leaves ratios such as 1280:1281 in many datasets, to make up for a rounded size.
NEARLY_SQUARE_TOLERANCE = Fraction(3, 100)
MAX_ASPECT_ROUNDING = Fraction(1, 100)  # Matroska stores a display size in whole pixels
CODECS_WITH_FRAME_ASPECT = {"dvvideo", "h264", "hevc", "mpeg1video", "mpeg2video", "mpeg4", "vc1", "vvc"}
# Their frames outrank the container, which also declares two fields for the progressive frames of soft telecine.
CODECS_WITH_FIELD_FLAGS = {"h264", "hevc", "mpeg1video", "mpeg2video", "mpeg4", "vc1", "vvc"}
FIELD_ORDERS: dict[int, FieldOrder] = {2: "tff", 3: "bff", 4: "tff", 5: "bff"}  # by AVFieldOrder, as FFmpeg writes it
ADAM7_CODECS = ("png", "apng")  # FFmpeg flags these as interlaced if their pixels are stored from coarse to fine
MIN_YADIF_SIDE = 6  # the filter needs three rows and columns in each plane
DRAFT_SCALE = 2  # a draft's size over its final size, so that the model's own filter sets the sharpness
MAX_SDR_DRAFT_AREA = 1 / 2  # of the displayed frame; a larger draft takes FFmpeg as long as stretching the frame


class RenderPlan(NamedTuple):
    """The steps for one frame. Equal plans give the same pixels."""

    field_order: FieldOrder | None = None  # replaces the decoder's flag
    deinterlaces: bool = False
    margins: Margins = NO_MARGINS
    size: Size | None = None  # to resize to, before rotation
    pixel_aspect: Fraction = Fraction(1)  # of the stored pixels, whether or not `size` makes them square
    matrix: str = BT601
    tags: ColorTags = ColorTags()
    maps_tones: bool = False  # also for SDR with wide primaries
    orientation: Orientation = UPRIGHT
    has_draft: bool = False  # see `Frame.draft`
    is_draft: bool = False


class RenderPlanner:
    """Plans the frames of one pass over a stream. Raises MediaError if their shape or their colors are unusable."""

    def __init__(self, container: Container, stream: VideoStream, options: ReadOptions) -> None:
        context = stream.codec_context
        self._location = container.location
        self._warnings = container.warnings
        self._options = options
        self._codec: str = context.codec.canonical_name
        self._stream_tags = ColorTags(context.color_primaries, context.color_trc)
        self._margins = find_container_crop(container, stream) if options.container_crop else NO_MARGINS
        self._declared_order = find_declared_field_order(stream) if options.deinterlace else None
        self._declared_aspect = self._aspect = get_pixel_aspect(stream)
        self._choose_pixel_aspect(self._aspect)
        self._codec_aspect = ratio_to_fraction(context.sample_aspect_ratio or 1)
        # A container's own ratio holds for all frames, unless it is only the codec's ratio, rounded.
        is_overridden = abs(self._declared_aspect / self._codec_aspect - 1) > MAX_ASPECT_ROUNDING
        self._follows_frame_aspect = bool(options.square_pixels) and not is_overridden
        self._is_broadcast = container.has_discontinuous_clock
        self._size: Size = context.width, context.height  # of the latest frame
        self._layout: DisplayLayout | None = None
        self._rotation = 0  # of the frame that `_layout` was read from
        self.corrections = set[str]()  # the settings that have changed any plan so far
        self._has_seen_frame = self._has_seen_keyframe = False
        self._latest: tuple[object, RenderPlan] | None = None  # a frame's properties, and the plan for them

    def use_layout_of(self, decoded: VideoFrame) -> None:
        """Take the layout from this frame, for a decoder whose frames lack the container's side data."""
        self._layout = read_display_layout(decoded)
        self._has_seen_keyframe = True

    def note_frame(self, decoded: VideoFrame) -> DisplayLayout:
        """Update the layout. A pass that does not plan all of its frames must call this for the others."""
        starts_sequence = bool(decoded.key_frame) or not self._has_seen_frame
        self._has_seen_frame = True
        if starts_sequence and self._codec in IPT_PROFILES_BY_CODEC and has_ipt_colors(decoded):
            refuse_dolby_vision(IPT_PROFILES_BY_CODEC[self._codec], self._location, self._warnings, self._options)
        if self._follows_frame_aspect and (starts_sequence or (decoded.width, decoded.height) != self._size):
            self._update_aspect(decoded, starts_sequence=starts_sequence)
        is_first_keyframe = not self._has_seen_keyframe and bool(decoded.key_frame)
        if self._layout is None or is_first_keyframe or decoded.rotation != self._rotation:
            layout = read_display_layout(decoded)
            if layout.stereo is None and self._layout is not None:
                layout = layout._replace(stereo=self._layout.stereo)
            self._layout = layout
            self._rotation = decoded.rotation
            self._has_seen_keyframe |= is_first_keyframe
        return self._layout

    def _update_aspect(self, decoded: VideoFrame, *, starts_sequence: bool) -> None:
        """Follow a broadcast that switches between 4:3 and 16:9, or from 1440×1080 to 1920×1080."""
        size = decoded.width, decoded.height
        may_change = starts_sequence and self._codec in CODECS_WITH_FRAME_ASPECT
        if decoded.format.name == CUDA_FORMAT and not self._is_broadcast:
            may_change = False  # measuring would copy every keyframe from the GPU
        if may_change or size != self._size:
            self._size = size
            measured = measure_pixel_aspect(frame_to_cpu(decoded))
            is_as_declared = abs(measured - self._codec_aspect) * decoded.width <= 1
            self._aspect = self._declared_aspect if is_as_declared else measured

    def needs_deinterlacing(self, decoded: VideoFrame) -> bool:
        if self._is_single_field(decoded):
            return False
        if self._options.deinterlace != "auto":
            return self._options.deinterlace
        is_flagged = bool(decoded.interlaced_frame) and self._codec not in ADAM7_CODECS
        is_interlaced = is_flagged or self._declared_order is not None
        return is_interlaced and min(decoded.width, decoded.height) >= MIN_YADIF_SIDE

    def _is_single_field(self, decoded: VideoFrame) -> bool:
        """HEVC codes each field as an image of half the height, and FFmpeg returns these as frames."""
        return self._codec == "hevc" and bool(self._options.deinterlace) and bool(decoded.interlaced_frame)

    def plan(self, decoded: VideoFrame) -> RenderPlan:
        layout = self.note_frame(decoded)
        colors = decoded.format.name, decoded.colorspace, decoded.color_primaries, decoded.color_trc
        properties = decoded.width, decoded.height, self._aspect, decoded.interlaced_frame, colors, layout
        if self._latest is None or self._latest[0] != properties:
            self._latest = properties, self._create_plan(decoded, layout)
            self.corrections.update(self._list_corrections(self._latest[1], layout))
        return self._latest[1]

    def _list_corrections(self, plan: RenderPlan, layout: DisplayLayout) -> list[str]:
        """Return the settings that a plan may follow. Turning any other correction off gives the same pixels."""
        follows_color_tags = plan.matrix != BT601 or (plan.maps_tones and not plan.tags.is_hdr)
        is_applied = {
            "as_stored": plan.has_draft or (self._options.one_view and layout.stereo is not None),
            "colours": follows_color_tags or (self._options.as_stored and self._options.colours == "tagged"),
            "container_crop": self._margins != NO_MARGINS,
            "deinterlace": plan.deinterlaces or plan.field_order is not None,
            "square_pixels": plan.size is not None,
            "tone_map": plan.maps_tones,
        }
        return [name for name, value in is_applied.items() if value]

    def _create_plan(self, decoded: VideoFrame, layout: DisplayLayout) -> RenderPlan:
        options = self._options
        margins = self._margins
        if options.one_view and layout.stereo is not None:
            margins = layout.stereo.hide_right_view(margins, decoded.width, decoded.height)
        tags = self._stream_tags  # the container's, which apply if the bitstream has none
        if decoded.color_trc != UNSPECIFIED:
            tags = ColorTags(decoded.color_primaries, decoded.color_trc)
        converts_primaries = tags.is_wide_sdr and options.colours == "tagged"
        maps_tones = options.tone_map is not None and (tags.is_hdr or converts_primaries)
        cropped_size = get_cropped_size(decoded, margins)
        pixels = self._choose_pixel_shape(decoded, layout, cropped_size)
        size = self._choose_size(cropped_size, pixels, is_transposed=layout.orientation[0])
        # Drafts change the values slightly, so they are not for options that reproduce other extractions.
        allows_draft = not options.as_stored and options.shorter_side is None
        return RenderPlan(
            field_order=self._choose_field_order(decoded),
            deinterlaces=self.needs_deinterlacing(decoded),
            margins=margins,
            size=size,
            pixel_aspect=pixels.overall_aspect,
            matrix=self._choose_matrix(decoded, is_tone_mapped_hdr=maps_tones and tags.is_hdr),
            tags=tags,
            maps_tones=maps_tones,
            orientation=layout.orientation,
            has_draft=allows_draft and (maps_tones or size is not None),
        )

    def _choose_field_order(self, decoded: VideoFrame) -> FieldOrder | None:
        if self._is_single_field(decoded):
            return "prog"
        return None if decoded.interlaced_frame else self._declared_order

    def _choose_matrix(self, decoded: VideoFrame, *, is_tone_mapped_hdr: bool) -> str:
        if is_tone_mapped_hdr:
            return COLOR_MATRICES.get(int(decoded.colorspace), "bt2020")
        if follows_matrix_tag(self._options) and (decoded.format.name == CUDA_FORMAT or has_chroma(decoded.format)):
            return COLOR_MATRICES.get(int(decoded.colorspace), BT601)
        return BT601

    def _choose_pixel_shape(self, decoded: VideoFrame, layout: DisplayLayout, size: Size) -> PixelShape:
        pixels = PixelShape(self._aspect)
        if not self._options.square_pixels:
            return pixels
        if self._is_single_field(decoded):
            pixels = correct_field(self._aspect)
        if self._options.one_view and layout.stereo is not None and not layout.is_spherical:
            pixels = correct_stereo_view(pixels, *size)
        return pixels

    def _choose_size(self, size: Size, pixels: PixelShape, *, is_transposed: bool) -> Size | None:
        aspect = self._choose_pixel_aspect(pixels.aspect)
        shorter_side = self._options.shorter_side
        if aspect == pixels.height_scale == 1 and shorter_side is None:
            return None
        width, height = size[0], size[1] * pixels.height_scale
        if is_transposed:  # only the displayed width changes
            height = stretch_width(height, 1 / aspect)
        else:
            width = stretch_width(width, aspect)
        if shorter_side is None:
            return width, height
        return _size_with_shorter_side(width, height, shorter_side, round_to_nearest=self._options.through_jpeg)

    def _choose_pixel_aspect(self, declared: Fraction) -> Fraction:
        """Return the ratio that the setting `square_pixels` corrects: the declared one, or 1."""
        corrects = self._options.square_pixels
        if corrects == "auto":
            corrects = abs(declared - 1) > NEARLY_SQUARE_TOLERANCE
        if corrects and not Fraction(1, MAX_PIXEL_ASPECT) <= declared <= MAX_PIXEL_ASPECT:
            raise MediaError(
                f"{self._location}: the file declares a pixel aspect ratio of "
                f"{declared.numerator}:{declared.denominator}, expected at most {MAX_PIXEL_ASPECT}:1",
                hints=[Hint("{square_pixels} ignores it", square_pixels=False)],
            )
        return declared if corrects else Fraction(1)


def find_declared_field_order(stream: VideoStream) -> FieldOrder | None:
    """Return the container's field order, for a codec whose frames cannot declare their own."""
    context = stream.codec_context
    if context.codec.canonical_name in CODECS_WITH_FIELD_FLAGS:
        return None
    return FIELD_ORDERS.get(context.field_order)


def plan_draft(plan: RenderPlan, size: Size, stored_size: Size, final_shape: tuple[int, int]) -> RenderPlan | None:
    """Return the plan for a frame that is resized afterward, or None if a draft would gain nothing.

    Args:
        size: The size that `plan` gives the frame, before rotation.
        stored_size: The frame's size before that.
        final_shape: The height and width to which the displayed frame is resized.
    """
    is_transposed, _ = plan.orientation
    final_width, final_height = final_shape if is_transposed else final_shape[::-1]
    width = _choose_draft_side(size[0], stored_size[0], final_width)
    height = _choose_draft_side(size[1], stored_size[1], final_height)
    keeps_detail = width > size[0] or height > size[1]
    area = width * height / (size[0] * size[1])
    if not keeps_detail and (area == 1 or (area > MAX_SDR_DRAFT_AREA and not plan.maps_tones)):
        return None
    return plan._replace(size=(width, height), has_draft=False, is_draft=True)


def _choose_draft_side(displayed: int, stored: int, final: int) -> int:
    """If narrow pixels shrink a side that is then enlarged again, it is not shrunk in the first place."""
    return min(max(displayed, stored) if displayed < final else displayed, DRAFT_SCALE * final)


def get_cropped_size(decoded: VideoFrame, margins: Margins) -> Size:
    return decoded.width - margins.left - margins.right, decoded.height - margins.top - margins.bottom


def get_pixel_aspect(stream: VideoStream) -> Fraction:
    """Return the pixel aspect ratio. As in FFmpeg, the container's ratio takes precedence over the codec's ratio."""
    return ratio_to_fraction(stream.sample_aspect_ratio or stream.codec_context.sample_aspect_ratio or 1)


def stretch_width(width: int, aspect: Fraction) -> int:
    """Return the width with square pixels, rounded as by FFmpeg's `scale=iw*sar:ih`."""
    return int(width * (aspect.numerator / aspect.denominator)) or width


def follows_matrix_tag(options: ReadOptions) -> bool:
    """Resizing as ffmpeg does implies its colors, unless it imitates frames that were saved as JPEG files."""
    return options.colours == "tagged" or (options.shorter_side is not None and not options.through_jpeg)


def _size_with_shorter_side(width: int, height: int, side: int, *, round_to_nearest: bool) -> Size:
    """Return the size with the same aspect ratio whose shorter side is `side` pixels.

    The longer side is rounded down by default. `round_to_nearest` matches FFmpeg's `scale=-1:side` instead.
    """
    shorter, longer = sorted((width, height))
    longer = (side * longer + (shorter // 2 if round_to_nearest else 0)) // shorter
    return (side, longer) if width <= height else (longer, side)
