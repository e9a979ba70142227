"""`SharedValues`: the type of `settings.shared`."""

from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from .model_kwargs import ModelKwargs
from .validation import Switch


@dataclass(frozen=True, kw_only=True)
class SharedValues:
    """The value of every shared setting for one feature. The settings classes declare their defaults and their help.

    A type covers the values that built-in families add, such as `frame_step="auto"`.
    """

    # The model
    weights: Path | dict[str, Path] | None
    weights_key: str | None
    weights_by_order: bool
    model_kwargs: ModelKwargs | None

    # Which output is saved, and how
    pool: str | None
    layer: int | None
    layers: tuple[int, ...] | Literal["all"] | None
    modules: tuple[str, ...] | None
    token_grid: int | None
    normalize: bool
    dtype: Literal["float32", "float16", "int8"]

    # Which frames are sampled
    extraction_fps: float | None
    extraction_total: int | None
    frame_step: int | Literal["auto"] | None
    sampling: Literal["middle", "first", "linspace"]
    keyframes: bool
    min_gap_seconds: float | None
    max_gap_seconds: float | None
    min_change: float | None

    # Time steps
    segments: str | None
    per: str | None
    every: str | None
    steps: int | None
    window: str | None
    anchor: Literal["start", "center", "end"]
    continuous: bool
    stack_size: int | None
    step_size: int | None
    tail: Literal["auto", "drop", "pad", "cycle"]
    first_clip: bool

    # Preprocessing
    box: tuple[int, ...] | None
    resize: str | None
    crop_size: int | None
    crops: int
    crop_rounding: Literal["even", "up"]
    pad_to_square: bool
    channel_order: Literal["rgb", "bgr"]
    mean: tuple[float, ...] | None
    std: tuple[float, ...] | None
    interpolation: str | None

    # Decoding
    as_stored: bool
    salvage: bool
    video_stream: str | None
    audio_stream: str | None
    channels: str
    square_pixels: Switch
    deinterlace: Switch
    gaps: Literal["skip", "hold", "fail"]
    colours: Literal["bt601", "tagged"]
    tone_map: str | None
    bit_depth: int | None
    background: str | None
    container_crop: Switch
    damaged: Literal["keep", "drop", "fail"]

    # Speed
    batch_size: int | None
    fast: bool
    runtime: Literal["auto", "torch", "compile", "openvino"]
    precision: Literal["fp32", "bf16", "fp16"]
    tf32: bool
    decoder: Literal["cpu", "nvdec"]
