"""Import paths, names and keywords of earlier releases.

`aliases.py` adds released names to the current modules, and replaces nothing. Current code imports only `decorators.py`
and `plugins.py`.
"""
