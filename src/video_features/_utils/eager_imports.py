"""Keeps imports working under `PYTHON_LAZY_IMPORTS=all`.

PyTorch and PyAV cannot be imported in that mode, and our settings register themselves on import. So every import that
runs on behalf of this package is eager. The program's own imports stay lazy.
"""

import sys
from types import FrameType

PACKAGE = __name__.partition(".")[0]


def keep_imports_eager() -> None:
    """Add our rule to the program's filter of lazy imports. Does nothing unless all imports are lazy."""
    if sys.version_info >= (3, 15) and sys.get_lazy_imports() == "all":
        programs_filter = sys.get_lazy_imports_filter()

        def may_be_lazy(*arguments: object) -> bool:
            if _runs_our_code(sys._getframe(1)):
                return False
            return programs_filter is None or programs_filter(*arguments)

        sys.set_lazy_imports_filter(may_be_lazy)


def _runs_our_code(frame: FrameType | None) -> bool:
    while frame is not None:
        if str(frame.f_globals.get("__package__")).partition(".")[0] == PACKAGE:
            return True
        frame = frame.f_back
    return False
