"""Quality measures: motion, sharpness, exposure, bars, freezes and loudness, without weights.

Five frames per second are reduced to small grayscale images. Each is measured, and compared with its neighbors:

    frames     . . A . . . . B . . . . C . .        the frame in the middle of each time step
    steps     |   0.0   |   0.2   |   0.4   |       appearance from that frame, loudness from the step's audio
    pairs           A → B     B → C                 the motion of a step is the mean of the pairs on both sides

    quality   float32 (N, 8), with the columns of `MEASURE_UNITS`
"""

import sys
from collections.abc import Callable
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, ClassVar, Literal, NoReturn

from ...errors import NotApplicableError, SettingsError, missing_extra_message
from ...extraction import ExtractorCore, ModelCard, Paper
from ...media import MediaSource, ReadOptions
from ...media.timeline.segments import Segment
from ...media.timeline.timestamps import FrameTimes
from ...model_info.model_facts import ModelFacts
from ...results.quality_measures import MEASURE_UNITS, QUALITY, STEPS_PER_SECOND
from ...runtimes.thread_pools import single_threaded_opencv
from ...settings import VisualSettings, setting
from ...settings.feature_settings import check_stream_selector
from ...settings.shared import SAMPLING_GROUPS, Group, list_settings
from ...weights import Weights
from ..base import ModelFamily

if TYPE_CHECKING:
    from .quality_chain import QualitySampler

PAPER = Paper(
    key="kroeger2016fast",
    title="Fast Optical Flow using Dense Inverse Search",
    authors="Kroeger, Till and Timofte, Radu and Dai, Dengxin and Van Gool, Luc",
    venue="European Conference on Computer Vision (ECCV)",
    year=2016,
    url="https://arxiv.org/abs/1603.03590",
)
CARD = ModelCard(
    embedding="0.2 s of video, with one column per [measure](../quality.md#measures).",
    papers=(PAPER,),
)
# Saved with the outputs. Increment it when a measure changes, so that old and new values are never mixed.
MEASURES_VERSION = "2"


@dataclass(frozen=True, kw_only=True)
class Settings(VisualSettings, without=(*list_settings(*SAMPLING_GROUPS), "weights_key", "weights_by_order")):
    audio_stream: str | None = setting(
        None,
        "Audio stream to measure: its index in ffprobe, or its language, such as eng.  [default: the main audio]",
        metavar="INDEX|LANGUAGE",
        changes_model=False,
        group=Group.DECODING,
    )
    colours: Literal["bt601", "tagged"] = setting(
        "bt601",
        "Matrix for YUV to RGB conversion: bt601 recovers the luma that the video stores, on which the measures are "
        "defined; tagged uses the matrix declared in the file.",
        changes_model=False,
    )
    tone_map: Literal["auto", "mobius", "hable"] | None = setting(
        None,
        "Convert HDR frames (HLG, PQ) to SDR before measuring them.  [default: measure the stored luma]",
        changes_model=False,
        group=Group.RENDERING,
    )
    # Redeclaring these inherited settings as ClassVar turns them into constants that users cannot set for this feature.
    # The frame rate is fixed, so that a threshold on a measure means the same in every run.
    extraction_fps: ClassVar[float] = STEPS_PER_SECOND  # type: ignore[misc]
    per: ClassVar[None] = None  # type: ignore[misc]
    dtype: ClassVar[str] = "float32"  # type: ignore[misc]
    weights: ClassVar[None] = None  # type: ignore[misc]
    precision: ClassVar[str] = "fp32"  # type: ignore[misc]
    tf32: ClassVar[bool] = False  # type: ignore[misc]

    def __post_init__(self) -> None:
        super().__post_init__()
        check_stream_selector(self, "audio_stream")


class QualityExtractor(ExtractorCore):
    """An extractor that reads the audio track, if there is one, as well as the frames, to measure loudness."""

    def get_versions(self) -> dict[str, str]:
        versions = super().get_versions()
        if "cv2" not in sys.modules:
            return versions
        return versions | {"opencv": sys.modules["cv2"].__version__}  # several packages provide cv2

    def segment_sampler(
        self,
        source: MediaSource,
        segment: Segment | None,
        read_frame_times: Callable[[ReadOptions], FrameTimes],
        *,
        has_own_grid: bool,
    ) -> QualitySampler:
        """Create the sampler of a segment's frames and, if the video has any, its audio.

        With `has_own_grid`, sampling times count from the segment's start instead of the video's start.
        """
        from .quality_chain import QualitySampler  # imports OpenCV, which is an extra

        assert isinstance(self.settings, Settings)
        options = self._run_read_options
        video = source.frame_track(options)
        try:
            audio = source.sound_track(options)
        except NotApplicableError:
            audio = None
        is_live = getattr(source, "is_live", False)
        return QualitySampler(
            self.settings, video, audio, segment, lambda: read_frame_times(options), has_own_grid, is_live=is_live
        )


def has_opencv() -> bool:
    """Return whether one of OpenCV's packages is installed. Any of them will do."""
    return find_spec("cv2") is not None


class Quality(ModelFamily):
    name = QUALITY
    model_facts = ModelFacts(shares_gpu=True)
    card = CARD
    dimension = len(MEASURE_UNITS)
    weights = Weights()
    accepts_unlisted_models = True
    settings: Settings
    Settings = Settings

    @classmethod
    def list_models(cls) -> list[str]:
        return []

    @classmethod
    def published_weights(cls, model_name: str) -> Weights:
        raise SettingsError(f"{QUALITY} has no models and needs no weights")

    def create_extractor(self) -> ExtractorCore:
        if not has_opencv():
            raise SettingsError(missing_extra_message(QUALITY, "quality"))
        from .gray_frames import to_small_gray
        from .quality_chain import QualityStream

        stream = QualityStream(
            key=QUALITY,
            model=QUALITY,
            weights=self.weights,
            build_model=self.build_model,
            configuration=MEASURES_VERSION,
            embedding_shape=(self.dimension,),
            preprocess=single_threaded_opencv()(to_small_gray),
        )
        return QualityExtractor(feature=QUALITY, settings=self.settings, streams=[stream])

    def build_model(self, checkpoint: Path) -> NoReturn:
        raise TypeError(f"{QUALITY} has no model")
