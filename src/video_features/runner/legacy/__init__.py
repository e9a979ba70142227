"""The rules that exist only for the outputs of older releases. Other packages import them from this module.

`find_legacy_defect` looks for three kinds of defect:

- Decoding: the stored frame rate or number of embeddings contradicts the video's header (`decoding_defects`).
- Time ranges: the legacy rule selected other frames than the current rule (`time_ranges`).
- Any later step: `corrections` lists these defects, each with the checks that detect it.

Commands that only read outputs need two more parts, which are therefore in a lower layer:
`outputs.legacy_fingerprints` and `outputs.legacy_revisions`.
"""

from .audit import LegacyOutputAudit
from .checker import LegacyChecker, find_legacy_defect
from .family_defects import align_legacy_settings
from .video_probe import VideoProbe

__all__ = ["LegacyChecker", "LegacyOutputAudit", "VideoProbe", "align_legacy_settings", "find_legacy_defect"]
