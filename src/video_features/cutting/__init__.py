"""Cuts the rows of a segment table into files.

job.py              `cut`: groups the rows by source, skips finished ones, and reports progress
table_input.py      the rows, and where their videos are
naming.py           a safe and unique file name for each row
clip_folder.py      which files are ours and up to date; atomic writes; metadata.csv (metadata_file.py)
source_cutter.py    opens one source, and hands its rows to transcoding.py or copying.py
"""

from .clip import Clip
from .job import cut

__all__ = ["Clip", "cut"]
