"""Import paths, names and keywords of earlier releases.

`aliases.py` adds legacy names to the current modules, without replacing any current code. Legacy keywords are declared
on the function or class that accepts them, with the decorators of `_utils/legacy_names.py`.
"""
