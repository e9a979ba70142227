"""Typed access to the settings of any family, for code that does not know their class.

The two views differ if a plug-in uses one of our names for a setting of its own, such as `window="hann"`: `read_shared`
returns our default, and `read_raw` returns the plug-in's value. Neither stores anything on the settings object, whose
attributes are part of a model's digest.
"""

from __future__ import annotations

from dataclasses import dataclass, fields
from functools import lru_cache
from typing import Any, Literal

from .feature_settings import FeatureSettings, ModuleNames
from .model_kwargs import ModelKwargs
from .shared import get_shared, is_shared
from .visual_settings import Interpolation


@dataclass(frozen=True, kw_only=True)
class SharedSettings:
    """The values of shared settings. A setting that the family lacks, or has replaced with its own, has its default."""

    weights_key: str | None
    weights_by_order: bool
    model_kwargs: ModelKwargs | None
    modules: ModuleNames | None
    normalize: bool
    segments: str | None
    per: Literal["shot", "shot-middle", "sentence", "sentence-middle", "video"] | None
    every: str | None
    steps: int | None
    window: str | None
    anchor: Literal["start", "center", "end"]
    continuous: bool
    extraction_fps: float | None
    extraction_total: int | None
    frame_step: int | None
    sampling: Literal["middle", "first", "linspace"]
    keyframes: bool
    min_change: float | None
    stack_size: int | None
    step_size: int | None
    first_clip: bool
    box: tuple[int, ...] | None
    resize: str | None
    crop_size: int | None
    crop_rounding: Literal["even", "up"]
    pad_to_square: bool
    channel_order: Literal["rgb", "bgr"]
    mean: tuple[float, ...] | None
    std: tuple[float, ...] | None
    interpolation: Interpolation | None
    channels: Literal["mean", "left", "right", "loudest", "downmix"]
    salvage: bool


def read_shared(settings: FeatureSettings) -> SharedSettings:
    cls: type = type(settings)
    inherited, defaults = _split_shared_names(cls)
    return SharedSettings(**{name: getattr(settings, name) for name in inherited}, **defaults)


@lru_cache
def _split_shared_names(cls: type) -> tuple[list[str], dict[str, Any]]:
    """Return the shared settings that a class inherits, and the defaults of the others. Each video asks many times."""
    names = [field.name for field in fields(SharedSettings)]
    defaults = {name: get_shared(cls, name) for name in names if not is_shared(cls, name)}
    return [name for name in names if name not in defaults], defaults


@dataclass(frozen=True)
class RawSettings:
    """Settings that only some families have, whether this package or a plug-in has declared them.

    Each is read on demand, because a plug-in's attribute of the same name may be a property that runs its code.
    """

    _settings: FeatureSettings

    @property
    def model_name(self) -> str | None:
        return getattr(self._settings, "model_name", None)

    @property
    def extraction_fps(self) -> float | None:
        return getattr(self._settings, "extraction_fps", None)

    @property
    def extraction_total(self) -> int | None:
        return getattr(self._settings, "extraction_total", None)

    @property
    def channels(self) -> str:
        return getattr(self._settings, "channels", "mean")

    @property
    def in_16_bits(self) -> bool:
        return getattr(self._settings, "in_16_bits", True)  # an audio plug-in's settings need not be `AudioSettings`

    @property
    def pool(self) -> str | None:
        return getattr(self._settings, "pool", None)

    @property
    def normalize(self) -> bool:
        return getattr(self._settings, "normalize", False)

    @property
    def preview(self) -> bool:
        return getattr(self._settings, "preview", False)

    @property
    def accepts_pred_texts(self) -> bool:
        return hasattr(self._settings, "pred_texts")

    @property
    def pred_texts(self) -> tuple[str, ...] | None:
        return getattr(self._settings, "pred_texts", None)

    @property
    def inherited_by_shots(self) -> dict[str, Any]:
        """The values that also apply to shot detection, if it is added to segment this feature's videos."""
        return self._select("fast", "runtime", "video_stream", "decoder")

    @property
    def inherited_by_speech(self) -> dict[str, Any]:
        """The values that also apply to transcription, if it is added to segment this feature's videos."""
        return self._select("fast", "runtime", "audio_stream")

    def _select(self, *names: str) -> dict[str, Any]:
        return {name: getattr(self._settings, name) for name in names if hasattr(self._settings, name)}


def read_raw(settings: FeatureSettings) -> RawSettings:
    return RawSettings(settings)
