"""Reads output folders in any format.

index.py              `OutputIndex`, through which all commands read a folder
saved_videos.py       which videos there are, and where they are now
video_names.py        which video a path or an ID means
catalog.py            the cache that makes listing fast
discovery.py          finds the files; `*_outputs.py` read each kind of them as a `SavedOutput` (base.py)
load_features.py      `load_features` and `iter_features`
"""
