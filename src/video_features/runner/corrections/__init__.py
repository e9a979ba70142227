"""Finds the saved outputs that a bug of an older release has affected. Other packages import only this module.

`DefectChecker` looks for three kinds of defect:

- Decoding: the stored frame rate or number of embeddings contradicts the video's header (`decoding_defects`).
- Time ranges: the legacy rule selected other frames than the current rule (`time_ranges`).
- Any later step: `known_fixes` lists these defects, each with the checks that detect it.

Commands that only read outputs need two more parts, which are therefore in a lower layer:
`outputs.legacy_fingerprints` and `outputs.legacy_revisions`.
"""

from .checker import DefectChecker
from .video_probe import SharedSource, VideoProbe

__all__ = ["DefectChecker", "SharedSource", "VideoProbe"]
