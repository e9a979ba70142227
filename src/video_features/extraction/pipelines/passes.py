"""Plans and runs the decoding passes over one source.

Features share one pass, unless they need the shots or the sentences of the source first. For example:

    first pass       shots, speech, resnet      not segmented, or segmented by a table
                     └ clip, segments=shots     follows the shot detector a few hundred frames behind
    shots pass       vggish, segments=shots     cannot follow, because the detector decodes no audio
    speech pass      r21d, segments=sentences
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Protocol

from ...media import MediaSource
from ...media.audio.shared_pass import SharedPasses
from ...media.containers.media_file import MediaFile
from ...model_info.feature_traits import get_traits
from ...results import Features
from ...results.vectors import SEGMENTING_FEATURES, SHOTS
from ...runtimes.memory_budget import get_memory_budget
from ..segments.shot_follower import ShotFollower
from .base import Pipeline
from .feature_pipeline import FeaturePipeline
from .feeding import feed_pipelines

# The key of the first pass. Later passes are keyed by the feature that supplies their segments, such as "shots".
FIRST_PASS = ""
# A video that must be decoded for its timestamps keeps its frames for the first pass, if they fit into both limits.
MAX_KEPT_BYTES = 128 * 10**6  # 10 s of 640 × 480 at 25 fps
MAX_KEPT_SHARE = 1 / 8  # of the memory limit


class PlannedExtractor(Protocol):
    """What decides the pass of an extractor. See `ExtractorCore`."""

    name: str
    feature: str

    @property
    def segmenter(self) -> PlannedExtractor | None: ...
    def can_follow(self, follower: ShotFollower, source: MediaSource) -> bool: ...


type PipelineFactory[ExtractorT: PlannedExtractor] = Callable[
    [ExtractorT, Features | ShotFollower | None], Pipeline | None
]


@dataclass
class DecodingPass:
    """The progress of one pass over a source.

    Attributes:
        names: The extractors that get the frames or audio of this pass.
        read_seconds: How much of the source this pass has decoded.
    """

    names: list[str] = field(default_factory=list)
    read_seconds: float = 0.0


@dataclass(frozen=True)
class SegmentedGroup[ExtractorT: PlannedExtractor]:
    """The extractors that take their segments from the same segmenter."""

    segments: str  # the value of the setting `segments`: "shots" or "sentences"
    segmenter: PlannedExtractor
    extractors: list[ExtractorT]


def group_by_pass[ExtractorT: PlannedExtractor](extractors: Sequence[ExtractorT]) -> dict[str, list[ExtractorT]]:
    """Group extractors by the feature that supplies their segments. All other extractors have the key FIRST_PASS."""
    groups: dict[str, list[ExtractorT]] = {}
    for extractor in extractors:
        key = FIRST_PASS if extractor.segmenter is None else extractor.segmenter.feature
        groups.setdefault(key, []).append(extractor)
    return groups


class PassPlanner[ExtractorT: PlannedExtractor]:
    """Reads a source for several extractors, in as few passes as possible.

    Call `read_first_pass`. Then, for each group from `iter_segmented_groups`, call `read_segments` with the result of
    the group's segmenter, which is the extractor of shots or speech. The caller keeps the pipelines that
    `create_pipeline` returns, and finishes them.

    Args:
        extractors: The extractors to run, including the segmenters whose results are not known yet.
        create_pipeline: Takes an extractor and its shots or sentences. Returns None if the extractor cannot start.
        on_progress: Called with the key of the current pass, and the position in the source in seconds.
        audio_passes: Lets the source's time range share the decoding of its audio with other ranges of the file.

    Attributes:
        passes: The planned passes, by their keys in `group_by_pass`.
    """

    def __init__(
        self,
        source: MediaSource,
        extractors: Sequence[ExtractorT],
        create_pipeline: PipelineFactory[ExtractorT],
        on_progress: Callable[[str, float], object] = lambda key, seconds: None,
        audio_passes: SharedPasses | None = None,
    ) -> None:
        if isinstance(source, MediaFile) and source.segment is None:  # a time range seeks instead
            source.container.max_kept_bytes = min(MAX_KEPT_BYTES, int(MAX_KEPT_SHARE * get_memory_budget().limit))
        self._source = source
        self._create_pipeline = create_pipeline
        self._on_progress = on_progress
        self._audio_passes = audio_passes
        self._groups = group_by_pass(extractors)
        self.passes = {key: DecodingPass() for key in self._groups}
        self._waiting = dict(self._groups)  # the extractors whose pipelines have not been created yet
        self._detector: FeaturePipeline | None = None  # the pipeline that detects shots, unless they are already saved
        self._first_pipelines = self._start_pass(FIRST_PASS, None)
        self._follower = ShotFollower(source, self._detector)
        if SHOTS in self._groups:
            self._fuse_with_shot_detection()

    def read_first_pass(self) -> None:
        """Run the first decoding pass. Raises MediaError if the source cannot be read."""
        self._read(FIRST_PASS, self._first_pipelines)

    def iter_segmented_groups(self) -> Iterator[SegmentedGroup[ExtractorT]]:
        """Yield the extractors grouped by segmenter. Shots come first, as `speech` may be segmented by shots."""
        for segments, feature in SEGMENTING_FEATURES.items():
            if feature in self._groups:
                extractors = self._groups[feature]
                assert extractors[0].segmenter is not None
                yield SegmentedGroup(segments, extractors[0].segmenter, extractors)

    def read_segments(self, group: SegmentedGroup[ExtractorT], segmenter_result: Features | None) -> None:
        """Finish reading the source for a group of extractors, now that their shots or sentences are known."""
        key = group.segmenter.feature
        if get_traits(key).finds_shots and self._follower.pipelines:
            assert segmenter_result is not None
            self._follower.finish(segmenter_result, partial(self._on_progress, FIRST_PASS))
        self._read(key, self._start_pass(key, segmenter_result))

    def _start_pass(self, key: str, segmenter_result: Features | None) -> list[Pipeline]:
        """Create the pipelines of the extractors that wait for a pass."""
        pipelines = []
        for extractor in self._waiting.pop(key, []):
            pipeline = self._create_pipeline(extractor, segmenter_result)
            if pipeline is None:
                continue
            pipelines.append(pipeline)
            self.passes[key].names.append(extractor.name)
            if get_traits(extractor.name).finds_shots and isinstance(pipeline, FeaturePipeline):
                self._detector = pipeline
        return pipelines

    def _fuse_with_shot_detection(self) -> None:
        """Move extractors into the first pass if they can process shots while the shots are being detected.

        If no extractor is left for the separate shots pass, that pass is dropped.
        """
        waiting = []
        for extractor in self._groups[SHOTS]:
            if not extractor.can_follow(self._follower, self._source):
                waiting.append(extractor)
                continue
            pipeline = self._create_pipeline(extractor, self._follower)
            if pipeline is not None:
                assert isinstance(pipeline, FeaturePipeline)
                self._follower.add(pipeline)
                self.passes[FIRST_PASS].names.append(extractor.name)
        self._waiting[SHOTS] = waiting
        if not waiting:
            del self.passes[SHOTS]

    def _read(self, key: str, pipelines: Sequence[Pipeline]) -> None:
        """Decode the source once for all `FeaturePipeline`s. Any other pipeline then decodes the source itself."""
        on_progress = partial(self._on_progress, key)
        sharing = [pipeline for pipeline in pipelines if isinstance(pipeline, FeaturePipeline)]
        if sharing:
            feed_pipelines(self._source, sharing, on_progress, self._audio_passes)
        for pipeline in pipelines:
            if pipeline not in sharing:
                pipeline.read(on_progress)
