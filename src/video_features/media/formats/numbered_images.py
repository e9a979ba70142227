"""Reads a folder of numbered images by the rule for lost frames, if some numbers are missing.

images    0 1 2     5 6
frames    0 1 2---- 5 6        the images after a hole keep their times
"""

from collections.abc import Collection, Iterator
from dataclasses import replace
from fractions import Fraction
from functools import cached_property, partial
from itertools import pairwise
from typing import Self, cast

from ...errors import MediaError, pluralize
from ...messages import Hint
from ..losses import MAX_LOSS_SECONDS, MAX_LOST_SHARE, SALVAGE_HINT, Loss, LossWarning
from ..source import Frame, FramePredicate, FramesFrom, ReadOptions, Track
from ..sources.image_series import number_frames_around_holes
from ..timeline.segments import Segment
from ..timeline.timestamps import FrameTimes
from .stills import ImageFolder


class NumberedImageFolder(ImageFolder):
    """Is an `ImageFolder` unless its numbers have holes. With `ignores_roles`, each image is the next frame."""

    _numbers: list[int] | None = None  # of a track that follows holes, the frame number of each image
    _is_salvaged = False

    @cached_property
    def _numbers_around_holes(self) -> list[int] | None:
        return number_frames_around_holes([image.name for image in self._images])

    @property
    def has_holes(self) -> bool:
        return self._numbers_around_holes is not None

    def _reduce_options(self, options: ReadOptions) -> ReadOptions:
        reduced = super()._reduce_options(options)
        if not self.has_holes:
            return reduced
        return replace(reduced, ignores_roles=options.ignores_roles, salvage=options.salvage)

    def _create_track(self, options: ReadOptions) -> Self:
        track = super()._create_track(options)
        if self.has_holes and not options.ignores_roles:
            track._numbers = self._numbers_around_holes
            track._is_salvaged = options.salvage
            track.has_constant_rate = False
        return track

    @property
    def end_seconds(self) -> Fraction:
        return super().end_seconds if self._numbers is None else (self._numbers[-1] + 1) / self.fps

    def read_frame_times(self, options: ReadOptions) -> FrameTimes:
        track = cast(NumberedImageFolder, self.frame_track(options))
        if track._numbers is None:
            return super().read_frame_times(options)
        return FrameTimes([number / self.fps for number in track._numbers], track.end_seconds)

    def samples(
        self, tracks: Collection[Track], wants: FramePredicate | None = None, *, in_step: bool = False
    ) -> Iterator[tuple[Track, Frame | MediaError]]:
        if not self.has_holes:
            yield from super().samples(tracks, wants, in_step=in_step)
            return
        failed = set()
        for track, frame in super().samples(tracks, partial(self._may_be_wanted, wants)):
            if track not in failed and isinstance(frame, Frame):
                sample = cast(NumberedImageFolder, track)._place(frame)
                if isinstance(sample, MediaError):
                    failed.add(track)
                yield track, sample

    def _may_be_wanted(self, wants: FramePredicate | None, seconds: Fraction, end_seconds: Fraction) -> bool:
        """Test the images of a time range as consecutive frames, and at the times of their numbers."""
        wants = wants or FramesFrom((self.segment or Segment()).start)
        numbers = self._numbers_around_holes
        assert numbers is not None
        first, stop = int(seconds * self.fps), int(end_seconds * self.fps)
        following = numbers[stop] if stop < len(numbers) else numbers[-1] + 1
        return wants(seconds, end_seconds) or wants(numbers[first] / self.fps, following / self.fps)

    def _place(self, frame: Frame) -> Frame | MediaError:
        """Move a frame to the time of its number, and extend it over any hole that follows."""
        if self._numbers is None:
            return frame
        index = int(frame.seconds * self.fps)
        number = self._numbers[index]
        following = self._numbers[index + 1] if index + 1 < len(self._numbers) else number + 1
        lost_from, end = (number + 1) / self.fps, following / self.fps
        placed = frame.retimed(number / self.fps, end)
        placed.source_seconds = placed.seconds
        since, until = (self.segment or Segment()).overlap(lost_from, end)
        if since < until:
            is_gap = end - lost_from > MAX_LOSS_SECONDS and following - number > 2
            placed.loss = Loss(lost_from, is_gap)
            if not self._is_salvaged and (is_gap or self._num_missing > MAX_LOST_SHARE * (self._numbers[-1] + 1)):
                override = Hint("{as_stored} reads the images as consecutive frames", as_stored=True)
                return MediaError(f"{self.location}: {self._loss_description}", hints=[SALVAGE_HINT, override])
            self.warnings.add(LossWarning(f"{self._loss_description}; the others keep their times", "video"))
        return placed

    @property
    def _num_missing(self) -> int:
        assert self._numbers is not None
        return self._numbers[-1] + 1 - len(self._numbers)

    @cached_property
    def _loss_description(self) -> str:
        assert self._numbers is not None
        index = next(index for index, (one, other) in enumerate(pairwise(self._numbers)) if other - one > 1)
        missing = pluralize(self._num_missing, "image")
        return f"its numbers skip {missing} of {self._numbers[-1] + 1}, the first after {self._images[index].name}"
