"""Re-encodes the clips of one source in one forward pass. Overlapping clips share the decoded frames.

rows       [--a--)  [--b--)                        [--d--)
                [---c---)
decoded  K---------------->      seek          K--------->        K: keyframe
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from fractions import Fraction

from .._utils.signals import raise_if_stopped
from ..errors import MediaError
from ..media import Frame
from ..media.seeking.range_readers import FrameReader
from .clip import ClipTask, CutResult
from .clip_encoder import VideoClipEncoder

MIN_SEEK_SECONDS = 5  # over a shorter gap, continuing to decode costs about as much as seeking to a keyframe
MAX_OPEN_ENCODERS = 8  # each encoder holds dozens of frames


class TranscodingPass:
    """Decodes a source once, from front to back, and encodes its clips. `tasks` must be sorted by start time.

    Attributes:
        deferred: The tasks that overlap too many others, and need another pass.
    """

    def __init__(
        self,
        tasks: Sequence[ClipTask],
        reader: FrameReader,
        create_encoder: Callable[[ClipTask], VideoClipEncoder],
        on_progress: Callable[[float], object],
    ) -> None:
        self.deferred: list[ClipTask] = []
        self._waiting = deque(tasks)
        self._active: dict[ClipTask, VideoClipEncoder] = {}
        self._reader = reader
        self._last_frame: Frame | None = None
        self._create_encoder = create_encoder
        self._on_progress = on_progress

    def run(self) -> Iterator[CutResult]:
        """Yield each clip when it is finished. A decoding error fails only the clips that need the damaged part."""
        try:
            while self._waiting:
                first = self._waiting[0]
                try:
                    yield from self._cut_until_gap()
                except MediaError as error:
                    if self._waiting and self._waiting[0] is first:  # decoding failed before this clip started
                        yield self._waiting.popleft(), error
                    for task in list(self._active):
                        self._active.pop(task).discard()
                        yield task, error
        finally:
            for encoder in self._active.values():
                encoder.discard()

    def _cut_until_gap(self) -> Iterator[CutResult]:
        """Seek to the next clip and encode clips from there, until a gap between clips is long enough to seek over."""
        with closing(self._reader.read_from(self._waiting[0].segment.start)) as frames:
            seek_target = self._waiting[0]
            for frame in frames:
                raise_if_stopped()
                self._last_frame = frame
                self._start_clips(frame)
                for task in list(self._active):
                    yield from self._advance(task, frame)
                self._on_progress(float(sum(encoder.seconds for encoder in self._active.values())))
                if not self._active and not self._is_next_near(seek_target, frame.end_seconds):
                    return
        for task in list(self._active):  # the video is over
            yield from self._advance(task, None)
        while self._waiting:  # these clips start after the last frame, but each still needs a result
            task = self._waiting.popleft()
            self._active[task] = self._create_encoder(task)
            yield from self._advance(task, None)

    def _is_next_near(self, first: ClipTask, seconds: Fraction) -> bool:
        """Return whether to keep decoding up to the next waiting clip, instead of seeking to it.

        `first` is the clip that the last seek targeted. If it has not started yet, decoding always continues, because
        another seek would land on the same keyframe.
        """
        if not self._waiting:
            return False
        return self._waiting[0] is first or self._waiting[0].segment.start - seconds < MIN_SEEK_SECONDS

    def _start_clips(self, frame: Frame) -> None:
        """Open an encoder for each waiting clip that this frame reaches."""
        while self._waiting:
            start = self._waiting[0].segment.start
            # `start == frame.seconds` covers a frame of zero duration, which occurs if two frames share a timestamp.
            # A clip that starts at 0 begins with the first frame, whatever that frame's timestamp.
            is_reached = start < frame.end_seconds or start in (0, frame.seconds)
            if not is_reached:
                return
            task = self._waiting.popleft()
            if len(self._active) < MAX_OPEN_ENCODERS:
                self._active[task] = self._create_encoder(task)
            else:
                self.deferred.append(task)  # left for another decoding pass

    def _advance(self, task: ClipTask, frame: Frame | None) -> Iterator[CutResult]:
        """Encode a frame into a clip, and yield the result if the clip is finished or fails.

        A `frame` of None means that the source has ended.
        """
        encoder = self._active[task]
        try:
            if frame is not None:
                encoder.push(frame)
                if not encoder.sampler.is_done:
                    return
            elif self._last_frame is not None:
                encoder.continue_after(self._last_frame)
            result: CutResult = task, encoder.finish()
        except Exception as error:  # PyAV raises errors of many types
            encoder.discard()
            result = task, error
        del self._active[task]
        yield result
