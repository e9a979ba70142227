"""`FrameCursor`: reads frames by index, and keeps the decoder running while the indices ascend.

frames     K . . . . . . . K . . . . . . . K . . . . . . . K . . .      K: keyframe
reads          1   2 3   4                                     5
decoded    d d d                                           d d d        1 and 5 get passes of their own
           d d d d d d d d                                              2 starts a pass, which 3 and 4 continue
"""

import logging
import os
from collections.abc import Callable, Generator, Sequence
from itertools import pairwise
from typing import Any

from ..._utils.process import leak_after_fork
from ...errors import MediaError
from ..source import Frame, Track
from .frame_locator import FrameLocator

log = logging.getLogger(__name__)

type SampleCallback = Callable[[Track, Any], object]


class FrameCursor:
    """A cursor belongs to one process. After a fork or pickling, it starts over."""

    def __init__(self) -> None:
        self._pid = os.getpid()
        self._last_index: int | None = None  # of the latest frame that was read
        self._pass: Generator[tuple[int, Frame]] | None = None
        self._current: tuple[int, Frame] | None = None  # the latest item of `_pass`

    def __reduce__(self) -> tuple[type[FrameCursor], tuple[()]]:
        return FrameCursor, ()

    def read(self, locator: FrameLocator, wanted: Sequence[int], on_sample: SampleCallback) -> Generator[Frame]:
        """Yield the frames with these ascending indices, as `FrameLocator.decode` does."""
        num_read = 0
        if self._continues(locator, wanted):
            try:
                for index in wanted:
                    yield self._advance(locator, index, on_sample)
                    num_read += 1
            except MediaError as error:  # it may concern a frame that nobody has asked for
                log.debug("Reading the frames in a pass of their own: %s", error)
        if num_read < len(wanted):
            self.close()
            yield from locator.decode(wanted[num_read:], on_sample)
        if wanted[-1] == locator.indices[-1]:  # free the decoder, since a Dataset may keep many readers open
            self.close()
        else:
            self._last_index = wanted[-1]

    def close(self) -> None:
        """End the running pass. A forked process only drops it, because it lacks the decoder's threads."""
        if self._pass is not None and self._pid == os.getpid():
            self._pass.close()
        self._pid = os.getpid()
        self._pass = self._current = self._last_index = None

    def _continues(self, locator: FrameLocator, wanted: Sequence[int]) -> bool:
        if self._last_index is None or self._pid != os.getpid() or wanted[0] < self._last_index:
            return False
        return all(locator.is_near(earlier, later) for earlier, later in pairwise([self._last_index, *wanted]))

    def _advance(self, locator: FrameLocator, index: int, on_sample: SampleCallback) -> Frame:
        self._last_index = None  # after an exception, the pass cannot be continued
        if self._pass is None:
            self._pass = locator.decode_from(index, on_sample)
            leak_after_fork(self._pass)
        while self._current is None or self._current[0] < index:
            self._current = next(self._pass)
        self._last_index, frame = self._current
        return frame
