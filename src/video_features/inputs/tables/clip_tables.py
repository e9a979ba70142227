"""Recognizes the table that `cut` writes beside its clips. Its `path` and times describe the clips' sources."""

import os
from pathlib import Path

from ...errors import SettingsError
from ...media.video_spec import Video
from ...messages import Hint
from .cells import TableRow

CUT_JOURNAL_NAME = ".cut.jsonl"  # marks a folder of clips that `cut` has written
CLIP_TABLE_NAME = "metadata.csv"


def is_clip_table(file: str | os.PathLike[str]) -> bool:
    path = Path(file).expanduser()
    return path.name == CLIP_TABLE_NAME and os.path.lexists(path.with_name(CUT_JOURNAL_NAME))


def check_not_own_clip(file: str, video: Video, row: TableRow) -> None:
    """Raise SettingsError if a row's source is taken to be its clip, which can have the same name."""
    clip = Path(file).expanduser().parent / str(row.cells.get("file_name"))
    if os.path.realpath(video.path) == os.path.realpath(clip):
        raise SettingsError(
            f"{row.place}: {video.path} is the clip, but the row's times count in the video that it was cut from",
            hints=[
                Hint("give the folder of the original videos with {video_root}", video_root="DIR"),
                Hint("to read the clips themselves, add {precut}", precut=True),
            ],
        )
