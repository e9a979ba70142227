"""Settings shared by frame, clip and optical flow features."""

import dataclasses
import re
from contextlib import suppress
from typing import Any, Literal

from ..errors import SettingsError, short_repr
from ..messages import Hint, Message, Setting, either
from .feature_settings import FeatureSettings, OutputSettings, check_stream_selector, processing_setting, setting
from .player_defaults import AUTO
from .shared import Effect, Group, get_shared, is_set, is_shared, shared_settings
from .validation import (
    EXTRACTION_TOTAL_BOUNDS,
    FPS_BOUNDS,
    STACK_SIZE_BOUNDS,
    STEP_SIZE_BOUNDS,
    Bounds,
    Switch,
)

MAX_NORMALIZATION = 10  # a larger mean or std was meant for pixels up to 255
MAX_SMALL_CLIP_FRAMES = 64
DEFAULT_MIN_GAP_SECONDS = 1.0
DEFAULT_MAX_GAP_SECONDS = 10.0

Interpolation = Literal[
    "nearest",
    "bilinear",
    "bicubic",
    "lanczos",
    "box",
    "hamming",
    "torch-nearest",
    "torch-nearest-exact",
    "torch-bilinear",
    "torch-bicubic",
    "torch-area",
    "torch-bilinear-antialias",
    "torch-bicubic-antialias",
    "torchvision-bilinear",
    "torchvision-bicubic",
    "opencv-nearest",
    "opencv-linear",
    "opencv-cubic",
    "opencv-area",
    "opencv-lanczos4",
]


@shared_settings
@dataclasses.dataclass(frozen=True, kw_only=True)
class VisualSettings(FeatureSettings):
    """Settings of all features that are computed from video frames."""

    extraction_fps: float | None = setting(
        None,
        "Frames sampled per second, exactly as by FFmpeg's fps filter.  [default: every frame]",
        group=Group.RATE,
        metavar="FPS",
        changes_model=False,
        bounds=FPS_BOUNDS,
    )
    frame_step: int | None = processing_setting(
        None,
        Message("Sample every Nth frame (0, N, 2N and so on) instead of using {extraction_fps}."),
        group=Group.FRAMES,
        metavar="N",
        bounds=STEP_SIZE_BOUNDS,
    )
    sampling: Literal["middle", "first", "linspace"] = processing_setting(
        "middle",
        Message(
            "How frames are sampled with {extraction_fps}, {extraction_total} or a clip's {window}: take the middle "
            "or the first frame of each sampling interval, or space the samples evenly from the first frame to the "
            "last (linspace)."
        ),
        group=Group.FRAMES,
    )
    pad_to_square: bool = processing_setting(
        False, "Before preprocessing, center each frame on a black square.", group=Group.PIXELS
    )
    channel_order: Literal["rgb", "bgr"] = processing_setting(
        "rgb",
        Message(
            "Before preprocessing, reverse each frame's channels (bgr), for a model that was trained on OpenCV's "
            "frames. {mean} and {std} are then in the order B,G,R."
        ),
        group=Group.PIXELS,
    )
    mean: tuple[float, ...] | None = processing_setting(
        None,
        "Mean to subtract from pixel values scaled to the range 0 to 1: one number, or one per channel.  [default: "
        "the model's]",
        group=Group.PIXELS,
        metavar="R,G,B",
    )
    std: tuple[float, ...] | None = processing_setting(
        None,
        "Standard deviation to divide the pixels by: one number, or one per channel.  [default: the model's]",
        group=Group.PIXELS,
        metavar="R,G,B",
    )
    interpolation: Interpolation | None = processing_setting(
        None,
        "Resize filter: nearest, bilinear, bicubic, lanczos, box or hamming from Pillow. Filters from other libraries "
        "have a prefix, as in torch-bilinear (F.interpolate), torchvision-bicubic or opencv-area.  [default: the "
        "model's]",
        group=Group.PIXELS,
        metavar="FILTER",
    )
    box: tuple[int, ...] | None = processing_setting(
        None,
        "Use only this region of the displayed frame: its left edge, top edge, width and height, in pixels.",
        group=Group.REGION,
        metavar="X,Y,W,H",
    )
    video_stream: str | None = setting(
        None,
        "Video stream to read: its index in ffprobe, or its language, such as eng.  [default: the stream marked as "
        "default, or else the stream with the highest resolution, as in ffmpeg]",
        group=Group.DECODING,
        effect=Effect.SOURCE,
        metavar="INDEX|LANGUAGE",
        changes_model=False,
    )
    square_pixels: Switch = processing_setting(
        "auto",
        "Rescale video with non-square pixels (as on DVDs) to its display width.  [default: if the sample aspect ratio "
        "is more than 3% from 1]",
        group=Group.DECODING,
    )
    deinterlace: Switch = processing_setting(
        "auto",
        "Deinterlace every frame with FFmpeg's yadif filter. The number of frames does not change.  [default: only "
        "frames that are flagged as interlaced]",
        group=Group.DECODING,
    )
    gaps: Literal["skip", "hold", "fail"] = processing_setting(
        "skip",
        "How to handle forward jumps in timestamps, as in transport streams and salvaged files: skip (no features for "
        "the gap), hold (repeat the previous frame, like FFmpeg's fps filter) or fail.",
        group=Group.DECODING,
    )
    colours: Literal["bt601", "tagged"] = processing_setting(
        "tagged",
        "Matrix for YUV to RGB conversion: tagged uses the matrix declared in the file, as players and ffmpeg do; "
        "bt601 uses BT.601 for every video. The results differ for most HD videos, which are tagged BT.709.",
        group=Group.DECODING,
    )
    tone_map: Literal["auto", "mobius", "hable"] | None = processing_setting(
        "auto",
        Message(
            "How to convert HDR frames (HLG, PQ) to SDR: mobius keeps midtones and compresses highlights; hable is "
            "darker, with more highlight detail; null reads HDR as SDR, which looks washed out. auto is mobius, or "
            "null with {as_stored}."
        ),
        group=Group.RENDERING,
    )
    bit_depth: int | None = processing_setting(
        None,
        "Significant bits in 16-bit frames, such as 12 for a camera whose maximum value is 4095. Other frames are not "
        "affected.  [default: all 16]",
        group=Group.RENDERING,
        metavar="BITS",
        bounds=Bounds(8, 16, "it applies to 16-bit samples, and models take 8 bits"),
    )
    background: str | None = processing_setting(
        "auto",
        Message(
            "Color behind transparent pixels: a CSS name such as white, or #rrggbb; null ignores the alpha channel. "
            "auto is middle gray, or null with {as_stored}."
        ),
        group=Group.RENDERING,
        metavar="COLOR",
    )
    container_crop: Switch = processing_setting(
        "auto",
        Message(
            "Apply the crop that the container declares: the clean aperture of MP4, MOV, HEIC and AVIF, or Matroska's "
            "PixelCrop.  [default: on, unless {as_stored} is given]"
        ),
        group=Group.RENDERING,
    )
    damaged: Literal["keep", "drop", "fail"] = processing_setting(
        "keep",
        "How to handle frames that the decoder flags as corrupt, as after packet loss: keep (with a warning), drop "
        "(use the previous frame instead) or fail. fail also refuses packets that cannot be decoded.",
        group=Group.DECODING,
    )
    decoder: Literal["cpu", "nvdec"] = processing_setting(
        "cpu",
        Message(
            "Video decoder: cpu, or nvdec on the NVIDIA GPU that runs the model. Results are identical, except that "
            "nvdec conceals bitstream errors differently and without a warning. Decoding falls back to the CPU for "
            "unsupported formats, and with {damaged} or fail.",
            damaged="drop",
        ),
        group=Group.SPEED,
    )

    def __post_init__(self) -> None:
        super().__post_init__()
        check_stream_selector(self, "video_stream")
        if is_shared(self, "background") and self.background is not None and self.background != AUTO:
            check_background(self.background)
        if is_set(self, "box"):
            _check_box(get_shared(self, "box"))
        for name in ("mean", "std"):
            if is_set(self, name):
                object.__setattr__(self, name, _to_channel_values(name, getattr(self, name)))


def _to_channel_values(name: str, values: tuple[float, ...]) -> tuple[float, ...]:
    """Return `mean` or `std` with one value per channel, or raise SettingsError."""
    if len(values) not in (1, 3):
        raise SettingsError(
            Message("{} must be one number, or three for RGB, got {}", Setting(name), short_repr(values))
        )
    if name == "std" and min(values) <= 0:
        raise SettingsError(Message("{std} must be greater than 0, got {}", short_repr(values)))
    if max(map(abs, values)) > MAX_NORMALIZATION:
        cause = Message("{} is for pixels from 0 to 1, got {}", Setting(name), short_repr(values))
        raise SettingsError(cause, hints=["divide the values by 255"])
    return values * 3 if len(values) == 1 else values


def _check_box(box: tuple[int, ...]) -> None:
    if len(box) != 4 or min(box[:2]) < 0 or min(box[2:]) < 1:
        expected = "X,Y,W,H in pixels, with X and Y at least 0, and W and H at least 1"
        raise SettingsError(Message("{box} must be {}, got {}", expected, short_repr(box)))


def check_background(color: str) -> None:
    from PIL import ImageColor

    with suppress(ValueError):
        channels = ImageColor.getrgb(color)
        if len(channels) == 3 and max(channels) <= 255:
            return
    raise SettingsError(
        Message("{background} must be an opaque color, such as white or '#808080', got {}", short_repr(color))
    )


@shared_settings
@dataclasses.dataclass(frozen=True, kw_only=True)
class CropSettings(VisualSettings):
    """Adds `crops`, for multi-crop extraction. Combine it with `FrameSettings` or `ClipSettings`."""

    crops: Literal[1, 2, 3, 5, 6, 10] = processing_setting(
        1,
        "Crops per frame: 1 (center), 3 (center and both ends of the longer side) or 5 (corners and center); 2, 6 and "
        "10 add their horizontal flips. With several crops, features have the shape (N, crops, …).",
        group=Group.SIZE,
        bounds=Bounds(1, 10, "four corners and the center, and their flips"),
    )


def parse_resize(resize: str | None) -> tuple[int, ...]:
    """Return the setting `resize` as (height, width) or (shorter side,), or () for the model's own.

    Raises SettingsError.
    """
    if resize is None or resize == AUTO:
        return ()
    if not re.fullmatch(r"[1-9]\d{0,3}(x[1-9]\d{0,3})?", resize):
        raise SettingsError(
            Message(
                "{resize} must be a side, such as 256, or a width and height, such as 340x256, got {}",
                short_repr(resize),
            )
        )
    return tuple(int(side) for side in reversed(resize.split("x")))


@shared_settings
@dataclasses.dataclass(frozen=True, kw_only=True)
class ResizeSettings(CropSettings):
    """Adds `resize` and `crop_size`, which override the sizes of the model's own preprocessing, and `crops`."""

    resize: str | None = processing_setting(
        None,
        "Frame size before cropping: 256 resizes the shorter side; 340x256 sets width and height, ignoring the aspect "
        "ratio.  [default: the model's original preprocessing]",
        group=Group.SIZE,
        metavar="SIDE|WIDTHxHEIGHT",
    )
    crop_size: int | None = setting(
        None,
        Message(
            "Side of the square crop that is fed to the model, in pixels. Unless {resize} is given, frames are "
            "resized to at least this size.  [default: the model's training resolution]"
        ),
        group=Group.SIZE,
        metavar="PIXELS",
        bounds=Bounds(1, 8192, "8K video is 7680 pixels wide"),
    )

    def __post_init__(self) -> None:
        super().__post_init__()
        parse_resize(self.resize)
        if self.resize == AUTO:  # the model's own size, which is the default
            object.__setattr__(self, "resize", self.__dataclass_fields__["resize"].default)

    @property
    def resized(self) -> tuple[int, ...]:
        """`resize` as (height, width) or (shorter side,). Empty if it is not set."""
        return parse_resize(self.resize)


def check_crop_size(settings: FeatureSettings, feature: str, side: int, *, is_fixed: bool = False) -> None:
    """Raise SettingsError if `crop_size` is below `side` or, with `is_fixed`, differs from `side`."""
    crop_size = get_shared(settings, "crop_size") or side
    if is_fixed and crop_size != side:
        reason = f"it has position embeddings for {side} pixels"
    elif crop_size < side:
        reason = f"its pooling layers need at least {side} pixels"
    else:
        return
    raise SettingsError(Message("{} cannot take {crop_size}: {}", feature, reason, crop_size=crop_size))


def check_covers(resize: tuple[int, ...], crop: tuple[int, ...]) -> None:
    """Check that a crop fits into the resized frame.

    Args:
        resize: The frame size, as (height, width) or (shorter side,).
        crop: The crop size, as (height, width).

    Raises:
        SettingsError: The crop is larger than the resized frame.
    """
    if len(resize) == 2:
        covers = resize[0] >= crop[0] and resize[1] >= crop[1]
        suggested_size = f"{max(resize[1], crop[1])}x{max(resize[0], crop[0])}"
    else:
        covers = resize[0] >= min(crop)
        suggested_size = str(max(crop))
    if not covers:
        size = "x".join(map(str, reversed(resize)))
        raise SettingsError(
            Message("{resize}: smaller than the crop of {}x{} pixels", crop[1], crop[0], resize=size),
            hints=[
                either(
                    Hint("give a larger size, such as {resize}", resize=suggested_size),
                    Hint("the {crop_size} that the model was trained with"),
                )
            ],
        )


@shared_settings
@dataclasses.dataclass(frozen=True, kw_only=True)
class FrameSettings(VisualSettings, OutputSettings):
    """Settings of per-frame features and optical flow."""

    extraction_total: int | None = setting(
        None,
        "Number of frames to sample, evenly spaced over the video.",
        group=Group.RATE,
        metavar="N",
        changes_model=False,
        bounds=EXTRACTION_TOTAL_BOUNDS,
    )
    keyframes: bool = processing_setting(
        False,
        Message(
            "Decode only keyframes. Each embedding covers the time until the next selected frame. With "
            "{extraction_fps}, select at most that many frames per second."
        ),
        group=Group.SKIPPING,
    )
    min_gap_seconds: float | None = processing_setting(
        None,
        Message(
            "With {keyframes}: skip a keyframe that is closer than this to the last selected frame. With "
            "{extraction_fps}, this gap is at least 1/FPS seconds.  [default: 1/FPS if {extraction_fps} is given; "
            "otherwise 1 or half of {max_gap_seconds}, whichever is smaller]"
        ),
        group=Group.SKIPPING,
        metavar="SECONDS",
        bounds=Bounds(0, 1_000_000, "that is one frame in eleven days"),
    )
    max_gap_seconds: float | None = processing_setting(
        None,
        Message(
            "With {keyframes}: sample extra frames where keyframes are further apart than this.  [default: 10 or "
            "twice {min_gap_seconds}, whichever is larger]"
        ),
        group=Group.SKIPPING,
        metavar="SECONDS",
        bounds=Bounds(0.001, 2_000_000, "from one frame a millisecond to one in three weeks"),
    )
    min_change: float | None = processing_setting(
        None,
        "Skip frames that barely differ from the last embedded frame, and extend that embedding's time range instead. "
        "A frame is embedded if the mean brightness or color of any small region has changed by this fraction of the "
        "full range, or if any pixel has changed by ten times as much. A value of 0.04 suits most videos.",
        group=Group.SKIPPING,
        metavar="FRACTION",
        bounds=Bounds(0, 1, "it is a fraction of the range from black to white; try 0.04"),
    )

    def __post_init__(self) -> None:
        super().__post_init__()
        gaps = get_keyframe_gaps(self)
        if gaps is None:
            return
        # Store the effective gaps, so that the metadata is the same whether a default is passed or omitted.
        for name, seconds in zip(("min_gap_seconds", "max_gap_seconds"), gaps, strict=True):
            if is_shared(self, name):
                object.__setattr__(self, name, seconds)


def get_keyframe_gaps(settings: FeatureSettings) -> tuple[float, float] | None:
    """Return the minimum and maximum time between selected frames, in seconds, or None if `keyframes` is off.

    If only one gap is set, the other's default is adjusted so that the maximum is at least twice the minimum. Raises
    SettingsError if the user's maximum is below the minimum.
    """
    if not get_shared(settings, "keyframes"):
        return None
    min_gap = get_shared(settings, "min_gap_seconds")
    max_gap = get_shared(settings, "max_gap_seconds")
    min_gap_origin = Message("{min_gap_seconds}", min_gap_seconds=min_gap or 0)  # for the error message
    fps = getattr(settings, "extraction_fps", None)
    if fps is not None and 1 / fps > (min_gap or 0):  # frames cannot be closer than the sampling interval
        min_gap = 1 / fps
        min_gap_origin = Message("the {:g} s between frames at {extraction_fps}", 1 / fps, extraction_fps=fps)
    if min_gap is None:
        min_gap = min(DEFAULT_MIN_GAP_SECONDS, (max_gap or DEFAULT_MAX_GAP_SECONDS) / 2)
    if max_gap is None:
        max_gap = max(DEFAULT_MAX_GAP_SECONDS, 2 * min_gap)
    if max_gap < min_gap:
        raise SettingsError(
            Message("{max_gap_seconds} is less than {}", min_gap_origin, max_gap_seconds=max_gap),
            hints=["raise it or remove it"],
        )
    return float(min_gap), float(max_gap)


AUTO_TAIL_HELP = (
    "auto drops them unless they are over a fifth of the video, and then adds a clip that ends with it. auto also "
    "fills the clip of a video that is too short, as in the model's training."
)


def step_size_setting(default: int) -> Any:
    """Return the setting `step_size` of a family whose default stride is a fixed number."""
    return setting(
        default,
        Message("Stride between consecutive clips, in frames. If you change only {stack_size}, it is also the stride."),
        metavar="N",
    )


def auto_tail_setting() -> Any:
    """Return the setting `tail` of the built-in clip models."""
    return setting(
        AUTO,
        "Frames left over after the last full clip: drop them, or pad them to a full clip by repeating the last "
        f"frame. {AUTO_TAIL_HELP} An extra output array, padded_frames, counts the repeated frames in each clip.",
        group=Group.CLIPS,
        changes_model=False,
    )


@shared_settings
@dataclasses.dataclass(frozen=True, kw_only=True)
class ClipSettings(VisualSettings, OutputSettings):
    """Settings of clip features. Families redeclare `stack_size` and `step_size` with their own defaults."""

    stack_size: int | None = setting(
        None,
        "Frames per clip. Each clip yields one embedding.  [default: the model's training clip length]",
        group=Group.CLIPS,
        metavar="N",
        bounds=STACK_SIZE_BOUNDS,
    )
    step_size: int | None = setting(
        None,
        Message("Stride between consecutive clips, in frames.  [default: {stack_size}]"),
        group=Group.CLIPS,
        metavar="N",
        bounds=STEP_SIZE_BOUNDS,
    )
    tail: Literal["drop", "pad"] = setting(
        "drop",
        "Frames left over after the last full clip: drop them, or pad them to a full clip by repeating the last "
        "frame. If you choose pad, an extra output array, padded_frames, counts the repeated frames in each clip.",
        group=Group.CLIPS,
        effect=Effect.STEPS,
        changes_model=False,
    )
    extraction_total: int | None = processing_setting(
        None,
        Message(
            "Number of frames to sample, evenly spaced over the video or segment, instead of using a frame rate. Set "
            "it to the clip length to get exactly one clip (64 for slowfast; I3D with flow needs one more)."
        ),
        group=Group.RATE,
        metavar="N",
        bounds=EXTRACTION_TOTAL_BOUNDS,
    )
    first_clip: bool = processing_setting(
        False,
        "Extract only the first clip of each video, as for FVD. The rest of the video is not decoded.",
        group=Group.CLIPS,
    )

    def __post_init__(self) -> None:
        has_default_rate = self.extraction_fps == self.__dataclass_fields__["extraction_fps"].default
        if is_set(self, "extraction_total") and has_default_rate:
            object.__setattr__(self, "extraction_fps", None)  # the total replaces the family's default rate
        if is_set(self, "extraction_total") and get_shared(self, "tail") == AUTO:  # every video has that many frames
            object.__setattr__(self, "tail", "drop")
        super().__post_init__()


def has_clip_total(settings: Any) -> bool:
    """Return whether a settings object or class inherits `extraction_total` unchanged from `ClipSettings`."""
    declared = settings.__dataclass_fields__.get("extraction_total")
    return declared is ClipSettings.__dataclass_fields__["extraction_total"]


def has_enlarged_input(settings: FeatureSettings) -> bool:
    """Return whether long clips or another frame size may make a model need much more memory than by default."""
    is_long = isinstance(settings, ClipSettings) and (settings.stack_size or 0) > MAX_SMALL_CLIP_FRAMES
    is_resized = is_set(settings, "resize") and settings.shared.resize != getattr(type(settings), "resize", None)
    return is_long or is_resized
