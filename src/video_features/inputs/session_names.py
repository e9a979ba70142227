"""Finds the outputs that releases up to 0.15 named after a URL's session, such as `video;jsessionid=1F3A_clip.npy`."""

import logging
import threading
from collections import defaultdict

from .._utils.logs import log_and_ignore
from ..errors import SESSION_PARAMETER, VideoFeaturesError
from ..media.video_spec import Video
from ..outputs.readers.base import SavedOutput
from ..outputs.readers.layouts.discovery import list_outputs
from ..storage.paths.locations import Location, is_http_url, is_redacted

log = logging.getLogger(__name__)


class SessionNames:
    """Lists the output folder once, and only if a video's URL may have a session. Any thread may call `find`."""

    def __init__(self, output_path: Location | None) -> None:
        self._output_path = output_path
        self._outputs_by_url: dict[str, list[SavedOutput]] | None = None
        self._lock = threading.Lock()

    def find(self, video: Video) -> str | None:
        """Return the legacy name of a video's outputs, even if its session is another one now."""
        if not is_http_url(video.path) or not _may_have_session(video.path):
            return None
        with self._lock:
            if self._outputs_by_url is None:
                self._outputs_by_url = self._list_outputs()
        names = []
        for output in self._outputs_by_url.get(video.shown, ()):
            source = output.metadata.source
            if source.has_segment(video.segment) and video.id in (None, output.entry.stem):
                if video.path.startswith(source.path):  # the same session
                    return output.name
                names.append(output.name)
        return min(names, default=None)

    def _list_outputs(self) -> dict[str, list[SavedOutput]]:
        outputs = defaultdict[str, list[SavedOutput]](list)
        if self._output_path is not None:
            with log_and_ignore(VideoFeaturesError, log, "No outputs are named after a session"):
                for output in list_outputs(self._output_path, omissions=None):
                    if SESSION_PARAMETER.search(output.name):
                        outputs[output.source].append(output)
        return outputs


def _may_have_session(url: str) -> bool:
    """`status` takes its URLs from the run log, which only marks that something was removed."""
    return is_redacted(url) or SESSION_PARAMETER.search(url) is not None
