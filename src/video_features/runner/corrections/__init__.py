"""Finds the saved outputs that a bug of an older release may have affected. Other packages import only this module.

Outputs of 0.15.0 and later are checked video by video for the bugs in `known_fixes`. Older outputs are not examined:
they count as another kind of value until a run with `assume_unchanged` has accepted them.
"""

from .checker import UNACCEPTED, DefectChecker
from .video_probe import SharedSource, VideoProbe

__all__ = ["UNACCEPTED", "DefectChecker", "SharedSource", "VideoProbe"]
