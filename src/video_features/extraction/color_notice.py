"""The warning that a video's color tag is ignored, so that its colors differ from what other decoders produce."""

from __future__ import annotations

import logging

from ..errors import escape_unprintable
from ..messages import Hint, either, to_message

log = logging.getLogger(__name__)


class ColorNotice:
    """Warns once per run or loaded extractor, at the first video whose color tag is ignored.

    The video is intact, so the message is not added to the video's own `warnings`.
    """

    def __init__(self) -> None:
        self._has_warned = False

    def add(self, location: str, ignored_matrix: str, *, is_saved: bool = False) -> None:
        """Warn if this is the first video with an `ignored_matrix`, which is a color tag such as "bt709".

        `is_saved` means that the features are in an output folder, where other colors would be a conflict.
        """
        if self._has_warned or not ignored_matrix:
            return
        self._has_warned = True
        tag = ignored_matrix.upper().replace("BT", "BT.")
        change = Hint("{colors} to match FFmpeg and current OpenCV", colors="tagged")
        if is_saved:
            change = Hint(
                "{colors} with {overwrite} to match FFmpeg and current OpenCV, which extracts all videos again",
                colors="tagged",
                overwrite=True,
            )
        hint = either(Hint("give {colors} to keep this", colors="bt601"), change)
        cause = f"{escape_unprintable(location)} is tagged {tag}, but read as BT.601 by default"
        log.warning(to_message(cause, hints=[hint]))
