"""Runs a command, and saves the package's functions in the order of their first calls, as [file, name] pairs.

python traced_command.py CALLS.json ARGUMENT…
"""

import json
import sys
import threading
from pathlib import Path
from types import FrameType

import torch  # noqa: F401  # its import would be slow under the trace

import video_features
from video_features.cli.main import cli

PACKAGE = Path(video_features.__file__).parent


def is_importing(frame: FrameType | None) -> bool:
    while frame is not None:
        if frame.f_code.co_name == "<module>" and frame.f_globals["__name__"] != "__main__":
            return True
        frame = frame.f_back
    return False


def main() -> None:
    called: dict[tuple[str, str], None] = {}
    prefix = str(PACKAGE)

    def note_call(frame: FrameType, event: str, argument: object) -> None:
        code = frame.f_code
        call = code.co_filename, code.co_name
        if code.co_filename.startswith(prefix) and call not in called and not is_importing(frame):
            called[call] = None

    threading.settrace(note_call)
    sys.settrace(note_call)
    try:
        cli.main(sys.argv[2:], prog_name="video-features")
    finally:
        sys.settrace(None)
        calls = [(Path(file).relative_to(PACKAGE).as_posix(), name) for file, name in list(called)]
        Path(sys.argv[1]).write_text(json.dumps(calls), encoding="utf-8")


if __name__ == "__main__":
    main()
