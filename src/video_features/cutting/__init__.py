"""Cuts the rows of a segment table into files.

job.py              `cut`: groups the rows by source, skips finished clips, and reports progress
table_input.py      the rows, and where their videos are
clip.py             the settings, and a clip before and after it is cut
clip_folder.py      names the clips, tracks which files `cut` wrote, and writes metadata.csv
report.py           formats the results for printing
source_cutter.py    opens one source, and hands its rows to transcoding.py or copying.py
"""

from .clip import Clip
from .job import cut

__all__ = ["Clip", "cut"]
