"""Parsing tables of videos and segments, in three steps that `video_lists.py` drives.

1. file → rows: `table_readers`, `json_tables`, `binary_tables`, `label_files`, `data_frame_rows`; `boris` and
   `columns.unpack_ranges` rewrite the rows of some tools
2. column names → roles: `columns`
3. cells → path, start and end: `cells`, `path_resolution`, `row_times`, `timecode_origins`
"""
