"""The data classes of `cut`: its settings, and a clip before and after it is cut."""

import re
from collections.abc import Sequence
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any, Literal

from .._utils.hints import make_plain, render
from ..errors import SettingsError, short_repr
from ..media import Identity
from ..media.rendering.box import Box
from ..media.source import ReadOptions
from ..media.timeline.segments import Segment
from ..media.video_spec import Video
from ..messages import Message, Setting, join_messages
from ..outputs.segments import SegmentRow
from ..settings import VisualSettings
from ..settings.feature_settings import check_stream_selector
from ..settings.parsing import parse_settings
from ..settings.validation import FPS_BOUNDS, check_number
from ..settings.visual_settings import check_background
from ..storage.paths.locations import canonical_location, display_location, is_remote

ClipStatus = Literal["done", "skipped", "too short", "failed"]

PRESETS = ("ultrafast", "superfast", "veryfast", "faster", "fast", "medium", "slow", "slower", "veryslow")
DEFAULT_CRF, DEFAULT_PRESET = 18, "veryfast"
MAX_CRF = 51
MAX_SIDE = 16_384  # x264's limit


@dataclass(frozen=True)
class Clip:
    """The outcome of cutting one row of a table.

    Attributes:
        row: The table row that was cut.
        status: "done", "skipped" (the file is up to date), "too short" (fewer frames than requested) or "failed".
        file: The clip. None if the row is too short or has failed.
        reason: Why there is no file, in one line that names the source.
        start_seconds: Where the clip starts in the source.
        end_seconds: Where the clip ends in the source.
        frames: The number of frames. None for audio.
        widened_seconds: With `copy`, the time that was added before the row's first frame and after its last frame.
    """

    row: SegmentRow
    status: ClipStatus
    file: Path | None = None
    reason: str = ""
    start_seconds: float | None = None
    end_seconds: float | None = None
    frames: int | None = None
    widened_seconds: tuple[float, float] = (0.0, 0.0)

    def __post_init__(self) -> None:
        make_plain(self, "reason")

    @property
    def seconds(self) -> float:
        """The duration of the file, or 0 if there is none."""
        return (self.end_seconds or 0) - (self.start_seconds or 0)

    def as_json(self) -> dict[str, Any]:
        """Return a JSON-serializable dict, with the source's `path` in place of the row."""
        values = {item.name: getattr(self, item.name) for item in fields(self) if item.name != "row"}
        values["reason"] = render(self.reason)
        return {"path": display_location(str(self.row.path)), **values, "file": str(self.file) if self.file else None}


@dataclass(eq=False)
class ClipTask:
    """One clip to write. Table rows with the same source, time range and id share one task.

    Attributes:
        video: The source and the time range.
        id: The clip's name from the table's `id` column, if any.
        rows: The rows by their position in the table.
        name: The file name without its suffix, once it is assigned.
    """

    video: Video
    identity: Identity
    id: str | None
    rows: dict[int, SegmentRow] = field(default_factory=dict)
    name: str = ""

    @property
    def segment(self) -> Segment:
        return self.video.segment or Segment()

    @property
    def source_key(self) -> str:
        """A key for grouping tasks by source: the path with symlinks resolved, or the URL including its query."""
        return self.video.path if is_remote(self.video.path) else canonical_location(self.identity.address)

    @property
    def origin(self) -> list[Any]:
        """[source path or URL without credentials, start, end], as saved with each clip to recognize it later."""
        return [canonical_location(self.identity.address), self.video.start_seconds, self.video.end_seconds]


@dataclass(frozen=True)
class WrittenClip:
    """A finished clip under a temporary name. See `Clip` for the other fields."""

    temporary: Path
    suffix: str
    start_seconds: float
    end_seconds: float
    frames: int | None = None
    widened_seconds: tuple[float, float] = (0.0, 0.0)


@dataclass(frozen=True)
class TooShort:
    """A row that has fewer frames than `frames` asks for."""

    frames: int


CutResult = tuple[ClipTask, WrittenClip | TooShort | Exception]


@dataclass(frozen=True, kw_only=True)
class CutSettings:
    """The settings of `cut`; see that function for their meanings. Raises SettingsError if a setting is invalid."""

    copy: bool = False
    fps: float | None = None
    size: int | str | None = None
    frames: int | None = None
    crf: float = DEFAULT_CRF
    preset: str = DEFAULT_PRESET
    audio: bool = True
    source_fps: float | None = None
    audio_stream: int | str | None = None
    video_stream: int | str | None = None
    deinterlace: bool = False
    background: str | None = None
    box: Sequence[int] | str | None = None
    tone_map: str | None = None
    as_stored: bool = False
    salvage: bool = False
    has_texts: bool = False  # whether `text_column` is given

    def __post_init__(self) -> None:
        for name in ("fps", "source_fps"):
            if getattr(self, name) is not None:
                self._coerce_to_float(name, FPS_BOUNDS.minimum, FPS_BOUNDS.maximum)
        self._coerce_to_float("crf", 0, MAX_CRF)
        if self.frames is not None:
            check_number("frames", self.frames, minimum=1, is_integer=True)
            object.__setattr__(self, "frames", int(self.frames))
        if self.size is not None:
            object.__setattr__(self, "size", _check_size(self.size))
        if self.preset not in PRESETS:
            raise SettingsError(
                Message("{preset} must be one of {}, got {}", ", ".join(PRESETS), short_repr(self.preset))
            )
        self._check_stream_selectors()
        self._check_box_and_tone_map()
        if self.background is not None:
            check_background(str(self.background))
        if self.copy:
            self._reject_encoding_settings()

    def _check_stream_selectors(self) -> None:
        """Convert the stream selectors to text, and validate them."""
        for name in ("audio_stream", "video_stream"):
            if getattr(self, name) is not None:
                object.__setattr__(self, name, str(getattr(self, name)))
            check_stream_selector(self, name)
        if self.audio_stream is not None and not self.audio:
            raise SettingsError(
                Message("{audio_stream} selects audio that {audio} drops", audio=False), hints=["remove one"]
            )

    def _check_box_and_tone_map(self) -> None:
        """Validate both as `extract` does. The box becomes a list, as which a clip's journal stores it."""
        parsed = parse_settings(VisualSettings, {"box": self.box, "tone_map": self.tone_map}, owner="cut")
        object.__setattr__(self, "box", None if parsed.box is None else list(parsed.box))
        object.__setattr__(self, "tone_map", parsed.tone_map)

    def _reject_encoding_settings(self) -> None:
        encoding = ("fps", "size", "frames", "crf", "preset", "deinterlace", "background", "box", "tone_map")
        changed = [Setting(name) for name in encoding if getattr(self, name) != getattr(CutSettings, name)]
        if changed:
            raise SettingsError(
                Message("{copy} does not re-encode, so it cannot apply {}", join_messages(" or ", changed)),
                hints=["remove one"],
            )

    def _coerce_to_float(self, name: str, minimum: float, maximum: float) -> None:
        value = getattr(self, name)
        check_number(name, value, minimum=minimum, maximum=maximum)
        object.__setattr__(self, name, float(value))

    @property
    def frame_size(self) -> int | tuple[int, int] | None:
        """`size` as the shorter side, or as (width, height)."""
        if self.size is None:
            return None
        width, _, height = str(self.size).partition("x")
        return (int(width), int(height)) if height else int(width)

    @property
    def region(self) -> Box | None:
        return None if self.box is None else Box(*map(int, self.box))

    @property
    def is_for_training(self) -> bool:
        """Whether the clips are for a trainer, which reads pixels as they are stored and so needs every correction."""
        is_prepared = self.size is not None or self.fps is not None or self.has_texts
        return is_prepared and not self.as_stored and not self.copy

    @property
    def read_options(self) -> ReadOptions:
        """Those of `extract`, except that a plain excerpt keeps both stereo views.

        The encoder bypasses the other corrections that a clip can declare: its pixel shape, its fields and HDR.
        """
        corrects = not self.as_stored
        corrects_pixels = corrects and not self.copy
        return ReadOptions(
            audio_stream=None if self.audio_stream is None else str(self.audio_stream),
            video_stream=None if self.video_stream is None else str(self.video_stream),
            as_stored=not corrects_pixels,
            ignores_roles=self.as_stored,
            one_view=corrects and (self.box is not None or self.is_for_training),
            square_pixels="auto" if corrects_pixels else False,
            deinterlace=self.deinterlace or ("auto" if corrects_pixels else False),
            background=self.background or ("auto" if corrects_pixels else None),
            tone_map=self.tone_map or ("mobius" if corrects_pixels else None),
            colours="tagged",
            container_crop=corrects,
            salvage=self.salvage,
        )

    @property
    def needs_video(self) -> bool:
        return (self.fps, self.size, self.frames, self.box) != (None, None, None, None)


def _check_size(size: object) -> str:
    """Normalize a frame size to "480" or "832x480". Raises SettingsError if H.264 does not support the size."""
    text = str(size).lower().replace("×", "x")
    if not re.fullmatch(r"[1-9]\d{0,4}(x[1-9]\d{0,4})?", text):
        raise SettingsError(
            Message(
                "{size} must be the shorter side, such as 480, or a width and height, '832x480', got {}",
                short_repr(size),
            )
        )
    if any(int(side) % 2 or int(side) > MAX_SIDE for side in text.split("x")):
        raise SettingsError(Message("{size} must be even and at most {}, as H.264 requires, got {}", MAX_SIDE, text))
    return text
