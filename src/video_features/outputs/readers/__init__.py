"""Reads output folders in any format.

index.py            `OutputIndex`, through which all commands read a folder
load_features.py    `load_features` and `iter_features`
videos/             which videos there are, where they are now, and which video a path or an ID means
layouts/            finds the files, and reads each kind of output as a `SavedOutput` (base.py)
caching/            the catalog that makes listing fast
"""
